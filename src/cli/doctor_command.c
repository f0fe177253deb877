/*
 * doctor_command.c - t4 doctor: prints what the servers find, and writes a report.
 *
 * The checks are in src/doctor.  Runs on the main thread, but for ask_endpoint().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <string.h>

#include "base/env/env.h"
#include "base/units.h"
#include "base/usage/workers.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/endpoints.h"
#include "cli/help.h"
#include "cli/output.h"
#include "cli/own_certificate.h"
#include "cli/target.h"
#include "cli/words.h"
#include "doctor/doctor.h"
#include "fleet/catalog/message.h"
#include "fleet/catalog/record.h"
#include "server/progress.h"
#include "server/run.h"

#define INDENT "          "
/* The server tests its store, and then gives the others half of what is left for theirs. */
#define DIAGNOSE_NS (10 * SECOND)

struct doctor_flags {
    struct text_list ignore;
    const char *report;
    int64_t limit;
    bool json;
};

/* Connecting and logging in block, so each endpoint gets a thread. */
struct visit {
    struct invocation v; /* with only this endpoint */
    struct client_session session;
    T4__V1__DiagnoseResponse *response;
    struct error error;
    int code; /* of the call; 0 if it was not made */
};

struct visits {
    const struct invocation *v;
    struct visit *visit; /* NULL: only count them */
    size_t n;
};

/* What the last lines say. */
struct verdict {
    bool is_well, has_ignored;
    size_t n_endpoints, n_answered;
};

static bool
is_ignored_check(const struct doctor_flags *f, const char *check)
{
    for (size_t i = 0; i < f->ignore.n; i++)
        if (strcmp(f->ignore.text[i], check) == 0)
            return true;
    return false;
}

/* --- for people --------------------------------------------------------------------- */

static void
print_remedy(const struct target *t, const T4__V1__Finding *f, bool is_fleet)
{
    bool needs_catalog =
        is_fleet && t->v->client.database == NULL && f->database[0] == '\0';

    if (f->on_host || strncmp(f->command, "t4 ", 3) != 0)
        printf(INDENT "on the server: %s\n", f->command);
    else if (strstr(f->command, " --branch=") != NULL)
        printf(INDENT "run: %s%s\n", f->command, target_flags_without_branch(t));
    else
        printf(INDENT "run: %s%s\n", target_command(t, NULL, f->command + 3),
               needs_catalog ? " --database=" FLEET_CATALOG : "");
}

static void
print_finding(const T4__V1__Finding *f, size_t n_checked, bool is_first_of_check)
{
    struct buffer text = {0};

    if (is_first_of_check)
        printf("%-9s %s\n", f->severity, f->check);
    buffer_append_text(&text, f->text);
    for (size_t i = 0; i < f->n_servers && f->n_servers < n_checked; i++)
        buffer_printf(&text, "%s%s%s", i == 0 ? " (reported by " : ", ", f->servers[i],
                      i + 1 == f->n_servers ? ")" : "");
    buffer_append_u8(&text, '\0');
    print_sentence(INDENT, (const char *)text.data);
    buffer_free(&text);
    if (f->reason[0] != '\0')
        print_sentence(INDENT "reason: ", f->reason);
    if (is_first_of_check)
        print_sentence(INDENT, f->advice);
}

static void
print_promise(const T4__V1__Promise *p, bool has_ignored)
{
    if (p == NULL)
        puts("No server has said what a failure would cost.");
    else if (has_ignored && strcmp(p->all_disks_lose, "everything") != 0)
        printf("%s What you have ignored may raise that cost.\n", p->text);
    else
        puts(p->text);
}

static void
print_diagnosis(const struct invocation *v, struct client *client,
                const T4__V1__DiagnoseResponse *r, const struct verdict *verdict)
{
    struct target t = target_of_server(v, client);
    bool is_fleet = r->n_servers > 0 && r->servers[0]->fleet;
    size_t n_checked = 0;

    for (size_t i = 0; i < r->n_servers; i++)
        n_checked += r->servers[i]->error[0] == '\0';
    printf("Checked %s%s", is_fleet ? "the fleet at " : "",
           is_fleet ? client_endpoint(client) : target_name(&t, NULL));
    if (r->n_servers > 1)
        printf(", on %zu of %zu servers", n_checked, r->n_servers);
    if (verdict->n_answered < verdict->n_endpoints)
        printf(", through %zu of %zu endpoints", verdict->n_answered,
               verdict->n_endpoints);
    printf(".%s\n", verdict->is_well ? " Nothing needs attention." : "");
    for (size_t i = 0; i < r->n_findings; i++) {
        bool is_first =
            i == 0 || strcmp(r->findings[i - 1]->check, r->findings[i]->check) != 0;

        if (is_first)
            putchar('\n');
        print_finding(r->findings[i], n_checked, is_first);
        print_remedy(&t, r->findings[i], is_fleet);
    }
    if (verdict->is_well && r->n_findings > 0)
        putchar('\n');
    if (verdict->is_well)
        print_promise(r->promise, verdict->has_ignored);
}

/* --- JSON --------------------------------------------------------------------------- */

static json_t *
diagnosis_json(const T4__V1__DiagnoseResponse *r)
{
    json_t *o = message_to_json(&r->base);

    if (r->n_findings == 0)
        member_set(o, "findings", json_array());
    return o;
}

static void
print_diagnosis_json(const T4__V1__DiagnoseResponse *r)
{
    json_t *o = diagnosis_json(r);

    json_dumpf(o, stdout, JSON_COMPACT);
    putchar('\n');
    json_decref(o);
}

static void
remove_from_each(const json_t *list, const char *name)
{
    for (size_t i = 0; i < json_array_size(list); i++)
        json_object_del(json_array_get(list, i), name);
}

/* Errors may quote keys, and commands have paths and URLs. */
static int
write_bug_report(const struct invocation *v, const T4__V1__DiagnoseResponse *r,
                 const char *path)
{
    json_t *o = diagnosis_json(r);
    struct error error = {0};

    remove_from_each(json_object_get(o, "findings"), "reason");
    remove_from_each(json_object_get(o, "findings"), "command");
    remove_from_each(json_object_get(o, "servers"), "error");
    remove_from_each(json_object_get(o, "servers"), "object_store");
    remove_from_each(json_object_get(o, "servers"), "shared_settings");
    member_set_text(o, "client_version", T4_VERSION);
    if (json_dump_file(o, path, JSON_INDENT(2)) != 0) {
        error_set(&error, T4_E_IO, "cannot write the report to %s: %s", path,
                  strerror(errno));
        error_hint(&error, "give --report another file");
    }
    json_decref(o);
    fflush(stdout);
    if (error.status != T4_OK)
        return complain(v, &error, EXIT_FAILED);
    fprintf(stderr,
            "t4 doctor: wrote %s; it names servers and databases, but has no keys, "
            "values or secrets\n",
            path);
    return EXIT_OK;
}

/* --- the endpoints ------------------------------------------------------------------ */

static bool
add_visit(void *arg, const char *endpoint)
{
    struct visits *all = arg;

    if (all->visit != NULL) {
        struct visit *one = &all->visit[all->n];

        *one = (struct visit){.v = *all->v,
                              .session = {.v = &one->v, .queue = client_queue_new()}};
        one->v.client.endpoints = pool_copy(all->v->pool, slice_str(endpoint));
    }
    all->n++;
    return true;
}

/* It must leave the invocation's pool alone. */
static void
ask_endpoint(void *visits, size_t i)
{
    struct visit *one = (struct visit *)visits + i;
    struct client_session *s = &one->session;
    const struct doctor_flags *f = one->v.flags;
    T4__V1__DiagnoseRequest q = T4__V1__DIAGNOSE_REQUEST__INIT;

    q.limit = f->limit;
    q.details = f->report != NULL;
    q.fresh = true;
    if (endpoints_connect(s->v, s->queue, &s->client, &one->error) != T4_OK)
        return;
    if (!flag_given(s->v, "command-timeout"))
        one->v.client.command_timeout_ns = DIAGNOSE_NS;
    one->code = client_session_call(s, s->client, "/t4.v1.Server/Diagnose", &q,
                                    &t4__v1__diagnose_response__descriptor,
                                    &one->response, &one->error);
    if (one->code == CLIENT_UNIMPLEMENTED) {
        error_set(&one->error, T4_E_UNSUPPORTED,
                  "nothing was checked, because %s is " NOT_OUR_SERVER,
                  client_endpoint(s->client));
        error_hint(&one->error, "use t4 status, t4 member list and t4 alarm list");
    } else if (one->code == GRPC_STATUS_PERMISSION_DENIED) {
        error_hint(&one->error,
                   "this needs the role root or t4:monitor; any user may run t4 status");
    } else if (one->code == CLIENT_TIMEOUT) {
        error_hint(&one->error, "%s did not respond in time", client_endpoint(s->client));
    }
}

static bool
is_mistyped(const struct visit *one)
{
    return one->code == 0 && one->error.status == T4_E_INVALID;
}

static int
explain_no_diagnosis(const struct visits *all)
{
    bool may_be_starting = false;
    struct error advice = {0};

    for (struct visit *one = all->visit; one < all->visit + all->n; one++) {
        if (all->n > 1)
            error_wrap(&one->error, "%s", one->v.client.endpoints);
        complain(all->v, &one->error, EXIT_FAILED);
        may_be_starting |=
            one->code == GRPC_STATUS_UNAVAILABLE || one->code == CLIENT_TIMEOUT;
    }
    if (may_be_starting) {
        error_hint(&advice, "if the server is starting, /readyz on its --metrics-addr "
                            "says what it waits for");
        print_hint(&advice);
    }
    return EXIT_FAILED;
}

/* --- the command -------------------------------------------------------------------- */

static int
show_diagnosis(const struct invocation *v, struct client *client,
               const T4__V1__DiagnoseResponse *r, struct verdict *verdict)
{
    const struct doctor_flags *f = v->flags;
    T4__V1__DiagnoseResponse shown = *r;

    shown.findings = pool_alloc(v->pool, (r->n_findings + 1) * sizeof *r->findings);
    shown.n_findings = 0;
    for (size_t i = 0; i < r->n_findings; i++) {
        bool is_note = strcmp(r->findings[i]->severity, "note") == 0;

        if (is_ignored_check(f, r->findings[i]->check)) {
            verdict->has_ignored |= !is_note;
        } else {
            shown.findings[shown.n_findings++] = r->findings[i];
            verdict->is_well &= is_note;
        }
    }
    if (wants_json(v))
        print_diagnosis_json(&shown);
    else
        print_diagnosis(v, client, &shown, verdict);
    if (f->report != NULL && write_bug_report(v, r, f->report) != EXIT_OK)
        return EXIT_FAILED;
    return verdict->is_well ? EXIT_OK : EXIT_FAILED;
}

static int
judge_visits(const struct visits *all, int64_t took_ms)
{
    struct doctor_answer *answers = pool_alloc(all->v->pool, all->n * sizeof *answers);
    struct verdict verdict = {.is_well = true, .n_endpoints = all->n};
    T4__V1__DiagnoseResponse *r;
    struct client *first = NULL;
    int status;

    for (size_t i = 0; i < all->n; i++) {
        struct visit *one = &all->visit[i];

        if (is_mistyped(one))
            return complain(all->v, &one->error, EXIT_USAGE);
        answers[i] = (struct doctor_answer){
            one->v.client.endpoints, one->response,
            one->response == NULL ? one->error.message : NULL,
            one->error.status == T4_E_UNAVAILABLE || one->error.status == T4_E_TIMEOUT};
        if (one->response != NULL && verdict.n_answered++ == 0)
            first = one->session.client;
    }
    if (first == NULL)
        return explain_no_diagnosis(all);
    r = doctor_compare(answers, all->n, took_ms);
    status = show_diagnosis(all->v, first, with_own_certificate(all->v, r), &verdict);
    client_free_answer(r);
    return status;
}

static int
run_doctor(struct client_session *s)
{
    const struct invocation *v = s->v;
    const struct doctor_flags *f = v->flags;
    uint64_t began_ns = posix_now_ns();
    struct visits all = {.v = v};
    struct error error = {0};
    int status;

    for (size_t i = 0; i < f->ignore.n; i++)
        if (!doctor_has_check(f->ignore.text[i]))
            return misused(v,
                           "use a name that t4 doctor prints, such as same_disk, and "
                           "repeat the flag for each",
                           "invalid value \"%s\" for --ignore", f->ignore.text[i]);
    if (endpoints_each(v->client.endpoints, v->environment, add_visit, &all, &error) !=
        T4_OK)
        return complain(v, &error, EXIT_USAGE);
    all = (struct visits){v, pool_alloc(v->pool, all.n * sizeof *all.visit), 0};
    endpoints_each(v->client.endpoints, v->environment, add_visit, &all, &error);
    for (struct visit *one = all.visit; one < all.visit + all.n; one++) {
        if (all.n > 1) /* then it applies, as for other commands */
            one->v.client_given |= client_flag_bit("dial-timeout");
    }
    progress_begin_wait();
    workers_each("t4-ask", (uint32_t)all.n, all.n, ask_endpoint, all.visit);
    progress_end();
    status = judge_visits(&all, (int64_t)((posix_now_ns() - began_ns) / MILLISECOND));
    for (struct visit *one = all.visit; one < all.visit + all.n; one++) {
        client_free_answer(one->response);
        client_free(one->session.client);
        client_queue_free(one->session.queue);
    }
    return status;
}

static const struct flag doctor_flags[] = {
    FLAG(doctor_flags, report, "report", PATH, "FILE",
         "also write a report for a bug, without keys, values or secrets"),
    FLAG(doctor_flags, ignore, "ignore", LIST, "CHECK",
         "leave out this check, such as same_disk; may be repeated"),
    FLAG(doctor_flags, limit, "limit", NUMBER, "N",
         "list the worst N databases for each problem", .default_text = "5",
         .valid = "1 to 1000"),
    SWITCH(doctor_flags, json, "json", "print one JSON object"),
    FLAGS_END,
};

const struct command doctor_command = {
    .name = "doctor",
    .what = "list what needs attention in a server, cluster or fleet",
    .usage = "[--FLAG=VALUE]...",
    .text = "It asks every endpoint, and compares them. It changes no data.\n"
            "The worst comes first, and each finding has a command.\n"
            "The exit status is 1 if it finds more than notes.\n",
    .flags = doctor_flags,
    .flags_bytes = sizeof(struct doctor_flags),
    .takes = TAKES_CLIENT_FLAGS | HAS_OWN_FORMS,
    .ask = run_doctor,
};

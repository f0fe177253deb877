/*
 * doctor_command.c - t4 doctor: prints what the servers find, and writes a report.
 *
 * The checks are in src/doctor.  Runs on the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <string.h>

#include "catalog/message.h"
#include "catalog/record.h"
#include "cli/client_command.h"
#include "cli/commands.h"
#include "cli/help.h"
#include "cli/output.h"
#include "cli/target.h"
#include "doctor/doctor.h"
#include "server/run.h"

#define INDENT "          "

struct doctor_flags {
    struct text_list ignore;
    const char *report;
    int64_t limit;
    bool json;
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
print_sentences(const char *start, const char *text)
{
    if (for_people())
        help_print_after(stdout, start, text);
    else
        printf("%s%s\n", start, text);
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
    print_sentences(INDENT, (const char *)text.data);
    buffer_free(&text);
    if (f->reason[0] != '\0')
        print_sentences(INDENT "reason: ", f->reason);
    if (is_first_of_check)
        print_sentences(INDENT, f->advice);
}

static void
print_diagnosis(struct client_session *s, const T4__V1__DiagnoseResponse *r, bool is_well)
{
    struct target t = target_of_server(s->v, s->client);
    bool is_fleet = r->n_servers > 0 && r->servers[0]->fleet;
    size_t n_checked = 0;

    for (size_t i = 0; i < r->n_servers; i++)
        n_checked += r->servers[i]->error[0] == '\0';
    printf("Checked %s%s", is_fleet ? "the fleet at " : "",
           is_fleet ? client_endpoint(s->client) : target_name(&t, NULL));
    if (r->n_servers > 1)
        printf(", on %zu of %zu servers", n_checked, r->n_servers);
    printf(".%s\n", is_well ? " Nothing needs attention." : "");
    for (size_t i = 0; i < r->n_findings; i++) {
        bool is_first =
            i == 0 || strcmp(r->findings[i - 1]->check, r->findings[i]->check) != 0;

        if (is_first)
            putchar('\n');
        print_finding(r->findings[i], n_checked, is_first);
        print_remedy(&t, r->findings[i], is_fleet);
    }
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

/* --- the command -------------------------------------------------------------------- */

static int
explain_no_diagnosis(struct client_session *s, int code, struct error *error)
{
    if (code == CLIENT_UNIMPLEMENTED) {
        error_set(error, T4_E_UNSUPPORTED,
                  "nothing was checked, because %s is etcd, or t4 0.4.0 or older",
                  client_endpoint(s->client));
        error_hint(error, "upgrade that server; until then use t4 status, t4 member list "
                          "and t4 alarm list");
    } else if (code == GRPC_STATUS_PERMISSION_DENIED) {
        error_hint(error,
                   "this needs the role root or t4:monitor; any user may run t4 status");
    } else if (code == GRPC_STATUS_UNAVAILABLE || code == CLIENT_TIMEOUT) {
        if (code == CLIENT_TIMEOUT)
            error_hint(error, "%s did not respond in time", client_endpoint(s->client));
        complain(s->v, error, EXIT_FAILED);
        error_hint(error, "if the server is starting, /readyz on its --metrics-addr says "
                          "what it waits for");
        print_hint(error);
        return EXIT_FAILED;
    }
    return complain(s->v, error, EXIT_FAILED);
}

static int
run_doctor(struct client_session *s)
{
    const struct doctor_flags *f = s->v->flags;
    T4__V1__DiagnoseRequest q = T4__V1__DIAGNOSE_REQUEST__INIT;
    T4__V1__DiagnoseResponse *r = NULL, shown;
    struct error error = {0};
    bool is_well = true;
    int code;

    for (size_t i = 0; i < f->ignore.n; i++)
        if (!doctor_has_check(f->ignore.text[i]))
            return misused(s->v,
                           "use a name that t4 doctor prints, such as same_disk, and "
                           "repeat the flag for each",
                           "invalid value \"%s\" for --ignore", f->ignore.text[i]);
    if (!client_session_connect(s))
        return s->status;
    q.limit = f->limit;
    q.details = f->report != NULL;
    q.fresh = true;
    code = client_session_call(s, s->client, "/t4.v1.Server/Diagnose", &q,
                               &t4__v1__diagnose_response__descriptor, &r, &error);
    if (code != 0)
        return explain_no_diagnosis(s, code, &error);
    shown = *r;
    shown.findings = pool_alloc(s->v->pool, (r->n_findings + 1) * sizeof *r->findings);
    shown.n_findings = 0;
    for (size_t i = 0; i < r->n_findings; i++)
        if (!is_ignored_check(f, r->findings[i]->check)) {
            shown.findings[shown.n_findings++] = r->findings[i];
            is_well &= strcmp(r->findings[i]->severity, "note") == 0;
        }
    if (wants_json(s->v))
        print_diagnosis_json(&shown);
    else
        print_diagnosis(s, &shown, is_well);
    if (f->report != NULL && write_bug_report(s->v, r, f->report) != EXIT_OK)
        is_well = false;
    client_free_answer(r);
    return is_well ? EXIT_OK : EXIT_FAILED;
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
    .text = "The worst comes first, and each finding has a command. It changes nothing.\n"
            "The exit status is 1 if it finds more than notes.\n",
    .flags = doctor_flags,
    .flags_bytes = sizeof(struct doctor_flags),
    .takes = TAKES_CLIENT_FLAGS | HAS_OWN_FORMS,
    .ask = run_doctor,
};

/*
 * script_call.c - t4 script call, explain, errors, running and kill.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/text.h"
#include "base/env/when.h"
#include "base/parse.h"
#include "base/units.h"
#include "cli/answer_table.h"
#include "cli/output.h"
#include "cli/script_command.h"
#include "format/wire/failure.h"
#include "server/run.h"

struct call_flags {
    const char *idempotency_key;
    int64_t consistency, lease, wait_ns;
    bool dry_run, verbose, all;
};

/* --- call and explain --------------------------------------------------------------- */

static void
print_step(const T4__V1__CallResponse__Step *step)
{
    printf("%*strigger %s, %s ",
           step->depth > 1 && step->depth < 32 ? 2 * ((int)step->depth - 1) : 0, "",
           step->trigger, step->event);
    script_print_quoted(step->key);
    printf(": %s", step->outcome);
    if (step->writes > 0)
        printf(", %u write%s", step->writes, step->writes == 1 ? "" : "s");
    printf("%s%s%s\n", step->log_only ? " (log only)" : "",
           step->message[0] != '\0' ? ": " : "", step->message);
}

static void
print_effect(const T4__V1__CallResponse__Effect *effect)
{
    fputs(effect->deleted ? "would delete " : "would put ", stdout);
    script_print_quoted(effect->key);
    if (!effect->deleted) {
        putchar(' ');
        script_print_quoted(effect->value);
    }
    if (effect->lease != 0)
        printf(" with lease %016" PRIx64, (uint64_t)effect->lease);
    putchar('\n');
}

/* The log goes to standard error, so that standard output is the result's JSON. */
static void
print_response(const T4__V1__CallResponse *r)
{
    static const char *const levels[] = {"error", "warn", "info", "debug"};

    for (size_t i = 0; i < r->n_log; i++)
        fprintf(stderr, "%s: %.*s\n", levels[((unsigned)r->log[i]->level - 1) % 4],
                SLICE_ARGS(r->log[i]->text));
    if (r->failure == NULL && r->result.len > 0)
        printf("%.*s\n", SLICE_ARGS(r->result));
    for (size_t i = 0; i < r->n_steps; i++)
        print_step(r->steps[i]);
    for (size_t i = 0; i < r->n_effects; i++)
        print_effect(r->effects[i]);
}

static int
ask_and_report(struct client_session *s, const char *method, const void *request)
{
    const struct call_flags *f = s->v->flags;
    T4__V1__CallResponse *r = script_ask(s, method, request);
    int status = EXIT_OK;

    if (r == NULL)
        return s->status;
    if (script_prints_simple(s, r))
        print_response(r);
    fflush(stdout);
    if (f->verbose && r->header != NULL)
        fprintf(stderr,
                "revision %" PRId64 ", module version %" PRIu64 ", fuel %" PRIu64
                ", attempts %u%s\n",
                r->header->revision, r->version, r->fuel, r->attempts,
                r->replayed ? ", replayed" : "");
    if (r->failure != NULL) {
        const char *text = failure_plain(r->failure->message); /* too long for an error */
        const char *mark = text != r->failure->message ? strstr(text, HINT_MARK) : NULL;
        enum failure_cause cause = failure_cause_named(slice_str(r->failure->cause));
        bool is_stack = r->failure->code == CODE_UNKNOWN || cause == CAUSE_SCRIPT_ERROR ||
                        cause == CAUSE_SCRIPT_LIMIT;

        if (mark != NULL)
            fprintf(stderr, "t4 %s: %.*s\n  %s\n", s->v->name, (int)(mark - text), text,
                    mark + strlen(HINT_MARK));
        else
            fprintf(stderr, "t4 %s: %s\n", s->v->name, text);
        if (r->failure->details.len > 0)
            fprintf(stderr, "  %s %.*s\n",
                    is_stack ? "at" : "details:", SLICE_ARGS(r->failure->details));
        status = EXIT_FAILED;
    }
    client_free_answer(r);
    return status;
}

static t4_status
read_json(const char *argument, struct buffer *json, struct error *error)
{
    struct text_reader in = {.in = stdin,
                             .name = "the standard input",
                             .most = TEXT_FILE_MOST,
                             .most_in_all = TEXT_FILE_MOST};
    t4_status status;

    if (strcmp(argument, "-") != 0) {
        buffer_append_slice(json, slice_str(argument));
        return T4_OK;
    }
    while ((status = text_next(&in, json, error)) == T4_OK)
        buffer_append_u8(json, '\n');
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static int
call(struct client_session *s)
{
    const struct invocation *v = s->v;
    const struct call_flags *f = v->flags;
    T4__V1__CallRequest request = T4__V1__CALL_REQUEST__INIT;
    struct buffer json = {0};
    struct error error = {0};
    int status;

    request.name = (char *)v->word[0];
    request.strings = pool_alloc(v->pool, (size_t)v->n * sizeof *request.strings);
    for (int i = 2; i < v->n; i++)
        request.strings[request.n_strings++] = data_of(slice_str(v->word[i]));
    if (f->idempotency_key != NULL)
        request.idempotency_key = data_of(slice_str(f->idempotency_key));
    request.serializable = f->consistency == 1;
    request.dry_run = f->dry_run;
    request.inline_failure = true;
    request.wait_ms = (uint64_t)f->wait_ns / MILLISECOND;
    if (f->wait_ns <= INT64_MAX - v->client.command_timeout_ns)
        s->v->client.command_timeout_ns += f->wait_ns;
    if (v->n > 1 && read_json(v->word[1], &json, &error) != T4_OK) {
        status = complain(v, &error, EXIT_FAILED);
    } else {
        request.json = data_of(buffer_slice(&json));
        status = ask_and_report(s, "Call", &request);
    }
    buffer_free(&json);
    return status;
}

static int
explain(struct client_session *s)
{
    const struct invocation *v = s->v;
    const struct call_flags *f = v->flags;
    T4__V1__ExplainRequest request = T4__V1__EXPLAIN_REQUEST__INIT;
    ProtobufCBinaryData last = data_of(slice_str(v->n > 2 ? v->word[2] : ""));
    bool is_put = strcmp(v->word[0], "put") == 0;

    if (strcmp(v->word[0], "del") == 0 || strcmp(v->word[0], "delete") == 0)
        request.kind = T4__V1__EXPLAIN_REQUEST__KIND__DELETE;
    else if (strcmp(v->word[0], "expire") == 0)
        request.kind = T4__V1__EXPLAIN_REQUEST__KIND__EXPIRE;
    else if (!is_put)
        return misused(v, "valid: put, del or expire", "\"%.64s\" is not a kind of write",
                       v->word[0]);
    if (is_put ? v->n < 3 : f->lease != 0)
        return misused(v, "write t4 script explain put KEY VALUE [--lease=ID]",
                       is_put ? "a put needs a value" : "only a put takes --lease");
    request.key = data_of(slice_str(v->word[1]));
    request.lease = f->lease;
    if (is_put)
        request.value = last;
    else
        request.range_end = last;
    return ask_and_report(s, "Explain", &request);
}

/* --- errors ------------------------------------------------------------------------- */

static void
print_error(const T4__V1__ErrorsResponse__ScriptError *e)
{
    char when[WHEN_BYTES];

    printf("%s  %s, version %" PRIu64 ", %" PRIu64 " time%s\n  %s\n",
           when_format((uint64_t)e->time_ms, when), e->name, e->version, e->count,
           e->count == 1 ? "" : "s", e->message);
    if (e->stack[0] != '\0')
        printf("  at %s\n", e->stack);
}

static int
list_errors(struct client_session *s)
{
    T4__V1__ModuleRequest request = T4__V1__MODULE_REQUEST__INIT;
    T4__V1__ErrorsResponse *r;

    if (s->v->n > 0)
        request.name = (char *)s->v->word[0];
    if ((r = script_ask(s, "Errors", &request)) == NULL)
        return s->status;
    if (script_prints_simple(s, r))
        for (size_t i = 0; i < r->n_errors; i++)
            print_error(r->errors[i]);
    client_free_answer(r);
    return EXIT_OK;
}

/* --- running and kill --------------------------------------------------------------- */

static void
print_running_table(const T4__V1__RunningResponse *r)
{
    struct cells table = {0};

    for (size_t i = 0; i < r->n_scripts; i++) {
        cells_add(&table, "%" PRIu64, r->scripts[i]->id);
        cells_add(&table, "%s", r->scripts[i]->name);
        cells_add(&table, "%" PRIu64 " ms", r->scripts[i]->elapsed_ms);
        cells_add_name(&table, r->scripts[i]->user);
    }
    cells_print_columns(&table, (const char *[]){"ID", "NAME", "ELAPSED", "USER", NULL});
}

/* Sets *n to the number of scripts in the response. */
static int
ask_about_running(struct client_session *s, const char *method, const char *prefix,
                  size_t *n)
{
    T4__V1__RunningRequest request = T4__V1__RUNNING_REQUEST__INIT;
    T4__V1__RunningResponse *response;
    int64_t id;

    if (s->v->n > 0 && value_parse_int(s->v->word[0], &id) && id > 0)
        request.id = (uint64_t)id;
    else if (s->v->n > 0)
        request.name = (char *)s->v->word[0];
    response = script_ask(s, method, &request);
    if (response == NULL)
        return s->status;
    *n = response->n_scripts;
    if (for_people() && prefix[0] == '\0') {
        print_running_table(response);
    } else if (script_prints_simple(s, response)) {
        for (size_t i = 0; i < *n; i++) {
            const T4__V1__RunningResponse__Script *script = response->scripts[i];

            printf("%s%" PRIu64 "  %s  %" PRIu64 " ms", prefix, script->id, script->name,
                   script->elapsed_ms);
            script_print_user(script->user);
        }
    }
    client_free_answer(response);
    return EXIT_OK;
}

static int
running(struct client_session *s)
{
    size_t n;

    return ask_about_running(s, "Running", "", &n);
}

static int
kill_scripts(struct client_session *s)
{
    const struct call_flags *f = s->v->flags;
    struct error error = {0};
    size_t n = 0;
    int status;

    /* An empty name would select everything, and may come from an unset variable. */
    if (f->all == (s->v->n > 0 && s->v->word[0][0] != '\0'))
        return misused(s->v, "t4 script running lists the scripts",
                       "give either an id, a name or --all");
    status = ask_about_running(s, "Kill", "killed ", &n);
    if (status != EXIT_OK || n > 0 || f->all)
        return status;
    error_set(&error, T4_E_NOTFOUND, "no running script matches \"%.64s\"",
              s->v->word[0]);
    error_hint(&error, "it may have finished; t4 script running lists the scripts");
    return complain(s->v, &error, EXIT_FAILED);
}

/* --- the commands ------------------------------------------------------------------- */

static const struct flag call_flags[] = {
    FLAG(call_flags, idempotency_key, "idempotency-key", NAME, "KEY",
         "a repeated call with this key returns the first result and writes nothing"),
    FLAG(call_flags, consistency, "consistency", CHOICE, "l|s",
         "for a read-only function: linearizable or serializable", .default_text = "l",
         .valid = "l|s"),
    FLAG(call_flags, wait_ns, "wait", DURATION, "TIME",
         "let the function wait this long for something to do"),
    SWITCH(call_flags, dry_run, "dry-run",
           "show the writes and triggers, and commit nothing"),
    SWITCH(call_flags, verbose, "verbose",
           "report revision, fuel and attempts on standard error"),
    FLAGS_END,
};

static const struct flag explain_flags[] = {
    FLAG(call_flags, lease, "lease", ID, "ID", "the lease of the put"),
    FLAGS_END,
};

static const struct flag kill_flags[] = {
    SWITCH(call_flags, all, "all", "stop every running script"),
    FLAGS_END,
};

const struct command script_call_command = {
    .name = "call",
    .what = "run a function as one transaction, and print its result",
    .usage = "[--FLAG=VALUE]... MODULE.FUNCTION [JSON [STRING]...]",
    .text = "With - as JSON, it is read from standard input.",
    .flags = call_flags,
    .flags_bytes = sizeof(struct call_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 1,
    .most = ANY_NUMBER,
    .ask = call,
};

const struct command script_explain_command = {
    .name = "explain",
    .what = "show what the triggers would do with a write",
    .usage =
        "[--FLAG=VALUE]... put KEY VALUE\n[--FLAG=VALUE]... del|expire KEY [RANGE_END]",
    .flags = explain_flags,
    .flags_bytes = sizeof(struct call_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .least = 2,
    .most = 3,
    .ask = explain,
};

const struct command script_errors_command = {
    .name = "errors",
    .what = "list the recent errors of functions and triggers",
    .usage = "[--FLAG=VALUE]... [NAME]",
    .takes = TAKES_CLIENT_FLAGS,
    .most = 1,
    .ask = list_errors,
};

const struct command script_running_command = {
    .name = "running",
    .what = "list the scripts that are running",
    .usage = "[--FLAG=VALUE]... [ID|NAME]",
    .takes = TAKES_CLIENT_FLAGS,
    .most = 1,
    .ask = running,
};

const struct command script_kill_command = {
    .name = "kill",
    .what = "stop running scripts; they leave no writes",
    .usage = "[--FLAG=VALUE]... ID|NAME|--all",
    .flags = kill_flags,
    .flags_bytes = sizeof(struct call_flags),
    .takes = TAKES_CLIENT_FLAGS,
    .most = 1,
    .ask = kill_scripts,
};

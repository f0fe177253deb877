/*
 * problems.c - turns failures into problem details (RFC 9457).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/rest_int.h"
#include "base/json_writer.h"
#include "base/usage/usage.h"

#define ADVICE_MARK "; "

const struct problem_type problem_types[PROBLEM_COUNT] = {
#define PROBLEM(id, ...) [PROBLEM_##id] = {__VA_ARGS__},
#include "api/rest/problems.tbl"
#undef PROBLEM
};

static const char type_choices[] =
#define PROBLEM(id, name, ...) REST_ROOT "/problems/" name "|"
#include "api/rest/problems.tbl"
#undef PROBLEM
    ;

const struct rest_field rest_problem_fields[] = {
    REQUIRED("type", TEXT, "The path of the page about this problem.",
             .choices = type_choices),
    REQUIRED("title", TEXT, "The same for all problems of this type."),
    REQUIRED("status", INT, "The HTTP status."),
    REQUIRED("detail", TEXT, "What happened, and what to do."),
    REQUIRED("summary", TEXT,
             "Only what happened, for a program that gives its own advice."),
    OPTIONAL("cause", TEXT,
             "Tells problems of one type apart: `key-exists`, `key-changed`, "
             "`key-deleted`, `changed-since`, `undecided-conflicts`, or a value of the "
             "trailer `t4-cause`."),
    REQUIRED("retryable", BOOL, "The same request may succeed later."),
    OPTIONAL("pointer", TEXT, "The invalid argument, as a JSON pointer."),
    OPTIONAL("limit", TEXT, "The quota or limit that was reached, such as leases."),
    OPTIONAL("current", OBJECT, "After a failed precondition: the key, if it exists.",
             REST_KV),
    OPTIONAL("details", ANY,
             "After a failed script: what it passed to fail(), or a stack trace.",
             .is_encoded = true),
    OPTIONAL("retry_after", INT, "The seconds to wait, if a script has named them."),
    OPTIONAL("log", OBJECT, "After a failed call: what it logged.", .list = true,
             .of = rest_log_fields, .title = "LogLine"),
    {0},
};

void
problem_describe(json_t *o, enum rest_problem problem)
{
    const struct problem_type *t = &problem_types[problem];

    rest_set_format(o, "type", REST_ROOT "/problems/%s", t->name);
    rest_set_text(o, "title", t->title);
    rest_set_int(o, "status", t->status);
    rest_set_bool(o, "retryable", t->retryable);
}

void
rest_recover(struct rest_call *c)
{
    c->problem = PROBLEM_NONE;
    c->error = ETCD_OK;
    json_object_clear(c->out);
}

static void
set_summary(struct rest_call *c, const char *text, const char *end)
{
    rest_set_bytes(c->out, "summary",
                   slice_of(text, end != nullptr ? (size_t)(end - text) : strlen(text)));
}

bool
rest_fail(struct rest_call *c, enum rest_problem problem, const char *format, ...)
{
    char detail[REST_FORMAT_BYTES], summary[REST_FORMAT_BYTES], head[REST_FORMAT_BYTES];
    const char *advice = strstr(format, ADVICE_MARK);
    va_list args;

    /* The format is cut instead of the text, which may quote a key with a semicolon. */
    snprintf(head, sizeof head, "%.*s",
             (int)(advice != nullptr ? (size_t)(advice - format) : strlen(format)),
             format);
    va_start(args, format);
    vsnprintf(detail, sizeof detail, format, args);
    va_end(args);
    va_start(args, format);
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
    vsnprintf(summary, sizeof summary, head, args);
#pragma GCC diagnostic pop
    va_end(args);
    rest_recover(c);
    rest_retype(c, problem);
    rest_set_text(c->out, "detail", detail);
    set_summary(c, summary, strstr(summary, HINT_MARK));
    return false;
}

void
rest_retype(struct rest_call *c, enum rest_problem problem)
{
    c->problem = problem;
    c->error = ETCD_OK;
    problem_describe(c->out, problem);
}

/* --- errors of the layers below ----------------------------------------------------- */

static enum rest_problem
problem_of_code(int code)
{
    switch (code) {
    case CODE_INVALID_ARGUMENT: return PROBLEM_INVALID;
    case CODE_NOT_FOUND: return PROBLEM_NOT_FOUND;
    case CODE_ALREADY_EXISTS: return PROBLEM_EXISTS;
    case CODE_PERMISSION_DENIED: return PROBLEM_DENIED;
    case CODE_RESOURCE_EXHAUSTED: return PROBLEM_BUSY;
    case CODE_UNAVAILABLE: return PROBLEM_UNAVAILABLE;
    case CODE_INTERNAL:
    case CODE_DATA_LOSS: return PROBLEM_INTERNAL;
    default: return PROBLEM_CONFLICT;
    }
}

#define LOG_IN "get a token from POST " REST_ROOT "/login, or use Basic authentication"

/* Errors whose gRPC code or text would mislead an HTTP client.  NULL keeps the text. */
static const struct {
    enum rest_problem problem;
    const char *detail;
} translations[ETCD_ERROR_COUNT] = {
    [ETCD_USER_EMPTY] = {PROBLEM_UNAUTHENTICATED, "authentication is on; " LOG_IN},
    [ETCD_INVALID_TOKEN] = {PROBLEM_UNAUTHENTICATED,
                            "the token is invalid or has expired; " LOG_IN},
    [ETCD_AUTH_OLD_REVISION] = {PROBLEM_UNAUTHENTICATED,
                                "users or roles have changed since the login; " LOG_IN},
    [ETCD_AUTH_FAILED] = {PROBLEM_UNAUTHENTICATED, "the user name or password is wrong"},
    [ETCD_NO_PASSWORD_USER] = {PROBLEM_UNAUTHENTICATED,
                               "this user has no password; use a client certificate"},
    [ETCD_PERMISSION_DENIED] = {PROBLEM_DENIED,
                                "your roles do not allow this; GET " REST_ROOT
                                "/whoami lists your permissions"},
    [ETCD_INVALID_AUTH_MANAGEMENT] =
        {PROBLEM_CONFLICT, "root must keep its user and role while authentication is on"},
    [ETCD_COMPACTED] = {PROBLEM_COMPACTED,
                        "the revision has been compacted; use a later one"},
    [ETCD_FUTURE_REVISION] = {PROBLEM_FUTURE,
                              "the revision does not exist yet; use an earlier one"},
    [ETCD_REQUEST_TOO_LARGE] =
        {PROBLEM_TOO_LARGE, "the request, or the response to store for its idempotency "
                            "key, is too large; split it, or raise --max-request-bytes"},
    [ETCD_TOO_MANY_OPS] =
        {PROBLEM_TOO_LARGE,
         "the transaction has too many operations; split it, or raise --max-txn-ops"},
    [ETCD_DURABILITY_UNREACHABLE] =
        {PROBLEM_CONFLICT,
         "this request needs an object store, so start the server with --object-store"},
    [ETCD_LEASE_NOT_FOUND] = {PROBLEM_NOT_FOUND,
                              "the lease does not exist, or has expired"},
    [ETCD_USER_NOT_FOUND] = {PROBLEM_NOT_FOUND, NULL},
    [ETCD_ROLE_NOT_FOUND] = {PROBLEM_NOT_FOUND, NULL},
    [ETCD_ROLE_NOT_GRANTED] = {PROBLEM_NOT_FOUND, NULL},
    [ETCD_PERMISSION_NOT_GRANTED] = {PROBLEM_NOT_FOUND, NULL},
    [ETCD_QUOTA_NOT_FOUND] = {PROBLEM_NOT_FOUND, NULL},
    [ETCD_USER_EXISTS] = {PROBLEM_EXISTS, NULL},
    [ETCD_ROLE_EXISTS] = {PROBLEM_EXISTS, NULL},
    [ETCD_LEASE_EXISTS] = {PROBLEM_EXISTS, NULL},
    [ETCD_NO_SPACE] = {PROBLEM_NO_SPACE, NULL},
    [ETCD_PREFIX_FULL] = {PROBLEM_NO_SPACE, NULL},
    [ETCD_TIMEOUT] = {PROBLEM_UNKNOWN_OUTCOME, NULL},
    [ETCD_LEADER_LOST] = {PROBLEM_UNKNOWN_OUTCOME, NULL},
    [ETCD_UNKNOWN_OUTCOME] = {PROBLEM_UNKNOWN_OUTCOME, NULL},
};

static const enum rest_problem problem_of_cause[CAUSE_PUBLIC_COUNT] = {
    [CAUSE_PREFIX_FULL] = PROBLEM_NO_SPACE,
    [CAUSE_KEY_REUSED] = PROBLEM_KEY_REUSED,
    [CAUSE_SCRIPT_ERROR] = PROBLEM_SCRIPT_ERROR,
    [CAUSE_SCRIPT_LIMIT] = PROBLEM_SCRIPT_LIMIT,
    [CAUSE_DANGER] = PROBLEM_UNCONFIRMED,
    [CAUSE_TOO_LARGE] = PROBLEM_TOO_LARGE};

static const char *
without_prefix(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix) : text;
}

/* A script's own message is never cut. */
static bool
is_from_script(enum failure_cause cause)
{
    return cause == CAUSE_SCRIPT_ERROR || cause == CAUSE_SCRIPT_LIMIT ||
           cause == CAUSE_SCRIPT_REFUSAL;
}

static enum rest_problem
problem_of_report(const struct failure_report *report)
{
    if (report->cause == CAUSE_SCRIPT_REFUSAL && report->code == CODE_RESOURCE_EXHAUSTED)
        return PROBLEM_SCRIPT_REFUSED;
    /* A function's key outside keys= often comes from the caller's arguments. */
    if (problem_of_cause[report->cause] == PROBLEM_NONE ||
        (report->cause == CAUSE_SCRIPT_ERROR && report->code == CODE_PERMISSION_DENIED))
        return problem_of_code(report->code);
    return problem_of_cause[report->cause];
}

void
rest_set_details(struct rest_call *c, struct t4_slice details)
{
    json_t *value = json_loadb((const char *)details.data, details.len,
                               JSON_DECODE_ANY | JSON_ALLOW_NUL, NULL);
    json_t *wait = json_object_get(value, "retry_after");
    double seconds = json_number_value(wait);
    struct buffer text = {0};

    if (c->problem == PROBLEM_SCRIPT_REFUSED && json_is_number(wait) && seconds >= 0 &&
        seconds <= INT32_MAX) {
        int64_t whole = (int64_t)seconds;

        rest_set_int(c->out, "retry_after", whole + ((double)whole < seconds));
        rest_set_bool(c->out, "retryable", true);
    }
    if (value == NULL)
        jw_string(&text, NULL, details);
    if (details.len > 0) /* as text, because a parsed number would get other digits */
        rest_set_bytes(c->out, "details", value != NULL ? details : buffer_slice(&text));
    buffer_free(&text);
    json_decref(value);
}

bool
rest_fail_service(struct rest_call *c, enum etcd_error error,
                  const struct failure_report *failure)
{
    const struct failure_report *report = error == ETCD_FAILURE ? failure : NULL;
    const char *text = report != NULL ? report->text : etcd_error_text(error);
    enum rest_problem problem = translations[error].problem;
    enum failure_cause cause = report != nullptr ? report->cause : CAUSE_OTHER;
    const char *mark = strstr(text, DETAILS_MARK);

    if (report != NULL)
        problem = problem_of_report(report);
    else if (problem == PROBLEM_NONE)
        problem = problem_of_code(etcd_error_code(error));
    if (translations[error].detail != NULL)
        text = translations[error].detail;
    text = without_prefix(failure_plain(text), "etcdserver: ");
    rest_fail(c, problem, "%s", text);
    rest_set_text(c->out, "cause", failure_cause_name(cause));
    if (cause == CAUSE_SCRIPT_REFUSAL && mark != nullptr) {
        set_summary(c, text, mark);
        rest_set_details(c, slice_str(mark + strlen(DETAILS_MARK)));
    } else if (!is_from_script(cause) && strstr(text, HINT_MARK) == nullptr) {
        set_summary(c, text, strstr(text, ADVICE_MARK));
    }
    c->error = error;
    return false;
}

void
rest_name_limit(struct rest_call *c, const struct usage_refusal *refusal)
{
    const char *text = failure_plain(refusal->text);

    if (c->error == ETCD_OVER_LIMIT || c->error == ETCD_TOO_MANY_REQUESTS) {
        rest_set_text(c->out, "detail", text);
        set_summary(c, text, strstr(text, ADVICE_MARK));
    }
    rest_set_text(c->out, "limit", usage_pools[refusal->pool].name);
}

bool
rest_fail_error(struct rest_call *c, const struct error *error)
{
    enum rest_problem problem;

    switch (error->status) {
    case T4_E_COMPACTED: problem = PROBLEM_COMPACTED; break;
    case T4_E_FUTURE: problem = PROBLEM_FUTURE; break;
    case T4_E_UNKNOWN: problem = PROBLEM_UNKNOWN_OUTCOME; break;
    default: problem = problem_of_code(failure_code_of(error->status)); break;
    }
    if (error->hint[0] != '\0')
        rest_fail(c, problem, "%s; %s", error->message, error->hint);
    else
        rest_fail(c, problem, "%s", error->message);
    rest_set_text(c->out, "cause", failure_cause_name(error->cause));
    return false;
}

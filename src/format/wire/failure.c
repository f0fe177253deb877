/*
 * failure.c - formats an error for a client.  See failure.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/wire/failure.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/encode.h"
#include "include/t4.h"

#define PREFIX "t4: "

static const char *const cause_names[CAUSE_PUBLIC_COUNT] = {
    [CAUSE_PREFIX_FULL] = "prefix-full",
    [CAUSE_KEY_REUSED] = "key-reused",
    [CAUSE_TOO_LARGE] = "too-large",
    [CAUSE_UNKNOWN_MOMENT] = "unknown-moment",
    [CAUSE_UNKNOWN_FIELD] = "unknown-field",
    [CAUSE_OUTSIDE_RANGE] = "outside-range",
    [CAUSE_DANGER] = "danger",
    [CAUSE_NO_DATABASE] = "no-database",
    [CAUSE_SCRIPT_ERROR] = "script-error",
    [CAUSE_SCRIPT_LIMIT] = "script-limit",
    [CAUSE_SCRIPT_REFUSAL] = "script-refusal",
};

enum etcd_error
failure_set(struct failure_report *f, enum failure_code code, const char *format, ...)
{
    uint8_t text[FAILURE_TEXT_BYTES];
    size_t length;
    va_list args;

    if (f == NULL)
        return ETCD_FAILURE;
    va_start(args, format);
    vsnprintf((char *)text, sizeof text, format, args);
    va_end(args);
    length = strlen((char *)text);
    /* The text quotes keys and scripts, and ends up in terminals and logs. */
    for (size_t i = 0, n; i < length; i += n) {
        n = utf8_length(text + i, length - i);
        if (n == 0 || text[i] < ' ' || text[i] == 0x7f) {
            text[i] = text[i] == '\n' || text[i] == '\t' ? ' ' : '?';
            n = 1;
        }
    }
    memcpy(f->text, text, length + 1);
    f->code = code;
    f->cause = CAUSE_OTHER;
    return ETCD_FAILURE;
}

enum etcd_error
failure_from_error(struct failure_report *f, enum failure_code code,
                   const struct error *error)
{
    failure_set(f, code, PREFIX "%s%s%s", error->message,
                error->hint[0] != '\0' ? HINT_MARK : "", error->hint);
    if (f != NULL && error->cause < CAUSE_PUBLIC_COUNT)
        f->cause = error->cause;
    return ETCD_FAILURE;
}

static const uint8_t *
find(struct t4_slice text, const char *words)
{
    return text.len > 0 ? memmem(text.data, text.len, words, strlen(words)) : NULL;
}

t4_status
failure_split(struct t4_slice text, t4_status status, struct error *error)
{
    const uint8_t *mark = NULL, *hint;

    if (slice_has_prefix(text, slice_str(PREFIX))) {
        text = slice_of(text.data + strlen(PREFIX), text.len - strlen(PREFIX));
        mark = find(text, HINT_MARK);
    }
    if (mark == NULL)
        return error_set(error, status, "%.*s", SLICE_ARGS(text));
    hint = mark + strlen(HINT_MARK);
    error_set(error, status, "%.*s", (int)(mark - text.data), (const char *)text.data);
    error_hint(error, "%.*s", (int)(text.data + text.len - hint), (const char *)hint);
    return status;
}

t4_status
failure_to_error(const struct failure_report *f, t4_status status, struct error *error)
{
    failure_split(slice_str(f->text), status, error);
    error_cause(error, f->cause);
    return status;
}

const char *
failure_plain(const char *text)
{
    return strncmp(text, PREFIX, strlen(PREFIX)) == 0 ? text + strlen(PREFIX) : text;
}

const char *
failure_cause_name(enum failure_cause cause)
{
    return cause < CAUSE_PUBLIC_COUNT ? cause_names[cause] : NULL;
}

enum failure_cause
failure_cause_named(struct t4_slice name)
{
    for (enum failure_cause c = CAUSE_OTHER + 1; c < CAUSE_PUBLIC_COUNT; c++)
        if (slice_equal(name, slice_str(cause_names[c])))
            return c;
    return CAUSE_OTHER;
}

enum failure_code
failure_code_of(t4_status status)
{
    switch (status) {
    case T4_E_INVALID: return CODE_INVALID_ARGUMENT;
    case T4_E_NOTFOUND: return CODE_NOT_FOUND;
    case T4_E_EXISTS: return CODE_ALREADY_EXISTS;
    case T4_E_DENIED: return CODE_PERMISSION_DENIED;
    case T4_E_NOSPACE: return CODE_RESOURCE_EXHAUSTED;
    case T4_E_REFUSED:
    case T4_E_UNSUPPORTED:
    case T4_E_PRECONDITION: return CODE_FAILED_PRECONDITION;
    case T4_E_BUSY: return CODE_ABORTED;
    case T4_E_COMPACTED:
    case T4_E_FUTURE: return CODE_OUT_OF_RANGE;
    case T4_E_CORRUPT: return CODE_DATA_LOSS;
    case T4_E_UNKNOWN: return CODE_UNKNOWN;
    default: return CODE_UNAVAILABLE;
    }
}

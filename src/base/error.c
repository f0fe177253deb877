/*
 * error.c - error reports.  See error.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/error.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/crc32c.h"

void
error_clear(struct error *e)
{
    if (e == NULL)
        return;
    memset(e, 0, offsetof(struct error, path.tail));
    e->path.tail[0] = e->message[0] = e->hint[0] = '\0';
}

t4_status
error_set(struct error *e, t4_status status, const char *format, ...)
{
    if (e == NULL)
        return status;
    error_clear(e);
    e->status = status;
    format_arguments(e->message, format);
    return status;
}

t4_status
error_system(struct error *e, t4_status status, int number, const char *format, ...)
{
    char what[sizeof e->message], text[128];

    if (e == NULL)
        return status;
    format_arguments(what, format);
    error_set(e, status, "%s: %s", what, strerror_r(number, text, sizeof text));
    e->number = number;
    return status;
}

static t4_status
status_of_errno(int number)
{
    switch (number) {
    case ENOENT: return T4_E_NOTFOUND;
    case EEXIST: return T4_E_EXISTS;
    case ENOSPC:
    case EDQUOT: return T4_E_NOSPACE;
    default: return T4_E_IO;
    }
}

t4_status
error_file(struct error *e, enum file_op op, int number, const char *verb,
           const char *path)
{
    t4_status status = op == FILE_OP_SYNC ? T4_E_IO : status_of_errno(number);

    error_system(e, status, number, "cannot %s %s", verb, path);
    error_at(e, op, path);
    return status;
}

t4_status
error_at(struct error *e, enum file_op op, const char *path)
{
    size_t n = strlen(path) + 1;
    size_t head = n > sizeof e->path.tail ? n - sizeof e->path.tail : 0;

    if (e == NULL)
        return T4_E_INTERNAL;
    e->op = op;
    e->path.head_bytes = (uint32_t)head;
    e->path.head_crc = crc32c(0, path, head);
    memcpy(e->path.tail, path + head, n - head);
    return e->status;
}

t4_status
error_cause(struct error *e, enum failure_cause cause)
{
    if (e == NULL)
        return T4_E_INTERNAL;
    e->cause = cause;
    e->detail = 0;
    return e->status;
}

t4_status
error_hint(struct error *e, const char *format, ...)
{
    if (e == NULL)
        return T4_E_INTERNAL;
    format_arguments(e->hint, format);
    return e->status;
}

static t4_status
prepend(struct error *e, const char *head)
{
    size_t n = strlen(head), kept;

    if (e == NULL)
        return T4_E_INTERNAL;
    kept = strnlen(e->message, sizeof e->message - 1 - n);
    memmove(e->message + n, e->message, kept);
    memcpy(e->message, head, n);
    e->message[n + kept] = '\0';
    e->detail = (uint16_t)(n + (e->detail < kept ? e->detail : kept));
    return e->status;
}

t4_status
error_prepend(struct error *e, const char *format, ...)
{
    char head[sizeof e->message];

    format_arguments(head, format);
    return prepend(e, head);
}

t4_status
error_wrap(struct error *e, const char *format, ...)
{
    char head[sizeof e->message / 2];

    format_arguments(head, format);
    prepend(e, ": ");
    return prepend(e, head);
}

const char *
error_detail(const struct error *e)
{
    return e->message + strnlen(e->message, e->detail);
}

bool
error_is_in(const struct error *e, const char *path)
{
    size_t n = strlen(path), head = e->path.head_bytes;

    while (n > 0 && path[n - 1] == '/')
        n--;
    if (e->op == FILE_OP_NONE || n < head || crc32c(0, path, head) != e->path.head_crc ||
        strncmp(e->path.tail, path + head, n - head) != 0)
        return false;
    return e->path.tail[n - head] == '\0' || e->path.tail[n - head] == '/';
}

bool
error_is_shortage(const struct error *e)
{
    if (e->status == T4_E_NOMEM)
        return true;
    if (e->op == FILE_OP_WRITE || e->op == FILE_OP_SYNC)
        return false;
    return e->number == EMFILE || e->number == ENFILE || e->number == ENOMEM ||
           e->number == ENOBUFS || e->number == EAGAIN;
}

const char *
status_text(t4_status status)
{
    static const char *const text[] = {
        "ok",
        "not found",
        "already exists",
        "precondition failed",
        "busy",
        "timed out",
        "cancelled",
        "outcome unknown",
        "unavailable",
        "denied",
        "invalid",
        "corrupt",
        "no space left",
        "out of memory",
        "unsupported",
        "internal error",
        "input/output error",
    };
    unsigned i = status <= 0 ? 0u - (unsigned)status : sizeof text;

    return i < sizeof text / sizeof text[0] ? text[i] : "internal error";
}

/*
 * log.c - builds one line for log_writer.c or for the thread's sink.  See log.h.
 *
 * Text:  2026-11-21T01:23:45.678Z INFO message key=value key="value with blanks"
 * JSON:  {"time":"2026-11-21T01:23:45.678Z","level":"info","message":"...","key":"value"}
 *
 * Times are UTC.  In text, a value is quoted if it is empty or contains a blank, a quote,
 * an equals sign, a backslash or a control character.  Control characters are escaped in
 * quoted values and in the message, so an event is always one line, whatever a client has
 * sent.  JSON strings are valid UTF-8: a byte that is not part of a character becomes
 * U+FFFD.
 *
 * Invariants
 *  (1) a line is at most LOG_LINE_BYTES long, which a pipe takes as a whole.  What does
 *      not fit is replaced by "...", and the line stays well-formed
 *  (2) nothing is allocated: logging works when memory is exhausted
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "base/encode.h"
#include "base/error.h"
#include "base/flag_names.h"
#include "base/log_recent.h"
#include "base/log_writer.h"

/* Reserved for the ellipsis, closing quotes and braces, the newline. */
#define TAIL_BYTES 16

static _Atomic int log_level = LOG_LEVEL_INFO;
static _Atomic int log_format = LOG_FORMAT_TEXT;
static _Thread_local const struct log_sink *thread_sink; /* NULL: the process's log */

struct line {
    char data[LOG_LINE_BYTES];
    size_t len;
    bool full; /* the ellipsis is written: only closing characters may follow */
};

void
log_configure(enum log_level level, enum log_format format)
{
    atomic_store(&log_level, level);
    atomic_store(&log_format, format);
}

const struct log_sink *
log_set_sink(const struct log_sink *sink)
{
    const struct log_sink *before = thread_sink;

    thread_sink = sink;
    return before;
}

const struct log_sink *
log_get_sink(void)
{
    return thread_sink;
}

static const char *
thread_database(void)
{
    return thread_sink != NULL ? thread_sink->database : NULL;
}

static bool
is_diverted(void)
{
    return thread_sink != NULL && thread_sink->database == NULL;
}

bool
log_enabled(enum log_level level)
{
    if (is_diverted())
        return thread_sink->write != NULL && level <= thread_sink->level;
    return (int)level <= atomic_load_explicit(&log_level, memory_order_relaxed);
}

/* Adds all n bytes.  If they do not fit, adds an ellipsis instead, and only once. */
static void
put(struct line *l, const char *data, size_t n)
{
    if (l->full)
        return;
    if (l->len + n > LOG_LINE_BYTES - TAIL_BYTES) {
        memcpy(l->data + l->len, "...", 3);
        l->len += 3;
        l->full = true;
        return;
    }
    memcpy(l->data + l->len, data, n);
    l->len += n;
}

static void
put_text(struct line *l, const char *text)
{
    put(l, text, strlen(text));
}

/* Closes a string or the line.  There is always room for this, thanks to TAIL_BYTES. */
static void
put_closing(struct line *l, const char *text)
{
    size_t n = strlen(text);

    memcpy(l->data + l->len, text, n);
    l->len += n;
}

/* Escapes the inside of a quoted string or, with quotes false, of the message. */
static void
put_escaped(struct line *l, const char *text, bool json, bool quotes)
{
    const unsigned char *p = (const unsigned char *)text;
    char escape[8];
    size_t n;

    while (*p != '\0' && !l->full) {
        n = utf8_length(p, 4); /* it stops at the NUL */
        if (n == 2 && utf8_is_control(p)) {
            snprintf(escape, sizeof escape, "\\u%04x", p[1]);
            put_text(l, escape);
            p += n;
            continue;
        }
        /* Put the character as a whole, so that an ellipsis never splits it. */
        if (n > 1) {
            put(l, (const char *)p, n);
            p += n;
            continue;
        }
        if (n == 0 && json) {
            put_text(l, "\xef\xbf\xbd");
        } else if (n == 0) {
            snprintf(escape, sizeof escape, "\\x%02x", *p);
            put_text(l, escape);
        } else if (*p == '\n' || *p == '\r' || *p == '\t') {
            put_text(l, *p == '\n' ? "\\n" : *p == '\r' ? "\\r" : "\\t");
        } else if (*p < 0x20 || *p == 0x7f) {
            snprintf(escape, sizeof escape, json ? "\\u%04x" : "\\x%02x", *p);
            put_text(l, escape);
        } else if (quotes && (*p == '"' || *p == '\\')) {
            put(l, (char[]){'\\', (char)*p}, 2);
        } else {
            put(l, (const char *)p, 1);
        }
        p++;
    }
}

static bool
needs_quotes(const char *value)
{
    const unsigned char *p = (const unsigned char *)value;

    if (*p == '\0')
        return true;
    while (*p != '\0') {
        size_t n = utf8_length(p, 4);

        if (n == 0 || *p <= ' ' || *p == 0x7f || *p == '"' || *p == '=' || *p == '\\')
            return true;
        p += n;
    }
    return false;
}

static void
put_json_string(struct line *l, const char *text)
{
    if (l->full)
        return;
    put(l, "\"", 1);
    if (l->full)
        return; /* put() has written an ellipsis where the string would begin */
    put_escaped(l, text, true, true);
    put_closing(l, "\"");
}

/* Starts a pair only if its name and at least an ellipsis as its value fit. */
static void
put_pair(struct line *l, bool json, const char *key, const char *value)
{
    /* In JSON, escaping can turn each byte of the name into six. */
    if (l->full || l->len + 6 * strlen(key) + 8 > LOG_LINE_BYTES - TAIL_BYTES) {
        l->full = true;
        return;
    }
    if (json) {
        put(l, ",", 1);
        put_json_string(l, key);
        put(l, ":", 1);
        put_json_string(l, value);
        return;
    }
    put(l, " ", 1);
    put_escaped(l, key, false, false);
    put(l, "=", 1);
    if (needs_quotes(value)) {
        put(l, "\"", 1);
        put_escaped(l, value, false, true);
        put_closing(l, "\"");
    } else {
        put_escaped(l, value, false, false); /* cuts between characters, not within one */
    }
}

/* A sink always gets text, even if the process's log is JSON. */
static bool
writes_json(void)
{
    return !is_diverted() &&
           atomic_load_explicit(&log_format, memory_order_relaxed) == LOG_FORMAT_JSON;
}

static void
begin(struct line *l, bool json, enum log_level level, const char *message)
{
    static const char *const upper[] = {"", "ERROR", "WARN", "INFO", "DEBUG"};
    static const char *const lower[] = {"", "error", "warn", "info", "debug"};
    char stamp[64];
    struct timespec now;
    struct tm tm;

    l->len = 0;
    l->full = false;
    if (is_diverted()) {
        put_escaped(l, message, false, false);
        return;
    }
    clock_gettime(CLOCK_REALTIME, &now);
    gmtime_r(&now.tv_sec, &tm);
    snprintf(stamp, sizeof stamp, "%04d-%02d-%02dT%02d:%02d:%02d.%03dZ",
             tm.tm_year + 1900, tm.tm_mon + 1, tm.tm_mday, tm.tm_hour, tm.tm_min,
             tm.tm_sec, (int)(now.tv_nsec / 1000000));
    if (json) {
        put_text(l, "{\"time\":\"");
        put_text(l, stamp);
        put_text(l, "\",\"level\":\"");
        put_text(l, lower[level]);
        put_text(l, "\",\"message\":");
        put_json_string(l, message);
    } else {
        put_text(l, stamp);
        put(l, " ", 1);
        put_text(l, upper[level]);
        put(l, " ", 1);
        put_escaped(l, message, false, false);
    }
}

static void
finish(struct line *l, bool json, enum log_level level)
{
    if (is_diverted()) {
        l->data[l->len] = '\0';
        thread_sink->write(thread_sink->arg, level, l->data);
        return;
    }
    put_closing(l, json ? "}\n" : "\n");
    log_writer_put(l->data, l->len);
}

/* These values are sentences.  Others may be a client's data, and stay as they are. */
static bool
is_prose(const char *key)
{
    static const char *const keys[] = {"advice", "error",  "hint",       "problem",
                                       "reason", "remedy", "waiting_for"};

    for (size_t i = 0; i < sizeof keys / sizeof keys[0]; i++)
        if (strcmp(key, keys[i]) == 0)
            return true;
    return false;
}

static void
put_pairs(struct line *l, bool json, va_list ap)
{
    const char *key;

    while ((key = va_arg(ap, const char *)) != NULL) {
        const char *value = va_arg(ap, const char *);
        struct renamed_text room;

        /* Many callers pass an error's hint, and not every error has one. */
        if ((value == NULL || value[0] == '\0') && strcmp(key, "hint") == 0)
            continue;
        if (value != NULL && is_prose(key))
            value = flag_names_apply(value, &room);
        put_pair(l, json, key, value != NULL ? value : "");
    }
}

static void
remember(enum log_level level, const char *message, va_list ap)
{
    struct line l = {0};

    /* Debug events would push out all others. */
    if (is_diverted() || level == LOG_LEVEL_DEBUG)
        return;
    put_escaped(&l, message, false, false);
    put_pairs(&l, false, ap);
    log_recent_add(level, thread_sink, l.data);
}

void
log_write(enum log_level level, const char *message, ...)
{
    bool json = writes_json();
    int saved = errno;
    struct renamed_text room;
    struct line l;
    va_list ap;

    if (!log_enabled(level))
        return;
    message = flag_names_apply(message, &room);
    va_start(ap, message);
    remember(level, message, ap);
    va_end(ap);
    begin(&l, json, level, message);
    if (thread_database() != NULL)
        put_pair(&l, json, "database", thread_database());
    va_start(ap, message);
    put_pairs(&l, json, ap);
    va_end(ap);
    finish(&l, json, level);
    errno = saved;
}

void
log_printf(enum log_level level, const char *format, ...)
{
    int saved = errno;
    char message[2048];

    if (!log_enabled(level))
        return;
    format_arguments(message, format);
    log_write(level, message, NULL);
    errno = saved;
}

struct log_number
log_i64(int64_t n)
{
    struct log_number s;

    snprintf(s.text, sizeof s.text, "%" PRId64, n);
    return s;
}

struct log_number
log_u64(uint64_t n)
{
    struct log_number s;

    snprintf(s.text, sizeof s.text, "%" PRIu64, n);
    return s;
}

struct log_number
log_hex(uint64_t n)
{
    struct log_number s;

    snprintf(s.text, sizeof s.text, "%" PRIx64, n);
    return s;
}

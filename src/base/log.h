/*
 * log.h - logging: to the process's log on stderr, or to a thread's own sink.
 *
 * On stderr an event is one line, in text or JSON.  Level and format are the only
 * process-wide state besides the plugins' code.  They are set once at the start, before
 * other threads exist.  One write(2) writes a line, so lines from several threads never
 * mix; log_writer.h says which thread waits for it.  Never pass a secret to these
 * functions (I14).  Any thread.
 *
 * A thread with a sink logs to that instead, and so do the threads that it starts with
 * thread_start().  So two databases in one process can have separate logs.
 *
 * Keys and values follow the message: LOG_INFO("listening", "address", text, NULL).  They
 * are pairs of const char *, ended by NULL.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_LOG_H
#define BASE_LOG_H

#include <stdint.h>

enum log_level { LOG_LEVEL_ERROR = 1, LOG_LEVEL_WARN, LOG_LEVEL_INFO, LOG_LEVEL_DEBUG };
enum log_format { LOG_FORMAT_TEXT, LOG_FORMAT_JSON };

void log_configure(enum log_level level, enum log_format format);
bool log_enabled(enum log_level level);
void log_write(enum log_level level, const char *message, ...) __attribute__((sentinel));
/* A printf-style message, without keys and values. */
void log_printf(enum log_level level, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

struct log_sink {
    enum log_level level; /* less important events are not even formatted */
    /*
     * Gets one event as text, without time, level and line end.  NULL: events are
     * dropped.
     */
    void (*write)(void *arg, enum log_level level, const char *event);
    void *arg;
    /* Instead of the above: events go to the process's log, with this name as `database`. */
    const char *database;
    _Atomic uint64_t database_id; /* tells it from earlier ones of that name */
};
/*
 * From now on the calling thread, and threads that it starts, log to `sink`, which must
 * outlive them.  NULL restores the process's log.  Returns the previous sink.
 */
const struct log_sink *log_set_sink(const struct log_sink *sink);
const struct log_sink *log_get_sink(void);

/* A number as a value: LOG_INFO("restored", "revision", log_i64(revision).text, NULL). */
struct log_number {
    char text[24];
};
struct log_number log_i64(int64_t n);
struct log_number log_u64(uint64_t n);
struct log_number log_hex(uint64_t n); /* without leading zeros, as etcd prints ids */

#define LOG_ERROR(...) log_write(LOG_LEVEL_ERROR, __VA_ARGS__)
#define LOG_WARN(...) log_write(LOG_LEVEL_WARN, __VA_ARGS__)
#define LOG_INFO(...) log_write(LOG_LEVEL_INFO, __VA_ARGS__)
#define LOG_DEBUG(...)                                                                   \
    do {                                                                                 \
        if (log_enabled(LOG_LEVEL_DEBUG))                                                \
            log_write(LOG_LEVEL_DEBUG, __VA_ARGS__);                                     \
    } while (0)

#endif

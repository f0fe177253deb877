/*
 * log_recent.c - a ring of log events. See log_recent.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log_recent.h"

#include <pthread.h>
#include <string.h>
#include <time.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct log_event ring[LOG_RECENT_EVENTS]; /* [lock] */
static uint64_t newest;                          /* [lock] */

void
log_recent_add(enum log_level level, const struct log_sink *sink, const char *text)
{
    struct log_event e = {.level = level};
    size_t n = strnlen(text, sizeof e.text - sizeof "...");
    struct timespec now;

    while (n > 0 && (text[n] & 0xc0) == 0x80) /* do not split a character */
        n--;
    memcpy(e.text, text, n);
    if (sink != NULL && sink->database != NULL) {
        memcpy(e.database, sink->database,
               strnlen(sink->database, sizeof e.database - 1));
        e.database_id = sink->database_id;
    }
    if (text[n] != '\0')
        memcpy(e.text + n, "...", sizeof "...");
    clock_gettime(CLOCK_REALTIME, &now);
    e.time_ms = (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / 1000000;
    pthread_mutex_lock(&lock);
    e.id = ++newest;
    ring[e.id % LOG_RECENT_EVENTS] = e;
    pthread_mutex_unlock(&lock);
}

bool
log_recent_before(uint64_t before, struct log_event *out)
{
    uint64_t id;

    pthread_mutex_lock(&lock);
    id = before > newest ? newest : before - 1;
    *out = ring[id % LOG_RECENT_EVENTS];
    pthread_mutex_unlock(&lock);
    return id != 0 && out->id == id;
}

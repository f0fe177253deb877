/*
 * log_recent.h - the newest events of the process's log, kept for the REST API.
 *
 * Any thread. Nothing is allocated.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_LOG_RECENT_H
#define BASE_LOG_RECENT_H

#include <stdint.h>

#include "base/log.h"

#define LOG_RECENT_EVENTS 500u

struct log_event {
    uint64_t id; /* counts from 1 */
    uint64_t time_ms;
    enum log_level level;
    char database[256]; /* empty: the server, or its own database */
    uint64_t database_id;
    char text[1000]; /* the message and its pairs in the text format; valid UTF-8 */
};

/* Truncates a text that does not fit.  `sink` may be NULL. */
void log_recent_add(enum log_level level, const struct log_sink *sink, const char *text);
/* Copies the newest event with an id below `before`. False: none is kept. */
bool log_recent_before(uint64_t before, struct log_event *out);

#endif

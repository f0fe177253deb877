/*
 * when.h - reads points in time as people write them, and writes them in full.
 *
 * A time without a zone is local time (TZ).  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_WHEN_H
#define ENV_WHEN_H

#include "base/error.h"

/*
 * Accepts "now", "10m ago", "14:03" (the most recent one), "today 14:03:20",
 * "yesterday 2:03pm", "2026-03-01 14:03 UTC", RFC 3339, "@" with Unix seconds, and Unix
 * milliseconds with or without "@".  INVALID:
 * the text is malformed, is in the future, or names a local time that daylight saving time
 * skips or repeats, or a local time while TZ cannot be loaded.
 */
t4_status when_parse(const char *text, uint64_t now_ms, uint64_t *ms,
                     struct error *error);

/* Exactly one member is set. */
struct when_moment {
    int64_t revision;
    uint64_t ms;
    const char *mark; /* the parsed text, with WHEN_MARK_PREFIX if it has that */
};
#define WHEN_MARK_PREFIX "mark:"
/*
 * Reads a moment.  A number is a revision, and text in one of when_parse()'s forms is a time.
 * Anything else is the label of a mark, and so is whatever follows WHEN_MARK_PREFIX.
 */
t4_status when_parse_moment(const char *text, uint64_t now_ms, struct when_moment *out,
                            struct error *error);

/*
 * Reads "10m" as "10m ago", as kubectl's --since does.  A mark may have such a label, and then
 * goes first, so only a caller that knows of no such mark asks this.
 */
bool when_parse_age(const char *text, uint64_t now_ms, uint64_t *ms);

/* Writes RFC 3339 in the local zone, with milliseconds.  Returns `text`. */
#define WHEN_BYTES 64
const char *when_format(uint64_t ms, char text[WHEN_BYTES]);

#endif

/*
 * report.h - collects facts, and prints them as aligned lines and as one flat JSON
 * object.
 *
 * Callers add each fact once, and both forms grow together.  A report belongs to one
 * thread.  Strings may hold any bytes: the lines show ? for control characters and for
 * bytes that are not UTF-8.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_REPORT_H
#define BASE_REPORT_H

#include "base/buffer.h"

#define REPORT_LABEL_COLUMNS 22

struct report {
    struct buffer lines, json;
};

/*
 * key: its name in the JSON object, [a-z_]+; label: its name in the lines, or NULL for
 * JSON only.  Without a key, report_text() adds only a line.
 */
void report_text(struct report *r, const char *key, const char *label, const char *value);
void report_u64(struct report *r, const char *key, const char *label, uint64_t value);
void report_i64(struct report *r, const char *key, const char *label, int64_t value);
void report_hex(struct report *r, const char *key, const char *label, uint64_t value);
void report_bool(struct report *r, const char *key, const char *label, bool value);
/* JSON only; `value` must already be JSON. */
void report_json(struct report *r, const char *key, struct t4_slice value);
/* A line only: a heading or a sentence. */
void report_line(struct report *r, const char *text);
/* Closes the JSON object, and adds a line break.  Add nothing after this. */
void report_end(struct report *r);
void report_free(struct report *r);

#endif

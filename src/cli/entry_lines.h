/*
 * entry_lines.h - a log entry as lines for people and programs.
 *
 * Pure functions; any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_ENTRY_LINES_H
#define CLI_ENTRY_LINES_H

#include "format/entry.h"

struct entry_style {
    bool json;       /* an object per line; else name=value, the same names */
    bool base64;     /* all keys and values; else only those that are not UTF-8 */
    bool local_time; /* else UTC, which JSON always has */
};

/*
 * Appends a line for each mutation of an encoded entry, or one for the entry if it has none.
 * False: it is damaged; the lines of what could be decoded before that are there.
 */
bool entry_lines_append(struct buffer *out, struct t4_slice entry,
                        const struct entry_style *style);

/* Appends the entry's time and origin to a JSON object that already has a member. */
void entry_origin_json(struct buffer *out, const struct entry *e);

#endif

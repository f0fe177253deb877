/*
 * text.h - text functions for the S3 protocol: names, dates, header lines,
 * settings files, JSON answers (private to the plugin).
 *
 * Pure functions: no files, clock or network.  The input may be anything: they never read
 * past its end, and refuse or leave out malformed parts.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef S3_TEXT_H
#define S3_TEXT_H

#include "http_common/http_client.h"

static inline struct t4_slice
text_slice(const char *s, size_t n)
{
    return (struct t4_slice){(const uint8_t *)s, n};
}

/* --- names and numbers -------------------------------------------------------------- */

/* Is it UTF-8 without control characters? */
bool text_is_plain(struct t4_slice s);
/* Can it be the value of a header line: printable ASCII and above, no line break? */
bool text_is_header(const char *s, size_t n);
/* Does both: http_trim() and http_copy(). */
bool text_copy_trimmed(const char *s, char *out, size_t room);

/* Writes the form of x-amz-date, 19941106T084937Z; out has room for 17 bytes. */
void text_amz_date(int64_t ms, char out[17]);

/*
 * --- answer headers --------------------------------------------------------------------
 */

#define TEXT_TAG_ROOM (T4_TAG_MAX + 1)
/* S3's own headers, in addition to those of every answer. */
struct text_head {
    char tag[TEXT_TAG_ROOM]; /* ETag, unchanged; "" if there is none or it is too long */
    char region[64];         /* x-amz-bucket-region */
    char request_id[96];     /* x-amz-request-id */
    int64_t modified_ms;
    bool has_crc;     /* x-amz-checksum-crc32 */
    bool has_version; /* x-amz-version-id */
    bool is_ceph;     /* by Server, or by the form of the request id */
    bool has_range, has_total;
    uint64_t first, last, total; /* Content-Range; first and last if has_range */
};
void text_head(struct text_head *h, struct t4_slice lines); /* "Name: value\n"... */

/* --- settings files and JSON -------------------------------------------------------- */

/*
 * Finds the last `name = value` in section [section] of an AWS settings file.  With
 * `profile_word`, the section may also be "[profile x]".  Quotes around a section's name
 * or a value are removed.  NOTFOUND: there is no such section.  OK with *found = false:
 * it does not set the name.  INVALID: the value does not fit.
 */
t4_status text_setting(struct t4_slice file, const char *section, bool profile_word,
                       const char *name, char *out, size_t room, bool *found);
/* Returns why line *number of such a file is malformed; NULL: no line is. */
const char *text_wrong_line(struct t4_slice file, unsigned *number);

/*
 * Copies the string `name` of the outermost JSON object; false: malformed, missing or too
 * long.
 */
bool text_json_string(struct t4_slice json, const char *name, char *out, size_t room);

#endif

/*
 * text.h - text functions for the S3 protocol: a growing string, dates, header lines,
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

/* --- a growing string --------------------------------------------------------------- */

/*
 * Always has a final NUL once something was added.  After running out of memory, adding
 * does nothing, so it is enough to check `failed` once, at the end.
 */
struct str {
    char *data; /* NULL: empty */
    size_t length, room;
    bool failed;
};
void str_add(struct str *s, const char *data, size_t n);
void str_addz(struct str *s, const char *text);
void str_addf(struct str *s, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/*
 * Adds the data percent-encoded after RFC 3986 (unreserved characters stay); may keep
 * '/'.
 */
void str_encode(struct str *s, const char *data, size_t n, bool keep_slash);
const char *str_text(const struct str *s); /* never NULL */
void str_free(struct str *s);
void str_wipe(struct str *s); /* overwrites the content, then frees it */

/* --- names and numbers -------------------------------------------------------------- */

/* Is it UTF-8 without control characters? */
bool text_is_plain(struct t4_slice s);
/* Can it be the value of a header line: printable ASCII and above, no line break? */
bool text_is_header(const char *s, size_t n);
/* Does both: http_trim() and http_copy(). */
bool text_copy_trimmed(const char *s, char *out, size_t room);

/* Milliseconds since 1970. */
bool text_http_date(struct t4_slice s, int64_t *ms); /* Sun, 06 Nov 1994 08:49:37 GMT */
bool text_iso_date(struct t4_slice s, int64_t *ms);  /* 1994-11-06T08:49:37.123Z */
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
    bool has_crc; /* x-amz-checksum-crc32 */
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

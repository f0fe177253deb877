/*
 * parse.h - reads values that people write, and writes them back for messages.
 *
 * Flags, variables, settings of plugins and options of libt4 all go through these
 * functions, so they accept the same spellings.  Blanks around a value are ignored.
 * Pure; any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_PARSE_H
#define BASE_PARSE_H

#include <stddef.h>
#include <stdint.h>

#include "base/slice.h"

static inline bool
is_digit(int c)
{
    return c >= '0' && c <= '9';
}

/* Unlike tolower(), it ignores the locale. */
static inline uint8_t
ascii_lower(uint8_t c)
{
    return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c;
}

/*
 * Each function returns true and sets *out if all of `text` is such a value.  It returns
 * false if the text is malformed or does not fit 63 bits.  Callers check ranges
 * themselves.
 */
bool value_parse_int(const char *text, int64_t *out);
/* "64MB", "8Gi", "1.5g", "1e6": units are powers of 1,024, in any case; without a unit: bytes. */
bool value_parse_size(const char *text, int64_t *out);
/*
 * "300ms", "1.5h", "1h30m" as in Go, and "5min", "5 minutes", "7d", "2 weeks".  The
 * result is in nanoseconds and never negative.  Units are lower case, because M means a
 * month elsewhere.
 */
bool value_parse_duration(const char *text, int64_t *out);
/*
 * For values whose plain number counts seconds, or another `unit`.  With value_parse_duration()
 * and a second, "120" and "2m" both give 120, and "1.5s" is refused.
 */
bool value_parse_count(const char *text, bool (*parse)(const char *text, int64_t *out),
                       int64_t unit, int64_t *out);
/* true, t, yes, y, on, 1 or false, f, no, n, off, 0; in any case. */
bool value_parse_bool(const char *text, int64_t *out);
/* One of the words in "a|b|c", in any case; *out is its index. */
bool value_parse_choice(const char *choices, const char *text, int64_t *out);
/* An enum log_level, by our name or by a name that etcd and others use. */
bool value_parse_level(const char *text, int64_t *out);

/*
 * Reads a value of a type of t4_plugin.h (T4_OPTION_..., except strings).  The bounds are written
 * like the value; NULL: no bound.  Returns NULL, or what is wrong, in words that follow the text:
 * "is too large".
 */
const char *value_read(uint32_t type, const char *text, const char *least,
                       const char *most, int64_t *out);

/*
 * Strips blanks from both ends: cuts them off behind, and returns a pointer past those in
 * front.
 */
char *value_trim(char *text);

/* Is it one of the items in "a,b,c"?  The list may be NULL. */
bool value_list_has(const char *list, struct t4_slice item);

/* The shortest exact form, for messages.  1.5 MiB is written as "1536KiB". */
void value_format_size(int64_t bytes, char *out, size_t n);
void value_format_duration(int64_t ns, char *out, size_t n);

#endif

/*
 * encode.h - bytes as text: UTF-8 or not, base64, hex, percent-coding.
 *
 * Pure functions; any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_ENCODE_H
#define BASE_ENCODE_H

#include "base/buffer.h"

/*
 * The length (1 to 4) of the well-formed UTF-8 sequence at the start of the n bytes at p
 * (n >= 1); 0 if there is none.  Overlong forms, surrogates and anything above U+10FFFF
 * are not well-formed.
 */
size_t utf8_length(const uint8_t *p, size_t n);
bool utf8_valid(struct t4_slice s);
/* False: it is a surrogate, or above U+10FFFF. */
bool utf8_append(struct buffer *out, uint32_t character);
/* Replaces invalid bytes, such as those of a cut character, with question marks. */
void utf8_repair(char *text);

/* Is this well-formed sequence a control character?  Terminals obey U+0080 to U+009F too. */
static inline bool
utf8_is_control(const uint8_t *p)
{
    return p[0] < ' ' || p[0] == 0x7f || (p[0] == 0xc2 && p[1] < 0xa0);
}

/* Standard base64 (RFC 4648, section 4), with padding. */
void base64_append(struct buffer *out, struct t4_slice s);
/* The URL-safe alphabet (section 5), without padding. */
void base64url_append(struct buffer *out, struct t4_slice s);
/* These append the bytes.  They accept only what the two functions above would write. */
bool base64_decode(struct buffer *out, struct t4_slice text);
bool base64url_decode(struct buffer *out, struct t4_slice text);

/* Our names and formats have one spelling: lower case.  This writes 2n digits and a NUL. */
void hex_write(char *out, const uint8_t *data, size_t n);
/* Reads exactly so many digits, at most 16.  It stops at the first other byte. */
bool hex_read(const void *text, size_t digits, uint64_t *out);

/* Decodes %XX in place, and returns the new length.  Any other % stays, and sets the flag. */
size_t percent_decode(char *text, size_t n, bool *is_malformed);

/* Names any bytes in a message: their start in quotes, with \xNN for all but plain ASCII. */
struct excerpt {
    char text[120];
};
struct excerpt excerpt_of(struct t4_slice s);

/* Counts a JSON text's values, to refuse it before a parser allocates each of them. */
size_t json_count_values(struct t4_slice json);

#endif

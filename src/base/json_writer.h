/*
 * json_writer.h - writes compact JSON into a buffer.
 *
 * Each function appends one value, with a comma if the buffer's last byte calls for one.
 * `name` is the member's name, or NULL in an array and at the top.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_JSON_WRITER_H
#define BASE_JSON_WRITER_H

#include "base/buffer.h"

void jw_object(struct buffer *out, const char *name);
void jw_object_end(struct buffer *out);
void jw_array(struct buffer *out, const char *name);
void jw_array_end(struct buffer *out);
/* Control characters are escaped, and bytes that are not UTF-8 become U+FFFD. */
void jw_string(struct buffer *out, const char *name, struct t4_slice text);
void jw_text(struct buffer *out, const char *name, const char *text);
/* The formatted text as a string; at most 255 bytes of it. */
void jw_printf(struct buffer *out, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void jw_base64(struct buffer *out, const char *name, struct t4_slice bytes);
/* Any bytes, without loss, as the member NAME_base64. */
void jw_bytes(struct buffer *out, const char *name, struct t4_slice bytes);
/* The member NAME if the bytes are UTF-8, and otherwise NAME_base64. */
void jw_string_or_bytes(struct buffer *out, const char *name, struct t4_slice bytes);
void jw_null(struct buffer *out, const char *name);
void jw_bool(struct buffer *out, const char *name, bool value);
void jw_number(struct buffer *out, const char *name, int64_t value);
void jw_unsigned(struct buffer *out, const char *name, uint64_t value);
/* These write strings, because JavaScript's numbers have only 53 bits. */
void jw_i64(struct buffer *out, const char *name, int64_t value);
void jw_u64(struct buffer *out, const char *name, uint64_t value);
/* `json` must already be a JSON value. */
void jw_raw(struct buffer *out, const char *name, struct t4_slice json);

#endif

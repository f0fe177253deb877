/*
 * json_writer.c - see json_writer.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/json_writer.h"

#include <endian.h>
#include <stdio.h>

#include "base/encode.h"
#include "base/error.h"

/*
 * Lists consist of little else than these calls.  So each reserves its room once, and then
 * writes through a pointer.
 */
constexpr size_t SLACK = 32;      /* for punctuation, an escape or a number */
constexpr size_t USUAL_NAME = 32; /* bytes */

typedef int8_t bytes16 [[gnu::vector_size(16)]];

static inline bool
is_plain(uint8_t c)
{
    static const bool plain[256] = {
        [' ' ... '!'] = true, ['#' ... '['] = true, [']' ... '~'] = true};

    return plain[c];
}

/* Copies the ASCII at the start that needs no escape, and returns its length.  It may write n bytes. */
static inline size_t
copy_plain(uint8_t *to, const uint8_t *from, size_t n)
{
    size_t i = 0;

    for (bytes16 v; n - i >= sizeof v; i += sizeof v) {
        uint8_t special[sizeof v];
        uint64_t low, high;

        memcpy(&v, from + i, sizeof v);
        memcpy(to + i, &v, sizeof v);
        v = (v < ' ') | (v == 0x7f) | (v == '"') | (v == '\\'); /* 0x80 is negative */
        memcpy(special, &v, sizeof v);
        memcpy(&low, special, 8);
        memcpy(&high, special + 8, 8);
        if ((low | high) != 0)
            return i + (size_t)(low != 0 ? __builtin_ctzll(le64toh(low))
                                         : 64 + __builtin_ctzll(le64toh(high))) /
                           8;
    }
    for (; i < n && is_plain(from[i]); i++)
        to[i] = from[i];
    return i;
}

/* Ends the text at `to`, and returns that place with room for n more bytes. */
static inline uint8_t *
make_room(struct buffer *out, const uint8_t *to, size_t n)
{
    out->len = (size_t)(to - out->data);
    return buffer_reserve(out, n + SLACK);
}

/* Returns false if the text is not UTF-8, unless it `repairs` that. */
static bool
append_string(struct buffer *out, struct t4_slice s, bool repairs)
{
    uint8_t *to = buffer_reserve(out, s.len + SLACK);

    *to++ = '"';
    for (size_t i = 0, n; i < s.len; i += n) {
        const uint8_t *p = s.data + i;

        if (is_plain(*p)) {
            to += n = copy_plain(to, p, s.len - i);
            continue;
        }
        to = make_room(out, to, s.len - i);
        n = *p < 0x80 ? 1 : utf8_length(p, s.len - i);
        if (*p == '"' || *p == '\\') {
            *to++ = '\\';
            *to++ = *p;
        } else if (n == 0 && !repairs) {
            return false;
        } else if (n == 0) {
            to = mempcpy(to, "\xef\xbf\xbd", 3);
            n = 1;
        } else if (utf8_is_control(p)) {
            hex_write(mempcpy(to, "\\u00", 4), p + n - 1, 1);
            to += 6;
        } else {
            to = mempcpy(to, p, n);
        }
    }
    *to++ = '"';
    out->len = (size_t)(to - out->data);
    return true;
}

static inline bool
needs_comma(uint8_t last)
{
    return last != '{' && last != '[' && last != ':' && last != ',' && last != ' ' &&
           last != '\n' && last != '\0';
}

/* Afterwards the buffer has room for a number. */
static void
begin_value(struct buffer *out, const char *name)
{
    uint8_t *to = buffer_reserve(out, USUAL_NAME + SLACK);
    size_t n = 0;

    if (out->len > 0 && needs_comma(to[-1])) {
        *to++ = ',';
        out->len++;
    }
    if (name == nullptr)
        return;
    *to++ = '"';
    for (uint8_t c; n < USUAL_NAME && is_plain(c = (uint8_t)name[n]); n++)
        to[n] = c;
    if (name[n] == '\0') {
        memcpy(to + n, "\":", 2);
        out->len += n + 3;
    } else {
        append_string(out, slice_str(name), true);
        buffer_reserve(out, SLACK);
        buffer_append_u8(out, ':');
    }
}

void
jw_raw(struct buffer *out, const char *name, struct t4_slice json)
{
    while (json.len > 0 && json.data[json.len - 1] <= ' ')
        json.len--; /* trailing space would suppress the next comma */
    begin_value(out, name);
    buffer_append_slice(out, json);
}

void
jw_object(struct buffer *out, const char *name)
{
    begin_value(out, name);
    buffer_append_u8(out, '{');
}

void
jw_object_end(struct buffer *out)
{
    buffer_append_u8(out, '}');
}

void
jw_array(struct buffer *out, const char *name)
{
    begin_value(out, name);
    buffer_append_u8(out, '[');
}

void
jw_array_end(struct buffer *out)
{
    buffer_append_u8(out, ']');
}

void
jw_string(struct buffer *out, const char *name, struct t4_slice text)
{
    begin_value(out, name);
    append_string(out, text, true);
}

void
jw_text(struct buffer *out, const char *name, const char *text)
{
    jw_string(out, name, slice_str(text));
}

void
jw_printf(struct buffer *out, const char *name, const char *format, ...)
{
    char text[256];

    format_arguments(text, format);
    jw_text(out, name, text);
}

void
jw_base64(struct buffer *out, const char *name, struct t4_slice bytes)
{
    begin_value(out, name);
    buffer_append_u8(out, '"');
    base64_append(out, bytes);
    buffer_append_u8(out, '"');
}

void
jw_bytes(struct buffer *out, const char *name, struct t4_slice bytes)
{
    char longer[64];

    strcpy(mempcpy(longer, name, strnlen(name, sizeof longer - sizeof "_base64")),
           "_base64");
    jw_base64(out, longer, bytes);
}

void
jw_string_or_bytes(struct buffer *out, const char *name, struct t4_slice bytes)
{
    size_t start = out->len;

    begin_value(out, name);
    if (append_string(out, bytes, false))
        return;
    out->len = start;
    jw_bytes(out, name, bytes);
}

void
jw_null(struct buffer *out, const char *name)
{
    jw_raw(out, name, slice_str("null"));
}

void
jw_bool(struct buffer *out, const char *name, bool value)
{
    jw_raw(out, name, slice_str(value ? "true" : "false"));
}

static void
write_integer(struct buffer *out, const char *name, uint64_t value, bool is_signed,
              bool is_quoted)
{
    bool is_negative = is_signed && (int64_t)value < 0;
    size_t digits = 1;
    uint8_t *to;

    if (is_negative)
        value = -value;
    for (uint64_t limit = 10; digits < 20 && value >= limit; limit *= 10)
        digits++;
    begin_value(out, name);
    to = out->data + out->len;
    if (is_quoted)
        *to++ = '"';
    if (is_negative)
        *to++ = '-';
    for (size_t i = digits; i-- > 0; value /= 10)
        to[i] = (uint8_t)('0' + value % 10);
    to[digits] = '"';
    out->len = (size_t)(to - out->data) + digits + is_quoted;
}

void
jw_number(struct buffer *out, const char *name, int64_t value)
{
    write_integer(out, name, (uint64_t)value, true, false);
}

void
jw_unsigned(struct buffer *out, const char *name, uint64_t value)
{
    write_integer(out, name, value, false, false);
}

void
jw_i64(struct buffer *out, const char *name, int64_t value)
{
    write_integer(out, name, (uint64_t)value, true, true);
}

void
jw_u64(struct buffer *out, const char *name, uint64_t value)
{
    write_integer(out, name, value, false, true);
}

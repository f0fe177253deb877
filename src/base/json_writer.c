/*
 * json_writer.c - see json_writer.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/json_writer.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/encode.h"

#define EACH_BYTE(c) (UINT64_C(0x0101010101010101) * (c))

static bool
is_plain(uint8_t c)
{
    return c >= ' ' && c < 0x7f && c != '"' && c != '\\';
}

/* Returns how many bytes at the start are ASCII that needs no escape. */
static size_t
plain_length(const uint8_t *p, size_t n)
{
    size_t i = 0;

    for (uint64_t word; n - i >= sizeof word; i += sizeof word) {
        memcpy(&word, p + i, sizeof word);
        /* Each term sets the high bit of a byte that fails one of the tests of is_plain(). */
        if (((word - EACH_BYTE(' ')) | (word + EACH_BYTE(1)) | word |
             ((word ^ EACH_BYTE('"')) - EACH_BYTE(1)) |
             ((word ^ EACH_BYTE('\\')) - EACH_BYTE(1))) &
            EACH_BYTE(0x80))
            break;
    }
    while (i < n && is_plain(p[i]))
        i++;
    return i;
}

static void
append_string(struct buffer *out, struct t4_slice s)
{
    static const char hex[] = "0123456789abcdef";
    size_t plain = 0; /* where the bytes begin that are not copied yet */

    buffer_append_u8(out, '"');
    for (size_t i = 0, n; i<s.len; i += n> 0 ? n : 1) {
        uint8_t c = s.data[i];

        if (is_plain(c)) {
            n = plain_length(s.data + i, s.len - i);
            continue;
        }
        n = c < 0x80 ? 1 : utf8_length(s.data + i, s.len - i);
        if (n > 0 && c != '"' && c != '\\' && !utf8_is_control(s.data + i))
            continue;
        buffer_append(out, s.data + plain, i - plain);
        plain = i + (n > 0 ? n : 1);
        c = s.data[plain - 1];
        if (n == 0)
            buffer_append_text(out, "\xef\xbf\xbd");
        else if (c == '"' || c == '\\')
            buffer_append(out, (uint8_t[]){'\\', c}, 2);
        else /* a value may consist of nothing else, so printf would be too slow */
            buffer_append(out, (char[]){'\\', 'u', '0', '0', hex[c >> 4], hex[c & 15]},
                          6);
    }
    if (s.len > plain)
        buffer_append(out, s.data + plain, s.len - plain);
    buffer_append_u8(out, '"');
}

static bool
needs_comma(uint8_t last)
{
    return last != '{' && last != '[' && last != ':' && last != ',' && last != ' ' &&
           last != '\n' && last != '\0';
}

static void
begin_value(struct buffer *out, const char *name)
{
    if (out->len > 0 && needs_comma(out->data[out->len - 1]))
        buffer_append_u8(out, ',');
    if (name != NULL) {
        append_string(out, slice_str(name));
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
    jw_raw(out, name, slice_str("{"));
}

void
jw_object_end(struct buffer *out)
{
    buffer_append_u8(out, '}');
}

void
jw_array(struct buffer *out, const char *name)
{
    jw_raw(out, name, slice_str("["));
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
    append_string(out, text);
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
    va_list ap;

    va_start(ap, format);
    vsnprintf(text, sizeof text, format, ap);
    va_end(ap);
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

    snprintf(longer, sizeof longer, "%s_base64", name);
    jw_base64(out, longer, bytes);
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

/* Lists are mostly numbers, and printf would take most of their time. */
static void
write_integer(struct buffer *out, const char *name, uint64_t value, bool is_signed,
              bool is_quoted)
{
    bool is_negative = is_signed && (int64_t)value < 0;
    char text[24], *end = text + sizeof text, *p = end;

    if (is_negative)
        value = -value;
    if (is_quoted)
        *--p = '"';
    do
        *--p = (char)('0' + value % 10);
    while ((value /= 10) > 0);
    if (is_negative)
        *--p = '-';
    if (is_quoted)
        *--p = '"';
    begin_value(out, name);
    buffer_append(out, p, (size_t)(end - p));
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

/*
 * encode.c - bytes as text.  See encode.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/encode.h"

#include <stdio.h>

size_t
utf8_length(const uint8_t *p, size_t n)
{
    static const uint32_t least[] = {0, 0, 0x80, 0x800, 0x10000};
    size_t length = p[0] < 0x80   ? 1
                    : p[0] < 0xc2 ? 0
                    : p[0] < 0xe0 ? 2
                    : p[0] < 0xf0 ? 3
                                  : 4;
    uint32_t c = p[0];

    if (length <= 1)
        return length;
    if (length > n || p[0] > 0xf4)
        return 0;
    c &= 0xffu >> (length + 1);
    for (size_t i = 1; i < length; i++) {
        if ((p[i] & 0xc0) != 0x80)
            return 0;
        c = c << 6 | (p[i] & 0x3f);
    }
    return c < least[length] || c > 0x10ffff || (c >= 0xd800 && c < 0xe000) ? 0 : length;
}

bool
utf8_valid(struct t4_slice s)
{
    for (size_t i = 0; i < s.len;) {
        size_t n = utf8_length(s.data + i, s.len - i);

        if (n == 0)
            return false;
        i += n;
    }
    return true;
}

#define ALPHANUMERIC "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
static const char standard_digits[] = ALPHANUMERIC "+/", url_digits[] = ALPHANUMERIC "-_";

static void
append_digits(struct buffer *out, struct t4_slice s, const char *digits)
{
    for (size_t i = 0; i < s.len; i += 3) {
        size_t n = s.len - i < 3 ? s.len - i : 3;
        uint32_t v = 0;

        for (size_t k = 0; k < 3; k++)
            v = v << 8 | (k < n ? s.data[i + k] : 0u);
        for (size_t k = 0; k <= n; k++)
            buffer_append_u8(out, (uint8_t)digits[v >> (18 - 6 * k) & 63]);
    }
}

static bool
decode_digits(struct buffer *out, struct t4_slice text, const char *digits)
{
    uint32_t v = 0, bits = 0;

    for (size_t i = 0; i < text.len; i++) {
        const char *digit = memchr(digits, text.data[i], 64);

        if (digit == NULL)
            return false;
        v = v << 6 | (uint32_t)(digit - digits);
        bits += 6;
        if (bits >= 8) {
            bits -= 8;
            buffer_append_u8(out, (uint8_t)(v >> bits));
            v &= (1u << bits) - 1;
        }
    }
    return bits < 6 && v == 0;
}

void
base64_append(struct buffer *out, struct t4_slice s)
{
    append_digits(out, s, standard_digits);
    for (size_t n = s.len; n % 3 != 0; n++)
        buffer_append_u8(out, '=');
}

void
base64url_append(struct buffer *out, struct t4_slice s)
{
    append_digits(out, s, url_digits);
}

bool
base64_decode(struct buffer *out, struct t4_slice text)
{
    if (text.len % 4 != 0)
        return false;
    for (int i = 0; i < 2 && text.len > 0 && text.data[text.len - 1] == '='; i++)
        text.len--;
    return decode_digits(out, text, standard_digits);
}

bool
base64url_decode(struct buffer *out, struct t4_slice text)
{
    return decode_digits(out, text, url_digits);
}

size_t
json_count_values(struct t4_slice json)
{
    bool in_string = false;
    size_t n = 0;

    for (size_t i = 0; i < json.len; i++) {
        uint8_t byte = json.data[i];

        if (byte == '"')
            in_string = !in_string;
        else if (in_string)
            i += byte == '\\';
        else
            n += byte == ',' || byte == '[' || byte == '{';
    }
    return n;
}

struct excerpt
excerpt_of(struct t4_slice s)
{
    struct excerpt e = {"\""};
    size_t n = 1, i = 0;

    for (; i < s.len && n + sizeof "\\xNN\"..." <= sizeof e.text; i++) {
        uint8_t c = s.data[i];

        if (c >= ' ' && c < 0x7f && c != '"' && c != '\\')
            e.text[n++] = (char)c;
        else
            n += (size_t)snprintf(e.text + n, sizeof e.text - n, "\\x%02x", c);
    }
    snprintf(e.text + n, sizeof e.text - n, "\"%s", i < s.len ? "..." : "");
    return e;
}

void
utf8_repair(char *text)
{
    const char *end = text + strlen(text);

    for (size_t n; text<end; text += n> 0 ? n : 1)
        if ((n = utf8_length((const uint8_t *)text, (size_t)(end - text))) == 0)
            *text = '?';
}

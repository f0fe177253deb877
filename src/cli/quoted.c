/*
 * quoted.c - quoted strings. See quoted.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/quoted.h"
#include "base/encode.h"

#include <openssl/asn1.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <string.h>

/* Parses exactly n digits in the given base. */
static bool
digits(const char *p, int n, int base, uint32_t *out)
{
    *out = 0;
    for (int i = 0; i < n; i++) {
        int d = OPENSSL_hexchar2int((uint8_t)p[i]);

        if (d < 0 || d >= base)
            return false;
        *out = *out * (uint32_t)base + (uint32_t)d;
    }
    return true;
}

/* Decodes the escape after a backslash. Returns its end, or NULL if it is invalid. */
static const char *
escape(struct buffer *out, const char *p)
{
    static const char names[] = "abfnrtv\\\"", values[] = "\a\b\f\n\r\t\v\\\"";
    const char *name = *p == '\0' ? NULL : strchr(names, *p);
    uint32_t c;

    if (name != NULL) {
        buffer_append_u8(out, (uint8_t)values[name - names]);
        return p + 1;
    }
    if (*p == 'x' && digits(p + 1, 2, 16, &c)) {
        buffer_append_u8(out, (uint8_t)c);
        return p + 3;
    }
    if (digits(p, 3, 8, &c) && c < 256) {
        buffer_append_u8(out, (uint8_t)c);
        return p + 3;
    }
    if ((*p == 'u' && digits(p + 1, 4, 16, &c)) ||
        (*p == 'U' && digits(p + 1, 8, 16, &c))) {
        if (!utf8_append(out, c))
            return NULL;
        return p + (*p == 'u' ? 5 : 9);
    }
    return NULL;
}

bool
quoted_append(struct buffer *out, const char **p)
{
    const char *at = *p, *end;

    if (*at == '`') {
        end = strchr(at + 1, '`');
        if (end == NULL)
            return false;
        buffer_append(out, at + 1, (size_t)(end - at - 1));
        *p = end + 1;
        return true;
    }
    if (*at != '"')
        return false;
    at++;
    while (*at != '"') {
        if (*at == '\0')
            return false;
        if (*at != '\\') {
            buffer_append_u8(out, (uint8_t)*at++);
            continue;
        }
        at = escape(out, at + 1);
        if (at == NULL)
            return false;
    }
    *p = at + 1;
    return true;
}

/* --- writing ------------------------------------------------------------------------------- */

/* Go's list is longer: it knows which characters are not assigned. */
static bool
is_printable(uint32_t c)
{
    static const uint32_t hidden[][2] = {
        {0, 0x1f},          {0x7f, 0xa0},        {0xad, 0xad},     {0x1680, 0x1680},
        {0x2000, 0x200f},   {0x2028, 0x202f},    {0x205f, 0x206f}, {0x3000, 0x3000},
        {0xe000, 0xf8ff},   {0xfeff, 0xfeff},    {0xfff0, 0xfffb}, {0xfffe, 0xffff},
        {0xe0000, 0xe00ff}, {0xe01f0, 0x10ffff},
    };

    for (size_t i = 0; i < sizeof hidden / sizeof hidden[0]; i++)
        if (c >= hidden[i][0] && c <= hidden[i][1])
            return false;
    return true;
}

void
quoted_write(struct buffer *out, struct t4_slice text)
{
    static const char names[] = "abfnrtv\\\"", values[] = "\a\b\f\n\r\t\v\\\"";

    buffer_append_u8(out, '"');
    for (size_t i = 0, n; i < text.len; i += n) {
        uint32_t c = text.data[i];
        const char *value = c == 0 || c > 0x7f ? NULL : strchr(values, (int)c);
        char escaped[16] = "";
        size_t length = utf8_length(text.data + i, text.len - i);
        unsigned long wide;

        if (length > 1 && UTF8_getc(text.data + i, (int)length, &wide) > 0)
            c = (uint32_t)wide;
        if (value != NULL)
            snprintf(escaped, sizeof escaped, "\\%c", names[value - values]);
        else if (length == 0 || c < 0x20 || c == 0x7f)
            snprintf(escaped, sizeof escaped, "\\x%02x", text.data[i]);
        else if (!is_printable(c))
            snprintf(escaped, sizeof escaped, c > 0xffff ? "\\U%08x" : "\\u%04x", c);
        n = length == 0 ? 1 : length;
        if (escaped[0] != '\0')
            buffer_append(out, escaped, strlen(escaped));
        else
            buffer_append(out, text.data + i, n);
    }
    buffer_append_u8(out, '"');
}

/* --- words --------------------------------------------------------------------------------- */

/* Returns the position after the quote that closes the one at p, or NULL. */
static const char *
closing(const char *p)
{
    const char *end = p + 1;

    if (*p == '\'') {
        end = strchr(end, '\'');
        return end == NULL ? NULL : end + 1;
    }
    for (; *end != '\0'; end++) {
        if (*end == '"')
            return end + 1;
        if (*end == '\\' && end[1] != '\0')
            end++;
    }
    return NULL;
}

static bool
is_blank(char c)
{
    return strchr(" \t\n\r\v\f", c) != NULL; /* NUL, too */
}

bool
quoted_split(struct pool *pool, const char *line, char *words[QUOTED_WORDS_MAX + 1],
             int *n)
{
    const char *p = line;

    *n = 0;
    while (*p != '\0' && *n <= QUOTED_WORDS_MAX) {
        bool quote = *p == '"' || *p == '\'';
        const char *end = quote ? closing(p) : p;
        struct buffer text = {0};
        bool good = true;

        if (end == NULL) /* etcdctl drops the quote, and with it the user's grouping */
            return false;
        if (!quote && is_blank(*p)) {
            p++;
            continue;
        }
        while (!quote && !is_blank(*end))
            end++;
        if (*p == '"')
            good = quoted_append(&text, &p);
        else
            buffer_append(&text, p + quote, (size_t)(end - p) - 2 * (size_t)quote);
        p = end;
        words[*n] = pool_alloc(pool, text.len + 1);
        if (text.len > 0)
            memcpy(words[*n], text.data, text.len);
        good = good && strlen(words[*n]) == text.len;
        ++*n;
        buffer_free(&text);
        if (!good)
            return false;
    }
    return true;
}

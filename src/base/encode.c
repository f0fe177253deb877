/*
 * encode.c - bytes as text.  See encode.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/encode.h"

#include <limits.h>
#include <stdio.h>

#include <openssl/asn1.h>
#include <openssl/evp.h>

#include "base/assert.h"

size_t
utf8_length(const uint8_t *p, size_t n)
{
    unsigned long c;
    int length;

    if (n > 0 && p[0] < 0x80) /* most text */
        return 1;
    length = UTF8_getc(p, n < 4 ? (int)n : 4, &c);
    return length > 0 && c <= 0x10ffff ? (size_t)length : 0;
}

/* Most text is ASCII, which we can skip a word at a time. */
static bool
starts_with_ascii_word(const uint8_t *p, size_t n)
{
    uint64_t word = UINT64_MAX;

    if (n >= sizeof word)
        memcpy(&word, p, sizeof word);
    return (word & UINT64_C(0x8080808080808080)) == 0;
}

bool
utf8_valid(struct t4_slice s)
{
    for (size_t at = 0, n; at < s.len; at += n) {
        n = starts_with_ascii_word(s.data + at, s.len - at)
                ? sizeof(uint64_t)
                : utf8_length(s.data + at, s.len - at);
        if (n == 0)
            return false;
    }
    return true;
}

bool
utf8_append(struct buffer *out, uint32_t character)
{
    uint8_t bytes[4];
    int n = UTF8_putc(bytes, sizeof bytes, character);

    if (n > 0)
        buffer_append(out, bytes, (size_t)n);
    return n > 0;
}

void
base64_append(struct buffer *out, struct t4_slice s)
{
    uint8_t *to = buffer_reserve(out, s.len / 3 * 4 + 5);

    CHECK(s.len < INT_MAX / 4 * 3);
    out->len += (size_t)EVP_EncodeBlock(to, s.data, (int)s.len);
}

/* Converts between the two alphabets, so that one's digits are invalid in the other. */
static void
swap_alphabets(uint8_t *p, size_t n)
{
    for (; n-- > 0; p++)
        *p = *p == '+' ? '-' : *p == '-' ? '+' : *p == '/' ? '_' : *p == '_' ? '/' : *p;
}

void
base64url_append(struct buffer *out, struct t4_slice s)
{
    size_t start = out->len;

    base64_append(out, s);
    out->len = start + (4 * s.len + 2) / 3;
    swap_alphabets(out->data + start, out->len - start);
}

/* OpenSSL skips blanks at both ends, takes any '=' for an 'A', and ignores unused bits. */
bool
base64_decode(struct buffer *out, struct t4_slice text)
{
    size_t n = text.len / 4 * 3, padding;
    uint8_t *to, last[5];

    if (text.len == 0 || text.len % 4 != 0 || text.len > INT_MAX)
        return text.len == 0;
    to = buffer_reserve(out, n);
    if (EVP_DecodeBlock(to, text.data, (int)text.len) != (int)n ||
        memchr(text.data, '=', text.len - 2) != NULL)
        return false;
    padding = (text.data[text.len - 1] == '=') + (text.data[text.len - 2] == '=');
    out->len += n - padding;
    EVP_EncodeBlock(last, to + n - 3, 3 - (int)padding);
    return memcmp(last, text.data + text.len - 4, 4) == 0;
}

bool
base64url_decode(struct buffer *out, struct t4_slice text)
{
    struct buffer padded = {};
    bool is_valid;

    if (text.len == 0 || text.data[text.len - 1] == '=')
        return text.len == 0;
    buffer_reserve(&padded, text.len + 3);
    buffer_append_slice(&padded, text);
    swap_alphabets(padded.data, padded.len);
    buffer_append(&padded, "===", -text.len % 4);
    is_valid = base64_decode(out, buffer_slice(&padded));
    explicit_bzero(padded.data, padded.len); /* it may be a token */
    buffer_free(&padded);
    return is_valid;
}

void
hex_write(char *out, const uint8_t *data, size_t n)
{
    for (size_t i = 0; i < 2 * n; i++)
        out[i] = "0123456789abcdef"[data[i / 2] >> (i % 2 == 0 ? 4 : 0) & 15];
    out[2 * n] = '\0';
}

bool
hex_read(const void *text, size_t digits, uint64_t *out)
{
    *out = 0;
    for (const uint8_t *p = text; digits-- > 0; p++) {
        int digit = *p >= 'A' && *p <= 'F' ? -1 : OPENSSL_hexchar2int(*p);

        if (digit < 0)
            return false;
        *out = *out << 4 | (uint64_t)digit;
    }
    return true;
}

size_t
percent_decode(char *text, size_t n, bool *is_malformed)
{
    size_t to = 0;

    for (size_t i = 0; i < n; i++) {
        int high, low;

        if (text[i] == '%' && n - i > 2 &&
            (high = OPENSSL_hexchar2int((uint8_t)text[i + 1])) >= 0 &&
            (low = OPENSSL_hexchar2int((uint8_t)text[i + 2])) >= 0) {
            text[to++] = (char)(high << 4 | low);
            i += 2;
        } else {
            *is_malformed |= text[i] == '%';
            text[to++] = text[i];
        }
    }
    return to;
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
    for (const char *end = text + strlen(text); text != end;) {
        size_t n = utf8_length((const uint8_t *)text, (size_t)(end - text));

        if (n == 0)
            *text = '?';
        text += n;
    }
}

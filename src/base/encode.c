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

/* OpenSSL 3 encodes one digit at a time, which would be most of the cost of a list. */
#ifdef __x86_64__
#define VECTOR_BYTES 32
#define VECTOR_CODE [[gnu::target("avx2")]]
#define HAS_VECTORS __builtin_cpu_supports("avx2")
#else
#define VECTOR_BYTES 16
#define VECTOR_CODE
#define HAS_VECTORS (__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__)
#endif

typedef uint32_t vector_words [[gnu::vector_size(VECTOR_BYTES)]];
typedef int8_t vector_bytes [[gnu::vector_size(VECTOR_BYTES)]];

/* Encodes all but the last few bytes, and returns how many it has taken. */
VECTOR_CODE static size_t
base64_encode_most(uint8_t *to, struct t4_slice s)
{
    vector_bytes order, v;
    size_t done = 0;

    /* Each word gets three bytes, the first of them highest. */
#pragma GCC unroll 32
    for (int i = 0; i < VECTOR_BYTES; i++)
        order[i] = (int8_t)(i / 4 * 3 + (i % 4 == 3 ? 0 : 2 - i % 4));
    for (; s.len - done >= sizeof v; done += sizeof v / 4 * 3, to += sizeof v) {
        vector_words w;

        memcpy(&v, s.data + done, sizeof v);
        w = (vector_words)__builtin_shuffle(v, order);
        v = (vector_bytes)((w >> 18 & 0x3f) | (w >> 4 & 0x3f00) | (w << 10 & 0x3f0000) |
                           (w << 24 & 0x3f000000));
        v += 'A' - ((v > 51) & ('z' + 1 - '0')) + ((v > 25) & ('a' - 'Z' - 1)) -
             ((v > 61) & ('9' + 1 - '+')) + ((v > 62) & ('/' - '+' - 1));
        memcpy(to, &v, sizeof v);
    }
    return done;
}

void
base64_append(struct buffer *out, struct t4_slice s)
{
    uint8_t *to = buffer_reserve(out, s.len / 3 * 4 + 5);
    size_t done = s.len >= VECTOR_BYTES && HAS_VECTORS ? base64_encode_most(to, s) : 0;

    CHECK(s.len < INT_MAX / 4 * 3);
    if (done < s.len)
        out->len +=
            done / 3 * 4 + (size_t)EVP_EncodeBlock(to + done / 3 * 4, s.data + done,
                                                   (int)(s.len - done));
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

/*
 * http_text.c - growing byte buffers, percent-encoding, numbers, dates: pure functions,
 * any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "http_common/http_client.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

#include <curl/curl.h>
#include <openssl/crypto.h>

#define SECRET_LEAST 8u /* shorter ones are not secrets, and occur in normal text */

static bool
fail(struct http_bytes *b)
{
    b->failed = true;
    return false;
}

static bool
reserve(struct http_bytes *b, size_t n)
{
    size_t capacity = b->capacity > 0 ? b->capacity : 256;
    char *data;

    if (n >= SIZE_MAX / 4 - b->len)
        return fail(b);
    if (b->len + n + 1 <= b->capacity)
        return true;
    while (capacity < b->len + n + 1)
        capacity *= 2;
    data = malloc(capacity);
    if (data == NULL)
        return fail(b);
    if (b->len > 0)
        memcpy(data, b->data, b->len);
    data[b->len] = '\0';
    /* Do not use realloc(): it may leave a secret in the old memory. */
    if (b->data != NULL)
        explicit_bzero(b->data, b->capacity);
    free(b->data);
    b->data = data;
    b->capacity = capacity;
    return true;
}

bool
http_bytes_add(struct http_bytes *b, const void *data, size_t n)
{
    if (!reserve(b, n))
        return false;
    if (n > 0)
        memcpy(b->data + b->len, data, n);
    b->len += n;
    b->data[b->len] = '\0';
    return true;
}

bool
http_bytes_text(struct http_bytes *b, const char *text)
{
    return http_bytes_add(b, text, strlen(text));
}

bool
http_bytes_format(struct http_bytes *b, const char *format, ...)
{
    va_list args;
    int n;

    va_start(args, format);
    n = vsnprintf(NULL, 0, format, args);
    va_end(args);
    if (n < 0 || !reserve(b, (size_t)n))
        return fail(b);
    va_start(args, format);
    vsnprintf(b->data + b->len, (size_t)n + 1, format, args);
    va_end(args);
    b->len += (size_t)n;
    return true;
}

/* curl_easy_escape() would leave copies of a secret in freed memory. */
bool
http_bytes_encoded(struct http_bytes *b, struct t4_slice text, bool keep_slash)
{
    static const char hex[] = "0123456789ABCDEF";

    if (text.len > SIZE_MAX / 16 || !reserve(b, 3 * text.len))
        return fail(b);
    for (size_t i = 0; i < text.len; i++) {
        unsigned char c = text.data[i];
        bool plain = (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') ||
                     (c >= '0' && c <= '9') || c == '-' || c == '.' || c == '_' ||
                     c == '~' || (c == '/' && keep_slash);

        if (plain) {
            b->data[b->len++] = (char)c;
        } else {
            b->data[b->len++] = '%';
            b->data[b->len++] = hex[c >> 4];
            b->data[b->len++] = hex[c & 15];
        }
    }
    b->data[b->len] = '\0';
    return true;
}

void
http_bytes_wipe(struct http_bytes *b)
{
    if (b->data != NULL)
        explicit_bzero(b->data, b->capacity);
    http_bytes_free(b);
}

void
http_bytes_free(struct http_bytes *b)
{
    free(b->data);
    *b = (struct http_bytes){0};
}

/* --- slices and URLs ---------------------------------------------------------------- */

int
http_compare(struct t4_slice a, struct t4_slice b)
{
    size_t n = a.len < b.len ? a.len : b.len;
    int r = n > 0 ? memcmp(a.data, b.data, n) : 0;

    return r != 0 ? r : (a.len > b.len) - (a.len < b.len);
}

size_t
http_decode(char *s, size_t n)
{
    size_t to = 0;

    for (size_t i = 0; i < n; i++) {
        if (s[i] == '%') {
            int high = n - i < 3 ? -1 : OPENSSL_hexchar2int((uint8_t)s[i + 1]);
            int low = high < 0 ? -1 : OPENSSL_hexchar2int((uint8_t)s[i + 2]);

            if (low < 0)
                return SIZE_MAX;
            s[to++] = (char)(high << 4 | low);
            i += 2;
        } else {
            s[to++] = s[i] == '+' ? ' ' : s[i];
        }
    }
    return to;
}

bool
http_copy(struct t4_slice s, char *out, size_t room)
{
    if (s.len >= room || (s.len > 0 && memchr(s.data, 0, s.len) != NULL))
        return false;
    if (s.len > 0)
        memcpy(out, s.data, s.len);
    out[s.len] = '\0';
    return true;
}

bool
http_number(struct t4_slice s, uint64_t *out)
{
    uint64_t v = 0;

    if (s.len == 0 || s.len > 19)
        return false;
    for (size_t i = 0; i < s.len; i++) {
        if (s.data[i] < '0' || s.data[i] > '9')
            return false;
        v = v * 10 + (uint64_t)(s.data[i] - '0');
    }
    *out = v;
    return true;
}

struct t4_slice
http_trim(struct t4_slice s)
{
    static const char blank[] = " \t\r\n";

    while (s.len > 0 && memchr(blank, s.data[0], 4) != NULL) {
        s.data++;
        s.len--;
    }
    while (s.len > 0 && memchr(blank, s.data[s.len - 1], 4) != NULL)
        s.len--;
    return s;
}

void
http_strike_out(char *data, size_t n, const char *secret)
{
    size_t length = strlen(secret);
    char *end = data + n;

    if (length < SECRET_LEAST || n < length)
        return;
    while ((data = memmem(data, (size_t)(end - data), secret, length)) != NULL) {
        memset(data, '*', length);
        data += length;
    }
}

bool
http_url_is_loopback(const char *url)
{
    static const char *const hosts[] = {"127.0.0.1", "localhost", "[::1]"};

    if (strncmp(url, "http://", 7) != 0)
        return false;
    url += 7;
    for (size_t i = 0; i < sizeof hosts / sizeof hosts[0]; i++) {
        size_t n = strlen(hosts[i]);

        if (strncasecmp(url, hosts[i], n) == 0 &&
            (url[n] == '\0' || url[n] == ':' || url[n] == '/'))
            return strchr(url, '@') == NULL;
    }
    return false;
}

/* --- dates -------------------------------------------------------------------------- */

/* Both libraries accept dates with parts missing, so we check the lengths. */

int64_t
http_parse_date(struct t4_slice text)
{
    char copy[sizeof "Sun, 06 Nov 1994 08:49:37 GMT"];
    time_t seconds;

    if (text.len != sizeof copy - 1 || !http_copy(text, copy, sizeof copy))
        return 0;
    seconds = curl_getdate(copy, NULL);
    return seconds > 0 ? 1000 * seconds : 0;
}

int64_t
http_parse_timestamp(struct t4_slice text)
{
    char copy[64];
    struct tm tm = {}, zone = {};
    const char *p = copy + strlen("1994-11-06T08:49:37");
    int64_t ms = 0;

    if (!http_copy(text, copy, sizeof copy) || strptime(copy, "%FT%T", &tm) != p ||
        tm.tm_year < 70)
        return 0;
    if (*p == '.')
        for (int unit = 100; *++p >= '0' && *p <= '9'; unit /= 10)
            ms += unit * (*p - '0');
    p = strptime(p, "%z", &zone);
    return p != NULL && *p == '\0' ? 1000 * (timegm(&tm) - zone.tm_gmtoff) + ms : 0;
}

void
http_printable(struct t4_slice text, char *out, size_t size)
{
    size_t n = 0;
    bool space = true; /* drops spaces at the beginning, and all but one of several */

    for (size_t i = 0; i < text.len && n + 1 < size; i++) {
        unsigned char c = text.data[i];

        if (c <= ' ' || c == 0x7f) {
            if (!space)
                out[n++] = ' ';
            space = true;
        } else {
            out[n++] = (char)c;
            space = false;
        }
    }
    while (n > 0 && out[n - 1] == ' ')
        n--;
    out[n] = '\0';
}

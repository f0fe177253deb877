/*
 * text.c - text functions for the S3 protocol: names, dates, answer headers.
 *
 * Settings files and JSON are in files.c.  Entry points: see text.h.  Pure functions; any
 * thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "text.h"

#include <string.h>
#include <strings.h>
#include <time.h>

#include <openssl/asn1.h>

/* --- names and numbers -------------------------------------------------------------- */

bool
text_is_plain(struct t4_slice s)
{
    for (size_t at = 0, left; (left = s.len - at) > 0;) {
        unsigned long c;
        int length = UTF8_getc(s.data + at, left < 4 ? (int)left : 4, &c);

        if (length <= 0 || c > 0x10ffff)
            return false;
        at += (size_t)length;
    }
    return s.len == 0 || text_is_header((const char *)s.data, s.len);
}

bool
text_is_header(const char *s, size_t n)
{
    for (size_t i = 0; i < n; i++)
        if ((uint8_t)s[i] < 0x20 || s[i] == 0x7f)
            return false;
    return true;
}

bool
text_copy_trimmed(const char *s, char *out, size_t room)
{
    return http_copy(http_trim(text_slice(s, strlen(s))), out, room);
}

/* --- dates -------------------------------------------------------------------------- */

void
text_amz_date(int64_t ms, char out[17])
{
    time_t seconds = (time_t)(ms / 1000);
    struct tm tm;

    gmtime_r(&seconds, &tm);
    strftime(out, 17, "%Y%m%dT%H%M%SZ", &tm);
}

/*
 * --- answer headers ------------------------------------------------------------------
 */

static struct t4_slice
trim(const uint8_t *p, const uint8_t *end)
{
    return http_trim((struct t4_slice){p, (size_t)(end - p)});
}

/* Parses "bytes 0-9/100" and "bytes * /100" (without the space). */
static void
content_range(struct text_head *h, struct t4_slice v)
{
    const uint8_t *end = v.data + v.len, *slash, *dash;

    if (v.len < 6 || strncasecmp((const char *)v.data, "bytes ", 6) != 0)
        return;
    v.data += 6;
    v.len -= 6;
    slash = memchr(v.data, '/', v.len);
    if (slash == NULL)
        return;
    h->has_total = http_number(trim(slash + 1, end), &h->total);
    dash = memchr(v.data, '-', (size_t)(slash - v.data));
    h->has_range = dash != NULL && http_number(trim(v.data, dash), &h->first) &&
                   http_number(trim(dash + 1, slash), &h->last) && h->first <= h->last;
}

/*
 * Ceph names itself only since release 19, and a proxy may replace that header.  But its request
 * ids have always been "tx", 21 hexadecimal digits, a time of 10 such digits, the gateway and the zone.
 */
static bool
is_id_of_ceph(const char *id)
{
    static const char hex[] = "0123456789abcdef";

    return strncmp(id, "tx", 2) == 0 && strspn(id + 2, hex) == 21 && id[23] == '-' &&
           strspn(id + 24, hex) == 10 && id[34] == '-';
}

static void
head_line(struct text_head *h, struct t4_slice line)
{
    const uint8_t *end = line.data + line.len, *colon;
    struct t4_slice name, value;

    colon = line.len > 0 ? memchr(line.data, ':', line.len) : NULL;
    if (colon == NULL)
        return;
    name = trim(line.data, colon);
    value = trim(colon + 1, end);
#define IS(text)                                                                         \
    (name.len == sizeof(text) - 1 &&                                                     \
     strncasecmp((const char *)name.data, text, sizeof(text) - 1) == 0)
    if (IS("etag")) {
        if (value.len > T4_TAG_MAX ||
            !text_is_header((const char *)value.data, value.len) ||
            !http_copy(value, h->tag, sizeof h->tag))
            h->tag[0] = '\0';
    } else if (IS("last-modified")) {
        h->modified_ms = http_parse_date(value);
    } else if (IS("content-range")) {
        content_range(h, value);
    } else if (IS("x-amz-checksum-crc32")) {
        h->has_crc = value.len > 0;
    } else if (IS("x-amz-version-id")) {
        h->has_version = value.len > 0;
    } else if (IS("server")) {
        h->is_ceph |= value.len >= 5 && memcmp(value.data, "Ceph ", 5) == 0;
    } else if (IS("x-amz-bucket-region")) {
        if (!text_is_plain(value) || !http_copy(value, h->region, sizeof h->region))
            h->region[0] = '\0';
    } else if (IS("x-amz-request-id")) {
        if (value.len >= sizeof h->request_id) /* Ceph's ends with a name of any length */
            value.len = sizeof h->request_id - 1;
        if (!text_is_plain(value) ||
            !http_copy(value, h->request_id, sizeof h->request_id))
            h->request_id[0] = '\0';
        h->is_ceph |= is_id_of_ceph(h->request_id);
    }
#undef IS
}

void
text_head(struct text_head *h, struct t4_slice lines)
{
    const uint8_t *p = lines.data, *end = p + lines.len, *eol;

    memset(h, 0, sizeof *h);
    for (; p < end; p = eol + 1) {
        eol = memchr(p, '\n', (size_t)(end - p));
        if (eol == NULL)
            break;
        head_line(h, (struct t4_slice){p, (size_t)(eol - p)});
    }
}

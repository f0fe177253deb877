/*
 * sign.c - AWS Signature Version 4.
 *
 *   canonical request  method LF path LF query LF {header ":" value LF}... LF names LF hash
 *   string to sign     "AWS4-HMAC-SHA256" LF date LF scope LF SHA-256(canonical request)
 *   scope              day "/" region "/" service "/aws4_request"
 *   key                HMAC over day, region, service, "aws4_request", from "AWS4" secret
 *
 * S3 encodes a path once and does not normalise it ("//" and "." stay).  All headers of
 * the request are signed, so that a proxy cannot drop a condition unnoticed.
 *
 * Entry points: sign_query(), sign_authorization(), sign_hash(), sign_checksum().  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "sign.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdlib.h>
#include <string.h>

#define HASH_SIZE 32

void
sign_hex(const uint8_t *hash, char hex[SIGN_HEX])
{
    static const char digit[] = "0123456789abcdef";

    for (int i = 0; i < HASH_SIZE; i++) {
        hex[2 * i] = digit[hash[i] >> 4];
        hex[2 * i + 1] = digit[hash[i] & 15];
    }
    hex[2 * HASH_SIZE] = '\0';
}

bool
sign_hash(struct t4_slice data, char hex[SIGN_HEX])
{
    uint8_t hash[EVP_MAX_MD_SIZE];

    if (EVP_Digest(data.len > 0 ? data.data : (const uint8_t *)"", data.len, hash, NULL,
                   EVP_sha256(), NULL) != 1)
        return false;
    sign_hex(hash, hex);
    return true;
}

const char *
sign_checksum(struct t4_slice data, char base64[SIGN_CHECKSUM])
{
    const void *bytes = data.len > 0 ? data.data : (const uint8_t *)"";
    const char *name = "content-md5";
    uint8_t hash[EVP_MAX_MD_SIZE];
    unsigned n = 0;

    if (EVP_Digest(bytes, data.len, hash, &n, EVP_md5(), NULL) != 1) {
        name = "x-amz-checksum-sha256";
        if (EVP_Digest(bytes, data.len, hash, &n, EVP_sha256(), NULL) != 1)
            return NULL;
    }
    EVP_EncodeBlock((uint8_t *)base64, hash, (int)n);
    return name;
}

static bool
hmac(uint8_t key[EVP_MAX_MD_SIZE], size_t *key_length, const char *text, size_t n)
{
    uint8_t out[EVP_MAX_MD_SIZE];
    unsigned length;

    if (HMAC(EVP_sha256(), key, (int)*key_length, (const uint8_t *)text, n, out,
             &length) == NULL)
        return false;
    memcpy(key, out, length);
    *key_length = length;
    explicit_bzero(out, sizeof out);
    return true;
}

static int
compare_fields(const void *a, const void *b)
{
    const struct sign_field *x = a, *y = b;

    return strcmp(x->name, y->name);
}

void
sign_query(struct sign_field *parameter, size_t n, struct http_bytes *out)
{
    /* Our parameters have plain names, so encoding does not change their order. */
    if (n > 1)
        qsort(parameter, n, sizeof *parameter, compare_fields);
    for (size_t i = 0; i < n; i++) {
        if (i > 0)
            http_bytes_text(out, "&");
        http_bytes_encoded(out, http_slice(parameter[i].name), false);
        http_bytes_text(out, "=");
        http_bytes_encoded(out, http_slice(parameter[i].value), false);
    }
}

static void
add_names(const struct sign_request *r, struct http_bytes *out)
{
    for (size_t i = 0; i < r->n_header; i++)
        http_bytes_format(out, "%s%s", i > 0 ? ";" : "", r->header[i].name);
}

/* Adds a value without blanks at its ends, and with single blanks inside. */
static void
add_value(const char *value, struct http_bytes *out)
{
    bool pending = false, started = false;

    for (; *value != '\0'; value++) {
        if (*value == ' ') {
            pending = started;
            continue;
        }
        if (pending)
            http_bytes_add(out, " ", 1);
        http_bytes_add(out, value, 1);
        pending = false;
        started = true;
    }
}

static bool
hash_canonical(const struct sign_request *r, char hex[SIGN_HEX])
{
    struct http_bytes s = {0};
    bool ok;

    http_bytes_format(&s, "%s\n%s\n%s\n", r->method, r->path, r->query);
    for (size_t i = 0; i < r->n_header; i++) {
        http_bytes_format(&s, "%s:", r->header[i].name);
        add_value(r->header[i].value, &s);
        http_bytes_text(&s, "\n");
    }
    http_bytes_text(&s, "\n");
    add_names(r, &s);
    http_bytes_format(&s, "\n%s", r->payload_hash);
    ok = !s.failed && sign_hash(http_bytes_slice(&s), hex);
    http_bytes_wipe(&s); /* it may contain a session token */
    return ok;
}

static bool
sign_text(const struct sign_request *r, const struct http_bytes *text, char hex[SIGN_HEX])
{
    uint8_t key[EVP_MAX_MD_SIZE];
    size_t length;
    struct http_bytes secret = {0};
    bool ok;

    http_bytes_format(&secret, "AWS4%s", r->secret_access_key);
    ok = !secret.failed;
    if (ok) {
        unsigned n;

        ok = HMAC(EVP_sha256(), secret.data, (int)secret.len, (const uint8_t *)r->date, 8,
                  key, &n) != NULL;
        length = n;
    }
    ok = ok && hmac(key, &length, r->region, strlen(r->region)) &&
         hmac(key, &length, r->service, strlen(r->service)) &&
         hmac(key, &length, "aws4_request", 12) &&
         hmac(key, &length, text->data, text->len);
    if (ok)
        sign_hex(key, hex);
    explicit_bzero(key, sizeof key);
    http_bytes_wipe(&secret);
    return ok;
}

bool
sign_authorization(const struct sign_request *r, struct http_bytes *out)
{
    char hash[SIGN_HEX], signature[SIGN_HEX];
    struct http_bytes text = {0};
    bool ok;

    qsort(r->header, r->n_header, sizeof *r->header, compare_fields);
    if (!hash_canonical(r, hash))
        return false;
    http_bytes_format(&text, "AWS4-HMAC-SHA256\n%s\n%.8s/%s/%s/aws4_request\n%s", r->date,
                      r->date, r->region, r->service, hash);
    ok = !text.failed && sign_text(r, &text, signature);
    http_bytes_free(&text);
    if (!ok)
        return false;
    http_bytes_format(
        out, "AWS4-HMAC-SHA256 Credential=%s/%.8s/%s/%s/aws4_request, SignedHeaders=",
        r->access_key_id, r->date, r->region, r->service);
    add_names(r, out);
    http_bytes_format(out, ", Signature=%s", signature);
    return !out->failed;
}

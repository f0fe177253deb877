/*
 * request.c - one request to the Blob service: its URL, its credentials, its signature.
 *
 * Invariants:
 *  (1) A request that completes a put is sent once.  The only exception is a 401 for an
 *      access token, which means that the service did not process it.
 *  (2) Secrets are removed from a refusal before anybody reads it.
 *
 * Entry point: azure_perform().  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <openssl/hmac.h>
#include <stdio.h>
#include <strings.h>
#include <time.h>

#include "azure.h"

#define VERSION "2023-11-03" /* startFrom needs 2023-05-03 */

static t4_status
add_path(const struct azure_op *op, struct http_bytes *url)
{
    struct http_bytes name = {0};
    const char *wrong;
    t4_status st = T4_E_NOMEM;

    if (!http_bytes_text(url, op->store->url))
        return T4_E_NOMEM;
    if (op->key.len == 0)
        return T4_OK;
    if (http_bytes_text(&name, op->store->prefix) &&
        http_bytes_add(&name, op->key.data, op->key.len)) {
        wrong = azure_wrong_name(http_bytes_slice(&name));
        if (wrong != NULL)
            st = azure_fail(op, T4_E_INVALID, wrong, NULL);
        else if (http_bytes_text(url, "/") &&
                 http_bytes_encoded(url, http_bytes_slice(&name), true))
            st = T4_OK;
    }
    http_bytes_free(&name);
    return st;
}

static bool
add_query(const struct azure_op *op, struct http_bytes *url)
{
    const struct azure *a = op->store->azure;
    char separator = '?';

    for (const struct azure_parameter *p = op->query; p < op->query + AZURE_MAX_QUERY;
         p++) {
        if (p->value.len == 0)
            continue;
        if (!http_bytes_format(url, "%c%s=", separator, p->name) ||
            !http_bytes_encoded(url, p->value, false))
            return false;
        separator = '&';
    }
    return a->source != AZURE_SAS ||
           http_bytes_format(url, "%c%s", separator, a->sas.query);
}

/* strftime() would use the locale of a program that embeds t4. */
static void
date_header(char *out, size_t size)
{
    time_t now = (time_t)(http_wall_ms() / 1000);
    struct tm t;

    gmtime_r(&now, &t);
    snprintf(out, size, "x-ms-date: %.3s, %02d %.3s %d %02d:%02d:%02d GMT",
             &"SunMonTueWedThuFriSat"[3 * t.tm_wday], t.tm_mday,
             &"JanFebMarAprMayJunJulAugSepOctNovDec"[3 * t.tm_mon], t.tm_year + 1900,
             t.tm_hour, t.tm_min, t.tm_sec);
}

/* --- Shared Key --------------------------------------------------------------------- */

static const char *
header_value(const struct http_request *request, const char *name)
{
    size_t n = strlen(name);

    for (size_t i = 0; i < request->n_headers; i++)
        if (strncasecmp(request->headers[i], name, n) == 0 &&
            request->headers[i][n] == ':')
            return request->headers[i] + n + 2;
    return "";
}

/* The request's x-ms-* headers must be in the order of their names. */
static bool
text_to_sign(const struct azure_op *op, const struct http_request *request,
             struct http_bytes *text)
{
    const char *path = request->url + op->store->path_start;
    char length[24] = "";
    bool good;

    if (request->body[0].len > 0)
        snprintf(length, sizeof length, "%zu", request->body[0].len);
    /* The empty lines stand for headers that the plugin never sends. */
    good = http_bytes_format(text, "%s\n\n\n%s\n\n\n\n\n%s\n%s\n\n%s\n", request->method,
                             length, header_value(request, "If-Match"),
                             header_value(request, "If-None-Match"),
                             header_value(request, "Range"));
    for (size_t i = 0; good && i < request->n_headers; i++) {
        const char *line = request->headers[i];
        int n = (int)strcspn(line, ":");

        if (strncmp(line, "x-ms-", 5) == 0)
            good = http_bytes_format(text, "%.*s:%s\n", n, line, line + n + 2);
    }
    good = good && http_bytes_format(text, "/%s%.*s", op->store->account,
                                     (int)strcspn(path, "?"), path);
    for (const struct azure_parameter *p = op->query;
         good && p < op->query + AZURE_MAX_QUERY; p++) {
        size_t start = text->len;

        if (p->value.len == 0)
            continue;
        good = http_bytes_format(text, "\n%s:", p->name);
        for (size_t i = start; i < text->len; i++)
            if (text->data[i] >= 'A' && text->data[i] <= 'Z')
                text->data[i] += 'a' - 'A';
        good = good && http_bytes_add(text, p->value.data, p->value.len);
    }
    return good;
}

static t4_status
sign(const struct azure_op *op, const struct http_request *request,
     struct http_bytes *header)
{
    const struct azure *a = op->store->azure;
    struct http_bytes text = {0};
    uint8_t mac[32], base64[45];
    bool good = text_to_sign(op, request, &text) &&
                HMAC(EVP_sha256(), a->key, (int)a->key_length, (const uint8_t *)text.data,
                     text.len, mac, NULL) != NULL &&
                EVP_EncodeBlock(base64, mac, sizeof mac) > 0 &&
                http_bytes_format(header, "Authorization: SharedKey %s:%s",
                                  op->store->account, (const char *)base64);

    http_bytes_free(&text);
    return good ? T4_OK : T4_E_NOMEM;
}

/* --- sending ------------------------------------------------------------------------ */

static void
strike_out(const struct azure *a, const struct http_bytes *authorization, char *text,
           size_t n)
{
    http_strike_out(text, n, a->sas.signature);
    http_strike_out(text, n, a->sas.decoded);
    if (authorization->len > 0)
        http_strike_out(text, n,
                        strrchr(authorization->data, a->token != NULL ? ' ' : ':') + 1);
}

static t4_status
send_once(const struct azure_op *op, uint32_t kind, struct http_request request,
          uint64_t *token_serial, struct http_response *out)
{
    const struct azure *a = op->store->azure;
    struct http_bytes authorization = {0};
    char date[96];
    t4_status st = T4_OK;

    date_header(date, sizeof date);
    request.headers[request.n_headers++] = date;
    request.headers[request.n_headers++] = "x-ms-version: " VERSION;
    if (a->source == AZURE_KEY)
        st = sign(op, &request, &authorization);
    else if (a->token != NULL)
        st = http_token_header(a->token, op->call, *token_serial, &authorization,
                               token_serial);
    if (st == T4_OK) {
        if (authorization.len > 0)
            request.headers[request.n_headers++] = authorization.data;
        st = http_perform(a->http, op->call, &request, out);
        http_count(a->host, op->call, kind, out);
        if (st != T4_OK || out->status >= 300) {
            strike_out(a, &authorization, out->head.data, out->head.len);
            strike_out(a, &authorization, out->body.data, out->body.len);
            strike_out(a, &authorization, out->reason, strlen(out->reason));
        }
        if (op->put != NULL)
            st = http_write_status(st, out);
        /* Without a reason, one of our callbacks has reported the failure. */
        if (st != T4_OK && out->reason[0] != '\0')
            azure_fail(op, st, out->reason,
                       out->untrusted ? "for a private CA, set azure.ca_bundle"
                                      : http_hint(out));
    }
    http_bytes_wipe(&authorization);
    return st;
}

t4_status
azure_perform(const struct azure_op *op, uint32_t kind,
              const struct http_request *request, struct http_response *out)
{
    struct http_request copy = *request;
    struct http_bytes url = {0};
    uint64_t token_serial = 0;
    t4_status st = add_path(op, &url);

    *out = (struct http_response){.length = -1};
    azure_announce_sas_end(op->store->azure, false);
    if (st == T4_OK && !add_query(op, &url))
        st = T4_E_NOMEM;
    copy.url = url.data;
    copy.once = op->put != NULL;
    copy.direct =
        http_url_is_loopback(op->store->url); /* a proxy would see the secrets */
    if (st == T4_OK)
        st = send_once(op, kind, copy, &token_serial, out);
    if (st == T4_OK && out->status == 401 && token_serial != 0) {
        http_response_free(out);
        st = send_once(op, kind, copy, &token_serial, out);
    }
    http_bytes_wipe(&url);
    return st;
}

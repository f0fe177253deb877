/*
 * token.c - fetches an access token from Microsoft Entra ID, or from the service that
 * holds a managed identity.  ../http_common/http_token.c keeps it.
 *
 * Invariant: no message contains the secret that was sent, even if the server quotes it.
 *
 * Entry point: azure_fetch_token(); one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "azure.h"

#define RESOURCE "https%3A%2F%2Fstorage.azure.com%2F" /* the same in every cloud */

struct fetch {
    const struct azure *a;
    struct t4_call *call;
    struct http_request request;
    struct http_bytes url, form, header;
    struct http_bytes secret, encoded; /* what the request proves the identity with */
};

static bool
is_managed(const struct azure *a)
{
    return a->source == AZURE_APP_SERVICE || a->source == AZURE_INSTANCE;
}

static t4_status
fail(const struct fetch *f, t4_status st, const char *detail, const char *hint)
{
    char message[128];

    snprintf(message, sizeof message, "no access token for %s", f->a->source_name);
    return http_token_fail(f->a->token, f->call, st, message, detail, hint);
}

/* Kubernetes replaces the file before its token expires, so it is read every time. */
static t4_status
read_assertion(struct fetch *f)
{
    const struct t4_host *host = f->a->host;
    struct t4_slice word;
    char *text = NULL;
    t4_status st = host->read_text(host, f->call, "AZURE_FEDERATED_TOKEN_FILE",
                                   f->a->assertion_file, &text);

    if (st != T4_OK) {
        http_token_note(f->a->token, "cannot read AZURE_FEDERATED_TOKEN_FILE", NULL);
        return st == T4_E_NOMEM ? st : T4_E_DENIED; /* NOTFOUND would mean the object */
    }
    word = http_trim(http_slice(text));
    if (!azure_is_word(word) || word.len > AZURE_MAX_TOKEN)
        st = fail(f, T4_E_DENIED, "AZURE_FEDERATED_TOKEN_FILE contains no token", NULL);
    else if (!http_bytes_add(&f->secret, word.data, word.len))
        st = T4_E_NOMEM;
    explicit_bzero(text, strlen(text));
    host->free(host, text);
    return st;
}

static bool
add_client(const struct azure *a, struct http_bytes *to)
{
    return a->client_id[0] == '\0' ||
           (http_bytes_text(to, "&client_id=") &&
            http_bytes_encoded(to, http_slice(a->client_id), false));
}

static bool
ask_entra(struct fetch *f)
{
    const struct azure *a = f->a;

    if (!http_bytes_text(&f->form,
                         "grant_type=client_credentials&scope=" RESOURCE ".default") ||
        !add_client(a, &f->form) ||
        !http_bytes_format(&f->form, "&%s=%s",
                           a->source == AZURE_CLIENT_SECRET
                               ? "client_secret"
                               : "client_assertion_type=urn%3Aietf%3Aparams%3Aoauth%3A"
                                 "client-assertion-type%3Ajwt-bearer&client_assertion",
                           f->encoded.data))
        return false;
    f->request = (struct http_request){
        .method = "POST",
        .url = a->token_url,
        .headers = {"Content-Type: application/x-www-form-urlencoded"},
        .n_headers = 1,
        .body = {http_bytes_slice(&f->form)},
        .has_body = true,
        .direct = http_url_is_loopback(a->token_url),
    };
    return true;
}

static bool
ask_managed(struct fetch *f)
{
    const struct azure *a = f->a;
    bool app = a->source == AZURE_APP_SERVICE;

    if (!http_bytes_format(&f->url, "%s?api-version=%s&resource=%s", a->token_url,
                           app ? "2019-08-01" : "2018-02-01", RESOURCE) ||
        !add_client(a, &f->url) ||
        !(app ? http_bytes_format(&f->header, "X-IDENTITY-HEADER: %s", a->secret)
              : http_bytes_text(&f->header, "Metadata: true")))
        return false;
    f->request = (struct http_request){
        .method = "GET",
        .url = f->url.data,
        .headers = {f->header.data},
        .n_headers = 1,
        .direct = true,
    };
    return true;
}

static t4_status
refused(const struct fetch *f, struct http_response *r)
{
    struct azure_refusal why;
    char detail[384];

    http_token_answered(f->a->token, r);
    http_strike_out(r->body.data, r->body.len, f->secret.data);
    http_strike_out(r->body.data, r->body.len, f->encoded.data);
    azure_parse_token_error(http_bytes_slice(&r->body), &why);
    snprintf(detail, sizeof detail, "HTTP %d%s%s%s%s", r->status,
             why.code[0] != '\0' ? ", " : "", why.code,
             why.message[0] != '\0' ? ": " : "", why.message);
    if (r->status == 429)
        return fail(f, T4_E_BUSY, detail, NULL);
    /* The instance metadata service answers 404 and 410 while it is being updated. */
    if (r->status >= 500 || r->status == 408 ||
        (f->a->source == AZURE_INSTANCE && (r->status == 404 || r->status == 410)))
        return fail(f, T4_E_UNAVAILABLE, detail, NULL);
    return fail(
        f, T4_E_DENIED, detail,
        is_managed(f->a)
            ? "assign a managed identity; AZURE_CLIENT_ID selects a user-assigned one"
        : f->a->source == AZURE_CLIENT_SECRET
            ? "check AZURE_TENANT_ID and AZURE_CLIENT_ID, and whether the secret has "
              "expired"
        : f->a->has_token_proxy
            ? "t4 does not use AZURE_KUBERNETES_TOKEN_PROXY: give the identity a "
              "federated credential in place of the identity binding"
            : "the identity needs a federated credential with this cluster's issuer "
              "and this service account as its subject");
}

static const char *
no_answer_hint(const struct azure *a, const struct http_response *r)
{
    if (a->source == AZURE_INSTANCE)
        return "if this machine is not at Azure, set AZURE_STORAGE_CONNECTION_STRING, "
               "AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN";
    return r->untrusted ? "for a private CA, set azure.ca_bundle" : NULL;
}

t4_status
azure_fetch_token(void *arg, struct t4_call *call, uint64_t timeout_ns,
                  struct http_bytes *token, struct http_token_life *life)
{
    const struct azure *a = arg;
    struct fetch f = {.a = a, .call = call};
    struct http_response r = {0};
    t4_status st = http_bytes_text(&f.secret, a->secret) ? T4_OK : T4_E_NOMEM;

    if (st == T4_OK && a->source == AZURE_WORKLOAD_IDENTITY)
        st = read_assertion(&f);
    if (st == T4_OK &&
        !(http_bytes_encoded(&f.encoded, http_bytes_slice(&f.secret), false) &&
          (is_managed(a) ? ask_managed(&f) : ask_entra(&f))))
        st = T4_E_NOMEM;
    if (st == T4_OK) {
        f.request.timeout_ns = timeout_ns;
        st = http_perform(a->http, call, &f.request, &r);
        if (st != T4_OK)
            st = fail(&f, st, r.reason, no_answer_hint(a, &r));
        else if (r.status != 200)
            st = refused(&f, &r);
        else if (!azure_parse_token(http_bytes_slice(&r.body),
                                    (r.date_ms > 0 ? r.date_ms : http_wall_ms()) / 1000,
                                    token, &life->seconds, &life->refresh_in))
            st = fail(&f, T4_E_UNAVAILABLE, "the answer contains no valid token", NULL);
    }
    http_response_free(&r);
    http_bytes_free(&f.url);
    http_bytes_wipe(&f.form);
    http_bytes_wipe(&f.header);
    http_bytes_wipe(&f.secret);
    http_bytes_wipe(&f.encoded);
    return st;
}

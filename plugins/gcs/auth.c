/*
 * auth.c - access tokens: where they come from.
 *
 * There are three sources: a service account's key file (a signed JWT is exchanged for a
 * token), a user's refresh token in gcloud's file, and the metadata server of a machine
 * at Google.  The credentials file is read again for every token, so a replaced key takes
 * effect.
 *
 * Invariants:
 *  (1) no message and no log line contains a token, a key or a refresh token
 *  (2) they are sent by https, or by http within this machine or to the metadata server
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "gcs.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define METADATA_HOST "169.254.169.254"
#define METADATA_PATH "/computeMetadata/v1/instance/service-accounts/default/token"

struct gcs_auth {
    const struct t4_host *host; /* [const] */
    struct http_client *http;   /* [const] */
    char file[4096];            /* [const] "": the metadata server */
    char metadata[GCS_MAX_URL]; /* [const] URL of the metadata server's tokens */
    struct http_token *token;   /* [const] */
};

/* --- sources ------------------------------------------------------------------------ */

static t4_status
read_credentials(struct gcs_auth *a, struct t4_call *call, struct gcs_credentials *out)
{
    char message[4608], why[JSON_WHY_ROOM] = "";
    char *text = NULL;
    t4_status st =
        a->host->read_text(a->host, call, "the credentials file", a->file, &text);

    if (st != T4_OK) {
        http_token_note(a->token, "cannot read the credentials file", NULL);
        return st == T4_E_DENIED || st == T4_E_NOMEM ? st : T4_E_INVALID;
    }
    st = json_credentials((struct t4_slice){(const uint8_t *)text, strlen(text)}, out,
                          why);
    explicit_bzero(text, strlen(text));
    a->host->free(a->host, text);
    if (st == T4_OK && strncmp(out->token_uri.data, "https://", 8) != 0 &&
        !http_url_is_loopback(out->token_uri.data)) {
        st = T4_E_INVALID;
        snprintf(why, sizeof why, "its token_uri does not use https");
        gcs_credentials_wipe(out);
    }
    if (st == T4_OK)
        return st;
    snprintf(message, sizeof message, "credentials file %s", a->file);
    return http_token_fail(a->token, call, st, message, why[0] != '\0' ? why : NULL,
                           "use the original key file (JSON) of a service account");
}

/* Makes the form that is sent to the token server. */
static t4_status
token_form(struct gcs_auth *a, struct t4_call *call, const struct gcs_credentials *c,
           struct http_bytes *form)
{
    const struct http_bytes *fields[] = {&c->client_id, &c->client_secret,
                                         &c->refresh_token};
    static const char *const names[] = {
        "&client_id=", "&client_secret=", "&refresh_token="};

    if (c->type == GCS_SERVICE_ACCOUNT) {
        if (!http_bytes_text(form, "grant_type=urn%3Aietf%3Aparams%3Aoauth%3Agrant-type"
                                   "%3Ajwt-bearer&assertion="))
            return T4_E_NOMEM;
        if (gcs_jwt(c, (int64_t)time(NULL), form) == T4_OK)
            return T4_OK;
        return http_token_fail(a->token, call, T4_E_INVALID,
                               "the private_key in the credentials file cannot sign",
                               NULL,
                               "use the original key file (JSON) of a service account");
    }
    if (!http_bytes_text(form, "grant_type=refresh_token"))
        return T4_E_NOMEM;
    for (size_t i = 0; i < 3; i++)
        if (!http_bytes_text(form, names[i]) ||
            !http_bytes_encoded(form, http_bytes_slice(fields[i]), false))
            return T4_E_NOMEM;
    return T4_OK;
}

/* --- one fetch ---------------------------------------------------------------------- */

/* Returns what to do after a known message of the token server, or NULL. */
static const char *
hint_of(const struct gcs_refusal *why)
{
    static const struct {
        const char *words, *hint;
    } hints[] = {
        {"Invalid JWT Signature",
         "the key was deleted: create a new one for the account"},
        {"reasonable timeframe", "correct this machine's clock"},
        {"account not found", "the service account was deleted"},
        {"Token has been expired or revoked",
         "log in again: gcloud auth application-default login"},
        {"reauth", "the account must log in again and again: use a service account"},
    };

    for (size_t i = 0; i < sizeof hints / sizeof hints[0]; i++)
        if (strcasestr(why->message, hints[i].words) != NULL)
            return hints[i].hint;
    return strcmp(why->reason, "invalid_grant") == 0
               ? "check whether the key was deleted, and this machine's clock"
               : NULL;
}

/* Reports why the token server, or the metadata server, refused to give a token. */
static t4_status
refused(struct gcs_auth *a, struct t4_call *call, const struct http_response *r)
{
    const char *server = a->file[0] != '\0' ? "no access token from the token server"
                                            : "no access token from the metadata server";
    struct gcs_refusal why;
    const char *hint = NULL;
    char detail[384];
    t4_status st = T4_E_DENIED;

    http_token_answered(a->token, r);
    json_refusal(http_bytes_slice(&r->body), &why);
    snprintf(detail, sizeof detail, "HTTP %d%s%s%s%s", r->status,
             why.reason[0] != '\0' ? ", " : "", why.reason,
             why.message[0] != '\0' ? ": " : "", why.message);
    if (r->status == 429)
        st = T4_E_BUSY;
    else if (r->status >= 500 || r->status == 408)
        st = T4_E_UNAVAILABLE;
    else if (a->file[0] != '\0')
        hint = hint_of(&why);
    else
        hint = "give this machine a service account, or set gcs.credentials_file";
    return http_token_fail(a->token, call, st, server, detail, hint);
}

static t4_status
no_answer(struct gcs_auth *a, struct t4_call *call, t4_status st,
          const struct http_response *r)
{
    const char *hint =
        "if this machine is not at Google Cloud, set gcs.credentials_file, or "
        "gcs.anonymous for a server without credentials";

    if (a->file[0] != '\0')
        hint = r->untrusted ? "for a private CA, set gcs.ca_bundle" : NULL;
    return http_token_fail(a->token, call, st,
                           a->file[0] != '\0' ? "no answer from the token server"
                                              : "no answer from the metadata server",
                           r->reason, hint);
}

static t4_status
fetch(void *arg, struct t4_call *call, uint64_t timeout_ns, struct http_bytes *token,
      struct http_token_life *life)
{
    struct gcs_auth *a = arg;
    struct gcs_credentials credentials = {0};
    struct http_bytes form = {0};
    struct http_request request = {.timeout_ns = timeout_ns};
    struct http_response r = {0};
    t4_status st = T4_OK;

    if (a->file[0] != '\0') {
        st = read_credentials(a, call, &credentials);
        if (st != T4_OK)
            return st;
        st = token_form(a, call, &credentials, &form);
        if (st != T4_OK)
            goto done;
        request.method = "POST";
        request.url = credentials.token_uri.data;
        request.headers[request.n_headers++] =
            "Content-Type: application/x-www-form-urlencoded";
        request.body[0] = http_bytes_slice(&form);
        request.has_body = true;
    } else {
        request.method = "GET";
        request.url = a->metadata;
        request.headers[request.n_headers++] = "Metadata-Flavor: Google";
        request.direct = true;
    }
    st = http_perform(a->http, call, &request, &r);
    if (st != T4_OK)
        st = no_answer(a, call, st, &r);
    else if (r.status != 200)
        st = refused(a, call, &r);
    else if (!json_access_token(http_bytes_slice(&r.body), token, &life->seconds))
        st = http_token_fail(a->token, call, T4_E_UNAVAILABLE,
                             "the token server's answer has no access token", NULL, NULL);
done:
    http_response_free(&r);
    http_bytes_wipe(&form);
    gcs_credentials_wipe(&credentials);
    return st;
}

t4_status
gcs_auth_header(struct gcs_auth *a, struct t4_call *call, uint64_t refused_serial,
                struct http_bytes *header, uint64_t *serial)
{
    return http_token_header(a->token, call, refused_serial, header, serial);
}

/* --- open and close ----------------------------------------------------------------- */

/*
 * Finds gcloud's own file.  A file that cannot be read counts, too, and will be refused.
 */
static void
find_well_known(char *path, size_t size)
{
    const char *folder = getenv("CLOUDSDK_CONFIG"), *home = getenv("HOME");

    path[0] = '\0';
    if (folder != NULL && folder[0] != '\0')
        snprintf(path, size, "%s/application_default_credentials.json", folder);
    else if (home != NULL && home[0] != '\0')
        snprintf(path, size, "%s/.config/gcloud/application_default_credentials.json",
                 home);
    if (access(path, F_OK) != 0 && (errno == ENOENT || errno == ENOTDIR))
        path[0] = '\0';
}

/* Reports errors in the file now, not at the first request. */
static t4_status
check_file(struct gcs_auth *a, struct t4_call *call)
{
    struct gcs_credentials credentials = {0};
    struct http_bytes form = {0};
    t4_status st = read_credentials(a, call, &credentials);

    if (st == T4_OK)
        st = token_form(a, call, &credentials, &form);
    http_bytes_wipe(&form);
    gcs_credentials_wipe(&credentials);
    return st;
}

t4_status
gcs_auth_open(const struct t4_host *host, struct http_client *http, struct t4_call *call,
              const char *credentials_file, struct gcs_auth **out)
{
    const char *named = getenv("GOOGLE_APPLICATION_CREDENTIALS");
    const char *metadata = getenv("GCE_METADATA_HOST");
    char message[4200];
    struct gcs_auth *a;
    t4_status st = T4_OK;

    a = host->alloc(host, sizeof *a);
    if (a == NULL)
        return T4_E_NOMEM;
    memset(a, 0, sizeof *a);
    a->host = host;
    a->http = http;
    a->token = http_token_open(host, "gcs", fetch, a);
    if (a->token == NULL) {
        gcs_auth_close(a);
        return T4_E_NOMEM;
    }

    if (credentials_file[0] != '\0')
        snprintf(a->file, sizeof a->file, "%s", credentials_file);
    else if (named != NULL && named[0] != '\0')
        snprintf(a->file, sizeof a->file, "%s", named);
    else if (metadata == NULL || metadata[0] == '\0')
        find_well_known(a->file, sizeof a->file);
    snprintf(a->metadata, sizeof a->metadata, "http://%s" METADATA_PATH,
             metadata != NULL && metadata[0] != '\0' ? metadata : METADATA_HOST);
    if (a->file[0] != '\0')
        st = check_file(a, call);
    if (st != T4_OK) {
        gcs_auth_close(a);
        return st;
    }
    snprintf(message, sizeof message, "gcs: credentials come from %s",
             a->file[0] != '\0' ? a->file : "the metadata server");
    host->log(host, T4_LOG_INFO, message);
    *out = a;
    return T4_OK;
}

void
gcs_auth_close(struct gcs_auth *a)
{
    if (a == NULL)
        return;
    http_token_close(a->token);
    a->host->free(a->host, a);
}

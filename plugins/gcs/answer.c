/*
 * answer.c - requests with credentials, and what the answers mean.
 *
 * Invariants:
 *  (1) A write with an uncertain outcome is UNKNOWN: 5xx, 408, 409, or no complete answer
 *      after a byte was sent.  These mean that it was certainly not carried out: 412 and
 *      304 (PRECONDITION), 429 and the rate limits among the 403 (BUSY), other 4xx, and
 *      redirects.
 *  (2) NOTFOUND means that the object does not exist.  A missing bucket has the same HTTP
 *      status but becomes INVALID.  The text of the answer tells the two apart; if it
 *      does not, the plugin asks for the bucket.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "gcs.h"

#include <stdio.h>
#include <string.h>

#define MAX_MESSAGE 400 /* the host's messages hold 512 */

t4_status
gcs_fail(const struct gcs_op *op, t4_status st, const char *detail, const char *hint)
{
    char message[300];

    snprintf(message, sizeof message, "gs://%s", op->store->bucket);
    return op->store->gcs->host->fail(op->call, st, message, detail, hint);
}

static t4_status
no_answer(const struct gcs_op *op, t4_status st, const struct http_response *r)
{
    if (r->reason[0] == '\0') /* one of our callbacks ended it and has reported why */
        return st;
    if (op->effect == GCS_WRITE)
        st = http_write_status(st, r);
    return gcs_fail(op, st, r->reason,
                    r->untrusted ? "for a private CA, set gcs.ca_bundle" : http_hint(r));
}

t4_status
gcs_perform(const struct gcs_op *op, uint32_t kind, struct http_request *request,
            struct http_response *out)
{
    const struct gcs *g = op->store->gcs;
    struct http_bytes header = {0};
    size_t n = request->n_headers;
    uint64_t serial = 0;
    t4_status st;

    *out = (struct http_response){.length = -1};
    for (int attempt = 0;; attempt++) {
        if (g->auth != NULL) {
            header.len = 0;
            st = gcs_auth_header(g->auth, op->call, serial, &header, &serial);
            if (st != T4_OK) /* it was reported; nothing was sent, or a 401 refused it */
                break;
            request->headers[n] = header.data;
            request->n_headers = n + 1;
        }
        st = http_perform(g->http, op->call, request, out);
        http_count(g->host, op->call, kind, out);
        if (st != T4_OK) {
            st = no_answer(op, st, out);
            break;
        }
        if (out->status != 401 || attempt > 0 || g->auth == NULL)
            break;
        http_response_free(out);
    }
    request->n_headers = n;
    http_bytes_wipe(&header);
    return st;
}

/* --- refusals ----------------------------------------------------------------------- */

static bool
is_any(const char *word, const char *const *words)
{
    for (; *words != NULL; words++)
        if (strcmp(word, *words) == 0)
            return true;
    return false;
}

static t4_status
forbidden(const char *reason)
{
    static const char *const rates[] = {"rateLimitExceeded", "userRateLimitExceeded",
                                        "dailyLimitExceeded", "RESOURCE_EXHAUSTED", NULL};
    static const char *const quotas[] = {"quotaExceeded", "storageQuotaExceeded", NULL};

    if (is_any(reason, rates))
        return T4_E_BUSY;
    return is_any(reason, quotas) ? T4_E_NOSPACE : T4_E_DENIED;
}

static t4_status
status_of(int http, const char *reason, enum gcs_effect effect)
{
    t4_status uncertain = effect == GCS_WRITE ? T4_E_UNKNOWN : T4_E_UNAVAILABLE;

    switch (http) {
    case 304:
    case 412: return T4_E_PRECONDITION;
    case 401: return T4_E_DENIED;
    case 403: return forbidden(reason);
    case 404: return T4_E_NOTFOUND;
    case 408:
    case 409: return uncertain;
    case 429: return T4_E_BUSY;
    }
    if (http >= 300 && http < 500)
        return T4_E_INVALID;
    return uncertain; /* 5xx, or an unexpected 2xx */
}

/*
 * Explains why the service denied a request, or returns NULL if its own text is enough.
 */
static const char *
denied_hint(const struct http_response *r, const struct gcs_refusal *why)
{
    static const struct {
        const char *reason, *words, *hint; /* either of the first two must match */
    } hints[] = {
        {"insufficientPermissions", " scope",
         "the token lacks the access scope, whatever roles the account has: give the "
         "machine the scope devstorage.read_write or cloud-platform (gcloud compute "
         "instances set-service-account --scopes), or set gcs.credentials_file"},
        {"accountDisabled", "billing",
         "the project's billing account is closed or missing"},
        {"retentionPolicyNotMet", "retention",
         "a retention policy or a hold prevents replacing and deleting objects: t4 needs "
         "a bucket without one"},
        {"objectUnderActiveHold", " hold",
         "an object hold prevents replacing and deleting objects: t4 needs a bucket "
         "without one"},
        {"vpcServiceControls", "organization's policy",
         "VPC Service Controls keep this machine out"},
        {"kmsPermissionDenied", "Cloud KMS",
         "the service agent of Cloud Storage needs the role Cloud KMS CryptoKey "
         "Encrypter/Decrypter on the bucket's key"},
    };
    char challenge[300];

    if (http_header(r, "WWW-Authenticate", challenge, sizeof challenge) != NULL &&
        strstr(challenge, "insufficient_scope") != NULL)
        return hints[0].hint;
    for (size_t i = 0; i < sizeof hints / sizeof hints[0]; i++)
        if (strcmp(why->reason, hints[i].reason) == 0 ||
            strcasestr(why->message, hints[i].words) != NULL)
            return hints[i].hint;
    return "give the account the role Storage Object Admin (roles/storage.objectAdmin) "
           "on the bucket";
}

static const char *
hint_of(const struct http_response *r, t4_status st, const struct gcs_refusal *why)
{
    if (strcmp(why->reason, "userProjectMissing") == 0 ||
        strcmp(why->reason, "required") == 0) /* "requester pays" */
        return "set gcs.user_project to the project that pays";
    if (r->status == 401)
        return "the service does not accept the credentials; see gcs.credentials_file";
    if (st == T4_E_DENIED)
        return denied_hint(r, why);
    if (r->status >= 300 && r->status < 400)
        return "there is no Cloud Storage at that address: check gcs.endpoint";
    if (st == T4_E_NOSPACE)
        return "raise the bucket's quota; " HTTP_QUOTA_HINT;
    return http_hint(r);
}

/* Does the bucket exist?  OK; NOTFOUND; other errors: the request failed. */
static t4_status
ask_for_bucket(const struct gcs_op *op)
{
    struct http_request request = {.method = "GET", .limit = 1u << 20};
    struct http_response r = {0};
    struct http_bytes url = {0};
    t4_status st = T4_E_NOMEM;

    if (gcs_url(op->store, "", NULL, &url) &&
        http_bytes_text(&url, "maxResults=1&fields=kind")) {
        request.url = url.data;
        st = gcs_perform(op, T4_REQUEST_LIST, &request, &r);
        if (st == T4_OK && r.status != 200)
            st = r.status == 404
                     ? T4_E_NOTFOUND
                     : gcs_fail(op, T4_E_UNAVAILABLE,
                                "not found, and the request for the bucket failed", NULL);
        http_response_free(&r);
    }
    http_bytes_free(&url);
    return st;
}

/* Finds out whether a 404 means the object or the bucket. */
static t4_status
not_found(const struct gcs_op *op, const struct gcs_refusal *why)
{
    char detail[MAX_MESSAGE];
    t4_status st = T4_E_NOTFOUND; /* other requests get a 404 only for the bucket */

    if (op->effect == GCS_READ && op->key.len > 0) {
        if (strncmp(why->message, "No such object", 14) != 0)
            st = ask_for_bucket(op);
        else
            st = T4_OK;
        if (st == T4_OK)
            return gcs_fail(op, T4_E_NOTFOUND, "no such object", NULL);
    }
    if (st != T4_E_NOTFOUND)
        return st;
    snprintf(detail, sizeof detail, "the bucket does not exist (HTTP 404%s%s)",
             why->message[0] != '\0' ? ": " : "", why->message);
    return gcs_fail(op, T4_E_INVALID, detail,
                    "create it, or correct the URL of the object store");
}

t4_status
gcs_refused(const struct gcs_op *op, const struct http_response *r)
{
    struct gcs_refusal why;
    char detail[MAX_MESSAGE];
    t4_status st;

    json_refusal(http_bytes_slice(&r->body), &why);
    if (r->status == 404)
        return not_found(op, &why);
    st = status_of(r->status, why.reason, op->effect);
    snprintf(detail, sizeof detail, "HTTP %d%s%s%s%s", r->status,
             why.reason[0] != '\0' ? ", " : "", why.reason,
             why.message[0] != '\0' ? ": " : "", why.message);
    return gcs_fail(op, st, detail, hint_of(r, st, &why));
}

/*
 * answer.c - what the Blob service's refusals mean.
 *
 * The HTTP status alone says little.  A 409 can be a lost race, an immutable blob or a
 * deleted container; a 412 can be a changed blob or a lease.  So the error code decides.
 *
 * Invariants:
 *  (1) PRECONDITION needs a code that says so, and a put with that condition.
 *  (2) NOTFOUND needs the code BlobNotFound.  A missing container or a proxy's 404 must
 *      not look like an empty store.
 *  (3) A put is UNKNOWN after 408, after any 5xx (even ServerBusy: Azure does not promise
 *      that it wrote nothing), and after a 409 or 412 whose code we do not know.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>

#include "azure.h"

#define MAX_SKEW_MS (14 * 60 * 1000) /* the service allows 15 minutes */

#define IMMUTABLE_HINT                                                                   \
    "t4 replaces and deletes blobs, so it needs a container without an immutability "    \
    "policy or a legal hold"

/* Refusals that certainly changed nothing. */
static const struct {
    const char *code;
    t4_status st;
    const char *hint;
} known[] = {
    {"ContainerNotFound", T4_E_INVALID,
     "create the container, or correct the URL of the object store"},
    {"ContainerBeingDeleted", T4_E_INVALID, "restore the container, or use another one"},
    {"ContainerDisabled", T4_E_DENIED, NULL},
    {"AccountIsDisabled", T4_E_DENIED, "check the account's subscription"},
    {"AuthorizationPermissionMismatch", T4_E_DENIED,
     "an identity needs the role Storage Blob Data Contributor on the container, and a "
     "SAS needs the permissions rcwdl"},
    {"AuthorizationResourceTypeMismatch", T4_E_DENIED,
     "an account SAS needs the resource types container and object"},
    {"KeyBasedAuthenticationNotPermitted", T4_E_DENIED,
     "the account forbids keys: use an identity"},
    {"LeaseIdMissing", T4_E_DENIED,
     "another program holds a lease on the blob: az storage blob lease break ends it"},
    {"BlobImmutableDueToPolicy", T4_E_DENIED, IMMUTABLE_HINT},
    {"BlobImmutableDueToLegalHold", T4_E_DENIED, IMMUTABLE_HINT},
    {"SnapshotsPresent", T4_E_DENIED,
     "t4 does not delete the snapshots of a blob: delete them yourself"},
    {"BlobArchived", T4_E_DENIED,
     "rehydrate the blob, and exclude t4's prefix from lifecycle rules"},
    {"InvalidBlobType", T4_E_INVALID, "t4 uses only block blobs"},
    /* Whoever writes a blob discards its other uncommitted blocks. */
    {"InvalidBlockList", T4_E_UNAVAILABLE,
     "another writer has discarded the uploaded blocks; the upload can be repeated"},
};

t4_status
azure_fail(const struct azure_op *op, t4_status st, const char *detail, const char *hint)
{
    char message[128];

    snprintf(message, sizeof message, "az://%s/%s", op->store->account,
             op->store->container);
    return op->store->azure->host->fail(op->call, st, message, detail, hint);
}

static bool
condition_failed(const struct t4_put *put, const char *code)
{
    if (put == NULL ||
        (put->condition != T4_PUT_IF_ABSENT && put->condition != T4_PUT_IF_MATCH))
        return false;
    return strcmp(code, "ConditionNotMet") == 0 ||
           strcmp(code, put->condition == T4_PUT_IF_ABSENT ? "BlobAlreadyExists"
                                                           : "BlobNotFound") == 0;
}

static const char *
denied_hint(const struct azure *a, const struct http_response *r)
{
    if (r->date_ms != 0 && llabs(r->date_ms - http_wall_ms()) > MAX_SKEW_MS)
        return "this machine's clock differs from the service's by 15 minutes or more: "
               "correct it";
    /* The account's firewall answers 403 too. */
    if (a->source == AZURE_KEY)
        return "check whether the key belongs to this account or was rotated, and the "
               "account's network rules";
    if (a->source == AZURE_SAS)
        return "check whether the SAS is for this container or has expired, and the "
               "account's network rules";
    return r->status == 401
               ? "check whether the identity belongs to the account's tenant"
               : "check the account's network rules, and the identity's roles";
}

static t4_status
meaning(const struct azure_op *op, const struct http_response *r, const char *code,
        const char **hint)
{
    int status = r->status;

    if (status >= 400 && status < 500) {
        if (condition_failed(op->put, code))
            return T4_E_PRECONDITION;
        if (status == 404 && op->key.len > 0 && op->put == NULL &&
            strcmp(code, "BlobNotFound") == 0)
            return T4_E_NOTFOUND;
        for (size_t i = 0; i < sizeof known / sizeof known[0]; i++)
            if (strcmp(code, known[i].code) == 0) {
                *hint = known[i].hint;
                return known[i].st;
            }
    }
    if (status == 401 || status == 403) {
        *hint = denied_hint(op->store->azure, r);
        return T4_E_DENIED;
    }
    if (status == 429 || (status == 503 && op->put == NULL))
        return T4_E_BUSY;
    if (status < 300 || status >= 500 || status == 408 || status == 409 || status == 412)
        return op->put != NULL ? T4_E_UNKNOWN : T4_E_UNAVAILABLE;
    if (code[0] == '\0' && *hint == NULL)
        *hint = "the answer does not come from a Blob service: check the endpoint and "
                "any proxy";
    return T4_E_INVALID;
}

t4_status
azure_refused(const struct azure_op *op, const struct http_response *r)
{
    struct azure_refusal why;
    const char *hint = http_hint(r);
    char code[sizeof why.code], detail[384];
    t4_status st;

    azure_parse_error(http_bytes_slice(&r->body), &why);
    /* The answer to HEAD has no body. */
    if (http_header(r, "x-ms-error-code", code, sizeof code) != NULL)
        http_printable(http_slice(code), why.code, sizeof why.code);
    st = meaning(op, r, why.code, &hint);
    snprintf(detail, sizeof detail, "HTTP %d%s%s%s%s", r->status,
             why.code[0] != '\0' ? ", " : "", why.code,
             why.message[0] != '\0' ? ": " : "", why.message);
    return azure_fail(op, st, detail, hint);
}

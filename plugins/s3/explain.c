/*
 * explain.c - what an error answer means, and what to do.
 *
 * Invariants:
 *  (1) If an answer to a put leaves any doubt, the status is UNKNOWN: 5xx, 409, 408, and
 *      any answer that is not from S3 itself.  The host then sends the same bytes again,
 *      which is harmless; a wrong PRECONDITION or UNAVAILABLE is not.
 *  (2) For a 5xx, the plugin only trusts the codes that mean that S3 did not start the
 *      request.
 *  (3) The status is NOTFOUND only if S3 answers NoSuchKey: a proxy's 404 page, a wrong
 *      endpoint or a missing bucket must not look like an empty store.
 *
 * Entry points: explain_status(), explain_hint().  Pure; any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "explain.h"

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "http_common/http_client.h"

enum advice {
    ADVICE_NONE,
    ADVICE_PERMISSION,
    ADVICE_ACCOUNT,
    ADVICE_ARCHIVE,
    ADVICE_KEY_ID,
    ADVICE_SECRET,
    ADVICE_CLOCK,
    ADVICE_EXPIRED,
    ADVICE_TOKEN,
    ADVICE_KMS,
    ADVICE_BUCKET,
    ADVICE_REGION,
    ADVICE_THROTTLED,
    ADVICE_QUOTA,
    ADVICE_KEY_LENGTH,
    ADVICE_FILES,
    ADVICE_NOT_S3,
    ADVICE_FEATURE,
};

/*
 * S3 returns these codes before it starts the request, except for those that are
 * UNAVAILABLE.
 */
static const struct rule {
    const char *code;
    t4_status status;
    enum advice advice;
} rules[] = {
    {"AccessDenied", T4_E_DENIED, ADVICE_PERMISSION},
    {"AllAccessDisabled", T4_E_DENIED, ADVICE_ACCOUNT},
    {"AccountProblem", T4_E_DENIED, ADVICE_ACCOUNT},
    {"NotSignedUp", T4_E_DENIED, ADVICE_ACCOUNT},
    {"InvalidObjectState", T4_E_DENIED, ADVICE_ARCHIVE},
    {"InvalidAccessKeyId", T4_E_DENIED, ADVICE_KEY_ID},
    {"InvalidClientTokenId", T4_E_DENIED, ADVICE_KEY_ID},
    {"XAdminUserNotFound", T4_E_DENIED, ADVICE_KEY_ID}, /* versitygw */
    {"SignatureDoesNotMatch", T4_E_DENIED, ADVICE_SECRET},
    {"RequestTimeTooSkewed", T4_E_DENIED, ADVICE_CLOCK},
    {"RequestExpired", T4_E_DENIED, ADVICE_CLOCK},
    {"ExpiredToken", T4_E_DENIED, ADVICE_EXPIRED},
    {"ExpiredTokenException", T4_E_DENIED, ADVICE_EXPIRED},
    {"TokenRefreshRequired", T4_E_DENIED, ADVICE_EXPIRED},
    {"InvalidToken", T4_E_DENIED, ADVICE_TOKEN},
    {"InvalidSecurity", T4_E_DENIED, ADVICE_TOKEN},
    {"SlowDown", T4_E_BUSY, ADVICE_THROTTLED},
    {"Throttling", T4_E_BUSY, ADVICE_THROTTLED},
    {"ThrottlingException", T4_E_BUSY, ADVICE_THROTTLED},
    {"RequestLimitExceeded", T4_E_BUSY, ADVICE_THROTTLED},
    {"TooManyRequests", T4_E_BUSY, ADVICE_THROTTLED},
    {"BandwidthLimitExceeded", T4_E_BUSY, ADVICE_THROTTLED},
    {"QuotaExceeded", T4_E_NOSPACE, ADVICE_QUOTA},
    {"InsufficientStorage", T4_E_NOSPACE, ADVICE_QUOTA},
    {"XMinioStorageFull", T4_E_NOSPACE, ADVICE_QUOTA},
    {"XMinioAdminBucketQuotaExceeded", T4_E_NOSPACE, ADVICE_QUOTA},
    {"NotImplemented", T4_E_UNSUPPORTED, ADVICE_FEATURE},
    {"MethodNotAllowed", T4_E_UNSUPPORTED, ADVICE_NONE},
    {"InternalError", T4_E_UNAVAILABLE, ADVICE_NONE},
    {"ServiceUnavailable", T4_E_UNAVAILABLE, ADVICE_NONE},
    {"RequestTimeout", T4_E_UNAVAILABLE, ADVICE_NONE},
    {"OperationAborted", T4_E_UNAVAILABLE, ADVICE_NONE},
    {"BadDigest", T4_E_UNAVAILABLE, ADVICE_NONE}, /* the bytes changed on the way */
    {"IncompleteBody", T4_E_UNAVAILABLE, ADVICE_NONE},
    {"NoSuchBucket", T4_E_INVALID, ADVICE_BUCKET},
    {"InvalidBucketName", T4_E_INVALID, ADVICE_BUCKET},
    {"PermanentRedirect", T4_E_INVALID, ADVICE_REGION},
    {"TemporaryRedirect", T4_E_INVALID, ADVICE_REGION},
    {"AuthorizationHeaderMalformed", T4_E_INVALID, ADVICE_REGION},
    {"AuthorizationQueryParametersError", T4_E_INVALID, ADVICE_REGION},
    {"IllegalLocationConstraintException", T4_E_INVALID, ADVICE_REGION},
    {"IncorrectEndpoint", T4_E_INVALID, ADVICE_REGION},
    {"ObjectParentIsFile", T4_E_INVALID, ADVICE_FILES},
    {"ExistingObjectIsDirectory", T4_E_INVALID, ADVICE_FILES},
    {"DirectoryObjectContainsData", T4_E_INVALID, ADVICE_FILES},
    {"KeyTooLongError", T4_E_INVALID, ADVICE_KEY_LENGTH},
};

static const struct rule *
find_rule(const char *code)
{
    static const struct rule kms = {"KMS.", T4_E_DENIED, ADVICE_KMS};

    for (size_t i = 0; i < sizeof rules / sizeof rules[0]; i++)
        if (strcmp(rules[i].code, code) == 0)
            return &rules[i];
    return strncmp(code, "KMS.", 4) == 0 ? &kms : NULL;
}

/* Does this code, in an answer of 5xx, mean that S3 did not start the request?  (2) */
static bool
says_not_begun(const struct rule *rule)
{
    return rule->status == T4_E_BUSY || rule->status == T4_E_NOSPACE ||
           strcmp(rule->code, "NotImplemented") == 0;
}

t4_status
explain_status(int http_status, const char *code, enum explain_effect effect)
{
    t4_status doubt = effect == EXPLAIN_PUT ? T4_E_UNKNOWN : T4_E_UNAVAILABLE;
    const struct rule *rule = find_rule(code);
    bool is_s3 = code[0] != '\0';

    if (http_status < 300 || http_status >= 500) {
        if (http_status >= 500 && rule != NULL && says_not_begun(rule))
            return rule->status;
        return doubt;
    }
    switch (http_status) {
    case 404:
        if (strcmp(code, "NoSuchKey") == 0) /* for a put: there is no object to replace */
            return effect == EXPLAIN_PUT ? T4_E_PRECONDITION : T4_E_NOTFOUND;
        return rule != NULL && rule->status != T4_E_UNAVAILABLE ? rule->status
                                                                : doubt; /* (3) */
    case 409: /* another writer uses the same key; or a gateway to files has an error */
        return rule != NULL && rule->status == T4_E_INVALID ? rule->status : doubt;
    case 408: return doubt; /* the body took too long */
    case 412: return T4_E_PRECONDITION;
    case 413: return T4_E_INVALID; /* even a proxy has not passed the whole body on */
    case 429: return T4_E_BUSY;
    case 507: return T4_E_NOSPACE;
    }
    if (rule != NULL)
        return rule->status == T4_E_UNAVAILABLE ? doubt : rule->status;
    if (http_status == 401 || http_status == 403 || http_status == 407)
        return T4_E_DENIED;
    return is_s3 || http_status < 400 || http_status == 400 ? T4_E_INVALID : doubt;
}

static enum advice
advice_of(const struct explain_case *c)
{
    const struct rule *rule = find_rule(c->code);

    if (rule != NULL)
        return rule->advice;
    if (c->code[0] == '\0' && c->http_status == 404)
        return ADVICE_NOT_S3;
    if (c->http_status >= 300 && c->http_status < 400)
        return ADVICE_REGION;
    if (c->region_told[0] != '\0' && c->http_status == 400 &&
        strcmp(c->region, c->region_told) != 0)
        return ADVICE_REGION;
    /* A code that is unknown here is explained by the store's own message. */
    if (c->code[0] == '\0' && (c->http_status == 401 || c->http_status == 403))
        return ADVICE_PERMISSION;
    return ADVICE_NONE;
}

/*
 * Finds the permission in the store's message ("... to perform: kms:Decrypt on ..."), or
 * uses ours.
 */
static void
find_permission(const struct explain_case *c, char *out, size_t room)
{
    static const char before[] = "to perform: ";
    const char *named = strstr(c->message, before);

    if (named == NULL)
        snprintf(out, room, "%s", c->permission);
    else
        snprintf(out, room, "%.*s", (int)strcspn(named + sizeof before - 1, " ,;"),
                 named + sizeof before - 1);
}

static void
permission_hint(const struct explain_case *c, char *out, size_t room)
{
    bool put = strcmp(c->permission, "s3:PutObject") == 0 && !c->encrypted;
    char permission[96];

    find_permission(c, permission, sizeof permission);
    if (strstr(c->message, "explicit deny") != NULL)
        snprintf(out, room,
                 "a policy denies %s to the credentials (%s), whatever else grants it%s",
                 permission, c->credentials,
                 put ? "; if it requires encryption, set s3.server_side_encryption" : "");
    else
        snprintf(out, room,
                 "%sthe credentials (%s) need the permission %s on bucket %s%s",
                 c->code[0] == '\0' ? "a proxy may have answered; otherwise " : "",
                 c->credentials, permission, c->bucket,
                 put ? "; if they have it, a policy may require encryption: set "
                       "s3.server_side_encryption"
                     : "");
}

static void
clock_hint(const struct explain_case *c, char *out, size_t room)
{
    long long skew = (long long)(c->skew_ms / 1000);

    if (skew != 0)
        snprintf(out, room, "correct this machine's clock: it is %lld s %s the store's",
                 llabs(skew), skew > 0 ? "ahead of" : "behind");
    else
        snprintf(out, room, "correct this machine's clock: it differs from the store's");
}

static void
region_hint(const struct explain_case *c, char *out, size_t room)
{
    if (c->region_told[0] != '\0' && strcmp(c->region, c->region_told) != 0)
        snprintf(out, room,
                 "set s3.region to %s, the region of the bucket (it is %s now)",
                 c->region_told, c->region);
    else
        snprintf(out, room,
                 "set s3.region (it is %s now) and s3.endpoint to those of the bucket",
                 c->region);
}

static void
feature_hint(const struct explain_case *c, char *out, size_t room)
{
    if (c->conditional)
        snprintf(
            out, room,
            "the store probably lacks conditional writes (If-None-Match and If-Match), "
            "which t4 needs: use another store%s",
            c->encrypted ? ", unless it only lacks s3.server_side_encryption" : "");
    else
        snprintf(
            out, room,
            "the store lacks a part of S3 that t4 uses: t4 plugin check shows which");
}

void
explain_hint(const struct explain_case *c, char *out, size_t room)
{
    out[0] = '\0';
    switch (advice_of(c)) {
    case ADVICE_NONE: break;
    case ADVICE_PERMISSION: permission_hint(c, out, room); break;
    case ADVICE_CLOCK: clock_hint(c, out, room); break;
    case ADVICE_FEATURE: feature_hint(c, out, room); break;
    case ADVICE_REGION: region_hint(c, out, room); break;
    case ADVICE_ACCOUNT:
        snprintf(out, room,
                 "the account or the bucket is locked: permissions do not help");
        break;
    case ADVICE_ARCHIVE:
        snprintf(out, room,
                 "the object was moved to an archive: restore it, and remove the rule "
                 "that archives objects of bucket %s",
                 c->bucket);
        break;
    case ADVICE_KEY_ID:
        snprintf(
            out, room,
            "the store does not know this access key id (%s): check it, and whether it "
            "belongs to this endpoint",
            c->credentials);
        break;
    case ADVICE_SECRET:
        snprintf(
            out, room,
            "the secret access key does not match the access key id (%s), or a proxy "
            "changes the requests",
            c->credentials);
        break;
    case ADVICE_EXPIRED:
        snprintf(out, room,
                 "the session token (%s) has expired: get new temporary credentials",
                 c->credentials);
        break;
    case ADVICE_TOKEN:
        snprintf(out, room,
                 "the session token (%s) is invalid: it must belong to the access key "
                 "id, and permanent keys need none",
                 c->credentials);
        break;
    case ADVICE_KMS:
        snprintf(out, room,
                 "the bucket is encrypted with a KMS key: the credentials (%s) need "
                 "kms:GenerateDataKey and kms:Decrypt for it, and it must be enabled",
                 c->credentials);
        break;
    case ADVICE_BUCKET:
        snprintf(out, room,
                 "create the bucket %s, or correct the URL and s3.endpoint; t4 does not "
                 "create buckets",
                 c->bucket);
        break;
    case ADVICE_THROTTLED:
        snprintf(out, room, "the store wants fewer requests; t4 sends them again later");
        break;
    case ADVICE_QUOTA:
        snprintf(out, room, "raise the quota of bucket %s; " HTTP_QUOTA_HINT, c->bucket);
        break;
    case ADVICE_KEY_LENGTH:
        snprintf(out, room,
                 "use a shorter prefix: it counts towards the 1,024 bytes of a key");
        break;
    case ADVICE_FILES:
        snprintf(
            out, room,
            "the store keeps objects as files, so \"a\" and \"a/b\" cannot both be keys");
        break;
    case ADVICE_NOT_S3:
        snprintf(out, room, "the answer is not from an S3 store: check s3.endpoint");
        break;
    }
}

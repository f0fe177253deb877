/*
 * quota.h - the quotas of users, roles and prefixes, and their records in space 's'.
 *
 *   "auth/quota/" subject "/" name   u8 format (1), then to the end, by ascending number:
 *                                    u8 enum quota_limit, varint value
 *
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ACCOUNTS_QUOTA_H
#define ACCOUNTS_QUOTA_H

#include "data/accounts/record.h"

#define QUOTA_KEY_PREFIX ACCOUNTS_PREFIX "quota/"

/* In the order of their keys. */
enum quota_subject { QUOTA_PREFIX, QUOTA_ROLE, QUOTA_USER, QUOTA_SUBJECTS };
/* These numbers are stored.  Only prefixes have bytes, and they have nothing else. */
enum quota_limit {
    QUOTA_REQUESTS,
    QUOTA_LEASES,
    QUOTA_WATCHERS,
    QUOTA_BYTES,
    QUOTA_LIMITS
};

/* The names in the API and in files. */
extern const char *const quota_subject_names[QUOTA_SUBJECTS];
extern const char *const quota_limit_names[QUOTA_LIMITS];
/* These return QUOTA_SUBJECTS and QUOTA_LIMITS for an unknown name. */
enum quota_subject quota_subject_named(struct t4_slice name);
enum quota_limit quota_limit_named(struct t4_slice name);

#define QUOTA_NONE UINT64_MAX
#define QUOTA_UNCHANGED (UINT64_MAX - 1)         /* only in requests */
#define QUOTA_VALUE_MAX ((INT64_C(1) << 53) - 1) /* exact in every JSON library */

struct quota {
    enum quota_subject subject;
    struct t4_slice name; /* of the user or role, or the prefix */
    uint64_t limit[QUOTA_LIMITS];
};

struct quota quota_without_limits(enum quota_subject subject, struct t4_slice name);
bool quota_has_limits(const struct quota *q);
bool quota_limit_applies(enum quota_subject subject, enum quota_limit limit);
/* Checks the subject, the name's length and the limits. */
bool quota_is_valid(const struct quota *q);

/* Adds the quota's record, or its deletion if it has no limits. */
void auth_records_put_quota(struct auth_records *list, const struct quota *q);
/*
 * Decodes a record, or a deletion if value is NULL.  False: it is not a quota's, is damaged
 * or has a newer format.  The name points into the key.
 */
bool quota_decode(struct t4_slice key, const struct t4_slice *value, struct quota *out);

#endif

/*
 * accounts.h - all users, roles and quotas of a database at one point of its log.
 *
 * Accounts are reference-counted, and never change while they are shared.  So any thread
 * may read them without a lock, and everything that these functions return is valid as
 * long as the caller holds its reference.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ACCOUNTS_ACCOUNTS_H
#define ACCOUNTS_ACCOUNTS_H

#include "base/env/env.h"
#include "data/accounts/quota.h"
#include "format/wire/chain.h"
#include "format/wire/etcd_error.h"

#define ACCOUNTS_BYTES_MAX (16u << 20) /* keys and values of all records */
#define PASSWORD_BYTES_MAX 72          /* of a new password: bcrypt's limit */
#define ACCOUNT_NONE SIZE_MAX

struct accounts;

/* No users, no roles, authentication off. */
struct accounts *accounts_new(void);
struct accounts *accounts_ref(struct accounts *a);
void accounts_unref(struct accounts *a); /* NULL is allowed */

/*
 * Applies a record; value NULL deletes it.  If *a is shared, the caller's reference moves
 * to a copy first.  Returns false if the record is damaged or unknown.
 */
bool accounts_apply(struct accounts **a, struct t4_slice key,
                    const struct t4_slice *value);

/* Identifies this content within the process, for caches.  Never 0. */
uint64_t accounts_serial(const struct accounts *a);
const struct auth_state *accounts_state(const struct accounts *a);
size_t accounts_bytes(const struct accounts *a);

/* Users and roles are numbered from 0 in the order of their names. */
size_t accounts_n_users(const struct accounts *a);
size_t accounts_n_roles(const struct accounts *a);
/* These return ACCOUNT_NONE for an unknown name ... */
size_t accounts_find_user(const struct accounts *a, struct t4_slice name);
size_t accounts_find_role(const struct accounts *a, struct t4_slice name);
/* ... and these return NULL for it. */
const struct auth_user *accounts_user(const struct accounts *a, size_t number);
const struct auth_role *accounts_role(const struct accounts *a, size_t number);

/* How many changes of a role's permissions have records of their own. */
size_t accounts_n_grants(const struct accounts *a, struct t4_slice role);
/* Deletes those records.  This must precede each write or deletion of the role's record. */
void accounts_delete_grants(const struct accounts *a, struct t4_slice role,
                            struct auth_records *out);
/* Adds or replaces a permission.  The role must have room for one more. */
void auth_role_grant(struct auth_role *role, const struct auth_permission *p);
/* Removes all permissions with that range. */
void auth_role_revoke(struct auth_role *role, const struct auth_permission *p);

/* Other issuers' tokens for this name are void up to this time.  0: none are. */
uint64_t accounts_revoked_ms(const struct accounts *a, struct t4_slice name);

/* Quotas are numbered in the order of their keys.  Beyond the last, the result is NULL. */
size_t accounts_n_quotas(const struct accounts *a);
const struct quota *accounts_quota(const struct accounts *a, size_t number);
const struct quota *accounts_find_quota(const struct accounts *a,
                                        enum quota_subject subject, struct t4_slice name);
/*
 * The limits that apply to a user.  Each is the user's own if that is set, and otherwise the
 * largest among the roles that set it.  An identity without a record has only its roles'.
 */
struct quota accounts_quota_of(const struct accounts *a, const struct auth_user *user);

/* Appends a random password that is safe in shells and URLs. */
void auth_generate_password(struct env *env, struct buffer *password);

bool auth_user_has_role(const struct auth_user *user, struct t4_slice role);
bool auth_users_have_same_roles(const struct auth_user *a, const struct auth_user *b);
bool auth_range_is_valid(const struct auth_permission *p);

/*
 * Returns the auth plugin's rights for a user, or NULL if the plugin fails.  They are
 * opened at the first call and closed with the accounts, so the plugin and its table must
 * outlive those.  Every call must name the same plugin.
 */
const struct t4_rights *accounts_rights(struct accounts *a, size_t user,
                                        const struct t4_auth_ops *ops, void *plugin,
                                        struct t4_call *call);

/*
 * The same for an identity that has no record.  Only its roles count, so identities with
 * the same roles share their rights.  Also fails beyond ACCOUNTS_ROLE_SETS_MAX such sets.
 */
#define ACCOUNTS_ROLE_SETS_MAX 16384u
const struct t4_rights *accounts_rights_of_roles(struct accounts *a,
                                                 const struct auth_user *identity,
                                                 const struct t4_auth_ops *ops,
                                                 void *plugin, struct t4_call *call);

/* --- etcd's Auth service (manage.c) ------------------------------------------------- */

enum accounts_op {
    ACCOUNTS_STATUS,
    ACCOUNTS_USER_GET,
    ACCOUNTS_USER_LIST,
    ACCOUNTS_ROLE_GET,
    ACCOUNTS_ROLE_LIST,
    ACCOUNTS_QUOTA_LIST, /* not evaluated: the service reads it */
    /* The rest may change something. */
    ACCOUNTS_ENABLE,
    ACCOUNTS_DISABLE,
    ACCOUNTS_USER_ADD,
    ACCOUNTS_USER_DELETE,
    ACCOUNTS_USER_CHANGE_PASSWORD,
    ACCOUNTS_USER_RESET_PASSWORD, /* not in the API: also clears no_password */
    ACCOUNTS_USER_GRANT_ROLE,
    ACCOUNTS_USER_REVOKE_ROLE,
    ACCOUNTS_REVOKE_TOKENS, /* a record of its time, if there is one, comes last */
    ACCOUNTS_UNDO_REVOCATION,
    ACCOUNTS_ROLE_ADD,
    ACCOUNTS_ROLE_DELETE,
    ACCOUNTS_ROLE_GRANT_PERMISSION,
    ACCOUNTS_ROLE_REVOKE_PERMISSION,
    ACCOUNTS_QUOTA_SET,
    ACCOUNTS_QUOTA_REMOVE
};

struct accounts_request {
    enum accounts_op op;
    struct t4_slice user, role;
    struct t4_slice password_hash;
    bool no_password;    /* USER_ADD */
    bool malformed_hash; /* USER_CHANGE_PASSWORD: the client's hash was not base64 */
    /* REVOKE_TOKENS: which other issuers may have tokens for this name. */
    bool may_be_foreign, accepts_jwt;
    bool may_log_grants; /* ROLE_*_PERMISSION: the data format allows it */
    const struct auth_permission *permission; /* NULL: not given */
    const struct quota *quota;                /* NULL: not given, or malformed */
};

/*
 * Evaluates a request, without asking whether the caller may make it.  Appends the fields
 * of the response after its header, and the records to write; `a` stays unchanged.
 * After an error, discard both.
 */
enum etcd_error accounts_evaluate(const struct accounts *a,
                                  const struct accounts_request *request, struct env *env,
                                  struct chain *response, struct auth_records *records);

#endif

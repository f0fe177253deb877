/*
 * record.h - users, roles and the state of authentication as records of space 's'.
 *
 *   "auth/state"       u8 format (1), u8 enabled, varint revision, varint tokens_since,
 *                      32 bytes token key
 *   "auth/user/" name  u8 format (1), u8 no_password, varint tokens_since, counted hash,
 *                      then to the end: counted role
 *   "auth/role/" name  u8 format (1), then to the end: varint type, counted key,
 *                      counted range_end
 *   "auth/grant/" counted name, u64 auth revision (big endian)
 *                      like a role, with one permission: it was granted after the role's record
 *                      was written, and goes away when that is written again (data format 7).
 *                      With a "-" after the revision, its range was revoked instead
 *   "auth/revoked/" name   u8 format (1), varint time_ms: other issuers' tokens for this name
 *                      are void unless they were issued later (data format 4)
 *   "auth/inherited/" and the rest of the key of a state, user, role or grant   what a branch took from its
 *                      parent.  A user has the SHA-256 of its hash (data format 7)
 *
 * "Counted" means a varint length and that many bytes.  The values hold secrets (I14).
 * Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ACCOUNTS_RECORD_H
#define ACCOUNTS_RECORD_H

#include "format/entry.h"

#define ACCOUNTS_PREFIX "auth/"
#define ACCOUNTS_STATE_KEY ACCOUNTS_PREFIX "state"
#define ACCOUNTS_USER_PREFIX ACCOUNTS_PREFIX "user/"
#define ACCOUNTS_ROLE_PREFIX ACCOUNTS_PREFIX "role/"
#define ACCOUNTS_GRANT_PREFIX ACCOUNTS_PREFIX "grant/"
#define ACCOUNTS_REVOKED_PREFIX ACCOUNTS_PREFIX "revoked/"
#define ACCOUNTS_INHERITED_PREFIX ACCOUNTS_PREFIX "inherited/"

#define ACCOUNT_NAME_MAX 1024u
#define TOKEN_KEY_BYTES 32

struct auth_state {
    bool enabled;
    uint64_t revision;     /* etcd's auth revision: 1, plus one for each change */
    uint64_t tokens_since; /* tokens from before this auth revision are void */
    uint8_t token_key[TOKEN_KEY_BYTES]; /* random; signs tokens */
};

struct auth_user {
    struct t4_slice name, password_hash;
    bool no_password;
    uint64_t tokens_since;  /* the auth revision that set the password, or revoked them */
    struct t4_slice *roles; /* sorted */
    size_t n_roles;
};

/* etcd's numbers.  Others are stored, and permit nothing. */
enum { PERMISSION_READ, PERMISSION_WRITE, PERMISSION_READWRITE };
/* Our own type.  Its range holds the names of functions, not keys. */
#define PERMISSION_CALL 100

struct auth_permission {
    int32_t type;
    struct t4_slice key, range_end;
};

struct auth_role {
    struct t4_slice name;
    struct auth_permission *permissions; /* sorted by key */
    size_t n_permissions;
};

static inline bool
accounts_is_key(struct t4_slice key)
{
    return slice_has_prefix(key, slice_str(ACCOUNTS_PREFIX));
}

/* Encoded records, ready for a log entry.  Start with zeros; the list owns the bytes. */
struct auth_records {
    struct mutation *at;
    size_t n;
};
/* Takes over the value's bytes.  An empty value deletes the record. */
void auth_records_add(struct auth_records *list, const char *prefix, struct t4_slice name,
                      const struct buffer *value);
void auth_records_put_state(struct auth_records *list, const struct auth_state *state);
void auth_records_put_user(struct auth_records *list, const struct auth_user *user);
void auth_records_put_role(struct auth_records *list, const struct auth_role *role);
void auth_records_put_grant(struct auth_records *list, struct t4_slice role,
                            uint64_t revision, const struct auth_permission *p,
                            bool revokes);
void auth_records_put_revocation(struct auth_records *list, struct t4_slice name,
                                 uint64_t time_ms);
/* prefix: one of ACCOUNTS_*_PREFIX. */
void auth_records_delete(struct auth_records *list, const char *prefix,
                         struct t4_slice name);
void auth_records_free(struct auth_records *list);

/*
 * These return false if the value is damaged or has a newer format.  Slices point into
 * the arguments.  Free `roles` and `permissions` with mem_free(), even after a failure.
 */
bool auth_state_decode(struct t4_slice value, struct auth_state *out);
bool auth_user_decode(struct t4_slice name, struct t4_slice value, struct auth_user *out);
bool auth_role_decode(struct t4_slice name, struct t4_slice value, struct auth_role *out);
/* `name` is the key after its prefix. */
bool auth_grant_decode(struct t4_slice name, struct t4_slice value, struct auth_role *out,
                       bool *revokes);
bool auth_revocation_decode(struct t4_slice value, uint64_t *time_ms);

#endif

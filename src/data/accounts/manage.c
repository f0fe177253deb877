/*
 * manage.c - etcd's Auth service, and quotas: turns a request into a response and records.
 *
 * The checks are in the order of etcd 3.7, and the auth revision grows when it does there.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/accounts/accounts.h"
#include "data/accounts/signers.h"
#include "format/wire/encode.h"
#include "format/wire/fields.h"

#define ROOT slice_str("root") /* the name of both the user and the role */
#define UNBOUNDED slice_of("", 1)

/* A role with fewer permissions is logged whole.  So is a larger one after GRANTS_MAX changes. */
#define SMALL_ROLE 8u
#define GRANTS_MAX 1024u

struct task {
    const struct accounts *accounts;
    const struct accounts_request *request;
    const struct auth_user *user; /* the one that the request names; NULL: unknown */
    const struct auth_role *role; /* likewise */
    struct auth_state state;      /* as it will be */
    struct env *env;
    struct chain *response;
    struct auth_records *records;
};

static void
replace_token_key(struct task *t)
{
    t->env->random(t->env->state, t->state.token_key, TOKEN_KEY_BYTES);
}

/* Ends a change. */
static enum etcd_error
next_revision(struct task *t)
{
    if (t->state.revision++ == 1)
        replace_token_key(t); /* the first change of this database */
    auth_records_put_state(t->records, &t->state);
    return ETCD_OK;
}

/* Ends a change that needs more space. */
static enum etcd_error
next_revision_if_room(struct task *t)
{
    return accounts_bytes(t->accounts) < ACCOUNTS_BYTES_MAX ? next_revision(t)
                                                            : ETCD_ACCOUNTS_FULL;
}

/* While authentication is on, the user root must keep the role root. */
static bool
is_protected(const struct task *t, struct t4_slice name)
{
    return t->state.enabled && slice_equal(name, ROOT);
}

/* Returns false if there is none. */
static bool
delete_quota(struct task *t, enum quota_subject subject, struct t4_slice name)
{
    struct quota none = quota_without_limits(subject, name);

    if (accounts_find_quota(t->accounts, subject, name) == NULL)
        return false;
    auth_records_put_quota(t->records, &none);
    return true;
}

/* --- on and off --------------------------------------------------------------------- */

static enum etcd_error
status(struct task *t)
{
    wire_varint_field(t->response, PB_AUTH_STATUS_RESPONSE_ENABLED, t->state.enabled);
    wire_varint_field(t->response, PB_AUTH_STATUS_RESPONSE_AUTH_REVISION,
                      t->state.revision);
    return ETCD_OK;
}

static enum etcd_error
enable(struct task *t)
{
    const struct auth_user *root =
        accounts_user(t->accounts, accounts_find_user(t->accounts, ROOT));

    if (t->state.enabled)
        return ETCD_OK;
    if (root == NULL)
        return ETCD_ROOT_USER_MISSING;
    if (!auth_user_has_role(root, ROOT))
        return ETCD_ROOT_ROLE_MISSING;
    t->state.enabled = true;
    auth_records_put_state(t->records, &t->state); /* the revision stays, as in etcd */
    return ETCD_OK;
}

static enum etcd_error
disable(struct task *t)
{
    if (!t->state.enabled)
        return ETCD_OK;
    t->state.enabled = false;
    t->state.tokens_since = t->state.revision + 1;
    replace_token_key(t);
    return next_revision(t);
}

/* --- users -------------------------------------------------------------------------- */

static enum etcd_error
user_get(struct task *t)
{
    if (t->user == NULL)
        return ETCD_USER_NOT_FOUND;
    for (size_t i = 0; i < t->user->n_roles; i++)
        wire_bytes_field(t->response, PB_AUTH_USER_GET_RESPONSE_ROLES, t->user->roles[i]);
    return ETCD_OK;
}

static enum etcd_error
user_list(struct task *t)
{
    for (size_t i = 0; i < accounts_n_users(t->accounts); i++)
        wire_bytes_field(t->response, PB_AUTH_USER_LIST_RESPONSE_USERS,
                         accounts_user(t->accounts, i)->name);
    return ETCD_OK;
}

static void
put_with_password(struct task *t, struct auth_user user)
{
    if (!user.no_password)
        user.password_hash = t->request->password_hash;
    user.tokens_since = t->state.revision + 1;
    auth_records_put_user(t->records, &user);
}

static enum etcd_error
user_add(struct task *t)
{
    const struct accounts_request *q = t->request;

    if (q->user.len == 0)
        return ETCD_USER_EMPTY;
    if (q->user.len > ACCOUNT_NAME_MAX)
        return ETCD_NAME_TOO_LONG;
    if (t->user != NULL)
        return ETCD_USER_EXISTS;
    put_with_password(t,
                      (struct auth_user){.name = q->user, .no_password = q->no_password});
    return next_revision_if_room(t);
}

static enum etcd_error
user_delete(struct task *t)
{
    if (is_protected(t, t->request->user))
        return ETCD_INVALID_AUTH_MANAGEMENT;
    if (t->user == NULL)
        return ETCD_USER_NOT_FOUND;
    auth_records_delete(t->records, ACCOUNTS_USER_PREFIX, t->user->name);
    delete_quota(t, QUOTA_USER, t->user->name);
    return next_revision(t);
}

static enum etcd_error
user_change_password(struct task *t)
{
    if (t->user == NULL)
        return ETCD_USER_NOT_FOUND;
    if (t->request->malformed_hash && !t->user->no_password)
        return ETCD_NO_PASSWORD_USER; /* etcd's error for this */
    put_with_password(t, *t->user);
    return t->request->password_hash.len > t->user->password_hash.len
               ? next_revision_if_room(t)
               : next_revision(t);
}

/* This is the way back in, so the size limit does not apply. */
static enum etcd_error
user_reset_password(struct task *t)
{
    struct auth_user user;

    if (t->user == NULL)
        return ETCD_USER_NOT_FOUND;
    user = *t->user;
    user.no_password = false;
    put_with_password(t, user);
    return next_revision(t);
}

/* Writes the user with or without the role that the request names. */
static void
put_with_role(struct task *t, const struct auth_user *old, bool granted)
{
    struct t4_slice role = t->request->role;
    struct auth_user user = *old;

    user.roles = mem_alloc((old->n_roles + 1) * sizeof *user.roles);
    user.n_roles = 0;
    for (size_t i = 0; i < old->n_roles; i++)
        if (slice_compare(old->roles[i], role) < 0)
            user.roles[user.n_roles++] = old->roles[i];
    if (granted)
        user.roles[user.n_roles++] = role;
    for (size_t i = 0; i < old->n_roles; i++)
        if (slice_compare(old->roles[i], role) > 0)
            user.roles[user.n_roles++] = old->roles[i];
    auth_records_put_user(t->records, &user);
    mem_free(user.roles);
}

static enum etcd_error
user_grant_role(struct task *t)
{
    if (t->user == NULL)
        return ETCD_USER_NOT_FOUND;
    if (t->role == NULL && !slice_equal(t->request->role, ROOT))
        return ETCD_ROLE_NOT_FOUND;
    if (auth_user_has_role(t->user, t->request->role))
        return ETCD_OK;
    put_with_role(t, t->user, true);
    return next_revision_if_room(t);
}

static enum etcd_error
user_revoke_role(struct task *t)
{
    if (is_protected(t, t->request->user) && is_protected(t, t->request->role))
        return ETCD_INVALID_AUTH_MANAGEMENT;
    if (t->user == NULL)
        return ETCD_USER_NOT_FOUND;
    if (!auth_user_has_role(t->user, t->request->role))
        return ETCD_ROLE_NOT_GRANTED;
    put_with_role(t, t->user, false);
    return next_revision(t);
}

/* --- tokens ------------------------------------------------------------------------- */

/* Our own tokens carry an auth revision.  Those of other issuers only have a time. */
static enum etcd_error
revoke_tokens(struct task *t)
{
    const struct accounts_request *q = t->request;
    uint64_t before = accounts_revoked_ms(t->accounts, q->user);
    uint64_t now = env_wall_ms(t->env);

    if (t->user != NULL) {
        struct auth_user user = *t->user;

        user.tokens_since = t->state.revision + 1;
        auth_records_put_user(t->records, &user);
        next_revision(t);
    } else if (!q->may_be_foreign || q->user.len > ACCOUNT_NAME_MAX) {
        return ETCD_USER_NOT_FOUND;
    } else if (before == 0 && accounts_bytes(t->accounts) >= ACCOUNTS_BYTES_MAX) {
        return ETCD_ACCOUNTS_FULL;
    }
    if (q->may_be_foreign || q->accepts_jwt)
        auth_records_put_revocation(t->records, q->user, now > before ? now : before);
    return ETCD_OK;
}

static enum etcd_error
undo_revocation(struct task *t)
{
    if (accounts_revoked_ms(t->accounts, t->request->user) == 0)
        return t->user != NULL ? ETCD_OK : ETCD_USER_NOT_FOUND;
    auth_records_delete(t->records, ACCOUNTS_REVOKED_PREFIX, t->request->user);
    return ETCD_OK;
}

/* --- roles -------------------------------------------------------------------------- */

static void
list_permission(struct task *t, const struct auth_permission *p)
{
    struct chain one;

    chain_init(&one);
    wire_varint_field(&one, PB_PERMISSION_PERM_TYPE, (uint64_t)(int64_t)p->type);
    wire_bytes_field(&one, PB_PERMISSION_KEY, p->key);
    wire_bytes_field(&one, PB_PERMISSION_RANGE_END, p->range_end);
    wire_message_field(t->response, PB_AUTH_ROLE_GET_RESPONSE_PERM, &one);
}

static enum etcd_error
role_get(struct task *t)
{
    struct auth_permission all = {.type = PERMISSION_READWRITE, .range_end = UNBOUNDED};

    if (t->role == NULL)
        return ETCD_ROLE_NOT_FOUND;
    if (slice_equal(t->role->name, ROOT))
        list_permission(t, &all);
    else
        for (size_t i = 0; i < t->role->n_permissions; i++)
            list_permission(t, &t->role->permissions[i]);
    return ETCD_OK;
}

static enum etcd_error
role_list(struct task *t)
{
    for (size_t i = 0; i < accounts_n_roles(t->accounts); i++)
        wire_bytes_field(t->response, PB_AUTH_ROLE_LIST_RESPONSE_ROLES,
                         accounts_role(t->accounts, i)->name);
    return ETCD_OK;
}

static enum etcd_error
role_add(struct task *t)
{
    if (t->request->role.len == 0)
        return ETCD_ROLE_EMPTY;
    if (t->request->role.len > ACCOUNT_NAME_MAX)
        return ETCD_NAME_TOO_LONG;
    if (t->role != NULL)
        return ETCD_ROLE_EXISTS;
    auth_records_put_role(t->records, &(struct auth_role){.name = t->request->role});
    return next_revision_if_room(t);
}

static enum etcd_error
role_delete(struct task *t)
{
    if (is_protected(t, t->request->role))
        return ETCD_INVALID_AUTH_MANAGEMENT;
    if (t->role == NULL)
        return ETCD_ROLE_NOT_FOUND;
    accounts_delete_grants(t->accounts, t->role->name, t->records);
    auth_records_delete(t->records, ACCOUNTS_ROLE_PREFIX, t->role->name);
    delete_quota(t, QUOTA_ROLE, t->role->name);
    for (size_t i = 0; i < accounts_n_users(t->accounts); i++) {
        const struct auth_user *user = accounts_user(t->accounts, i);

        if (auth_user_has_role(user, t->role->name))
            put_with_role(t, user, false);
    }
    return next_revision(t);
}

/* --- permissions -------------------------------------------------------------------- */

/* A revocation must free space when that is short, and a record of its own would take more. */
static bool
logs_only_change(const struct task *t, bool revokes)
{
    return t->request->may_log_grants && t->role->n_permissions >= SMALL_ROLE &&
           accounts_n_grants(t->accounts, t->role->name) < GRANTS_MAX &&
           (!revokes || accounts_bytes(t->accounts) < ACCOUNTS_BYTES_MAX / 2);
}

/* Returns false if the role lacks what is to be revoked. */
static bool
change_role(struct task *t, bool revokes)
{
    const struct auth_permission *p = t->request->permission;
    struct auth_role role = *t->role;

    role.permissions = mem_alloc((role.n_permissions + 1) * sizeof *p);
    for (size_t i = 0; i < role.n_permissions; i++)
        role.permissions[i] = t->role->permissions[i];
    (revokes ? auth_role_revoke : auth_role_grant)(&role, p);
    if (logs_only_change(t, revokes)) {
        auth_records_put_grant(t->records, role.name, t->state.revision, p, revokes);
    } else {
        accounts_delete_grants(t->accounts, role.name, t->records);
        auth_records_put_role(t->records, &role);
    }
    mem_free(role.permissions);
    return !revokes || role.n_permissions < t->role->n_permissions;
}

static enum etcd_error
role_grant_permission(struct task *t)
{
    if (t->request->permission == NULL)
        return ETCD_PERMISSION_NOT_GIVEN;
    if (!auth_range_is_valid(t->request->permission))
        return ETCD_INVALID_AUTH_MANAGEMENT;
    if (t->role == NULL)
        return ETCD_ROLE_NOT_FOUND;
    change_role(t, false);
    return next_revision_if_room(t);
}

static enum etcd_error
role_revoke_permission(struct task *t)
{
    if (t->role == NULL)
        return ETCD_ROLE_NOT_FOUND;
    return change_role(t, true) ? next_revision(t) : ETCD_PERMISSION_NOT_GRANTED;
}

/* --- quotas ------------------------------------------------------------------------- */

static enum etcd_error
check_subject(const struct accounts *a, const struct quota *q)
{
    if (q->subject == QUOTA_PREFIX)
        return ETCD_OK;
    if (slice_equal(q->name, ROOT))
        return ETCD_ROOT_QUOTA;
    if (q->subject == QUOTA_USER)
        return accounts_find_user(a, q->name) != ACCOUNT_NONE ? ETCD_OK
                                                              : ETCD_USER_NOT_FOUND;
    return accounts_find_role(a, q->name) != ACCOUNT_NONE ? ETCD_OK : ETCD_ROLE_NOT_FOUND;
}

static bool
names_subject(const struct quota *q)
{
    return q != NULL && q->subject < QUOTA_SUBJECTS;
}

/* The auth revision stays, because a new one would end every JWT. */
static enum etcd_error
quota_set(struct task *t)
{
    const struct quota *wanted = t->request->quota, *found;
    struct quota old, new;
    enum etcd_error error;

    if (!names_subject(wanted))
        return ETCD_INVALID_QUOTA;
    found = accounts_find_quota(t->accounts, wanted->subject, wanted->name);
    old = new =
        found != NULL ? *found : quota_without_limits(wanted->subject, wanted->name);
    for (unsigned i = 0; i < QUOTA_LIMITS; i++)
        if (wanted->limit[i] != QUOTA_UNCHANGED)
            new.limit[i] = wanted->limit[i];
    error = quota_is_valid(&new) ? check_subject(t->accounts, &new) : ETCD_INVALID_QUOTA;
    if (error != ETCD_OK || memcmp(old.limit, new.limit, sizeof old.limit) == 0)
        return error;
    if (found == NULL && accounts_bytes(t->accounts) >= ACCOUNTS_BYTES_MAX)
        return ETCD_ACCOUNTS_FULL;
    auth_records_put_quota(t->records, &new);
    return ETCD_OK;
}

static enum etcd_error
quota_remove(struct task *t)
{
    const struct quota *q = t->request->quota;

    if (!names_subject(q))
        return ETCD_INVALID_QUOTA;
    return delete_quota(t, q->subject, q->name) ? ETCD_OK : ETCD_QUOTA_NOT_FOUND;
}

/* --- dispatch ----------------------------------------------------------------------- */

enum etcd_error
accounts_evaluate(const struct accounts *a, const struct accounts_request *request,
                  struct env *env, struct chain *response, struct auth_records *records)
{
    static enum etcd_error (*const operations[])(struct task *) = {
        [ACCOUNTS_STATUS] = status,
        [ACCOUNTS_USER_GET] = user_get,
        [ACCOUNTS_USER_LIST] = user_list,
        [ACCOUNTS_ROLE_GET] = role_get,
        [ACCOUNTS_ROLE_LIST] = role_list,
        [ACCOUNTS_ENABLE] = enable,
        [ACCOUNTS_DISABLE] = disable,
        [ACCOUNTS_USER_ADD] = user_add,
        [ACCOUNTS_USER_DELETE] = user_delete,
        [ACCOUNTS_USER_CHANGE_PASSWORD] = user_change_password,
        [ACCOUNTS_USER_RESET_PASSWORD] = user_reset_password,
        [ACCOUNTS_USER_GRANT_ROLE] = user_grant_role,
        [ACCOUNTS_USER_REVOKE_ROLE] = user_revoke_role,
        [ACCOUNTS_REVOKE_TOKENS] = revoke_tokens,
        [ACCOUNTS_UNDO_REVOCATION] = undo_revocation,
        [ACCOUNTS_ROLE_ADD] = role_add,
        [ACCOUNTS_ROLE_DELETE] = role_delete,
        [ACCOUNTS_ROLE_GRANT_PERMISSION] = role_grant_permission,
        [ACCOUNTS_ROLE_REVOKE_PERMISSION] = role_revoke_permission,
        [ACCOUNTS_QUOTA_SET] = quota_set,
        [ACCOUNTS_QUOTA_REMOVE] = quota_remove,
    };
    struct task t = {
        .accounts = a,
        .request = request,
        .user = accounts_user(a, accounts_find_user(a, request->user)),
        .role = accounts_role(a, accounts_find_role(a, request->role)),
        .state = *accounts_state(a),
        .env = env,
        .response = response,
        .records = records,
    };

    if (accounts_request_adds_signer(request))
        return signers_add(a, request->password_hash, records);
    return operations[request->op](&t);
}

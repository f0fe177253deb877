/*
 * load_accounts.c - turns etcd's users and roles into t4's records.
 *
 * The file is untrusted, and the server keeps all accounts in memory, so both their size
 * and their number are limited.  Errors identify a record by its position, because a
 * damaged name could contain part of a password hash.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/accounts/accounts.h"
#include "data/snapshot/restore_int.h"
#include "data/snapshot/schema.h"

/* Twice the server's limit, because etcd's encoding is larger than ours. */
#define BYTES_MAX (2 * ACCOUNTS_BYTES_MAX)
#define ITEMS_MAX 1000000u /* users, roles, grants and permissions together */
#define AUTH_REVISION_MAX (UINT64_C(1) << 62)

struct reading {
    struct snapshot_file *file;
    struct loaded_accounts *out;
    size_t bytes, items;
    struct buffer list;       /* the current user's roles, or role's permissions */
    struct t4_slice previous; /* the last role name in that list */
    bool has_root;
};

/* --- records ------------------------------------------------------------------------ */

static bool
add_permission(void *arg, struct t4_slice message)
{
    struct reading *r = arg;
    struct auth_permission p = {0};
    int64_t type = 0;
    const struct field fields[] = {
        {.number = &type}, {.bytes = &p.key}, {.bytes = &p.range_end}};

    if (++r->items > ITEMS_MAX || !FIELDS_DECODE(message, fields))
        return false;
    p.type = (int32_t)type;
    buffer_append(&r->list, &p, sizeof p);
    return true;
}

static bool
add_role(struct reading *r, struct t4_slice name, struct t4_slice message)
{
    struct auth_role role = {0};
    const struct field fields[] = {{.bytes = &role.name},
                                   {.each = add_permission, .arg = r}};

    if (!FIELDS_DECODE(message, fields) || !slice_equal(role.name, name))
        return false;
    role.permissions = (void *)r->list.data;
    role.n_permissions = r->list.len / sizeof *role.permissions;
    for (size_t i = 1; i < role.n_permissions; i++)
        if (slice_compare(role.permissions[i - 1].key, role.permissions[i].key) > 0)
            return false;
    auth_records_put_role(&r->out->roles, &role);
    return true;
}

/* etcd keeps a user's roles sorted.  A repeated role would multiply its permissions. */
static bool
add_grant(void *arg, struct t4_slice role)
{
    struct reading *r = arg;

    if (++r->items > ITEMS_MAX || slice_compare(r->previous, role) >= 0)
        return false;
    r->previous = role;
    buffer_append(&r->list, &role, sizeof role);
    return true;
}

static bool
add_user(struct reading *r, struct t4_slice name, struct t4_slice message)
{
    struct t4_slice options = slice_str(""), root = slice_str("root");
    struct auth_user user = {0};
    int64_t no_password = 0;
    const struct field option_fields[] = {{.number = &no_password}};
    const struct field fields[] = {{.bytes = &user.name},
                                   {.bytes = &user.password_hash},
                                   {.each = add_grant, .arg = r},
                                   {.bytes = &options}};

    r->previous = slice_str("");
    if (!FIELDS_DECODE(message, fields) || !FIELDS_DECODE(options, option_fields) ||
        !slice_equal(user.name, name))
        return false;
    user.no_password = no_password != 0;
    user.roles = (void *)r->list.data;
    user.n_roles = r->list.len / sizeof *user.roles;
    r->has_root |= slice_equal(name, root) && auth_user_has_role(&user, root);
    auth_records_put_user(&r->out->users, &user);
    return true;
}

static bool
add_quota(struct reading *r, struct t4_slice key, struct t4_slice value)
{
    struct quota quota;

    if (!quota_decode(key, &value, &quota))
        return false;
    r->bytes += key.len;
    auth_records_put_quota(&r->out->quotas, &quota);
    return true;
}

static bool
add_revocation(struct reading *r, struct t4_slice name, struct t4_slice value)
{
    uint64_t time_ms;

    if (!auth_revocation_decode(value, &time_ms))
        return false;
    r->bytes += name.len;
    auth_records_put_revocation(&r->out->revocations, name, time_ms);
    return true;
}

/* --- buckets ------------------------------------------------------------------------ */

static t4_status
too_large(struct error *error)
{
    error_set(error, T4_E_INVALID,
              "its users and roles exceed t4's limits: %u bytes per name, %u MiB in "
              "total, and %u users, roles, grants and permissions",
              ACCOUNT_NAME_MAX, BYTES_MAX >> 20, ITEMS_MAX);
    return error_hint(error, "delete the excess in etcd and save another snapshot");
}

static t4_status
read_bucket(struct reading *r, const char *bucket,
            bool (*add)(struct reading *, struct t4_slice, struct t4_slice),
            struct error *error)
{
    t4_status status = bolt_reader_bucket(r->file->reader, bucket, error);

    for (size_t position = 1; status == T4_OK; position++) {
        struct t4_slice name, message;
        bool added;

        status = bolt_reader_next(r->file->reader, &name, &message, error);
        if (status != T4_OK)
            break;
        r->bytes += message.len;
        if ((name.len > ACCOUNT_NAME_MAX && add != add_quota) || r->bytes > BYTES_MAX)
            return too_large(error);
        buffer_clear(&r->list);
        added = name.len > 0 && add(r, name, message);
        if (++r->items > ITEMS_MAX)
            return too_large(error);
        if (!added)
            return error_set(error, T4_E_CORRUPT,
                             "record %zu in the bucket %s is damaged", position, bucket);
    }
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Reads a big-endian number from the bucket `auth`.  A missing one is 0. */
static t4_status
read_number(struct snapshot_file *f, const char *key, size_t bytes, uint64_t max,
            uint64_t *out, struct error *error)
{
    struct buffer value = {0};
    t4_status status = snapshot_find(f, BUCKET_AUTH, key, &value, error);

    *out = 0;
    for (size_t i = 0; i < value.len && i < bytes; i++)
        *out = *out << 8 | value.data[i];
    if (status == T4_OK && (value.len != bytes || *out > max))
        status = error_set(error, T4_E_CORRUPT, "%s in the bucket %s is damaged", key,
                           BUCKET_AUTH);
    buffer_free(&value);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
read_state(struct snapshot_file *f, struct auth_state *state, struct error *error)
{
    uint64_t enabled, revision = 0;
    t4_status status = read_number(f, AUTH_ENABLED, 1, 1, &enabled, error);

    if (status == T4_OK)
        status = read_number(f, AUTH_REVISION, 8, AUTH_REVISION_MAX, &revision, error);
    state->enabled = enabled != 0;
    state->revision = revision > 0 ? revision : 1;
    /* A snapshot does not say when each password changed, so no older JWT may work. */
    state->tokens_since = state->revision;
    return status;
}

t4_status
loaded_accounts_read(struct snapshot_file *f, struct loaded_accounts *out,
                     struct error *error)
{
    struct reading r = {.file = f, .out = out};
    t4_status status = read_state(f, &out->state, error);

    if (status == T4_OK)
        status = read_bucket(&r, BUCKET_AUTH_ROLES, add_role, error);
    if (status == T4_OK)
        status = read_bucket(&r, BUCKET_AUTH_USERS, add_user, error);
    if (status == T4_OK)
        status = read_bucket(&r, BUCKET_QUOTAS, add_quota, error);
    if (status == T4_OK)
        status = read_bucket(&r, BUCKET_REVOCATIONS, add_revocation, error);
    buffer_free(&r.list);
    if (status == T4_OK && out->state.enabled && !r.has_root)
        return error_set(error, T4_E_CORRUPT,
                         "it has authentication enabled, but no user root with the "
                         "role root");
    return status;
}

/* --- the result --------------------------------------------------------------------- */

bool
loaded_accounts_exist(const struct loaded_accounts *a)
{
    return a->state.revision > 1 || a->users.n > 0 || a->roles.n > 0 || a->quotas.n > 0 ||
           a->revocations.n > 0;
}

void
loaded_accounts_replace(struct loaded_accounts *a, const struct t4_slice *root_hash)
{
    struct t4_slice root = slice_str("root");
    struct auth_role role = {.name = root};
    struct auth_user user = {.name = root, .roles = &root, .n_roles = 1};

    loaded_accounts_free(a);
    *a = (struct loaded_accounts){.state.revision = 1};
    if (root_hash == NULL)
        return;
    a->state.enabled = true;
    user.password_hash = *root_hash;
    user.no_password = root_hash->len == 0;
    auth_records_put_role(&a->roles, &role);
    auth_records_put_user(&a->users, &user);
}

void
loaded_accounts_set_key(struct loaded_accounts *a, const uint8_t key[TOKEN_KEY_BYTES])
{
    memcpy(a->state.token_key, key, TOKEN_KEY_BYTES);
    auth_records_put_state(&a->state_record, &a->state);
}

const struct mutation *
loaded_accounts_next(struct loaded_accounts *a)
{
    const struct auth_records *in_key_order[] = {&a->quotas, &a->revocations, &a->roles,
                                                 &a->state_record, &a->users};
    size_t at = a->next++;

    for (size_t i = 0; i < sizeof in_key_order / sizeof in_key_order[0]; i++) {
        if (at < in_key_order[i]->n)
            return &in_key_order[i]->at[at];
        at -= in_key_order[i]->n;
    }
    return NULL;
}

void
loaded_accounts_free(struct loaded_accounts *a)
{
    auth_records_free(&a->quotas);
    auth_records_free(&a->revocations);
    auth_records_free(&a->roles);
    auth_records_free(&a->state_record);
    auth_records_free(&a->users);
}

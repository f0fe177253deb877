/*
 * accounts.c - sorted tables, copied on write.  Copies share their decoded records,
 * so a change costs one pointer for each of them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/accounts/accounts.h"

#include <stdatomic.h>

#include "base/array.h"
#include "base/hash.h"
#include "base/memory.h"
#include "data/accounts/inherit.h"
#include "data/accounts/revocations.h"
#include "data/accounts/signers.h"
#include "format/codec/codec.h"

#define ROLE_SET_BUCKETS 256u

/* A decoded record: a user, a role or a quota. */
struct account {
    _Atomic uint32_t references;
    struct t4_slice name;
    struct auth_user user;
    struct auth_role role;
    bool revokes; /* a grant takes its permission away */
    uint64_t revoked_ms;
    struct quota quota;
    struct account *source[2]; /* if it is derived: those that have its bytes; or NULL */
    size_t size;               /* of the record's key and value */
    uint8_t bytes[];           /* both; all slices point into them */
};

struct row {
    struct account *account;
    struct t4_rights *_Atomic rights; /* of a user; NULL: not opened yet */
};

struct table {
    struct row *row; /* sorted by name */
    size_t n, bytes;
};

/* The rights of all foreign identities with these roles. */
struct role_set {
    struct role_set *next;
    struct t4_rights *rights;
    struct auth_user user;   /* has no name */
    struct t4_slice roles[]; /* their bytes follow */
};

struct accounts {
    _Atomic uint32_t references;
    uint64_t serial;
    struct auth_state state;
    struct table users, roles, revocations, quotas[QUOTA_SUBJECTS];
    struct table grants;  /* `roles` already includes their permissions */
    struct table signers; /* one row at most */
    const struct t4_auth_ops *_Atomic ops; /* NULL: no rights were opened */
    struct role_set *_Atomic role_sets[ROLE_SET_BUCKETS]; /* the lists only grow */
    _Atomic uint32_t n_role_sets;
};

static _Atomic uint64_t last_serial;

/* --- tables ------------------------------------------------------------------------- */

static void
account_unref(struct account *account)
{
    if (account == NULL || --account->references > 0)
        return;
    account_unref(account->source[0]);
    account_unref(account->source[1]);
    mem_free(account->user.roles);
    mem_free(account->role.permissions);
    mem_free(account);
}

/* Returns the first row whose name is not below `name`. */
static size_t
table_seek(const struct table *t, struct t4_slice name)
{
    return partition_point(i, t->n, slice_compare(t->row[i].account->name, name) < 0);
}

static size_t
table_find(const struct table *t, struct t4_slice name)
{
    size_t i = table_seek(t, name);

    return i < t->n && slice_equal(t->row[i].account->name, name) ? i : ACCOUNT_NONE;
}

static void
table_remove(struct table *t, struct t4_slice name)
{
    size_t i = table_find(t, name);

    if (i == ACCOUNT_NONE)
        return;
    t->bytes -= t->row[i].account->size;
    account_unref(t->row[i].account);
    t->n--;
    memmove(&t->row[i], &t->row[i + 1], (t->n - i) * sizeof *t->row);
}

static void
table_put(struct table *t, struct account *account)
{
    size_t i = table_find(t, account->name);

    if (i != ACCOUNT_NONE) {
        t->bytes -= t->row[i].account->size;
        account_unref(t->row[i].account);
    } else {
        i = table_seek(t, account->name);
        t->row = mem_realloc(t->row, (t->n + 1) * sizeof *t->row);
        memmove(&t->row[i + 1], &t->row[i], (t->n - i) * sizeof *t->row);
        t->n++;
    }
    t->row[i] = (struct row){.account = account};
    t->bytes += account->size;
}

static struct table
table_copy(const struct table *t)
{
    struct table copy = {mem_zalloc((t->n + 1) * sizeof *t->row), t->n, t->bytes};

    for (size_t i = 0; i < t->n; i++) {
        copy.row[i].account = t->row[i].account;
        copy.row[i].account->references++;
    }
    return copy;
}

static void
table_free(struct table *t)
{
    for (size_t i = 0; i < t->n; i++)
        account_unref(t->row[i].account);
    mem_free(t->row);
}

/* --- lifetime ----------------------------------------------------------------------- */

struct accounts *
accounts_new(void)
{
    struct accounts *a = mem_zalloc(sizeof *a);

    a->references = 1;
    a->serial = ++last_serial;
    a->state.revision = 1;
    return a;
}

struct accounts *
accounts_ref(struct accounts *a)
{
    a->references++;
    return a;
}

void
accounts_unref(struct accounts *a)
{
    if (a == NULL || --a->references > 0)
        return;
    for (size_t i = 0; i < a->users.n; i++)
        if (a->users.row[i].rights != NULL)
            a->ops->rights_close(a->users.row[i].rights);
    for (size_t i = 0; a->n_role_sets > 0 && i < ROLE_SET_BUCKETS; i++) {
        for (struct role_set *set = a->role_sets[i], *next; set != NULL; set = next) {
            next = set->next;
            a->ops->rights_close(set->rights);
            mem_free(set);
        }
    }
    table_free(&a->users);
    table_free(&a->roles);
    table_free(&a->grants);
    table_free(&a->revocations);
    table_free(&a->signers);
    for (unsigned i = 0; i < QUOTA_SUBJECTS; i++)
        table_free(&a->quotas[i]);
    mem_free(a);
}

/* --- changes ------------------------------------------------------------------------ */

/* Returns the same content with no other reference and no open rights. */
static struct accounts *
make_private(struct accounts *a)
{
    struct accounts *copy;

    if (a->references == 1 && a->ops == NULL)
        return a;
    copy = accounts_new();
    copy->state = a->state;
    copy->users = table_copy(&a->users);
    copy->roles = table_copy(&a->roles);
    copy->grants = table_copy(&a->grants);
    copy->revocations = table_copy(&a->revocations);
    copy->signers = table_copy(&a->signers);
    for (unsigned i = 0; i < QUOTA_SUBJECTS; i++)
        copy->quotas[i] = table_copy(&a->quotas[i]);
    accounts_unref(a);
    return copy;
}

static bool
decode(const struct accounts *a, const struct table *t, struct account *account,
       struct t4_slice key, struct t4_slice value)
{
    if (t == &a->users)
        return auth_user_decode(account->name, value, &account->user);
    if (t == &a->roles)
        return auth_role_decode(account->name, value, &account->role);
    if (t == &a->grants)
        return auth_grant_decode(account->name, value, &account->role, &account->revokes);
    if (t == &a->revocations)
        return auth_revocation_decode(value, &account->revoked_ms);
    if (t == &a->signers)
        return signer_record_is_valid(value);
    return quota_decode(key, &value, &account->quota);
}

static bool
apply_account(struct accounts *a, struct table *t, size_t prefix, struct t4_slice key,
              const struct t4_slice *value)
{
    struct account *account;
    struct t4_slice copy;

    if (value == NULL) {
        table_remove(t, slice_of(key.data + prefix, key.len - prefix));
        return true;
    }
    if (value->len == 0)
        return false;
    account = mem_zalloc(sizeof *account + key.len + value->len);
    account->references = 1;
    account->size = key.len + value->len;
    memcpy(account->bytes, key.data, key.len);
    memcpy(account->bytes + key.len, value->data, value->len);
    account->name = slice_of(account->bytes + prefix, key.len - prefix);
    copy = slice_of(account->bytes + key.len, value->len);
    if (!decode(a, t, account, slice_of(account->bytes, key.len), copy)) {
        account_unref(account);
        return false;
    }
    table_put(t, account);
    return true;
}

/* Finds the rows of a role's grants, which are in the order in which they were made. */
static size_t
grants_of(const struct accounts *a, struct t4_slice role, size_t *first)
{
    struct buffer prefix = {0};
    size_t end;

    buffer_append_counted(&prefix, role);
    end = *first = table_seek(&a->grants, buffer_slice(&prefix));
    while (end < a->grants.n && slice_equal(a->grants.row[end].account->role.name, role))
        end++;
    buffer_free(&prefix);
    return end - *first;
}

/* Adds n grants to their role.  Records are read in the order of their keys, so it may come later. */
static void
add_grants(struct accounts *a, size_t first, size_t n)
{
    const struct auth_role *old =
        accounts_role(a, accounts_find_role(a, a->grants.row[first].account->role.name));
    struct auth_records merged = {0};
    struct auth_role role;

    if (old == NULL)
        return;
    role = *old;
    role.permissions = mem_alloc((old->n_permissions + n) * sizeof *role.permissions);
    for (size_t i = 0; i < old->n_permissions; i++)
        role.permissions[i] = old->permissions[i];
    for (size_t i = first; i < first + n; i++) {
        const struct account *grant = a->grants.row[i].account;

        (grant->revokes ? auth_role_revoke : auth_role_grant)(&role,
                                                              grant->role.permissions);
    }
    auth_records_put_role(&merged, &role);
    apply_account(a, &a->roles, strlen(ACCOUNTS_ROLE_PREFIX), merged.at->key,
                  &merged.at->value);
    auth_records_free(&merged);
    mem_free(role.permissions);
}

static bool
apply_role(struct accounts *a, struct t4_slice key, const struct t4_slice *value)
{
    size_t skip = strlen(ACCOUNTS_ROLE_PREFIX), first;
    size_t n = grants_of(a, slice_of(key.data + skip, key.len - skip), &first);

    if (!apply_account(a, &a->roles, skip, key, value))
        return false;
    if (n > 0)
        add_grants(a, first, n);
    return true;
}

/* A deletion leaves the role alone, because the role's own record follows it. */
static bool
apply_grant(struct accounts *a, struct t4_slice key, const struct t4_slice *value)
{
    size_t skip = strlen(ACCOUNTS_GRANT_PREFIX), known = a->grants.n;

    if (!apply_account(a, &a->grants, skip, key, value))
        return false;
    if (a->grants.n > known)
        add_grants(a, table_find(&a->grants, slice_of(key.data + skip, key.len - skip)),
                   1);
    return true;
}

size_t
accounts_n_grants(const struct accounts *a, struct t4_slice role)
{
    size_t first;

    return grants_of(a, role, &first);
}

void
accounts_delete_grants(const struct accounts *a, struct t4_slice role,
                       struct auth_records *out)
{
    for (size_t i, n = grants_of(a, role, &i); n > 0; i++, n--)
        auth_records_delete(out, ACCOUNTS_GRANT_PREFIX, a->grants.row[i].account->name);
}

bool
accounts_apply(struct accounts **a, struct t4_slice key, const struct t4_slice *value)
{
    struct t4_slice users = slice_str(ACCOUNTS_USER_PREFIX);
    struct t4_slice roles = slice_str(ACCOUNTS_ROLE_PREFIX);
    struct t4_slice revoked = slice_str(ACCOUNTS_REVOKED_PREFIX);
    struct accounts *own;
    struct quota q;

    if (slice_has_prefix(key, slice_str(ACCOUNTS_INHERITED_PREFIX)))
        return true; /* a branch's host reads these from the store */
    *a = own = make_private(*a);
    own->serial = ++last_serial;
    if (slice_has_prefix(key, users))
        return apply_account(own, &own->users, users.len, key, value);
    if (slice_has_prefix(key, roles))
        return apply_role(own, key, value);
    if (slice_has_prefix(key, slice_str(ACCOUNTS_GRANT_PREFIX)))
        return apply_grant(own, key, value);
    if (slice_has_prefix(key, revoked))
        return apply_account(own, &own->revocations, revoked.len, key, value);
    if (slice_equal(key, slice_str(ACCOUNTS_SIGNERS_KEY)))
        return apply_account(own, &own->signers, key.len, key, value);
    if (quota_decode(key, NULL, &q))
        return apply_account(own, &own->quotas[q.subject], key.len - q.name.len, key,
                             value);
    return slice_equal(key, slice_str(ACCOUNTS_STATE_KEY)) && value != NULL &&
           auth_state_decode(*value, &own->state);
}

/* --- reading ------------------------------------------------------------------------ */

uint64_t
accounts_serial(const struct accounts *a)
{
    return a->serial;
}

const struct auth_state *
accounts_state(const struct accounts *a)
{
    return &a->state;
}

size_t
accounts_bytes(const struct accounts *a)
{
    size_t bytes =
        a->users.bytes + a->roles.bytes + a->revocations.bytes + a->grants.bytes;

    for (unsigned i = 0; i < QUOTA_SUBJECTS; i++)
        bytes += a->quotas[i].bytes;
    return bytes;
}

size_t
accounts_n_users(const struct accounts *a)
{
    return a->users.n;
}

size_t
accounts_n_roles(const struct accounts *a)
{
    return a->roles.n;
}

size_t
accounts_find_user(const struct accounts *a, struct t4_slice name)
{
    return table_find(&a->users, name);
}

size_t
accounts_find_role(const struct accounts *a, struct t4_slice name)
{
    return table_find(&a->roles, name);
}

const struct auth_user *
accounts_user(const struct accounts *a, size_t number)
{
    return number < a->users.n ? &a->users.row[number].account->user : NULL;
}

const struct auth_role *
accounts_role(const struct accounts *a, size_t number)
{
    return number < a->roles.n ? &a->roles.row[number].account->role : NULL;
}

uint64_t
accounts_revoked_ms(const struct accounts *a, struct t4_slice name)
{
    size_t i = table_find(&a->revocations, name);

    return i != ACCOUNT_NONE ? a->revocations.row[i].account->revoked_ms : 0;
}

size_t
accounts_n_revoked(const struct accounts *a)
{
    return a->revocations.n;
}

struct t4_slice
accounts_revoked_name(const struct accounts *a, size_t number)
{
    return a->revocations.row[number].account->name;
}

struct t4_slice
accounts_signer_record(const struct accounts *a)
{
    const struct account *record = a->signers.n > 0 ? a->signers.row[0].account : NULL;
    size_t key = strlen(ACCOUNTS_SIGNERS_KEY);

    return record != NULL ? slice_of(record->bytes + key, record->size - key)
                          : slice_str("");
}

bool
auth_user_has_role(const struct auth_user *user, struct t4_slice role)
{
    for (size_t i = 0; i < user->n_roles; i++)
        if (slice_equal(user->roles[i], role))
            return true;
    return false;
}

bool
auth_range_is_valid(const struct auth_permission *p)
{
    return p->key.len > 0 &&
           (p->range_end.len == 0 || slice_equal(p->range_end, slice_of("", 1)) ||
            slice_compare(p->key, p->range_end) < 0);
}

/* Returns the first permission whose key is not below `key`. */
static size_t
seek_permission(const struct auth_role *role, struct t4_slice key)
{
    return partition_point(i, role->n_permissions,
                           slice_compare(role->permissions[i].key, key) < 0);
}

/* Like etcd, this replaces a permission only if it is the first one with its key. */
void
auth_role_grant(struct auth_role *role, const struct auth_permission *p)
{
    struct auth_permission *at = role->permissions + seek_permission(role, p->key);
    struct auth_permission *end = role->permissions + role->n_permissions;

    /* A function may have the name of a key; neither permission replaces the other. */
    while (at < end && slice_equal(at->key, p->key) &&
           (at->type == PERMISSION_CALL) != (p->type == PERMISSION_CALL))
        at++;
    if (at == end || !slice_equal(at->key, p->key) ||
        !slice_equal(at->range_end, p->range_end)) {
        while (at < end && slice_equal(at->key, p->key))
            at++;
        memmove(at + 1, at, (size_t)(end - at) * sizeof *at);
        role->n_permissions++;
    }
    *at = *p;
}

void
auth_role_revoke(struct auth_role *role, const struct auth_permission *p)
{
    struct auth_permission *at = role->permissions + seek_permission(role, p->key);
    struct auth_permission *end = role->permissions + role->n_permissions;

    while (at < end && slice_equal(at->key, p->key)) {
        if (slice_equal(at->range_end, p->range_end))
            memmove(at, at + 1, (size_t)(--end - at) * sizeof *at);
        else
            at++;
    }
    role->n_permissions = (size_t)(end - role->permissions);
}

/* --- inheritance -------------------------------------------------------------------- */

static struct account *
account_named(const struct table *t, struct t4_slice name)
{
    size_t i = table_find(t, name);

    return i != ACCOUNT_NONE ? t->row[i].account : NULL;
}

/* Usually nothing was taken away, and then the result is `own` itself. */
static struct accounts *
edit(struct accounts **result)
{
    return *result = make_private(*result);
}

static struct account *
derive(struct account *own, struct account *parent)
{
    struct account *d = mem_zalloc(sizeof *d);

    d->references = 1;
    d->name = own->name;
    d->size = own->size;
    d->source[0] = own;
    d->source[1] = parent;
    own->references++;
    parent->references++;
    return d;
}

/*
 * Auth revisions of different databases cannot be compared.  So a parent's change counts in the
 * upper half, which puts it above every token that was issued here before.
 */
static uint64_t
raised_by_parent(uint64_t own, uint64_t parents)
{
    return own + (((parents >> 32) + (parents & UINT32_MAX) + 1) << 32);
}

static bool
has_same_password(const struct auth_user *user, const struct auth_user *then)
{
    return slice_equal(user->password_hash, then->password_hash) ||
           (then->password_hash.len == SHA256_BYTES &&
            sha256_is(user->password_hash, then->password_hash.data));
}

/* `parent` holds the bytes of `now`. */
static void
inherit_user(struct accounts **result, struct account *own, const struct auth_user *then,
             const struct auth_user *now, struct account *parent)
{
    struct auth_user user = own->user;
    struct account *derived;

    user.roles = mem_alloc((own->user.n_roles + 1) * sizeof *user.roles);
    user.n_roles = 0;
    for (size_t i = 0; i < own->user.n_roles; i++)
        if (!auth_user_has_role(then, own->user.roles[i]) ||
            auth_user_has_role(now, own->user.roles[i]))
            user.roles[user.n_roles++] = own->user.roles[i];
    if (now->tokens_since != then->tokens_since || !has_same_password(now, then)) {
        user.tokens_since = raised_by_parent(user.tokens_since, now->tokens_since);
        if (has_same_password(&user, then)) {
            user.password_hash = now->password_hash;
            user.no_password = now->no_password;
        }
    } else if (user.n_roles == own->user.n_roles) {
        mem_free(user.roles);
        return;
    }
    derived = derive(own, parent);
    derived->user = user;
    table_put(&edit(result)->users, derived);
}

/*
 * While authentication is off, root may be demoted or deleted.  A branch needs its root, so that
 * keeps its roles.  But a deletion hides whether the password had been replaced, so it ends it.
 */
static void
inherit_given_up_root(struct accounts **result, struct account *own, struct account *then,
                      const struct accounts *parent)
{
    struct account *root = account_named(&parent->users, own->name);
    struct auth_user now = {.no_password = true, .tokens_since = parent->state.revision};

    if (root != NULL)
        now = root->user;
    now.roles = then->user.roles;
    now.n_roles = then->user.n_roles;
    inherit_user(result, own, &then->user, &now, root != NULL ? root : then);
}

static bool
has_given_up_root(const struct accounts *parent)
{
    const struct account *root = account_named(&parent->users, slice_str("root"));

    return !parent->state.enabled &&
           (root == NULL || !auth_user_has_role(&root->user, root->name));
}

enum { MAY_READ = 1, MAY_WRITE = 2, MAY_CALL = 4 };

static unsigned
access_of(const struct auth_permission *p)
{
    switch (p->type) {
    case PERMISSION_READ: return MAY_READ;
    case PERMISSION_WRITE: return MAY_WRITE;
    case PERMISSION_READWRITE: return MAY_READ | MAY_WRITE;
    case PERMISSION_CALL: return MAY_CALL;
    default: return 0;
    }
}

/* What the role allows by permissions with exactly that range. */
static unsigned
access_in(const struct auth_role *role, const struct auth_permission *range)
{
    unsigned access = 0;

    for (size_t low = seek_permission(role, range->key);
         low < role->n_permissions && slice_equal(role->permissions[low].key, range->key);
         low++)
        if (slice_equal(role->permissions[low].range_end, range->range_end))
            access |= access_of(&role->permissions[low]);
    return access;
}

static void
inherit_role(struct accounts **result, struct account *own, const struct auth_role *then,
             struct account *parent)
{
    struct auth_role role = {.name = own->name};
    struct account *derived;
    bool has_lost = false;

    role.permissions =
        mem_alloc((own->role.n_permissions + 1) * sizeof *role.permissions);
    for (size_t i = 0; i < own->role.n_permissions; i++) {
        struct auth_permission p = own->role.permissions[i];
        unsigned lost =
            access_of(&p) & access_in(then, &p) & ~access_in(&parent->role, &p);
        unsigned left = access_of(&p) & ~lost;

        has_lost |= lost != 0;
        if (lost != 0)
            p.type = left == MAY_READ ? PERMISSION_READ : PERMISSION_WRITE;
        if (lost == 0 || left != 0)
            role.permissions[role.n_permissions++] = p;
    }
    if (!has_lost) {
        mem_free(role.permissions);
        return;
    }
    derived = derive(own, parent);
    derived->role = role;
    table_put(&edit(result)->roles, derived);
}

struct accounts *
accounts_new_unknown(void)
{
    struct accounts *a = accounts_new();

    a->state = (struct auth_state){.enabled = true};
    return a;
}

struct accounts *
accounts_inherit(struct accounts *own, const struct accounts *at_fork,
                 const struct accounts *parent)
{
    struct accounts *result = accounts_ref(own);

    if (at_fork == NULL) /* the first change raises the revision, and nothing lowers it */
        at_fork = parent->state.revision == 1 ? parent : own;
    for (size_t i = 0; i < own->users.n; i++) {
        struct account *user = own->users.row[i].account;
        struct account *then = account_named(&at_fork->users, user->name);
        struct account *now = account_named(&parent->users, user->name);

        if (then == NULL)
            continue;
        if (slice_equal(user->name, slice_str("root")) && has_given_up_root(parent))
            inherit_given_up_root(&result, user, then, parent);
        else if (now == NULL)
            table_remove(&edit(&result)->users, user->name);
        else
            inherit_user(&result, user, &then->user, &now->user, now);
    }
    for (size_t i = 0; i < own->roles.n; i++) {
        struct account *role = own->roles.row[i].account;
        struct account *then = account_named(&at_fork->roles, role->name);
        struct account *now = account_named(&parent->roles, role->name);

        if (then != NULL && now == NULL)
            table_remove(&edit(&result)->roles, role->name);
        else if (then != NULL)
            inherit_role(&result, role, &then->role, now);
    }
    for (size_t i = 0; i < parent->revocations.n; i++) {
        struct account *revocation = parent->revocations.row[i].account;

        if (revocation->revoked_ms > accounts_revoked_ms(own, revocation->name)) {
            revocation->references++;
            table_put(&edit(&result)->revocations, revocation);
        }
    }
    return result;
}

/* --- quotas ------------------------------------------------------------------------- */

size_t
accounts_n_quotas(const struct accounts *a)
{
    size_t n = 0;

    for (unsigned i = 0; i < QUOTA_SUBJECTS; i++)
        n += a->quotas[i].n;
    return n;
}

const struct quota *
accounts_quota(const struct accounts *a, size_t number)
{
    for (unsigned i = 0; i < QUOTA_SUBJECTS; number -= a->quotas[i++].n)
        if (number < a->quotas[i].n)
            return &a->quotas[i].row[number].account->quota;
    return NULL;
}

const struct quota *
accounts_find_quota(const struct accounts *a, enum quota_subject subject,
                    struct t4_slice name)
{
    size_t i = table_find(&a->quotas[subject], name);

    return i != ACCOUNT_NONE ? &a->quotas[subject].row[i].account->quota : NULL;
}

struct quota
accounts_quota_of(const struct accounts *a, const struct auth_user *user)
{
    bool has_record = accounts_user(a, accounts_find_user(a, user->name)) == user;
    const struct quota *own =
        has_record ? accounts_find_quota(a, QUOTA_USER, user->name) : NULL;
    struct quota all = quota_without_limits(QUOTA_USER, user->name);

    for (size_t k = 0; k < user->n_roles; k++) {
        const struct quota *q = accounts_find_quota(a, QUOTA_ROLE, user->roles[k]);

        for (unsigned i = 0; q != NULL && i < QUOTA_LIMITS; i++)
            if (q->limit[i] != QUOTA_NONE &&
                (all.limit[i] == QUOTA_NONE || q->limit[i] > all.limit[i]))
                all.limit[i] = q->limit[i];
    }
    for (unsigned i = 0; own != NULL && i < QUOTA_LIMITS; i++)
        if (own->limit[i] != QUOTA_NONE)
            all.limit[i] = own->limit[i];
    return all;
}

/* --- rights ------------------------------------------------------------------------- */

/* Appends a struct t4_permission for each permission of the role, which may be NULL. */
static void
collect_permissions(const struct auth_role *role, struct buffer *out)
{
    static const uint32_t access[] = {
        [PERMISSION_READ] = T4_ACCESS_READ,
        [PERMISSION_WRITE] = T4_ACCESS_WRITE,
        [PERMISSION_READWRITE] = T4_ACCESS_READ | T4_ACCESS_WRITE,
    };

    for (size_t i = 0; role != NULL && i < role->n_permissions; i++) {
        const struct auth_permission *p = &role->permissions[i];
        struct t4_permission one = {.key = p->key, .range_end = p->range_end};

        /* Older etcds stored invalid ranges, which permit nothing there. */
        if ((uint32_t)p->type > PERMISSION_READWRITE || !auth_range_is_valid(p))
            continue;
        one.access = access[p->type];
        buffer_append(out, &one, sizeof one);
    }
}

static struct t4_rights *
open_rights(const struct accounts *a, const struct auth_user *u, void *plugin,
            struct t4_call *call)
{
    struct t4_user user = {
        .size = sizeof user, .name = u->name, .roles = u->roles, .n_roles = u->n_roles};
    struct buffer all = {0};
    struct t4_rights *rights = NULL;
    t4_status status;

    for (size_t i = 0; i < u->n_roles; i++)
        collect_permissions(accounts_role(a, accounts_find_role(a, u->roles[i])), &all);
    user.permissions = (const void *)all.data;
    user.n_permissions = all.len / sizeof *user.permissions;
    status = a->ops->rights_open(plugin, call, &user, &rights);
    buffer_free(&all);
    return status == T4_OK ? rights : NULL;
}

const struct t4_rights *
accounts_rights(struct accounts *a, size_t user, const struct t4_auth_ops *ops,
                void *plugin, struct t4_call *call)
{
    struct row *row = &a->users.row[user];
    struct t4_rights *known = row->rights, *mine;

    if (known != NULL)
        return known;
    a->ops = ops;
    mine = open_rights(a, &row->account->user, plugin, call);
    if (mine == NULL || atomic_compare_exchange_strong(&row->rights, &known, mine))
        return mine;
    ops->rights_close(mine); /* another thread was faster */
    return known;
}

bool
auth_users_have_same_roles(const struct auth_user *a, const struct auth_user *b)
{
    if (a->n_roles != b->n_roles)
        return false;
    for (size_t i = 0; i < a->n_roles; i++)
        if (!slice_equal(a->roles[i], b->roles[i]))
            return false;
    return true;
}

static struct role_set *
role_set_new(const struct t4_slice *roles, size_t n)
{
    struct role_set *set;
    size_t size = sizeof *set;
    uint8_t *at;

    for (size_t i = 0; i < n; i++)
        size += sizeof roles[i] + roles[i].len;
    set = mem_zalloc(size);
    set->user =
        (struct auth_user){.name = slice_str(""), .roles = set->roles, .n_roles = n};
    at = (uint8_t *)(set->roles + n);
    for (size_t i = 0; i < n; i++) {
        set->roles[i] = slice_of(memcpy(at, roles[i].data, roles[i].len), roles[i].len);
        at += roles[i].len;
    }
    return set;
}

const struct t4_rights *
accounts_rights_of_roles(struct accounts *a, const struct auth_user *identity,
                         const struct t4_auth_ops *ops, void *plugin,
                         struct t4_call *call)
{
    struct role_set *_Atomic *bucket;
    struct role_set *set;
    uint64_t hash = 0;

    for (size_t i = 0; i < identity->n_roles; i++)
        hash = hash_bytes(hash, identity->roles[i].data, identity->roles[i].len);
    bucket = &a->role_sets[hash % ROLE_SET_BUCKETS];
    for (set = *bucket; set != NULL; set = set->next)
        if (auth_users_have_same_roles(&set->user, identity))
            return set->rights;
    if (a->n_role_sets >= ACCOUNTS_ROLE_SETS_MAX)
        return NULL;
    a->ops = ops;
    set = role_set_new(identity->roles, identity->n_roles);
    set->rights = open_rights(a, &set->user, plugin, call);
    if (set->rights == NULL) {
        mem_free(set);
        return NULL;
    }
    /* Two threads may add the same set, which is harmless. */
    a->n_role_sets++;
    while (!atomic_compare_exchange_weak(bucket, &set->next, set))
        continue;
    return set->rights;
}

void
auth_generate_password(struct env *env, struct buffer *password)
{
    uint8_t random[18];

    env->random(env->state, random, sizeof random);
    for (size_t i = 0; i < sizeof random; i++)
        buffer_printf(password, "%02x", random[i]);
}

/*
 * draft.c - collects a database, checks it and applies the filters.
 *
 * Versions are sorted on disk twice: by key to check and filter each key's history, then
 * by revision for the writers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/crc32c.h"
#include "base/encode.h"
#include "base/memory.h"
#include "data/accounts/revocations.h"
#include "data/lease/lease.h"
#include "data/script/catalog.h"
#include "data/snapshot/schema.h"
#include "tools/transfer/transfer_int.h"

struct draft *
draft_new(struct transfer *t)
{
    struct draft *d = mem_alloc(sizeof *d);

    *d = (struct draft){.transfer = t,
                        .revision = 1,
                        .auth.revision = 1,
                        .by_key = sort_new(env_posix(), t->options.work_dir, 0),
                        .by_revision = sort_new(env_posix(), t->options.work_dir, 0),
                        .accounts = accounts_new(),
                        .catalog = catalog_new()};
    return d;
}

void
draft_free(struct draft *d)
{
    if (d == NULL)
        return;
    sort_free(d->by_key);
    sort_free(d->by_revision);
    accounts_unref(d->accounts);
    catalog_unref(d->catalog);
    buffer_free(&d->leases);
    buffer_free(&d->key);
    buffer_free(&d->value);
    mem_free(d);
}

/* --- versions ----------------------------------------------------------------------- */

struct t4_slice
newest_first(struct buffer *out, struct t4_slice key, uint64_t stamp)
{
    buffer_clear(out);
    buffer_append_counted(out, key);
    put_u64be(buffer_reserve(out, 8), ~stamp);
    out->len += 8;
    return buffer_slice(out);
}

bool
newest_first_next(struct t4_slice encoded, struct buffer *key, uint64_t *stamp)
{
    struct byte_reader in = reader_of(encoded);
    struct t4_slice found = reader_counted(&in);

    *stamp = ~get_u64be(in.next);
    if (slice_equal(found, buffer_slice(key)))
        return false;
    buffer_assign(key, found);
    return true;
}

static struct t4_slice
pack(struct buffer *out, const struct revisions_record *r)
{
    const int64_t numbers[] = {r->tombstone,       r->is_by_trigger,      r->sub,
                               r->kv.mod_revision, r->kv.create_revision, r->kv.version,
                               r->kv.lease};

    buffer_clear(out);
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++)
        buffer_append_varint(out, (uint64_t)numbers[i]);
    buffer_append_counted(out, r->kv.key);
    buffer_append_counted(out, r->kv.value);
    return buffer_slice(out);
}

static struct revisions_record
unpack(struct t4_slice packed)
{
    struct byte_reader in = reader_of(packed);
    struct revisions_record r = {.tombstone = reader_varint(&in) != 0};

    r.is_by_trigger = reader_varint(&in) != 0;
    r.sub = (uint32_t)reader_varint(&in);
    r.kv.mod_revision = (int64_t)reader_varint(&in);
    r.kv.create_revision = (int64_t)reader_varint(&in);
    r.kv.version = (int64_t)reader_varint(&in);
    r.kv.lease = (int64_t)reader_varint(&in);
    r.kv.key = reader_counted(&in);
    r.kv.value = reader_counted(&in);
    return r;
}

static t4_status
refuse(const struct revisions_record *r, const char *why, struct error *error)
{
    return error_set(error, T4_E_INVALID, "revision %" PRId64 " %s", r->kv.mod_revision,
                     why);
}

static bool
is_selected(const struct draft *d, struct t4_slice key)
{
    const char *prefix = d->transfer->options.filter.prefix;

    return prefix == NULL || slice_has_prefix(key, slice_str(prefix));
}

t4_status
draft_add_version(struct draft *d, const struct revisions_record *r, struct error *error)
{
    const struct key_value *kv = &r->kv;

    if (kv->key.len == 0)
        return refuse(r, "has an empty key", error);
    if (!r->tombstone && (kv->create_revision < 1 ||
                          kv->create_revision > kv->mod_revision || kv->version < 1))
        return refuse(r, "has an impossible create_revision or version", error);
    if (!is_selected(d, kv->key)) {
        d->transfer->omitted[OMIT_PREFIX]++;
        return T4_OK;
    }
    /* A transaction of etcd can both put and delete a key, and its last record counts. */
    newest_first(&d->key, kv->key, (uint64_t)kv->mod_revision);
    put_u64be(buffer_reserve(&d->key, 8), ~(uint64_t)r->sub);
    d->key.len += 8;
    return sort_add(d->by_key, buffer_slice(&d->key), pack(&d->value, r), error);
}

static uint64_t
hash_version(struct t4_slice key, int64_t revision)
{
    return ((uint64_t)crc32c(0, key.data, key.len) * 2 + 1) * (uint64_t)revision;
}

void
draft_expect(struct draft *d, struct t4_slice key, int64_t mod_revision)
{
    if (is_selected(d, key))
        d->unmatched += hash_version(key, mod_revision);
}

/* --- leases, accounts and scripts --------------------------------------------------- */

t4_status
draft_add_lease(struct draft *d, struct lease_record lease, struct error *error)
{
    if (lease.id == 0 || lease.remaining < 1 || lease.remaining > lease.ttl ||
        lease.ttl > LEASE_TTL_MAX)
        return error_set(error, T4_E_INVALID,
                         "lease %" PRIx64 " has an invalid id or TTL",
                         (uint64_t)lease.id);
    buffer_append(&d->leases, &lease, sizeof lease);
    return T4_OK;
}

/* Applies the one record in the list, and frees it. */
static t4_status
add_account(struct draft *d, struct auth_records *list, struct error *error)
{
    bool applied = accounts_apply(&d->accounts, list->at->key, &list->at->value);

    auth_records_free(list);
    if (applied && accounts_bytes(d->accounts) <= 2 * ACCOUNTS_BYTES_MAX)
        return T4_OK;
    return error_set(error, T4_E_INVALID,
                     "the users and roles are invalid or exceed 32 MiB");
}

static t4_status
check_name(struct t4_slice name, size_t found, struct error *error)
{
    if (name.len > 0 && name.len <= ACCOUNT_NAME_MAX && found == ACCOUNT_NONE)
        return T4_OK;
    return error_set(error, T4_E_INVALID,
                     "a user or role name is empty, repeated, or longer than %u bytes",
                     ACCOUNT_NAME_MAX);
}

t4_status
draft_add_user(struct draft *d, struct auth_user user, struct error *error)
{
    struct auth_records list = {0};
    size_t n = user.n_roles;

    if (check_name(user.name, accounts_find_user(d->accounts, user.name), error) != T4_OK)
        return T4_E_INVALID;
    if (n > 1)
        qsort(user.roles, n, sizeof *user.roles, slice_order);
    user.n_roles = 0;
    for (size_t i = 0; i < n; i++)
        if (i + 1 == n || !slice_equal(user.roles[i], user.roles[i + 1]))
            user.roles[user.n_roles++] = user.roles[i];
    if (n > 0 && check_name(user.roles[0], ACCOUNT_NONE, error) != T4_OK)
        return T4_E_INVALID;
    auth_records_put_user(&list, &user);
    return add_account(d, &list, error);
}

static int
compare_permissions(const void *a, const void *b)
{
    const struct auth_permission *x = a, *y = b;

    return slice_compare(x->key, y->key);
}

t4_status
draft_add_role(struct draft *d, struct auth_role role, struct error *error)
{
    struct auth_records list = {0};

    if (check_name(role.name, accounts_find_role(d->accounts, role.name), error) != T4_OK)
        return T4_E_INVALID;
    if (role.n_permissions > 1)
        qsort(role.permissions, role.n_permissions, sizeof *role.permissions,
              compare_permissions);
    auth_records_put_role(&list, &role);
    return add_account(d, &list, error);
}

t4_status
draft_add_quota(struct draft *d, const struct quota *quota, struct error *error)
{
    struct auth_records list = {0};

    if (!quota_is_valid(quota) || !quota_has_limits(quota) ||
        accounts_find_quota(d->accounts, quota->subject, quota->name) != NULL)
        return error_set(error, T4_E_INVALID, "a quota is invalid, empty or repeated");
    auth_records_put_quota(&list, quota);
    return add_account(d, &list, error);
}

t4_status
draft_add_revocation(struct draft *d, struct t4_slice name, uint64_t time_ms,
                     struct error *error)
{
    struct auth_records list = {0};

    if (check_name(name, accounts_revoked_ms(d->accounts, name) > 0 ? 0 : ACCOUNT_NONE,
                   error) != T4_OK)
        return T4_E_INVALID;
    auth_records_put_revocation(&list, name, time_ms);
    return add_account(d, &list, error);
}

t4_status
draft_add_script(struct draft *d, struct t4_slice key, struct t4_slice value,
                 struct error *error)
{
    if (d->catalog->bytes + value.len <= CATALOG_BYTES_MAX &&
        catalog_apply(&d->catalog, key, &value))
        return T4_OK;
    return error_set(error, T4_E_INVALID,
                     "a script is damaged, too large, or from a newer t4");
}

/* --- finishing ---------------------------------------------------------------------- */

static t4_status
finish_accounts(struct draft *d, struct error *error)
{
    struct t4_slice root = slice_str("root");
    size_t user = accounts_find_user(d->accounts, root);
    struct auth_records list = {0};

    if (d->transfer->options.filter.no_users) {
        d->transfer->omitted[OMIT_ACCOUNTS] =
            accounts_n_users(d->accounts) + accounts_n_roles(d->accounts);
        d->transfer->omitted[OMIT_QUOTAS] = accounts_n_quotas(d->accounts);
        d->transfer->omitted[OMIT_REVOCATIONS] = accounts_n_revoked(d->accounts);
        accounts_unref(d->accounts);
        d->accounts = accounts_new();
        return T4_OK;
    }
    if (d->auth.enabled &&
        (user == ACCOUNT_NONE ||
         !auth_user_has_role(accounts_user(d->accounts, user), root))) {
        error_set(error, T4_E_INVALID,
                  "authentication is on, but there is no user root with the role root");
        return error_hint(error, "grant that role in the source, or add --no-users");
    }
    auth_records_put_state(&list, &d->auth);
    return add_account(d, &list, error);
}

static t4_status
finish_leases(struct draft *d, struct snapshot_facts *facts, struct error *error)
{
    facts->lease = (void *)d->leases.data;
    facts->n_leases = d->leases.len / sizeof *facts->lease;
    if (facts->n_leases > 1)
        qsort(d->leases.data, facts->n_leases, sizeof *facts->lease,
              lease_record_compare);
    for (size_t i = 1; i < facts->n_leases; i++)
        if (facts->lease[i].id == facts->lease[i - 1].id)
            return error_set(error, T4_E_INVALID, "lease %" PRIx64 " appears twice",
                             (uint64_t)facts->lease[i].id);
    return T4_OK;
}

static bool
lacks_lease(const struct snapshot_facts *facts, int64_t id)
{
    struct lease_record r = {.id = id};

    return id != 0 &&
           (facts->n_leases == 0 || bsearch(&r, facts->lease, facts->n_leases, sizeof r,
                                            lease_record_compare) == NULL);
}

/* `superseded` is the revision of the key's next version, or INT64_MAX. */
static t4_status
select_version(struct draft *d, struct t4_slice packed, int64_t superseded,
               struct error *error)
{
    struct revisions_record r = unpack(packed);
    struct transfer *t = d->transfer;
    int64_t revision = r.kv.mod_revision;
    bool current = superseded == INT64_MAX && !r.tombstone;

    if (revision > d->revision)
        return refuse(&r, "is above the database's revision", error);
    if (!r.tombstone && revision <= d->indexed_revision &&
        superseded > d->indexed_revision)
        d->unmatched -= hash_version(r.kv.key, revision);
    if (superseded <= d->compacted || (r.tombstone && revision < d->compacted)) {
        t->omitted[OMIT_COMPACTED]++;
        return T4_OK;
    }
    if (t->options.filter.no_history && !current) {
        t->omitted[OMIT_HISTORY]++;
        return T4_OK;
    }
    if (r.kv.key.len > KEY_BYTES_MAX || r.kv.key.len + r.kv.value.len > PAIR_BYTES_MAX) {
        error_set(error, T4_E_INVALID,
                  "revision %" PRId64
                  " has a key above 16 KiB or a value above 64 MiB: %s",
                  r.kv.mod_revision, excerpt_of(r.kv.key).text);
        return error_hint(error, "delete that key in the source, and add --no-history");
    }
    t->omitted[OMIT_ATTACHMENTS] += current && lacks_lease(&t->content.facts, r.kv.lease);
    t->content.n_versions++;
    buffer_clear(&d->key);
    revision_encode(&d->key, revision, r.sub, false);
    return sort_add(d->by_revision, buffer_slice(&d->key), packed, error);
}

static t4_status
finish_versions(struct draft *d, struct error *error)
{
    struct t4_slice encoded, packed;
    struct buffer key = {0};
    uint64_t revision = 0, done = 0;
    uint32_t sub = 0;
    t4_status status = T4_OK;

    while (status == T4_OK &&
           (status = sort_next(d->by_key, &encoded, &packed, error)) == T4_OK) {
        struct revisions_record r = unpack(packed);
        int64_t superseded = (int64_t)revision;

        if (newest_first_next(encoded, &key, &revision))
            superseded = INT64_MAX;
        show_progress(d->transfer, "checking versions", ++done, 0);
        status = r.kv.mod_revision == superseded && r.sub == sub
                     ? refuse(&r, "has the same key twice with the same \"sub\"", error)
                     : select_version(d, packed, superseded, error);
        sub = r.sub;
    }
    buffer_free(&key);
    buffer_clear(&d->key);
    sort_free(d->by_key);
    d->by_key = NULL;
    if (status != T4_E_NOTFOUND)
        return status;
    if (d->unmatched != 0)
        return error_set(error, T4_E_CORRUPT,
                         "the checkpoint's history does not match its list of keys");
    return T4_OK;
}

static t4_status
next_version(void *state, struct revisions_record *r, struct error *error)
{
    struct draft *d = state;
    struct t4_slice position, packed;
    t4_status status = sort_next(d->by_revision, &position, &packed, error);

    if (status != T4_OK)
        return status;
    *r = unpack(packed);
    if (slice_equal(position, buffer_slice(&d->key)))
        return refuse(r, "has two changes with the same \"sub\"", error);
    buffer_assign(&d->key, position);
    if (d->renumbers)
        r->sub = r->kv.mod_revision == d->given_revision ? d->given_sub + 1 : 0;
    d->given_revision = r->kv.mod_revision;
    d->given_sub = r->sub;
    return T4_OK;
}

t4_status
draft_finish(struct draft *d, struct error *error)
{
    struct snapshot_content *c = &d->transfer->content;
    t4_status status = finish_accounts(d, error);

    *c = (struct snapshot_content){
        .revision = d->revision,
        .compacted = d->compacted > 0 ? d->compacted : -1,
        .facts = {.accounts = d->accounts, .catalog = d->catalog},
        .next = next_version,
        .state = d};
    if (d->transfer->options.filter.no_history)
        c->compacted = c->revision;
    if (status == T4_OK)
        status = finish_leases(d, &c->facts, error);
    return status == T4_OK ? finish_versions(d, error) : status;
}

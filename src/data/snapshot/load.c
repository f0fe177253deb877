/*
 * load.c - turns etcd's buckets into the records of a checkpoint.
 *
 * etcd's bucket `key` is sorted by revision, and a checkpoint by key, so versions are
 * sorted on disk.  If the newest version of a key has a lease, there is also an
 * attachment (space l), sorted separately.  Leases, users, roles and the compacted
 * revision go to space s.  Everything in l and s has the stamp of the checkpoint's one entry.
 *
 * A transaction of etcd can put and delete one key, in either order.  A checkpoint has one
 * version per key and revision, so the last record counts, as in data/txn.
 *
 * The file is not trusted: whatever t4 could not store or return is refused, and the
 * report names its revision.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/assert.h"
#include "base/encode.h"
#include "base/env/task.h"
#include "base/memory.h"
#include "data/lease/lease.h"
#include "data/script/catalog.h"
#include "data/snapshot/restore_int.h"
#include "data/snapshot/schema.h"
#include "data/snapshot/snapshot.h"
#include "data/sort/sort.h"
#include "format/entry.h"

/* Ends each key in the sort of versions, so that the last record of a revision comes first. */
constexpr size_t POSITION_BYTES = 8;

enum phase { PHASE_KEYS, PHASE_ATTACHMENTS, PHASE_SYSTEM };

struct load {
    struct snapshot_file *f;
    struct sort *keys, *attachments; /* NULL: only check the file */
    struct lease_record *lease;      /* sorted by id as an unsigned number */
    size_t n_leases, lease_capacity;
    int64_t revision, compacted;
    int64_t saved_revision; /* before any jump */
    uint64_t n_records;
    struct bolt_reader *marks; /* reads the trigger marks in step with the bucket `key` */
    struct t4_slice mark;      /* its current key; empty: no more */
    struct loaded_accounts accounts;
    struct accounts *decoded_accounts; /* only for snapshot_read() */
    struct catalog *catalog;
    size_t next_module_record;

    enum phase phase;
    struct t4_slice ahead_key, ahead_value; /* the next record of `keys`; empty: none */
    struct buffer version_key, version_value;
    struct buffer current; /* internal key of the last version returned */
    bool compacted_given;
    size_t next_lease;
    struct buffer scratch, ikey, key, value; /* for the record being returned */
};

/* --- protobuf ----------------------------------------------------------------------- */

bool
load_decode_key_value(struct t4_slice message, struct key_value *kv)
{
    const struct field fields[] = {
        {.bytes = &kv->key},           {.number = &kv->create_revision},
        {.number = &kv->mod_revision}, {.number = &kv->version},
        {.bytes = &kv->value},         {.number = &kv->lease}};

    *kv = (struct key_value){.version = 0};
    return FIELDS_DECODE(message, fields);
}

static bool
decode_lease(struct t4_slice message, struct lease_record *l)
{
    const struct field fields[] = {
        {.number = &l->id}, {.number = &l->ttl}, {.number = &l->remaining}};

    *l = (struct lease_record){.id = 0};
    if (!FIELDS_DECODE(message, fields))
        return false;
    if (l->remaining <= 0 || l->remaining > l->ttl)
        l->remaining = l->ttl;
    return true;
}

/* --- data besides the keys ---------------------------------------------------------- */

static t4_status
no_bucket(const char *bucket, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "it is a bbolt database, but not one of etcd's: it has no bucket %s",
              bucket);
    return error_hint(error, "use a file from etcdctl snapshot save");
}

/*
 * A compaction that was started but not finished counts, too, because clients were told
 * of it.
 */
static t4_status
read_compacted(struct load *l, const char *name, struct error *error)
{
    struct buffer value = {0};
    t4_status status = snapshot_find(l->f, BUCKET_META, name, &value, error);
    int64_t revision = 0;
    uint64_t sub;
    bool tombstone;

    if (status == T4_OK &&
        !snapshot_revision_decode(buffer_slice(&value), &revision, &sub, &tombstone))
        status = error_set(error, T4_E_CORRUPT, "%s in the bucket %s is damaged", name,
                           BUCKET_META);
    else if (status == T4_OK && revision > l->compacted)
        l->compacted = revision;
    buffer_free(&value);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* etcd 3.7 stores the same as 3.6.  Later versions are unknown. */
static t4_status
check_storage_version(struct t4_slice version, struct error *error)
{
    if (slice_has_prefix(version, slice_str("3.6.")) ||
        slice_has_prefix(version, slice_str("3.7.")))
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "its storage version is %.*s, but this t4 only knows versions up to 3.7",
              version.len < 32 ? (int)version.len : 32, (const char *)version.data);
    return error_hint(error, "use a newer version of t4, or downgrade that etcd to 3.7 "
                             "and save another snapshot");
}

static t4_status
read_meta(struct load *l, struct error *error)
{
    struct buffer version = {0};
    t4_status status = bolt_reader_bucket(l->f->reader, BUCKET_META, error);

    l->compacted = -1;
    if (status == T4_E_NOTFOUND)
        return no_bucket(BUCKET_META, error);
    if (status == T4_OK)
        status = read_compacted(l, META_SCHEDULED_COMPACT, error);
    if (status == T4_OK)
        status = read_compacted(l, META_FINISHED_COMPACT, error);
    if (status == T4_OK)
        status = snapshot_find(l->f, BUCKET_META, META_STORAGE_VERSION, &version, error);
    if (status == T4_OK)
        status = check_storage_version(buffer_slice(&version), error);
    buffer_free(&version);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
read_leases(struct load *l, struct error *error)
{
    struct t4_slice key, value;
    t4_status status = bolt_reader_bucket(l->f->reader, BUCKET_LEASE, error);

    while (status == T4_OK) {
        struct lease_record r;

        status = bolt_reader_next(l->f->reader, &key, &value, error);
        if (status != T4_OK)
            break;
        if (key.len != 8 || !decode_lease(value, &r) || r.id == 0 ||
            (uint64_t)r.id != get_u64be(key.data))
            return error_set(error, T4_E_CORRUPT, "a lease in the bucket %s is damaged",
                             BUCKET_LEASE);
        if (r.ttl < 1 || r.ttl > LEASE_TTL_MAX)
            return error_set(error, T4_E_INVALID,
                             "the lease %016" PRIx64 " has a time to live of %" PRId64
                             " s, which is not valid",
                             (uint64_t)r.id, r.ttl);
        array_make_room(l->lease, l->n_leases, l->lease_capacity);
        l->lease[l->n_leases++] = r;
    }
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

int
lease_record_compare(const void *a, const void *b)
{
    uint64_t x = (uint64_t)((const struct lease_record *)a)->id;
    uint64_t y = (uint64_t)((const struct lease_record *)b)->id;

    return x < y ? -1 : x > y;
}

static bool
lease_exists(const struct load *l, int64_t id)
{
    struct lease_record r = {.id = id};

    return l->n_leases > 0 &&
           bsearch(&r, l->lease, l->n_leases, sizeof r, lease_record_compare) != NULL;
}

/* --- versions ----------------------------------------------------------------------- */

static t4_status
refused(int64_t revision, uint64_t sub, t4_status status, const char *why,
        struct error *error)
{
    return error_set(error, status,
                     "the record of revision %" PRId64 ", %" PRIu64
                     " in the bucket %s %s",
                     revision, sub, BUCKET_KEY, why);
}

static t4_status
check_version(int64_t revision, uint64_t sub, bool tombstone, const struct key_value *kv,
              struct error *error)
{
    if (kv->key.len == 0)
        return refused(revision, sub, T4_E_CORRUPT, "has no key", error);
    if (kv->key.len > KEY_BYTES_MAX || kv->value.len + kv->key.len > PAIR_BYTES_MAX) {
        error_set(error, T4_E_INVALID, "revision %" PRId64 " has %s, the limit of t4: %s",
                  revision,
                  kv->key.len > KEY_BYTES_MAX ? "a key above 16 KiB"
                                              : "a value above 64 MiB",
                  excerpt_of(kv->key).text);
        return error_hint(error, "delete that key in etcd, write any other, and compact "
                                 "to the newest revision");
    }
    if (sub > UINT32_MAX)
        return refused(revision, sub, T4_E_INVALID, "is one of too many changes", error);
    if (!tombstone && (kv->mod_revision != revision || kv->create_revision < 1 ||
                       kv->create_revision > revision || kv->version < 1))
        return refused(revision, sub, T4_E_CORRUPT, "has impossible revisions", error);
    return T4_OK;
}

static void
encode_record(struct load *l, struct t4_slice ikey, const struct version *v)
{
    buffer_clear(&l->key);
    record_key_encode(&l->key, ikey, v->stamp);
    buffer_clear(&l->value);
    record_value_encode(&l->value, buffer_slice(&l->key), v);
}

static t4_status
next_mark(struct load *l, struct error *error)
{
    struct t4_slice value;
    t4_status status = bolt_reader_next(l->marks, &l->mark, &value, error);

    if (status == T4_OK && (l->mark.len != REVISION_BYTES || value.len != 0))
        return error_set(error, T4_E_CORRUPT,
                         "the bucket " BUCKET_TRIGGER_MARKS
                         " is damaged, or from a newer t4");
    if (status != T4_OK)
        l->mark.len = 0;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Goes to the first version and the first mark.  NOTFOUND: the bucket `key` is missing. */
static t4_status
rewind_versions(struct load *l, struct error *error)
{
    struct snapshot_file *f = l->f;
    t4_status status = T4_OK;

    if (l->marks == nullptr)
        status = bolt_reader_open(f->env, f->file, f->bytes, &l->marks, error);
    if (status == T4_OK)
        status = bolt_reader_bucket(l->marks, BUCKET_TRIGGER_MARKS, error);
    if (status == T4_OK)
        status = next_mark(l, error);
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    return bolt_reader_bucket(f->reader, BUCKET_KEY, error);
}

/*
 * Reads the next version.  A record without any value belongs to no key: it only makes
 * etcd count on from its revision.  etcdutl snapshot restore --bump-revision adds one.
 */
static t4_status
read_version(void *state, struct revisions_record *r, struct error *error)
{
    struct load *l = state;
    struct t4_slice key, value;
    int64_t revision;
    uint64_t sub;
    t4_status status;

    do {
        status = bolt_reader_next(l->f->reader, &key, &value, error);
        if (status != T4_OK)
            return status;
        if (!snapshot_revision_decode(key, &revision, &sub, &r->tombstone))
            return error_set(error, T4_E_CORRUPT,
                             "the bucket %s has a malformed key after revision %" PRId64,
                             BUCKET_KEY, l->revision);
        l->revision = revision;
        task_advance(task_current(), TASK_BYTES, key.len + value.len);
    } while (value.len == 0 && !r->tombstone);
    /* If the file has been through etcd, a compaction may have left marks without versions. */
    while (l->mark.len > 0 && slice_compare(l->mark, key) < 0)
        if ((status = next_mark(l, error)) != T4_OK)
            return status;
    r->is_by_trigger = slice_equal(l->mark, key);
    if (!load_decode_key_value(value, &r->kv))
        return refused(revision, sub, T4_E_CORRUPT, "cannot be decoded", error);
    if (r->tombstone)
        r->kv = (struct key_value){.key = r->kv.key, .mod_revision = revision};
    r->sub = (uint32_t)sub;
    return check_version(revision, sub, r->tombstone, &r->kv, error);
}

static t4_status
add_version(struct load *l, const struct revisions_record *r, struct error *error)
{
    struct version v = {.flags = r->tombstone ? VERSION_TOMBSTONE : 0,
                        .stamp = (uint64_t)r->kv.mod_revision,
                        .sub = r->sub,
                        .create_revision = r->kv.create_revision,
                        .version = r->kv.version,
                        .lease = r->kv.lease,
                        .value = r->kv.value};

    l->n_records++;
    if (l->keys == NULL)
        return T4_OK;
    if (r->is_by_trigger && l->f->keeps_marks)
        v.flags |= VERSION_BY_TRIGGER;
    buffer_clear(&l->ikey);
    buffer_append_u8(&l->ikey, SPACE_KEYS);
    buffer_append_slice(&l->ikey, r->kv.key);
    encode_record(l, buffer_slice(&l->ikey), &v);
    put_u64be(buffer_reserve(&l->key, POSITION_BYTES), ~l->n_records);
    l->key.len += POSITION_BYTES;
    return sort_add(l->keys, buffer_slice(&l->key), buffer_slice(&l->value), error);
}

static t4_status
read_keys(struct load *l, struct error *error)
{
    struct revisions_record r = {0};
    t4_status status = rewind_versions(l, error);

    if (status == T4_E_NOTFOUND)
        return no_bucket(BUCKET_KEY, error);
    task_step(task_current(), "reading the snapshot", TASK_BYTES, l->f->bytes);
    while (status == T4_OK && (status = read_version(l, &r, error)) == T4_OK)
        status = add_version(l, &r, error);
    if (l->revision < l->compacted)
        l->revision = l->compacted;
    if (l->revision < 1)
        l->revision = 1; /* nothing was ever written to this database */
    l->saved_revision = l->revision;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Goes above everything that clients may have seen, and marks the past as compacted. */
t4_status
load_jump(struct load *l, uint64_t now_ms, struct error *error)
{
    struct jump j = l->f->jump;
    int64_t next;

    if (j.cause != JUMP_COPY && j.size == 0 && j.above == 0)
        return T4_OK;
    j.known = l->saved_revision;
    j.now_ms = now_ms;
    next = jump_revision(j);
    if (next > REVISION_HIGHEST)
        return error_set(error, T4_E_INVALID,
                         "its revision %" PRId64 " cannot be bumped by %" PRId64
                         ": revisions end at %" PRId64,
                         j.known, next - j.known, REVISION_HIGHEST);
    l->revision = l->compacted = next;
    return T4_OK;
}

static t4_status
read_modules(struct load *l, struct error *error)
{
    t4_status status = bolt_reader_bucket(l->f->reader, BUCKET_SCRIPTS, error);
    struct t4_slice key, value;

    l->catalog = catalog_new();
    while (status == T4_OK &&
           (status = bolt_reader_next(l->f->reader, &key, &value, error)) == T4_OK)
        if (l->catalog->bytes + value.len > CATALOG_BYTES_MAX ||
            l->catalog->n_records >= CATALOG_MODULES_MAX * (MODULE_VERSIONS_MAX + 1) ||
            !catalog_apply(&l->catalog, key, &value))
            return error_set(error, T4_E_CORRUPT,
                             "the bucket " BUCKET_SCRIPTS
                             " is damaged, or from a newer t4");
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
read_all(struct load *l, struct error *error)
{
    t4_status status = read_meta(l, error);

    if (status == T4_OK)
        status = loaded_accounts_read(l->f, &l->accounts, error);
    if (status == T4_OK)
        status = read_modules(l, error);
    if (status == T4_OK)
        status = read_leases(l, error);
    if (status == T4_OK)
        status = read_keys(l, error);
    return status == T4_OK ? load_jump(l, 0, error) : status;
}

t4_status
snapshot_check(struct snapshot_file *f, struct error *error)
{
    struct load *l = mem_zalloc(sizeof *l);
    t4_status status;

    l->f = f;
    status = read_all(l, error);
    load_free(l);
    return status;
}

t4_status
snapshot_read(struct snapshot_file *f, struct snapshot_content *out, struct error *error)
{
    struct load *l = mem_zalloc(sizeof *l);
    const struct mutation *m;
    t4_status status;

    load_free(f->content);
    f->content = l;
    l->f = f;
    status = read_all(l, error);
    if (status != T4_OK)
        return status;
    l->decoded_accounts = accounts_new();
    loaded_accounts_set_key(&l->accounts, (const uint8_t[TOKEN_KEY_BYTES]){0});
    while ((m = loaded_accounts_next(&l->accounts)) != NULL)
        if (!accounts_apply(&l->decoded_accounts, m->key, &m->value))
            return error_set(error, T4_E_CORRUPT, "its users and roles are damaged");
    *out = (struct snapshot_content){.revision = l->revision,
                                     .compacted = l->compacted,
                                     .n_versions = l->n_records,
                                     .facts = {.lease = l->lease,
                                               .n_leases = l->n_leases,
                                               .accounts = l->decoded_accounts,
                                               .catalog = l->catalog},
                                     .next = read_version,
                                     .state = l};
    return rewind_versions(l, error);
}

t4_status
load_new(struct snapshot_file *f, const char *dir, struct load **out, struct error *error)
{
    struct load *l = mem_zalloc(sizeof *l);
    t4_status status;

    *out = NULL;
    l->f = f;
    l->keys = sort_new(f->env, dir, f->sort_memory);
    l->attachments = sort_new(f->env, dir, 0);
    status = read_all(l, error);
    if (status == T4_OK)
        *out = l;
    else
        load_free(l);
    return status;
}

void
load_free(struct load *l)
{
    if (l == NULL)
        return;
    sort_free(l->keys);
    sort_free(l->attachments);
    bolt_reader_close(l->marks);
    mem_free(l->lease);
    loaded_accounts_free(&l->accounts);
    accounts_unref(l->decoded_accounts);
    catalog_unref(l->catalog);
    buffer_free(&l->version_key);
    buffer_free(&l->version_value);
    buffer_free(&l->current);
    buffer_free(&l->scratch);
    buffer_free(&l->ikey);
    buffer_free(&l->key);
    buffer_free(&l->value);
    mem_free(l);
}

void
load_describe(const struct load *l, struct snapshot_restored *out)
{
    *out = (struct snapshot_restored){.revision = l->revision,
                                      .compacted = l->compacted,
                                      .records = l->n_records,
                                      .leases = l->n_leases,
                                      .users = l->accounts.users.n,
                                      .roles = l->accounts.roles.n,
                                      .auth_enabled = l->accounts.state.enabled};
}

struct loaded_accounts *
load_accounts(struct load *l)
{
    return &l->accounts;
}

/* --- output ------------------------------------------------------------------------- */

/*
 * Encodes a version in space l or s, as made by the checkpoint's entry, into l->key,
 * l->value.
 */
static void
encode_beside(struct load *l, struct t4_slice ikey, struct t4_slice value)
{
    encode_record(l, ikey,
                  &(struct version){.stamp = CHECKPOINT_SEED_INDEX, .value = value});
}

static struct version
version_of(struct t4_slice value)
{
    struct version v;
    bool decoded = record_value_decode(value, &v);

    CHECK(decoded); /* we have encoded it, and the sort has checksums */
    return v;
}

/* Called for a key's newest version: if it has a lease, notes the attachment. */
static t4_status
note_attachment(struct load *l, struct t4_slice ikey, struct t4_slice value,
                struct error *error)
{
    struct version v = version_of(value);
    uint8_t id[8];

    if (v.lease == 0 || (v.flags & VERSION_TOMBSTONE) || !lease_exists(l, v.lease))
        return T4_OK;
    put_u64be(id, (uint64_t)v.lease);
    buffer_clear(&l->ikey);
    buffer_append_u8(&l->ikey, SPACE_ATTACHMENTS);
    buffer_append(&l->ikey, id, sizeof id);
    buffer_append(&l->ikey, ikey.data + 1, ikey.len - 1);
    encode_beside(l, buffer_slice(&l->ikey), slice_of(NULL, 0));
    return sort_add(l->attachments, buffer_slice(&l->key), buffer_slice(&l->value),
                    error);
}

static t4_status
read_ahead(struct load *l, struct error *error)
{
    t4_status status = sort_next(l->keys, &l->ahead_key, &l->ahead_value, error);

    l->ahead_key.len = status == T4_OK ? l->ahead_key.len - POSITION_BYTES : 0;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/*
 * Reads all records of the next key and revision, and keeps the last one.  *is_void: the
 * revision has created the key and deleted it again.
 */
static t4_status
merge_records(struct load *l, bool *is_void, struct error *error)
{
    t4_status status = T4_OK;
    bool is_deleted;

    if (l->ahead_key.len == 0)
        return T4_E_NOTFOUND;
    buffer_assign(&l->version_key, l->ahead_key);
    buffer_assign(&l->version_value, l->ahead_value);
    is_deleted = version_of(l->ahead_value).flags & VERSION_TOMBSTONE;
    while (status == T4_OK && slice_equal(l->ahead_key, buffer_slice(&l->version_key))) {
        *is_void = is_deleted && version_of(l->ahead_value).version == 1;
        status = read_ahead(l, error);
    }
    return status;
}

static t4_status
next_version(struct load *l, struct t4_slice *key, struct t4_slice *value,
             struct error *error)
{
    t4_status status = l->version_key.len == 0 ? read_ahead(l, error) : T4_OK;
    struct t4_slice ikey;
    uint64_t stamp;

    for (bool is_void = true; is_void && status == T4_OK;)
        status = merge_records(l, &is_void, error);
    if (status != T4_OK)
        return status;
    *key = buffer_slice(&l->version_key);
    *value = buffer_slice(&l->version_value);
    if (!record_key_decode(*key, &l->scratch, &ikey, &stamp))
        return error_set(error, T4_E_INTERNAL, "a record that was just made is damaged");
    if (slice_equal(ikey, buffer_slice(&l->current)))
        return T4_OK;
    buffer_assign(&l->current, ikey);
    return note_attachment(l, ikey, *value, error);
}

/* In sort order: "auth/...", "compacted", "lease/..." by id, and "script/...". */
static t4_status
next_system(struct load *l, struct t4_slice *key, struct t4_slice *value)
{
    const struct mutation *account = loaded_accounts_next(&l->accounts);
    struct buffer *body = &l->scratch;
    uint8_t id[LEASE_KEY_BYTES];

    buffer_clear(body);
    buffer_clear(&l->ikey);
    buffer_append_u8(&l->ikey, SPACE_SYSTEM);
    if (account != NULL) {
        buffer_append_slice(&l->ikey, account->key);
        buffer_append_slice(body, account->value);
    } else if (!l->compacted_given && l->compacted > 0) {
        l->compacted_given = true;
        buffer_append(&l->ikey, COMPACTED_KEY, strlen(COMPACTED_KEY));
        buffer_append_varint(body, (uint64_t)l->compacted);
    } else if (l->next_lease < l->n_leases) {
        const struct lease_record *r = &l->lease[l->next_lease++];

        lease_key_encode(id, r->id);
        buffer_append(&l->ikey, id, sizeof id);
        lease_value_encode(body, r->ttl, r->remaining, slice_str(""));
    } else if (l->next_module_record < l->catalog->n_records) {
        const struct catalog_record *r = l->catalog->records[l->next_module_record++];

        buffer_append_slice(&l->ikey, r->key);
        buffer_append_slice(body, r->value);
    } else {
        return T4_E_NOTFOUND;
    }
    encode_beside(l, buffer_slice(&l->ikey), buffer_slice(body));
    *key = buffer_slice(&l->key);
    *value = buffer_slice(&l->value);
    return T4_OK;
}

static t4_status
next(void *state, struct t4_slice *key, struct t4_slice *value, struct error *error)
{
    struct load *l = state;

    for (;; l->phase++) {
        t4_status status = l->phase == PHASE_KEYS ? next_version(l, key, value, error)
                           : l->phase == PHASE_ATTACHMENTS
                               ? sort_next(l->attachments, key, value, error)
                               : next_system(l, key, value);

        if (status != T4_E_NOTFOUND || l->phase == PHASE_SYSTEM)
            return status;
    }
}

struct sst_source
load_source(struct load *l)
{
    return (struct sst_source){next, l};
}

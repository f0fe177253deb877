/*
 * revisions.c - returns all versions of user keys in the order of their revisions.
 *
 * The engine is read by key, newest version first, so we know each version together with
 * the one that superseded it.  This later tells which versions a compaction removes.  A
 * compaction during the read may or may not have removed a version.  That makes no
 * difference, because everything that it may remove is left out in any case (unless it is
 * above the history's revision).
 *
 * A record for sorting: u64 revision, u64 sub, big endian -> u8 flags · varint superseded
 * · varint create revision · varint version · varint lease · counted key · value.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"
#include "base/env/task.h"
#include "base/memory.h"
#include "data/mvcc/count.h"
#include "data/snapshot/schema.h"
#include "data/snapshot/snapshot.h"
#include "data/sort/sort.h"
#include "format/entry.h"

#define SLICE 4096u
#define COUNT_STEPS 65536u /* with one reader */
#define ASK 1024u          /* call stop() once per this many records */

struct revisions {
    struct revisions_options options;
    int64_t revision, compacted;
    int64_t alive;   /* the keys that exist at `revision` */
    int64_t counted; /* the same by the stored counts; -1: unknown */
    struct sort *sort;
    uint64_t added;
    uint32_t given;

    /* Only used while reading the engine. */
    struct buffer position;
    uint64_t position_stamp;
    struct buffer key; /* the current one, with its space */
    uint64_t newer;    /* stamp of its next newer version; 0: none yet */
    struct buffer record;
};

static bool
stopped(const struct revisions *h)
{
    return h->options.stop != NULL && h->options.stop(h->options.arg);
}

/* --- reading the engine ------------------------------------------------------------- */

static t4_status
add_version(struct revisions *h, struct t4_slice ikey, const struct version *v,
            struct error *error)
{
    bool tombstone = v->flags & VERSION_TOMBSTONE;
    struct buffer *b = &h->record;
    uint8_t order[16];

    put_u64be(order, v->stamp);
    put_u64be(order + 8, v->sub);
    buffer_clear(b);
    buffer_append_u8(b, v->flags);
    buffer_append_varint(b, h->newer);
    buffer_append_varint(b, (uint64_t)v->create_revision);
    buffer_append_varint(b, (uint64_t)v->version);
    buffer_append_varint(b, (uint64_t)v->lease);
    buffer_append_varint(b, ikey.len - 1);
    buffer_append(b, ikey.data + 1, ikey.len - 1);
    buffer_append_slice(b, v->value);
    h->alive += h->newer == 0 && !tombstone;
    h->newer = v->stamp;
    h->added++;
    task_advance(task_current(), TASK_RECORDS, 1);
    return sort_add(h->sort, slice_of(order, sizeof order), buffer_slice(b), error);
}

/* Reads one slice of the scan.  NOTFOUND: the scan has ended. */
static t4_status
read_slice(struct revisions *h, struct mvcc_reader *reader, struct error *error)
{
    struct mvcc_scan scan;
    struct t4_slice ikey;
    struct version v;
    uint32_t looked = 0;
    t4_status status = T4_OK;

    mvcc_scan_begin(&scan, reader, buffer_slice(&h->position), h->position_stamp,
                    slice_of(NULL, 0), 1, (uint64_t)h->revision);
    while (status == T4_OK && looked < h->options.slice) {
        status = mvcc_scan_key(&scan, &ikey);
        if (status != T4_OK)
            break;
        looked++;
        if (!slice_equal(ikey, buffer_slice(&h->key))) {
            buffer_assign(&h->key, ikey);
            h->newer = 0;
        }
        for (; status == T4_OK && looked < h->options.slice; looked++) {
            status = mvcc_scan_version(&scan, &v);
            if (status == T4_OK)
                status = add_version(h, ikey, &v, error);
        }
        if (status == T4_E_NOTFOUND) /* no more versions of this key */
            status = T4_OK;
    }
    mvcc_scan_position(&scan, &h->position, &h->position_stamp);
    mvcc_scan_end(&scan);
    return status;
}

/* Gives up if a compaction passes the revision, because counts then no longer cover it. */
static t4_status
count_keys(struct revisions *h)
{
    struct buffer from = {0};
    t4_status status = T4_OK;
    bool is_covered = true;
    int64_t keys = 0;

    buffer_append_u8(&from, SPACE_KEYS);
    while (status == T4_OK && is_covered && h->counted < 0 && !stopped(h)) {
        struct mvcc_count count = {
            .revision = h->revision, .steps = COUNT_STEPS, .is_a_check = true};
        struct mvcc_reader reader;

        status = mvcc_read_begin(h->options.mvcc, &reader);
        if (status != T4_OK)
            break;
        is_covered = reader.complete && mvcc_compacted(h->options.mvcc) <= h->revision;
        if (is_covered)
            status = mvcc_count(&reader, buffer_slice(&from), &count);
        mvcc_read_end(&reader);
        buffer_free(&from);
        from = count.at;
        keys += count.keys;
        if (count.done)
            h->counted = keys;
    }
    buffer_free(&from);
    return status;
}

static t4_status
read_engine(struct revisions *h, struct error *error)
{
    t4_status status = h->options.holds ? count_keys(h) : T4_OK;

    error->status = T4_OK;
    buffer_append_u8(&h->position, SPACE_KEYS);
    h->position_stamp = STAMP_NEWEST;
    while (status == T4_OK) {
        struct mvcc_reader reader;

        if (stopped(h))
            return error_set(error, T4_E_CANCELLED, "stopped");
        status = mvcc_read_begin(h->options.mvcc, &reader);
        if (status == T4_OK) {
            status = read_slice(h, &reader, error);
            mvcc_read_end(&reader);
        }
    }
    if (status == T4_E_NOTFOUND)
        return T4_OK;
    if (error->status == T4_OK)
        error_set(error, status, "cannot read the storage engine: %s",
                  status_text(status));
    return status;
}

t4_status
revisions_open(const struct revisions_options *options, int64_t revision,
               struct revisions **out, struct error *error)
{
    struct revisions *h = mem_zalloc(sizeof *h);
    t4_status status;
    bool is_held;

    *out = NULL;
    h->options = *options;
    /* At least a key and one version of it, or it would never advance. */
    if (h->options.slice < 2)
        h->options.slice = SLICE;
    h->revision = revision;
    h->counted = -1;
    h->sort = sort_new(options->env, options->dir, options->memory);
    if (options->holds)
        mvcc_hold_history(options->mvcc, revision);
    is_held = options->holds && mvcc_compacted(options->mvcc) <= revision;
    status = is_held || !options->holds ? read_engine(h, error) : T4_OK;
    if (options->holds)
        mvcc_hold_history(options->mvcc, 0);
    /*
     * After the last reader: versions are removed only after the revision is published as
     * compacted.
     */
    h->compacted = mvcc_compacted(options->mvcc);
    if (is_held && h->compacted > revision)
        h->compacted = revision;
    if (status == T4_OK && h->compacted > revision)
        status =
            error_set(error, T4_E_PRECONDITION, "the revision was compacted meanwhile");
    task_step(task_current(), "merging the sorted history", TASK_RECORDS, h->added);
    if (status == T4_OK)
        *out = h;
    else
        revisions_free(h);
    return status;
}

void
revisions_free(struct revisions *h)
{
    if (h == NULL)
        return;
    sort_free(h->sort);
    buffer_free(&h->position);
    buffer_free(&h->key);
    buffer_free(&h->record);
    mem_free(h);
}

int64_t
revisions_revision(const struct revisions *h)
{
    return h->revision;
}

int64_t
revisions_compacted(const struct revisions *h)
{
    return h->compacted;
}

bool
revisions_contradict_counts(const struct revisions *h)
{
    return h->counted >= 0 && h->counted != h->alive;
}

/* --- giving ------------------------------------------------------------------------- */

static void
decode(struct t4_slice order, struct t4_slice record, struct revisions_record *r)
{
    /* We wrote it, and the sort has checked it. */
    struct byte_reader in = reader_of(record);
    uint8_t flags = reader_u8(&in);

    *r = (struct revisions_record){.sub = (uint32_t)get_u64be(order.data + 8)};
    r->kv.mod_revision = (int64_t)get_u64be(order.data);
    r->tombstone = flags & VERSION_TOMBSTONE;
    r->is_by_trigger = flags & VERSION_BY_TRIGGER;
    r->superseded = (int64_t)reader_varint(&in);
    r->kv.create_revision = (int64_t)reader_varint(&in);
    r->kv.version = (int64_t)reader_varint(&in);
    r->kv.lease = (int64_t)reader_varint(&in);
    r->kv.key = reader_counted(&in);
    r->kv.value = slice_of(in.next, reader_left(&in));
}

static bool
is_compacted(const struct revisions *h, const struct revisions_record *r)
{
    if (r->superseded != 0 && r->superseded <= h->compacted)
        return true;
    return r->tombstone && r->kv.mod_revision < h->compacted;
}

t4_status
revisions_next(struct revisions *h, struct revisions_record *r, struct error *error)
{
    struct t4_slice order, record;
    t4_status status;

    do {
        if (h->given++ % ASK == 0 && stopped(h))
            return error_set(error, T4_E_CANCELLED, "stopped");
        status = sort_next(h->sort, &order, &record, error);
        if (status != T4_OK)
            return status;
        decode(order, record, r);
        task_advance(task_current(), TASK_RECORDS, 1);
    } while (is_compacted(h, r));
    return T4_OK;
}

void
revisions_etcd_record(const struct revisions_record *r, struct buffer *key,
                      struct buffer *value)
{
    struct key_value kv = r->kv;
    uint8_t *p;

    buffer_clear(key);
    revision_encode(key, kv.mod_revision, r->sub, r->tombstone);
    if (r->tombstone)
        kv = (struct key_value){.key = kv.key};
    buffer_clear(value);
    p = buffer_reserve(value, wire_key_value_size(&kv));
    value->len = (size_t)(wire_key_value_write(p, &kv) - p);
}

/* --- the hash ----------------------------------------------------------------------- */

/*
 * Above the compacted revision, everything is hashed.  At and below it, a version is
 * hashed only if it is still the newest one at the history's revision; if no key exists
 * there at all, etcd skips that check.  A tombstone at the compacted revision itself is
 * not hashed.
 */
static bool
is_hashed(const struct revisions *h, const struct revisions_record *r)
{
    if (r->kv.mod_revision > h->compacted)
        return true;
    return !r->tombstone && (r->superseded == 0 || h->alive == 0);
}

uint32_t
revisions_hash_of_none(void)
{
    return crc32c(0, BUCKET_KEY, strlen(BUCKET_KEY));
}

t4_status
revisions_hash(struct revisions *h, uint32_t *hash, struct error *error)
{
    struct buffer key = {0}, value = {0};
    struct revisions_record r;
    t4_status status;

    *hash = revisions_hash_of_none();
    while ((status = revisions_next(h, &r, error)) == T4_OK) {
        if (!is_hashed(h, &r))
            continue;
        revisions_etcd_record(&r, &key, &value);
        *hash = crc32c(*hash, key.data, key.len);
        *hash = crc32c(*hash, value.data, value.len);
    }
    buffer_free(&key);
    buffer_free(&value);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

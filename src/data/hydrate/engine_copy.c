/*
 * engine_copy.c - reads the records of a checkpoint back from the storage engine.
 *
 * For one file, the engine may be incomplete, compacted further, or wrong, because the caller
 * compares the result with the file's hash.  A new base has no such proof, so the engine is
 * verified first.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/hydrate/engine_copy.h"

#include "base/memory.h"
#include "data/mvcc/sweep.h"
#include "format/entry.h"

/* The engine may have any number of versions that the file lacks. */
static bool
add(struct sst_sorter *out, const struct sst_info *file, struct t4_slice ikey,
    const struct version *v)
{
    buffer_assign(&out->ikey, ikey);
    sst_sorter_put_version(out, v);
    return sst_sorter_bytes(out) <= 2 * (SST_OBJECT_MAX + file->raw_bytes);
}

static void
copy_keys(struct mvcc_reader *r, const struct run_index *run, const struct sst_info *file,
          struct sst_sorter *out)
{
    struct mvcc_scan scan;
    struct t4_slice ikey;
    struct version v;
    t4_status status = T4_E_NOTFOUND; /* the last key has no more versions */

    mvcc_scan_begin(&scan, r, file->first,
                    file->continues ? file->max_stamp : STAMP_NEWEST,
                    (struct t4_slice){0}, file->min_stamp, (uint64_t)run->last_revision);
    while (status == T4_E_NOTFOUND && mvcc_scan_key(&scan, &ikey) == T4_OK &&
           slice_compare(ikey, file->last) <= 0)
        while ((status = mvcc_scan_version(&scan, &v)) == T4_OK &&
               add(out, file, ikey, &v))
            ;
    mvcc_scan_end(&scan);
}

/* The records that attach keys to leases sort after all keys. */
static void
copy_attachments(struct mvcc_reader *r, const struct run_index *run,
                 const struct sst_info *file, struct sst_sorter *out)
{
    struct t4_slice space = slice_of(file->last.data, 1), ikey;
    struct mvcc_walk walk;
    struct version v;
    bool fits = true;

    mvcc_walk_begin(&walk, r, slice_compare(file->first, space) > 0 ? file->first : space,
                    (struct t4_slice){0}, run->last_index);
    while (fits && mvcc_walk_next(&walk, &ikey, &v) == T4_OK &&
           slice_compare(ikey, file->last) <= 0)
        fits = v.stamp <= run->first_index || add(out, file, ikey, &v);
    mvcc_walk_end(&walk);
}

void
engine_copy_records(void *mvcc, const struct run_index *run, const struct sst_info *file,
                    struct sst_sorter *out)
{
    struct mvcc_reader r;

    if (mvcc_read_begin(mvcc, &r) != T4_OK)
        return;
    if (file->first.data[0] == SPACE_KEYS)
        copy_keys(&r, run, file, out);
    if (file->last.data[0] == SPACE_ATTACHMENTS)
        copy_attachments(&r, run, file, out);
    mvcc_read_end(&r);
}

/* --- all records -------------------------------------------------------------------- */

struct engine_records {
    struct mvcc_scan scan; /* the other spaces use only its walk */
    uint8_t space;
    uint64_t index;
    struct t4_slice ikey; /* data NULL: not begun */
    struct buffer key, value;
};

static t4_status
next_of_keys(struct engine_records *e, struct version *v)
{
    t4_status status =
        e->ikey.data != NULL ? mvcc_scan_version(&e->scan, v) : T4_E_NOTFOUND;

    while (status == T4_E_NOTFOUND &&
           (status = mvcc_scan_key(&e->scan, &e->ikey)) == T4_OK)
        status = mvcc_scan_version(&e->scan, v);
    return status;
}

static t4_status
next_record(void *state, struct t4_slice *key, struct t4_slice *value,
            struct error *error)
{
    struct engine_records *e = state;
    struct mvcc_walk *walk = &e->scan.walk;
    struct version v = {0};
    t4_status status =
        e->space == SPACE_KEYS ? next_of_keys(e, &v) : mvcc_walk_next(walk, &e->ikey, &v);

    while (status == T4_E_NOTFOUND && e->space != SPACE_SYSTEM) {
        e->space = e->space == SPACE_KEYS ? SPACE_ATTACHMENTS : SPACE_SYSTEM;
        mvcc_walk_end(walk);
        mvcc_walk_begin(walk, walk->reader, slice_of(&e->space, 1), (struct t4_slice){0},
                        e->index);
        status = mvcc_walk_next(walk, &e->ikey, &v);
    }
    if (status == T4_E_NOTFOUND)
        return status;
    if (status != T4_OK)
        return error_set(error, status, "the storage engine cannot be read: %s",
                         status_text(status));
    buffer_clear(&e->key);
    record_key_encode(&e->key, e->ikey, v.stamp);
    *key = buffer_slice(&e->key);
    buffer_clear(&e->value);
    record_value_encode(&e->value, *key, &v);
    *value = buffer_slice(&e->value);
    return T4_OK;
}

t4_status
engine_records_open(struct mvcc_reader *r, uint64_t index, int64_t revision,
                    struct engine_records **out, struct error *error)
{
    struct engine_records *e;
    t4_status status = r->complete
                           ? mvcc_check_all(r, error)
                           : error_set(error, T4_E_UNAVAILABLE,
                                       "the storage engine has not loaded all data yet");

    *out = NULL;
    if (status != T4_OK)
        return status;
    *out = e = mem_alloc(sizeof *e);
    *e = (struct engine_records){.space = SPACE_KEYS, .index = index};
    mvcc_scan_begin(&e->scan, r, slice_of(&e->space, 1), STAMP_NEWEST,
                    (struct t4_slice){0}, 0, (uint64_t)revision);
    return T4_OK;
}

struct sst_source
engine_records_source(struct engine_records *e)
{
    return (struct sst_source){next_record, e};
}

void
engine_records_close(struct engine_records *e)
{
    if (e == NULL)
        return;
    mvcc_scan_end(&e->scan);
    buffer_free(&e->key);
    buffer_free(&e->value);
    mem_free(e);
}

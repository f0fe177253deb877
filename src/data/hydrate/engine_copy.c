/*
 * engine_copy.c - finds the records of a lost checkpoint file in the storage engine.
 *
 * The engine may be incomplete, compacted further, or wrong.  None of that matters, because
 * the caller compares the result with the file's hash.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/hydrate/engine_copy.h"

#include "data/mvcc/mvcc.h"
#include "format/entry.h"

#define COPIED_MAX (2 * (size_t)SST_OBJECT_MAX)

static bool
add(struct sst_sorter *out, struct t4_slice ikey, const struct version *v)
{
    key_assign(&out->ikey, ikey);
    sst_sorter_put_version(out, v);
    return sst_sorter_bytes(out) <= COPIED_MAX;
}

static void
copy_keys(struct mvcc_reader *r, const struct run_index *run, const struct sst_info *file,
          struct sst_sorter *out)
{
    struct mvcc_scan scan;
    struct t4_slice ikey;
    struct version v;
    t4_status status = T4_E_NOTFOUND; /* the last key has no more versions */

    mvcc_scan_begin(&scan, r, file->first, STAMP_NEWEST, (struct t4_slice){0},
                    file->min_stamp, (uint64_t)run->last_revision);
    while (status == T4_E_NOTFOUND && mvcc_scan_key(&scan, &ikey) == T4_OK &&
           slice_compare(ikey, file->last) <= 0)
        while ((status = mvcc_scan_version(&scan, &v)) == T4_OK && add(out, ikey, &v))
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
        fits = v.stamp <= run->first_index || add(out, ikey, &v);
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

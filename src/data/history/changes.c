/*
 * changes.c - sorts the changes of a log entry as records.
 *
 * Checkpoints, rebuilt files and reads in the past all use this loop.  So they agree on
 * the bytes of a record, and on which entries are damaged.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "data/history/history.h"
#include "data/sort/sort.h"
#include "format/entry.h"
#include "format/record.h"

static bool
is_within(const struct change_target *t, struct t4_slice ikey)
{
    return t->hi.len == 0 ||
           (slice_compare(t->lo, ikey) <= 0 && slice_compare(ikey, t->hi) < 0);
}

static t4_status
add_change(const struct change_target *t, const struct entry *e, const struct mutation *m,
           uint32_t *sub, struct error *error)
{
    struct sst_sorter *s = t->memory;
    struct version v;

    /* `sub` also counts the changes outside the bounds, so this comes first. */
    mutation_version(e, m, sub, &s->ikey, &v);
    if (!is_within(t, buffer_slice(&s->ikey)))
        return T4_OK;
    if (t->disk == NULL) {
        sst_sorter_put_version(s, &v);
        return T4_OK;
    }
    buffer_clear(&s->key);
    buffer_clear(&s->value);
    record_key_encode(&s->key, buffer_slice(&s->ikey), v.stamp);
    record_value_encode(&s->value, buffer_slice(&s->key), &v);
    return sort_add(t->disk, buffer_slice(&s->key), buffer_slice(&s->value), error);
}

t4_status
history_sort_entry(const struct change_target *t, uint64_t index, struct t4_slice bytes,
                   int64_t *revision, struct error *error)
{
    struct byte_reader r = reader_of(bytes);
    struct mutation m;
    struct entry e;
    uint32_t sub = 0;
    bool good = entry_decode_head(&r, &e) && e.index == index;

    for (uint32_t i = 0; good && i < e.mutations && entry_next(&r, &m); i++) {
        t4_status status = add_change(t, &e, &m, &sub, error);

        if (status != T4_OK)
            return status;
    }
    /* entry_end() also fails if entry_next() has failed. */
    if (!good || !entry_end(&r))
        return error_set(error, T4_E_CORRUPT, "log entry %" PRIu64 " cannot be decoded",
                         index);
    if (revision != NULL)
        *revision = e.revision;
    return T4_OK;
}

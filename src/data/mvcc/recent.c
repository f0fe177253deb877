/*
 * recent.c - a hash table with open addressing, which is built once.  See recent.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/recent.h"

#include "base/hash.h"
#include "base/memory.h"
#include "format/entry.h"

#define VALUE_MAX 1024u /* beyond it, the search is a small part of a read */

struct row {
    struct row *next; /* older rows come later, and are the first to go */
    uint64_t hash;
    struct version version;
    uint32_t key_length;
    bool has_value;
    uint8_t bytes[]; /* the ikey, then the value */
};

struct slot {
    uint64_t hash;
    const struct row *row; /* NULL: free */
};

/* There are at least twice as many slots as rows, rounded up to a power of two. */
#define ROW_OVERHEAD (sizeof(struct row) + 4 * sizeof(struct slot))

struct recent {
    _Atomic uint32_t references;
    uint64_t hash_seed, slot_mask;
    struct slot *slot;
    struct row *first, **end;
    uint64_t rows, room; /* room: the bytes that further rows may take */
    struct region region;
};

static struct t4_slice
key_of(const struct row *row)
{
    return slice_of(row->bytes, row->key_length);
}

/* Returns the key's slot, or the free one that it would get. */
static struct slot *
slot_of(const struct recent *r, uint64_t hash, struct t4_slice ikey)
{
    for (uint64_t i = hash;; i++) {
        struct slot *s = &r->slot[i & r->slot_mask];

        if (s->row == NULL)
            return s;
        if (s->hash == hash) {
            prefetch(s->row, sizeof *s->row + VERSION_BYTES);
            if (slice_equal(key_of(s->row), ikey))
                return s;
        }
    }
}

/* Adds a key unless the cache has it.  False: the cache is full. */
static bool
add(struct recent *r, uint64_t hash, struct t4_slice ikey, const struct version *v,
    bool has_value)
{
    struct slot *s = slot_of(r, hash, ikey);
    size_t value_length = has_value ? v->value.len : 0;
    size_t cost = ROW_OVERHEAD + ikey.len + value_length;
    struct row *row;

    if (s->row != NULL)
        return true;
    if (cost > r->room)
        return false;
    r->room -= cost;
    r->rows++;
    row = region_alloc(&r->region, sizeof *row + ikey.len + value_length);
    *row = (struct row){.hash = hash,
                        .version = *v,
                        .key_length = (uint32_t)ikey.len,
                        .has_value = has_value};
    row->version.value = slice_of(row->bytes + ikey.len, value_length);
    memcpy(row->bytes, ikey.data, ikey.len);
    if (value_length > 0)
        memcpy(row->bytes + ikey.len, v->value.data, value_length);
    *s = (struct slot){hash, row};
    *r->end = row;
    r->end = &row->next;
    return true;
}

/* False: some keys did not fit. */
static bool
add_memtable(struct recent *r, const struct memtable *t)
{
    const struct memtable_key *k = memtable_seek(t, slice_of("k", 1));

    for (; k != NULL && k->data[0] == SPACE_KEYS; k = memtable_key_next(k)) {
        const struct version *v = &memtable_version_at(k, STAMP_NEWEST)->v;

        if (memtable_key_next(k) != NULL)
            memtable_key_prefetch(memtable_key_next(k));
        if (!add(r, hash_bytes(r->hash_seed, k->data, k->length), memtable_key_slice(k),
                 v, v->value.len <= VALUE_MAX))
            return false;
    }
    return true;
}

/* A deleted key rarely comes back, so its tombstone stays for one flush only. */
static void
add_previous(struct recent *r, const struct recent *previous)
{
    for (const struct row *row = previous->first; row != NULL; row = row->next) {
        prefetch(row->next, VERSION_BYTES);
        if (!(row->version.flags & VERSION_TOMBSTONE) &&
            !add(r, row->hash, key_of(row), &row->version, row->has_value))
            return;
    }
}

struct recent *
recent_new(const struct memtable *flushed, const struct recent *previous, uint64_t bytes,
           struct block_pool *pool)
{
    struct recent *r = mem_zalloc(sizeof *r);
    uint64_t rows = flushed->keys + (previous != NULL ? previous->rows : 0), slots = 1;

    while (slots < 2 * rows && slots < 2 * (bytes / ROW_OVERHEAD))
        slots *= 2;
    atomic_init(&r->references, 1);
    r->hash_seed = flushed->hash_seed;
    r->slot = mem_zalloc(slots * sizeof *r->slot);
    r->slot_mask = slots - 1;
    r->end = &r->first;
    r->room = bytes;
    r->region.pool = pool;
    /* A key that did not fit may have an outdated row in the previous cache (2). */
    if (add_memtable(r, flushed) && previous != NULL)
        add_previous(r, previous);
    return r;
}

struct recent *
recent_ref(struct recent *r)
{
    if (r != NULL)
        atomic_fetch_add_explicit(&r->references, 1, memory_order_relaxed);
    return r;
}

void
recent_unref(struct recent *r)
{
    if (r == NULL ||
        atomic_fetch_sub_explicit(&r->references, 1, memory_order_acq_rel) != 1)
        return;
    region_free(&r->region);
    mem_free(r->slot);
    mem_free(r);
}

bool
recent_get(const struct recent *r, struct t4_slice ikey, uint64_t stamp, bool needs_value,
           struct version *out)
{
    const struct row *row;

    if (r == NULL)
        return false;
    row = slot_of(r, hash_bytes(r->hash_seed, ikey.data, ikey.len), ikey)->row;
    if (row == NULL || row->version.stamp > stamp || (needs_value && !row->has_value))
        return false;
    *out = row->version;
    return true;
}

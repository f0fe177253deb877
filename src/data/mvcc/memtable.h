/*
 * memtable.h - versions in memory, for one writer and any number of lock-free readers.
 *
 * Keys are in a skip list, for their order, and in a hash, so that a get does not
 * search (measured: 0.14 us instead of 3.1 us).  A key has one node, and its versions
 * hang off it, newest first.  So a put to an existing key changes neither list nor hash.
 * Besides `older`, each version has a `jump` to an ancestor, chosen as in Myers'
 * random-access stack.  So a read at an old revision takes a logarithmic number of steps,
 * however often the key has changed.
 *
 * Invariants
 *  (1) a node or version is complete before the release store that makes it reachable
 *  (2) stamps strictly decrease along `older`, except that a transaction may write a key
 *      twice with the same stamp: then the first one met counts
 *  (3) nothing is removed or moved while the memtable lives
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_MEMTABLE_H
#define MVCC_MEMTABLE_H

#include <stdatomic.h>

#include "base/prefetch.h"
#include "base/region.h"
#include "data/mvcc/mvcc.h"

#define MEMTABLE_HEIGHT_MAX 12
#define VERSION_BYTES 384u /* to prefetch: a version, and a small value after it */

struct memtable_version {
    struct memtable_version *older, *jump;
    uint32_t depth; /* number of older versions */
    _Atomic uint8_t
        change; /* enum key_change; whoever finds out an unknown one stores it */
    struct version v;
};

struct memtable_key {
    _Atomic(struct memtable_version *) newest;
    _Atomic(struct memtable_key *) hash_next;
    const uint8_t *data; /* the ikey */
    uint32_t length;
    uint16_t height;
    bool has_changes; /* a version of it is in their queue; [writer] until frozen */
    _Atomic(struct memtable_key *) next[]; /* [height] */
};

/* A version that may have created or deleted its key.  Counts read these. */
struct memtable_change {
    _Atomic(struct memtable_change *) next; /* in the order of revisions */
    const struct memtable_key *key;
    const struct memtable_version *version;
};

/* Consecutive changes, sorted by a reader (count_changes.c). */
struct sorted_changes {
    _Atomic(struct sorted_changes *) next;
    const struct memtable_change *last;
    struct sorted_change {
        const struct memtable_key *key;
        int net; /* creates minus deletes, up to and including this one */
    } at[];
};

struct memtable {
    _Atomic uint32_t references;
    uint64_t hash_seed, hash_mask;
    _Atomic(struct memtable_key *) *bucket;
    struct memtable_key *head; /* before the first key, full height */
    _Atomic uint64_t keys;
    _Atomic uint64_t bytes; /* used in both regions */
    uint64_t random;        /* [writer] for heights */
    /* [writer] Keys are apart, so that a search touches few pages. */
    struct region key_region, version_region;
    struct memtable_change changes;     /* the head of their queue */
    struct memtable_change *last_added; /* [writer] */
    _Atomic uint64_t n_changes;
    _Atomic(struct sorted_changes *) sorted;
    /*
     * From the newest entry in it; [writer] until the memtable is frozen, then constant.
     */
    uint64_t last_index, time_ms;
    int64_t last_revision;
};

static inline struct t4_slice
memtable_key_slice(const struct memtable_key *k)
{
    return slice_of(k->data, k->length);
}

/* Returns the first key >= ikey, or NULL. */
const struct memtable_key *memtable_seek(const struct memtable *t, struct t4_slice ikey);
static inline const struct memtable_key *
memtable_key_next(const struct memtable_key *k)
{
    return atomic_load_explicit(&k->next[0], memory_order_acquire);
}
/*
 * Nodes lie in the order in which they were written, so every step along the list misses
 * the cache.  This prefetches the next key and the newest version of this one.
 */
static inline void
memtable_key_prefetch(const struct memtable_key *k)
{
    prefetch(memtable_key_next(k), 192);
    prefetch(k->newest, VERSION_BYTES);
}
/*
 * From v on (may be NULL), returns the newest version with a stamp <= `stamp`, or NULL.
 */
const struct memtable_version *memtable_version_from(const struct memtable_version *v,
                                                     uint64_t stamp);
/* The same, from a key's newest version on. */
static inline const struct memtable_version *
memtable_version_at(const struct memtable_key *k, uint64_t stamp)
{
    return memtable_version_from(atomic_load_explicit(&k->newest, memory_order_acquire),
                                 stamp);
}
/* [writer] Prefetches the nodes of up to MVCC_PREFETCH_MAX keys in one space. */
void memtable_prefetch(const struct memtable *t, uint8_t space,
                       const struct t4_slice *key, uint32_t n);
/* Like memtable_insert(), and queues the version as a change.  Not for an overlay. */
void memtable_insert_change(struct memtable *t, struct t4_slice ikey,
                            const struct version *v);
/* `to` has copies of the versions up to the stamp.  Queues those that `from` has queued. */
void memtable_copy_changes(struct memtable *to, const struct memtable *from,
                           uint64_t stamp);
static inline enum key_change
memtable_version_change(const struct memtable_version *v)
{
    return (enum key_change)atomic_load_explicit(&v->change, memory_order_relaxed);
}
static inline enum key_change
version_change(const struct version *v, bool existed)
{
    bool exists = !(v->flags & VERSION_TOMBSTONE);

    return exists == existed ? CHANGE_NONE : exists ? CHANGE_CREATES : CHANGE_DELETES;
}
/* For ASSERT: checks the order and the reachability of all keys and versions.  Slow. */
bool memtable_is_sound(const struct memtable *t);

#endif

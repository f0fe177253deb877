/*
 * hash_table.h - a growing hash table of entries that the caller owns.
 *
 * An entry's first member is a `struct hash_link link`.  The table knows only hashes, so the
 * caller compares the keys.  Removal takes longer if many entries have the same hash.
 * Start with zeros.  It has no lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_HASH_TABLE_H
#define BASE_HASH_TABLE_H

#include "base/hash.h"

struct hash_link {
    struct hash_link *next;
    uint64_t hash;
};

struct hash_table {
    struct hash_link **bucket;
    size_t n, n_buckets; /* the second is 0 or a power of two */
};

static inline void *
hash_link_find(struct hash_link *l, uint64_t hash)
{
    while (l != NULL && l->hash != hash)
        l = l->next;
    return l;
}

/* The first entry with this hash, or NULL. */
static inline void *
hash_table_find(const struct hash_table *t, uint64_t hash)
{
    return t->n > 0 ? hash_link_find(t->bucket[hash & (t->n_buckets - 1)], hash) : NULL;
}

/* The next one. */
static inline void *
hash_table_find_next(const struct hash_link *l)
{
    return hash_link_find(l->next, l->hash);
}

/* Walks through all entries.  Start with NULL.  Get the next one before you free an entry. */
void *hash_table_after(const struct hash_table *t, const void *entry);

#define hash_table_add(t, entry, hash)                                                   \
    do {                                                                                 \
        static_assert(offsetof(typeof(*(entry)), link) == 0);                            \
        hash_table_link(t, &(entry)->link, hash);                                        \
    } while (0)
void hash_table_link(struct hash_table *t, struct hash_link *l, uint64_t hash);
void hash_table_remove(struct hash_table *t, const struct hash_link *l);
/* Empties the table, and passes each entry to `free_entry` unless that is NULL. */
void hash_table_free(struct hash_table *t, void (*free_entry)(void *entry));

#endif

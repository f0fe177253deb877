/*
 * hash_table.c - chains of entries in buckets.  See hash_table.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hash_table.h"

#include "base/array.h"
#include "base/memory.h"

static void
prepend(struct hash_table *t, struct hash_link *l)
{
    struct hash_link **bucket = &t->bucket[l->hash & (t->n_buckets - 1)];

    l->next = *bucket;
    *bucket = l;
}

void *
hash_table_after(const struct hash_table *t, const void *entry)
{
    const struct hash_link *l = entry;
    struct hash_link *next = l != NULL ? l->next : NULL;

    for (size_t i = l != NULL ? (l->hash & (t->n_buckets - 1)) + 1 : 0;
         next == NULL && i < t->n_buckets; i++)
        next = t->bucket[i];
    return next;
}

void
hash_table_link(struct hash_table *t, struct hash_link *l, uint64_t hash)
{
    if (t->n == t->n_buckets) {
        struct hash_table old = *t;

        t->n_buckets = old.n > 0 ? 2 * old.n : 16;
        t->bucket = mem_zalloc(t->n_buckets * sizeof *t->bucket);
        for (struct hash_link *o = hash_table_after(&old, NULL), *next; o != NULL;
             o = next) {
            next = hash_table_after(&old, o);
            prepend(t, o);
        }
        mem_free(old.bucket);
    }
    l->hash = hash;
    prepend(t, l);
    t->n++;
}

void
hash_table_remove(struct hash_table *t, const struct hash_link *l)
{
    list_remove(&t->bucket[l->hash & (t->n_buckets - 1)], l, next);
    t->n--;
}

void
hash_table_free(struct hash_table *t, void (*free_entry)(void *entry))
{
    if (free_entry != NULL)
        for (void *entry = hash_table_after(t, NULL), *next; entry != NULL;
             entry = next) {
            next = hash_table_after(t, entry);
            free_entry(entry);
        }
    mem_free(t->bucket);
    *t = (struct hash_table){0};
}

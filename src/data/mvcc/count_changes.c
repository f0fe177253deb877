/*
 * count_changes.c - sums the creates and deletes of a range that are still in memtables.
 *
 * A memtable queues them in the order of revisions, which costs its writer next to nothing.
 * Readers sort that queue by key, in blocks, and leave the blocks for later readers.  A
 * sorted block takes two binary searches.  No lock is involved.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"

#define BLOCK_CHANGES (4u * INTERVAL_KEYS)
#define SORT_STEPS (BLOCK_CHANGES / 4)
#define SORTS_MAX                                                                        \
    8u /* per count: comparing a block once is much cheaper than sorting it */

t4_status
change_resolve(struct mvcc_reader *r, const struct memtable_key *k,
               const struct memtable_version *v, enum key_change *change)
{
    bool existed;
    t4_status status = mvcc_exists(r, memtable_key_slice(k), v->v.stamp - 1, &existed);

    if (status != T4_OK)
        return status;
    *change = version_change(&v->v, existed);
    atomic_store_explicit(&((struct memtable_version *)v)->change, (uint8_t)*change,
                          memory_order_relaxed);
    return T4_OK;
}

static t4_status
net_of(struct change_sum *s, const struct memtable_change *c, int *net)
{
    enum key_change change = memtable_version_change(c->version);
    t4_status status = T4_OK;

    if (change == CHANGE_UNKNOWN) {
        if (!s->may_read)
            return T4_E_UNAVAILABLE;
        if (s->hurried && s->steps == 0)
            return T4_E_BUSY;
        take_steps(&s->steps, LOOKUP_STEPS);
        status = change_resolve(s->reader, c->key, c->version, &change);
    }
    *net = change_net(change);
    return status;
}

static const struct memtable_change *
after(const struct memtable_change *c)
{
    return atomic_load_explicit(&c->next, memory_order_acquire);
}

/* --- sorted blocks ------------------------------------------------------------------ */

static int
by_key(const void *a, const void *b)
{
    const struct sorted_change *x = a, *y = b;

    return slice_compare(memtable_key_slice(x->key), memtable_key_slice(y->key));
}

/* Sorts the changes that follow `last`.  *out is NULL if that is not possible now. */
static t4_status
sort_block(struct change_sum *s, const struct memtable_change *last,
           struct sorted_changes **out)
{
    struct sorted_changes *b = mem_alloc(sizeof *b + BLOCK_CHANGES * sizeof *b->at);
    t4_status status = T4_OK;
    uint32_t n = 0;

    atomic_init(&b->next, NULL);
    for (; n < BLOCK_CHANGES && status == T4_OK; n++) {
        last = after(last);
        /* Its key may be outside the range that the engine is known to hold. */
        if (!s->reader->complete &&
            memtable_version_change(last->version) == CHANGE_UNKNOWN)
            break;
        b->at[n].key = last->key;
        status = net_of(s, last, &b->at[n].net);
    }
    *out = status == T4_OK && n == BLOCK_CHANGES ? b : NULL;
    if (*out == NULL) {
        mem_free(b);
        return status;
    }
    b->last = last;
    qsort(b->at, n, sizeof *b->at, by_key);
    for (uint32_t i = 1; i < n; i++)
        b->at[i].net += b->at[i - 1].net;
    take_steps(&s->steps, SORT_STEPS);
    return T4_OK;
}

static int
net_below(const struct sorted_changes *b, struct t4_slice ikey)
{
    size_t n = partition_point(i, BLOCK_CHANGES,
                               slice_compare(memtable_key_slice(b->at[i].key), ikey) < 0);

    return n > 0 ? b->at[n - 1].net : 0;
}

/* Adds the blocks at the head of the queue, and moves *last to the end of them. */
static t4_status
sum_blocks(struct change_sum *s, struct memtable *t, const struct memtable_change **last,
           uint32_t *sorts)
{
    uint64_t queued = atomic_load_explicit(&t->n_changes, memory_order_acquire);
    _Atomic(struct sorted_changes *) *link = &t->sorted;

    for (; queued >= BLOCK_CHANGES; queued -= BLOCK_CHANGES) {
        struct sorted_changes *b = atomic_load(link), *other = NULL;

        if (b == NULL && *sorts > 0 && s->steps > 2 * SORT_STEPS) {
            t4_status status = sort_block(s, *last, &b);

            if (status != T4_OK)
                return status;
            --*sorts;
            if (b != NULL && !atomic_compare_exchange_strong(link, &other, b)) {
                mem_free(b);
                b = other;
            }
        }
        if (b == NULL || (int64_t)b->last->version->v.stamp > s->through)
            break;
        s->net += net_below(b, s->hi) - net_below(b, s->lo);
        take_steps(&s->steps, 2);
        *last = b->last;
        link = &b->next;
    }
    return T4_OK;
}

/* --- the sum ------------------------------------------------------------------------ */

/* Adds the changes from c on, one by one. */
static t4_status
sum_queue(struct change_sum *s, const struct memtable_change *c)
{
    for (uint64_t n = 1; c != NULL && (int64_t)c->version->v.stamp <= s->through;
         c = after(c), n++) {
        struct t4_slice ikey = memtable_key_slice(c->key);
        t4_status status = T4_OK;
        int net = 0;

        take_steps(&s->steps, n % CHANGES_PER_STEP == 0);
        if (s->hurried && s->steps == 0)
            return T4_E_BUSY;
        if ((int64_t)c->version->v.stamp > s->after && slice_compare(ikey, s->lo) >= 0 &&
            slice_compare(ikey, s->hi) < 0)
            status = net_of(s, c, &net);
        if (status != T4_OK)
            return status;
        s->net += net;
    }
    return T4_OK;
}

t4_status
sum_memtables(struct change_sum *s)
{
    const struct mvcc_view *view = s->reader->view;
    uint32_t sorts = s->hurried ? 1 : SORTS_MAX;
    t4_status status = T4_OK;

    for (uint32_t i = 0; i < view->n && status == T4_OK; i++) {
        struct memtable *t = view->table[i];
        const struct memtable_change *last = &t->changes, *first = after(last);

        /* A frozen one may have been flushed between the view and the snapshot. */
        if (first == NULL || (int64_t)first->version->v.stamp > s->through ||
            (i > 0 && t->last_revision <= s->after))
            continue;
        if ((int64_t)first->version->v.stamp > s->after)
            status = sum_blocks(s, t, &last, &sorts);
        if (status == T4_OK)
            status = sum_queue(s, after(last));
    }
    return status;
}

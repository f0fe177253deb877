/*
 * queue.c - lanes in a hash by account, and in a heap by service.  See queue.h.
 *
 * An empty lane is kept, so that an account with one costly item at a time still pays for
 * each.  Empty lanes go when the hash is full.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/queue.h"

#include "base/assert.h"
#include "base/heap.h"
#include "base/memory.h"
#include "base/usage/usage.h"

#define CAPACITY_MIN 64u

/* --- the heap ----------------------------------------------------------------------- */

static bool
precedes(const struct fair_lane *a, const struct fair_lane *b)
{
    /* The difference stays right when the counters wrap around. */
    return a->served != b->served ? (int64_t)(a->served - b->served) < 0
                                  : a->turn < b->turn;
}

#define PLACED(l, at) ((l)->position = (uint32_t)(at))
DEFINE_HEAP(heap, struct fair_lane *, precedes, PLACED);

static bool
is_ready(const struct fair_lane *l)
{
    return l->head != NULL && l->paused_until_ns == 0;
}

static void
enter(struct fair_queue *q, struct fair_lane *l)
{
    if ((int64_t)(l->served - q->served) < 0)
        l->served = q->served;
    l->turn = q->turns++;
    heap_push(q->heap, q->n_ready++, l);
}

/* --- the hash ----------------------------------------------------------------------- */

static void
free_idle_lanes(struct fair_queue *q)
{
    for (struct fair_lane *l = hash_table_after(&q->lanes, NULL), *next; l != NULL;
         l = next) {
        next = hash_table_after(&q->lanes, l);
        if (l->head == NULL && l->running == 0 && l->paused_until_ns == 0) {
            hash_table_remove(&q->lanes, &l->link);
            usage_account_unref(l->account);
            mem_free(l);
        }
    }
    q->recent = NULL;
}

static __attribute__((noinline)) struct fair_lane *
find_or_add(struct fair_queue *q, struct usage_account *account, bool is_express)
{
    uint64_t hash = hash_u64((uintptr_t)account);
    struct fair_lane *l = hash_table_find(&q->lanes, hash);

    while (l != NULL && (l->account != account || l->is_express != is_express))
        l = hash_table_find_next(&l->link);
    if (l != NULL)
        return l;
    if (q->lanes.n == q->capacity) {
        free_idle_lanes(q);
        for (q->capacity = CAPACITY_MIN; q->capacity < 2 * q->lanes.n;)
            q->capacity *= 2;
        q->heap = mem_realloc(q->heap, q->capacity * sizeof *q->heap);
    }
    l = mem_alloc(sizeof *l);
    *l = (struct fair_lane){.account = usage_account_ref(account),
                            .is_express = is_express,
                            .tail = &l->head,
                            .served = q->served};
    hash_table_add(&q->lanes, l, hash);
    return l;
}

/* --- the interface ------------------------------------------------------------------ */

void
fair_free(struct fair_queue *q)
{
    fair_resume(q, UINT64_MAX);
    free_idle_lanes(q);
    CHECK(q->lanes.n == 0);
    hash_table_free(&q->lanes, NULL);
    mem_free(q->heap);
}

struct fair_lane *
fair_push(struct fair_queue *q, struct fair_item *item, struct usage_account *account,
          bool is_express)
{
    struct fair_lane *l = q->recent;

    if (l == NULL || l->account != account || l->is_express != is_express)
        l = q->recent = find_or_add(q, account, is_express);
    item->next = NULL;
    *l->tail = item;
    l->tail = &item->next;
    q->length++;
    if (l->head == item && l->paused_until_ns == 0)
        enter(q, l);
    return l;
}

struct fair_lane *
fair_next_if(const struct fair_queue *q,
             bool (*test)(const struct fair_lane *l, const void *arg), const void *arg)
{
    struct fair_lane *best = NULL;

    for (uint32_t i = 0; i < q->n_ready; i++) {
        if ((best == NULL || precedes(q->heap[i], best)) && test(q->heap[i], arg))
            best = q->heap[i];
        if (best == q->heap[0])
            break;
    }
    return best;
}

struct fair_lane *
fair_each(const struct fair_queue *q, uint32_t *at)
{
    uint32_t i = q->n_ready;

    if (*at < q->n_ready)
        return q->heap[(*at)++];
    for (struct fair_lane *l = q->paused; l != NULL; l = l->paused_next)
        if (l->head != NULL && i++ == *at) {
            ++*at;
            return l;
        }
    return NULL;
}

struct fair_item *
fair_take(struct fair_queue *q, struct fair_lane *l, struct fair_item **link)
{
    struct fair_item *item = *link;

    if (l == fair_next(q) && (int64_t)(l->served - q->served) > 0)
        q->served = l->served;
    *link = item->next;
    if (*link == NULL)
        l->tail = link;
    q->length--;
    l->running++;
    l->served++; /* until the cost is known, this lets its equals go first */
    if (is_ready(l))
        heap_settle(q->heap, q->n_ready, l->position, l);
    else if (l->paused_until_ns == 0)
        heap_remove(q->heap, --q->n_ready, l->position);
    return item;
}

void
fair_done(struct fair_queue *q, struct fair_lane *l, uint64_t ns)
{
    ASSERT(l->running > 0);
    l->running--;
    l->served += ns;
    if (q->n_ready > 1 && is_ready(l))
        heap_settle(q->heap, q->n_ready, l->position, l);
}

void
fair_pause(struct fair_queue *q, struct fair_lane *l, uint64_t until_ns)
{
    ASSERT(until_ns != 0);
    if (is_ready(l))
        heap_remove(q->heap, --q->n_ready, l->position);
    if (l->paused_until_ns == 0) {
        l->paused_next = q->paused;
        q->paused = l;
    }
    l->paused_until_ns = until_ns;
}

uint64_t
fair_resume(struct fair_queue *q, uint64_t now_ns)
{
    uint64_t due = 0;

    for (struct fair_lane **link = &q->paused, *l; (l = *link) != NULL;) {
        if (l->paused_until_ns > now_ns) {
            if (l->head != NULL && (due == 0 || l->paused_until_ns < due))
                due = l->paused_until_ns;
            link = &l->paused_next;
            continue;
        }
        *link = l->paused_next;
        l->paused_until_ns = 0;
        if (l->head != NULL)
            enter(q, l);
    }
    return due;
}

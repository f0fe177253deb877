/*
 * queue.h - a queue that serves accounts fairly, and each account's items in order.
 *
 * Each account has a lane.  The next item comes from the lane that has had the least service
 * since it began to compete (start-time fair queuing).  So a light account waits for at most
 * one item of each other account, and idle time earns no credit.
 *
 * The owner provides the lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef USAGE_QUEUE_H
#define USAGE_QUEUE_H

#include <stddef.h>
#include <stdint.h>

#include "base/hash_table.h"

struct usage_account;

/* Embed it in what waits. */
struct fair_item {
    struct fair_item *next;
};

/* It stays valid while it has items or `running` is not 0. */
struct fair_lane {
    struct hash_link link;         /* private */
    struct usage_account *account; /* a reference; NULL: the server's own work */
    bool is_express;               /* the account's second lane */
    struct fair_item *head, **tail;
    uint32_t running;         /* items between fair_take() and fair_done() */
    uint64_t paused_until_ns; /* 0: not paused */
    uint64_t owner_data[2];   /* for the queue's owner; starts as zeros */

    /* The rest is private. */
    uint64_t served, turn; /* the order of lanes */
    uint32_t position;     /* in the heap, if it has items and is not paused */
    struct fair_lane *paused_next;
};

/* Start with zeros. */
struct fair_queue {
    uint32_t length;  /* items */
    uint32_t n_ready; /* lanes that have items and are not paused */

    /* The rest is private. */
    struct hash_table lanes;
    struct fair_lane **heap;
    uint32_t capacity; /* of the heap; at this many lanes, the idle ones are freed */
    struct fair_lane *recent, *paused;
    uint64_t served, turns;
};

/* It must be empty. */
void fair_free(struct fair_queue *q);
/* Returns the item's lane. */
struct fair_lane *fair_push(struct fair_queue *q, struct fair_item *item,
                            struct usage_account *account, bool is_express);

/* The lane whose turn it is, or NULL. */
static inline struct fair_lane *
fair_next(const struct fair_queue *q)
{
    return q->n_ready > 0 ? q->heap[0] : NULL;
}

/* The same among the lanes that pass the test. */
struct fair_lane *fair_next_if(const struct fair_queue *q,
                               bool (*test)(const struct fair_lane *l, const void *arg),
                               const void *arg);
/* Visits the lanes with items, including paused ones.  Start with *at = 0. */
struct fair_lane *fair_each(const struct fair_queue *q, uint32_t *at);

/* Removes the item that *link points to; usually that is &l->head. */
struct fair_item *fair_take(struct fair_queue *q, struct fair_lane *l,
                            struct fair_item **link);
/* Tells the queue what a taken item has cost. */
void fair_done(struct fair_queue *q, struct fair_lane *l, uint64_t ns);

/* The lane gets no turn until fair_resume() is called with that time or a later one. */
void fair_pause(struct fair_queue *q, struct fair_lane *l, uint64_t until_ns);
/* Returns when the next paused lane with items is due, or 0. */
uint64_t fair_resume(struct fair_queue *q, uint64_t now_ns);

static inline bool
fair_has_paused(const struct fair_queue *q)
{
    return q->paused != NULL;
}

#endif

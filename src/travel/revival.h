/*
 * revival.h - grants the leases again that an undone change has ended.
 *
 * A lease is granted just before the first transaction that needs it.  A thread then renews it
 * until the undo ends, because writing all of its keys may take longer than its time to live.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_REVIVAL_H
#define TRAVEL_REVIVAL_H

#include "travel/travel_int.h"

struct ended_lease {
    int64_t id, ttl;
    _Atomic int64_t granted; /* its id now; 0: it has not been granted */
    bool is_needed;          /* by the last comparison of a plan */
    bool is_counted;         /* an earlier step has needed it */
};

/* Start with zeros.  The functions that return nothing accept NULL. */
struct revival {
    struct buffer leases; /* an array, in the order of their ids, unsigned */
    /* If only some keys come back, the old holder must not believe that it has them all. */
    bool needs_new_ids;

    struct node *node; /* not NULL: the thread runs */
    struct travel_context context;
    struct thread thread;
    struct mutex lock;
    struct condition changed;
    bool must_stop; /* [lock] */
};

/* NULL: the change has not ended that lease, or r is NULL. */
struct ended_lease *revival_find(const struct revival *r, int64_t id);
/* Begins a comparison, in which no lease is needed yet. */
void revival_forget_needs(struct revival *r);
/* Adds the needed leases to the counted ones, or else begins to count anew. */
void revival_count(struct revival *r, bool adds);
/* Grants those that are needed.  If the transaction then fails, they have no keys, and expire. */
t4_status revival_grant(struct revival *r, const struct travel_context *c,
                        struct node *node, struct error *error);
/* Keeps the granted leases alive from now on.  Call revival_stop() before the node closes. */
void revival_renew(struct revival *r, const struct travel_context *c, struct node *node);
/* Leaves them with their full time to live. */
void revival_stop(struct revival *r);

#endif

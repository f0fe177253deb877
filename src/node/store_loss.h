/*
 * store_loss.h - what a server knows of objects that its store has lost.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_STORE_LOSS_H
#define NODE_STORE_LOSS_H

#include "format/scrub_record.h"

struct node;

/* The syncs of all their logs, which are on one disk.  See limits.c. */
struct sync_times {
    struct sync_period {
        _Atomic uint64_t number;
        _Atomic uint32_t n, n_slow;
    } period[2]; /* the present one and the one before */
    _Atomic uint64_t average_ns;
    _Atomic uint64_t log_slow_at_ns,
        log_hung_at_ns; /* the next warnings, at the earliest */
};

/* What the databases of one server share. */
struct store_watch {
    _Atomic uint64_t spent_until_ns; /* see struct scrub_options */
    _Atomic uint32_t n_guests;       /* that are open */
    _Atomic uint32_t n_damaged;      /* guests with a loss, also sleeping ones */
    struct self_test *self_test;     /* [const] the host's; or NULL */
    struct sync_times syncs;
};

/* A follower has it from its leader.  `out` may be NULL. */
enum loss_level node_store_loss(struct node *n, struct store_loss *out);

#endif

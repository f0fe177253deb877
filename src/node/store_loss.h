/*
 * store_loss.h - what a server knows of objects that its store has lost.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_STORE_LOSS_H
#define NODE_STORE_LOSS_H

#include "format/scrub_record.h"

struct node;

/* What the databases of one server share. */
struct store_watch {
    _Atomic uint64_t spent_until_ns; /* see struct scrub_options */
    _Atomic uint32_t n_guests;       /* that are open */
    _Atomic uint32_t n_damaged;      /* guests with a loss, also sleeping ones */
};

/* A follower has it from its leader.  `out` may be NULL. */
enum loss_level node_store_loss(struct node *n, struct store_loss *out);

#endif

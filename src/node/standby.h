/*
 * standby.h - a node that follows its own store, which a copier fills.
 *
 * It never leads and has no peers.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_STANDBY_H
#define NODE_STANDBY_H

#include "format/standby_report.h"
#include "node/node.h"

/* Its owner's part.  It outlives the node. */
struct node_standby {
    const char *primary; /* that store's URL, without secrets */
    uint64_t interval_ns, max_lag_ms;
    /* The lag is as of now. */
    void (*look)(struct node_standby *self, struct standby_report *out);
    /* Could this server read the primary's store, if it became the copier?  It blocks. */
    t4_status (*test_primary)(struct node_standby *self, struct error *error);
    _Atomic bool is_copier; /* this server is, so it also scrubs the copy */
    /* Until then, by env_now_ns(), its copier keeps history that the primary has given up. */
    _Atomic uint64_t keeps_until_ns;
};

static inline bool
node_is_standby(const struct node *n)
{
    return node_options_of(n)->standby != NULL;
}

/* False if it is not a standby. */
bool node_standby_look(const struct node *n, struct standby_report *out);
/* True if its last look at its store found that the store continues its directory. */
bool node_standby_follows(const struct node *n);

#endif

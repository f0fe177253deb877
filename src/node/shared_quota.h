/*
 * shared_quota.h - a quota that several databases share, beside each one's own.
 *
 * It raises no alarm, because another database can make room.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SHARED_QUOTA_H
#define NODE_SHARED_QUOTA_H

#include "node/node.h"

/* One node's part in it.  Neither function may block. */
struct shared_quota {
    /* Gives the node once it may be measured, and NULL before that ends. */
    void (*attach)(struct shared_quota *q, struct node *n);
    /* Asked before each write that needs space. */
    bool (*admits)(struct shared_quota *q, uint64_t bytes, bool is_dry_run);
};

struct node_size {
    uint64_t used;    /* as the quota counts it */
    uint64_t written; /* since the node opened, including the log that it replayed */
    int64_t revision;
    bool is_estimate; /* the engine is still being filled */
};
/* Any thread, also inside admits(). */
struct node_size node_size(struct node *n);

#endif

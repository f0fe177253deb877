/*
 * fitness.h - how a database's disk is doing, and whether the database advances.
 *
 * limits.c keeps the disk's state, and member_fitness.c watches a follower's progress.
 *
 * Threads: any, from node_open() to node_close().  Nothing here waits for the disk.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_FITNESS_H
#define NODE_FITNESS_H

#include "base/units.h"
#include "node/node.h"

#define SLOW_SYNC_NS (SECOND / 2) /* as in the alert T4DiskSlow */

struct disk_view {
    const char *trouble; /* why writes have waited for two seconds or more; or NULL */
    /* The age of the oldest call that holds up writes, unless a shortage or a restore explains it. */
    uint64_t pending_ns;
    bool is_hung; /* that age has reached two seconds */
    bool is_gone; /* the log's folder is missing, and the server has no bucket */
    /* The syncs of the last few minutes, in the logs of all databases of this server. */
    uint32_t n_syncs, n_slow_syncs;
    uint64_t sync_ns; /* their moving average, which follows the last few; 0: none */
    bool is_slow;
};

/* It also logs a hung or slow disk, at most once a minute for each server. */
void node_look_at_disk(struct node *n, struct disk_view *out);

/*
 * True if this follower has made no progress for five election timeouts, although its leader is
 * ahead or its own disk has work.  Its clients are then better off on another server.
 */
bool node_is_stalled(const struct node *n);

#endif

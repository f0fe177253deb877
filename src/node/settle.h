/*
 * settle.h - prepares a node for a long time without a server, and resumes after it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SETTLE_H
#define NODE_SETTLE_H

#include "node/node.h"

/*
 * Makes a checkpoint, and waits for the archives and removals that are due.  Each step waits up
 * to timeout_ns.  A failure only makes the next start slower.  A follower does nothing.
 */
void node_settle(struct node *n, uint64_t timeout_ns);
/* True if a lease will expire.  Those that a branch has inherited wait for a renewal. */
bool node_has_running_lease(struct node *n);
/* True while the keys of a lease that has no time left are being deleted. */
bool node_has_ending_lease(struct node *n);
/*
 * These two let automatic compaction count the time between a stop and the next opening.  Each
 * makes a brief request to the store if compaction is periodic.  A failure only delays it.
 */
void node_suspend_compaction(struct node *n);
void node_resume_compaction(struct node *n);

#endif

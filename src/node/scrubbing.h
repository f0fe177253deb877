/*
 * scrubbing.h - how the scrub of an open database is doing.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SCRUBBING_H
#define NODE_SCRUBBING_H

struct node;

/* True if this server scrubs it, and that keeps failing, or a pass takes too long. */
bool node_scrub_is_stuck(struct node *n);

#endif

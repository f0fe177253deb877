/*
 * unfinished.h - tells a new leader of a change that is only partly written.
 *
 * The node keeps a copy of the record, and does not look into it.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_UNFINISHED_H
#define NODE_UNFINISHED_H

#include "format/unfinished.h"
#include "node/node.h"

/*
 * Registers fn to run now, and whenever the node begins to lead, if it has such a record.  It
 * must not block or call the node.  NULL unregisters it, and waits for a running call.
 */
void node_on_unfinished(struct node *n, void (*fn)(void *arg), void *arg);
/* Runs that function again, on the same condition. */
void node_tell_unfinished(struct node *n);
/* Appends the record.  False: there is none. */
bool node_unfinished(struct node *n, struct buffer *out);
/* [commit role] Would the quota and the disk admit this much for the parts of a change? */
bool node_has_room_for_unfinished(struct evaluation *e, uint64_t bytes);

#endif

/*
 * parent_watch.h - what the server of an outside branch knows about its parent.
 *
 * Threads: any, from node_open() to node_close().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_PARENT_WATCH_H
#define NODE_PARENT_WATCH_H

#include "plugin/object/fate.h"

struct node;

/* It does not block.  A hosted branch gets the report of its server's own database. */
void node_parent_report(struct node *n, struct parent_report *out);

#endif

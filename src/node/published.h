/*
 * published.h - facts about the published state that the checks of a request need.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_PUBLISHED_H
#define NODE_PUBLISHED_H

#include "node/node.h"

bool node_has_format(const struct node *n, uint32_t data_format); /* or a newer one */
/* -1 if it was never compacted. */
int64_t node_compacted_revision(struct node *n);

/*
 * fn runs after new accounts were published, and before their change is acknowledged.  It may
 * call node_accounts(), and must not block.  NULL unregisters it, and waits for a running call.
 */
void node_on_accounts(struct node *n, void (*fn)(void *arg), void *arg);

#endif

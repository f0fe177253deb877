/*
 * erasure.h - what others need to know of the removal of old history from this disk.
 *
 * Any thread may call these.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ERASURE_H
#define NODE_ERASURE_H

#include "format/objects.h"
#include "node/node.h"

/* True while it refuses clients, because it was off during a `t4 forget`. */
bool node_erases_first(const struct node *n);
/* True while it removes what the store has given up, and nothing keeps it from finishing. */
bool node_is_erasing(struct node *n);
/*
 * Returns when the history of keys in a closed directory begins.  0: the store has given up a
 * part of it, which a node would remove.  UINT64_MAX: it has none.
 */
uint64_t node_directory_oldest_ms(struct env *env, const char *dir,
                                  const struct manifest_object *m);

#endif

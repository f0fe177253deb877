/*
 * triggers.h - lets a request's admit() see which keys have triggers, and what they write.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_TRIGGERS_H
#define NODE_TRIGGERS_H

#include "node/node.h"

/* True if a write to this key may fire a trigger. */
bool node_evaluated_has_trigger(const struct evaluation *e, struct t4_slice key);
/* True if a trigger runs when this key expires.  An empty key stands for any key. */
bool node_evaluated_has_expiry_trigger(const struct evaluation *e, struct t4_slice key);

/* [commit role] A missing key has version 0.  The bytes last only for the call. */
typedef void node_observer_fn(void *arg, const struct key_value *before,
                              const struct key_value *after);
/*
 * If triggers run for this request, `fn` gets each key that it writes in the end, also in a dry
 * run.  The request may still fail afterwards, or be admitted again.
 */
void node_evaluated_observe(struct evaluation *e, node_observer_fn *fn, void *arg);

#endif

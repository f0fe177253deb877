/*
 * triggers.h - lets a request's admit() see which keys have triggers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_TRIGGERS_H
#define NODE_TRIGGERS_H

#include "node/node.h"

/* True if a write to this key may fire a trigger. */
bool node_evaluated_has_trigger(const struct evaluation *e, struct t4_slice key);

#endif

/*
 * move_at_start.h - `t4 etcd` moves the built-in store once it is given --object-store.
 *
 * Nobody can run `t4 store move` between two starts of a static pod.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_MOVE_AT_START_H
#define SERVER_MOVE_AT_START_H

#include "server/options.h"

/* The server has an object store, and its directory still uses the built-in one. */
bool move_at_start_is_due(const struct run_options *o);
/* Moves it to b->store, or continues an interrupted move.  Call it before the node opens. */
t4_status move_at_start(const struct run_options *o, const struct backends *b,
                        void (*fatal)(void *arg, const struct error *error),
                        struct error *error);

#endif

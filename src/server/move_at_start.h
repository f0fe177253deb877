/*
 * move_at_start.h - `t4 etcd` moves the built-in store once it is given --object-store.
 *
 * Nobody can run `t4 store move` between two starts of a static pod.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_MOVE_AT_START_H
#define SERVER_MOVE_AT_START_H

#include "server/first_start.h"

/* The server has an object store, and its directory still uses the built-in one. */
bool move_at_start_is_due(const struct run_options *o);
/* Moves it to b->store, or continues an interrupted move.  Call it before the node opens. */
t4_status move_at_start(const struct run_options *o, const struct backends *b,
                        void (*fatal)(void *arg, const struct error *error),
                        struct error *error);

/*
 * That store holds a restored snapshot that was never served.  Other members may have restored it
 * too, so the first start decides about it, with the next functions.
 */
bool move_at_start_is_of_snapshot(const struct run_options *o);
/* Moves it to f->store, or resumes.  Returns INVALID or PRECONDITION if the prefix is taken. */
t4_status move_snapshot(const struct first_start *f, struct error *error);
/* Has some member moved the same snapshot, with the same bump, to f->store? */
t4_status move_find_snapshot(const struct first_start *f, bool *is_found,
                             struct error *error);
/* Deletes the built-in store.  Call it only once the object store has that snapshot. */
t4_status move_drop_snapshot(const struct run_options *o, struct error *error);

#endif

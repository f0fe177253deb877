/*
 * replace_int.h - replaces the whole state of a serving node with a checkpoint.
 *
 * Connections and watch streams stay open.  Reads and writes wait meanwhile.
 *
 * Lock: take replacement.lock after the role.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_REPLACE_INT_H
#define NODE_REPLACE_INT_H

#include "node/commit/sync_int.h"
#include "node/evaluation/evaluation_int.h"
#include "node/keeper/upkeep_int.h"

struct replacement {
    struct sync *sync;
    struct engine_thread *engine_thread;
    struct keeper *keeper;
    struct mutex lock;
    bool is_closed;  /* [lock] the node is stopping */
    bool has_failed; /* [lock] the three threads were not restarted */
};

/*
 * Takes over `next`, which comes from filling_prepare().  Its checkpoint must be committed,
 * and above the end of the local log, which then continues after it.  No response may be
 * waiting for a commit.  Any failure but CANCELLED (the node is stopping) is fatal.  [role]
 */
[[nodiscard]] t4_status replace_state(struct replacement *r, struct evaluation *e,
                                      struct hydration *next, struct error *error);
/* Waits for a replacement, and refuses later ones.  Returns whether the threads run. */
bool replace_close(struct replacement *r);

/* [role] Makes a single server's log continue in a higher term.  It may be serving. */
t4_status replace_term(struct replacement *r, struct evaluation *e, uint64_t term,
                       struct error *error);

#endif

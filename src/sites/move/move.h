/*
 * move.h - moves the store of a stopped database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MOVE_MOVE_H
#define MOVE_MOVE_H

#include "log/leadership/leadership.h"

enum move_action { MOVE_IT, MOVE_DRY_RUN, MOVE_ABORT };

struct move_options {
    struct env *env;
    struct object_store *source, *target; /* belong to the caller */
    uint64_t timeout_ns;                  /* of one request */
    enum move_action action;
    /* If the source is a built-in store: what its directory remembers.  The caller locks that. */
    const struct leadership_recollection *built_in;
    void (*say)(const char *text); /* what the operator must do; may be NULL */
};

struct move_result {
    uint64_t objects, bytes; /* that the move copies */
    uint64_t there; /* how many of them were at the target when this call began */
    bool was_done;  /* there was nothing left to do */
    /* Of an abort, even if it fails: */
    bool unmarked;          /* the source can be used again */
    uint64_t removed, left; /* objects at the target */
};

/*
 * It blocks, and reports to the thread's task.  The same call continues an interrupted one.
 * INVALID: the source does not allow the action.  PRECONDITION: the target is not empty, or
 * another call has taken over.  UNSUPPORTED: the target does not honour conditions.
 */
[[nodiscard]] t4_status move_store(const struct move_options *options,
                                   struct move_result *out, struct error *error);

#endif

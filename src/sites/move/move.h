/*
 * move.h - moves the store of a stopped database: copies every object, `cluster` last.
 *
 * These are the steps.  Each may be interrupted; the same call continues there:
 *   1 CAS of the source's lock: it is marked as moving to the target, and no server
 *     takes it any more
 *   2 `moving` is created at the target, which must be empty: the prefix now belongs to
 *     the move
 *   3 all objects but the three below are created at the target with the source's bytes
 *   4 `manifest/latest` as it is, then `leader-lock`, released and without the mark
 *   5 both places are listed and compared
 *   6 CAS of the source's lock: moved.  This decides; before it, the move can be undone
 *   7 `cluster` is created at the target: from now on it is a store
 *   8 `moving` is removed
 *
 * Invariants
 *  (1) the move only reads the source, except for its lock
 *  (2) `cluster` is created at the target only after step 6, and step 6 only succeeds if
 *      the mark of step 1 is still there: at no time can both places be used
 *  (3) the move never overwrites objects at the target: those there must have the same
 *      bytes
 *
 * Threads: one call at a time; copying uses threads of its own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MOVE_MOVE_H
#define MOVE_MOVE_H

#include "base/env/env.h"
#include "plugin/object/object.h"

/* How far the copying is.  No other step takes long. */
struct move_progress {
    uint64_t objects, bytes;         /* done, including those that were there already */
    uint64_t all_objects, all_bytes; /* of the source */
};

struct move_options {
    struct env *env;
    struct object_store *source, *target; /* belong to the caller */
    uint64_t timeout_ns;                  /* of one request */
    /*
     * The source is the built-in store of a data directory that the caller has locked.
     * The directory remembers whether the store has all acknowledged writes, and the
     * highest counters.
     */
    bool built_in;
    bool all_in_store;
    uint64_t lock_counter, manifest_counter;
    /*
     * Called a few times a second on the caller's thread while objects are copied; may be
     * NULL.
     */
    void (*progress)(void *arg, const struct move_progress *p);
    void *arg;
    void (*say)(const char *text); /* what the operator must do; may be NULL */
};

struct move_result {
    uint64_t objects, bytes; /* of the source, without its lock, manifest and `cluster` */
    uint64_t there; /* how many of them were at the target when this call began */
    bool was_done;  /* there was nothing left to do */
    /* move_take_back(): */
    bool unmarked;          /* the source's lock had a mark, which is gone */
    uint64_t removed, left; /* objects at the target */
};

/*
 * Checks both places, and writes nothing.  The errors are those of move_store() before
 * step 1.
 */
t4_status move_plan(const struct move_options *options, struct move_result *out,
                    struct error *error);
/*
 * Moves the store, or continues an interrupted move.  INVALID: the source is empty, in
 * use, not shut down properly, or moves elsewhere; or the target is not empty.
 * UNSUPPORTED: the target does not honour conditions.  CORRUPT: an object is damaged or
 * differs.
 */
t4_status move_store(const struct move_options *options, struct move_result *out,
                     struct error *error);
/*
 * Removes the mark from the source's lock, then removes from the target what certainly
 * belongs to this move.  INVALID: step 6 is done, or there is no such move.  An error
 * with out->unmarked: the source can be used again, but the target was not cleaned.
 */
t4_status move_take_back(const struct move_options *options, struct move_result *out,
                         struct error *error);

#endif

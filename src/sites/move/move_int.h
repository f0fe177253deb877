/*
 * move_int.h - what the files of this folder share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MOVE_MOVE_INT_H
#define MOVE_MOVE_INT_H

#include "base/env/thread.h"
#include "base/slice.h"
#include "data/copier/sync.h"
#include "format/objects.h"
#include "log/objectlog/objectlog.h"
#include "sites/move/move.h"

#define MARK_TRIES 5 /* another process may write the lock at the same moment */

/* One run of a move without servers. */
struct move {
    struct move_options options;
    struct move_result *result;
    bool is_plan;            /* stop before the first write, other than the probe's */
    struct objectlog *chain; /* of the source */
    const char *location;    /* of the target, as the lock names it */
    /* From the source's lock when it was marked: identifies the move. */
    uint8_t put_id[PUT_ID_BYTES];
    struct copier *copier;
    _Atomic uint64_t objects, bytes; /* that step 3 has done */
    bool degraded; /* the source's store; only its callback touches it */
};

void move_init(struct move *m, const struct move_options *options,
               struct move_result *result);
void move_destroy(struct move *m);
/* Opens the source's chain.  INVALID: there is nothing, or only an incomplete store. */
t4_status move_open_source(struct move *m, struct error *error);
/* INVALID: the lock's mark names another place than ours. */
t4_status move_check_mark(const struct move *m, struct error *error);

/* Removes the mark from the source's lock. */
[[nodiscard]] t4_status move_unmark(struct move *m, struct error *error);

struct target {
    bool is_claimed, is_store;
    struct moving_object claim;
    struct cluster_object cluster;
};
t4_status move_read_target(struct move *m, struct target *out, struct error *error);
/* True if the target has a claim of this source, from this move or an earlier one. */
bool move_has_claimed(const struct move *m, const struct target *t);

/* --- objects.c ---------------------------------------------------------------------- */

/* INVALID: the key belongs to a database below the source's prefix. */
t4_status move_refuse_nested(const struct object_store *source, struct t4_slice key,
                             struct error *error);
t4_status move_refuse_occupied(t4_status status, const char *to, struct t4_slice key,
                               struct error *error);
/* Reserves the target, as copier_create() would.  PRECONDITION: another move has it. */
[[nodiscard]] t4_status move_put_claim(struct copier *c, struct t4_slice key,
                                       struct moving_object claim, const char *source,
                                       bool is_there, struct error *error);

struct pair {
    struct t4_slice key;
    bool at_source, at_target;
    uint64_t source_bytes, target_bytes;
};
typedef t4_status move_pair_fn(void *arg, const struct pair *p, struct error *error);
/*
 * Calls fn with each key of the two places, in order, except for keys that probes have
 * left.
 */
t4_status move_walk(struct move *m, move_pair_fn *fn, void *arg, struct error *error);
/* INVALID: the key belongs to a database below the source's prefix, or is a fleet's claim. */
t4_status move_check_object(struct move *m, struct t4_slice key, struct error *error);
/* Lock, manifest, `cluster` and `moving` are not copied like the other objects. */
bool move_is_special(struct t4_slice key);

struct copier *move_new_copier(struct move *m);
/* As copier_create(), with a hint. */
[[nodiscard]] t4_status move_create(struct move *m, const char *key,
                                    const struct buffer *body, struct error *error);
/* Step 3.  m->result has the totals. */
[[nodiscard]] t4_status move_copy(struct move *m, struct error *error);

#endif

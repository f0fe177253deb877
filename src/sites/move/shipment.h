/*
 * shipment.h - the steps that move one database with its branches, with or without servers.
 *
 * One thread takes the steps.  BUSY means that something has changed meanwhile: take the
 * shipment again, and repeat them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MOVE_SHIPMENT_H
#define MOVE_SHIPMENT_H

#include "base/env/task.h"
#include "base/memory.h"
#include "data/copier/sync.h"
#include "format/transit.h"
#include "format/wire/failure.h"
#include "plugin/object/redirect.h"

#define MOVE_ATTEMPTS 10u

struct shipment;
/* Gives the text of a lock that mark.  EXISTS: there is nothing to change. */
typedef t4_status lock_edit_fn(struct shipment *s, struct t4_slice key,
                               struct buffer *text, enum move_state mark,
                               struct error *error);

struct shipment {
    /* The caller sets these, and the rest begins as zeros. */
    uint64_t timeout_ns; /* of one request */
    uint64_t run;        /* random, and not 0 unless it aborts the move */
    struct moving_object claim;
    bool has_servers, is_tenant;
    uint32_t patience_ms; /* how long the servers shall wait in a freeze */
    lock_edit_fn *edit_lock;
    t4_status (*check_cancelled)(struct shipment *s, struct error *error); /* optional */

    struct object_store *source, *target;
    struct copier *copier;  /* the caller frees it, and `sync` */
    struct transit transit; /* as we last read or wrote it */
    struct t4_object_info version;
    struct copier_sync sync;
    _Atomic uint64_t floor;     /* of the manifest that was copied last */
    _Atomic bool has_open_lock; /* a pass has met one without the mark */
    bool is_taken, is_reserved;
};

/* --- shipment.c: the source --- */

/* The copy reports to the calling thread's task. */
void shipment_open(struct shipment *s, struct object_store *source,
                   struct object_store *target);
/* The target's URL, as probe/transit has it. */
const char *shipment_to(const struct shipment *s);
t4_status shipment_read(struct shipment *s, struct error *error);
/* Stores s->transit with that phase. */
[[nodiscard]] t4_status shipment_write(struct shipment *s, enum transit_phase phase,
                                       struct error *error);
/* Makes this run the only one.  The phase is then OPEN or MOVED. */
[[nodiscard]] t4_status shipment_take(struct shipment *s, struct error *error);
/* PRECONDITION: probe/transit has changed hands.  Call it between a read and its swap. */
t4_status shipment_confirm(struct shipment *s, struct error *error);
/* Applies `edit` to the lock of each branch, and then to main's. */
[[nodiscard]] t4_status shipment_mark(struct shipment *s, lock_edit_fn *edit,
                                      enum move_state mark, struct error *error);
/* Whether the passes copy this object. */
bool shipment_carries(const struct shipment *s, struct t4_slice key);
/* INVALID: the key belongs to a database below the source's prefix. */
t4_status shipment_refuse_nested(const struct shipment *s, struct t4_slice key,
                                 struct error *error);
/* Copies until little is left. */
[[nodiscard]] t4_status shipment_copy(struct shipment *s, struct error *error);
/* Checks the copy, freezes the marked source, copies the rest, and decides. */
[[nodiscard]] t4_status shipment_switch(struct shipment *s, struct error *error);
/* Frees the source, unless the move is decided.  Only an abort takes it from another run. */
[[nodiscard]] t4_status shipment_withdraw(struct shipment *s, struct error *error);

/* --- target.c --- */

/* PRECONDITION unless the target is empty, or *is_ours.  It only reads. */
t4_status shipment_check_target(struct shipment *s, bool *is_ours, struct error *error);
[[nodiscard]] t4_status shipment_reserve(struct shipment *s, struct error *error);
/* PRECONDITION: these bytes at the target may belong to another program. */
t4_status shipment_check_own(const struct shipment *s, struct t4_slice key,
                             struct t4_slice body, struct error *error);
/* After the decision: fails unless the target still has the copy.  It only reads. */
t4_status shipment_check_arrival(struct shipment *s, bool *is_store, struct error *error);
/* After the decision: retires the source, and makes the target a store. */
[[nodiscard]] t4_status shipment_finish(struct shipment *s, struct error *error);
/* After a withdrawal: removes the copy.  With `is_exact`, the claim must have our put id. */
[[nodiscard]] t4_status shipment_clean(struct shipment *s, bool is_exact,
                                       uint64_t *removed, uint64_t *left,
                                       struct error *error);

#endif

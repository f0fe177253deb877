/*
 * rehearsal_int.h - keeps waits for the disk and long reads out of the commit role.
 *
 * The role gives up on a write that would hold it up.  A worker then evaluates that write on a
 * snapshot, without any effect, and submits it again.  This brings its keys into memory.  For a
 * long transaction it also takes notes, and later builds the response (data/txn/notes.h).
 *
 * Invariants
 *  (1) Only the evaluation in the role has effects, and it alone decides the response.  The one
 *      exception is a rehearsal that exceeds the request's limits: that refuses it.
 *  (2) A client's request stands aside at most twice, and stays charged to the backlog meanwhile.
 *  (3) A worker that holds a snapshot waits neither for a commit nor for the role.
 *
 * Threads: every function that takes a struct evaluation needs the role.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_REHEARSAL_INT_H
#define NODE_REHEARSAL_INT_H

#include "format/entry.h"
#include "node/commit/role_int.h"
#include "node/core/request_int.h"

struct rehearsals {
    /* [const] */
    struct core *core;
    struct publication *publication;
    struct role *role;
    void (*resubmit)(struct intake *in, struct node_request *r);
    void (*left_role)(struct intake *in);
    struct workers *disk_workers, *long_workers;
    uint64_t hash_seed;

    struct rehearsal *running; /* [role] those that need to know what is written */
};

void rehearsals_init(struct rehearsals *all, uint64_t hash_seed);
/* Once the intake refuses requests, and all that it took are answered. */
void rehearsals_stop(struct rehearsals *all);
void rehearsals_free(struct rehearsals *all);

/* Evaluates a put, a delete or a transaction in e->txn.  rehearsal_end() must follow. */
enum etcd_error rehearsal_evaluate(struct evaluation *e, struct node_request *r,
                                   bool may_omit_reads);
/* Whether the role should try this request without waiting for the disk. */
bool rehearsal_avoids_disk(const struct node_request *r);
/* After a failure.  True: the request now belongs to a worker. */
bool rehearsal_takes_over(struct evaluation *e, struct node_request *r,
                          enum etcd_error error);
/* The same for an expiry that could not read the keys of this lease. */
void rehearsal_take_expiry(struct evaluation *e, struct node_request *r, int64_t lease);
/* If reads were omitted, the worker takes e->reader and does them.  `revision` is that before. */
void rehearsal_end(struct evaluation *e, struct node_request *r, int64_t revision,
                   bool has_succeeded);
/* Call it for each new entry. */
void rehearsals_note_entry(struct rehearsals *all, uint64_t index,
                           const struct mutation *m, size_t n);

#endif

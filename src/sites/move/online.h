/*
 * online.h - moves a store while its servers run.
 *
 * Every server has a *mover*, which answers the questions of a move and settles in the new
 * store.  One of them also carries the move out.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MOVE_ONLINE_H
#define MOVE_ONLINE_H

#include "fleet/catalog/catalog.h"

typedef t4_status mover_record_fn(void *arg, struct t4_slice record, struct error *error);

/* What they point to must outlive the mover. */
struct mover_options {
    struct env *env;
    const struct settings *set;
    struct fleet *fleet;
    struct catalog *catalog;    /* of a fleet */
    struct object_store *store; /* of main, or of the catalog */
    const char *own_dir;        /* of that database */
    const char *next_store;     /* or NULL */
    void *arg;
    /* Makes the data directory remember that its store is now `next_store`. */
    t4_status (*remember)(void *arg, struct error *error);
    /* Calls fn with each record of the catalog. */
    t4_status (*list_records)(void *arg, mover_record_fn *fn, void *fn_arg,
                              struct error *error);
};

struct online_report {
    /* Nothing tells outside branches of the move, so the operator must. */
    void (*outside_branch)(void *arg, const char *database, const char *branch);
    void *arg;
    uint32_t detached; /* out: the databases that stay in the old store */
};

struct mover *mover_start(const struct mover_options *options);
void mover_stop(struct mover *m); /* cancels a run */
void mover_free(struct mover *m);

/* One call at a time; both block.  The same call continues an interrupted one. */
t4_status mover_run(struct mover *m, struct online_report *report, struct error *error);
t4_status mover_abort(struct mover *m, struct error *error);
/* Any thread.  A run gives up as long as an abort waits for its turn. */
void mover_count_waiting_aborts(struct mover *m, int change);

#endif

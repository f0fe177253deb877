/*
 * online_int.h - what the files of an online move share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MOVE_ONLINE_INT_H
#define MOVE_ONLINE_INT_H

#include "base/env/lazy.h"
#include "base/env/task.h"
#include "fleet/reseed.h"
#include "log/route/route.h"
#include "sites/move/move_int.h"
#include "sites/move/online.h"

enum mover_view {
    VIEW_WATCH,
    VIEW_OWN,
    VIEW_ROOT_SOURCE,
    VIEW_ROOT_TARGET,
    VIEW_TENANT_SOURCE,
    VIEW_TENANT_TARGET,
    MOVER_VIEWS
};

struct mover {
    struct mover_options options;
    struct lazy_thread watch;
    uint64_t answered; /* [watch] */
    bool has_settled;  /* [watch] */

    struct mutex lock;
    struct condition stopped;
    struct object_store *view[MOVER_VIEWS]; /* [lock to set] a stop cancels them */
    _Atomic bool is_stopping;
    _Atomic int n_aborts; /* that wait for their turn */
};

/* One run of the move. */
struct online {
    struct mover *mover;
    struct online_report *report;
    struct task *task;
    uint64_t run;          /* 0: it aborts the move */
    struct shipment *root; /* main, or the catalog */
    struct buffer tenants; /* pointers to their shipments */

    /* Of the root. */
    struct node *node;
    struct object_store *store;
    struct node_directory_view identity;
};

/* A database with its branches.  They change their store at one moment. */
struct shipment {
    struct online *online;
    struct catalog_place place; /* of a tenant */
    struct copier_sync sync;
    _Atomic uint64_t floor;     /* of the manifest that was copied last */
    _Atomic bool has_open_lock; /* a pass has met one without the mark */
    bool is_taken, is_finished;
    bool commits_in_store; /* so a freeze holds up clients */

    /* While it is open. */
    struct object_store *store; /* a tenant's, with its route */
    struct object_store *source, *target;
    struct copier *copier;
    const char *to;
    struct transit transit;
    struct t4_object_info version;
};

/* shipment.c.  Only the root and one tenant are open at a time.  Always close. */
struct shipment *shipment_new(struct online *o);
t4_status shipment_open(struct shipment *s, struct error *error);
void shipment_close(struct shipment *s);
void shipment_free(struct shipment *s);
/* Reads s->transit, and stores it with another phase.  BUSY: it has changed meanwhile. */
t4_status shipment_read(struct shipment *s, struct error *error);
[[nodiscard]] t4_status shipment_write(struct shipment *s, enum transit_phase phase,
                                       struct error *error);
/* Claims the target, and makes this run the only one.  The phase is then OPEN or MOVED. */
t4_status shipment_take(struct shipment *s, struct error *error);
/* Fails as shipment_mark() would if a branch has a server of its own.  It only reads. */
t4_status shipment_check_branches(struct shipment *s, struct error *error);
/* Copies until little is left. */
t4_status shipment_copy(struct shipment *s, struct error *error);
/* Edits all locks of the source, as transit_mark() does.  It fails if a stranger holds one. */
[[nodiscard]] t4_status shipment_mark(struct shipment *s, enum move_state mark,
                                      struct error *error);
/* Freezes the marked source, copies the rest, and decides.  BUSY: take it, and try again. */
[[nodiscard]] t4_status shipment_switch(struct shipment *s, struct error *error);
t4_status shipment_finish(struct shipment *s, struct error *error);
/* Puts a new view of `store` into the slot, and returns it.  NULL only closes the old one. */
struct object_store *mover_set_view(struct mover *m, enum mover_view slot,
                                    struct object_store *store);
/* CANCELLED: the server stops, or an abort waits. */
t4_status online_pause(const struct online *o, uint64_t ns, struct error *error);

#endif

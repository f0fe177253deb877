/*
 * sync.h - makes a target that nobody reads equal to its source, object by object.
 *
 * A round copies what the manifests reach.  A move needs more: a running leader relies on files
 * that it has not published yet.  So a pass goes by the listing, and copies what has changed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef COPIER_SYNC_H
#define COPIER_SYNC_H

#include "data/copier/copier.h"

/* Start with zeros after `arg`.  It takes about 150 bytes for each object. */
struct copier_sync {
    uint64_t cluster_id, lineage; /* of main; zeros while it is being created */
    /* Gets each key of the source, and at first of the target.  NOTFOUND: leave it alone. */
    t4_status (*select)(void *arg, struct t4_slice key, struct error *error);
    /*
     * Several threads call edit() with each object read, and confirm() before they replace the
     * bytes `old` at the target.  Those are empty if the object is to be removed.
     */
    void (*edit)(void *arg, struct t4_slice key, struct buffer *body);
    t4_status (*confirm)(void *arg, struct t4_slice key, struct t4_slice old,
                         struct error *error);
    void *arg;

    bool knows_target; /* clear it, and the next pass looks for changes there too */
    uint64_t objects, bytes, changes; /* of the last pass */
    _Atomic bool is_inexact;          /* its listing was outdated or wrong */
    struct buffer last;               /* the key at which that ended */
    struct buffer entries;            /* private */
};

/* One pass.  Later ones may use another copier of the same stores. */
t4_status copier_sync(struct copier *c, struct copier_sync *s, struct error *error);
void copier_sync_free(struct copier_sync *s);

/* INVALID: a listing of the source at rest has ended too early.  `floor` is its manifest's. */
t4_status copier_check_end(struct copier *c, struct t4_slice last, uint64_t floor,
                           struct error *error);

#endif

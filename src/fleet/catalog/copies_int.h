/*
 * copies_int.h - what copies.c and copy_visit.c share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CATALOG_COPIES_INT_H
#define CATALOG_COPIES_INT_H

#include "fleet/catalog/catalog_int.h"
#include "fleet/catalog/copies.h"

struct tenant_copy {
    struct tenant_copies *all;
    struct record record; /* [const] */
    struct job job;
    _Atomic bool is_running;

    /* [scheduler] */
    bool is_listed, has_result;
    bool is_announced; /* the primary says that it is open */
    bool is_behind;    /* it needs a visit that begins after now */
    bool needs_check;  /* the same, but there is no sign of a change */
    bool is_urgent;    /* the running visit counts for the lag */
    uint64_t fresh_ns, due_ns, pause_ns;
    struct error *failure; /* of the last visit, or NULL */

    /* The job's while it runs, and otherwise the scheduler's. */
    bool is_exact, is_thorough, stays_open;
    bool is_at_rest;  /* then the copy is complete, and no server has a lock */
    bool has_changed; /* since it was last pruned */
    uint64_t reached_ns, prune_ns, sizes_ns, manifests, registries;
    uint8_t manifest[HASH_BYTES]; /* the hash of the source's, when it came to rest */
    struct error *result;
    struct object_store *source, *target; /* [lock to set] and so is the next */
    struct follower *follower;
};

struct tenant_copies {
    struct catalog *catalog;
    struct follower_options options; /* [const] */
    struct workers *busy, *resting;  /* so that no sweep delays an open database */
    struct mutex lock;
    _Atomic bool is_stopping;

    /* [scheduler] */
    struct tenant_copy **at; /* by name */
    size_t n;
    int64_t listed_revision, awaited_revision; /* of the catalog */
    uint64_t listed_ns, awaited_ns;            /* when the source had those */
    json_t *awake, *copied_open;
    uint64_t awake_ns, sweep_ns;
    unsigned n_exact_sweeps;
};

/* copy_visit.c */
void tenant_copy_run(struct job *job);
void tenant_copy_cancel(struct tenant_copy *t); /* [lock] */
void tenant_copy_close(struct tenant_copy *t);

#endif

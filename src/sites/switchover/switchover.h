/*
 * switchover.h - changes which of two sites is the primary.
 *
 * All state is in the two stores.  So every call may be interrupted and repeated, and several may
 * run at once.  The calls block; object_cancel() of both stores ends them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SWITCHOVER_SWITCHOVER_H
#define SWITCHOVER_SWITCHOVER_H

#include "log/objectlog/site.h"

/* Gets the stores of one database's main on both sites.  `other` is NULL if it is not needed. */
typedef t4_status family_fn(void *arg, struct object_store *own,
                            struct object_store *other, struct error *error);

/* The site whose catalog or registries say which databases exist. */
enum site_side { SIDE_OWN, SIDE_OTHER };

struct sites {
    struct env *env;
    struct object_store *own, *other; /* of main, or of the catalog */
    const char *own_url;              /* with its parameters */
    uint64_t timeout_ns;              /* of one request */
    /*
     * Only for a fleet.  Calls fn for each tenant, on several threads, and returns the first
     * failure.  With SIDE_OWN it must not use the other site, which may be NULL.
     */
    t4_status (*each_tenant)(const struct sites *s, enum site_side side, family_fn *fn,
                             void *fn_arg, struct error *error);
    const struct settings *set; /* for each_tenant */
    /* Optional.  Says what a call is waiting for.  Any thread. */
    void (*waiting)(void *arg, const char *what);
    void *arg;
    bool uses_threads; /* to work on several branches at once */
    bool accepts_loss; /* a log of `own` that has a damaged slot ends before it */
};

/* A handle for site_read().  Close it with objectlog_close(). */
struct objectlog *sites_handle(const struct sites *s, struct object_store *store);

/*
 * Makes the standby `own` the primary, and `other` its standby.  It needs a copier and a caller of
 * sites_tend() on `own`.  It waits for `patience_ns` for the copy, as long again for the branches
 * to close, and again while writes pause.  After a failure it aborts, if it can.  It returns EXISTS
 * if `own` already was the primary, and INVALID if a branch is in the way.
 */
t4_status switchover_run(const struct sites *s, uint64_t patience_ns,
                         struct error *error);
/* Undoes that.  NOTFOUND: there is nothing to undo.  EXISTS: it is already decided. */
t4_status switchover_abort(const struct sites *s, struct error *error);
/* Extends the hint of a switchover that may have failed because the primary is lost. */
t4_status switchover_mention_recovery(struct error *error);

/*
 * A server's part: answers a switchover, and finishes or aborts what a command has left.  *site
 * was just read from `own`, and is updated.  It has not changed for `age_ns`.  `other` is needed
 * only in the role SITE_TAKING.
 */
t4_status sites_tend(const struct sites *s, struct site_object *site, uint64_t age_ns,
                     struct error *error);

/*
 * Finds out whether the database in `folder` may still serve in this version of `site`, whose role
 * is SITE_YIELDING.  That is so while the switchover closes the branches.
 */
t4_status sites_is_spared(const struct sites *s, struct object_store *main,
                          struct branch_folder folder, const struct site_object *site,
                          bool *is_spared, struct error *error);

#endif

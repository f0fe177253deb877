/*
 * promotion.h - makes a standby the primary without the other site, and deals with that site later.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PROMOTION_PROMOTION_H
#define PROMOTION_PROMOTION_H

#include "sites/switchover/switchover.h"

enum gap_kind {
    GAP_IN_SLOTS,    /* a promotion gives up what follows */
    GAP_IN_ARCHIVES, /* a promotion leaves that branch or tenant closed */
    GAP_IN_MAIN      /* the same in main's archives, so a promotion could not finish */
};

/* Gets a database's store, and for slots the last revision before the gap.  Any thread. */
typedef void gap_fn(void *arg, const char *url, enum gap_kind kind, int64_t revision);
/* Names each log of the standby `own` that has lost entries.  Call it before promotion_run(). */
t4_status promotion_find_gaps(const struct sites *s, gap_fn *found, void *arg,
                              struct error *error);
/* Makes the standby `own` the primary without the other site.  EXISTS: it already was. */
t4_status promotion_run(const struct sites *s, struct error *error);
/* Fences the site that a promotion has replaced, unless that is done. */
t4_status promotion_fence(const struct sites *s, struct error *error);
/*
 * Fences `own`, which has found out that the store `promoted` has replaced it, or finishes such
 * a fence.  *site was read from `own`, and is updated.  PRECONDITION: it has changed since then.
 */
t4_status promotion_fence_own(const struct sites *s, struct site_object *site,
                              const char *promoted, struct error *error);
/* Gives up promotion_fence(), for a site that will never return. */
t4_status promotion_forget(const struct sites *s, struct error *error);

/* One file of entries that a promotion has lost, or a problem. */
struct lost_writes {
    const char *source; /* a store or a directory */
    const char *path;   /* NULL with a problem */
    const char *problem;
    uint64_t entries;
    int64_t first_revision, last_revision;
};

struct rescue_options {
    const char *folder;
    const char *const *data_dirs;
    size_t n_data_dirs;
    void (*found)(void *arg, const struct lost_writes *w); /* any thread */
    void *arg;
};

/* Saves what the primary `own` lacks of the fenced site. */
t4_status promotion_rescue(const struct sites *s, const struct rescue_options *o,
                           struct error *error);

#endif

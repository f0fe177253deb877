/*
 * count.h - counts the user keys of a range without walking it.
 *
 * sql-like-docs/internals/counting.md has the design.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_COUNT_H
#define MVCC_COUNT_H

#include "data/mvcc/mvcc.h"

/*
 * The keys of a new interval of the stored counts.  Builds with assertions use short
 * intervals, so that tests with few keys have many of them.
 */
#ifdef T4_ASSERTIONS
#define INTERVAL_KEYS 16
#else
#define INTERVAL_KEYS 192
#endif

/*
 * Counts the user keys in [lo, hi) at a revision, with the whole overlay on top.  The
 * engine must hold that range.  A walk of the same reader cannot continue afterwards.
 *
 * The revision must have been published before mvcc_read_begin(), unless the caller holds
 * the commit role.  It must not be below mvcc_compacted(), read after mvcc_read_begin().
 */
struct mvcc_count {
    struct t4_slice hi; /* as for a walk */
    int64_t revision;
    uint64_t steps;   /* how much more it may do; walking a key is one step */
    bool hurried;     /* for a polling thread: rather give up than exceed the steps */
    bool until_first; /* stop at the first key that exists; not with an overlay */
    bool is_a_check;  /* the caller looks for damage, so a walk may disagree */
    /* The results.  Start with zeros, and free `at`. */
    int64_t keys; /* in [lo, at) */
    struct buffer at;
    bool done; /* false: it ran out of steps */
};
t4_status mvcc_count(struct mvcc_reader *r, struct t4_slice lo, struct mvcc_count *c);

/*
 * For an engine that is being filled from the checkpoint at revision `after`: by how many
 * keys has [lo, hi) grown from then until `revision`?  The engine need not hold the range.
 * UNAVAILABLE: only the checkpoint's records could tell.
 */
t4_status mvcc_count_growth(struct mvcc_reader *r, struct t4_slice lo, struct t4_slice hi,
                            int64_t after, int64_t revision, int64_t *keys);
/* [engine thread] Such an engine now holds all keys below ikey, so they can be counted. */
void mvcc_installed_below(struct mvcc *m, struct t4_slice ikey);

#endif

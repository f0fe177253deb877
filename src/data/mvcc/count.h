/*
 * count.h - counts the user keys of a range.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_COUNT_H
#define MVCC_COUNT_H

#include "data/mvcc/mvcc.h"

/*
 * Counts the user keys in [lo, hi) at a revision, with the whole overlay on top.  It
 * walks only the parts that no earlier count has walked (tally.h).  A walk of the same
 * reader cannot continue afterwards.
 *
 * The revision must have been published before mvcc_read_begin(), unless the caller holds
 * the commit role.  It must not be below mvcc_compacted(), read after mvcc_read_begin().
 */
struct mvcc_count {
    struct t4_slice hi; /* as for a walk */
    int64_t revision;
    uint64_t steps;   /* how many more versions it may examine */
    bool hurried;     /* for a polling thread: never wait for the tally */
    bool until_first; /* stop at the first key that exists; not with an overlay */
    /* The results.  Start with zeros, and free `at`. */
    int64_t keys; /* in [lo, at) */
    struct buffer at;
    bool done; /* false: it ran out of steps */
};
t4_status mvcc_count(struct mvcc_reader *r, struct t4_slice lo, struct mvcc_count *c);
/*
 * True if at least `least` keys were created or deleted since it last returned true, and
 * none of them after `revision`.  After a start or a rollback, all keys count as new.
 */
bool mvcc_take_uncounted(struct mvcc *m, uint64_t least, int64_t revision);

#endif

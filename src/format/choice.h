/*
 * choice.h - which copy of a database goes on after a loss, and what the others lose by that.
 *
 * Every command that continues after a loss asks here, and differs only in its candidates.
 *
 * An example: the store ends at entry 90, disk A at 100, and disk B at 95.
 *
 *   - If all three are in one era, A contains the others.  It is chosen, and nothing is lost.
 *   - If B began an era after entry 90, then A and B are both *heads*: neither contains the other.
 *     That is a fork, although B went on deliberately, because it knew nothing of A's ten writes.
 *     The operator must keep one, and the other's writes are lost.
 *   - If nothing proves how A and B relate, they are heads too.  Higher numbers prove nothing (I18).
 *
 * Sets of candidates are bit masks.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_CHOICE_H
#define FORMAT_CHOICE_H

#include "format/copies.h"

#define CANDIDATES_MAX 64u
#define NO_CANDIDATE SIZE_MAX
#define CANDIDATE(i) (UINT64_C(1) << (i))

/* The copies of one database. */
struct candidates {
    size_t n;
    const struct copy_summary *copy[CANDIDATES_MAX]; /* NULL: there is none */
    uint64_t usable;          /* the others have writes to lose, but cannot go on */
    int rank[CANDIDATES_MAX]; /* of equal copies the highest wins, and then the first */
    /* Optional: replaces copies_relate() for a caller that has read more than the summaries. */
    struct copy_comparison (*relate)(const void *arg, size_t copy, size_t other);
    const void *arg;
};

struct choice {
    uint64_t heads; /* one usable copy for each end of the history */
    /* The only head.  At a fork, the one that a command takes if it is told to accept a loss. */
    size_t best;
    uint64_t given_up; /* these neither contain the kept copy, nor does it contain them */
};

struct losses {
    uint64_t ahead; /* these go on from the chosen copy, which lacks their last writes */
    uint64_t forked;
    uint64_t unknown; /* nothing proves that it has all their writes */
    /*
     * A later leader has replaced their last entries.  Those were acknowledged only if that leader
     * began from a store or a disk that was set back (I16), so they make no fork.
     */
    uint64_t stray;
};

/* Like copies_compare(), but entries that were never acknowledged make no fork. */
struct copy_comparison copies_relate(const struct copy_summary *copy,
                                     const struct copy_summary *other);

/* `keep` is the operator's choice, or NO_CANDIDATE.  So is `best`, if no copy is usable. */
struct choice choose(const struct candidates *c, size_t keep);

static inline bool
choice_is_fork(struct choice c)
{
    return (c.heads & (c.heads - 1)) != 0;
}

/* The copies that have, or may have, acknowledged writes which the chosen one lacks. */
struct losses losses_of(const struct candidates *c, size_t chosen);

#endif

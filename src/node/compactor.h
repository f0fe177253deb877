/*
 * compactor.h - decides when to compact automatically and how far, by etcd's rules.
 *
 * This is a pure state machine. Its owner passes in the time and the newest revision, and
 * gets back the revision to compact to.
 *  - Periodic: the interval is the period or an hour, whichever is shorter. We sample the
 *    revision ten times per interval. After one full period, and then once per interval,
 *    we compact to the oldest sample. That is one period old, plus at most one sample.
 *  - By revision: every five minutes we compact all but the newest N revisions.
 *  - After a sleep: we compact at once, and also use the samples from before it.
 *
 * Times are boot clock nanoseconds. Threads: one at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_COMPACTOR_H
#define NODE_COMPACTOR_H

#include <stdint.h>

#include "format/ages.h"

enum compactor_mode { COMPACTOR_OFF, COMPACTOR_PERIODIC, COMPACTOR_REVISION };

struct compactor {
    enum compactor_mode mode;
    uint64_t period_ns; /* PERIODIC */
    int64_t keep;       /* REVISION */
    uint64_t due_ns;    /* time of the next check */
    uint64_t success_ns;
    bool once;       /* the first compaction has been requested */
    int64_t done_to; /* newest revision compacted to */
    int64_t *sample; /* PERIODIC: a ring, the oldest at `first` */
    uint32_t samples, capacity, first;
    struct age_list earlier; /* PERIODIC: revisions from before the ring */
    bool is_overdue;         /* it has resumed, and has not led since */
};

/* Begins at now_ns with the newest revision.  `retention`: nanoseconds or revisions; 0: off. */
void compactor_init(struct compactor *c, enum compactor_mode mode, uint64_t retention,
                    uint64_t now_ns, int64_t revision);
void compactor_free(struct compactor *c);
/*
 * Returns the revision to compact to now, or 0. Call it often. With `leading` false it
 * only takes samples, to be ready when this server leads.
 */
int64_t compactor_tick(struct compactor *c, uint64_t now_ns, int64_t revision,
                       bool leading);
/*
 * Reports that history is compacted to `revision`. Without this, the next check retries.
 */
void compactor_done(struct compactor *c, uint64_t now_ns, int64_t revision);
/*
 * The revisions above `compacted` with their least ages, for a later compactor_resume().  Of
 * `as_of`, both use only the boot clock.
 */
struct age_list compactor_ages(const struct compactor *c, uint64_t now_ns,
                               int64_t revision, int64_t compacted);
/* Takes the list over.  Returns the revision that the next tick will compact to, or 0. */
int64_t compactor_resume(struct compactor *c, struct age_list ages, uint64_t now_ns,
                         int64_t revision, int64_t compacted);

#endif

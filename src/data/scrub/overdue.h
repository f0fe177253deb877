/*
 * overdue.h - tells whether the scrub has had its chance, across restarts and failovers.
 *
 * The time of the last pass looks the same after a long stop as after many short terms.  So the
 * servers note in the store since when one of them has been there to scrub.  One thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCRUB_OVERDUE_H
#define SCRUB_OVERDUE_H

#include "data/scrub/scrub.h"

#define SCRUB_DUTY_KEY PROBE_PREFIX "duty"

struct scrub_times {
    uint64_t since_ms, seen_ms; /* no long stop lies between them */
    uint64_t round_ms;          /* when a round of the sleepers last succeeded */
};
extern const struct text_record scrub_times_text;

/* Start with zeros whenever this server becomes the one that scrubs. */
struct scrub_duty {
    struct scrub_times now, saved;
    uint64_t finished_ms; /* of the last pass; the caller raises it, and now.round_ms */
    bool is_loaded;
};

/* Call it far more often than scrub_patience_ns().  It seldom makes a request. */
void scrub_duty_note(struct scrub_duty *d, const struct scrub_options *o, bool may_write);
/* For how long the work that last succeeded at `done_ms` has had no success; 0: not too long. */
uint64_t scrub_duty_overdue_ms(const struct scrub_duty *d, uint64_t interval_ns,
                               uint64_t done_ms);

#endif

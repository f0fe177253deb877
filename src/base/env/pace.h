/*
 * pace.h - fits a thread's time slice to its load.
 *
 * Since Linux 6.12, a thread with a shorter slice may preempt others when it wakes.  That
 * suits requests that come one at a time.  A busy thread does better with a long slice,
 * which gives it larger batches.  Its share of the CPU is the same either way.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_PACE_H
#define ENV_PACE_H

#include <stdint.h>

/* Belongs to one thread.  Start with zeros. */
struct pace {
    uint32_t batches, requests; /* since the last decision */
    uint64_t slice_ns;
};

/* Call it for each batch of requests.  It rarely makes a system call. */
void pace_note(struct pace *p, uint32_t requests);

/* A new thread inherits its creator's slice.  The creator asks, and the new one resets. */
bool pace_is_set(void);
void pace_reset(void);

#endif

/*
 * overload.h - refuses the writes that would only make the queue longer.
 *
 * A queue that keeps growing completes no more writes.  It only makes all of them late, until their
 * clients give up and send them again.  So a server takes as many as it has answered in the last
 * half second, and always `assured`.  A burst that is over within that time is never refused.
 * Once that limit is reached, it falls to a quarter: a standing queue absorbs no bursts.
 *
 * Threads: any.  A race only shifts the limit for one period.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef USAGE_OVERLOAD_H
#define USAGE_OVERLOAD_H

#include <stdint.h>

#include "base/units.h"

#define OVERLOAD_PERIOD_NS (500 * MILLISECOND)
#define OVERLOAD_LIGHT_CALLS 64u /* a client with no more is not the cause */

/* Start with zeros.  The owner counts the first two. */
struct overload {
    _Atomic uint64_t admitted, answered;
    _Atomic uint64_t period_ns, answered_before; /* at its start; 0: the queue is short */
    _Atomic uint64_t limit;
    _Atomic bool was_reached; /* in this period */
};

/* True if another write should be refused.  `assured` 0: never. */
bool overload_is_reached(struct overload *o, uint64_t assured, uint64_t now_ns);

#endif

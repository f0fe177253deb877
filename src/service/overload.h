/*
 * overload.h - refuses the writes that would only make the queue longer.
 *
 * A queue that keeps growing completes no more writes.  It only makes all of them late, until their
 * clients give up and send them again.  So a server takes as many as it has answered in the last
 * half second, and always `assured`.  A burst that is over within that time is never refused.
 *
 * Threads: any.  A race only shifts the limit for one period.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_OVERLOAD_H
#define SERVICE_OVERLOAD_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/units.h"

#define OVERLOAD_PERIOD_NS (500 * MILLISECOND)

/* Start with zeros.  The owner counts the first two. */
struct overload {
    _Atomic uint64_t admitted, answered;
    _Atomic uint64_t period_ns, answered_before; /* at its start; 0: the queue is short */
    _Atomic uint64_t limit;
};

/* True if another write should be refused.  `assured` 0: never. */
bool overload_is_reached(struct overload *o, uint64_t assured, uint64_t now_ns);

#endif

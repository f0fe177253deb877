/*
 * descriptors.h - derives the connection limit from the limit on open files.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_DESCRIPTORS_H
#define SERVER_DESCRIPTORS_H

#include <stdint.h>

#include "base/error.h"

/* Raises the soft limit to the hard limit, and returns it. */
uint64_t descriptors_raise(void);

/*
 * Raises the limit too. Sets *max to `wanted` connections or, if that
 * is 0, to as many as fit. Returns INVALID if the limit is too low. Main thread, at
 * startup. `extra` descriptors are reserved on top of those for files.
 */
t4_status descriptors_plan(int64_t wanted, uint32_t extra, uint32_t *max,
                           struct error *error);
/*
 * Call it next, with the same arguments. Returns how many connections may also have a
 * socket pair. If `wanted` is 0, it may lower *max by a quarter to make room.
 */
uint32_t descriptors_plan_pairs(int64_t wanted, uint32_t extra, uint32_t *max);

/* How many descriptors connections and hosted databases may have together. */
uint64_t descriptors_shared(void);

#endif

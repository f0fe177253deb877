/*
 * epoch.h - tells a re-seeded store from what it has replaced.
 *
 * Re-seeding raises the slots and the counters to a higher multiple of 2^32.  That is above
 * all that a server may remember, and above all uploads that are still on their way.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_EPOCH_H
#define FORMAT_EPOCH_H

#include <stdint.h>

#define EPOCH_BITS 32

static inline uint64_t
epoch_of(uint64_t slot_or_counter)
{
    return slot_or_counter >> EPOCH_BITS;
}

static inline uint64_t
epoch_start(uint64_t epoch)
{
    return epoch << EPOCH_BITS;
}

static inline bool
epoch_begins_at(uint64_t slot_or_counter)
{
    return slot_or_counter == epoch_start(epoch_of(slot_or_counter));
}

#endif

/*
 * gather_int.h - how long requests may wait for others that share their sync or round trip.
 *
 * These are only limits. A wait ends as soon as the group is as large as the last one, so clients
 * that each wait for their response never wait for long.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_GATHER_INT_H
#define NODE_GATHER_INT_H

#include <stdint.h>

#define GATHER_BRIEF_NS 2000000u
#define GATHER_MANY_WRITERS 10u
#define GATHER_WRITER_NS 500000u

/* If the shared step is fast, a larger group gains little. `took_ns` is its last duration. */
static inline uint64_t
gather_briefly_ns(uint64_t took_ns, uint64_t most_ns)
{
    uint64_t ns = took_ns < GATHER_BRIEF_NS / 4 ? 4 * took_ns : GATHER_BRIEF_NS;

    return ns < most_ns ? ns : most_ns;
}

/*
 * Each group also costs packets and wake-ups, however fast the disk is. So many writers may wait
 * GATHER_WRITER_NS for each of them. If writes come more often than that, each group is larger than
 * the one before, until the wait reaches `most_ns`. If they come less often, the groups shrink.
 */
static inline uint64_t
gather_writes_ns(uint32_t writers, uint64_t took_ns, uint64_t most_ns)
{
    uint64_t ns = (uint64_t)writers * GATHER_WRITER_NS;

    if (writers < GATHER_MANY_WRITERS)
        return gather_briefly_ns(took_ns, most_ns);
    return ns < most_ns ? ns : most_ns;
}

#endif

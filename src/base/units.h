/*
 * units.h - sizes in bytes, and durations in nanoseconds, the unit of all our clocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_UNITS_H
#define BASE_UNITS_H

#include <stdint.h>

#define MIB (UINT64_C(1) << 20)

#define MILLISECOND UINT64_C(1000000)
#define SECOND (1000 * MILLISECOND)
#define MINUTE (60 * SECOND)
#define HOUR (60 * MINUTE)

static inline uint64_t
smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static inline uint64_t
larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

#endif

/*
 * scale.h - lets the simulation shrink the sizes at which files end and work becomes due.
 *
 * Its databases are too small to reach them otherwise.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_SCALE_H
#define BASE_SCALE_H

#include <stdint.h>

/* Always 0 in t4 itself.  The simulation sets it before its first server starts. */
extern unsigned scale_shift;

static inline uint64_t
scaled(uint64_t bytes)
{
    return bytes >> scale_shift;
}

#endif

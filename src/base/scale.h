/*
 * scale.h - lets the simulation shrink the sizes at which files end, work becomes due
 * and requests are refused.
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
#define SCALE_SHIFT_MAX 9

/* A macro, so that bounds.h can have the compiler check it. */
#define scaled(bytes) ((uint64_t)(bytes) >> scale_shift)

#endif

/*
 * prefetch.h - asks the processor for memory that will be needed soon.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_PREFETCH_H
#define BASE_PREFETCH_H

#include <stddef.h>
#include <stdint.h>

/* The memory need not exist. */
__attribute__((always_inline)) static inline void
prefetch(const void *p, size_t n)
{
    for (uintptr_t at = 0; p != NULL && at < n; at += 64)
        __builtin_prefetch((const void *)((uintptr_t)p + at));
}

#endif

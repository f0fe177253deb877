/*
 * pages.c - see pages.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/pages.h"

#include <malloc.h>
#include <stdatomic.h>
#include <stdint.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/memory.h"

/* Linux cuts a request off at the device's read-ahead, and this is the default. */
#define REQUEST_BYTES (128u << 10)
#define ALWAYS_MAPPED (32u << 20) /* by malloc() */

static uintptr_t
page_of(const void *p)
{
    return (uintptr_t)p & ~((uintptr_t)sysconf(_SC_PAGESIZE) - 1);
}

bool
pages_are_absent(const void *p)
{
    unsigned char state;

    return mincore((void *)page_of(p), 1, &state) == 0 && !(state & 1);
}

void
pages_request(const void *p, size_t n)
{
    uintptr_t end = (uintptr_t)p + n;

    for (uintptr_t at = page_of(p); n > 0 && at < end; at += REQUEST_BYTES)
        madvise((void *)at, end - at < REQUEST_BYTES ? end - at : REQUEST_BYTES,
                MADV_WILLNEED);
}

void *
pages_zalloc(size_t n)
{
    char *p = mem_zalloc(n);
    uintptr_t from = page_of(p + sysconf(_SC_PAGESIZE) - 1), to = page_of(p + n);

    if (from < to)
        madvise((void *)from, to - from, MADV_DONTNEED);
    return p;
}

void *
pages_alloc_huge(size_t n)
{
    char *p = mem_alloc(n);

    /* A smaller block may be part of the heap, where the advice would outlive it. */
    if (n >= ALWAYS_MAPPED)
        madvise((void *)page_of(p), (uintptr_t)p + n - page_of(p), MADV_HUGEPAGE);
    return p;
}

void
pages_map_blocks_from(size_t bytes)
{
    static _Atomic size_t lowest = SIZE_MAX;

    if (bytes >= atomic_load(&lowest))
        return;
    atomic_store(&lowest, bytes);
    mallopt(M_MMAP_THRESHOLD, (int)bytes);
    /* That also ends the adjustment of this one, which would have reached as much. */
    if (bytes >= 1u << 20)
        mallopt(M_TRIM_THRESHOLD, 2 * (int)bytes);
}

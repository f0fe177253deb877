/*
 * heap.c - allocations that can fail, and guard pages around those of LMDB.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <malloc.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/resource.h>

#include "base/assert.h"
#include "os/content.h"

#define BYTES_MOST                                                                       \
    (UINT64_C(4) << 30) /* of a seed; a loop must not exhaust the real machine */

static bool
is_refused(size_t n)
{
    static uint64_t unchecked_bytes;
    struct rusage used;

    if (n > BYTES_MOST / 2) {
        errno = ENOMEM;
        return true;
    }
    if ((unchecked_bytes += n) > BYTES_MOST / 16) {
        unchecked_bytes = 0;
        if (getrusage(RUSAGE_SELF, &used) == 0 &&
            (uint64_t)used.ru_maxrss * 1024 > BYTES_MOST)
            sim_fail("leak", "the seed has taken %ld MiB of memory",
                     used.ru_maxrss / 1024);
    }
    return sim_refuses(SIM_MEMORY);
}

SYS(void *, malloc, size_t n)
{
    return is_refused(n) ? NULL : malloc(n);
}

SYS(void *, calloc, size_t count, size_t n)
{
    return is_refused(count * n) ? NULL : calloc(count, n);
}

SYS(void *, realloc, void *p, size_t n)
{
    return is_refused(n) ? NULL : realloc(p, n);
}

/*
 * api/h2/allocator.c caches blocks of certain real sizes, so the heap's layout would decide which
 * allocation fails.  It caches no multiple of 16.
 */
SYS(size_t, malloc_usable_size, void *p)
{
    return malloc_usable_size(p) / 16 * 16;
}

/*
 * LMDB believes the offsets in a damaged page, and writes beyond its copy.  All processes share
 * one heap here, so that would hit others, at places that differ from run to run.
 */
#define STRIDE_BYTES (UINT64_C(1) << 18) /* offsets have 16 bits */
#define ARENA_BYTES (4 * REACH_BYTES)

void *lmdb_malloc(size_t n);
void *lmdb_realloc(void *p, size_t n);
void lmdb_free(void *p);

static char *arena;
static uint64_t arena_used = REACH_BYTES;
static void *spare_pages; /* a list, through their first words */

static bool
is_in_arena(const void *p)
{
    return arena != NULL && (uintptr_t)p - (uintptr_t)arena < ARENA_BYTES;
}

void *
lmdb_malloc(size_t n)
{
    void *page = spare_pages;

    if (n != PAGE_BYTES || !sim_self()->maps_damage)
        return sys_malloc(n);
    if (page != NULL) {
        spare_pages = *(void **)page;
        return memset(page, 0, n);
    }
    if (arena == NULL)
        arena = mmap(NULL, ARENA_BYTES, PROT_NONE,
                     MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    CHECK(arena != MAP_FAILED && arena_used < ARENA_BYTES - REACH_BYTES);
    page = arena + (arena_used += STRIDE_BYTES);
    CHECK(mprotect(page, n, PROT_READ | PROT_WRITE) == 0);
    return page;
}

void *
lmdb_realloc(void *p, size_t n)
{
    void *moved;

    if (!is_in_arena(p))
        return sys_realloc(p, n);
    if ((moved = sys_malloc(n)) != NULL) {
        memcpy(moved, p, MIN(n, PAGE_BYTES));
        lmdb_free(p);
    }
    return moved;
}

void
lmdb_free(void *p)
{
    if (is_in_arena(p)) {
        *(void **)p = spare_pages;
        spare_pages = p;
    } else {
        free(p);
    }
}

/*
 * allocator.c - nghttp2's memory: counted per connection, cheap per call, small when idle.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <malloc.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

#include "api/h2/h2_int.h"
#include "base/memory.h"
#include "base/prefetch.h"

#define ARENA_BYTES 24576u
#define ARENA_RESIDENT_BYTES 8192u
#define ARENA_BLOCK_MIN 2048u
#ifdef __SANITIZE_ADDRESS__
#define CACHE_BYTES 0u /* it would hide a use after free */
#else
#define CACHE_BYTES 65536u /* per size class */
#endif

static bool
fits(const struct connection *k, size_t n)
{
    return k->memory + n <= k->loop->connection_max;
}

/*
 * A failed allocation may have cost the client a frame, so it ends the connection.  This
 * spares the callers of nghttp2_submit_*() their own checks.
 */
static void *
counted(struct connection *k, void *p, size_t was)
{
    if (p != NULL) {
        budget_count(k, malloc_usable_size(p), was);
    } else {
        k->out_of_memory = true;
        connection_dirty(k);
    }
    return p;
}

/*
 * A new session has three large blocks: itself, its stream table and a 16 KiB frame
 * buffer.  It uses only the start of that buffer, because DATA bypasses it.  Packed into
 * fresh pages, the three keep two pages resident; on the heap they keep three to six.
 * Returns zeroed memory, or NULL if the block belongs on the heap.
 */
static void *
from_arena(struct connection *k, size_t n)
{
    size_t at = k->arena_used;

    if (n < ARENA_BLOCK_MIN || k->arena == NULL || n > ARENA_BYTES - at)
        return NULL;
    k->arena_used += (n + 15) & ~(size_t)15;
    return k->arena + at;
}

/* The bytes from p to the end of the arena; 0 if p is not in it. */
static size_t
arena_rest(const struct connection *k, const void *p)
{
    size_t at = (uintptr_t)p - (uintptr_t)k->arena;

    return k->arena != NULL && at < ARENA_BYTES ? ARENA_BYTES - at : 0;
}

/*
 * A turn allocates several small blocks per call and then frees them all, which overflows
 * glibc's thread cache.  So the loop keeps free lists.  Class i holds blocks of exactly
 * this usable size, which is how glibc rounds.
 */
static size_t
class_bytes(size_t i)
{
    return 16 * i + 8;
}

static size_t
class_of(size_t n)
{
    return (n + 7) / 16;
}

/* NULL: that list is empty. */
static void *
from_cache(struct loop *l, size_t i)
{
    void *p = i < CACHE_CLASSES ? l->cache[i].first : NULL;

    if (p != NULL) {
        l->cache[i].first = *(void **)p;
        l->cache[i].bytes -= class_bytes(i);
        prefetch(l->cache[i].first, class_bytes(i));
    }
    return p;
}

void *
allocator_take(struct loop *l, size_t n)
{
    void *p = from_cache(l, class_of(n));

    return p != NULL ? p : mem_alloc(n);
}

size_t
allocator_give(struct loop *l, void *p)
{
    size_t n = malloc_usable_size(p), i = n / 16;

    if (l == NULL || i >= CACHE_CLASSES || n != class_bytes(i) ||
        l->cache[i].bytes + n > CACHE_BYTES) {
        free(p);
    } else {
        *(void **)p = l->cache[i].first;
        l->cache[i].first = p;
        l->cache[i].bytes += n;
    }
    return n;
}

static void *
on_malloc(size_t n, void *user)
{
    struct connection *k = user;
    size_t i = class_of(n);
    void *p;

    if (!fits(k, n))
        return counted(k, NULL, 0);
    if ((p = from_cache(k->loop, i)) != NULL) {
        budget_count(k, class_bytes(i), 0);
        return p;
    }
    return counted(k, malloc(n), 0);
}

static void *
on_calloc(size_t n, size_t size, void *k)
{
    void *p = from_arena(k, n * size);

    return p != NULL ? p : counted(k, fits(k, n * size) ? calloc(n, size) : NULL, 0);
}

static void *
on_realloc(void *p, size_t n, void *k)
{
    size_t was = arena_rest(k, p);
    void *moved;

    if (p == NULL && (moved = from_arena(k, n)) != NULL)
        return moved;
    if (p != NULL && was > 0) {
        moved = on_malloc(n, k);
        return moved != NULL ? memcpy(moved, p, was < n ? was : n) : NULL;
    }
    was = malloc_usable_size(p);
    return counted(k, fits(k, n) ? realloc(p, n) : NULL, was);
}

static void
on_free(void *p, void *user)
{
    struct connection *k = user;

    if (p != NULL && arena_rest(k, p) == 0)
        budget_count(k, 0, allocator_give(k->loop, p));
}

void
allocator_free_cache(struct loop *l)
{
    for (size_t i = 0; i < CACHE_CLASSES; i++) {
        for (void *p = l->cache[i].first, *next; p != NULL; p = next) {
            next = *(void **)p;
            free(p);
        }
    }
}

nghttp2_mem
allocator_open(struct connection *k)
{
    void *arena = mmap(NULL, ARENA_BYTES, PROT_READ | PROT_WRITE,
                       MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    if (arena != MAP_FAILED) { /* otherwise the heap will do */
        madvise(arena, ARENA_BYTES, MADV_NOHUGEPAGE);
        k->arena = arena;
        budget_count(k, ARENA_RESIDENT_BYTES, 0);
    }
    return (nghttp2_mem){k, on_malloc, on_free, on_calloc, on_realloc};
}

void
allocator_close(struct connection *k)
{
    if (k->arena == NULL)
        return;
    munmap(k->arena, ARENA_BYTES);
    k->arena = NULL;
    budget_count(k, 0, ARENA_RESIDENT_BYTES);
}

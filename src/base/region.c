/*
 * region.c - see region.h.
 *
 * Chunks double in size, so that a small region stays small.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/region.h"

#include <stdint.h>
#include <sys/param.h>

#include "base/memory.h"
#include "base/prefetch.h"

#define FIRST_CHUNK (16u * 1024)
#define LARGE_CHUNK (256u * 1024)

struct region_chunk {
    struct region_chunk *older;
    size_t used, capacity;
    bool is_block; /* of the pool */
    _Alignas(8) uint8_t data[];
};

/* A spare block costs nothing, but a new one would be mostly empty in a small region. */
static struct region_chunk *
take_block(const struct region *r)
{
    if (r->pool == NULL)
        return NULL;
    return r->bytes < POOL_BLOCK_BYTES ? blocks_take_spare(r->pool)
                                       : blocks_take(r->pool);
}

/* Returns a new chunk with room for n bytes. */
static struct region_chunk *
grow(struct region *r, size_t n)
{
    bool alone = n > LARGE_CHUNK / 4;
    size_t capacity = alone ? n : MIN(MAX(r->bytes + n, FIRST_CHUNK), LARGE_CHUNK);
    /* A chunk for one thing is full at once, so the current one stays in front. */
    struct region_chunk **link =
        alone && r->newest != NULL ? &r->newest->older : &r->newest;
    struct region_chunk *c = alone ? NULL : take_block(r);
    bool is_block = c != NULL;

    if (is_block)
        capacity = POOL_BLOCK_BYTES - sizeof *c;
    else
        c = mem_alloc(sizeof *c + capacity);
    *c =
        (struct region_chunk){.older = *link, .capacity = capacity, .is_block = is_block};
    return *link = c;
}

void *
region_alloc(struct region *r, size_t n)
{
    struct region_chunk *c = r->newest;

    n = (n + 7) & ~(size_t)7;
    if (c == NULL || c->capacity - c->used < n)
        c = grow(r, n);
    c->used += n;
    r->bytes += n;
    prefetch(c->data + c->used, MIN(n, 512)); /* the next one is probably alike */
    return c->data + c->used - n;
}

void
region_clear(struct region *r)
{
    struct region_chunk *c = r->newest;

    if (c != NULL && c->older == NULL && c->capacity == FIRST_CHUNK)
        c->used = r->bytes = 0;
    else
        region_free(r);
}

void
region_free(struct region *r)
{
    while (r->newest != NULL) {
        struct region_chunk *c = r->newest;

        r->newest = c->older;
        if (c->is_block)
            blocks_give(r->pool, c);
        else
            mem_free(c);
    }
    r->bytes = 0;
}

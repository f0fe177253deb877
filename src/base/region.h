/*
 * region.h - memory for many small things that never move, and are freed together.
 *
 * Start with zeros.  A region belongs to one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_REGION_H
#define BASE_REGION_H

#include <stddef.h>

#include "base/blocks.h"

struct region {
    struct region_chunk *newest;
    size_t bytes;            /* handed out */
    struct block_pool *pool; /* gives a large region its memory; NULL: only the heap */
};

/* The result is aligned to 8 bytes. */
void *region_alloc(struct region *r, size_t n) __attribute__((returns_nonnull));
/* Frees everything, but a small region keeps its memory for the next use. */
void region_clear(struct region *r);
void region_free(struct region *r);

#endif

/*
 * blocks.h - large blocks of memory, which a busy database uses again and again.
 *
 * Each memtable and each checkpoint takes tens of megabytes for a moment.  If they went back
 * to the system every time, the page faults would cost a sixth of a large put.  A block is
 * also a huge page, where the system has those.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_BLOCKS_H
#define BASE_BLOCKS_H

#include <stdatomic.h>
#include <stdint.h>

#define POOL_BLOCK_BYTES (2u << 20)
#define BLOCKS_SPARE 48u

struct block_pool {
    uint32_t limit; /* [const] of spare blocks */
    _Atomic uintptr_t spare[BLOCKS_SPARE];
};

/* The pool keeps up to `bytes` of spare blocks.  With 0, it has no blocks at all. */
void blocks_init(struct block_pool *p, uint64_t bytes);
/* Returns a spare block, or NULL. */
void *blocks_take_spare(struct block_pool *p);
/* Returns a spare block or a new one.  NULL: use the heap. */
void *blocks_take(struct block_pool *p);
void blocks_give(struct block_pool *p, void *block);
/* Frees the blocks that have been spare since the previous call.  True: some are left. */
bool blocks_trim(struct block_pool *p);
void blocks_free(struct block_pool *p);

#endif

/*
 * content.h - the bytes of a file, in the cache and on the disk.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_CONTENT_H
#define SIMULATION_CONTENT_H

#include "os/kernel.h"

#define SECTOR_BYTES 512u
#define PAGE_BYTES 4096u
#define FILE_BYTES_MOST (UINT64_C(1) << 30)
#define REACH_BYTES                                                                      \
    (UINT64_C(8) << 30) /* more than a damaged length of 32 bits can span */

/* Start with zeros. */
struct content {
    uint64_t size;
    uint64_t writes; /* how many there have been */
    bool is_damaged; /* a bit of it has been flipped */
    /* The rest is private. */
    uint64_t durable_size;
    bool is_cut; /* it has been as short as cut_to since the last sync */
    uint64_t cut_to;
    struct block *blocks;
    size_t n_blocks;
    struct buffer dirty; /* numbers of blocks, each a u32 */
    uint8_t *mapping;
};

/* The range must be within the size. */
void content_read(const struct content *c, void *out, size_t n, uint64_t offset);
void content_write(struct content *c, const void *data, size_t n, uint64_t offset);
void content_resize(struct content *c, uint64_t size);
/* Makes the size and the first `writes` writes durable. */
void content_sync(struct content *c, uint64_t writes);
/* After a failed sync: no later sync saves what is unsynced now. */
void content_abandon(struct content *c);
void content_lose_power(struct content *c);
/* The copy has what `from` has in the cache, and all of it is durable. */
void content_copy(struct content *to, const struct content *from);
void content_flip_bit(struct content *c, uint64_t offset, unsigned bit);
/* It follows all writes until content_free().  Stores to it do not reach the file. */
uint8_t *content_map(struct content *c);
void content_free(struct content *c);

#endif

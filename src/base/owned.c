/*
 * owned.c - a list of blocks, linked from a header before the root.
 *
 * A report has several small pieces for each item, so those share blocks.  A new block is as
 * large as all earlier small pieces, so a small struct wastes little.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/owned.h"

#include "base/memory.h"

#ifdef __SANITIZE_ADDRESS__
constexpr size_t SMALL_PIECE = 0; /* a shared block would hide overflows */
#else
constexpr size_t SMALL_PIECE = 1024;
#endif
constexpr size_t BLOCK_MAX = 16 << 10;

struct block {
    struct block *next;
    alignas(16) uint8_t data[];
};

struct owned {
    struct block *blocks;
    uint8_t *unused; /* in the newest shared block */
    size_t room, small_bytes;
    alignas(16) uint8_t data[];
};

void *
owned_new(size_t n, struct owned **out)
{
    struct owned *o = mem_zalloc(sizeof *o + n);

    if (out != NULL)
        *out = o;
    return o->data;
}

struct owned *
owned_of(void *root)
{
    return container_of(root, struct owned, data);
}

static void *
add_block(struct owned *o, size_t n)
{
    struct block *b = mem_zalloc(sizeof *b + n);

    b->next = o->blocks;
    o->blocks = b;
    return b->data;
}

void *
owned_add(struct owned *o, size_t n)
{
    if (n == 0 || n > SMALL_PIECE)
        return add_block(o, n);
    n = (n + 15) / 16 * 16;
    o->small_bytes += n;
    if (n > o->room) {
        o->room = o->small_bytes < BLOCK_MAX ? o->small_bytes : BLOCK_MAX;
        o->unused = add_block(o, o->room);
    }
    o->room -= n;
    o->unused += n;
    return o->unused - n;
}

struct t4_slice
owned_copy(struct owned *o, struct t4_slice bytes)
{
    uint8_t *copy = owned_add(o, bytes.len + 1);

    if (bytes.len > 0)
        memcpy(copy, bytes.data, bytes.len);
    return slice_of(copy, bytes.len);
}

void
owned_free(void *root)
{
    struct owned *o;

    if (root == NULL)
        return;
    o = owned_of(root);
    while (o->blocks != NULL) {
        struct block *b = o->blocks;

        o->blocks = b->next;
        mem_free(b);
    }
    mem_free(o);
}

/*
 * chain.h - an encoded message as a chain of shared blocks.
 *
 * Responses are encoded by hand, straight from the iterator into a chain, and passed to
 * the transport without a copy (measured: 1,000 keys in 7 us; protobuf-c needs 80-121
 * us).  Blocks are reference-counted, so one encoded event can be part of many watchers'
 * messages.  The bytes of a shared block never change.
 *
 * A chain belongs to one thread at a time; any thread may call block_ref() and
 * block_unref().  A chain contains pointers into itself, so move it with chain_splice(),
 * never by assignment.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WIRE_CHAIN_H
#define WIRE_CHAIN_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/buffer.h"

/*
 * Counts the bytes of all blocks that were made for it, wherever they are held.  A block
 * that many chains share counts once, until the last of them releases it.  Any thread.
 */
struct block_account {
    _Atomic size_t bytes; /* plus 1 while the account is open */
};

struct block_account *block_account_open(void);
/* Frees the account now, or when its last block is released. */
void block_account_close(struct block_account *a);
static inline size_t
block_account_bytes(const struct block_account *a)
{
    return atomic_load_explicit(&a->bytes, memory_order_relaxed) - 1;
}

struct block {
    _Atomic uint32_t references;
    uint32_t capacity;
    struct block_account *account; /* NULL: not counted */
    uint8_t data[];
};

/*
 * Returns a block for n bytes, with one reference.  Fill it before you share it.
 * `account` counts its bytes; may be NULL.
 */
struct block *block_new(uint32_t n, struct block_account *account);
struct block *block_ref(struct block *b);
void block_unref(struct block *b);

/*
 * Bytes [start, start + length) of a block.  The link holds one reference to the block.
 */
struct link {
    struct block *block;
    uint32_t start, length;
};

#define CHAIN_INLINE 4
struct chain {
    struct link *links; /* points to inline_links until there are more */
    uint32_t n_links, links_capacity;
    /* Free bytes after the last link, if the block is ours. */
    uint32_t room;
    size_t length; /* total bytes */
    /* Counts the blocks that this chain makes; NULL: none. */
    struct block_account *account;
    struct link inline_links[CHAIN_INLINE];
};

/* Blocks grow from 512 B to 4 KiB to 64 KiB.  A larger piece gets a block of its own. */
#define CHAIN_BLOCK_MAX (64u * 1024)

void chain_init(struct chain *c);
/* Empties the chain; its account stays. */
void chain_free(struct chain *c);
/* Empties the chain, but keeps a first block for the next use until chain_free(). */
void chain_clear(struct chain *c);
/*
 * Returns room for n contiguous bytes, n <= CHAIN_BLOCK_MAX; chain_commit() then adds
 * them.
 */
uint8_t *chain_reserve(struct chain *c, size_t n);
void chain_commit(struct chain *c, size_t n);
void chain_append(struct chain *c, const void *data, size_t n);
/* Adds bytes of a shared block, and takes its own reference. */
void chain_append_block(struct chain *c, struct block *b, uint32_t start,
                        uint32_t length);
/* Moves everything in `tail` to the end of c, and leaves tail empty. */
void chain_splice(struct chain *c, struct chain *tail);
/* Keeps the first n links.  The chain must consist of shared blocks only. */
void chain_cut(struct chain *c, uint32_t n_links);
/*
 * From now on, `a` counts the blocks that only this chain holds and that no account
 * counts yet.
 */
void chain_count(struct chain *c, struct block_account *a);
/* Copies the whole message to `out`, which must have room for c->length bytes. */
void chain_copy(const struct chain *c, uint8_t *out);
/* Appends the message to `out`, and returns all that `out` then holds. */
struct t4_slice chain_flatten(const struct chain *c, struct buffer *out);

#endif

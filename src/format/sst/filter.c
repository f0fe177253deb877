/*
 * filter.c - the filter of a run, and the hash that filters and cuts use.
 *
 * Hash: FNV-1a of 64 bits over the internal key (space byte, raw key), then the finalizer of
 * MurmurHash3:
 *     h = 0xcbf29ce484222325; for each byte: h = (h ^ byte) * 0x100000001b3
 *     h ^= h >> 33; h *= 0xff51afd7ed558ccd; h ^= h >> 33; h *= 0xc4ceb9fe1a85ec53; h ^= h >> 33
 * base/hash.h is not used here, because its hash may change and files must not.
 *
 * Filter: for n keys, 10 n bits rounded up to a multiple of 64, called m; bit i is bit i
 * % 8 of byte i / 8.  A key with hash h sets 7 bits, at ((h + j * d) mod 2^64) * m / 2^64
 * for j = 0 to 6, where d is finalizer(h ^ 0x9e3779b97f4a7c15).  About 1 % of absent keys
 * pass.  With n = 0 there are no bits, and nothing is excluded.  The order of the keys
 * does not matter.
 *
 * A client that chooses keys can aim them at one bit, or at one place to cut.  It gains
 * nothing but a filter that excludes less, or files of SST_RAW_MIN or SST_FILE_FULL.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/memory.h"
#include "format/sst/sst_int.h"

#define BITS_PER_KEY 10u
#define PROBES 7u

static uint64_t
finalize(uint64_t h)
{
    h ^= h >> 33;
    h *= 0xff51afd7ed558ccdu;
    h ^= h >> 33;
    h *= 0xc4ceb9fe1a85ec53u;
    return h ^ h >> 33;
}

uint64_t
sst_hash(struct t4_slice ikey)
{
    uint64_t h = 0xcbf29ce484222325u;

    for (size_t i = 0; i < ikey.len; i++)
        h = (h ^ ikey.data[i]) * 0x100000001b3u;
    return finalize(h);
}

/* The position of probe j among `bits` bits. */
static uint64_t
probe(uint64_t hash, uint64_t step, uint64_t j, uint64_t bits)
{
    return (uint64_t)((__uint128_t)(hash + j * step) * bits >> 64);
}

static uint64_t
step_of(uint64_t hash)
{
    return finalize(hash ^ 0x9e3779b97f4a7c15u);
}

void
sst_filter_add(struct sst_filter_builder *b, uint64_t hash)
{
    if (b->n > 0 && b->hash[b->n - 1] == hash)
        return;
    array_make_room(b->hash, b->n, b->capacity);
    b->hash[b->n++] = hash;
}

/* `keys` is at most 2^56, so this does not overflow. */
static uint64_t
filter_bytes(uint64_t keys)
{
    return (keys * BITS_PER_KEY + 63) / 64 * 8;
}

bool
sst_filter_size_valid(uint64_t keys, uint64_t bytes)
{
    return keys <= UINT64_C(1) << 56 && bytes == filter_bytes(keys);
}

void
sst_filter_build(struct sst_filter_builder *b, struct sst_filter *f)
{
    size_t bytes = (size_t)filter_bytes(b->n);
    uint64_t bits = (uint64_t)bytes * 8;

    f->keys = b->n;
    buffer_clear(&f->bits);
    if (bytes > 0)
        memset(buffer_reserve(&f->bits, bytes), 0, bytes);
    f->bits.len = bytes;
    for (size_t i = 0; i < b->n; i++) {
        uint64_t step = step_of(b->hash[i]);

        for (uint64_t j = 0; j < PROBES; j++) {
            uint64_t at = probe(b->hash[i], step, j, bits);

            f->bits.data[at / 8] |= (uint8_t)(1u << at % 8);
        }
    }
    sst_filter_builder_free(b);
}

void
sst_filter_builder_free(struct sst_filter_builder *b)
{
    mem_free(b->hash);
    *b = (struct sst_filter_builder){0};
}

bool
sst_filter_excludes(const struct sst_filter *f, struct t4_slice ikey)
{
    uint64_t bits = (uint64_t)f->bits.len * 8, hash, step;

    if (bits == 0)
        return false;
    hash = sst_hash(ikey);
    step = step_of(hash);
    for (uint64_t j = 0; j < PROBES; j++) {
        uint64_t at = probe(hash, step, j, bits);

        if (!(f->bits.data[at / 8] & 1u << at % 8))
            return true;
    }
    return false;
}

void
sst_filter_free(struct sst_filter *f)
{
    buffer_free(&f->bits);
    f->keys = 0;
}

/*
 * skips.c - remembers where seeks that skip a prefix have landed.
 *
 * A range skips the old versions of each key with such a seek.  With dozens of versions,
 * each seek leads to another page, and waits for about ten cache misses in a row.  The
 * results stay the same until the next write transaction, and the server writes rarely.
 * So we copy the records in the order in which they were found, and a range that is read
 * again runs through adjacent memory.  Pointers alone would cost a TLB miss per key.
 *
 * An environment has one table.  A snapshot borrows it until it ends, and others do
 * without it meanwhile.  So the table needs no lock, and its values stay valid.
 *
 * Invariant: everything in the table belongs to the snapshot of transaction `txn_id`.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#define BUCKET_BITS 14
#define ARENA_BYTES (6u << 20)
#define COPIED_VALUE_MAX 512 /* larger values stay in the map */

struct entry {
    struct entry *same_bucket;
    const void *from;
    uint32_t prefix, size;
    struct landing to;
    uint8_t bytes[]; /* the key, and a small value */
};

struct skips {
    size_t txn_id;
    size_t used;     /* bytes of the arena */
    size_t expected; /* the offset behind the entry that was found last */
    struct entry *bucket[1u << BUCKET_BITS];
    uint8_t arena[];
};

struct skips *
skips_borrow(const struct t4_host *host, struct environment *environment, size_t txn_id)
{
    MDB_envinfo info;
    struct skips *s;

    /*
     * Only the newest snapshot may use the table.  An older id is ambiguous: if two
     * commits overtake a reader while it begins, LMDB gives it their data.
     */
    if (mdb_env_info(environment->env, &info) != 0 || info.me_last_txnid != txn_id ||
        atomic_exchange(&environment->skips_borrowed, true))
        return NULL;
    s = environment->skips;
    if (s != NULL && s->txn_id == txn_id)
        return s;
    if (s == NULL && (s = host->alloc(host, sizeof *s + ARENA_BYTES)) == NULL) {
        skips_return(environment);
        return NULL;
    }
    memset(s, 0, sizeof *s);
    s->txn_id = txn_id;
    return environment->skips = s;
}

void
skips_return(struct environment *environment)
{
    atomic_store(&environment->skips_borrowed, false);
}

static struct entry **
bucket_of(struct skips *s, const void *from)
{
    return &s->bucket[(uintptr_t)from * UINT64_C(0x9e3779b97f4a7c15) >>
                      (64 - BUCKET_BITS)];
}

const struct landing *
skips_find(struct skips *s, const void *from, size_t prefix)
{
    const struct entry *e = (const void *)(s->arena + s->expected);

    if (s->expected == s->used || e->from != from || e->prefix != prefix)
        e = *bucket_of(s, from);
    while (e != NULL && (e->from != from || e->prefix != prefix))
        e = e->same_bucket;
    if (e == NULL)
        return NULL;
    s->expected = (size_t)((const uint8_t *)e - s->arena) + e->size;
    for (uintptr_t at = e->size; at < 2 * e->size + 64; at += 64)
        __builtin_prefetch((const void *)((uintptr_t)e + at));
    return &e->to;
}

void
skips_add(struct skips *s, const void *from, size_t prefix, struct t4_slice key,
          struct t4_slice value)
{
    struct entry *e = (void *)(s->arena + s->used), **bucket = bucket_of(s, from);
    size_t copied = value.len <= COPIED_VALUE_MAX ? value.len : 0;
    size_t size = (sizeof *e + key.len + copied + 7) & ~(size_t)7;

    if (size > ARENA_BYTES - s->used)
        return;
    *e = (struct entry){
        *bucket, from, (uint32_t)prefix, (uint32_t)size, {key.data, key, value}};
    e->to.key.data = memcpy(e->bytes, key.data, key.len);
    if (copied > 0)
        e->to.value.data = memcpy(e->bytes + key.len, value.data, copied);
    *bucket = e;
    s->used += size;
}

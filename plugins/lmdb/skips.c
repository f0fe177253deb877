/*
 * skips.c - remembers where seeks that skip a prefix have landed.
 *
 * A range skips the old versions of each key with such a seek.  With dozens of versions,
 * each seek leads to another page, and waits for about ten cache misses in a row.  The
 * results stay the same until the next write transaction, and the server writes rarely.
 * So a range that is read again can go straight from record to record, and prefetch.
 *
 * An environment has one table.  An iterator borrows it until it ends, and others do
 * without it meanwhile.  So the table needs no lock.
 *
 * Invariant: all pointers in the table lead into the snapshot of transaction `txn_id`.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#define SLOT_BITS 15
#define SLOTS (1u << SLOT_BITS) /* 1 MiB */
#define USED_MAX (SLOTS / 4 * 3)
#define PREFETCH_BYTES 448

struct skip {
    const void *from; /* the key at which the seek started; NULL: a free slot */
    void *key, *value;
    uint32_t value_size;
    uint16_t key_size;
    uint16_t prefix; /* the length of the prefix of `from` that it skipped */
};

struct skips {
    size_t txn_id, used;
    struct skip slot[SLOTS];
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
    if (s == NULL && (s = host->alloc(host, sizeof *s)) == NULL) {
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

static size_t
hash(const void *from)
{
    return (uintptr_t)from * UINT64_C(0x9e3779b97f4a7c15) >> (64 - SLOT_BITS);
}

/* Returns the slot of `from`, or a free one. */
static struct skip *
slot_of(struct skips *s, const void *from)
{
    size_t i = hash(from);

    while (s->slot[i].from != NULL && s->slot[i].from != from)
        i = (i + 1) % SLOTS;
    return &s->slot[i];
}

bool
skips_find(struct skips *s, const void *from, size_t prefix, MDB_val *key, MDB_val *value)
{
    const struct skip *found = slot_of(s, from), *next;

    if (found->from == NULL || found->prefix != prefix)
        return false;
    *key = (MDB_val){found->key_size, found->key};
    *value = (MDB_val){found->value_size, found->value};
    next = slot_of(s, found->key);
    if (next->from != NULL) {
        __builtin_prefetch(&s->slot[hash(next->key)]);
        for (uintptr_t at = 0; at < PREFETCH_BYTES; at += 64)
            __builtin_prefetch((const void *)((uintptr_t)next->key + at));
    }
    return true;
}

void
skips_add(struct skips *s, const void *from, size_t prefix, const MDB_val *key,
          const MDB_val *value)
{
    if (s->used == USED_MAX)
        return;
    s->used++;
    *slot_of(s, from) = (struct skip){.from = from,
                                      .key = key->mv_data,
                                      .value = value->mv_data,
                                      .value_size = (uint32_t)value->mv_size,
                                      .key_size = (uint16_t)key->mv_size,
                                      .prefix = (uint16_t)prefix};
}

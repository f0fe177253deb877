/*
 * engine_hash.h - the hash of what the engine should hold.
 *
 * It is a sum over all records, and is stored with every write.  A record is added from the
 * bytes that we hand to the engine, which come from the log or a checkpoint.  It is subtracted
 * when we delete or replace it.  So whatever the engine loses, revives or alters leaves a
 * difference for good, which sweep.c finds.
 *
 * Invariants
 *  (1) if `is_known`, `total` is the sum over all records but the hash's own
 *  (2) `swept` is the sum that the sweep has found below `position`, plus the changes there since
 *  (3) no version of a user key that either sum includes has a stamp above `newest`
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_ENGINE_HASH_H
#define MVCC_ENGINE_HASH_H

#include "data/mvcc/mvcc.h"

#define OWN_SPACE 1 /* the first byte of the state's key, the mark's and the counts' */
#define HASH_KEY slice_of("\1hash", 5)

/* What an operation deletes or replaces: one of these, or that record's digest_record(). */
#define REPLACES_NOTHING 0u
#define REPLACES_UNKNOWN 1u

struct record_sums {
    uint64_t records, all;
    uint64_t system; /* what a start reads: space 's', the state and the mark */
};

struct engine_hash {
    bool is_known;   /* false after an older release, until a sweep has ended */
    uint64_t writes; /* that have stored it */
    uint64_t newest;
    struct record_sums total, swept;
    struct buffer position; /* the key at which the sweep continues; empty: the first */
};

/* The engine thread's copy, which is ahead of the stored one by some slices of the sweep. */
struct hashing {
    struct engine_hash hash;
    enum { HASH_UNREAD, HASH_CURRENT, HASH_AFTER_FAILURE } state;
    struct buffer stored_position;
};

/* sign: 1 or -1. */
void record_sums_add(struct record_sums *s, struct t4_slice key, uint64_t digest,
                     int sign);
/* Keeps invariant 3 for this record. */
void engine_hash_note_stamp(struct engine_hash *h, struct t4_slice key);
/* Reads the stored hash.  Free its position, even after a failure.  Reports no damage. */
t4_status engine_hash_read(struct mvcc_reader *r, struct engine_hash *h);

/* Makes m->hashing current. */
t4_status hashing_load(struct mvcc *m, struct error *error);
/* Writes the slice's operations with the new hash.  The slice must have room for one more. */
[[nodiscard]] t4_status hashing_write(struct mvcc *m, uint64_t flushed,
                                      struct error *error);
/* Frees it, and leaves it ready for another engine. */
void hashing_reset(struct hashing *h);

#endif

/*
 * wal_world.h - a log on a simulated disk together with what must be in it.
 *
 * Each function updates the expectation before it uses the log, and each boot checks it.
 * Synced entries must be in place, byte for byte. Anything after them must be a prefix of
 * what was written. Refused or lost entries never return, and a completed start keeps its
 * generation and term. `why` holds the first violation.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WAL_WORLD_H
#define WAL_WORLD_H

#include "log/wal/wal.h"
#include "simdisk.h"

#define WORLD_DIR "/wal"
#define WORLD_SEGMENT 65536u

struct world {
    struct simdisk *disk;
    struct wal *wal;
    struct wal_options options;
    struct buffer *entries; /* [i]: entry i + 1 as last written */
    size_t count;
    size_t borrowed;           /* the first entries belong to another world */
    uint64_t durable;          /* completed syncs cover this index */
    uint64_t marked;           /* a completed mark or start covers this index */
    uint64_t generation, term; /* of the last completed start */
    uint64_t tried_term;
    uint64_t unique;     /* makes each entry's bytes unique */
    unsigned torn_boots; /* boots that found a torn tail */
    /* operations of the group write that hit a full disk */
    uint64_t full_from, full_to;
    struct wal_recovered recovered;
    struct error error;
    char why[1200]; /* empty: nothing wrong so far */
};

/* Takes ownership of the disk. */
void world_init(struct world *w, struct simdisk *disk);
void world_free(struct world *w);
/*
 * Copies the expectation to another disk, and takes ownership of it. The copy's log is
 * closed.
 */
void world_clone(struct world *to, const struct world *from, struct simdisk *disk);
/* Like world_clone(), but shares the entries. `from` must not change meanwhile. */
void world_borrow(struct world *to, const struct world *from, struct simdisk *disk);

int64_t world_revision(uint64_t index);
/* Appends an encoded entry with a value of `bytes` bytes. */
void world_entry(struct buffer *out, uint64_t index, uint64_t unique, size_t bytes);

/* Opens the log and compares it, but does not start it. */
t4_status world_open(struct world *w, uint64_t flushed);
/* Closes, opens, compares, starts. */
t4_status world_boot(struct world *w, uint64_t flushed);
/* Like world_boot(), but replaces the disk first. */
t4_status world_reboot(struct world *w, struct simdisk *disk);
/*
 * Writes one group. `sizes` ends with 0. After NOSPACE, unwritten entries are not
 * expected.
 */
t4_status world_write(struct world *w, const size_t *sizes);
t4_status world_sync(struct world *w);
t4_status world_mark(struct world *w);
t4_status world_prepare(struct world *w);
/* Reads everything back from revision 1. On failure, returns false and sets `why`. */
bool world_read_all(struct world *w);

#define SIZES(...) ((const size_t[]){__VA_ARGS__, 0})

#endif

/*
 * tally.h - a cache of how many user keys exist in intervals of the key space.
 *
 * The intervals partition space 'k'.  At first there is one, and its count is unknown.
 * count.c adds intervals as it walks them.  Writers never take its lock: it reads their
 * creates and deletes from the memtables later.  sql-like-docs/internals/counting.md has
 * the design.  Any thread.
 *
 * Invariants
 *  (1) a known interval gives the exact count for each revision from its `since` to the
 *      tally's `through`
 *  (2) a memtable's flush begins only after `through` has reached its last revision
 *  (3) two unknown intervals are never adjacent
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_TALLY_H
#define MVCC_TALLY_H

#include "base/env/thread.h"
#include "data/mvcc/count.h"
#include "data/mvcc/memtable.h"

/*
 * The keys of a new interval, and the most changes that an interval records.  Builds with
 * assertions use short intervals, so that tests with few keys use the tally, too.
 */
#ifdef T4_ASSERTIONS
#define INTERVAL_KEYS 16
#else
#define INTERVAL_KEYS 256
#endif

/* The number of keys in an interval over time.  All zeros: unknown. */
struct census {
    int64_t since;   /* the oldest revision that it covers */
    int64_t changed; /* the revision of the newest change, or 0 */
    int64_t *change; /* the revision of each create, and the negated one of each delete */
    uint32_t changes;
    int32_t keys; /* after all changes */
};

/* Records a create or a delete, in any order.  False: the census is full. */
bool census_add(struct census *c, int64_t revision, bool created);
void census_free(struct census *c);

struct tally {
    /* Protects all fields.  Its holder may read the engine, and take view_lock. */
    struct mutex lock;
    int64_t through;
    uint64_t resets; /* after a reset, `through` can return to an earlier value */
    struct interval *interval; /* [n + 1]; the extra one only marks the end */
    size_t n, capacity;
    /* For mvcc_take_uncounted(), without the lock: changes, and the newest one's revision. */
    _Atomic uint64_t uncounted;
    _Atomic int64_t changed;
};

void tally_init(struct tally *t, int64_t revision);
void tally_free(struct tally *t);
/* Forgets everything, because a different history follows `revision`. */
void tally_reset(struct tally *t, int64_t revision);
/* [commit role] Notes that a key was created or deleted. */
void tally_note_change(struct tally *t, int64_t revision);
/* Applies the changes up to a frozen memtable's last revision. */
void tally_before_flush(struct mvcc *m, int64_t revision);
/* Forgets intervals with few keys: without their tombstones they are quick to walk. */
void tally_after_compaction(struct tally *t);

/* The next keys that a count has to walk. */
struct gap {
    struct buffer end; /* not above the count's `hi` */
    int64_t through;   /* the tally wants their census up to this revision; 0: none */
    uint64_t resets;
};

/* Advances the count over known intervals, and describes the gap that follows them. */
void tally_consult(struct mvcc_reader *r, struct mvcc_count *c, struct gap *gap);
/*
 * Offers the census of [c->at, gap->end), and takes it over.  `is_short`: it is not worth
 * an additional interval.
 */
void tally_offer(struct tally *t, const struct mvcc_count *c, const struct gap *gap,
                 struct census *census, bool is_short);

#endif

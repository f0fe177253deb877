/*
 * count_int.h - the counts that the engine stores, and the creates and deletes around them.
 *
 * The *table* divides space 'k' into intervals, and has the number of keys in each at the
 * flushed revision.  The *journal* lists the creates and deletes that led there, and the
 * memtables list the later ones.  So any count is the table's, plus or minus changes.
 *
 * Invariants
 *  (1) the write that advances the flushed index also updates table, journal and head
 *  (2) counts are believed only if their head has the engine's flushed index
 *  (3) the journal has every create and delete above `since`, up to the flushed revision
 *  (4) an interval has a count only if the engine holds all its keys
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_COUNT_INT_H
#define MVCC_COUNT_INT_H

#include "base/env/thread.h"
#include "data/mvcc/count.h"
#include "data/mvcc/memtable.h"

#define GROUP_INTERVALS (INTERVAL_KEYS / 3 + 3) /* at most, in one record */
#define CHANGES_PER_STEP 8u /* comparing so many takes as long as walking a key */
#define LOOKUP_STEPS 8u

static inline void
take_steps(uint64_t *steps, uint64_t n)
{
    *steps -= n < *steps ? n : *steps;
}

static inline struct t4_slice
slice_min(struct t4_slice a, struct t4_slice b)
{
    return slice_compare(a, b) <= 0 ? a : b;
}

static inline size_t
shared_bytes(struct t4_slice a, struct t4_slice b)
{
    size_t n = 0;

    while (n < a.len && n < b.len && a.data[n] == b.data[n])
        n++;
    return n;
}

/* Internal keys from lo up to, but not including, hi.  All zeros: empty. */
struct span {
    struct buffer lo, hi;
};

#define DELETED_SPANS 16u

/* What struct mvcc keeps in memory. */
struct counts {
    /* [engine thread] Parts of the table to revise: for a flush, and for other reasons. */
    struct span grown, swept;
    struct buffer installed;  /* [engine thread] see mvcc_installed_below() */
    int64_t swept_compaction; /* [engine thread] the last one that a sweep followed */
    uint64_t flushed_changes; /* [engine thread] since the last slice of revising */
    /* Where readers have passed many deleted keys.  These are hints, checked before use. */
    struct mutex lock;                  /* leaf */
    struct span deleted[DELETED_SPANS]; /* [lock] */
    uint32_t next_deleted;              /* [lock] */
};

/* --- records (count_record.c) ------------------------------------------------------- */

struct count_head {
    uint64_t flushed; /* the engine's index */
    int64_t revision; /* and its revision; not stored here */
    uint64_t epoch; /* in the keys of the other records; those of earlier ones are void */
    int64_t since;
    uint64_t chunks; /* records of the journal */
    bool has_table;  /* false: all keys are in one interval, which has no count */
};

/* Without a head that matches the engine, it returns one for a new epoch. */
t4_status count_head_read(struct mvcc_reader *r, struct count_head *head);
void count_head_put(struct mvcc *m, const struct count_head *head);

enum count_kind { COUNT_JOURNAL = 'j', COUNT_TABLE = 't' };

/* A verified record.  It lasts until the reader's next point read or count record. */
struct count_record {
    struct t4_slice key, name; /* the name is the key's part after epoch and kind */
    uint64_t epoch;
    uint8_t kind;
    struct byte_reader value;
};

/* Both return NOTFOUND behind the last record of any epoch and kind. */
t4_status count_record_seek(struct mvcc_reader *r, uint64_t epoch, enum count_kind kind,
                            struct t4_slice name, struct count_record *out);
t4_status count_record_next(struct mvcc_reader *r, struct count_record *out);
/* Adds a put to the engine thread's slice, or a delete if the value is NULL. */
void count_record_write(struct mvcc *m, uint64_t epoch, enum count_kind kind,
                        struct t4_slice name, struct buffer *value);
/* A key as a number of bytes that it shares with the one before, and the rest. */
void count_key_encode(struct buffer *out, struct t4_slice before, struct t4_slice key);
void count_key_decode(struct byte_reader *in, struct buffer *key);

/* --- the table (count_table.c) ------------------------------------------------------ */

#define UNCOUNTED INT64_MAX /* in `changed`: not counted yet */

/* It ends where the next one begins. */
struct interval {
    int64_t keys;
    int64_t load;      /* at least its keys in the engine, deleted ones included */
    int64_t changed;   /* at least the revision of its last create or delete */
    size_t at, length; /* its first key, in the group's bytes */
};

/* Consecutive intervals.  Start with zeros. */
struct group {
    struct interval *interval;
    size_t n, capacity;
    struct buffer bytes, end;
    /* As it was read: the sum, the maximum, and the intervals before group_decode(). */
    int64_t keys, changed;
    struct t4_slice first;
    struct byte_reader encoded;
};

/* Reads the group with this key, which must be in space 'k', or the one that follows. */
t4_status group_find(struct mvcc_reader *r, const struct count_head *head,
                     struct t4_slice ikey, struct group *g);
t4_status group_next(struct mvcc_reader *r, const struct count_head *head,
                     struct group *g);
t4_status group_decode(struct mvcc *m, struct group *g);
void group_append(struct group *g, struct t4_slice first, struct interval interval);
/* Adds it to the engine thread's slice, as several records if it is too long. */
void group_put(struct mvcc *m, const struct count_head *head, const struct group *g);
void group_free(struct group *g);

/* Where interval i begins.  With i == g->n, where the group ends. */
static inline struct t4_slice
group_key(const struct group *g, size_t i)
{
    return i == g->n ? buffer_slice(&g->end)
                     : slice_of(g->bytes.data + g->interval[i].at, g->interval[i].length);
}

/* --- creates and deletes (count_changes.c, count_journal.c) ------------------------- */

/* Creates minus deletes in [lo, hi), at revisions in (after, through]. */
struct change_sum {
    struct mvcc_reader *reader;
    struct t4_slice lo, hi;
    int64_t after, through;
    bool may_read; /* the engine holds the range */
    bool hurried;  /* return BUSY when the steps run out */
    uint64_t steps;
    int64_t net;
};

/* Adds those of the memtables.  UNAVAILABLE: it would have to read. */
t4_status sum_memtables(struct change_sum *s);
t4_status sum_journal(struct change_sum *s, const struct count_head *head);

/* Finds out what a version of a memtable above the flushed revision has changed. */
t4_status change_resolve(struct mvcc_reader *r, const struct memtable_key *k,
                         const struct memtable_version *v, enum key_change *change);

static inline int
change_net(enum key_change change)
{
    return (change == CHANGE_CREATES) - (change == CHANGE_DELETES);
}

struct change {
    struct t4_slice ikey;
    int64_t revision;
    enum key_change what;
};

/* Adds a flush's changes, in key order, to the engine thread's slice. */
void journal_put(struct mvcc *m, struct count_head *head, const struct change *change,
                 size_t n);
/* Adds deletes of the journal's old records, and of earlier epochs.  *more: not of all. */
t4_status journal_trim(struct mvcc_reader *r, struct count_head *head, bool *more);

/* --- the engine thread (count_work.c) ----------------------------------------------- */

void counts_init(struct counts *c);
void counts_free(struct counts *c);
/* The engine is another one, or has become complete: look at the whole table again. */
void counts_restart(struct counts *c);
/* Adds the counts' part to the slice that completes the flush of this memtable. */
[[nodiscard]] t4_status counts_flush(struct mvcc *m, const struct memtable *t);
bool counts_are_due(struct mvcc *m);
/* Does one slice of revising the table.  NOTFOUND: there was nothing to do after all. */
t4_status counts_work(struct mvcc *m, struct error *error);

#endif

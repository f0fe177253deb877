/*
 * txn_int.h - shared by the files of this folder: the workspace of an evaluation, ranges
 * of internal keys, reading.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TXN_TXN_INT_H
#define TXN_TXN_INT_H

#include "base/region.h"
#include "data/mvcc/excerpt.h"
#include "data/txn/notes.h"
#include "data/txn/stepwise.h"

/* --- costs -------------------------------------------------------------------------- */

#define STEP_BYTES                                                                       \
    512u /* the engine verifies the checksum of each value that it returns */
/* A read with a limit of keys also stops after this many steps per allowed key. */
#define STEPS_PER_KEY 4u
#define SEEK_STEPS 8u /* of finding a key, as opposed to moving to the next one */

static inline uint64_t
steps_of(size_t bytes)
{
    return 1 + bytes / STEP_BYTES;
}

/* In a response, a key takes at most this many bytes besides itself and its value. */
#define KEY_VALUE_OVERHEAD 48u

/* A write is held by the workspace, the entry, the log's buffer and the memtable. */
static inline uint64_t
write_memory(size_t bytes)
{
    return 192 + 4 * (uint64_t)bytes;
}

/* --- validation (intervals.c) ------------------------------------------------------- */

/* True if the operations of one branch put a key twice, or put one that they also delete. */
bool txn_writes_twice(const struct operation *ops, uint32_t n);

/* --- ranges of internal keys (range.c) ---------------------------------------------- */

/* The internal key of a user key.  Short ones need no allocation. */
struct ikey {
    struct t4_slice s;
    uint8_t small[232];
    uint8_t *large; /* NULL: s is in small[] */
};

/*
 * The range [lo, hi) of a request.  It contains pointers into itself, so never move it.
 */
struct key_range {
    struct ikey lo, hi; /* hi.s.len 0: no upper bound */
    bool empty;         /* no key can be in the range */
};

/* Needs a range_end that is not empty.  The bounds may be longer than any key. */
void key_range_init(struct key_range *k, struct t4_slice key, struct t4_slice range_end);
void key_range_free(struct key_range *k);

/* What a caller needs of a version.  The head is everything but the value. */
enum key_part { KEY_HEAD, KEY_WHOLE };

/*
 * Reads the newest version with a stamp <= `stamp`.  *live false: there is none, or a
 * tombstone.
 */
enum etcd_error key_read(struct mvcc_reader *reader, struct t4_slice key, uint64_t stamp,
                         enum key_part part, struct version *v, bool *live);

/* --- walking a range (range_walk.c) ------------------------------------------------- */

/*
 * The keys of a range at a revision, with the reader's overlay on top.  mvcc_count() has
 * the rules for the revision.  Never move this struct.
 */
struct range_walk {
    struct mvcc_reader *reader;
    int64_t revision;
    struct key_range range;
    struct mvcc_walk walk; /* reader NULL: not started */
    t4_status status;
    /* As in struct mvcc_count, for counting and skipping.  By default there is no limit. */
    uint64_t steps;
    bool hurried;
    bool gave_up;  /* a limit was reached */
    uint64_t work; /* steps so far, for a budget */
};

void range_walk_begin(struct range_walk *w, struct mvcc_reader *reader,
                      struct t4_slice key, struct t4_slice range_end, int64_t revision);
/* False: it has ended, failed or given up.  *key is valid until the next call. */
bool range_walk_next(struct range_walk *w, struct t4_slice *key, struct version *v);
/* Skips the keys up to and including ikey.  range_walk_next() must follow. */
void range_walk_skip_through(struct range_walk *w, struct t4_slice ikey);
/*
 * Counts the keys that were not returned; only range_walk_end() may follow.  If it gives
 * up, *next (may be NULL) gets the key to continue at.
 */
int64_t range_walk_count_rest(struct range_walk *w, struct buffer *next);
/* Returns the error that stopped the walk, if any. */
enum etcd_error range_walk_end(struct range_walk *w);

/* --- cached parts of a range (shortcut.c) ------------------------------------------- */

/* For a response with every key of the walk, whole and in order.  Set only `walk`. */
struct shortcut {
    struct range_walk *walk;
    uint64_t walked;
    bool knows_next, drafts;
    struct excerpt *next;  /* NULL: none lies ahead */
    struct excerpt *draft; /* the last keys that were walked, for the cache */
};

/*
 * Call it after encoding each key of the walk.  It appends up to `most` further keys from
 * the cache, and returns how many.
 */
uint32_t shortcut_take(struct shortcut *s, const struct key_value *kv, uint64_t most,
                       struct chain *out);
void shortcut_end(struct shortcut *s);

/* --- ranges (range.c) --------------------------------------------------------------- */

struct range_source {
    struct mvcc_reader *reader;
    int64_t revision;
    /* Higher stamps are a transaction's own writes, and are shown as this revision. */
    int64_t newest;
    struct budget *budget;
    const int64_t *count; /* of the range, if it is known; or NULL */
};

static inline struct key_value
key_value_of(struct t4_slice key, const struct version *v, int64_t newest)
{
    int64_t stamp = (int64_t)v->stamp;

    return (struct key_value){
        key,        v->value, v->create_revision, stamp < newest ? stamp : newest,
        v->version, v->lease};
}

/* Encodes a RangeResponse for a request with a range_end; otherwise like range_read(). */
enum etcd_error range_encode(const struct range_source *source,
                             const struct range_request *r,
                             const struct response_header *header, uint32_t max_keys,
                             bool *too_long, struct chain *out);
/* Encodes a RangeResponse for a single key; kv NULL: the key does not exist. */
void range_encode_single(const struct range_request *r, const struct key_value *kv,
                         const struct response_header *header, struct chain *out);

/* --- the workspace (effects.c) ------------------------------------------------------ */

/* What a written key was before the request. */
struct previous {
    int64_t lease;
    bool existed;
    bool is_by_trigger; /* and so are the writes that it supersedes */
    bool superseded;    /* a later write of the request changes the same key */
    uint32_t replaces;  /* the number of the write that this one supersedes, plus 1 */
};

/*
 * mutations[0..n) holds the writes in the order they were made, each with its `previous`.
 * Invariants
 *  (1) all writes to a key except the last are superseded
 *  (2) if write i is in the overlay, its stamp is revision + 1 + i, so a walk sees the
 *      last write of each key
 *  (3) slices of mutations point into the request or the region
 */
struct txn {
    struct mvcc_reader *reader;
    const struct txn_leases *leases;
    int64_t revision, compacted;
    struct response_header header;
    struct budget *budget, unlimited; /* never NULL; the default */
    uint64_t scanned;                 /* see txn_count_scanned() */
    bool wrote;
    bool finished; /* mutations[] now holds the result of txn_mutations() */

    struct mutation *mutations;
    struct previous *previous;
    size_t n, capacity;

    uint32_t *slots; /* hash: user key -> number of its last write + 1; 0: free */
    size_t slot_mask;
    size_t hashed; /* how many writes are in the hash */
    uint64_t hash_seed;

    struct memtable *overlay; /* NULL until a walk needs one */
    size_t overlay_bytes;     /* the size that it was made for */
    size_t overlaid;          /* how many writes are in it */

    struct region region;
    struct buffer ikey;

    bool *path; /* outcomes of comparisons, in the order in which transactions are met */
    size_t n_path, path_capacity;

    struct chain scratch; /* the response of one operation */

    struct long_reads {    /* notes.h */
        uint32_t max_keys; /* 0: no limit */
        uint64_t steps;
        struct txn_notes *taken;
        const struct txn_notes *used;
        size_t next_outcome;
        bool may_omit, has_omitted;
    } reads;

    /* The last key that txn_look_before() read.  An empty key: none. */
    struct {
        struct buffer key;
        struct version version;
        enum key_part part;
        bool live;
    } last;
};

/* The revision of the request's writes; the revision that the request sees now. */
static inline int64_t
txn_next_revision(const struct txn *t)
{
    return t->revision + 1;
}

static inline int64_t
txn_seen_revision(const struct txn *t)
{
    return t->wrote ? t->revision + 1 : t->revision;
}

/* Counts an operation. */
static inline enum etcd_error
txn_spend(struct txn *t, uint64_t steps)
{
    return budget_work(t->budget, steps) ? ETCD_OK : ETCD_TOO_MUCH_WORK;
}

/* Whether this many more steps of reading would exceed txn_limit_reads(). */
static inline bool
txn_reads_too_much(const struct txn *t, uint64_t steps)
{
    return t->reads.max_keys > 0 &&
           t->reads.steps + steps > (uint64_t)t->reads.max_keys * STEPS_PER_KEY;
}

/* Once the path is decided: adds it to the notes, or compares it with theirs. */
void txn_note_path(struct txn *t);
/* Returns the number of the last write to the key, or -1. */
int64_t txn_find_write(struct txn *t, struct t4_slice key);
/* Reads a key as it was before the request. */
enum etcd_error txn_look_before(struct txn *t, struct t4_slice key, enum key_part part,
                                struct version *v, bool *live);
/* Reads a key, including the request's own writes.  *write: as from txn_find_write(). */
enum etcd_error txn_look(struct txn *t, struct t4_slice key, enum key_part part,
                         struct version *v, bool *live, int64_t *write);
/*
 * Adds a write to SPACE_KEYS.  `old`, `live` and `write` are results of txn_look(); write
 * is -1 if the request has not written the key yet.
 */
void txn_add_write(struct txn *t, const struct mutation *m, const struct version *old,
                   bool live, int64_t write);
/* Forgets all writes, after the request has failed. */
void txn_drop_writes(struct txn *t);
/* Updates the overlay and puts it over the reader; txn_walk_end() removes it. */
void txn_walk_begin(struct txn *t);
void txn_walk_end(struct txn *t);

/*
 * Finds a lease's keys before the request.  They live in the region; free the array.  After
 * OVER_LIMIT it has the first ones, and the budget covers their deletion.
 */
enum etcd_error txn_attached_keys(struct txn *t, int64_t lease, struct t4_slice **keys,
                                  size_t *n);

/* --- compares (compare.c) ----------------------------------------------------------- */

/* Do all comparisons hold in the state before the request? */
enum etcd_error txn_compares_hold(struct txn *t, const struct compare *c, uint32_t n,
                                  bool *hold);

#endif

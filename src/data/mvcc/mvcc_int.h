/*
 * mvcc_int.h - shared by the files of this folder: struct mvcc, views, the state record.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_MVCC_INT_H
#define MVCC_MVCC_INT_H

#include "base/env/thread.h"
#include "data/mvcc/count_int.h"
#include "data/mvcc/engine_hash.h"
#include "data/mvcc/excerpt.h"
#include "data/mvcc/memtable.h"
#include "data/mvcc/previous.h"
#include "data/mvcc/recent.h"
#include "data/mvcc/running_hash.h"
#include "data/mvcc/written.h"

/* The bounds of space 'k'. */
#define KEYS_BEGIN slice_of("k", 1)
#define KEYS_END slice_of("l", 1)

#define MARK_KEY slice_of("\1hydration", 10) /* see install.c */

#define COMPACT_TURN 20000u /* records that a compaction examines in one turn */
#define SMALL_VALUE 384u    /* LMDB keeps such a value beside its key */
#define LARGE_VALUE 2048u   /* too large for a tombstone, and for a leaf page of LMDB */

#define TABLES_MAX (MVCC_SOURCES_MAX - 1) /* active and frozen memtables of a view */

/* A constant set of memtables, newest first.  It holds a reference to each. */
struct mvcc_view {
    _Atomic uint32_t references;
    uint32_t n;
    struct memtable *table[TABLES_MAX];
    struct recent *recent; /* what the flushes before it wrote, or NULL */
};

/* Progress of the engine thread through one flush or one compaction. */
struct mvcc_job {
    struct memtable *flushing;       /* NULL: none */
    const struct memtable_key *next; /* the first key that is not written yet */
    uint64_t keys_done;              /* those before it */
    uint64_t flush_began_ns;
    uint64_t
        repeats_through; /* the engine may already have its versions up to this stamp */
    bool flush_stuck;    /* the last slice of a flush found no space */
    bool compacting;
    bool compaction_next;       /* a flush has ended, and now compaction has its turn */
    bool only_written;          /* it visits the keys of written.h, not all */
    uint32_t turn_records;      /* examined in this turn */
    uint64_t flush_records;     /* written by the latest flush */
    uint32_t turns;             /* completed since then */
    size_t slice_deletes;       /* written in this slice */
    bool counts_next;           /* the same for the counts */
    size_t deletes_max;         /* per write; 0: a whole slice */
    int64_t compact_to;         /* revision of the running compaction */
    struct buffer position;     /* the encoded key at which compaction continues */
    struct buffer tidy_from;    /* the same for install_tidy(); empty: it is not due */
    struct buffer keys, values; /* bytes of the slice's operations */
    struct t4_op *op;
    uint64_t *replaces; /* for each of them; see engine_hash.h */
    size_t n_ops, op_capacity;
};

struct mvcc {
    struct mvcc_options options;
    struct one_thread commit_role, engine_thread;
    uint64_t hash_seed;
    struct memtable *active;    /* [commit role] newest of view */
    struct mutex view_lock;     /* leaf */
    struct mvcc_view *view;     /* [view_lock] current; readers take a reference */
    _Atomic uint64_t committed; /* published index */
    _Atomic int64_t compacted;  /* published compacted revision */
    _Atomic uint64_t flushed;   /* the engine holds everything up to here */
    _Atomic int64_t flushed_revision;
    _Atomic uint64_t flush_reach;   /* the last index of the newest flush that began */
    _Atomic int64_t held_revision;  /* see mvcc_hold_history() */
    _Atomic int64_t compact_wanted; /* requested target of the physical compaction */
    _Atomic int64_t compact_done;
    _Atomic uint64_t active_bytes;
    _Atomic uint64_t bytes_frozen, bytes_flushed; /* totals */
    _Atomic uint32_t frozen_count;
    _Atomic uint64_t headway; /* mvcc_headway() */
    struct mvcc_job job;      /* [engine thread] */
    struct written written;   /* [engine thread] */
    struct hashing hashing;   /* [engine thread] */
    struct counts counts;
    struct excerpts excerpts;
    struct previous_versions previous;
    struct running_hash running_hash; /* [commit role] */

    /* replace.c */
    _Atomic uint32_t pins; /* taken under view_lock */
    enum { GATE_OPEN, GATE_CLOSING, GATE_CLOSED, GATE_FAILED } gate; /* [view_lock] */
    struct condition gate_changed;

    /* install.c */
    _Atomic bool incomplete; /* the engine is being filled from a checkpoint */
    _Atomic bool gently;     /* clients write meanwhile */
    bool (*holds)(void *arg, struct t4_slice ikey);
    void *holds_arg;
    struct mutex pieces_lock; /* leaf */
    struct pieces {           /* [pieces_lock] the first piece may be half installed */
        struct mvcc_piece *first, **tail;
    } pieces[2]; /* urgent ones, and the others */
};

/* mvcc.c: sets options.engine, and has its reads verified. */
void mvcc_use_engine(struct mvcc *m, struct engine *engine);
/* mvcc.c: returns the engine's `status`.  Reports CORRUPT to options.damaged. */
t4_status mvcc_note_damage(struct mvcc *m, t4_status status);
/*
 * mvcc.c: decodes and verifies a record of the engine.  Reports CORRUPT to
 * options.damaged.
 */
t4_status mvcc_record_decode(struct mvcc *m, struct t4_slice key, struct t4_slice value,
                             struct version *v);

/* mvcc.c: verifies any record of the engine, and reports nothing. */
int32_t mvcc_record_is_intact(struct t4_slice key, struct t4_slice value);

/* mvcc.c: does the key exist at the stamp? */
t4_status mvcc_exists(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp,
                      bool *exists);

/* walk.c: begins a walk that ignores the memtables, with `heads_only`. */
void mvcc_walk_engine(struct mvcc_walk *w, struct mvcc_reader *r, struct t4_slice lo,
                      struct t4_slice hi, int64_t revision);

/* read_ahead.c: call it before a walk reads a value above SMALL_VALUE from the engine. */
void mvcc_walk_read_ahead(struct mvcc_walk *w);

/* False if the reader avoids the disk, and this value of the engine is only there. */
static inline bool
mvcc_may_touch(const struct mvcc_reader *r, struct t4_slice value)
{
    return !r->avoids_disk || value.len <= SMALL_VALUE ||
           engine_is_in_memory(r->mvcc->options.engine, r->snap, value);
}

/* replace.c: mvcc_pin() with view_lock held. */
bool mvcc_pin_locked(struct mvcc *m);

/* work.c: a slice's operations */
void mvcc_slice_clear(struct mvcc_job *job);
bool mvcc_slice_full(const struct mvcc *m);
void mvcc_slice_put(struct mvcc_job *job, struct t4_slice key, struct t4_slice value);
void mvcc_slice_delete(struct mvcc_job *job, struct t4_slice key);
/* The same for a record whose digest the caller has, which saves a search. */
void mvcc_slice_delete_known(struct mvcc_job *job, struct t4_slice key, uint64_t digest);
[[nodiscard]] t4_status mvcc_slice_write(struct mvcc *m, uint64_t flushed,
                                         struct error *error);
[[nodiscard]] t4_status mvcc_slice_write_unsynced(struct mvcc *m, uint64_t flushed,
                                                  struct error *error);

/* compact.c */
void compact_begin(struct mvcc *m, int64_t revision);
/* Ends after a slice's worth of deletes, or with the turn. */
t4_status compact_slice(struct mvcc *m, struct error *error);

/* install.c */
void install_init(struct mvcc *m);
void install_free(struct mvcc *m);
bool install_is_due(struct mvcc *m);
/* Writes one slice of a piece.  *pause_ns holds a flush's pause, and may be shortened. */
t4_status install_slice(struct mvcc *m, uint64_t *pause_ns, struct error *error);
/* Deletes a slice of the tombstones in 'l' and 's', and of what newer versions hide there. */
t4_status install_tidy(struct mvcc *m, struct error *error);
/* True if the engine holds everything that is older than this key's newest version. */
static inline bool
engine_holds(struct mvcc *m, struct t4_slice ikey)
{
    return !atomic_load_explicit(&m->incomplete, memory_order_acquire) ||
           m->holds(m->holds_arg, ikey);
}

void memtable_unref(struct memtable *t);
/* Replaces the view: adds `newest` in front and removes `gone`; each may be NULL. */
void mvcc_view_change(struct mvcc *m, struct memtable *newest, struct memtable *gone);
/* Removes a flushed memtable from the view, and caches its keys.  NULL: empties the cache. */
void mvcc_view_flushed(struct mvcc *m, struct memtable *flushed);
/* Returns the oldest frozen memtable, with a reference for the caller, or NULL. */
struct memtable *mvcc_oldest_frozen(struct mvcc *m);

/* The engine's record of what it holds; key and format: mvcc.c. */
void mvcc_state_encode(struct buffer *out, const struct mvcc *m, uint64_t index,
                       int64_t revision, uint64_t time_ms);
struct t4_slice mvcc_state_key(void);

#endif

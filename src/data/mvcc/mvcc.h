/*
 * mvcc.h - versions of keys: memtables over a storage engine, readable at any revision.
 *
 * A *view* consists of the active memtable, frozen memtables and the engine.  Only the
 * commit role writes, into the active memtable.  The engine thread flushes frozen
 * memtables into the engine, and removes what compaction allows.  Readers take a view
 * first and the engine's snapshot second, so a concurrent flush may show a version twice
 * but never hide it.
 *
 * A reader chooses the limit of what it sees: reads for clients pass a published stamp,
 * evaluation passes STAMP_NEWEST.
 *
 * Threads: the commit role calls mvcc_insert() and mvcc_freeze(), the engine thread calls
 * mvcc_work().  The thread that advances publication calls mvcc_publish(), under the
 * node's publication lock.  Any thread may call everything else.
 *
 * Invariants
 *  (1) readers can reach a version before its index can be published
 *  (2) a newer memtable holds only newer versions of a key than older memtables and the
 *      engine
 *  (3) a memtable is flushed only after its last index is committed, the oldest one
 *      first; the flushed index advances only with the last slice
 *  (4) no slice of a flush or compaction splits the versions of one key, and compaction
 *      never runs between two slices of a flush (a flush that finds no space is abandoned
 *      first)
 *  (5) compaction removes only versions that the state at the flushed index no longer
 *      needs; a tombstone goes only together with all older versions of its key, and
 *      nothing goes while the engine is being filled from a checkpoint
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_MVCC_H
#define MVCC_MVCC_H

#include "base/blocks.h"
#include "base/env/env.h"
#include "base/metrics.h"
#include "data/mvcc/digest.h"
#include "plugin/engine/engine.h"

struct mvcc;
struct memtable;
struct memtable_key;
struct memtable_version;
struct mvcc_view;

struct mvcc_options {
    struct env *env;              /* clock and random numbers; NULL: env_posix() */
    struct engine *engine;        /* belongs to the caller */
    uint64_t cluster_id, lineage; /* must match those in the engine */
    uint64_t memtable_bytes;      /* freeze at this size; 16 MiB by default */
    struct block_pool *pool;      /* for memtables, or NULL; belongs to the caller */
    uint32_t flush_slice;         /* versions per slice, 2,000 to 8,000 */
    /* The pause between slices, so that the log's fdatasync is not delayed. */
    uint64_t flush_pause_ns;
    struct metrics *metrics;
    /*
     * Called when a record of the engine fails its checksum, in a read or in a
     * compaction.  It runs on the thread that found the damage; that thread then
     * gets CORRUPT.  May be NULL.
     */
    void (*damaged)(void *arg);
    void *damaged_arg;
    /*
     * The engine was opened with engine_open_reading(), and another process may be
     * writing to it.  So ask each reader what the engine holds (mvcc_reader_state());
     * *state from mvcc_open() is a hint.
     */
    bool reading;
};

/* What the engine holds: everything up to the log index `flushed`. */
struct mvcc_state {
    uint64_t flushed; /* 0: an empty engine */
    int64_t revision; /* of the database after that entry; 1 for an empty engine */
    uint64_t time_ms; /* of that entry */
};

/*
 * Opens a database over an engine.  INVALID: the engine belongs to another cluster or
 * lineage.  CORRUPT: its state record is damaged.  Both reports say what to do.
 */
t4_status mvcc_open(const struct mvcc_options *options, struct mvcc **out,
                    struct mvcc_state *state, struct error *error);
void mvcc_free(struct mvcc *m); /* all readers must have ended */

/* --- writing (commit role, or recovery) --------------------------------------------- */

/*
 * Adds a version of ikey (format/record.h).  Everything is copied.  A version that
 * creates a user key must have its stamp as create_revision.
 */
void mvcc_insert(struct mvcc *m, struct t4_slice ikey, const struct version *v);
#define MVCC_PREFETCH_MAX 16u
/* Prefetches what reads and inserts of these user keys will touch. */
void mvcc_prefetch(struct mvcc *m, const struct t4_slice *key, uint32_t n);
/*
 * Call this when all versions of entry `index` are inserted.  If the active memtable is
 * full, it is frozen and replaced.  revision: that of the database after the entry.
 * Returns true if it froze.
 */
bool mvcc_entry_done(struct mvcc *m, uint64_t index, int64_t revision, uint64_t time_ms);
/*
 * Freezes the active memtable now unless it is empty; a physical compaction may need
 * that.  Does nothing while many are frozen: ask again when they are flushed.
 */
void mvcc_freeze(struct mvcc *m);

/* From now on, hashes the entries after `index` (running_hash.h). */
void mvcc_start_running_hash(struct mvcc *m, uint64_t index);
struct running_hash *mvcc_running_hash(struct mvcc *m);

/* Removes the versions of all entries after `index`, which must not be published. */
void mvcc_roll_back(struct mvcc *m, uint64_t index, int64_t revision);
/* Bytes in frozen memtables; callers that insert must slow down when this grows. */
uint64_t mvcc_frozen_bytes(struct mvcc *m);
uint32_t mvcc_frozen_count(struct mvcc *m);
/*
 * How near the engine thread is to freeing the oldest memtable, from 0 to a memtable's size.  It
 * grows with every slice.  So callers that wait can insert that much meanwhile.
 */
uint64_t mvcc_headway(struct mvcc *m);
/* Bytes in all memtables, as of the newest entry.  Any thread. */
uint64_t mvcc_held_bytes(struct mvcc *m);
/*
 * The bytes of all memtables since mvcc_open(), and how many of them are flushed.  Any
 * thread.  The first is exact for the commit role, the second for the engine thread.
 */
uint64_t mvcc_inserted_bytes(struct mvcc *m);
uint64_t mvcc_flushed_bytes(struct mvcc *m);

/* --- committed state ---------------------------------------------------------------- */

/*
 * Sets the index up to which everything is committed (a flush waits for it), and the
 * compacted revision at that point.  Neither may decrease.
 */
void mvcc_publish(struct mvcc *m, uint64_t index, int64_t compacted);
/* The published compacted revision: read it after mvcc_read_begin(). */
int64_t mvcc_compacted(struct mvcc *m);
uint64_t mvcc_flushed_index(struct mvcc *m);

/* --- reading ------------------------------------------------------------------------ */

struct mvcc_reader {
    struct mvcc *mvcc;
    struct mvcc_view *view;
    struct t4_snap *snap;     /* the engine's, taken after the view */
    struct t4_iter *iter;     /* for walks; opened when first needed */
    struct t4_iter *get_iter; /* for point reads, so that they do not disturb a walk */
    struct buffer scratch;    /* encoded keys */
    struct buffer key;        /* decoded keys */
    /* Newer than everything else, or NULL (a transaction's own writes). */
    const struct memtable *overlay;
    bool complete; /* mvcc_is_complete() when the snapshot was taken */
    bool avoids_disk;
    /* It reads uncommitted versions outside the commit role, so a rollback may overtake it. */
    bool is_provisional;
    bool keeps_previous;
};

/* Begins a read.  End it soon: while it lasts, the engine cannot reuse space. */
t4_status mvcc_read_begin(struct mvcc *m, struct mvcc_reader *r);
void mvcc_read_end(struct mvcc_reader *r);
/* While set, its reads fail with UNAVAILABLE instead of waiting for the disk. */
void mvcc_avoid_disk(struct mvcc_reader *r, bool avoids);

/* Returns what the engine held when the read began. */
t4_status mvcc_reader_state(struct mvcc_reader *r, struct mvcc_state *state,
                            struct error *error);
/* Appends the engine's mark at that time (see below) to *out; NOTFOUND: it had none. */
t4_status mvcc_reader_mark(struct mvcc_reader *r, struct buffer *out,
                           struct error *error);

/*
 * Returns the newest version of ikey with a stamp <= `stamp`, which may be a tombstone;
 * NOTFOUND if there is none.  The value is valid until mvcc_read_end().  IO, CORRUPT:
 * from the engine.
 */
t4_status mvcc_get(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp,
                   struct version *v);
/* The same without the value, which is cheaper if that is large. */
t4_status mvcc_get_head(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp,
                        struct version *v);
/* [commit role] A write will probably replace the first key that `r` gets at this revision. */
void mvcc_keep_previous(struct mvcc_reader *r, int64_t revision);
/* [the hub's turn] mvcc_get(), and faster for such a key.  The next call ends the value's life. */
t4_status mvcc_get_previous(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp,
                            struct version *v);

/* Part of a walk; see read_ahead.c.  The sizes count bytes of values. */
struct mvcc_read_ahead {
    bool all_versions;
    size_t left;    /* until we look again whether a value is in memory */
    size_t window;  /* requested after the last absent value */
    size_t trusted; /* assumed to be in memory after the last present one */
};

/*
 * Walks the keys in [lo, hi) and returns the newest version of each with a stamp <=
 * `stamp`.  lo and hi are internal keys; hi.len 0 means up to the end of lo's space.
 * Tombstones are skipped.  A reader can only have one walk at a time.
 */
#define MVCC_SOURCES_MAX 18 /* overlay, active and frozen memtables */
struct mvcc_walk {
    struct mvcc_reader *reader;
    struct t4_slice hi; /* borrowed */
    uint64_t stamp;
    bool whole_overlay; /* the stamp does not limit the overlay; set it after beginning */
    bool heads_only;    /* large values are neither read nor verified; set it like that */
    /* The current key of each memtable, newest memtable first. */
    const struct memtable_key *source[MVCC_SOURCES_MAX];
    uint32_t sources;
    struct t4_slice engine_ikey; /* the engine's current key; data NULL: at the end */
    struct t4_slice engine_key, engine_value; /* that record, encoded */
    uint64_t engine_stamp;
    struct t4_slice ikey;  /* the current key; data NULL: not begun */
    struct buffer current; /* a copy of the key if it came from the engine */
    uint32_t on;           /* one bit for each memtable that has this key */
    bool engine_on;        /* the engine has this key, too */
    /* Leave this many engine keys by a seek, without trying next first. */
    uint32_t keys_to_seek;
    uint32_t seek_run; /* the value that keys_to_seek started with */
    struct mvcc_read_ahead ahead;
    t4_status failed;
};
void mvcc_walk_begin(struct mvcc_walk *w, struct mvcc_reader *r, struct t4_slice lo,
                     struct t4_slice hi, uint64_t stamp);
/*
 * Returns NOTFOUND at the end.  *ikey is valid until the next call, the value until
 * mvcc_read_end().
 */
t4_status mvcc_walk_next(struct mvcc_walk *w, struct t4_slice *ikey, struct version *v);
/* The same, but it also stops at keys that do not exist at the stamp. */
t4_status mvcc_walk_step(struct mvcc_walk *w, struct t4_slice *ikey, struct version *v,
                         bool *exists);
void mvcc_walk_end(struct mvcc_walk *w);

/*
 * Scans all versions of user keys (space 'k') in [lo, hi), with hi as above.  Keys
 * ascend.  For each key it returns the versions with from <= stamp <= to, newest first,
 * including tombstones, and none twice.  It starts with the versions of lo at or below
 * lo_stamp (STAMP_NEWEST: all).  So a scan can stop anywhere (mvcc_scan_position()), and
 * another reader can continue it.
 *
 * Nothing is missing if the engine is complete (mvcc_is_complete()) and if
 * mvcc_compacted(), read after mvcc_read_begin(), is not above `from`.  A reader can only
 * have one scan or walk at a time.
 */
struct mvcc_scan {
    struct mvcc_walk walk; /* holds the sources */
    uint64_t from, to;     /* `to` may be lowered at any time */
    struct t4_slice lo;    /* borrowed */
    uint64_t lo_stamp;
    uint64_t below; /* remaining versions of the current key have stamps up to this */
    /* One bit for each memtable that has not been searched for this key yet. */
    uint32_t left;
    /* The position in the memtable being searched. */
    const struct memtable_version *version;
};
void mvcc_scan_begin(struct mvcc_scan *s, struct mvcc_reader *r, struct t4_slice lo,
                     uint64_t lo_stamp, struct t4_slice hi, uint64_t from, uint64_t to);
/*
 * Moves to the next key, which may have no version in the range of stamps.  Each call
 * takes only a few steps, so the caller can stop in time.  NOTFOUND at the end.  *ikey is
 * valid until the next call.
 */
t4_status mvcc_scan_key(struct mvcc_scan *s, struct t4_slice *ikey);
/* Returns the key's next version; NOTFOUND: no more.  Valid until mvcc_read_end(). */
t4_status mvcc_scan_version(struct mvcc_scan *s, struct version *v);
/* Returns in *lo and *lo_stamp where another scan can continue. */
void mvcc_scan_position(const struct mvcc_scan *s, struct buffer *lo, uint64_t *lo_stamp);
void mvcc_scan_end(struct mvcc_scan *s);

/*
 * Adds the digest of the first piece of a slice to *sum, which takes about a millisecond.  *end
 * is where the piece ends, at most slice->hi; slice->lo may point into it.  The slice's entry
 * must be published.  UNAVAILABLE: the engine is not complete.  PRECONDITION: a compaction or a
 * flush has removed a part of that past.
 */
t4_status mvcc_digest(struct mvcc *m, const struct digest_slice *slice, uint64_t *sum,
                      struct buffer *end);

/* --- the engine thread -------------------------------------------------------------- */

/*
 * Requests physical compaction up to `revision`, which must be committed.  mvcc_work()
 * does it once enough is flushed.
 */
void mvcc_compact(struct mvcc *m, int64_t revision);
/*
 * Keeps the state at `revision` and later until it is called with 0, whatever is compacted.
 * This holds if mvcc_compacted(), read afterwards, is not above `revision`.  Any thread, but
 * only one holder at a time.  The engine thread must be woken after the release.
 */
void mvcc_hold_history(struct mvcc *m, int64_t revision);
/* The revision up to which compaction has physically removed versions. */
int64_t mvcc_compacted_physically(struct mvcc *m);
/* True if a compaction waits for versions that are still in a memtable. */
bool mvcc_compaction_needs_flush(struct mvcc *m);

/*
 * Does one slice of a flush or compaction, if there is any work.  OK: did something, call
 * again.  NOTFOUND: nothing to do now.  NOSPACE: the engine is full, try later.  Anything
 * else: the engine failed, and *error says how.  `pause_ns`: how long to wait before the
 * next slice.
 */
[[nodiscard]] t4_status mvcc_work(struct mvcc *m, uint64_t *pause_ns,
                                  struct error *error);
bool mvcc_has_work(struct mvcc *m);
/* True between two slices of a flush.  [engine thread, or while it does not run] */
bool mvcc_is_flushing(const struct mvcc *m);
/*
 * The last attempt to flush found no space (compactions may have succeeded since then).
 */
bool mvcc_flush_is_stuck(const struct mvcc *m);

/* --- an engine that is filled from a checkpoint ------------------------------------- */

/*
 * Meanwhile the engine lacks some ranges.  hydrate/ knows which, and keeps readers away
 * from them.  Flushes continue; compaction waits.  A *mark* records what is installed:
 * one record, defined by hydrate/, that is written together with the last slice of a
 * piece.
 */
enum mvcc_mark { MVCC_MARK_KEEP, MVCC_MARK_PUT, MVCC_MARK_DELETE };

/*
 * Records on their way into the engine.  They belong to mvcc from mvcc_install() until
 * done().
 */
struct mvcc_piece {
    struct buffer records; /* mvcc_piece_add() */
    /* Called on the engine thread just before the last slice: returns the new mark. */
    enum mvcc_mark (*mark)(struct mvcc_piece *p, struct buffer *value);
    /*
     * Called when the whole piece is in the engine, on the engine thread, with no lock
     * held.
     */
    void (*done)(struct mvcc_piece *p);
    /* The piece is small and a client waits for it: it goes before the others. */
    bool hurried;
    size_t position; /* this and `next` belong to mvcc */
    struct mvcc_piece *next;
};
/* Add records in ascending order.  A key may go on in the next piece of its queue. */
void mvcc_piece_add(struct mvcc_piece *p, struct t4_slice key, struct t4_slice value);

/*
 * Fills a new, empty engine with these records and the mark, so that it holds the log up
 * to state->flushed.  Call it before anything else.  After a crash, the engine still says
 * that it is empty: discard it.
 */
[[nodiscard]] t4_status mvcc_seed(struct mvcc *m, const struct mvcc_state *state,
                                  const struct mvcc_piece *records, struct t4_slice mark,
                                  struct error *error);
/* Appends the engine's mark to *out; NOTFOUND: it has none, so the engine is complete. */
t4_status mvcc_read_mark(struct mvcc *m, struct buffer *out, struct error *error);
/*
 * Declares the engine incomplete.  holds() returns whether a key is in an installed
 * range; the engine thread calls it.  Call this before that thread starts.
 */
void mvcc_hydrate(struct mvcc *m, bool (*holds)(void *arg, struct t4_slice ikey),
                  void *arg);
/* Declares the engine complete.  Call it on the engine thread, from a piece's done(). */
void mvcc_hydrated(struct mvcc *m);
/* True if the engine lacks nothing; stays true.  Any thread. */
bool mvcc_is_complete(struct mvcc *m);
/* Queues a piece for mvcc_work().  Any thread.  Wake the engine thread afterwards. */
void mvcc_install(struct mvcc *m, struct mvcc_piece *p);
/*
 * True: clients write, and wait for the log's disk.  So pieces are installed in small
 * slices, each synced and followed by a pause, as in a flush.  False, the default: they
 * go as fast as possible.  Any thread.
 */
void mvcc_install_gently(struct mvcc *m, bool gently);
/*
 * Takes back pieces that are queued but not started, after the engine thread has ended.
 */
struct mvcc_piece *mvcc_take_pieces(struct mvcc *m);

/* --- replacing everything while there are readers ----------------------------------- */

/*
 * While a thread holds a pin, the engine is not replaced.  Every reader holds one.  Pins
 * may nest.  Returns false, without a pin, if a replacement has failed.
 */
bool mvcc_pin(struct mvcc *m);
void mvcc_unpin(struct mvcc *m);
/* Waits for all pins to end, and blocks new ones.  The engine thread must not run. */
void mvcc_exclude_readers(struct mvcc *m);
/* Drops all memtables and adopts an empty engine.  mvcc_seed() must follow. */
void mvcc_reset(struct mvcc *m, struct engine *engine);
/* Ends the exclusion.  Unless `usable`, every read fails from now on. */
void mvcc_admit_readers(struct mvcc *m, bool usable);

/* --- a memtable on its own (a transaction's overlay) -------------------------------- */

struct memtable *memtable_new(uint64_t bytes_hint, uint64_t hash_seed,
                              struct block_pool *pool);
void memtable_delete(struct memtable *t);
void memtable_reset(struct memtable *t); /* empties it, and keeps its memory */
void memtable_insert(struct memtable *t, struct t4_slice ikey, const struct version *v);
uint64_t memtable_bytes(const struct memtable *t);
bool memtable_get(const struct memtable *t, struct t4_slice ikey, uint64_t stamp,
                  struct version *v);

#endif

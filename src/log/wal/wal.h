/*
 * wal.h - the local write-ahead log: segments, frames, recovery, reading back.
 *
 * The log is the truth, and everything else is derived from it.  Entries are appended in
 * groups: the caller fills a struct wal_group, then one thread writes and syncs it.
 * Format: see the top of frame.c.
 *
 * Threads: the owner of a group calls wal_group_*.  One thread at a time (the sync
 * thread) calls wal_write(), wal_sync(), wal_mark() and wal_zero_ahead().  One other thread calls
 * wal_prepare(), which creates the next segment before it is needed.  Any thread may call
 * wal_reader_*, but only one at a time for each reader.
 *
 * Invariants (I2-I4)
 *  (1) a frame is acknowledged only after a datasync of its segment that began after its
 *      write had returned OK
 *  (2) after a failed sync, or an I/O error of a write, the log is dead: every later call
 *      that writes returns T4_E_IO, and the process must stop
 *  (3) NOSPACE leaves nothing unknown: the group was not written, and the log stays
 *      usable
 *  (4) nothing is cut in place: a new segment's first frame has the index at which the
 *      log before it ends
 *  (5) recovery reads and checks every frame that it relies on before it creates or
 *      writes a file
 *  (6) a bad frame at or below the largest synced_through seen is corruption: recovery
 *      refuses, and names file and offset.  Above it, the log ends before the bad frame.
 *      That is a torn tail only if an interrupted write explains it; otherwise it is a
 *      damaged tail, which is saved before it is cut
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WAL_WAL_H
#define WAL_WAL_H

#include "base/buffer.h"
#include "base/env/env.h"
#include "base/metrics.h"

struct wal;
struct wal_reader;

struct wal_options {
    struct env *env;
    const char *dir;     /* created if necessary */
    uint64_t cluster_id; /* must match the segments, else INVALID */
    uint64_t lineage;
    uint64_t segment_bytes; /* size of a preallocated segment, 64 KiB to 1 GiB */
    uint64_t reserve_bytes; /* size of the reserve file; 0: none.  See wal_nospace(). */
    bool starts_small;      /* those two are limits, which they reach as the data grows */
    /*
     * The log need not begin at flushed + 1: the missing entries are available elsewhere.
     * wal_recovered says where it does begin.
     */
    bool begins_anywhere;
    /* The caller can continue without a damaged tail.  Otherwise that is CORRUPT. */
    bool cuts_damaged_tail;
    /*
     * Other servers have these entries too.  Damage that a reader finds then makes the next
     * wal_open() return CORRUPT, so that the caller replaces the log.
     */
    bool is_replicated;
    /* Entries are acknowledged once they are synced here.  See `may_be_short`. */
    bool is_only_copy;
    struct metrics *metrics; /* may be NULL */
};

/* Called for each entry above `flushed`, in order.  A failure stops recovery. */
typedef t4_status wal_replay_fn(void *arg, uint64_t index, struct t4_slice entry,
                                struct error *error);

struct wal_recovered {
    uint64_t last_index; /* 0: the log is empty */
    /* With begins_anywhere: the first index, if it is above flushed + 1; else 0. */
    uint64_t begins;
    uint64_t last_term;       /* the largest term in any frame; 0: none */
    uint64_t generation;      /* of the newest start frame */
    int64_t last_revision;    /* of the newest entry; 0: none or unknown */
    uint64_t object_frontier; /* the highest that no cut has made void */
    bool torn;                /* there is a torn tail, which is ignored */
    /*
     * A synced sector may have turned into zeros: nothing proves that the torn write was
     * unfinished, or that no write is missing.  With is_only_copy, a kill leaves that proof.
     */
    bool may_be_short;
    /*
     * Entries after last_index may have been acknowledged.  The error of wal_open() then
     * says where the damage is, and wal_save_tail() must come before wal_start().
     */
    bool damaged;
};

/*
 * Opens the log and recovers.  It checks all frames from the segment that holds `flushed`
 * on, and syncs them: after a kill -9, some may only be in the page cache, and from now
 * on the engine and clients may see them.  Then it replays the entries above `flushed`.
 * (With replay NULL, the caller does that with wal_replay().) It creates and writes no
 * file.  A missing directory is an empty log.
 *
 * If recovered->last_index is below `flushed`, the log ends before what the engine holds.
 * The caller decides whether to go on; wal_start() then begins at flushed + 1.
 *
 * Errors: CORRUPT (with file, offset and what to do), INVALID (options; another cluster
 * or lineage), UNSUPPORTED (a newer version's format), IO, and those of replay.
 */
t4_status wal_open(const struct wal_options *options, uint64_t flushed,
                   wal_replay_fn *replay, void *arg, struct wal **out,
                   struct wal_recovered *recovered, struct error *error);

/* The names of folders with a saved log begin with these. */
#define WAL_DAMAGED_PREFIX "damaged-"
#define WAL_DIVERGED_PREFIX "wal-diverged-"
/* This file beside a member's log says that it has lost entries. */
#define WAL_INCOMPLETE "log-incomplete"
/* And this one that the directory is new, and has not caught up with a leader yet. */
#define WAL_NEW "log-new"
/* And this one that the store had more than the best log of the voters, so they owe a jump (I10). */
#define WAL_BEHIND "log-behind"

/*
 * These two save a damaged log as `wal` in a new folder below `parent`, where wal_inspect()
 * can read it.  Both return that folder's path even if they fail; free it with mem_free().
 * On a full disk they use the reserve file's room.  After a failure or a crash, the log has
 * either been saved or is as it was.
 *
 * wal_save_tail() copies the segments that hold a damaged tail.  wal_set_aside() moves a
 * whole log that does not open, except for the segments that the object store has.
 */
[[nodiscard]] t4_status wal_save_tail(struct wal *w, const char *parent, char **folder,
                                      struct error *error);
[[nodiscard]] t4_status wal_set_aside(const struct wal_options *options,
                                      const char *parent, char **folder,
                                      struct error *error);

/* True for a bad sector.  File systems with checksums report a flipped bit this way too. */
bool wal_is_unreadable(t4_status status, const struct error *error);

/* The last unbroken sequence of entries in a damaged log. */
struct wal_remains {
    uint64_t after, last; /* it has the entries after + 1 to last; perhaps none */
    uint64_t sequence;    /* its number, counted from the log's beginning */
    bool has_end; /* false: a file that may continue it is missing or unreadable */
    bool is_torn; /* the newest writes after it may be lost */
    uint64_t generation, term, object_frontier;
    /* That term acknowledged nothing beyond that entry.  0: unknown. */
    uint64_t proven_term, proven_last;
};
t4_status wal_find_remains(const struct wal_options *options, struct wal_remains *out,
                           struct error *error);

struct wal_repair {
    struct wal_remains remains;
    uint64_t base; /* the new log begins after this entry */
    /* Gives the entries after `base`, up to `last`, to take(). */
    t4_status (*fetch)(void *arg, uint64_t last, wal_replay_fn *take, void *take_arg,
                       struct error *error);
    void *arg;
};
/*
 * Builds a new log, and sets the old one aside as above.  `parent` holds options->dir.  Call
 * wal_finish_repair() before each wal_open(): it completes or undoes an interrupted repair.
 */
[[nodiscard]] t4_status wal_repair(const struct wal_options *options, const char *parent,
                                   const struct wal_repair *plan, char **folder,
                                   struct error *error);
[[nodiscard]] t4_status wal_finish_repair(const struct wal_options *options,
                                          const char *parent, struct error *error);

/*
 * Call wal_start() after it, before any write.  It ends the log at `index` (at least
 * `flushed`, at most last_index).  Later entries stay in the files, but the start frame
 * of the segment that wal_start() begins declares them void.  Open readers must not have
 * passed `index`.
 */
[[nodiscard]] t4_status wal_cut(struct wal *w, uint64_t index, struct error *error);
/* Makes the cut durable now, with a start frame of the log's present generation and term. */
[[nodiscard]] t4_status wal_sync_cut(struct wal *w, struct error *error);
/*
 * Call it between wal_open() and wal_start(): the log will continue above `index`, which
 * is above its end.  The entries in between are elsewhere (in a checkpoint).  From then
 * on, wal_open() needs a `flushed` of at least `index`.
 */
void wal_skip(struct wal *w, uint64_t index);
/*
 * Replays the written entries from after + 1 to last with `replay`, through a reader.
 * Any thread.
 */
t4_status wal_replay(struct wal *w, uint64_t after, uint64_t last, wal_replay_fn *replay,
                     void *arg, struct error *error);
/* The index of the newest entry written, or found by wal_open().  Any thread. */
uint64_t wal_last_index(struct wal *w);
/* False if the entry was dropped, skipped or never written.  Any thread. */
bool wal_has(struct wal *w, uint64_t index);
/* The oldest entry at which a reader can begin; it may not be written yet.  Any thread. */
uint64_t wal_first_index(struct wal *w);
/* The size of the segments from this entry on.  Any thread. */
uint64_t wal_bytes_from(struct wal *w, uint64_t index);
/*
 * From now on, frames say that the object store holds the log up to `index`.  Any thread.
 */
void wal_set_object_frontier(struct wal *w, uint64_t index);

/*
 * Makes the log ready for appending.  It continues the last segment if everything after
 * its last frame is zero, otherwise it begins a new one.  It writes and syncs a start
 * frame with the generation and the term.  The next index is max(last_index, flushed as
 * given to wal_open()) + 1.  Call it again after NOSPACE, or to record a new term
 * once everything is synced.
 */
[[nodiscard]] t4_status wal_start(struct wal *w, uint64_t generation, uint64_t term,
                                  struct error *error);

void wal_close(struct wal *w);

/* A group of entries on its way to the disk. */
struct wal_group {
    struct buffer frames;             /* frames without checksum and marks */
    uint64_t first_index, last_index; /* last_index 0: empty */
    int64_t first_revision;           /* revision of the first entry */
    uint32_t entries;
};

/* Adds an encoded entry (format/entry.h).  Indexes must be consecutive. */
void wal_group_add(struct wal_group *g, uint64_t index, int64_t revision,
                   struct t4_slice entry);
/* Iterates over the entries.  Start with *at = 0. */
bool wal_group_next(const struct wal_group *g, size_t *at, struct t4_slice *entry);
void wal_group_clear(struct wal_group *g);
void wal_group_free(struct wal_group *g);
/* The number of bytes that an entry of n bytes takes in the log. */
size_t wal_frame_size(size_t n);

/*
 * Promises room for `bytes` more of frames (sums of wal_frame_size()), in addition to
 * earlier promises that are not written yet.  The room is in the current segment or in
 * the prepared one or, as long as the disk is not full, in one that wal_write() will
 * create.  Call it before evaluation.  NOSPACE: refuse the write.  During wal_nospace(),
 * only `urgent` requests (deletes, compactions) get a promise, and only while existing
 * segments have room.  Return unused promises with wal_release(); wal_write() subtracts
 * what it writes.  Any thread.
 */
[[nodiscard]] t4_status wal_reserve(struct wal *w, size_t bytes, bool urgent);
void wal_release(struct wal *w, size_t bytes);

/*
 * True from the moment when the next segment could not be created for lack of space,
 * until both the segment and the reserve file exist again.  The reserve file
 * (`<dir>/reserve`, filled) is removed at the start of this state, to give log and engine
 * room for deletes and compactions, and created again before it ends.  While this is
 * true, call wal_prepare() again from time to time.  Any thread.
 */
bool wal_nospace(struct wal *w);
/*
 * Starts that state, for a caller that found the disk full and needs the reserve's room.
 */
void wal_give_up_reserve(struct wal *w);
/* That state does not end until this much is free besides the reserve.  Any thread. */
void wal_keep_free(struct wal *w, uint64_t bytes);
/* For starts_small: the database holds this much, also outside the log.  Any thread. */
void wal_grow_to(struct wal *w, uint64_t bytes);

/*
 * Writes the group, and rolls to the next segment where necessary.  Does not sync.
 * NOSPACE: nothing of the group is in the log; write it again or drop it.  INVALID: its
 * first index does not follow the last one.
 */
[[nodiscard]] t4_status wal_write(struct wal *w, struct wal_group *g,
                                  struct error *error);
/* Makes everything written so far durable.  *synced: the last durable index. */
[[nodiscard]] t4_status wal_sync(struct wal *w, uint64_t *synced, struct error *error);
/*
 * Syncs, then writes and syncs an empty frame with the final synced_through.  For
 * shutdown, and after a quiet second.  Does nothing if the newest frame already is such a
 * mark.
 */
[[nodiscard]] t4_status wal_mark(struct wal *w, struct error *error);
/*
 * True if zeros after the log's end would make the next syncs faster.  Any thread.  The sync
 * thread then writes and syncs them.  That takes milliseconds, so send the responses first.
 */
bool wal_wants_zeros(struct wal *w);
[[nodiscard]] t4_status wal_zero_ahead(struct wal *w, struct error *error);
/* Lets the next write begin a new segment, because this one is old.  Any thread. */
void wal_roll(struct wal *w);

/*
 * True if a segment or the reserve file must be created.  Any thread.  wal_prepare() then
 * creates, fills and syncs them.  NOSPACE: see wal_nospace().
 */
bool wal_wants_segment(struct wal *w);
[[nodiscard]] t4_status wal_prepare(struct wal *w, struct error *error);

uint64_t wal_segments(struct wal *w); /* the number of files */

/*
 * Deletes the oldest segments, as long as they hold nothing above `index`, no open reader
 * is in or before them, and keep_bytes of segments remain.  `index` must not be above
 * what the engine has flushed, or above what a checkpoint holds: recovery does not read
 * entries up to it again.  IO: the rest is kept.  Any thread, but only one at a time.
 */
[[nodiscard]] t4_status wal_drop_below(struct wal *w, uint64_t index, uint64_t keep_bytes,
                                       struct error *error);

/*
 * Completes wal_drop_below() for the same `index`, which must be below the newest committed
 * entry: it replaces the oldest segment with a copy of its later entries.  Open readers go on.
 * OK: no file has an entry up to `index`.  BUSY: a whole segment must be dropped first, or the
 * log is changing; try again.  After NOSPACE or a read error the log is as before.  Any thread,
 * but only one at a time.
 */
[[nodiscard]] t4_status wal_trim(struct wal *w, uint64_t index, struct error *error);

/*
 * Opens a reader at the first entry with a revision >= `revision`.  From there on, it
 * also returns entries that do not change the revision.  NOTFOUND: the log begins above
 * it, or has a gap above it (a start at flushed + 1).
 */
t4_status wal_reader_open(struct wal *w, int64_t revision, struct wal_reader **out,
                          struct error *error);
/*
 * The same by index: at entry `index`, which may not be written yet.  NOTFOUND: the log
 * begins above it, or has a gap at or above it.
 */
t4_status wal_reader_open_at(struct wal *w, uint64_t index, struct wal_reader **out,
                             struct error *error);
/*
 * Returns the next entry with an index <= `limit`, up to which the caller knows that all
 * is committed.  The slice is valid until the next call.  NOTFOUND, without a message:
 * there is no such entry yet; call again with a higher limit.  CORRUPT: the report names
 * file and offset.  Damage that hides none of the wanted entries is skipped.
 */
t4_status wal_reader_next(struct wal_reader *r, uint64_t limit, uint64_t *index,
                          struct t4_slice *entry, struct error *error);
void wal_reader_close(struct wal_reader *r);

/*
 * Receives remarks about the log.  damage: something that was durable cannot be read.
 * Otherwise it is a torn tail, or entries that never were in this log.  May be NULL.
 */
typedef void wal_remark_fn(void *arg, bool damage, const struct error *what);

struct wal_inspection {
    uint64_t first_index, last_index; /* of the entries that can be read; 0: none */
    uint64_t oldest_index; /* the first of its oldest file, even if that was not read */
    uint64_t damaged;      /* the number of remarks with `damage` */
    uint64_t last_damaged; /* the last entry that damage is known to hide */
    uint64_t end;          /* its last index, even if it began after that */
    bool is_torn;          /* the log ends in an incomplete frame */
    uint64_t segments, bytes;  /* files, and their total size */
    uint64_t object_frontier;  /* as in wal_recovered, of the frames that were read */
    uint64_t generation, term; /* of the newest start frame that was read */
};

/*
 * Shows the log in `dir` to a person, whatever its state and cluster: entries `from` to
 * `to`, in order.  Damage is reported, and entries after it are still returned; after a
 * torn tail nothing is.  All remarks come before the first entry, unless the disk begins
 * to fail.  It opens files only for reading, and creates, locks and syncs nothing.  It
 * may run while a server writes the log, and then shows the log as of some moment during
 * the call.
 *
 * Errors: NOTFOUND: the directory does not exist; IO: it cannot be listed; and those of
 * `take`.
 */
t4_status wal_inspect(struct env *env, const char *dir, uint64_t from, uint64_t to,
                      wal_replay_fn *take, wal_remark_fn *remark, void *arg,
                      struct wal_inspection *found, struct error *error);

/*
 * Like wal_inspect() for entries above `above`, if the caller has older ones from
 * elsewhere.  Segments that hold nothing above it are not read, and cause no remarks.
 */
t4_status wal_inspect_above(struct env *env, const char *dir, uint64_t above,
                            wal_replay_fn *take, wal_remark_fn *remark, void *arg,
                            struct wal_inspection *found, struct error *error);

#endif

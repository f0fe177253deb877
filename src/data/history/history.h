/*
 * history.h - computes the state of a database at any kept moment from its object store.
 *
 * A checkpoint at or below the moment holds the state as runs of sorted records, and the
 * log since then has the changes.  Merged, and reduced by the compacted revision, they
 * give every version that could be read at that moment.  Nothing is written to the store,
 * and no server is needed.
 *
 *   struct history *h;
 *   history_open(&options, &moment, &h, &error);
 *   records = history_records(h, 0);            format/sst/sst.h: struct sst_source
 *   while (records.next(records.state, &key, &value, &error) == T4_OK) ...
 *   history_close(h);
 *
 * checkpoint/ uses the parts below, too: it reads the same runs and the same log to write
 * new runs.
 *
 * Any thread may use this; a handle belongs to one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HISTORY_HISTORY_H
#define HISTORY_HISTORY_H

#include "base/env/env.h"
#include "data/history/record_copy.h"
#include "format/objects.h"
#include "format/sst/sst.h"
#include "log/objectlog/objectlog.h"
#include "log/wal/wal.h"

/* --- the state at a moment ---------------------------------------------------------- */

/*
 * Means the state after the newest entry within all given bounds.  Zero means no bound;
 * all zeros mean the newest entry.
 */
struct history_moment {
    uint64_t index;
    int64_t revision;
    uint64_t time_ms;   /* by the wall clock, as recorded in the log */
    bool is_checkpoint; /* `index` must name a listed checkpoint */
    /* Not NULL: exactly this checkpoint, which a branch keeps.  It need not be listed. */
    const struct checkpoint_name *kept;
};

struct history_options {
    struct env *env;
    const char *tmp;       /* a folder for sorting on disk */
    struct objectlog *log; /* an open one; this changes its place */
    /* Start from the oldest suitable checkpoint, not from the nearest. */
    bool from_oldest;
    /* For history_open(): it may leave out internal keys outside these.  Empty: none. */
    struct t4_slice first, last;
    /* A data directory's log, read where the store's log ends; may be NULL. */
    const char *wal_dir;
    /* The running server's log, read instead of the store's where possible; may be NULL. */
    struct wal *wal;
    uint64_t
        committed; /* its last entry that may be read; taken before `log` was opened */
};

/* The moment that was found. */
struct history_point {
    uint64_t term, index, time_ms;
    int64_t revision, compacted; /* compacted: as of that moment; -1: never */
    uint64_t checkpoint;         /* index of the checkpoint that was used; 0: none */
};

struct history;
/*
 * INVALID: the moment is before everything that is kept; the report names the oldest
 * revision.  CORRUPT: something needed is missing or damaged, and cannot be made again.
 * UNAVAILABLE, also from the records: that history has expired since the log was opened.
 */
t4_status history_open(const struct history_options *o,
                       const struct history_moment *moment, struct history **out,
                       struct error *error);
const struct history_point *history_point(const struct history *h);
/*
 * Returns the records in the order of their keys, as an engine holds them (format/record.h).
 * For each key, they include the newest version at or below `revision` and all later
 * ones, and never fewer than could be read at the moment's own compacted revision.
 * revision 0 means exactly those.  Call it once per handle.
 */
struct sst_source history_records(struct history *h, int64_t revision);
void history_close(struct history *h); /* NULL is allowed */

/* --- runs, record by record: run_read.c --------------------------------------------- */

/* Start with zeros, and close it even after a failed open. */
struct run_reader {
    struct objectlog *log;
    struct run_index run;
    bool mends;              /* make damaged files again if possible */
    struct record_copy copy; /* for those that the log cannot give */
    bool checks_blocks;      /* by sst_check_blocks(), not by the file's SHA-256 */
    uint64_t checkpoint;     /* for history_doubt_damage() */
    bool system;             /* return the index's system records after the last file */
    size_t next, end;        /* files */
    struct buffer from, to;  /* encoded keys, if the range is limited */
    struct buffer object;
    struct sst *sst;
    struct sst_cursor cursor;
};

t4_status run_reader_open(struct run_reader *r, struct objectlog *log,
                          const struct checkpoint_run *name, bool mends,
                          struct error *error);
/*
 * Limits the reader to internal keys from `first` to `last` (both included); no system
 * records.
 */
void run_reader_limit(struct run_reader *r, struct t4_slice first, struct t4_slice last);
struct sst_source run_reader_source(struct run_reader *r);
void run_reader_close(struct run_reader *r);
/* Fetches and checks a file of a run.  With `mends`, it rebuilds a damaged one. */
t4_status run_fetch_file(struct objectlog *log, const struct run_index *run, size_t which,
                         bool mends, struct buffer *object, struct error *error);
/*
 * Reads the files of a checkpoint that have a term above `after_term`.  Unless `source` is NULL, a
 * damaged one is rebuilt from it or from the log.  CORRUPT: the store still lacks an object.
 */
t4_status run_check_checkpoint(struct objectlog *log,
                               const struct checkpoint_object *checkpoint,
                               uint64_t after_term, const struct record_copy *source,
                               struct error *error);
/* The same for one file. */
t4_status run_check_file(struct objectlog *log, const struct run_index *run, size_t which,
                         const struct record_copy *source, struct buffer *object,
                         struct error *error);
/*
 * Reads the log that is kept, every checkpoint's indexes, and the newest one's files.  True if one
 * of them is lost or damaged.
 */
bool history_is_damaged(struct objectlog *log);
void run_prefetch_file(struct objectlog *log, const struct run_sst *file);
/* Fetches and checks a run's index. */
t4_status run_fetch(struct objectlog *log, const struct checkpoint_run *name,
                    struct run_index *run, struct error *error);

/* --- an interval of the log: log_read.c --------------------------------------------- */

typedef t4_status log_entry_fn(void *arg, uint64_t index, struct t4_slice entry,
                               struct error *error);
/*
 * Reads the entries from after + 1 to last, from the local log or, if that does not have
 * them or is NULL, from the chain, starting at `place`.
 */
t4_status log_read(struct objectlog *log, struct wal *wal,
                   const struct chain_floor *place, uint64_t after, uint64_t last,
                   log_entry_fn *fn, void *arg, struct error *error);

/* --- the changes of an entry: changes.c --------------------------------------------- */

struct sort;
struct change_target {
    struct sst_sorter *memory; /* never NULL: it also lends its scratch buffers */
    struct sort *disk;         /* not NULL: it takes the records instead of `memory` */
    struct t4_slice lo, hi;    /* internal keys, lo <= key < hi; an empty hi: all keys */
};
/*
 * Adds a record for each mutation within the bounds, and returns the entry's revision
 * (`revision` may be NULL).  CORRUPT: the entry does not decode to its end, or has another
 * index.  After a failure the target may hold a part of the entry, so discard it.
 */
t4_status history_sort_entry(const struct change_target *t, uint64_t index,
                             struct t4_slice bytes, int64_t *revision,
                             struct error *error);

/* --- finding a moment: find.c ------------------------------------------------------- */

/*
 * Returns the checkpoint that a moment builds on.  If that is the empty database, its
 * index is 0.  INVALID: the moment is not kept.
 */
t4_status history_base(const struct history_options *o,
                       const struct history_moment *moment,
                       struct checkpoint_object *base, struct error *error);
/*
 * Passes the entries from `base` up to the moment to fn (may be NULL), and describes the
 * last one.  INVALID: the moment is not kept, or has not happened.  PRECONDITION: the
 * database was restored meanwhile; start again with history_base().
 */
t4_status history_replay(const struct history_options *o,
                         const struct history_moment *moment,
                         const struct checkpoint_object *base, log_entry_fn *fn,
                         void *arg, struct history_point *point, struct error *error);
/*
 * Passes the entries after a listed checkpoint (index 0: the empty database) up to the moment
 * to fn.  The log after it must be kept, and the moment must lie before the next restore.
 */
t4_status history_read_after(const struct history_options *o,
                             const struct checkpoint_name *after,
                             const struct history_moment *moment, log_entry_fn *fn,
                             void *arg, struct error *error);
/*
 * Nothing pins what a reader needs, so the leader may delete it meanwhile.  Returns `status`,
 * the result of reading an object of the listed checkpoint with that index (0: none).  But
 * CORRUPT becomes UNAVAILABLE if the store's manifest no longer lists that checkpoint.
 */
t4_status history_doubt_damage(const struct objectlog *log, uint64_t checkpoint,
                               t4_status status, struct error *error);
/* Combines history_base() and history_replay(), only to find the entry. */
t4_status history_find(const struct history_options *o,
                       const struct history_moment *moment, struct history_point *point,
                       struct error *error);

/*
 * Every moment from `oldest` to `newest` is kept.  Listed checkpoints below oldest.index
 * are kept too, but the log between them is not: these are the gaps.
 */
struct history_window {
    struct history_point oldest, newest;
};
t4_status history_window(const struct history_options *o, struct history_window *out,
                         struct error *error);

/*
 * --- damaged files: rebuild.c
 * ------------------------------------------------------------------
 */

struct rebuild_options {
    struct env *env;
    struct object_store *store;
    uint64_t incarnation, timeout_ns;
};
/*
 * Makes file number `which` of a run again, from the log that the store still has,
 * without reading the file itself.  *object then has the hash that its name says, so any
 * server may put it back, leader or not (a failure to do so is only logged).  Any thread.
 * It reads the log since a listed checkpoint, so it may take long.  Errors: INVALID,
 * CORRUPT: something that it needs is gone, or does not give those bytes; NOMEM: too much
 * was written to the file's keys; and the store's.
 */
t4_status history_rebuild(const struct rebuild_options *options,
                          const struct run_index *run, size_t which,
                          struct buffer *object, struct error *error);
/* The same with an open log, whose place it changes. */
t4_status rebuild_file(struct objectlog *log, const struct run_index *run, size_t which,
                       struct buffer *object, struct error *error);
/* True if such an error is a failed request, which says nothing about the sources. */
bool rebuild_may_succeed_later(t4_status status);
/* Like rebuild_file(), from a copy of the data.  False: it does not give those bytes. */
bool rebuild_from_copy(struct objectlog *log, struct record_copy copy,
                       const struct run_index *run, size_t which, struct buffer *object);

#endif

/*
 * hydrate_int.h - shared by the files of this folder.
 *
 * map.c      units and intervals: what is ready; the mark
 * fetch.c    objects of the store and their cache; merges the records of one task
 * page.c     what a page of a list needs
 * hydrate.c  the handle: threads, questions, waits, progress
 *
 * Lock: hydration.lock is a leaf.  Requests to the store, merging and callbacks run
 * without it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HYDRATE_HYDRATE_INT_H
#define HYDRATE_HYDRATE_INT_H

#include "base/env/thread.h"
#include "data/hydrate/hydrate.h"
#include "format/sst/sst.h"

#define UNIT_BYTES (3u << 20) /* of records, uncompressed */

/* A part of the key space that the background installs as a whole. */
struct unit {
    struct buffer lo; /* its smallest internal key; it ends where the next unit begins */
    uint64_t bytes;   /* of the files that begin in it, uncompressed */
    bool done, failed;
    struct task *task; /* the task for the whole unit, or NULL */
    /* Parts that are ready, by lo.  If two overlap, at worst one is overlooked. */
    struct interval *interval;
    uint32_t n, capacity;
};

struct interval {
    uint8_t *lo; /* owned; hi follows it */
    uint32_t lo_bytes, hi_bytes;
};

/* Connects a wait to a task. */
struct wait_link {
    struct hydration_wait *wait;
    struct wait_link *next;
};

struct task {
    struct mvcc_piece piece;
    struct hydration *h;
    uint32_t unit;
    bool whole, point; /* for the whole unit; for one key */
    bool ranks;        /* it installs nothing, but finds the rank of lo (page.c) */
    bool is_early;     /* it only carries the first records of another task */
    bool begun;        /* [lock] it has left its queue */
    struct buffer lo, hi;
    struct wait_link *waits;           /* [lock] */
    struct task *next;                 /* [lock] in the queue */
    struct task *all_next, **all_link; /* [lock] */
    bool background;
};

enum file_state { FILE_ABSENT, FILE_FETCHING, FILE_READY };

/* A file of a run, with its bytes while they are needed. */
struct file {
    const struct run_sst *sst;
    enum file_state state;      /* [lock] */
    struct buffer object;       /* while READY */
    uint32_t users;             /* [lock] */
    uint64_t hopeless_until_ns; /* [lock] do not try to make it again before this */
    struct file *newer, *older; /* [lock] if READY and unused: a list by age */
};

#define RANKS_KEPT 1024u

struct rank {
    struct buffer ikey;
    int64_t keys;
};

struct hydration {
    struct hydration_options options;
    struct checkpoint_object checkpoint;
    struct run_index run[CHECKPOINT_RUNS_MAX]; /* constant once loaded */
    struct file *file[CHECKPOINT_RUNS_MAX];
    struct buffer mark_bits; /* from the mark, until the run indexes are loaded */
    uint32_t mark_units;

    struct mutex lock;
    struct condition work; /* for the threads */
    struct condition came; /* a file was fetched or has failed, or a piece is done */
    _Atomic bool complete;
    bool loaded, loading, stopping; /* [lock] */
    struct unit *unit;              /* [lock] */
    uint32_t n_units, n_done, next; /* [lock] next: where the background continues */
    struct task_queue {             /* [lock] tasks that requests wait for */
        struct task *first, **end;
    } small, units;   /* keys and parts of units go before whole units */
    struct task *all; /* [lock] all tasks */
    /* [lock] tasks for parts of units; background tasks. */
    uint32_t n_small, n_background;
    uint32_t first_missing;          /* [lock] all units before it are done */
    unsigned n_merging;              /* [lock] threads that work on a whole unit */
    uint64_t installing;             /* [lock] bytes passed to the engine thread */
    struct wait_link *loading_waits; /* [lock] */
    struct file *prefetch[256];      /* [lock] a ring */
    uint32_t prefetch_first, n_prefetch;
    struct file *newest, *oldest; /* [lock] unused files */
    uint64_t cached;              /* [lock] bytes of READY files */
    uint64_t bytes, bytes_done, fetched, began_ns, told_ns; /* [lock] */
    struct rank rank[RANKS_KEPT]; /* [lock] a ring of the newest ones */
    uint64_t n_ranks;             /* [lock] */
    uint64_t started_ns;          /* [const] when the threads started */
    char why[512];                /* [lock] */
    bool why_passes;              /* [lock] */
    struct thread *thread;        /* [lock] those that still run */
    uint32_t n_threads;           /* [lock] */
};

/* hydrate.c: both return true if it is there now, and otherwise ask for it.  Once loaded. */
bool hydration_has_range(struct hydration *h, struct hydration_wait *w,
                         struct t4_slice lo, struct t4_slice hi);
bool hydration_has_rank(struct hydration *h, struct hydration_wait *w,
                        struct t4_slice ikey, int64_t *rank);
/*
 * Passes the records that the task has so far to the engine thread, once that has room.
 * The key with the longest history must not decide how much memory a task needs.
 * NOTFOUND: its unit is done, so no further record is needed.
 */
t4_status hydration_install_early(struct hydration *h, struct task *t,
                                  struct error *error);

/* map.c */
/*
 * Builds the units from the run indexes, and applies the mark's bits.  False: they do not
 * match.
 */
bool map_build(struct hydration *h);
void map_free(struct hydration *h);
uint32_t map_unit_of(const struct hydration *h, struct t4_slice ikey);
/* Returns the internal key at which the unit ends (exclusive). */
struct t4_slice map_unit_end(const struct hydration *h, uint32_t unit);
/*
 * True if [lo, hi), or lo alone if hi.len is 0, is within one interval of the unit.
 * [lock]
 */
bool map_covers(const struct unit *u, struct t4_slice lo, struct t4_slice hi);
/* Both need the lock. */
void map_add_interval(struct unit *u, struct t4_slice lo, struct t4_slice hi);
void map_unit_done(struct hydration *h, uint32_t unit);
/* Encodes the mark as if unit `extra` were done, too (UINT32_MAX: none).  [lock] */
void mark_encode(const struct hydration *h, uint32_t extra, struct buffer *out);
bool mark_decode(struct hydration *h, struct t4_slice mark);

/* fetch.c */
/* After a read that returned CORRUPT: the same if it is damage, or else a passing error. */
t4_status fetch_confirm_damage(struct hydration *h, struct error *error);
/* Reads the run indexes. */
t4_status fetch_runs(struct hydration *h, struct error *error);
/* Could the checkpoint have anything in [lo, hi), or lo itself if hi.len is 0? */
bool fetch_may_hold(const struct hydration *h, struct t4_slice lo, struct t4_slice hi);
/* Fetches and merges the records for the task's piece. */
t4_status fetch_task(struct hydration *h, struct task *task, struct error *error);
/* Counts the checkpoint's keys below ikey.  All runs must have counts. */
t4_status fetch_rank(struct hydration *h, struct t4_slice ikey, int64_t *rank,
                     struct error *error);
/*
 * Fetches one of the files that will soon be needed.  Needs the lock, and releases it
 * meanwhile.
 */
void fetch_prefetched(struct hydration *h);
/* Merges the system records of all runs. */
t4_status fetch_system(struct hydration *h, struct mvcc_piece *out, struct error *error);
void fetch_free(struct hydration *h);
/* [lock] Frees unused files, the longest unused first, until at most `bytes` remain. */
void fetch_shrink_cache(struct hydration *h, uint64_t bytes);

#endif

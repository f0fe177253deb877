/*
 * hydrate.h - fills the storage engine with the parts of its checkpoint that it still
 * lacks.
 *
 * A server with an empty disk serves as soon as it has the newest checkpoint's run
 * indexes and the log above it.  Files of the checkpoint are fetched when a request
 * touches a missing range, and all others in the background.  Fetched records are
 * verified and merged, and the engine thread installs them (mvcc.h, pieces).  Until then,
 * nobody may read that range.
 *
 * Ask before you read: call hydration_ask() for each key or range, between
 * hydration_wait_begin() and _end().  A range that is ready stays ready.  A key that no
 * run can hold (by bounds or filter) is ready at once.
 *
 * Threads: any thread may ask, tick and look; for the rest, see each function.  done() of
 * a wait may run on any thread, with no lock held, but never within a call of the asker.
 *
 * Invariants
 *  (1) a range is ready only when the engine has everything that the checkpoint holds of
 *      it
 *  (2) the mark in the engine tells which units are ready; it is written with their last
 *      records
 *  (3) only verified data is installed: the object's hash and each record's checksum are
 *      checked
 *  (4) "missing" is never taken for "empty": if an object is missing or damaged and
 *      cannot be made again, its range fails, and the report names the object
 *  (5) an object that went with its retired checkpoint is never reported as damage
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HYDRATE_HYDRATE_H
#define HYDRATE_HYDRATE_H

#include "base/env/env.h"
#include "base/metrics.h"
#include "data/mvcc/mvcc.h"
#include "format/objects.h"
#include "plugin/object/object.h"

struct hydration;
struct run_index;

struct hydration_options {
    struct env *env;
    struct object_store *store;
    struct mvcc *mvcc;
    uint64_t timeout_ns; /* for one request to the store */
    uint32_t threads;    /* how many requests to the store may run at once */
    uint64_t memory;     /* for files and records, besides what each thread merges */
    bool only_asked;     /* no background work; for tests */
    struct metrics *metrics;
    void *arg;
    /*
     * Makes a missing or damaged file again, with the hash that the run names.  Any of
     * the threads calls it, without a lock; for a file that cannot be made, once a
     * minute.  May be NULL.
     */
    t4_status (*rebuild)(void *arg, const struct run_index *run, size_t which,
                         struct buffer *object, struct error *error);
    /*
     * Called after the start, by a thread that found an object missing.  OK: the store still
     * lists the checkpoint, so that is damage.  After any other result, requests keep
     * waiting and the thread tries again.  May be NULL.
     */
    t4_status (*check_listed)(void *arg, const struct checkpoint_object *c,
                              struct error *error);
    void (*poke)(void *arg);     /* wakes the engine thread */
    void (*complete)(void *arg); /* the engine is complete; called on the engine thread */
    /* Optional; around each unit.  The first may block.  False: the unit runs without one. */
    bool (*take_permit)(void *arg);
    void (*return_permit)(void *arg);
};

/*
 * For a new, empty engine: reads the run indexes of checkpoint `c` (all at once, in one
 * round trip), and seeds the engine with its system records (mvcc_seed()).  Errors come
 * from the store; CORRUPT names the object.
 */
t4_status hydration_begin(const struct hydration_options *options,
                          const struct checkpoint_object *c, struct hydration **out,
                          struct error *error);
/* Its two halves.  The first only reads the store, so the old engine may still be in use. */
t4_status hydration_prepare(const struct hydration_options *options,
                            const struct checkpoint_object *c, struct hydration **out,
                            struct error *error);
t4_status hydration_seed(struct hydration *h, struct error *error);
/*
 * For an engine with this mark.  It sends no request: the run indexes are read in the
 * background.  CORRUPT: the mark is damaged.
 */
t4_status hydration_resume(const struct hydration_options *options, struct t4_slice mark,
                           struct hydration **out, struct error *error);
const struct checkpoint_object *hydration_checkpoint(const struct hydration *h);
/* Starts the threads.  The engine thread must be running, or start later. */
void hydration_start(struct hydration *h);
/* Ends the threads; waits get CANCELLED.  Call object_cancel() for the store first. */
void hydration_stop(struct hydration *h);
/* Call this after the engine thread has ended. */
void hydration_free(struct hydration *h);

/* --- asking ------------------------------------------------------------------------- */

struct hydration_wait {
    /*
     * OK: ask again, it may be ready now.  CORRUPT: an object is missing or damaged.
     * Otherwise the store did not answer in time, or the server stops.
     */
    void (*done)(struct hydration_wait *w, t4_status status);
    uint32_t pending; /* this and the rest belong to the hydration */
    t4_status status;
    uint64_t until_ns;
};

static inline void
hydration_wait_begin(struct hydration_wait *w)
{
    w->pending = 1;
    w->status = T4_OK;
    w->until_ns = 0;
}
/*
 * Asks for the internal key `lo` (hi.len 0), or for those in [lo, hi), within one space.
 */
void hydration_ask(struct hydration *h, struct hydration_wait *w, struct t4_slice lo,
                   struct t4_slice hi);
/*
 * READY: everything asked for is there.  WAITS: done() will be called, about `ns` from
 * now at the latest.  REFUSED: too many requests wait, or the server stops; done() will
 * not be called.
 */
enum hydration_answer { HYDRATION_READY, HYDRATION_WAITS, HYDRATION_REFUSED };
enum hydration_answer hydration_wait_end(struct hydration *h, struct hydration_wait *w,
                                         uint64_t ns);
bool hydration_is_complete(struct hydration *h); /* any thread; cheap */
/* Ends waits whose time is over.  Call it a few times a second. */
void hydration_tick(struct hydration *h);

/*
 * What a mark tells without the store: the checkpoint, how many units there are and are
 * done.
 */
struct hydration_mark {
    int64_t revision; /* the checkpoint's */
    uint64_t units, done;
};
/* Returns false if the mark is damaged. */
bool hydration_mark_read(struct t4_slice mark, struct hydration_mark *out);

struct hydration_view {
    bool complete;
    uint64_t units, units_done;
    uint64_t bytes, bytes_done; /* of the checkpoint's records, uncompressed */
    uint64_t fetched;           /* bytes read from the store */
    uint64_t failed;            /* units with a missing or damaged object */
    uint64_t elapsed_ns;
    char why[512]; /* the newest failure, or "" */
};
void hydration_look(struct hydration *h, struct hydration_view *out);

#endif

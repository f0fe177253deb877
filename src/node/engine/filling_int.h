/*
 * filling_int.h - makes requests wait while the engine is filled from a checkpoint.
 *
 * We fetch what a request will read before it is evaluated. Data that has arrived stays,
 * until the engine is replaced (replace.c).
 *
 * Threads: any may ask. filling_begin(), _resume() and _free() run while there is
 * no reader.  Other threads use `hydration` only under mvcc_pin().
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_FILLING_INT_H
#define NODE_FILLING_INT_H

#include "node/core/core_int.h"
#include "node/engine/engine_work_int.h"

struct filling {
    struct core *core;
    struct engine_work *engine_work;
    struct publication *publication;
    struct hydration *hydration; /* NULL: the engine holds everything */
    /* Counts replacements of the engine.  Each voids what was known to be here. */
    _Atomic uint32_t epoch;
    _Atomic bool hub_waits; /* for a range of the checkpoint */
    /* After a failed fetch, the hub does not retry before this time. */
    _Atomic uint64_t hub_pause_ns;
    _Atomic uint64_t advanced_ns; /* when it started, or last got records */
    _Atomic bool is_retired;      /* the store has dropped the checkpoint */
};

/* Starts filling an empty engine. */
t4_status filling_begin(struct filling *f, const struct checkpoint_object *c,
                        struct error *error);
/* Reads what filling another engine will need.  The current one is not touched. */
t4_status filling_prepare(struct filling *f, struct object_store *store,
                          const struct checkpoint_object *c, struct hydration **out,
                          struct error *error);
/* Resumes an interrupted fill, if the engine records one. */
t4_status filling_resume(struct filling *f, struct error *error);
void filling_start(struct filling *f);
void filling_stop(struct filling *f);
void filling_free(struct filling *f);

bool filling_is_complete(const struct filling *f);
/* True while it is incomplete and records keep arriving.  Takes no lock. */
bool filling_advances(const struct filling *f);
/* True if the last attempt to fetch a part has failed.  `size` may be 0. */
bool filling_fails(const struct filling *f, char *why, size_t size);
/* The bytes still to be fetched. */
uint64_t filling_missing_bytes(const struct filling *f);

/* As node_range_ready() and node_txn_ready(). */
enum hydration_answer filling_range_ready(struct filling *f,
                                          const struct range_request *r,
                                          struct hydration_wait *w);
enum hydration_answer filling_txn_ready(struct filling *f, const struct txn_request *r,
                                        struct hydration_wait *w);
/*
 * The engine may have been replaced since those checks.  In that rare case these block
 * until the data is here again.  The answer holds as long as `epoch` stays the same.
 */
enum etcd_error filling_confirm_range(struct filling *f, const struct range_request *r);
enum etcd_error filling_confirm_txn(struct filling *f, const struct txn_request *r);
/*
 * A page (range_is_page()) at a published revision needs only its own keys, if the checkpoint
 * has counts.  The first function is only a hint that the second will not block.  That one
 * returns the number of keys in the range, or -1 if the whole range is here.
 */
enum hydration_answer filling_page_ready(struct filling *f, const struct range_request *r,
                                         int64_t revision, struct hydration_wait *w);
enum etcd_error filling_confirm_page(struct filling *f, const struct range_request *r,
                                     int64_t revision, int64_t *count);
/* As filling_range_ready(), for a request on its way to evaluation. */
enum hydration_answer filling_request_ready(struct filling *f, struct node_request *r);
/*
 * True if the list of this lease's keys is here, and with `keys` their versions too.
 * Otherwise starts fetching.
 */
bool filling_lease_ready(struct filling *f, int64_t id, bool keys);
/* The same for a range of keys. */
bool filling_range_is_here(struct filling *f, const struct range_request *r);

/* For the watch hub (watch.h); arg: the filling. */
/* Waits until a key is here. */
void filling_fetch(void *arg, struct t4_slice key, int64_t revision);
/* True if the range is here. Otherwise fetches it, one range at a time. */
bool filling_hub_range_ready(void *arg, struct t4_slice lo, struct t4_slice hi);

/*
 * Blocks until all user keys are here, with a read's timeout. CORRUPT means that an
 * object is missing or damaged. Other errors mean a timeout or a shutdown.
 */
t4_status filling_fetch_all(struct filling *f);
/* As node_hydration_error(). */
enum etcd_error filling_error(t4_status status);

#endif

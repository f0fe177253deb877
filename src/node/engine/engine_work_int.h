/*
 * engine_work_int.h - the engine thread's inbox: wake-ups, and the requests that it
 * answers.
 *
 * Threads: any may add work. The engine thread takes it.
 * Lock: engine_work.lock comes only before that of the lazy thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ENGINE_WORK_INT_H
#define NODE_ENGINE_WORK_INT_H

#include "base/env/lazy.h"
#include "node/node.h"

struct engine_work {
    struct mutex lock;
    struct lazy_thread thread;
    struct condition wake;    /* ends a pause */
    struct condition flushed; /* a flush or compaction made progress */
    bool stop;                /* [lock] */
    _Atomic bool has_thread;  /* until then, recovery does its own flushing */
    /* [lock] lists, the newest first */
    struct node_request *compactions; /* physical ones, committed */
    struct node_request *defragmentations;
    struct node_request *writes; /* over the quota, until a compaction is done */
    _Atomic uint32_t n_writes;   /* [written with lock] */
    uint64_t write_bytes;        /* [lock] of these */
};

void engine_work_init(struct engine_work *w);
void engine_work_free(struct engine_work *w);
/* Wakes the engine thread if it is idle. */
void engine_work_poke(struct engine_work *w);
/* Waits a moment for the engine thread to flush. */
void engine_work_wait_flush(struct engine_work *w);
/* The request is answered when the engine is compacted up to its revision, or defragmented. */
void engine_work_add(struct engine_work *w, struct node_request *r);
/*
 * Keeps a write until the flushes and r->awaited_compaction (-1: none) are done, and then
 * resubmits it. False: such writes would exceed max_bytes.
 */
bool engine_work_add_write(struct engine_work *w, struct node_request *r,
                           uint64_t max_bytes);

/* --- for the engine thread -------------------------------------------------------------------- */

/* A poke does not cut this pause short. */
void engine_work_sleep(struct engine_work *w, uint64_t ns);
bool engine_work_is_stopping(struct engine_work *w);
/* These take what waits for a compaction up to this revision, the oldest first. */
struct node_request *engine_work_take_compactions(struct engine_work *w,
                                                  int64_t revision);
struct node_request *engine_work_take_writes(struct engine_work *w, int64_t revision);
struct node_request *engine_work_take_defragmentations(struct engine_work *w);
void engine_work_start(struct engine_work *w, lazy_turn *turn, void *arg);
void engine_work_stop(struct engine_work *w); /* waits for the running turn */

#endif

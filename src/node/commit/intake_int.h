/*
 * intake_int.h - the request queue, and the threads that evaluate it.
 *
 * A thread that enqueues a request tries to take the commit role and drain the queue. If
 * the role is taken, it returns at once: the holder checks the queue again after leaving
 * the role. So a polling thread never waits for the role, and a request rarely wakes a
 * thread. We measured 0.02 wake-ups per put, against 0.4-0.7 with a dedicated commit
 * thread.
 *
 * Accounts share the role's time fairly, and each account's requests keep their order.
 * Keepalives overtake, in an express lane, and a slow write may stand aside (rehearsal_int.h).
 *
 * Invariants
 *  (1) Evaluation stalls while FROZEN_STALL memtables wait to be flushed or too many bytes
 *      wait for the log's disk. Requests stay in the queue, whose size is limited, until
 *      the engine thread or the sync thread calls intake_resume().
 *  (2) A client's keepalive never stalls, is never paced, and is never refused for lack of room.
 *  (3) No lease expires while a keepalive that arrived in time waits here.
 *  (4) While core_writes_await_repair(), no client's write enters the queue.  It waits briefly,
 *      because most repairs are quick, and is then refused.
 *
 * Threads: any.
 * Lock: only the locks of the worker pool and of the accounts' table may be taken under it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_INTAKE_INT_H
#define NODE_INTAKE_INT_H

#include "base/env/defer.h"
#include "node/commit/log_buffer_int.h"
#include "node/commit/pacing_int.h"
#include "node/commit/role_int.h"
#include "node/core/limits_int.h"
#include "node/engine/filling_int.h"

struct intake {
    struct core *core;
    struct role *role;
    struct engine_work *engine_work;
    struct filling *filling;
    struct limits *limits;
    struct log_buffer *log_buffer;
    struct deferred *commit; /* [const] gets the entries of a batch written */
    struct deferred batch;   /* evaluates the requests of a batch */

    struct mutex lock;
    struct fair_queue queue;                /* [lock] */
    struct pacing pacing;                   /* [lock] writes on their way to the queue */
    struct node_request *held, **held_tail; /* [lock] writes that await a repair */
    uint64_t own_bytes;                 /* [lock] of the requests without an account */
    bool closed;                        /* [lock] stopping: refuse new requests */
    _Atomic uint32_t keepalives_coming; /* have arrived, but are not in the queue yet */

    /* [role] The last request. The queue learns its cost when the next one is taken. */
    struct {
        struct fair_lane *lane; /* NULL: it has done so */
        uint64_t ns;
    } last;

    /* Evaluates what pollers leave. It runs no long reads, which would delay writes. */
    struct workers *worker;
    struct job drain;
    _Atomic bool drain_queued;
    struct condition
        woken; /* [lock] the worker waits here for a paused lane or a paced write */
    uint64_t wakes_ns;    /* [lock] until then; 0: it does not wait */
    _Atomic bool stalled; /* the queue waits for a flush: intake_resume() */
    uint32_t n_turns;     /* [role] for metric_sample() */
};

void intake_init(struct intake *in);
void intake_free(struct intake *in);
void intake_start(struct intake *in);
/* New requests are refused with STOPPED. */
void intake_close(struct intake *in);
/* Stops evaluation and refuses the queued requests. Call intake_close() first. */
void intake_stop(struct intake *in);

/* As node_submit(). */
void intake_submit(struct intake *in, struct node_request *r);
/* The same for a request that has stood aside (rehearsal_int.h). */
void intake_resubmit(struct intake *in, struct node_request *r);
/*
 * An internal request, in flight at most once at a time. `done` must call
 * own_request_over(), and may run before intake_submit_own() returns.
 */
struct own_request {
    struct node_request request;
    _Atomic bool is_under_way;
    _Atomic bool has_failed; /* the keeper's last try, for lack of space or of data */
};
bool own_request_is_under_way(const struct own_request *o);
void own_request_over(struct own_request *o);
void intake_submit_own(struct intake *in, struct own_request *o, int op,
                       void (*done)(struct node_request *));

/* Call this after leaving the role: requests may have queued up meanwhile. */
void intake_wake(struct intake *in);
/* Wakes the sync thread if it has work. */
void intake_kick(struct intake *in);
/* Restarts a stalled queue if the cause has gone. */
void intake_resume(struct intake *in);
/* Admits or refuses the writes that have awaited a repair.  True: some still wait. */
bool intake_release_held(struct intake *in, uint64_t now);
/* Requests wait for the flush or the log's disk. */
bool intake_is_stalled(const struct intake *in);
uint32_t intake_length(struct intake *in);

#endif

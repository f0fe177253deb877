/*
 * upkeep_int.h - a node's two maintenance threads.
 *
 *   engine_thread.c  flush, compaction, sweep and defragmentation, in slices
 *   keeper.c         a table of chores: preparing segments, disk space, lease expiry
 *
 * Both submit ordinary requests for work that needs the commit role.
 *
 * Lock: keeper.lock guards the call of followers_heard(), and the compactor.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_UPKEEP_INT_H
#define NODE_UPKEEP_INT_H

#include "data/script/receipt.h"
#include "node/commit/intake_int.h"
#include "node/compactor.h"
#include "node/engine/defragment_int.h"
#include "node/engine/engine_aside_int.h"
#include "node/engine/engine_sweep_int.h"
#include "node/keeper/outage_int.h"

struct engine_thread {
    struct core *core;
    struct engine_work *engine_work;
    struct limits *limits;
    struct intake *intake;
    struct defragmentation defragmentation;
    struct engine_sweep sweep;
    struct engine_aside aside;
    struct own_request freeze;
    t4_status status; /* of the last slice */
};

void engine_thread_start(struct engine_thread *t);
void engine_thread_stop(struct engine_thread *t);
/* Fails the remaining requests. Call it after the log has stopped too. */
void engine_thread_refuse(struct engine_thread *t);

struct keeper {
    struct core *core;
    struct filling *filling;
    struct limits *limits;
    struct publication *publication;
    struct intake *intake;
    struct role *role;
    struct checkpointer *_Atomic const *checkpoints; /* points to NULL until they start */
    _Atomic uint32_t *checkpoint_users;     /* keeps a cluster from freeing them */
    const _Atomic uint64_t *next_expiry_ns; /* its only views of the evaluation */
    const _Atomic bool *must_count;
    const _Atomic enum receipts_left *receipts_left;
    const _Atomic uint64_t *modules_swept;

    struct mutex lock;
    node_followers_heard *followers_heard; /* [lock], also held during the call */
    void *followers_arg;                   /* [lock] */
    struct own_request expire, remainders, count, receipts, compact, freeze, defragment;
    struct own_request upload, modules;
    struct node_forget given_up;  /* `modules` has only its index */
    uint64_t reader;              /* the number of the request that `upload` is for */
    _Atomic int64_t compacted_to; /* an automatic compaction that is done */
    uint64_t ticked_ns;           /* [timer] when keeper_tick() last acted */
    struct compactor compactor;   /* [lock] */
    bool keeps_ages; /* [lock] it has slept, so its samples outlast a keeper_stop() */
    /* [keeper thread] */
    struct outage outage;
    uint64_t last_remainders_ns, last_trim_ns, last_count_ns, last_receipts_ns;
    uint64_t defragment_after_ns, modules_after_ns;
    uint64_t stirred_ns;
    uint64_t flushed_for; /* the last checkpoint that had the memtable flushed */
    uint64_t last_index, last_look_ns; /* of the log, and when it was read */
    bool has_writers;                  /* it had grown */
    bool must_trim;                    /* the pool may have spare blocks */
    bool has_worked;                   /* as a single server, at the last look */
};

void keeper_init(struct keeper *k);
void keeper_free(struct keeper *k);
void keeper_start(struct keeper *k);
void keeper_stop(struct keeper *k);
/* Acts on core_note_write().  False: a few writes have to wait for a later tick. */
bool keeper_tick(struct keeper *k, uint64_t now);
/* Has the memtable frozen, unless a flush is under way.  [keeper thread] reclaim.c */
void reclaim_memtable(struct keeper *k);
/* Gives disk space back if it runs low.  [keeper thread] reclaim.c */
void reclaim_space(struct keeper *k, uint64_t now);

#endif

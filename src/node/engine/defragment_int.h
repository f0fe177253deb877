/*
 * defragment_int.h - shrinks the storage engine's file while the server keeps serving.
 *
 * Threads: the engine thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_DEFRAGMENT_INT_H
#define NODE_DEFRAGMENT_INT_H

#include "node/core/limits_int.h"
#include "node/engine/engine_work_int.h"

struct defragmentation {
    struct core *core;
    struct engine_work *engine_work;
    struct limits *limits;
    struct node_request *served; /* the requests that this run answers */
    uint64_t index;              /* start once the engine holds the log up to here */
    int64_t compacted;           /* and is compacted up to here */
    bool is_running;
    uint32_t turn;
    uint64_t began_ns, bytes_before;
    struct task task;
    uint64_t copied; /* records */
};

/*
 * Takes one step if a request waits and the flush can spare the time. Returns true if it
 * did. `well` is false if the flush has just failed. Sets *wants_freeze if a memtable
 * must be frozen first.
 */
bool defragment_step(struct defragmentation *d, bool well, bool *wants_freeze);
/* Refuses all requests, after the engine thread has stopped. */
void defragment_refuse(struct defragmentation *d);

#endif

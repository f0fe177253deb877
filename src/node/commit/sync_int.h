/*
 * sync_int.h - the sync thread. It writes and syncs evaluated entries, and publishes them
 * if that commits them. A polling thread may take its place for one group, and then counts as
 * the sync thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SYNC_INT_H
#define NODE_SYNC_INT_H

#include "node/commit/intake_int.h"

struct sync {
    struct core *core;
    struct limits *limits;
    struct log_buffer *log_buffer;
    struct publication *publication;
    struct intake *intake;
    struct thread thread;
    uint64_t segment_began_ns; /* [sync thread] boot clock; segments roll by age, too */
    _Atomic uint64_t took_ns;  /* for the last group */
    struct deferred commit;
};

void sync_init(struct sync *s);
void sync_start(struct sync *s);
/* Writes and syncs what is left, marks the log's end, ends the thread.  After intake_stop(). */
void sync_stop(struct sync *s);

#endif

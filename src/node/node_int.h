/*
 * node_int.h - a node: its parts, for the files that see all of them.
 *
 * node.c         assembly, order of starting and stopping
 * reads.c        reads at the published state
 * status.c       status and metrics
 * whole_state.c  calls about the whole state: hashes, snapshots
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_NODE_INT_H
#define NODE_NODE_INT_H

#include "node/checking/checking_int.h"
#include "node/commit/sync_int.h"
#include "node/engine/replace_int.h"
#include "node/keeper/erasure_int.h"
#include "node/keeper/self_test_int.h"
#include "node/keeper/upkeep_int.h"
#include "node/lead/lead_int.h"
#include "node/restore.h"

/* whole_state.c; the thread is `worker`. */
struct whole_state {
    struct core *core;
    struct filling *filling;
    struct publication *publication;
    struct engine_work *engine_work;
    struct mutex lock;      /* a REST handler can still submit while the node stops */
    struct workers *worker; /* [lock] NULL after node_stop() */
    char *temporary_dir;
    /* [const] Entries up to here may have been acknowledged before the start. */
    uint64_t acknowledged_to;
};

/* restore.c */
struct restoring {
    struct mutex lock;
    struct condition ended;
    struct node_restore_view view; /* [lock] */
    _Atomic bool is_stalled; /* writes have waited for it so long that we are not ready */
};

struct node {
    struct core core;
    /* The pipeline, lowest part first. */
    struct engine_work engine_work;
    struct filling filling;
    struct limits limits;
    struct publication publication;
    struct log_buffer log_buffer;
    struct scripting scripting;
    struct evaluation evaluation; /* only through the role, once threads run */
    struct role role;
    struct intake intake;
    struct sync sync;
    /* upkeep */
    struct engine_thread engine_thread;
    struct keeper keeper;
    struct erasure erasure;
    struct lead lead;
    struct replacement replacement;
    struct restoring restoring;
    struct checking checking;
    struct self_test self_test;

    struct workers *workers; /* for the transports: long reads */
    struct whole_state whole_state;
    struct {
        struct mutex lock;
        struct range_progress progress; /* [lock] */
    } keys;                             /* the count of all keys, for the metrics */
};

/* The published state, and a view of the data that shows at least that. */
t4_status node_begin_read(struct node *n, struct published *now,
                          struct response_header *header, struct mvcc_reader *reader);

/* Leaves the role, and wakes the requests that arrived meanwhile. */
void node_leave_role(struct node *n);

/* Waits for a running restore.  core.stopping must be set. */
void restore_stop(struct node *n);

/* Makes the folder of temporary files and removes what a crash left there. */
void whole_state_open(struct whole_state *s);
void whole_state_start(struct whole_state *s);
void whole_state_stop(struct whole_state *s); /* runs the queued jobs, and refuses more */
void whole_state_close(struct whole_state *s);

#endif

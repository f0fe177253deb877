/*
 * erasure_int.h - removes from this disk what the store has given up: the log beyond the
 * retention, and all that `t4 forget` covers.
 *
 * The manifest is the stored fact.  A follower hears of it from its leader.  The keeper drops
 * whole segments, and the thread t4-erase does the rest.
 *
 * Invariants
 *  (1) The log loses only what a checkpoint and the engine hold, and never the newest applied
 *      entry.  That one describes the present state.
 *  (2) Any request that differs from the recorded one is carried out, whatever its number.  It is
 *      dropped only if neither the store nor the present history has it.
 *  (3) A file with unapplied writes goes only if it was there when its request was recorded.
 *  (4) A report without a problem follows the durable removal of all that it covers.
 *
 * Lock: erasure.lock is a leaf.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ERASURE_INT_H
#define NODE_ERASURE_INT_H

#include "format/forgotten.h"
#include "log/objectlog/newest.h"
#include "node/commit/intake_int.h"
#include "node/member/peer_message_int.h"

#define ERASURE_REASON "removing the history that t4 forget has given up"

enum erasure_phase {
    ERASURE_REPORTED,
    ERASURE_CLEAN,
    ERASURE_BEGUN,
    ERASURE_HOLDS_CLIENTS
};

/* The file `forgotten`. */
struct erasure_record {
    struct forgetting request;
    uint32_t phase;
    uint32_t deleter; /* the tag of the last request that could delete unapplied writes */
    char doomed[2048]; /* the files that it has yet to delete; a space follows each */
};
extern const struct text_record erasure_text;

struct erasure {
    struct core *core;
    struct filling *filling;
    struct limits *limits;
    struct publication *publication;
    struct intake *intake;
    struct scripting *scripting;
    struct object_store
        *store; /* a view with its own object_cancel(); NULL: no erasure */
    struct lazy_thread thread;
    struct own_request freeze, defragment;
    _Atomic uint64_t droppable; /* see erasure_allow() */
    _Atomic bool has_served;    /* since it started, so a request does not hold clients */
    _Atomic bool holds_clients;
    _Atomic bool has_let_in; /* them, and the member has not announced that yet */
    _Atomic bool is_stuck;   /* the last turn met a problem */

    struct mutex lock;
    struct given_up given_up; /* [lock] as last heard */
    uint64_t seen;            /* [lock] the last manifest that was read */
    uint64_t checkpointed;    /* [lock] the index of its newest checkpoint */
    uint64_t began_ms;        /* [lock] of the oldest checkpoint that was seen; 0: none */
    uint32_t tag;             /* [lock] of the newest request; 0: none */
    bool is_open;             /* [lock] that one is not reported yet */
    bool has_heard;           /* [lock] any news since the start */
    bool is_named;            /* [lock] the last news had it */

    /* [thread] */
    struct erasure_record record;
    bool is_saved;
    bool is_defragmenting, is_defragmented; /* for that record */
    struct forgotten_report told;           /* zeros: nothing yet */
    uint64_t progress_ns, retry_ns, pause_ns;
};

void erasure_init(struct erasure *x);
/* Reads the record, once the directory is locked. */
void erasure_load(struct erasure *x);
void erasure_start(struct erasure *x);
void erasure_stop(struct erasure *x);
void erasure_free(struct erasure *x);

/* Any thread may call the rest. */

/* Looks at the newest manifest that this server has read or written.  It makes no request. */
void erasure_read_manifest(struct erasure *x);
void erasure_hear(struct erasure *x, const struct given_up *news);
struct given_up erasure_given_up(struct erasure *x);
/* False while the store's history is younger than the retention, as after a restored snapshot. */
bool erasure_has_outlived_retention(struct erasure *x);
/* False if the engine keeps files, but has no way to rewrite them. */
bool erasure_can_defragment(const struct core *c);
/* Says why no part of the log may go, or returns NULL. */
const char *erasure_log_hold(struct core *c, bool disk_is_low);
/* A start no longer needs the log up to `index`.  Returns how much of that must go. */
uint64_t erasure_allow(struct erasure *x, uint64_t index);
/* True while a server that has missed a request must not serve. */
bool erasure_holds_clients(const struct erasure *x);

#endif

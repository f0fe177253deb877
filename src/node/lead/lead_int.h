/*
 * lead_int.h - connects the node to its object store: identity, joining the logs, commits
 * by upload and being deposed.
 *
 * Threads: the main thread calls lead_identify(), _start() and _stop(). All events run on
 * the store thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_LEAD_INT_H
#define NODE_LEAD_INT_H

#include "node/commit/role_int.h"
#include "node/evaluation/evaluation_int.h"
#include "node/keeper/scrubbing_int.h"

struct lead {
    /* Unused without a store (core.leadership is NULL). */
    struct core *core;
    struct role *role;
    struct intake *intake;
    struct filling *filling;
    struct limits *limits;
    struct publication *publication;
    struct replacement *replacement;
    /* NULL until this leader has written its first segment. */
    struct checkpointer *_Atomic checkpoints;
    /* Those of earlier terms wait here until no other thread can be using them. */
    _Atomic uint32_t checkpoint_users;
    struct retired_checkpointer *retired;
    struct scrubbing scrubbing;
    struct lazy_thread expiry; /* only with the built-in store */
    struct timer expiry_delay;
    bool has_expiry;
    struct wal_reader *unapplied; /* [store thread] of a standby; may be NULL */
    uint64_t term;                /* that the store thread uploads for, in a cluster */
    bool was_fresh;               /* the data directory was empty */
    bool is_started;
    bool has_gap;         /* this term began past a gap in the store's log */
    _Atomic bool reports; /* startup is over, so a failure is fatal */
};

t4_status lead_identify(struct lead *l, struct error *error);
/* Starts the store thread and waits for it as node_open() promises. */
t4_status lead_start(struct lead *l, const struct recovered *recovered,
                     struct error *error);
void lead_stop(struct lead *l);
/* The same after a refused start, but the store stays usable for another opening. */
void lead_stop_refused(struct lead *l);
void lead_close(struct lead *l);

/* Returns the checkpointer or NULL. It stays valid until the second call. Any thread. */
struct checkpointer *lead_hold_checkpoints(struct lead *l);
void lead_release_checkpoints(struct lead *l);

/* lead_repair.c, for struct checkpointer_options. */
t4_status lead_read_engine(void *lead, engine_state_fn *fn, void *arg,
                           struct error *error);
void lead_advance(void *lead, uint64_t index);

/* lead_expiry.c.  The second may be repeated. */
void lead_start_expiry(struct lead *l);
void lead_stop_expiry(struct lead *l);

/* A clustered node uses these instead of lead_start(). See leadership_prepare() and _fetch(). */
t4_status lead_prepare(struct lead *l, const struct recovered *r, bool is_voter,
                       struct leadership_acquired *out, struct error *error);
t4_status lead_fetch(struct lead *l, uint64_t term, bool leads,
                     struct leadership_acquired *out, struct error *error);
/* See leadership_begin_term(). */
t4_status lead_finish_log(struct lead *l, uint64_t term, bool alone,
                          struct leadership_acquired *out, struct error *error);
/* Evaluates the whole log, and starts the checkpointer. */
t4_status lead_begin_term(struct lead *l, const struct leadership_acquired *a,
                          struct error *error);
/* The same after votes or a handover.  The checkpointer starts when the store answers. */
t4_status lead_begin_unfenced(struct lead *l, const struct leadership_acquired *a,
                              struct error *error);
/* Tells the log and the node's owner that this server accepts writes. */
void lead_announce(struct lead *l);

#endif

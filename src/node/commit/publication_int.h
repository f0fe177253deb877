/*
 * publication_int.h - how much of the log is committed, stored and checkpointed, and the
 * responses that wait for that.
 *
 * Invariants
 *  (1) A response is sent only after the published index reaches its release_index, the
 *      newest entry evaluated before it.
 *  (2) We publish, take the responses off the list, unlock, and then send. A response
 *      never precedes the publication of its entry.
 *  (3) A deposed node publishes nothing and releases no further OK response.
 *  (4) A lease's time counts from the response to its grant or keepalive. Late
 *      publications, and a cluster's confirmations, are noted for the role.
 *
 * Threads: any.
 * Lock: publication.lock is a leaf. Callbacks run without it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_PUBLICATION_INT_H
#define NODE_PUBLICATION_INT_H

#include "base/env/timer.h"
#include "node/core/core_int.h"
#include "node/engine/engine_work_int.h"

/* The state that clients may see. */
struct published {
    uint64_t index;
    int64_t revision, compacted; /* compacted: -1 if never */
};

/* A lease whose grant or keepalive was answered long after its evaluation. */
struct late_lease {
    int64_t id;
    uint64_t started_ns; /* by core_lease_now() */
    uint64_t answered;   /* ends the wait for this lease.unanswered, or 0 */
};

/* The accounts after an entry that is not published yet. */
struct staged_accounts {
    struct staged_accounts *next;
    uint64_t index;
    struct accounts *accounts;
};

struct publication {
    struct core *core;
    struct engine_work *engine_work;
    struct mutex lock;
    struct published now;                         /* [lock] */
    struct node_request *head, **tail;            /* [lock] in order of release_index */
    struct node_request *durable, **durable_tail; /* [lock] wait for the store, too */
    struct node_request *held, **held_tail; /* [lock] are stored, but wait for a repair */
    uint64_t held_bytes;                    /* [lock] */
    bool deposed;                           /* [lock] nothing is published any more */
    struct late_lease *late;                /* [lock] */
    size_t n_late, late_capacity;           /* [lock] */
    struct buffer awaited;                  /* [lock] see publication_await_lease() */
    struct timer *timer;                    /* [lock] see publication_wake_at() */
    uint64_t timer_index;                   /* [lock] */
    uint64_t modules_index;                 /* [lock] of the newest change of modules */
    _Atomic uint64_t stored_index;          /* the store holds the log up to here */
    _Atomic int64_t stored_revision;
    _Atomic uint64_t covered; /* a checkpoint holds everything up to this index */
    _Atomic uint64_t synced_index, traced_index; /* see publication_synced() */

    struct accounts *accounts;                     /* [lock] as of `now` */
    _Atomic uint64_t accounts_serial;              /* [written with lock] */
    _Atomic bool auth_enabled;                     /* [written with lock] */
    struct staged_accounts *staged, **staged_tail; /* [lock] in order of index */
    size_t staged_rows; /* [lock] users and roles in all of them */
    struct {
        struct mutex lock; /* held during the call; taken before publication.lock */
        void (*fn)(void *arg);
        void *arg;
    } observer; /* see node_on_accounts() */
};

void publication_init(struct publication *p, struct core *core,
                      struct engine_work *engine_work);
void publication_free(struct publication *p);
/* Sets the position that recovery reached, before anything is served. */
void publication_begin(struct publication *p, struct published at);
/* Publishes a checkpoint that has replaced the whole state, even if deposed. [role] */
void publication_replace(struct publication *p, struct published at, struct accounts *a);
struct published publication_now(struct publication *p);
/* Fires the timer once, when this entry is published at the latest.  There is only one timer. */
void publication_wake_at(struct publication *p, uint64_t index, struct timer *timer);

/* Publishes these accounts together with entry `index`, or now if that is done. [role] */
void publication_stage(struct publication *p, uint64_t index, struct accounts *a);
/* Makes the watch hub ask its guards once entry `index`, which changes modules, is published. */
void publication_note_modules(struct publication *p, uint64_t index);
/* False while the staged accounts take too much memory. */
bool publication_can_stage(struct publication *p);
struct accounts *publication_accounts(struct publication *p); /* as node_accounts() */

/*
 * Answers the request once everything up to `index` is published. Call it before the
 * request's entry can reach the sync thread. r may be freed after this. [role]
 */
void publication_answer(struct publication *p, struct node_request *r, uint64_t index,
                        enum etcd_error error);
/* Tells traced requests that the disk holds everything up to `index`. [sync thread] */
void publication_synced(struct publication *p, uint64_t index);
/* Publishes everything up to `to`. [sync or store thread, by the commit rule] */
void publication_advance(struct publication *p, struct published to);
/* Records that the store holds everything up to `index`. [store thread] */
void publication_stored(struct publication *p, uint64_t index, int64_t revision);
/* Answers those that waited for a repair, if it is done or late. True: some still wait. */
bool publication_release_held(struct publication *p, uint64_t now);
/* The newest entry that a response needs to be in the store, or 0. */
uint64_t publication_awaited_upload(struct publication *p);

/* Stops publishing for good, because another server leads. */
void publication_depose(struct publication *p);
/* Fails the uncommitted requests with UNKNOWN_OUTCOME. */
void publication_refuse(struct publication *p);
/* The same, and forgets the staged accounts. [role] */
void publication_roll_back(struct publication *p);

/* Starts a lease's time when entry `index` is published.  For scripts' leases. [role] */
void publication_await_lease(struct publication *p, int64_t id, uint64_t index);
/* The delays to lease expiry since the last call. Free late[] with mem_free(). */
struct lease_delays {
    uint64_t published; /* index */
    /* The late grants and keepalives up to that index, each reported once. */
    struct late_lease *late;
    size_t n_late;
};
struct lease_delays publication_lease_delays(struct publication *p);

#endif

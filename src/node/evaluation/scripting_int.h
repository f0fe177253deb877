/*
 * scripting_int.h - what scripts need from a node: catalogs, threads, data and permissions.
 *
 *   scripting.c  this part, and the hooks of a work
 *   triggers.c   in the commit role: decides whether triggers run, and runs them
 *   scripts.c    in the commit role: validates and commits
 *   calls.c      outside it: runs functions on snapshots, and compiles modules
 *
 * Threads: any.
 * Lock: only the worker pool's lock may be taken under scripting.lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SCRIPTING_INT_H
#define NODE_SCRIPTING_INT_H

#include "data/script/work.h"
#include "node/commit/publication_int.h"
#include "node/engine/filling_int.h"

struct scripting {
    struct core *core;
    struct filling *filling;
    struct publication *publication;
    struct script_runtime *runtime;
    uint64_t hash_seed;
    struct txn *_Atomic spare_overlay;  /* saves a short call five allocations */
    _Atomic int64_t evaluated_revision; /* [written in the role] */

    struct mutex lock;
    struct workers *workers;       /* [lock] started by the first job */
    struct workers *manager;       /* [lock] likewise; for requests about modules */
    bool closed;                   /* [lock] */
    struct staged_catalog *staged; /* [lock] newest first, back to the published one */
};

void scripting_init(struct scripting *s);
/* Stops the running scripts and refuses new jobs. */
void scripting_close(struct scripting *s);
void scripting_stop(struct scripting *s); /* waits for the jobs */
void scripting_free(struct scripting *s);
/* As node_script_queue().  Slow calls never delay the request that removes their module. */
enum etcd_error scripting_queue(struct scripting *s, struct node_request *r,
                                struct job *job);

/* Seals the catalog, and makes it the one in force from entry `index` on.  [role] */
void scripting_stage(struct scripting *s, uint64_t index, bool is_committed,
                     struct catalog *c);
/* False while too many catalogs wait for publication. */
bool scripting_can_stage(struct scripting *s);
/* A reference to the catalog at a published index; UINT64_MAX: to the newest. */
struct catalog *scripting_catalog(struct scripting *s, uint64_t index);

/* A work, with what its hooks need. */
struct node_work {
    struct script_work work;
    struct scripting *scripting;
    struct node_request *request;  /* NULL: a lease is ending */
    struct evaluation *evaluation; /* NULL outside the role */
    struct mvcc_reader *reader;
    /* The range that the role had to give up on, because it is not on this disk yet. */
    struct range_request missing;
    bool has_missing;
};

/* Prepares a work for the request.  The caller adds the catalog and the data. */
void scripting_begin(struct scripting *s, struct node_request *r, struct node_work *out);

/* A NODE_SCRIPT request between its attempts. */
struct script_task {
    struct job job; /* makes an attempt outside the role, and submits it */
    struct node *node;
    struct node_request *request;
    void (*done)(struct node_request *r); /* the submitter's */
    uint32_t request_bytes, attempts;
    struct script_ticket ticket;

    /* The last attempt. */
    struct node_work attempt;
    enum etcd_error error;
    uint64_t term;
    uint32_t epoch;          /* of the filling */
    struct catalog *catalog; /* NULL: there is no attempt */
    struct txn *overlay;
    bool is_light;    /* a polling thread may commit it */
    bool needs_space; /* it is known to add data */
    /* For a request about modules. */
    struct catalog *next;
    struct chain modules;
};

/* Discards the last attempt. */
void scripting_forget(struct script_task *t);
/*
 * Encodes the CallResponse for a work that ended with `error`, or reports its failure.
 * Returns the request's result.
 */
enum etcd_error scripting_respond(struct node_work *n, enum etcd_error error,
                                  int64_t revision, uint32_t attempts);

#endif

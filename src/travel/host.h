/*
 * host.h - what operations on branches need from the server that hosts them.
 *
 * fleet/ implements it.  Names are full names, and all functions may block.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_HOST_H
#define TRAVEL_HOST_H

#include "data/branch/branch.h"
#include "format/travel/travel.h"

struct node;
struct shared_quota;

struct travel_host {
    struct branch_host branches; /* its `arg` is for all functions */
    bool is_hosted;              /* the database that receives the requests is, too */
    bool is_fleet;

    /* Returns the branch's node if it is awake and leads here; otherwise NULL. */
    struct node *(*borrow)(void *arg, const char *name, void **loan);
    void (*give_back)(void *loan);
    /* If it is open here, waits until the store has all of its acknowledged writes. */
    t4_status (*flush)(void *arg, const char *name, struct error *error);

    /* For a temporary node on that store.  NULL: it shares no quota. */
    struct shared_quota *(*join_quota)(void *arg, const struct object_store *store);
    void (*leave_quota)(struct shared_quota *quota);

    /* Before and after a fork.  The second adds the endpoints to the report, and also follows a new expiry. */
    t4_status (*check_fork)(void *arg, const char *name, const struct travel_request *q,
                            struct error *error);
    t4_status (*forked)(void *arg, const struct travel_request *q, t4_report *report,
                        struct error *error);
    /* Adds the endpoints to a list of branches. */
    void (*listed)(void *arg, t4_report *report, bool is_complete);
    /* The branch may have been removed or replaced. */
    void (*retired)(void *arg, const char *name);
};

#endif

/*
 * store_role.h - decides what may be done with a store or a data directory, given its role.
 *
 * Whoever opens one passes what it has read, and says what it wants to do.  The steps that
 * change a role are not here: they are in switchover, sites/move and data/branch.
 * sql-like-docs/internals/object-log.md, "Roles", has the table.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_STORE_ROLE_H
#define OBJECTLOG_STORE_ROLE_H

#include "base/error.h"
#include "format/objects.h"

struct site_object;

enum store_role {
    STORE_IS_PRIMARY,
    STORE_IS_STANDBY,
    STORE_IS_SWITCHING, /* only `site` can say so; a lock is marked, or it is not */
    STORE_IS_FENCED, /* a promotion has replaced it, whether or not it has a mark yet */
    STORE_IS_MOVING,
    STORE_IS_MOVED,
    STORE_IS_RETIRING, /* a branch is replacing it */
    STORE_IS_REPLACED,
    STORE_IS_REMOVED,
    STORE_IS_FOREIGN, /* another database's */
    STORE_ROLES
};

enum store_use {
    USE_READ,        /* its log, even one that a promotion has abandoned */
    USE_READ_NEWEST, /* take its last state for the database's present one */
    USE_BACK_UP,     /* the same, together with all its branches */
    USE_WRITE,       /* lead it, or change it in a leader's place */
    USE_EXAMINE,     /* anything that needs only the right database */
    USE_SERVE,       /* run a server in whichever role the site has */
    USE_FOLLOW,      /* as a standby's server */
    USE_COPY,        /* as the source of a standby */
    USE_READ_PAST,   /* restores, diffs and logs */
    USE_DROP_HOLDS,  /* of unfinished forks, in its registry */
    USE_FORK,
    USE_HAND_OFF, /* attach it to a fleet, or remove it */
    USE_MAINTAIN, /* collect garbage, or repair it */
    USE_PUT_BACK, /* take lost objects from the other site */
    USE_MOVE,     /* begin, finish or abort a move without servers */
    USE_FENCE,
    USE_RESEED, /* fill a new store from a directory that belonged to it */
    STORE_USES
};

/* Zero: not known, and so not compared. */
struct database_ids {
    uint64_t cluster_id, lineage;
};
#define IDS_OF(o) ((struct database_ids){(o)->cluster_id, (o)->lineage})

/* Leave out what was not read.  Without any evidence, a store is a primary. */
struct role_facts {
    const char *url;      /* of the store; NULL if `site` is the directory's copy */
    const char *data_dir; /* that `wanted` or `site` comes from, or NULL */
    struct database_ids wanted;
    struct database_ids found; /* if there is no `lock` */
    const struct lock_object *lock;
    const struct site_object *site;

    /* These show a change of roles that this store has missed.  They need `lock` and `site`. */
    const struct lock_object *former_lock; /* of the store that a re-seed has replaced */
    const struct site_object *other_site;  /* of --standby-of, read before ours */
    const struct lock_object *other_lock;
    const char *other_url;
};

enum store_role store_role_of(const struct role_facts *f);
/* The store that has taken, or is taking, this one's place; or a standby's primary. */
const char *store_role_successor(const struct role_facts *f);
/* INVALID if the role forbids the use.  The error says what the store is, and what to do. */
t4_status store_role_check(const struct role_facts *f, enum store_use use,
                           struct error *error);

#endif

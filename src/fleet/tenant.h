/*
 * tenant.h - what the table of open databases and a fleet's catalog need of each other.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_TENANT_H
#define FLEET_TENANT_H

#include "base/usage/guests.h"
#include "fleet/fleet.h"

#define TENANT_NAME_BYTES 41 /* with the NUL */

/* A database's record, with the server's defaults filled in.  Its branches inherit it. */
struct tenant {
    uint64_t id;
    int64_t quota_bytes;
    uint64_t retention_ns, upload_age_ns, compaction_retention;
    uint32_t compaction_mode;
    bool never_sleeps, lua, no_auth;
    char etcd_prefix[256];
    struct usage_guest_limits limits; /* on each server; 0: only the server's apply */
};

enum tenant_problem {
    TENANT_NO_SPACE,
    TENANT_CORRUPT,
    TENANT_MISSING_DATA,
    TENANT_LOCKED, /* its authentication is required but off, so it refuses all clients */
    TENANT_PROBLEMS
};

/* Of a database together with its branches, asleep or awake. */
struct tenant_health {
    bool has[TENANT_PROBLEMS];
    double quota_share; /* 0 without a quota */
    int64_t quota_bytes;
    bool has_failed;     /* on this server, and it has not been awake since */
    bool is_unprotected; /* it requires neither a login nor a certificate of its own CA */
};
typedef void tenant_health_fn(void *arg, const char *database,
                              const struct tenant_health *h);

struct fleet_catalog {
    void *arg;
    /* Reads the record linearizably, and opens the store.  It blocks.  NOTFOUND: no record. */
    t4_status (*find)(void *arg, const char *database, struct tenant *out,
                      struct object_store **store, struct error *error);
    /* A database or a branch is about to close.  It may block briefly. */
    void (*closing)(void *arg, const char *name, struct service *service);
    /*
     * Compares the object `fleet` of a database's store with this fleet's name.  `text` is
     * empty if no fleet has it.  PRECONDITION: this fleet must not serve the database.
     */
    t4_status (*check_claim)(void *arg, struct object_store *store, struct t4_slice text,
                             struct error *error);
    /* Calls fn for each database, without a lock. */
    void (*list_health)(void *arg, tenant_health_fn *fn, void *fn_arg);
};

/* Before fleet_start().  `c` must work until fleet_stop() has returned. */
void fleet_set_catalog(struct fleet *f, const struct fleet_catalog *c);
/*
 * The record has changed, or is gone if `t` is NULL.  The database and its open branches
 * take the new settings, and open again if their nodes need that.
 */
void fleet_retune(struct fleet *f, const char *database, const struct tenant *t);
/* Opens a database's store with the server's client.  `seal_key` may be NULL or "". */
t4_status fleet_open_store(struct fleet *f, const char *url, const char *seal_key,
                           struct object_store **out, struct error *error);
/* Soon gives the branches of a database that has come back their endpoints, on all servers. */
void fleet_find_branches(struct fleet *f, const char *database);
/* The same, and waits until the store lists them. */
t4_status fleet_store_branches(struct fleet *f, const char *database,
                               struct error *error);
/* Wakes it without a request. */
void fleet_wake(struct fleet *f, const char *name);
/* True if this fleet has the logs that a database's unreleased lock relies on.  It blocks. */
bool fleet_has_log(struct fleet *f, uint64_t id, const struct lock_object *lock);
/* False if another server of the cluster is silent, or a hold has stopped waiting for one. */
bool fleet_hears_all(struct fleet *f);
/* The database and then its known branches, each in FLEET_NAME_BYTES.  Free the buffer. */
struct buffer fleet_family_names(struct fleet *f, const char *database);
/* True if `name` is that database, or one of its branches. */
bool tenant_owns(const char *database, const char *name);

enum tenant_fate { TENANT_LISTED, TENANT_UNLISTED, TENANT_DELETED };
typedef enum tenant_fate tenant_fate_fn(void *arg, const char *database, uint64_t id);

/* These two delete directories whose writes are all in the store.  They block. */
void fleet_make_room(struct fleet *f);
/* Also those of deleted databases.  False: it has kept one of an unlisted database. */
bool fleet_prune(struct fleet *f, tenant_fate_fn *fate_of, void *arg);

#endif

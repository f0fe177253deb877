/*
 * census.h - finds out which keys sealed stores need, and reseals their objects.
 *
 * One thread uses a census.  Servers may be running.  object_cancel() of a store ends its count.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ROTATION_CENSUS_H
#define ROTATION_CENSUS_H

#include "fleet/catalog/stored.h"
#include "plugin/object/seal.h"

/* Names of databases and branches.  It keeps the first few, and counts the rest. */
struct name_list {
    char text[320];
    size_t n, n_shown;
};
void name_list_add(struct name_list *l, const char *name);
/* "a, b and 7 more" */
struct name_list name_list_closed(struct name_list l);

struct key_use {
    char id[SEAL_ID_BYTES];
    uint64_t objects, bytes;
    uint64_t in_branches; /* of those objects */
    struct name_list users;
    bool is_in_main; /* private from here on: who is in `users` already */
    uint64_t branch_id;
};

/* Start with zeros after `progress`. */
struct key_census {
    bool reseal; /* first rewrite old objects with the current key of their store */
    bool finds_outside; /* fill `outside`, which takes a request for each registry */
    void (*progress)(const struct key_census *); /* optional */

    struct key_use current; /* of the first store; tenants may have others */
    struct key_use *old;
    size_t n_old;
    bool
        has_several_keys; /* at hand for any of the stores, so a rotation may be under way */
    uint64_t examined, resealed;
    uint64_t left_to_servers; /* old locks and manifests that a server owns */
    struct name_list outside; /* branches that read these stores from their own */
    bool has_parent;          /* a store is that of an outside branch */
    struct name_list unknown; /* stores that could not be examined */
    struct error failure;     /* of the first of them */
};

/* Is there more than one key at hand?  It adds their IDs to *stamp. */
bool census_has_several_keys(struct object_store *store, uint64_t *stamp);
/* Counts a store and its branches, under that name.  NOTFOUND: it is empty. */
t4_status census_add(struct key_census *c, struct object_store *store, const char *name,
                     struct error *error);
void census_add_unknown(struct key_census *c, const char *name, const struct error *why);
void census_free(struct key_census *c);

/* --- fleets (fleet.c) --------------------------------------------------------------- */

struct census_fleet {
    const struct stored_records *records;
    bool is_standby; /* so it also keeps databases that its primary has given up */
    /* *out stays NULL for a database that need not be counted. */
    t4_status (*open)(void *arg, const struct record *r, struct object_store **out,
                      struct error *error);
    void (*close)(void *arg, struct object_store *store);
    void *arg;
};

/* Counts the sealed databases.  One that fails is unknown. */
void census_add_databases(struct key_census *c, const struct census_fleet *f);
/* The same with the catalog, and without a server. */
t4_status census_add_fleet(struct key_census *c, const struct settings *set,
                           struct object_store *catalog, bool is_standby, const char *tmp,
                           struct error *error);

#endif

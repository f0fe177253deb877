/*
 * catalog.h - the catalog of a fleet: it finds, creates, changes and removes databases.
 *
 * One thread calls these functions, in this order.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CATALOG_CATALOG_H
#define CATALOG_CATALOG_H

#include "fleet/tenant.h"
#include "plugin/object/object.h"

struct catalog;

/* What they point to must outlive the catalog. */
struct catalog_options {
    const struct settings *set;
    struct fleet *fleet;
    uint64_t look_ns; /* between two looks at a sleeper; 0: a day */
};

/* Before the own service gets its first request. */
struct catalog *catalog_open(const struct catalog_options *o);
/*
 * Reads the local copy, and follows it from now on.  Before fleet_start().
 * UNAVAILABLE: call it again.
 */
t4_status catalog_start(struct catalog *c, struct error *error);
/* After it, local reads see every write that was acknowledged before it. */
t4_status keys_catch_up(struct catalog *c, struct error *error);
/* Ends its work soon.  Before fleet_stop().  This and the next accept NULL. */
void catalog_stop(struct catalog *c);
/* After the own node has stopped, and before its service and the fleet are freed. */
void catalog_close(struct catalog *c);

/* The URL of the catalog's own store, or of a database's.  Free it with mem_free(). */
char *catalog_url_below(const char *fleet_url, const char *path);
/* Where a database lies.  Free it. */
struct record;
char *catalog_url_of(const char *fleet, const struct record *r);
/* The content of that database's object `fleet`.  It may point into the fleet's URL. */
struct t4_slice catalog_claim(const char *fleet, const struct object_store *store);
/* True if the object is that claim, with or without the random bytes of an attach. */
bool catalog_is_claim(struct t4_slice object, struct t4_slice claim);
/* The object has no checksum.  True if it is neither empty nor any fleet's claim. */
bool catalog_claim_is_damaged(struct t4_slice object);

struct catalog_place {
    char name[FLEET_NAME_BYTES], url[2 * LOCATION_BYTES], seal_key[256];
    uint64_t id;
    bool is_ready, is_unlisted; /* unlisted: dropped or detached */
    bool is_detached, is_deleted;
    bool is_outside; /* its URL does not follow the fleet's */
};
/* Reads a record without a running catalog.  If only its URL is refused, *out has its name. */
t4_status catalog_locate(const struct settings *set, const char *fleet_url,
                         struct t4_slice record, struct catalog_place *out,
                         struct error *error);

#endif

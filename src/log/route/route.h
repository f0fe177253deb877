/*
 * route.h - lets an open store move to another place.
 *
 * Any thread.  The functions accept any view of a store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ROUTE_ROUTE_H
#define ROUTE_ROUTE_H

#include "format/transit.h"
#include "plugin/object/object.h"

/*
 * Gives an unused store a route to `url`, without a request.  With `is_fleet`, the store is a
 * catalog's, and the URL is a fleet's.  The route belongs to the store.
 */
t4_status route_open(struct object_store *store, const char *url, bool is_fleet,
                     const struct object_options *options, struct error *error);

typedef t4_status route_opener(void *arg, struct object_store *beside, const char *url,
                               struct object_store **out, struct error *error);
/* Opens a tenant's store, which gets a route if it has to move with its catalog. */
t4_status route_open_tenant(struct object_store *catalog, const char *url,
                            route_opener *open_beside, void *arg,
                            struct object_store **out, struct error *error);

/* The path of a tenant below either URL of a moving fleet, with a leading slash; or NULL. */
const char *route_tenant_path(const struct object_store *catalog,
                              const struct object_store *tenant);

struct route_view {
    struct object_store *source, *target; /* main's; requests to them bypass the route */
    uint64_t question;                    /* as the last request has seen it */
    bool has_moved;
};
/* False: the store has no route.  What *out points to belongs to the store. */
bool route_look(const struct object_store *store, struct route_view *out);

#endif

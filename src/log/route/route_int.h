/*
 * route_int.h - what the files of a route share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ROUTE_ROUTE_INT_H
#define ROUTE_ROUTE_INT_H

#include "base/env/thread.h"
#include "log/route/route.h"

struct route {
    struct env *env;
    struct object_store *store, *target;
    struct object_store *source, *direct; /* their views that no redirection affects */
    struct route *catalog;                /* of a tenant */
    const char *to;
    _Atomic bool is_absent; /* a listing has confirmed that there is no transit object */

    struct mutex lock; /* a leaf */
    struct condition arrived;
    bool has_moved;                      /* [lock] `store` then owns `target` */
    uint64_t counter, question, seen_ns; /* [lock] of the newest version */
};

/* The store that counts, as far as this process knows. */
struct route_side {
    const struct t4_object_ops *ops;
    struct t4_store *handle;
    bool is_new;
};

/* route.c */
struct route_side route_side(struct route *r);
/* After a request to the old store: waits out a freeze.  *has_moved: its answer is void. */
t4_status route_confirm(struct route *r, struct t4_call *call, bool has_written,
                        bool *has_moved);
void route_close(struct t4_store *route);

/* requests.c */
extern const struct t4_object_ops route_ops;
t4_status route_fetch(struct route_side s, struct t4_call *call, struct t4_slice key,
                      struct buffer *out, struct t4_object_info *info);

#endif

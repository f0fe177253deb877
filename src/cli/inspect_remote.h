/*
 * inspect_remote.h - the queries of inspect.h, against any server that speaks etcd's API.
 *
 * All results reflect the revision that was current at remote_begin().
 *
 * Threads: the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CLI_INSPECT_REMOTE_H
#define CLI_INSPECT_REMOTE_H

#include "api/client/client.h"
#include "cli/client_command.h"
#include "plugin/formats/formats.h"
#include "tools/inspect/inspect.h"

struct remote {
    struct client *client;       /* the caller's */
    uint64_t timeout_ns;         /* of one call */
    struct t4_slice subject;     /* the key or prefix that was asked for; may be empty */
    int64_t revision, compacted; /* compacted -1: never */
    Etcdserverpb__StatusResponse *status;

    /* For remote_keys(), which also works without remote_begin(). */
    struct selection *selection; /* NULL: all keys.  remote_scan() obeys it too */
    bool keys_only, serializable;
    struct client_session *session;      /* for --debug; may be NULL */
    Etcdserverpb__ResponseHeader header; /* of the first response */
};

/* The result points into `kv`. */
struct inspected_version version_of_kv(const Mvccpb__KeyValue *kv, bool deleted);

/* Errors, here and below: the server's. */
t4_status remote_begin(struct remote *r, struct error *error);
void remote_end(struct remote *r);

/* Revision 0 is the current one.  All pages are read at the same revision. */
t4_status remote_keys(struct remote *r, struct t4_slice lo, struct t4_slice hi,
                      int64_t revision, inspect_version_fn *give, void *arg,
                      struct error *error);
t4_status remote_count(struct remote *r, struct t4_slice lo, struct t4_slice hi,
                       int64_t revision, uint64_t *count, struct error *error);
/*
 * A watch delivers changes in time order, so this collects them first.  NOSPACE: they exceed
 * 256 MiB.
 */
t4_status remote_scan(struct remote *r, const struct version_scan *q,
                      struct error *error);

#endif

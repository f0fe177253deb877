/*
 * remote.h - blocking calls to etcd, or to t4 on the way back.
 *
 * A client belongs to one thread.  COMPACTED means that the server lacks the revision.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MIRROR_REMOTE_H
#define MIRROR_REMOTE_H

#include "api/client/client.h"
#include "base/settings/settings.h"
#include "base/units.h"
#include "format/wire/decode.h"
#include "include/t4.h"
#include "pb/etcd/rpc.pb-c.h"

#define REMOTE_TIMEOUT_NS (10 * SECOND)    /* above etcd's own request timeout */
#define REMOTE_POLL_NS (100 * MILLISECOND) /* between checks for a stop */

/* How to reach etcd.  Start with zeros, and free it even after a failure. */
struct remote_access {
    struct buffer list, user, password;
    const char *endpoint[16];
    size_t n_endpoints;
    struct client_options options;
};
t4_status remote_access_load(struct remote_access *a, const struct mirror_settings *set,
                             struct error *error);
void remote_access_free(struct remote_access *a);
/* Adds a hint if etcd has denied access.  Returns its status. */
t4_status remote_explain(struct error *error);
/* True if a call has failed because the server lacks its method.  kine then answers UNKNOWN. */
bool remote_lacks_method(const struct error *error);

/* Free *out with remote_free(), which accepts NULL. */
t4_status remote_ask(struct client *c, const char *method, const void *request,
                     const ProtobufCMessageDescriptor *type, void *out,
                     struct error *error);
#define REMOTE_ASK(c, method, request, type, out, error)                                 \
    remote_ask(c, "/etcdserverpb." method, request,                                      \
               &etcdserverpb__##type##_response__descriptor, out, error)
void remote_free(void *message);

/* A linearizable read.  Afterwards the member has applied every acknowledged change. */
t4_status remote_header(struct client *c, struct response_header *out,
                        struct error *error);
/* Checks whether the server still has this revision. */
t4_status remote_has(struct client *c, int64_t revision, struct error *error);
/* Raises *compacted to the server's compacted revision, but not above `limit`. */
t4_status remote_compacted(struct client *c, int64_t *compacted, int64_t limit,
                           struct error *error);
t4_status remote_key_count(struct client *c, int64_t revision, int64_t *count,
                           struct error *error);

struct lease_ids {
    int64_t *id; /* sorted; free it with mem_free() */
    uint64_t n;
};
bool lease_ids_contain(const struct lease_ids *ids, int64_t id);
t4_status remote_leases(struct client *c, struct lease_ids *out, struct error *error);
/* The granted TTL, or `if_missing`. */
t4_status remote_lease_ttl(struct client *c, int64_t id, int64_t if_missing, int64_t *ttl,
                           struct error *error);
/* For a lease that has ended, while we are still copying its keys. */
#define ENDED_LEASE_TTL 60

/*
 * A fence is a CORRUPT alarm: the server refuses every change of keys and leases, also after
 * a restart.  In place of a member's id, it has the cluster id of the successor.
 */
t4_status remote_set_fence(struct client *c, uint64_t successor, bool up,
                           struct error *error);
/* REFUSED: the server has another CORRUPT alarm. */
t4_status remote_is_fenced(struct client *c, uint64_t successor, bool *fenced,
                           struct error *error);

/* Changes whenever users or roles do. */
struct users_version {
    uint64_t value;
    bool is_exact; /* it only grows.  Otherwise it is a hash that ignores passwords */
};
static inline uint64_t
exact_users_version(uint64_t auth_revision, bool enabled)
{
    return 2 * auth_revision + enabled; /* enabling does not raise the revision */
}
#define NO_USERS exact_users_version(1, false)
t4_status remote_users_version(struct client *c, struct users_version *out,
                               struct error *error);

/*
 * Watches all keys.  Every revision after *before is certain to arrive: that is from - 1,
 * unless `from` may have no events.  Close *out even after a failure.
 */
t4_status remote_watch(struct client *c, int64_t from, struct client_stream **out,
                       int64_t *before, struct error *error);
/* A response holds whole revisions.  OK with *out NULL: none has arrived in time. */
t4_status remote_watch_next(struct client_stream *s, uint64_t timeout_ns,
                            Etcdserverpb__WatchResponse **out, struct error *error);
struct key_value remote_key_value(const Mvccpb__KeyValue *kv);

#endif

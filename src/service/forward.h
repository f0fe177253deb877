/*
 * forward.h - connects the service of a clustered node to the other servers.
 *
 * A follower sends the leader a request's gRPC method and message, with the caller's
 * identity. The leader decodes it like a client's request, so a new unary method needs no
 * forwarding code.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_FORWARD_H
#define SERVICE_FORWARD_H

#include "log/roster/roster.h"
#include "service/service.h"

/* A request from a follower. Everything stays valid until service_forwarded_done(). */
struct forwarded {
    struct t4_slice method, message;
    struct t4_slice traceparent; /* empty unless the follower traces the request */

    /* The rest is private to the service. */
    struct service *service;
    uint64_t from, id, timeout_ns;
    uint64_t flags;
    struct origin origin;
    struct idempotency idempotency;
    struct caller caller;
    struct peer *peer;
    struct forwarded *next; /* [router.lock] in router.watched */
    _Atomic bool is_cancelled;
    uint8_t bytes[];
};

struct service_peers {
    struct roster *roster;
    uint64_t election_ns;
    uint64_t backlog_bytes; /* limit on requests that are held or forwarded */
    uint64_t max_learners;
    uint64_t report_ns;  /* between two reports while there is a leader; 0: the default */
    bool borrows_roster; /* it is another database's, so members cannot be changed here */
    void *arg;

    /* The network. These must not block or call the service. */
    bool (*send)(void *arg, uint64_t peer, struct t4_slice message); /* false: not sent */
    void (*reset)(void *arg, uint64_t peer);      /* closes the connection */
    uint64_t (*unsent)(void *arg, uint64_t peer); /* bytes */
    uint64_t (*silence_ms)(void *arg, uint64_t peer);
    bool (*is_connected)(void *arg, uint64_t peer);
    void (*broadcast_report)(void *arg, struct t4_slice report);
    bool (*last_report)(void *arg, uint64_t peer, struct buffer *report,
                        uint64_t *silence_ms); /* false: it is not connected */

    /* The transport. serve() decodes the request and submits it. */
    void (*serve)(void *arg, struct forwarded *f);
    void (*leaderless)(void *arg); /* service_is_leaderless() has become true */
};

/* Call this before the first request. */
void service_join(struct service *s, const struct service_peers *peers);
/* Call this after node_stop(). It tells the peers to resend whatever got no response. */
void service_depart(struct service *s);

void service_leader_changed(struct service *s);
/* Tells the node which servers may vote. Each health report does so too. */
void service_roster_changed(struct service *s);
/* Returns false if the message is malformed. */
bool service_peer_message(struct service *s, uint64_t peer, struct t4_slice message);
void service_peer_down(struct service *s, uint64_t peer);

/*
 * True after three election timeouts without a leader, and while this server cannot follow
 * one (node_is_stalled()). False on a single server.
 */
bool service_is_leaderless(const struct service *s);

/* Continues the follower's trace, if any. `method` is static. Call this first. */
void service_forwarded_trace(struct forwarded *f, const char *method);
/* Copies the caller, the deadline and the metadata into a request. */
void service_forwarded_prepare(const struct forwarded *f, struct service_request *r);
/* Sends the result to the follower. Frees `f` and the response. */
void service_forwarded_done(struct forwarded *f, struct node_request *result);

#endif

/*
 * forward_int.h - what route.c, doubt.c, forwarded.c and envelope.c share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_FORWARD_INT_H
#define SERVICE_FORWARD_INT_H

#include "base/env/thread.h"
#include "base/env/timer.h"
#include "base/units.h"
#include "node/cluster.h"
#include "service/forward.h"
#include "service/service_int.h"

/* How long a request waits for a leader, as in etcd. */
#define HOLD_NS(t) (5000 * MILLISECOND + 2 * (t)->peers.election_ns)
#define RETRY_NS (10 * MILLISECOND)
/*
 * A larger response is dropped if there is no room for it. The request has taken effect by
 * then, so its client gets a timeout, which stands for an unknown outcome.
 */
#define RELAYED_BYTES_ASSURED 65536u

/*
 * Responses come in order for each account, but not across accounts. So that one account's
 * long list is not searched for another's response, a request's id selects one of several.
 */
#define SENT_LISTS 64u

struct request_list {
    struct service_request *first, **last;
};

static inline void
list_init(struct request_list *list)
{
    list->first = NULL;
    list->last = &list->first;
}

static inline void
list_append(struct request_list *list, struct service_request *r)
{
    r->route.next = NULL;
    *list->last = r;
    list->last = &r->route.next;
}

struct router {
    struct service *service;    /* [const] */
    struct service_peers peers; /* [const] */
    uint64_t self;              /* [const] */
    struct timer timer;
    uint64_t led_ns;        /* [timer] when there last was a leader */
    uint64_t leader;        /* [timer] at the last tick, or 0 */
    uint64_t changed_ns;    /* [timer] when that last changed */
    uint64_t reported_ns;   /* [timer] when we last broadcast our health */
    struct write_id cutoff; /* [timer] the last one that we asked for */
    uint64_t cutoff_ns;     /* [timer] and when */
    _Atomic bool leaderless;
    _Atomic bool is_stalled;    /* node_is_stalled() at the last tick */
    _Atomic bool leader_stalls; /* by two reports, it cannot take all writes */
    bool leader_stalled;        /* by the last one; only the timer uses it */
    _Atomic uint64_t next_id;

    struct mutex lock;        /* protects the rest; held around peers.send() */
    struct condition changed; /* the counts of requests from followers */
    struct request_list held; /* not running anywhere */
    struct request_list sent[SENT_LISTS]; /* waiting for the leader's response */
    struct request_list doubted;          /* that is lost; waiting for our log */
    uint64_t departed[SERVERS_MAX];       /* connected peers that said goodbye, or 0 */
    uint32_t n_serving, n_submitting;     /* requests from followers */
    struct forwarded *watched;            /* those among them that need their caller */
    bool leader_changed, stopping;
    bool watches_callers; /* a request in `sent` must be cancelled if its client goes */
    struct {
        uint64_t id, until_ns;
        uint64_t sent,
            heard;        /* by the leases' clock: this ping, and the last complete one */
        uint32_t pending; /* responses */
    } ping;
};

static inline uint64_t
router_now(const struct router *t)
{
    struct env *env = node_env(t->service->node);

    return env->boot_ns(env->state);
}

/* route.c.  Sends a request to this server, whether it leads or not, and never repeats it. */
void route_to_server(struct router *t, struct service_request *r, uint64_t server);

/* Answers a write that this server has applied. */
void route_finish_applied(struct service_request *r);
/* Answers a forwarded request with an unknown outcome. */
void route_lose(struct router *t, struct service_request *r);
/* Dispatches a write again that has had no effect. */
void route_repeat(struct router *t, struct service_request *r);

/* doubt.c.  Takes over a write with an id whose response is lost. */
void doubt_begin(struct router *t, struct service_request *r);
/* Settles those whose outcome the log shows by now. */
void doubt_tick(struct router *t, uint64_t now);

/* member_health.c.  Broadcasts this server's health when that is due. */
void member_health_tick(struct router *t, uint64_t now, bool leader_changed);

/* --- envelope.c --------------------------------------------------------------------- */

enum envelope_kind {
    ENVELOPE_REQUEST = 1,
    ENVELOPE_RESPONSE,
    ENVELOPE_GOODBYE,
    ENVELOPE_CANCEL,
    ENVELOPE_NODE = NODE_PING,
    ENVELOPE_REQUEST_WITH_ID
};

struct envelope_response {
    uint64_t id, error, code;
    struct t4_slice body; /* the response, or the error's text */
    const struct usage_refusal *refusal;
    enum failure_cause cause;
};

bool envelope_can_carry(const struct service_request *r);
/* Appends the gRPC message, and returns its method. */
const char *envelope_message(struct service_request *r, struct chain *out);
/* A timeout of 0 means none. */
void envelope_write_request(struct buffer *out, struct service_request *r,
                            uint64_t timeout_ns);
/* `cutoff` may be NULL. */
void envelope_write_ping(struct buffer *out, uint64_t id, const struct write_id *cutoff);
void envelope_write_response(struct buffer *out, uint64_t id,
                             const struct node_request *result);
/* These take the bytes after the kind. NULL or false: they are malformed. */
struct forwarded *envelope_read_request(struct t4_slice bytes);
bool envelope_read_response(struct t4_slice bytes, struct envelope_response *out);
/* Copies a response, with `self` in its header. Returns the header's revision, or 0. */
int64_t envelope_take_body(struct chain *out, struct t4_slice body, uint64_t leader,
                           uint64_t self);

/* --- expiry.c ----------------------------------------------------------------------- */

node_followers_heard expiry_followers_heard; /* takes the router */
/* [lock] True if this is a response to the current ping. */
bool expiry_takes_response(struct router *t, uint64_t id);

/* --- forwarded.c -------------------------------------------------------------------- */

bool forwarded_serve(struct router *t, uint64_t from, struct t4_slice bytes);
/* Lets a forwarded request learn that its follower has stopped waiting for it. */
void forwarded_watch(struct router *t, struct service_request *r);
/* `id` NULL: all requests of that follower. */
void forwarded_cancel(struct router *t, uint64_t from, const uint64_t *id);

#endif

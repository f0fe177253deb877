/*
 * disconnect.c - ends what a user or an address has open on this server.
 *
 * Two things happen.  The client's sockets are shut down, which every transport handles like
 * any lost connection.  And its account is stamped with the number of this disconnect, so that
 * all its earlier callers fail their next check of permission.  The stamp reaches what closing
 * a socket cannot: queued work, requests that a follower has forwarded, and the streams of one
 * user on a connection that a proxy shares among several.
 *
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/log.h"
#include "base/usage/connections.h"
#include "data/watch/watch.h"
#include "service/service_int.h"

enum etcd_error
service_check_disconnect(const struct service *, const struct service_request *r)
{
    if ((r->usage.user.len > 0) == (r->usage.address.len > 0))
        return failure_set(r->node.failure, CODE_INVALID_ARGUMENT,
                           "t4: name either a user or an address to disconnect");
    if (r->usage.address.len >= PEER_HOST_BYTES)
        return failure_set(
            r->node.failure, CODE_INVALID_ARGUMENT,
            "t4: the address is too long; write it as the list of usage does");
    return r->usage.user.len > ACCOUNT_NAME_MAX ? ETCD_NAME_TOO_LONG : ETCD_OK;
}

/* Returns a reference, or NULL if this server does not know the client. */
static struct usage_account *
find_account(const struct service_request *r)
{
    char network[PEER_NETWORK_BYTES];
    struct peer named = {0};

    if (r->usage.user.len > 0)
        return usage_account_find(r->service->clients, USAGE_USER, r->usage.user);
    memcpy(named.host, r->usage.address.data, r->usage.address.len);
    peer_network(&named, network); /* one IPv6 address stands for its network */
    return usage_account_find(r->service->clients, USAGE_ADDRESS, slice_str(network));
}

uint64_t
service_disconnect(struct service_request *r)
{
    struct usage_account *account = find_account(r);
    struct service *s = r->service;
    uint64_t number, closed;

    if (account == NULL)
        return 0;
    mutex_lock(&s->disconnecting);
    /* The stamp comes first, so a check that sees the new number also sees the stamp. */
    number = usage_next_disconnect(node_usage(s->node));
    usage_set_disconnected(account, number);
    s->disconnects = number;
    mutex_unlock(&s->disconnecting);
    closed = usage_connections_cut(account, r->caller != NULL ? r->caller->peer : NULL);
    watch_hub_ask_guards(node_watch_hub(s->node));
    watch_hub_wake(node_watch_hub(s->node));

    LOG_INFO("disconnected a client", usage_kind_name(usage_account_kind(account)),
             (const char *)usage_account_name(account).data, "connections",
             log_u64(closed).text, NULL);
    usage_account_unref(account);
    return closed;
}

/* An address may be a proxy's, so root's requests from there go on. */
static __attribute__((noinline)) bool
was_named_after(struct service *s, const struct caller *c, uint64_t number)
{
    struct usage_account *account = service_account_of(s, c);

    return usage_disconnected(account) > number ||
           (!usage_is_root(account) &&
            usage_disconnected(service_address_account(s, c)) > number);
}

enum etcd_error
service_check_disconnects(struct service *s, const struct service_request *r)
{
    struct caller *c = (struct caller *)(uintptr_t)r->caller;
    uint64_t now = s->disconnects, then = c->disconnects;

    if (then != 0 && was_named_after(s, c, then) &&
        !(r->op == SERVICE_TRAVEL &&
          travel_operations[r->travel.request->op].must_finish))
        return ETCD_DISCONNECTED;
    atomic_store_explicit(&c->disconnects, now, memory_order_relaxed);
    return ETCD_OK;
}

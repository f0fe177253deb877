/*
 * expiry.c - keeps the leader from expiring a lease whose keepalive is on its way from a
 * follower.
 *
 * Before leases expire, the leader sends each follower a ping. The response travels behind
 * the keepalives that the follower has forwarded so far. A follower that does not respond
 * delays the expiry by at most one election timeout.
 *
 * Threads: the node's keeper asks, and the network's thread brings the responses.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/forward_int.h"

/* [lock] */
static void
ping_followers(struct router *t, const struct server_list *list, uint64_t now)
{
    struct buffer message = {0};

    t->ping.id = t->next_id++ * SENT_LISTS;
    t->ping.sent = now;
    t->ping.until_ns = router_now(t) + t->peers.election_ns;
    envelope_write_ping(&message, t->ping.id, NULL);
    for (uint32_t i = 0; i < list->n; i++) {
        uint64_t id = list->server[i].id;

        t->ping.pending +=
            id != t->self &&
            t->peers.silence_ms(t->peers.arg, id) < t->peers.election_ns / MILLISECOND &&
            t->peers.send(t->peers.arg, id, buffer_slice(&message));
    }
    buffer_free(&message);
}

uint64_t
expiry_followers_heard(void *router, uint64_t wanted, uint64_t now)
{
    struct router *t = router;
    struct server_list list;
    uint64_t heard;

    roster_list(t->peers.roster, &list);
    mutex_lock(&t->lock);
    if (router_now(t) >= t->ping.until_ns)
        t->ping.pending = 0;
    if (t->ping.pending == 0)
        t->ping.heard = t->ping.sent;
    if (t->ping.pending == 0 && t->ping.heard < wanted)
        ping_followers(t, &list, now);
    heard = t->ping.pending == 0 ? t->ping.sent : t->ping.heard;
    mutex_unlock(&t->lock);
    return heard;
}

bool
expiry_takes_response(struct router *t, uint64_t id)
{
    bool is_ours = id == t->ping.id && t->ping.pending > 0;

    ASSERT(mutex_is_held(&t->lock));
    t->ping.pending -= is_ours;
    return is_ours;
}

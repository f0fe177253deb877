/*
 * counts.c - etcd's metrics about each peer.
 *
 * A connection counts under its own lock, which it holds anyway. The totals of its peer take
 * over those counts when it closes, and before they are shown.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>

#include "api/peer/network_int.h"

void
counts_collect(struct peer_connection *c)
{
    struct known_peer *p = known_peer_find(c->network, c->peer);

    mutex_lock(&c->lock);
    for (enum peer_count i = 0; i < PEER_COUNTS; i++) {
        if (p != NULL)
            p->count[i] += c->count[i];
        c->count[i] = 0;
    }
    mutex_unlock(&c->lock);
}

/* The kernel measures it on the traffic that there is, so it costs no messages. */
void
counts_sample_round_trip(const struct peer_connection *c)
{
    struct known_peer *p = known_peer_find(c->network, c->peer);
    struct tcp_info info;
    socklen_t size = sizeof info;

    if (p != NULL && getsockopt(c->fd, IPPROTO_TCP, TCP_INFO, &info, &size) == 0)
        histogram_fine_observe(&p->round_trip, info.tcpi_rtt * UINT64_C(1000));
}

static void
render_pair(struct buffer *out, const char *name, const struct network *n, uint64_t peer,
            uint64_t value)
{
    buffer_printf(out, "%s{Local=\"%" PRIx64 "\",Remote=\"%" PRIx64 "\"} %" PRIu64 "\n",
                  name, n->options.self.id, peer, value);
}

/* Returns the name, for the lines that follow. */
static const char *
head(struct buffer *out, const char *name, const char *kind, const char *help)
{
    metrics_head(out, name, kind, help);
    return name;
}

static void
render_count(struct buffer *out, const char *name, const struct network *n,
             const char *label, enum peer_count which)
{
    for (const struct known_peer *p = n->known; p != NULL; p = p->next)
        buffer_printf(out, "%s{%s=\"%" PRIx64 "\"} %" PRIu64 "\n", name, label, p->id,
                      p->count[which]);
}

static void
render_connections(struct buffer *out, const struct network *n)
{
    const char *name =
        head(out, "etcd_network_known_peers", "gauge", "The members of the cluster");

    render_pair(out, name, n, n->options.self.id, 1);
    for (const struct known_peer *p = n->known; p != NULL; p = p->next)
        render_pair(out, name, n, p->id, 1);
    name =
        head(out, "etcd_network_active_peers", "gauge", "1 while the peer is connected");
    for (const struct known_peer *p = n->known; p != NULL; p = p->next)
        render_pair(out, name, n, p->id,
                    network_find(n, p->id, CHANNEL_REPLICATION, CONNECTION_OPEN) != NULL);
    name = head(out, "etcd_network_disconnected_peers_total", "counter",
                "How often the connection to the peer has ended");
    for (const struct known_peer *p = n->known; p != NULL; p = p->next)
        render_pair(out, name, n, p->id, p->count[COUNT_DISCONNECTS]);
}

static void
render_traffic(struct buffer *out, const struct network *n)
{
    const char *name = head(out, "etcd_network_peer_sent_bytes_total", "counter",
                            "Bytes sent to the peer");

    render_count(out, name, n, "To", COUNT_SENT);
    name = head(out, "etcd_network_peer_received_bytes_total", "counter",
                "Bytes received from the peer");
    render_count(out, name, n, "From", COUNT_RECEIVED);
    name = head(out, "etcd_network_peer_sent_failures_total", "counter",
                "Messages that could not be sent, and one a second without a connection");
    render_count(out, name, n, "To", COUNT_UNSENT);
    name = head(out, "etcd_network_peer_received_failures_total", "counter",
                "Malformed messages from the peer");
    render_count(out, name, n, "From", COUNT_MALFORMED);
    name = head(out, "etcd_network_peer_round_trip_time_seconds", "histogram",
                "The round-trip time to the peer, as TCP estimates it");
    for (const struct known_peer *p = n->known; p != NULL; p = p->next) {
        char labels[32];

        snprintf(labels, sizeof labels, "{To=\"%" PRIx64 "\"}", p->id);
        histogram_fine_render(&p->round_trip, name, labels, out);
    }
}

void
network_render_metrics(struct network *n, struct buffer *out)
{
    mutex_lock(&n->lock);
    for (struct peer_connection *c = n->connections; c != NULL; c = c->next)
        if (c->state == CONNECTION_OPEN)
            counts_collect(c);
    render_connections(out, n);
    render_traffic(out, n);
    mutex_unlock(&n->lock);
}

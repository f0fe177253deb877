/*
 * hello.c - finds out which server is at the other end of a new connection.
 *
 * The dialer sends its hello first. The other side answers only if it accepts the dialer, so
 * a stranger learns nothing about the cluster, except that it is not the stranger's own.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "api/peer/network_int.h"

#define PROTOCOL_VERSION 1
#define ANYBODY 0 /* as the receiver's id: the dialer only asks about the database */
#define REFRESH_NS UINT64_C(3000000000)

/* Later versions may append fields. */
static void
send_hello(struct peer_connection *c)
{
    struct process_info own;
    struct buffer b = {0};

    twin_describe_self(c->network, &own);
    own.is_starting |= c->is_test; /* so the peer answers, and keeps its connections */
    buffer_append_u8(&b, PROTOCOL_VERSION); /* the oldest that the peer must know */
    buffer_append_u8(&b, (uint8_t)c->channel);
    buffer_append_u64(&b, c->network->options.self.id);
    buffer_append_u64(&b, c->peer);
    process_encode(&b, &own);
    buffer_append_u64(&b, c->network->options.cluster_id);
    peer_connection_send(c, FRAME_HELLO, buffer_slice(&b));
    buffer_free(&b);
}

/* It names no sender, receiver or database, so a member has nothing to warn of. */
void
hello_send_anonymous(struct peer_connection *c)
{
    struct buffer b = {0};

    buffer_append_u8(&b, PROTOCOL_VERSION);
    buffer_append_u8(&b, CHANNEL_REPLICATION);
    buffer_append_u64(&b, 0);
    buffer_append_u64(&b, ANYBODY);
    peer_connection_send(c, FRAME_HELLO, buffer_slice(&b));
    buffer_free(&b);
}

static t4_status
refuse_foreign(struct peer_connection *c, bool has_asked, struct error *error)
{
    struct frame end;

    if (has_asked) {
        peer_connection_send(c, FRAME_FOREIGN, slice_str(""));
        peer_connection_receive(c, &end); /* sends it */
    }
    return error_set(error, T4_E_DENIED, "the peer belongs to another database");
}

bool
network_is_foreign(struct network *n, const struct listed_server *server)
{
    struct peer_connection *c = peer_connection_new(n, -1);
    struct error ignored = {0};
    bool is_foreign = false;
    struct frame f;

    if (c == NULL)
        return false;
    c->to = *server;
    c->peer = ANYBODY;
    if (peer_connection_dial(c, &ignored) == T4_OK &&
        peer_connection_secure(c, &ignored) == T4_OK) {
        send_hello(c);
        is_foreign = peer_connection_receive(c, &f) && f.kind == FRAME_FOREIGN;
    }
    peer_connection_free(c);
    return is_foreign;
}

static t4_status
receive_hello(struct peer_connection *c, struct error *error)
{
    const struct network *n = c->network;
    struct byte_reader r;
    struct frame f;
    uint8_t version, channel;
    uint64_t from, to;

    if (!peer_connection_receive(c, &f))
        return error_set(error, T4_E_UNAVAILABLE,
                         "the peer closed the connection or timed out; see its log");
    if (f.kind == FRAME_LOST && c->dialed)
        return welcome_send(c, error);
    r = reader_of(f.body);
    version = reader_u8(&r);
    channel = reader_u8(&r);
    from = reader_u64(&r);
    to = reader_u64(&r);
    if (f.kind != FRAME_HELLO || r.bad || version > PROTOCOL_VERSION ||
        channel >= CHANNELS || (reader_left(&r) > 0 && !process_decode(&r, &c->process)))
        return error_set(error, T4_E_DENIED, "the peer uses an unknown protocol");
    if (to != ANYBODY && reader_left(&r) < 8)
        return error_set(error, T4_E_DENIED, PEER_TOO_OLD);
    if (reader_left(&r) >= 8 && reader_u64(&r) != n->options.cluster_id)
        return refuse_foreign(c, to == ANYBODY, error);
    if (to == ANYBODY)
        return error_set(error, T4_E_NOTFOUND, "it has only asked about the database");
    if (from == to && (to != n->options.self.id || c->process.id == n->process.id))
        return error_set(error, T4_E_NOTFOUND, "no twin is here");
    if (c->process.id == n->process.id)
        return error_set(error, T4_E_DENIED,
                         "this server reached itself at the address of another; if that "
                         "lasts, give each its own address with --advertise-peer");
    if (to != n->options.self.id || (c->dialed && from != c->peer))
        return error_set(error, T4_E_DENIED, "the peer expected a different server");
    if (!c->dialed) {
        c->peer = from;
        c->channel = (enum channel)channel;
    }
    return T4_OK;
}

/* See welcome.c.  Whoever has a voter's key has full access anyway. */
static bool
has_key_of_voter(const struct peer_connection *c)
{
    struct server_list list;

    roster_list(c->network->options.roster, &list);
    for (const struct listed_server *s = list.server; s < list.server + list.n; s++)
        if (!s->is_replica && mutual_peer_has_key(c->session, s->fingerprint))
            return true;
    return false;
}

static bool
is_listed(struct peer_connection *c)
{
    const struct network_options *o = &c->network->options;
    struct listed_server s;

    if (!roster_find(o->roster, c->peer, &s))
        return false;
    if (c->is_certified || !mutual_accepts_keys(o->tls))
        return c->is_certified;
    return mutual_peer_has_key(c->session, s.fingerprint) ||
           (o->welcomes && has_key_of_voter(c)) ||
           (c->peer == o->self.id &&
            mutual_peer_has_key(c->session, o->self.fingerprint));
}

/*
 * An original does not answer if the copy has a new key. But the handshake has shown its key,
 * and a starting server does not listen, so it is not ourselves.
 */
static void
recognize_original(struct peer_connection *c)
{
    struct network *n = c->network;
    struct process_info own, original = {0};

    twin_describe_self(n, &own);
    if (!own.is_starting || c->peer != n->options.self.id ||
        mutual_has_ca(n->options.tls) ||
        !mutual_peer_has_key(c->session, c->to.fingerprint))
        return;
    snprintf(original.name, sizeof original.name, "%s", c->to.name);
    snprintf(original.host, sizeof original.host, "%s", c->to.host);
    snprintf(original.port, sizeof original.port, "%s", c->to.port);
    twin_meet(n, &original);
}

static bool
is_too_old(const struct peer_connection *c)
{
    struct network *n = c->network;
    const struct known_peer *p;
    bool is_old;

    mutex_lock(&n->lock);
    p = known_peer_find(n, c->peer);
    is_old = p != NULL && p->old_process != 0 && p->old_process == c->process.id;
    mutex_unlock(&n->lock);
    return is_old;
}

t4_status
hello_exchange(struct peer_connection *c, struct error *error)
{
    t4_status st;

    if (c->dialed)
        send_hello(c);
    st = receive_hello(c, error);
    if (st != T4_OK && c->is_probe)
        recognize_original(c);
    if (st != T4_OK)
        return st;
    if (!is_listed(c) && !c->is_probe) /* it may have just registered */
        roster_refresh(c->network->options.roster, REFRESH_NS);
    if (!is_listed(c))
        return error_set(
            error, T4_E_DENIED,
            "the object store does not list server %" PRIx64 " with this key", c->peer);
    if (is_too_old(c))
        return error_set(error, T4_E_DENIED, PEER_TOO_OLD);
    if (!c->dialed)
        send_hello(c);
    return T4_OK;
}

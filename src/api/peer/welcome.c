/*
 * welcome.c - tells a server with an empty disk who it is, while the store cannot.
 *
 * Its peers keep dialing its listed address.  It answers their hello with FRAME_LOST, and gets
 * the list of servers.  Both sides need a proof that was not on the lost disk: a certificate
 * from the CA, or else the dialer's own key, which the operator has copied.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/peer/network_int.h"

static bool
is_trusted(const struct peer_connection *c)
{
    const struct network_options *o = &c->network->options;

    return c->is_certified || mutual_peer_has_key(c->session, o->self.fingerprint);
}

t4_status
welcome_send(struct peer_connection *c, struct error *error)
{
    const struct network_options *o = &c->network->options;
    struct buffer body = {0}, text = {0};
    struct server_list list;
    struct frame end;

    if (!o->welcomes || !is_trusted(c))
        return error_set(error, T4_E_DENIED,
                         "it has an empty data directory, and cannot prove that it "
                         "belongs to this cluster; see its log");
    roster_list(o->roster, &list);
    servers_encode(&text, &list);
    buffer_append_u64(&body, o->cluster_id);
    buffer_append_slice(&body, buffer_slice(&text));
    peer_connection_send(c, FRAME_WELCOME, buffer_slice(&body));
    peer_connection_receive(c, &end); /* sends the rest */
    buffer_free(&text);
    buffer_free(&body);
    return error_set(error, T4_E_NOTFOUND, "it is only starting");
}

static bool
ask_for_welcome(struct peer_connection *c, struct welcome *out)
{
    const struct server_list *list = &out->servers;
    struct error ignored = {0};
    struct frame f;

    if (peer_connection_secure(c, &ignored) != T4_OK || !peer_connection_receive(c, &f) ||
        f.kind != FRAME_HELLO)
        return false;
    peer_connection_send(c, FRAME_LOST, slice_str(""));
    c->channel = CHANNEL_REQUESTS;
    c->frame_max = 8 + SERVERS_TEXT_MAX;
    if (!is_trusted(c) || !peer_connection_receive(c, &f) || f.kind != FRAME_WELCOME ||
        f.body.len < 8 ||
        servers_decode(slice_of(f.body.data + 8, f.body.len - 8), &out->servers) != T4_OK)
        return false;
    out->cluster_id = get_u64le(f.body.data);
    /* The dialer may have meant another server, which once had our IP address. */
    for (uint32_t i = 0; i < list->n; i++)
        if (servers_advertise_alike(&list->server[i], &c->network->options.self)) {
            out->member_id = list->server[i].id;
            return true;
        }
    return false;
}

bool
network_ask_for_welcome(struct network *n, int fd, struct welcome *out)
{
    struct peer_connection *c = peer_connection_new(n, fd);
    bool is_welcome = c != NULL && ask_for_welcome(c, out);

    if (c != NULL)
        peer_connection_free(c);
    return is_welcome;
}

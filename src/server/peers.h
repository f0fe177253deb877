/*
 * peers.h - makes the daemon one server of a cluster.
 *
 * It connects the node, the service, the roster and the peer network. Call the functions in
 * this order, on the main thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_PEERS_H
#define SERVER_PEERS_H

#include "api/grpc/grpc.h"
#include "fleet/fleet.h"
#include "format/servers.h"
#include "server/options.h"
#include "service/service.h"

/* For both directions of every connection, each with a socket and an eventfd. */
#define PEERS_DESCRIPTORS 200u

struct peers;

/* Binds the peer address and reads the TLS files. Sets *out even if it fails. */
t4_status peers_open(const struct run_options *o, struct peers **out,
                     struct error *error);

/* For a new data directory: if the store is down, waits a while for a peer to vouch for it. */
t4_status peers_ask_for_welcome(struct peers *p, struct object_store *store,
                                bool *is_welcome, struct error *error);
/* Is this server's address that of a started member?  Of one that MemberAdd has announced? */
bool peers_self_is_listed(const struct peers *p, const struct server_list *list);
bool peers_self_is_announced(struct peers *p, struct server_list *list);
/* As network_probe().  This server's own address counts as silent. */
t4_status peers_probe(struct peers *p, const struct listed_server *server);

struct peers_parts {
    struct service *service;
    struct grpc_api *api;
    struct object_store *store;
    uint64_t queue_bytes;     /* limit on unsent data per connection */
    void (*ready)(void *arg); /* runs on any thread, and may run again */
    void *arg;
    /* Reports the error, and ends the process at once. Any thread. */
    void (*fatal)(void *arg, const struct error *error);
    struct fleet *fleet;
    bool (*stop_is_pending)(void); /* asked while peers_start() waits */
};

/*
 * Sets the ids for a new data directory: by roster_announced_id(), or to those that a
 * peer tells it while the store is down.
 */
t4_status peers_identify(struct peers *p, struct node_options *node, struct error *error);
/*
 * Registers this server, connects to the others, and starts the protocol. It fails before
 * all that if another process runs as this server. Returns CANCELLED if a stop came first.
 */
t4_status peers_start(struct peers *p, const struct peers_parts *parts,
                      struct error *error);
/* For http_add_metrics(), after peers_start() has succeeded. Any thread. */
void peers_render_metrics(void *arg, struct buffer *out);
/* Hands over all leads and leaves the sync sets, while clients are still served. */
void peers_leave(struct peers *p);
/* The same while all others do it too, so that every lock is released. */
void peers_leave_together(struct peers *p);
/* Call this after node_stop(), and before the API and the service are freed. */
void peers_close(struct peers *p);

#endif

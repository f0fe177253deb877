/*
 * network.h - connects the table of endpoints to the server's sockets and TLS.
 *
 * An address is a URL to listen on: "http://HOST:PORT", "https://HOST:PORT" or "unix://PATH".
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_NETWORK_H
#define FLEET_NETWORK_H

#include "fleet/fleet.h"

#define ENDPOINT_BYTES 288

/* These may block.  Only one of them runs at a time. */
struct fleet_network {
    void *arg;
    /* Turns what a client has chosen into an address.  NULL stands for the automatic socket. */
    t4_status (*resolve)(void *arg, const char *name, const char *chosen, bool needs_tls,
                         char address[ENDPOINT_BYTES], struct error *error);
    /* If `socket` is NULL, it only tries. */
    t4_status (*open)(void *arg, const char *name, const char *address, void **socket,
                      struct error *error);
    void (*close)(void *arg, void *socket);
    /* Ends the connections that came by an address or a TLS server name of this database. */
    void (*cut)(void *arg, const char *name);
    t4_status (*check_ca)(void *arg, const char *pem, struct error *error);
};

/* Call it right after fleet_new(). */
void endpoints_new(struct fleet *f, const struct fleet_network *network);
/* Addresses are open only between these two. */
void endpoints_start(struct fleet *f);
void endpoints_stop(struct fleet *f);
/* Call it right before fleet_free(). */
void endpoints_free(struct fleet *f);

/* For service_options.client_urls.  `database` is a struct fleet_database. */
char *endpoints_member_urls(void *database, const char *urls);

/*
 * For a TLS handshake.  Writes the name that the connection selects so far, or "".  Returns the
 * hash of the client CA that it must have, and writes whose that is; or returns 0.
 */
uint64_t fleet_select_ca(struct fleet *f, const struct peer_origin *origin,
                         char name[FLEET_NAME_BYTES], char owner[FLEET_NAME_BYTES]);
/* False: the name has no set.  Otherwise *ca_hash identifies its client CA, or is 0. */
bool endpoints_find(struct fleet *f, struct t4_slice name, uint64_t *ca_hash);
/* Appends the client CA, if that still has this hash.  It may block briefly. */
bool endpoints_read_ca(struct fleet *f, const char *owner, uint64_t hash,
                       struct buffer *pem);

#endif

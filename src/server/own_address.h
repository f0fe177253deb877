/*
 * own_address.h - finds this server's peer address, and recognizes other spellings of it.
 *
 * Main thread only, while the server starts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_OWN_ADDRESS_H
#define SERVER_OWN_ADDRESS_H

#include "format/servers.h"
#include "server/options.h"

/*
 * Sets `host`, `port` and `numeric`.  If the flags name no host, it takes `earlier`, or else an
 * address of this machine.  `earlier` may be NULL.
 */
void own_address_find(const struct run_options *o, const char *earlier,
                      struct listed_server *self);

/*
 * True if the host and port resolve to the advertised address, or to one on which this server
 * listens. Lookups use up *patience_ns; after that, only IP addresses can match.
 */
bool own_address_matches(const struct run_options *o, const char *host, const char *port,
                         uint64_t *patience_ns);

#endif

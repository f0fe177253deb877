/*
 * hosts.h - the host names and URLs of the server and of its databases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_HOSTS_H
#define FLEET_HOSTS_H

#include "fleet/fleet.h"

#define LABEL_BYTES 64

/* In these four, a host may have a scheme and a port. */
bool hosts_are_equal(struct t4_slice a, struct t4_slice b);
/* Is it an IP address, or one of the server's names? */
bool host_is_own(const struct settings *set, struct t4_slice host);
/* False: a proxy may have put it in place of a branch's host name. */
bool host_reaches_main(const struct settings *set, struct t4_slice host, bool is_unix);
/* Writes the name that a host selects, which may be invalid.  False: it selects nothing. */
bool host_to_name(const struct settings *set, struct t4_slice host,
                  char name[LABEL_BYTES]);

/* These two append to a list of URLs.  `server_urls` are those of a server's own database. */
void hosts_append_names(const struct settings *set, const char *name,
                        const char *server_urls, bool needs_tls, struct buffer *out);
void hosts_append_address(const char *address, const char *server_urls,
                          struct buffer *out);

#endif

/*
 * lookup.h - resolves host names without being held up by a silent name server.
 *
 * Nothing can interrupt getaddrinfo(), so it runs on a thread that the caller may abandon.
 * Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_LOOKUP_H
#define ENV_LOOKUP_H

#include <netdb.h>
#include <stdint.h>

#define LOOKUPS_MAX 256u /* at once, abandoned ones included; further ones fail */

/* True for an IPv4 or IPv6 address. */
bool lookup_is_numeric(const char *host);
/* True for what gethostname() returns. */
bool lookup_is_machine_name(const char *host);

/*
 * Finds the TCP addresses of a host and a decimal port. Returns what getaddrinfo() does, or
 * EAI_AGAIN after the timeout or once *cancelled is true. `cancelled` may be NULL.
 */
int lookup_host(const char *host, const char *port, uint64_t timeout_ns,
                const _Atomic bool *cancelled, struct addrinfo **out);

#endif

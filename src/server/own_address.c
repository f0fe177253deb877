/*
 * own_address.c - see own_address.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/own_address.h"

#include <ifaddrs.h>
#include <net/if.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/env/env.h"
#include "base/env/lookup.h"

/* Finds the first address that other machines may reach. A pod's name would not resolve. */
static bool
find_own_address(int family, char *host, size_t n)
{
    struct ifaddrs *list;
    bool found = false;

    if (getifaddrs(&list) != 0)
        return false;
    for (const struct ifaddrs *a = list; a != NULL && !found; a = a->ifa_next)
        found = a->ifa_addr != NULL && a->ifa_addr->sa_family == family &&
                (a->ifa_flags & (IFF_UP | IFF_LOOPBACK)) == IFF_UP &&
                getnameinfo(a->ifa_addr,
                            family == AF_INET ? sizeof(struct sockaddr_in)
                                              : sizeof(struct sockaddr_in6),
                            host, (socklen_t)n, NULL, 0, NI_NUMERICHOST) == 0 &&
                strncmp(host, "fe80:", 5) != 0 && strncmp(host, "169.254.", 8) != 0;
    freeifaddrs(list);
    return found;
}

/* Leaves `out` empty if it finds none. */
static void
find_numeric_address(const struct address *listen, struct numeric_address *out)
{
    struct addrinfo *list;

    if (listen->is_wildcard) {
        if (!find_own_address(AF_INET, out->ip, sizeof out->ip) &&
            !find_own_address(AF_INET6, out->ip, sizeof out->ip))
            out->ip[0] = '\0';
    } else if (lookup_host(listen->host, listen->port, UINT64_MAX, NULL, &list) == 0) {
        getnameinfo(list->ai_addr, list->ai_addrlen, out->ip, sizeof out->ip, NULL, 0,
                    NI_NUMERICHOST);
        freeaddrinfo(list);
    }
    if (out->ip[0] != '\0')
        snprintf(out->port, sizeof out->port, "%s", listen->port);
}

void
own_address_find(const struct run_options *o, const char *earlier,
                 struct listed_server *self)
{
    const struct address *a = &o->peer_advertised;

    snprintf(self->host, sizeof self->host, "%s", a->host);
    snprintf(self->port, sizeof self->port, "%s", a->port);
    if (a->is_wildcard && earlier != NULL)
        snprintf(self->host, sizeof self->host, "%s", earlier);
    else if (a->is_wildcard &&
             !find_own_address(AF_INET, self->host, sizeof self->host) &&
             !find_own_address(AF_INET6, self->host, sizeof self->host))
        snprintf(self->host, sizeof self->host, "127.0.0.1");
    if (!lookup_is_numeric(self->host))
        find_numeric_address(&o->peer_listen, &self->numeric);
}

/* --- other spellings ---------------------------------------------------------------- */

/* An IPv4 address has four bytes, even if it is mapped into IPv6. Other families have none. */
static struct t4_slice
ip_of(const struct sockaddr *a)
{
    const struct sockaddr_in *v4 = (const void *)a;
    const struct sockaddr_in6 *v6 = (const void *)a;

    if (a->sa_family == AF_INET)
        return slice_of(&v4->sin_addr, 4);
    if (a->sa_family != AF_INET6)
        return slice_str("");
    return IN6_IS_ADDR_V4MAPPED(&v6->sin6_addr) ? slice_of(v6->sin6_addr.s6_addr + 12, 4)
                                                : slice_of(v6->sin6_addr.s6_addr, 16);
}

static bool
contains(const struct addrinfo *list, const struct sockaddr *a)
{
    for (; list != NULL && a != NULL; list = list->ai_next)
        if (slice_equal(ip_of(list->ai_addr), ip_of(a)))
            return true;
    return false;
}

/* A name that gets no answer leaves half of the time to the next ones. */
static bool
resolve(const char *host, uint64_t *patience_ns, struct addrinfo **out)
{
    uint64_t began = env_now_ns(env_posix());
    int reason = lookup_host(host, "0", *patience_ns / 2, NULL, out);
    uint64_t spent = env_now_ns(env_posix()) - began;

    *patience_ns = spent < *patience_ns ? *patience_ns - spent : 0;
    return reason == 0;
}

static bool
leads_to(const char *host, const char *port, const struct address *own,
         uint64_t *patience_ns)
{
    struct addrinfo *theirs, *ours;
    struct ifaddrs *interfaces;
    bool found = false;

    if (strtoul(port, NULL, 10) != strtoul(own->port, NULL, 10) ||
        !resolve(host, patience_ns, &theirs))
        return false;
    if (own->is_wildcard && getifaddrs(&interfaces) == 0) {
        for (const struct ifaddrs *a = interfaces; a != NULL; a = a->ifa_next)
            found |= contains(theirs, a->ifa_addr);
        freeifaddrs(interfaces);
    } else if (!own->is_wildcard && resolve(own->host, patience_ns, &ours)) {
        for (const struct addrinfo *a = ours; a != NULL; a = a->ai_next)
            found |= contains(theirs, a->ai_addr);
        freeaddrinfo(ours);
    }
    freeaddrinfo(theirs);
    return found;
}

bool
own_address_matches(const struct run_options *o, const char *host, const char *port,
                    uint64_t *patience_ns)
{
    return leads_to(host, port, &o->peer_listen, patience_ns) ||
           leads_to(host, port, &o->peer_advertised, patience_ns);
}

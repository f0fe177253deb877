/*
 * systemd.c - socket activation and notification, by libsystemd.  See systemd.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/systemd.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

#include <systemd/sd-daemon.h>

#include "base/log.h"

/* --- sockets -------------------------------------------------------------------------- */

static const char *
describe_tcp(const struct sockaddr_storage *a, struct address *out)
{
    const struct sockaddr_in *v4 = (const void *)a;
    const struct sockaddr_in6 *v6 = (const void *)a;
    char host[INET6_ADDRSTRLEN], text[ADDRESS_TEXT_BYTES];

    if (a->ss_family == AF_INET) {
        inet_ntop(AF_INET, &v4->sin_addr, host, sizeof host);
        snprintf(text, sizeof text, "%s:%d", host, ntohs(v4->sin_port));
    } else {
        inet_ntop(AF_INET6, &v6->sin6_addr, host, sizeof host);
        snprintf(text, sizeof text, "[%s]:%d", host, ntohs(v6->sin6_port));
    }
    return address_parse(text, out);
}

/* Reads a listening socket's address. Returns NULL, or why it is unusable. */
static const char *
describe(int fd, struct address *out)
{
    struct sockaddr_storage a = {0};
    socklen_t n = sizeof a;
    const char *why;

    *out = (struct address){.fd = fd};
    if (getsockname(fd, (struct sockaddr *)&a, &n) != 0)
        return "is not a socket";
    if (sd_is_socket(fd, AF_UNSPEC, SOCK_STREAM, true) <= 0)
        return "is not a listening stream socket: use ListenStream= and Accept=no";
    if (a.ss_family == AF_UNIX) {
        const char *path = ((const struct sockaddr_un *)&a)->sun_path;

        snprintf(out->host, sizeof out->host, "%s%s", path[0] == '\0' ? "@" : "",
                 path[0] == '\0' ? path + 1 : path);
        out->is_unix = out->is_private = true;
        return NULL;
    }
    if (a.ss_family != AF_INET && a.ss_family != AF_INET6)
        return "has neither an IP address nor a path";
    why = describe_tcp(&a, out);
    out->fd = fd;
    return why;
}

const char *
systemd_sockets(struct systemd_socket *out, size_t *n)
{
    char **names = NULL;
    int count = sd_listen_fds_with_names(false, &names);
    const char *why = count < 0 ? "does not match LISTEN_FDS or LISTEN_FDNAMES"
                      : count > SYSTEMD_MAX ? "exceeds the limit of 16 sockets"
                                            : NULL;

    for (*n = 0; why == NULL && *n < (size_t)count; ++*n) {
        snprintf(out[*n].name, sizeof out[*n].name, "%s", names[*n]);
        why = describe(SD_LISTEN_FDS_START + (int)*n, &out[*n].address);
    }
    for (int i = 0; i < count; i++)
        free(names[i]);
    free(names);
    return why;
}

/* --- notification --------------------------------------------------------------------- */

void
systemd_notify(const char *state)
{
    int result = sd_notify(false, state);

    if (result < 0)
        LOG_WARN("cannot notify the service manager", "socket", getenv("NOTIFY_SOCKET"),
                 "reason", strerror(-result), NULL);
}

uint64_t
systemd_watchdog_ns(void)
{
    uint64_t usec;

    return sd_watchdog_enabled(false, &usec) > 0 ? usec * 1000 / 2 : 0;
}

/*
 * hosts.c - the host names and URLs of the server and of its databases.
 *
 * Wildcard certificates cover one label, so "--" stands for the slash of a name.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/hosts.h"

#include <stdio.h>

#include "base/env/lookup.h"
#include "base/parse.h"

static bool
is_same_host(struct t4_slice a, struct t4_slice b)
{
    for (size_t i = 0; i < a.len && i < b.len; i++)
        if (ascii_lower(a.data[i]) != ascii_lower(b.data[i]))
            return false;
    return a.len == b.len;
}

/* Some releases of etcd's client send "http://HOST:PORT" or "#initially=[HOST:PORT]". */
static struct t4_slice
bare_host(struct t4_slice host)
{
    static const char *const prefixes[] = {"#initially=[", "http://", "https://"};
    bool is_ipv6;
    size_t n = 0;

    for (size_t i = 0; i < sizeof prefixes / sizeof prefixes[0]; i++)
        if (slice_has_prefix(host, slice_str(prefixes[i])))
            host =
                slice_of(host.data + strlen(prefixes[i]), host.len - strlen(prefixes[i]));
    is_ipv6 = slice_has_prefix(host, slice_str("["));
    if (is_ipv6)
        host = slice_of(host.data + 1, host.len - 1);
    while (n < host.len &&
           (host.data[n] == 0 || strchr(is_ipv6 ? "]" : ":/,", host.data[n]) == NULL))
        n++;
    return slice_of(host.data, n - (n > 0 && host.data[n - 1] == '.'));
}

bool
hosts_are_equal(struct t4_slice a, struct t4_slice b)
{
    return is_same_host(bare_host(a), bare_host(b));
}

/* `list` has hosts or URLs, separated by commas.  It may be NULL. */
static bool
lists_host(const char *list, struct t4_slice host)
{
    for (size_t n; list != NULL && *(list += strspn(list, ", ")) != '\0'; list += n) {
        n = strcspn(list, ", ");
        if (is_same_host(bare_host(slice_of(list, n)), host))
            return true;
    }
    return false;
}

/* --- the server's own names --------------------------------------------------------- */

/* Is `host` NAME followed by none, some or all of the labels of `domain`? */
static bool
is_in_search_path(struct t4_slice host, struct t4_slice name, struct t4_slice domain)
{
    size_t n = host.len - name.len;

    return host.len >= name.len && is_same_host(slice_of(host.data, name.len), name) &&
           n <= domain.len && (n == domain.len || domain.data[n] == '.') &&
           is_same_host(slice_of(host.data + name.len, n), slice_of(domain.data, n));
}

/*
 * A pod that advertises SET-N.HEADLESS.NAMESPACE.svc.DOMAIN also answers to the Services SET
 * and HEADLESS, and to the other pods' names: some clients send their first endpoint to all.
 */
static bool
is_our_service(const char *urls, struct t4_slice host)
{
    struct t4_slice own = bare_host(slice_of(urls, strcspn(urls, ", "))), domain;
    const uint8_t *end = own.data + own.len, *dot[3], *dash;
    size_t pod;

    for (int i = 0; i < 3; i++) {
        const uint8_t *from = i > 0 ? dot[i - 1] + 1 : own.data;

        if ((dot[i] = memchr(from, '.', (size_t)(end - from))) == NULL)
            return false;
    }
    dash = memrchr(own.data, '-', (size_t)(dot[0] - own.data));
    if (dash == NULL ||
        !slice_has_prefix(slice_of(dot[2], (size_t)(end - dot[2])), slice_str(".svc.")))
        return false;
    domain = slice_of(dot[1], (size_t)(end - dot[1]));
    pod = (size_t)(dash + 1 - own.data);
    if (is_in_search_path(host, slice_of(own.data, pod - 1), domain))
        return true;
    if (host.len > pod &&
        is_same_host(slice_of(host.data, pod), slice_of(own.data, pod))) {
        while (pod < host.len && host.data[pod] >= '0' && host.data[pod] <= '9')
            pod++;
        if (pod < host.len && host.data[pod] == '.')
            host = slice_of(host.data + pod + 1, host.len - pod - 1);
    }
    return is_in_search_path(host, slice_of(dot[0] + 1, (size_t)(dot[1] - dot[0] - 1)),
                             domain);
}

/* Such a name selects nothing, even if it is below a domain. */
static bool
is_declared(const struct settings *set, struct t4_slice host)
{
    return lists_host(set->fleet.domain, host) ||
           lists_host(set->clients.advertise_urls, host) ||
           lists_host(set->clients.hosts, host) ||
           lists_host(set->fleet.main_hosts, host);
}

bool
host_is_own(const struct settings *set, struct t4_slice host)
{
    const char *urls = set->clients.advertise_urls;
    char text[256];

    host = bare_host(host);
    if (is_declared(set, host) || is_same_host(host, slice_str("localhost")) ||
        lists_host(set->clients.listen, host) || lists_host(set->peers.advertise, host) ||
        (urls != NULL && is_our_service(urls, host)))
        return true;
    snprintf(text, sizeof text, "%.*s", SLICE_ARGS(host));
    return lookup_is_numeric(text) || lookup_is_machine_name(text);
}

/* On a Unix socket, clients send "localhost", its path, perhaps escaped, or its file name. */
static bool
is_socket_name(const struct settings *set, struct t4_slice host)
{
    if (memchr(host.data, '/', host.len) != NULL ||
        memchr(host.data, '%', host.len) != NULL)
        return true;
    for (const char *at = set->clients.listen; (at = strpbrk(at, ":/")) != NULL;) {
        at++;
        if (hosts_are_equal(slice_of(at, strcspn(at, ",")), host) &&
            at[strcspn(at, ",/")] != '/')
            return true;
    }
    return false;
}

bool
host_reaches_main(const struct settings *set, struct t4_slice host, bool is_unix)
{
    return set->fleet.domain == NULL || host.len == 0 ||
           lists_host(set->fleet.main_hosts, slice_str("*")) ||
           (is_unix && is_socket_name(set, host)) || host_is_own(set, host);
}

/* --- the names of databases --------------------------------------------------------- */

bool
host_to_name(const struct settings *set, struct t4_slice host, char name[LABEL_BYTES])
{
    const uint8_t *dot;
    size_t label, n = 0;

    if (set->fleet.domain == NULL || host.len == 0)
        return false;
    host = bare_host(host);
    if (host.len == 0 || (dot = memchr(host.data, '.', host.len)) == NULL)
        return false;
    label = (size_t)(dot - host.data);
    /* A wildcard in DNS covers several labels, and a branch's name may have dots. */
    while (!lists_host(set->fleet.domain, slice_of(dot + 1, host.len - label - 1))) {
        dot = memchr(dot + 1, '.', host.len - label - 1);
        if (dot == NULL || set->fleet.enabled) /* a fleet has no main to fall back to */
            return false;
        label = (size_t)(dot - host.data);
    }
    if (is_declared(set, host))
        return false;
    for (size_t i = 0; i < label && label < LABEL_BYTES; i++) {
        bool is_slash = host.data[i] == '-' && host.data[i + 1] == '-';

        name[n++] = is_slash            ? '/'
                    : host.data[i] == 0 ? '.'
                                        : (char)ascii_lower(host.data[i]);
        i += is_slash;
    }
    if (n == 0)
        name[n++] = '.';
    name[n] = '\0';
    return true;
}

/* --- URLs --------------------------------------------------------------------------- */

struct url {
    bool is_tls;
    struct t4_slice host, port;
};

/* Reads the next TCP URL of a list, and skips the others.  False: none is left. */
static bool
next_url(const char **list, struct url *out)
{
    while (*(*list += strspn(*list, ", ")) != '\0') {
        const char *at = *list, *end = at + strcspn(at, ", "), *port = end;

        *list = end;
        out->is_tls = strncmp(at, "https://", 8) == 0;
        if (!out->is_tls && strncmp(at, "http://", 7) != 0)
            continue;
        at += 7 + out->is_tls;
        while (port > at && port[-1] != ':')
            port--;
        out->host = slice_of(at, (size_t)(port - at) - (port > at));
        out->port = slice_of(port, (size_t)(end - port));
        return true;
    }
    return false;
}

static void
append_once(struct buffer *out, const char *url)
{
    size_t n = strlen(url);

    for (size_t at = 0; at + n <= out->len; at++)
        if (memcmp(out->data + at, url, n) == 0 &&
            (at + n == out->len || out->data[at + n] == ','))
            return;
    buffer_printf(out, "%s%s", out->len > 0 ? "," : "", url);
}

/* A name has a host name only if that selects it again. */
static bool
name_to_host(const struct settings *set, const char *name, struct t4_slice domain,
             char *host, size_t size)
{
    char again[LABEL_BYTES];
    size_t n = 0;

    for (const char *p = name; *p != '\0' && n < LABEL_BYTES; p++) {
        host[n++] = *p == '/' ? '-' : *p;
        if (*p == '/')
            host[n++] = '-';
    }
    snprintf(host + n, size - n, ".%.*s", SLICE_ARGS(domain));
    return strpbrk(name, "_.") == NULL && n > 0 && host[n - 1] != '-' &&
           host_to_name(set, slice_str(host), again) && strcmp(again, name) == 0;
}

/* A server whose own host is one of the domains is reached below that one. */
void
hosts_append_names(const struct settings *set, const char *name, const char *server_urls,
                   bool needs_tls, struct buffer *out)
{
    const char *domains = set->fleet.domain;
    char host[LABEL_BYTES + 260], text[sizeof host + 20];
    struct url u;

    while (domains != NULL && next_url(&server_urls, &u)) {
        struct t4_slice domain = lists_host(domains, u.host)
                                     ? u.host
                                     : slice_of(domains, strcspn(domains, ","));

        if ((needs_tls && !u.is_tls) ||
            !name_to_host(set, name, domain, host, sizeof host))
            continue;
        snprintf(text, sizeof text, "http%s://%s:%.*s", u.is_tls ? "s" : "", host,
                 SLICE_ARGS(u.port));
        append_once(out, text);
    }
}

/* Clients cannot connect to 0.0.0.0, so that becomes the server's host. */
void
hosts_append_address(const char *address, const char *server_urls, struct buffer *out)
{
    const char *rest = address;
    struct url u, server;
    char text[320];

    if (!next_url(&rest, &u) || (!slice_equal(u.host, slice_str("0.0.0.0")) &&
                                 !slice_equal(u.host, slice_str("[::]")))) {
        append_once(out, address);
        return;
    }
    u.host = next_url(&server_urls, &server) ? server.host : slice_str("127.0.0.1");
    snprintf(text, sizeof text, "http%s://%.*s:%.*s", u.is_tls ? "s" : "",
             SLICE_ARGS(u.host), SLICE_ARGS(u.port));
    append_once(out, text);
}

/*
 * guard.c - keeps other sites' web pages away from the APIs.
 *
 * Any page can make a browser send a request to 127.0.0.1.  The Origin header reveals that,
 * or Sec-Fetch-Site for links and embedded objects, which have no Origin.  A page can also
 * point its own name at 127.0.0.1 (DNS rebinding), and then only the Host header does.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <strings.h>

#include "api/http/http_int.h"
#include "fleet/hosts.h"

static bool
same_name(struct t4_slice a, struct t4_slice b)
{
    return a.len == b.len &&
           strncasecmp((const char *)a.data, (const char *)b.data, a.len) == 0;
}

static bool
is_listed(const char *list, struct t4_slice wanted)
{
    for (size_t n; list != NULL && *(list += strspn(list, ", ")) != '\0'; list += n) {
        struct t4_slice item;

        n = strcspn(list, ", ");
        item = slice_of(list, n - (list[n - 1] == '/'));
        if (same_name(item, slice_str("*")) || same_name(item, wanted))
            return true;
    }
    return false;
}

static bool
checks_host(const struct http_options *o, const struct peer *peer)
{
    if (strcmp(peer->host, "unix") == 0) /* no browser can connect to it */
        return false;
    return (o->set->clients.hosts != NULL && o->set->clients.hosts[0] != '\0') ||
           strncmp(peer->host, "127.", 4) == 0 || strcmp(peer->host, "::1") == 0 ||
           strcmp(peer->host, "unknown") == 0;
}

static bool
is_our_host(const struct settings *set, struct t4_slice host)
{
    char name[LABEL_BYTES];

    return host_is_own(set, host) || host_to_name(set, host, name) ||
           is_listed(set->clients.hosts, slice_str("*"));
}

/* An https origin is fine on a plain connection, because a proxy may have removed TLS. */
static bool
is_our_origin(const char *origin, const char *host, bool tls)
{
    if (host == NULL)
        return false;
    if (strncmp(origin, "https://", 8) == 0)
        return strcasecmp(origin + 8, host) == 0;
    return !tls && strncmp(origin, "http://", 7) == 0 &&
           strcasecmp(origin + 7, host) == 0;
}

/* Returns false after responding to a preflight request. */
static bool
allow_origin(struct http_request *r, const char *origin)
{
    const char *method = http_header(r, "access-control-request-method");

    http_add_header(r, "Access-Control-Allow-Origin", "%s", origin);
    http_add_header(r, "Access-Control-Expose-Headers", "*");
    http_add_header(r, "Vary", "Origin");
    if (method == NULL || strcmp(r->method, "OPTIONS") != 0)
        return true;
    http_add_header(r, "Access-Control-Allow-Methods", "%s", method);
    http_add_header(r, "Access-Control-Allow-Headers", "Authorization, *");
    http_add_header(r, "Access-Control-Max-Age", "600");
    http_respond(r, MHD_HTTP_NO_CONTENT, NULL, NULL);
    return false;
}

/* For a request without an Origin.  To a browser, another port of our host is same-site. */
static bool
is_from_other_site(const struct http_options *o, const struct http_request *r)
{
    const char *site = http_header(r, "sec-fetch-site"), *page, *host;

    if (site == NULL || strcmp(site, "same-origin") == 0 || strcmp(site, "none") == 0)
        return false;
    page = http_header(r, "referer");
    if (page == NULL || (host = strstr(page, "://")) == NULL)
        return !is_listed(o->set->clients.cors, slice_str("*"));
    host += strlen("://");
    return !is_listed(o->set->clients.cors,
                      slice_of(page, (size_t)(host - page) + strcspn(host, "/")));
}

/* The name in a Host header, without a port or brackets. */
static struct t4_slice
name_in(const char *host)
{
    return host[0] == '[' ? slice_of(host + 1, strcspn(host + 1, "]"))
                          : slice_of(host, strcspn(host, ":"));
}

bool
guard_admits_host_like_etcd(struct exchange *x, bool is_strict)
{
    const struct settings *set = x->loop->options.set;
    const char *host = http_header(&x->request, "host"), *list = set->clients.hosts;

    if (list == NULL || list[0] == '\0' || x->request.caller.peer->tls ||
        is_listed(list, name_in(host != NULL ? host : "")) ||
        (!is_strict && host != NULL && is_our_host(set, slice_str(host))))
        return true;
    exchange_refuse(x, MHD_HTTP_FORBIDDEN,
                    "the name in the Host header is not in --host-whitelist");
    return false;
}

bool
guard_admits(struct exchange *x)
{
    const struct http_options *o = &x->loop->options;
    struct http_request *r = &x->request;
    const char *host = http_header(r, "host"), *origin = http_header(r, "origin");

    if (host != NULL && checks_host(o, r->caller.peer) &&
        !is_our_host(o->set, slice_str(host))) {
        exchange_refuse(
            x, MHD_HTTP_FORBIDDEN,
            "the Host header does not name this server; use its IP address, or "
            "add the name to --host-whitelist");
        return false;
    }
    /* The console, which takes no body, has only static files.  Anybody may link to it. */
    if (origin == NULL && x->mount.max_body > 0 && is_from_other_site(o, r)) {
        exchange_refuse(x, MHD_HTTP_FORBIDDEN,
                        "a page of another web site made this request; to allow that "
                        "site, add it to --cors");
        return false;
    }
    if (origin == NULL || is_our_origin(origin, host, r->caller.peer->tls))
        return true;
    if (is_listed(o->set->clients.cors, slice_str(origin)))
        return allow_origin(r, origin);
    exchange_refuse(
        x, MHD_HTTP_FORBIDDEN,
        "the Origin header names another web site; to allow that site, add it "
        "to --cors");
    return false;
}

/*
 * like_etcd.c - under `t4 etcd`, keeps each address to what etcd offers there.
 *
 * Operators guard an address by what etcd serves on it.  t4's own pages and APIs show keys and the
 * store's URL, so they exist only beside gRPC, whose callers have the same identities and rights.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <ctype.h>

#include "api/http/http_int.h"
#include "node/node.h"

#define AT(door) (1u << (door))

/* Each row covers the paths below it too.  All other paths are t4's own. */
static const struct {
    const char *path;
    bool is_for_probes;
} etcd_paths[] = {{"/metrics", true}, {"/health", true},   {"/livez", true},
                  {"/readyz", true},  {"/version", false}, {"/debug", false},
                  {"/v3", false},     {"/v3beta", false}};

static bool
is_below(struct t4_slice path, const char *prefix)
{
    size_t n = strlen(prefix);

    return slice_has_prefix(path, slice_str(prefix)) &&
           (path.len == n || path.data[n] == '/');
}

/* Returns the doors that have this path. */
static unsigned
doors_of(const struct http_options *o, struct t4_slice path, bool *is_etcds)
{
    *is_etcds = true;
    for (size_t i = 0; i < sizeof etcd_paths / sizeof etcd_paths[0]; i++)
        if (is_below(path, etcd_paths[i].path))
            return AT(o->has_http_addresses ? HTTP_DOOR_ALONE : HTTP_DOOR_BESIDE_GRPC) |
                   (etcd_paths[i].is_for_probes ? AT(HTTP_DOOR_PROBES) : 0);
    *is_etcds = false;
    /* These say no more than /health. */
    return is_below(path, "/healthz") ? ~0u : AT(HTTP_DOOR_BESIDE_GRPC);
}

bool
like_etcd_admits(struct exchange *x)
{
    const struct http_options *o = &x->loop->options;
    struct http_request *r = &x->request;
    enum http_door door = x->connection->door;
    const char *flag;
    struct buffer text = {0};
    unsigned doors;
    bool is_etcds;

    /* A hosted database's own address is none of etcd's. */
    if (!o->is_like_etcd || r->caller.peer->origin.listener != NULL)
        return true;
    doors = doors_of(o, r->path, &is_etcds);
    if ((doors & AT(door)) != 0)
        return door == HTTP_DOOR_PROBES || guard_admits_host_like_etcd(x, is_etcds);
    flag = (doors & AT(HTTP_DOOR_ALONE)) != 0 ? "client-http" : "client";
    buffer_printf(&text, "404 page not found; try an address of --listen-%s-urls\n",
                  flag);
    http_respond(r, MHD_HTTP_NOT_FOUND, HTTP_TEXT, &text);
    return false;
}

bool
like_etcd_admits_caller(struct exchange *x)
{
    const struct http_options *o = &x->loop->options;
    const struct http_request *r = &x->request;
    const struct peer *peer = r->caller.peer;

    if (!o->is_like_etcd || !peer->names_user || peer->origin.ca_owner != NULL ||
        peer->origin.listener != NULL ||
        !(is_below(r->path, "/v3") || is_below(r->path, "/v3beta")) ||
        !node_auth_is_enabled(service_node(r->service)))
        return true;
    exchange_refuse(x, MHD_HTTP_BAD_REQUEST,
                    "as in etcd, the gateway refuses a certificate with a common name; "
                    "use one without, and log in");
    return false;
}

void
like_etcd_hide_urls(const char *text, struct buffer *out)
{
    for (const char *mark; (mark = strstr(text, "://")) != NULL;) {
        const char *url = mark;

        while (url > text && isalnum((unsigned char)url[-1]))
            url--;
        buffer_append(out, text, (size_t)(url - text));
        buffer_append_text(out, "[URL]");
        text = mark + strcspn(mark, " ");
    }
    buffer_append(out, text, strlen(text) + 1);
}

/*
 * database.c - finds a request's database, and keeps it open until the request is freed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/http/http_int.h"
#include "fleet/hosts.h"
#include "fleet/select.h"

#define NO_NAME slice_str(".") /* fleet_select() refuses it */

/* --- selecting ---------------------------------------------------------------------- */

/* An empty header, or two that differ, must not end up at the server's own database. */
static struct t4_slice
selector_header(const struct http_request *r, const char *name)
{
    struct t4_slice found = {0};

    for (const struct http_field *h = r->headers; h < r->headers + r->n_headers; h++) {
        if (!slice_equal(h->name, slice_str(name)))
            continue;
        if (h->value.len == 0 || (found.len > 0 && !slice_equal(found, h->value)))
            return NO_NAME;
        found = h->value;
    }
    return found;
}

static void
read_selectors(const struct exchange *x, struct fleet_selectors *s)
{
    const struct http_request *r = &x->request;
    const char *host = http_header(r, "host"),
               *first = http_header(r, "x-forwarded-host");

    *s = (struct fleet_selectors){.database = selector_header(r, "t4-database"),
                                  .branch = selector_header(r, "t4-branch"),
                                  .path = x->path_selector};
    if (r->base[0] != '\0' && s->path.len == 0)
        s->path = NO_NAME;
    if (host != NULL && !x->loop->options.is_for_probes)
        s->host = slice_str(host);
    if (first != NULL && !x->loop->options.is_for_probes)
        s->first_host = slice_str(first);
}

/*
 * A browser reuses a connection for every host that the server's certificate covers, but the
 * TLS server name has already chosen a database.  Status 421 makes it connect again.
 */
static bool
is_misdirected(const struct exchange *x)
{
    const struct http_request *r = &x->request;
    const char *host = http_header(r, "host"),
               *tls_name = r->caller.peer->origin.server_name;
    char name[LABEL_BYTES];

    if (host == NULL || tls_name == NULL || x->loop->options.is_for_probes ||
        hosts_are_equal(slice_str(host), slice_str(tls_name)))
        return false;
    if (host_to_name(x->loop->options.set, slice_str(host), name))
        return r->use.error != ETCD_OK;
    /* Programs and proxies may select by the TLS server name alone. */
    return http_header(r, "sec-fetch-site") != NULL &&
           http_header(r, "x-forwarded-for") == NULL &&
           host_is_own(x->loop->options.set, slice_str(host)) &&
           host_to_name(x->loop->options.set, slice_str(tls_name), name);
}

static enum etcd_error
select_name(struct exchange *x, struct fleet *fleet, char name[FLEET_NAME_BYTES],
            struct failure_report *failure)
{
    struct fleet_selectors s;
    enum etcd_error error;

    read_selectors(x, &s);
    if (fleet == NULL) {
        name[0] = '\0';
        return s.database.len + s.branch.len + s.path.len > 0 ? ETCD_STOPPED : ETCD_OK;
    }
    s.is_for_server =
        x->mount.is_for_server != NULL && x->mount.is_for_server(&x->request);
    if (!x->loop->options.is_for_probes)
        return fleet_select_for(fleet, &x->request.caller, &s, name, failure);
    /* This address is the operator's: its certificates neither select nor name guests. */
    s.is_local = true;
    error = fleet_select(fleet, &s, name, failure);
    x->request.caller.is_gateway |= name[0] != '\0';
    return error;
}

/* --- entering ----------------------------------------------------------------------- */

static void
refuse(struct exchange *x)
{
    const struct fleet_use *u = &x->request.use;
    bool has_report = u->error == ETCD_FAILURE;
    unsigned status = MHD_HTTP_SERVICE_UNAVAILABLE;

    switch (has_report ? (int)u->failure->code : etcd_error_code(u->error)) {
    case CODE_INVALID_ARGUMENT:
    case CODE_FAILED_PRECONDITION: status = MHD_HTTP_BAD_REQUEST; break;
    case CODE_PERMISSION_DENIED: status = MHD_HTTP_FORBIDDEN; break;
    case CODE_NOT_FOUND: status = MHD_HTTP_NOT_FOUND; break;
    case CODE_RESOURCE_EXHAUSTED: status = MHD_HTTP_TOO_MANY_REQUESTS; break;
    default: break;
    }
    exchange_refuse(x, status, has_report ? u->failure->text : etcd_error_text(u->error));
}

static void
entered(struct http_request *r)
{
    struct exchange *x = exchange_of(r);

    r->service = r->use.service;
    if (r->use.error != ETCD_OK) {
        refuse(x);
        return;
    }
    if (r->use.database != NULL) {
        mutex_lock(&x->loop->lock);
        TAILQ_INSERT_TAIL(&x->loop->guests, x, guest_link);
        x->is_in_guests = true;
        mutex_unlock(&x->loop->lock);
    }
    exchange_handle(x);
}

/* On a thread of the fleet. */
static void
woken(struct fleet_use *u)
{
    exchange_notify(exchange_of(container_of(u, struct http_request, use)), entered);
}

void
exchange_enter(struct exchange *x)
{
    struct http_request *r = &x->request;
    struct failure_report failure;
    char name[FLEET_NAME_BYTES];
    enum http_need need;
    struct fleet *fleet;

    mutex_lock(&x->loop->lock);
    fleet = x->loop->fleet;
    mutex_unlock(&x->loop->lock);
    r->use.error = select_name(x, fleet, name, &failure);
    if (r->use.error == ETCD_OK && name[0] == '\0') {
        r->use.service = r->service;
        exchange_handle(x);
        return;
    }
    r->service = NULL;
    if (is_misdirected(x)) {
        exchange_refuse(
            x, MHD_HTTP_MISDIRECTED_REQUEST,
            "this connection's TLS server name is another host; open a new connection");
        return;
    }
    r->is_guest = true;
    r->use.failure = mem_alloc(sizeof failure);
    if (r->use.error == ETCD_FAILURE)
        *r->use.failure = failure;
    need = x->mount.need != NULL ? x->mount.need(r) : HTTP_WAKES;
    r->use.is_passive = need == HTTP_LOOKS;
    r->use.done = woken;
    r->use.peer = x->loop->options.is_for_probes ? NULL : r->caller.peer;
    if (r->use.error != ETCD_OK || need == HTTP_STATIC ||
        fleet_enter(fleet, name, &r->use) != FLEET_WAITS)
        entered(r);
}

/* --- closing ------------------------------------------------------------------------ */

void
http_loop_evict(struct http_loop *l, const struct fleet_database *d, bool is_overdue)
{
    mutex_lock(&l->lock);
    for (struct exchange *x = TAILQ_FIRST(&l->guests); x != NULL;
         x = TAILQ_NEXT(x, guest_link)) {
        if (x->request.use.database != d)
            continue;
        /* The first overdue call comes just after the last answers, which have yet to leave. */
        x->is_broken |= x->is_overdue;
        x->is_overdue = is_overdue;
        x->is_evicted = true;
        exchange_list(x);
    }
    mutex_unlock(&l->lock);
}

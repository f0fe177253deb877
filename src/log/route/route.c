/*
 * route.c - opens both stores of a route, and finds out which one counts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/units.h"
#include "log/route/route_int.h"
#include "plugin/object/redirect.h"
#include "plugin/plugin.h"

#define LOOK_NS (40 * MILLISECOND) /* during a freeze */
#define CATALOG_PATH "/catalog"

struct reading {
    struct route *route;
    struct route_side side;
    struct transit transit;
    struct t4_object_info version;
};

static void
arrive(struct route *r)
{
    mutex_lock(&r->lock);
    if (!r->has_moved)
        object_redirect(r->store, r->target);
    r->has_moved = true;
    condition_broadcast(&r->arrived);
    mutex_unlock(&r->lock);
}

struct route_side
route_side(struct route *r)
{
    struct route_side s;

    /* An idle tenant may not look before the old store is deleted. */
    if (r->catalog != NULL && route_side(r->catalog).is_new)
        arrive(r);
    mutex_lock(&r->lock);
    s.ops = object_table(r->store, &s.handle);
    s.is_new = r->has_moved;
    mutex_unlock(&r->lock);
    return s;
}

/* --- which store counts ------------------------------------------------------------- */

static t4_status
refuse_listed(void *, struct t4_slice key, const struct t4_object_info *)
{
    return slice_equal(key, slice_str(TRANSIT_KEY)) ? T4_E_UNAVAILABLE : T4_OK;
}

/* A 404 alone proves nothing (I8).  But no move freezes main before we have answered it. */
static t4_status
confirm_no_transit(struct reading *g, struct t4_call *call)
{
    t4_status status = T4_OK;

    if (!g->route->is_absent)
        status = g->side.ops->list(g->side.handle, call, slice_str(TRANSIT_KEY),
                                   slice_str(""), 1, refuse_listed, NULL);
    g->route->is_absent = status == T4_OK && g->route->catalog == NULL;
    return status;
}

static t4_status
read_transit(struct route *r, struct t4_call *call, struct reading *g)
{
    struct transit *t = &g->transit;
    struct buffer text = {0};
    t4_status status;

    *g = (struct reading){.route = r, .side = route_side(r)};
    if (g->side.is_new) {
        t->phase = TRANSIT_MOVED;
        return T4_OK;
    }
    status = route_fetch(g->side, call, slice_str(TRANSIT_KEY), &text, &g->version);
    if (status == T4_OK && (status = transit_decode(buffer_slice(&text), t)) != T4_OK)
        error_set(call->error, status, "it is damaged, or from a newer version of t4");
    buffer_free(&text);
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? confirm_no_transit(g, call) : status;
    r->is_absent = false;
    if (strcmp(t->to, r->to) != 0 && (t->phase != TRANSIT_OPEN || t->is_split))
        return error_set(call->error, T4_E_INVALID,
                         "the store moves to %s, not to --next-object-store", t->to);
    mutex_lock(&r->lock);
    if (t->counter != r->counter)
        r->seen_ns = env_now_ns(r->env);
    r->counter = t->counter;
    r->question = t->question;
    mutex_unlock(&r->lock);
    return T4_OK;
}

/* The move decides by a swap of the same version, so only one of us succeeds. */
static void
thaw(struct reading *g, struct t4_call *call)
{
    struct t4_put put = {sizeof put, T4_PUT_IF_MATCH, slice_str(TRANSIT_KEY),
                         .if_match = slice_of(g->version.tag, g->version.tag_length)};
    struct t4_object_info info = {.size = sizeof info};
    struct buffer text = {0};

    g->transit.counter++;
    g->transit.phase = TRANSIT_OPEN;
    transit_encode(&text, &g->transit);
    put.body = buffer_slice(&text);
    g->side.ops->put(g->side.handle, call, &put, &info);
    buffer_free(&text);
}

static t4_status
sit_out(struct reading *g, struct t4_call *call)
{
    struct route *r = g->route;
    bool is_over;

    mutex_lock(&r->lock);
    if (!r->has_moved)
        condition_wait_for(&r->arrived, &r->lock, LOOK_NS);
    is_over = (env_now_ns(r->env) - r->seen_ns) / MILLISECOND >= g->transit.patience_ms;
    mutex_unlock(&r->lock);
    if (is_over || g->transit.phase == TRANSIT_CLOSING)
        thaw(g, call);
    if (__atomic_load_n(call->cancelled, __ATOMIC_ACQUIRE) != 0)
        return T4_E_CANCELLED;
    return posix_now_ns() < call->deadline_ns
               ? T4_OK
               : error_set(call->error, T4_E_TIMEOUT, "the store is being moved");
}

/* Until the decision, the lack of `cluster` keeps servers from starting on the target. */
static t4_status
complete_target(struct reading *g, struct t4_call *call)
{
    struct t4_put put = {sizeof put, T4_PUT_IF_ABSENT, .key = slice_str(CLUSTER_KEY)};
    struct t4_object_info info;
    struct t4_store *handle;
    const struct t4_object_ops *ops = object_table(g->route->target, &handle);
    struct buffer text = {0};
    t4_status status = route_fetch(g->side, call, put.key, &text, &info);

    put.body = buffer_slice(&text);
    if (status == T4_OK)
        status = ops->put(handle, call, &put, &info);
    buffer_free(&text);
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

/* A tenant follows its catalog, unless it is frozen or has moved by itself. */
static t4_status
read_phase(struct route *r, struct t4_call *call, struct reading *g)
{
    t4_status status = read_transit(r->catalog != NULL ? r->catalog : r, call, g);
    struct reading own;

    if (status != T4_OK || r->catalog == NULL || !g->transit.is_split ||
        g->transit.phase == TRANSIT_MOVED)
        return status;
    status = read_transit(r, call, &own);
    if (own.transit.phase != TRANSIT_OPEN)
        *g = own;
    return status;
}

t4_status
route_confirm(struct route *r, struct t4_call *call, bool has_written, bool *has_moved)
{
    struct error why = {0};
    struct t4_call own = {.error = &why,
                          .deadline_ns = posix_now_ns() + call->renewal_ns,
                          .cancelled = call->cancelled,
                          .counts = call->counts};
    struct reading g;
    t4_status status;

    while ((status = read_phase(r, &own, &g)) == T4_OK &&
           (g.transit.phase == TRANSIT_FROZEN ||
            (g.transit.phase == TRANSIT_CLOSING && has_written && g.route != r)))
        if ((status = sit_out(&g, &own)) != T4_OK)
            break;
    *has_moved = status == T4_OK && g.transit.phase == TRANSIT_MOVED;
    if (*has_moved && !g.side.is_new && g.route->catalog == NULL)
        status = complete_target(&g, &own);
    if (status != T4_OK)
        return error_set(
            call->error,
            status == T4_E_CANCELLED || status == T4_E_DENIED ? status : T4_E_UNAVAILABLE,
            TRANSIT_KEY ": %s",
            why.message[0] != '\0' ? why.message : status_text(status));
    if (*has_moved) {
        arrive(g.route);
        arrive(r);
        error_clear(call->error);
        call->deadline_ns = posix_now_ns() + call->renewal_ns;
    }
    return T4_OK;
}

/* --- lifetime ----------------------------------------------------------------------- */

static struct route *
route_new(struct env *env, struct object_store *store, struct object_store *target)
{
    struct route *r = mem_zalloc(sizeof *r);

    r->env = env;
    r->store = store;
    r->source = object_direct(store);
    r->target = target;
    r->direct = object_direct(target);
    r->to = object_url_inner(object_url(r->direct));
    mutex_init(&r->lock);
    condition_init(&r->arrived);
    object_detour(store, &route_ops, (struct t4_store *)(void *)r);
    return r;
}

void
route_close(struct t4_store *route)
{
    struct route *r = (void *)route;

    object_close(r->source);
    object_close(r->direct);
    if (!r->has_moved)
        object_close(r->target);
    condition_destroy(&r->arrived);
    mutex_destroy(&r->lock);
    mem_free(r);
}

static const char *
join_url(struct buffer *out, struct t4_slice base, const char *path, const char *query)
{
    buffer_clear(out);
    buffer_printf(out, "%.*s%s%s%c", (int)base.len, (const char *)base.data, path, query,
                  '\0');
    return (const char *)out->data;
}

t4_status
route_open(struct object_store *store, const char *url, bool is_fleet,
           const struct object_options *options, struct error *error)
{
    /* A directory store creates only the last folder of its path. */
    static const char *const paths[] = {"", "/db", CATALOG_PATH};
    const char *query = url + strcspn(url, "?");
    struct t4_slice base = slice_of(url, (size_t)(query - url));
    struct object_store *target = NULL;
    struct buffer room = {0};
    t4_status status = T4_OK;

    while (base.len > 0 && url[base.len - 1] == '/')
        base.len--;
    for (size_t i = 0; i < (is_fleet ? 3u : 1u) && status == T4_OK; i++) {
        object_close(target);
        status =
            object_open(join_url(&room, base, paths[i], query), options, &target, error);
    }
    buffer_free(&room);
    if (status != T4_OK)
        return error_wrap(error, "--next-object-store");
    route_new(options->env, store, target);
    return T4_OK;
}

static struct t4_slice
fleet_of(const char *catalog_url)
{
    return slice_of(catalog_url, strlen(catalog_url) - strlen(CATALOG_PATH));
}

/* Returns the rest of the URL from a slash on, or NULL if it lies outside that fleet. */
static const char *
path_in_fleet(const char *url, const struct object_store *catalog)
{
    struct t4_slice fleet = fleet_of(object_url_inner(object_url(catalog)));

    url = object_url_inner(url);
    return slice_has_prefix(slice_str(url), fleet) && url[fleet.len] == '/'
               ? url + fleet.len
               : NULL;
}

t4_status
route_open_tenant(struct object_store *catalog, const char *url,
                  route_opener *open_beside, void *arg, struct object_store **out,
                  struct error *error)
{
    struct route *c = (void *)object_detour_of(catalog), *r;
    const char *path = c != NULL ? path_in_fleet(url, c->source) : NULL;
    struct object_store *target;
    struct buffer room = {0};
    t4_status status;

    *out = NULL;
    if (path == NULL)
        return open_beside(arg, catalog, url, out, error);
    status = open_beside(arg, c->target,
                         join_url(&room, fleet_of(object_url(c->direct)), path, ""),
                         &target, error);
    buffer_free(&room);
    if (status != T4_OK)
        return status;
    if (!route_side(c).is_new)
        status = open_beside(arg, catalog, url, out, error);
    if (route_side(c).is_new) { /* perhaps only since the line above */
        object_close(*out);
        *out = target;
        return T4_OK;
    }
    if (status != T4_OK) {
        object_close(target);
        return status;
    }
    r = route_new(c->env, *out, target);
    r->catalog = c;
    return T4_OK;
}

const char *
route_tenant_path(const struct object_store *catalog, const struct object_store *tenant)
{
    const struct route *c = (void *)object_detour_of(catalog);
    const char *url = object_url(tenant), *path;

    if (c == NULL)
        return NULL;
    path = path_in_fleet(url, c->source);
    return path != NULL ? path : path_in_fleet(url, c->direct);
}

bool
route_look(const struct object_store *store, struct route_view *out)
{
    struct route *r = (void *)object_detour_of(store);

    if (r == NULL)
        return false;
    mutex_lock(&r->lock);
    *out = (struct route_view){r->source, r->direct, r->question, r->has_moved};
    mutex_unlock(&r->lock);
    return true;
}

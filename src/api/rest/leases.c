/*
 * leases.c - grants, lists, renews and revokes leases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/rest/route.h"
#include "base/memory.h"
#include "data/lease/lease.h"
#include "pb/etcd/rpc.pb-c.h"

#define KEYS_IN_LIST 3u
/* Each lease of a page costs a request that returns all its keys. */
#define PAGE_LEASES 1000
#define PAGE_KEYS 100000u

typedef Etcdserverpb__LeaseTimeToLiveResponse Lease;

static void
set_times(json_t *o, int64_t id, int64_t ttl, int64_t left)
{
    rest_set_int(o, "id", id);
    rest_set_int(o, "ttl", ttl);
    rest_set_int(o, "left", left > 0 ? left : 0);
}

/* A lease that does not exist has no granted TTL. */
static const Lease *
look_up(struct rest_call *c, int64_t id)
{
    Etcdserverpb__LeaseTimeToLiveRequest q =
        ETCDSERVERPB__LEASE_TIME_TO_LIVE_REQUEST__INIT;

    q.id = id;
    q.keys = true;
    return rest_rpc(c, "/etcdserverpb.Lease/LeaseTimeToLive", &q.base,
                    &etcdserverpb__lease_time_to_live_response__descriptor);
}

static void
describe(json_t *o, const Lease *l, size_t max_keys)
{
    set_times(o, l->id, l->grantedttl, l->ttl);
    rest_set_int(o, "count", (int64_t)l->n_keys);
    for (size_t i = 0; i < l->base.n_unknown_fields; i++)
        if (l->base.unknown_fields[i].tag == LEASE_RESTS_FIELD)
            rest_set_bool(o, "rests", true);
    for (size_t i = 0; i < l->n_keys && i < max_keys; i++)
        rest_add_bytes(o, "keys", rest_from_pb(l->keys[i]));
}

static int
by_id(const void *a, const void *b)
{
    uint64_t x = (uint64_t)(*(Etcdserverpb__LeaseStatus *const *)a)->id;
    uint64_t y = (uint64_t)(*(Etcdserverpb__LeaseStatus *const *)b)->id;

    return (x > y) - (x < y);
}

static void
list_leases(struct rest_call *c)
{
    Etcdserverpb__LeaseLeasesRequest q = ETCDSERVERPB__LEASE_LEASES_REQUEST__INIT;
    Etcdserverpb__LeaseLeasesResponse *all;
    struct service_request r = {0};
    struct rest_page page;
    size_t i = 0, keys = 0;

    if (!rest_page(c, &page))
        return;
    /* The wire has no such fields, so a follower gets all leases from its leader. */
    r.node.lease.id = page.other;
    r.node.lease.limit = (uint32_t)rest_int(c->in, "limit") + 1;
    all = rest_rpc_with(c, &r, "/etcdserverpb.Lease/LeaseLeases", &q.base,
                        &etcdserverpb__lease_leases_response__descriptor);
    if (all == NULL || all->n_leases == 0)
        return;
    qsort(all->leases, all->n_leases, sizeof *all->leases, by_id);
    while (i < all->n_leases && (uint64_t)all->leases[i]->id < (uint64_t)page.other)
        i++;
    for (int64_t n = 0; i < all->n_leases; i++, n++) {
        const Lease *l;

        if (n == rest_int(c->in, "limit") || n == PAGE_LEASES || keys > PAGE_KEYS) {
            rest_set_next(c, (struct rest_page){.other = all->leases[i]->id});
            return;
        }
        if ((l = look_up(c, all->leases[i]->id)) == NULL)
            return;
        if (l->grantedttl > 0)
            describe(rest_add(c->out, "items"), l, KEYS_IN_LIST);
        keys += l->n_keys;
    }
}

static void
get_lease(struct rest_call *c)
{
    const Lease *l = look_up(c, rest_int(c->in, "id"));

    if (l != NULL && l->grantedttl > 0)
        describe(c->out, l, REST_LIMIT_MAX);
    else if (l != NULL)
        rest_fail_service(c, ETCD_LEASE_NOT_FOUND, NULL);
}

static void
grant_lease(struct rest_call *c)
{
    Etcdserverpb__LeaseGrantRequest q = ETCDSERVERPB__LEASE_GRANT_REQUEST__INIT;
    const Etcdserverpb__LeaseGrantResponse *m;

    q.id = rest_int(c->in, "id");
    q.ttl = rest_int(c->in, "ttl");
    m = rest_rpc(c, "/etcdserverpb.Lease/LeaseGrant", &q.base,
                 &etcdserverpb__lease_grant_response__descriptor);
    if (m == NULL)
        return;
    set_times(c->out, m->id, m->ttl, m->ttl);
    rest_header(c, "Location", "%s" REST_ROOT "/leases/%016" PRIx64, rest_base(c),
                (uint64_t)m->id);
}

struct renewal {
    struct service_request request;
    struct rest_call *call;
};

static void
renewed(struct service_request *r)
{
    struct rest_call *c = container_of(r, struct renewal, request)->call;
    const Etcdserverpb__LeaseKeepAliveResponse *m =
        rest_conclude(c, r)
            ? rest_unpack(c, &r->node.response,
                          &etcdserverpb__lease_keep_alive_response__descriptor)
            : NULL;

    if (m != NULL && m->ttl > 0)
        set_times(c->out, m->id, m->ttl, m->ttl);
    else if (m != NULL)
        rest_fail_service(c, ETCD_LEASE_NOT_FOUND, NULL);
    rest_finish(c);
}

/*
 * gRPC has this only as a stream.  The service can forward it without a message.  It keeps no
 * thread while it waits, or the next keepalive could not arrive.
 */
static void
renew_lease(struct rest_call *c)
{
    struct renewal *w = owned_add(c->memory, sizeof *w);

    *w = (struct renewal){{.op = SERVICE_LEASE_KEEPALIVE,
                           .node.lease.id = rest_int(c->in, "id"),
                           .done = renewed},
                          c};
    rest_submit_async(c, &w->request);
}

static void
revoke_lease(struct rest_call *c)
{
    Etcdserverpb__LeaseRevokeRequest q = ETCDSERVERPB__LEASE_REVOKE_REQUEST__INIT;

    q.id = rest_int(c->in, "id");
    rest_rpc(c, "/etcdserverpb.Lease/LeaseRevoke", &q.base,
             &etcdserverpb__lease_revoke_response__descriptor);
}

/* clang-format off */
static const struct rest_field id_field[] = {REQUIRED("id", ID, "The lease."), {0}};

static const struct rest_field time_fields[] = {
    INCLUDE(id_field),
    REQUIRED("ttl", INT, "The granted seconds."),
    REQUIRED("left", INT, "The seconds until it expires."),
    {0},
};

static const struct rest_field lease_fields[] = {
    INCLUDE(time_fields),
    OPTIONAL("rests", BOOL, "A branch has inherited it, so it does not expire until a client renews it."),
    REQUIRED("count", INT64, "The number of its keys."),
    REQUIRED("keys", BYTES, "Its first keys: 3 in a list, otherwise 10,000.", .list = true),
    {0},
};

const struct rest_route rest_lease_routes[] = {
    ROUTE(GET, "/leases", list_leases, "List leases",
          .doc = "Leases have no revisions, so each page shows the present.",
          .access = REST_RIGHTS, .params = rest_page_fields,
          .response = FIELDS(
              REQUIRED("items", OBJECT, "The leases, by id.",
                       .list = true, .of = lease_fields, .title = "Lease"),
              INCLUDE(rest_next_fields))),
    ROUTE(POST, "/leases", grant_lease, "Grant a lease",
          .access = REST_USER,
          .body = FIELDS(
              REQUIRED("ttl", INT, "Seconds. The server grants at least 2.",
                       .min = 1, .max = LEASE_TTL_MAX),
              OPTIONAL("id", ID, "Choose the id yourself to make a retry safe.")),
          .response = time_fields, .status = 201),
    ROUTE(GET, "/leases/{id}", get_lease, "Show a lease and its keys",
          .access = REST_RIGHTS, .params = id_field, .response = lease_fields),
    ROUTE(DELETE, "/leases/{id}", revoke_lease, "Revoke a lease and delete its keys",
          .access = REST_RIGHTS, .is_exempt = true, .params = id_field),
    ROUTE(POST, "/leases/{id}:keepalive", renew_lease, "Renew a lease",
          .access = REST_RIGHTS, .is_exempt = true,
          .params = id_field, .response = time_fields),
    {0},
};
/* clang-format on */

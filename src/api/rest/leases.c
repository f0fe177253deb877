/*
 * leases.c - grants, lists, renews and revokes leases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "api/grpc/grpc.h"
#include "api/rest/route.h"
#include "base/json_writer.h"
#include "base/memory.h"
#include "data/lease/lease.h"
#include "pb/etcd/rpc.pb-c.h"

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
describe(struct buffer *out, int64_t id, const Lease *l, size_t max_keys)
{
    uint64_t count = grpc_extra_number(&l->base, LEASE_COUNT_FIELD);
    size_t n = l->n_keys < max_keys ? l->n_keys : max_keys;
    struct t4_slice *keys = mem_alloc(n * sizeof *keys);

    jw_object(out, nullptr);
    rest_write_id(out, "id", id);
    jw_number(out, "ttl", l->grantedttl);
    jw_number(out, "left", l->ttl > 0 ? l->ttl : 0);
    if (grpc_extra_number(&l->base, LEASE_RESTS_FIELD))
        jw_bool(out, "rests", true);
    jw_u64(out, "count", count > 0 ? count : l->n_keys);
    for (size_t i = 0; i < n; i++)
        keys[i] = rest_from_pb(l->keys[i]);
    rest_write_keys(out, keys, n);
    jw_object_end(out);
    mem_free(keys);
}

static int
by_id(const void *a, const void *b)
{
    uint64_t x = (uint64_t)(*(Etcdserverpb__LeaseStatus *const *)a)->id;
    uint64_t y = (uint64_t)(*(Etcdserverpb__LeaseStatus *const *)b)->id;

    return (x > y) - (x < y);
}

static const Etcdserverpb__LeaseLeasesResponse *
ask_for_page(struct rest_call *c, int64_t first)
{
    Etcdserverpb__LeaseLeasesRequest q = ETCDSERVERPB__LEASE_LEASES_REQUEST__INIT;
    struct buffer id = {}, limit = {};
    const void *response;

    buffer_append_varint(&id, (uint64_t)first);
    buffer_append_varint(&limit, (uint64_t)rest_int(c->in, "limit"));
    q.base.n_unknown_fields = 2;
    q.base.unknown_fields = (ProtobufCMessageUnknownField[]){
        {LEASE_FIRST_FIELD, PROTOBUF_C_WIRE_TYPE_VARINT, id.len, id.data},
        {LEASE_LIMIT_FIELD, PROTOBUF_C_WIRE_TYPE_VARINT, limit.len, limit.data}};
    response = rest_rpc(c, "/etcdserverpb.Lease/LeaseLeases", &q.base,
                        &etcdserverpb__lease_leases_response__descriptor);
    buffer_free(&id);
    buffer_free(&limit);
    return response;
}

/* False: the status has no details. */
static bool
add_with_details(struct rest_call *c, const Etcdserverpb__LeaseStatus *s)
{
    const ProtobufCMessageUnknownField *f =
        grpc_extra_field(&s->base, LEASE_DETAILS_FIELD);
    const Lease *l = nullptr;

    if (f != nullptr)
        l = rest_unpack_part(
            c, reader_counted(&(struct byte_reader){f->data, f->data + f->len, false}),
            &etcdserverpb__lease_time_to_live_response__descriptor);
    if (l != nullptr)
        describe(&c->items, s->id, l, LEASE_PAGE_KEYS);
    return l != nullptr;
}

/* During an upgrade, the leader may send all ids in any order, without details. */
static void
list_leases(struct rest_call *c)
{
    const Etcdserverpb__LeaseLeasesResponse *m;
    struct rest_page page;
    size_t i = 0;

    if (!rest_page(c, &page) || (m = ask_for_page(c, page.other)) == nullptr)
        return;
    while (i < m->n_leases && add_with_details(c, m->leases[i]))
        i++;
    if (i == 0 && m->n_leases > 0) {
        qsort(m->leases, m->n_leases, sizeof *m->leases, by_id);
        while (i < m->n_leases && (uint64_t)m->leases[i]->id < (uint64_t)page.other)
            i++;
        for (int64_t n = 0, keys = 0; i < m->n_leases && n < rest_int(c->in, "limit") &&
                                      n < LEASE_PAGE_MAX && keys < REST_LIMIT_MAX;
             i++, n++) {
            const Lease *l = look_up(c, m->leases[i]->id);

            if (l == nullptr)
                return;
            if (l->grantedttl > 0)
                describe(&c->items, l->id, l, LEASE_PAGE_KEYS);
            keys += (int64_t)l->n_keys;
        }
    }
    if (i < m->n_leases)
        rest_set_next(c, (struct rest_page){.other = m->leases[i]->id});
}

static void
get_lease(struct rest_call *c)
{
    const Lease *l = look_up(c, rest_int(c->in, "id"));
    struct buffer json = {};

    if (l != NULL && l->grantedttl > 0) {
        describe(&json, l->id, l, REST_LIMIT_MAX);
        rest_set_whole(c, &json);
    } else if (l != NULL) {
        rest_fail_service(c, ETCD_LEASE_NOT_FOUND, NULL);
    }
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

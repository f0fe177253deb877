/*
 * envelope.c - encodes forwarded requests and their responses.
 *
 *   request    1, id, timeout, flags, via, request id, origin name, token, client host,
 *              client port, common name, gRPC method, message,
 *              [idempotency key, digest], [traceparent], [uid of a unix socket],
 *              [sender, serial and term of a write's id]
 *   response   2, id, error (its row in etcd_errors.tbl), gRPC code, message or error text,
 *              [name of the limit behind the error, 0 (a share), 1 (a quota) or 2 (too large)],
 *              [enum failure_cause; without a limit, it follows an empty name and a 0]
 *   goodbye    3
 *   cancel     4, id
 *   node       5, and a ping that times this connection: see node_peer_ping()
 *
 * A request without a method is a ping, or with an id a cutoff.  A request with an id has the
 * kind 6, so that a version which would not log the id cannot run it.
 *
 * Numbers are varints, and strings have a varint length. Readers ignore further bytes and
 * unknown kinds, so a later version may add both.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/usage/usage.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "service/forward_int.h"

enum {
    HAS_CALLER = 1 << 0,
    HAS_TOKEN = 1 << 1,
    IS_GATEWAY = 1 << 2,
    USES_TLS = 1 << 3,
    NAMES_USER = 1 << 4,
    OBJECT_DURABLE = 1 << 5,
    NO_TRIGGERS = 1 << 6,
    DRY_RUN = 1 << 7,
    IS_IDEMPOTENT = 1 << 8,
    IS_TRACED = 1 << 9,
    HAS_UID = 1 << 10,
    FOR_GATEWAY = 1 << 11,
    FOR_REST = 1 << 12,
    HAS_ID = 1 << 13,
    MAY_WAIT =
        1 << 14, /* the follower understands a Wait, and keeps it from its client */
};

static void
write_chain(struct buffer *out, const struct chain *c)
{
    buffer_append_varint(out, c->length);
    chain_flatten(c, out);
}

/* --- requests without a client's message: keepalives, contests and the catalog ------ */

static const char *
own_method(enum service_op op)
{
    switch (op) {
    case SERVICE_TXN: return "/etcdserverpb.KV/Txn";
    case SERVICE_DELETE_RANGE: return "/etcdserverpb.KV/DeleteRange";
    case SERVICE_LEASE_GRANT: return "/etcdserverpb.Lease/LeaseGrant";
    case SERVICE_LEASE_KEEPALIVE: return "/etcdserverpb.Lease/LeaseKeepAlive";
    default: return NULL;
    }
}

/* These operations concern one key, and use no options. */
static void
encode_step_operation(struct chain *out, uint32_t field, const struct operation *o)
{
    struct chain request, choice;

    chain_init(&request);
    chain_init(&choice);
    if (o->kind == OPERATION_RANGE) {
        wire_bytes_field(&request, PB_RANGE_REQUEST_KEY, o->range.key);
        wire_message_field(&choice, PB_REQUEST_OP_REQUEST_RANGE, &request);
    } else if (o->kind == OPERATION_PUT) {
        wire_bytes_field(&request, PB_PUT_REQUEST_KEY, o->put.key);
        wire_bytes_field(&request, PB_PUT_REQUEST_VALUE, o->put.value);
        wire_varint_field(&request, PB_PUT_REQUEST_LEASE, (uint64_t)o->put.lease);
        wire_message_field(&choice, PB_REQUEST_OP_REQUEST_PUT, &request);
    } else {
        CHECK(o->kind == OPERATION_DELETE_RANGE);
        wire_bytes_field(&request, PB_DELETE_RANGE_REQUEST_KEY, o->delete_range.key);
        wire_message_field(&choice, PB_REQUEST_OP_REQUEST_DELETE_RANGE, &request);
    }
    wire_message_field(out, field, &choice);
}

static void
encode_compare(struct chain *out, const struct compare *c)
{
    static const uint32_t number_field[] = {[COMPARE_VERSION] = PB_COMPARE_VERSION,
                                            [COMPARE_CREATE] = PB_COMPARE_CREATE_REVISION,
                                            [COMPARE_MOD] = PB_COMPARE_MOD_REVISION,
                                            [COMPARE_LEASE] = PB_COMPARE_LEASE};
    struct chain compare;

    chain_init(&compare);
    wire_varint_field(&compare, PB_COMPARE_RESULT, (uint64_t)c->result);
    wire_varint_field(&compare, PB_COMPARE_TARGET, (uint64_t)c->target);
    wire_bytes_field(&compare, PB_COMPARE_KEY, c->key);
    if (c->target == COMPARE_VALUE)
        wire_bytes_field(&compare, PB_COMPARE_VALUE, c->value);
    else
        wire_varint_field(&compare, number_field[c->target], (uint64_t)c->number);
    wire_bytes_field(&compare, PB_COMPARE_RANGE_END, c->range_end);
    wire_message_field(out, PB_TXN_REQUEST_COMPARE, &compare);
}

void
service_encode_plain_txn(struct chain *out, const struct txn_request *txn)
{
    for (uint32_t i = 0; i < txn->n_compare; i++)
        encode_compare(out, &txn->compare[i]);
    for (uint32_t i = 0; i < txn->n_success; i++)
        encode_step_operation(out, PB_TXN_REQUEST_SUCCESS, &txn->success[i]);
    for (uint32_t i = 0; i < txn->n_failure; i++)
        encode_step_operation(out, PB_TXN_REQUEST_FAILURE, &txn->failure[i]);
}

static void
encode_own(const struct service_request *r, struct chain *out)
{
    if (r->op == SERVICE_TXN)
        service_encode_plain_txn(out, &r->node.txn);
    else if (r->op == SERVICE_DELETE_RANGE)
        wire_bytes_field(out, PB_DELETE_RANGE_REQUEST_KEY, r->node.delete_range.key);
    else if (r->op == SERVICE_LEASE_GRANT)
        wire_varint_field(out, PB_LEASE_GRANT_REQUEST_TTL,
                          (uint64_t)r->node.lease_grant.ttl);
    else
        wire_varint_field(out, PB_LEASE_KEEP_ALIVE_REQUEST_ID,
                          (uint64_t)r->node.lease.id);
}

/* --- requests ----------------------------------------------------------------------- */

bool
envelope_can_carry(const struct service_request *r)
{
    return r->encode != NULL || own_method(r->op) != NULL;
}

const char *
envelope_message(struct service_request *r, struct chain *out)
{
    if (r->encode != NULL)
        return r->encode(r, out);
    encode_own(r, out);
    return own_method(r->op);
}

static uint64_t
flags_of(const struct service_request *r)
{
    const struct caller *c = r->caller;
    uint64_t flags = (r->object_durable ? OBJECT_DURABLE : 0) |
                     (r->node.no_triggers ? NO_TRIGGERS : 0) |
                     (r->node.dry_run ? DRY_RUN : 0) | (r->route.has_id ? HAS_ID : 0) |
                     (r->node.trace != NULL ? IS_TRACED : 0) |
                     (r->op == SERVICE_SCRIPT && r->may_wait ? MAY_WAIT : 0) |
                     (r->node.idempotency != NULL ? IS_IDEMPOTENT : 0);

    if (c == NULL)
        return flags;
    return flags | HAS_CALLER | (c->token.data != NULL ? HAS_TOKEN : 0) |
           (c->is_gateway ? IS_GATEWAY : 0) |
           (c->form == FORM_GATEWAY ? FOR_GATEWAY : 0) |
           (c->form == FORM_REST ? FOR_REST : 0) | (c->peer->tls ? USES_TLS : 0) |
           (c->peer->names_user ? NAMES_USER : 0) | (c->peer->has_uid ? HAS_UID : 0);
}

static void
write_id(struct buffer *out, const struct write_id *id)
{
    buffer_append_varint(out, id->sender);
    buffer_append_varint(out, id->serial);
    buffer_append_varint(out, id->term);
}

void
envelope_write_request(struct buffer *out, struct service_request *r, uint64_t timeout_ns)
{
    static const struct peer no_peer = {.common_name = ""};
    static const struct caller no_caller = {.peer = &no_peer};
    const struct caller *caller = r->caller != NULL ? r->caller : &no_caller;
    const char *method;
    struct chain message;

    chain_init(&message);
    method = envelope_message(r, &message);
    buffer_reserve(out, 256 + caller->token.len + message.length);
    buffer_append_u8(out, r->route.has_id ? ENVELOPE_REQUEST_WITH_ID : ENVELOPE_REQUEST);
    buffer_append_varint(out, r->route.id);
    buffer_append_varint(out, timeout_ns);
    buffer_append_varint(out, flags_of(r));
    buffer_append_varint(out, r->node.origin.via);
    buffer_append_counted(out, r->node.origin.request_id);
    buffer_append_counted(out, r->caller == NULL ? r->node.origin.name : slice_str(""));
    buffer_append_counted(out, caller->token);
    buffer_append_counted(out, slice_str(caller->peer->host));
    buffer_append_counted(out, slice_str(caller->peer->port));
    buffer_append_counted(out, slice_str(caller->peer->common_name));
    buffer_append_counted(out, slice_str(method));
    write_chain(out, &message);
    if (r->node.idempotency != NULL) {
        buffer_append_counted(out, r->node.idempotency->key);
        buffer_append_counted(out, r->node.idempotency->digest);
    }
    if (r->node.trace != NULL) {
        char traceparent[TRACEPARENT_LENGTH + 1];

        trace_propagate(r->node.trace, traceparent);
        buffer_append_counted(out, slice_str(traceparent));
    }
    if (caller->peer->has_uid)
        buffer_append_varint(out, caller->peer->uid);
    if (r->route.has_id)
        write_id(out, &r->route.outcome.id);
    chain_free(&message);
}

void
envelope_write_ping(struct buffer *out, uint64_t id, const struct write_id *cutoff)
{
    static const uint8_t empty_fields[9]; /* from `via` to the message */

    buffer_append_u8(out, cutoff != NULL ? ENVELOPE_REQUEST_WITH_ID : ENVELOPE_REQUEST);
    buffer_append_varint(out, id);
    buffer_append_varint(out, 0);
    buffer_append_varint(out, cutoff != NULL ? HAS_ID : 0);
    buffer_append(out, empty_fields, sizeof empty_fields);
    if (cutoff != NULL)
        write_id(out, cutoff);
}

static struct peer *
read_peer(struct byte_reader *in, uint64_t flags)
{
    struct t4_slice host = reader_counted(in);
    struct t4_slice port = reader_counted(in);
    struct t4_slice name = reader_counted(in);
    struct peer *p = mem_zalloc(sizeof *p + name.len + 1);

    atomic_init(&p->references, 1);
    if (host.len > 0 && host.len < sizeof p->host)
        memcpy(p->host, host.data, host.len);
    if (port.len > 0 && port.len < sizeof p->port)
        memcpy(p->port, port.data, port.len);
    p->common_name = name.len > 0 ? memcpy(p + 1, name.data, name.len) : "";
    p->tls = (flags & USES_TLS) != 0;
    p->names_user = (flags & NAMES_USER) != 0;
    return p;
}

struct forwarded *
envelope_read_request(struct t4_slice bytes)
{
    struct forwarded *f = mem_zalloc(sizeof *f + bytes.len);
    struct byte_reader in =
        reader_of(slice_of(memcpy(f->bytes, bytes.data, bytes.len), bytes.len));
    struct t4_slice token;

    f->id = reader_varint(&in);
    f->timeout_ns = reader_varint(&in);
    f->flags = reader_varint(&in);
    f->origin.via = (uint8_t)reader_varint(&in);
    f->origin.request_id = reader_counted(&in);
    f->origin.name = reader_counted(&in);
    token = reader_counted(&in);
    if ((f->flags & HAS_TOKEN) != 0)
        f->caller.token = token.len > 0 ? token : slice_str("");
    f->caller.is_gateway = (f->flags & IS_GATEWAY) != 0;
    f->caller.form = (f->flags & FOR_REST) != 0      ? FORM_REST
                     : (f->flags & FOR_GATEWAY) != 0 ? FORM_GATEWAY
                                                     : FORM_PROTOBUF;
    f->caller.peer = f->peer = read_peer(&in, f->flags);
    f->method = reader_counted(&in);
    f->message = reader_counted(&in);
    if ((f->flags & IS_IDEMPOTENT) != 0) {
        f->idempotency.key = reader_counted(&in);
        f->idempotency.digest = reader_counted(&in);
    }
    if ((f->flags & IS_TRACED) != 0)
        f->traceparent = reader_counted(&in);
    f->peer->has_uid = (f->flags & HAS_UID) != 0;
    if (f->peer->has_uid)
        f->peer->uid = (uint32_t)reader_varint(&in);
    if ((f->flags & HAS_ID) != 0) {
        f->origin.id.sender = reader_varint(&in);
        f->origin.id.serial = reader_varint(&in);
        f->origin.id.term = reader_varint(&in);
        f->origin.id.is_cutoff = f->method.len == 0;
        in.bad |= f->origin.id.sender == 0;
    }
    if (!in.bad)
        return f;
    peer_unref(f->peer);
    mem_free(f);
    return NULL;
}

void
service_forwarded_prepare(const struct forwarded *f, struct service_request *r)
{
    r->is_forwarded = true;
    r->running = true; /* only the follower knows when the token was last used */
    r->caller = (f->flags & HAS_CALLER) != 0 ? &f->caller : NULL;
    r->deadline_ns =
        f->timeout_ns != 0 ? router_now(f->service->router) + f->timeout_ns : 0;
    r->object_durable = (f->flags & OBJECT_DURABLE) != 0;
    r->node.no_triggers = (f->flags & NO_TRIGGERS) != 0;
    r->node.dry_run = (f->flags & DRY_RUN) != 0;
    r->may_wait = (f->flags & MAY_WAIT) != 0;
    r->node.idempotency = (f->flags & IS_IDEMPOTENT) != 0 ? &f->idempotency : NULL;
    r->node.origin = f->origin;
}

/* --- responses ---------------------------------------------------------------------- */

/* Every error carries its code and text, in case the follower is too old to know it. */
enum { REFUSED_BY_SHARE, REFUSED_BY_QUOTA, REFUSED_TOO_LARGE };

void
envelope_write_response(struct buffer *out, uint64_t id,
                        const struct node_request *result)
{
    const struct failure_report *failure =
        result->error == ETCD_FAILURE ? result->failure : NULL;

    buffer_append_u8(out, ENVELOPE_RESPONSE);
    buffer_append_varint(out, id);
    buffer_append_varint(out, result->error);
    buffer_append_varint(out, failure != NULL ? failure->code
                                              : (uint64_t)etcd_error_code(result->error));
    if (result->error == ETCD_OK)
        write_chain(out, &result->response);
    else
        buffer_append_counted(out, slice_str(node_error_text(result)));
    if (result->error != ETCD_OK && result->refusal != NULL) {
        buffer_append_counted(out, slice_str(usage_pools[result->refusal->pool].name));
        buffer_append_varint(out, result->refusal == &budget_too_large ? REFUSED_TOO_LARGE
                                  : result->refusal->is_quota          ? REFUSED_BY_QUOTA
                                                              : REFUSED_BY_SHARE);
    } else if (failure != NULL) {
        buffer_append_counted(out, slice_str(""));
        buffer_append_varint(out, 0);
    }
    if (failure != NULL)
        buffer_append_varint(out, failure->cause);
}

/* NULL if the leader knows a pool that this version does not. */
static const struct usage_refusal *
read_refusal(struct byte_reader *in)
{
    struct t4_slice name = reader_counted(in);
    uint64_t reason = reader_varint(in);

    if (reason == REFUSED_TOO_LARGE)
        return &budget_too_large;
    for (int pool = 0; pool < USAGE_POOL_COUNT; pool++)
        if (slice_equal(name, slice_str(usage_pools[pool].name)))
            return usage_refusal_of((enum usage_pool)pool, reason == REFUSED_BY_QUOTA);
    return NULL;
}

static enum failure_cause
read_cause(struct byte_reader *in)
{
    uint64_t cause = reader_left(in) > 0 ? reader_varint(in) : CAUSE_OTHER;

    return cause < CAUSE_PUBLIC_COUNT ? (enum failure_cause)cause : CAUSE_OTHER;
}

bool
envelope_read_response(struct t4_slice bytes, struct envelope_response *out)
{
    struct byte_reader in = reader_of(bytes);

    out->id = reader_varint(&in);
    out->error = reader_varint(&in);
    out->code = reader_varint(&in);
    out->body = reader_counted(&in);
    out->refusal = reader_left(&in) > 0 ? read_refusal(&in) : NULL;
    out->cause = read_cause(&in);
    return !in.bad;
}

int64_t
envelope_take_body(struct chain *out, struct t4_slice body, uint64_t leader,
                   uint64_t self)
{
    struct byte_reader in = reader_of(body);
    struct response_header header = {0};
    struct wire_field first;

    if (!wire_next_field(&in, &first) || first.number != PB_HEADER ||
        first.bytes.len == 0 || !wire_read_header(first.bytes, &header) ||
        header.member_id != leader) {
        chain_append(out, body.data, body.len);
        return 0;
    }
    header.member_id = self;
    wire_header_field(out, PB_HEADER, &header);
    chain_append(out, in.next, reader_left(&in));
    return header.revision;
}

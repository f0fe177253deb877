/*
 * forward.c - encodes a call for the leader, and decodes the calls that followers forward.
 *
 * A forwarded request gets a struct call without a transport, so the usual handler can
 * decode it. The follower has already checked its metadata and counted it.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <grpc/support/time.h>

#include "api/grpc/grpc_int.h"
#include "base/memory.h"
#include "pb/etcd/rpc.pb-c.h"
#include "service/forward.h"

#define TIMEOUT_MAX_S 86400 /* a later deadline counts as none */

/* --- on the follower ---------------------------------------------------------------- */

struct chain_sink {
    ProtobufCBuffer base;
    struct chain *chain;
};

static void
append_packed(ProtobufCBuffer *b, size_t n, const uint8_t *bytes)
{
    chain_append(container_of(b, struct chain_sink, base)->chain, bytes, n);
}

static const char *
encode(struct service_request *r, struct chain *out)
{
    const struct call *c = container_of(r, struct call, request);
    const struct branch_message *branch = (const void *)c->message;
    struct chain_sink sink = {{append_packed}, out};

    if (c->method->handle == branch_call)
        chain_append(out, branch->bytes, branch->length);
    else
        protobuf_c_message_pack_to_buffer(c->message, &sink.base);
    return c->method->path;
}

void
forward_note_deadline(struct call *c)
{
    struct env *env = node_env(c->queue->api->node);
    gpr_timespec left;

    c->request.deadline_ns = 0;
    if (c->deadline.tv_sec == INT64_MAX)
        return;
    left = gpr_convert_clock_type(c->deadline, GPR_TIMESPAN);
    if (left.tv_sec < TIMEOUT_MAX_S)
        c->request.deadline_ns =
            env->boot_ns(env->state) +
            (left.tv_sec < 0
                 ? 0
                 : (uint64_t)left.tv_sec * GPR_NS_PER_SEC + (uint64_t)left.tv_nsec);
}

void
forward_prepare(struct call *c, const ProtobufCMessage *message)
{
    c->request.encode = encode;
    c->message = message;
    forward_note_deadline(c);
}

/* --- on the leader ------------------------------------------------------------------ */

void
forward_done(struct service_request *r)
{
    struct call *c = container_of(r, struct call, request);

    service_forwarded_done(c->forwarded, &r->node);
    arena_reset(&c->arena);
    mem_free(c);
}

void
forward_refuse(struct call *c, grpc_status_code code, struct t4_slice text)
{
    chain_init(&c->request.node.response);
    c->request.node.error = failure_set(c->request.node.failure, (enum failure_code)code,
                                        "%.*s", SLICE_ARGS(text));
    if (c->request.node.failure != NULL)
        c->request.node.failure->cause = c->cause;
    if (!c->is_direct)
        forward_done(&c->request);
}

/* A follower forwards each message of a keepalive stream separately. */
static const struct method *
find_method(struct t4_slice path)
{
    for (const struct method *m = methods; m < methods + n_methods; m++)
        if ((m->kind == NULL || m->kind == &keepalive_stream_kind) &&
            slice_equal(path, slice_str(m->path)))
            return m;
    return NULL;
}

void
grpc_api_serve_forwarded(struct grpc_api *api, struct forwarded *f)
{
    struct call *c = mem_alloc(sizeof *c);
    ProtobufCMessage *message;

    memset(c, 0, offsetof(struct call, failure));
    arena_init(&c->arena);
    c->queue = &api->queues[0]; /* handlers reach the API through it */
    c->forwarded = f;
    c->service = f->service;
    c->method = find_method(f->method);
    c->message_bytes = (uint32_t)f->message.len;
    c->request.node.failure = &c->failure;
    if (c->method != NULL)
        service_forwarded_trace(f, c->method->path);
    service_forwarded_prepare(f, &c->request);
    if (c->method == NULL) {
        call_refuse(c, GRPC_STATUS_UNIMPLEMENTED,
                    "t4: the leader does not have this method; upgrade it");
    } else if (decode_message(c->method, f->message, api->limits->set.max_txn_ops,
                              &c->arena, &message) != DECODE_OK) {
        call_fail(c, ETCD_TOO_MANY_OPS); /* the follower has higher limits */
    } else if (c->method->kind == &keepalive_stream_kind) {
        c->request.node.lease.id = ((Etcdserverpb__LeaseKeepAliveRequest *)message)->id;
        call_submit(c, SERVICE_LEASE_KEEPALIVE);
    } else {
        c->method->handle(c, message);
    }
}

/* --- calls from this process -------------------------------------------------------- */

void
grpc_call_direct(struct service *s, const char *method, const ProtobufCMessage *message,
                 struct service_request *r)
{
    struct call *c = mem_alloc(sizeof *c);

    memset(c, 0, offsetof(struct call, failure));
    arena_init(&c->arena);
    c->is_direct = true;
    c->method = find_method(slice_str(method));
    CHECK(c->method != NULL && c->method->kind == NULL &&
          c->method->handle != branch_call && c->method->type == message->descriptor);
    c->message = message;
    c->message_bytes = (uint32_t)protobuf_c_message_get_packed_size(message);
    c->request = *r;
    c->request.service = s;
    c->request.encode = encode;
    c->method->handle(c, message);
    r->node.error = c->request.node.error;
    r->node.refusal = c->request.node.refusal;
    chain_init(&r->node.response);
    chain_splice(&r->node.response, &c->request.node.response);
    arena_reset(&c->arena);
    mem_free(c);
}

/*
 * submit.c - passes a handler's requests to the service, in the caller's name.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc.h"
#include "api/rest/rest_int.h"
#include "base/memory.h"
#include "base/units.h"
#include "base/usage/usage.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"

#define JSON_SOURCE_MAX (32u << 20) /* the way to JSON takes several copies */
#define MEMORY_PATIENCE_NS (5 * SECOND)
#define ALLOCATIONS_PER_KEY 3u /* when a response is unpacked */

/* It never refuses: the service has done that where it could, before any write. */
bool
rest_hold_memory(struct rest_call *c, uint64_t memory)
{
    uint64_t capacity, patience = MEMORY_PATIENCE_NS;

    if (memory <= 4 * BUDGET_FREE_BYTES)
        return true;
    if (c->held == 0) {
        capacity = usage_limit(node_clients(service_node(c->service)), USAGE_WORK_MEMORY);
        c->account = service_account_of(c->service, &c->caller);
        budget_await(c->account, memory < capacity ? memory : capacity, &patience);
    }
    usage_force(c->account, USAGE_WORK_MEMORY, memory);
    c->held += memory;
    return usage_has_room(c->account, USAGE_WORK_MEMORY, memory);
}

bool
rest_hold(struct rest_call *c, uint64_t keys, uint64_t bytes)
{
    return rest_hold_memory(
        c, response_memory(service_response_cost(&c->caller), keys, bytes));
}

static void
prepare(struct rest_call *c, struct service_request *r, struct failure_report *failure)
{
    r->caller = &c->caller;
    r->object_durable |= c->object_durable;
    r->may_keep_thread = true;
    r->running |= c->http == NULL; /* a copy of a call may outlive its token */
    r->node.origin = c->origin;
    r->node.failure = failure;
}

bool
rest_conclude(struct rest_call *c, struct service_request *r)
{
    const struct failure_report *failure = r->node.failure;

    r->node.failure = NULL;
    if (r->node.error == ETCD_OK)
        return true;
    rest_fail_service(c, r->node.error, failure);
    if (r->node.refusal != NULL)
        rest_name_limit(c, r->node.refusal);
    return false;
}

bool
rest_submit(struct rest_call *c, struct service_request *r)
{
    struct failure_report failure;

    prepare(c, r, &failure);
    service_submit_and_wait(c->service, r);
    return rest_conclude(c, r);
}

void
rest_submit_async(struct rest_call *c, struct service_request *r)
{
    prepare(c, r, owned_add(c->memory, sizeof(struct failure_report)));
    rest_defer(c);
    service_submit(c->service, r);
}

/* Moves a response into a buffer, and notes its revision. */
static struct buffer
take_response(struct rest_call *c, struct chain *message)
{
    struct response_header header = {0};
    struct buffer bytes = {0};
    struct byte_reader in;
    struct wire_field f;

    chain_copy(message, buffer_reserve(&bytes, message->length + 1));
    bytes.len = message->length;
    chain_free(message);
    in = reader_of(buffer_slice(&bytes));
    while (wire_next_field(&in, &f))
        if (f.number == PB_HEADER && f.bytes.len > 0 &&
            wire_read_header(f.bytes, &header))
            c->revision = header.revision;
    return bytes;
}

static void *
decoded_or_fail(struct rest_call *c, void *decoded)
{
    if (decoded == NULL)
        rest_fail(c, PROBLEM_INTERNAL, "the leader sent a malformed response");
    return decoded;
}

struct unpacking {
    struct owned *memory;
    uint64_t allocations;
};

static void *
allocate(void *arg, size_t n)
{
    struct unpacking *u = arg;

    u->allocations++;
    return owned_add(u->memory, n);
}

static void
keep(void *memory, void *p)
{
    (void)memory;
    (void)p;
}

void *
rest_unpack_part(struct rest_call *c, struct t4_slice bytes,
                 const ProtobufCMessageDescriptor *type)
{
    struct unpacking u = {c->memory, 0};
    void *unpacked = protobuf_c_message_unpack(
        type, &(ProtobufCAllocator){allocate, keep, &u}, bytes.len, bytes.data);

    rest_hold(c, u.allocations / ALLOCATIONS_PER_KEY, 0);
    return decoded_or_fail(c, unpacked);
}

void *
rest_unpack(struct rest_call *c, struct chain *message,
            const ProtobufCMessageDescriptor *type)
{
    struct buffer bytes;
    void *unpacked;

    if (message->length > JSON_SOURCE_MAX && !c->has_written) {
        chain_free(message);
        rest_fail(
            c, PROBLEM_RESPONSE_TOO_LARGE,
            "the request ran, but its response exceeds %u MiB; read fewer keys at once",
            JSON_SOURCE_MAX >> 20);
        return NULL;
    }
    rest_hold(c, 0, message->length);
    bytes = take_response(c, message);
    unpacked = rest_unpack_part(c, buffer_slice(&bytes), type);
    buffer_free(&bytes);
    return unpacked;
}

void *
rest_rpc_with(struct rest_call *c, struct service_request *r, const char *method,
              const ProtobufCMessage *request, const ProtobufCMessageDescriptor *response)
{
    struct failure_report failure;

    prepare(c, r, &failure);
    r->may_keep_thread = false; /* long reads get no more CPUs here than through gRPC */
    grpc_call_direct(c->service, method, request, r);
    return rest_conclude(c, r) ? rest_unpack(c, &r->node.response, response) : NULL;
}

void *
rest_rpc(struct rest_call *c, const char *method, const ProtobufCMessage *request,
         const ProtobufCMessageDescriptor *response)
{
    return rest_rpc_with(c, &(struct service_request){0}, method, request, response);
}

/* --- the past and branches ---------------------------------------------------------- */

struct travel_call {
    struct service_request request;
    struct failure_report failure;
    struct buffer message;
    char method[64];
};

static const char *
encode_travel(struct service_request *r, struct chain *out)
{
    const struct travel_call *t = container_of(r, struct travel_call, request);

    chain_append(out, t->message.data, t->message.len);
    return t->method;
}

/* Here, unlike after a script's failure, these codes have a fixed meaning. */
static void
refine_problem(struct rest_call *c, const struct travel_request *q,
               enum failure_code code)
{
    enum rest_problem problem = PROBLEM_UNKNOWN_OUTCOME;
    struct response_header now;

    node_header(service_node(c->service), &now);
    if (code == CODE_OUT_OF_RANGE)
        problem = q->at.revision > now.revision || q->before.revision > now.revision ||
                          q->if_revision > now.revision
                      ? PROBLEM_FUTURE
                      : PROBLEM_COMPACTED;
    else if (code == CODE_RESOURCE_EXHAUSTED && c->problem != PROBLEM_TOO_LARGE)
        problem = PROBLEM_NO_SPACE; /* a retry would fail again */
    else if (code != CODE_UNKNOWN)
        return;
    rest_retype(c, problem);
}

t4_report *
rest_travel(struct rest_call *c, const struct travel_request *q)
{
    struct travel_call t = {
        .request = {.op = SERVICE_TRAVEL, .travel.request = q, .encode = encode_travel}};
    /* An operation in the background has a thread of its own. */
    struct usage_account *account =
        c->http != NULL ? service_account_of(c->service, &c->caller) : NULL;
    const struct usage_refusal *refusal = usage_charge(account, USAGE_REST_HISTORY, 1);
    t4_report *report = NULL;

    if (refusal != NULL) {
        rest_fail(c, PROBLEM_BUSY, "too many requests are waiting for the object store");
        rest_name_limit(c, refusal);
        return NULL;
    }
    snprintf(t.method, sizeof t.method, "/t4.v1.Branch/%s", travel_op_name(q->op));
    travel_request_encode(&t.message, q);
    t.request.bytes = (uint32_t)t.message.len;
    prepare(c, &t.request, &t.failure);
    service_submit_and_wait(c->service, &t.request);
    usage_release(account, USAGE_REST_HISTORY, 1);
    if (rest_conclude(c, &t.request)) {
        struct buffer bytes = take_response(c, &t.request.node.response);

        if (q->op != TRAVEL_READ) /* a scan of keys counts what it keeps */
            rest_hold(c, 0, bytes.len);
        report = decoded_or_fail(c, travel_report_decode(buffer_slice(&bytes)));
        buffer_free(&bytes);
    } else if (c->error == ETCD_FAILURE) {
        refine_problem(c, q, t.failure.code);
    }
    if (report != NULL && report->n_problems > 0 && q->op != TRAVEL_VERIFY &&
        !c->has_clock_warning && !c->is_answered) {
        c->has_clock_warning = true;
        rest_header(c, "T4-Clock-Warning", "%.*s", SLICE_ARGS(report->problems[0]));
    }
    buffer_free(&t.message);
    return report;
}

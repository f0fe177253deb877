/*
 * call.c - unary calls: request slots, checks and responses.
 *
 * A slot is a struct call that waits in the core for its method's next request. When one
 * arrives, we post the next slot, check and decode the message, and pass the call to the
 * method's handler. The handler answers at once or later, from any thread. The response
 * is one batch of operations, whose completion returns the call to the queue's spare
 * list.
 *
 * Entry points: call_post(), call_submit(), call_reply(), call_refuse*().
 *
 * Invariants
 *  (1) A call is answered exactly once. After that only its event touches it.
 *  (2) RECV_CLOSE_ON_SERVER is started exactly once: in the response's batch, or before
 *      it if the request must learn that its client has gone.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "api/grpc/grpc_int.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/prefetch.h"
#include "base/trace/trace.h"
#include "format/travel/content.h"

#define SPARE_MAX 512u /* calls kept per queue for the next burst */
/*
 * Responses up to SMALL_BYTES are not tracked individually while their total stays below
 * 1/SMALL_PART of the limit.
 */
#define SMALL_BYTES 65536u
#define SMALL_PART 8u

static void on_requested(struct tag *tag, bool ok);
static void on_entered(struct tag *tag, bool ok);
static void on_woken(struct fleet_use *u);
static void on_answered(struct tag *tag, bool ok);
static void on_closed(struct tag *tag, bool ok);
static void read_go(struct answer *a, enum etcd_error refused);

/* --- slots ------------------------------------------------------------------------------ */

static struct call *
call_new(struct queue *q)
{
    struct call *c = q->spare;

    if (c != NULL) {
        q->spare = c->next;
        q->n_spare--;
        prefetch(q->spare, offsetof(struct call, failure));
        return c;
    }
    c = mem_alloc(sizeof *c);
    c->cause = CAUSE_OTHER;
    c->requested.run = on_requested;
    c->entered.run = on_entered;
    c->to = (struct destination){.use = {.failure = &c->failure, .done = on_woken}};
    c->answered.run = on_answered;
    c->closed.run = on_closed;
    c->queue = q;
    c->forwarded = NULL;
    c->is_direct = false;
    c->request_memory = (struct usage_holding){0};
    c->answer.taker = NULL;
    c->answer.go = read_go;
    message_init(&c->out);
    arena_init(&c->arena);
    return c;
}

static void
call_free(struct call *c)
{
    struct queue *q = c->queue;

    q->transport->free_metadata(&c->metadata);
    if (q->n_spare < SPARE_MAX) {
        c->next = q->spare;
        q->spare = c;
        q->n_spare++;
    } else {
        mem_free(c);
    }
}

void
call_free_spares(struct queue *q)
{
    while (q->spare != NULL) {
        struct call *c = q->spare;

        q->spare = c->next;
        mem_free(c);
    }
    q->n_spare = 0;
}

void
call_post(struct queue *q, const struct method *method)
{
    struct call *c = call_new(q);
    grpc_call_error e;

    c->method = method;
    c->payload = NULL;
    c->core = NULL;
    c->metadata = (grpc_metadata_array){0};
    q->n_slots++;
    e = q->transport->request_registered_call(
        q->api->core, q->api->registered[method_index(method)], &c->core, &c->deadline,
        &c->metadata, &c->payload, q->core, q->core, &c->requested);
    if (e != GRPC_CALL_OK) { /* cannot happen with these arguments */
        LOG_ERROR("gRPC refused a request slot", "method", method->path, "reason",
                  grpc_call_error_to_string(e), NULL);
        call_free(c);
        queue_slot_gone(q);
    }
}

/* --- answers ------------------------------------------------------------------------------ */

/* Another thread may answer while the poller is still inside the service. */
static void
leave_database(struct call *c)
{
    if (atomic_fetch_sub(&c->n_using, 1) == 1)
        fleet_leave(&c->to.use);
}

/* Sends the status and, if it is OK, the message in c->out. */
static void
answer(struct call *c, grpc_status_code code, grpc_slice *details)
{
    /* The call may be finished and reused before start_batch() returns. */
    struct tag *tag = &c->answered;
    grpc_call *core = c->core;
    grpc_op ops[4], *o = ops;
    grpc_call_error e;

    if (c->forwarded != NULL || c->is_direct) { /* a handler refused it */
        CHECK(details != NULL);
        forward_refuse(
            c, code,
            slice_of(GRPC_SLICE_START_PTR(*details), GRPC_SLICE_LENGTH(*details)));
        return;
    }
    if (c->to.use.database != NULL)
        leave_database(c);
    memset(ops, 0, sizeof ops);
    (o++)->op = GRPC_OP_SEND_INITIAL_METADATA;
    if (code == GRPC_STATUS_OK) {
        o->op = GRPC_OP_SEND_MESSAGE;
        (o++)->data.send_message.send_message = &c->out;
    }
    o->op = GRPC_OP_SEND_STATUS_FROM_SERVER;
    o->data.send_status_from_server.status = code;
    if (code != GRPC_STATUS_OK && c->request.node.refusal != NULL)
        add_trailer(o, c->trailers, H2_LIMIT_TRAILER,
                    usage_pools[c->request.node.refusal->pool].name);
    if (code != GRPC_STATUS_OK && failure_cause_name(c->cause) != NULL)
        add_trailer(o, c->trailers, CAUSE_TRAILER, failure_cause_name(c->cause));
    (o++)->data.send_status_from_server.status_details = details;
    if (c->caller.has_gone == NULL) {
        o->op = GRPC_OP_RECV_CLOSE_ON_SERVER;
        (o++)->data.recv_close_on_server.cancelled = &c->cancelled;
    }
    c->cause = CAUSE_OTHER; /* for its next use */
    c->code = code;
    trace_step(c->caller.trace, TRACE_RESPOND);
    TAG_STARTS(tag);
    e = c->queue->transport->start_batch(core, ops, (size_t)(o - ops), tag, NULL);
    if (e != GRPC_CALL_OK) /* our bug: the call will hang, and so will shutdown */
        LOG_ERROR("gRPC refused an answer", "reason", grpc_call_error_to_string(e), NULL);
}

static struct usage_account *
account_of(const struct call *c)
{
    return c->request.node.account != NULL ? c->request.node.account
                                           : c->admission.account;
}

/* A response counts against the memory limit until the client has read it. */
static void
count_answer(struct call *c, struct chain *body)
{
    struct grpc_api *api = c->queue->api;
    uint64_t small = atomic_load_explicit(&api->small_bytes, memory_order_relaxed);

    c->out_bytes = body->length;
    if (c->answer.taker == NULL && c->out_bytes <= SMALL_BYTES &&
        small <= api->options.max_response_bytes / SMALL_PART) {
        atomic_fetch_add_explicit(&api->small_bytes, c->out_bytes, memory_order_relaxed);
        return;
    }
    if (c->answer.taker == NULL)
        c->answer.account = account_of(c);
    answers_add(c->queue, &c->answer, c->core, body);
}

/*
 * The leader does not know how much a follower's client has left unread, so the follower has
 * to drop what it cannot hold.
 */
static bool
is_too_much(struct call *c, const struct chain *body)
{
    const struct grpc_api *api = c->queue->api;

    if (body->length <= SMALL_BYTES || !api->forwards || c->answer.taker != NULL ||
        usage_held(account_of(c), USAGE_RESPONSE_MEMORY) <
            2 * api->options.max_response_bytes)
        return false;
    c->request.node.refusal = usage_refuse(account_of(c), USAGE_RESPONSE_MEMORY, false);
    return true;
}

void
call_reply(struct call *c, enum etcd_error error, struct chain *body)
{
    if (error == ETCD_OK && is_too_much(c, body))
        error =
            failure_set(&c->failure, CODE_RESOURCE_EXHAUSTED,
                        "t4: the request ran, but its response was dropped, because "
                        "you have too many unread responses (limit: response_memory)");
    if (error != ETCD_OK) { /* the service has counted it */
        bool dynamic = error == ETCD_FAILURE;
        int code = dynamic ? (int)c->failure.code : etcd_error_code(error);
        const char *text = error == ETCD_OVER_LIMIT ? node_error_text(&c->request.node)
                                                    : etcd_error_text(error);
        grpc_slice details = dynamic ? grpc_slice_from_copied_string(c->failure.text)
                                     : grpc_slice_from_static_string(text);

        if (c->caller.trace != NULL && !dynamic) /* a dynamic text may quote keys */
            c->caller.trace->error = etcd_error_text(error);
        if (dynamic)
            c->cause = c->failure.cause;
        chain_free(body);
        answer(c, (grpc_status_code)code, &details);
        grpc_slice_unref(details);
        return;
    }
    count_answer(c, body);
    c->out_in_arena = c->queue->transport->copies_messages && c->answer.taker == NULL &&
                      body->length <= (size_t)(c->arena.end - c->arena.next);
    if (c->out_in_arena)
        message_copy(&c->out, body, arena_alloc(&c->arena, body->length));
    else
        message_take(&c->out, body);
    answer(c, GRPC_STATUS_OK, NULL);
}

void
call_refuse(struct call *c, grpc_status_code code, const char *static_text)
{
    grpc_slice details = grpc_slice_from_static_string(static_text);

    metric_add(c->queue->api->metrics, METRIC_REQUESTS_FAILED, 1);
    answer(c, code, &details);
}

void
call_refuse_formatted(struct call *c, grpc_status_code code, const char *format, ...)
{
    char text[512];
    grpc_slice details;
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    details = grpc_slice_from_copied_string(text);
    metric_add(c->queue->api->metrics, METRIC_REQUESTS_FAILED, 1);
    answer(c, code, &details);
    grpc_slice_unref(details);
}

void
call_fail(struct call *c, enum etcd_error error)
{
    if (c->caller.trace != NULL)
        c->caller.trace->error = etcd_error_text(error);
    call_refuse(c, (grpc_status_code)etcd_error_code(error), etcd_error_text(error));
}

static void
end_event(struct call *c)
{
    struct queue *q = c->queue;

    if (--c->n_events > 0)
        return;
    if (!c->late)
        queue_served(q);
    count_handled(q, c->method, c->code, c->time);
    count(&counts_of(q, c->method)->sent, 1); /* errors count too, as in etcd */
    count(&q->sent_bytes, c->out_bytes);
    if (c->answer.taker != NULL)
        answers_taken(q->api, &c->answer);
    else if (c->out_bytes > 0)
        atomic_fetch_sub_explicit(&q->api->small_bytes, c->out_bytes,
                                  memory_order_relaxed);
    if (c->out_in_arena)
        message_forget(&c->out);
    else
        message_clear(&c->out);
    arena_reset(&c->arena);
    admission_end(&c->admission, USAGE_CALLS);
    if (c->request_memory.amount > 0)
        usage_hold(&c->request_memory, NULL, USAGE_REQUEST_MEMORY, 0);
    q->transport->call_unref(c->core);
    if (c->caller.trace != NULL)
        trace_end(c->caller.trace, c->code);
    caller_release(&c->caller);
    call_free(c);
    queue_call_gone(q);
}

static void
on_answered(struct tag *tag, bool ok)
{
    (void)ok; /* false: the client is gone */
    end_event(container_of(tag, struct call, answered));
}

/* Before the answer, this means a cancellation, a deadline or a lost connection. */
static void
on_closed(struct tag *tag, bool ok)
{
    struct call *c = container_of(tag, struct call, closed);

    (void)ok;
    c->is_closed = true;
    service_cancel_wait(&c->request);
    end_event(c);
}

static bool
has_gone(struct caller *caller)
{
    return container_of(caller, struct call, caller)->is_closed;
}

/* [poller] */
static void
watch_client(struct call *c)
{
    const grpc_op op = {.op = GRPC_OP_RECV_CLOSE_ON_SERVER,
                        .data.recv_close_on_server.cancelled = &c->cancelled};
    grpc_call_error e;

    forward_note_deadline(c);
    c->is_closed = false;
    c->request.wait_state = 0;
    c->caller.has_gone = has_gone;
    c->n_events++;
    TAG_STARTS(&c->closed);
    e = c->queue->transport->start_batch(c->core, &op, 1, &c->closed, NULL);
    CHECK(e == GRPC_CALL_OK);
}

/* --- the service ---------------------------------------------------------------------------- */

static void
on_done(struct service_request *r)
{
    call_reply(container_of(r, struct call, request), r->node.error, &r->node.response);
}

static void
run_read(struct job *job)
{
    struct call *c = container_of(job, struct call, job);
    struct grpc_api *api = c->queue->api;
    struct taker *reader = answers_reader(&c->answer);

    if (!answers_may_build(api, &c->answer))
        return;
    c->request.job.run(&c->request.job); /* this may answer and free the call */
    answers_read_over(api, reader);
}

/* Starts a long read once its response has room, or refuses it. */
static void
read_go(struct answer *a, enum etcd_error refused)
{
    struct call *c = container_of(a, struct call, answer);
    struct grpc_api *api = c->queue->api;
    struct taker *reader = answers_reader(a);

    if (refused == ETCD_OK) {
        c->job.run = run_read;
        workers_submit_for(node_workers(service_node(c->service)), &c->job,
                           c->request.node.account);
        return;
    }
    call_fail(c, refused);
    answers_read_over(api, reader);
}

static void
wait_for_room(struct service_request *r)
{
    struct call *c = container_of(r, struct call, request);
    enum etcd_error error = ETCD_TOO_MANY_REQUESTS;

    if (c->answer.taker == NULL)
        c->answer.account = account_of(c);
    /* The transport has stopped counting the request, and nothing else does for a read. */
    if (c->message_bytes > ARENA_FIRST && c->request_memory.amount == 0) {
        r->node.refusal =
            usage_check(account_of(c), USAGE_REQUEST_MEMORY, c->message_bytes);
        usage_hold(&c->request_memory, account_of(c), USAGE_REQUEST_MEMORY,
                   c->message_bytes);
    }
    if (r->node.refusal == NULL) {
        c->answer.service = c->service;
        error = answers_read(c->queue, &c->answer, c->core);
        if (error == ETCD_TOO_MANY_REQUESTS)
            r->node.refusal = usage_refusal_of(USAGE_WAITING_READS, false);
    }
    if (error != ETCD_OK)
        call_fail(c, error);
}

static __attribute__((noinline)) void
submit_waiting(struct call *c)
{
    if (c->queue == c->queue->api->gateway && !gateway_subscribe(c->core)) {
        call_fail(c, ETCD_TOO_MANY_REQUESTS);
        return;
    }
    watch_client(c);
    c->request.done = on_done;
    c->request.wait_for_room = wait_for_room;
    service_submit_waiting(c->service, &c->request);
}

void
call_submit(struct call *c, enum service_op op)
{
    c->request.op = op;
    c->request.bytes = c->message_bytes;
    if (c->is_direct) {
        service_submit_and_wait(c->request.service, &c->request);
        return;
    }
    if (c->forwarded == NULL &&
        (op == SERVICE_SCRIPT || c->queue->api->limits->call_prefix != NULL) &&
        service_wait_ms(c->service, &c->request) > 0) {
        submit_waiting(c);
        return;
    }
    if (c->forwarded == NULL && service_needs_caller(&c->request))
        watch_client(c);
    c->request.done = c->forwarded != NULL ? forward_done : on_done;
    c->request.wait_for_room = c->forwarded != NULL ? NULL : wait_for_room;
    service_submit(c->service, &c->request);
}

/* --- requests ------------------------------------------------------------------------------- */

static void
refuse_decoded(struct call *c, enum decode_result result)
{
    if (result == DECODE_MALFORMED) {
        call_refuse_formatted(c, GRPC_STATUS_INTERNAL,
                              "grpc: error unmarshalling request: malformed %s",
                              c->method->type->name);
        return;
    }
    if (c->method->schema != wire_schema_txn) {
        call_refuse_formatted(
            c, GRPC_STATUS_INTERNAL,
            "grpc: error unmarshalling request: more than %u fields in %s",
            FLAT_ITEMS_MAX, c->method->type->name);
        return;
    }
    call_fail(c, result == DECODE_TOO_DEEP ? ETCD_NESTING_TOO_DEEP : ETCD_TOO_MANY_OPS);
}

static bool
admit(struct call *c)
{
    const struct usage_refusal *refusal =
        admit_call(c->queue->api, c->service, &c->caller, &c->admission);

    if (refusal == NULL && answers_refuse(c->queue, c->core, c->admission.account))
        refusal = usage_refuse(c->admission.account, USAGE_RESPONSE_MEMORY, false);
    c->request.node.refusal = refusal;
    return refusal == NULL;
}

bool
call_has_switch(const struct call *c, const char *header)
{
    for (size_t i = 0; i < c->metadata.count; i++)
        if (grpc_slice_str_cmp(c->metadata.metadata[i].key, header) == 0)
            return grpc_slice_str_cmp(c->metadata.metadata[i].value, "1") == 0;
    return false;
}

/* Decodes and frees the payload. Returns false after refusing the call. */
static bool
take_message(struct call *c, ProtobufCMessage **message)
{
    const struct grpc_api *api = c->queue->api;
    enum decode_result result;
    size_t length, limit = (size_t)api->limits->set.max_bytes + RECEIVE_OVERHEAD;
    void *copy;

    if (c->payload == NULL) { /* half-closed without a message */
        call_refuse(c, GRPC_STATUS_UNKNOWN, "EOF");
        return false;
    }
    length = c->payload->data.raw.slice_buffer.length;
    if (length > limit && c->method->travel_op == TRAVEL_APPLY)
        limit = CONTENT_REQUEST_MAX;
    if (length > limit) {
        c->queue->transport->free_message(c->payload);
        call_refuse_formatted(c, GRPC_STATUS_RESOURCE_EXHAUSTED,
                              "grpc: received message larger than max (%zu vs. %zu)",
                              length, limit);
        return false;
    }
    count(&c->queue->received_bytes, length);
    c->message_bytes = (uint32_t)length;
    result = decode_message(c->method, message_bytes(c->payload, &copy),
                            api->limits->set.max_txn_ops, &c->arena, message);
    mem_free(copy);
    c->queue->transport->free_message(c->payload);
    if (result != DECODE_OK) {
        refuse_decoded(c, result);
        return false;
    }
    count(&counts_of(c->queue, c->method)->received, 1);
    return true;
}

/* `error` is the result of check_metadata(). */
static inline void
serve(struct call *c, enum etcd_error error)
{
    struct queue *q = c->queue;

    if (misses_leader(q, c->service, &c->metadata))
        error = ETCD_NO_LEADER;
    if (!admit(c))
        error = ETCD_TOO_MANY_REQUESTS;
    if (error != ETCD_OK) {
        call_fail(c, error);
        return;
    }
    if (q->api->forwards)
        forward_prepare(c, c->message);
    if (c->late)
        api_keep_late(q->api, c);
    else
        c->method->handle(c, c->message);
}

/* The call is freed by an event of this thread, so it outlasts this function. */
static void
on_entered(struct tag *tag, bool ok)
{
    struct call *c = container_of(tag, struct call, entered);
    struct fleet_use *use = &c->to.use;
    const struct log_sink *sink;

    (void)ok;
    if (c->request_memory.amount > 0)
        usage_hold(&c->request_memory, NULL, USAGE_REQUEST_MEMORY, 0);
    if (use->error == ETCD_FAILURE) {
        chain_init(&c->request.node.response);
        metric_add(c->queue->api->metrics, METRIC_REQUESTS_FAILED, 1);
        call_reply(c, use->error, &c->request.node.response);
    } else if (use->error != ETCD_OK) {
        call_fail(c, use->error);
    } else if (use->database == NULL) {
        serve(c, ETCD_OK);
    } else {
        c->service = use->service;
        c->n_using = 2;
        sink = log_set_sink(fleet_log_sink(use->database));
        serve(c, ETCD_OK);
        log_set_sink(sink);
        leave_database(c);
    }
    mem_free(c->to.probed);
    c->to.probed = NULL;
}

static void
on_woken(struct fleet_use *u)
{
    struct call *c = container_of(u, struct call, to.use);

    database_resume(c->queue, c->core, &c->entered);
}

/* The transport has stopped counting the request, which may have to wait. */
static __attribute__((noinline)) void
enter_database(struct call *c)
{
    struct usage_account *account = NULL;

    if (c->message_bytes > ARENA_FIRST) {
        account = usage_of_connection(c->queue->api->clients, c->caller.peer);
        c->request.node.refusal =
            usage_check(account, USAGE_REQUEST_MEMORY, c->message_bytes);
    }
    if (c->request.node.refusal != NULL)
        call_fail(c, ETCD_TOO_MANY_REQUESTS);
    else if (database_enter(c->queue, c->method, c->core, &c->metadata, &c->caller,
                            &c->to) != FLEET_WAITS)
        on_entered(&c->entered, true);
    else if (account != NULL)
        usage_hold(&c->request_memory, account, USAGE_REQUEST_MEMORY, c->message_bytes);
}

static void
on_requested(struct tag *tag, bool ok)
{
    struct call *c = container_of(tag, struct call, requested);
    struct queue *q = c->queue;
    ProtobufCMessage *message;
    enum etcd_error error;
    bool has_selector = false;

    if (!ok) { /* shutdown returns the slot unused */
        call_free(c);
        queue_slot_gone(q);
        return;
    }
    /* Post the next slot first: without one, requests pile up in the core. */
    call_post(q, c->method);
    q->n_calls++;
    queue_slot_gone(q);
    count(&counts_of(q, c->method)->started, 1);
    c->time = count_begun(q, c->method);
    c->n_events = 1;
    c->out_bytes = 0;
    c->out_in_arena = false;
    c->caller =
        (struct caller){.peer = q->transport->peer_of(c->core),
                        .form = q == q->api->gateway ? FORM_GATEWAY : FORM_PROTOBUF};
    if (q->api->limits->tracer != NULL)
        c->caller.trace = trace_call(q, c->method, &c->metadata);
    c->request.caller = &c->caller;
    c->request.running = c->request.is_forwarded = c->request.asks_leader = false;
    c->request.may_wait = false;
    c->request.node.failure = &c->failure;
    c->request.node.refusal = NULL;
    c->request.node.account = NULL;
    c->admission = (struct admission){0};
    c->request.node.idempotency = NULL;
    c->request.node.record = NULL;
    c->request.node.dry_run = c->request.node.as_expiry = false;
    /* Importers and mirrors send this header.  The service checks their permission. */
    c->request.node.no_triggers =
        c->method->write && call_has_switch(c, "t4-skip-triggers");
    c->request.object_durable = c->request.may_keep_thread = c->request.in_order = false;
    c->late = !queue_serves(q);
    if (!take_message(c, &message))
        return;
    error = check_metadata(&c->metadata, q, false, &c->request.object_durable,
                           &c->request.node.origin, &c->caller, &has_selector);
    c->message = message;
    c->service = q->api->service;
    if (may_select(q, has_selector, c->caller.peer) && error == ETCD_OK && !c->late)
        enter_database(c);
    else
        serve(c, error);
}

/*
 * stream.c - common code for streams: operations, orderly ending and lifetime.
 *
 * A half-close arrives as a receive without a message. So does a cancelled call or a lost
 * connection, followed by the close event with `cancelled` set. Sending a status is
 * allowed in all these cases, so every stream ends the same way.
 *
 * A send completes when HTTP/2 flow control accepts the message. That gives
 * back-pressure: a client that stops reading ties up only one message here.
 *
 * Entry points: stream_post(), stream_receive(), stream_send(), stream_finish(),
 * stream_fail(), stream_ref(), stream_unref().
 *
 * Invariants: see struct stream in grpc_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "api/grpc/grpc_int.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/trace/trace.h"

static void on_opened(struct tag *tag, bool ok);
static void on_received(struct tag *tag, bool ok);
static void on_sent(struct tag *tag, bool ok);
static void on_closed(struct tag *tag, bool ok);
static void on_finished(struct tag *tag, bool ok);

/* --- lifetime --------------------------------------------------------------------------- */

static void
slot_free(struct stream *s)
{
    grpc_metadata_array_destroy(&s->metadata);
    mutex_destroy(&s->lock);
    mem_free(s);
}

void
stream_post(struct queue *q, const struct method *method)
{
    struct stream *s = mem_zalloc(method->kind->size);
    grpc_call_error e;

    s->opened.run = on_opened;
    s->received.run = on_received;
    s->sent.run = on_sent;
    s->closed.run = on_closed;
    s->finished.run = on_finished;
    s->queue = q;
    s->method = method;
    grpc_metadata_array_init(&s->metadata);
    message_init(&s->out);
    arena_init(&s->arena);
    mutex_init(&s->lock);
    q->n_slots++;
    e = q->transport->request_registered_call(
        q->api->core, q->api->registered[method_index(method)], &s->core, &s->deadline,
        &s->metadata, NULL, q->core, q->core, &s->opened);
    if (e != GRPC_CALL_OK) { /* cannot happen with these arguments */
        LOG_ERROR("gRPC refused a request slot", "method", method->path, "reason",
                  grpc_call_error_to_string(e), NULL);
        slot_free(s);
        queue_slot_gone(q);
    }
}

void
stream_ref(struct stream *s)
{
    mutex_lock(&s->lock);
    s->references++;
    mutex_unlock(&s->lock);
}

bool
stream_try_ref(struct stream *s)
{
    bool alive;

    mutex_lock(&s->lock);
    alive = !s->released;
    s->references += alive;
    mutex_unlock(&s->lock);
    return alive;
}

static void
release(struct stream *s)
{
    if (s->started) {
        database_remove_stream(s->queue->api, s);
        s->method->kind->release(s);
    }
    fleet_leave(&s->to.use);
}

void
stream_unref(struct stream *s)
{
    struct grpc_api *api = s->queue->api;
    bool last;

    mutex_lock(&s->lock);
    if (!s->released && s->references == s->n_batches + 1 &&
        (s->finishing || s->n_batches == 0)) {
        s->released = true;
        mutex_unlock(&s->lock);
        release(s);
        mutex_lock(&s->lock);
    }
    last = --s->references == 0;
    mutex_unlock(&s->lock);
    if (!last)
        return;
    mem_free(s->to.use.failure);
    mem_free(s->to.probed);
    if (s->trace != NULL)
        trace_end(s->trace, s->code);
    admission_end(&s->admission, USAGE_STREAMS);
    caller_release(&s->caller);
    arena_reset(&s->arena);
    s->queue->transport->call_unref(s->core);
    api_remove_stream(api, s); /* frees s; the API may be freed right after */
}

/* --- operations ----------------------------------------------------------------------------- */

/* Starts a batch, which holds a reference until its event.  With the lock held. */
static bool
start(struct stream *s, const grpc_op *ops, size_t n, struct tag *tag)
{
    grpc_call_error e = s->queue->transport->start_batch(s->core, ops, n, tag, NULL);

    if (e != GRPC_CALL_OK) { /* our bug */
        LOG_ERROR("gRPC refused a stream's operation", "method", s->method->path,
                  "reason", grpc_call_error_to_string(e), NULL);
        return false;
    }
    s->references++;
    s->n_batches++;
    return true;
}

/* Sends the status when it is due.  With the lock held. */
static void
send_status(struct stream *s)
{
    grpc_op ops[2], *o = ops;
    grpc_slice details;

    if (!s->finishing || s->sending || s->status_sent)
        return;
    s->status_sent = true;
    memset(ops, 0, sizeof ops);
    if (!s->metadata_sent)
        (o++)->op = GRPC_OP_SEND_INITIAL_METADATA;
    details = grpc_slice_from_copied_string(s->text);
    o->op = GRPC_OP_SEND_STATUS_FROM_SERVER;
    o->data.send_status_from_server.status = s->code;
    if (s->refusal != NULL)
        add_trailer(o, &s->limit, H2_LIMIT_TRAILER, usage_pools[s->refusal->pool].name);
    (o++)->data.send_status_from_server.status_details = &details;
    start(s, ops, (size_t)(o - ops), &s->finished);
    grpc_slice_unref(details);
}

void
stream_receive(struct stream *s)
{
    grpc_op op;

    memset(&op, 0, sizeof op);
    op.op = GRPC_OP_RECV_MESSAGE;
    op.data.recv_message.recv_message = &s->in;
    mutex_lock(&s->lock);
    if (!s->finishing)
        start(s, &op, 1, &s->received);
    mutex_unlock(&s->lock);
}

bool
stream_send(struct stream *s, struct chain *message, bool more)
{
    grpc_op ops[2], *o = ops;

    memset(ops, 0, sizeof ops);
    mutex_lock(&s->lock);
    if (s->finishing) {
        mutex_unlock(&s->lock);
        chain_free(message);
        return false;
    }
    s->out_bytes = message->length;
    message_take(&s->out, message);
    /*
     * The hint lets the core buffer messages before it writes. The first message must not
     * have it: a batch with initial metadata completes only once it is written, so we
     * would wait forever.
     */
    if (!s->metadata_sent) {
        (o++)->op = GRPC_OP_SEND_INITIAL_METADATA;
        more = false;
    }
    s->metadata_sent = true;
    o->op = GRPC_OP_SEND_MESSAGE;
    o->flags = more ? GRPC_WRITE_BUFFER_HINT : 0;
    (o++)->data.send_message.send_message = &s->out;
    s->sending = start(s, ops, (size_t)(o - ops), &s->sent);
    mutex_unlock(&s->lock);
    return true;
}

void
stream_finish(struct stream *s, grpc_status_code code, const char *text)
{
    bool ends_kind = false;

    mutex_lock(&s->lock);
    if (!s->finishing) {
        ends_kind = s->started;
        s->finishing = true;
        s->code = code;
        s->text = text;
        send_status(s);
    }
    mutex_unlock(&s->lock);
    if (ends_kind)
        s->method->kind->end(s);
}

void
stream_no_request(struct stream *s)
{
    stream_finish(s, GRPC_STATUS_INTERNAL,
                  "cardinality violation: received no request message from "
                  "non-client-streaming RPC");
}

void
stream_fail(struct stream *s, enum etcd_error error)
{
    stream_finish(s, (grpc_status_code)etcd_error_code(error), etcd_error_text(error));
}

void
stream_refuse(struct stream *s, enum etcd_error error,
              const struct usage_refusal *refusal)
{
    mutex_lock(&s->lock);
    if (!s->finishing)
        s->refusal = refusal;
    mutex_unlock(&s->lock);
    stream_finish(s, (grpc_status_code)etcd_error_code(error),
                  error == ETCD_OVER_LIMIT && refusal != NULL ? refusal->text
                                                              : etcd_error_text(error));
}

/* --- events --------------------------------------------------------------------------------- */

/* The batch's reference becomes the handler's.  False: the kind is released. */
static bool
begin_event(struct stream *s)
{
    bool has_kind;

    mutex_lock(&s->lock);
    s->n_batches--;
    has_kind = !s->released;
    mutex_unlock(&s->lock);
    return has_kind;
}

/* The client may have left, and shutdown may end the stream at any moment. */
static void
start_kind(struct stream *s)
{
    bool has_ended;

    s->method->kind->start(s);
    mutex_lock(&s->lock);
    s->started = true;
    has_ended = s->finishing;
    mutex_unlock(&s->lock);
    database_add_stream(s->queue->api, s);
    if (has_ended)
        s->method->kind->end(s);
    else
        stream_receive(s);
}

/* `error` is the result of check_metadata(), or STOPPED. */
static void
serve(struct stream *s, enum etcd_error error)
{
    const struct stream_kind *kind = s->method->kind;
    const struct usage_refusal *refusal = admit_stream(
        s->service, &s->caller,
        kind == &keepalive_stream_kind || kind == &health_stream_kind, &s->admission);

    if (error == ETCD_STOPPED) { /* which would make gRPC clients retry in a loop */
        if (s->queue == s->queue->api->gateway)
            stream_fail(s, error);
    } else if (refusal != NULL) {
        stream_refuse(s, ETCD_TOO_MANY_REQUESTS, refusal);
    } else if (misses_leader(s->queue, s->service, &s->metadata)) {
        stream_fail(s, ETCD_NO_LEADER);
    } else if (error != ETCD_OK) {
        stream_fail(s, error);
    } else {
        start_kind(s);
    }
}

/* Releases the reference that on_opened() began with. */
static void
on_entered(struct tag *tag, bool ok)
{
    struct stream *s = container_of(tag, struct stream, entered);
    struct fleet_use *use = &s->to.use;

    (void)ok;
    if (use->error == ETCD_FAILURE) {
        stream_finish(s, (grpc_status_code)use->failure->code, use->failure->text);
    } else if (use->error != ETCD_OK) {
        stream_fail(s, use->error);
    } else {
        mem_free(use->failure);
        use->failure = NULL;
        s->service = use->service;
        serve(s, ETCD_OK);
    }
    stream_unref(s);
}

static void
on_woken(struct fleet_use *u)
{
    struct stream *s = container_of(u, struct stream, to.use);

    database_resume(s->queue, s->core, &s->entered);
}

/* Nothing is read while the stream waits, so its messages keep their order. */
static void
enter_database(struct stream *s)
{
    s->to.use.failure = mem_alloc(sizeof *s->to.use.failure);
    s->to.use.done = on_woken;
    s->entered.run = on_entered;
    if (database_enter(s->queue, s->method, s->core, &s->metadata, &s->caller, &s->to) !=
        FLEET_WAITS)
        on_entered(&s->entered, true);
}

static void
on_opened(struct tag *tag, bool ok)
{
    struct stream *s = container_of(tag, struct stream, opened);
    struct queue *q = s->queue;
    bool has_selector = false;
    enum etcd_error error;
    grpc_op op;

    if (!ok) { /* shutdown returns the slot unused */
        slot_free(s);
        queue_slot_gone(q);
        return;
    }
    stream_post(q, s->method);
    count(&counts_of(q, s->method)->started, 1);
    s->time = count_begun(q, s->method);
    s->caller = (struct caller){.peer = q->transport->peer_of(s->core)};
    if (q->api->limits->tracer != NULL)
        s->trace = trace_call(q, s->method, &s->metadata);
    if (s->method->kind != &keepalive_stream_kind) /* its requests overlap */
        s->caller.trace = s->trace;
    s->service = q->api->service;
    s->references = 1; /* held until the stream has started or failed */
    memset(&op, 0, sizeof op);
    op.op = GRPC_OP_RECV_CLOSE_ON_SERVER;
    op.data.recv_close_on_server.cancelled = &s->cancelled;
    mutex_lock(&s->lock);
    start(s, &op, 1, &s->closed);
    mutex_unlock(&s->lock);

    error =
        check_metadata(&s->metadata, q, strcmp(method_grpc_type(s->method), "unary") != 0,
                       &s->object_durable, &s->origin, &s->caller, &has_selector);
    if (api_add_stream(q->api, s) != ETCD_OK)
        error = ETCD_STOPPED;
    if (error == ETCD_OK && may_select(q, has_selector, s->caller.peer)) {
        enter_database(s);
    } else {
        serve(s, error);
        stream_unref(s);
    }
    queue_slot_gone(q); /* from here on the API counts the stream, not the queue */
}

/* Decodes a message and passes it to the stream's kind. Returns true to keep reading. */
static bool
handle_message(struct stream *s, grpc_byte_buffer *in)
{
    const struct service_options *o = s->queue->api->limits;
    size_t length = grpc_byte_buffer_length(in);
    size_t limit = (size_t)o->set.max_bytes + RECEIVE_OVERHEAD;
    ProtobufCMessage *m;
    enum decode_result result;
    void *copy;
    bool read_on;

    if (length > limit) {
        snprintf(s->own_text, sizeof s->own_text,
                 "grpc: received message larger than max (%zu vs. %zu)", length, limit);
        stream_finish(s, GRPC_STATUS_RESOURCE_EXHAUSTED, s->own_text);
        return false;
    }
    count(&s->queue->received_bytes, length);
    result = decode_message(s->method, message_bytes(in, &copy), o->set.max_txn_ops,
                            &s->arena, &m);
    mem_free(copy);
    if (result != DECODE_OK) {
        snprintf(s->own_text, sizeof s->own_text,
                 "grpc: error unmarshalling request: malformed %s",
                 s->method->type->name);
        stream_finish(s, GRPC_STATUS_INTERNAL, s->own_text);
        return false;
    }
    if (s->to.use.database == NULL) {
        read_on = s->method->kind->message(s, m);
    } else {
        const struct log_sink *sink = log_set_sink(fleet_log_sink(s->to.use.database));

        read_on = s->method->kind->message(s, m);
        log_set_sink(sink);
    }
    arena_reset(&s->arena);
    return read_on;
}

static void
on_received(struct tag *tag, bool ok)
{
    struct stream *s = container_of(tag, struct stream, received);
    grpc_byte_buffer *in = s->in; /* the kind may start the next receive by itself */
    bool has_kind = begin_event(s), read_on;

    (void)ok;
    s->in = NULL;
    count(&counts_of(s->queue, s->method)->received, 1); /* etcd counts EOF too */
    if (in != NULL) {
        read_on = has_kind && handle_message(s, in);
        grpc_byte_buffer_destroy(in);
        if (read_on)
            stream_receive(s);
    } else if (has_kind) {
        s->method->kind->half_closed(s);
    }
    stream_unref(s);
}

static void
on_sent(struct tag *tag, bool ok)
{
    struct stream *s = container_of(tag, struct stream, sent);
    bool over;

    mutex_lock(&s->lock);
    s->n_batches--; /* as in begin_event() */
    count(&counts_of(s->queue, s->method)->sent, 1);
    count(&s->queue->sent_bytes, s->out_bytes);
    message_clear(&s->out);
    s->sending = false;
    over = s->finishing;
    send_status(s);
    mutex_unlock(&s->lock);
    if (!ok)
        stream_finish(s, GRPC_STATUS_CANCELLED, "");
    else if (!over)
        s->method->kind->sent(s);
    stream_unref(s);
}

static void
on_closed(struct tag *tag, bool ok)
{
    struct stream *s = container_of(tag, struct stream, closed);

    (void)ok;
    begin_event(s);
    if (s->cancelled)
        stream_finish(s, GRPC_STATUS_CANCELLED, "");
    stream_unref(s);
}

static void
on_finished(struct tag *tag, bool ok)
{
    struct stream *s = container_of(tag, struct stream, finished);

    (void)ok; /* false: the client was gone already */
    begin_event(s);
    count_handled(s->queue, s->method, s->code, s->time);
    stream_unref(s);
}

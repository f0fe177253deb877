/*
 * gateway.c - etcd's JSON gateway: a transport that takes its calls from api/http.
 *
 * It has one queue of its own.  Other threads only add tasks to that queue, and its poller
 * does all the work.  So calls need no lock, and JSON delays neither gRPC nor probes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sys/queue.h>

#include <grpc/support/alloc.h>

#include "api/grpc/gateway_int.h"
#include "base/memory.h"

/* Where a method's handler wants its next call. */
struct slot {
    grpc_call **call;
    grpc_metadata_array *metadata;
    grpc_byte_buffer **payload; /* NULL for a stream */
    void *tag;
};

struct gateway_call {
    struct gateway *gateway;
    _Atomic uint32_t references; /* api/http, the handler and each task */
    struct peer *peer;
    struct http_request *http; /* NULL once we have ended it */
    struct gateway_request request;
    struct byte_reader unread; /* of request.messages */
    struct buffer json;        /* a single response waits here for its status */
    struct gateway_list list;
    bool is_streaming, is_closed;
    /* The tags of batches that wait for something, or NULL. */
    void *on_writable, *on_closed, *on_released;
    int *cancelled;
};

struct task {
    STAILQ_ENTRY(task) link;
    void (*run)(struct task *t); /* may be NULL */
    struct gateway_call *call;   /* may be NULL */
    void *tag;                   /* completes after run(), unless it is NULL by then */
    bool failed;
    /* The operations of a batch. */
    grpc_byte_buffer *send, **receive;
    int *cancelled;
    bool has_status;
    grpc_status_code code;
    grpc_slice details;
    struct h2_trailers trailers;
};
STAILQ_HEAD(tasks, task);

struct gateway {
    struct grpc_api *api;
    struct slot slots[METHODS_MAX]; /* [poller] */
    struct tag on_stop;
    struct mutex lock;
    struct condition changed;
    struct tasks tasks; /* [lock] */
    bool is_shut;       /* [lock] */
};

/* --- tasks -------------------------------------------------------------------------- */

static void
call_ref(grpc_call *call)
{
    atomic_fetch_add(&((struct gateway_call *)call)->references, 1);
}

static void
call_unref(grpc_call *call)
{
    struct gateway_call *c = (struct gateway_call *)call;

    if (atomic_fetch_sub(&c->references, 1) > 1)
        return;
    gateway_request_free(&c->request);
    buffer_free(&c->json);
    peer_unref(c->peer);
    mem_free(c);
}

static void
add_task(struct gateway *g, const struct task *task)
{
    struct task *t = mem_alloc(sizeof *t);

    *t = *task;
    if (t->call != NULL)
        call_ref((grpc_call *)t->call);
    mutex_lock(&g->lock);
    STAILQ_INSERT_TAIL(&g->tasks, t, link);
    condition_signal(&g->changed);
    mutex_unlock(&g->lock);
}

static void
schedule(struct gateway_call *c, void (*run)(struct task *t))
{
    add_task(c->gateway, &(struct task){.run = run, .call = c});
}

static void
postpone(struct task *t, void **waiting)
{
    *waiting = t->tag;
    t->tag = NULL;
}

static void
complete(struct gateway *g, void **waiting, bool ok)
{
    if (*waiting != NULL)
        add_task(g, &(struct task){.tag = *waiting, .failed = !ok});
    *waiting = NULL;
}

/* Returns NULL after the shutdown. */
static struct task *
wait_for_task(struct gateway *g)
{
    struct task *t;

    mutex_lock(&g->lock);
    while ((t = STAILQ_FIRST(&g->tasks)) == NULL && !g->is_shut)
        condition_wait(&g->changed, &g->lock);
    if (t != NULL)
        STAILQ_REMOVE_HEAD(&g->tasks, link);
    mutex_unlock(&g->lock);
    return t;
}

static grpc_event
queue_next(grpc_completion_queue *q, gpr_timespec deadline, void *reserved)
{
    grpc_event event = {.type = GRPC_OP_COMPLETE};

    (void)deadline;
    (void)reserved;
    while (event.tag == NULL) {
        struct task *t = wait_for_task((struct gateway *)q);

        if (t == NULL)
            return (grpc_event){.type = GRPC_QUEUE_SHUTDOWN};
        if (t->run != NULL)
            t->run(t);
        event.tag = t->tag;
        event.success = !t->failed;
        if (t->call != NULL)
            call_unref((grpc_call *)t->call);
        mem_free(t);
    }
    return event;
}

/* --- the handler's batches ---------------------------------------------------------- */

/* Returns NULL at the end of the body. */
static grpc_byte_buffer *
next_message(struct gateway_call *c)
{
    grpc_byte_buffer *message;
    struct t4_slice bytes;
    grpc_slice slice;

    if (c->request.messages.len == 0)
        return NULL;
    bytes = reader_counted(&c->unread);
    slice = grpc_slice_from_copied_buffer((const char *)bytes.data, bytes.len);
    message = grpc_raw_byte_buffer_create(&slice, 1);
    grpc_slice_unref(slice);
    if (reader_left(&c->unread) == 0)
        buffer_free(&c->request.messages);
    return message;
}

static void
send_message(struct task *t)
{
    struct gateway_call *c = t->call;

    if (t->has_status && t->code == GRPC_STATUS_OK &&
        gateway_is_long_list(&c->request, t->send) && gateway_subscribe((grpc_call *)c)) {
        gateway_list_begin(&c->list, c->http, t->send);
        return;
    }
    gateway_append_message(&c->json, &c->request, t->send);
    message_clear(t->send);
    if ((c->request.shape & MANY_RESPONSES) == 0)
        return;
    if (!c->is_streaming)
        http_stream_begin(c->http, 200, GATEWAY_JSON, NULL);
    c->is_streaming = true;
    t->failed = c->is_closed;
    /* Keepalives need not wait: their number is limited. */
    if (!http_stream_write(c->http, buffer_slice(&c->json)) && !c->is_closed &&
        (c->request.shape & LONG_LIVED) != 0)
        postpone(t, &c->on_writable);
    buffer_free(&c->json);
}

static void
send_status(struct task *t)
{
    struct gateway_call *c = t->call;
    struct t4_slice text =
        slice_of(GRPC_SLICE_START_PTR(t->details), GRPC_SLICE_LENGTH(t->details));

    if (t->code == GRPC_STATUS_CANCELLED && c->is_closed) {
        bool stopping = http_is_stopping(c->http);

        t->code = stopping ? GRPC_STATUS_UNAVAILABLE : GRPC_STATUS_CANCELLED;
        text = slice_str(stopping ? etcd_error_text(ETCD_STOPPED) : "context canceled");
    }
    if (c->list.http != nullptr) {
        gateway_list_continue(&c->list, c->is_closed);
    } else if (c->is_streaming) {
        if (t->code != GRPC_STATUS_OK)
            gateway_append_error(&c->json, true, t->code, text);
        http_stream_write(c->http, buffer_slice(&c->json));
        http_stream_end(c->http);
    } else if (t->code == GRPC_STATUS_OK) {
        http_respond(c->http, 200, c->json.len > 0 ? GATEWAY_JSON : NULL, &c->json);
    } else {
        if (t->trailers.limit != NULL)
            http_add_header(c->http, "Grpc-Trailer-" H2_LIMIT_TRAILER, "%s",
                            t->trailers.limit);
        if (t->trailers.cause != NULL)
            http_add_header(c->http, "Grpc-Trailer-" H2_CAUSE_TRAILER, "%s",
                            t->trailers.cause);
        gateway_respond_error(c->http, (c->request.shape & MANY_RESPONSES) != 0, t->code,
                              text);
    }
    c->http = NULL;
    grpc_slice_unref(t->details);
    complete(c->gateway, &c->on_closed, true);
    postpone(t, &c->on_released); /* the response counts until the client has it */
}

static void
run_batch(struct task *t)
{
    struct gateway_call *c = t->call;

    if (t->receive != NULL)
        *t->receive = next_message(c);
    if (t->send != NULL)
        send_message(t);
    if (t->has_status)
        send_status(t);
    if (t->cancelled != NULL) {
        c->cancelled = t->cancelled;
        *c->cancelled = c->is_closed;
        if (c->http != NULL && !c->is_closed)
            postpone(t, &c->on_closed);
    }
}

static grpc_call_error
start_batch(grpc_call *call, const grpc_op *ops, size_t n, void *tag, void *reserved)
{
    struct task t = {.run = run_batch, .call = (struct gateway_call *)call, .tag = tag};

    (void)reserved;
    for (const grpc_op *o = ops; o < ops + n; o++) {
        if (o->op == GRPC_OP_SEND_MESSAGE) {
            t.send = o->data.send_message.send_message;
        } else if (o->op == GRPC_OP_RECV_MESSAGE) {
            t.receive = o->data.recv_message.recv_message;
        } else if (o->op == GRPC_OP_RECV_CLOSE_ON_SERVER) {
            t.cancelled = o->data.recv_close_on_server.cancelled;
        } else if (o->op == GRPC_OP_SEND_STATUS_FROM_SERVER) {
            const grpc_slice *details = o->data.send_status_from_server.status_details;

            t.has_status = true;
            t.trailers = h2_trailers_of(o);
            t.code = o->data.send_status_from_server.status;
            /* A shared slice is counted inside gRPC, where the thread sanitizer cannot see it. */
            t.details = details != NULL ? grpc_slice_copy(*details) : grpc_empty_slice();
        }
    }
    add_task(t.call->gateway, &t);
    return GRPC_CALL_OK;
}

/* --- what api/http reports: on_X() runs on its thread, and run_X() on the poller ---- */

static void
run_writable(struct task *t)
{
    gateway_list_continue(&t->call->list, false);
    complete(t->call->gateway, &t->call->on_writable, true);
}

static void
on_writable(struct http_request *r)
{
    schedule(r->state, run_writable);
}

static void
run_closed(struct task *t)
{
    struct gateway_call *c = t->call;

    c->is_closed = true;
    /* The client may still read: after a half-close, or while the server stops. */
    gateway_list_continue(&c->list, true);
    if (c->on_closed != NULL)
        *c->cancelled = true;
    complete(c->gateway, &c->on_closed, true);
    complete(c->gateway, &c->on_writable, false);
}

static void
on_closed(struct http_request *r)
{
    schedule(r->state, run_closed);
}

static void
run_released(struct task *t)
{
    t->tag = t->call->on_released;
}

static void
on_released(struct http_request *r)
{
    schedule(r->state, run_released);
    call_unref(r->state);
}

/* The handler posts the next slot before the next task runs, so one per method is enough. */
static void
fill_slot(struct task *t)
{
    struct gateway_call *c = t->call;
    struct gateway_request *q = &c->request;
    struct slot *slot = &c->gateway->slots[method_index(q->method)];

    CHECK(slot->tag != NULL);
    *slot->call = (grpc_call *)c;
    call_ref(*slot->call);
    if (q->n_metadata > 0) { /* the handler frees the array, and we free the slices */
        size_t bytes = q->n_metadata * sizeof *q->metadata;

        slot->metadata->metadata = memcpy(gpr_malloc(bytes), q->metadata, bytes);
        slot->metadata->count = slot->metadata->capacity = q->n_metadata;
    }
    if (q->messages.len > 0)
        c->unread = reader_of(buffer_slice(&q->messages));
    if (slot->payload != NULL)
        *slot->payload = next_message(c);
    t->tag = slot->tag;
    slot->tag = NULL;
}

bool
gateway_subscribe(grpc_call *call)
{
    static const struct http_events events = {.closed = on_closed,
                                              .writable = on_writable};

    return http_subscribe(((struct gateway_call *)call)->http, &events);
}

static void
run_request(struct task *t)
{
    struct gateway_call *c = t->call;

    if (!gateway_translate(c->http, &c->request))
        return;
    if (atomic_load(&c->gateway->api->stopping))
        gateway_refuse(c->http, 503, etcd_error_text(ETCD_STOPPED));
    else if ((c->request.shape & LONG_LIVED) != 0 && !gateway_subscribe((grpc_call *)c))
        gateway_refuse(c->http, 429, etcd_error_text(ETCD_TOO_MANY_REQUESTS));
    else
        fill_slot(t);
}

static void
on_request(struct http_request *r)
{
    struct gateway_call *c = mem_zalloc(sizeof *c);

    c->gateway = r->mount_arg;
    atomic_init(&c->references, 1);
    c->peer = peer_ref((struct peer *)(uintptr_t)r->caller.peer);
    c->http = r;
    r->state = c;
    r->release = on_released;
    schedule(c, run_request);
}

/* --- the rest of the transport ------------------------------------------------------ */

static grpc_call_error
request_call(grpc_server *server, void *method, grpc_call **call, gpr_timespec *deadline,
             grpc_metadata_array *metadata, grpc_byte_buffer **payload,
             grpc_completion_queue *bound, grpc_completion_queue *notified, void *tag)
{
    struct gateway *g = (struct gateway *)bound;
    uint32_t i = 0;

    (void)server;
    (void)notified;
    while (g->api->registered[i] != method)
        i++;
    *deadline = gpr_inf_future(GPR_CLOCK_MONOTONIC);
    g->slots[i] = (struct slot){call, metadata, payload, tag};
    return GRPC_CALL_OK;
}

static const struct peer *
peer_of(grpc_call *call)
{
    return ((struct gateway_call *)call)->peer;
}

void
gateway_enter(grpc_call *call, struct caller *caller, struct fleet_use *use)
{
    const struct http_request *r = ((struct gateway_call *)call)->http;

    caller->is_gateway |= r->caller.is_gateway;
    fleet_share(&r->use, use);
}

/* A connection has only one call at a time. */
static uint64_t
connection_of(grpc_call *call)
{
    return (uintptr_t)call;
}

/* api/http itself cuts the clients that do not read other responses. */
static void
run_drop(struct task *t)
{
    gateway_list_abort(&t->call->list);
}

static void
drop(grpc_call *call)
{
    schedule((struct gateway_call *)call, run_drop);
}

static void
queue_shutdown(grpc_completion_queue *q)
{
    struct gateway *g = (struct gateway *)q;

    mutex_lock(&g->lock);
    g->is_shut = true;
    condition_signal(&g->changed);
    mutex_unlock(&g->lock);
}

static void
queue_destroy(grpc_completion_queue *q)
{
    struct gateway *g = (struct gateway *)q;

    condition_destroy(&g->changed);
    mutex_destroy(&g->lock);
    mem_free(g);
}

static const struct transport transport = {
    .request_registered_call = request_call,
    .queue_next = queue_next,
    .start_batch = start_batch,
    .free_message = grpc_byte_buffer_destroy,
    .free_metadata = grpc_metadata_array_destroy,
    .call_ref = call_ref,
    .call_unref = call_unref,
    .connection_of = connection_of,
    .peer_of = peer_of,
    .drop = drop,
    .queue_shutdown = queue_shutdown,
    .queue_destroy = queue_destroy,
};

/* --- start and stop ----------------------------------------------------------------- */

static void
return_slots(struct tag *tag, bool ok)
{
    struct gateway *g = container_of(tag, struct gateway, on_stop);

    (void)ok;
    for (uint32_t i = 0; i < n_methods; i++)
        complete(g, &g->slots[i].tag, false);
}

void
gateway_begin(struct queue *q)
{
    struct gateway *g = mem_zalloc(sizeof *g);

    g->api = q->api;
    g->on_stop.run = return_slots;
    mutex_init(&g->lock);
    condition_init(&g->changed);
    STAILQ_INIT(&g->tasks);
    q->transport = &transport;
    q->core = (grpc_completion_queue *)g;
}

void
grpc_api_mount_gateway(struct grpc_api *api, struct http_server *http)
{
    /* Base64 adds a third, and field names add some more. */
    struct http_mount mount = {
        .prefix = "/v3",
        .max_body = 2 * ((size_t)api->limits->set.max_bytes + RECEIVE_OVERHEAD),
        .handle = on_request,
        .refuse = gateway_refuse,
        .arg = api->gateway->core};

    http_mount(http, &mount);
    mount.prefix = "/v3beta";
    http_mount(http, &mount);
}

void
gateway_stop(struct queue *q)
{
    struct gateway *g = (struct gateway *)q->core;

    add_task(g, &(struct task){.tag = &g->on_stop});
}

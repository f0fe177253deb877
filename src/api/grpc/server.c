/*
 * server.c - starts and stops the gRPC server and its polling threads.
 *
 * Each queue is a completion queue and the thread that polls it.  That thread owns the
 * queue's slots, spare calls and counters.  Any thread may start a response, and its event
 * returns to the call's queue.  api/h2 may lend a sleeping queue to another thread.
 *
 * README.md describes the order of a stop.  The queues shut down last, once every slot,
 * call and stream is gone.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>
#include <time.h>

#include <grpc/grpc_posix.h>
#include <grpc/grpc_security.h>
#include <grpc/support/log.h>

#include "api/grpc/grpc_int.h"
#include "api/http/http.h"
#include "base/env/allowance.h"
#include "base/env/env.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "node/cluster.h"

#define UNKNOWN_SLOTS 8
#define LAST_WORDS_NS (100 * MILLISECOND) /* for the status of streams */

/* The log, the engine, uploads and the kernel need most of the cores. */
uint32_t
grpc_api_threads(const struct grpc_settings *set)
{
    uint32_t cores;

    if (set->threads > 0)
        return (uint32_t)set->threads;
    cores = allowed_cores();
    return cores <= 4 ? 1 : cores / 3 < 2 ? 2 : cores / 3 > 8 ? 8 : cores / 3;
}

void
grpc_api_options_default(struct grpc_api_options *o)
{
    struct settings s;

    settings_default(&s);
    *o = (struct grpc_api_options){
        .set = s.grpc,
        .max_calls = 65536,
        .max_streams = 65536,
        .max_response_bytes = (uint64_t)1 << 30,
    };
}

/* --- connections ---------------------------------------------------------------------------- */

void
grpc_api_connect(struct grpc_api *api, int fd, const char *listener)
{
    api->transport->connect(api->core, fd, api->credentials, listener);
}

void
grpc_api_connect_tls(struct grpc_api *api, int fd, struct tls_session *session)
{
    h2_connect_tls(api->core, fd, session);
}

void
grpc_api_pass_http(struct grpc_api *api, struct http_server *http)
{
    struct h2_web web;

    http_over_h2(http, &web);
    if (api->transport == &h2_transport)
        h2_serve_web(api->core, &web);
}

/* --- queues --------------------------------------------------------------------------------- */

void
queue_handle(void *event, bool ok)
{
    struct tag *tag = event;

    TAG_ARRIVED(tag);
    tag->run(tag, ok);
}

static void *
poll_main(void *arg)
{
    struct queue *q = arg;

    for (;;) {
        grpc_event e =
            q->transport->queue_next(q->core, gpr_inf_future(GPR_CLOCK_REALTIME), NULL);

        if (e.type == GRPC_QUEUE_SHUTDOWN)
            return NULL;
        if (e.type == GRPC_OP_COMPLETE)
            queue_handle(e.tag, e.success != 0);
    }
}

static void
tell(struct queue *q, bool *what)
{
    mutex_lock(&q->api->lock);
    *what = true;
    condition_broadcast(&q->api->changed);
    mutex_unlock(&q->api->lock);
}

void
queue_slot_gone(struct queue *q)
{
    if (--q->n_slots > 0)
        return;
    tell(q, &q->drained);
    if (q->n_calls == 0)
        tell(q, &q->idle);
}

void
queue_call_gone(struct queue *q)
{
    if (--q->n_calls == 0 && q->n_slots == 0)
        tell(q, &q->idle);
}

/*
 * Increments, then reads `stopping`.  A stop does the reverse, so at least one of them
 * sees the other.
 */
bool
queue_serves(struct queue *q)
{
    atomic_fetch_add(&q->n_serving, 1);
    if (!atomic_load(&q->api->stopping))
        return true;
    queue_served(q);
    return false;
}

void
queue_served(struct queue *q)
{
    if (atomic_fetch_sub(&q->n_serving, 1) > 1 || !atomic_load(&q->api->stopping))
        return;
    mutex_lock(&q->api->lock);
    condition_broadcast(&q->api->changed);
    mutex_unlock(&q->api->lock);
}

static void
post_slots(struct queue *q)
{
    bool is_gateway = q == q->api->gateway;

    for (uint32_t m = 0; m < n_methods; m++) {
        for (uint32_t i = 0; i < (is_gateway ? 1 : methods[m].slots); i++) {
            if (methods[m].kind != NULL)
                stream_post(q, &methods[m]);
            else
                call_post(q, &methods[m]);
        }
    }
    for (uint32_t i = 0; !is_gateway && i < UNKNOWN_SLOTS; i++)
        unknown_post(q);
}

/* --- streams -------------------------------------------------------------------------------- */

enum etcd_error
api_add_stream(struct grpc_api *api, struct stream *s)
{
    enum etcd_error error = ETCD_OK;

    mutex_lock(&api->lock);
    s->late = api->stopping;
    api->n_late += s->late;
    api->n_writes += !s->late && s->method->kind->is_write;
    if (s->late)
        error = ETCD_STOPPED;
    s->previous = NULL;
    s->next = api->streams;
    if (s->next != NULL)
        s->next->previous = s;
    api->streams = s;
    api->n_streams++;
    mutex_unlock(&api->lock);
    return error;
}

void
api_remove_stream(struct grpc_api *api, struct stream *s)
{
    mutex_lock(&api->lock);
    if (s->previous != NULL)
        s->previous->next = s->next;
    else
        api->streams = s->next;
    if (s->next != NULL)
        s->next->previous = s->previous;
    grpc_metadata_array_destroy(&s->metadata);
    mutex_destroy(&s->lock);
    api->n_late -= s->late;
    api->n_writes -= !s->late && s->method->kind->is_write;
    mem_free(s);
    if (--api->n_streams == api->n_late || (api->stopping && api->n_writes == 0))
        condition_broadcast(&api->changed);
    mutex_unlock(&api->lock);
}

/* Skips the streams that arrived during the stop. */
static void
end_streams(struct grpc_api *api)
{
    struct stream **found;
    uint32_t n = 0;

    mutex_lock(&api->lock);
    found = mem_alloc((api->n_streams + 1) * sizeof *found);
    for (struct stream *s = api->streams; s != NULL; s = s->next)
        if (!s->late && stream_try_ref(s))
            found[n++] = s;
    mutex_unlock(&api->lock);
    for (uint32_t i = 0; i < n; i++) {
        stream_fail(found[i], found[i]->method->kind->is_write ? ETCD_UNKNOWN_OUTCOME
                                                               : ETCD_STOPPED);
        stream_unref(found[i]);
    }
    mem_free(found);
}

/* --- start ---------------------------------------------------------------------------------- */

static void
on_shut(struct tag *tag, bool ok)
{
    struct grpc_api *api = container_of(tag, struct grpc_api, on_shut);

    (void)ok;
    mutex_lock(&api->lock);
    api->shut = true;
    condition_broadcast(&api->changed);
    mutex_unlock(&api->lock);
}

/* Frees what grpc_api_start() made.  The transport has shut down. */
static void
destroy(struct grpc_api *api)
{
    for (uint32_t i = 0; i < api->n_queues; i++) {
        api->queues[i].transport->queue_shutdown(api->queues[i].core);
        poll_main(&api->queues[i]); /* drains any remaining events */
        call_free_spares(&api->queues[i]);
    }
    api->transport->server_destroy(api->core);
    for (uint32_t i = 0; i < api->n_queues; i++)
        api->queues[i].transport->queue_destroy(api->queues[i].core);
    transport_end(api);
    answers_free(api);
    mem_free(api->queues);
    condition_destroy(&api->changed);
    mutex_destroy(&api->lock);
    mem_free(api);
}

struct grpc_api *
grpc_api_start(const struct grpc_api_options *o)
{
    struct grpc_api *api = mem_zalloc(sizeof *api);

    api->options = *o;
    api->service = o->service;
    api->fleet = o->fleet;
    api->limits = service_limits(o->service);
    api->node = service_node(o->service);
    api->clustered = node_is_clustered(api->node);
    api->forwards = service_forwards(api->service);
    api->metrics = node_metrics(api->node);
    api->clients = usage_server(node_usage(api->node));
    usage_set_limit(api->clients, USAGE_CALLS, o->max_calls);
    usage_set_limit(api->clients, USAGE_STREAMS, o->max_streams);
    usage_set_limit(api->clients, USAGE_REQUEST_MEMORY, o->set.memory_bytes / 2);
    api->on_shut.run = on_shut;
    mutex_init(&api->lock);
    condition_init(&api->changed);
    api->n_queues = grpc_api_threads(&o->set) + 1;
    api->queues = mem_zalloc(api->n_queues * sizeof *api->queues);
    transport_begin(api);
    for (uint32_t i = 0; i < api->n_queues; i++) {
        api->queues[i].api = api;
        memcpy(api->queues[i].versions[0].name, VERSION_OTHER, sizeof VERSION_OTHER);
        atomic_init(&api->queues[i].n_versions, 1);
    }
    api->gateway = &api->queues[api->n_queues - 1];
    gateway_begin(api->gateway);
    for (struct queue *q = api->queues; q < api->gateway; q++) {
        q->transport = api->transport;
        q->core = api->transport->queue_create(NULL);
        api->transport->register_queue(api->core, q->core, NULL);
    }
    for (uint32_t i = 0; i < n_methods; i++)
        api->registered[i] = api->transport->register_method(
            api->core, methods[i].path, NULL,
            methods[i].kind != NULL ? GRPC_SRM_PAYLOAD_NONE
                                    : GRPC_SRM_PAYLOAD_READ_INITIAL_BYTE_BUFFER,
            0);
    answers_start(api);
    if (!api->clustered)
        node_on_lead_change(api->node, grpc_api_health_changed, api);
    if (api->fleet != NULL)
        database_follow_fleet(api);
    api->transport->start(api->core);
    for (uint32_t i = 0; i < api->n_queues; i++) {
        struct queue *q = &api->queues[i];

        post_slots(q);
        thread_start(&q->thread, q == api->gateway ? "t4-gateway" : "t4-grpc", poll_main,
                     q);
    }
    return api;
}

/* --- stop ----------------------------------------------------------------------------------- */

static bool
drained(const struct grpc_api *api)
{
    for (uint32_t i = 0; i < api->n_queues; i++)
        if (!api->queues[i].drained)
            return false;
    return true;
}

static bool
calls_answered(const struct grpc_api *api)
{
    for (uint32_t i = 0; i < api->n_queues; i++)
        if (atomic_load(&api->queues[i].n_serving) > 0)
            return false;
    return api->n_writes == 0;
}

static bool
streams_ended(const struct grpc_api *api)
{
    return api->n_streams == api->n_late;
}

/* Returns false on timeout. */
static bool
wait_until(struct grpc_api *api, bool (*holds)(const struct grpc_api *api), uint64_t end)
{
    bool held;

    mutex_lock(&api->lock);
    for (uint64_t at = posix_now_ns(); !holds(api) && at < end; at = posix_now_ns())
        condition_wait_for(&api->changed, &api->lock, end - at);
    held = holds(api);
    mutex_unlock(&api->lock);
    return held;
}

static void
on_goaway(struct tag *tag, bool ok)
{
    struct grpc_api *api = container_of(tag, struct grpc_api, on_goaway);

    (void)ok;
    mutex_lock(&api->lock);
    api->n_accepting--;
    condition_broadcast(&api->changed);
    mutex_unlock(&api->lock);
}

static bool
goaway_sent(const struct grpc_api *api)
{
    return api->n_accepting == 0;
}

/* Calls that clients sent before they saw the GOAWAY are served as usual. */
static void
send_goaway(struct grpc_api *api, uint64_t end)
{
    if (api->transport->drain == NULL)
        return;
    api->on_goaway.run = on_goaway;
    api->n_accepting = api->n_queues - 1;
    for (struct queue *q = api->queues; q < api->gateway; q++)
        api->transport->drain(q->core, &api->on_goaway);
    wait_until(api, goaway_sent, end);
}

/*
 * Calls finish first, while watches and keepalives continue.  Even if the calls use up
 * the grace period, the streams get a moment to send their status.
 */
static void
end_waits(void *, const struct fleet_view *view)
{
    if (view->service != NULL)
        service_end_waits(view->service);
}

bool
grpc_api_drain(struct grpc_api *api, uint64_t grace_ns)
{
    uint64_t end = posix_now_ns() + grace_ns;
    bool answered;

    node_on_lead_change(api->node, NULL, NULL);
    send_goaway(api, end - grace_ns / 2);
    mutex_lock(&api->lock);
    atomic_store(&api->stopping, true);
    mutex_unlock(&api->lock);
    service_end_waits(api->service);
    if (api->fleet != NULL)
        fleet_list(api->fleet, end_waits, NULL);
    answered = wait_until(api, calls_answered, end);
    end_streams(api);
    if (end < posix_now_ns() + LAST_WORDS_NS)
        end = posix_now_ns() + LAST_WORDS_NS;
    return wait_until(api, streams_ended, end) && answered;
}

bool
grpc_api_hang_up(struct grpc_api *api, bool answered)
{
    if (api->transport->hang_up == NULL) {
        /*
         * The C core hides its stream ids, so our caller's GOAWAY disowns all streams.  nginx
         * discards a status that arrives together with that.
         */
        nanosleep(&(struct timespec){.tv_nsec = LAST_WORDS_NS}, NULL);
        return false;
    }
    api->transport->hang_up(api->core, answered);
    return true;
}

void
api_keep_late(struct grpc_api *api, struct call *c)
{
    bool cut;

    mutex_lock(&api->lock);
    cut = api->cut;
    if (!cut) {
        c->next = api->late;
        api->late = c;
    }
    mutex_unlock(&api->lock);
    if (cut)
        call_fail(c, ETCD_STOPPED);
}

/* The clients are gone, but only a response releases a call. */
static void
answer_late(struct grpc_api *api)
{
    struct call *c, *next;

    mutex_lock(&api->lock);
    api->cut = true;
    c = api->late;
    api->late = NULL;
    mutex_unlock(&api->lock);
    for (; c != NULL; c = next) {
        next = c->next;
        call_fail(c, ETCD_STOPPED);
    }
}

void
grpc_api_stop(struct grpc_api *api)
{
    api->transport->shutdown(api->core, api->queues[0].core, &api->on_shut);
    api->transport->cancel_all_calls(api->core);
    gateway_stop(api->gateway);
    answer_late(api);
    answers_stop(api);
    /* Handlers never block, so this wait is short. */
    mutex_lock(&api->lock);
    while (!drained(api))
        condition_wait(&api->changed, &api->lock);
    mutex_unlock(&api->lock);
}

static bool
quiet(const struct grpc_api *api)
{
    for (uint32_t i = 0; i < api->n_queues; i++)
        if (!api->queues[i].idle)
            return false;
    return api->shut && api->n_streams == 0;
}

void
grpc_api_free(struct grpc_api *api)
{
    mutex_lock(&api->lock);
    while (!quiet(api))
        condition_wait(&api->changed, &api->lock);
    mutex_unlock(&api->lock);
    for (uint32_t i = 0; i < api->n_queues; i++)
        api->queues[i].transport->queue_shutdown(api->queues[i].core);
    for (uint32_t i = 0; i < api->n_queues; i++)
        thread_join(&api->queues[i].thread);
    destroy(api);
}

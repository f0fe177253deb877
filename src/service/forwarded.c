/*
 * forwarded.c - serves the requests that followers forward.
 *
 * A request is never forwarded a second time. If this server does not lead, the follower
 * gets ETCD_NO_LEADER and tries again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/usage/usage.h"
#include "service/forward_int.h"

static void
count_down(struct router *t, uint32_t *n)
{
    mutex_lock(&t->lock);
    if (--*n == 0 && t->stopping)
        condition_broadcast(&t->changed);
    mutex_unlock(&t->lock);
}

void
service_forwarded_trace(struct forwarded *f, const char *method)
{
    struct tracer *tracer = f->service->options.tracer;

    if (tracer != NULL && f->traceparent.len > 0)
        f->caller.trace = trace_begin(tracer, f->traceparent, TRACE_PEER, method);
}

static void
end_trace(struct trace *t, const struct node_request *result)
{
    if (result->error == ETCD_FAILURE) { /* its text may quote keys */
        trace_end(t, result->failure->code);
        return;
    }
    if (result->error != ETCD_OK)
        t->error = etcd_error_text(result->error);
    trace_end(t, (uint32_t)etcd_error_code(result->error));
}

/* After a silence this long, the follower has told its client that the leader is lost. */
static bool
has_gone(struct caller *c)
{
    const struct forwarded *f = container_of(c, struct forwarded, caller);
    const struct router *t = f->service->router;

    return f->is_cancelled ||
           t->peers.silence_ms(t->peers.arg, f->from) >= HOLD_NS(t) / MILLISECOND;
}

void
forwarded_watch(struct router *t, struct service_request *r)
{
    struct forwarded *f;

    if (r->caller == NULL)
        return;
    f = container_of((uintptr_t)r->caller, struct forwarded, caller);
    f->caller.has_gone = has_gone;
    mutex_lock(&t->lock);
    f->next = t->watched;
    t->watched = f;
    mutex_unlock(&t->lock);
}

static void
unwatch(struct router *t, const struct forwarded *f)
{
    mutex_lock(&t->lock);
    list_remove(&t->watched, f, next);
    mutex_unlock(&t->lock);
}

void
forwarded_cancel(struct router *t, uint64_t from, const uint64_t *id)
{
    mutex_lock(&t->lock);
    for (struct forwarded *f = t->watched; f != NULL; f = f->next)
        if (f->from == from && (id == NULL || f->id == *id))
            f->is_cancelled = true;
    mutex_unlock(&t->lock);
}

void
service_forwarded_done(struct forwarded *f, struct node_request *result)
{
    struct router *t = f->service->router;
    struct buffer message = {0};

    if (f->caller.has_gone != NULL)
        unwatch(t, f);
    /* A full connection would be reset, and every client of that follower would suffer. */
    if (result->error == ETCD_OK && result->response.length > RELAYED_BYTES_ASSURED &&
        t->peers.unsent(t->peers.arg, f->from) > RELAYED_BYTES_ASSURED &&
        t->peers.unsent(t->peers.arg, f->from) + result->response.length >
            t->peers.backlog_bytes / 8 * 7) {
        result->error = ETCD_TIMEOUT;
        result->refusal = usage_refuse(result->account, USAGE_RESPONSE_MEMORY, false);
    }
    envelope_write_response(&message, f->id, result);
    chain_free(&result->response);
    if (f->caller.trace != NULL)
        end_trace(f->caller.trace, result);
    /* The follower must learn that a response is lost. */
    if (!t->peers.send(t->peers.arg, f->from, buffer_slice(&message)))
        t->peers.reset(t->peers.arg, f->from);
    buffer_free(&message);
    caller_release(&f->caller);
    peer_unref(f->peer);
    mem_free(f);
    count_down(t, &t->n_serving);
}

static void
answer_ping(struct forwarded *f)
{
    struct node_request result = {.error = ETCD_OK};

    chain_init(&result.response);
    service_forwarded_done(f, &result);
}

struct cutoff {
    struct node_request request;
    struct forwarded *forwarded;
};

static void
cutoff_done(struct node_request *r)
{
    struct cutoff *c = container_of(r, struct cutoff, request);

    service_forwarded_done(c->forwarded, r);
    mem_free(c);
}

static void
log_cutoff(struct forwarded *f)
{
    struct cutoff *c = mem_alloc(sizeof *c);

    *c = (struct cutoff){
        {.op = NODE_BARRIER, .origin = origin_of_task("cutoff"), .done = cutoff_done}, f};
    c->request.origin.id = f->origin.id;
    node_submit(f->service->node, &c->request);
}

bool
forwarded_serve(struct router *t, uint64_t from, struct t4_slice bytes)
{
    struct forwarded *f = envelope_read_request(bytes);
    bool stopping;

    if (f == NULL)
        return false;
    f->service = t->service;
    f->from = from;
    mutex_lock(&t->lock);
    stopping = t->stopping;
    t->n_serving += !stopping;
    t->n_submitting += !stopping;
    mutex_unlock(&t->lock);
    if (stopping) { /* the goodbye covers this request */
        peer_unref(f->peer);
        mem_free(f);
        return true;
    }
    if (f->method.len > 0)
        t->peers.serve(t->peers.arg, f);
    else if (f->origin.id.is_cutoff)
        log_cutoff(f);
    else
        answer_ping(f);
    count_down(t, &t->n_submitting);
    return true;
}

void
service_depart(struct service *s)
{
    const uint8_t goodbye = ENVELOPE_GOODBYE;
    struct router *t = s->router;
    struct server_list list;

    mutex_lock(&t->lock);
    ASSERT(t->stopping);
    while (t->n_serving > 0)
        condition_wait(&t->changed, &t->lock);
    mutex_unlock(&t->lock);
    roster_list(t->peers.roster, &list);
    for (uint32_t i = 0; i < list.n; i++)
        t->peers.send(t->peers.arg, list.server[i].id, slice_of(&goodbye, 1));
}

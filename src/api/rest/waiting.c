/*
 * waiting.c - calls a function that may wait, without keeping a worker.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/rest/rest_int.h"
#include "base/memory.h"
#include "pb/t4pb/script.pb-c.h"

/* It lives until the HTTP request is released, because closed() may come until then. */
struct waiting_request {
    struct service_request request;
    struct failure_report failure;
    struct rest_call *call;
    T4__V1__CallRequest message;
    void (*show)(struct rest_call *c, const void *response);
    struct job job;
};

static const char *
encode(struct service_request *r, struct chain *out)
{
    const struct waiting_request *w = container_of(r, struct waiting_request, request);
    uint8_t *bytes = mem_alloc(protobuf_c_message_get_packed_size(&w->message.base));

    chain_append(out, bytes, protobuf_c_message_pack(&w->message.base, bytes));
    mem_free(bytes);
    return "/t4.v1.Script/Call";
}

static void
respond(struct job *job)
{
    struct waiting_request *w = container_of(job, struct waiting_request, job);
    struct node_request *r = &w->request.node;
    struct rest_call *c = w->call;
    const void *response = NULL;

    if (r->error == ETCD_FAILURE && w->failure.code == CODE_CANCELLED &&
        http_is_stopping(c->http))
        r->error = ETCD_STOPPED;
    if (rest_conclude(c, &w->request))
        response = rest_unpack(c, &r->response, &t4__v1__call_response__descriptor);
    if (response != NULL)
        w->show(c, response);
    rest_finish(c);
}

/* The JSON of a large result must not delay the thread that has committed it. */
static void
on_done(struct service_request *r)
{
    struct waiting_request *w = container_of(r, struct waiting_request, request);

    workers_submit(w->call->rest->watch_thread, &w->job);
}

static void
on_client_gone(struct http_request *r)
{
    service_cancel_wait(&((struct waiting_request *)r->state)->request);
}

static void
release(struct http_request *r)
{
    mem_free(r->state);
}

void
rest_call_waiting(struct rest_call *c, const ProtobufCMessage *request,
                  void (*show)(struct rest_call *c, const void *response))
{
    static const struct http_events events = {.closed = on_client_gone};
    const T4__V1__CallRequest *m = (const void *)request;
    struct t4_slice *strings = owned_add(c->memory, (m->n_strings + 1) * sizeof *strings);
    struct waiting_request *w = mem_alloc(sizeof *w);

    for (size_t i = 0; i < m->n_strings; i++)
        strings[i] = rest_from_pb(m->strings[i]);
    *w = (struct waiting_request){
        .request = {.op = SERVICE_SCRIPT,
                    .caller = &c->caller,
                    .node = {.script = {SCRIPT_CALL, .name = slice_str(m->name),
                                        .strings = strings, .n_strings = m->n_strings,
                                        .json = rest_from_pb(m->json),
                                        .idempotency_key = c->idempotency_key,
                                        .serializable = m->serializable,
                                        .inline_failure = m->inline_failure,
                                        .wait_ms = m->wait_ms,
                                        .if_revision = m->if_revision,
                                        .if_version = m->if_version},
                             .origin = c->origin,
                             .failure = &w->failure},
                    .bytes = (uint32_t)protobuf_c_message_get_packed_size(request),
                    .object_durable = c->object_durable,
                    .encode = encode,
                    .done = on_done},
        .call = c,
        .message = *m,
        .show = show,
        .job.run = respond};
    c->http->state = w;
    c->http->release = release;
    if (!http_subscribe(c->http, &events)) {
        rest_fail(c, PROBLEM_BUSY, "too many requests are waiting; try again later");
        return;
    }
    rest_defer(c);
    service_submit_waiting(c->service, &w->request);
}

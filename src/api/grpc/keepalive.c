/*
 * keepalive.c - the LeaseKeepAlive stream, which answers requests in order.
 *
 * The service may finish requests out of order, because only some wait for the log.
 * Responses therefore wait in a list for their predecessors. We stop reading while the
 * list holds IN_FLIGHT_MAX.
 *
 * Lock: keepalive.lock guards the list. Nothing is called with it held.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "base/memory.h"
#include "pb/etcd/rpc.pb-c.h"

#define IN_FLIGHT_MAX 256u

struct keepalive;

/* One request and, once done, its answer. */
struct beat {
    struct service_request request;
    struct keepalive *owner;
    struct beat *next; /* [owner.lock] */
    bool done;         /* [owner.lock] */
};

struct keepalive {
    struct stream stream;
    struct mutex lock;
    struct beat *head, **tail;                /* [lock] in the order of the requests */
    uint32_t n;                               /* [lock] on the list */
    bool sending;                             /* [lock] */
    bool paused;                              /* [lock] not reading */
    bool half_closed;                         /* [lock] */
    char refusal[SERVICE_STANDBY_TEXT_BYTES]; /* must last as long as the stream */
};

static struct keepalive *
keepalive_of(struct stream *s)
{
    return container_of(s, struct keepalive, stream);
}

static void
beat_free(struct beat *b)
{
    chain_free(&b->request.node.response);
    mem_free(b);
}

/* Sends the oldest response if it is ready and no send is in flight. */
static void
pump(struct keepalive *k)
{
    struct beat *b;
    bool more, resume, finished;

    mutex_lock(&k->lock);
    b = k->sending || k->head == NULL || !k->head->done ? NULL : k->head;
    if (b != NULL) {
        k->head = b->next;
        if (k->head == NULL)
            k->tail = &k->head;
        k->n--;
        k->sending = true;
    }
    more = k->head != NULL && k->head->done && k->head->request.node.error == ETCD_OK;
    resume = k->paused && k->n < IN_FLIGHT_MAX;
    if (resume)
        k->paused = false;
    finished = b == NULL && !k->sending && k->head == NULL && k->half_closed;
    mutex_unlock(&k->lock);

    /* We decided under the lock. `sending` keeps other threads from overtaking us. */
    if (b != NULL) {
        if (b->request.node.error == ETCD_OK)
            stream_send(&k->stream, &b->request.node.response, more);
        else if (b->request.node.error == ETCD_IS_STANDBY)
            stream_finish(&k->stream, GRPC_STATUS_UNAVAILABLE, k->refusal);
        else
            stream_fail(&k->stream, b->request.node.error);
        beat_free(b);
    }
    if (resume)
        stream_receive(&k->stream);
    if (finished)
        stream_finish(&k->stream, GRPC_STATUS_OK, "");
}

static void
on_done(struct service_request *r)
{
    struct beat *b = container_of(r, struct beat, request);
    struct keepalive *k = b->owner;

    mutex_lock(&k->lock);
    b->done = true;
    if (r->node.error == ETCD_IS_STANDBY && k->refusal[0] == '\0')
        service_standby_refusal(r->service, k->refusal);
    mutex_unlock(&k->lock);
    pump(k);
    stream_unref(&k->stream);
}

/* --- the stream's kind ---------------------------------------------------------------------- */

static void
keepalive_start(struct stream *s)
{
    struct keepalive *k = keepalive_of(s);

    mutex_init(&k->lock);
    k->tail = &k->head;
}

static bool
keepalive_message(struct stream *s, const ProtobufCMessage *message)
{
    const Etcdserverpb__LeaseKeepAliveRequest *m = (const void *)message;
    struct keepalive *k = keepalive_of(s);
    struct beat *b = mem_zalloc(sizeof *b);
    bool read_on;

    b->owner = k;
    b->request.op = SERVICE_LEASE_KEEPALIVE;
    b->request.caller = &s->caller;
    b->request.node.lease.id = m->id;
    b->request.bytes = (uint32_t)sizeof *b;
    b->request.node.origin = s->origin;
    b->request.done = on_done;
    stream_ref(s); /* released by on_done() */
    mutex_lock(&k->lock);
    *k->tail = b;
    k->tail = &b->next;
    read_on = ++k->n < IN_FLIGHT_MAX;
    k->paused = !read_on;
    mutex_unlock(&k->lock);
    service_submit(s->service, &b->request);
    return read_on;
}

static void
keepalive_half_closed(struct stream *s)
{
    struct keepalive *k = keepalive_of(s);

    mutex_lock(&k->lock);
    k->half_closed = true;
    mutex_unlock(&k->lock);
    pump(k);
}

static void
keepalive_sent(struct stream *s)
{
    struct keepalive *k = keepalive_of(s);

    mutex_lock(&k->lock);
    k->sending = false;
    mutex_unlock(&k->lock);
    pump(k);
}

static void
keepalive_end(struct stream *s)
{
    (void)s; /* pending requests hold references; their responses are dropped */
}

static void
keepalive_release(struct stream *s)
{
    struct keepalive *k = keepalive_of(s);

    while (k->head != NULL) {
        struct beat *b = k->head;

        k->head = b->next;
        beat_free(b);
    }
    mutex_destroy(&k->lock);
}

const struct stream_kind keepalive_stream_kind = {
    .size = sizeof(struct keepalive),
    .start = keepalive_start,
    .message = keepalive_message,
    .half_closed = keepalive_half_closed,
    .sent = keepalive_sent,
    .end = keepalive_end,
    .release = keepalive_release,
};

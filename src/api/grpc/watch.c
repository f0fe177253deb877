/*
 * watch.c - the Watch stream, which connects a client to the hub.
 *
 * The hub does all the work (data/watch/watch.h), and limits the events that wait for a
 * stream. This file limits the queued responses to creates. stream_send() takes one
 * message at a time, so we accept a short burst of messages from the hub and pass them on
 * one by one. Otherwise each would cost a round trip between two threads.
 *
 * Lock: watch_call.lock guards the hub's stream handle, which is invalid after
 * watch_stream_close(). Shutdown, a lost connection and a request can all race for it. We
 * hold the lock while calling the hub. That is safe: the hub only queues work, it calls
 * back without its own lock, and closed() takes only the stream's lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/grpc/grpc_int.h"
#include "base/memory.h"
#include "pb/etcd/rpc.pb-c.h"

/* We stop reading from a client that has this many unanswered creates. */
#define OWED_MAX 1024u
#define OWED_WHEN_SHORT 16u /* if its account has no room in watch_memory */
#define QUEUED_BYTES 768u   /* struct queued, and the first block of its message */
#define CHARGE_MESSAGES 8u  /* one charge covers this many queued ones */

struct queued {
    struct queued *next;
    struct chain message;
    bool more;
};

struct watch_call {
    struct stream stream;
    struct service_watch watch;
    struct mutex lock;
    struct watch_stream *hub;          /* [lock] NULL before opening and after closing */
    uint32_t owed;                     /* [lock] upper bound on unanswered creates */
    bool paused;                       /* [lock] not reading */
    bool sending;                      /* [lock] the stream has a message */
    struct queued *first, *last;       /* [lock] the messages that follow it */
    uint32_t n_queued;                 /* [lock] since the queue was last empty */
    struct usage_holding queue_memory; /* [lock] */
    size_t burst_bytes;                /* [lock] accepted since the hub last waited */
    bool hub_waits;                    /* [lock] until all of them are sent */
};

static struct watch_call *
watch_of(struct stream *s)
{
    return container_of(s, struct watch_call, stream);
}

/* --- the hub's transport ------------------------------------------------------------------ */

static bool
is_short_of_memory(const struct watch_call *w)
{
    return !usage_has_room(w->stream.admission.account, USAGE_WATCH_MEMORY, 1);
}

/* [lock] */
static void
charge_queue(struct watch_call *w, uint32_t messages)
{
    usage_hold(&w->queue_memory, w->stream.admission.account, USAGE_WATCH_MEMORY,
               (uint64_t)messages * QUEUED_BYTES);
}

/* [lock] */
static void
enqueue(struct watch_call *w, struct chain *message, bool more)
{
    struct queued *q = mem_zalloc(sizeof *q);

    chain_init(&q->message);
    chain_splice(&q->message, message);
    q->more = more;
    *(w->first != NULL ? &w->last->next : &w->first) = q;
    w->last = q;
    if (w->n_queued++ % CHARGE_MESSAGES == 0) {
        w->hub_waits |= is_short_of_memory(w);
        charge_queue(w, w->n_queued + (w->hub_waits ? 0 : CHARGE_MESSAGES - 1));
    }
}

static void
hub_send(void *arg, struct chain *message, bool more)
{
    struct watch_call *w = arg;
    bool resume, is_busy;

    mutex_lock(&w->lock);
    if (w->owed > 0) /* responses precede events, so an event means none is queued */
        w->owed--;
    resume = w->paused && w->owed < OWED_MAX / 2;
    if (resume)
        w->paused = false;
    w->burst_bytes += sizeof(struct queued) + message->length;
    w->hub_waits =
        !more || w->hub == NULL || w->burst_bytes >= watch_stream_burst(w->hub);
    is_busy = w->sending;
    w->sending = true;
    if (is_busy)
        enqueue(w, message, more);
    if (!w->hub_waits && w->hub != NULL)
        watch_stream_sent(w->hub);
    mutex_unlock(&w->lock);
    /* If the stream has ended, watch_end() tells the hub not to wait for this send. */
    if (!is_busy)
        stream_send(&w->stream, message, more);
    if (resume)
        stream_receive(&w->stream);
}

static void
hub_end(void *arg, int error)
{
    struct watch_call *w = arg;

    stream_fail(&w->stream,
                service_error_for_client(w->watch.service, (enum etcd_error)error));
}

static void
hub_closed(void *arg)
{
    struct watch_call *w = arg;

    stream_unref(&w->stream);
}

static const struct watch_transport transport = {hub_send, hub_end, hub_closed};

/* --- the stream's kind ---------------------------------------------------------------------- */

static void
watch_start(struct stream *s)
{
    struct watch_call *w = watch_of(s);

    w->watch.caller = &s->caller;
    mutex_init(&w->lock);
    stream_ref(s); /* released by hub_closed() */
    mutex_lock(&w->lock);
    w->hub = service_watch_open(s->service, &w->watch, &transport, w);
    mutex_unlock(&w->lock);
}

static void
create(struct watch_stream *hub, const Etcdserverpb__WatchCreateRequest *m)
{
    struct watch_create request = {
        .key = slice_of(m->key.data, m->key.len),
        .range_end = slice_of(m->range_end.data, m->range_end.len),
        .start_revision = m->start_revision,
        .watch_id = m->watch_id,
        .progress_notify = m->progress_notify,
        .prev_kv = m->prev_kv,
        .fragment = m->fragment,
    };

    for (size_t i = 0; i < m->n_filters; i++) {
        switch (m->filters[i]) {
        case ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE__NOPUT:
            request.no_put = true;
            break;
        case ETCDSERVERPB__WATCH_CREATE_REQUEST__FILTER_TYPE__NODELETE:
            request.no_delete = true;
            break;
        default: break; /* unknown filters filter nothing, as in etcd */
        }
    }
    watch_stream_create(hub, &request);
}

static bool
watch_message(struct stream *s, const ProtobufCMessage *message)
{
    const Etcdserverpb__WatchRequest *m = (const void *)message;
    struct watch_call *w = watch_of(s);
    bool read_on;

    mutex_lock(&w->lock);
    if (w->hub != NULL) {
        switch (m->request_union_case) {
        case ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CREATE_REQUEST:
            create(w->hub, m->create_request);
            w->paused = ++w->owed >= OWED_MAX ||
                        (w->owed >= OWED_WHEN_SHORT && is_short_of_memory(w));
            break;
        case ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_CANCEL_REQUEST:
            watch_stream_cancel(w->hub, m->cancel_request->watch_id);
            break;
        case ETCDSERVERPB__WATCH_REQUEST__REQUEST_UNION_PROGRESS_REQUEST:
            watch_stream_progress(w->hub);
            break;
        default: break; /* ignore requests of newer versions, as etcd does */
        }
    }
    read_on = !w->paused;
    mutex_unlock(&w->lock);
    return read_on;
}

static void
watch_half_closed(struct stream *s)
{
    /* Watches continue, as in etcd: a JSON gateway sends its request, then listens. */
    (void)s;
}

static void
watch_sent(struct stream *s)
{
    struct watch_call *w = watch_of(s);
    struct queued *q;

    mutex_lock(&w->lock);
    q = w->first;
    w->sending = q != NULL;
    if (q == NULL && w->n_queued > 0) {
        w->n_queued = 0;
        charge_queue(w, 0);
    }
    if (q != NULL) {
        w->first = q->next;
    } else if (w->hub_waits && w->hub != NULL) {
        w->burst_bytes = 0;
        watch_stream_sent(w->hub);
    }
    mutex_unlock(&w->lock);
    if (q != NULL)
        stream_send(s, &q->message, q->more);
    mem_free(q);
}

static void
watch_end(struct stream *s)
{
    struct watch_call *w = watch_of(s);

    stream_ref(s); /* closed() may run inside the call and must not free the lock */
    mutex_lock(&w->lock);
    if (w->hub != NULL)
        watch_stream_close(w->hub);
    w->hub = NULL;
    mutex_unlock(&w->lock);
    stream_unref(s);
}

static void
watch_release(struct stream *s)
{
    struct watch_call *w = watch_of(s);

    for (struct queued *q = w->first, *next; q != NULL; q = next) {
        next = q->next;
        chain_free(&q->message);
        mem_free(q);
    }
    charge_queue(w, 0);
    mutex_destroy(&w->lock);
}

const struct stream_kind watch_stream_kind = {
    .size = sizeof(struct watch_call),
    .start = watch_start,
    .message = watch_message,
    .half_closed = watch_half_closed,
    .sent = watch_sent,
    .end = watch_end,
    .release = watch_release,
};

/*
 * call.c - the lifetime of a call, and its delivery to api/grpc.
 *
 * The stream and api/grpc each hold a reference to a call.  Every operation that api/grpc
 * starts completes exactly once: normally, or in call_detach().  After that, the transport
 * no longer touches the memory that api/grpc has lent it.
 *
 * api/grpc asks for calls by posting slots.  A call waits if its route has no slot.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include <grpc/support/alloc.h>

#include "api/h2/h2_int.h"
#include "base/memory.h"
#include "base/prefetch.h"

#define HALF_CLOSE_MS 250u
#define UNREAD_SHARE                                                                     \
    16u                /* a connection with a smaller part of the queue is not refused */
#define SPARE_MAX 512u /* calls that a loop keeps for reuse */

struct slot {
    struct slot *next;
    grpc_call **call;
    gpr_timespec *deadline;
    grpc_metadata_array *metadata;
    grpc_byte_buffer **payload;
    grpc_call_details *details;
    void *tag;
};

/* --- memory -------------------------------------------------------------------- */

struct grpc_call *
call_new(struct connection *k, int32_t id)
{
    struct loop *l = k->loop;
    struct grpc_call *c = l->spare;

    if (c != NULL) {
        l->spare = c->next;
        l->n_spare--;
        prefetch(l->spare, offsetof(struct grpc_call, batches));
    } else {
        c = mem_alloc(sizeof *c);
    }
    memset(c, 0, offsetof(struct grpc_call, batches));
    c->loop = l;
    c->connection = k;
    c->connection_number = k->number;
    c->peer = peer_ref(k->peer);
    c->id = id;
    c->input_since = l->now;
    atomic_init(&c->references, 1);
    atomic_init(&c->dropped, false);
    c->next = k->calls;
    if (c->next != NULL)
        c->next->previous = c;
    k->calls = c;
    budget_count(k, sizeof *c, 0);
    return c;
}

char *
call_keep_text(struct grpc_call *c, const uint8_t *bytes, size_t n)
{
    char *text;

    if (c->n_text + n <= TEXT_INLINE) {
        text = c->header_text + c->n_text;
        c->n_text += (uint32_t)n;
    } else {
        void **block = mem_alloc(sizeof *block + n);

        *block = c->more_text;
        c->more_text = block;
        text = (char *)(block + 1);
    }
    return memcpy(text, bytes, n);
}

void
call_ref(grpc_call *c)
{
    atomic_fetch_add_explicit(&c->references, 1, memory_order_relaxed);
}

uint64_t
connection_of(grpc_call *c)
{
    return c->connection_number;
}

const struct peer *
call_peer(grpc_call *c)
{
    return c->peer;
}

struct t4_slice
call_host(grpc_call *c)
{
    return c->host;
}

/* Any thread. */
static void
free_headers(struct grpc_call *c)
{
    if (c->headers.amount > 0)
        usage_hold(&c->headers, NULL, USAGE_REQUEST_MEMORY, 0);
    c->header_reserved = 0;
    if (c->metadata.metadata != NULL) /* api/grpc frees it once it has the call */
        gpr_free(c->metadata.metadata);
    c->metadata.metadata = NULL;
    while (c->more_text != NULL) {
        void **block = c->more_text;

        c->more_text = *block;
        mem_free(block);
    }
}

void
call_unref(grpc_call *c)
{
    struct loop *l = c->loop;

    if (atomic_fetch_sub(&c->references, 1) != 1)
        return;
    free_headers(c);
    if (c->web != NULL)
        web_free(c);
    peer_unref(c->peer);
    mem_free(c->text);
    if (loop_here == l && l->n_spare < SPARE_MAX) {
        c->next = l->spare;
        l->spare = c;
        l->n_spare++;
    } else {
        mem_free(c);
    }
}

void
calls_free_spares(struct loop *l)
{
    while (l->spare != NULL) {
        struct grpc_call *c = l->spare;

        l->spare = c->next;
        mem_free(c);
    }
    while (l->spare_slots != NULL) {
        struct slot *t = l->spare_slots;

        l->spare_slots = t->next;
        mem_free(t);
    }
}

/* --- writes that wait in the client -------------------------------------------- */

/*
 * When the loop cannot keep up, flow control holds messages back in the clients, where the
 * service cannot count them.  Their headers still arrive, and a refusal costs least then.
 */
bool
call_queue_write(struct grpc_call *c)
{
    struct loop *l = c->loop;
    const struct h2_options *o = &l->server->options;
    uint64_t own = c->connection->n_unread;

    if (overload_is_reached(&l->unread, o->max_pending_writes, l->now * MILLISECOND) &&
        own > OVERLOAD_LIGHT_CALLS &&
        own * UNREAD_SHARE >= l->unread.admitted - l->unread.answered) {
        metric_add(o->metrics, METRIC_WRITES_SHED, 1);
        return false;
    }
    c->is_unread = true;
    c->connection->n_unread++;
    l->unread.admitted++;
    return true;
}

static void
dequeue_write(struct grpc_call *c)
{
    if (!c->is_unread)
        return;
    CHECK(c->connection->n_unread > 0);
    c->is_unread = false;
    c->connection->n_unread--;
    c->loop->unread.answered++;
}

/* --- the end of a call --------------------------------------------------------- */

static void
complete_receive(struct grpc_call *c)
{
    if (c->receive_tag == NULL)
        return;
    *c->in = message_hand_over(c);
    loop_complete_once(c->loop, &c->receive_tag, true);
}

void
call_detach(struct grpc_call *c)
{
    if (c->detached)
        return;
    c->detached = true;
    c->out = NULL;
    c->out_left = 0;
    if (c->cancelled != NULL)
        *c->cancelled = !c->status_sent;
    c->cancelled = NULL;
    message_discard(c);
    /* First, or the handler would mistake the end of input for a half-close. */
    loop_complete_once(c->loop, &c->close_tag, true);
    complete_receive(c);
    loop_complete_once(c->loop, &c->send_tag, false);
    loop_complete_once(c->loop, &c->status_tag, false);
}

void
call_closed(struct grpc_call *c)
{
    struct connection *k = c->connection;

    call_detach(c);
    dequeue_write(c);
    if (c->web != NULL)
        web_closed(c);
    if (c->next != NULL)
        c->next->previous = c->previous;
    if (c->previous != NULL)
        c->previous->next = c->next;
    else
        k->calls = c->next;
    budget_count(k, 0, sizeof *c + c->stash_room);
    mem_free(c->stash);
    budget_detach(c);
    if (!c->accepted)
        free_headers(c);
    c->connection = NULL;
    call_unref(c);
}

/* --- slots --------------------------------------------------------------------- */

static gpr_timespec
time_left(const struct loop *l, const struct grpc_call *c)
{
    uint64_t ms = c->deadline > l->now ? c->deadline - l->now : 0;

    return (gpr_timespec){c->deadline != 0 ? (int64_t)(ms / 1000) : INT64_MAX,
                          (int32_t)(ms % 1000) * GPR_NS_PER_MS, GPR_TIMESPAN};
}

static void
fill_slot(struct loop *l, struct slot *t, struct grpc_call *c)
{
    c->accepted = true;
    *t->call = c;
    *t->metadata = c->metadata;
    memset(&c->metadata, 0, sizeof c->metadata);
    if (t->deadline != NULL)
        *t->deadline = time_left(l, c);
    if (t->payload != NULL)
        *t->payload = message_hand_over(c);
    if (t->details != NULL)
        t->details->method = grpc_slice_from_static_buffer(c->header_text, c->n_path);
    loop_complete(l, t->tag, true);
    t->next = l->spare_slots;
    l->spare_slots = t;
}

static void
dispatch(struct grpc_call *c)
{
    struct matcher *m = &c->loop->matchers[c->route];
    struct slot *t = m->slots;

    dequeue_write(c);
    c->dispatched = true;
    call_ref(c);
    if (t != NULL) {
        m->slots = t->next;
        fill_slot(c->loop, t, c);
    } else {
        c->next_waiting = NULL;
        *m->waiting_tail = c;
        m->waiting_tail = &c->next_waiting;
    }
}

/*
 * Node and proxies send a unary call's END_STREAM in a frame of its own.  A response that
 * overtakes it ends in a reset, which HAProxy turns into an error.  So the call waits for
 * the half-close, but not forever: the C core serves clients that never send it.
 */
static bool
is_dispatch_due(struct grpc_call *c)
{
    if (!c->unary || c->half_closed)
        return true;
    return c->ready != NULL &&
           timers_is_due(c->connection, c->input_since + HALF_CLOSE_MS);
}

void
call_deliver(struct grpc_call *c)
{
    bool has_input;

    if (c->dispatched && c->receive_tag == NULL)
        return;
    message_advance(c);
    has_input = c->ready != NULL || c->half_closed;
    if (c->detached || (c->dispatched && has_input))
        complete_receive(c);
    else if (!c->dispatched && is_dispatch_due(c))
        dispatch(c);
}

/* Returns the oldest waiting call that is still alive. */
static struct grpc_call *
take_waiting(struct matcher *m)
{
    while (m->waiting != NULL) {
        struct grpc_call *c = m->waiting;

        m->waiting = c->next_waiting;
        if (m->waiting == NULL)
            m->waiting_tail = &m->waiting;
        if (!c->detached)
            return c;
        call_unref(c);
    }
    return NULL;
}

static grpc_call_error
post(struct loop *l, uint32_t route, const struct slot *as)
{
    struct matcher *m = &l->matchers[route];
    struct slot *t = l->spare_slots;
    struct grpc_call *c;

    if (l->stopping) {
        loop_complete(l, as->tag, false);
        return GRPC_CALL_OK;
    }
    if (t != NULL)
        l->spare_slots = t->next;
    else
        t = mem_alloc(sizeof *t);
    *t = *as;
    c = take_waiting(m);
    if (c != NULL) {
        fill_slot(l, t, c);
    } else {
        t->next = m->slots;
        m->slots = t;
    }
    return GRPC_CALL_OK;
}

grpc_call_error
request_registered_call(grpc_server *s, void *method, grpc_call **call,
                        gpr_timespec *deadline, grpc_metadata_array *metadata,
                        grpc_byte_buffer **payload, grpc_completion_queue *bound,
                        grpc_completion_queue *notified, void *tag)
{
    const struct route *route = method;

    (void)notified;
    return post((struct loop *)(void *)bound, (uint32_t)(route - s->routes),
                &(struct slot){.call = call,
                               .deadline = deadline,
                               .metadata = metadata,
                               .payload = payload,
                               .tag = tag});
}

grpc_call_error
request_call(grpc_server *s, grpc_call **call, grpc_call_details *details,
             grpc_metadata_array *metadata, grpc_completion_queue *bound,
             grpc_completion_queue *notified, void *tag)
{
    (void)s;
    (void)notified;
    return post((struct loop *)(void *)bound, ROUTES_MAX,
                &(struct slot){
                    .call = call, .details = details, .metadata = metadata, .tag = tag});
}

void
slots_return(struct loop *l)
{
    for (uint32_t i = 0; i <= ROUTES_MAX; i++) {
        struct matcher *m = &l->matchers[i];
        struct grpc_call *c = take_waiting(m);

        for (; c != NULL; c = take_waiting(m))
            call_unref(c);
        while (m->slots != NULL) {
            struct slot *t = m->slots;

            m->slots = t->next;
            loop_complete(l, t->tag, false);
            mem_free(t);
        }
    }
}

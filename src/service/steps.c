/*
 * steps.c - the steps of a contest.  See contest_int.h for the rules.
 *
 * Locks: contest.lock is held while requesting a watch, and while passing a read to a
 * worker.  So neither happens after the client is gone, and until then the hub and the
 * workers exist.  The hub's calls come without a lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/trace/trace.h"
#include "format/wire/fields.h"
#include "service/contest_int.h"

#define LEASE_SECONDS 60
/* The size of an encoded transaction of a contest, without its keys and value. */
#define TRANSACTION_BYTES 128u

/* --- the answer to a step ----------------------------------------------------------- */

static void
forget_answer(struct contest *c)
{
    mem_free(c->answer.bytes);
    c->answer = (struct step_answer){.bytes = NULL};
}

/* Reads the first key of a RangeResponse. */
static bool
read_found(struct t4_slice range, struct step_answer *a)
{
    struct byte_reader r = reader_of(range);
    struct wire_field f;
    bool good = true;

    while (!a->has_key && good && wire_next_field(&r, &f))
        if (f.number == PB_RANGE_RESPONSE_KVS) {
            a->has_key = true;
            good = wire_read_key_value(f.bytes, &a->key);
        }
    return good && !r.bad;
}

/* Reads one response of a TxnResponse.  Each has one member. */
static bool
read_operation(struct t4_slice operation, struct step_answer *a)
{
    struct byte_reader r = reader_of(operation);
    struct wire_field f;

    return !wire_next_field(&r, &f) || f.number != PB_RESPONSE_OP_RESPONSE_RANGE ||
           read_found(f.bytes, a);
}

/*
 * Reads a field of the answer to a range, a transaction, a delete, a grant or a watch.
 * Fields of different answers with the same number differ in their type.
 */
static bool
read_field(const struct wire_field *f, struct step_answer *a)
{
    bool is_message = f->bytes.data != NULL;

    switch (f->number) {
    case PB_HEADER: return wire_read_header(f->bytes, &a->header);
    case PB_RANGE_RESPONSE_KVS: /* or a number: succeeded, deleted, or a lease's id */
        a->number = (int64_t)f->v;
        if (is_message && !a->has_key) {
            a->has_key = true;
            return wire_read_key_value(f->bytes, &a->key);
        }
        return true;
    case PB_TXN_RESPONSE_RESPONSES: return !is_message || read_operation(f->bytes, a);
    case PB_WATCH_RESPONSE_CANCELED: a->canceled = f->v != 0; return true;
    case PB_WATCH_RESPONSE_EVENTS: a->has_events = true; return true;
    default: return true;
    }
}

/*
 * False: the message cannot be read, which is our own encoder's fault.  Empties the
 * chain.
 */
static bool
take_answer(struct contest *c, struct chain *message)
{
    struct step_answer *a = &c->answer;
    size_t n = message->length;
    struct wire_field f;
    bool good = true;

    forget_answer(c);
    a->bytes = mem_alloc(n + 1);
    chain_copy(message, a->bytes);
    chain_free(message);
    a->rest = reader_of(slice_of(a->bytes, n));
    while (good && wire_next_field(&a->rest, &f))
        good = read_field(&f, a);
    good = good && !a->rest.bad;
    a->rest = reader_of(slice_of(a->bytes, n));
    return good;
}

bool
contest_next_event(struct contest *c, bool *deleted, struct key_value *kv)
{
    struct wire_field f, part;

    while (wire_next_field(&c->answer.rest, &f)) {
        struct byte_reader r = reader_of(f.bytes);

        if (f.number != PB_WATCH_RESPONSE_EVENTS)
            continue;
        *deleted = false;
        while (wire_next_field(&r, &part))
            if (part.number == PB_EVENT_TYPE)
                *deleted = part.v == WIRE_EVENT_DELETE;
            else if (part.number == PB_EVENT_KV)
                wire_read_key_value(part.bytes, kv);
        return true;
    }
    return false;
}

static void
ref(struct contest *c)
{
    c->client->ref(c->arg);
}

static void
unref(struct contest *c)
{
    c->client->unref(c->arg);
}

/* --- ends --------------------------------------------------------------------------- */

static void
undo(struct contest *c)
{
    c->undoing = true;
    if (c->undo != NULL)
        c->undo(c);
}

/* True: the client is gone, and the contest is being undone. */
static bool
gave_up(struct contest *c)
{
    bool over;

    mutex_lock(&c->lock);
    over = c->over;
    mutex_unlock(&c->lock);
    if (over)
        undo(c);
    return over;
}

void
contest_fail(struct contest *c, enum etcd_error error)
{
    metric_add(c->service->metrics, METRIC_REQUESTS_FAILED, 1);
    c->client->fail(c->arg, error);
    undo(c);
}

void
contest_reply(struct contest *c, struct chain *message)
{
    if (!c->client->send(c->arg, message, true))
        undo(c);
}

void
contest_reply_header(struct contest *c)
{
    struct chain out;

    chain_init(&out);
    wire_header_field(&out, PB_HEADER, &c->answer.header);
    contest_reply(c, &out);
}

/* --- requests ----------------------------------------------------------------------- */

static void
step_done(struct service_request *request)
{
    struct contest *c = container_of(request, struct contest, request);
    enum etcd_error error = request->node.error;

    if (error == ETCD_OK && !c->undoing && !take_answer(c, &request->node.response))
        error = ETCD_READ_FAILED;
    chain_free(&request->node.response);
    if (!c->undoing && error != ETCD_OK)
        contest_fail(c, error);
    else if (!c->undoing)
        c->then(c);
    unref(c); /* the reference of the step */
}

static void
submit(struct contest *c)
{
    c->request.done = step_done;
    c->request.object_durable = c->object_durable;
    ref(c);
    service_submit(c->service, &c->request);
}

void
contest_submit(struct contest *c, void (*then)(struct contest *c))
{
    if (gave_up(c))
        return;
    c->then = then;
    submit(c);
}

static void
make_transaction(struct contest *c)
{
    struct operation *done_else = &c->done_else;

    c->request.op = SERVICE_TXN;
    c->request.node.txn = (struct txn_request){
        .compare = &c->compare,
        .n_compare = 1,
        .success = &c->done_if,
        .n_success = 1,
        .failure = done_else,
        .n_failure = done_else->kind != OPERATION_NONE,
    };
    c->request.bytes = (uint32_t)(TRANSACTION_BYTES + 3 * c->compare.key.len);
    if (c->done_if.kind == OPERATION_PUT)
        c->request.bytes += (uint32_t)c->done_if.put.value.len;
}

void
contest_transact(struct contest *c, void (*then)(struct contest *c))
{
    make_transaction(c);
    contest_submit(c, then);
}

void
contest_undo_transact(struct contest *c)
{
    /* The server removes the key, because the caller may have lost its permission. */
    c->request.caller = NULL;
    c->request.node.origin = origin_of_task("abandoned-lock");
    make_transaction(c);
    submit(c);
}

void
contest_grant(struct contest *c, void (*then)(struct contest *c))
{
    c->request.op = SERVICE_LEASE_GRANT;
    c->request.node.lease_grant.id = 0;
    c->request.node.lease_grant.ttl = LEASE_SECONDS;
    c->request.bytes = TRANSACTION_BYTES;
    contest_submit(c, then);
}

/* --- reads -------------------------------------------------------------------------- */

/*
 * These do not count as long reads: each contest has at most one job, and contests are
 * bounded.
 */
static void
give_to_worker(struct contest *c)
{
    struct usage_account *account = service_account_of(c->service, c->request.caller);
    bool over;

    mutex_lock(&c->lock);
    over = c->over;
    if (!over)
        workers_submit_for(node_workers(c->service->node), &c->job, account);
    mutex_unlock(&c->lock);
    if (over) {
        undo(c);
        unref(c);
    }
}

static void
read_on_worker(struct job *job)
{
    struct contest *c = container_of(job, struct contest, job);

    service_submit(c->service, &c->request);
}

void
contest_read(struct contest *c, bool linearizable, void (*then)(struct contest *c))
{
    c->request.op = SERVICE_RANGE;
    c->request.range = c->range;
    c->request.range.serializable = !linearizable;
    c->request.object_durable = false;
    c->request.may_keep_thread = true;
    c->request.done = step_done;
    c->then = then;
    c->job.run = read_on_worker;
    ref(c); /* for the step */
    give_to_worker(c);
}

/* --- the watch hub ------------------------------------------------------------------ */

/* [lock] Returns false if the client is gone. */
static bool
rest(struct contest *c)
{
    ASSERT(mutex_is_held(&c->lock));
    if (c->over)
        return false;
    forget_answer(c); /* free the memory: this may last long */
    if (c->hub_owed)
        watch_stream_sent(c->hub);
    c->hub_owed = false;
    c->running = false;
    return true;
}

void
contest_rest(struct contest *c)
{
    bool rests;

    mutex_lock(&c->lock);
    rests = rest(c);
    mutex_unlock(&c->lock);
    if (!rests)
        undo(c);
}

static void
hub_send(void *arg, struct chain *message, bool)
{
    struct contest *c = arg;
    bool mine;

    mutex_lock(&c->lock);
    mine = !c->over;
    c->running |= mine;
    c->hub_owed = mine;
    mutex_unlock(&c->lock);
    if (!mine) { /* the hub already knows that this contest has ended */
        chain_free(message);
        return;
    }
    if (!take_answer(c, message))
        contest_fail(c, ETCD_READ_FAILED);
    else if (c->watch.refusal != ETCD_OK)
        contest_fail(c, c->watch.refusal);
    else if (c->answer.number != c->watch_id ||
             (!c->answer.has_events && !c->answer.canceled) || !c->event(c))
        contest_rest(c);
}

static void
hub_end(void *arg, int error)
{
    struct contest *c = arg;

    metric_add(c->service->metrics, METRIC_REQUESTS_FAILED, 1);
    c->client->fail(c->arg, service_error_for_client(c->service, (enum etcd_error)error));
}

static void
hub_closed(void *arg)
{
    struct contest *c = arg;

    unref(c);
}

static const struct watch_transport transport = {hub_send, hub_end, hub_closed};

void
contest_watch(struct contest *c, struct watch_create *watch,
              bool (*event)(struct contest *c))
{
    bool rests;

    trace_step(c->request.node.trace, TRACE_WAIT);
    c->event = event;
    c->request.running = true; /* the wait may outlast the token */
    /* Until the end of this function, because the hub may answer at once. */
    mutex_lock(&c->lock);
    if (!c->over) {
        if (c->hub != NULL) {
            watch_stream_cancel(c->hub, c->watch_id);
        } else {
            ref(c); /* for the hub, until closed() */
            c->hub = service_watch_open(c->service, &c->watch, &transport, c);
        }
        watch->watch_id = ++c->watch_id;
        watch_stream_create(c->hub, watch);
    }
    rests = rest(c);
    mutex_unlock(&c->lock);
    if (!rests)
        undo(c);
}

/* --- the transport ------------------------------------------------------------------ */

struct contest *
service_contest_new(struct service *s, const struct contest_client *client, void *arg)
{
    struct contest *c = mem_zalloc(sizeof *c);

    c->service = s;
    c->client = client;
    c->arg = arg;
    mutex_init(&c->lock);
    c->running = true; /* until the request arrives, the contest must not rest */
    return c;
}

void
service_contest_end(struct contest *c)
{
    bool mine;

    mutex_lock(&c->lock);
    c->over = true;
    mine = !c->running;
    c->running = true;
    if (c->hub != NULL)
        watch_stream_close(c->hub);
    c->hub = NULL;
    mutex_unlock(&c->lock);
    if (mine)
        undo(c);
}

void
service_contest_free(struct contest *c)
{
    forget_answer(c);
    buffer_free(&c->prefix);
    buffer_free(&c->prefix_end);
    buffer_free(&c->key);
    buffer_free(&c->value);
    mutex_destroy(&c->lock);
    mem_free(c);
}

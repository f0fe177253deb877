/*
 * intake.c - requests on their way to evaluation.
 *
 *   intake_submit -> queue -> [role] evaluate -> log buffer, memtable
 *                                               |
 *   sync thread: take the buffer -> write -> fdatasync -> publish -> answer
 *
 * The next group is evaluated while this one is on its way to the disk.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/intake_int.h"

#include "base/memory.h"
#include "base/trace/trace.h"
#include "node/evaluation_int.h"

#define TURN_REQUESTS 256
#define TURN_NS 1000000u
#define FROZEN_STALL 4u    /* evaluation stalls at this many frozen memtables */
#define REQUEST_BYTES 512u /* memory overhead of a queued request */

/* --- bounds --------------------------------------------------------------------------------- */

static uint64_t
cost_of(const struct node_request *r)
{
    return r->bytes + REQUEST_BYTES;
}

/*
 * True while the flush or the log's disk must catch up. A full disk never stalls us: the
 * wait could last forever, and evaluation must refuse puts and let deletes through. Nor
 * does one huge memtable, which a single large deletion can produce.
 */
static bool
must_wait(const struct intake *in)
{
    struct mvcc *mvcc = in->core->mvcc;
    uint64_t backlog = in->core->options.backlog_bytes;
    uint32_t frozen = mvcc_frozen_count(mvcc);

    if (atomic_load(&in->limits->disk_full)) /* puts are already refused */
        return false;
    return atomic_load(&in->log_buffer->unsynced_bytes) > backlog / 8 ||
           frozen >= FROZEN_STALL ||
           (frozen > 1 && mvcc_frozen_bytes(mvcc) > backlog / 2);
}

/*
 * [lock] The backlog is queued requests plus unsynced entries. A single entry may have
 * any size, so entries count for at most half.
 */
static bool
backlog_is_full(const struct intake *in, const struct node_request *r)
{
    const struct node_options *o = &in->core->options;
    uint64_t most = o->backlog_bytes,
             unsynced = atomic_load(&in->log_buffer->unsynced_bytes);

    ASSERT(mutex_is_held(&in->lock));
    if (in->bytes + cost_of(r) + (unsynced < most / 2 ? unsynced : most / 2) > most)
        return true;
    /* We do not stall on a full disk, so this is then the only limit on memtables. */
    return atomic_load(&in->limits->engine_full) &&
           mvcc_held_bytes(in->core->mvcc) >
               most + FROZEN_STALL * o->database.memtable_bytes;
}

/* --- the queue ------------------------------------------------------------------------------ */

/*
 * Returns the next request, or NULL if there is none or it is *heavy and needs a worker.
 */
static struct node_request *
take(struct intake *in, const struct evaluation *e, bool worker, bool *heavy)
{
    struct node_request *r;

    mutex_lock(&in->lock);
    r = in->head;
    *heavy = r != NULL && !worker && (request_is_heavy(r) || triggers_may_fire(e, r));
    if (*heavy)
        r = NULL;
    if (r != NULL) {
        in->head = r->next;
        if (in->head == NULL)
            in->tail = &in->head;
        in->n--;
        in->bytes -= cost_of(r);
    }
    mutex_unlock(&in->lock);
    return r;
}

/*
 * Prefetches what the next requests will look up.  Returns how many it has covered.  Only the
 * role's holder removes requests from the queue, so their keys stay valid without the lock.
 */
static uint32_t
look_ahead(struct intake *in)
{
    struct t4_slice key[MVCC_PREFETCH_MAX];
    uint32_t n = 0;

    mutex_lock(&in->lock);
    for (const struct node_request *r = in->head; r != NULL && n < MVCC_PREFETCH_MAX;
         r = r->next)
        key[n++] = request_first_key(r);
    mutex_unlock(&in->lock);
    if (n > 1)
        mvcc_prefetch(in->core->mvcc, key, n);
    return n;
}

static bool
is_empty(struct intake *in)
{
    bool empty;

    mutex_lock(&in->lock);
    empty = in->head == NULL;
    mutex_unlock(&in->lock);
    return empty;
}

/*
 * Hands the queue to the worker. intake_stop() empties the queue under this lock before
 * it frees the worker, so a non-empty queue proves that the worker exists.
 */
static void
wake_worker(struct intake *in)
{
    mutex_lock(&in->lock);
    if (in->head != NULL && !atomic_exchange(&in->drain_queued, true)) {
        metric_add(&in->core->metrics, METRIC_COMMIT_WAKEUPS, 1);
        workers_submit(in->worker, &in->drain);
    }
    mutex_unlock(&in->lock);
}

void
intake_wake(struct intake *in)
{
    wake_worker(in);
}

bool
intake_is_stalled(const struct intake *in)
{
    return atomic_load(&in->stalled);
}

void
intake_resume(struct intake *in)
{
    if (atomic_load(&in->stalled) && !must_wait(in) &&
        atomic_exchange(&in->stalled, false))
        wake_worker(in);
}

uint32_t
intake_length(struct intake *in)
{
    uint32_t n;

    mutex_lock(&in->lock);
    n = in->n;
    mutex_unlock(&in->lock);
    return n;
}

/* --- the role ------------------------------------------------------------------------------- */

/*
 * Evaluates requests for one turn. Returns true if the worker should take the rest. The
 * worker's turns are limited too, so that its entries reach the disk.
 */
static bool
turn(struct intake *in, struct evaluation *e, bool worker)
{
    /* Timing a turn's first request costs an extra clock read, so we only sample it. */
    uint32_t times = metric_sample(&in->n_turns);
    uint64_t until = 0, before = times > 0 ? core_now(in->core) : 0;
    bool heavy;

    for (uint32_t i = 0, seen = 0; i < TURN_REQUESTS; i++) {
        struct node_request *r;
        enum node_op op;
        uint64_t now;

        if (must_wait(in))
            return false;
        if (i >= seen)
            seen = i + look_ahead(in);
        r = take(in, e, worker, &heavy);
        if (r == NULL)
            return heavy;
        if (r->filling_epoch != atomic_load(&in->filling->epoch)) {
            intake_submit(in, r); /* the engine was replaced while it waited */
            continue;
        }
        op = r->op; /* evaluate() may free the request */
        trace_step(r->trace, TRACE_EVALUATE);
        evaluate(e, r);
        now = core_now(in->core);
        evaluate_measured(e, op, now - before, times);
        before = now;
        times = 1;
        if (i == 0)
            until = now + TURN_NS;
        else if (now > until)
            return true;
    }
    return true;
}

void
intake_kick(struct intake *in)
{
    if (log_buffer_kick(in->log_buffer))
        metric_add(&in->core->metrics, METRIC_COMMIT_WAKEUPS, 1);
}

static void
drain(struct intake *in, bool worker)
{
    struct evaluation *e;

    while ((e = role_try(in->role)) != NULL) {
        bool handed_over = turn(in, e, worker);

        role_leave(in->role);
        if (!defer(in->commit))
            intake_kick(in);
        /* Another thread may have enqueued and failed to get the role. Check again. */
        if (is_empty(in))
            return;
        if (must_wait(in)) { /* set the flag, then recheck, or we may miss a resume */
            atomic_store(&in->stalled, true);
            if (must_wait(in))
                return;
        }
        if (handed_over && !worker) {
            wake_worker(in);
            return;
        }
    }
}

static void
drain_job(struct job *job)
{
    struct intake *in = container_of(job, struct intake, drain);

    /* Clear the flag first, so that a later request is either seen or wakes us again. */
    atomic_store(&in->drain_queued, false);
    drain(in, true);
}

/* The requests of a batch are evaluated together, so that look_ahead() sees them. */
static void
drain_batch(struct deferred *d)
{
    drain(container_of(d, struct intake, batch), false);
}

/* --- submitting ----------------------------------------------------------------------------- */

static void
refuse(struct intake *in, struct node_request *r, enum etcd_error error)
{
    metric_add(&in->core->metrics, METRIC_REQUESTS_FAILED, 1);
    r->error = error;
    r->done(r);
}

static void
proof_came(struct leadership_wait *w, bool proven)
{
    struct node_request *r = container_of(w, struct node_request, wait);

    if (proven)
        intake_submit(r->intake, r);
    else
        refuse(r->intake, r, ETCD_NO_LEADER);
}

/* Returns true if the request now waits for proof of leadership, or was refused. */
static bool
must_be_proven(struct intake *in, struct node_request *r)
{
    if (!request_needs_proof(r) || in->core->member != NULL || core_is_proven(in->core))
        return false;
    trace_step(r->trace, TRACE_CONFIRM_LEADER);
    r->wait.done = proof_came;
    if (!leadership_when_proven(in->core->leadership, &r->wait))
        refuse(in, r, ETCD_NO_LEADER);
    return true;
}

static void
range_came(struct hydration_wait *w, t4_status status)
{
    struct node_request *r = container_of(w, struct node_request, hydration);

    trace_rename_step(r->trace, TRACE_HYDRATE);
    if (status == T4_OK)
        intake_submit(r->intake, r);
    else
        refuse(r->intake, r, filling_error(status));
}

/* Returns true if the request now waits for part of the checkpoint, or was refused. */
static bool
must_be_filled(struct intake *in, struct node_request *r)
{
    enum hydration_answer answer;

    if (filling_is_complete(in->filling))
        return false;
    answer = filling_request_ready(in->filling, r);
    if (answer == HYDRATION_REFUSED)
        refuse(in, r, filling_error(r->hydration.status));
    return answer != HYDRATION_READY;
}

/* On ETCD_OK the queue owns the request, and another thread may free it at any time. */
static enum etcd_error
enqueue(struct intake *in, struct node_request *r)
{
    enum etcd_error error = ETCD_OK;

    mutex_lock(&in->lock);
    if (in->closed)
        error = ETCD_STOPPED;
    else if (!atomic_load_explicit(&in->core->leading, memory_order_relaxed) &&
             !(in->core->member != NULL && request_is_local(r)))
        error = ETCD_NO_LEADER;
    else if ((int)r->op < NODE_INTERNAL && /* internal requests are few */
             backlog_is_full(in, r))
        error = ETCD_BACKLOG_FULL;
    if (error == ETCD_OK) {
        *in->tail = r;
        in->tail = &r->next;
        in->n++;
        in->bytes += cost_of(r);
    }
    mutex_unlock(&in->lock);
    return error;
}

void
intake_submit(struct intake *in, struct node_request *r)
{
    enum etcd_error error;

    r->next = NULL;
    r->intake = in;
    trace_step(r->trace, TRACE_QUEUE);
    r->hydration.done = range_came; /* evaluation may use it, too */
    r->filling_epoch = atomic_load(&in->filling->epoch);
    r->release_index = 0; /* read by a defragmentation that skips the queue */
    chain_init(&r->response);
    /* Either wait resubmits the request. Data comes first, because proof can lapse. */
    if (must_be_filled(in, r) || must_be_proven(in, r))
        return;
    error = enqueue(in, r);
    if (error == ETCD_NO_LEADER && r->op == NODE_DEFRAGMENT)
        engine_work_add(in->engine_work, r); /* local work needs no leader */
    else if (error != ETCD_OK)
        refuse(in, r, error);
    else if (!defer(&in->batch))
        drain(in, false);
}

bool
own_request_is_under_way(const struct own_request *o)
{
    return atomic_load(&o->is_under_way);
}

void
own_request_over(struct own_request *o)
{
    chain_free(&o->request.response);
    atomic_store(&o->is_under_way, false);
}

void
intake_submit_own(struct intake *in, struct own_request *o, int op,
                  void (*done)(struct node_request *))
{
    if (atomic_exchange(&o->is_under_way, true))
        return;
    o->request.op = (enum node_op)op;
    o->request.done = done;
    intake_submit(in, &o->request);
}

/* --- start and stop ------------------------------------------------------------------------- */

void
intake_init(struct intake *in)
{
    mutex_init(&in->lock);
    in->tail = &in->head;
    in->drain.run = drain_job;
    in->batch.run = drain_batch;
}

void
intake_free(struct intake *in)
{
    mutex_destroy(&in->lock);
}

void
intake_start(struct intake *in)
{
    in->worker = workers_new("t4-role", 1);
}

void
intake_close(struct intake *in)
{
    mutex_lock(&in->lock);
    in->closed = true;
    mutex_unlock(&in->lock);
}

void
intake_stop(struct intake *in)
{
    struct node_request *queued;

    CHECK(in->closed); /* or a later request would never be answered */
    /* Taking the role waits for the last evaluation. The closed queue stays empty. */
    role_take(in->role);
    mutex_lock(&in->lock);
    queued = in->head;
    in->head = NULL;
    in->tail = &in->head;
    in->n = 0;
    in->bytes = 0;
    mutex_unlock(&in->lock);
    role_leave(in->role);
    request_answer_all(queued, ETCD_STOPPED); /* certainly not applied */
    deferred_wait(&in->batch);
    workers_free(in->worker);
    in->worker = NULL;
}

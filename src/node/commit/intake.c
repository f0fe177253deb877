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
#include "base/bounds.h"
#include "node/commit/intake_int.h"

#include "base/log.h"
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/units.h"
#include "base/usage/guests.h"
#include "node/evaluation/evaluation_int.h"

#define REPAIR_WAIT_NS (3 * SECOND) /* less than the usual deadline of a client */
#define TURN_REQUESTS 256
#define SHARED_TURN_REQUESTS 4 /* on a thread that also serves other databases */
#define TURN_NS 1000000u
#define SAMPLE_REQUESTS 4u /* see is_long_queue() */
#define FROZEN_STALL 4u    /* evaluation stalls at this many full memtables */
#define REQUEST_BYTES 512u /* memory overhead of a queued request */
#define UNTIMED_NS 2000u   /* what a plain put is assumed to take */
#define REPORT_NS 100000u  /* an account learns of its time in amounts of this size */

/* See restrain(). */
#define LONG_NS MILLISECOND
#define LONG_STEPS 20000u
#define LONG_SHARE 16u
#define LONG_CREDIT_NS (2 * SECOND)

enum { UNREPORTED_NS, LONG_PAID_NS }; /* fair_lane.owner_data */

static struct node_request *
request_of(struct fair_item *item)
{
    return container_of(item, struct node_request, queued);
}

/* --- bounds --------------------------------------------------------------------------------- */

static uint64_t
cost_of(const struct node_request *r)
{
    return r->bytes + REQUEST_BYTES;
}

/* Tells the server what a guest's memtables hold.  True: they exceed its part of the budget. */
static bool
is_over_budget(const struct intake *in)
{
    struct usage_account *guest = in->core->options.guest;

    return guest != NULL && !usage_hold_memtables(guest, mvcc_held_bytes(in->core->mvcc));
}

/*
 * True while the flush or the log's disk must catch up. A full disk never stalls us: the
 * wait could last forever, and evaluation must refuse puts and let deletes through. Nor
 * does one huge memtable, which a single large deletion can produce.
 *
 * The limit rises with each slice of the engine thread, so nobody waits for a whole flush.
 */
static bool
must_wait(const struct intake *in)
{
    struct mvcc *mvcc = in->core->mvcc;
    uint64_t backlog = in->core->options.backlog_bytes;
    uint64_t most = FROZEN_STALL * in->core->options.database.memtable_bytes;
    uint32_t frozen = mvcc_frozen_count(mvcc);

    if (atomic_load(&in->limits->disk_full)) /* puts are already refused */
        return false;
    if (most > backlog / 2)
        most = backlog / 2;
    return atomic_load(&in->log_buffer->unsynced_bytes) >
               (backlog / 8 < LOG_GROUP_FULL ? backlog / 8 : LOG_GROUP_FULL) ||
           (frozen > 1 && mvcc_held_bytes(mvcc) > most + mvcc_headway(mvcc)) ||
           (frozen > 0 && is_over_budget(in));
}

/* We do not stall on a full disk, so this is then the only limit on memtables. */
static bool
memtables_are_full(const struct intake *in)
{
    const struct node_options *o = &in->core->options;

    return atomic_load(&in->limits->engine_full) &&
           mvcc_held_bytes(in->core->mvcc) >
               o->backlog_bytes + FROZEN_STALL * o->database.memtable_bytes;
}

/*
 * [lock] Without an account, the backlog is queued requests plus unsynced entries. A single
 * entry may have any size, so entries count for at most half.
 */
static bool
own_backlog_is_full(const struct intake *in, const struct node_request *r)
{
    uint64_t most = in->core->options.backlog_bytes,
             unsynced = atomic_load(&in->log_buffer->unsynced_bytes);

    return in->own_bytes + cost_of(r) + (unsynced < most / 2 ? unsynced : most / 2) >
           most;
}

/* Internal requests are few, and the transports limit keepalives. */
static bool
needs_room(const struct node_request *r)
{
    return (int)r->op < NODE_INTERNAL && r->op != NODE_LEASE_KEEPALIVE;
}

/* [lock] The caller has charged the account. */
static void
give_back_room(struct intake *in, const struct node_request *r)
{
    if (r->account == NULL)
        in->own_bytes -= cost_of(r);
    else if (needs_room(r))
        usage_release(r->account, USAGE_BACKLOG, cost_of(r));
}

/* --- sharing the role ----------------------------------------------------------------------- */

/* Nobody waits for a keepalive as for a write. */
static bool
is_other_writer(const struct fair_lane *l, const void *account)
{
    return l->account != NULL && l->account != account && !l->is_express;
}

/*
 * [role] Follows a long request. That cannot be interrupted, so taking turns is not enough: each
 * write of a light account would wait for one. The long requests that make another account wait
 * therefore get one part in LONG_SHARE of the time. The credit lets an occasional one pass,
 * however long it is.
 */
static void
restrain(struct intake *in, uint64_t now)
{
    struct fair_lane *l = in->last.lane;
    uint64_t *paid = &l->owner_data[LONG_PAID_NS], ns = in->last.ns;
    uint64_t price = ns < LONG_CREDIT_NS / LONG_SHARE ? ns * LONG_SHARE : LONG_CREDIT_NS;

    if (l->is_express || usage_is_root(l->account))
        return;
    mutex_lock(&in->lock);
    if (fair_next_if(&in->queue, is_other_writer, l->account) != NULL) {
        *paid = (*paid > now ? *paid : now) + price;
        if (*paid > now + LONG_CREDIT_NS)
            fair_pause(&in->queue, l, *paid - LONG_CREDIT_NS);
    }
    mutex_unlock(&in->lock);
}

/* [lock, role] Charges the last request to its lane. */
static void
settle(struct intake *in)
{
    struct fair_lane *l = in->last.lane;

    if (l == NULL)
        return;
    in->last.lane = NULL;
    fair_done(&in->queue, l, in->last.ns);
    if (l->account == NULL)
        return;
    if ((l->owner_data[UNREPORTED_NS] += in->last.ns) >= REPORT_NS) {
        usage_spend(l->account, USAGE_WRITER_TIME, l->owner_data[UNREPORTED_NS]);
        l->owner_data[UNREPORTED_NS] = 0;
    }
}

/* --- waiting for a time --------------------------------------------------------------------- */

static struct pacing_rate
allowed_rate(const struct intake *in, uint64_t now)
{
    const struct limits *l = in->limits;
    uint64_t bytes = atomic_load(&l->pace);

    return (struct pacing_rate){
        .bytes = now < atomic_load(&l->pace_until_ns) ? bytes : 0,
        .writes = watch_rate_lower(watch_rate_get(&l->own_watchers, now),
                                   watch_rate_get(&l->peer_watchers, now))};
}

/* [lock] Returns true if the request must wait before it enters the queue. */
static bool
is_paced(struct intake *in, struct node_request *r)
{
    uint64_t now;

    if (in->limits->pace == 0 && in->limits->own_watchers.per_second == 0 &&
        in->limits->peer_watchers.per_second == 0 && in->pacing.held.length == 0)
        return false;
    now = core_now(in->core);
    if (!pacing_hold(&in->pacing, r, allowed_rate(in, now), now))
        return false;
    metric_add(&in->core->metrics, METRIC_WRITES_PACED, 1);
    return true;
}

/* [lock] */
static bool
has_waiting(const struct intake *in)
{
    return fair_has_paused(&in->queue) || in->pacing.held.length > 0;
}

/* [lock] Resumes the paused lanes and paced writes that are due. Returns when more are, or 0. */
static uint64_t
resume(struct intake *in, uint64_t now)
{
    struct pacing_rate rate = allowed_rate(in, now);
    uint64_t due;
    struct node_request *r;

    while ((r = pacing_next(&in->pacing, rate, now)) != NULL)
        fair_push(&in->queue, &r->queued, r->account, false);
    due = fair_resume(&in->queue, now);
    if (in->pacing.held.length > 0 && (due == 0 || in->pacing.due_ns < due))
        due = in->pacing.due_ns;
    return due;
}

/* --- the queue ------------------------------------------------------------------------------ */

static bool
is_express(const struct fair_lane *l, const void *)
{
    return l->is_express;
}

/* [lock] */
static struct fair_lane *
next_lane(const struct intake *in, bool stalls)
{
    return stalls ? fair_next_if(&in->queue, is_express, NULL) : fair_next(&in->queue);
}

/* [lock] Finds a keepalive that must go before `r`, which may end leases. */
static struct fair_item **
find_timely(struct intake *in, struct evaluation *e, const struct node_request *r,
            struct fair_lane **lane)
{
    struct fair_lane *l;

    for (uint32_t at = 0; (l = fair_each(&in->queue, &at)) != NULL;)
        for (struct fair_item **link = &l->head; l->is_express && *link != NULL;
             link = &(*link)->next)
            if (leases_keepalive_precedes(e, request_of(*link), r)) {
                *lane = l;
                return link;
            }
    return &(*lane)->head;
}

/*
 * Returns the next request, or NULL if there is none or it is *heavy and needs a worker.
 */
static struct node_request *
take(struct intake *in, struct evaluation *e, bool worker, bool *heavy)
{
    bool stalls = must_wait(in);
    struct node_request *r = NULL;
    struct fair_item **link = NULL;
    struct fair_lane *lane;

    mutex_lock(&in->lock);
    settle(in);
    if (has_waiting(in))
        resume(in, core_now(in->core));
    lane = next_lane(in, stalls);
    if (lane != NULL) {
        r = request_of(lane->head);
        link = request_counts_from_arrival(r) && leases_may_expire(e, r)
                   ? find_timely(in, e, r, &lane)
                   : &lane->head;
        r = request_of(*link);
    }
    *heavy = r != NULL && (request_is_heavy(r) || triggers_may_fire(e, r));
    if (*heavy && !worker)
        r = NULL;
    if (r != NULL) {
        fair_take(&in->queue, lane, link);
        give_back_room(in, r);
        in->last.lane = lane;
        in->last.ns = 0;
        if ((int)r->op == NODE_INTERNAL_EXPIRE && atomic_load(&in->keepalives_coming) > 0)
            r->expire.due_ns = 0; /* the keeper tries again */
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
    const struct fair_lane *l;
    uint32_t n = 0, at = 0;

    mutex_lock(&in->lock);
    while (in->queue.length > 1 && n < MVCC_PREFETCH_MAX &&
           (l = fair_each(&in->queue, &at)) != NULL)
        for (struct fair_item *i = l->head; i != NULL && n < MVCC_PREFETCH_MAX;
             i = i->next)
            key[n++] = request_first_key(request_of(i));
    mutex_unlock(&in->lock);
    if (n > 1)
        mvcc_prefetch(in->core->mvcc, key, n);
    return n;
}

/*
 * [lock] Hands the queue to the worker. intake_stop() empties the queue under this lock
 * before it frees the worker, so a non-empty queue proves that the worker exists.
 */
static void
call_worker(struct intake *in)
{
    if (in->queue.length + in->pacing.held.length > 0 &&
        !atomic_exchange(&in->drain_queued, true)) {
        metric_add(&in->core->metrics, METRIC_COMMIT_WAKEUPS, 1);
        workers_submit(in->worker, &in->drain);
        if (in->wakes_ns != 0)
            condition_signal(&in->woken);
    }
}

void
intake_wake(struct intake *in)
{
    mutex_lock(&in->lock);
    call_worker(in);
    mutex_unlock(&in->lock);
}

/* True if a request could be taken. Otherwise the worker will see to those that wait. */
static bool
has_work(struct intake *in, bool stalls, bool worker)
{
    uint64_t due = 0;
    bool found;

    mutex_lock(&in->lock);
    if (has_waiting(in))
        due = resume(in, core_now(in->core));
    found = next_lane(in, stalls) != NULL;
    if (!found && !worker && due != 0 && (in->wakes_ns == 0 || due < in->wakes_ns))
        call_worker(in);
    mutex_unlock(&in->lock);
    return found;
}

/* [worker] Returns true when a waiting request is due, or false if the job should end. */
static bool
await_paused(struct intake *in)
{
    bool is_due = false;

    mutex_lock(&in->lock);
    if (has_waiting(in)) {
        uint64_t now = core_now(in->core);
        uint32_t ready = in->queue.n_ready;

        in->wakes_ns = resume(in, now);
        is_due = in->queue.n_ready > ready;
        if (!is_due && in->wakes_ns != 0 && !in->closed && !in->drain_queued) {
            condition_wait_for(&in->woken, &in->lock, in->wakes_ns - now);
            is_due = !in->drain_queued;
        }
        in->wakes_ns = 0;
    }
    mutex_unlock(&in->lock);
    return is_due;
}

bool
intake_is_stalled(const struct intake *in)
{
    return atomic_load(&in->stalled);
}

void
intake_resume(struct intake *in)
{
    is_over_budget(in); /* a flush may have given memory back */
    if (atomic_load(&in->stalled) && !must_wait(in) &&
        atomic_exchange(&in->stalled, false))
        intake_wake(in);
}

uint32_t
intake_length(struct intake *in)
{
    uint32_t n;

    mutex_lock(&in->lock);
    n = in->queue.length + in->pacing.held.length;
    mutex_unlock(&in->lock);
    return n;
}

/* --- the role ------------------------------------------------------------------------------- */

static void submit(struct intake *in, struct node_request *r);

/* The polling thread saturates first, so it leaves a queue that will take long to the worker. */
static bool
is_long_queue(struct intake *in, uint64_t sample_ns)
{
    return intake_length(in) * sample_ns / SAMPLE_REQUESTS > TURN_NS / 3;
}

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
    uint32_t most = !worker && usage_has_guests(in->core->usage) ? SHARED_TURN_REQUESTS
                                                                 : TURN_REQUESTS;
    bool heavy;

    for (uint32_t i = 0, seen = 0; i < most; i++) {
        struct node_request *r;
        enum node_op op;
        uint64_t now;

        if (i >= seen)
            seen = i + look_ahead(in);
        r = take(in, e, worker, &heavy);
        if (r == NULL)
            return heavy;
        if (r->filling_epoch != atomic_load(&in->filling->epoch)) {
            in->keepalives_coming += r->op == NODE_LEASE_KEEPALIVE;
            submit(in, r); /* the engine was replaced while it waited */
            continue;
        }
        op = r->op; /* evaluate() may free the request */
        if (before == 0 && (worker || op != NODE_PUT || r->admit_reads_leases))
            before = core_now(in->core);
        trace_step(r->trace, TRACE_EVALUATE);
        evaluate(e, r);
        now = core_now(in->core);
        evaluate_measured(e, op, now - before, times);
        in->last.ns = before != 0 ? now - before : UNTIMED_NS;
        if (in->last.ns > LONG_NS && (heavy || e->last_steps > LONG_STEPS))
            restrain(in, now);
        before = now;
        times = 1;
        if (i == 0)
            until = now + TURN_NS;
        else if (now > until || (i == SAMPLE_REQUESTS && !worker &&
                                 is_long_queue(in, now + TURN_NS - until)))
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
        /* One deputy cannot stand in while several databases wait for the disk. */
        if (usage_has_guests(in->core->usage) || !defer(in->commit))
            intake_kick(in);
        /* Another thread may have enqueued and failed to get the role. Check again. */
        if (!has_work(in, false, worker))
            return;
        if (must_wait(in)) { /* set the flag, then recheck, or we may miss a resume */
            atomic_store(&in->stalled, true);
            if (must_wait(in) && !has_work(in, true, worker))
                return;
        }
        if (handed_over && !worker) {
            intake_wake(in);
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
    do
        drain(in, true);
    while (await_paused(in));
}

/* The requests of a batch are evaluated together, so that look_ahead() sees them. */
static void
drain_batch(struct deferred *d)
{
    struct intake *in = container_of(d, struct intake, batch);
    const struct log_sink *own = in->core->options.sink;
    const struct log_sink *before = own != NULL ? log_set_sink(own) : NULL;

    drain(in, false);
    if (own != NULL)
        log_set_sink(before);
}

/* --- submitting ----------------------------------------------------------------------------- */

static void
refuse(struct intake *in, struct node_request *r, enum etcd_error error)
{
    if (r->op == NODE_LEASE_KEEPALIVE)
        in->keepalives_coming--;
    metric_add(&in->core->metrics, METRIC_REQUESTS_FAILED, 1);
    r->error = request_outcome(r, error);
    r->done(r);
}

static void
proof_came(struct leadership_wait *w, bool proven)
{
    struct node_request *r = container_of(w, struct node_request, wait);

    if (proven)
        submit(r->intake, r);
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
    usage_spend(r->account, USAGE_BUCKET_REQUESTS, 1);
    if (status == T4_OK)
        submit(r->intake, r);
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

/* [lock] Returns true if the write now awaits a repair, or follows others that have. */
static bool
is_held(struct intake *in, struct node_request *r)
{
    if ((in->held == NULL && !core_writes_await_repair(in->core)) ||
        !request_is_client_write(r))
        return false;
    r->wait.until_ns = core_now(in->core) + REPAIR_WAIT_NS;
    *in->held_tail = r;
    in->held_tail = &r->next;
    return true;
}

/* [lock] */
static struct node_request *
take_held(struct intake *in)
{
    struct node_request *r = in->held;

    in->held = r->next;
    if (in->held == NULL)
        in->held_tail = &in->held;
    r->next = NULL;
    return r;
}

bool
intake_release_held(struct intake *in, uint64_t now)
{
    struct node_request *refused = NULL, **end = &refused;
    bool admits, any;

    mutex_lock(&in->lock);
    admits = in->held != NULL && !core_writes_await_repair(in->core);
    while (in->held != NULL && (admits || in->held->wait.until_ns <= now)) {
        struct node_request *r = take_held(in);

        if (!admits) {
            give_back_room(in, r);
            metric_add(&in->core->metrics, METRIC_REQUESTS_FAILED, 1);
            *end = r;
            end = &r->next;
        } else if (!is_paced(in, r)) {
            fair_push(&in->queue, &r->queued, r->account, false);
        }
    }
    any = in->held != NULL;
    mutex_unlock(&in->lock);
    if (admits)
        intake_wake(in);
    request_answer_all(refused, ETCD_STORE_IS_INCOMPLETE);
    return any;
}

/* On ETCD_OK the queue owns the request, and another thread may free it at any time. */
static enum etcd_error
enqueue(struct intake *in, struct node_request *r)
{
    bool is_keepalive = r->op == NODE_LEASE_KEEPALIVE, waits = false;
    enum etcd_error error = ETCD_OK;

    if (needs_room(r) &&
        (r->refusal = usage_charge(r->account, USAGE_BACKLOG, cost_of(r))) != NULL)
        return ETCD_BACKLOG_FULL;
    mutex_lock(&in->lock);
    if (in->closed)
        error = ETCD_STOPPED;
    else if (!atomic_load_explicit(&in->core->leading, memory_order_relaxed) &&
             !(request_local_is_taken(in->core) && request_is_local(r)))
        error = ETCD_NO_LEADER;
    else if (needs_room(r) && (memtables_are_full(in) ||
                               (r->account == NULL && own_backlog_is_full(in, r))))
        error = ETCD_BACKLOG_FULL;
    if (r->account == NULL)
        in->own_bytes += cost_of(r);
    if (error != ETCD_OK) {
        give_back_room(in, r);
    } else if (!(waits = is_held(in, r)) && !is_paced(in, r)) {
        /* Without an account it shares the lane of the expiry, so it is in order anyway. */
        fair_push(&in->queue, &r->queued, r->account, is_keepalive && r->account != NULL);
        if (is_keepalive)
            in->keepalives_coming--;
    }
    mutex_unlock(&in->lock);
    if (waits)
        core_stir(in->core);
    return error;
}

static void
submit(struct intake *in, struct node_request *r)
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

void
intake_resubmit(struct intake *in, struct node_request *r)
{
    submit(in, r);
}

void
intake_submit(struct intake *in, struct node_request *r)
{
    if (request_counts_from_arrival(r)) {
        /* Count it first: an expiry that misses the count is then older than it. */
        in->keepalives_coming += r->op == NODE_LEASE_KEEPALIVE;
        r->arrived_ns = core_lease_now(in->core);
    }
    r->paced_until_ns = 0;
    submit(in, r);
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
    o->request.was_cold = false;
    intake_submit(in, &o->request);
}

/* --- start and stop ------------------------------------------------------------------------- */

void
intake_init(struct intake *in)
{
    mutex_init(&in->lock);
    condition_init(&in->woken);
    /* With the pool's reserve, this leaves a little for the entries that wait for the disk. */
    usage_set_capacity(usage_clients(in->core->usage, in->core->options.guest),
                       USAGE_BACKLOG, in->core->options.backlog_bytes / 4 * 3);
    in->held_tail = &in->held;
    in->drain.run = drain_job;
    in->batch.run = drain_batch;
}

void
intake_free(struct intake *in)
{
    fair_free(&in->queue);
    fair_free(&in->pacing.held);
    condition_destroy(&in->woken);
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
    condition_signal(&in->woken);
    mutex_unlock(&in->lock);
}

void
intake_stop(struct intake *in)
{
    struct node_request *queued = NULL, **end = &queued;
    struct fair_lane *l;

    CHECK(in->closed); /* or a later request would never be answered */
    /* Taking the role waits for the last evaluation. The closed queue stays empty. */
    role_take(in->role);
    mutex_lock(&in->lock);
    settle(in);
    resume(in, UINT64_MAX);
    for (; (l = fair_next(&in->queue)) != NULL; end = &(*end)->next) {
        *end = request_of(fair_take(&in->queue, l, &l->head));
        fair_done(&in->queue, l, 0);
        give_back_room(in, *end);
    }
    for (; in->held != NULL; end = &(*end)->next) {
        *end = take_held(in);
        give_back_room(in, *end);
    }
    mutex_unlock(&in->lock);
    role_leave(in->role);
    request_answer_all(queued, ETCD_STOPPED); /* certainly not applied */
    deferred_wait(&in->batch);
    workers_free(in->worker);
    in->worker = NULL;
}

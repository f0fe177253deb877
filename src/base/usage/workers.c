/*
 * workers.c - a pool of threads over one fair queue.  See workers.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/workers.h"

#include "base/env/coarse.h"
#include "base/env/lazy.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "base/usage/guests.h"

/*
 * The clock is coarse, so most short jobs measure 0 and a few a whole tick.  The sum is
 * right, and this floor lets accounts take turns in between.
 */
#define JOB_MIN_NS 50000u

struct worker {
    struct workers *pool;
    struct thread thread;
    bool is_running;                    /* [lock] */
    const struct usage_account *tenant; /* [lock] whose job it runs, or NULL */
};

struct workers {
    struct workers_options options; /* [const] */
    const struct log_sink *sink;    /* [const] */
    uint32_t most;                  /* [const] threads */
    struct timer retry;             /* after the system has refused a thread */
    struct mutex lock;
    struct condition work;        /* [lock] a job may start, or stopping */
    struct condition drained;     /* [lock] */
    struct fair_queue queue;      /* [lock] */
    uint32_t idle, busy, started; /* [lock] threads */
    uint32_t n_draining;          /* [lock] callers that wait for `drained` */
    bool stopping;                /* [lock] */
    struct worker worker[];
};

static _Thread_local struct usage_account *current;

struct usage_account *
workers_account(void)
{
    return current;
}

/*
 * [lock] All databases share the threads for REST.  A guest may have any number of users, so
 * together they get half of the threads, and two more for root and keepalives.
 */
static bool
has_tenants_share(const struct workers *w, const struct fair_lane *l)
{
    uint32_t n = 0, most = w->options.threads / 2;
    const struct usage_account *tenant;

    if (w->options.waiting != USAGE_REST_REQUESTS || !usage_is_guest(l->account))
        return false;
    tenant = usage_tenant(l->account);
    for (uint32_t i = 0; i < w->most; i++)
        n += w->worker[i].tenant == tenant;
    if (l->running == 0 && (l->is_express || usage_is_root(l->account)))
        most += 2;
    return n >= most;
}

/* [lock] The fewer spare threads are left, the fewer jobs may an account have running. */
static bool
may_start(const struct fair_lane *l, const void *workers)
{
    const struct workers *w = workers;
    uint32_t all = w->options.threads + w->options.spare;

    if (has_tenants_share(w, l))
        return false;
    if (w->busy < w->options.threads)
        return true;
    if (w->options.spare == 0 || l->account == NULL)
        return false;
    return w->busy + l->running < all || (w->busy <= all && l->running == 0 &&
                                          (l->is_express || usage_is_root(l->account)));
}

static void *worker_main(void *arg);

/* [lock] */
static void
start_thread(struct workers *w)
{
    const struct log_sink *before = log_set_sink(w->sink);
    struct worker *k = w->worker;

    CHECK(w->started < w->most);
    while (k->is_running)
        k++;
    k->pool = w;
    k->is_running =
        thread_try_start(&k->thread, w->options.name, worker_main, k, THREAD_STACK_BYTES);
    w->started += k->is_running;
    log_set_sink(before);
    if (k->is_running)
        return;
    /* Even if there are others: their jobs may be waiting for this one. */
    shortage_note(RESOURCE_THREADS);
    timer_set(&w->retry, THREAD_RETRY_NS);
}

/* [lock] Finds a thread for the next job.  If no new one starts, a busy one takes it. */
static void
dispatch(struct workers *w)
{
    if (fair_next_if(&w->queue, may_start, w) == NULL)
        return;
    if (w->idle > 0)
        condition_signal(&w->work);
    else if (w->busy == w->started)
        start_thread(w);
}

static void
retry(struct timer *t)
{
    struct workers *w = container_of(t, struct workers, retry);

    mutex_lock(&w->lock);
    dispatch(w);
    mutex_unlock(&w->lock);
}

/* USAGE_PERMITS: the pool's jobs need none. */
static enum usage_permit
permit_of(const struct workers *w)
{
    switch (w->options.waiting) {
    case USAGE_LONG_READS: return PERMIT_READ;
    case USAGE_SCRIPT_CALLS:
    case USAGE_MODULE_REQUESTS: return PERMIT_SCRIPT;
    case USAGE_HISTORY_READS:
    case USAGE_HISTORY_CHANGES:
    case USAGE_UPKEEP:
    case USAGE_SNAPSHOTS: return PERMIT_TRAVEL;
    default: return USAGE_PERMITS;
    }
}

/* A database that closes must not wait for the permit of one that waits for its closing. */
static bool
is_draining(const void *workers)
{
    struct workers *w = (struct workers *)(uintptr_t)workers;
    bool is;

    mutex_lock(&w->lock);
    is = w->n_draining > 0;
    mutex_unlock(&w->lock);
    return is;
}

/* Returns the job's duration.  The lane keeps the account valid. */
static uint64_t
run(const struct workers *w, struct job *job, struct usage_account *account,
    bool is_express)
{
    enum usage_permit permit = permit_of(w);
    bool has_permit = permit != USAGE_PERMITS && !is_express &&
                      usage_take_permit(account, permit, is_draining, w);
    uint64_t began = coarse_now_ns(), ns;

    if (job->is_charged)
        usage_release(account, (enum usage_pool)w->options.waiting, 1);
    current = account;
    job->run(job);
    current = NULL;
    if (has_permit)
        usage_return_permit(account, permit);
    ns = coarse_now_ns() - began;
    if (w->options.time >= 0 && ns > 0)
        usage_spend(account, (enum usage_pool)w->options.time, ns);
    return ns;
}

static void *
worker_main(void *arg)
{
    struct worker *self = arg;
    struct workers *w = self->pool;
    bool is_wanted = true;

    mutex_lock(&w->lock);
    for (;;) {
        struct fair_lane *lane = fair_next_if(&w->queue, may_start, w);
        struct job *job;
        uint64_t ns;

        if (lane == NULL) {
            if (w->n_draining > 0 && w->busy == 0)
                condition_broadcast(&w->drained);
            if (w->stopping || !is_wanted || shortage_of(RESOURCE_THREADS))
                break;
            w->idle++;
            is_wanted = condition_wait_for(&w->work, &w->lock, THREAD_IDLE_NS);
            w->idle--;
            continue;
        }
        job = container_of(fair_take(&w->queue, lane, &lane->head), struct job, item);
        is_wanted = true;
        w->busy++;
        self->tenant = usage_is_guest(lane->account) ? usage_tenant(lane->account) : NULL;
        dispatch(w);
        mutex_unlock(&w->lock);
        ns = run(w, job, lane->account, lane->is_express);
        mutex_lock(&w->lock);
        w->busy--;
        self->tenant = NULL;
        fair_done(&w->queue, lane, JOB_MIN_NS + ns);
    }
    if (!w->stopping) { /* or workers_free() joins us */
        thread_detach(&self->thread);
        self->is_running = false;
        w->started--;
    }
    mutex_unlock(&w->lock);
    return NULL;
}

struct workers *
workers_new_shared(const struct workers_options *o)
{
    uint32_t most = o->threads + o->spare + (o->spare > 0);
    struct workers *w = mem_zalloc(sizeof *w + most * sizeof w->worker[0]);

    ASSERT(o->spare <= o->threads);
    w->options = *o;
    w->sink = log_get_sink();
    w->most = most;
    timer_init(&w->retry, retry);
    mutex_init(&w->lock);
    condition_init(&w->work);
    condition_init(&w->drained);
    return w;
}

struct workers *
workers_new(const char *name, uint32_t n)
{
    return workers_new_shared(
        &(struct workers_options){name, .threads = n, .waiting = -1, .time = -1});
}

enum kind { PLAIN, CHARGED, EXPRESS };

static void
push(struct workers *w, struct job *job, struct usage_account *account, enum kind kind)
{
    job->is_charged = kind == CHARGED;
    mutex_lock(&w->lock);
    job->has_waited = w->busy + w->queue.length >= w->options.threads;
    fair_push(&w->queue, &job->item, account, kind == EXPRESS);
    dispatch(w);
    mutex_unlock(&w->lock);
}

void
workers_submit(struct workers *w, struct job *job)
{
    push(w, job, NULL, PLAIN);
}

void
workers_submit_for(struct workers *w, struct job *job, struct usage_account *account)
{
    push(w, job, account, PLAIN);
}

void
workers_submit_express(struct workers *w, struct job *job, struct usage_account *account)
{
    push(w, job, account, EXPRESS);
}

const struct usage_refusal *
workers_offer(struct workers *w, struct job *job, struct usage_account *account)
{
    const struct usage_refusal *refusal;

    ASSERT(w->options.waiting >= 0);
    refusal = usage_charge(account, (enum usage_pool)w->options.waiting, 1);
    if (refusal == NULL)
        push(w, job, account, CHARGED);
    return refusal;
}

/* [lock] */
static void
drain(struct workers *w)
{
    w->n_draining++;
    while (w->busy > 0 || w->queue.length > 0)
        condition_wait(&w->drained, &w->lock);
    w->n_draining--;
}

void
workers_drain(struct workers *w)
{
    mutex_lock(&w->lock);
    drain(w);
    mutex_unlock(&w->lock);
}

void
workers_free(struct workers *w)
{
    mutex_lock(&w->lock);
    drain(w);
    w->stopping = true;
    condition_broadcast(&w->work);
    mutex_unlock(&w->lock);
    for (uint32_t i = 0; i < w->most; i++)
        if (w->worker[i].is_running)
            thread_join(&w->worker[i].thread);
    timer_destroy(&w->retry);
    condition_destroy(&w->drained);
    fair_free(&w->queue);
    condition_destroy(&w->work);
    mutex_destroy(&w->lock);
    mem_free(w);
}

/* --- many calls at once ------------------------------------------------------------- */

struct each {
    void (*fn)(void *arg, size_t i);
    void *arg;
    struct usage_account *account; /* the caller's */
    size_t n;
    _Atomic size_t next;
};

static void *
each_main(void *each)
{
    struct each *e = each;

    current = e->account;
    for (size_t i; (i = e->next++) < e->n;)
        e->fn(e->arg, i);
    return NULL;
}

void
workers_each(const char *name, uint32_t threads, size_t n,
             void (*fn)(void *arg, size_t i), void *arg)
{
    struct each e = {fn, arg, current, n, 0};
    struct thread *helper = mem_alloc((threads + 1) * sizeof *helper);
    size_t started = 0;

    while (started + 1 < threads && started + 1 < n && e.next < n &&
           thread_try_start(&helper[started], name, each_main, &e, THREAD_STACK_BYTES))
        started++;
    each_main(&e);
    while (started > 0)
        thread_join(&helper[--started]);
    mem_free(helper);
}

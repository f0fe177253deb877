/*
 * password_queue.c - one list in the order of service.  See password_queue.h.
 *
 * When a job starts, all jobs of the same source move to the end.  Walking the list costs
 * microseconds, and a password tens of milliseconds.
 *
 * Lock: password_queue.lock comes only before that of a lazy thread.  Jobs run without it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "auth/password_queue.h"

#include "base/env/allowance.h"
#include "base/env/lazy.h"
#include "base/hash.h"
#include "base/memory.h"
#include "base/usage/guests.h"

#define DEFAULT_THREADS_MAX 8u

struct hasher {
    struct password_queue *queue;
    struct lazy_thread thread;
    bool is_busy; /* [lock] it will look at the queue again */
};

struct password_queue {
    uint64_t seed;
    uint32_t n_threads;
    struct usage_account *database; /* or NULL */
    struct mutex lock;
    struct password_job *first; /* [lock] */
    bool stopping;              /* [lock] */
    struct hasher hasher[];
};

/* --- the order [lock] --------------------------------------------------------------- */

static void
move_to_end(struct password_queue *q, int kind, uint64_t source)
{
    struct password_job *moved = NULL, **moved_end = &moved, **link = &q->first;

    while (*link != NULL) {
        struct password_job *job = *link;

        if (job->source[kind] == source) {
            *link = job->next;
            *moved_end = job;
            moved_end = &job->next;
        } else {
            link = &job->next;
        }
    }
    *moved_end = NULL;
    *link = moved;
}

/* Otherwise a guesser could gain turns by reconnecting for each guess. */
static bool
is_abandoned(const struct password_job *job)
{
    return job->peer != NULL && job->peer->closed;
}

static struct password_job *
take_next(struct password_queue *q)
{
    struct password_job *job = q->first;

    q->first = job->next;
    if (is_abandoned(job))
        return job;
    for (int kind = 0; kind < SOURCES; kind++) /* the last move weighs most */
        move_to_end(q, kind, job->source[kind]);
    return job;
}

/* Returns the new length of the queue. */
static uint32_t
append(struct password_queue *q, struct password_job *job)
{
    struct password_job **link = &q->first;
    uint32_t n = 1;

    for (; *link != NULL; link = &(*link)->next, n++)
        for (int kind = 0; kind < SOURCES; kind++)
            job->crowd += (*link)->source[kind] == job->source[kind];
    *link = job;
    return n;
}

static struct password_job *
take_most_crowded(struct password_queue *q)
{
    struct password_job **worst = &q->first, *job;

    for (struct password_job **link = worst; *link != NULL && !is_abandoned(*worst);
         link = &(*link)->next)
        if (is_abandoned(*link) || (*link)->crowd >= (*worst)->crowd)
            worst = link;
    job = *worst;
    *worst = job->next;
    return job;
}

/* --- threads ------------------------------------------------------------------------ */

static uint64_t
work(void *arg)
{
    struct hasher *h = arg;
    struct password_queue *q = h->queue;
    struct password_job *job;
    enum etcd_error refusal;

    mutex_lock(&q->lock);
    refusal = q->stopping ? ETCD_STOPPED : ETCD_OK;
    job = q->first != NULL ? take_next(q) : NULL;
    h->is_busy = job != NULL;
    mutex_unlock(&q->lock);
    if (job == NULL)
        return UNTIL_WOKEN;
    if (is_abandoned(job) || refusal != ETCD_OK) {
        job->run(job, is_abandoned(job) ? ETCD_TIMEOUT : refusal);
        return 0;
    }
    usage_take_permit(q->database, PERMIT_PASSWORD, NULL, NULL);
    job->run(job, ETCD_OK);
    usage_return_permit(q->database, PERMIT_PASSWORD);
    return 0;
}

/* [lock] */
static void
wake_one(struct password_queue *q)
{
    for (struct hasher *h = q->hasher; h < q->hasher + q->n_threads; h++)
        if (!h->is_busy) {
            h->is_busy = true;
            lazy_wake(&h->thread);
            return;
        }
}

static uint32_t
default_threads(void)
{
    uint32_t half = allowed_cores() / 2;

    return half < 1 ? 1 : half > DEFAULT_THREADS_MAX ? DEFAULT_THREADS_MAX : half;
}

struct password_queue *
password_queue_new(uint32_t threads, uint64_t seed)
{
    uint32_t n = threads > 0 ? threads : default_threads();
    struct password_queue *q = mem_zalloc(sizeof *q + n * sizeof q->hasher[0]);

    q->seed = seed;
    q->n_threads = n;
    mutex_init(&q->lock);
    for (struct hasher *h = q->hasher; h < q->hasher + n; h++) {
        h->queue = q;
        lazy_init(&h->thread);
        lazy_start(&h->thread, "t4-password", work, h);
    }
    return q;
}

void
password_queue_work_for(struct password_queue *q, struct usage_account *database)
{
    q->database = database;
}

void
password_queue_submit(struct password_queue *q, struct password_job *job,
                      const struct peer *peer, struct t4_slice user)
{
    uint64_t host =
        peer != NULL ? hash_bytes(q->seed, peer->host, strlen(peer->host)) : 0;
    struct password_job *refused = NULL;

    *job = (struct password_job){
        .run = job->run,
        .peer = peer,
        .source[SOURCE_CONNECTION] = (uintptr_t)peer,
        /* Per host, so that guessing root's password does not delay root elsewhere. */
        .source[SOURCE_USER] = hash_bytes(host, user.data, user.len),
        .source[SOURCE_HOST] = host,
    };
    mutex_lock(&q->lock);
    if (q->stopping) {
        mutex_unlock(&q->lock);
        job->run(job, ETCD_STOPPED);
        return;
    }
    if (append(q, job) > PASSWORD_QUEUE_MAX)
        refused = take_most_crowded(q);
    wake_one(q);
    mutex_unlock(&q->lock);
    if (refused != NULL)
        refused->run(refused, ETCD_TOO_MANY_REQUESTS);
}

void
password_queue_stop(struct password_queue *q)
{
    mutex_lock(&q->lock);
    q->stopping = true;
    mutex_unlock(&q->lock);
    for (uint32_t i = 0; i < q->n_threads; i++)
        lazy_stop(&q->hasher[i].thread);
    while (work(q->hasher) == 0) /* refuses the rest */
        continue;
}

void
password_queue_free(struct password_queue *q)
{
    password_queue_stop(q);
    for (uint32_t i = 0; i < q->n_threads; i++)
        lazy_destroy(&q->hasher[i].thread);
    mutex_destroy(&q->lock);
    mem_free(q);
}

/*
 * timer.c - a heap of timers, the thread that fires them, and its standby.  See timer.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/timer.h"

#include <time.h>

#include "base/env/defer.h"
#include "base/env/thread.h"
#include "base/heap.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"

#define UNSET UINT64_MAX
#define STUCK_NS (100 * MILLISECOND)
#define BATCH_NS (2 * MILLISECOND) /* deferred work waits at most this long */

struct post {
    struct thread thread;
    bool is_taken;
};

/* The lock protects all of it, and the timers' members. */
struct timers {
    struct mutex lock;
    struct condition wake, standby_wake, fired;
    struct timer **heap;
    size_t n_set, n_timers, capacity;
    struct post runner, standby;
    bool is_busy;       /* the runner is inside a batch */
    uint64_t calls;     /* how many it has begun */
    uint64_t called_ns; /* when it began the last one */
};

/* Never freed.  The simulation swaps it for each of its processes. */
static struct timers *_Atomic process_timers;

uint64_t
timer_now_ns(void)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    return (uint64_t)now.tv_sec * SECOND + (uint64_t)now.tv_nsec;
}

/* --- the heap [lock] ---------------------------------------------------------------- */

static bool
is_earlier(const struct timer *a, const struct timer *b)
{
    return a->due_ns < b->due_ns;
}

#define PLACED(t, at) ((t)->position = (at))
DEFINE_HEAP(heap, struct timer *, is_earlier, PLACED);

static void
unset(struct timers *s, struct timer *t)
{
    if (t->due_ns != UNSET && !t->is_firing)
        heap_remove(s->heap, --s->n_set, t->position);
    t->due_ns = UNSET;
}

static void
enter(struct timers *s, struct timer *t, size_t at)
{
    heap_settle(s->heap, s->n_set, at, t);
    if (t->position == 0 && !s->is_busy)
        condition_signal(&s->wake);
}

/* --- the threads [lock] ------------------------------------------------------------- */

static bool
is_mine(const struct post *p)
{
    return p->is_taken && pthread_equal(p->thread.t, pthread_self());
}

static void *timer_main(void *arg);

static void
fire_first(struct timers *s)
{
    struct timer *t = s->heap[0];

    if (t->ticks && !s->standby.is_taken)
        s->standby.is_taken = thread_try_start(&s->standby.thread, "t4-timer", timer_main,
                                               s, THREAD_STACK_BYTES);
    unset(s, t);
    t->is_firing = true;
    s->calls++;
    s->called_ns = timer_now_ns();
    mutex_unlock(&s->lock);
    log_set_sink(t->sink);
    t->fire(t);
    log_set_sink(NULL);
    mutex_lock(&s->lock);
    t->is_firing = false;
    if (t->due_ns != UNSET)
        enter(s, t, s->n_set++);
    if (t->is_stopped)
        condition_broadcast(&s->fired);
}

static void
run_batch(struct timers *s, uint64_t now)
{
    s->is_busy = true;
    defer_begin();
    do
        fire_first(s);
    while (is_mine(&s->runner) && s->n_set > 0 && s->heap[0]->due_ns <= now &&
           (s->calls % 16 != 0 || timer_now_ns() - now < BATCH_NS));
    mutex_unlock(&s->lock);
    defer_end();
    mutex_lock(&s->lock);
    if (is_mine(&s->runner))
        s->is_busy = false;
}

/*
 * Takes over a call that has lasted STUCK_NS, or twice that if it began just after we looked.
 * The stuck thread ends when its call returns.
 */
static void
stand_by(struct timers *s)
{
    uint64_t busy_ns = timer_now_ns() - s->called_ns;

    if (!s->is_busy || busy_ns < STUCK_NS) {
        condition_wait_for(&s->standby_wake, &s->lock,
                           s->is_busy ? STUCK_NS - busy_ns : 2 * STUCK_NS);
        return;
    }
    thread_detach(&s->runner.thread);
    s->runner = s->standby;
    s->standby.is_taken = s->is_busy = false;
}

static void *
timer_main(void *arg)
{
    struct timers *s = arg;

    log_set_sink(NULL); /* it outlives the database that started it */
    mutex_lock(&s->lock);
    while (is_mine(&s->standby))
        stand_by(s);
    while (is_mine(&s->runner)) {
        uint64_t now = timer_now_ns();

        if (s->n_set == 0)
            condition_wait(&s->wake, &s->lock);
        else if (s->heap[0]->due_ns > now)
            condition_wait_for(&s->wake, &s->lock, s->heap[0]->due_ns - now);
        else
            run_batch(s, now);
    }
    mutex_unlock(&s->lock);
    return NULL;
}

/* --- the interface ------------------------------------------------------------------ */

/* A child has none of our threads, and must not touch its parent's databases. */
static void
forget_after_fork(void)
{
    atomic_store(&process_timers, NULL);
}

static struct timers *
timers_of_process(void)
{
    static _Atomic bool watches_forks;
    struct timers *s = atomic_load(&process_timers), *other = NULL;

    if (s != NULL)
        return s;
    if (!atomic_exchange(&watches_forks, true))
        pthread_atfork(NULL, NULL, forget_after_fork);
    s = mem_zalloc(sizeof *s);
    mutex_init(&s->lock);
    condition_init(&s->wake);
    condition_init(&s->standby_wake);
    condition_init(&s->fired);
    if (atomic_compare_exchange_strong(&process_timers, &other, s))
        return s;
    mem_free(s);
    return other;
}

void
timer_init(struct timer *t, void (*fire)(struct timer *t))
{
    struct timers *s = timers_of_process();

    *t = (struct timer){
        .fire = fire, .timers = s, .sink = log_get_sink(), .due_ns = UNSET};
    mutex_lock(&s->lock);
    if (s->n_timers++ == s->capacity) {
        s->capacity = 2 * s->capacity + 16;
        s->heap = mem_realloc(s->heap, s->capacity * sizeof *s->heap);
    }
    if (!s->runner.is_taken)
        thread_start(&s->runner.thread, "t4-timer", timer_main, s);
    s->runner.is_taken = true;
    mutex_unlock(&s->lock);
}

static void
set(struct timer *t, uint64_t due_ns, bool ticks)
{
    struct timers *s = t->timers;

    mutex_lock(&s->lock);
    t->ticks |= ticks;
    if (!t->is_stopped && due_ns < t->due_ns) {
        bool is_new = t->due_ns == UNSET;

        t->due_ns = due_ns;
        if (!t->is_firing)
            enter(s, t, is_new ? s->n_set++ : t->position);
    }
    mutex_unlock(&s->lock);
}

void
timer_set(struct timer *t, uint64_t ns)
{
    set(t, timer_now_ns() + ns, false);
}

void
timer_set_tick(struct timer *t, uint64_t period_ns)
{
    set(t, (timer_now_ns() / period_ns + 1) * period_ns, true);
}

void
timer_stop(struct timer *t)
{
    struct timers *s = t->timers;

    mutex_lock(&s->lock);
    t->is_stopped = true;
    unset(s, t);
    while (t->is_firing)
        condition_wait(&s->fired, &s->lock);
    mutex_unlock(&s->lock);
}

void
timer_destroy(struct timer *t)
{
    struct timers *s = t->timers;
    struct post runner = {0}, standby = {0};

    if (s == NULL)
        return;
    timer_stop(t);
    t->timers = NULL;
    mutex_lock(&s->lock);
    if (--s->n_timers == 0) {
        runner = s->runner;
        standby = s->standby;
        s->runner.is_taken = s->standby.is_taken = s->is_busy = false;
        condition_broadcast(&s->wake);
        condition_broadcast(&s->standby_wake);
    }
    mutex_unlock(&s->lock);
    if (runner.is_taken)
        thread_join(&runner.thread);
    if (standby.is_taken)
        thread_join(&standby.thread);
}

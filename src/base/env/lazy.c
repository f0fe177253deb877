/*
 * lazy.c - see lazy.h.  A thread keeps its own time, and hands that to the timer when it ends.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/lazy.h"

#include "base/log.h"
#include "base/memory.h"
#include "base/shortage.h"

/* [lock] */
static void
set_timer(struct lazy_thread *l, uint64_t now)
{
    if (l->due_ns != UNTIL_WOKEN)
        timer_set(&l->timer, l->due_ns > now ? l->due_ns - now : 0);
}

/* [lock] Returns false if the thread should end instead. */
static bool
await_turn(struct lazy_thread *l, uint64_t stay_until_ns)
{
    while (l->is_started && !l->is_woken) {
        uint64_t now = timer_now_ns();

        if (l->due_ns <= now)
            break;
        if (shortage_of(RESOURCE_THREADS)) /* somebody else needs this one */
            return false;
        if (l->due_ns - now < THREAD_IDLE_NS)
            condition_wait_for(&l->wake, &l->lock, l->due_ns - now);
        else if (now < stay_until_ns)
            condition_wait_for(&l->wake, &l->lock, stay_until_ns - now);
        else
            return false;
    }
    return l->is_started;
}

static void *
lazy_main(void *arg)
{
    struct lazy_thread *l = arg;
    uint64_t stay_until_ns = 0; /* a turn that was merely due predicts no others */

    mutex_lock(&l->lock);
    while (await_turn(l, stay_until_ns)) {
        bool was_woken = l->is_woken;
        uint64_t ns, now;

        l->is_woken = false;
        mutex_unlock(&l->lock);
        ns = l->turn(l->arg);
        now = timer_now_ns();
        mutex_lock(&l->lock);
        l->due_ns = ns < UNTIL_WOKEN - now ? now + ns : UNTIL_WOKEN;
        if (was_woken)
            stay_until_ns = now + THREAD_IDLE_NS;
    }
    if (l->is_started) { /* or lazy_stop() joins us */
        l->has_thread = false;
        thread_detach(&l->thread);
        set_timer(l, timer_now_ns());
    }
    mutex_unlock(&l->lock);
    return NULL;
}

/* [lock] */
static void
start_thread(struct lazy_thread *l)
{
    const struct log_sink *before = log_set_sink(l->timer.sink);

    l->has_thread =
        thread_try_start(&l->thread, l->name, lazy_main, l, THREAD_STACK_BYTES);
    log_set_sink(before);
    if (l->has_thread)
        return;
    shortage_note(RESOURCE_THREADS);
    timer_set(&l->timer, THREAD_RETRY_NS);
}

/* The timer may have been set for a turn that has happened meanwhile. */
static void
on_timer(struct timer *t)
{
    struct lazy_thread *l = container_of(t, struct lazy_thread, timer);
    uint64_t now = timer_now_ns();

    mutex_lock(&l->lock);
    if (l->is_started && !l->has_thread) {
        if (l->is_woken || l->due_ns <= now)
            start_thread(l);
        else
            set_timer(l, now);
    }
    mutex_unlock(&l->lock);
}

void
lazy_init(struct lazy_thread *l)
{
    *l = (struct lazy_thread){0};
    mutex_init(&l->lock);
    condition_init(&l->wake);
}

void
lazy_start(struct lazy_thread *l, const char *name, lazy_turn *turn, void *arg)
{
    timer_init(&l->timer, on_timer);
    mutex_lock(&l->lock);
    ASSERT(!l->is_started && !l->has_thread);
    l->name = name;
    l->turn = turn;
    l->arg = arg;
    l->due_ns = UNTIL_WOKEN;
    l->is_started = true;
    l->is_woken = false;
    mutex_unlock(&l->lock);
}

void
lazy_wake(struct lazy_thread *l)
{
    mutex_lock(&l->lock);
    if (l->is_started && !l->is_woken) {
        l->is_woken = true;
        if (l->has_thread)
            condition_signal(&l->wake);
        else
            start_thread(l);
    }
    mutex_unlock(&l->lock);
}

void
lazy_stop(struct lazy_thread *l)
{
    bool has_thread;

    mutex_lock(&l->lock);
    has_thread = l->has_thread;
    l->is_started = l->has_thread = false;
    condition_signal(&l->wake);
    mutex_unlock(&l->lock);
    if (has_thread)
        thread_join(&l->thread);
    timer_destroy(&l->timer);
}

void
lazy_destroy(struct lazy_thread *l)
{
    lazy_stop(l);
    condition_destroy(&l->wake);
    mutex_destroy(&l->lock);
}

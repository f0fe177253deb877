/*
 * deputy.c - a thread that runs a loop while the loop's own thread waits for the disk.
 *
 * A write that comes alone is cheapest if the thread that read it also syncs it.  But no
 * other request may wait for that sync.  So the deputy watches the loop's epoll set
 * meanwhile.  Usually nothing arrives, and it never wakes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <unistd.h>

#include "api/h2/h2_int.h"
#include "base/memory.h"

#define PATROL_MS 1000u /* nothing else wakes the deputy for the loop's timers */

/* The deputy wakes once when the loop has these events.  0: never. */
static bool
watch(struct loop *l, int operation, uint32_t events)
{
    struct epoll_event event = {.events = events | EPOLLONESHOT};

    return epoll_ctl(l->deputy.epoll, operation, l->epoll, &event) == 0;
}

static bool
take_over(struct deputy *d)
{
    struct loop *l = container_of(d, struct loop, deputy.calls);

    if (l->draining || l->stopping || !loop_may_rest(l))
        return false;
    loop_here = NULL;
    atomic_store(&l->deputy.on_duty, true);
    watch(l, EPOLL_CTL_MOD, EPOLLIN);
    return true;
}

static void
hand_back(struct deputy *d)
{
    struct loop *l = container_of(d, struct loop, deputy.calls);

    atomic_store(&l->deputy.on_duty, false);
    mutex_lock(&l->loan); /* waits for the end of the deputy's turn */
    watch(l, EPOLL_CTL_MOD, 0);
    atomic_store(&l->sleeping, false);
    mutex_unlock(&l->loan);
    loop_here = l;
}

/* [loan] Runs the loop until it may rest.  Returns how many milliseconds to sleep. */
static int
serve(struct loop *l)
{
    while (atomic_load(&l->deputy.on_duty) && !l->exiting) {
        loop_step(l);
        if (loop_may_rest(l)) {
            watch(l, EPOLL_CTL_MOD, EPOLLIN);
            return loop_timeout(l, PATROL_MS);
        }
    }
    return PATROL_MS;
}

static void *
deputy_main(void *arg)
{
    struct loop *l = loop_here = arg;
    struct epoll_event event = {0};
    int timeout = PATROL_MS;

    pace_note(&(struct pace){0}, 1); /* it serves the odd request */
    while (epoll_wait(l->deputy.epoll, &event, 1, timeout) <= 0 ||
           !(event.events & EPOLLOUT)) {
        mutex_lock(&l->loan);
        timeout = serve(l);
        mutex_unlock(&l->loan);
    }
    return NULL;
}

void
deputy_start(struct loop *l)
{
    l->deputy.epoll = epoll_create1(EPOLL_CLOEXEC);
    if (l->deputy.epoll < 0)
        return;
    if (!watch(l, EPOLL_CTL_ADD, 0) || epoll_ctl(l->deputy.epoll, EPOLL_CTL_ADD, l->wake,
                                                 &(struct epoll_event){0}) != 0) {
        close(l->deputy.epoll);
        return;
    }
    l->deputy.calls = (struct deputy){take_over, hand_back};
    l->deputy.started = true;
    thread_start(&l->deputy.thread, "t4-deputy", deputy_main, l);
}

void
deputy_stop(struct loop *l)
{
    if (!l->deputy.started)
        return;
    /* An eventfd is always writable, so this wakes the deputy. */
    epoll_ctl(l->deputy.epoll, EPOLL_CTL_MOD, l->wake,
              &(struct epoll_event){.events = EPOLLOUT});
    thread_join(&l->deputy.thread);
    close(l->deputy.epoll);
}

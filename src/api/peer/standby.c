/*
 * standby.c - a second thread that reads a connection while the first waits for the disk.
 *
 * A message is cheapest if the thread that read it also does the work, including a sync.  But
 * heartbeats and other requests must not wait for that.  So the standby thread watches the
 * socket meanwhile.  Usually nothing arrives, and it never wakes.  Otherwise the two threads
 * swap roles, so the reader never has to be called back.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "api/peer/network_int.h"
#include "base/memory.h"

/* The standby wakes once when the socket has these events.  0: only when it fails. */
static bool
watch(struct peer_connection *c, int operation, uint32_t events)
{
    struct epoll_event event = {.events = events | EPOLLONESHOT};

    return epoll_ctl(c->standby.epoll, operation, c->fd, &event) == 0;
}

/* [lock] Most connections never need the thread, and all can do without it. */
static bool
start(struct reading *r)
{
    struct peer_connection *c = r->connection;
    struct epoll_event wake = {.events = EPOLLIN | EPOLLET};

    c->standby.epoll = epoll_create1(EPOLL_CLOEXEC);
    if (c->standby.epoll < 0)
        return false;
    c->standby.has_thread =
        watch(c, EPOLL_CTL_ADD, 0) &&
        epoll_ctl(c->standby.epoll, EPOLL_CTL_ADD, c->wake, &wake) == 0 &&
        thread_try_start(&c->standby.thread, "t4-peer", r->standby_main, c,
                         THREAD_STACK_BYTES);
    if (!c->standby.has_thread)
        close(c->standby.epoll);
    return c->standby.is_ready = c->standby.has_thread;
}

/* The standby ignores `wake` until now, so nothing that it announces may be pending. */
static bool
take_over(struct deputy *d)
{
    struct reading *r = container_of(d, struct reading, deputy);
    struct peer_connection *c = r->connection;
    bool leaves;

    if (r->is_relieved)
        return false;
    mutex_lock(&c->lock);
    leaves = !c->cancelled && !c->finishing && !peer_connection_has_output(c) &&
             (c->standby.has_thread ? c->standby.is_ready : start(r)) &&
             watch(c, EPOLL_CTL_MOD, EPOLLIN);
    c->standby.is_needed = c->asleep = leaves;
    mutex_unlock(&c->lock);
    return leaves;
}

static void
hand_back(struct deputy *d)
{
    struct reading *r = container_of(d, struct reading, deputy);
    struct peer_connection *c = r->connection;

    mutex_lock(&c->lock);
    r->is_relieved = !c->standby.is_needed;
    if (!r->is_relieved) {
        c->standby.is_needed = c->asleep = false;
        watch(c, EPOLL_CTL_MOD, 0);
    }
    mutex_unlock(&c->lock);
}

struct reading
standby_reading(struct peer_connection *c, void *(*standby_main)(void *))
{
    return (struct reading){{take_over, hand_back}, c, standby_main, false};
}

bool
standby_wait(struct peer_connection *c)
{
    struct epoll_event event;
    bool reads;

    mutex_lock(&c->lock);
    c->standby.is_ready = true;
    for (bool woke = false; !c->standby.is_over && !(woke && c->standby.is_needed);) {
        mutex_unlock(&c->lock);
        woke = epoll_wait(c->standby.epoll, &event, 1, -1) > 0;
        mutex_lock(&c->lock);
    }
    reads = !c->standby.is_over;
    c->standby.is_ready = c->standby.is_needed = c->asleep = false;
    mutex_unlock(&c->lock);
    return reads;
}

void
standby_dismiss(struct peer_connection *c)
{
    mutex_lock(&c->lock);
    c->standby.is_over = true;
    mutex_unlock(&c->lock);
    eventfd_write(c->wake, 1);
}

void
standby_join(struct peer_connection *c)
{
    if (!c->standby.has_thread)
        return;
    thread_join(&c->standby.thread);
    close(c->standby.epoll);
}

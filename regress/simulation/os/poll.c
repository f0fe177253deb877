/*
 * poll.c - epoll, poll() and eventfd.
 *
 * poll() is an epoll set that lasts for one call.  Linux gives the POLL* and EPOLL* events
 * the same numbers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <poll.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>

#include "base/assert.h"
#include "base/memory.h"
#include "os/kernel_int.h"
#include "os/sockets.h"

#define ALWAYS (POLLERR | POLLHUP)
#define POLL_MOST 8

struct poller {
    struct descriptor descriptor;
    struct interest *members;
    struct waiters waiters;
};

struct interest {
    struct poller *poller;
    struct descriptor *target; /* NULL once it is closed */
    struct interest *next_member, *next_of_target;
    struct epoll_event wanted;
    bool is_armed; /* EPOLLONESHOT clears it */
    bool
        may_be_ready; /* it has changed since it was reported, or it is level-triggered */
};

/* --- interests ----------------------------------------------------------------------- */

static unsigned
ready_events(const struct interest *i)
{
    struct descriptor *d = i->target;

    if (!i->is_armed || !i->may_be_ready || d == NULL)
        return 0;
    return (d->kind->events != NULL ? d->kind->events(d) : POLLIN | POLLOUT) &
           (i->wanted.events | ALWAYS);
}

static void
trigger(struct interest *i)
{
    i->may_be_ready = true;
    if (ready_events(i) == 0)
        return;
    sim_wake_all(&i->poller->waiters);
    poll_notify(&i->poller->descriptor, POLLIN);
}

void
poll_notify(struct descriptor *d, unsigned events)
{
    for (struct interest *i = d->interests; i != NULL; i = i->next_of_target)
        if (events & (i->wanted.events | ALWAYS))
            trigger(i);
}

static void
attach(struct interest *i, struct poller *p, struct descriptor *d)
{
    *i = (struct interest){p, d, p->members, d->interests, .is_armed = true};
    p->members = d->interests = i;
}

static void
detach(struct interest *i)
{
    struct interest **link;

    if (i->target == NULL)
        return;
    for (link = &i->target->interests; *link != i; link = &(*link)->next_of_target)
        continue;
    *link = i->next_of_target;
    i->target = NULL;
}

void
poll_forget(struct descriptor *d)
{
    while (d->interests != NULL)
        detach(d->interests);
}

static uint64_t
deadline_of(int timeout_ms)
{
    return timeout_ms < 0 ? SIM_NEVER : clock_after((uint64_t)timeout_ms * MILLISECOND);
}

/* --- epoll --------------------------------------------------------------------------- */

static unsigned
poller_events(struct descriptor *d)
{
    for (struct interest *i = ((struct poller *)d)->members; i != NULL;
         i = i->next_member)
        if (ready_events(i) != 0)
            return POLLIN;
    return 0;
}

static void
close_poller(struct descriptor *d, struct sim_process *owner)
{
    (void)owner;
    for (struct interest *i = ((struct poller *)d)->members, *next; i != NULL; i = next) {
        next = i->next_member;
        detach(i);
        mem_free(i);
    }
    mem_free(d);
}

static const struct descriptor_kind poller_kind = {.close = close_poller,
                                                   .events = poller_events};

SYS(int, epoll_create1, int flags)
{
    struct poller *p;

    (void)flags;
    if (sim_refuses(SIM_DESCRIPTOR))
        return -1;
    p = mem_zalloc(sizeof *p);
    p->descriptor.kind = &poller_kind;
    return descriptor_add(&p->descriptor);
}

SYS(int, epoll_ctl, int epoll, int operation, int fd, const struct epoll_event *event)
{
    struct descriptor *d;
    struct interest *i;
    struct poller *p;

    sim_yield();
    p = (struct poller *)descriptor_get(epoll, &poller_kind);
    d = descriptor_get(fd, NULL);
    if (p == NULL || d == NULL)
        return -1;
    for (i = d->interests; i != NULL && i->poller != p; i = i->next_of_target)
        continue;
    if ((i != NULL) == (operation == EPOLL_CTL_ADD))
        return (int)sys_result(i != NULL ? -EEXIST : -ENOENT);
    if (operation == EPOLL_CTL_DEL) {
        detach(i);
        return 0;
    }
    if (i == NULL)
        attach(i = mem_alloc(sizeof *i), p, d);
    i->wanted = *event;
    i->is_armed = true;
    trigger(i);
    return 0;
}

static int
collect(struct poller *p, struct epoll_event *out, int most)
{
    int n = 0;

    for (struct interest **link = &p->members, *i; (i = *link) != NULL && n < most;) {
        unsigned events = ready_events(i);

        if (i->target == NULL) {
            *link = i->next_member;
            mem_free(i);
            continue;
        }
        link = &i->next_member;
        i->may_be_ready = events != 0 && !(i->wanted.events & EPOLLET);
        if (events == 0)
            continue;
        out[n++] = (struct epoll_event){events, i->wanted.data};
        i->is_armed = !(i->wanted.events & EPOLLONESHOT);
    }
    return n;
}

SYS(int, epoll_wait, int epoll, struct epoll_event *out, int most, int timeout_ms)
{
    uint64_t deadline = deadline_of(timeout_ms);
    struct poller *p;
    int n;

    sim_yield();
    p = (struct poller *)descriptor_get(epoll, &poller_kind);
    if (p == NULL)
        return -1;
    while ((n = collect(p, out, most)) == 0 && timeout_ms != 0)
        if (!sim_wait(&p->waiters, deadline))
            timeout_ms = 0;
    return n;
}

/* --- poll() -------------------------------------------------------------------------- */

static int
poll_until(struct pollfd *fds, nfds_t n, uint64_t deadline)
{
    struct interest interests[POLL_MOST];
    struct poller p = {0};
    int n_ready = 0;

    CHECK(n <= POLL_MOST);
    for (nfds_t i = 0; i < n; i++) {
        struct descriptor *d = descriptor_get(fds[i].fd, NULL);

        interests[i] = (struct interest){0};
        if (d != NULL)
            attach(&interests[i], &p, d);
        interests[i].wanted.events = (unsigned)fds[i].events;
        interests[i].may_be_ready = true;
        n_ready += d == NULL && fds[i].fd >= 0;
    }
    while (n_ready == 0 && poller_events(&p.descriptor) == 0 && sim_now() < deadline)
        sim_wait(&p.waiters, deadline);
    n_ready = 0;
    for (nfds_t i = 0; i < n; i++) {
        bool is_invalid = fds[i].fd >= 0 && interests[i].poller == NULL;

        fds[i].revents = (short)(is_invalid ? POLLNVAL : ready_events(&interests[i]));
        n_ready += fds[i].revents != 0;
        detach(&interests[i]);
    }
    return n_ready;
}

SYS(int, poll, struct pollfd *fds, nfds_t n, int timeout_ms)
{
    sim_yield();
    return poll_until(fds, n, timeout_ms == 0 ? 0 : deadline_of(timeout_ms));
}

SYS(int, __poll_chk, struct pollfd *fds, nfds_t n, int timeout_ms, size_t room)
{
    CHECK(n * sizeof *fds <= room);
    return sys_poll(fds, n, timeout_ms);
}

bool
socket_wait(int fd, unsigned events, uint64_t deadline)
{
    return poll_until(&(struct pollfd){fd, (short)events, 0}, 1, deadline) > 0;
}

/* --- eventfd ------------------------------------------------------------------------- */

struct counter {
    struct descriptor descriptor;
    eventfd_t value;
};

static void
close_counter(struct descriptor *d, struct sim_process *owner)
{
    (void)owner;
    mem_free(d);
}

static ssize_t
read_counter(struct descriptor *d, void *data, size_t n)
{
    struct counter *c = (struct counter *)d;

    CHECK(n >= sizeof c->value && (d->flags & EFD_NONBLOCK));
    if (c->value == 0)
        return -EAGAIN;
    memcpy(data, &c->value, sizeof c->value);
    c->value = 0;
    return sizeof c->value;
}

static ssize_t
write_counter(struct descriptor *d, const struct iovec *parts, int n_parts)
{
    eventfd_t more;

    CHECK(n_parts == 1 && parts->iov_len == sizeof more);
    memcpy(&more, parts->iov_base, sizeof more);
    ((struct counter *)d)->value += more;
    poll_notify(d, POLLIN);
    return sizeof more;
}

static unsigned
counter_events(struct descriptor *d)
{
    return ((struct counter *)d)->value > 0 ? POLLIN | POLLOUT : POLLOUT;
}

SYS(int, eventfd, unsigned value, int flags)
{
    static const struct descriptor_kind kind = {close_counter, read_counter,
                                                write_counter, .events = counter_events};
    struct counter *c;

    if (sim_refuses(SIM_DESCRIPTOR))
        return -1;
    c = mem_alloc(sizeof *c);
    *c = (struct counter){{&kind, .flags = flags}, value};
    return descriptor_add(&c->descriptor);
}

SYS(int, eventfd_read, int fd, eventfd_t *value)
{
    return sys_read(fd, value, sizeof *value) < 0 ? -1 : 0;
}

SYS(int, eventfd_write, int fd, eventfd_t value)
{
    return sys_write(fd, &value, sizeof value) < 0 ? -1 : 0;
}

/*
 * loop.c - the event loop behind a completion queue.
 *
 * api/grpc polls the queue, and the loop takes a turn whenever it is empty: apply what
 * other threads have posted, send, wait, read.  The handlers run between two turns, so
 * the responses to requests that arrived together leave with one system call.
 *
 * Other threads wake the loop only if it sleeps.  It sets `sleeping` before its last
 * check for their work, so no wake-up is lost.
 *
 * A thread that posts within a batch (base/env/defer.h) borrows a sleeping loop instead,
 * and sends its responses itself.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sched.h>
#include <sys/eventfd.h>
#include <time.h>
#include <unistd.h>

#include "api/h2/h2_int.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/prefetch.h"
#include "base/shortage.h"

#define TURN_BYTES 65536u  /* read before the handlers run */
#define TURN_QUEUED 8u     /* queued connections that a turn flushes */
#define BUSY_TURNS_MAX 16u /* before the sockets are polled despite other work */
#define BATCH_EVENTS 256u  /* handled before their deferred work runs */
/* What a borrower may do before the loop's thread takes over. */
#define BORROWED_STEPS_MAX 16u /* batches and flushes */
#define BORROWED_SENDS_MAX 16u /* connections in one flush */
#define CALL_BYTES 1024u       /* of a call in api/grpc, that a small request touches */
#define TRICKLE_EVENTS 12u     /* a larger batch was worth its wake-up */
#define PAUSE_MAX_NS 500000u   /* nothing can cut a pause short */
#define ALERT_MS 50u
#define SLEEP_MAX_MS 60000u

_Thread_local struct loop *loop_here;

static void flush_dirty(struct loop *l);
static void deliver(struct deferred *d);

static uint64_t
milliseconds(void)
{
    struct timespec t;

    clock_gettime(CLOCK_MONOTONIC_COARSE, &t);
    return (uint64_t)t.tv_sec * 1000 + (uint64_t)t.tv_nsec / 1000000;
}

/* --- lifetime ------------------------------------------------------------------ */

struct loop *
loop_new(void)
{
    struct loop *l = mem_zalloc(sizeof *l);
    struct epoll_event event = {.events = EPOLLIN | EPOLLET, .data.ptr = NULL};

    mutex_init(&l->lock);
    mutex_init(&l->loan);
    TAILQ_INIT(&l->queued);
    TAILQ_INIT(&l->timed);
    l->deliver.run = deliver;
    for (uint32_t i = 0; i <= ROUTES_MAX; i++)
        l->matchers[i].waiting_tail = &l->matchers[i].waiting;
    l->now = milliseconds();
    for (uint64_t ns = 0; (l->epoll = epoll_create1(EPOLL_CLOEXEC)) < 0;)
        shortage_wait(RESOURCE_FILES, &ns);
    for (uint64_t ns = 0; (l->wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK)) < 0;)
        shortage_wait(RESOURCE_FILES, &ns);
    for (uint64_t ns = 0; epoll_ctl(l->epoll, EPOLL_CTL_ADD, l->wake, &event) != 0;)
        shortage_wait(RESOURCE_FILES, &ns);
    return l;
}

static void
free_dead(struct loop *l)
{
    while (l->dead != NULL) {
        struct connection *k = l->dead;

        l->dead = k->next;
        connection_free(k);
    }
}

void
loop_free(struct loop *l)
{
    /* The thread that posted the last response may not have left loop_post() yet. */
    while (atomic_load(&l->n_posting) > 0)
        sched_yield();
    deferred_wait(&l->deliver);
    deputy_stop(l);
    free_dead(l);
    calls_free_spares(l);
    allocator_free_cache(l);
    close(l->epoll);
    close(l->wake);
    mutex_destroy(&l->loan);
    mutex_destroy(&l->lock);
    mem_free(l->events);
    tls_wire_free(&l->wire);
    if (loop_here == l)
        loop_here = NULL;
    mem_free(l);
}

/* --- events -------------------------------------------------------------------- */

static grpc_event *
event_at(const struct loop *l, uint32_t i)
{
    return &l->events[(l->first + i) & (l->room - 1)];
}

void
loop_complete(struct loop *l, void *tag, bool ok)
{
    if (l->n == l->room) {
        uint32_t room = l->room > 0 ? 2 * l->room : 256;
        grpc_event *events = mem_alloc(room * sizeof *events);

        for (uint32_t i = 0; i < l->n; i++)
            events[i] = *event_at(l, i);
        mem_free(l->events);
        l->events = events;
        l->first = 0;
        l->room = room;
    }
    *event_at(l, l->n++) = (grpc_event){GRPC_OP_COMPLETE, ok, tag};
}

void
loop_complete_once(struct loop *l, void **tag, bool ok)
{
    if (*tag != NULL)
        loop_complete(l, *tag, ok);
    *tag = NULL;
}

static grpc_event
take_event(struct loop *l)
{
    grpc_event e = *event_at(l, 0);

    l->first++;
    l->n--;
    return e;
}

/* One batch, so that writes that arrived together also reach the disk together. */
static void
handle_events(struct loop *l)
{
    defer_begin();
    for (uint32_t i = 0; i < BATCH_EVENTS && l->n > 0; i++) {
        grpc_event e = take_event(l);

        if (l->n > 0) /* a tag begins its call */
            prefetch(event_at(l, 0)->tag, CALL_BYTES);
        l->server->options.handle(e.tag, e.success != 0);
        if (l->unflushed >= SEND_BYTES) /* while they are in the processor's cache */
            flush_dirty(l);
    }
    defer_end();
}

/* --- other threads ------------------------------------------------------------- */

static void
wake(struct loop *l)
{
    const uint64_t one = 1;

    if (atomic_load(&l->sleeping) && atomic_exchange(&l->sleeping, false))
        (void)!write(l->wake, &one, sizeof one);
}

void
loop_post(struct loop *l, struct batch *b)
{
    struct batch *head = atomic_load_explicit(&l->remote, memory_order_relaxed);

    atomic_fetch_add(&l->n_posting, 1);
    do
        b->next = head;
    while (!atomic_compare_exchange_weak(&l->remote, &head, b));
    if (!defer(&l->deliver))
        wake(l);
    atomic_fetch_sub(&l->n_posting, 1);
}

void
loop_command(struct loop *l, uint32_t commands)
{
    mutex_lock(&l->lock);
    l->commands |= commands;
    mutex_unlock(&l->lock);
    atomic_store(&l->signalled, true);
    wake(l);
}

void
loop_add(struct loop *l, struct connection *k)
{
    mutex_lock(&l->lock);
    k->next = l->newcomers;
    l->newcomers = k;
    mutex_unlock(&l->lock);
    loop_command(l, 0);
}

static void
run_commands(struct loop *l, uint32_t commands)
{
    l->draining |= (commands & COMMAND_DRAIN) != 0;
    l->exiting |= (commands & COMMAND_EXIT) != 0;
    for (struct connection *k = l->connections, *next; k != NULL; k = next) {
        next = k->next;
        if (k->state != CONNECTION_OPEN || k->closing) /* it has its own timeout */
            continue;
        if (commands & COMMAND_HANG_UP)
            goaway_hang_up(k, (commands & COMMAND_ANSWERED) != 0);
        else if (commands & COMMAND_CANCEL)
            connection_end(k);
        else if (commands & COMMAND_DRAIN)
            goaway_announce(k);
    }
    if (commands & COMMAND_STOP) {
        l->stopping = true;
        slots_return(l);
        timers_hurry(l);
    }
}

static void
take_signal(struct loop *l)
{
    struct connection *k, *next;
    uint32_t commands;

    if (!atomic_load_explicit(&l->signalled, memory_order_relaxed))
        return;
    atomic_store(&l->signalled, false);
    mutex_lock(&l->lock);
    k = l->newcomers;
    commands = l->commands;
    l->newcomers = NULL;
    l->commands = 0;
    mutex_unlock(&l->lock);
    l->now = milliseconds();
    for (; k != NULL; k = next) {
        next = k->next;
        connection_begin(k);
    }
    if (commands != 0)
        run_commands(l, commands);
}

/* --- a turn -------------------------------------------------------------------- */

static void
flush_dirty(struct loop *l)
{
    l->unflushed = 0;
    while (l->dirty != NULL) {
        struct connection *k = l->dirty;

        l->dirty = k->next_dirty;
        k->dirty = false;
        if (k->state == CONNECTION_OPEN)
            connection_flush(k);
        budget_enforce(l);
    }
}

/* False: some queued connections are left. */
static bool
flush(struct loop *l)
{
    flush_dirty(l);
    for (uint32_t i = 0; i < TURN_QUEUED && !TAILQ_EMPTY(&l->queued); i++) {
        connection_dirty(TAILQ_FIRST(&l->queued));
        flush_dirty(l);
    }
    return TAILQ_EMPTY(&l->queued);
}

static bool
has_remote_work(struct loop *l)
{
    return atomic_load(&l->remote) != NULL || atomic_load(&l->signalled);
}

/* In this order, a response never overtakes a command that was given before it. */
static void
take_remote_work(struct loop *l)
{
    struct batch *remote = NULL;

    if (atomic_load_explicit(&l->remote, memory_order_relaxed) != NULL)
        remote = atomic_exchange(&l->remote, NULL);
    take_signal(l);
    answer_remote(remote);
}

static void
set_vacant(struct loop *l, bool vacant)
{
    mutex_lock(&l->loan);
    l->vacant = vacant;
    mutex_unlock(&l->loan);
}

int
loop_timeout(const struct loop *l, uint32_t most)
{
    uint64_t left = l->timers_due > l->now ? l->timers_due - l->now : 0;

    return (int)(left < most ? left + 1 : most);
}

static int
wait_for_sockets(struct loop *l, int timeout)
{
    struct timespec pause = {.tv_nsec = (long)l->pause_ns};

    l->pause_ns = 0;
    if (pause.tv_nsec > 0 && timeout > 0) {
        int n = epoll_wait(l->epoll, l->ready, READY_MAX, 0);

        if (n > 0)
            return n;
        nanosleep(&pause, NULL);
    }
    return epoll_wait(l->epoll, l->ready, READY_MAX, timeout);
}

static void
poll_sockets(struct loop *l, bool may_sleep)
{
    int timeout = 0;

    if (may_sleep) {
        atomic_store(&l->sleeping, true);
        if (!has_remote_work(l))
            timeout = loop_timeout(l, SLEEP_MAX_MS);
    }
    if (timeout > 0)
        set_vacant(l, l->server->options.handle != NULL);
    l->n_ready = wait_for_sockets(l, timeout);
    if (timeout > 0)
        set_vacant(l, false);
    l->ready_at = 0;
    atomic_store_explicit(&l->sleeping, false, memory_order_relaxed);
    share_begin_turn(l);
}

/* Continues where the last turn stopped, so every ready socket gets its turn. */
static void
serve_sockets(struct loop *l)
{
    size_t bytes = 0;

    while (l->ready_at < l->n_ready && bytes < TURN_BYTES) {
        uint32_t events = l->ready[l->ready_at].events;
        struct connection *k = l->ready[l->ready_at++].data.ptr;

        if (k == NULL) /* the eventfd is edge-triggered and needs no read */
            continue;
        if (k->state != CONNECTION_DEAD)
            bytes += share_serve(k, events);
        budget_enforce(l);
    }
}

/* The first loop reports the shutdown once no loop has a connection left. */
static void
report_stop(struct loop *l)
{
    struct grpc_server *s = l->server;

    if (l->draining && l->n_announced == 0)
        loop_complete_once(l, &l->drain_tag, true);
    if (!l->stopping || l->connections != NULL)
        return;
    if (!l->quiet) {
        l->quiet = true;
        if (atomic_fetch_sub(&s->n_busy, 1) == 1 && l->number != 0)
            loop_command(s->loops[0], 0);
    }
    if (l->number == 0 && atomic_load(&s->n_busy) == 0)
        loop_complete_once(l, &s->shut_tag, true);
}

/*
 * Events go first, because their handlers often add to the next send.  But a busy stream
 * produces events without end, so the sockets get a turn regardless every so often.
 */
static void
turn(struct loop *l, bool may_sleep)
{
    bool overdue = ++l->busy_turns >= BUSY_TURNS_MAX;

    take_remote_work(l);
    if (l->n > 0 && !overdue)
        return;
    timers_run(l);
    if (!flush(l)) {
        overdue = true;
        may_sleep = false;
    }
    report_stop(l);
    if (l->exiting ||
        (!overdue && (l->n > 0 || (has_remote_work(l) && !l->share.is_shared))))
        return;
    if (l->ready_at >= l->n_ready) {
        free_dead(l);
        share_end_turn(l);
        poll_sockets(l, may_sleep && l->n == 0);
    }
    l->now = milliseconds();
    l->busy_turns = 0;
    serve_sockets(l);
}

/*
 * Writes that trickle in during a group commit would wake us one by one.  So we pause for
 * part of their slack, unless other requests come that get their response at once.
 */
static void
handle_and_adapt(struct loop *l)
{
    uint64_t responses = l->responses;
    uint32_t events = l->n;

    pace_note(&l->pace, l->share.is_flooded ? 1 : events); /* others need a short slice */
    handle_events(l);
    if (l->responses != responses)
        l->alert_until = l->now + ALERT_MS;
    l->pause_ns = defer_take_slack();
    if (l->pause_ns > PAUSE_MAX_NS)
        l->pause_ns = PAUSE_MAX_NS;
    if (events > TRICKLE_EVENTS || l->now < l->alert_until)
        l->pause_ns = 0;
}

grpc_event
loop_next(grpc_completion_queue *q, gpr_timespec deadline, void *reserved)
{
    struct loop *l = (struct loop *)(void *)q;
    bool wait = deadline.tv_sec > 0; /* indefinitely, or not at all */

    (void)reserved;
    loop_here = l;
    defer_set_deputy(l->deputy.started ? &l->deputy.calls : NULL);
    for (;;) {
        while (l->n == 0) {
            turn(l, wait);
            if (l->n == 0 && l->exiting)
                return (grpc_event){GRPC_QUEUE_SHUTDOWN, 0, NULL};
            if (l->n == 0 && !wait)
                return (grpc_event){GRPC_QUEUE_TIMEOUT, 0, NULL};
        }
        if (l->server->options.handle == NULL)
            return take_event(l);
        handle_and_adapt(l);
    }
}

/* --- borrowing ----------------------------------------------------------------- */

static bool
is_settled(const struct loop *l)
{
    return l->n == 0 && l->dirty == NULL && TAILQ_EMPTY(&l->queued);
}

bool
loop_may_rest(struct loop *l)
{
    if (!is_settled(l) || l->ready_at < l->n_ready || l->dead != NULL)
        return false;
    atomic_store(&l->sleeping, true);
    return !has_remote_work(l);
}

void
loop_step(struct loop *l)
{
    atomic_store(&l->sleeping, false);
    l->now = milliseconds();
    turn(l, false);
    handle_events(l);
}

static bool
has_many_to_send(const struct loop *l)
{
    const struct connection *k = l->dirty;

    for (uint32_t i = 0; k != NULL && i < BORROWED_SENDS_MAX; i++)
        k = k->next_dirty;
    return k != NULL;
}

/* [loan] A turn that reads no socket.  False: it has left work for the polling thread. */
static bool
borrowed_turn(struct loop *l)
{
    struct loop *own = loop_here;
    uint64_t timers_due = l->timers_due;

    if (atomic_load(&l->signalled)) /* a new connection may bring requests of any size */
        return false;
    loop_here = l;
    l->now = milliseconds();
    take_remote_work(l);
    for (uint32_t i = 0; i < BORROWED_STEPS_MAX && !is_settled(l); i++) {
        if (l->n > 0)
            handle_events(l);
        else if (has_many_to_send(l) || !flush(l))
            break;
    }
    loop_here = own;
    return is_settled(l) && l->dead == NULL && l->timers_due >= timers_due;
}

static void
deliver(struct deferred *d)
{
    struct loop *l = container_of(d, struct loop, deliver);
    bool done = false;

    if (!atomic_load(&l->sleeping) || atomic_load(&l->remote) == NULL)
        return;
    if (mutex_try_lock(&l->loan)) {
        done = l->vacant && !l->draining && !l->stopping && borrowed_turn(l);
        mutex_unlock(&l->loan);
    }
    if (!done)
        wake(l);
}

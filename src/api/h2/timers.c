/*
 * timers.c - deadlines, keepalive pings and the timeouts of connections.
 *
 * Nearly every call has a deadline and ends long before it.  So there is no timer queue
 * to maintain: the loop remembers the earliest time, and then scans the connections that
 * have a timer in the near future.  Most are idle and have none, so a rare sweep covers them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <linux/sockios.h>
#include <sys/ioctl.h>

#include "api/h2/h2_int.h"

#define SCAN_GAP_MS 100u /* at least, between two scans */
#define SCAN_GAP_STOPPING_MS 25u
#define NEAR_MS 10000u
#define STALL_MS 10000u /* to complete a request while memory is short */

static void
run_at(struct loop *l, uint64_t when)
{
    uint64_t earliest =
        l->timers_ran + (l->draining ? SCAN_GAP_STOPPING_MS : SCAN_GAP_MS);

    if (when < l->timers_due)
        l->timers_due = when > earliest ? when : earliest;
}

static void
enlist(struct connection *k)
{
    if (k->is_timed || k->state == CONNECTION_DEAD)
        return;
    k->is_timed = true;
    TAILQ_INSERT_TAIL(&k->loop->timed, k, timed_link);
}

void
timers_forget(struct connection *k)
{
    if (k->is_timed)
        TAILQ_REMOVE(&k->loop->timed, k, timed_link);
    k->is_timed = false;
}

void
timers_schedule(struct connection *k, uint64_t when)
{
    struct loop *l = k->loop;

    if (when <= l->now + NEAR_MS)
        enlist(k);
    else if (when < l->sweep_due)
        l->sweep_due = when;
    run_at(l, when);
}

void
timers_hurry(struct loop *l)
{
    l->sweep_due = l->now;
    run_at(l, l->now);
}

bool
timers_is_due(struct connection *k, uint64_t when)
{
    const struct loop *l = k->loop;

    if (when > l->now)
        timers_schedule(k, when);
    return when != 0 && when <= l->now;
}

/* Spares a unary call that may be writing, and a stream that merely has a long token. */
static bool
holds_memory(const struct grpc_call *c)
{
    if (c->part != NULL || c->ready != NULL)
        return true;
    if (!c->accepted)
        return c->header_reserved > 0;
    return !c->unary && c->header_reserved > HEADER_BYTES_MAX * 3 / 8;
}

static void
check_calls(struct connection *k)
{
    struct loop *l = k->loop;

    for (struct grpc_call *c = k->calls; c != NULL; c = c->next) {
        if (c->detached && c->web != NULL)
            web_check_deadline(c);
        if (c->detached)
            continue;
        if (timers_is_due(k, c->deadline)) {
            answer_refusal(c, GRPC_STATUS_DEADLINE_EXCEEDED, "context deadline exceeded");
        } else if (!c->dispatched && c->ready != NULL) {
            call_deliver(c); /* it waits for the half-close */
        } else if (holds_memory(c) && timers_is_due(k, c->input_since + STALL_MS)) {
            timers_schedule(k, l->now + STALL_MS);
            if (!budget_hoards(k))
                continue;
            metric_add(l->server->options.metrics, METRIC_HTTP2_REFUSED, 1);
            c->trailers.limit = usage_pools[USAGE_REQUEST_MEMORY].name;
            answer_refusal(c, GRPC_STATUS_RESOURCE_EXHAUSTED, TOO_MANY_REQUESTS);
        }
    }
}

/* Pings a silent client.  False: it has not responded in time. */
static bool
check_keepalive(struct connection *k)
{
    struct loop *l = k->loop;
    const struct h2_options *o = &l->server->options;

    if (o->keepalive_interval_ms == 0)
        return true;
    if (k->ping_sent == 0) {
        if (!timers_is_due(k, k->last_read + o->keepalive_interval_ms))
            return true;
        nghttp2_submit_ping(k->session, 0, NULL);
        k->ping_sent = l->now;
        connection_dirty(k);
    }
    timers_schedule(k, l->now + o->keepalive_interval_ms); /* for the next ping */
    return !timers_is_due(k, k->ping_sent + o->keepalive_timeout_ms);
}

/* A stop does not wait for an idle client to close, only for its host to have the data. */
static void
check_lingering(struct connection *k)
{
    int unacknowledged = 0;

    if (!k->loop->stopping)
        return;
    if (ioctl(k->fd, SIOCOUTQ, &unacknowledged) == 0 && unacknowledged > 0)
        timers_schedule(k, k->loop->now);
    else if (timers_is_due(k, k->last_read + SCAN_GAP_MS))
        connection_end(k);
}

/* HTTP clients expect an idle connection to be closed.  gRPC clients keep theirs. */
static void
check_idle(struct connection *k)
{
    if (!timers_is_due(k, k->idle_due))
        return;
    k->idle_due = 0;
    if (k->calls != NULL)
        return;
    goaway_final(k, NGHTTP2_NO_ERROR, "");
    connection_close(k);
}

static void
check_connection(struct connection *k)
{
    if (timers_is_due(k, k->expires) ||
        (k->state == CONNECTION_OPEN && !check_keepalive(k))) {
        connection_end(k);
    } else if (k->state == CONNECTION_LINGERING) {
        check_lingering(k);
    } else {
        if (timers_is_due(k, k->goaway_due))
            goaway_final(k, NGHTTP2_NO_ERROR, "");
        if (timers_is_due(k, k->probe_due))
            session_answer_probe(k);
        check_calls(k);
        check_idle(k);
    }
}

void
timers_run(struct loop *l)
{
    struct connection *k;
    size_t n = 0;

    if (l->now < l->timers_due)
        return;
    l->timers_ran = l->now;
    l->timers_due = UINT64_MAX;
    if (l->now >= l->sweep_due) {
        l->sweep_due = UINT64_MAX;
        for (k = l->connections; k != NULL; k = k->next)
            enlist(k);
    }
    run_at(l, l->sweep_due);
    for (k = TAILQ_FIRST(&l->timed); k != NULL; k = TAILQ_NEXT(k, timed_link))
        n++;
    /* One that still has a timer goes to the end of the list. */
    while (n-- > 0 && (k = TAILQ_FIRST(&l->timed)) != NULL) {
        timers_forget(k);
        check_connection(k);
    }
}

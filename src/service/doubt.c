/*
 * doubt.c - settles the forwarded writes whose response is lost, by this server's log.
 *
 * node/outcome.h says how the log shows an outcome.  A new leader's first entry decides about
 * all writes that went to the old one.  If the leader stays, we ask it for a cutoff.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/usage/usage.h"
#include "format/jump.h"
#include "format/wire/decode.h"
#include "format/wire/fields.h"
#include "service/forward_int.h"

/* The deadline of a client that has set none.  It outlasts the slowest failover. */
#define DOUBT_NS(t) (30 * SECOND + 2 * (t)->peers.election_ns)
#define ASK_AGAIN_NS (100 * MILLISECOND) /* between two questions to the leader */

/* The request may be freed afterwards. */
static void
ask_again(struct router *t, struct service_request *r, uint64_t ns)
{
    bool stopping;

    mutex_lock(&t->lock);
    stopping = t->stopping;
    if (!stopping) {
        list_append(&t->doubted, r);
        timer_set(&t->timer, ns);
    }
    mutex_unlock(&t->lock);
    if (stopping)
        route_lose(t, r);
}

void
doubt_begin(struct router *t, struct service_request *r)
{
    trace_step(r->node.trace, TRACE_FIND_LEADER);
    r->route.hold_until_ns =
        r->deadline_ns != 0 ? r->deadline_ns : router_now(t) + DOUBT_NS(t);
    ask_again(t, r, 0);
}

static void
succeed(struct service_request *r)
{
    if (r->node.response.length > RELAYED_BYTES_ASSURED &&
        !usage_has_room(r->node.account, USAGE_RESPONSE_MEMORY, 1)) {
        route_lose(r->service->router, r); /* its client does not read what it has */
        return;
    }
    metric_add(r->service->metrics, METRIC_FORWARDED_REBUILT, 1);
    if (r->op == SERVICE_SCRIPT && r->script.sent_as != SERVICE_SCRIPT)
        service_answer_as_put(r);
    route_finish_applied(r);
}

/* --- object durability -------------------------------------------------------------- */

/* An empty transaction with that durability waits until the store has all committed writes. */
struct upload_check {
    struct service_request request;
    struct service_request *write;
};

static void
upload_checked(struct service_request *request)
{
    struct upload_check *c = container_of(request, struct upload_check, request);
    struct service_request *r = c->write;
    bool is_stored = request->node.error == ETCD_OK;
    /* The log that the store has may have lost the write. */
    bool has_jumped =
        is_stored && jump_lies_between(r->route.outcome.revision,
                                       wire_response_revision(&request->node.response));

    chain_free(&request->node.response);
    mem_free(c);
    if (has_jumped)
        route_lose(r->service->router, r);
    else if (is_stored)
        succeed(r);
    else
        ask_again(r->service->router, r, ASK_AGAIN_NS);
}

static void
check_upload(struct service_request *r)
{
    struct upload_check *c = mem_alloc(sizeof *c);

    r->route.awaits_upload = true;
    *c = (struct upload_check){{.op = SERVICE_TXN,
                                .object_durable = true,
                                .deadline_ns = r->route.hold_until_ns,
                                .done = upload_checked},
                               r};
    service_submit(r->service, &c->request);
}

/* --- settling ----------------------------------------------------------------------- */

static void
rebuild_response(struct job *job)
{
    struct service_request *r = container_of(job, struct service_request, job);
    struct router *t = r->service->router;
    enum outcome_state state = node_outcome_respond(r->service->node, &r->route.outcome);

    if (state == OUTCOME_PENDING && router_now(t) < r->route.hold_until_ns) {
        ask_again(t, r, RETRY_NS);
    } else if (state != OUTCOME_COMMITTED) {
        route_lose(t, r);
    } else {
        node_outcome_end(r->service->node, &r->route.outcome, true);
        r->route.has_id = false;
        if (r->object_durable)
            check_upload(r);
        else
            succeed(r);
    }
}

/* Returns false if the write stays in doubt. */
static bool
settle(struct router *t, struct service_request *r, uint64_t now, bool stopping)
{
    struct node *n = t->service->node;
    bool is_late = stopping || now >= r->route.hold_until_ns;
    enum outcome_state state = r->route.awaits_upload
                                   ? OUTCOME_PENDING
                                   : node_outcome_look(n, &r->route.outcome, &t->timer);

    if (state == OUTCOME_COMMITTED) {
        r->job.run = rebuild_response;
        workers_submit_for(node_disk_workers(n), &r->job, r->node.account);
    } else if (state == OUTCOME_NO_EFFECT) {
        metric_add(t->service->metrics, METRIC_FORWARDED_RESENT, 1);
        route_repeat(t, r);
    } else if (state == OUTCOME_HIDDEN || is_late || service_is_abandoned(r)) {
        route_lose(t, r);
    } else if (r->route.awaits_upload) {
        check_upload(r);
    } else {
        return false;
    }
    return true;
}

/* The leader logs it only once, however often we ask. */
static void
ask_for_cutoff(struct router *t, const struct write_id *id, uint64_t now)
{
    struct buffer message = {0};

    if (t->leader == 0 || t->leader == t->self ||
        id->term != node_cluster_leader_term(t->service->node) ||
        (id->serial == t->cutoff.serial && now - t->cutoff_ns < ASK_AGAIN_NS))
        return;
    envelope_write_ping(&message, t->next_id++ * SENT_LISTS, id);
    if (t->peers.send(t->peers.arg, t->leader, buffer_slice(&message))) {
        t->cutoff = *id;
        t->cutoff_ns = now;
    }
    buffer_free(&message);
}

void
doubt_tick(struct router *t, uint64_t now)
{
    struct service_request *r, *next;
    struct write_id newest = {};
    bool stopping;

    mutex_lock(&t->lock);
    r = t->doubted.first;
    list_init(&t->doubted);
    stopping = t->stopping;
    mutex_unlock(&t->lock);
    for (; r != NULL; r = next) {
        next = r->route.next;
        if (settle(t, r, now, stopping))
            continue;
        if (r->route.outcome.id.serial > newest.serial)
            newest = r->route.outcome.id;
        ask_again(t, r, RETRY_NS);
    }
    if (newest.serial != 0)
        ask_for_cutoff(t, &newest, now);
}

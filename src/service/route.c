/*
 * route.c - decides where a request runs in a cluster, and waits out changes of leader.
 *
 * A request runs here, is sent to the leader, or is held until there is one.
 *
 * Invariant: a write runs again only if it certainly had no effect. That is after
 * ETCD_NO_LEADER, after a goodbye without a response, or once the log shows it (doubt.c).
 * A write without an id whose response is lost fails with ETCD_LEADER_LOST.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hash.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/trace/trace.h"
#include "base/units.h"
#include "base/usage/usage.h"
#include "node/cluster.h"
#include "node/fitness.h"
#include "service/forward_int.h"
#include "service/operation_int.h"

#define TICK_NS (100 * MILLISECOND)
#define CALM_TICK_NS (500 * MILLISECOND) /* of a hosted database that has a leader */
#define LEADERLESS_NS(t) (3 * (t)->peers.election_ns) /* as in etcd */

/* Returns NULL at the end of the list. */
static struct service_request *
list_remove(struct request_list *list, struct service_request **at)
{
    struct service_request *r = *at;

    if (r != NULL && (*at = r->route.next) == NULL)
        list->last = at;
    return r;
}

/* --- on the way in ------------------------------------------------------------------ */

static void
discharge(struct service_request *r)
{
    if (r->route.charged != 0)
        usage_release(r->node.account, USAGE_FORWARDED, r->route.charged);
    r->route.charged = 0;
}

/* Returns false if the account has used its share. Keepalives always have room. */
static bool
charge(struct service_request *r)
{
    uint32_t bytes = r->bytes + (uint32_t)sizeof *r;

    if (r->route.charged != 0 || r->op == SERVICE_LEASE_KEEPALIVE)
        return true;
    r->node.refusal = usage_charge(r->node.account, USAGE_FORWARDED, bytes);
    r->route.charged = r->node.refusal == NULL ? bytes : 0;
    return r->node.refusal == NULL;
}

static void
finish(struct service_request *r, enum etcd_error error)
{
    discharge(r);
    r->done = r->route.done;
    r->sample.is_with_router = false;
    /* A deposed leader has not stopped, and etcd's clients know this error. */
    service_answer(r, error == ETCD_UNKNOWN_OUTCOME ? ETCD_LEADER_LOST : error);
}

static void
give_up(struct service_request *r, enum etcd_error error)
{
    metric_add(r->service->metrics, METRIC_REQUESTS_FAILED, 1);
    finish(r, error);
}

static void
retry_later(struct router *t, struct service_request *r)
{
    bool stopping;

    mutex_lock(&t->lock);
    stopping = t->stopping;
    if (t->held.first == NULL)
        timer_set_tick(&t->timer, RETRY_NS);
    if (!stopping)
        list_append(&t->held, r);
    mutex_unlock(&t->lock);
    if (stopping)
        give_up(r, ETCD_STOPPED);
}

/* These have already run here, so they must not be dispatched again. */
static bool
starts_here(const struct service_request *r)
{
    return operation_is(r, OP_THEN_LEADER) || operation_is(r, OP_EACH_SERVER);
}

static void
hold(struct router *t, struct service_request *r)
{
    if (starts_here(r)) {
        give_up(r, ETCD_NO_LEADER);
        return;
    }
    trace_step(r->node.trace, TRACE_FIND_LEADER);
    retry_later(t, r);
}

static bool
is_repeatable(const struct service_request *r)
{
    return operation_is(r, OP_READ_ONLY) && !starts_here(r);
}

static void
give_id(struct router *t, struct service_request *r)
{
    struct node *n = t->service->node;

    if (!operation_is(r, OP_IN_LOG) || operation_is(r, OP_READ_ONLY) || starts_here(r) ||
        r->route.avoids_id)
        return;
    r->node.op = operation_in_node(r->op);
    r->route.has_id =
        node_outcome_begin(n, &r->route.outcome, &r->node, node_cluster_leader_term(n));
}

static void
drop_id(struct service_request *r)
{
    if (r->route.has_id)
        node_outcome_end(r->service->node, &r->route.outcome, false);
    r->route.has_id = false;
}

static bool
forward(struct router *t, struct service_request *r, uint64_t leader)
{
    uint64_t now = router_now(t);
    struct t4_slice name = usage_account_name(r->node.account);
    struct buffer message = {0};
    bool sent;

    if (r->deadline_ns != 0 && now > r->deadline_ns)
        return false;
    r->route.id =
        t->next_id++ * SENT_LISTS + hash_bytes(0, name.data, name.len) % SENT_LISTS;
    r->route.target = leader;
    r->route.sent_ns = now;
    trace_step(r->node.trace, TRACE_FORWARD);
    give_id(t, r);
    envelope_write_request(&message, r, r->deadline_ns != 0 ? r->deadline_ns - now : 0);
    mutex_lock(&t->lock);
    sent = !t->stopping && t->peers.send(t->peers.arg, leader, buffer_slice(&message));
    if (sent)
        list_append(&t->sent[r->route.id % SENT_LISTS], r);
    if (sent && service_needs_caller(r)) {
        t->watches_callers = true;
        timer_set_tick(&t->timer, RETRY_NS);
    }
    mutex_unlock(&t->lock);
    buffer_free(&message);
    if (!sent)
        drop_id(r);
    metric_add(t->service->metrics, METRIC_FORWARDED, sent);
    return sent;
}

/* A peer counts as connected once it replicates. Its connection for requests may open later. */
static void
send_to_target(struct router *t, struct service_request *r)
{
    struct buffer report = {0};
    uint64_t silence_ms;

    ASSERT(operation_is(r, OP_EACH_SERVER));
    if (forward(t, r, r->route.target))
        return;
    if (t->peers.last_report(t->peers.arg, r->route.target, &report, &silence_ms))
        retry_later(t, r);
    else
        finish(r, ETCD_NO_LEADER);
    buffer_free(&report);
}

static uint64_t
hold_until(const struct router *t, const struct service_request *r)
{
    uint64_t limit = router_now(t) + HOLD_NS(t);

    return r->deadline_ns != 0 && r->deadline_ns < limit ? r->deadline_ns : limit;
}

void
route_to_server(struct router *t, struct service_request *r, uint64_t server)
{
    r->route = (struct route){
        .done = r->done, .target = server, .hold_until_ns = hold_until(t, r)};
    send_to_target(t, r);
}

static void
dispatch(struct router *t, struct service_request *r)
{
    uint64_t leader = node_cluster_leader(t->service->node);

    if (!r->route.needs_leader || leader == t->self) {
        discharge(r);
        service_carry_out(r);
    } else if (!charge(r)) {
        give_up(r, ETCD_BACKLOG_FULL);
    } else if (leader == 0 || !forward(t, r, leader)) {
        hold(t, r);
    }
}

void
route_repeat(struct router *t, struct service_request *r)
{
    drop_id(r);
    r->route.hold_until_ns = hold_until(t, r);
    if (service_check_caller(r) != ETCD_OK)
        give_up(r, ETCD_TIMEOUT);
    else
        dispatch(t, r);
}

/*
 * The leader's response is appended to ours, which merges the two messages. The backlog
 * is not charged, because the script to kill may be the reason why it is full.
 */
static void
continue_on_leader(struct router *t, struct service_request *r)
{
    uint64_t leader = node_cluster_leader(t->service->node);

    if (leader == 0 || leader == t->self || !envelope_can_carry(r))
        finish(r, ETCD_OK);
    else if (!forward(t, r, leader))
        give_up(r, ETCD_NO_LEADER);
}

static void
ran_here(struct service_request *r)
{
    struct router *t = r->service->router;

    if (r->node.error == ETCD_OK && operation_is(r, OP_THEN_LEADER)) {
        continue_on_leader(t, r);
        return;
    }
    if (r->node.error != ETCD_NO_LEADER || r->route.is_unconfirmed) {
        finish(r, r->node.error);
        return;
    }
    chain_free(&r->node.response);
    r->route.is_retry = true;
    /* A read-only function may turn out to need the log. */
    if (r->op == SERVICE_SCRIPT && !r->route.needs_leader && envelope_can_carry(r)) {
        r->route.needs_leader = true;
        dispatch(t, r);
    } else {
        hold(t, r);
    }
}

static void
admit(struct router *t, struct service_request *r, enum etcd_error refusal,
      bool has_caught_up)
{
    if (refusal != ETCD_OK) {
        service_refuse(r, has_caught_up ? refusal : service_withhold_denial(r, refusal));
        return;
    }
    if (r->is_forwarded) {
        service_carry_out(r);
        return;
    }
    r->route = (struct route){
        .done = r->done,
        .hold_until_ns = hold_until(t, r),
        .needs_leader = !operation_is(r, OP_LOCAL) && envelope_can_carry(r),
        .is_unconfirmed = r->op == SERVICE_AUTHENTICATE && !has_caught_up};
    r->done = ran_here;
    r->sample.is_with_router = true;
    dispatch(t, r);
}

static void
accounts_are_current(struct leadership_wait *w, bool current)
{
    struct service_request *r = container_of(w, struct service_request, proof);
    enum etcd_error refusal = current ? r->node.error : ETCD_NO_LEADER;

    if (current && refusal != ETCD_OK &&
        r->permitted_by != service_accounts_serial(r->service))
        refusal = service_permit(r->service, r);
    admit(r->service->router, r, refusal, current);
}

/*
 * A follower, a new leader or a deposed one may lack a new user or permission. So a server
 * catches up before it refuses a request or checks a password. Without a leader it cannot,
 * and says that instead of a denial.
 */
void
route_submit(struct router *t, struct service_request *r, enum etcd_error refusal)
{
    if (r->is_forwarded && !operation_is(r, OP_EACH_SERVER) &&
        node_cluster_leader(t->service->node) != t->self) {
        service_answer(r, ETCD_NO_LEADER);
        return;
    }
    if (r->is_forwarded && service_needs_caller(r))
        forwarded_watch(t, r);
    if ((refusal != ETCD_OK || r->op == SERVICE_AUTHENTICATE) &&
        !service_is_leaderless(t->service)) {
        r->node.error = refusal;
        trace_step(r->node.trace, TRACE_CONFIRM_LEADER);
        r->proof.done = accounts_are_current;
        r->proof.is_brief = false;
        if (node_when_proven(t->service->node, &r->proof))
            return;
    }
    admit(t, r, refusal, false);
}

/* --- on the way back ---------------------------------------------------------------- */

static void
compacted_here(struct node_request *node)
{
    finish(container_of(node, struct service_request, node), node->error);
}

/* The write is committed even if this server could not catch up. */
static void
applied_here(struct leadership_wait *w, bool applied)
{
    struct service_request *r = container_of(w, struct service_request, proof);

    if (r->op != SERVICE_COMPACT || !r->node.compact.physical) {
        finish(r, ETCD_OK);
    } else if (applied) { /* the client wants the space on this server */
        r->node.done = compacted_here;
        node_when_compacted(r->service->node, &r->node);
    } else {
        finish(r, ETCD_UNKNOWN_OUTCOME);
    }
}

void
route_finish_applied(struct service_request *r)
{
    applied_here(&r->proof, true);
}

/* As in etcd, a serializable read on this server sees the client's own write. */
static void
finish_when_applied(struct service_request *r, int64_t revision)
{
    struct node *n = r->service->node;

    trace_step(r->node.trace, TRACE_CATCH_UP);
    r->proof.done = applied_here;
    r->proof.is_brief = true;
    if (operation_is(r, OP_NO_CATCH_UP) || starts_here(r) ||
        !(operation_is(r, OP_KEYS_ONLY) ? node_when_applied(n, revision, &r->proof)
                                        : node_when_proven(n, &r->proof)))
        applied_here(&r->proof, false);
}

static void
finish_with_failure(struct service_request *r, const struct envelope_response *response)
{
    failure_set(r->node.failure, (enum failure_code)response->code, "%.*s",
                SLICE_ARGS(response->body));
    if (r->node.failure != NULL)
        r->node.failure->cause = response->cause;
    finish(r, ETCD_FAILURE);
}

/* A revocation that has deleted some keys reports any failure as a timeout. */
static bool
leaves_doubt(const struct service_request *r, uint64_t error)
{
    return error == ETCD_UNKNOWN_OUTCOME ||
           (error == ETCD_TIMEOUT && r->op == SERVICE_LEASE_REVOKE);
}

static bool
on_response(struct router *t, uint64_t peer, struct t4_slice bytes)
{
    struct service_request **at, *r;
    struct request_list *sent;
    struct envelope_response response;

    if (!envelope_read_response(bytes, &response))
        return false;
    sent = &t->sent[response.id % SENT_LISTS];
    mutex_lock(&t->lock);
    at = expiry_takes_response(t, response.id) ? sent->last : &sent->first;
    while (*at != NULL && (*at)->route.id != response.id) /* usually the first */
        at = &(*at)->route.next;
    r = list_remove(sent, at);
    mutex_unlock(&t->lock);
    if (r == NULL) /* a ping, or we gave up on it */
        return true;
    if (r->route.has_id && leaves_doubt(r, response.error)) {
        doubt_begin(t, r);
        return true;
    }
    if (r->route.has_id && response.error == ETCD_FORMAT_TOO_OLD) {
        r->route.avoids_id = true;
        route_repeat(t, r);
        return true;
    }
    drop_id(r);
    r->node.refusal = response.refusal;
    if (response.body.len > RELAYED_BYTES_ASSURED &&
        !usage_has_room(r->node.account, USAGE_RESPONSE_MEMORY, 1)) {
        r->node.refusal = usage_refuse(r->node.account, USAGE_RESPONSE_MEMORY, false);
        give_up(r, ETCD_TIMEOUT);
    } else if (response.error == ETCD_OK)
        finish_when_applied(
            r, envelope_take_body(&r->node.response, response.body, peer, t->self));
    else if (response.error == ETCD_NO_LEADER ||
             (response.error == ETCD_STOPPED && operation_is(r, OP_IN_LOG)) ||
             (response.error == ETCD_UNKNOWN_OUTCOME && is_repeatable(r)))
        hold(t, r);
    else if (response.error == ETCD_FAILURE || response.error >= ETCD_ERROR_COUNT)
        finish_with_failure(r, &response);
    else
        finish(r, (enum etcd_error)response.error);
    return true;
}

/* Replaces one value in t->departed. Returns false if it is not there. */
static bool
replace_departed(struct router *t, uint64_t from, uint64_t to)
{
    uint32_t i = 0;

    mutex_lock(&t->lock);
    while (i < SERVERS_MAX && t->departed[i] != from)
        i++;
    if (i < SERVERS_MAX)
        t->departed[i] = to;
    mutex_unlock(&t->lock);
    return i < SERVERS_MAX;
}

bool
service_peer_message(struct service *s, uint64_t peer, struct t4_slice message)
{
    struct byte_reader in = reader_of(message);
    uint8_t kind = reader_u8(&in);
    struct t4_slice rest = slice_of(in.next, reader_left(&in));

    if (kind == ENVELOPE_REQUEST || kind == ENVELOPE_REQUEST_WITH_ID)
        return forwarded_serve(s->router, peer, rest);
    if (kind == ENVELOPE_RESPONSE)
        return on_response(s->router, peer, rest);
    if (kind == ENVELOPE_NODE)
        return node_peer_ping(s->node, peer, rest);
    if (kind == ENVELOPE_GOODBYE)
        replace_departed(s->router, 0, peer);
    if (kind == ENVELOPE_CANCEL) {
        uint64_t id = reader_varint(&in);

        if (!in.bad)
            forwarded_cancel(s->router, peer, &id);
    }
    return !in.bad;
}

/* --- lost responses ----------------------------------------------------------------- */

static bool
was_sent_to(const struct router *, const struct service_request *r, uint64_t peer)
{
    return r->route.target == peer;
}

/* A former leader whose disk hangs still talks to us, but never answers these. */
static bool
is_stranded(const struct router *t, const struct service_request *r, uint64_t now)
{
    bool is_brief =
        r->op == SERVICE_COMPACT
            ? !r->node.compact.physical
            : r->op == SERVICE_LEASE_KEEPALIVE || r->op == SERVICE_BARRIER ||
                  r->op == SERVICE_LEASE_TIME_TO_LIVE || r->op == SERVICE_LEASE_LEASES ||
                  operation_is(r, OP_KEYS_ONLY) || operation_is(r, OP_SIZE_LIMIT);

    return is_brief && now - t->changed_ns >= 2 * t->peers.election_ns;
}

/* A frozen leader keeps its connections open. A closed connection is left to
 * service_peer_down(), which knows whether the peer said goodbye. */
static bool
is_overdue(const struct router *t, const struct service_request *r, uint64_t now)
{
    uint64_t leader = node_cluster_leader(t->service->node);
    uint64_t patience = leader != 0 ? t->peers.election_ns : HOLD_NS(t);

    return t->stopping || (r->deadline_ns != 0 && now >= r->deadline_ns) ||
           service_is_abandoned(r) ||
           (r->route.has_id &&
            r->route.outcome.id.term < node_cluster_leader_term(t->service->node)) ||
           (r->route.target != leader && !operation_is(r, OP_EACH_SERVER) &&
            (t->peers.silence_ms(t->peers.arg, r->route.target) >=
                 patience / MILLISECOND ||
             (leader != 0 && leader == t->leader && is_stranded(t, r, now))));
}

static void
cancel(struct router *t, const struct service_request *r)
{
    struct buffer message = {0};

    buffer_append_u8(&message, ENVELOPE_CANCEL);
    buffer_append_varint(&message, r->route.id);
    t->peers.send(t->peers.arg, r->route.target, buffer_slice(&message));
    buffer_free(&message);
}

void
route_lose(struct router *t, struct service_request *r)
{
    drop_id(r);
    if (service_needs_caller(r))
        cancel(t, r);
    metric_add(t->service->metrics, METRIC_FORWARDED_UNKNOWN, 1);
    give_up(r, ETCD_LEADER_LOST);
}

/* Stops waiting for the selected requests. */
static void
abandon(struct router *t,
        bool (*selects)(const struct router *, const struct service_request *, uint64_t),
        uint64_t argument, bool never_ran)
{
    struct request_list lost;
    struct service_request *r;

    list_init(&lost);
    mutex_lock(&t->lock);
    t->watches_callers = false;
    for (struct request_list *sent = t->sent; sent < t->sent + SENT_LISTS; sent++)
        for (struct service_request **at = &sent->first; *at != NULL;) {
            t->watches_callers |= service_needs_caller(*at);
            if (selects(t, *at, argument))
                list_append(&lost, list_remove(sent, at));
            else
                at = &(*at)->route.next;
        }
    mutex_unlock(&t->lock);
    while ((r = list_remove(&lost, &lost.first)) != NULL) {
        if (never_ran || is_repeatable(r)) {
            drop_id(r);
            hold(t, r);
        } else if (r->route.has_id) {
            doubt_begin(t, r);
        } else {
            route_lose(t, r);
        }
    }
}

void
service_peer_down(struct service *s, uint64_t peer)
{
    forwarded_cancel(s->router, peer, NULL); /* it has failed those requests */
    abandon(s->router, was_sent_to, peer, replace_departed(s->router, peer, 0));
}

/* --- the tick ----------------------------------------------------------------------- */

static void
retry_held(struct router *t, uint64_t now)
{
    bool has_leader = node_cluster_leader(t->service->node) != 0;
    struct service_request *r, *next;
    uint64_t n = 0;

    mutex_lock(&t->lock);
    r = t->held.first;
    list_init(&t->held);
    has_leader = has_leader && !t->stopping;
    mutex_unlock(&t->lock);
    for (; r != NULL; r = next, n++) {
        next = r->route.next;
        if (now >= r->route.hold_until_ns)
            give_up(r, r->op == SERVICE_MOVE_LEADER ? ETCD_TIMEOUT : ETCD_NO_LEADER);
        else if (service_check_caller(r) != ETCD_OK)
            give_up(r, ETCD_TIMEOUT);
        else if (operation_is(r, OP_EACH_SERVER))
            send_to_target(t, r);
        else if (has_leader)
            dispatch(t, r);
        else
            hold(t, r);
    }
    metric_set(t->service->metrics, METRIC_REQUESTS_HELD, n);
}

static void
watch_leader(struct router *t, uint64_t now)
{
    bool was_leaderless = t->leaderless, was_stalled = t->is_stalled;
    uint64_t leader = node_cluster_leader(t->service->node);
    bool is_led = leader != 0;

    if (leader != t->leader)
        t->changed_ns = now;
    if (is_led || t->leader != 0) /* the loss of a leader causes a tick */
        t->led_ns = now;
    t->leader = leader;
    t->leaderless = now - t->led_ns >= LEADERLESS_NS(t);
    /* A leader that we cannot follow is of no use to our clients either. */
    t->is_stalled = node_is_stalled(t->service->node);
    if (t->is_stalled && !was_stalled)
        LOG_WARN("this server does not advance; ending the streams that require a leader",
                 "hint", "t4 status shows why", NULL);
    if ((t->leaderless && !was_leaderless) || (t->is_stalled && !was_stalled))
        t->peers.leaderless(t->peers.arg);
}

static void
tick(struct timer *timer)
{
    struct router *t = container_of(timer, struct router, timer);
    uint64_t now = router_now(t);
    uint64_t oldest = now;
    bool leader_changed, must_hurry;

    mutex_lock(&t->lock);
    leader_changed = t->leader_changed;
    t->leader_changed = false;
    mutex_unlock(&t->lock);
    watch_leader(t, now);
    abandon(t, is_overdue, now, false);
    doubt_tick(t, now);
    retry_held(t, now);
    member_health_tick(t, now, leader_changed);
    mutex_lock(&t->lock);
    must_hurry = t->held.first != NULL || t->watches_callers;
    for (const struct request_list *sent = t->sent; sent < t->sent + SENT_LISTS; sent++)
        if (sent->first != NULL && sent->first->route.target == t->leader &&
            sent->first->route.sent_ns < oldest)
            oldest = sent->first->route.sent_ns;
    mutex_unlock(&t->lock);
    node_cluster_note_wait(t->service->node, now - oldest);
    timer_set_tick(timer, must_hurry                                  ? RETRY_NS
                          : t->leader != 0 && t->peers.borrows_roster ? CALM_TICK_NS
                                                                      : TICK_NS);
}

void
service_leader_changed(struct service *s)
{
    mutex_lock(&s->router->lock);
    s->router->leader_changed = true;
    mutex_unlock(&s->router->lock);
    timer_set(&s->router->timer, 0);
}

bool
service_is_leaderless(const struct service *s)
{
    return s->router != NULL &&
           (s->router->is_stalled ||
            (s->router->leaderless && node_cluster_leader(s->node) == 0));
}

void
service_join(struct service *s, const struct service_peers *peers)
{
    struct router *t = mem_zalloc(sizeof *t);
    struct env *env = node_env(s->node);
    struct response_header header;
    uint64_t first_id;

    node_header(s->node, &header);
    /* A response to an earlier process must not match one of our requests. */
    env->random(env->state, &first_id, sizeof first_id);
    t->next_id = first_id;
    t->service = s;
    t->peers = *peers;
    t->self = header.member_id;
    t->led_ns = router_now(t);
    mutex_init(&t->lock);
    condition_init(&t->changed);
    timer_init(&t->timer, tick);
    list_init(&t->held);
    list_init(&t->doubted);
    for (uint32_t i = 0; i < SENT_LISTS; i++)
        list_init(&t->sent[i]);
    s->router = t;
    /* With the pool's reserves, this still leaves room in the connection for keepalives. */
    usage_set_capacity(s->clients, USAGE_FORWARDED, peers->backlog_bytes / 2);
    node_on_expiry(s->node, expiry_followers_heard, t);
    timer_set_tick(&t->timer, TICK_NS);
}

void
route_stop(struct router *t)
{
    bool is_waiting;

    node_on_expiry(t->service->node, NULL, NULL);
    mutex_lock(&t->lock);
    t->stopping = true;
    while (t->n_submitting > 0)
        condition_wait(&t->changed, &t->lock);
    is_waiting = t->doubted.first != NULL;
    for (size_t i = 0; i < SENT_LISTS; i++)
        is_waiting |= t->sent[i].first != NULL;
    mutex_unlock(&t->lock);
    if (is_waiting)
        LOG_INFO(OUTCOME_HIDDEN_MESSAGE, "reason", "this server is closing the database",
                 NULL);
    timer_stop(&t->timer);
    tick(&t->timer); /* fails what is held, sent or in doubt */
}

void
route_free(struct router *t)
{
    if (t == NULL)
        return;
    timer_destroy(&t->timer);
    condition_destroy(&t->changed);
    mutex_destroy(&t->lock);
    mem_free(t);
}

/*
 * step.c - the step function, and the helpers that every role uses.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/assert.h"
#include "log/replication/replication_int.h"

void
cluster_defaults(struct cluster_options *o, uint32_t node, uint32_t nodes,
                 uint64_t election)
{
    const uint64_t ms = 1000;

    /* A leader must drop a member that it cannot reach before that member campaigns. */
    *o = (struct cluster_options){
        .node = node,
        .nodes = nodes,
        .member_wait = 12000 * ms,
        .mode = CLUSTER_WAIT_QUORUM,
        .heartbeat = lower(election / 10, 100 * ms),
        .wait = election * 8 / 10,
        .jitter = election / 5,
        .drop = election / 2,
        .settle = 1000 * ms,
        .able = 2 * election,
        .stuck = 5 * election,
        .lock_lease = 6000 * ms,
        .idle_read = 60000 * ms,
        .retry = 500 * ms,
        .batch = 2048,
        .window = 16384,
    };
}

struct cluster_action *
step_action(struct cluster *c, enum cluster_action_kind kind)
{
    struct cluster_action *a = &c->out->a[c->out->n++];

    CHECK(c->out->n <= CLUSTER_ACTIONS);
    memset(a, 0, sizeof(*a));
    a->kind = kind;
    return a;
}

/* A write to the local log. */
struct cluster_action *
step_write(struct cluster *c, enum cluster_action_kind kind)
{
    struct cluster_action *a = step_action(c, kind);

    a->seq = ++c->disk_seq;
    return a;
}

struct cluster_msg *
step_send(struct cluster *c, enum cluster_msg_kind kind, uint32_t to)
{
    struct cluster_msg *m = &step_action(c, ACT_SEND)->msg;

    m->kind = kind;
    m->from = c->o.node;
    m->to = to;
    m->inc = c->inc;
    return m;
}

/* splitmix64 */
uint64_t
step_random(struct cluster *c)
{
    uint64_t z = (c->random += 0x9e3779b97f4a7c15);

    z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9;
    z = (z ^ (z >> 27)) * 0x94d049bb133111eb;
    return z ^ (z >> 31);
}

uint64_t
step_random_below(struct cluster *c, uint64_t n)
{
    return n == 0 ? 0 : step_random(c) % n;
}

bool
cluster_set_is_empty(const struct cluster_set *s)
{
    static const struct cluster_set empty;

    return cluster_set_equal(s, &empty);
}

uint32_t
cluster_set_count(const struct cluster_set *s)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < CLUSTER_MAX; i++)
        n += s->inc[i] != 0;
    return n;
}

bool
cluster_set_equal(const struct cluster_set *a, const struct cluster_set *b)
{
    return memcmp(a, b, sizeof(*a)) == 0;
}

/* Rejects leaders of lower terms from now on. Writes become durable in order, so the
 * promise is durable no later than the term's first entry. */
void
step_promise(struct cluster *c, uint64_t term)
{
    CHECK(term > c->promise); /* (3) */
    c->promise = term;
    c->owed.id = c->ballot.id = 0;
    step_write(c, ACT_PROMISE)->term = term;
    if (c->promise_seq == 0)
        c->promised_at = c->now;
    c->promise_seq = c->disk_seq;
}

void
step_commit(struct cluster *c, uint64_t index)
{
    CHECK(index <= c->log.last); /* (2) */
    if (index <= c->commit)
        return;
    step_action(c, ACT_COMMIT)->index = c->commit = index;
    c->waiting.since = 0;
}

void
step_read(struct cluster *c, uint64_t id, uint64_t index)
{
    struct cluster_action *a = step_action(c, ACT_READ);

    a->id = id;
    a->index = index;
}

void
step_role(struct cluster *c, enum cluster_role role)
{
    struct cluster_action *a = step_action(c, ACT_ROLE);

    a->role = c->role = role;
    a->term = c->term;
}

void
step_restart_timer(struct cluster *c)
{
    c->heard = c->now;
    c->death.phase = DEATH_NONE;
    c->patience = c->o.wait + step_random_below(c, c->o.jitter);
}

void
step_follow(struct cluster *c, uint64_t term, uint32_t leader)
{
    bool led = c->role != CLUSTER_FOLLOWER;

    if (members_may_yield(c)) {
        c->yielded.term = c->term;
        c->yielded.last = c->log.last;
    }
    c->is_preparing = c->inviter_yields = false;
    c->yield_until = c->allowed_until = 0;
    fitness_follow(c, led);
    /* The outcome of our swap no longer matters once its term has another leader. */
    if (led || c->swap.want.term <= term)
        c->swap.open = false;
    c->asks_first |= c->role == CLUSTER_COMPARING;
    c->term = term;
    c->leader = leader;
    c->matched = c->seq = 0;
    c->reads = 0;
    c->trial.id = c->ballot.id = 0;
    c->by_votes = c->has_next = false;
    c->change.phase = SWITCH_NONE;
    step_restart_timer(c);
    if (led)
        step_role(c, CLUSTER_FOLLOWER);
}

void
cluster_start(struct cluster *c, const struct cluster_options *o, uint64_t now,
              uint64_t seed, uint64_t incarnation, uint64_t promised,
              const struct cluster_log *log)
{
    memset(c, 0, sizeof(*c));
    c->o = *o;
    c->now = now;
    c->random = seed;
    CHECK(cluster_same_directory(incarnation, o->directory));
    c->inc = incarnation;
    c->promise = promised;
    c->log = *log;
    c->synced = log->last;
    c->leader = CLUSTER_MAX;
    c->ticked = now;
    step_restart_timer(c);
    c->look = true;
    c->doubts = TROUBLE_STORE | TROUBLE_KEYS;
}

bool
cluster_accepts(const struct cluster *c)
{
    return c->role == CLUSTER_LEADER && c->yield_at == 0;
}

void
cluster_defer_election(struct cluster *c)
{
    step_restart_timer(c);
}

void
cluster_end_allowance(struct cluster *c)
{
    c->allowed_until = 0;
}

bool
cluster_forget_peer(struct cluster *c, uint32_t peer)
{
    if (c->leader == peer || c->lock.set.inc[peer] != 0 ||
        (c->swap.open && c->swap.want.set.inc[peer] != 0))
        return false;
    if (c->o.may_vote[peer] || c->voters.set.inc[peer] != 0 ||
        (c->has_next && c->next.set.inc[peer] != 0))
        return false;
    if (c->role != CLUSTER_FOLLOWER &&
        (c->wanted.inc[peer] != 0 || c->target == peer || c->successor == peer))
        return false;
    c->peer[peer] = (struct cluster_peer){.sent = c->log.last};
    return true;
}

static void
on_message(struct cluster *c, const struct cluster_msg *m)
{
    switch (m->kind) {
    case MSG_APPEND: follower_append(c, m); break;
    case MSG_ACK: leader_on_ack(c, m); break;
    case MSG_READ:
        if (c->role != CLUSTER_FOLLOWER)
            leader_read(c, m->from, m->id);
        break;
    case MSG_READ_OK:
        if (c->role == CLUSTER_FOLLOWER && m->term == c->term && !c->fetching)
            follower_commit(c, m->index);
        step_read(c, m->id, m->index);
        break;
    case MSG_PULL: follower_on_pull(c, m); break;
    case MSG_ENTRIES: compare_on_entries(c, m); break;
    case MSG_CAMPAIGN: votes_on_request(c, m); break;
    case MSG_VOTE: votes_on_vote(c, m); break;
    case MSG_LEADER_GONE: death_on_report(c, m); break;
    case MSG_PING: step_send(c, MSG_PONG, m->from)->id = m->id; break;
    case MSG_PONG: fitness_on_pong(c, m); break;
    }
}

static void
on_read(struct cluster *c, uint64_t id)
{
    if (c->role != CLUSTER_FOLLOWER)
        leader_read(c, c->o.node, id);
    else if (c->leader < CLUSTER_MAX)
        step_send(c, MSG_READ, c->leader)->id = id;
}

static void
on_synced(struct cluster *c, const struct cluster_event *ev)
{
    /* A sync from before a truncation does not cover what was written after it. */
    if (ev->seq >= c->cut_seq && ev->index > c->synced)
        c->synced = lower(ev->index, c->log.last);
    if (ev->seq >= c->promise_seq)
        c->promise_seq = 0;
    c->working_at = c->now;
    if (c->role == CLUSTER_LEADER)
        fitness_on_stored(c, c->o.node, c->synced);
    if (c->role == CLUSTER_FOLLOWER)
        follower_acknowledge(c);
    else
        leader_progress(c);
    votes_on_synced(c);
    if (c->death.phase ==
        DEATH_OUR_TURN) /* a trial waits for the leader's last entries */
        votes_tick(c);
}

static void
postpone(const struct cluster *c, uint64_t *since, uint64_t time)
{
    *since = lower(*since + time, c->now);
}

/* The peers' silence in this time says nothing about them. */
static void
discount(struct cluster *c, uint64_t time)
{
    postpone(c, &c->heard, time);
    postpone(c, &c->working_at, time);
    if (c->by_votes)
        postpone(c, &c->confirmed_at, time);
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        postpone(c, &c->peer[i].pace.began, time);
        if (c->peer[i].heard != 0) {
            postpone(c, &c->peer[i].heard, time);
            postpone(c, &c->peer[i].kept, time);
        }
    }
}

/* This process may have been suspended. */
static void
discount_pause(struct cluster *c)
{
    uint64_t pause = c->now - c->ticked;

    c->ticked = c->now;
    if (pause < c->o.drop / 2)
        return;
    postpone(c, &c->compare.since, pause);
    discount(c, pause);
}

static void
advance_clock(struct cluster *c, uint64_t now)
{
    uint64_t before = c->now, allowed;

    c->now = higher(before, now);
    if (before >= c->allowed_until)
        return;
    allowed = lower(c->now, c->allowed_until) - before;
    discount(c, allowed);
    postpone(c, &c->ticked, allowed);
    if (!c->by_votes)
        postpone(c, &c->confirmed_at, allowed);
}

static void
dispatch(struct cluster *c, const struct cluster_event *ev)
{
    switch (ev->kind) {
    case EV_TICK:
        c->full = ev->full;
        c->trouble = ev->trouble;
        c->doubts = ev->doubts;
        discount_pause(c);
        death_tick(c);
        lock_tick(c);
        votes_tick(c);
        leader_tick(c, ev->busy);
        fitness_send_pings(c, ev->id);
        break;
    case EV_MESSAGE: on_message(c, ev->msg); break;
    case EV_SYNCED: on_synced(c, ev); break;
    case EV_INSTALLED: follower_fetched(c, ev); break;
    case EV_TRIMMED:
        if (ev->index > c->log.start && ev->index <= c->commit)
            c->log.start = ev->index;
        break;
    case EV_LOCK_READ: lock_on_read(c, ev); break;
    case EV_LOCK_SWAP: lock_on_swap(c, ev); break;
    case EV_CHAIN_TAKEN: leader_on_chain(c, ev); break;
    case EV_BEGUN: leader_on_begun(c, ev); break;
    case EV_CHAIN_STORED: leader_on_stored(c, ev); break;
    case EV_PROPOSE:
        if (c->role == CLUSTER_LEADER)
            leader_propose(c, ev->count);
        break;
    case EV_LONG_WRITE:
        if (c->role == CLUSTER_LEADER)
            leader_announce(c, ev->count, ev->id);
        break;
    case EV_GONE: death_on_evidence(c, ev->peer); break;
    case EV_READ: on_read(c, ev->id); break;
    case EV_LEAVE:
        c->leaving = true;
        leader_progress(c);
        break;
    case EV_RESIGN:
        if (c->role != CLUSTER_FOLLOWER) {
            step_follow(c, 0, CLUSTER_MAX);
            c->look = true;
            lock_read(c);
        }
        break;
    case EV_MOVE:
        c->target = ev->peer;
        c->target_at = c->now;
        leader_progress(c);
        break;
    case EV_DRAINED:
        c->drained = ev->id == c->yield_at;
        leader_progress(c);
        break;
    }
}

void
cluster_step(struct cluster *c, const struct cluster_event *ev,
             struct cluster_actions *out)
{
    out->n = 0;
    c->out = out;
    advance_clock(c, ev->now);
    if (!c->o.is_halted)
        dispatch(c, ev);
    else if (ev->kind == EV_LEAVE)
        step_action(c, ACT_LEFT)->alone = true;
#ifdef T4_ASSERTIONS
    cluster_check_state(c);
#endif
    c->out = NULL;
}

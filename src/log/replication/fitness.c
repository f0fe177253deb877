/*
 * fitness.c - how fit each server is to lead and to be a member.
 *
 * The leader times one write at a time on every server, from its proposal to the sync or the
 * acknowledgement.  So a slow disk, link or processor all look alike.  A server is slow only in
 * comparison with the time in which a majority has the write.  Fewer than half can be, and none
 * is if all are equally slow.
 *
 * If the leader's own link or processor is slow, it cannot see that.  So followers that wait for
 * it ping all servers, and compare its answers with the others' in the same way.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "log/replication/replication_int.h"

/* These describe hardware, so they do not follow the election timeout. */
#define SLOW_US 40000u       /* a faster write is never slow */
#define HUNG_US 1000000u     /* one write of the leader is enough if it takes this long */
#define RECOVERY_US 5000000u /* from the last slow write until the server counts as fit */
#define REMEMBER_US 15000000u /* the same if no fast ones follow */
#define BEAR_US 60000000u     /* see call_slow() */
#define BEAR_LOAD_US 600000000u
#define PINGS_US 2000000u /* they go on for this long after the last sign of trouble */
#define CALM_PINGS_US                                                                    \
    1000000u /* at most between two pings, while the leader is not in doubt */
#define SLOW_FACTOR 4u
#define TAKE_OVER_FACTOR_MAX 12u

/* The time in slow writes that makes a slow server.  A handover costs more than a drop. */
#define FOLLOWER_DEBT_US 600000u
#define LEADER_DEBT_US 1500000u
#define PING_DEBT_US 300000u /* at least, because a write crosses the link more often */
#define WRITES_MIN 3u /* each counts for at most this part, so one stall is not enough */
#define FORGIVENESS 16u /* this part of the time between them is taken off */

bool
cluster_is_slow(const struct cluster *c, uint32_t i)
{
    return c->now < c->peer[i].pace.slow_until;
}

uint32_t
fitness_majority(const struct cluster *c)
{
    uint32_t listed = 0, eligible = 1;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        listed += c->o.may_vote[i];
        eligible += cluster_is_eligible(c, i);
    }
    return (uint32_t)higher(listed, eligible) / 2 + 1;
}

/* --- timing ------------------------------------------------------------------------- */

static bool
is_timed(const struct cluster *c, uint32_t i)
{
    if (i == c->o.node)
        return true;
    return c->role == CLUSTER_FOLLOWER
               ? c->o.may_vote[i]
               : cluster_is_eligible(c, i) && c->peer[i].kept_since != 0;
}

/* How long that server has been at its write.  A disk can also hang in one without entries. */
static uint64_t
pending_for(const struct cluster *c, uint32_t i)
{
    const struct cluster_pace *p = &c->peer[i].pace;

    if (i == c->leader && i == c->o.node && c->now - c->working_at >= HUNG_US)
        return c->now - c->working_at;
    return p->index != 0 ? c->now - p->began : 0;
}

/* Whether a majority takes less than this for a write. */
static bool
majority_is_faster(const struct cluster *c, uint64_t time)
{
    uint32_t faster = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++)
        faster += is_timed(c, i) && c->peer[i].pace.took != 0 &&
                  higher(c->peer[i].pace.took, pending_for(c, i)) < time;
    return faster >= fitness_majority(c);
}

void
fitness_on_proposal(struct cluster *c)
{
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        struct cluster_pace *p = &c->peer[i].pace;

        if (p->index == 0 && is_timed(c, i)) {
            p->index = c->log.last;
            p->began = c->now;
        }
    }
}

/* A server at the threshold must not come and go. */
static bool
is_slow_time(const struct cluster *c, uint32_t i, uint64_t time)
{
    uint64_t weighed = cluster_is_slow(c, i) ? 2 * time : time;

    return weighed >= SLOW_US && majority_is_faster(c, weighed / SLOW_FACTOR);
}

/*
 * The work of a leader may be what makes it slow, and that would move on with the lead.  So a
 * server that has relieved one bears its own slowness for a while, and longer if it does come.
 */
static void
call_slow(struct cluster *c, uint32_t i)
{
    if (i == c->o.node && c->now < c->bears_slowness_until)
        c->bears_slowness_until = c->relieved_at + BEAR_LOAD_US;
    else
        c->peer[i].pace.slow_until = c->now + REMEMBER_US;
}

static uint64_t
debt_of(const struct cluster *c, uint32_t i)
{
    const struct cluster_pace *p = &c->peer[i].pace;

    return p->debt - lower(p->debt, (c->now - p->ended) / FORGIVENESS);
}

/* If all servers stall now and then, each is sometimes the slowest. */
static bool
majority_has_less_debt(const struct cluster *c, uint64_t debt)
{
    uint32_t less = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        /* A leader with a bad link may have called this follower slow. */
        bool is_judge = i == c->o.node && c->role == CLUSTER_FOLLOWER;

        less += is_judge ||
                (is_timed(c, i) && !cluster_is_slow(c, i) && debt_of(c, i) < debt);
    }
    return less >= fitness_majority(c);
}

/* Returns that server's debt with this slow write or ping, and calls it slow if that is enough. */
static uint64_t
add_debt(struct cluster *c, uint32_t i, uint64_t time)
{
    uint64_t most =
        i == c->leader || c->role == CLUSTER_FOLLOWER ? LEADER_DEBT_US : FOLLOWER_DEBT_US;
    uint64_t least = c->role == CLUSTER_FOLLOWER ? PING_DEBT_US : 0;
    uint64_t debt = c->peer[i].pace.debt + lower(higher(time, least), most / WRITES_MIN);

    if (!cluster_is_slow(c, i) &&
        (debt < most || !majority_has_less_debt(c, debt / SLOW_FACTOR)))
        return lower(debt, SLOW_FACTOR * most);
    call_slow(c, i);
    return 0;
}

static void
end_timing(struct cluster *c, uint32_t i)
{
    struct cluster_pace *p = &c->peer[i].pace;

    ASSERT(p->index != 0 && p->began <= c->now && p->ended <= c->now);
    p->index = 0;
    p->took = higher(c->now - p->began, 1);
    if (is_slow_time(c, i, p->took)) {
        p->debt = add_debt(c, i, p->took);
    } else {
        p->debt = debt_of(c, i);
        p->slow_until = lower(p->slow_until, c->now + RECOVERY_US);
    }
    p->ended = c->now;
}

bool
fitness_is_proven(const struct cluster *c, uint32_t i)
{
    return !majority_has_less_debt(c, debt_of(c, i) / SLOW_FACTOR) &&
           !is_slow_time(c, i, pending_for(c, i));
}

/*
 * A take-over can be slow on every server, as when it must read past a lost segment.  They would
 * then take the lock from each other for ever, so each term without an entry adds time.
 */
static uint64_t
patience(const struct cluster *c)
{
    uint64_t terms = c->term - lower(c->term, log_term(&c->log, c->log.last));

    return c->role == CLUSTER_JOINING && !c->by_votes
               ? c->o.stuck * lower(higher(terms, 1), TAKE_OVER_FACTOR_MAX)
               : c->o.stuck;
}

/* One write may need several syncs, so on slow disks it can take long without hanging. */
bool
fitness_is_stuck(const struct cluster *c)
{
    uint64_t fastest = UINT64_MAX;

    if (c->now - c->working_at < patience(c))
        return false;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (leader_hears(c, i) && !c->peer[i].abstains)
            fastest = lower(fastest, higher(c->peer[i].pace.took, pending_for(c, i)));
    return fastest == UINT64_MAX ||
           c->now - c->working_at >= SLOW_FACTOR * lower(fastest, c->o.stuck);
}

/* A follower that hangs is simply dropped or outvoted, but everything waits for the leader. */
static void
judge_pending(struct cluster *c, uint32_t i)
{
    uint64_t pending = pending_for(c, i);

    if (!is_slow_time(c, i, pending))
        return;
    add_debt(c, i, pending);
    /* One write may need several syncs, so it must be slower still. */
    if (i == c->leader && pending >= higher(HUNG_US, c->o.wait + c->o.jitter) &&
        majority_is_faster(c, pending / SLOW_FACTOR / SLOW_FACTOR))
        c->peer[i].pace.slow_until = c->now + REMEMBER_US;
}

void
fitness_on_stored(struct cluster *c, uint32_t i, uint64_t index)
{
    const struct cluster_peer *p = &c->peer[i];
    /* In the other modes, writes gain nothing from a leader that is close to a majority. */
    bool needs_majority = c->by_votes || c->o.mode == CLUSTER_WAIT_QUORUM;

    ASSERT(c->role == CLUSTER_LEADER);
    if (p->pace.index == 0 || index < p->pace.index)
        return;
    end_timing(c, i);
    /* Either this leader's link is slow, or most followers are.  They can tell which. */
    if (p->blames_leader ||
        (needs_majority && p->pace.took >= SLOW_US && !majority_is_faster(c, SLOW_US)))
        c->pings_until = c->now + c->o.heartbeat + SLOW_US;
}

bool
cluster_is_blamed(const struct cluster *c)
{
    return c->now < c->blamed_until;
}

static void
count_blame(struct cluster *c)
{
    uint32_t blaming = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++)
        blaming += c->o.may_vote[i] && c->peer[i].blames_leader &&
                   c->now - c->peer[i].heard < c->o.able;
    if (blaming < fitness_majority(c))
        return;
    call_slow(c, c->o.node);
    if (!cluster_is_slow(c, c->o.node))
        return;
    c->blamed_until = c->now + RECOVERY_US;
    for (uint32_t i = 0; i < c->o.nodes; i++) /* we have timed our own link */
        if (i != c->o.node)
            c->peer[i].pace.slow_until = c->peer[i].pace.debt = 0;
}

void
fitness_tick(struct cluster *c)
{
    ASSERT(c->role == CLUSTER_LEADER && c->leader == c->o.node);
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        if (i != c->o.node &&
            !leader_hears(c, i)) /* silence says nothing about its speed */
            c->peer[i].pace.index = 0;
        judge_pending(c, i);
    }
    count_blame(c);
}

/* --- pings -------------------------------------------------------------------------- */

bool
cluster_doubts_leader(const struct cluster *c)
{
    return c->leader < CLUSTER_MAX &&
           (debt_of(c, c->leader) > 0 || cluster_is_slow(c, c->leader));
}

void
fitness_send_pings(struct cluster *c, uint64_t waited)
{
    if (c->role != CLUSTER_FOLLOWER || c->leader == CLUSTER_MAX || c->o.replica)
        return;
    if (waited >= SLOW_US)
        c->pings_until = c->now + PINGS_US;
    c->peer[c->o.node].pace.took = 1;
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        struct cluster_pace *p = &c->peer[i].pace;

        if (i == c->o.node || !is_timed(c, i))
            continue;
        if (i == c->leader)
            judge_pending(c, i);
        /* The ping may be lost. */
        if (pending_for(c, i) > higher(HUNG_US, c->o.wait + c->o.jitter) + PINGS_US)
            end_timing(c, i);
        /* In step with a client's requests, every lost ping could be repeated at once. */
        if (p->index == 0 && c->now < c->pings_until &&
            (cluster_doubts_leader(c) ||
             c->now - p->ended >= step_random_below(c, CALM_PINGS_US))) {
            p->index = step_send(c, MSG_PING, i)->id = ++c->ids;
            p->began = c->now;
        }
    }
}

void
fitness_on_pong(struct cluster *c, const struct cluster_msg *m)
{
    if (c->role == CLUSTER_FOLLOWER && m->id != 0 && m->id == c->peer[m->from].pace.index)
        end_timing(c, m->from);
}

/* --- what the servers tell each other ----------------------------------------------- */

void
fitness_describe(const struct cluster *c, struct cluster_msg *ack)
{
    uint32_t trouble = c->trouble | c->doubts;

    ack->is_slow = cluster_is_slow(c, c->o.node);
    ack->blames_leader = ack->to == c->leader && cluster_is_slow(c, ack->to);
    ack->lacks_keys = trouble & TROUBLE_KEYS;
    ack->has_store = !(trouble & TROUBLE_STORE);
}

void
fitness_on_ack(struct cluster *c, const struct cluster_msg *m)
{
    struct cluster_peer *p = &c->peer[m->from];

    /* Only its first answer has news, from an earlier term.  Later ones repeat what we say. */
    if (p->seq == 0 && m->is_slow)
        p->pace.slow_until = c->now + REMEMBER_US;
    p->trouble = (m->lacks_keys ? TROUBLE_KEYS : 0) | (m->has_store ? 0 : TROUBLE_STORE);
    p->blames_leader = m->blames_leader;
}

void
fitness_on_append(struct cluster *c, const struct cluster_msg *m)
{
    /* A follower stays slow for as long as a leader says so, and tells the next one. */
    if (m->is_slow)
        c->peer[c->o.node].pace.slow_until = c->now + RECOVERY_US;
    if (m->blames_leader)
        c->pings_until = c->now + PINGS_US;
    if (m->take_over && m->abstains && m->blames_leader) {
        c->relieved_at = c->now;
        c->bears_slowness_until = c->now + BEAR_US;
    }
}

void
fitness_follow(struct cluster *c, bool led)
{
    uint64_t until = c->peer[c->o.node].pace.slow_until;

    for (uint32_t i = 0; i < c->o.nodes; i++)
        c->peer[i].pace = (struct cluster_pace){0};
    c->peer[c->o.node].pace.slow_until =
        led && c->now < until ? c->now + RECOVERY_US : until;
    c->pings_until = c->blamed_until = 0;
}

/* --- the rule ----------------------------------------------------------------------- */

uint32_t
cluster_trouble(const struct cluster *c, uint32_t i)
{
    uint32_t slow = cluster_is_slow(c, i) ? TROUBLE_SLOW : 0;
    /* Voters elect the best log, even on a server that should not lead. */
    bool is_outsider =
        c->by_votes &&
        (c->o.replica || !cluster_same_directory(c->set.inc[c->o.node], c->inc));

    if (i != c->o.node)
        return slow | c->peer[i].trouble;
    return slow | c->trouble | (c->full || is_outsider ? TROUBLE_UNABLE : 0);
}

/* The lead only moves to less trouble, so it cannot go round in circles. */
bool
fitness_is_better(const struct cluster *c, uint32_t i)
{
    uint32_t own = cluster_trouble(c, c->o.node), theirs = cluster_trouble(c, i);

    if (own & TROUBLE_UNABLE)
        return true;
    /* The attempt pauses writes, so it must be likely to succeed.  The lock is in the store. */
    if (c->peer[i].kept_since == 0 || (!c->by_votes && (own & theirs & TROUBLE_STORE)))
        return false;
    return theirs < own;
}

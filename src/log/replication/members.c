/*
 * members.c - the leader chooses its members and its successor.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/replication/replication_int.h"

#define QUORUM_MIN 3u     /* so that two members remain after a failure */
#define FLAPS_MAX 3u      /* doublings of the delay before a dropped member returns */
#define HANDOVER_WAITS 4u /* election timeouts until a handover is abandoned */
/* And until the next attempt, if the leader can still serve: each one makes writes wait. */
#define RETRY_WAITS 40u

bool
cluster_is_eligible(const struct cluster *c, uint32_t i)
{
    const struct cluster_peer *p = &c->peer[i];

    return leader_hears(c, i) && !p->abstains && !p->reset && !c->has_no_successor &&
           c->now - p->kept < c->o.drop;
}

static bool
stays(const struct cluster *c, uint32_t i)
{
    return cluster_is_eligible(c, i) && c->set.inc[i] == c->peer[i].inc;
}

/* A member's next process takes its place as soon as it keeps up. */
static bool
has_restarted(const struct cluster *c, uint32_t i)
{
    return cluster_is_eligible(c, i) && c->peer[i].kept_since != 0 &&
           cluster_same_directory(c->set.inc[i], c->peer[i].inc);
}

bool
members_keeps_up(const struct cluster *c, uint32_t i)
{
    const struct cluster_peer *p = &c->peer[i];

    return p->kept_since != 0 && c->now - p->kept_since >= c->o.settle;
}

static bool
keeps_place(const struct cluster *c, uint32_t i)
{
    return stays(c, i) || has_restarted(c, i);
}

static bool
may_join(const struct cluster *c, uint32_t i)
{
    return cluster_is_eligible(c, i) && members_keeps_up(c, i) &&
           c->now >= c->peer[i].again;
}

static bool
deserves_place(const struct cluster *c, uint32_t i)
{
    return may_join(c, i) && (c->o.mode == CLUSTER_WAIT_ALL || fitness_is_proven(c, i));
}

static bool
is_target(const struct cluster *c, uint32_t i)
{
    return i == c->target && cluster_is_eligible(c, i);
}

/* Adds the servers that `qualify`, until they and the leader are `most`. */
static void
fill_set(const struct cluster *c, struct cluster_set *set, uint64_t most, bool takes_slow,
         bool (*qualify)(const struct cluster *, uint32_t))
{
    uint64_t n = cluster_set_count(set) + 1;

    for (uint32_t i = 0; i < c->o.nodes && n < most; i++)
        if (set->inc[i] == 0 && qualify(c, i) && (takes_slow || !cluster_is_slow(c, i))) {
            set->inc[i] = c->peer[i].inc;
            n++;
        }
}

static struct cluster_set
best_set(const struct cluster *c)
{
    struct cluster_set set = {0};
    bool wants_all = c->o.mode == CLUSTER_WAIT_ALL;
    uint64_t servers = 1, least = higher(fitness_majority(c), 2);

    /* The majority may take over only once the chain has everything. */
    if (c->o.mode == CLUSTER_WAIT_NONE || c->is_outvoted)
        return set;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        servers += cluster_is_eligible(c, i);
    fill_set(c, &set, CLUSTER_MAX, true, is_target);
    fill_set(c, &set, CLUSTER_MAX, wants_all, keeps_place);
    fill_set(c, &set, wants_all ? servers : higher(servers / 2 + 1, QUORUM_MIN),
             wants_all, deserves_place);
    /* Slow servers stay in if they are needed for a majority. */
    fill_set(c, &set, least, true, keeps_place);
    fill_set(c, &set, least, true, may_join);
    if (!cluster_set_is_empty(&set))
        set.inc[c->o.node] = c->inc;
    return set;
}

/* The new rule must already hold for all that this or an earlier term may have committed. */
void
members_choose(struct cluster *c)
{
    struct cluster_lock want = c->lock;

    want.set = c->wanted = best_set(c);
    if (c->swap.open || c->successor != CLUSTER_MAX ||
        cluster_set_equal(&want.set, &c->set) ||
        leader_durable(c, &want.set) < higher(c->base, c->commit))
        return;
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        struct cluster_peer *p = &c->peer[i];

        if (c->set.inc[i] == 0 || want.set.inc[i] != 0)
            continue;
        p->kept_since = 0;
        if (!p->abstains)
            p->again = c->now + (c->o.settle << lower(p->flaps++, FLAPS_MAX));
    }
    lock_swap(c, &want);
}

/* --- handover ----------------------------------------------------------------------- */

static bool
is_better(const struct cluster *c, uint32_t i, uint32_t other)
{
    const struct cluster_peer *a = &c->peer[i], *b = &c->peer[other];

    if (a->was_invited != b->was_invited)
        return b->was_invited;
    if (cluster_trouble(c, i) != cluster_trouble(c, other))
        return cluster_trouble(c, i) < cluster_trouble(c, other);
    /* Under load they take turns at being ahead. */
    if (c->preparing.seq != 0 && (c->preparing.peer == i || c->preparing.peer == other))
        return c->preparing.peer == i;
    return a->match > b->match;
}

/* A successor that cannot reach the store stays silent, so the next gets its turn. */
static uint32_t
best_successor(struct cluster *c)
{
    uint32_t best = CLUSTER_MAX;

    if (c->successor != CLUSTER_MAX &&
        c->now - c->invited_at >= lower(c->o.drop, c->o.retry))
        c->peer[c->successor].was_invited = true;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if ((cluster_set_is_empty(&c->set) ? cluster_is_eligible(c, i) : stays(c, i)) &&
            (c->target != CLUSTER_MAX ? c->target == i
                                      : c->leaving || fitness_is_better(c, i)) &&
            (best == CLUSTER_MAX || is_better(c, i, best)))
            best = i;
    return best;
}

static void
stop_accepting(struct cluster *c)
{
    if (c->yield_at != 0)
        return;
    c->yield_at = c->now;
    c->drained = false;
}

static void
resume(struct cluster *c)
{
    c->yield_at = c->preparing.seq = 0;
    c->successor = CLUSTER_MAX;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        c->peer[i].was_invited = false;
}

/*
 * The leader's trouble may be the very reason why it cannot finish its work.  A successor is then
 * elected as after a failure, and the requests that are left have an unknown outcome.
 */
static bool
cannot_finish(const struct cluster *c)
{
    return cluster_trouble(c, c->o.node) != 0 &&
           c->now - lower(c->working_at, c->yield_at) >= c->o.wait &&
           c->now >= c->allowed_until;
}

/* No follower may qualify until a pause in writes has cleared this leader's slow link. */
static bool
clears_link(const struct cluster *c)
{
    bool has_backlog = false;

    if (!cluster_is_blamed(c) || (!c->by_votes && (c->trouble & TROUBLE_STORE)))
        return false;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        has_backlog |= c->peer[i].blames_leader && c->peer[i].match < c->log.last;
    return has_backlog;
}

/* The last voter to lead uploads what it can, and leaves the lock as it is. */
static void
leave_votes(struct cluster *c)
{
    bool is_stored = c->chain_match >= c->commit;

    if (!is_stored && c->now - c->yield_at < c->o.able)
        return;
    step_follow(c, 0, CLUSTER_MAX);
    step_action(c, ACT_LEFT)->alone = !is_stored;
}

/* Writes go on while the successor reads the lock.  One that takes too long is invited anyway. */
static bool
is_prepared(struct cluster *c, uint32_t successor)
{
    const struct cluster_peer *p = &c->peer[successor];

    if (c->preparing.seq == 0)
        c->preparing.at = c->now;
    if (c->preparing.seq == 0 || c->preparing.peer != successor) {
        c->preparing.peer = successor;
        c->preparing.seq = c->ids + 1;
        leader_send(c, successor);
    }
    return (p->seq >= c->preparing.seq && !p->is_preparing && !c->swap.open) ||
           c->now - c->preparing.at >= c->o.drop;
}

/* What needs the lock, such as a restore, may have left a change in the store. */
bool
members_may_yield(const struct cluster *c)
{
    return c->role == CLUSTER_LEADER && !c->by_votes && c->successor != CLUSTER_MAX &&
           c->commit == c->log.last && !c->o.needs_lock && !c->o.needs_fence;
}

/*
 * The leader stops accepting, commits what it has, and invites a successor to campaign.
 * It keeps its term until then, so a failed handover costs no election.
 */
void
members_hand_over(struct cluster *c)
{
    uint64_t timeout = HANDOVER_WAITS * c->o.wait;
    uint32_t best, trouble = cluster_trouble(c, c->o.node);

    if (c->swap.open && c->swap.want.lease == 0) /* the release cannot be undone */
        return;
    if (c->target != CLUSTER_MAX && c->now - c->target_at >= timeout)
        c->target = CLUSTER_MAX;
    if (c->yield_at != 0 && c->now - c->yield_at < 2 * timeout && clears_link(c))
        c->clearing_at = c->now;
    if (c->yield_at != 0 && c->now - higher(c->yield_at, c->clearing_at) >= timeout) {
        c->hold_until = c->now + (trouble == 0 || (trouble & TROUBLE_UNABLE)
                                      ? timeout
                                      : RETRY_WAITS * c->o.wait);
        c->held_trouble = trouble;
        /* It then drops its members, and releases the lock. */
        c->has_no_successor |= c->leaving && c->successor != CLUSTER_MAX;
    }
    if (!c->leaving && c->target == CLUSTER_MAX &&
        (trouble == 0 || (c->now < c->hold_until && trouble <= c->held_trouble))) {
        resume(c);
        return;
    }
    best = best_successor(c);
    if (best == CLUSTER_MAX && !c->leaving && clears_link(c)) {
        stop_accepting(c);
        return;
    }
    if (best == CLUSTER_MAX &&
        !(c->leaving && (c->by_votes || cluster_set_is_empty(&c->set)))) {
        resume(c);
        return;
    }
    if (c->yield_at == 0 && !c->by_votes && best != CLUSTER_MAX && !is_prepared(c, best))
        return;
    stop_accepting(c);
    if ((!c->drained || (c->by_votes ? c->has_next : c->swap.open) ||
         c->commit < higher(c->log.last, c->base)) &&
        (best == CLUSTER_MAX || !cannot_finish(c)))
        return;
    if (c->by_votes && best != CLUSTER_MAX && c->peer[best].match < c->log.last)
        return;
    if (c->by_votes && best == CLUSTER_MAX) {
        leave_votes(c);
    } else if (best == CLUSTER_MAX) {
        struct cluster_lock released = c->lock;

        released.lease = 0;
        lock_swap(c, &released);
    } else if (c->successor != best) {
        c->successor = best;
        c->invited_at = c->now;
        leader_send(c, best);
    }
}

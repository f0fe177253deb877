/*
 * invariants.c - what holds of a struct cluster between any two steps.
 *
 * The numbers in the comments are those of the invariants in replication.h.  The simulators judge
 * what a cluster does.  This catches a wrong state in the step that makes it, even if the run
 * never gets to the failure that would have shown it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "log/replication/replication_int.h"

static void
check_log(const struct cluster *c)
{
    const struct cluster_log *l = &c->log;

    ASSERT(l->n >= 1 && l->n <= CLUSTER_RUNS);
    for (uint32_t k = 1; k < l->n; k++) /* (1) */
        ASSERT(l->run[k - 1].first < l->run[k].first &&
               l->run[k - 1].term <= l->run[k].term);
    ASSERT(l->run[l->n - 1].first <= l->last && l->start <= l->last);
    ASSERT(c->commit <= l->last && c->synced <= l->last); /* (2), (3) */
    ASSERT(c->promise_seq <= c->disk_seq && c->cut_seq <= c->disk_seq + 1);
}

/* A swap replaces the very lock that we know, so no read may change that until it is settled. */
static void
check_lock(const struct cluster *c)
{
    ASSERT(c->read_id <= c->ids && c->read_floor <= c->ids && c->lock_proof <= c->ids);
    if (!c->swap.open)
        return;
    ASSERT(c->swap.want.version == c->lock.version + 1);
    ASSERT(c->swap.want.term >= c->lock.term);
    ASSERT(c->role == CLUSTER_FOLLOWER ||
           (c->swap.want.term == c->term && !c->swap.want.claimed));
}

static void
check_follower(const struct cluster *c)
{
    ASSERT(c->leader != c->o.node && (c->leader == CLUSTER_MAX) == (c->term == 0));
    ASSERT(c->matched <= c->log.last); /* (3) */
    ASSERT(c->term != 0 || c->matched == 0);
    /* Nothing of an ended term may act later. */
    ASSERT(c->reads == 0 && c->yield_until == 0 && !c->by_votes);
    /* Its promise is its one vote of the term, and counts only once it is durable. */
    ASSERT(c->ballot.id == 0 || (c->term == 0 && c->owed.id == 0));
    ASSERT(c->owed.id == 0 || c->promise_seq != 0);
}

/* From the win of a term to its end. */
static void
check_winner(const struct cluster *c)
{
    ASSERT(c->leader == c->o.node && c->term != 0 && !c->o.is_halted);
    ASSERT(c->trial.id == 0 && c->ballot.id == 0 && c->owed.id == 0);
    ASSERT(c->death.phase == DEATH_NONE);
    ASSERT(c->by_votes ? cluster_set_equal(&c->set, &c->electors.set)
                       : c->lock.term == c->term); /* (1) */
    ASSERT(c->chain_match <= c->synced);           /* (4) */
    ASSERT(c->reads <= CLUSTER_READS);
    for (uint32_t i = 0; i < c->reads; i++)
        ASSERT(c->read[i].after <= c->ids);
    if (c->role == CLUSTER_LEADER)
        return;
    /* Its log may still change, so nothing counts for a commit (4), (5). */
    ASSERT(c->base == UINT64_MAX && c->successor == CLUSTER_MAX);
    for (uint32_t i = 0; i < c->o.nodes; i++)
        ASSERT(c->peer[i].match == 0 && c->peer[i].pledged == 0);
}

static void
check_comparing(const struct cluster *c)
{
    ASSERT(!c->by_votes && !c->fetching && c->yield_until == 0);
    ASSERT(!cluster_set_is_empty(&c->set) && c->set.inc[c->o.node] != c->inc); /* (5) */
    /* It may replace only what is neither committed nor in the chain (3), (4). */
    ASSERT(higher(c->commit, c->chain_match) <= c->compare.from);
    ASSERT(c->compare.from <= c->log.last);
    ASSERT(c->compare.source == 0 ||
           (c->compare.from <= c->compare.pulled && c->compare.pulled <= c->log.last));
}

/* A set that does not name this process, such as the empty one, commits through the chain. */
static void
check_commit_rule(const struct cluster *c, const struct cluster_set *s)
{
    ASSERT(s->inc[c->o.node] == c->inc || c->commit <= c->chain_match); /* (2) */
}

static void
check_leader(const struct cluster *c)
{
    ASSERT(!c->fetching && c->yield_until == 0);
    ASSERT(c->base >= 1 && c->base <= c->log.last + 1);
    ASSERT(c->log.last < c->base ||
           (log_term(&c->log, c->base) == c->term &&
            log_term(&c->log, c->log.last) == c->term)); /* (1) */
    for (uint32_t i = 0; i < c->o.nodes; i++)
        ASSERT(c->peer[i].match <= c->peer[i].sent && c->peer[i].sent <= c->log.last);
    ASSERT(c->commit < c->base || c->commit <= c->synced); /* (2), (7) */
    if (c->by_votes) {
        ASSERT(c->chain_match <= higher(c->commit, c->base - 1)); /* (8) */
    } else if (c->commit >= c->base) {
        check_commit_rule(c, &c->set);
        if (c->swap.open)
            check_commit_rule(c, &c->swap.want.set);
    }
    /* It takes no writes while another server, or the other rule, may get its log (9). */
    ASSERT(c->yield_at != 0 ||
           (c->successor == CLUSTER_MAX && c->change.phase < SWITCH_PAUSED));
    ASSERT(c->change.phase != SWITCH_DECIDED || c->by_votes ||
           (c->swap.open && c->swap.want.epoch != 0));
}

void
cluster_check_state(const struct cluster *c)
{
    ASSERT(c->o.node < c->o.nodes && c->o.nodes <= CLUSTER_MAX);
    ASSERT(c->term == 0 || c->term == c->promise); /* (1), (3) */
    ASSERT(c->role == CLUSTER_LEADER || (!c->has_next && c->change.phase == SWITCH_NONE));
    ASSERT(c->pledge.term <= c->promise); /* (7) */
    ASSERT(c->empty_promise <= c->outbid);
    check_log(c);
    check_lock(c);
    if (c->role != CLUSTER_FOLLOWER)
        check_winner(c);
    switch (c->role) {
    case CLUSTER_FOLLOWER: check_follower(c); break;
    case CLUSTER_JOINING: /* something is under way that ends this role */
        ASSERT(c->fetching != (c->yield_until != 0));
        break;
    case CLUSTER_COMPARING: check_comparing(c); break;
    case CLUSTER_LEADER: check_leader(c); break;
    }
}

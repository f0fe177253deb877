/*
 * fitness.c - how fit each server is to lead and to be a member.
 *
 * The leader times one write at a time on every server, from its proposal to the sync or the
 * acknowledgement.  So a slow disk, link or processor all look alike.  A server is slow only in
 * comparison with the time in which a majority has the write.  Fewer than half can be, and none
 * is if all are equally slow.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "log/replication/replication_int.h"

/* These describe hardware, so they do not follow the election timeout. */
#define SLOW_US 40000u       /* a faster write is never slow */
#define SLOW_FOR_US 2000000u /* until slow writes make a slow server */
#define HUNG_US 1000000u     /* one write of the leader is enough if it takes this long */
#define RECOVERY_US 5000000u /* from fast writes until the server counts as fit */
#define REMEMBER_US 60000000u /* the same without any writes */
#define SLOW_FACTOR 4u

/* A slow write adds one, and a fast one takes two away. */
#define SCORE_SLOW 3u
#define SCORE_MAX 6u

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
    return i == c->o.node || (cluster_is_eligible(c, i) && c->peer[i].kept_since != 0);
}

/* How long that server has been at its write.  A disk can also hang in one without entries. */
static uint64_t
pending_for(const struct cluster *c, uint32_t i)
{
    const struct cluster_pace *p = &c->peer[i].pace;

    if (i == c->o.node && c->now - c->working_at >= HUNG_US)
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

void
fitness_on_stored(struct cluster *c, uint32_t i, uint64_t index)
{
    struct cluster_pace *p = &c->peer[i].pace;
    bool was_slow = cluster_is_slow(c, i);
    uint64_t weighed;

    ASSERT(c->role == CLUSTER_LEADER && p->began <= c->now);
    if (p->index == 0 || index < p->index)
        return;
    p->index = 0;
    p->took = higher(c->now - p->began, 1);
    /* A server at the threshold must not come and go. */
    weighed = was_slow ? 2 * p->took : p->took;
    if (weighed < SLOW_US || !majority_is_faster(c, weighed / SLOW_FACTOR)) {
        p->score -= (uint32_t)lower(p->score, 2);
        if (p->score == 0)
            p->slow_until = lower(p->slow_until, c->now + RECOVERY_US);
        return;
    }
    if (i == c->o.node && c->now < c->bears_slowness_until)
        return;
    if (p->score == 0)
        p->scored_at = p->began;
    p->score += p->score < SCORE_MAX;
    if (was_slow || (p->score >= SCORE_SLOW && c->now - p->scored_at >= SLOW_FOR_US))
        p->slow_until = c->now + REMEMBER_US;
}

/* A follower that hangs is simply dropped or outvoted, but all writes wait for the leader. */
void
fitness_tick(struct cluster *c)
{
    uint64_t pending = pending_for(c, c->o.node);

    ASSERT(c->role == CLUSTER_LEADER);
    if (pending >= higher(HUNG_US, c->o.wait + c->o.jitter) &&
        majority_is_faster(c, pending / SLOW_FACTOR))
        c->peer[c->o.node].pace.slow_until = c->now + REMEMBER_US;
}

/* --- what the servers tell each other ----------------------------------------------- */

void
fitness_describe(const struct cluster *c, struct cluster_msg *ack)
{
    uint32_t trouble = c->trouble | c->doubts;

    ack->is_slow = cluster_is_slow(c, c->o.node);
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
}

/* The work of a leader may be what makes it slow, and that would move on with the lead. */
void
fitness_on_invitation(struct cluster *c)
{
    c->bears_slowness_until = c->now + REMEMBER_US;
}

void
fitness_follow(struct cluster *c, bool is_slow)
{
    if (is_slow)
        c->peer[c->o.node].pace.slow_until = c->now + RECOVERY_US;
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

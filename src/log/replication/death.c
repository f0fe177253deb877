/*
 * death.c - ends the wait for a server whose process seems to be gone.
 *
 * The evidence is a closed connection, and then a refused one.  A firewall can produce the same,
 * so it only ends a timeout early (6).  A follower also needs a witness: another server that has
 * lost the same leader in the same way.  contrib/models/death.pml checks these rules.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "log/replication/replication_int.h"

static void
report(struct cluster *c, uint32_t to)
{
    const struct cluster_witness *own = &c->death.witness[c->o.node];
    struct cluster_msg *m = step_send(c, MSG_LEADER_GONE, to);

    m->term = c->term;
    m->end = own->last;
    m->abstains = own->abstains;
}

static void
suspect_leader(struct cluster *c)
{
    bool counts =
        votes_decide(c) ? c->voters.set.inc[c->o.node] != 0 : c->leader_counts_us;

    memset(&c->death, 0, sizeof c->death);
    c->death.phase = DEATH_SUSPECTED;
    c->death.witness[c->o.node] = (struct cluster_witness){
        c->inc, c->log.last, !counts || c->o.replica || lock_holds_back(c)};
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i != c->o.node && i != c->leader)
            report(c, i);
}

void
death_on_evidence(struct cluster *c, uint32_t peer)
{
    if (c->role == CLUSTER_FOLLOWER) {
        if (peer == c->leader && c->death.phase == DEATH_NONE)
            suspect_leader(c);
        return;
    }
    c->peer[peer].heard = 0; /* its next acknowledgement corrects a mistake */
    if (c->role == CLUSTER_LEADER && !c->by_votes)
        members_choose(c);
}

/*
 * A report counts only while we suspect the leader too, so an old one never adds to a later
 * fault of another link.  The sender may have ignored ours for that reason, so it gets it again.
 */
void
death_on_report(struct cluster *c, const struct cluster_msg *m)
{
    struct cluster_witness *w = &c->death.witness[m->from];

    if (c->death.phase == DEATH_NONE || c->term == 0 || m->term != c->term || w->inc != 0)
        return;
    *w = (struct cluster_witness){m->inc, m->end, m->abstains};
    report(c, m->from);
    if (c->death.phase == DEATH_SUSPECTED) {
        c->death.phase = DEATH_WITNESSED;
        c->death.witnessed_at = c->now;
    }
    death_tick(c);
}

/* Voters would refuse a shorter log.  All servers see the same order, so votes rarely split. */
static bool
goes_before(const struct cluster_witness *a, const struct cluster_witness *b)
{
    if (a->abstains != b->abstains)
        return b->abstains;
    return a->last != b->last ? a->last > b->last : a->inc < b->inc;
}

/* Each server ahead of us gets a heartbeat's time.  One that has not reported may just be down. */
static uint64_t
wait_for_turn(const struct cluster *c)
{
    const struct cluster_witness *w = c->death.witness;
    uint64_t ahead = 0;
    bool lacks_report = false;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        ahead += w[i].inc != 0 && goes_before(&w[i], &w[c->o.node]);
        lacks_report |= w[i].inc == 0 && c->o.may_vote[i] && i != c->leader;
    }
    return ahead * c->o.heartbeat + (lacks_report ? c->o.heartbeat / 4 : 0);
}

void
death_tick(struct cluster *c)
{
    if (c->death.phase != DEATH_WITNESSED ||
        c->now - c->death.witnessed_at < wait_for_turn(c))
        return;
    c->death.phase = DEATH_OUR_TURN;
    c->trial_at = 0;
    if (votes_decide(c))
        votes_tick(c);
    else if (cluster_is_leaderless(c) && !c->swap.open)
        lock_read(c);
}

/*
 * compare.c - a winner that cannot vouch for its log finds and adopts the best one.
 *
 * Its heartbeats ask whether a peer has our permanent entries. The peer promises our term,
 * so it acknowledges nothing more to an earlier leader, and says where its log ends. Among
 * the logs that continue ours, the one with the highest term and index has every committed
 * entry that any of them has.
 *
 * A restarted server's disk may be old without any sign of it.  So unless a member has kept
 * running, the winner needs the logs of most members.  One bad disk then loses nothing.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stddef.h>

#include "base/assert.h"
#include "log/replication/replication_int.h"

/* Times `able`.  It replaces an endless `member_wait` once the operator has given up members. */
#define GIVEN_UP_WAITS 6u

void
compare_start(struct cluster *c)
{
    c->role = CLUSTER_COMPARING;
    c->compare.from = higher(c->chain_match, follower_permanent(c));
    c->compare.seq = c->ids + 1;
    c->compare.since = c->now;
    c->compare.source = 0;
    c->compare.is_blocked = true;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i != c->o.node)
            leader_send(c, i);
}

/* Whether the peer's log may have more than ours. */
static bool
is_ahead(const struct cluster *c, const struct cluster_answer *a)
{
    uint64_t term = log_term(&c->log, c->log.last);

    if (a->last <= c->compare.from)
        return false;
    return a->term != term && c->log.last > c->compare.from ? a->term > term
                                                            : a->last > c->log.last;
}

void
compare_ask(const struct cluster *c, struct cluster_msg *m)
{
    m->last = m->prev = c->compare.from;
    m->prev_term = log_term(&c->log, m->prev);
    /* A checkpoint does not tell us that term. The peer must then check with the chain. */
    m->install = m->prev_term == 0;
}

void
compare_on_ack(struct cluster *c, const struct cluster_msg *m)
{
    uint64_t from = c->compare.from;
    bool continues = m->matched && m->index >= from;
    bool is_unrelated = m->end <= from || (!m->matched && log_term(&c->log, from) != 0);
    struct cluster_answer *a = &c->peer[m->from].answer;

    if (m->seq < c->compare.seq || m->is_fetching || (!continues && !is_unrelated))
        return;
    *a = (struct cluster_answer){.is_given = true, .lost_entries = m->lost_entries};
    if (continues) {
        a->last = m->synced;
        a->term = m->synced_term;
    }
    compare_progress(c);
}

/* Whether our log is known to have all that this peer could add. */
static bool
is_covered(const struct cluster *c, uint32_t i)
{
    return c->peer[i].answer.is_given && !is_ahead(c, &c->peer[i].answer);
}

bool
cluster_awaits(const struct cluster *c, uint32_t peer)
{
    return c->role == CLUSTER_COMPARING && peer != c->o.node && c->set.inc[peer] != 0 &&
           !is_covered(c, peer);
}

bool
cluster_lacks_logs(const struct cluster *c)
{
    return c->role == CLUSTER_COMPARING && c->compare.is_blocked;
}

static uint32_t
best_source(const struct cluster *c)
{
    const struct cluster_answer *best = NULL;
    uint32_t source = CLUSTER_MAX;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        const struct cluster_answer *a = &c->peer[i].answer;

        if (!leader_hears(c, i) || !is_ahead(c, a))
            continue;
        if (best == NULL || a->term > best->term ||
            (a->term == best->term && a->last > best->last)) {
            best = a;
            source = i;
        }
    }
    return source;
}

static void
pull(struct cluster *c, uint32_t source)
{
    struct cluster_msg *m;

    if (c->compare.source != c->peer[source].inc) {
        c->compare.source = c->peer[source].inc;
        c->compare.pulled = c->compare.from;
    } else if (c->now < c->compare.pull_at) {
        return;
    }
    c->compare.pull_at = c->now + c->o.retry;
    m = step_send(c, MSG_PULL, source);
    m->term = c->term;
    m->prev = c->compare.pulled;
}

void
compare_on_entries(struct cluster *c, const struct cluster_msg *m)
{
    if (c->role != CLUSTER_COMPARING || m->term != c->term ||
        m->inc != c->compare.source || m->prev != c->compare.pulled || m->last == m->prev)
        return;
    CHECK(m->prev >= c->chain_match); /* (4) */
    follower_write(c, m);
    c->compare.pulled = m->last;
    c->compare.since = c->compare.pull_at = c->now;
    compare_progress(c);
}

/*
 * A new disk says nothing about the member's log, unless a repair has named no directories.  A log that
 * has lost entries counts only once no better one can come: it would let one old disk beside it decide.
 */
static bool
has_most_logs(const struct cluster *c, bool is_awaited)
{
    uint32_t logs = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        uint64_t inc = i == c->o.node ? c->inc : c->peer[i].inc;
        bool has_lost =
            i == c->o.node ? c->o.lost_entries : c->peer[i].answer.lost_entries;

        logs += (i == c->o.node || is_covered(c, i)) && !(has_lost && is_awaited) &&
                cluster_counts_log(c->set.inc[i], inc);
    }
    return 2 * logs > cluster_set_count(&c->set);
}

void
compare_progress(struct cluster *c)
{
    bool is_vouched = false, is_awaited = false, has_whole_log = !c->o.lost_entries;
    bool is_given_up = c->set.inc[c->o.node] == CLUSTER_GIVEN_UP, has_enough;
    uint64_t wait = is_given_up && c->o.member_wait == CLUSTER_FOREVER
                        ? GIVEN_UP_WAITS * c->o.able
                        : c->o.member_wait;
    uint32_t source = best_source(c);

    CHECK(c->role == CLUSTER_COMPARING && c->base == UINT64_MAX); /* (5) */
    has_whole_log &= cluster_same_directory(c->set.inc[c->o.node], c->inc);
    if (c->leaving) {
        step_follow(c, 0, CLUSTER_MAX);
        step_action(c, ACT_LEFT)->alone = true;
        return;
    }
    if (c->synced < c->log.last)
        return;
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        const struct cluster_peer *p = &c->peer[i];

        is_awaited |= cluster_awaits(c, i);
        if (!is_covered(c, i) || !cluster_same_directory(c->set.inc[i], p->inc))
            continue;
        is_vouched |= c->set.inc[i] == p->inc;
        has_whole_log |= !p->answer.lost_entries;
    }
    has_enough = is_given_up || has_most_logs(c, is_awaited);
    c->compare.is_blocked = !has_enough || wait == CLUSTER_FOREVER;
    if (!has_enough)
        c->compare.since = c->now;
    if (is_vouched)
        leader_begin(c, false);
    else if (has_enough && !is_awaited && source == CLUSTER_MAX)
        leader_begin(c, !has_whole_log);
    else if (c->now - c->compare.since >= wait)
        leader_begin(c, is_awaited || !has_whole_log);
    else if (source != CLUSTER_MAX)
        pull(c, source);
}

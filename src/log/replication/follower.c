/*
 * follower.c - accepts and acknowledges a leader's entries.
 *
 * Entries are acknowledged after their sync. A heartbeat is acknowledged at once, with
 * what is already durable.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "log/replication/replication_int.h"

static struct cluster_msg *
respond(struct cluster *c, uint32_t to, uint64_t seq)
{
    struct cluster_msg *m = step_send(c, MSG_ACK, to);

    m->term = c->promise;
    m->seq = seq;
    m->end = c->log.last;
    m->abstains = c->leaving || c->full || c->o.replica;
    m->is_fetching = c->fetching;
    m->lost_entries = c->o.lost_entries;
    m->wants_votes = c->o.wants_votes;
    m->needs_lock = c->o.needs_lock;
    m->is_preparing = c->is_preparing;
    m->id = c->pledge.term == c->promise && c->promise_seq == 0 ? c->pledge.index : 0;
    m->yields = c->yielded.term != 0 && c->yielded.term + 1 == c->promise &&
                c->yielded.last == c->log.last;
    fitness_describe(c, m);
    m->synced = c->synced;
    m->synced_term = log_term(&c->log, c->synced);
    return m;
}

void
follower_acknowledge(struct cluster *c)
{
    struct cluster_msg *m;

    if (c->leader == CLUSTER_MAX || c->seq == 0 || c->term != c->promise)
        return;
    m = respond(c, c->leader, c->seq);
    m->matched = true;
    m->index = lower(c->synced, c->matched);
}

void
follower_commit(struct cluster *c, uint64_t index)
{
    step_commit(c, lower(index, c->matched));
}

uint64_t
follower_permanent(const struct cluster *c)
{
    return higher(c->log.start, c->commit);
}

static uint64_t
term_in(const struct cluster_msg *m, uint64_t index)
{
    uint32_t k = m->nruns - 1;

    while (k > 0 && m->run[k].first > index)
        k--;
    return m->run[k].term;
}

/* Whether our entry at this index certainly has another term. 0 is an unknown term. */
static bool
differs(const struct cluster *c, uint64_t index, uint64_t term)
{
    uint64_t own = log_term(&c->log, index);

    /* Before the first run we only know that terms never decrease. */
    return own != 0 && term != 0 &&
           (index < c->log.run[0].first ? term > own : term != own);
}

/*
 * Returns the first entry that the leader may not replace but would, or 0. Such a leader
 * lacks committed entries, or we have applied entries that were never committed.
 */
static uint64_t
find_conflict(const struct cluster *c, const struct cluster_msg *m)
{
    uint64_t last = lower(m->last, higher(follower_permanent(c), c->matched));

    for (uint64_t i = m->prev; i <= last; i++)
        if (differs(c, i, i == m->prev ? m->prev_term : term_in(m, i)))
            return i;
    return 0;
}

bool
follower_write(struct cluster *c, const struct cluster_msg *m)
{
    uint64_t i = higher(m->prev, follower_permanent(c)) + 1;
    struct cluster_action *a;

    while (i <= m->last && i <= c->log.last && log_term(&c->log, i) == term_in(m, i))
        i++;
    if (i > m->last)
        return false;
    if (i <= c->log.last) {
        CHECK(i > c->commit && i > c->matched && c->term == c->promise); /* (3) */
        a = step_write(c, ACT_CUT);
        a->index = i - 1;
        a->in_doubt = votes_may_have_dropped(c, log_term(&c->log, i));
        log_cut(&c->log, i - 1);
        c->cut_seq = c->disk_seq;
        c->synced = lower(c->synced, i - 1);
    }
    a = step_write(c, ACT_APPEND);
    a->first = i;
    a->index = m->last;
    for (; i <= m->last; i++)
        log_grow(&c->log, i, term_in(m, i));
    return true;
}

/* The other voters may need a removed one to commit its removal. */
static bool
awaits_removal(const struct cluster *c, const struct cluster_msg *m)
{
    return m->by_votes && !c->o.may_vote[c->o.node] && c->voters.set.inc[c->o.node] != 0;
}

static bool
continues_log(const struct cluster *c, const struct cluster_msg *m)
{
    return m->prev <= follower_permanent(c) ||
           (m->prev <= c->log.last && log_term(&c->log, m->prev) == m->prev_term);
}

/*
 * A link that loses large packets delivers a heartbeat on each new connection, and then nothing.
 * So a leader that has timed out must show that its entries arrive.  A winner that compares logs
 * has none to send, and announces no commit.
 */
static bool
is_starved(const struct cluster *c, const struct cluster_msg *m)
{
    return cluster_is_leaderless(c) && m->commit > 0 && !m->install &&
           !continues_log(c, m);
}

/* Most disks have this entry, so every majority has a server that we can still elect. */
static void
pledge(struct cluster *c, const struct cluster_msg *m)
{
    ASSERT(m->term == c->promise); /* (7) */
    c->pledge.index = higher(m->index, c->pledge.term == m->term ? c->pledge.index : 0);
    c->pledge.term = m->term;
    votes_note_stall(c);
}

static void
hear_leader(struct cluster *c, const struct cluster_msg *m)
{
    if (m->term > c->promise)
        step_promise(c, m->term);
    if (c->term != m->term || c->leader != m->from || c->role != CLUSTER_FOLLOWER)
        step_follow(c, m->term, m->from);
    if (m->by_votes && m->index > c->commit)
        pledge(c, m);
    c->starved_at = is_starved(c, m) ? c->now : 0;
    if (m->able && c->starved_at == 0) {
        step_restart_timer(c);
        c->asks_first = false;
        c->swap.open &=
            !m->by_votes; /* its outcome may stay unknown for a whole outage */
    }
    if (m->able || m->install || m->last > m->prev)
        c->trial.id = 0;
    if (m->seq > c->seq)
        c->allowed_until = c->now + lower(m->allowance, ALLOWANCE_MAX_US);
    c->seq = higher(c->seq, m->seq);
    c->leader_counts_us = m->member;
    fitness_on_append(c, m);
    /* A candidate stays, because it must release the lock if it wins. */
    if (c->leaving && !m->member && !awaits_removal(c, m) &&
        !(c->swap.open && c->swap.want.term > m->term))
        step_action(c, ACT_LEFT);
    if (m->by_votes || c->look || c->swap.open)
        return;
    if (m->take_over || (c->o.take_over && m->member))
        lock_on_invitation(c, m);
    else if (m->prepare)
        lock_prepare(c, m);
}

/* Tells the leader where to resend from. */
static void
reject(struct cluster *c, const struct cluster_msg *m)
{
    uint64_t hint = c->log.last;

    if (m->prev <= c->log.last)
        hint = higher(log_run_first(&c->log, m->prev), follower_permanent(c) + 1) - 1;
    respond(c, m->from, m->seq)->index = hint;
}

void
follower_append(struct cluster *c, const struct cluster_msg *m)
{
    uint64_t conflict;
    bool matches, wrote;

    if (m->term < c->promise) {
        respond(c, m->from,
                0); /* seq 0: this confirms nothing in the term that it names */
        return;
    }
    /* A notice has another connection, so it can arrive after the evidence of a death. */
    if (m->is_notice && c->death.phase != DEATH_NONE)
        return;
    if (m->reset == c->inc) {
        step_action(c, ACT_RESET);
        return;
    }
    hear_leader(c, m);
    conflict = c->fetching ? 0 : find_conflict(c, m);
    if (conflict != 0) {
        struct cluster_action *a = step_action(c, ACT_CONFLICT);

        a->index = conflict;
        a->term = m->term;
        c->o.is_halted = true;
        step_follow(c, 0, CLUSTER_MAX);
        return;
    }
    matches = continues_log(c, m);
    /* A candidate needs its log for the join if it wins. */
    if (m->install && !matches && !c->fetching && !c->swap.open &&
        c->now >= c->fetch_at) {
        c->fetching = true;
        step_action(c, ACT_INSTALL)->term = c->promise;
    }
    if (c->fetching) {
        follower_acknowledge(c);
        return;
    }
    if (!matches) {
        reject(c, m);
        return;
    }
    wrote = follower_write(c, m);
    c->matched = higher(c->matched, m->last);
    follower_commit(c, m->commit);
    if (!wrote && !m->is_notice)
        follower_acknowledge(c);
    if (m->take_over && m->by_votes)
        votes_on_invitation(c);
}

/* Having promised that term, we keep our synced entries until its winner replaces them. */
void
follower_on_pull(struct cluster *c, const struct cluster_msg *m)
{
    struct cluster_msg *entries;

    if (m->term != c->promise || c->fetching || m->prev >= c->synced)
        return;
    entries = step_send(c, MSG_ENTRIES, m->from);
    entries->term = m->term;
    entries->prev = m->prev;
    entries->last = lower(c->synced, m->prev + c->o.batch);
}

/*
 * The chain may be newer than the leader that sent us there. We promise its term, or that
 * leader could append its own entries to its successor's.
 */
void
follower_fetched(struct cluster *c, const struct cluster_event *ev)
{
    c->fetching = false;
    c->fetch_at = c->now + c->o.retry;
    c->log = *ev->log;
    c->synced = c->log.last;
    c->cut_seq = c->disk_seq + 1;
    c->matched = 0;
    if (ev->writer > c->promise) {
        step_promise(c, ev->writer);
        step_follow(c, 0, CLUSTER_MAX);
    }
}

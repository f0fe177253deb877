/*
 * follower.c - accepts and acknowledges a leader's entries.
 *
 * Entries are acknowledged after their sync. A heartbeat is acknowledged at once, with
 * what is already durable.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/replication/replication_int.h"

static struct cluster_msg *
respond(struct cluster *c, uint32_t to, uint64_t seq)
{
    struct cluster_msg *m = step_send(c, MSG_ACK, to);

    m->term = c->promise;
    m->seq = seq;
    m->end = c->log.last;
    m->abstains = c->leaving || c->full || c->o.replica;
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

/* Every leader that we may follow has our log up to here. */
static uint64_t
permanent(const struct cluster *c)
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

/* Skips the entries that we have, and truncates at the first conflict. True if it wrote. */
static bool
append(struct cluster *c, const struct cluster_msg *m)
{
    uint64_t i = higher(m->prev, permanent(c)) + 1;
    struct cluster_action *a;

    while (i <= m->last && i <= c->log.last && log_term(&c->log, i) == term_in(m, i))
        i++;
    if (i > m->last)
        return false;
    if (i <= c->log.last) {
        log_cut(&c->log, i - 1);
        step_write(c, ACT_CUT)->index = i - 1;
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

static void
hear_leader(struct cluster *c, const struct cluster_msg *m)
{
    if (m->term > c->promise)
        step_promise(c, m->term);
    if (c->term != m->term || c->leader != m->from || c->role != CLUSTER_FOLLOWER)
        step_follow(c, m->term, m->from);
    if (m->able)
        step_restart_timer(c);
    c->seq = higher(c->seq, m->seq);
    /* A candidate stays, because it must release the lock if it wins. */
    if (c->leaving && !m->member && !(c->swap.open && c->swap.want.term > m->term))
        step_action(c, ACT_LEFT);
    if ((m->take_over || (c->o.take_over && m->member)) && !c->look && !c->swap.open) {
        c->invited = m->term;
        c->inviter_abstains = m->abstains;
        c->look = true;
        lock_read(c);
    }
}

/* Tells the leader where to resend from. */
static void
reject(struct cluster *c, const struct cluster_msg *m)
{
    uint64_t hint = c->log.last;

    if (m->prev <= c->log.last)
        hint = higher(log_run_first(&c->log, m->prev), permanent(c) + 1) - 1;
    respond(c, m->from, m->seq)->index = hint;
}

void
follower_append(struct cluster *c, const struct cluster_msg *m)
{
    bool matches, wrote;

    if (m->term < c->promise) {
        respond(c, m->from,
                0); /* seq 0: this confirms nothing in the term that it names */
        return;
    }
    if (m->reset == c->inc) {
        step_action(c, ACT_RESET);
        return;
    }
    hear_leader(c, m);
    matches = m->prev <= permanent(c) ||
              (m->prev <= c->log.last && log_term(&c->log, m->prev) == m->prev_term);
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
    wrote = append(c, m);
    c->matched = higher(c->matched, m->last);
    follower_commit(c, m->commit);
    if (!wrote && !m->is_notice)
        follower_acknowledge(c);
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

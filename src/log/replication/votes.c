/*
 * votes.c - quorums of voters, and elections by them.
 *
 * Every server votes by Raft's rule alone. The candidate decides whose votes count, by its own
 * list. It holds trials (Raft's pre-vote) until it could win, and only then takes a term.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/assert.h"
#include "log/replication/replication_int.h"

/* A disk that was set back may vote twice in a term, so who relies on one skips some. */
#define TERM_GAP UINT64_C(1024)

/* --- quorums ------------------------------------------------------------------------ */

static bool
counts_as_process(const struct cluster *c, const struct cluster_voters *v, uint32_t i,
                  uint64_t inc)
{
    return v->set.inc[i] == inc && v->since[i] <= follower_permanent(c);
}

uint64_t
votes_quorum(const struct cluster *c, const struct cluster_voters *v,
             const struct cluster_vote *vote)
{
    uint64_t sorted[CLUSTER_MAX], by_all = UINT64_MAX;
    uint32_t n = 0, named = 0, damaged = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        uint64_t value = vote[i].value;
        uint32_t k;

        if (v->set.inc[i] == 0)
            continue;
        n++;
        damaged += vote[i].lost_entries;
        by_all =
            cluster_same_directory(v->set.inc[i], vote[i].inc) ? lower(by_all, value) : 0;
        if (!counts_as_process(c, v, i, vote[i].inc))
            continue;
        for (k = named++; k > 0 && sorted[k - 1] < value; k--)
            sorted[k] = sorted[k - 1];
        sorted[k] = value;
    }
    if (n < VOTERS_MIN || 2 * damaged >= n)
        by_all = 0;
    return higher(named > n / 2 ? sorted[n / 2] : 0, by_all);
}

enum support { SUPPORT_NONE, SUPPORT_MOST_DISKS, SUPPORT_ALL_DISKS, SUPPORT_QUORUM };

static enum support
support_of(const struct cluster *c, const struct cluster_poll *poll)
{
    uint32_t n = cluster_set_count(&c->electors.set), disks = 0, whole = 0;

    if (votes_quorum(c, &c->electors, poll->vote) != 0)
        return SUPPORT_QUORUM;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (cluster_same_directory(c->electors.set.inc[i], poll->vote[i].inc)) {
            disks++;
            whole += !poll->vote[i].lost_entries;
        }
    /* A list of two soon gets a third voter, which can commit with just one of them. */
    if (disks == n && n >= VOTERS_MIN)
        return SUPPORT_ALL_DISKS;
    return disks == n || 2 * whole > n ? SUPPORT_MOST_DISKS : SUPPORT_NONE;
}

/* Only a process that kept running is sure to have what it has acknowledged. */
static bool
most_kept_running(const struct cluster *c, const struct cluster_poll *poll)
{
    uint32_t named = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++)
        named += poll->vote[i].inc != 0 &&
                 counts_as_process(c, &c->electors, i, poll->vote[i].inc);
    return 2 * named > cluster_set_count(&c->electors.set);
}

/* They may have forgotten a later leader, which only the store would show (restarts.pml: STAYS). */
bool
votes_need_election(const struct cluster *c)
{
    uint32_t restarted = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        uint64_t inc = c->peer[i].inc;

        restarted += cluster_same_directory(c->electors.set.inc[i], inc) &&
                     !(c->doubts_disks && inc == c->ballot.vote[i].inc) &&
                     !counts_as_process(c, &c->electors, i, inc);
    }
    return 2 * restarted > cluster_set_count(&c->electors.set);
}

/* Only a winner that trusts the disks can lack it, and that one leaves a gap in the terms. */
bool
votes_may_have_dropped(const struct cluster *c, uint64_t term)
{
    return c->voters.index != 0 && c->term >= term + TERM_GAP;
}

/* --- the rule in force -------------------------------------------------------------- */

bool
votes_are_over(const struct cluster_lock *l, uint64_t epoch)
{
    return l->version > epoch && l->epoch != epoch;
}

/* A server may have missed the closing entry. */
static bool
log_is_open(const struct cluster *c)
{
    return c->voters.is_open && !votes_are_over(&c->lock, c->voters.epoch);
}

bool
cluster_has_votes(const struct cluster *c)
{
    return c->role != CLUSTER_FOLLOWER ? c->by_votes : log_is_open(c);
}

bool
votes_decide(const struct cluster *c)
{
    return log_is_open(c) || c->lock.epoch != 0;
}

bool
cluster_awaits_naming(const struct cluster *c)
{
    return cluster_has_votes(c) && c->voters.set.inc[c->o.node] != 0 && !c->o.replica &&
           !counts_as_process(c, &c->voters, c->o.node, c->inc);
}

bool
votes_await_naming(const struct cluster *c)
{
    for (uint32_t i = 0; i < c->o.nodes && c->by_votes; i++) {
        uint64_t inc = i == c->o.node ? c->inc : c->peer[i].inc;

        if ((i == c->o.node || leader_hears(c, i)) &&
            cluster_same_directory(c->electors.set.inc[i], inc) &&
            !counts_as_process(c, &c->electors, i, inc))
            return true;
    }
    return false;
}

/* --- voting ------------------------------------------------------------------------- */

/* A checkpoint does not record that term, but every term of voters begins with a list. */
static uint64_t
last_term(const struct cluster *c)
{
    return higher(log_term(&c->log, c->log.last), c->voters.term);
}

static bool
breaks_pledge(const struct cluster *c, uint64_t term, uint64_t last)
{
    return term != c->pledge.term ? term < c->pledge.term : last < c->pledge.index;
}

static bool
has_better_log(const struct cluster *c, const struct cluster_msg *m)
{
    return breaks_pledge(c, m->prev_term, m->end) ||
           (m->prev_term != last_term(c) ? m->prev_term < last_term(c)
                                         : m->end < c->log.last);
}

static struct cluster_msg *
send_vote(struct cluster *c, uint32_t to, uint64_t id, bool grants)
{
    struct cluster_msg *m = step_send(c, MSG_VOTE, to);

    m->id = id;
    m->term = c->promise;
    m->matched = grants;
    m->lost_entries = c->o.lost_entries;
    m->install = c->o.lacked_chain;
    return m;
}

static bool
has_leader(const struct cluster *c)
{
    if (c->role != CLUSTER_FOLLOWER)
        return cluster_is_able(c);
    return c->now - c->heard < c->o.drop && c->death.phase == DEATH_NONE;
}

void
votes_on_request(struct cluster *c, const struct cluster_msg *m)
{
    if (has_better_log(c, m)) {
        send_vote(c, m->from, m->id, false)->able = true;
        c->needed_until = c->now + c->o.able;
    } else if (m->is_outdated) {
        return; /* its voters have gone on too, so a refusal would prevent no fork */
    } else if (m->term == 0) {
        send_vote(c, m->from, m->id, !has_leader(c) && c->promise_seq == 0);
    } else if (m->term <= c->promise) {
        send_vote(c, m->from, m->id, false);
    } else {
        step_follow(c, 0, CLUSTER_MAX);
        step_promise(c, m->term);
        c->owed.to = m->from;
        c->owed.id = m->id;
    }
}

/* --- campaigning -------------------------------------------------------------------- */

static void
ask_all(struct cluster *c, struct cluster_poll *poll, uint64_t term)
{
    memset(poll, 0, sizeof *poll);
    poll->id = step_random(c) | 1; /* a vote for an earlier process must not match */
    poll->vote[c->o.node] = (struct cluster_vote){c->inc, 1, c->o.lost_entries};
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        struct cluster_msg *m;

        if (i == c->o.node || c->electors.set.inc[i] == 0)
            continue;
        m = step_send(c, MSG_CAMPAIGN, i);
        m->id = poll->id;
        m->term = term;
        m->end = c->log.last;
        m->prev_term = last_term(c);
    }
}

static bool
is_listed(const struct cluster *c)
{
    return cluster_same_directory(c->electors.set.inc[c->o.node], c->inc);
}

/* Picks the list to count by. Returns false if this server must not campaign now. */
static bool
prepare(struct cluster *c)
{
    uint64_t epoch = c->electors.epoch;

    if (c->fetching || c->leaving || c->promise_seq != 0 || c->synced < c->log.last)
        return false;
    if (log_is_open(c) || c->voters.epoch == c->lock.epoch)
        c->electors = c->voters;
    else
        c->electors = (struct cluster_voters){.epoch = c->lock.epoch, .set = c->lock.set};
    if (epoch != c->electors.epoch)
        c->ballot.id = 0;
    if (!c->electors.is_open && c->swap.open)
        return false;
    /* A candidate with another list may need our vote, and lack our entries. */
    return is_listed(c) ||
           (c->now < c->needed_until && !cluster_set_is_empty(&c->electors.set));
}

static void
campaign(struct cluster *c, bool trusts_disks)
{
    uint64_t term = higher(higher(c->promise, c->outbid), c->lock.term) + 1;
    uint64_t heard = c->heard;
    enum cluster_death death = c->death.phase;

    /* Its trials still wake a server that has the entry, but is outside its own list. */
    if (breaks_pledge(c, last_term(c), c->log.last))
        return;
    if (trusts_disks)
        term += TERM_GAP + step_random_below(c, 64 * TERM_GAP);
    step_follow(c, 0, CLUSTER_MAX);
    step_promise(c, term);
    c->heard = heard; /* a split vote must not cost another whole timeout */
    c->death.phase = death == DEATH_OUR_TURN ? death : DEATH_NONE;
    c->trial_at = c->now + c->o.heartbeat + step_random_below(c, c->o.jitter);
    c->trusts_disks = trusts_disks;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        c->trusted.inc[i] = c->trial.vote[i].inc;
    ask_all(c, &c->ballot, term);
}

void
votes_on_invitation(struct cluster *c)
{
    if (log_is_open(c) && prepare(c))
        campaign(c, false);
}

void
votes_won(struct cluster *c)
{
    c->trusts_disks |= support_of(c, &c->ballot) != SUPPORT_QUORUM;
    c->doubts_disks = c->trusts_disks || !most_kept_running(c, &c->ballot);
    /* Its jump of revisions pays for counting these processes at once. */
    for (uint32_t i = 0; i < c->o.nodes && c->trusts_disks; i++)
        if (cluster_same_directory(c->electors.set.inc[i], c->ballot.vote[i].inc)) {
            c->electors.set.inc[i] = c->ballot.vote[i].inc;
            c->electors.since[i] = 0;
        }
    c->swap.open = false;
    if (c->trusts_disks)
        c->waiting.since = 0;
    leader_elected(c);
}

static void
count_ballot(struct cluster *c)
{
    struct cluster_lock want;

    if (c->ballot.id == 0 || c->promise_seq != 0 ||
        support_of(c, &c->ballot) <
            (c->trusts_disks ? SUPPORT_MOST_DISKS : SUPPORT_QUORUM))
        return;
    CHECK(c->role == CLUSTER_FOLLOWER && !c->fetching);
    /* The first majority to answer may include a voter that cannot commit. */
    for (uint32_t i = 0; i < c->o.nodes && c->trusts_disks; i++)
        if (c->trusted.inc[i] != 0 && c->ballot.vote[i].inc == 0)
            return;
    if (c->lock.term >= c->promise || votes_are_over(&c->lock, c->electors.epoch))
        return;
    if (c->electors.is_open) {
        votes_won(c);
    } else if (!c->swap.open && c->lock.epoch == c->electors.epoch) { /* (9) */
        want = lock_for_term(c, c->promise);
        lock_swap(c, &want);
    }
}

static bool
is_waiting(const struct cluster *c)
{
    return c->waiting.since != 0 && c->now - c->waiting.seen < c->o.stuck;
}

bool
cluster_awaits_voters(const struct cluster *c)
{
    return c->role == CLUSTER_FOLLOWER && is_waiting(c);
}

static void
keep_waiting(struct cluster *c)
{
    if (!is_waiting(c)) {
        c->waiting.since = c->now;
        c->waiting.stalled_at = 0;
    }
    c->waiting.seen = c->now;
}

void
votes_note_stall(struct cluster *c)
{
    keep_waiting(c);
    if (c->waiting.stalled_at == 0)
        c->waiting.stalled_at = c->now;
}

/* However short the wait is, a voter that is merely slow must not cause a jump. */
bool
votes_are_overdue(const struct cluster *c)
{
    return is_waiting(c) && c->waiting.stalled_at != 0 &&
           c->now - higher(c->waiting.since, c->waiting.stalled_at) >=
               higher(c->o.member_wait, c->o.stuck);
}

/* Most directories support us, but their processes are new, and the rest is silent. */
static bool
has_waited(const struct cluster *c)
{
    uint64_t waited = c->now - c->waiting.since;

    /* A server with a better log goes first, if it can. */
    return waited >= c->o.member_wait && !c->o.is_superseded &&
           (c->now >= c->waiting.outdone_until || waited - c->o.member_wait >= c->o.able);
}

/*
 * One of our directories may be a copy, whose original still makes a quorum with the silent voters.
 * So we claim the lock while we wait.  Their leader answers: see watch_for_claims().
 */
static void
claim_lock(struct cluster *c)
{
    struct cluster_lock want = c->lock;

    if (c->o.member_wait == CLUSTER_FOREVER || !c->electors.is_open || c->swap.open ||
        want.epoch != c->electors.epoch || want.claimed)
        return;
    want.claimed = true;
    lock_swap(c, &want);
}

/* Any change of the lock may be an answer.  Without the store, we never see one. */
static bool
may_get_answer(const struct cluster *c)
{
    return c->etag != 0 && c->now - c->lock_seen < c->o.member_wait / 3 * 2;
}

/* A second majority needs a voter that has lost us.  Nothing waits for these reads. */
static void
watch_for_claims(struct cluster *c)
{
    bool misses_voter = false;

    if (!c->by_votes || !lock_is_ours(c) ||
        c->now - c->read_at < higher(c->o.member_wait / 4, c->o.retry))
        return;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        misses_voter |= i != c->o.node && c->set.inc[i] != 0 && !leader_hears(c, i);
    if (misses_voter)
        lock_read(c);
}

/*
 * If a quorum has failed to commit for a whole wait, we fall back on the disks.  We trust those
 * only when the trial `has_ended`, so that the jump names every voter that answers.
 */
static void
count_trial(struct cluster *c, bool has_ended)
{
    enum support support = support_of(c, &c->trial);

    if (c->trial.id == 0 || support == SUPPORT_NONE ||
        (!c->electors.is_open && c->swap.open))
        return;
    if (support > SUPPORT_MOST_DISKS && !votes_are_overdue(c)) {
        /* If the best of all logs lacked a part of the chain, it may lack later writes too. */
        campaign(c, support != SUPPORT_QUORUM ||
                        ((c->o.lacked_chain || c->trial.lacked_chain) &&
                         !most_kept_running(c, &c->trial)));
        return;
    }
    keep_waiting(c);
    if (support == SUPPORT_MOST_DISKS) {
        claim_lock(c);
        if (may_get_answer(c))
            return;
    }
    if (has_ended && has_waited(c))
        campaign(c, true);
}

void
votes_on_vote(struct cluster *c, const struct cluster_msg *m)
{
    struct cluster_poll *poll = m->id == c->trial.id ? &c->trial : &c->ballot;

    if (m->id == 0 || m->id != poll->id)
        return;
    c->outbid = higher(c->outbid, m->term);
    if (m->able)
        c->waiting.outdone_until = c->now + c->o.wait;
    if (!m->matched)
        return;
    /* A process that started after the trial may have forgotten a vote above the gap. */
    if (poll == &c->ballot && c->trusts_disks && m->inc != c->trusted.inc[m->from])
        return;
    poll->vote[m->from] = (struct cluster_vote){m->inc, 1, m->lost_entries};
    poll->lacked_chain |= m->install;
    if (poll == &c->ballot)
        count_ballot(c);
    else
        count_trial(c, false);
}

void
votes_on_synced(struct cluster *c)
{
    if (c->owed.id != 0 && c->promise_seq == 0) {
        send_vote(c, c->owed.to, c->owed.id, true);
        c->owed.id = 0;
        step_restart_timer(c);
    }
    count_ballot(c);
}

void
votes_tick(struct cluster *c)
{
    watch_for_claims(c);
    if (!cluster_is_leaderless(c) || !votes_decide(c) || c->now < c->trial_at)
        return;
    if (c->leaving)
        step_action(c, ACT_LEFT)->alone = true;
    if (!prepare(c))
        return;
    if ((c->full || cluster_is_slow(c, c->o.node) || c->o.replica || !is_listed(c)) &&
        c->now - c->heard < 2 * c->patience)
        return;
    count_trial(c, true);
    if (c->promise_seq != 0) /* it has just begun to campaign */
        return;
    c->trial_at = c->now + c->o.drop / 2 + step_random_below(c, c->o.jitter);
    ask_all(c, &c->trial, 0);
}

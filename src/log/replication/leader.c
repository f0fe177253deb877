/*
 * leader.c - replicates, commits and confirms reads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "base/assert.h"
#include "log/replication/replication_int.h"

#define STARVED_LEASES 100u /* see leader_fails_majority() */

/* The set that the lock may hold instead of ours, while a swap is open. */
static const struct cluster_set *
pending_set(const struct cluster *c)
{
    return c->swap.open && !c->by_votes ? &c->swap.want.set : &c->set;
}

/* The process before us may still run, on a copy of our disk. */
static bool
names_us(const struct cluster *c, const struct cluster_set *s)
{
    return s->inc[c->o.node] == c->inc;
}

static bool
counts(const struct cluster *c, uint32_t i)
{
    return c->set.inc[i] != 0 || pending_set(c)->inc[i] != 0;
}

bool
leader_hears(const struct cluster *c, uint32_t i)
{
    return i != c->o.node && c->peer[i].heard != 0 &&
           c->now - c->peer[i].heard < c->o.drop;
}

bool
cluster_needs_chain(const struct cluster *c)
{
    if (c->change.phase != SWITCH_NONE)
        return true;
    if (c->by_votes) /* its term may end, with no successor to upload the rest */
        return c->leaving || c->now - c->confirmed_at >= c->o.drop ||
               c->chain_match < c->log.start;
    return cluster_set_is_empty(&c->set) || cluster_set_is_empty(pending_set(c)) ||
           cluster_set_is_empty(&c->wanted) || c->chain_match < c->log.start;
}

uint64_t
cluster_uploadable(const struct cluster *c)
{
    return c->by_votes ? c->commit : c->synced; /* (4), (8) */
}

/* The newest message that a quorum of voters has answered, or entry that it has synced or pledged. */
static uint64_t
reached_by_voters(const struct cluster *c, bool of_messages)
{
    struct cluster_vote vote[CLUSTER_MAX];

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        const struct cluster_peer *p = &c->peer[i];

        vote[i] = (struct cluster_vote){
            p->inc, of_messages ? p->seq : higher(p->match, p->pledged), p->lost_entries};
    }
    vote[c->o.node] = (struct cluster_vote){c->inc, of_messages ? UINT64_MAX : c->synced,
                                            c->o.lost_entries};
    return votes_quorum(c, &c->electors, vote);
}

static uint64_t
stored_by(const struct cluster *c, uint32_t i)
{
    if (i == c->o.node)
        return cluster_same_directory(c->set.inc[i], c->inc) ? c->synced : 0;
    return cluster_same_directory(c->set.inc[i], c->peer[i].inc) ? c->peer[i].match : 0;
}

/* The newest entry that most of the voters' directories have synced. */
static uint64_t
stored_by_voters(const struct cluster *c)
{
    uint32_t voters = cluster_set_count(&c->set);
    uint64_t best = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        uint32_t copies = 0;

        for (uint32_t k = 0; k < c->o.nodes; k++)
            copies += stored_by(c, k) >= stored_by(c, i);
        if (2 * copies > voters)
            best = higher(best, stored_by(c, i));
    }
    return lower(best, c->synced); /* watches and uploads read our own log */
}

/* The newest entry that enough disks have, but too few processes that count; or 0. */
static uint64_t
needs_pledges(const struct cluster *c)
{
    uint64_t index = votes_await_naming(c) ? stored_by_voters(c) : 0;

    return index >= c->base && index > c->commit && index > reached_by_voters(c, false)
               ? index
               : 0;
}

/* --- replication -------------------------------------------------------------------- */

/* The entry before the first that we can send. */
static uint64_t
sendable_after(const struct cluster *c)
{
    return c->by_votes && c->oldest != 0 ? lower(c->oldest - 1, c->log.start)
                                         : c->log.start;
}

/*
 * We may need this voter's pledge, and on a bad link the request would wait behind its backlog.
 * So the backlog waits instead, while most voters are ahead of it and make progress.
 */
static bool
keeps_link_free(const struct cluster *c, uint32_t to)
{
    uint64_t sent = c->peer[to].sent;
    uint32_t ahead = cluster_same_directory(c->set.inc[c->o.node], c->inc);

    if (sent >= higher(c->commit, c->base - 1) || c->set.inc[to] == 0 ||
        c->peer[to].inc == 0 || !votes_await_naming(c))
        return false;
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        const struct cluster_peer *p = &c->peer[i];

        /* Early in a term, a voter that has not answered yet counts as ahead. */
        ahead +=
            i != c->o.node && p->sent > sent && c->now - p->kept < c->o.drop &&
            cluster_same_directory(c->set.inc[i], p->inc != 0 ? p->inc : c->set.inc[i]);
    }
    return 2 * ahead > cluster_set_count(&c->set);
}

static bool
can_send_entries(const struct cluster *c, uint32_t to)
{
    const struct cluster_peer *p = &c->peer[to];

    return c->role == CLUSTER_LEADER && leader_hears(c, to) &&
           p->sent >= sendable_after(c) && p->sent < c->log.last &&
           p->sent - p->match < c->o.window && p->match >= p->paused_at &&
           !keeps_link_free(c, to);
}

static void
add_entries(const struct cluster *c, struct cluster_msg *m)
{
    CHECK(c->role == CLUSTER_LEADER && c->base > 0 && !c->fetching); /* (4), (5) */
    while (m->last < c->log.last && m->last - m->prev < c->o.batch) {
        uint64_t term = log_term(&c->log, m->last + 1);

        if (m->nruns == 0 || m->run[m->nruns - 1].term != term) {
            if (m->nruns == CLUSTER_MSG_RUNS)
                break;
            m->run[m->nruns++] = (struct cluster_run){m->last + 1, term};
        }
        m->last++;
    }
}

bool
cluster_is_able(const struct cluster *c)
{
    uint64_t limit =
        c->o.able + (cluster_set_is_empty(&c->set) ? c->o.lock_lease / 2 : 0);

    return c->now - c->confirmed_at < limit && !fitness_is_stuck(c);
}

static struct cluster_msg *
send_append(struct cluster *c, uint32_t to)
{
    struct cluster_peer *p = &c->peer[to];
    struct cluster_msg *m = step_send(c, MSG_APPEND, to);

    m->term = c->term;
    m->seq = ++c->ids;
    m->able = cluster_is_able(c);
    m->by_votes = c->by_votes;
    m->member = counts(c, to) && !(c->by_votes && voters_are_settled(c));
    if (c->role == CLUSTER_COMPARING)
        compare_ask(c, m);
    if (c->role != CLUSTER_LEADER) /* the log may still change */
        return m;
    m->commit = p->told = c->commit;
    m->index = needs_pledges(c);
    m->reset = p->reset ? p->inc : 0;
    m->take_over = c->successor == to;
    m->prepare = c->preparing.seq != 0 && c->preparing.peer == to;
    m->yields = m->take_over && members_may_yield(c);
    m->id = m->prepare ? c->lock.version : 0;
    m->abstains = c->leaving || c->full || cluster_is_slow(c, c->o.node);
    m->is_slow = cluster_is_slow(c, to);
    m->blames_leader = c->now < c->pings_until || cluster_is_slow(c, c->o.node);
    m->allowance = c->allowed_until - lower(c->allowed_until, c->now);
    m->install = p->sent < sendable_after(c);
    m->last = m->prev = higher(p->sent, sendable_after(c));
    m->prev_term = log_term(&c->log, m->prev);
    if (can_send_entries(c, to)) {
        add_entries(c, m);
        p->sent = m->last;
    }
    return m;
}

void
leader_send(struct cluster *c, uint32_t to)
{
    c->peer[to].last_sent = c->now;
    send_append(c, to);
}

/*
 * Tells the peers that no append will tell, such as one that waits for a slower member.
 * A notice gets no answer, so it does not count as a heartbeat. It may overtake entries, so a
 * voter that the majority has outrun gets it after its acknowledgement.
 */
static void
announce_commit(struct cluster *c)
{
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        if (!leader_hears(c, i) || c->peer[i].told == c->commit)
            continue;
        if (c->peer[i].match == c->log.last)
            send_append(c, i)->is_notice = true;
        else if (!c->by_votes && c->commit == c->log.last)
            leader_send(c, i);
    }
}

static void
leader_broadcast(struct cluster *c)
{
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (leader_hears(c, i))
            leader_send(c, i);
}

void
cluster_pause_peer(struct cluster *c, uint32_t peer, uint64_t last)
{
    c->peer[peer].sent = c->peer[peer].paused_at = last;
}

void
leader_announce(struct cluster *c, uint32_t count, uint64_t allowance)
{
    c->allowed_until =
        higher(c->allowed_until, c->now + lower(allowance, ALLOWANCE_MAX_US));
    c->long_index = c->log.last + count;
    leader_broadcast(c);
}

void
leader_propose(struct cluster *c, uint32_t count)
{
    struct cluster_action *a = step_write(c, ACT_WRITE);

    CHECK(c->term == c->promise && c->term >= log_term(&c->log, c->log.last)); /* (1) */
    a->first = c->log.last + 1;
    a->index = c->log.last + count;
    a->term = c->term;
    log_grow(&c->log, a->index, c->term);
    fitness_on_proposal(c);
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (can_send_entries(c, i))
            leader_send(c, i);
    lock_pauses_leader(c); /* the read runs beside the syncs */
}

static void
note_progress(struct cluster *c, struct cluster_peer *p, const struct cluster_msg *m)
{
    /* A process keeps its incarnation if its whole machine is set back. */
    if (m->seq > p->match_seq && m->end < p->match)
        p->reset = true;
    if (m->matched && m->index > p->match && m->index <= c->log.last) {
        p->match = m->index;
        p->match_seq = c->ids;
        p->kept = c->now;
        fitness_on_stored(c, m->from, p->match);
    }
    if (m->id <= c->log.last)
        p->pledged = higher(p->pledged, m->id);
    if (p->match >= c->synced)
        p->kept = c->now;
    if (p->match + c->o.batch < c->synced || c->now - p->kept >= c->o.drop)
        p->kept_since = 0;
    else if (p->kept_since == 0)
        p->kept_since = c->now;
    p->sent = higher(p->sent, p->match);
}

/* Returns true if it moved. Older rejections are ignored, or duplicates would multiply. */
static bool
rewind_peer(struct cluster *c, struct cluster_peer *p, const struct cluster_msg *m)
{
    uint64_t to = higher(lower(m->index, c->log.last), p->match);

    if (m->matched || m->seq <= p->rewound_seq || to == p->sent)
        return false;
    p->sent = to;
    p->paused_at = 0;
    p->rewound_seq = c->ids;
    return true;
}

static void
take_chain(struct cluster *c)
{
    c->yield_until = 0;
    c->fetching = true;
    step_action(c, ACT_CHAIN_TAKE)->term = c->term;
}

/*
 * Our predecessor has promised our term.  All that it has uploaded, or still may, is in its
 * log.  If we have that log, the fence can wait (4).
 */
static void
on_yield(struct cluster *c, const struct cluster_msg *m)
{
    if (!m->yields || m->end != c->log.last || c->commit != c->log.last ||
        c->synced != c->log.last) {
        take_chain(c);
        return;
    }
    c->yield_until = 0;
    c->fetching = true;
    step_action(c, ACT_BEGIN_UNFENCED)->term = c->term;
}

/*
 * A disk that has given up another history keeps its promise, which our lock may never reach.  So
 * our next campaign goes above it.  But the lock may have been set back instead, and then only the
 * later term's fence stops us.  So the store must first accept a lower term that we have won since.
 */
static void
on_refusal(struct cluster *c, const struct cluster_msg *m)
{
    if (!c->by_votes && m->term <= c->outbid && m->synced == m->end &&
        m->end <= c->log.last && m->synced_term <= c->term) {
        if (c->role == CLUSTER_JOINING)
            return;
        c->empty_promise = higher(c->empty_promise, m->term);
    }
    c->outbid = higher(c->outbid, m->term);
    step_follow(c, 0, CLUSTER_MAX);
}

void
leader_on_ack(struct cluster *c, const struct cluster_msg *m)
{
    struct cluster_peer *p = &c->peer[m->from];

    if (c->role == CLUSTER_FOLLOWER || m->term < c->term)
        return;
    if (m->term > c->term) {
        on_refusal(c, m);
        return;
    }
    if (m->seq == 0)
        return;
    /* A voter that returns may have more than we do. It must not lose that before the jump. */
    if (c->by_votes && c->trusts_disks && c->commit < c->base &&
        m->inc != c->trusted.inc[m->from]) {
        /* If the trusted ones have had their time and cannot commit, an election includes it. */
        if (c->set.inc[m->from] != 0 && c->now - p->kept >= c->o.able &&
            cluster_lacks_voters(c))
            step_follow(c, 0, CLUSTER_MAX);
        return;
    }
    if (m->inc != p->inc) {
        if (m->seq <= p->seq) /* from its previous process */
            return;
        *p = (struct cluster_peer){
            .inc = m->inc, .sent = p->sent, .last_sent = p->last_sent};
        if (c->by_votes && votes_need_election(c)) {
            step_follow(c, 0, CLUSTER_MAX);
            return;
        }
    }
    fitness_on_ack(c, m);
    p->seq = higher(p->seq, m->seq);
    p->heard = c->now;
    p->abstains = m->abstains;
    p->lost_entries = m->lost_entries;
    p->wants_votes = m->wants_votes;
    p->needs_lock = m->needs_lock;
    p->is_preparing = m->is_preparing;
    if (c->yield_until != 0 && m->from == c->predecessor)
        on_yield(c, m);
    if (c->role == CLUSTER_COMPARING)
        compare_on_ack(c, m);
    if (c->role != CLUSTER_LEADER)
        return;
    note_progress(c, p, m);
    if (rewind_peer(c, p, m) || can_send_entries(c, m->from))
        leader_send(c, m->from);
    if (c->by_votes && c->commit == c->log.last)
        announce_commit(c);
    leader_progress(c);
}

/* --- reads -------------------------------------------------------------------------- */

/* The newest message that all members have answered. */
static uint64_t
answered_by(const struct cluster *c, const struct cluster_set *s)
{
    uint64_t seq = names_us(c, s) ? UINT64_MAX : 0;

    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i != c->o.node && s->inc[i] != 0)
            seq = lower(seq, s->inc[i] == c->peer[i].inc ? c->peer[i].seq : 0);
    return seq;
}

/* No other server led when we issued this id. A successor is a member, and swaps the lock. */
static uint64_t
confirmed(const struct cluster *c)
{
    if (c->by_votes)
        return reached_by_voters(c, true);
    return higher(c->lock_proof,
                  lower(answered_by(c, &c->set), answered_by(c, pending_set(c))));
}

static void
start_round(struct cluster *c)
{
    c->round = c->ids + 1;
    if (!c->by_votes && cluster_needs_chain(c))
        lock_read(c);
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i != c->o.node && counts(c, i))
            leader_send(c, i);
}

static void
answer_read(struct cluster *c, const struct cluster_read *r)
{
    if (r->from == c->o.node) {
        step_read(c, r->id, c->commit);
    } else {
        struct cluster_msg *m = step_send(c, MSG_READ_OK, r->from);

        m->term = c->term;
        m->id = r->id;
        m->index = c->commit;
    }
}

/* Reads that arrive during a round share the next one. */
static void
answer_reads(struct cluster *c)
{
    uint32_t kept = 0;
    uint64_t proof;

    if (c->reads == 0 || c->commit < c->base)
        return;
    if (c->change.phase == SWITCH_DECIDED) /* the other rule may have a leader by now */
        return;
    proof = confirmed(c);
    for (uint32_t i = 0; i < c->reads; i++)
        if (proof > c->read[i].after)
            answer_read(c, &c->read[i]);
        else
            c->read[kept++] = c->read[i];
    c->reads = kept;
    if (kept > 0 && proof >= c->round)
        start_round(c);
}

void
leader_read(struct cluster *c, uint32_t from, uint64_t id)
{
    for (uint32_t i = 0; i < c->reads; i++)
        if (c->read[i].from == from && c->read[i].id == id)
            return;
    if (c->reads < CLUSTER_READS)
        c->read[c->reads++] = (struct cluster_read){id, c->ids, from};
    if (c->role == CLUSTER_LEADER && !lock_pauses_leader(c))
        answer_reads(c);
}

/* --- commits ------------------------------------------------------------------------ */

uint64_t
leader_durable(const struct cluster *c, const struct cluster_set *s)
{
    uint64_t index = names_us(c, s) ? c->synced : 0;

    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i != c->o.node && s->inc[i] != 0)
            index = lower(index, s->inc[i] == c->peer[i].inc ? c->peer[i].match : 0);
    return higher(index, c->chain_match);
}

static uint64_t
committable(const struct cluster *c)
{
    uint64_t index;

    if (c->by_votes) /* (7) */
        return lower(reached_by_voters(c, false), stored_by_voters(c));
    index = lower(leader_durable(c, &c->set), leader_durable(c, pending_set(c)));
    /* Under load the next rule would never reach the commit index unless we wait for it. */
    index = lower(index, leader_durable(c, &c->wanted));
    return index;
}

void
leader_progress(struct cluster *c)
{
    uint64_t index;

    if (c->role == CLUSTER_COMPARING)
        compare_progress(c);
    if (c->role != CLUSTER_LEADER ||
        ((c->commit < c->log.last || c->reads > 0) && lock_pauses_leader(c)))
        return;
    index = committable(c);
    /* The term's first entry commits all that earlier terms may have committed. */
    if (index >= c->base && index > c->commit) {
        CHECK(index <= c->synced && c->term == c->promise);              /* (2) */
        ASSERT(c->by_votes || index <= leader_durable(c, &c->lock.set)); /* (2) */
        step_commit(c, index);
        if (index >= c->long_index)
            c->allowed_until = 0;
        announce_commit(c);
    }
    answer_reads(c);
    voters_progress(c);
    if (c->change.phase < SWITCH_PAUSED)
        members_hand_over(c);
}

/* --- the term ----------------------------------------------------------------------- */

static void
take_office(struct cluster *c, const struct cluster_set *set)
{
    c->role = CLUSTER_JOINING;
    c->wanted = c->set = *set;
    c->confirmed_at = c->working_at = c->now;
    c->base = UINT64_MAX;
    c->chain_match = c->round = c->lock_proof = c->yield_at = c->preparing.seq = 0;
    c->successor = c->target = CLUSTER_MAX;
    c->o.take_over = c->has_no_successor = c->is_outvoted = false;
    memset(c->peer, 0, sizeof c->peer);
}

void
leader_elected(struct cluster *c)
{
    step_follow(c, c->promise, c->o.node);
    c->by_votes = true;
    c->pause_until = 0;
    take_office(c, &c->electors.set);
    if (c->electors.is_open)
        leader_begin(c, c->trusts_disks);
    else /* a voter that began from a checkpoint may not have known its last term */
        take_chain(c);
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i != c->o.node)
            leader_send(c, i);
}

void
leader_won(struct cluster *c)
{
    bool is_handover = c->inviter_yields && c->lock.term == c->term + 1 &&
                       names_us(c, &c->lock.set) && !c->o.needs_fence;

    CHECK(c->lock.term > c->promise); /* (1) */
    c->predecessor = c->leader;
    step_follow(c, c->lock.term, c->o.node);
    step_promise(c, c->term);
    take_office(c, &c->lock.set);
    if (is_handover)
        c->yield_until = c->now + c->o.drop / 2;
    else
        take_chain(c);
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        c->peer[i].inc = c->set.inc[i];
        if (c->set.inc[i] != 0 && !cluster_same_directory(c->set.inc[i], c->suspect))
            c->peer[i].heard = c->now;
        if (i != c->o.node)
            leader_send(c, i);
    }
}

/* Takes the log back from the caller. Returns false if our term is over. */
static bool
has_joined(struct cluster *c, const struct cluster_event *ev)
{
    follower_fetched(c, ev);
    if (c->role != CLUSTER_JOINING)
        return false;
    if (ev->status != STORE_DONE) {
        step_follow(c, 0, CLUSTER_MAX);
        return false;
    }
    CHECK(ev->index <= c->log.last); /* (4) */
    c->chain_match = ev->index;
    c->working_at = c->now;
    return true;
}

void
leader_on_chain(struct cluster *c, const struct cluster_event *ev)
{
    if (!has_joined(c, ev))
        return;
    if (c->by_votes && c->voters.epoch == c->electors.epoch &&
        c->voters.index != c->electors.index)
        step_follow(c, 0, CLUSTER_MAX); /* the chain had a newer list */
    else if (c->by_votes)
        leader_begin(c, c->trusts_disks);
    else if (cluster_set_is_empty(&c->set) || names_us(c, &c->set))
        leader_begin(c, false);
    else
        compare_start(c);
}

void
leader_begin(struct cluster *c, bool alone)
{
    struct cluster_action *a =
        step_action(c, c->by_votes ? ACT_BEGIN_UNFENCED : ACT_BEGIN);

    CHECK(c->synced == c->log.last && c->log.last >= c->chain_match); /* (4) */
    a->term = c->term;
    a->alone = alone;
    a->in_doubt = c->by_votes && c->electors.is_open && c->doubts_disks;
    c->role = CLUSTER_JOINING;
    c->fetching = true;
}

void
leader_on_begun(struct cluster *c, const struct cluster_event *ev)
{
    if (!has_joined(c, ev))
        return;
    c->base = c->log.last + 1;
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        c->peer[i].sent = c->log.last;
        c->peer[i].kept = c->now;
    }
    step_role(c, CLUSTER_LEADER);
    voters_begin(c);
    leader_broadcast(c);
}

void
leader_on_stored(struct cluster *c, const struct cluster_event *ev)
{
    if (c->role == CLUSTER_FOLLOWER || ev->term != c->term)
        return;
    if (ev->status == STORE_REFUSED) {
        step_follow(c, 0, CLUSTER_MAX);
        return;
    }
    c->chain_match = higher(c->chain_match, ev->index);
    leader_progress(c);
}

void
leader_rule(struct cluster *c, const struct cluster_set *set)
{
    c->set = *set;
    leader_broadcast(c); /* a leaving server waits to hear that it is out */
    leader_progress(c);
}

/*
 * A member whose disk hangs still answers.  A leader that cannot drop it never commits again,
 * so it should make way for a member that may reach the store.
 */
static bool
is_held_up(const struct cluster *c)
{
    bool has_stalled = false, has_successor = false;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        if (i == c->o.node || c->set.inc[i] == 0)
            continue;
        has_stalled |= c->now - c->peer[i].kept >= c->o.drop;
        has_successor |= cluster_is_eligible(c, i);
    }
    return c->role == CLUSTER_LEADER && c->commit < c->log.last && has_stalled &&
           has_successor;
}

/* A voter whose disk hangs still answers, so only progress shows that it works. */
static struct cluster_vote
vote_by_progress(const struct cluster *c, uint32_t i)
{
    const struct cluster_peer *p = &c->peer[i];

    if (i == c->o.node)
        return (struct cluster_vote){c->inc, 1, c->o.lost_entries};
    if (c->now - p->kept < c->o.able)
        return (struct cluster_vote){p->inc, 1, p->lost_entries};
    return (struct cluster_vote){0};
}

bool
cluster_lacks_voters(const struct cluster *c)
{
    struct cluster_vote vote[CLUSTER_MAX] = {0};

    if (c->role != CLUSTER_LEADER || !c->by_votes || c->commit == c->log.last)
        return false;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        vote[i] = vote_by_progress(c, i);
    return votes_quorum(c, &c->electors, vote) == 0;
}

/* If our predecessor starved us too, all links may be as bad.  The lead then stays for a while. */
bool
leader_fails_majority(const struct cluster *c)
{
    uint32_t servers = 0, starved = 0;

    if (c->o.majority == MAJORITY_UNREACHABLE)
        return true;
    if (c->role != CLUSTER_LEADER ||
        (c->starved_at != 0 && c->now - c->starved_at < STARVED_LEASES * c->o.lock_lease))
        return false;
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        servers += c->o.may_vote[i];
        starved += c->o.may_vote[i] && i != c->o.node &&
                   !(leader_hears(c, i) && members_keeps_up(c, i));
    }
    return 2 * starved > servers;
}

void
leader_tick(struct cluster *c, bool is_busy)
{
    uint64_t proof;

    if (c->role == CLUSTER_FOLLOWER)
        return;
    if (c->yield_until != 0 && c->now >= c->yield_until)
        take_chain(c);
    proof = !c->by_votes && is_held_up(c) ? c->lock_proof : confirmed(c);
    if (proof > c->confirmed_id) {
        c->confirmed_id = proof;
        c->confirmed_at = c->now;
    }
    /*
     * A disk can also hang in a write without entries, and then nothing is proposed.  Only a
     * server outside any set can have much to fetch, and voters wait for a slow store that answers.
     */
    if (c->role != CLUSTER_JOINING
            ? c->synced == c->log.last && !is_busy
            : (cluster_set_is_empty(&c->set) || c->o.awaits_store) && c->promise_seq == 0)
        c->working_at = c->now;
    if (needs_pledges(c) != 0)
        votes_note_stall(c);
    /* Only an election can go on without a voter that is silent or lags. */
    if (c->by_votes &&
        (!cluster_is_able(c) || (needs_pledges(c) != 0 && votes_are_overdue(c)))) {
        step_follow(c, 0, CLUSTER_MAX);
        return;
    }
    c->is_outvoted &= leader_fails_majority(c);
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i != c->o.node && c->now - c->peer[i].last_sent >= c->o.heartbeat)
            leader_send(c, i);
    if (c->role == CLUSTER_LEADER) {
        fitness_tick(c);
        (c->by_votes ? voters_choose : members_choose)(c);
        voters_tick(c);
    }
    leader_progress(c);
}

/*
 * lock.c - reads and swaps `leader-lock`, and decides when to campaign.
 *
 * A server has one swap open at a time. After an unknown outcome it repeats the identical
 * request. The swap ends when the store accepts it, or refuses it and a later read shows
 * the lock. A read alone settles nothing: a lost request may still run a minute later.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/replication/replication_int.h"

/*
 * Our members cannot tell us that copies of most of their disks, or a server that the operator
 * has let go on alone, have won the lock behind a partition. That winner first waits for us, so a
 * leader with work reads the lock at this interval.
 */
static uint64_t
watch_interval(const struct cluster *c)
{
    return c->o.member_wait == CLUSTER_FOREVER || c->by_votes ||
                   cluster_set_is_empty(&c->set)
               ? CLUSTER_FOREVER
               : higher(c->o.member_wait / 3, c->o.retry);
}

void
lock_read(struct cluster *c)
{
    c->read_id = ++c->ids;
    /* After so long the wait may be over. An outage of the store must not stop us, though. */
    if ((c->now - c->read_at) / 2 >= watch_interval(c)) {
        c->pause_id = c->read_id;
        c->pause_until = c->now + c->o.retry;
    }
    c->read_at = c->now;
    step_action(c, ACT_LOCK_READ)->id = c->read_id;
}

bool
lock_pauses_leader(struct cluster *c)
{
    if (c->now - c->read_at >= watch_interval(c))
        lock_read(c);
    return c->now < c->pause_until;
}

static void
send_swap(struct cluster *c)
{
    struct cluster_action *a = step_action(c, ACT_LOCK_SWAP);

    c->swap.last = c->now;
    c->swap.tries++;
    a->id = c->swap.id;
    a->etag = c->etag;
    a->lock = c->swap.want;
}

void
lock_swap(struct cluster *c, const struct cluster_lock *want)
{
    c->swap.open = true;
    c->swap.refused = false;
    c->swap.id = ++c->ids;
    c->swap.tries = 0;
    c->swap.want = *want;
    c->swap.want.version++;
    c->swap.want.put_id = step_random(c);
    if (c->role != CLUSTER_FOLLOWER) /* any swap by the holder answers a claim */
        c->swap.want.claimed = false;
    c->swap.want.for_majority &= c->swap.want.claimed;
    send_swap(c);
}

static void
remember(struct cluster *c, const struct cluster_lock *l, uint64_t etag)
{
    if (etag != c->etag)
        c->lock_seen = c->now;
    if (l->term > higher(c->lock.term, c->promise)) /* give the winner time to speak */
        step_restart_timer(c);
    if (c->first_term == 0)
        c->first_term = l->term + 1;
    c->lock = *l;
    c->etag = etag;
}

struct cluster_lock
lock_for_term(const struct cluster *c, uint64_t term)
{
    struct cluster_lock l = c->lock;

    l.term = term;
    l.holder = c->o.directory;
    l.lease = c->o.lock_lease;
    l.claimed = false;
    return l;
}

bool
lock_is_ours(const struct cluster *c)
{
    return c->role == CLUSTER_LEADER && c->lock.term == c->term && c->commit >= c->base;
}

/* With members, the first commit may need the chain. */
bool
cluster_may_fence(const struct cluster *c)
{
    return c->by_votes ? lock_is_ours(c) : c->role == CLUSTER_LEADER;
}

/* A leader by votes may be ahead of the lock. Only its own swap may end their rule. */
static bool
deposes(const struct cluster *c, const struct cluster_lock *l)
{
    if (!c->by_votes || c->change.phase == SWITCH_DECIDED)
        return l->term != c->term;
    return l->term > c->term || votes_are_over(l, c->electors.epoch);
}

/*
 * Only we change the members in our term.  A lock with others has been set back, and a claim has
 * hidden that from its counter.  Our next swap corrects it.
 */
static void
keep_members(struct cluster *c)
{
    if (!c->by_votes && c->lock.epoch == 0)
        c->lock.set = c->set;
}

/* The swap has taken effect, or never will. */
static void
settle(struct cluster *c, const struct cluster_lock *l, uint64_t etag)
{
    c->swap.open = false;
    c->read_floor = c->ids;
    remember(c, l, etag);
    if (c->role == CLUSTER_FOLLOWER) {
        bool is_ours = l->put_id == c->swap.want.put_id && !l->claimed;

        if (is_ours && l->epoch == 0 && c->promise < l->term)
            leader_won(c);
        else if (is_ours && l->epoch != 0 && c->promise == l->term && c->ballot.id != 0)
            votes_won(c);
    } else if (deposes(c, l)) {
        step_follow(c, 0, CLUSTER_MAX);
    } else if (l->lease == 0) {
        step_follow(c, 0, CLUSTER_MAX);
        if (c->leaving)
            step_action(c, ACT_LEFT);
    } else {
        voters_on_swap(c);
        if (!cluster_set_equal(&l->set, &c->swap.want.set))
            keep_members(c);
        leader_rule(c, c->by_votes ? &c->electors.set : &c->lock.set);
        /* Clients may wait for a read of the lock that is outdated now. */
        if (c->role == CLUSTER_LEADER && !c->by_votes && c->reads > 0 &&
            cluster_needs_chain(c))
            lock_read(c);
    }
}

void
lock_on_swap(struct cluster *c, const struct cluster_event *ev)
{
    if (!c->swap.open || ev->id != c->swap.id || c->swap.refused)
        return;
    if (ev->status == STORE_DONE) {
        struct cluster_lock l = c->swap.want;

        settle(c, &l, ev->etag);
    } else if (ev->status == STORE_REFUSED) {
        c->swap.refused = true;
        c->read_floor = c->ids;
        lock_read(c);
    }
}

/* --- campaigning -------------------------------------------------------------------- */

/* Whether the lock names this very process. */
static bool
is_member(const struct cluster *c)
{
    return c->lock.set.inc[c->o.node] == c->inc;
}

bool
lock_holds_back(const struct cluster *c)
{
    return c->leaving || c->full || cluster_is_slow(c, c->o.node);
}

/* A server that would have to compare logs lets others go first too. */
static bool
has_timed_out(const struct cluster *c, bool must_compare)
{
    if (lock_holds_back(c) || must_compare)
        return c->now - c->heard >= 2 * c->patience;
    return c->now - c->heard >= c->patience || c->death.phase == DEATH_OUR_TURN;
}

bool
cluster_is_leaderless(const struct cluster *c)
{
    return c->role == CLUSTER_FOLLOWER && !c->fetching && has_timed_out(c, false);
}

/* Votes leave promises of terms that never reached the lock. */
static bool
had_votes(const struct cluster *c)
{
    return c->voters.index != 0;
}

static void
campaign(struct cluster *c, bool drop_holder)
{
    uint64_t used = higher(c->promise, had_votes(c) ? c->outbid : c->empty_promise);
    struct cluster_lock want = lock_for_term(c, higher(c->lock.term, used) + 1);

    c->suspect = drop_holder ? c->lock.holder : 0;
    /* A member has all that the set has, so its swap can drop the old leader. */
    for (uint32_t i = 0; i < c->o.nodes && cluster_set_count(&want.set) > 2; i++)
        if (is_member(c) && i != c->o.node &&
            cluster_same_directory(want.set.inc[i], c->suspect))
            want.set.inc[i] = 0;
    lock_swap(c, &want);
}

/* We may just be cut off, and no leader would have dropped us. So we ask through the store. */
static void
claim(struct cluster *c)
{
    struct cluster_lock want = c->lock;

    want.for_majority = c->o.majority == MAJORITY_LEADERLESS;
    if (want.claimed ||
        c->now + (want.for_majority ? c->o.lock_lease / 2 : 0) < c->claim_at)
        return;
    c->claim_at = c->now + c->o.lock_lease;
    want.claimed = true;
    lock_swap(c, &want);
}

/*
 * A leader that is of no use to most servers lets the claim run out.  So does a winner that may
 * wait for ever, because the claim may come from an intact member or from `t4 recover`.
 */
static void
answer_claim(struct cluster *c)
{
    c->is_outvoted |= !c->by_votes && c->lock.for_majority && leader_fails_majority(c);
    if (!c->is_outvoted && !cluster_lacks_logs(c) && !fitness_is_stuck(c))
        lock_swap(c, &c->lock);
}

static void
consider_campaign(struct cluster *c)
{
    const struct cluster_lock *l = &c->lock;
    bool object = cluster_set_is_empty(&l->set), vouches = is_member(c);
    bool was_member = cluster_counts_log(l->set.inc[c->o.node], c->inc);
    /* A later term that we did not promise is that of a copy of our directory. */
    bool own = cluster_same_directory(l->holder, c->inc) &&
               (l->term == c->promise || (object && l->term < c->first_term));

    if (votes_decide(c)) /* (9) */
        return;
    /* The response predates the term that we have promised, or the lock was set back. */
    if (c->promise > higher(l->term, c->o.foreign_promise) && !had_votes(c))
        return;
    if (c->leaving && !vouches) {
        step_action(c, ACT_LEFT)->alone = was_member;
        return;
    }
    /* With a disk that hangs, it would take the lock from one that could use it. */
    if (c->o.replica || l->lease == CLUSTER_FOREVER ||
        (c->promise_seq != 0 && c->now - c->promised_at >= c->o.stuck) ||
        (c->invited != l->term && c->synced < c->log.last &&
         c->now - c->working_at >= c->o.able))
        return;
    if (!object && !was_member) { /* the members get time to elect one of themselves */
        if (c->o.majority == MAJORITY_LEADERLESS && c->now - c->heard >= c->o.stuck)
            claim(c);
    } else if (c->invited == l->term)
        campaign(c, c->inviter_abstains);
    else if (l->lease == 0 || own || c->o.take_over)
        campaign(c, false);
    else if (!has_timed_out(c, !object && !vouches))
        return;
    else if ((object || (c->asks_first && !vouches)) &&
             (!l->claimed || c->now - c->lock_seen < l->lease + l->lease / 4))
        claim(c);
    else
        campaign(c, true);
}

/* A recent read also shows that the store answers, so a swap is unlikely to stay open. */
static bool
knows_lock(const struct cluster *c, const struct cluster_msg *m)
{
    return m->id != 0 && m->id == c->lock.version && c->now < c->fresh_until;
}

void
lock_prepare(struct cluster *c, const struct cluster_msg *m)
{
    if (knows_lock(c, m) || (c->is_preparing && c->now - c->read_at < c->o.retry))
        return;
    c->is_preparing = true;
    lock_read(c);
}

void
lock_on_invitation(struct cluster *c, const struct cluster_msg *m)
{
    c->invited = m->term;
    c->inviter_abstains = m->abstains;
    c->inviter_yields = m->yields;
    if (m->take_over && knows_lock(c, m) && !c->fetching) {
        consider_campaign(c);
        c->invited = 0;
    } else {
        c->look = true;
        lock_read(c);
    }
}

void
lock_on_read(struct cluster *c, const struct cluster_event *ev)
{
    if (ev->id >= c->pause_id && (ev->id > c->read_floor || ev->status != STORE_DONE))
        c->pause_until = 0;
    if (ev->id <= c->read_floor || ev->status != STORE_DONE)
        return;
    c->read_floor = ev->id;
    if (c->swap.open && c->swap.refused) {
        settle(c, ev->lock, ev->etag);
        return;
    }
    if (!c->swap.open)
        remember(c, ev->lock, ev->etag);
    if (c->role == CLUSTER_FOLLOWER) {
        if (!c->swap.open && !c->fetching)
            consider_campaign(c);
        c->look = false;
        c->invited = 0;
        if (c->is_preparing) {
            c->is_preparing = false;
            c->fresh_until = c->now + c->o.drop;
            follower_acknowledge(c);
        }
    } else if (deposes(c, ev->lock)) {
        step_follow(c, 0, CLUSTER_MAX);
    } else if (ev->lock->term == c->term) {
        c->lock_proof = ev->id;
        if (!c->swap.open)
            keep_members(c);
        if (!c->swap.open && (c->lock.claimed || c->o.wants_swap))
            answer_claim(c);
        leader_progress(c);
    }
}

static bool
wants_read(const struct cluster *c)
{
    if (c->swap.open && c->swap.refused)
        return true;
    if (c->role == CLUSTER_FOLLOWER)
        return !c->swap.open && !c->fetching && (c->look || has_timed_out(c, false));
    if (c->o.wants_swap && !c->swap.open) /* it follows a read, as after a claim */
        return true;
    if (c->by_votes)
        return c->lock.epoch != c->electors.epoch ||
               c->now - c->read_at >= c->o.idle_read;
    /* Until it is a member, only the lock confirms its term. */
    if (c->role != CLUSTER_LEADER && !cluster_set_is_empty(&c->set) && !is_member(c))
        return true;
    if (c->reads > 0 && cluster_needs_chain(c))
        return true;
    return c->now - c->read_at >=
           (cluster_set_is_empty(&c->set) || leader_fails_majority(c)
                ? c->o.lock_lease / 2
                : c->o.idle_read);
}

/* A leader by votes needs its term in the lock to upload. Commands find the voters there. */
static void
update_lock(struct cluster *c)
{
    struct cluster_lock want = lock_for_term(c, c->term);
    bool differs = c->lock.term < c->term;

    if (c->swap.open || c->lock.epoch != c->electors.epoch || !voters_are_settled(c))
        return;
    want.set = c->set;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        differs |= want.set.inc[i] != c->lock.set.inc[i] &&
                   !cluster_same_directory(want.set.inc[i], c->lock.set.inc[i]);
    if (differs && !deposes(c, &c->lock))
        lock_swap(c, &want);
}

void
lock_tick(struct cluster *c)
{
    uint64_t pause = c->o.retry << lower(c->swap.tries, 3);

    if (c->swap.open && !c->swap.refused &&
        c->now - c->swap.last >= pause / 2 + step_random_below(c, pause / 2))
        send_swap(c);
    if ((c->read_id == 0 || c->now - c->read_at >= c->o.retry) && wants_read(c))
        lock_read(c);
    if (c->by_votes)
        update_lock(c);
}

/*
 * voters.c - the leader changes the list of voters, and switches between the lock and votes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "log/replication/replication_int.h"

#define SWITCH_RETRIES                                                                   \
    8u /* a phase of a switch gets this many of the store's retry delays */

/* --- the list ----------------------------------------------------------------------- */

static void
ask_to_log(struct cluster *c, const struct cluster_voters *list, bool jumps)
{
    CHECK(!c->has_next);
    c->next = *list;
    c->has_next = true;
    step_action(c, ACT_VOTERS)->alone = jumps;
}

void
cluster_set_voters(struct cluster *c, const struct cluster_voters *list)
{
    c->voters = *list;
    if (c->role != CLUSTER_LEADER)
        return;
    c->has_next = false;
    if (c->by_votes) {
        c->electors = *list;
        c->wanted = c->set = list->set;
    }
}

/* The process that we hear under this number, or 0. */
static uint64_t
process_of(const struct cluster *c, uint32_t i)
{
    return i == c->o.node ? c->inc : leader_hears(c, i) ? c->peer[i].inc : 0;
}

/* Names the new processes of listed directories. The other voters must commit that. */
static bool
name_processes(const struct cluster *c, struct cluster_voters *list)
{
    bool any = false;

    for (uint32_t i = 0; i < c->o.nodes; i++) {
        uint64_t inc = process_of(c, i);

        if (inc == list->set.inc[i] || !cluster_same_directory(inc, list->set.inc[i]))
            continue;
        list->set.inc[i] = inc;
        list->since[i] = CLUSTER_THIS_ENTRY;
        any = true;
    }
    return any;
}

void
voters_begin(struct cluster *c)
{
    struct cluster_voters list = c->by_votes ? c->electors : c->voters;

    /* A repair may have ended the votes without a closing entry. */
    if (!c->by_votes && !list.is_open)
        return;
    list.is_open = c->by_votes;
    name_processes(c, &list);
    ask_to_log(c, &list, c->by_votes && c->trusts_disks);
}

bool
voters_are_settled(const struct cluster *c)
{
    return !c->has_next && c->commit >= c->base && c->commit >= c->voters.index;
}

/* Our list of servers may be old. A voter that really was removed abstains, or is gone. */
static bool
is_wanted(const struct cluster *c, uint32_t i)
{
    return c->o.may_vote[i] ||
           (c->set.inc[i] != 0 &&
            (i == c->o.node || (leader_hears(c, i) && !c->peer[i].abstains)));
}

static uint32_t
count_wanted(const struct cluster *c)
{
    uint32_t n = 0;

    for (uint32_t i = 0; i < c->o.nodes; i++)
        n += is_wanted(c, i);
    return n;
}

static bool
may_join(const struct cluster *c, uint32_t i)
{
    return c->o.may_vote[i] && cluster_is_eligible(c, i) && c->peer[i].kept_since != 0 &&
           c->peer[i].match >= c->base;
}

/* Changes one voter, unless the servers that we hear could not commit with the result. */
static bool
try_change(struct cluster *c, uint32_t voter, uint64_t inc)
{
    struct cluster_voters list = c->electors;
    struct cluster_vote vote[CLUSTER_MAX] = {0};

    list.set.inc[voter] = inc;
    list.since[voter] = 0;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        vote[i] = (struct cluster_vote){process_of(c, i), 1, false};
    if (votes_quorum(c, &list, vote) == 0)
        return false;
    ask_to_log(c, &list, false);
    return true;
}

static void
change_one(struct cluster *c)
{
    uint32_t n = cluster_set_count(&c->set);

    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (c->set.inc[i] == 0 && may_join(c, i) && try_change(c, i, c->peer[i].inc))
            return;
    for (uint32_t i = 0; i < c->o.nodes; i++) {
        /* An empty directory is another voter, so it takes two changes. */
        bool is_replaced =
            may_join(c, i) && !cluster_same_directory(c->set.inc[i], c->peer[i].inc);

        if (c->set.inc[i] != 0 &&
            (is_replaced ? n >= VOTERS_MIN : !is_wanted(c, i) && n > VOTERS_MIN) &&
            try_change(c, i, 0))
            return;
    }
}

void
voters_choose(struct cluster *c)
{
    struct cluster_voters list = c->electors;

    if (c->has_next || c->change.phase == SWITCH_DECIDED)
        return;
    if (c->now >= c->name_at && name_processes(c, &list)) {
        c->name_at = c->now + c->o.heartbeat; /* copies of a disk may take turns */
        ask_to_log(c, &list, false);
    } else if (voters_are_settled(c) && c->o.may_vote[c->o.node] && c->yield_at == 0) {
        change_one(c);
    }
}

/* --- switching ---------------------------------------------------------------------- */

static struct cluster_set
first_voters(const struct cluster *c)
{
    struct cluster_set set = {0};

    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i == c->o.node || may_join(c, i))
            set.inc[i] = process_of(c, i);
    return set;
}

/*
 * Votes begin when no server objects, and end when most voters do. So a rolling restart with
 * another flag switches once, and one server with a wrong flag changes nothing.
 */
static bool
wants_switch(const struct cluster *c)
{
    uint32_t against = !c->o.wants_votes, n;
    bool needs_lock = c->o.needs_lock;
    struct cluster_set first;

    if (c->leaving || c->full || c->target != CLUSTER_MAX || !c->o.may_vote[c->o.node])
        return false;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (leader_hears(c, i)) {
            against += c->o.may_vote[i] && !c->peer[i].wants_votes;
            needs_lock |= c->peer[i].needs_lock;
        }
    if (c->by_votes)
        return needs_lock || 2 * against > count_wanted(c) ||
               count_wanted(c) < VOTERS_MIN;
    first = first_voters(c);
    n = cluster_set_count(&first);
    return !needs_lock && against == 0 && n >= VOTERS_MIN && 2 * n > count_wanted(c);
}

static void
enter(struct cluster *c, enum cluster_switch phase)
{
    if (phase == SWITCH_PAUSED) {
        c->yield_at = c->now;
        c->drained = false;
    } else if (phase == SWITCH_NONE && c->change.phase >= SWITCH_PAUSED) {
        c->yield_at = 0;
    }
    c->change.phase = phase;
    c->change.since = c->now;
}

static bool
all_is_stored(const struct cluster *c)
{
    return voters_are_settled(c) && !c->swap.open && c->commit == c->log.last &&
           c->chain_match == c->log.last;
}

static void
swap_to_votes(struct cluster *c)
{
    struct cluster_lock want = c->lock;

    want.set = first_voters(c);
    want.epoch = want.version + 1;
    for (uint32_t i = 0; i < c->o.nodes; i++)
        if (i != c->o.node && want.set.inc[i] != 0 && c->peer[i].match < c->log.last)
            return; /* (7) */
    enter(c, SWITCH_DECIDED);
    lock_swap(c, &want);
}

static void
close_log(struct cluster *c)
{
    struct cluster_voters list = c->electors;

    list.is_open = false;
    enter(c, SWITCH_DECIDED);
    ask_to_log(c, &list, false); /* (9) */
}

static void
swap_to_object(struct cluster *c)
{
    struct cluster_lock want = c->lock;

    want.set = (struct cluster_set){0};
    want.epoch = 0;
    lock_swap(c, &want);
}

void
voters_progress(struct cluster *c)
{
    switch (c->change.phase) {
    case SWITCH_NONE: break;
    case SWITCH_PREPARING: /* writes pause only if the store has just answered */
        if (c->chain_match >= c->change.index && c->lock_proof >= c->change.read_id &&
            c->yield_at == 0)
            enter(c, SWITCH_PAUSED);
        break;
    case SWITCH_PAUSED:
        if (c->drained && all_is_stored(c) && wants_switch(c))
            (c->by_votes ? close_log : swap_to_votes)(c);
        break;
    case SWITCH_DECIDED:
        if (c->by_votes && all_is_stored(c))
            swap_to_object(c);
        break;
    }
}

void
voters_tick(struct cluster *c)
{
    uint64_t limit = SWITCH_RETRIES * c->o.retry;
    bool is_late = c->now - c->change.since >= limit;

    if (c->change.phase == SWITCH_DECIDED) {
        if (c->now - c->change.since >=
            2 * limit) /* another server may reach the store */
            step_follow(c, 0, CLUSTER_MAX);
    } else if (!wants_switch(c) || (c->change.phase != SWITCH_NONE && is_late)) {
        if (c->change.phase == SWITCH_PAUSED)
            c->change.again = c->now + 2 * (c->now - c->change.since);
        enter(c, SWITCH_NONE);
    } else if (c->change.phase == SWITCH_NONE && c->now >= c->change.again &&
               voters_are_settled(c) && lock_is_ours(c)) {
        enter(c, SWITCH_PREPARING);
        lock_read(c);
        c->change.read_id = c->read_id;
        c->change.index = c->commit;
    }
}

void
voters_on_swap(struct cluster *c)
{
    bool by_votes = c->lock.epoch != 0;

    if (c->change.phase != SWITCH_DECIDED || (by_votes && c->by_votes))
        return;
    enter(c, SWITCH_NONE);
    c->by_votes = by_votes;
    c->wanted = c->set = c->lock.set;
    if (!by_votes)
        return;
    c->electors = (struct cluster_voters){.epoch = c->lock.epoch, .set = c->lock.set};
    c->trusts_disks = c->is_outvoted = false;
    c->base = c->log.last + 1;
    voters_begin(c);
}

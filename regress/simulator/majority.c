/*
 * majority.c - scenarios with the rule `votes`, and the check of its liveness.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "scenarios.h"

static void
set_flags(bool wants_votes)
{
    for (int i = 0; i < NODES_MAX; i++)
        S.n[i].wants_votes = wants_votes;
}

static bool
all_vote(void)
{
    const struct cluster_voters *v = committed_voters();

    for (int i = 0; i < S.nodes; i++)
        if (v->set.inc[i] != (S.n[i].is_unlisted ? 0 : S.n[i].c.inc))
            return false;
    return v->is_open;
}

static void
expect_voters(void)
{
    if (!sim_until(all_vote, 30 * SEC))
        sim_fail("the listed servers do not become the voters");
    sim_run(200 * MS);
}

void
voters_of(uint64_t seed, int n)
{
    S.uses_votes = true;
    sim_begin(seed, n);
    S.pace = 20 * MS;
    expect_voters();
    sim_run(random_below(2 * SEC));
}

static void
expect_jumps(uint64_t n)
{
    if (S.voted_jumps != n)
        sim_fail("the revisions have jumped %lu times", S.voted_jumps);
}

/* Whether most voters are up, by each list that may still apply, and none closes the log. */
static bool
has_majority(void)
{
    for (uint32_t k = S.committed[S.last_committed].list; k <= S.lists; k++) {
        const struct cluster_voters *v = &S.list[k].voters;
        uint32_t up = 0;

        /* The lock may have left out a server whose log has not caught up since its damage. */
        for (int i = 0; i < S.nodes; i++)
            up += S.n[i].up && !S.n[i].sees_damage &&
                  cluster_same_directory(v->set.inc[i], S.n[i].directory);
        if (!v->is_open || 2 * up <= cluster_set_count(&v->set))
            return false;
    }
    return true;
}

void
must_commit_without_store(void)
{
    bool waits = S.member_wait != CLUSTER_FOREVER;

    heal();
    set_flags(true);
    for (int i = 0; i < S.nodes; i++) {
        S.n[i].is_unlisted = false;
        if (S.n[i].state != DISK_GOOD)
            return;
    }
    S.store_down = true;
    for (int i = 0; waits && i < S.nodes / 2; i++)
        node_kill((int)random_below((uint64_t)S.nodes));
    sim_run(100 * MS);
    since = S.now;
    /* A slow sync may still be under way, and a clock may be slow. */
    if (has_majority() &&
        !sim_until(writes_again, 10 * SEC + (waits ? S.member_wait : 0)))
        sim_fail("a connected majority with intact disks does not commit");
}

static void
split_network(int writer)
{
    uint64_t side = random_below(1 << NODES_MAX);

    if (chance(400))
        return;
    if (chance(500))
        side = (side & random_below(1 << NODES_MAX)) | 1u << writer;
    for (int i = 0; i < NODES_MAX; i++)
        for (int k = 0; k < NODES_MAX; k++)
            S.cut[i][k] = (side >> i & 1) != (side >> k & 1);
    S.calm_since = S.now;
}

void
shake_voters(void)
{
    bool restarts = chance(600);

    S.on_list = split_network;
    S.store_down = chance(700);
    for (uint64_t n = 5 + random_below(60); n > 0; n--) {
        int i = (int)random_below((uint64_t)S.nodes);

        S.faults++;
        S.calm_since = S.now;
        switch (random_below(restarts ? 10 : 6)) {
        case 0:
        case 1:
            for (int k = 0; k < S.nodes; k++)
                S.n[k].is_unlisted = chance(S.nodes > 3 ? 300 : 50);
            break;
        case 2:
        case 3: memset(S.cut, 0, sizeof S.cut); break;
        case 4:
        case 5: split_network(i); break;
        case 6:
        case 7:
            node_power_cut(i);
            node_snapshot(i);
            break;
        case 8:
            if (may_lose_disk(i))
                node_lose_disk(i);
            break;
        default:
            if (may_spoil_disk(i))
                node_set_back(i);
        }
        node_start(i);
        sim_run(random_below(2500 * MS));
    }
    S.on_list = NULL;
}

/* ---- without the store ---- */

static void
failover(uint64_t seed)
{
    voters_of(seed, seed % 2 ? 3 : 5);
    S.store_down = true;
    for (int i = 0; i < S.nodes / 2; i++) {
        node_power_cut(leader());
        expect_write_within(2 * SEC);
    }
    finish();
    expect_jumps(0);
}

/* On a slow network, several servers campaign for one term. */
static void
split_vote(uint64_t seed)
{
    int a, b;

    voters_of(seed, 5);
    for (int i = 0; i < 5; i++)
        for (int k = 0; k < 5; k++)
            S.slow[i][k] = 20 * MS + random_below(60 * MS);
    a = (leader() + 1) % 5;
    b = (leader() + 2) % 5;
    S.cut[a][b] = S.cut[b][a] = true;
    for (int i = 0; i < 5; i++)
        S.n[i].c.o.wait *= i == a || i == b ? 1 : 3;
    S.quiet = true;
    sim_run(SEC);
    S.quiet = false;
    node_kill(leader());
    expect_write_within(8 * SEC);
    finish();
}

static void
rolling_restart(uint64_t seed)
{
    voters_of(seed, 3);
    S.store_down = true;
    for (int i = 0; i < 3; i++) {
        node_leave(i);
        expect_write_within(400 * MS);
        sim_run(300 * MS);
        if (S.n[i].up)
            sim_fail("server %d cannot leave", i);
        node_start(i);
        expect_voters();
    }
    finish();
    expect_jumps(0);
}

static void
frozen_follower(uint64_t seed)
{
    voters_of(seed, 3);
    S.longest_gap = S.leaders = 0;
    if (seed % 2)
        node_isolate(other(leader()), true);
    else
        S.n[other(leader())].sync_cost = 3 * SEC;
    sim_run(5 * SEC);
    heal();
    sim_run(3 * SEC);
    if (S.longest_gap > 100 * MS || S.leaders > 0)
        sim_fail("writes have paused for %lu ms", S.longest_gap / MS);
}

static bool
watched_has_all(void)
{
    return S.n[watched].c.synced == S.n[leader()].c.log.last;
}

/* Its watchers must not wait for a heartbeat to see the last write. */
static void
voter_outrun(uint64_t seed)
{
    voters_of(seed, 3);
    watched = other(leader());
    S.n[watched].sync_cost = 15 * MS;
    for (int i = 0; i < 10; i++) {
        S.quiet = false;
        expect_write_within(SEC);
        S.quiet = true;
        sim_until(watched_has_all, SEC);
        sim_run(20 * MS);
        if (S.n[watched].c.commit < S.last_committed)
            sim_fail("a slow voter is not told of the last commit");
    }
}

static void
cold_start(uint64_t seed)
{
    bool is_one_silent = seed % 2;

    voters_of(seed, 3);
    S.store_down = true;
    for (int i = 0; i < 3; i++)
        node_power_cut(i);
    for (int i = is_one_silent; i < 3; i++)
        node_start(i);
    if (is_one_silent)
        expect_no_writes(11 * SEC);
    expect_write_within(6 * SEC);
    finish();
    if ((S.voted_jumps > 0) != is_one_silent)
        expect_jumps(is_one_silent);
}

/* {A, B} and {C, the store}. The checker sees any answer from C. */
static void
alone_with_store(uint64_t seed)
{
    voters_of(seed, 3);
    S.favorite = seed % 2 ? leader() : other(leader());
    node_isolate(S.favorite, true);
    for (int i = 0; i < 3; i++)
        S.n[i].store_out = i != S.favorite;
    sim_run(20 * SEC);
    expect_write_within(200 * MS);
    finish();
}

static void
isolate_only_writer(int writer)
{
    memset(S.cut, 0, sizeof S.cut);
    node_isolate(writer, true);
    S.on_list = NULL;
}

static bool
list_is_written(void)
{
    return S.on_list == NULL;
}

/* Returns the next server that logs a list. It is cut off before it can send that. */
static int
await_next_list(void)
{
    S.on_list = isolate_only_writer;
    if (!sim_until(list_is_written, 10 * SEC))
        sim_fail("no server logs a list of voters");
    return leader();
}

/* These two reach only each other. All other links work. */
static void
keep_apart(int a, int b)
{
    memset(S.cut, 0, sizeof S.cut);
    node_isolate(a, true);
    node_isolate(b, true);
    S.cut[a][b] = S.cut[b][a] = false;
}

static bool
watched_commits(void)
{
    return S.n[watched].c.commit > since;
}

/* Figure 8 of the Raft paper: A spreads its old tail, while another server has a later term. */
static void
old_tail_spreads(uint64_t seed)
{
    voters_of(seed, 3);
    watched = leader();
    node_isolate(watched, true);
    S.on_list = isolate_only_writer;
    sim_run(100 * MS);
    since = S.n[watched].c.log.last;
    S.n[watched].c.o.batch = S.n[watched].c.o.window = 1;
    for (int i = 0; i < 3; i++)
        S.slow[watched][i] = 20 * MS;
    sim_until(watched_commits, 10 * SEC);
    node_kill(watched);
    memset(S.cut, 0, sizeof S.cut);
    expect_write_within(5 * SEC);
    finish();
}

/* ---- bad disks ---- */

/* Only A and B have the newest entries. B forgets them, and A falls silent. */
static void
voter_set_back(uint64_t seed)
{
    int a, b;

    S.member_wait = CLUSTER_FOREVER;
    voters_of(seed, 3);
    a = leader();
    b = other(a);
    node_snapshot(b);
    node_isolate(3 - a - b, true);
    sim_run(500 * MS);
    node_set_back(b);
    node_isolate(3 - a - b, false);
    node_isolate(a, true);
    node_start(b);
    expect_no_writes(20 * SEC);
    finish();
    expect_jumps(0);
}

/* The same, but B notices its loss. Then even the end of the wait must not make it count. */
static void
voter_damaged(uint64_t seed)
{
    int b;

    voters_of(seed, 3);
    b = other(leader());
    node_kill(leader());
    node_damage(b, 20);
    S.n[b].sees_damage = true;
    S.n[b].state = DISK_GOOD; /* so that a jump does not end the run */
    node_start(b);
    expect_no_writes(20 * SEC);
    finish();
}

/* B votes for A, forgets that, and votes for C. */
static void
voter_forgets_vote(uint64_t seed)
{
    S.member_wait = SEC;
    voters_of(seed, 3);
    S.quiet = S.store_down = true;
    sim_run(SEC);
    for (int i = 0; i < 3; i++)
        node_kill(i);
    node_snapshot(1);
    for (int i = 0; i < 3; i += 2) {
        uint64_t committed = S.last_committed;

        node_start(1);
        node_start(i);
        sim_run(5 * SEC);
        node_kill(i);
        node_set_back(1);
        S.n[1].state = DISK_GOOD; /* the checker must only see that the terms differ */
        S.last_committed = committed;
    }
}

static bool
has_jumped(void)
{
    return S.voted_jumps > 0;
}

/* Two voters return just as three others have given up on them, and those three hang. */
static void
voters_return_late(uint64_t seed)
{
    S.member_wait = SEC;
    voters_of(seed, 5);
    for (int i = 0; i < 5; i++) {
        node_kill(i);
        node_start(i);
        S.n[i].sync_cost = 500 * MS;
    }
    node_isolate(3, true);
    node_isolate(4, true);
    sim_until(has_jumped, 20 * SEC);
    memset(S.cut, 0, sizeof S.cut);
    S.n[0].hangs = S.n[1].hangs = S.n[2].hangs = true;
    sim_run(500 * MS);
    if (S.n[3].c.voters.term > committed_voters()->term)
        sim_fail("a late voter's log has changed before the jump was committed");
    finish();
}

/* The hung voter cannot sync the entry that names the restarted one. */
static void
restart_beside_hung_disk(uint64_t seed)
{
    int restarted;

    S.member_wait = SEC;
    voters_of(seed, 3);
    restarted = (leader() + 1) % 3;
    S.n[(leader() + 2) % 3].hangs = true;
    sim_run(100 * MS);
    node_kill(restarted);
    node_start(restarted);
    expect_write_within(500 * MS);
    finish();
    if (S.voted_jumps > 0)
        expect_jumps(0);
}

/* One voter falls behind on a narrow link. Then some of the other two restart. */
static void
restart_beside_laggard(uint64_t entry_cost)
{
    uint64_t restarts = 1 + random_below(3);
    int a = leader(), b = other(a), c = 3 - a - b;

    S.store_down = true;
    narrow_links_to(c, entry_cost);
    sim_run(2 * SEC + random_below(3 * SEC));
    if (restarts & 1)
        node_kill(a);
    if (restarts & 2)
        node_kill(b);
    sim_run(random_below(SEC));
    /* Otherwise they would send a copy of their state, which needs no link here. */
    S.n[a].disk.applied = S.n[b].disk.applied = 0;
    node_start(a);
    node_start(b);
}

/* It takes a new connection to get the pledge, but neither the wait nor a jump. */
static void
voter_loses_entries(uint64_t seed)
{
    S.member_wait = CLUSTER_FOREVER;
    voters_of(seed, 3);
    restart_beside_laggard(0);
    expect_write_within(9 * SEC);
    finish();
    expect_jumps(0);
}

static void
voter_on_slow_link(uint64_t seed)
{
    voters_of(seed, 3);
    restart_beside_laggard(10 * MS + random_below(60 * MS));
    expect_write_within(S.member_wait + 7 * SEC);
    finish();
}

/* Three of five start again. Server 3 is a little further away. */
static void
restart_three_of_five(uint64_t seed)
{
    S.member_wait = SEC;
    voters_of(seed, 5);
    for (int i = 0; i < 5; i++) {
        node_kill(i);
        S.slow[3][i] = 20 * MS;
    }
    for (int i = 0; i < 3; i++)
        node_start(i);
}

static void
hang_one_follower(int writer)
{
    S.n[(writer + 1) % 3].hangs = true;
    S.on_list = NULL;
}

/* The first majority to answer cannot commit, so the jump must name the fourth voter too. */
static void
laggard_answers_first(uint64_t seed)
{
    restart_three_of_five(seed);
    S.on_list = hang_one_follower;
    node_start(3);
    if (!sim_until(has_jumped, 10 * SEC))
        sim_fail("four voters of five do not go on");
    expect_write_within(2 * SEC);
    finish();
}

/* The fourth voter starts only when the jump has left it out. */
static void
laggard_is_trusted(uint64_t seed)
{
    restart_three_of_five(seed);
    S.on_list = hang_one_follower;
    sim_until(has_jumped, 10 * SEC);
    sim_run(100 * MS);
    node_start(3);
    expect_write_within(9 * SEC);
    finish();
}

/* A commits with a clone of B, on C's pledge. B and C must then elect neither of themselves. */
static void
pledge_beside_clone(uint64_t seed)
{
    int a, b, c;

    S.member_wait = CLUSTER_FOREVER;
    voters_of(seed, 3);
    S.quiet = S.store_down = true;
    sim_run(SEC);
    a = leader();
    b = other(a);
    c = 3 - a - b;
    node_snapshot(b);
    node_clone(b);
    S.n[a].meets_clone = S.cut[b][a] = S.cut[b][c] = true;
    S.n[a].c.peer[c].paused_at = UINT64_MAX; /* C gets only heartbeats */
    S.quiet = false;
    expect_write_within(SEC);
    keep_apart(a, 3);
    sim_run(5 * SEC);
    node_kill(a);
    finish();
}

/* The leader still answers reads, so it must report that it cannot commit. */
static void
crash_beside_hung_disk(uint64_t seed)
{
    int a;

    voters_of(seed, 3);
    a = leader();
    S.store_down = S.n[(a + 1) % 3].hangs = true;
    sim_run(3 * SEC);
    if (cluster_lacks_voters(&S.n[a].c))
        sim_fail("a leader with a working majority reports that it has none");
    node_kill((a + 2) % 3);
    sim_run(3 * SEC);
    if (!cluster_lacks_voters(&S.n[a].c))
        sim_fail("a leader does not report that it cannot commit");
    finish();
}

static bool
watched_asks_for_votes(void)
{
    return S.n[watched].c.ballot.id != 0;
}

/* A's choice of a term rests on what B knew in the trial. B's next process may know less. */
static void
voter_restarts_in_election(uint64_t seed)
{
    uint64_t term;

    S.member_wait = SEC;
    voters_of(seed, 3);
    S.quiet = S.store_down = true;
    sim_run(SEC);
    for (int i = 0; i < 3; i++)
        node_kill(i);
    watched = 0;
    node_start(0);
    node_start(1);
    S.n[1].c.o.member_wait = CLUSTER_FOREVER;
    S.slow[0][1] = 50 * MS;
    sim_until(watched_asks_for_votes, 10 * SEC);
    term = S.n[0].c.promise;
    node_kill(1);
    node_start(1);
    sim_run(200 * MS);
    if (S.led_term == term)
        sim_fail("a winner has trusted a process that started after its trial");
    S.quiet = false;
    finish();
}

/* All directories elect the restarted A, but B's is a clone. B and C are still a majority. */
static void
clone_completes_election(uint64_t seed)
{
    int a, b, c;

    S.member_wait = CLUSTER_FOREVER;
    voters_of(seed, 3);
    S.quiet = S.store_down = true;
    sim_run(SEC);
    a = leader();
    b = other(a);
    c = 3 - a - b;
    node_isolate(b, true);
    node_snapshot(b);
    node_clone(b);
    S.n[a].meets_clone = S.n[c].meets_clone = S.n[c].full = true;
    node_kill(a);
    node_start(a);
    await_next_list();
    keep_apart(a, 3);
    S.quiet = S.n[c].meets_clone = S.n[c].full = false;
    sim_run(5 * SEC);
    finish();
}

/* {A, a clone of B} and {B, C}. The clone may also be another directory. */
static void
voter_cloned(uint64_t seed)
{
    uint64_t directory;
    int a, b;

    S.member_wait = CLUSTER_FOREVER;
    voters_of(seed, 3);
    a = leader();
    b = other(a);
    node_snapshot(b);
    directory = S.n[b].directory;
    S.n[b].directory += chance(500) ? 0 : UINT64_C(500) << 32;
    node_clone(b);
    S.n[b].directory = directory;
    node_isolate(a, true);
    S.cut[a][3] = S.cut[3][a] = false;
    S.n[a].meets_clone = true;
    sim_run(6 * SEC);
    finish();
}

static void
voter_emptied(uint64_t seed)
{
    voters_of(seed, 3);
    S.store_down = true;
    for (int i = 0; i < 3; i++) {
        node_lose_disk(i);
        expect_voters();
    }
    finish();
    expect_jumps(0);
}

static void
isolate_at_pair(int writer)
{
    if (cluster_set_count(&S.n[writer].c.voters.set) == 2)
        node_isolate(watched, true);
}

/* B still has the list without C's new directory, while A commits with that. A then forgets. */
static void
pair_set_back(uint64_t seed)
{
    int a, c;

    S.member_wait = CLUSTER_FOREVER;
    voters_of(seed, 3);
    a = leader();
    watched = other(a);
    c = 3 - a - watched;
    S.on_list = isolate_at_pair;
    node_lose_disk(c);
    expect_voters();
    S.on_list = NULL;
    node_set_back(a);
    node_start(a);
    node_isolate(watched, false);
    node_isolate(c, true);
    expect_no_writes(10 * SEC);
    finish();
}

/* ---- changes ---- */

static bool
lock_decides(void)
{
    return S.lock.epoch == 0;
}

static void
shrink_and_grow(uint64_t seed)
{
    voters_of(seed, 5);
    for (int i = 0; i < 3; i++) {
        expect_voters();
        S.n[i].is_unlisted = true;
        sim_run(60 * MS);
        node_leave(i);
    }
    if (!sim_until(lock_decides, 10 * SEC))
        sim_fail("two servers do not return to the lock");
    sim_run(SEC);
    for (int i = 0; i < 3; i++) {
        S.n[i].is_unlisted = false;
        node_start(i);
        expect_voters();
    }
    finish();
}

/* Two voters are removed at once, and the leader keeps only one of the rest. */
static void
change_and_split(uint64_t seed)
{
    int a, b;

    voters_of(seed, 5);
    a = leader();
    b = (a + 1) % 5;
    keep_apart(a, b);
    for (int k = 2; k < 4; k++) {
        S.n[(a + k) % 5].is_unlisted = true;
        S.n[a].c.peer[(a + k) % 5].abstains = true;
    }
    sim_run(5 * SEC);
    finish();
}

static void
reach_only_watched(int writer)
{
    node_isolate(writer, true);
    S.cut[writer][watched] = false;
    S.on_list = NULL;
}

/* Only the removed voter gets its removal. The two others need its vote, and lack that entry. */
static void
removed_voter_leads(uint64_t seed)
{
    int a;

    voters_of(seed, 4);
    a = leader();
    watched = other(a);
    S.on_list = reach_only_watched;
    S.n[watched].is_unlisted = true;
    sim_run(400 * MS);
    node_kill(a);
    expect_write_within(6 * SEC);
    finish();
}

/* Two leaders in a row remove different voters of four, and each keeps one follower. */
static void
changes_of_two_terms(uint64_t seed)
{
    int a, d, next;

    voters_of(seed, 4);
    S.quiet = S.store_down = true;
    a = leader();
    d = other(a);
    S.n[d].is_unlisted = true;
    await_next_list();
    sim_run(100 * MS);
    S.n[a].is_unlisted = true;
    S.n[d].is_unlisted = false;
    S.n[d].full = true; /* so that another server wins */
    next = await_next_list();
    keep_apart(next, d);
    S.quiet = S.n[d].full = false;
    sim_run(8 * SEC);
    S.n[a].is_unlisted = false;
    finish();
}

/* A has logged D's addition, and needs its vote. Only D has the next leader's entry, without it. */
static void
learner_leads(uint64_t seed)
{
    int next;

    voters_of(seed, 4);
    S.store_down = S.n[3].is_unlisted = true;
    expect_voters();
    sim_run(SEC);
    S.n[3].is_unlisted = false;
    await_next_list();
    next = await_next_list();
    keep_apart(next, 3);
    sim_run(400 * MS);
    node_kill(next);
    memset(S.cut, 0, sizeof S.cut);
    expect_write_within(8 * SEC);
    finish();
}

static void
delay_uploads(int writer)
{
    (void)writer;
    S.slow_chain = 60 * SEC;
}

/* Two of three former voters miss that the votes begin again, with other servers. */
static void
former_voters_apart(uint64_t seed)
{
    voters_of(seed, 5);
    S.n[3].is_unlisted = S.n[4].is_unlisted = true;
    expect_voters();
    set_flags(false);
    sim_until(lock_decides, 10 * SEC);
    node_move_leader(leader(), 2);
    sim_run(3 * SEC);
    for (int i = 0; i < 5; i++) {
        S.n[i].is_unlisted = i < 2;
        for (int k = 0; k < 5; k++)
            S.cut[i][k] = (i < 2) != (k < 2);
    }
    S.on_list = delay_uploads;
    set_flags(true);
    sim_run(10 * SEC);
    S.on_list = NULL;
    finish();
}

static bool
watched_switches(void)
{
    return S.n[watched].c.change.phase == SWITCH_DECIDED;
}

/* The leader's swap takes effect, but it never hears of that, and keeps one follower. */
static void
switch_and_split(uint64_t seed)
{
    int c;

    voters_of(seed, 3);
    set_flags(false);
    if (chance(500)) {
        sim_until(lock_decides, 10 * SEC);
        sim_run(random_below(2 * SEC));
        set_flags(true);
    }
    S.favorite = watched = leader();
    c = other(watched);
    if (!lock_decides())
        node_isolate(c, true);
    if (!sim_until(watched_switches, 10 * SEC) || !sim_until(watched_campaigns, 5 * SEC))
        sim_fail("the leader does not switch");
    S.n[watched].store_in = S.n[3 - watched - c].store_out = true;
    S.n[c].c.o.take_over = true;
    node_isolate(chance(700) ? c : watched, true);
    sim_run(15 * SEC);
    finish();
}

/* The leader dies before it has sent the opening entry, so only the lock has the voters. */
static void
switch_and_crash(uint64_t seed)
{
    cluster_of(seed, 3);
    set_flags(true);
    node_kill(await_next_list());
    expect_write_within(5 * SEC);
    finish();
}

static bool
watched_prepares(void)
{
    return S.n[watched].c.change.phase != SWITCH_NONE;
}

/* Three new servers are cut off as the switch begins. The two members commit without them. */
static void
switch_with_newcomers(uint64_t seed)
{
    sim_begin(seed, 5);
    S.pace = 5 * MS;
    for (int i = 2; i < 5; i++)
        node_kill(i);
    set_flags(true);
    sim_until(all_members, 30 * SEC);
    watched = leader();
    S.n[watched].needs_lock = true;
    for (int i = 2; i < 5; i++)
        node_start(i);
    sim_run(500 * MS);
    S.n[watched].needs_lock = false;
    sim_until(watched_prepares, 5 * SEC);
    for (int i = 2; i < 5; i++)
        S.cut[0][i] = S.cut[1][i] = S.cut[i][0] = S.cut[i][1] = true;
    S.slow_chain = 60 * SEC;
    sim_run(5 * SEC);
    finish();
}

const struct scenario MAJORITY_SCENARIOS[] = {
    {"votes-failover", failover},
    {"votes-split", split_vote},
    {"votes-rolling-restart", rolling_restart},
    {"votes-frozen-follower", frozen_follower},
    {"votes-cold-start", cold_start},
    {"votes-alone-with-store", alone_with_store},
    {"votes-old-tail", old_tail_spreads},
    {"voter-outrun", voter_outrun},
    {"voter-set-back", voter_set_back},
    {"voter-damaged", voter_damaged},
    {"voter-forgets-vote", voter_forgets_vote},
    {"voters-return-late", voters_return_late},
    {"voter-restarts-beside-hung-disk", restart_beside_hung_disk},
    {"voter-loses-entries", voter_loses_entries},
    {"voter-on-slow-link", voter_on_slow_link},
    {"laggard-answers-first", laggard_answers_first},
    {"laggard-is-trusted", laggard_is_trusted},
    {"pledge-beside-clone", pledge_beside_clone},
    {"voter-crashes-beside-hung-disk", crash_beside_hung_disk},
    {"voter-restarts-in-election", voter_restarts_in_election},
    {"clone-completes-election", clone_completes_election},
    {"voter-cloned", voter_cloned},
    {"voter-emptied", voter_emptied},
    {"voter-pair-set-back", pair_set_back},
    {"voters-shrink-and-grow", shrink_and_grow},
    {"voters-change-and-split", change_and_split},
    {"removed-voter-leads", removed_voter_leads},
    {"changes-of-two-terms", changes_of_two_terms},
    {"learner-leads", learner_leads},
    {"former-voters-apart", former_voters_apart},
    {"switch-and-split", switch_and_split},
    {"switch-and-crash", switch_and_crash},
    {"switch-with-newcomers", switch_with_newcomers},
    {NULL, NULL},
};

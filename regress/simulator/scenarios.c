/*
 * scenarios.c - the named scenarios.
 *
 * Each runs with many seeds, which vary the clocks, the delays and the time of the fault.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "scenarios.h"

/* ---- failover times ---- */

static void
failover(uint64_t seed)
{
    cluster_of(seed, 3);
    node_power_cut(leader());
    expect_write_within(3 * SEC);
    sim_run(3 * SEC);
    finish();
}

/* The followers last read the lock before it named their new processes. */
static void
failover_after_restarts(uint64_t seed)
{
    cluster_of(seed, 3);
    for (int i = 0; i < 3; i++) {
        node_kill(i);
        node_start(i);
        sim_until(all_members, 30 * SEC);
    }
    sim_run(SEC);
    S.spikes = 0;
    node_power_cut(leader());
    expect_write_within(3 * SEC);
    if (S.spikes == 0 && S.last_ack - since > 1500 * MS)
        sim_fail("the failover takes %lu ms", (S.last_ack - since) / MS);
    finish();
}

static void
move_leader(uint64_t seed)
{
    int to;

    cluster_of(seed, 3);
    to = other(leader());
    S.swaps = 0;
    node_move_leader(leader(), to);
    sim_run(5 * SEC);
    if (leader() != to || S.swaps != 1)
        sim_fail("server %d leads after %lu swaps", leader(), S.swaps);
    finish();
}

static void
leader_is_full(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    S.n[a].full = true;
    sim_run(3 * SEC);
    if (leader() == a || S.lock.set.inc[a] != 0)
        sim_fail("a full server is still a member");
    finish();
}

static void
idle(uint64_t seed)
{
    cluster_of(seed, 3);
    S.quiet = true;
    S.pace = 10 * SEC;
    sim_run(5 * SEC);
    S.requests = 0;
    sim_run(600 * SEC);
    if (S.requests > 12) /* the leader's clock may be fast */
        sim_fail("%lu requests to the store in ten minutes", S.requests);
}

static void
failover_of_two(uint64_t seed)
{
    cluster_of(seed, 2);
    node_power_cut(leader());
    expect_write_within(3500 * MS);
    finish();
}

static void
member_dies(uint64_t seed)
{
    cluster_of(seed, 3);
    node_kill(other(leader()));
    expect_write_within(1500 * MS);
    finish();
}

/* Three or five servers, which elect by majority or through the lock. */
static void
cluster_of_any_kind(uint64_t seed)
{
    S.mode = CLUSTER_WAIT_ALL;
    (seed % 4 < 2 ? voters_of : cluster_of)(seed, seed % 2 ? 3 : 5);
    sim_run(2 * SEC);
}

/* Its followers never time out, so only the evidence can cause an election. */
static void
leader_crashes(uint64_t seed)
{
    uint64_t term;
    int l;

    cluster_of_any_kind(seed);
    l = leader();
    term = S.n[l].c.term;
    for (int i = 0; i < S.nodes; i++)
        S.n[i].c.o.wait = 60 * SEC;
    sim_run(200 * MS);
    node_crash(l);
    expect_write_within(3 * SEC);
    if (S.n[leader()].c.term != term + 1)
        sim_fail("the election takes %lu terms", S.n[leader()].c.term - term);
    finish();
}

/* One link after the other is rejected at both ends, for less or more than a timeout. */
static void
one_link_is_refused(uint64_t seed)
{
    uint64_t term;
    int l;

    cluster_of_any_kind(seed);
    l = leader();
    term = S.n[l].c.term;
    S.spikes = 0;
    for (int round = 0; round < 4; round++) {
        int i = other(l);

        S.cut[l][i] = S.cut[i][l] = true;
        node_suspect(i, l);
        node_suspect(l, i);
        sim_run(10 * MS + random_below(2 * SEC));
        S.cut[l][i] = S.cut[i][l] = false;
        sim_run(3 * SEC);
    }
    if (S.spikes == 0 && (leader() != l || S.n[l].c.term != term))
        sim_fail("one refused link has caused an election");
    finish();
}

static void
handover(uint64_t seed)
{
    int l;

    cluster_of(seed, 3);
    l = leader();
    node_leave(l);
    expect_write_within(800 * MS);
    sim_run(5 * SEC);
    if (!S.n[l].left_at)
        sim_fail("the leaving server cannot exit");
    finish();
}

/* Writes wait for the swap of the lock, and for no other request to the store. */
static void
handover_needs_no_fence(uint64_t seed)
{
    int to;

    cluster_of(seed, 2 + (int)(seed % 2));
    to = other(leader());
    S.slow_takes = 10 * SEC;
    node_move_leader(leader(), to);
    sim_run(3 * SEC);
    if (leader() != to)
        sim_fail("the successor waits for its fence");
    expect_write_within(SEC);
    finish();
}

static bool
lock_is_taken(void)
{
    return leader() < 0 || S.lock.term > S.n[leader()].c.term;
}

/* The leader has given up on its successor, and commits through the chain without it. */
static void
handover_comes_late(uint64_t seed)
{
    int a, b;

    cluster_of(seed, 3);
    a = leader();
    b = other(a);
    S.slow_swaps = 8 * SEC;
    node_move_leader(a, b);
    sim_run(SEC);
    S.cut[a][b] = true;
    sim_until(lock_is_taken, 10 * SEC);
    finish();
}

static void
successor_without_store(uint64_t seed)
{
    int a;

    cluster_of(seed, 2 + (int)(seed % 2));
    a = leader();
    S.n[other(a)].store_out = true;
    node_leave(a);
    if (S.nodes == 3) {
        /* The old leader still writes while it prepares its first choice. */
        sim_run(2500 * MS);
        if (leader() < 0 || leader() == a)
            sim_fail("the other follower has not taken over");
        expect_write_within(SEC);
    }
    sim_run(8 * SEC);
    if (!S.n[a].left_at)
        sim_fail("the leaving server cannot exit");
    finish();
}

static void
all_leave(uint64_t seed)
{
    cluster_of(seed, 3);
    for (int i = 0; i < 3; i++)
        node_leave(i);
    sim_run(9 * SEC);
    for (int i = 0; i < 3; i++)
        if (!S.n[i].left_at)
            sim_fail("server %d cannot exit", i);
    if (S.lock.lease != 0 || members() != 0)
        sim_fail("the lock was not released");
    finish();
}

static void
rolling_upgrade(uint64_t seed)
{
    cluster_of(seed, 3);
    for (int i = 0; i < 3; i++) {
        node_leave(i);
        expect_write_within(800 * MS);
        sim_run(3 * SEC);
        if (!S.n[i].left_at)
            sim_fail("the leaving server cannot exit");
        node_kill(i);
        node_start(i);
        if (!sim_until(all_members, 30 * SEC))
            sim_fail("the server does not rejoin");
    }
    finish();
}

static void
restart_alone(uint64_t seed)
{
    sim_begin(seed, 1);
    sim_run(3 * SEC + random_below(SEC));
    node_kill(0);
    node_start(0);
    expect_write_within(SEC);
    finish();
}

static void
standby_of_object(uint64_t seed)
{
    sim_begin(seed, 2);
    S.n[1].gone = true;
    node_kill(1);
    sim_run(4 * SEC + random_below(SEC));
    S.cut[0][1] = S.cut[1][0] = true;
    S.n[1].gone = false;
    node_start(1);
    sim_run(SEC + random_below(10 * SEC));
    node_power_cut(0);
    expect_write_within(18 * SEC);
    finish();
}

/* ---- standby servers and a live leader ---- */

static void
standby_waits(uint64_t seed)
{
    uint64_t term;

    sim_begin(seed, 2 + (int)(seed % 2));
    memset(S.cut, 1, sizeof(S.cut));
    sim_run(5 * SEC);
    term = S.lock.term;
    sim_run(120 * SEC);
    if (S.lock.term != term)
        sim_fail("a standby server has taken over from a live leader");
    finish();
}

static void
member_cut_off(uint64_t seed)
{
    uint64_t term;
    int i;

    cluster_of(seed, 3);
    term = S.lock.term;
    i = other(leader());
    if (seed % 3 != 1)
        for (int k = 0; k < 3; k++)
            S.cut[k][i] = true;
    if (seed % 3 != 2)
        for (int k = 0; k < 3; k++)
            S.cut[i][k] = true;
    expect_write_within(1500 * MS);
    sim_run(60 * SEC);
    if (S.lock.term != term)
        sim_fail("an isolated member has taken over from a live leader");
    finish();
}

/* ---- swaps ---- */

static void
swap_late(uint64_t seed)
{
    int a, c;

    cluster_of(seed, 3);
    a = leader();
    c = other(a);
    node_kill(c);
    expect_write_within(1500 * MS);
    sim_run(SEC);
    S.hold = 500 * MS + random_below(6 * SEC); /* delays the swap that adds it again */
    node_start(c);
    if (!sim_until(swap_is_held, 30 * SEC))
        sim_fail("simulator: no server swaps the lock");
    node_isolate(c, true);
    sim_run(random_below(8 * SEC));
    if (chance(500))
        node_power_cut(a);
    node_isolate(c, false);
    if (leader() >= 0)
        node_isolate(leader(), true);
    sim_run(10 * SEC);
    finish();
}

static void
swap_answers_lost(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    S.n[a].store_in = true;
    node_kill(other(a));
    sim_run(random_below(5 * SEC));
    if (chance(500))
        node_power_cut(a);
    else
        S.n[a].store_in = false;
    sim_run(5 * SEC);
    finish();
}

static void
swap_errors(uint64_t seed)
{
    cluster_of(seed, 3);
    S.store_error = 500;
    S.store_twice = 500;
    S.store_late = 500;
    for (int i = 0; i < 4; i++) {
        node_kill(other(leader() < 0 ? 0 : leader()));
        sim_run(random_below(4 * SEC));
        for (int k = 0; k < 3; k++)
            node_start(k);
        sim_run(random_below(4 * SEC));
        if (leader() >= 0)
            node_power_cut(leader());
        sim_run(random_below(6 * SEC));
    }
    finish();
}

/* ---- pauses ---- */

static void
leader_paused(uint64_t seed)
{
    cluster_of(seed, 3);
    S.favorite = leader();
    S.pace = 4 * MS;
    node_pause(S.favorite, 100 * MS + random_below(seed % 2 ? 4 * SEC : 60 * SEC));
    expect_write_within(4 * SEC);
    S.pace = 200 * MS;
    sim_run(60 * SEC);
    finish();
}

static void
candidate_paused(uint64_t seed)
{
    cluster_of(seed, 3);
    watched = other(leader());
    node_power_cut(leader());
    if (sim_until(watched_campaigns, 3 * SEC)) {
        sim_run(random_below(100 * MS));
        if (seed % 2)
            node_pause(watched, random_below(20 * SEC));
        else
            node_power_cut(watched);
    }
    sim_run(5 * SEC);
    for (int i = 0; i < 3; i++)
        node_start(i);
    sim_run(20 * SEC);
    finish();
}

/* The old leader continues after a candidate wins the lock and dies. */
static void
candidate_dies(uint64_t seed)
{
    int a;

    cluster_of(seed, 2);
    a = leader();
    watched = other(a);
    node_isolate(a, true);
    S.n[a].store_out = true;
    if (!sim_until(watched_campaigns, 4 * SEC))
        sim_fail("simulator: no server campaigns");
    sim_run(random_below(60 * MS));
    node_power_cut(watched);
    node_start(watched);
    node_isolate(a, false);
    sim_run(random_below(2 * SEC));
    S.n[a].store_out = false;
    if (seed % 2)
        node_kill(watched);
    sim_run(8 * SEC);
    finish();
}

/* ---- power and disks ---- */

static void
power_cuts(uint64_t seed)
{
    cluster_of(seed, 3);
    S.pace = 4 * MS;
    for (int round = 0; round < 6; round++) {
        uint64_t who = 1 + random_below(7);
        sim_run(random_below(3 * SEC));
        for (int i = 0; i < 3; i++)
            if (who & (1u << i))
                node_power_cut(i);
        sim_run(random_below(400 * MS));
        for (int i = 0; i < 3; i++)
            node_start(i);
    }
    finish();
}

static bool
watched_commits(void)
{
    return S.n[watched].leads && S.n[watched].c.commit >= S.n[watched].c.base;
}

/*
 * A member with a slow disk is still syncing the old leader's entries when the new leader
 * truncates them.
 */
static void
slow_disk_cut(uint64_t seed)
{
    int a, c;

    cluster_of(seed, 3);
    S.pace = 4 * MS;
    a = leader();
    watched = other(a);
    c = 3 - a - watched;
    S.slow_chain = 10 * SEC;
    S.n[c].store_out = true; /* so the other follower wins */
    S.n[c].sync_cost = 2 * SEC;
    S.cut[a][watched] = true;
    sim_run(100 * MS + random_below(200 * MS));
    node_power_cut(a);
    if (sim_until(watched_commits, 4 * SEC)) {
        node_power_cut(watched);
        node_power_cut(c);
        S.n[c].store_out = false;
        node_start(c);
    }
    sim_run(4 * SEC);
    finish();
}

/* The leader proposes nothing, so its log looks synced while its heartbeats continue. */
static void
leader_disk_hangs(uint64_t seed)
{
    cluster_of(seed, 2 + (int)(seed % 2));
    S.n[leader()].hangs = true;
    sim_run(100 * MS); /* earlier writes get their responses */
    expect_write_within(10 * SEC);
    sim_run(random_below(10 * SEC));
    finish();
}

/* The member still answers heartbeats, and the leader cannot drop it. */
static void
member_disk_hangs_without_store(uint64_t seed)
{
    cluster_of(seed, 3);
    S.n[leader()].store_out = true;
    S.n[other(leader())].hangs = true;
    sim_run(100 * MS);
    expect_write_within(6 * SEC);
    finish();
}

/* Its threads for the lock need no disk, and could answer every claim. */
static void
lone_leader_disk_hangs(uint64_t seed)
{
    cluster_of(seed, 2 + (int)(seed % 2));
    for (int i = 0; i < S.nodes; i++)
        S.n[i].c.o.mode = CLUSTER_WAIT_NONE;
    sim_run(3 * SEC);
    S.n[leader()].hangs = true;
    sim_run(100 * MS);
    expect_write_within(20 * SEC);
    finish();
}

static void
member_loses_disk(uint64_t seed)
{
    int i;

    cluster_of(seed, 2 + (int)(seed % 2));
    i = seed % 4 < 2 ? leader() : other(leader());
    S.slow[i][0] = S.slow[i][1] =
        random_below(500 * MS); /* delay the old incarnation's messages */
    node_lose_disk(i);
    S.slow[i][0] = S.slow[i][1] = 0;
    expect_write_within(5 * SEC);
    if (!sim_until(all_members, 30 * SEC))
        sim_fail("the new directory does not become a member");
    finish();
}

static void
all_lost(uint64_t seed)
{
    cluster_of(seed, 3);
    for (int i = 0; i < 3; i++)
        node_lose_disk(i);
    expect_no_writes(120 * SEC);
}

static void
members_gone(uint64_t seed)
{
    int c;

    cluster_of(seed, 3);
    c = other(leader());
    node_kill(c);
    sim_run(3 * SEC);
    for (int i = 0; i < 3; i++)
        if (i != c)
            node_power_cut(i);
    node_start(c); /* it lacks what was written since */
    expect_no_writes(60 * SEC);
    finish();
}

/* ---- partitions ---- */

static void
leader_without_store(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    S.n[a].store_out = seed % 2;
    S.n[a].store_in = !(seed % 2);
    expect_write_within(100 * MS); /* writes go on */
    sim_run(random_below(5 * SEC));
    node_kill(other(a)); /* now the rule must change */
    expect_write_within(8 * SEC);
    finish();
}

static void
leader_without_peers(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    node_isolate(a, true);
    expect_write_within(4 * SEC);
    sim_run(25 * SEC);
    if (leader() == a)
        sim_fail("the majority has no leader");
    expect_write_within(4 * SEC);
    finish();
}

static bool
watched_is_replaced(void)
{
    return leader() >= 0 && leader() != watched;
}

/* The leader commits through the store, and each new connection delivers a heartbeat. */
static void
leader_loses_entries(uint64_t seed)
{
    S.mode = CLUSTER_WAIT_ALL;
    cluster_of(seed, seed % 2 ? 3 : 5);
    watched = leader();
    for (int i = 0; i < S.nodes; i++)
        lose_entries(watched, i);
    if (!sim_until(watched_is_replaced, 15 * SEC))
        sim_fail("the majority gets no entries, but does not take over");
    expect_write_within(2 * SEC);
    finish();
}

/* No other leader would do better, so the lead must not go round. */
static void
all_lose_entries(uint64_t seed)
{
    cluster_of(seed, 3);
    S.pace = 500 * MS;
    for (int i = 0; i < 3; i++)
        narrow_links_to(i, 0);
    S.leaders = 0;
    sim_run(70 * SEC);
    if (S.leaders > 3)
        sim_fail("the lead keeps moving between equally bad servers");
    finish();
}

/* Two of five keep the lock's members to themselves. */
static void
members_in_a_minority(uint64_t seed)
{
    int a, b = 0;

    sim_begin(seed, 5);
    S.pace = 20 * MS;
    sim_run(10 * SEC);
    a = leader();
    if (a < 0 || cluster_set_is_empty(&S.lock.set))
        sim_fail("the servers do not become members");
    while (b == a || S.lock.set.inc[b] == 0)
        b++;
    for (int k = 0; k < 5; k++)
        if (k != a && k != b)
            S.cut[a][k] = S.cut[k][a] = S.cut[b][k] = S.cut[k][b] = true;
    sim_run(35 * SEC);
    if (leader() == a || leader() == b)
        sim_fail("the majority has no leader");
    expect_write_within(4 * SEC);
    finish();
}

/* Neither side is a majority, so a change of leader would help nobody. */
static void
half_without_leader(uint64_t seed)
{
    bool was_slow;
    int a;

    cluster_of(seed, 2);
    a = leader();
    S.spikes = 0;
    node_isolate(a, true);
    expect_write_within(4 * SEC);
    sim_run(SEC);            /* the election timeout */
    was_slow = S.spikes > 0; /* then a member may campaign before it is dropped */
    sim_run(random_below(20 * SEC));
    if (leader() != a && !was_slow)
        sim_fail("a live leader was replaced");
    finish();
}

static void
one_link_cut(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    if (seed % 2)
        S.cut[a][other(a)] = true;
    else
        S.cut[other(a)][a] = true;
    expect_write_within(1500 * MS);
    sim_run(random_below(20 * SEC));
    finish();
}

static void
all_apart(uint64_t seed)
{
    cluster_of(seed, 3);
    memset(S.cut, 1, sizeof(S.cut));
    expect_write_within(5 * SEC);
    sim_run(random_below(20 * SEC));
    finish();
}

/* ---- flapping ---- */

static void
flapping(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    S.store_late = 300;
    S.store_lose = 200;
    for (int k = 0; k < 20; k++) {
        a = leader() < 0 ? 0 : leader();
        if (chance(200))
            node_power_cut(a);
        else if (chance(500))
            node_isolate(other(a), true);
        else
            S.n[other(a)].sync_cost = SEC + random_below(4 * SEC);
        sim_run(700 * MS + random_below(600 * MS));
        memset(S.cut, 0, sizeof(S.cut));
        for (int i = 0; i < 3; i++) {
            S.n[i].sync_cost = 2 * MS;
            node_start(i);
        }
        sim_run(random_below(5 * SEC));
    }
    finish();
}

/* ---- the chain ---- */

static void
two_leaders_of_object(uint64_t seed)
{
    int a;

    sim_begin(seed, 2);
    memset(S.cut, 1, sizeof(S.cut));
    S.pace = 4 * MS;
    sim_run(4 * SEC);
    for (int k = 0; k < 4; k++) {
        a = leader() < 0 ? 0 : leader();
        S.favorite = a;
        if (chance(500))
            node_pause(a, 12 * SEC + random_below(4 * SEC));
        else
            S.n[a].store_out = true;
        sim_run(12 * SEC);
        S.n[a].store_out = false;
        sim_run(random_below(4 * SEC));
    }
    finish();
}

/* Each leader dies with entries in the chain that its member lacks. */
static void
chain_ahead(uint64_t seed)
{
    int a;

    cluster_of(seed, 2);
    S.pace = 4 * MS;
    for (int k = 0; k < 5; k++) {
        S.pace = 10 * MS;
        a = leader() < 0 ? 0 : leader();
        node_isolate(a, true); /* uploads everything, wants `object` ... */
        sim_run(400 * MS + random_below(400 * MS));
        node_power_cut(a); /* ... and dies around the swap */
        node_isolate(a, false);
        sim_run(random_below(4 * SEC));
        node_start(a);
        sim_run(random_below(9 * SEC));
    }
    finish();
}

static bool
object_rule(void)
{
    return members() == 0;
}

/* The new leader of two changes to `object` and dies. An empty server takes over. */
static void
object_after_failover(uint64_t seed)
{
    int a, b, c;

    cluster_of(seed, 3);
    S.pace = 4 * MS;
    a = leader();
    c = other(a);
    b = 3 - a - c;
    node_kill(c);
    sim_run(3 * SEC);
    S.pace = SEC;
    S.quiet = true;
    sim_run(SEC);
    S.quiet = false;
    S.slow_chain = 3 * SEC;
    since = S.now;
    sim_until(writes_again, 9 * SEC); /* the follower has not seen this commit yet */
    node_power_cut(a);
    if (!sim_until(object_rule, 12 * SEC))
        sim_fail("the rule does not change");
    node_power_cut(b);
    node_start(c);
    sim_run(12 * SEC);
    finish();
}

/* Stops one of three servers. `watched` is the remaining follower. */
static int
two_of_three(uint64_t seed)
{
    int stopped;

    cluster_of(seed, 3);
    stopped = other(leader());
    watched = 3 - leader() - stopped;
    node_kill(stopped);
    sim_run(3 * SEC);
    return stopped;
}

/* This server may lead only if the chain has every committed entry. */
static void
only_the_outsider_remains(int outsider)
{
    for (int i = 0; i < S.nodes; i++)
        node_power_cut(i);
    node_start(outsider);
    sim_run(15 * SEC);
    finish();
}

/* The new leader has restarted, so it does not know what its predecessor committed. */
static void
object_after_restart(uint64_t seed)
{
    int outsider = two_of_three(seed);

    S.slow_chain = 30 * SEC;
    sim_run(500 * MS);
    for (int i = 0; i < 3; i++) {
        node_power_cut(i);
        if (i != outsider)
            node_start(i);
    }
    while (leader() < 0 && S.now < 60 * SEC)
        sim_run(50); /* a round trip takes longer */
    node_power_cut(leader() < 0 ? outsider : 3 - outsider - leader());
    sim_run(4 * SEC);
    only_the_outsider_remains(outsider);
}

/* The follower returns while the swap to `object` is delayed, and reads show the old lock. */
static void
object_swap_late(uint64_t seed)
{
    int outsider = two_of_three(seed);

    S.slow_swaps = 3 * SEC;
    S.n[watched].store_out = true;
    node_isolate(watched, true);
    sim_run(SEC);
    S.slow_chain = 30 * SEC;
    node_isolate(watched, false);
    sim_run(2 * SEC);
    S.slow_swaps = 0;
    only_the_outsider_remains(outsider);
}

/* ---- catching up ---- */

static bool
watched_is_trimmed(void)
{
    return S.n[watched].c.log.start > 0;
}

static bool
has_newer_checkpoint(void)
{
    return S.checkpoint_by > S.n[watched].c.term;
}

/* A deposed leader sends a new server to its successor's checkpoint. */
static void
newer_checkpoint(uint64_t seed)
{
    int a, c;

    cluster_of(seed, 3);
    a = watched = leader();
    c = other(a);
    sim_until(watched_is_trimmed, 60 * SEC);
    node_isolate(a, true);
    S.n[a].store_out = true;
    S.pace = 4 * MS; /* it gets a long tail */
    sim_run(700 * MS);
    S.quiet = true; /* the successor's log stays shorter */
    sim_until(has_newer_checkpoint, 60 * SEC);
    S.quiet = false;
    if (may_lose_disk(c)) {
        node_isolate(c, true);
        S.cut[a][c] = S.cut[c][a] = false;
        node_lose_disk(c);
    }
    sim_run(5 * SEC);
    finish();
}

/* An empty server has asked for the next term when the old leader sends it to a checkpoint. */
static void
install_and_campaign(uint64_t seed)
{
    int a;

    cluster_of(seed, 2);
    a = watched = leader();
    sim_until(watched_is_trimmed, 60 * SEC);
    watched = other(a);
    node_isolate(a, true);
    node_lose_disk(watched);
    sim_run(3 * SEC); /* `object` */
    S.n[a].store_out = true;
    S.store_latency = 300 * MS;
    if (!sim_until(watched_campaigns, 20 * SEC))
        sim_fail("simulator: no server campaigns");
    S.store_latency = 4 * MS;
    node_isolate(a, false);
    sim_run(3 * SEC);
    S.store_latency = 40 * MS;
    finish();
}

static void
catch_up(uint64_t seed)
{
    int c;

    cluster_of(seed, 3);
    c = other(leader());
    node_kill(c);
    S.pace = 8 * MS;
    sim_run(15 * SEC); /* checkpoints are made, logs are cut */
    if (seed % 2)
        node_lose_disk(c);
    else
        node_start(c);
    sim_run(random_below(2 * SEC));
    if (chance(500))
        node_power_cut(leader() < 0 ? 0 : leader());
    sim_run(random_below(8 * SEC));
    finish();
    if (!sim_until(all_members, 70 * SEC))
        sim_fail("the server does not rejoin");
}

/* ---- reads ---- */

static void
read_from(int a)
{
    S.favorite = a;
    S.pace = 3 * MS;
}

/* The leader has a slow clock and is cut off. The others have fast clocks. */
static void
reads_and_clocks(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    S.n[a].offset += S.now * S.n[a].rate / 1000 - S.now * 900 / 1000;
    S.n[a].rate = 900;
    for (int i = 0; i < 3; i++)
        if (i != a) {
            S.n[i].offset -= S.now * 1100 / 1000 - S.now * S.n[i].rate / 1000;
            S.n[i].rate = 1100;
        }
    sim_run(SEC + random_below(SEC));
    read_from(a);
    node_isolate(a, true);
    S.n[a].store_out = true;
    sim_run(5 * SEC);
    finish();
}

/* Heartbeat responses arrive late, and then the leader is cut off. */
static void
reads_late_answers(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    for (int i = 0; i < 3; i++)
        S.slow[i][a] = 200 * MS + random_below(200 * MS);
    sim_run(2 * SEC + random_below(SEC));
    read_from(a);
    for (int i = 0; i < 3; i++)
        S.cut[a][i] = true;
    S.n[a].store_out = true;
    sim_run(5 * SEC);
    finish();
}

/* The old leader reconnects briefly while a candidate's swap is in flight. */
static void
reads_while_campaigning(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    node_isolate(a, true);
    S.n[a].store_out = true;
    S.hold = 350 * MS + random_below(300 * MS); /* the swap that drops the leader */
    if (!sim_until(swap_is_held, 4 * SEC))
        sim_fail("simulator: no server campaigns");
    S.store_latency = 4 * SEC;
    node_isolate(a, false);
    read_from(a);
    sim_run(300 * MS);
    node_isolate(a, true);
    sim_run(3 * SEC);
    S.store_latency = 40 * MS;
    finish();
}

static void
reads_and_restart(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    read_from(a);
    for (int i = 0; i < 3; i++)
        if (i != a)
            node_kill(i);
    S.n[a].store_out = true;
    node_isolate(a, true);
    for (int i = 0; i < 3; i++)
        node_start(i);
    sim_run(4 * SEC);
    finish();
}

/* ---- the store ---- */

static void
store_down(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    S.store_down = true;
    S.pace = 2 * SEC;
    sim_run(3600 * SEC);
    if (leader() != a || S.now - S.last_ack > 30 * SEC)
        sim_fail("writes stop without the store");
    if (seed % 2) {
        node_power_cut(a);
        expect_no_writes(60 * SEC);
    }
    finish();
}

/* The store fails during a candidate's swap, and the leader reconnects. */
static void
store_down_campaigning(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    watched = other(a);
    node_isolate(a, true);
    S.n[a].store_out = true;
    /* Skip runs in which the third server was faster, or the leader has an open swap to
     * `object`. The leader needs the store until that swap is resolved. */
    if (!sim_until(watched_campaigns, 4 * SEC) || S.n[a].c.swap.open ||
        S.lock.term != S.n[a].c.term) {
        finish();
        return;
    }
    S.store_down = true;
    node_isolate(a, false);
    expect_write_within(SEC);
    sim_run(60 * SEC);
    if (S.now - S.last_ack > SEC)
        sim_fail("writes stop without the store");
    finish();
}

static void
store_down_object(uint64_t seed)
{
    sim_begin(seed, 1);
    sim_run(3 * SEC);
    S.store_down = true;
    S.pace = 2 * SEC;
    expect_no_writes(3600 * SEC);
    if (seed % 2)
        node_power_cut(0);
    finish();
}

static const struct scenario SCENARIOS[] = {
    {"failover", failover},
    {"failover-after-restarts", failover_after_restarts},
    {"move-leader", move_leader},
    {"leader-is-full", leader_is_full},
    {"idle", idle},
    {"failover-of-two", failover_of_two},
    {"member-dies", member_dies},
    {"leader-crashes", leader_crashes},
    {"one-link-is-refused", one_link_is_refused},
    {"handover", handover},
    {"handover-needs-no-fence", handover_needs_no_fence},
    {"handover-comes-late", handover_comes_late},
    {"successor-without-store", successor_without_store},
    {"all-leave", all_leave},
    {"rolling-upgrade", rolling_upgrade},
    {"restart-alone", restart_alone},
    {"standby-of-object", standby_of_object},
    {"standby-waits", standby_waits},
    {"member-cut-off", member_cut_off},
    {"swap-late", swap_late},
    {"swap-answers-lost", swap_answers_lost},
    {"swap-errors", swap_errors},
    {"leader-paused", leader_paused},
    {"candidate-paused", candidate_paused},
    {"candidate-dies", candidate_dies},
    {"power-cuts", power_cuts},
    {"slow-disk-cut", slow_disk_cut},
    {"leader-disk-hangs", leader_disk_hangs},
    {"member-disk-hangs-without-store", member_disk_hangs_without_store},
    {"lone-leader-disk-hangs", lone_leader_disk_hangs},
    {"member-loses-disk", member_loses_disk},
    {"all-lost", all_lost},
    {"members-gone", members_gone},
    {"leader-without-store", leader_without_store},
    {"leader-without-peers", leader_without_peers},
    {"leader-loses-entries", leader_loses_entries},
    {"all-lose-entries", all_lose_entries},
    {"members-in-a-minority", members_in_a_minority},
    {"half-without-leader", half_without_leader},
    {"one-link-cut", one_link_cut},
    {"all-apart", all_apart},
    {"flapping", flapping},
    {"two-leaders-of-object", two_leaders_of_object},
    {"chain-ahead", chain_ahead},
    {"object-after-failover", object_after_failover},
    {"object-after-restart", object_after_restart},
    {"object-swap-late", object_swap_late},
    {"newer-checkpoint", newer_checkpoint},
    {"install-and-campaign", install_and_campaign},
    {"catch-up", catch_up},
    {"reads-and-clocks", reads_and_clocks},
    {"reads-late-answers", reads_late_answers},
    {"reads-while-campaigning", reads_while_campaigning},
    {"reads-and-restart", reads_and_restart},
    {"store-down", store_down},
    {"store-down-campaigning", store_down_campaigning},
    {"store-down-object", store_down_object},
    {NULL, NULL},
};

const struct scenario *
scenario_after(const struct scenario *s)
{
    static const struct scenario *const tables[] = {SCENARIOS, BAD_DISK_SCENARIOS,
                                                    MAJORITY_SCENARIOS, SICK_SCENARIOS};
    const struct scenario *previous = NULL;

    for (size_t i = 0; i < sizeof tables / sizeof tables[0]; i++)
        for (const struct scenario *t = tables[i]; t->name != NULL; previous = t++)
            if (previous == s)
                return t;
    return NULL;
}

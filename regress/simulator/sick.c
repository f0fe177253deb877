/*
 * sick.c - scenarios with one half-broken server.  Odd seeds elect by votes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "scenarios.h"

static void
healthy_cluster(uint64_t seed)
{
    if (seed % 2 == 1)
        voters_of(seed, 3);
    else
        cluster_of(seed, 3);
    sim_run(2 * SEC);
    S.leaders = S.spikes = 0;
}

/* After `within`, and for a long time, writes are fast and the lead stays where it is. */
static void
expect_fast_writes(uint64_t within)
{
    sim_run(within);
    S.leaders = S.slowest_write = S.spikes = 0;
    sim_run(20 * SEC);
    if (S.now - S.last_ack > SEC || (S.slowest_write > 100 * MS && S.spikes == 0))
        sim_fail("a write takes %lu ms", S.slowest_write / MS);
    if (S.leaders > 0)
        sim_fail("the lead keeps moving");
}

static void
expect_same_leader(uint64_t time)
{
    sim_run(time);
    if (S.leaders > 0)
        sim_fail("the lead has moved, although that does not help");
}

static uint64_t
slow_sync(uint64_t seed)
{
    static const uint64_t cost[] = {200 * MS, SEC, 4 * SEC};

    return cost[seed / 2 % 3];
}

static void
leader_is_slow(uint64_t seed)
{
    healthy_cluster(seed);
    S.n[leader()].sync_cost = slow_sync(seed);
    expect_fast_writes(10 * SEC);
    finish();
}

static void
slow_links_of(int i, uint64_t delay)
{
    for (int k = 0; k < 3; k++)
        S.slow[i][k] = S.slow[k][i] = delay;
}

static void
leaders_link_is_slow(uint64_t seed)
{
    healthy_cluster(seed);
    if (seed / 2 % 2 == 0) { /* the leader blames one follower first */
        S.slow[leader()][other(leader())] = 100 * MS;
        sim_run(2 * SEC);
    }
    slow_links_of(leader(), 100 * MS);
    expect_fast_writes(6 * SEC);
    finish();
}

/* Only a server that has relieved a slow leader has a reason to bear its own slowness. */
static void
successor_turns_slow(uint64_t seed)
{
    int l;

    healthy_cluster(seed);
    l = leader();
    S.n[l].full = true;
    sim_run(2 * SEC);
    S.n[l].full = false;
    sim_run(5 * SEC);
    S.n[leader()].sync_cost = 200 * MS;
    expect_fast_writes(10 * SEC);
    finish();
}

static void
all_links_are_slow(uint64_t seed)
{
    healthy_cluster(seed);
    for (int i = 0; i < 3; i++)
        slow_links_of(i, 100 * MS);
    expect_same_leader(60 * SEC);
    finish();
}

static void
leading_is_slow(uint64_t seed)
{
    healthy_cluster(seed);
    for (int step = 0; step < 1500; step++) {
        for (int i = 0; i < 3; i++)
            S.n[i].sync_cost = i == leader() ? 200 * MS : 2 * MS;
        sim_run(100 * MS);
    }
    if (S.leaders > 1)
        sim_fail("the lead goes round, and takes its slowness with it");
    finish();
}

static void
leader_hangs(uint64_t seed)
{
    healthy_cluster(seed);
    S.n[leader()].hangs = true;
    sim_run(10 * MS);
    expect_write_within(3 * SEC);
    finish();
}

static void
follower_is_slow(uint64_t seed)
{
    int l;

    healthy_cluster(seed);
    l = leader();
    watched = other(l);
    if (seed / 6 % 2 == 0)
        S.n[watched].sync_cost = slow_sync(seed);
    else
        S.slow[l][watched] = S.slow[watched][l] = 100 * MS;
    expect_fast_writes(2 * SEC);
    heal();
    if (!S.uses_votes && !sim_until(all_members, 20 * SEC))
        sim_fail("a server that has recovered does not become a member again");
    finish();
}

static void
slow_follower_is_needed(uint64_t seed)
{
    int l;

    cluster_of(seed, 3);
    l = leader();
    watched = other(l);
    S.slow[l][watched] = 100 * MS;
    sim_run(10 * SEC);
    node_kill(3 - l - watched);
    sim_run(4 * SEC);
    if (S.lock.set.inc[watched] == 0)
        sim_fail("a slow server stays out, although no majority has the writes");
    finish();
}

static void
all_are_slow(uint64_t seed)
{
    healthy_cluster(seed);
    for (int i = 0; i < 3; i++)
        S.n[i].sync_cost = 200 * MS;
    expect_same_leader(60 * SEC);
    if (members() != 3)
        sim_fail("a server is dropped, although all are equally slow");
    finish();
}

/* Its uploads never end, and with the lock it cannot drop a member either. */
static void
leader_lacks_store(uint64_t seed)
{
    healthy_cluster(seed);
    watched = leader();
    S.n[watched].store_out = true;
    S.n[watched].trouble = TROUBLE_STORE;
    sim_run(4 * SEC);
    if (leader() == watched)
        sim_fail("the only server without the store still leads");
    expect_fast_writes(0);
    finish();
}

static void
all_lack_store(uint64_t seed)
{
    healthy_cluster(seed);
    S.store_down = true;
    for (int i = 0; i < 3; i++)
        S.n[i].trouble = i != leader() ? TROUBLE_STORE : 0;
    sim_run(SEC); /* a real follower claims nothing until it has passed a test */
    S.n[leader()].trouble = TROUBLE_STORE;
    S.longest_gap = 0;
    expect_same_leader(60 * SEC);
    if (S.longest_gap > SEC)
        sim_fail("writes pause for a handover that cannot help");
    finish();
}

/* The leader's heartbeats stand still while it copies the entry. */
static void
long_write(uint64_t seed)
{
    healthy_cluster(seed);
    S.quiet = true;
    sim_run(SEC);
    S.swaps = 0;
    node_announce_long_write(leader(), 5 * SEC);
    node_announce_long_write(leader(), 100 * MS); /* a shorter one follows it */
    node_pause(leader(), 3 * SEC);
    S.quiet = false;
    expect_same_leader(10 * SEC);
    if (S.swaps > 0)
        sim_fail("a long write changes the members");
    node_announce_long_write(leader(), 2 * SEC);
    node_power_cut(leader());
    expect_write_within(6 * SEC);
    finish();
}

const struct scenario SICK_SCENARIOS[] = {
    {"leader-is-slow", leader_is_slow},
    {"leaders-link-is-slow", leaders_link_is_slow},
    {"successor-turns-slow", successor_turns_slow},
    {"all-links-are-slow", all_links_are_slow},
    {"leading-is-slow", leading_is_slow},
    {"leader-hangs", leader_hangs},
    {"follower-is-slow", follower_is_slow},
    {"slow-follower-is-needed", slow_follower_is_needed},
    {"all-are-slow", all_are_slow},
    {"leader-lacks-store", leader_lacks_store},
    {"all-lack-store", all_lack_store},
    {"long-write", long_write},
    {NULL, NULL},
};

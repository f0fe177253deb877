/*
 * bad_disks.c - scenarios with damaged, old and copied disks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "scenarios.h"
#include "world_int.h"

/* ---- disks that are damaged, old or copied ---- */

static void
expect_no_jump(void)
{
    if (S.chain.generation != 0)
        sim_fail("the revisions have jumped");
}

/* Leaves committed entries that the chain and this server's snapshot lack. */
static void
run_past_snapshot(int i)
{
    S.slow_chain = 60 * SEC;
    sim_run(400 * MS); /* the last upload ends */
    node_snapshot(i);
    sim_run(200 * MS + random_below(2 * SEC));
}

static void
cut_all_power(void)
{
    for (int i = 0; i < S.nodes; i++)
        node_power_cut(i);
    S.slow_chain = 0;
}

static void
follower_set_back(uint64_t seed)
{
    int i;

    cluster_of(seed, 3);
    i = other(leader());
    run_past_snapshot(i);
    node_set_back(i);
    node_start(i);
    expect_write_within(1500 * MS);
    sim_run(SEC);
    finish();
    expect_no_jump();
}

static void
old_disk_starts_first(uint64_t seed)
{
    int i;

    cluster_of(seed, 2 + (int)(seed % 2));
    i = (int)random_below((uint64_t)S.nodes);
    run_past_snapshot(i);
    cut_all_power();
    node_set_back(i);
    node_start(i);
    sim_run(random_below(10 * SEC));
    finish();
    expect_no_jump();
}

/* The third server is paused, so it still vouches when it answers. The leader stays down. */
static void
damaged_disk_wins(uint64_t seed)
{
    int a, i;

    cluster_of(seed, 3);
    a = leader();
    i = other(a);
    run_past_snapshot(i);
    node_pause(3 - a - i, 3 * SEC + random_below(3 * SEC));
    node_power_cut(a);
    node_damage(i, 1 + random_below(3));
    node_start(i);
    expect_write_within(8 * SEC);
    finish();
    expect_no_jump();
}

/* Only the old leader has the entries, and a winner that dropped it would forget that. */
static void
two_old_disks(uint64_t seed)
{
    int a, b, c;

    cluster_of(seed, 3);
    a = leader();
    b = other(a);
    c = 3 - a - b;
    node_snapshot(c);
    run_past_snapshot(b);
    cut_all_power();
    node_set_back(b);
    node_set_back(c);
    node_start(b);
    node_start(c);
    sim_run(3 * SEC + random_below(6 * SEC));
    finish();
    expect_no_jump();
}

/* A deposed leader's tail is longer than its successor's log. */
static void
longer_older_log(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    S.slow_chain = 60 * SEC;
    S.pace = 2 * MS;
    node_isolate(a, true);
    S.n[a].store_out = true;
    sim_run(700 * MS);
    S.pace = 5 * SEC;
    S.slow_chain = chance(500) ? 60 * SEC : 0; /* or the chain contradicts that tail */
    node_power_cut(a);
    expect_write_within(15 * SEC);
    S.quiet = true;
    sim_run(3500 * MS);
    cut_all_power();
    S.quiet = false;
    S.pace = 20 * MS;
    node_isolate(a, false);
    S.n[a].sync_cost = SEC;
    node_start(a); /* it is not a member, but it answers */
    node_start(other(a));
    sim_run(5 * SEC);
    finish();
    expect_no_jump();
}

static void
leader_restarts(uint64_t seed)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    run_past_snapshot(a);
    node_damage(a, seed % 3);
    node_start(a);
    expect_write_within(3 * SEC);
    finish();
    expect_no_jump();
}

/* All crash, and only one returns, on an old disk. */
static int
restart_on_old_disk(uint64_t seed, int nodes)
{
    int i;

    cluster_of(seed, nodes);
    i = (int)random_below((uint64_t)nodes);
    run_past_snapshot(i);
    cut_all_power();
    node_set_back(i);
    node_start(i);
    return i;
}

static void
members_stay_silent(uint64_t seed)
{
    restart_on_old_disk(seed, 2 + (int)(seed % 2));
    expect_no_writes(60 * SEC);
    finish();
    expect_no_jump();
}

static void
one_member_stays_silent(uint64_t seed)
{
    int i;

    S.member_wait = seed % 3 == 0 ? CLUSTER_FOREVER : 12 * SEC;
    i = restart_on_old_disk(seed, 3);
    sim_run(random_below(20 * SEC));
    node_start(other(i));
    expect_no_writes(10 * SEC);
    if (S.member_wait == CLUSTER_FOREVER)
        expect_no_writes(120 * SEC);
    else
        expect_write_within(8 * SEC);
    finish();
    if (S.chain.generation != (S.member_wait != CLUSTER_FOREVER))
        sim_fail("the revisions have jumped %lu times", S.chain.generation);
}

/* The others answer, but perhaps only because their volumes are not mounted. */
static void
members_have_new_disks(uint64_t seed)
{
    int i = restart_on_old_disk(seed, 2 + (int)(seed % 2));

    for (int k = 0; k < S.nodes; k++)
        if (k != i)
            node_lose_disk(k);
    expect_no_writes(40 * SEC);
}

static void
members_are_given_up(uint64_t seed)
{
    S.member_wait = seed % 3 == 0 ? CLUSTER_FOREVER : 12 * SEC;
    restart_on_old_disk(seed, 2 + (int)(seed % 2));
    expect_no_writes(20 * SEC);
    give_up_members();
    expect_write_within(30 * SEC);
    finish();
    if (S.chain.generation != 1)
        sim_fail("the revisions have jumped %lu times", S.chain.generation);
}

/* Two logs are most, but both have lost entries. */
static void
two_damaged_disks(uint64_t seed)
{
    cluster_of(seed, 3);
    run_past_snapshot(0);
    cut_all_power();
    for (int i = 0; i < 2; i++) {
        node_damage(i, 3);
        S.n[i].sees_damage = true;
        node_start(i);
    }
    expect_no_writes(40 * SEC);
    finish();
    expect_no_jump();
}

static void
damaged_disk_alone(uint64_t seed)
{
    int i;

    S.member_wait = 12 * SEC;
    cluster_of(seed, 3);
    i = (int)random_below(3);
    run_past_snapshot(i);
    cut_all_power();
    node_damage(i, 1 + random_below(3));
    S.n[i].sees_damage = true;
    node_start(i);
    expect_no_writes(40 * SEC);
    node_start(other(i));
    if (seed % 2 == 0) /* the third stays silent, and the second disk may be old */
        expect_no_writes(40 * SEC);
    finish();
    if (S.lost != 0)
        sim_fail("%lu committed entries were given up", S.lost);
    expect_no_jump();
}

/* A lone winner must not keep the lock from a majority that it cannot reach. */
static void
damaged_disk_apart(uint64_t seed)
{
    cluster_of(seed, 3);
    run_past_snapshot(0);
    cut_all_power();
    node_damage(0, 1);
    S.n[0].sees_damage = true;
    node_isolate(0, true);
    node_start(1);
    node_start(2);
    sim_run(3 * SEC);
    node_start(0);
    expect_write_within(40 * SEC);
    finish();
    if (S.lost != 0)
        sim_fail("%lu committed entries were given up", S.lost);
}

static void
all_disks_damaged(uint64_t seed)
{
    cluster_of(seed, 3);
    run_past_snapshot(0);
    cut_all_power();
    for (int i = 0; i < 3; i++) {
        node_damage(i, 3);
        S.n[i].sees_damage = true;
    }
    finish();
}

/* The winner is not a member yet, so only the lock confirms its term while it joins. */
static void
restart_on_slow_store(uint64_t seed)
{
    uint64_t term;

    cluster_of(seed, 3);
    cut_all_power();
    S.slow_takes = 5500 * MS;
    S.quiet = true; /* a client's read would make it read the lock too */
    for (int i = 0; i < 3; i++)
        node_start(i);
    sim_run(3 * SEC);
    if (S.n[0].c.role + S.n[1].c.role + S.n[2].c.role != CLUSTER_JOINING)
        return; /* no server has won yet */
    term = S.lock.term;
    sim_run(5 * SEC);
    if (S.lock.term != term)
        sim_fail("a winner was deposed while it joined");
    S.quiet = false;
    finish();
}

/* None of them leads. Two that meet must not keep losing the lock to the third. */
static void
restart_apart(uint64_t seed)
{
    cluster_of(seed, 3);
    cut_all_power();
    memset(S.cut, 1, sizeof(S.cut));
    for (int i = 0; i < 3; i++)
        node_start(i);
    expect_no_writes(40 * SEC);
    S.cut[0][1] = S.cut[1][0] = false;
    expect_write_within(45 * SEC);
    finish();
}

/* The clone reaches only the store. Returns the leader. */
static int
start_clone_apart(uint64_t seed, bool is_idle)
{
    int a;

    cluster_of(seed, 3);
    a = leader();
    S.favorite = a;
    node_snapshot(seed % 4 < 2 ? a : (a + 1) % 3);
    sim_run(random_below(2 * SEC));
    S.quiet = is_idle;
    sim_run(4 * SEC); /* an idle leader uploads everything */
    S.slow_chain = is_idle ? 0 : 60 * SEC;
    node_clone(seed % 4 < 2 ? a : (a + 1) % 3);
    node_isolate(3, true);
    return a;
}

/* It never leads, even if the leader cannot read the lock. */
static void
clone_apart(uint64_t seed)
{
    bool is_idle = seed % 2;
    int a = start_clone_apart(seed, is_idle);

    S.n[a].store_out = seed % 3 == 0;
    sim_run(20 * SEC);
    S.n[a].store_out = S.quiet = false;
    S.leaders = 0;
    sim_run(30 * SEC);
    if (leader() == 3 || (!is_idle && S.leaders > 1))
        sim_fail("the clone has cost %lu elections", S.leaders);
    finish();
    expect_no_jump();
}

/* The operator wrongly lets it go on alone. The old leader must then answer nothing. */
static void
clone_is_let_alone(uint64_t seed)
{
    start_clone_apart(seed, seed % 2);
    give_up_members();
    sim_run(25 * SEC);
    S.quiet = false;
    sim_run(30 * SEC);
    if (S.stale != 0)
        sim_fail("%lu responses came from before the jump", S.stale);
    finish();
}

/* The leader hears the clone, and the original can reach the store. */
static void
clone_follows(uint64_t seed)
{
    int a, b;

    S.member_wait = CLUSTER_FOREVER;
    cluster_of(seed, 2);
    a = leader();
    b = other(a);
    S.slow_chain = chance(200) ? 60 * SEC : 0;
    S.n[a].store_out = chance(900);
    S.favorite = a;
    node_snapshot(b);
    node_clone(b);
    S.n[a].meets_clone = S.cut[b][a] = true;
    sim_run(SEC + random_below(3 * SEC));
    node_power_cut(a);
    sim_run(5 * SEC);
    finish();
}

/* The clone wins, and the others follow it. Its original is still named in the lock. */
static void
clone_leads(uint64_t seed)
{
    int a, b;

    S.member_wait = CLUSTER_FOREVER;
    cluster_of(seed, 2);
    a = leader();
    b = other(a);
    S.slow_chain = 60 * SEC;
    node_snapshot(a);
    node_pause(a, 4 * SEC);
    node_isolate(a, true);
    S.n[b].meets_clone = true;
    S.hold = 20 * SEC; /* the swap that names the clone */
    node_clone(a);
    S.favorite = 2;
    sim_run(400 * MS);
    node_power_cut(2);
    node_power_cut(b);
    S.slow_chain = 0;
    sim_run(10 * SEC);
    finish();
}

/* ---- promises that the lock never reaches ---- */

#define FAR_TERMS 10000u

/* The disk has discarded another history, but has kept its promise. */
static void
foreign_promise(uint64_t seed)
{
    int i;

    cluster_of(seed, 2 + (int)(seed % 2));
    i = (int)random_below((uint64_t)S.nodes);
    run_past_snapshot(i);
    S.slow_chain = 0;
    node_set_back(i);
    S.n[i].disk.promise += FAR_TERMS;
    sim_run(random_below(3 * SEC));
    node_start(i);
    sim_run(random_below(5 * SEC));
    finish();
    if (!sim_until(all_members, 30 * SEC) || S.lock.term <= FAR_TERMS)
        sim_fail("the old disk does not become a member");
    expect_no_jump();
}

/*
 * A member of an old lock lacks committed entries.  Only the fence of a later term stops it, so it
 * must not go above that term for a peer that has promised it, but has none of its entries.
 */
static void
old_lock_and_promise(uint64_t seed)
{
    struct cluster_lock old;
    int a, stale, empty;

    S.mode = CLUSTER_WAIT_ALL;
    cluster_of(seed, 5);
    a = leader();
    stale = (a + 1) % 5;
    empty = (a + 2) % 5;
    old = S.lock;
    node_power_cut(empty);
    sim_run(50 * MS);
    node_pause(stale, 20 * SEC);
    node_isolate(stale, true);
    sim_run(3 * SEC);
    node_kill(a);
    S.lock.term += FAR_TERMS; /* as in a repair */
    S.etag = etag_of(&S.lock);
    node_start(a);
    expect_write_within(8 * SEC);
    sim_run(3 * SEC);
    run_past_snapshot(a);
    for (int i = 0; i < S.nodes; i++)
        if (i != stale)
            node_power_cut(i);
    S.slow_chain = 0;
    sim_run(SEC);
    S.n[empty].disk.promise = S.lock.term;
    S.lock = old;
    S.etag = etag_of(&old);
    node_isolate(stale, false);
    node_start(empty);
    expect_no_writes(40 * SEC);
}

const struct scenario BAD_DISK_SCENARIOS[] = {
    {"follower-set-back", follower_set_back},
    {"old-disk-starts-first", old_disk_starts_first},
    {"damaged-disk-wins", damaged_disk_wins},
    {"two-old-disks", two_old_disks},
    {"longer-older-log", longer_older_log},
    {"leader-restarts", leader_restarts},
    {"members-stay-silent", members_stay_silent},
    {"one-member-stays-silent", one_member_stays_silent},
    {"members-have-new-disks", members_have_new_disks},
    {"members-are-given-up", members_are_given_up},
    {"two-damaged-disks", two_damaged_disks},
    {"damaged-disk-alone", damaged_disk_alone},
    {"damaged-disk-apart", damaged_disk_apart},
    {"all-disks-damaged", all_disks_damaged},
    {"restart-on-slow-store", restart_on_slow_store},
    {"restart-apart", restart_apart},
    {"clone-apart", clone_apart},
    {"clone-is-let-alone", clone_is_let_alone},
    {"clone-follows", clone_follows},
    {"clone-leads", clone_leads},
    {"foreign-promise", foreign_promise},
    {"old-lock-and-promise", old_lock_and_promise},
    {NULL, NULL},
};

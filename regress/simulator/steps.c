/*
 * steps.c - the conditions and steps that scenarios are made of.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "scenarios.h"

uint64_t since;
int watched;

/* ---- conditions ---- */

bool
writes_again(void)
{
    return S.last_ack > since;
}

static bool
all_follow(void)
{
    for (int i = 0; i < S.nodes; i++)
        if (!S.n[i].gone && S.n[i].up && S.n[i].applied < S.floor)
            return false;
    return true;
}

int
members(void)
{
    int n = 0;

    for (int i = 0; i < S.nodes; i++)
        n += S.lock.set.inc[i] != 0;
    return n;
}

bool
all_members(void)
{
    int up = 0;

    for (int i = 0; i < S.nodes; i++) {
        up += S.n[i].up && !S.n[i].c.leaving;
        if (S.lock.set.inc[i] != 0 && S.lock.set.inc[i] != S.n[i].c.inc)
            return false;
    }
    return leader() >= 0 && members() == (up > 1 ? up : 0) && !S.n[leader()].c.swap.open;
}

bool
swap_is_held(void)
{
    return S.held >= 0;
}

bool
watched_campaigns(void)
{
    return S.n[watched].c.swap.open;
}

/* A winner waits for logs that no longer exist, and no member has kept running. */
static bool
needs_operator(void)
{
    bool waits = false;
    int disks = 0;

    for (int i = 0; i < S.nodes; i++) {
        if (S.n[i].up && S.lock.set.inc[i] == S.n[i].c.inc)
            return false;
        waits |= S.n[i].up && cluster_lacks_logs(&S.n[i].c);
        disks +=
            !S.n[i].gone && cluster_same_directory(S.lock.set.inc[i], S.n[i].directory);
    }
    return waits && disks > 0 && 2 * disks <= members() && S.lock.epoch == 0;
}

static bool
writes_or_needs_operator(void)
{
    return writes_again() || needs_operator();
}

uint64_t
must_recover(uint64_t limit)
{
    uint64_t took;

    since = S.now;
    if (sim_until(writes_or_needs_operator, limit) && !writes_again()) {
        uint64_t lost = S.lost;

        give_up_members();
        if (sim_until(writes_again, limit + 12 * SEC) && S.lost != lost)
            sim_fail("the survivors have given up entries that they had");
    }
    if (!writes_again())
        sim_fail("no write for %lu s after the faults ended", limit / SEC);
    took = S.last_ack - since;
    S.quiet = true;
    if (!sim_until(all_follow, 30 * SEC))
        sim_fail("a server does not catch up");
    S.quiet = false;
    return took;
}

/* ---- steps ---- */

void
cluster_of(uint64_t seed, int n)
{
    sim_begin(seed, n);
    S.pace = 20 * MS;
    if (!sim_until(all_members, 30 * SEC))
        sim_fail("the servers do not become members");
    sim_run(random_below(2 * SEC));
}

void
expect_write_within(uint64_t limit)
{
    uint64_t took;

    since = S.now + 2 * MS; /* ignore responses in flight */
    if (!sim_until(writes_again, limit))
        sim_fail("no write for %.1f s", (double)limit / 1e6);
    took = S.last_ack - since;
    if (took > S.worst)
        S.worst = took;
    if (S.best == 0 || took < S.best)
        S.best = took;
}

void
expect_no_writes(uint64_t time)
{
    since = S.now + 5 * SEC;
    sim_run(time);
    if (S.last_ack > since)
        sim_fail("a write was acknowledged");
}

/* A large entry is on its way. After 3 s, api/peer gives the connection up. */
void
lose_entries(int from, int to)
{
    S.link[from][to] = (struct link){
        .loses_entries = true, .reconnect = 3 * SEC, .busy_until = S.now + 3 * SEC};
}

void
narrow_links_to(int to, uint64_t entry_cost)
{
    for (int i = 0; i < NODES_MAX; i++)
        if (entry_cost == 0)
            lose_entries(i, to);
        else
            S.link[i][to] = (struct link){.entry_cost = entry_cost};
}

void
finish(void)
{
    heal();
    must_recover(25 * SEC);
}

int
other(int i)
{
    return (i + 1 + (int)random_below((uint64_t)S.nodes - 1)) % S.nodes;
}

/*
 * checker.c - examines every commit, new leader and response.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "world_int.h"

bool
is_before_jump(const struct node *n)
{
    return n->file.generation < S.chain.generation;
}

const struct cluster_voters *
committed_voters(void)
{
    return &S.list[S.committed[S.last_committed].list].voters;
}

void
note_named(struct node *n)
{
    const struct cluster_voters *v = committed_voters();

    if (v->is_open && v->set.inc[n->number] == n->c.inc && n->applied >= v->index &&
        n->c.synced >= n->applied) {
        n->state = DISK_GOOD;
        n->sees_damage = n->c.o.lost_entries = false;
    }
}

void
check_voted_jump(void)
{
    bool has_bad_disk = S.n[S.nodes].number >= 0;

    S.voted_jumps++;
    for (int i = 0; i < S.nodes; i++)
        has_bad_disk |= S.n[i].state == DISK_BEHIND;
    if (has_bad_disk && S.member_wait != CLUSTER_FOREVER)
        longjmp(S.fail, 1);
}

void
check_commit(int i, uint64_t index)
{
    struct node *n = &S.n[i];

    if (index > n->file.last)
        sim_fail("server %d commits %lu, its log ends at %lu", i, index, n->file.last);
    for (uint64_t k = n->applied + 1; k <= index; k++) {
        if (k <= n->file.start || is_before_jump(n))
            continue;
        if (k > S.last_committed) {
            S.committed[k] = n->file.e[k];
            S.committed_by[k] = n->c.term;
            S.last_committed = k;
        } else if (S.committed[k].hash != n->file.e[k].hash) {
            sim_fail("two contents for entry %lu: server %d", k, i);
        }
    }
    if (index > n->applied)
        n->applied = index;
    if (index <= n->c.synced && chance(100))
        n->disk.applied = index;
}

void
check_leader(int i, uint64_t term)
{
    const struct image *f = &S.n[i].file;
    uint64_t k = S.last_committed;

    S.leaders++;
    if (term == S.led_term)
        sim_fail("term %lu has two leaders", term);
    S.led_term = term;
    if (is_before_jump(&S.n[i]))
        return;
    while (k > 0 && S.committed_by[k] >= term)
        k--;
    if (k > f->last || (k >= f->start && f->e[k].hash != S.committed[k].hash))
        sim_fail("leader %d of term %lu lacks the committed entry %lu", i, term, k);
}

/* Whether server k has long been able to answer the winner i. */
static bool
could_answer(int k, int i)
{
    const struct node *n = &S.n[k];
    bool has_twin =
        S.n[S.nodes].number == n->number || S.n[S.nodes].number == S.n[i].number;

    if (S.link[k][i].loses_entries || S.link[k][i].entry_cost != 0 ||
        S.link[i][k].loses_entries || S.link[i][k].entry_cost != 0)
        return false;
    return n->up && n->paused < S.calm_since && !S.cut[i][k] && !S.cut[k][i] && !S.lose &&
           !S.late && !S.store_down && !n->store_in && !n->store_out && !has_twin &&
           !is_before_jump(n) && S.now - S.calm_since > 5 * SEC &&
           cluster_same_directory(S.lock.set.inc[n->number], n->directory);
}

/* Only the operator may give up a committed entry, unless most members' disks are bad. */
static bool
may_lose_entries(int winner)
{
    uint32_t bad = 0;

    for (int i = 0; i < S.nodes; i++)
        bad += S.lock.set.inc[i] != 0 && S.n[i].state == DISK_BEHIND;
    return S.n[winner].c.set.inc[S.n[winner].number] == CLUSTER_GIVEN_UP ||
           (S.member_wait != CLUSTER_FOREVER && 2 * bad > cluster_set_count(&S.lock.set));
}

void
check_jump(int i)
{
    uint64_t k = S.chain.start;

    while (k < S.last_committed && k + 1 < S.chain.last &&
           S.committed[k + 1].hash == S.chain.e[k + 1].hash)
        k++;
    for (int other = 0; other < S.nodes && k < S.last_committed; other++)
        if (other != i && could_answer(other, i) && S.n[other].disk.last > k &&
            S.n[other].disk.e[k + 1].hash == S.committed[k + 1].hash)
            sim_fail("server %d gives up entry %lu, which server %d has", i, k + 1,
                     other);
    if (k < S.last_committed && !may_lose_entries(i))
        sim_fail("server %d gives up entry %lu instead of waiting", i, k + 1);
    if (S.trace)
        printf("%9.3f server %d jumps, and gives up %lu entries\n", S.now / 1e6, i,
               S.last_committed - k);
    S.lost += S.last_committed - k;
    S.last_committed = k;
    if (S.floor > k)
        S.floor = k;
    for (int c = 0; c < CLIENTS; c++)
        if (S.client[c].floor > k)
            S.client[c].floor = k;
}

static void
check_response(struct request *r, uint64_t index, uint64_t hash)
{
    if (is_before_jump(&S.n[r->node])) {
        S.stale++;
        r->open = false;
        return;
    }
    if (index < r->floor || (r->write && index == r->floor))
        sim_fail("%s answered at %lu by server %d; %lu had been seen before it began",
                 r->write ? "write" : "read", index, r->node, r->floor);
    if (index != 0 && S.committed[index].hash != hash)
        sim_fail("%s answered from another history at %lu", r->write ? "write" : "read",
                 index);
    if (index > S.floor)
        S.floor = index;
    r->open = false;
    if (r->write) {
        S.acknowledged++;
        if (S.now - r->began > S.slowest_write)
            S.slowest_write = S.now - r->began;
        if (S.gap_from != 0 && S.now - S.gap_from > S.longest_gap)
            S.longest_gap = S.now - S.gap_from;
        S.gap_from = S.last_ack = S.now;
    } else {
        S.reads++;
    }
}

void
answer_clients(int i)
{
    struct node *n = &S.n[i];

    for (int k = 0; k < CLIENTS; k++) {
        struct request *r = &S.client[k];
        if (!r->open || r->node != i || r->index == 0 || r->index > n->applied)
            continue;
        if (r->write)
            check_response(r, r->index, n->file.e[r->index].hash);
        else
            check_response(r, n->applied, n->file.e[n->applied].hash);
    }
}

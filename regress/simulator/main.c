/*
 * main.c - the simulator's commands and its random runs. README.md has the usage.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "scenarios.h"

static struct {
    uint64_t runs, writes, reads, leaders, faults, jumps, slowest, slowest_seed, total;
} sum;

static double
seconds(void)
{
    struct timespec t;

    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

static void
cut_power_of_some(void)
{
    for (int i = 0; i < S.nodes; i++)
        if (chance(700))
            node_power_cut(i);
}

static void
spoil_disk(int i)
{
    if (!may_spoil_disk(i))
        return;
    if (chance(300)) {
        if (chance(500))
            node_snapshot(i);
        for (int k = 0; k < S.nodes; k++)
            S.n[k].meets_clone = chance(500);
        node_clone(i);
    } else if (chance(500)) {
        node_set_back(i);
    } else {
        node_damage(i, 1 + random_below(chance(500) ? 2 : 50));
    }
    if (chance(500))
        cut_power_of_some();
    if (chance(700))
        node_start(i);
}

static void
disturb_clone(int peer)
{
    switch (random_below(4)) {
    case 0: S.n[peer].meets_clone = !S.n[peer].meets_clone; break;
    case 1: node_isolate(S.nodes, chance(500)); break;
    case 2: node_end_clone(); break;
    default: node_power_cut(S.nodes); node_start(S.nodes);
    }
}

/* What an operator does to the mode and the voters. A fault soon follows. */
static void
reconfigure(int i)
{
    bool wants_votes = chance(600);

    switch (random_below(6)) {
    case 0: S.n[i].needs_lock = chance(300); break;
    case 1: S.n[i].wants_votes = wants_votes; break;
    case 2:
    case 3:
        for (int k = 0; k < NODES_MAX; k++) {
            S.n[k].wants_votes = wants_votes;
            S.n[k].needs_lock = false;
            S.n[k].is_unlisted &= chance(500);
        }
        break;
    default:
        S.n[i].is_unlisted = !S.n[i].is_unlisted && (S.nodes > 3 || chance(300));
        if (S.n[i].is_unlisted)
            node_leave(i);
    }
    if (S.trace)
        printf("%9.3f reconfigured, server %d\n", S.now / 1e6, i);
    sim_run(random_below(400 * MS));
}

/* Some servers get false evidence that this one has died, and it may get the same about them. */
static void
feign_death(int i)
{
    if (S.trace)
        printf("%9.3f server %d seems dead\n", S.now / 1e6, i);
    for (int k = 0; k < S.nodes; k++) {
        if (chance(800))
            node_suspect(k, i);
        if (chance(300))
            node_suspect(i, k);
    }
}

/* Starts a fault, or ends some. */
static void
inject_fault(void)
{
    int i = (int)random_below((uint64_t)S.nodes),
        k = (int)random_below((uint64_t)S.nodes);
    int l = leader();
    uint64_t what = random_below(30);

    if (l >= 0 && l < S.nodes && chance(400))
        i = l;
    S.faults++;
    S.calm_since = S.now;
    if (chance(300))
        node_snapshot(k);
    if (S.trace)
        printf("%9.3f fault %lu, server %d\n", S.now / 1e6, what, i);
    switch (what) {
    case 0: node_crash(i); break;
    case 1: node_power_cut(i); break;
    case 2: cut_power_of_some(); break;
    case 3:
        node_pause(i, 50 * MS + random_below(chance(200) ? 12 * SEC : 3 * SEC));
        break;
    case 4: S.cut[i][k] = true; break;
    case 5: node_isolate(i, true); break;
    case 6: S.n[i].store_out = true; break;
    case 7: S.n[i].store_in = true; break;
    case 8: S.store_down = true; break;
    case 9:
        if (may_lose_disk(i))
            node_lose_disk(i);
        break;
    case 10: S.n[i].sync_cost = chance(500) ? 3 * SEC : 300 * MS; break;
    case 11: node_leave(i); break;
    case 12:
        node_crash(i);
        node_start(i);
        break;
    case 13:
        S.store_lose = (uint32_t)random_below(300);
        S.store_late = (uint32_t)random_below(500);
        S.store_twice = (uint32_t)random_below(300);
        S.store_error = (uint32_t)random_below(200);
        break;
    case 14:
        S.lose = (uint32_t)random_below(100);
        S.twice = (uint32_t)random_below(100);
        S.late = (uint32_t)random_below(100);
        break;
    case 15: memset(S.cut, 0, sizeof(S.cut)); break;
    case 16: S.store_down = S.n[i].store_in = S.n[i].store_out = false; break;
    case 17: heal(); break;
    case 18:
        if (chance(700))
            node_move_leader(i, k);
        else
            node_announce_long_write(i, random_below(5 * SEC));
        break;
    case 19:
        if (chance(500))
            S.n[i].full = !S.n[i].full;
        else
            S.n[i].trouble ^= chance(500) ? TROUBLE_STORE : TROUBLE_KEYS;
        break;
    case 20:
    case 21:
    case 22:
    case 23: spoil_disk(i); break;
    case 24: disturb_clone(k); break;
    case 25: narrow_links_to(k, chance(500) ? 0 : random_below(100 * MS)); break;
    case 26:
        for (int to = 0; to < S.nodes; to++)
            lose_entries(i, to);
        break;
    default: node_start(i);
    }
    if (chance(what == 3 || what == 4 || what == 5 ? 500 : 100))
        feign_death(i);
}

static void
random_run(uint64_t seed)
{
    uint64_t end;

    S.mode = seed % 11 == 0  ? CLUSTER_WAIT_NONE
             : seed % 3 == 0 ? CLUSTER_WAIT_ALL
                             : CLUSTER_WAIT_QUORUM;
    S.member_wait = seed % 5 < 3 ? CLUSTER_FOREVER : seed % 5 == 3 ? 12 * SEC : 3 * SEC;
    S.uses_votes = seed / 4 % 2 == 1;
    if (S.uses_votes)
        sim_begin(seed, seed % 2 ? 3 : 5);
    else
        sim_begin(seed, 2 + (int)(seed % 4 == 0 ? 0 : seed % 4 == 3 ? 3 : 1));
    S.pace = 30 * MS + random_below(300 * MS);
    end = S.now + 10 * SEC + random_below(40 * SEC);
    sim_run(random_below(8 * SEC));
    if (S.uses_votes && seed / 8 % 2 == 1)
        shake_voters();
    while (S.now < end) {
        if (S.uses_votes && chance(100)) /* or there would rarely be a majority */
            heal();
        if (S.uses_votes && chance(300))
            reconfigure((int)random_below((uint64_t)S.nodes));
        inject_fault();
        sim_run(random_below(chance(300) ? 200 * MS : 3 * SEC));
    }
    if (S.uses_votes && chance(700))
        must_commit_without_store();
    heal();
    for (int i = 0; i < S.nodes; i++) /* the lock may name only replicas */
        S.n[i].is_unlisted = false;
    /* Restarted voters would wait for a lost disk for ever, so the operator steps in. */
    for (int i = 0; i < S.nodes && S.uses_votes; i++)
        for (int k = 0; k < S.nodes && S.n[i].directories > 1; k++)
            S.n[k].c.o.member_wait = S.member_wait = 12 * SEC;
    if (S.trace)
        printf("%9.3f healed\n", S.now / 1e6);
    uint64_t took = must_recover(25 * SEC);
    if (took > sum.slowest) {
        sum.slowest = took;
        sum.slowest_seed = seed;
    }
    sum.total += took;
}

static bool
guarded(void (*run)(uint64_t), uint64_t seed)
{
    S.mode = CLUSTER_WAIT_QUORUM;
    S.member_wait = 12 * SEC;
    S.uses_votes = false;
    if (setjmp(S.fail) == 0)
        run(seed);
    else if (S.why[0] != '\0')
        return false;
    sum.runs++;
    sum.writes += S.acknowledged;
    sum.reads += S.reads;
    sum.leaders += S.leaders;
    sum.faults += S.faults;
    sum.jumps += S.chain.generation + S.voted_jumps;
    return true;
}

static void
report(double began)
{
    printf("%lu runs, %lu writes and %lu reads answered, %lu leaders, %lu faults, %lu "
           "jumps, "
           "%.0f s; recovered after %.1f s on average, %.1f s at most (seed %lu)\n",
           sum.runs, sum.writes, sum.reads, sum.leaders, sum.faults, sum.jumps,
           seconds() - began, sum.runs ? (double)sum.total / (double)sum.runs / 1e6 : 0,
           (double)sum.slowest / 1e6, sum.slowest_seed);
}

static int
random_runs(uint64_t first, uint64_t count, double limit)
{
    double began = seconds();

    for (uint64_t s = first; s < first + count && seconds() - began < limit; s++)
        if (!guarded(random_run, s)) {
            printf("seed %lu fails at %.3f s: %s\n", s, S.now / 1e6, S.why);
            report(began);
            return 1;
        }
    report(began);
    return 0;
}

static int
scenarios(const char *only, uint64_t seeds)
{
    int failed = 0;

    for (const struct scenario *s = NULL; (s = scenario_after(s)) != NULL;) {
        uint64_t k = 1;
        if (only && strcmp(only, "all") != 0 && strcmp(only, s->name) != 0)
            continue;
        S.worst = S.best = 0;
        while (k <= seeds && guarded(s->run, k))
            k++;
        if (k <= seeds) {
            printf("FAILED %-22s seed %lu at %.3f s: %s\n", s->name, k, S.now / 1e6,
                   S.why);
            failed++;
        } else if (!S.trace) {
            printf("ok     %-22s %lu seeds", s->name, seeds);
            if (S.worst)
                printf(", %.2f to %.2f s without writes", S.best / 1e6, S.worst / 1e6);
            printf("\n");
        }
    }
    return failed != 0;
}

/* A mutant that only exceeds the simulator's own limits does not count as caught. */
static bool
found(bool ok, uint64_t runs, double began, const char *where, uint64_t seed)
{
    if (ok || strncmp(S.why, "simulator", 9) == 0)
        return false;
    printf("found after %lu runs, %.1f s: %s, seed %lu: %s\n", runs, seconds() - began,
           where, seed, S.why);
    return true;
}

static int
hunt(double limit)
{
    double began = seconds();
    uint64_t runs = 0;

    for (uint64_t k = 1; seconds() - began < limit; k++) {
        for (const struct scenario *s = NULL;
             k % 100 == 1 && (s = scenario_after(s)) != NULL;)
            if (found(guarded(s->run, k), ++runs, began, s->name, k))
                return 0;
        if (found(guarded(random_run, k), ++runs, began, "random", k))
            return 0;
    }
    printf("NOT FOUND in %lu runs, %.0f s\n", runs, limit);
    return 1;
}

int
main(int argc, char **argv)
{
    const char *what = argc > 1 ? argv[1] : "";

    setvbuf(stdout, NULL, _IOLBF, 0);
    if (strcmp(what, "random") == 0 && argc > 3)
        return random_runs(strtoull(argv[2], NULL, 10), strtoull(argv[3], NULL, 10),
                           argc > 4 ? atof(argv[4]) : 1e9);
    if (strcmp(what, "seed") == 0 && argc > 2) {
        S.trace = true;
        return random_runs(strtoull(argv[2], NULL, 10), 1, 1e9);
    }
    if (strcmp(what, "scenarios") == 0)
        return scenarios(argc > 2 ? argv[2] : NULL,
                         argc > 3 ? strtoull(argv[3], NULL, 10) : 20);
    if (strcmp(what, "trace") == 0 && argc > 3) {
        S.trace = true;
        for (const struct scenario *s = NULL; (s = scenario_after(s)) != NULL;)
            if (strcmp(argv[2], s->name) == 0) {
                bool passed = guarded(s->run, strtoull(argv[3], NULL, 10));

                puts(passed ? "ok" : S.why);
                return !passed;
            }
    }
    if (strcmp(what, "hunt") == 0 && argc > 2)
        return hunt(atof(argv[2]));
    fprintf(stderr, "usage: simulator random FIRST COUNT [SECONDS] | seed N | scenarios "
                    "[NAME | all [SEEDS]]"
                    " | trace NAME SEED | hunt SECONDS\n");
    return 2;
}

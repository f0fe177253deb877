/*
 * scenarios.h - the named scenarios.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SCENARIOS_H
#define SCENARIOS_H

#include <stddef.h>

#include "world.h"

struct scenario {
    const char *name;
    void (*run)(uint64_t seed);
};

extern const struct scenario BAD_DISK_SCENARIOS[], MAJORITY_SCENARIOS[], SICK_SCENARIOS[];

/* `n` voters under load. */
void voters_of(uint64_t seed, int n);
/* Ends the faults but for the store and some servers. A majority of voters must commit. */
void must_commit_without_store(void);
/* Changes, restarts and replaces voters, and splits the network as their lists are written. */
void shake_voters(void);

/* Returns the first scenario for NULL, and NULL after the last one. */
const struct scenario *scenario_after(const struct scenario *s);

/* steps.c */
extern uint64_t since; /* writes_again() waits for a write after this time */
extern int watched;    /* the server that a condition is about */

/* Requires a write within `limit`, and that all servers catch up. Returns the delay. */
uint64_t must_recover(uint64_t limit);

bool writes_again(void);
int members(void);
bool all_members(void);
bool swap_is_held(void);
bool watched_campaigns(void);
/* `n` servers, all of them members, under load. */
void cluster_of(uint64_t seed, int n);
/* Measures the time until the next write, and fails after `limit`. */
void expect_write_within(uint64_t limit);
void expect_no_writes(uint64_t time);
void lose_entries(int from, int to);
/* Each entry for server `to` takes that long. 0: entries are lost. */
void narrow_links_to(int to, uint64_t entry_cost);
void finish(void);
int other(int i);

#endif

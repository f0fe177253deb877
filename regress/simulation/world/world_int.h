/*
 * world_int.h - what the main program and the files of this folder share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_WORLD_INT_H
#define SIMULATION_WORLD_INT_H

#include "world/world.h"

/* What the command line fixes.  The seed chooses whatever is 0 or NULL. */
struct wishes {
    unsigned servers, rate;
    bool guests, fleet, majority, standby, promise, outside, offline;
    unsigned losses;  /* the percentage of the seeds whose bucket loses objects */
    const char *only; /* names of faults and operations, between commas */
};

extern struct wishes wishes;

/* --- settings.c ---------------------------------------------------------------------- */

/* Fills `world`, and makes its servers. */
void settings_choose(void);
/* Gives a new machine what every server needs. */
void settings_prepare(struct machine *m);
/* The words after `t4`, up to a NULL. */
const char *const *settings_command(const struct server *s);
/* The variables of every process. */
char *const *settings_environment(void);

/* --- commands.c ---------------------------------------------------------------------- */

/* The words must stay valid while it runs. */
struct sim_process *t4_spawn(struct machine *m, const char *const *words);

/* --- faults.c ------------------------------------------------------------------------ */

/* Draws whether this seed has that fault or operation, unless the command line decides. */
bool is_chosen(const char *name, unsigned percent);
/* Does the command line ask for a loss in the bucket? */
bool faults_name_losses(void);
void faults_before_start(void);
/* Returns when world.chaos_ns has passed, and the last fault and operation have ended. */
void faults_run(void);
/* Waits until all servers serve, with the same --elections. */
void faults_settle(void);
/* Cripples a minority for as long as the others need to serve again. */
void faults_cripple_minority(void);
/* The same for voters whose bucket is down, with cold starts and lost disks. */
void faults_outlast_bucket(void);
/* Is that a fault or an operation? */
bool faults_know(const char *name);

/* --- lasting_faults.c ---------------------------------------------------------------- */

/* Returns what the fault does, in words.  NULL: none fits this seed. */
const char *lasting_fault_begin(void);

/* --- process_faults.c ---------------------------------------------------------------- */

void clock_spoil(struct machine *m);

/* --- network_faults.c ---------------------------------------------------------------- */

enum cut_way { CUT_IN = 1, CUT_OUT = 2, CUT_BOTH = 3 };

/* Cuts a server off from the other servers whose bits are set in `others`; -1 undoes it. */
void network_cut(const struct server *s, unsigned others, enum cut_way way, int change);
/* The same between the servers whose bits are set in `group` and all others. */
void network_split(unsigned group, int change);

#endif

/*
 * kernel_int.h - what the kernel's files and the main program share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_KERNEL_INT_H
#define SIMULATION_KERNEL_INT_H

#include <errno.h>
#include <setjmp.h>
#include <stdio.h>
#include <time.h>

#include "os/kernel.h"

/* --- trace.c ------------------------------------------------------------------------- */

#define COUNTS_MOST 512

/* What a run leaves for the process that forked it.  Both map it. */
struct outcome {
    uint64_t hash, ns;
    bool has_passed;
    char check[64], text[2048]; /* of a failure */
    struct count {
        const char *name;
        uint64_t n;
    } counts[COUNTS_MOST];
};

/* `timeline` may be NULL. */
void run_begin(uint64_t seed, struct outcome *outcome, FILE *timeline);
_Noreturn void run_pass(void);
/* Adds to the entry with that name, or makes one. */
void counts_add(struct count counts[COUNTS_MOST], const char *name, uint64_t n);

/* --- scheduler.c --------------------------------------------------------------------- */

struct timer {
    void (*fire)(struct timer *t);
    size_t place; /* in the heap, from 1; 0: it is not set */
};

/* Also moves a timer that is set. */
void event_set(struct timer *t, uint64_t when);
void event_cancel(struct timer *t);

struct sim_task {
    unsigned id;
    char name[16];
    struct sim_process *process;
    struct sim_task *sibling; /* the next one of the process */
    void *(*fn)(void *arg);
    void *arg;
    bool has_ended;
    struct waiters joiners;

    struct waiters *waits_in; /* it is in no list while it runs */
    struct sim_task *previous, *next;
    struct timer timeout;
    bool has_timed_out;

    char *stack;
    void *locals; /* its thread-local variables, while another task runs */
    bool has_begun;
    sigjmp_buf context;
};

extern struct sim_task *current_task; /* NULL in timers */

/* Draws how eagerly tasks are switched, and runs them until the run passes or fails. */
_Noreturn void scheduler_run(void);
struct sim_task *sim_task_new(struct sim_process *p, const char *name,
                              void *(*fn)(void *), void *arg);
/* If it is the current one, call sim_task_leave() next. */
void sim_task_end(struct sim_task *t);
_Noreturn void sim_task_leave(void);
/* Lets the scheduler choose. */
void sim_task_pause(void);
/* Reading a clock takes a moment, so that no two readings are equal. */
void time_pass(uint64_t ns);

/* --- clock.c ------------------------------------------------------------------------- */

void clock_boot(struct machine *m);
/* The true time at which the current machine has counted this much more. */
uint64_t clock_after(uint64_t ns);
/* The same for a reading of one of its clocks. */
uint64_t clock_at(clockid_t clock, const struct timespec *when);

/* --- process.c ----------------------------------------------------------------------- */

/* NULL: no machine has this address, which is in host order. */
struct machine *machine_at(uint32_t address);
/* Gives t4's few global variables the values that this process has left. */
void process_enter(struct sim_process *p);

/* --- descriptors.c, poll.c, sockets.c ------------------------------------------------ */

/* Opens the standard three, and closes all. */
void descriptors_begin(struct sim_process *p);
void descriptors_end(struct sim_process *p);
/* Sends the C library's stdout and stderr to the current process. */
void descriptors_take_streams(void);
/* These POLL* events may have come. */
void poll_notify(struct descriptor *d, unsigned events);
/* Before it is closed. */
void poll_forget(struct descriptor *d);
/* Its sockets are gone, and their peers do not hear of it. */
void sockets_vanish(const struct machine *m);

/* --- messages.c ---------------------------------------------------------------------- */

/* All seeds append to this file.  False: it cannot be opened. */
bool messages_open(const char *path);
void messages_see_line(const char *line);

/* --- stand_ins.c --------------------------------------------------------------------- */

/* Puts a file for each plugin into this folder, so that t4 finds it. */
#define PLUGIN_DIR "/plugins"
void plugins_install(struct machine *m);

#endif

/*
 * kernel.h - the simulated operating system: time, chance, threads, processes, descriptors.
 *
 * One real thread runs everything.  A simulated thread, a task, runs until it locks, waits
 * or does I/O.  So the simulator's own code needs no locks.  Computing takes no time.
 *
 * A function named sys_NAME replaces the C library's NAME in all of t4's code, because the
 * build renames the references.  It has the same contract, including errno.
 *
 * Nothing here may depend on addresses, real time or the real machine.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_KERNEL_H
#define SIMULATION_KERNEL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>
#include <sys/uio.h>

#include "base/buffer.h"
#include "base/units.h"

/* Declares and begins the definition of a replacement. */
#define SYS(type, name, ...)                                                             \
    type sys_##name(__VA_ARGS__);                                                        \
    type sys_##name(__VA_ARGS__)

/* --- chance -------------------------------------------------------------------------- */

/*
 * C leaves the order of arguments and operands open, and compilers differ.  So draw at most
 * once in a statement, unless &&, || or ?: orders the draws.
 */
uint64_t sim_below(uint64_t n);
uint64_t sim_between(uint64_t low, uint64_t high); /* both included */
bool sim_percent(unsigned percent);
#define SIM_PICK(type, ...)                                                              \
    (((type[]){__VA_ARGS__})[sim_below(sizeof((type[]){__VA_ARGS__}) / sizeof(type))])
void sim_random_bytes(void *out, size_t n);

/* --- the trace ----------------------------------------------------------------------- */

/* A line of the timeline, after the time and the current machine.  It enters the hash. */
void sim_note(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* The same for frequent lines, such as requests.  Use it only if sim_is_verbose. */
void sim_detail(const char *format, ...) __attribute__((format(printf, 1, 2)));
extern bool sim_is_verbose;
/* Mixes a number into the hash. */
void sim_mix(uint64_t value);
/* Ends the run.  `check` is a word or two with hyphens, such as "stale-read". */
_Noreturn void sim_fail(const char *check, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Counts an event for the summary of all seeds.  `name` is a literal. */
void sim_count(const char *name);

/* --- time and tasks ------------------------------------------------------------------ */

#define SIM_NEVER UINT64_MAX

/* True time, in nanoseconds since the run began.  Machines have their own clocks. */
uint64_t sim_now(void);
/* Calls fn at that time, outside any task.  It must not wait. */
void sim_at(uint64_t when, void (*fn)(void *arg), void *arg);

struct sim_task;
struct sim_process;

/* Tasks that wait for something.  Start with zeros. */
struct waiters {
    struct sim_task *first, *last;
};

/* Starts a task in the current task's process. */
void sim_start(const char *name, void (*fn)(void *arg), void *arg);
/*
 * Lets other tasks run, perhaps.  A fault may freeze or kill the process here and in the
 * next two.  A killed task never returns, so shared state must be whole at each of them.
 */
void sim_yield(void);
void sim_sleep(uint64_t ns);
/* False: the deadline, in true time, came first. */
bool sim_wait(struct waiters *w, uint64_t deadline);
void sim_wake_one(struct waiters *w);
void sim_wake_all(struct waiters *w);

/* --- machines and processes ---------------------------------------------------------- */

#define SIM_MACHINES 16

struct disk;

struct machine {
    unsigned index;
    uint32_t address; /* in host order */
    char name[16], ip[16];
    struct disk *disk;
    int64_t wall_offset_ns;
    bool is_off; /* from a power failure to its next process */
    /* The rest is private to the kernel. */
    struct sim_process *processes;
    char boot_id[40];
    int32_t drift_ppm;
    uint64_t changed_at, boot_then, wall_then;
};

/* It has an empty disk. */
struct machine *machine_new(const char *name);
uint64_t machine_boot_ns(const struct machine *m);
uint64_t machine_wall_ns(const struct machine *m);
/* Gives it an address that no machine has had.  No process may be running on it. */
void machine_renumber(struct machine *m);
/* Ends its processes without a word to their peers, and loses what is not synced. */
void machine_lose_power(struct machine *m);
/* From now on, its clocks run faster by this many millionths. */
void machine_set_drift(struct machine *m, int32_t ppm);

#define SIM_DESCRIPTORS 1024

enum sim_resource { SIM_THREAD, SIM_DESCRIPTOR, SIM_MEMORY, SIM_RESOURCES };

struct sim_process {
    struct machine *machine;
    int pid;
    bool is_frozen, has_ended;
    int exit_status;      /* 128 and the number, after a signal */
    struct buffer output; /* its standard output and error, and its log */
    struct waiters ended;
    /* Sees each line of the output, in the task that wrote it.  May be NULL. */
    void (*on_line)(void *arg, const char *line);
    void *on_line_arg;
    unsigned refusals[SIM_RESOURCES]; /* of a thousand requests for each, so many fail */
    bool maps_damage;                 /* see sim_expect_faults() */
    /* The rest is private to the kernel. */
    struct descriptor *descriptors[SIM_DESCRIPTORS];
    struct sim_process *next; /* on its machine */
    struct sim_task *tasks;
    struct waiters parked; /* could run, if the process were not frozen */
    struct mapping *mappings;
    struct signals *signals;
    size_t line_start; /* in output */
    uint64_t steps_left;
    int step_signal;
    bool has_signal_due;
};

struct sim_process *sim_spawn(struct machine *m, int (*main)(void *arg), void *arg);
/* Of the current task; NULL outside tasks. */
struct sim_process *sim_self(void);
/*
 * Sends SIGKILL, SIGSTOP, SIGCONT or SIGTERM.  A process that ends closes its descriptors.
 * If it is the caller's own process, this does not return.
 */
void sim_signal(struct sim_process *p, int number);
/* Sends SIGKILL or SIGSTOP at the nth lock, wait or I/O of that process.  0 cancels it. */
void sim_signal_at_step(struct sim_process *p, uint64_t n, int number);
/* It has mapped a damaged file.  From now on, a memory fault in it ends only that process. */
void sim_expect_faults(struct sim_process *p);
/* Draws whether the current process is refused one now, and then sets errno. */
bool sim_refuses(enum sim_resource what);
/* False: it still runs at the deadline. */
bool sim_wait_for_end(struct sim_process *p, uint64_t deadline);

/* --- descriptors --------------------------------------------------------------------- */

/* The first member of an open file, socket or the like. */
struct descriptor {
    const struct descriptor_kind *kind;
    int flags; /* of open() and F_SETFL */
    /* descriptor_add() sets the rest. */
    uint64_t serial; /* unique; the inode of what is not a file */
    unsigned references;
    struct interest *interests; /* who polls it */
};

/* Results are those of the system calls, but an error is -errno.  NULL: it is invalid. */
struct descriptor_kind {
    /* Frees it.  It must not wait, and it also runs when the process is killed. */
    void (*close)(struct descriptor *d, struct sim_process *owner);
    ssize_t (*read)(struct descriptor *d, void *data, size_t n);
    ssize_t (*write)(struct descriptor *d, const struct iovec *parts, int n_parts);
    /* All commands except those for descriptor and status flags. */
    int (*fcntl)(struct descriptor *d, int command, void *arg);
    /* For mmap().  The memory stays valid until the process ends; munmap() ignores it. */
    int (*map)(struct descriptor *d, size_t length, off_t offset, void **out);
    /* The POLL* bits that are set now. */
    unsigned (*events)(struct descriptor *d);
};

/* Returns the lowest free number in the current process. */
int descriptor_add(struct descriptor *d);
/* NULL, with EBADF: that number is not open, or it is of another kind (unless NULL). */
struct descriptor *descriptor_get(int fd, const struct descriptor_kind *kind);
/* Turns -errno into -1 and errno. */
ssize_t sys_result(ssize_t result);

int sys_close(int fd);
ssize_t sys_read(int fd, void *data, size_t n);
ssize_t sys_write(int fd, const void *data, size_t n);

#endif

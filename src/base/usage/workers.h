/*
 * workers.h - a small pool of threads for work that takes long or blocks.
 *
 * Threads start when jobs need them, and end when they have been idle for a while.  They have
 * the log sink of the thread that created the pool.  If the system refuses a thread, jobs wait.
 *
 * Accounts share the threads' time fairly (queue.h).  A job cannot be interrupted, so a pool
 * may also have spare threads.  They serve only accounts that have few jobs running.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef USAGE_WORKERS_H
#define USAGE_WORKERS_H

#include <stdint.h>

#include "base/usage/queue.h"

struct workers;
struct usage_refusal;

/*
 * Embed it in the object to work on.  It belongs to the pool from submit until run()
 * begins.
 */
struct job {
    void (*run)(struct job *job);
    bool has_waited; /* for run(): all regular threads were taken when it came */
    bool is_charged;
    struct fair_item item;
};

struct workers_options {
    const char *name;
    uint32_t threads; /* one account can have all of these */
    /* At most `threads`.  Unless it is 0, there is one more for privileged accounts. */
    uint32_t spare;
    /* Two of enum usage_pool: for the jobs that wait, and for their time.  -1: none. */
    int waiting, time;
};

/* A pool of up to n threads called `name`, for the server's own jobs. */
struct workers *workers_new(const char *name, uint32_t n);
struct workers *workers_new_shared(const struct workers_options *o);
/* Waits until no job is queued or running.  The pool stays usable. */
void workers_drain(struct workers *w);
/* Runs the queued jobs, then joins the threads and frees the pool. */
void workers_free(struct workers *w);

/* Any thread may call these, and they never block.  An account's jobs start in order. */
void workers_submit(struct workers *w, struct job *job);
/* For jobs whose number has a limit elsewhere. */
void workers_submit_for(struct workers *w, struct job *job,
                        struct usage_account *account);
/* For brief jobs that must not wait behind the account's others.  They may use any thread. */
void workers_submit_express(struct workers *w, struct job *job,
                            struct usage_account *account);
/* Charges a place in the queue.  Returns NULL, or why the job was refused. */
const struct usage_refusal *workers_offer(struct workers *w, struct job *job,
                                          struct usage_account *account);

/*
 * Calls fn(arg, i) for each i below n, on up to `threads` threads at once, and waits for all.  Use
 * it for independent requests to a store, which mostly wait.  The calls begin in order, and work
 * for the caller's account.  The caller is one of the threads, so a shortage only makes it slower.
 */
void workers_each(const char *name, uint32_t threads, size_t n,
                  void (*fn)(void *arg, size_t i), void *arg);

/* For whom the calling thread works, or NULL. */
struct usage_account *workers_account(void);

#endif

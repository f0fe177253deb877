/*
 * timer.h - one thread keeps the time for all databases of the process.
 *
 * It calls the functions that are due together, inside one batch of defer.h, each with the log
 * sink of the thread that initialized its timer.  They must be brief.  Work that blocks belongs
 * on a thread of lazy.h.  The thread runs while any timer exists, and sleeps until one is due.
 *
 * Any thread may call these.  The lock behind them is a leaf.  Time is CLOCK_MONOTONIC.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_TIMER_H
#define ENV_TIMER_H

#include <stddef.h>
#include <stdint.h>

struct log_sink;

/* Embed it in what it serves.  All of it is private. */
struct timer {
    void (*fire)(struct timer *t);
    struct timers *timers;
    const struct log_sink *sink;
    uint64_t due_ns; /* UINT64_MAX: not set */
    size_t position; /* in the heap, if it is set and not firing */
    bool is_firing, is_stopped, ticks;
};

uint64_t timer_now_ns(void);

/* Calls of `fire` never overlap. */
void timer_init(struct timer *t, void (*fire)(struct timer *t));
/* Makes it fire once, after `ns` at the latest.  If it is set for an earlier time, that stays. */
void timer_set(struct timer *t, uint64_t ns);
/*
 * The same, at the next multiple of the period, so that the ticks of all databases fall
 * together.  Such a function may take its database's locks: if it is stuck for a tenth of a
 * second, another thread takes over the other timers.
 */
void timer_set_tick(struct timer *t, uint64_t period_ns);
/* Waits for a running call.  Afterwards, setting the timer has no effect. */
void timer_stop(struct timer *t);
/* Stops it, too.  Does nothing to a timer that is all zeros. */
void timer_destroy(struct timer *t);

#endif

/*
 * threads.c - POSIX threads, on tasks.
 *
 * Zeros are a free mutex and an empty condition here, as they are in the C library.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <pthread.h>
#include <sched.h>
#include <string.h>

#include "base/assert.h"
#include "os/kernel_int.h"

#define SPURIOUS_ONE_IN 500

struct __attribute__((may_alias)) sim_mutex {
    bool is_held;
    struct waiters waiters;
};

struct __attribute__((may_alias)) sim_condition {
    struct waiters waiters;
    clockid_t clock;
};

_Static_assert(sizeof(struct sim_mutex) <= sizeof(pthread_mutex_t), "it takes its place");
_Static_assert(sizeof(struct sim_condition) <= sizeof(pthread_cond_t), "the same");

/* --- threads ------------------------------------------------------------------------- */

SYS(int, pthread_create, pthread_t *out, const pthread_attr_t *attributes,
    void *(*fn)(void *), void *arg)
{
    (void)attributes;
    if (sim_refuses(SIM_THREAD))
        return errno;
    *out = (pthread_t)sim_task_new(sim_self(), "thread", fn, arg);
    sim_yield();
    return 0;
}

SYS(int, pthread_join, pthread_t thread, void **result)
{
    struct sim_task *t = (struct sim_task *)thread;

    CHECK(result == NULL);
    while (!t->has_ended)
        sim_wait(&t->joiners, SIM_NEVER);
    return 0;
}

SYS(int, pthread_detach, pthread_t thread)
{
    (void)thread;
    return 0;
}

SYS(pthread_t, pthread_self, void)
{
    return current_task != NULL ? (pthread_t)current_task : 1;
}

SYS(pid_t, gettid, void)
{
    return (pid_t)current_task->id;
}

SYS(int, pthread_setname_np, pthread_t thread, const char *name)
{
    struct sim_task *t = (struct sim_task *)thread;

    snprintf(t->name, sizeof t->name, "%s", name);
    return 0;
}

SYS(int, sched_yield, void)
{
    sim_sleep(10000); /* the caller spins, and what it waits for may take time */
    return 0;
}

/* --- mutexes ------------------------------------------------------------------------- */

static void
take(struct sim_mutex *m)
{
    while (m->is_held)
        sim_wait(&m->waiters, SIM_NEVER);
    m->is_held = true;
}

static void
give(struct sim_mutex *m)
{
    CHECK(m->is_held);
    m->is_held = false;
    sim_wake_one(&m->waiters);
}

SYS(int, pthread_mutex_init, pthread_mutex_t *m, const pthread_mutexattr_t *attributes)
{
    (void)attributes;
    memset(m, 0, sizeof *m);
    return 0;
}

SYS(int, pthread_mutex_destroy, pthread_mutex_t *m)
{
    CHECK(((struct sim_mutex *)m)->waiters.first == NULL);
    return 0;
}

SYS(int, pthread_mutex_lock, pthread_mutex_t *m)
{
    sim_yield();
    take((struct sim_mutex *)m);
    return 0;
}

SYS(int, pthread_mutex_trylock, pthread_mutex_t *m)
{
    sim_yield();
    if (((struct sim_mutex *)m)->is_held)
        return EBUSY;
    take((struct sim_mutex *)m);
    return 0;
}

SYS(int, pthread_mutex_unlock, pthread_mutex_t *m)
{
    give((struct sim_mutex *)m);
    sim_yield();
    return 0;
}

/* --- conditions ---------------------------------------------------------------------- */

SYS(int, pthread_cond_init, pthread_cond_t *c, const pthread_condattr_t *attributes)
{
    memset(c, 0, sizeof *c);
    if (attributes != NULL)
        pthread_condattr_getclock(attributes, &((struct sim_condition *)c)->clock);
    return 0;
}

SYS(int, pthread_cond_destroy, pthread_cond_t *c)
{
    CHECK(((struct sim_condition *)c)->waiters.first == NULL);
    return 0;
}

static int
wait_until(pthread_cond_t *c, pthread_mutex_t *m, uint64_t deadline)
{
    bool was_woken = true;

    give((struct sim_mutex *)m);
    if (sim_below(SPURIOUS_ONE_IN) == 0)
        sim_task_pause();
    else
        was_woken = sim_wait(&((struct sim_condition *)c)->waiters, deadline);
    take((struct sim_mutex *)m);
    return was_woken ? 0 : ETIMEDOUT;
}

SYS(int, pthread_cond_wait, pthread_cond_t *c, pthread_mutex_t *m)
{
    return wait_until(c, m, SIM_NEVER);
}

SYS(int, pthread_cond_timedwait, pthread_cond_t *c, pthread_mutex_t *m,
    const struct timespec *until)
{
    return wait_until(c, m, clock_at(((struct sim_condition *)c)->clock, until));
}

SYS(int, pthread_cond_clockwait, pthread_cond_t *c, pthread_mutex_t *m, clockid_t clock,
    const struct timespec *until)
{
    return wait_until(c, m, clock_at(clock, until));
}

SYS(int, pthread_cond_signal, pthread_cond_t *c)
{
    sim_wake_one(&((struct sim_condition *)c)->waiters);
    sim_yield();
    return 0;
}

SYS(int, pthread_cond_broadcast, pthread_cond_t *c)
{
    sim_wake_all(&((struct sim_condition *)c)->waiters);
    sim_yield();
    return 0;
}

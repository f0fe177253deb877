/*
 * ending.c - keeps our threads out of libraries while exit() takes them apart.  See
 * ending.h.
 *
 * A thread that enters first counts itself, then checks whether the process ends.  exit()
 * first sets that mark, then reads the count.  So at least one of them sees the other.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/ending.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define WAIT_MS 1000

static _Atomic unsigned inside;
static _Atomic bool ends;
static _Atomic pid_t watched; /* the process whose threads are counted */
static pthread_t ending;      /* [const after ends] */

static void
at_exit(void)
{
    struct timespec ms = {.tv_nsec = 1000000};

    if (atomic_load(&watched) != getpid())
        return; /* a forked child: it does not have our threads */
    ending = pthread_self();
    atomic_store(&ends, true);
    for (int i = 0; i < WAIT_MS && atomic_load(&inside) > 0; i++)
        nanosleep(&ms, NULL);
}

void
ending_watch(void)
{
    pid_t before = atomic_exchange(&watched, getpid());

    if (before == 0)
        atexit(at_exit);
    else if (before != getpid())
        atomic_store(&inside, 0);
}

void
ending_hold(void)
{
    atomic_fetch_add(&inside, 1);
    if (!atomic_load(&ends))
        return;
    atomic_fetch_sub(&inside, 1);
    while (true)
        pause();
}

void
ending_release(void)
{
    atomic_fetch_sub(&inside, 1);
}

bool
ending_is_here(void)
{
    return atomic_load(&ends) && pthread_equal(ending, pthread_self());
}

void
ending_now(int status)
{
#ifdef __SANITIZE_THREAD__
    /* Its _exit() reports each finished thread that was not joined as a leak. */
    syscall(SYS_exit_group, status);
#endif
    _exit(status);
}

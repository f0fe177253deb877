/*
 * pace.c - see pace.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/pace.h"

#include <sched.h>
#include <sys/syscall.h>
#include <unistd.h>

/* Linux's default lies between these, depending on the number of CPUs. */
#define SHORT_SLICE_NS 500000u
#define LONG_SLICE_NS 3000000u
#define BATCHES 64u      /* per decision */
#define BUSY_REQUESTS 3u /* per batch */

static _Thread_local bool is_set;

/* Keeps the policy and priority that the operator has set.  A refusal does no harm. */
static void
set_slice(uint64_t ns)
{
    struct { /* the kernel's struct sched_attr, which glibc 2.36 lacks */
        uint32_t size, policy;
        uint64_t flags;
        int32_t nice;
        uint32_t priority;
        uint64_t runtime, deadline, period;
    } a = {0};

    if (syscall(SYS_sched_getattr, 0, &a, sizeof a, 0) != 0 || a.policy != SCHED_OTHER)
        return;
    a.runtime = ns;
    is_set = syscall(SYS_sched_setattr, 0, &a, 0) == 0 && ns != 0;
}

void
pace_note(struct pace *p, uint32_t requests)
{
    uint64_t ns;

    p->requests += requests;
    if (++p->batches < BATCHES && p->slice_ns != 0)
        return;
    ns = p->requests >= BUSY_REQUESTS * p->batches ? LONG_SLICE_NS : SHORT_SLICE_NS;
    if (ns != p->slice_ns)
        set_slice(ns);
    *p = (struct pace){.slice_ns = ns};
}

bool
pace_is_set(void)
{
    return is_set;
}

void
pace_reset(void)
{
    set_slice(0);
}

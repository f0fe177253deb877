/*
 * defer.c - see defer.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/defer.h"

#include <time.h>

#include "base/assert.h"

/* Work that has already run counts too, so work that defers more work comes to an end. */
#define BATCH_MAX 16

static _Thread_local struct {
    struct deferred *work[BATCH_MAX];
    uint32_t next, n, depth;
    uint32_t suspended; /* the length of the batch that the thread has stepped out of */
    uint64_t slack_ns;
    struct deputy *deputy;
} batch;

void
defer_begin(void)
{
    batch.depth++;
}

void
defer_end(void)
{
    ASSERT(batch.depth > 0);
    if (batch.depth == 1) {
        while (batch.next < batch.n) {
            struct deferred *d = batch.work[batch.next++];

            d->run(d);
            atomic_fetch_sub(&d->n_pending, 1);
        }
        batch.next = batch.n = batch.suspended;
    }
    batch.depth--;
}

bool
defer(struct deferred *d)
{
    for (uint32_t i = batch.next; i < batch.n; i++)
        if (batch.work[i] == d)
            return true;
    if (batch.depth == 0 || batch.n == BATCH_MAX)
        return false;
    atomic_fetch_add(&d->n_pending, 1);
    batch.work[batch.n++] = d;
    return true;
}

void
deferred_wait(struct deferred *d)
{
    ASSERT(batch.depth == 0); /* it might wait for itself */
    while (atomic_load(&d->n_pending) > 0)
        nanosleep(&(struct timespec){.tv_nsec = 100000}, NULL);
}

void
defer_report_slack(uint64_t ns)
{
    batch.slack_ns = ns;
}

uint64_t
defer_take_slack(void)
{
    uint64_t ns = batch.slack_ns;

    batch.slack_ns = 0;
    return ns;
}

void
defer_set_deputy(struct deputy *d)
{
    batch.deputy = d;
}

bool
defer_step_out(void)
{
    ASSERT(batch.depth == 1 && batch.next > 0);
    if (batch.deputy == NULL || batch.suspended > 0 || batch.next < batch.n ||
        !batch.deputy->take_over(batch.deputy))
        return false;
    batch.suspended = batch.n;
    batch.depth = 0;
    return true;
}

void
defer_step_in(void)
{
    ASSERT(batch.depth == 0 && batch.suspended > 0);
    batch.suspended = 0;
    batch.depth = 1;
    batch.deputy->hand_back(batch.deputy);
}

/*
 * pause.h - lets a thread wait for a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef ENV_PAUSE_H
#define ENV_PAUSE_H

#include "base/env/thread.h"

/* Nothing ends it early, so keep it short. */
static inline void
thread_pause(uint64_t ns)
{
    struct condition never;
    struct mutex lock;

    mutex_init(&lock);
    condition_init(&never);
    mutex_lock(&lock);
    condition_wait_for(&never, &lock, ns);
    mutex_unlock(&lock);
    condition_destroy(&never);
    mutex_destroy(&lock);
}

#endif

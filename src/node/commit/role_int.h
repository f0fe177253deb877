/*
 * role_int.h - the commit role: the exclusive right to evaluate requests.
 *
 * Any thread may hold the role. Taking it is the only way to get a struct evaluation, so
 * a function without one cannot touch the role's state.
 *
 * Lock order: the role, then any lock of a part. Callbacks may run within the role, and
 * may submit again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_ROLE_INT_H
#define NODE_ROLE_INT_H

#include "base/env/thread.h"

struct evaluation;

struct role {
    struct mutex lock;
    struct evaluation *evaluation;
};

static inline struct evaluation *
role_take(struct role *r)
{
    mutex_lock(&r->lock);
    return r->evaluation;
}

/* Returns NULL if the role is taken. */
static inline struct evaluation *
role_try(struct role *r)
{
    return mutex_try_lock(&r->lock) ? r->evaluation : NULL;
}

static inline void
role_leave(struct role *r)
{
    mutex_unlock(&r->lock);
}

/* Does the calling thread have it?  Only for ASSERT. */
static inline bool
role_is_held(const struct role *r)
{
    return mutex_is_held(&r->lock);
}

#endif

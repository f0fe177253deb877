/*
 * parent_watch_int.h - the thread that regularly looks at the parent of an outside branch.
 *
 * It looks once after the start, and only goes on if there is a parent.  A leader also mends what
 * it finds: it puts `inherits` back, and saves the files that the parent has released.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_PARENT_WATCH_INT_H
#define NODE_PARENT_WATCH_INT_H

#include "node/core/core_int.h"
#include "node/parent_watch.h"

struct parent_watch {
    struct core *core;
    struct object_store *store;      /* belongs to the self-test, which cancels it */
    void (*suspect_loss)(void *arg); /* makes the scrub look now */
    void *arg;
    struct lazy_thread thread;
    uint64_t pause_ns; /* [thread] after a failure; it grows */
    bool is_saved;     /* [thread] */

    struct mutex lock;
    uint64_t n_looks, shown_look; /* [lock] the last that has begun, and that is shown */
    struct parent_report shown;   /* [lock] */
    uint64_t warned_until_ms;     /* [lock] the expiry that the log has warned of */
};

/* Set the first four members before. */
void parent_watch_init(struct parent_watch *w);
void parent_watch_begin(struct parent_watch *w);
/* Looks at once if there is a parent, on the caller's thread.  Returns the fate. */
enum parent_fate parent_watch_refresh(struct parent_watch *w);
void parent_watch_stop(struct parent_watch *w);
void parent_watch_free(struct parent_watch *w);

#endif

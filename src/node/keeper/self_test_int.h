/*
 * self_test_int.h - the thread that runs the test of self_test.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_SELF_TEST_INT_H
#define NODE_SELF_TEST_INT_H

#include "format/scrub_record.h"
#include "node/core/core_int.h"
#include "node/keeper/parent_watch_int.h"
#include "node/self_test.h"

struct self_test {
    struct core *core;
    void (*suspect_loss)(void *arg); /* only the scrub confirms and repairs one */
    void *arg;
    struct object_store *store; /* a view with its own object_cancel(); NULL: no test */
    struct lazy_thread thread;
    struct timer delay;
    struct parent_watch parent;
    _Atomic uint64_t n_runs; /* that have begun */
    _Atomic bool is_at_disk; /* the store has passed, and the disk has not */

    /* [thread] The oldest and the largest file of this run, which lifecycle rules hit first. */
    uint8_t run[HASH_BYTES];
    char file[2][SCRUB_KEY_BYTES];

    struct mutex lock;
    struct condition ended;
    uint64_t judged_run; /* [lock] the last that has passed, or has failed again */
    /*
     * [lock] When the next pass is late; 0: nobody has begun the test.  It is by the timers'
     * clock, because no test can run while the machine is suspended.
     */
    uint64_t overdue_ns;
    uint64_t guests_run,
        guests_wait_until_ns; /* [lock] the last that a guest has asked for */
    unsigned n_failures;      /* [lock] in a row */
    struct error failure;     /* [lock] the last */
    char peer[256];           /* [lock] see node_self_test_note_peer() */
};

/* Set the first three members before. */
void self_test_init(struct self_test *t);
void self_test_stop(struct self_test *t);
void self_test_free(struct self_test *t);

/* Creates and deletes a scratch object of this server.  Each thread gives its name another suffix. */
[[nodiscard]] t4_status self_test_write(const struct core *c, struct object_store *store,
                                        const char *suffix, struct object_policy policy,
                                        struct error *error);

#endif

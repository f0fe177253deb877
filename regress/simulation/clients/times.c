/*
 * times.c - history lasts for its retention, and a clock that is set right is followed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "clients/clients.h"

/* sql-like-docs/guide/cluster.md has both. */
#define TOLERANCE_NS MINUTE
#define FOLLOWED_AFTER_NS (11 * MINUTE)

struct timed_write {
    uint64_t began;
    int64_t revision;
};

static struct buffer timed_writes;

uint64_t
clock_skew(void)
{
    return 2 * (sim_now() / 1000000 * world.drift_ppm) + MILLISECOND;
}

void
times_see_write(const struct call *c, int64_t revision)
{
    buffer_append(&timed_writes, &(struct timed_write){c->began, revision},
                  sizeof(struct timed_write));
}

void
times_forget(void)
{
    buffer_clear(&timed_writes);
}

bool
check_retention(void)
{
    T4__V1__WindowRequest q = T4__V1__WINDOW_REQUEST__INIT;
    struct call c = {.server = client_server(), .patience_ns = 10 * SECOND};
    /* The built-in store also gives up history to stay within its share of the disk. */
    const T4__V1__Report *a = world.has_bucket ? ask(&c, "Branch/Window", &q) : NULL;
    const struct timed_write *w = (const void *)timed_writes.data;

    for (size_t i = 0;
         a != NULL && world.keeper == NULL && i < timed_writes.len / sizeof *w; i++)
        if (w[i].revision < a->before->revision && revision_was_kept(w[i].revision) &&
            sim_now() + clock_skew() < w[i].began + world.history_retention_ns)
            sim_fail("short-history",
                     "%s begins at revision %" PRId64 ", but %" PRId64 " is only %" PRIu64
                     " ms old",
                     c.name, a->before->revision, w[i].revision,
                     (sim_now() - w[i].began) / MILLISECOND);
    return a != NULL;
}

/* The time that a new write gets, or 0. */
static uint64_t
time_of_write(void)
{
    T4__V1__WindowRequest q = T4__V1__WINDOW_REQUEST__INIT;
    struct server *s = server_any();
    const T4__V1__Report *a;

    if (put(&(struct call){.server = s}, "/time", 0, 0) == 0)
        return 0;
    a = ask(&(struct call){.server = s, .patience_ns = MINUTE}, "Branch/Window", &q);
    return a != NULL ? (uint64_t)a->at->time_ms * MILLISECOND : 0;
}

/* Times never decrease, so they may still be ahead. */
void
times_check_end(void)
{
    uint64_t deadline = sim_now() + FOLLOWED_AFTER_NS;

    check_retention();
    if (trouble_during(TROUBLE_CLOCK, 0, sim_now()) == 0)
        return;
    clocks_correct();
    for (;; nap(5000, 5000)) {
        uint64_t right = machine_wall_ns(world.operator), got = time_of_write();

        if (got + TOLERANCE_NS + clock_skew() >= right)
            break;
        if (sim_now() > deadline)
            sim_fail("wrong-time",
                     "all clocks are right, but a write is stamped %" PRIu64 " s early",
                     (right - got) / SECOND);
    }
    check_retention();
}

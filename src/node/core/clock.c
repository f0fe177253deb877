/*
 * clock.c - compares the wall clock with the boot clock, the store's clock and the log.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/clock.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/units.h"

#define EVEN_MS 1000 /* a smaller change of the offset is not worth the lock */
/* A larger step does more harm if it is wrong, so it must last longer: 10 s for each hour. */
#define WAIT_PART 360
#define WAIT_MIN_MS 10000
#define WAIT_MAX_MS 600000

struct times {
    int64_t boot, wall, store; /* store 0: unknown */
};

static bool
agree(int64_t a, int64_t b)
{
    return llabs(a - b) <= CLOCK_TOLERANCE_MS;
}

void
server_clock_init(struct server_clock *c, struct env *env, struct object_store *store)
{
    *c = (struct server_clock){.env = env, .store = store};
    c->offset = (int64_t)env_wall_ms(c->env) - (int64_t)(env_now_ns(env) / MILLISECOND);
    mutex_init(&c->lock);
}

void
server_clock_free(struct server_clock *c)
{
    mutex_destroy(&c->lock);
}

/* How long a step must last.  The store cannot forbid it: its clock may be the wrong one. */
static int64_t
wait_ms(const struct server_clock *c, struct times t)
{
    int64_t ms = llabs(c->step_offset - c->offset) / WAIT_PART;

    if (t.store != 0)
        return agree(t.wall, t.store) ? WAIT_MIN_MS : WAIT_MAX_MS;
    return ms < WAIT_MIN_MS ? WAIT_MIN_MS : ms < WAIT_MAX_MS ? ms : WAIT_MAX_MS;
}

/* Reads the clocks, and decides which offset to follow. */
static struct times
update(struct server_clock *c)
{
    struct times t = {(int64_t)(env_now_ns(c->env) / MILLISECOND),
                      (int64_t)env_wall_ms(c->env), object_time_ms(c->store)};
    int64_t offset = t.wall - t.boot;

    ASSERT(mutex_is_held(&c->lock));
    /* Only the store can show a step that came before our start. */
    if (t.store != 0 && !c->has_seen_store &&
        t.boot + c->offset > t.store + CLOCK_TOLERANCE_MS)
        c->offset = t.store - t.boot;
    c->has_seen_store |= t.store != 0;
    if (!agree(offset, c->offset)) {
        if (!c->has_step || !agree(offset, c->step_offset)) {
            c->step_offset = offset;
            c->step_boot_ms = t.boot;
            c->has_step = true;
        }
        if (t.boot - c->step_boot_ms < wait_ms(c, t))
            return t;
        c->wrong_until_ms = t.wall;
    } else if (c->has_step && c->step_offset < c->offset) { /* entries fell behind */
        c->wrong_until_ms = t.wall;
    }
    c->offset = offset;
    c->has_step = false;
    return t;
}

uint64_t
server_clock_now_ms(struct server_clock *c, uint64_t boot_ns)
{
    int64_t now = (int64_t)env_wall_ms(c->env);
    struct times t;

    if (!c->has_step &&
        llabs(now - (int64_t)(boot_ns / MILLISECOND) - c->offset) < EVEN_MS)
        return (uint64_t)now;
    mutex_lock(&c->lock);
    t = update(c);
    now = t.boot + c->offset;
    mutex_unlock(&c->lock);
    return (uint64_t)(now < t.wall ? now
                                   : t.wall); /* only too early can be made up for */
}

static void
describe(struct clock_view *v, enum clock_problem problem, int64_t ahead_ms,
         const char *other, const char *remedy)
{
    v->problem = problem;
    v->difference_ms = llabs(ahead_ms);
    v->remedy = remedy;
    snprintf(v->why, sizeof v->why, "the clock is %" PRId64 " s %s %s",
             (v->difference_ms + 500) / 1000, ahead_ms > 0 ? "ahead of" : "behind",
             other);
}

void
server_clock_look(struct server_clock *c, uint64_t newest_ms, struct clock_view *out)
{
    struct times t;

    *out = (struct clock_view){.remedy = ""};
    mutex_lock(&c->lock);
    t = update(c);
    if (t.store != 0 && !agree(t.wall, t.store)) {
        describe(out, CLOCK_UNLIKE_STORE, t.wall - t.store, "the object store's",
                 "correct the clock that is wrong, and run NTP on both");
    } else if (c->has_step) {
        describe(out, CLOCK_STEPPED, t.wall - t.boot - c->offset,
                 "the time that it kept before it jumped",
                 "if it is wrong now, correct it; if it is right, the server follows it "
                 "within 10 minutes");
    } else if ((int64_t)newest_ms > t.wall + CLOCK_TOLERANCE_MS) {
        describe(out, CLOCK_BEHIND_LOG, t.wall - (int64_t)newest_ms,
                 "the time of the newest write",
                 "check the clock of every server; if one was ahead and is right now, "
                 "this ends by itself within twice that time");
    }
    out->wrong_until_ms = c->wrong_until_ms;
    mutex_unlock(&c->lock);
}

bool
clock_warning(const struct clock_view *v, int64_t time_ms, bool is_of_server,
              char text[CLOCK_WARNING_BYTES])
{
    if (v->problem == CLOCKS_AGREE && time_ms >= v->wrong_until_ms)
        return false;
    snprintf(
        text, CLOCK_WARNING_BYTES,
        "a time may select the wrong revision: %s%s; find the write with t4 log, and "
        "name its revision instead",
        is_of_server ? "on the server, " : "",
        v->problem != CLOCKS_AGREE ? v->why : "the clock has been corrected since then");
    return true;
}

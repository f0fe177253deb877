/*
 * compactor.c - the rules of automatic compaction. See compactor.h; keeper.c applies
 * them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/compactor.h"

#include "base/assert.h"
#include "base/memory.h"
#include "base/units.h"

#define SAMPLES 10u /* per interval() */
#define REVISION_INTERVAL (5 * MINUTE)
#define AGES_PER_PERIOD 512u /* that outlast a sleep */

/* The time between compactions. */
static uint64_t
interval(const struct compactor *c)
{
    return c->period_ns < HOUR ? c->period_ns : HOUR;
}

/* The time between checks. */
static uint64_t
pause(const struct compactor *c)
{
    uint64_t ns = interval(c) / SAMPLES;

    if (c->mode == COMPACTOR_REVISION)
        return REVISION_INTERVAL;
    return ns > 0 ? ns : 1;
}

/* Adds a sample, dropping the oldest once the ring covers a whole period. */
static void
add_sample(struct compactor *c, int64_t revision)
{
    if (c->samples == c->capacity) {
        c->first = (c->first + 1) % c->capacity;
        c->samples--;
    }
    c->sample[(c->first + c->samples++) % c->capacity] = revision;
}

void
compactor_init(struct compactor *c, enum compactor_mode mode, uint64_t retention,
               uint64_t now_ns, int64_t revision)
{
    *c = (struct compactor){.mode = retention > 0 ? mode : COMPACTOR_OFF,
                            .success_ns = now_ns};
    if (c->mode == COMPACTOR_REVISION)
        c->keep = (int64_t)retention;
    if (c->mode == COMPACTOR_PERIODIC) {
        c->period_ns = retention;
        c->capacity = (uint32_t)(c->period_ns / pause(c)) + 1;
        c->sample = mem_alloc(c->capacity * sizeof *c->sample);
        add_sample(c, revision);
    }
    c->due_ns = now_ns + pause(c);
}

void
compactor_free(struct compactor *c)
{
    mem_free(c->sample);
    mem_free(c->earlier.at);
    *c = (struct compactor){.mode = COMPACTOR_OFF};
}

static uint64_t
earlier_age_ms(const struct compactor *c, size_t i, uint64_t now_ns)
{
    uint64_t now_ms = now_ns / MILLISECOND, then_ms = c->earlier.as_of.boot_ms;

    return c->earlier.at[i].ms + (now_ms > then_ms ? now_ms - then_ms : 0);
}

/* The revision that is due without the ring, or 0. */
static int64_t
overdue_revision(const struct compactor *c, uint64_t now_ns, int64_t revision)
{
    int64_t to = c->mode == COMPACTOR_REVISION ? revision - c->keep : 0;

    for (size_t i = 0; c->mode == COMPACTOR_PERIODIC && i < c->earlier.n; i++)
        if (c->earlier.at[i].id <= (uint64_t)revision &&
            earlier_age_ms(c, i, now_ns) > c->period_ns / MILLISECOND)
            to = (int64_t)c->earlier.at[i].id;
    return to > c->done_to ? to : 0;
}

int64_t
compactor_tick(struct compactor *c, uint64_t now_ns, int64_t revision, bool leading)
{
    int64_t to;

    if (c->is_overdue && leading) {
        c->is_overdue = false;
        /* A store that was set back may remember revisions that are yet to be written. */
        while (c->earlier.n > 0 &&
               c->earlier.at[c->earlier.n - 1].id > (uint64_t)revision)
            c->earlier.n--;
        return overdue_revision(c, now_ns, revision);
    }
    if (c->mode == COMPACTOR_OFF || now_ns < c->due_ns)
        return 0;
    c->due_ns = now_ns + pause(c);
    if (c->mode == COMPACTOR_REVISION) {
        to = revision - c->keep;
        return leading && to > 0 && to != c->done_to ? to : 0;
    }
    to = c->sample[c->first];
    add_sample(c, revision);
    if (!leading || to == c->done_to ||
        now_ns - c->success_ns < (c->once ? interval(c) : c->period_ns))
        return leading && !c->once ? overdue_revision(c, now_ns, revision) : 0;
    c->once = true;
    return to;
}

void
compactor_done(struct compactor *c, uint64_t now_ns, int64_t revision)
{
    c->done_to = revision;
    if (c->once) /* until then, it tells when the ring began */
        c->success_ns = now_ns;
}

/* Leaving a sample out only delays a compaction.  The newest one always stays. */
static void
append_age(const struct compactor *c, struct age_list *l, int64_t compacted, struct age a)
{
    uint64_t period_ms = c->period_ns / MILLISECOND;

    if ((int64_t)a.id <= compacted || (l->n > 0 && a.id <= l->at[l->n - 1].id))
        return;
    if (a.ms > period_ms)
        l->n = 0;
    if (l->n >= 2 && l->at[l->n - 2].ms <= a.ms + period_ms / AGES_PER_PERIOD)
        l->n--;
    l->at[l->n++] = a;
}

struct age_list
compactor_ages(const struct compactor *c, uint64_t now_ns, int64_t revision,
               int64_t compacted)
{
    struct age_list l = {.as_of.boot_ms = now_ns / MILLISECOND};

    if (c->mode != COMPACTOR_PERIODIC)
        return l;
    l.at = mem_alloc((c->earlier.n + c->samples + 1) * sizeof *l.at);
    for (size_t i = 0; i < c->earlier.n; i++)
        append_age(c, &l, compacted,
                   (struct age){c->earlier.at[i].id, earlier_age_ms(c, i, now_ns)});
    for (uint32_t i = 0; i < c->samples; i++) {
        uint64_t taken_ns = c->due_ns - (c->samples - i) * pause(c); /* at the latest */

        ASSERT(taken_ns <= now_ns);
        append_age(c, &l, compacted,
                   (struct age){(uint64_t)c->sample[(c->first + i) % c->capacity],
                                (now_ns - taken_ns) / MILLISECOND});
    }
    append_age(c, &l, compacted, (struct age){(uint64_t)revision, 0});
    return l;
}

int64_t
compactor_resume(struct compactor *c, struct age_list ages, uint64_t now_ns,
                 int64_t revision, int64_t compacted)
{
    mem_free(c->earlier.at);
    c->earlier = ages;
    c->is_overdue = c->mode != COMPACTOR_OFF;
    c->done_to = compacted > 0 ? compacted : 0;
    return overdue_revision(c, now_ns, revision);
}

/*
 * trace.c - chance, the timeline, its hash, and the end of a run.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/assert.h"
#include "base/crc32c.h"
#include "os/kernel_int.h"

bool sim_is_verbose;

static uint64_t state;
static struct outcome *outcome;
static FILE *timeline;

/* Present only in a build with --enable-coverage. */
extern void __gcov_dump(void) __attribute__((weak));

/* --- chance -------------------------------------------------------------------------- */

/* SplitMix64. */
static uint64_t
draw(void)
{
    uint64_t z = state += UINT64_C(0x9e3779b97f4a7c15);

    z = (z ^ z >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
    z = (z ^ z >> 27) * UINT64_C(0x94d049bb133111eb);
    return z ^ z >> 31;
}

uint64_t
sim_below(uint64_t n)
{
    CHECK(n > 0);
    return (uint64_t)((unsigned __int128)draw() * n >> 64);
}

uint64_t
sim_between(uint64_t low, uint64_t high)
{
    return low + sim_below(high - low + 1);
}

bool
sim_percent(unsigned percent)
{
    return sim_below(100) < percent;
}

void
sim_random_bytes(void *out, size_t n)
{
    for (size_t at = 0; at < n; at += 8) {
        uint64_t bits = draw();

        memcpy((char *)out + at, &bits, n - at < 8 ? n - at : 8);
    }
}

/* --- the timeline -------------------------------------------------------------------- */

void
run_begin(uint64_t seed, struct outcome *into, FILE *lines)
{
    state = seed;
    state = draw(); /* or the next seed would draw nearly the same sequence */
    outcome = into;
    timeline = lines;
}

void
sim_mix(uint64_t value)
{
    uint64_t h = (outcome->hash ^ value) * UINT64_C(0x9e3779b97f4a7c15);

    outcome->hash = h ^ h >> 32;
}

static void
print(const char *text)
{
    const struct sim_process *p = sim_self();

    if (timeline != NULL)
        fprintf(timeline, "%4" PRIu64 ".%06" PRIu64 " %-8s %s\n", sim_now() / SECOND,
                sim_now() % SECOND / 1000, p != NULL ? p->machine->name : "-", text);
}

void
sim_note(const char *format, ...)
{
    char text[4200];
    va_list args;

    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    sim_mix(crc32c(0, text, strlen(text)));
    print(text);
}

void
sim_detail(const char *format, ...)
{
    char text[4200];
    va_list args;

    if (!sim_is_verbose)
        return;
    va_start(args, format);
    vsnprintf(text, sizeof text, format, args);
    va_end(args);
    print(text);
}

/* --- the outcome --------------------------------------------------------------------- */

void
counts_add(struct count counts[COUNTS_MOST], const char *name, uint64_t n)
{
    struct count *c = counts;

    while (c->name != NULL && c->name != name && strcmp(c->name, name) != 0)
        c++;
    CHECK(c < counts + COUNTS_MOST - 1);
    *c = (struct count){name, c->n + n};
}

void
sim_count(const char *name)
{
    counts_add(outcome->counts, name, 1);
}

/* Handlers of exit() would wait for threads that never run again. */
static _Noreturn void
leave(void)
{
    outcome->ns = sim_now();
    if (timeline != NULL)
        fflush(timeline);
    if (__gcov_dump != NULL)
        __gcov_dump();
    _exit(0);
}

void
run_pass(void)
{
    outcome->has_passed = true;
    leave();
}

void
sim_fail(const char *check, const char *format, ...)
{
    va_list args;

    snprintf(outcome->check, sizeof outcome->check, "%s", check);
    va_start(args, format);
    vsnprintf(outcome->text, sizeof outcome->text, format, args);
    va_end(args);
    leave();
}

/*
 * clock.c - each machine's clocks, and sleeping.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <unistd.h>

#include "os/kernel_int.h"

#define EPOCH_NS (UINT64_C(1800000000) * SECOND) /* 2027-01-15, when every run begins */
#define READ_NS 30u
#define SLACK_NS 50000u /* Linux ends every wait this much later */
#define TICK_NS (4 * MILLISECOND)
#define MILLION 1000000
#define FOREVER_NS (UINT64_C(10000000) * SECOND)

static uint64_t
counted(const struct machine *m)
{
    int64_t ns = (int64_t)(sim_now() - m->changed_at);

    return (uint64_t)(ns + ns * m->drift_ppm / MILLION);
}

uint64_t
machine_boot_ns(const struct machine *m)
{
    return m->boot_then + counted(m);
}

uint64_t
machine_wall_ns(const struct machine *m)
{
    return EPOCH_NS + m->wall_then + counted(m) + (uint64_t)m->wall_offset_ns;
}

void
machine_set_drift(struct machine *m, int32_t ppm)
{
    m->boot_then += counted(m);
    m->wall_then += counted(m);
    m->changed_at = sim_now();
    m->drift_ppm = ppm;
}

/* A short uptime finds code that subtracts a period from the clock. */
void
clock_boot(struct machine *m)
{
    static unsigned n_boots;

    sprintf(m->boot_id, "%08x-0000-4000-8000-000000000000\n", ++n_boots);
    machine_set_drift(m, m->drift_ppm);
    m->boot_then = sim_between(SECOND, sim_percent(50) ? 10 * SECOND : 1000000 * SECOND);
}

static uint64_t
read_clock(clockid_t clock)
{
    const struct sim_process *p = sim_self();

    if (p == NULL) /* a library's constructor asks */
        return EPOCH_NS;
    time_pass(READ_NS);
    switch (clock) {
    case CLOCK_REALTIME:
    case CLOCK_REALTIME_COARSE: return machine_wall_ns(p->machine);
    case CLOCK_MONOTONIC_COARSE: return machine_boot_ns(p->machine) / TICK_NS * TICK_NS;
    case CLOCK_THREAD_CPUTIME_ID:
    case CLOCK_PROCESS_CPUTIME_ID: return MILLISECOND; /* computing takes no time */
    default: return machine_boot_ns(p->machine);
    }
}

static uint64_t
ns_of(const struct timespec *t)
{
    return (uint64_t)t->tv_sec * SECOND + (uint64_t)t->tv_nsec;
}

uint64_t
clock_after(uint64_t ns)
{
    int32_t ppm = sim_self()->machine->drift_ppm;

    if (ns >= FOREVER_NS)
        return SIM_NEVER;
    if (ppm != 0)
        ns = (uint64_t)((unsigned __int128)ns * MILLION / (uint64_t)(MILLION + ppm));
    return sim_now() + ns + SLACK_NS;
}

uint64_t
clock_at(clockid_t clock, const struct timespec *when)
{
    uint64_t now = read_clock(clock);

    if ((uint64_t)when->tv_sec >= UINT64_MAX / SECOND)
        return SIM_NEVER;
    return clock_after(ns_of(when) > now ? ns_of(when) - now : 0);
}

SYS(int, clock_gettime, clockid_t clock, struct timespec *out)
{
    uint64_t ns = read_clock(clock);

    *out = (struct timespec){(time_t)(ns / SECOND), (long)(ns % SECOND)};
    return 0;
}

SYS(int, timespec_get, struct timespec *out, int base)
{
    sys_clock_gettime(CLOCK_REALTIME, out);
    return base;
}

SYS(time_t, time, time_t *out)
{
    time_t now = (time_t)(read_clock(CLOCK_REALTIME) / SECOND);

    if (out != NULL)
        *out = now;
    return now;
}

SYS(struct tm *, localtime_r, const time_t *when, struct tm *out)
{
    return gmtime_r(when, out);
}

SYS(int, nanosleep, const struct timespec *how_long, struct timespec *left)
{
    (void)left;
    sim_wait(NULL, clock_after(ns_of(how_long)));
    return 0;
}

SYS(unsigned, sleep, unsigned seconds)
{
    sim_wait(NULL, clock_after(seconds * SECOND));
    return 0;
}

/*
 * process_faults.c - servers that crash, stop, freeze or lack resources, and wrong clocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>

#include "world/world_int.h"

static void
sleep_up_to(uint64_t ms)
{
    sim_sleep(sim_below(ms * MILLISECOND));
}

/* Returns NULL if the victim is taken or down. */
static struct server *
take_victim(void)
{
    struct server *s = server_victim();

    return server_runs(s) && server_take(s) ? s : NULL;
}

/* A timer nearly always finds a server idle.  Counting its steps finds it at work. */
static void
signal_at_work(struct server *s, int signal)
{
    struct sim_process *p = s->process;
    uint64_t most = SIM_PICK(uint64_t, 300, 3000, 30000);

    sim_signal_at_step(p, sim_between(1, most), signal);
    for (int i = 0; i < 100 && p->steps_left > 0 && !p->has_ended; i++)
        sim_sleep(50 * MILLISECOND);
    sim_signal_at_step(p, 0, 0);
    sim_signal(p, signal);
}

/* The kernel still writes what the process left, unless the power fails too. */
static void
crash(struct server *s)
{
    s->may_exit = true;
    if (sim_percent(50)) {
        signal_at_work(s, SIGKILL);
    } else {
        signal_at_work(s, SIGSTOP);
        server_lose_power(s);
    }
}

static void
restart(struct server *s)
{
    sleep_up_to(SIM_PICK(uint64_t, 100, 2000, 2000, 9000, 30000));
    server_start(s);
    if (sim_percent(20)) { /* again, while it recovers */
        crash(s);
        sleep_up_to(1000);
        server_start(s);
    }
    s->is_busy = false;
}

static bool
crash_one(void)
{
    struct server *s = take_victim();

    if (s == NULL)
        return false;
    crash(s);
    restart(s);
    return true;
}

static bool
stop_one(void)
{
    struct server *s = take_victim();

    if (s == NULL)
        return false;
    if (sim_percent(20)) { /* the stop does not get to its end */
        s->may_exit = true;
        sim_note("%s gets SIGTERM", s->name);
        sim_signal(s->process, SIGTERM);
        crash(s);
    } else {
        server_end(s, SIGTERM);
    }
    restart(s);
    return true;
}

/* As a pod does. */
static bool
change_address(void)
{
    struct server *s = world.is_cluster ? take_victim() : NULL;

    if (s == NULL)
        return false;
    if (sim_percent(50))
        server_end(s, SIGTERM);
    else
        crash(s);
    machine_renumber(s->machine);
    sim_note("%s gets the address %s", s->name, s->machine->ip);
    restart(s);
    return true;
}

static void
restart_in_task(void *server)
{
    restart(server);
}

static void
stop_in_task(void *server)
{
    server_end(server, SIGTERM);
    restart(server);
}

static bool
end_all(void)
{
    enum { KILL, POWER, STOP } how = sim_below(3);
    struct server *taken[SERVERS_MOST];
    unsigned n = 0;

    for (unsigned i = 0; i < world.n_servers; i++)
        if (server_runs(world.servers[i]) && server_take(world.servers[i]))
            taken[n++] = world.servers[i];
    for (unsigned i = 0; i < n; i++) {
        if (how == KILL)
            server_end(taken[i], SIGKILL);
        else if (how == POWER)
            server_lose_power(taken[i]);
        sim_start("restart", how == STOP ? stop_in_task : restart_in_task, taken[i]);
    }
    for (unsigned i = 0; i < n; i++)
        while (taken[i]->is_busy)
            sim_sleep(SECOND / 2);
    return n > 0;
}

static bool
freeze_repeatedly(unsigned times, uint64_t most_ms)
{
    struct server *s = take_victim();

    if (s == NULL)
        return false;
    for (unsigned i = 0; i < times; i++) {
        struct sim_process *p = s->process;

        trouble_begin(TROUBLE_SILENCE);
        signal_at_work(s, SIGSTOP);
        sim_note("%s is frozen", s->name);
        sleep_up_to(most_ms);
        sim_note("%s goes on", s->name);
        sim_signal(p, SIGCONT);
        trouble_end(TROUBLE_SILENCE);
    }
    s->is_busy = false;
    return true;
}

static bool
freeze(void)
{
    return freeze_repeatedly(1, SIM_PICK(uint64_t, 1500, 3000, 9000, 30000));
}

/* Mostly too short for a failover. */
static bool
stutter(void)
{
    return freeze_repeatedly(10, 400);
}

/* A server that is still starting may give up, but one that has been ready must go on. */
static bool
run_short_of(enum sim_resource what, const char *name, unsigned per_thousand)
{
    struct server *s = take_victim();
    struct sim_process *p;

    if (s == NULL)
        return false;
    p = s->process;
    s->may_exit = strstr((const char *)p->output.data, " INFO ready ") == NULL;
    sim_note("%s is refused %u of 1000 %s", s->name, per_thousand, name);
    trouble_begin(TROUBLE_SILENCE);
    p->refusals[what] = per_thousand;
    sleep_up_to(SIM_PICK(uint64_t, 500, 3000, 10000));
    p->refusals[what] = 0;
    sim_note("%s gets %s again", s->name, name);
    if (s->may_exit) {
        server_end(s, SIGKILL);
        server_start(s);
    }
    trouble_end(TROUBLE_SILENCE);
    s->is_busy = false;
    return true;
}

static bool
no_threads(void)
{
    return run_short_of(SIM_THREAD, "threads", SIM_PICK(unsigned, 200, 1000));
}

static bool
no_descriptors(void)
{
    return run_short_of(SIM_DESCRIPTOR, "descriptors", SIM_PICK(unsigned, 30, 200, 1000));
}

static bool
no_memory(void)
{
    return run_short_of(SIM_MEMORY, "allocations", SIM_PICK(unsigned, 2, 20, 200, 1000));
}

const struct action process_faults[] = {
    {"crash", 6, crash_one},       {"term", 3, stop_one},
    {"all", 1, end_all},           {"new-address", 1, change_address},
    {"freeze", 4, freeze},         {"stutter", 2, stutter},
    {"no-threads", 2, no_threads}, {"no-descriptors", 2, no_descriptors},
    {"no-memory", 2, no_memory},   {NULL, 0, NULL}};

/* --- clocks -------------------------------------------------------------------------- */

static void
set_clock(struct machine *m, int64_t offset_ns)
{
    const int64_t far = 60 * (int64_t)SECOND;
    int64_t lowest = 0, highest = 0;

    if (offset_ns != 0)
        trouble_begin(TROUBLE_CLOCK);
    if (m->wall_offset_ns != 0)
        trouble_end(TROUBLE_CLOCK);
    m->wall_offset_ns = offset_ns;
    if (world.clock_ahead_until == SIM_NEVER)
        world.clock_ahead_until = sim_now();
    /* A correct clock is ahead too, if an earlier leader's was behind (I8). */
    for (unsigned i = 0; i < world.n_servers; i++) {
        int64_t offset = world.servers[i]->machine->wall_offset_ns;

        lowest = offset < lowest ? offset : lowest;
        highest = offset > highest ? offset : highest;
    }
    if (highest - lowest > far)
        world.clock_ahead_until = SIM_NEVER;
}

void
clocks_correct(void)
{
    for (unsigned i = 0; i < world.n_servers; i++)
        set_clock(world.servers[i]->machine, 0);
}

void
clock_spoil(struct machine *m)
{
    int64_t most = SIM_PICK(int64_t, 1, 60, 3600, 7200, 400 * 86400) * (int64_t)SECOND;

    set_clock(m, (int64_t)sim_below(2 * (uint64_t)most) - most);
    sim_note("%s's wall clock is off by %" PRId64 " ms", m->name,
             m->wall_offset_ns / 1000000);
}

static bool
correct_clock_later(struct machine *m)
{
    sleep_up_to(10000);
    if (sim_percent(70)) {
        sim_note("%s's wall clock is right again", m->name);
        set_clock(m, 0);
    }
    return true;
}

static bool
jump_clock(void)
{
    struct machine *m = server_victim()->machine;

    clock_spoil(m);
    return correct_clock_later(m);
}

/* A running server sees a jump.  One that starts has no earlier reading to compare with. */
static bool
start_with_wrong_clock(void)
{
    struct server *s = take_victim();

    if (s == NULL)
        return false;
    if (sim_percent(30))
        server_end(s, SIGTERM);
    else
        crash(s);
    clock_spoil(s->machine);
    restart(s);
    return correct_clock_later(s->machine);
}

const struct action clock_faults[] = {{"clock", 2, jump_clock},
                                      {"clock-at-start", 2, start_with_wrong_clock},
                                      {NULL, 0, NULL}};

/*
 * store_faults.c - a bucket that is slow, throttled, down, hung or flaky, or lists too little.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <signal.h>

#include "world/storage.h"

void
storage_begin(void)
{
    store_settings.neighbor = world.operator;
    store_settings.latency_ns = SIM_PICK(uint64_t, 2, 10, 10, 40, 120) * MILLISECOND;
    store_settings.tags_by_content = sim_percent(50);
    store_settings.one_write_a_second = sim_percent(15);
    world.store_latency_ns =
        store_settings.latency_ns + (store_settings.one_write_a_second ? SECOND : 0);
    world.disk_latency_ns = 6 * MILLISECOND; /* see disk_new() */
}

/* --- for a while -------------------------------------------------------------------- */

/* It affects one server or all, and some keys or all. */
static bool
run_fault(const char *what, struct store_fault f)
{
    if (!world.has_bucket)
        return false;
    if (sim_percent(50))
        f.machine = server_victim()->machine;
    if (sim_percent(40))
        f.part = SIM_PICK(const char *, "manifest", "leader-lock", "servers", "wal/",
                          "sst/", "checkpoint/");
    sim_note("the bucket %s for %s, for keys with \"%s\"", what,
             f.machine != NULL ? f.machine->name : "all", f.part != NULL ? f.part : "");
    store_add_fault(&f);
    sim_sleep(sim_between(SECOND / 2, SIM_PICK(uint64_t, 3, 6, 6, 30) * SECOND));
    store_remove_fault(&f);
    sim_note("the bucket no longer %s", what);
    return true;
}

static bool
store_outage(void)
{
    return run_fault("fails", (struct store_fault){.failed = 100});
}

static bool
hung_store(void)
{
    return run_fault("hangs", (struct store_fault){.hangs = true});
}

/* Voters serve meanwhile, so the other faults meet a cluster that works without a bucket. */
static bool
long_outage(void)
{
    struct store_fault f = {.hangs = sim_percent(50), .failed = 100};

    if (!world.may_have_votes)
        return false;
    sim_note("a long outage of the bucket begins");
    store_add_fault(&f);
    nap(10000, 45000);
    store_remove_fault(&f);
    sim_note("the long outage ends");
    return true;
}

/* The other faults meet a server that runs without its bucket, and then one that returns to it. */
static bool
start_in_outage(void)
{
    struct store_fault f = {.hangs = sim_percent(30), .failed = 100};
    struct server *s = world.servers[0];

    if (!world.keeps_lock)
        return false;
    sim_note("the bucket %s, and %s restarts", f.hangs ? "hangs" : "fails", s->name);
    store_add_fault(&f);
    for (uint64_t n = sim_between(1, 3); n > 0 && server_take(s); n--) {
        if (sim_percent(40))
            server_lose_power(s);
        else
            server_end(s, SIM_PICK(int, SIGKILL, SIGTERM));
        server_start(s);
        s->is_busy = false;
        nap(500, 10000);
        if (server_runs(s) &&
            process_said(s->process, "starting without the object store"))
            sim_count("starts without the bucket");
    }
    store_remove_fault(&f);
    sim_note("the bucket is back");
    return true;
}

static bool
slow_store(void)
{
    uint64_t ns = SIM_PICK(uint64_t, 50, 200, 800, 2500) * MILLISECOND;

    return run_fault("lags", (struct store_fault){.latency_ns = ns});
}

static bool
throttled_store(void)
{
    unsigned percent = SIM_PICK(unsigned, 20, 60, 100);

    return run_fault("throttles", (struct store_fault){.throttled = percent});
}

static bool
flaky_store(void)
{
    unsigned percent = SIM_PICK(unsigned, 10, 15, 50);

    return run_fault(
        "loses requests and answers",
        (struct store_fault){.failed = 10, .lost = percent, .late = percent});
}

/* A server that has just started remembers nothing that would contradict them. */
static bool
short_listings(void)
{
    struct store_fault f = {.shortened = SIM_PICK(unsigned, 30, 100)};
    struct server *s = world.has_bucket ? server_victim() : NULL;

    if (s != NULL && sim_percent(70) && server_take(s)) {
        server_end(s, SIM_PICK(int, SIGKILL, SIGTERM));
        server_start(s);
        s->is_busy = false;
    }
    trouble_begin(TROUBLE_LISTING);
    run_fault("cuts listings short", f);
    trouble_end(TROUBLE_LISTING);
    return s != NULL;
}

/* Too briefly for the leader to give up any history.  Listings may agree. */
bool
store_miss_objects(void)
{
    struct store_fault f = {.missed = SIM_PICK(unsigned, 30, 100, 100)};

    f.part = SIM_PICK(const char *, "manifest/latest", "leader-lock", "/cluster",
                      "branches/latest", "/inherits", "wal/", "log/0", "sst/", "run/",
                      "checkpoint/");
    f.hides = f.missed == 100 && sim_percent(60);
    if (sim_percent(30))
        f.machine = server_victim()->machine;
    sim_note("the bucket misses %u%% of the keys with \"%s\" for %s%s", f.missed, f.part,
             f.machine != NULL ? f.machine->name : "all",
             f.hides ? ", also in listings" : "");
    trouble_begin(TROUBLE_LISTING);
    trouble_begin(TROUBLE_MISS);
    store_add_fault(&f);
    nap(200, SIM_PICK(uint64_t, 1000, 8000));
    store_remove_fault(&f);
    sim_note("the bucket finds them again");
    sim_sleep(10 * SECOND); /* two in a row would be a lasting loss */
    trouble_end(TROUBLE_MISS);
    trouble_end(TROUBLE_LISTING);
    return true;
}

/* A server that needs the bucket most is often the one that just started. */
void
store_disturb_recovery(const struct server *s)
{
    struct store_fault f = {.machine = s->machine, .part = "sst/"};

    if (!world.has_bucket || !sim_percent(30))
        return;
    if (sim_percent(50))
        f.hangs = true;
    else
        f.failed = 100;
    sim_note("%s gets no sorted files from the bucket", s->machine->name);
    store_add_fault(&f);
    sim_sleep(sim_below(30 * SECOND));
    store_remove_fault(&f);
    sim_note("%s gets sorted files again", s->machine->name);
}

/* --- traps -------------------------------------------------------------------------- */

static struct {
    enum effect { KILLED, FROZEN, CUT_OFF } effect;
    struct server *caught;
    struct waiters sprung;
    bool is_set;
} trap;

static void
spring(void)
{
    static const char *const names[] = {"killed", "frozen", "cut off from the bucket"};

    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        if (s->process != sim_self() || !server_take(s))
            continue;
        sim_note("%s in a request for a key with \"%s\"", names[trap.effect],
                 store_trap->part);
        store_trap = NULL;
        trap.caught = s;
        s->may_exit = trap.effect == KILLED;
        sim_wake_all(&trap.sprung);
        if (trap.effect == CUT_OFF)
            store_cut_off(s->machine, true);
        else
            sim_signal(s->process, trap.effect == KILLED ? SIGKILL : SIGSTOP);
        return;
    }
}

static void
let_go_later(struct server *s, enum effect effect)
{
    trouble_begin(TROUBLE_SILENCE);
    if (effect == KILLED)
        server_end(s, SIGKILL);
    sim_sleep(sim_below(SIM_PICK(uint64_t, 1, 3, 9, 30) * SECOND));
    if (effect == KILLED) {
        server_start(s);
    } else if (effect == FROZEN) {
        sim_signal(s->process, SIGCONT);
    } else {
        sim_sleep(sim_below(20 * SECOND));
        store_cut_off(s->machine, false);
    }
    sim_note("%s is out of the trap", s->machine->name);
    trouble_end(TROUBLE_SILENCE);
    s->is_busy = false;
}

/* Kills, freezes or cuts off a server in the middle of a request. */
static bool
store_trap_fault(void)
{
    static const struct store_trap places[] = {
        {.kind = T4_REQUEST_PUT, .part = "leader-lock"},
        {.kind = T4_REQUEST_PUT, .part = "manifest"},
        {.kind = T4_REQUEST_PUT, .part = "wal/"},
        {.kind = T4_REQUEST_PUT, .part = "checkpoint/"},
        {.kind = T4_REQUEST_PUT, .part = ""},
        {.kind = T4_REQUEST_GET, .part = "sst/"},
        {.kind = T4_REQUEST_GET, .part = "run/"},
        {.kind = T4_REQUEST_GET, .part = "wal/"},
        {.kind = T4_REQUEST_GET, .part = ""},
        {.kind = T4_REQUEST_LIST, .part = ""},
        {.kind = T4_REQUEST_DELETE, .part = ""},
    };
    struct store_trap t = places[sim_below(sizeof places / sizeof places[0])];
    struct server *s;

    if (!world.has_bucket || trap.is_set)
        return false;
    t.is_after = sim_percent(50);
    t.spring = spring;
    trap.effect = SIM_PICK(enum effect, KILLED, FROZEN, CUT_OFF);
    trap.caught = NULL;
    trap.is_set = true;
    store_trap = &t;
    sim_wait(&trap.sprung, sim_now() + 15 * SECOND);
    store_trap = NULL;
    if ((s = trap.caught) != NULL)
        let_go_later(s, trap.effect);
    trap.is_set = false;
    return s != NULL;
}

const struct action store_faults[] = {
    {"store-outage", 2, store_outage},       {"hung-store", 2, hung_store},
    {"slow-store", 2, slow_store},           {"throttled-store", 1, throttled_store},
    {"flaky-store", 4, flaky_store},         {"short-listings", 2, short_listings},
    {"store-trap", 4, store_trap_fault},     {"long-outage", 4, long_outage},
    {"start-in-outage", 6, start_in_outage}, {NULL, 0, NULL},
};

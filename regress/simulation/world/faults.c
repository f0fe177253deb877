/*
 * faults.c - chooses the faults and operations of a run, and keeps a record of the trouble.
 *
 * A seed uses only some of them.  With all at once, one kind would hide the next: servers that
 * crash all the time never get far enough for anything else to go wrong.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <signal.h>
#include <stdio.h>
#include <string.h>

#include "base/assert.h"
#include "base/memory.h"
#include "os/disk.h"
#include "world/storage.h"
#include "world/world_int.h"

#define CHOICES_MOST 256

static const struct action *const fault_lists[] = {
    process_faults, network_faults, clock_faults, disk_faults, store_faults, NULL};
static const struct action *const operation_lists[] = {operations, NULL};
static const struct action *const loss_lists[] = {losses, NULL};

void
nap(uint64_t low_ms, uint64_t high_ms)
{
    sim_sleep(sim_between(low_ms * MILLISECOND, high_ms * MILLISECOND));
}

/* --- trouble ------------------------------------------------------------------------- */

static struct record {
    unsigned depth;
    size_t n;
    struct span {
        uint64_t from, to; /* SIM_NEVER while it lasts */
    } * spans;
} records[TROUBLES];

void
trouble_begin(enum trouble kind)
{
    struct record *r = &records[kind];

    if (r->depth++ > 0)
        return;
    r->spans = mem_realloc(r->spans, (r->n + 1) * sizeof *r->spans);
    r->spans[r->n++] = (struct span){sim_now(), SIM_NEVER};
}

void
trouble_end(enum trouble kind)
{
    struct record *r = &records[kind];

    CHECK(r->depth > 0);
    if (--r->depth == 0)
        r->spans[r->n - 1].to = sim_now();
}

uint64_t
trouble_during(enum trouble kind, uint64_t from, uint64_t to)
{
    const struct record *r = &records[kind];
    uint64_t ns = 0;

    for (size_t i = r->n; i-- > 0 && r->spans[i].to > from;)
        if (r->spans[i].from < to)
            ns += (r->spans[i].to < to ? r->spans[i].to : to) -
                  (r->spans[i].from > from ? r->spans[i].from : from);
    return ns;
}

bool
trouble_since(enum trouble kind, uint64_t from)
{
    return trouble_during(kind, from, SIM_NEVER) > 0;
}

/* --- choosing ------------------------------------------------------------------------ */

struct menu {
    const struct action *choices[CHOICES_MOST]; /* each as often as its weight */
    size_t n;
    uint64_t pause_ns; /* at most, between two */
    bool is_trouble;
};

static uint64_t end_ns;
static unsigned n_running, n_operators;
static struct waiters all_done;
static bool is_paused;

static bool
lists_have(const struct action *const *lists, const char *name)
{
    for (; *lists != NULL; lists++)
        for (const struct action *a = *lists; a->name != NULL; a++)
            if (strcmp(a->name, name) == 0)
                return true;
    return false;
}

bool
faults_know(const char *name)
{
    for (const char *const *s = sicknesses; *s != NULL; s++)
        if (strcmp(name, *s) == 0)
            return true;
    return strcmp(name, "sick") == 0 || strcmp(name, "promise") == 0 ||
           lists_have((const struct action *const[]){lasting_faults, NULL}, name) ||
           lists_have(fault_lists, name) || lists_have(operation_lists, name) ||
           lists_have(loss_lists, name) || strcmp(name, "lasting") == 0 ||
           strcmp(name, "lasting-outage") == 0 || strcmp(name, "first-clock") == 0 ||
           strcmp(name, "missed-drop") == 0 || strcmp(name, "none") == 0;
}

bool
is_chosen(const char *name, unsigned percent)
{
    char word[64];

    snprintf(word, sizeof word, ",%s,", name);
    return wishes.only != NULL ? strstr(wishes.only, word) != NULL : sim_percent(percent);
}

static void
fill(struct menu *m, const struct action *const *lists)
{
    unsigned percent = SIM_PICK(unsigned, 15, 30, 60, 100);

    for (; *lists != NULL; lists++)
        for (const struct action *a = *lists; a->name != NULL; a++)
            for (unsigned i = is_chosen(a->name, percent) ? a->weight : 0; i > 0; i--) {
                CHECK(m->n < CHOICES_MOST);
                m->choices[m->n++] = a;
            }
}

static void
act(void *arg)
{
    const struct menu *m = arg;

    for (;;) {
        uint64_t next = sim_now() + sim_between(m->pause_ns / 16, m->pause_ns);
        const struct action *a;

        sim_wait(NULL, next < end_ns ? next : end_ns);
        if (sim_now() >= end_ns)
            break;
        if (is_paused)
            continue;
        a = m->choices[sim_below(m->n)];
        if (m->is_trouble) {
            trouble_begin(TROUBLE_ANY);
            trouble_begin(TROUBLE_FAULT);
        }
        if (a->run())
            sim_count(a->name);
        if (m->is_trouble) {
            trouble_end(TROUBLE_FAULT);
            trouble_end(TROUBLE_ANY);
        }
    }
    n_running--;
    sim_wake_all(&all_done);
}

static void
start(const char *name, struct menu *m, unsigned n_tasks)
{
    m->pause_ns = SIM_PICK(uint64_t, 2, 6, 6, 20, 40) * SECOND;
    if (m->pause_ns < world.chaos_ns / 10 && world.request_rate == 1)
        m->pause_ns = world.chaos_ns / 10;
    for (; m->n > 0 && n_tasks > 0; n_tasks--, n_running++)
        sim_start(name, act, m);
}

/* Later, the newest entry's time keeps a slow clock from doing much harm. */
void
faults_before_start(void)
{
    if (!is_chosen("first-clock", 15))
        return;
    for (unsigned i = 0; i < world.n_servers; i++)
        clock_spoil(world.servers[i]->machine);
    sim_count("first-clock");
}

void
faults_pause(bool on)
{
    for (is_paused = on; on && records[TROUBLE_FAULT].depth > 0;)
        sim_sleep(SECOND / 2);
}

bool
faults_name_losses(void)
{
    for (const struct action *a = losses; wishes.only != NULL && a->name != NULL; a++)
        if (is_chosen(a->name, 0))
            return true;
    return false;
}

bool
operations_overlap(void)
{
    return n_operators > 1;
}

void
faults_run(void)
{
    static struct menu faults = {.is_trouble = true}, work, harm;

    end_ns = sim_now() + world.chaos_ns;
    fill(&faults, fault_lists);
    fill(&work, operation_lists);
    start("faults", &faults, SIM_PICK(unsigned, 1, 1, 2, 2, 3));
    n_operators = SIM_PICK(unsigned, 1, 2);
    start("operations", &work, n_operators);
    while (world.has_losses && harm.n == 0)
        fill(&harm, loss_lists);
    start("losses", &harm, 1);
    /* A sickness comes afterwards, and need not wait for nothing. */
    if (n_running > 0 || wishes.only == NULL || strstr(wishes.only, ",sick") == NULL)
        sim_wait(NULL, end_ns);
    while (n_running > 0)
        sim_wait(&all_done, SIM_NEVER);
}

/* --- lasting faults ------------------------------------------------------------------ */

enum lasting { DOWN, OFF, FROZEN, DEAF, MUTE, ALONE, STORELESS, HUNG, LASTING_KINDS };

static void
set_crippled(struct server *s, enum lasting how, bool on)
{
    s->is_crippled = on;
    if (how == DOWN && on)
        server_end(s, SIGKILL);
    else if (how == OFF && on)
        server_lose_power(s);
    else if (how <= OFF)
        server_start(s);
    else if (how == FROZEN)
        sim_signal(s->process, on ? SIGSTOP : SIGCONT);
    else if (how <= ALONE)
        network_cut(s, ~0u, (enum cut_way)(CUT_IN + (how - DEAF)), on ? 1 : -1);
    else if (how == STORELESS)
        store_cut_off(s->machine, on);
    else if (on)
        disk_health(s->machine->disk)->syncs_hang = true;
    else
        disk_resume(s->machine->disk);
}

static void
start_cold(void)
{
    for (unsigned i = 0; i < world.n_servers; i++)
        if (!world.servers[i]->is_crippled)
            server_lose_power(world.servers[i]);
    for (unsigned i = 0; i < world.n_servers; i++, nap(0, 1000))
        if (!world.servers[i]->is_crippled)
            server_start(world.servers[i]);
}

/* A rolling update does not wait for repairs. */
static void
restart_gently(struct server *s)
{
    if (s->is_crippled || !server_take(s))
        return;
    server_end(s, SIGTERM);
    server_start(s);
    s->is_busy = false;
}

/* Restarted voters wait for the silent ones. */
static void
restart_some(void)
{
    if (world.may_have_votes && world.waits_forever)
        return;
    if (world.is_bucket_down && sim_percent(50))
        start_cold();
    else
        restart_gently(server_victim());
}

static void
cripple_minority(void)
{
    static const char *const names[LASTING_KINDS] = {
        "is down",       "has no power",         "is frozen",
        "hears no peer", "reaches no peer",      "is cut off from peers",
        "has no store",  "has a disk that hangs"};
    unsigned voters = servers_that_may_vote();
    struct server *victims[SERVERS_MOST];
    enum lasting kinds[SERVERS_MOST];
    unsigned n = 0;

    trouble_begin(TROUBLE_ANY);
    trouble_begin(TROUBLE_SILENCE);
    for (unsigned i = 0; i < (voters - 1) / 2; i++) {
        struct server *s = server_victim();

        if (s->is_crippled)
            continue;
        victims[n] = s;
        kinds[n] = (enum lasting)sim_below(LASTING_KINDS);
        sim_note("from now on, %s %s", s->name, names[kinds[n]]);
        set_crippled(s, kinds[n++], true);
    }
    for (int i = 0; i < 3; i++) {
        sim_sleep(sim_between(SECOND, 10 * SECOND));
        if (i > 0 && sim_percent(50))
            restart_some();
        clients_expect_service("a lasting fault of a minority");
    }
    sim_note("the lasting faults end");
    while (n-- > 0)
        set_crippled(victims[n], kinds[n], false);
    world.awaits_crippled = false;
    trouble_end(TROUBLE_SILENCE);
    trouble_end(TROUBLE_ANY);
}

void
faults_settle(void)
{
    clients_expect_service("the faults");
    if (world.may_have_votes)
        elections_expect(world.wants_majority);
}

void
faults_cripple_minority(void)
{
    if (servers_that_may_vote() < 3 || !is_chosen("lasting", 50))
        return;
    faults_settle();
    /* Under the lock only a member can lead, and restarted servers take a moment to rejoin. */
    if (servers_that_may_vote() == 5 && !world.may_have_votes && world.has_two_members)
        sim_sleep(5 * world.election_ns);
    cripple_minority();
    sim_count("lasting");
}

void
faults_outlast_bucket(void)
{
    struct store_fault f = {.hangs = sim_percent(50), .failed = 100};

    if (!world.has_both_modes || !is_chosen("lasting-outage", 70))
        return;
    clients_expect_service("the faults");
    elections_expect(true);
    sim_note("from now on, the bucket %s", f.hangs ? "hangs" : "fails");
    trouble_begin(TROUBLE_ANY);
    store_add_fault(&f);
    world.is_bucket_down = true;
    for (int i = 0; i < 3; i++) {
        switch (sim_below(4)) {
        case 0: cripple_minority(); break;
        case 1: start_cold(); break;
        case 2: clients_expect_handover(); break;
        default: bad_disk_lose_in_outage(server_victim());
        }
        clients_expect_service("a fault without the bucket");
    }
    world.is_bucket_down = false;
    store_remove_fault(&f);
    sim_note("the bucket is back");
    trouble_end(TROUBLE_ANY);
    sim_count("lasting-outage");
}

/*
 * clients.c - chooses the clients of a run, paces them, and makes the checks at its end.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>

#include "base/memory.h"
#include "clients/clients.h"
#include "clients/jobs.h"
#include "os/disk.h"

#define DESCRIPTORS_MOST 100 /* of a server, with the clients' idle connections */

enum need { NEEDS_NOTHING, NEEDS_SCRIPTS, NEEDS_AUTH, NEEDS_GUESTS, NEEDS_FLEET };

static const struct workload {
    const char *name;
    void (*step)(struct server *home);
    unsigned percent;  /* of the seeds have it */
    unsigned weight;   /* its share of the requests */
    unsigned requests; /* of one step, roughly */
    unsigned
        tasks; /* 0: one for each server, so that a dead one does not stop the load */
    enum need need;
} workloads[] = {
    {"writer", writer_step, 100, 40, 1, 0, NEEDS_NOTHING},
    {"reader", reader_step, 100, 30, 1, 0, NEEDS_NOTHING},
    {"watcher", watcher_step, 60, 5, 4, 1, NEEDS_NOTHING},
    {"leaser", lease_step, 70, 10, 3, 2, NEEDS_NOTHING},
    {"locker", lock_step, 50, 15, 3, 3, NEEDS_NOTHING},
    {"candidate", election_step, 40, 15, 8, 3, NEEDS_NOTHING},
    {"rest", rest_step, 50, 8, 2, 2, NEEDS_NOTHING},
    {"counter", counter_step, 80, 10, 2, 2, NEEDS_SCRIPTS},
    {"loader", module_step, 50, 3, 4, 1, NEEDS_SCRIPTS},
    {"grantor", permission_step, 100, 10, 8, 2, NEEDS_AUTH},
    {"guest", guest_step, 100, 20, 1, 3, NEEDS_GUESTS},
    {"tenant", guest_step, 100, 80, 1, 4, NEEDS_FLEET},
    {"administrator", administrator_step, 100, 25, 2, 3, NEEDS_FLEET},
};

#define WORKLOADS (sizeof workloads / sizeof *workloads)

struct client {
    const struct workload *workload;
    struct server *home;
    uint64_t interval_ns; /* between the starts of two steps, on average */
};

struct clients clients;

/* Steps begin at multiples of this.  At a low rate, requests would otherwise never overlap. */
static uint64_t beat_ns;
static unsigned n_running;
static struct waiters stopping, stopped;

static struct server *
or_its_clone(struct server *s)
{
    return world.clone != NULL && world.clone->twin == s && sim_percent(50) ? world.clone
                                                                            : s;
}

struct server *
client_server(void)
{
    return or_its_clone(server_any());
}

/* A server that mistakes a shortage for damage heals, so no client would notice. */
static bool
is_false_alarm(const struct server *s, const char *line)
{
    /* A server that crashed with that tenant awake opens its directory again. */
    if ((strstr(line, "lost data of a sleeping") != NULL ||
         strstr(line, "that a recovery needs database=") != NULL) &&
        catalog_may_list_deleted())
        return false;
    if (strstr(line, "from the storage engine") != NULL ||
        strstr(line, "store has lost data") != NULL ||
        strstr(line, "a checkpoint without it") != NULL)
        return !trouble_since(TROUBLE_BUCKET, 0) && !trouble_since(TROUBLE_LISTING, 0);
    return strstr(line, "damage") != NULL && strstr(line, "or incomplete") == NULL &&
           (strstr(line, "engine") != NULL ||
            (strstr(line, "directory is") != NULL && !s->had_disk_errors)) &&
           !some_server_is_damaged() && disk_health(s->machine->disk)->failures == 0 &&
           trouble_during(TROUBLE_BAD_DISK, 0, sim_now()) == 0;
}

static struct buffer taken;
static const struct sim_process *resumes_term; /* it has started without its store */

void
clients_forget_terms(void)
{
    buffer_clear(&taken);
}

/* A store's URL stands for its database. */
static void
check_term(const struct server *s, const char *line)
{
    const char *from = strstr(line, " store="), *to = strstr(line, " revision=");
    size_t n = (size_t)(to + 1 - from);

    if (strstr(line, "built-in") != NULL) /* it takes a term only for an upload */
        return;
    if (resumes_term == s->process) {
        resumes_term = NULL;
        return;
    }
    if (taken.len > 0 && memmem(taken.data, taken.len, from, n) != NULL)
        sim_fail("two-leaders", "%s takes a term that has had a leader: %s",
                 s->machine->name, line);
    buffer_append(&taken, from, n);
}

void
clients_see_log(struct server *s, const char *line)
{
    if (strstr(line, "starting without the object store") != NULL)
        resumes_term = s->process;
    if (is_false_alarm(s, line) && !job_may_miss_objects(s))
        sim_fail("false-alarm", "%s: %s", s->machine->name, line);
    if (strstr(line, " INFO leading ") != NULL)
        check_term(s, line);
    if (strstr(line, " INFO sleeping database=") != NULL)
        sim_count("sleeps");
    if (strstr(line, " INFO no longer leading ") != NULL ||
        strstr(line, " may end with an unknown outcome ") != NULL)
        s->unsure_at = sim_now();
    voters_see_log(s, line);
    members_see_log(s, line);
    guests_see_log(line);
    sick_see_log(line);
    losses_see_log(s, line);
    if (s->own_flags != NULL || strstr(line, " database=") != NULL)
        return;
    if (strstr(line, " INFO writes commit ") != NULL)
        world.has_two_members = strstr(line, " members=2") != NULL;
    rewinds_see_log(s, line);
}

/* --- the beginning ------------------------------------------------------------------- */

static void
run_client(void *arg)
{
    const struct client *c = arg;

    for (uint64_t next = sim_now();;) {
        next += sim_between(1, 2 * c->interval_ns);
        sim_wait(&stopping, next / beat_ns * beat_ns);
        if (clients.are_stopping)
            break;
        c->workload->step(or_its_clone(c->home));
        /* It catches up on one second at most. */
        if (next + SECOND < sim_now())
            next = sim_now() - SECOND;
    }
    mem_free(arg);
    n_running--;
    sim_wake_all(&stopped);
}

static void
start_clients(void)
{
    unsigned weights[WORKLOADS], total = 0;

    for (size_t i = 0; i < WORKLOADS; i++) {
        const struct workload *w = &workloads[i];
        bool can_run = w->need == NEEDS_AUTH      ? clients.has_auth
                       : w->need == NEEDS_SCRIPTS ? clients.has_scripts
                       : w->need == NEEDS_GUESTS  ? world.has_guests
                       : w->need == NEEDS_FLEET   ? world.is_fleet
                                                  : true;

        weights[i] = can_run && sim_percent(w->percent) ? w->weight : 0;
        weights[i] *= SIM_PICK(unsigned, 1, 1, 3);
        total += weights[i];
    }
    for (size_t i = 0; i < WORKLOADS; i++) {
        const struct workload *w = &workloads[i];
        unsigned tasks = w->tasks != 0 ? w->tasks : world.n_servers + 1;

        for (unsigned j = 0; j < tasks && weights[i] > 0; j++, n_running++) {
            struct client *c = mem_alloc(sizeof *c);

            *c = (struct client){w, world.servers[j % world.n_servers],
                                 SECOND * tasks * w->requests * total /
                                     (world.request_rate * weights[i])};
            sim_start(w->name, run_client, c);
        }
    }
}

/* No fault may lose the set-up, so it goes to the store. */
static void
set_up(void)
{
    T4__V1__WindowRequest upload = T4__V1__WINDOW_REQUEST__INIT;

    if (sim_percent(50))
        scripts_set_up();
    if (sim_percent(40))
        users_set_up();
    clients_expect_service("the set-up");
    if (world.is_fleet)
        tenants_set_up();
    else if (world.has_guests)
        guests_set_up();
    clients.set_up_revision = history_floor();
    ask_or_fail("Branch/Window", &upload);
}

void
clients_begin(void)
{
    beat_ns = SIM_PICK(uint64_t, 1, 100 * MILLISECOND, 250 * MILLISECOND);
    clients.padding = SIM_PICK(size_t, 200, 3000, 3000, PADDING_MOST);
    formats_set_up();
    clients_expect_service("the first start");
    for (unsigned i = 0; i < world.n_servers; i++)
        sim_start("historian", watch_everything, world.servers[i]);
    set_up();
    for (unsigned i = 0; i < world.n_servers; i++)
        sim_start("monitor", service_monitor, world.servers[i]);
    if (world.is_cluster)
        sim_start("attendant", members_attend, NULL);
    start_clients();
    if (world.has_standby)
        standby_set_up();
    jobs_set_up();
}

/* --- the end ------------------------------------------------------------------------- */

static void
check_descriptors(const struct server *s)
{
    unsigned n = 0;

    for (unsigned fd = 0; fd < SIM_DESCRIPTORS; fd++)
        n += s->process->descriptors[fd] != NULL;
    if (n > DESCRIPTORS_MOST)
        sim_fail("leak", "%s has %u open descriptors", s->name, n);
}

static void
compare_servers(void)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];
        /* These reads may be the first to meet a flipped bit, which costs a restart. */
        uint64_t deadline = sim_now() + MINUTE;

        for (;; nap(1000, 1000)) {
            struct call c = {.server = s, .patience_ns = 20 * SECOND};

            if (get(&c, &(struct reading){.span = span_of_prefix("/")}, false) &&
                compare_hash(s, history_floor()))
                break;
            if (sim_now() > deadline)
                sim_fail("final-read", "%s or its hash fails: %s", c.name, c.message);
        }
        check_descriptors(s);
    }
    if (!history_await(history_floor(), 10 * SECOND))
        sim_fail("history-incomplete",
                 "the watches end at revision %" PRId64 " of %" PRId64, history_known(),
                 history_floor());
}

static void
stop_servers(void)
{
    bool at_once = sim_percent(50);

    clients.watches_are_stopping = true;
    for (unsigned i = 0; i < world.n_servers; i++) {
        world.servers[i]->may_exit = true;
        if (at_once && server_runs(world.servers[i]))
            sim_signal(world.servers[i]->process, SIGTERM);
    }
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        if (!at_once)
            server_end(s, SIGTERM);
        else if (!sim_wait_for_end(s->process, sim_now() + MINUTE))
            sim_fail("stop-hangs", "%s still runs a minute after SIGTERM", s->name);
        if (s->process->exit_status != 0 && !s->is_damaged)
            sim_fail("exit", "%s ended with status %d after SIGTERM", s->name,
                     s->process->exit_status);
    }
}

static void
restart_to_release_lock(void)
{
    world.keeps_lock = false;
    server_end(world.servers[0], SIGTERM);
    server_start(world.servers[0]);
    clients_expect_service("a restart without --start-without-store");
}

void
clients_end(void)
{
    clients_expect_service("the faults");
    clients.are_stopping = true;
    sim_wake_all(&stopping);
    while (n_running > 0)
        sim_wait(&stopped, SIM_NEVER);
    if (world.tests_promise)
        promise_check();
    jobs_wait();
    leases_check_end();
    times_check_end();
    if (world.is_fleet)
        tenants_check_end();
    if (world.has_guests)
        guests_check_end();
    if (world.has_standby)
        standby_check_end();
    compare_servers();
    if (world.may_have_votes) /* voters never release the lock */
        elections_expect(false);
    if (world.keeps_lock)
        restart_to_release_lock();
    stop_servers();
    collect_garbage();
    verify_deeply(NULL);
    jobs_check_end();
    copies_check();
    if (catalog_restore_saved()) {
        stop_servers();
        copies_forget_fork();
    }
    if (world.has_guests)
        guests_check_bucket();
    copies_promote_fork();
}

/*
 * service.c - checks that servers work when they must, and that they say so truthfully.
 *
 * While clients get their writes through, these checks send nothing.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/crc32c.h"
#include "clients/clients.h"
#include "os/sockets.h"
#include "world/storage.h"

#define PROBE_KEY "/alive"
#define QUIET_NS (1500 * MILLISECOND) /* without a write, a server is examined */
#define LOOK_NS (500 * MILLISECOND)
#define HEALING_NS (45 * SECOND)
/* A leader without a store cancels a restore after 10 s in each of two steps, or resigns. */
#define RESTORE_STALL_NS (25 * SECOND)

/* By machine: the last acknowledged write, and the process that took it. */
static struct {
    uint64_t at;
    const struct sim_process *process;
} written[SIM_MACHINES];
static uint64_t written_at; /* anywhere */

uint64_t
usual_latency(void)
{
    return world.store_latency_ns + world.disk_latency_ns +
           4 * link_between(world.operator, world.servers[0]->machine)->delay_ns;
}

/* --- the time for which a leader has worked ------------------------------------------ */

static struct {
    struct service_mark now;
    uint64_t term_began_ns; /* on this clock */
    uint64_t counted_until;
    bool has_seen[2]; /* a read and a write since then */
} served;

/*
 * Under faults, a leader may lack its proof for a part of the time even though requests
 * succeed.  So that time counts only in part.
 */
static uint64_t
worth_of(uint64_t from, uint64_t to)
{
    if (trouble_during(TROUBLE_ANY, from, to) == 0)
        return to - from;
    /* A leader that is still loading a checkpoint needs the store to find a lease's keys. */
    for (unsigned i = 0; i < world.n_servers; i++)
        if (!store_is_well(world.servers[i]->machine) ||
            trouble_since(TROUBLE_BUCKET, from))
            return 0;
    if (trouble_during(TROUBLE_SILENCE, from, to) == 0 && to - from < 2 * SECOND)
        return (to - from) / 2;
    return 0;
}

void
service_saw(const struct call *c, uint64_t term, bool has_written)
{
    if (has_written) {
        voters_see_write(c);
        written[c->server->machine->index].at = written_at = sim_now();
        /* A response may arrive after its server has restarted. */
        written[c->server->machine->index].process = c->process;
    }
    if (term > served.now.term) {
        served.now.term = term;
        served.term_began_ns = served.now.served_ns;
    } else {
        served.has_seen[has_written] |= term == served.now.term;
        if (!served.has_seen[0] || !served.has_seen[1])
            return;
        served.now.served_ns += worth_of(served.counted_until, sim_now());
    }
    served.counted_until = sim_now();
    served.has_seen[0] = served.has_seen[1] = false;
}

struct service_mark
service_mark(void)
{
    return (struct service_mark){served.now.term,
                                 served.now.served_ns + sim_now() - served.counted_until};
}

uint64_t
service_since(struct service_mark mark)
{
    uint64_t from =
        mark.served_ns > served.term_began_ns ? mark.served_ns : served.term_began_ns;

    return served.now.served_ns > from ? served.now.served_ns - from : 0;
}

/* --- a server that takes no writes --------------------------------------------------- */

struct stall {
    struct server *server;
    uint64_t began;
    const struct sim_process *process;
    uint64_t ready_since; /* it has said "ok" */
    uint64_t able_since;  /* it could have taken over, and no fault has begun or ended */
    uint64_t wait_ns;     /* that it may add to a failover */
    uint32_t faults;
    unsigned n_not_ready;
};

uint64_t
failover_ns(void)
{
    return 6 * world.election_ns + 15 * usual_latency();
}

/* Changes whenever a fault begins or ends. */
static uint32_t
faults_now(void)
{
    uint32_t sum = world.clone != NULL;

    for (unsigned i = 0; i < world.n_servers; i++) {
        const struct server *s = world.servers[i];
        const int state[] = {s->process->pid, s->process->has_ended,
                             s->process->is_frozen, store_is_well(s->machine),
                             disk_is_well(s->machine)};

        sum = crc32c(sum, state, sizeof state);
        for (unsigned j = 0; j < world.n_servers; j++) {
            const struct link *l = link_between(s->machine, world.servers[j]->machine);

            sum = crc32c(sum, (uint64_t[]){l->cuts, l->loss_percent, l->delay_ns},
                         3 * sizeof(uint64_t));
        }
    }
    return sum;
}

/* A member that has kept running needs nothing but the store to lead. */
static bool
can_take_over(struct server *s)
{
    T4__V1__DescribeRequest q = T4__V1__DESCRIBE_REQUEST__INIT;
    const T4__V1__DescribeResponse *a;

    if (!world.is_cluster || written[s->machine->index].process != s->process ||
        trouble_since(TROUBLE_LOCK, sim_now()) ||
        trouble_since(TROUBLE_MISS, sim_now()) || s->may_exit || s->is_damaged ||
        s->twin != NULL || server_is_sick(s) || !store_is_well(s->machine) ||
        !disk_is_well(s->machine))
        return false;
    a = ask(&(struct call){.server = s, .patience_ns = LOOK_NS}, "Server/Describe", &q);
    for (size_t i = 0; a != NULL && a->knows_sync_set && i < a->n_members; i++)
        if (a->members[i]->id == a->header->member_id)
            return a->members[i]->in_sync_set;
    return false;
}

static void
check_takeover(struct stall *t)
{
    uint64_t most = SECOND + failover_ns();
    uint32_t before = t->faults;
    uint64_t wait_ns = sim_now() < written_at + LOOK_NS ? SIM_NEVER
                       : world.may_have_votes           ? voters_wait_ns(t->server)
                       : can_take_over(t->server)       ? 0
                                                        : SIM_NEVER;

    if (wait_ns == SIM_NEVER || (t->faults = faults_now()) != before ||
        wait_ns != t->wait_ns)
        t->able_since = sim_now();
    else
        most += wait_ns;
    t->wait_ns = wait_ns;
    if (sim_now() > t->able_since + most + (restore_is_open() ? RESTORE_STALL_NS : 0) &&
        t->able_since > written_at)
        sim_fail("no-failover",
                 "no server has taken a write for %" PRIu64
                 " ms, although %s is healthy and in %s",
                 (sim_now() - written_at) / MILLISECOND, t->server->name,
                 world.may_have_votes ? "a connected majority" : "the sync set");
}

/* A server that is stopping turns new clients away, but still serves the old ones. */
static bool
says_it_cannot_serve(struct server *s)
{
    struct buffer page = {0};
    bool says_so = server_page(s, "/readyz", &page) == 503 &&
                   memmem(page.data, page.len, "stopping", strlen("stopping")) == NULL;

    if (says_so)
        sim_detail("%s says: %.*s", s->name, (int)page.len, (const char *)page.data);
    buffer_free(&page);
    return says_so;
}

/*
 * A server that is not ready must say so everywhere, or no alert fires.  The answers are not of one
 * instant, and a server that has just recovered may falter once more.  So it takes a second look.
 */
static void
check_agreement(struct server *s, bool is_second_look)
{
    Etcdserverpb__StatusRequest q = ETCDSERVERPB__STATUS_REQUEST__INIT;
    struct call c = {.server = s, .patience_ns = LOOK_NS};
    const Etcdserverpb__StatusResponse *a = ask(&c, "Maintenance/Status", &q);
    bool has_leader = a != NULL && a->leader != 0,
         has_error = a != NULL && a->n_errors > 0;
    struct buffer page = {0};

    if (a != NULL && server_page(s, "/metrics", &page) == 200 &&
        says_it_cannot_serve(s) &&
        (a = ask(&(struct call){.server = s}, "Maintenance/Status", &q)) != NULL &&
        s->process == c.process && has_leader == (a->leader != 0) &&
        sim_now() < c.began + 100 * MILLISECOND) {
        int64_t ready = metric_in(&page, "t4_ready");
        int64_t leader = metric_in(&page, "etcd_server_has_leader");
        bool disagrees = !has_error || ready != 0 || leader != has_leader;

        if (disagrees && !is_second_look)
            check_agreement(s, true);
        else if (disagrees)
            sim_fail(
                "health-disagrees",
                "%s is not ready; Status has %s leader and %s error, but t4_ready is "
                "%" PRId64 " and etcd_server_has_leader is %" PRId64,
                s->name, has_leader ? "a" : "no", has_error ? "an" : "no", ready, leader);
        sim_count("checked health reports");
    }
    buffer_free(&page);
}

static void
check_readiness(struct stall *t)
{
    /*
     * A slow bucket still takes writes: first those of the upload in flight, then ours.  The
     * uploader may also be checking the manifest and the lock, for two seconds each.
     */
    uint64_t most =
        (trouble_since(TROUBLE_LOCK, t->began) ? LOSS_NOTICE_NS : (4 + 2 * 2) * SECOND) +
        failover_ns() + 2 * store_lag_ns(t->server->machine);
    struct buffer page = {0};
    int status = server_page(t->server, "/readyz", &page);

    if (status != 200 || !slice_has_prefix(buffer_slice(&page), slice_str("ok")))
        t->ready_since = sim_now();
    buffer_free(&page);
    if (sim_now() > t->ready_since + most)
        sim_fail("ready-but-stuck",
                 "%s says that it is ready, but has taken no write for %" PRIu64 " ms",
                 t->server->name, (sim_now() - t->began) / MILLISECOND);
    t->n_not_ready = status == 503 ? t->n_not_ready + 1 : 0;
    if (t->n_not_ready == 3)
        check_agreement(t->server, false);
}

static bool
goes_on(const struct stall *t)
{
    const struct server *s = t->server;

    return written[s->machine->index].at < t->began && !t->process->has_ended &&
           !s->process->is_frozen && !clients.are_stopping;
}

/* Keeps one put under way, and looks at the server meanwhile. */
static void
examine(struct server *s)
{
    struct stall t = {s, sim_now(), s->process, .ready_since = sim_now(),
                      .able_since = sim_now()};

    while (goes_on(&t)) {
        struct call c = {.server = s, .patience_ns = MINUTE};
        struct value v = put_begin(&c, PROBE_KEY, 0, 0);

        do {
            uint64_t next = sim_now() + LOOK_NS;

            if (grpc_wait(&c, next) && c.code == CODE_OK)
                break;
            sim_wait(NULL, next);
            if (goes_on(&t))
                check_readiness(&t);
            if (goes_on(&t))
                check_takeover(&t);
        } while (!c.is_over && goes_on(&t));
        put_end(&c, PROBE_KEY, &v);
    }
}

void
service_monitor(void *server)
{
    struct server *s = server;

    while (!clients.are_stopping) {
        uint64_t due = written[s->machine->index].at + QUIET_NS;

        if (sim_now() >= due)
            examine(s);
        sim_wait(NULL, due > sim_now() + LOOK_NS ? due : sim_now() + LOOK_NS);
    }
}

/* --- healing ------------------------------------------------------------------------- */

bool
server_serves(struct server *s, struct buffer *why)
{
    struct call read = {.server = s}, write = {.server = s};

    read.patience_ns = write.patience_ns = PATIENCE + 4 * usual_latency();
    buffer_clear(why);
    if (!server_runs(s) || server_page(s, "/readyz", why) != 200)
        buffer_append_text(why, " (it is not ready)");
    else if (!get(&read, &(struct reading){.span = span_of_key(PROBE_KEY)}, false))
        buffer_printf(why, " (%s: %s)", read.name, read.message);
    else if (put(&write, PROBE_KEY, 0, 0) == 0)
        buffer_printf(why, " (%s: %s)", write.name, write.message);
    else
        return true;
    for (size_t i = 0; i < why->len; i++)
        why->data[i] = why->data[i] == '\n' ? ' ' : why->data[i];
    return false;
}

bool
clients_are_served_by(struct server *s)
{
    struct buffer why = {0};
    bool does_serve = server_serves(s, &why);

    buffer_free(&why);
    return does_serve;
}

void
clients_read_briefly(struct server *s)
{
    get(&(struct call){s, .patience_ns = LOOK_NS / 2},
        &(struct reading){.span = span_of_key(PROBE_KEY)}, false);
}

void
clients_expect_service(const char *after_what)
{
    uint64_t began = sim_now(), most = HEALING_NS + world.member_wait_ns;
    struct buffer why = {0};

    for (unsigned i = 0; i < world.n_servers; i++)
        while (!world.servers[i]->is_crippled && !world.awaits_crippled &&
               !server_serves(world.servers[i], &why)) {
            if (sim_now() > began + most)
                sim_fail("no-healing", "%s does not serve %" PRIu64 " s after %s: %.*s",
                         world.servers[i]->name, most / SECOND, after_what, (int)why.len,
                         (const char *)why.data);
            sim_sleep(LOOK_NS / 2);
        }
    buffer_free(&why);
}

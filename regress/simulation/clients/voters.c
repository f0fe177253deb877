/*
 * voters.c - switches --elections, and knows when a majority must be able to commit.
 *
 * The exceptions are those under "Where etcd would still serve" in the guide to clusters.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <signal.h>
#include <sys/param.h>

#include "clients/clients.h"
#include "format/objects.h"
#include "os/kernel_int.h"
#include "os/sockets.h"
#include "world/storage.h"
#include "world/world_int.h"

/* A server waits this long for a silent bucket before it copies a peer's data. */
#define COPY_NS (10 * SECOND)
/* Restarted voters wait for a slow bucket, as long as it answers. */
#define COMPARE_REQUESTS 15u

/* By machine: the newest process that has taken writes. */
static struct writer {
    const struct sim_process *process;
    uint64_t first_at, last_at;
    struct span address;
} writers[SIM_MACHINES];

void
voters_see_write(const struct call *c)
{
    struct writer *w = &writers[c->server->machine->index];

    if (c->process->has_ended)
        return;
    if (w->process != c->process)
        *w = (struct writer){c->process, sim_now(), 0,
                             span_of_key("%s", c->server->machine->ip)};
    w->last_at = c->began;
}

/* --- liveness ------------------------------------------------------------------------ */

static bool
is_healthy(const struct server *s)
{
    const unsigned *refusals = s->process->refusals;

    return server_runs(s) && !s->process->is_frozen && !s->may_exit && !s->is_damaged &&
           !s->is_crippled && !server_is_sick(s) && disk_is_well(s->machine) &&
           refusals[SIM_THREAD] + refusals[SIM_DESCRIPTOR] + refusals[SIM_MEMORY] == 0 &&
           strcmp(writers[s->machine->index].address.key, s->machine->ip) == 0;
}

/* For long enough that the voters have committed an entry that names it. */
static bool
has_kept_running(const struct server *s)
{
    const struct writer *w = &writers[s->machine->index];

    return w->process == s->process && w->last_at > w->first_at + SECOND;
}

/* `group` has a bit for each of its servers. */
static uint64_t
wait_of_group(unsigned group)
{
    unsigned all = servers_that_may_vote(), n = 0, n_named = 0;
    uint64_t lag_ns = 0;

    for (unsigned i = 0; i < all; i++) {
        if (!(group >> i & 1))
            continue;
        if (!is_healthy(world.servers[i]))
            return SIM_NEVER;
        for (unsigned j = 0; j < all; j++) {
            const struct link *l =
                link_between(world.servers[i]->machine, world.servers[j]->machine);

            if (group >> j & 1 && (l->cuts > 0 || l->loss_percent > 0))
                return SIM_NEVER;
        }
        n++;
        lag_ns = MAX(lag_ns, store_lag_ns(world.servers[i]->machine));
        n_named += has_kept_running(world.servers[i]);
    }
    if (2 * n_named > all)
        return 0;
    if (n == all)
        return COPY_NS + COMPARE_REQUESTS * lag_ns;
    return 2 * n > all && !world.waits_forever
               ? COPY_NS + COMPARE_REQUESTS * lag_ns + world.member_wait_ns
               : SIM_NEVER;
}

/* No log ends in a closing entry, or in another list.  A page of metrics is costly. */
static bool
mode_is_on(void)
{
    static uint64_t known_until;
    static bool is_on;
    unsigned all = servers_that_may_vote();

    if (sim_now() < known_until)
        return is_on;
    known_until = sim_now() + 2 * SECOND;
    for (unsigned i = 0; i < all; i++) {
        struct server *s = world.servers[i];

        if (server_runs(s) && !s->process->is_frozen &&
            metric_of(s, "t4_cluster_voters") != all)
            return is_on = false;
    }
    return is_on = true;
}

uint64_t
voters_wait_ns(const struct server *s)
{
    unsigned all = servers_that_may_vote(), own = 0;
    uint64_t least = SIM_NEVER;

    if (trouble_since(TROUBLE_BAD_DISK, sim_now()) ||
        trouble_since(TROUBLE_JUMP, sim_now()))
        return SIM_NEVER;
    while (world.servers[own] != s)
        own++;
    for (unsigned group = 0; group < 1u << all; group++)
        if (group >> own & 1)
            least = MIN(least, wait_of_group(group));
    return least != SIM_NEVER && mode_is_on() ? least : SIM_NEVER;
}

bool
voters_are_complete(struct server *s)
{
    T4__V1__DescribeRequest q = T4__V1__DESCRIBE_REQUEST__INIT;
    const T4__V1__DescribeResponse *a;
    unsigned n = 0;

    if (!world.may_have_votes)
        return true;
    if ((a = ask(&(struct call){.server = s}, "Server/Describe", &q)) == NULL)
        return false;
    for (size_t i = 0; i < a->n_members; i++)
        n += a->members[i]->in_sync_set;
    return !a->by_majority ||
           (n == servers_that_may_vote() && metric_of(s, "t4_cluster_voters") == n);
}

/* --- after a loss -------------------------------------------------------------------- */

static bool has_trusted_bad_disk, has_missed_bucket;
static const struct sim_process
    *skipped_bucket; /* a winner that has just logged that, and has not led yet */

bool
voters_may_lack_uploads(void)
{
    return has_missed_bucket;
}

void
voters_see_log(const struct server *s, const char *line)
{
    if (strstr(line, " INFO switched to the copy") != NULL)
        sim_count("copies from peers");
    if (strstr(line, "without comparing their log") != NULL) {
        skipped_bucket = s->process;
        sim_count("elections without the bucket");
    }
    if (strstr(line, "going on without a quorum") != NULL) {
        has_trusted_bad_disk |= may_have_lost(sim_now());
        has_missed_bucket |= may_have_lost(sim_now()) && skipped_bucket == s->process;
        sim_count("jumps of voters");
    }
    if (strstr(line, " INFO leading ") != NULL && skipped_bucket == s->process &&
        !world.is_fleet)
        skipped_bucket = NULL;
    if (!has_trusted_bad_disk || strstr(line, " ERROR DIVERGED: ") == NULL ||
        strstr(line, "t4 recover") == NULL)
        return;
    if (strstr(line, "that the leader's log lacks") != NULL && !has_missed_bucket)
        sim_fail("diverged", "%s could read the bucket: %s", s->name, line);
    /* The operator must now choose between two histories, which the model cannot follow. */
    sim_note("%s has reported the loss, so the run ends", s->name);
    sim_count("runs that ended in a permitted divergence");
    run_pass();
}

/* --- switches ------------------------------------------------------------------------ */

static bool is_switching;

static bool
has_flag(struct server *s)
{
    return metric_of(s, "t4_cluster_wants_majority") == world.wants_majority;
}

static void
want_majority(bool on)
{
    sim_note("servers now start with --elections=%s", on ? "majority" : "lock");
    world.wants_majority = on;
    world.may_have_votes |= on;
}

static bool
reports_wanted_mode(struct server *s)
{
    struct buffer page = {0};
    bool does = server_page(s, "/metrics", &page) == 200 &&
                metric_in(&page, "t4_cluster_wants_majority") == world.wants_majority &&
                (metric_in(&page, "t4_cluster_voters") > 0) == world.wants_majority &&
                metric_in(&page, "t4_hydration_done_bytes") >=
                    metric_in(&page, "t4_hydration_bytes");

    buffer_free(&page);
    return does;
}

/* A write after a closing entry shows that the lock has been swapped too. */
static bool
has_switched(void)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        if (!reports_wanted_mode(s) || !voters_are_complete(s) ||
            !clients_are_served_by(s))
            return false;
    }
    return true;
}

/* It skips servers that a fault has, so the flags may stay mixed. */
bool
switch_elections(void)
{
    unsigned first = (unsigned)sim_below(world.n_servers);

    if (!world.has_both_modes || is_switching)
        return false;
    is_switching = true;
    want_majority(!world.wants_majority);
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[(first + i) % world.n_servers];

        if (!server_take(s))
            continue;
        server_end(s, SIM_PICK(int, SIGTERM, SIGTERM, SIGKILL));
        server_start(s);
        s->is_busy = false;
        nap(0, 4000);
    }
    if (!world.wants_majority && has_switched())
        world.may_have_votes = false;
    is_switching = false;
    return true;
}

static void
await_ready(struct server *s)
{
    uint64_t deadline = sim_now() + 5 * SECOND;

    while (server_page(s, "/readyz", NULL) != 200 && sim_now() < deadline)
        nap(20, 60);
}

/* The leader is held up at the lock, and meanwhile commits a write without the newcomers. */
static void
outrun_newcomers(struct server *leader, unsigned n)
{
    struct store_fault lock = {leader->machine, LOCK_KEY, .hangs = true};
    struct store_fault uploads = {leader->machine, "wal/", .failed = 100};

    store_add_fault(&lock);
    for (unsigned i = 0; i < n; i++)
        server_start(world.servers[i]);
    for (unsigned i = 0; i < n; i++)
        await_ready(world.servers[i]);
    nap(50, 300);
    sim_note("the %u newcomers are cut off, and %s cannot upload", n, leader->name);
    network_split((1u << n) - 1, 1);
    store_add_fault(&uploads);
    put(&(struct call){leader, .patience_ns = world.election_ns / 4}, "/ahead", 0, 0);
    store_remove_fault(&lock);
    sim_sleep(sim_between(world.election_ns, 5 * world.election_ns));
    sim_note("the newcomers and the uploads are back");
    store_remove_fault(&uploads);
    network_split((1u << n) - 1, -1);
}

bool
switch_with_newcomers(void)
{
    unsigned n = servers_that_may_vote() / 2 + 1;
    struct server *leader;

    if (!world.has_both_modes || world.may_have_votes || is_switching)
        return false;
    is_switching = true;
    if (!servers_take())
        return is_switching = false;
    trouble_begin(TROUBLE_SILENCE);
    want_majority(true);
    for (unsigned i = 0; i < world.n_servers; i++) {
        server_end(world.servers[i], SIGTERM);
        if (i < n)
            continue;
        server_start(world.servers[i]);
        await_ready(world.servers[i]);
        nap(2000, 3000);
    }
    if ((leader = server_leader()) != NULL)
        outrun_newcomers(leader, n);
    servers_release();
    trouble_end(TROUBLE_SILENCE);
    is_switching = false;
    return leader != NULL;
}

void
elections_expect(bool by_majority)
{
    uint64_t deadline;

    want_majority(by_majority);
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        if (has_flag(s) && stored_format() == world.data_format)
            continue;
        server_end(s, SIGTERM);
        server_start(s);
        clients_expect_service("a restart with another flag");
    }
    deadline = MAX(sim_now(), world.suspended_until) + MINUTE;
    for (; !has_switched(); nap(500, 2000))
        if (sim_now() > deadline)
            sim_fail("no-switch", "the cluster does not follow --elections=%s",
                     by_majority ? "majority" : "lock");
    world.may_have_votes = by_majority;
}

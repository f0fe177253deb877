/*
 * sick.c - one half-broken server must not slow down the clients of the others for long.
 *
 * This comes after the other faults, because only then is there a usual speed to compare with.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>
#include <sys/param.h>

#include "base/assert.h"
#include "clients/clients.h"
#include "os/disk.h"
#include "os/sockets.h"
#include "world/storage.h"
#include "world/world_int.h"

#define WINDOW_NS (15 * SECOND) /* to step aside, and then to show that this lasts */
#define FAST_NS (100 * MILLISECOND)
#define PACED_NS (150 * MILLISECOND) /* the manual's limit for a write that is slowed */
#define MTU_BYTES 1200

/* Those before HUNG only delay things, so they may also hit all servers. */
enum sickness { DISK, LINK, BUCKET, HUNG, LOSSY, MTU, CPU, REFUSED, SICKNESSES };
enum probe { READ, WRITE, UPLOAD, PROBES };

const char *const sicknesses[] = {
    "sick-slow-disk",   "sick-slow-link",       "sick-slow-bucket",
    "sick-hung-disk",   "sick-lossy-link",      "sick-small-mtu",
    "sick-starved-cpu", "sick-refusing-bucket", NULL};

static enum sickness sickness;
static struct server *patient;   /* NULL: all servers */
static uint64_t delay_ns;        /* of each sync, packet or request to the bucket */
static bool patient_has_clients; /* that probe it; their results do not count */
static bool is_on;
static uint64_t handed_over_at;

static struct window {
    uint64_t from, to;        /* only probes that begin in between count */
    uint64_t slowest[PROBES]; /* SIM_NEVER: one has failed */
    unsigned n_probers, n_probes, n_slow;
} window;

static const char *
mode(void)
{
    return world.may_have_votes ? "majority" : world.wait_mode;
}

bool
server_is_sick(const struct server *s)
{
    return is_on && (patient == NULL || patient == s);
}

void
sick_see_log(const char *line)
{
    if (strstr(line, " hands over the lead") != NULL)
        handed_over_at = sim_now();
}

/* --- the faults ---------------------------------------------------------------------- */

static void
starve(void *process)
{
    for (; window.n_probers > 0; nap(10, 30)) {
        sim_signal(process, SIGSTOP);
        nap(200, 400);
        sim_signal(process, SIGCONT);
    }
}

static void
set_sick(bool on)
{
    static struct store_fault f;
    uint64_t change_ns = on ? delay_ns : -delay_ns;
    unsigned loss = on && sickness == LOSSY ? SIM_PICK(unsigned, 5, 20) : 0;

    is_on = on;
    for (unsigned i = 0; i < world.n_servers; i++) {
        struct server *s = world.servers[i];

        if (sickness == DISK && (patient == NULL || patient == s))
            disk_health(s->machine->disk)->sync_ns += change_ns;
        for (unsigned j = 0; j < world.n_servers; j++) {
            struct link *l = link_between(s->machine, world.servers[j]->machine);

            if (i == j ||
                (patient != NULL && patient != s && patient != world.servers[j]))
                continue;
            l->delay_ns += sickness == LINK ? change_ns : 0;
            l->loss_percent = loss;
            l->mtu_bytes = on && sickness == MTU ? MTU_BYTES : 0;
        }
    }
    if (sickness == HUNG && on) {
        disk_health(patient->machine->disk)->syncs_hang = true;
    } else if (sickness == HUNG) {
        disk_resume(patient->machine->disk);
    } else if (sickness == CPU && on) {
        sim_start("starver", starve, patient->process);
    } else if ((sickness == BUCKET || sickness == REFUSED) && on) {
        f = (struct store_fault){patient != NULL ? patient->machine : NULL,
                                 .latency_ns = delay_ns,
                                 .failed = sickness == REFUSED ? 100 : 0};
        store_add_fault(&f);
    } else if (sickness == BUCKET || sickness == REFUSED) {
        store_remove_fault(&f);
    }
}

/* --- measuring ----------------------------------------------------------------------- */

/* Only an uploaded write shows whether a leader can use the bucket. */
static void
probe(void *server)
{
    size_t bytes = 0;

    for (unsigned i = 0; sim_now() < window.to; i++, nap(50, 250)) {
        enum probe p = i % (sickness == REFUSED ? PROBES : UPLOAD);
        struct call c = {server, PATIENCE + 4 * delay_ns, .wants_upload = p == UPLOAD};
        uint64_t took;

        if (p == READ) {
            get(&c, &(struct reading){.span = span_of_key("/sick")}, false);
        } else {
            /* After a second of small writes, a small MTU looks healed, and is tried again. */
            bytes = sickness == MTU && bytes == 0 ? 2 * MTU_BYTES
                                                  : SIM_PICK(size_t, 0, 2 * MTU_BYTES);
            put(&c, "/sick", bytes, 0);
        }
        /* A token expires early on a server whose clock is wrong. */
        if (server == patient || c.began < window.from ||
            c.code == CODE_UNAUTHENTICATED || call_says(&c, "user name is empty"))
            continue;
        took = c.code == CODE_OK ? sim_now() - c.began : SIM_NEVER;
        if (took > MAX(FAST_NS, window.slowest[p]))
            sim_note("the slowest probe so far is %s, with %" PRIu64 " ms %s", c.name,
                     (sim_now() - c.began) / MILLISECOND, c.message);
        window.slowest[p] = MAX(window.slowest[p], took);
        window.n_probes++;
        window.n_slow += took > FAST_NS;
    }
    window.n_probers--;
}

static void
begin_probes(uint64_t after_ns, uint64_t for_ns)
{
    CHECK(window.n_probers == 0);
    window = (struct window){sim_now() + after_ns, .to = sim_now() + after_ns + for_ns};
    for (unsigned i = 0; i < world.n_servers; i++)
        if (world.servers[i] != patient || patient_has_clients) {
            window.n_probers++;
            sim_start("prober", probe, world.servers[i]);
        }
}

/* False: the lead has moved in the window. */
static bool
await_probes(void)
{
    uint64_t term;

    sim_wait(NULL, window.from);
    term = service_mark().term;
    while (window.n_probers > 0)
        sim_sleep(SECOND / 10);
    return service_mark().term == term;
}

/* Returns the leader.  One that has relieved another bears slow writes for a minute. */
static struct server *
measure_usual_speed(void)
{
    for (uint64_t deadline = sim_now() + 3 * MINUTE; sim_now() < deadline;) {
        struct server *leader;

        sim_wait(NULL, handed_over_at != 0 ? handed_over_at + MINUTE : 0);
        begin_probes(2 * SECOND, 8 * SECOND);
        if (await_probes() && (leader = server_leader()) != NULL &&
            MAX(window.slowest[READ], window.slowest[WRITE]) != SIM_NEVER &&
            window.slowest[UPLOAD] != SIM_NEVER)
            return leader;
    }
    sim_fail("no-healing",
             "without faults, requests keep failing or the lead keeps moving");
}

/* --- the check ----------------------------------------------------------------------- */

static void
judge(const char *what, const struct window *usual, bool has_stayed)
{
    static const char *const probes[PROBES] = {"read", "write", "uploaded write"};

    if (!has_stayed)
        sim_fail("restless-lead", "the lead moves %s %s",
                 patient != NULL ? "long after" : "because of", what);
    for (enum probe p = 0; patient != NULL && p < PROBES; p++) {
        uint64_t most = MAX(FAST_NS, 2 * usual->slowest[p]);

        /* A request may wait for one call to the bucket to end, and then for its own. */
        if (strcmp(mode(), "none") == 0)
            most = MAX(most, 2 * store_settings.latency_ns);
        /* Between those two, the leader may read the lock and look for an older database. */
        if (p == UPLOAD)
            most = MAX(most, usual->slowest[WRITE] + 4 * store_settings.latency_ns);
        /* The operator has asked to wait for it. */
        if (strcmp(mode(), "all") == 0 && sickness != BUCKET)
            most += sickness == MTU
                        ? world.election_ns /* small messages let it rejoin */
                        : 4 * (sickness == LOSSY || sickness == CPU ? SECOND : delay_ns);
        /* Checkpoints fall behind a small --checkpoint-max-lag, which slows writes on purpose. */
        if (sickness == BUCKET && p != READ &&
            metric_of(patient, "t4_writes_paced_total") > 0)
            most += PACED_NS;
        /* A link may lose nothing for a while, and its server is then tried again. */
        if (sickness == LOSSY && window.n_slow <= window.n_probes / 20)
            most += world.election_ns;
        if (window.slowest[p] > most)
            sim_fail(
                "stays-slow", "long after %s, a %s %s; the limit is %" PRIu64 " ms", what,
                probes[p],
                window.slowest[p] == SIM_NEVER
                    ? "fails"
                    : text_of("takes %" PRIu64 " ms", window.slowest[p] / MILLISECOND),
                most / MILLISECOND);
    }
}

static bool
choose_sickness(void)
{
    unsigned n = 0;
    bool is_any = is_chosen("sick", 25);

    for (enum sickness s = 0; s < SICKNESSES; s++)
        if ((is_any || is_chosen(sicknesses[s], 0)) && sim_below(++n) == 0)
            sickness = s;
    delay_ns = MILLISECOND * (sickness == DISK     ? SIM_PICK(uint64_t, 50, 500, 2000)
                              : sickness == LINK   ? SIM_PICK(uint64_t, 100, 300)
                              : sickness == BUCKET ? SIM_PICK(uint64_t, 500, 2500)
                                                   : 0);
    return n > 0;
}

void
sick_server_check(void)
{
    /* An election takes eight requests to the bucket. */
    uint64_t settle_ns =
        WINDOW_NS / SECOND * MAX(SECOND, world.election_ns) + 8 * world.store_latency_ns;
    struct server *leader;
    struct window usual;
    const char *what;
    bool has_stayed;

    if (servers_that_may_vote() < 3 || !choose_sickness())
        return;
    faults_settle();
    leader = measure_usual_speed();
    usual = window;
    if (sickness >= HUNG || sim_percent(75))
        patient = sim_percent(25) ? leader : server_any();
    patient_has_clients = sim_percent(50);
    /* In this mode each write waits for the leader's bucket, and t4 does not compare its speed. */
    if (patient == leader && sickness == BUCKET && strcmp(mode(), "none") == 0)
        return;
    what = text_of("%s (%" PRIu64 " ms) on %s %s, in mode %s", sicknesses[sickness],
                   delay_ns / MILLISECOND,
                   patient == NULL     ? "all"
                   : patient == leader ? "leader"
                                       : "follower",
                   patient == NULL ? "servers" : patient->name, mode());
    sim_note("from now on, %s", what);
    trouble_begin(TROUBLE_ANY);
    trouble_begin(TROUBLE_SILENCE);
    begin_probes(patient != NULL ? settle_ns : 0,
                 patient != NULL ? WINDOW_NS : 2 * WINDOW_NS);
    set_sick(true);
    has_stayed = await_probes();
    judge(what, &usual, has_stayed);
    sim_note("the sickness ends");
    set_sick(false);
    clients_expect_service("a sickness");
    trouble_end(TROUBLE_SILENCE);
    trouble_end(TROUBLE_ANY);
    sim_count(sicknesses[sickness]);
    sim_count("sick");
}

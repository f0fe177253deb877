/*
 * standby.c - a second site: its servers, their faults, and what they serve.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>

#include "clients/guests.h"
#include "os/disk.h"
#include "os/store.h"

#define CATCH_UP_NS (2 * MINUTE)

static struct site_server {
    struct spare spare;
    const char *words[10];
} site[2];
static unsigned n_servers, n_disturbed;

/* Compares its keys with the model, at `revision` or else its own.  Returns its own, or 0. */
static int64_t
read_keys(struct spare *s, int64_t revision)
{
    struct reading r = {.span = {"/", LEASED}};
    Etcdserverpb__RangeRequest q = range_request(&r);
    const Etcdserverpb__RangeResponse *a;
    struct call c = spare_call(s);

    q.serializable = true;
    if ((clients.has_auth && !log_in(s->server, "root", s->token)) ||
        (a = ask(&c, "KV/Range", &q)) == NULL)
        return 0;
    history_read(&c,
                 &(struct reading){r.span, revision != 0 ? revision : a->header->revision,
                                   .count = a->count, .kvs = a->kvs, .n = a->n_kvs});
    sim_count("checked reads of a standby");
    return a->header->revision;
}

/* --- faults -------------------------------------------------------------------------- */

/* Each process gets one write through, or a few, and the next must continue from there. */
static void
stop_after_writes(struct server *s)
{
    struct store_fault f = {s->machine, .fatal = SIM_PICK(unsigned, 100, 50, 25)};

    store_add_fault(&f);
    for (uint64_t n = sim_between(3, 30); n > 0 && !world.is_calm; n--) {
        s->may_exit = true;
        if (!sim_wait_for_end(s->process, sim_now() + 5 * SECOND))
            break;
        sim_count("copiers that stopped after a write");
        server_start(s);
    }
    store_remove_fault(&f);
    server_end(s, SIGKILL);
}

static void
disturb(struct server *s)
{
    struct store_fault rough = {s->machine, .lost = 10, .late = 30, .fatal = 10};

    switch (sim_below(8)) {
    case 0:
    case 1:
        s->may_exit = true;
        store_add_fault(&rough);
        sim_wait_for_end(s->process, sim_now() + 5 * SECOND);
        store_remove_fault(&rough);
        server_end(s, SIGKILL);
        break;
    case 2: /* the other one takes over, and this one returns as a second copier */
        sim_signal_at_step(s->process, sim_between(1, 2000), SIGSTOP);
        nap(1000, 25000);
        sim_signal_at_step(s->process, 0, SIGSTOP);
        sim_signal(s->process, SIGCONT);
        return;
    case 3: server_lose_power(s); break;
    case 4:
        server_end(s, SIGTERM);
        if (sim_percent(30))
            disk_remove(s->machine->disk, world.is_fleet ? FLEET_DIR : DATA_DIR);
        break;
    case 5: stop_after_writes(s); break;
    default: return;
    }
    nap(0, SIM_PICK(uint64_t, 100, 2000, 20000));
    server_start(s);
}

/* The first copy may begin at any time. */
static void
run_server(void *spare)
{
    struct spare *s = spare;

    nap(0, SIM_PICK(uint64_t, 0, world.chaos_ns / MILLISECOND / 2));
    for (server_start(s->server); !world.is_calm; disturb(s->server)) {
        nap(500, 10000);
        read_keys(s, 0);
    }
    n_disturbed--;
}

void
standby_set_up(void)
{
    const char *interval = SIM_PICK(const char *, "200ms", "1s", "1s", "5s");
    const char *keep = SIM_PICK(const char *, "1s", "1s", "5s", "24h");
    const char *path = world.is_fleet ? "" : OWN_PATH;

    sim_start("auditor", standby_verify_each_state, NULL);
    n_disturbed = n_servers = (unsigned)sim_between(1, 2);
    for (unsigned i = 0; i < n_servers; i++) {
        struct site_server *s = &site[i];
        const struct machine *m = spare_machine(&s->spare, text_of("s%u", i + 1));

        *s = (struct site_server){
            s->spare,
            {text_of("--data-dir=" FLEET_DIR "%s", path),
             text_of("--object-store=" STANDBY_URL "%s", path),
             world.is_fleet ? "--fleet" : "--fleet=false", "--serve-branches",
             "--sleep-after=1s",
             text_of("--standby-of=%s%s%s", settings_seal_prefix(), world.fleet_url,
                     path),
             text_of("--standby-interval=%s", interval),
             text_of("--standby-keep-deleted=%s", keep),
             n_servers > 1 ? text_of("--peer-listen=%s:%d", m->ip, PEER_PORT) : NULL}};
        disk_health(m->disk)->volume_bytes = UINT64_C(1) << 30;
        s->spare.server->is_standby = true;
        s->spare.server->own_flags = s->words;
        sim_start("standby", run_server, &s->spare);
    }
}

/* --- after the faults ---------------------------------------------------------------- */

static void
expect_all_writes(void)
{
    uint64_t deadline = sim_now() + CATCH_UP_NS;
    int64_t newest = history_floor(), own;

    for (unsigned i = 0; i < n_servers; i++)
        for (; (own = read_keys(&site[i].spare, 0)) < newest; nap(500, 2000))
            if (sim_now() > deadline)
                sim_fail("standby-lags", "%s stays at revision %" PRId64 " of %" PRId64,
                         site[i].spare.server->name, own, newest);
}

static void
expect_guest(struct guest *g)
{
    struct call c = {.server = site[sim_below(n_servers)].spare.server};

    for (uint64_t deadline = sim_now() + CATCH_UP_NS; !guest_is_copied(g, &c);
         nap(500, 2000))
        if (sim_now() > deadline)
            sim_fail("standby-lags", "%s lacks writes of %s/%s: %s", c.server->name,
                     g->root->name, g->branch, c.message);
}

void
standby_check_end(void)
{
    while (n_disturbed > 0)
        nap(200, 1000);
    /* A repair or a re-seed may begin another history, which a standby must not follow. */
    if (world.has_losses)
        return;
    expect_all_writes();
    EACH_GUEST (g)
        if (guest_has_been(g, SERVED, SIM_NEVER))
            expect_guest(g);
}

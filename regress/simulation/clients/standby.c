/*
 * standby.c - a second site: its servers, their faults, and what they serve.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>

#include "clients/clients.h"
#include "os/disk.h"
#include "os/store.h"

#define STORE_FLAG "--object-store=" STANDBY_URL OWN_PATH
#define CATCH_UP_NS (2 * MINUTE)

static struct site_server {
    struct spare spare;
    const char *words[8];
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
            disk_remove(s->machine->disk, DATA_DIR);
        break;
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

    sim_start("auditor", standby_verify_each_state, NULL);
    n_disturbed = n_servers = (unsigned)sim_between(1, 2);
    for (unsigned i = 0; i < n_servers; i++) {
        struct site_server *s = &site[i];
        const struct machine *m = spare_machine(&s->spare, text_of("s%u", i + 1));

        *s = (struct site_server){
            s->spare,
            {"--data-dir=" DATA_DIR, STORE_FLAG,
             text_of("--standby-of=%s%s", settings_seal_prefix(), world.store_url),
             text_of("--standby-interval=%s", interval),
             text_of("--standby-keep-deleted=%s", keep),
             n_servers > 1 ? text_of("--peer-listen=%s:%d", m->ip, PEER_PORT) : NULL}};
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

void
standby_check_end(void)
{
    while (n_disturbed > 0)
        nap(200, 1000);
    /* A repair or a re-seed may begin another history, which a standby must not follow. */
    if (!world.has_losses)
        expect_all_writes();
}

/*
 * settings.c - what a seed chooses before its servers start.
 *
 * Limits are mostly tiny, so that a few minutes meet what takes days in production.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

#include "base/assert.h"
#include "base/bounds.h"
#include "base/memory.h"
#include "format/data_format.h"
#include "os/disk.h"
#include "os/sockets.h"
#include "world/storage.h"
#include "world/world_int.h"

#define WORDS_MOST 64
#define KEY_FILE "/etc/seal.keys"

#define PICK_TEXT(...) SIM_PICK(const char *, __VA_ARGS__)

struct words {
    const char *at[WORDS_MOST];
    size_t n;
};

extern size_t lmdb_small_file_bytes; /* plugins/lmdb/tree.h */

struct world world;
struct wishes wishes;

static struct words common, clustered; /* flags of all servers; of world.servers */
static struct machine *machines[SIM_MACHINES];
static bool is_sealed, is_roomy;
static unsigned current_key;
static uint64_t link_ns;

const char *
text_of(const char *format, ...)
{
    va_list args;
    char *text;

    va_start(args, format);
    CHECK(vasprintf(&text, format, args) >= 0);
    va_end(args);
    return text;
}

static void
add_word(struct words *w, const char *word)
{
    CHECK(w->n + 1 < WORDS_MOST);
    w->at[w->n++] = word;
}

#define add(w, ...) add_word(w, text_of(__VA_ARGS__))

static void
add_all(struct words *w, const char *const *more)
{
    for (; *more != NULL; more++)
        add(w, "%s", *more);
}

/* The largest limits take much CPU time, memory and disk, so few seeds go that far. */
static void
choose_scale(void)
{
    scale_shift = is_chosen("sizes", 0) ? SIM_PICK(unsigned, 8, 9, 9, 9)
                                        : SIM_PICK(unsigned, 0, 0, 6, 8, 9, 9);
    lmdb_small_file_bytes = scaled(lmdb_small_file_bytes);
    if (scale_shift == 0)
        return;
    is_roomy = scale_shift == SCALE_SHIFT_MAX && sim_percent(50);
    world.sized_bytes = is_roomy ? 6 * MIB : 3 * MIB / 2;
    add(&common, "--max-request-bytes=%" PRIu64, REQUEST_BYTES_MAX);
    add(&common, "--max-txn-ops=%u", TXN_OPS_MAX);
}

static void
choose_storage(void)
{
    const char *scrub;

    add(&common, "--segment-size=1MiB");
    add(&common, "--plugin-option=lmdb.map_size=64MB");
    add(&common, "--plugin-option=lmdb.copy_step=%s", PICK_TEXT("4kB", "64kB", "4MB"));
    add(&common, "--plugin-option=lmdb.journal_above=%s", PICK_TEXT("0", "0", "8MB"));
    add(&common, "--engine-check-interval=%s", PICK_TEXT("0", "5s", "1m", "10m", "10m"));
    add(&common, "--wal-keep-bytes=%s", PICK_TEXT("0", "0", "1GiB"));
    add(&common, "--segment-max-age-sec=%s", PICK_TEXT("0", "1", "2", "10"));
    add(&common, "--memory-limit=%s",
        is_roomy ? "256MiB" : PICK_TEXT("64MiB", "64MiB", "256MiB"));
    add(&common, "--checkpoint-interval=%s",
        PICK_TEXT("300ms", "1s", "3s", "10s", "15m"));
    add(&common, "--checkpoint-bytes=%s", PICK_TEXT("64KiB", "64MiB"));
    add(&common, "--checkpoint-max-lag=%s", PICK_TEXT("1MiB", "256MiB"));
    world.history_retention_ns = SIM_PICK(uint64_t, 0, 2, 10, 3600, 3600) * SECOND;
    add(&common, "--history-retention=%" PRIu64 "s", world.history_retention_ns / SECOND);
    add(&common, "--upload-max-age=%s", PICK_TEXT("50ms", "200ms", "2s", "10s"));
    add(&common, "--upload-window=%" PRIu64, sim_between(1, 4));
    add(&common, "--upload-segment-size=%s", PICK_TEXT("64KiB", "4MiB"));
    add(&common, "--leadership-lease=%s", PICK_TEXT("1s", "2s", "6s"));
    add(&common, "--object-store-timeout=4s");

    scrub = world.has_losses ? PICK_TEXT("10s", "30s") : PICK_TEXT("30s", "168h", "168h");
    world.scrubs_often = strcmp(scrub, "168h") != 0;
    add(&common, "--scrub-interval=%s", scrub);
    if (is_sealed)
        add(&common, "--plugin-option=seal.refresh=1s");
}

static void
choose_service(void)
{
    add(&common, "--bcrypt-cost=4");
    add(&common, "--call-key-prefix=/_call/");
    add(&common, "--watch-progress-notify-interval=%s", PICK_TEXT("300ms", "1s", "5s"));
    add(&common, "--shutdown-grace=1s");
    add(&common, "--threads=%d", SIM_PICK(int, 1, 1, 2));
    add(&common, "--commit-delay=%s", PICK_TEXT("0", "2ms"));
}

void
settings_limit_member_wait(void)
{
    clustered.n -= world.waits_forever; /* that flag is the last */
    world.waits_forever = false;
    add(&clustered, "--member-wait=%" PRIu64 "s", world.member_wait_ns / SECOND);
}

static void
choose_cluster(void)
{
    world.election_ns = SIM_PICK(uint64_t, 500, 1000, 1000, 2000) * MILLISECOND;
    world.member_wait_ns = SIM_PICK(uint64_t, 4, 12, 12) * SECOND;
    world.waits_forever = sim_percent(60);
    add(&clustered, "--election-timeout=%" PRIu64, world.election_ns / MILLISECOND);
    world.wait_mode = PICK_TEXT("quorum", "quorum", "quorum", "all", "none");
    add(&clustered, "--peer-check-interval=%s", PICK_TEXT("5s", "1m"));
    if (world.waits_forever)
        add(&clustered, "--member-wait=forever");
    else
        settings_limit_member_wait();
}

/* With a domain, no database needs a Unix socket. */
static void
choose_guests(void)
{
    world.has_guests = sim_percent(40) || wishes.guests || world.is_fleet;
    world.sleep_after_ns = SIM_PICK(uint64_t, 200, 1000, 3000) * MILLISECOND;
    add(&common, "--database-domain=" DOMAIN);
    add(&clustered, "--serve-branches");
    add(&clustered, "--sleep-after=%" PRIu64 "ms", world.sleep_after_ns / MILLISECOND);
    if (!world.is_fleet)
        return;
    world.drop_retention_ns = SIM_PICK(uint64_t, 2, 8, 30) * SECOND;
    add(&clustered, "--fleet");
    add(&clustered, "--initial-access=open");
    add(&clustered, "--drop-retention=%" PRIu64 "s", world.drop_retention_ns / SECOND);
}

/* Every version of the file has both keys, because a disk may go back to an earlier one. */
static void
put_keys(const struct machine *m)
{
    static const char *const keys[] = {
        "one:MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=",
        "two:ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA="};
    char text[128];
    int n =
        snprintf(text, sizeof text, "%s\n%s\n", keys[current_key], keys[!current_key]);

    disk_put_file(m->disk, KEY_FILE, text, (size_t)n, 0600);
}

bool
settings_rotate_key(void)
{
    current_key = !current_key;
    for (unsigned i = 0; is_sealed && i < SIM_MACHINES && machines[i] != NULL; i++)
        put_keys(machines[i]);
    return is_sealed;
}

const char *
settings_seal_prefix(void)
{
    return is_sealed ? "seal+" : "";
}

void
settings_prepare(struct machine *m)
{
    machines[m->index] = m;
    if (is_roomy && m != world.operator)
        disk_health(m->disk)->volume_bytes = 256 * MIB;
    for (unsigned i = 0; i < m->index; i++)
        link_between(m, machines[i])->delay_ns = link_between(machines[i], m)->delay_ns =
            link_ns;
    if (is_sealed)
        put_keys(m);
    if (m != world.operator)
        machine_set_drift(m, (int32_t)sim_below(2 * world.drift_ppm + 1) -
                                 (int32_t)world.drift_ppm);
}

const char *
settings_new_place(void)
{
    static unsigned n_places;

    return text_of(BUCKET_URL "/p%u", ++n_places);
}

void
settings_use_place(const char *url)
{
    world.has_bucket = true;
    world.fleet_url = url;
    world.store_url = text_of("%s" OWN_PATH, url);
    world.store_flag = text_of("--object-store=%s", world.store_url);
}

void
settings_choose(void)
{
    unsigned n = SIM_PICK(unsigned, 1, 1, 2, 3, 3, 3, 3, 3, 4, 5);

    if (wishes.majority && n < 3)
        n = 3;
    world.n_servers = wishes.offline ? 1 : wishes.servers != 0 ? wishes.servers : n;
    world.is_cluster = world.n_servers > 1 || (sim_percent(20) && !wishes.offline);
    world.has_standby = wishes.standby;
    world.is_fleet =
        (sim_percent(25) && !wishes.guests && !wishes.offline) || wishes.fleet;
    world.has_losses =
        wishes.only != NULL ? faults_name_losses() : sim_percent(wishes.losses);
    world.has_bucket = world.is_cluster || world.has_losses || world.is_fleet ||
                       world.has_standby || wishes.outside || wishes.offline ||
                       sim_percent(70);
    world.commits_by_upload =
        !world.is_cluster && world.has_bucket && !wishes.offline && sim_percent(60);
    world.keeps_lock = !world.is_cluster && world.has_bucket &&
                       !world.commits_by_upload && !world.is_fleet &&
                       (wishes.offline || sim_percent(60));
    world.chaos_ns = SIM_PICK(uint64_t, 30, 60, 120, 300) * SECOND;
    n = SIM_PICK(unsigned, 5, 20, 20, 20, 60);
    if (wishes.rate == 0 && sim_percent(15)) { /* some timers take many minutes */
        world.chaos_ns = 1200 * SECOND;
        n = 1;
    }
    if (world.has_losses && world.chaos_ns > 2 * MINUTE) /* their scrub is costly */
        world.chaos_ns = 2 * MINUTE;
    if (world.has_standby && world.chaos_ns > MINUTE) /* so is a verification per write */
        world.chaos_ns = MINUTE;
    world.tests_promise =
        wishes.promise ||
        (wishes.only != NULL ? strstr(wishes.only, ",promise") != NULL : sim_percent(10));
    if (wishes.promise) /* many short seeds meet more lasting faults */
        world.chaos_ns = SIM_PICK(uint64_t, 5, 15, 30) * SECOND;
    world.request_rate = wishes.rate != 0 ? wishes.rate : n;
    world.drift_ppm = SIM_PICK(uint32_t, 0, 100, 10000);
    is_sealed = world.has_bucket && sim_percent(25);
    link_ns = SIM_PICK(uint64_t, 0, 500000, 5 * MILLISECOND);

    choose_scale();
    choose_storage();
    choose_service();
    if (world.has_bucket)
        settings_use_place(settings_new_place());
    world.data_format = DATA_FORMAT_NEWEST;
    if (is_chosen("raise-format", 30))
        world.data_format =
            (unsigned)sim_between(DATA_FORMAT_VOTES, DATA_FORMAT_NEWEST - 1);
    choose_guests();
    if (world.is_cluster)
        choose_cluster();

    disk_health(world.operator->disk)->volume_bytes = UINT64_C(1) << 30;
    storage_begin();
    settings_prepare(world.operator);
    for (unsigned i = 0; i < world.n_servers; i++) {
        char name[16];

        snprintf(name, sizeof name, "n%u", i + 1);
        world.servers[i] = server_new(name);
        /* A fleet frees a tenth of it, and a new database needs 10 MiB. */
        if (world.is_fleet && !is_roomy)
            disk_health(world.servers[i]->machine->disk)->volume_bytes = 160u << 20;
    }
    world.servers[world.n_servers - 1]->is_replica =
        world.n_servers > 2u + wishes.majority && sim_percent(20);
    world.has_both_modes =
        servers_that_may_vote() >= 3 && (sim_percent(50) || wishes.majority);
    world.may_have_votes = world.wants_majority = world.has_both_modes && sim_percent(85);
    if (world.has_both_modes && sim_percent(70))
        world.data_format = DATA_FORMAT_NEWEST;
    sim_note("seed %" PRIu64 ": %u servers, %u requests a second, %" PRIu64
             " s of faults, clocks drift by up to %" PRIu32
             " ppm, sizes are divided by %u",
             world.seed, world.n_servers, world.request_rate, world.chaos_ns / SECOND,
             world.drift_ppm, 1u << scale_shift);
}

const char *
settings_format_flag(void)
{
    return world.data_format == DATA_FORMAT_VOTES
               ? "--data-format=test-5"
               : text_of("--data-format=%u", world.data_format);
}

const char *const *
settings_command(const struct server *s)
{
    struct words *w = mem_zalloc(sizeof *w);
    const char *ip = s->machine->ip;

    add(w, "run");
    add(w, "--name=%s", s->name);
    add(w, "--listen=%s:%d", ip, CLIENT_PORT);
    add(w, "--metrics-addr=%s:%d", ip, PROBE_PORT);
    add_all(w, common.at);
    add(w, "%s", settings_format_flag()); /* any server without it would raise to 7 */
    if (s->own_flags != NULL) {
        add_all(w, s->own_flags);
        return w->at;
    }
    add(w, "--data-dir=%s", world.is_fleet ? FLEET_DIR : DATA_DIR);
    add_all(w, clustered.at);
    if (s->odd_flag != NULL)
        add(w, "%s", s->odd_flag);
    if (s->place != NULL)
        add(w, "--object-store=%s%s", s->place, world.is_fleet ? "" : OWN_PATH);
    else if (world.has_bucket)
        add(w, "--object-store=%s", world.is_fleet ? world.fleet_url : world.store_url);
    if (world.has_bucket && !world.is_cluster && !world.commits_by_upload)
        add(w, "--wal-sync-upload=false");
    if (world.keeps_lock)
        add(w, "--start-without-store");
    if (world.is_cluster)
        add(w, "--peer-listen=%s:%d", ip, PEER_PORT);
    if (world.wants_majority)
        add(w, "--elections=majority");
    else if (world.is_cluster)
        add(w, "--follower-wait-mode=%s", world.wait_mode);
    if (s->is_replica)
        add(w, "--replica");
    if (s->is_moved)
        add(w, "--moved");
    return w->at;
}

char *const *
settings_environment(void)
{
    static char key_file[] = "T4_OBJECT_STORE_ENCRYPTION_KEY_FILE=" KEY_FILE;
    static char *const variables[] = {key_file, NULL};

    return is_sealed ? variables : variables + 1;
}

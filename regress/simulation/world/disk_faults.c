/*
 * disk_faults.c - disks that are full, slow, hung, failing, damaged, old, cloned or lost.
 *
 * The faults stay within what t4 promises.  One disk at a time is bad, which means that it
 * lacks something that it had synced.  A server that has the only copy of its writes loses at
 * most the last ones.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <sys/param.h>

#include "os/disk.h"
#include "os/sockets.h"
#include "world/storage.h"
#include "world/world_int.h"

#define HEALING_NS (2 * MINUTE)
#define TWINS_MOST_NS (30 * SECOND)
#define POLL_NS (200 * MILLISECOND)

static bool is_unwell[SIM_MACHINES];
static bool is_taken;  /* the right to spoil a disk */
static bool is_spoilt; /* and it has been used */
/* By machine: the oldest image, and the newest. */
static struct disk *images[SIM_MACHINES][2];

/* --- helpers ------------------------------------------------------------------------ */

static void
stay_down(void)
{
    nap(0, SIM_PICK(uint64_t, 100, 2000, 2000, 9000));
}

static struct disk *
disk_of(const struct server *s)
{
    return s->machine->disk;
}

static void
crash(struct server *s)
{
    if (sim_percent(50))
        server_end(s, SIGKILL);
    else
        server_lose_power(s);
}

/* Takes and crashes, in one instant, all other servers that are free.  NULL ends the list. */
static void
crash_with_others(struct server *s, struct server *others[SERVERS_MOST])
{
    unsigned n = 0;

    for (unsigned i = 0; i < world.n_servers; i++)
        if (world.servers[i] != s && server_take(world.servers[i]))
            others[n++] = world.servers[i];
    others[n] = NULL;
    for (unsigned i = 0; i < n; i++)
        sim_signal(others[i]->process, SIGSTOP);
    crash(s);
    for (unsigned i = 0; i < n; i++)
        crash(others[i]);
}

static void
start_others(struct server *const *others, uint64_t most_ms)
{
    for (; *others != NULL; others++) {
        nap(most_ms / 15, most_ms);
        server_start(*others);
        (*others)->is_busy = false;
    }
}

/* --- disks that keep their data ----------------------------------------------------- */

bool
disk_is_well(const struct machine *m)
{
    return !is_unwell[m->index];
}

/* The fault may change the disk's health as it likes. */
static bool
run_unwell(void (*fault)(struct server *, struct disk_health *))
{
    struct server *s = server_victim();
    struct disk_health usual;

    if (!server_take(s))
        return false;
    usual = *disk_health(disk_of(s));
    is_unwell[s->machine->index] = true;
    trouble_begin(TROUBLE_SILENCE);
    fault(s, disk_health(disk_of(s)));
    *disk_health(disk_of(s)) = usual;
    disk_resume(disk_of(s));
    sim_note("%s: the disk is well", s->machine->name);
    if (s->may_exit) { /* it may be about to */
        server_end(s, SIGKILL);
        server_start(s);
    }
    trouble_end(TROUBLE_SILENCE);
    is_unwell[s->machine->index] = false;
    s->is_busy = false;
    return true;
}

static void
be_slow(struct server *s, struct disk_health *h)
{
    h->sync_ns = SIM_PICK(uint64_t, 20, 100, 400) * MILLISECOND;
    h->write_ns = sim_percent(30) ? h->sync_ns / 100 : 0;
    sim_note("%s: a sync takes %" PRIu64 " ms", s->machine->name,
             h->sync_ns / MILLISECOND);
    nap(1000, 10000);
}

static void
hang(struct server *s, struct disk_health *h)
{
    h->syncs_hang = true;
    h->everything_hangs = sim_percent(30);
    sim_note("%s: %s", s->machine->name,
             h->everything_hangs ? "the disk hangs" : "syncs hang");
    nap(300, SIM_PICK(uint64_t, 2000, 5000, 20000));
}

static void
fill(struct server *s, struct disk_health *h)
{
    uint64_t left = SIM_PICK(uint64_t, 0, 0, 8 << 10, 64 << 10, 1 << 20);

    trouble_begin(TROUBLE_FULL_DISK);
    h->foreign_bytes +=
        disk_space_left(disk_of(s)) - MIN(left, disk_space_left(disk_of(s)));
    h->copies_on_write = sim_percent(30);
    /* It may exit if an overwrite fails, or if it has to set up its directory. */
    s->may_exit = h->copies_on_write || s->is_damaged || is_taken;
    sim_note("%s: the disk has %" PRIu64 " bytes left%s", s->machine->name, left,
             h->copies_on_write ? ", and copies on write" : "");
    nap(500, 10000);
    if (sim_percent(30)) {
        bool may_exit = s->may_exit;

        crash(s);
        server_start(s);
        s->may_exit = may_exit;
        nap(500, 10000);
    }
    trouble_end(TROUBLE_FULL_DISK);
}

static void
fail(struct server *s, struct disk_health *h)
{
    unsigned percent = SIM_PICK(unsigned, 5, 30, 100);
    bool of_syncs = sim_percent(70);

    *(of_syncs ? &h->failing_syncs : &h->failing_writes) = percent;
    s->may_exit = s->had_disk_errors = true;
    sim_note("%s: %u%% of the %s fail", s->machine->name, percent,
             of_syncs ? "syncs" : "writes");
    sim_wait_for_end(s->process, sim_now() + 3 * SECOND);
    server_end(s, SIGKILL);
    h->failing_syncs = h->failing_writes = 0;
    /* Until the machine restarts, its cache shows data that is not on the disk. */
    if (sim_percent(50)) {
        server_start(s);
        nap(0, 5000);
    }
    if (sim_percent(70))
        server_lose_power(s);
    stay_down();
}

/* The first failure may end the server (I2).  An opening of that database must not. */
static void
fail_in_folder(struct server *s, struct disk_health *h)
{
    struct folder guest = some_guest_folder(s->machine);

    if (strcmp(guest.path, DATA_DIR) == 0 || s == world.keeper)
        return;
    h->failing_folder = guest.path;
    s->may_exit = s->had_disk_errors = true;
    sim_note("%s: the syncs in %s fail", s->machine->name, guest.path);
    sim_wait_for_end(s->process, sim_now() + 3 * SECOND);
    server_end(s, SIGKILL);
    server_start(s);
    nap(2000, 15000);
    h->failing_folder = NULL;
}

static bool
failing_folder(void)
{
    return world.has_guests && run_unwell(fail_in_folder);
}

static bool
slow_disk(void)
{
    return run_unwell(be_slow);
}

static bool
hung_disk(void)
{
    return run_unwell(hang);
}

/* Of three voters, the leader then hears a majority, but cannot commit. */
static void
hang_beside_silent_voter(struct server *s, struct disk_health *h)
{
    const struct server *silent = server_any();

    sim_note("%s: syncs hang, and %s is cut off", s->machine->name, silent->name);
    h->syncs_hang = true;
    network_cut(silent, ~0u, CUT_BOTH, 1);
    nap(5000, 25000);
    network_cut(silent, ~0u, CUT_BOTH, -1);
}

static bool
stalled_voters(void)
{
    return world.may_have_votes && run_unwell(hang_beside_silent_voter);
}

static bool
full_disk(void)
{
    return run_unwell(fill);
}

static bool
failing_disk(void)
{
    return run_unwell(fail);
}

static struct folder
some_folder(const struct server *s)
{
    return sim_percent(50) ? some_guest_folder(s->machine) : (struct folder){DATA_DIR};
}

static void
remove_engine(const struct server *s)
{
    sim_note("%s loses its engine", s->machine->name);
    disk_remove(disk_of(s), DATA_DIR "/engine");
}

/* The engine is only a cache, so these two do not count as a bad disk. */
static bool
lost_engine(void)
{
    struct server *s = server_victim();

    if (s == world.keeper || !server_take(s))
        return false;
    server_end(s, SIM_PICK(int, SIGKILL, SIGTERM));
    remove_engine(s);
    stay_down();
    server_start(s);
    s->is_busy = false;
    store_disturb_recovery(s);
    return true;
}

static bool
damaged_engine(void)
{
    struct server *s = server_victim();

    clients_fill_engine(s);
    if (s == world.keeper || !server_take(s))
        return false;
    server_end(s, SIM_PICK(int, SIGKILL, SIGTERM));
    s->is_damaged = true;
    /* One flip that is noticed hides all others. */
    for (unsigned n = SIM_PICK(unsigned, 1, 1, 1, 4); n > 0; n--)
        damage_engine(s->machine, some_folder(s));
    stay_down();
    server_start(s);
    s->is_busy = false;
    if (sim_percent(30))
        store_disturb_recovery(s);
    for (int i = 0; i < 25 && server_page(s, "/readyz", NULL) != 200; i++)
        sim_sleep(POLL_NS);
    clients_read_all(s);
    return true;
}

/* A bit flips while the server runs. */
static bool
rotting_engine(void)
{
    struct server *s = server_victim();

    if (s == world.keeper || s->is_busy || !server_runs(s))
        return false;
    s->is_damaged = true;
    sim_expect_faults(s->process);
    damage_engine(s->machine, some_folder(s));
    if (sim_percent(50))
        clients_read_all(s);
    return true;
}

/* --- one bad disk at a time --------------------------------------------------------- */

bool
bad_disk_take(void)
{
    if (is_taken)
        return false;
    is_taken = true;
    return true;
}

bool
servers_take_with_disks(void)
{
    return bad_disk_take() && (is_taken = servers_take());
}

static void
begin_spoiling(void)
{
    if (!is_spoilt)
        trouble_begin(TROUBLE_BAD_DISK);
    is_spoilt = true;
}

static bool
has_caught_up(struct server *s)
{
    uint64_t deadline = sim_now() + HEALING_NS;

    while (!voters_are_complete(s) || !clients_are_served_by(s) ||
           (!world.is_bucket_down && !guests_are_served_by(s)) ||
           !voters_are_complete(s)) {
        if (sim_now() > deadline || s->is_crippled)
            return false;
        sim_sleep(POLL_NS);
    }
    sim_note("%s has caught up", s->machine->name);
    return true;
}

/* The operator has looked at them.  They would fill so small a disk. */
static void
remove_saved_logs(const struct server *s, const char *folder)
{
    const char *name;
    char path[300];

    for (size_t i = 0; (name = disk_name_in(disk_of(s), folder, i)) != NULL;) {
        snprintf(path, sizeof path, "%s/%s", folder, name);
        if (strncmp(name, "damaged-", 8) == 0 ||
            strncmp(name, "wal-diverged-", 13) == 0 ||
            (strcmp(folder, guests_folder()) == 0 && strstr(name, ".damaged") != NULL)) {
            disk_remove(disk_of(s), path);
        } else {
            remove_saved_logs(s, path);
            i++;
        }
    }
}

void
bad_disk_release(struct server *s)
{
    if (s != NULL && !has_caught_up(s))
        return; /* its disk stays the bad one */
    if (s != NULL) {
        s->is_moved = false;
        remove_saved_logs(s, FLEET_DIR);
    }
    if (is_spoilt)
        trouble_end(TROUBLE_BAD_DISK);
    is_taken = is_spoilt = false;
}

/* Takes a server, and the right to spoil its disk. */
static struct server *
take_any_victim(void)
{
    struct server *s;

    if (is_taken)
        return NULL;
    s = server_victim();
    if (is_taken || !server_take(s))
        return NULL;
    is_taken = true;
    if (disk_get_file(disk_of(s), DATA_DIR "/identity", NULL))
        return s;
    s->is_busy = is_taken = false;
    return NULL;
}

static bool
writes_are_elsewhere(void)
{
    return world.is_cluster || world.commits_by_upload;
}

static struct server *
take_victim(void)
{
    return writes_are_elsewhere() ? take_any_victim() : NULL;
}

static bool
release_victim(struct server *s)
{
    s->is_busy = false;
    bad_disk_release(s);
    return true;
}

/* Half of the time all servers crash, and the one with the bad disk starts first. */
static void
crash_and_spoil(struct server *s, void (*spoil)(struct server *, void *), void *arg)
{
    struct server *others[SERVERS_MOST] = {NULL};

    if (sim_percent(50))
        crash_with_others(s, others);
    else
        crash(s);
    begin_spoiling();
    spoil(s, arg);
    if (others[0] == NULL)
        stay_down();
    server_start(s);
    start_others(others, SIM_PICK(uint64_t, 3000, 10000));
}

/* --- flipped bits in the log -------------------------------------------------------- */

static void
spoil_log(struct server *s, void *damage)
{
    s->is_damaged = true;
    damage_log(s->machine, damage);
}

/* A start does not read old segments.  Damage there would later be a second bad disk. */
static bool
release_damaged(struct server *s, struct damage *d)
{
    s->is_busy = false;
    if (!has_caught_up(s))
        return true;
    sim_sleep(SECOND); /* a watch may find it first */
    if (d->kind != ZERO_LAST_SECTOR && d->path[0] != '\0' &&
        undo_log_damage(s->machine, d)) {
        if (!server_take(s))
            return true;
        server_end(s, SIGKILL);
        server_start(s);
        s->is_busy = false;
    }
    bad_disk_release(s);
    return true;
}

/* A server with the only copy may refuse to start, and ask for the file to be restored. */
static void
restore_if_asked(struct server *s, struct damage *d)
{
    uint64_t deadline = sim_now() + HEALING_NS;

    s->may_exit = true;
    while (server_runs(s) && server_page(s, "/readyz", NULL) != 200 &&
           sim_now() < deadline)
        sim_sleep(POLL_NS);
    s->may_exit = false;
    if (!server_runs(s) && d->path[0] != '\0' &&
        strstr((const char *)s->process->output.data, DATA_DIR "/wal") != NULL)
        undo_log_damage(s->machine, d);
}

static bool
crash_and_damage(enum log_damage kind)
{
    struct server *s = take_any_victim();
    struct damage d = {{DATA_DIR}, .kind = kind};

    if (s == NULL)
        return false;
    if (writes_are_elsewhere())
        d.database = some_folder(s);
    crash_and_spoil(s, spoil_log, &d);
    if (!writes_are_elsewhere())
        restore_if_asked(s, &d);
    return release_damaged(s, &d);
}

static bool
damaged_log(void)
{
    return crash_and_damage(SIM_PICK(enum log_damage, FLIP_ANYWHERE, FLIP_IN_LAST_FRAME));
}

static bool
zeroed_sector(void)
{
    return crash_and_damage(ZERO_LAST_SECTOR);
}

/* A bit flips while the server runs. */
static bool
rotting_log(void)
{
    struct server *s = take_victim();
    struct damage d = {
        {DATA_DIR}, .kind = SIM_PICK(enum log_damage, FLIP_ANYWHERE, FLIP_IN_LAST_FRAME)};

    if (s == NULL)
        return false;
    begin_spoiling();
    spoil_log(s, &d);
    if (!world.is_cluster)
        clients_expect_checkpoint(s);
    return release_damaged(s, &d);
}

/* --- images ------------------------------------------------------------------------- */

static struct disk *
take_image(const struct server *s)
{
    struct disk **place = images[s->machine->index];

    place += place[0] != NULL;
    if (*place != NULL)
        disk_free(*place);
    sim_note("%s: an image of the disk is taken", s->machine->name);
    return *place = disk_image(disk_of(s));
}

static void
forget_images(const struct server *s)
{
    for (int i = 0; i < 2; i++) {
        if (images[s->machine->index][i] != NULL)
            disk_free(images[s->machine->index][i]);
        images[s->machine->index][i] = NULL;
    }
}

/* An old one, or one from a moment ago, when the server may have been in the sync set. */
static struct disk *
some_image(const struct server *s)
{
    struct disk *image = images[s->machine->index][sim_below(2)];

    if (image != NULL && sim_percent(50))
        return image;
    image = take_image(s);
    nap(0, SIM_PICK(uint64_t, 300, 3000));
    return image;
}

/* It needs the right too, because an image of a bad disk would bring the fault back later. */
static bool
image_for_later(void)
{
    struct server *s = take_victim();

    if (s == NULL)
        return false;
    take_image(s);
    s->is_busy = is_taken = false;
    return true;
}

static void
go_back(struct server *s, void *image)
{
    sim_note("%s: the disk goes back to an image", s->machine->name);
    disk_restore(disk_of(s), image);
}

static bool
old_disk(void)
{
    struct server *s = take_victim();

    if (s == NULL)
        return false;
    crash_and_spoil(s, go_back, some_image(s));
    return release_victim(s);
}

/* A voter forgets its votes and writes, and then meets only servers that have missed them. */
static bool
forgetful_voter(void)
{
    struct server *s = world.may_have_votes ? take_victim() : NULL;
    unsigned own = 0, behind = 0;
    struct disk *image;

    if (s == NULL)
        return false;
    while (world.servers[own] != s)
        own++;
    while (2 * (unsigned)__builtin_popcount(behind) + 2 < servers_that_may_vote())
        behind |= 1u << sim_below(servers_that_may_vote()) & ~(1u << own);
    image = take_image(s);
    sim_note("servers 0x%x are cut off, and %s will join them", behind, s->name);
    trouble_begin(TROUBLE_SILENCE);
    network_split(behind, 1);
    sim_sleep(sim_between(world.election_ns, 3 * world.election_ns / 2));
    clients_are_served_by(s);
    server_end(s, SIGKILL);
    begin_spoiling();
    go_back(s, image);
    network_split(behind | 1u << own, 1);
    network_split(behind, -1);
    server_start(s);
    nap(2000, SIM_PICK(uint64_t, 4000, 20000));
    sim_note("%s and its group reach the others again", s->name);
    network_split(behind | 1u << own, -1);
    trouble_end(TROUBLE_SILENCE);
    return release_victim(s);
}

/* The log may have a volume of its own.  Without an image, it is lost. */
static void
replace_log(struct server *s, void *image)
{
    sim_note("%s: only the log %s", s->machine->name,
             image != NULL ? "goes back to an image" : "is lost");
    if (image != NULL)
        disk_restore_folder(disk_of(s), image, DATA_DIR "/wal");
    else
        disk_remove(disk_of(s), DATA_DIR "/wal");
}

static bool
old_log(void)
{
    struct server *s = world.is_cluster ? take_victim() : NULL;

    if (s == NULL)
        return false;
    crash_and_spoil(s, replace_log, sim_percent(50) ? some_image(s) : NULL);
    return release_victim(s);
}

/* --- clones ------------------------------------------------------------------------- */

/* Cuts or joins the clone and its original, or the clone and all servers. */
static void
isolate(const struct server *clone, bool from_all, bool is_cut)
{
    for (unsigned i = 0; i < world.n_servers; i++) {
        const struct machine *m = world.servers[i]->machine;

        if (from_all || world.servers[i] == clone->twin) {
            link_between(clone->machine, m)->cuts = is_cut;
            link_between(m, clone->machine)->cuts = is_cut;
        }
    }
}

/* Twins that can reach each other and the bucket must not both go on. */
static void
expect_one_to_exit(const struct server *clone)
{
    const struct sim_process *original = clone->twin->process;
    uint64_t began = sim_now();

    while (server_runs(clone) && !original->has_ended && store_is_well(clone->machine) &&
           store_is_well(original->machine) &&
           trouble_during(TROUBLE_SILENCE, began, sim_now()) == 0) {
        /* Until then it only reads the store, which can take long. */
        if (strstr((const char *)clone->process->output.data, "joining the cluster") ==
                NULL &&
            sim_now() > began + TWINS_MOST_NS)
            break;
        if (sim_now() > began + TWINS_MOST_NS)
            sim_fail("twins", "%s and its clone both keep running", clone->name);
        sim_sleep(POLL_NS);
    }
}

static void
run_clone(struct server *clone)
{
    bool is_cut = sim_percent(50), from_all = sim_percent(50);

    sim_note("a clone of %s starts%s", clone->name,
             !is_cut    ? ""
             : from_all ? ", cut off from all"
                        : ", cut off from its original");
    if (is_cut) {
        trouble_begin(TROUBLE_SILENCE);
        isolate(clone, from_all, true);
    }
    server_start(clone);
    clone->may_exit = true;
    world.clone = clone;
    sim_wait_for_end(clone->process, sim_now() + sim_between(2 * SECOND, 7 * SECOND));
    if (is_cut) {
        isolate(clone, from_all, false);
        sim_wait_for_end(clone->process, sim_now() + 2 * SECOND);
        trouble_end(TROUBLE_SILENCE);
    }
    expect_one_to_exit(clone);
    world.clone = NULL;
    server_end(clone, SIGKILL);
}

static bool
cloned_disk(void)
{
    static struct server *clone;
    struct server *s = world.is_cluster ? take_victim() : NULL;

    if (s == NULL)
        return false;
    if (clone == NULL)
        clone = server_new("clone");
    disk_health(disk_of(clone))->volume_bytes = disk_health(disk_of(s))->volume_bytes;
    disk_restore(disk_of(clone), some_image(s));
    snprintf(clone->name, sizeof clone->name, "%s", s->name);
    clone->is_damaged = s->is_damaged;
    clone->is_replica = s->is_replica;
    clone->twin = s;
    s->twin = clone;
    begin_spoiling();
    run_clone(clone);
    release_victim(s);
    s->twin = NULL;
    return true;
}

/* --- other volumes ------------------------------------------------------------------ */

static void
copy_files(struct server *s, void *arg)
{
    (void)arg;
    sim_note("%s: the files are copied to another volume", s->machine->name);
    disk_copy_files(disk_of(s));
    s->is_moved = true;
}

static bool
moved_disk(void)
{
    struct server *s = take_victim();

    if (s == NULL)
        return false;
    crash_and_spoil(s, copy_files, NULL);
    return release_victim(s);
}

void
bad_disk_wipe(struct server *s)
{
    sim_note("%s: the disk is wiped", s->machine->name);
    begin_spoiling();
    forget_images(s);
    disk_remove(disk_of(s), world.is_fleet ? FLEET_DIR : DATA_DIR);
}

/* Without the bucket, only the key of a voter lets an empty disk in. */
static void
borrow_key(const struct server *s)
{
    const struct server *lender;
    struct buffer key = {0};

    do
        lender = server_any();
    while (lender == s || lender->is_replica);
    sim_note("%s borrows the key of %s", s->name, lender->name);
    if (disk_get_file(disk_of(lender), DATA_DIR "/peer.key", &key))
        disk_put_file(disk_of(s), DATA_DIR "/peer.key", key.data, key.len, 0600);
    buffer_free(&key);
}

void
bad_disk_lose_in_outage(struct server *s)
{
    /* Its guests cannot catch up without the bucket, so for them this disk stays the bad one. */
    static const struct server *wiped;
    bool is_second = world.has_guests && wiped != NULL && wiped != s;
    /* A tenant's restarted voters would wait for it without a limit. */
    bool is_awaited = world.is_fleet && world.waits_forever;

    if (!bad_disk_take())
        return;
    server_end(s, SIGKILL);
    if (sim_percent(40) || is_second || is_awaited) {
        remove_engine(s);
    } else {
        wiped = s;
        bad_disk_wipe(s);
        borrow_key(s);
    }
    server_start(s);
    while (sim_percent(50)) { /* during the copy, or the switch to it */
        s->may_exit = true;
        sim_signal_at_step(s->process, sim_between(1, 20000), SIGKILL);
        sim_wait_for_end(s->process, sim_now() + 20 * SECOND);
        crash(s);
        server_start(s);
    }
    clients_expect_service("the loss of a disk or an engine, without the bucket");
    bad_disk_release(s);
}

static bool
wiped_disk(void)
{
    /* The member that it was never answers again, so nobody may wait for it without a limit. */
    struct server *s = world.is_cluster && world.waits_forever ? NULL : take_victim();

    if (s == NULL)
        return false;
    trouble_begin(TROUBLE_SILENCE);
    server_end(s, SIGKILL);
    bad_disk_wipe(s);
    if (world.wants_majority && sim_percent(50))
        borrow_key(s);
    stay_down();
    server_start(s);
    store_disturb_recovery(s);
    release_victim(s);
    trouble_end(TROUBLE_SILENCE);
    return true;
}

void
bad_disk_lose_copy(struct server *s)
{
    server_end(s, SIGKILL);
    if (world.waits_forever || sim_percent(50))
        remove_engine(s);
    else
        bad_disk_wipe(s);
    server_start(s);
}

/* All crash, and one stays down for longer than the others wait.  No disk is bad meanwhile. */
static bool
absent_disk(void)
{
    struct server *s = world.n_servers > 1 ? take_victim() : NULL, *others[SERVERS_MOST];

    if (s == NULL)
        return false;
    crash_with_others(s, others);
    start_others(others, 0);
    sim_sleep((world.waits_forever ? 0 : world.member_wait_ns) + 4 * SECOND);
    server_start(s);
    return release_victim(s);
}

const struct action disk_faults[] = {
    {"slow-disk", 2, slow_disk},
    {"hung-disk", 3, hung_disk},
    {"full-disk", 3, full_disk},
    {"failing-disk", 2, failing_disk},
    {"failing-folder", 2, failing_folder},
    {"lost-engine", 2, lost_engine},
    {"damaged-engine", 4, damaged_engine},
    {"rotting-engine", 2, rotting_engine},
    {"damaged-log", 4, damaged_log},
    {"zeroed-sector", 2, zeroed_sector},
    {"rotting-log", 2, rotting_log},
    {"image", 2, image_for_later},
    {"old-disk", 4, old_disk},
    {"forgetful-voter", 3, forgetful_voter},
    {"stalled-voters", 1, stalled_voters},
    {"old-log", 3, old_log},
    {"cloned-disk", 3, cloned_disk},
    {"moved-disk", 2, moved_disk},
    {"wiped-disk", 2, wiped_disk},
    {"absent-disk", 1, absent_disk},
    {NULL, 0, NULL},
};

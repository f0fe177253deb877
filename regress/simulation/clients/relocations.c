/*
 * relocations.c - moves the store, and recovers a cluster that has lost all its disks.
 *
 * The clients and the other faults go on meanwhile.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <signal.h>

#include "clients/clients.h"
#include "format/objects.h"
#include "world/storage.h"

/* --- t4 store move ------------------------------------------------------------------- */

/* True: the store is in its old place, and usable. */
static bool
take_back(struct machine *m, const char *from, const char *to)
{
    const struct sim_process *p;

    store_await_late_writes(m); /* a mark that lands afterwards needs another --abort */
    p = command_finish(m, WORDS("store", "move", from, to, "--abort"));
    if (process_said(p, "cannot be undone"))
        return false;
    if (p->exit_status == 0)
        sim_count("aborted moves");
    return true;
}

static bool
move_to(const char *place)
{
    struct machine *m = world.has_bucket ? workstation() : world.servers[0]->machine;
    const char *from = world.has_bucket ? world.store_flag : "--data-dir=" DATA_DIR;
    const char *to = text_of("--to=%s" OWN_PATH, place);
    const char *const *move = WORDS("store", "move", from, to);
    const struct sim_process *p;

    /* A fault may have kept the servers from stopping cleanly. */
    if (command_run_on(m, COMMAND_NS, WORDS("store", "move", from, to, "--dry-run"))
            ->exit_status != 0)
        return false;
    if (sim_percent(40) && command_run_roughly(m, move)->exit_status != 0 &&
        take_back(m, from, to))
        return false;
    if ((p = command_finish(m, move))->exit_status == 0)
        return true;
    /* A fork, a copy or a collection may have got in its way. */
    if (!operations_overlap() || !take_back(m, from, to))
        sim_fail("not-repeatable", "t4 store move: %s", last_output(p));
    return false;
}

/* The command asks the voters to use the lock for a while, and is killed while it waits. */
static void
suspend_votes(const char *place)
{
    struct server *s = server_any();

    if (!world.wants_majority || metric_of(s, "t4_cluster_voters") <= 0 ||
        !clients_are_served_by(s))
        return;
    command_run_on(
        world.operator, 20 * SECOND,
        WORDS("store", "move", world.store_flag, text_of("--to=%s" OWN_PATH, place)));
    for (int i = 0; i < 40 && metric_of(s, "t4_cluster_voters") != 0; i++)
        nap(2000, 2000);
    world.suspended_until = sim_now() + 11 * MINUTE;
}

bool
move_store_away(void)
{
    const char *place = settings_new_place(), *old = world.store_url;
    bool has_moved;

    if (world.has_guests || world.has_standby || !servers_take_with_disks())
        return false;
    suspend_votes(place);
    trouble_begin(TROUBLE_BUCKET);
    for (unsigned i = 0; i < world.n_servers; i++)
        server_end(world.servers[i], SIGTERM);
    if ((has_moved = move_to(place)))
        settings_use_place(place);
    if (has_moved && old == NULL) /* the built-in store may have given up history */
        times_forget();
    trouble_end(TROUBLE_BUCKET);
    servers_release();
    if (has_moved && old != NULL)
        spare_expect_refusal(old, false);
    bad_disk_release(NULL);
    return has_moved;
}

/* --- t4 recover ---------------------------------------------------------------------- */

static void
recover(const char *store_flag)
{
    const struct sim_process *p =
        command_finish(workstation(), WORDS("recover", store_flag, "--accept-loss",
                                            sim_percent(85) ? "--take-over-now" : NULL));

    /* It refuses a removed branch or an unfinished restore, but never a step of its own plan. */
    if (p->exit_status != 0 &&
        process_said(
            command_run_on(world.operator, COMMAND_NS, WORDS("recover", store_flag)),
            text_of("%s --accept-loss", strchr(store_flag, '=') + 1)))
        sim_fail("not-repeatable", "t4 recover %s fails", store_flag);
}

void
for_each_lock(void (*run)(const char *store_flag))
{
    struct buffer flags = {0};
    const char *key, *end;
    uint64_t at;

    for (size_t i = 0; (key = store_key_below(world.fleet_url, i, &at)) != NULL; i++)
        if ((end = strstr(key, "/" LOCK_KEY)) != NULL)
            buffer_printf(&flags, "--object-store=%s/%.*s%c", world.fleet_url,
                          (int)(end - key), key, '\0');
    for (size_t i = 0; i < flags.len; i += strlen((char *)flags.data + i) + 1)
        run((char *)flags.data + i);
    buffer_free(&flags);
}

bool
recover_cluster(void)
{
    if (!world.is_cluster || !servers_take_with_disks())
        return false;
    put(&(struct call){server_any(), .wants_upload = true}, "/uploaded", 0, 0);
    nap(0, 1000);
    trouble_begin(TROUBLE_JUMP);
    trouble_begin(TROUBLE_LOSS);
    if (world.is_fleet)
        tenants_doubt();
    for (unsigned i = 0; i < world.n_servers; i++) {
        server_lose_power(world.servers[i]);
        bad_disk_wipe(world.servers[i]);
    }
    for_each_lock(recover);
    /* A late write may give members to a lock that had none. */
    for (unsigned i = 0; i < world.n_servers; i++)
        store_await_late_writes(world.servers[i]->machine);
    for_each_lock(recover);
    if (world.is_fleet)
        tenants_doubt();
    servers_release();
    bad_disk_release(server_any());
    trouble_end(TROUBLE_LOSS);
    trouble_end(TROUBLE_JUMP);
    return true;
}

static void
let_alone(const char *store_flag)
{
    command_finish(workstation(),
                   WORDS("recover", store_flag, "--alone", "--take-over-now"));
}

/* The others are given up, but return later with their disks. */
bool
recover_alone(void)
{
    struct server *s = server_any();

    if (world.n_servers < 2 || world.waits_forever || s->is_replica ||
        (world.may_have_votes && metric_of(s, "t4_cluster_voters") <= 0) ||
        !servers_take_with_disks())
        return false;
    sim_note("only %s survives", s->name);
    trouble_begin(TROUBLE_JUMP);
    trouble_begin(TROUBLE_LOSS);
    for (unsigned i = 0; i < world.n_servers; i++)
        if (world.servers[i] != s)
            server_lose_power(world.servers[i]);
    if (!world.may_have_votes) { /* or it would not need the command */
        server_lose_power(s);
        server_start(s);
    }
    for_each_lock(let_alone);
    for (uint64_t end = sim_now() + MINUTE; sim_now() < end && !clients_are_served_by(s);)
        nap(200, 1000);
    servers_release();
    bad_disk_release(server_any());
    trouble_end(TROUBLE_LOSS);
    trouble_end(TROUBLE_JUMP);
    return true;
}

/*
 * lasting_faults.c - faults that nobody repairs, and that a working cluster may not feel.
 *
 * They last to the end of the run.  All but those of a disk belong to the machine, so a new
 * server there has them too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <signal.h>

#include "base/memory.h"
#include "os/disk.h"
#include "world/storage.h"
#include "world/world_int.h"

#define KIND(name) (1u << T4_REQUEST_##name)

static const char *told; /* what the newest fault does */

/* The self-test can only try a kind of which the server's own database has an object. */
static const char *
some_objects(void)
{
    const char *key, *part = SIM_PICK(const char *, "", "", "", "wal/", "sst/",
                                      "checkpoint/", "manifest", "leader-lock");
    uint64_t at;

    for (size_t i = 0;
         world.has_bucket && (key = store_key_below(world.store_url, i, &at)) != NULL;
         i++)
        if (strncmp(key, part, strlen(part)) == 0)
            return part;
    return "";
}

static void
add_store_fault(struct store_fault f)
{
    if (f.archived_before != 0 || f.denied & KIND(GET))
        trouble_begin(TROUBLE_BUCKET); /* unreadable objects count as lost */
    store_add_fault(memcpy(mem_alloc(sizeof f), &f, sizeof f));
}

static bool
refuse_requests(void)
{
    static const struct way {
        const char *text;
        struct store_fault fault;
    } ways[] = {{"fails", {.failed = 100}},
                {"hangs", {.hangs = true}},
                {"denies everything", {.denied = ~0u}},
                {"is read-only", {.denied = KIND(PUT) | KIND(DELETE)}},
                {"denies reads", {.denied = KIND(GET) | KIND(HEAD)}},
                {"denies listings", {.denied = KIND(LIST)}},
                {"denies deletions", {.denied = KIND(DELETE)}}};
    const struct way *way = &ways[sim_below(sizeof ways / sizeof *ways)];
    enum { ONE, FOLLOWERS, ALL } whom = SIM_PICK(int, ONE, ONE, FOLLOWERS, ALL);
    const struct server *one = whom == ONE ? server_any() : server_leader();
    struct store_fault f = way->fault;

    if (!world.has_bucket || (whom == FOLLOWERS && world.n_servers == 1))
        return false;
    /* Only a real write could show that just those keys are read-only. */
    f.part = f.denied == (KIND(PUT) | KIND(DELETE)) ? "" : some_objects();
    for (unsigned i = 0; i < world.n_servers; i++) {
        f.machine = world.servers[i]->machine;
        if (whom == ALL || (world.servers[i] == one) == (whom == ONE))
            add_store_fault(f);
    }
    told = text_of("the bucket %s for %s, for keys with \"%s\"", way->text,
                   whom == ONE   ? one->name
                   : whom == ALL ? "all"
                                 : "the followers",
                   f.part);
    return true;
}

static bool
archive_objects(void)
{
    struct store_fault f = {.part = some_objects()};

    /* The self-test reads a sample of the server's own database.  The rest is the scrub's. */
    if (!world.has_bucket || !world.scrubs_often)
        return false;
    world.awaits_scrub = true;
    f.archived_before = sim_percent(50) ? sim_now() : sim_between(1, sim_now());
    f.archived_bytes = SIM_PICK(size_t, 0, 1024, 8192);
    add_store_fault(f);
    told = text_of("old objects with \"%s\" and at least %zu bytes are archived", f.part,
                   f.archived_bytes);
    return true;
}

static bool
cut_link(void)
{
    const struct server *s = server_any();
    unsigned other = (unsigned)sim_below(world.n_servers);
    enum cut_way way = SIM_PICK(enum cut_way, CUT_OUT, CUT_BOTH);

    if (s == world.servers[other])
        return false;
    network_cut(s, 1u << other, way, 1);
    told = text_of("%s %s %s", s->name,
                   way == CUT_OUT ? "cannot send to" : "is cut off from",
                   world.servers[other]->name);
    return true;
}

static bool
stop_server(void)
{
    struct server *s = server_any();
    int signal = SIM_PICK(int, SIGKILL, SIGTERM, SIGSTOP);

    if (world.n_servers == 1 || !server_runs(s) || !server_take(s))
        return false;
    s->is_crippled = true;
    if (signal == SIGSTOP)
        sim_signal(s->process, signal);
    else
        server_end(s, signal);
    told = text_of("%s has got SIG%s", s->name, sigabbrev_np(signal));
    return true;
}

static bool
forget_server(void)
{
    if (!world.is_cluster || world.stray != NULL)
        return false;
    world.stray = server_new("stray");
    told = "a further server has never started";
    return true;
}

static bool
mistype_prefix(void)
{
    if (!forget_server())
        return false;
    world.stray->place = settings_new_place();
    server_start(world.stray);
    told = "a further server has a mistyped prefix";
    return true;
}

static bool
lower_limit(void)
{
    static bool has_lowered; /* if all servers had it, it would be meant */
    struct server *s = server_any();

    if (world.n_servers == 1 || has_lowered || !server_take(s))
        return false;
    has_lowered = true;
    s->odd_flag =
        SIM_PICK(const char *, "--max-request-bytes=2KiB", "--quota-backend-bytes=2KiB");
    trouble_begin(TROUBLE_FULL_DISK);
    server_end(s, SIGTERM);
    server_start(s);
    told = text_of("%s has %s", s->name, s->odd_flag);
    return true;
}

static bool
spoil_disk(void)
{
    struct server *s = server_any();
    struct disk_health *h = disk_health(s->machine->disk);
    enum { FULL, READ_ONLY, HUNG } how = (int)sim_below(3);

    if (!server_take(s))
        return false;
    trouble_begin(TROUBLE_FULL_DISK);
    h->foreign_bytes += how == FULL ? disk_space_left(s->machine->disk) : 0;
    s->may_exit = true;
    h->failing_writes = how == READ_ONLY ? 100 : 0;
    h->syncs_hang = how == HUNG;
    told = text_of("the disk of %s is %s", s->name,
                   (const char *[]){"full", "read-only", "hung"}[how]);
    return true;
}

const struct action lasting_faults[] = {{"promise-bucket", 6, refuse_requests},
                                        {"promise-archive", 5, archive_objects},
                                        {"promise-link", 3, cut_link},
                                        {"promise-down", 1, stop_server},
                                        {"promise-unstarted", 1, forget_server},
                                        {"promise-prefix", 1, mistype_prefix},
                                        {"promise-limit", 1, lower_limit},
                                        {"promise-disk", 3, spoil_disk},
                                        {NULL}};

const char *
lasting_fault_begin(void)
{
    const struct action *chosen = NULL;

    for (int tries = 0; tries < 10; tries++) {
        unsigned sum = 0;

        for (const struct action *a = lasting_faults; a->name != NULL; a++)
            if ((is_chosen("promise", 100) || is_chosen(a->name, 0)) &&
                sim_below(sum += a->weight) < a->weight)
                chosen = a;
        if (chosen != NULL && chosen->run()) {
            sim_note("from now on, %s", told);
            sim_count(chosen->name);
            return told;
        }
    }
    return NULL;
}

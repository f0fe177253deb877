/*
 * operations.c - the list of what an operator does, and the routine maintenance in it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "clients/clients.h"
#include "os/store.h"

/* --- compactions --------------------------------------------------------------------- */

static bool
compact_at(struct server *s, int64_t revision, bool is_physical)
{
    Etcdserverpb__CompactionRequest q = ETCDSERVERPB__COMPACTION_REQUEST__INIT;

    q.revision = revision;
    q.physical = is_physical;
    sim_note("%s is asked to compact revision %" PRId64, s->machine->name, revision);
    return ask(&(struct call){.server = s}, "KV/Compact", &q) != NULL;
}

static bool
compact(void)
{
    struct server *s = client_server();
    int64_t revision = history_past();

    return revision != 0 && compact_at(s, revision, sim_percent(50));
}

/* The versions that its engine has removed.  -1: unknown, or it may wait for a download. */
static int64_t
versions_removed(struct server *s)
{
    struct buffer page = {0};
    int64_t n = -1;

    if (server_page(s, "/metrics", &page) == 200 &&
        metric_in(&page, "t4_hydration_done_bytes") >=
            metric_in(&page, "t4_hydration_bytes"))
        n = metric_in(&page, "t4_compacted_versions_total");
    buffer_free(&page);
    return n;
}

static void
expect_removal(struct server *s, int64_t before, uint64_t since)
{
    if (before >= 0 && versions_removed(s) == before &&
        trouble_during(TROUBLE_ANY, since, sim_now()) == 0)
        sim_fail("not-compacted", "%s has removed no version after a physical compaction",
                 s->name);
}

bool
overwrite_and_compact(struct server *s)
{
    int64_t revision = put(&(struct call){.server = s}, "/garbage", 0, 0);

    return revision != 0 && history_await(revision, PATIENCE) &&
           compact_at(s, revision, true);
}

/*
 * The first round brings a version into each engine, and the second must remove it.  The
 * server that was asked is done when it responds, and the others soon after.
 */
static bool
compact_physically(void)
{
    struct server *asked = server_any(), *other = server_any();
    uint64_t began = sim_now(), soon_ns = SECOND + 10 * usual_latency();
    int64_t before[2];

    if (!overwrite_and_compact(asked))
        return false;
    sim_sleep(soon_ns);
    before[0] = versions_removed(asked);
    before[1] = versions_removed(other);
    if (!overwrite_and_compact(asked))
        return false;
    expect_removal(asked, before[0], began);
    sim_sleep(soon_ns);
    expect_removal(other, before[1], began);
    return true;
}

/* --- other requests ------------------------------------------------------------------ */

static bool
defragment(void)
{
    Etcdserverpb__DefragmentRequest q = ETCDSERVERPB__DEFRAGMENT_REQUEST__INIT;

    return ask(&(struct call){.server = client_server()}, "Maintenance/Defragment", &q) !=
           NULL;
}

static bool
checkpoint(void)
{
    T4__V1__BranchRequest q = T4__V1__BRANCH_REQUEST__INIT;

    return ask(&(struct call){.server = client_server()}, "Branch/Checkpoint", &q) !=
           NULL;
}

void
clients_expect_checkpoint(struct server *s)
{
    T4__V1__BranchRequest q = T4__V1__BRANCH_REQUEST__INIT;
    const struct sim_process *p = s->process;
    uint64_t deadline = sim_now() + MINUTE;

    for (; !p->has_ended && store_is_well(s->machine) && !restore_is_open();
         nap(500, 500)) {
        struct call c = {.server = s};

        if (ask(&c, "Branch/Checkpoint", &q) != NULL)
            return;
        if (sim_now() > deadline)
            sim_fail("no-checkpoint", "%s: %s", c.name, c.message);
    }
}

bool
compare_hash(struct server *s, int64_t revision)
{
    static struct {
        int64_t revision, compacted;
        uint32_t hash;
        const struct server *server;
    } last;
    Etcdserverpb__HashKVRequest q = ETCDSERVERPB__HASH_KVREQUEST__INIT;
    struct call c = {.server = s, .patience_ns = 10 * SECOND};
    const Etcdserverpb__HashKVResponse *a;

    q.revision = revision;
    if ((a = ask(&c, "Maintenance/HashKV", &q)) == NULL)
        return call_says(&c, "no room for the temporary files");
    if (last.revision == revision && last.compacted == a->compact_revision) {
        if (last.hash != a->hash)
            sim_fail("hashes-differ", "%s and %s differ at revision %" PRId64, s->name,
                     last.server->name, revision);
        sim_count("checked hashes");
    }
    last.revision = revision;
    last.compacted = a->compact_revision;
    last.hash = a->hash;
    last.server = s;
    return true;
}

static bool
compare_hashes(void)
{
    int64_t revision = history_known();
    unsigned n = 0;

    for (unsigned i = 0; i < world.n_servers; i++)
        n += compare_hash(world.servers[i], revision);
    return n > 0;
}

/* --- commands on the store ----------------------------------------------------------- */

/* Without a bucket, they run on the server's machine, once the faults are over. */
static const struct sim_process *
run_on_store(const char *command, const char *flag, const char *other_flag)
{
    const char *store = world.has_bucket ? world.store_flag : "--data-dir=" DATA_DIR;

    return command_run_on(world.has_bucket ? world.operator: world.servers[0]->machine,
                          COMMAND_NS, (const char *[]){command, store, flag, other_flag, NULL});
}

void
verify_deeply(const char *flag)
{
    uint64_t began = sim_now();
    const struct sim_process *p = run_on_store("verify", "--deep", flag);

    if (p->exit_status != 0 && !trouble_since(TROUBLE_BUCKET, began))
        sim_fail("verify", "t4 verify --deep: %s", last_output(p));
}

void
collect_garbage(void)
{
    uint64_t began = sim_now();
    const struct sim_process *p = run_on_store("gc", NULL, NULL);

    /* If main verifies, only a branch can need the object. */
    while (p->exit_status != 0 && world.is_calm &&
           run_on_store("verify", "--deep", NULL)->exit_status == 0 &&
           losses_restore_named(last_output(p)))
        p = run_on_store("gc", NULL, NULL);

    if (p->exit_status != 0 && !trouble_since(TROUBLE_BUCKET, began) &&
        (world.is_calm || strstr(last_output(p), "damaged") != NULL))
        sim_fail("gc", "t4 gc: %s", last_output(p));
}

static bool
verify(void)
{
    if (world.has_bucket)
        verify_deeply(NULL);
    return world.has_bucket;
}

static bool
collect(void)
{
    if (world.has_bucket)
        collect_garbage();
    return world.has_bucket;
}

static bool
rotate_key(void)
{
    if (!settings_rotate_key())
        return false;
    nap(1500, 1500); /* the servers read their keys once a second */
    return command_run_on(
               world.operator, COMMAND_NS,
               (const char *[]){"store", "keys", "--reseal", world.store_flag, NULL})
               ->exit_status == 0;
}

const struct action operations[] = {
    {"compact", 4, compact},
    {"compact-physically", 3, compact_physically},
    {"write-many", 4, write_many},
    {"sizes", 8, aim_at_limits},
    {"defragment", 2, defragment},
    {"checkpoint", 2, checkpoint},
    {"hash", 2, compare_hashes},
    {"gc", 3, collect},
    {"verify", 1, verify},
    {"rotate-key", 2, rotate_key},
    {"read-past", 2, read_past},
    {"retention", 2, check_retention},
    {"restore", 4, restore_all},
    {"restore-keys", 2, restore_keys},
    {"fork", 2, fork_branch},
    {"merge", 2, merge_both_ways},
    {"copy", 1, copy_database},
    {"snapshot", 1, save_snapshot},
    {"restore-catalog", 1, catalog_save},
    {"move-leader", 4, move_leader},
    {"replace-member", 2, replace_member},
    {"reset", 3, reset_branch},
    {"promote", 2, promote_branch},
    {"move-store", 1, move_store_away},
    {"recover", 1, recover_cluster},
    {"recover-alone", 1, recover_alone},
    {"switch", 4, switch_elections},
    {"raise-format", 3, raise_format},
    {"background", 2, work_in_background},
    {NULL, 0, NULL},
};

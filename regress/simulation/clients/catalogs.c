/*
 * catalogs.c - restores the catalog of a fleet: in place, or from a snapshot after a crash.
 *
 * Its records are then out of date.  The administrator corrects them as the guide says, and
 * each tenant that was served or detached must still have all its writes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <signal.h>
#include <stdio.h>

#include "base/assert.h"
#include "clients/tenants.h"
#include "os/disk.h"
#include "os/store.h"

#define CATALOG_FILE "/tmp/catalog.db"
#define RECORDS_MOST (4 * GUESTS_MOST) /* repeated replacements leave more drops */

/* The same index as in `guests`. */
static struct {
    enum standing standing;
    bool has_given_up_name;
} before[GUESTS_MOST];

static struct buffer saved;
static uint64_t outdated_until;

bool
catalog_may_list_deleted(void)
{
    return sim_now() < outdated_until;
}

static bool
has_data(const struct guest *g)
{
    return g != NULL && g->root == g && g->standing == CHANGING;
}

/* Clients stay away, because a restored record may give their name to an older tenant. */
bool
catalog_begin_restore(void)
{
    if (world.has_losses && !world.is_calm) /* a detach would delete the last copy */
        return false;
    if (!tenants_pause())
        return false;
    outdated_until = SIM_NEVER;
    EACH_GUEST (g) {
        if (g->root != g)
            continue;
        before[g - guests].standing = g->standing;
        before[g - guests].has_given_up_name = g->has_given_up_name;
        guest_set_standing(
            g, g->standing == SERVED || g->standing == DETACHED ? CHANGING : FORSAKEN);
        guest_give_up_name(g);
    }
    return true;
}

/* --- correcting the records ---------------------------------------------------------- */

struct listed_record {
    char name[NAME_BYTES], id[ID_BYTES];
};

/* Waits until the fleet has finished all creations.  Returns the number of records. */
static size_t
read_records(bool of_dropped, struct listed_record out[RECORDS_MOST])
{
    for (uint64_t began = sim_now();;) {
        struct call c = {.server = server_any()};
        const T4__V1__DatabaseListResponse *a = tenants_list(&c, of_dropped);
        size_t n = 0;

        for (; a != NULL && n < a->n_items && strcmp(a->items[n]->state, "creating") != 0;
             n++) {
            CHECK(n < RECORDS_MOST);
            snprintf(out[n].name, NAME_BYTES, "%s", a->items[n]->name);
            snprintf(out[n].id, ID_BYTES, "%s", a->items[n]->id);
        }
        if (a != NULL && n == a->n_items)
            return n;
        tenants_expect_healing("the restored catalog", began, "a creation", c.message);
    }
}

/* Its data may have been deleted, so this needs --force. */
static void
remove_record(T4__V1__DatabaseRequest q)
{
    const char *method = sim_percent(50) ? "Database/Drop" : "Database/Detach";

    q.force = true;
    for (uint64_t began = sim_now();;) {
        struct call c = {server_any(), .patience_ns = 10 * MINUTE};

        if (ask(&c, method, &q) != NULL || c.code == CODE_NOT_FOUND)
            break;
        tenants_expect_healing(q.name, began, method, c.message);
    }
    sim_count("forced removals");
}

/* Returns true if the record stays. */
static bool
correct_live(struct guest *g, struct listed_record *r)
{
    T4__V1__DatabaseRequest q = T4__V1__DATABASE_REQUEST__INIT;
    struct call c = {server_any(), .patience_ns = MINUTE};

    q.name = r->name;
    q.id = r->id;
    if (!has_data(g)) {
        remove_record(q);
        return false;
    }
    if (before[g - guests].standing == SERVED && strcmp(g->name, r->name) == 0)
        return true;
    if (before[g - guests].standing == DETACHED && ask(&c, "Database/Wake", &q) != NULL &&
        !trouble_since(TROUBLE_FAULT, c.began))
        sim_fail("served-when-gone", "a restored catalog wakes %s, which was detached",
                 r->name);
    tenant_insist(g, "Database/Detach", &q, false);
    tenant_await_requests(g);
    sim_count("outdated records");
    return false;
}

/* It was brought back since, so the fleet must keep it beyond the retention. */
static bool
correct_dropped(struct guest *g, struct listed_record *r)
{
    T4__V1__DatabaseRequest q = tenant_request(g);
    struct span interim = span_of_key("kept-%s", r->id + 8);
    bool stays = before[g - guests].standing == SERVED;

    sim_sleep(sim_below(3 * world.drop_retention_ns));
    q.name = r->name;
    q.new_name = stays ? g->name : interim.key;
    tenant_insist(g, "Database/Undrop", &q, false);
    tenant_await_requests(g);
    q.name = q.new_name;
    if (!stays)
        tenant_insist(g, "Database/Detach", &q, false);
    sim_count("outdated drops");
    return stays;
}

void
catalog_end_restore(void)
{
    struct listed_record records[RECORDS_MOST];
    bool is_listed[GUESTS_MOST] = {false};

    for (int of_dropped = 0; of_dropped < 2; of_dropped++)
        for (size_t i = read_records(of_dropped, records); i-- > 0;) {
            struct guest *g = tenant_with_id(records[i].id);

            if (of_dropped ? has_data(g) && correct_dropped(g, &records[i])
                           : correct_live(g, &records[i]))
                is_listed[g - guests] = true;
        }
    EACH_GUEST (g) {
        if (!has_data(g))
            continue;
        if (before[g - guests].standing == SERVED && !is_listed[g - guests] &&
            tenant_attach(g, true))
            sim_count("rebuilt records");
        g->has_given_up_name = before[g - guests].has_given_up_name;
        guest_set_standing(g, before[g - guests].standing);
    }
    if (!restore_is_open())
        outdated_until = sim_now() + 10 * SECOND; /* a check may be under way */
    tenants_resume();
}

/* --- from a snapshot ----------------------------------------------------------------- */

bool
catalog_save(void)
{
    struct buffer file = {0};

    if (!world.is_fleet || !snapshot_fetch(&(struct call){.server = server_any()}, &file))
        return false;
    buffer_free(&saved);
    saved = file;
    return true;
}

static void
start_fleet(void)
{
    servers_release();
    for (unsigned i = 0; i < world.n_servers; i++)
        for (uint64_t deadline = sim_now() + 2 * MINUTE;
             server_page(world.servers[i], "/readyz", NULL) != 200; nap(200, 500))
            if (sim_now() > deadline)
                sim_fail("no-healing", "%s does not start", world.servers[i]->name);
}

static void
replace_catalog(void)
{
    struct machine *m = server_any()->machine;
    const struct sim_process *p;

    for (unsigned i = 0; i < world.n_servers; i++) {
        if (sim_percent(50))
            server_lose_power(world.servers[i]);
        else
            server_end(world.servers[i], sim_percent(85) ? SIGKILL : SIGTERM);
    }
    nap(5000, 5000); /* their last requests reach the store */
    for (unsigned i = 0; i < world.n_servers; i++)
        disk_remove(world.servers[i]->machine->disk, DATA_DIR);
    store_lose(text_of("%s/", world.store_url));
    clients_forget_terms();
    disk_put_file(m->disk, CATALOG_FILE, saved.data, saved.len, 0600);
    p = command_run_on(m, COMMAND_NS,
                       WORDS("snapshot", "restore", CATALOG_FILE, "--data-dir=" DATA_DIR,
                             "--keep-revisions", world.store_flag,
                             settings_format_flag()));
    if (p->exit_status != 0)
        sim_fail("bad-restore", "t4 snapshot restore: %s", last_output(p));
}

/* This comes last, because the model of the catalog's keys cannot follow it. */
bool
catalog_restore_saved(void)
{
    if (saved.len == 0)
        return false;
    start_fleet();
    for (uint64_t n = sim_below(8); n > 0; n--)
        administrator_step(NULL);
    /* Long enough for the tenants to commit on their members instead of in the bucket. */
    for (uint64_t end = sim_now() + 3 * SECOND; sim_now() < end; nap(100, 300))
        guests_are_served_by(server_any());
    while (!catalog_begin_restore())
        continue;
    replace_catalog();
    start_fleet();
    catalog_end_restore();
    tenants_check_end();
    guests_check_end();
    sim_count("restored snapshots of the catalog");
    return true;
}

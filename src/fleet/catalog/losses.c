/*
 * losses.c - keeps a restart or a restore from hiding that a database has lost data.
 *
 * The scrub finds losses, but only once a day for a sleeper, and remembers them in memory.  So
 * the member `lost` of a record makes each server check that database at once.  And a catalog
 * with a new directory may have been restored without its databases, so it looks for each.
 * A re-seeded one looks for its dropped databases, of which no disk had a copy.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/file.h"
#include "fleet/catalog/catalog_int.h"
#include "fleet/catalog/stored.h"
#include "fleet/sleepers.h"
#include "format/epoch.h"
#include "log/leadership/leadership.h"
#include "plugin/object/guest.h"

#define SEARCHED "databases-checked" /* an empty file in the catalog's directory */

static void
add_by_database(void *losses, const char *name, const struct store_loss *)
{
    char database[FLEET_NAME_BYTES];

    snprintf(database, sizeof database, "%.*s", (int)strcspn(name, "/"), name);
    member_set_text(losses, database, name);
}

json_t *
losses_find(struct catalog *c)
{
    json_t *losses = json_object();

    fleet_list_losses(c->fleet, add_by_database, losses);
    return losses;
}

static bool
may_need_update(struct catalog *, struct listed *l, void *losses)
{
    return l->is_ready && (l->must_check_loss ||
                           l->has_loss != (json_object_get(losses, l->name) != NULL));
}

/* An awake database is scrubbed by its own leader, and a sleeper by the catalog's. */
struct scrubber {
    bool is_awake, is_here;
};

static void
find_scrubber(void *scrubber, const struct fleet_view *view)
{
    if (view->service != NULL)
        *(struct scrubber *)scrubber =
            (struct scrubber){true, node_leads(service_node(view->service))};
}

static t4_status
update_loss(struct work *w, const char *name)
{
    struct catalog *c = w->catalog;
    struct record r = {0}, next = {0};
    t4_status status = keys_get(c, LIVE_PREFIX, name, &r, &w->error);
    json_t *losses = losses_find(c);
    const char *found = member_text(losses, name), *lost = member_text(r.json, "lost");
    bool is_found = found[0] != '\0', is_recorded = lost[0] != '\0', must_check = false;
    struct scrubber s = {.is_here = node_leads(service_node(c->service))};
    struct listed *l;

    if (is_found)
        lost = found;
    else if (!tenant_owns(name, lost) || strlen(lost) >= FLEET_NAME_BYTES)
        lost = name; /* undrop has renamed it */
    fleet_look(c->fleet, lost, find_scrubber, &s);
    mutex_lock(&c->lock);
    if (status == T4_OK && (l = follow_find(c, name)) != NULL) {
        must_check = l->must_check_loss && !s.is_awake;
        l->must_check_loss = l->has_loss && s.is_awake; /* when it has closed */
    }
    mutex_unlock(&c->lock);
    if (must_check) {
        fleet_suspect(c->fleet, lost);
    } else if (status == T4_OK && s.is_here && is_found != is_recorded &&
               service_is_ready(c->service) &&
               (is_found || !fleet_suspects(c->fleet, lost))) {
        record_copy(&next, &r);
        member_set_text(next.json, "lost", found);
        status = keys_replace(w, &r, &next, 0);
    }
    json_decref(losses);
    record_free(&r);
    record_free(&next);
    return status;
}

void
losses_save(struct catalog *c)
{
    json_t *losses = losses_find(c);

    chores_for_each(c, "cannot record whether a database has lost data", may_need_update,
                    losses, update_loss);
    json_decref(losses);
}

/* --- after a restore ---------------------------------------------------------------- */

static bool
should_have_data(struct catalog *, struct listed *l, void *)
{
    return l->is_ready;
}

/* One request.  An absence proves nothing, so the scrub decides. */
static t4_status
look_for_data(struct work *w, const char *name)
{
    struct record r = {0};
    struct place p = {0};

    if (keys_get(w->catalog, LIVE_PREFIX, name, &r, &w->error) == T4_OK &&
        (place_open(w->catalog, &r, &p, &w->error) == T4_OK
             ? place_check_complete(&p, &w->error) == T4_E_NOTFOUND
             : object_lacks_folder(&w->error)))
        fleet_suspect(w->catalog->fleet, name);
    place_close(&p);
    record_free(&r);
    return T4_OK;
}

void
losses_search(struct catalog *c)
{
    struct env *env = c->env;
    struct env_file *file;
    struct env_stat st;
    char *path;

    if (c->has_searched || !service_is_ready(c->service))
        return;
    c->has_searched = true;
    path = env_path(c->set->place.data_dir, FLEET_CATALOG "/" SEARCHED);
    if (env->stat(env->state, path, &st, NULL) == T4_E_NOTFOUND) {
        if (!c->began_empty && node_leads(service_node(c->service)))
            chores_for_each(c, "cannot check a database", should_have_data, NULL,
                            look_for_data);
        if (!c->is_stopping &&
            env->open(env->state, path, ENV_CREATE, &file, NULL) == T4_OK)
            env->close(env->state, file);
    }
    mem_free(path);
}

/* --- after a re-seed ---------------------------------------------------------------- */

static bool
add_dropped(void *records, struct t4_slice, struct record *r, const struct error *why)
{
    if (why == NULL && stored_is_at_both_sites(r)) {
        buffer_append(records, r, sizeof *r);
        *r = (struct record){0};
    }
    return true;
}

static bool
check_dropped(struct catalog *c)
{
    struct buffer records = {0};
    bool is_done = keys_scan(c, DROPPED_PREFIX, slice_str(""), add_dropped, &records,
                             NULL, &(struct error){0}) == T4_OK;

    for (size_t i = 0; i < records.len / sizeof(struct record); i++) {
        struct record *r = (struct record *)(void *)records.data + i;
        struct work w = {.catalog = c};

        is_done &= !c->is_stopping && drop_force_if_empty(&w, r) == T4_OK;
        record_free(r);
    }
    buffer_free(&records);
    return is_done;
}

/* The command cannot do this, because no server may be running then. */
void
losses_follow_reseed(struct catalog *c)
{
    struct leadership_recollection memory;
    char *dir;

    if (!node_leads(service_node(c->service)) || !service_is_ready(c->service) ||
        env_now_ns(c->env) < c->seed_retry_ns)
        return;
    dir = env_path(c->set->place.data_dir, FLEET_CATALOG);
    if (leadership_recall(c->env, dir, &memory, &(struct error){0}) == T4_OK &&
        epoch_of(memory.place.next_slot) != c->seed_epoch) {
        if (check_dropped(c))
            c->seed_epoch = epoch_of(memory.place.next_slot);
        else
            c->seed_retry_ns = env_now_ns(c->env) + 10 * SECOND;
    }
    mem_free(dir);
}

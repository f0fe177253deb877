/*
 * refill.c - decides how a damaged or lost store is filled again.
 *
 * The sources, from the best to the worst: the store's own objects, the standby's, the data
 * directories, a backup.  Only the first two keep the history.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/assert.h"
#include "base/memory.h"
#include "catalog/catalog.h"
#include "format/segment.h"
#include "log/objectlog/uploads.h"
#include "log/replication/replication.h"
#include "recover/recover_int.h"

#define HISTORY_LOSS "time travel to before the loss"

/* A repair of the catalog also lets the servers open the tenants that were set back with it. */
static bool
stays_as_it_is(const struct found_database *stored, const struct found_database *held)
{
    return stored != NULL && stored->state == STATE_SOUND &&
           (!database_is_tenant(stored) ||
            (held->lock_counter <= stored->lock_counter &&
             held->stored_index <= stored->summary.last_index));
}

/* True if a new lock would let the running servers go on without the writes of a stopped disk. */
static bool
may_strand_writes(const struct recovery_plan *p, bool force)
{
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c) {
            const struct found_database *stored = copy_find(p->primary, d->name);
            bool is_elsewhere = database_contains(stored, d);

            if (c->is_running || d != best_directory(p, d->name) ||
                (!force && stays_as_it_is(stored, d)))
                continue;
            EACH_COPY (other, p->inventory)
                is_elsewhere |= other->is_running && is_primary_directory(p, other) &&
                                database_contains(copy_find(other, d->name), d);
            if (!is_elsewhere)
                return true;
        }
    return false;
}

/* A lock that is made anew names the present servers, and the running ones go on at once. */
static void
name_lost_members(struct recovery_plan *p, struct plan_step *s,
                  const struct found_database *best)
{
    const struct found_database *stored = copy_find(p->primary, best->name);
    struct era_list eras;
    bool is_waiting = false;

    /* A store without its own lock and manifest does not list its other databases. */
    if (stored == NULL)
        stored = own_database(p->primary);
    if (stored->lock.counter > 0 || stored->state == STATE_SILENT || best->leads ||
        best->copy->peer_address[0] == '\0' || database_summary(best, &eras).eras == NULL)
        return;
    if (best->name[0] != '\0' && lead_sees_hosts(p, eras.writer))
        return;
    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, best->name);

        if (!is_primary_directory(p, c) || d == NULL)
            continue;
        if (cluster_same_directory(d->incarnation, eras.writer))
            return;
        is_waiting |= c->is_running;
    }
    if (is_waiting)
        step_loses_after(p, s, best, "that only the other members have");
}

struct plan_step *
refill_repair(struct recovery_plan *p, const struct found_copy *store,
              const struct found_copy *from, bool force, const char *text)
{
    /* The repair of a built-in store needs its directory's lock. */
    bool stops =
        store->is_built_in || (store == p->primary && may_strand_writes(p, force));
    struct plan_step *s;

    EACH_COPY (c, p->inventory)
        if (stops && strcmp(c->address, store->address) == 0)
            step_stop(p, c);
    s = step_command(p, ACTION_RUN, store, "store repair", text);
    step_word(p, s, "--object-store=%s", store->url);
    if (from != NULL)
        step_word(p, s, "--from-copy=%s", from->url);
    if (force)
        step_word(p, s, "--force");
    if (store != p->primary || stops)
        return s;
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c)
            if (d == best_directory(p, d->name))
                name_lost_members(p, s, d);
    return s;
}

/* --- from the directories ----------------------------------------------------------- */

/* The highest revision that a copy has given to writes that a restore, or else a re-seed, lacks; or 0. */
static int64_t
highest_abandoned(const struct recovery_plan *p, bool is_restore)
{
    int64_t highest = 0;

    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c)
            if (copy_is_live(c) && d->has_state && d->revision > highest &&
                (is_restore || (d->standing != STANDING_KEPT &&
                                !database_contains(best_directory(p, d->name), d))))
                highest = d->revision;
    return highest;
}

/* Among the copies that are kept. */
static bool
is_first_of_its_name(const struct recovery_plan *p, const struct found_database *d)
{
    EACH_COPY (c, p->inventory)
        if (copy_is_kept(c) && copy_find(c, d->name) != NULL)
            return copy_find(c, d->name) == d;
    return false;
}

/* The store that this directory has last used, if a re-seed in place would take it away from there. */
static const char *
store_left_by(const struct recovery_plan *p, const struct found_copy *c)
{
    const char *last = c->moved_from[0] != '\0' ? c->moved_from : c->address;

    return is_primary_directory(p, c) && !c->is_running && last[0] != '\0' &&
                   (p->primary == NULL || strcmp(last, p->primary->address) != 0)
               ? last
               : NULL;
}

/* Without --accept-loss, a re-seed takes no directory away from a store that still works. */
static bool
may_leave_working_store(const struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory) {
        const char *address = store_left_by(p, c);
        const struct found_database *old =
            address != NULL ? own_database(inventory_store_at(p->inventory, address))
                            : NULL;

        if (address != NULL &&
            (old == NULL || (old->state == STATE_SOUND && old->lock.move != MOVE_DONE)))
            return true;
    }
    return false;
}

/* A directory from another store needs a prefix that is empty, or that `cluster` shows to be ours. */
static bool
takes_all_donors(const struct recovery_plan *p)
{
    const struct found_database *old = own_database(p->primary);

    if (old->has_cluster || (old->state == STATE_EMPTY && !p->primary->has_leftovers))
        return true;
    EACH_COPY (c, p->inventory)
        if (store_left_by(p, c) != NULL)
            return false;
    return true;
}

/* A directory that only lists a branch knows its id, which is the name of its folder. */
static bool
is_namesake(const struct found_database *d, const struct found_database *other)
{
    const char *id = strrchr(d->place, '/'), *other_id = strrchr(other->place, '/');

    return d->name[0] != '\0' && !database_is_tenant(d) && id != NULL &&
           other_id != NULL && strcmp(id, other_id) != 0;
}

/* Mirrors what t4 store reseed says of one database.  Returns true if that needs --accept-loss. */
static bool
name_reseed_loss(struct recovery_plan *p, struct plan_step *s, const char *name,
                 bool is_in_place)
{
    const struct found_database *best = best_directory(p, name),
                                *stored = p->primary != NULL ? copy_find(p->primary, name)
                                                             : NULL;
    bool must_accept =
        stored != NULL && stored->state != STATE_EMPTY && stored->state != STATE_SILENT;

    if (is_in_place && stored != NULL && stored->lock.counter > 0 &&
        stored->standing == STANDING_KEPT && !stored->is_cleared)
        return stored->state != STATE_SOUND; /* a later plan deals with it */
    /* A branch's late upload may show that another server got further. */
    must_accept |= is_in_place && stored != NULL && stored->has_left_branches;
    must_accept |= name[0] == '\0' && may_leave_working_store(p);
    if (best == NULL) {
        step_loses(
            s, name,
            inventory_text(p->inventory, "all of %s, which no directory has", name));
        return true;
    }
    /* Nothing has read that tenant's prefix, which may have such an upload too. */
    must_accept |= is_in_place && stored == NULL && database_is_tenant(best);
    if (!best->leads)
        step_loses_after(p, s, best,
                         stored != NULL && stored->stored_index > best->summary.last_index
                             ? "that the store's log has lost"
                         : best->is_damaged
                             ? "that its damaged directory or another disk had"
                             : "that a disk which is not named here has");
    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, name);

        must_accept |= d != NULL && c->kind == KIND_DIRECTORY &&
                       (d->lineage != 0 || is_namesake(d, best)) &&
                       (d->is_uncertain || d->has_seen_more || !d->has_state);
        if (database_counts(d) && d->lineage == best->lineage &&
            !database_contains(best, d))
            step_loses_after(p, s, best,
                             inventory_text(p->inventory,
                                            "that %s has, up to revision %" PRId64,
                                            c->name, d->revision));
    }
    return must_accept;
}

static bool
name_reseed_losses(struct recovery_plan *p, struct plan_step *s, bool is_in_place)
{
    bool must_accept = false;

    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c)
            if (is_first_of_its_name(p, d))
                must_accept |= name_reseed_loss(p, s, d->name, is_in_place);
    return must_accept;
}

static void
clear_site_file(struct recovery_plan *p, const struct found_copy *c, const char *why)
{
    step_stop(p, c);
    step_add(p, ACTION_CLEAR, c,
             "Delete the file " SITE_KEY " in the data directory of %s. %s", c->name, why)
        ->place =
        inventory_text(p->inventory, "%s/" SITE_KEY, c->path != NULL ? c->path : "");
}

/* Returns true if a standby's objects have taken the place of the primary's. */
static bool
clear_overwritten_store(struct recovery_plan *p)
{
    const struct found_database *best = best_directory(p, "");
    const struct found_copy *store =
        inventory_store_at(p->inventory, best->copy->address);

    if (!best->copy->is_running || store == NULL || !site_follows(&store->site) ||
        copy_role(p->inventory, best->copy) != STORE_IS_PRIMARY)
        return false;
    EACH_COPY (c, p->inventory)
        if (strcmp(c->address, store->address) == 0)
            step_stop(p, c);
    step_clear(p, own_database(store),
               "because a standby's copy has replaced the primary's objects there");
    return true;
}

/* A re-seed judges a directory by its own file, which may be from before a change of roles. */
static void
clear_old_roles(struct recovery_plan *p, bool is_overwritten)
{
    /* Until it stops, a server may still copy that store's role into its directory. */
    EACH_COPY (c, p->inventory)
        if (is_primary_directory(p, c) &&
            (c->site.role != SITE_PRIMARY || is_overwritten) &&
            own_database(c)->lineage == p->best->lineage &&
            (!c->is_running || plan_stops(p, c)))
            clear_site_file(
                p, c,
                "That file does not say that this site is the primary, so the "
                "re-seed would refuse the directory.");
}

static void
name_donors(struct recovery_plan *p, struct plan_step *s)
{
    struct buffer endpoints = {0};

    EACH_COPY (c, p->inventory) {
        if (!is_primary_directory(p, c) || own_database(c)->lineage != p->best->lineage)
            continue;
        if (c->is_running && !plan_stops(p, c))
            buffer_printf(&endpoints, "%s%s", endpoints.len > 0 ? "," : "", c->endpoint);
        else if (c->path != NULL)
            step_word(p, s, "--data-dir=%s", c->path);
    }
    if (endpoints.len > 0)
        s->endpoints =
            inventory_text(p->inventory, "%.*s", SLICE_ARGS(buffer_slice(&endpoints)));
    buffer_free(&endpoints);
}

/* A server that has had no leader since the store went back takes it for sound. */
static bool
all_donors_know_of_loss(const struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        if (is_primary_directory(p, c) && c->is_running &&
            !own_database(c)->has_lost_store)
            return false;
    return true;
}

/*
 * Without the store, a leader that no running member follows commits nothing.  Its re-seed would
 * wait in vain for an entry that it has uploaded, and a stop costs no write.
 */
static bool
has_lone_leader(const struct recovery_plan *p)
{
    size_t n_running = 0, n_leaders = 0;

    EACH_COPY (c, p->inventory) {
        if (!is_primary_directory(p, c) || !c->is_running)
            continue;
        if (own_database(c)->follows || c->path == NULL)
            return false;
        n_running++;
        n_leaders += own_database(c)->leads;
    }
    return n_leaders > 0 && n_running > n_leaders;
}

/* A running server fills only a store that is lost, and a single one only while it leads. */
static bool
stop_donors(struct recovery_plan *p, bool stops_all)
{
    bool has_all_paths = true;

    EACH_COPY (c, p->inventory) {
        const struct found_database *used =
            own_database(inventory_store_at(p->inventory, c->address));
        bool uses_other_store =
            used != NULL && used->copy != p->primary && used->state == STATE_SOUND;

        if (!is_primary_directory(p, c) || !c->is_running ||
            (!stops_all && !uses_other_store && !c->is_built_in &&
             (c->n_servers > 0 || own_database(c)->leads)))
            continue;
        step_stop(p, c);
        has_all_paths &= c->path != NULL;
    }
    if (!has_all_paths)
        step_add(
            p, ACTION_OTHER, NULL,
            "Make the data directories of those servers readable here, and name them.");
    return has_all_paths;
}

/* Without a URL, they go to a new store.  Returns false if there is none. */
static bool
reseed_branch_servers(struct recovery_plan *p, const char *url)
{
    size_t before = p->steps.len;

    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c) {
            struct plan_step *s;

            if (!c->is_branch_server || d != best_directory(p, d->name) ||
                c->path == NULL)
                continue;
            step_stop(p, c);
            s = step_command(p, ACTION_TYPE, p->primary, "store reseed",
                             "Save a branch that has a server of its own. Check its "
                             "name, and add --promoted with that name if it had replaced "
                             "its parent, or else --none-promoted.");
            step_word(p, s, "--data-dir=%s", c->path);
            step_word(p, s, "--branch=%s", d->name);
            step_word(p, s, "--to=%s",
                      p->store_url = url != NULL ? url : plan_new_store(p));
            step_loses_after(p, s, d, "that a disk which is not named here has");
        }
    return p->steps.len > before;
}

void
refill_by_reseed(struct recovery_plan *p, bool is_in_place)
{
    const struct found_database *own = best_directory(p, ""),
                                *old = own_database(p->primary);
    int64_t above = highest_abandoned(p, false);
    bool is_lost =
        old == NULL || old->state != STATE_SOUND || is_in_place || p->is_set_back;
    bool loses_merges = false, has_damaged_log = false;
    struct plan_step *s;

    CHECK(own != NULL && (old != NULL || !is_in_place));
    if (unlist_namesakes(p) ||
        !stop_donors(p, !is_lost || above > 0 || has_lone_leader(p) ||
                            (p->is_set_back && !all_donors_know_of_loss(p))))
        return;
    set_aside_rivals(p, is_in_place);
    clear_old_roles(p, clear_overwritten_store(p));
    p->store_url = is_in_place ? p->primary->url : plan_new_store(p);
    if (old == NULL || old->state != STATE_SOUND || !is_in_place)
        reseed_branch_servers(p, p->store_url);
    s = step_command(p, ACTION_RUN, p->primary, "store reseed",
                     is_in_place ? "Fill the store again from the data directories."
                     : is_lost
                         ? "Fill a new store from the data directories."
                         : "Fill a new store from the data directories. The old one "
                           "keeps its objects, but is marked so that no server uses it.");
    p->replacing = s;
    name_donors(p, s);
    s->needs_no_settings = s->words.len == 2 * sizeof(char *);
    step_word(p, s, "--to=%s", p->store_url);
    if (above > 0)
        step_word(p, s, "--above-revision=%" PRId64, above);
    if (name_reseed_losses(p, s, is_in_place))
        step_word(p, s, "--accept-loss");
    step_loses(s, NULL, HISTORY_LOSS);
    EACH_DATABASE (d, own->copy) {
        loses_merges |= d->name[0] != '\0' && !database_is_tenant(d);
        has_damaged_log |=
            d->name[0] != '\0' && d->is_damaged && own->copy->peer_address[0] == '\0';
    }
    if (loses_merges)
        step_loses(s, NULL, "merging and resetting the present branches");
    for (uint32_t k = 0; k < own->copy->n_servers && !own->leads; k++)
        lead_note_unseen_member(p, own->copy, own->copy->server_id[k]);
    p->can_start = !has_damaged_log; /* the next plan sees where the store has gone on */
}

/* Returns a tenant with writes that a new store would not get from the directories, or NULL. */
static const struct found_database *
tenant_only_in_store(const struct recovery_plan *p)
{
    const struct found_database *own = own_database(p->primary);

    /* A catalog that lacks some of the store's entries may not list that tenant. */
    if (own == NULL || own->standing != STANDING_KEPT || p->primary->is_built_in ||
        (own->has_state && !database_contains(best_directory(p, ""), own)))
        return NULL;
    EACH_DATABASE (d, p->primary)
        if (database_is_tenant(d) && database_counts(d) &&
            !database_contains(best_directory(p, d->name), d))
            return d;
    return NULL;
}

/*
 * Replaces the server's own database.  A fleet's servers hold only the tenants that they have
 * opened, so it may have to keep its store, and replace only the catalog's prefix.
 */
static void
reseed_own_database(struct recovery_plan *p)
{
    const struct found_database *tenant = tenant_only_in_store(p);
    char *url;

    if (tenant == NULL) {
        refill_by_reseed(p, false);
        return;
    }
    if (!stop_donors(p, true))
        return;
    url = catalog_url_below(p->primary->url, FLEET_CATALOG);
    step_add(p, ACTION_CLEAR, p->primary,
             "Move all objects of %.*s to another place, and go on with this plan. Leave "
             "the rest of the store as it is: no data directory has all of %s, so a new "
             "store would lack it.",
             (int)strcspn(url, "?"), url, tenant->name)
        ->place = inventory_text(p->inventory, "%s", url);
    mem_free(url);
    EACH_DATABASE (d, p->primary)
        d->is_cleared =
            d->name[0] == '\0' ||
            slice_has_prefix(slice_str(d->name), slice_str(FLEET_CATALOG "/"));
    refill_by_reseed(p, true);
    p->can_start = false; /* the tenants may need steps of their own */
}

/* Its prefix lists them, and holds the checkpoints that they were forked from. */
static bool
has_branches(const struct found_database *stored)
{
    EACH_DATABASE (d, stored->copy)
        if (database_descends_from(d, stored))
            return true;
    return false;
}

struct plan_step *
refill_clear_hosted(struct recovery_plan *p, const struct found_database *stored)
{
    struct plan_step *s =
        step_clear(p, stored, "so that it can be filled again from the data directories");

    step_loses(s, NULL, HISTORY_LOSS);
    EACH_DATABASE (d, stored->copy) {
        const struct found_database *best = best_directory(p, d->name);

        if (!database_descends_from(d, stored) || database_contains(best, d))
            continue;
        if (best != NULL)
            step_loses_after(p, s, best, "that only the store has");
        else
            step_loses(s, d->name,
                       inventory_text(p->inventory, "all of %s, which no directory has",
                                      d->name));
    }
    return s;
}

/* A tenant or a branch has a prefix of its own, so the rest of its fleet need not stop. */
void
refill_from_directories(struct recovery_plan *p, const struct found_database *stored)
{
    if (database_is_tenant(stored) ||
        (stored->name[0] != '\0' && !directories_contain(p, p->primary) &&
         !has_branches(stored)))
        refill_clear_hosted(p, stored);
    else
        reseed_own_database(p);
}

/* --- from a backup ------------------------------------------------------------------ */

/* t4 restore can copy its log up to a lost archive.  Accepts NULL. */
static bool
has_readable_part(const struct found_database *d)
{
    return database_counts(d) && !d->copy->is_fleet && d->archived_index != 0 &&
           d->revision > 1;
}

/* Copying a snapshot's file changes its time. */
static bool
is_newer_backup(const struct found_database *d, const struct found_database *other)
{
    bool is_file = d->copy->kind == KIND_SNAPSHOT,
         other_is_file = other->copy->kind == KIND_SNAPSHOT;

    if ((is_file && (other_is_file || has_readable_part(other))) ||
        (other_is_file && has_readable_part(d)))
        return d->revision > other->revision;
    return d->time_ms > other->time_ms;
}

/* The last resort may also be a store that was replaced, or the part of one before a lost archive. */
static const struct found_copy *
newest_backup(const struct inventory *i)
{
    const struct found_copy *newest = NULL;

    EACH_COPY (c, i) {
        const struct found_database *d = own_database(c);

        if (d != NULL && d->has_state &&
            (!copy_is_live(c) || has_readable_part(d) ||
             (c->kind == KIND_STORE && !c->is_fleet &&
              d->standing == STANDING_REPLACED)) &&
            (newest == NULL || is_newer_backup(d, own_database(newest))))
            newest = c;
    }
    return newest;
}

/* Remains that cannot be repaired, and a store that does not answer, take no new database. */
static const char *
empty_store(struct recovery_plan *p)
{
    const struct found_database *old = own_database(p->primary);

    if (old != NULL && old->state == STATE_UNFINISHED) {
        step_clear(p, old, "because the command that began to fill it has not finished");
        return p->primary->url;
    }
    /* Servers mark an emptied prefix, so that nothing new is created there. */
    return old != NULL && old->state == STATE_EMPTY && old->lineage == 0 &&
                   old->standing == STANDING_KEPT && !p->primary->is_built_in &&
                   !p->primary->has_leftovers
               ? p->primary->url
               : plan_new_store(p);
}

static void
restore_backup(struct recovery_plan *p, const struct found_copy *backup)
{
    struct env *env = p->inventory->env;
    const struct found_database *own = own_database(backup);
    int64_t highest = highest_abandoned(p, true),
            clock = (int64_t)(env->wall_ns(env->state) / 1000);
    struct plan_step *s;

    p->store_url = empty_store(p);
    p->restored = backup;
    if (own->lock.move == MOVE_DONE)
        step_add(p, ACTION_CLEAR, backup,
                 "Delete the object " LOCK_KEY " of %s, which marks that store as moved.",
                 backup->name)
            ->place = inventory_text(p->inventory, "%s/" LOCK_KEY, backup->name);
    if (backup->kind == KIND_SNAPSHOT) {
        s = step_add(p, ACTION_START, NULL,
                     "Start one server with an empty data directory and without "
                     "--standby-of, and wait until it serves.");
        step_word(p, s, "--object-store=%s", p->store_url);
        step_word(p, s, "--from-snapshot=%s", backup->path);
        step_word(p, s, "--above-revision=%" PRId64, highest > clock ? highest : clock);
    } else if (backup->kind == KIND_FLEET_BACKUP) {
        s = step_command(p, ACTION_RUN, p->primary, "backup restore",
                         "Restore the newest backup.");
        step_word(p, s, "%s", backup->url);
        step_word(p, s, "--number=%" PRIu64, backup->backup_number);
        step_word(p, s, "--object-store=%s", p->store_url);
        if (highest > 0)
            step_word(p, s, "--above-revision=%" PRId64, highest);
    } else {
        s = step_command(
            p, ACTION_RUN, p->primary, "restore",
            own->archived_index != 0
                ? "Copy the part before the lost archive into an empty store. If the "
                  "bucket has an older version of that object, put it back instead."
                : "Restore the backup into an empty store.");
        step_word(p, s, "--from=%s", backup->url);
        step_word(p, s, "--into=%s", p->store_url);
        if (own->has_lost_end && own->revision > 1) {
            step_word(p, s, "--to-revision=%" PRId64, own->revision);
            step_word(p, s, "--with-users");
        } else if (own->standing == STANDING_REPLACED ||
                   lock_allows_late_uploads(&own->lock)) { /* it has no present state */
            step_word(p, s, "--to-revision=%" PRId64, own->revision);
        }
        if (own->archived_index != 0 && own->later_revision > 0)
            step_word(p, s, "--above-revision=%" PRId64, own->later_revision);
    }
    EACH_DATABASE (d, backup)
        /* A restored copy's revisions have jumped, so they do not show what it lacks. */
        if (backup->kind == KIND_RESTORED_COPY && d == own)
            step_loses(
                s, "",
                inventory_text(p->inventory,
                               "any writes after the state that was copied into %s",
                               backup->name));
        else if (d->has_state && (backup->is_fleet || d == own))
            step_loses_after(p, s, d, "");
    step_loses(s, NULL,
               backup->is_fleet ? "the databases and branches that the backup lacks"
                                : "the branches and the history");
    step_loses(s, NULL, USERS_LOSS);
    p->can_start = true;
}

/* --- the primary's own database ----------------------------------------------------- */

static bool
is_behind(const struct found_database *d, const struct found_database *other)
{
    return database_contains(other, d) && !database_contains(d, other);
}

/*
 * A server that leads behind its standby gives the standby's revisions to other writes.  It may
 * use a term again too, so no revision is known up to which both agree.
 */
static void
name_second_history(struct recovery_plan *p, struct plan_step *s,
                    const struct found_database *copied)
{
    if (is_behind(best_directory(p, copied->name), copied) ||
        (p->primary != NULL && is_behind(copy_find(p->primary, copied->name), copied)))
        step_loses(s, copied->name,
                   inventory_text(p->inventory,
                                  "any writes to %s that the primary has accepted, if it "
                                  "ran after it went back to an earlier state",
                                  database_label(copied)));
}

static void
promote(struct recovery_plan *p)
{
    struct plan_step *s;
    bool has_gap = p->standby->has_dropped_gap;

    EACH_DATABASE (d, p->standby)
        has_gap |= d->has_lost_end || d->has_free_slot;
    if (has_gap)
        set_aside_fuller_standbys(p);
    /* Until they meet the fence, they would acknowledge writes that are then lost (I17). */
    EACH_COPY (c, p->inventory)
        if (is_primary_directory(p, c))
            step_stop(p, c);
    s = step_command(p, ACTION_TYPE, p->standby, "standby promote",
                     "Make the standby the primary. Start its servers if they are "
                     "stopped, and keep clients away from the old site.");
    p->replacing = s;
    /* No repair touches a standby that has lost its primary. */
    if (own_database(p->standby)->has_archived_slots)
        s->text = inventory_text(p->inventory,
                                 "%s The command will stop at the damaged archive. Then "
                                 "run t4 recover again, which can have it rebuilt.",
                                 s->text);
    step_word(p, s, "--object-store=%s", p->standby->url);
    step_word(p, s, "--force");
    if (has_gap)
        step_word(p, s, "--accept-loss");
    EACH_DATABASE (d, p->standby)
        if (d->has_state)
            step_loses_after(p, s, d, "");
        else
            step_loses(
                s, d->name,
                inventory_text(p->inventory,
                               "any writes to %s that the standby's damaged copy lacks",
                               database_label(d)));
    EACH_DATABASE (d, p->standby)
        name_second_history(p, s, d);
    if (p->standby->is_fleet || p->standby->databases.len > sizeof(void *))
        step_loses(s, NULL, "the databases and branches that the standby has not copied");
    p->store_url = p->standby->url;
}

/* A directory that only its site's role keeps from being used. */
static bool
free_last_directory(struct recovery_plan *p)
{
    const struct found_database *last = p->best, *stored;
    size_t before = p->steps.len;

    EACH_COPY (c, p->inventory)
        if (p->best == NULL && c->kind == KIND_DIRECTORY && own_database(c) != NULL &&
            own_database(c)->has_state &&
            own_database(c)->standing == STANDING_REPLACED &&
            (last == NULL || database_beats(own_database(c), last)))
            last = own_database(c);
    if (last == NULL || last->copy->kind != KIND_DIRECTORY)
        return false;
    if (last->copy->site.role != SITE_PRIMARY)
        clear_site_file(
            p, last->copy,
            "It is the best copy, but that file says that another site is the primary.");
    stored = own_database(inventory_store_at(p->inventory, last->copy->address));
    if (stored != NULL && !stored->has_state && stored->lock.move == MOVE_STANDBY) {
        step_stop(p, last->copy);
        step_clear_object(p, stored, LOCK_KEY,
                          "That standby is too damaged for a promotion, and its lock "
                          "keeps a re-seed out.");
    }
    return p->steps.len > before;
}

/* Only a store lists branches, so a directory cannot add one that the store lacks. */
static const struct found_database *
branch_missing_in(const struct found_copy *store, const struct found_copy *directory)
{
    EACH_DATABASE (d, directory)
        if (database_counts(d) && !database_is_tenant(d) &&
            copy_find(store, d->name) == NULL)
            return d;
    return NULL;
}

/*
 * A repair names the copy's last leader as the one whose directory may continue the log.  In a
 * stopped cluster another server may lead first, and then that directory's later writes are lost.
 */
static bool
can_continue(const struct found_copy *directory, const struct found_copy *standby)
{
    bool any_may_lead = directory->n_servers > 0 && !directory->is_running;

    EACH_DATABASE (d, directory) {
        const struct found_database *copied = copy_find(standby, d->name);

        if (database_counts(d) && copied != NULL &&
            (copied->summary.last_index < d->stored_index ||
             copied->summary.term < d->summary.last_term ||
             (any_may_lead && !database_contains(copied, d))))
            return false;
    }
    return branch_missing_in(standby, directory) == NULL;
}

static void
name_unseen_writes(struct recovery_plan *p, struct plan_step *s,
                   const struct found_database *stored)
{
    const struct found_database *best = best_directory(p, stored->name);

    if (stored->has_state && (best == NULL || !best->leads))
        step_loses_after(p, s, database_contains(best, stored) ? best : stored,
                         "that a disk which is not named here has");
}

static void
refill_from_standby(struct recovery_plan *p)
{
    struct plan_step *s = refill_repair(
        p, p->primary, p->standby, false,
        "Copy the objects back from the standby. The servers add what else they have.");

    EACH_DATABASE (d, p->standby)
        name_unseen_writes(p, s, d);
}

/* True if a re-seed would lack writes that the standby has.  It leaves intact tenants in the store. */
static bool
needs_standby(const struct recovery_plan *p)
{
    if (tenant_only_in_store(p) == NULL)
        return !directories_contain(p, p->standby);
    EACH_DATABASE (d, p->standby) {
        const struct found_database *stored = copy_find(p->primary, d->name),
                                    *best = best_directory(p, d->name);

        if (database_counts(d) && !database_contains(best, d) &&
            !(d->name[0] != '\0' && database_counts(stored) &&
              database_contains(stored, d)))
            return true;
    }
    return false;
}

/* `backup` may be NULL. */
static void
fall_back_on(struct recovery_plan *p, const struct found_copy *backup)
{
    const struct found_database *old = own_database(p->primary);

    /* Only the catalog lists them, so the plan has not seen them all. */
    if (old != NULL && old->archived_index != 0 && p->primary->is_fleet)
        step_add(p, ACTION_OTHER, NULL,
                 "The fleet's catalog is damaged, but its databases may be intact. To "
                 "keep one, run t4 restore --from=%s/db/FOLDER --with-users --into=URL "
                 "with its folder.",
                 p->primary->name);
    if (backup != NULL && backup->kind != KIND_DIRECTORY)
        restore_backup(p, backup);
    else
        step_add(p, ACTION_OTHER, NULL,
                 "No usable copy was found. Name more data directories, the standby's "
                 "store, or a backup.");
}

/* The store's own database cannot be used. */
static void
replace_store(struct recovery_plan *p, const struct found_copy *keep)
{
    const struct found_database *old = own_database(p->primary),
                                *directory = best_directory(p, ""),
                                *copied = own_database(p->standby);
    const struct found_copy *backup =
        keep != NULL && (!copy_is_kept(keep) || has_readable_part(own_database(keep))) &&
                !keep->is_branch_server
            ? keep
            : newest_backup(p->inventory);
    bool is_empty =
        old != NULL && old->standing == STANDING_KEPT && !p->primary->is_built_in &&
        (old->state == STATE_EMPTY || old->state == STATE_ROOTLESS) &&
        !old->has_two_owners && !old->has_lost_names &&
        (old->lineage == 0 || (p->best != NULL && old->lineage == p->best->lineage));
    bool can_promote = database_counts(copied) &&
                       (copied->archived_index == 0 || copied->has_archived_slots);
    bool has_standby = can_promote && copied->state == STATE_SOUND &&
                       !(has_readable_part(old) && is_behind(copied, old));
    /* Until a running cluster has put its list back, a repair would make a single server's lock. */
    bool hides_cluster = is_empty && directory != NULL && directory->copy->is_running &&
                         directory->copy->n_servers > 0 && p->primary->n_servers == 0;

    if (old != NULL && old->state == STATE_SILENT)
        plan_note_unseen(
            p, inventory_text(p->inventory,
                              "the store %s; if this is only an outage, just wait",
                              p->primary->name));
    if (directory == NULL && (old == NULL || old->standing == STANDING_KEPT))
        plan_note_unseen(p, "the primary's servers and their data directories");
    if (has_standby && is_empty && !old->has_reseed_mark && !hides_cluster &&
        database_contains(directory, copied) && can_continue(directory->copy, p->standby))
        refill_from_standby(p);
    else if (has_standby && needs_standby(p))
        promote(p);
    else if (is_empty && !site_follows(&p->primary->site) && takes_all_donors(p) &&
             database_contains(directory, p->best))
        refill_by_reseed(p, true);
    else if (database_contains(directory, p->best))
        reseed_own_database(p);
    else if (can_promote && p->best == copied)
        promote(p);
    else if ((p->best != NULL || backup == NULL) && free_last_directory(p))
        return;
    else if (keep == NULL && reseed_branch_servers(p, is_empty ? p->primary->url : NULL))
        return;
    else
        fall_back_on(p, backup);
}

/* A follower notes no counters.  But without votes, each term of its log has come from the lock. */
static bool
has_later_term(const struct found_database *d, const struct found_database *stored)
{
    return stored->lock.n_members > 0 && !lock_has_votes(&stored->lock) &&
           database_contains(d, stored) && d->summary.last_term > stored->lock.term;
}

/* Without a leader, a server does not learn that a repair has ended the loss. */
static bool
still_lacks_store(const struct found_database *d, const struct found_database *stored)
{
    return d->has_lost_store &&
           (d->leads || d->follows || !lock_is_repaired(&stored->lock));
}

/* Returns a copy that has seen a later state of this stored database, or NULL. */
static const struct found_database *
find_witness(const struct recovery_plan *p, const struct found_database *stored)
{
    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, stored->name);

        if (d == NULL || d->standing != STANDING_KEPT || d->lineage != stored->lineage)
            continue;
        if (c == p->standby
                ? !database_contains(stored, d) && d->has_state && !stored->has_lost_end
                : c->kind == KIND_DIRECTORY && c->moved_from[0] == '\0' &&
                      strcmp(c->address, stored->copy->address) == 0 &&
                      (still_lacks_store(d, stored) ||
                       d->lock_counter > stored->lock_counter ||
                       d->manifest_counter > stored->manifest_counter ||
                       has_later_term(d, stored)))
            return d;
    }
    return NULL;
}

/* How far the directories know the store's log to have come. */
static uint64_t
remembered_end(const struct recovery_plan *p, const struct found_database *stored)
{
    uint64_t end = 0;

    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, stored->name);

        if (is_primary_directory(p, c) && database_counts(d) &&
            d->lineage == stored->lineage &&
            strcmp(c->address, stored->copy->address) == 0 && d->stored_index > end &&
            database_contains(d, stored))
            end = d->stored_index;
    }
    return end;
}

const struct found_database *
unlisted_branch(const struct recovery_plan *p)
{
    const struct found_database *own = best_directory(p, "");

    if (own == NULL || !database_contains(own, own_database(p->primary)) ||
        own->copy->is_fleet)
        return NULL;
    return branch_missing_in(p->primary, own->copy);
}

void
refill_clear_stray_slot(struct recovery_plan *p, const struct found_database *stored)
{
    char key[SLOT_KEY_BYTES];
    struct plan_step *s;

    EACH_COPY (c, p->inventory)
        if (strcmp(c->address, stored->copy->address) == 0)
            step_stop(p, c);
    slot_key(key, stored->stray_slot);
    s = step_clear_object(
        p, stored, key,
        "A server of another history wrote it after the store was set back.");
    step_loses_after(p, s, stored, "");
}

/* The fence of a repair or of a new leader has taken the slot that the standby's next segment needs. */
static bool
is_fenced_off(struct recovery_plan *p, const struct found_database *stored)
{
    if (lock_is_repaired(&stored->lock))
        return true;
    inventory_check_store(p->inventory, p->primary, p->standby);
    return stored->is_forked_from_other_site;
}

/* A restore in place begins with a checkpoint in the store, so no log can upload it again. */
static bool
lacks_restore(const struct found_database *stored, const struct found_database *directory)
{
    return database_contains(directory, stored) &&
           (databases_compare(directory, stored).causes & ERA_BIT(ERA_RESTORE)) != 0;
}

/*
 * After t4 forget, the two logs may have no slot in common that would show a fork.  So the
 * primary may have gone back with its store, unless a directory seems to have the standby's writes.
 */
static void
catch_up_from_standby(struct recovery_plan *p, const struct found_database *directory,
                      const struct found_database *copied)
{
    struct plan_step *s = refill_repair(p, p->primary, p->standby, true,
                                        "Bring the store up to date from the standby.");

    if (!database_contains(directory, copied))
        name_second_history(p, s, copied);
}

/* One object that went back can be made anew.  A whole prefix lacks a part of the log. */
bool
refill_set_back(struct recovery_plan *p, struct found_database *stored)
{
    const struct found_database *directory = best_directory(p, stored->name),
                                *copied = p->standby != NULL
                                              ? copy_find(p->standby, stored->name)
                                              : NULL;
    bool standby_has_more = database_counts(copied) &&
                            !database_contains(stored, copied) && !stored->has_lost_end;
    bool is_fenced = standby_has_more && is_fenced_off(p, stored);
    /*
     * Only the server's own database can be started with --accept-loss.  A repair has also raised
     * the counters that would show a witness.
     */
    bool is_lost_twice = stored->name[0] != '\0' && directory != NULL &&
                         !stored->has_lost_end &&
                         (remembered_end(p, stored) > directory->summary.last_index ||
                          (!directory->leads &&
                           (directory->oldest_index > stored->summary.last_index + 1 ||
                            lock_is_repaired(&stored->lock)))) &&
                         remembered_end(p, stored) > stored->summary.last_index;

    if (find_witness(p, stored) == NULL && !is_lost_twice && !stored->has_later_slots &&
        stored->stray_slot == 0 && !lacks_restore(stored, directory))
        return false;
    if (!stored->has_damaged_end)
        stored->problem = "it was set back to an earlier state";
    p->is_set_back = stored->name[0] == '\0';
    if (stored->stray_slot != 0 &&
        (!database_contains(directory, stored) || best_directory(p, "") == NULL))
        refill_clear_stray_slot(p, stored);
    else if (is_fenced && database_is_tenant(stored) &&
             !database_contains(directory, copied) &&
             (directory == NULL || !directory->leads))
        name_second_history(p, refill_clear_hosted(p, stored), copied);
    else if (is_fenced &&
             (database_is_tenant(stored) ||
              (database_contains(directory, copied) && best_directory(p, "") != NULL)))
        refill_from_directories(p, stored);
    else if (is_fenced)
        promote(p);
    else if (standby_has_more && database_contains(directory, copied) &&
             best_directory(p, "") != NULL && directory->revision > copied->revision &&
             directory->summary.last_term > copied->summary.term)
        refill_from_directories(p, stored); /* a repair would name an earlier leader */
    else if (standby_has_more && copied->summary.last_index >= remembered_end(p, stored))
        catch_up_from_standby(p, directory, copied);
    else if ((remembered_end(p, stored) <= stored->summary.last_index &&
              stored->stray_slot == 0 && unlisted_branch(p) == NULL &&
              !lacks_restore(stored, directory) &&
              !(stored->has_damaged_end && database_contains(directory, stored))) ||
             directory == NULL || best_directory(p, "") == NULL)
        name_unseen_writes(p,
                           refill_repair(p, p->primary, NULL, true,
                                         "Make the store's lock and manifest anew."),
                           stored);
    else
        refill_from_directories(p, stored);
    return true;
}

/* A plan that proposed such a repair would propose it again and again. */
bool
refill_is_beyond_repair(struct recovery_plan *p, const struct found_copy *standby)
{
    const struct store_check *check =
        inventory_check_store(p->inventory, p->primary, standby);

    return !check->has_failed && check->repairs == 0 && check->problems > 0;
}

/* A leader rebuilds it by itself, and so does a single server that has the whole log. */
bool
refill_archive(struct recovery_plan *p, const struct found_database *stored)
{
    const struct found_database *best = best_directory(p, stored->name);
    struct plan_step *s;

    if (!stored->has_archived_slots ||
        (database_contains(best, stored) &&
         best->summary.last_index >= stored->stored_index &&
         (best->leads || best->follows || best->copy->peer_address[0] == '\0')))
        return false;
    s = refill_repair(p, p->primary, NULL, !stored->lock.released,
                      "Replace the lost archive with the segments that it was made of.");
    if (best == NULL && !stored->lock.released) {
        plan_note_unseen(p, "the primary's servers and their data directories");
        step_loses(s, NULL,
                   "any writes that a server which is not named here has not uploaded");
    }
    return true;
}

bool
refill_end_from_standby(struct recovery_plan *p, const struct found_database *stored)
{
    const struct found_database *copied =
        p->standby != NULL ? copy_find(p->standby, stored->name) : NULL;

    if (!stored->has_lost_end || !database_counts(copied) ||
        lacks_restore(stored, best_directory(p, stored->name)) ||
        database_contains(stored, copied) ||
        inventory_check_store(p->inventory, p->primary, p->standby)->repairs == 0)
        return false;
    /* Only a new manifest can list that restore. */
    refill_repair(p, p->primary, p->standby, lacks_restore(stored, copied),
                  "Copy the end of the log back from the standby.");
    return true;
}

/* Its promotion cannot pass a lost archive, but its servers have copied more. */
static void
reseed_unopened_site(struct recovery_plan *p)
{
    if (!stop_donors(p, true))
        return;
    step_clear_object(p, own_database(p->primary), LOCK_KEY,
                      "A change of roles cannot open that damaged database, and its lock "
                      "keeps a re-seed out.");
    reseed_own_database(p);
}

bool
refill_primary(struct recovery_plan *p, const struct found_copy *keep)
{
    struct found_database *own = own_database(p->primary);
    const struct found_database *copied = own_database(p->standby);
    bool is_ours =
        own != NULL && own->standing == STANDING_KEPT &&
        (p->best == NULL || own->lineage == 0 || own->lineage == p->best->lineage);
    /* A repair would take an unfinished re-seed for the database, without its jump. */
    bool is_repairable =
        is_ours &&
        ((own->state == STATE_DAMAGED && !refill_is_beyond_repair(p, NULL)) ||
         (own->has_lost_fence && own->state == STATE_SOUND &&
          inventory_check_store(p->inventory, p->primary, NULL)->repairs > 0) ||
         (own->state == STATE_ROOTLESS &&
          !(own->has_reseed_mark && best_directory(p, "") != NULL) &&
          inventory_check_store(p->inventory, p->primary, NULL)->problems == 0 &&
          !p->primary->check.has_failed));

    if (is_ours && own->has_lost_names &&
        (best_directory(p, "") == NULL || !best_directory(p, "")->leads))
        replace_store(p, keep);
    else if (is_ours &&
             ((own->state == STATE_DAMAGED && !own->has_state) ||
              own->has_archived_slots) &&
             own->lock.move == MOVE_STANDBY && p->primary->site.counter > 0 &&
             !site_follows(&p->primary->site))
        step_clear_object(p, own, LOCK_KEY,
                          "A change of roles cannot open that damaged database, and its "
                          "lock keeps a repair out.");
    else if (is_repairable)
        refill_repair(p, p->primary, NULL, false,
                      "Make the lost objects anew from the rest of the store.");
    else if (is_ours && own->state == STATE_DAMAGED && database_counts(copied) &&
             !refill_is_beyond_repair(p, p->standby))
        refill_repair(p, p->primary, p->standby, false,
                      "Copy the lost objects from the standby.");
    else if (!is_ours || own->state != STATE_SOUND)
        replace_store(p, keep);
    else if (refill_end_from_standby(p, own) || refill_archive(p, own))
        return true;
    else if (database_is_cut_short(p, own))
        replace_store(p, keep);
    else if (own->archived_index != 0 && own->lock.move == MOVE_STANDBY)
        reseed_unopened_site(p);
    else if (!refill_set_back(p, own)) {
        if (remembered_end(p, own) > own->stored_index) {
            own->stored_index = remembered_end(p, own);
            own->looks_complete = !own->has_lost_end;
            own->has_lost_end = true;
            own->problem = "the end of its log is lost";
        }
        return false;
    }
    return true;
}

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
#include "log/objectlog/uploads.h"
#include "log/replication/replication.h"
#include "recover/recover_int.h"

/* True if only a stopped disk has some writes.  After a repair, running servers might go on without them. */
static bool
may_strand_writes(const struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c) {
            bool is_elsewhere = database_contains(copy_find(p->primary, d->name), d);

            if (c->is_running || d != best_directory(p, d->name))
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
    bool stops = store->is_built_in || (store == p->primary && may_strand_writes(p));
    struct plan_step *s;

    if (stops)
        step_stop_site(p, store);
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

/* True if a re-seed into the primary's prefix takes a directory away from another store. */
static bool
moves_a_directory(const struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        if (is_primary_directory(p, c) && (!c->is_running || plan_stops(p, c)) &&
            c->address[0] != '\0' &&
            (c->moved_from[0] != '\0' || p->primary == NULL ||
             strcmp(c->address, p->primary->address) != 0))
            return true;
    return false;
}

/* Returns true unless every copy of it is intact, and the chosen one has all their writes. */
static bool
name_reseed_loss(struct recovery_plan *p, struct plan_step *s, const char *name,
                 bool is_in_place)
{
    const struct found_database *best = best_directory(p, name),
                                *stored = p->primary != NULL ? copy_find(p->primary, name)
                                                             : NULL;
    bool has_doubt = stored != NULL &&
                     (stored->has_left_branches ||
                      (stored->state != STATE_EMPTY && stored->state != STATE_SILENT));

    if (is_in_place && stored != NULL && stored->lock.counter > 0 && !stored->is_replaced)
        return stored->state != STATE_SOUND; /* it stays as it is */
    if (best == NULL) {
        step_loses(
            s, name,
            inventory_text(p->inventory, "all of %s, which no directory has", name));
        return true;
    }
    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, name);

        has_doubt |= d != NULL && c->kind == KIND_DIRECTORY &&
                     ((stored == NULL && database_is_tenant(d)) || d->is_uncertain ||
                      d->has_seen_more || !d->has_state || d->lineage != best->lineage);
    }
    return step_continues_from(
               p, s, best,
               stored != NULL && stored->stored_index > best->summary.last_index
                   ? "that the store's log has lost"
               : best->is_damaged ? "that its damaged directory or another disk had"
                                  : "that a disk which is not named here has") ||
           has_doubt;
}

/* Only in the plainest case must the command stop at a loss that the plan has not foreseen. */
static void
name_reseed_losses(struct recovery_plan *p, struct plan_step *s, bool is_in_place)
{
    const struct found_copy *own = best_directory(p, "")->copy;
    bool accepts = moves_a_directory(p), has_branch = false, replaces = false;

    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c) {
            const struct found_database *best =
                d->is_replaced && is_in_place ? best_directory(p, d->name) : NULL;

            if (best != NULL && !best->copy->is_branch_server)
                step_word(p, s, "--replace=%s",
                          d->name[0] != '\0' ? d->name
                          : c->is_fleet      ? FLEET_CATALOG
                                             : OWN_DATABASE);
            replaces |= best != NULL && d->state == STATE_SOUND;
            if (is_first_of_its_name(p, d))
                accepts |= name_reseed_loss(p, s, d->name, is_in_place);
            has_branch |= c == own && d->name[0] != '\0' && !database_is_tenant(d);
        }
    if (accepts)
        step_word(p, s, "--accept-loss");
    step_loses(s, NULL,
               inventory_text(p->inventory, "time travel to before the loss%s%s",
                              has_branch ? ", and merging and resetting branches" : "",
                              replaces ? ", wherever the disks' logs cannot continue the "
                                         "store's"
                                       : ""));
}

/* A directory may be from before a change of roles, or a standby's copy may have got into its store. */
static bool
changes_role(const struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory) {
        const struct found_database *used =
            own_database(inventory_store_at(p->inventory, c->address));

        if (is_primary_directory(p, c) &&
            (c->becomes_primary || (c->site.role != SITE_PRIMARY && !c->is_running) ||
             (used != NULL && lock_is_read_only(&used->lock))))
            return true;
    }
    return false;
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

/* A store that can be read is replaced only under stopped servers, or those that have given it up. */
static bool
needs_stopped_servers(const struct recovery_plan *p, bool is_in_place)
{
    const struct found_database *old = own_database(p->primary);

    EACH_COPY (c, p->inventory)
        if (is_primary_directory(p, c) && c->is_running && old != nullptr &&
            (is_in_place ? old->is_replaced
                         : old->state == STATE_SOUND && !own_database(c)->has_lost_store))
            return true;
    return false;
}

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
            !(stops_all || uses_other_store || c->is_built_in || c->refuses_reseed))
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
            const struct found_database *stored =
                p->primary != NULL && url == p->primary->url
                    ? copy_find(p->primary, d->name)
                    : NULL;
            struct plan_step *s;

            if (!c->is_branch_server || d != best_directory(p, d->name) ||
                c->path == NULL || (database_counts(stored) && !stored->is_replaced))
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
            if (stored != NULL && stored->is_replaced) {
                step_word(p, s, "--replace=%s", d->name);
                step_word(p, s, "--accept-loss");
            }
            step_continues_from(p, s, d, "that a disk which is not named here has");
        }
    return p->steps.len > before;
}

void
refill_by_reseed(struct recovery_plan *p, bool is_in_place)
{
    const struct found_database *own = best_directory(p, ""),
                                *old = own_database(p->primary);
    bool as_primary = changes_role(p);
    struct plan_step *s;
    int64_t above;

    CHECK(own != NULL && (old != NULL || !is_in_place));
    give_up_namesakes(p);
    above = highest_abandoned(p, false);
    if (!stop_donors(p, as_primary || above > 0 || needs_stopped_servers(p, is_in_place)))
        return;
    set_aside_rivals(p);
    p->store_url = is_in_place ? p->primary->url : plan_new_store(p);
    reseed_branch_servers(p, p->store_url);
    s = p->replacing = step_command(
        p, ACTION_RUN, p->primary, "store reseed",
        is_in_place ? "Fill the store again from the data directories."
        : old == NULL || old->state != STATE_SOUND
            ? "Fill a new store from the data directories."
            : "Fill a new store from the data directories. The old one keeps its "
              "objects, but is marked so that no server uses it.");
    name_donors(p, s);
    s->needs_no_settings = s->words.len == 2 * sizeof(char *);
    step_word(p, s, "--to=%s", p->store_url);
    if (as_primary)
        step_word(p, s, "--as-primary");
    if (above > 0)
        step_word(p, s, "--above-revision=%" PRId64, above);
    name_reseed_losses(p, s, is_in_place);
    for (uint32_t k = 0; k < own->copy->n_servers && !own->leads; k++)
        lead_note_unseen_member(p, own->copy, own->copy->server_id[k]);
    /* The next plan sees what else a store needs that keeps some of its databases. */
    p->can_start = !is_in_place || (old->state != STATE_SOUND && !old->is_replaced);
    EACH_DATABASE (d, own->copy)
        p->can_start &= d->name[0] == '\0' || !d->is_damaged;
}

/* True if a new store would lack writes to a branch or a tenant that the present one has. */
static bool
must_keep_store(const struct recovery_plan *p)
{
    const struct found_database *own = own_database(p->primary);

    /* An own database that lacks some of the store's entries may not list them. */
    if (own == NULL || own->standing != STANDING_KEPT ||
        site_follows(&p->primary->site) || own->has_lost_names ||
        (own->has_state && !database_contains(best_directory(p, ""), own)))
        return false;
    return !directories_contain(p, p->primary);
}

/*
 * If a disk cannot continue the store's log, a new store leaves the history in the old one.  But a
 * branch or a tenant is not worth a new URL.
 */
void
refill_from_directories(struct recovery_plan *p)
{
    const struct found_database *own = own_database(p->primary),
                                *best = best_directory(p, "");
    bool is_continued =
        database_contains(best, own) && own->state == STATE_SOUND && !p->is_set_back &&
        own->archived_index == 0 && !own->has_lost_names && own->lock.move == MOVE_NONE &&
        best->oldest_index <= own->summary.last_index + !own->summary.last_index;

    refill_by_reseed(p, own != NULL && own->standing == STANDING_KEPT &&
                            (!own->is_replaced || is_continued || must_keep_store(p)));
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

/* Remains, and the mark that servers leave in an emptied prefix, keep a new database out. */
static const char *
empty_store(struct recovery_plan *p)
{
    const struct found_database *old = own_database(p->primary);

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

/* Lets a directory go on that only its site's role keeps from being used. */
static bool
free_last_directory(struct recovery_plan *p)
{
    const struct found_database *last = p->best;

    EACH_COPY (c, p->inventory)
        if (p->best == NULL && c->kind == KIND_DIRECTORY && own_database(c) != NULL &&
            own_database(c)->has_state &&
            own_database(c)->standing == STANDING_REPLACED &&
            (last == NULL || database_beats(own_database(c), last)))
            last = own_database(c);
    if (last == NULL || last->copy->kind != KIND_DIRECTORY || last->copy->becomes_primary)
        return false;
    last->copy->becomes_primary = true;
    EACH_DATABASE (d, last->copy)
        if (d->standing == STANDING_REPLACED)
            d->standing = STANDING_KEPT;
    p->best = last;
    return true;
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

/* True if a copy from the standby puts back all that the store had. */
static bool
has_all_objects(const struct found_copy *standby, const struct found_copy *directory)
{
    EACH_DATABASE (d, directory) {
        const struct found_database *copied = copy_find(standby, d->name);

        if (database_counts(d) && copied != NULL &&
            (copied->summary.last_index < d->stored_index ||
             copied->summary.term < d->summary.last_term))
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

/* True if a re-seed would lack writes that the standby has.  It leaves intact tenants in the store. */
static bool
needs_standby(const struct recovery_plan *p)
{
    if (!must_keep_store(p))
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
    struct found_database *old = own_database(p->primary);
    const struct found_database *directory = best_directory(p, ""),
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
        database_contains(directory, copied) &&
        has_all_objects(p->standby, directory->copy) && !changes_role(p)) {
        struct plan_step *s = refill_repair(p, p->primary, p->standby, false,
                                            "Copy the objects back from the standby. The "
                                            "servers add what else they have.");

        EACH_DATABASE (d, p->standby)
            name_unseen_writes(p, s, d);
    } else if (has_standby && needs_standby(p)) {
        promote(p);
    } else if (database_contains(directory, p->best)) {
        /* A directory from another store needs a prefix that is empty, or clearly ours. */
        if (is_empty && !site_follows(&p->primary->site) &&
            (old->has_cluster || !moves_a_directory(p) ||
             (old->state == STATE_EMPTY && !p->primary->has_leftovers))) {
            refill_by_reseed(p, true);
            return;
        }
        if (old != NULL)
            old->is_replaced = true;
        refill_from_directories(p);
    } else if (can_promote && p->best == copied) {
        promote(p);
    } else if ((p->best != NULL || backup == NULL) && free_last_directory(p)) {
        replace_store(p, keep);
    } else if (keep != NULL ||
               !reseed_branch_servers(p, is_empty ? p->primary->url : NULL)) {
        fall_back_on(p, backup);
    }
}

/* --- a readable database ------------------------------------------------------------ */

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

/* How far the directories know the store's log to have come.  A damaged log may be shorter than that. */
static uint64_t
remembered_end(const struct recovery_plan *p, const struct found_database *stored)
{
    uint64_t end = 0;

    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, stored->name);

        if (is_primary_directory(p, c) && database_counts(d) && d->stored_index > end &&
            strcmp(c->address, stored->copy->address) == 0 &&
            (database_contains(d, stored) ||
             (database_contains(stored, d) && d->is_uncertain &&
              stored->lock.n_members == 0 &&
              d->summary.generation == stored->summary.generation)))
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

/* A restore in place begins with a checkpoint in the store, so no log can upload it again. */
static bool
lacks_restore(const struct found_database *stored, const struct found_database *directory)
{
    return database_contains(directory, stored) &&
           (databases_compare(directory, stored).causes & ERA_BIT(ERA_RESTORE)) != 0;
}

/* What a readable database needs before any server may lead it. */
enum remedy {
    NO_REMEDY,
    END_FROM_STANDBY,
    ARCHIVE_FROM_SLOTS,
    CATCH_UP,  /* with the standby */
    NEW_ROOTS, /* only the lock or the manifest went back */
    PROMOTION,
    FROM_DIRECTORY
};

static bool
was_set_back(const struct recovery_plan *p, const struct found_database *stored)
{
    return find_witness(p, stored) != NULL || stored->has_later_slots ||
           stored->stray_slot != 0 ||
           lacks_restore(stored, best_directory(p, stored->name));
}

/* One object that went back can be made anew.  A whole prefix lacks a part of the log. */
static enum remedy
remedy_of_set_back(struct recovery_plan *p, const struct found_database *stored,
                   const struct found_database *copied)
{
    const struct found_database *directory =
        best_directory(p, "") != NULL ? best_directory(p, stored->name) : NULL;
    uint64_t remembered = remembered_end(p, stored);

    if (stored->stray_slot != 0) /* otherwise an era from the store gives that slot up */
        return database_contains(directory, stored) ? FROM_DIRECTORY : NO_REMEDY;
    if (copied != NULL && !stored->has_lost_end) {
        /* The fence of a repair or a new leader may have taken the slot of its next segment. */
        inventory_check_store(p->inventory, p->primary, p->standby);
        if (lock_is_repaired(&stored->lock) || stored->is_forked_from_other_site)
            return database_contains(directory, copied) ||
                           (database_is_tenant(stored) && directory != NULL &&
                            directory->leads)
                       ? FROM_DIRECTORY
                       : PROMOTION;
        /* A repair would name an earlier leader than the directory's. */
        if (copied->summary.last_index >= remembered)
            return database_contains(directory, copied) &&
                           directory->revision > copied->revision &&
                           directory->summary.last_term > copied->summary.term
                       ? FROM_DIRECTORY
                       : CATCH_UP;
    }
    return directory != NULL &&
                   (remembered > stored->summary.last_index ||
                    (stored->name[0] == '\0' && unlisted_branch(p) != NULL) ||
                    lacks_restore(stored, directory) || stored->has_damaged_end) &&
                   database_contains(directory, stored)
               ? FROM_DIRECTORY
               : NEW_ROOTS;
}

static enum remedy
remedy_of(struct recovery_plan *p, const struct found_database *stored)
{
    const struct found_database *best = best_directory(p, stored->name),
                                *copied = p->standby != NULL
                                              ? copy_find(p->standby, stored->name)
                                              : NULL;
    bool has_donor = best != NULL && best_directory(p, "") != NULL;

    if (stored->standing == STANDING_GIVEN_UP)
        return has_donor ? FROM_DIRECTORY : NO_REMEDY;
    if (stored->state != STATE_SOUND)
        return NO_REMEDY;
    if (!database_counts(copied) || database_contains(stored, copied))
        copied = NULL;
    if (stored->has_lost_end && copied != NULL && !lacks_restore(stored, best) &&
        inventory_check_store(p->inventory, p->primary, p->standby)->repairs > 0)
        return END_FROM_STANDBY;
    /* A leader rebuilds an archive by itself. */
    if (stored->has_archived_slots && (best == NULL || !(best->leads || best->follows) ||
                                       best->summary.last_index < stored->stored_index))
        return ARCHIVE_FROM_SLOTS;
    if (database_is_cut_short(p, stored))
        return NO_REMEDY;
    if (stored->archived_index != 0 && stored->lock.move == MOVE_STANDBY && has_donor)
        return FROM_DIRECTORY; /* a change of roles cannot open it */
    return was_set_back(p, stored) ? remedy_of_set_back(p, stored, copied) : NO_REMEDY;
}

static void
note_remembered_end(const struct recovery_plan *p, struct found_database *d)
{
    if (d->state != STATE_SOUND || remembered_end(p, d) <= d->stored_index)
        return;
    d->stored_index = remembered_end(p, d);
    d->has_lost_end = true;
    d->problem = "the end of its log is lost";
}

bool
refill_readable(struct recovery_plan *p, struct found_database *d)
{
    const struct found_database *best = best_directory(p, d->name),
                                *copied = p->standby != NULL
                                              ? copy_find(p->standby, d->name)
                                              : NULL;
    enum remedy remedy = remedy_of(p, d);
    struct plan_step *s;

    if (remedy >= CATCH_UP && d->standing == STANDING_KEPT && was_set_back(p, d)) {
        d->problem =
            d->has_damaged_end ? d->problem : "it was set back to an earlier state";
        p->is_set_back = d->name[0] == '\0';
    }
    switch (remedy) {
    case NO_REMEDY: note_remembered_end(p, d); return false;
    case END_FROM_STANDBY: /* only a new manifest can list a restore */
        refill_repair(p, p->primary, p->standby, lacks_restore(d, copied),
                      "Copy the end of the log back from the standby.");
        break;
    case ARCHIVE_FROM_SLOTS:
        s = refill_repair(
            p, p->primary, NULL, !d->lock.released,
            "Replace the lost archive with the segments that it was made of.");
        if (best != NULL || d->lock.released)
            break;
        plan_note_unseen(p, "the primary's servers and their data directories");
        step_loses(s, NULL,
                   "any writes that a server which is not named here has not uploaded");
        break;
    case CATCH_UP: /* after t4 forget, the logs may have no common slot that shows a fork */
        s = refill_repair(p, p->primary, p->standby, true,
                          "Bring the store up to date from the standby.");
        if (!database_contains(best, copied))
            name_second_history(p, s, copied);
        break;
    case NEW_ROOTS:
        name_unseen_writes(p,
                           refill_repair(p, p->primary, NULL, true,
                                         "Make the store's lock and manifest anew."),
                           d);
        break;
    case PROMOTION: promote(p); break;
    case FROM_DIRECTORY:
        EACH_DATABASE (other, p->primary)
            other->is_replaced = remedy_of(p, other) == FROM_DIRECTORY;
        refill_from_directories(p);
    }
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
    else if (is_repairable)
        refill_repair(p, p->primary, NULL, false,
                      "Make the lost objects anew from the rest of the store.");
    else if (is_ours && own->state == STATE_DAMAGED && database_counts(copied) &&
             !refill_is_beyond_repair(p, p->standby))
        refill_repair(p, p->primary, p->standby, false,
                      "Copy the lost objects from the standby.");
    else if (is_ours && refill_readable(p, own))
        return true;
    else if (!is_ours || own->state != STATE_SOUND || database_is_cut_short(p, own))
        replace_store(p, keep);
    else
        return false;
    return true;
}

/*
 * hosted.c - decides how the branches, tenants and other objects of a sound store come back.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "recover/recover_int.h"

/* A standby's servers would refuse a write.  NULL: only those were named.  Empty: none was. */
static const char *
primary_endpoints(struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        if (is_primary_directory(p, c) && c->is_running && !plan_stops(p, c))
            return c->endpoint;
    EACH_COPY (c, p->inventory)
        if (c->is_running && copy_role(p->inventory, c) == STORE_IS_STANDBY)
            return NULL;
    return "";
}

/* No server can begin from such a checkpoint, but a copy of it can be made. */
static const char *
older_checkpoint(struct recovery_plan *p, const struct found_database *d, int64_t above)
{
    if (d->archived_index != 0 && d->revision > above)
        return inventory_text(p->inventory,
                              " It can be read up to revision %" PRId64
                              ". To keep that, first run t4 restore --from=%.*s "
                              "--to-revision=%" PRId64 " --with-users --into=URL.",
                              d->revision, (int)strcspn(d->place, "?"), d->place,
                              d->revision);
    return d->older_revision <= above
               ? ""
               : inventory_text(p->inventory,
                                " Its checkpoint of revision %" PRId64
                                " is intact. To keep that, first run t4 restore "
                                "--from=%.*s --checkpoint=%" PRId64
                                " --with-users --into=URL.",
                                d->older_revision, (int)strcspn(d->place, "?"), d->place,
                                d->older_index);
}

/* A restore gives a tenant a new id, so a backup with another id may still be the right one. */
static bool
is_better_backup(const struct found_database *saved, const struct found_database *other,
                 uint64_t tenant_id)
{
    if ((saved->tenant_id == tenant_id) != (other->tenant_id == tenant_id))
        return saved->tenant_id == tenant_id;
    if (saved->revision != other->revision)
        return saved->revision > other->revision;
    return own_database(saved->copy)->time_ms > own_database(other->copy)->time_ms;
}

static const struct found_database *
best_backup(const struct recovery_plan *p, const struct found_database *d)
{
    const struct found_database *best = NULL;

    EACH_COPY (c, p->inventory) {
        const struct found_database *saved = copy_find(c, d->name);

        if (c->kind == KIND_FLEET_BACKUP && saved != NULL && saved->has_state &&
            (best == NULL || is_better_backup(saved, best, d->tenant_id)))
            best = saved;
    }
    return best;
}

/* Its branches go with it, even if they are intact. */
static void
give_up_branches(struct recovery_plan *p, struct plan_step *s,
                 const struct found_database *d, bool has_backup)
{
    const char *example = NULL;

    EACH_DATABASE (branch, d->copy) {
        if (!database_descends_from(branch, d))
            continue;
        if (example == NULL && branch->has_state)
            example = branch->name + strlen(d->name) + 1;
        step_loses(s, branch->name,
                   inventory_text(p->inventory,
                                  has_backup ? "the branch %s, or all writes to it that "
                                               "the backup lacks"
                                             : "all of %s",
                                  branch->name));
    }
    if (example != NULL && database_is_tenant(d))
        s->text = inventory_text(p->inventory,
                                 "%s To keep a branch, first try t4 restore --from=%.*s "
                                 "--branch=%s --with-users --into=URL.",
                                 s->text, (int)strcspn(d->place, "?"), d->place, example);
}

static const char *
doubt_of(const struct found_database *d, const struct found_database *saved)
{
    return saved->tenant_id == d->tenant_id
               ? ""
               : " The backup's database has another id. Unless this one was restored "
                 "from it, that is a different database with the same name: then leave "
                 "the backup out.";
}

static void
restore_tenant(struct recovery_plan *p, const struct found_database *d,
               const struct found_database *saved)
{
    struct plan_step *s = step_command(
        p, ACTION_TYPE, p->primary, "backup restore",
        inventory_text(p->inventory, "Restore %s into the running fleet.%s%s", d->name,
                       doubt_of(d, saved), older_checkpoint(p, d, saved->revision)));

    step_word(p, s, "%s", saved->copy->url);
    step_word(p, s, "--only=%s", d->name);
    s->endpoints = primary_endpoints(p);
    step_loses_after(p, s, saved, "");
    step_loses(s, NULL, USERS_LOSS);
    give_up_branches(p, s, d, true);
}

static void
give_up_hosted(struct recovery_plan *p, const struct found_database *d)
{
    const struct found_database *saved = best_backup(p, d);
    struct plan_step *s;

    if (saved != NULL) {
        restore_tenant(p, d, saved);
        return;
    }
    s = step_add(
        p, ACTION_OTHER, NULL,
        "No usable copy of %s was found. Name a backup or more data directories, or "
        "remove it with %s.%s",
        d->name,
        database_is_tenant(d) ? "t4 database drop --force" : "t4 branch unfork --force",
        older_checkpoint(p, d, 1));
    s->place = d->name;
    step_loses(s, d->name, inventory_text(p->inventory, "all of %s", d->name));
    give_up_branches(p, s, d, false);
}

/* Unless a repair helps, only another copy can bring such a branch or tenant back. */
static bool
is_gone(const struct found_database *d)
{
    return d->name[0] != '\0' && (d->state == STATE_EMPTY || d->state == STATE_ROOTLESS ||
                                  (d->state == STATE_DAMAGED && !d->has_state));
}

static bool
has_gone_hosted(const struct recovery_plan *p)
{
    EACH_DATABASE (d, p->primary)
        if (is_gone(d) || database_is_cut_short(p, d))
            return true;
    return false;
}

/* A repair and a re-seed find the tenants through the catalog, so its log must be mended first. */
static bool
awaits_catalog(const struct recovery_plan *p)
{
    EACH_DATABASE (d, p->primary)
        if (d->is_presumed && own_database(p->primary)->has_lost_end)
            return true;
    return false;
}

/* While the site is opening, its servers open the sound databases by themselves. */
static bool
is_left_closed(const struct found_database *d)
{
    const struct site_object *site = &d->copy->site;

    return site->counter > 0 && d->state == STATE_SOUND && d->archived_index == 0 &&
           d->lock.move == MOVE_STANDBY &&
           (site->role == SITE_PRIMARY ||
            (site->role == SITE_OPENING && site->jump > 0 && d->has_lost_end));
}

bool
refill_resume_promotion(struct recovery_plan *p, const struct found_copy *store)
{
    struct plan_step *s = NULL;

    EACH_DATABASE (d, store) {
        if (!is_left_closed(d))
            continue;
        if (s == NULL) {
            s = step_command(p, ACTION_TYPE, store, "standby promote",
                             "Open the databases that a change of roles has left closed "
                             "because of damage.");
            step_word(p, s, "--object-store=%s", p->store_url = store->url);
            step_word(p, s, "--force");
            step_word(p, s, "--accept-loss");
        }
        if (store->site.jump > 0)
            step_loses_after(p, s, d, "");
    }
    return s != NULL;
}

/* Its prefix was emptied, perhaps before a late upload, and the standby's log is too short. */
static bool
is_only_in_directory(struct recovery_plan *p, const struct found_database *d,
                     const struct found_database *best)
{
    const struct found_database *copied = copy_find(p->standby, d->name);

    return (!database_contains(copied, best) ||
            (database_contains(best, copied) &&
             best->stored_index > copied->summary.last_index)) &&
           (d->state == STATE_EMPTY ||
            (d->state == STATE_ROOTLESS &&
             inventory_check_store(p->inventory, p->primary, NULL)->problems > 0));
}

bool
refill_hosted(struct recovery_plan *p)
{
    bool needs_repair = false, needs_reseed = false, standby_lags = false;

    if (awaits_catalog(p))
        return false;
    if (refill_resume_promotion(p, p->primary))
        return true;
    EACH_DATABASE (d, p->primary) {
        const struct found_database *best = best_directory(p, d->name);

        if (d->name[0] != '\0' && refill_readable(p, d))
            return true;
        needs_repair |=
            d->has_lost_fence || (d->state != STATE_SOUND && d->state != STATE_SILENT);
        if (!is_gone(d) || best == NULL ||
            (d->state == STATE_DAMAGED && best->summary.last_index == 0))
            continue;
        needs_reseed = true;
        standby_lags |= p->standby != NULL && is_only_in_directory(p, d, best);
    }
    if (needs_repair && !standby_lags && refill_objects(p))
        return true;
    EACH_DATABASE (d, p->primary)
        d->is_replaced = is_gone(d) && d->state == STATE_DAMAGED;
    if (needs_reseed && best_directory(p, "") != NULL)
        refill_from_directories(p);
    return needs_reseed;
}

/* No server can open it, and neither a repair nor a directory has the objects that it lacks. */
static bool
is_unreadable(const struct recovery_plan *p, const struct found_database *d)
{
    const struct store_check *check = &p->primary->check;

    return d->name[0] != '\0' &&
           (database_is_cut_short(p, d) ||
            (d->lacks_checkpoint && check->problems > 0 && check->repairs == 0 &&
             best_directory(p, d->name) == NULL));
}

static bool
is_lost(const struct recovery_plan *p, const struct found_database *d)
{
    return (is_gone(d) || is_unreadable(p, d)) && !p->primary->check.has_failed &&
           !awaits_catalog(p);
}

/* The step for a tenant covers its branches. */
static bool
has_lost_tenant(const struct recovery_plan *p, const struct found_database *branch)
{
    EACH_DATABASE (d, p->primary)
        if (database_is_tenant(d) && database_descends_from(branch, d) && is_lost(p, d))
            return true;
    return false;
}

/* It becomes a new database, unless it may replace the tenant. */
static void
offer_copy(struct recovery_plan *p, const struct found_database *tenant,
           const struct found_database *saved, const char *name, bool replaces,
           const char *reason)
{
    struct plan_step *s = step_command(
        p, ACTION_OTHER, saved->copy, "backup restore",
        inventory_text(
            p->inventory,
            "Check %s, which %s.%s If you do not need it, leave it out. If the "
            "whole fleet was set back, choose it with --keep. Otherwise %s:",
            saved->copy->name, reason, doubt_of(tenant, saved),
            replaces ? "restore it, and run t4 recover again"
                     : "save those writes as a new database"));

    step_word(p, s, "%s", saved->copy->url);
    step_word(p, s, "--only=%s", name);
    s->endpoints = primary_endpoints(p) != NULL ? primary_endpoints(p) : "";
    if (!replaces) {
        step_word(p, s, "--as=NAME");
        return;
    }
    step_loses(
        s, name,
        inventory_text(p->inventory, "any writes to %s that the backup lacks", name));
    step_loses(s, NULL, USERS_LOSS);
    give_up_branches(p, s, tenant, true);
}

static int64_t
best_revision(const struct recovery_plan *p, const struct found_database *d)
{
    const struct found_database *best =
        d->has_state ? standing_best(p->inventory, d) : best_directory(p, d->name);

    return best != NULL ? best->revision : 0;
}

/* A backup's index has no eras and no names of branches, only the highest revision among them. */
static void
compare_with_backup(struct recovery_plan *p, const struct found_database *d,
                    const struct found_database *saved, bool is_sound, bool doubts_all)
{
    struct inventory *i = p->inventory;
    int64_t live = best_revision(p, d);
    bool is_same = saved->tenant_id == d->tenant_id,
         lacks_branch = is_same && saved->branch_revision > saved->revision &&
                        saved->branch_revision > live;

    if (is_same && live > 0 && saved->revision > live)
        offer_copy(p, d, saved, d->name, is_sound,
                   inventory_text(i,
                                  "has a higher revision than %s: %" PRId64
                                  " instead of %" PRId64,
                                  d->name, saved->revision, live));
    EACH_DATABASE (branch, p->primary) {
        if (!database_descends_from(branch, d))
            continue;
        if (saved->branch_revision <= best_revision(p, branch)) {
            lacks_branch = false;
        } else if (is_lost(p, branch) || branch->problem != NULL) {
            offer_copy(
                p, d, saved, branch->name, false,
                inventory_text(i, "may have writes that %s has lost", branch->name));
            lacks_branch = false;
        }
    }
    if (lacks_branch && doubts_all) /* it may just have been removed */
        offer_copy(p, d, saved, inventory_text(i, "%s/BRANCH", d->name), false,
                   inventory_text(i,
                                  "has writes up to revision %" PRId64
                                  " to a branch of %s that was removed or set back since",
                                  saved->branch_revision, d->name));
}

/* A catalog rarely changes, so a fleet that was set back may show that only in a tenant. */
void
refill_offer_backups(struct recovery_plan *p, bool is_sound, bool doubts_all)
{
    EACH_DATABASE (d, p->primary) {
        const struct found_database *saved = best_backup(p, d);

        if (database_is_tenant(d) && saved != NULL && best_revision(p, d) > 0 &&
            !is_unreadable(p, d))
            compare_with_backup(p, d, saved, is_sound, doubts_all);
    }
}

void
refill_lost_hosted(struct recovery_plan *p)
{
    const struct found_database **dropped;

    if (primary_endpoints(p) == NULL) /* this plan starts the primary's servers */
        return;
    EACH (dropped, p->primary->dropped) {
        struct plan_step *s =
            step_command(p, ACTION_TYPE, NULL, "database drop",
                         inventory_text(p->inventory,
                                        "Let backups and standbys leave out %s, which "
                                        "was dropped and is damaged.",
                                        (*dropped)->name));

        step_word(p, s, "%s", (*dropped)->name);
        step_word(p, s, "--id=%016" PRIx64, (*dropped)->tenant_id);
        step_word(p, s, "--force");
        s->endpoints = primary_endpoints(p);
        s->needs_no_settings = true;
    }
    EACH_DATABASE (d, p->primary)
        if (is_lost(p, d) && !has_lost_tenant(p, d))
            give_up_hosted(p, d);
        else if (d->state == STATE_SILENT)
            step_add(p, ACTION_OTHER, p->primary, "Find out why %s cannot be read: %s.",
                     d->name, d->problem);
}

/* No log leads across a restore in place, so a directory from before one is as good as none. */
static bool
needs_checkpoint(const struct recovery_plan *p)
{
    const struct found_database *best = best_directory(p, ""),
                                *own = own_database(p->primary);

    return best == NULL ||
           (database_contains(own, best) &&
            (databases_compare(own, best).causes & ERA_BIT(ERA_RESTORE)) != 0);
}

bool
refill_objects(struct recovery_plan *p)
{
    const struct found_database *copied = own_database(p->standby);
    const struct store_check *check =
        inventory_check_store(p->inventory, p->primary, NULL);

    if (check->problems + p->primary->dropped.len > 0 && database_counts(copied) &&
        copied->state == STATE_SOUND &&
        inventory_check_store(p->inventory, p->primary, p->standby)->repairs >
            check->repairs)
        refill_repair(p, p->primary, p->standby, false,
                      "Copy the lost objects from the standby.");
    else if (check->repairs > 0)
        refill_repair(p, p->primary, NULL, false,
                      "Make the lost objects anew from the rest of the store.");
    else if (check->problems > 0 && lead_is_vacant(p, own_database(p->primary)) &&
             needs_checkpoint(p) && !has_gone_hosted(p))
        step_loses(
            refill_repair(p, p->primary, NULL, !own_database(p->primary)->lock.released,
                          "Rebuild the lost objects from the rest of the store. If a "
                          "problem is left, choose a backup with --keep."),
            NULL, "the history that needs an object which cannot be rebuilt");
    else
        return false;
    return true;
}

bool
refill_standby(struct recovery_plan *p)
{
    if (inventory_check_store(p->inventory, p->standby, p->primary)->repairs == 0)
        return false;
    refill_repair(p, p->standby, p->primary, false,
                  "Copy the standby's lost objects from the primary.");
    return true;
}

void
refill_by_leader(struct recovery_plan *p)
{
    bool lacks_present = false;
    struct plan_step *s;

    EACH_DATABASE (d, p->primary) {
        if (is_unreadable(p, d))
            return;
        lacks_present |= d->has_lost_end;
    }
    if (lacks_present) {
        step_add(p, ACTION_WAIT, p->primary,
                 "Keep the servers running. The leader puts the lost writes back within "
                 "an hour. Until then, only the servers' disks have all writes.");
        return;
    }
    s = step_command(
        p, ACTION_WAIT, p->primary, "store repair",
        "Keep the servers running. The leader rebuilds lost objects once its background "
        "check has found them. If you cannot wait, rebuild them from the store alone:");
    step_word(p, s, "--object-store=%s", p->primary->url);
    step_word(p, s, "--force");
    step_loses(s, NULL, "the history that needs an object which cannot be rebuilt");
}

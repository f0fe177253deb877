/*
 * plan.c - puts the steps for both sites in order.
 *
 * Servers stop first, then the stores are mended, then what was given up is set aside, and the
 * servers start last.  So the commands can still see everything that the plan was made from.  Only
 * a re-seed must not see a branch or a tenant that was given up.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/assert.h"
#include "format/jump.h"
#include "format/transit.h"
#include "recover/recover_int.h"

/* --- the two sites ------------------------------------------------------------------ */

static struct found_copy *
latest_place(struct found_copy *store)
{
    for (size_t hops = 0;
         store != NULL && store->successor != NULL && hops < COPIES_MAX &&
         own_database(store)->lock.move == MOVE_DONE;
         hops++)
        store = store->successor;
    return store;
}

/* Also an emptied prefix, if a standby's directory names it. */
static bool
is_standby_store(const struct inventory *i, const struct found_copy *store)
{
    if (store->kind != KIND_STORE || own_database(store)->lock.counter > 0 ||
        store->site.counter > 0)
        return store->kind == KIND_STORE && copy_role(i, store) == STORE_IS_STANDBY;
    EACH_COPY (c, i)
        if (c->kind == KIND_DIRECTORY && strcmp(c->address, store->address) == 0)
            return site_follows(&c->site);
    EACH_COPY (c, i)
        if (c->other_site == store && copy_role(i, c) == STORE_IS_PRIMARY)
            return !c->site.must_fence;
    return store->is_standby_of;
}

static struct found_copy *
find_standby(const struct inventory *i)
{
    struct found_copy *found = NULL;

    EACH_COPY (c, i)
        if (is_standby_store(i, c) && (!c->is_linked || own_database(c)->lineage != 0) &&
            (!c->is_linked || found == NULL || found->is_linked) &&
            (found == NULL || (found->is_linked && !c->is_linked && copy_is_kept(c)) ||
             (!database_counts(own_database(found)) &&
              database_counts(own_database(c))) ||
             (database_counts(own_database(c)) &&
              database_beats(own_database(c), own_database(found)))))
            found = c;
    return found;
}

/*
 * A re-seed has sent that directory elsewhere, and may not have finished.  One that has saved
 * nothing yet is not resumed at the cost of a tenant that only the old store has.
 */
static bool
was_left_by(const struct recovery_plan *p, const struct found_copy *store,
            const struct found_database *directory)
{
    const struct found_database *target;

    if (directory == NULL || strcmp(directory->copy->moved_from, store->address) != 0 ||
        !database_contains(directory, own_database(store)))
        return false;
    target = own_database(inventory_store_at(p->inventory, directory->copy->address));
    return target == NULL ||
           (target->state != STATE_EMPTY && target->state != STATE_ROOTLESS) ||
           directories_contain(p, store);
}

static struct found_copy *
find_primary(const struct recovery_plan *p)
{
    const struct inventory *i = p->inventory;
    const struct found_database *directory = best_directory(p, "");
    struct found_copy *found = NULL, *in_use = NULL;

    if (directory != NULL && directory->leads)
        in_use = inventory_store_at(i, directory->copy->address);
    /* Before its repair, it cannot show that it has replaced a store that is still readable. */
    if (in_use != NULL && store_awaits_repair(in_use) && copy_is_kept(in_use) &&
        !is_standby_store(i, in_use))
        return in_use;
    EACH_COPY (c, i)
        if (c->kind == KIND_STORE && copy_is_kept(c) && !is_standby_store(i, c) &&
            !was_left_by(p, c, directory) &&
            (own_database(c)->state == STATE_SOUND ||
             own_database(c)->state == STATE_DAMAGED) &&
            (p->best == NULL || own_database(c)->lineage == p->best->lineage))
            return c;
    if (directory != NULL)
        found = latest_place(inventory_store_at(i, directory->copy->address));
    if (found == NULL && p->standby != NULL)
        found = latest_place(p->standby->other_site);
    EACH_COPY (c, i)
        if (found == NULL && c->kind == KIND_STORE && copy_is_kept(c) &&
            !is_standby_store(i, c))
            found = c;
    return found != NULL && found->kind == KIND_STORE && found != p->standby &&
                   (own_database(found)->lock.counter == 0 || !is_standby_store(i, found))
               ? found
               : NULL;
}

/* --- what cannot be planned --------------------------------------------------------- */

/* Without its endpoint, a server that leads looks like one that waits for help. */
static bool
is_blocked(struct recovery_plan *p, const struct found_copy *keep)
{
    bool has_refusal = false; /* that server may be the one that uses a directory */

    EACH_COPY (c, p->inventory)
        has_refusal |= c->blocks && c->endpoint != NULL;
    EACH_COPY (c, p->inventory)
        if (c->blocks &&
            c->is_linked) /* settings reach only the stores that were named */
            step_add(p, ACTION_OTHER, c,
                     "Add %s to this command, and make it readable: %s.", c->name,
                     c->problem);
        else if (c->blocks)
            step_add(p, ACTION_OTHER, c, "Make %s readable, or leave it out: %s.",
                     c->name, c->problem);
        else if (c->is_denied && !c->is_linked && keep == NULL)
            step_add(p, ACTION_OTHER, c,
                     "Check the credentials and the seal key for %s. If you have lost "
                     "them for good, choose another copy with --keep.",
                     c->name);
        else if (c->is_running && c->endpoint == NULL && !has_refusal &&
                 !lead_is_newcomer(p, c))
            step_add(p, ACTION_STOP, c,
                     "A server is using %s. Name it with --endpoints; if it does not "
                     "answer there, stop it.",
                     c->path);
        else if (c->is_built_in && c->endpoint != NULL && c->path == NULL)
            step_add(p, ACTION_OTHER, c,
                     "The server at %s keeps its store in its data directory. Run t4 "
                     "recover on its machine, as its user, and name that directory too.",
                     c->name);
    return p->steps.len > 0;
}

static bool
finish_move(struct recovery_plan *p)
{
    const struct found_database *own = own_database(p->primary);
    struct error why = {0};
    struct plan_step *s;

    if (own == NULL || own->standing != STANDING_KEPT ||
        (own->lock.move != MOVE_BEGUN && own->lock.move != MOVE_PROMOTING))
        return false;
    if (own->lock.move == MOVE_BEGUN && !transit_has_mark(&own->lock) &&
        p->primary->successor != NULL) {
        s = step_command(p, ACTION_RUN, p->primary, "store move",
                         "Finish the move of the store.");
        step_word(p, s, "--object-store=%s", p->primary->url);
        step_word(p, s, "--to=%s", p->store_url = p->primary->successor->url);
        return true;
    }
    store_role_check(&(struct role_facts){.url = p->primary->name, .lock = &own->lock},
                     USE_WRITE, &why);
    step_add(p, ACTION_OTHER, p->primary, "A command is unfinished: %s; %s.", why.message,
             why.hint);
    return true;
}

/* Without a leader, a primary may need more servers than those that run. */
static bool
has_server(const struct inventory *i, const char *address)
{
    EACH_COPY (c, i)
        if (c->is_running && strcmp(c->address, address) == 0 &&
            own_database(c) != NULL &&
            (own_database(c)->leads || own_database(c)->follows ||
             (c->site.role != SITE_PRIMARY && c->site.role != SITE_YIELDING)))
            return true;
    return false;
}

/* The servers of both sites finish a switchover, or undo it. */
static bool
finish_switchover(struct recovery_plan *p)
{
    struct found_copy *changing = NULL, *other;
    struct plan_step *wait;

    EACH_COPY (c, p->inventory)
        if (c->kind == KIND_STORE && copy_is_kept(c) && c->site.role != SITE_PRIMARY &&
            c->site.role != SITE_STANDBY)
            changing = c;
    other = changing != NULL ? changing->other_site : NULL;
    if (changing == NULL || own_database(changing)->state != STATE_SOUND ||
        own_database(changing)->archived_index != 0 ||
        (site_follows(&changing->site) &&
         (other == NULL || !copy_is_kept(other) ||
          own_database(other)->state != STATE_SOUND || other->site.role == SITE_PRIMARY)))
        return false;
    refill_resume_promotion(p, changing);
    EACH_COPY (c, p->inventory)
        if (c->kind == KIND_DIRECTORY && copy_is_kept(c) && !c->is_running &&
            c->url != NULL && !has_server(p->inventory, c->address) &&
            (!changing->site.must_fence || strcmp(c->address, changing->address) == 0)) {
            struct plan_step *s =
                step_add(p, ACTION_START, c, "Start the server on %s.", c->name);

            step_word(p, s, "--object-store=%s", c->url);
        }
    step_word(p,
              step_add(p, ACTION_START, NULL,
                       "A change of roles is unfinished. If %s has no server, start one "
                       "with an empty data directory.",
                       changing->name),
              "--object-store=%s", changing->url);
    wait = step_add(
        p, ACTION_WAIT, changing,
        "Wait until the servers have finished or undone it, which takes up to a minute.");
    if (!changing->site.must_fence)
        return true;
    wait->text =
        "Wait until the servers have finished the promotion, which takes up to a minute. "
        "Keep clients away from the old site.";
    p->store_url = changing->url;
    EACH_DATABASE (d, changing)
        if (d->has_state)
            step_loses_after(p, wait, d, "that the old site has");
    return true;
}

/* --- the whole ---------------------------------------------------------------------- */

static bool
changes_store(const struct recovery_plan *p)
{
    struct plan_step **s;

    EACH (s, p->steps)
        if ((*s)->action == ACTION_RUN || (*s)->action == ACTION_TYPE)
            return true;
    return false;
}

/* Reading all objects takes long, so it waits until nothing more urgent is left. */
static bool
check_objects(struct recovery_plan *p)
{
    const struct found_database *copied = own_database(p->standby);

    return !changes_store(p) &&
           (refill_objects(p) || (database_counts(copied) &&
                                  copied->state == STATE_SOUND && refill_standby(p)));
}

/*
 * A re-seed's jump would hide every backup, even if it took an empty disk.  But an entry has one
 * revision at most, so a database with 3 entries has never had the state of a backup at revision 50.
 */
static bool
has_too_few_entries(const struct found_database *d, int64_t revision)
{
    struct era_list eras;
    uint32_t causes = 0;

    if (database_summary(d, &eras).eras == NULL || eras.era[0].after > 0 ||
        (eras.era[0].cause != ERA_RESEED && eras.era[0].revision > 2) ||
        jump_lies_between(0, revision) || !jump_lies_between(0, d->revision))
        return false;
    for (uint32_t k = 0; k < eras.n; k++)
        causes |= ERA_BIT(eras.era[k].cause);
    return (causes & (ERA_BIT(ERA_RESEED) | ERA_BIT(ERA_RESTORE))) ==
               ERA_BIT(ERA_RESEED) &&
           (uint64_t)revision > 1 + d->summary.last_index;
}

/* A snapshot cannot be compared, but a higher revision is a reason to look at it. */
static bool
has_higher_revision(const struct recovery_plan *p, const struct found_copy *backup)
{
    const struct found_database *d = own_database(backup);

    /* The revisions of a restored copy have jumped, so they only show that it is not empty. */
    return d != NULL && p->best != NULL &&
           (d->revision > p->best->revision ||
            has_too_few_entries(p->best, d->revision)) &&
           (backup->kind != KIND_RESTORED_COPY || p->best->revision <= 1);
}

/* These steps come first, because another may jump the revisions, which would hide the backup. */
static void
note_newer_backups(struct recovery_plan *p, bool is_sound)
{
    bool has_commands = changes_store(p), is_serving = false;
    struct buffer others, offers;
    struct plan_step **s;

    EACH_COPY (c, p->inventory)
        is_serving |= is_primary_directory(p, c) && c->is_running && !plan_stops(p, c);
    others = p->steps;
    p->steps = (struct buffer){0};
    if (p->primary != NULL)
        refill_offer_backups(p, is_sound, !is_sound || others.len == 0);
    offers = p->steps;
    p->steps = (struct buffer){0};
    EACH_COPY (c, p->inventory)
        if (!copy_is_live(c) && has_higher_revision(p, c))
            step_add(p, ACTION_OTHER, c,
                     "Check %s, which has a higher revision than the database. If it is "
                     "this database's, choose it with --keep. Otherwise leave it out.",
                     c->name);
    /* A fleet's backup is restored through its servers, so those must run first. */
    EACH (s, offers)
        if (!is_serving && has_commands && s == (void *)offers.data)
            step_add(p, ACTION_OTHER, (*s)->copy,
                     "Read the last steps first, because %s has writes that are missing "
                     "here, and a later plan may no longer notice that.",
                     (*s)->copy->name);
    buffer_append_slice(&p->steps, buffer_slice(is_serving ? &offers : &others));
    buffer_append_slice(&p->steps, buffer_slice(is_serving ? &others : &offers));
    buffer_free(&others);
    buffer_free(&offers);
}

static void
note_doubts(struct recovery_plan *p)
{
    const struct found_database *branch = unlisted_branch(p);

    note_newer_backups(p, true);
    EACH_COPY (c, p->inventory)
        if (c->check.has_failed)
            step_add(p, ACTION_OTHER, c,
                     "Not all objects of %s could be read. Try again.", c->name);
    if (branch != NULL && own_database(branch->copy)->leads)
        step_add(p, ACTION_OTHER, branch->copy,
                 "Check the branch %s, which the store does not list. Unless you have "
                 "just removed it, the store was set back: stop the servers, and fill a "
                 "new one with t4 store reseed --data-dir.",
                 branch->name);
}

/* The other steps rest on what the copies show, but a server can fail for other reasons. */
static void
note_first_failure(struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c)
            if (d->failure != NULL && d->name[0] != '\0' && copy_is_kept(c) &&
                p->steps.len == 0) {
                struct plan_step *s = step_command(
                    p, ACTION_WAIT, c, "database wake",
                    inventory_text(
                        p->inventory,
                        "%s could not open %s: %s. Remove that cause. The server then "
                        "tries again with the next request, or with:",
                        c->name, d->name, d->failure));

                step_word(p, s, "%s", d->name);
                s->endpoints = c->endpoint;
                s->needs_no_settings = true;
            }
}

/* A store that is full, or that refuses the leader's writes, still looks sound to a reader. */
static void
note_failing_uploads(struct recovery_plan *p)
{
    EACH_DATABASE (stored, p->primary) {
        const struct found_database *best = best_directory(p, stored->name);

        if (p->steps.len == 0 && best != NULL && best->leads && !best->reaches_store &&
            best->summary.last_index > stored->summary.last_index)
            step_add(p, ACTION_WAIT, p->primary,
                     "Keep the servers running. The leader cannot upload to %s, so only "
                     "their disks have the writes to %s after revision %" PRId64
                     ". t4 doctor says why.",
                     p->primary->name, database_label(stored), stored->revision);
    }
}

/* A repair leaves out a branch that has a standby's lock but no manifest. */
static bool
is_standby_damaged(const struct recovery_plan *p)
{
    EACH_DATABASE (d, p->standby)
        if (d->state == STATE_DAMAGED && database_counts(copy_find(p->primary, d->name)))
            return true;
    return p->standby->check.problems > 0;
}

static void
note_waits(struct recovery_plan *p, const struct start *start)
{
    if (!start->has_leader && !changes_store(p))
        lead_offer_alone(p);
    if (!start->has_leader && p->steps.len == 0)
        step_add(p, ACTION_WAIT, p->primary,
                 "Wait for the servers to elect a leader; /readyz says what they wait "
                 "for. If their --member-wait is long and a member is lost, restart them "
                 "with a short one.");
    if (start->has_leader && (start->will_upload || p->primary->check.problems > 0))
        refill_by_leader(p);
    else if (start->will_upload)
        step_add(p, ACTION_WAIT, p->primary,
                 "Wait a minute for the leader to upload the lost writes again.");
    if (p->standby != NULL && !start->replaces_standby &&
        (p->standby->copier_problem != NULL ? start->has_leader
                                            : p->steps.len == 0 && is_standby_damaged(p)))
        step_add(p, ACTION_WAIT, p->standby,
                 "Wait for the standby to copy again. If it does not, stop its servers, "
                 "and start them with empty data directories and an empty prefix.");
}

/* A primary does not know of its standby, so nothing here shows a promotion that could not fence it. */
static void
note_silent_stores(struct recovery_plan *p, struct start *start)
{
    EACH_COPY (c, p->inventory)
        if (c->kind == KIND_STORE &&
            (own_database(c)->state == STATE_SILENT ||
             (store_awaits_repair(c) && copy_is_kept(c))) &&
            !c->is_linked && c != p->standby && c != p->primary->other_site) {
            const char *which =
                inventory_text(p->inventory, "that %s has, if it was promoted", c->name);

            plan_note_unseen(
                p, inventory_text(p->inventory,
                                  "the store %s; if it is the primary's, %s", c->name,
                                  store_awaits_repair(c) ? "run t4 store repair on it"
                                                         : "wait for it"));
            EACH_DATABASE (d, p->primary)
                if (d->has_state && !start->has_leader)
                    step_loses_after(p, &start->losses, d, which);
        }
}

/* A look only reads a directory, but a re-seed or a server has to lock it. */
static void
ask_for_writable(struct recovery_plan *p)
{
    const struct found_database *best = best_directory(p, "");

    if (best != NULL && !best->copy->is_running && best->copy->is_read_only)
        step_add(p, ACTION_OTHER, best->copy,
                 "Make %s writable for this user. If you cannot, copy it, and name the "
                 "copy instead.",
                 best->copy->name);
}

/* A mount or a firewall may keep only this machine from the store. */
static bool
ask_for_access(struct recovery_plan *p)
{
    const struct found_database *best = best_directory(p, ""),
                                *stored = own_database(p->primary);

    if (best == NULL || !best->reaches_store || stored == NULL ||
        stored->state != STATE_SILENT ||
        strcmp(best->copy->address, p->primary->address) != 0)
        return false;
    step_add(p, ACTION_WAIT, p->primary,
             "The leader at %s still uses the store %s, but this machine cannot read it. "
             "Restore that access, or run t4 recover on one of the servers.",
             best->copy->name, p->primary->name);
    return true;
}

/* A server creates its built-in store at its first upload, and resumes that after an interruption. */
static bool
await_first_upload(struct recovery_plan *p)
{
    const struct found_database *best = best_directory(p, ""),
                                *stored = own_database(p->primary);
    struct start start = {0};

    if (best == NULL || stored == NULL || !p->primary->is_built_in ||
        (stored->state != STATE_EMPTY &&
         (stored->has_cluster || stored->lock.term != 1)) ||
        best->lock_counter > 0 || best->is_damaged || best->oldest_index > 1 ||
        best->leads != best->copy->is_running)
        return false;
    /* Without an upload, nothing remembers the entries of a segment that is gone. */
    if (!best->leads && best->summary.last_index == 0)
        step_loses_after(p, &start.losses, best, "that its empty log once had");
    start.has_leader = best->leads;
    start_primary(p, &start);
    buffer_free(&start.losses.losses);
    note_failing_uploads(p);
    note_newer_backups(p, false);
    return true;
}

static void
plan_steps(struct recovery_plan *p, const struct found_copy *keep)
{
    struct start start = {0};
    bool is_sound;

    ask_for_writable(p);
    stop_abandoned(p);
    if ((keep == NULL && (await_first_upload(p) || ask_for_access(p))) ||
        finish_move(p) || finish_switchover(p) ||
        ((keep == NULL || copy_is_live(keep)) && plan_outside(p)))
        return;
    is_sound = !refill_primary(p, keep) && !refill_hosted(p);
    assign_seats(p);
    if (is_sound && !plan_locks(p, &start)) {
        refill_from_directories(p);
        is_sound = false;
    }
    is_sound = is_sound && !check_objects(p);
    /* That step needs the whole log of the primary. */
    if (is_sound && !start.will_upload)
        settle_old_site(p);
    /* If the store is left to a later plan, that one must see the revisions to jump over (I10). */
    if (is_sound || p->can_start || (keep != NULL && p->replacing != NULL))
        remove_abandoned(p);
    if (!is_sound && best_directory(p, "") != NULL)
        start.has_leader = best_directory(p, "")->leads;
    if (is_sound)
        note_silent_stores(p, &start);
    if (is_sound || p->can_start)
        start_primary(p, &start);
    if (is_sound || (p->can_start && p->restored == NULL))
        start_standby(p, &start);
    if (is_sound) {
        refill_lost_hosted(p);
        note_waits(p, &start);
        note_doubts(p);
        note_first_failure(p);
        note_failing_uploads(p);
    } else if (keep == NULL && p->restored == NULL && changes_store(p)) {
        note_newer_backups(p, false);
    }
    buffer_free(&start.losses.losses);
}

/* A later copy has all writes of the chosen one, so it cannot be used to go back. */
static void
explain_ignored_choice(struct recovery_plan *p, const struct found_copy *keep)
{
    const struct found_database *kept = own_database(keep);

    if (database_counts(kept) && p->restored == NULL && p->best != NULL &&
        !database_contains(kept, p->best) && p->choices.len == 0)
        step_add(p, ACTION_OTHER, keep,
                 "The plan does not go back to %s, because %s has all its writes and "
                 "later ones. To go back, use t4 restore afterwards.",
                 keep->name, p->best->copy->name);
}

void
plan_make(struct recovery_plan *p, const struct found_copy *keep)
{
    if (!is_blocked(p, keep))
        standing_judge(p, keep);
    if (p->steps.len == 0 && p->choices.len == 0) {
        p->standby = find_standby(p->inventory);
        p->primary = find_primary(p);
        p->store_url = p->primary != NULL ? p->primary->url : NULL;
        plan_steps(p, keep);
        explain_ignored_choice(p, keep);
        if (p->steps.len == 0 && p->choices.len == 0 && p->primary != NULL)
            lead_note_unseen_servers(p);
    }
    CHECK(p->steps.len == 0 || p->choices.len == 0);
    plan_set_id(p);
}

/*
 * start.c - decides which servers start, on which directories, and with which flags.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "recover/recover_int.h"

static bool
is_replica(const struct found_copy *c)
{
    return c->n_servers > 0 && c->kind == KIND_DIRECTORY && c->peer_address[0] != '\0' &&
           !copy_lists_server(c, c->member_id);
}

/* Such as a disk of the other site, from the time when that was the primary. */
static bool
is_of_other_servers(const struct found_copy *c, const struct found_database *best)
{
    if (best == NULL || best->copy->n_servers == 0 || c->n_servers == 0)
        return false;
    for (uint32_t k = 0; k < c->n_servers; k++)
        if (copy_lists_server(best->copy, c->server_id[k]))
            return false;
    return true;
}

/* The branch that has replaced main, or NULL. */
static const char *
successor_name(const struct recovery_plan *p)
{
    const struct found_database *stored = own_database(p->primary);

    return stored != NULL && p->store_url == p->primary->url &&
                   stored->lock.move == MOVE_PROMOTED
               ? stored->lock.moved
               : NULL;
}

static bool
is_of_site(const struct recovery_plan *p, const struct found_copy *c, bool is_standby)
{
    if (is_replica(c))
        return false;
    if (!is_standby)
        return is_primary_directory(p, c) && p->restored == NULL &&
               successor_name(p) == NULL;
    return c->kind == KIND_DIRECTORY && copy_is_kept(c) && p->standby != NULL &&
           strcmp(c->address, p->standby->address) == 0;
}

/* A re-seed from one of the standby's directories makes that site the primary's. */
static bool
standby_takes_over(const struct recovery_plan *p)
{
    return p->can_start && p->restored == NULL && standby_has_best_directory(p);
}

static bool
keeps_running(const struct recovery_plan *p, const struct found_copy *c)
{
    return c->is_running && !plan_stops(p, c);
}

/* Only one of two such directories can be in use. */
static bool
share_seat(const struct found_copy *a, const struct found_copy *b, bool is_cluster)
{
    return a->member_id == b->member_id ||
           (strcmp(a->peer_address, b->peer_address) == 0 &&
            (a->peer_address[0] != '\0' || !is_cluster));
}

/* A lock without a leader waits for the directories that it names. */
static int
claim_of(const struct recovery_plan *p, const struct found_copy *c, bool is_standby)
{
    const struct found_copy *store = is_standby ? p->standby : p->primary;
    const struct found_database *own = own_database(c), *stored = own_database(store);

    if (!is_of_site(p, c, is_standby))
        return 0;
    if (own->leads || own->follows)
        return 4;
    if (!is_standby && stored != NULL && !stored->lock.released && p->replacing == NULL &&
        lock_names(stored, own))
        return 3;
    if (keeps_running(p, c))
        return 2;
    if (!is_standby && is_of_other_servers(c, best_directory(p, "")) &&
        (store == NULL || !copy_lists_server(store, c->member_id)))
        return 0;
    return store == NULL || store->n_servers == 0
               ? c->n_servers > 0 || (own->has_state && !own->is_damaged)
               : store_has_member(store, c->member_id);
}

static bool
has_seat(const struct recovery_plan *p, const struct found_copy *c, bool is_standby)
{
    const struct found_database *own = own_database(c);
    const struct found_copy *store = is_standby ? p->standby : p->primary;
    int claim = claim_of(p, c, is_standby);

    EACH_COPY (other, p->inventory) {
        int theirs = other != c && claim > 0 ? claim_of(p, other, is_standby) : 0;

        if (theirs > 0 && share_seat(c, other, store != NULL && store->n_servers > 0) &&
            (theirs > claim ||
             (theirs == claim && (claim == 1 || claim == 3) &&
              own_database(other)->has_state &&
              (!own->has_state || database_beats(own_database(other), own)))))
            return false;
    }
    return claim > 0;
}

void
assign_seats(struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        c->has_seat = has_seat(p, c, false);
}

static void
add_start_flags(struct recovery_plan *p, struct plan_step *s, struct start *start,
                bool is_standby, const char *url)
{
    const struct found_database *own = own_database(s->copy);

    s->is_standby = is_standby;
    if (s->copy != NULL && s->copy->path != NULL)
        step_word(p, s, "--data-dir=%s", s->copy->path);
    if (!is_standby && (p->primary == NULL || url != p->primary->url))
        s->text = inventory_text(p->inventory, "%s Keep the new store in its settings.",
                                 s->text);
    if (!is_standby && standby_takes_over(p))
        s->text = inventory_text(p->inventory, "%s Leave out --standby-of.", s->text);
    if (p->primary == NULL || !p->primary->is_built_in || url != p->primary->url ||
        s->copy == NULL)
        step_word(p, s, "--object-store=%s", url);
    if (is_standby)
        step_word(p, s, "--standby-of=%s", p->store_url);
    if (successor_name(p) != NULL)
        step_word(p, s, "--branch=%s", successor_name(p));
    if (own != NULL && own->is_copied)
        step_word(p, s, "--moved");
    if (own != NULL && own->is_diverged)
        step_word(p, s, "--discard-divergent-tail");
    s->losses = start->losses.losses;
    start->losses.losses = (struct buffer){0};
    if (own != NULL && own->is_diverged && !own->has_state)
        step_loses(s, own->name,
                   inventory_text(p->inventory, "any writes to %s that only %s has",
                                  database_label(own), s->copy->name));
}

/* A re-seed into another store has not finished, but would still lead the server there. */
static void
undo_redirection(struct recovery_plan *p, const struct found_copy *c, const char *url)
{
    const struct found_database *target =
        own_database(inventory_store_at(p->inventory, c->address));

    if (p->primary == NULL || url != p->primary->url ||
        strcmp(c->moved_from, p->primary->address) != 0)
        return;
    step_add(p, ACTION_CLEAR, c,
             "Delete the file " MOVED_FILE " in the data directory of %s. A re-seed has "
             "left it there, and it leads to %s instead of the primary's store.",
             c->name, c->address)
        ->place =
        inventory_text(p->inventory, "%s/" MOVED_FILE, c->path != NULL ? c->path : "");
    if (target == NULL || target->state == STATE_SILENT)
        plan_note_unseen(
            p, inventory_text(p->inventory,
                              "the store %s; if that re-seed has finished, wait for it",
                              c->address));
}

/* An empty directory would lack the built-in store.  Returns false if none of them holds it. */
static bool
start_damaged_directory(struct recovery_plan *p, struct start *start, const char *url)
{
    const struct found_copy *c = lead_built_in_directory(p);

    if (c == nullptr || url != p->primary->url)
        return false;
    /* The server may have led without taking the lock, so a released one proves nothing. */
    if (start->losses.losses.len == 0)
        step_loses_after(p, &start->losses, own_database(p->primary),
                         "that only the damaged directory had");
    step_loses(&start->losses, NULL, USERS_LOSS);
    /* The other files make the server jump (I10), and refuse a store that is too old. */
    add_start_flags(
        p,
        step_add(p, ACTION_START, c,
                 "Start the server on %s, which it repairs from its built-in "
                 "store. If it says that the file identity or the log is "
                 "damaged, move only that file, or the folder wal, out of that "
                 "directory and keep it, and start the server again. For other "
                 "damage, follow the server's hint.",
                 c->name),
        start, false, url);
    return true;
}

static void
start_site(struct recovery_plan *p, struct start *start, bool is_standby, const char *url)
{
    const char *site = is_standby ? "standby" : "primary";
    uint32_t n = 0, wanted = 1;
    bool has_abandoned = false, has_enough = false;

    EACH_COPY (c, p->inventory)
        if (is_of_site(p, c, is_standby) &&
            (!has_seat(p, c, is_standby) ||
             (own_database(c)->is_diverged && start->has_leader)))
            step_stop(p, c);
    /* A standby's servers have no peer address that would show which disks they replace. */
    EACH_COPY (c, p->inventory)
        has_enough |= is_standby && is_of_site(p, c, true) && keeps_running(p, c);
    EACH_COPY (c, p->inventory) {
        bool starts = !has_enough && has_seat(p, c, is_standby) && !keeps_running(p, c);

        if (starts) {
            undo_redirection(p, c, url);
            add_start_flags(
                p,
                step_add(p, ACTION_START, c, "Start the %s's server on %s%s.", site,
                         c->path != NULL ? "" : "the data directory of ", c->name),
                start, is_standby, url);
        }
        n += starts || (is_of_site(p, c, is_standby) && keeps_running(p, c));
        has_abandoned |= c->kind == KIND_DIRECTORY && !copy_is_kept(c);
        if (is_of_site(p, c, is_standby) && c->n_servers > wanted)
            wanted = c->n_servers;
    }
    if (n == 0 && !is_standby && start_damaged_directory(p, start, url))
        return;
    if (n == 0 && is_standby && own_database(p->standby)->state == STATE_SOUND)
        plan_note_unseen(p, "the standby's servers");
    if (n == 0 || (n < wanted && (!start->has_leader || has_abandoned)))
        add_start_flags(
            p,
            step_add(p, ACTION_START, NULL,
                     n == 0 ? "Start the %s's servers with empty data directories."
                            : "Start each of the %s's servers whose disk is lost with an "
                              "empty data directory.",
                     site),
            start, is_standby, url);
}

void
start_primary(struct recovery_plan *p, struct start *start)
{
    const struct found_database *successor =
        successor_name(p) != NULL ? best_directory(p, successor_name(p)) : NULL;

    if (standby_takes_over(p))
        step_stop_site(p, p->standby);
    if (successor != NULL && successor->copy->is_branch_server)
        start->has_leader = successor->leads || successor->follows;
    else
        start_site(p, start, false, p->store_url);
    EACH_COPY (c, p->inventory)
        EACH_DATABASE (d, c)
            if (c->is_branch_server && !keeps_running(p, c) &&
                d == best_directory(p, d->name)) {
                struct plan_step *s = step_add(p, ACTION_START, c,
                                               "Start the server of the branch %s on %s.",
                                               d->name, c->name);

                step_word(p, s, "--object-store=%s", p->store_url);
                step_word(p, s, "--branch=%s", d->name);
            }
}

/* --- the standby -------------------------------------------------------------------- */

/* A standby that was replaced or promoted leaves no store to start its servers on. */
static bool
had_standby(const struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        if (c->is_standby_of || (c->kind == KIND_DIRECTORY && own_database(c) != NULL &&
                                 own_database(c)->standing == STANDING_REPLACED))
            return true;
    return false;
}

/* A first copy that is still under way has a lock, but not yet the other small objects. */
static bool
must_copy_anew(struct recovery_plan *p)
{
    const struct found_database *own = own_database(p->standby);

    if (own->standing != STANDING_KEPT)
        return true;
    if (own->state == STATE_SILENT)
        return false;
    /* Without `site` and a lock, its servers take only an empty prefix. */
    if (p->standby->site.counter == 0 &&
        (own->state == STATE_ROOTLESS || (own->state == STATE_EMPTY && own->has_cluster)))
        return true;
    if (own->state == STATE_EMPTY)
        return false;
    if (own->state == STATE_SOUND)
        return own->has_lost_end
                   ? !refill_standby(p)
                   : p->standby->check.problems > 0 && p->primary->check.problems == 0;
    return own->has_cluster;
}

/*
 * The standby records its primary's new store only when no switchover is under way.  Its servers
 * would abort that after its timeout, but each restart begins the wait anew.
 */
static void
abort_old_switchover(struct recovery_plan *p)
{
    struct plan_step *s;

    if (!site_follows(&p->standby->site) || p->standby->site.role == SITE_STANDBY ||
        p->primary == NULL || p->store_url != p->primary->url ||
        own_database(p->primary)->state != STATE_SOUND)
        return;
    s = step_command(
        p, ACTION_RUN, p->standby, "standby switchover",
        "Abort the switchover that began before the primary got its new store.");
    step_word(p, s, "--abort");
    step_word(p, s, "--object-store=%s", p->standby->url);
    step_word(p, s, "--standby-of=%s", p->store_url);
}

/* Once a checkpoint has replaced the primary's entries, nothing shows whether they were the same. */
static void
name_forked_copies(struct recovery_plan *p, struct plan_step *s)
{
    EACH_DATABASE (d, p->standby)
        if (d->is_forked_from_other_site || d->state == STATE_DAMAGED ||
            d->state == STATE_ROOTLESS)
            step_loses(
                s, d->name,
                inventory_text(p->inventory,
                               "any writes to %s that only the old standby has; its "
                               "log is damaged, or differs from the primary's",
                               database_label(d)));
}

void
start_standby(struct recovery_plan *p, struct start *start)
{
    struct found_copy *store = standby_takes_over(p) ? NULL : p->standby;
    bool is_unfit = store != NULL && must_copy_anew(p);
    struct plan_step *s;

    if (is_unfit)
        step_stop_site(p, store);
    if (is_unfit || (store == NULL && (p->standby != NULL || had_standby(p)))) {
        s = step_add(p, ACTION_OTHER, store,
                     "The database has no %sstandby now. To get one, start servers with "
                     "empty data directories, an empty prefix, and --standby-of=%.*s.",
                     is_unfit ? "usable " : "", (int)strcspn(p->store_url, "?"),
                     p->store_url);
        s->is_standby = start->replaces_standby = true;
        if (is_unfit)
            name_forked_copies(p, s);
    } else if (store != NULL && own_database(store)->state == STATE_SILENT) {
        step_add(p, ACTION_WAIT, store,
                 "Wait for the standby's store. If it is lost, start its servers with "
                 "empty data directories and another prefix.");
    } else if (store != NULL) {
        if (store->site.counter == 0 ||
            (store->other_site != NULL && store->other_site->url != p->store_url)) {
            abort_old_switchover(p);
            step_stop_site(p, store);
        }
        start_site(p, &(struct start){.has_leader = true}, true, store->url);
    }
}

/*
 * lead.c - decides whether the servers can simply start, or a database needs a new era first.
 *
 * A start is enough if the store's log is whole, and the disks that its lock waits for are there and
 * have the newest writes.  Otherwise we begin an era from the best copy, although the servers might
 * get by without one.  That costs a jump of the revisions, but keeps every write that was seen.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "log/leadership/recovery.h"
#include "log/replication/replication.h"
#include "recover/recover_int.h"

enum way {
    WAY_START,         /* a server leads, or may do so once it starts */
    WAY_ALONE,         /* too few members are left: t4 recover --alone */
    WAY_FROM_STORE,    /* t4 recover --accept-loss */
    WAY_FROM_DIRECTORY /* t4 store reseed */
};

/* The copies that the lock waits for. */
struct heirs {
    const struct found_database *best;
    uint32_t present, undamaged, intact;
    bool has_leader;
};

/* --- the servers that were not seen ------------------------------------------------- */

static bool
is_seen(const struct inventory *i, uint64_t member_id)
{
    EACH_COPY (c, i)
        if (c->kind == KIND_DIRECTORY && c->member_id == member_id)
            return true;
    return false;
}

static bool
sees_all_servers(const struct recovery_plan *p)
{
    for (uint32_t k = 0; k < p->primary->n_servers; k++)
        if (!is_seen(p->inventory, p->primary->server_id[k]))
            return false;
    return true;
}

bool
lead_sees_hosts(const struct recovery_plan *p, uint64_t hosts_id)
{
    for (uint32_t k = 0; k < p->primary->n_servers; k++)
        hosts_id ^= p->primary->server_id[k];
    return hosts_id == 0 && sees_all_servers(p);
}

static const char *
member_label(struct inventory *i, const struct found_copy *list, uint64_t id)
{
    const char *name = NULL;

    for (uint32_t k = 0; k < list->n_servers; k++)
        if (list->server_id[k] == id)
            name = list->server_name[k];
    return inventory_text(i, "the member %" PRIx64 "%s%s", id, name != NULL ? ", " : "",
                          name != NULL ? name : "");
}

void
lead_note_unseen_member(struct recovery_plan *p, const struct found_copy *list,
                        uint64_t id)
{
    if (!is_seen(p->inventory, id))
        plan_note_unseen(p, member_label(p->inventory, list, id));
}

void
lead_note_unseen_servers(struct recovery_plan *p)
{
    struct inventory *i = p->inventory;

    for (uint32_t k = 0; k < p->primary->n_servers; k++) {
        uint64_t id = p->primary->server_id[k];

        if (!is_seen(i, id))
            plan_note_unseen(p, inventory_text(i,
                                               "%s; add it to --endpoints, or if it is "
                                               "lost for good, run t4 member remove "
                                               "%" PRIx64,
                                               member_label(i, p->primary, id), id));
    }
}

/* --- the servers that may lead ------------------------------------------------------ */

bool
lock_names(const struct found_database *stored, const struct found_database *d)
{
    const struct lock_object *lock = &stored->lock;

    if (d->lineage != stored->lineage || d->is_diverged)
        return false;
    for (const struct lock_member *m = lock->member; m < lock->member + lock->n_members;
         m++)
        if (m->id == d->copy->member_id)
            return cluster_counts_log(m->incarnation, d->is_copied ? 0 : d->incarnation);
    /* A repair only guesses the holder.  And one with an earlier term has been rolled back. */
    if (lock->n_members > 0 || lock_is_repaired(lock) || d->is_copied ||
        lock->term > d->asked_term)
        return false;
    /* A single server gets a new incarnation with --moved, even if that start then fails. */
    return lock->rule == RULE_LOCAL && d->copy->peer_address[0] == '\0'
               ? d->incarnation == lock->holder
               : cluster_same_directory(d->incarnation, lock->holder);
}

bool
lead_is_newcomer(const struct recovery_plan *p, const struct found_copy *c)
{
    const struct found_copy *store = inventory_store_at(p->inventory, c->address);
    const struct found_database *stored = own_database(store), *own = own_database(c);

    if (c->endpoint != nullptr || own == nullptr || stored == nullptr ||
        c->peer_address[0] == '\0' || lock_names(stored, own))
        return false;
    EACH_DATABASE (d, c)
        if (!database_contains(copy_find(store, d->name), d))
            return false;
    return true;
}

static struct heirs
find_heirs(const struct recovery_plan *p, const struct found_database *stored)
{
    struct heirs h = {};

    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, stored->name);

        if (d == nullptr || d->standing != STANDING_KEPT ||
            d->lineage != stored->lineage ||
            !(is_primary_directory(p, c) || c->is_branch_server))
            continue;
        h.has_leader |= d->leads || d->follows;
        if (!(c->has_seat || c->is_branch_server) || !lock_names(stored, d))
            continue;
        h.present++;
        if (h.best == nullptr || !h.best->has_state || database_beats(d, h.best))
            h.best = d;
        if (d->is_uncertain || d->is_damaged)
            continue;
        h.undamaged++;
        h.intact += database_contains(d, stored);
    }
    return h;
}

bool
lead_is_vacant(const struct recovery_plan *p, const struct found_database *stored)
{
    const struct found_database *holder = find_heirs(p, stored).best;

    return stored->lock.released || (holder != nullptr && !holder->copy->is_running &&
                                     holder->copy->peer_address[0] == '\0');
}

/* --- the way ------------------------------------------------------------------------ */

/* Returns the highest revision of the copies that were given up, or 0 if the kept one has passed it. */
static int64_t
revision_to_pass(const struct recovery_plan *p, const struct found_database *stored)
{
    const struct found_database *best = best_directory(p, stored->name);
    int64_t highest = 0;

    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, stored->name);

        if (d != NULL && d->standing == STANDING_GIVEN_UP && d->has_state &&
            d->lineage == stored->lineage && d->revision > highest)
            highest = d->revision;
    }
    return highest > (database_contains(best, stored) ? best : stored)->revision ? highest
                                                                                 : 0;
}

/* A repair releases the lock without knowing what the last leader had. */
static bool
needs_last_leader(const struct lock_object *lock)
{
    return lock_needs_holders_disk(lock) && (!lock->released || lock_is_repaired(lock));
}

static bool
has_own_servers(const struct found_database *d)
{
    return d->name[0] != '\0' && !d->lock.released && !lock_is_hosted(&d->lock) &&
           !recovery_is_unfinished(&d->lock);
}

const struct found_copy *
lead_built_in_directory(const struct recovery_plan *p)
{
    EACH_COPY (c, p->inventory)
        if (c->kind == KIND_DIRECTORY && c->is_built_in && c->path != nullptr &&
            (own_database(c) == nullptr || copy_is_kept(c)) && p->primary != nullptr &&
            strcmp(c->address, p->primary->address) == 0)
            return c;
    return nullptr;
}

/* True if the holder's disk has writes that the store lacks, and damage hides some of them. */
static bool
has_damaged_tail(const struct found_database *holder, const struct found_database *stored)
{
    return holder->is_damaged && (database_contains(holder, stored) ||
                                  holder->last_damaged > stored->summary.last_index);
}

/*
 * Of three members, two undamaged logs are enough, because each write has reached two.  With one,
 * the operator must answer for the others.
 */
static enum way
way_of_members(const struct lock_object *lock, struct heirs h, enum way era)
{
    if (h.present == 0)
        return era;
    return h.present == lock->n_members || lock_has_former_voters(lock) ||
                   (h.intact > 0 && 2 * h.undamaged > lock->n_members)
               ? WAY_START
               : WAY_ALONE;
}

static enum way
way_of(const struct recovery_plan *p, const struct found_database *stored)
{
    const struct lock_object *lock = &stored->lock;
    const struct found_database *best = best_directory(p, stored->name);
    const struct heirs h = find_heirs(p, stored);
    bool is_ahead = best_directory(p, "") != nullptr && database_contains(best, stored) &&
                    (!database_contains(stored, best) || stored->archived_index != 0),
         has_more = is_ahead && best->revision > stored->revision;
    enum way era = is_ahead ? WAY_FROM_DIRECTORY : WAY_FROM_STORE;

    if (stored->state != STATE_SOUND || stored->standing != STANDING_KEPT ||
        lock->move != MOVE_NONE || database_is_cut_short(p, stored) ||
        (stored->lacks_checkpoint && best == nullptr))
        return WAY_START; /* other steps deal with it */
    if (h.has_leader)
        return stored->has_lost_end && is_ahead && best->leads && !best->reaches_store
                   ? era
                   : WAY_START;
    if (stored->has_lost_end)
        return era;
    /* Nothing says that such servers are lost, if none of them was named. */
    if (has_own_servers(stored) && (best == nullptr || !best->copy->is_branch_server))
        return WAY_START;
    /* A directory that we cannot read may still have later writes, and its server repairs it. */
    if (best == nullptr && stored->name[0] == '\0' &&
        lead_built_in_directory(p) != nullptr)
        return WAY_START;
    if (revision_to_pass(p, stored) > 0 || (has_more && !database_contains(h.best, best)))
        return era;
    if (lock->n_members > 0)
        return way_of_members(lock, h, era);
    /* A branch or a tenant is free to wake at any moment, so its released lock stays as it is. */
    if (!needs_last_leader(lock) || (lock->released && stored->name[0] != '\0'))
        return WAY_START;
    return h.best == nullptr || has_damaged_tail(h.best, stored) ? era : WAY_START;
}

/* --- the steps ---------------------------------------------------------------------- */

static struct plan_step *
free_lock(struct recovery_plan *p, const struct found_database *d, bool is_alone,
          bool is_checked)
{
    bool waits = !is_checked && !p->inventory->set->lead.take_over_now;
    struct plan_step *s = step_command(
        p, ACTION_RUN, p->primary, "recover",
        inventory_text(
            p->inventory,
            is_alone ? "Let the surviving servers go on with %s, without the others.%s"
                     : "Let the servers go on with %s from the store.%s",
            database_label(d),
            waits ? " The command first waits 75 seconds for a sign of a leader." : ""));

    step_word(p, s, "--object-store=%s", d->place);
    step_word(p, s, is_alone ? "--alone" : "--accept-loss");
    if (is_checked && !p->inventory->set->lead.take_over_now)
        step_word(p, s, "--take-over-now");
    if (d->key_file != nullptr)
        step_word(p, s, "--object-store-encryption-key-file=%s", d->key_file);
    s->has_own_key = d->key_file != nullptr;
    return s;
}

/* The command cannot see what only the directories remember.  An entry has one revision at most. */
static void
begin_from_store(struct recovery_plan *p, struct found_database *d, bool is_checked)
{
    const struct found_database *holder = find_heirs(p, d).best;
    int64_t above = d->revision + (int64_t)(d->stored_index - d->summary.last_index);
    /* An asynchronous server answers no claim, and a holder that we see does not lead. */
    bool has_no_sign =
        d->lock.n_members == 0 && (d->lock.rule == RULE_LOCAL || holder != nullptr);
    struct plan_step *s;

    if (d->archived_index != 0 && d->later_revision > above)
        above = d->later_revision;
    give_up_obsolete(p->inventory, d, true);
    /* A log that breaks off may name the other site's voters, for whom a new server would keep waiting. */
    EACH_COPY (c, p->inventory)
        if (d->name[0] == '\0' && d->has_lost_end && p->primary->site.jump > 0 &&
            c->is_running && is_primary_directory(p, c) && lead_is_newcomer(p, c))
            EACH_DATABASE (held, c)
                held->standing = STANDING_GIVEN_UP;
    stop_abandoned(p);
    EACH_COPY (c, p->inventory)
        if (d->name[0] == '\0' && is_primary_directory(p, c) &&
            (d->lock.n_members == 0 ||
             (own_database(c)->summary.last_index > 0 && !lead_is_newcomer(p, c))))
            step_stop(p, c);
    s = free_lock(p, d, false, is_checked || has_no_sign);
    step_word(p, s, "--above-revision=%" PRId64,
              above > revision_to_pass(p, d) ? above : revision_to_pass(p, d));
    step_continues_from(p, s, d,
                        d->has_lost_end ? "that the log has lost"
                                        : "that only the lost servers had");
    if (d->archived_index != 0) {
        s->text = inventory_text(p->inventory,
                                 "%s If the bucket has an older version of the lost "
                                 "archive, put that back instead.",
                                 s->text);
        step_loses(s, nullptr, "time travel to before the loss");
    }
    d->has_lost_end = false;
}

/* Voters go by the list in their logs, which may have more servers than the lock's. */
void
lead_offer_alone(struct recovery_plan *p)
{
    const struct found_database *stored = own_database(p->primary),
                                *best = best_directory(p, "");
    bool is_waiting = false;
    struct plan_step *s;

    EACH_COPY (c, p->inventory)
        is_waiting |= is_primary_directory(p, c) && c->is_running && !plan_stops(p, c);
    if (!is_waiting || !lock_has_votes(&stored->lock) || best == NULL)
        return;
    s = step_command(
        p, ACTION_WAIT, p->primary, "recover",
        "Wait for the voters to elect a leader; /readyz says what they wait for. "
        "If they need servers that are lost, let them go on without those:");
    step_word(p, s, "--object-store=%s", stored->place);
    step_word(p, s, "--alone");
    step_loses_after(p, s, best, "that only the lost servers had");
}

static void
note_absent(struct recovery_plan *p, const struct found_database *d, struct heirs h)
{
    const struct lock_object *lock = &d->lock;

    if (h.has_leader || lock->released || lock->move != MOVE_NONE)
        return;
    for (uint32_t k = 0; k < lock->n_members; k++)
        lead_note_unseen_member(p, d->copy, lock->member[k].id);
    if (lock->n_members == 0 && h.best == nullptr && lock->holder != 0 &&
        lock->writer == BY_SERVER)
        plan_note_unseen(
            p, inventory_text(p->inventory, "the last leader, %s", lock->address));
}

/* The servers jump by themselves if they cannot prove that they have every write. */
static void
allow_start(struct recovery_plan *p, const struct found_database *d, struct heirs h,
            struct start *start)
{
    const struct lock_object *lock = &d->lock;
    const struct found_database *best = best_directory(p, d->name);

    start->will_upload |= d->has_lost_end && !database_is_cut_short(p, d);
    if (h.has_leader || lock->move != MOVE_NONE || has_own_servers(d))
        return;
    /* A repair may have named only new servers. */
    if (lock->n_members > 0 && best != nullptr &&
        (h.intact < lock->n_members || lock_is_repaired(lock)))
        step_continues_from(p, &start->losses, best, "that only the other members have");
    if (!needs_last_leader(lock))
        return;
    if (lock->released ? !database_contains(best, d)
                       : h.best == nullptr || !h.best->has_state)
        step_loses_after(p, &start->losses, d, "that the last leader had not uploaded");
}

bool
plan_locks(struct recovery_plan *p, struct start *start)
{
    bool needs_directory = false, knows_all_leaders = false;

    EACH_DATABASE (d, p->primary)
        needs_directory |= d->is_replaced = way_of(p, d) == WAY_FROM_DIRECTORY;
    if (needs_directory)
        return false;
    EACH_DATABASE (d, p->primary) {
        const struct found_database *best = best_directory(p, d->name);
        const struct heirs h = find_heirs(p, d);
        bool is_checked = knows_all_leaders && !has_own_servers(d);
        enum way way = way_of(p, d);

        if (d->state != STATE_SOUND || d->standing != STANDING_KEPT)
            continue;
        note_absent(p, d, h);
        if (way == WAY_START)
            allow_start(p, d, h, start);
        else if (way == WAY_ALONE)
            step_continues_from(p, free_lock(p, d, true, is_checked),
                                database_contains(best, d) ? best : d,
                                "that only the lost servers had");
        else
            begin_from_store(p, d, is_checked);
        if (d->name[0] != '\0')
            continue;
        start->has_leader = h.has_leader;
        knows_all_leaders = way != WAY_START || (h.has_leader && sees_all_servers(p));
    }
    return true;
}

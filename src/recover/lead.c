/*
 * lead.c - decides what a lock needs before one of the copies may lead.
 *
 * It follows the rules by which the servers take a lock (log/leadership/turn.c, log/replication),
 * and names the servers on whose absence its verdict rests.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "log/leadership/recovery.h"
#include "log/replication/replication.h"
#include "recover/recover_int.h"

enum lead_need {
    NEEDS_NOTHING,     /* a server leads, or may do so once it starts */
    NEEDS_ALONE,       /* t4 recover --alone */
    NEEDS_NEW_MEMBERS, /* t4 recover --accept-loss */
    NEEDS_TAKE_OVER    /* a start with --take-over-now */
};

struct lead_verdict {
    enum lead_need need;
    bool has_leader;
    bool lacks_members; /* it may go on without some of those that the lock names */
};

/* The copy of a stored database in a directory that could serve it, or NULL. */
static struct found_database *
servable(const struct recovery_plan *p, const struct found_copy *c,
         const struct found_database *stored)
{
    struct found_database *d = copy_find(c, stored->name);

    return (is_primary_directory(p, c) || c->is_branch_server) && d != NULL &&
                   d->lineage == stored->lineage && d->standing == STANDING_KEPT
               ? d
               : NULL;
}

/* The directory has been put back to a time before its last term, or the store was before its repair. */
static bool
is_set_back(const struct found_database *d, const struct lock_object *lock)
{
    if (database_has_passed_repair(d, lock))
        return true;
    return lock->term > d->asked_term &&
           !(lock_is_repaired(lock) && term_is_repair_up_to(lock->term, d->asked_term));
}

/* A single server gets a new incarnation with --moved, even if that start then fails. */
static bool
is_holder(const struct found_database *d, const struct lock_object *lock)
{
    return lock->rule == RULE_LOCAL && d->copy->peer_address[0] == '\0'
               ? d->incarnation == lock->holder
               : cluster_same_directory(d->incarnation, lock->holder);
}

static bool
is_in_use(const struct found_copy *c)
{
    const struct found_database *own = own_database(c);

    return own != NULL && (own->leads || own->is_in_lock);
}

/* As start.c decides, if `other` is not in use. */
static bool
takes_seat(const struct found_copy *c, const struct found_copy *other)
{
    return is_in_use(c) ||
           (!other->is_running &&
            (c->is_running || (!own_database(c)->is_damaged &&
                               database_beats(own_database(c), own_database(other)))));
}

/* A single server runs on one directory, so no other can serve its branches and tenants. */
static bool
is_replaced(const struct recovery_plan *p, const struct found_database *d)
{
    if (d->name[0] == '\0' || d->copy->is_branch_server ||
        d->copy->peer_address[0] != '\0' || is_in_use(d->copy))
        return false;
    if (!own_database(d->copy)->has_state || own_database(d->copy)->is_damaged)
        return true; /* start.c starts no server on such a directory */
    EACH_COPY (other, p->inventory)
        if (other != d->copy && is_primary_directory(p, other) &&
            takes_seat(other, d->copy))
            return true;
    return false;
}

static bool
share_address(const struct found_copy *a, const struct found_copy *b)
{
    return a->peer_address[0] != '\0' && strcmp(a->peer_address, b->peer_address) == 0;
}

/*
 * It is not going to be started: another directory serves at its address now, or only the lock of a
 * branch or a tenant still names its server.
 */
static bool
is_displaced(const struct recovery_plan *p, const struct found_database *d)
{
    const struct found_copy *c = d->copy;

    if (d->name[0] != '\0' && !c->is_running && !c->is_branch_server && !is_in_use(c) &&
        !store_has_member(p->primary, c->member_id))
        return true;
    EACH_COPY (other, p->inventory)
        if (!c->is_running && is_primary_directory(p, other) &&
            (own_database(other)->leads || own_database(other)->follows) &&
            share_address(c, other))
            return true;
    return false;
}

static struct found_database *
find_holder(const struct recovery_plan *p, const struct found_database *stored)
{
    struct found_database *holder = NULL;

    EACH_COPY (c, p->inventory) {
        struct found_database *d = servable(p, c, stored);

        if (d != NULL && !d->is_copied && !is_replaced(p, d) && !is_displaced(p, d) &&
            !is_set_back(d, &stored->lock) && is_holder(d, &stored->lock) &&
            (holder == NULL || database_beats(d, holder)))
            holder = d;
    }
    return holder;
}

bool
lead_is_vacant(const struct recovery_plan *p, const struct found_database *stored)
{
    const struct found_database *holder = find_holder(p, stored);

    return stored->lock.released || (holder != NULL && !holder->copy->is_running &&
                                     holder->copy->peer_address[0] == '\0');
}

static struct found_database *
find_member(const struct recovery_plan *p, const struct found_database *stored,
            const struct lock_member *m)
{
    const struct lock_object *lock = &stored->lock;
    bool takes_any_directory =
        lock_has_former_voters(lock) || (lock_is_repaired(lock) && !lock_has_votes(lock));
    struct found_database *member = NULL;

    EACH_COPY (c, p->inventory) {
        struct found_database *d = servable(p, c, stored);

        if (d != NULL && c->member_id == m->id && !d->is_diverged &&
            !is_displaced(p, d) &&
            (takes_any_directory ||
             (!d->is_copied && cluster_same_directory(d->incarnation, m->incarnation))) &&
            (member == NULL || database_beats(d, member)))
            member = d;
    }
    return member;
}

/* A machine whose old disk has returned has two members, but can run only one. */
static bool
yields_address(const struct recovery_plan *p, const struct found_database *stored,
               const struct found_database *d)
{
    for (uint32_t k = 0; k < stored->lock.n_members; k++) {
        const struct found_database *other =
            find_member(p, stored, &stored->lock.member[k]);

        if (other != NULL && share_address(d->copy, other->copy) &&
            database_beats(other, d))
            return true;
    }
    return false;
}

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

static void
judge_members(struct recovery_plan *p, const struct found_database *stored,
              struct lead_verdict *v)
{
    const struct lock_object *lock = &stored->lock;
    uint32_t present = 0, intact = 0, lagging = 0;

    for (const struct lock_member *m = lock->member; m < lock->member + lock->n_members;
         m++) {
        struct found_database *d = find_member(p, stored, m);

        if (d != NULL && yields_address(p, stored, d))
            continue;
        present += d != NULL;
        /*
         * One that has started without some of its entries also knows that from the store.
         * A stopped one may only lag, so it gets its start first.
         */
        if (d != NULL && !d->is_uncertain && !d->is_damaged) {
            intact += database_contains(d, stored);
            lagging += !d->copy->is_running && !database_contains(d, stored) &&
                       database_contains(stored, d);
        }
        if (d != NULL)
            d->is_in_lock = true;
        else
            lead_note_unseen_member(p, stored->copy, m->id);
    }
    v->lacks_members = intact < lock->n_members;
    if (present == 0)
        v->need = NEEDS_NEW_MEMBERS;
    else if (present < lock->n_members &&
             (lock_has_votes(lock)
                  ? intact == 0 || 2 * (intact + lagging) <= lock->n_members
                  : (intact == 0 || 2 * present <= lock->n_members) &&
                        !lock_has_former_voters(lock)))
        v->need = NEEDS_ALONE;
}

static struct lead_verdict
lead_judge(struct recovery_plan *p, const struct found_database *stored)
{
    const struct lock_object *lock = &stored->lock;
    struct found_database *holder = find_holder(p, stored);
    struct lead_verdict v = {.need = NEEDS_NOTHING};

    EACH_COPY (c, p->inventory) {
        struct found_database *d = servable(p, c, stored);

        v.has_leader |= d != NULL && (d->leads || d->follows);
    }
    if (v.has_leader || lock->released || lock->move != MOVE_NONE)
        return v;
    if (lock->n_members > 0) {
        judge_members(p, stored, &v);
        /* Without the last leader among them, a repair may have named only new servers. */
        v.lacks_members |= lock_is_repaired(lock) && holder == NULL;
        return v;
    }
    /* No server takes the lock of a branch or a tenant from the command. */
    if (stored->name[0] != '\0' && recovery_is_unfinished(lock))
        return (struct lead_verdict){.need = NEEDS_NEW_MEMBERS};
    if (holder == NULL && lock->holder != 0 && !lock_is_repaired(lock))
        plan_note_unseen(
            p, inventory_text(p->inventory, "the last leader, %s", lock->address));
    /* A log that is damaged beyond the store's end may stop a start. */
    if (holder != NULL && holder->is_damaged &&
        (database_contains(holder, stored) ||
         (lock->rule == RULE_LOCAL && holder->last_damaged > stored->summary.last_index)))
        holder = NULL;
    if (holder == NULL && lock->rule == RULE_LOCAL && !lock_is_half_taken(lock))
        v.need = NEEDS_TAKE_OVER;
    if (holder != NULL)
        holder->is_in_lock = true;
    return v;
}

/*
 * A server that runs without a leader has already tried to pass the lost archive.  For a branch or
 * a tenant, which may be asleep, its lock or a failure must show that.
 * A member exits at its start if it does not know that the archived entries were committed.
 */
static bool
stops_at_archive(const struct found_database *held, const struct found_database *stored)
{
    if (stored->name[0] != '\0')
        return held->failure != NULL ||
               (held->copy->is_running && stored->lock.n_members > 0 &&
                !stored->lock.released);
    return held->copy->is_running || (held->copy->peer_address[0] != '\0' &&
                                      held->summary.committed < stored->archived_index);
}

/* Can the directories upload the lost end of this log again? */
static bool
lead_can_restore_end(const struct recovery_plan *p, const struct found_database *stored)
{
    const struct lock_object *lock = &stored->lock;
    const struct found_database *best = find_holder(p, stored);
    uint64_t needed = stored->summary.last_index + stored->damaged_entries;

    for (const struct lock_member *m = lock->member; m < lock->member + lock->n_members;
         m++) {
        struct found_database *d = find_member(p, stored, m);

        if (d != NULL && (best == NULL || database_beats(d, best)))
            best = d;
    }
    /* The lock also names a server whose start has failed, after another one's term. */
    if (best == NULL ||
        (stored->has_damaged_end && best->summary.last_term < stored->manifest_term))
        return false;
    /*
     * Failed elections make lost slots look like fences, and hide a repair.  So a member needs a
     * whole log that is longer than the store's.
     */
    if (best->copy->peer_address[0] != '\0' &&
        (best->is_uncertain || (stored->has_damaged_end &&
                                best->summary.last_index <= stored->summary.last_index)))
        return false;
    if (stored->archived_index != 0 && stops_at_archive(best, stored))
        return false;
    /* No disk has the fence of a repair, and no server starts on a damaged log. */
    return !lock_is_repaired(lock) && database_contains(best, stored) &&
           !best->is_damaged && best->oldest_index <= stored->summary.last_index + 1 &&
           best->summary.last_index >= needed &&
           best->summary.last_index >= stored->stored_index;
}

/* A damaged log may be shorter than the store's, and still remember later uploads. */
static void
ask_damaged_directories(const struct recovery_plan *p, struct found_database *stored)
{
    EACH_COPY (c, p->inventory) {
        const struct found_database *d = servable(p, c, stored);

        if (stored->lock.n_members > 0 || !database_contains(stored, d) ||
            !d->is_uncertain || d->summary.generation != stored->summary.generation ||
            d->stored_index <= stored->stored_index)
            continue;
        stored->stored_index = d->stored_index;
        stored->looks_complete |= !stored->has_lost_end;
        stored->has_lost_end = true;
        stored->problem = "the end of its log is lost";
    }
}

/* --- the steps ---------------------------------------------------------------------- */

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

static void
free_lock(struct recovery_plan *p, const struct found_database *d, enum lead_need need,
          bool is_checked)
{
    const struct found_database *best = best_directory(p, d->name);
    /* An entry has one revision at most. */
    int64_t lost = d->looks_complete
                       ? d->revision + (int64_t)(d->stored_index - d->summary.last_index)
                       : 0;
    int64_t above = lost > revision_to_pass(p, d) ? lost : revision_to_pass(p, d);
    struct plan_step *s = step_command(
        p, ACTION_RUN, p->primary, "recover",
        inventory_text(
            p->inventory,
            need == NEEDS_ALONE
                ? "Let the surviving servers go on with %s, without the others.%s"
                : "Let new servers go on with %s from the store.%s",
            database_label(d),
            is_checked || p->inventory->set->lead.take_over_now
                ? ""
                : " The command first waits 75 seconds for a sign of a leader."));

    step_word(p, s, "--object-store=%s", d->place);
    step_word(p, s, need == NEEDS_ALONE ? "--alone" : "--accept-loss");
    /* Without this flag, the command leaves a whole log without members alone. */
    if (above == 0 && d->lock.n_members == 0 && !d->has_lost_end)
        above = d->revision;
    /* The command cannot see these revisions in the store. */
    if (need == NEEDS_NEW_MEMBERS && above > 0)
        step_word(p, s, "--above-revision=%" PRId64, above);
    if (is_checked && !p->inventory->set->lead.take_over_now)
        step_word(p, s, "--take-over-now");
    if (d->key_file != NULL)
        step_word(p, s, "--object-store-encryption-key-file=%s", d->key_file);
    s->has_own_key = d->key_file != NULL;
    step_loses_after(p, s, need == NEEDS_ALONE && database_contains(best, d) ? best : d,
                     "that only the lost servers had");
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

static bool
has_peers(const struct recovery_plan *p)
{
    const struct found_database *best = best_directory(p, "");

    return best != NULL && best->copy->peer_address[0] != '\0';
}

/*
 * A directory that the lock does not name, but that has more than the store.  Behind a fence only a
 * re-seed saves those writes.  That of a single server's catalog can leave newer tenants as they are.
 */
static bool
has_stranded_writes(const struct recovery_plan *p, const struct found_database *stored)
{
    const struct found_database *best = best_directory(p, stored->name);

    return database_contains(best, stored) && best->revision > stored->revision &&
           best_directory(p, "") != NULL &&
           (stored->name[0] != '\0' || directories_contain(p, stored->copy) ||
            (stored->ends_with_fence && stored->copy->is_fleet && !has_peers(p)));
}

/* Voters elect a leader even if all their logs are damaged, but it cannot upload what they lack. */
static bool
leads_damaged_voters(const struct recovery_plan *p, const struct found_database *stored)
{
    uint32_t n_damaged = 0;

    EACH_COPY (c, p->inventory) {
        const struct found_database *d = servable(p, c, stored);

        n_damaged += d != NULL && d->follows && d->is_uncertain;
    }
    return lock_has_votes(&stored->lock) && n_damaged > 0 &&
           n_damaged + 1 >= stored->lock.n_members;
}

/*
 * No member that can start has all writes of the best directory.  A repair names the servers that
 * are listed, which may be new ones that wait for the old.  Or that directory has been displaced.
 */
static bool
names_wrong_members(const struct recovery_plan *p, const struct found_database *stored)
{
    const struct lock_object *lock = &stored->lock;
    const struct found_database *best = best_directory(p, stored->name);

    for (const struct lock_member *m = lock->member; m < lock->member + lock->n_members;
         m++)
        if (database_contains(find_member(p, stored, m), best))
            return false;
    return lock->n_members > 0 &&
           (lock_is_repaired(lock) || (best != NULL && is_displaced(p, best)));
}

/* A server would keep trying to open its damaged copy of a branch or a tenant. */
static void
give_up_damaged_folders(struct recovery_plan *p, const struct found_database *stored)
{
    EACH_COPY (c, p->inventory) {
        struct found_database *d = servable(p, c, stored);

        if (d != NULL && (!d->has_state || d->is_damaged ||
                          ((stored->looks_complete || d->failure != NULL) &&
                           database_contains(stored, d)))) {
            d->standing = STANDING_GIVEN_UP;
            step_stop(p, c);
        }
    }
}

/* Behind another server's fence, a start refuses the writes that the store lacks. */
static void
give_up_tails(struct recovery_plan *p, const struct found_database *stored,
              struct start *start)
{
    EACH_COPY (c, p->inventory) {
        struct found_database *d = servable(p, c, stored);

        if (!database_contains(d, stored) || d->revision <= stored->revision)
            continue;
        step_stop(p, c);
        if (stored->name[0] != '\0') {
            d->standing = STANDING_GIVEN_UP;
            continue;
        }
        d->is_diverged = true;
        step_loses_after(p, &start->losses, stored,
                         inventory_text(p->inventory,
                                        "that %s has, up to revision %" PRId64, c->name,
                                        d->revision));
    }
}

/* Such a server takes the lock again and again, which the command would take for a sign of a leader. */
static bool
is_held_in_vain(const struct recovery_plan *p, const struct found_database *stored)
{
    EACH_COPY (c, p->inventory) {
        const struct found_database *d = servable(p, c, stored);

        if (d != NULL && c->is_running && is_holder(d, &stored->lock))
            return !d->leads && stored->lock.n_members == 0;
    }
    return false;
}

/*
 * A leader that has not fenced the log yet can mend it only from its own.  One that cannot read
 * past a lost archive never uploads.
 */
static bool
leads_beyond_lost_end(const struct found_database *best,
                      const struct found_database *stored)
{
    return best != NULL &&
           ((stored->manifest_term < best->summary.term &&
             best->oldest_index > stored->summary.last_index + 1) ||
            (stored->archived_index != 0 && best->leads && !best->reaches_store));
}

/* Returns false if the plan must re-seed instead. */
static bool
plan_lock(struct recovery_plan *p, const struct found_database *d, struct start *start)
{
    struct lead_verdict v = lead_judge(p, d);
    bool is_own = d->name[0] == '\0';
    const struct found_database *best = best_directory(p, d->name);
    bool has_own_servers = !is_own && !d->lock.released && !lock_is_hosted(&d->lock) &&
                           !recovery_is_unfinished(&d->lock);
    bool loses_end = d->has_lost_end && !v.has_leader && !lead_can_restore_end(p, d);
    /* A repair releases the lock without knowing what the last leader had. */
    bool is_freed = !v.has_leader && d->lock.released && lock_is_repaired(&d->lock) &&
                    d->lock.rule == RULE_LOCAL;
    const struct found_database *holder = find_holder(p, d);
    /* The repair's fence is in the last leader's name, so it stops any other directory. */
    bool takes_over =
        v.need == NEEDS_TAKE_OVER || (is_freed && d->ends_with_fence && holder != best);
    /* A single server may have taken the lock before it found the fence that refuses it. */
    bool is_refused = !v.has_leader && holder != NULL && holder->is_fenced_off;
    /* A server on another directory would see no loss, and use the lost revisions again (I10). */
    bool would_not_jump = loses_end && d->looks_complete && v.need == NEEDS_NOTHING &&
                          d->lock.n_members == 0 && best != NULL && !best->is_in_lock;
    bool holder_lacks_log = !v.has_leader && holder != NULL && !holder->has_state &&
                            d->lock.rule == RULE_LOCAL && !d->lock.released;
    bool must_pass = !v.has_leader && revision_to_pass(p, d) > 0;

    if (database_is_cut_short(p, d))
        return true; /* refill_lost_hosted() deals with it */
    if (is_refused || (would_not_jump && database_contains(best, d)) ||
        (loses_end && d->archived_index != 0 && best_directory(p, "") != NULL) ||
        ((loses_end || must_pass || v.need == NEEDS_NEW_MEMBERS || takes_over ||
          (best != NULL && is_replaced(p, best)) ||
          (v.has_leader ? d->has_lost_end && (leads_damaged_voters(p, d) ||
                                              leads_beyond_lost_end(best, d))
                        : names_wrong_members(p, d))) &&
         has_stranded_writes(p, d))) {
        start->stranded = d;
        return false;
    }
    /* Nothing says that such servers are lost, if none of them was named. */
    if (has_own_servers && !loses_end &&
        (best == NULL || !best->copy->is_branch_server || v.need == NEEDS_TAKE_OVER))
        return true;
    /* A server's --accept-loss covers only its own database, as does a cluster's --take-over-now. */
    if (would_not_jump || must_pass ||
        (!is_own && (loses_end || (v.need == NEEDS_TAKE_OVER && has_peers(p)))))
        v.need = NEEDS_NEW_MEMBERS;
    else if (loses_end && v.need == NEEDS_NOTHING && lock_has_votes(&d->lock))
        v.need = NEEDS_ALONE;
    if (v.need == NEEDS_ALONE || v.need == NEEDS_NEW_MEMBERS)
        free_lock(p, d, v.need,
                  (start->knows_all_leaders && !has_own_servers) ||
                      is_held_in_vain(p, d));
    start->accept_loss |= loses_end && v.need != NEEDS_NEW_MEMBERS;
    if (loses_end && v.need != NEEDS_NEW_MEMBERS)
        step_loses_after(p, &start->losses, d, "that the log has lost");
    else if (v.need == NEEDS_TAKE_OVER || holder_lacks_log ||
             (is_freed && !database_contains(best, d)))
        step_loses_after(p, &start->losses, d, "that the last leader had not uploaded");
    else if (v.lacks_members && v.need == NEEDS_NOTHING && best != NULL)
        step_loses_after(p, &start->losses, best, "that only the other members have");
    if ((v.need == NEEDS_TAKE_OVER || (loses_end && d->looks_complete)) && !is_own)
        give_up_damaged_folders(p, d);
    if (takes_over && d->ends_with_fence)
        give_up_tails(p, d, start);
    start->will_upload |= d->has_lost_end && !loses_end;
    start->take_over_now |= v.need == NEEDS_TAKE_OVER;
    start->takes_hosted |= v.need == NEEDS_TAKE_OVER && !is_own;
    /* A server takes such a lock only while it starts, and a voter only if it is given a flag. */
    start->take_over_now |=
        is_own && is_freed && best != NULL && best->copy->n_servers > 0;
    /* One that was deposed before it had uploaded its writes does not start again by itself. */
    if (is_own && is_freed && best != NULL && !has_peers(p))
        step_stop(p, best->copy);
    if (is_own) {
        start->has_leader = v.has_leader;
        start->knows_all_leaders = v.need == NEEDS_ALONE || v.need == NEEDS_NEW_MEMBERS ||
                                   (v.has_leader && sees_all_servers(p));
    }
    return true;
}

bool
plan_locks(struct recovery_plan *p, struct start *start)
{
    EACH_DATABASE (d, p->primary) {
        if (d->state != STATE_SOUND || d->standing != STANDING_KEPT)
            continue;
        ask_damaged_directories(p, d);
        if (!plan_lock(p, d, start))
            return false;
    }
    return true;
}

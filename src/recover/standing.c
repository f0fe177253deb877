/*
 * standing.c - finds the copies that a promotion or a move has replaced, and the forks.
 *
 * A promotion and a move are decisions that the operator has made already.  Any other fork needs
 * a new one, even if one side went on deliberately: it did so without knowing of the other.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "base/env/when.h"
#include "format/epoch.h"
#include "recover/recover_int.h"

bool
database_counts(const struct found_database *d)
{
    return d != NULL && d->has_state && d->standing == STANDING_KEPT &&
           copy_is_live(d->copy);
}

bool
copy_is_kept(const struct found_copy *c)
{
    const struct found_database *own = own_database(c);

    return own != NULL && own->standing == STANDING_KEPT && copy_is_live(c);
}

bool
is_primary_directory(const struct recovery_plan *p, const struct found_copy *c)
{
    return c->kind == KIND_DIRECTORY && copy_is_kept(c) &&
           copy_role(p->inventory, c) != STORE_IS_STANDBY;
}

bool
store_awaits_repair(const struct found_copy *c)
{
    const struct found_database *own = own_database(c);

    return c->kind == KIND_STORE && !own->has_state &&
           (own->state == STATE_DAMAGED || own->state == STATE_ROOTLESS);
}

static void
set_standing(struct found_copy *c, enum standing standing)
{
    EACH_DATABASE (d, c)
        d->standing = standing;
}

/* --- decisions that are stored ------------------------------------------------------ */

/* A re-seed fences the old store last, and cannot do it during an outage. */
static bool
awaits_fence_of_reseed(const struct inventory *i, const struct found_copy *store)
{
    const struct found_database *old = own_database(store);

    EACH_COPY (c, i) {
        const struct found_database *next =
            own_database(inventory_store_at(i, c->address));

        if (strcmp(c->moved_from, store->address) == 0 && next != NULL &&
            next->lineage == old->lineage &&
            epoch_of(next->lock.counter) > epoch_of(old->lock.counter))
            return true;
    }
    return false;
}

static bool
is_retired(const struct inventory *i, const struct found_copy *c)
{
    enum store_role role = copy_role(i, c);

    return role == STORE_IS_FENCED || role == STORE_IS_MOVED ||
           (c->kind == KIND_STORE && awaits_fence_of_reseed(i, c));
}

/* The promoted site itself has gone back to before its promotion, which only its standby still has. */
static bool
has_undone_promotion(const struct inventory *i, const struct found_copy *promoted,
                     const struct found_copy *old)
{
    const struct found_copy *standby = inventory_store_at(i, promoted->address), *primary;

    if (standby == NULL || copy_role(i, standby) != STORE_IS_STANDBY)
        return false;
    primary = standby->other_site;
    for (size_t k = 0; k < i->n && primary != NULL && primary->successor != NULL; k++)
        primary = primary->successor;
    return primary != NULL && strcmp(primary->address, old->address) == 0 &&
           (!database_counts(own_database(primary)) ||
            databases_compare(own_database(primary), own_database(promoted))
                .other_was_promoted);
}

static bool
was_promoted_over(const struct inventory *i, const struct found_copy *promoted,
                  const struct found_copy *old)
{
    const struct found_database *ours = own_database(old),
                                *theirs = own_database(promoted);
    bool is_standby = copy_role(i, old) == STORE_IS_STANDBY;
    struct kinship k;

    if (!copy_is_kept(promoted) || ours->lineage != theirs->lineage ||
        (!theirs->has_state && !store_awaits_repair(promoted)))
        return false;
    /* Older formats have only this, and so has a store whose log cannot be read yet. */
    if (promoted->site.must_fence && promoted->other_site != NULL && !is_standby &&
        !old->site.must_fence && strcmp(promoted->other_site->address, old->address) == 0)
        return true;
    if (!ours->has_state || !theirs->has_state ||
        !(k = databases_compare(ours, theirs)).other_was_promoted)
        return false;
    if (k.relation == COPY_FORKED && has_undone_promotion(i, promoted, old))
        return false;
    /* A restored backup is a decision too. */
    if (k.relation == COPY_FORKED)
        return k.next.cause != ERA_BACKUP && (!is_standby || old->kind == KIND_DIRECTORY);
    return !is_standby && strcmp(old->address, promoted->address) != 0;
}

/* A disk of the old primary can serve a standby, if only a branch or a tenant has lost writes. */
static void
replace_hosted(const struct inventory *i, const struct found_copy *promoted,
               struct found_copy *old)
{
    if (old->kind != KIND_DIRECTORY || copy_role(i, old) != STORE_IS_STANDBY)
        return;
    EACH_DATABASE (d, old) {
        const struct found_database *theirs = copy_find(promoted, d->name);
        struct kinship k;

        if (d->name[0] != '\0' && database_counts(d) && database_counts(theirs) &&
            (k = databases_compare(d, theirs)).other_was_promoted &&
            k.relation == COPY_FORKED)
            d->standing = STANDING_REPLACED;
    }
}

static void
apply_promotions(const struct inventory *i, const struct found_copy *keep)
{
    EACH_COPY (old, i)
        EACH_COPY (promoted, i)
            if (old != keep && copy_is_kept(old) && was_promoted_over(i, promoted, old))
                set_standing(old, STANDING_REPLACED);
            else if (old != keep)
                replace_hosted(i, promoted, old);
}

/* --- the operator's choice ---------------------------------------------------------- */

bool
copy_lists_server(const struct found_copy *c, uint64_t member_id)
{
    for (uint32_t k = 0; k < c->n_servers; k++)
        if (c->server_id[k] == member_id)
            return true;
    return false;
}

bool
store_has_member(const struct found_copy *store, uint64_t member_id)
{
    const struct lock_object *lock = &own_database(store)->lock;

    for (uint32_t k = 0; k < lock->n_members; k++)
        if (lock->member[k].id == member_id)
            return true;
    return store->n_servers == 0 || copy_lists_server(store, member_id);
}

static bool
is_writable_store(const struct inventory *i, const struct found_copy *c)
{
    return c->kind == KIND_STORE && copy_is_kept(c) &&
           own_database(c)->lock.counter > 0 && copy_role(i, c) == STORE_IS_PRIMARY;
}

static bool
is_compatible(const struct found_database *d, const struct found_database *kept)
{
    if (d->lineage != 0 && d->lineage != kept->lineage)
        return d->name[0] != '\0'; /* another branch or tenant has had that name */
    return !d->has_state || database_contains(d, kept) || database_contains(kept, d);
}

static void
give_up_other_primaries(const struct inventory *i, const struct found_copy *keep)
{
    const struct found_copy *own = inventory_store_at(i, keep->address);

    if (own == NULL || !is_writable_store(i, own))
        return;
    EACH_COPY (store, i)
        if (store != own && is_writable_store(i, store))
            EACH_COPY (c, i)
                if (copy_is_kept(c) && strcmp(c->address, store->address) == 0)
                    set_standing(c, STANDING_GIVEN_UP);
}

/* A re-seed, a promotion or a restored backup has begun all its databases anew since `old`. */
static bool
has_outlived(const struct found_copy *c, const struct found_copy *old)
{
    const struct found_database *ours = own_database(c), *theirs = own_database(old);

    return database_counts(ours) && database_counts(theirs) &&
           (databases_compare(ours, theirs).causes & ERAS_OF_NEW_STORE) != 0;
}

/* A re-seed takes nothing from a standby's directory, so that site must take over as a whole. */
static bool
only_standby_disk_has(const struct inventory *i, const struct found_database *d)
{
    const struct found_copy *store = inventory_store_at(i, d->copy->address);

    return d->copy->kind == KIND_DIRECTORY &&
           (site_follows(&d->copy->site) ||
            (store != NULL && site_follows(&store->site))) &&
           (store == NULL || !database_contains(copy_find(store, d->name), d));
}

static void
apply_choice(const struct inventory *i, const struct found_copy *keep)
{
    /* Whatever is restored from a backup is a new database. */
    bool restores = !keep->is_branch_server && !copy_is_kept(keep), goes_back = false;

    EACH_COPY (c, i)
        EACH_DATABASE (d, c) {
            const struct found_database *kept = copy_find(keep, d->name);

            if (!copy_is_live(c) || d->standing != STANDING_KEPT ||
                (restores ? d->lineage == 0
                          : !database_counts(kept) || is_compatible(d, kept)))
                continue;
            goes_back |= has_outlived(c, keep);
            if (d->name[0] == '\0' || (!restores && only_standby_disk_has(i, kept)))
                set_standing(c, STANDING_GIVEN_UP);
            d->standing = STANDING_GIVEN_UP;
        }
    /* A database from before such a new start cannot be mixed with later ones. */
    EACH_COPY (c, i)
        if (goes_back && has_outlived(c, keep))
            set_standing(c, STANDING_GIVEN_UP);
    give_up_other_primaries(i, keep);
}

static bool
has_more_than(const struct found_copy *c, const struct found_copy *store)
{
    EACH_DATABASE (d, c)
        if (database_counts(d) && !database_contains(copy_find(store, d->name), d))
            return true;
    return false;
}

/*
 * A re-seed raises the counters only above those that its own disks have seen.  A start on a disk
 * that has seen higher ones would take the new store for an old one.
 */
static bool
remembers_too_much(const struct found_copy *c, const struct found_copy *store)
{
    const struct found_database *own = own_database(c), *stored = own_database(store);

    if (c->kind != KIND_DIRECTORY || c->is_running || !has_outlived(store, c) ||
        has_more_than(c, store))
        return false;
    return own->lock_counter > stored->lock_counter ||
           own->manifest_counter > stored->manifest_counter;
}

/* A single server refuses a folder without its identity, and entries beyond damage that the store has gone on from. */
static void
give_up_damaged_hosted(const struct found_copy *c, const struct found_copy *store)
{
    EACH_DATABASE (d, c) {
        const struct found_database *stored = copy_find(store, d->name);

        if (d->name[0] == '\0' || !d->is_damaged || c->peer_address[0] != '\0')
            continue;
        if (d->lineage == 0
                ? database_counts(stored)
                : database_counts(d) && database_contains(stored, d) &&
                      (databases_compare(stored, d).causes & ERAS_WITH_LOSS) != 0)
            d->standing = STANDING_GIVEN_UP;
    }
}

static bool
has_leader(const struct inventory *i, const struct found_copy *store)
{
    EACH_COPY (c, i)
        if (copy_is_kept(c) && own_database(c)->leads &&
            strcmp(c->address, store->address) == 0)
            return true;
    return false;
}

/* --discard-divergent-tail covers only the server's own database, and keeps its counters. */
static void
give_up_diverged(const struct inventory *i, struct found_copy *c,
                 const struct found_copy *store)
{
    bool is_standby = copy_role(i, c) == STORE_IS_STANDBY;

    EACH_DATABASE (d, c) {
        const struct found_database *stored = copy_find(store, d->name);
        bool lacks_identity = d->name[0] != '\0' && d->lineage == 0 && d->is_damaged;

        if (!(d->is_diverged || lacks_identity) || !database_counts(stored) ||
            (!is_standby && strcmp(c->address, store->address) != 0) ||
            !has_leader(i, store))
            continue;
        if (d->name[0] != '\0')
            d->standing = STANDING_GIVEN_UP;
        else if (!is_standby && (d->lock_counter > stored->lock_counter ||
                                 d->manifest_counter > stored->manifest_counter))
            set_standing(c, STANDING_GIVEN_UP);
    }
}

bool
database_has_passed_repair(const struct found_database *d, const struct lock_object *lock)
{
    return d->copy->peer_address[0] == '\0' && lock_is_repaired(lock) &&
           d->asked_term > lock->term + 1;
}

/* A repair raises the counters only to the clock, and those of a lost re-seed may be higher. */
static bool
outranks_repair(const struct found_database *d, const struct found_database *stored)
{
    return database_counts(stored) && d->lineage == stored->lineage && !d->leads &&
           !d->follows && lock_is_repaired(&stored->lock) &&
           (d->lock_counter > stored->lock_counter ||
            database_has_passed_repair(d, &stored->lock)) &&
           (!d->has_state || database_contains(stored, d));
}

static void
give_up_unrepairable(struct found_copy *c, const struct found_copy *store)
{
    bool has_more;

    if (c->kind != KIND_DIRECTORY || strcmp(c->address, store->address) != 0 ||
        own_database(c) == NULL)
        return;
    has_more = has_more_than(c, store);
    EACH_DATABASE (d, c)
        if (d->name[0] != '\0' && outranks_repair(d, copy_find(store, d->name)))
            d->standing = STANDING_GIVEN_UP;
    if (!has_more && outranks_repair(own_database(c), own_database(store)))
        set_standing(c, STANDING_GIVEN_UP);
}

static bool
has_hosted_leader(const struct inventory *i, const char *name)
{
    EACH_COPY (c, i) {
        const struct found_database *d = copy_find(c, name);

        if (d != NULL && (d->leads || d->follows))
            return true;
    }
    return false;
}

/* A server sets a damaged folder aside by itself only if the lock proves that no write is lost. */
static void
give_up_unopened_hosted(const struct inventory *i, const struct found_copy *c,
                        const struct found_copy *store)
{
    if (strcmp(c->address, store->address) != 0)
        return;
    EACH_DATABASE (d, c)
        if (d->failure != NULL && d->is_damaged && !d->has_state &&
            database_counts(copy_find(store, d->name)) && !has_hosted_leader(i, d->name))
            d->standing = STANDING_GIVEN_UP;
}

/* Every start then fails.  A member that still runs may get a copy from its peers. */
static bool
cannot_rebuild_engine(const struct found_copy *c, const struct found_copy *store)
{
    const struct found_database *own = own_database(c);

    return database_counts(own) && own->lacks_engine &&
           (c->peer_address[0] == '\0' || !c->is_running) && !has_more_than(c, store) &&
           own->oldest_index > own_database(store)->checkpoint_index + 1;
}

/*
 * Without its engine, a copy ends at the gap that a restore in place leaves in the log.  A member
 * still sees the later entries, and refuses a store that was re-seeded without them.
 */
static bool
has_entries_beyond_gap(const struct found_copy *c, const struct found_copy *store)
{
    const struct found_database *own = own_database(c), *stored = own_database(store);

    return database_counts(own) && own->is_damaged && own->last_damaged == 0 &&
           !c->is_running && c->peer_address[0] != '\0' && !has_more_than(c, store) &&
           database_contains(stored, own) &&
           (databases_compare(stored, own).causes & ERA_BIT(ERA_RESEED)) != 0;
}

static void
give_up_refused_directories(const struct inventory *i)
{
    EACH_COPY (store, i)
        EACH_COPY (c, i) {
            if (!is_writable_store(i, store))
                continue;
            give_up_diverged(i, c, store);
            if (cannot_rebuild_engine(c, store) || has_entries_beyond_gap(c, store))
                set_standing(c, STANDING_GIVEN_UP);
            if (copy_role(i, c) == STORE_IS_STANDBY)
                continue;
            if ((c->moved_from[0] != '\0' || strcmp(c->address, store->address) != 0) &&
                remembers_too_much(c, store))
                set_standing(c, STANDING_GIVEN_UP);
            give_up_damaged_hosted(c, store);
            give_up_unopened_hosted(i, c, store);
            give_up_unrepairable(c, store);
        }
}

/* --- forks -------------------------------------------------------------------------- */

/* Among equal copies. */
static int
rank_of(const struct found_database *d)
{
    const struct found_copy *c = d->copy;

    if (c->kind == KIND_STORE)
        return site_follows(&c->site) ? 2 : 8;
    return d->leads ? 7
                    : (c->site.role == SITE_PRIMARY ? 4 : 0) + !d->is_uncertain +
                          !d->is_copied;
}

bool
database_beats(const struct found_database *d, const struct found_database *other)
{
    if (d == other || !database_contains(d, other))
        return false;
    if (!database_contains(other, d))
        return true;
    return rank_of(d) != rank_of(other) ? rank_of(d) > rank_of(other)
                                        : d->copy->number < other->copy->number;
}

static bool
is_head(const struct inventory *i, const struct found_database *d)
{
    if (!database_counts(d))
        return false;
    EACH_COPY (c, i) {
        const struct found_database *other = copy_find(c, d->name);

        if (database_counts(other) && database_beats(other, d))
            return false;
    }
    return true;
}

const struct found_database *
standing_best(const struct inventory *i, const struct found_database *d)
{
    const struct found_database *best = NULL;

    EACH_COPY (c, i) {
        const struct found_database *other = copy_find(c, d->name);

        if (is_head(i, other) && (d->name[0] == '\0' || other->lineage == d->lineage)) {
            if (best != NULL)
                return NULL;
            best = other;
        }
    }
    return best;
}

const struct found_database *
best_directory(const struct recovery_plan *p, const char *name)
{
    const struct found_database *best = NULL;

    EACH_COPY (c, p->inventory) {
        const struct found_database *d = copy_find(c, name);

        if ((is_primary_directory(p, c) || c->is_branch_server) && database_counts(d) &&
            (best == NULL || database_beats(d, best)))
            best = d;
    }
    return best;
}

bool
standby_has_best_directory(const struct recovery_plan *p)
{
    const struct found_database *best = best_directory(p, "");

    return p->standby != NULL && best != NULL &&
           strcmp(best->copy->address, p->standby->address) == 0;
}

bool
directories_contain(const struct recovery_plan *p, const struct found_copy *store)
{
    EACH_DATABASE (d, store) {
        const struct found_database *best = best_directory(p, d->name);
        bool is_branch = d->name[0] != '\0' && !database_is_tenant(d);

        /* A branch that no server has is usually one that nobody has written to. */
        if (database_counts(d) && (best != NULL || !is_branch) &&
            !database_contains(best, d))
            return false;
    }
    return true;
}

static void
add_choice(struct recovery_plan *p, const struct found_database *d)
{
    buffer_append(&p->choices, &d, sizeof(struct found_database *));
}

/* Even if one store has all writes of the other, both would accept more. */
static void
find_choices(struct recovery_plan *p)
{
    const struct inventory *i = p->inventory;
    size_t n_writable = 0;

    EACH_COPY (c, i) {
        n_writable += is_writable_store(i, c);
        if (is_head(i, own_database(c)) &&
            (p->best = standing_best(i, own_database(c))) == NULL)
            add_choice(p, own_database(c));
    }
    if (p->choices.len > 0)
        return;
    EACH_COPY (c, i)
        if (n_writable > 1 && is_writable_store(i, c))
            add_choice(p, own_database(c));
    if (p->choices.len > 0)
        return;
    EACH_COPY (c, i)
        EACH_DATABASE (d, c)
            if (d->name[0] != '\0' && is_head(i, d) && standing_best(i, d) == NULL)
                add_choice(p, d);
}

void
standing_judge(struct recovery_plan *p, const struct found_copy *keep)
{
    const struct inventory *i = p->inventory;

    CHECK(p->choices.len == 0 && p->best == NULL);
    EACH_COPY (c, i)
        if (copy_is_live(c) && own_database(c) != NULL && is_retired(i, c))
            set_standing(c, STANDING_REPLACED);
    if (keep != NULL)
        apply_choice(i, keep);
    apply_promotions(i, keep);
    find_choices(p);
    if (p->choices.len == 0)
        give_up_refused_directories(i);
}

/* --- in words ----------------------------------------------------------------------- */

static const char *
fork_text(struct inventory *i, const struct found_database *d,
          const struct found_database *other)
{
    struct kinship k = databases_compare(d, other);
    const struct era *era = k.next.cause != 0 ? &k.next : &k.other_next;
    char time[WHEN_BYTES];

    if (d->lineage != other->lineage)
        return inventory_text(i, "another database than %s", other->copy->name);
    if (k.relation == COPY_UNKNOWN)
        return inventory_text(i, "cannot be compared with %s", other->copy->name);
    if (era->cause == 0)
        return inventory_text(i, "has forked from %s", other->copy->name);
    return inventory_text(i, "has forked from %s: %s went on after %s, at %s",
                          other->copy->name, era == &k.next ? "this copy" : "that one",
                          era_cause_text(era->cause), when_format(era->time_ms, time));
}

/* Without its manifest, we cannot tell how far such a store's log has come. */
static bool
has_unread_store(const struct inventory *i, const char *name)
{
    EACH_COPY (c, i) {
        const struct found_database *d = copy_find(c, name);

        if (c->kind == KIND_STORE && d != NULL && !d->has_state &&
            (d->state == STATE_ROOTLESS || d->state == STATE_DAMAGED))
            return true;
    }
    return false;
}

const char *
plan_relation_text(const struct recovery_plan *p, const struct found_database *d,
                   const char **relation)
{
    struct inventory *i = p->inventory;
    const struct found_database *best = d->has_state ? standing_best(i, d) : NULL;
    bool is_at_fork = best == NULL;

    *relation = "unknown";
    if (!d->has_state)
        return "nothing to compare";
    if (!copy_is_live(d->copy))
        return *relation = "backup";
    EACH_COPY (c, i) {
        const struct found_database *other = copy_find(c, d->name);

        /* At a fork: a head that contains it, or else any other head. */
        if (is_at_fork && other != d && is_head(i, other) &&
            (best == NULL || database_contains(other, d)))
            best = other;
    }
    if (best == NULL)
        return "nothing else is left to compare";
    if (best == d) {
        *relation = "best";
        return has_unread_store(i, d->name) ? "has the newest writes that could be read"
                                            : "has all writes that were found";
    }
    if (database_contains(best, d)) {
        bool is_same = database_contains(d, best);

        *relation = is_same ? "same" : "behind";
        return inventory_text(i, "%s %s", is_same ? "the same as" : "behind",
                              best->copy->name);
    }
    if (database_contains(d, best)) {
        *relation = "ahead";
        return inventory_text(i, "ahead of %s", best->copy->name);
    }
    if (d->lineage != best->lineage)
        *relation = "foreign";
    else if (databases_compare(d, best).relation == COPY_FORKED)
        *relation = "forked";
    return fork_text(i, d, best);
}

uint64_t
plan_own_entries(const struct recovery_plan *p, const struct found_database *choice)
{
    const struct found_database **other;
    uint64_t common = 0;

    EACH (other, p->choices)
        if (*other != choice && (*other)->has_state && choice->has_state &&
            strcmp((*other)->name, choice->name) == 0) {
            struct kinship k = databases_compare(choice, *other);

            common = k.common > common ? k.common : common;
        }
    return choice->summary.last_index > common ? choice->summary.last_index - common : 0;
}

bool
database_is_cut_short(const struct recovery_plan *p, const struct found_database *stored)
{
    return stored->archived_index != 0 &&
           !database_contains(best_directory(p, stored->name), stored);
}

/*
 * standing.c - finds the copies that a promotion or a move has replaced, and the forks.
 *
 * A promotion and a move are decisions that the operator has made already.  Any other fork needs
 * a new one, even if one side went on deliberately: it did so without knowing of the other.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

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

/* --- the candidates ----------------------------------------------------------------- */

/* The copies of one database, by the numbers of their stores and directories. */
struct rivals {
    struct candidates c;
    const struct found_database *at[COPIES_MAX];
};

static struct copy_comparison
relate(const void *rivals, size_t copy, size_t other)
{
    const struct rivals *r = rivals;
    struct kinship k = databases_compare(r->at[copy], r->at[other]);

    return (struct copy_comparison){k.relation, .succession = k.succession};
}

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

/* With `lineage` 0, other databases of that name are rivals too. */
static void
find_rivals(struct rivals *r, const struct inventory *i, const char *name,
            uint64_t lineage)
{
    r->c = (struct candidates){.n = i->n, .relate = relate, .arg = r};
    EACH_COPY (c, i) {
        const struct found_database *d = copy_find(c, name);

        if (!database_counts(d) || (lineage != 0 && d->lineage != lineage))
            continue;
        r->at[c->number] = d;
        r->c.copy[c->number] = &d->summary;
        r->c.rank[c->number] = rank_of(d);
        r->c.usable |= CANDIDATE(c->number);
    }
}

/* Another branch or tenant may have had the same name, but a server has only one own database. */
static struct choice
choose_like(struct rivals *r, const struct inventory *i, const struct found_database *d,
            size_t keep)
{
    find_rivals(r, i, d->name, d->name[0] != '\0' ? d->lineage : 0);
    return choose(&r->c, keep);
}

static bool
is_head(const struct inventory *i, const struct found_database *d)
{
    struct rivals r;

    return database_counts(d) &&
           (choose_like(&r, i, d, NO_CANDIDATE).heads & CANDIDATE(d->copy->number)) != 0;
}

const struct found_database *
standing_best(const struct inventory *i, const struct found_database *d)
{
    struct rivals r;
    struct choice c = choose_like(&r, i, d, NO_CANDIDATE);

    return c.heads == 0 || choice_is_fork(c) ? NULL : r.at[c.best];
}

const struct found_database *
best_directory(const struct recovery_plan *p, const char *name)
{
    struct rivals r;
    size_t best;

    find_rivals(&r, p->inventory, name, 0);
    EACH_COPY (c, p->inventory)
        if (!is_primary_directory(p, c) && !c->is_branch_server)
            r.c.usable &= ~CANDIDATE(c->number);
    best = choose(&r.c, NO_CANDIDATE).best;
    return best != NO_CANDIDATE ? r.at[best] : NULL;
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

bool
step_continues_from(struct recovery_plan *p, struct plan_step *s,
                    const struct found_database *chosen, const char *unseen)
{
    struct losses lost;
    struct rivals r;
    uint64_t all;

    CHECK(database_counts(chosen));
    if (!chosen->leads)
        step_loses_after(p, s, chosen, unseen);
    find_rivals(&r, p->inventory, chosen->name, chosen->lineage);
    lost = losses_of(&r.c, chosen->copy->number);
    all = lost.ahead | lost.forked | lost.unknown | lost.stray;
    EACH_COPY (c, p->inventory)
        if (all & CANDIDATE(c->number))
            step_loses_after(p, s, chosen,
                             inventory_text(p->inventory,
                                            "that %s has, up to revision %" PRId64,
                                            c->name, r.at[c->number]->revision));
    return all != 0;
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

/* A standby copies a whole site, and only a whole site can take over. */
static bool
is_of_standby(const struct inventory *i, const struct found_copy *c)
{
    return site_follows(&c->site) || copy_role(i, c) == STORE_IS_STANDBY;
}

static void
apply_choice(const struct inventory *i, const struct found_copy *keep)
{
    uint64_t wholly = 0;
    bool goes_back = false;

    EACH_DATABASE (kept, keep) {
        struct rivals r;
        uint64_t given_up =
            database_counts(kept) ? choose_like(&r, i, kept, keep->number).given_up : 0;

        EACH_COPY (c, i) {
            struct found_database *d = copy_find(c, kept->name);

            if (!(given_up & CANDIDATE(c->number)))
                continue;
            goes_back |= has_outlived(c, keep);
            if (d->name[0] == '\0' || is_of_standby(i, keep) ||
                (c->kind == KIND_STORE && is_of_standby(i, c)))
                wholly |= CANDIDATE(c->number);
            d->standing = STANDING_GIVEN_UP;
        }
    }
    /* Whatever is restored from a backup is a new database. */
    EACH_COPY (c, i) {
        const struct found_database *own = own_database(c), *kept = own_database(keep);
        bool is_foreign = copy_is_kept(c) && own->lineage != 0 &&
                          !keep->is_branch_server &&
                          (!copy_is_kept(keep) || own->lineage != kept->lineage);

        /* A database from before a new store cannot be mixed with later ones. */
        if (is_foreign || (goes_back && has_outlived(c, keep)) ||
            (wholly & CANDIDATE(c->number)))
            set_standing(c, STANDING_GIVEN_UP);
    }
    give_up_other_primaries(i, keep);
}

/* --- directories that the store has left behind ------------------------------------- */

static bool
has_more_than(const struct found_copy *c, const struct found_copy *store)
{
    EACH_DATABASE (d, c)
        if (database_counts(d) && !database_contains(copy_find(store, d->name), d))
            return true;
    return false;
}

/*
 * True if the store has everything that can be read from this directory, and the directory is flawed
 * or has been left behind.  For example, a disk remembers the lock's counter 900, but a re-seed from
 * another disk has begun anew with 700.  Nothing is lost if its server starts empty.
 */
static bool
is_obsolete(const struct found_database *d, const struct found_database *stored,
            bool begins_era)
{
    const struct found_copy *c = d->copy;
    bool uses_store =
             c->moved_from[0] == '\0' && strcmp(c->address, stored->copy->address) == 0,
         remembers_more = d->lock_counter > stored->lock_counter ||
                          (!uses_store && d->manifest_counter > stored->manifest_counter),
         awaits_peers = c->is_running && c->peer_address[0] != '\0' && !begins_era;
    uint32_t causes;

    if (d->leads || d->follows || (d->lineage != 0 && d->lineage != stored->lineage) ||
        (d->has_state && !database_contains(stored, d)))
        return false;
    if (remembers_more && lock_is_repaired(&stored->lock))
        return true;
    if (!d->has_state)
        return d->is_diverged || (begins_era && d->lineage != 0) ||
               (d->is_damaged && (d->lineage == 0 || d->failure != NULL));
    /* Damage may hide an era that members begin among themselves. */
    causes = databases_compare(stored, d).causes & ERAS_WITH_LOSS &
             ~(c->peer_address[0] != '\0' ? ERA_BIT(ERA_ALONE) : 0);
    if (awaits_peers)
        return false;
    if (d->lacks_engine && d->oldest_index > stored->checkpoint_index + 1)
        return true;
    if (d->is_damaged || d->stored_index > d->summary.last_index)
        return begins_era || causes != 0;
    return (begins_era && d->failure != NULL) ||
           (remembers_more && !uses_store && !c->is_running &&
            (causes & ERAS_OF_NEW_STORE) != 0);
}

void
give_up_obsolete(const struct inventory *i, const struct found_database *stored,
                 bool begins_era)
{
    EACH_COPY (c, i) {
        struct found_database *d = copy_find(c, stored->name);
        bool is_standby = copy_role(i, c) == STORE_IS_STANDBY;

        if (c->kind != KIND_DIRECTORY || d == NULL || d->standing != STANDING_KEPT ||
            (is_standby &&
             (begins_era || !(d->is_diverged || d->lacks_engine || d->lineage == 0))))
            continue;
        if (begins_era && d->has_state && d->lineage == stored->lineage &&
            d->revision > stored->revision)
            d->standing = STANDING_GIVEN_UP; /* the step names its writes */
        else if (!is_obsolete(d, stored, begins_era))
            continue;
        else if (d->name[0] != '\0')
            d->standing = STANDING_GIVEN_UP;
        else if (!has_more_than(c, stored->copy) && !c->is_built_in)
            set_standing(c, STANDING_GIVEN_UP);
    }
}

/* --- forks -------------------------------------------------------------------------- */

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
    EACH_COPY (store, i)
        EACH_DATABASE (d, store)
            if (p->choices.len == 0 && is_writable_store(i, store) && database_counts(d))
                give_up_obsolete(i, d, false);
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
           !database_contains(best_directory(p, stored->name), stored) &&
           (stored->summary.last_index == 0 || stored->lock.move != MOVE_NONE ||
            !database_contains(stored, standing_best(p->inventory, stored)));
}

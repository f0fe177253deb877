/*
 * store_role.c - see store_role.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/objectlog/store_role.h"

#include <inttypes.h>

#include "base/assert.h"
#include "base/hints.h"
#include "format/site.h"
#include "format/transit.h"
#include "plugin/object/redirect.h"

#define IS(role) (1u << STORE_IS_##role)
#define ANY_OWN (IS(FOREIGN) - 1)
#define NAME_A_REVISION                                                                  \
    "to read the old state, name a revision that t4 restore list shows"

static const unsigned allowed[STORE_USES] = {
    [USE_READ] = IS(PRIMARY) | IS(STANDBY) | IS(SWITCHING) | IS(FENCED),
    [USE_READ_NEWEST] = IS(PRIMARY) | IS(STANDBY) | IS(SWITCHING) | IS(RETIRING),
    [USE_BACK_UP] = ANY_OWN & ~(IS(FENCED) | IS(MOVED)),
    [USE_WRITE] = IS(PRIMARY),
    [USE_EXAMINE] = ANY_OWN,
    [USE_SERVE] = IS(PRIMARY) | IS(STANDBY) | IS(SWITCHING),
    [USE_FOLLOW] = ANY_OWN & ~IS(REMOVED),
    /* The others would look idle, while the writes go elsewhere. */
    [USE_COPY] = ANY_OWN & ~(IS(STANDBY) | IS(FENCED) | IS(MOVED)),
    /* A parent that a branch has replaced is still readable.  So is a moved store, by revision. */
    [USE_READ_PAST] = ANY_OWN & ~(IS(MOVING) | IS(REMOVED)),
    /* A standby's registry must never get ahead of its primary's. */
    [USE_DROP_HOLDS] = ANY_OWN & ~(IS(STANDBY) | IS(FENCED)),
    [USE_FORK] = IS(PRIMARY) | IS(RETIRING) | IS(REPLACED),
    [USE_HAND_OFF] = IS(PRIMARY) | IS(REPLACED),
    /* A removed or replaced database still has garbage, but a move must find no change. */
    [USE_MAINTAIN] =
        IS(PRIMARY) | IS(SWITCHING) | IS(RETIRING) | IS(REPLACED) | IS(REMOVED),
    [USE_PUT_BACK] = ANY_OWN & ~(IS(MOVING) | IS(MOVED) | IS(FENCED)),
    [USE_MOVE] = IS(PRIMARY) | IS(MOVING) | IS(MOVED),
    /* Its writers are at the new URL. */
    [USE_FENCE] = ANY_OWN & ~IS(MOVED),
    /* The result would be a second primary.  A prefix that was given away is simply lost. */
    [USE_RESEED] = (ANY_OWN | IS(FOREIGN)) & ~(IS(STANDBY) | IS(SWITCHING) | IS(FENCED)),
};

static const enum store_role role_of_mark[] = {
    [MOVE_NONE] = STORE_IS_PRIMARY,      [MOVE_BEGUN] = STORE_IS_MOVING,
    [MOVE_DONE] = STORE_IS_MOVED,        [MOVE_PROMOTING] = STORE_IS_RETIRING,
    [MOVE_PROMOTED] = STORE_IS_REPLACED, [MOVE_REMOVED] = STORE_IS_REMOVED,
    [MOVE_STANDBY] = STORE_IS_STANDBY,   [MOVE_FENCED] = STORE_IS_FENCED};

/* --- the role ----------------------------------------------------------------------- */

static struct database_ids
found_ids(const struct role_facts *f)
{
    return f->lock != NULL ? IDS_OF(f->lock) : f->found;
}

static bool
ids_differ(struct database_ids a, struct database_ids b)
{
    return (a.cluster_id != 0 && b.cluster_id != 0 && a.cluster_id != b.cluster_id) ||
           (a.lineage != 0 && b.lineage != 0 && a.lineage != b.lineage);
}

/*
 * A re-seed writes no `site`.  If there is one, the roles have changed since then, and the old
 * prefix may have served as our own standby.
 */
static bool
was_fenced_before_reseed(const struct role_facts *f)
{
    const struct lock_object *old = f->former_lock;

    return old != NULL && old->move == MOVE_FENCED && f->site->counter == 0 &&
           !ids_differ(IDS_OF(old), IDS_OF(f->lock)) &&
           strcmp(object_url_inner(old->moved), object_url_inner(f->url)) != 0;
}

/*
 * A promotion adds more terms than re-seeds and recoveries do, so the term tells which of two
 * primaries came later.  If both were promoted in one switchover, the greater jump wins.  A store
 * without `site` has missed the other site's switchover: it was set back, or re-seeded from an
 * older disk.
 */
static bool
is_promoted_over(const struct role_facts *f)
{
    const struct site_object *own = f->site, *other = f->other_site;

    return other != NULL && other->role == SITE_PRIMARY &&
           (other->jump > 0 || (other->change != 0 && own->counter == 0)) &&
           own->role == SITE_PRIMARY && !own->must_fence && own->jump <= other->jump &&
           own->change != other->change && f->other_lock->move == MOVE_NONE &&
           !ids_differ(IDS_OF(f->other_lock), IDS_OF(f->lock)) &&
           f->other_lock->term > f->lock->term;
}

static enum store_role
classify(const struct role_facts *f, const char **successor)
{
    const struct site_object *site = f->site;

    ASSERT((f->former_lock == NULL && f->other_site == NULL) ||
           (f->lock != NULL && site != NULL));
    *successor = "";
    if (ids_differ(f->wanted, found_ids(f)))
        return STORE_IS_FOREIGN;
    if (f->lock != NULL && f->lock->move != MOVE_NONE) {
        *successor = f->lock->moved;
        return role_of_mark[f->lock->move];
    }
    /* A fence reaches `site` first.  In any other change, the lock decides. */
    if (site != NULL && site->role != SITE_PRIMARY &&
        (f->lock == NULL || site->role == SITE_FENCED)) {
        *successor = site->other;
        return site->role == SITE_FENCED ? STORE_IS_FENCED
               : site_follows(site)      ? STORE_IS_STANDBY
                                         : STORE_IS_SWITCHING;
    }
    if (was_fenced_before_reseed(f))
        *successor = f->former_lock->moved;
    else if (is_promoted_over(f))
        *successor = f->other_url;
    else
        return STORE_IS_PRIMARY;
    return STORE_IS_FENCED;
}

enum store_role
store_role_of(const struct role_facts *f)
{
    return classify(f, &(const char *){NULL});
}

const char *
store_role_successor(const struct role_facts *f)
{
    const char *successor;

    classify(f, &successor);
    return successor;
}

/* --- refusals ----------------------------------------------------------------------- */

static t4_status
refuse_foreign(const struct role_facts *f, struct error *error)
{
    struct database_ids found = found_ids(f);

    if (f->data_dir == NULL) {
        error_set(error, T4_E_INVALID, "the store %s holds another database", f->url);
        return error_hint(error, "check the bucket and the prefix");
    }
    error_set(error, T4_E_INVALID,
              "the store %s holds another database: the data directory %s belongs to "
              "cluster %016" PRIx64 " (history %016" PRIx64 "), the store to cluster "
              "%016" PRIx64 " (history %016" PRIx64 ")",
              f->url, f->data_dir, f->wanted.cluster_id, f->wanted.lineage,
              found.cluster_id, found.lineage);
    error_cause(error, CAUSE_WRONG_DIRECTORY);
    if (found.cluster_id == f->wanted.cluster_id)
        return error_hint(error, "the directory belongs to another branch: check "
                                 "--branch; if it is right, " RECOVER_HINT);
    return error_hint(error, "check the store's URL and the data directory; if both are "
                             "right, " RECOVER_HINT);
}

static t4_status
refuse_site(const struct role_facts *f, enum store_role role, const char *other,
            enum store_use use, struct error *error)
{
    const char *kind = f->url != NULL ? "the store" : "the site of the data directory";
    const char *name = f->url != NULL ? f->url : f->data_dir;

    if (role == STORE_IS_FENCED && (use == USE_READ_NEWEST || use == USE_BACK_UP)) {
        error_set(
            error, T4_E_INVALID,
            "%s %s is fenced: its standby %s was promoted, and has the newer writes",
            kind, name, other);
        return error_hint(error,
                          use == USE_BACK_UP
                              ? "back up that site instead; if it is lost, " RECOVER_HINT
                              : "use that store instead; " NAME_A_REVISION);
    }
    if (role == STORE_IS_FENCED) {
        error_set(error, T4_E_INVALID,
                  "%s %s is fenced: its standby %s was promoted, so it accepts no writes",
                  kind, name, other);
        return error_hint(error, RECOVER_HINT);
    }
    if (role == STORE_IS_SWITCHING) {
        error_set(error, T4_E_INVALID, "%s %s is changing roles with %s", kind, name,
                  other);
        return error_hint(error, "t4 standby status shows what each site needs");
    }
    error_set(error, T4_E_INVALID, "%s %s is a standby of %s", kind, name, other);
    if (use == USE_RESEED && f->url == NULL)
        return error_hint(error, "restart the standby's servers, which fill an empty "
                                 "prefix again; if the primary is lost, " RECOVER_HINT);
    return error_hint(error, "use the primary, or run t4 standby switchover");
}

static t4_status
refuse_moving(const struct role_facts *f, struct error *error)
{
    error_set(error, T4_E_INVALID, "the store %s is being moved to %s", f->url,
              f->lock->moved);
    if (transit_has_mark(f->lock))
        return error_hint(error, "add --next-object-store with that URL; t4 store move "
                                 "--online finishes or aborts the move");
    return error_hint(error,
                      "repeat the command t4 store move to finish it, or run it with "
                      "--abort to undo it");
}

t4_status
store_role_check(const struct role_facts *f, enum store_use use, struct error *error)
{
    const char *other;
    enum store_role role = classify(f, &other);

    /* Only the servers can continue an online move. */
    if (use == USE_MOVE && role == STORE_IS_MOVING && transit_has_mark(f->lock))
        return refuse_moving(f, error);
    if (allowed[use] & 1u << role)
        return T4_OK;
    switch (role) {
    case STORE_IS_FOREIGN: return refuse_foreign(f, error);
    case STORE_IS_MOVING: return refuse_moving(f, error);
    case STORE_IS_MOVED:
        error_set(error, T4_E_INVALID, "the store %s was moved to %s", f->url, other);
        return error_hint(error, "start with --object-store=%s", other);
    case STORE_IS_RETIRING:
        error_set(error, T4_E_INVALID, "the branch %s is replacing the database in %s",
                  other, f->url);
        return error_hint(error, "repeat t4 branch promote to finish, or add --abort");
    case STORE_IS_REPLACED:
        error_set(error, T4_E_INVALID, "the branch %s has replaced the database in %s",
                  other, f->url);
        if (use == USE_READ_NEWEST)
            return error_hint(error, "add --branch=%s; " NAME_A_REVISION, other);
        return error_hint(error,
                          "start with --branch=%s and that branch's data "
                          "directory, or an empty one",
                          other);
    case STORE_IS_REMOVED:
        error_set(error, T4_E_INVALID, "the branch at %s was removed", f->url);
        return error_hint(error, "t4 branch list shows the branches that exist");
    default: return refuse_site(f, role, other, use, error);
    }
}

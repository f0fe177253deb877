/*
 * merge_versions.c - merges a key whose base is unknown, or no longer kept.
 *
 * Values cannot tell then who has changed a key, but revisions can: a version gives way
 * only to a side that has seen it.  In doubt, the key is in conflict.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/changes.h"
#include "travel/merge_int.h"
#include "travel/plan_int.h"

/* --- were there earlier merges? ----------------------------------------------------- */

struct search {
    struct past_scan scan;
    bool found;
};

static bool
look_for_merge(struct past_scan *scan, const struct entry *e, struct byte_reader *)
{
    struct search *s = container_of(scan, struct search, scan);

    s->found = e->origin.via == VIA_NONE || changes_is_merge(e);
    return !s->found;
}

static t4_status
search_log(struct merge *m, struct branch_folder folder, bool *never, struct error *error)
{
    const struct travel_context *c = m->context;
    struct past_database d = {.store = object_view(c->store, folder)};
    struct branch_options b = travel_branch_options(c);
    struct search s = {
        .scan = {.after.revision = m->fork.revision, .entry = look_for_merge}};
    struct checkpoint_name first = {0};
    struct history_window kept = {0};
    t4_status status = travel_open_log(c, &d, error);
    struct history_options h = travel_history_options(c, &d);

    b.store = d.store;
    *never = status == T4_OK && objectlog_lock(d.log)->move != MOVE_REMOVED;
    if (*never && folder.id != 0)
        status = branch_base(&b, &first, error);
    if (*never && status == T4_OK)
        status = history_window(&h, &kept, error);
    *never &= kept.oldest.index <= 1 || kept.oldest.revision <= m->fork.revision ||
              kept.oldest.revision <= first.revision;
    if (*never && status == T4_OK)
        status = past_scan(&m->past, &d, &s.scan, error);
    *never &= !s.found && s.scan.cut.revision == 0;
    travel_close(&d);
    return status;
}

/* Searches the common ancestor, and each database from there to the two sides. */
t4_status
merge_find_earlier(struct merge *m, bool *never, struct error *error)
{
    struct branch_folder fork = object_folder(m->fork_database.store);
    const struct merge_side *side[] = {&m->source, &m->target};
    t4_status status = T4_OK;

    *never = true;
    for (size_t k = 0; k < 2 && status == T4_OK; k++) {
        const struct ancestry *a;
        bool is_done = false;

        status = object_ancestry(side[k]->database.store, &a, error);
        for (size_t n = status == T4_OK ? a->n : 0; status == T4_OK && *never && !is_done;
             n--) {
            struct branch_folder folder = {n > 1 ? a->step[n - 2].id : 0,
                                           n > 0 ? a->step[n - 1].id : 0};

            is_done = folder.id == fork.parent;
            if (!is_done || k == 0)
                status = search_log(m, folder, never, error);
        }
    }
    return status;
}

/* --- one key ------------------------------------------------------------------------ */

/* Has `by` seen what `of` wrote to this key at `revision`? */
static bool
has_seen(const struct merge *m, const struct merge_side *by, const struct merge_side *of,
         const t4_kv *kv, int64_t revision)
{
    int64_t shared = merge_shared_revision(of, by, kv->key);

    /* A merge may have skipped a key with a lease, so only a fork surely brought it. */
    if (shared == 0 || (kv->lease != 0 && of == &m->target && shared > m->fork.revision))
        shared = m->fork.revision;
    for (size_t i = 0; revision > shared && i < of->record.n; i++) {
        const struct merged_state *s = &of->record.state[i], *seen;

        if (s->how == MERGED_WRITTEN && s->since == revision &&
            (seen = merge_newest(&by->record, s, kv->key)) != NULL)
            return seen->revision >= s->revision;
    }
    return revision <= shared;
}

/* Is this one of the revisions by which the state came to its record's database? */
static bool
came_with(const struct merged_state *s, int64_t revision)
{
    return s->began != 0 ? s->began < revision && revision <= s->since
                         : revision == s->since;
}

static bool
is_unrecorded(const struct merge *m, const struct merge_side *of, const t4_kv *kv)
{
    return kv->create_revision <= of->record.trimmed || !merge_is_recorded(m, kv->key);
}

/* Could the key have come to `of` from a state that `by` has, too? */
static bool
may_be_shared(const struct merge *m, const struct merge_side *by,
              const struct merge_side *of, const t4_kv *kv)
{
    for (size_t i = 0; i + 1 < of->record.n; i++) {
        const struct merged_state *s = &of->record.state[i];

        if (came_with(s, kv->create_revision) &&
            merge_newest(&by->record, s, kv->key) != NULL)
            return true;
    }
    return is_unrecorded(m, of, kv);
}

/* How the target's key relates to the merges that brought it work which the source has too. */
enum key_origin { AFTER_MERGES, BEFORE_A_MERGE, BY_A_MERGE };

static enum key_origin
find_origin(const struct merge *m, const t4_kv *kv)
{
    const struct merge_record *r = &m->target.record;
    enum key_origin origin = AFTER_MERGES;

    for (size_t i = 0; i + 1 < r->n; i++) {
        const struct merged_state *s = &r->state[i], *seen, *had;
        bool wrote = came_with(s, kv->create_revision) || came_with(s, kv->mod_revision);

        if (s->how == MERGED_CONTINUED || s->since < kv->create_revision ||
            (!wrote && origin == BEFORE_A_MERGE) || !merged_has_key(s, kv->key) ||
            (seen = merge_newest(&m->source.record, s, kv->key)) == NULL)
            continue;
        /* If the source has only what the target had before, it lacks what this merge brought. */
        had = merge_newest(&(struct merge_record){.state = r->state, .n = i}, s, kv->key);
        if (had != NULL && had->revision >= seen->revision)
            continue;
        if (wrote)
            return BY_A_MERGE;
        origin = BEFORE_A_MERGE;
    }
    return is_unrecorded(m, &m->target, kv) ? BY_A_MERGE : origin;
}

static t4_status
open_for_lookups(struct merge *m, struct past_view_options o, struct past_view **view,
                 struct error *error)
{
    o.key = m->request->key;
    o.range_end = m->request->range_end;
    o.is_for_lookups = true;
    return *view != NULL ? T4_OK : past_open(&m->past, &o, view, error);
}

t4_status
merge_read_side(struct merge *m, const struct merge_side *s, struct past_view **view,
                struct t4_slice key, t4_kv *out, struct error *error)
{
    struct past_view_options o = {
        .database = s->database, .moment = s->moment, .since = m->fork.revision};
    t4_status status = open_for_lookups(m, o, view, error);

    o.since = 0;
    if (status == T4_E_COMPACTED)
        status = open_for_lookups(m, o, view, error);
    return status == T4_OK ? past_get(*view, key, out, error) : status;
}

enum deletion { DELETED, NOT_DELETED, FORGOTTEN };

/* Did a side that lacks the key delete it after `since`, which is not before the fork? */
static t4_status
find_deletion(struct merge *m, struct merge_side *s, struct t4_slice key, int64_t since,
              enum deletion *out, struct error *error)
{
    t4_kv kv;
    t4_status status = merge_read_side(m, s, &s->deletions, key, &kv, error);

    if (status == T4_OK)
        *out = kv.mod_revision > since                      ? DELETED
               : past_forgotten_below(s->deletions) > since ? FORGOTTEN
                                                            : NOT_DELETED;
    return status;
}

t4_status
merge_may_have_deleted(struct merge *m, const t4_kv *leased, bool *may,
                       struct error *error)
{
    enum deletion deletion = NOT_DELETED;
    t4_status status =
        find_deletion(m, &m->source, leased->key, m->fork.revision, &deletion, error);

    /* Without the history, a source that lacks the lease has most likely skipped the key. */
    *may = deletion == DELETED ||
           (deletion == FORGOTTEN && plan_lists_lease(&m->source.leases, leased->lease));
    return status;
}

t4_status
merge_read_fork(struct merge *m, struct past_view **view, struct t4_slice key, t4_kv *out,
                struct error *error)
{
    struct past_view_options o = {.database = m->fork_database, .moment.kept = &m->fork};
    t4_status status = open_for_lookups(m, o, view, error);

    return status == T4_OK ? past_get(*view, key, out, error) : status;
}

static t4_status
add_conflict(struct merge *m, const t4_difference *d, struct error *error)
{
    t4_kv then;
    t4_status status = merge_read_fork(m, &m->fork_view, d->key, &then, error);

    if (status == T4_OK)
        plan_add_conflict(&m->plan, &(t4_difference){.key = d->key,
                                                     .before = past_existing(&then),
                                                     .after = d->after});
    return status;
}

/* Plans the source's version, unless a restore has undone the fork's in the target. */
static t4_status
add_change(struct merge *m, const t4_difference *d, struct error *error)
{
    const t4_kv *ours = d->before, *theirs = d->after, none = {0};
    t4_status status = T4_OK;
    t4_kv then = ours != NULL ? *ours : none;

    if ((ours != NULL ? ours->mod_revision : theirs->create_revision) <= m->fork.revision)
        status = merge_read_fork(m, &m->fork_view, d->key, &then, error);
    if (status != T4_OK)
        return status;
    if (past_same(&then, ours != NULL ? ours : &none))
        plan_add(&m->plan, d);
    else if (m->target.can_record || !past_same(&then, theirs != NULL ? theirs : &none))
        plan_add_conflict(&m->plan, &(t4_difference){.key = d->key,
                                                     .before = past_existing(&then),
                                                     .after = theirs});
    return T4_OK;
}

/*
 * Plans a key that only the target has, and whose creation the source may not have seen.  If the
 * source's deletion is a guess, a strategy must not take it: the key may be the target's own.
 */
static t4_status
add_if_deleted(struct merge *m, const t4_difference *d, struct error *error)
{
    const t4_kv *ours = d->before;
    int64_t merged = merge_shared_revision(&m->source, &m->target, d->key);
    bool is_shared = may_be_shared(m, &m->source, &m->target, ours);
    enum key_origin origin = find_origin(m, ours);
    enum deletion deletion;
    struct item *item;

    if (!is_shared && origin == AFTER_MERGES)
        return T4_OK;
    if (find_deletion(m, &m->source, d->key,
                      merged > m->fork.revision ? merged : m->fork.revision, &deletion,
                      error) != T4_OK)
        return error->status;
    if (deletion == DELETED)
        return add_conflict(m, d, error);
    if (deletion == NOT_DELETED || origin != BY_A_MERGE ||
        (ours->lease != 0 && !plan_lists_lease(&m->source.leases, ours->lease)))
        return T4_OK;
    if (add_conflict(m, d, error) != T4_OK)
        return error->status;
    if (m->plan.items.len > 0 && (item = plan_find(&m->plan, d->key)) != NULL)
        item->is_guess = true;
    return T4_OK;
}

t4_status
merge_by_versions(struct merge *m, const t4_difference *d, struct error *error)
{
    struct merge_side *source = &m->source, *target = &m->target;
    const t4_kv *ours = d->before, *theirs = d->after;
    enum deletion deletion = NOT_DELETED;
    t4_status status = T4_OK;

    if (theirs != NULL && has_seen(m, target, source, theirs, theirs->mod_revision))
        return T4_OK;
    if (ours != NULL && has_seen(m, source, target, ours, ours->mod_revision))
        return add_change(m, d, error);
    if (ours != NULL &&
        (theirs != NULL || has_seen(m, source, target, ours, ours->create_revision)))
        return add_conflict(m, d, error);
    if (ours != NULL) {
        bool is_doubtful = false;

        if (ours->lease == 0 ||
            ours->create_revision > merge_shared_revision(target, source, d->key))
            return add_if_deleted(m, d, error);
        status = merge_may_have_deleted(m, ours, &is_doubtful, error);
        return status == T4_OK && is_doubtful ? add_conflict(m, d, error) : status;
    }
    if (has_seen(m, target, source, theirs, theirs->create_revision))
        deletion = DELETED;
    else if (may_be_shared(m, target, source, theirs))
        status = find_deletion(m, target, d->key, m->fork.revision, &deletion, error);
    if (status != T4_OK || deletion != NOT_DELETED)
        return status == T4_OK ? add_conflict(m, d, error) : status;
    return add_change(m, d, error);
}

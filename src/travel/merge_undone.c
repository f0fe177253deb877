/*
 * merge_undone.c - keeps the work of a branch whose merge was undone.
 *
 * To the base, an undo is an ordinary change.  So the next merge would not bring the keys again,
 * and one in the other direction would undo them in the branch too.  The base cannot move back,
 * because other databases may contain the merge by now.  Instead, the undo notes its own revisions
 * in the record, and we merge the keys that it wrote as if they had never been merged.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/merge_int.h"

/* --- the undo ----------------------------------------------------------------------- */

static bool
is_from_merge(const struct merged_state *s)
{
    return (s->how == MERGED_WRITTEN || s->how == MERGED_OTHER) &&
           s->timeline < GAP_TIMELINE;
}

bool
merge_record_undo(struct plan *p, struct t4_slice stored, int64_t revision,
                  struct buffer *out)
{
    const struct travel_progress *progress = p->context->progress;
    int64_t began = progress->has_begun ? progress->began : revision;
    int64_t ended = revision + (p->operations.len > 0), recorded = INT64_MAX;
    struct merge_record r = {};
    size_t n;

    /* Damage must not prevent an undo. */
    if (ended == began || !merge_record_decode(stored, &r)) {
        merge_record_free(&r);
        return true;
    }
    while (r.n > 0 && r.state[r.n - 1].how == MERGED_UNDONE &&
           r.state[r.n - 1].began == began)
        r.n--; /* of an earlier step */
    n = r.n;
    /* A merge of several transactions enters the record after the last of them. */
    for (size_t i = 0; i < n && r.state[i].since <= recorded; i++) {
        struct merged_state s = r.state[i];

        if (!is_from_merge(&s) || s.since < p->undone_merges.first)
            continue;
        if (s.since >= p->undone_merges.last)
            recorded = s.since;
        s.how = MERGED_UNDONE;
        s.began = began;
        s.since = ended;
        merge_record_add(&r, &s);
    }
    if (r.n > n)
        merge_record_encode(out, &r);
    merge_record_free(&r);
    return true;
}

/* --- the next merge ----------------------------------------------------------------- */

static const struct merge_side *
other_side(const struct merge *m, const struct merge_side *s)
{
    return s == &m->source ? &m->target : &m->source;
}

static bool
undoes_other_side(const struct merge *m, const struct merge_side *s, size_t i)
{
    return s->record.state[i].how == MERGED_UNDONE &&
           merge_continues(other_side(m, s), &s->record.state[i]);
}

static bool
has_undo(const struct merge *m, const struct merge_side *s)
{
    for (size_t i = 0; i < s->record.n; i++)
        if (undoes_other_side(m, s, i) &&
            !merge_record_covers(&s->record, i + 1, &s->record.state[i]))
            return true;
    return false;
}

bool
merge_has_undo(const struct merge *m)
{
    return has_undo(m, &m->target) || has_undo(m, &m->source);
}

/* Does state `i` stand for an undo of this key that no merge in our direction has met yet? */
static bool
is_pending(const struct merge *m, const struct merge_side *s, size_t i,
           struct t4_slice key)
{
    const struct merged_state *undo = &s->record.state[i];

    if (!undoes_other_side(m, s, i) || !merged_has_key(undo, key))
        return false;
    for (const struct merged_state *later = undo + 1;
         later < s->record.state + s->record.n; later++)
        if (is_from_merge(later) && merged_same_timeline(later, undo) &&
            later->revision >= undo->revision && merged_has_key(later, key))
            return false;
    return s == &m->target || merge_shared_revision(s, &m->target, key) < undo->since;
}

enum verdict { NOT_UNDONE, MAYBE_UNDONE, UNDONE };

/* Did such an undo write the side's version, or delete the key? */
static t4_status
judge(struct merge *m, struct merge_side *s, const t4_difference *d, enum verdict *out,
      struct error *error)
{
    const t4_kv *own = s == &m->target ? d->before : d->after;
    const t4_kv *other = s == &m->target ? d->after : d->before;
    t4_kv deletion;

    *out = NOT_UNDONE;
    for (size_t i = 0; i < s->record.n && *out != UNDONE; i++) {
        const struct merged_state *undo = &s->record.state[i];

        if (!is_pending(m, s, i, d->key))
            continue;
        if (own == NULL) {
            if (merge_read_side(m, s, &s->undone_deletions, d->key, &deletion, error) !=
                T4_OK)
                return error->status;
            own = &deletion;
        }
        if (own->mod_revision > undo->began && own->mod_revision <= undo->since)
            *out = UNDONE;
        else if (own->mod_revision == 0 && other->create_revision <= undo->revision &&
                 past_forgotten_below(s->undone_deletions) > undo->began)
            *out = MAYBE_UNDONE;
    }
    return T4_OK;
}

t4_status
merge_plan_undone(struct merge *m, const t4_difference *d, bool *is_taken,
                  struct error *error)
{
    static const t4_kv missing;
    const t4_kv *undone = d->before, *work = d->after;
    enum verdict verdict;
    t4_status status = judge(m, &m->target, d, &verdict, error);
    bool is_in_target = verdict != NOT_UNDONE;
    t4_kv then;

    if (status == T4_OK && !is_in_target) {
        undone = d->after;
        work = d->before;
        status = judge(m, &m->source, d, &verdict, error);
    }
    if (status != T4_OK || verdict == NOT_UNDONE ||
        (status = merge_read_fork(m, &m->undone_fork_view, d->key, &then, error)) !=
            T4_OK)
        return status;
    /* The undo's triggers also write keys that the other side has never touched. */
    *is_taken = work != NULL ? work->mod_revision > m->fork.revision : then.version > 0;
    if (!*is_taken)
        return T4_OK;
    /* Any value but the fork's may be that side's own work, which had lost a conflict. */
    if (verdict == MAYBE_UNDONE || !past_same(&then, undone != NULL ? undone : &missing))
        plan_add_conflict(&m->plan, &(t4_difference){.key = d->key,
                                                     .before = past_existing(&then),
                                                     .after = d->after});
    else if (is_in_target)
        plan_add(&m->plan, d);
    return T4_OK;
}

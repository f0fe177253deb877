/*
 * merge_sides.c - reads the records of a merge's two sides, and writes the target's next one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "data/lease/lease.h"
#include "data/script/record.h"
#include "travel/merge_int.h"

/* Limits of an outside branch.  Each restore takes a place in the target's record. */
#define OUTSIDE_RESTORES_MAX 16u
#define OUTSIDE_LEASES_MAX (4u << 20)

/* --- reading ------------------------------------------------------------------------ */

static t4_status
read_system(struct merge *m, struct merge_side *s, struct history_moment moment,
            t4_moment *at, struct error *error)
{
    struct t4_slice merges = slice_str(MERGES_KEY);
    struct past_view_options o = {.database = s->database,
                                  .moment = moment,
                                  .system = true,
                                  .key = s == &m->source ? slice_str("lease/") : merges,
                                  .range_end = slice_of("", 1)};
    struct past_view *view;
    t4_status status = past_open(&m->past, &o, &view, error);
    int64_t id, ttl, remaining;
    t4_kv kv;

    buffer_clear(&s->stored);
    buffer_clear(&s->leases);
    if (status == T4_OK)
        *at = past_moment(view);
    while (status == T4_OK && !s->has_scripts &&
           (status = past_next(view, &kv, error)) == T4_OK) {
        if (lease_key_decode(kv.key, &id) &&
            lease_value_decode(kv.value, &ttl, &remaining) && remaining > 0)
            buffer_append(&s->leases, kv.key.data + kv.key.len - 8, 8);
        if (slice_equal(kv.key, merges))
            buffer_append_slice(&s->stored, kv.value);
        s->has_scripts = script_is_key(kv.key);
        if (s->leases.len / 8 > OUTSIDE_LEASES_MAX && object_is_graft(s->database.store))
            status =
                error_set(error, T4_E_NOSPACE, "the outside branch has too many leases");
    }
    past_close(view);
    return status == T4_DONE ? T4_OK : status;
}

/* Turns the newest record into that of an earlier revision. */
static void
rewind_record(struct merge_side *s)
{
    struct merge_record *r = &s->record;

    while (r->n > 0 && r->state[r->n - 1].since > s->at.revision)
        r->n--;
    if (r->timeline > s->at.revision) { /* a restore has replaced the one that we need */
        merge_record_free(r);
        s->can_record = false;
    }
}

/* --- the record of an outside branch ------------------------------------------------ */

/* Replaces the side's record with the one that the parent's store has for the fork. */
static t4_status
read_record_of_fork(struct merge *m, struct merge_side *s, int64_t *revision,
                    struct error *error)
{
    const struct travel_context *c = m->context;
    struct branch_options b = travel_branch_options(c);
    struct checkpoint_name first;
    struct past_view_options o = {
        .moment.kept = &first, .system = true, .key = slice_str(MERGES_KEY)};
    struct past_view *view = NULL;
    t4_status status;
    t4_kv kv;

    b.store = o.database.store = object_view(c->store, object_folder(s->database.store));
    status = branch_base(&b, &first, error);
    if (status == T4_OK)
        status = travel_open_log(c, &o.database, error);
    if (status == T4_OK)
        status = past_open(&m->past, &o, &view, error);
    if (status == T4_OK && (status = past_get(view, o.key, &kv, error)) == T4_OK) {
        *revision = first.revision;
        buffer_assign(&s->stored, kv.value);
        if (!merge_record_decode(buffer_slice(&s->stored), &s->record))
            status =
                error_set(error, T4_E_CORRUPT, "the record of merges in %s is damaged",
                          object_url(b.store));
    }
    past_close(view);
    travel_close(&o.database);
    return status;
}

/*
 * Copies the branch's own restores, which it has recorded as those of a main.  Returns what is
 * wrong with them, or NULL.  Each must go on from the timeline that the one before it began.
 */
static const char *
copy_restores(struct merge_side *s, const struct merge_record *claimed, int64_t fork)
{
    struct merge_record *r = &s->record;
    size_t inherited = r->n;

    for (size_t i = 0; i < claimed->n; i++) {
        const struct merged_state *c = &claimed->state[i];

        if (c->how != MERGED_CONTINUED || c->since <= fork)
            continue;
        if (c->timeline != r->timeline || c->revision < fork ||
            c->revision < c->timeline || c->since <= c->revision ||
            c->since > s->at.revision)
            return "its record of restores does not lead back to the fork";
        if (r->n - inherited == OUTSIDE_RESTORES_MAX)
            return "it builds on more than 16 restores";
        merge_record_add(
            r, &(struct merged_state){.database = object_folder(s->database.store),
                                      .timeline = c->timeline,
                                      .revision = c->revision,
                                      .how = MERGED_CONTINUED,
                                      .since = c->since});
        r->timeline = c->since;
    }
    return claimed->n > 0 && claimed->timeline == r->timeline
               ? NULL
               : "its record of restores does not lead back to the fork";
}

/*
 * Nothing is ever merged into an outside branch from its parent's store.  So whatever it claims, it
 * contains only its fork and its own states, and no other state can reach the target's record.
 */
static t4_status
distrust_record(struct merge *m, struct merge_side *s, struct error *error)
{
    struct merge_record claimed = s->record;
    const char *problem = NULL;
    t4_status status;
    int64_t fork = 0;

    s->record = (struct merge_record){0};
    status = read_record_of_fork(m, s, &fork, error);
    if (status == T4_OK)
        problem = s->at.revision < fork            ? "that moment is before its fork"
                  : s->at.revision >= GAP_TIMELINE ? "its revision is too high"
                  : !s->can_record
                      ? "its store no longer shows how it came to that moment"
                      : copy_restores(s, &claimed, fork);
    merge_record_free(&claimed);
    if (problem == NULL)
        return status;
    error_set(error, T4_E_PRECONDITION, "the outside branch cannot be merged: %s",
              problem);
    return error_hint(error,
                      "nothing was written; merge another moment of it, or copy what "
                      "t4 branch diff shows");
}

t4_status
merge_check_not_behind(const struct merge *m, struct error *error)
{
    const struct merge_record *r = &m->target.record;
    const t4_moment *at = &m->request->at;

    for (size_t i = 0; i < r->n && (at->revision | at->time_ms | at->checkpoint) == 0;
         i++)
        if (r->state[i].database.id == object_folder(m->source.database.store).id &&
            r->state[i].revision > m->source.at.revision) {
            error_set(error, T4_E_PRECONDITION,
                      "the outside branch is at revision %" PRId64
                      ", but the target has already merged its revision %" PRId64,
                      m->source.at.revision, r->state[i].revision);
            return error_hint(error,
                              "its store is an older copy, or has begun again; copy "
                              "what t4 branch diff shows, and fork a new branch");
        }
    return T4_OK;
}

/* --- a side ------------------------------------------------------------------------- */

static void
drop_foreign(const struct merge_side *s, struct merge_record *r)
{
    if (object_folder(s->database.store).id == 0)
        merge_record_drop_foreign(r, objectlog_manifest(s->database.log)->lineage);
}

t4_status
merge_side_read(struct merge *m, struct merge_side *s, t4_moment at, struct error *error)
{
    struct branch_folder folder = object_folder(s->database.store);
    uint32_t format = folder.id == 0 ? travel_directory_format(m->context) : 0;
    t4_status status = read_system(m, s, travel_moment(at), &s->at, error);
    /* A moment without its log has no time, and only its keys can be read. */
    bool lacks_log = at.revision > 0 && s->at.time_ms == 0;

    if (status == T4_OK && lacks_log)
        status = read_system(m, s, (struct history_moment){0}, &(t4_moment){0}, error);
    if (status == T4_OK)
        status = objectlog_data_format(s->database.log, &format, error);
    if (status != T4_OK)
        return status;
    if (s->stored.len > 0 && !merge_record_decode(buffer_slice(&s->stored), &s->record)) {
        error_set(error, T4_E_CORRUPT, "the record of merges in %s is damaged",
                  object_url(s->database.store));
        return error_hint(error, "restore that database to an earlier moment");
    }
    drop_foreign(s, &s->record);
    s->can_record = format >= DATA_FORMAT_MERGES;
    s->can_record_began = format >= DATA_FORMAT_UNDONE_MERGES;
    if (lacks_log)
        rewind_record(s);
    if (object_is_graft(s->database.store) && distrust_record(m, s, error) != T4_OK)
        return error->status;
    s->moment =
        travel_moment(at.checkpoint != 0 ? at : (t4_moment){.revision = s->at.revision});
    merge_record_add(&s->record, &(struct merged_state){.database = folder,
                                                        .timeline = s->record.timeline,
                                                        .revision = s->at.revision,
                                                        .how = MERGED_CONTINUED,
                                                        .since = s->at.revision});
    return T4_OK;
}

void
merge_side_close(struct merge_side *s)
{
    past_close(s->deletions);
    past_close(s->undone_deletions);
    merge_record_free(&s->record);
    buffer_free(&s->stored);
    buffer_free(&s->leases);
    travel_close(&s->database);
}

/* --- what the two know of each other ------------------------------------------------ */

const struct merged_state *
merge_newest(const struct merge_record *r, const struct merged_state *timeline,
             struct t4_slice key)
{
    const struct merged_state *newest = NULL;

    for (size_t i = 0; i < r->n; i++) {
        const struct merged_state *s = &r->state[i];

        if (merged_same_timeline(s, timeline) && merged_has_key(s, key) &&
            (newest == NULL || s->revision > newest->revision))
            newest = s;
    }
    return newest;
}

bool
merge_continues(const struct merge_side *side, const struct merged_state *state)
{
    for (size_t i = 0; i < side->record.n; i++) {
        const struct merged_state *own = &side->record.state[i];

        if (own->how == MERGED_CONTINUED && merged_same_timeline(own, state) &&
            own->revision >= state->revision)
            return true;
    }
    return false;
}

/* Revisions rise through forks and restores, so the last shared state has the highest. */
int64_t
merge_shared_revision(const struct merge_side *of, const struct merge_side *by,
                      struct t4_slice key)
{
    for (size_t i = of->record.n; i-- > 0;) {
        const struct merged_state *own = &of->record.state[i], *seen;

        if (own->how == MERGED_CONTINUED &&
            (seen = merge_newest(&by->record, own, key)) != NULL)
            return seen->revision < own->revision ? seen->revision : own->revision;
    }
    return 0;
}

/* Does `by` have the gap too, or the state that it stands for? */
static bool
shares_gap(const struct merge_side *by, const struct merged_state *gap,
           struct t4_slice key)
{
    for (size_t i = 0; i < by->record.n; i++) {
        const struct merged_state *s = &by->record.state[i];

        if (s->database.id == gap->database.id && merged_has_key(s, key) &&
            (s->timeline == gap->timeline ||
             (s->timeline <= gap->revision && gap->revision <= s->revision)))
            return true;
    }
    return false;
}

/* Could something of `by` have come to `of` through a gap, since `of` last merged it? */
static bool
has_open_gap(const struct merge_side *of, const struct merge_side *by,
             struct t4_slice key)
{
    const struct merged_state *own = &by->record.state[by->record.n - 1];

    for (size_t i = of->record.n; i-- > 0;) {
        const struct merged_state *s = &of->record.state[i];

        if (!merged_has_key(s, key))
            continue;
        if (s->how == MERGED_WRITTEN && merged_same_timeline(s, own))
            return false;
        if (s->timeline >= GAP_TIMELINE && !shares_gap(by, s, key))
            return true;
    }
    return false;
}

bool
merge_is_recorded(const struct merge *m, struct t4_slice key)
{
    int64_t source = merge_shared_revision(&m->source, &m->target, key),
            target = merge_shared_revision(&m->target, &m->source, key);

    return m->source.can_record && m->target.can_record && (source > 0 || target > 0) &&
           m->source.record.forgotten <= source && m->target.record.forgotten <= target &&
           !has_open_gap(&m->source, &m->target, key) &&
           !has_open_gap(&m->target, &m->source, key);
}

/* --- writing ------------------------------------------------------------------------ */

/* Limits a state to the keys that are merged.  False: none of them is in its range. */
static bool
narrow(const struct merge *m, struct merged_state *s)
{
    if (slice_compare(s->lo, m->lo) < 0)
        s->lo = m->lo;
    if (m->hi.len > 0 && (s->hi.len == 0 || slice_compare(m->hi, s->hi) < 0))
        s->hi = m->hi;
    return s->hi.len == 0 || slice_compare(s->lo, s->hi) < 0;
}

/* A state whose merge was undone is recorded again, which tells that its keys were offered. */
static size_t
after_undo(const struct merge_record *r, const struct merged_state *s)
{
    size_t n = r->n;

    while (n > 0 && !(r->state[n - 1].how == MERGED_UNDONE &&
                      merged_same_timeline(&r->state[n - 1], s)))
        n--;
    return n;
}

bool
merge_write_record(struct plan *p, struct t4_slice stored, int64_t revision,
                   struct buffer *out)
{
    const struct merge *m = container_of(p, struct merge, plan);
    const struct merge_record *source = &m->source.record;
    const struct merged_state *own = &m->target.record.state[m->target.record.n - 1];
    const struct travel_progress *progress = p->context->progress;
    int64_t began = progress->has_begun ? progress->began : revision;
    bool writes = p->operations.len > 0;
    struct merged_state gap = source->state[source->n - 1];
    struct merge_record next = {0};
    size_t had;

    if (!slice_equal(stored, buffer_slice(&m->target.stored)))
        return false;
    if (stored.len > 0)
        merge_record_decode(stored, &next); /* merge_side_read() has checked it */
    drop_foreign(&m->target, &next);
    had = next.n;
    gap.timeline = GAP_TIMELINE | gap.revision;
    gap.how = MERGED_OTHER;
    gap.since = revision + writes;
    if ((m->has_gap || !m->source.can_record) && narrow(m, &gap) &&
        !merge_record_covers(&next, 0, &gap))
        merge_record_add(&next, &gap);
    /* A record of only one direction would hide the merges in the other. */
    for (size_t i = 0; m->source.can_record && i < source->n; i++) {
        struct merged_state s = source->state[i];
        bool is_source = i + 1 == source->n, is_own = s.how == MERGED_CONTINUED;

        /* A trigger may write anything in the merge's revision. */
        s.how =
            is_source && writes && !m->target.has_scripts ? MERGED_WRITTEN : MERGED_OTHER;
        s.since = revision + writes;
        s.began = m->target.can_record_began && began + 1 != s.since ? began : 0;
        if (narrow(m, &s) && !merged_same_timeline(&s, own) &&
            (is_source || !merge_record_covers(source, i + 1, &s)) &&
            !merge_record_covers(&next, is_own ? after_undo(&next, &s) : 0, &s))
            merge_record_add(&next, &s);
    }
    if (next.n > had && p->report->unresolved == 0)
        merge_record_encode(out, &next);
    merge_record_free(&next);
    return true;
}

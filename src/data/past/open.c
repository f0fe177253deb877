/*
 * open.c - opens a view: finds its checkpoint, and sorts the log's changes to its range.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/past/past_int.h"

#define CHANGES_MEMORY (8u << 20)
#define CHANGES_PART 16u /* of work_memory, if that is less; an undo has several sorts */
#define GRAFT_SORTED_MAX (UINT64_C(2) << 30) /* in the temporary files of one view */

struct history_options
past_history_options(const struct past *p, const struct past_database *d)
{
    return (struct history_options){.env = p->env,
                                    .tmp = p->tmp,
                                    .log = d->log,
                                    .wal_dir = d->wal_dir,
                                    .wal = d->wal,
                                    .committed = d->committed};
}

bool
past_hides(const struct past *p, int64_t revision)
{
    if (p->floor == NULL || p->floor->revision <= 1 || revision >= p->floor->revision)
        return false;
    return p->floor->was_hit = true;
}

int64_t
past_last_restore(const struct past_database *d, int64_t revision)
{
    const struct manifest_object *m = objectlog_manifest(d->log);

    for (uint32_t i = 0; i < m->n_checkpoints; i++)
        if (m->checkpoint[i].revision <= revision &&
            checkpoint_is_restored(&m->checkpoint[i]))
            return m->checkpoint[i].revision;
    return 0;
}

void
past_bounds(uint8_t space, struct t4_slice key, struct t4_slice range_end,
            struct buffer *lo, struct buffer *hi)
{
    bool open = key.len == 0 || slice_equal(range_end, slice_of("", 1));

    buffer_append_u8(lo, space);
    buffer_append_slice(lo, key);
    buffer_append_u8(hi, space + open);
    if (!open)
        buffer_append_slice(hi, range_end.len > 0 ? range_end : key);
    if (!open && range_end.len == 0)
        buffer_append_u8(hi, 0);
}

void
past_span_add(struct past_span *s, struct t4_slice key)
{
    if (s->key.len == 0 || slice_compare(key, buffer_slice(&s->key)) < 0) {
        buffer_assign(&s->key, key);
    }
    if (slice_compare(key, buffer_slice(&s->range_end)) >= 0) {
        buffer_clear(&s->range_end);
        buffer_append_slice(&s->range_end, key);
        buffer_append_u8(&s->range_end, 0);
    }
}

struct past_view_options
past_span_lookups(const struct past_span *s, const struct past_database *d)
{
    return (struct past_view_options){.database = *d,
                                      .key = buffer_slice(&s->key),
                                      .range_end = buffer_slice(&s->range_end),
                                      .is_for_lookups = true};
}

void
past_span_free(struct past_span *s)
{
    buffer_free(&s->key);
    buffer_free(&s->range_end);
}

/* --- the log ------------------------------------------------------------------------ */

static t4_status
hold_changes(struct past_view *v, struct error *error)
{
    return past_hold(v->past, &v->layer[0].held, sort_bytes(v->changes), error);
}

/* A few compressed bytes of a graft must not fill the disk. */
static t4_status
count_sorted(struct past_view *v, size_t bytes, struct error *error)
{
    v->sorted_bytes += bytes;
    if (v->sorted_bytes > GRAFT_SORTED_MAX && object_is_graft(v->database.store))
        return past_refuse_graft("temporary space", error);
    return past_check_cancelled(v->past, error);
}

static t4_status
take_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct past_view *v = arg;
    const struct change_target target = {.memory = &v->scratch,
                                         .disk = v->changes,
                                         .lo = buffer_slice(&v->lo),
                                         .hi = buffer_slice(&v->hi)};
    t4_status status = count_sorted(v, bytes.len, error);

    v->past->bytes_read += bytes.len;
    if (status == T4_OK)
        status = history_sort_entry(&target, index, bytes, NULL, error);
    return status == T4_OK ? hold_changes(v, error) : status;
}

/* --- the checkpoint ----------------------------------------------------------------- */

static bool
has_log_after(const struct manifest_object *m, const struct checkpoint_object *base)
{
    return m->n_checkpoints == 0 || base->index >= m->archive.last_index;
}

/* Goes back to a checkpoint whose runs lack no version after v->since, if there is one. */
static t4_status
widen(struct past_view *v, const struct history_options *h,
      struct checkpoint_object *base, struct error *error)
{
    int64_t restore = past_last_restore(&v->database, base->revision);
    struct history_moment earlier = {.revision = restore > v->since ? restore : v->since};
    const struct manifest_object *m = objectlog_manifest(h->log);
    t4_status status = history_base(h, &earlier, base, error);

    if (status != T4_OK || has_log_after(m, base))
        return status;
    earlier.revision = m->checkpoint[m->n_checkpoints - 1].revision;
    return history_base(h, &earlier, base, error);
}

/*
 * The log of a revision is gone, but the next checkpoint has its versions unless they were
 * compacted.  This also lets a branch read what happened before its fork.
 */
static bool
find_in_next_checkpoint(struct past_view *v, int64_t revision,
                        struct checkpoint_object *base)
{
    const struct manifest_object *m = objectlog_manifest(v->database.log);
    uint32_t i = m->n_checkpoints;
    struct error ignored;

    while (i > 0 && m->checkpoint[i - 1].revision < revision)
        i--;
    return revision > 0 && i > 0 &&
           objectlog_fetch_checkpoint(v->database.log, &m->checkpoint[i - 1], base,
                                      &ignored) == T4_OK &&
           base->compacted <= revision;
}

static t4_status
find(struct past_view *v, const struct history_moment *moment,
     struct checkpoint_object *base, struct error *error)
{
    struct history_options h = past_history_options(v->past, &v->database);
    const struct manifest_object *m = objectlog_manifest(h.log);
    struct history_point point;
    t4_status status = history_base(&h, moment, base, error);

    if (status == T4_OK && v->since > 0 && base->compacted > v->since)
        status = widen(v, &h, base, error);
    if (status != T4_OK)
        return status;
    status = history_replay(&h, moment, base, take_entry, v, &point, error);
    object_ahead_end(v->database.store); /* the replay may have stopped early */
    sst_sorter_free(&v->scratch);
    v->moment = (t4_moment){point.revision, (int64_t)point.time_ms,
                            moment->is_checkpoint ? (int64_t)point.index : 0};
    if (status != T4_E_INVALID)
        return status;
    if (has_log_after(m, base) && point.index >= m->forgetting.index)
        return error->status = moment->revision > 0 ? T4_E_FUTURE : T4_E_COMPACTED;
    if (has_log_after(m, base) || moment->revision < m->forgetting.revision ||
        !find_in_next_checkpoint(v, moment->revision, base))
        return error->status = T4_E_COMPACTED;
    v->moment = (t4_moment){.revision = moment->revision};
    v->stamp = (uint64_t)moment->revision;
    return T4_OK;
}

/* Records of space 's' are inside the run's index.  We sort them with the log's. */
static t4_status
add_system_records(struct past_view *v, const struct run_index *run, struct error *error)
{
    struct buffer from = {0}, to = {0};
    struct t4_slice key, value;
    struct sst_cursor cursor;
    struct sst *sst;
    t4_status status = sst_open(buffer_slice(&run->system), &sst, error);

    record_key_encode(&from, buffer_slice(&v->lo), STAMP_NEWEST);
    record_key_encode(&to, buffer_slice(&v->hi), STAMP_NEWEST);
    sst_cursor_init(&cursor, sst);
    if (status == T4_OK)
        status = sst_cursor_seek(&cursor, buffer_slice(&from), &key, &value, error);
    while (status == T4_OK && slice_compare(key, buffer_slice(&to)) < 0 &&
           (status = count_sorted(v, key.len + value.len, error)) == T4_OK &&
           (status = sort_add(v->changes, key, value, error)) == T4_OK)
        status = sst_cursor_next(&cursor, &key, &value, error);
    sst_cursor_free(&cursor);
    sst_close(sst);
    buffer_free(&from);
    buffer_free(&to);
    return status == T4_OK || status == T4_E_NOTFOUND ? hold_changes(v, error) : status;
}

static t4_status
open_runs(struct past_view *v, const struct checkpoint_object *base, bool system,
          struct error *error)
{
    t4_status status = T4_OK;

    for (uint32_t i = 1; i < base->n_runs; i++)
        past_run_prefetch(v, &base->run[i]);
    for (uint32_t i = 0; i < base->n_runs && status == T4_OK; i++) {
        struct layer *l = &v->layer[v->n_layers++];

        status = past_run_open(v, &base->run[i], &l->run, error);
        if (status != T4_OK)
            break;
        l->shared = mem_zalloc((l->run->index.n + 1) * sizeof *l->shared);
        if (system && l->run->index.system.len > 0)
            status = add_system_records(v, &l->run->index, error);
    }
    return status;
}

/* --- the view ----------------------------------------------------------------------- */

t4_status
past_open(struct past *p, const struct past_view_options *o, struct past_view **out,
          struct error *error)
{
    uint64_t share = usage_capacity(p->account, USAGE_WORK_MEMORY) / CHANGES_PART;
    struct past_view *v = mem_zalloc(sizeof *v);
    struct checkpoint_object base;
    t4_status status;

    v->past = p;
    v->database = o->database;
    v->since = o->since;
    v->selection = o->system ? NULL : o->selection;
    v->stamp = INT64_MAX;
    v->is_single_key = o->key.len > 0 && o->range_end.len == 0;
    v->is_for_lookups = v->is_single_key || o->is_for_lookups;
    v->changes =
        sort_new(p->env, p->tmp, share < CHANGES_MEMORY ? share : CHANGES_MEMORY);
    v->n_layers = 1;
    past_bounds(o->system ? SPACE_SYSTEM : SPACE_KEYS, o->key, o->range_end, &v->lo,
                &v->hi);
    status = find(v, &o->moment, &base, error);
    if (status == T4_OK && !o->system && past_hides(p, v->moment.revision))
        status = error_set(error, T4_E_COMPACTED, "that moment has been compacted");
    if (status == T4_OK) {
        int64_t forgotten = objectlog_manifest(v->database.log)->forgetting.revision;

        v->compacted = base.compacted > 0 ? base.compacted : 0;
        /* Until the runs are folded, they still have the versions that were forgotten. */
        if (o->moment.kept == NULL && v->compacted < forgotten)
            v->compacted = forgotten;
        if (p->floor != NULL && v->compacted < p->floor->revision)
            v->compacted = p->floor->revision;
        v->checkpoint = o->moment.kept == NULL ? base.index : 0;
        status = open_runs(v, &base, o->system, error);
    }
    *out = status == T4_OK ? v : NULL;
    if (status != T4_OK)
        past_close(v);
    return status;
}

t4_moment
past_moment(const struct past_view *v)
{
    return v->moment;
}

void
past_close(struct past_view *v)
{
    if (v == NULL)
        return;
    for (struct layer *l = v->layer; l < v->layer + v->n_layers; l++) {
        past_hold(v->past, &l->held, 0, NULL);
        sst_cursor_free(&l->cursor);
        past_file_close(l->file);
        past_run_close(v->past, l->run);
        buffer_free(&l->scratch);
        mem_free(l->shared);
    }
    sort_free(v->changes);
    sst_sorter_free(&v->scratch);
    buffer_free(&v->lo);
    buffer_free(&v->hi);
    buffer_free(&v->ikey);
    buffer_free(&v->encoded);
    mem_free(v);
}

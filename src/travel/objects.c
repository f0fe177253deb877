/*
 * objects.c - restores the objects of a selection, in as many transactions as that takes.
 *
 * We list the selected keys that differ from the moment, add what their deletion took with
 * it, and let their format order them.  They are written in steps that fit in memory.  Each
 * step is a restore of named keys.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/memory.h"
#include "travel/travel_int.h"

struct object {
    struct travel_turn turn; /* begins with the key */
    uint64_t bytes;          /* in a transaction */
    const t4_kv *value;      /* NULL: that of the moment */
    bool is_new, is_deleted;
};

struct restoration {
    const struct travel_context *context;
    const struct formats *formats;
    struct travel_request request; /* with the moment that was found */
    t4_report *report;
    struct past_database database;
    bool undeletes; /* the request has no moment, so live objects stay as they are */
    struct travel_series series; /* if it has values, they replace those of the moment */

    struct owned *keys, *values;
    void *keys_root, *values_root; /* values_root NULL: they were too large to keep */
    struct buffer objects, rows;   /* arrays */
    uint64_t key_bytes, value_bytes;
    struct usage_holding held;
    struct t4_slice recreated; /* a key that holds a new object */
    int64_t recreated_at;
};

static struct object *
objects(const struct restoration *r, size_t *n)
{
    *n = r->objects.len / sizeof(struct object);
    return (struct object *)(void *)r->objects.data;
}

static const t4_kv *
series_values(const struct restoration *r, size_t *n)
{
    *n = r->series.values.len / sizeof(t4_kv);
    return (const t4_kv *)(const void *)r->series.values.data;
}

/* --- what to write ------------------------------------------------------------------ */

static void
hold(struct restoration *r)
{
    usage_hold(&r->held, travel_account(r->context), USAGE_WORK_MEMORY,
               r->key_bytes + r->value_bytes);
}

static void
drop_values(struct restoration *r)
{
    owned_free(r->values_root);
    buffer_free(&r->rows);
    r->values_root = NULL;
    r->value_bytes = 0;
    hold(r);
}

static bool
is_wanted(struct restoration *r, const t4_difference *d)
{
    char text[96];

    if (d->before == NULL || (!r->undeletes && !r->request.deleted_only))
        return true;
    if (d->after == NULL || !r->undeletes)
        return false;
    if (d->before->create_revision == d->after->create_revision)
        return !r->request.deleted_only && travel_is_deleting(r->formats, d->before) &&
               !travel_is_deleting(r->formats, d->after);
    if (travel_is_same_object(r->formats, d->before, d->after))
        return false;
    snprintf(text, sizeof text,
             "it was created again at revision %" PRId64 ", and stays as it is",
             d->before->create_revision);
    travel_warn_missing(r->report, d->key, text);
    if (r->recreated_at == 0) {
        r->recreated = owned_copy(r->keys, d->key);
        r->recreated_at = d->before->create_revision;
    }
    return false;
}

/* If `is_kept`, d->after lasts as long as the restoration. */
static bool
add_object(struct restoration *r, const t4_difference *d, bool is_kept)
{
    uint64_t most = travel_max_held(r->context);
    t4_kv wanted = d->after != NULL ? *d->after : (t4_kv){0};
    struct object o = {travel_turn_of(r->formats, d), plan_bytes(d),
                       is_kept ? d->after : NULL, d->before == NULL, d->after == NULL};
    size_t value_bytes = is_kept ? 0 : wanted.value.len;
    struct t4_row row;

    o.turn.key = wanted.key = owned_copy(r->keys, d->key);
    buffer_append(&r->objects, &o, sizeof o);
    r->key_bytes += d->key.len + 2 * sizeof o;
    if (r->key_bytes + r->value_bytes + value_bytes > most)
        drop_values(r);
    if (r->values_root != NULL) {
        if (!is_kept)
            wanted.value = owned_copy(r->values, wanted.value);
        row = travel_row(&wanted);
        buffer_append(&r->rows, &row, sizeof row);
        r->value_bytes += value_bytes + 2 * sizeof row;
    }
    hold(r);
    return r->key_bytes <= most;
}

static bool
note_object(void *arg, const t4_difference *d)
{
    struct restoration *r = arg;

    return !is_wanted(r, d) || add_object(r, d, r->series.values.len > 0);
}

static bool
note_dependent(void *arg, const t4_difference *d)
{
    struct restoration *r = arg;
    t4_kv *value;

    if (!is_wanted(r, d))
        return true;
    value = owned_add(r->keys, sizeof *value);
    *value = travel_copy_kv(r->keys, d->after, false);
    r->key_bytes += value->key.len + value->value.len + sizeof *value;
    r->report->dependents++;
    return add_object(
        r, &(t4_difference){.key = d->key, .before = d->before, .after = value}, true);
}

/* A request with a moment asks for exactly its selection, so it only learns of the others. */
static void
add_dependents(struct restoration *r)
{
    struct travel_dependents what = {.arg = r};
    size_t n, n_values;
    const struct object *o = objects(r, &n);
    const t4_kv *value = series_values(r, &n_values);
    struct t4_row *origins = mem_zalloc((n + n_values + 1) * sizeof *origins);

    for (size_t i = 0; i < n_values; i++)
        origins[what.n_origins++] = travel_row(&value[i]);
    if (r->series.origin.len > 0 && selection_has(r->request.selection, r->series.origin))
        origins[what.n_origins++].key = r->series.origin;
    for (size_t i = 0; i < n && !r->undeletes; i++)
        if (o[i].is_new)
            origins[what.n_origins++].key = o[i].turn.key;
    what.origins = what.rows = origins;
    what.n_rows = what.n_origins;
    what.selection = n_values == 0 ? r->request.selection : NULL;
    if (r->undeletes && !r->request.change.no_dependents)
        what.restore = note_dependent;
    travel_find_dependents(r->context, &r->database, &what, r->report);
    mem_free(origins);
}

/* They lie outside the selection, so the service must add them to what it checks at each write. */
static t4_status
admit_dependents(const struct restoration *r, struct error *error)
{
    const struct travel_context *c = r->context;
    size_t total, n = (size_t)r->report->dependents;
    const struct object *o = objects(r, &total);
    struct t4_slice *keys;

    if (n == 0 || c->admit_keys == NULL)
        return T4_OK;
    keys = owned_add(owned_of(r->report), n * sizeof *keys);
    for (size_t i = 0; i < n; i++)
        keys[i] = owned_copy(owned_of(r->report), o[total - n + i].turn.key);
    *c->refusal = c->admit_keys(c->arg, keys, n);
    return *c->refusal == ETCD_OK ? T4_OK
                                  : error_set(error, T4_E_DENIED, "permission denied");
}

/* The caller has asked for one object, and would not get it. */
static t4_status
refuse_recreated(const struct restoration *r, struct error *error)
{
    struct buffer label = {0};
    struct t4_name name;

    travel_append_label(&label, r->formats, r->recreated, &name);
    error_set(error, T4_E_EXISTS, "%.*s was created again at revision %" PRId64,
              SLICE_ARGS(buffer_slice(&label)), r->recreated_at);
    buffer_free(&label);
    return error_hint(error,
                      "nothing was written; to replace it with the deleted one, add "
                      "--to=%" PRId64,
                      r->report->at.revision);
}

static t4_status
compare_series(struct restoration *r, struct error *error)
{
    struct past_view_options o = travel_view_options(&r->request, r->request.at);
    struct past past = travel_past(r->context);
    struct past_view *view;
    size_t n;
    const t4_kv *wanted = series_values(r, &n);
    t4_status status;
    t4_kv now;

    o.database = r->database;
    o.is_for_lookups = true;
    if ((status = past_open(&past, &o, &view, error)) != T4_OK)
        return status;
    r->report->at = past_moment(view);
    past_close(view);
    o.moment = (struct history_moment){.revision = r->context->progress->present};
    if ((status = past_open(&past, &o, &view, error)) != T4_OK)
        return status;
    r->report->before = past_moment(view);
    r->key_bytes = r->series.bytes;
    for (size_t i = 0; i < n && status == T4_OK; i++) {
        status = past_get(view, wanted[i].key, &now, error);
        if (status == T4_OK && !past_same(&now, &wanted[i]) &&
            !note_object(r, &(t4_difference){.key = wanted[i].key,
                                             .before = past_existing(&now),
                                             .after = &wanted[i]}))
            break;
    }
    r->report->bytes_read += (int64_t)past.bytes_read;
    past_close(view);
    return status;
}

static t4_status
list_objects(struct restoration *r, struct error *error)
{
    const struct travel_context *c = r->context;
    struct travel_request *q = &r->request;
    struct travel_comparison what = {travel_view_options(q, (t4_moment){0}),
                                     travel_view_options(q, q->at), note_object, r,
                                     false};
    t4_status status;

    what.before.moment.revision = c->progress->present;
    what.before.database = what.after.database = r->database;
    status = r->series.values.len > 0 ? compare_series(r, error)
                                      : travel_compare(c, &what, r->report, error);
    if (status != T4_OK)
        return status;
    if (q->at.time_ms > 0) /* all steps must find the same moment */
        q->at = (t4_moment){.revision = r->report->at.revision};
    r->report->target_revision = r->report->before.revision;
    add_dependents(r);
    if (r->objects.len == 0 && r->recreated_at > 0 && q->object.len > 0 &&
        memchr(q->object.data, '/', q->object.len) != NULL)
        return refuse_recreated(r, error);
    if (r->key_bytes <= travel_max_held(c))
        return admit_dependents(r, error);
    error_set(error, T4_E_NOSPACE,
              "the restore has too many objects for the server's memory");
    error_cause(error, CAUSE_TOO_LARGE);
    return error_hint(error,
                      "nothing was written; restore one kind at a time with --object");
}

/* --- in which order ----------------------------------------------------------------- */

/*
 * Reads the values from *next on that fit in memory.  It adds all deletions and namespaces,
 * because they decide whether the others are dangerous.
 */
static t4_status
read_batch(struct restoration *r, size_t *next, struct error *error)
{
    struct past_view_options options = {.database = r->database,
                                        .moment = travel_moment(r->request.at),
                                        .is_for_lookups = true};
    struct past past = travel_past(r->context);
    struct past_view *view;
    size_t n;
    const struct object *o = objects(r, &n);
    uint64_t bytes = 0;
    t4_status status;

    selection_range(r->request.selection, &options.key, &options.range_end);
    status = past_open(&past, &options, &view, error);
    r->values_root = owned_new(0, &r->values);
    for (size_t i = 0; i < n && status == T4_OK; i++) {
        t4_kv kv = o[i].value != NULL ? *o[i].value : (t4_kv){.key = o[i].turn.key};
        struct t4_row row;

        if (i == *next && bytes <= travel_max_held(r->context) / 4)
            bytes += o[(*next)++].bytes;
        else if (!o[i].is_deleted && o[i].turn.place == 0)
            continue;
        if (o[i].value == NULL && !o[i].is_deleted &&
            (status = past_get(view, kv.key, &kv, error)) == T4_OK)
            kv = travel_copy_kv(r->values, &kv, false);
        row = travel_row(&kv);
        buffer_append(&r->rows, &row, sizeof row);
        r->value_bytes += o[i].bytes;
    }
    r->report->bytes_read += (int64_t)past.bytes_read;
    past_close(view);
    hold(r);
    return status;
}

static t4_status
review_rows(struct restoration *r, struct t4_order *order, struct error *error)
{
    t4_status status =
        travel_review(r->context, &r->request, &r->database, (void *)r->rows.data,
                      r->rows.len / sizeof(struct t4_row), order, r->report, error);

    drop_values(r);
    return status;
}

static t4_status
review_and_sort(struct restoration *r, struct error *error)
{
    size_t n;
    struct object *o = objects(r, &n);
    struct t4_order *order = mem_zalloc(n * sizeof *order);
    t4_status status = T4_OK;

    qsort(o, n, sizeof *o, slice_order);
    if (r->values_root != NULL) {
        qsort(r->rows.data, n, sizeof(struct t4_row), slice_order);
        status = review_rows(r, order, error);
    } else {
        travel_warn(
            r->report, slice_of("", 0),
            "the objects are too large to check together, so they are checked only "
            "for dangers, and written in the order of their creation");
        for (size_t next = 0; next < n && status == T4_OK;)
            if ((status = read_batch(r, &next, error)) == T4_OK)
                status = review_rows(r, NULL, error);
    }
    for (size_t i = 0; i < n; i++)
        o[i].turn.order = order[i];
    mem_free(order);
    qsort(o, n, sizeof *o, travel_compare_turns);
    return status;
}

/* Returns the end of the step that begins at `first`. */
static size_t
end_of_step(const struct restoration *r, size_t first)
{
    size_t n, end = first + 1;
    const struct object *o = objects(r, &n);
    uint64_t bytes = o[first].bytes, most = plan_max_bytes(r->context);

    while (end < n && ((bytes += o[end].bytes) <= most || r->request.change.one_revision))
        end++;
    return end;
}

/* --- writing ------------------------------------------------------------------------ */

static t4_status
write_step(struct restoration *r, struct travel_request q, size_t first, size_t end,
           struct plan_step *step, t4_report *report, struct error *error)
{
    size_t total, n = end - first, n_unread = 0;
    const struct object *o = objects(r, &total) + first;
    struct t4_slice *keys = mem_alloc(2 * n * sizeof *keys), *unread = keys + n;
    struct t4_order *order = mem_alloc(n * sizeof *order);
    t4_status status = T4_OK;
    struct plan plan;

    q.keys = keys;
    q.n_keys = n;
    step->order = order;
    step->has_more = end < total;
    step->earlier = *report;
    step->earlier_bytes = step->listed_bytes;
    plan_init(&plan, r->context, &q, report);
    plan.step = step;
    for (size_t i = 0; i < n; i++) {
        keys[i] = o[i].turn.key;
        order[i] = o[i].turn.order;
        if (o[i].value != NULL)
            plan_add(&plan, &(t4_difference){.key = keys[i], .after = o[i].value});
        else
            unread[n_unread++] = keys[i];
    }
    qsort(unread, n_unread, sizeof *unread, slice_order);
    if (n_unread > 0)
        status = travel_plan_keys(&plan, &r->database, unread, n_unread, error);
    if (status == T4_OK)
        status = plan_apply(&plan, q.branch, &r->database, error);
    plan_free(&plan);
    step->order = NULL;
    mem_free(order);
    mem_free(keys);
    return status;
}

static t4_status
dry_run(struct restoration *r, bool count_only, t4_report *report, struct error *error)
{
    struct plan_step step = {.spares_successors = r->undeletes};
    struct travel_request q = r->request;
    t4_status status = T4_OK;
    size_t n;

    objects(r, &n);
    q.dry_run = true;
    q.count_only = count_only;
    for (size_t first = 0, end; first < n && status == T4_OK; first = end) {
        end = end_of_step(r, first);
        status = write_step(r, q, first, end, &step, report, error);
    }
    /* Later changes are not in the list, so an if_revision must not cover them. */
    report->target_revision = r->report->before.revision;
    return status;
}

/* Finds a conflict, or a trigger or quota that objects, before the first step is written. */
static t4_status
rehearse(struct restoration *r, struct error *error)
{
    t4_report *trial = travel_report_new(), *report = r->report;
    t4_status status = dry_run(r, true, trial, error);

    if (status == T4_OK && trial->unresolved > 0)
        status = dry_run(r, r->request.count_only, report, error);
    report->count = report->created = report->updated = report->deleted = 0;
    report->n_changes = report->n_tallies = 0;
    owned_free(trial);
    return status;
}

static t4_status
write_steps(struct restoration *r, struct error *error)
{
    struct travel_progress *progress = r->context->progress;
    struct plan_step step = {.spares_successors = r->undeletes};
    size_t n = r->objects.len / sizeof(struct object), first = 0;
    t4_status status = n > 1 && !progress->has_begun ? rehearse(r, error) : T4_OK;

    progress->planned = (int64_t)n;
    while (first < n && status == T4_OK &&
           (r->report->unresolved == 0 || progress->has_begun)) {
        size_t end = end_of_step(r, first);

        status = write_step(r, r->request, first, end, &step, r->report, error);
        first = end;
    }
    return status;
}

static int
compare_differences(const void *a, const void *b)
{
    return slice_compare((*(const t4_difference *const *)a)->key,
                         (*(const t4_difference *const *)b)->key);
}

static void
sort_differences(const t4_difference **list, size_t n)
{
    if (n > 1)
        qsort(list, n, sizeof *list, compare_differences);
}

t4_status
travel_restore_objects(const struct travel_context *c, const struct travel_request *q,
                       t4_report *report, struct error *error)
{
    struct restoration r = {.context = c,
                            .formats = c->node_options->formats,
                            .request = *q,
                            .report = report,
                            .undeletes =
                                (q->at.revision | q->at.time_ms | q->at.checkpoint) == 0};
    t4_status status = travel_open(c, q->branch, &r.database, error);

    r.keys_root = owned_new(0, &r.keys);
    r.values_root = owned_new(0, &r.values);
    r.series = (struct travel_series){.memory = r.keys, .max_bytes = travel_max_held(c)};
    if (status == T4_OK && r.undeletes)
        status =
            travel_find_deletion(c, &r.request, &r.database, &r.series, report, error);
    if (status == T4_OK)
        status = list_objects(&r, error);
    if (status == T4_OK && r.objects.len > 0)
        status = review_and_sort(&r, error);
    if (status == T4_OK && r.objects.len > 0)
        status = q->dry_run ? dry_run(&r, q->count_only, report, error)
                            : write_steps(&r, error);
    sort_differences(report->changes, report->n_changes);
    sort_differences(report->conflicts, report->n_conflicts);
    r.key_bytes = 0;
    drop_values(&r);
    buffer_free(&r.objects);
    buffer_free(&r.series.values);
    owned_free(r.keys_root);
    travel_close(&r.database);
    return status;
}

/*
 * objects.c - restores the objects of a selection, in as many transactions as that takes.
 *
 * We list the selected keys that differ from the moment, let their format order them, and
 * write them in steps.  Each step is a restore of named keys.  It writes only what still
 * differs, so repeating an interrupted request finishes it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/hash.h"
#include "base/memory.h"
#include "base/units.h"
#include "travel/travel_int.h"

/* We cannot know when a controller has seen a write, so we give it ample time. */
#define STAGE_PAUSE_NS (2000 * MILLISECOND)
#define PAUSE_SLICES 20u
#define KINDS_MAX 100u       /* in one transaction; bounds the search among them */
#define RECREATED_LISTED 100 /* more would crowd out the other warnings */

struct object {
    struct t4_slice key;
    uint64_t bytes; /* in a transaction */
    uint64_t kind;  /* a hash */
    struct t4_order order;
    /* A namespace is created or deleted after its objects, and changed before them. */
    int place;
    int64_t create_revision;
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
    int64_t recreated_at, n_recreated;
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

/* The views need the rest of work_memory. */
static uint64_t
max_held(const struct travel_context *c)
{
    uint64_t share = usage_capacity(travel_account(c), USAGE_WORK_MEMORY) / 2;

    return share < c->node_options->backlog_bytes ? share
                                                  : c->node_options->backlog_bytes;
}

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
    snprintf(text, sizeof text,
             "it was created again at revision %" PRId64 ", and stays as it is",
             d->before->create_revision);
    if (r->n_recreated++ < RECREATED_LISTED)
        travel_warn(r->report, d->key, text);
    if (r->recreated_at == 0) {
        r->recreated = owned_copy(r->keys, d->key);
        r->recreated_at = d->before->create_revision;
    }
    return false;
}

static bool
note_object(void *arg, const t4_difference *d)
{
    struct restoration *r = arg;
    uint64_t most = max_held(r->context);
    t4_kv wanted = d->after != NULL ? *d->after : (t4_kv){0};
    struct object o = {.bytes = plan_bytes(d)};
    bool is_kept = r->series.values.len > 0;
    size_t value_bytes = is_kept ? 0 : wanted.value.len;
    struct t4_name name;
    struct t4_row row;

    if (!is_wanted(r, d))
        return true;
    o.key = wanted.key = owned_copy(r->keys, d->key);
    o.create_revision = (d->after != NULL ? d->after : d->before)->create_revision;
    if (formats_name(r->formats, d->key, slice_of("", 0), &name) != NULL) {
        o.kind = hash_bytes(hash_bytes(0, name.group.data, name.group.len),
                            name.kind.data, name.kind.len);
        if (name.flags & T4_NAME_IS_NAMESPACE)
            o.place = d->before != NULL && d->after != NULL ? -1 : 1;
    }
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
    o.moment = (struct history_moment){0};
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

    what.before.database = what.after.database = r->database;
    status = r->series.values.len > 0 ? compare_series(r, error)
                                      : travel_compare(c, &what, r->report, error);
    if (status != T4_OK)
        return status;
    if (q->at.time_ms > 0) /* all steps must find the same moment */
        q->at = (t4_moment){.revision = r->report->at.revision};
    r->report->target_revision = r->report->before.revision;
    if (r->objects.len == 0 && r->recreated_at > 0 && q->object.len > 0 &&
        memchr(q->object.data, '/', q->object.len) != NULL)
        return refuse_recreated(r, error);
    if (r->key_bytes <= max_held(c))
        return T4_OK;
    error_set(error, T4_E_NOSPACE,
              "the restore has too many objects for the server's memory");
    error_cause(error, CAUSE_TOO_LARGE);
    return error_hint(error,
                      "nothing was written; restore one kind at a time with --object");
}

/* --- in which order ----------------------------------------------------------------- */

#define ORDER(a, b) (((a) > (b)) - ((a) < (b)))

/* Without a format's advice, age decides: an object can only refer to an older one. */
static int
compare_objects(const void *left, const void *right)
{
    const struct object *a = left, *b = right;

    if (a->order.stage != b->order.stage)
        return ORDER(a->order.stage, b->order.stage);
    if (a->place != b->place)
        return ORDER(a->place, b->place);
    if (a->order.rank != b->order.rank)
        return ORDER(a->order.rank, b->order.rank);
    if (a->create_revision != b->create_revision)
        return ORDER(a->create_revision, b->create_revision);
    return slice_compare(a->key, b->key);
}

static void
review_and_sort(struct restoration *r)
{
    size_t n;
    struct object *o = objects(r, &n);
    struct t4_order *order = mem_zalloc(n * sizeof *order);

    if (r->values_root != NULL)
        travel_review(r->context, &r->request, &r->database, (void *)r->rows.data, n,
                      order, r->report);
    else
        travel_warn(r->report, slice_of("", 0),
                    "the objects are too large to check in the server's memory, and are "
                    "written in the order of their creation");
    drop_values(r);
    for (size_t i = 0; i < n; i++)
        o[i].order = order[i];
    mem_free(order);
    qsort(o, n, sizeof *o, compare_objects);
}

/* Returns the end of the step that begins at `first`.  A dry run needs no stages. */
static size_t
end_of_step(const struct restoration *r, size_t first, bool dry_run)
{
    size_t n, end = first + 1;
    const struct object *o = objects(r, &n);
    uint64_t bytes = o[first].bytes, most = plan_max_bytes(r->context);

    while (end < n && (bytes += o[end].bytes) <= most &&
           (dry_run || o[end].order.stage == o[first].order.stage))
        end++;
    return end;
}

static bool
may_have_watchers(const struct restoration *r)
{
    return r->context->node != NULL && travel_is_own(r->context, r->database.store);
}

/*
 * A watcher of a kind that loses its connection resumes after the last revision it saw.  If
 * that revision had more objects of the kind, it would never learn of them.
 */
static size_t
end_of_transaction(const struct restoration *r, size_t first, size_t step_end)
{
    size_t n, end;
    const struct object *o = objects(r, &n);

    if (!may_have_watchers(r))
        return step_end;
    for (end = first + 1; end < step_end && end - first < KINDS_MAX; end++)
        for (size_t i = first; i < end; i++)
            if (o[i].kind == o[end].kind)
                return end;
    return end;
}

/* --- writing ------------------------------------------------------------------------ */

static t4_status
restore_from_series(struct restoration *r, struct plan *p, struct error *error)
{
    const struct t4_slice *key = plan_named_keys(p);
    size_t n, k = 0;
    const t4_kv *wanted = series_values(r, &n);

    for (size_t i = 0; i < n && k < p->request->n_keys; i++)
        if (slice_equal(wanted[i].key, key[k]))
            plan_add(p, &(t4_difference){.key = key[k++], .after = &wanted[i]});
    ASSERT(k == p->request->n_keys);
    return plan_apply(p, p->request->branch, &r->database, error);
}

static t4_status
write_step(struct restoration *r, struct travel_request q, size_t first, size_t end,
           struct plan_step *step, t4_report *report, struct error *error)
{
    size_t n;
    const struct object *o = objects(r, &n);
    struct t4_slice *keys = mem_alloc((end - first) * sizeof *keys);
    bool *ends = mem_zalloc((end - first) * sizeof *ends);
    struct plan plan;
    t4_status status;

    for (size_t i = first; i < end; i++)
        keys[i - first] = o[i].key;
    for (size_t i = first; i < end;) {
        i = end_of_transaction(r, i, end);
        ends[i - 1 - first] = true;
    }
    step->ends = q.dry_run ? NULL : ends;
    q.keys = keys;
    q.n_keys = end - first;
    step->earlier = *report;
    step->earlier_bytes = step->listed_bytes;
    plan_init(&plan, r->context, &q, report);
    plan.step = step;
    status = r->series.values.len > 0 ? restore_from_series(r, &plan, error)
                                      : travel_restore_plan(&plan, &r->database, error);
    plan_free(&plan);
    step->ends = NULL;
    mem_free(ends);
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
        end = end_of_step(r, first, true);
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

static void
wait_for_watchers(const struct restoration *r)
{
    const struct travel_context *c = r->context;
    struct condition never;
    struct mutex lock;

    if (!may_have_watchers(r))
        return;
    mutex_init(&lock);
    condition_init(&never);
    mutex_lock(&lock);
    for (unsigned i = 0; i < PAUSE_SLICES && !(c->cancelled != NULL && *c->cancelled);
         i++)
        condition_wait_for(&never, &lock, STAGE_PAUSE_NS / PAUSE_SLICES);
    mutex_unlock(&lock);
    condition_destroy(&never);
    mutex_destroy(&lock);
}

/* The usual errors would tell the caller that nothing was written. */
static t4_status
explain_stop(const struct restoration *r, int64_t written, t4_status status,
             struct error *error)
{
    const struct travel_context *c = r->context;
    bool is_unknown = status == T4_E_UNKNOWN || status == T4_E_CANCELLED;
    char moment[48] = "";
    size_t n;

    objects(r, &n);
    if (c->refusal != NULL)
        *c->refusal = ETCD_OK;
    if (!r->undeletes)
        snprintf(moment, sizeof moment, " with --to=%" PRId64, r->report->at.revision);
    error->status = is_unknown             ? T4_E_UNKNOWN
                    : status == T4_E_NOMEM ? T4_E_UNAVAILABLE
                                           : status;
    error_wrap(error, "the restore stopped after writing %s%" PRId64 " of %zu keys",
               is_unknown ? "at least " : "", written, n);
    return error_hint(error,
                      "to finish it, repeat the command%s; to go back, restore the same "
                      "objects to revision %" PRId64,
                      moment, r->report->target_revision);
}

static t4_status
write_steps(struct restoration *r, struct error *error)
{
    struct plan_step step = {.spares_successors = r->undeletes};
    t4_report *report = r->report;
    size_t n, first = 0;
    const struct object *o = objects(r, &n);
    bool has_steps = end_of_transaction(r, 0, end_of_step(r, 0, false)) < n;
    t4_status status = has_steps ? rehearse(r, error) : T4_OK;

    while (first < n && status == T4_OK && report->unresolved == 0) {
        size_t end = end_of_step(r, first, false);

        if (first > 0 && o[first].order.stage != o[first - 1].order.stage)
            wait_for_watchers(r);
        status = write_step(r, r->request, first, end, &step, report, error);
        first = end;
    }
    if (status == T4_OK && report->unresolved > 0 && report->revision > 0)
        status = error_set(error, T4_E_PRECONDITION,
                           "a key has changed after revision %" PRId64,
                           r->request.if_revision);
    if (status != T4_OK &&
        (report->revision > 0 || (has_steps && status == T4_E_UNKNOWN)))
        return explain_stop(r, step.earlier.count, status, error);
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
    r.series = (struct travel_series){.memory = r.keys, .max_bytes = max_held(c)};
    if (status == T4_OK && r.undeletes)
        status =
            travel_find_deletion(c, &r.request, &r.database, &r.series, report, error);
    if (status == T4_OK)
        status = list_objects(&r, error);
    if (status == T4_OK && r.objects.len > 0) {
        review_and_sort(&r);
        status = q->dry_run ? dry_run(&r, q->count_only, report, error)
                            : write_steps(&r, error);
    }
    if (r.n_recreated > RECREATED_LISTED)
        report->warned += r.n_recreated - RECREATED_LISTED;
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

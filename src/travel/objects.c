/*
 * objects.c - restores the objects of a selection, in as many transactions as that takes.
 *
 * We list the selected keys that differ from the moment, and add what their deletion took with
 * it.  steps.c lets their format order them, and writes them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/memory.h"
#include "travel/steps.h"

struct restoration {
    const struct travel_context *context;
    const struct formats *formats;
    struct travel_request request; /* with the moment that was found */
    t4_report *report;
    struct past_database database;
    bool undeletes; /* the request has no moment, so live objects stay as they are */
    struct travel_series series; /* if it has values, they replace those of the moment */

    struct steps steps;

    struct owned *memory;
    struct buffer dependents; /* an array of their keys, which belong to the report */
    struct usage_holding held;
    struct t4_slice recreated; /* a key that holds a new object */
    int64_t recreated_at;
};

static const t4_kv *
series_values(const struct restoration *r, size_t *n)
{
    *n = r->series.values.len / sizeof(t4_kv);
    return (const t4_kv *)(const void *)r->series.values.data;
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
        r->recreated = owned_copy(r->memory, d->key);
        r->recreated_at = d->before->create_revision;
    }
    return false;
}

static bool
note_object(void *arg, const t4_difference *d)
{
    struct restoration *r = arg;

    return !is_wanted(r, d) || steps_add(&r->steps, d);
}

static bool
note_dependent(void *arg, const t4_difference *d)
{
    struct restoration *r = arg;
    struct t4_slice key;

    if (!is_wanted(r, d))
        return true;
    key = owned_copy(owned_of(r->report), d->key);
    buffer_append(&r->dependents, &key, sizeof key);
    r->report->dependents++;
    return steps_add(&r->steps, d);
}

static void
add_dependents(struct restoration *r)
{
    struct travel_dependents what = {.arg = r};
    size_t n_values;
    const t4_kv *value = series_values(r, &n_values);
    struct t4_row *origins = mem_zalloc((n_values + 1) * sizeof *origins);

    for (size_t i = 0; i < n_values; i++)
        origins[what.n_origins++] = travel_row(&value[i]);
    if (r->series.origin.len > 0 && selection_has(r->request.selection, r->series.origin))
        origins[what.n_origins++].key = r->series.origin;
    what.origins = what.rows = origins;
    what.n_rows = what.n_origins;
    what.selection = n_values == 0 ? r->request.selection : NULL;
    if (!r->request.change.no_dependents)
        what.restore = note_dependent;
    travel_find_dependents(r->context, &r->database, &what, r->report);
    mem_free(origins);
}

/* They lie outside the selection, so the service must add them to what it checks at each write. */
static t4_status
admit_dependents(const struct restoration *r, struct error *error)
{
    const struct buffer *keys = &r->dependents;

    if (keys->len == 0)
        return T4_OK;
    return travel_admit_keys(
        r->context,
        memcpy(owned_add(owned_of(r->report), keys->len), keys->data, keys->len),
        (size_t)r->report->dependents, error);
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
    usage_hold(&r->held, travel_account(r->context), USAGE_WORK_MEMORY, r->series.bytes);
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
    r->report->target_revision = r->report->before.revision;
    /* A request with a moment asks for exactly its selection, so it only learns of the others. */
    if (r->undeletes)
        add_dependents(r);
    if (r->steps.keys == 0 && r->recreated_at > 0 && q->object.len > 0 &&
        memchr(q->object.data, '/', q->object.len) != NULL)
        return refuse_recreated(r, error);
    return admit_dependents(r, error);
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
    t4_status status = travel_open_target(c, q, q->branch, &r.database, error);
    void *root = owned_new(0, &r.memory);

    r.steps = (struct steps){c,
                             &r.request,
                             report,
                             &r.database,
                             .selects_objects = true,
                             .undeletes = r.undeletes};
    r.series =
        (struct travel_series){.memory = r.memory, .max_bytes = travel_max_held(c)};
    if (status == T4_OK && r.undeletes)
        status =
            travel_find_deletion(c, &r.request, &r.database, &r.series, report, error);
    if (status == T4_OK)
        status = list_objects(&r, error);
    buffer_free(&r.dependents);
    buffer_free(&r.series.values);
    owned_free(root);
    usage_hold(&r.held, NULL, USAGE_WORK_MEMORY, 0);
    if (status == T4_OK && r.steps.keys > 0)
        status = steps_apply(&r.steps, error);
    steps_free(&r.steps);
    travel_close(&r.database);
    return status;
}

/*
 * reads.c - keys at a moment, the history of a key, and differences.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/routine.h"

#define PAGE_BYTES (3 << 20) /* gRPC clients accept 4 MiB by default */

/* --- pages -------------------------------------------------------------------------- */

static size_t
size_of(const struct travel_page *p, const t4_kv *kv)
{
    return kv == NULL ? 0 : kv->key.len + (p->request->keys_only ? 0 : kv->value.len);
}

int64_t
travel_page_bytes(const struct travel_request *q)
{
    if (q->max_bytes == 0)
        return PAGE_BYTES;
    return q->max_bytes < TRAVEL_PAGE_MAX ? q->max_bytes : TRAVEL_PAGE_MAX;
}

/* The report and its encoded form come before the response. */
static bool
has_memory(struct budget *b, size_t bytes)
{
    return b == NULL || (budget_hold(b, TRAVEL_ITEM_BYTES + 3 * (uint64_t)bytes) &&
                         budget_respond(b, 1, bytes));
}

/*
 * The first item of a list always fits, so that a client can make progress.  When memory is
 * short, the page ends early.
 */
bool
travel_fits(struct travel_page *p, size_t n, size_t bytes)
{
    const struct travel_request *q = p->request;

    if (q->count_only)
        return false;
    p->bytes += (int64_t)bytes + TRAVEL_ITEM_BYTES;
    if ((int64_t)n != q->limit && p->bytes <= travel_page_bytes(q) &&
        (q->is_batch || has_memory(p->budget, bytes)))
        return true;
    if (n == 0)
        return true;
    p->report->more = true;
    return false;
}

t4_kv
travel_copy_kv(struct owned *memory, const t4_kv *kv, bool keys_only)
{
    t4_kv copy = *kv;

    copy.key = owned_copy(memory, kv->key);
    copy.value = keys_only ? slice_of("", 0) : owned_copy(memory, kv->value);
    return copy;
}

static const t4_kv *
keep(const struct travel_page *p, const t4_kv *kv)
{
    t4_kv *copy;

    if (kv == NULL)
        return NULL;
    copy = owned_add(owned_of(p->report), sizeof *copy);
    *copy = travel_copy_kv(owned_of(p->report), kv, p->request->keys_only);
    return copy;
}

bool
travel_list(struct travel_page *p, const t4_difference *d, bool conflict)
{
    t4_report *r = p->report;
    t4_difference *copy;

    if (!travel_fits(p, conflict ? r->n_conflicts : r->n_changes,
                     d->key.len + size_of(p, d->before) + size_of(p, d->after) +
                         size_of(p, d->base)))
        return false;
    copy = conflict ? travel_add_conflict(r) : travel_add_change(r);
    *copy = *d;
    copy->key = owned_copy(owned_of(r), d->key);
    copy->before = keep(p, d->before);
    copy->after = keep(p, d->after);
    copy->base = keep(p, d->base);
    return true;
}

bool
travel_note_change(void *page, const t4_difference *d)
{
    struct travel_page *p = page;
    t4_report *r = p->report;

    /* A diff continues on its next page.  Everything else counts to the end. */
    if (!travel_list(p, d, false) && r->more && p->request->op == TRAVEL_DIFF)
        return false;
    r->count++;
    r->created += d->before == NULL && d->after != NULL;
    r->updated += d->before != NULL && d->after != NULL;
    r->deleted += d->before != NULL && d->after == NULL;
    return true;
}

/* --- operations --------------------------------------------------------------------- */

struct past_view_options
travel_view_options(const struct travel_request *q, t4_moment at)
{
    return (struct past_view_options){.moment = travel_moment(at),
                                      .key = q->key,
                                      .range_end = q->range_end,
                                      .selection = q->selection};
}

t4_status
travel_read(const struct travel_context *c, const struct travel_request *q,
            t4_report *report, struct error *error)
{
    struct past_view_options o = travel_view_options(q, q->at);
    struct travel_page page = {q, report, c->budget, 0};
    struct past past = travel_past(c);
    struct past_view *view = NULL;
    t4_status status = travel_open_at(c, q->branch, q->at, &o.database, error);
    t4_kv kv;

    if (status == T4_OK)
        status = past_open(&past, &o, &view, error);
    if (status == T4_OK)
        report->at = past_moment(view);
    while (status == T4_OK && !report->more &&
           (status = past_next(view, &kv, error)) == T4_OK) {
        if (travel_fits(&page, report->n_kvs, size_of(&page, &kv)))
            *travel_add_kv(report) = travel_copy_kv(owned_of(report), &kv, q->keys_only);
        report->count += !report->more;
    }
    report->bytes_read = (int64_t)past.bytes_read;
    past_close(view);
    travel_close(&o.database);
    return status == T4_DONE ? T4_OK : status;
}

static bool
note_version(void *page, const t4_difference *d)
{
    return travel_list(page, d, false);
}

/* The name of an object may leave its namespace or its group open. */
static t4_status
find_only_key(struct past *past, struct past_view_options *o, t4_report *report,
              struct error *error)
{
    struct past_view *view;
    t4_status status = past_open(past, o, &view, error);
    size_t n = 0;
    t4_kv kv;

    while (status == T4_OK && n < 2 && (status = past_next(view, &kv, error)) == T4_OK)
        if (n++ == 0)
            o->key = owned_copy(owned_of(report), kv.key);
    o->range_end = slice_of(NULL, 0);
    past_close(view);
    if (status != T4_OK && status != T4_DONE)
        return status;
    if (n == 1)
        return T4_OK;
    error_set(error, T4_E_INVALID, "a history needs exactly one object, but %s",
              n == 0 ? "none matches at that moment" : "several match");
    return error_hint(error, "name it as KIND.GROUP/NAME, and give its namespace");
}

t4_status
travel_history(const struct travel_context *c, const struct travel_request *q,
               t4_report *report, struct error *error)
{
    struct past_view_options o = travel_view_options(q, q->at);
    struct travel_page page = {q, report, c->budget, 0};
    struct past past = travel_past(c);
    t4_status status = travel_open_at(c, q->branch, q->at, &o.database, error);

    if (status == T4_OK && o.range_end.len > 0)
        status = find_only_key(&past, &o, report, error);
    if (status == T4_OK)
        status = past_history(&past, &o, &report->at, note_version, &page, error);
    report->count = (int64_t)report->n_changes;
    report->bytes_read = (int64_t)past.bytes_read;
    travel_close(&o.database);
    return status;
}

t4_status
travel_compare(const struct travel_context *c, const struct travel_comparison *what,
               t4_report *report, struct error *error)
{
    struct past_view_options o = what->after;
    struct past_view *before, *after = NULL;
    struct past past = travel_past(c);
    t4_status status = past_open(&past, &what->before, &before, error);

    if (status == T4_OK) {
        report->before = past_moment(before);
        o.since = what->count_writes ? report->before.revision : 0;
        status = past_open(&past, &o, &after, error);
    }
    if (status == T4_OK) {
        report->at = past_moment(after);
        status = o.since > report->at.revision
                     ? error_set(error, T4_E_INVALID,
                                 "the first moment is after the second one")
                     : past_diff(before, after, what->fn, what->arg, error);
    }
    report->bytes_read = (int64_t)past.bytes_read;
    past_close(after);
    past_close(before);
    return status;
}

struct diff_page {
    struct travel_page page;
    const struct formats *formats;
    struct routine_groups routine;
};

static bool
note_unless_routine(void *arg, const t4_difference *d)
{
    struct diff_page *p = arg;
    const struct travel_request *q = p->page.request;
    t4_report *r = p->page.report;

    if (d->same && q->skip_same)
        return true;
    if (q->skip_routine &&
        routine_is_difference(p->formats, d,
                              r->before.time_ms > 0 ? r->at.time_ms - r->before.time_ms
                                                    : 0)) {
        routine_note(&p->routine, r->n_changes, ROUTINE_GROUPS, 1);
        return true;
    }
    return travel_note_change(&p->page, d);
}

t4_status
travel_diff(const struct travel_context *c, const struct travel_request *q,
            t4_report *report, struct error *error)
{
    struct diff_page page = {{q, report, c->budget, 0},
                             .formats = c->node_options->formats};
    struct travel_comparison what = {travel_view_options(q, q->before),
                                     travel_view_options(q, q->at), note_unless_routine,
                                     &page, q->count_writes};
    struct past_database *before = &what.before.database, *after = &what.after.database;
    t4_status status = travel_open_at(c, q->other, q->before, before, error);

    if (status == T4_OK)
        status = travel_open_at(c, q->branch, q->at, after, error);
    if (status == T4_OK && q->count_writes &&
        object_folder(before->store).id != object_folder(after->store).id)
        status = error_set(error, T4_E_INVALID,
                           "writes can only be counted within one database");
    if (status == T4_OK)
        status = travel_compare(c, &what, report, error);
    routine_conclude(c, &page.routine, report->n_changes, report);
    travel_close(after);
    travel_close(before);
    return status;
}

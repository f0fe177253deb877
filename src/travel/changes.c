/*
 * changes.c - reads the log for the selected writes, and looks up their values.  See changes.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/changes.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "base/parse.h"
#include "data/sort/sort.h"
#include "travel/routine.h"
#include "travel/steps.h"

enum { BY_CLIENT = 1, BY_MERGE = 2, BY_TRIGGER = 4 };

struct finder {
    struct past_scan scan;
    struct change_search *search;
    const struct formats *formats;
    struct t4_filter filter;
    struct past past;
    struct past_view *view;
    struct error *error;
    t4_status status; /* of the callbacks */

    /* The writes between two checkpoints, as records.  The value is a byte of BY_*. */
    struct sort *writes; /* NULL: there are none */
    struct past_span span;
    int64_t oldest, newest; /* revisions */
    struct buffer key;
    size_t held;
    int64_t unfound; /* how many of them lack their values */
};

static bool
contains(struct t4_slice key, const char *text)
{
    size_t n = text != nullptr ? strlen(text) : 0;

    for (size_t i = 0; i + n <= key.len; i++) {
        size_t k = 0;

        while (k < n && ascii_lower(((const uint8_t *)key.data)[i + k]) ==
                            ascii_lower((uint8_t)text[k]))
            k++;
        if (k == n)
            return true;
    }
    return false;
}

bool
changes_selects_key(const struct travel_request *q, const struct mutation *m)
{
    return m->space == SPACE_KEYS &&
           (q->key.len == 0 || range_contains(q->key, q->range_end, m->key)) &&
           (q->op != TRAVEL_REVISIONS || !q->deleted_only ||
            (m->flags & MUTATION_TOMBSTONE) != 0) &&
           (q->op != TRAVEL_REVISIONS || contains(m->key, q->text)) &&
           selection_has(q->selection, m->key);
}

static int
compare_with_range(const void *revision, const void *range)
{
    const int64_t *r = revision, *ends = range;

    return (*r > ends[1]) - (*r < ends[0]);
}

bool
changes_selects_entry(const struct travel_request *q, const struct entry *e)
{
    return (q->user.len == 0 || slice_equal(q->user, e->origin.user)) &&
           (q->n_ranges == 0 ||
            bsearch(&e->revision, q->ranges, q->n_ranges / 2, 2 * sizeof *q->ranges,
                    compare_with_range) != NULL);
}

bool
changes_is_merge(const struct entry *e)
{
    return slice_equal(e->origin.name, slice_str(travel_operations[TRAVEL_MERGE].origin));
}

/* --- the log ------------------------------------------------------------------------ */

static void
list_write(struct finder *f, const struct entry *e, const struct mutation *m)
{
    uint8_t by =
        (travel_is_by_client(origin_via_name(e->origin.via), e->origin.name) ? BY_CLIENT
                                                                             : 0) |
        (changes_is_merge(e) ? BY_MERGE : 0) |
        (m->flags == (MUTATION_CREATES | MUTATION_BY_TRIGGER) ? BY_TRIGGER : 0);

    if (f->writes == NULL) {
        f->writes = steps_new_sort(f->search->context);
        f->oldest = e->revision;
    }
    f->newest = e->revision;
    f->unfound++;
    past_span_add(&f->span, m->key);
    buffer_clear(&f->key);
    record_key_encode(&f->key, m->key, (uint64_t)e->revision);
    f->status = sort_add(f->writes, buffer_slice(&f->key), slice_of(&by, 1), f->error);
    if (f->status == T4_OK)
        f->status = past_hold(&f->past, &f->held, sort_bytes(f->writes), f->error);
}

static bool
is_routine_change(const struct finder *f, const struct t4_change *change)
{
    struct t4_write write;

    return formats_examine(f->formats, change, T4_WRITE_ROUTINE, &write) &&
           write.flags != 0;
}

/* An undo must see the old version, because a put with a lease may have replaced a permanent key. */
static bool
is_upkeep(const struct change_search *s, const struct entry *e, struct mutation m)
{
    if (s->request->op == TRAVEL_UNDO && m.version > 1)
        m.lease = 0;
    return routine_is_upkeep(e, &m);
}

static bool
read_selected(struct past_scan *scan, const struct entry *e, struct byte_reader *r)
{
    struct finder *f = container_of(scan, struct finder, scan);
    struct change_search *s = f->search;
    uint32_t n = changes_selects_entry(s->request, e) ? e->mutations : 0;

    for (uint32_t i = 0; i < n && f->status == T4_OK; i++) {
        struct t4_change change = {.cause = "client"};
        struct mutation m;

        if (!entry_next(r, &m)) {
            r->bad = true;
            break;
        }
        if (!changes_selects_key(s->request, &m))
            continue;
        /* Most heartbeats are known without their old value, which saves looking it up. */
        change.event = m.flags & MUTATION_TOMBSTONE ? T4_ON_DELETE : T4_ON_UPDATE;
        change.key = m.key;
        change.value = m.value;
        if (s->skips_routine && (is_upkeep(s, e, m) || is_routine_change(f, &change)))
            s->routine++;
        else
            list_write(f, e, &m);
    }
    return f->status == T4_OK;
}

static bool
refuse_restore(struct past_scan *scan, const struct entry *e, int64_t)
{
    struct finder *f = container_of(scan, struct finder, scan);

    if (!changes_selects_entry(f->search->request, e))
        return true;
    error_set(f->error, T4_E_INVALID, "revision %" PRId64 " restored the whole database",
              e->revision);
    f->status = error_hint(
        f->error, "undo that revision on its own and without filters, or leave it out");
    return false;
}

/* --- the values --------------------------------------------------------------------- */

static void
judge_write(void *arg, const struct past_write *w, const t4_difference *d)
{
    struct finder *f = arg;
    struct t4_change change = travel_change(d);
    bool is_renewal = d->after != NULL && d->after->lease != 0 &&
                      (d->before == NULL || d->before->lease != 0);
    uint32_t verdict = T4_MATCH_YES;

    f->unfound--;
    if (f->search->skips_routine && (is_renewal || is_routine_change(f, &change))) {
        f->search->routine++;
        return;
    }
    if (!(w->owner & BY_CLIENT))
        change.cause = "server";
    f->search->is_merged = w->owner & BY_MERGE;
    f->search->is_trigger_creation = w->owner & BY_TRIGGER;
    if (f->status == T4_OK && travel_filters_changes(f->search->request))
        f->status = formats_match(f->formats, &f->filter, &change, &verdict, f->error);
    if (f->status == T4_OK)
        f->status = f->search->take(f->search, d, verdict, f->error);
}

static t4_status
refuse_incomplete(struct error *error)
{
    error_set(error, T4_E_COMPACTED,
              "this database's log does not reach back to the first of these changes");
    return error_hint(error, "nothing was written; t4 restore list shows what is kept");
}

static t4_status
judge_writes(struct finder *f)
{
    struct past_view_options o = past_span_lookups(&f->span, f->search->database);
    struct past_view *last = f->view; /* it holds runs that we need again */
    struct t4_slice key, value;
    t4_status status;

    o.moment.revision = f->newest;
    o.since = f->oldest - 1;
    status = past_open(&f->past, &o, &f->view, f->error);
    past_close(last);
    while (status == T4_OK && f->status == T4_OK) {
        struct past_write w;
        uint64_t revision;

        if ((status = sort_next(f->writes, &key, &value, f->error)) != T4_OK)
            return status == T4_E_NOTFOUND ? T4_OK : status;
        CHECK(record_key_decode(key, &f->key, &w.key, &revision));
        w.revision = (int64_t)revision;
        w.owner = value.data[0];
        status = past_find_write(f->view, &w, judge_write, f, f->error);
    }
    return status == T4_E_COMPACTED ? T4_OK : status;
}

static void
forget_writes(struct finder *f)
{
    sort_free(f->writes);
    f->writes = NULL;
    f->unfound = 0;
    past_span_free(&f->span);
    past_hold(&f->past, &f->held, 0, NULL);
}

static bool
look_up_writes(struct past_scan *scan)
{
    struct finder *f = container_of(scan, struct finder, scan);
    t4_status status = f->writes != NULL && f->status == T4_OK ? judge_writes(f) : T4_OK;

    if (status != T4_OK)
        f->status = status;
    if (f->status == T4_OK && f->unfound > 0 && f->search->is_exhaustive)
        f->status = refuse_incomplete(f->error);
    forget_writes(f);
    return f->status == T4_OK && !f->search->has_enough;
}

static t4_status
scan_period(struct finder *f)
{
    struct change_search *s = f->search;
    t4_status status = T4_OK;
    uint32_t unused;

    if (travel_filters_changes(s->request))
        status = formats_match(f->formats, &f->filter, NULL, &unused, f->error);
    while (status == T4_OK && f->status == T4_OK) {
        if (s->is_exhaustive && !past_scan_is_kept(s->database, &f->scan))
            return refuse_incomplete(f->error);
        f->scan.cut = (t4_moment){0};
        status = past_scan(&f->past, s->database, &f->scan, f->error);
        if (s->is_exhaustive && f->past.floor != NULL && f->past.floor->was_hit)
            return refuse_incomplete(f->error);
        s->cut = f->scan.cut;
        if (!s->is_exhaustive || s->cut.revision == 0)
            break;
        f->scan.until.revision = s->cut.revision;
    }
    return status == T4_OK ? f->status : status;
}

t4_status
changes_find(struct change_search *s, struct error *error)
{
    const struct travel_request *q = s->request;
    struct finder f = {.scan = {.after = q->before,
                                .until = q->at,
                                .n_revisions = q->n_revisions,
                                .oldest_first = q->oldest_first,
                                .entry = read_selected,
                                .interval_done = look_up_writes,
                                .restore = s->is_exhaustive ? refuse_restore : NULL},
                       .search = s,
                       .formats = s->context->node_options->formats,
                       .filter = {sizeof f.filter, 0, q->manager, q->labels},
                       .past = travel_past(s->context),
                       .error = error};
    struct buffer revisions = {0};
    t4_status status;

    ASSERT(!s->is_exhaustive || !q->oldest_first);
    buffer_append(&revisions, q->revisions, q->n_revisions * sizeof *q->revisions);
    if (q->n_revisions > 1)
        qsort(revisions.data, q->n_revisions, sizeof *q->revisions, i64_order);
    f.scan.revisions = (const void *)revisions.data;
    status = scan_period(&f);
    s->report->bytes_read += (int64_t)f.past.bytes_read;
    past_close(f.view);
    forget_writes(&f);
    buffer_free(&f.key);
    buffer_free(&revisions);
    return status;
}

/*
 * dependents.c - finds the objects that were deleted because another one was.
 *
 * The log lists the later deletions.  For each, a format tells which names the object had and
 * needed just before.  We follow those names from the origins.  So an object that was orphaned
 * first, and deleted on purpose later, is not a dependent.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/hash.h"
#include "base/memory.h"
#include "travel/travel_int.h"

#define NEAR_MS 60000u /* an unreadable object that went this soon may be a dependent */

/* One write of a deletion. */
struct removal {
    struct t4_slice key;
    int64_t revision;
    int64_t created, ended; /* of the object; INT64_MAX: it still exists */
    uint64_t time_ms;
    size_t first_name, n_names;
    bool is_first;  /* the deletion began with it */
    bool is_opaque; /* its needs are unknown */
    bool is_origin, exists, is_lost;
    bool is_remade; /* by a controller, once an undo has brought its owner back */
    /* The object whose deletion led to it; and the same, through objects that can come back. */
    const struct removal *cause, *support;
    const t4_kv *before, *now; /* only if it is to be restored */
};

struct tie {
    uint64_t name; /* a hash */
    struct removal *of;
    bool is_broken; /* a name that a successor lacks, or T4_LINK_LOST_WITH */
};

struct cascade {
    struct past_scan scan;
    const struct travel_context *context;
    const struct formats *formats;
    const struct past_database *database;
    const struct travel_dependents *what;
    struct past past;
    struct owned *memory;
    struct buffer list, names, needs; /* arrays of removals, and two of links */
    struct removal *all, *current;
    size_t n;
    uint64_t bytes;
    struct usage_holding held;
};

/* The views need the rest of work_memory. */
uint64_t
travel_max_held(const struct travel_context *c)
{
    uint64_t share = usage_capacity(travel_account(c), USAGE_WORK_MEMORY) / 2;

    return share < c->node_options->backlog_bytes ? share
                                                  : c->node_options->backlog_bytes;
}

static bool
take_memory(struct cascade *s, uint64_t bytes)
{
    if ((s->bytes += bytes) > travel_max_held(s->context))
        return false;
    usage_hold(&s->held, travel_account(s->context), USAGE_WORK_MEMORY, s->bytes);
    return true;
}

static const struct t4_row *
row_with(const struct t4_row *rows, size_t n, struct t4_slice key)
{
    return n > 0 ? bsearch(&key, rows, n, sizeof *rows, slice_order) : NULL;
}

static bool
report_links(const struct formats *formats, const t4_kv *kv, t4_link_fn *fn, void *arg)
{
    struct t4_row row = travel_row(kv);

    return formats_links(formats, &row, fn, arg);
}

static void
note_identity(void *hash, uint32_t link, struct t4_slice name)
{
    if (link == T4_LINK_IS)
        *(uint64_t *)hash = hash_bytes(0, name.data, name.len);
}

bool
travel_is_same_object(const struct formats *formats, const t4_kv *a, const t4_kv *b)
{
    uint64_t x = 0, y = 1;

    report_links(formats, a, note_identity, &x);
    report_links(formats, b, note_identity, &y);
    return x == y || past_same(a, b);
}

/* --- the later deletions ------------------------------------------------------------ */

/* Nobody misses an object whose deletion is routine. */
bool
travel_is_missed(const struct formats *formats, struct t4_slice key)
{
    struct t4_change change = {.event = T4_ON_DELETE, .cause = "", .key = key};
    struct t4_write write;

    return formats_examine(formats, &change, T4_WRITE_ROUTINE, &write) &&
           write.flags == 0;
}

static bool
removes_object(const struct cascade *s, const struct mutation *m)
{
    return m->space == SPACE_KEYS && travel_is_missed(s->formats, m->key) &&
           ((m->flags & MUTATION_TOMBSTONE) ||
            travel_is_deleting(s->formats, &(t4_kv){.key = m->key, .value = m->value}));
}

static bool
note_removals(struct past_scan *scan, const struct entry *e, struct byte_reader *r)
{
    struct cascade *s = container_of(scan, struct cascade, scan);
    struct mutation m;

    for (uint32_t i = 0; i < e->mutations && entry_next(r, &m); i++) {
        struct removal x = {.revision = e->revision, .time_ms = e->time_ms};

        if (!removes_object(s, &m))
            continue;
        /* The earliest deletions matter most, and their links and values need room too. */
        if (s->bytes > travel_max_held(s->context) / 2) {
            scan->cut.revision = e->revision;
            return false;
        }
        take_memory(s, m.key.len + sizeof x + sizeof(struct past_write));
        x.key = owned_copy(s->memory, m.key);
        x.ended = m.flags & MUTATION_TOMBSTONE ? e->revision : INT64_MAX;
        buffer_append(&s->list, &x, sizeof x);
    }
    return true;
}

static int
compare_removals(const void *left, const void *right)
{
    const struct removal *a = left, *b = right;
    int order = slice_compare(a->key, b->key);

    return order != 0 ? order : (a->revision > b->revision) - (a->revision < b->revision);
}

static void
sort_removals(struct cascade *s)
{
    s->all = (void *)s->list.data;
    s->n = s->list.len / sizeof *s->all;
    qsort(s->all, s->n, sizeof *s->all, compare_removals);
    for (size_t i = s->n - 1; i-- > 0;)
        if (s->all[i].ended == INT64_MAX && slice_equal(s->all[i].key, s->all[i + 1].key))
            s->all[i].ended = s->all[i + 1].ended;
}

static void
note_link(void *arg, uint32_t link, struct t4_slice name)
{
    struct cascade *s = arg;
    struct tie l = {hash_bytes(0, name.data, name.len), s->current,
                    link == T4_LINK_LOST_WITH};
    bool is_own = link == T4_LINK_IS || link == T4_LINK_HOLDS;

    if (!take_memory(s, sizeof l))
        return;
    buffer_append(is_own ? &s->names : &s->needs, &l, sizeof l);
    s->current->n_names += is_own;
}

static void
note_links(void *arg, const struct past_write *w, const t4_difference *d)
{
    struct cascade *s = arg;
    struct removal *x = s->current = &s->all[w->owner];

    if (d->before == NULL || travel_is_deleting(s->formats, d->before))
        return;
    x->is_first = true;
    x->created = d->before->create_revision;
    x->first_name = s->names.len / sizeof(struct tie);
    x->is_opaque = !report_links(s->formats, d->before, note_link, s);
}

static const t4_kv *
keep_value(struct cascade *s, const t4_kv *kv)
{
    t4_kv *copy;

    if (kv == NULL || !take_memory(s, sizeof *kv + kv->key.len + kv->value.len))
        return NULL;
    copy = owned_add(s->memory, sizeof *copy);
    *copy = travel_copy_kv(s->memory, kv, false);
    return copy;
}

static bool
is_undo(const struct cascade *s)
{
    return s->context->progress->request.op == TRAVEL_UNDO;
}

static void
note_old_value(void *arg, const struct past_write *w, const t4_difference *d)
{
    struct cascade *s = arg;
    struct t4_export creation = {sizeof creation, .before.key = d->key};
    struct buffer text = {0};

    if (!is_undo(s)) {
        s->all[w->owner].before = keep_value(s, d->before);
    } else if (d->before != NULL) {
        creation.after = travel_row(d->before);
        s->all[w->owner].is_remade =
            formats_export(s->formats, &creation, &text, &(struct error){0}) == T4_OK &&
            text.len == 0;
    }
    buffer_free(&text);
}

static bool
is_requested(const struct cascade *s, const struct removal *x)
{
    return (s->what->selection != NULL && selection_has(s->what->selection, x->key)) ||
           row_with(s->what->rows, s->what->n_rows, x->key) != NULL;
}

static bool
may_restore(const struct cascade *s, const struct removal *x)
{
    const struct travel_request *q = &s->context->progress->request;

    return s->what->restore != NULL && x->cause != NULL && !is_requested(s, x) &&
           (q->key.len == 0 || range_contains(q->key, q->range_end, x->key)) &&
           travel_may_change(s->context, x->key);
}

static t4_status
read_versions(struct cascade *s, past_write_fn *fn, struct error *error)
{
    struct past_write *writes = mem_alloc(s->n * sizeof *writes);
    struct past_view *view = NULL;
    t4_status status = T4_OK;
    size_t n = 0;

    for (size_t i = 0; i < s->n; i++)
        if (fn == note_links || may_restore(s, &s->all[i]) ||
            (is_undo(s) && s->all[i].cause != NULL && !s->all[i].is_origin))
            writes[n++] = (struct past_write){s->all[i].key, s->all[i].revision, i};
    qsort(writes, n, sizeof *writes, travel_newest_write_first);
    for (size_t done = 0, batch; done < n && status == T4_OK; done += batch) {
        batch = n - done;
        status = past_find_writes(&s->past, s->database, writes + done, &batch, &view, fn,
                                  s, error);
    }
    past_close(view);
    mem_free(writes);
    return status;
}

/* --- following the names ------------------------------------------------------------ */

/* Returns how many origins the log has. */
static size_t
mark_origins(struct cascade *s)
{
    const struct t4_row *last = NULL;
    size_t found = 0;

    for (struct removal *x = s->all; x < s->all + s->n; x++) {
        const struct t4_row *row = row_with(s->what->origins, s->what->n_origins, x->key);

        x->is_origin =
            x->is_first && row != NULL && row != last && x->revision > row->mod_revision;
        last = x->is_origin ? row : last;
        found += x->is_origin;
    }
    return found;
}

static struct tie *
name_of(const struct cascade *s, const struct removal *x, size_t i)
{
    return (struct tie *)(void *)s->names.data + x->first_name + i;
}

/* Queues the objects that needed this name.  One that was created afterwards needed a successor. */
static void
follow_name(struct cascade *s, const struct tie *name, bool supports,
            struct removal **queue, size_t *n)
{
    const struct tie *needs = (const void *)s->needs.data;
    const struct tie *end = needs + s->needs.len / sizeof *needs;
    const struct tie *l =
        bsearch(name, needs, (size_t)(end - needs), sizeof *l, u64_order);

    while (l != NULL && l > needs && l[-1].name == name->name)
        l--;
    for (; l != NULL && l < end && l->name == name->name; l++) {
        const struct removal **by = supports ? &l->of->support : &l->of->cause;

        if (*by != NULL || l->of->revision < name->of->revision ||
            l->of->created > name->of->ended ||
            (supports && (name->is_broken || l->is_broken)))
            continue;
        *by = name->of;
        l->of->is_lost |= l->is_broken;
        queue[(*n)++] = l->of;
    }
}

/* Sets `cause` or `support`.  False: only the origins have one. */
static bool
spread(struct cascade *s, bool supports)
{
    struct removal **queue = mem_alloc(s->n * sizeof *queue);
    size_t n = 0, origins;

    for (struct removal *x = s->all; x < s->all + s->n; x++)
        if (x->is_origin)
            x->cause = x->support = queue[n++] = x;
    origins = n;
    for (size_t next = 0; next < n && s->needs.len > 0; next++)
        for (size_t i = 0; i < queue[next]->n_names; i++)
            follow_name(s, name_of(s, queue[next], i), supports, queue, &n);
    mem_free(queue);
    return n > origins;
}

static void
note_kept_name(void *arg, uint32_t link, struct t4_slice name)
{
    struct cascade *s = arg;

    for (size_t i = 0; i < s->current->n_names && link <= T4_LINK_HOLDS; i++)
        if (name_of(s, s->current, i)->name == hash_bytes(0, name.data, name.len))
            name_of(s, s->current, i)->is_broken = false;
}

static t4_status
read_present(struct cascade *s, struct error *error)
{
    struct past_view_options o = {.database = *s->database,
                                  .moment.revision = s->context->progress->present,
                                  .is_for_lookups = true};
    const struct removal *last = NULL;
    struct past_view *view = NULL;
    t4_status status = T4_OK;
    t4_kv now = {0};

    for (struct removal *x = s->all; x < s->all + s->n && status == T4_OK; x++) {
        if (x->cause == NULL && !x->is_opaque)
            continue;
        if (view == NULL)
            status = past_open(&s->past, &o, &view, error);
        if (status == T4_OK && (last == NULL || !slice_equal(last->key, x->key)))
            status = past_get(view, x->key, &now, error);
        last = s->current = x;
        if (status != T4_OK || now.version == 0)
            continue;
        x->exists = true;
        x->now = may_restore(s, x) ? keep_value(s, &now) : NULL;
        for (size_t i = 0; i < x->n_names; i++)
            name_of(s, x, i)->is_broken = true;
        report_links(s->formats, &now, note_kept_name, s);
    }
    past_close(view);
    return status;
}

/* --- the result --------------------------------------------------------------------- */

static void
append_command(struct buffer *text, const struct cascade *s, struct t4_slice key)
{
    struct t4_name name;

    formats_name(s->formats, key, slice_of("", 0), &name);
    buffer_printf(text, "; to bring it back: t4 restore --in-place --object=%.*s",
                  SLICE_ARGS(name.kind));
    if (name.group.len > 0)
        buffer_printf(text, ".%.*s", SLICE_ARGS(name.group));
    buffer_printf(text, "/%.*s", SLICE_ARGS(name.name));
    if (name.name_space.len > 0)
        buffer_printf(text, " -n %.*s", SLICE_ARGS(name.name_space));
}

static void
explain_missing(const struct cascade *s, const struct removal *x, t4_report *report)
{
    struct t4_slice none = slice_of("", 0);
    struct buffer text = {0};

    if (!travel_may_read(s->context, x->key, none) ||
        (x->cause != NULL && !travel_may_read(s->context, x->cause->key, none))) {
        if (x->cause != NULL && report->missing == 0)
            travel_warn_missing(report, none,
                                "dependents that you may not read stay missing");
        return;
    }
    if (x->is_remade) {
        if (x->cause->is_origin)
            travel_warn(report, x->key,
                        "it does not come back, so its controller must create a new one");
        return;
    }
    buffer_append_text(&text, "it stays missing: it was deleted ");
    if (x->cause == NULL) {
        buffer_append_text(&text,
                           "at about the same time, but its owners cannot be read");
    } else {
        buffer_append_text(&text, "with ");
        travel_append_label(&text, s->formats, x->cause->key, &(struct t4_name){0});
        buffer_append_text(
            &text, x->is_lost ? ", and the data that it stood for is probably gone"
                   : x->support == NULL ? ", which has been replaced or stays missing too"
                   : may_restore(s, x)  ? ", but does not fit in the server's memory"
                   : !travel_may_change(s->context, x->key) ? ", but you may not write it"
                                                            : ", but is not selected");
    }
    if (x->cause == NULL || x->support != NULL)
        append_command(&text, s, x->key);
    buffer_append_u8(&text, 0);
    travel_warn_missing(report, x->key, (const char *)text.data);
    buffer_free(&text);
}

/* Could `owner` have taken an object with it whose needs are unknown? */
static bool
is_near(const struct cascade *s, const struct removal *owner, const struct removal *x)
{
    struct t4_name a, b;

    formats_name(s->formats, owner->key, slice_of("", 0), &a);
    formats_name(s->formats, x->key, slice_of("", 0), &b);
    return x->revision > owner->revision && x->time_ms <= owner->time_ms + NEAR_MS &&
           (slice_equal(a.name_space, b.name_space) ||
            (a.name_space.len == 0 && !(a.flags & T4_NAME_IS_NAMESPACE)));
}

static void
deliver(const struct cascade *s, t4_report *report)
{
    const struct removal *last = NULL, *origin = NULL;

    for (const struct removal *x = s->all; x < s->all + s->n; x++)
        if (x->is_origin && x->n_names > 0 &&
            (origin == NULL || x->revision < origin->revision))
            origin = x;
    for (const struct removal *x = s->all; x < s->all + s->n && origin != NULL; x++) {
        if ((x->cause == NULL && !(x->is_opaque && is_near(s, origin, x))) ||
            is_requested(s, x) || (last != NULL && slice_equal(last->key, x->key)))
            continue;
        last = x;
        if (x->support != NULL && x->before != NULL && x->exists == (x->now != NULL))
            s->what->restore(
                s->what->arg,
                &(t4_difference){.key = x->key, .before = x->now, .after = x->before});
        else if (!x->exists)
            explain_missing(s, x, report);
    }
}

/* NOTFOUND: the log lacks the origins' deletions. */
static t4_status
trace_cascade(struct cascade *s, t4_report *report, struct error *error)
{
    t4_status status = past_scan(&s->past, s->database, &s->scan, error);
    bool has_others = false;

    if (status != T4_OK || s->list.len == 0)
        return status != T4_OK ? status : T4_E_NOTFOUND;
    sort_removals(s);
    for (size_t i = 0; i < s->n && !has_others; i++)
        has_others = !is_requested(s, &s->all[i]);
    if (!has_others)
        return T4_OK;
    if ((status = read_versions(s, note_links, error)) != T4_OK)
        return status;
    if (!take_memory(s, 0))
        return error_set(error, T4_E_NOMEM, "the server has too little memory");
    if (mark_origins(s) == 0)
        return T4_E_NOTFOUND;
    if (s->needs.len > 0)
        qsort(s->needs.data, s->needs.len / sizeof(struct tie), sizeof(struct tie),
              u64_order);
    if (spread(s, false))
        status = read_versions(s, note_old_value, error);
    if (status == T4_OK && (status = read_present(s, error)) == T4_OK) {
        spread(s, true);
        deliver(s, report);
    }
    return status;
}

void
travel_find_dependents(const struct travel_context *c, const struct past_database *d,
                       const struct travel_dependents *what, t4_report *report)
{
    struct cascade s = {.scan = {.after.revision = report->at.revision,
                                 .until.revision = c->progress->present,
                                 .oldest_first = true,
                                 .entry = note_removals},
                        .context = c,
                        .formats = c->node_options->formats,
                        .database = d,
                        .what = what,
                        .past = travel_past(c)};
    void *root = owned_new(0, &s.memory);
    t4_status status = T4_OK;

    s.past.refusal = &(const struct usage_refusal *){NULL}; /* it is not the request's */
    if (what->n_origins > 0)
        status = trace_cascade(&s, report, &(struct error){0});
    if (status == T4_E_NOTFOUND && what->restore != NULL)
        travel_warn_missing(report, slice_of("", 0),
                            "this database's log lacks the deletion, so any dependents "
                            "outside the selection stay missing");
    else if (status != T4_OK && status != T4_E_NOTFOUND)
        travel_warn_missing(report, slice_of("", 0),
                            "the search for dependents failed, so any outside the "
                            "selection stay missing");
    else if (s.scan.cut.revision > 0)
        travel_warn(report, slice_of("", 0),
                    "the log is too long to search to its end, so dependents that were "
                    "deleted much later were not found");
    report->bytes_read += (int64_t)s.past.bytes_read;
    usage_hold(&s.held, NULL, USAGE_WORK_MEMORY, 0);
    buffer_free(&s.list);
    buffer_free(&s.names);
    buffer_free(&s.needs);
    owned_free(root);
}

/*
 * series.c - finds the objects of a selection that were deleted last, and their old values.
 *
 * One moment cannot describe them all.  If one object was terminating for an hour, the moment
 * before that has outdated values of the others, and objects that were deleted on purpose.
 * So each object gets the version before its own deletion began.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/memory.h"
#include "travel/travel_int.h"

#define GAP_MS 60000u /* deletions that are closer belong together */

/* Deletions without a long pause between them, such as those of one command. */
struct run {
    struct buffer writes; /* a revision and a counted key for each */
    uint64_t bytes;       /* that they need as members */
    uint64_t first_ms, last_ms;
};

/* One write of a deletion. */
struct member {
    struct t4_slice key;
    int64_t revision;
    t4_kv before;   /* version 0: unknown.  It has a value only if is_intact. */
    bool is_intact; /* its deletion had not begun */
};

struct search {
    struct past_scan scan;
    const struct travel_context *context;
    const struct travel_request *request;
    const struct formats *formats;
    const struct past_database *database;
    struct travel_series *series;

    struct run found, last; /* `last` is in the current interval of the log */
    uint64_t start_ms;      /* of that interval */

    struct member *member;
    size_t n;
    bool only_ends; /* each of the last deletions had begun long before */
    struct past past;
    struct past_view *view;
    uint64_t began_ns;
    struct usage_holding held;
};

/* False: the series is too large. */
static bool
hold(struct search *s)
{
    uint64_t bytes = s->found.bytes + s->last.bytes + s->series->bytes;

    usage_hold(&s->held, travel_account(s->context), USAGE_WORK_MEMORY, bytes);
    return bytes <= s->series->max_bytes;
}

/* --- the log ------------------------------------------------------------------------ */

static bool
deletes(const struct search *s, const struct mutation *m)
{
    return m->space == SPACE_KEYS && selection_has(s->request->selection, m->key) &&
           ((m->flags & MUTATION_TOMBSTONE) ||
            travel_is_deleting(s->formats, &(t4_kv){.key = m->key, .value = m->value}));
}

static void
clear(struct run *r)
{
    buffer_free(&r->writes);
    *r = (struct run){0};
}

static bool
note_entry(struct past_scan *scan, const struct entry *e, struct byte_reader *r)
{
    struct search *s = container_of(scan, struct search, scan);
    struct mutation m;

    if (s->start_ms == 0)
        s->start_ms = e->time_ms;
    for (uint32_t i = 0; i < e->mutations && entry_next(r, &m); i++) {
        if (!deletes(s, &m))
            continue;
        if (s->last.bytes == 0 || e->time_ms > s->last.last_ms + GAP_MS) {
            clear(&s->last);
            s->last.first_ms = e->time_ms;
        }
        s->last.last_ms = e->time_ms;
        if (!hold(s) && s->last.bytes > 0)
            continue;
        s->last.bytes += m.key.len + sizeof(struct member) + sizeof(struct past_write);
        buffer_append_varint(&s->last.writes, (uint64_t)e->revision);
        buffer_append_counted(&s->last.writes, m.key);
    }
    return true;
}

/* Intervals come newest first.  False: no earlier one can continue the series. */
static bool
end_interval(struct past_scan *scan)
{
    struct search *s = container_of(scan, struct search, scan);
    bool has_gap = s->last.bytes > 0 && s->found.first_ms > s->last.last_ms + GAP_MS;
    uint64_t start_ms = s->start_ms;

    if (s->last.bytes > 0 && !has_gap) {
        buffer_append_slice(&s->found.writes, buffer_slice(&s->last.writes));
        s->found.bytes += s->last.bytes;
        s->found.first_ms = s->last.first_ms;
    }
    clear(&s->last);
    s->start_ms = 0;
    return hold(s) && !has_gap &&
           (start_ms == 0 || s->found.first_ms <= start_ms + GAP_MS);
}

static t4_status
refuse_none(const struct search *s, struct error *error)
{
    if (s->scan.cut.revision > 0)
        error_set(error, T4_E_NOTFOUND,
                  "none of these objects was deleted after revision %" PRId64
                  ", and the log before it is too long to search",
                  s->scan.cut.revision);
    else
        error_set(error, T4_E_NOTFOUND,
                  "the kept history has no deletion of these objects");
    return error_hint(error, TRAVEL_NAME_A_MOMENT);
}

static void
list_members(struct search *s)
{
    struct buffer list = {0};

    for (struct byte_reader r = reader_of(buffer_slice(&s->found.writes));
         reader_left(&r) > 0; s->n++) {
        struct member m = {.revision = (int64_t)reader_varint(&r)};

        m.key = reader_counted(&r);
        buffer_append(&list, &m, sizeof m);
    }
    s->member = (void *)list.data;
}

/* --- the old values ----------------------------------------------------------------- */

static int
newest_first(const void *left, const void *right)
{
    const struct member *a = left, *b = right;

    return (a->revision < b->revision) - (a->revision > b->revision);
}

static int
by_key(const void *left, const void *right)
{
    int order = slice_order(left, right);

    return order != 0 ? order : newest_first(right, left);
}

static void
note_before(void *arg, const struct past_write *w, const t4_difference *d)
{
    struct search *s = arg;
    struct member *m = &s->member[w->owner];

    if (d->before == NULL || !hold(s))
        return;
    m->is_intact = !travel_is_deleting(s->formats, d->before);
    m->before = *d->before;
    m->before.key = m->before.value = slice_of("", 0);
    if (m->is_intact) {
        m->before = travel_copy_kv(s->series->memory, d->before, false);
        s->series->bytes += m->key.len + m->before.value.len + sizeof m->before;
    }
}

static bool
may_go_on(struct search *s)
{
    return hold(s) && !past_is_spent(&s->past, s->began_ns);
}

/* Looks up the leading writes that share an interval of the log, and adds them to *done. */
static t4_status
look_up(struct search *s, struct past_write *writes, size_t n, size_t *done,
        struct error *error)
{
    size_t batch = n - *done;
    t4_status status = past_find_writes(&s->past, s->database, writes + *done, &batch,
                                        &s->view, note_before, s, error);

    *done += batch;
    return status;
}

/*
 * A command can only delete what existed when it began.  So a series begins after all of its
 * objects were created, and short-lived objects cannot extend it over a whole day.
 */
static t4_status
find_start(struct search *s, struct past_write *writes, struct error *error)
{
    t4_status status = T4_OK;
    int64_t created = 0;
    size_t i, done = 0;

    qsort(s->member, s->n, sizeof *s->member, newest_first);
    for (i = 0; i < s->n; i++)
        writes[i] = (struct past_write){s->member[i].key, s->member[i].revision, i};
    for (i = 0; i < s->n && s->member[i].revision > created && status == T4_OK; i++) {
        if (i == done && may_go_on(s))
            status = look_up(s, writes, s->n, &done, error);
        if (s->member[i].before.create_revision > created)
            created = s->member[i].before.create_revision;
    }
    s->n = i;
    return status;
}

/* Keeps the write that began each key's last deletion, or else the earliest one. */
static void
keep_one_for_each_key(struct search *s)
{
    size_t kept = 0;

    qsort(s->member, s->n, sizeof *s->member, by_key);
    for (size_t i = 0; i < s->n; i++)
        if (kept == 0 || !slice_equal(s->member[kept - 1].key, s->member[i].key))
            s->member[kept++] = s->member[i];
        else if (s->member[i].is_intact)
            s->member[kept - 1] = s->member[i];
    s->n = kept;
}

int
travel_newest_write_first(const void *left, const void *right)
{
    const struct past_write *a = left, *b = right;

    return (a->revision < b->revision) - (a->revision > b->revision);
}

/* Follows the deletions that began before the series back by one write.  DONE: none is left. */
static t4_status
step_back(struct search *s, struct past_write *writes, struct error *error)
{
    t4_status status = T4_OK;
    size_t n = 0, done = 0;

    for (size_t i = 0; i < s->n; i++) {
        struct member *m = &s->member[i];

        if (m->is_intact || m->before.version == 0)
            continue;
        *m = (struct member){.key = m->key, .revision = m->before.mod_revision};
        writes[n++] = (struct past_write){m->key, m->revision, i};
    }
    qsort(writes, n, sizeof *writes, travel_newest_write_first);
    while (status == T4_OK && done < n && may_go_on(s))
        status = look_up(s, writes, n, &done, error);
    return n == 0 ? T4_DONE : status;
}

static t4_status
find_values(struct search *s, struct error *error)
{
    struct past_write *writes = mem_alloc(s->n * sizeof *writes);
    t4_status status;

    s->past = travel_past(s->context);
    s->began_ns = s->context->env->boot_ns(s->context->env->state);
    status = find_start(s, writes, error);
    keep_one_for_each_key(s);
    s->only_ends = true;
    for (size_t i = 0; i < s->n; i++)
        s->only_ends &= !s->member[i].is_intact;
    while (status == T4_OK)
        status = step_back(s, writes, error);
    past_close(s->view);
    s->view = NULL;
    mem_free(writes);
    return status == T4_DONE ? T4_OK : status;
}

/* Finalizers have held these objects, so the rest of their series lies where they began to go. */
static t4_status
add_beginning(struct search *s, struct error *error)
{
    struct history_options o = travel_history_options(s->context, s->database);
    struct history_moment began = {0};
    struct history_point point;
    struct run ends = s->found;
    t4_status status;

    for (size_t i = 0; i < s->n; i++)
        if (s->member[i].is_intact && s->member[i].revision > began.revision)
            began.revision = s->member[i].revision;
    if (began.revision == 0)
        return T4_OK;
    if ((status = history_find(&o, &began, &point, error)) != T4_OK)
        return status;
    s->found = (struct run){0};
    s->scan.until = (t4_moment){.time_ms = (int64_t)(point.time_ms + GAP_MS)};
    status = past_scan(&s->past, s->database, &s->scan, error);
    buffer_append_slice(&s->found.writes, buffer_slice(&ends.writes));
    s->found.bytes += ends.bytes;
    clear(&ends);
    mem_free(s->member);
    s->n = 0;
    list_members(s);
    return status == T4_OK ? find_values(s, error) : status;
}

/* --- the result --------------------------------------------------------------------- */

static t4_status
refuse_too_large(struct error *error)
{
    error_set(error, T4_E_NOSPACE,
              "the deleted objects are too large for the server's memory");
    error_cause(error, CAUSE_TOO_LARGE);
    return error_hint(error, "nothing was written; name a moment with --to, and add "
                             "--deleted-only");
}

static t4_status
list_values(const struct search *s, t4_report *report, int64_t *began,
            struct error *error)
{
    *began = INT64_MAX;
    for (const struct member *m = s->member; m < s->member + s->n; m++) {
        if (!m->is_intact) {
            travel_warn_missing(
                report, m->key,
                "it is left out, because the start of its deletion is too far "
                "back; try to restore it by name");
            continue;
        }
        buffer_append(&s->series->values, &m->before, sizeof m->before);
        if (m->revision < *began)
            *began = m->revision;
    }
    if (s->series->values.len > 0)
        return T4_OK;
    error_set(error, T4_E_COMPACTED,
              "the deletion of these objects began too far back in the history");
    return error_hint(error, "name one of them, or a moment with --to; t4 restore list "
                             "shows how far back the history goes");
}

t4_status
travel_find_series(const struct travel_context *c, const struct travel_request *q,
                   const struct past_database *d, struct travel_series *series,
                   int64_t *began, t4_report *report, struct error *error)
{
    struct search s = {.scan = {.until.revision = c->progress->present,
                                .entry = note_entry,
                                .interval_done = end_interval},
                       .context = c,
                       .request = q,
                       .formats = c->node_options->formats,
                       .database = d,
                       .series = series,
                       .past = travel_past(c)};
    t4_status status = past_scan(&s.past, d, &s.scan, error);

    if (status == T4_OK && s.found.bytes == 0)
        status = refuse_none(&s, error);
    if (status == T4_OK) {
        list_members(&s);
        status = find_values(&s, error);
    }
    if (status == T4_OK && s.only_ends)
        status = add_beginning(&s, error);
    if (status == T4_OK)
        status =
            hold(&s) ? list_values(&s, report, began, error) : refuse_too_large(error);
    usage_hold(&s.held, NULL, USAGE_WORK_MEMORY, 0);
    mem_free(s.member);
    clear(&s.found);
    clear(&s.last);
    return status;
}

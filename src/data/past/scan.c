/*
 * scan.c - reads the kept log, which alone knows when a key was written and by whom.
 *
 * The log can only be read forward from a checkpoint.  So a scan takes whole intervals, and
 * starts no further one once it has used up its bytes or its time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/memory.h"
#include "data/past/past_int.h"

#define SCAN_BYTES (UINT64_C(256) << 20)
#define SCAN_NS UINT64_C(10000000000)
#define LOOK_BACK_ENTRIES 10000 /* with this many, we add no further interval */

struct scanner {
    struct past *past;
    struct past_scan *scan;
    bool stopped;
    bool looks_back;
    uint64_t context_ms; /* older entries are not context */
    uint64_t forgotten;  /* up to this index */
};

bool
past_is_spent(const struct past *p, uint64_t began_ns)
{
    return p->bytes_read >= SCAN_BYTES ||
           (p->scan_bytes > 0 && p->bytes_read >= p->scan_bytes) ||
           p->env->boot_ns(p->env->state) - began_ns >= SCAN_NS;
}

/* Returns the highest wanted revision up to this one, or 0. */
static int64_t
last_wanted(const struct past_scan *s, int64_t revision)
{
    size_t n;

    if (s->until.revision > 0 && s->until.revision < revision)
        revision = s->until.revision;
    if (s->n_revisions == 0)
        return revision;
    n = partition_point(i, s->n_revisions, s->revisions[i] <= revision);
    return n > 0 ? s->revisions[n - 1] : 0;
}

static bool
is_after_start(const struct past_scan *s, int64_t revision, uint64_t time_ms)
{
    return revision > s->after.revision && time_ms > (uint64_t)s->after.time_ms;
}

static t4_status
take_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct scanner *n = arg;
    struct byte_reader r = reader_of(bytes);
    struct entry e;
    bool is_sound = entry_decode_head(&r, &e);

    if (!n->looks_back) /* the limit on bytes covers the same log either way */
        n->past->bytes_read += bytes.len;
    if (index <= n->forgotten)
        return past_check_cancelled(n->past, error);
    if (is_sound && !n->looks_back && is_after_start(n->scan, e.revision, e.time_ms) &&
        last_wanted(n->scan, e.revision) == e.revision)
        n->stopped =
            !past_hides(n->past, e.revision - 1) && !n->scan->entry(n->scan, &e, &r);
    else if (is_sound && n->scan->context != NULL && e.time_ms >= n->context_ms &&
             (n->past->floor == NULL || e.revision > n->past->floor->revision))
        n->stopped = !n->scan->context(n->scan, &e, &r);
    if (r.bad)
        return error_set(error, T4_E_CORRUPT, "log entry %llu cannot be decoded",
                         (unsigned long long)index);
    return n->stopped ? T4_E_CANCELLED : past_check_cancelled(n->past, error);
}

/* Copies the intervals' edges, oldest first, because reading may refresh the manifest. */
static struct checkpoint_name *
list_edges(const struct manifest_object *m, size_t *intervals)
{
    struct checkpoint_name *edge = mem_zalloc((m->n_checkpoints + 2) * sizeof *edge);
    size_t n = 0;

    if (m->n_checkpoints == 0 || m->archive.last_index == 0)
        edge[n++].revision = 1;
    for (uint32_t i = m->n_checkpoints; i-- > 0;)
        if (m->checkpoint[i].index >= m->archive.last_index)
            edge[n++] = m->checkpoint[i];
    edge[n] = (struct checkpoint_name){
        .index = UINT64_MAX, .revision = INT64_MAX, .time_ms = UINT64_MAX};
    *intervals = n;
    return edge;
}

bool
past_scan_is_kept(const struct past_database *d, const struct past_scan *s)
{
    const struct manifest_object *m = objectlog_manifest(d->log);
    struct checkpoint_name *oldest = list_edges(m, &(size_t){0});
    bool is_kept;

    if (oldest->index < m->forgetting.index)
        *oldest = (struct checkpoint_name){.revision = m->forgetting.revision,
                                           .time_ms = m->forgetting.time_ms};
    is_kept = oldest->revision <= 1 || s->after.revision >= oldest->revision ||
              (uint64_t)s->after.time_ms >= oldest->time_ms ||
              (s->n_revisions > 0 && s->revisions[0] > oldest->revision);

    mem_free(oldest);
    return is_kept;
}

/* Finds where to stop between edge[0] and edge[1].  False: nothing there is wanted. */
static bool
find_end(const struct past_scan *s, const struct checkpoint_name *edge,
         struct history_moment *end)
{
    *end =
        (struct history_moment){.index = edge[1].index - checkpoint_is_restored(&edge[1]),
                                .revision = last_wanted(s, edge[1].revision),
                                .time_ms = (uint64_t)s->until.time_ms};
    return end->index > edge->index && end->revision > edge->revision &&
           (end->time_ms == 0 || end->time_ms >= edge->time_ms) &&
           is_after_start(s, end->revision, edge[1].time_ms);
}

/* Reads the intervals before `edge` as context.  A restore separates unrelated states. */
static t4_status
look_back(struct scanner *n, const struct history_options *h,
          const struct checkpoint_name *oldest, const struct checkpoint_name *edge,
          struct object_store *store, struct error *error)
{
    const struct checkpoint_name *from = edge;
    uint64_t period = n->scan->look_back_ms;
    t4_status status = T4_OK;

    n->scan->interval_begins(n->scan);
    n->context_ms = edge->time_ms > period ? edge->time_ms - period : 0;
    while (from > oldest && !checkpoint_is_restored(from) &&
           from->time_ms >= n->context_ms &&
           edge->index - from->index < LOOK_BACK_ENTRIES)
        from--;
    n->looks_back = true;
    for (; from < edge && status == T4_OK; from++) {
        struct history_moment end = {.index = from[1].index};

        if (end.index > from->index)
            status = history_read_after(h, from, &end, take_entry, n, error);
        object_ahead_end(store);
    }
    n->looks_back = false;
    return status;
}

static bool
wants_restore(const struct past_scan *s, const struct checkpoint_name *c)
{
    return s->restore != NULL && checkpoint_is_restored(c) &&
           is_after_start(s, c->revision, c->time_ms) &&
           last_wanted(s, c->revision) == c->revision &&
           (s->until.time_ms == 0 || c->time_ms <= (uint64_t)s->until.time_ms);
}

struct attempt {
    struct past *past;
    struct buffer entry;
};

/* A restore begins with an entry that records its caller, and has at most the eras. */
static t4_status
keep_attempt(void *arg, uint64_t, struct t4_slice bytes, struct error *error)
{
    struct attempt *a = arg;
    struct byte_reader r = reader_of(bytes);
    struct entry e;

    a->past->bytes_read += bytes.len;
    if (entry_decode_head(&r, &e) && slice_equal(e.origin.name, slice_str("restore")) &&
        e.mutations == (eras_of_entry(&r, NULL) ? 1 : 0)) {
        buffer_assign(&a->entry, bytes);
    }
    return past_check_cancelled(a->past, error);
}

static t4_status
take_restore(struct scanner *n, const struct history_options *h,
             const struct checkpoint_name *edge, struct error *error)
{
    struct history_moment end = {.index = edge[1].index - 1};
    struct attempt a = {.past = n->past};
    struct entry e = {.kind = ENTRY_NORMAL};
    t4_status status = end.index > edge->index
                           ? history_read_after(h, edge, &end, keep_attempt, &a, error)
                           : T4_OK;

    if (a.entry.len > 0)
        entry_head(buffer_slice(&a.entry), &e);
    e.revision = edge[1].revision;
    e.time_ms = edge[1].time_ms;
    if (status == T4_OK)
        n->stopped = !n->scan->restore(n->scan, &e, edge[1].restore.revision);
    buffer_free(&a.entry);
    return status;
}

t4_status
past_scan(struct past *p, const struct past_database *d, struct past_scan *s,
          struct error *error)
{
    struct history_options h = past_history_options(p, d);
    struct scanner n = {
        .past = p, .scan = s, .forgotten = objectlog_manifest(d->log)->forgetting.index};
    uint64_t began = p->env->boot_ns(p->env->state);
    size_t intervals;
    struct checkpoint_name *edges = list_edges(objectlog_manifest(d->log), &intervals);
    t4_status status = T4_OK;
    bool is_spent = false;

    for (size_t i = 0; i < intervals && status == T4_OK && !n.stopped; i++) {
        const struct checkpoint_name *edge =
            &edges[s->oldest_first ? i : intervals - 1 - i];
        struct history_moment end;
        bool has_entries = find_end(s, edge, &end);

        if (edge[1].index <= n.forgotten || (!has_entries && !wants_restore(s, &edge[1])))
            continue;
        if (past_hides(p, edge[1].revision - 1))
            continue;
        if (is_spent) {
            edge += !s->oldest_first;
            s->cut = (t4_moment){edge->revision, (int64_t)edge->time_ms, 0};
            break;
        }
        if (has_entries && s->context != NULL)
            status = look_back(&n, &h, edges, edge, d->store, error);
        if (has_entries && status == T4_OK)
            status = history_read_after(&h, edge, &end, take_entry, &n, error);
        if (status == T4_OK && !n.stopped && wants_restore(s, &edge[1])) {
            object_ahead_end(d->store);
            status = take_restore(&n, &h, edge, error);
        }
        object_ahead_end(d->store);
        if (status == T4_E_CANCELLED && n.stopped)
            status = T4_OK;
        if (status == T4_OK && s->interval_done != NULL && !s->interval_done(s))
            break;
        is_spent = past_is_spent(p, began);
    }
    mem_free(edges);
    return status;
}

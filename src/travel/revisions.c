/*
 * revisions.c - who changed what, and how much changed when.
 *
 * The caller may only read the request's range.  So keys outside it are neither listed nor
 * counted, and a transaction without a key in it does not appear.  They do not affect which
 * writes are routine either.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/hash.h"
#include "base/memory.h"
#include "travel/changes.h"
#include "travel/routine.h"

#define DEFAULT_LIMIT 100
#define LIMIT_WITH_CHANGES 1000 /* more would be looked up, and then not fit the page */

/* The writes that pass a filter by manager or label, which the log alone cannot tell. */
struct filtered {
    struct change_search search;
    struct buffer writes; /* an array of struct passed, sorted */
    bool is_applied;
    size_t count_at; /* when there are this many, see whether they fill a page */
};

/* One revision may have millions, so we keep only a hash of the key. */
struct passed {
    int64_t revision;
    uint64_t key;
};

/* One pass over the log. */
struct reading {
    struct past_scan scan;
    const struct travel_context *context;
    const struct travel_request *request;
    t4_report *report;
    struct past past;
    struct past_database database;
    struct error *error;
    t4_status status; /* of the scan's callbacks */

    struct filtered filtered;
    struct routine *routine; /* NULL: no write counts as routine */
    struct routine_groups groups;
    struct routine_counts folded;
};

/* An entry's selected changes.  Only `routine` counts the routine ones. */
struct summary {
    int64_t count, deleted, routine;
    int64_t restored; /* by a restore of the whole database */
    struct t4_slice key[TRAVEL_SAMPLE_KEYS];
};

/* Newest first. */
static int
compare_writes(const void *a, const void *b)
{
    const struct past_write *x = a, *y = b;
    int order = i64_order(&y->revision, &x->revision);

    return order != 0 ? order : slice_compare(x->key, y->key);
}

static struct passed
passed_of(struct t4_slice key, int64_t revision)
{
    return (struct passed){revision, hash_bytes(0, key.data, key.len)};
}

/* Newest first. */
static int
compare_passed(const void *a, const void *b)
{
    const struct passed *x = a, *y = b;
    int order = i64_order(&y->revision, &x->revision);

    return order != 0 ? order : (x->key > y->key) - (x->key < y->key);
}

static bool
passes_filter(const struct filtered *f, struct t4_slice key, int64_t revision)
{
    struct passed w;

    if (!f->is_applied || f->writes.len == 0)
        return !f->is_applied;
    w = passed_of(key, revision);
    return bsearch(&w, f->writes.data, f->writes.len / sizeof w, sizeof w,
                   compare_passed) != NULL;
}

/* Deletions go before all puts. */
static void
add_to_summary(struct summary *s, const struct mutation *m)
{
    bool deletes = (m->flags & MUTATION_TOMBSTONE) != 0;
    int64_t place = deletes ? s->deleted : s->count;

    if (place < TRAVEL_SAMPLE_KEYS) {
        for (int64_t i = TRAVEL_SAMPLE_KEYS - 1; i > place; i--)
            s->key[i] = s->key[i - 1];
        s->key[place] = m->key;
    }
    s->count++;
    s->deleted += deletes;
}

/* Adds the routine changes to `folded`, unless that is NULL. */
static struct summary
summarize(struct reading *g, const struct entry *e, struct byte_reader *r,
          struct routine_counts *folded)
{
    struct summary s = {0};

    if (g->routine != NULL)
        routine_begin_entry(g->routine);
    for (uint32_t i = 0; i < e->mutations && g->status == T4_OK; i++) {
        bool is_routine = false;
        struct mutation m;

        if (!entry_next(r, &m)) {
            r->bad = true;
            break;
        }
        if (!changes_selects_key(g->request, &m))
            continue;
        if (g->routine != NULL)
            g->status = routine_judge(g->routine, e, &m, *r, &is_routine, g->error);
        s.routine += is_routine;
        if (!is_routine && passes_filter(&g->filtered, m.key, e->revision))
            add_to_summary(&s, &m);
        else if (is_routine && folded != NULL)
            folded->of[routine_group(&g->groups, g->context->node_options->formats,
                                     g->request->key, &m, g->report)]++;
    }
    return s;
}

static bool
learn(struct past_scan *scan, const struct entry *e, struct byte_reader *mutations)
{
    struct reading *g = container_of(scan, struct reading, scan);

    summarize(g, e, mutations, NULL);
    return g->status == T4_OK;
}

static void
forget(struct past_scan *scan)
{
    routine_forget(container_of(scan, struct reading, scan)->routine);
}

static t4_transaction *
add_transaction(t4_report *r, const struct entry *e)
{
    t4_transaction *t = travel_add_transaction(r);

    t->revision = e->revision;
    t->time_ms = (int64_t)e->time_ms;
    t->via = origin_via_name(e->origin.via);
    t->user = owned_copy(owned_of(r), e->origin.user);
    t->request_id = owned_copy(owned_of(r), e->origin.request_id);
    t->name = owned_copy(owned_of(r), e->origin.name);
    return t;
}

static void
want_write(struct buffer *writes, struct t4_slice key, int64_t revision, size_t owner)
{
    struct past_write w = {key, revision, owner};

    buffer_append(writes, &w, sizeof w);
}

/* Returns the number of their revisions. */
static int64_t
sort_filtered(struct filtered *f)
{
    struct passed *w = (void *)f->writes.data;
    size_t n = f->writes.len / sizeof *w;
    int64_t revisions = n > 0;

    if (n > 1)
        qsort(w, n, sizeof *w, compare_passed);
    for (size_t i = 1; i < n; i++)
        revisions += w[i].revision != w[i - 1].revision;
    f->count_at = n + n / 2;
    return revisions;
}

static t4_status
note_filtered(struct change_search *s, const t4_difference *d, uint32_t verdict,
              struct error *)
{
    struct filtered *f = container_of(s, struct filtered, search);
    struct passed w = passed_of(d->key, d->revision);

    if (verdict != T4_MATCH_YES)
        return T4_OK;
    buffer_append(&f->writes, &w, sizeof w);
    if (!s->has_enough && f->writes.len / sizeof w >= f->count_at)
        s->has_enough = sort_filtered(f) > s->request->limit;
    return T4_OK;
}

/* The search ends after a page, or at the limit on work.  The scan must end there too. */
static t4_status
apply_filter(struct reading *g)
{
    const struct travel_request *q = g->request;
    struct filtered *f = &g->filtered;
    t4_status status;

    f->search = (struct change_search){g->context,
                                       q,
                                       &g->database,
                                       g->report,
                                       .skips_routine = q->skip_routine,
                                       .take = note_filtered};
    f->is_applied = true;
    status = changes_find(&f->search, g->error);
    sort_filtered(f);
    g->scan.cut = f->search.cut;
    if (f->search.has_enough) {
        const struct passed *w = (const void *)f->writes.data;

        g->scan.cut.revision = q->oldest_first
                                   ? w[0].revision
                                   : w[f->writes.len / sizeof *w - 1].revision - 1;
    }
    if (g->scan.cut.revision > 0)
        (q->oldest_first ? &g->scan.until : &g->scan.after)->revision =
            g->scan.cut.revision;
    return status;
}

/* `revisions` is an array of int64_t in any order.  The caller closes g->database. */
static t4_status
scan(struct reading *g, const char *name, struct buffer *revisions, bool folds)
{
    struct past_scan *s = &g->scan;
    t4_status status = travel_open(g->context, name, &g->database, g->error);

    if (status == T4_OK && g->request->op == TRAVEL_REVISIONS && revisions->len == 0)
        status = travel_check_present(g->context, s->until, &g->database, g->error);
    g->past = travel_past(g->context);
    s->revisions = (const void *)revisions->data;
    s->n_revisions = revisions->len / sizeof *s->revisions;
    if (s->n_revisions > 1)
        qsort(revisions->data, s->n_revisions, sizeof *s->revisions, i64_order);
    if (folds)
        g->routine = routine_new(g->context->node_options->formats, &g->past);
    if (folds && !g->request->deleted_only) { /* only puts depend on earlier writes */
        s->look_back_ms = ROUTINE_PERIOD_MS;
        s->interval_begins = forget;
        s->context = learn;
    }
    if (status == T4_OK && g->request->op == TRAVEL_REVISIONS &&
        travel_filters_changes(g->request))
        status = apply_filter(g);
    if (status == T4_OK)
        status = past_scan(&g->past, &g->database, s, g->error);
    buffer_free(&g->filtered.writes);
    routine_free(g->routine);
    g->report->bytes_read += (int64_t)g->past.bytes_read;
    return status == T4_OK ? g->status : status;
}

/* --- the list of transactions ------------------------------------------------------- */

/*
 * A page may end after any transaction, and must count exactly the routine changes that the
 * next page will not see.  So each transaction carries its own, and those between it and the
 * one before it in the list.
 */
struct match {
    struct buffer head;   /* the entry's, and its summary */
    struct buffer folded; /* pairs of a group and a count */
};

struct listing {
    struct reading reading; /* `folded`: since the last match in the log */
    struct travel_page page;
    /*
     * The interval's last matches, as a ring.  It holds one more than a page, so the page
     * notices that there are more.
     */
    struct match *ring;
    size_t capacity, first, end, bytes;
    bool has_match;                /* in this interval */
    struct routine_counts leading; /* before its first match */
};

/* Appends the counts as pairs, and zeroes them. */
static void
move_counts(struct buffer *out, struct routine_counts *counts)
{
    for (size_t i = 0; i <= ROUTINE_GROUPS; i++) {
        if (counts->of[i] == 0)
            continue;
        buffer_append_varint(out, i);
        buffer_append_varint(out, (uint64_t)counts->of[i]);
        counts->of[i] = 0;
    }
}

/* Notes the counts at the list's next transaction, and zeroes them. */
static void
note_counts(struct reading *g, struct routine_counts *counts)
{
    for (size_t i = 0; i <= ROUTINE_GROUPS; i++)
        if (counts->of[i] > 0)
            routine_note(&g->groups, g->report->n_transactions, i, counts->of[i]);
    *counts = (struct routine_counts){};
}

static void
add_counts(struct routine_counts *sum, struct routine_counts *counts)
{
    for (size_t i = 0; i <= ROUTINE_GROUPS; i++)
        sum->of[i] += counts->of[i];
    *counts = (struct routine_counts){0};
}

static void
drop_oldest(struct listing *l)
{
    struct match *m = &l->ring[l->first++ % l->capacity];

    l->bytes -= m->head.len;
    if (m->head.len > 256) /* otherwise long keys would end up in every slot */
        buffer_free(&m->head);
    buffer_clear(&m->head);
    buffer_free(&m->folded);
}

static bool
list_match(struct listing *l, struct match *m)
{
    struct byte_reader r = reader_of(buffer_slice(&m->head));
    struct routine_groups *groups = &l->reading.groups;
    t4_report *report = l->page.report;
    size_t noted = groups->notes.len;
    struct t4_slice *keys;
    t4_transaction *t;
    struct entry e;

    if (!entry_decode_head(&r, &e) ||
        !travel_fits(&l->page, report->n_transactions, m->head.len))
        return false;
    for (struct byte_reader pairs = reader_of(buffer_slice(&m->folded));
         reader_left(&pairs) > 0;) {
        size_t group = reader_varint(&pairs);

        routine_note(groups, report->n_transactions, group,
                     (int64_t)reader_varint(&pairs));
    }
    if (l->page.request->is_batch) /* it keeps them */
        l->page.bytes += (int64_t)(groups->notes.len - noted);
    t = add_transaction(report, &e);
    t->count = (int64_t)reader_varint(&r);
    t->deleted = (int64_t)reader_varint(&r);
    t->restored = (int64_t)reader_varint(&r);
    t->keys = keys = owned_add(owned_of(report), TRAVEL_SAMPLE_KEYS * sizeof *keys);
    while (reader_left(&r) > 0)
        keys[t->n_keys++] = owned_copy(owned_of(report), reader_counted(&r));
    return true;
}

/* Passes on the routine changes since the last match. */
static void
settle_folded(struct listing *l)
{
    if (l->reading.routine == NULL)
        return;
    if (l->page.request->oldest_first)
        note_counts(&l->reading, &l->reading.folded);
    else if (l->has_match)
        move_counts(&l->ring[(l->end - 1) % l->capacity].folded, &l->reading.folded);
    else
        add_counts(&l->leading, &l->reading.folded);
}

static bool
list_ring(struct past_scan *scan)
{
    struct listing *l = container_of(scan, struct listing, reading.scan);
    bool has_room = true;

    settle_folded(l);
    for (size_t i = l->end; has_room && i-- > l->first;)
        has_room = list_match(l, &l->ring[i % l->capacity]);
    while (l->first < l->end)
        drop_oldest(l);
    if (l->reading.routine != NULL)
        note_counts(&l->reading, &l->leading);
    l->has_match = false;
    return has_room;
}

static void
remember(struct listing *l, struct entry head, const struct summary *s)
{
    struct buffer *b = &l->ring[l->end % l->capacity].head;

    settle_folded(l);
    while (l->end - l->first == l->capacity ||
           (l->end > l->first && l->bytes - l->ring[l->first % l->capacity].head.len >
                                     (size_t)travel_page_bytes(l->page.request)))
        drop_oldest(l);
    head.mutations = 0;
    head.result.len = 0;
    entry_encode_head(b, &head);
    buffer_append_varint(b, (uint64_t)s->count);
    buffer_append_varint(b, (uint64_t)s->deleted);
    buffer_append_varint(b, (uint64_t)s->restored);
    for (int64_t i = 0; i < s->count && i < TRAVEL_SAMPLE_KEYS; i++) {
        buffer_append_varint(b, s->key[i].len);
        buffer_append_slice(b, s->key[i]);
    }
    l->bytes += b->len;
    l->end++;
    l->has_match = true;
}

static bool
consider(struct past_scan *scan, const struct entry *e, struct byte_reader *mutations)
{
    struct listing *l = container_of(scan, struct listing, reading.scan);
    const struct travel_request *q = l->page.request;
    struct routine_counts own = {0};
    struct summary s;

    if (!changes_selects_entry(q, e))
        return l->reading.routine == NULL || learn(scan, e, mutations);
    s = summarize(&l->reading, e, mutations, &own);
    if (s.count > 0)
        remember(l, *e, &s);
    if (s.routine > 0)
        add_counts(&l->reading.folded, &own);
    return l->reading.status == T4_OK &&
           (!q->oldest_first || s.count == 0 || list_ring(scan));
}

/* It may have changed any key, so it is listed for every range. */
static bool
consider_restore(struct past_scan *scan, const struct entry *e, int64_t restored)
{
    struct listing *l = container_of(scan, struct listing, reading.scan);

    if (changes_selects_entry(l->page.request, e))
        remember(l, *e, &(struct summary){.restored = restored});
    return true;
}

/* The page ends early if the details do not fit, or take too long to find. */
static t4_status
add_details(struct reading *g)
{
    t4_report *r = g->report;
    struct buffer writes = {0};
    size_t complete;
    t4_status status;

    for (size_t i = 0; i < r->n_transactions; i++)
        for (size_t k = 0; k < r->transactions[i]->n_keys; k++)
            want_write(&writes, r->transactions[i]->keys[k], r->transactions[i]->revision,
                       i);
    status = travel_add_details(g->context, g->request, &g->database, &writes, r,
                                &complete, g->error);
    r->more |= complete < r->n_transactions;
    r->n_transactions = complete;
    buffer_free(&writes);
    return status;
}

int64_t
travel_revisions_limit(const struct travel_request *q)
{
    int64_t most = q->with_changes ? LIMIT_WITH_CHANGES : TRAVEL_LIST_MAX;
    int64_t limit = q->limit;

    if (limit == 0)
        limit = q->n_revisions > 0 ? (int64_t)q->n_revisions : DEFAULT_LIMIT;
    return limit < most || q->is_batch ? limit : most;
}

t4_status
travel_revisions(const struct travel_context *c, const struct travel_request *request,
                 t4_report *report, struct error *error)
{
    struct travel_request q = *request;
    struct listing l = {.reading = {{.after = q.before,
                                     .until = q.at,
                                     .oldest_first = q.oldest_first,
                                     .entry = consider,
                                     .interval_done = list_ring,
                                     .restore = consider_restore},
                                    c,
                                    &q,
                                    report,
                                    .error = error},
                        .page = {&q, report, c->budget, 0}};
    int64_t *cut = &l.reading.scan.cut.revision;
    struct buffer revisions = {0};
    t4_moment *next = q.oldest_first ? &report->before : &report->at;
    t4_status status;

    q.limit = travel_revisions_limit(request);
    l.capacity = (size_t)q.limit + 1;
    l.ring = mem_zalloc(l.capacity * sizeof *l.ring);
    buffer_append(&revisions, q.revisions, q.n_revisions * sizeof *q.revisions);
    status = scan(&l.reading, q.branch, &revisions, q.skip_routine);
    for (size_t i = 0; i < l.capacity; i++) {
        buffer_free(&l.ring[i].head);
        buffer_free(&l.ring[i].folded);
    }
    if (status == T4_OK && (q.with_changes || q.with_managers))
        status = add_details(&l.reading);
    routine_conclude(c, &l.reading.groups, report->n_transactions, report);

    /* The report's moments are the bounds for the next page. */
    report->before = q.before;
    report->at = q.at;
    report->count = (int64_t)report->n_transactions;
    if (report->more)
        *cut = report->transactions[report->count - 1]->revision - !q.oldest_first;
    report->more = *cut > 0;
    if (report->more)
        *next = (t4_moment){.revision = *cut};
    travel_close(&l.reading.database);
    mem_free(l.ring);
    buffer_free(&revisions);
    return status;
}

/* --- activity ----------------------------------------------------------------------- */

struct activity {
    struct reading reading;
    int64_t *all, *routine, *deleted;
};

static bool
count_entry(struct past_scan *scan, const struct entry *e, struct byte_reader *mutations)
{
    struct activity *a = container_of(scan, struct activity, reading.scan);
    struct summary s = summarize(&a->reading, e, mutations, &a->reading.folded);
    int64_t offset = (int64_t)e->time_ms - scan->after.time_ms - 1;
    int64_t i = offset * a->reading.request->buckets /
                (scan->until.time_ms - scan->after.time_ms);

    a->all[i] += s.count + s.routine;
    a->routine[i] += s.routine;
    a->deleted[i] += s.deleted;
    a->reading.report->count += s.count + s.routine;
    a->reading.report->deleted += s.deleted;
    return a->reading.status == T4_OK;
}

t4_status
travel_activity(const struct travel_context *c, const struct travel_request *q,
                t4_report *report, struct error *error)
{
    struct activity a = {
        .reading = {{.after = q->before, .until = q->at, .entry = count_entry},
                    c,
                    q,
                    report,
                    .error = error}};
    size_t n = (size_t)q->buckets;
    t4_status status;

    if (q->before.time_ms == 0 || q->at.time_ms <= q->before.time_ms ||
        q->at.time_ms > INT64_MAX / TRAVEL_LIST_MAX)
        return error_set(error, T4_E_INVALID,
                         "activity needs a start time and a later end time");
    if (q->buckets < 1 || q->buckets > TRAVEL_LIST_MAX)
        return error_set(error, T4_E_INVALID, "the number of buckets must be 1 to %d",
                         TRAVEL_LIST_MAX);
    report->n_buckets = report->n_routine_buckets = report->n_deleted_buckets = n;
    report->buckets = a.all = owned_add(owned_of(report), 3 * n * sizeof *a.all);
    report->routine_buckets = a.routine = a.all + n;
    report->deleted_buckets = a.deleted = a.all + 2 * n;
    status = scan(&a.reading, q->branch, &(struct buffer){0}, true);
    note_counts(&a.reading, &a.reading.folded);
    routine_conclude(c, &a.reading.groups, 0, report);
    report->more = a.reading.scan.cut.revision > 0;
    report->before = report->more ? a.reading.scan.cut : q->before;
    report->at = q->at;
    travel_close(&a.reading.database);
    return status;
}

/* --- origins ------------------------------------------------------------------------ */

/* Later entries, such as lease grants, have the same revision but changed no key. */
static bool
note_origin(struct past_scan *scan, const struct entry *e, struct byte_reader *mutations)
{
    struct reading *g = container_of(scan, struct reading, scan);

    if (summarize(g, e, mutations, NULL).count > 0)
        add_transaction(g->report, e);
    return true;
}

static int
compare_transactions(const void *a, const void *b)
{
    const t4_transaction *const *x = a, *const *y = b;

    return i64_order(&(*x)->revision, &(*y)->revision);
}

/* Looks only at the listed keys, because the caller may not be allowed to read others. */
static t4_status
add_managers(struct reading *g, struct buffer *writes, int64_t *known_after)
{
    struct past_write *w = (void *)writes->data;
    const t4_report *r = g->report;
    size_t n = writes->len / sizeof *w, owner = r->n_transactions - 1, complete;
    t4_status status;

    qsort(w, n, sizeof *w, compare_writes); /* the limit on work cuts off the oldest */
    writes->len = 0;
    for (size_t i = 0, kept = 0; i < n; i++) {
        while (owner > 0 && r->transactions[owner]->revision > w[i].revision)
            owner--;
        if (r->transactions[owner]->revision != w[i].revision)
            continue;
        w[kept++] = (struct past_write){w[i].key, w[i].revision, owner};
        writes->len += sizeof *w;
    }
    status = travel_add_details(g->context, g->request, &g->database, writes, g->report,
                                &complete, g->error);
    if (complete < r->n_transactions)
        *known_after = r->transactions[complete]->revision;
    return status;
}

t4_status
travel_origins(const struct travel_context *c, const struct travel_request *q,
               t4_report *r, int64_t *known_after, struct error *error)
{
    struct reading g = {{.entry = note_origin}, c, q, r, .error = error};
    struct buffer writes = {0}, revisions = {0};
    t4_status status = T4_OK;

    for (size_t i = 0; i < r->n_kvs; i++)
        want_write(&writes, r->kvs[i]->key, r->kvs[i]->mod_revision, 0);
    for (size_t i = 0; i < r->n_changes; i++)
        want_write(&writes, r->changes[i]->key, r->changes[i]->revision, 0);
    for (size_t i = 0; i < r->n_conflicts; i++)
        want_write(&writes, r->conflicts[i]->key, r->conflicts[i]->revision, 0);
    for (size_t at = 0; at < writes.len; at += sizeof(struct past_write)) {
        const struct past_write *w = (const void *)(writes.data + at);

        if (w->revision > 0)
            buffer_append(&revisions, &w->revision, sizeof w->revision);
    }
    if (revisions.len > 0)
        status =
            scan(&g, q->op == TRAVEL_MERGE ? q->other : q->branch, &revisions, false);
    *known_after = g.scan.cut.revision;
    if (r->n_transactions > 1)
        qsort(r->transactions, r->n_transactions, sizeof *r->transactions,
              compare_transactions);
    if (status == T4_OK && q->with_managers && revisions.len > 0 && r->n_transactions > 0)
        status = add_managers(&g, &writes, known_after);
    travel_close(&g.database);
    buffer_free(&revisions);
    buffer_free(&writes);
    return status;
}

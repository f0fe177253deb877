/*
 * revisions.c - who changed what, and how much changed when.
 *
 * The caller may only read the request's range.  So keys outside it are neither listed nor
 * counted, and a transaction without a key in it does not appear.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/memory.h"
#include "travel/travel_int.h"

#define DEFAULT_LIMIT 100
#define SAMPLE_KEYS 3

/* An entry's changes within the range. */
struct summary {
    int64_t count, deleted;
    int64_t restored; /* by a restore of the whole database */
    struct t4_slice key[SAMPLE_KEYS];
};

static struct summary
summarize(const struct travel_request *q, const struct entry *e, struct byte_reader *r)
{
    struct summary s = {0};

    for (uint32_t i = 0; i < e->mutations; i++) {
        struct mutation m;

        if (!entry_next(r, &m)) {
            r->bad = true;
            break;
        }
        if (m.space != SPACE_KEYS || (q->skip_routine && m.lease != 0) ||
            (q->key.len > 0 && !range_contains(q->key, q->range_end, m.key)) ||
            (q->deleted_only && q->op == TRAVEL_REVISIONS &&
             !(m.flags & MUTATION_TOMBSTONE)) ||
            !selection_has(q->selection, m.key))
            continue;
        if (s.count < SAMPLE_KEYS)
            s.key[s.count] = m.key;
        s.count++;
        s.deleted += (m.flags & MUTATION_TOMBSTONE) != 0;
    }
    return s;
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

static int
compare_revisions(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

/* `revisions` is an array of int64_t in any order. */
static t4_status
scan(const struct travel_context *c, const char *name, struct past_scan *s,
     struct buffer *revisions, t4_report *report, struct error *error)
{
    struct past past = travel_past(c);
    struct past_database d;
    t4_status status = travel_open(c, name, &d, error);

    s->revisions = (const void *)revisions->data;
    s->n_revisions = revisions->len / sizeof *s->revisions;
    if (s->n_revisions > 1)
        qsort(revisions->data, s->n_revisions, sizeof *s->revisions, compare_revisions);
    if (status == T4_OK)
        status = past_scan(&past, &d, s, error);
    report->bytes_read += (int64_t)past.bytes_read;
    travel_close(&d);
    return status;
}

/* --- the list of transactions ------------------------------------------------------- */

struct listing {
    struct past_scan scan;
    struct travel_page page;
    /*
     * The interval's last matches, encoded, as a ring.  It holds one more than a page,
     * so the page notices that there are more.
     */
    struct buffer *ring;
    size_t capacity, first, end, bytes;
};

static void
drop_oldest(struct listing *l)
{
    struct buffer *b = &l->ring[l->first++ % l->capacity];

    l->bytes -= b->len;
    if (b->len > 256) /* otherwise long keys would end up in every slot */
        buffer_free(b);
    buffer_clear(b);
}

static bool
list_match(struct listing *l, const struct buffer *match)
{
    struct byte_reader r = reader_of(buffer_slice(match));
    t4_report *report = l->page.report;
    struct t4_slice *keys;
    t4_transaction *t;
    struct entry e;

    if (!entry_decode_head(&r, &e) ||
        !travel_fits(&l->page, report->n_transactions, match->len))
        return false;
    t = add_transaction(report, &e);
    t->count = (int64_t)reader_varint(&r);
    t->deleted = (int64_t)reader_varint(&r);
    t->restored = (int64_t)reader_varint(&r);
    t->keys = keys = owned_add(owned_of(report), SAMPLE_KEYS * sizeof *keys);
    while (reader_left(&r) > 0)
        keys[t->n_keys++] = owned_copy(owned_of(report), reader_counted(&r));
    return true;
}

static bool
list_ring(struct past_scan *scan)
{
    struct listing *l = container_of(scan, struct listing, scan);
    bool has_room = true;

    for (size_t i = l->end; has_room && i-- > l->first;)
        has_room = list_match(l, &l->ring[i % l->capacity]);
    while (l->first < l->end)
        drop_oldest(l);
    return has_room;
}

static void
remember(struct listing *l, struct entry head, const struct summary *s)
{
    struct buffer *b = &l->ring[l->end % l->capacity];

    while (l->end - l->first == l->capacity ||
           (l->end > l->first && l->bytes - l->ring[l->first % l->capacity].len >
                                     (size_t)travel_page_bytes(l->page.request)))
        drop_oldest(l);
    head.mutations = 0;
    entry_encode_head(b, &head);
    buffer_append_varint(b, (uint64_t)s->count);
    buffer_append_varint(b, (uint64_t)s->deleted);
    buffer_append_varint(b, (uint64_t)s->restored);
    for (int64_t i = 0; i < s->count && i < SAMPLE_KEYS; i++) {
        buffer_append_varint(b, s->key[i].len);
        buffer_append_slice(b, s->key[i]);
    }
    l->bytes += b->len;
    l->end++;
}

static bool
has_wanted_author(const struct travel_request *q, const struct entry *e)
{
    return (q->user.len == 0 || slice_equal(q->user, e->origin.user)) &&
           !(q->skip_routine && e->origin.via == VIA_SERVER);
}

static bool
consider(struct past_scan *scan, const struct entry *e, struct byte_reader *mutations)
{
    struct listing *l = container_of(scan, struct listing, scan);
    const struct travel_request *q = l->page.request;
    struct summary s;

    if (!has_wanted_author(q, e))
        return true;
    s = summarize(q, e, mutations);
    if (s.count > 0)
        remember(l, *e, &s);
    return !q->oldest_first || list_ring(scan);
}

/* It may have changed any key, so it is listed for every range. */
static bool
consider_restore(struct past_scan *scan, const struct entry *e, int64_t restored)
{
    struct listing *l = container_of(scan, struct listing, scan);

    if (has_wanted_author(l->page.request, e))
        remember(l, *e, &(struct summary){.restored = restored});
    return true;
}

t4_status
travel_revisions(const struct travel_context *c, const struct travel_request *request,
                 t4_report *report, struct error *error)
{
    struct travel_request q = *request;
    struct listing l = {.scan = {.after = q.before,
                                 .until = q.at,
                                 .oldest_first = q.oldest_first,
                                 .entry = consider,
                                 .interval_done = list_ring,
                                 .restore = consider_restore},
                        .page = {&q, report, c->budget, 0}};
    struct buffer revisions = {0};
    t4_moment *next = q.oldest_first ? &report->before : &report->at;
    t4_status status;

    if (q.limit == 0)
        q.limit = q.n_revisions > 0 ? (int64_t)q.n_revisions : DEFAULT_LIMIT;
    if (q.limit > TRAVEL_LIST_MAX)
        q.limit = TRAVEL_LIST_MAX;
    l.capacity = (size_t)q.limit + 1;
    l.ring = mem_zalloc(l.capacity * sizeof *l.ring);
    buffer_append(&revisions, q.revisions, q.n_revisions * sizeof *q.revisions);
    status = scan(c, q.branch, &l.scan, &revisions, report, error);

    /* The report's moments are the bounds for the next page. */
    report->before = q.before;
    report->at = q.at;
    report->count = (int64_t)report->n_transactions;
    if (report->more)
        l.scan.cut.revision =
            report->transactions[report->count - 1]->revision - !q.oldest_first;
    report->more = l.scan.cut.revision > 0;
    if (report->more)
        *next = (t4_moment){.revision = l.scan.cut.revision};
    for (size_t i = 0; i < l.capacity; i++)
        buffer_free(&l.ring[i]);
    mem_free(l.ring);
    buffer_free(&revisions);
    return status;
}

/* --- activity and origins ----------------------------------------------------------- */

struct tally {
    struct past_scan scan;
    const struct travel_request *request;
    t4_report *report;
    int64_t *buckets;
};

static bool
count_entry(struct past_scan *scan, const struct entry *e, struct byte_reader *mutations)
{
    struct tally *t = container_of(scan, struct tally, scan);
    int64_t count = summarize(t->request, e, mutations).count;
    int64_t offset = (int64_t)e->time_ms - scan->after.time_ms - 1;

    t->buckets[offset * t->request->buckets /
               (scan->until.time_ms - scan->after.time_ms)] += count;
    t->report->count += count;
    return true;
}

t4_status
travel_activity(const struct travel_context *c, const struct travel_request *q,
                t4_report *report, struct error *error)
{
    struct tally t = {
        {.after = q->before, .until = q->at, .entry = count_entry}, q, report, NULL};
    t4_status status;

    if (q->before.time_ms == 0 || q->at.time_ms <= q->before.time_ms ||
        q->at.time_ms > INT64_MAX / TRAVEL_LIST_MAX)
        return error_set(error, T4_E_INVALID,
                         "activity needs a start time and a later end time");
    if (q->buckets < 1 || q->buckets > TRAVEL_LIST_MAX)
        return error_set(error, T4_E_INVALID, "the number of buckets must be 1 to %d",
                         TRAVEL_LIST_MAX);
    report->n_buckets = (size_t)q->buckets;
    report->buckets = t.buckets =
        owned_add(owned_of(report), report->n_buckets * sizeof *t.buckets);
    status = scan(c, q->branch, &t.scan, &(struct buffer){0}, report, error);
    report->more = t.scan.cut.revision > 0;
    report->before = report->more ? t.scan.cut : q->before;
    report->at = q->at;
    return status;
}

/* Later entries, such as lease grants, have the same revision but changed no key. */
static bool
note_origin(struct past_scan *scan, const struct entry *e, struct byte_reader *mutations)
{
    struct tally *t = container_of(scan, struct tally, scan);

    if (summarize(t->request, e, mutations).count > 0)
        add_transaction(t->report, e);
    return true;
}

static void
want(struct buffer *revisions, int64_t revision)
{
    if (revision > 0)
        buffer_append(revisions, &revision, sizeof revision);
}

static int
compare_transactions(const void *a, const void *b)
{
    const t4_transaction *const *x = a, *const *y = b;

    return compare_revisions(&(*x)->revision, &(*y)->revision);
}

t4_status
travel_origins(const struct travel_context *c, const struct travel_request *q,
               t4_report *r, struct error *error)
{
    struct tally t = {{.entry = note_origin}, q, r, NULL};
    struct buffer revisions = {0};
    t4_status status = T4_OK;

    for (size_t i = 0; i < r->n_kvs; i++)
        want(&revisions, r->kvs[i]->mod_revision);
    for (size_t i = 0; i < r->n_changes; i++)
        want(&revisions, r->changes[i]->revision);
    for (size_t i = 0; i < r->n_conflicts; i++)
        want(&revisions, r->conflicts[i]->revision);
    if (revisions.len > 0)
        status = scan(c, q->op == TRAVEL_MERGE ? q->other : q->branch, &t.scan,
                      &revisions, r, error);
    if (r->n_transactions > 1)
        qsort(r->transactions, r->n_transactions, sizeof *r->transactions,
              compare_transactions);
    buffer_free(&revisions);
    return status;
}

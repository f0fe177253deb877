/*
 * pages.c - reads ahead for a client that pages through a list of the past.
 *
 * The log can only be read forward from a checkpoint, so a small page may cost as much as the
 * whole list.  When a client asks for its second page, we read a batch that is as large as the
 * log that the first page had to read.  That about doubles the cost of this one page, and the
 * next ones are copied from the batch.
 *
 * A batch only saves work.  If memory is short or anything fails, the page is read by itself.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/env/timer.h"
#include "base/memory.h"
#include "base/units.h"
#include "travel/routine.h"

#define LISTS_MAX 8u
#define IDLE_NS (15 * SECOND)
#define MEMORY_PART 16u   /* of work_memory, for the items of one batch */
#define PAGES_AT_LEAST 4u /* in a batch that is worth keeping */

/* A list that a client is paging through. */
struct list {
    struct list *next;
    struct usage_account *account; /* a reference */
    struct buffer question;        /* the request, without the page's position and size */
    uint64_t used_ns;

    /* Of the last page that was read by itself. */
    struct buffer key;
    int64_t revision;
    uint64_t cost; /* the bytes that it read; 0: do not read ahead */
    bool
        is_too_sparse; /* a batch has not filled a page, so more would only double the work */

    t4_report *batch;               /* may be NULL */
    struct buffer history;          /* from which the batch was read */
    struct routine_groups *routine; /* with skip_routine, or NULL */
    struct usage_holding memory;
    size_t n;              /* items */
    bool reaches_end;      /* of the list */
    int64_t origins_after; /* it has the origins of later revisions */
};

struct travel_pages {
    struct timer expiry;
    struct mutex lock;
    struct list *lists; /* [lock] the last used first; a request takes its own out */
};

/* --- the lists of a database -------------------------------------------------------- */

static void
drop_batch(struct list *l)
{
    owned_free(l->batch);
    l->batch = NULL;
    if (l->routine != nullptr)
        buffer_free(&l->routine->notes);
    mem_free(l->routine);
    l->routine = nullptr;
    usage_hold(&l->memory, NULL, USAGE_WORK_MEMORY, 0);
}

/* Also frees those that follow it. */
static void
free_lists(struct list *l)
{
    for (struct list *next; l != NULL; l = next) {
        next = l->next;
        drop_batch(l);
        usage_account_unref(l->account);
        buffer_free(&l->question);
        buffer_free(&l->key);
        buffer_free(&l->history);
        mem_free(l);
    }
}

/* Adds `used`, unless it is NULL, and frees the lists that are idle or too many. */
static void
put_back(struct travel_pages *p, struct list *used)
{
    uint64_t now = timer_now_ns();
    struct list **link = &p->lists, *old;

    mutex_lock(&p->lock);
    if (used != NULL) {
        used->used_ns = now;
        used->next = p->lists;
        p->lists = used;
    }
    for (unsigned n = 0;
         n < LISTS_MAX && *link != NULL && now < (*link)->used_ns + IDLE_NS; n++) {
        timer_set(&p->expiry, (*link)->used_ns + IDLE_NS - now);
        link = &(*link)->next;
    }
    old = *link;
    *link = NULL;
    mutex_unlock(&p->lock);
    free_lists(old);
}

static void
expire(struct timer *t)
{
    put_back(container_of(t, struct travel_pages, expiry), NULL);
}

struct travel_pages *
travel_pages_new(void)
{
    struct travel_pages *p = mem_zalloc(sizeof *p);

    mutex_init(&p->lock);
    timer_init(&p->expiry, expire);
    return p;
}

void
travel_pages_free(struct travel_pages *p)
{
    if (p == NULL)
        return;
    timer_destroy(&p->expiry);
    free_lists(p->lists);
    mutex_destroy(&p->lock);
    mem_free(p);
}

/* --- requests ----------------------------------------------------------------------- */

static bool
goes_by_key(const struct travel_request *q)
{
    return q->op == TRAVEL_READ || q->op == TRAVEL_DIFF;
}

static bool
ascends(const struct travel_request *q)
{
    return q->op == TRAVEL_REVISIONS && q->oldest_first;
}

/* Where the page begins, unless the list goes by key.  0: it is the first page. */
static int64_t
position_of(const struct travel_request *q)
{
    return ascends(q) ? q->before.revision : q->at.revision;
}

static bool
can_be_batched(const struct travel_context *c, const struct travel_request *q)
{
    if (c->pages == NULL || c->outside != NULL || q->count_only)
        return false;
    if (q->op == TRAVEL_HISTORY)
        return q->needs_no_time && q->range_end.len == 0;
    if (q->op == TRAVEL_REVISIONS)
        return q->n_revisions == 0 && !q->with_origins;
    return goes_by_key(q) && (q->key.len == 0 || q->range_end.len > 0);
}

/* Takes the caller's list for this request out of c->pages, or makes a new one. */
static struct list *
take_list(const struct travel_context *c, struct travel_request q)
{
    struct list **link = &c->pages->lists, *l;
    struct buffer question = {0};

    if (goes_by_key(&q) && q.key.len == 0)
        q.range_end = slice_of("", 1);
    if (goes_by_key(&q))
        q.key.len = 0;
    else
        *(ascends(&q) ? &q.before : &q.at) = (t4_moment){0};
    q.at_mark = q.before_mark = NULL;
    q.limit = q.max_bytes = 0;
    buffer_append_u8(&question, (uint8_t)q.op);
    buffer_append_counted(&question, c->origin.user);
    travel_request_encode(&question, &q);

    mutex_lock(&c->pages->lock);
    while ((l = *link) != NULL &&
           (l->account != travel_account(c) ||
            !slice_equal(buffer_slice(&l->question), buffer_slice(&question))))
        link = &l->next;
    if (l != NULL)
        *link = l->next;
    mutex_unlock(&c->pages->lock);
    if (l == NULL) {
        l = mem_zalloc(sizeof *l);
        l->account = usage_account_ref(travel_account(c));
    }
    buffer_free(&l->question);
    l->question = question;
    l->next = NULL;
    return l;
}

/* A client that only repeats its first page needs no batch. */
static bool
has_advanced(const struct list *l, const struct travel_request *q)
{
    if (goes_by_key(q))
        return slice_compare(q->key, buffer_slice(&l->key)) > 0;
    return ascends(q) ? position_of(q) > l->revision
                      : l->revision == 0 || position_of(q) < l->revision;
}

/* Appends all that decides what a revision of that database means, and whether it is kept. */
static bool
describe_history(const struct travel_context *c, const char *name, struct buffer *out)
{
    struct past_database d = {0};
    struct error ignored = {0};
    t4_status status = travel_open_store(c, name, &d.store, &ignored);

    if (status == T4_OK) {
        d.log = objectlog_new(&(struct objectlog_options){
            .env = c->env, .store = d.store, .timeout_ns = c->timeout_ns});
        status = objectlog_refresh_manifest(d.log, &ignored);
    }
    if (status ==
        T4_E_CORRUPT) { /* a built-in store has no manifest until its first upload */
        travel_close(&d);
        status = travel_open(c, name, &d, &ignored);
    }
    if (status == T4_OK) {
        const struct manifest_object *m = objectlog_manifest(d.log);
        const uint64_t facts[] = {object_folder(d.store).id,
                                  m->lineage,
                                  m->generation,
                                  m->term,
                                  m->forgetting.index,
                                  m->archive.last_index,
                                  c->floor != NULL ? (uint64_t)c->floor->revision : 0};

        buffer_append(out, facts, sizeof facts);
    }
    travel_close(&d);
    return status == T4_OK;
}

/* --- the items of a batch ----------------------------------------------------------- */

static size_t
count_items(const struct travel_request *q, const t4_report *r)
{
    return q->op == TRAVEL_READ        ? r->n_kvs
           : q->op == TRAVEL_REVISIONS ? r->n_transactions
                                       : r->n_changes;
}

static int64_t
revision_of(const struct travel_request *q, const t4_report *r, size_t i)
{
    return q->op == TRAVEL_READ        ? r->kvs[i]->mod_revision
           : q->op == TRAVEL_REVISIONS ? r->transactions[i]->revision
                                       : r->changes[i]->revision;
}

static size_t
kv_bytes(const t4_kv *kv)
{
    return kv != NULL ? kv->key.len + kv->value.len : 0;
}

static size_t
change_bytes(const t4_difference *d)
{
    return d->key.len + kv_bytes(d->before) + kv_bytes(d->after);
}

static size_t
transaction_bytes(const t4_transaction *t)
{
    size_t bytes = t->user.len + t->request_id.len + t->name.len + t->manager.len;

    for (size_t k = 0; k < t->n_keys; k++)
        bytes += t->keys[k].len;
    for (size_t k = 0; k < t->n_changes; k++)
        bytes += change_bytes(t->changes[k]);
    return bytes;
}

static size_t
item_bytes(const struct travel_request *q, const t4_report *r, size_t i)
{
    return q->op == TRAVEL_READ        ? kv_bytes(r->kvs[i])
           : q->op == TRAVEL_REVISIONS ? transaction_bytes(r->transactions[i])
                                       : change_bytes(r->changes[i]);
}

static uint64_t
report_bytes(const struct travel_request *q, const t4_report *r)
{
    uint64_t bytes = 0;

    for (size_t i = 0; i < count_items(q, r); i++)
        bytes += TRAVEL_ITEM_BYTES + item_bytes(q, r, i);
    return bytes;
}

static bool
is_before_page(const struct travel_request *q, const t4_report *r, size_t i)
{
    if (goes_by_key(q))
        return slice_compare(q->op == TRAVEL_READ ? r->kvs[i]->key : r->changes[i]->key,
                             q->key) < 0;
    return ascends(q) ? revision_of(q, r, i) <= position_of(q)
                      : revision_of(q, r, i) > position_of(q);
}

/* A batch knows the routine changes between two items only as a whole. */
static bool
follows_item(const struct travel_request *q, const t4_report *r, size_t i)
{
    struct t4_slice key = q->key;

    if (q->op == TRAVEL_REVISIONS)
        return position_of(q) == revision_of(q, r, i) - !ascends(q);
    return q->op != TRAVEL_DIFF ||
           (key.data[--key.len] == 0 && slice_equal(key, r->changes[i]->key));
}

/* True unless the page would need items that follow the batch. */
static bool
has_page(const struct list *l, const struct travel_request *q, size_t first)
{
    t4_report trial = {0};
    struct travel_page page = {.request = q, .report = &trial};

    for (size_t i = first; i < l->n; i++)
        if (!travel_fits(&page, i - first, item_bytes(q, l->batch, i)))
            return true;
    return l->reaches_end && first < l->n;
}

/* --- reading a batch ---------------------------------------------------------------- */

static t4_status
read_items(struct travel_context c, const struct travel_request *q, travel_fn *read,
           struct list *l)
{
    struct past_floor floor = {.revision = c.floor != NULL ? c.floor->revision : 0};
    struct error ignored = {0};
    t4_status status;

    /* A list in the order of time must not run far into history that the client may not want. */
    c.scan_bytes = goes_by_key(q) ? 0 : l->cost;
    c.floor = c.floor != NULL ? &floor : NULL;
    c.routine = l->routine = q->skip_routine ? mem_zalloc(sizeof *l->routine) : nullptr;
    c.limit = &(const struct usage_refusal *){0};
    status = read(&c, q, l->batch, &ignored);
    l->n = count_items(q, l->batch);
    /* The last page must say what the floor hides. */
    l->reaches_end = !l->batch->more && !floor.was_hit;
    l->origins_after = 0;
    if (status == T4_OK && q->with_origins)
        status = travel_origins(&c, q, l->batch, &l->origins_after, &ignored);
    while (q->op == TRAVEL_HISTORY && l->n > 0 &&
           revision_of(q, l->batch, l->n - 1) <= l->origins_after) {
        l->n--;
        l->reaches_end = false;
    }
    return status;
}

static bool
read_batch(const struct travel_context *c, struct travel_request q, travel_fn *read,
           struct list *l, t4_report *report)
{
    uint64_t capacity = usage_capacity(l->account, USAGE_WORK_MEMORY);
    uint64_t bytes = l->cost < TRAVEL_PAGE_MAX ? l->cost : TRAVEL_PAGE_MAX;
    bool is_good;

    drop_batch(l);
    if (bytes > capacity / MEMORY_PART)
        bytes = capacity / MEMORY_PART;
    /* Origins or details take as much again.  Half of the pool stays free for other requests. */
    if (!usage_has_room(l->account, USAGE_WORK_MEMORY, 2 * bytes + capacity / 2))
        return false;
    usage_hold(&l->memory, l->account, USAGE_WORK_MEMORY, 2 * bytes);
    q.is_batch = true;
    q.max_bytes = (int64_t)bytes;
    q.limit = q.max_bytes / TRAVEL_ITEM_BYTES + 1;
    l->batch = travel_report_new();
    is_good = read_items(*c, &q, read, l) == T4_OK && l->batch->n_warnings == 0;
    report->bytes_read += l->batch->bytes_read;
    if (ascends(&q)) /* the next one must read all this again, to find its start */
        l->cost = (uint64_t)l->batch->bytes_read;
    /* Transactions for whose details there was no room are still in memory. */
    if (q.op == TRAVEL_REVISIONS && (q.with_changes || q.with_managers))
        return is_good;
    bytes = report_bytes(&q, l->batch) + (q.skip_routine ? l->routine->notes.len : 0);
    for (size_t i = 0; q.with_origins && i < l->batch->n_transactions; i++)
        bytes += TRAVEL_ITEM_BYTES + transaction_bytes(l->batch->transactions[i]);
    usage_hold(&l->memory, l->account, USAGE_WORK_MEMORY, bytes);
    return is_good;
}

/* --- copying a page ----------------------------------------------------------------- */

static void
copy_transaction(t4_report *report, const t4_transaction *from)
{
    struct owned *memory = owned_of(report);
    t4_transaction *t = travel_add_transaction(report);
    struct t4_slice *keys = owned_add(memory, TRAVEL_SAMPLE_KEYS * sizeof *keys);

    *t = *from;
    t->user = owned_copy(memory, from->user);
    t->request_id = owned_copy(memory, from->request_id);
    t->name = owned_copy(memory, from->name);
    t->manager = owned_copy(memory, from->manager);
    t->keys = keys;
    for (size_t k = 0; k < from->n_keys; k++)
        keys[k] = owned_copy(memory, from->keys[k]);
    t->n_changes = 0;
    t->changes = NULL;
    for (size_t k = 0; k < from->n_changes; k++)
        *travel_add_transaction_change(report, t) =
            travel_copy_difference(memory, from->changes[k]);
}

/* False: the page is full. */
static bool
copy_item(struct travel_page *page, const t4_report *batch, size_t i)
{
    const struct travel_request *q = page->request;
    t4_report *r = page->report;

    if (q->op == TRAVEL_DIFF)
        return travel_note_change(page, batch->changes[i]);
    if (q->op == TRAVEL_HISTORY)
        return travel_list(page, batch->changes[i], false);
    if (!travel_fits(page, count_items(q, r), item_bytes(q, batch, i)))
        return false;
    if (q->op == TRAVEL_READ)
        *travel_add_kv(r) = travel_copy_kv(owned_of(r), batch->kvs[i], false);
    else
        copy_transaction(r, batch->transactions[i]);
    return true;
}

static int
compare_origin(const void *revision, const void *transaction)
{
    return i64_order(revision, &(*(const t4_transaction *const *)transaction)->revision);
}

/* False: the batch may lack some of them. */
static bool
copy_origins(const struct list *l, const struct travel_request *q, t4_report *report)
{
    size_t n = count_items(q, report);
    int64_t *revision = mem_alloc(n * sizeof *revision);
    bool has_all = true;

    for (size_t i = 0; i < n; i++) {
        revision[i] = revision_of(q, report, i);
        has_all &= revision[i] == 0 || revision[i] > l->origins_after;
    }
    qsort(revision, n, sizeof *revision, i64_order);
    for (size_t i = 0; has_all && l->batch->n_transactions > 0 && i < n; i++) {
        const t4_transaction **t =
            bsearch(&revision[i], l->batch->transactions, l->batch->n_transactions,
                    sizeof *t, compare_origin);

        if (t != NULL && (i == 0 || revision[i] != revision[i - 1]))
            copy_transaction(report, *t);
    }
    mem_free(revision);
    return has_all;
}

static void
copy_page(const struct travel_context *c, const struct travel_request *q,
          const struct list *l, size_t first, t4_report *report)
{
    struct travel_page page = {q, report, c->budget, 0};
    size_t i = first;

    while (i < l->n && copy_item(&page, l->batch, i))
        i++;
    if (q->skip_routine)
        routine_report(l->routine, first, i - first, report);
    report->count = (int64_t)count_items(q, report);
    report->before = goes_by_key(q) ? l->batch->before : q->before;
    report->at = goes_by_key(q) ? l->batch->at : q->at;
    if (q->op == TRAVEL_REVISIONS && report->more) /* as in travel_revisions() */
        *(ascends(q) ? &report->before : &report->at) =
            (t4_moment){.revision = revision_of(q, l->batch, i - 1) - !ascends(q)};
}

/* --- for a request ------------------------------------------------------------------ */

/* Returns where the page begins in l->batch, or SIZE_MAX if there is no batch that has it. */
static size_t
find_or_read(const struct travel_context *c, const struct travel_request *q,
             travel_fn *read, struct list *l, t4_report *report)
{
    struct buffer history = {0};
    size_t first =
        l->batch != NULL ? partition_point(i, l->n, is_before_page(q, l->batch, i)) : 0;
    bool is_same;

    if (!describe_history(c, q->branch, &history) ||
        (q->op == TRAVEL_DIFF &&
         (travel_has_name(q->other) || travel_has_name(q->branch)) &&
         !describe_history(c, q->other, &history)))
        history.len = 0;
    is_same = slice_equal(buffer_slice(&history), buffer_slice(&l->history));
    buffer_free(&l->history);
    l->history = history;
    if (history.len == 0)
        return SIZE_MAX;
    l->reaches_end &= !ascends(q); /* that list may have grown since */
    /* A page without an item before it may begin earlier than the batch. */
    if (is_same && first > 0 && has_page(l, q, first) &&
        (!q->skip_routine || follows_item(q, l->batch, first - 1)))
        return first;
    return read_batch(c, *q, read, l, report) && has_page(l, q, 0) ? 0 : SIZE_MAX;
}

bool
travel_take_page(const struct travel_context *c, struct travel_request *q,
                 travel_fn *read, t4_report *report)
{
    struct travel_request page = *q;
    size_t first = SIZE_MAX;
    struct list *l;

    if (!can_be_batched(c, q) || position_of(q) == 0 ||
        (q->op == TRAVEL_DIFF && q->before.revision == 0))
        return false;
    if (q->op == TRAVEL_REVISIONS)
        page.limit = travel_revisions_limit(q);
    l = take_list(c, page);
    if (l->cost > 0 && has_advanced(l, q) && !l->is_too_sparse) {
        first = find_or_read(c, &page, read, l, report);
        l->is_too_sparse = first == SIZE_MAX && l->batch != NULL;
    }
    if (first != SIZE_MAX) {
        copy_page(c, &page, l, first, report);
        if (q->with_origins && copy_origins(l, q, report))
            q->with_origins = false;
    }
    if (l->is_too_sparse)
        drop_batch(l);
    if (l->is_too_sparse || (first != SIZE_MAX && report->more))
        put_back(c->pages, l);
    else
        free_lists(l);
    return first != SIZE_MAX;
}

void
travel_note_page(const struct travel_context *c, const struct travel_request *q,
                 const t4_report *report)
{
    struct travel_request next = *q;
    struct list *l;

    if (!can_be_batched(c, q) || !report->more ||
        (uint64_t)report->bytes_read < PAGES_AT_LEAST * report_bytes(q, report))
        return;
    if (goes_by_key(q)) { /* later pages name the revisions that this one has found */
        next.at = (t4_moment){.revision = report->at.revision};
        next.before = (t4_moment){.revision = report->before.revision};
    }
    l = take_list(c, next);
    drop_batch(l);
    l->cost = (uint64_t)report->bytes_read;
    l->revision = position_of(q);
    buffer_assign(&l->key, q->key);
    put_back(c->pages, l);
}

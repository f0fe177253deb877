/*
 * details.c - adds the old values, and the program that wrote, to listed transactions.
 *
 * The log has only new values.  So both sides of each write are looked up in views, one for
 * each checkpoint interval that has a listed transaction.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/details.h"

#include "base/memory.h"

/* What we found out about one transaction. */
struct detail {
    t4_difference *change[TRAVEL_SAMPLE_KEYS]; /* each is the root of its memory */
    size_t bytes;
};

struct search {
    const struct formats *formats;
    const struct travel_request *request;
    t4_report *report;
    struct detail *details; /* NULL: no values are wanted */
    size_t n;               /* transactions that still fit into the page */
    size_t bytes;           /* of their details */
};

struct t4_change
travel_change(const t4_difference *d)
{
    const t4_kv *old = d->before;
    struct t4_change change = {.event = T4_ON_DELETE, .cause = "client", .key = d->key};

    if (d->after != NULL) {
        if (old != NULL && old->create_revision != d->after->create_revision)
            old = NULL;
        change.event = old != NULL ? T4_ON_UPDATE : T4_ON_CREATE;
        change.value = d->after->value;
        change.lease = d->after->lease;
    }
    if (old != NULL)
        change.old = travel_row(old);
    return change;
}

bool
travel_is_by_client(const char *via, struct t4_slice name)
{
    if (name.len > 0)
        return travel_is_mirrored(via, name);
    return via[0] == '\0' || strcmp(via, origin_via_name(VIA_API)) == 0 ||
           strcmp(via, origin_via_name(VIA_LIBRARY)) == 0;
}

static bool
may_have_manager(const struct search *s, const t4_transaction *t)
{
    return s->request->with_managers && travel_is_by_client(t->via, t->name);
}

static void
note_manager(const struct search *s, t4_transaction *t, const t4_difference *d)
{
    struct t4_change change = travel_change(d);
    struct t4_write write;

    if (t->manager.len == 0 && may_have_manager(s, t) &&
        formats_examine(s->formats, &change, T4_WRITE_TOOL, &write) && write.flags != 0)
        t->manager = owned_copy(owned_of(s->report), slice_str(write.tool));
}

t4_difference
travel_copy_difference(struct owned *memory, const t4_difference *d)
{
    t4_difference copy = {.key = owned_copy(memory, d->key), .revision = d->revision};
    t4_kv *kv = owned_add(memory, 2 * sizeof *kv);

    if (d->before != NULL) {
        kv[0] = travel_copy_kv(memory, d->before, false);
        copy.before = &kv[0];
    }
    if (d->after != NULL) {
        kv[1] = travel_copy_kv(memory, d->after, false);
        copy.after = &kv[1];
    }
    return copy;
}

static void
drop_last(struct search *s)
{
    struct detail *last = &s->details[--s->n];

    for (size_t i = 0; i < TRAVEL_SAMPLE_KEYS; i++)
        owned_free(last->change[i]);
    s->bytes -= last->bytes;
}

/* Values arrive in the order of the keys, so earlier transactions push later ones out. */
static void
note_values(struct search *s, size_t owner, const t4_difference *d)
{
    const t4_transaction *t = s->report->transactions[owner];
    size_t bytes = 4 * d->key.len + (d->before != NULL ? d->before->value.len : 0) +
                   (d->after != NULL ? d->after->value.len : 0);
    t4_difference *copy = owned_new(sizeof *copy, NULL);
    size_t i = 0;

    while (!slice_equal(t->keys[i], d->key))
        i++;
    *copy = travel_copy_difference(owned_of(copy), d);
    s->details[owner].change[i] = copy;
    s->details[owner].bytes += bytes;
    s->bytes += bytes;
    while (s->n > 1 && s->bytes > (size_t)travel_page_bytes(s->request))
        drop_last(s);
}

static void
note_write(void *arg, const struct past_write *w, const t4_difference *d)
{
    struct search *s = arg;

    if (w->owner >= s->n)
        return;
    note_manager(s, (t4_transaction *)s->report->transactions[w->owner], d);
    if (s->details != NULL)
        note_values(s, w->owner, d);
}

/* Leaves out the writes about which nothing would be reported.  Returns the number left. */
static size_t
keep_wanted(const struct search *s, struct past_write *writes, size_t n)
{
    struct t4_name name;
    size_t kept = 0;

    for (size_t i = 0; i < n; i++)
        if (s->details != NULL ||
            (may_have_manager(s, s->report->transactions[writes[i].owner]) &&
             formats_name(s->formats, writes[i].key, slice_str(""), &name) != NULL))
            writes[kept++] = writes[i];
    return kept;
}

/* Moves the values into the report.  Returns the number of transactions that fit. */
static size_t
list_values(const struct travel_context *c, const struct search *s, size_t n)
{
    struct travel_page page = {s->request, s->report, c->budget, 0};

    for (size_t i = 0; i < n; i++) {
        t4_transaction *t = (t4_transaction *)s->report->transactions[i];
        const struct detail *detail = &s->details[i];

        if (!travel_fits(&page, i,
                         detail->bytes + t->user.len + t->request_id.len + t->name.len))
            return i;
        for (size_t k = 0; k < TRAVEL_SAMPLE_KEYS; k++)
            if (detail->change[k] != NULL)
                *travel_add_transaction_change(s->report, t) =
                    travel_copy_difference(owned_of(s->report), detail->change[k]);
    }
    return n;
}

t4_status
travel_add_details(const struct travel_context *c, const struct travel_request *q,
                   const struct past_database *d, struct buffer *writes,
                   t4_report *report, size_t *complete, struct error *error)
{
    struct search s = {c->node_options->formats, q, report, .n = report->n_transactions};
    struct past_write *w = (void *)writes->data;
    struct past past = travel_past(c);
    struct past_view *view = NULL;
    uint64_t began = c->env->boot_ns(c->env->state);
    t4_status status = T4_OK;
    size_t n, done = 0;

    if (q->with_changes)
        s.details = mem_zalloc((s.n + 1) * sizeof *s.details);
    n = keep_wanted(&s, w, writes->len / sizeof *w);
    *complete = s.n;
    while (status == T4_OK && done < n && w[done].owner < s.n) {
        size_t batch = n - done;

        if (done > 0 && past_is_spent(&past, began)) {
            *complete = w[done].owner;
            break;
        }
        status =
            past_find_writes(&past, d, w + done, &batch, &view, note_write, &s, error);
        done += batch;
    }
    past_close(view);
    report->bytes_read += (int64_t)past.bytes_read;
    if (s.details != NULL && status == T4_OK)
        *complete = list_values(c, &s, *complete < s.n ? *complete : s.n);
    while (s.details != NULL && s.n > 0)
        drop_last(&s);
    mem_free(s.details);
    return status;
}

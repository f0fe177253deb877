/*
 * stored.c - corrects a plan's report, so that it lists what the triggers have made of it.
 *
 * The node shows us the final writes of each transaction, and those of a dry run in the same
 * way.  We keep the ones that differ from the plan, and add them up after the last transaction.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/memory.h"
#include "node/triggers.h"
#include "travel/plan_int.h"

struct stored_write {
    t4_kv before, after;
    size_t number; /* in the order of the log */
};

static struct stored_write *
stored_writes(const struct plan *p, size_t *n)
{
    *n = p->triggers.writes.len / sizeof(struct stored_write);
    return (struct stored_write *)(void *)p->triggers.writes.data;
}

/* --- observing ---------------------------------------------------------------------- */

static t4_kv
kv_of(const struct key_value *kv)
{
    return (t4_kv){.key = kv->key,
                   .value = kv->value,
                   .create_revision = kv->create_revision,
                   .mod_revision = kv->mod_revision,
                   .version = kv->version,
                   .lease = kv->lease};
}

static bool
is_as_planned(const struct item *item, const t4_kv *stored)
{
    t4_kv planned = item->wanted;

    planned.lease = item->lease;
    return item->is_written && !item->is_observed && past_same(&planned, stored);
}

static void
observe(void *plan, const struct key_value *before, const struct key_value *after)
{
    struct plan *p = plan;
    struct item *item = plan_find(p, after->key);
    struct stored_write w = {kv_of(before), kv_of(after), 0};

    if (item != NULL && is_as_planned(item, &w.after))
        return;
    p->triggers.is_cut |= p->triggers.write_bytes > p->max_bytes;
    if (p->triggers.is_cut)
        return;
    p->triggers.write_bytes +=
        sizeof w + 2 * w.after.key.len + w.before.value.len + w.after.value.len;
    if (item != NULL)
        item->is_observed = true;
    stored_writes(p, &w.number);
    w.before = travel_copy_kv(p->memory, &w.before, false);
    w.after = travel_copy_kv(p->memory, &w.after, false);
    buffer_append(&p->triggers.writes, &w, sizeof w);
    plan_hold(p, 2);
}

void
stored_forget(struct plan *p)
{
    size_t n;
    struct item *item = items(p, &n);

    for (size_t i = 0; i < n; i++)
        item[i].is_observed = false;
    buffer_clear(&p->triggers.writes);
    p->triggers.write_bytes = 0;
    p->triggers.is_cut = false;
}

void
stored_observe(struct plan *p, struct evaluation *e)
{
    if (p->triggers.may_fire && !p->triggers.is_unseen)
        node_evaluated_observe(e, observe, p);
}

/* --- listing ------------------------------------------------------------------------ */

static int
compare_writes(const void *left, const void *right)
{
    const struct stored_write *a = left, *b = right;
    int order = slice_compare(a->after.key, b->after.key);

    return order != 0 ? order : (a->number > b->number) - (a->number < b->number);
}

/* Leaves one write for each key, from its first old value to its last new one. */
static size_t
add_up(struct stored_write *w, size_t n)
{
    size_t last = 0;

    qsort(w, n, sizeof *w, compare_writes);
    for (size_t i = 1; i < n; i++)
        if (slice_equal(w[i].after.key, w[last].after.key))
            w[last].after = w[i].after;
        else
            w[++last] = w[i];
    return last + 1;
}

static bool
has_wanted_value(const struct item *item, const t4_kv *stored)
{
    return (item->wanted.version > 0) == (stored->version > 0) &&
           slice_equal(item->wanted.value, stored->value);
}

static int
compare_with_listed(const void *key, const void *listed)
{
    return slice_order(key, &(*(const t4_difference *const *)listed)->key);
}

/* True if an earlier step has written the key too.  The list then gets its new value. */
static bool
continues_write(const struct plan *p, const struct stored_write *w)
{
    const t4_report *earlier = &p->step->earlier;
    struct owned *memory = owned_of(p->report);
    t4_difference **listed =
        earlier->n_changes > 0
            ? bsearch(&w->after.key, p->report->changes, earlier->n_changes,
                      sizeof *listed, compare_with_listed)
            : NULL;
    t4_kv *after;

    if (listed == NULL)
        return earlier->revision > 0 &&
               w->before.mod_revision > p->context->progress->began;
    after = owned_add(memory, sizeof *after);
    *after = travel_copy_kv(memory, &w->after, p->request->keys_only);
    (*listed)->after = past_existing(after);
    return true;
}

/* `listed` is what the report had for the key, or NULL. */
static void
list_write(struct plan *p, struct travel_page *page, const struct stored_write *w,
           const t4_difference *listed)
{
    struct item *item = plan_find(p, w->after.key);
    bool is_planned = item != NULL && item->is_counted;
    t4_difference d = {.key = w->after.key,
                       .before = past_existing(&w->before),
                       .after = past_existing(&w->after)};

    /* An earlier transaction may have stored the planned value. */
    if (is_planned && item->is_new)
        d.before = NULL;
    else if (listed != NULL)
        d.before = listed->before;
    if (is_planned)
        plan_uncount(p, item);
    if (item != NULL && item->is_left_out)
        item->is_missed = item->differs && !has_wanted_value(item, &w->after);
    if (item == NULL && plan_is_one_of_many(p) && continues_write(p, w))
        return;
    if (is_planned ? d.before == NULL && d.after == NULL
                   : past_same(&w->before, &w->after))
        return;
    /* Triggers have their own rights. */
    if (item == NULL && !travel_may_read(p->context, d.key, slice_of("", 0)))
        return;
    travel_note_change(page, &d);
    plan_add_to_tally(plan_tally(p, d.after != NULL ? d.after : d.before),
                      d.before == NULL, d.after == NULL);
}

void
stored_list(struct plan *p)
{
    t4_report *r = p->report;
    struct travel_page page = {p->request, r, p->context->budget,
                               p->step != NULL ? p->step->earlier_bytes.changes : 0};
    size_t first = p->step != NULL ? p->step->earlier.n_changes : 0;
    size_t n, n_planned = r->n_changes - first, k = 0;
    struct stored_write *w = stored_writes(p, &n);
    const t4_difference **planned;

    if (p->triggers.is_cut)
        travel_warn_once(
            r, "triggers write too much to follow, so the list and the totals are "
               "incomplete");
    if (n == 0)
        return;
    n = add_up(w, n);
    planned = mem_alloc((n_planned + 1) * sizeof *planned);
    for (size_t i = 0; i < n_planned; i++)
        planned[i] = r->changes[first + i];
    r->n_changes = first;
    for (size_t i = 0; i < n; i++) {
        bool is_listed;

        while (k < n_planned && slice_compare(planned[k]->key, w[i].after.key) < 0)
            travel_list(&page, planned[k++], false);
        is_listed = k < n_planned && slice_equal(planned[k]->key, w[i].after.key);
        list_write(p, &page, &w[i], is_listed ? planned[k++] : NULL);
    }
    while (k < n_planned)
        travel_list(&page, planned[k++], false);
    if (p->step != NULL)
        p->step->listed_bytes.changes = page.bytes;
    mem_free(planned);
}

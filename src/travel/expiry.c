/*
 * expiry.c - finds the keys whose lease has ended in the source of a merge.
 *
 * An inherited lease ends in a branch because its owner talks to the parent.  That owner still
 * holds its locks there, so a merge must bring neither the expiry nor what triggers wrote for it.
 * triggers.c finds those writes by letting the keys expire in dry runs on the target.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "data/lease/lease.h"
#include "node/triggers.h"
#include "travel/plan_int.h"

static int
compare_ids(const void *a, const void *b)
{
    return memcmp(a, b, 8);
}

bool
plan_lists_lease(const struct buffer *leases, int64_t id)
{
    uint8_t bytes[8];

    put_u64be(bytes, (uint64_t)id);
    return leases->len > 0 &&
           bsearch(bytes, leases->data, leases->len / 8, 8, compare_ids) != NULL;
}

static bool
has_ended(const struct plan *p, int64_t lease)
{
    return p->source_leases != NULL && lease != 0 &&
           !plan_lists_lease(p->source_leases, lease);
}

/* If a trigger refuses the expiry, the key stays and only loses its lease. */
bool
expiry_explains(const struct plan *p, const struct item *item)
{
    const t4_kv *kv = &item->wanted;

    return has_ended(p, item->base.lease) && !item->is_doubtful &&
           (kv->version == 0 ||
            (kv->lease == 0 && slice_equal(kv->value, item->base.value)));
}

/* --- listing the keys --------------------------------------------------------------- */

static bool
add_key(struct plan *p, struct t4_slice key)
{
    p->expiry.bytes += plan_bytes(&(t4_difference){.key = key});
    if (p->expiry.bytes > p->max_bytes)
        return false;
    key = owned_copy(p->memory, key);
    buffer_append(&p->expiry.keys, &key, sizeof key);
    return true;
}

struct search {
    struct plan *plan;
    int64_t merged;
    struct past_view *source; /* for lookups; NULL: nothing was merged since the fork */
    t4_status status;
    struct error *error;
};

/* What triggers wrote for such an expiry is not among the plan's changes. */
static bool
expired_before_base(struct search *s, struct t4_slice key)
{
    t4_kv kv;

    if (s->source == NULL ||
        (s->status = past_get(s->source, key, &kv, s->error)) != T4_OK)
        return false;
    return (kv.mod_revision > 0 ? kv.mod_revision : past_forgotten_below(s->source)) <=
           s->merged;
}

static bool
add_unplanned(void *search, const t4_difference *d)
{
    struct search *s = search;
    struct plan *p = s->plan;
    const struct item *item = p->items.len > 0 ? plan_find(p, d->key) : NULL;

    if (d->before == NULL || !has_ended(p, d->before->lease) ||
        (item != NULL && has_ended(p, item->base.lease)) ||
        expired_before_base(s, d->key))
        return true;
    return s->status == T4_OK && add_key(p, d->key);
}

/* Returns DONE if the source still has every lease of the fork. */
static t4_status
find_ended_lease(const struct plan *p, struct past *past, struct past_view_options fork,
                 struct error *error)
{
    struct past_view *view = NULL;
    t4_status status;
    int64_t id;
    t4_kv kv;

    fork.system = true;
    fork.key = slice_str("lease/");
    fork.range_end = slice_str("lease0");
    status = past_open(past, &fork, &view, error);
    while (status == T4_OK && (status = past_next(view, &kv, error)) == T4_OK)
        if (lease_key_decode(kv.key, &id) && has_ended(p, id))
            break;
    past_close(view);
    return status;
}

t4_status
plan_find_expiries(struct plan *p, struct past *past,
                   const struct past_view_options *fork,
                   const struct past_view_options *source, int64_t merged,
                   bool has_scripts, struct error *error)
{
    struct past_view *before = NULL, *after = NULL;
    struct search s = {.plan = p, .merged = merged, .error = error};
    struct past_view_options lookups = *source;
    size_t n;
    const struct item *item = items(p, &n);
    t4_status status;

    for (size_t i = 0; i < n; i++)
        if (has_ended(p, item[i].base.lease))
            add_key(p, item[i].wanted.key);
    /* The key that expired may lie outside the range, or an earlier merge may have skipped it. */
    status = has_scripts ? find_ended_lease(p, past, *fork, error) : T4_DONE;
    if (status == T4_OK)
        status = past_open(past, fork, &before, error);
    if (status == T4_OK)
        status = past_open(past, source, &after, error);
    lookups.is_for_lookups = true;
    if (status == T4_OK && merged > fork->moment.kept->revision)
        status = past_open(past, &lookups, &s.source, error);
    if (status == T4_OK)
        status = past_diff(before, after, add_unplanned, &s, error);
    if (status == T4_OK)
        status = s.status;
    past_close(s.source);
    past_close(before);
    past_close(after);
    slices_in(&p->expiry.keys, &n);
    if (n > 1)
        qsort(p->expiry.keys.data, n, sizeof(struct t4_slice), slice_order);
    return status == T4_DONE ? T4_OK : status;
}

/* --- in the target ------------------------------------------------------------------ */

t4_status
expiry_compare(struct plan *p, struct target *t, struct error *error)
{
    size_t n;
    const struct t4_slice *key = slices_in(&p->expiry.keys, &n);

    buffer_clear(&p->expiry.due);
    p->expiry.missing = slice_of("", 0);
    p->expiry.is_cut = p->expiry.bytes > p->max_bytes &&
                       node_evaluated_has_expiry_trigger(t->evaluation, slice_of("", 0));
    for (size_t i = 0; i < n; i++) {
        t4_status status;
        t4_kv now;

        if (!node_evaluated_has_expiry_trigger(t->evaluation, key[i]))
            continue;
        if ((status = plan_read(t, key[i], STAMP_NEWEST, &now, error)) != T4_OK)
            return status;
        if (now.version > 0)
            buffer_append(&p->expiry.due, &key[i], sizeof key[i]);
        else
            p->expiry.missing = key[i];
    }
    return T4_OK;
}

bool
expiry_is_unsure(const struct plan *p)
{
    return p->expiry.is_cut || p->expiry.is_unsure || p->expiry.missing.len > 0;
}

void
expiry_warn(const struct plan *p)
{
    struct t4_slice key = p->expiry.missing, none = slice_of("", 0);

    if (p->report->count > 0 && key.len > 0)
        travel_warn(
            p->report, travel_may_read(p->context, key, none) ? key : none,
            "a key's lease has ended in the source, and the target no longer has the "
            "key, so this merge cannot try out what triggers write for its expiry");
}

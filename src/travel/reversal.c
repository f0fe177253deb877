/*
 * reversal.c - adds up the changes of each key, and merges them with the present.  See reversal.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/reversal.h"

#include <stdlib.h>

#include "base/memory.h"
#include "base/units.h"

/* Each t4_kv owns its value. */
struct reversed {
    struct t4_slice key; /* first, for slice_order() */
    t4_kv last;          /* after the newest change */
    t4_kv deleted;       /* what that change deleted, if there are older ones */
    t4_kv without;       /* the same without the changes, where that overwrites nothing */
    t4_kv forced;        /* if is_disputed: the same, but it overwrites */
    bool is_disputed;    /* a write between two of the changes is in conflict */

    int64_t planned_for;   /* the key's mod_revision; 0: it was missing */
    const t4_kv *conflict; /* with that version; belongs to the plan */
};

static void
release_value(t4_kv *kv)
{
    mem_free((void *)(uintptr_t)kv->value.data);
}

/* `from` may be `to`, or NULL for a missing key. */
static void
assign(t4_kv *to, struct t4_slice key, const t4_kv *from)
{
    t4_kv copy = from != NULL ? *from : (t4_kv){0};
    uint8_t *value = mem_alloc(copy.value.len + 1);

    if (copy.value.len > 0)
        memcpy(value, copy.value.data, copy.value.len);
    copy.key = key;
    copy.value.data = value;
    release_value(to);
    *to = copy;
}

/* --- one merge ---------------------------------------------------------------------- */

/* Takes the change from `before` to `after` out of *kv.  `flags` are T4_REVERSE_*. */
static t4_status
take_out(const struct reversal *r, const t4_kv *before, const t4_kv *after,
         uint32_t flags, t4_kv *kv, bool *has_conflict, struct error *error)
{
    struct t4_reversal request = {sizeof request,    flags,          travel_row(before),
                                  travel_row(after), travel_row(kv), r->time_ms};
    bool is_untouched = past_same(kv, after);
    t4_status status = T4_E_NOTFOUND;
    struct buffer value = {0};
    uint32_t outcome = 0;

    if (past_same(before, after) || past_same(before, kv))
        return T4_OK;
    if (!is_untouched || !(flags & T4_REVERSE_INTERIM))
        status = formats_reverse(r->plan.context->node_options->formats, &request, &value,
                                 &outcome, error);
    if (status == T4_OK) {
        t4_kv merged = kv->version > 0 ? *kv : *before;

        merged.value = buffer_slice(&value);
        if (before->version > 0 && is_untouched)
            merged.lease = before->lease;
        assign(kv, kv->key, outcome & T4_REVERSED_MISSING ? NULL : &merged);
        *has_conflict |= (outcome & T4_REVERSED_CONFLICT) != 0;
    } else if (status == T4_E_NOTFOUND) {
        if (is_untouched || (flags & T4_REVERSE_OVERWRITE))
            assign(kv, kv->key, before);
        *has_conflict |= !is_untouched;
        status = T4_OK;
    }
    buffer_free(&value);
    return status;
}

/* --- adding up ---------------------------------------------------------------------- */

static struct reversed *
all_keys(const struct reversal *r, size_t *n)
{
    *n = r->keys.len / sizeof(struct reversed);
    return (struct reversed *)(void *)r->keys.data;
}

static void
sort_keys(struct reversal *r)
{
    struct reversed *all = all_keys(r, &r->n_sorted);

    if (r->n_sorted > 1)
        qsort(all, r->n_sorted, sizeof *all, slice_order);
}

static struct reversed *
find_key(struct reversal *r, struct t4_slice key)
{
    size_t n;
    struct reversed *all = all_keys(r, &n);
    int order = n > r->n_sorted ? slice_compare(key, all[n - 1].key) : 1;

    if (order == 0)
        return &all[n - 1];
    if (order < 0)
        sort_keys(r);
    return n > 0 ? bsearch(&key, all, r->n_sorted, sizeof *all, slice_order) : NULL;
}

static uint64_t
bytes_held(const struct reversed *k)
{
    return 2 * sizeof *k + k->key.len + k->last.value.len + k->without.value.len +
           k->forced.value.len + k->deleted.value.len;
}

static t4_status
add_older(struct reversal *r, struct reversed *k, const t4_difference *d,
          struct error *error)
{
    const t4_kv missing = {.key = k->key};
    const t4_kv *before = d->before != NULL ? d->before : &missing;
    const t4_kv *after = d->after != NULL ? d->after : &missing;
    t4_status status;

    if (k->last.version == 0 && k->deleted.version == 0)
        assign(&k->deleted, k->key, &k->without);
    if (!k->is_disputed)
        assign(&k->forced, k->key, &k->without);
    status = take_out(r, before, after, T4_REVERSE_INTERIM, &k->without, &k->is_disputed,
                      error);
    if (status == T4_OK && k->is_disputed)
        return take_out(r, before, after, T4_REVERSE_INTERIM | T4_REVERSE_OVERWRITE,
                        &k->forced, &k->is_disputed, error);
    assign(&k->forced, k->key, NULL);
    return status;
}

t4_status
reversal_add(struct reversal *r, const t4_difference *change, struct error *error)
{
    const struct travel_context *c = r->plan.context;
    struct reversed *k = find_key(r, change->key), first = {0};
    t4_status status = T4_OK;

    if (k != NULL) {
        r->bytes -= bytes_held(k);
        status = add_older(r, k, change, error);
    } else {
        k = &first;
        k->key = owned_copy(r->plan.memory, change->key);
        assign(&k->last, k->key, change->after);
        assign(&k->without, k->key, change->before);
        buffer_append(&r->keys, k, sizeof *k);
    }
    r->bytes += bytes_held(k);
    usage_hold(&r->held, travel_account(c), USAGE_WORK_MEMORY, r->bytes);
    if (status != T4_OK || r->bytes <= r->plan.max_base_bytes)
        return status;
    error_set(error, T4_E_NOSPACE,
              "the undo has too many changes for the server's memory");
    error_cause(error, CAUSE_TOO_LARGE);
    return error_hint(
        error, "nothing was written; split it with --object, --namespace or --prefix");
}

/* --- meeting the present ------------------------------------------------------------ */

/*
 * *conflict differs from `now` only in the disputed fields, so a plain diff of the two shows
 * both values of each.  It stays NULL if there are none.
 */
static t4_status
meet(struct reversal *r, const struct reversed *k, const t4_kv *now, t4_kv *wanted,
     const t4_kv **conflict, struct error *error)
{
    const struct travel_request *q = r->plan.request;
    /* If somebody has brought it back, the changes before its deletion are still to undo. */
    bool is_back = now->version > 0 && k->deleted.version > 0 && k->without.version > 0 &&
                   !past_same(&k->deleted, &k->without);
    const t4_kv *last = is_back ? &k->deleted : &k->last;
    bool is_disputed = k->is_disputed;
    t4_kv forced = {0}, shown = {0}, *copy;
    t4_status status;

    assign(wanted, k->key, now);
    if (q->deleted_only && now->version > 0)
        return T4_OK;
    status = take_out(r, &k->without, last, 0, wanted, &is_disputed, error);
    if (status != T4_OK || !is_disputed)
        return status;
    assign(&forced, k->key, now);
    assign(&shown, k->key, now);
    status = take_out(r, k->is_disputed ? &k->forced : &k->without, last,
                      T4_REVERSE_OVERWRITE, &forced, &is_disputed, error);
    if (status == T4_OK && !past_same(&forced, wanted)) {
        status = take_out(r, &forced, wanted, T4_REVERSE_INTERIM | T4_REVERSE_OVERWRITE,
                          &shown, &is_disputed, error);
        *conflict = copy = owned_add(r->plan.memory, sizeof *copy);
        *copy = travel_copy_kv(r->plan.memory, &shown, false);
        if (q->strategy == T4_MERGE_THEIRS)
            assign(wanted, k->key, &forced);
    }
    release_value(&forced);
    release_value(&shown);
    return status;
}

static int64_t
version_stamp(const t4_kv *kv)
{
    return kv->version > 0 ? kv->mod_revision : 0;
}

/* [commit role] Writes wait for this, so it only merges a key that has changed since the plan. */
static t4_status
keep_up(struct plan *p, const t4_kv *now, t4_kv *wanted, const t4_kv **conflict,
        struct error *error)
{
    struct reversal *r = container_of(p, struct reversal, plan);
    const struct reversed *k = find_key(r, wanted->key);
    t4_kv merged = {0};
    t4_status status;

    CHECK(k != NULL);
    if (version_stamp(now) == k->planned_for) {
        *conflict = k->conflict;
        return T4_OK;
    }
    status = meet(r, k, now, &merged, conflict, error);
    *wanted = travel_copy_kv(p->memory, &merged, false);
    release_value(&merged);
    return status;
}

static t4_status
plan_key(struct reversal *r, struct reversed *k, const t4_kv *now, struct error *error)
{
    t4_kv wanted = {0};
    t4_status status = meet(r, k, now, &wanted, &k->conflict, error);

    k->planned_for = version_stamp(now);
    if (status == T4_OK && (k->conflict != NULL || !past_same(now, &wanted)))
        plan_add(&r->plan, &(t4_difference){.key = k->key,
                                            .before = past_existing(now),
                                            .after = past_existing(&wanted)});
    release_value(&wanted);
    return status;
}

t4_status
reversal_plan(struct reversal *r, const struct past_database *d, struct error *error)
{
    const struct travel_context *c = r->plan.context;
    struct past_view_options o = {.database = *d};
    struct past past = travel_past(c);
    struct past_view *view;
    size_t n;
    struct reversed *all = all_keys(r, &n);
    t4_status status;
    t4_kv now;

    if (n == 0)
        return T4_OK;
    sort_keys(r);
    r->time_ms = (int64_t)(c->env->wall_ns(c->env->state) / MILLISECOND);
    r->plan.revise = keep_up;
    plan_look_up(&r->plan, all[0].key, all[n - 1].key, &o);
    status = past_open(&past, &o, &view, error);
    for (size_t i = 0; i < n && status == T4_OK; i++)
        if ((!r->plan.request->deleted_only || all[i].last.version == 0) &&
            (status = past_get(view, all[i].key, &now, error)) == T4_OK)
            status = plan_key(r, &all[i], &now, error);
    r->plan.report->bytes_read += (int64_t)past.bytes_read;
    past_close(view);
    return status;
}

void
reversal_free(struct reversal *r)
{
    size_t n;
    struct reversed *all = all_keys(r, &n);

    for (size_t i = 0; i < n; i++) {
        release_value(&all[i].last);
        release_value(&all[i].deleted);
        release_value(&all[i].without);
        release_value(&all[i].forced);
    }
    buffer_free(&r->keys);
    usage_hold(&r->held, NULL, USAGE_WORK_MEMORY, 0);
    plan_free(&r->plan);
}

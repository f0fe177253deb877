/*
 * undo.c - reverses the change that one revision made.
 *
 * The keys that differ between the revision and the state before it get their old values,
 * in one transaction that fails if one of them has changed since.  A restore of the whole
 * database may be too large for that, and also replaces leases and modules.  So as long as
 * nothing has changed after it, another such restore reverses it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/memory.h"
#include "data/lease/lease.h"
#include "travel/travel_int.h"

struct undo {
    const struct travel_context *context;
    struct travel_request request; /* with if_revision */
    t4_report *report;
    struct past_database database;
    int64_t revision, previous;
    int64_t checkpoint; /* not 0: the revision is a restore, which made this checkpoint */

    struct plan plan;
    const struct t4_slice *only; /* the request's keys in order */
    bool has_changes, has_leases, is_denied;
    struct past_scan scan;
};

/* A restore skips revisions, so only its checkpoint knows the one before it. */
static void
find_previous(struct undo *u)
{
    const struct manifest_object *m = objectlog_manifest(u->database.log);

    u->previous = u->revision - 1;
    for (uint32_t i = 0; i < m->n_checkpoints; i++) {
        const struct checkpoint_name *c = &m->checkpoint[i];
        t4_period *p;

        if (!checkpoint_is_restored(c) || c->revision != u->revision)
            continue;
        u->previous = c->restore.previous;
        /* A promotion restores the present, and only t4 branch can reverse the rest of it. */
        if (c->restore.revision != c->restore.previous)
            u->checkpoint = (int64_t)c->index;
        p = travel_add_period(u->report);
        *p = (t4_period){.kind = T4_PERIOD_RESTORE,
                         .first = {u->previous, (int64_t)c->time_ms, 0},
                         .last = {c->revision, (int64_t)c->time_ms, (int64_t)c->index},
                         .restored = c->restore.revision,
                         .text = "",
                         .user = slice_str("")};
    }
}

/* --- by a restore of the whole database --------------------------------------------- */

/* PRECONDITION: a key, a module or a trigger has changed since the restore. */
static t4_status
check_untouched(const struct undo *u, struct error *error)
{
    const struct travel_context *c = u->context;
    struct travel_request then = {.branch = u->request.branch,
                                  .at.checkpoint = u->checkpoint};
    struct history_options o = travel_history_options(c, &u->database);
    t4_report *since = travel_report_new();
    struct history_point newest;
    t4_status status = history_find(&o, &(struct history_moment){0}, &newest, error);

    if (status == T4_OK && newest.revision == u->revision)
        status = travel_preview_scripts(c, &then, since, error);
    if (status == T4_OK && (newest.revision != u->revision || since->n_scripts > 0))
        status = T4_E_PRECONDITION;
    owned_free(since);
    return status;
}

static t4_status
undo_whole(struct undo *u, struct error *error)
{
    struct travel_request back = u->request;
    t4_status status = check_untouched(u, error);

    back.op = TRAVEL_RESTORE;
    back.at = (t4_moment){.revision = u->previous};
    if (status == T4_OK)
        status = travel_restore(u->context, &back, u->report, error);
    u->report->whole = status == T4_OK;
    u->report->target_revision = u->revision;
    return status;
}

/* --- by a transaction --------------------------------------------------------------- */

/* A request that names no keys could not be checked when it arrived. */
static bool
admit(struct undo *u, const struct t4_slice *keys, size_t n)
{
    const struct travel_context *c = u->context;

    if (c->admit_keys == NULL || travel_names_keys(&u->request))
        return true;
    *c->refusal = c->admit_keys(c->arg, keys, n);
    u->is_denied = *c->refusal != ETCD_OK;
    return !u->is_denied;
}

static bool
plan_reversal(void *arg, const t4_difference *d)
{
    struct undo *u = arg;

    if (u->only != NULL &&
        bsearch(&d->key, u->only, u->request.n_keys, sizeof d->key, slice_order) == NULL)
        return true;
    /* A user learns nothing about other keys, and cannot keep us reading them. */
    if (travel_is_limited(u->context) && !admit(u, &d->key, 1))
        return false;
    u->has_changes = true;
    u->has_leases |= d->before != NULL && d->before->lease != 0;
    return plan_add(&u->plan, &(t4_difference){
                                  .key = d->key, .before = d->after, .after = d->before});
}

static t4_status
make_plan(struct undo *u, struct error *error)
{
    const struct travel_request *q = &u->request;
    struct travel_comparison what = {
        travel_view_options(q, (t4_moment){.revision = u->previous}),
        travel_view_options(q, q->at), plan_reversal, u, false};
    t4_moment undone;
    t4_status status;

    what.before.database = what.after.database = u->database;
    u->only = q->n_keys > 0 ? plan_named_keys(&u->plan) : NULL;
    status = travel_compare(u->context, &what, u->report, error);
    undone = u->report->at;
    u->report->at = u->report->before;
    u->report->before = undone;
    if (status == T4_E_FUTURE)
        error_set(error, status, "revision %" PRId64 " is in the future", u->revision);
    else if (status == T4_OK && !u->has_changes && !u->is_denied)
        status = error_set(error, T4_E_INVALID,
                           "revision %" PRId64 " changed %s, so there is nothing to undo",
                           u->revision,
                           travel_names_keys(q) ? "none of these keys" : "no value");
    else
        return status;
    return error_hint(error, "t4 log lists the changes and their revisions");
}

/* Only the first entry with the revision counts: later ones have changed no key. */
static bool
note_ended_leases(struct past_scan *scan, const struct entry *e, struct byte_reader *r)
{
    struct undo *u = container_of(scan, struct undo, scan);
    struct ended_lease lease = {0};
    struct mutation m;

    for (uint32_t i = 0; i < e->mutations && entry_next(r, &m); i++)
        if (m.space == SPACE_SYSTEM && lease_key_decode(m.key, &lease.id))
            buffer_append(&u->plan.ended_leases, &lease, sizeof lease);
    return false;
}

/* Keeps those of the noted leases that existed before, with their times to live. */
static t4_status
look_up_leases(struct undo *u, struct past *past, struct error *error)
{
    struct past_view_options o = {
        .database = u->database, .moment.revision = u->previous, .system = true};
    struct ended_lease *lease = (void *)u->plan.ended_leases.data;
    size_t n = u->plan.ended_leases.len / sizeof *lease, kept = 0;
    struct past_view *view;
    t4_status status = past_open(past, &o, &view, error);

    qsort(lease, n, sizeof *lease, plan_compare_leases);
    for (size_t i = 0; i < n && status == T4_OK; i++) {
        uint8_t key[LEASE_KEY_BYTES];
        int64_t remaining;
        t4_kv kv;

        if (i + 1 < n && lease[i + 1].id == lease[i].id)
            continue;
        lease_key_encode(key, lease[i].id);
        status = past_get(view, slice_of(key, sizeof key), &kv, error);
        if (status == T4_OK && lease_value_decode(kv.value, &lease[i].ttl, &remaining))
            lease[kept++] = lease[i];
    }
    u->plan.ended_leases.len = kept * sizeof *lease;
    u->plan.needs_new_ids = travel_names_keys(&u->request) || u->request.deleted_only;
    past_close(view);
    return status;
}

/* The keys of an expiry or a revocation can only come back together with their lease. */
static t4_status
find_ended_leases(struct undo *u, struct error *error)
{
    struct past past = travel_past(u->context);
    t4_status status;

    u->scan = (struct past_scan){
        .revisions = &u->revision, .n_revisions = 1, .entry = note_ended_leases};
    status = past_scan(&past, &u->database, &u->scan, error);
    if (status == T4_OK && u->plan.ended_leases.len > 0)
        status = look_up_leases(u, &past, error);
    u->report->bytes_read += (int64_t)past.bytes_read;
    return status;
}

/* The service checks these again at the undo's place in the log. */
static t4_status
admit_keys(struct undo *u, struct error *error)
{
    size_t n;
    const struct t4_slice *keys = plan_keys(&u->plan, &n);

    if (!u->is_denied && admit(u, keys, n))
        return T4_OK;
    return error_set(error, T4_E_DENIED, "%s",
                     failure_plain(etcd_error_text(*u->context->refusal)));
}

static t4_status
undo_keys(struct undo *u, struct error *error)
{
    t4_status status;

    *error = (struct error){0};
    plan_init(&u->plan, u->context, &u->request, u->report);
    status = make_plan(u, error);
    if (status == T4_OK)
        status = admit_keys(u, error);
    if (status == T4_OK && u->has_leases)
        status = find_ended_leases(u, error);
    if (status == T4_OK)
        status = plan_apply(&u->plan, u->request.branch, &u->database, error);
    plan_free(&u->plan);
    return status;
}

t4_status
travel_undo(const struct travel_context *c, const struct travel_request *q,
            t4_report *report, struct error *error)
{
    struct undo u = {
        .context = c, .request = *q, .report = report, .revision = q->at.revision};
    t4_status status = travel_open(c, q->branch, &u.database, error);

    u.request.if_revision = u.revision;
    if (status == T4_OK) {
        find_previous(&u);
        status = u.checkpoint != 0 && !travel_names_keys(q) && !q->deleted_only &&
                         !travel_is_limited(c)
                     ? undo_whole(&u, error)
                     : T4_E_PRECONDITION;
        if (status == T4_E_PRECONDITION)
            status = undo_keys(&u, error);
    }
    travel_close(&u.database);
    return status;
}

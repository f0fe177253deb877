/*
 * undo.c - reverses the changes of one revision, of several, or of a period.
 *
 * The plain keys of one revision get their old values, unless one of them has changed since.
 * Objects, and the changes of several revisions, are merged with the present (reversal.h).
 *
 * A restore of the whole database may be too large for either, and also replaces leases and
 * modules.  So as long as nothing has changed after it, another such restore reverses it.
 *
 * A key that only triggers wrote, and that did not exist before, is not deleted: it may be the audit
 * record of the change.  The triggers remove an index's entry by themselves.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "data/lease/lease.h"
#include "travel/changes.h"
#include "travel/reversal.h"
#include "travel/revival.h"

#define UNKNOWN_LISTED 20 /* more would crowd out the other warnings */

struct undo {
    const struct travel_context *context;
    struct travel_request request; /* with if_revision */
    t4_report *report;
    struct past_database database;
    int64_t revision, previous; /* of the last change, and before the first */
    int64_t checkpoint; /* not 0: the revision is a restore, which made this checkpoint */

    struct steps steps;
    struct reversal reversal;
    struct t4_slice *only; /* the request's keys in order */
    bool merges;           /* otherwise the changes go straight into the steps */
    bool has_changes;
    t4_status status; /* of the comparison's callback */
    struct error *error;
    struct change_search search;
    int64_t n_unknown; /* changes that the filter cannot judge */
    t4_warning unknown[UNKNOWN_LISTED];
    struct undone_merges undone_merges;
    struct buffer
        triggered; /* of one revision: the keys that triggers created, as sorted slices */
    struct region triggered_bytes;

    struct revival revival;
    struct buffer leased; /* the revisions that changed a key with a lease, as int64_t */
    struct past_scan scan;
    int64_t scanned; /* its last revision */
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

/* --- finding the changes ------------------------------------------------------------ */

/* A user learns nothing about other keys, and cannot keep us reading them. */
static t4_status
admit(const struct undo *u, const struct t4_slice *key)
{
    return u->steps.admits_keys && travel_is_limited(u->context)
               ? travel_admit_keys(u->context, key, 1, u->error)
               : T4_OK;
}

static bool
is_named(const struct undo *u, struct t4_slice key)
{
    return u->only == NULL ||
           bsearch(&key, u->only, u->request.n_keys, sizeof key, slice_order) != NULL;
}

static void
note_merge(struct undo *u, int64_t revision)
{
    struct undone_merges *m = &u->undone_merges;

    if (m->first == 0 || revision < m->first)
        m->first = revision;
    if (revision > m->last)
        m->last = revision;
}

static t4_status
add_change(struct undo *u, const t4_difference *d, int64_t revision,
           bool is_trigger_creation)
{
    const struct buffer *leased = &u->leased;
    bool may_stay = is_trigger_creation && u->only == NULL;

    u->has_changes = true;
    if (d->before != NULL && d->before->lease != 0 &&
        (leased->len == 0 || memcmp(leased->data + leased->len - sizeof revision,
                                    &revision, sizeof revision) != 0))
        buffer_append(&u->leased, &revision, sizeof revision);
    if (u->merges)
        return reversal_add(&u->reversal, d, revision, may_stay, u->error);
    if (may_stay ||
        steps_add_with(
            &u->steps,
            &(t4_difference){.key = d->key, .before = d->after, .after = d->before},
            d->after != NULL ? d->after->mod_revision : 0, slice_of("", 0)))
        return T4_OK;
    return (*u->error = u->steps.failure).status;
}

static void
note_unknown(struct undo *u, const t4_difference *d)
{
    char text[192];

    snprintf(text, sizeof text,
             "its %s at revision %" PRId64
             " stays, because its %s; to undo it too, name that revision",
             d->after == NULL    ? "deletion"
             : d->before == NULL ? "creation"
                                 : "change",
             d->revision,
             u->request.manager.len > 0 ? "manager is unknown" : "labels cannot be read");
    if (u->n_unknown < UNKNOWN_LISTED)
        u->unknown[u->n_unknown] =
            (t4_warning){.key = owned_copy(owned_of(u->report), d->key),
                         .text = travel_text(u->report, text)};
    u->n_unknown++;
}

/* Unlike the plan's warnings, these also matter if nothing is written. */
static void
warn_of_unknown(const struct undo *u)
{
    for (int64_t i = 0; i < u->n_unknown; i++)
        if (i < UNKNOWN_LISTED)
            travel_warn(u->report, u->unknown[i].key, u->unknown[i].text);
        else
            u->report->warned++;
}

static t4_status
take_selected(struct change_search *s, const t4_difference *d, uint32_t verdict,
              struct error *error)
{
    struct undo *u = container_of(s, struct undo, search);

    if (!is_named(u, d->key))
        return T4_OK;
    /* Even a key that does not match would tell a user something about its value. */
    if (admit(u, &d->key) != T4_OK)
        return error->status;
    if (verdict == T4_MATCH_UNKNOWN)
        note_unknown(u, d);
    if (verdict != T4_MATCH_YES)
        return T4_OK;
    if (!u->has_changes || d->revision > u->revision)
        u->revision = d->revision;
    if (!u->has_changes || d->revision <= u->previous)
        u->previous = d->revision - 1;
    if (s->is_merged)
        note_merge(u, d->revision);
    return add_change(u, d, d->revision, s->is_trigger_creation);
}

/* Whoever names revisions wants all of their changes, even routine ones. */
static t4_status
find_many(struct undo *u, struct error *error)
{
    const struct travel_request *q = &u->request;
    t4_status status;

    u->search = (struct change_search){u->context,
                                       q,
                                       &u->database,
                                       u->report,
                                       .skips_routine = q->n_revisions + q->n_ranges == 0,
                                       .is_exhaustive = true,
                                       .take = take_selected};
    u->merges = true;
    status = changes_find(&u->search, error);
    u->report->at.revision = u->previous;
    u->report->before.revision = u->revision;
    if (travel_names_keys(q) ? q->n_keys == 0 : !travel_is_limited(u->context))
        u->report->routine = u->search.routine;
    if (status != T4_OK || u->has_changes)
        return status;
    error_set(error, T4_E_INVALID, "no change matches, so there is nothing to undo");
    return error_hint(
        error, "%s",
        q->manager.len > 0 ? "t4 log --decode lists the changes with their managers; "
                             "'kubectl*' stands for all of kubectl's names"
        : u->report->routine > 0
            ? "a period leaves out routine changes; to undo those, name their revisions"
            : "t4 log lists the changes and their revisions");
}

/* Only the first entry with a revision has changed keys. */
static bool
note_writers(struct past_scan *scan, const struct entry *e, struct byte_reader *r)
{
    struct undo *u = container_of(scan, struct undo, scan);
    struct mutation m;

    if (changes_is_merge(e))
        note_merge(u, e->revision);
    for (uint32_t i = 0; i < e->mutations && entry_next(r, &m); i++)
        if (m.flags == (MUTATION_CREATES | MUTATION_BY_TRIGGER)) {
            m.key.data = memcpy(region_alloc(&u->triggered_bytes, m.key.len), m.key.data,
                                m.key.len);
            buffer_append(&u->triggered, &m.key, sizeof m.key);
        }
    return false;
}

/* Only the log knows who wrote the keys of the revision. */
static t4_status
find_writers(struct undo *u, struct error *error)
{
    struct past past = travel_past(u->context);
    t4_status status;

    u->scan = (struct past_scan){
        .revisions = &u->revision, .n_revisions = 1, .entry = note_writers};
    status = past_scan(&past, &u->database, &u->scan, error);
    if (u->triggered.len > 0)
        qsort(u->triggered.data, u->triggered.len / sizeof(struct t4_slice),
              sizeof(struct t4_slice), slice_order);
    u->report->bytes_read += (int64_t)past.bytes_read;
    return status;
}

static bool
is_trigger_creation(const struct undo *u, struct t4_slice key)
{
    return u->triggered.len > 0 &&
           bsearch(&key, u->triggered.data, u->triggered.len / sizeof key, sizeof key,
                   slice_order) != NULL;
}

static bool
take_difference(void *arg, const t4_difference *d)
{
    struct undo *u = arg;

    if (!is_named(u, d->key))
        return true;
    if ((u->status = admit(u, &d->key)) != T4_OK)
        return false;
    if (!u->merges && formats_name(u->context->node_options->formats, d->key,
                                   slice_of("", 0), &(struct t4_name){0}) != NULL)
        u->status = T4_DONE;
    else
        u->status = add_change(u, d, u->revision, is_trigger_creation(u, d->key));
    return u->status == T4_OK;
}

/* This needs no log, so it also covers a restore.  DONE: an object calls for u->merges. */
static t4_status
find_one(struct undo *u, struct error *error)
{
    const struct travel_request *q = &u->request;
    struct travel_comparison what = {
        travel_view_options(q, (t4_moment){.revision = u->previous}),
        travel_view_options(q, q->at), take_difference, u, false};
    t4_moment undone;
    t4_status status;

    what.before.database = what.after.database = u->database;
    status = travel_compare(u->context, &what, u->report, error);
    if (status == T4_OK && u->status != T4_OK)
        return u->status;
    undone = u->report->at;
    u->report->at = u->report->before;
    u->report->before = undone;
    if (status == T4_E_FUTURE)
        error_set(error, status, "revision %" PRId64 " is in the future", u->revision);
    else if (status == T4_OK && !u->has_changes)
        status = error_set(error, T4_E_INVALID,
                           "revision %" PRId64 " changed %s, so there is nothing to undo",
                           u->revision,
                           travel_names_keys(q) ? "none of these keys" : "no value");
    else
        return status;
    return error_hint(error, "t4 log lists the changes and their revisions");
}

static t4_status
find_changes(struct undo *u, struct error *error)
{
    u->steps = (struct steps){u->context,
                              &u->request,
                              u->report,
                              &u->database,
                              .admits_keys = !travel_names_keys(&u->request),
                              .revival = &u->revival};
    u->reversal.steps = &u->steps;
    u->status = T4_OK;
    return travel_undoes_many(&u->request) ? find_many(u, error) : find_one(u, error);
}

/* --- leases ------------------------------------------------------------------------- */

/* Only the first entry with a revision counts: later ones have changed no key. */
static bool
note_ended_leases(struct past_scan *scan, const struct entry *e, struct byte_reader *r)
{
    struct undo *u = container_of(scan, struct undo, scan);
    struct ended_lease lease = {0};
    struct mutation m;

    if (e->revision == u->scanned)
        return true;
    u->scanned = e->revision;
    for (uint32_t i = 0; i < e->mutations && entry_next(r, &m); i++)
        if (m.space == SPACE_SYSTEM && lease_key_decode(m.key, &lease.id))
            buffer_append(&u->revival.leases, &lease, sizeof lease);
    return u->scan.revisions[0] != u->scan.revisions[u->scan.n_revisions - 1];
}

/* Keeps those of the noted leases that existed before, with their times to live. */
static t4_status
look_up_leases(struct undo *u, struct past *past, struct error *error)
{
    struct past_view_options o = {
        .database = u->database, .moment.revision = u->previous, .system = true};
    struct ended_lease *lease = (void *)u->revival.leases.data;
    size_t n = u->revival.leases.len / sizeof *lease, kept = 0;
    struct past_view *view;
    t4_status status = past_open(past, &o, &view, error);

    qsort(lease, n, sizeof *lease, u64_order);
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
    u->revival.leases.len = kept * sizeof *lease;
    u->revival.needs_new_ids = travel_names_keys(&u->request) ||
                               u->request.deleted_only || travel_undoes_many(&u->request);
    past_close(view);
    return status;
}

/* The keys of an expiry or a revocation can only come back together with their lease. */
static t4_status
find_ended_leases(struct undo *u, struct error *error)
{
    struct past past = travel_past(u->context);
    t4_status status;

    u->scan = (struct past_scan){.revisions = (const void *)u->leased.data,
                                 .n_revisions = u->leased.len / sizeof(int64_t),
                                 .entry = note_ended_leases};
    qsort(u->leased.data, u->scan.n_revisions, sizeof(int64_t), i64_order);
    status = past_scan(&past, &u->database, &u->scan, error);
    if (status == T4_OK && u->revival.leases.len > 0)
        status = look_up_leases(u, &past, error);
    u->report->bytes_read += (int64_t)past.bytes_read;
    return status;
}

/* --- writing ------------------------------------------------------------------------ */

/* Lets the plans note the undone merges in the record, if its format allows that. */
static t4_status
record_merges(struct undo *u, struct error *error)
{
    uint32_t format = object_folder(u->database.store).id == 0
                          ? travel_directory_format(u->context)
                          : 0;
    t4_status status = objectlog_data_format(u->database.log, &format, error);

    if (format >= DATA_FORMAT_UNDONE_MERGES)
        u->steps.undone_merges = u->undone_merges;
    return status;
}

static t4_status
undo_keys(struct undo *u, int64_t if_revision, struct error *error)
{
    t4_status status;

    *error = (struct error){0};
    u->merges = u->request.strategy != T4_MERGE_FAIL;
    u->only = u->request.n_keys > 0 ? travel_named_keys(&u->request) : NULL;
    status = travel_undoes_many(&u->request) ? T4_OK : find_writers(u, error);
    if (status == T4_OK)
        status = find_changes(u, error);
    if (status == T4_DONE) {
        steps_free(&u->steps);
        u->merges = true;
        status = find_changes(u, error);
    }
    u->request.if_revision = u->merges ? if_revision : u->revision;
    if (u->steps.admits_keys && travel_is_limited(u->context))
        travel_forget_keys(u->context);
    if (status == T4_OK)
        status = reversal_plan(&u->reversal, error);
    reversal_free(&u->reversal);
    if (status == T4_OK && u->leased.len > 0)
        status = find_ended_leases(u, error);
    if (status == T4_OK && u->undone_merges.first > 0)
        status = record_merges(u, error);
    if (status == T4_OK)
        status = steps_apply(&u->steps, error);
    warn_of_unknown(u);
    steps_free(&u->steps);
    buffer_free(&u->revival.leases);
    buffer_free(&u->leased);
    buffer_free(&u->triggered);
    region_free(&u->triggered_bytes);
    mem_free(u->only);
    return status;
}

static bool
has_valid_ranges(const struct travel_request *q)
{
    for (size_t i = 1; i < q->n_ranges; i++)
        if (q->ranges[i] < q->ranges[i - 1])
            return false;
    return q->n_ranges == 0 || (q->n_ranges % 2 == 0 && travel_undoes_many(q));
}

t4_status
travel_undo(const struct travel_context *c, const struct travel_request *q,
            t4_report *report, struct error *error)
{
    struct undo u = {.context = c,
                     .request = *q,
                     .report = report,
                     .revision = q->at.revision,
                     .error = error};
    t4_status status = has_valid_ranges(q)
                           ? travel_open_target(c, q, q->branch, &u.database, error)
                           : error_set(error, T4_E_INVALID,
                                       "ranges must be ascending pairs within a period");

    u.request.if_revision = u.revision;
    if (!travel_undoes_many(q) && (travel_filters_changes(q) || q->user.len > 0)) {
        u.request.revisions = &q->at.revision;
        u.request.n_revisions = 1;
    }
    if (status == T4_OK) {
        if (!travel_undoes_many(&u.request))
            find_previous(&u);
        status = u.checkpoint != 0 && !travel_names_keys(q) && !q->deleted_only &&
                         !travel_is_limited(c)
                     ? undo_whole(&u, error)
                     : T4_E_PRECONDITION;
        if (status == T4_E_PRECONDITION)
            status = undo_keys(&u, q->if_revision, error);
    }
    travel_close(&u.database);
    return status;
}

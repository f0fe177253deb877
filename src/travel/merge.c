/*
 * merge.c - brings keys from another branch, or from the past, into a database.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/memory.h"
#include "data/branch/outside.h"
#include "travel/merge_int.h"
#include "travel/plan_int.h"
#include "travel/steps.h"

#define MERGE_ATTEMPTS 16u /* each failure means that another merge has succeeded */

/* --- merges ------------------------------------------------------------------------- */

/* If the ancestor at `depth` was forked before *base, its first checkpoint replaces it. */
static t4_status
consider_fork(const struct travel_context *c, const struct ancestry *a, size_t depth,
              struct past_database *database, struct checkpoint_name *base,
              struct error *error)
{
    struct branch_options b = travel_branch_options(c);
    struct checkpoint_name first;
    t4_status status;

    if (depth == a->n)
        return T4_OK;
    b.store = object_view(
        c->store,
        (struct branch_folder){depth > 0 ? a->step[depth - 1].id : 0, a->step[depth].id});
    status = branch_base(&b, &first, error);
    if (status != T4_OK ||
        (database->store != NULL && base->revision <= first.revision)) {
        object_close(b.store);
        return status;
    }
    travel_close(database);
    database->store = b.store;
    *base = first;
    return travel_open_log(c, database, error);
}

/* Finds the earlier of the forks by which the two left their common ancestor. */
static t4_status
find_fork(const struct travel_context *c, struct object_store *source,
          struct object_store *target, struct past_database *database,
          struct checkpoint_name *base, struct error *error)
{
    const struct ancestry *a, *b;
    t4_status status = object_ancestry(source, &a, error);
    size_t depth = 0;

    if (status == T4_OK)
        status = object_ancestry(target, &b, error);
    if (status != T4_OK)
        return status;
    while (depth < a->n && depth < b->n && a->step[depth].id == b->step[depth].id)
        depth++;
    if (depth == a->n && depth == b->n) {
        error_set(error, T4_E_INVALID, "cannot merge %s into itself", a->name);
        return error_hint(error, "name another target with --into");
    }
    status = consider_fork(c, a, depth, database, base, error);
    return status == T4_OK ? consider_fork(c, b, depth, database, base, error) : status;
}

t4_status
travel_prove_access(const struct travel_context *c, const char *name,
                    uint8_t proof[PUT_ID_BYTES], struct error *error)
{
    struct past_database d;
    t4_status status = travel_open(c, name, &d, error);

    if (status == T4_OK)
        memcpy(proof, objectlog_manifest(d.log)->put_id, PUT_ID_BYTES);
    travel_close(&d);
    return status;
}

/* Takes the same time however many bytes match.  A missing manifest proves nothing. */
static bool
is_proof(const struct manifest_object *m, const uint8_t *proof)
{
    uint8_t different = 0, any = 0;

    for (size_t i = 0; i < PUT_ID_BYTES; i++) {
        different |= m->put_id[i] ^ proof[i];
        any |= m->put_id[i];
    }
    return different == 0 && any != 0;
}

static t4_status
open_source(const struct travel_context *c, const struct travel_request *q,
            struct past_database *d, struct error *error)
{
    t4_status status = travel_open(c, q->branch, d, error);
    struct travel_context anywhere = *c;
    struct error hidden; /* it would tell which branches exist */

    if (status != T4_E_DENIED || !c->is_confined)
        return status;
    travel_close(d);
    anywhere.is_confined = false;
    if (q->source_proof.len == PUT_ID_BYTES &&
        travel_open(&anywhere, q->branch, d, &hidden) == T4_OK &&
        is_proof(objectlog_manifest(d->log), q->source_proof.data))
        return T4_OK;
    return error_hint(
        error,
        "to merge from it, give the server's --object-store together with --endpoints");
}

static void
set_range(struct merge *m)
{
    struct buffer lo = {0}, hi = {0};

    past_bounds(SPACE_KEYS, m->request->key, m->request->range_end, &lo, &hi);
    m->lo = owned_copy(m->plan.memory, slice_of(lo.data + 1, lo.len - 1));
    m->hi = owned_copy(m->plan.memory, slice_of(hi.data + 1, hi.len - 1));
    buffer_free(&lo);
    buffer_free(&hi);
}

/* Otherwise a segment that the store misses would leave the newest writes out of the merge. */
static void
require_whole_log(const struct travel_context *c, const char *name,
                  struct past_database *d)
{
    const struct lock_object *lock = objectlog_lock(d->log);

    if (d->wal == NULL && d->committed == 0)
        d->committed = lock->released ? lock->released_index
                                      : travel_stored_index(c, name, d->store);
}

/* Takes the keys that this side has out of a sorted list. */
static t4_status
drop_existing(struct merge *m, const struct merge_side *s, struct t4_slice *key,
              size_t *n, struct error *error)
{
    struct past_view *view = NULL;
    t4_status status = T4_OK;
    size_t kept = 0;

    for (size_t i = 0; i < *n && status == T4_OK; i++) {
        t4_kv kv = {};

        if (i + 1 < *n && slice_equal(key[i], key[i + 1]))
            continue;
        if (merged_has_key(&(struct merged_state){.lo = m->lo, .hi = m->hi}, key[i]) &&
            key[i].len > 0)
            status = merge_read_side(m, s, &view, key[i], &kv, error);
        if (kv.version == 0)
            key[kept++] = key[i];
    }
    *n = kept;
    past_close(view);
    return status;
}

/*
 * A mistyped choice would leave its key to the strategy.  One for a key that merely has not changed
 * is fine, so that a script can always protect the same keys, and repeat a merge.
 */
static t4_status
check_choices(struct merge *m, struct error *error)
{
    const struct travel_request *q = m->request;
    struct t4_slice *key = mem_alloc((q->n_ours + q->n_theirs + 1) * sizeof *key);
    t4_status status;
    size_t n = 0;

    for (size_t i = 0; i < q->n_ours + q->n_theirs && m->plan.items.len > 0; i++) {
        key[n] = i < q->n_ours ? q->ours[i] : q->theirs[i - q->n_ours];
        n += plan_find(&m->plan, key[n]) == NULL;
    }
    qsort(key, n, sizeof *key, slice_order);
    status = drop_existing(m, &m->target, key, &n, error);
    if (status == T4_OK)
        status = drop_existing(m, &m->source, key, &n, error);
    if (status == T4_OK && n > 0) {
        error_set(error, T4_E_INVALID,
                  "a side is chosen for \"%.*s\", but the merge has no such key",
                  key->len < 200 ? (int)key->len : 200, (const char *)key->data);
        status =
            error_hint(error, "nothing was written; correct that key, or leave it out");
    }
    mem_free(key);
    return status;
}

/* The parent cannot know that the two-step form has started this branch in another store. */
static t4_status
require_own_store(const struct merge *m, const char *name, struct error *error)
{
    const struct past_database *d = &m->source.database;
    struct branch_options b = travel_branch_options(m->context);
    struct history_options o = travel_history_options(m->context, d);
    struct object_store *store = NULL;
    struct history_point newest;
    struct branch_line line;
    t4_status status;

    if (m->context->outside != NULL || object_folder(d->store).id == 0)
        return T4_OK;
    b.confined = false; /* open_source() has checked the access */
    status = branch_open_ready(&b, name, &store, &line, NULL, error);
    object_close(store);
    if (status != T4_OK || !line.may_be_outside || m->source.at.revision > line.revision)
        return status;
    status = history_find(&o, &(struct history_moment){}, &newest, error);
    if (status != T4_OK || newest.revision > line.revision)
        return status;
    error_set(
        error, T4_E_PRECONDITION,
        "%s has no writes here, and the two-step form may have put them in another store",
        name);
    return error_hint(error, "nothing was written; give its store with --from");
}

/* An ordinary fork can be started in that way too. */
static void
warn_if_never_served(const struct merge *m, const char *name)
{
    const struct lock_object *lock = objectlog_lock(m->source.database.log);

    if (m->context->outside == NULL && lock->data_format >= DATA_FORMAT_OUTSIDE &&
        object_folder(m->source.database.store).id != 0 && lock->holder == 0 &&
        m->source.at.revision == m->fork.revision)
        travel_warn(
            m->plan.report, slice_str(name),
            "this branch was never served from its parent's store; if it runs with "
            "--branch-prefix, give its store with --from");
}

/* A lease that ends in an ancestor has really ended, so only that expiry is merged. */
static t4_status
find_expiries(struct merge *m, struct error *error)
{
    struct past_view_options fork = {.database = m->fork_database,
                                     .moment.kept = &m->fork};
    struct past_view_options source = {.database = m->source.database,
                                       .moment = m->source.moment};
    int64_t merged = m->source.at.revision;
    size_t n;
    const struct item *item = items(&m->plan, &n);

    if (object_folder(source.database.store).id ==
        object_folder(fork.database.store).parent)
        return T4_OK;
    for (size_t i = 0; i < n && m->source.has_scripts && merged > m->fork.revision; i++) {
        int64_t shared =
            merge_shared_revision(&m->source, &m->target, item[i].wanted.key);

        merged = shared < merged ? shared : merged;
    }
    m->plan.source_leases = &m->source.leases;
    return plan_find_expiries(&m->plan, &m->past, &fork, &source, merged,
                              m->source.has_scripts, error);
}

static t4_status
merge_once(struct merge *m, struct error *error)
{
    const struct travel_context *c = m->context;
    const struct travel_request *q = m->request;
    struct past_database *source = &m->source.database, *target = &m->target.database;
    t4_status status = open_source(c, q, source, error);
    const struct ancestry *ancestry;

    set_range(m);
    if (status == T4_OK)
        status = travel_open_target(c, q, q->other, target, error);
    if (status == T4_OK)
        status = find_fork(c, source->store, target->store, &m->fork_database, &m->fork,
                           error);
    if (status == T4_OK)
        status = travel_check_present(c, q->at, source, error);
    if (status == T4_OK) {
        require_whole_log(c, q->branch, source);
        require_whole_log(c, q->other, target);
        status = merge_side_read(m, &m->source, q->at, error);
    }
    if (status == T4_OK && m->source.at.revision < m->fork.revision)
        status = error_set(error, T4_E_INVALID, "the moment to merge is before the fork");
    if (status == T4_OK)
        status = merge_side_read(m, &m->target, (t4_moment){0}, error);
    if (status == T4_OK && c->outside != NULL)
        status = merge_check_not_behind(m, error);
    if (status == T4_OK)
        status = merge_plan(m, error);
    if (status == T4_OK && c->outside != NULL)
        status = travel_check_outside_plan(&m->plan, error);
    if (status == T4_OK)
        status = check_choices(m, error);
    if (status == T4_OK)
        status = find_expiries(m, error);
    if (status == T4_OK)
        status = object_ancestry(source->store, &ancestry, error);
    if (status == T4_OK)
        status = require_own_store(m, ancestry->name, error);
    if (status != T4_OK)
        return status;
    m->plan.source = ancestry->name;
    warn_if_never_served(m, ancestry->name);
    m->plan.report->at = m->source.at;
    m->plan.report->bytes_read = (int64_t)m->past.bytes_read;
    /* The record has ranges, so a merge of some objects cannot move the base. */
    if (m->target.can_record && q->selection == NULL)
        m->plan.write_record = merge_write_record;
    return plan_apply(&m->plan, q->other, target, error);
}

t4_status
travel_merge(const struct travel_context *c, const struct travel_request *q,
             t4_report *report, struct error *error)
{
    t4_status status;
    unsigned attempts = 0;
    bool is_outdated;

    do {
        struct merge m = {.context = c, .request = q, .past = travel_past(c)};

        *error = (struct error){0};
        plan_init(&m.plan, c, q, report);
        status = merge_once(&m, error);
        is_outdated = m.plan.is_outdated && !c->progress->has_begun;
        if (is_outdated) /* the next attempt has its own */
            report->n_warnings = (size_t)(report->warned = 0);
        past_close(m.fork_view);
        past_close(m.undone_fork_view);
        travel_close(&m.fork_database);
        merge_side_close(&m.source);
        merge_side_close(&m.target);
        plan_free(&m.plan);
    } while (is_outdated && ++attempts < MERGE_ATTEMPTS);
    return status;
}

/* --- restores ----------------------------------------------------------------------- */

struct t4_slice *
travel_named_keys(const struct travel_request *q)
{
    struct t4_slice *key = mem_alloc(q->n_keys * sizeof *key);

    memcpy(key, q->keys, q->n_keys * sizeof *key);
    qsort(key, q->n_keys, sizeof *key, slice_order);
    return key;
}

/* Keys that already have their old value drop out later. */
static t4_status
add_named_keys(struct steps *s, struct error *error)
{
    size_t n = s->request->n_keys;
    struct t4_slice *key = travel_named_keys(s->request);
    struct past past = travel_past(s->context);
    struct past_span span = {0};
    struct past_view_options o;
    struct past_view *view;
    t4_status status;
    t4_kv kv;

    past_span_add(&span, key[0]);
    past_span_add(&span, key[n - 1]);
    o = past_span_lookups(&span, s->database);
    o.moment = travel_moment(s->request->at);
    status = past_open(&past, &o, &view, error);
    if (status == T4_OK)
        s->report->at = past_moment(view);
    for (size_t i = 0; i < n && status == T4_OK; i++)
        if ((i == 0 || !slice_equal(key[i], key[i - 1])) &&
            (status = past_get(view, key[i], &kv, error)) == T4_OK)
            steps_add(s, &(t4_difference){.key = key[i], .after = past_existing(&kv)});
    s->report->bytes_read += (int64_t)past.bytes_read;
    past_close(view);
    past_span_free(&span);
    mem_free(key);
    return status;
}

static t4_status
restore_keys(const struct travel_context *c, const struct travel_request *q,
             t4_report *report, struct error *error)
{
    struct past_database database;
    struct steps steps = {c, q, report, .database = &database};
    struct travel_comparison what = {travel_view_options(q, (t4_moment){0}),
                                     travel_view_options(q, q->at), steps_add, &steps,
                                     false};
    t4_status status = travel_open_target(c, q, q->branch, &database, error);

    what.before.moment.revision = c->progress->present;
    what.before.database = what.after.database = database;
    if (status == T4_OK)
        status = q->n_keys > 0 ? add_named_keys(&steps, error)
                               : travel_compare(c, &what, report, error);
    if (status == T4_OK)
        status = steps_apply(&steps, error);
    steps_free(&steps);
    travel_close(&database);
    return status;
}

/* A diff also reads revisions from before the kept log, but a restore of everything cannot. */
static t4_status
check_in_log(const struct travel_context *c, const struct travel_request *q,
             struct error *error)
{
    struct history_moment moment = travel_moment(q->at);
    struct past_database d;
    t4_status status = travel_open(c, q->branch, &d, error);

    if (status == T4_OK) {
        struct history_options o = travel_history_options(c, &d);

        status = history_find(&o, &moment, &(struct history_point){}, error);
    }
    travel_close(&d);
    return status;
}

t4_status
travel_restore(const struct travel_context *c, const struct travel_request *q,
               t4_report *report, struct error *error)
{
    struct travel_scripts scripts = {report, q->keep_scripts};
    struct node_restore_request whole = {.moment = travel_moment(q->at),
                                         .with_users = q->with_users,
                                         .if_revision = q->if_revision,
                                         .review = travel_choose_scripts,
                                         .review_arg = &scripts};
    struct travel_leader leader;
    t4_status status;

    if (travel_names_objects(q))
        return travel_restore_objects(c, q, report, error);
    if (travel_restores_keys(q))
        return restore_keys(c, q, report, error);
    if (q->dry_run) {
        struct travel_request diff = *q;

        diff.other = q->branch;
        diff.before = (t4_moment){0};
        status = travel_diff(c, &diff, report, error);
        if (status == T4_E_PRECONDITION && c->node == NULL) /* it has no present */
            error_hint(error, START_THE_TARGET);
        if (status == T4_OK)
            status = check_in_log(c, q, error);
        return status == T4_OK && !q->keep_scripts
                   ? travel_preview_scripts(c, q, report, error)
                   : status;
    }
    status = travel_lead(c, q->branch, &leader, error);
    if (status == T4_OK)
        status = travel_restore_node(c, &leader, &whole, report, error);
    travel_release(&leader);
    return status;
}

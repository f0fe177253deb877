/*
 * call.c - runs a function, and checks at commit that what it read is still true.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "data/script/script_int.h"

static enum etcd_error
find_conflict(const struct script_work *w, struct txn *now, int64_t since, bool *conflict)
{
    struct byte_reader r = reader_of(buffer_slice(&w->reads));
    enum etcd_error error = ETCD_OK;

    while (error == ETCD_OK && !*conflict && reader_left(&r) > 0) {
        struct t4_slice key = reader_counted(&r), range_end = reader_counted(&r);

        error = txn_changed_since(now, key, range_end, since, conflict);
    }
    return error;
}

/* The written keys count as read, so script_rebase() also notices a write after this check. */
static enum etcd_error
check_revision(struct script_work *w, int64_t revision)
{
    bool has_changed = revision > w->revision;
    enum etcd_error error;

    for (size_t i = 0; i < txn_count_writes(w->txn); i++) {
        const struct mutation *m = txn_write_at(w->txn, i);

        if (m == NULL)
            continue;
        buffer_append_counted(&w->reads, m->key);
        buffer_append_counted(&w->reads, slice_of(NULL, 0));
    }
    error = find_conflict(w, w->txn, revision, &has_changed);
    if (error != ETCD_OK || !has_changed)
        return error;
    return WORK_FAIL(w, CODE_FAILED_PRECONDITION,
                     "the keys that the function uses are not those of revision %" PRId64
                     ", so nothing was written; try it again with a dry run",
                     revision);
}

static enum etcd_error
call_function(struct script_work *w, const struct script_request *r)
{
    struct script_item *function = catalog_item(w->catalog, DECLARES_FUNCTION, r->name);
    struct t4_run run = {
        .json = r->json, .strings = r->strings, .n_strings = r->n_strings};
    struct t4_session s = {.work = w,
                           .item = function,
                           .brief = w->brief,
                           .is_conditional = r->if_revision != 0};
    struct t4_slice shown = abridged(r->name);
    enum etcd_error error;

    if (function == NULL)
        return WORK_FAIL(
            w, CODE_NOT_FOUND,
            "there is no function \"%.*s\"; t4 script list shows the modules",
            SLICE_ARGS(shown));
    if (manage_check_version(w, r, function->module) != ETCD_OK)
        return ETCD_FAILURE;
    if (w->brief && function->slow)
        return work_retry(w, RETRY_ON_WORKER);
    w->function = function;
    s.module = function->module;
    w->wait.is_allowed = r->may_wait;
    error = run_item(&s, &run);
    if (error == ETCD_OK && s.is_conditional)
        error = check_revision(w, r->if_revision);
    if (error != ETCD_OK || txn_count_writes(w->txn) > 0 || w->lease_changes.len > 0)
        w->wait.is_wanted = false;
    if (w->retry == RETRY_ON_WORKER)
        function->slow = true;
    else if (!w->brief)
        function->slow =
            s.fuel > BRIEF_FUEL || s.n_reads > BRIEF_KEYS || s.ran_ns > BRIEF_NS;
    return error;
}

enum etcd_error
script_call(struct script_work *w, const struct script_request *r)
{
    enum etcd_error error = w->explains ? manage_prepare_dry_run(w, r) : ETCD_OK;

    return error == ETCD_OK ? call_function(w, r) : error;
}

/* A problem counts as a conflict: the next attempt runs in the role, and reports it. */
static bool
leases_are_valid(struct script_work *w)
{
    const struct lease_change *granted = (const void *)w->lease_changes.data;
    int64_t last = 0;

    for (size_t i = 0; i < w->lease_changes.len / sizeof *granted; i++)
        if (lease_find(w->leases, granted[i].id) != NULL)
            return false;
    for (size_t at = 0; at < w->used_leases.len; at += sizeof last) {
        int64_t id = (int64_t)get_u64le(w->used_leases.data + at);

        if (id != last && (!script_lease_exists(w, id) ||
                           (!w->function->module->header.definer &&
                            w->hooks->permit_lease(w, T4_ACCESS_WRITE, id) != ETCD_OK)))
            return false;
        last = id;
    }
    return true;
}

enum etcd_error
script_rebase(struct script_work *w, struct txn *txn, int64_t revision,
              struct lease_table *leases, bool *conflict)
{
    const struct txn *overlay = w->txn;
    bool overtaken = revision != w->revision;
    enum etcd_error error = ETCD_OK;

    w->leases = leases;
    *conflict = (overtaken && w->knows_revision) || !leases_are_valid(w);
    if (*conflict)
        w->retry = RETRY_IN_ROLE;
    else if (overtaken && w->reads.len > 0)
        error = find_conflict(w, txn, w->revision, conflict);
    if (error == ETCD_TOO_MUCH_WORK) { /* a run in the role needs no such check */
        error = ETCD_OK;
        *conflict = true;
    }
    txn_use_budget(txn, NULL); /* the module's limits apply to the rest */
    w->txn = txn;
    w->revision = revision;
    for (size_t i = 0; error == ETCD_OK && !*conflict && i < txn_count_writes(overlay);
         i++) {
        const struct mutation *m = txn_write_at(overlay, i);

        if (m != NULL)
            error = txn_write(txn, m->key,
                              m->flags & MUTATION_TOMBSTONE ? NULL : &m->value, m->lease);
    }
    return error;
}

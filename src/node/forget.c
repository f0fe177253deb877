/*
 * forget.c - removes old values from the present state, for t4 forget and by time.
 *
 * Besides the versions that a compaction removes, two kinds of records have such values: stored
 * responses, and replaced versions of modules.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/memory.h"
#include "data/script/receipt.h"
#include "node/erasure.h"
#include "node/evaluation_int.h"

/* --- modules ------------------------------------------------------------------------ */

/* This includes the last version of a pruned module. */
static t4_status
drop_replaced(struct evaluation *e, struct mvcc_reader *reader, struct forget_work *w,
              struct catalog **next)
{
    struct buffer key = {0}, ikey = {0};
    t4_status status = T4_OK;
    struct module_version v;
    struct t4_slice name;

    for (size_t at = 0;
         status == T4_OK && catalog_next_version(e->catalog, &at, &name, &v);) {
        const struct script_module *m = catalog_module(e->catalog, name);
        struct version record;

        if (m != NULL && v.number == m->version.number)
            continue;
        buffer_clear(&ikey);
        buffer_append_u8(&ikey, SPACE_SYSTEM);
        buffer_append_slice(&ikey, module_version_key(&key, name, v.number));
        status = mvcc_get(reader, buffer_slice(&ikey), STAMP_NEWEST, &record);
        /* No record says when it was replaced, so the entry that loaded it decides. */
        if (status != T4_OK || record.stamp > w->moment)
            continue;
        catalog_apply(next, buffer_slice(&key), NULL);
        buffer_printf(&w->versions, "%.*s@%" PRIu64 "%c", SLICE_ARGS(name), v.number,
                      '\0');
    }
    buffer_free(&ikey);
    buffer_free(&key);
    return status;
}

static enum etcd_error
forget_versions(struct evaluation *e, struct forget_work *w, bool dry_run)
{
    struct mvcc_reader reader;
    struct catalog *next;
    enum etcd_error error;
    t4_status status = mvcc_read_begin(e->core->mvcc, &reader);

    if (status != T4_OK)
        return etcd_read_error(status);
    next = catalog_ref(e->catalog);
    buffer_clear(&w->versions);
    status = drop_replaced(e, &reader, w, &next);
    mvcc_read_end(&reader);
    catalog_seal(next);
    error = etcd_read_error(status);
    if (w->versions.len > 0)
        w->step.index = e->now.index + 1;
    if (error == ETCD_OK && !dry_run)
        error = scripts_log_catalog(e, next);
    w->has_looked = error == ETCD_OK;
    catalog_unref(next);
    return error;
}

/* --- stored responses, and the compaction ------------------------------------------- */

/* There is always an entry, because the built-in store gets its checkpointer only with one. */
static enum etcd_error
compact(struct evaluation *e, const struct node_forget *f)
{
    return f->revision > e->now.compacted
               ? apply_compaction(e, f->revision)
               : apply_effects(e, &(struct effects){.urgent = true});
}

static enum etcd_error
forget_responses(struct evaluation *e, struct forget_work *w, bool dry_run)
{
    struct node_forget *f = &w->step;
    struct receipt_blanks *blanks = mem_zalloc(sizeof *blanks);
    struct mvcc_reader reader;
    enum etcd_error error = etcd_read_error(mvcc_read_begin(e->core->mvcc, &reader));

    if (error == ETCD_OK) {
        error = receipt_blank(&reader, f->revision, &f->after, blanks);
        mvcc_read_end(&reader);
    }
    f->is_done = blanks->n == 0 && !blanks->has_more;
    if (blanks->newest_blank > f->index)
        f->index = blanks->newest_blank;
    if (blanks->n > 0 ||
        (f->is_done && (f->revision > e->now.compacted || w->must_cut_now)))
        f->index = e->now.index + 1;
    if (error == ETCD_OK && !dry_run && blanks->n > 0)
        error = apply_effects(e, &(struct effects){.extra = blanks->record,
                                                   .n_extra = blanks->n,
                                                   .urgent = true});
    else if (error == ETCD_OK && !dry_run && f->is_done)
        error = compact(e, f);
    mem_free(blanks);
    return error;
}

void
forget_evaluate(struct evaluation *e, struct node_request *r)
{
    struct forget_work *w = container_of(r->forget, struct forget_work, step);
    enum etcd_error error;

    if (!r->dry_run && e->core->identity.format < DATA_FORMAT_FORGETTING)
        error = ETCD_FORMAT_TOO_OLD;
    else if (w->step.revision > e->now.revision)
        error = ETCD_FUTURE_REVISION;
    else if (!w->has_looked)
        error = forget_versions(e, w, r->dry_run);
    else
        error = forget_responses(e, w, r->dry_run);
    apply_answer(e, r, error);
}

/* --- by time ------------------------------------------------------------------------ */

void
forget_expire_receipts(struct evaluation *e, struct node_request *r)
{
    struct receipt_clock now = scripts_receipt_clock(e);
    enum receipts_left left = RECEIPTS_YOUNG;
    enum etcd_error error = leases_begin_txn(e);
    struct buffer records = {0};

    if (error == ETCD_OK) {
        error = receipt_expire(e->txn, &e->reader, &e->core->options.script, &now,
                               &records, &left);
        mvcc_read_end(&e->reader);
    }
    if (error == ETCD_OK && records.len > 0)
        error = apply_effects(
            e, &(struct effects){.extra = (const void *)records.data,
                                 .n_extra = records.len / sizeof(struct mutation),
                                 .urgent = true});
    e->receipts = error == ETCD_OK ? left : RECEIPTS_YOUNG;
    buffer_free(&records);
    apply_answer(e, r, error);
}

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
#include "base/units.h"
#include "data/script/receipt.h"
#include "node/erasure.h"
#include "node/evaluation/evaluation_int.h"

/* --- modules ------------------------------------------------------------------------ */

/* Finds the index of the entry that wrote a record. */
static t4_status
read_stamp(struct mvcc_reader *reader, struct t4_slice key, uint64_t *stamp)
{
    struct buffer ikey = {};
    struct version record = {};
    t4_status status;

    buffer_append_u8(&ikey, SPACE_SYSTEM);
    buffer_append_slice(&ikey, key);
    status = mvcc_get(reader, buffer_slice(&ikey), STAMP_NEWEST, &record);
    *stamp = record.stamp;
    buffer_free(&ikey);
    return status;
}

/* Of one module, or of all if `only` is NULL.  That includes the last version of a pruned one. */
static t4_status
drop_replaced(struct evaluation *e, struct mvcc_reader *reader,
              const struct t4_slice *only, struct forget_work *w, struct catalog **next)
{
    struct buffer key = {0};
    t4_status status = T4_OK;
    struct module_version v;
    struct t4_slice name;

    for (size_t at = 0;
         status == T4_OK && catalog_next_version(e->catalog, &at, &name, &v);) {
        const struct script_module *m = catalog_module(e->catalog, name);
        uint64_t loaded;

        if ((only != NULL && !slice_equal(name, *only)) ||
            (m != NULL && v.number == m->version.number))
            continue;
        status = read_stamp(reader, module_version_key(&key, name, v.number), &loaded);
        /* No record says when it was replaced, so the entry that loaded it decides. */
        if (status != T4_OK || loaded > w->moment)
            continue;
        catalog_apply(next, buffer_slice(&key), NULL);
        buffer_printf(&w->versions, "%.*s@%" PRIu64 "%c", SLICE_ARGS(name), v.number,
                      '\0');
    }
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
    status = drop_replaced(e, &reader, NULL, w, &next);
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

/* What is known of the last change of a module. */
struct last_change {
    uint64_t index, time_ms;
    bool has_replaced; /* versions */
};

static bool
names_module(const struct module_load *load, struct t4_slice name)
{
    struct load_change change;

    for (struct byte_reader r = reader_of(load->changes); load_read_change(&r, &change);)
        if (slice_equal(change.name, name))
            return true;
    return false;
}

/* A pruned module has no record of its own, so those of its loads count. */
static t4_status
find_last_change(const struct catalog *c, struct mvcc_reader *reader,
                 struct t4_slice name, struct last_change *out)
{
    const struct script_module *m = catalog_module(c, name);
    struct buffer key = {};
    t4_status status = T4_OK;

    *out = (struct last_change){};
    for (struct module_version v = {};
         v.number < INT64_MAX && catalog_version_from(c, name, v.number + 1, &v);) {
        out->time_ms = v.time_ms;
        out->has_replaced |= m == NULL || v.number != m->version.number;
    }
    if (m != NULL && out->has_replaced)
        status = read_stamp(reader, module_key(&key, name), &out->index);
    for (struct module_load load = {.number = UINT64_MAX};
         m == NULL && status == T4_OK && catalog_load_below(c, load.number, &load);) {
        uint64_t index;

        if (!names_module(&load, name))
            continue;
        status = read_stamp(reader, load_key(&key, load.number), &index);
        out->index = index > out->index ? index : out->index;
        out->time_ms = load.time_ms > out->time_ms ? load.time_ms : out->time_ms;
    }
    buffer_free(&key);
    return status;
}

/*
 * A rollback leaves no time, so any version may have been current until its module's last change.
 * They go once the store has given up the entry of that change.  A fork or a re-seed gives up
 * recent entries too, so the last load must also be old enough.  Data format 6 keeps them, as
 * t4 0.6.0 does.
 */
void
forget_expire_versions(struct evaluation *e, struct node_request *r)
{
    uint64_t retention_ms = e->core->options.checkpoint.retention_ns / MILLISECOND;
    uint64_t now_ms = apply_next_time_ms(e);
    struct forget_work w = {.moment = r->forget->index};
    struct t4_slice name, previous = slice_str("");
    struct mvcc_reader reader;
    struct module_version v;
    struct catalog *next;
    enum etcd_error error;
    bool must_return = false;
    t4_status status = mvcc_read_begin(e->core->mvcc, &reader);

    if (status != T4_OK) {
        apply_answer(e, r, etcd_read_error(status));
        return;
    }
    next = catalog_ref(e->catalog);
    for (size_t at = 0;
         status == T4_OK && catalog_next_version(e->catalog, &at, &name, &v);) {
        struct last_change last;

        if (slice_equal(name, previous))
            continue;
        previous = name;
        status = find_last_change(e->catalog, &reader, name, &last);
        if (status != T4_OK || !last.has_replaced || last.index > w.moment)
            continue;
        if (last.time_ms + retention_ms > now_ms ||
            e->core->identity.format < DATA_FORMAT_MODULE_EXPIRY)
            must_return = true;
        else
            status = drop_replaced(e, &reader, &name, &w, &next);
    }
    mvcc_read_end(&reader);
    catalog_seal(next);
    error = status == T4_OK ? scripts_log_catalog(e, next) : etcd_read_error(status);
    if (status == T4_OK && error == ETCD_OK && !must_return)
        e->modules_swept = w.moment;
    catalog_unref(next);
    buffer_free(&w.versions);
    apply_answer(e, r, error);
}

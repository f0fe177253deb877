/*
 * run_read.c - reads a run record by record: all of it, or the part between two keys.
 *
 * One file at a time is in memory.  If the reader wants that, a missing or damaged file
 * is made again, as long as the log still has everything for it (rebuild.c).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/task.h"
#include "base/hints.h"
#include "base/memory.h"
#include "data/history/history.h"
#include "format/record.h"
#include "log/objectlog/survey.h"
#include "plugin/object/fate.h"

#define FILES_AHEAD 8u

t4_status
run_fetch(struct objectlog *log, const struct checkpoint_run *name, struct run_index *run,
          struct error *error)
{
    struct buffer object = {0};
    char key[SST_KEY_BYTES];
    t4_status status;

    run_key(key, name->sha256, name->term, name->index);
    status = objectlog_fetch(log, key, RUN_OBJECT_MAX, &object, error);
    if (status == T4_OK) {
        if (!sha256_is(buffer_slice(&object), name->sha256))
            status =
                error_set(error, T4_E_CORRUPT, "its content does not match its name");
        else
            status = run_index_decode(buffer_slice(&object), run, error);
        if (status != T4_OK) {
            error_wrap(error, "the object %s", key);
            error_hint(error, LOST_OBJECT_HINT);
        }
    } else if (status == T4_E_NOTFOUND) {
        status =
            error_set(error, T4_E_CORRUPT,
                      "the object %s is missing, although a checkpoint names it", key);
        error_hint(error, LOST_OBJECT_HINT);
    }
    buffer_free(&object);
    return status;
}

t4_status
run_reader_open(struct run_reader *r, struct objectlog *log,
                const struct checkpoint_run *name, bool mends, struct error *error)
{
    t4_status status;

    *r = (struct run_reader){.log = log, .mends = mends};
    status = run_fetch(log, name, &r->run, error);
    if (status != T4_OK)
        return status;
    sst_filter_free(&r->run.filter);
    r->end = r->run.n;
    r->system = r->run.system.len > 0;
    return T4_OK;
}

void
run_reader_limit(struct run_reader *r, struct t4_slice first, struct t4_slice last)
{
    run_find(&r->run, first, last, &r->next, &r->end);
    r->system = false;
    record_key_encode(&r->from, first, STAMP_NEWEST);
    record_key_end(&r->to, last);
}

static void
close_file(struct run_reader *r)
{
    if (r->sst == NULL)
        return;
    sst_cursor_free(&r->cursor);
    sst_close(r->sst);
    r->sst = NULL;
}

void
run_reader_close(struct run_reader *r)
{
    close_file(r);
    buffer_free(&r->object);
    buffer_free(&r->from);
    buffer_free(&r->to);
    run_index_free(&r->run);
}

typedef t4_status check_fn(struct t4_slice object, const struct sst_info *info,
                           struct error *error);

static t4_status
fetch_file(struct objectlog *log, const struct run_index *run, size_t which, bool mends,
           check_fn *check, struct buffer *object, struct error *error)
{
    const struct run_sst *file = &run->sst[which];
    char key[SST_KEY_BYTES];
    struct error reason;
    t4_status status;

    sst_key(key, file->info.sha256, file->term, file->index);
    /* A merge has a buffer for each run, so none should keep the size of its largest file. */
    buffer_free(object);
    if (file->info.object_bytes <= SST_OBJECT_MAX)
        buffer_reserve(object, file->info.object_bytes);
    status = objectlog_fetch(log, key, sst_fetch_limit(&file->info), object, error);
    if (status == T4_E_NOTFOUND)
        status =
            error_set(error, T4_E_CORRUPT,
                      "the object %s is missing, although a checkpoint needs it", key);
    else if (status == T4_OK &&
             (status = check(buffer_slice(object), &file->info, error)) != T4_OK)
        error_wrap(error, "the object %s", key);
    if (status != T4_E_CORRUPT)
        return status;
    error_hint(error, LOST_OBJECT_HINT);
    if (!mends || rebuild_file(log, run, which, object, &reason) != T4_OK)
        return T4_E_CORRUPT;
    return T4_OK;
}

t4_status
run_fetch_file(struct objectlog *log, const struct run_index *run, size_t which,
               bool mends, struct buffer *object, struct error *error)
{
    return fetch_file(log, run, which, mends, sst_check_object, object, error);
}

/* The store may refuse a rebuilt file, so only a second fetch shows that it is back. */
t4_status
run_check_file(struct objectlog *log, const struct run_index *run, size_t which,
               const struct record_copy *source, struct buffer *object,
               struct error *error)
{
    t4_status status = run_fetch_file(log, run, which, false, object, error);

    if (status == T4_E_CORRUPT && source != NULL &&
        (rebuild_from_copy(log, *source, run, which, object) ||
         rebuild_file(log, run, which, object, &(struct error){0}) == T4_OK))
        status = run_fetch_file(log, run, which, false, object, error);
    return status;
}

void
run_prefetch_file(struct objectlog *log, const struct run_sst *file)
{
    char key[SST_KEY_BYTES];

    sst_key(key, file->info.sha256, file->term, file->index);
    objectlog_prefetch(log, key, file->info.object_bytes);
}

t4_status
run_check_checkpoint(struct objectlog *log, const struct checkpoint_object *checkpoint,
                     uint64_t after_term, const struct record_copy *source,
                     struct error *error)
{
    struct buffer object = {0};
    uint64_t bytes = 0;
    t4_status status = T4_OK;

    for (uint32_t i = 0; i < checkpoint->n_runs; i++)
        bytes += checkpoint->run[i].bytes;
    task_step(task_current(), "checking a checkpoint's files", TASK_BYTES, bytes);
    for (uint32_t i = 0; i < checkpoint->n_runs && status == T4_OK; i++) {
        uint64_t term = checkpoint->run[i].term;
        struct run_index run;

        if (term <= after_term &&
            object_is_inherited(objectlog_options(log)->store, term))
            continue; /* its index lies in another store */
        status = run_fetch(log, &checkpoint->run[i], &run, error);
        if (status != T4_OK)
            break;
        for (size_t k = 0, ahead = 1; k < run.n && status == T4_OK; k++) {
            for (; ahead < run.n && ahead <= k + FILES_AHEAD; ahead++)
                if (run.sst[ahead].term > after_term)
                    run_prefetch_file(log, &run.sst[ahead]);
            if (run.sst[k].term > after_term)
                status = run_check_file(log, &run, k, source, &object, error);
            task_advance(task_current(), TASK_BYTES, run.sst[k].info.object_bytes);
        }
        run_index_free(&run);
    }
    buffer_free(&object);
    return status;
}

bool
history_is_damaged(struct objectlog *log)
{
    const struct manifest_object *m = objectlog_manifest(log);
    struct checkpoint_object *checkpoint = mem_zalloc(sizeof *checkpoint);
    struct error error = {0};
    t4_status status = objectlog_check_chain(log, &error);

    for (uint32_t k = 0; status == T4_OK && k < m->n_checkpoints; k++) {
        bool is_newest = m->checkpoint[k].index == m->newest.index;

        status = objectlog_fetch_checkpoint(log, &m->checkpoint[k], checkpoint, &error);
        if (status == T4_OK)
            status = run_check_checkpoint(log, checkpoint, is_newest ? 0 : UINT64_MAX,
                                          NULL, &error);
    }
    mem_free(checkpoint);
    return status == T4_E_CORRUPT;
}

static t4_status
open_next(struct run_reader *r, struct error *error)
{
    t4_status status;

    close_file(r);
    if (r->next == r->end && r->system) {
        r->system = false;
        status = sst_open(buffer_slice(&r->run.system), &r->sst, error);
        if (status != T4_OK)
            return error_wrap(error, "reading the system records of a run"), status;
    } else if (r->next < r->end) {
        status = fetch_file(r->log, &r->run, r->next, r->mends,
                            r->checks_blocks ? sst_check_blocks : sst_check_object,
                            &r->object, error);
        if (status == T4_E_CORRUPT &&
            rebuild_from_copy(r->log, r->copy, &r->run, r->next, &r->object))
            status = T4_OK;
        if (status == T4_OK)
            status = sst_open(buffer_slice(&r->object), &r->sst, error);
        if (status != T4_OK)
            return history_doubt_damage(r->log, r->checkpoint, status, error);
        r->next++;
        task_advance(task_current(), TASK_BYTES, r->object.len);
    } else {
        return T4_E_NOTFOUND;
    }
    sst_cursor_init(&r->cursor, r->sst);
    return T4_OK;
}

static t4_status
next_record(void *state, struct t4_slice *key, struct t4_slice *value,
            struct error *error)
{
    struct run_reader *r = state;
    bool limited = r->to.len > 0, begins = false;
    t4_status status;

    for (;;) {
        if (r->sst != NULL) {
            status = begins && limited
                         ? sst_cursor_seek(&r->cursor, buffer_slice(&r->from), key, value,
                                           error)
                         : sst_cursor_next(&r->cursor, key, value, error);
            if (status == T4_OK && limited &&
                slice_compare(*key, buffer_slice(&r->to)) >= 0)
                return T4_E_NOTFOUND;
            if (status != T4_E_NOTFOUND)
                return status;
        }
        status = open_next(r, error);
        if (status != T4_OK)
            return status;
        begins = true;
    }
}

struct sst_source
run_reader_source(struct run_reader *r)
{
    return (struct sst_source){next_record, r};
}

/*
 * rebuild.c - makes a missing or damaged file of a run again.
 *
 * The log determines the content of a file.  For an upper run, the run's interval is
 * enough.  For a base, it takes everything up to its end: an older checkpoint and the log
 * since then, or the log from its first entry.  The start of a file determines where it
 * ends.  So the same bytes come out, and the hash in the name proves it.  A result with
 * another hash is thrown away.
 *
 * This needs the log of that time.  The store has it from the oldest listed checkpoint
 * on, as archives.  An older file can come from the leader's engine, by the same proof.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/usage.h"
#include "base/usage/workers.h"
#include "data/history/history.h"
#include "format/entry.h"

/* We give up if the changes of one file's keys exceed this, or a client's share of memory. */
#define SORTED_MAX (UINT64_C(512) << 20)

struct rebuild {
    struct objectlog *log;
    const struct run_index *run;
    const struct run_sst *file;
    struct sst_sorter changes;
    struct usage_holding memory; /* of the changes */
    struct buffer end;           /* the first internal key after the file's last one */
    uint64_t oldest, newest;     /* other files have the last key's other versions */
    /* Runs of the checkpoint that we start from, newest first. */
    struct run_reader *older;
    uint32_t n_older;
};

/*
 * --- its sources
 * ------------------------------------------------------------------------------
 */

static t4_status
take_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct rebuild *r = arg;
    struct change_target target = {
        .memory = &r->changes, .lo = r->file->info.first, .hi = buffer_slice(&r->end)};
    struct entry e;
    t4_status status;

    if (entry_head(bytes, &e) &&
        ((uint64_t)e.revision < r->oldest || (uint64_t)e.revision > r->newest))
        target.hi = r->file->info.last;
    status = history_sort_entry(&target, index, bytes, NULL, error);
    if (status != T4_OK)
        return status;
    usage_hold(&r->memory, workers_account(), USAGE_WORK_MEMORY, r->changes.region.bytes);
    return r->memory.amount <= SORTED_MAX &&
                   (usage_is_privileged(r->memory.account) ||
                    r->memory.amount <=
                        usage_capacity(r->memory.account, USAGE_WORK_MEMORY) / 2)
               ? T4_OK
               : error_set(error, T4_E_NOMEM, "too much was written to these keys");
}

static void
begin_anew(struct rebuild *r)
{
    for (uint32_t i = 0; i < r->n_older; i++)
        run_reader_close(&r->older[i]);
    r->n_older = 0;
    sst_sorter_clear(&r->changes);
    usage_hold(&r->memory, NULL, USAGE_WORK_MEMORY, 0);
}

/* Opens the runs of an older checkpoint, limited to the file's first and last key. */
static t4_status
open_older(struct rebuild *r, const struct checkpoint_object *o, struct error *error)
{
    t4_status status = T4_OK;

    for (uint32_t i = 0; i < o->n_runs && status == T4_OK; i++) {
        struct run_reader *reader = &r->older[r->n_older++];

        status = run_reader_open(reader, r->log, &o->run[i], false, error);
        if (status != T4_OK)
            break;
        run_reader_limit(reader, r->file->info.first, r->file->info.last);
        reader->next = run_find_version(&reader->run, r->file->info.first, r->newest);
    }
    return status;
}

/* --- the file ----------------------------------------------------------------------- */

/* Only the hash tells whether the lost file was skimmed, so this writes both variants. */
static t4_status
write_file(struct sst_source *records, const struct sst_info *lost, struct buffer *object,
           struct error *error)
{
    struct sst_writer *w = sst_writer_new(NULL), *skimming = sst_writer_new(NULL);
    struct t4_slice key, value;
    struct sst_info info;
    struct buffer from = {0};
    t4_status status = T4_OK;

    /* The sources may also have versions that belong to the files before and after it. */
    record_key_encode(&from, lost->first,
                      lost->continues ? lost->max_stamp : STAMP_NEWEST);
    sst_writer_imitate(w, lost);
    sst_writer_imitate(skimming, lost);
    sst_writer_skim(skimming);
    while (status == T4_OK && sst_writer_records(w) < lost->records) {
        status = records->next(records->state, &key, &value, error);
        if (status == T4_OK && slice_compare(key, buffer_slice(&from)) >= 0 &&
            (status = sst_writer_add(w, key, value, error)) == T4_OK)
            status = sst_writer_add(skimming, key, value, error);
    }
    if (status == T4_OK || status == T4_E_NOTFOUND)
        status = sst_writer_finish(w, object, &info, error);
    if (status == T4_OK && memcmp(info.sha256, lost->sha256, SHA256_BYTES) != 0)
        status = sst_writer_finish(skimming, object, &info, error);
    buffer_free(&from);
    sst_writer_free(skimming);
    sst_writer_free(w);
    return status;
}

static t4_status
make_file(struct rebuild *r, struct buffer *object, struct error *error)
{
    struct sst_source *source = mem_zalloc((r->n_older + 1) * sizeof *source);
    struct sst_merge *merge;
    struct sst_reduce reduce = {.compacted = r->run->compacted,
                                .is_base = r->run->is_base};
    struct sst_source records;
    t4_status status;

    source[0] = sst_sorter_source(&r->changes);
    for (uint32_t i = 0; i < r->n_older; i++)
        source[i + 1] = run_reader_source(&r->older[i]);
    merge = sst_merge_new(source, r->n_older + 1);
    reduce.source = sst_merge_source(merge);
    records = sst_reduce_source(&reduce);
    status = write_file(&records, &r->file->info, object, error);
    if (status == T4_OK)
        status = sst_check_object(buffer_slice(object), &r->file->info, error);
    sst_reduce_free(&reduce);
    sst_merge_free(merge);
    mem_free(source);
    return status;
}

/*
 * Tries one start: a checkpoint of the list (with its runs if the file is part of a
 * base), or none.
 */
static t4_status
try_from(struct rebuild *r, const struct checkpoint_object *o, struct buffer *object,
         struct error *error)
{
    static const struct chain_floor beginning = {0};
    uint64_t after = r->run->first_index;
    t4_status status = T4_OK;

    begin_anew(r);
    if (r->run->is_base)
        after = o != NULL ? o->index : 0;
    if (r->run->is_base && o != NULL)
        status = open_older(r, o, error);
    if (status == T4_OK)
        status = log_read(r->log, NULL, o != NULL ? &o->place : &beginning, after,
                          r->run->last_index, take_entry, r, error);
    return status == T4_OK ? make_file(r, object, error) : status;
}

bool
rebuild_may_succeed_later(t4_status status)
{
    return status == T4_E_UNAVAILABLE || status == T4_E_TIMEOUT ||
           status == T4_E_UNKNOWN || status == T4_E_BUSY || status == T4_E_IO ||
           status == T4_E_DENIED || status == T4_E_NOSPACE || status == T4_E_CANCELLED;
}

/*
 * Tries all possible starts, the nearest first.  The error is that of the last one, unless a
 * request has failed: that start may still work.
 */
static t4_status
try_all(struct rebuild *r, struct buffer *object, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(r->log);
    uint64_t highest = r->run->is_base ? r->run->last_index : r->run->first_index;
    t4_status status = T4_E_CORRUPT;
    struct error passing = {0};

    for (uint32_t i = 0; i < m->n_checkpoints && status != T4_OK; i++) {
        struct checkpoint_object *o;

        if (m->checkpoint[i].index > highest)
            continue;
        o = mem_alloc(sizeof *o);
        status = objectlog_fetch_checkpoint(r->log, &m->checkpoint[i], o, error);
        if (status == T4_OK)
            status = try_from(r, o, object, error);
        mem_free(o);
        if (status == T4_E_CANCELLED)
            return status;
        if (rebuild_may_succeed_later(status)) {
            passing = *error;
            passing.status = status;
        }
    }
    if (status != T4_OK)
        status = try_from(r, NULL, object, error);
    if (status == T4_OK || passing.status == T4_OK)
        return status;
    *error = passing;
    return passing.status;
}

/* An inherited file goes to the ancestor that wrote it, because readers look there. */
static void
put_back(struct objectlog *log, const struct run_sst *file, const struct buffer *object,
         const char *message)
{
    struct objectlog_options options = *objectlog_options(log);
    const struct ancestry *ancestry;
    char key[SST_KEY_BYTES];
    struct error reason;
    t4_status status = object_ancestry(objectlog_options(log)->store, &ancestry, &reason);

    sst_key(key, file->info.sha256, file->term, file->index);
    LOG_WARN(message, "object", key, NULL);
    if (status == T4_OK && file->term <= ancestry_inherited(ancestry)) {
        options.store = object_view(options.store, ancestry_owner(ancestry, file->term));
        log = objectlog_new(&options);
        status = objectlog_replace(log, key, buffer_slice(object), &reason);
        objectlog_close(log);
        object_close(options.store);
    } else if (status == T4_OK) {
        status = objectlog_replace(log, key, buffer_slice(object), &reason);
    }
    if (status != T4_OK)
        LOG_WARN("the rebuilt object could not be put back into the store", "object", key,
                 "reason", reason.message, NULL);
}

t4_status
rebuild_file(struct objectlog *log, const struct run_index *run, size_t which,
             struct buffer *object, struct error *error)
{
    struct rebuild r = {.log = log, .run = run, .file = &run->sst[which]};
    char key[SST_KEY_BYTES];
    t4_status status;

    sst_key(key, r.file->info.sha256, r.file->term, r.file->index);
    buffer_append_slice(&r.end, r.file->info.last);
    buffer_append_u8(&r.end, 0);
    r.oldest = run_file_is_continued(run, which) ? r.file[1].info.max_stamp + 1 : 0;
    r.newest = r.file->info.continues ? r.file->info.max_stamp : STAMP_NEWEST;
    r.older = mem_zalloc(CHECKPOINT_RUNS_MAX * sizeof *r.older);
    status = try_all(&r, object, error);
    begin_anew(&r);
    mem_free(r.older);
    sst_sorter_free(&r.changes);
    buffer_free(&r.end);
    if (status != T4_OK) {
        error_wrap(error, "rebuilding the object %s from the log", key);
        return status;
    }
    put_back(
        log, r.file, object,
        "an object of a checkpoint was missing or damaged, and was rebuilt from the log");
    return T4_OK;
}

bool
rebuild_from_copy(struct objectlog *log, struct record_copy copy,
                  const struct run_index *run, size_t which, struct buffer *object)
{
    struct rebuild r = {.run = run, .file = &run->sst[which]};
    t4_status status;

    if (copy.read == NULL)
        return false;
    copy.read(copy.arg, run, &r.file->info, &r.changes);
    status = make_file(&r, object, &(struct error){0});
    sst_sorter_free(&r.changes);
    if (status != T4_OK)
        return false;
    put_back(log, r.file, object,
             "an object of a checkpoint was missing or damaged, and was rebuilt from the "
             "storage engine");
    return true;
}

t4_status
history_rebuild(const struct rebuild_options *options, const struct run_index *run,
                size_t which, struct buffer *object, struct error *error)
{
    struct objectlog_options o = {.env = options->env,
                                  .store = options->store,
                                  .incarnation = options->incarnation,
                                  .address = "",
                                  .timeout_ns = options->timeout_ns};
    enum objectlog_found found;
    struct objectlog *log;
    t4_status status = objectlog_open(&o, &log, &found, error);

    if (status != T4_OK)
        return status;
    status = rebuild_file(log, run, which, object, error);
    objectlog_close(log);
    return status;
}

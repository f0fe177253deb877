/*
 * run_write.c - turns sorted records into files and a run index in the store.
 *
 * A file's name consists of the hash of its bytes and of the checkpoint that wrote it
 * first.  If a new file has the hash of one that the replaced manifest reaches, the run
 * names that one, and nothing is stored.  Any other file is stored under a name of this
 * checkpoint, which no other removal can be about to delete.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "data/checkpoint/checkpoint_int.h"
#include "format/entry.h"

/* --- sets of files ------------------------------------------------------------------ */

void
file_set_add(struct file_set *s, const uint8_t hash[SHA256_BYTES], uint64_t term,
             uint64_t index)
{
    array_make_room(s->at, s->n, s->capacity);
    memcpy(s->at[s->n].sha256, hash, SHA256_BYTES);
    s->at[s->n].term = term;
    s->at[s->n++].index = index;
}

static int
compare(const void *a, const void *b)
{
    const struct file_name *x = a, *y = b;
    int order = memcmp(x->sha256, y->sha256, SHA256_BYTES);

    if (order != 0)
        return order;
    if (x->term != y->term)
        return x->term < y->term ? -1 : 1;
    return x->index < y->index ? -1 : x->index > y->index;
}

void
file_set_sort(struct file_set *s)
{
    if (s->n > 0)
        qsort(s->at, s->n, sizeof *s->at, compare);
}

/* Returns the first one that is not below the name. */
static size_t
lower_bound(const struct file_set *s, const struct file_name *name)
{
    return partition_point(i, s->n, compare(&s->at[i], name) < 0);
}

const struct file_name *
file_set_find(const struct file_set *s, const uint8_t hash[SHA256_BYTES])
{
    struct file_name name = {.term = 0};
    size_t i;

    memcpy(name.sha256, hash, SHA256_BYTES);
    i = lower_bound(s, &name);
    return i < s->n && memcmp(s->at[i].sha256, hash, SHA256_BYTES) == 0 ? &s->at[i]
                                                                        : NULL;
}

bool
file_set_has(const struct file_set *s, const uint8_t hash[SHA256_BYTES], uint64_t term,
             uint64_t index)
{
    struct file_name name = {.term = term, .index = index};
    size_t i;

    memcpy(name.sha256, hash, SHA256_BYTES);
    i = lower_bound(s, &name);
    return i < s->n && compare(&s->at[i], &name) == 0;
}

void
file_set_insert(struct file_set *s, const uint8_t hash[SHA256_BYTES], uint64_t term,
                uint64_t index)
{
    if (file_set_has(s, hash, term, index))
        return;
    file_set_add(s, hash, term, index);
    file_set_sort(s);
}

void
file_set_free(struct file_set *s)
{
    mem_free(s->at);
    *s = (struct file_set){0};
}

/* --- writing ------------------------------------------------------------------------ */

static void
count_upload(struct run_target *t, uint64_t bytes)
{
    if (t->metrics != NULL)
        metric_add(t->metrics, METRIC_CHECKPOINT_UPLOADED, (int64_t)bytes);
}

static bool
has_format(const struct run_target *t, uint32_t format)
{
    return t->data_format >= format || objectlog_lock(t->log)->data_format >= format;
}

/* Readers would take a larger object for a damaged one. */
static t4_status
too_large(const struct run_target *t, const char *what, uint64_t limit,
          const char *remedy, struct error *error)
{
    error_set(error, T4_E_NOSPACE,
              "%s exceed the %" PRIu64 " MiB that a checkpoint has for them", what,
              limit >> 20);
    return error_hint(error, "%s%s", remedy,
                      has_format(t, DATA_FORMAT_LARGE_RUNS)
                          ? ""
                          : ", or let the data format rise to 7 (see t4 doctor)");
}

/* Puts the writer's current file into the store and into the run. */
static t4_status
finish_file(struct run_target *t, struct sst_writer *w, struct buffer *object,
            struct run_index *run, uint64_t *bytes, bool is_last, struct error *error)
{
    const struct file_name *same;
    char key[SST_KEY_BYTES];
    struct sst_info info;
    t4_status status = sst_writer_finish(w, object, &info, error);

    if (status != T4_OK)
        return status;
    *bytes += info.object_bytes;
    same = t->reuse != NULL ? file_set_find(t->reuse, info.sha256) : NULL;
    if (same != NULL) {
        t->reused += info.object_bytes;
        status = run_index_add(run, &info, same->term, same->index, error);
    } else {
        sst_key(key, info.sha256, t->term, t->index);
        status = t->uploads_early && !is_last
                     ? uploads_begin(t, key, object, error)
                     : uploads_put(t, key, buffer_slice(object), error);
        if (status != T4_OK)
            return status;
        count_upload(t, info.object_bytes);
        status = run_index_add(run, &info, t->term, t->index, error);
    }
    if (status == T4_OK && t->between != NULL)
        status = t->between(t->arg, error);
    return status;
}

static t4_status
write_files(struct run_target *t, struct sst_source *records, struct sst_writer *w,
            struct sst_writer *system, struct run_index *run, uint64_t *bytes,
            struct error *error)
{
    struct buffer object = {0};
    struct sst_info info;
    t4_status status;

    for (;;) {
        struct t4_slice key, value;

        status = records->next(records->state, &key, &value, error);
        if (status == T4_OK && key.data[0] == SPACE_SYSTEM) {
            status = sst_writer_add(system, key, value, error);
        } else if (status == T4_OK) {
            if (sst_writer_records(w) > 0 && sst_cut_here(w, key))
                status = finish_file(t, w, &object, run, bytes, false, error);
            if (status == T4_OK)
                status = sst_writer_add(w, key, value, error);
            /* That leaves room for the last block. */
            if (status == T4_OK &&
                sst_writer_bytes(w) > STORE_OBJECT_MAX - SST_OBJECT_MAX)
                status = too_large(t, "the versions of one key",
                                   STORE_OBJECT_MAX - SST_OBJECT_MAX,
                                   "compact the database", error);
        }
        if (status != T4_OK)
            break;
    }
    if (status == T4_E_NOTFOUND) /* the end of the records */
        status = sst_writer_records(w) > 0
                     ? finish_file(t, w, &object, run, bytes, true, error)
                     : T4_OK;
    if (status == T4_OK && sst_writer_records(system) > 0)
        status = sst_writer_finish(system, &run->system, &info, error);
    buffer_free(&object);
    return uploads_end(t, status, error);
}

static t4_status
put_index(struct run_target *t, const struct run_index *run, struct checkpoint_run *out,
          struct error *error)
{
    uint64_t limit =
        has_format(t, DATA_FORMAT_LARGE_RUNS) ? RUN_OBJECT_MAX : SMALL_RUN_MAX;
    struct buffer object = {0};
    char key[SST_KEY_BYTES];
    t4_status status;

    run_index_encode(&object, run);
    sha256(buffer_slice(&object), out->sha256);
    run_key(key, out->sha256, t->term, t->index);
    status = object.len <= limit
                 ? uploads_put(t, key, buffer_slice(&object), error)
                 : too_large(t, "the leases, modules and stored results of calls", limit,
                             "revoke leases", error);
    if (status == T4_OK)
        count_upload(t, object.len);
    buffer_free(&object);
    return status;
}

t4_status
run_write(struct run_target *t, struct sst_source *records, struct run_index *run,
          struct checkpoint_run *out, struct error *error)
{
    struct sst_filter_builder filter = {0};
    /* A base has every key, so a filter would exclude hardly anything. */
    struct sst_writer *w = sst_writer_new(run->is_base ? NULL : &filter);
    struct sst_writer *system = sst_writer_new(NULL);
    t4_status status;

    *out = (struct checkpoint_run){
        .term = t->term, .index = t->index, .is_base = run->is_base};
    if (has_format(t, DATA_FORMAT_INDEX_HASHES))
        sst_writer_set_format(w, SST_HASHES_INDEX);
    if (has_format(t, DATA_FORMAT_LARGE_RUNS) && !t->as_in_format_6)
        sst_writer_split_keys(w);
    if (has_format(t, DATA_FORMAT_SKIMMING) && !t->as_in_format_6)
        sst_writer_skim(w);
    status = write_files(t, records, w, system, run, &out->bytes, error);
    t->differs_from_format_6 |= run_has_continuations(run) || sst_writer_has_skimmed(w);
    sst_writer_free(system);
    sst_writer_free(w);
    if (status == T4_OK && run->n == 0 && run->system.len == 0)
        status = T4_E_NOTFOUND;
    if (status == T4_OK && !run->is_base)
        sst_filter_build(&filter, &run->filter);
    sst_filter_builder_free(&filter);
    run->counted = has_format(t, DATA_FORMAT_COUNTS) && run_can_count(run);
    return status == T4_OK ? put_index(t, run, out, error) : status;
}

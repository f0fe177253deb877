/*
 * moment.c - turns any kept moment into a checkpoint.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/moment.h"
#include "base/env/task.h"
#include "data/checkpoint/checkpoint_int.h"
#include "format/entry.h"
#include "format/record.h"

/* --- reading ------------------------------------------------------------------------ */

/* A run holds one version of each system record. */
static t4_status
read_run(struct moment *m, const struct checkpoint_run *name, struct error *error)
{
    struct buffer scratch = {0};
    struct run_reader reader;
    struct sst_source records = run_reader_source(&reader);
    struct t4_slice key, value, ikey;
    struct version v;
    t4_status status = run_reader_open(&reader, m->source.log, name, false, error);

    reader.next = reader.end; /* skip the files */
    while (status == T4_OK &&
           (status = records.next(records.state, &key, &value, error)) == T4_OK) {
        if (record_value_decode(value, &v) &&
            record_key_decode(key, &scratch, &ikey, &v.stamp))
            system_records_put(&m->system, slice_of(ikey.data + 1, ikey.len - 1),
                               v.flags & VERSION_TOMBSTONE ? NULL : &v.value);
        else
            status = error_set(error, T4_E_CORRUPT,
                               "a system record of a checkpoint is damaged");
    }
    run_reader_close(&reader);
    buffer_free(&scratch);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
read_runs(struct moment *m, struct error *error)
{
    t4_status status = T4_OK;

    for (uint32_t i = m->base.n_runs; i-- > 0;) {
        const struct checkpoint_run *run = &m->base.run[i];
        char key[SST_KEY_BYTES];

        run_key(key, run->sha256, run->term, run->index);
        objectlog_prefetch(m->source.log, key, RUN_OBJECT_MAX);
    }
    for (uint32_t i = m->base.n_runs; i-- > 0 && status == T4_OK;)
        status = read_run(m, &m->base.run[i], error);
    return status;
}

static t4_status
take_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct moment *m = arg;
    struct byte_reader r = reader_of(bytes);
    struct mutation change;
    struct entry e;

    task_advance(task_current(), TASK_ENTRIES, 1);
    entry_decode_head(&r, &e);
    for (uint32_t i = 0; i < e.mutations && entry_next(&r, &change); i++)
        if (change.space == SPACE_SYSTEM)
            system_records_put(&m->system, change.key,
                               change.flags & MUTATION_TOMBSTONE ? NULL : &change.value);
    if (!entry_end(&r))
        return error_set(error, T4_E_CORRUPT, "log entry %llu cannot be decoded",
                         (unsigned long long)index);
    m->is_too_long |= m->entries.len + bytes.len > BUILD_BYTES;
    if (m->is_too_long)
        buffer_free(&m->entries);
    else
        segment_entry_append(&m->entries, bytes);
    return T4_OK;
}

/* A state from before the compaction of t4 forget has older versions and stored responses. */
static t4_status
check_forgetting(const struct moment *m, const struct history_moment *when,
                 struct error *error)
{
    const struct forgetting *f = &objectlog_manifest(m->source.log)->forgetting;
    bool is_past = when->index != 0 || when->revision != 0 || when->time_ms != 0;

    if (f->number == 0 || !is_past || when->kept != NULL ||
        (m->point.index >= f->compacted_by && m->point.compacted >= f->revision))
        return T4_OK;
    error_set(error, T4_E_INVALID,
              "that moment would bring back what t4 forget is removing");
    return error_hint(error, "name a later moment, or restore only some keys");
}

t4_status
moment_open(struct moment *m, const struct history_options *source,
            const struct history_moment *when, struct error *error)
{
    t4_status status;

    *m = (struct moment){.source = *source};
    task_step(task_current(), "reading the log", TASK_ENTRIES, 0);
    status = history_base(source, when, &m->base, error);
    m->was_listed =
        manifest_lists(objectlog_manifest(source->log), m->base.term, m->base.index);
    if (status == T4_OK)
        status = history_doubt_damage(source->log, m->was_listed ? m->base.index : 0,
                                      read_runs(m, error), error);
    if (status == T4_OK)
        status = history_replay(source, when, &m->base, take_entry, m, &m->point, error);
    system_records_sort(&m->system);
    return status == T4_OK ? check_forgetting(m, when, error) : status;
}

void
moment_close(struct moment *m)
{
    system_records_free(&m->system);
    buffer_free(&m->entries);
}

/* --- writing ------------------------------------------------------------------------ */

static t4_status
build_entry(void *builder, uint64_t index, struct t4_slice bytes, struct error *error)
{
    task_advance(task_current(), TASK_ENTRIES, 1);
    return builder_entry(builder, index, bytes, error);
}

static t4_status
feed_builder(struct moment *m, struct builder *b, struct error *error)
{
    struct history_moment when = {.index = m->point.index};
    struct byte_reader r = reader_of(buffer_slice(&m->entries));
    struct history_point end;
    struct t4_slice entry;
    t4_status status = T4_OK;

    if (m->is_too_long)
        return history_replay(&m->source, &when, &m->base, build_entry, b, &end, error);
    while (status == T4_OK && segment_entry_next(&r, &entry))
        status = build_entry(b, b->after + 1, entry, error);
    return status;
}

t4_status
moment_write_runs(struct moment *m, struct objectlog *to, uint64_t term, uint64_t index,
                  struct error *error)
{
    struct run_target target = {
        .log = to, .term = term, .index = index, .data_format = m->data_format};
    struct run_list list = {.n = m->base.n_runs};
    struct builder b;
    t4_status status;

    memcpy(list.run, m->base.run, sizeof list.run);
    builder_begin(&b, &target, &list, m->base.index, m->point.index, m->point.compacted,
                  BUILD_BYTES);
    task_step(task_current(), "writing a checkpoint", TASK_ENTRIES,
              m->point.index - m->base.index);
    status = feed_builder(m, &b, error);
    if (status == T4_OK)
        status = builder_end(&b, error);
    if (status == T4_OK) /* for the run of system records */
        status = builder_make_room(&b, error);
    builder_free(&b);
    memcpy(m->run, list.run, sizeof m->run);
    m->n_runs = list.n;
    return status;
}

void
moment_system_changes(struct moment *m, struct system_records *system, uint64_t index,
                      int64_t compacted, struct sst_sorter *out)
{
    struct entry head = {.index = index};
    uint32_t sub = 0;

    if (compacted > 0) {
        struct buffer value = {0};

        buffer_append_varint(&value, (uint64_t)compacted);
        system_records_put(system, slice_str(COMPACTED_KEY),
                           &(struct t4_slice){value.data, value.len});
        buffer_free(&value);
    }
    system_records_sort(system);
    for (size_t i = 0; i < system->n; i++) {
        struct mutation put = {.space = SPACE_SYSTEM,
                               .key = system->at[i].key,
                               .value = system->at[i].value};
        const struct t4_slice *old = system_records_get(&m->system, put.key);

        if (old == NULL || !slice_equal(*old, put.value))
            sst_sorter_add(out, &head, &put, &sub);
    }
    for (size_t i = 0; i < m->system.n; i++) {
        struct mutation gone = {.space = SPACE_SYSTEM,
                                .flags = MUTATION_TOMBSTONE,
                                .key = m->system.at[i].key};

        if (system_records_get(system, gone.key) == NULL)
            sst_sorter_add(out, &head, &gone, &sub);
    }
}

t4_status
moment_write_system(struct moment *m, struct objectlog *to, struct system_records *system,
                    struct checkpoint_object *c, struct error *error)
{
    struct run_target target = {
        .log = to, .term = c->term, .index = c->index, .data_format = m->data_format};
    struct run_index run = {.first_index = m->point.index,
                            .last_index = c->index,
                            .last_revision = c->revision,
                            .compacted = c->compacted > 0 ? c->compacted : 0,
                            .is_base = m->point.index == 0};
    struct sst_sorter changes = {0};
    struct sst_source records;
    t4_status status;

    CHECK(c->index > m->point.index && m->n_runs < CHECKPOINT_RUNS_MAX);
    /* A restore in place pauses the checkpointer, but not t4 gc --retire. */
    if (to == m->source.log && m->was_listed &&
        !manifest_lists(objectlog_manifest(to), m->base.term, m->base.index))
        return error_set(error, T4_E_UNAVAILABLE, "that moment has just been retired");
    moment_system_changes(m, system, c->index, c->compacted, &changes);
    records = sst_sorter_source(&changes);
    status = run_write(&target, &records, &run, &c->run[0], error);
    run_index_free(&run);
    sst_sorter_free(&changes);
    if (status != T4_OK && status != T4_E_NOTFOUND)
        return status;
    c->n_runs = status == T4_OK;
    memcpy(&c->run[c->n_runs], m->run, m->n_runs * sizeof m->run[0]);
    c->n_runs += m->n_runs;
    return T4_OK;
}

t4_status
moment_write_checkpoint(struct moment *m, struct objectlog *to,
                        struct system_records *system, struct checkpoint_object *c,
                        uint8_t sha[HASH_BYTES], struct error *error)
{
    t4_status status = moment_write_system(m, to, system, c, error);

    return status == T4_OK ? checkpoint_put(to, c, sha, error) : status;
}

/* --- restoring in place ------------------------------------------------------------- */

t4_status
moment_check_restore(struct objectlog *log, uint64_t term, struct error *error)
{
    if (objectlog_manifest(log)->term != term)
        return error_set(error, T4_E_UNAVAILABLE, "another server has taken over");
    return T4_OK;
}

t4_status
moment_publish_restore(struct objectlog *log, const struct checkpoint_object *c,
                       const uint8_t sha[HASH_BYTES], struct checkpoint_restore facts,
                       const struct era_list *eras, struct error *error)
{
    struct manifest_object next = *objectlog_manifest(log);
    const struct checkpoint_name *listed;
    t4_status status;

    if (list_count_restores(&next) >= RESTORES_MAX) {
        error_set(error, T4_E_INVALID,
                  "the kept history already has %u restores, which is the limit",
                  RESTORES_MAX);
        return error_hint(error,
                          "restore to a new place, or shorten --history-retention");
    }
    list_add(&next, c, sha);
    next.checkpoint[0].restore = facts;
    next.generation = c->generation;
    next.eras = *eras;
    status = objectlog_write_manifest(log, c->term, &next, error);
    if (status == T4_E_CANCELLED || status == T4_E_CORRUPT || status == T4_E_UNSUPPORTED)
        return error->status = T4_E_UNKNOWN;
    if (status != T4_E_PRECONDITION)
        return status;
    /* If our response was lost, the next leader may have built on our swap. */
    next = *objectlog_manifest(log);
    listed = manifest_restore_after(&next, c->index - 1);
    if (listed != NULL && memcmp(listed->sha256, sha, HASH_BYTES) == 0)
        return T4_OK;
    return error->status =
               next.archive.last_index >= c->index ? T4_E_UNKNOWN : T4_E_UNAVAILABLE;
}

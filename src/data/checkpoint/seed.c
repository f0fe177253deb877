/*
 * seed.c - creates a store that begins with a checkpoint: records from elsewhere become
 * its base.
 *
 * Order: files, run index, checkpoint, lock, manifest, `cluster`.  No server leads the
 * store before `cluster` exists.  The lock says that it was released, so then any server
 * may.
 *
 * The checkpoint follows an entry that was never written.  The chain is empty, and
 * continues with the next one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/checkpoint/checkpoint_int.h"
#include "data/checkpoint/moment.h"

#define TERM 1u /* as in a bootstrap */

t4_status
seed_write_base(struct run_target *target, const struct checkpoint_seed *seed,
                struct sst_source records, struct checkpoint_object *o,
                struct error *error)
{
    int64_t compacted = seed->compacted > 0 ? seed->compacted : 0;
    struct sst_reduce reduce = {
        .source = records, .compacted = compacted, .is_base = true};
    struct run_index run = {.last_index = seed->index,
                            .last_revision = seed->revision,
                            .compacted = compacted,
                            .is_base = true};
    struct sst_source reduced = sst_reduce_source(&reduce);
    t4_status status = run_write(target, &reduced, &run, &o->run[0], error);

    sst_reduce_free(&reduce);
    run_index_free(&run);
    o->n_runs = status == T4_OK;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
checkpoint_write_base(struct objectlog *log, uint32_t data_format,
                      struct sst_source records, struct checkpoint_object *c,
                      struct error *error)
{
    struct checkpoint_seed seed = {
        .index = c->index, .revision = c->revision, .compacted = c->compacted};
    struct run_target target = {.log = log,
                                .term = c->term,
                                .index = c->index,
                                .data_format = data_format,
                                .uploads_early = true,
                                .resumes = true};

    return seed_write_base(&target, &seed, records, c, error);
}

t4_status
moment_write_foreign(struct moment *m, const struct foreign_state *state,
                     struct objectlog *to, uint64_t term, uint64_t index,
                     struct error *error)
{
    struct checkpoint_seed seed = {.index = CHECKPOINT_SEED_INDEX,
                                   .revision = state->revision,
                                   .compacted = state->compacted};
    struct run_target target = {.log = to, .term = term, .index = index};
    t4_status status;

    *m = (struct moment){.point.revision = state->revision};
    status = seed_write_base(&target, &seed, state->records, &m->base, error);
    m->run[0] = m->base.run[0];
    m->n_runs = m->base.n_runs;
    m->point.index = m->n_runs > 0 ? seed.index : 0;
    return status;
}

void
checkpoint_first_objects(const struct checkpoint_object *c, const uint8_t sha[HASH_BYTES],
                         uint32_t data_format, struct lock_object *lock,
                         struct manifest_object *manifest)
{
    if (data_format < DATA_FORMAT_SEEDS)
        data_format = DATA_FORMAT_SEEDS;
    *lock = (struct lock_object){.data_format = data_format,
                                 .cluster_id = c->cluster_id,
                                 .lineage = c->lineage,
                                 .counter = 1,
                                 .term = c->term,
                                 .rule = RULE_OBJECT,
                                 .released = true,
                                 .released_index = c->index,
                                 .released_revision = c->revision};
    *manifest = (struct manifest_object){.cluster_id = c->cluster_id,
                                         .lineage = c->lineage,
                                         .generation = c->generation,
                                         .counter = 1,
                                         .term = c->term,
                                         .floor = c->place,
                                         .archive = c->place};
    list_add(manifest, c, sha);
}

void
checkpoint_found_eras(const struct checkpoint_object *first, struct era_list *out)
{
    eras_found(out, first->cluster_id, first->lineage, first->revision, first->time_ms);
    out->term = first->term;
}

/* Their record is newer than any that `records` has from another database. */
static t4_status
write_with_eras(struct run_target *target, const struct checkpoint_seed *seed,
                struct sst_source records, const struct era_list *eras,
                struct checkpoint_object *o, struct error *error)
{
    struct sst_sorter record = {0};
    struct buffer value = {0};
    struct sst_merge *merge;
    t4_status status;

    eras_encode(&value, eras);
    sst_sorter_add(&record, &(struct entry){.index = seed->index},
                   &(struct mutation){.space = SPACE_SYSTEM,
                                      .key = slice_str(ERAS_KEY),
                                      .value = buffer_slice(&value)},
                   &(uint32_t){0});
    merge = sst_merge_new((struct sst_source[]){sst_sorter_source(&record), records}, 2);
    status = seed_write_base(target, seed, sst_merge_source(merge), o, error);
    sst_merge_free(merge);
    sst_sorter_free(&record);
    buffer_free(&value);
    return status;
}

t4_status
checkpoint_seed(struct objectlog *log, const struct checkpoint_seed *seed,
                struct sst_source records, struct error *error)
{
    struct checkpoint_object o = {.cluster_id = seed->cluster_id,
                                  .lineage = seed->lineage,
                                  .generation = 1,
                                  .term = TERM,
                                  .index = seed->index,
                                  .revision = seed->revision,
                                  .compacted = seed->compacted,
                                  .time_ms = seed->time_ms,
                                  .place = {.term = TERM, .last_index = seed->index}};
    struct lock_object lock;
    struct manifest_object manifest;
    uint8_t sha[SHA256_BYTES];
    uint32_t asked = seed->data_format != 0 ? seed->data_format : DATA_FORMAT_NEWEST;
    uint32_t data_format = asked > DATA_FORMAT_PREVIOUS ? asked : DATA_FORMAT_PREVIOUS;
    struct run_target target = {.log = log,
                                .term = TERM,
                                .index = seed->index,
                                .data_format = data_format,
                                .resumes = seed->resumes};
    struct era_list eras = {0};
    t4_status status;

    checkpoint_found_eras(&o, &eras);
    status = write_with_eras(&target, seed, records, &eras, &o, error);
    if (status == T4_OK)
        status = checkpoint_put(log, &o, sha, error);
    if (status != T4_OK)
        return status;
    /* The manifest refers to the checkpoint, so it must be written after it. */
    checkpoint_first_objects(&o, sha, data_format, &lock, &manifest);
    manifest.eras = eras;
    lock.holder = seed->holder;
    lock.rule = seed->rule;
    return objectlog_bootstrap_as(log, &lock, &manifest, error);
}

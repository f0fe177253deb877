/*
 * copy.c - restores a moment into an empty store.
 *
 * The records are merged into one new base run, so the copy shares nothing with its source.
 * Nothing holds the source's files: if one is deleted meanwhile, the copy fails.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "data/accounts/record.h"
#include "data/checkpoint/checkpoint_int.h"
#include "data/checkpoint/claim.h"
#include "data/checkpoint/copy.h"
#include "data/checkpoint/moment.h"
#include "format/jump.h"
#include "format/merges.h"

struct copy {
    const struct copy_request *q;
    struct moment past, present;
    struct system_records system;
    struct checkpoint_seed seed;
    struct store_claim claim;
    bool present_is_damaged;
};

/* Damage to the newest state must not keep an older one from being rescued. */
static t4_status
open_present(struct copy *c, struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(c->q->source.log);
    const struct lock_object *lock = objectlog_lock(c->q->source.log);
    struct history_point *now = &c->present.point;
    t4_status status =
        moment_open(&c->present, &c->q->source, &(struct history_moment){0}, error);

    if (status != T4_E_CORRUPT)
        return status;
    if (!c->q->with_users) {
        error_wrap(error, "cannot read the current users and roles");
        return error_hint(error,
                          "--with-users takes those of the restored moment instead");
    }
    if (c->q->keep_scripts) {
        error_wrap(error, "cannot read the current modules and triggers");
        return error_hint(error, "leave out --keep-scripts");
    }
    c->present_is_damaged = true;
    LOG_WARN("the newest state is damaged; check that authentication is on in the "
             "restored database",
             "reason", error->message, NULL);
    if (now->revision < m->newest.revision)
        now->revision = m->newest.revision;
    if (now->revision < lock->released_revision)
        now->revision = lock->released_revision;
    return T4_OK;
}

static t4_status
plan(struct copy *c, struct error *error)
{
    const struct history_point *then = &c->past.point, *now = &c->present.point;

    t4_status status = moment_open(&c->past, &c->q->source, &c->q->moment, error);

    if (status == T4_OK)
        status = open_present(c, error);
    if (status != T4_OK)
        return status;
    c->seed = (struct checkpoint_seed){
        .index = (now->index > then->index ? now->index : then->index) + 1,
        .rule = RULE_OBJECT,
        .data_format = c->q->data_format,
        .revision = then->revision,
        .compacted = then->compacted};
    status = objectlog_data_format(c->q->source.log, &c->seed.data_format, error);
    if (status != T4_OK)
        return status;
    status = system_records_carry_over(&c->past.system, &c->present.system,
                                       c->q->with_users, &c->system, error);
    if (status == T4_OK && c->q->review != NULL && !c->present_is_damaged)
        c->q->review(c->q->review_arg, &c->present.system, &c->system);
    return status;
}

/* The source may go on writing, and may jump, before its clients move to the copy (I10). */
static void
choose_revision(struct copy *c, uint64_t now_ms)
{
    struct jump jump = c->q->jump;

    jump.known = c->present.point.revision;
    jump.now_ms = now_ms;
    if (!c->q->keep_revisions)
        c->seed.revision = c->seed.compacted = jump_revision(jump);
}

static t4_status
claim_target(struct copy *c, struct error *error)
{
    const struct copy_request *q = c->q;
    struct restoring_object *mark = &c->claim.mark;
    char above[40] = "";
    t4_status status;

    c->claim.options = (struct objectlog_options){.env = q->source.env,
                                                  .store = q->target,
                                                  .address = "",
                                                  .timeout_ns = q->timeout_ns};
    if (q->jump.above > 0)
        snprintf(above, sizeof above, " --above-revision=%" PRId64, q->jump.above);
    snprintf(mark->source, sizeof mark->source, "%.900s --to-revision=%" PRId64 "%s%s%s",
             q->source_name, c->past.point.revision, q->with_users ? " --with-users" : "",
             q->keep_revisions ? " --keep-revisions" : above,
             q->keep_scripts ? " --keep-scripts" : "");
    sha256(slice_str(mark->source), mark->sha256);
    mark->has_token_key =
        system_records_get(&c->system, slice_str(ACCOUNTS_STATE_KEY)) != NULL;
    if (q->mark != NULL)
        *mark = *q->mark;
    c->claim.now_ms = q->now_ms;
    c->claim.only_looks = q->dry_run;
    status = store_claim(&c->claim, error);
    if (status == T4_E_EXISTS) {
        error_set(error, status, "the target %s is not empty", object_url(q->target));
        error_hint(error,
                   "choose a new place, or use --in-place to change a database itself");
    } else if (status == T4_E_PRECONDITION) {
        error_set(error, status, "the target holds an unfinished restore of %s",
                  mark->source);
        error_hint(error, "repeat that restore, or empty the target");
    }
    return status;
}

/* With the source's key, the owner of a copy could forge tokens for the source. */
static void
replace_token_key(struct copy *c)
{
    struct t4_slice key = slice_str(ACCOUNTS_STATE_KEY);
    const struct t4_slice *value = system_records_get(&c->system, key);
    struct env *env = c->q->source.env;
    struct auth_records encoded = {0};
    struct auth_state state;

    if (value == NULL || !auth_state_decode(*value, &state))
        return;
    if (c->claim.mark.has_token_key)
        memcpy(state.token_key, c->claim.mark.token_key, sizeof state.token_key);
    else /* an older release began this copy, and did not note its key */
        env->random(env->state, state.token_key, sizeof state.token_key);
    auth_records_put_state(&encoded, &state);
    system_records_put(&c->system, key, &encoded.at[0].value);
    auth_records_free(&encoded);
}

static t4_status
write_target(struct copy *c, struct error *error)
{
    struct history_moment exact = {.index = c->past.point.index,
                                   .revision = c->past.point.revision};
    struct sst_sorter changes = {0};
    struct sst_source sources[2];
    struct sst_merge *merge;
    struct history *h;
    t4_status status = history_open(&c->q->source, &exact, &h, error);

    if (status != T4_OK)
        return status;
    c->seed.cluster_id = c->claim.mark.cluster_id;
    c->seed.lineage = c->claim.mark.lineage;
    c->seed.holder = c->claim.mark.holder;
    c->seed.time_ms = c->claim.mark.time_ms;
    choose_revision(c, c->claim.mark.time_ms); /* a repetition has the same mark */
    replace_token_key(c);
    system_records_put(&c->system, slice_str(MERGES_KEY), NULL); /* it has no relatives */
    moment_system_changes(&c->past, &c->system, c->seed.index, c->seed.compacted,
                          &changes);
    sources[0] = sst_sorter_source(&changes);
    sources[1] = history_records(h, 0);
    merge = sst_merge_new(sources, 2);
    status = checkpoint_seed(c->claim.log, &c->seed, sst_merge_source(merge), error);
    sst_merge_free(merge);
    sst_sorter_free(&changes);
    history_close(h);
    return status;
}

t4_status
checkpoint_copy(const struct copy_request *q, struct copy_result *out,
                struct error *error)
{
    struct copy c = {.q = q};
    t4_status status = plan(&c, error);

    if (status == T4_OK && q->target != NULL)
        status = claim_target(&c, error);
    if (status == T4_OK && q->dry_run)
        choose_revision(&c, env_wall_ms(q->source.env));
    *out = (struct copy_result){c.past.point, c.seed.revision};
    if (status == T4_OK && !q->dry_run) {
        if (c.claim.found != OBJECTLOG_COMPLETE)
            status = write_target(&c, error);
        if (status == T4_OK)
            out->revision = objectlog_manifest(c.claim.log)->newest.revision;
        if (status == T4_OK && q->mark == NULL)
            status = store_claim_release(&c.claim, error);
    }
    objectlog_close(c.claim.log);
    system_records_free(&c.system);
    moment_close(&c.present);
    moment_close(&c.past);
    return status;
}

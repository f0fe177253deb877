/*
 * restore.c - turns a snapshot into the first checkpoint of an empty store.
 *
 * The mark `restoring` is created first and removed last.  While it exists and `cluster`
 * does not, no server uses the store (log/objectlog/open.c).  It contains everything about
 * the new store that is not in the snapshot.  So if a restore was interrupted, the next
 * one writes the same objects.  Nothing is ever deleted, so two restores at a time do no
 * harm.
 *
 *   the store has                  what happens
 *   nothing                        the mark is created, then everything else
 *   our mark, no `cluster`         everything is written
 *   our mark and `cluster`         only the last steps are left
 *   `cluster`, and our note        nothing, or the last step
 *   another snapshot's mark        refused
 *   anything else                  refused
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/task.h"
#include "data/checkpoint/claim.h"
#include "data/snapshot/restore_int.h"
#include "format/data_format.h"

struct restore {
    struct snapshot_file *f;
    const struct snapshot_restore_options *options;
    struct loaded_accounts *accounts;
    struct store_claim claim;
    struct sst_source records;
    uint64_t done, all;
};

static const char *
url_of(const struct restore *r)
{
    return object_url(r->options->store);
}

/* --- what the store has ------------------------------------------------------------- */

static t4_status
not_empty(const struct restore *r, struct error *error)
{
    error_set(
        error, T4_E_INVALID,
        "the store %s is not empty: a snapshot can only be restored into an empty one",
        url_of(r));
    return error_hint(error, "to use the snapshot, name another store; to use the data "
                             "in this one, run a server and leave out --from-snapshot");
}

static t4_status
another(const struct restore *r, struct error *error)
{
    error_set(error, T4_E_INVALID,
              "the restore of another snapshot or --bump-revision (%s) into %s is not "
              "finished",
              r->claim.mark.source, url_of(r));
    return error_hint(error,
                      "repeat it with that file and the same --bump-revision, "
                      "--above-revision or --keep-revisions; or delete all "
                      "objects of the prefix, because nothing was served from there yet");
}

/* --- the mark ----------------------------------------------------------------------- */

/* Takes over an existing mark, or creates one. */
static t4_status
claim(struct restore *r, struct error *error)
{
    const struct snapshot_restore_options *o = r->options;
    struct store_claim *c = &r->claim;
    t4_status status;

    c->options = (struct objectlog_options){.env = o->env,
                                            .store = o->store,
                                            .address = o->address,
                                            .timeout_ns = o->timeout_ns};
    c->now_ms = o->now_ms;
    c->may_be_complete = o->noted;
    c->mark.has_token_key = loaded_accounts_exist(r->accounts);
    memcpy(c->mark.sha256, snapshot_sha256(r->f), SHA256_BYTES);
    snprintf(c->mark.source, sizeof c->mark.source, "%s", o->source);
    status = store_claim(c, error);
    return status == T4_E_EXISTS         ? not_empty(r, error)
           : status == T4_E_PRECONDITION ? another(r, error)
                                         : status;
}

/* --- the whole restore -------------------------------------------------------------- */

/* The key comes from the mark, because a retry must write the same bytes. */
static t4_status
set_token_key(struct restore *r, struct error *error)
{
    if (!loaded_accounts_exist(r->accounts))
        return T4_OK;
    if (!r->claim.mark.has_token_key) {
        error_set(error, T4_E_INVALID,
                  "an older t4 began the restore into %s, without users and roles",
                  url_of(r));
        return error_hint(error, "delete all objects of the prefix and start again: "
                                 "nothing was served from there yet");
    }
    loaded_accounts_set_key(r->accounts, r->claim.mark.token_key);
    return T4_OK;
}

static t4_status
next_record(void *state, struct t4_slice *key, struct t4_slice *value,
            struct error *error)
{
    struct restore *r = state;

    task_advance(task_current(), TASK_RECORDS, 1);
    if (r->options->progress != NULL && r->done < r->all)
        r->options->progress(r->options->arg, ++r->done, r->all);
    return r->records.next(r->records.state, key, value, error);
}

static t4_status
write_state(struct restore *r, struct load *l, struct snapshot_restored *out,
            struct error *error)
{
    struct checkpoint_seed seed = {.cluster_id = r->claim.mark.cluster_id,
                                   .lineage = r->claim.mark.lineage,
                                   .holder = r->claim.mark.holder,
                                   .time_ms = r->claim.mark.time_ms,
                                   .index = CHECKPOINT_SEED_INDEX,
                                   .resumes = r->options->resumes,
                                   .data_format = r->options->data_format,
                                   .rule = r->options->rule};
    t4_status status = set_token_key(r, error);

    if (status == T4_OK)
        status = load_jump(l, r->claim.mark.time_ms, error);
    if (status != T4_OK)
        return status;
    load_describe(l, out);
    seed.revision = out->revision;
    seed.compacted = out->compacted;
    r->records = load_source(l);
    r->all = out->records;
    task_step(task_current(), "writing to the store", TASK_RECORDS, r->all);
    return checkpoint_seed(r->claim.log, &seed, (struct sst_source){next_record, r},
                           error);
}

t4_status
snapshot_restore(struct snapshot_file *f, const struct snapshot_restore_options *options,
                 struct snapshot_restored *out, struct error *error)
{
    struct restore r = {.f = f, .options = options};
    struct load *l;
    t4_status status;

    f->sort_memory = options->memory;
    f->keeps_marks =
        options->data_format == 0 || options->data_format >= DATA_FORMAT_TRIGGER_MARKS;
    /* Read the whole file first: if it is refused, the store must stay untouched. */
    status = load_new(f, options->dir, &l, error);
    *out = (struct snapshot_restored){.was_stored = false};
    if (status == T4_OK) {
        r.accounts = load_accounts(l);
        if (options->drops_users)
            loaded_accounts_replace(r.accounts, options->root_hash);
    }
    if (status == T4_OK)
        status = claim(&r, error);
    if (status == T4_OK && r.claim.found == OBJECTLOG_COMPLETE)
        out->was_stored = true;
    else if (status == T4_OK)
        status = write_state(&r, l, out, error);
    load_free(l);
    if (status == T4_OK)
        status = options->stored(options->arg, error);
    if (status == T4_OK)
        status = store_claim_release(&r.claim, error);
    objectlog_close(r.claim.log);
    return status;
}

/*
 * fork.c - creates a branch.
 *
 * Under a hold, we write a complete database into a new folder.  One swap of the parent's
 * registry then turns the hold into the branch.  A crash before that leaves a hold that
 * lapses, and a folder that the parent's collector deletes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/thread.h"
#include "base/hints.h"
#include "base/memory.h"
#include "base/usage/workers.h"
#include "data/branch/branch_int.h"
#include "data/branch/outside.h"
#include "data/checkpoint/checkpoint.h"
#include "plugin/object/parent.h"

struct fork {
    const struct branch_options *options;
    const struct branch_fork *request;
    struct database parent, branch;
    struct branch_hold *hold;
    struct branch_line line, kept; /* in the parent's registry, and in the branch's */
    struct moment moment;
    struct system_records system;
    struct era_list eras;
    struct checkpoint_object first;
    struct buffer ancestry;
    const char *warning;
    uint64_t leases;       /* that it inherits */
    uint64_t stored_index; /* the parent's log reaches at least this far */
    bool parent_has_auth;
    uint32_t data_format; /* the parent's, so that the same versions can serve both */
};

/* --- reading the parent ------------------------------------------------------------- */

static t4_status
find_parent(struct fork *f, struct error *error)
{
    const char *name = f->request->name, *word = branch_last_word(name);
    t4_status status = branch_check_name(name, error);
    char *parent;

    if (status != T4_OK)
        return status;
    if (strcmp(word, BRANCH_MAIN) == 0) {
        error_set(error, T4_E_INVALID, "the name main is reserved for the root");
        error_hint(error, "choose another name");
        return T4_E_INVALID;
    }
    snprintf(f->line.name, sizeof f->line.name, "%s", word);
    if (word == name)
        return database_self(f->options, &f->parent, error);
    parent = branch_parent_name(name);
    status = database_find(f->options, parent, &f->parent, error);
    mem_free(parent);
    return status == T4_OK ? database_check_inside(&f->parent, error) : status;
}

static t4_status
check_outside(struct fork *f, struct error *error)
{
    const struct object_parent *above;

    if (f->data_format < DATA_FORMAT_OUTSIDE) {
        error_set(error, T4_E_PRECONDITION,
                  "a branch in a store of its own needs data format %u, but %s has %u",
                  DATA_FORMAT_OUTSIDE, f->parent.name, f->data_format);
        return error_hint(error,
                          "raise the format first, as the upgrade guide describes");
    }
    if (object_find_parent(f->parent.store, NULL, &above, error) != T4_OK)
        return error->status;
    if (above == NULL)
        return T4_OK;
    error_set(
        error, T4_E_PRECONDITION,
        "this database is a branch in a store of its own, so its branches must stay "
        "in that store");
    return error_hint(error, "fork an ordinary branch, or run t4 branch detach first");
}

/* A move or a removal marks the lock and then looks for holds.  We do the reverse. */
static t4_status
open_parent(struct fork *f, struct error *error)
{
    t4_status status = database_read_unordered(&f->parent, error);
    const struct lock_object *lock = objectlog_lock(f->parent.log);

    if (status == T4_E_NOTFOUND &&
        f->stored_index > 0) { /* its server knows better (I8) */
        error->status = T4_E_UNAVAILABLE;
        return error_hint(error, "if this lasts, " RECOVER_HINT);
    }
    if (lock->released && lock->released_index > f->stored_index)
        f->stored_index = lock->released_index;
    return status == T4_OK ? objectlog_check_role(f->parent.log, USE_FORK, error)
                           : status;
}

/* A fork of the past gets today's users, or it would bring back revoked rights. */
static t4_status
read_moment(struct fork *f, struct error *error)
{
    const struct manifest_object listed = *objectlog_manifest(f->parent.log);
    const struct history_moment *when = &f->request->moment;
    struct history_options source = {
        .env = f->options->env,
        .log = f->parent.log,
        .committed = f->stored_index,
        .wal_dir = object_folder(f->parent.store).id == 0 ? f->request->wal_dir : NULL};
    bool is_past = when->index != 0 || when->revision != 0 || when->time_ms != 0;
    struct moment present = {0};
    struct auth_state auth;
    t4_status status = moment_open(&f->moment, &source, when, error);

    for (uint32_t i = 0; i < listed.n_checkpoints; i++)
        if (listed.checkpoint[i].index == f->moment.base.index)
            f->line.checkpoint = listed.checkpoint[i];
    CHECK(status != T4_OK || f->line.checkpoint.index == f->moment.base.index);
    if (status == T4_OK && listed.forgetting.number > 0 &&
        !listed.forgetting.is_unlisted) {
        error_set(error, T4_E_BUSY,
                  "t4 forget is at work, and a new branch would keep what it removes");
        status =
            error_hint(error, "try again when t4 forget --status shows that it is done");
    }
    if (status == T4_OK && is_past)
        status = moment_open(&present, &source, &(struct history_moment){0}, error);
    if (status == T4_OK)
        status = system_records_carry_over(&f->moment.system,
                                           is_past ? &present.system : &f->moment.system,
                                           false, &f->system, error);
    moment_close(&present);
    f->parent_has_auth = records_auth_state(&f->system, &auth) && auth.enabled;
    if (f->request->root_hash.len > 0)
        records_reset_users(&f->system, f->request->root_hash);
    records_void_tokens(&f->system, f->options->env, 0);
    f->leases = records_set_leases(&f->system, f->request->leases);
    return status;
}

/* A child expires no later than its parent, unless main's root gives it a longer time. */
static t4_status
choose_expiry(struct fork *f, struct error *error)
{
    uint64_t wanted = f->request->expires_ms, limit = 0;

    f->line.until_ms = wanted != 0 ? f->line.created_ms + wanted : 0;
    if (wanted != 0 && !branch_is_confined(f->options))
        return T4_OK;
    if (database_expiry(&f->parent, &limit, error) != T4_OK)
        return error->status;
    if (limit == 0 || (wanted != 0 && f->line.until_ms <= limit))
        return T4_OK;
    if (limit <= f->line.created_ms) {
        error_set(error, T4_E_PRECONDITION, "%s has expired", f->parent.name);
        return error_hint(error,
                          "to keep its data, send the fork to main, with --expires");
    }
    f->line.until_ms = limit;
    f->warning = "expires with its parent; only a fork that is sent to main can have a "
                 "longer --expires";
    return T4_OK;
}

/* --- writing the branch ------------------------------------------------------------- */

/* A fold reads inherited files, so the view needs its ancestry before the store has it. */
static t4_status
set_ancestry(struct fork *f, struct error *error)
{
    struct ancestry_step step = {.id = f->line.id, .term = f->first.term - 1};
    const struct ancestry *above;
    t4_status status =
        object_ancestry(objectlog_options(f->parent.log)->store, &above, error);

    if (status != T4_OK)
        return status;
    memcpy(step.name, f->line.name, sizeof step.name);
    ancestry_encode(&f->ancestry, above, &step);
    if (f->ancestry.len > BRANCH_OBJECT_MAX)
        return error_set(error, T4_E_NOSPACE, "the branch has too many ancestors");
    return object_set_ancestry(f->branch.store, buffer_slice(&f->ancestry), error);
}

/* The checkpoint follows an entry that was never written, which edits system records. */
static t4_status
write_runs(struct fork *f, struct error *error)
{
    const struct manifest_object *above = objectlog_manifest(f->parent.log);
    const struct history_point *p = &f->moment.point;
    struct checkpoint_object *c = &f->first;
    t4_status status;

    *c = (struct checkpoint_object){.cluster_id = above->cluster_id,
                                    .lineage = f->line.id,
                                    .generation = 1,
                                    .term = above->term + 1,
                                    .index = p->index + 1,
                                    .revision = p->revision,
                                    .compacted = p->compacted,
                                    .time_ms = p->time_ms != 0 ? p->time_ms
                                                               : f->line.created_ms};
    c->place = (struct chain_floor){.term = c->term, .last_index = c->index};
    f->kept = (struct branch_line){.id = f->line.id,
                                   .state = BRANCH_KEPT,
                                   /* for a repair of the parent's registry */
                                   .is_outside = f->request->is_outside,
                                   .until_ms = KEPT_WITHIN_LIMITS,
                                   .revision = c->revision,
                                   .created_ms = f->line.created_ms,
                                   .checkpoint = {.term = c->term,
                                                  .index = c->index,
                                                  .time_ms = c->time_ms,
                                                  .revision = c->revision}};
    f->moment.data_format = f->data_format;
    if (f->data_format >= DATA_FORMAT_ERAS)
        checkpoint_found_eras(c, &f->eras);
    system_records_put_eras(&f->system, &f->eras);
    status = set_ancestry(f, error);
    if (status == T4_OK)
        status = moment_write_runs(&f->moment, f->branch.log, c->term, c->index, error);
    if (status == T4_OK)
        status = moment_write_system(&f->moment, f->branch.log, &f->system, c, error);
    return status;
}

struct creation {
    const char *key;
    struct buffer text;
    struct objectlog *log;
    t4_status status;
    struct error error;
};

static void
create_object(void *all, size_t i)
{
    struct creation *c = (struct creation *)all + i;

    c->status = objectlog_create(c->log, c->key, buffer_slice(&c->text), &c->error);
}

/* Nobody can find the folder yet, so these objects need no order. */
static t4_status
write_database(struct fork *f, struct error *error)
{
    const struct checkpoint_object *c = &f->first;
    char key[CHECKPOINT_KEY_BYTES];
    struct creation all[] = {{.key = CLUSTER_KEY},  {.key = LOCK_KEY},
                             {.key = MANIFEST_KEY}, {.key = REGISTRY_KEY},
                             {.key = INHERITS_KEY}, {.key = key}};
    const uint32_t n = sizeof all / sizeof all[0];
    struct manifest_object manifest;
    struct lock_object lock;
    t4_status status = T4_OK;

    checkpoint_pack(c, key, &all[5].text, f->kept.checkpoint.sha256);
    checkpoint_first_objects(c, f->kept.checkpoint.sha256, f->data_format, &lock,
                             &manifest);
    manifest.eras = f->eras;
    cluster_encode(&all[0].text,
                   &(struct cluster_object){c->cluster_id, c->lineage, WINDOW_MAX});
    lock_encode(&all[1].text, &lock);
    manifest_encode(&all[2].text, &manifest);
    registry_encode(&all[3].text,
                    &(struct registry){.counter = 1, .line = &f->kept, .n = 1});
    buffer_append_slice(&all[4].text, buffer_slice(&f->ancestry));
    for (size_t i = 0; i < n; i++)
        all[i].log = objectlog_new(objectlog_options(f->branch.log));
    workers_each("t4-fork", n, n, create_object, all);
    for (size_t i = 0; i < n; i++) {
        objectlog_close(all[i].log);
        buffer_free(&all[i].text);
        if (all[i].status != T4_OK) {
            status = all[i].status;
            *error = all[i].error;
        }
    }
    return status;
}

/* --- publishing --------------------------------------------------------------------- */

static t4_status
make_ready(void *arg, struct registry *r, struct error *error)
{
    struct fork *f = arg;
    struct branch_line *line = registry_find(r, f->line.id);
    t4_status status;

    if (line == NULL)
        return hold_lapsed(error);
    if (line->state != BRANCH_MAKING)
        return T4_OK;
    status = hold_check_name(f->hold, r, error);
    *line = f->line;
    return status;
}

static t4_status
build(struct fork *f, struct error *error)
{
    t4_status status = open_parent(f, error);

    if (status == T4_OK)
        status = read_moment(f, error);
    if (object_folder(f->parent.store).id == 0)
        f->data_format = f->request->data_format;
    if (status == T4_OK)
        status = objectlog_data_format(f->parent.log, &f->data_format, error);
    if (status == T4_OK && f->request->is_outside)
        status = check_outside(f, error);
    if (status != T4_OK)
        return status;
    if (f->request->is_outside && f->parent_has_auth &&
        f->data_format < DATA_FORMAT_SIGNERS)
        f->warning =
            "can read the key that signs its parent's simple tokens; keep it away "
            "from the parent's client port, until the parent has data format 7 or uses "
            "JWT";
    system_records_delete_prefix(&f->system,
                                 ACCOUNTS_INHERITED_PREFIX); /* the parent's */
    if (f->data_format >= DATA_FORMAT_INHERITED && !f->request->is_outside)
        records_note_inherited(&f->system, f->request->root_hash.len > 0);
    f->line.id = f->hold->id;
    f->line.may_be_outside = f->request->is_two_step && !f->request->is_outside &&
                             f->data_format >= DATA_FORMAT_OUTSIDE;
    f->line.is_outside = f->request->is_outside;
    f->line.state = BRANCH_READY;
    f->line.revision = f->moment.point.revision;
    f->line.created_ms = env_wall_ms(f->options->env);
    if (choose_expiry(f, error) != T4_OK)
        return error->status;
    if (f->data_format >= DATA_FORMAT_MERGES)
        system_records_continue(
            &f->system,
            &(struct merged_state){.database = object_folder(f->parent.store),
                                   .revision = f->line.revision,
                                   .fork = f->line.id,
                                   .since = f->line.revision},
            objectlog_manifest(f->parent.log)->lineage);
    database_child(&f->parent, &f->line, &f->branch);
    status = write_runs(f, error);
    if (status == T4_OK)
        status = write_database(f, error);
    if (status != T4_OK)
        return status;
    status = objectlog_edit_registry(f->hold->database.log, make_ready, f, error);
    if (status == T4_OK || status == T4_E_EXISTS || status == T4_E_PRECONDITION)
        return status;
    error_wrap(error, "the branch may or may not exist");
    error_hint(error, "check with t4 branch list");
    return error->status = T4_E_UNKNOWN;
}

/* If this fails, the branch begins to age when a server or t4 gc first sees it. */
static void
begin_aging(struct database *parent)
{
    struct registry expired = {0};
    struct error ignored = {0};
    const struct registry *r;

    if (objectlog_read_registry(parent->log, &r, &ignored) == T4_OK)
        database_find_expired(parent, r, &expired, &ignored);
    registry_free(&expired);
}

static void
report(const struct fork *f, branch_info_fn *fn, void *arg)
{
    char key[BRANCH_FOLDER_BYTES + CHECKPOINT_KEY_BYTES];

    branch_folder_key(key, object_folder(f->branch.store));
    checkpoint_key(key + strlen(key), f->first.term, f->first.revision, f->first.index);
    fn(arg,
       &(struct branch_info){.name = f->branch.name,
                             .parent = f->parent.name,
                             .id = f->line.id,
                             .parent_id = object_folder(f->parent.store).id,
                             .state = f->line.is_outside ? BRANCH_STATE_OUTSIDE : "idle",
                             .server = "",
                             .checkpoint = key,
                             .revision = f->line.revision,
                             .moment_ms = f->first.time_ms,
                             .leases = f->leases,
                             .created_ms = f->line.created_ms,
                             .expires_ms = f->line.until_ms,
                             .warning = f->warning});
}

t4_status
branch_fork(const struct branch_options *o, const struct branch_fork *fork,
            uint64_t stored_index, branch_info_fn *fn, void *arg, struct error *error)
{
    struct fork f = {.options = o, .request = fork, .stored_index = stored_index};
    struct branch_options at_parent = *o;
    t4_status status = find_parent(&f, error);

    at_parent.store = f.parent.store;
    if (status == T4_OK)
        status = hold_begin(&at_parent, f.line.name, &f.hold, error);
    if (status == T4_OK)
        status = build(&f, error);
    if (status == T4_OK) {
        if (f.line.until_ms != 0)
            begin_aging(&f.hold->database);
        report(&f, fn, arg);
        hold_free(f.hold);
    } else {
        hold_release(f.hold);
    }
    buffer_free(&f.ancestry);
    system_records_free(&f.system);
    moment_close(&f.moment);
    database_close(&f.branch);
    database_close(&f.parent);
    return status;
}

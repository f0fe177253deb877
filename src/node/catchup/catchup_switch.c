/*
 * catchup_switch.c - the staged copy of a peer's data, and the switch to it.
 *
 * A copy is complete once its description is stored.  The node then reopens, so nothing uses
 * the old log while we take over its promise and its tail.  From `is_switching` on there is no
 * way back, and each step may be repeated after a crash.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "format/entry.h"
#include "node/catchup/catchup_int.h"

#define STAGED_LOG "wal.incoming"
#define DESCRIPTION "incoming"
#define DESCRIPTION_MAX 32768u

/* --- the staged files --------------------------------------------------------------- */

static struct wal_options
log_options(const struct core *c, const char *dir)
{
    return (struct wal_options){.env = c->options.env,
                                .dir = dir,
                                .cluster_id = c->identity.cluster_id,
                                .lineage = c->identity.lineage,
                                .segment_bytes = c->options.wal.segment_bytes,
                                .starts_small = true};
}

t4_status
staged_log_open(struct core *c, const struct copy_description *d, struct staged_log *out,
                struct error *error)
{
    char *dir = env_path(c->data_dir, STAGED_LOG);
    const struct wal_options options = log_options(c, dir);
    struct wal_recovered found;
    t4_status status;

    *out = (struct staged_log){.last = d->last_term != 0 ? d->last : d->base};
    status = wal_open(&options, out->last, NULL, NULL, &out->wal, &found, error);
    mem_free(dir);
    if (status != T4_OK)
        return status;
    if (d->last_term != 0 && found.last_index < d->last)
        return error_set(error, T4_E_CORRUPT, "the copied log has lost its end");
    wal_grow_to(out->wal, d->bytes);
    wal_set_object_frontier(out->wal, d->place.last_index);
    status = wal_cut(out->wal, d->last, error);
    return status == T4_OK ? wal_start(out->wal, d->generation, found.last_term, error)
                           : status;
}

t4_status
staged_log_sync(struct staged_log *s, struct error *error)
{
    t4_status status = s->group.entries > 0 ? wal_write(s->wal, &s->group, error) : T4_OK;

    wal_group_clear(&s->group);
    return status == T4_OK ? wal_sync(s->wal, NULL, error) : status;
}

t4_status
staged_log_add(struct staged_log *s, struct t4_slice entry, struct error *error)
{
    struct entry e;

    if (!entry_head(entry, &e) || e.index != s->last + 1 || e.term == 0)
        return error_set(error, T4_E_CORRUPT,
                         "log entry %" PRIu64 " is missing or damaged", s->last + 1);
    wal_group_add(&s->group, ++s->last, e.revision, entry);
    s->last_term = e.term;
    s->last_revision = e.revision;
    return s->group.frames.len >= PEER_MESSAGE_FULL ? staged_log_sync(s, error) : T4_OK;
}

void
staged_log_close(struct staged_log *s)
{
    wal_group_free(&s->group);
    wal_close(s->wal);
}

static void
description_text(void *description, const struct env_stat *, struct buffer *out)
{
    copy_description_append(out, description);
}

t4_status
catchup_stage(struct core *c, const struct copy_description *d, struct error *error)
{
    struct copy_description copy = *d;
    t4_status status = core_sync_folder(c, "engine", error);

    if (status == T4_OK)
        status = core_sync_folder(c, NULL, error);
    return status == T4_OK ? env_replace_file(c->options.env, c->data_dir, DESCRIPTION,
                                              description_text, &copy, error)
                           : status;
}

void
catchup_discard(struct core *c)
{
    if (core_has_file(c, DESCRIPTION)) { /* it must not come back for half of a copy */
        core_remove_file(c, DESCRIPTION);
        (void)core_sync_folder(c, NULL, NULL);
    }
    if (core_has_file(c, STAGED_LOG))
        core_remove_file(c, STAGED_LOG);
    if (core_has_file(c, ENGINE_INCOMING))
        core_remove_file(c, ENGINE_INCOMING);
}

/* --- what the old log contributes --------------------------------------------------- */

struct tail {
    const struct copy_description *copy;
    struct staged_log log;
    uint64_t term; /* of the old entry at the copy's end; 0: there is none */
};

static t4_status
keep_entry(void *arg, uint64_t index, struct t4_slice entry, struct error *error)
{
    struct tail *t = arg;
    struct entry e;

    if (index == t->copy->last && entry_head(entry, &e))
        t->term = e.term;
    else if (t->term == 0)
        return error_set(error, T4_E_PRECONDITION, "this server's log has passed it");
    else if (t->term == t->copy->last_term) /* others were never committed */
        return staged_log_add(&t->log, entry, error);
    return T4_OK;
}

/* Invariant (3) of catchup_int.h. */
static t4_status
keep_tail(struct core *c, const struct copy_description *d, const char *old_dir,
          struct error *error)
{
    struct wal_inspection old = {0};
    struct tail t = {.copy = d};
    t4_status status = staged_log_open(c, d, &t.log, error);

    if (status == T4_OK && core_has_file(c, "wal"))
        status = wal_inspect_above(c->options.env, old_dir, d->last - 1, keep_entry, NULL,
                                   &t, &old, error);
    if (status == T4_OK && old.damaged > 0) /* we may have acknowledged more */
        status = identity_renew(c, 0, error);
    if (status == T4_OK)
        status = staged_log_sync(&t.log, error);
    if (status == T4_OK)
        status = wal_start(t.log.wal, d->generation,
                           old.term > d->last_term ? old.term : d->last_term, error);
    staged_log_close(&t.log);
    return status;
}

/* --- the switch --------------------------------------------------------------------- */

static t4_status
save_old_log(struct core *c, const char *dir, struct error *error)
{
    const struct wal_options options = log_options(c, dir);
    char *folder;
    t4_status status = wal_set_aside(&options, c->data_dir, &folder, error);

    if (status == T4_OK)
        LOG_WARN("the cluster went on without this server; its old log may hold "
                 "acknowledged writes that were given up",
                 "saved", folder, "hint", "t4 wal export --data-dir shows them", NULL);
    mem_free(folder);
    return status;
}

/* The new log's name comes last, and so shows that the old engine is gone. */
static t4_status
switch_log(struct core *c, const struct copy_description *d, const char *dir,
           struct error *error)
{
    const struct leadership_ids ids = {true, d->cluster_id, d->lineage, d->generation,
                                       .data_format = d->data_format};
    struct leadership_recollection memory = {.lock_counter = d->lock_counter,
                                             .manifest_counter = d->manifest_counter,
                                             .place = d->place};
    struct env *env = c->options.env;
    char *staged = env_path(c->data_dir, STAGED_LOG);
    t4_status status = core_delete_engine(c, error);

    if (status == T4_OK && d->saves_log && core_has_file(c, "wal"))
        status = save_old_log(c, dir, error);
    if (status == T4_OK) {
        core_remove_file(c, "wal");
        core_forget_saved_eras(c);
        if (c->options.store != NULL)
            snprintf(memory.url, sizeof memory.url, "%s", object_url(c->options.store));
        status = leadership_adopt_memory(env, c->data_dir, &ids, &memory, error);
    }
    if (status == T4_OK)
        status = env->rename(env->state, staged, dir, error);
    mem_free(staged);
    return status;
}

static t4_status
switch_files(struct core *c, struct copy_description *d, const char *log_dir,
             struct error *error)
{
    t4_status status = T4_OK;

    if (!d->is_switching) {
        struct error why = {0};

        if (keep_tail(c, d, log_dir, &why) != T4_OK) {
            LOG_WARN("discarding the copy of a peer's data", "reason", why.message, NULL);
            return T4_OK;
        }
        d->is_switching = true;
        status = catchup_stage(c, d, error);
    }
    if (status == T4_OK && core_has_file(c, STAGED_LOG))
        status = switch_log(c, d, log_dir, error);
    if (status == T4_OK)
        status = core_sync_folder(c, NULL, error);
    if (status == T4_OK)
        status = core_adopt_engine(c, error);
    if (status == T4_OK)
        LOG_INFO("switched to the copy of a peer's data", NULL);
    return status;
}

t4_status
catchup_switch(struct core *c, struct error *error)
{
    struct copy_description d;
    struct buffer text = {0};
    char *log_dir = env_path(c->data_dir, "wal");
    t4_status status = T4_OK;

    if (core_has_file(c, DESCRIPTION)) {
        status = env_read_file(c->options.env, c->data_dir, DESCRIPTION, DESCRIPTION_MAX,
                               &text, error);
        /* Recovery finds out what a switch that cannot go on has removed. */
        if (status == T4_OK && copy_description_decode(buffer_slice(&text), &d))
            status = switch_files(c, &d, log_dir, error);
    }
    buffer_free(&text);
    mem_free(log_dir);
    if (status != T4_OK)
        return error_wrap(error, "cannot switch to the copy of a peer's data");
    catchup_discard(c);
    return T4_OK;
}

/*
 * engine.c - opens the storage engine's folder, and sets it aside if it is damaged.
 *
 * The engine is a cache of the log and of the newest checkpoint in the object store. A
 * damaged engine can therefore be emptied, and refilled while the server runs
 * (filling.c). If a read or a compaction finds damage, the process exits, because we
 * cannot know what else is affected. The next start moves the files to NODE_ENGINE_ASIDE, where they
 * stay until engine_aside.c finds the new engine complete. That is inside the engine's folder,
 * which may be a link to another disk.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/sort/sort.h"
#include "node/core/core_int.h"
#include "node/reseed.h"

#define ASIDE_NAME "set-aside"
#define INCOMING_NAME "incoming"
#define LATECOMER "latecomer"
#define KEEP_ENGINE "keep-engine"
#define UNFINISHED_KEPT NODE_ENGINE_ASIDE ".kept"
#define UNFINISHED_ASIDE NODE_ENGINE_ASIDE ".new"
#define DELETED_ASIDE NODE_ENGINE_ASIDE ".deleted"

/* --- damage ------------------------------------------------------------------------- */

bool
core_doom_engine(struct core *c)
{
    struct error error;

    /* Should this fail as well, the next start finds the damage again. */
    return env_replace_file(c->options.env, c->data_dir, NODE_ENGINE_DOOMED,
                            env_fill_text, "The next start rebuilds the engine.\n",
                            &error) == T4_OK;
}

/* An empty file needs no block of a full disk. */
static bool
create_empty_file(struct core *c, const char *name)
{
    return env_create_empty_file(c->options.env, c->data_dir, name, 0, nullptr) == T4_OK;
}

bool
core_doom_history(struct core *c)
{
    return create_empty_file(c, LATECOMER) && core_doom_engine(c);
}

/* After a crash, the next join finds the fork again. */
bool
core_history_was_doomed(struct core *c)
{
    bool was_doomed = core_has_file(c, LATECOMER);

    if (was_doomed)
        core_remove_file(c, LATECOMER);
    return was_doomed;
}

bool
core_keep_engine(struct core *c)
{
    return create_empty_file(c, KEEP_ENGINE) && core_sync_folder(c, NULL, NULL) == T4_OK;
}

/* Discarding the whole engine is cheap: the next start does it in about a second. */
void
core_engine_damaged(void *arg)
{
    struct core *c = arg;
    struct error error = {0};

    if (!core_doom_engine(c))
        create_empty_file(c, NODE_ENGINE_DOOMED);
    error_set(&error, T4_E_CORRUPT, "a record of the storage engine in %s is damaged",
              c->data_dir);
    error_at(&error, FILE_OP_READ, c->data_dir);
    error_hint(&error, "start the server again: it rebuilds the engine from the log and "
                       "the object store; also check the disk");
    core_fatal(c, &error);
}

/* --- emptying the folder ------------------------------------------------------------ */

bool
core_has_file(const struct core *c, const char *name)
{
    return env_has_file(c->options.env, c->data_dir, name);
}

void
core_remove_file(const struct core *c, const char *name)
{
    char *path = env_path(c->data_dir, name);

    temporary_remove(c->options.env, path);
    mem_free(path);
}

t4_status
core_sync_folder(const struct core *c, const char *name, struct error *error)
{
    char *path = name != NULL ? env_path(c->data_dir, name) : mem_strdup(c->data_dir);
    t4_status status = c->options.env->sync_dir(c->options.env->state, path, error);

    mem_free(path);
    return status;
}

static void
note_aside(struct core *c, bool is_there)
{
    c->has_engine_aside = is_there;
    metric_set(&c->metrics, METRIC_ENGINE_ASIDE, is_there);
}

/* The old engine keeps its space, so on a full disk the new one starts in the log's reserve. */
static void
make_room(struct core *c)
{
    struct env *env = c->options.env;
    uint64_t bytes;

    if (c->wal == NULL &&
        env->free_space(env->state, c->data_dir, &bytes, NULL) == T4_OK &&
        bytes < c->options.wal.reserve_bytes)
        core_remove_file(c, "wal/reserve");
}

struct emptying {
    struct env *env;
    const char *dir, *to; /* to NULL: delete */
    t4_status status;
    struct error *error;
};

static void
take_out(void *arg, const char *name)
{
    struct emptying *e = arg;
    char *from, *to;

    if (e->status != T4_OK || slice_has_prefix(slice_str(name), slice_str(ASIDE_NAME)) ||
        strcmp(name, INCOMING_NAME) == 0 || strcmp(name, "lost+found") == 0)
        return;
    from = env_path(e->dir, name);
    if (e->to == NULL) {
        temporary_remove(e->env, from);
    } else if ((e->status = e->env->mkdir(e->env->state, e->to, e->error)) == T4_OK) {
        to = env_path(e->to, name);
        e->status = e->env->rename(e->env->state, from, to, e->error);
        mem_free(to);
    }
    mem_free(from);
}

static t4_status
finish_aside(struct core *c, const char *unfinished, struct error *error)
{
    struct env *env = c->options.env;
    char *path = env_path(c->data_dir, NODE_ENGINE_ASIDE);
    t4_status status = env->sync_dir(env->state, unfinished, error);

    if (status == T4_OK)
        status = env->rename(env->state, unfinished, path, error);
    if (status == T4_OK) {
        note_aside(c, true);
        LOG_INFO("keeping the old storage engine until the new one is complete", "saved",
                 path, NULL);
    }
    mem_free(path);
    return status;
}

/* Nothing deletes a folder of this name.  After a crash, UNFINISHED_KEPT makes the next start go on. */
static t4_status
keep_for_operator(struct core *c, const char *dir, struct error *error)
{
    struct env *env = c->options.env;
    char name[64], *unfinished = env_path(c->data_dir, UNFINISHED_KEPT), *path;
    struct emptying e = {env, dir, unfinished, T4_OK, error};
    t4_status status;

    snprintf(name, sizeof name, NODE_ENGINE_ASIDE "-%" PRIu64, env_wall_ms(env));
    path = env_path(c->data_dir, name);
    status = env->list(env->state, dir, take_out, &e, error);
    if (status == T4_OK || status == T4_E_NOTFOUND)
        status = e.status;
    if (status == T4_OK && core_has_file(c, UNFINISHED_KEPT) &&
        (status = env->sync_dir(env->state, unfinished, error)) == T4_OK &&
        (status = env->rename(env->state, unfinished, path, error)) == T4_OK)
        LOG_WARN(
            "nothing shows that the database has all writes of the old storage engine, "
            "so it was kept",
            "saved", path, "hint", "delete that folder when you no longer need it", NULL);
    if (status == T4_OK)
        core_remove_file(c, KEEP_ENGINE);
    mem_free(path);
    mem_free(unfinished);
    return status;
}

/*
 * Only the first engine is kept.  While it is there, a later one has nothing that did not just
 * come from the log or the store.  After a crash, UNFINISHED_ASIDE makes the next start go on.
 */
static t4_status
empty_folder(struct core *c, const char *dir, bool keeps, struct error *error)
{
    struct env *env = c->options.env;
    char *unfinished = env_path(c->data_dir, UNFINISHED_ASIDE);
    struct emptying e = {env, dir, keeps && !c->has_engine_aside ? unfinished : NULL,
                         T4_OK, error};
    t4_status status;

    make_room(c);
    status = core_has_file(c, KEEP_ENGINE) ? keep_for_operator(c, dir, error) : T4_OK;
    if (status == T4_OK)
        status = env->list(env->state, dir, take_out, &e, error);
    if (status == T4_E_NOTFOUND) {
        status = T4_OK;
    } else if (status == T4_OK) {
        status = e.status;
        if (status == T4_OK && e.to != NULL && core_has_file(c, UNFINISHED_ASIDE))
            status = finish_aside(c, unfinished, error);
        /* Keep the marker until this is durable, or a crash could undo it. */
        if (status == T4_OK)
            status = env->sync_dir(env->state, dir, error);
    }
    mem_free(unfinished);
    if (status != T4_OK) {
        error_wrap(error, "cannot set the old storage engine aside");
        return error_hint(error, "make room on the disk, or move %s away", dir);
    }
    core_remove_file(c, UNFINISHED_ASIDE);
    core_remove_file(c, NODE_ENGINE_DOOMED);
    return T4_OK;
}

/* The rename keeps a crash from leaving half of it, which would pass for the first engine. */
void
core_delete_engine_aside(struct core *c)
{
    struct env *env = c->options.env;
    char *from = env_path(c->data_dir, NODE_ENGINE_ASIDE),
         *to = env_path(c->data_dir, DELETED_ASIDE);
    char *dir = env_path(c->data_dir, "engine");
    bool is_renamed;

    core_remove_file(c, NODE_ASIDE_IS_SOUND);
    is_renamed = env->rename(env->state, from, to, NULL) == T4_OK;
    (void)!env->sync_dir(env->state, dir, NULL);
    temporary_remove(env, is_renamed ? to : from);
    LOG_INFO("deleted the old storage engine, which is no longer needed", NULL);
    note_aside(c, false);
    mem_free(dir);
    mem_free(from);
    mem_free(to);
}

void
core_explain_engine_aside(const struct core *c, struct error *error)
{
    if (c->has_engine_aside && error != NULL && error->status == T4_E_NOSPACE)
        error_hint(
            error,
            "make room on the disk, or move the old storage engine, %s/" NODE_ENGINE_ASIDE
            ", to another one",
            c->data_dir);
}

/* --- opening ------------------------------------------------------------------------ */

static t4_status
open_engine(struct core *c, const char *dir, struct engine **out, struct error *error)
{
    const struct t4_engine_ops *ops = c->options.engine_ops;
    t4_status status =
        engine_open(ops != NULL ? ops : engine_memory_ops(), c->options.engine_plugin,
                    c->engine_name, dir, out, error);

    if (status == T4_OK)
        engine_keep_format(*out, c->identity.format);
    return status;
}

t4_status
core_open_engine(struct core *c, enum old_engine old, struct error *error)
{
    char *dir = env_path(c->data_dir, "engine");
    bool doomed = core_has_file(c, NODE_ENGINE_DOOMED) ||
                  core_has_file(c, UNFINISHED_ASIDE) || core_has_file(c, UNFINISHED_KEPT);
    bool stays_sound =
        old == OLD_ENGINE_SET_ASIDE && !doomed &&
        (!core_has_file(c, NODE_ENGINE_ASIDE) || core_has_file(c, NODE_ASIDE_IS_SOUND));
    t4_status status = T4_OK;

    engine_close(c->engine);
    c->engine = NULL;
    core_remove_file(c, DELETED_ASIDE);
    note_aside(c, core_has_file(c, NODE_ENGINE_ASIDE));
    if (doomed)
        LOG_WARN("the storage engine was found damaged or incomplete; rebuilding it from "
                 "the log and the object store",
                 NULL);
    if (old != OLD_ENGINE_KEEP &&
        c->hub != NULL) /* a crash must not leave half an engine */
        core_doom_engine(c);
    if (old != OLD_ENGINE_KEEP || doomed)
        status = empty_folder(c, dir, old != OLD_ENGINE_DELETE || doomed, error);
    if (status == T4_OK && stays_sound && c->has_engine_aside)
        create_empty_file(c, NODE_ASIDE_IS_SOUND);
    if (status == T4_OK)
        status = open_engine(c, dir, &c->engine, error);
    if (status == T4_E_CORRUPT) {
        LOG_ERROR("the storage engine is damaged; rebuilding it from the log and the "
                  "object store",
                  "reason", error->message, NULL);
        status = empty_folder(c, dir, true, error);
        if (status == T4_OK)
            status = open_engine(c, dir, &c->engine, error);
    }
    if (status == T4_OK && engine_max_key(c->engine) < 2 * (KEY_BYTES_MAX + 1) + 10) {
        status = error_set(error, T4_E_INVALID,
                           "the storage engine %s takes keys of %llu bytes, t4 needs %u",
                           engine_name(c->engine),
                           (unsigned long long)engine_max_key(c->engine),
                           2 * (KEY_BYTES_MAX + 1) + 10);
        error_hint(error, "use another --storage-engine");
    }
    mem_free(dir);
    return status;
}

t4_status
core_engine_stats(struct core *c, struct t4_engine_stats *stats)
{
    t4_status status = T4_E_IO;

    if (mvcc_pin(c->mvcc)) {
        status = engine_stats(c->engine, stats);
        mvcc_unpin(c->mvcc);
    }
    return status;
}

/* --- the copy of a peer's engine ---------------------------------------------------- */

t4_status
core_open_incoming_engine(struct core *c, struct engine **out, struct error *error)
{
    char *dir = env_path(c->data_dir, ENGINE_INCOMING);
    t4_status status = open_engine(c, dir, out, error);

    mem_free(dir);
    return status;
}

t4_status
core_delete_engine(struct core *c, struct error *error)
{
    char *dir = env_path(c->data_dir, "engine");
    t4_status status = empty_folder(c, dir, false, error);

    mem_free(dir);
    return status;
}

t4_status
core_adopt_engine(struct core *c, struct error *error)
{
    struct env *env = c->options.env;
    char *from = env_path(c->data_dir, ENGINE_INCOMING),
         *to = env_path(c->data_dir, "engine");
    struct emptying e = {env, from, to, T4_OK, error};
    t4_status status = env->list(env->state, from, take_out, &e, error);

    if (status == T4_OK || status == T4_E_NOTFOUND) /* the operator may have deleted it */
        status = e.status;
    if (status == T4_OK && core_has_file(c, "engine"))
        status = env->sync_dir(env->state, to, error);
    mem_free(from);
    mem_free(to);
    return status;
}

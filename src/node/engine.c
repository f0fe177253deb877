/*
 * engine.c - opens the storage engine's folder, and discards it if it is damaged.
 *
 * The engine is a cache of the log and of the newest checkpoint in the object store. A
 * damaged engine can therefore be emptied, and refilled while the server runs
 * (filling.c). If a read or a compaction finds damage, the process exits, because we
 * cannot know what else is affected. The next start empties the folder.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "base/env/file.h"
#include "base/log.h"
#include "base/memory.h"
#include "data/txn/request.h"
#include "node/core_int.h"

struct wipe {
    struct env *env;
    const char *dir;
};

static void
wipe_file(void *arg, const char *name)
{
    struct wipe *w = arg;
    size_t size = strlen(w->dir) + strlen(name) + 2;
    char *path = mem_alloc(size);

    snprintf(path, size, "%s/%s", w->dir, name);
    w->env->unlink(w->env->state, path, NULL);
    mem_free(path);
}

static void
doom_text(void *arg, const struct env_stat *st, struct buffer *out)
{
    (void)arg;
    (void)st;
    buffer_append_slice(out, slice_str("The next start deletes the engine folder.\n"));
}

bool
core_doom_engine(struct core *c)
{
    struct error error;

    /* Should this fail as well, the next start finds the damage again. */
    return env_replace_file(c->options.env, c->data_dir, NODE_ENGINE_DOOMED, doom_text,
                            NULL, &error) == T4_OK;
}

/* Discarding the whole engine is cheap: the next start does it in about a second. */
void
core_engine_damaged(void *arg)
{
    struct core *c = arg;
    struct error error = {0};

    core_doom_engine(c);
    error_set(&error, T4_E_CORRUPT, "a record of the storage engine in %s is damaged",
              c->data_dir);
    error_at(&error, FILE_OP_READ, c->data_dir);
    error_hint(&error, "start the server again: it rebuilds the engine from the log and "
                       "the object store; also check the disk");
    core_fatal(c, &error);
}

static bool
is_doomed(struct core *c)
{
    char *path = env_path(c->data_dir, NODE_ENGINE_DOOMED);
    struct env *env = c->options.env;
    struct env_file *file;
    bool doomed = env->open(env->state, path, ENV_READONLY, &file, NULL) == T4_OK;

    if (doomed)
        env->close(env->state, file);
    mem_free(path);
    return doomed;
}

static void
wipe_engine(struct core *c, const char *dir)
{
    struct env *env = c->options.env;
    struct wipe w = {env, dir};
    char *path = env_path(c->data_dir, NODE_ENGINE_DOOMED);

    env->list(env->state, dir, wipe_file, &w, NULL);
    /* Keep the marker until the deletions are durable, or a crash could undo them. */
    if (env->sync_dir(env->state, dir, NULL) == T4_OK)
        env->unlink(env->state, path, NULL);
    mem_free(path);
}

static t4_status
open_engine(struct core *c, const char *dir, struct error *error)
{
    const struct t4_engine_ops *ops = c->options.engine_ops;
    t4_status status =
        engine_open(ops != NULL ? ops : engine_memory_ops(), c->options.engine_plugin,
                    c->engine_name, dir, &c->engine, error);

    if (status == T4_OK)
        engine_keep_format(c->engine, c->identity.format);
    return status;
}

t4_status
core_open_engine(struct core *c, bool drop, struct error *error)
{
    char *dir = env_path(c->data_dir, "engine");
    bool doomed = is_doomed(c);
    t4_status status;

    if (c->engine != NULL)
        engine_close(c->engine);
    c->engine = NULL;
    if (doomed)
        LOG_WARN("the storage engine was found damaged or incomplete; rebuilding it from "
                 "the log and the object store",
                 NULL);
    if (drop && c->hub != NULL) /* a crash must not leave half an engine */
        core_doom_engine(c);
    if (drop || doomed)
        wipe_engine(c, dir);
    status = open_engine(c, dir, error);
    if (status == T4_E_CORRUPT && c->options.store != NULL) {
        LOG_ERROR("the storage engine is damaged; rebuilding it from the log and the "
                  "object store",
                  "reason", error->message, NULL);
        wipe_engine(c, dir);
        status = open_engine(c, dir, error);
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

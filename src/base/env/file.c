/*
 * file.c - replaces small files as a whole, safely even in a crash.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/file.h"

#include <stdio.h>
#include <string.h>

#include "base/memory.h"

char *
env_path(const char *dir, const char *name)
{
    size_t size = strlen(dir) + strlen(name) + 2;
    char *path = mem_alloc(size);

    snprintf(path, size, "%s/%s", dir, name);
    return path;
}

/* Writes the new file under its temporary name, and syncs it. */
static t4_status
write_new(struct env *env, const char *path, env_fill_fn *fill, void *arg,
          struct error *error)
{
    struct buffer text = {0};
    struct env_file *file = NULL;
    struct env_stat st;
    t4_status status;

    env->unlink(env->state, path, NULL); /* a crash may have left one */
    status = env->open(env->state, path, ENV_CREATE | ENV_EXCLUSIVE, &file, error);
    if (status == T4_OK)
        status = env->stat(env->state, path, &st, error);
    if (status == T4_OK) {
        fill(arg, &st, &text);
        status = env->pwrite(env->state, file, text.data, text.len, 0, error);
    }
    if (status == T4_OK)
        status = env->sync(env->state, file, error);
    if (file != NULL)
        env->close(env->state, file);
    buffer_free(&text);
    return status;
}

t4_status
env_replace_file(struct env *env, const char *dir, const char *name, env_fill_fn *fill,
                 void *arg, struct error *error)
{
    char *path = env_path(dir, name), *temporary, fresh[256];
    t4_status status;

    snprintf(fresh, sizeof fresh, "%s.new", name);
    temporary = env_path(dir, fresh);
    status = write_new(env, temporary, fill, arg, error);
    if (status == T4_OK)
        status = env->rename(env->state, temporary, path, error);
    if (status == T4_OK)
        status = env->sync_dir(env->state, dir, error);
    mem_free(temporary);
    mem_free(path);
    return status;
}

t4_status
env_read_file(struct env *env, const char *dir, const char *name, size_t limit,
              struct buffer *out, struct error *error)
{
    char *path = env_path(dir, name);
    struct env_stat st;
    size_t got = 0;
    t4_status status = env->stat(env->state, path, &st, error);

    if (status == T4_OK)
        status = st.size <= limit
                     ? env_read_start(env, path, buffer_reserve(out, st.size + 1),
                                      st.size, &got, error)
                     : error_set(error, T4_E_CORRUPT, "the file %s is too large", path);
    out->len += got;
    mem_free(path);
    return status;
}

t4_status
env_read_start(struct env *env, const char *path, void *data, size_t n, size_t *got,
               struct error *error)
{
    struct env_file *file;
    t4_status status = env->open(env->state, path, ENV_READONLY, &file, error);

    if (status == T4_OK) {
        status = env->pread(env->state, file, data, n, 0, got, error);
        env->close(env->state, file);
    }
    if (status != T4_OK)
        *got = 0;
    return status;
}

bool
env_has_file(struct env *env, const char *dir, const char *name)
{
    char *path = env_path(dir, name);
    bool has = env->stat(env->state, path, &(struct env_stat){}, nullptr) == T4_OK;

    mem_free(path);
    return has;
}

t4_status
env_create_empty_file(struct env *env, const char *dir, const char *name, unsigned flags,
                      struct error *error)
{
    char *path = env_path(dir, name);
    struct env_file *file;
    t4_status status = env->open(env->state, path, ENV_CREATE | flags, &file, error);

    if (status == T4_OK)
        env->close(env->state, file);
    mem_free(path);
    return status;
}

t4_status
env_remove_file(struct env *env, const char *dir, const char *name, struct error *error)
{
    char *path = env_path(dir, name);
    t4_status status = env->unlink(env->state, path, error);

    mem_free(path);
    return status;
}

void
env_fill_text(void *text, const struct env_stat *, struct buffer *out)
{
    buffer_append_text(out, text);
}

void
env_fill_slice(void *slice, const struct env_stat *, struct buffer *out)
{
    buffer_append_slice(out, *(const struct t4_slice *)slice);
}

/*
 * temporary.c - files without a name.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/memory.h"
#include "data/sort/sort.h"

#define PREFIX "tmp-"

char *
temporary_path(struct env *env, const char *dir)
{
    char name[sizeof PREFIX + 16];
    uint64_t number;

    env->random(env->state, &number, sizeof number);
    snprintf(name, sizeof name, PREFIX "%016" PRIx64, number);
    return env_path(dir, name);
}

t4_status
temporary_open(struct env *env, const char *dir, struct env_file **out,
               struct error *error)
{
    char *path = temporary_path(env, dir);
    t4_status status;

    *out = NULL;
    status = env->open(env->state, path, ENV_CREATE | ENV_EXCLUSIVE, out, error);
    if (status == T4_OK) {
        status = env->unlink(env->state, path, error);
        if (status != T4_OK) {
            env->close(env->state, *out);
            *out = NULL;
        }
    }
    mem_free(path);
    return status;
}

struct cleaning {
    struct env *env;
    const char *dir, *prefix;
};

static void
remove_leftover(void *arg, const char *name)
{
    struct cleaning *c = arg;
    char *path;

    if (!slice_has_prefix(slice_str(name), slice_str(c->prefix)))
        return;
    path = env_path(c->dir, name);
    temporary_remove(c->env, path);
    mem_free(path);
}

/* env->unlink() also removes an empty folder.  It comes first, so we follow no link. */
void
temporary_remove(struct env *env, const char *path)
{
    struct cleaning c = {env, path, ""};

    if (env->unlink(env->state, path, NULL) != T4_OK &&
        env->list(env->state, path, remove_leftover, &c, NULL) == T4_OK)
        env->unlink(env->state, path, NULL);
}

t4_status
temporary_clean(struct env *env, const char *dir, struct error *error)
{
    struct cleaning c = {env, dir, PREFIX};
    t4_status status = env->mkdir(env->state, dir, error);

    return status == T4_OK ? env->list(env->state, dir, remove_leftover, &c, error)
                           : status;
}

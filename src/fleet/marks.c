/*
 * marks.c - remembers on the disk which databases are awake.
 *
 * Until a database has released its lock, this server may have the only copy of a write.
 * So a file in DATA/awake names it from before it opens until after it has closed cleanly,
 * and a restart wakes it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/env/file.h"
#include "base/hash.h"
#include "base/memory.h"
#include "fleet/fleet_int.h"

#define FILE_NAME_BYTES 33

static char *
folder_of(const struct fleet *f)
{
    return env_path(f->options.set->place.data_dir, "awake");
}

/* A database's name may have slashes, and be too long for a file. */
static void
file_name(const char *name, char out[FILE_NAME_BYTES])
{
    snprintf(out, FILE_NAME_BYTES, "%016" PRIx64 "%016" PRIx64,
             hash_bytes(1, name, strlen(name)), hash_bytes(2, name, strlen(name)));
}

static char *
path_of(const struct fleet *f, const char *name)
{
    char file[FILE_NAME_BYTES], *folder = folder_of(f), *path;

    file_name(name, file);
    path = env_path(folder, file);
    mem_free(folder);
    return path;
}

t4_status
mark_set(struct fleet *f, const char *name, bool *is_new, struct error *error)
{
    char file[FILE_NAME_BYTES], *folder = folder_of(f);
    struct t4_slice text = slice_str(name);
    t4_status status = T4_OK;

    file_name(name, file);
    *is_new = !mark_is_set(f, name);
    if (*is_new) { /* a full disk must not keep it from opening again */
        status = f->env->mkdir(f->env->state, folder, error);
        if (status == T4_OK)
            status =
                f->env->sync_dir(f->env->state, f->options.set->place.data_dir, error);
        if (status == T4_OK)
            status = env_replace_file(f->env, folder, file, env_fill_slice, &text, error);
    } else { /* its writer may have been killed before this sync */
        status = f->env->sync_dir(f->env->state, folder, error);
    }
    mem_free(folder);
    return status;
}

bool
mark_is_set(struct fleet *f, const char *name)
{
    char *path = path_of(f, name);
    struct error error = {0};
    struct env_stat st;
    bool is_set = f->env->stat(f->env->state, path, &st, &error) == T4_OK;

    mem_free(path);
    return is_set;
}

/* If the mark survives a crash, the database only wakes once too often. */
void
mark_clear(struct fleet *f, const char *name)
{
    char *path = path_of(f, name);
    struct error error = {0};

    f->env->unlink(f->env->state, path, &error);
    mem_free(path);
}

struct listing {
    struct fleet *fleet;
    const char *folder;
    fleet_name_fn *fn;
    void *arg;
};

static void
read_mark(void *arg, const char *file)
{
    const struct listing *l = arg;
    char name[FLEET_NAME_BYTES] = "", expected[FILE_NAME_BYTES];
    char *path = env_path(l->folder, file);
    size_t n = 0;

    env_read_start(l->fleet->env, path, name, sizeof name - 1, &n, nullptr);
    file_name(name, expected);
    if (strcmp(file, expected) == 0)
        l->fn(l->arg, name);
    else if (strlen(file) ==
             FILE_NAME_BYTES - 1) /* not the rest of an unfinished write */
        LOG_WARN("cannot read which database was awake; it opens at its next request",
                 "file", path, NULL);
    mem_free(path);
}

void
marks_list(struct fleet *f, fleet_name_fn *fn, void *arg)
{
    char *folder = folder_of(f);
    struct listing l = {f, folder, fn, arg};
    struct error error = {0};

    f->env->list(f->env->state, folder, read_mark, &l, &error);
    mem_free(folder);
}

/*
 * crashes.c - see crashes.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/crashes.h"

#include "base/env/file.h"
#include "base/hash.h"
#include "base/memory.h"
#include "fleet/fleet_int.h"

#define NEWEST 4u            /* records: enough for two crashes */
#define REPEAT_SECONDS 3600u /* a crash that comes later is taken for a new problem */

void
crashes_file(const char *name, char out[CRASHES_FILE_BYTES])
{
    uint64_t hash = hash_bytes(1, name, strlen(name));
    char *digit = out + strlen(CRASHES_PREFIX);

    memcpy(out, CRASHES_PREFIX, sizeof CRASHES_PREFIX);
    for (int shift = 60; shift >= 0; shift -= 4)
        *digit++ = "0123456789abcdef"[hash >> shift & 15];
    *digit = '\0';
}

static char *
path_of(const struct fleet *f, const char *name)
{
    char file[CRASHES_FILE_BYTES];

    crashes_file(name, file);
    return env_path(f->options.set->place.data_dir, file);
}

void
crashes_clear(struct fleet *f, const char *name)
{
    char *path = path_of(f, name);

    f->env->unlink(f->env->state, path, NULL);
    mem_free(path);
}

struct pardon {
    struct fleet *fleet;
    const char *database;
};

static void
retry_failed(void *pardon, const struct fleet_view *view)
{
    const struct pardon *p = pardon;
    bool has_failed = view->state == FLEET_FAILED ||
                      (view->state == FLEET_ASLEEP && view->last_failure != NULL);

    if (!has_failed || !tenant_owns(p->database, view->name))
        return;
    crashes_clear(p->fleet, view->name);
    /* The end of a hold also ends the delay after a failure. */
    table_begin_hold(p->fleet, view->name);
    table_release(p->fleet, view->name);
}

void
crashes_forget_here(struct fleet *f, const char *database)
{
    crashes_clear(f, database);
    fleet_list(f, retry_failed, &(struct pardon){f, database});
    fleet_list_failed_branches(f, retry_failed, &(struct pardon){f, database});
}

void
crashes_forget(struct fleet *f, const char *database)
{
    if (f->cluster != NULL)
        cluster_forget_crashes(f, database);
    crashes_forget_here(f, database);
}

/* The engine is only a cache (I11).  A directory that does not exist has none. */
static t4_status
doom_engine(struct fleet_database *d, struct error *error)
{
    t4_status status = env_create_empty_file(d->fleet->env, d->instance->directory,
                                             NODE_ENGINE_DOOMED, 0, error);

    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static bool
has_crashed_twice(const uint64_t *record, size_t n)
{
    uint64_t last = 0;

    while (n-- > 0)
        if (record[n] != 0 && last != 0)
            return last < record[n] + REPEAT_SECONDS;
        else if (record[n] != 0)
            last = record[n];
    return false;
}

static t4_status
refuse(const struct fleet_database *d, struct error *error)
{
    char file[CRASHES_FILE_BYTES];

    error_set(error, T4_E_CORRUPT,
              "it has crashed this server twice, so it stays closed");
    if (fleet_has_catalog(d->fleet))
        return error_hint(error,
                          "the server's administrator can run t4 database wake %.*s",
                          (int)strcspn(d->name, "/"), d->name);
    crashes_file(d->name, file);
    return error_hint(error, "to try again, remove %s from the server's data directory",
                      file);
}

t4_status
crashes_check(struct fleet_database *d, struct error *error)
{
    struct env *env = d->fleet->env;
    char *path = path_of(d->fleet, d->name);
    uint64_t record[NEWEST], count, from, handled = 0;
    struct error ignored = {0};
    struct env_file *file;
    struct env_stat st;
    size_t n = 0;
    t4_status status;
    bool has_file = env->stat(env->state, path, &st, &ignored) == T4_OK &&
                    env->open(env->state, path, 0, &file, &ignored) == T4_OK;

    mem_free(path);
    if (!has_file)
        return T4_OK;
    count = st.size / sizeof *record;
    from = count > NEWEST ? count - NEWEST : 0;
    status = env->pread(env->state, file, record, sizeof record, from * sizeof *record,
                        &n, error);
    n /= sizeof *record;
    if (status == T4_OK && n > 0 && record[n - 1] != 0) {
        status = doom_engine(d, error);
        if (status == T4_OK) /* if this fails, the engine is only rebuilt once more */
            (void)!env->pwrite(env->state, file, &handled, sizeof handled,
                               count * sizeof handled, &ignored);
    }
    env->close(env->state, file);
    return status == T4_OK && has_crashed_twice(record, n) ? refuse(d, error) : status;
}

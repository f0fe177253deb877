/*
 * progress.c - the file `progress`, a second record of where the log ends.
 *
 * An acknowledged write whose sector turns into zeros looks like one that a crash interrupted.
 * This file tells them apart.  It is overwritten after each sync, and before each write that a
 * kill could cut short.  Those versions are not synced, so after a reboot the file may be old.
 * It then understates what was durable, and proves no write unfinished.
 *
 *    0  u64  term
 *    8  u64  the log is durable up to this index
 *   16  u64  the entries after it, up to this index, are being written
 *   24  u64  the boot in which this was written
 *   32  u32  CRC-32C of the above
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"
#include "base/env/boot.h"
#include "log/wal/wal_int.h"

#define NAME "progress"
#define CRC_OFFSET 32u
#define BYTES 36u

struct progress
progress_read(struct wal *w, uint64_t term)
{
    struct env *env = w->env;
    uint8_t data[BYTES];
    char path[PATH_BYTES];
    struct env_file *file;
    struct progress p = {.may_be_old = true};
    size_t got = 0;
    t4_status status;

    wal_path(w, path, NAME);
    if (env->open(env->state, path, ENV_READONLY, &file, NULL) != T4_OK)
        return (struct progress){0};
    status = env->pread(env->state, file, data, sizeof data, 0, &got, NULL);
    env->close(env->state, file);
    if (status != T4_OK || got != sizeof data ||
        get_u32le(data + CRC_OFFSET) != crc32c(0, data, CRC_OFFSET))
        return p;
    p.may_be_old = get_u64le(data + 24) != env_boot_id(env);
    /* A later term may have cut the log without updating this file. */
    if (get_u64le(data) < term)
        return p;
    p.term = get_u64le(data);
    p.synced = get_u64le(data + 8);
    p.writing = p.may_be_old ? 0 : get_u64le(data + 16);
    return p;
}

void
progress_close(struct wal *w)
{
    if (w->progress != NULL)
        w->env->close(w->env->state, w->progress);
    w->progress = NULL;
}

/* Best effort: without the file, every torn tail counts as a possible loss. */
void
progress_write(struct wal *w, uint64_t writing)
{
    struct env *env = w->env;
    uint8_t data[BYTES];
    char path[PATH_BYTES];

    if (!w->options.is_only_copy)
        return;
    if (w->progress == NULL) {
        wal_path(w, path, NAME);
        if (env->open(env->state, path, ENV_CREATE | ENV_IN_PLACE, &w->progress, NULL) !=
            T4_OK)
            w->progress = NULL;
    }
    put_u64le(data, w->term);
    put_u64le(data + 8, atomic_load(&w->synced));
    put_u64le(data + 16, writing);
    put_u64le(data + 24, w->boot_id);
    put_u32le(data + CRC_OFFSET, crc32c(0, data, CRC_OFFSET));
    if (w->progress != NULL &&
        env->pwrite(env->state, w->progress, data, sizeof data, 0, NULL) == T4_OK)
        return;
    /* It may still say that an acknowledged write is unfinished. */
    progress_close(w);
    wal_path(w, path, NAME);
    env->unlink(env->state, path, NULL);
}

t4_status
progress_start(struct wal *w, struct error *error)
{
    struct env *env = w->env;
    char path[PATH_BYTES];
    bool is_new;

    if (!w->options.is_only_copy)
        return T4_OK;
    wal_path(w, path, NAME);
    is_new = env->stat(env->state, path, &(struct env_stat){0}, NULL) != T4_OK;
    w->boot_id = env_boot_id(env);
    w->recorded_segment = w->active;
    progress_write(w, 0);
    /* Without the file, a start cannot tell that the power has failed. */
    return is_new && env->sync_dir(env->state, w->options.dir, error) != T4_OK
               ? wal_dead(w, error)
               : T4_OK;
}

static t4_status
sync_progress(struct wal *w, struct error *error)
{
    return w->progress == NULL ||
                   w->env->datasync(w->env->state, w->progress, error) == T4_OK
               ? T4_OK
               : wal_dead(w, error);
}

/* After a cut in the same term, the old version would report the void entries as lost. */
t4_status
progress_before_cut(struct wal *w, struct error *error)
{
    t4_status status = progress_start(w, error);

    return status == T4_OK ? sync_progress(w, error) : status;
}

/* A segment whose only frames turn into zeros looks like a spare one, so its use is synced. */
t4_status
progress_after_sync(struct wal *w, struct error *error)
{
    progress_write(w, 0);
    if (w->progress == NULL || w->recorded_segment == w->active)
        return T4_OK;
    w->recorded_segment = w->active;
    return sync_progress(w, error);
}

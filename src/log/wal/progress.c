/*
 * progress.c - the file `progress`, a second record of where the log ends.
 *
 * An acknowledged write whose sector turns into zeros looks like one that a crash interrupted.
 * This file tells them apart.  It is overwritten after each sync, and before each write that a
 * kill could cut short.  It is never synced, so a power failure may leave an older version.
 * That understates what was durable, and describes none of the later writes.
 *
 *    0  u64  term
 *    8  u64  the log is durable up to this index
 *   16  u64  the entries after it, up to this index, are being written
 *   24  u32  CRC-32C of the above
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"
#include "log/wal/wal_int.h"

#define NAME "progress"
#define CRC_OFFSET 24u
#define BYTES 28u

struct progress
progress_read(struct wal *w, uint64_t term)
{
    struct env *env = w->env;
    uint8_t data[BYTES];
    char path[PATH_BYTES];
    struct env_file *file;
    size_t got = 0;
    t4_status status;

    wal_path(w, path, NAME);
    if (env->open(env->state, path, ENV_READONLY, &file, NULL) != T4_OK)
        return (struct progress){0};
    status = env->pread(env->state, file, data, sizeof data, 0, &got, NULL);
    env->close(env->state, file);
    /* A later term may have cut the log without updating this file. */
    if (status != T4_OK || got != sizeof data ||
        get_u32le(data + CRC_OFFSET) != crc32c(0, data, CRC_OFFSET) ||
        get_u64le(data) < term)
        return (struct progress){0};
    return (struct progress){get_u64le(data + 8), get_u64le(data + 16)};
}

void
progress_close(struct wal *w)
{
    if (w->progress != NULL)
        w->env->close(w->env->state, w->progress);
    w->progress = NULL;
}

/* A failure is no error: without the file, every torn tail counts as a possible loss. */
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
        if (env->open(env->state, path, ENV_CREATE, &w->progress, NULL) != T4_OK)
            w->progress = NULL;
    }
    put_u64le(data, w->term);
    put_u64le(data + 8, atomic_load(&w->synced));
    put_u64le(data + 16, writing);
    put_u32le(data + CRC_OFFSET, crc32c(0, data, CRC_OFFSET));
    if (w->progress != NULL &&
        env->pwrite(env->state, w->progress, data, sizeof data, 0, NULL) == T4_OK)
        return;
    /* It may still say that an acknowledged write is unfinished. */
    progress_close(w);
    wal_path(w, path, NAME);
    env->unlink(env->state, path, NULL);
}

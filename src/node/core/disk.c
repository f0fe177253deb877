/*
 * disk.c - the volume under the data directory: its size, its free space, what fills it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/file.h"
#include "base/env/inodes.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "node/core/disk_int.h"
#include "node/reseed.h"

#define KIB UINT64_C(1024)
#define FLUSH_SLICE 4000u
#define PAGE_BYTES (4 * KIB)
#define NEW_ENGINE_BYTES (256 * KIB) /* before it has any keys */
#define FOLDER_DEPTH 4 /* enough for our folders; also ends a loop of symbolic links */

static uint64_t
volume_bytes(const struct core *c)
{
    struct env *env = c->options.env;
    struct env_stat st;

    return env->stat(env->state, c->data_dir, &st, NULL) == T4_OK ? st.volume_bytes : 0;
}

static uint64_t
free_bytes_at(const struct core *c, const char *path)
{
    struct env *env = c->options.env;
    uint64_t bytes;

    /* Some FUSE file systems report zero for both their size and their free space. */
    if (env->free_space(env->state, path, &bytes, NULL) != T4_OK ||
        (bytes == 0 && volume_bytes(c) == 0))
        return UINT64_MAX;
    return bytes;
}

uint64_t
disk_free_bytes(const struct core *c)
{
    return free_bytes_at(c, c->data_dir);
}

uint64_t
disk_engine_room(const struct core *c)
{
    char *path = env_path(c->data_dir, "engine");
    uint64_t bytes = free_bytes_at(c, path);

    mem_free(path);
    return bytes;
}

/* --- small volumes ------------------------------------------------------------------ */

static uint64_t
limited(uint64_t bytes, uint64_t share)
{
    share = share < 256 * KIB ? 256 * KIB : share - share % (64 * KIB);
    return bytes < share ? bytes : share;
}

/*
 * The reserve must hold what is accepted but not yet in the engine and the built-in store
 * when the disk fills up: five memtables and the pending uploads.
 */
void
disk_fit(struct core *c)
{
    struct node_options *o = &c->options;
    uint64_t volume = volume_bytes(c);

    if (volume == 0)
        return;
    o->wal.reserve_bytes = limited(o->wal.reserve_bytes, volume / 8);
    o->wal.segment_bytes = limited(o->wal.segment_bytes, volume / 64);
    o->database.memtable_bytes = limited(o->database.memtable_bytes, volume / 128);
    if (o->store_is_built_in)
        o->lead.segment_bytes = limited(o->lead.segment_bytes, volume / 128);
}

/* The engine may copy a page for each record, even to delete it.  That must fit, too. */
uint32_t
disk_flush_slice(const struct core *c)
{
    uint64_t volume = volume_bytes(c);

    if (volume == 0)
        return FLUSH_SLICE;
    return (uint32_t)(limited(FLUSH_SLICE * PAGE_BYTES, volume / 64) / PAGE_BYTES);
}

/* --- messages ----------------------------------------------------------------------- */

static double
mib(uint64_t bytes)
{
    return (double)bytes / MIB;
}

/* The alarm clears with room for the reserve, the next segment, and one more. */
static uint64_t
needed_bytes(const struct core *c)
{
    return c->options.wal.reserve_bytes + 2 * c->options.wal.segment_bytes;
}

t4_status
disk_check_new_log(const struct core *c, struct error *error)
{
    uint64_t free_bytes = disk_free_bytes(c);

    if (free_bytes >= needed_bytes(c))
        return T4_OK;
    error_set(error, T4_E_NOSPACE,
              "the disk of %s has %.1f MiB free, and a new log needs %.1f MiB",
              c->data_dir, mib(free_bytes), mib(needed_bytes(c)));
    return error_hint(error, "free space there, or use another data directory");
}

struct folder {
    struct env *env;
    const char *path;
    unsigned depth;
    uint64_t bytes;
};

static void
add_entry(void *arg, const char *name)
{
    struct folder *parent = arg;
    struct env *env = parent->env;
    char *path = env_path(parent->path, name);
    struct folder inner = {env, path, parent->depth + 1, 0};
    struct env_stat st;

    if (inner.depth <= FOLDER_DEPTH &&
        env->list(env->state, path, add_entry, &inner, NULL) == T4_OK)
        parent->bytes += inner.bytes;
    else if (env->stat(env->state, path, &st, NULL) == T4_OK)
        parent->bytes += st.size;
    mem_free(path);
}

uint64_t
disk_folder_bytes(const struct core *c, const char *name)
{
    struct folder data = {c->options.env, c->data_dir, 0, 0};

    add_entry(&data, name);
    return data.bytes;
}

t4_status
disk_check_replacement(const struct core *c, struct error *error)
{
    uint64_t needed = c->options.wal.segment_bytes + NEW_ENGINE_BYTES, free_bytes;

    if (!wal_nospace(c->wal)) /* the reserve is enough */
        return T4_OK;
    free_bytes = disk_free_bytes(c);
    if (free_bytes >= needed || free_bytes + disk_folder_bytes(c, "engine") >=
                                    needed + disk_folder_bytes(c, NODE_ENGINE_ASIDE))
        return T4_OK;
    error_set(error, T4_E_NOSPACE,
              "the disk of %s has %.1f MiB free, and loading a checkpoint needs %.1f MiB",
              c->data_dir, mib(free_bytes), mib(needed));
    return error_hint(error, "free space there");
}

void
disk_log_full(const struct core *c, uint64_t store_needs)
{
    uint64_t volume = volume_bytes(c), free_bytes = disk_free_bytes(c);
    char space[96] = "unknown", used[160] = "unknown";

    if (inodes_are_used_up(c->data_dir)) {
        LOG_ERROR("no free inodes on the device: alarm NOSPACE raised, puts and lease "
                  "grants are refused",
                  "data_dir", c->data_dir, "hint",
                  "df -i shows them. Delete other files on that file system, or enlarge "
                  "it; the alarm then clears by itself. Do not delete files in the data "
                  "directory",
                  NULL);
        return;
    }
    if (volume > 0 && free_bytes <= volume) {
        uint64_t engine = disk_folder_bytes(c, "engine"),
                 wal = disk_folder_bytes(c, "wal"), store = disk_folder_bytes(c, "store"),
                 known = engine + wal + store + free_bytes;

        snprintf(space, sizeof space, "%.1f MiB free, %.1f MiB needed", mib(free_bytes),
                 mib(needed_bytes(c) + store_needs));
        snprintf(used, sizeof used,
                 "engine/ %.1f MiB, wal/ %.1f MiB, store/ %.1f MiB, other files %.1f MiB",
                 mib(engine), mib(wal), mib(store),
                 mib(volume > known ? volume - known : 0));
    }
    LOG_ERROR(
        "no space left on the device: alarm NOSPACE raised, puts and lease grants "
        "are refused",
        "data_dir", c->data_dir, "space", space, "used_by", used, "hint",
        "delete keys (in batches, if there are many) and compact, or enlarge the disk; "
        "the alarm then clears by "
        "itself. Do not delete files in the data directory",
        NULL);
}

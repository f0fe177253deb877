/*
 * grow.c - the map grows with the file, up to lmdb.map_size.
 *
 * Snapshots and the journal's index point into the map, so it cannot move.  Instead the writer
 * opens the file a second time, with a larger map, and changes over at a moment without
 * snapshots.  New ones wait for that moment only briefly, because their thread may hold another.
 * The first try comes when the map is half full, so there is time for many more.
 *
 * Runs on: the writer, between transactions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#include <stdio.h>
#include <sys/stat.h>
#include <time.h>

#define FIRST_PART 128u /* of lmdb.map_size */
#define FIRST_LEAST (UINT64_C(64) << 20)
#define GROWTH 4u
#define WAIT_MS 20u
#define WAIT_FULL_MS 1000u

static uint64_t
mapped_bytes(const struct environment *environment, uint64_t *used)
{
    MDB_envinfo info = {0};

    mdb_env_info(environment->env, &info);
    *used = (uint64_t)(info.me_last_pgno + 1) * environment->page_bytes;
    return info.me_mapsize;
}

uint64_t
map_wanted(const struct t4_engine *e, const char *name)
{
    uint64_t most = e->store->map_size, bytes = most / FIRST_PART, used;
    char path[PATH_BYTES];
    struct stat st;

    snprintf(path, sizeof path, "%s/%s", e->dir, name);
    if (e->current != NULL) { /* a copy needs as much as the original */
        bytes = mapped_bytes(e->current, &used);
        bytes *= strcmp(name, "data.mdb") == 0 ? GROWTH : 1;
    }
    if (bytes < FIRST_LEAST)
        bytes = FIRST_LEAST;
    if (stat(path, &st) == 0 && bytes < GROWTH * (uint64_t)st.st_size)
        bytes = GROWTH * (uint64_t)st.st_size;
    return bytes < most ? bytes : most;
}

/* Returns false if snapshots stayed open. */
static bool
change_over(struct t4_engine *e, struct environment *to, unsigned wait_ms)
{
    struct environment *old = e->current;
    struct t4_snap *idle = NULL;
    bool is_quiet;

    pthread_mutex_lock(&e->gate);
    pthread_mutex_lock(&e->lock);
    e->is_growing = true;
    while (!(is_quiet = old->references == 1 + e->n_idle) && wait_ms-- > 0) {
        pthread_mutex_unlock(&e->lock);
        nanosleep(&(struct timespec){.tv_nsec = 1000000}, NULL);
        pthread_mutex_lock(&e->lock);
    }
    if (is_quiet) {
        e->current = to;
        idle = e->idle;
        e->idle = NULL;
        e->n_idle = 0;
    }
    e->is_growing = false;
    pthread_mutex_unlock(&e->lock);
    pthread_mutex_unlock(&e->gate);
    store_snaps_close(idle);
    environment_release(e, is_quiet ? old : to);
    return is_quiet;
}

bool
map_grow(struct t4_engine *e, bool is_full)
{
    uint64_t used, bytes = mapped_bytes(e->current, &used);
    struct environment *larger;
    struct state state;

    if (bytes >= e->store->map_size || e->lock_fd < 0 ||
        (!is_full && (used < bytes / 2 || used < e->grow_at)))
        return false;
    e->grow_at = used + bytes / 32;
    sums_save(e); /* for the new map to load */
    /* The new table of readers would not protect a reader in another process. */
    if (readers_mind(e) != 0 || e->current->guard != NULL ||
        environment_open(e, "data.mdb", &larger, &state) != 0)
        return false;
    paging_take_over(larger, e->current);
    return change_over(e, larger, is_full ? WAIT_FULL_MS : WAIT_MS);
}

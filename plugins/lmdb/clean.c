/*
 * clean.c - frees sparse packs by moving their live entries to new ones.
 *
 * The limit for dead bytes applies to all packs together.  So most packs die completely
 * before their turn comes, and a write moves at most three times what it deleted.
 *
 * Cleaning has its own transactions, which change nothing that the host can read.  If one
 * finds no space or memory, a later write tries again.
 *
 * Runs on: the writer's thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#include <sys/param.h>
#include <sys/statvfs.h>

#define DEAD_ALLOWANCE (1u << 20) /* not worth a transaction */
#define STEP_PACKS 64             /* per transaction */
#define USUAL_STEPS 2             /* per write, so that writers do not wait long for it */
#define MAX_STEPS 64              /* per write, while there is too much */
/* The worst case: each entry of the pack changes another leaf. */
#define ROOM_PER_PACK (16 * PACK_BYTES)

static bool
is_wasteful(const struct state *s)
{
    return s->dead > s->live / 2 + DEAD_ALLOWANCE;
}

/* Between the two limits, later writes share the work that a large delete causes. */
static bool
is_too_wasteful(const struct state *s)
{
    return s->dead > s->live / 16 * 9 + DEAD_ALLOWANCE;
}

static bool
has_open_snapshots(struct t4_engine *e)
{
    bool any;

    pthread_mutex_lock(&e->lock);
    any = e->current->references > 1 + e->n_idle;
    pthread_mutex_unlock(&e->lock);
    return any;
}

uint64_t
store_room(struct t4_engine *e)
{
    uint64_t file, in_use, records, taken;
    struct statvfs fs;
    MDB_envinfo info;

    if (statvfs(e->dir, &fs) != 0 || mdb_env_info(e->current->env, &info) != 0 ||
        environment_stats(e->current, &file, &in_use, &records) != 0)
        return 0;
    /* A snapshot may still need the file's free pages. */
    taken = has_open_snapshots(e) ? file : in_use + e->committed.dead;
    return MIN((uint64_t)fs.f_bavail * fs.f_frsize,
               info.me_mapsize - MIN(taken, info.me_mapsize));
}

/* Puts an entry again if its key still refers to it. */
static int
move_entry(struct writer *w, struct t4_slice key, struct reference here)
{
    MDB_val stored;
    uint8_t expected[REFERENCE_SIZE];
    int rc = writer_find(w, key, &stored);

    if (rc != 0)
        return rc == MDB_NOTFOUND ? 0 : rc;
    reference_store(expected, here);
    if (stored.mv_size != REFERENCE_SIZE ||
        memcmp(stored.mv_data, expected, REFERENCE_SIZE) != 0)
        return 0;
    return writer_put(w, key, (struct t4_slice){key.data + key.len, here.len});
}

/* MDB_NOTFOUND: no pack is sparse. */
static int
empty_sparsest(struct writer *w)
{
    uint8_t *copy = w->environment->old_pack;
    uint64_t id, dead = w->state.dead;
    MDB_val pack;
    int rc = pack_sparsest(w, &id, &pack);

    if (rc != 0)
        return rc;
    request_value(w->environment, slice_of_val(&pack));
    memcpy(copy, pack.mv_data, pack.mv_size); /* a put may move or free the original */
    for (size_t at = 0; rc == 0 && at + ENTRY_HEAD <= pack.mv_size;) {
        struct t4_slice key = {copy + at + ENTRY_HEAD, load_u16(copy + at)};
        struct reference here = {id, at + ENTRY_HEAD + key.len, load_u16(copy + at + 2)};

        at = here.offset + here.len;
        if (key.len == 0 || key.len > CHUNK || at > pack.mv_size)
            return MDB_CORRUPTED;
        rc = move_entry(w, key, here);
    }
    /* The last live entry must have taken the pack with it. */
    return rc == 0 && w->state.dead >= dead ? MDB_CORRUPTED : rc;
}

/* Empties 1 to `most` packs in one transaction. */
static int
step(struct t4_engine *e, uint64_t most)
{
    struct writer w;
    int rc = transaction_begin(e, &w);

    if (rc != 0)
        return rc;
    do
        rc = empty_sparsest(&w);
    while (rc == 0 && --most > 0 && is_wasteful(&w.state));
    return transaction_end(e, &w, rc);
}

/* While another process reads, no page becomes free, and cleaning only takes space. */
static bool
can_free(const struct t4_engine *e)
{
    return e->current->guard == NULL;
}

int
clean_excess(struct t4_engine *e)
{
    int rc = 0;

    if (!can_free(e))
        return 0;
    for (int i = 0; i < MAX_STEPS && rc == 0 && is_wasteful(&e->committed); i++) {
        uint64_t packs = store_room(e) / 2 / ROOM_PER_PACK;

        if (i >= USUAL_STEPS && !is_too_wasteful(&e->committed))
            break;
        if (packs == 0) /* leave the rest to deletes and to the log */
            break;
        rc = step(e, MIN(packs, STEP_PACKS));
    }
    return store_serious(rc);
}

int
clean_for_space(struct t4_engine *e)
{
    int rc = 0;

    if (!can_free(e))
        return 0;
    /* A single pack needs few pages, and frees those for a later step. */
    for (int i = 0; i < MAX_STEPS && rc == 0 && e->committed.dead > 0; i++)
        rc = step(e, 1);
    return store_serious(rc);
}

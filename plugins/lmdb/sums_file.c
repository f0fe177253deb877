/*
 * sums_file.c - the table of checksums, and its copy in data.sums.  See tree.h.
 *
 * The file has a u32 for each page, in the machine's byte order.  It is never synced, and may
 * be old, torn or missing.  So a hash of all chunks follows the last one.  The checksums stay
 * binding only if that matches, and if they belong to the data file's last commit.
 *
 * The places of the two meta pages vouch for the free list, which no examination could do
 * without reading all leaves.  One has its hash, and the other ties that to a commit.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "page.h"

#define CHUNK_PAGES 1024u
#define SAVE_INTERVAL_NS UINT64_C(5000000000)

enum { COMMIT_PLACE, FREE_LIST_PLACE };

struct sums_chunk {
    _Atomic uint32_t sum[CHUNK_PAGES];
    _Atomic bool is_unsaved;
    uint32_t stored_hash; /* [writer] of its copy in the file; 0: unknown */
};

static struct sums_chunk *
chunk_of(const struct environment *environment, size_t page)
{
    if (environment->sums == NULL || page >= environment->mapped_pages)
        return NULL;
    return environment->sums[page / CHUNK_PAGES];
}

/* Returns NULL if the table does not exist yet, or if allocation fails. */
static struct sums_chunk *
chunk_for(struct environment *environment, size_t page)
{
    struct sums_chunk *chunk = chunk_of(environment, page), *fresh;

    if (chunk != NULL || environment->sums == NULL)
        return chunk;
    fresh = calloc(1, sizeof *fresh);
    if (atomic_compare_exchange_strong(&environment->sums[page / CHUNK_PAGES], &chunk,
                                       fresh))
        return fresh;
    free(fresh);
    return chunk;
}

uint32_t
sums_get(const struct environment *environment, size_t page)
{
    struct sums_chunk *chunk = chunk_of(environment, page);

    return chunk != NULL ? chunk->sum[page % CHUNK_PAGES] : 0;
}

void
sums_set(struct environment *environment, size_t page, uint32_t sum)
{
    struct sums_chunk *chunk = chunk_for(environment, page);

    if (chunk != NULL && atomic_exchange(&chunk->sum[page % CHUNK_PAGES], sum) != sum)
        chunk->is_unsaved = true;
}

void
sums_doubt(struct environment *environment)
{
    for (size_t page = 0; page < environment->mapped_pages; page += CHUNK_PAGES) {
        struct sums_chunk *chunk = chunk_of(environment, page);

        if (chunk == NULL)
            continue;
        for (size_t i = 0; i < CHUNK_PAGES; i++)
            chunk->sum[i] &= ~1u;
        chunk->is_unsaved = true;
    }
}

void
sums_close(struct environment *environment)
{
    for (size_t page = 0; page < environment->mapped_pages; page += CHUNK_PAGES)
        free(chunk_of(environment, page));
    free(environment->sums);
}

/* --- the file ----------------------------------------------------------------------- */

static int
open_file(const struct t4_engine *e, int flags)
{
    char path[PATH_BYTES];

    snprintf(path, sizeof path, "%s/data.sums", e->dir);
    return open(path, flags | O_CLOEXEC, 0600);
}

static uint32_t
hash_commit(const struct view *v, uint32_t free_list)
{
    return hash_bytes((uint64_t)v->txn << 32 | free_list, v->tree, sizeof v->tree) | 1;
}

/* Returns true if the file is as one store() has left it. */
static bool
load(const struct view *v, int fd)
{
    uint32_t hash = 0, stored;
    size_t page = 0;

    for (; page < v->pages; page += CHUNK_PAGES) {
        struct sums_chunk *chunk = chunk_for(v->environment, page);

        if (chunk == NULL || pread(fd, (void *)chunk->sum, sizeof chunk->sum,
                                   (off_t)(page * sizeof stored)) != sizeof chunk->sum)
            return false;
        chunk->stored_hash = hash_bytes(0, (void *)chunk->sum, sizeof chunk->sum) | 1;
        hash = hash_bytes(hash, &chunk->stored_hash, sizeof stored);
    }
    return pread(fd, &stored, sizeof stored, (off_t)(page * sizeof stored)) ==
               sizeof stored &&
           stored == hash;
}

int
sums_open(const struct view *v, bool loads)
{
    struct environment *environment = v->environment;
    bool is_whole, is_current;
    uint32_t saved;
    int fd;

    environment->summed_txn = v->txn;
    environment->sums = calloc(howmany(environment->mapped_pages, CHUNK_PAGES),
                               sizeof *environment->sums);
    if (environment->sums == NULL)
        return ENOMEM;
    if (!loads || (fd = open_file(environment->engine, O_RDONLY)) < 0)
        return 0;
    is_whole = load(v, fd);
    close(fd);
    saved = sums_get(environment, FREE_LIST_PLACE);
    is_current = sums_get(environment, COMMIT_PLACE) == hash_commit(v, saved);
    if (!is_whole || !is_current)
        sums_doubt(environment);
    return !is_current || saved == environment->free_list_hash ? 0 : MDB_CORRUPTED;
}

static bool
store_chunk(struct sums_chunk *chunk, size_t page, int fd)
{
    uint32_t copy[CHUNK_PAGES];

    if (!atomic_exchange(&chunk->is_unsaved, false) && chunk->stored_hash != 0)
        return true;
    for (size_t i = 0; i < CHUNK_PAGES; i++)
        copy[i] = chunk->sum[i];
    chunk->stored_hash = 0;
    if (pwrite(fd, copy, sizeof copy, (off_t)(page * sizeof copy[0])) == sizeof copy)
        chunk->stored_hash = hash_bytes(0, copy, sizeof copy) | 1;
    return chunk->stored_hash != 0;
}

static bool
store(const struct view *v, int fd)
{
    uint32_t hash = 0;
    size_t page = 0;

    for (; page < v->pages; page += CHUNK_PAGES) {
        struct sums_chunk *chunk = chunk_for(v->environment, page);

        if (chunk == NULL || !store_chunk(chunk, page, fd))
            return false;
        hash = hash_bytes(hash, &chunk->stored_hash, sizeof hash);
    }
    return pwrite(fd, &hash, sizeof hash, (off_t)(page * sizeof hash)) == sizeof hash;
}

void
sums_save(struct t4_engine *e)
{
    struct environment *environment = e->current;
    const struct view *v = &environment->view;
    int fd;

    /* Without the host's test, an examination proves too little. */
    if (e->reading || e->is_intact == NULL || environment->is_damaged ||
        v->txn != environment->summed_txn ||
        v->pages <= lmdb_small_file_bytes / environment->page_bytes)
        return;
    sums_set(environment, FREE_LIST_PLACE, environment->free_list_hash);
    sums_set(environment, COMMIT_PLACE, hash_commit(v, environment->free_list_hash));
    fd = open_file(e, O_WRONLY | O_CREAT);
    if (fd < 0)
        return;
    store(v, fd);
    close(fd);
}

void
sums_save_if_due(struct t4_engine *e)
{
    uint64_t now = e->store->host->now_ns();

    if (now < e->sums_due_ns)
        return;
    e->sums_due_ns = now + SAVE_INTERVAL_NS;
    sums_save(e);
}

void
sums_replace(struct t4_engine *e)
{
    int fd = open_file(e, O_WRONLY | O_TRUNC);

    if (fd >= 0)
        close(fd);
    sums_save(e);
}

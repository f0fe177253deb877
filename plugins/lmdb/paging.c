/*
 * paging.c - how the file's pages come into memory.
 *
 * A page fault makes the kernel read hundreds of KiB around the page.  That suits a scan of
 * small values, which lie in the leaves.  In a large file of larger values, neighbouring keys
 * are far apart, and reading around only floods the disk and the cache.  There we turn it
 * off, and whoever needs a value requests its pages.  The host does so for its scans.
 *
 * Runs on: paging_adjust(): the writer's thread; the rest: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#include <sys/mman.h>
#include <sys/param.h>

#define LARGE_FILE ((size_t)256 << 20)
/* Linux cuts a request off at the device's read-ahead, and this is the default. */
#define REQUEST_BYTES ((size_t)128 << 10)

void
request_pages(const struct environment *environment, struct t4_slice bytes)
{
    uintptr_t at = (uintptr_t)bytes.data, end = at + bytes.len;

    for (at -= at % environment->page_bytes; at < end; at += REQUEST_BYTES)
        madvise((void *)at, MIN(end - at, REQUEST_BYTES), MADV_WILLNEED);
}

void
request_value(const struct environment *environment, struct t4_slice value)
{
    MDB_envinfo info;

    if (value.len > SMALL_VALUE_MAX && mdb_env_info(environment->env, &info) == 0 &&
        info.me_last_pgno > LARGE_FILE / environment->page_bytes)
        request_pages(environment, value);
}

/*
 * LMDB does not tell where its map begins.  But each page starts with its number, and the
 * state record lies in a leaf.  Returns NULL if that does not work out.
 */
static void *
find_map(const struct environment *environment, MDB_txn *txn, size_t last_page)
{
    MDB_val key = {sizeof STATE_KEY - 1, (void *)(uintptr_t)STATE_KEY}, value;
    uint8_t *page;
    size_t number;

    if (mdb_get(txn, environment->state, &key, &value) != 0)
        return NULL;
    page = (uint8_t *)value.mv_data - (uintptr_t)value.mv_data % environment->page_bytes;
    memcpy(&number, page, sizeof number);
    return number <= last_page ? page - number * environment->page_bytes : NULL;
}

void
paging_adjust(struct environment *environment, MDB_txn *txn, const struct state *s)
{
    uint64_t outside;
    MDB_envinfo info;
    MDB_stat st;
    void *map;
    bool is_scattered;

    if (mdb_stat(txn, environment->keys, &st) != 0)
        return;
    outside = s->live + (uint64_t)st.ms_overflow_pages * st.ms_psize;
    is_scattered =
        outside > MAX(LARGE_FILE, (uint64_t)st.ms_leaf_pages * st.ms_psize * 2);
    if (is_scattered == environment->is_scattered ||
        mdb_env_info(environment->env, &info) != 0)
        return;
    environment->is_scattered = is_scattered;
    map = find_map(environment, txn, info.me_last_pgno);
    if (map != NULL)
        madvise(map, info.me_mapsize, is_scattered ? MADV_RANDOM : MADV_NORMAL);
}

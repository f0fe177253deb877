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

bool
file_is_large(const struct environment *environment)
{
    MDB_envinfo info;

    return mdb_env_info(environment->env, &info) == 0 &&
           info.me_last_pgno > LARGE_FILE / environment->page_bytes;
}

void
request_value(const struct environment *environment, struct t4_slice value)
{
    if (value.len > SMALL_VALUE_MAX && file_is_large(environment))
        request_pages(environment, value);
}

void
paging_adjust(const struct view *v, const struct state *s)
{
    struct environment *environment = v->environment;
    const struct tree *keys = &v->tree[TABLE_KEYS];
    uint64_t page = environment->page_bytes,
             outside = s->live + keys->overflow_pages * page;
    bool is_scattered = outside > MAX(LARGE_FILE, keys->leaf_pages * page * 2);

    if (is_scattered == environment->is_scattered)
        return;
    environment->is_scattered = is_scattered;
    madvise((void *)(uintptr_t)environment->map, environment->mapped_pages * page,
            is_scattered ? MADV_RANDOM : MADV_NORMAL);
}

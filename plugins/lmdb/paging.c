/*
 * paging.c - how the file's pages come into memory.
 *
 * A page fault makes the kernel read hundreds of KiB around the page.  That suits a scan of
 * small values, which lie in the leaves.  In a large file of larger values, neighbouring keys
 * are far apart, and reading around only floods the disk and the cache.  There we turn it
 * off, and whoever needs a value requests its pages.  The host does so for its scans.
 *
 * LMDB writes with system calls, so a new page is in the cache but not in our map.  To the kernel
 * it looks like a page of a file that was written once, and those are the first that it drops,
 * on some hosts even while memory is free.  Each would then come back with a fault of its own.  So
 * the writer maps them.  Unlike a lock, this needs no privilege, and the kernel can still take them
 * when memory is short.
 *
 * A reader that must not wait asks the kernel whether a page is in memory.  That takes longer
 * than the read, so it asks about a group of pages, and all readers trust a yes for a few seconds.
 *
 * Runs on: paging_*(): the writer's thread; the rest: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#include <stdatomic.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#define LARGE_FILE ((size_t)256 << 20)
/* Linux cuts a request off at the device's read-ahead, and this is the default. */
#define REQUEST_BYTES ((size_t)128 << 10)
#define MAPPED_ABOVE ((size_t)64 << 20) /* a smaller file is soon read again */
#define STEP_BYTES ((size_t)512 << 10)  /* mapped at a time */
#define STEPS_MAX 128u                  /* after a commit */
#define TAKEN_OVER_STEPS_MAX 8192u      /* for a larger map of the same file */
#define SKIPPED_STEPS_MIN 64u
#define SYSTEM_PAGE_MIN 4096u
#define GROUP_PAGES 32u
#define GROUP_BITS 16 /* the table covers 8 GiB */
#define PERIOD_SECONDS 4

#ifndef MADV_POPULATE_READ /* Linux refuses it before 5.14, which does no harm */
#define MADV_POPULATE_READ 22
#endif

/* The high half stands for the map, the group and the period.  The low half has a bit per page. */
static _Atomic uint64_t groups[1u << GROUP_BITS];

void
request_pages(const struct environment *environment, struct t4_slice bytes)
{
    uintptr_t at = (uintptr_t)bytes.data, end = at + bytes.len;
    /* The system's pages may be larger than the file's, as on some arm64 kernels. */
    size_t page = MAX(environment->page_bytes, (size_t)sysconf(_SC_PAGESIZE));

    for (at -= at % page; at < end; at += REQUEST_BYTES)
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
    size_t at = (uintptr_t)value.data - (uintptr_t)environment->map,
           page = environment->page_bytes;

    if (value.len <= SMALL_VALUE_MAX || at + value.len <= environment->locked_bytes)
        return;
    if (environment->is_scattered ? at % page + value.len > page
                                  : file_is_large(environment))
        request_pages(environment, value);
}

/* Extends the locked part to the end of the file, or to lmdb.lock_memory. */
static void
lock_pages(const struct view *v)
{
    struct environment *environment = v->environment;
    const struct store *store = environment->engine->store;
    size_t end = MIN(v->pages * environment->page_bytes, store->lock_bytes);
    struct t4_slice more;
    struct stat st;
    int fd;

    if (end <= environment->locked_bytes || environment->cannot_lock ||
        environment->engine->reading || mdb_env_get_fd(environment->env, &fd) != 0 ||
        fstat(fd, &st) != 0)
        return;
    end =
        MIN(end, (size_t)st.st_size); /* its last pages may be free, and never written */
    more = (struct t4_slice){environment->map + environment->locked_bytes,
                             end - environment->locked_bytes};
    request_pages(environment, more);
    if (mlock(more.data, more.len) == 0) {
        environment->locked_bytes = end;
        return;
    }
    environment->cannot_lock = true;
    store->host->log(
        store->host, T4_LOG_WARN,
        "cannot lock more of the engine's file in memory, so reads may wait for "
        "the disk: raise the limit (ulimit -l, LimitMEMLOCK=) to lmdb.lock_memory");
}

/* Maps the pages of a step that are in memory, and returns the first of them, or NULL. */
static void *
map_step(uint8_t *step)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE), n = STEP_BYTES / page;
    unsigned char state[STEP_BYTES / SYSTEM_PAGE_MIN];
    void *first = NULL;

    if (mincore(step, STEP_BYTES, state) != 0)
        return NULL;
    for (size_t from = 0, to; from < n; from = to + 1) {
        for (to = from; to < n && (state[to] & 1u);)
            to++;
        if (to > from &&
            madvise(step + from * page, (to - from) * page, MADV_POPULATE_READ) == 0 &&
            first == NULL)
            first = step + from * page;
    }
    return first;
}

static bool
has_lost_pages(const struct environment *environment)
{
    for (size_t i = 0; i < WITNESSES; i++) {
        unsigned char state;

        if (environment->witness[i] != NULL &&
            (mincore(environment->witness[i], 1, &state) != 0 || !(state & 1u)))
            return true;
    }
    return false;
}

/*
 * Goes through the file once, and then follows its end.  It reads nothing from the disk.
 *
 * In a file that no longer fits into memory, whatever sets that limit, new pages would push out
 * those that readers use, and their page tables would grow without a bound.  So each time that the
 * kernel has taken mapped pages back, we leave out twice as much as the time before.  A shortage
 * that passes costs little, and a lasting one soon ends the mapping.
 */
static void
map_pages(struct environment *environment, size_t most_steps)
{
    size_t end = environment->view.pages * environment->page_bytes,
           steps = MIN(end / STEP_BYTES, environment->mapped_steps + most_steps);

    if (end <= MAPPED_ABOVE || steps <= environment->mapped_steps)
        return;
    if (has_lost_pages(environment)) {
        memset(environment->witness, 0, sizeof environment->witness);
        environment->mapped_steps += (size_t)SKIPPED_STEPS_MIN << environment->losses++;
    }
    while (environment->mapped_steps < steps) {
        size_t step = environment->mapped_steps++;
        void *page = map_step((uint8_t *)(uintptr_t)environment->map + step * STEP_BYTES);

        /* Each witness is replaced half as often as the one before, so they have all ages. */
        if (page != NULL)
            environment->witness[(size_t)__builtin_ctzl(step + 1) % WITNESSES] = page;
    }
}

void
paging_keep(struct environment *environment)
{
    map_pages(environment, STEPS_MAX);
}

void
paging_take_over(struct environment *larger, const struct environment *old)
{
    map_pages(larger, MIN(old->mapped_steps, TAKEN_OVER_STEPS_MAX));
}

void
paging_adjust(const struct view *v, const struct state *s)
{
    struct environment *environment = v->environment;
    const struct tree *keys = &v->tree[TABLE_KEYS];
    uint64_t page = environment->page_bytes,
             outside = s->live + keys->overflow_pages * page;
    bool is_scattered = outside > MAX(LARGE_FILE, keys->leaf_pages * page * 2);

    lock_pages(v);
    if (is_scattered == environment->is_scattered)
        return;
    environment->is_scattered = is_scattered;
    madvise((void *)(uintptr_t)environment->map, environment->mapped_pages * page,
            is_scattered ? MADV_RANDOM : MADV_NORMAL);
}

/* --- readers that must not wait ----------------------------------------------------- */

void
view_avoid_disk(struct view *v, bool avoids)
{
    struct timespec now;

    v->period = avoids && clock_gettime(CLOCK_MONOTONIC_COARSE, &now) == 0
                    ? 1 + (uint32_t)(now.tv_sec / PERIOD_SECONDS)
                    : 0;
}

/* Returns a bit for each page that is in memory.  If the kernel cannot tell, all are. */
static uint32_t
ask_kernel(const struct environment *environment, size_t group)
{
    size_t first = group * GROUP_PAGES, page = environment->page_bytes,
           n = MIN(GROUP_PAGES, environment->mapped_pages - first),
           system_page = (size_t)sysconf(_SC_PAGESIZE);
    unsigned char state[GROUP_PAGES];
    uint32_t present = 0;

    if (page > system_page ||
        mincore((void *)(uintptr_t)(environment->map + first * page), n * page, state) !=
            0)
        return UINT32_MAX;
    for (size_t i = 0, shift = (size_t)__builtin_ctzl(system_page / page); i < n; i++)
        present |= (state[i >> shift] & 1u) << i;
    return present;
}

static bool
is_present(const struct view *v, size_t page)
{
    size_t group = page / GROUP_PAGES;
    /* Neighbouring groups have neighbouring slots, so a small file uses little of the table. */
    uint32_t name = v->environment->serial * 0x9e3779b1u + (uint32_t)group;
    _Atomic uint64_t *slot = &groups[name % (1u << GROUP_BITS)];
    uint64_t tag = (name >> GROUP_BITS) | (v->period << GROUP_BITS);
    uint64_t known = atomic_load_explicit(slot, memory_order_relaxed);
    uint32_t bit = 1u << page % GROUP_PAGES;

    if (known >> 32 != tag || !(known & bit)) {
        known = tag << 32 | ask_kernel(v->environment, group);
        atomic_store_explicit(slot, known, memory_order_relaxed);
    }
    return known & bit;
}

bool
view_finds_in_memory(const struct view *v, const void *bytes, size_t n)
{
    size_t at = (uintptr_t)bytes - (uintptr_t)v->environment->map;
    int shift = __builtin_ctzl(v->environment->page_bytes);

    if (at + n <= v->environment->locked_bytes)
        return true;
    /* What lies outside the file is a copy on the heap. */
    for (size_t page = at >> shift; page < v->pages && page << shift < at + n; page++)
        if (!is_present(v, page))
            return false;
    return true;
}

/*
 * sums.c - the checksums of branch and leaf pages.  See tree.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <stdlib.h>

#include "page.h"

#define VECTORS 4

typedef uint64_t vector __attribute__((vector_size(16), may_alias));

#define STRIDE (VECTORS * sizeof(vector))

static uint64_t
mix(uint64_t hash, uint64_t word)
{
    hash = (hash ^ word) * UINT64_C(0x9e3779b97f4a7c15);
    return hash ^ hash >> 32;
}

uint32_t
hash_bytes(uint64_t seed, const void *data, size_t n)
{
    const uint8_t *p = data;
    uint64_t hash = mix(seed, 0), rest = 0;
    size_t at = 0;

    for (; at + 8 <= n; at += 8)
        hash = mix(hash, load_u64(p + at));
    for (; at < n; at++)
        rest = rest << 8 | p[at];
    return (uint32_t)mix(mix(hash, rest), n);
}

/*
 * Fletcher's checksum in eight lanes of 64 bits, without the page's gap.  A get verifies up to
 * eight pages, and this keeps up with the processor's caches.  It is odd.
 */
static uint32_t
checksum(const struct page *p, size_t page_bytes, enum table table, unsigned height)
{
    size_t head = howmany(p->gap_begin, STRIDE);
    const size_t part[2][2] = {{0, head},
                               {MAX(head, p->gap_end / STRIDE), page_bytes / STRIDE}};
    const vector(*line)[VECTORS] = (const void *)p;
    vector sum[VECTORS] = {0}, weighted[VECTORS] = {0};
    uint64_t hash = (uint64_t)table * TREE_DEPTH_MAX + height;

    for (int k = 0; k < 2; k++)
        for (size_t at = part[k][0]; at < part[k][1]; at++) {
#pragma GCC unroll 4
            for (int i = 0; i < VECTORS; i++) {
                sum[i] += line[at][i];
                weighted[i] += sum[i];
            }
        }
#pragma GCC unroll 4
    for (int i = 0; i < VECTORS; i++) {
        hash = mix(hash, mix(mix(1, sum[i][0]), weighted[i][0]));
        hash = mix(hash, mix(mix(1, sum[i][1]), weighted[i][1]));
    }
    return (uint32_t)hash | 1;
}

/* Returns NULL unless the page's head makes sense. */
static const struct page *
find_page(const struct view *v, size_t number, unsigned height)
{
    const struct page *p;

    if (!view_has_pages(v, number, 1))
        return NULL;
    p = page_at(v->environment, number);
    if (!page_is(v, number, height > 0 ? PAGE_BRANCH : PAGE_LEAF) ||
        p->gap_begin <= sizeof *p || p->gap_begin % 2 != 0 || p->gap_begin > p->gap_end ||
        p->gap_end >= v->environment->page_bytes)
        return NULL;
    return p;
}

/* Otherwise a page's head, its known checksum and its nodes would miss the cache in turn. */
static inline __attribute__((always_inline)) void
prefetch_page(const struct view *v, size_t number)
{
    size_t bytes = view_has_pages(v, number, 1) ? v->environment->page_bytes : 0;

    for (size_t at = 0; at < bytes; at += 2 * STRIDE)
        __builtin_prefetch(v->environment->map + number * bytes + at);
}

/* LMDB's own tables get no checksums at a commit, and a view may be ahead of sums_follow(). */
static bool
contradicts(const struct cursor *c, size_t number, uint32_t sum)
{
    const struct environment *environment = c->view->environment;
    uint32_t known;

    if (c->table < TABLE_KEYS || c->view->txn > environment->summed_txn)
        return false;
    known = sums_get(environment, number);
    return known % 2 == 1 && known != sum;
}

int
page_verify(const struct cursor *c, size_t number, unsigned height,
            const struct page **out)
{
    struct environment *environment = c->view->environment;
    uint32_t known, sum;
    bool with_records;
    int rc;

    prefetch_page(c->view, number);
    known = sums_get(environment, number);
    if (view_has_pages(c->view, number, 1) &&
        !view_may_touch(c->view, page_at(environment, number), 1))
        return NOT_IN_MEMORY;
    *out = find_page(c->view, number, height);
    if (*out == NULL)
        return MDB_CORRUPTED;
    sum = checksum(*out, environment->page_bytes, c->table, height);
    if (sum == known)
        return 0;
    if (contradicts(c, number, sum))
        return MDB_CORRUPTED;
    if (known != 0 && sum == (known | 1)) {
        sums_set(environment, number, sum);
        return 0;
    }
    /* An examination reads the page's values, which may lie anywhere. */
    if (c->view->period != 0 &&
        (c->view->pages > lmdb_small_file_bytes / environment->page_bytes ||
         !view_may_touch(c->view, environment->map,
                         c->view->pages * environment->page_bytes)))
        return NOT_IN_MEMORY;
    /* Ahead of sums_follow(), each new page of `layers` would cause a walk through all links. */
    with_records = !c->skips_records &&
                   (c->table != TABLE_LAYERS || c->view->txn <= environment->summed_txn);
    rc = page_examine(c, *out, with_records);
    if (rc == 0 && with_records)
        sums_set(environment, number, sum);
    return rc;
}

/* --- after a commit ----------------------------------------------------------------- */

/*
 * A commit copies each page that it changes, and all above it.  So both trees consist of a top
 * of their own, and of subtrees that they share.
 */
struct difference {
    const struct view *after;
    const uint8_t *verified;
    uint8_t *freed,
        *shared; /* a bit for each page; `shared` has the roots of those subtrees */
};

/* Walks the top of the old tree. */
static int
verify_replaced(struct difference *d, struct cursor *c, unsigned depth)
{
    struct level *l = &c->level[depth];
    int rc = cursor_enter(c, depth);

    if (rc != 0 || l->page->kind == PAGE_LEAF)
        return rc;
    for (l->at = 0; rc == 0 && l->at < page_nodes(l->page); l->at++) {
        size_t child = page_child(l->page, l->at);

        if (child >= c->view->pages)
            rc = MDB_CORRUPTED;
        else if (!bit_is_set(d->freed, child))
            bit_set(d->shared, child);
        else if (d->verified == NULL || !bit_is_set(d->verified, child))
            rc = verify_replaced(d, c, depth + 1);
    }
    return rc;
}

/* Walks the top of the new tree. */
static int
record_new(const struct difference *d, enum table table, size_t number, unsigned height)
{
    struct environment *environment = d->after->environment;
    const struct page *p = find_page(d->after, number, height);
    int rc = 0;

    if (p == NULL)
        return MDB_CORRUPTED;
    sums_set(environment, number, checksum(p, environment->page_bytes, table, height));
    for (unsigned i = 0; rc == 0 && height > 0 && i < page_nodes(p); i++) {
        size_t child = page_child(p, i);

        if (child < d->after->pages && bit_is_set(d->shared, child))
            continue;
        prefetch_page(d->after, child);
        rc = record_new(d, table, child, height - 1);
    }
    return rc;
}

static int
follow_table(struct difference *d, const struct view *before, enum table table)
{
    const struct tree *old = &before->tree[table], *new = &d->after->tree[table];
    struct cursor c;
    int rc = 0;

    if (old->root == new->root)
        return 0;
    cursor_init(&c, before, table);
    if (old->depth > 0)
        rc = verify_replaced(d, &c, 0);
    if (rc != 0 || new->depth == 0 || bit_is_set(d->shared, new->root))
        return rc;
    return record_new(d, table, new->root, new->depth - 1u);
}

int
sums_follow(const struct view *before, const struct view *after, const uint8_t *verified)
{
    size_t bytes = howmany(MAX(before->pages, after->pages), 8);
    struct difference d = {after, verified, calloc(2, bytes), NULL};
    struct environment *environment = after->environment;
    int rc = ENOMEM;

    if (d.freed != NULL) {
        d.shared = d.freed + bytes;
        rc = view_mark_freed(after, d.freed);
    }
    if (before->txn != environment->summed_txn) /* a failed commit has taken effect */
        sums_doubt(environment);
    for (enum table table = TABLE_KEYS; rc == 0 && table < TABLES; table++)
        rc = follow_table(&d, before, table);
    if (rc != 0)
        sums_doubt(environment);
    environment->summed_txn = after->txn;
    free(d.freed);
    return store_serious(rc);
}

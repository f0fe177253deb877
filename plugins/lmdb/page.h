/*
 * page.h - the layout of LMDB's pages, in the machine's byte order.
 *
 * LMDB's interface does not show pages, and LMDB trusts every byte of them.  So the plugin reads
 * them itself, and lets LMDB write only through pages that it has verified.
 *
 *   page    head · u16 offset of each node, in the order of keys · gap · nodes, without gaps
 *   node    u32 size of the value · u16 flags · u16 size of the key · key · value
 * In a branch page, the first two fields are the child's page number, and the first node's key
 * does not count.  A large value follows the head of an overflow page, which its node names.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LMDB_PAGE_H
#define LMDB_PAGE_H

#include <sys/param.h>

#include "store.h"

#define META_PAGES 2u
#define NO_PAGE SIZE_MAX

enum { PAGE_BRANCH = 1, PAGE_LEAF = 2, PAGE_OVERFLOW = 4 };
enum { NODE_OVERFLOWS = 1, NODE_TABLE = 2 };

struct page {
    size_t number;
    uint16_t unused, kind;
    union {
        struct {
            uint16_t gap_begin, gap_end;
        };
        uint32_t overflow_pages;
    };
    uint16_t offset[];
};

static_assert(MDB_VERSION_MAJOR == 0, "t4 knows only the pages of LMDB 0.9");
#define FILE_VERSION 1
#define OVERFLOW_LINK sizeof(size_t)

struct __attribute__((packed)) node {
    uint32_t size;
    uint16_t flags, key_size;
    uint8_t bytes[];
};

/* It follows the head of a meta page. */
struct meta {
    uint32_t magic, version;
    size_t address, map_bytes;
    struct tree free, names;
    size_t last_page, txn;
};

static inline size_t
load_size(const void *p)
{
    size_t n;

    memcpy(&n, p, sizeof n);
    return n;
}

static inline const struct page *
page_at(const struct environment *environment, size_t number)
{
    return (const void *)(environment->map + number * environment->page_bytes);
}

/* Returns the pages that a value takes if it overflows. */
static inline size_t
pages_for(const struct environment *environment, size_t bytes)
{
    return howmany(sizeof(struct page) + bytes, environment->page_bytes);
}

static inline bool
view_has_pages(const struct view *v, size_t first, size_t n)
{
    size_t end = MIN(v->pages, v->environment->mapped_pages);

    return first >= META_PAGES && first < end && n <= end - first;
}

static inline bool
page_is(const struct view *v, size_t number, unsigned kind)
{
    const struct page *p = page_at(v->environment, number);

    return p->number == number && p->kind == kind;
}

static inline unsigned
page_nodes(const struct page *p)
{
    return (unsigned)(p->gap_begin - sizeof *p) / 2;
}

static inline const struct node *
page_node(const struct page *p, unsigned i)
{
    return (const void *)((const uint8_t *)p + p->offset[i]);
}

static inline struct t4_slice
page_key(const struct page *p, unsigned i)
{
    return (struct t4_slice){page_node(p, i)->bytes, page_node(p, i)->key_size};
}

static inline size_t
page_child(const struct page *p, unsigned i)
{
    return (size_t)((uint64_t)page_node(p, i)->flags << 32 | page_node(p, i)->size);
}

static inline const uint8_t *
node_data(const struct node *n)
{
    return n->bytes + n->key_size;
}

static inline size_t
node_bytes(const struct page *p, const struct node *n)
{
    size_t data = p->kind == PAGE_BRANCH       ? 0
                  : n->flags == NODE_OVERFLOWS ? OVERFLOW_LINK
                                               : n->size;

    return roundup(sizeof *n + n->key_size + data, 2);
}

/* Does not touch an overflow page. */
static inline struct t4_slice
node_value(const struct environment *environment, const struct node *n)
{
    const uint8_t *data = node_data(n);

    if (n->flags == NODE_OVERFLOWS)
        data = (const uint8_t *)(page_at(environment, load_size(data)) + 1);
    return (struct t4_slice){data, n->size};
}

static inline const struct node *
cursor_node(const struct cursor *c)
{
    const struct level *leaf = &c->level[c->verified - 1];

    return page_node(leaf->page, leaf->at);
}

/* The keys of the free list are numbers of transactions. */
static inline int
compare_in(enum table table, struct t4_slice a, struct t4_slice b)
{
    if (table != TABLE_FREE)
        return compare_keys(a, b);
    return (load_size(a.data) > load_size(b.data)) -
           (load_size(a.data) < load_size(b.data));
}

static inline bool
bit_is_set(const uint8_t *bits, size_t i)
{
    return bits[i / 8] >> i % 8 & 1;
}

static inline void
bit_set(uint8_t *bits, size_t i)
{
    bits[i / 8] |= (uint8_t)(1u << i % 8);
}

#endif

/*
 * engine_bytes.c - finds the bytes that are in use in LMDB's file.
 *
 * Most of them are values.  So a kind of byte is drawn first, and then one of that kind.  The
 * file may be damaged already.  plugins/lmdb/store.h lists the tables.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sys/param.h>

#include "world/storage.h"

/* Offsets and sizes in LMDB 0.9. */
enum { PAGE_FLAGS = 10, PAGE_LOWER = 12, PAGE_HEADER = 16 };
enum { NODE_FLAGS = 4, NODE_KEY_LENGTH = 6, NODE_HEADER = 8 };
enum { META_FREE = 40, META_MAIN = 88, META_TRANSACTION = 144, META_END = 152 };
enum { TABLE_ROOT = 40 };
#define PAGE_IS_BRANCH 1
#define NODE_OVERFLOWS 1
#define DEPTH_MOST 6 /* of the list of tables and a table together */

enum byte_kind {
    IN_META,
    IN_PAGE_HEADER,
    IN_NODE_HEADER,
    IN_SEPARATOR,
    IN_KEY,
    IN_SYSTEM_KEY,
    IN_VALUE,
    IN_PACK,
    IN_JOURNAL,
    IN_TABLE_LIST,
    IN_FREE_LIST,
    IN_OTHER_TABLE,
    BYTE_KINDS
};

static const char *const kind_names[BYTE_KINDS] = {
    "flips in meta pages",    "flips in page headers",
    "flips in node headers",  "flips in branch pages",
    "flips in keys",          "flips in system keys",
    "flips in values",        "flips in packs",
    "flips in the journal",   "flips in the list of tables",
    "flips in the free list", "flips in other tables"};

struct census {
    struct t4_slice file;
    size_t seen[BYTE_KINDS], chosen[BYTE_KINDS];
};

static uint64_t
number_at(const struct census *c, size_t offset, size_t bytes)
{
    uint64_t n = 0;

    while (offset < c->file.len && bytes <= c->file.len - offset && bytes > 0)
        n = n << 8 | c->file.data[offset + --bytes];
    return n;
}

static void
consider(struct census *c, enum byte_kind kind, size_t offset, size_t n)
{
    if (n > 0 && offset < c->file.len && n <= c->file.len - offset &&
        sim_below(++c->seen[kind]) == 0)
        c->chosen[kind] = offset + sim_below(n);
}

static void walk_page(struct census *c, uint64_t number, enum byte_kind table,
                      unsigned depth);

static void
walk_record(struct census *c, size_t node, enum byte_kind table, unsigned depth)
{
    size_t key = node + NODE_HEADER, key_length = number_at(c, node + NODE_KEY_LENGTH, 2);
    size_t value = key + key_length, length = number_at(c, node, 4);
    uint64_t initial = number_at(c, key, 1);

    consider(c,
             table != IN_VALUE ? table
             : initial == 's'  ? IN_SYSTEM_KEY
                               : IN_KEY,
             key, key_length);
    if (number_at(c, node + NODE_FLAGS, 2) & NODE_OVERFLOWS) {
        consider(c, IN_NODE_HEADER, value, 8);
        value = number_at(c, value, 8) * PAGE_BYTES;
        consider(c, IN_PAGE_HEADER, value, PAGE_HEADER);
        value += PAGE_HEADER;
    }
    if (table == IN_OTHER_TABLE && initial == 'j') {
        table = IN_JOURNAL;
        for (length = MIN(length, UINT16_MAX);
             length > 0 && number_at(c, value + length - 1, 1) == 0;)
            length--; /* padding */
    }
    consider(c, table, value, length);
    if (table == IN_TABLE_LIST)
        walk_page(c, number_at(c, value + TABLE_ROOT, 8),
                  initial == 'k'   ? IN_VALUE
                  : initial == 'p' ? IN_PACK
                                   : IN_OTHER_TABLE,
                  depth + 1);
}

static void
walk_page(struct census *c, uint64_t number, enum byte_kind table, unsigned depth)
{
    size_t page = number * PAGE_BYTES, lower;

    if (number >= c->file.len / PAGE_BYTES || depth == DEPTH_MOST)
        return;
    lower = MIN(number_at(c, page + PAGE_LOWER, 2), PAGE_BYTES);
    consider(c, IN_PAGE_HEADER, page, PAGE_HEADER);
    for (size_t at = page + PAGE_HEADER; at < page + lower; at += 2) {
        size_t node = page + number_at(c, at, 2);

        consider(c, IN_NODE_HEADER, at, 2);
        if (number_at(c, page + PAGE_FLAGS, 2) == PAGE_IS_BRANCH) {
            consider(c, IN_SEPARATOR, node,
                     NODE_HEADER + number_at(c, node + NODE_KEY_LENGTH, 2));
            walk_page(c, number_at(c, node, 6), table, depth + 1);
        } else {
            consider(c, IN_NODE_HEADER, node, NODE_HEADER);
            walk_record(c, node, table, depth);
        }
    }
}

const char *
engine_byte_in_use(struct t4_slice file, size_t *offset)
{
    struct census c = {.file = file};
    size_t meta = number_at(&c, META_TRANSACTION, 8) <
                          number_at(&c, PAGE_BYTES + META_TRANSACTION, 8)
                      ? PAGE_BYTES
                      : 0;
    const char *name = NULL;

    consider(&c, IN_META, 0, META_END);
    consider(&c, IN_META, PAGE_BYTES, META_END);
    walk_page(&c, number_at(&c, meta + META_FREE + TABLE_ROOT, 8), IN_FREE_LIST, 0);
    walk_page(&c, number_at(&c, meta + META_MAIN + TABLE_ROOT, 8), IN_TABLE_LIST, 0);
    for (unsigned kind = 0, n = 0; kind < BYTE_KINDS; kind++)
        if (c.seen[kind] > 0 && sim_below(++n) == 0) {
            *offset = c.chosen[kind];
            name = kind_names[kind];
        }
    return name;
}

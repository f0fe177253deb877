/*
 * tree.h - reads LMDB's trees, and verifies each page at each use.  README.md has the design.
 *
 * Invariants:
 *  (1) a page's checksum is recorded only after it was examined (examine.c), or after a commit
 *      made it from verified pages (sums.c)
 *  (2) an odd checksum is binding: no commit up to `summed_txn` has replaced that page without
 *      recording a new one.  So another page there is damage, even if it is a valid old one.  An
 *      even checksum may be out of date, so a difference only costs an examination
 *  (3) a read transaction of LMDB, or being the writer, keeps a view's pages from being reused
 *
 * Functions return 0, MDB_NOTFOUND, MDB_CORRUPTED or an errno.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LMDB_TREE_H
#define LMDB_TREE_H

#include <lmdb.h>
#include <stdbool.h>

#include "t4_plugin.h"

#define NOT_IN_MEMORY (MDB_KEYEXIST - 1) /* only for a view that avoids the disk */
#define TREE_DEPTH_MAX 32                /* as in LMDB */
/* Examining all of such a file takes about a millisecond.  Only the simulation changes it. */
extern size_t lmdb_small_file_bytes;

enum table {
    TABLE_FREE,  /* LMDB's own: transaction -> the pages that it freed */
    TABLE_NAMES, /* LMDB's own: name -> struct tree */
    TABLE_KEYS,
    TABLE_LAYERS,
    TABLE_STATE,
    TABLE_PACKS,
    TABLE_USAGE,
    TABLE_SPARSE,
    TABLES
};

extern const char *const table_names[TABLES];

/* As LMDB stores it. */
struct tree {
    uint32_t page_bytes; /* only in that of the free list */
    uint16_t flags, depth;
    size_t branch_pages, leaf_pages, overflow_pages, entries, root;
};

/* The file as one commit left it. */
struct view {
    struct environment *environment;
    size_t txn, pages;
    struct tree tree[TABLES];
    const struct pending *pending; /* its journal's index, which the view's owner holds */
    uint32_t period;               /* not 0: its reader avoids the disk; see paging.c */
};

struct cursor {
    const struct view *view;
    enum table table;
    bool
        skips_records; /* examines only the structure of pages, and records no checksums */
    bool
        trusts_records; /* they were just examined, so it records checksums without that */
    unsigned verified;  /* levels, from the root */
    struct t4_slice below; /* if known: the key before the current one, in another leaf */
    struct level {
        const struct page *page;
        unsigned at;
        struct t4_slice lo, hi; /* its keys are in [lo, hi); data NULL: no bound */
    } level[TREE_DEPTH_MAX];
};

/* tree.c */

void cursor_init(struct cursor *c, const struct view *v, enum table table);
/* Like mdb_cursor_get().  After a failure, MDB_NEXT and MDB_PREV have no position to start from. */
int cursor_get(struct cursor *c, MDB_val *key, MDB_val *value, MDB_cursor_op op);
/* Verifies and enters the root (depth 0), or the current child of the level above. */
int cursor_enter(struct cursor *c, unsigned depth);
/* Verifies the leaves on both sides of the current one. */
int cursor_verify_siblings(const struct cursor *c);
/* Verifies the head of the current value's overflow page, by which LMDB would free it. */
int cursor_verify_overflow(const struct cursor *c);
int view_get(const struct view *v, enum table table, MDB_val key, MDB_val *value);

/* examine.c: checks a page that has no matching checksum.  Its head is already checked. */
int page_examine(const struct cursor *c, const struct page *p, bool with_records);

/* view.c */

/* Checks what LMDB reads when it opens the file.  Call it before that. */
int file_audit(struct environment *environment, const char *path);
/* Call it once the tables exist.  `txn` only reads. */
int view_find_map(struct environment *environment, MDB_txn *txn);
/* [lock] Returns the view of the writer's last commit, or of a reader that began under this lock. */
int view_take(struct environment *environment, size_t txn, struct view *out);
/* Checks what every write transaction reads: the meta page, the names and the free list. */
int view_verify(const struct view *v);
/* MDB_CORRUPTED unless these pages exist and are not free. */
int view_uses_pages(const struct view *v, size_t first, size_t n);
uint64_t view_used_pages(const struct view *v);
/* Sets a bit for each page that the view's own transaction has freed. */
int view_mark_freed(const struct view *v, uint8_t *bits);
int view_hash_free_list(const struct view *v, uint32_t *hash);

/* paging.c */

void view_avoid_disk(struct view *v, bool avoids);
bool view_finds_in_memory(const struct view *v, const void *bytes, size_t n);

/* False if the view avoids the disk, and touching these bytes would wait for it. */
static inline bool
view_may_touch(const struct view *v, const void *bytes, size_t n)
{
    return v->period == 0 || view_finds_in_memory(v, bytes, n);
}

/* sums.c */

uint32_t hash_bytes(uint64_t seed, const void *data, size_t n);
/* Returns the page, if it is intact and belongs at this height of the table.  Leaves have 0. */
int page_verify(const struct cursor *c, size_t number, unsigned height,
                const struct page **out);
/*
 * After a commit: verifies the pages that it replaced, and records the checksums of the new ones.
 * `verified` may be NULL, or has a bit for each leaf that the transaction itself has verified.
 */
int sums_follow(const struct view *before, const struct view *after,
                const uint8_t *verified);

/* sums_file.c */

/* Makes the table, and fills it from the file if `loads`. */
int sums_open(const struct view *v, bool loads);
void sums_close(struct environment *environment);
/* 0: unknown. */
uint32_t sums_get(const struct environment *environment, size_t page);
void sums_set(struct environment *environment, size_t page, uint32_t sum);
/* Makes all checksums even.  [writer] */
void sums_doubt(struct environment *environment);
/* Writes the current file's new checksums.  A failure costs only time later.  [writer] */
void sums_save(struct t4_engine *e);
void sums_save_if_due(struct t4_engine *e);
/* The same, after another data file has become the current one. */
void sums_replace(struct t4_engine *e);

#endif

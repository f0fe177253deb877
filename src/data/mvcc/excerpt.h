/*
 * excerpt.h - a cache of consecutive keys, encoded for a response.
 *
 * Merging, verifying and encoding a small key costs much more than copying the result.  An
 * excerpt holds that result for all keys between its first and its last one.  Writers never
 * touch the cache: a reader looks in the memtables for changes since the excerpt was made.
 *
 * The rules of mvcc_count() apply to the revisions here.  Any thread.
 *
 * Invariants
 *  (1) an excerpt is exact for every revision from `since` to `through`
 *  (2) once it is in the cache, only its atomic members change
 *  (3) the excerpts in the cache are sorted, and do not overlap
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_EXCERPT_H
#define MVCC_EXCERPT_H

#include "base/env/thread.h"
#include "data/mvcc/mvcc.h"

#define EXCERPT_KEYS_MIN 16u /* fewer are quicker to walk than to skip */
#define EXCERPT_KEYS_MAX 256u
#define EXCERPTS_MAX 1024u

struct excerpt {
    _Atomic uint32_t references;
    uint32_t n;
    int64_t since;
    _Atomic int64_t through;
    struct buffer ikeys, text;
    struct {
        uint32_t ikey, text;
    } at[EXCERPT_KEYS_MAX + 1]; /* where each key begins in the buffers */
};

struct excerpts {
    _Atomic uint32_t readers; /* so far */
    struct mutex lock;        /* leaf; protects the rest */
    size_t n, bytes, next_victim;
    struct excerpt *all[EXCERPTS_MAX];
};

static inline struct t4_slice
excerpt_ikey(const struct excerpt *e, uint32_t i)
{
    return slice_of(e->ikeys.data + e->at[i].ikey, e->at[i + 1].ikey - e->at[i].ikey);
}

void excerpt_unref(struct excerpt *e); /* NULL is fine */
void excerpts_clear(struct excerpts *cache);

/* --- reading ------------------------------------------------------------------------ */

/* May this reader use the functions below? */
bool excerpts_serve(const struct mvcc_reader *r);
/* Returns the next excerpt with keys from ikey on, with a reference, or NULL. */
struct excerpt *excerpt_find(struct mvcc_reader *r, struct t4_slice ikey,
                             int64_t revision);
/* Is what excerpt_find() returned exact at the revision?  If not, it leaves the cache. */
bool excerpt_confirm(struct mvcc_reader *r, struct excerpt *e, int64_t revision);
/* The number of its keys below ikey. */
uint32_t excerpt_rank(const struct excerpt *e, struct t4_slice ikey);

/* --- filling ------------------------------------------------------------------------ */

/* True for one reader in a few, so that ranges that are never read again pay little. */
bool excerpts_wanted(struct mvcc_reader *r);
struct excerpt *excerpt_new(int64_t revision);
/* Adds the next key, whose text the caller has appended.  False: the excerpt is full now. */
bool excerpt_add(struct excerpt *e, struct t4_slice ikey);
/* Gives the caller's reference to the cache. */
void excerpt_offer(struct mvcc_reader *r, struct excerpt *e);

#endif

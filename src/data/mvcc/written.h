/*
 * written.h - lists the keys that each flush wrote, so that a compaction visits only those.
 *
 * The lists are in memory, and limited.  Without them, after a start or many writes, a
 * compaction walks the whole engine.
 *
 * Runs on: the engine thread.
 *
 * Invariant: the key of every version in the engine that is newer than `unlisted`, and not
 * older than the last compaction's target, is in a list.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_WRITTEN_H
#define MVCC_WRITTEN_H

#include "data/mvcc/memtable.h"

struct written {
    struct written_list *first, *last; /* one for each flush, the oldest first */
    uint64_t bytes;
    int64_t unlisted;           /* the newest revision that no list covers; -1: none */
    struct written_list **heap; /* during a pass: ordered by their current keys */
    size_t n_heap;
};

/* Drops all lists.  The engine holds versions up to `unlisted`.  Start with zeros. */
void written_reset(struct written *w, int64_t unlisted);
/*
 * Lists the user keys of a flushed memtable, whose revisions are above `after`, unless all lists
 * would exceed `max_bytes`.
 */
void written_add(struct written *w, const struct memtable *t, int64_t after,
                 uint64_t max_bytes);

/* Begins a pass over the keys that may have been written up to `revision`. */
void written_begin(struct written *w, int64_t revision);
/*
 * Finds the first such key at or after `from`, and passes those before it.  *ikey is valid until
 * the next call.  False: there is none.
 */
bool written_seek(struct written *w, struct t4_slice from, struct t4_slice *ikey);
/*
 * Call this after each compaction, with its target.  A list that reaches the target stays, and so
 * does `unlisted`, because the tombstones of that revision are left for the next compaction.
 */
void written_end(struct written *w, int64_t revision);

#endif

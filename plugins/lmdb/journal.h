/*
 * journal.h - changes of `keys` that have not reached its leaves yet.
 *
 * In a large tree, nearly every change rewrites a leaf of its own: 4 KiB for a reference of 16
 * bytes.  So such changes are appended to a journal (journal.c), and readers find them through a
 * sorted index in memory (pending.c).  A *sweep* goes round and round the keys, and applies them
 * when each leaf has several.
 *
 * A block of the journal holds entries, and then zeros:
 *   u8 kind · u8 number of the sweep that applies it · u16 key length · key · reference, for a put
 *
 * Invariants:
 *  (1) a key's newest entry overrides `keys` until its sweep has passed, unless it is a cancel
 *  (2) an overridden record is a reference whose pack entry is already released
 *  (3) a block is too large for a leaf, so LMDB never moves it; blocks are deleted oldest first
 *  (4) a transaction changes each key at most once, because it does not see its own entries
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LMDB_JOURNAL_H
#define LMDB_JOURNAL_H

#include "store.h"

#define JOURNAL_HEAD 4

enum {
    JOURNAL_PUT = 1,
    JOURNAL_DELETE,
    JOURNAL_CANCEL /* the record in `keys` is current */
};

static inline struct t4_slice
journal_key(const uint8_t *entry)
{
    return (struct t4_slice){entry + JOURNAL_HEAD, load_u16(entry + 2)};
}

static inline MDB_val
journal_reference(const uint8_t *entry)
{
    struct t4_slice key = journal_key(entry);

    return (MDB_val){REFERENCE_SIZE, (void *)(uintptr_t)(key.data + key.len)};
}

static inline bool
journal_may_touch(const struct view *v, const uint8_t *entry)
{
    return view_may_touch(v, entry, JOURNAL_HEAD) &&
           view_may_touch(v, entry, JOURNAL_HEAD + journal_key(entry).len);
}

/*
 * The entries that override `keys`, sorted by key.  It never changes.  Entries are in the map,
 * except those of the transaction that made the index: it could not know their addresses.
 */
struct pending {
    unsigned references; /* [lock] */
    struct blocks own;   /* that transaction's entries */
    size_t n;
    uint32_t *checksum; /* of each entry; in the same allocation */
    const uint8_t *entry[];
};

/* pending.c */

/* Returns the index of the first entry at or after `key`.  Fast if that is just after `hint`. */
size_t pending_seek(const struct pending *p, struct t4_slice key, size_t hint);
/* The same for a reader, which may avoid the disk.  It verifies the result, and updates *hint. */
int pending_search(const struct view *v, struct t4_slice key, size_t *hint);
/* Verifies an entry, if there is one at that index. */
int pending_verify(const struct pending *p, size_t at);
/* Verifies both sides of the result of a search.  Only those can have misled it. */
int pending_verify_around(const struct pending *p, size_t at);
/* Finds the key's entry, or NULL, and verifies that.  *hint is updated.  p may be NULL. */
int pending_find(const struct pending *p, struct t4_slice key, size_t *hint,
                 const uint8_t **entry);
/* Builds a view's index, and verifies or sets the journal's checksum.  *out NULL: there is none. */
int pending_load(const struct view *v, struct state *s, struct pending **out);
/* Builds the index for after this transaction, which takes over w->fresh. */
int pending_build(struct writer *w, struct pending **out);
/* Drops a reference.  p may be NULL.  [lock, unless no other thread can reach it] */
void pending_release(struct pending *p);

/* journal.c */

int journal_block(const struct view *v, uint64_t id, struct t4_slice *block);
/* Takes the first entry off a block.  MDB_NOTFOUND: there is none. */
int journal_next(struct t4_slice *block, const uint8_t **entry);
uint32_t journal_checksum(const uint8_t *entry);
/* Compares a journal that has no checksum with the packs and the leaves. */
int journal_examine(const struct view *v, const struct journal *j,
                    const struct pending *p);
bool journal_is_applied(const struct state *s, const uint8_t *entry);

/* Decides whether this transaction may put its changes into the journal. */
void journal_begin(struct t4_engine *e, struct writer *w);
/* The value is a reference, for a put. */
int journal_add(struct writer *w, uint8_t kind, const MDB_val *key, const MDB_val *value);
/* Stores the new blocks, and deletes those that the sweep has finished. */
int journal_save(struct writer *w, const struct blocks *fresh);
/* Applies entries while there are too many.  Fails only for damage and I/O errors. */
int journal_sweep(struct t4_engine *e);

#endif

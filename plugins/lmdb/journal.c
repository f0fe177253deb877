/*
 * journal.c - writes the journal's blocks, and applies their entries.  See journal.h.
 *
 * The blocks are records of the table `state`.  A table of their own would have to be created in
 * existing files, which fails on a full disk.
 *
 * Runs on: the writer's thread; the functions that read blocks: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "journal.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>

/* On average.  The leaves just ahead of the sweep have waited longest, and have twice as many. */
#define ENTRIES_PER_LEAF 4
#define PENDING_MAX (1u << 20)
#define JOURNAL_FACTOR 4 /* the journal also has entries that are applied or replaced */
#define STEP_ENTRIES 4096
#define MAX_STEPS 8    /* per write */
#define ROOM_FACTOR 16 /* times lmdb.journal_above */
#define PAGE_HEAD 24   /* at most */

/* --- blocks ------------------------------------------------------------------------- */

static MDB_val
block_key(uint8_t bytes[1 + ID_SIZE], uint64_t id)
{
    bytes[0] = 'j';
    store_id(bytes + 1, id);
    return (MDB_val){1 + ID_SIZE, bytes};
}

int
journal_block(const struct view *v, uint64_t id, struct t4_slice *block)
{
    uint8_t bytes[1 + ID_SIZE];
    MDB_val key = block_key(bytes, id), value;
    int rc = view_get(v, TABLE_STATE, key, &value);

    if (rc != 0)
        return must_exist(rc);
    if (value.mv_size <= v->environment->page_bytes / 2 || value.mv_size > PACK_BYTES)
        return MDB_CORRUPTED;
    *block = (struct t4_slice){value.mv_data, value.mv_size};
    return 0;
}

static size_t
entry_size(uint8_t kind, size_t key_len)
{
    return JOURNAL_HEAD + key_len + (kind == JOURNAL_PUT ? REFERENCE_SIZE : 0);
}

uint32_t
journal_checksum(const uint8_t *entry)
{
    return hash_bytes(0, entry, entry_size(entry[0], MIN(journal_key(entry).len, CHUNK)));
}

int
journal_next(struct t4_slice *block, const uint8_t **entry)
{
    const uint8_t *p = block->data;
    size_t key_len, size;

    if (block->len < JOURNAL_HEAD || p[0] == 0)
        return MDB_NOTFOUND;
    key_len = journal_key(p).len;
    size = entry_size(p[0], key_len);
    if (p[0] > JOURNAL_CANCEL || key_len == 0 || key_len > CHUNK || size > block->len)
        return MDB_CORRUPTED;
    *entry = p;
    *block = (struct t4_slice){p + size, block->len - size};
    return 0;
}

static bool
is_behind_sweep(const struct journal *j, struct t4_slice key)
{
    return compare_keys(key, (struct t4_slice){j->position, j->position_len}) < 0;
}

/* The numbers wrap around, but no block outlasts two sweeps. */
bool
journal_is_applied(const struct state *s, const uint8_t *entry)
{
    int8_t ahead = (int8_t)(entry[1] - s->journal.sweep);

    return ahead < 0 || (ahead == 0 && is_behind_sweep(&s->journal, journal_key(entry)));
}

/* A damaged key could also make a put seem replaced, or passed by the current sweep. */
static int
confirm_puts(struct cursor *packs, const struct journal *j, struct t4_slice block,
             bool only_request)
{
    const uint8_t *entry;
    int rc;

    while ((rc = journal_next(&block, &entry)) == 0) {
        MDB_val value = journal_reference(entry);

        if (entry[0] != JOURNAL_PUT || (int8_t)(entry[1] - j->sweep) < 0)
            continue;
        if (!is_reference(packs->view->environment, &value))
            return MDB_CORRUPTED;
        if (only_request)
            pack_request(packs, journal_key(entry).len, reference_load(value.mv_data));
        else
            rc = pack_confirm(packs, journal_key(entry), reference_load(value.mv_data));
        if (rc != 0 &&
            rc != MDB_NOTFOUND) /* a read reports a missing pack, if it matters */
            return rc;
    }
    return rc == MDB_NOTFOUND ? 0 : rc;
}

/* The entries must add as many records to the leaves as the state says. */
static int
confirm_count(const struct view *v, const struct journal *j, const struct pending *p)
{
    struct cursor keys;
    uint64_t records = 0;

    cursor_init(&keys, v, TABLE_KEYS);
    keys.skips_records = true;
    for (size_t i = 0; i < p->n; i++) {
        const uint8_t *entry = p->entry[i];
        MDB_val key = val_of(journal_key(entry)), value;
        int rc = cursor_get(&keys, &key, &value, MDB_SET);

        if (rc != 0 && (rc != MDB_NOTFOUND || entry[0] != JOURNAL_PUT))
            return must_exist(rc);
        if (entry[1] != (uint8_t)(j->sweep + is_behind_sweep(j, journal_key(entry))))
            return MDB_CORRUPTED;
        records += (uint64_t)(entry[0] == JOURNAL_PUT) - (rc == 0);
    }
    return records == j->records ? 0 : MDB_CORRUPTED;
}

int
journal_examine(const struct view *v, const struct journal *j, const struct pending *p)
{
    struct cursor packs;
    struct t4_slice block;
    int rc = confirm_count(v, j, p);

    cursor_init(&packs, v, TABLE_PACKS);
    for (uint64_t id = j->first; rc == 0 && id < j->next; id++) {
        rc = journal_block(v, id, &block);
        if (rc == 0)
            rc = confirm_puts(&packs, j, block, true);
        if (rc == 0)
            rc = confirm_puts(&packs, j, block, false);
    }
    return rc;
}

/* --- adding entries ----------------------------------------------------------------- */

/* Returns how many entries should wait.  0: the tree is small, or has few references. */
static uint64_t
pending_limit(const struct t4_engine *e, const struct writer *w)
{
    uint64_t leaves = w->view.tree[TABLE_KEYS].leaf_pages;
    uint64_t bytes = leaves * w->environment->page_bytes;

    if (bytes <= e->store->journal_above || bytes > w->state.live)
        return 0;
    return MIN(leaves * ENTRIES_PER_LEAF, PENDING_MAX);
}

static bool
exceeds(const struct environment *environment, const struct state *s, uint64_t limit)
{
    return s->journal.entries > JOURNAL_FACTOR * limit ||
           (environment->pending != NULL && environment->pending->n > limit);
}

void
journal_begin(struct t4_engine *e, struct writer *w)
{
    uint64_t limit = e->pending_limit = pending_limit(e, w);

    /*
     * If the sweep cannot keep up, changes go straight to the leaves.  So they do when space is
     * short, because deletes then depend on the leaves that the last commit has freed.
     */
    w->defers = limit > 0 && !exceeds(w->environment, &w->state, 2 * limit) &&
                store_room(e) / ROOM_FACTOR >= e->store->journal_above;
}

int
journal_add(struct writer *w, uint8_t kind, const MDB_val *key, const MDB_val *value)
{
    struct journal *j = &w->state.journal;
    struct blocks *b = &w->fresh;
    size_t size = entry_size(kind, key->mv_size);
    uint8_t *entry;

    if (b->entries == 0) { /* single pages need no adjacent free ones */
        b->block_bytes = w->defers ? PACK_BYTES : w->environment->page_bytes - PAGE_HEAD;
        b->first = j->next;
    }
    if (b->len + size > roundup(b->len, b->block_bytes)) {
        size_t end = roundup(b->len, b->block_bytes);
        uint8_t *larger = realloc(b->bytes, end + b->block_bytes);

        if (larger == NULL)
            return ENOMEM;
        memset(larger + end, 0, b->block_bytes);
        b->bytes = larger;
        b->len = end;
    }
    entry = b->bytes + b->len;
    entry[0] = kind;
    entry[1] = (uint8_t)(j->sweep + is_behind_sweep(j, slice_of_val(key)));
    store_u16(entry + 2, key->mv_size);
    memcpy(entry + JOURNAL_HEAD, key->mv_data, key->mv_size);
    if (kind == JOURNAL_PUT)
        memcpy(entry + JOURNAL_HEAD + key->mv_size, value->mv_data, REFERENCE_SIZE);
    j->checksum += journal_checksum(entry);
    b->len += size;
    b->entries++;
    return 0;
}

/* Deletes the oldest block if `all`, or if its entries are applied.  MDB_NOTFOUND: it stays. */
static int
drop_oldest(struct writer *w, bool all)
{
    struct journal *j = &w->state.journal;
    uint8_t bytes[1 + ID_SIZE];
    MDB_val key = block_key(bytes, j->first);
    struct t4_slice block;
    const uint8_t *entry;
    uint64_t entries = 0;
    uint32_t checksum = 0;
    int rc = journal_block(&w->view, j->first, &block);

    for (; rc == 0 && (rc = journal_next(&block, &entry)) == 0; entries++) {
        if (!all && !journal_is_applied(&w->state, entry))
            return MDB_NOTFOUND;
        checksum += journal_checksum(entry);
    }
    if (rc != MDB_NOTFOUND)
        return rc;
    j->first++;
    j->entries -= entries;
    j->checksum -= checksum;
    return must_exist(table_delete(w, TABLE_STATE, key));
}

int
journal_save(struct writer *w, const struct blocks *fresh)
{
    struct journal *j = &w->state.journal;
    size_t least = w->environment->page_bytes - PAGE_HEAD; /* (3) */
    bool all = w->sweeps && w->applied_end - w->applied_begin == w->view.pending->n;
    int rc = 0;

    for (size_t at = 0; rc == 0 && at < fresh->len; at += fresh->block_bytes) {
        uint8_t bytes[1 + ID_SIZE];
        MDB_val key = block_key(bytes, j->next++);
        MDB_val block = {MAX(least, MIN(fresh->block_bytes, fresh->len - at)),
                         fresh->bytes + at};

        rc = table_put(w, TABLE_STATE, key, &block, 0);
    }
    j->entries += fresh->entries;
    while (rc == 0 && w->sweeps && j->first < j->next)
        rc = drop_oldest(w, all);
    if (j->first == j->next)
        *j = (struct journal){0};
    return rc == MDB_NOTFOUND ? 0 : rc;
}

/* --- the sweep ---------------------------------------------------------------------- */

static int
apply(struct writer *w, const uint8_t *entry)
{
    MDB_val key = val_of(journal_key(entry)), value = journal_reference(entry);

    if (entry[0] == JOURNAL_PUT)
        return table_put(w, TABLE_KEYS, key, &value, 0);
    return must_exist(table_delete(w, TABLE_KEYS, key));
}

static int
apply_next(struct writer *w, size_t most)
{
    struct journal *j = &w->state.journal;
    const struct pending *p = w->view.pending;
    struct t4_slice next = {j->position, j->position_len};
    MDB_stat before, after;
    int rc = mdb_stat(w->txn, w->environment->dbi[TABLE_KEYS], &before);

    w->sweeps = true;
    w->applied_begin = pending_seek(p, next, 0);
    w->applied_end = MIN(w->applied_begin + most, p->n);
    if (rc == 0)
        rc = pending_verify_around(p, w->applied_begin);
    for (size_t i = w->applied_begin + 1; rc == 0 && i <= w->applied_end; i++)
        rc = pending_verify(p, i);
    for (size_t i = w->applied_begin; rc == 0 && i < w->applied_end; i++)
        rc = apply(w, p->entry[i]);
    if (rc == 0)
        rc = mdb_stat(w->txn, w->environment->dbi[TABLE_KEYS], &after);
    if (rc != 0)
        return rc;
    j->records += before.ms_entries - after.ms_entries;
    j->position_len = 0;
    if (w->applied_end == p->n) {
        j->sweep++;
        return 0;
    }
    next = journal_key(p->entry[w->applied_end]);
    if (next.len > CHUNK)
        return MDB_CORRUPTED;
    memcpy(j->position, next.data, next.len);
    j->position_len = next.len;
    return 0;
}

int
journal_sweep(struct t4_engine *e)
{
    int rc = 0;

    for (int i = 0; i < MAX_STEPS && rc == 0; i++) {
        uint64_t limit = e->pending_limit;
        size_t most = limit > 0 ? MIN(limit / 4 + 16, STEP_ENTRIES) : STEP_ENTRIES;
        struct writer w;

        if (!exceeds(e->current, &e->committed, limit))
            break;
        rc = transaction_begin(e, &w);
        if (rc == 0)
            rc = transaction_end(e, &w, apply_next(&w, most));
    }
    return store_serious(rc);
}

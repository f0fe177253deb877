/*
 * write.c - the write transaction: one for each write(), committed and synced before it
 * returns.
 *
 * LMDB's commit writes the changed pages and syncs them.  Then it writes the page that
 * makes them valid, through a descriptor opened with O_DSYNC.  Because of that order, a
 * crash leaves only whole transactions.  So the order is never relaxed (no MDB_NOSYNC,
 * MDB_NOMETASYNC or MDB_WRITEMAP), and sync() has nothing to do.
 *
 * A key longer than CHUNK needs a chain of links (store.h).  A put creates the missing
 * links; a delete removes those whose layer has become empty.
 *
 * Entry points: store_write(); writer_*(), which the copy uses, too.  Runs on: one thread
 * at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <stdlib.h>

#include "journal.h"

#define SEAL_KEY "seal"
#define SEAL_SIZE 24

/*
 * Older releases rebuild an engine whose state has a size that they do not know, but refuse an
 * unknown number.  That is why a journal changes only the size.
 */
static size_t
state_size(const struct state *s)
{
    if (s->format == FORMAT_PLAIN)
        return PLAIN_STATE_SIZE;
    return s->journal.entries > 0 ? JOURNAL_STATE_SIZE + s->journal.position_len
                                  : STATE_SIZE;
}

static uint32_t
hash_state(const MDB_val *state)
{
    return hash_bytes(0, state->mv_data, state->mv_size);
}

/* Older releases leave the seal as it is, so it counts only for the commit that wrote it. */
static int
seal_load(const struct view *v, const MDB_val *state, const uint8_t **seal)
{
    MDB_val value;
    int rc = view_get(v, TABLE_STATE, text_val(SEAL_KEY), &value);

    *seal = NULL;
    if (rc != 0 || value.mv_size != SEAL_SIZE || load_u64(value.mv_data) != v->txn)
        return rc == MDB_NOTFOUND ? 0 : rc;
    *seal = value.mv_data;
    return load_u64(*seal + 8) == hash_state(state) ? 0 : MDB_CORRUPTED;
}

/* Every release with a higher format writes the seal, so a number without one is damage. */
static int
explain_unknown_format(const struct view *v, const MDB_val *state)
{
    MDB_val seal;
    int rc = must_exist(view_get(v, TABLE_STATE, text_val(SEAL_KEY), &seal));

    if (rc != 0)
        return rc;
    return seal.mv_size >= SEAL_SIZE &&
                   load_u64((const uint8_t *)seal.mv_data + 8) == hash_state(state)
               ? MDB_VERSION_MISMATCH
               : MDB_CORRUPTED;
}

int
state_load(const struct view *v, struct state *out)
{
    MDB_val value;
    int rc = must_exist(view_get(v, TABLE_STATE, text_val(STATE_KEY), &value));
    uint8_t p[JOURNAL_STATE_SIZE + CHUNK] = {0};
    const uint8_t *seal;
    uint64_t format;

    if (rc != 0 || (rc = seal_load(v, &value, &seal)) != 0)
        return rc;
    if (value.mv_size < sizeof format)
        return MDB_CORRUPTED;
    format = load_u64(value.mv_data);
    if (format != FORMAT_PLAIN && format != FORMAT_PACKS)
        return explain_unknown_format(v, &value);
    if (value.mv_size > sizeof p)
        return MDB_CORRUPTED;
    memcpy(p, value.mv_data, value.mv_size);
    *out = (struct state){
        .format = format,
        .flushed = load_u64(p + 8),
        .next_layer = load_u64(p + 16),
        .layers = load_u64(p + 24),
        .next_pack = load_u64(p + 32),
        .live = load_u64(p + 40),
        .dead = load_u64(p + 48),
        .journal = {.first = load_u64(p + 56),
                    .next = load_u64(p + 64),
                    .entries = load_u64(p + 72),
                    .records = load_u64(p + 80),
                    .checksum = seal != NULL ? (uint32_t)load_u64(seal + 16) : 0,
                    .sweep = p[88]},
        .is_sealed = seal != NULL,
    };
    if (value.mv_size > JOURNAL_STATE_SIZE)
        out->journal.position_len = value.mv_size - JOURNAL_STATE_SIZE;
    memcpy(out->journal.position, p + JOURNAL_STATE_SIZE, CHUNK);
    return value.mv_size == state_size(out) ? 0 : MDB_CORRUPTED;
}

int
state_save(const struct environment *environment, MDB_txn *txn, const struct state *s)
{
    MDB_val key = text_val(STATE_KEY), value;
    uint8_t bytes[JOURNAL_STATE_SIZE + CHUNK], seal[SEAL_SIZE];
    int rc;

    store_u64(bytes, s->format);
    store_u64(bytes + 8, s->flushed);
    store_u64(bytes + 16, s->next_layer);
    store_u64(bytes + 24, s->layers);
    store_u64(bytes + 32, s->next_pack);
    store_u64(bytes + 40, s->live);
    store_u64(bytes + 48, s->dead);
    store_u64(bytes + 56, s->journal.first);
    store_u64(bytes + 64, s->journal.next);
    store_u64(bytes + 72, s->journal.entries);
    store_u64(bytes + 80, s->journal.records);
    bytes[88] = s->journal.sweep;
    memcpy(bytes + JOURNAL_STATE_SIZE, s->journal.position, CHUNK);
    value = (MDB_val){state_size(s), bytes};
    store_u64(seal, mdb_txn_id(txn));
    store_u64(seal + 8, hash_state(&value));
    store_u64(seal + 16, s->journal.checksum);
    rc = mdb_put(txn, environment->dbi[TABLE_STATE], &key, &value, 0);
    key = text_val(SEAL_KEY);
    value = (MDB_val){sizeof seal, seal};
    return rc == 0 ? mdb_put(txn, environment->dbi[TABLE_STATE], &key, &value, 0) : rc;
}

/* --- one operation ------------------------------------------------------------------ */

/* Finds the layer to which the link `r` leads. */
static int
follow(struct writer *w, unsigned level, struct record *r, uint64_t *layer)
{
    MDB_val key = r->key, value;
    int rc = table_get(w, table_at(level), &key, &value, MDB_SET);

    if (rc != 0)
        return rc;
    if (value.mv_size != ID_SIZE)
        return MDB_CORRUPTED;
    *layer = load_u64(value.mv_data);
    return 0;
}

static int
make_link(struct writer *w, unsigned level, struct record *r, uint64_t *layer)
{
    uint8_t id[ID_SIZE];
    MDB_val value = {sizeof id, id};

    *layer = w->state.next_layer++; /* (3) */
    w->state.layers++;
    store_u64(id, *layer);
    return table_put(w, table_at(level), r->key, &value, level == 0 ? w->append : 0);
}

/* Call it before a record of `keys` is replaced or deleted. */
static int
release(struct writer *w, const MDB_val *key, const MDB_val *value)
{
    if (!is_reference(w->environment, value))
        return 0;
    return pack_release(w, key->mv_size, reference_load(value->mv_data));
}

int
writer_find(struct writer *w, struct t4_slice key, MDB_val *value)
{
    const uint8_t *entry;
    MDB_val k = val_of(key);
    int rc = pending_find(w->view.pending, key, &w->hint, &entry);

    if (rc != 0)
        return rc;
    if (entry == NULL)
        return table_get(w, TABLE_KEYS, &k, value, MDB_SET);
    *value = journal_reference(entry);
    return entry[0] == JOURNAL_PUT ? 0 : MDB_NOTFOUND;
}

/*
 * Puts a value into `keys`, or deletes it (NULL), if the journal has the key or should get it.
 * MDB_NOTFOUND: neither, and nothing was done.
 */
static int
change_with_journal(struct writer *w, const MDB_val *key, MDB_val *value)
{
    const uint8_t *entry;
    bool defers = w->defers && (value == NULL || is_reference(w->environment, value));
    bool in_leaf, existed;
    MDB_val k = *key, old;
    int rc = pending_find(w->view.pending, slice_of_val(key), &w->hint, &entry);

    if (rc != 0)
        return rc;
    if (entry == NULL && !defers)
        return MDB_NOTFOUND;
    rc = table_get(w, TABLE_KEYS, &k, &old, MDB_SET);
    if (rc != 0 && rc != MDB_NOTFOUND)
        return rc;
    in_leaf = rc == 0;
    if (entry == NULL && (in_leaf ? !is_reference(w->environment, &old) : value == NULL))
        return MDB_NOTFOUND;
    existed = entry != NULL ? entry[0] == JOURNAL_PUT : in_leaf;
    if (entry != NULL)
        old = journal_reference(entry);
    if (existed && (rc = pack_release(w, key->mv_size, reference_load(old.mv_data))) != 0)
        return must_exist(rc);
    if (defers && (value != NULL || in_leaf)) {
        w->state.journal.records += (uint64_t)(value != NULL) - existed;
        return journal_add(w, value != NULL ? JOURNAL_PUT : JOURNAL_DELETE, key, value);
    }
    w->state.journal.records += (uint64_t)in_leaf - existed;
    rc = journal_add(w, JOURNAL_CANCEL, key, NULL);
    if (rc == 0 && value != NULL)
        return table_put(w, TABLE_KEYS, k, value, 0);
    return rc == 0 && in_leaf ? table_delete(w, TABLE_KEYS, k) : rc;
}

static bool
needs_pack(const struct writer *w, size_t key_len, MDB_val value)
{
    return (!w->avoid_packs && pack_suits(key_len, value.mv_size)) ||
           is_reference(w->environment, &value); /* (5) */
}

static int
put_in_keys(struct writer *w, MDB_val *key, MDB_val value)
{
    MDB_val old;
    int rc;

    if (w->append)
        return table_put(w, TABLE_KEYS, *key, &value, MDB_APPEND);
    rc = change_with_journal(w, key, &value);
    if (rc != MDB_NOTFOUND)
        return rc;
    old = value; /* LMDB replaces it if the key exists */
    rc = table_put(w, TABLE_KEYS, *key, &old, MDB_NOOVERWRITE);
    if (rc != MDB_KEYEXIST)
        return rc;
    rc = release(w, key, &old);
    return rc != 0 ? rc : table_put(w, TABLE_KEYS, *key, &value, 0);
}

static int
put_or_pack(struct writer *w, MDB_val *key, MDB_val value)
{
    uint8_t reference[REFERENCE_SIZE];
    int rc;

    if (!needs_pack(w, key->mv_size, value))
        return put_in_keys(w, key, value);
    rc = pack_add(w, key, &value, reference);
    return rc != 0 ? rc : put_in_keys(w, key, (MDB_val){sizeof reference, reference});
}

int
writer_put(struct writer *w, struct t4_slice key, struct t4_slice value)
{
    MDB_val v = val_of(value);
    struct record r;
    uint64_t layer = 0;
    unsigned level = 0;

    if (key.len > MAX_KEY)
        return MDB_BAD_VALSIZE;
    while (record_set(&r, level, layer, key.data, key.len)) {
        int rc = follow(w, level, &r, &layer);

        if (rc == MDB_NOTFOUND)
            rc = make_link(w, level, &r, &layer);
        if (rc != 0)
            return rc;
        key.data += CHUNK;
        key.len -= CHUNK;
        level++;
    }
    return level == 0 ? put_or_pack(w, &r.key, v)
                      : table_put(w, TABLE_LAYERS, r.key, &v, 0);
}

/* Removes one record; MDB_NOTFOUND: it does not exist. */
static int
erase(struct writer *w, unsigned level, struct record *r)
{
    MDB_val key = r->key, value;
    int rc = level == 0 ? change_with_journal(w, &key, NULL) : MDB_NOTFOUND;

    if (rc != MDB_NOTFOUND)
        return rc;
    rc = table_get(w, table_at(level), &key, &value, MDB_SET);
    if (rc == 0 && level == 0)
        rc = release(w, &key, &value);
    return rc != 0 ? rc : table_delete(w, table_at(level), r->key);
}

static int
layer_is_empty(struct writer *w, uint64_t layer, bool *empty)
{
    struct record r;
    MDB_val key, value;
    int rc;

    record_set(&r, 1, layer, (const uint8_t *)"", 0);
    key = r.key;
    rc = table_get(w, TABLE_LAYERS, &key, &value, MDB_SET_RANGE);
    *empty = rc == MDB_NOTFOUND || (rc == 0 && !record_in_layer(&key, layer));
    return rc == MDB_NOTFOUND ? 0 : rc;
}

int
writer_delete(struct writer *w, struct t4_slice key)
{
    uint64_t layers[MAX_DEPTH + 1] = {0}; /* layers[n]: the layer at level n */
    const uint8_t *part = key.data;
    size_t len = key.len;
    unsigned level = 0;
    struct record r;
    int rc;

    if (key.len > MAX_KEY)
        return MDB_BAD_VALSIZE;
    while (record_set(&r, level, layers[level], part, len)) {
        rc = follow(w, level, &r, &layers[level + 1]);
        if (rc != 0)
            return rc == MDB_NOTFOUND ? 0 : rc;
        part += CHUNK;
        len -= CHUNK;
        level++;
    }
    rc = erase(w, level, &r);
    if (rc != 0)
        return rc == MDB_NOTFOUND ? 0 : rc;

    for (; level > 0; level--) { /* (2) */
        bool empty;

        rc = layer_is_empty(w, layers[level], &empty);
        if (rc != 0 || !empty)
            return rc;
        part -= CHUNK;
        record_set(&r, level - 1, layers[level - 1], part, LINK_SIZE);
        rc = erase(w, level - 1, &r);
        if (rc != 0)
            return must_exist(rc);
        w->state.layers--;
    }
    return 0;
}

/* --- the transaction ---------------------------------------------------------------- */

int
writer_begin(struct writer *w, struct environment *environment, const struct state *state)
{
    struct state stored;
    int rc;

    /* A reader replaces the view if it is the first to see a commit. */
    pthread_mutex_lock(&environment->engine->lock);
    *w = (struct writer){
        .environment = environment, .view = environment->view, .state = *state};
    pthread_mutex_unlock(&environment->engine->lock);
    w->view.pending = environment->pending;
    w->avoid_packs = !environment->has_packs;
    rc = environment->is_damaged ? MDB_CORRUPTED : view_verify(&w->view);
    if (rc == 0) /* verifies the pages that state_save() will change */
        rc = state_load(&w->view, &stored);
    if (rc == 0)
        rc = mdb_txn_begin(environment->env, NULL, 0, &w->txn);
    if (rc == 0)
        w->verified = calloc(1, w->view.pages / 8 + 1);
    return rc;
}

/* The commit cannot be undone, so a failure here makes the whole file unusable. */
static int
verify_commit(struct writer *w)
{
    struct environment *environment = w->environment;
    struct view after;
    int rc;

    pthread_mutex_lock(&environment->engine->lock);
    rc = view_take(environment, w->view.txn + 1, &after);
    pthread_mutex_unlock(&environment->engine->lock);
    if (rc == 0)
        rc = sums_follow(&w->view, &after, w->verified);
    if (rc == 0)
        rc = view_hash_free_list(&after, &environment->free_list_hash);
    environment->is_damaged = rc != 0;
    return rc;
}

int
writer_commit(struct writer *w)
{
    int rc = pack_close(w);

    if (rc == 0)
        rc = state_save(w->environment, w->txn, &w->state);
    if (rc != 0) {
        writer_abort(w);
        return rc;
    }
    rc = mdb_txn_commit(w->txn);
    if (rc == 0)
        rc = verify_commit(w);
    if (rc == 0)
        paging_keep(w->environment);
    free(w->verified);
    w->verified = NULL;
    return rc;
}

void
writer_abort(struct writer *w)
{
    if (w->txn != NULL)
        mdb_txn_abort(w->txn); /* also frees its cursors, as a commit does */
    w->txn = NULL;
    free(w->fresh.bytes);
    free(w->verified);
    w->fresh.bytes = w->verified = NULL;
}

int
transaction_begin(struct t4_engine *e, struct writer *w)
{
    int rc = readers_mind(e);

    if (rc == 0)
        rc = writer_begin(w, e->current, &e->committed);
    if (rc != 0)
        return rc;
    paging_adjust(&w->view, &w->state);
    journal_begin(e, w);
    return 0;
}

/* Snapshots see the commit before it returns, so they must find its index beforehand. */
static int
commit_with_journal(struct t4_engine *e, struct writer *w)
{
    struct environment *environment = w->environment;
    struct pending *next = NULL;
    int rc = pending_build(w, &next);

    if (rc == 0)
        rc = journal_save(w, &next->own);
    if (rc != 0 || w->state.journal.entries == 0) {
        pending_release(next);
        next = NULL;
    }
    if (rc != 0) {
        writer_abort(w);
        return rc;
    }
    pthread_mutex_lock(&e->lock);
    environment->next_pending = next;
    environment->next_txn = mdb_txn_id(w->txn);
    pthread_mutex_unlock(&e->lock);
    rc = writer_commit(w);
    pthread_mutex_lock(&e->lock);
    pending_release(rc == 0 ? environment->pending : next);
    if (rc == 0)
        environment->pending = next;
    environment->next_txn = 0;
    pthread_mutex_unlock(&e->lock);
    return rc;
}

int
transaction_end(struct t4_engine *e, struct writer *w, int rc)
{
    if (rc != 0)
        writer_abort(w);
    else if (w->fresh.entries > 0 || w->sweeps)
        rc = commit_with_journal(e, w);
    else
        rc = writer_commit(w);
    if (rc == 0)
        e->committed = w->state;
    return store_cause(e->current, rc);
}

static bool
is_packed(const struct writer *w, const struct t4_op *op)
{
    return op->kind == T4_OP_PUT && op->key.len <= CHUNK &&
           needs_pack(w, op->key.len, val_of(op->value));
}

/*
 * Packs come first, so that the tree's new pages do not lie between them.  Linux caches a run
 * of pages as one folio, and a later change of one page dirties all of that.
 */
static int
apply_ops(struct writer *w, const struct t4_op *ops, size_t n)
{
    uint8_t(*reference)[REFERENCE_SIZE] = malloc((n + 1) * sizeof *reference);
    int rc = reference != NULL ? 0 : ENOMEM;

    for (size_t i = 0; rc == 0 && i < n; i++) {
        MDB_val key = val_of(ops[i].key), value = val_of(ops[i].value);

        if (is_packed(w, &ops[i]))
            rc = pack_add(w, &key, &value, reference[i]);
    }
    for (size_t i = 0; rc == 0 && i < n; i++) {
        MDB_val key = val_of(ops[i].key);

        if (is_packed(w, &ops[i]))
            rc = put_in_keys(w, &key, (MDB_val){REFERENCE_SIZE, reference[i]});
        else if (ops[i].kind == T4_OP_PUT)
            rc = writer_put(w, ops[i].key, ops[i].value);
        else
            rc = writer_delete(w, ops[i].key);
    }
    free(reference);
    return rc;
}

static int
by_key_and_place(const void *a, const void *b)
{
    const struct t4_op *x = *(const struct t4_op *const *)a,
                       *y = *(const struct t4_op *const *)b;
    int order = compare_keys(x->key, y->key);

    return order != 0 ? order : (x > y) - (x < y);
}

/* True if the sorted ops put values into packs, and no existing key lies between those. */
static bool
fills_a_gap(struct writer *w, const struct t4_op *ops, size_t n)
{
    MDB_val key, value;
    int rc;

    for (; n > 0 && !is_packed(w, ops); n--)
        ops++;
    while (n > 0 && !is_packed(w, &ops[n - 1]))
        n--;
    if (n == 0)
        return false;
    key = val_of(ops[0].key);
    rc = table_get(w, TABLE_KEYS, &key, &value, MDB_SET_RANGE);
    return rc != 0 || compare_keys(slice_of_val(&key), ops[n - 1].key) > 0;
}

/* Applies only the last op for each key, as the journal requires. */
static int
apply_sorted(struct writer *w, const struct t4_op *ops, size_t n)
{
    const struct t4_op **order = malloc((n + 1) * sizeof *order);
    struct t4_op *last = malloc((n + 1) * sizeof *last);
    size_t kept = 0;
    int rc = ENOMEM;

    if (order != NULL && last != NULL) {
        for (size_t i = 0; i < n; i++)
            order[i] = &ops[i];
        qsort(order, n, sizeof *order, by_key_and_place);
        for (size_t i = 0; i < n; i++)
            if (i + 1 == n || compare_keys(order[i]->key, order[i + 1]->key) != 0)
                last[kept++] = *order[i];
        if (fills_a_gap(w, last,
                        kept)) /* as from a checkpoint: they share their leaves */
            w->defers = false;
        rc = apply_ops(w, last, kept);
    }
    free(order);
    free(last);
    return rc;
}

static int
try_write(struct t4_engine *e, const struct t4_op *ops, size_t n, uint64_t flushed,
          bool avoid_packs)
{
    struct writer w;
    int rc = transaction_begin(e, &w);

    if (rc != 0)
        return rc;
    w.avoid_packs |= avoid_packs;
    w.defers &= !avoid_packs;
    w.state.flushed = flushed;
    rc = w.defers || w.view.pending != NULL ? apply_sorted(&w, ops, n)
                                            : apply_ops(&w, ops, n);
    return transaction_end(e, &w, rc);
}

/* The host ends even a write of deletes with one put, which replaces its hash. */
static bool
only_deletes(const struct t4_op *ops, size_t n)
{
    n -= n > 1;
    while (n > 0 && ops[n - 1].kind == T4_OP_DELETE)
        n--;
    return n == 0;
}

t4_status
store_write(struct t4_engine *e, struct t4_call *call, const struct t4_op *ops, size_t n,
            uint64_t flushed)
{
    struct environment *environment;
    bool deletes = only_deletes(ops, n);
    int rc, dead;

    /*
     * From time to time, drop readers of dead processes: they would hold pages for ever.
     */
    if (flushed != e->committed.flushed)
        mdb_reader_check(e->current->env, &dead);
    map_grow(e, false);
    do
        rc = try_write(e, ops, n, flushed, false);
    while (rc == MDB_MAP_FULL && map_grow(e, true));
    environment = e->current;
    /*
     * An empty commit releases the pages that the last one freed.  Puts may take them only
     * if deletes freed them.  Otherwise they are the reserve for deletes.
     */
    if (store_status(rc) == T4_E_NOSPACE && (deletes || !e->keeps_reserve) &&
        (rc = try_write(e, NULL, 0, e->committed.flushed, false)) == 0) {
        e->keeps_reserve = true;
        rc = try_write(e, ops, n, flushed, false);
    }
    if (store_status(rc) == T4_E_NOSPACE && environment->has_packs) {
        rc = clean_for_space(e);
        if (rc == 0) /* the free pages may be too scattered for packs */
            rc = try_write(e, ops, n, flushed, true);
    }
    if (rc != 0)
        return store_fail(e, environment, call, rc, "cannot commit");
    e->keeps_reserve = !deletes;
    atomic_store_explicit(&e->flushed, flushed, memory_order_release);
    if (e->copy != NULL)
        copy_follow(e, ops, n);
    rc = clean_excess(e);
    if (rc == 0)
        rc = journal_sweep(e);
    sums_save_if_due(e);
    return rc == 0 ? T4_OK : store_fail(e, environment, call, rc, "cannot reclaim space");
}

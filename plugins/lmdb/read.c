/*
 * read.c - snapshots, get and iterators.
 *
 * A snapshot is a read transaction on the file that was current when it began, and holds
 * a reference to that environment.  Ended snapshots are reset and kept with their reader
 * slot.  The transaction only protects the pages, which tree.c reads.
 * So snap + get, or snap + iter + seek, of short keys allocates
 * nothing, and renewing costs about ten nanoseconds.
 *
 * An iterator has two cursors: one in `keys`, which stays at the link while the iterator
 * is below it, and one in `layers` for all levels below.  When the second one leaves a
 * deeper layer, it is put back on the link through which it came; that link's key is
 * still in the iterator's buffer.  Short keys are returned directly from the map.
 *
 * If there is a journal, a snapshot holds its index, and an iterator merges that with the tree.
 *
 * Entry points: store_snap(), store_get(), store_iter(), store_seek(), ...
 * Runs on: any thread, one at a time per snapshot.
 *
 * Invariants:
 *  (1) at == AT: `depth` is the number of links above the current record, ids[i] the
 *      layer that link i leads to, key[i * CHUNK ...] that link's chunk
 *  (2) depth > 0: the cursor in `keys` is on link 0
 *  (3) at == SKIPPED: depth is 0, and the cursor has yet to move to `current`
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "journal.h"

#include <errno.h>

#define STAMP_SIZE 8

#define MAX_IDLE 64 /* ended snapshots to keep */
/* An iterator asks for the table of skips.c after this many, so short scans never do. */
#define SKIPS_PER_BORROW 8
#define KNOWN_PACKS 1024

/*
 * A pack that was looked up.  It has pages of its own, which LMDB never moves, and no id is used
 * twice.  So this holds for all later snapshots of the file that still refer to it.
 */
struct known_pack {
    uint64_t id : 48, size : 16;
    const uint8_t *bytes;
};

struct t4_iter {
    struct t4_snap *snap;
    struct cursor keys, layers;
    enum { BEFORE, AT, SKIPPED, BEHIND } at;
    struct t4_slice current; /* the current record's key, if depth is 0 */
    const void *place;       /* of that key in the map */
    unsigned n_skips;        /* seeks so far that skipped a prefix */
    unsigned depth;
    uint64_t ids[MAX_DEPTH];
    uint8_t *key; /* from host->alloc; NULL until the first long key */
    /* With a journal: each side is at its nearest key from the current one in this direction. */
    struct merge {
        bool forward;
        bool on_tree, on_entry;     /* which sides are at the current key itself */
        struct t4_slice key, value; /* of the tree; key.data NULL: it has ended */
        size_t entry;               /* SIZE_MAX: before the first */
    } merge;
};

#define BEFORE_ALL ((struct merge){.entry = SIZE_MAX})

struct t4_snap {
    struct t4_engine *engine;
    struct environment *environment;
    MDB_txn *txn;
    struct view view;
    struct cursor in_packs, in_keys; /* the second one is for gets */
    struct pending *pending;         /* NULL without a journal */
    struct skips *skips;             /* borrowed, or NULL */
    struct t4_snap *next;            /* idle */
    bool first_taken;                /* is `first` in use? */
    struct t4_iter first;            /* an iterator that needs no allocation */
    struct known_pack packs[KNOWN_PACKS];
};

/* --- snapshots ---------------------------------------------------------------------- */

static void
iter_close(struct t4_iter *it)
{
    const struct t4_host *host = it->snap->engine->store->host;

    host->free(host, it->key);
}

static void
snap_close(struct t4_snap *s)
{
    const struct t4_host *host = s->engine->store->host;

    iter_close(&s->first);
    if (s->txn != NULL)
        mdb_txn_abort(s->txn);
    environment_release(s->engine, s->environment);
    host->free(host, s);
}

/* [lock] Returns a snapshot that is not renewed yet, or NULL.  Drops the lock to make one. */
static struct t4_snap *
take_snap(struct t4_engine *e, int *rc)
{
    const struct t4_host *host = e->store->host;
    struct environment *environment = e->current;
    struct t4_snap *s = e->idle;

    *rc = 0;
    if (s != NULL) {
        e->idle = s->next;
        e->n_idle--;
        return s;
    }
    environment->references++;
    pthread_mutex_unlock(&e->lock);
    s = host->alloc(host, sizeof *s);
    if (s == NULL) {
        environment_release(e, environment);
        *rc = ENOMEM;
    } else {
        memset(s, 0, sizeof *s);
        s->engine = e;
        s->environment = environment;
        s->first.snap = s;
        *rc = mdb_txn_begin(environment->env, NULL, MDB_RDONLY, &s->txn);
        if (*rc == 0)
            mdb_txn_reset(s->txn);
    }
    pthread_mutex_lock(&e->lock);
    return s;
}

/* [lock] Under the lock, the transaction and the journal's index belong to the same commit. */
static int
renew(struct t4_snap *s)
{
    struct environment *environment = s->environment;
    int rc = mdb_txn_renew(s->txn);

    if (rc == 0)
        rc = view_take(environment, mdb_txn_id(s->txn), &s->view);
    if (rc != 0)
        return rc;
    s->pending = environment->next_txn != 0 && s->view.txn >= environment->next_txn
                     ? environment->next_pending
                     : environment->pending;
    if (s->pending != NULL)
        s->pending->references++;
    return 0;
}

t4_status
store_snap(struct t4_engine *e, struct t4_snap **out)
{
    struct t4_snap *s;
    int rc;

    pthread_mutex_lock(&e->lock);
    if (e->is_growing) {
        pthread_mutex_unlock(&e->lock);
        pthread_mutex_lock(&e->gate);
        pthread_mutex_unlock(&e->gate);
        pthread_mutex_lock(&e->lock);
    }
    s = take_snap(e, &rc);
    if (rc == 0)
        rc = renew(s);
    pthread_mutex_unlock(&e->lock);
    if (rc == 0 && e->reading) { /* the writer's index is in another process */
        struct state state;

        rc = state_load(&s->view, &state);
        if (rc == 0)
            rc = pending_load(&s->view, &state, &s->pending);
    }
    if (rc != 0) {
        if (s != NULL)
            snap_close(s);
        return store_status(begin_failure(e, rc));
    }
    s->view.pending = s->pending;
    cursor_init(&s->in_packs, &s->view, TABLE_PACKS);
    cursor_init(&s->in_keys, &s->view, TABLE_KEYS);
    *out = s;
    return T4_OK;
}

void
store_snap_end(struct t4_snap *s)
{
    struct t4_engine *e = s->engine;

    if (s->skips != NULL)
        skips_return(s->environment);
    s->skips = NULL;
    MAP_FENCE(memory_order_release); /* LMDB gives up our pages with a plain store */
    mdb_txn_reset(s->txn);
    pthread_mutex_lock(&e->lock);
    pending_release(s->pending);
    s->pending = NULL;
    if (e->n_idle < MAX_IDLE && s->environment == e->current) {
        s->next = e->idle;
        e->idle = s;
        e->n_idle++;
        s = NULL;
    }
    pthread_mutex_unlock(&e->lock);
    if (s != NULL)
        snap_close(s);
}

void
store_snaps_close(struct t4_snap *idle)
{
    while (idle != NULL) {
        struct t4_snap *s = idle;

        idle = s->next;
        snap_close(s);
    }
}

void
store_avoid_disk(struct t4_snap *s, int32_t avoids)
{
    view_avoid_disk(&s->view, avoids);
}

int32_t
store_is_in_memory(struct t4_snap *s, struct t4_slice value)
{
    return view_may_touch(&s->view, value.data, value.len);
}

/* Finds the value to which a reference leads, without reading it. */
static t4_status
resolve(struct t4_snap *s, const MDB_val *reference, struct t4_slice *value)
{
    struct reference r = reference_load(reference->mv_data);
    struct known_pack *known = &s->packs[r.pack % KNOWN_PACKS];
    MDB_val pack = {known->size, (void *)(uintptr_t)known->bytes};

    if (known->id != r.pack || known->bytes == NULL) {
        int rc = must_exist(pack_find(&s->in_packs, r.pack, &pack));

        if (rc != 0)
            return store_status(rc);
        if (pack.mv_size > s->environment->page_bytes / 2 && pack.mv_size <= PACK_BYTES)
            *known = (struct known_pack){r.pack & UINT64_MAX >> 16,
                                         (uint16_t)pack.mv_size, pack.mv_data};
    }
    if (r.offset + r.len > pack.mv_size)
        return T4_E_CORRUPT;
    *value = (struct t4_slice){(const uint8_t *)pack.mv_data + r.offset, r.len};
    return T4_OK;
}

t4_status
store_get(struct t4_snap *s, struct t4_slice key, struct t4_slice *value)
{
    const struct environment *environment = s->environment;
    struct record r;
    uint64_t layer = 0;
    size_t hint = 0;
    const uint8_t *entry;
    MDB_val v;
    int rc = s->pending != NULL ? pending_search(&s->view, key, &hint) : 0;

    if (rc == 0)
        rc = pending_find(s->pending, key, &hint, &entry);
    if (rc != 0)
        return store_status(rc);
    if (entry != NULL) {
        v = journal_reference(entry);
        return entry[0] == JOURNAL_PUT ? resolve(s, &v, value) : T4_E_NOTFOUND;
    }
    if (key.len == 0 || key.len > MAX_KEY)
        return T4_E_NOTFOUND;
    for (unsigned level = 0;; level++) {
        bool link = record_set(&r, level, layer, key.data, key.len);

        rc = level == 0 ? cursor_get(&s->in_keys, &r.key, &v, MDB_SET)
                        : view_get(&s->view, TABLE_LAYERS, r.key, &v);
        if (rc != 0)
            return store_status(rc);
        if (!link && level == 0 && is_reference(environment, &v))
            return resolve(s, &v, value);
        if (!link)
            break;
        if (v.mv_size != ID_SIZE)
            return T4_E_CORRUPT;
        layer = load_u64(v.mv_data);
        key.data += CHUNK;
        key.len -= CHUNK;
    }
    *value = (struct t4_slice){v.mv_data, v.mv_size};
    return T4_OK;
}

/* --- cursors ------------------------------------------------------------------------ */

/* Moves the cursor of the current level. */
static int
move(struct t4_iter *it, MDB_val *key, MDB_val *value, MDB_cursor_op op)
{
    return cursor_get(it->depth == 0 ? &it->keys : &it->layers, key, value, op);
}

/*
 * Has the cursor left this level?  Then there is no record, or it belongs to another
 * layer.
 */
static bool
left_level(const struct t4_iter *it, int rc, const MDB_val *key)
{
    return rc == MDB_NOTFOUND ||
           (rc == 0 && it->depth > 0 && !record_in_layer(key, it->ids[it->depth - 1]));
}

static size_t
id_size(const struct t4_iter *it)
{
    return it->depth == 0 ? 0 : ID_SIZE;
}

/*
 * The record is a link: notes it and enters its layer, where the caller must place the
 * cursor.
 */
static int
descend(struct t4_iter *it, const MDB_val *key, const MDB_val *value)
{
    const struct t4_host *host = it->snap->engine->store->host;

    if (value->mv_size != ID_SIZE || it->depth >= MAX_DEPTH ||
        ((const uint8_t *)key->mv_data)[key->mv_size - 1] != 0)
        return MDB_CORRUPTED;
    if (it->key == NULL) {
        it->key = host->alloc(host, (MAX_DEPTH + 1) * CHUNK);
        if (it->key == NULL)
            return ENOMEM;
    }
    memcpy(it->key + it->depth * CHUNK, (const uint8_t *)key->mv_data + id_size(it),
           CHUNK);
    it->ids[it->depth++] = load_u64(value->mv_data);
    return 0;
}

/* Leaves a layer: puts the cursor of the level above on the link again. */
static int
ascend(struct t4_iter *it)
{
    struct record r;
    MDB_val key, value;
    int rc;

    it->depth--;
    if (it->depth == 0)
        return 0;
    record_set(&r, it->depth, it->ids[it->depth - 1], it->key + it->depth * CHUNK,
               LINK_SIZE);
    key = r.key;
    rc = move(it, &key, &value, MDB_SET);
    return must_exist(rc);
}

static int
layer_first(struct t4_iter *it, MDB_val *key, MDB_val *value)
{
    struct record r;

    record_set(&r, 1, it->ids[it->depth - 1], (const uint8_t *)"", 0);
    *key = r.key;
    return move(it, key, value, MDB_SET_RANGE);
}

static int
layer_last(struct t4_iter *it, MDB_val *key, MDB_val *value)
{
    struct record r;
    int rc;

    record_set(&r, 1, it->ids[it->depth - 1] + 1, (const uint8_t *)"", 0);
    *key = r.key;
    rc = move(it, key, value, MDB_SET_RANGE); /* the first record of a later layer */
    if (rc != 0 && rc != MDB_NOTFOUND)
        return rc;
    return move(it, key, value, rc == MDB_NOTFOUND ? MDB_LAST : MDB_PREV);
}

static inline t4_status
give(struct t4_iter *it, const MDB_val *key, const MDB_val *value,
     struct t4_slice *out_key, struct t4_slice *out_value)
{
    size_t above = it->depth * CHUNK, n = key->mv_size - id_size(it);

    it->at = AT;
    *out_value = (struct t4_slice){value->mv_data, value->mv_size};
    if (it->depth == 0) {
        it->place = key->mv_data;
        *out_key = it->current = (struct t4_slice){key->mv_data, n};
        /* The journal may override the record, and then its pack may be gone. */
        if (is_reference(it->snap->environment, value) && it->snap->pending == NULL)
            return resolve(it->snap, value, out_value);
        return T4_OK;
    }
    memcpy(it->key + above, (const uint8_t *)key->mv_data + ID_SIZE, n);
    *out_key = (struct t4_slice){it->key, above + n};
    return T4_OK;
}

/*
 * Finds the next key in the given direction, starting with the result of a movement at
 * the current level.  Goes up where a layer ends, and down where there is a link.
 */
static t4_status
settle(struct t4_iter *it, bool forward, int rc, MDB_val *key, MDB_val *value,
       struct t4_slice *out_key, struct t4_slice *out_value)
{
    for (;;) {
        if (left_level(it, rc, key)) {
            if (it->depth == 0) {
                it->at = forward ? BEHIND : BEFORE;
                return T4_E_NOTFOUND;
            }
            rc = ascend(it);
            if (rc == 0)
                rc = move(it, key, value, forward ? MDB_NEXT : MDB_PREV);
        } else if (rc == 0 && key->mv_size - id_size(it) == LINK_SIZE) {
            rc = descend(it, key, value);
            if (rc == 0)
                rc = forward ? layer_first(it, key, value) : layer_last(it, key, value);
            if (left_level(it, rc, key)) /* no layer is empty */
                rc = MDB_CORRUPTED;
        } else if (rc == 0) {
            return give(it, key, value, out_key, out_value);
        } else {
            it->at = BEFORE;
            it->depth = 0;
            return store_status(rc);
        }
    }
}

/* --- iterators ---------------------------------------------------------------------- */

t4_status
store_iter(struct t4_snap *s, struct t4_iter **out)
{
    const struct t4_host *host = s->engine->store->host;
    struct t4_iter *it = &s->first;

    if (s->first_taken) {
        it = host->alloc(host, sizeof *it);
        if (it == NULL)
            return T4_E_NOMEM;
        memset(it, 0, sizeof *it);
        it->snap = s;
    }
    it->at = BEFORE;
    it->depth = 0;
    it->n_skips = 0;
    it->merge = BEFORE_ALL;
    cursor_init(&it->keys, &s->view, TABLE_KEYS);
    cursor_init(&it->layers, &s->view, TABLE_LAYERS);
    if (it == &s->first)
        s->first_taken = true;
    *out = it;
    return T4_OK;
}

void
store_iter_end(struct t4_iter *it)
{
    struct t4_snap *s = it->snap;
    const struct t4_host *host = s->engine->store->host;

    if (it == &s->first) {
        s->first_taken = false;
        return;
    }
    iter_close(it);
    host->free(host, it);
}

static t4_status
search(struct t4_iter *it, struct t4_slice key, struct t4_slice *out_key,
       struct t4_slice *out_value)
{
    MDB_val k, v;
    int rc;

    it->depth = 0;
    if (key.len == 0) {
        rc = move(it, &k, &v, MDB_FIRST);
        return settle(it, true, rc, &k, &v, out_key, out_value);
    }
    for (;;) {
        struct record r;
        bool link = record_set(&r, it->depth, it->depth == 0 ? 0 : it->ids[it->depth - 1],
                               key.data, key.len);

        k = r.key;
        rc = move(it, &k, &v, MDB_SET_RANGE);
        if (rc != 0 || !link || k.mv_size != r.key.mv_size ||
            memcmp(k.mv_data, r.key.mv_data, k.mv_size) != 0)
            return settle(it, true, rc, &k, &v, out_key, out_value);
        rc = descend(it, &k, &v);
        if (rc != 0)
            return settle(it, true, rc, &k, &v, out_key, out_value);
        key.data += CHUNK;
        key.len -= CHUNK;
    }
}

/* Is `key` a prefix of the current key, with 1 added to its last byte? */
static bool
skips_prefix(const struct t4_iter *it, struct t4_slice key)
{
    const uint8_t *current = it->current.data;
    size_t last = key.len - 1;

    return (it->at == AT || it->at == SKIPPED) && it->depth == 0 && key.len > 0 &&
           key.len <= it->current.len && key.data[last] == current[last] + 1 &&
           memcmp(key.data, current, last) == 0;
}

static bool
has_skips(struct t4_iter *it)
{
    struct t4_snap *s = it->snap;

    if (s->skips == NULL && ++it->n_skips % SKIPS_PER_BORROW == 0)
        s->skips = skips_borrow(s->engine->store->host, s->environment, s->view.txn);
    return s->skips != NULL;
}

static t4_status
tree_seek(struct t4_iter *it, struct t4_slice key, struct t4_slice *out_key,
          struct t4_slice *out_value)
{
    const void *from = it->place;
    const struct landing *known;
    t4_status status;

    if (!skips_prefix(it, key) || !has_skips(it))
        return search(it, key, out_key, out_value);
    known = skips_find(it->snap->skips, from, key.len);
    if (known != NULL) {
        it->at = SKIPPED;
        it->place = known->place;
        *out_key = it->current = known->key;
        *out_value = known->value;
        return T4_OK;
    }
    status = search(it, key, out_key, out_value);
    if (status == T4_OK && it->depth == 0)
        skips_add(it->snap->skips, from, key.len, *out_key, *out_value);
    return status;
}

/* Like move(), but first brings the cursor to the current record (invariant 3). */
static inline int
step(struct t4_iter *it, MDB_val *key, MDB_val *value, MDB_cursor_op op)
{
    if (it->at == SKIPPED) {
        MDB_val current = {it->current.len, (void *)(uintptr_t)it->place};
        int rc = move(it, &current, value, MDB_SET);

        if (rc != 0)
            return must_exist(rc);
    }
    return move(it, key, value, op);
}

static inline t4_status
tree_next(struct t4_iter *it, struct t4_slice *out_key, struct t4_slice *out_value)
{
    MDB_val k, v;
    int rc;

    if (it->at == BEHIND)
        return T4_E_NOTFOUND;
    rc = step(it, &k, &v, it->at == BEFORE ? MDB_FIRST : MDB_NEXT);
    if (rc == 0 && it->depth == 0 && k.mv_size != LINK_SIZE) /* the usual case */
        return give(it, &k, &v, out_key, out_value);
    return settle(it, true, rc, &k, &v, out_key, out_value);
}

static t4_status
tree_prev(struct t4_iter *it, struct t4_slice *out_key, struct t4_slice *out_value)
{
    MDB_val k, v;
    int rc;

    if (it->at == BEFORE)
        return T4_E_NOTFOUND;
    rc = step(it, &k, &v, it->at == BEHIND ? MDB_LAST : MDB_PREV);
    return settle(it, false, rc, &k, &v, out_key, out_value);
}

/* --- the tree and the journal together ---------------------------------------------- */

/* Notes the result of a movement in the tree. */
static t4_status
tree_moved(struct t4_iter *it, t4_status status)
{
    if (status == T4_E_NOTFOUND)
        it->merge.key.data = NULL;
    else if (status != T4_OK)
        it->merge = BEFORE_ALL;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Moves the sides that are at the current key. */
static t4_status
merge_advance(struct t4_iter *it)
{
    struct merge *m = &it->merge;

    if (m->on_entry) {
        m->entry += m->forward ? 1 : SIZE_MAX;
        if (m->entry < it->snap->pending->n &&
            !journal_may_touch(&it->snap->view, it->snap->pending->entry[m->entry]))
            return T4_E_UNAVAILABLE;
        if (pending_verify(it->snap->pending, m->entry) != 0)
            return T4_E_CORRUPT;
    }
    if (!m->on_tree)
        return T4_OK;
    return tree_moved(it, m->forward ? tree_next(it, &m->key, &m->value)
                                     : tree_prev(it, &m->key, &m->value));
}

/* Returns the nearer key of both sides, and passes those that the journal deletes. */
static t4_status
merge_settle(struct t4_iter *it, t4_status status, struct t4_slice *key,
             struct t4_slice *value)
{
    const struct pending *p = it->snap->pending;
    struct merge *m = &it->merge;

    for (; status == T4_OK; status = merge_advance(it)) {
        const uint8_t *entry = m->entry < p->n ? p->entry[m->entry] : NULL;
        MDB_val stored = val_of(m->value);

        m->on_tree = m->key.data != NULL;
        m->on_entry = entry != NULL;
        if (m->on_tree && m->on_entry) {
            int order = compare_keys(m->key, journal_key(entry));

            m->on_tree = order == 0 || (order < 0) == m->forward;
            m->on_entry = order == 0 || !m->on_tree;
        }
        if (m->on_entry) {
            if (m->entry + 2 < p->n)
                __builtin_prefetch(p->entry[m->entry + 2] + JOURNAL_HEAD);
            if (entry[0] != JOURNAL_PUT)
                continue;
            *key = journal_key(entry);
            stored = journal_reference(entry);
            return resolve(it->snap, &stored, value);
        }
        if (!m->on_tree)
            return T4_E_NOTFOUND;
        *key = m->key;
        *value = m->value;
        if (it->depth == 0 && is_reference(it->snap->environment, &stored))
            return resolve(it->snap, &stored, value);
        return T4_OK;
    }
    return status;
}

static t4_status
merge_step(struct t4_iter *it, bool forward, struct t4_slice *key, struct t4_slice *value)
{
    struct merge *m = &it->merge;

    if (m->forward != forward) /* both sides must cross the current key */
        m->on_tree = m->on_entry = true;
    m->forward = forward;
    return merge_settle(it, merge_advance(it), key, value);
}

static t4_status
merge_seek(struct t4_iter *it, struct t4_slice key, struct t4_slice *out_key,
           struct t4_slice *out_value)
{
    struct merge *m = &it->merge;
    int rc;

    if (it->snap->pending == NULL)
        return tree_seek(it, key, out_key, out_value);
    rc = pending_search(&it->snap->view, key, &m->entry);
    if (rc != 0)
        return store_status(rc);
    m->forward = true;
    return merge_settle(it, tree_moved(it, tree_seek(it, key, &m->key, &m->value)),
                        out_key, out_value);
}

t4_status
store_seek(struct t4_iter *it, struct t4_slice key, struct t4_slice *out_key,
           struct t4_slice *out_value)
{
    struct t4_slice found;
    t4_status st = merge_seek(it, key, &found, out_value);

    if (st != T4_OK)
        return st;
    /* The host reads one key by seeking it with another stamp.  Scans seek other keys. */
    if (it->snap->view.period == 0 && found.len == key.len && key.len > STAMP_SIZE &&
        memcmp(found.data, key.data, key.len - STAMP_SIZE) == 0)
        request_value(it->snap->environment, *out_value);
    *out_key = found;
    return T4_OK;
}

t4_status
store_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value)
{
    return it->snap->pending == NULL ? tree_next(it, key, value)
                                     : merge_step(it, true, key, value);
}

t4_status
store_prev(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value)
{
    return it->snap->pending == NULL ? tree_prev(it, key, value)
                                     : merge_step(it, false, key, value);
}

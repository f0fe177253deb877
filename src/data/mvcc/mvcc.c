/*
 * mvcc.c - opening, writing, views and point reads.  Walks: walk.c; flush: work.c;
 * compaction: compact.c.  See mvcc.h.
 *
 * State record: engine key 0x01 "state" (below every space), written with the last slice
 * of each flush.  Value: u8 format (1) · u64 index · i64 revision · u64 time_ms · u64
 * cluster id · u64 lineage · u32 CRC-32C of everything before.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"
#include "format/entry.h"

#define STATE_FORMAT 1
#define STATE_BYTES (1 + 5 * 8 + 4)

struct t4_slice
mvcc_state_key(void)
{
    return slice_of("\1state", 6);
}

void
mvcc_state_encode(struct buffer *out, const struct mvcc *m, uint64_t index,
                  int64_t revision, uint64_t time_ms)
{
    size_t start = out->len;

    buffer_append_u8(out, STATE_FORMAT);
    buffer_append_u64(out, index);
    buffer_append_u64(out, (uint64_t)revision);
    buffer_append_u64(out, time_ms);
    buffer_append_u64(out, m->options.cluster_id);
    buffer_append_u64(out, m->options.lineage);
    buffer_append_u32(out, crc32c(0, out->data + start, out->len - start));
}

static t4_status
state_decode(struct mvcc *m, struct t4_slice value, struct mvcc_state *state,
             struct error *error)
{
    struct byte_reader r = reader_of(value);
    uint64_t cluster_id, lineage;

    if (value.len != STATE_BYTES || reader_u8(&r) != STATE_FORMAT ||
        crc32c(0, value.data, STATE_BYTES - 4) !=
            get_u32le(value.data + STATE_BYTES - 4)) {
        error_set(error, T4_E_CORRUPT, "the storage engine's state record is damaged");
        return error_hint(
            error, "stop the server and delete the engine's folder: the next start "
                   "restores it from the log");
    }
    state->flushed = reader_u64(&r);
    state->revision = (int64_t)reader_u64(&r);
    state->time_ms = reader_u64(&r);
    cluster_id = reader_u64(&r);
    lineage = reader_u64(&r);
    if (cluster_id != m->options.cluster_id || lineage != m->options.lineage) {
        error_set(
            error, T4_E_INVALID,
            "the storage engine belongs to cluster %016llx (history %016llx), the data "
            "directory to %016llx (%016llx)",
            (unsigned long long)cluster_id, (unsigned long long)lineage,
            (unsigned long long)m->options.cluster_id,
            (unsigned long long)m->options.lineage);
        return error_hint(error,
                          "the engine's folder was copied from another data directory: "
                          "delete it, and the next start restores it from the log");
    }
    return T4_OK;
}

/* Reads what a snapshot of the engine holds. */
static t4_status
state_in(struct mvcc *m, struct t4_snap *snap, struct mvcc_state *state,
         struct error *error)
{
    struct t4_slice value;
    t4_status status = engine_get(m->options.engine, snap, mvcc_state_key(), &value);

    *state = (struct mvcc_state){.revision = 1};
    if (status == T4_OK)
        return state_decode(m, value, state, error);
    if (status == T4_E_NOTFOUND)
        return T4_OK;
    return error_set(error, status, "cannot read the storage engine's state: %s",
                     status_text(status));
}

t4_status
mvcc_reader_state(struct mvcc_reader *r, struct mvcc_state *state, struct error *error)
{
    return state_in(r->mvcc, r->snap, state, error);
}

static t4_status
state_read(struct mvcc *m, struct mvcc_state *state, struct error *error)
{
    struct t4_snap *snap;
    t4_status status;
    uint64_t flushed;

    *state = (struct mvcc_state){.revision = 1};
    status = engine_snap(m->options.engine, &snap);
    if (status != T4_OK)
        return error_set(error, status, "cannot read the storage engine: %s",
                         status_text(status));
    status = state_in(m, snap, state, error);
    engine_snap_end(m->options.engine, snap);
    /*
     * With options.reading, another process may write between the snapshot and this call.
     */
    if (status == T4_OK && !m->options.reading &&
        engine_flushed(m->options.engine, &flushed) == T4_OK &&
        flushed != state->flushed) {
        status = error_set(
            error, T4_E_CORRUPT,
            "the storage engine says that it holds the log up to %llu, but its state "
            "record says %llu",
            (unsigned long long)flushed, (unsigned long long)state->flushed);
        error_hint(error, "stop the server and delete the engine's folder: the next "
                          "start restores it from the log");
    }
    return status;
}

/* The checksums of the state and of the mark leave out the key.  Their readers verify them. */
int32_t
mvcc_record_is_intact(struct t4_slice key, struct t4_slice value)
{
    return record_verify(key, value) || slice_equal(key, mvcc_state_key()) ||
           slice_equal(key, MARK_KEY);
}

void
mvcc_use_engine(struct mvcc *m, struct engine *engine)
{
    m->options.engine = engine;
    if (engine != NULL)
        engine_verify_with(engine, mvcc_record_is_intact);
}

t4_status
mvcc_open(const struct mvcc_options *options, struct mvcc **out, struct mvcc_state *state,
          struct error *error)
{
    struct mvcc *m = mem_zalloc(sizeof *m);
    t4_status status;

    *out = NULL;
    m->options = *options;
    if (m->options.env == NULL)
        m->options.env = env_posix();
    m->options.env->random(m->options.env->state, &m->hash_seed, sizeof m->hash_seed);
    mvcc_use_engine(m, options->engine);
    status = state_read(m, state, error);
    if (status != T4_OK) {
        mem_free(m);
        return status;
    }
    mutex_init(&m->view_lock);
    condition_init(&m->gate_changed);
    install_init(m);
    mutex_init(&m->excerpts.lock);
    counts_init(&m->counts);
    written_reset(&m->written, state->flushed > 0 ? state->revision : -1);
    atomic_init(&m->flushed, state->flushed);
    atomic_init(&m->flushed_revision, state->revision);
    m->active = memtable_new(options->memtable_bytes, m->hash_seed, options->pool);
    m->view = mem_zalloc(sizeof *m->view);
    atomic_init(&m->view->references, 1);
    m->view->n = 1;
    m->view->table[0] = m->active;
    *out = m;
    return T4_OK;
}

void
memtable_unref(struct memtable *t)
{
    if (atomic_fetch_sub_explicit(&t->references, 1, memory_order_acq_rel) == 1)
        memtable_delete(t);
}

static void
view_unref(struct mvcc_view *v)
{
    if (atomic_fetch_sub_explicit(&v->references, 1, memory_order_acq_rel) != 1)
        return;
    for (uint32_t i = 0; i < v->n; i++)
        memtable_unref(v->table[i]);
    recent_unref(v->recent);
    mem_free(v);
}

void
mvcc_free(struct mvcc *m)
{
    if (m == NULL)
        return;
    if (m->job.flushing != NULL)
        memtable_unref(m->job.flushing);
    view_unref(m->view);
    buffer_free(&m->job.position);
    buffer_free(&m->job.keys);
    buffer_free(&m->job.values);
    mem_free(m->job.op);
    mem_free(m->job.replaces);
    hashing_reset(&m->hashing);
    mem_free(m->running_hash.sum);
    install_free(m);
    written_reset(&m->written, -1);
    excerpts_clear(&m->excerpts);
    mutex_destroy(&m->excerpts.lock);
    previous_free(&m->previous);
    counts_free(&m->counts);
    condition_destroy(&m->gate_changed);
    mutex_destroy(&m->view_lock);
    mem_free(m);
}

/* [view_lock] Takes over the references to `newest` and `recent`.  Returns the old view. */
static struct mvcc_view *
replace_view(struct mvcc *m, struct memtable *newest, struct memtable *gone,
             struct recent *recent)
{
    struct mvcc_view *v = mem_zalloc(sizeof *v), *old = m->view;

    atomic_init(&v->references, 1);
    v->recent = recent;
    if (newest != NULL)
        v->table[v->n++] = newest;
    for (uint32_t i = 0; i < old->n; i++) {
        if (old->table[i] == gone)
            continue;
        atomic_fetch_add_explicit(&old->table[i]->references, 1, memory_order_relaxed);
        v->table[v->n++] = old->table[i];
    }
    m->view = v;
    return old;
}

void
mvcc_view_change(struct mvcc *m, struct memtable *newest, struct memtable *gone)
{
    struct mvcc_view *old;

    mutex_lock(&m->view_lock);
    old = replace_view(m, newest, gone, recent_ref(m->view->recent));
    mutex_unlock(&m->view_lock);
    view_unref(old);
}

void
mvcc_view_flushed(struct mvcc *m, struct memtable *flushed)
{
    struct recent *previous, *next = NULL;
    struct mvcc_view *old;

    mutex_lock(&m->view_lock);
    previous = m->view->recent; /* it stays, because only this thread replaces it */
    mutex_unlock(&m->view_lock);
    if (flushed != NULL)
        next =
            recent_new(flushed, previous, m->options.memtable_bytes / 4, m->options.pool);
    mutex_lock(&m->view_lock);
    old = replace_view(m, NULL, flushed, next);
    mutex_unlock(&m->view_lock);
    view_unref(old);
}

struct memtable *
mvcc_oldest_frozen(struct mvcc *m)
{
    struct memtable *t = NULL;

    mutex_lock(&m->view_lock);
    if (m->view->n > 1) {
        t = m->view->table[m->view->n - 1];
        atomic_fetch_add_explicit(&t->references, 1, memory_order_relaxed);
    }
    mutex_unlock(&m->view_lock);
    return t;
}

static bool
may_change_count(const struct version *v)
{
    if (v->change != CHANGE_UNKNOWN)
        return v->change != CHANGE_NONE;
    return v->flags & VERSION_TOMBSTONE || v->create_revision == (int64_t)v->stamp;
}

void
mvcc_insert(struct mvcc *m, struct t4_slice ikey, const struct version *v)
{
    ONE_THREAD(&m->commit_role);
    running_hash_version(&m->running_hash, ikey, v);
    if (ikey.data[0] == SPACE_KEYS && may_change_count(v))
        memtable_insert_change(m->active, ikey, v);
    else
        memtable_insert(m->active, ikey, v);
}

void
mvcc_prefetch(struct mvcc *m, const struct t4_slice *key, uint32_t n)
{
    ONE_THREAD(&m->commit_role);
    memtable_prefetch(m->active, SPACE_KEYS, key, n);
}

static void
freeze(struct mvcc *m)
{
    struct memtable *next;

    if (m->active->last_index == 0 || mvcc_frozen_count(m) + 1 >= TABLES_MAX)
        return;
    ASSERT(memtable_is_sound(m->active));
    next = memtable_new(m->options.memtable_bytes, m->hash_seed, m->options.pool);
    atomic_fetch_add(&m->bytes_frozen, memtable_bytes(m->active));
    atomic_fetch_add(&m->frozen_count, 1);
    mvcc_view_change(m, next, NULL);
    m->active = next;
    atomic_store(&m->active_bytes, memtable_bytes(next));
}

void
mvcc_freeze(struct mvcc *m)
{
    ONE_THREAD(&m->commit_role);
    /* The other half is for memtables that are full. */
    if (mvcc_frozen_count(m) < TABLES_MAX / 2)
        freeze(m);
}

bool
mvcc_entry_done(struct mvcc *m, uint64_t index, int64_t revision, uint64_t time_ms)
{
    struct memtable *before = m->active;

    ONE_THREAD(&m->commit_role);
    CHECK(index > m->active->last_index);
    running_hash_entry(&m->running_hash, index, revision);
    m->active->last_index = index;
    m->active->last_revision = revision;
    m->active->time_ms = time_ms;
    atomic_store_explicit(&m->active_bytes, memtable_bytes(m->active),
                          memory_order_relaxed);
    if (memtable_bytes(m->active) >= m->options.memtable_bytes)
        freeze(m);
    return m->active != before;
}

void
mvcc_start_running_hash(struct mvcc *m, uint64_t index)
{
    m->running_hash.sum = mem_alloc(RUNNING_HASH_ENTRIES * sizeof *m->running_hash.sum);
    running_hash_restart(&m->running_hash, index);
}

struct running_hash *
mvcc_running_hash(struct mvcc *m)
{
    return &m->running_hash;
}

/* Copies the versions up to entry `index`, oldest first. */
static void
copy_through(struct memtable *to, const struct memtable *from, uint64_t index,
             int64_t revision)
{
    for (const struct memtable_key *k = memtable_seek(from, slice_of("", 0)); k != NULL;
         k = memtable_key_next(k)) {
        const struct memtable_version *v =
            memtable_version_at(k, k->data[0] == SPACE_KEYS ? (uint64_t)revision : index);
        struct version *kept;
        size_t n = 0;

        if (v == NULL)
            continue;
        kept = mem_alloc((v->depth + 1) * sizeof *kept);
        for (; v != NULL; v = v->older)
            kept[n++] = v->v;
        while (n > 0)
            memtable_insert(to, memtable_key_slice(k), &kept[--n]);
        mem_free(kept);
    }
    memtable_copy_changes(to, from, (uint64_t)revision);
    to->last_index = to->keys > 0 ? index : 0;
    to->last_revision = revision;
    to->time_ms = from->time_ms;
}

void
mvcc_roll_back(struct mvcc *m, uint64_t index, int64_t revision)
{
    struct memtable *gone[TABLES_MAX],
        *kept = memtable_new(m->options.memtable_bytes, m->hash_seed, m->options.pool);
    uint32_t n = 0;

    ONE_THREAD(&m->commit_role);
    CHECK(index >= atomic_load(&m->committed));
    running_hash_restart(&m->running_hash, index);
    excerpts_clear(&m->excerpts);
    previous_clear(&m->previous);
    mutex_lock(&m->view_lock);
    do
        gone[n] = m->view->table[n];
    while (++n < m->view->n && m->view->table[n]->last_index > index);
    mutex_unlock(&m->view_lock);

    /* Only the oldest of them can hold versions that stay. */
    copy_through(kept, gone[n - 1], index, revision);
    for (uint32_t i = 1; i < n; i++) {
        atomic_fetch_sub(&m->bytes_frozen, memtable_bytes(gone[i]));
        atomic_fetch_sub(&m->frozen_count, 1);
        mvcc_view_change(m, NULL, gone[i - 1]);
    }
    mvcc_view_change(m, kept, gone[n - 1]);
    m->active = kept;
    atomic_store(&m->active_bytes, memtable_bytes(kept));
}

uint64_t
mvcc_frozen_bytes(struct mvcc *m)
{
    /* Read first, so it is never the larger. */
    uint64_t flushed = atomic_load(&m->bytes_flushed);

    return atomic_load(&m->bytes_frozen) - flushed;
}

uint32_t
mvcc_frozen_count(struct mvcc *m)
{
    return atomic_load(&m->frozen_count);
}

uint64_t
mvcc_held_bytes(struct mvcc *m)
{
    return mvcc_frozen_bytes(m) + atomic_load(&m->active_bytes);
}

uint64_t
mvcc_inserted_bytes(struct mvcc *m)
{
    return atomic_load(&m->bytes_frozen) + atomic_load(&m->active_bytes);
}

uint64_t
mvcc_flushed_bytes(struct mvcc *m)
{
    return atomic_load(&m->bytes_flushed);
}

void
mvcc_publish(struct mvcc *m, uint64_t index, int64_t compacted)
{
    CHECK(index >= atomic_load(&m->committed) &&
          (compacted > 0 ? compacted : 0) >= atomic_load(&m->compacted));
    /*
     * compacted first, so that a reader that sees the index also sees its compacted
     * revision
     */
    atomic_store_explicit(&m->compacted, compacted, memory_order_release);
    atomic_store_explicit(&m->committed, index, memory_order_release);
}

int64_t
mvcc_compacted(struct mvcc *m)
{
    return atomic_load_explicit(&m->compacted, memory_order_acquire);
}

uint64_t
mvcc_flushed_index(struct mvcc *m)
{
    return atomic_load_explicit(&m->flushed, memory_order_acquire);
}

t4_status
mvcc_read_begin(struct mvcc *m, struct mvcc_reader *r)
{
    t4_status status;

    *r = (struct mvcc_reader){.mvcc = m};
    mutex_lock(&m->view_lock);
    if (!mvcc_pin_locked(m)) {
        mutex_unlock(&m->view_lock);
        return T4_E_IO;
    }
    r->view = m->view;
    atomic_fetch_add_explicit(&r->view->references, 1, memory_order_relaxed);
    mutex_unlock(&m->view_lock);
    r->complete = mvcc_is_complete(m);
    status = engine_snap(m->options.engine, &r->snap);
    if (status != T4_OK) {
        r->snap = NULL;
        mvcc_read_end(r);
    }
    return mvcc_note_damage(m, status);
}

void
mvcc_read_end(struct mvcc_reader *r)
{
    if (r->iter != NULL)
        engine_iter_end(r->mvcc->options.engine, r->iter);
    if (r->get_iter != NULL)
        engine_iter_end(r->mvcc->options.engine, r->get_iter);
    if (r->snap != NULL)
        engine_snap_end(r->mvcc->options.engine, r->snap);
    if (r->view != NULL) {
        view_unref(r->view);
        mvcc_unpin(r->mvcc);
    }
    buffer_free(&r->scratch);
    buffer_free(&r->key);
    *r = (struct mvcc_reader){0};
}

t4_status
mvcc_note_damage(struct mvcc *m, t4_status status)
{
    if (status == T4_E_CORRUPT && m->options.damaged != NULL)
        m->options.damaged(m->options.damaged_arg);
    return status;
}

t4_status
mvcc_record_decode(struct mvcc *m, struct t4_slice key, struct t4_slice value,
                   struct version *v)
{
    if (value.len > SMALL_VALUE) /* it is not in the leaf, and may span several pages */
        prefetch(value.data, value.len < 4 * LARGE_VALUE ? value.len : 4 * LARGE_VALUE);
    if (record_verify(key, value) && record_value_decode(value, v))
        return T4_OK;
    return mvcc_note_damage(m, T4_E_CORRUPT);
}

/* Finds the newest version of ikey at or below `stamp` in the engine. */
static t4_status
engine_version(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp,
               struct version *v)
{
    struct engine *e = r->mvcc->options.engine;
    struct t4_slice key, value, found;
    t4_status status;

    if (r->get_iter == NULL) {
        status = engine_iter(e, r->snap, &r->get_iter);
        if (status != T4_OK)
            return status;
    }
    buffer_clear(&r->scratch);
    record_key_encode(&r->scratch, ikey, stamp);
    status = engine_seek(e, r->get_iter, buffer_slice(&r->scratch), &key, &value);
    if (status != T4_OK)
        return mvcc_note_damage(r->mvcc, status);
    /*
     * The record belongs to this key if and only if it equals the sought key except for
     * the stamp.
     */
    found = slice_of(r->scratch.data, r->scratch.len - 8);
    if (key.len != r->scratch.len || !slice_has_prefix(key, found))
        return T4_E_NOTFOUND;
    if (!mvcc_may_touch(r, value))
        return T4_E_UNAVAILABLE;
    v->stamp = ~get_u64be(key.data + key.len - 8);
    status = mvcc_record_decode(r->mvcc, key, value, v);
    if (status == T4_OK && r->keeps_previous && stamp == r->mvcc->previous.revision) {
        r->keeps_previous = false;
        previous_offer(&r->mvcc->previous, ikey, v, r->mvcc->options.memtable_bytes / 4);
    }
    return status;
}

static t4_status
get(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp, bool needs_value,
    struct version *v)
{
    if (r->overlay != NULL && memtable_get(r->overlay, ikey, stamp, v))
        return T4_OK;
    for (uint32_t i = 0; i < r->view->n; i++)
        if (memtable_get(r->view->table[i], ikey, stamp, v))
            return T4_OK;
    if (recent_get(r->view->recent, ikey, stamp, needs_value, v))
        return T4_OK;
    return engine_version(r, ikey, stamp, v);
}

t4_status
mvcc_get(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp, struct version *v)
{
    return get(r, ikey, stamp, true, v);
}

t4_status
mvcc_get_head(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp,
              struct version *v)
{
    t4_status status = get(r, ikey, stamp, false, v);

    v->value = slice_of(NULL, 0);
    return status;
}

t4_status
mvcc_exists(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp, bool *exists)
{
    struct version v;
    t4_status status = mvcc_get_head(r, ikey, stamp, &v);

    *exists = status == T4_OK && !(v.flags & VERSION_TOMBSTONE);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

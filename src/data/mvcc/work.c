/*
 * work.c - the engine thread's work: flushes memtables one slice at a time, and gives turns
 * to compact.c and install.c.
 *
 * Why slices: one large engine transaction took 312 MB of memory and stalled the log's
 * fdatasync for 148 ms (measured).  A crash between slices does no harm: replay inserts
 * the same versions again.
 *
 * In the spaces 's' and 'l', only the newest version is ever read.  So flushing a key
 * there replaces what the engine holds of it, and a tombstone removes it.  Only space 'k'
 * keeps history.  (If the engine does not hold everything below the flushed index yet,
 * see install.c, the tombstone stays.)
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"
#include "format/entry.h"

#define SLICE_BYTES (4u * 1024 * 1024)
#define SLOW_NS UINT64_C(100000000) /* 100 ms, above which etcd counts an apply as slow */

/* --- a slice's operations ----------------------------------------------------------- */

void
mvcc_slice_clear(struct mvcc_job *job)
{
    job->n_ops = 0;
    buffer_clear(&job->keys);
    buffer_clear(&job->values);
}

static void
slice_reserve(struct mvcc_job *job)
{
    if (job->n_ops < job->op_capacity)
        return;
    job->op_capacity = job->op_capacity > 0 ? 2 * job->op_capacity : 256;
    job->op = mem_realloc(job->op, job->op_capacity * sizeof *job->op);
    job->replaces = mem_realloc(job->replaces, job->op_capacity * sizeof *job->replaces);
}

/*
 * Keys and values are collected in buffers that move as they grow.  So until the slice is
 * written, operations hold offsets (in `data`) instead of pointers.
 */
static struct t4_op *
slice_add(struct mvcc_job *job, uint32_t kind, uint64_t replaces)
{
    slice_reserve(job);
    job->replaces[job->n_ops] = replaces;
    job->op[job->n_ops] = (struct t4_op){
        .kind = kind,
        .key = {(const uint8_t *)job->keys.len, 0},
        .value = {(const uint8_t *)job->values.len, 0},
    };
    return &job->op[job->n_ops++];
}

static void
slice_put(struct mvcc_job *job, struct t4_slice ikey, const struct version *v)
{
    /* In the other spaces, replace_in_engine() has deleted every version. */
    bool may_exist = ikey.data[0] == SPACE_KEYS && v->stamp <= job->repeats_through;
    struct t4_op *op =
        slice_add(job, T4_OP_PUT, may_exist ? REPLACES_UNKNOWN : REPLACES_NOTHING);
    size_t at = job->keys.len;

    record_key_encode(&job->keys, ikey, v->stamp);
    op->key.len = job->keys.len - at;
    at = job->values.len;
    record_value_encode(
        &job->values, slice_of(job->keys.data + (uintptr_t)op->key.data, op->key.len), v);
    op->value.len = job->values.len - at;
}

void
mvcc_slice_put(struct mvcc_job *job, struct t4_slice key, struct t4_slice value)
{
    struct t4_op *op = slice_add(job, T4_OP_PUT, REPLACES_UNKNOWN);

    buffer_append_slice(&job->keys, key);
    op->key.len = key.len;
    buffer_append_slice(&job->values, value);
    op->value.len = value.len;
}

void
mvcc_slice_delete_known(struct mvcc_job *job, struct t4_slice key, uint64_t digest)
{
    struct t4_op *op = slice_add(job, T4_OP_DELETE, digest);

    buffer_append_slice(&job->keys, key);
    op->key.len = key.len;
}

void
mvcc_slice_delete(struct mvcc_job *job, struct t4_slice key)
{
    mvcc_slice_delete_known(job, key, REPLACES_UNKNOWN);
}

bool
mvcc_slice_full(const struct mvcc *m)
{
    return m->job.n_ops >= m->options.flush_slice ||
           m->job.keys.len + m->job.values.len >= SLICE_BYTES;
}

t4_status
mvcc_slice_write_unsynced(struct mvcc *m, uint64_t flushed, struct error *error)
{
    struct mvcc_job *job = &m->job;
    t4_status status;

    for (size_t i = 0; i < job->n_ops; i++) {
        job->op[i].key.data = job->keys.data + (uintptr_t)job->op[i].key.data;
        job->op[i].value.data = job->values.data + (uintptr_t)job->op[i].value.data;
    }
    slice_reserve(job);
    status = hashing_write(m, flushed, error);
    mvcc_slice_clear(job);
    return status;
}

t4_status
mvcc_slice_write(struct mvcc *m, uint64_t flushed, struct error *error)
{
    struct env *env = m->options.env;
    uint64_t begin = env->boot_ns(env->state), took;
    t4_status status = mvcc_slice_write_unsynced(m, flushed, error);

    if (status == T4_OK)
        status = engine_sync(m->options.engine, error);
    if (m->options.metrics == NULL)
        return status;
    took = env->boot_ns(env->state) - begin;
    metric_observe(m->options.metrics, METRIC_ENGINE_COMMIT, took);
    if (took > SLOW_NS)
        metric_add(m->options.metrics, METRIC_SLOW_APPLY, 1);
    return status;
}

/* --- flush -------------------------------------------------------------------------- */

/*
 * Deletes the engine's records of a key in space 's' or 'l' that is about to be replaced.
 */
static t4_status
replace_in_engine(struct mvcc *m, struct t4_snap *snap, struct t4_slice ikey)
{
    struct buffer from = {0};
    struct t4_iter *it;
    struct t4_slice key, value, prefix;
    t4_status status = engine_iter(m->options.engine, snap, &it);

    if (status != T4_OK)
        return status;
    record_key_encode(&from, ikey, STAMP_NEWEST);
    prefix = slice_of(from.data, from.len - 8);
    status = engine_seek(m->options.engine, it, buffer_slice(&from), &key, &value);
    while (status == T4_OK && key.len == from.len && slice_has_prefix(key, prefix)) {
        mvcc_slice_delete_known(&m->job, key, digest_record(key, value));
        status = engine_next(m->options.engine, it, &key, &value);
    }
    engine_iter_end(m->options.engine, it);
    buffer_free(&from);
    return status == T4_E_NOTFOUND ? T4_OK : mvcc_note_damage(m, status);
}

/* How much of a compaction up to `revision` may be carried out now. */
static int64_t
removable(struct mvcc *m, int64_t revision)
{
    int64_t held = atomic_load(&m->held_revision);

    return held > 0 && held < revision ? held : revision;
}

/* Adds everything that the engine needs of one key in the memtable. */
static t4_status
flush_key(struct mvcc *m, struct t4_snap *snap, const struct memtable_key *k)
{
    struct t4_slice ikey = memtable_key_slice(k);
    const struct memtable_version *v = memtable_version_at(k, STAMP_NEWEST);
    int64_t compacted = removable(m, mvcc_compacted(m));
    uint64_t last = 0;

    if (ikey.data[0] != SPACE_KEYS) {
        t4_status status = replace_in_engine(m, snap, ikey);

        /*
         * A tombstone must hide older versions that are yet to come from the checkpoint.
         */
        if (status == T4_OK &&
            (!(v->v.flags & VERSION_TOMBSTONE) || !engine_holds(m, ikey)))
            slice_put(&m->job, ikey, &v->v);
        return status;
    }
    for (bool first = true; v != NULL; v = v->older, first = false) {
        prefetch(v->older, VERSION_BYTES);
        if (!first && v->v.stamp == last)
            continue; /* the same transaction replaced this one */
        last = v->v.stamp;
        slice_put(&m->job, ikey, &v->v);
        if ((int64_t)v->v.stamp <= compacted)
            break; /* older versions were superseded at or below the compacted revision */
    }
    return T4_OK;
}

static t4_status
flush_done(struct mvcc *m)
{
    struct memtable *t = m->job.flushing;

    written_add(&m->written, t, atomic_load(&m->flushed_revision),
                m->options.memtable_bytes / 2);
    atomic_store_explicit(&m->flushed_revision, t->last_revision, memory_order_release);
    atomic_store_explicit(&m->flushed, t->last_index, memory_order_release);
    mvcc_view_flushed(m, t);
    previous_clear(&m->previous); /* or those of unwatched keys would use up the room */
    atomic_store(&m->headway, 0);
    atomic_fetch_add(&m->bytes_flushed, memtable_bytes(t));
    atomic_fetch_sub(&m->frozen_count, 1);
    memtable_unref(t);
    m->job.flushing = NULL;
    m->job.compaction_next = m->job.counts_next = true;
    if (m->options.metrics != NULL) {
        metric_add(m->options.metrics, METRIC_FLUSHES, 1);
        metric_observe(m->options.metrics, METRIC_FLUSH_SECONDS,
                       m->options.env->boot_ns(m->options.env->state) -
                           m->job.flush_began_ns);
    }
    return T4_OK;
}

/*
 * Returns the revision to compact to in *wanted.  It is read only once, because it may
 * grow beyond the flushed revision at any time.  If a flush finds no space, compact as
 * far as possible.
 */
static bool
compaction_is_due(struct mvcc *m, int64_t *wanted)
{
    int64_t flushed = atomic_load(&m->flushed_revision);

    *wanted = removable(m, atomic_load(&m->compact_wanted));
    if (atomic_load(&m->incomplete)) /* a checkpoint's older versions may still arrive */
        return false;
    if (m->job.flush_stuck && *wanted > flushed)
        *wanted = flushed;
    return *wanted > atomic_load(&m->compact_done) && *wanted <= flushed;
}

static t4_status
flush_slice(struct mvcc *m, struct error *error)
{
    struct mvcc_job *job = &m->job;
    struct memtable *t = job->flushing;
    const struct memtable_key *k = job->next;
    struct t4_snap *snap;
    uint64_t flushed = mvcc_flushed_index(m);
    uint64_t keys_done = job->keys_done, quarter = m->options.memtable_bytes / 4;
    size_t records;
    int64_t wanted;
    t4_status status = mvcc_note_damage(m, engine_snap(m->options.engine, &snap));

    CHECK(t->last_index > flushed &&
          t->last_index <= atomic_load(&m->committed)); /* (3), I1 */
    mvcc_slice_clear(job);
    while (status == T4_OK && k != NULL && !mvcc_slice_full(m)) {
        if (memtable_key_next(k) != NULL)
            memtable_key_prefetch(memtable_key_next(k));
        status = flush_key(m, snap, k);
        k = memtable_key_next(k);
        keys_done++;
    }
    if (snap != NULL)
        engine_snap_end(m->options.engine, snap);
    if (status == T4_OK && k == NULL)
        status = counts_flush(m, t);
    if (status != T4_OK)
        return error_set(error, status,
                         "cannot read the storage engine during a flush: %s",
                         status_text(status));
    /*
     * The state goes with the last slice: until then, a start must replay the whole
     * memtable.
     */
    if (k == NULL) {
        struct buffer state = {0};

        mvcc_state_encode(&state, m, t->last_index, t->last_revision, t->time_ms);
        mvcc_slice_put(job, mvcc_state_key(), buffer_slice(&state));
        buffer_free(&state);
        flushed = t->last_index;
    }
    records = job->n_ops;
    status = mvcc_slice_write(m, flushed, error);
    job->flush_stuck = status == T4_E_NOSPACE;
    if (job->flush_stuck && compaction_is_due(m, &wanted)) {
        /*
         * Compaction may make room.  So abandon the flush, as a crash would, and repeat
         * it later.
         */
        memtable_unref(t);
        job->flushing = NULL;
        job->compaction_next = true;
    }
    if (status != T4_OK) {
        job->repeats_through = STAMP_NEWEST; /* perhaps only the sync has failed */
        return status; /* job->next is still the first key of this slice */
    }
    job->next = k;
    job->flush_records += records;
    if (k == NULL)
        return flush_done(m);
    job->keys_done = keys_done;
    atomic_store(&m->headway, quarter + 3 * quarter * keys_done / t->keys);
    return T4_OK;
}

/* --- choosing what to do ------------------------------------------------------------ */

void
mvcc_compact(struct mvcc *m, int64_t revision)
{
    if (revision > atomic_load(&m->compact_wanted))
        atomic_store(&m->compact_wanted, revision);
}

void
mvcc_hold_history(struct mvcc *m, int64_t revision)
{
    atomic_store(&m->held_revision, revision);
}

int64_t
mvcc_compacted_physically(struct mvcc *m)
{
    return atomic_load(&m->compact_done);
}

bool
mvcc_compaction_needs_flush(struct mvcc *m)
{
    return atomic_load(&m->compact_wanted) > atomic_load(&m->flushed_revision);
}

static bool
flush_is_due(struct mvcc *m)
{
    /* Read this first: mvcc_roll_back() may remove a memtable that is not committed. */
    uint64_t committed = atomic_load(&m->committed);
    struct memtable *t = mvcc_oldest_frozen(m);
    bool due = t != NULL && t->last_index <= committed;

    if (t != NULL)
        memtable_unref(t);
    return due;
}

bool
mvcc_has_work(struct mvcc *m)
{
    int64_t wanted;

    return flush_is_due(m) || m->job.compacting || install_is_due(m) ||
           compaction_is_due(m, &wanted) || counts_are_due(m) || m->job.tidy_from.len > 0;
}

/*
 * A compaction must examine more records than the flushes add, or it falls ever further
 * behind.  It also passes versions above its target, so it gets turns for twice as many.
 * A turn may take several slices.  All of them count for up to a quarter of the headway.
 */
static t4_status
compaction_turn(struct mvcc *m, struct error *error)
{
    struct mvcc_job *job = &m->job;
    uint64_t quarter = m->options.memtable_bytes / 4;
    uint64_t turns = 1 + 2 * job->flush_records / COMPACT_TURN;
    uint64_t headway = atomic_load(&m->headway) + quarter / 8 / turns;
    t4_status status = compact_slice(m, error);
    bool goes_on = status == T4_OK && job->compacting;

    atomic_store(&m->headway, headway < quarter ? headway : quarter);
    if (!goes_on || job->turn_records >= COMPACT_TURN) {
        job->turn_records = 0;
        goes_on = ++job->turns < turns && goes_on;
    }
    /* While a flush finds no space, finish the whole compaction first. */
    job->compaction_next = goes_on || (job->flush_stuck && status == T4_OK);
    return status;
}

uint64_t
mvcc_headway(struct mvcc *m)
{
    return atomic_load(&m->headway);
}

t4_status
mvcc_work(struct mvcc *m, uint64_t *pause_ns, struct error *error)
{
    struct mvcc_job *job = &m->job;
    int64_t wanted = 0;
    bool compact;

    ONE_THREAD(&m->engine_thread);
    *pause_ns = m->options.flush_pause_ns;
    /* The counts get one slice after each flush, and more while no flush waits. */
    if (job->flushing == NULL && counts_are_due(m) &&
        (job->counts_next || !flush_is_due(m))) {
        t4_status status = counts_work(m, error);

        job->counts_next = false;
        if (status != T4_E_NOTFOUND) {
            *pause_ns = 0; /* it has not synced */
            return status;
        }
    }
    compact = job->compacting || compaction_is_due(m, &wanted);
    /*
     * A running flush continues before anything else.  Compaction waits for its end, and
     * gets its turns after each flush, so that steady writes do not starve it.
     */
    if (job->flushing == NULL && !(compact && job->compaction_next) && flush_is_due(m)) {
        const struct engine_hash *hash = &m->hashing.hash;
        t4_status status = hashing_load(m, error);

        if (status != T4_OK)
            return status;
        job->repeats_through = hash->is_known ? hash->newest : STAMP_NEWEST;
        job->flushing = mvcc_oldest_frozen(m);
        atomic_store(&m->flush_reach, job->flushing->last_index);
        job->next = memtable_seek(job->flushing, slice_of("", 0));
        job->keys_done = job->flush_records = 0;
        job->turns = 0;
        job->flush_began_ns = m->options.env->boot_ns(m->options.env->state);
    }
    if (job->flushing != NULL)
        return flush_slice(m, error);
    if (install_is_due(m))
        return install_slice(m, pause_ns, error);
    job->compaction_next = false;
    if (!compact && job->tidy_from.len > 0)
        return install_tidy(m, error);
    if (!compact) { /* an idle database should not keep a slice's megabyte */
        buffer_free(&job->keys);
        buffer_free(&job->values);
        job->n_ops = 0;
        return T4_E_NOTFOUND;
    }
    if (!job->compacting)
        compact_begin(m, wanted);
    return compaction_turn(m, error);
}

bool
mvcc_flush_is_stuck(const struct mvcc *m)
{
    return m->job.flush_stuck;
}

bool
mvcc_is_flushing(const struct mvcc *m)
{
    return m->job.flushing != NULL;
}

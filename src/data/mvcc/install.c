/*
 * install.c - fills an engine from a checkpoint: seeds it, then installs pieces in
 * slices.
 *
 * The engine thread writes pieces between its flushes, never between two slices of one
 * flush.  So the engine's flushed index is the same before and after.  Records are
 * written unchanged: they are versions of the log at or below the checkpoint, and writing
 * one twice does no harm.  In 's' and 'l', where only the newest version of a key counts,
 * a newer version in the engine hides them.  For that reason, a flush leaves tombstones
 * there.  Nothing else would remove them and what they hide, so a last pass does.
 *
 * Only the last slice of a piece is synced.  If a crash loses earlier slices, there is no
 * mark for them either, because engines keep writes in order (t4_plugin.h).  While
 * clients write, every slice is synced, and is small: one sync of a whole piece would
 * delay the log's syncs.
 *
 * Mark: engine key 0x01 "hydration" (below every space); the caller defines its value.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/mvcc_int.h"
#include "format/entry.h"

#define GENTLE_BYTES (512u * 1024)

void
install_init(struct mvcc *m)
{
    mutex_init(&m->pieces_lock);
    for (int i = 0; i < 2; i++)
        m->pieces[i].tail = &m->pieces[i].first;
}

void
install_free(struct mvcc *m)
{
    mutex_destroy(&m->pieces_lock);
    buffer_free(&m->job.tidy_from);
}

/* --- pieces ------------------------------------------------------------------------- */

void
mvcc_piece_add(struct mvcc_piece *p, struct t4_slice key, struct t4_slice value)
{
    buffer_append_u32(&p->records, (uint32_t)key.len);
    buffer_append_u32(&p->records, (uint32_t)value.len);
    buffer_append_slice(&p->records, key);
    buffer_append_slice(&p->records, value);
}

/*
 * Returns the record at *position, and moves *position after it.  False: there are no
 * more.
 */
static bool
next_record(const struct mvcc_piece *p, size_t *position, struct t4_slice *key,
            struct t4_slice *value)
{
    const uint8_t *at = p->records.data + *position;

    if (*position == p->records.len)
        return false;
    *key = slice_of(at + 8, get_u32le(at));
    *value = slice_of(at + 8 + key->len, get_u32le(at + 4));
    *position += 8 + key->len + value->len;
    return true;
}

/* --- seeding ------------------------------------------------------------------------ */

t4_status
mvcc_seed(struct mvcc *m, const struct mvcc_state *state,
          const struct mvcc_piece *records, struct t4_slice mark, struct error *error)
{
    struct mvcc_job *job = &m->job;
    struct buffer encoded = {0};
    struct t4_slice key, value;
    size_t position = 0;
    t4_status status = T4_OK;

    mvcc_slice_clear(job);
    while (status == T4_OK && next_record(records, &position, &key, &value)) {
        mvcc_slice_put(job, key, value);
        if (mvcc_slice_full(m))
            status = mvcc_slice_write(m, 0, error);
    }
    /*
     * State and mark come last: until then, a crash leaves an engine that says it is
     * empty.
     */
    mvcc_state_encode(&encoded, m, state->flushed, state->revision, state->time_ms);
    if (status == T4_OK) {
        mvcc_slice_put(job, mvcc_state_key(), buffer_slice(&encoded));
        mvcc_slice_put(job, MARK_KEY, mark);
        status = mvcc_slice_write(m, state->flushed, error);
    }
    buffer_free(&encoded);
    if (status != T4_OK)
        return status;
    written_reset(&m->written, state->revision);
    atomic_store(&m->flushed, state->flushed);
    atomic_store(&m->flushed_revision, state->revision);
    counts_restart(&m->counts);
    return T4_OK;
}

t4_status
mvcc_reader_mark(struct mvcc_reader *r, struct buffer *out, struct error *error)
{
    struct t4_slice value;
    t4_status status = engine_get(r->mvcc->options.engine, r->snap, MARK_KEY, &value);

    if (status == T4_OK)
        buffer_append_slice(out, value);
    else if (status != T4_E_NOTFOUND)
        error_set(error, status, "cannot read the storage engine: %s",
                  status_text(status));
    return status;
}

t4_status
mvcc_read_mark(struct mvcc *m, struct buffer *out, struct error *error)
{
    struct mvcc_reader r;
    t4_status status = mvcc_read_begin(m, &r);

    if (status != T4_OK)
        return error_set(error, status, "cannot read the storage engine: %s",
                         status_text(status));
    status = mvcc_reader_mark(&r, out, error);
    mvcc_read_end(&r);
    return status;
}

void
mvcc_hydrate(struct mvcc *m, bool (*holds)(void *arg, struct t4_slice ikey), void *arg)
{
    m->holds = holds;
    m->holds_arg = arg;
    atomic_store(&m->incomplete, true);
}

void
mvcc_hydrated(struct mvcc *m)
{
    atomic_store(&m->incomplete, false);
    counts_restart(&m->counts);
    buffer_clear(&m->job.tidy_from);
    buffer_append_u8(&m->job.tidy_from, SPACE_ATTACHMENTS);
}

bool
mvcc_is_complete(struct mvcc *m)
{
    return !atomic_load_explicit(&m->incomplete, memory_order_acquire);
}

/* --- installing --------------------------------------------------------------------- */

static struct pieces *
list_of(struct mvcc *m, const struct mvcc_piece *p)
{
    return &m->pieces[p->hurried ? 0 : 1];
}

void
mvcc_install(struct mvcc *m, struct mvcc_piece *p)
{
    struct pieces *list = list_of(m, p);

    p->position = 0;
    p->next = NULL;
    mutex_lock(&m->pieces_lock);
    *list->tail = p;
    list->tail = &p->next;
    mutex_unlock(&m->pieces_lock);
}

struct mvcc_piece *
mvcc_take_pieces(struct mvcc *m)
{
    struct mvcc_piece *all;

    mutex_lock(&m->pieces_lock);
    *m->pieces[0].tail = m->pieces[1].first;
    all = m->pieces[0].first;
    for (int i = 0; i < 2; i++)
        m->pieces[i] = (struct pieces){NULL, &m->pieces[i].first};
    mutex_unlock(&m->pieces_lock);
    return all;
}

/*
 * An urgent piece may go between two slices of another; each piece records its own
 * progress.
 */
static struct mvcc_piece *
first_piece(struct mvcc *m)
{
    struct mvcc_piece *p;

    mutex_lock(&m->pieces_lock);
    p = m->pieces[0].first != NULL ? m->pieces[0].first : m->pieces[1].first;
    mutex_unlock(&m->pieces_lock);
    return p;
}

bool
install_is_due(struct mvcc *m)
{
    return first_piece(m) != NULL;
}

void
mvcc_install_gently(struct mvcc *m, bool gently)
{
    atomic_store_explicit(&m->gently, gently, memory_order_relaxed);
}

/* Collects the next slice of a piece, and returns where it ends. */
static size_t
collect(struct mvcc *m, struct mvcc_piece *p, bool gently)
{
    struct t4_slice key, value;
    size_t end = p->position;

    mvcc_slice_clear(&m->job);
    while (!mvcc_slice_full(m) && !(gently && end - p->position >= GENTLE_BYTES) &&
           next_record(p, &end, &key, &value))
        mvcc_slice_put(&m->job, key, value);
    return end;
}

static void
piece_done(struct mvcc *m, struct mvcc_piece *p)
{
    struct pieces *list = list_of(m, p);

    mutex_lock(&m->pieces_lock);
    list->first = p->next;
    if (list->first == NULL)
        list->tail = &list->first;
    mutex_unlock(&m->pieces_lock);
    p->done(p);
}

t4_status
install_slice(struct mvcc *m, uint64_t *pause_ns, struct error *error)
{
    struct mvcc_piece *p = first_piece(m);
    struct buffer mark = {0};
    bool gently = atomic_load_explicit(&m->gently, memory_order_relaxed);
    size_t end = collect(m, p, gently);
    bool last = end == p->records.len;
    t4_status status = T4_OK;

    if (!gently)
        *pause_ns /= 5;
    /* The mark goes into the last slice, so it is never there without the piece. */
    if (last)
        switch (p->mark(p, &mark)) {
        case MVCC_MARK_PUT: mvcc_slice_put(&m->job, MARK_KEY, buffer_slice(&mark)); break;
        case MVCC_MARK_DELETE: mvcc_slice_delete(&m->job, MARK_KEY); break;
        default: break;
        }
    buffer_free(&mark);
    if (m->job.n_ops > 0)
        status = last || gently
                     ? mvcc_slice_write(m, mvcc_flushed_index(m), error)
                     : mvcc_slice_write_unsynced(m, mvcc_flushed_index(m), error);
    if (status != T4_OK)
        return status; /* NOSPACE: the same slice is repeated later */
    p->position = end;
    if (last)
        piece_done(m, p);
    return T4_OK;
}

/* --- the last pass ------------------------------------------------------------------ */

static bool
is_same_key(struct t4_slice a, struct t4_slice b)
{
    return a.len == b.len && a.len > 8 && memcmp(a.data, b.data, a.len - 8) == 0;
}

/* Collects the deletes, up to the key that it leaves in *next.  NOTFOUND: there is none. */
static t4_status
collect_hidden(struct mvcc *m, struct t4_iter *it, struct buffer *next)
{
    struct t4_slice key, value;
    t4_status status =
        engine_seek(m->options.engine, it, buffer_slice(&m->job.tidy_from), &key, &value);

    for (size_t seen = 0; status == T4_OK; seen++) {
        uint64_t digest = digest_record(key, value);
        struct version newest;

        buffer_assign(next, key);
        if (seen == m->options.flush_slice || mvcc_slice_full(m))
            break;
        if ((status = mvcc_record_decode(m, key, value, &newest)) != T4_OK)
            break;
        while ((status = engine_next(m->options.engine, it, &key, &value)) == T4_OK &&
               is_same_key(key, buffer_slice(next)))
            mvcc_slice_delete_known(&m->job, key, digest_record(key, value));
        /* It goes last, so that a crash cannot uncover the others. */
        if (newest.flags & VERSION_TOMBSTONE)
            mvcc_slice_delete_known(&m->job, buffer_slice(next), digest);
    }
    return status;
}

t4_status
install_tidy(struct mvcc *m, struct error *error)
{
    struct buffer next = {};
    struct t4_snap *snap = nullptr;
    struct t4_iter *it;
    t4_status found = engine_snap(m->options.engine, &snap), status = T4_OK;

    mvcc_slice_clear(&m->job);
    if (found == T4_OK && (found = engine_iter(m->options.engine, snap, &it)) == T4_OK) {
        found = collect_hidden(m, it, &next);
        engine_iter_end(m->options.engine, it);
    }
    if (snap != nullptr)
        engine_snap_end(m->options.engine, snap);
    /* Only space is at stake, so the pass simply ends where it cannot read. */
    if (found != T4_OK && found != T4_E_NOTFOUND)
        mvcc_note_damage(m, found);
    else if (m->job.n_ops > 0)
        status = mvcc_slice_write(m, mvcc_flushed_index(m), error);
    if (status == T4_OK) {
        buffer_clear(&m->job.tidy_from);
        if (found == T4_OK)
            buffer_append_slice(&m->job.tidy_from, buffer_slice(&next));
    }
    buffer_free(&next);
    return status;
}

/*
 * compact.c - removes the versions that a compaction allows, one slice at a time.
 *
 * Only a key that was written since the last compaction can have such versions.  So we seek
 * from one of those to the next if written.h knows them all, and walk the whole engine otherwise.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/env/pages.h"
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"
#include "format/entry.h"

#define QUEUE_MAX 128u

/* One key's versions that a compaction will delete, newest first. */
struct doomed {
    struct doomed_version {
        uint64_t stamp, digest;
    } * version;
    size_t n, capacity;
    bool
        has_tombstone; /* the first one: no version at or below the target will be left */
};

static void
doomed_add(struct doomed *d, uint64_t stamp, struct t4_slice key, struct t4_slice value)
{
    array_make_room(d->version, d->n, d->capacity);
    /* A large value may still be on its way from the disk. */
    d->version[d->n++] = (struct doomed_version){
        stamp, value.len < LARGE_VALUE ? digest_record(key, value) : REPLACES_UNKNOWN};
}

struct compact_scan {
    struct engine *engine;
    struct t4_snap *snap;
    struct t4_iter *it;
    struct buffer ikey, scratch;
    struct buffer skipped_key; /* of the previous record, if that was not verified */
    struct t4_slice skipped_value;
    struct buffer queued_keys; /* of the records that verify_queued() will check */
    struct t4_slice queued_value[QUEUE_MAX];
    size_t n_queued;
    struct doomed doomed;
    bool kept; /* the version that is valid at the target was found, and stays */
};

static t4_status
damaged(struct error *error)
{
    error_set(error, T4_E_CORRUPT,
              "a record of the storage engine is damaged (found by compaction)");
    return error_hint(error, "stop the server and delete the engine's folder: the next "
                             "start restores it from the log");
}

/* Call it before any delete is written, and before the snapshot ends. */
static t4_status
verify_queued(struct mvcc *m, struct compact_scan *s)
{
    struct byte_reader keys = reader_of(buffer_slice(&s->queued_keys));
    struct version v;
    t4_status status = T4_OK;

    for (size_t i = 0; i < s->n_queued && status == T4_OK; i++)
        status = mvcc_record_decode(m, reader_counted(&keys), s->queued_value[i], &v);
    buffer_clear(&s->queued_keys);
    s->n_queued = 0;
    return status;
}

/*
 * A large value may be on the disk only.  It is not a tombstone, so the scan can go on without
 * it, and the disk reads many of them in parallel.  *v then stays as it is.
 */
static t4_status
verify(struct mvcc *m, struct compact_scan *s, struct t4_slice key, struct t4_slice value,
       struct version *v)
{
    if (value.len < LARGE_VALUE)
        return mvcc_record_decode(m, key, value, v);
    pages_request(value.data, value.len);
    buffer_append_counted(&s->queued_keys, key);
    s->queued_value[s->n_queued++] = value;
    return s->n_queued == QUEUE_MAX ? verify_queued(m, s) : T4_OK;
}

/*
 * An engine that copies on write needs room even for deletes.  So after a lack of space,
 * the next try writes fewer at a time, and each success doubles their number again.
 */
static t4_status
write_deletes(struct mvcc *m, struct compact_scan *s, struct error *error)
{
    struct mvcc_job *job = &m->job;
    size_t n = job->n_ops;
    t4_status status;

    if (verify_queued(m, s) != T4_OK)
        return damaged(error);
    status = mvcc_slice_write(m, mvcc_flushed_index(m), error);
    job->slice_deletes += n;
    if (status == T4_E_NOSPACE)
        job->deletes_max = n / 8 + 1;
    else if (job->deletes_max < m->options.flush_slice)
        job->deletes_max *= 2;
    return status;
}

/* Would this many more deletes complete a write? */
static bool
deletes_are_due(const struct mvcc *m, size_t more)
{
    size_t n = m->job.n_ops + more;

    return mvcc_slice_full(m) || n >= m->options.flush_slice ||
           (m->job.deletes_max > 0 && n >= m->job.deletes_max);
}

/*
 * Deletes the oldest version first and the tombstone last.  So wherever this is cut off,
 * no reader and no crash brings an older version back.
 */
static t4_status
doomed_delete(struct mvcc *m, struct compact_scan *s, struct error *error)
{
    struct doomed *d = &s->doomed;
    struct buffer key = {0};
    t4_status status = T4_OK;

    if (m->options.metrics != NULL)
        metric_add(m->options.metrics, METRIC_COMPACTED_VERSIONS, (int64_t)d->n);
    while (status == T4_OK && d->n > 0) {
        buffer_clear(&key);
        record_key_encode(&key, buffer_slice(&s->ikey), d->version[--d->n].stamp);
        mvcc_slice_delete_known(&m->job, buffer_slice(&key), d->version[d->n].digest);
        if (deletes_are_due(m, 0) && d->n > m->job.n_ops / 8) /* a few more may join */
            status = write_deletes(m, s, error);
    }
    d->has_tombstone = false;
    buffer_free(&key);
    return status;
}

/*
 * Verifies a record, unless no delete depends on it and it is large or newer than the
 * target.  A delete depends on the record itself, and on the one that supersedes it.  That of
 * a tombstone also depends on the record that says where the key ends.
 */
static t4_status
verify_if_needed(struct mvcc *m, struct compact_scan *s, struct t4_slice key,
                 struct t4_slice value, bool superseded, bool is_newer, struct version *v)
{
    if (superseded && s->skipped_key.len > 0 &&
        verify(m, s, buffer_slice(&s->skipped_key), s->skipped_value, v) != T4_OK)
        return T4_E_CORRUPT;
    buffer_clear(&s->skipped_key);
    if (superseded || s->doomed.has_tombstone || (value.len <= SMALL_VALUE && !is_newer))
        return verify(m, s, key, value, v);
    buffer_append_slice(&s->skipped_key, key);
    s->skipped_value = value;
    return T4_OK;
}

/*
 * Examines one record, and notes it if it may go.  Within a key, records come newest
 * first.  A tombstone of the target revision itself stays (as in etcd), because a watch
 * may start there.
 */
static t4_status
scan_record(struct mvcc *m, struct compact_scan *s, struct t4_slice key,
            struct t4_slice value, struct error *error)
{
    struct t4_slice ikey;
    uint64_t stamp;
    struct version v = {0};
    bool valid = record_key_decode(key, &s->scratch, &ikey, &stamp);
    bool same_key = valid && slice_equal(ikey, buffer_slice(&s->ikey));
    bool is_newer = valid && stamp > (uint64_t)m->job.compact_to;

    if (!valid)
        mvcc_record_decode(m, key, value, &v); /* reports the damage */
    if (!valid ||
        verify_if_needed(m, s, key, value, same_key && s->kept, is_newer, &v) != T4_OK)
        return damaged(error);
    /*
     * A new key begins, so all versions of the last one are known: delete in its safe
     * order.
     */
    if (!same_key) {
        t4_status status = doomed_delete(m, s, error);

        if (status != T4_OK)
            return status;
        buffer_assign(&s->ikey, ikey);
        s->kept = false;
    }
    if (is_newer)
        return T4_OK;
    if (!s->kept && v.flags & VERSION_TOMBSTONE && stamp < (uint64_t)m->job.compact_to)
        s->doomed.has_tombstone = true;
    if (s->kept || s->doomed.has_tombstone)
        doomed_add(&s->doomed, stamp, key, value);
    s->kept = true;
    return T4_OK;
}

/* True if the record is the first one of another key, which is then in *ikey. */
static bool
begins_key(struct compact_scan *s, struct t4_slice key, struct t4_slice *ikey)
{
    uint64_t stamp;

    return record_key_decode(key, &s->scratch, ikey, &stamp) &&
           !slice_equal(*ikey, buffer_slice(&s->ikey));
}

/* Moves from the first record of `ikey` to the next key that was written, unless it is one. */
static t4_status
skip_unwritten(struct mvcc *m, struct compact_scan *s, struct t4_slice ikey,
               struct t4_slice *key, struct t4_slice *value)
{
    struct t4_slice next;
    t4_status status;

    if (!written_seek(&m->written, ikey, &next))
        return T4_E_NOTFOUND;
    if (slice_equal(next, ikey))
        return T4_OK;
    buffer_clear(&s->scratch);
    record_key_encode(&s->scratch, next, STAMP_NEWEST);
    status = engine_seek(s->engine, s->it, buffer_slice(&s->scratch), key, value);
    return status == T4_OK && key->data[0] != SPACE_KEYS ? T4_E_NOTFOUND : status;
}

/* Scans from the job's position.  *end: it has reached the end of space 'k'. */
static t4_status
scan_step(struct mvcc *m, struct compact_scan *s, bool *end, struct error *error)
{
    struct mvcc_job *job = &m->job;
    struct t4_slice key, value, ikey;
    struct version v;
    t4_status status = engine_snap(s->engine, &s->snap);

    if (status == T4_OK)
        status = engine_iter(s->engine, s->snap, &s->it);
    if (status == T4_OK)
        status =
            engine_seek(s->engine, s->it, buffer_slice(&job->position), &key, &value);
    *end = false;
    for (; status == T4_OK; job->turn_records++) {
        if (key.data[0] != SPACE_KEYS) {
            status = T4_E_NOTFOUND;
            break;
        }
        /* Stop only between two keys, so that the next step starts with a whole one. */
        if ((job->turn_records >= COMPACT_TURN || deletes_are_due(m, s->doomed.n)) &&
            s->ikey.len > 0 && begins_key(s, key, &ikey) && record_verify(key, value)) {
            buffer_assign(&job->position, key);
            return T4_OK;
        }
        if (job->only_written && begins_key(s, key, &ikey)) {
            if (s->doomed.has_tombstone && mvcc_record_decode(m, key, value, &v) != T4_OK)
                return damaged(error);
            status = skip_unwritten(m, s, ikey, &key, &value);
            if (status != T4_OK)
                break;
        }
        status = scan_record(m, s, key, value, error);
        if (status != T4_OK)
            return status;
        status = engine_next(s->engine, s->it, &key, &value);
    }
    *end = status == T4_E_NOTFOUND;
    if (*end)
        return T4_OK;
    return error_set(error, mvcc_note_damage(m, status),
                     "cannot read the storage engine during a compaction: %s",
                     status_text(status));
}

/* Scans until there are enough deletes for a write, and writes them. */
static t4_status
compact_step(struct mvcc *m, bool *end, struct error *error)
{
    struct compact_scan s = {.engine = m->options.engine};
    struct buffer from = {0};
    t4_status status;

    buffer_append_slice(&from, buffer_slice(&m->job.position));
    mvcc_slice_clear(&m->job);
    status = scan_step(m, &s, end, error);
    if (status == T4_OK && verify_queued(m, &s) != T4_OK)
        status = damaged(error);
    if (s.it != NULL)
        engine_iter_end(s.engine, s.it);
    if (s.snap != NULL)
        engine_snap_end(s.engine, s.snap);
    /* Without the snapshot, the engine can reuse the space that these free. */
    if (status == T4_OK)
        status = doomed_delete(m, &s, error);
    if (status == T4_OK && m->job.n_ops > 0)
        status = write_deletes(m, &s, error);
    if (status != T4_OK) { /* no space or memory: repeat the whole step later */
        buffer_assign(&m->job.position, buffer_slice(&from));
        if (m->job.only_written)
            written_begin(&m->written, m->job.compact_to);
    }
    buffer_free(&from);
    buffer_free(&s.ikey);
    buffer_free(&s.scratch);
    buffer_free(&s.skipped_key);
    buffer_free(&s.queued_keys);
    mem_free(s.doomed.version);
    return status;
}

void
compact_begin(struct mvcc *m, int64_t revision)
{
    m->job.compacting = true;
    m->job.compact_to = revision;
    buffer_assign(&m->job.position, KEYS_BEGIN);
    m->job.only_written = m->written.unlisted < 0;
    if (m->job.only_written)
        written_begin(&m->written, revision);
}

t4_status
compact_slice(struct mvcc *m, struct error *error)
{
    struct mvcc_job *job = &m->job;
    t4_status status = T4_OK;
    bool end = false;

    CHECK(m->job.flushing == NULL && !atomic_load(&m->incomplete));
    job->slice_deletes = 0;
    while (status == T4_OK && !end && job->turn_records < COMPACT_TURN &&
           job->slice_deletes < m->options.flush_slice)
        status = compact_step(m, &end, error);
    if (status == T4_OK && end) {
        job->compacting = false;
        written_end(&m->written, job->compact_to);
        atomic_store(&m->compact_done, m->job.compact_to);
    }
    return status;
}

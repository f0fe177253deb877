/*
 * sweep.c - compares the engine's records with their hash (engine_hash.h).  See sweep.h.
 *
 * A walk from record to record does not use the keys in a tree's index pages.  So we also
 * get each record by its key.  A search is monotonic even in a damaged page: if it finds all
 * records, it also ends in the right place for every key between them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/sweep.h"

#include "base/env/pages.h"
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"

#define SLICE_RECORDS 1024u
#define SLICE_BYTES (2u << 20)
#define BATCH_RECORDS 128u /* whose values the disk reads in parallel */
#define PROBE_EVERY 32u    /* values; asking if one is in memory takes a system call */

struct scan {
    struct mvcc_reader *reader;
    struct engine_hash found; /* in `swept`, `newest` and `position` */
    const char *damage;
    struct buffer *copy; /* gets the checked records; or NULL */
    struct buffer keys;  /* of the batch */
    struct t4_slice value[BATCH_RECORDS];
    size_t n;
};

static t4_status
damaged(struct scan *s, const char *damage)
{
    s->damage = damage;
    return T4_E_CORRUPT;
}

static void
request_values(const struct scan *s)
{
    bool is_cold = false;

    for (size_t i = 0, n = 0; i < s->n && !is_cold; i++)
        if (s->value[i].len > SMALL_VALUE && n++ % PROBE_EVERY == 0)
            is_cold = pages_are_absent(s->value[i].data + s->value[i].len / 2);
    for (size_t i = 0; i < s->n && is_cold; i++)
        if (s->value[i].len > SMALL_VALUE)
            pages_request(s->value[i].data, s->value[i].len);
}

static t4_status
check_record(struct scan *s, struct t4_slice key, struct t4_slice value)
{
    struct t4_slice got;
    t4_status status;

    if (!mvcc_record_is_intact(key, value))
        return damaged(s, "a record fails its checksum");
    status = engine_get(s->reader->mvcc->options.engine, s->reader->snap, key, &got);
    if (status == T4_E_NOTFOUND ||
        (status == T4_OK && (got.data != value.data || got.len != value.len) &&
         !slice_equal(got, value)))
        return damaged(s, "its index does not lead to one of its records");
    if (!slice_equal(key, HASH_KEY))
        record_sums_add(&s->found.swept, key, digest_record(key, value), 1);
    if (s->copy != NULL && !slice_equal(key, HASH_KEY)) {
        buffer_append_counted(s->copy, key);
        buffer_append_counted(s->copy, value);
    }
    engine_hash_note_stamp(&s->found, key);
    return status;
}

static t4_status
check_batch(struct scan *s)
{
    struct byte_reader keys = reader_of(buffer_slice(&s->keys));
    t4_status status = T4_OK;

    request_values(s);
    for (size_t i = 0; i < s->n && status == T4_OK; i++)
        status = check_record(s, reader_counted(&keys), s->value[i]);
    buffer_clear(&s->keys);
    s->n = 0;
    return status;
}

/* Checks a slice from the position on.  After the last record, the position is empty. */
static t4_status
check_slice(struct scan *s)
{
    struct mvcc_reader *r = s->reader;
    struct engine *e = r->mvcc->options.engine;
    struct buffer *at = &s->found.position;
    struct t4_slice key = {0}, value = {0};
    t4_status status = r->iter != NULL ? T4_OK : engine_iter(e, r->snap, &r->iter);

    if (status == T4_OK)
        status = engine_seek(e, r->iter, at->len > 0 ? buffer_slice(at) : slice_of("", 0),
                             &key, &value);
    for (size_t n = 0, bytes = 0; status == T4_OK; n++) {
        int order = slice_compare(key, buffer_slice(at));

        if (key.len == 0 || order < 0 || (order == 0 && n > 0))
            return damaged(s, "its records are out of order");
        buffer_assign(at, key);
        if (n == SLICE_RECORDS || bytes >= SLICE_BYTES)
            return check_batch(s);
        bytes += key.len + value.len;
        buffer_append_counted(&s->keys, key);
        s->value[s->n++] = value;
        if (s->n == BATCH_RECORDS && (status = check_batch(s)) != T4_OK)
            return status;
        status = engine_next(e, r->iter, &key, &value);
    }
    buffer_free(at);
    return status == T4_E_NOTFOUND ? check_batch(s) : status;
}

static t4_status
scan_end(struct scan *s, t4_status status, struct error *error)
{
    buffer_free(&s->found.position);
    buffer_free(&s->keys);
    if (status == T4_OK)
        return T4_OK;
    if (status == T4_E_CORRUPT && s->damage == NULL)
        s->damage = "a record or a page is damaged";
    return error_set(error, status, "a check of the storage engine failed: %s",
                     s->damage != NULL ? s->damage : status_text(status));
}

/* --- the system records ------------------------------------------------------------- */

static t4_status
add_if_present(struct scan *s, struct t4_slice key)
{
    struct t4_slice value;
    t4_status status =
        engine_get(s->reader->mvcc->options.engine, s->reader->snap, key, &value);

    if (status == T4_OK)
        record_sums_add(&s->found.swept, key, digest_record(key, value), 1);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
mvcc_check_system(struct mvcc_reader *r, struct error *error)
{
    struct scan s = {.reader = r};
    struct engine_hash h;
    t4_status status = engine_hash_read(r, &h);

    buffer_free(&h.position);
    if (status == T4_OK)
        status = add_if_present(&s, mvcc_state_key());
    if (status == T4_OK)
        status = add_if_present(&s, MARK_KEY);
    /* No other space lies above the attachments, so whatever is there belongs to this one. */
    buffer_append_u8(&s.found.position, SPACE_ATTACHMENTS + 1);
    while (status == T4_OK && s.found.position.len > 0)
        status = check_slice(&s);
    if (status == T4_OK && h.is_known && s.found.swept.system != h.total.system)
        status = damaged(&s, "its system records are not those that were written to it");
    return scan_end(&s, status, error);
}

/* --- the sweep ---------------------------------------------------------------------- */

/* Without a hash, only the engine's own count can show that a page hides records. */
static t4_status
compare_count(struct scan *s)
{
    struct engine *e = s->reader->mvcc->options.engine;
    struct t4_engine_stats stats;
    struct t4_slice value;
    t4_status status = engine_get(e, s->reader->snap, HASH_KEY, &value);
    uint64_t records = s->found.swept.records + (status == T4_OK);

    if (status == T4_OK || status == T4_E_NOTFOUND)
        status = engine_stats(e, &stats);
    if (status == T4_OK && stats.records != records)
        return damaged(s, "it counts more or fewer records than it has");
    return status == T4_E_UNSUPPORTED ? T4_OK : status;
}

static t4_status
compare(struct scan *s, const struct engine_hash *h)
{
    if (!h->is_known)
        return compare_count(s);
    if (s->found.swept.records < h->total.records)
        return damaged(s, "it has lost records");
    if (s->found.swept.all != h->total.all)
        return damaged(s, "its records are not those that were written to it");
    return T4_OK;
}

/* After the last slice of one snapshot, or a slice that has failed. */
static t4_status
compare_snapshot(struct scan *s, t4_status status)
{
    struct engine_hash h = {0};

    if (status == T4_OK)
        status = engine_hash_read(s->reader, &h);
    buffer_free(&h.position);
    if (status == T4_OK && h.is_known) /* the engine's own count is not the snapshot's */
        status = compare(s, &h);
    return status;
}

static t4_status
finish_snapshot(struct scan *s, t4_status status, struct error *error)
{
    return scan_end(s, mvcc_note_damage(s->reader->mvcc, compare_snapshot(s, status)),
                    error);
}

t4_status
mvcc_check_at_start(struct mvcc_reader *r, struct error *error)
{
    struct scan s = {.reader = r};
    t4_status status;

    while ((status = check_slice(&s)) == T4_OK && s.found.position.len > 0)
        continue;
    return scan_end(&s, compare_snapshot(&s, status), error);
}

t4_status
mvcc_check_all(struct mvcc_reader *r, struct error *error)
{
    return mvcc_note_damage(r->mvcc, mvcc_check_at_start(r, error));
}

static void
advance(struct engine_hash *h, const struct engine_hash *found, struct sweep_slice *out)
{
    *out = (struct sweep_slice){.records = found->swept.records - h->swept.records,
                                .is_first = h->position.len == 0,
                                .is_last = found->position.len == 0};
    buffer_assign(&h->position, buffer_slice(&found->position));
    h->newest = found->newest;
    h->swept = found->swept;
    if (out->is_last)
        h->swept = (struct record_sums){0};
    if (out->is_last && !h->is_known) {
        h->total = found->swept;
        h->is_known = out->made_hash = true;
    }
}

t4_status
mvcc_sweep(struct mvcc *m, struct sweep_slice *out, struct error *error)
{
    struct engine_hash *h = &m->hashing.hash;
    struct mvcc_reader r;
    struct scan s = {.reader = &r};
    t4_status status;

    ONE_THREAD(&m->engine_thread);
    status = hashing_load(m, error);
    if (status != T4_OK)
        return status;
    s.found = (struct engine_hash){.newest = h->newest, .swept = h->swept};
    buffer_assign(&s.found.position, buffer_slice(&h->position));
    status = mvcc_read_begin(m, &r);
    if (status == T4_OK)
        status = check_slice(&s);
    if (status == T4_OK && s.found.position.len == 0)
        status = compare(&s, h);
    mvcc_read_end(&r);
    if (status == T4_OK)
        advance(h, &s.found, out);
    return scan_end(&s, status, error);
}

bool
mvcc_sweep_is_unsaved(const struct mvcc *m)
{
    return !slice_equal(buffer_slice(&m->hashing.hash.position),
                        buffer_slice(&m->hashing.stored_position));
}

t4_status
mvcc_sweep_save(struct mvcc *m, struct error *error)
{
    ONE_THREAD(&m->engine_thread);
    /* A flush whose write has failed may still have advanced the engine's index. */
    if (m->job.flushing != NULL || m->job.flush_stuck)
        return T4_OK;
    mvcc_slice_clear(&m->job);
    return mvcc_slice_write(m, mvcc_flushed_index(m), error);
}

/* --- a checked copy for another engine ---------------------------------------------- */

struct mvcc_export {
    struct mvcc_reader reader;
    struct scan scan;
};

t4_status
mvcc_export_open(struct mvcc *m, struct mvcc_export **out, uint64_t *flushed,
                 struct error *error)
{
    struct mvcc_export *e = *out = mem_zalloc(sizeof *e);
    struct mvcc_state state;
    t4_status status;

    e->scan.reader = &e->reader;
    if (mvcc_read_begin(m, &e->reader) != T4_OK || !e->reader.complete)
        return error_set(error, T4_E_UNAVAILABLE,
                         "the storage engine has not loaded all data yet");
    status = mvcc_reader_state(&e->reader, &state, error);
    *flushed = state.flushed;
    return status;
}

t4_status
mvcc_export_next(struct mvcc_export *e, struct buffer *out, uint64_t *hash,
                 struct error *error)
{
    t4_status status;

    e->scan.copy = out;
    status = check_slice(&e->scan);
    *hash = e->scan.found.swept.all;
    if (status == T4_OK && e->scan.found.position.len > 0)
        return T4_OK;
    status = finish_snapshot(&e->scan, status, error);
    return status == T4_OK ? T4_E_NOTFOUND : status;
}

void
mvcc_export_close(struct mvcc_export *e)
{
    if (e == NULL)
        return;
    scan_end(&e->scan, T4_OK, NULL);
    mvcc_read_end(&e->reader);
    mem_free(e);
}

t4_status
mvcc_import(struct mvcc *m, struct t4_slice records, uint64_t flushed, uint64_t *hash,
            struct error *error)
{
    struct byte_reader r = reader_of(records);
    t4_status status;

    mvcc_slice_clear(&m->job);
    while (reader_left(&r) > 0) {
        struct t4_slice key = reader_counted(&r), value = reader_counted(&r);

        if (r.bad || key.len == 0 || !mvcc_record_is_intact(key, value))
            return error_set(error, T4_E_CORRUPT, "a copied record fails its checksum");
        mvcc_slice_put(&m->job, key, value);
    }
    status = mvcc_slice_write(m, flushed, error);
    *hash = m->hashing.hash.total.all;
    return status;
}

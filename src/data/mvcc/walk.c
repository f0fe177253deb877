/*
 * walk.c - merges memtables and engine in key order: one version per key (a walk), or all
 * versions within a range of stamps (a scan).
 *
 * The sources are the overlay, the memtables (newest first) and the engine.  Newer
 * memtables hold only newer versions of a key (invariant 2 of mvcc.h), so the first
 * source with a version at or below the stamp decides.  The engine may also hold versions
 * that a memtable holds (during a flush), or newer ones (its snapshot is taken after the
 * view).  So a scan merges the two by stamp.
 *
 * To pass unwanted versions in the engine, we try `next` a few times, then a seek.  A
 * `next` costs 10 ns and a seek 120 if the pages are in the CPU's caches, otherwise 100
 * and 300.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/mvcc_int.h"
#include "format/entry.h"

#define NEXT_BEFORE_SEEK 3 /* tries on the way to an older version of the key */
#define NEXT_TO_NEXT_KEY 8 /* tries on the way to the next key */
/* After a key with more versions, pass this many by a seek at once. */
#define KEYS_SOUGHT 15

/*
 * Takes over the record at the engine's cursor, or ends this source if it is out of
 * range.
 */
static t4_status
engine_at(struct mvcc_walk *w, t4_status status, struct t4_slice key,
          struct t4_slice value)
{
    w->engine_ikey = slice_of(NULL, 0);
    if (status == T4_E_NOTFOUND)
        return T4_OK;
    if (status != T4_OK)
        return mvcc_note_damage(w->reader->mvcc, status);
    if (!record_key_decode(key, &w->reader->key, &w->engine_ikey, &w->engine_stamp)) {
        struct version v;

        w->engine_ikey = slice_of(NULL, 0);
        return mvcc_record_decode(w->reader->mvcc, key, slice_of(NULL, 0), &v);
    }
    w->engine_key = key;
    w->engine_value = value;
    if (slice_compare(w->engine_ikey, w->hi) >= 0)
        w->engine_ikey = slice_of(NULL, 0);
    return T4_OK;
}

static t4_status
engine_seek_to(struct mvcc_walk *w, struct t4_slice encoded)
{
    struct engine *e = w->reader->mvcc->options.engine;
    struct t4_slice key, value;
    t4_status status = engine_seek(e, w->reader->iter, encoded, &key, &value);

    return engine_at(w, status, key, value);
}

static void
source_set(struct mvcc_walk *w, uint32_t i, const struct memtable_key *k)
{
    bool in_range = k != NULL && slice_compare(memtable_key_slice(k), w->hi) < 0;

    w->source[i] = in_range ? k : NULL;
    if (in_range)
        memtable_key_prefetch(k);
}

static void
begin_engine(struct mvcc_walk *w, struct t4_slice lo, uint64_t lo_stamp)
{
    struct mvcc_reader *r = w->reader;

    if (r->iter == NULL) {
        w->failed = engine_iter(r->mvcc->options.engine, r->snap, &r->iter);
        if (w->failed != T4_OK)
            return;
    }
    buffer_clear(&r->scratch);
    record_key_encode(&r->scratch, lo, lo_stamp);
    w->failed = engine_seek_to(w, buffer_slice(&r->scratch));
}

/* Starts with the versions of lo at or below lo_stamp. */
static void
begin(struct mvcc_walk *w, struct mvcc_reader *r, struct t4_slice lo, uint64_t lo_stamp,
      struct t4_slice hi, uint64_t stamp)
{
    *w = (struct mvcc_walk){.reader = r, .hi = hi, .stamp = stamp};
    /* Up to the end of lo's space, which is one of those in format/entry.h. */
    if (hi.len == 0)
        w->hi = slice_of(lo.data[0] == SPACE_KEYS          ? "l"
                         : lo.data[0] == SPACE_ATTACHMENTS ? "m"
                                                           : "t",
                         1);
    if (r->overlay != NULL)
        source_set(w, w->sources++, memtable_seek(r->overlay, lo));
    for (uint32_t i = 0; i < r->view->n; i++)
        source_set(w, w->sources++, memtable_seek(r->view->table[i], lo));
    begin_engine(w, lo, lo_stamp);
}

void
mvcc_walk_engine(struct mvcc_walk *w, struct mvcc_reader *r, struct t4_slice lo,
                 struct t4_slice hi, int64_t revision)
{
    *w = (struct mvcc_walk){
        .reader = r, .hi = hi, .stamp = (uint64_t)revision, .heads_only = true};
    begin_engine(w, lo, STAMP_NEWEST);
}

void
mvcc_walk_begin(struct mvcc_walk *w, struct mvcc_reader *r, struct t4_slice lo,
                struct t4_slice hi, uint64_t stamp)
{
    begin(w, r, lo, STAMP_NEWEST, hi, stamp);
}

/*
 * Goes to the smallest key of all sources, and notes which sources have it: w->on,
 * w->engine_on.  Copies the key if it is the engine's, because moving the cursor
 * invalidates it.  Returns false if all sources are at their end.
 */
static bool
next_key(struct mvcc_walk *w)
{
    struct t4_slice min = w->engine_ikey;

    w->on = 0;
    w->engine_on = min.data != NULL;
    for (uint32_t i = 0; i < w->sources; i++) {
        struct t4_slice key;
        int c = -1;

        if (w->source[i] == NULL)
            continue;
        key = memtable_key_slice(w->source[i]);
        if (min.data != NULL)
            c = slice_compare(key, min);
        if (c < 0) {
            min = key;
            w->on = 0;
            w->engine_on = false;
        }
        if (c <= 0)
            w->on |= 1u << i;
    }
    if (w->engine_on) {
        buffer_assign(&w->current, min);
        min = buffer_slice(&w->current);
    }
    if (min.data == NULL)
        return false;
    w->ikey = min;
    return true;
}

/* Moves the memtables that have the current key to their next one. */
static void
memtables_past_key(struct mvcc_walk *w)
{
    for (uint32_t on = w->on; on != 0; on &= on - 1) {
        uint32_t i = (uint32_t)__builtin_ctz(on);

        source_set(w, i, memtable_key_next(w->source[i]));
    }
}

/* After moving the engine's cursor: notes whether it still stands on the current key. */
static t4_status
engine_moved(struct mvcc_walk *w, t4_status status)
{
    w->engine_on = status == T4_OK && w->engine_ikey.data != NULL &&
                   slice_equal(w->engine_ikey, w->ikey);
    return status;
}

/*
 * Moves the engine from a record of the current key to the next record.  Usually that is
 * an older version of the same key, which we recognise without decoding it.
 */
static t4_status
engine_next_version(struct mvcc_walk *w)
{
    struct engine *e = w->reader->mvcc->options.engine;
    struct t4_slice key, value;
    t4_status status = engine_next(e, w->reader->iter, &key, &value);

    if (status == T4_OK && record_key_is_of(key, w->ikey, &w->engine_stamp)) {
        w->engine_ikey.data = key.data;
        w->engine_key = key;
        w->engine_value = value;
        return T4_OK;
    }
    if (status ==
        T4_E_NOMEM) { /* the iterator has lost its place, but a seek can insist */
        struct buffer *after = &w->reader->scratch;

        buffer_clear(after);
        record_key_encode(after, w->ikey, w->engine_stamp);
        buffer_append_u8(after, 0);
        return engine_moved(w, engine_seek_to(w, buffer_slice(after)));
    }
    status = engine_at(w, status, key, value);
    /* That test misses only keys with a zero byte, and those are decoded into a copy. */
    if (w->engine_ikey.data != NULL && w->engine_ikey.data != key.data)
        return engine_moved(w, status);
    w->engine_on = false;
    return status;
}

/* Decodes the version at the engine's cursor. */
static t4_status
engine_version(struct mvcc_walk *w, struct version *v)
{
    if (w->heads_only && w->engine_value.len >= LARGE_VALUE) {
        /* Its key exists, and was created no later than this.  The value has only a size. */
        *v = (struct version){.stamp = w->engine_stamp,
                              .create_revision = (int64_t)w->engine_stamp,
                              .value.len = w->engine_value.len};
        return T4_OK;
    }
    if (!mvcc_may_touch(w->reader, w->engine_value))
        return T4_E_UNAVAILABLE;
    if (w->engine_value.len > SMALL_VALUE && !w->reader->avoids_disk)
        mvcc_walk_read_ahead(w);
    v->stamp = w->engine_stamp;
    return mvcc_record_decode(w->reader->mvcc, w->engine_key, w->engine_value, v);
}

/*
 * Moves the engine from a record of the current key to the key's first version at or
 * below the stamp or, if there is none, to the next key.
 */
static t4_status
engine_to_stamp(struct mvcc_walk *w, uint64_t stamp)
{
    struct mvcc_reader *r = w->reader;
    t4_status status = T4_OK;

    for (uint32_t steps = 1; status == T4_OK && w->engine_on && w->engine_stamp > stamp;
         steps++) {
        struct version skipped;

        /* A damaged stamp would hide the newest version.  It sorts first, so check that. */
        if (steps == 1 && (status = engine_version(w, &skipped)) != T4_OK)
            break;
        if (steps <= NEXT_BEFORE_SEEK) {
            status = engine_next_version(w);
            continue;
        }
        buffer_clear(&r->scratch);
        record_key_encode(&r->scratch, w->ikey, stamp);
        status = engine_moved(w, engine_seek_to(w, buffer_slice(&r->scratch)));
    }
    return status;
}

/*
 * Moves the engine from a record of the current key to the next key.  Keys in a range
 * tend to have similar numbers of versions.  So after a key that took too many `next`
 * calls, we pass the following ones by a seek at once, and twice as many each time that
 * happens again.
 */
static t4_status
engine_past_key(struct mvcc_walk *w)
{
    struct mvcc_reader *r = w->reader;
    t4_status status = T4_OK;

    if (!w->engine_on)
        return T4_OK;
    if (w->keys_to_seek > 0) {
        w->keys_to_seek--;
    } else {
        for (int n = 0; status == T4_OK && w->engine_on && n < NEXT_TO_NEXT_KEY; n++)
            status = engine_next_version(w);
        w->seek_run = w->engine_on ? 2 * w->seek_run + KEYS_SOUGHT : 0;
        w->keys_to_seek = w->seek_run;
    }
    while (status == T4_OK && w->engine_on) {
        buffer_clear(&r->scratch);
        record_key_end(&r->scratch, w->ikey);
        status = engine_moved(w, engine_seek_to(w, buffer_slice(&r->scratch)));
    }
    return status;
}

/* Finds the current key's version at the stamp in the memtables, newest first. */
static bool
version_in_memtables(const struct mvcc_walk *w, struct version *v)
{
    for (uint32_t on = w->on; on != 0; on &= on - 1) {
        bool unlimited = w->whole_overlay && (on & 1) && w->reader->overlay != NULL;
        const struct memtable_version *mv = memtable_version_at(
            w->source[__builtin_ctz(on)], unlimited ? STAMP_NEWEST : w->stamp);

        if (mv != NULL) {
            *v = mv->v;
            return true;
        }
    }
    return false;
}

/*
 * Handles one key: finds its version at the stamp, if any, and moves every source past
 * it.
 */
static t4_status
pass_key(struct mvcc_walk *w, struct version *v, bool *found)
{
    t4_status status = T4_OK;

    *found = false;
    if (!next_key(w))
        return T4_E_NOTFOUND;
    *found = version_in_memtables(w, v);
    memtables_past_key(w);
    if (w->engine_on && !*found) {
        status = engine_to_stamp(w, w->stamp);
        if (status == T4_OK && w->engine_on) {
            status = engine_version(w, v);
            *found = status == T4_OK;
        }
    }
    return status == T4_OK ? engine_past_key(w) : status;
}

/* This runs for every key of a range, so its many small helpers are inlined. */
__attribute__((flatten)) t4_status
mvcc_walk_step(struct mvcc_walk *w, struct t4_slice *ikey, struct version *v,
               bool *exists)
{
    bool found = false;

    if (w->failed == T4_OK)
        w->failed = pass_key(w, v, &found);
    *ikey = w->ikey;
    *exists = w->failed == T4_OK && found && !(v->flags & VERSION_TOMBSTONE);
    return w->failed;
}

t4_status
mvcc_walk_next(struct mvcc_walk *w, struct t4_slice *ikey, struct version *v)
{
    bool exists;

    while (mvcc_walk_step(w, ikey, v, &exists) == T4_OK && !exists)
        continue;
    return w->failed;
}

void
mvcc_walk_end(struct mvcc_walk *w)
{
    buffer_free(&w->current);
}

/* --- scans -------------------------------------------------------------------------- */

void
mvcc_scan_begin(struct mvcc_scan *s, struct mvcc_reader *r, struct t4_slice lo,
                uint64_t lo_stamp, struct t4_slice hi, uint64_t from, uint64_t to)
{
    *s = (struct mvcc_scan){
        .from = from > 0 ? from : 1,
        .to = to,
        .lo = lo,
        .lo_stamp = lo_stamp,
        .below = lo_stamp,
    };
    begin(&s->walk, r, lo, lo_stamp, hi, to);
    s->walk.ahead.all_versions = true;
}

void
mvcc_scan_position(const struct mvcc_scan *s, struct buffer *lo, uint64_t *lo_stamp)
{
    struct t4_slice at = s->walk.ikey.data != NULL ? s->walk.ikey : s->lo;
    struct buffer copy = {0};

    buffer_append_slice(&copy, at); /* `at` may be in *lo */
    buffer_free(lo);
    *lo = copy;
    *lo_stamp = s->below;
}

void
mvcc_scan_end(struct mvcc_scan *s)
{
    mvcc_walk_end(&s->walk);
}

t4_status
mvcc_scan_key(struct mvcc_scan *s, struct t4_slice *ikey)
{
    struct mvcc_walk *w = &s->walk;
    bool first = w->ikey.data == NULL;

    if (w->failed == T4_OK && !first) {
        memtables_past_key(w);
        w->failed = engine_past_key(w);
    }
    if (w->failed != T4_OK)
        return w->failed;
    if (!next_key(w))
        return w->failed = T4_E_NOTFOUND;
    *ikey = w->ikey;
    s->left = w->on;
    s->version = NULL;
    s->below = first && slice_equal(w->ikey, s->lo) ? s->lo_stamp : STAMP_NEWEST;
    return T4_OK;
}

/* The newest version of the key at or below s->below in the memtables, or NULL. */
static const struct memtable_version *
in_memtables(struct mvcc_scan *s)
{
    s->version = memtable_version_from(s->version, s->below);
    for (; s->version == NULL && s->left != 0; s->left &= s->left - 1)
        s->version =
            memtable_version_at(s->walk.source[__builtin_ctz(s->left)], s->below);
    return s->version;
}

t4_status
mvcc_scan_version(struct mvcc_scan *s, struct version *v)
{
    struct mvcc_walk *w = &s->walk;
    const struct memtable_version *mv;

    if (w->failed != T4_OK)
        return w->failed;
    if (s->below > s->to)
        s->below = s->to;
    if (s->below < s->from)
        return T4_E_NOTFOUND;
    mv = in_memtables(s);
    w->failed = engine_to_stamp(w, s->below);
    /* During a flush both may hold the same version: then take the one in memory. */
    if (w->failed == T4_OK && w->engine_on &&
        (mv == NULL || w->engine_stamp > mv->v.stamp)) {
        if (w->engine_stamp < s->from)
            return T4_E_NOTFOUND;
        w->failed = engine_version(w, v);
    } else if (w->failed == T4_OK) {
        if (mv == NULL || mv->v.stamp < s->from)
            return T4_E_NOTFOUND;
        *v = mv->v;
    }
    if (w->failed == T4_OK)
        /* So no version is returned twice, whichever source has it. */
        s->below = v->stamp - 1;
    return w->failed;
}

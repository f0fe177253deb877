/*
 * mvcc_test.c - versions read at every revision against a reference, on both engines.
 *
 * A seeded history goes into memtables, with flush slices, compactions and reopenings at
 * random. The reference keeps every version of every key. We check:
 *  - point reads and full walks at random revisions, and finally at all uncompacted ones
 *  - version scans that pause and resume, also beside an engine thread
 *  - that a finished compaction leaves exactly the right versions
 *  - that a reader's view never changes
 *  - memtable chains with many versions
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/env/thread.h"
#include "base/memory.h"
#include "data/mvcc/memtable.h"
#include "data/mvcc/mvcc.h"
#include "engine_bed.h"
#include "format/entry.h"

#define SLICE 40 /* operations per slice */
#define KEYS 220
#define ENTRIES 3000

struct past {
    int64_t revision;
    uint64_t number; /* of the value; 0: deleted */
};

struct model {
    struct bed bed;
    struct mvcc *mvcc;
    struct keys keys;
    struct past *history[KEYS + 64];
    size_t versions[KEYS + 64], capacity[KEYS + 64];
    struct chance chance;
    int64_t revision, compacted;
    uint64_t gets, walks, scanned, flushes, compactions;
    uint64_t flushed_at_open;
};

static struct t4_slice
ikey_of(struct buffer *b, struct t4_slice key)
{
    buffer_clear(b);
    buffer_append_u8(b, SPACE_KEYS);
    buffer_append_slice(b, key);
    return buffer_slice(b);
}

static void
model_open(struct model *m, struct mvcc_state *state)
{
    struct mvcc_options o = {.engine = m->bed.engine,
                             .cluster_id = 7,
                             .lineage = 9,
                             .memtable_bytes = 60000,
                             .flush_slice = SLICE};
    struct error error;

    if (mvcc_open(&o, &m->mvcc, state, &error) != T4_OK)
        fail_msg("mvcc_open: %s", error.message);
}

static void
insert(struct model *m, size_t k, int64_t revision, uint64_t number)
{
    struct buffer b = {0};
    struct version v = {.stamp = (uint64_t)revision,
                        .sub = (uint32_t)k,
                        .flags = number == 0 ? VERSION_TOMBSTONE : 0,
                        .create_revision = number != 0,
                        .version = (int64_t)number,
                        .value = number != 0 ? value_make(number) : slice_of(NULL, 0)};

    mvcc_insert(m->mvcc, ikey_of(&b, m->keys.key[k]), &v);
    buffer_free(&b);
}

/* Returns the value's number at a revision, or 0 if the key is absent. */
static uint64_t
expected(struct model *m, size_t k, int64_t revision)
{
    uint64_t number = 0;

    for (size_t i = 0; i < m->versions[k] && m->history[k][i].revision <= revision; i++)
        number = m->history[k][i].number;
    return number;
}

static void
entry(struct model *m)
{
    unsigned n = 1 + (unsigned)chance_below(&m->chance, 3);
    size_t hot = chance_below(&m->chance, 8);
    bool used[KEYS + 64] = {false};

    m->revision++;
    while (n-- > 0) {
        size_t k =
            chance_below(&m->chance, 3) == 0 ? hot : chance_below(&m->chance, m->keys.n);
        uint64_t number =
            chance_below(&m->chance, 5) == 0 ? 0 : 1 + chance_next(&m->chance) % 1000000;

        if (used[k])
            continue;
        used[k] = true;
        if (chance_below(&m->chance, 10) == 0) /* replaced within its transaction */
            insert(m, k, m->revision, number + 1);
        insert(m, k, m->revision, number);
        if (m->versions[k] == m->capacity[k]) {
            m->capacity[k] = 2 * m->capacity[k] + 8;
            m->history[k] =
                mem_realloc(m->history[k], m->capacity[k] * sizeof(struct past));
        }
        m->history[k][m->versions[k]++] = (struct past){m->revision, number};
    }
    mvcc_entry_done(m->mvcc, (uint64_t)m->revision, m->revision, 0);
    mvcc_publish(m->mvcc, (uint64_t)m->revision, m->compacted);
}

/*
 * A deposed leader's uncommitted entries, which may fill several memtables, leave no
 * trace.
 */
static void
roll_back_some(struct model *m)
{
    int64_t last = m->revision + 1 + (int64_t)chance_below(&m->chance, 40);

    for (int64_t revision = m->revision + 1; revision <= last; revision++) {
        insert(m, chance_below(&m->chance, m->keys.n), revision,
               chance_below(&m->chance, 9));
        mvcc_entry_done(m->mvcc, (uint64_t)revision, revision, 0);
        if (chance_below(&m->chance, 20) == 0)
            mvcc_freeze(m->mvcc);
    }
    mvcc_roll_back(m->mvcc, (uint64_t)m->revision, m->revision);
}

/*
 * Wraps the engine's write, and fails one call in `every` with NOMEM. It counts either
 * all writes or only those smaller than a full slice. Only one test may use it at a time.
 */
static struct {
    __typeof__(((struct t4_engine_ops *)NULL)->write) write;
    unsigned calls, every;
    size_t below;
} starved;

static t4_status
starved_write(struct t4_engine *e, struct t4_call *call, const struct t4_op *ops,
              size_t n, uint64_t flushed)
{
    if (n < starved.below && ++starved.calls % starved.every == 0)
        return T4_E_NOMEM;
    return starved.write(e, call, ops, n, flushed);
}

static void
starve(struct bed *b, unsigned every, size_t below)
{
    starved.write = b->ops.write;
    starved.calls = 0;
    starved.every = every;
    starved.below = below;
    b->ops.write = starved_write;
}

static void
work(struct model *m, unsigned slices)
{
    struct error error;
    uint64_t pause;

    while (slices-- > 0) {
        t4_status status = mvcc_work(m->mvcc, &pause, &error);

        if (status == T4_E_NOTFOUND)
            return;
        if (status == T4_E_NOMEM) /* the engine thread retries, too */
            continue;
        if (status != T4_OK)
            fail_msg("mvcc_work: %s", error.message);
        m->flushes++;
    }
}

static void
check_get(struct model *m, struct mvcc_reader *r, size_t k, int64_t revision)
{
    struct buffer b = {0};
    struct version v;
    uint64_t number = expected(m, k, revision);
    t4_status status = mvcc_get(r, ikey_of(&b, m->keys.key[k]), (uint64_t)revision, &v);

    if (number == 0) {
        assert_true(status == T4_E_NOTFOUND ||
                    (status == T4_OK && (v.flags & VERSION_TOMBSTONE)));
    } else {
        assert_int_equal(status, T4_OK);
        assert_int_equal(v.version, (int64_t)number);
        assert_true(slice_equal(v.value, value_make(number)));
        assert_int_equal(mvcc_get_head(r, buffer_slice(&b), (uint64_t)revision, &v),
                         T4_OK);
        assert_int_equal(v.version, (int64_t)number);
    }
    m->gets++;
    buffer_free(&b);
}

static void
check_walk(struct model *m, struct mvcc_reader *r, size_t lo, size_t hi, int64_t revision)
{
    struct buffer from = {0}, to = {0};
    struct mvcc_walk w;
    struct t4_slice ikey;
    struct version v;
    t4_status status;

    ikey_of(&from, m->keys.key[lo]);
    if (hi < m->keys.n)
        ikey_of(&to, m->keys.key[hi]);
    mvcc_walk_begin(&w, r, buffer_slice(&from), buffer_slice(&to), (uint64_t)revision);
    for (size_t k = lo; k < hi; k++) {
        uint64_t number = expected(m, k, revision);

        if (number == 0)
            continue;
        assert_int_equal(mvcc_walk_next(&w, &ikey, &v), T4_OK);
        assert_true(slice_equal(slice_of(ikey.data + 1, ikey.len - 1), m->keys.key[k]));
        assert_int_equal(v.version, (int64_t)number);
        assert_true(slice_equal(v.value, value_make(number)));
    }
    status = mvcc_walk_next(&w, &ikey, &v);
    assert_int_equal(status, T4_E_NOTFOUND);
    mvcc_walk_end(&w);
    buffer_free(&from);
    buffer_free(&to);
    m->walks++;
}

/* --- scans -------------------------------------------------------------------------- */

/* A scan that pauses and resumes, and what it must return next. */
struct scanning {
    struct model *m;
    size_t lo, hi, key; /* keys [lo, hi), and the current key */
    size_t left;        /* versions still to return; the newest is left - 1 */
    int64_t from, to;   /* revisions */
    struct buffer at;   /* resumes at this key, */
    uint64_t stamp;     /* at this stamp or below */
    bool over;
};

static void
scanning_begin(struct scanning *s, struct model *m, size_t lo, size_t hi, int64_t from,
               int64_t to)
{
    *s = (struct scanning){.m = m, .lo = lo, .hi = hi, .key = lo, .from = from, .to = to};
    s->stamp = STAMP_NEWEST;
    s->left = m->versions[lo];
    if (lo < m->keys.n)
        ikey_of(&s->at, m->keys.key[lo]);
    else
        s->over = true;
}

/* Returns the next expected version, or NULL. */
static const struct past *
scanning_due(struct scanning *s)
{
    struct model *m = s->m;

    for (; s->key < s->hi; s->left = m->versions[++s->key])
        for (; s->left > 0; s->left--) {
            const struct past *p = &m->history[s->key][s->left - 1];

            if (p->revision >= s->from && p->revision <= s->to)
                return p;
        }
    return NULL;
}

static void
scanning_check(struct scanning *s, struct t4_slice ikey, const struct version *v)
{
    const struct past *p = scanning_due(s);

    assert_non_null(p);
    assert_true(
        slice_equal(slice_of(ikey.data + 1, ikey.len - 1), s->m->keys.key[s->key]));
    assert_int_equal(v->stamp, p->revision);
    assert_int_equal(v->sub, s->key);
    assert_int_equal(v->flags & VERSION_TOMBSTONE, p->number == 0);
    if (p->number != 0) {
        assert_int_equal(v->version, (int64_t)p->number);
        assert_true(slice_equal(v->value, value_make(p->number)));
    }
    s->left--;
    s->m->scanned++;
}

/* Continues the scan with a new reader for `steps` keys and versions. */
static void
scanning_go(struct scanning *s, uint64_t steps)
{
    struct mvcc_reader r;
    struct mvcc_scan scan;
    struct buffer hi = {0};
    struct t4_slice ikey;
    struct version v;

    if (s->hi < s->m->keys.n)
        ikey_of(&hi, s->m->keys.key[s->hi]);
    assert_int_equal(mvcc_read_begin(s->m->mvcc, &r), T4_OK);
    mvcc_scan_begin(&scan, &r, buffer_slice(&s->at), s->stamp, buffer_slice(&hi),
                    (uint64_t)s->from, (uint64_t)s->to);
    while (!s->over && steps > 0) {
        t4_status status = mvcc_scan_key(&scan, &ikey);

        s->over = status == T4_E_NOTFOUND;
        if (s->over)
            break;
        assert_int_equal(status, T4_OK);
        for (steps--; steps > 0; steps--) {
            status = mvcc_scan_version(&scan, &v);
            if (status == T4_E_NOTFOUND)
                break;
            assert_int_equal(status, T4_OK);
            scanning_check(s, ikey, &v);
        }
        if (chance_below(&s->m->chance, 30) == 0 && s->to > s->from) {
            s->to--; /* like a caller that limits itself to what it can hold */
            scan.to = (uint64_t)s->to;
        }
    }
    mvcc_scan_position(&scan, &s->at, &s->stamp);
    mvcc_scan_end(&scan);
    mvcc_read_end(&r);
    buffer_free(&hi);
}

static void
scanning_end(struct scanning *s)
{
    if (s->over)
        assert_null(scanning_due(s));
    buffer_free(&s->at);
}

static void
scanning_restart(struct scanning *s, struct model *m)
{
    size_t lo = chance_below(&m->chance, m->keys.n);
    int64_t from = m->compacted > 1 ? m->compacted : 1, to;

    scanning_end(s);
    from += chance_below(&m->chance, 2) == 0
                ? 0
                : (int64_t)chance_below(&m->chance, (uint64_t)(m->revision - from + 1));
    to = from + (int64_t)chance_below(&m->chance, (uint64_t)(m->revision - from + 1));
    scanning_begin(s, m, lo, lo + chance_below(&m->chance, m->keys.n - lo + 1), from, to);
}

static int64_t
some_revision(struct model *m)
{
    int64_t lowest = m->compacted > 1 ? m->compacted : 1;

    return lowest +
           (int64_t)chance_below(&m->chance, (uint64_t)(m->revision - lowest + 1));
}

static void
check_some(struct model *m)
{
    struct mvcc_reader r;
    size_t lo = chance_below(&m->chance, m->keys.n);

    assert_int_equal(mvcc_read_begin(m->mvcc, &r), T4_OK);
    for (int i = 0; i < 20; i++)
        check_get(m, &r, chance_below(&m->chance, m->keys.n),
                  i % 2 == 0 ? m->revision : some_revision(m));
    check_walk(m, &r, lo, lo + chance_below(&m->chance, m->keys.n - lo + 1),
               some_revision(m));
    mvcc_read_end(&r);
}

/* Drops what compaction at m->compacted drops from the reference. */
static uint64_t
surviving_versions(struct model *m)
{
    uint64_t n = 0;

    for (size_t k = 0; k < m->keys.n; k++)
        for (size_t i = 0; i < m->versions[k]; i++) {
            bool superseded =
                i + 1 < m->versions[k] && m->history[k][i + 1].revision <= m->compacted;
            bool dead =
                m->history[k][i].number == 0 && m->history[k][i].revision < m->compacted;

            n += !superseded && !dead;
        }
    return n;
}

static uint64_t
records_in_engine(struct model *m)
{
    struct t4_snap *s;
    struct t4_iter *it;
    struct t4_slice key, value;
    uint64_t n = 0;
    t4_status status;

    assert_int_equal(engine_snap(m->bed.engine, &s), T4_OK);
    assert_int_equal(engine_iter(m->bed.engine, s, &it), T4_OK);
    status = engine_seek(m->bed.engine, it, slice_str("k"), &key, &value);
    for (; status == T4_OK; n++) {
        assert_true(record_verify(key, value));
        status = engine_next(m->bed.engine, it, &key, &value);
    }
    engine_iter_end(m->bed.engine, it);
    engine_snap_end(m->bed.engine, s);
    return n;
}

/* The newest revision, at or below this one, that deleted a key. */
static int64_t
newest_deletion(struct model *m, int64_t revision)
{
    int64_t newest = 0;

    for (size_t k = 0; k < m->keys.n; k++)
        for (size_t i = 0; i < m->versions[k]; i++) {
            const struct past *p = &m->history[k][i];

            if (p->number == 0 && p->revision <= revision && p->revision > newest)
                newest = p->revision;
        }
    assert_true(newest > m->compacted);
    return newest;
}

static void
reopen(struct model *m)
{
    struct mvcc_state state;

    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_open(&m->bed);
    model_open(m, &state);
    m->flushed_at_open += state.flushed;
    for (int64_t revision = (int64_t)state.flushed + 1; revision <= m->revision;
         revision++) {
        for (size_t k = 0; k < m->keys.n; k++)
            for (size_t i = 0; i < m->versions[k]; i++)
                if (m->history[k][i].revision == revision)
                    insert(m, k, revision, m->history[k][i].number);
        mvcc_publish(m->mvcc, (uint64_t)revision, m->compacted);
        mvcc_entry_done(m->mvcc, (uint64_t)revision, revision, 0);
        if (mvcc_frozen_count(m->mvcc) > 4)
            work(m, 1000);
    }
    mvcc_publish(m->mvcc, (uint64_t)m->revision, m->compacted);
    mvcc_compact(m->mvcc, m->compacted);
}

static void
history(const char *kind)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_state state;
    struct mvcc_reader r, old;
    struct scanning scan = {0};
    int64_t old_revision;

    m->chance.state = test_seed();
    keys_make(&m->keys, KEYS, &m->chance);
    assert_true(m->keys.n <= KEYS + 64);
    bed_init(&m->bed, kind, NULL);
    starve(&m->bed, 10, SIZE_MAX);
    bed_open(&m->bed);
    model_open(m, &state);
    assert_int_equal(state.flushed, 0);
    m->revision = 1;
    m->compacted = -1;
    for (int i = 0; i < ENTRIES; i++) {
        entry(m);
        if (i % 100 == 50)
            roll_back_some(m);
        if (chance_below(&m->chance, 4) == 0 || mvcc_frozen_count(m->mvcc) > 6)
            work(m, 1 + (unsigned)chance_below(&m->chance, 6));
        if (chance_below(&m->chance, 8) == 0)
            check_some(m);
        if (scan.over || scan.m == NULL || scan.from < m->compacted)
            scanning_restart(&scan, m);
        scanning_go(&scan, 1 + chance_below(&m->chance, 60));
        if (chance_below(&m->chance, 150) == 0) {
            int64_t to = some_revision(m);

            if (to > m->compacted) {
                m->compacted = to;
                m->compactions++;
                mvcc_publish(m->mvcc, (uint64_t)m->revision, m->compacted);
                mvcc_compact(m->mvcc, m->compacted);
            }
        }
        if (strcmp(kind, "lmdb") == 0 && chance_below(&m->chance, 600) == 0)
            reopen(m);
    }
    /*
     * A reader's view stays the same while everything is flushed and compacted under it.
     */
    assert_int_equal(mvcc_read_begin(m->mvcc, &old), T4_OK);
    old_revision = m->revision;
    for (int64_t revision = m->compacted > 1 ? m->compacted : 1; revision <= m->revision;
         revision += 1 + (m->revision - m->compacted) / 400)
        check_walk(m, &old, 0, m->keys.n, revision);
    entry(m);
    m->compacted = newest_deletion(m, m->revision - 20);
    mvcc_publish(m->mvcc, (uint64_t)m->revision, m->compacted);
    mvcc_compact(m->mvcc, m->compacted);
    mvcc_freeze(m->mvcc);
    work(m, 1000000);
    assert_int_equal(mvcc_compacted_physically(m->mvcc), m->compacted);
    assert_false(mvcc_has_work(m->mvcc));
    check_walk(m, &old, 0, m->keys.n, old_revision - 15);
    mvcc_read_end(&old);
    scanning_end(&scan); /* from the compacted revision itself, with its deletion */
    scanning_begin(&scan, m, 0, m->keys.n, m->compacted, m->revision);
    scanning_go(&scan, UINT64_MAX);
    assert_true(scan.over);
    scanning_end(&scan);
    assert_int_equal(mvcc_read_begin(m->mvcc, &r), T4_OK);
    for (int64_t revision = m->compacted; revision <= m->revision; revision++)
        check_walk(m, &r, 0, m->keys.n, revision);
    mvcc_read_end(&r);
    assert_int_equal(records_in_engine(m), surviving_versions(m));
    print_message("# %s: %d entries, %llu gets, %llu walks, %llu versions scanned, %llu "
                  "slices, %llu compactions\n",
                  kind, ENTRIES, (unsigned long long)m->gets,
                  (unsigned long long)m->walks, (unsigned long long)m->scanned,
                  (unsigned long long)m->flushes, (unsigned long long)m->compactions);
    assert_true(m->scanned > 1000);
    if (strcmp(kind, "lmdb") == 0)
        assert_true(m->flushed_at_open > 0);
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    for (size_t k = 0; k < m->keys.n; k++)
        mem_free(m->history[k]);
    keys_free(&m->keys);
    mem_free(m);
}

static void
test_memory(void **unused)
{
    (void)unused;
    history("memory");
}

static void
test_lmdb(void **unused)
{
    (void)unused;
    history("lmdb");
}

/* --- scans beside the engine thread ------------------------------------------------- */

#define RACES 6

struct engine_thread {
    struct thread thread;
    struct mvcc *mvcc;
    _Atomic bool stop;
    t4_status failed;
};

static void *
engine_main(void *arg)
{
    struct engine_thread *t = arg;
    struct error error;
    uint64_t pause;

    while (t->failed == T4_OK && (!atomic_load(&t->stop) || mvcc_has_work(t->mvcc))) {
        t4_status status = mvcc_work(t->mvcc, &pause, &error);

        if (status != T4_OK && status != T4_E_NOTFOUND)
            t->failed = status;
    }
    return NULL;
}

/*
 * Runs full scans while memtables are flushed and revisions below `from` are compacted.
 */
static void
race(const char *kind)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct engine_thread t = {0};
    struct mvcc_state state;
    struct scanning scan;

    m->chance.state = test_seed();
    keys_make(&m->keys, KEYS, &m->chance);
    bed_init(&m->bed, kind, NULL);
    bed_open(&m->bed);
    model_open(m, &state);
    m->revision = 1;
    m->compacted = -1;
    t.mvcc = m->mvcc;
    thread_start(&t.thread, "engine", engine_main, &t);
    for (int i = 0; i < RACES; i++) {
        for (int k = 0; k < 250; k++)
            entry(m);
        m->compacted = newest_deletion(m, m->revision - 100);
        mvcc_publish(m->mvcc, (uint64_t)m->revision, m->compacted);
        mvcc_compact(m->mvcc, m->compacted);
        mvcc_freeze(m->mvcc);
        for (int k = 0; k < 4; k++) {
            scanning_begin(&scan, m, 0, m->keys.n, m->compacted, m->revision);
            while (!scan.over)
                scanning_go(&scan, k == 0 ? UINT64_MAX : 50);
            scanning_end(&scan);
        }
    }
    atomic_store(&t.stop, true);
    thread_join(&t.thread);
    assert_int_equal(t.failed, T4_OK);
    assert_true(mvcc_flushed_index(m->mvcc) > 0);
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    for (size_t k = 0; k < m->keys.n; k++)
        mem_free(m->history[k]);
    keys_free(&m->keys);
    mem_free(m);
}

static void
test_scans_race_memory(void **unused)
{
    (void)unused;
    race("memory");
}

static void
test_scans_race_lmdb(void **unused)
{
    (void)unused;
    race("lmdb");
}

/* A scan merges memtables and engine by stamp, and returns duplicates once. */
static void
test_scan_merges_by_stamp(void **unused)
{
    static const uint64_t in_engine[] = {60, 10, 80}, in_memory[] = {20, 60, 70};
    static const uint64_t expected_stamps[] = {80, 70, 60, 20, 10};
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_state state;
    struct mvcc_reader r;
    struct mvcc_scan scan;
    struct t4_slice ikey;
    struct version v = {.value = slice_str("x")};
    struct error error;

    (void)unused;
    bed_init(&m->bed, "memory", NULL);
    bed_open(&m->bed);
    for (int i = 0; i < 3; i++) {
        struct buffer key = {0}, value = {0};
        struct t4_op op = {.kind = T4_OP_PUT};

        v.stamp = in_engine[i];
        record_key_encode(&key, slice_str("kone"), v.stamp);
        record_value_encode(&value, buffer_slice(&key), &v);
        op.key = buffer_slice(&key);
        op.value = buffer_slice(&value);
        assert_int_equal(engine_write(m->bed.engine, &op, 1, 0, &error), T4_OK);
        buffer_free(&key);
        buffer_free(&value);
    }
    model_open(m, &state);
    for (int i = 0; i < 3; i++) {
        v.stamp = in_memory[i];
        mvcc_insert(m->mvcc, slice_str("kone"), &v);
    }
    assert_int_equal(mvcc_read_begin(m->mvcc, &r), T4_OK);
    mvcc_scan_begin(&scan, &r, slice_str("k"), STAMP_NEWEST, slice_of(NULL, 0), 0,
                    STAMP_NEWEST);
    assert_int_equal(mvcc_scan_key(&scan, &ikey), T4_OK);
    assert_true(slice_equal(ikey, slice_str("kone")));
    for (int i = 0; i < 5; i++) {
        assert_int_equal(mvcc_scan_version(&scan, &v), T4_OK);
        assert_int_equal(v.stamp, expected_stamps[i]);
    }
    assert_int_equal(mvcc_scan_version(&scan, &v), T4_E_NOTFOUND);
    assert_int_equal(mvcc_scan_key(&scan, &ikey), T4_E_NOTFOUND);
    assert_int_equal(mvcc_scan_key(&scan, &ikey), T4_E_NOTFOUND);
    mvcc_scan_end(&scan);
    mvcc_read_end(&r);
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
}

static void
test_many_versions_of_one_key(void **unused)
{
    struct memtable *t = memtable_new(1u << 20, 42, NULL);
    struct version v = {0};

    (void)unused;
    for (uint64_t stamp = 10; stamp <= 20000; stamp += 10) {
        v.stamp = stamp;
        v.version = (int64_t)stamp;
        memtable_insert(t, slice_str("khot"), &v);
    }
    assert_false(memtable_get(t, slice_str("khot"), 9, &v));
    for (uint64_t stamp = 10; stamp <= 20009; stamp++) {
        assert_true(memtable_get(t, slice_str("khot"), stamp, &v));
        assert_int_equal(v.stamp, stamp > 20000 ? 20000 : stamp / 10 * 10);
    }
    /* the same stamp again replaces it (two writes of one transaction) */
    v.stamp = 20000;
    v.version = -1;
    memtable_insert(t, slice_str("khot"), &v);
    assert_true(memtable_get(t, slice_str("khot"), STAMP_NEWEST, &v));
    assert_int_equal(v.version, -1);
    memtable_reset(t);
    assert_false(memtable_get(t, slice_str("khot"), STAMP_NEWEST, &v));
    memtable_delete(t);
}

/* Spaces 's' and 'l': the engine holds one version per key, and none of a deleted one. */
static void
test_system_space_keeps_the_newest_only(void **unused)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_state state;
    struct mvcc_reader r;
    struct version v = {.version = 0};

    (void)unused;
    bed_init(&m->bed, "memory", NULL);
    bed_open(&m->bed);
    model_open(m, &state);
    for (uint64_t index = 1; index <= 40; index++) {
        v.stamp = index;
        v.flags = index >= 31 && index % 2 == 1 ? VERSION_TOMBSTONE : 0;
        v.value = slice_str("x");
        mvcc_insert(m->mvcc, slice_str(index % 2 == 1 ? "lodd" : "seven"), &v);
        mvcc_publish(m->mvcc, index, -1);
        mvcc_entry_done(m->mvcc, index, 1, 0);
        if (index % 7 == 0) {
            mvcc_freeze(m->mvcc);
            work(m, 100);
            assert_true(records_in_engine(m) <= 2);
        }
    }
    mvcc_freeze(m->mvcc);
    work(m, 100);
    assert_int_equal(mvcc_read_begin(m->mvcc, &r), T4_OK);
    assert_int_equal(mvcc_get(&r, slice_str("seven"), STAMP_NEWEST, &v), T4_OK);
    assert_int_equal(v.stamp, 40);
    assert_int_equal(mvcc_get(&r, slice_str("lodd"), STAMP_NEWEST, &v), T4_E_NOTFOUND);
    mvcc_read_end(&r);
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
}

static void
test_engine_of_another_cluster_is_refused(void **unused)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_options o = {.cluster_id = 8, .lineage = 9, .memtable_bytes = 60000};
    struct mvcc_state state;
    struct error error;

    (void)unused;
    m->chance.state = 1;
    keys_make(&m->keys, 8, &m->chance);
    bed_init(&m->bed, "memory", NULL);
    bed_open(&m->bed);
    model_open(m, &state);
    m->revision = 1;
    m->compacted = -1;
    entry(m);
    mvcc_freeze(m->mvcc);
    work(m, 100);
    mvcc_free(m->mvcc);
    o.engine = m->bed.engine;
    assert_int_equal(mvcc_open(&o, &m->mvcc, &state, &error), T4_E_INVALID);
    assert_non_null(strstr(error.message, "cluster"));
    assert_non_null(strstr(error.hint, "delete"));
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    for (size_t k = 0; k < m->keys.n; k++)
        mem_free(m->history[k]);
    keys_free(&m->keys);
    mem_free(m);
}

/*
 * There are more records than one slice covers. The write at the end of the slice fails,
 * and compaction must not skip any record.
 */
static void
test_compaction_repeats_what_failed(void **unused)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_state state;
    unsigned slices = 0;
    struct error error;
    t4_status status;
    uint64_t pause;

    (void)unused;
    m->chance.state = 1;
    keys_make(&m->keys, 100, &m->chance);
    bed_init(&m->bed, "memory", NULL);
    starve(&m->bed, 2, SLICE);
    bed_open(&m->bed);
    model_open(m, &state);
    for (m->revision = 1; m->revision < 50000; m->revision++) {
        insert(m, (size_t)m->revision % m->keys.n, m->revision, 1);
        mvcc_publish(m->mvcc, (uint64_t)m->revision, -1);
        mvcc_entry_done(m->mvcc, (uint64_t)m->revision, m->revision, 0);
        work(m, 1);
    }
    mvcc_freeze(m->mvcc);
    mvcc_publish(m->mvcc, (uint64_t)m->revision, m->revision);
    mvcc_compact(m->mvcc, m->revision - 1);
    do
        status = mvcc_work(m->mvcc, &pause, &error);
    while (status != T4_E_NOTFOUND && ++slices < 100000);
    assert_int_equal(status, T4_E_NOTFOUND);
    assert_int_equal(records_in_engine(m), m->keys.n);
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    keys_free(&m->keys);
    mem_free(m);
}

/* --- the cache of recently written keys --------------------------------------------- */

static struct {
    __typeof__(((struct t4_engine_ops *)NULL)->seek) seek;
    unsigned calls;
} seeks;

static t4_status
counted_seek(struct t4_iter *it, struct t4_slice key, struct t4_slice *out_key,
             struct t4_slice *out_value)
{
    seeks.calls += key.data[0] != 1; /* not for the stored counts */
    return seeks.seek(it, key, out_key, out_value);
}

/* Writes and flushes the keys from `first` to `last`, as the next revision. */
static void
flush_keys(struct model *m, unsigned first, unsigned last, size_t value_bytes)
{
    static const uint8_t value[3000];
    struct version v = {.stamp = (uint64_t)++m->revision,
                        .create_revision = 1,
                        .value = slice_of(value, value_bytes)};
    char ikey[16];

    for (unsigned k = first; k <= last; k++) {
        snprintf(ikey, sizeof ikey, "k%03u", k);
        mvcc_insert(m->mvcc, slice_str(ikey), &v);
    }
    mvcc_entry_done(m->mvcc, v.stamp, m->revision, 0);
    mvcc_publish(m->mvcc, v.stamp, -1);
    mvcc_freeze(m->mvcc);
    work(m, 1000);
}

/* Checks a key's newest revision (0: none).  True if the read did not need the engine. */
static bool
is_cached(struct model *m, __typeof__(mvcc_get) *get, const char *ikey, uint64_t revision)
{
    struct mvcc_reader r;
    struct version v = {0};

    seeks.calls = 0;
    assert_int_equal(mvcc_read_begin(m->mvcc, &r), T4_OK);
    assert_int_equal(get(&r, slice_str(ikey), (uint64_t)m->revision, &v),
                     revision > 0 ? T4_OK : T4_E_NOTFOUND);
    assert_true(revision == 0 || v.stamp == revision);
    mvcc_read_end(&r);
    return seeks.calls == 0;
}

static struct model *
counting_model(void)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_state state;

    bed_init(&m->bed, "memory", NULL);
    seeks.seek = m->bed.ops.seek;
    m->bed.ops.seek = counted_seek;
    bed_open(&m->bed);
    model_open(m, &state);
    return m;
}

static void
test_recent_keys_are_cached(void **unused)
{
    struct model *m = counting_model();
    struct bed empty;

    (void)unused;
    flush_keys(m, 900, 909, 100);
    flush_keys(m, 905, 919, 2000);
    assert_true(is_cached(m, mvcc_get, "k900", 1));
    assert_true(is_cached(m, mvcc_get_head, "k905", 2));
    assert_false(is_cached(m, mvcc_get, "k905", 2));

    /* Only 14 of these fit, and they leave room for the outdated row of k905. */
    flush_keys(m, 880, 905, 900);
    assert_true(is_cached(m, mvcc_get, "k880", 3));
    assert_false(is_cached(m, mvcc_get_head, "k905", 3));
    flush_keys(m, 0, 9, 900);
    assert_true(is_cached(m, mvcc_get, "k009", 4));
    assert_false(is_cached(m, mvcc_get, "k890", 3));

    bed_init(&empty, "memory", NULL);
    bed_open(&empty);
    mvcc_exclude_readers(m->mvcc);
    mvcc_reset(m->mvcc, empty.engine);
    mvcc_admit_readers(m->mvcc, true);
    is_cached(m, mvcc_get, "k009", 0);
    mvcc_free(m->mvcc);
    bed_close(&empty);
    bed_destroy(&empty);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
}

static t4_status
get_for_write(struct mvcc_reader *r, struct t4_slice ikey, uint64_t stamp,
              struct version *v)
{
    mvcc_keep_previous(r, (int64_t)stamp);
    return mvcc_get(r, ikey, stamp, v);
}

static void
test_a_watch_gets_what_its_write_has_read(void **unused)
{
    struct model *m = counting_model();

    (void)unused;
    flush_keys(m, 0, 9, 2000);
    assert_false(is_cached(m, mvcc_get_previous, "k000", 1));
    m->revision++;
    assert_false(is_cached(m, get_for_write, "k001", 1));
    assert_true(is_cached(m, mvcc_get_previous, "k001", 1));

    /* A copy serves no other key, no other revision, and no other history. */
    m->revision++;
    is_cached(m, get_for_write, "k002", 1);
    assert_false(is_cached(m, mvcc_get_previous, "k003", 1));
    m->revision++;
    is_cached(m, get_for_write, "k004", 1);
    m->revision += 1 << 20;
    assert_false(is_cached(m, mvcc_get_previous, "k004", 1));
    m->revision++;
    is_cached(m, get_for_write, "k005", 1);
    mvcc_roll_back(m->mvcc, 1, 1);
    assert_false(is_cached(m, mvcc_get_previous, "k005", 1));
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
}

/* --- the cost of a compaction ------------------------------------------------------- */

static __typeof__(((struct t4_engine_ops *)NULL)->next) real_next;

static t4_status
counted_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value)
{
    t4_status status = real_next(it, key, value);

    seeks.calls += status != T4_OK || key->data[0] != 1;
    return status;
}

/* Compacts to the newest revision, which must leave 1,000 records.  Returns its moves. */
static unsigned
compaction_moves(struct model *m)
{
    unsigned moves;

    seeks.calls = 0;
    mvcc_compact(m->mvcc, m->revision);
    work(m, 100000);
    moves = seeks.calls;
    assert_int_equal(records_in_engine(m), 1000);
    return moves;
}

static void
test_compaction_visits_written_keys(void **unused)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_state state;

    (void)unused;
    bed_init(&m->bed, "memory", NULL);
    seeks.seek = m->bed.ops.seek;
    m->bed.ops.seek = counted_seek;
    real_next = m->bed.ops.next;
    m->bed.ops.next = counted_next;
    bed_open(&m->bed);
    model_open(m, &state);
    for (int round = 0; round < 3; round++) {
        for (int i = 0; i < (round == 2 ? 12 : 1); i++) /* 12 overflow the lists */
            flush_keys(m, 0, 999, 1);
        if (round == 1) { /* so that they are lost */
            mvcc_free(m->mvcc);
            model_open(m, &state);
        }
        flush_keys(m, 500, 501, 1);
        assert_true(compaction_moves(m) >= 1000);
        flush_keys(m, 998, 999, 1);
        flush_keys(m, 7, 8, 1);
        assert_in_range(compaction_moves(m), 8, 20);
    }
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
}

/* A step meets more large values than it verifies at once, and a walk takes several turns. */
static void
test_compaction_of_a_large_engine(void **unused)
{
    struct model *m = counting_model();

    (void)unused;
    flush_keys(m, 0, 20999, 1);
    for (int i = 0; i < 140; i++)
        flush_keys(m, 999, 999, 3000);
    mvcc_free(m->mvcc);
    model_open(m, &(struct mvcc_state){0});
    mvcc_compact(m->mvcc, m->revision);
    work(m, 1000);
    assert_int_equal(mvcc_compacted_physically(m->mvcc), m->revision);
    assert_int_equal(records_in_engine(m), 21000);
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
}

/* The engine is the bottleneck, so another flush is always due. */
static void
test_compaction_keeps_up_with_small_writes(void **unused)
{
    const int64_t rounds = 10, keys = 5000; /* of each flush */
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_options o = {.memtable_bytes = 16 << 20, .flush_slice = 4000};
    struct mvcc_state state;
    struct error error;
    char key[16];

    (void)unused;
    bed_init(&m->bed, "memory", NULL);
    bed_open(&m->bed);
    o.engine = m->bed.engine;
    assert_int_equal(mvcc_open(&o, &m->mvcc, &state, &error), T4_OK);
    while (m->revision < 6 * rounds) {
        struct version v = {.stamp = (uint64_t)++m->revision, .version = 1};

        for (int i = 0; i < keys; i++) {
            snprintf(key, sizeof key, "k%04d", i);
            mvcc_insert(m->mvcc, slice_str(key), &v);
        }
        mvcc_entry_done(m->mvcc, v.stamp, m->revision, 0);
        mvcc_publish(m->mvcc, v.stamp, 0);
        if (m->revision % rounds != 0)
            continue;
        mvcc_freeze(m->mvcc);
        while (mvcc_flushed_index(m->mvcc) < v.stamp)
            work(m, 1);
        assert_true(mvcc_compacted_physically(m->mvcc) >= m->revision - 2 * rounds);
        mvcc_compact(m->mvcc, m->revision);
    }
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
}

static bool next_starves;

/* Like LMDB, it loses its place. */
static t4_status
starved_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value)
{
    t4_status status = real_next(it, key, value);

    return next_starves ? T4_E_NOMEM : status;
}

static void
test_a_walk_outlasts_a_step_without_memory(void **unused)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_state state;
    struct mvcc_reader r;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    unsigned n = 0;

    (void)unused;
    bed_init(&m->bed, "memory", NULL);
    real_next = m->bed.ops.next;
    m->bed.ops.next = starved_next;
    bed_open(&m->bed);
    model_open(m, &state);
    flush_keys(m, 0, 99, 1);
    flush_keys(m, 20, 59, 1);
    assert_int_equal(mvcc_read_begin(m->mvcc, &r), T4_OK);
    next_starves = true;
    mvcc_walk_begin(&walk, &r, slice_str("k"), slice_of(NULL, 0), (uint64_t)m->revision);
    while (mvcc_walk_next(&walk, &ikey, &v) == T4_OK)
        n++;
    assert_int_equal(n, 100);
    mvcc_walk_end(&walk);
    mvcc_read_end(&r);
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
}

/* --- compaction and damage ---------------------------------------------------------- */

#define COMPACT_TO 4

static const struct sample {
    const char *ikey;
    int64_t revision;
    bool is_tombstone;
    bool decides; /* a delete depends on it */
} samples[] = {
    {"ka", 5, false, false},
    {"ka", 3, .decides = true}, /* supersedes the next two */
    {"ka", 2, .decides = true},
    {"ka", 1, .decides = true},
    {"kb", 3, .decides = true, .is_tombstone = true},
    {"kb", 2, .decides = true},
    {"kc", 5, .decides = true}, /* shows that kb has no older version */
    {"kc", 1, false, false},
    {"kd", 2, false, false},
};
#define SAMPLES (sizeof samples / sizeof *samples)
#define SAMPLES_KEPT 5

/* The engine returns this record with one wrong bit. */
static struct {
    struct buffer key, copy;
    bool is_in_key;
    unsigned reports;
} rot;

static t4_status
rotten(t4_status status, struct t4_slice *key, struct t4_slice *value)
{
    struct t4_slice *part = rot.is_in_key ? key : value;

    if (status == T4_OK && slice_equal(*key, buffer_slice(&rot.key))) {
        buffer_clear(&rot.copy);
        buffer_append_slice(&rot.copy, *part);
        /* In a key, that is the terminator before the stamp. */
        rot.copy.data[part->len - (rot.is_in_key ? 9 : 1)] ^= 2;
        *part = buffer_slice(&rot.copy);
    }
    return status;
}

static t4_status
rotten_seek(struct t4_iter *it, struct t4_slice from, struct t4_slice *key,
            struct t4_slice *value)
{
    return rotten(seeks.seek(it, from, key, value), key, value);
}

static t4_status
rotten_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value)
{
    return rotten(real_next(it, key, value), key, value);
}

static void
count_report(void *unused)
{
    (void)unused;
    rot.reports++;
}

static void
flush_samples(struct mvcc *mvcc, size_t value_bytes)
{
    static const uint8_t value[3000];

    for (int64_t revision = 1; revision <= COMPACT_TO + 1; revision++) {
        for (const struct sample *s = samples; s < samples + SAMPLES; s++) {
            struct version v = {.stamp = (uint64_t)revision, .flags = VERSION_TOMBSTONE};

            if (!s->is_tombstone)
                v = (struct version){.stamp = v.stamp,
                                     .create_revision = 1,
                                     .value = slice_of(value, value_bytes)};
            if (s->revision == revision)
                mvcc_insert(mvcc, slice_str(s->ikey), &v);
        }
        mvcc_entry_done(mvcc, (uint64_t)revision, revision, 0);
        mvcc_publish(mvcc, (uint64_t)revision, -1);
    }
    mvcc_freeze(mvcc);
}

/* True if the compaction has stopped at the damage. */
static bool
compact_with_rot(const struct sample *victim, size_t value_bytes, bool walks_all)
{
    struct model *m = mem_zalloc(sizeof *m);
    struct mvcc_options o = {
        .memtable_bytes = 60000, .flush_slice = SLICE, .damaged = count_report};
    struct mvcc_state state;
    struct error error;
    t4_status status;
    uint64_t pause;

    bed_init(&m->bed, "memory", NULL);
    seeks.seek = m->bed.ops.seek;
    m->bed.ops.seek = rotten_seek;
    real_next = m->bed.ops.next;
    m->bed.ops.next = rotten_next;
    bed_open(&m->bed);
    o.engine = m->bed.engine;
    assert_int_equal(mvcc_open(&o, &m->mvcc, &state, &error), T4_OK);
    flush_samples(m->mvcc, value_bytes);
    work(m, 1000);
    if (walks_all) { /* a start forgets which keys were written */
        mvcc_free(m->mvcc);
        assert_int_equal(mvcc_open(&o, &m->mvcc, &state, &error), T4_OK);
    }
    rot.reports = 0;
    record_key_encode(&rot.key, slice_str(victim->ikey), (uint64_t)victim->revision);
    mvcc_compact(m->mvcc, COMPACT_TO);
    do
        status = mvcc_work(m->mvcc, &pause, &error);
    while (status == T4_OK && mvcc_compacted_physically(m->mvcc) < COMPACT_TO);
    buffer_free(&rot.key);
    buffer_free(&rot.copy);
    assert_int_equal(status, rot.reports > 0 ? T4_E_CORRUPT : T4_OK);
    assert_int_equal(records_in_engine(m), rot.reports > 0 ? SAMPLES : SAMPLES_KEPT);
    mvcc_free(m->mvcc);
    bed_close(&m->bed);
    bed_destroy(&m->bed);
    mem_free(m);
    return rot.reports > 0;
}

/* Values of these three sizes are verified at once, only if needed, and in batches. */
static void
test_no_delete_rests_on_a_damaged_record(void **unused)
{
    static const size_t sizes[] = {10, 1000, 3000};

    (void)unused;
    for (const struct sample *s = samples; s < samples + SAMPLES; s++)
        for (unsigned i = 0; i < 3 * 2 * 2; i++) {
            bool walks_all = i & 1;

            rot.is_in_key = i & 2;
            if (!compact_with_rot(s, sizes[i / 4], walks_all) &&
                (s->decides || rot.is_in_key))
                fail_msg("variant %u of damage to %s at %d is not noticed", i, s->ikey,
                         (int)s->revision);
        }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_many_versions_of_one_key),
        cmocka_unit_test(test_system_space_keeps_the_newest_only),
        cmocka_unit_test(test_engine_of_another_cluster_is_refused),
        cmocka_unit_test(test_scan_merges_by_stamp),
        cmocka_unit_test(test_compaction_repeats_what_failed),
        cmocka_unit_test(test_recent_keys_are_cached),
        cmocka_unit_test(test_a_watch_gets_what_its_write_has_read),
        cmocka_unit_test(test_compaction_visits_written_keys),
        cmocka_unit_test(test_compaction_of_a_large_engine),
        cmocka_unit_test(test_compaction_keeps_up_with_small_writes),
        cmocka_unit_test(test_a_walk_outlasts_a_step_without_memory),
        cmocka_unit_test(test_no_delete_rests_on_a_damaged_record),
        cmocka_unit_test(test_memory),
        cmocka_unit_test(test_lmdb),
        cmocka_unit_test(test_scans_race_memory),
        cmocka_unit_test(test_scans_race_lmdb),
    };

    bed_journal_above = "0";
    return cmocka_run_group_tests(tests, NULL, NULL);
}

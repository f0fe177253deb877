/*
 * compact_test.c - a compaction on an engine that fails, lacks space, or returns damaged records.
 *
 * Every write is checked: it deletes only what may go, and uncovers no older version.  Each case
 * runs on a compaction that walks the whole engine, and on one that visits only written keys.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "data/mvcc/mvcc.h"
#include "engine_bed.h"

#define KEYS 9
#define REVISIONS 14
#define TARGET 12
#define SLICE 4
#define EACH_VERSION(k, r)                                                               \
    for (int k = 0; k < KEYS; k++)                                                       \
        for (int r = 1; r <= REVISIONS; r++)

static struct bed bed;
static struct t4_engine_ops real;
static struct metrics metrics;
static struct mvcc *mvcc;
static struct {
    bool has[KEYS][REVISIONS + 1];
    unsigned calls, fail_at; /* reads and writes */
    unsigned full_writes;    /* so many writes have room for only one delete */
    unsigned writes, deletes, open_handles;
    struct buffer victim, copy; /* the key of the record with a wrong bit */
    bool is_in_name;
} engine;

/* The first key is written all the time, and every third one only at the beginning. */
static bool
is_written(int k, int r)
{
    return k % 3 == 2 ? r == 1 : k == 0 || (k + r) % 3 == 0;
}

static bool
is_tombstone(int k, int r)
{
    return r > 1 && k > 0 && (k + r) % 9 == 6;
}

static bool
must_stay(int k, int r)
{
    for (int later = r + 1; later <= TARGET; later++)
        if (is_written(k, later))
            return false;
    return is_written(k, r) && (r >= TARGET || !is_tombstone(k, r));
}

/* --- the engine --------------------------------------------------------------------- */

static t4_status
checked_write(struct t4_engine *e, struct t4_call *call, const struct t4_op *ops,
              size_t n, uint64_t flushed)
{
    struct buffer scratch = {0};
    unsigned deletes = 0;

    for (size_t i = 0; i < n; i++)
        deletes += ops[i].kind == T4_OP_DELETE && ops[i].key.data[0] == 'k';
    if (++engine.calls == engine.fail_at)
        return T4_E_NOMEM;
    if (engine.writes < engine.full_writes && deletes > 1)
        return T4_E_NOSPACE;
    assert_true(deletes <= SLICE + 1);
    engine.writes += deletes > 0;
    engine.deletes += deletes;
    for (const struct t4_op *op = ops; op < ops + n; op++) {
        struct t4_slice ikey;
        uint64_t r;

        if (op->key.data[0] == 'k' && record_key_decode(op->key, &scratch, &ikey, &r))
            engine.has[ikey.data[1] - 'a'][r] = op->kind == T4_OP_PUT;
    }
    buffer_free(&scratch);
    EACH_VERSION(k, r)
    {
        for (int older = 1; deletes > 0 && older < r; older++)
            assert_false(engine.has[k][older] && is_written(k, r) && !engine.has[k][r]);
        assert_true(deletes == 0 || engine.has[k][r] || !must_stay(k, r));
    }
    return real.write(e, call, ops, n, flushed);
}

static t4_status
disturbed(t4_status status, struct t4_slice *key, struct t4_slice *value)
{
    struct t4_slice *part = engine.is_in_name ? key : value;

    if (status == T4_OK && slice_equal(*key, buffer_slice(&engine.victim))) {
        buffer_clear(&engine.copy);
        buffer_append_slice(&engine.copy, *part);
        engine.copy.data[engine.is_in_name ? 1 : part->len - 1] ^= 16;
        *part = buffer_slice(&engine.copy);
    }
    return ++engine.calls == engine.fail_at ? T4_E_NOMEM : status;
}

static t4_status
disturbed_seek(struct t4_iter *it, struct t4_slice from, struct t4_slice *key,
               struct t4_slice *value)
{
    return disturbed(real.seek(it, from, key, value), key, value);
}

static t4_status
disturbed_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value)
{
    return disturbed(real.next(it, key, value), key, value);
}

static t4_status
counted_snap(struct t4_engine *e, struct t4_snap **out)
{
    return engine.open_handles++, real.snap(e, out);
}

static void
counted_snap_end(struct t4_snap *snap)
{
    engine.open_handles--, real.snap_end(snap);
}

static t4_status
counted_iter(struct t4_snap *snap, struct t4_iter **out)
{
    return engine.open_handles++, real.iter(snap, out);
}

static void
counted_iter_end(struct t4_iter *it)
{
    engine.open_handles--, real.iter_end(it);
}

/* --- compactions -------------------------------------------------------------------- */

/* Repeats what lacked memory or space, as the engine thread does. */
static t4_status
work(void)
{
    for (int i = 0; i < 1000; i++) {
        t4_status status = mvcc_work(mvcc, &(uint64_t){0}, &(struct error){0});

        assert_int_equal(engine.open_handles, 0);
        if (status == T4_E_NOTFOUND || status == T4_E_CORRUPT)
            return status == T4_E_NOTFOUND ? T4_OK : status;
    }
    return T4_E_TIMEOUT;
}

static void
begin(bool walks_all, size_t value_bytes)
{
    static const uint8_t value[3000];
    struct mvcc_options o = {
        .memtable_bytes = 60000, .flush_slice = SLICE, .metrics = &metrics};

    memset(&engine, 0, sizeof engine);
    bed_init(&bed, "memory", NULL);
    real = bed.ops;
    bed.ops.write = checked_write;
    bed.ops.seek = disturbed_seek;
    bed.ops.next = disturbed_next;
    bed.ops.snap = counted_snap;
    bed.ops.snap_end = counted_snap_end;
    bed.ops.iter = counted_iter;
    bed.ops.iter_end = counted_iter_end;
    bed_open(&bed);
    o.engine = bed.engine;
    assert_int_equal(mvcc_open(&o, &mvcc, &(struct mvcc_state){0}, &(struct error){0}),
                     T4_OK);
    for (int r = 1; r <= REVISIONS; r++) {
        for (int k = 0; k < KEYS; k++) {
            struct version v = {.stamp = (uint64_t)r, .flags = VERSION_TOMBSTONE};

            if (!is_tombstone(k, r))
                v = (struct version){.stamp = v.stamp,
                                     .create_revision = 1,
                                     .value = slice_of(value, value_bytes)};
            if (is_written(k, r))
                mvcc_insert(mvcc, slice_of((char[]){'k', (char)('a' + k)}, 2), &v);
        }
        mvcc_entry_done(mvcc, (uint64_t)r, r, 0);
        mvcc_publish(mvcc, (uint64_t)r, -1);
        if (r > 1 && r < REVISIONS)
            continue;
        mvcc_freeze(mvcc);
        assert_int_equal(work(), T4_OK);
    }
    if (walks_all) { /* a start forgets which keys were written */
        mvcc_free(mvcc);
        assert_int_equal(
            mvcc_open(&o, &mvcc, &(struct mvcc_state){0}, &(struct error){0}), T4_OK);
    }
    mvcc_compact(mvcc, 2);
    assert_int_equal(work(), T4_OK);
    engine.calls = engine.writes = engine.deletes = 0;
    metric_set(&metrics, METRIC_COMPACTED_VERSIONS, 0);
    mvcc_compact(mvcc, TARGET);
}

/* Returns false if damage has stopped the compaction. */
static bool
finish(void)
{
    t4_status status = work();
    bool is_done = mvcc_compacted_physically(mvcc) == TARGET;

    assert_true(is_done || status == T4_E_CORRUPT);
    EACH_VERSION(k, r)
    {
        assert_true(!is_done || engine.has[k][r] == must_stay(k, r));
    }
    buffer_free(&engine.victim);
    buffer_free(&engine.copy);
    mvcc_free(mvcc);
    bed_close(&bed);
    bed_destroy(&bed);
    return is_done;
}

static void
test_each_call_may_fail(void **unused)
{
    (void)unused;
    for (int walks_all = 0; walks_all < 2; walks_all++) {
        begin(walks_all, 10);
        assert_true(finish());
        assert_int_equal(metric_get(&metrics, METRIC_COMPACTED_VERSIONS), engine.deletes);
        assert_true(engine.writes <= engine.deletes / SLICE + 2); /* each costs a sync */
        for (unsigned n = engine.calls; n > 0; n--) {
            begin(walks_all, 10);
            engine.fail_at = n;
            assert_true(finish());
        }
    }
}

static void
test_a_full_disk_gets_smaller_writes(void **unused)
{
    (void)unused;
    for (int i = 0; i < 4; i++) {
        begin(i & 1, 10);
        engine.full_writes = i & 2 ? UINT_MAX : 1;
        assert_true(finish());
        assert_true(i & 2 ||
                    engine.writes <= engine.deletes / SLICE + 4); /* they grow again */
    }
}

/* A key keeps all its versions if one is damaged that would go, or would replace others. */
static void
test_each_record_may_be_damaged(void **unused)
{
    static const size_t sizes[] = {10, 1000, 3000};

    (void)unused;
    EACH_VERSION(k, r)
    {
        for (int i = 0; i < 8 && is_written(k, r); i++) {
            bool had[REVISIONS + 1], decides = r <= TARGET && k % 3 != 2;

            begin(i % 2, sizes[i / 2 % 3]);
            memcpy(had, engine.has[k], sizeof had);
            engine.is_in_name = i == 7; /* it must not make the walk skip other keys */
            record_key_encode(&engine.victim, slice_of((char[]){'k', (char)('a' + k)}, 2),
                              (uint64_t)r);
            if (finish())
                assert_false(decides && had[r]);
            else if (decides && !engine.is_in_name)
                assert_memory_equal(engine.has[k], had, sizeof had);
        }
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_call_may_fail),
        cmocka_unit_test(test_a_full_disk_gets_smaller_writes),
        cmocka_unit_test(test_each_record_may_be_damaged),
    };

    return cmocka_run_group_tests_name("compact", tests, NULL, NULL);
}

/*
 * sweep_test.c - the engine's hash survives everything that we do to the engine, and nothing else.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/crc32c.h"
#include "data/mvcc/engine_hash.h"
#include "data/mvcc/sweep.h"
#include "engine_bed.h"

#define KEYS 3000u /* several slices of a sweep */

struct world {
    struct bed bed;
    struct mvcc *mvcc;
    uint64_t index;
    int64_t compacted;
};

static struct t4_engine_ops real;
static enum { WORKS, FAILS_BEFORE, FAILS_AFTER } next_write;
static struct t4_slice unreachable_key;
static uint64_t hidden_records;

static t4_status
faulty_write(struct t4_engine *e, struct t4_call *call, const struct t4_op *ops, size_t n,
             uint64_t flushed)
{
    uint64_t before;
    t4_status status = real.flushed(e, &before);
    bool fails =
        next_write == FAILS_BEFORE || (next_write == FAILS_AFTER && flushed == before);

    if (next_write != FAILS_BEFORE)
        status = real.write(e, call, ops, n, flushed);
    next_write = WORKS;
    return fails ? T4_E_NOSPACE : status;
}

static t4_status
faulty_get(struct t4_snap *snap, struct t4_slice key, struct t4_slice *value)
{
    return slice_equal(key, unreachable_key) ? T4_E_NOTFOUND : real.get(snap, key, value);
}

static t4_status
faulty_stats(struct t4_engine *e, struct t4_engine_stats *out)
{
    t4_status status = real.stats(e, out);

    out->records += hidden_records;
    return status;
}

/* The one version that entry `index` creates.  The first entries create all user keys. */
static struct version
version_of(uint64_t index, uint8_t ikey[5])
{
    static const uint8_t zeros[3000];
    struct chance c = {index};
    struct version v = {.stamp = index, .create_revision = (int64_t)index, .version = 1};

    ikey[0] = index <= KEYS ? 'k' : "kkkls"[chance_below(&c, 5)];
    put_u32le(ikey + 1, (uint32_t)(index <= KEYS ? index : chance_below(&c, 300)));
    v.value = slice_of(zeros, chance_below(&c, index % 16 == 0 ? sizeof zeros : 20));
    if (index > KEYS && chance_below(&c, 4) == 0)
        v = (struct version){.stamp = index, .flags = VERSION_TOMBSTONE};
    return v;
}

static void
write_through(struct world *w, uint64_t last)
{
    while (w->index < last) {
        uint8_t ikey[5];
        struct version v = version_of(++w->index, ikey);

        mvcc_insert(w->mvcc, slice_of(ikey, sizeof ikey), &v);
        mvcc_entry_done(w->mvcc, w->index, (int64_t)w->index, 0);
    }
    mvcc_publish(w->mvcc, last, w->compacted);
}

/* Gives the hash an epoch, as t4 0.6.0 did in a data format below 5. */
static void
outdate_hash(struct world *w)
{
    struct t4_op op = {.kind = T4_OP_PUT, .key = HASH_KEY};
    struct buffer value = {0};
    struct mvcc_reader r;

    assert_int_equal(mvcc_read_begin(w->mvcc, &r), T4_OK);
    assert_int_equal(engine_get(w->bed.engine, r.snap, HASH_KEY, &op.value), T4_OK);
    buffer_append(&value, op.value.data, op.value.len - 4);
    mvcc_read_end(&r);
    value.data[1] = 1;
    buffer_append_u32(
        &value, crc32c(crc32c(0, HASH_KEY.data, HASH_KEY.len), value.data, value.len));
    op.value = buffer_slice(&value);
    next_write = WORKS;
    assert_int_equal(
        engine_write(w->bed.engine, &op, 1, mvcc_flushed_index(w->mvcc), NULL), T4_OK);
    buffer_free(&value);
}

/* As after a crash. */
static void
restart(struct world *w)
{
    struct mvcc_options o = {
        .engine = w->bed.engine, .memtable_bytes = 1 << 20, .flush_slice = 40};
    struct mvcc_state state;
    uint64_t last = w->index;

    mvcc_free(w->mvcc);
    assert_int_equal(mvcc_open(&o, &w->mvcc, &state, NULL), T4_OK);
    w->index = state.flushed;
    write_through(w, last);
}

static t4_status
work(struct world *w)
{
    uint64_t pause;
    t4_status status = mvcc_work(w->mvcc, &pause, &(struct error){0});

    assert_true(status == T4_OK || status == T4_E_NOTFOUND || status == T4_E_NOSPACE);
    return status;
}

static void
flush_through(struct world *w, uint64_t last)
{
    write_through(w, last);
    mvcc_freeze(w->mvcc);
    while (work(w) != T4_E_NOTFOUND)
        continue;
}

static void
world_open(struct world *w, const char *kind)
{
    *w = (struct world){0};
    bed_init(&w->bed, kind, NULL);
    real = w->bed.ops;
    w->bed.ops.write = faulty_write;
    w->bed.ops.get = faulty_get;
    w->bed.ops.stats = faulty_stats;
    bed_open(&w->bed);
    restart(w);
    flush_through(w, KEYS + 100);
}

static void
world_close(struct world *w)
{
    mvcc_free(w->mvcc);
    bed_destroy(&w->bed);
    unreachable_key = slice_of(NULL, 0);
    hidden_records = 0;
    next_write = WORKS;
}

static t4_status
finish_sweep(struct world *w)
{
    struct sweep_slice slice = {0};
    t4_status status = T4_OK;

    while (status == T4_OK && !slice.is_last)
        status = mvcc_sweep(w->mvcc, &slice, NULL);
    return status;
}

static t4_status
check_system(struct world *w)
{
    struct mvcc_reader r;
    t4_status status;

    assert_int_equal(mvcc_read_begin(w->mvcc, &r), T4_OK);
    status = mvcc_check_system(&r, NULL);
    mvcc_read_end(&r);
    return status;
}

/* --- no false alarm ----------------------------------------------------------------- */

static enum mvcc_mark
put_mark(struct mvcc_piece *p, struct buffer *value)
{
    buffer_append_u64(value, p->records.len);
    return p->records.len % 2 ? MVCC_MARK_PUT : MVCC_MARK_DELETE;
}

static void
free_piece(struct mvcc_piece *p)
{
    buffer_free(&p->records);
}

/* The pieces overlap, as they do after a crash, or if a client has asked for a key early. */
static void
install(struct world *w, uint64_t first)
{
    struct mvcc_piece p = {.mark = put_mark, .done = free_piece};

    for (uint64_t i = first; i < first + 50 + first % 2; i++) {
        struct buffer key = {0}, value = {0};

        record_key_encode(&key, slice_of((uint8_t[]){'l', (uint8_t)i}, 2), 1);
        record_value_encode(&value, buffer_slice(&key), &(struct version){0});
        mvcc_piece_add(&p, buffer_slice(&key), buffer_slice(&value));
        buffer_free(&key);
        buffer_free(&value);
    }
    mvcc_install(w->mvcc, &p);
    while (p.records.len > 0)
        work(w);
}

static void
do_something(struct world *w, struct chance *c)
{
    switch (chance_below(c, 16)) {
    case 0: restart(w); break;
    case 1: next_write = chance_below(c, 2) ? FAILS_BEFORE : FAILS_AFTER; break;
    case 2: install(w, chance_below(c, 200)); break;
    case 3:
        w->compacted = (int64_t)w->index;
        write_through(w, w->index + 1);
        mvcc_compact(w->mvcc, w->compacted);
        break;
    case 4:
    case 5:
        write_through(w, w->index + chance_below(c, 150));
        mvcc_freeze(w->mvcc);
        break;
    default: work(w);
    }
}

static void
our_own_writes_keep_the_hash(void **kind)
{
    struct chance c = {test_seed()};
    unsigned sweeps = 0, hashes = 0;
    struct world w;

    world_open(&w, *kind);
    for (unsigned round = 1; round < 300; round++) {
        struct sweep_slice slice;
        struct error error;

        for (int i = 0; i < 4; i++)
            do_something(&w, &c);
        if (round % 100 == 0) {
            outdate_hash(&w);
            restart(&w);
        }
        if (mvcc_sweep(w.mvcc, &slice, &error) != T4_OK)
            fail_msg("round %u: %s", round, error.message);
        assert_int_equal(check_system(&w), T4_OK);
        assert_false(slice.made_hash && round < 100);
        sweeps += slice.is_last;
        hashes += slice.made_hash;
    }
    assert_true(sweeps > 10 && hashes >= 2);
    world_close(&w);
}

/* --- damage that leaves all checksums intact ---------------------------------------- */

enum harm { LOST, ALTERED, EXTRA, UNREACHABLE, HARMS };

/* Harms the first record from `from` on.  Free the result after the world. */
static struct buffer
harm(struct world *w, const char *from, enum harm how)
{
    struct buffer key = {0}, value = {0};
    struct t4_op op = {.kind = how == LOST ? T4_OP_DELETE : T4_OP_PUT};
    struct mvcc_reader r;
    struct version v;

    assert_int_equal(mvcc_read_begin(w->mvcc, &r), T4_OK);
    assert_int_equal(engine_iter(w->bed.engine, r.snap, &r.iter), T4_OK);
    assert_int_equal(
        engine_seek(w->bed.engine, r.iter, slice_str(from), &op.key, &op.value), T4_OK);
    buffer_assign(&key, op.key);
    key.data[key.len - 1] ^= how == EXTRA;
    op.key = buffer_slice(&key);
    if (how != LOST) {
        assert_true(record_value_decode(op.value, &v));
        v.sub += how == ALTERED;
        record_value_encode(&value, op.key, &v);
    }
    mvcc_read_end(&r);
    op.value = buffer_slice(&value);
    assert_int_equal(engine_write(w->bed.engine, &op, 1, w->index, NULL), T4_OK);
    if (how == UNREACHABLE)
        unreachable_key = op.key;
    buffer_free(&value);
    return key;
}

static void
expect_found(const char *from, enum harm how, bool at_start)
{
    struct buffer key;
    struct world w;

    world_open(&w, "memory");
    install(&w, 1);
    key = harm(&w, from, how);
    restart(&w);
    assert_int_equal(check_system(&w), at_start ? T4_E_CORRUPT : T4_OK);
    assert_int_equal(finish_sweep(&w), T4_E_CORRUPT);
    world_close(&w);
    buffer_free(&key);
}

static void
any_other_change_is_found(void **unused)
{
    (void)unused;
    for (enum harm how = 0; how < HARMS; how++) {
        expect_found("k\x80", how, false);
        expect_found("s", how, true);
    }
    expect_found("l", LOST, false);
    expect_found("\1n", LOST, false);
    expect_found("\1hydration", LOST, true);
}

static void
a_sweep_continues_after_a_restart(void **unused)
{
    struct sweep_slice slice;
    struct buffer key;
    struct world w;
    int starts = 0;

    (void)unused;
    world_open(&w, "memory");
    key = harm(&w, "k", LOST);
    flush_through(&w, w.index + 500); /* later writes do not cover it up */
    while (mvcc_sweep(w.mvcc, &slice, NULL) == T4_OK) {
        assert_true(++starts < 5 && mvcc_sweep_is_unsaved(w.mvcc));
        assert_int_equal(mvcc_sweep_save(w.mvcc, NULL), T4_OK);
        restart(&w);
    }
    assert_true(starts > 1);
    world_close(&w);
    buffer_free(&key);
}

static void
an_older_release_may_write(void **unused)
{
    struct buffer compacted, lost;
    struct world w;

    (void)unused;
    world_open(&w, "memory");
    compacted = harm(&w, "s", LOST);
    outdate_hash(&w);
    restart(&w);
    assert_int_equal(check_system(&w), T4_OK);
    hidden_records = 1;
    assert_int_equal(finish_sweep(&w), T4_E_CORRUPT);
    hidden_records = 0;
    assert_int_equal(finish_sweep(&w), T4_OK);
    assert_int_equal(mvcc_sweep_save(w.mvcc, NULL), T4_OK);
    lost = harm(&w, "s", LOST);
    restart(&w);
    assert_int_equal(check_system(&w), T4_E_CORRUPT);
    world_close(&w);
    buffer_free(&compacted);
    buffer_free(&lost);
}

int
main(void)
{
    static char memory[] = "memory", lmdb[] = "lmdb";
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_prestate(our_own_writes_keep_the_hash, memory),
        cmocka_unit_test_prestate(our_own_writes_keep_the_hash, lmdb),
        cmocka_unit_test(any_other_change_is_found),
        cmocka_unit_test(a_sweep_continues_after_a_restart),
        cmocka_unit_test(an_older_release_may_write),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

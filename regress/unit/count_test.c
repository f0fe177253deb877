/*
 * count_test.c - stored counts and cached excerpts are exact, and they save the walks.
 *
 * A seeded history compares ranges with plain walks, on both engines, with crashes between
 * any two slices.  The tests of cost count the engine's seeks and steps, not time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdlib.h>

#include "base/env/thread.h"
#include "data/mvcc/count.h"
#include "data/txn/txn.h"
#include "engine_bed.h"
#include "format/wire/decode.h"

#define KEYS (20 * INTERVAL_KEYS)
#define REVISIONS_MAX 20000
#define LONG_LIST (400 * INTERVAL_KEYS)
/* A page may walk a few intervals.  Assertions add two walks of 200 keys. */
#define PAGE_STEPS (8 * INTERVAL_KEYS + 900)

enum write { PUT, DELETE, DELETE_AND_PUT };

struct logged {
    enum write how;
    uint64_t first, n;
};

struct world {
    struct logged *log; /* by revision */
    struct bed bed;
    struct mvcc *mvcc;
    struct chance chance;
    int64_t revision, compacted; /* each entry has its revision as its index */
    bool log_is_old;             /* its entries do not say which puts create a key */
    _Atomic int64_t published;
    _Atomic bool stop;
    _Atomic unsigned wrong;
};

/* --- an engine that counts its steps ------------------------------------------------ */

static struct t4_engine_ops plain;
static _Thread_local uint64_t steps;

static t4_status
counted_seek(struct t4_iter *it, struct t4_slice to, struct t4_slice *key,
             struct t4_slice *value)
{
    steps++;
    return plain.seek(it, to, key, value);
}

static t4_status
counted_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value)
{
    steps++;
    return plain.next(it, key, value);
}

/* An older release writes everything but the counts. */
static t4_status
write_as_before(struct t4_engine *e, struct t4_call *call, const struct t4_op *ops,
                size_t n, uint64_t flushed)
{
    struct t4_op *kept = calloc(n + 1, sizeof *kept);
    size_t n_kept = 0;
    t4_status status;

    for (size_t i = 0; i < n; i++)
        if (ops[i].key.data[0] != 1 || slice_equal(ops[i].key, slice_str("\1state")))
            kept[n_kept++] = ops[i];
    status = plain.write(e, call, kept, n_kept, flushed);
    free(kept);
    return status;
}

static bool is_older_release;

static t4_status
chosen_write(struct t4_engine *e, struct t4_call *call, const struct t4_op *ops, size_t n,
             uint64_t flushed)
{
    return (is_older_release ? write_as_before : plain.write)(e, call, ops, n, flushed);
}

/* --- a database --------------------------------------------------------------------- */

static void
publish(struct world *w)
{
    mvcc_publish(w->mvcc, (uint64_t)w->revision, w->compacted);
    w->published = w->revision;
}

static void
start(struct world *w)
{
    struct mvcc_options o = {
        .engine = w->bed.engine, .memtable_bytes = 200 * KEYS, .flush_slice = KEYS / 4};
    struct mvcc_state state;

    assert_int_equal(mvcc_open(&o, &w->mvcc, &state, NULL), T4_OK);
    w->revision = state.revision;
}

static void
world_open(struct world *w, const char *engine)
{
    *w = (struct world){.chance = {test_seed()},
                        .log = calloc(REVISIONS_MAX, sizeof *w->log)};
    bed_init(&w->bed, engine, NULL);
    plain = w->bed.ops;
    w->bed.ops.seek = counted_seek;
    w->bed.ops.next = counted_next;
    w->bed.ops.write = chosen_write;
    bed_open(&w->bed);
    start(w);
    publish(w);
}

static void
world_close(struct world *w)
{
    mvcc_free(w->mvcc);
    free(w->log);
    bed_destroy(&w->bed);
}

static bool
work(struct world *w)
{
    uint64_t pause;
    t4_status status = mvcc_work(w->mvcc, &pause, NULL);

    assert_true(status == T4_OK || status == T4_E_NOTFOUND);
    return status == T4_OK;
}

static void
flush(struct world *w)
{
    publish(w);
    do
        mvcc_freeze(w->mvcc);
    while (work(w));
}

static void
restart(struct world *w)
{
    flush(w);
    mvcc_free(w->mvcc);
    start(w);
    publish(w);
}

/* An internal key.  Its number is in binary, so it contains zero bytes. */
struct name {
    uint8_t bytes[9];
};
#define IKEY(name) slice_of((name).bytes, 9)
#define KEY(name) slice_of((name).bytes + 1, 8)

static struct name
name_of(uint64_t number)
{
    struct name n = {{SPACE_KEYS}};

    put_u64be(n.bytes + 1, number);
    return n;
}

/* Writes keys [first, first + n) as one revision, and does not publish it. */
static void
write_keys(struct world *w, enum write how, uint64_t first, uint64_t n)
{
    static const uint8_t zeros[2100];
    struct mvcc_reader r;

    w->revision++;
    assert_true(w->revision < REVISIONS_MAX);
    w->log[w->revision] = (struct logged){how, first, n};
    assert_int_equal(mvcc_read_begin(w->mvcc, &r), T4_OK);
    for (uint64_t i = first; i < first + n; i++) {
        struct version old, v = {.stamp = (uint64_t)w->revision};
        struct name name = name_of(i);
        bool existed =
            mvcc_get(&r, IKEY(name), v.stamp - 1, &old) == T4_OK && old.flags == 0;

        if (how == DELETE)
            v.flags = VERSION_TOMBSTONE;
        else
            v.create_revision = how == PUT && existed ? old.create_revision : w->revision;
        if (!w->log_is_old)
            v.change = existed == (how != DELETE) ? CHANGE_NONE
                       : existed                  ? CHANGE_DELETES
                                                  : CHANGE_CREATES;
        if (how !=
            DELETE) /* a few are too large for an excerpt, and for a count to read */
            v.value = slice_of(zeros, i % 200 == 99 ? sizeof zeros
                                                    : chance_below(&w->chance, 4));
        mvcc_insert(w->mvcc, IKEY(name), &v);
    }
    mvcc_read_end(&r);
    mvcc_entry_done(w->mvcc, (uint64_t)w->revision, w->revision, 0);
}

/* Loses the memtables, perhaps in the middle of a flush, and replays the log. */
static void
crash(struct world *w)
{
    int64_t newest = w->revision;

    mvcc_free(w->mvcc);
    start(w);
    while (w->revision < newest) {
        struct logged entry = w->log[w->revision + 1];

        write_keys(w, entry.how, entry.first, entry.n);
    }
    publish(w);
}

/* --- ways to count ------------------------------------------------------------------ */

static int64_t
walked(struct mvcc_reader *r, struct name lo, struct name hi, int64_t revision)
{
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    int64_t n = 0;

    mvcc_walk_begin(&walk, r, IKEY(lo), IKEY(hi), (uint64_t)revision);
    while (mvcc_walk_next(&walk, &ikey, &v) == T4_OK)
        n++;
    mvcc_walk_end(&walk);
    return n;
}

/* Returns RangeResponse.count, and frees the response. */
static int64_t
count_in(struct chain *response)
{
    uint8_t *bytes = calloc(1, response->length);
    struct byte_reader in = reader_of(slice_of(bytes, response->length));
    struct wire_field f;
    int64_t count = 0;

    chain_copy(response, bytes);
    while (wire_next_field(&in, &f))
        if (f.number == 4)
            count = (int64_t)f.v;
    free(bytes);
    chain_free(response);
    return count;
}

/* Reads as the server does: first in a hurry, then without a limit. -1 on failure. */
static int64_t
counted(struct mvcc_reader *r, const struct range_request *q, uint32_t max_keys)
{
    struct response_header header = {0};
    struct chain out;
    bool too_long;

    chain_init(&out);
    if (range_read(r, q, q->revision, &header, max_keys, &too_long, NULL, &out) !=
        ETCD_OK)
        return -1;
    return too_long ? counted(r, q, 0) : count_in(&out);
}

static int64_t
counted_in_chunks(struct mvcc_reader *r, const struct range_request *q, uint32_t max_keys)
{
    struct range_progress p = {.revision = q->revision};
    struct chain out;

    chain_init(&out);
    while (!p.done && range_read_chunk(r, q, SIZE_MAX, max_keys, &p, &out) == ETCD_OK)
        chain_free(&out);
    buffer_free(&p.next);
    return p.done ? p.count : -1;
}

/* A filter that lets every key pass keeps a range away from the excerpts. */
static bool
excerpts_agree(struct mvcc_reader *r, struct range_request q)
{
    struct response_header header = {0};
    struct buffer bytes[2] = {{0}};
    bool refused = false, same;

    for (int i = 0; i < 2; i++) {
        struct chain out;

        chain_init(&out);
        q.min_mod_revision = i;
        refused |= range_read(r, &q, q.revision, &header, 0, NULL, NULL, &out) != ETCD_OK;
        chain_copy(&out, buffer_reserve(&bytes[i], out.length + 1));
        bytes[i].len = out.length;
        chain_free(&out);
    }
    same = slice_equal(buffer_slice(&bytes[0]), buffer_slice(&bytes[1]));
    buffer_free(&bytes[0]);
    buffer_free(&bytes[1]);
    return refused ? q.revision < mvcc_compacted(r->mvcc) : same;
}

/* Reads a random range at the revision, in a random way. */
static bool
range_is_right(struct mvcc_reader *r, struct chance *c, int64_t revision)
{
    struct name lo = name_of(chance_below(c, 2) * chance_below(c, KEYS));
    struct name hi = name_of(KEYS - chance_below(c, 2) * chance_below(c, KEYS));
    struct range_request q = {KEY(lo), KEY(hi), .revision = revision,
                              .limit = (int64_t)chance_below(c, 8)};
    uint32_t max_keys = 1 + (uint32_t)chance_below(c, KEYS);
    int64_t n;

    for (int i = 0; i < 3; i++) {
        struct range_request longer = q;

        longer.limit = (int64_t)chance_below(c, KEYS);
        if (!excerpts_agree(r, longer))
            return false;
    }
    q.count_only = chance_below(c, 2);
    n = chance_below(c, 4) == 0 ? counted_in_chunks(r, &q, max_keys)
                                : counted(r, &q, max_keys);
    return n < 0 ? revision < mvcc_compacted(r->mvcc) : n == walked(r, lo, hi, revision);
}

static int64_t
revision_up_to(struct chance *c, int64_t newest)
{
    int64_t back = (int64_t)chance_below(c, 1u << chance_below(c, 8));

    return newest > back ? newest - back : 1;
}

static void
check(struct world *w, int64_t revision)
{
    struct mvcc_reader r;

    assert_int_equal(mvcc_read_begin(w->mvcc, &r), T4_OK);
    assert_true(range_is_right(&r, &w->chance, revision));
    mvcc_read_end(&r);
}

/* --- exact counts ------------------------------------------------------------------- */

static void
write_some(struct world *w)
{
    struct chance *c = &w->chance;
    enum write how = (enum write)chance_below(c, 3);
    uint64_t n = 1 + chance_below(c, chance_below(c, 15) == 0 ? KEYS / 2 : 4);

    /* One key comes and goes all the time, like a lock. */
    write_keys(w, how, chance_below(c, 3) == 0 ? KEYS / 2 : chance_below(c, KEYS), n);
}

static void
make_history(struct world *w)
{
    write_some(w);
    switch (chance_below(&w->chance, 40)) {
    case 0: /* a transaction counts uncommitted writes, and then its leader is deposed */
        write_some(w);
        check(w, w->revision);
        w->revision = w->published;
        mvcc_roll_back(w->mvcc, (uint64_t)w->revision, w->revision);
        break;
    case 1:
        w->compacted +=
            (int64_t)chance_below(&w->chance, (uint64_t)(w->revision - w->compacted + 1));
        break;
    case 2:
    case 3: mvcc_freeze(w->mvcc); break;
    case 4: w->log_is_old = !w->log_is_old; break;
    default: break;
    }
    publish(w);
    mvcc_compact(w->mvcc, w->compacted);
    if (chance_below(&w->chance, 2) == 0)
        work(w);
}

static void
test_counts_match_walks(void **engine)
{
    struct world w;

    world_open(&w, *engine);
    for (int round = 1; round <= 60; round++) {
        int64_t began = w.revision;
        struct mvcc_reader slow; /* writes, flushes and other counts overtake it */

        assert_int_equal(mvcc_read_begin(w.mvcc, &slow), T4_OK);
        for (int i = 0; i < 25; i++) {
            make_history(&w);
            if (chance_below(&w.chance, 4) == 0)
                assert_true(
                    range_is_right(&slow, &w.chance, revision_up_to(&w.chance, began)));
            if (chance_below(&w.chance, 3) == 0)
                check(&w, revision_up_to(&w.chance, w.revision));
        }
        mvcc_read_end(&slow);
        if (round % 20 == 0)
            restart(&w);
        else if (mvcc_is_flushing(w.mvcc) || round % 7 == 0)
            crash(&w);
    }
    world_close(&w);
}

static void *
count_until_stopped(void *arg)
{
    struct world *w = arg;
    struct chance chance = {7};

    for (int i = 0; i < 1000 && !w->stop; i++) {
        int64_t revision = revision_up_to(&chance, w->published);
        struct mvcc_reader r;

        CHECK(mvcc_read_begin(w->mvcc, &r) == T4_OK);
        w->wrong += !range_is_right(&r, &chance, revision);
        mvcc_read_end(&r);
    }
    return NULL;
}

static void
test_counts_beside_a_writer(void **engine)
{
    struct thread reader;
    struct world w;

    world_open(&w, *engine);
    thread_start(&reader, "count", count_until_stopped, &w);
    for (int i = 0; i < 500; i++) {
        make_history(&w);
        check(&w, w.revision);
    }
    w.stop = true;
    thread_join(&reader);
    assert_int_equal(w.wrong, 0);
    world_close(&w);
}

/* Reads keys from `first` on, and returns the count.  `steps` then has its cost. */
static int64_t
list(struct world *w, uint64_t first, int64_t revision, int64_t limit)
{
    struct name lo = name_of(first);
    struct range_request q = {KEY(lo), slice_of("", 1), .revision = revision,
                              .limit = limit};
    struct mvcc_reader r;
    int64_t count;

    publish(w);
    assert_int_equal(mvcc_read_begin(w->mvcc, &r), T4_OK);
    steps = 0;
    count = counted(&r, &q, 0);
    mvcc_read_end(&r);
    return count;
}

static int64_t
page(struct world *w, uint64_t first, int64_t revision)
{
    return list(w, first, revision, 10);
}

/* Reads all keys often enough to fill the cache of excerpts. */
static void
list_often(struct world *w, int64_t count)
{
    for (int i = 0; i < 10; i++)
        assert_int_equal(list(w, 0, w->revision, 0), count);
}

static void
test_excerpts_outlive_only_other_writes(void **engine)
{
    struct world w;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, 90);
    flush(&w);
    list_often(&w, 90);
    write_keys(&w, PUT, 95, 1);
    assert_int_equal(list(&w, 0, w.revision, 0), 91);
    assert_in_range(steps, 1, 30);
    write_keys(&w, DELETE, 50, 1);
    list_often(&w, 90);
    assert_int_equal(list(&w, 0, w.revision - 1, 0), 91);
    write_keys(&w, DELETE, 60, 1);
    flush(&w); /* now no memtable shows that change */
    list_often(&w, 89);
    world_close(&w);
}

static void
test_a_restore_forgets_the_counts(void **engine)
{
    struct mvcc_state state = {.flushed = 10, .revision = 10};
    struct world w;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, KEYS);
    assert_int_equal(page(&w, 0, w.revision), KEYS);
    mvcc_exclude_readers(w.mvcc);
    mvcc_reset(w.mvcc, w.bed.engine); /* nothing was flushed, so it is empty */
    assert_int_equal(
        mvcc_seed(w.mvcc, &state, &(struct mvcc_piece){0}, slice_str("m"), NULL), T4_OK);
    mvcc_admit_readers(w.mvcc, true);
    mvcc_hydrated(w.mvcc);
    w.revision = state.revision;
    write_keys(&w, PUT, 0, 20);
    assert_int_equal(page(&w, 0, w.revision), 20);
    world_close(&w);
}

/* LMDB remembers the seeks that skip old versions, but only until the next write. */
static void
test_repeated_walks_over_many_versions(void **engine)
{
    struct mvcc_reader r[3];
    int64_t revision[3];
    struct world w;

    world_open(&w, *engine);
    for (int i = 0; i < 3; i++) {
        /* Each round adds a key between others, and leaves most pages unchanged. */
        for (int version = 0; version < 100; version++)
            for (uint64_t key = 0; key < 40; key++)
                if (i == 0 || (version == 0 && key == 30))
                    write_keys(&w, PUT, 3 * key + (uint64_t)i, 1);
        flush(&w);
        revision[i] = w.revision;
        assert_int_equal(mvcc_read_begin(w.mvcc, &r[i]), T4_OK);
        for (int old = 0; old <= i; old++)
            for (uint64_t first = 0; first < 4; first++) {
                struct mvcc_reader now;

                assert_int_equal(mvcc_read_begin(w.mvcc, &now), T4_OK);
                assert_int_equal(walked(old < i ? &r[old] : &now, name_of(3 * first),
                                        name_of(120), revision[old]),
                                 40 + old - first);
                assert_int_equal(walked(&now, name_of(0), name_of(120), 36), 35);
                mvcc_read_end(&now);
            }
    }
    for (int i = 0; i < 3; i++)
        mvcc_read_end(&r[i]);
    world_close(&w);
}

/* --- costs -------------------------------------------------------------------------- */

static void
test_a_page_does_not_walk_the_list(void **engine)
{
    struct world w;
    int64_t pinned;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, LONG_LIST);
    pinned = w.revision;
    write_keys(&w, DELETE, 0, 1);
    restart(&w);
    assert_int_equal(page(&w, 0, pinned), LONG_LIST);
    assert_in_range(steps, 1, PAGE_STEPS);
    for (int i = 1; i < 40; i++) {
        uint64_t first = (uint64_t)i * LONG_LIST / 40;

        write_keys(&w, DELETE, LONG_LIST - first, 3);
        write_keys(&w, PUT, LONG_LIST + (uint64_t)i, 1);
        if (i == 20)
            mvcc_compact(w.mvcc, w.compacted = pinned);
        if (i % 4 == 0)
            flush(&w);
        assert_int_equal(page(&w, first, pinned), LONG_LIST - first);
        assert_in_range(steps, 1, PAGE_STEPS);
        assert_int_equal(page(&w, 0, w.revision), LONG_LIST - 1 - 2 * i);
        assert_in_range(steps, 1, PAGE_STEPS);
    }
    world_close(&w);
}

/* Changes all over the list leave no interval as it was. */
static void
test_a_page_in_the_past_does_not_walk_what_has_changed(void **engine)
{
    struct world w;
    int64_t pinned;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, LONG_LIST);
    pinned = w.revision;
    for (uint64_t key = 0; key < LONG_LIST; key += INTERVAL_KEYS / 2)
        write_keys(&w, DELETE, key, 1);
    restart(&w);
    assert_int_equal(page(&w, 0, w.revision), LONG_LIST - 800);
    assert_int_equal(page(&w, 5, pinned + 1), LONG_LIST - 5);
    assert_in_range(steps, 1, PAGE_STEPS);
    world_close(&w);
}

static uint64_t
records(struct world *w)
{
    struct t4_engine_stats stats = {.size = sizeof stats};

    assert_int_equal(engine_stats(w->bed.engine, &stats), T4_OK);
    return stats.records;
}

static void
test_counts_of_an_older_release_are_void(void **engine)
{
    struct world w;
    int64_t pinned;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, LONG_LIST);
    restart(&w);
    is_older_release = true;
    write_keys(&w, DELETE, 100, 100);
    publish(&w);
    mvcc_freeze(w.mvcc);
    while (mvcc_flushed_index(w.mvcc) < (uint64_t)w.revision)
        work(&w);
    is_older_release = false;
    crash(&w);
    pinned = w.revision - 1;
    assert_int_equal(page(&w, 0, w.revision), LONG_LIST - 100);
    /* They are made again in slices, and writes go on in between. */
    for (uint64_t i = 0; i < 6; i++) {
        write_keys(&w, DELETE, LONG_LIST - 1 - i * 900 * (INTERVAL_KEYS / 16), 1);
        publish(&w);
        mvcc_freeze(w.mvcc);
        assert_true(work(&w));
        assert_int_equal(page(&w, 0, w.revision), LONG_LIST - 101 - i);
    }
    flush(&w);
    assert_int_equal(page(&w, 0, w.revision), LONG_LIST - 106);
    assert_in_range(steps, 1, PAGE_STEPS);
    /* The journal does not reach back so far, so this walks the changed intervals. */
    assert_int_equal(page(&w, 0, pinned), LONG_LIST);
    assert_in_range(steps, 1, 2 * PAGE_STEPS);
    world_close(&w);
}

static void
test_the_counts_shrink_with_the_data(void **engine)
{
    struct world w;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, LONG_LIST);
    flush(&w);
    assert_true(records(&w) > LONG_LIST + 10);
    write_keys(&w, DELETE, 0, LONG_LIST);
    write_keys(&w, PUT, 0, 1);
    mvcc_compact(w.mvcc, w.compacted = w.revision);
    flush(&w);
    assert_int_equal(records(&w), 5); /* the key, state, hash, head and one group */
    world_close(&w);
}

static void
test_a_damaged_count_is_noticed(void **engine)
{
    struct t4_op op = {.kind = T4_OP_PUT};
    struct buffer value = {0};
    struct mvcc_reader r;
    struct t4_iter *it;
    struct world w;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, KEYS);
    flush(&w);
    assert_int_equal(mvcc_read_begin(w.mvcc, &r), T4_OK);
    assert_int_equal(engine_iter(w.bed.engine, r.snap, &it), T4_OK);
    assert_int_equal(engine_seek(w.bed.engine, it, slice_of("\1n\0\0\0\0\0\0\0\0tl", 12),
                                 &op.key, &op.value),
                     T4_OK);
    buffer_assign(&value, op.value);
    value.data[0] ^= 1;
    op.value = buffer_slice(&value);
    assert_int_equal(engine_write(w.bed.engine, &op, 1, (uint64_t)w.revision, NULL),
                     T4_OK);
    engine_iter_end(w.bed.engine, it);
    mvcc_read_end(&r);
    assert_int_equal(page(&w, 0, w.revision), -1);
    buffer_free(&value);
    world_close(&w);
}

static bool
holds_nothing(void *arg, struct t4_slice ikey)
{
    (void)arg;
    (void)ikey;
    return false;
}

/* Since revision 10, or INT64_MIN. */
static int64_t
growth(struct world *w, uint64_t first, int64_t revision)
{
    struct name lo = name_of(first);
    struct mvcc_reader r;
    t4_status status;
    int64_t keys;

    publish(w);
    assert_int_equal(mvcc_read_begin(w->mvcc, &r), T4_OK);
    status = mvcc_count_growth(&r, IKEY(lo), slice_str("l"), 10, revision, &keys);
    mvcc_read_end(&r);
    assert_true(status == T4_OK || status == T4_E_UNAVAILABLE);
    return status == T4_OK ? keys : INT64_MIN;
}

static void
test_growth_needs_no_keys_of_the_checkpoint(void **engine)
{
    struct mvcc_state state = {.flushed = 10, .revision = 10};
    struct world w;

    world_open(&w, *engine);
    assert_int_equal(
        mvcc_seed(w.mvcc, &state, &(struct mvcc_piece){0}, slice_str("m"), NULL), T4_OK);
    mvcc_hydrate(w.mvcc, holds_nothing, NULL);
    w.revision = state.revision;
    write_keys(&w, PUT, 0, KEYS);
    write_keys(&w, DELETE, 0, 10);
    w.compacted = w.revision;
    flush(&w);
    write_keys(&w, DELETE_AND_PUT, 5, 10);
    assert_int_equal(growth(&w, 7, 11), KEYS - 7);
    assert_int_equal(growth(&w, 7, 13), KEYS - 7);
    assert_int_equal(growth(&w, 0, 13), KEYS - 5);
    /* The checkpoint may have this key. */
    w.log_is_old = true;
    write_keys(&w, PUT, 2 * KEYS, 1);
    assert_int_equal(growth(&w, 0, 13), KEYS - 5);
    assert_int_equal(growth(&w, 0, 14), INT64_MIN);
    flush(&w);
    assert_int_equal(growth(&w, 0, 14), INT64_MIN);
    world_close(&w);
}

static void
test_the_head_of_a_queue_skips_deleted_keys(void **engine)
{
    struct world w;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, LONG_LIST);
    write_keys(&w, DELETE, 0, LONG_LIST - 100);
    flush(&w);
    assert_int_equal(page(&w, 0, w.revision), 100);
    assert_in_range(steps, 1, PAGE_STEPS);
    for (uint64_t left = 100; left > 0; left -= 5) {
        write_keys(&w, DELETE, LONG_LIST - left, 5);
        assert_int_equal(page(&w, 0, w.revision), left - 5);
        assert_in_range(steps, 1, PAGE_STEPS);
    }
    world_close(&w);
}

static void
test_a_count_in_the_past_skips_the_versions_of_a_hot_key(void **engine)
{
    struct world w;

    world_open(&w, *engine);
    write_keys(&w, PUT, 0, 20);
    for (int i = 0; i < 3 * PAGE_STEPS; i++)
        write_keys(&w, PUT, 15, 1);
    flush(&w);
    assert_int_equal(page(&w, 0, 2), 20);
    assert_in_range(steps, 1, PAGE_STEPS);
    world_close(&w);
}

#define ON(test, engine)                                                                 \
    {                                                                                    \
#test " on " engine, test, NULL, NULL, (char[])                                  \
        {                                                                                \
            engine                                                                       \
        }                                                                                \
    }

int
main(void)
{
    const struct CMUnitTest tests[] = {
        ON(test_counts_match_walks, "memory"),
        ON(test_counts_match_walks, "lmdb"),
        ON(test_counts_beside_a_writer, "memory"),
        ON(test_excerpts_outlive_only_other_writes, "lmdb"),
        ON(test_a_restore_forgets_the_counts, "memory"),
        ON(test_counts_of_an_older_release_are_void, "lmdb"),
        ON(test_growth_needs_no_keys_of_the_checkpoint, "memory"),
        ON(test_the_counts_shrink_with_the_data, "memory"),
        ON(test_a_damaged_count_is_noticed, "memory"),
        ON(test_repeated_walks_over_many_versions, "lmdb"),
        ON(test_a_page_does_not_walk_the_list, "lmdb"),
        ON(test_a_page_in_the_past_does_not_walk_what_has_changed, "memory"),
        ON(test_a_count_in_the_past_skips_the_versions_of_a_hot_key, "memory"),
        ON(test_the_head_of_a_queue_skips_deleted_keys, "memory"),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

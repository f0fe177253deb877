/*
 * digest_test.c - equal data has equal hashes, however it is stored, and other data has not.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/memory.h"
#include "data/mvcc/mvcc.h"
#include "data/mvcc/running_hash.h"
#include "engine_bed.h"
#include "node/checking/checking_int.h"

#define ENTRIES 30000u

/* A server of another version would take any other values for wrong data. */
static void
digests_never_change(void **state)
{
    struct version v = {7, 1, 0, CHANGE_UNKNOWN, 3, 2, 99, slice_str("value")};

    (void)state;
    assert_int_equal(digest_version(slice_str("kkey"), &v), 0xe096de9e5f555561);
    assert_int_equal(digest_version(slice_str("skey"), &v), 0xbb47a508360093d0);
    v.flags = VERSION_TOMBSTONE;
    assert_int_equal(digest_version(slice_str("kkey"), &v), 0x53abfbf46a050e90);
    assert_int_equal(digest_entry(9, 7, 5), 0x8e22aff43a34876a);
}

static void
every_field_counts(void **state)
{
    const struct version v = {7, 1, 0, CHANGE_UNKNOWN, 3, 2, 99, slice_str("value")};
    struct version other[] = {v, v, v, v, v, v, v};
    uint64_t digest = digest_version(slice_str("ka"), &v);

    (void)state;
    other[0].stamp++;
    other[1].sub++;
    other[2].flags = VERSION_TOMBSTONE;
    other[3].create_revision++;
    other[4].version++;
    other[5].lease++;
    other[6].value = slice_str("valuf");
    for (size_t i = 0; i < sizeof other / sizeof *other; i++)
        assert_int_not_equal(digest_version(slice_str("ka"), &other[i]), digest);
    assert_int_not_equal(digest_version(slice_str("kb"), &v), digest);
}

/* --- slices ------------------------------------------------------------------------- */

struct replica {
    struct bed bed;
    struct mvcc *mvcc;
};

static void
replica_open(struct replica *r, uint64_t memtable_bytes)
{
    struct mvcc_options o = {.memtable_bytes = memtable_bytes, .flush_slice = 2000};
    struct mvcc_state state;

    bed_init(&r->bed, "memory", NULL);
    bed_open(&r->bed);
    o.engine = r->bed.engine;
    assert_int_equal(mvcc_open(&o, &r->mvcc, &state, NULL), T4_OK);
}

static void
replica_close(struct replica *r)
{
    mvcc_free(r->mvcc);
    bed_destroy(&r->bed);
}

/* Entry i has revision i.  One key has more versions than a piece holds. */
static void
write_entry(struct replica *r, uint64_t i, struct chance chance, int64_t compacted)
{
    uint8_t ikey[3] = {"kkkls"[chance_below(&chance, 5)], 0, 0};
    struct version v = {.stamp = i, .version = 1, .value = slice_of(&i, sizeof i)};

    if (chance_below(&chance, 2) == 0) {
        ikey[1] = (uint8_t)chance_below(&chance, 40);
        ikey[2] = (uint8_t)chance_below(&chance, 256);
    }
    if (chance_below(&chance, 4) == 0)
        v = (struct version){.stamp = i, .flags = VERSION_TOMBSTONE};
    mvcc_insert(r->mvcc, slice_of(ikey, sizeof ikey), &v);
    mvcc_entry_done(r->mvcc, i, (int64_t)i, 0);
    mvcc_publish(r->mvcc, i, compacted);
}

/* The leader cuts the slices, and the follower must find the same sum for each. */
static uint64_t
sweep(struct replica *leader, struct replica *follower, struct digest_slice s)
{
    struct buffer lo = {0}, hi = {0}, rest = {0};
    uint64_t total = 0;

    for (buffer_assign(&lo, check_sweep_begin());
         !slice_equal(buffer_slice(&lo), check_sweep_end());
         buffer_assign(&lo, buffer_slice(&hi))) {
        uint64_t asked = 0, answered = 0;

        s.lo = buffer_slice(&lo);
        s.hi = check_space_end(s.lo);
        assert_int_equal(mvcc_digest(leader->mvcc, &s, &asked, &hi), T4_OK);
        for (s.hi = buffer_slice(&hi); !slice_equal(s.lo, s.hi);
             s.lo = buffer_slice(&rest))
            assert_int_equal(mvcc_digest(follower->mvcc, &s, &answered, &rest), T4_OK);
        assert_int_equal(asked, answered);
        total += asked;
    }
    buffer_free(&lo);
    buffer_free(&hi);
    buffer_free(&rest);
    return total;
}

static void
flushes_and_compactions_do_not_count(void **state)
{
    struct chance chance = {test_seed()};
    struct replica eager, lazy;
    struct digest_slice s = {0};
    uint64_t pause, before = 0;

    (void)state;
    replica_open(&eager, 1 << 16);
    replica_open(&lazy, 1 << 30);
    for (uint64_t i = 2; i <= ENTRIES; i++) {
        struct chance same = {chance_below(&chance, UINT64_MAX)};

        if (i > ENTRIES / 2 && i % 4000 == 0)
            s.compacted += (int64_t)chance_below(&chance, i - (uint64_t)s.compacted);
        write_entry(&eager, i, same, s.compacted);
        write_entry(&lazy, i, same, s.compacted);
        mvcc_compact(eager.mvcc, s.compacted);
        (void)mvcc_work(eager.mvcc, &pause, NULL);
        if (i % 1000 != 0)
            continue;
        s.index = i;
        s.revision = (int64_t)i;
        assert_int_not_equal(sweep(&eager, &lazy, s), before);
        before = sweep(&lazy, &eager, s);
        assert_int_equal(sweep(&eager, &lazy, s), before);
    }
    replica_close(&eager);
    replica_close(&lazy);
}

static void
a_lost_past_has_no_hash(void **state)
{
    struct digest_slice s = {.index = 100, .revision = 100, .compacted = 10};
    struct buffer end = {0};
    struct replica r;
    uint64_t pause, sum = 0;

    (void)state;
    replica_open(&r, 1 << 30);
    for (uint64_t i = 2; i <= ENTRIES; i++)
        write_entry(&r, i, (struct chance){i}, 11);
    s.lo = check_sweep_begin();
    s.hi = check_space_end(s.lo);
    assert_int_equal(mvcc_digest(r.mvcc, &s, &sum, &end), T4_E_PRECONDITION);
    s.lo = s.hi;
    s.hi = check_space_end(s.lo);
    assert_int_equal(mvcc_digest(r.mvcc, &s, &sum, &end), T4_OK);
    mvcc_freeze(r.mvcc);
    assert_int_equal(mvcc_work(r.mvcc, &pause, NULL), T4_OK);
    assert_true(mvcc_is_flushing(r.mvcc));
    assert_int_equal(mvcc_digest(r.mvcc, &s, &sum, &end), T4_E_PRECONDITION);
    buffer_free(&end);
    replica_close(&r);
}

/* --- the running hash --------------------------------------------------------------- */

static void
run_to(struct running_hash *h, uint64_t last)
{
    while (h->last < last)
        running_hash_entry(h, h->last + 1, 1);
}

static void
intervals_agree_wherever_servers_began(void **state)
{
    const uint64_t far = 3 * RUNNING_HASH_ENTRIES;
    struct running_hash a = {.sum = mem_alloc(RUNNING_HASH_ENTRIES * sizeof *a.sum)},
                        b = {.sum = mem_alloc(RUNNING_HASH_ENTRIES * sizeof *b.sum)};
    uint64_t of_a, of_b;

    (void)state;
    running_hash_restart(&a, 0);
    running_hash_restart(&b, 50);
    run_to(&a, 100);
    run_to(&b, 200);
    assert_false(running_hash_interval(&b, 49, 100, &of_b));
    assert_false(running_hash_interval(&a, 50, 101, &of_a));
    assert_true(running_hash_interval(&a, 50, 100, &of_a));
    assert_true(running_hash_interval(&b, 50, 100, &of_b));
    assert_int_equal(of_a, of_b);

    run_to(&a, far);
    run_to(&b, far + RUNNING_HASH_ENTRIES - 1);
    assert_true(running_hash_interval(&a, 100, far, &of_a));
    assert_true(running_hash_interval(&b, 100, far, &of_b));
    assert_int_equal(of_a, of_b);
    assert_false(running_hash_interval(&a, 101, far, &of_a));
    run_to(&b, far + RUNNING_HASH_ENTRIES);
    assert_false(running_hash_interval(&b, far, far, &of_b));
    mem_free(a.sum);
    mem_free(b.sum);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(digests_never_change), cmocka_unit_test(every_field_counts),
        cmocka_unit_test(flushes_and_compactions_do_not_count),
        cmocka_unit_test(a_lost_past_has_no_hash),
        cmocka_unit_test(intervals_agree_wherever_servers_began)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/*
 * wal_drop_test.c - dropping the oldest segments of the log, and trimming the last of them.
 *
 * After a crash at any operation on a simulated disk, the log must open at the flushed
 * index and continue. Segments stay while a reader needs them or the engine has not
 * flushed them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>

#include "base/log.h"
#include "wal_world.h"

#define SEGMENTS 7

/* Builds a log of several segments, with three entries each. */
static void
fill(struct world *w)
{
    world_init(w, simdisk_new(1));
    assert_int_equal(world_boot(w, 0), T4_OK);
    while (wal_segments(w->wal) < SEGMENTS) {
        assert_int_equal(world_write(w, SIZES(19000, 19000, 19000)), T4_OK);
        assert_int_equal(world_sync(w), T4_OK);
    }
}

static t4_status
drop(struct world *w, uint64_t index, uint64_t keep)
{
    simdisk_phase(w->disk, "drop");
    return wal_drop_below(w->wal, index, keep, &w->error);
}

static void
drops_what_it_may(void **state)
{
    struct wal_reader *r;
    struct world w;
    uint64_t before;

    (void)state;
    fill(&w);
    assert_int_equal(drop(&w, 0, 0), T4_OK);
    assert_int_equal(wal_segments(w.wal), SEGMENTS);
    assert_int_equal(drop(&w, w.count, UINT64_MAX), T4_OK);
    assert_int_equal(wal_segments(w.wal), SEGMENTS);
    assert_int_equal(drop(&w, w.count, 4 * WORLD_SEGMENT), T4_OK);
    assert_int_equal(wal_segments(w.wal), 4);
    assert_int_equal(wal_reader_open_at(w.wal, 1, &r, &w.error), T4_E_NOTFOUND);
    assert_int_equal(wal_reader_open(w.wal, 1, &r, &w.error), T4_E_NOTFOUND);
    /* The first segment with an entry above the index stays, as do all later segments. */
    assert_int_equal(drop(&w, w.count - 7, 0), T4_OK);
    before = wal_segments(w.wal);
    assert_true(before >= 3);
    assert_int_equal(world_open(&w, w.count - 7), T4_OK);
    assert_string_equal(w.why, "");
    world_free(&w);
}

static void
goes_on_after_dropping(void **state)
{
    struct world w;

    (void)state;
    fill(&w);
    assert_int_equal(drop(&w, w.count, 0), T4_OK);
    assert_int_equal(wal_segments(w.wal), 1);
    for (unsigned i = 0; i < 5; i++) {
        assert_int_equal(world_prepare(&w), T4_OK);
        assert_int_equal(world_write(&w, SIZES(30000, 30000, 500)), T4_OK);
        assert_int_equal(world_sync(&w), T4_OK);
    }
    assert_int_equal(drop(&w, w.count - 4, 0), T4_OK);
    assert_int_equal(world_boot(&w, w.count - 4), T4_OK);
    assert_int_equal(world_write(&w, SIZES(30000, 30000, 500)), T4_OK);
    assert_int_equal(world_sync(&w), T4_OK);
    assert_int_equal(drop(&w, w.count - 2, 0), T4_OK);
    assert_int_equal(world_open(&w, w.count - 2), T4_OK);
    assert_string_equal(w.why, "");
    world_free(&w);
}

static void
readers_keep_what_they_read(void **state)
{
    struct wal_reader *r, *other;
    struct world w;
    struct t4_slice entry;
    uint64_t index, at = 1;

    (void)state;
    fill(&w);
    assert_int_equal(wal_reader_open(w.wal, 1, &r, &w.error), T4_OK);
    assert_int_equal(wal_reader_open_at(w.wal, w.count, &other, &w.error), T4_OK);
    while (wal_reader_next(r, UINT64_MAX, &index, &entry, &w.error) == T4_OK) {
        assert_int_equal(index, at++);
        assert_true(slice_equal(entry, buffer_slice(&w.entries[index - 1])));
        assert_int_equal(drop(&w, w.count, 0), T4_OK);
        assert_true(wal_segments(w.wal) >= SEGMENTS - (index - 1) / 3);
    }
    assert_int_equal(at, w.count + 1);
    wal_reader_close(r);
    wal_reader_close(other);
    assert_int_equal(drop(&w, w.count, 0), T4_OK);
    assert_int_equal(wal_segments(w.wal), 1);
    world_free(&w);
}

/* The newest entry stays even if its segment is full and the next has no entry yet. */
static void
the_newest_entry_stays(void **state)
{
    struct wal_reader *r;
    struct world w;

    (void)state;
    fill(&w);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(world_boot(&w, 0), T4_OK);
        assert_int_equal(wal_start(w.wal, 9, 100 + (uint64_t)i, &w.error), T4_OK);
    }
    assert_int_equal(drop(&w, w.count, 0), T4_OK);
    assert_int_equal(wal_reader_open_at(w.wal, w.count, &r, &w.error), T4_OK);
    wal_reader_close(r);
    assert_int_equal(world_open(&w, w.count - 1), T4_OK);
    assert_string_equal(w.why, "");
    world_free(&w);
}

/* Crashes at every operation of a drop, and checks every possible disk image. */
static bool
survives(const char *ignored, char *why, uint64_t *images)
{
    bool done = false;

    for (uint64_t n = 1; !done && why[0] == '\0'; n++) {
        struct world w;
        unsigned count;

        fill(&w);
        simdisk_ignore(w.disk, ignored);
        simdisk_crash_at(w.disk, simdisk_operations(w.disk) + n);
        done = drop(&w, w.count - 2, 0) == T4_OK;
        count = simdisk_images(w.disk);
        for (unsigned i = 0; i <= count && why[0] == '\0'; i++, (*images)++) {
            struct world r;

            world_clone(&r, &w,
                        i < count ? simdisk_image(w.disk, i) : simdisk_kill(w.disk));
            simdisk_crash_at(r.disk, 0);
            if (world_boot(&r, w.count - 2) == T4_OK &&
                world_write(&r, SIZES(30000, 30000, 500)) == T4_OK &&
                world_sync(&r) == T4_OK && drop(&r, r.count, 0) == T4_OK)
                world_open(&r, r.count);
            snprintf(why, 1200, "%s", r.why);
            world_free(&r);
        }
        world_free(&w);
    }
    return why[0] == '\0';
}

static void
survives_every_crash(void **state)
{
    char why[1200] = "";
    uint64_t images = 0;

    (void)state;
    if (!survives(NULL, why, &images))
        fail_msg("%s", why);
    assert_true(images > 20);
}

/* Without a directory sync between two deletions, a crash may leave a hole. */
static void
needs_its_syncs(void **state)
{
    char why[1200] = "";
    uint64_t images = 0;
    struct world w;
    bool met = false;

    (void)state;
    fill(&w);
    assert_int_equal(drop(&w, w.count - 2, 0), T4_OK);
    for (size_t i = 0; i < simdisk_sites(w.disk); i++) {
        const char *site = simdisk_site(w.disk, i);

        if (strncmp(site, "drop:", 5) != 0)
            continue;
        met = true;
        assert_false(survives(site, why, &images));
    }
    assert_true(met);
    world_free(&w);
}

static void
a_failed_deletion_stops_it(void **state)
{
    (void)state;
    for (uint64_t n = 0; n < 4; n++) { /* each segment takes a deletion and a sync */
        struct world w;

        fill(&w);
        simdisk_fail_at(w.disk, simdisk_operations(w.disk) + 1 + n, T4_E_IO);
        assert_int_equal(drop(&w, w.count, 0), T4_E_IO);
        assert_int_equal(wal_segments(w.wal), SEGMENTS - n / 2);
        assert_int_equal(drop(&w, w.count, 0), T4_OK);
        assert_int_equal(wal_segments(w.wal), 1);
        assert_int_equal(world_boot(&w, w.count), T4_OK);
        assert_string_equal(w.why, "");
        world_free(&w);
    }
}

/* Nothing goes before the start, and no segment before its entries are synced. */
static void
segments_in_use_stay(void **state)
{
    struct world w;

    (void)state;
    world_init(&w, simdisk_new(1));
    assert_int_equal(world_open(&w, 0), T4_OK);
    assert_int_equal(drop(&w, UINT64_MAX, 0), T4_OK);
    assert_int_equal(world_boot(&w, 0), T4_OK);
    for (int i = 0; i < 3; i++)
        assert_int_equal(world_write(&w, SIZES(19000, 19000, 19000)), T4_OK);
    assert_int_equal(drop(&w, w.count, 0), T4_OK);
    assert_true(wal_segments(w.wal) >= 3);
    assert_int_equal(world_sync(&w), T4_OK);
    world_free(&w);
}

/* --- trimming --- */

/* One segment with five entries, the last two not synced. */
static void
fill_one(struct world *w)
{
    world_init(w, simdisk_new(1));
    assert_int_equal(world_boot(w, 0), T4_OK);
    assert_int_equal(world_prepare(w), T4_OK);
    assert_int_equal(world_write(w, SIZES(300, 5000, 300)), T4_OK);
    assert_int_equal(world_sync(w), T4_OK);
    assert_int_equal(world_write(w, SIZES(3000, 300)), T4_OK);
}

static t4_status
trim(struct world *w, uint64_t index)
{
    simdisk_phase(w->disk, "trim");
    return wal_trim(w->wal, index, &w->error);
}

static bool
first_file_has(struct world *w, uint64_t index)
{
    const struct buffer *entry = &w->entries[index - 1];
    size_t size;
    const uint8_t *data = simdisk_file(w->disk, WORLD_DIR "/0000000000000001.wal", &size);

    return data != NULL && memmem(data, size, entry->data, entry->len) != NULL;
}

static void
expect_entries(struct world *w, struct wal_reader *r, uint64_t from)
{
    struct t4_slice entry;
    uint64_t index;

    for (; from <= w->count; from++) {
        assert_int_equal(wal_reader_next(r, UINT64_MAX, &index, &entry, &w->error),
                         T4_OK);
        assert_int_equal(index, from);
        assert_true(slice_equal(entry, buffer_slice(&w->entries[index - 1])));
    }
    wal_reader_close(r);
}

static void
trims_the_current_segment(void **state)
{
    struct wal_reader *early, *late;
    struct world w;

    (void)state;
    fill_one(&w);
    assert_int_equal(wal_reader_open_at(w.wal, 1, &early, &w.error), T4_OK);
    for (uint64_t index = 2; index < 5; index += 2) {
        assert_true(first_file_has(&w, index));
        assert_int_equal(trim(&w, index), T4_OK);
        assert_true(!first_file_has(&w, index) && first_file_has(&w, index + 1));
        assert_int_equal(wal_first_index(w.wal), index + 1);
    }
    assert_int_equal(wal_reader_open_at(w.wal, 4, &late, &w.error), T4_E_NOTFOUND);
    assert_int_equal(wal_reader_open(w.wal, world_revision(4) + 1, &late, &w.error),
                     T4_OK);
    wal_reader_close(late);
    assert_int_equal(wal_reader_open_at(w.wal, 5, &late, &w.error), T4_OK);
    assert_int_equal(world_write(&w, SIZES(100, 100)), T4_OK);
    assert_int_equal(world_sync(&w), T4_OK);
    expect_entries(&w, early, 1);
    expect_entries(&w, late, 5);
    assert_int_equal(trim(&w, 5), T4_E_BUSY); /* that takes a drop */
    assert_int_equal(world_boot(&w, 4), T4_OK);
    world_free(&w);
}

/* The start frame of the cut must be the next. */
static void
a_cut_delays_the_trim(void **state)
{
    struct world w;

    (void)state;
    fill_one(&w);
    assert_int_equal(world_sync(&w), T4_OK);
    assert_int_equal(wal_cut(w.wal, 4, &w.error), T4_OK);
    assert_int_equal(trim(&w, 2), T4_E_BUSY);
    assert_int_equal(wal_start(w.wal, w.generation, w.term, &w.error), T4_OK);
    assert_int_equal(trim(&w, 2), T4_OK);
    assert_false(first_file_has(&w, 5));
    w.durable = 4;
    assert_int_equal(world_boot(&w, 2), T4_OK);
    assert_int_equal(w.recovered.last_index, 4);
    world_free(&w);
}

/* Stops a trim at every operation, by a crash or else by `failure`, and uses every image. */
static bool
trim_survives(const char *ignored, t4_status failure, char *why)
{
    bool done = false;

    why[0] = '\0';
    for (uint64_t n = 1; !done && why[0] == '\0'; n++) {
        struct world w;
        unsigned count;

        fill_one(&w);
        simdisk_ignore(w.disk, ignored);
        n += simdisk_operations(w.disk);
        if (failure == T4_OK)
            simdisk_crash_at(w.disk, n);
        else
            simdisk_fail_at(w.disk, n, failure);
        n -= simdisk_operations(w.disk);
        done = n > 40;
        if (trim(&w, 2) == T4_OK)
            w.durable = w.count;
        count = simdisk_images(w.disk);
        for (unsigned i = 0; i <= count && why[0] == '\0'; i++) {
            struct world r;

            world_clone(&r, &w,
                        i < count ? simdisk_image(w.disk, i) : simdisk_kill(w.disk));
            simdisk_crash_at(r.disk, 0);
            simdisk_fail_at(r.disk, 0, T4_OK);
            if (w.durable == w.count && first_file_has(&r, 2))
                snprintf(why, 1200, "a trimmed entry is back");
            else if (world_boot(&r, 2) != T4_OK || world_prepare(&r) != T4_OK ||
                     trim(&r, 2) != T4_OK || world_write(&r, SIZES(500)) != T4_OK ||
                     world_sync(&r) != T4_OK || world_open(&r, 2) != T4_OK)
                snprintf(why, 1200, "unusable: %.500s%.500s", r.why, r.error.message);
            world_free(&r);
        }
        world_free(&w);
    }
    return why[0] == '\0';
}

static void
a_trim_survives_every_fault(void **state)
{
    const t4_status faults[] = {T4_OK, T4_E_NOSPACE, T4_E_IO};
    unsigned n_syncs = 0;
    char why[1200];
    struct world w;

    (void)state;
    for (size_t i = 0; i < sizeof faults / sizeof *faults; i++)
        if (!trim_survives(NULL, faults[i], why))
            fail_msg("%s: %s", status_text(faults[i]), why);
    fill_one(&w);
    assert_int_equal(trim(&w, 2), T4_OK);
    for (size_t i = 0; i < simdisk_sites(w.disk); i++)
        if (strncmp(simdisk_site(w.disk, i), "trim:", 5) == 0) {
            n_syncs++;
            assert_false(trim_survives(simdisk_site(w.disk, i), T4_OK, why));
        }
    assert_true(n_syncs >= 2);
    world_free(&w);
}

static void
note_flag(void *count, const char *name)
{
    *(int *)count += strstr(name, ".damaged") != NULL;
}

static void
a_dropped_segment_leaves_no_trace(void **state)
{
    static struct metrics metrics;
    struct t4_slice entry;
    struct wal_reader *r;
    struct world w;
    uint64_t index;
    size_t size;

    (void)state;
    fill(&w);
    w.options.metrics = &metrics;
    w.options.is_replicated = true; /* so that a reader flags the damage that it finds */
    assert_int_equal(world_boot(&w, 0), T4_OK);
    simdisk_file(w.disk, WORLD_DIR "/0000000000000001.wal", &size)[10000] ^= 1;
    if (wal_reader_open_at(w.wal, 1, &r, &w.error) == T4_OK) {
        assert_int_equal(wal_reader_next(r, UINT64_MAX, &index, &entry, &w.error),
                         T4_E_CORRUPT);
        wal_reader_close(r);
    }
    for (int dropped = 0; dropped < 2; dropped++) {
        int flags = 0;

        assert_int_equal(drop(&w, dropped ? w.count : 0, 0), T4_OK);
        w.options.env->list(w.options.env->state, WORLD_DIR, note_flag, &flags, NULL);
        assert_int_equal(flags, !dropped);
        assert_int_equal(metric_get(&metrics, METRIC_WAL_SEGMENTS), wal_segments(w.wal));
    }
    world_free(&w);
}

/* A server cuts off a tail of several segments, and continues after a checkpoint. */
static void
void_segments_do_not_begin_the_log(void **state)
{
    const uint64_t kept = 2, checkpoint = 1000;
    struct wal_recovered found;
    struct world w;

    (void)state;
    fill(&w);
    assert_int_equal(wal_cut(w.wal, kept, &w.error), T4_OK);
    wal_skip(w.wal, checkpoint);
    assert_int_equal(wal_start(w.wal, 1, 9, &w.error), T4_OK);
    w.options.begins_anywhere = true;
    for (uint64_t left = SEGMENTS + 1; left > 0; left--) {
        assert_int_equal(drop(&w, checkpoint, left * WORLD_SEGMENT), T4_OK);
        assert_int_equal(wal_segments(w.wal), left);
        for (uint64_t flushed = 0; flushed <= checkpoint; flushed += checkpoint) {
            wal_close(w.wal);
            w.wal = NULL;
            if (wal_open(&w.options, flushed, NULL, NULL, &w.wal, &found, &w.error) !=
                T4_OK)
                fail_msg("%s", w.error.message);
            assert_int_equal(found.last_index, checkpoint);
            assert_int_equal(found.begins, flushed == 0 ? checkpoint + 1 : 0);
        }
    }
    world_free(&w);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(drops_what_it_may),
        cmocka_unit_test(goes_on_after_dropping),
        cmocka_unit_test(readers_keep_what_they_read),
        cmocka_unit_test(the_newest_entry_stays),
        cmocka_unit_test(void_segments_do_not_begin_the_log),
        cmocka_unit_test(survives_every_crash),
        cmocka_unit_test(needs_its_syncs),
        cmocka_unit_test(a_failed_deletion_stops_it),
        cmocka_unit_test(segments_in_use_stay),
        cmocka_unit_test(trims_the_current_segment),
        cmocka_unit_test(a_cut_delays_the_trim),
        cmocka_unit_test(a_trim_survives_every_fault),
        cmocka_unit_test(a_dropped_segment_leaves_no_trace),
    };

    log_configure((enum log_level)0, LOG_FORMAT_TEXT); /* damage is expected */
    return cmocka_run_group_tests_name("wal_drop", tests, NULL, NULL);
}

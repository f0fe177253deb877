/*
 * wal_test.c - what users of the log rely on: reading back, refusing damage, a full disk.
 *
 * Crashes: wal_crash_test.c.  Threads: wal_thread_test.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <setjmp.h>

#include <cmocka.h>

#include "base/memory.h"
#include "log/wal/wal_int.h"
#include "wal_world.h"

static void
set_up(struct world *w)
{
    world_init(w, simdisk_new(42));
    assert_int_equal(world_boot(w, 0), T4_OK);
    assert_int_equal(world_prepare(w), T4_OK);
}

static void
put(struct world *w, size_t bytes)
{
    assert_int_equal(world_write(w, SIZES(bytes)), T4_OK);
    assert_int_equal(world_sync(w), T4_OK);
    assert_int_equal(world_prepare(w), T4_OK);
}

/* Reopens the same disk, as after a restart. Does not start the log. */
static t4_status
reopen(struct world *w, uint64_t flushed)
{
    w->why[0] = '\0';
    return world_open(w, flushed);
}

static uint8_t *
segment(struct world *w, unsigned number, size_t *size)
{
    char path[64];
    uint8_t *data;

    snprintf(path, sizeof path, WORLD_DIR "/%016x.wal", number);
    data = simdisk_file(w->disk, path, size);
    assert_non_null(data);
    return data;
}

/* Returns the address of an entry's bytes in a segment, or NULL. */
static uint8_t *
find_entry(struct world *w, unsigned number, uint64_t index)
{
    size_t size;
    uint8_t *data = segment(w, number, &size);

    return memmem(data, size, w->entries[index - 1].data, w->entries[index - 1].len);
}

static void
assert_says(const struct world *w, const char *text)
{
    if (strstr(w->error.message, text) == NULL)
        fail_msg("\"%s\" does not say \"%s\"", w->error.message, text);
}

/* --- reading back --- */

/*
 * A reader at any revision starts at the first entry with that revision, and continues.
 */
static void
check_readers(struct world *w, int64_t step)
{
    int64_t last = world_revision(w->count);

    for (int64_t revision = 1; revision <= last; revision += step) {
        struct wal_reader *r;
        struct t4_slice entry;
        uint64_t index, expected = 1;

        while (world_revision(expected) < revision)
            expected++;
        assert_int_equal(wal_reader_open(w->wal, revision, &r, &w->error), T4_OK);
        for (unsigned n = 0; n < 40 && expected <= w->count; n++, expected++) {
            assert_int_equal(wal_reader_next(r, w->count, &index, &entry, &w->error),
                             T4_OK);
            assert_int_equal(index, expected);
            assert_true(slice_equal(entry, buffer_slice(&w->entries[index - 1])));
        }
        if (expected > w->count)
            assert_int_equal(wal_reader_next(r, w->count, &index, &entry, NULL),
                             T4_E_NOTFOUND);
        wal_reader_close(r);
    }
}

static void
reads_back_by_revision(void **state)
{
    struct world w;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 300; i++)
        put(&w, 50 + i * 37 % 3000);
    assert_true(wal_segments(w.wal) > 5);
    check_readers(&w, 1);
    /* From here on the older segments are known by header and first frame only. */
    assert_int_equal(reopen(&w, w.count), T4_OK);
    check_readers(&w, 7);
    assert_true(world_read_all(&w));
    world_free(&w);
}

/* A follower promises terms and replaces its tail while a watch reads the log. */
static void
a_running_log_can_be_cut(void **state)
{
    struct wal_reader *r;
    struct t4_slice entry;
    uint64_t index = 0;
    struct world w;

    (void)state;
    set_up(&w);
    assert_int_equal(wal_reader_open_at(w.wal, 1, &r, &w.error), T4_OK);
    for (unsigned term = 10; term < 30; term++) {
        uint64_t keep = w.count + term % 4;

        assert_int_equal(wal_start(w.wal, 1, term, &w.error), T4_OK);
        for (unsigned i = 0; i < 6; i++)
            put(&w, term * 1013 % 20000);
        while (index < keep) {
            assert_int_equal(wal_reader_next(r, keep, &index, &entry, &w.error), T4_OK);
            assert_true(slice_equal(entry, buffer_slice(&w.entries[index - 1])));
        }
        assert_int_equal(wal_cut(w.wal, keep, &w.error), T4_OK);
        assert_int_equal(wal_start(w.wal, 1, term, &w.error), T4_OK);
        while (w.count > keep)
            buffer_free(&w.entries[--w.count]);
        w.durable = keep;
    }
    wal_reader_close(r);
    assert_in_range(simdisk_open_files(w.disk), 1, 2);
    assert_int_equal(wal_start(w.wal, 1, 99, &w.error), T4_OK);
    assert_int_equal(reopen(&w, 0), T4_OK);
    assert_int_equal(w.recovered.last_index, index);
    assert_int_equal(w.recovered.last_term, 99);
    assert_true(world_read_all(&w));
    world_free(&w);
}

static void
reader_follows_the_writer(void **state)
{
    struct wal_reader *r;
    struct t4_slice entry;
    uint64_t index;
    struct world w;

    (void)state;
    set_up(&w);
    assert_int_equal(wal_reader_open(w.wal, 1, &r, &w.error), T4_OK);
    assert_int_equal(wal_reader_next(r, 0, &index, &entry, &w.error), T4_E_NOTFOUND);
    for (unsigned i = 1; i <= 200; i++) {
        assert_int_equal(world_write(&w, SIZES(1000 + i)), T4_OK);
        /* Written, but not committed: the limit holds it back. */
        assert_int_equal(wal_reader_next(r, i - 1, &index, &entry, &w.error),
                         T4_E_NOTFOUND);
        assert_int_equal(world_sync(&w), T4_OK);
        if (i % 3 == 0)
            assert_int_equal(world_mark(&w), T4_OK);
        assert_int_equal(wal_reader_next(r, UINT64_MAX, &index, &entry, &w.error), T4_OK);
        assert_int_equal(index, i);
        assert_true(slice_equal(entry, buffer_slice(&w.entries[i - 1])));
    }
    wal_reader_close(r);
    world_free(&w);
}

static void
opening_at_a_recent_revision_is_cheap(void **state)
{
    struct wal_reader *r;
    struct t4_slice entry;
    uint64_t index, before;
    struct world w;

    (void)state;
    world_init(&w, simdisk_new(42));
    w.options.segment_bytes = 4u << 20;
    assert_int_equal(world_boot(&w, 0), T4_OK);
    for (unsigned i = 0; i < 3000; i++)
        assert_int_equal(world_write(&w, SIZES(1000)), T4_OK);
    assert_int_equal(world_sync(&w), T4_OK);
    before = simdisk_bytes_read(w.disk);
    assert_int_equal(wal_reader_open(w.wal, world_revision(2500), &r, &w.error), T4_OK);
    assert_int_equal(wal_reader_next(r, w.count, &index, &entry, &w.error), T4_OK);
    assert_int_equal(world_revision(index), world_revision(2500));
    assert_true(simdisk_bytes_read(w.disk) - before <= 256 * 1024);
    wal_reader_close(r);
    world_free(&w);
}

static void
old_segments_are_not_read_at_start(void **state)
{
    uint64_t before;
    struct world w;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 1000; i++) {
        wal_roll(w.wal);
        put(&w, 100);
    }
    assert_int_equal(wal_segments(w.wal), 1001);
    /* An open segment would keep its space after its deletion. */
    assert_in_range(simdisk_open_files(w.disk), 1, 3);
    before = simdisk_bytes_read(w.disk);
    assert_int_equal(reopen(&w, w.count - 3), T4_OK);
    /*
     * Recovery reads each header and start frame. It reads the last four segments and the
     * spare in full, twice.
     */
    assert_true(simdisk_bytes_read(w.disk) - before < 1001 * 4500 + 10 * WORLD_SEGMENT);
    assert_true(world_read_all(&w));
    world_free(&w);
}

static void
entry_bigger_than_a_segment(void **state)
{
    size_t size;
    struct world w;

    (void)state;
    set_up(&w);
    put(&w, 10);
    put(&w, 3 * WORLD_SEGMENT);
    put(&w, 10);
    segment(&w, 2, &size);
    assert_true(size > 3 * WORLD_SEGMENT);
    assert_int_equal(reopen(&w, 0), T4_OK);
    assert_int_equal(w.recovered.last_index, 3);
    assert_true(world_read_all(&w));
    world_free(&w);
}

static void
recovery_tells_where_it_is(void **state)
{
    uint64_t operations;
    struct world w;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 9; i++)
        put(&w, 10);
    assert_int_equal(world_mark(&w), T4_OK);
    operations = simdisk_operations(w.disk);
    assert_int_equal(world_mark(&w), T4_OK);
    assert_int_equal(simdisk_operations(w.disk), operations); /* nothing new to record */
    w.tried_term = 100;
    assert_int_equal(world_boot(&w, 0), T4_OK);
    assert_int_equal(reopen(&w, 0), T4_OK);
    assert_int_equal(w.recovered.last_index, 9);
    assert_int_equal(w.recovered.last_revision, world_revision(9));
    assert_int_equal(w.recovered.last_term, 101);
    assert_int_equal(w.recovered.generation, 50);
    assert_false(w.recovered.torn);
    world_free(&w);
}

static void
group_must_follow_the_log(void **state)
{
    struct buffer entry = {0};
    struct wal_group g = {0};
    struct world w;

    (void)state;
    set_up(&w);
    put(&w, 10);
    world_entry(&entry, 3, 1, 10);
    wal_group_add(&g, 3, world_revision(3), buffer_slice(&entry));
    assert_int_equal(wal_write(w.wal, &g, &w.error), T4_E_INVALID);
    wal_group_clear(&g);
    assert_int_equal(wal_write(w.wal, &g, NULL),
                     T4_OK); /* an empty one changes nothing */
    assert_int_equal(wal_last_index(w.wal), 1);
    wal_group_add(&g, 2, world_revision(2), slice_of(entry.data, 1));
    assert_int_equal(wal_write(w.wal, &g, NULL), T4_E_INVALID);
    wal_group_free(&g);
    buffer_free(&entry);
    put(&w, 10);
    assert_true(world_read_all(&w));
    world_free(&w);
}

/* --- the engine is ahead of the log --- */

static void
begins_behind_what_the_engine_holds(void **state)
{
    struct wal_reader *r;
    struct t4_slice entry;
    struct wal_group g = {0};
    struct buffer bytes = {0};
    uint64_t index;
    struct world w;

    (void)state;
    set_up(&w);
    put(&w, 10);
    put(&w, 10);
    wal_close(w.wal);
    w.wal = NULL;

    /* The engine is at 10 and the log ends at 2, so the log continues at 11. */
    assert_int_equal(wal_open(&w.options, 10, NULL, NULL, &w.wal, &w.recovered, &w.error),
                     T4_OK);
    assert_int_equal(w.recovered.last_index, 2);
    assert_int_equal(wal_start(w.wal, 1, 9, &w.error), T4_OK);
    assert_int_equal(wal_reader_open(w.wal, 1, &r, &w.error), T4_E_NOTFOUND);
    for (uint64_t i = 11; i <= 13; i++) {
        buffer_clear(&bytes);
        world_entry(&bytes, i, i, 10);
        wal_group_add(&g, i, world_revision(i), buffer_slice(&bytes));
    }
    assert_int_equal(wal_write(w.wal, &g, &w.error), T4_OK);
    assert_int_equal(wal_sync(w.wal, &index, &w.error), T4_OK);
    assert_int_equal(index, 13);

    for (int round = 0; round < 2; round++) {
        /*
         * Entries before the gap must not be mistaken for the predecessors of those after
         * it.
         */
        assert_int_equal(wal_reader_open(w.wal, 1, &r, &w.error), T4_E_NOTFOUND);
        assert_int_equal(wal_reader_open(w.wal, world_revision(12), &r, &w.error), T4_OK);
        assert_int_equal(wal_reader_next(r, 13, &index, &entry, &w.error), T4_OK);
        assert_int_equal(index, 12);
        wal_reader_close(r);
        wal_close(w.wal);
        assert_int_equal(
            wal_open(&w.options, 13, NULL, NULL, &w.wal, &w.recovered, &w.error), T4_OK);
        assert_int_equal(w.recovered.last_index, 13);
    }
    wal_close(w.wal);
    w.wal = NULL;

    /* Without the engine the gap cannot be filled: refuse, do not skip it. */
    assert_int_equal(wal_open(&w.options, 0, NULL, NULL, &w.wal, &w.recovered, &w.error),
                     T4_E_CORRUPT);
    assert_says(&w, "entries 3 to 10 are missing");
    wal_group_free(&g);
    buffer_free(&bytes);
    world_free(&w);
}

/* --- damage --- */

static void
remove_file(struct world *w, const char *path)
{
    struct env *env = simdisk_env(w->disk);

    assert_int_equal(env->unlink(env->state, path, NULL), T4_OK);
}

static void
missing_segments_are_named(void **state)
{
    struct world w;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 20; i++)
        put(&w, 20000);
    remove_file(&w, WORLD_DIR "/0000000000000003.wal");
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, WORLD_DIR "/0000000000000003.wal");
    assert_non_null(strstr(w.error.hint, "delete no file"));
    assert_int_equal(reopen(&w, w.count), T4_E_CORRUPT);

    remove_file(&w, WORLD_DIR "/0000000000000002.wal");
    remove_file(&w, WORLD_DIR "/0000000000000001.wal");
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, "entries 1 to 9 are missing");
    assert_int_equal(reopen(&w, w.count), T4_OK);
    world_free(&w);
}

static void
foreign_files_are_refused(void **state)
{
    struct env *env;
    size_t size;
    struct world w;

    (void)state;
    set_up(&w);
    put(&w, 10);
    w.options.cluster_id++;
    assert_int_equal(reopen(&w, 0), T4_E_INVALID);
    assert_says(&w, "1122334455667788");
    w.options.cluster_id--;
    w.options.lineage++;
    assert_int_equal(reopen(&w, 0), T4_E_INVALID);
    w.options.lineage--;

    env = simdisk_env(w.disk);
    assert_int_equal(env->rename(env->state, WORLD_DIR "/0000000000000002.wal",
                                 WORLD_DIR "/0000000000000001.wal", NULL),
                     T4_OK);
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, "renamed");
    segment(&w, 1, &size)[100] ^= 1;
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, "header");
    world_free(&w);
}

static void
shortened_file_is_refused(void **state)
{
    struct env_file *file;
    struct env *env;
    struct world w;

    (void)state;
    set_up(&w);
    put(&w, 10);
    env = simdisk_env(w.disk);
    assert_int_equal(
        env->open(env->state, WORLD_DIR "/0000000000000001.wal", 0, &file, NULL), T4_OK);
    assert_int_equal(env->truncate(env->state, file, 5000, NULL), T4_OK);
    env->close(env->state, file);
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, "it has 5000 bytes");
    world_free(&w);
}

/* Any flipped bit is refused, unless it is past the end and everything is still there. */
static void
every_flipped_bit_is_noticed(void **state)
{
    uint64_t random = 99, refused = 0;
    struct world w;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 75; i++) {
        assert_int_equal(world_write(&w, SIZES(i * 53 % 3000 + 1, 77)), T4_OK);
        assert_int_equal(world_sync(&w), T4_OK);
    }
    assert_int_equal(world_mark(&w), T4_OK);
    assert_int_equal(wal_segments(w.wal), 2);
    for (unsigned n = 0; n < 3000; n++) {
        struct world r;
        size_t size, at;
        uint8_t *data;

        world_clone(&r, &w, simdisk_kill(w.disk));
        random = random * 6364136223846793005u + 1442695040888963407u;
        data = segment(&r, 1 + n % 2, &size);
        at = (random >> 33) % (n < 300 ? 4200 : size);
        data[at] ^= (uint8_t)(1u << (random >> 20 & 7));
        if (world_open(&r, 0) == T4_OK) {
            assert_int_equal(r.recovered.last_index, w.count);
        } else {
            assert_int_equal(r.error.status, T4_E_CORRUPT);
            assert_says(&r, n % 2 == 0 ? "0000000000000001.wal" : "0000000000000002.wal");
            assert_says(&r, "offset");
            refused++;
        }
        world_free(&r);
    }
    assert_true(refused > 2500);
    world_free(&w);
}

static void
damage_says_where(void **state)
{
    struct world w;
    uint8_t *at, *base;
    char text[64];
    size_t size;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 10; i++)
        put(&w, 100);
    at = find_entry(&w, 1, 4);
    base = segment(&w, 1, &size);
    at[7] ^= 0x80;
    snprintf(text, sizeof text, "at offset %zu:", (size_t)(at - base) - 25);
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, text);
    assert_says(&w, "entry 4 ");
    /*
     * The engine holds entry 4, but the frames after it are unreachable: still corrupt.
     */
    assert_int_equal(reopen(&w, 6), T4_E_CORRUPT);
    world_free(&w);
}

/* A frame never reached the disk, but acknowledged frames follow it. */
static void
hole_of_zeros_is_damage(void **state)
{
    struct world w;
    uint8_t *at;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 10; i++)
        put(&w, 100);
    at = find_entry(&w, 1, 4);
    memset(at - 25, 0, wal_frame_size(w.entries[3].len));
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, "entry 4 ");
    world_free(&w);
}

/* The rest of a segment is lost, and the next segment shows that there was more. */
static void
lost_end_of_a_segment_is_damage(void **state)
{
    struct world w;
    uint8_t *at, *base;
    size_t size;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 6; i++)
        put(&w, 20000);
    base = segment(&w, 1, &size);
    at = find_entry(&w, 1, 3);
    assert_non_null(at);
    memset(at - 25, 0, (size_t)(base + size - (at - 25)));
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, "0000000000000001.wal");
    assert_says(&w, "entry 3 ");
    world_free(&w);
}

static void
old_damage_is_found_when_read(void **state)
{
    struct wal_reader *r;
    struct world w;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 12; i++)
        put(&w, 20000);
    find_entry(&w, 1, 2)[5000] ^= 1;
    assert_int_equal(reopen(&w, w.count), T4_OK); /* not read */
    assert_int_equal(wal_reader_open(w.wal, 1, &r, &w.error), T4_E_CORRUPT);
    assert_says(&w, "0000000000000001.wal");
    assert_says(&w, "entry 2 ");
    assert_int_equal(wal_reader_open(w.wal, world_revision(w.count), &r, &w.error),
                     T4_OK);
    wal_reader_close(r);
    world_free(&w);
}

/* Entry 4's own frame is damaged, and no later frame shows that it was durable. */
static void
what_the_engine_holds_was_durable(void **state)
{
    struct world w;

    (void)state;
    set_up(&w);
    put(&w, 10);
    assert_int_equal(world_write(&w, SIZES(100, 100, 100, 100, 100)), T4_OK);
    assert_int_equal(world_sync(&w), T4_OK);
    find_entry(&w, 1, 4)[20] ^= 1;
    assert_int_equal(reopen(&w, 4), T4_E_CORRUPT);
    assert_says(&w, "entry 4 ");
    assert_int_equal(reopen(&w, 5), T4_E_CORRUPT);
    world_free(&w);
}

/* Writes a last entry without a mark after it, and returns its frame. */
static uint8_t *
last_frame(struct world *w, size_t bytes, bool of_zeros, size_t *size)
{
    struct wal_group group = {0};
    struct buffer entry = {0};
    uint8_t *data = segment(w, 1, size), *at;

    world_entry(&entry, w->count + 1, 7, bytes);
    if (of_zeros)
        memset(entry.data + entry.len - bytes, 0, bytes);
    wal_group_add(&group, w->count + 1, world_revision(w->count + 1),
                  buffer_slice(&entry));
    assert_int_equal(wal_write(w->wal, &group, &w->error), T4_OK);
    assert_int_equal(wal_sync(w->wal, NULL, &w->error), T4_OK);
    at = memmem(data, *size, entry.data, entry.len);
    *size = wal_frame_size(entry.len);
    wal_group_free(&group);
    buffer_free(&entry);
    return at - FRAME_HEADER_BYTES - 1;
}

/* No later frame says that the entry was durable, and its value may look like a hole. */
static void
flipped_bit_in_last_entry_is_damage(void **state)
{
    (void)state;
    for (int of_zeros = 0; of_zeros <= 1; of_zeros++) {
        struct world w;
        uint8_t *frame;
        size_t size;

        set_up(&w);
        put(&w, 10);
        frame = last_frame(&w, 1100, of_zeros, &size);
        w.options.cuts_damaged_tail = true;
        for (size_t bit = 0; bit < size * 8; bit += bit < 512 ? 1 : 7) {
            /* A length that grew is found by clearing its bits, but not the reverse. */
            if (of_zeros && bit < 32 && (frame[bit / 8] >> bit % 8 & 1))
                continue;
            frame[bit / 8] ^= (uint8_t)(1u << bit % 8);
            assert_int_equal(reopen(&w, 0), T4_OK);
            if (!w.recovered.damaged || w.recovered.torn)
                fail_msg("bit %zu of %zu is taken for a torn tail", bit, size * 8);
            assert_says(&w, "entry 2 ");
            frame[bit / 8] ^= (uint8_t)(1u << bit % 8);
        }
        frame[40] ^= 1;
        w.options.cuts_damaged_tail = false;
        assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
        world_free(&w);
    }
}

/* A kill can end a write at any page of its source, and so at any byte of the file. */
static void
unfinished_write_is_torn(void **state)
{
    struct world w;
    uint8_t *frame;
    size_t size;

    (void)state;
    set_up(&w);
    put(&w, 10);
    frame = last_frame(&w, 1100, false, &size);
    for (size_t at = size - 16; at > 0; at--) {
        memset(frame + at, 0, size - at);
        assert_int_equal(reopen(&w, 0), T4_OK);
        assert_true(w.recovered.torn);
    }
    world_free(&w);
}

/* The start frame is all that declares the entries before it void. */
static void
damaged_start_frame_revives_nothing(void **state)
{
    struct world w;
    size_t size;

    (void)state;
    set_up(&w);
    for (unsigned i = 0; i < 5; i++)
        put(&w, 100);
    assert_int_equal(wal_cut(w.wal, 2, &w.error), T4_OK);
    assert_int_equal(wal_start(w.wal, 1, 9, &w.error), T4_OK);
    while (w.count > 2)
        buffer_free(&w.entries[--w.count]);
    put(&w, 100);
    segment(&w, 2, &size)[SEGMENT_HEADER_BYTES + 30] ^= 1;
    w.options.cuts_damaged_tail = true;
    assert_int_equal(reopen(&w, 0), T4_E_CORRUPT);
    assert_says(&w, "0000000000000002.wal");
    world_free(&w);
}

static t4_status
note_index(void *last, uint64_t index, struct t4_slice entry, struct error *error)
{
    (void)entry;
    (void)error;
    *(uint64_t *)last = index;
    return T4_OK;
}

static void
ignore_remark(void *arg, bool damage, const struct error *what)
{
    (void)arg;
    (void)damage;
    (void)what;
}

/* Opens, saves and starts, as a server does.  True if it got to the end. */
static bool
cut_damaged_tail(struct world *w, char **folder)
{
    if (reopen(w, 0) != T4_OK)
        return false;
    if (w->recovered.damaged) {
        mem_free(*folder);
        if (wal_save_tail(w->wal, "/saved", folder, &w->error) != T4_OK)
            return false;
    }
    return wal_start(w->wal, 1, 9, &w->error) == T4_OK;
}

/* Wherever the power fails or the disk is full, the tail is cut only once it is saved. */
static void
damaged_tail_is_saved_first(void **state)
{
    struct world w;
    bool is_done = false;

    (void)state;
    set_up(&w);
    assert_int_equal(w.options.env->mkdir(w.options.env->state, "/saved", NULL), T4_OK);
    assert_int_equal(w.options.env->sync_dir(w.options.env->state, "/", NULL), T4_OK);
    put(&w, 10);
    assert_int_equal(world_write(&w, SIZES(100, 100, 100)), T4_OK);
    assert_int_equal(world_sync(&w), T4_OK);
    find_entry(&w, 1, 2)[50] ^= 1;
    w.durable = 1;
    w.options.cuts_damaged_tail = true;
    for (uint64_t n = 1; !is_done; n++)
        for (int is_full = 0; is_full <= 1; is_full++) {
            struct wal_inspection found;
            char *folder = NULL, log[64];
            struct world r, after;
            uint64_t last = 0;

            world_clone(&r, &w, simdisk_kill(w.disk));
            if (is_full)
                simdisk_fail_at(r.disk, simdisk_operations(r.disk) + n, T4_E_NOSPACE);
            else
                simdisk_crash_at(r.disk, simdisk_operations(r.disk) + n);
            is_done |= cut_damaged_tail(&r, &folder) && !is_full;
            simdisk_crash_at(r.disk, 0);
            simdisk_fail_at(r.disk, 0, T4_OK);
            world_clone(&after, &w,
                        is_full ? simdisk_kill(r.disk) : simdisk_image(r.disk, 0));
            assert_true(cut_damaged_tail(&after, &folder));
            snprintf(log, sizeof log, "%s/wal", folder);
            assert_int_equal(wal_inspect(after.options.env, log, 1, UINT64_MAX,
                                         note_index, ignore_remark, &last, &found,
                                         &after.error),
                             T4_OK);
            assert_int_equal(found.damaged, 1);
            assert_int_equal(last, 4);
            assert_int_equal(reopen(&after, 0), T4_OK);
            assert_false(after.recovered.damaged);
            mem_free(folder);
            world_free(&after);
            world_free(&r);
        }
    world_free(&w);
}

/* Whichever byte is damaged, a repair keeps no void entry, and notices a lost end. */
static void
remains_are_right(void **state)
{
    struct world w;
    size_t size;

    (void)state;
    set_up(&w);
    for (int i = 0; i < 4; i++)
        put(&w, 10);
    assert_int_equal(wal_cut(w.wal, 2, &w.error), T4_OK);
    while (w.count > 2)
        buffer_free(&w.entries[--w.count]);
    assert_int_equal(wal_start(w.wal, 1, 9, &w.error), T4_OK);
    for (int i = 0; i < 3; i++)
        put(&w, 10);
    for (unsigned number = 1; number <= 3; number++)
        for (size_t at = 0; at < 4600; at = at == 60 ? 4096 : at + 1) {
            struct wal_remains r;
            uint64_t lost = 2;

            segment(&w, number, &size)[at] ^= 4;
            assert_int_equal(wal_find_remains(&w.options, &r, &w.error), T4_OK);
            for (uint64_t i = 3; i <= r.last; i++)
                lost = find_entry(&w, 2, i) == NULL ? i : lost;
            assert_true(r.has_end && r.after >= lost && r.last >= (r.is_torn ? 4 : 5));
            if (number == 1)
                assert_true(r.after == 2 && !r.is_torn);
            segment(&w, number, &size)[at] ^= 4;
        }
    world_free(&w);
}

static void
readers_pass_older_damage(void **state)
{
    struct world w;
    uint64_t last = 0;
    struct env *env;

    (void)state;
    set_up(&w);
    for (int i = 0; i < 4; i++)
        put(&w, 100);
    find_entry(&w, 1, 2)[50] ^= 1;
    assert_int_equal(wal_replay(w.wal, 1, 4, note_index, &last, &w.error), T4_E_CORRUPT);
    assert_int_equal(last, 0);
    assert_int_equal(wal_replay(w.wal, 2, 4, note_index, &last, &w.error), T4_OK);
    assert_int_equal(last, 4);
    /* A file that has vanished is not the end of the log. */
    wal_roll(w.wal);
    put(&w, 100);
    env = w.options.env;
    env->unlink(env->state, WORLD_DIR "/0000000000000002.wal", NULL);
    assert_int_equal(wal_replay(w.wal, 2, 5, note_index, &last, &w.error), T4_E_CORRUPT);
    world_free(&w);
}

/*
 * A torn group loses its first frame but keeps the others. A new entry of just the right
 * size would end where they begin. They must not come back to life after it.
 */
static void
torn_frames_stay_dead(void **state)
{
    struct world w;

    (void)state;
    for (size_t start = 0; start <= 72; start += 72) {
        uint8_t *at;

        set_up(&w);
        put(&w, 10);
        assert_int_equal(world_write(&w, SIZES(500, 100, 100)), T4_OK);
        at = find_entry(&w, 1, 2);
        memset(at - 25, 0, wal_frame_size(w.entries[1].len));
        assert_int_equal(world_boot(&w, 0), T4_OK);
        assert_true(w.recovered.torn);
        assert_int_equal(w.recovered.last_index, 1);
        put(&w, 500 - start);
        assert_int_equal(world_boot(&w, 0), T4_OK);
        assert_int_equal(w.recovered.last_index, 2);
        assert_true(world_read_all(&w));
        world_free(&w);
    }
}

static void
frames_are_bound_to_their_place(void **state)
{
    struct buffer entry = {0}, frame = {0};
    struct frame f;

    (void)state;
    world_entry(&entry, 9, 1, 100);
    frame_append_entry(&frame, buffer_slice(&entry));
    frame_finish(frame.data, 77, 8192, 8, 5);
    assert_true(frame_parse(frame.data, frame.len, 77, 8192, &f));
    assert_int_equal(f.index, 9);
    assert_int_equal(f.synced_through, 8);
    assert_int_equal(f.object_frontier, 5);
    assert_true(slice_equal(f.entry, buffer_slice(&entry)));
    /* another segment's salt */
    assert_false(frame_parse(frame.data, frame.len, 78, 8192, &f));
    assert_false(frame_parse(frame.data, frame.len, 77, 8200, &f)); /* wrong offset */
    assert_false(frame_parse(frame.data, frame.len - 8, 77, 8192, &f));
    for (size_t bit = 0; bit < frame.len * 8; bit++) {
        frame.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
        assert_false(frame_parse(frame.data, frame.len, 77, 8192, &f));
        frame.data[bit / 8] ^= (uint8_t)(1u << bit % 8);
    }
    /* A frame cannot claim that it was durable before it was written. */
    frame_finish(frame.data, 77, 8192, 9, 5);
    assert_false(frame_parse(frame.data, frame.len, 77, 8192, &f));
    buffer_free(&entry);
    buffer_free(&frame);
}

/* --- starting --- */

static bool
has_file(struct world *w, const char *path)
{
    return simdisk_file(w->disk, path, &(size_t){0}) != NULL;
}

/* A running log may be making such a file, so only its first start removes them. */
static void
only_own_leftovers_are_removed(void **state)
{
    static const char *const path[] = {
        WORLD_DIR "/0000000000000009.wal.tmp",
        WORLD_DIR "/reserve.tmp",
        WORLD_DIR "/notes.tmp",
        WORLD_DIR "/reserve.old",
        WORLD_DIR "/x",
        WORLD_DIR "/a-name-that-is-much-longer-than-any-of-the-log.tmp"};
    struct env_file *file;
    struct world w;

    (void)state;
    set_up(&w);
    for (size_t i = 0; i < 6; i++) {
        struct env *env = w.options.env;

        assert_int_equal(env->open(env->state, path[i], ENV_CREATE, &file, NULL), T4_OK);
        assert_int_equal(env->pwrite(env->state, file, "x", 1, 0, NULL), T4_OK);
        env->close(env->state, file);
    }
    assert_int_equal(wal_start(w.wal, 1, 9, &w.error), T4_OK);
    assert_true(has_file(&w, path[0]));
    assert_int_equal(world_boot(&w, 0), T4_OK);
    for (size_t i = 0; i < 6; i++)
        assert_int_equal(has_file(&w, path[i]), i >= 2);
    world_free(&w);
}

/* Only a write that a kill has cut short may end in zeros without any doubt. */
static void
the_only_copy_knows_where_it_ended(void **state)
{
    (void)state;
    for (int was_synced = 0; was_synced <= 1; was_synced++) {
        struct world w;

        world_init(&w, simdisk_new(42));
        w.options.is_only_copy = w.options.cuts_damaged_tail = true;
        w.tried_term = 9; /* above that of the entries */
        assert_int_equal(world_boot(&w, 0), T4_OK);
        put(&w, 10);
        assert_int_equal(world_write(&w, SIZES(6000)), T4_OK);
        assert_int_equal(was_synced ? wal_sync(w.wal, NULL, NULL) : T4_OK, T4_OK);
        memset(segment(&w, 1, &(size_t){0}) + 8192, 0, 4096);
        wal_close(w.wal);
        w.wal = NULL;
        assert_int_equal(simdisk_open_files(w.disk), 0);
        assert_int_equal(reopen(&w, 0), T4_OK);
        assert_int_equal(w.recovered.damaged, was_synced);
        assert_false(w.recovered.may_be_short);
        world_free(&w);
    }
}

static void
a_synced_cut_is_no_damage_after_a_power_failure(void **state)
{
    struct world w, after;

    (void)state;
    world_init(&w, simdisk_new(42));
    w.options.is_only_copy = w.options.cuts_damaged_tail = true;
    w.tried_term = 9;
    assert_int_equal(world_boot(&w, 0), T4_OK);
    assert_int_equal(world_write(&w, SIZES(10, 10, 10)), T4_OK);
    assert_int_equal(world_sync(&w), T4_OK);
    wal_roll(w.wal); /* the use of a new segment syncs the file progress */
    put(&w, 10);
    assert_int_equal(reopen(&w, 0), T4_OK);
    assert_int_equal(wal_cut(w.wal, 1, NULL), T4_OK);
    assert_int_equal(wal_sync_cut(w.wal, NULL), T4_OK);
    w.durable = w.marked = 1;
    for (unsigned i = 0; i < simdisk_images(w.disk); i++) {
        world_clone(&after, &w, simdisk_image(w.disk, i));
        assert_int_equal(reopen(&after, 0), T4_OK);
        assert_int_equal(after.recovered.last_index, 1);
        assert_false(after.recovered.damaged);
        world_free(&after);
    }
    world_free(&w);
}

/* --- a full disk --- */

/* On a disk that copies on write, any write may find it full. */
static void
a_refused_write_frees_the_reserve(void **state)
{
    struct world w;

    (void)state;
    world_init(&w, simdisk_new(42));
    w.options.reserve_bytes = WORLD_SEGMENT;
    assert_int_equal(world_boot(&w, 0), T4_OK);
    put(&w, 10);
    assert_int_equal(world_boot(&w, 0),
                     T4_OK); /* it finds the reserve of the last start */
    assert_true(!wal_nospace(w.wal) && has_file(&w, WORLD_DIR "/reserve"));
    wal_roll(w.wal);
    simdisk_fail_next_write(w.disk);
    assert_int_equal(world_write(&w, SIZES(10)), T4_E_NOSPACE);
    assert_true(wal_nospace(w.wal) && !has_file(&w, WORLD_DIR "/reserve"));
    assert_int_equal(world_prepare(&w), T4_OK);
    assert_int_equal(world_write(&w, SIZES(10)), T4_OK);
    assert_non_null(find_entry(&w, 2, 2)); /* the roll was not forgotten */
    assert_true(wal_wants_segment(w.wal));
    world_free(&w);
}

static void
full_disk_refuses_and_recovers(void **state)
{
    const size_t frame = wal_frame_size(1100);
    unsigned deletes = 0;
    struct world w;

    (void)state;
    world_init(&w, simdisk_new(42));
    w.options.reserve_bytes = 2 * WORLD_SEGMENT;
    simdisk_capacity(w.disk, 5 * WORLD_SEGMENT);
    assert_int_equal(world_boot(&w, 0), T4_OK);
    assert_true(wal_wants_segment(w.wal));
    assert_int_equal(world_prepare(&w), T4_OK);
    assert_false(wal_wants_segment(w.wal));
    assert_int_equal(simdisk_used(w.disk), 4 * WORLD_SEGMENT); /* two segments, reserve */

    /* Ordinary writes until the next segment cannot be created. */
    while (wal_reserve(w.wal, frame, false) == T4_OK) {
        assert_int_equal(world_write(&w, SIZES(1000)), T4_OK);
        assert_int_equal(world_sync(&w), T4_OK);
        if (wal_wants_segment(w.wal) && world_prepare(&w) == T4_E_NOSPACE)
            assert_non_null(strstr(w.error.hint, "free space"));
    }
    assert_true(wal_nospace(w.wal));
    assert_true(w.count > 60);
    /* The log released its reserve, so the disk has room for the engine. */
    assert_true(simdisk_used(w.disk) <= 3 * WORLD_SEGMENT);

    /* Deletes use the remaining space, and then are refused too. */
    while (wal_reserve(w.wal, frame, true) == T4_OK) {
        assert_int_equal(world_write(&w, SIZES(1000)), T4_OK);
        assert_int_equal(world_sync(&w), T4_OK);
        deletes++;
    }
    assert_true(deletes > 30);
    assert_int_equal(wal_reserve(w.wal, frame, true), T4_E_NOSPACE);

    /* The freed reserve has room for a segment, but the reserve must be restored too. */
    assert_int_equal(world_prepare(&w), T4_E_NOSPACE);
    assert_true(wal_nospace(w.wal));
    assert_int_equal(wal_reserve(w.wal, frame, false), T4_E_NOSPACE);
    assert_int_equal(wal_reserve(w.wal, frame, true), T4_OK);
    wal_release(w.wal, frame);

    simdisk_capacity(w.disk, 8 * WORLD_SEGMENT);
    assert_int_equal(world_prepare(&w), T4_OK);
    assert_false(wal_nospace(w.wal));
    assert_int_equal(wal_reserve(w.wal, frame, false), T4_OK);
    put(&w, 1000);
    assert_int_equal(reopen(&w, 0), T4_OK);
    assert_int_equal(w.recovered.last_index, w.count);
    world_free(&w);
}

/* A write with a reservation succeeds, even if the disk is full by then. */
static void
promises_are_kept(void **state)
{
    struct world w;

    (void)state;
    world_init(&w, simdisk_new(42));
    w.options.reserve_bytes = WORLD_SEGMENT;
    assert_int_equal(world_boot(&w, 0), T4_OK);
    assert_int_equal(world_prepare(&w), T4_OK);
    simdisk_capacity(w.disk, simdisk_used(w.disk));
    assert_int_equal(wal_reserve(w.wal, 6 * wal_frame_size(20100), false), T4_OK);
    assert_int_equal(world_write(&w, SIZES(20000, 20000, 20000, 20000, 20000, 20000)),
                     T4_OK);
    assert_int_equal(world_write(&w, SIZES(20000)), T4_OK); /* the reserve's room */
    assert_true(wal_nospace(w.wal));
    assert_int_equal(world_write(&w, SIZES(20000, 20000, 20000)), T4_E_NOSPACE);
    assert_int_equal(world_write(&w, SIZES(300)), T4_OK); /* the rest of the segment */
    assert_int_equal(world_sync(&w), T4_OK);
    assert_int_equal(reopen(&w, 0), T4_OK);
    assert_int_equal(w.recovered.last_index, w.count);
    assert_true(world_read_all(&w));
    world_free(&w);
}

static void
promises_are_counted(void **state)
{
    size_t room;
    struct world w;

    (void)state;
    set_up(&w);
    assert_int_equal(world_write(&w, SIZES(50000)), T4_OK);
    assert_int_equal(world_write(&w, SIZES(50000)),
                     T4_OK); /* in the second segment now */
    simdisk_capacity(w.disk, simdisk_used(w.disk));
    assert_int_equal(world_prepare(&w), T4_E_NOSPACE);
    room = WORLD_SEGMENT - 4096 - 72 - 32 - wal_frame_size(w.entries[1].len);
    assert_int_equal(wal_reserve(w.wal, room + 1, true), T4_E_NOSPACE);
    assert_int_equal(wal_reserve(w.wal, room - 800, true), T4_OK);
    assert_int_equal(wal_reserve(w.wal, 801, true), T4_E_NOSPACE);
    assert_int_equal(wal_reserve(w.wal, 800, true), T4_OK);
    wal_release(w.wal, room);
    assert_int_equal(wal_reserve(w.wal, room, true), T4_OK);
    assert_int_equal(world_write(&w, SIZES(1000)), T4_OK); /* it uses up its promise */
    wal_release(w.wal, 800);
    assert_int_equal(wal_reserve(w.wal, 800, true), T4_OK);
    world_free(&w);
}

/*
 * A frame that does not fit leaves the rest of a segment empty. Reservations must not
 * count on that space.
 */
static void
promises_allow_for_the_end_of_a_segment(void **state)
{
    static const size_t sizes[] = {20000, 20000, 20000, 14000};
    size_t granted[4], n = 0;
    struct world w;

    (void)state;
    world_init(&w, simdisk_new(42));
    w.options.reserve_bytes = WORLD_SEGMENT;
    assert_int_equal(world_boot(&w, 0), T4_OK);
    assert_int_equal(world_prepare(&w), T4_OK);
    assert_int_equal(world_write(&w, SIZES(46000)), T4_OK);
    simdisk_capacity(w.disk, 2 * WORLD_SEGMENT);
    assert_int_equal(world_write(&w, SIZES(46000)), T4_OK);
    assert_int_equal(world_prepare(&w), T4_E_NOSPACE);
    simdisk_capacity(w.disk, 3 * WORLD_SEGMENT);
    assert_int_equal(world_prepare(&w), T4_E_NOSPACE); /* a segment, but no reserve */
    assert_true(wal_nospace(w.wal));
    assert_int_equal(wal_segments(w.wal), 3);
    for (size_t i = 0; i < 4; i++)
        if (wal_reserve(w.wal, wal_frame_size(sizes[i] + 100), true) == T4_OK)
            granted[n++] = sizes[i];
    assert_true(n >= 2);
    for (size_t i = 0; i < n; i++)
        assert_int_equal(world_write(&w, SIZES(granted[i])), T4_OK);
    world_free(&w);
}

static void
options_are_checked(void **state)
{
    struct world w;

    (void)state;
    world_init(&w, simdisk_new(42));
    w.options.segment_bytes = 1000;
    assert_int_equal(reopen(&w, 0), T4_E_INVALID);
    assert_says(&w, "64 KiB");
    world_free(&w);
}

/* The eighth small group in a row asks for zeros.  A fault hits each of their writes. */
static void
zeros_ahead_harm_no_entry(void **state)
{
    (void)state;
    for (unsigned n = 0; n < 28; n++) {
        bool full = n % 2 == 0;
        struct world w;

        set_up(&w);
        for (int i = 0; i < 8; i++) {
            assert_false(wal_wants_zeros(w.wal));
            put(&w, 100);
        }
        assert_true(wal_wants_zeros(w.wal));
        simdisk_fail_at(w.disk, simdisk_operations(w.disk) + 1 + n / 2,
                        full ? T4_E_NOSPACE : T4_E_IO);
        assert_int_equal(wal_zero_ahead(w.wal, &w.error), full ? T4_OK : T4_E_IO);
        for (int i = 0; full && i < 30; i++) {
            put(&w, 3000);
            assert_int_equal(wal_zero_ahead(w.wal, &w.error), T4_OK);
        }
        assert_int_equal(world_reboot(&w, simdisk_image_torn(w.disk, n)), T4_OK);
        assert_true(world_read_all(&w));
        world_free(&w);
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(reads_back_by_revision),
        cmocka_unit_test(a_running_log_can_be_cut),
        cmocka_unit_test(reader_follows_the_writer),
        cmocka_unit_test(opening_at_a_recent_revision_is_cheap),
        cmocka_unit_test(old_segments_are_not_read_at_start),
        cmocka_unit_test(entry_bigger_than_a_segment),
        cmocka_unit_test(recovery_tells_where_it_is),
        cmocka_unit_test(group_must_follow_the_log),
        cmocka_unit_test(begins_behind_what_the_engine_holds),
        cmocka_unit_test(missing_segments_are_named),
        cmocka_unit_test(foreign_files_are_refused),
        cmocka_unit_test(shortened_file_is_refused),
        cmocka_unit_test(every_flipped_bit_is_noticed),
        cmocka_unit_test(damage_says_where),
        cmocka_unit_test(hole_of_zeros_is_damage),
        cmocka_unit_test(lost_end_of_a_segment_is_damage),
        cmocka_unit_test(old_damage_is_found_when_read),
        cmocka_unit_test(what_the_engine_holds_was_durable),
        cmocka_unit_test(flipped_bit_in_last_entry_is_damage),
        cmocka_unit_test(unfinished_write_is_torn),
        cmocka_unit_test(damaged_start_frame_revives_nothing),
        cmocka_unit_test(damaged_tail_is_saved_first),
        cmocka_unit_test(remains_are_right),
        cmocka_unit_test(readers_pass_older_damage),
        cmocka_unit_test(torn_frames_stay_dead),
        cmocka_unit_test(frames_are_bound_to_their_place),
        cmocka_unit_test(zeros_ahead_harm_no_entry),
        cmocka_unit_test(only_own_leftovers_are_removed),
        cmocka_unit_test(the_only_copy_knows_where_it_ended),
        cmocka_unit_test(a_synced_cut_is_no_damage_after_a_power_failure),
        cmocka_unit_test(a_refused_write_frees_the_reserve),
        cmocka_unit_test(full_disk_refuses_and_recovers),
        cmocka_unit_test(promises_are_kept),
        cmocka_unit_test(promises_are_counted),
        cmocka_unit_test(promises_allow_for_the_end_of_a_segment),
        cmocka_unit_test(options_are_checked),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/*
 * packs_test.c - LMDB's packs and journal: content, space, a full map, damage, and paging.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/slice.h"
#include "base/units.h"
#include "engine_bed.h"

#define KEYS 12000
#define BATCH 100
#define MAGIC "\377ref" /* the start of a reference */

static struct bed bed;
static struct chance chance;
static uint8_t noise[100000]; /* every value is a part of it */
static char names[KEYS][600];
static struct t4_slice model[KEYS]; /* data NULL: absent */
static struct t4_op ops[BATCH];
static size_t n_ops;

static void
begin(const char *map_size)
{
    chance.state = test_seed();
    for (size_t i = 0; i < sizeof noise; i++)
        noise[i] = (uint8_t)chance_next(&chance);
    memset(names, 0, sizeof names);
    for (int i = 0; i < KEYS; i++)
        snprintf(names[i], sizeof names[i], "key/%05d", i);
    memset(model, 0, sizeof model);
    n_ops = 0;
    bed_init(&bed, "lmdb", map_size);
    bed_open(&bed);
}

static int
end(void **unused)
{
    (void)unused;
    bed_destroy(&bed);
    return 0;
}

static t4_status
try_commit(void)
{
    struct error error = {0};
    t4_status status = engine_write(bed.engine, ops, n_ops, 1, &error);

    for (size_t i = 0; status == T4_OK && i < n_ops; i++)
        model[(size_t)((const char *)ops[i].key.data - names[0]) / sizeof names[0]] =
            ops[i].value;
    n_ops = 0;
    return status;
}

static void
commit(void)
{
    assert_int_equal(try_commit(), T4_OK);
}

static void
add(uint32_t kind, size_t key, struct t4_slice value)
{
    if (n_ops == BATCH)
        commit();
    ops[n_ops++] =
        (struct t4_op){.kind = kind, .key = slice_str(names[key]), .value = value};
}

static void
put(size_t key, size_t size)
{
    add(T4_OP_PUT, key,
        slice_of(noise + chance_below(&chance, sizeof noise - size), size));
}

static void
erase(size_t key)
{
    add(T4_OP_DELETE, key, (struct t4_slice){0});
}

static struct t4_engine_stats
stats(void)
{
    struct t4_engine_stats s;

    assert_int_equal(engine_stats(bed.engine, &s), T4_OK);
    return s;
}

static struct t4_snap *
snap(void)
{
    struct t4_snap *s;

    assert_int_equal(engine_snap(bed.engine, &s), T4_OK);
    return s;
}

/* Ends the snapshot. */
static void
assert_content(struct t4_snap *s, const struct t4_slice *expected)
{
    struct t4_slice key, value;
    struct t4_iter *it;

    assert_int_equal(engine_iter(bed.engine, s, &it), T4_OK);
    for (size_t i = 0; i < KEYS; i++) {
        if (expected[i].data == NULL)
            continue;
        assert_int_equal(engine_next(bed.engine, it, &key, &value), T4_OK);
        assert_true(slice_equal(key, slice_str(names[i])));
        assert_true(slice_equal(value, expected[i]));
        assert_int_equal(engine_get(bed.engine, s, key, &value), T4_OK);
        assert_true(slice_equal(value, expected[i]));
    }
    assert_int_equal(engine_next(bed.engine, it, &key, &value), T4_E_NOTFOUND);
    engine_iter_end(bed.engine, it);
    engine_snap_end(bed.engine, s);
}

/* Seeks and steps both ways among the first `used` keys, which must be all. */
static void
assert_moves(size_t used)
{
    struct t4_snap *s = snap();
    struct t4_iter *it;
    long at = -1, end = (long)used;
    uint64_t records = 0;

    assert_int_equal(engine_iter(bed.engine, s, &it), T4_OK);
    for (int i = 0; i < 200; i++) {
        uint64_t move = chance_below(&chance, 9);
        long step = move < 4 ? -1 : 1;
        struct t4_slice key, value;
        t4_status status;

        if (move == 8) { /* often near an end */
            at = (long)(used - 3 + chance_below(&chance, i % 2 ? 6 : used)) % end;
            status = engine_seek(bed.engine, it, slice_str(names[at]), &key, &value);
        } else {
            at += at + step >= -1 && at + step <= end ? step : 0;
            status = step > 0 ? engine_next(bed.engine, it, &key, &value)
                              : engine_prev(bed.engine, it, &key, &value);
        }
        while (at >= 0 && at < end && model[at].data == NULL)
            at += step;
        assert_int_equal(status, at >= 0 && at < end ? T4_OK : T4_E_NOTFOUND);
        assert_true(status != T4_OK || (slice_equal(key, slice_str(names[at])) &&
                                        slice_equal(value, model[at])));
    }
    engine_iter_end(bed.engine, it);
    for (size_t i = 0; i < used; i++) {
        struct t4_slice value;

        records += model[i].data != NULL;
        assert_int_equal(engine_get(bed.engine, s, slice_str(names[i]), &value),
                         model[i].data != NULL ? T4_OK : T4_E_NOTFOUND);
    }
    engine_snap_end(bed.engine, s);
    assert_int_equal(stats().records, records);
}

/* A second handle stands for a reader in another process. */
static void
assert_content_for_others(void)
{
    struct engine *writer = bed.engine;
    struct error error;

    assert_int_equal(engine_open_reading(&bed.ops, plugin_state(bed.plugin), "lmdb",
                                         bed.dir, &bed.engine, &error),
                     T4_OK);
    assert_content(snap(), model);
    engine_close(bed.engine);
    bed.engine = writer;
}

static void
change_at_random(size_t key)
{
    static const size_t sizes[] = {0, 15, 511, 700, 2030, 4096, 9000, 32746, 70000};
    size_t n = sizeof sizes / sizeof sizes[0], pick = chance_below(&chance, n + 3);

    if (pick < n)
        put(key, sizes[pick] + chance_below(&chance, 3));
    else if (pick == n) /* looks like a reference */
        add(T4_OP_PUT, key, slice_of(MAGIC "\1\0\0\0\0\0\0\0\0\0\1\0", 16));
    else
        erase(key);
}

static void
test_mixed_writes_match_a_model(void **unused)
{
    enum { USED = 900 };
    static struct t4_slice before[KEYS];
    struct error error;
    bool copying = false;

    (void)unused;
    begin(NULL);
    for (size_t i = 0; i < USED; i += 7) /* 479 to 482 bytes */
        memset(names[i] + 9, 'x', 470 + i % 4);
    for (int round = 1; round <= 100; round++) {
        struct t4_snap *old = snap();

        memcpy(before, model, sizeof model);
        for (int i = 0; i < BATCH; i++)
            change_at_random(chance_below(&chance, USED));
        commit();
        if (copying || round % 40 == 0)
            assert_int_equal(engine_defragment(bed.engine, &copying, &error), T4_OK);
        assert_content(old, before);
        assert_moves(USED);
        if (round % 10 == 0)
            assert_content_for_others();
        if (round % 30 == 0 || (round < 30 && round % 3 == 0)) {
            bed_close(&bed);
            bed_open(&bed);
        }
    }
    assert_content(snap(), model);
    for (size_t i = 0; i < USED; i++)
        erase(i);
    commit();
    assert_in_range(stats().in_use_bytes, 0, 32 * (size_t)getpagesize());
}

/* Each round leaves a survivor in every pack.  Without cleaning, the file has 50 MiB. */
static void
test_survivors_do_not_hold_space(void **unused)
{
    (void)unused;
    begin(NULL);
    for (size_t from = 0; from < KEYS; from += 1000) {
        size_t live = (from + 1000) / 10 * 4096;

        for (size_t i = from; i < from + 1000; i++)
            put(i, 4096);
        for (size_t i = from; i < from + 1000; i++)
            if (i % 10 != 0)
                erase(i);
        commit();
        assert_in_range(stats().in_use_bytes, live, live * 6 / 5 + MIB / 4);
        assert_in_range(stats().file_bytes, live, live * 3 / 2 + 9 * MIB);
    }
    assert_content(snap(), model);
}

/* Returns the first key that did not fit. */
static size_t
fill(size_t from, size_t batch, size_t size)
{
    for (;; from += batch) {
        t4_status status;

        for (size_t i = from; i < from + batch; i++)
            put(i, size);
        status = try_commit();
        if (status == T4_E_NOSPACE)
            return from;
        assert_int_equal(status, T4_OK);
    }
}

static void
test_deletes_make_room_in_a_full_map(void **unused)
{
    size_t n;

    (void)unused;
    begin("8 MB");
    n = fill(0, BATCH, 4096);
    assert_true(n >= 1700);
    for (size_t i = 0; i < n; i++) /* no pack becomes empty */
        if (i % 5 != 0)
            erase(i);
    commit();
    assert_in_range(fill(n, BATCH, 4096) - n, n / 2, n);
    assert_content(snap(), model);
}

/* The pages of the last commit become free only with another one. */
static void
test_one_write_of_deletes_makes_room(void **unused)
{
    (void)unused;
    begin("4 MB");
    for (int restart = 0; restart < 2; restart++) {
        size_t n = fill(0, 5, 70000);

        assert_in_range(n, 40, BATCH);
        for (size_t i = 0; i < n; i++)
            erase(i);
        commit();
        if (restart) {
            bed_close(&bed);
            bed_open(&bed);
        }
    }
    assert_true(fill(0, 5, 70000) >= 40);
}

/* The file never shrinks, but its free pages are room for cleaning. */
static void
test_cleaning_goes_on_after_a_full_map(void **unused)
{
    size_t n;

    (void)unused;
    begin("16 MB");
    n = fill(0, BATCH, 4096);
    for (size_t i = 0; i < n; i++)
        erase(i);
    commit();
    for (size_t from = 0; from < 8000; from += BATCH) { /* twice the map */
        for (size_t i = from; i < from + BATCH; i++)
            put(i, 4096);
        for (size_t i = from; i < from + BATCH; i++)
            if (i % 10 != 0)
                erase(i);
        commit();
    }
    for (size_t i = 0; i < BATCH; i++) /* more than a write can clean for itself */
        put(8000 + i, 60000);
    commit();
    assert_content(snap(), model);
}

/* Inverts the byte at `offset` from each copy of `text` in the file. */
static void
invert_closed(const char *text, int offset)
{
    size_t size = stats().file_bytes;
    char path[PATH_MAX + 16];
    uint8_t *file;
    int fd;

    bed_close(&bed);
    snprintf(path, sizeof path, "%s/data.mdb", bed.dir);
    fd = open(path, O_RDWR);
    file = mmap(NULL, size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    assert_true(file != MAP_FAILED);
    for (uint8_t *p = file;
         (p = memmem(p, size - (size_t)(p - file), text, strlen(text))) != NULL; p++)
        p[offset] ^= 0xff;
    munmap(file, size);
    close(fd);
}

static void
invert(const char *text, int offset)
{
    invert_closed(text, offset);
    bed_open(&bed);
}

static void
test_damaged_reference(void **unused)
{
    (void)unused;
    begin(NULL);
    put(0, 4096);
    commit();
    for (int offset = 4; offset < 16; offset++) {
        struct t4_slice value;
        struct t4_snap *s;

        invert(MAGIC, offset);
        s = snap();
        assert_int_equal(engine_get(bed.engine, s, slice_str(names[0]), &value),
                         T4_E_CORRUPT);
        engine_snap_end(bed.engine, s);
        erase(0);
        assert_int_equal(try_commit(), T4_E_CORRUPT);
        invert(MAGIC, offset);
    }
    assert_content(snap(), model);
}

static void
test_cleaning_finds_a_damaged_entry(void **unused)
{
    t4_status status = T4_OK;

    (void)unused;
    begin(NULL);
    for (size_t i = 0; i < 1000; i++)
        put(i, 4096);
    commit();
    invert("\x10key/00000", 0); /* the high byte of the value's length */
    for (size_t i = 0; i < 1000 && status == T4_OK; i++) {
        if (i % 10 != 0)
            erase(i);
        if (n_ops == BATCH)
            status = try_commit();
    }
    assert_int_equal(status, T4_E_CORRUPT);
}

/* --- the journal -------------------------------------------------------------------- */

static uint64_t
bytes_written(void)
{
    unsigned long long bytes = 0;
    FILE *io = fopen("/proc/self/io", "r");

    if (io == NULL)
        skip();
    assert_int_equal(fscanf(io, "rchar: %*u wchar: %llu", &bytes), 1);
    fclose(io);
    return bytes;
}

/* Without the journal, each of these updates writes more than 6 kB. */
static void
test_updates_share_their_leaves(void **unused)
{
    uint64_t before;

    (void)unused;
    begin(NULL);
    for (size_t i = 0; i < KEYS; i++) {
        memset(names[i] + 9, 'x', 140);
        put(i, 600);
    }
    commit();
    before = bytes_written();
    for (size_t i = 1; i <= KEYS; i++)
        put(chance_below(&chance, KEYS), 600);
    commit();
    assert_in_range((bytes_written() - before) / KEYS, 600, 3500);
    bed_close(&bed);
    bed_open(&bed);
    assert_content(snap(), model);
}

/* The index stays small, so only the journal's own limit can start the sweep. */
static void
test_few_keys_do_not_fill_the_journal(void **unused)
{
    uint64_t before;

    (void)unused;
    begin(NULL);
    for (size_t i = 0; i < 1000; i++)
        put(i, 600);
    commit();
    before = stats().in_use_bytes;
    for (int round = 0; round < 500; round++) {
        put(1, 600);
        put(998, 600);
        commit();
    }
    assert_in_range(stats().in_use_bytes, 0, before + MIB / 2);
    assert_content(snap(), model);
}

static void
test_damaged_journal(void **unused)
{
    struct error error;

    (void)unused;
    begin(NULL);
    for (size_t i = 0; i < 1000; i += 2)
        put(i, 600);
    commit();
    put(1, 600);
    put(999, 600);
    commit();
    invert_closed("key/00999" MAGIC, -1); /* the high byte of the key's length */
    assert_int_equal(engine_open(&bed.ops, plugin_state(bed.plugin), "lmdb", bed.dir,
                                 &bed.engine, &error),
                     T4_E_CORRUPT);
    bed.engine = NULL;
}

/* The engine's file in this process. */
struct mapping {
    void *at;
    size_t bytes, cached, mapped;
};

static struct mapping
look_at_mapping(void)
{
    struct mapping m = {.bytes = stats().file_bytes};
    size_t page = (size_t)sysconf(_SC_PAGESIZE), pages = m.bytes / page;
    unsigned char *state = test_malloc(pages);
    FILE *f = fopen("/proc/self/smaps", "r");
    char line[PATH_MAX + 100];

    assert_non_null(f);
    while (fgets(line, sizeof line, f) != NULL && strstr(line, "/data.mdb\n") == NULL)
        continue;
    assert_int_equal(sscanf(line, "%p", &m.at), 1);
    while (fgets(line, sizeof line, f) != NULL &&
           sscanf(line, "Rss: %zu", &m.mapped) != 1)
        continue;
    fclose(f);
    m.mapped <<= 10;
    assert_int_equal(mincore(m.at, pages * page, state), 0);
    for (size_t i = 0; i < pages; i++)
        m.cached += (state[i] & 1u) * page;
    test_free(state);
    return m;
}

/* Adds 4 MiB of new keys in one transaction. */
static void
grow_file(size_t *key)
{
    for (int i = 0; i < 64; i++)
        put((*key)++, 65000);
    commit();
}

/* Grows the file until it gets a larger map.  False: some cached pages were not in the map. */
static bool
maps_what_it_writes(size_t *key)
{
    struct mapping first, m;

    while (stats().file_bytes < 76 * MIB)
        grow_file(key);
    first = look_at_mapping();
    do {
        grow_file(key);
        m = look_at_mapping();
        if (m.cached > m.mapped + 12 * MIB)
            return false;
    } while (m.at == first.at);
    return true;
}

/* QEMU accepts this advice and ignores it, even for a page that nobody may read. */
static bool
can_populate(void)
{
    const int populate_read = 22; /* older C libraries lack the name */
    void *page = mmap(NULL, 1, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    bool can;

    assert_ptr_not_equal(page, MAP_FAILED);
    can = madvise(NULL, 0, populate_read) == 0 && madvise(page, 1, populate_read) != 0;
    munmap(page, 1);
    return can;
}

static void
test_written_pages_are_mapped_while_memory_lasts(void **unused)
{
    const int page_out = 21; /* older C libraries lack the name */
    size_t key = 0;
    struct mapping m;

    if (!can_populate()) {
        begin(NULL); /* for the teardown */
        skip();
    }
    /* The kernel may take pages back at any time, and some hosts do that now and then. */
    for (int attempt = 1;; attempt++, key = 0) {
        begin("22 GB"); /* the map grows at 88 MiB */
        if (maps_what_it_writes(&key))
            break;
        assert_in_range(attempt, 1, 4);
        end(unused);
    }

    m = look_at_mapping();
    madvise(m.at, m.bytes, page_out);
    m = look_at_mapping();
    if (m.cached > 4 * MIB) /* a tmpfs keeps its pages */
        return;
    for (int i = 0; i < 6; i++)
        grow_file(&key);
    assert_in_range(look_at_mapping().mapped, 0, m.mapped + 16 * MIB);
}

static int
use_journal(void **unused)
{
    (void)unused;
    bed_journal_above = "0";
    return 0;
}

#define WITH_JOURNAL(test)                                                               \
    {                                                                                    \
#test " with a journal", test, use_journal, end, NULL                            \
    }

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_mixed_writes_match_a_model, end),
        cmocka_unit_test_teardown(test_survivors_do_not_hold_space, end),
        cmocka_unit_test_teardown(test_deletes_make_room_in_a_full_map, end),
        cmocka_unit_test_teardown(test_one_write_of_deletes_makes_room, end),
        cmocka_unit_test_teardown(test_cleaning_goes_on_after_a_full_map, end),
        cmocka_unit_test_teardown(test_damaged_reference, end),
        cmocka_unit_test_teardown(test_cleaning_finds_a_damaged_entry, end),
        cmocka_unit_test_teardown(test_written_pages_are_mapped_while_memory_lasts, end),
        WITH_JOURNAL(test_mixed_writes_match_a_model),
        WITH_JOURNAL(test_survivors_do_not_hold_space),
        WITH_JOURNAL(test_deletes_make_room_in_a_full_map),
        WITH_JOURNAL(test_cleaning_goes_on_after_a_full_map),
        WITH_JOURNAL(test_updates_share_their_leaves),
        WITH_JOURNAL(test_few_keys_do_not_fill_the_journal),
        WITH_JOURNAL(test_damaged_journal),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/*
 * engine_damage_test.c - after a flipped bit in LMDB's file, each answer is right or CORRUPT.
 *
 * FUZZ_ROUNDS sets the number of flips in each test.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/slice.h"
#include "engine_bed.h"
#include "format/record.h"

#define KEYS 400
#define GENERATIONS 8 /* writes; the last two come after the flip */
#define STORED (GENERATIONS - 2)

static struct bed bed;
static struct chance chance;
static struct buffer names[KEYS], image;
static struct buffer values[GENERATIONS + 1][KEYS]; /* after each write; empty: absent */
static size_t records_examined;
static char damage[64];

static int32_t
is_intact(struct t4_slice key, struct t4_slice value)
{
    records_examined++;
    return record_verify(key, value);
}

/* True for OK, false for CORRUPT. */
static bool
works(t4_status status)
{
    if (status != T4_OK && status != T4_E_CORRUPT)
        fail_msg("%s: %s", damage, status_text(status));
    return status == T4_OK;
}

static bool
open_engine(void)
{
    struct error error;

    if (!works(engine_open(&bed.ops, plugin_state(bed.plugin), "lmdb", bed.dir,
                           &bed.engine, &error)))
        return false;
    engine_verify_with(bed.engine, is_intact);
    return true;
}

static int
open_file(const char *name, int flags)
{
    char path[PATH_MAX + 16];
    int fd;

    snprintf(path, sizeof path, "%s/%s", bed.dir, name);
    fd = open(path, O_RDWR | flags);
    assert_true(fd >= 0);
    return fd;
}

/* --- the data ----------------------------------------------------------------------- */

/* Values lie in leaves, packs and overflow pages.  They are zeros, which flips avoid. */
static void
make_key(size_t i, size_t large)
{
    static const uint8_t zeros[600000];
    size_t size = i % 100 == 7 ? large : i % 4 == 0 ? 30 : 520;

    buffer_printf(&names[i], "key/%04zu/%0*zu", i / 4, i / 4 == 50 ? 1000 : 40, i % 4);
    for (int g = 1; g <= GENERATIONS; g++) {
        struct version v = {.version = g, .value = slice_of(zeros, size)};
        uint64_t dice = chance_below(&chance, 40);

        if (g == GENERATIONS ? i % 8 != 0 : dice == 0) /* the last write merges leaves */
            continue;
        if (g == 1 || dice == 1)
            record_value_encode(&values[g][i], buffer_slice(&names[i]), &v);
        else
            buffer_append_slice(&values[g][i], buffer_slice(&values[g - 1][i]));
    }
}

static bool
write_generation(uint64_t g)
{
    struct t4_op ops[KEYS];
    struct error error;
    size_t n = 0;

    for (size_t i = 0; i < KEYS; i++)
        if (!slice_equal(buffer_slice(&values[g][i]), buffer_slice(&values[g - 1][i])))
            ops[n++] =
                (struct t4_op){.kind = values[g][i].len > 0 ? T4_OP_PUT : T4_OP_DELETE,
                               .key = buffer_slice(&names[i]),
                               .value = buffer_slice(&values[g][i])};
    return works(engine_write(bed.engine, ops, n, g, &error));
}

static void
close_and_keep_image(void)
{
    ssize_t n;
    int fd;

    bed_close(&bed);
    fd = open_file("data.mdb", 0);
    while ((n = read(fd, buffer_reserve(&image, 65536), 65536)) > 0)
        image.len += (size_t)n;
    close(fd);
}

static void
begin(size_t large)
{
    chance.state = test_seed();
    for (size_t i = 0; i < KEYS; i++)
        make_key(i, large);
    bed_journal_above = "0";
    bed_init(&bed, "lmdb", NULL);
    assert_true(open_engine());
    for (uint64_t g = 1; g <= STORED; g++)
        assert_true(write_generation(g));
    close_and_keep_image();
}

static int
end(void **unused)
{
    (void)unused;
    for (size_t i = 0; i < KEYS; i++) {
        buffer_free(&names[i]);
        for (int g = 0; g <= GENERATIONS; g++)
            buffer_free(&values[g][i]);
    }
    buffer_free(&image);
    bed_destroy(&bed);
    return 0;
}

/* --- the answers -------------------------------------------------------------------- */

/* Expects record i, or none for KEYS.  As in the server, only a value is verified by its user. */
static bool
expect(uint64_t g, size_t i, t4_status status, const struct t4_slice *key,
       const struct t4_slice *value)
{
    if (status == T4_E_CORRUPT || (status == T4_E_NOTFOUND && i == KEYS))
        return status != T4_E_CORRUPT;
    if (status != T4_OK || i == KEYS || !slice_equal(*key, buffer_slice(&names[i])))
        fail_msg("%s: a wrong key instead of %zu (%s)", damage, i, status_text(status));
    if (slice_equal(*value, buffer_slice(&values[g][i])))
        return true;
    if (record_verify(*key, *value))
        fail_msg("%s: an old value of %zu", damage, i);
    return false;
}

static size_t
first_from(uint64_t g, size_t i)
{
    while (i < KEYS && values[g][i].len == 0)
        i++;
    return i;
}

/* Goes on after CORRUPT, because any read could be the first.  True if there was none. */
static bool
read_all(uint64_t g)
{
    struct engine *e = bed.engine;
    struct t4_engine_stats stats;
    struct t4_snap *s;
    bool all = works(engine_stats(e, &stats));

    assert_true(!all || stats.in_use_bytes <= stats.file_bytes);
    if (!works(engine_snap(e, &s)))
        return false;
    for (size_t i = 0; i < KEYS; i++) {
        struct t4_slice name = buffer_slice(&names[i]), key, value;
        size_t at = first_from(g, i);
        struct t4_iter *it;

        all &=
            expect(g, at == i ? i : KEYS, engine_get(e, s, name, &value), &name, &value);
        assert_int_equal(engine_iter(e, s, &it), T4_OK);
        all &= expect(g, at, engine_seek(e, it, name, &key, &value), &key, &value) &&
               (at == KEYS || expect(g, first_from(g, at + 1),
                                     engine_next(e, it, &key, &value), &key, &value));
        engine_iter_end(e, it);
    }
    engine_snap_end(e, s);
    return all;
}

/* Neither writes nor a defragmentation may turn damage into data. */
static bool
use_engine(void)
{
    bool all, more = chance_below(&chance, 8) == 0;
    struct error error;
    uint64_t g;

    assert_int_equal(engine_flushed(bed.engine, &g), T4_OK);
    assert_in_range(g, STORED - 1, STORED); /* the older meta page may count */
    all = read_all(g);
    while (g < GENERATIONS) {
        if (!write_generation(++g))
            return false;
        while (more)
            all &= works(engine_defragment(bed.engine, &more, &error));
        all &= read_all(g);
    }
    return all;
}

/* --- the flips ---------------------------------------------------------------------- */

static void
restore(void)
{
    int fd = open_file("data.mdb", O_TRUNC);

    assert_int_equal(write(fd, image.data, image.len), image.len);
    close(fd);
}

static void
flip(size_t at)
{
    unsigned bit = (unsigned)chance_below(&chance, 8);
    uint8_t byte = (uint8_t)(image.data[at] ^ 1u << bit);
    int fd = open_file("data.mdb", 0);

    snprintf(damage, sizeof damage, "bit %u of byte %zu", bit, at);
    assert_int_equal(pwrite(fd, &byte, 1, (off_t)at), 1);
    close(fd);
}

/* Returns a byte at or just after one that is not padding.  Every page is equally likely. */
static size_t
any_byte(void)
{
    for (;;) {
        size_t page = chance_below(&chance, image.len / 4096);

        if (get_u64le(image.data + page * 4096) != page && chance_below(&chance, 20) > 0)
            continue; /* except those in the middle of a value */
        for (int tries = 0; tries < 1000; tries++) {
            size_t at = page * 4096 + chance_below(&chance, 4093);

            if (image.data[at] != 0 && image.data[at] != '0')
                return at + chance_below(&chance, 4);
        }
    }
}

/* Not of a delete in the journal: without a seal, only the sweep can check that. */
static size_t
byte_of_a_key(void)
{
    const uint8_t *p;

    do {
        size_t from = any_byte();

        p = memmem(image.data + from, image.len - from, "key/", 4);
    } while (p == NULL || p[-4] == 2);
    return (size_t)(p - image.data) + chance_below(&chance, names[0].len);
}

static bool
read_engine(void)
{
    return read_all(STORED);
}

static void
flip_often(size_t (*choose)(void), bool while_open, bool (*use)(void))
{
    const char *text = getenv("FUZZ_ROUNDS");
    long rounds = text != NULL ? atol(text) : 100, noticed = 0;

    restore();
    assert_true(open_engine() && use());
    bed_close(&bed);
    for (long i = 0; i < rounds; i++) {
        restore();
        if (while_open)
            assert_true(open_engine() && read_engine());
        flip(choose());
        noticed += !((while_open || open_engine()) && use());
        bed_close(&bed);
    }
    assert_true(noticed >= rounds / 10);
}

static void
test_flips_in_a_closed_file(void **unused)
{
    (void)unused;
    begin(33000);
    flip_often(any_byte, false, use_engine);
}

static void
test_flips_in_pages_that_were_read(void **unused)
{
    (void)unused;
    begin(33000);
    flip_often(any_byte, true, use_engine);
}

/* As 0.4.0 leaves it. */
static void
test_flipped_keys_without_a_seal(void **unused)
{
    (void)unused;
    begin(33000);
    for (uint8_t *p; (p = memmem(image.data, image.len, "seal", 4)) != NULL;)
        p[3] = 'm';
    flip_often(byte_of_a_key, false, use_engine);
}

static t4_status
put_long_keys(uint64_t flushed, size_t n, struct buffer *keys)
{
    t4_status status;
    struct buffer records[KEYS] = {0};
    struct t4_op ops[KEYS];

    for (size_t i = 0; i < n; i++) {
        record_value_encode(&records[i], buffer_slice(&keys[i]),
                            &(struct version){.version = 1});
        ops[i] = (struct t4_op){.kind = T4_OP_PUT,
                                .key = buffer_slice(&keys[i]),
                                .value = buffer_slice(&records[i])};
    }
    status = engine_write(bed.engine, ops, n, flushed, &(struct error){0});
    for (size_t i = 0; i < n; i++)
        buffer_free(&records[i]);
    return status;
}

/* Both flips keep the order of the records, and leave the key with intact neighbours. */
static void
test_a_damaged_long_key_does_not_vanish(void **unused)
{
    (void)unused;
    buffer_printf(&names[0], "a%0479da-first", 0);
    buffer_printf(&names[1], "a%0479db-victim", 0);
    buffer_printf(&names[2], "b");
    buffer_printf(&names[3], "c%0479dc-in-the-next-layer", 0);
    buffer_printf(&names[4], "a%0479db-vj", 0);
    bed_init(&bed, "lmdb", NULL);
    assert_true(open_engine());
    assert_int_equal(put_long_keys(1, 4, names), T4_OK);
    close_and_keep_image();
    for (int in_id = 0; in_id < 2; in_id++) {
        uint8_t *victim = memmem(image.data, image.len, "b-victim", 8);
        uint8_t *byte = in_id ? victim - 1 : victim + 3;
        uint8_t good = *byte;
        struct t4_slice value;
        struct t4_snap *s;

        *byte = in_id ? good + 1 : 'k';
        restore();
        *byte = good;
        assert_true(open_engine());
        if (!in_id) /* a newer key comes between it and its right place */
            works(put_long_keys(2, 1, &names[4]));
        assert_int_equal(engine_snap(bed.engine, &s), T4_OK);
        assert_int_equal(engine_get(bed.engine, s, buffer_slice(&names[1]), &value),
                         T4_E_CORRUPT);
        engine_snap_end(bed.engine, s);
        bed_close(&bed);
    }
}

static t4_status
open_image(void)
{
    restore();
    return engine_open(&bed.ops, plugin_state(bed.plugin), "lmdb", bed.dir, &bed.engine,
                       &(struct error){0});
}

/* The server rebuilds an engine after CORRUPT, and leaves it alone after UNSUPPORTED. */
static void
test_a_newer_format_needs_its_seal(void **unused)
{
    uint8_t *state, *seal;

    (void)unused;
    bed_init(&bed, "lmdb", NULL);
    assert_true(open_engine());
    close_and_keep_image();
    assert_non_null(state = memmem(image.data, image.len, "state\2", 6));
    assert_non_null(seal = memmem(image.data, image.len, "seal", 4));
    state[5] = 3;
    seal[4 + 5] ^= 1; /* it names another transaction */
    assert_int_equal(open_image(), T4_E_CORRUPT);
    put_u64le(seal + 4 + 8, 0x2c355bd0); /* the checksum of an empty state of format 3 */
    assert_int_equal(open_image(), T4_E_UNSUPPORTED);
    seal[4 + 5] ^= 1;
    assert_int_equal(open_image(), T4_E_UNSUPPORTED);
    seal[3] = 'm';
    assert_int_equal(open_image(), T4_E_CORRUPT);
}

static void
test_the_host_verifies_an_older_plugin(void **unused)
{
    (void)unused;
    begin(33000);
    bed.ops.size = offsetof(struct t4_engine_ops, verify_with);
    flip_often(byte_of_a_key, false, read_engine);
}

static size_t
examined_by_a_miss(void)
{
    struct t4_slice value;
    struct t4_snap *s;

    records_examined = 0;
    assert_int_equal(engine_snap(bed.engine, &s), T4_OK);
    assert_int_equal(engine_get(bed.engine, s, slice_str("key/0002"), &value),
                     T4_E_NOTFOUND);
    engine_snap_end(bed.engine, s);
    return records_examined;
}

static void
test_checksums_spare_the_values(void **unused)
{
    int fd;

    (void)unused;
    begin(600000);
    assert_true(open_engine());
    assert_int_equal(examined_by_a_miss(), 0);
    assert_true(write_generation(STORED + 1) && write_generation(GENERATIONS));
    assert_int_equal(examined_by_a_miss(), 0);
    bed_close(&bed);

    fd = open_file("data.sums", 0); /* garbage in it only costs time, once */
    assert_int_equal(write(fd, image.data, 65536), 65536);
    close(fd);
    assert_true(open_engine());
    assert_true(examined_by_a_miss() > 0);
    assert_int_equal(examined_by_a_miss(), 0);
    assert_true(read_all(GENERATIONS));
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_flips_in_a_closed_file, end),
        cmocka_unit_test_teardown(test_flips_in_pages_that_were_read, end),
        cmocka_unit_test_teardown(test_flipped_keys_without_a_seal, end),
        cmocka_unit_test_teardown(test_a_damaged_long_key_does_not_vanish, end),
        cmocka_unit_test_teardown(test_a_newer_format_needs_its_seal, end),
        cmocka_unit_test_teardown(test_the_host_verifies_an_older_plugin, end),
        cmocka_unit_test_teardown(test_checksums_spare_the_values, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

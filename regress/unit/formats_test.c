/*
 * formats_test.c - the store objects and text records in
 * sql-like-docs/internals/formats.md match what the code writes and reads. Examples that
 * depend on zstd are only decoded. For the log, see formats_log_test.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <setjmp.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/env/env.h"
#include "format/archive.h"
#include "format/codec/codec.h"
#include "format/servers.h"
#include "format/sst/sst.h"
#include "formats_page.h"
#include "node/node.h"
#include "scratch.h"

static void
put_id(uint8_t id[PUT_ID_BYTES])
{
    for (uint8_t i = 0; i < PUT_ID_BYTES; i++)
        id[i] = (uint8_t)(0xa0 + i);
}

static void
chain_objects(void **state)
{
    struct segment fence = {.cluster_id = CLUSTER,
                            .lineage = LINEAGE,
                            .generation = GENERATION,
                            .term = TERM,
                            .writer = WRITER,
                            .fence = true};
    struct buffer object = {0}, raw = {0}, entry = {0};
    struct t4_slice taken;
    struct byte_reader r;
    struct segment s;

    (void)state;
    put_id(fence.put_id);
    segment_encode(&object, &fence);
    formats_same(&object, "fence");

    object = formats_bytes("data-segment");
    assert_int_equal(segment_decode(buffer_slice(&object), &s), T4_OK);
    assert_int_equal(s.rule, RULE_OBJECT);
    assert_int_equal(s.first_index, INDEX);
    assert_int_equal(s.last_index, INDEX);
    assert_int_equal(s.committed, INDEX - 1);
    assert_true(decompress_append(&raw, s.payload, s.raw_bytes));
    r = reader_of(buffer_slice(&raw));
    formats_entry(&entry);
    assert_true(segment_entry_next(&r, &taken));
    assert_true(slice_equal(taken, buffer_slice(&entry)));
    assert_false(segment_entry_next(&r, &taken));
    buffer_free(&object);
    buffer_free(&raw);
    buffer_free(&entry);
}

static void
origins(void **state)
{
    static const uint8_t long_id[1000];
    struct origin o = {
        .via = VIA_API, .user = slice_str("ada"), .request_id = slice_str("r-17")};
    struct buffer bytes = {0};

    (void)state;
    origin_encode(&bytes, &o);
    formats_same(&bytes, "origin");
    entry_encode_head(
        &bytes, &(struct entry){4, 2, 2, .kind = ENTRY_NORMAL,
                                .origin = {VIA_SERVER, .id = {0x0877665544332211, 42,
                                                              .is_cutoff = true}}});
    formats_same(&bytes, "cutoff");
    for (size_t n = 0; n <= sizeof long_id; n++) {
        struct entry e = {.kind = ENTRY_NORMAL, .origin = o};
        struct byte_reader r;

        e.origin.request_id = slice_of(long_id, n);
        entry_encode_head(&bytes, &e);
        r = reader_of(buffer_slice(&bytes));
        assert_true(entry_decode_head(&r, &e) && entry_end(&r));
        assert_true(slice_equal(e.origin.user, o.user));
        assert_int_equal(e.origin.request_id.len, n < 255 ? n : 255);
        buffer_free(&bytes);
    }
}

static void
origins_of_later_versions(void **state)
{
    static const uint8_t bytes[] = {99, 7, 1, 1, 'u', 200, 2, 0, 0};
    struct byte_reader r = reader_of(slice_of(bytes, sizeof bytes));
    struct origin o;

    (void)state;
    origin_decode(&r, &o);
    assert_true(entry_end(&r));
    assert_true(slice_equal(o.user, slice_str("u")));
    assert_string_equal(origin_via_name(o.via), "other");
}

static void
damaged_origins(void **state)
{
    static const uint8_t bytes[][8] = {
        {0, 0},                       /* no way in */
        {1, 7},                       /* longer than the input */
        {1, 3, 1, 2, 'u', 'v'},       /* a field longer than the origin */
        {1, 2, 1, 0},                 /* an empty field */
        {1, 3, 0, 1, 'u'},            /* tag 0 */
        {1, 6, 1, 1, 'u', 1, 1, 'v'}, /* two users */
    };

    (void)state;
    for (size_t i = 0; i < sizeof bytes / sizeof bytes[0]; i++) {
        struct byte_reader r = reader_of(slice_of(bytes[i], sizeof bytes[i]));
        struct origin o;

        origin_decode(&r, &o);
        assert_true(r.bad);
    }
}

/* The fence in slot 0, the segment in slot 1. */
static void
archives(void **state)
{
    struct archive a = {.cluster_id = CLUSTER, .lineage = LINEAGE}, again;
    struct archive_slot skipped = {.slot = 0, .term = TERM},
                        kept = {.slot = 1,
                                .term = TERM,
                                .first_index = INDEX,
                                .first_revision = REVISION};
    struct buffer fence = formats_bytes("fence"), segment = formats_bytes("data-segment"),
                  object = {0};
    struct t4_slice key = slice_str("log/00000000000000000000-00000000000000000001");

    (void)state;
    sha256(buffer_slice(&fence), skipped.hash);
    sha256(buffer_slice(&segment), kept.hash);
    a.begin.last_index = INDEX - 1;
    a.end = (struct chain_floor){.next_slot = 2, .term = TERM, .last_index = INDEX};
    memcpy(a.end.hash, kept.hash, HASH_BYTES);
    archive_begin(&object, &a);
    archive_add_skipped(&a, &skipped);
    archive_add_segment(&object, &a, &kept, buffer_slice(&segment));
    archive_end(&object, &a);
    assert_int_equal(archive_decode(key, buffer_slice(&object), &again), T4_OK);
    archive_free(&again);
    object.data[8] ^= 4; /* in the number of the format */
    assert_int_equal(archive_decode(key, buffer_slice(&object), &again), T4_E_CORRUPT);
    object.data[8] ^= 4;
    formats_same(&object, "archive");

    /* The segment alone is an archive too, but only under the key of one slot. */
    assert_int_equal(archive_decode(key, buffer_slice(&segment), &again), T4_E_CORRUPT);
    key = slice_str("log/00000000000000000001-00000000000000000001");
    assert_int_equal(archive_decode(key, buffer_slice(&fence), &again), T4_E_CORRUPT);
    assert_int_equal(archive_decode(key, buffer_slice(&segment), &again), T4_OK);
    a.begin = (struct chain_floor){.next_slot = 1, .term = TERM, .last_index = INDEX - 1};
    assert_memory_equal(&again.begin, &a.begin, sizeof a.begin);
    assert_memory_equal(&again.end, &a.end, sizeof a.end);
    archive_free(&again);
    segment.data[8] ^= 4;
    assert_int_equal(archive_decode(key, buffer_slice(&segment), &again), T4_E_CORRUPT);
    archive_free(&a);
    buffer_free(&fence);
    buffer_free(&segment);
}

static void
runs(void **state)
{
    struct buffer key = {0}, value = {0}, file = formats_bytes("sorted-file"),
                  index = {0};
    struct sst_filter_builder filter = {0};
    struct run_index run = {.first_index = 0,
                            .last_index = INDEX,
                            .last_revision = REVISION,
                            .is_base = true};
    struct sst_cursor cursor;
    struct sst_info info;
    struct error error = {0};
    struct t4_slice k, v;
    struct sst *sst;

    (void)state;
    formats_record(&key, &value);
    if (sst_open(buffer_slice(&file), &sst, &error) != T4_OK)
        fail_msg("formats.md: bytes sorted-file: %s", error.message);
    assert_int_equal(sst_verify(sst, &error), T4_OK);
    sst_cursor_init(&cursor, sst);
    assert_int_equal(sst_cursor_next(&cursor, &k, &v, &error), T4_OK);
    assert_true(slice_equal(k, buffer_slice(&key)) &&
                slice_equal(v, buffer_slice(&value)));
    assert_int_equal(sst_cursor_next(&cursor, &k, &v, &error), T4_E_NOTFOUND);
    sst_get_info(sst, &info);
    assert_int_equal(run_index_add(&run, &info, TERM, INDEX, &error), T4_OK);
    sst_filter_add(&filter, sst_hash(slice_str("kgreeting")));
    sst_filter_build(&filter, &run.filter);
    run_index_encode(&index, &run);
    formats_same(&index, "run-index");
    run_index_free(&run);
    sst_cursor_free(&cursor);
    sst_close(sst);
    buffer_free(&key);
    buffer_free(&value);
    buffer_free(&file);
}

/* --- text records ------------------------------------------------------------------- */

/* Frees `made`. */
static void
same_text(struct buffer *made, struct t4_slice shown)
{
    if (!slice_equal(buffer_slice(made), shown))
        fail_msg("formats.md has:\n%.*sthe code makes:\n%.*s", (int)shown.len,
                 (const char *)shown.data, (int)made->len, (const char *)made->data);
    buffer_free(made);
}

#define TEXT(name, kind, type)                                                           \
    static void name##_text(void **state)                                                \
    {                                                                                    \
        struct t4_slice shown = formats_text(kind);                                      \
        struct type o;                                                                   \
        struct buffer again = {0};                                                       \
                                                                                         \
        (void)state;                                                                     \
        assert_int_equal(name##_decode(shown, &o), T4_OK);                               \
        name##_encode(&again, &o);                                                       \
        same_text(&again, shown);                                                        \
    }
TEXT(cluster, "t4-cluster 1\n", cluster_object)
TEXT(lock, "t4-lock 3\n", lock_object)
TEXT(manifest, "t4-manifest 3\n", manifest_object)
TEXT(checkpoint, "t4-checkpoint 1\n", checkpoint_object)
TEXT(servers, "t4-servers 1\n", server_list)
#define announced_decode servers_decode
#define announced_encode servers_encode
TEXT(announced, "t4-servers 2\n", server_list)
#define listed_urls_decode servers_decode
#define listed_urls_encode servers_encode
TEXT(listed_urls, "t4-servers 3\n", server_list)
TEXT(addresses, "t4-addresses 1\n", server_list)
TEXT(moving, "t4-moving 1\n", moving_object)
TEXT(restoring, "t4-restoring 1\n", restoring_object)

static void
put_file(const char *dir, const char *name, struct t4_slice text)
{
    char path[4096];
    FILE *out;

    snprintf(path, sizeof path, "%s/%s", dir, name);
    out = fopen(path, "w");
    assert_non_null(out);
    assert_int_equal(fwrite(text.data, 1, text.len, out), text.len);
    fclose(out);
}

static void
texts_of_the_data_directory(void **state)
{
    char dir[SCRATCH_ROOM], path[SCRATCH_ROOM + 16];
    struct node_directory_view view;
    struct error error = {0};

    (void)state;
    scratch_make(dir, sizeof dir, "t4-formats");
    put_file(dir, "identity", formats_text("t4-identity 3\n"));
    put_file(dir, "store-memory", formats_text("t4-store-memory 2\n"));
    if (node_directory_look(env_posix(), dir, &view, &error) != T4_OK)
        fail_msg("%s", error.message);
    assert_int_equal(view.cluster_id, CLUSTER);
    assert_int_equal(view.incarnation, WRITER);
    assert_true(view.copied); /* its inode differs */
    assert_string_equal(view.memory.url, "s3://bucket/prefix");
    assert_int_equal(view.memory.rule, RULE_OBJECT);
    snprintf(path, sizeof path, "%s/identity", dir);
    unlink(path);
    snprintf(path, sizeof path, "%s/store-memory", dir);
    unlink(path);
    assert_int_equal(rmdir(dir), 0); /* inspecting wrote nothing */
}

/* A re-seed may add 192 times as many terms as a repair does. */
static void
only_a_repair_counts_as_one(void **)
{
    struct lock_object l = {.data_format = DATA_FORMAT_PREVIOUS,
                            .term = 7 + REPAIR_TERMS,
                            .rule = RULE_LOCAL};
    struct buffer text = {};

    lock_sign(&l, BY_REPAIR, nullptr);
    lock_encode(&text, &l);
    assert_int_equal(lock_decode(buffer_slice(&text), &l), T4_OK);
    assert_true(lock_is_repaired(&l));
    l.data_format = DATA_FORMAT_NEWEST;
    lock_sign(&l, BY_SERVER, "t4 store repair");
    lock_encode(&text, &l);
    assert_int_equal(lock_decode(buffer_slice(&text), &l), T4_OK);
    assert_false(lock_is_repaired(&l));
    assert_true(lock_shows_repair_of(&l, 7 + REPAIR_TERMS, 7));
    assert_false(lock_shows_repair_of(&l, 7 + 192 * REPAIR_TERMS, 7));
    buffer_free(&text);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(chain_objects),
        cmocka_unit_test(archives),
        cmocka_unit_test(origins),
        cmocka_unit_test(origins_of_later_versions),
        cmocka_unit_test(damaged_origins),
        cmocka_unit_test(runs),
        cmocka_unit_test(cluster_text),
        cmocka_unit_test(lock_text),
        cmocka_unit_test(only_a_repair_counts_as_one),
        cmocka_unit_test(manifest_text),
        cmocka_unit_test(checkpoint_text),
        cmocka_unit_test(moving_text),
        cmocka_unit_test(servers_text),
        cmocka_unit_test(announced_text),
        cmocka_unit_test(listed_urls_text),
        cmocka_unit_test(addresses_text),
        cmocka_unit_test(restoring_text),
        cmocka_unit_test(texts_of_the_data_directory),
    };

    return cmocka_run_group_tests(tests, formats_page_open, formats_page_close);
}

/*
 * entry_lines_test.c - t4 wal export: how entries become lines.
 *
 * The library that tests link with excludes the commands' folder, so we compile the file
 * in here. regress/t/345_wal_export.t tests the whole command.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <string.h>

#include "cli/entry_lines.c"

static void
says(const struct buffer *entry, struct entry_style style, const char *expected)
{
    struct buffer out = {0};

    assert_true(entry_lines_append(&out, buffer_slice(entry), &style));
    buffer_append_u8(&out, '\0');
    assert_string_equal((char *)out.data, expected);
    buffer_free(&out);
}

#define JSON ((struct entry_style){.json = true})
#define JSON_BASE64 ((struct entry_style){.json = true, .base64 = true})
#define TEXT ((struct entry_style){0})

static void
entries_become_lines(void **state)
{
    const struct entry head = {.index = 7,
                               .term = 2,
                               .revision = 9,
                               .time_ms = 1700000000123u,
                               .kind = ENTRY_NORMAL,
                               .mutations = 3};
    const struct mutation put = {.space = SPACE_KEYS,
                                 .key = slice_str("k\"\n\xc3\xbc"),
                                 .value = slice_str("\xff\xfe!"),
                                 .create_revision = 3,
                                 .version = 4,
                                 .lease = -5};
    const struct mutation gone = {
        .space = SPACE_KEYS, .flags = MUTATION_TOMBSTONE, .key = slice_str("g")};
    const struct mutation attached = {.space = SPACE_ATTACHMENTS,
                                      .key = slice_of("\0\0\0\0\0\0\1\2user", 12)};
    struct buffer e = {0};

    (void)state;
    entry_encode_head(&e, &head);
    entry_add(&e, &put);
    entry_add(&e, &gone);
    entry_add(&e, &attached);
#define HEAD                                                                             \
    "{\"index\":7,\"term\":2,\"revision\":9,\"time\":\"2023-11-14T22:13:20.123Z\","      \
    "\"kind\":\"normal\","
    says(&e, JSON,
         HEAD "\"space\":\"keys\",\"op\":\"put\",\"key\":\"k\\\"\\u000a\xc3\xbc\","
              "\"create_revision\":3,\"version\":4,\"lease\":-5,\"value_base64\":"
              "\"//4h\"}\n" HEAD
              "\"space\":\"keys\",\"op\":\"delete\",\"key\":\"g\"}\n" HEAD
              "\"space\":\"attachments\",\"op\":\"put\",\"lease\":258,\"key\":\"user\","
              "\"value_base64\":\"\"}\n");
    says(&e, JSON_BASE64,
         HEAD "\"space\":\"keys\",\"op\":\"put\",\"key_base64\":\"ayIKw7w=\","
              "\"create_revision\":3,\"version\":4,\"lease\":-5,\"value_base64\":"
              "\"//4h\"}\n" HEAD
              "\"space\":\"keys\",\"op\":\"delete\",\"key_base64\":\"Zw==\"}\n" HEAD
              "\"space\":\"attachments\",\"op\":\"put\",\"lease\":258,"
              "\"key_base64\":\"dXNlcg==\",\"value_base64\":\"\"}\n");
#undef HEAD
#define HEAD "index=7 term=2 revision=9 time=2023-11-14T22:13:20.123Z kind=normal "
    says(&e, TEXT,
         HEAD
         "space=keys op=put key=\"k\\\"\\u000a\xc3\xbc\" create_revision=3 version=4 "
         "lease=-5 value_base64=//4h\n" HEAD "space=keys op=delete key=\"g\"\n" HEAD
         "space=attachments op=put lease=258 key=\"user\" value_base64=\n");
    buffer_free(&e);
}

static void
entries_of_other_kinds(void **state)
{
    struct entry head = {.index = 1,
                         .revision = 5,
                         .kind = ENTRY_COMPACTION,
                         .compact_revision = 4,
                         .mutations = 1};
    const struct mutation m = {
        .space = SPACE_SYSTEM, .key = slice_str("compacted"), .value = slice_str("\4")};
    struct buffer e = {0};

    (void)state;
    entry_encode_head(&e, &head);
    entry_add(&e, &m);
    says(&e, JSON,
         "{\"index\":1,\"term\":0,\"revision\":5,\"time\":\"1970-01-01T00:00:00.000Z\","
         "\"kind\":\"compaction\",\"compact_revision\":4,\"space\":\"system\",\"op\":"
         "\"put\",\"key\":\"compacted\",\"value_base64\":\"BA==\"}\n");
    buffer_clear(&e);
    head.kind = ENTRY_RESET;
    head.reset = (struct entry_reset){2, 3, 4};
    head.mutations = 0;
    head.time_ms = UINT64_MAX;
    entry_encode_head(&e, &head);
    says(&e, TEXT,
         "index=1 term=0 revision=5 time= kind=reset compact_revision=4 generation=2 "
         "base_index=3 base_revision=4\n");
    buffer_free(&e);
}

/* An entry truncated at any byte returns false and prints no line for missing data. */
static void
damaged_entries_are_noticed(void **state)
{
    const struct entry head = {
        .index = 1, .revision = 2, .kind = ENTRY_NORMAL, .mutations = 1};
    const struct mutation m = {
        .space = SPACE_KEYS, .key = slice_str("key"), .value = slice_str("value")};
    struct buffer e = {0}, out = {0};

    (void)state;
    entry_encode_head(&e, &head);
    entry_add(&e, &m);
    for (size_t n = 0; n < e.len; n++) {
        assert_false(entry_lines_append(&out, slice_of(e.data, n), &JSON));
        assert_int_equal(out.len, 0);
    }
    buffer_append_u8(&e, 0);
    assert_false(entry_lines_append(&out, buffer_slice(&e), &JSON));
    buffer_free(&e);
    buffer_free(&out);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(entries_become_lines),
        cmocka_unit_test(entries_of_other_kinds),
        cmocka_unit_test(damaged_entries_are_noticed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/*
 * formats_log_test.c - the data directory examples in sql-like-docs/internals/formats.md
 * match what the code writes. For the store, see formats_test.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <setjmp.h>

#include <cmocka.h>

#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"
#include "formats_page.h"
#include "log/wal/wal_int.h"

#define SALT UINT64_C(0x0123456789abcdef)
#define START_AT 4096

static void
entries_and_records(void **state)
{
    struct buffer entry = {0}, key = {0}, value = {0}, zero = {0};

    (void)state;
    formats_entry(&entry);
    formats_same(&entry, "entry");
    formats_record(&key, &value);
    formats_same(&key, "record-key");
    formats_same(&value, "record-value");
    record_key_encode(&zero, slice_of("ka\0b", 4), REVISION);
    formats_same(&zero, "record-key-with-zero");
}

static void
segment_files(void **state)
{
    const struct segment_header h = {.cluster_id = CLUSTER,
                                     .lineage = LINEAGE,
                                     .number = 1,
                                     .salt = SALT,
                                     .bytes = 64 << 20};
    const struct frame start = {.generation = GENERATION,
                                .term = TERM,
                                .log_end = INDEX - 1,
                                .first_index = INDEX,
                                .revision = REVISION - 1};
    struct buffer block = {0}, frame = {0}, entry = {0};
    struct frame f;

    (void)state;
    header_encode(buffer_reserve(&block, SEGMENT_HEADER_BYTES), &h);
    block.len = 56; /* the rest is zeros */
    formats_same(&block, "log-header");
    frame_append_start(&frame, &start);
    frame_finish(frame.data, SALT, START_AT, INDEX - 1, 0);
    formats_same(&frame, "start-frame");
    formats_entry(&entry);
    frame_append_entry(&frame, buffer_slice(&entry));
    frame_finish(frame.data, SALT, START_AT + START_FRAME_BYTES, INDEX - 1, 0);
    formats_same(&frame, "entry-frame");
    frame = formats_bytes("entry-frame");
    assert_true(
        frame_parse(frame.data, frame.len, SALT, START_AT + START_FRAME_BYTES, &f));
    /* wrong offset */
    assert_false(frame_parse(frame.data, frame.len, SALT, START_AT, &f));
    buffer_free(&frame);
    buffer_free(&entry);
}

static void
state_record(void **state)
{
    struct mvcc m = {.options = {.cluster_id = CLUSTER, .lineage = LINEAGE}};
    struct buffer record = {0};

    (void)state;
    mvcc_state_encode(&record, &m, INDEX, REVISION, TIME_MS);
    formats_same(&record, "engine-state");
}

static void
count_records(void **state)
{
    struct count_head head = {
        .flushed = INDEX, .since = 1, .chunks = 1, .has_table = true};
    struct change change = {slice_str("kgreeting"), REVISION, CHANGE_CREATES};
    struct group group = {0};
    struct mvcc m = {0};

    (void)state;
    count_head_put(&m, &head);
    group_append(&group, KEYS_BEGIN,
                 (struct interval){.keys = 1, .load = 1, .changed = REVISION});
    buffer_assign(&group.end, KEYS_END);
    group_put(&m, &head, &group);
    journal_put(&m, &head, &change, 1);
    formats_same(&m.job.values, "engine-counts");
    group_free(&group);
    buffer_free(&m.job.keys);
    mem_free(m.job.op);
    mem_free(m.job.replaces);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(entries_and_records),
        cmocka_unit_test(segment_files),
        cmocka_unit_test(state_record),
        cmocka_unit_test(count_records),
    };

    return cmocka_run_group_tests(tests, formats_page_open, formats_page_close);
}

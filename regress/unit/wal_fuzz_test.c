/*
 * wal_fuzz_test.c - the seeded mutations of regress/fuzz/wal_frame_fuzz.c as a test.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <setjmp.h>

#include <cmocka.h>

#define WAL_FRAME_FUZZ_NO_MAIN
#include "../fuzz/wal_frame_fuzz.c"

static void
recovery_takes_any_bytes(void **state)
{
    (void)state;
    assert_int_equal(wal_frame_fuzz(6000, 1), 0);
}

/* A start replaces the first segment.  The second one's entry must not refuse the next start. */
static void
two_segments_without_a_start_frame(void **state)
{
    const struct entry e = {.index = 1, .term = 1, .revision = 1, .kind = ENTRY_NORMAL};
    struct buffer input = {0}, entry = {0};

    (void)state;
    buffer_append_u8(&input, 3);   /* two segments with correct checksums */
    buffer_append_u8(&input, 129); /* of equal length; a damaged tail is cut */
    entry_encode_head(&entry, &e);
    for (int i = 0; i < 2; i++) {
        buffer_append(&input, "garbage!", FRAME_ALIGN);
        frame_append_entry(&input, buffer_slice(&entry));
    }
    assert_int_equal(LLVMFuzzerTestOneInput(input.data, input.len), 0);
    buffer_free(&entry);
    buffer_free(&input);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(recovery_takes_any_bytes),
        cmocka_unit_test(two_segments_without_a_start_frame)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

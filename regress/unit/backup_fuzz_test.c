/*
 * backup_fuzz_test.c - a short run of regress/fuzz/backup_fuzz.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../fuzz/backup_fuzz.c"

static void
the_file_may_be_any_bytes(void **state)
{
    (void)state;
    assert_in_range(backup_fuzz(2000, 4711), 100, 1500);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(the_file_may_be_any_bytes)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

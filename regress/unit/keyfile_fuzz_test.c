/*
 * keyfile_fuzz_test.c - a short run of regress/fuzz/keyfile_fuzz.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../fuzz/keyfile_fuzz.c"

static void
files_may_be_any_bytes(void **state)
{
    (void)state;
    assert_int_equal(keyfile_fuzz(5000, 4711), 0);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(files_may_be_any_bytes)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

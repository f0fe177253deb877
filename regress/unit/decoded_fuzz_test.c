/*
 * decoded_fuzz_test.c - a short run of regress/fuzz/decoded_fuzz.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../fuzz/decoded_fuzz.c"

static void
values_may_be_any_bytes(void **state)
{
    (void)state;
    assert_int_equal(decoded_fuzz(5000, 4711), 0);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(values_may_be_any_bytes)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

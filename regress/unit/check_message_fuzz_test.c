/*
 * check_message_fuzz_test.c - a short run of regress/fuzz/check_message_fuzz.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../fuzz/check_message_fuzz.c"

static void
damaged_messages_are_harmless(void **state)
{
    (void)state;
    assert_int_equal(check_message_fuzz(20000, 4711), 0);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(damaged_messages_are_harmless)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/*
 * transfer_fuzz_test.c - a short run of regress/fuzz/transfer_fuzz.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../fuzz/transfer_fuzz.c"

static void
readers_survive_damage(void **state)
{
    (void)state;
    assert_int_equal(transfer_fuzz(2000, 4711), 0);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(readers_survive_damage)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

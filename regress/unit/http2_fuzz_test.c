/*
 * http2_fuzz_test.c - a short run of regress/fuzz/http2_fuzz.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../fuzz/http2_fuzz.c"

static void
clients_may_send_any_bytes(void **state)
{
    (void)state;
    assert_int_equal(http2_fuzz(3000, 4711), 0);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(clients_may_send_any_bytes)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

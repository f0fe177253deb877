/*
 * tls_files_fuzz_test.c - a short run of regress/fuzz/tls_files_fuzz.c.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "../fuzz/tls_files_fuzz.c"

static void
certificates_may_be_any_bytes(void **state)
{
    (void)state;
    assert_int_equal(tls_files_fuzz(40, 4711), 0);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(certificates_may_be_any_bytes)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

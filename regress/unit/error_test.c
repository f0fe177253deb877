/*
 * error_test.c - the facts in an error survive long paths, wrapping and the wire.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "base/memory.h"
#include "format/wire/failure.h"

static void
test_paths_of_every_length(void **state)
{
    char dir[1024], path[1100];
    struct error e;

    (void)state;
    for (int n = 1; n < 1000; n++) {
        snprintf(dir, sizeof dir, "/%0*d/db/12", n, 0);
        snprintf(path, sizeof path, "%s/wal/1.wal", dir);
        error_file(&e, FILE_OP_READ, EIO, "read", path);
        error_wrap(&e, "cannot sync");
        assert_true(e.op == FILE_OP_READ && error_is_in(&e, dir) &&
                    error_is_in(&e, path));
        path[strlen(dir) - 1] = '\0';
        assert_false(error_is_in(&e, path));
        dir[1] = 'x';
        assert_false(error_is_in(&e, dir));
    }
    error_set(&e, T4_E_IO, "cannot read /d/file");
    assert_false(error_is_in(&e, "/d"));
}

static void
test_a_sync_is_never_a_shortage(void **state)
{
    struct error e;

    (void)state;
    error_file(&e, FILE_OP_OPEN, ENFILE, "open", "f");
    assert_true(error_is_shortage(&e));
    error_file(&e, FILE_OP_SYNC, ENOMEM, "sync", "f");
    assert_false(error_is_shortage(&e));
    assert_int_equal(error_file(&e, FILE_OP_SYNC, ENOSPC, "sync", "f"), T4_E_IO);
    assert_int_equal(error_file(NULL, FILE_OP_WRITE, ENOSPC, "write", "f"), T4_E_NOSPACE);
}

static void
test_detail_moves_with_the_text(void **state)
{
    struct error e;

    (void)state;
    error_set(&e, T4_E_BUSY, "host:1");
    error_cause(&e, CAUSE_STORE_IN_USE);
    error_wrap(&e, "a secret");
    assert_string_equal(error_detail(&e), "host:1");
    error_prepend(&e, "%600s", "");
    assert_string_equal(error_detail(&e), "");
}

static void
test_wire(void **state)
{
    struct failure_report f;
    struct error e, back;

    (void)state;
    error_set(&e, T4_E_NOSPACE, "%511s", "long");
    error_hint(&e, "do less");
    error_cause(&e, CAUSE_TOO_LARGE);
    failure_from_error(&f, CODE_ABORTED, &e);
    failure_to_error(&f, e.status, &back);
    assert_string_equal(back.message, e.message);
    assert_string_equal(back.hint, e.hint);
    assert_int_equal(back.cause, CAUSE_TOO_LARGE);
    error_cause(&e, CAUSE_STORE);
    failure_from_error(&f, CODE_ABORTED, &e);
    assert_int_equal(f.cause, CAUSE_OTHER);
    for (enum failure_cause c = CAUSE_OTHER + 1; c < CAUSE_PUBLIC_COUNT; c++)
        assert_int_equal(failure_cause_named(slice_str(failure_cause_name(c))), c);
}

/* Each has its own allocation, so that the sanitizer sees a read beyond it. */
static void
test_truncated_texts(void **state)
{
    static const char text[] = "t4: a; hint: b";
    struct error e;

    (void)state;
    for (size_t n = 1; n < sizeof text; n++) {
        char *copy = memcpy(mem_alloc(n), text, n);

        failure_split(slice_of(copy, n), T4_E_IO, &e);
        assert_string_equal(e.hint, n == strlen(text) ? "b" : "");
        mem_free(copy);
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_paths_of_every_length),
        cmocka_unit_test(test_a_sync_is_never_a_shortage),
        cmocka_unit_test(test_detail_moves_with_the_text),
        cmocka_unit_test(test_wire),
        cmocka_unit_test(test_truncated_texts),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

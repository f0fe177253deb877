/*
 * routine_test.c - which writes are routine, where that depends on time or on memory.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "travel/routine.h"

struct bed {
    struct past past;
    struct routine *routine;
    struct entry entry;
};

static int
set_up(void **state)
{
    static struct bed b;

    b = (struct bed){.past.env = env_posix(), .entry.origin.via = VIA_API};
    b.routine = routine_new(NULL, &b.past);
    *state = &b;
    return 0;
}

static int
tear_down(void **state)
{
    struct bed *b = *state;

    routine_free(b->routine);
    return b->past.held != 0;
}

static bool
put(struct bed *b, const char *key, int64_t version)
{
    struct mutation m = {.space = SPACE_KEYS, .key = slice_str(key), .version = version};
    bool is_routine = false;

    assert_int_equal(routine_judge(b->routine, &b->entry, &m, (struct byte_reader){},
                                   &is_routine, &(struct error){0}),
                     T4_OK);
    return is_routine;
}

static void
a_key_must_be_rewritten_often_enough(void **state)
{
    struct bed *b = *state;
    int64_t version = 2;

    for (; version < 40; version++) {
        b->entry.time_ms += 90001;
        assert_false(put(b, "slow", version));
    }
    for (version = 2; version < 40; version++) {
        b->entry.time_ms += 90000;
        assert_int_equal(put(b, "fast", version), version >= 12);
    }
    b->entry.time_ms += ROUTINE_PERIOD_MS;
    assert_false(put(b, "fast", version));
}

static void
memory_goes_to_the_most_recent_keys(void **state)
{
    struct bed *b = *state;
    int64_t version = 2;
    char key[8001];

    for (int64_t i = 2; i < 20; i++)
        put(b, "stopped", i);
    for (int i = 0; i < 3000; i++) {
        snprintf(key, sizeof key, "%08000d", i);
        put(b, key, 2);
        assert_int_equal(put(b, "beating", version), version >= 12);
        version++;
    }
    assert_in_range(b->past.held, 15u << 20, 17u << 20);
    assert_false(put(b, "stopped", 20));
}

static void
a_mirror_does_not_write_for_itself(void **state)
{
    struct bed *b = *state;

    b->entry.origin = origin_of_task("mirror");
    assert_false(put(b, "k", 1));
    b->entry.origin = origin_of_task("abandoned-lock");
    assert_true(put(b, "k", 2));
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_key_must_be_rewritten_often_enough, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(memory_goes_to_the_most_recent_keys, set_up,
                                        tear_down),
        cmocka_unit_test_setup_teardown(a_mirror_does_not_write_for_itself, set_up,
                                        tear_down),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

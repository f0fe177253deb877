/*
 * history_test.c - no reader of the log computes a state from a part of an entry.
 *
 * The damage lies inside a segment with a valid checksum, so only decoding can find it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "checkpoint_bed.h"
#include "data/past/past.h"

/* Uploads one put that is `extra` bytes too long or too short, and opens its state. */
static void
expect(const char *name, int extra, t4_status expected)
{
    struct log_model model = {0};
    struct past past = {.env = env_posix(), .tmp = lead_folder()};
    struct past_view_options view = {0};
    struct history_options options;
    enum objectlog_found found;
    struct past_view *v;
    struct history *h;
    struct error error;
    struct lead l;

    log_model_put(&model, "key", "value");
    if (extra < 0)
        model.entry[0].len -= (size_t)-extra;
    for (int i = 0; i < extra; i++)
        buffer_append_u8(&model.entry[0], 0);
    lead_init(&l, name, NULL, &model, 1);
    assert_int_equal(lead_take(&l, &error), T4_OK);
    assert_int_equal(lead_upload(&l, 1, &error), T4_OK);

    view.database.store = l.store;
    assert_int_equal(objectlog_open(&l.options, &view.database.log, &found, &error),
                     T4_OK);
    options = past_history_options(&past, &view.database);
    assert_int_equal(history_open(&options, &view.moment, &h, &error), expected);
    history_close(h);
    assert_int_equal(past_open(&past, &view, &v, &error), expected);
    past_close(v);

    objectlog_close(view.database.log);
    lead_free(&l);
    log_model_free(&model);
}

static void
test_a_whole_entry_is_read(void **state)
{
    (void)state;
    expect("whole", 0, T4_OK);
}

static void
test_a_cut_mutation_is_damage(void **state)
{
    (void)state;
    expect("cut", -1, T4_E_CORRUPT);
}

static void
test_a_leftover_byte_is_damage(void **state)
{
    (void)state;
    expect("leftover", 1, T4_E_CORRUPT);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_whole_entry_is_read),
        cmocka_unit_test(test_a_cut_mutation_is_damage),
        cmocka_unit_test(test_a_leftover_byte_is_damage),
    };
    int failed = cmocka_run_group_tests_name("history", tests, NULL, NULL);

    scratch_remove(lead_folder());
    return failed;
}

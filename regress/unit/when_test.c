/*
 * when_test.c - points in time as people write them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <setjmp.h>

#include <cmocka.h>

#include "base/env/when.h"

/* 2026-10-25 15:00 in Berlin.  The clocks went back at 03:00 that day. */
#define NOW_MS UINT64_C(1792936800000)

static void
times_are_understood(void **unused)
{
    static const char *const cases[][2] = {
        {"now", "2026-10-25T15:00:00.000+01:00"},
        {" 14:03 ", "2026-10-25T14:03:00.000+01:00"},
        {"15:01", "2026-10-24T15:01:00.000+02:00"},
        {"2:03:20.5 PM", "2026-10-25T14:03:20.500+01:00"},
        {"12am", "2026-10-25T00:00:00.000+02:00"},
        {"Yesterday at 14:03", "2026-10-24T14:03:00.000+02:00"},
        {"13:03 UTC", "2026-10-25T14:03:00.000+01:00"},
        {"02:30+02:00", "2026-10-25T02:30:00.000+02:00"},
        {"10m ago", "2026-10-25T14:50:00.000+01:00"},
        {"2 days ago", "2026-10-23T16:00:00.000+02:00"},
        {"2024-02-29", "2024-02-29T00:00:00.000+01:00"},
        {"2026-03-01 14:03 -0330", "2026-03-01T18:33:00.000+01:00"},
        {"2026-03-01T13:03:00.123456789Z", "2026-03-01T14:03:00.123+01:00"},
        {"2026-03-01 13:03:00.5 +0000 UTC", "2026-03-01T14:03:00.500+01:00"},
        {"Sun, 01 Mar 2026 14:03:00 +0100", "2026-03-01T14:03:00.000+01:00"},
        {"1772370180250", "2026-03-01T14:03:00.250+01:00"},
        {"@1772370180250", "2026-03-01T14:03:00.250+01:00"},
        {"@1772370180.25", "2026-03-01T14:03:00.250+01:00"},
    };

    (void)unused;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        char text[WHEN_BYTES];
        struct error error;
        uint64_t ms, again;

        assert_int_equal(when_parse(cases[i][0], NOW_MS, &ms, &error), T4_OK);
        assert_string_equal(when_format(ms, text), cases[i][1]);
        assert_int_equal(when_parse(text, NOW_MS, &again, &error), T4_OK);
        assert_int_equal(again, ms);
    }
}

static void
doubtful_times_are_refused(void **unused)
{
    static const char *const cases[][2] = {
        {"02:30", "twice"},           {"2026-03-29 02:30", "did not occur"},
        {"today 15:01", "future"},    {"2026-02-29 10:00", "not a time"},
        {"2026-00-10", "not a time"}, {"", "not a time"},
        {"14", "not a time"},         {"24:00", "not a time"},
        {"13pm", "not a time"},       {"10m", "not a time"},
        {"yesterday", "not a time"},  {"14:03 CST", "not a time"},
        {"1969-12-31", "long ago"},   {"@0", "long ago"},
    };

    (void)unused;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct error error;
        uint64_t ms;

        assert_int_equal(when_parse(cases[i][0], NOW_MS, &ms, &error), T4_E_INVALID);
        assert_non_null(strstr(error.message, cases[i][1]));
    }
}

static void
moments_are_told_apart(void **unused)
{
    static const char *const labels[][2] = {
        {"deploy 4.1", "deploy 4.1"},
        {"4.12.0", "4.12.0"},
        {"mark:14:03", "mark:14:03"},
        {"mark:42", "mark:42"},
        {"monday", "monday"},
        {"Sun, 1 Mar", "Sun, 1 Mar"},
        {"10m", "10m"},
    };
    static const char *const refused[] = {"", "0", "-1", "today 15:01", "02:30"};
    struct when_moment m;
    struct error error;

    (void)unused;
    assert_int_equal(when_parse_moment("42", NOW_MS, &m, &error), T4_OK);
    assert_true(m.revision == 42 && m.ms == 0 && m.mark == NULL);
    assert_int_equal(when_parse_moment("10m ago", NOW_MS, &m, &error), T4_OK);
    assert_true(m.revision == 0 && m.ms == NOW_MS - 600000 && m.mark == NULL);
    for (size_t i = 0; i < sizeof labels / sizeof labels[0]; i++) {
        assert_int_equal(when_parse_moment(labels[i][0], NOW_MS, &m, &error), T4_OK);
        assert_string_equal(m.mark, labels[i][1]);
    }
    for (size_t i = 0; i < sizeof refused / sizeof refused[0]; i++)
        assert_int_equal(when_parse_moment(refused[i], NOW_MS, &m, &error), T4_E_INVALID);
}

static void
local_times_need_their_zone(void **unused)
{
    struct error error;
    uint64_t ms;

    (void)unused;
    setenv("TZ", "Nowhere/Land", 1);
    assert_int_equal(when_parse("14:03", NOW_MS, &ms, &error), T4_E_INVALID);
    assert_non_null(strstr(error.message, "cannot be loaded"));
    assert_int_equal(when_parse("13:03 UTC", NOW_MS, &ms, &error), T4_OK);
    assert_int_equal(when_parse("10m ago", NOW_MS, &ms, &error), T4_OK);
    setenv("TZ", "<+09>-9", 1);
    assert_int_equal(when_parse("14:03", NOW_MS, &ms, &error), T4_OK);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(times_are_understood),
        cmocka_unit_test(doubtful_times_are_refused),
        cmocka_unit_test(moments_are_told_apart),
        cmocka_unit_test(local_times_need_their_zone),
    };

    setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3", 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

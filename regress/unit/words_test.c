/*
 * words_test.c - parsing a command line with a command's table.
 *
 * The library that tests link with excludes the commands' folder, so we compile words.c
 * in here. The command is made up.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <string.h>

#include "cli/words.c"
#include "server/values.c"

struct flags {
    bool deep;
    int64_t rounds, lease, form, any;
    const char *dir, *text;
    struct text_list list;
};

static const struct flag table[] = {
    SWITCH(flags, deep, "deep", "", .letter = 'D'),
    FLAG(flags, rounds, "rounds", NUMBER, "N", "", .valid = "1 to 64",
         .default_text = "4"),
    FLAG(flags, any, "any", NUMBER, "N", ""),
    FLAG(flags, lease, "lease", ID, "ID", ""),
    FLAG(flags, form, "form", CHOICE, "FORM", "", .valid = "text|json", .letter = 'f'),
    FLAG(flags, dir, "dir", PATH, "DIR", "", .variable = "T4_DIR"),
    FLAG(flags, text, "text", TEXT, "TEXT", ""),
    FLAG(flags, list, "set", LIST, "A=B", "", .variable = "T4_SET"),
    FLAGS_END,
};

const struct flag client_flags[] = {
    FLAG(client_flags, endpoints, "endpoints", TEXT, "LIST", "",
         .variable = "T4_ENDPOINTS", .default_text = "here:1"),
    FLAG(client_flags, dial_timeout_ns, "dial-timeout", DURATION, "TIME", "",
         .default_text = "2s"),
    FLAGS_END,
};

static struct command command = {.name = "look",
                                 .usage = "[--FLAG=VALUE]... KEY [END]",
                                 .flags = table,
                                 .flags_bytes = sizeof(struct flags),
                                 .least = 1,
                                 .most = 2};
static struct pool pool;
static struct invocation v;
static struct error failure;
static bool help;
static const struct flags *got;

/* Words, and variables, separated by single spaces. */
static t4_status
parse(const char *variables, const char *text)
{
    static char copy[2][256];
    char *word[2][16] = {{NULL}}, *rest;
    int argc = 0;
    t4_status status;

    for (int i = 0; i < 2; i++) {
        snprintf(copy[i], sizeof copy[i], "%s", i == 0 ? variables : text);
        rest = copy[i][0] != '\0' ? copy[i] : NULL;
        for (int n = 0; rest != NULL; n++)
            word[i][n] = strsep(&rest, " ");
    }
    pool_free(&pool);
    v = (struct invocation){
        .command = &command, .name = "look", .environment = word[0], .pool = &pool};
    failure = (struct error){0};
    help = false;
    while (word[1][argc] != NULL)
        argc++;
    status = words_parse(&v, argc, word[1], &help, &failure);
    got = v.flags;
    return status;
}

static void
flags_stand_anywhere(void **state)
{
    (void)state;
    command.takes = TAKES_CLIENT_FLAGS;
    assert_int_equal(parse("", "--deep a --rounds 7 b --lease=ff -fjson"), T4_OK);
    assert_true(got->deep && got->rounds == 7 && got->lease == 255 && got->form == 1);
    assert_true(v.n == 2 && strcmp(v.word[0], "a") == 0 && strcmp(v.word[1], "b") == 0);
    assert_string_equal(v.client.endpoints, "here:1");
    assert_int_equal(parse("", "a"), T4_OK);
    assert_true(!got->deep && got->rounds == 4 && !flag_given(&v, "rounds"));
    assert_int_equal(parse("", "-f json -D --deep=no --any -5 a"), T4_OK);
    assert_true(got->form == 1 && !got->deep && got->any == -5);
    assert_int_equal(parse("", "--form= --text -x -- --deep --"), T4_OK);
    assert_true(v.n == 2 && strcmp(v.word[0], "--deep") == 0 && got->form == 0);
    assert_string_equal(got->text, "-x");
    assert_int_equal(parse("", "--set a=1 --set=b=2 - "), T4_OK);
    assert_true(got->list.n == 2 && strcmp(got->list.text[1], "b=2") == 0);
    assert_int_equal(parse("T4_DIR=", "--nonsense --help"), T4_E_INVALID);
    assert_int_equal(parse("ETCDCTL_DIAL_TIMEOUT=x", "--help"), T4_OK);
    assert_true(help); /* even if a variable is invalid */
}

static void
variables_come_after_flags(void **state)
{
    (void)state;
    command.takes = TAKES_CLIENT_FLAGS;
    assert_int_equal(parse("T4_DIR=/v T4_SET=a=1,b=2", "a"), T4_OK);
    assert_string_equal(got->dir, "/v");
    assert_true(got->list.n == 2 && flag_given(&v, "dir"));
    assert_int_equal(parse("T4_DIR=/v T4_SET=a=1", "a --dir=/f --set=b=2"), T4_OK);
    assert_string_equal(got->dir, "/f");
    assert_true(got->list.n == 1);
    assert_int_equal(parse("ETCDCTL_ENDPOINTS=e:1 ETCDCTL_DIAL_TIMEOUT=3s", "a"), T4_OK);
    assert_string_equal(v.client.endpoints, "e:1");
    assert_true(v.client.dial_timeout_ns == 3000000000 && flag_given(&v, "dial-timeout"));
    /* etcdctl's variables refer to another server, so they are ignored. */
    assert_int_equal(
        parse("ETCDCTL_ENDPOINTS=e:1 ETCDCTL_DIAL_TIMEOUT=3s T4_ENDPOINTS=t:1", "a"),
        T4_OK);
    assert_string_equal(v.client.endpoints, "t:1");
    assert_true(v.client.dial_timeout_ns == 2000000000);
}

/* Each case must be refused with all of its words (separated by |) in message or hint. */
static void
wrong_words_are_refused(void **state)
{
    static const struct {
        const char *variables, *text, *words;
    } cases[] = {
        {"", "", "KEY is missing|write t4 look [--FLAG=VALUE]... KEY [END]"},
        {"", "a b c", "unexpected argument \"c\""},
        {"", "a --dir", "--dir needs a value|write --dir=DIR"},
        {"", "a --dir --deep", "--dir needs a value|\"--deep\" is the next flag"},
        {"", "a --dir -D", "--dir needs a value"},
        {"", "a --dir=", "--dir needs a value"},
        {"", "a --rounds=", "--rounds needs a value"},
        {"", "a --rounds=0", "invalid value \"0\" for --rounds|valid: 1 to 64"},
        {"", "a --rounds=65", "invalid value \"65\""},
        {"", "a --any=1.5", "invalid value \"1.5\" for --any|a whole number"},
        {"", "a --any=9223372036854775808", "invalid value"},
        {"", "a --lease=xy", "for --lease|hexadecimal"},
        {"", "a --form=xml", "\"xml\" for --form|text or json"},
        {"", "a --deep=perhaps", "\"perhaps\" for --deep|true or false"},
        {"", "a --depe=secret",
         "\"--depe\" is not a flag|did you mean --deep?|t4 help look"},
        {"", "a --endpoint=x", "did you mean --endpoints?"},
        {"", "a -x", "\"-x\" is not a flag|put -- before"},
        {"ETCDCTL_DIAL_TIMEOUT=soon", "a", "\"soon\" for ETCDCTL_DIAL_TIMEOUT|duration"},
    };

    (void)state;
    command.takes = TAKES_CLIENT_FLAGS;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        char whole[1100], copy[256], *rest = copy, *word;

        if (parse(cases[i].variables, cases[i].text) != T4_E_INVALID)
            fail_msg("accepted: %s", cases[i].text);
        snprintf(whole, sizeof whole, "%s (%s)", failure.message, failure.hint);
        assert_true(failure.hint[0] != '\0');
        assert_null(strstr(whole, "secret"));
        snprintf(copy, sizeof copy, "%s", cases[i].words);
        while ((word = strsep(&rest, "|")) != NULL) {
            if (strstr(whole, word) == NULL)
                fail_msg("%s: '%s' is not in: %s", cases[i].text, word, whole);
        }
    }
}

static void
settings_are_taken(void **state)
{
    static const char *const wanted[][2] = {
        {"data-dir", "/d"}, {"moved", "true"}, {"take-over-now", "no"}, {"threads", "2"}};

    (void)state;
    command.takes = TAKES_SETTINGS;
    assert_int_equal(
        parse("", "--data-dir /d --moved --deep --take-over-now no a --threads=2"),
        T4_OK);
    assert_int_equal(v.n_settings, 4);
    for (int i = 0; i < 4; i++) {
        assert_string_equal(v.setting[i].setting->name, wanted[i][0]);
        assert_string_equal(v.setting[i].value, wanted[i][1]);
    }
    assert_true(got->deep && v.n == 1);
    assert_int_equal(parse("", "a --data-dir -listen=x"), T4_E_INVALID);
    assert_int_equal(parse("", "a --data-dri=x"), T4_E_INVALID);
    assert_non_null(strstr(failure.hint, "--data-dir?"));
    assert_int_equal(parse("", "--s3-secret-access-key secret a"), T4_E_INVALID);
    assert_null(strstr(failure.message, "secret a"));
    assert_non_null(strstr(failure.hint, "T4_S3_SECRET_ACCESS_KEY"));
    command.takes = 0;
    assert_int_equal(parse("", "a --data-dir=x"), T4_E_INVALID);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(flags_stand_anywhere),
        cmocka_unit_test(variables_come_after_flags),
        cmocka_unit_test(wrong_words_are_refused),
        cmocka_unit_test(settings_are_taken),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

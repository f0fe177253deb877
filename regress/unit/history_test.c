/*
 * history_test.c - no reader of the log computes a state from a part of an entry.
 *
 * The damage lies inside a segment with a valid checksum, so only decoding can find it.
 * Also: a view of the past stays within its account's memory, and history that expires under
 * a reader is not damage.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "base/env/coarse.h"
#include "base/units.h"
#include "base/usage/budget.h"
#include "checkpoint_bed.h"
#include "data/checkpoint/moment.h"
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

#define KEYS 1000u
#define VALUE_BYTES 2000u

/* The values hardly compress. */
static void
make_pair(unsigned n, char key[8], char value[VALUE_BYTES + 1])
{
    uint64_t x = n + 1;

    snprintf(key, 8, "%04u", n % KEYS);
    for (unsigned i = 0; i < VALUE_BYTES; i++, x = x * 6364136223846793005u + 1)
        value[i] = (char)(1 + (x >> 56) % 255);
    value[VALUE_BYTES] = '\0';
}

/* Checks all keys.  Returns the most that was charged, or 0 after a refusal. */
static uint64_t
walk(struct lead *l, struct past *past)
{
    struct past_view_options view = {.database.store = l->store};
    char key[8], value[VALUE_BYTES + 1];
    enum objectlog_found found;
    struct past_view *v;
    struct error error;
    uint64_t most = 0;
    t4_status status;
    unsigned n = 0;
    t4_kv kv;

    assert_int_equal(objectlog_open(&l->options, &view.database.log, &found, &error),
                     T4_OK);
    status = past_open(past, &view, &v, &error);
    while (status == T4_OK && (status = past_next(v, &kv, &error)) == T4_OK) {
        make_pair(n++, key, value);
        assert_true(slice_equal(kv.key, slice_str(key)) &&
                    slice_equal(kv.value, slice_str(value)));
        if (usage_held(past->account, USAGE_WORK_MEMORY) > most)
            most = usage_held(past->account, USAGE_WORK_MEMORY);
    }
    past_close(v);
    objectlog_close(view.database.log);
    assert_int_equal(usage_held(past->account, USAGE_WORK_MEMORY), 0);
    assert_true(status == T4_DONE ? n == KEYS : status == T4_E_NOMEM);
    return status == T4_DONE ? most : 0;
}

static void
test_a_view_needs_less_when_memory_is_short(void **state)
{
    struct usage *table = usage_new(1, coarse_now_ns);
    struct usage_account *server = usage_server(table);
    const struct usage_refusal *refusal = NULL;
    struct past past = {.env = env_posix(),
                        .tmp = lead_folder(),
                        .account =
                            usage_account_get(server, USAGE_USER, slice_str("ann")),
                        .refusal = &refusal};
    char key[8], value[VALUE_BYTES + 1];
    struct log_model model = {0};
    struct error error;
    struct lead l;

    (void)state;
    for (unsigned n = 0; n < KEYS; n++) {
        make_pair(n, key, value);
        log_model_put(&model, key, value);
    }
    lead_init(&l, "short", NULL, &model, 1);
    assert_int_equal(lead_take(&l, &error), T4_OK);
    assert_int_equal(lead_upload(&l, KEYS, &error), T4_OK);
    usage_set_limit(server, USAGE_WORK_MEMORY, 100 * MIB);
    assert_in_range(walk(&l, &past), KEYS * VALUE_BYTES, 4 * MIB); /* the sorted log */

    lead_do(&l, WORK_CHECKPOINT);
    assert_in_range(walk(&l, &past), MIB / 2, 4 * MIB); /* a whole file */
    usage_force(usage_local(table), USAGE_WORK_MEMORY, 60 * MIB);
    assert_in_range(walk(&l, &past), MIB / 4, MIB / 2 - 1); /* a few blocks */
    usage_release(usage_local(table), USAGE_WORK_MEMORY, 60 * MIB);

    usage_set_limit(server, USAGE_WORK_MEMORY, MIB / 16);
    assert_int_equal(walk(&l, &past), 0);
    assert_ptr_equal(refusal, &budget_too_large);
    usage_set_privileged(past.account, true);
    assert_in_range(walk(&l, &past), 1, MIB / 2);

    usage_account_unref(past.account);
    usage_free(table);
    lead_free(&l);
    log_model_free(&model);
}

static void
write_and_fold(struct lead *l, unsigned rounds)
{
    struct error error;

    while (rounds-- > 0) {
        log_model_put(l->model, "key", "value");
        assert_int_equal(lead_upload(l, l->model->n, &error), T4_OK);
        lead_do(l, WORK_CHECKPOINT | WORK_FOLD);
        lead_do(l, WORK_ARCHIVE);
        lead_do(l, WORK_COLLECT);
    }
}

static void
lose_all(struct lead *l, const char *prefix)
{
    struct buffer keys = {0};
    struct error error;

    list_objects(l->store, prefix, &keys);
    buffer_append_u8(&keys, 0);
    for (char *key = strtok((char *)keys.data, "\n"); key != NULL;
         key = strtok(NULL, "\n")) {
        struct t4_slice name = slice_str(key);

        assert_int_equal(
            object_remove(l->store, &name, 1, OBJECT_ONCE(20 * SECOND), &error), T4_OK);
    }
    buffer_free(&keys);
}

/* Each kind of reader meets the absence, both while it opens and afterwards. */
static void
expect_after_absence(const char *name, bool expires, t4_status expected)
{
    struct log_model model = {0};
    struct past past = {.env = env_posix(), .tmp = lead_folder()}, other = past;
    struct past_view_options view = {0};
    struct history_options options, second;
    enum objectlog_found found;
    struct past_view *v, *late_view;
    struct history *h, *late;
    struct sst_source records;
    struct t4_slice key, value;
    struct history_point point;
    struct moment moment;
    struct error error;
    struct lead l;
    t4_kv kv;

    lead_init(&l, name, NULL, &model, 1);
    assert_int_equal(lead_take(&l, &error), T4_OK);
    write_and_fold(&l, 2);
    view.database.store = l.store;
    assert_int_equal(objectlog_open(&l.options, &view.database.log, &found, &error),
                     T4_OK);
    options = past_history_options(&past, &view.database);
    second = options; /* a read of the log changes its handle */
    assert_int_equal(objectlog_open(&l.options, &second.log, &found, &error), T4_OK);
    view.moment.index = model.n;
    assert_int_equal(history_open(&options, &view.moment, &h, &error), T4_OK);
    assert_int_equal(past_open(&past, &view, &v, &error), T4_OK);

    if (expires) {
        const struct history_moment older = {.index = model.n - 1}, newest = {0};

        write_and_fold(&l, 12);
        assert_int_equal(history_find(&second, &older, &point, &error), expected);
        /* A reader of the log finds out by itself. */
        assert_int_equal(history_find(&second, &newest, &point, &error), T4_E_INVALID);
    } else {
        write_and_fold(&l, 1); /* the manifest changes, but still lists the checkpoint */
        lose_all(&l, "sst/");
        lose_all(&l, "run/");
        lose_all(&l, "checkpoint/");
        lose_all(&l, "log/");
    }
    assert_int_equal(history_open(&options, &view.moment, &late, &error), expected);
    assert_int_equal(past_open(&other, &view, &late_view, &error), expected);
    assert_int_equal(moment_open(&moment, &options, &view.moment, &error), expected);
    records = history_records(h, 0);
    assert_int_equal(records.next(records.state, &key, &value, &error), expected);
    assert_int_equal(past_next(v, &kv, &error), expected);

    moment_close(&moment);
    history_close(h);
    past_close(v);
    objectlog_close(second.log);
    objectlog_close(view.database.log);
    lead_free(&l);
    log_model_free(&model);
}

static void
test_history_that_expires_under_a_reader_is_not_damage(void **state)
{
    (void)state;
    expect_after_absence("expired", true, T4_E_UNAVAILABLE);
}

static void
test_history_that_is_lost_under_a_reader_is_damage(void **state)
{
    (void)state;
    expect_after_absence("lost", false, T4_E_CORRUPT);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_whole_entry_is_read),
        cmocka_unit_test(test_a_cut_mutation_is_damage),
        cmocka_unit_test(test_a_leftover_byte_is_damage),
        cmocka_unit_test(test_a_view_needs_less_when_memory_is_short),
        cmocka_unit_test(test_history_that_expires_under_a_reader_is_not_damage),
        cmocka_unit_test(test_history_that_is_lost_under_a_reader_is_damage),
    };
    int failed = cmocka_run_group_tests_name("history", tests, NULL, NULL);

    scratch_remove(lead_folder());
    return failed;
}

/*
 * history_test.c - no reader of the log computes a state from a part of an entry.
 *
 * The damage lies inside a segment with a valid checksum, so only decoding can find it.
 * Also: a view of the past stays within its account's memory, and history that expires under
 * a reader is not damage.  Every reader can carry a key with a long history.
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
#include "base/memory.h"
#include "base/units.h"
#include "base/usage/budget.h"
#include "checkpoint_bed.h"
#include "data/checkpoint/moment.h"
#include "data/past/past.h"
#include "data/verify/verify.h"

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

/* --- one key with a long history ---------------------------------------------------- */

#define HOT "m"

/* Most puts go to one key, the others to its neighbours. */
static void
write_hot_key(struct lead *l, struct chance *c, unsigned puts)
{
    char key[2] = "", value[VALUE_BYTES + 1];

    while (puts-- > 0) {
        make_pair((unsigned)chance_next(c), (char[8]){0}, value);
        value[VALUE_BYTES - chance_below(c, VALUE_BYTES / 2)] = '\0';
        key[0] = (char)(chance_below(c, 5) > 0 ? HOT[0] : 'a' + (int)chance_below(c, 26));
        log_model_put(l->model, key, value);
        if (puts % 20 == 0)
            lead_must_upload(l, l->model->n);
    }
}

static void
fail_on_bad(void *arg, const char *object, const char *what)
{
    (void)arg;
    fail_msg("%s %s", object, what);
}

static void
ignore_note(void *arg, const char *what)
{
    (void)arg;
    (void)what;
}

/* The versions of the hot key that a reader has still to report: those below `at`. */
struct expected_versions {
    const struct records *all;
    size_t at;
};

static const struct record *
next_hot(struct expected_versions *e)
{
    while (e->at > 0)
        if (slice_equal(buffer_slice(&e->all->r[--e->at].ikey), slice_str("k" HOT)))
            return &e->all->r[e->at];
    return NULL;
}

static void
assert_is_record(const t4_kv *kv, const struct record *r)
{
    struct version v;

    assert_int_equal(kv != NULL ? kv->mod_revision : 0, r != NULL ? r->stamp : 0);
    if (r != NULL)
        assert_true(record_value_decode(buffer_slice(&r->value), &v) &&
                    slice_equal(kv->value, v.value));
}

static bool
check_version(void *expected, const t4_difference *d)
{
    assert_is_record(d->after, next_hot(expected));
    return true;
}

static void
check_write(void *left, const struct past_write *w, const t4_difference *d)
{
    struct expected_versions *writes = left, e = {writes->all, w->owner + 1};

    assert_is_record(d->after, next_hot(&e));
    assert_is_record(d->before, next_hot(&e));
    writes->at--;
}

static void
assert_past_is_whole(struct lead *l, struct chance *c)
{
    struct log_model *m = l->model;
    struct past past = {.env = env_posix(), .tmp = lead_folder()};
    struct past_view_options view = {.database.store = l->store, .key = slice_str(HOT)};
    struct past_write *writes = mem_zalloc(m->all.n * sizeof *writes);
    struct expected_versions e = {&m->all, m->all.n};
    enum objectlog_found found;
    struct past_view *v = NULL;
    struct error error;
    t4_moment at;
    size_t n = 0;

    assert_int_equal(objectlog_open(&l->options, &view.database.log, &found, &error),
                     T4_OK);
    assert_int_equal(past_history(&past, &view, &at, check_version, &e, &error), T4_OK);
    assert_null(next_hot(&e));

    /* Lookups of some writes jump over whole files. */
    for (e.at = m->all.n; next_hot(&e) != NULL;)
        if (chance_below(c, 12) == 0)
            writes[n++] =
                (struct past_write){slice_str(HOT), (int64_t)m->all.r[e.at].stamp, e.at};
    e.at = n;
    for (size_t done = 0, taken; done < n; done += taken) {
        taken = n - done;
        assert_int_equal(past_find_writes(&past, &view.database, writes + done, &taken,
                                          &v, check_write, &e, &error),
                         T4_OK);
    }
    assert_int_equal(e.at, 0);
    past_close(v);
    objectlog_close(view.database.log);
    mem_free(writes);
}

/* Removes in turn each file that the base has from `since` on.  Returns the largest size. */
static uint64_t
rebuild_base(struct lead *l, uint64_t since)
{
    const struct checkpoint_object *newest = &lead_manifest(l)->newest;
    struct objectlog *log = l->checkpointer->log;
    struct buffer object = {0};
    struct run_index run;
    struct error error;
    uint64_t largest = 0;

    assert_int_equal(run_fetch(log, &newest->run[newest->n_runs - 1], &run, &error),
                     T4_OK);
    for (size_t i = 0; i < run.n; i++) {
        char key[SST_KEY_BYTES];

        if (run.sst[i].index < since)
            continue;
        sst_key(key, run.sst[i].info.sha256, run.sst[i].term, run.sst[i].index);
        assert_int_equal(run_fetch_file(log, &run, i, false, &object, &error), T4_OK);
        lose_all(l, key);
        if (rebuild_file(log, &run, i, &object, &error) != T4_OK)
            fail_msg("%s", error.message);
        if (object.len > largest)
            largest = object.len;
    }
    run_index_free(&run);
    buffer_free(&object);
    return largest;
}

/* Returns the size of the base's largest file. */
static uint64_t
assert_all_can_be_read(struct lead *l, struct chance *c)
{
    struct verify_options options = {.env = env_posix(),
                                     .store = l->store,
                                     .parallel = 2,
                                     .deep = true,
                                     .tmp = lead_folder(),
                                     .bad = fail_on_bad,
                                     .note = ignore_note};
    uint64_t largest = rebuild_base(l, 0);
    struct verify_result result;
    struct error error;

    assert_store_is_whole(l);
    assert_past_is_whole(l, c);
    assert_int_equal(verify_store(&options, &result, &error), T4_OK);
    return largest;
}

static void
write_hot_runs(struct lead *l, struct chance *c, unsigned rounds)
{
    while (rounds-- > 0) {
        write_hot_key(l, c, 100);
        lead_do(l, WORK_CHECKPOINT | WORK_FOLD);
    }
}

static void
lead_in_format_6(struct lead *l, const char *name, struct log_model *model)
{
    scale_shift = SCALE_SHIFT_MAX;
    lead_init(l, name, NULL, model, 1);
    l->check.set.retention_ns = 1000 * HOUR;
    l->check.build_bytes = MIB;
    lead_must_take(l);
    assert_int_equal(objectlog_raise_format(l->chain, 6, &(struct error){0}), T4_OK);
    lead_must_take(l);
}

static void
raise_to_format_7(struct lead *l)
{
    assert_int_equal(objectlog_raise_format(l->chain, 7, &(struct error){0}), T4_OK);
    lead_must_take(l);
}

static int
real_sizes(void **state)
{
    (void)state;
    scale_shift = 0;
    return 0;
}

static void
test_a_long_history_of_one_key(void **state)
{
    struct log_model model = {0};
    struct chance c = {test_seed()};
    const struct checkpoint_run *base;
    char key[SST_KEY_BYTES];
    struct lead l;

    (void)state;
    lead_in_format_6(&l, "hot", &model);
    write_hot_runs(&l, &c, 4);
    assert_true(assert_all_can_be_read(&l, &c) > SST_OBJECT_MAX);

    /* A lost index is made again as format 6 has made it. */
    raise_to_format_7(&l);
    lead_do(&l, WORK_OPEN);
    base = &lead_manifest(&l)->newest.run[lead_manifest(&l)->newest.n_runs - 1];
    run_key(key, base->sha256, base->term, base->index);
    lose_all(&l, key);
    assert_int_equal(repair_step(l.checkpointer, true, &(struct error){0}), T4_OK);
    assert_true(assert_all_can_be_read(&l, &c) > SST_OBJECT_MAX);

    write_hot_runs(&l, &c, 3);
    assert_in_range(assert_all_can_be_read(&l, &c), SST_FILE_FULL, 2 * SST_FILE_FULL);

    /* The runs that were folded are enough, although they are cut elsewhere. */
    lose_all(&l, "wal/");
    assert_true(rebuild_base(&l, lead_manifest(&l)->checkpoint[1].index + 1) > 0);
    lead_free(&l);
    log_model_free(&model);
}

/* Writes until a fold is refused in format 6.  Format 7 must take it. */
static void
outgrow_format_6(const char *name, uint8_t space, const char *what)
{
    struct log_model model = {0};
    char key[8], value[VALUE_BYTES + 1];
    struct error error = {0};
    t4_status status = T4_OK;
    struct lead l;

    lead_in_format_6(&l, name, &model);
    for (unsigned n = 1; status == T4_OK; n++) {
        struct mutation put = {.space = space, .key = slice_str(HOT)};

        assert_in_range(n * VALUE_BYTES, 0, 2 * STORE_OBJECT_MAX);
        make_pair(n, key, value);
        put.value = slice_str(value);
        if (space == SPACE_KEYS) {
            log_model_put(&model, HOT, value);
        } else {
            put.key = slice_str(key);
            log_model_add(&model, &(struct entry){.kind = ENTRY_NORMAL, .revision = 1},
                          &put, 1);
        }
        if (n % 50 == 0)
            lead_must_upload(&l, model.n);
        if (n % (space == SPACE_KEYS ? 1100 : 150) == 0)
            status = lead_work(&l, WORK_CHECKPOINT | WORK_FOLD, &error);
    }
    assert_non_null(strstr(error.message, what));
    assert_non_null(strstr(error.hint, "data format rise to 7"));
    assert_store_is_whole(&l);
    raise_to_format_7(&l);
    lead_do(&l, WORK_FOLD);
    log_model_put(&model, "key", "value");
    lead_must_upload(&l, model.n);
    lead_do(&l, WORK_CHECKPOINT);
    assert_int_equal(lead_manifest(&l)->newest.n_runs, 2);
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

static void
test_no_object_is_too_large_for_its_readers(void **state)
{
    (void)state;
    outgrow_format_6("versions", SPACE_KEYS, "the versions of one key");
    outgrow_format_6("leases", SPACE_SYSTEM, "the leases");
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
        cmocka_unit_test_teardown(test_a_long_history_of_one_key, real_sizes),
        cmocka_unit_test_teardown(test_no_object_is_too_large_for_its_readers,
                                  real_sizes),
    };
    int failed = cmocka_run_group_tests_name("history", tests, NULL, NULL);

    scratch_remove(lead_folder());
    return failed;
}

/*
 * checkpoint_removal_test.c - what a leader removes from a store as its history grows, and
 * what stops it.
 *
 * Each case builds a history of its own.  collect_test.c compares single rounds with the rule.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sched.h>

#include "checkpoint_bed.h"
#include "log/objectlog/damage.h"
#include "log/objectlog/survey.h"
#include "spy_store.h"

static bool
still_filling(void *arg)
{
    (void)arg;
    return true;
}

static void
test_only_what_is_needed_stays(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct lead l;

    (void)unused;
    lead_init(&l, "needed", NULL, &model, 5);
    lead_must_take(&l);
    lead_add_history(&l, &c, 12);
    assert_int_equal(lead_manifest(&l)->n_checkpoints, 12);
    l.checkpointer->options.filling = still_filling;
    lead_do(&l, WORK_COLLECT); /* an engine is being filled from one of them */
    assert_int_equal(lead_manifest(&l)->n_checkpoints, 12);
    l.checkpointer->options.filling = NULL;
    lead_do(&l, WORK_COLLECT); /* delists */
    assert_int_equal(lead_manifest(&l)->n_checkpoints, 2);
    assert_int_equal(count_objects(l.store, "checkpoint/"), 12);
    lead_do(&l, WORK_COLLECT); /* deletes */
    assert_int_equal(count_objects(l.store, "checkpoint/"), 2);
    assert_true(count_objects(l.store, "run/") <= 6);
    assert_int_equal(count_objects(l.store, "log/"), 1);
    assert_true(count_objects(l.store, "wal/") <= 2);
    assert_int_equal(count_objects(l.store, "wal/00000000000000000000"),
                     1); /* the fence */
    assert_true(lead_manifest(&l)->archive.next_slot > 0);
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

/* A damaged checkpoint on the list blocks removal, but only until it leaves the list. */
static void
test_damage_does_not_stop_removal_for_good(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct checkpoint_name old;
    char key[CHECKPOINT_KEY_BYTES];
    struct error error = {0};
    struct lead l;

    (void)unused;
    lead_init(&l, "damaged", NULL, &model, 5);
    lead_must_take(&l);
    lead_add_history(&l, &c, 6);
    old = lead_manifest(&l)->checkpoint[4];
    checkpoint_key(key, old.term, old.revision, old.index);
    store_flip(l.store, key, 100);
    assert_int_equal(lead_work(&l, WORK_COLLECT, &error), T4_E_CORRUPT);
    assert_non_null(strstr(error.message, key));
    assert_int_equal(count_objects(l.store, "checkpoint/"), 6);
    lead_do(&l, WORK_OPEN);
    lead_do(&l, WORK_COLLECT);
    assert_int_equal(count_objects(l.store, "checkpoint/"), 2);
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

static bool
is_fence(struct lead *l, uint64_t slot)
{
    enum slot_state state;

    assert_int_equal(objectlog_read_slot(l->chain, slot, &state, &(struct error){0}),
                     T4_OK);
    return state == SLOT_FENCE;
}

/* Without their archive nobody knows that they were accepted, so their slots stay filled. */
static void
test_segments_without_an_archive_become_fences(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct objectlog_tail tail;
    struct manifest_object next;
    struct objectlog *late;
    struct error error = {0};
    uint64_t last = 0;
    struct lead l;

    (void)unused;
    lead_init(&l, "unarchived", NULL, &model, 5);
    lead_must_take(&l);
    for (int i = 0; i < 3; i++)
        lead_add_checkpoint(&l, &c);
    assert_int_equal(
        objectlog_open(&l.options, &late, &(enum objectlog_found){0}, &error), T4_OK);
    next = *lead_manifest(&l);
    next.floor = next.archive = next.newest.place; /* as in a standby that was cut off */
    assert_int_equal(publish_manifest(l.checkpointer, &next, &error), T4_OK);
    store_flip(l.store, "wal/00000000000000000002", 150);
    assert_int_equal(collect(&l.checkpointer->collector, true, &error), T4_OK);
    for (uint64_t slot = 0; slot < next.archive.next_slot; slot++)
        assert_true(is_fence(&l, slot));
    /* A reader with an older manifest must not take that for an empty log. */
    assert_int_equal(objectlog_read(late, note_last_entry, &last, &tail, &error),
                     T4_E_INVALID);
    lead_control(&l, "fail get wal/ 100 denied\n");
    assert_int_equal(collect(&l.checkpointer->collector, true, &error), T4_OK);
    objectlog_close(late);
    lead_free(&l);
    log_model_free(&model);
}

/* A fenced leader's in-flight segment is skipped and recorded.  Later a fence replaces it (I6). */
static void
test_leftovers_stay(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct segment s = {.cluster_id = 77,
                        .lineage = 88,
                        .generation = 1,
                        .writer = 5,
                        .rule = RULE_OBJECT,
                        .first_index = 3,
                        .last_index = 3};
    struct t4_object_info info = {.size = sizeof info};
    struct t4_put put = {.size = sizeof put, .condition = T4_PUT_IF_ABSENT};
    struct buffer raw = {0}, packed = {0}, object = {0};
    char key[SLOT_KEY_BYTES];
    struct error error = {0};
    struct chain_floor place;
    struct lead l;

    (void)unused;
    lead_init(&l, "leftovers", NULL, &model, 5);
    lead_must_take(&l);
    lead_add_history(&l, &c, 2);
    s.term = l.term;
    lead_must_take(&l);
    segment_entry_append(&raw, slice_str("whatever"));
    compress_append(&packed, buffer_slice(&raw));
    s.payload = buffer_slice(&packed);
    s.raw_bytes = (uint32_t)raw.len;
    segment_encode(&object, &s);
    objectlog_place(l.chain, &place);
    slot_key(key, place.next_slot);
    put.key = slice_str(key);
    put.body = buffer_slice(&object);
    assert_int_equal(object_put(l.store, &put, 0, &info, &error), T4_OK);
    lead_do(&l, WORK_COLLECT);
    lead_add_history(&l, &c, 1);
    lead_do(&l, WORK_COLLECT);
    assert_false(is_fence(&l, place.next_slot));
    lead_add_history(&l, &c, 3);
    for (int i = 0; i < 3; i++)
        lead_do(&l, WORK_COLLECT);
    assert_true(is_fence(&l, place.next_slot));
    slot_key(key, place.next_slot - 1);
    assert_int_equal(count_objects(l.store, key), 1); /* its fence */
    assert_int_equal(count_objects(l.store, "wal/"), 3);
    assert_true(lead_manifest(&l)->floor.next_slot > place.next_slot);
    assert_store_is_whole(&l);
    buffer_free(&raw);
    buffer_free(&packed);
    buffer_free(&object);
    lead_free(&l);
    log_model_free(&model);
}

/* A pin of any kind blocks all removal. */
static void
test_pins_count(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct t4_object_info info = {.size = sizeof info};
    struct t4_put put = {.size = sizeof put,
                         .condition = T4_PUT_ANY,
                         .key = slice_str("branches/b"),
                         .body = slice_str("pin")};
    struct buffer before = {0}, after = {0};
    struct error error = {0};
    struct lead l;

    (void)unused;
    lead_init(&l, "pins", NULL, &model, 5);
    lead_must_take(&l);
    lead_add_history(&l, &c, 6);
    lead_do(&l, WORK_COLLECT);
    assert_int_equal(object_put(l.store, &put, 0, &info, &error), T4_OK);
    list_objects(l.store, "", &before);
    lead_do(&l, WORK_COLLECT);
    assert_int_equal(l.checkpointer->collector.result.paused, GC_REGISTRY_LOST);
    list_objects(l.store, "", &after);
    assert_true(slice_equal(buffer_slice(&before), buffer_slice(&after)));
    buffer_free(&before);
    buffer_free(&after);
    lead_free(&l);
    log_model_free(&model);
}

/* It never had a branch, so its loss must not stop the removal for good. */
static void
test_an_unused_registry_may_be_lost(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct t4_slice key = slice_str(REGISTRY_KEY);
    struct chance c = {test_seed()};
    struct error error = {0};
    struct lead l;

    (void)unused;
    lead_init(&l, "unused-registry", NULL, &model, 5);
    lead_must_take(&l);
    lead_add_history(&l, &c, 6);
    for (int i = 0; i < 3; i++)
        lead_do(&l, WORK_COLLECT);
    assert_int_equal(count_objects(l.store, REGISTRY_KEY), 1);
    assert_int_equal(object_remove(l.store, &key, 1, 0, &error), T4_OK);
    lead_do(&l, WORK_COLLECT);
    assert_int_equal(l.checkpointer->collector.result.paused, GC_RUNS);
    lead_free(&l);
    log_model_free(&model);
}

#define CHILD BRANCHES_PREFIX "0000000000000000-0000000000000007/"

/* `line` may be NULL. */
static void
put_registry(struct lead *l, uint64_t counter, struct branch_line *line)
{
    struct buffer text = {0};

    registry_encode(&text, &(struct registry){counter, .line = line, .n = line != NULL});
    store_put(l->store, REGISTRY_KEY, buffer_slice(&text));
    buffer_free(&text);
}

/* A counter of 0 stands for a damaged lock. */
static void
put_child(struct lead *l, uint64_t counter, enum move_state move)
{
    struct lock_object lock = {.data_format = DATA_FORMAT_STANDBY,
                               .counter = counter,
                               .rule = RULE_OBJECT,
                               .move = move};
    struct buffer text = {0};

    if (move != MOVE_NONE)
        strcpy(lock.moved, "file:///elsewhere");
    lock_encode(&text, &lock);
    store_put(l->store, CHILD LOCK_KEY,
              counter > 0 ? buffer_slice(&text) : slice_str("?"));
    store_put(l->store, CHILD CLUSTER_KEY, slice_str("any"));
    buffer_free(&text);
}

/* Runs a round, and says whether the child's objects are still there. */
static bool
child_survives(struct lead *l, bool thorough, int paused)
{
    struct collector *g = &l->checkpointer->collector;

    assert_int_equal(collect(g, thorough, &(struct error){0}), T4_OK);
    assert_int_equal(g->result.paused, paused);
    return count_objects(l->store, CHILD CLUSTER_KEY) > 0;
}

/* A folder that the registry lacks is a leftover, or shows that the registry was set back. */
static void
test_folders_of_unknown_branches(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct branch_line making = {.id = 7, .state = BRANCH_MAKING};
    struct chance c = {test_seed()};
    struct lead l;

    (void)unused;
    lead_init(&l, "folders", NULL, &model, 5);
    lead_must_take(&l);
    lead_add_history(&l, &c, 1);
    put_registry(&l, 2, &making);
    put_child(&l, 1, MOVE_NONE);
    assert_true(child_survives(&l, true, GC_HELD));

    /* Listings cost money, so an ordinary round does without this one. */
    put_registry(&l, 3, NULL);
    lead_control(&l, "fail list branches/ 100 denied\n");
    assert_true(child_survives(&l, false, GC_RUNS));
    lead_control(&l, "");

    l.checkpointer->collector.is_standby = true;
    assert_true(child_survives(&l, true, GC_RUNS));
    l.checkpointer->collector.is_standby = false;
    put_registry(&l, 2, NULL);
    assert_true(child_survives(&l, false, GC_REGISTRY_LOST));
    put_registry(&l, 3, NULL);
    assert_false(child_survives(&l, false, GC_RUNS)); /* no server has led it */

    for (uint64_t counter = 0; counter <= 2; counter += 2) {
        put_child(&l, counter, MOVE_NONE);
        assert_true(child_survives(&l, true, GC_REGISTRY_LOST));
        assert_true(child_survives(&l, false, GC_REGISTRY_LOST));
    }
    for (int i = 0; i < 2; i++) {
        put_child(&l, 2, i == 0 ? MOVE_REMOVED : MOVE_STANDBY);
        assert_false(child_survives(&l, true, GC_RUNS));
    }
    lead_free(&l);
    log_model_free(&model);
}

/* Nothing is removed if a listing fails or we cannot read what is still needed (I8). */
static void
test_nothing_goes_on_half_an_answer(void **unused)
{
    static const char *const lines[] = {
        "fail list checkpoint/ 100 before\n", "fail list run/ 100 before\n",
        "fail list sst/ 100 before\n",        "fail list log/ 100 before\n",
        "fail list wal/ 100 before\n",        "fail list branches/ 100 before\n",
        "fail get checkpoint/ 100 before\n",  "fail get run/ 100 before\n",
        "fail get log/ 100 before\n",         "fail get manifest/ 100 before\n",
        "fail get checkpoint/ 100 denied\n",
    };
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct lead l;

    (void)unused;
    lead_init(&l, "half", NULL, &model, 5);
    lead_must_take(&l);
    lead_add_history(&l, &c, 6);
    lead_do(&l, WORK_COLLECT);
    lead_must_take(&l); /* forgets its runs and slots */
    for (size_t i = 0; i < sizeof lines / sizeof lines[0]; i++) {
        struct buffer before = {0}, after = {0};
        struct error error = {0};

        lead_control(&l, "");
        if (l.checkpointer->log == NULL)
            assert_int_equal(lead_work(&l, WORK_OPEN, &error), T4_OK);
        collector_free(&l.checkpointer->collector);
        l.checkpointer->collector.log = l.checkpointer->log;
        l.checkpointer->collector.term = l.term;
        list_objects(l.store, "", &before);
        lead_control(&l, lines[i]);
        assert_int_not_equal(lead_work(&l, WORK_COLLECT, &error), T4_OK);
        lead_control(&l, "");
        list_objects(l.store, "", &after);
        assert_true(slice_equal(buffer_slice(&before), buffer_slice(&after)));
        buffer_free(&before);
        buffer_free(&after);
    }
    lead_control(&l, "");
    lead_do(&l, WORK_COLLECT);
    lead_do(&l, WORK_COLLECT);
    assert_true(count_objects(l.store, "checkpoint/") <= 3);
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

/* Called before each removal request. */
static void
on_removing(void *arg, const char *key, uint64_t bytes)
{
    struct lead *l = arg;

    (void)key;
    (void)bytes;
    atomic_store(&l->removing, true);
}

static void *
collect_main(void *arg)
{
    struct lead *l = arg;
    struct error error = {0};

    lead_work(l, WORK_COLLECT, &error); /* ignore the result */
    return NULL;
}

/*
 * A round stalls just before it deletes. It resumes long after another leader has made
 * new checkpoints, some with the same content. It must do no harm (pin.pml).
 */
static void
test_a_stalled_round_is_harmless(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct buffer names = {0};
    struct thread thread;
    struct lead a, b;

    (void)unused;
    lead_init(&a, "stalled", NULL, &model, 5);
    lead_init(&b, "stalled", NULL, &model, 6);
    lead_must_take(&a);
    lead_add_history(&a, &c, 8);
    lead_do(&a, WORK_COLLECT);
    lead_control(&a, "hold remove *\n");
    a.checkpointer->collector.removing = on_removing;
    a.checkpointer->collector.arg = &a;
    thread_start(&thread, "collect", collect_main, &a);
    while (!atomic_load(&a.removing))
        sched_yield();
    lead_must_take(&b);
    lead_add_history(&b, &c, 3);
    lead_do(&b, WORK_COLLECT);
    lead_do(&b, WORK_COLLECT);
    lead_add_history(&b, &c, 3);
    lead_control(&a, "");
    thread_join(&thread);
    assert_store_is_whole(&b);
    lead_do(&b, WORK_COLLECT);
    lead_do(&b, WORK_COLLECT);
    assert_store_is_whole(&b);
    buffer_free(&names);
    lead_free(&a);
    lead_free(&b);
    log_model_free(&model);
}

/* A manual run removes only the orphans of lower terms and of failed attempts. */
static void
test_by_hand(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct gc_result result;
    struct error error = {0};
    struct gc_options o;
    size_t before;
    struct lead l;

    (void)unused;
    lead_init(&l, "hand", NULL, &model, 5);
    o = (struct gc_options){
        .env = env_posix(), .store = l.store, .timeout_ns = 20 * SECOND};
    assert_int_equal(checkpoint_gc(&o, &result, &error), T4_E_NOTFOUND);
    lead_must_take(&l);
    lead_add_history(&l, &c, 4);
    lead_do(&l, WORK_COLLECT);
    /* A fold of this term that no checkpoint names yet must survive. */
    for (int k = 0; k < 30; k++)
        log_model_entry(&model, &c);
    lead_must_upload(&l, model.n);
    lead_do(&l, WORK_CHECKPOINT | WORK_FOLD);
    before = count_objects(l.store, "");
    o.dry_run = true;
    assert_int_equal(checkpoint_gc(&o, &result, &error), T4_OK);
    assert_true(result.objects > 0);
    assert_int_equal(count_objects(l.store, ""), before);
    o.dry_run = false;
    before += 1 - count_objects(l.store, "branches/"); /* it creates the registry */
    assert_int_equal(checkpoint_gc(&o, &result, &error), T4_OK);
    assert_int_equal(count_objects(l.store, ""), before - result.objects);
    assert_store_is_whole(&l);
    log_model_entry(&model, &c);
    lead_must_upload(&l, model.n);
    lead_do(&l, WORK_CHECKPOINT);
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_what_is_needed_stays),
        cmocka_unit_test(test_damage_does_not_stop_removal_for_good),
        cmocka_unit_test(test_leftovers_stay),
        cmocka_unit_test(test_segments_without_an_archive_become_fences),
        cmocka_unit_test(test_pins_count),
        cmocka_unit_test(test_an_unused_registry_may_be_lost),
        cmocka_unit_test(test_folders_of_unknown_branches),
        cmocka_unit_test(test_nothing_goes_on_half_an_answer),
        cmocka_unit_test(test_a_stalled_round_is_harmless),
        cmocka_unit_test(test_by_hand),
    };
    int failed = cmocka_run_group_tests_name("checkpoint_removal", tests, NULL, NULL);

    scratch_remove(lead_folder());
    return failed;
}

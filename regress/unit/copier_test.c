/*
 * copier_test.c - t4 verify accepts a round's result, and a follower's target before each write.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>

#include "base/env/thread.h"
#include "data/copier/copier.h"
#include "data/copier/follower.h"
#include "log/objectlog/site.h"
#include "verify_bed.h"

struct scene {
    struct stock *source, *target;
    unsigned puts, problems, fail_at;
};

static void
note_problem(void *scene, const char *object, const char *what)
{
    struct scene *s = scene;

    printf("# after %u puts: %s %s\n", s->puts, object, what);
    s->problems++;
}

static void
ignore_note(void *scene, const char *what)
{
    (void)scene, (void)what;
}

static uint64_t
verify_target(struct scene *s, bool deep)
{
    struct verify_options o = {.env = env_posix(),
                               .store = s->target->store,
                               .parallel = 1,
                               .deep = deep,
                               .tmp = s->target->folder,
                               .arg = s,
                               .bad = note_problem,
                               .note = ignore_note};
    struct verify_result result;

    if (verify_store(&o, &result, &(struct error){0}) != T4_OK)
        s->problems++;
    return result.last_index;
}

static t4_status
before_put(void *scene, struct error *error)
{
    struct scene *s = scene;

    return ++s->puts == s->fail_at ? error_set(error, T4_E_DENIED, "interrupted") : T4_OK;
}

/* With one byte of memory, it copies one object at a time. */
static t4_status
run_round(struct scene *s, const struct store_image *previous, struct store_image *out)
{
    struct copier *c = copier_new(&(struct copier_options){
        .source = s->source->store, .target = s->target->store, .memory_bytes = 1});
    t4_status status = copier_round(c, previous, out, &(struct error){0});

    copier_free(c);
    return status;
}

/* The target is the same database after its first three slots. */
static struct scene
scene_new(void)
{
    struct scene s = {.source = stock_new(NO_LIE), .target = stock_new(NO_LIE)};
    struct stock *t = s.target;
    struct buffer keys = {0};
    char key[SLOT_KEY_BYTES];

    stock_keys(t, &keys);
    for (const char *k = (char *)keys.data; k < (char *)keys.data + keys.len;
         k += strlen(k) + 1)
        if (strcmp(k, CLUSTER_KEY) != 0)
            stock_remove(t, k);
    for (size_t i = 0; i < 3; i++) {
        slot_key(key, i);
        stock_put(t, key, buffer_slice(&t->slot[i].object));
    }
    t->manifest.n_checkpoints = 0;
    t->manifest.floor = t->manifest.archive = (struct chain_floor){0};
    stock_put_manifest(t);
    t->leader.released = false;
    t->leader.released_index = 0;
    t->leader.released_revision = 0;
    lock_encode(&keys, &t->leader);
    stock_put(t, LOCK_KEY, buffer_slice(&keys));
    buffer_free(&keys);
    return s;
}

static void
test_interrupted_rounds_finish(void **state)
{
    struct store_image first = {0}, second = {0};
    struct scene s = scene_new();

    (void)state;
    object_guard_puts(s.target->store, before_put, &s);
    do
        s.fail_at += 7;
    while (run_round(&s, NULL, &first) == T4_E_DENIED);
    assert_int_equal(verify_target(&s, true), s.source->n_entries);
    assert_int_equal(s.problems, 0);
    s.puts = 0;
    assert_int_equal(run_round(&s, &first, &second), T4_OK);
    assert_int_equal(s.puts, 0);
    first.at[0]->last_slot[0] ^= 1; /* another history */
    assert_int_equal(run_round(&s, &first, &second), T4_E_PRECONDITION);
    image_free(&first);
    image_free(&second);
    stock_free(s.source);
    stock_free(s.target);
}

static void
test_broken_chain(void **state)
{
    struct store_image image = {0};
    struct scene s = scene_new();
    size_t slot = s.source->n_slots - 1;
    char key[SLOT_KEY_BYTES];

    (void)state;
    while (s.source->slot[slot].skipped || s.source->slot[slot - 1].skipped)
        slot--;
    slot_key(key, slot - 1);
    stock_put(s.source, key, buffer_slice(&s.source->slot[slot].object));
    assert_int_equal(run_round(&s, NULL, &image), T4_E_CORRUPT);
    verify_target(&s, true);
    assert_int_equal(s.problems, 0);
    image_free(&image);
    stock_free(s.source);
    stock_free(s.target);
}

/* All hashes and checksums of these sources are valid. */
static void
test_a_source_that_contradicts_itself(void **state)
{
    static const enum lie lies[] = {
        LIE_ENTRY_INDEX,  LIE_SEGMENT_FIRST, LIE_SEGMENT_LAST, LIE_SEGMENT_CLUSTER,
        LIE_ARCHIVE_HASH, LIE_PLACE_HASH,    LIE_FLOOR};

    (void)state;
    for (size_t i = 0; i < sizeof lies / sizeof *lies; i++) {
        struct stock *source = stock_new(lies[i]);
        struct copier *c = copier_new(&(struct copier_options){.source = source->store});
        struct store_image image = {0};

        if (copier_round(c, NULL, &image, &(struct error){0}) != T4_E_CORRUPT)
            fail_msg("lie %d was not found", lies[i]);
        image_free(&image);
        copier_free(c);
        stock_free(source);
    }
}

static struct mutex one_check;

static t4_status
before_followers_put(void *scene, struct error *error)
{
    struct t4_object_info info = {.size = sizeof info};
    struct scene *s = scene;
    t4_status status = T4_OK;

    mutex_lock(&one_check);
    if (object_head(s->target->store, slice_str(MANIFEST_KEY), 0, &info, NULL) == T4_OK) {
        verify_target(s, false);
        status = before_put(s, error);
    }
    mutex_unlock(&one_check);
    return status;
}

/* The caller closes the result's site. */
static struct follower_options
make_standby(struct scene *s)
{
    struct follower_options o = {env_posix(), s->source->store,
                                 .target = s->target->store};
    struct site_object none = {0},
                       site = {.role = SITE_STANDBY, .other = "file:///primary"};
    struct buffer text = {0};
    struct error error = {0};

    o.site = objectlog_new(&(struct objectlog_options){.env = o.env, .store = o.target});
    assert_int_equal(site_swap(o.site, &none, &site, &error), T4_OK);
    s->target->leader.data_format = DATA_FORMAT_STANDBY;
    s->target->leader.move = MOVE_STANDBY;
    strcpy(s->target->leader.moved, site.other);
    lock_encode(&text, &s->target->leader);
    stock_put(s->target, LOCK_KEY, buffer_slice(&text));
    buffer_free(&text);
    return o;
}

/* Each interruption loses the follower, so the next one must find its place in the target. */
static void
follow_with_interruptions(struct scene *s, uint64_t last)
{
    struct follower_options o = make_standby(s);
    struct follower_progress progress;
    struct follower *f;
    struct error error = {0};
    t4_status status;

    object_guard_puts(o.target, before_followers_put, s);
    do {
        f = follower_new(&o);
        s->fail_at = s->puts + 20;
        status = follower_round(f, false, &progress, &error);
        follower_free(f);
    } while (status == T4_E_DENIED);
    assert_string_equal(status == T4_OK ? "" : error.message, "");
    assert_true(progress.is_settled && progress.fresh_ns != 0);
    assert_int_equal(verify_target(s, true), last);
    s->fail_at = 0;
    f = follower_new(&o); /* it has nothing to copy */
    assert_int_equal(follower_round(f, false, &progress, &error), T4_OK);
    assert_int_equal(progress.revision, s->source->entry[last - 1].head.revision);
    follower_free(f);
    assert_int_equal(s->problems, 0);
    objectlog_close(o.site);
    stock_free(s->source);
    stock_free(s->target);
}

/* Removes the source's checkpoints and newer slots.  Returns its last index. */
static uint64_t
keep_only_archives(struct scene *s)
{
    struct manifest_object *m = &s->source->manifest;
    struct buffer unreleased = {0};
    char key[SLOT_KEY_BYTES];

    for (size_t i = m->floor.next_slot; i < s->source->n_slots; i++) {
        slot_key(key, i);
        stock_remove(s->source, key);
    }
    m->n_checkpoints = 0;
    stock_put_manifest(s->source);
    stock_get(s->target, LOCK_KEY, &unreleased);
    stock_put(s->source, LOCK_KEY, buffer_slice(&unreleased));
    buffer_free(&unreleased);
    return m->floor.last_index;
}

static void
test_follower(void **state)
{
    struct scene behind = scene_new(), first = scene_new(), archived = scene_new();

    (void)state;
    mutex_init(&one_check);
    follow_with_interruptions(&behind, behind.source->n_entries);
    stock_remove(first.target, MANIFEST_KEY);
    stock_remove(first.target, CLUSTER_KEY);
    follow_with_interruptions(&first, first.source->n_entries);
    follow_with_interruptions(&archived, keep_only_archives(&archived));
    mutex_destroy(&one_check);
}

static t4_status
follow_once(const struct follower_options *o, struct error *error)
{
    struct follower *f = follower_new(o);
    struct follower_progress progress;
    t4_status status = follower_round(f, false, &progress, error);

    follower_free(f);
    return status;
}

/*
 * The source has deleted the slot at which the target ends, so no hash links the two.  A source
 * that cannot be read is not reported as another history, which would call for a new standby.
 */
static void
test_a_follower_skips_only_within_its_history(void **state)
{
    static const struct {
        uint64_t cluster_id, lineage, counter, term, generation; /* added at the target */
        bool is_unreadable;
        t4_status status;
        const char *words;
    } cases[] = {
        {.cluster_id = 1, .status = T4_E_PRECONDITION, "does not continue"},
        {.lineage = 1, .status = T4_E_PRECONDITION, "does not continue"},
        {.counter = 1, .status = T4_E_PRECONDITION, "does not continue"},
        {.term = 1, .status = T4_E_PRECONDITION, "does not continue"},
        {.generation = 1, .status = T4_E_PRECONDITION, "nothing shows"},
        {.generation = 1, .is_unreadable = true, T4_E_CORRUPT, CLUSTER_KEY},
        {.is_unreadable = true, T4_E_CORRUPT, CLUSTER_KEY},
    };
    struct scene s = scene_new();
    struct follower_options o = make_standby(&s);
    struct manifest_object *m = &s.target->manifest, original = *m;
    struct buffer cluster = {0}, before = {0}, after = {0};
    struct error error = {0};
    char key[SLOT_KEY_BYTES];

    (void)state;
    s.source->manifest.archive = s.source->place[9];
    stock_put_manifest(s.source);
    stock_get(s.source, CLUSTER_KEY, &cluster);
    for (size_t i = 0; i < 3; i++) { /* they would contradict another identity */
        slot_key(key, i);
        stock_remove(s.target, key);
    }
    original.floor = original.archive = s.target->place[3];
    stock_keys(s.target, &before);
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        t4_status status;

        *m = original;
        m->cluster_id += cases[i].cluster_id;
        m->lineage += cases[i].lineage;
        m->counter += cases[i].counter;
        m->term += cases[i].term;
        m->generation += cases[i].generation;
        stock_put_manifest(s.target);
        stock_put(s.source, CLUSTER_KEY,
                  cases[i].is_unreadable ? slice_str("junk") : buffer_slice(&cluster));
        status = follow_once(&o, &error);
        if (status != cases[i].status || strstr(error.message, cases[i].words) == NULL)
            fail_msg("case %zu: %s: %s", i, status_text(status), error.message);
        stock_keys(s.target, &after);
        assert_true(slice_equal(buffer_slice(&before), buffer_slice(&after)));
    }
    stock_put(s.source, CLUSTER_KEY, buffer_slice(&cluster));
    assert_int_equal(follow_once(&o, &error), T4_OK);
    assert_int_equal(verify_target(&s, true), s.source->n_entries);
    assert_int_equal(s.problems, 0);
    buffer_free(&cluster);
    buffer_free(&before);
    buffer_free(&after);
    objectlog_close(o.site);
    stock_free(s.source);
    stock_free(s.target);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_interrupted_rounds_finish),
        cmocka_unit_test(test_broken_chain),
        cmocka_unit_test(test_a_source_that_contradicts_itself),
        cmocka_unit_test(test_follower),
        cmocka_unit_test(test_a_follower_skips_only_within_its_history)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/*
 * checkpoint_test.c - checkpoints, folds and archives, against a model of the log.
 *
 * A random walk runs the steps in any order, with a store that sometimes fails and
 * leaders that depose each other. After each step, everything in the manifest must be
 * readable and match the model. The other tests cover individual cases.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/scale.h"
#include "checkpoint_bed.h"
#include "spy_store.h"

/* --- the walk ----------------------------------------------------------------------- */

static t4_status
walk_step(struct lead *l, struct chance *c, struct error *error)
{
    struct log_model *m = l->model;
    t4_status status = T4_OK;

    switch (chance_below(c, 12)) {
    case 0: return lead_work(l, WORK_CHECKPOINT, error);
    case 1: return lead_work(l, WORK_FOLD, error);
    case 2: return lead_work(l, WORK_CHECKPOINT | WORK_FOLD, error);
    case 3: return lead_work(l, WORK_ARCHIVE, error);
    case 4: return lead_work(l, WORK_COLLECT, error);
    case 5: return lead_work(l, WORK_COLLECT | WORK_CHECKPOINT | WORK_FOLD, error);
    case 6: return lead_take(l, error); /* an empty term leaves a fence */
    default: break;
    }
    for (uint64_t n = chance_below(c, 9) + 1; n > 0 && status == T4_OK; n--) {
        uint64_t first = l->uploaded, more = chance_below(c, 6) + 1;

        while (m->n < first + more)
            log_model_entry(m, c);
        status = lead_upload(l, first + more, error);
    }
    return status;
}

/* Picks a random file of the newest checkpoint. Returns false if it has none. */
static bool
any_file(struct lead *l, struct chance *c, struct run_index *run, size_t *which)
{
    const struct checkpoint_object *newest = &lead_manifest(l)->newest;
    struct error error = {0};

    if (newest->n_runs == 0)
        return false;
    *which = (size_t)chance_below(c, newest->n_runs);
    assert_int_equal(run_fetch(l->checkpointer->log, &newest->run[*which], run, &error),
                     T4_OK);
    if (run->n == 0) {
        run_index_free(run);
        return false;
    }
    *which = (size_t)chance_below(c, run->n);
    return true;
}

/*
 * Removes or damages a file, then rebuilds it. If the store no longer has the data for a
 * rebuild, counts the file in *gone and restores it from a copy.
 */
static void
lose_and_rebuild(struct lead *l, struct chance *c, unsigned *made, unsigned *gone)
{
    struct buffer before = {0}, after = {0};
    char key[SST_KEY_BYTES];
    struct error error = {0};
    struct run_index run;
    struct t4_slice name;
    size_t which;

    if (!any_file(l, c, &run, &which))
        return;
    sst_key(key, run.sst[which].info.sha256, run.sst[which].term, run.sst[which].index);
    name = slice_str(key);
    assert_int_equal(
        objectlog_fetch(l->checkpointer->log, key, STORE_OBJECT_MAX, &before, &error),
        T4_OK);
    if (chance_below(c, 2) == 0)
        assert_int_equal(object_remove(l->store, &name, 1, 0, &error), T4_OK);
    else
        store_flip(l->store, key, (size_t)chance_below(c, 1u << 20));
    if (rebuild_file(l->checkpointer->log, &run, which, &after, &error) == T4_OK) {
        assert_true(slice_equal(buffer_slice(&before), buffer_slice(&after)));
        ++*made;
    } else {
        store_put(l->store, key, buffer_slice(&before));
        ++*gone;
    }
    run_index_free(&run);
    buffer_free(&before);
    buffer_free(&after);
}

static void
walk(const char *name, const char *seed, uint64_t chance_seed, unsigned steps,
     struct log_model model)
{
    struct chance c = {chance_seed};
    unsigned made = 0, gone = 0;
    struct lead l;

    lead_init(&l, name, seed, &model, 5);
    l.check.build_bytes = 10 * model.value_bytes; /* most intervals get several runs */
    l.check.set.retention_ns = 400 * SECOND;
    l.check.trusts_entry_times = true;
    while (lead_take(&l, &(struct error){0}) != T4_OK)
        ;
    for (unsigned i = 0; i < steps; i++) {
        struct error error = {0};
        t4_status status = walk_step(&l, &c, &error);

        if (seed == NULL && i == steps / 2) /* later terms write the newer files */
            status = objectlog_raise_format(l.chain, DATA_FORMAT_NEWEST, &error);
        if (status == T4_E_CORRUPT || status == T4_E_INVALID)
            fail_msg("step %u: %s (%s)", i, error.message, error.hint);
        /* A failure loses the chain's position, so start over as the thread does. */
        while (status != T4_OK)
            status = lead_take(&l, &error);
        if (seed == NULL && i % 4 == 0 && l.checkpointer->log != NULL)
            lose_and_rebuild(&l, &c, &made, &gone);
        if (i % 8 == 0) {
            struct lead other = l;

            other.store = lead_store(name, NULL, "/nowhere");
            other.options.store = other.store;
            assert_store_is_whole(&other);
            object_close(other.store);
        }
    }
    print_message(
        "# %s: %llu entries, %u checkpoints kept, archive from slot %llu, floor %llu; "
        "%u files made again, %u could not be\n",
        name, (unsigned long long)l.uploaded,
        l.checkpointer->log != NULL ? lead_manifest(&l)->n_checkpoints : 0,
        (unsigned long long)objectlog_manifest(l.chain)->archive.next_slot,
        (unsigned long long)objectlog_manifest(l.chain)->floor.next_slot, made, gone);
    if (seed == NULL)
        assert_true(made > gone && model.has_seen_counts);
    lead_free(&l);
    log_model_free(&model);
}

static void
test_walk(void **unused)
{
    (void)unused;
    walk("walk", NULL, test_seed(), 400,
         (struct log_model){.keys = 40, .value_bytes = 30});
}

/* Between two compactions, a key's versions fill several files. */
static void
test_walk_with_few_keys(void **unused)
{
    (void)unused;
    scale_shift = SCALE_SHIFT_MAX;
    walk("walk-few", NULL, test_seed(), 120,
         (struct log_model){.keys = 1, .value_bytes = 3000});
}

static void
test_walk_with_faults(void **unused)
{
    uint64_t seed = test_seed() % 100000 + 1;
    char text[24];

    (void)unused;
    snprintf(text, sizeof text, "%llu", (unsigned long long)seed);
    walk("walk-faults", text, seed + 1, 250,
         (struct log_model){.keys = 40, .value_bytes = 30});
}

/* --- the same interval, the same objects -------------------------------------------- */

static void
upload_all(struct lead *l, uint64_t group)
{
    while (l->uploaded < l->model->n)
        lead_must_upload(l, l->uploaded + group < l->model->n ? l->uploaded + group
                                                              : l->model->n);
}

static struct wal *
make_wal(const struct log_model *m, const char *name, uint64_t group)
{
    char dir[SCRATCH_ROOM + 64];
    struct wal_options o = {.env = env_posix(),
                            .dir = dir,
                            .cluster_id = 77,
                            .lineage = 88,
                            .segment_bytes = 1 << 20};
    struct wal_recovered recovered;
    struct wal_group g = {0};
    struct error e = {0};
    struct wal *w;

    snprintf(dir, sizeof dir, "%s/%s", lead_folder(), name);
    assert_int_equal(wal_open(&o, 0, NULL, NULL, &w, &recovered, &e), T4_OK);
    assert_int_equal(wal_start(w, 1, 2, &e), T4_OK);
    for (uint64_t i = 0; i < m->n; i++) {
        wal_group_add(&g, i + 1, m->revision[i], buffer_slice(&m->entry[i]));
        if (g.entries < group && i + 1 < m->n)
            continue;
        assert_int_equal(wal_reserve(w, g.frames.len, true), T4_OK);
        assert_int_equal(wal_write(w, &g, &e), T4_OK);
        wal_group_clear(&g);
    }
    assert_int_equal(wal_sync(w, NULL, &e), T4_OK);
    wal_group_free(&g);
    return w;
}

static void
test_same_interval_same_objects(void **unused)
{
    struct log_model model = {.keys = 3000, .value_bytes = 600, .random_values = true};
    struct chance c = {test_seed()};
    struct lead a, b;
    struct wal *wal;

    (void)unused;
    for (int i = 0; i < 6000; i++)
        log_model_entry(&model, &c);
    lead_init(&a, "same-a", NULL, &model, 5);
    lead_init(&b, "same-b", NULL, &model, 6);
    a.check.build_bytes = b.check.build_bytes = 1u << 20;
    a.check.wal = NULL; /* from the chain */
    b.check.wal = wal = make_wal(&model, "same-wal", 7);
    lead_must_take(&a);
    lead_must_take(&b);
    upload_all(&a, 3000); /* group the segments differently, too */
    upload_all(&b, 111);
    lead_do(&a, WORK_CHECKPOINT | WORK_FOLD);
    lead_do(&b, WORK_CHECKPOINT | WORK_FOLD);
    assert_true(lead_manifest(&a)->newest.n_runs >= 3);
    assert_int_equal(lead_manifest(&a)->newest.n_runs, lead_manifest(&b)->newest.n_runs);
    assert_memory_equal(lead_manifest(&a)->newest.run, lead_manifest(&b)->newest.run,
                        sizeof lead_manifest(&a)->newest.run);
    assert_true(a.checkpointer->folds != NULL && b.checkpointer->folds != NULL);
    assert_memory_equal(a.checkpointer->folds->after.run[0].sha256,
                        b.checkpointer->folds->after.run[0].sha256, HASH_BYTES);
    assert_store_is_whole(&a);
    lead_free(&a);
    lead_free(&b);
    wal_close(wal);
    log_model_free(&model);
}

/* --- folding ------------------------------------------------------------------------ */

static uint64_t
in_order(struct log_model *m, struct chance *c, unsigned from, unsigned to)
{
    uint8_t value[2000];
    char key[16];

    for (unsigned i = from; i < to; i++) {
        struct entry e = {.kind = ENTRY_NORMAL,
                          .revision = m->n > 0 ? m->revision[m->n - 1] + 1 : 2};
        struct mutation u = {.space = SPACE_KEYS,
                             .value = slice_of(value, scaled(sizeof value))};

        for (size_t k = 0; k < u.value.len; k++)
            value[k] = (uint8_t)chance_next(c);
        snprintf(key, sizeof key, "%08u", i);
        u.key = slice_str(key);
        log_model_add(m, &e, &u, 1);
    }
    return m->n;
}

static int
real_sizes(void **unused)
{
    (void)unused;
    scale_shift = 0;
    return 0;
}

static void
test_a_fold_keeps_files(void **unused)
{
    struct log_model model = {.keys = 1, .value_bytes = 1};
    struct chance c = {test_seed()};
    struct file_set before = {0};
    struct run_index run;
    struct error error = {0};
    char key[SST_KEY_BYTES];
    struct t4_slice name;
    size_t kept = 0;
    struct lead l;

    (void)unused;
    scale_shift = 3; /* values and files shrink together */
    lead_init(&l, "fold", NULL, &model, 5);
    l.check.build_bytes = 32u << 20; /* one run for all of it */
    lead_must_take(&l);
    lead_must_upload(&l, in_order(&model, &c, 0, 15000));
    lead_do(&l, WORK_CHECKPOINT);
    assert_int_equal(lead_manifest(&l)->newest.n_runs, 1);
    assert_true(lead_manifest(&l)->newest.run[0].is_base);
    assert_int_equal(
        run_fetch(l.checkpointer->log, &lead_manifest(&l)->newest.run[0], &run, &error),
        T4_OK);
    assert_true(run.n > 4);
    for (size_t i = 0; i < run.n; i++)
        file_set_add(&before, run.sst[i].info.sha256, run.sst[i].term, run.sst[i].index);
    file_set_sort(&before);
    sst_key(key, run.sst[2].info.sha256, run.sst[2].term, run.sst[2].index);
    name = slice_str(key);
    run_index_free(&run);
    lead_must_upload(&l, in_order(&model, &c, 14000, 14100)); /* one narrow key range */
    lead_do(&l, WORK_CHECKPOINT);
    assert_int_equal(object_remove(l.store, &name, 1, 0, &error), T4_OK);
    lead_do(&l, WORK_FOLD); /* needs the removed file, and rebuilds it */
    assert_int_equal(lead_manifest(&l)->newest.n_runs, 2);
    lead_must_upload(&l, in_order(&model, &c, 20000, 20001));
    lead_do(&l, WORK_CHECKPOINT);
    /* The two runs are now one, with the newest run on top. */
    assert_int_equal(lead_manifest(&l)->newest.n_runs, 2);
    assert_int_equal(
        run_fetch(l.checkpointer->log, &lead_manifest(&l)->newest.run[1], &run, &error),
        T4_OK);
    for (size_t i = 0; i < run.n; i++)
        kept += file_set_has(&before, run.sst[i].info.sha256, run.sst[i].term,
                             run.sst[i].index);
    assert_true(kept + 3 >= run.n && kept > 2);
    run_index_free(&run);
    assert_store_is_whole(&l);
    file_set_free(&before);
    lead_free(&l);
    log_model_free(&model);
}

static void
test_when_to_fold(void **unused)
{
    struct checkpoint_run r[20] = {{.bytes = 10, .index = 30},
                                   {.bytes = 19, .index = 20},
                                   {.bytes = 100, .index = 10, .is_base = true}};

    (void)unused;
    assert_false(fold_is_due(&r[2], 1, 16));
    assert_false(fold_is_due(r, 3, 16)); /* 10 + 19, and 10 more to come */
    r[0].bytes = 16;
    assert_true(fold_is_due(r, 3, 16));
    assert_false(fold_is_due(&r[1], 2, 16));
    assert_true(fold_is_due(&r[1], 2, 2));
    r[0].bytes = 6;
    r[1].bytes = 10;
    assert_false(fold_is_due(r, 3, 16));
    /* the newest checkpoint made two runs, so expect as much again */
    r[1].index = r[0].index;
    r[1].bytes = 19;
    assert_true(fold_is_due(r, 3, 16));
}

/* Returns how often folds write a byte, if `live` runs' worth of keys is updated at random. */
static double
rewrites(uint64_t live)
{
    const uint64_t part = 10 << 20, parts = 6 * live;
    struct run_list list = {{{.bytes = live * part, .term = 1, .is_base = true}}, 1};
    uint64_t written = 0;

    for (uint64_t i = 1; i <= parts; i++) {
        struct checkpoint_run made = {.bytes = part, .term = 1, .index = i};
        uint32_t span;

        run_list_replace(&list, 0, 0, &made);
        assert_true(list.n <= 2 * FOLD_RUNS);
        assert_true(runs_size(list.run, list.n) <= 2 * live * part);
        span =
            fold_due_span(list.run, list.n,
                          &(struct fold_rules){.runs = FOLD_RUNS, .available = list.n});
        if (span == 0)
            continue;
        made.is_base = span == list.n;
        made.bytes = made.is_base ? live * part : runs_size(list.run, span);
        written += made.bytes;
        run_list_replace(&list, 0, span, &made);
    }
    return (double)written / (double)(parts * part);
}

static void
test_folds_of_large_databases(void **unused)
{
    struct fold_rules rules = {.runs = FOLD_RUNS, .available = FOLD_RUNS};
    struct checkpoint_run r[FOLD_RUNS];

    (void)unused;
    assert_true(rewrites(32) <= 2);   /* 1 GB */
    assert_true(rewrites(320) <= 2);  /* 10 GB */
    assert_true(rewrites(3200) <= 3); /* 100 GB */
    /* The base may be all garbage under a few tombstones, so it does not stay for ever. */
    for (uint32_t i = 0; i < FOLD_RUNS; i++)
        r[i] = (struct checkpoint_run){.bytes = 1000, .term = 1};
    r[FOLD_RUNS - 1].bytes = 1u << 30;
    assert_int_equal(fold_due_span(r, FOLD_RUNS, &rules), 0);
    rules.base_age_ms = 4 * 3600 * 1000;
    assert_int_equal(fold_due_span(r, FOLD_RUNS, &rules), FOLD_RUNS);
}

/* Checkpoints, a second fold, removal and `t4 gc` all happen before the first fold ends. */
static void
test_a_long_fold(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct error error = {0};
    struct gc_result result;
    struct fold *slow;
    struct lead l;

    (void)unused;
    lead_init(&l, "long", NULL, &model, 5);
    lead_must_take(&l);
    assert_int_equal(objectlog_raise_format(l.chain, DATA_FORMAT_LONG_FOLDS, &error),
                     T4_OK);
    for (int i = 0; i < 3; i++)
        lead_add_checkpoint(&l, &c);
    lead_do(&l, WORK_FOLD);
    slow = l.checkpointer->folds;
    slow->has_ended = false;
    for (int i = 0; i < 4; i++)
        lead_add_checkpoint(&l, &c);
    lead_do(&l, WORK_COLLECT);
    assert_int_equal(folding_step(l.checkpointer, &error), T4_OK);
    lead_add_checkpoint(&l, &c);
    assert_int_equal(lead_manifest(&l)->newest.n_runs, 3 + 1 + 1);
    lead_do(&l, WORK_COLLECT);
    assert_int_equal(checkpoint_gc(&(struct gc_options){.env = env_posix(),
                                                        .store = l.store,
                                                        .timeout_ns = 20 * SECOND},
                                   &result, &error),
                     T4_OK);
    slow->has_ended = true;
    lead_add_checkpoint(&l, &c);
    assert_int_equal(lead_manifest(&l)->newest.n_runs, 1 + 1 + 2);
    assert_null(l.checkpointer->folds);
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

/*
 * Deletes and compacts everything, which needs a revision that changes no key (like a
 * reset). A checkpoint without runs is still valid.
 */
static void
test_nothing_is_left(void **unused)
{
    struct log_model model = {.keys = 1, .value_bytes = 1};
    struct mutation gone = {
        .space = SPACE_KEYS, .flags = MUTATION_TOMBSTONE, .key = slice_str("a")};
    struct mutation none = {
        .space = SPACE_SYSTEM, .key = slice_str("x"), .flags = MUTATION_TOMBSTONE};
    struct entry e = {.kind = ENTRY_NORMAL, .revision = 3};
    struct entry compact = {
        .kind = ENTRY_COMPACTION, .revision = 4, .compact_revision = 4};
    struct lead l;

    (void)unused;
    lead_init(&l, "nothing", NULL, &model, 5);
    lead_must_take(&l);
    log_model_put(&model, "a", "b");
    lead_must_upload(&l, model.n);
    lead_do(&l, WORK_CHECKPOINT);
    log_model_add(&model, &e, &gone, 1);
    log_model_add(&model, &compact, &none, 1);
    lead_must_upload(&l, model.n);
    lead_do(&l, WORK_CHECKPOINT | WORK_FOLD);
    assert_int_equal(lead_manifest(&l)->newest.n_runs, 2);
    assert_true(l.checkpointer->folds != NULL && l.checkpointer->folds->after.n == 0);
    log_model_add(&model, &(struct entry){.kind = ENTRY_NORMAL, .revision = 4}, &none, 1);
    lead_must_upload(&l, model.n);
    lead_do(&l, WORK_CHECKPOINT);
    assert_int_equal(lead_manifest(&l)->newest.n_runs, 1); /* the tombstone of "x" */
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

/* --- archives ----------------------------------------------------------------------- */

struct moving {
    struct lead *l;
    const struct log_model *m;
    uint64_t next, at;
};

/* At entry `at`, archives the raw segments and deletes them under the reader. */
static t4_status
move_floor(void *arg, uint64_t index, struct t4_slice entry,
           const struct segment *segment, struct error *error)
{
    struct moving *v = arg;

    (void)segment;
    (void)error;
    assert_int_equal(index, v->next++);
    assert_true(slice_equal(entry, buffer_slice(&v->m->entry[index - 1])));
    if (index == v->at) {
        lead_do(v->l, WORK_ARCHIVE);
        lead_do(v->l, WORK_COLLECT);
    }
    return T4_OK;
}

static void
test_the_floor_moves_under_a_reader(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct objectlog *reader;
    enum objectlog_found found;
    struct error error = {0};
    struct lead l;

    (void)unused;
    lead_init(&l, "moving", NULL, &model, 5);
    lead_must_take(&l);
    for (uint64_t round = 0; round < 6; round++) {
        struct moving v = {.l = &l, .m = &model, .next = 1};
        struct objectlog_tail tail;

        for (int i = 0; i < 10; i++) {
            while (model.n < l.uploaded + 2)
                log_model_entry(&model, &c);
            lead_must_upload(&l, model.n);
        }
        v.at = l.uploaded - 20 + 4 * round + 1; /* first, middle and last raw segment */
        if (v.at >= l.uploaded)
            v.at = l.uploaded - 1;
        assert_int_equal(objectlog_open(&l.options, &reader, &found, &error), T4_OK);
        if (objectlog_read(reader, move_floor, &v, &tail, &error) != T4_OK)
            fail_msg("%s", error.message);
        assert_int_equal(tail.last_index, l.uploaded);
        assert_int_equal(v.next, l.uploaded + 1);
        objectlog_close(reader);
        assert_true(count_objects(l.store, "wal/") < 3); /* the fence, perhaps the last */
    }
    assert_true(count_objects(l.store, "log/") == 6);
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

static void
test_flipped_bits_are_noticed(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    char key[ARCHIVE_KEY_BYTES];
    struct error error = {0};
    struct lead l;

    (void)unused;
    lead_init(&l, "flips", NULL, &model, 5);
    lead_must_take(&l);
    for (int i = 0; i < 20; i++)
        log_model_entry(&model, &c);
    upload_all(&l, 2);
    lead_do(&l, WORK_ARCHIVE);
    lead_do(&l, WORK_COLLECT);
    archive_key(key, 0, 10); /* slot 0 is the fence */
    for (int i = 0; i < 200; i++) {
        size_t at = (size_t)chance_below(&c, 1u << 30);
        struct objectlog_tail tail;
        enum objectlog_found found;
        struct objectlog *log;
        uint64_t last = 0;

        store_flip(l.store, key, at);
        assert_int_equal(objectlog_open(&l.options, &log, &found, &error), T4_OK);
        /* UNSUPPORTED means that the damage looks like a newer format. */
        switch (objectlog_read(log, note_last_entry, &last, &tail, &error)) {
        case T4_E_CORRUPT: break;
        case T4_E_UNSUPPORTED: break;
        default: fail_msg("a flipped bit at %zu is not noticed", at);
        }
        assert_non_null(strstr(error.message, key));
        objectlog_close(log);
        store_flip(l.store, key, at);
    }
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

/*
 * Another leader has stored different bytes under the archive's name, so we must create a
 * different archive.
 */
static void
test_a_name_that_is_taken(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct t4_object_info info = {.size = sizeof info};
    struct error error = {0};
    char key[ARCHIVE_KEY_BYTES];
    struct t4_put put = {
        .size = sizeof put, .condition = T4_PUT_ANY, .body = slice_str("other")};
    struct lead l;

    (void)unused;
    lead_init(&l, "taken", NULL, &model, 5);
    lead_must_take(&l);
    for (int i = 0; i < 20; i++)
        log_model_entry(&model, &c);
    upload_all(&l, 2);
    archive_key(key, 0, 10);
    put.key = slice_str(key);
    assert_int_equal(object_put(l.store, &put, 0, &info, &error), T4_OK);
    lead_do(&l, WORK_ARCHIVE);
    assert_int_equal(lead_manifest(&l)->floor.next_slot, 10);
    lead_free(&l);
    log_model_free(&model);
}

/* The leader knows the hashes of its own segments, but must not lend them to other objects. */
static void
test_a_replaced_segment_is_not_archived(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct t4_object_info info = {.size = sizeof info};
    struct buffer own = {0}, other = {0};
    struct error error = {0};
    char key[SLOT_KEY_BYTES];
    struct segment s;
    struct lead l;

    (void)unused;
    lead_init(&l, "replaced", NULL, &model, 5);
    lead_must_take(&l);
    for (int i = 0; i < 20; i++)
        log_model_entry(&model, &c);
    upload_all(&l, 2);
    lead_do(&l, WORK_OPEN); /* now, because opening reads the log too */
    slot_key(key, 4);
    assert_int_equal(object_get(l.store, slice_str(key), 0, T4_TO_THE_END, 1 << 20, 0,
                                &own, &info, &error),
                     T4_OK);
    assert_int_equal(segment_decode(buffer_slice(&own), &s), T4_OK);
    s.writer++;
    segment_encode(&other, &s);
    store_put(l.store, key, buffer_slice(&other));
    assert_int_equal(lead_work(&l, WORK_ARCHIVE, &error), T4_E_CORRUPT);
    store_put(l.store, key, buffer_slice(&own));
    store_flip(l.store, key, own.len - 5);
    assert_int_equal(lead_work(&l, WORK_ARCHIVE, &error), T4_E_CORRUPT);
    store_put(l.store, key, buffer_slice(&own));
    lead_do(&l, WORK_ARCHIVE);
    assert_store_is_whole(&l);
    buffer_free(&other);
    buffer_free(&own);
    lead_free(&l);
    log_model_free(&model);
}

/* --- the list ----------------------------------------------------------------------- */

static void
test_the_list(void **unused)
{
    struct manifest_object m = {.term = 1};
    struct checkpoint_object o = {.term = 1};
    uint8_t hash[SHA256_BYTES] = {0};

    (void)unused;
    for (uint64_t i = 1; i <= 400; i++) {
        o.index = i;
        o.time_ms = i * 1000;
        list_add(&m, &o, hash);
        assert_true(m.n_checkpoints <= MANIFEST_CHECKPOINTS_MAX);
        assert_int_equal(m.checkpoint[0].index, i);
        assert_int_equal(m.newest.index, i);
        if (i > 1)
            assert_int_equal(m.checkpoint[1].index, i - 1);
        assert_int_equal(m.checkpoint[m.n_checkpoints - 1].index, 1);
        for (uint32_t k = 1; k < m.n_checkpoints; k++)
            assert_true(m.checkpoint[k].index < m.checkpoint[k - 1].index);
    }
    /* The list is thinned evenly: no gap is much longer than the others. */
    for (uint32_t k = 3; k < m.n_checkpoints; k++)
        assert_true(m.checkpoint[k - 1].time_ms - m.checkpoint[k].time_ms <= 9000);
}

static void
test_what_comes_off_the_list(void **unused)
{
    struct manifest_object m = {.term = 1};
    struct checkpoint_object o = {.term = 1};
    uint8_t hash[SHA256_BYTES] = {0};

    (void)unused;
    for (uint64_t i = 1; i <= 20; i++) {
        o.index = i;
        o.time_ms = i * 1000;
        list_add(&m, &o, hash);
    }
    assert_false(
        list_retire(&m, 20000, 19000)); /* the oldest is the base of the window */
    assert_true(list_oldest_serves(&m, 20000, 19000));
    assert_false(list_oldest_serves(&m, 20000, 19001));
    assert_true(list_retire(&m, 20500, 18500));
    assert_int_equal(m.checkpoint[m.n_checkpoints - 1].index, 2);
    /* After a clock jump, retire a quarter of the window at a time. */
    assert_true(list_retire(&m, UINT64_MAX / 2, 8000));
    assert_int_equal(m.checkpoint[m.n_checkpoints - 1].index, 4);
    assert_true(list_retire(&m, UINT64_MAX / 2, 8000));
    assert_int_equal(m.checkpoint[m.n_checkpoints - 1].index, 6);
    assert_true(list_retire(&m, 20000, 0)); /* no window: keep two */
    assert_int_equal(m.n_checkpoints, 2);
    assert_false(list_retire(&m, UINT64_MAX, 0));
}

/* The list still advances after a pause in writing that exceeds a round's bound. */
static void
test_a_pause_in_writing(void **unused)
{
    struct manifest_object m = {.term = 1};
    struct checkpoint_object o = {.term = 1};
    uint8_t hash[SHA256_BYTES] = {0};
    uint64_t retention = 20000;

    (void)unused;
    for (uint64_t i = 1; i <= 100; i++) {
        o.index = i;
        o.time_ms = i * 1000 + (i > 4 ? 10 * retention : 0) + (i > 20 ? retention : 0);
        list_add(&m, &o, hash);
        list_retire(&m, o.time_ms, retention);
    }
    /* The window needs the checkpoints it spans, plus one that covers its start. */
    assert_int_equal(m.checkpoint[m.n_checkpoints - 1].time_ms, o.time_ms - retention);
}

/* The builder trusts the mark's compacted revision, but checks it before it publishes. */
static void
test_a_wrong_mark_publishes_nothing(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct error error = {0};
    struct lead l;

    (void)unused;
    lead_init(&l, "mark", NULL, &model, 5);
    lead_must_take(&l);
    lead_add_history(&l, &c, 2);
    log_model_put(&model, "k", "v");
    lead_must_upload(&l, model.n);
    l.checkpointer->mark.compacted = model.revision[model.n - 1];
    assert_int_equal(lead_work(&l, WORK_CHECKPOINT, &error), T4_E_INVALID);
    assert_store_is_whole(&l);
    lead_do(&l, WORK_CHECKPOINT);
    assert_int_equal(objectlog_manifest(l.checkpointer->log)->newest.index, model.n);
    assert_store_is_whole(&l);
    lead_free(&l);
    log_model_free(&model);
}

/* --- the thread --------------------------------------------------------------------- */

struct told {
    struct mutex lock;
    struct condition changed;
    uint64_t covered;
    bool deposed;
};

static void
on_covered(void *arg, uint64_t index)
{
    struct told *t = arg;

    mutex_lock(&t->lock);
    t->covered = index;
    condition_broadcast(&t->changed);
    mutex_unlock(&t->lock);
}

static void
on_deposed(void *arg, const struct error *why)
{
    struct told *t = arg;

    (void)why;
    mutex_lock(&t->lock);
    t->deposed = true;
    condition_broadcast(&t->changed);
    mutex_unlock(&t->lock);
}

static void
test_the_thread(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct told told = {.covered = 0};
    struct checkpoint_mark mark;
    struct buffer raw = {0};
    struct error error = {0};
    struct checkpoint_view view;
    struct lead l, other;

    (void)unused;
    mutex_init(&told.lock);
    condition_init(&told.changed);
    lead_init(&l, "thread", NULL, &model, 5);
    lead_init(&other, "thread", NULL, &model, 6);
    /* remove nothing while the test inspects the store */
    l.check.set.retention_ns = 1000000 * SECOND;
    l.check.arg = &told;
    l.check.covered = on_covered;
    l.check.deposed = on_deposed;
    lead_must_take(&l);
    mark = l.checkpointer->mark;
    checkpointer_start(l.checkpointer, &mark);
    for (int i = 0; i < 5; i++) {
        for (int k = 0; k < 50; k++)
            log_model_entry(&model, &c);
        upload_all(&l, 1); /* 250 slots, enough for archives */
        mutex_lock(&told.lock);
        while (told.covered < l.uploaded)
            condition_wait(&told.changed, &told.lock);
        mutex_unlock(&told.lock);
    }
    checkpointer_look(l.checkpointer, &view);
    assert_int_equal(view.index, l.uploaded);
    assert_false(view.failing);
    assert_store_is_whole(&l);
    /* Another server leads now, so the next manifest is refused. */
    log_model_put(&model, "k", "v");
    segment_entry_append(&raw, buffer_slice(&model.entry[model.n - 1]));
    assert_int_equal(
        objectlog_append(l.chain, model.n, model.n, model.n, buffer_slice(&raw), &error),
        T4_OK);
    l.uploaded = model.n;
    mark = (struct checkpoint_mark){.index = model.n, .bytes = raw.len};
    objectlog_place(l.chain, &mark.place);
    lead_must_take(&other);
    checkpointer_mark(l.checkpointer, &mark);
    mutex_lock(&told.lock);
    while (!told.deposed)
        condition_wait(&told.changed, &told.lock);
    mutex_unlock(&told.lock);
    assert_true(told.covered < l.uploaded);
    assert_store_is_whole(&l);
    buffer_free(&raw);
    lead_free(&l);
    lead_free(&other);
    condition_destroy(&told.changed);
    mutex_destroy(&told.lock);
    log_model_free(&model);
}

struct first_checkpoint {
    struct told told;
    struct checkpointer *checkpointer;
    uint64_t raw_slots;
};

static void
on_first_checkpoint(void *arg, uint64_t index)
{
    struct first_checkpoint *first = arg;
    struct checkpoint_view view;

    checkpointer_look(first->checkpointer, &view);
    first->raw_slots = view.raw_slots;
    on_covered(&first->told, index);
}

static void
test_an_awaited_checkpoint_overtakes_archives(void **unused)
{
    struct log_model model = {.keys = 20, .value_bytes = 20};
    struct chance c = {test_seed()};
    struct first_checkpoint first = {.raw_slots = 0};
    struct checkpoint_mark mark;
    struct lead l;

    (void)unused;
    mutex_init(&first.told.lock);
    condition_init(&first.told.changed);
    lead_init(&l, "awaited", NULL, &model, 5);
    l.check.arg = &first;
    l.check.covered = on_first_checkpoint;
    lead_must_take(&l);
    first.checkpointer = l.checkpointer;
    for (int i = 0; i < 600; i++) /* one archive cannot take so many slots */
        log_model_entry(&model, &c);
    upload_all(&l, 1);
    mark = l.checkpointer->mark;
    checkpointer_hurry(l.checkpointer, 0, 0);
    checkpointer_start(l.checkpointer, &mark);
    mutex_lock(&first.told.lock);
    while (first.told.covered < l.uploaded)
        condition_wait(&first.told.changed, &first.told.lock);
    mutex_unlock(&first.told.lock);
    assert_true(first.raw_slots >= 64); /* another archive was due */
    lead_free(&l);
    condition_destroy(&first.told.changed);
    mutex_destroy(&first.told.lock);
    log_model_free(&model);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_when_to_fold),
        cmocka_unit_test(test_folds_of_large_databases),
        cmocka_unit_test(test_a_long_fold),
        cmocka_unit_test(test_the_list),
        cmocka_unit_test(test_what_comes_off_the_list),
        cmocka_unit_test(test_a_pause_in_writing),
        cmocka_unit_test(test_walk),
        cmocka_unit_test_teardown(test_walk_with_few_keys, real_sizes),
        cmocka_unit_test(test_walk_with_faults),
        cmocka_unit_test(test_same_interval_same_objects),
        cmocka_unit_test_teardown(test_a_fold_keeps_files, real_sizes),
        cmocka_unit_test(test_nothing_is_left),
        cmocka_unit_test(test_the_floor_moves_under_a_reader),
        cmocka_unit_test(test_flipped_bits_are_noticed),
        cmocka_unit_test(test_a_name_that_is_taken),
        cmocka_unit_test(test_a_replaced_segment_is_not_archived),
        cmocka_unit_test(test_a_wrong_mark_publishes_nothing),
        cmocka_unit_test(test_the_thread),
        cmocka_unit_test(test_an_awaited_checkpoint_overtakes_archives),
    };
    int failed = cmocka_run_group_tests_name("checkpoint", tests, NULL, NULL);

    scratch_remove(lead_folder());
    return failed;
}

/*
 * reclaim_test.c - what a node gives back when its disk is low or full, and when.
 *
 * The test stops the keeper's thread and takes its turns.  It also says how much space is free,
 * and how large the engine is.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <sys/stat.h>

#include "node/node_int.h"
#include "node_bed.h"
#include "plugin/object/object.h"

#define SEGMENT (UINT64_C(1024) * KIB)
#define RESERVE (UINT64_C(256) * KIB)
#define PLENTY (1000 * SEGMENT)
/* alarm() ends a wait that is in vain. */
#define AWAIT(condition)                                                                 \
    while (!(condition))                                                                 \
    usleep(200)

static struct place place;
static _Atomic uint64_t free_bytes, in_use_bytes, file_bytes;
static _Atomic unsigned defragmentations;

static t4_status
told_free_space(void *state, const char *path, uint64_t *bytes, struct error *error)
{
    (void)state, (void)path, (void)error;
    *bytes = free_bytes;
    return T4_OK;
}

/* A small volume would shrink the sizes. */
static t4_status
told_stat(void *state, const char *path, struct env_stat *st, struct error *error)
{
    t4_status status = env_posix()->stat(state, path, st, error);

    st->volume_bytes = 100 * PLENTY;
    return status;
}

static t4_status
told_stats(struct t4_engine *e, struct t4_engine_stats *stats)
{
    (void)e;
    stats->in_use_bytes = in_use_bytes;
    stats->file_bytes = file_bytes;
    return T4_OK;
}

static t4_status
counted_defragment(struct t4_engine *e, struct t4_call *call, int32_t *more)
{
    (void)e, (void)call;
    defragmentations++;
    *more = 0;
    return T4_OK;
}

enum store_kind { NO_STORE, BUILT_IN, REMOTE };

static void
begin(enum store_kind kind)
{
    struct object_options o = {.env = env_posix(), .plugin_dir = build_folder("plugins")};
    char url[PATH_MAX + 32];

    place_init(&place, "lmdb");
    free_bytes = PLENTY;
    in_use_bytes = file_bytes = defragmentations = 0;
    test_env.free_space = told_free_space;
    test_env.stat = told_stat;
    place.ops.stats = told_stats;
    place.ops.defragment = counted_defragment;
    place.options.database.memtable_bytes = 4 * SEGMENT;
    place.options.wal.reserve_bytes = RESERVE;
    place.options.lead.upload_age_ns = place.options.checkpoint.interval_ns = HOUR;
    place.options.store_is_built_in = kind == BUILT_IN;
    place.options.store_grace_ns = MINUTE;
    mkdir(place.bed.dir, 0700);
    snprintf(url, sizeof url, "file://%s/store", place.bed.dir);
    if (kind != NO_STORE)
        assert_int_equal(object_open(url, &o, &place.options.store, &(struct error){0}),
                         T4_OK);
    place_open(&place);
    AWAIT(node_leads(place.node) && !wal_wants_segment(place.node->core.wal));
    keeper_stop(&place.node->keeper);
}

static void
end(void)
{
    place_close(&place);
    if (place.options.store != NULL)
        object_close(place.options.store);
    place_destroy(&place);
}

/* One turn of the keeper.  Returns once what it has asked of the engine is done. */
static void
look(uint64_t bytes, bool is_full, uint64_t now_ns)
{
    struct node *n = place.node;

    free_bytes = bytes;
    n->limits.wal_full = is_full;
    limits_settle_space(&n->limits);
    reclaim_space(&n->keeper, now_ns);
    AWAIT(!own_request_is_under_way(&n->keeper.freeze) &&
          !own_request_is_under_way(&n->keeper.defragment) &&
          (mvcc_frozen_count(n->core.mvcc) == 0 || n->limits.engine_full));
    assert_int_equal(*n->keeper.checkpoint_users,
                     0); /* or a cluster could never free it */
}

static void
write_keys(unsigned n, size_t bytes)
{
    while (n-- > 0)
        assert_int_equal(put(&place, n, bytes, 0), ETCD_OK);
}

static bool
is_flushed(void)
{
    return mvcc_flushed_index(place.node->core.mvcc) >=
           wal_last_index(place.node->core.wal);
}

static struct leadership_view
uploads(void)
{
    struct leadership_view view;

    leadership_look(place.node->core.leadership, &view);
    return view;
}

static void
test_flushes_come_early(void **unused)
{
    (void)unused;
    begin(NO_STORE);
    write_keys(3, SEGMENT / 2);
    look(4 * RESERVE, false, 0);
    assert_false(is_flushed());
    look(4 * RESERVE - 1, false, 0); /* a low disk: more than a segment's worth */
    assert_true(is_flushed());
    write_keys(1, 10);
    look(RESERVE, false, 0);
    assert_false(is_flushed());
    place.node->publication.covered = wal_last_index(place.node->core.wal);
    look(RESERVE, false, 0); /* or what a checkpoint has */
    assert_true(is_flushed());
    write_keys(1, 10);
    look(PLENTY, true, 0); /* a full one: everything */
    assert_true(is_flushed());
    end();
}

static void
test_when_the_engine_shrinks(void **unused)
{
    static const struct {
        uint64_t in_use, free; /* segments; the file has 12 */
        bool is_full;
        unsigned second;
        bool shrinks;
    } turns[] = {
        {8, 9, false, 100, false}, {9, 9, true, 100, false}, /* too little to gain */
        {8, 3, true, 100, false},                            /* no room for the copy */
        {8, 4, true, 100, true},   {8, 9, true, 109, false}, /* the last did not help */
        {8, 9, true, 110, true},   {8, 9, false, 110, false}, {8, 9, true, 110, true},
    };

    (void)unused;
    begin(NO_STORE);
    file_bytes = 12 * SEGMENT;
    for (size_t i = 0; i < sizeof turns / sizeof *turns; i++) {
        defragmentations = 0;
        in_use_bytes = turns[i].in_use * SEGMENT;
        look(turns[i].free * SEGMENT, turns[i].is_full, turns[i].second * SECOND);
        assert_int_equal(defragmentations, turns[i].shrinks);
    }
    end();
}

static void
test_a_stuck_flush_keeps_the_room_of_the_reserve(void **unused)
{
    struct wal *wal;

    (void)unused;
    begin(NO_STORE);
    wal = place.node->core.wal;
    write_keys(1, 10);
    gate_set(GATE_FULL);
    look(PLENTY, true, 0);
    AWAIT(wal_nospace(wal));
    look(PLENTY, false, 0);
    (void)wal_prepare(wal, &(struct error){0});
    assert_false(wal_nospace(wal));
    look(RESERVE, false, 0);
    assert_true(wal_nospace(wal));
    gate_set(GATE_OPEN);
    end();
}

/* The log can only go after an upload and a checkpoint. */
static void
test_the_store_gets_room_and_hurries(void **unused)
{
    (void)unused;
    for (enum store_kind kind = BUILT_IN; kind <= REMOTE; kind++) {
        struct checkpoint_view view = {0};
        struct node *n;
        uint64_t needs;

        begin(kind);
        n = place.node;
        in_use_bytes = 10 * SEGMENT;
        write_keys(3, SEGMENT / 2);
        AWAIT(uploads().waiting_bytes > 3 * SEGMENT / 2);
        needs = 2 * uploads().waiting_bytes;
        look(PLENTY, false, 0);
        assert_in_range(n->limits.store_needs, kind == BUILT_IN ? 3 * SEGMENT : 0,
                        kind == BUILT_IN ? needs : 0);
        leadership_hurry(n->core.leadership, wal_last_index(n->core.wal));
        for (; view.pending_bytes < SEGMENT; usleep(200))
            if (*n->keeper.checkpoints != NULL)
                checkpointer_look(*n->keeper.checkpoints, &view);
        checkpointer_settle(*n->keeper.checkpoints, MINUTE);
        look(PLENTY, false, 0);
        assert_int_equal(n->limits.store_needs >= SEGMENT, kind == BUILT_IN);
        look(RESERVE, false, 0);
        assert_int_equal(wal_nospace(n->core.wal), kind == BUILT_IN);
        if (kind == REMOTE) {
            AWAIT(n->publication.covered > 0);
            write_keys(1, 10);
            look(RESERVE, true, 0);
            AWAIT(uploads().object_index >= wal_last_index(n->core.wal));
        }
        end();
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_flushes_come_early),
        cmocka_unit_test(test_when_the_engine_shrinks),
        cmocka_unit_test(test_a_stuck_flush_keeps_the_room_of_the_reserve),
        cmocka_unit_test(test_the_store_gets_room_and_hurries),
    };

    node_bed_init();
    return cmocka_run_group_tests_name("reclaim", tests, NULL, NULL);
}

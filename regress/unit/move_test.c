/*
 * move_test.c - a move without servers, when something happens before any one of its requests.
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
#include "base/log.h"
#include "engine_bed.h"
#include "format/servers.h"
#include "holdings.h"
#include "plugin/object/redirect.h"
#include "sites/move/move.h"
#include "sites/move/shipment.h"
#include "verify_bed.h"

enum event {
    FULL_DISK,
    DENIAL,
    OTHER_RUN,
    ABORT,
    OTHER_LOCK,
    OTHER_CLAIM,
    GROWTH,
    STRANGER,
    OLD_DECISION, /* by release 0.6.0 */
    OLD_ABORT,    /* the same, and then a server starts */
    ATTACHMENT
};

static struct stock *source, target; /* their requests take no detour */
static struct move_options plain, watched;
static struct move_result result;
static struct error error;
static struct buffer all_keys;

static struct mutex one_request;
static enum event event;
static int countdown;      /* of requests before the event */
static const char *moment; /* not NULL: it comes before the put of this key instead */
static bool has_happened;  /* some events find that their moment has passed */
static bool was_claim;     /* the request that came next */

static t4_status
act(struct move_options o, enum move_action action, struct move_result *r,
    struct error *e)
{
    o.action = action;
    return move_store(&o, r, e);
}

/* --- the stores --------------------------------------------------------------------- */

static bool
has(struct stock *s, const char *key)
{
    return object_head(s->store, slice_str(key), 0, &(struct t4_object_info){0}, NULL) ==
           T4_OK;
}

static struct lock_object
lock_in(struct stock *s)
{
    struct buffer text = {0};
    struct lock_object lock;

    stock_get(s, LOCK_KEY, &text);
    assert_int_equal(lock_decode(buffer_slice(&text), &lock), T4_OK);
    buffer_free(&text);
    return lock;
}

static bool
create(struct stock *s, const char *key, uint32_t condition, struct buffer *body)
{
    struct t4_put put = {sizeof put, condition, slice_str(key),
                         .body = buffer_slice(body)};
    t4_status status = object_put(s->store, &put, 0, NULL, NULL);

    buffer_free(body);
    return status == T4_OK;
}

/* Removes a range of keys, and returns how many there were. */
static size_t
prune(struct stock *s, const char *from, const char *end)
{
    struct buffer keys = {0};
    size_t n = 0;

    stock_keys(s, &keys);
    for (size_t i = 0; i < keys.len; i += strlen((char *)keys.data + i) + 1) {
        const char *key = (char *)keys.data + i;

        if (strcmp(key, from) >= 0 && strcmp(key, end) < 0 && ++n > 0)
            stock_remove(s, key);
    }
    buffer_free(&keys);
    return n;
}

static void
start_over(const struct lock_object *lock)
{
    struct buffer text = {0};

    prune(&target, "", "~");
    prune(source, TRANSIT_KEY, TRANSIT_KEY "~");
    lock_encode(&text, lock);
    assert_true(create(source, LOCK_KEY, T4_PUT_ANY, &text));
}

static void
assert_moved(void)
{
    struct buffer keys = {0};

    stock_keys(&target, &keys);
    assert_true(slice_equal(buffer_slice(&keys), buffer_slice(&all_keys)));
    assert_true(lock_in(source).move == MOVE_DONE && lock_in(&target).move == MOVE_NONE);
    buffer_free(&keys);
}

/* --- the detour --------------------------------------------------------------------- */

static bool
happen(void)
{
    struct lock_object other = source->leader;
    struct buffer b = {0};

    other.cluster_id++;
    switch (event) {
    case OTHER_RUN:
        return move_store(&plain, &(struct move_result){0}, &(struct error){0}) == T4_OK;
    case ABORT:
        return act(plain, MOVE_ABORT, &(struct move_result){0}, &(struct error){0}) ==
               T4_OK;
    case OTHER_LOCK:
        lock_encode(&b, &other);
        return create(&target, LOCK_KEY, T4_PUT_IF_ABSENT, &b);
    case OTHER_CLAIM:
        moving_encode(&b,
                      &(struct moving_object){other.cluster_id, 1, .source = "other"});
        return create(&target, MOVING_KEY, T4_PUT_IF_ABSENT, &b);
    case GROWTH:
        buffer_append(&b, "more", 4);
        stock_remove(&target, ADOPTED_KEY);
        return create(&target, SERVERS_KEY, T4_PUT_ANY, &b);
    case STRANGER:
        buffer_append(&b, "mine", 4);
        return create(&target, "notes", T4_PUT_ANY, &b);
    case OLD_DECISION:
        other = lock_in(source);
        other.move = MOVE_DONE;
        lock_encode(&b, &other);
        return create(source, LOCK_KEY, T4_PUT_ANY, &b);
    case OLD_ABORT:
        moment = "";
        other = source->leader;
        other.counter += 3;
        other.released = false;
        lock_encode(&b, &other);
        return create(source, LOCK_KEY, T4_PUT_ANY, &b);
    case ATTACHMENT:
        buffer_printf(&b, "s3://fleet");
        return create(source, FLEET_KEY, T4_PUT_ANY, &b);
    default: return true;
    }
}

/* Takes the mutex.  The probe's requests do not count, because their number varies. */
static t4_status
before(struct t4_slice key, bool is_put)
{
    mutex_lock(&one_request);
    if (moment != NULL ? !is_put || !slice_equal(key, slice_str(moment))
                       : (slice_has_prefix(key, slice_str(PROBE_PREFIX)) &&
                          !slice_equal(key, slice_str(TRANSIT_KEY))) ||
                             countdown-- != 0)
        return T4_OK;
    was_claim = is_put && slice_equal(key, slice_str(MOVING_KEY));
    has_happened = happen();
    return event == DENIAL ? T4_E_DENIED : event == FULL_DISK ? T4_E_NOSPACE : T4_OK;
}

#define PASS_ON(request, key, is_put, ...)                                               \
    struct t4_store *inner;                                                              \
    const struct t4_object_ops *ops =                                                    \
        object_table(((struct stock *)(void *)side)->store, &inner);                     \
    t4_status status = before(key, is_put);                                              \
                                                                                         \
    if (status == T4_OK)                                                                 \
        status = ops->request(inner, call, __VA_ARGS__);                                 \
    mutex_unlock(&one_request);                                                          \
    return status

static t4_status
watched_put(struct t4_store *side, struct t4_call *call, const struct t4_put *put,
            struct t4_object_info *info)
{
    PASS_ON(put, put->key, true, put, info);
}

static t4_status
watched_get(struct t4_store *side, struct t4_call *call, struct t4_slice key,
            uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
            struct t4_object_info *info)
{
    PASS_ON(get, key, false, key, offset, length, sink, arg, info);
}

static t4_status
watched_head(struct t4_store *side, struct t4_call *call, struct t4_slice key,
             struct t4_object_info *info)
{
    PASS_ON(head, key, false, key, info);
}

static t4_status
watched_remove(struct t4_store *side, struct t4_call *call, const struct t4_slice *keys,
               size_t n)
{
    PASS_ON(remove, keys[0], false, keys, n);
}

static t4_status
watched_list(struct t4_store *side, struct t4_call *call, struct t4_slice prefix,
             struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg)
{
    PASS_ON(list, prefix, false, prefix, after, max, fn, arg);
}

static void
watched_close(struct t4_store *side)
{
    (void)side;
}

static struct object_store *
open_store(const char *name, struct stock *detour)
{
    static const struct t4_object_ops ops = {.close = watched_close,
                                             watched_put,
                                             watched_get,
                                             watched_head,
                                             watched_remove,
                                             watched_list};
    struct object_options o = {env_posix(), .plugin_dir = build_folder("plugins")};
    char url[SCRATCH_ROOM + 32];
    struct object_store *s;

    snprintf(url, sizeof url, "file://%s/%s", source->folder, name);
    assert_int_equal(object_open(url, &o, &s, &error), T4_OK);
    if (detour != NULL)
        object_detour(s, &ops, (void *)detour);
    return s;
}

/* The source keeps the log after its newest checkpoint, and gets each kind of small object. */
static int
set_up(void **state)
{
    static const char *const small[] = {SERVERS_KEY, ADDRESSES_KEY, ADOPTED_KEY,
                                        ENDPOINTS_KEY};
    char key[SLOT_KEY_BYTES];

    (void)state;
    log_configure(LOG_LEVEL_ERROR, LOG_FORMAT_TEXT);
    mutex_init(&one_request);
    source = stock_new(NO_LIE);
    slot_key(key, source->manifest.newest.place.next_slot);
    prune(source, "checkpoint/", "checkpoint0");
    prune(source, "log/", "log0");
    prune(source, "n", key);
    for (size_t i = 0; i < sizeof small / sizeof *small; i++)
        stock_put(source, small[i], slice_str("x"));
    stock_keys(source, &all_keys);
    target.store = open_store("target", NULL);
    plain = (struct move_options){env_posix(), source->store, .target = target.store};
    watched = (struct move_options){env_posix(), open_store("store", source),
                                    .target = open_store("target", &target)};
    return 0;
}

static int
tear_down(void **state)
{
    (void)state;
    object_close(watched.source);
    object_close(watched.target);
    object_close(target.store);
    stock_free(source);
    buffer_free(&all_keys);
    mutex_destroy(&one_request);
    return 0;
}

/* --- the cases ---------------------------------------------------------------------- */

static void
move_with_event(int n)
{
    bool is_foreign = event == OTHER_LOCK || event == OTHER_CLAIM;
    const long held = holdings();
    enum move_state mark;
    t4_status status;

    start_over(&source->leader);
    countdown = n;
    has_happened = false;
    status = move_store(&watched, &result, &error);
    mark = lock_in(source).move;
    if (status == T4_OK ? has_happened && event >= ABORT
                        : !has_happened || event == OTHER_RUN)
        fail_msg("event %d before request %d: %s", event, n,
                 status == T4_OK ? "ok" : error.message);
    assert_true(mark == MOVE_DONE || !has(&target, CLUSTER_KEY));
    if (status == T4_OK) {
        assert_moved();
    } else if (act(plain, MOVE_DRY_RUN, &result, &error) == T4_OK && result.was_done) {
        assert_int_not_equal(mark, MOVE_NONE);
        assert_int_equal(act(plain, MOVE_ABORT, &result, &error), T4_E_INVALID);
        assert_int_equal(move_store(&plain, &result, &error), T4_OK);
        assert_moved();
    } else {
        /* The source must stay usable when only the target has a problem. */
        assert_true(mark == MOVE_NONE || (!was_claim && event != OTHER_CLAIM));
        act(plain, MOVE_ABORT, &result, &error);
        assert_int_equal(lock_in(source).move, MOVE_NONE);
        assert_true(event != OTHER_LOCK ||
                    lock_in(&target).cluster_id != source->leader.cluster_id);
        assert_true(event != OTHER_CLAIM || has(&target, MOVING_KEY));
        assert_true(is_foreign || event == ABORT || prune(&target, "", "~") == 0);
    }
    assert_true(holds_at_most(held));
}

static void
it_ends_whole_or_can_be_undone_whatever_happens(void **state)
{
    (void)state;
    moment = NULL;
    for (event = DENIAL; event < GROWTH; event++) {
        bool has_ever_happened = false;

        for (int n = 0; has_happened || !has_ever_happened; n++) {
            assert_true(n < 1000);
            move_with_event(n);
            has_ever_happened |= has_happened;
        }
    }
    event = FULL_DISK;
    moment = MOVING_KEY;
    move_with_event(0);
}

static void
a_built_in_store_must_be_current_and_gets_released(void **state)
{
    struct lock_object held = source->leader, found;
    struct leadership_recollection memory = {.all_in_store = true};
    struct move_options o = plain;

    (void)state;
    held.released = false;
    held.released_index = held.released_revision = 0;
    start_over(&held);
    o.built_in = &memory;
    for (unsigned i = 3; i-- > 0;) {
        memory.lock_counter = held.counter + (i == 1);
        memory.manifest_counter = source->manifest.counter + (i == 2);
        assert_int_equal(move_store(&o, &result, &error), i > 0 ? T4_E_INVALID : T4_OK);
    }
    found = lock_in(&target);
    assert_true(found.released && found.released_index == source->leader.released_index &&
                found.released_revision == source->leader.released_revision);
}

static void
a_decided_move_completes_only_its_own_target(void **state)
{
    const struct lock_object *l = &source->leader;
    struct buffer b = {0};

    (void)state;
    start_over(l);
    assert_int_equal(move_store(&plain, &result, &error), T4_OK);
    for (unsigned i = 0; i < 2; i++) {
        cluster_encode(
            &b, &(struct cluster_object){l->cluster_id + i, l->lineage + !i, WINDOW_MAX});
        create(&target, CLUSTER_KEY, T4_PUT_ANY, &b);
        assert_int_equal(move_store(&plain, &result, &error), T4_E_INVALID);
        stock_remove(&target, CLUSTER_KEY);
        assert_int_equal(move_store(&plain, &result, &error), T4_E_CORRUPT);
        moving_encode(&b, &(struct moving_object){l->cluster_id + i, l->lineage + !i,
                                                  .source = "other"});
        create(&target, MOVING_KEY, T4_PUT_ANY, &b);
        assert_int_equal(move_store(&plain, &result, &error), T4_E_CORRUPT);
    }
}

static void
branches_and_attached_databases_stay(void **state)
{
    struct move_options o = plain;

    (void)state;
    start_over(&source->leader);
    for (struct object_store **side = &o.source; side != NULL;
         side = side == &o.source ? &o.target : NULL) {
        *side = object_view(*side, (struct branch_folder){0, 5});
        assert_int_equal(act(o, MOVE_DRY_RUN, &result, &error), T4_E_INVALID);
        assert_non_null(strstr(error.message, "its parent"));
        object_close(*side);
        o = plain;
    }
    stock_put(source, FLEET_KEY, slice_str("s3://fleet"));
    assert_int_equal(act(o, MOVE_DRY_RUN, &result, &error), T4_E_INVALID);
    stock_put(source, FLEET_KEY, slice_str("")); /* as after a detach */
    assert_int_equal(act(o, MOVE_DRY_RUN, &result, &error), T4_OK);
    event = ATTACHMENT;
    moment = LOCK_KEY;
    assert_int_equal(move_store(&watched, &result, &error), T4_E_INVALID);
    assert_int_equal(lock_in(source).move, MOVE_NONE);
    stock_remove(source, FLEET_KEY);
}

static void
a_changed_copy_is_mended(void **state)
{
    struct buffer text = {};

    (void)state;
    start_over(&source->leader);
    event = DENIAL;
    moment = MANIFEST_KEY;
    assert_int_equal(move_store(&watched, &result, &error), T4_E_DENIED);
    event = GROWTH;
    assert_int_equal(move_store(&watched, &result, &error), T4_OK);
    assert_moved();
    stock_get(&target, SERVERS_KEY, &text);
    assert_int_equal(text.len, 1);
    buffer_free(&text);
}

static void
a_strangers_object_stops_it_and_an_abort_removes_only_known_objects(void **state)
{
    char key[SLOT_KEY_BYTES];

    (void)state;
    event = STRANGER;
    moment = MANIFEST_KEY;
    start_over(&source->leader);
    assert_int_equal(move_store(&watched, &result, &error), T4_E_PRECONDITION);
    for (unsigned i = 0; i < 120; i++) { /* more than one request removes */
        slot_key(key, 1000 + i);
        stock_put(&target, key, slice_str(""));
    }
    assert_int_equal(act(plain, MOVE_ABORT, &result, &error), T4_OK);
    assert_true(result.left == 1 && has(&target, "notes") && has(&target, MOVING_KEY));
    assert_int_equal(prune(&target, "", "~"), 2);
}

/* It kept its state in the lock, gave the copy of that a higher counter, and wrote no probe/transit. */
static void
leave_as_release_0_6(enum move_state mark)
{
    struct lock_object l = source->leader;
    struct moving_object claim = {l.cluster_id, l.lineage, {7}, "file:///old"};
    struct buffer b = {};

    start_over(&l);
    for (size_t i = 0; i < all_keys.len; i += strlen((char *)all_keys.data + i) + 1) {
        const char *key = (char *)all_keys.data + i;

        if (strcmp(key, CLUSTER_KEY) != 0 && (mark == MOVE_DONE || key[0] != 'w')) {
            stock_get(source, key, &b);
            create(&target, key, T4_PUT_ANY, &b);
        }
    }
    moving_encode(&b, &claim);
    create(&target, MOVING_KEY, T4_PUT_ANY, &b);
    memcpy(l.put_id, claim.put_id, PUT_ID_BYTES);
    l.counter += 2;
    lock_encode(&b, &l);
    create(&target, LOCK_KEY, T4_PUT_ANY, &b);
    l.counter -= mark == MOVE_BEGUN;
    l.put_id[1] += mark == MOVE_DONE;
    l.move = mark;
    strcpy(l.moved, object_url(target.store));
    lock_encode(&b, &l);
    create(source, LOCK_KEY, T4_PUT_ANY, &b);
}

static void
a_move_of_the_last_release_is_finished_or_aborted(void **state)
{
    (void)state;
    for (enum move_state mark = MOVE_BEGUN; mark <= MOVE_DONE; mark++) {
        leave_as_release_0_6(mark);
        assert_int_equal(move_store(&plain, &result, &error), T4_OK);
        assert_moved();
        assert_true(lock_in(&target).counter >= lock_in(source).counter);
        leave_as_release_0_6(mark);
        assert_int_equal(act(plain, MOVE_ABORT, &result, &error),
                         mark == MOVE_DONE ? T4_E_INVALID : T4_OK);
        assert_int_equal(lock_in(source).move, mark == MOVE_DONE ? mark : MOVE_NONE);
        assert_int_equal(prune(&target, "", "~") > 0, mark == MOVE_DONE);
    }
}

static void
an_abort_spares_a_move_that_the_last_release_decides_meanwhile(void **state)
{
    (void)state;
    leave_as_release_0_6(MOVE_BEGUN);
    event = OLD_DECISION;
    moment = TRANSIT_KEY;
    assert_int_equal(act(watched, MOVE_ABORT, &result, &error), T4_E_INVALID);
    assert_true(has(&target, MANIFEST_KEY));
}

static void
a_retry_does_not_mark_the_lock_of_a_running_server(void **state)
{
    (void)state;
    start_over(&source->leader);
    event = OLD_ABORT;
    moment = MANIFEST_KEY;
    assert_int_equal(move_store(&watched, &result, &error), T4_E_INVALID);
    assert_non_null(strstr(error.message, "is in use"));
    assert_int_equal(lock_in(source).move, MOVE_NONE);
}

/* Members of a cluster that have restored one snapshot may have the same bytes under the same URL. */
static void
a_copy_of_the_source_does_not_share_its_target(void **state)
{
    struct buffer text = {};

    (void)state;
    start_over(&source->leader);
    event = DENIAL;
    moment = MANIFEST_KEY;
    assert_int_equal(move_store(&watched, &result, &error), T4_E_DENIED);
    stock_get(&target, MOVING_KEY, &text);
    start_over(&source->leader);
    create(&target, MOVING_KEY, T4_PUT_ANY, &text);
    assert_int_equal(move_store(&plain, &result, &error), T4_E_PRECONDITION);
    assert_int_equal(lock_in(source).move, MOVE_NONE);
}

static void
a_moved_store_whose_lock_was_replaced_does_not_count_as_copied(void **state)
{
    struct buffer text = {};

    (void)state;
    start_over(&source->leader);
    assert_int_equal(move_store(&plain, &result, &error), T4_OK);
    lock_encode(&text, &source->leader);
    create(source, LOCK_KEY, T4_PUT_ANY, &text);
    assert_int_equal(move_store(&plain, &result, &error), T4_E_INVALID);
    assert_int_equal(lock_in(source).move, MOVE_NONE);
}

/* An unmarked lock may belong to a server that knows nothing of the move. */
static void
an_online_move_copies_locks_without_its_mark_and_notices_open_ones(void **state)
{
    enum { OPEN, DAMAGED, MARKED, RETIRED };

    (void)state;
    for (int kind = OPEN; kind <= RETIRED; kind++) {
        struct shipment s = {.has_servers = true, .is_taken = true, .is_reserved = true};
        struct buffer body = {0}, wanted = {0};
        struct lock_object l = source->leader;

        if (kind == RETIRED) {
            l.move = MOVE_PROMOTED;
            strcpy(l.moved, "x");
        }
        start_over(&l);
        lock_encode(&wanted, &l);
        wanted.len -= kind == DAMAGED;
        buffer_append_slice(&body, buffer_slice(&wanted));
        assert_true(kind != MARKED || transit_mark(&body, MOVE_BEGUN, "file:///new"));
        create(source, LOCK_KEY, T4_PUT_ANY, &body);
        shipment_open(&s, plain.source, plain.target);
        assert_int_equal(shipment_copy(&s, &error), T4_OK);
        stock_get(&target, LOCK_KEY, &body);
        assert_true(slice_equal(buffer_slice(&body), buffer_slice(&wanted)));
        assert_int_equal(s.has_open_lock, kind < MARKED);
        buffer_free(&body);
        buffer_free(&wanted);
        copier_free(s.copier);
        copier_sync_free(&s.sync);
    }
}

int
main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_built_in_store_must_be_current_and_gets_released),
        cmocka_unit_test(a_decided_move_completes_only_its_own_target),
        cmocka_unit_test(branches_and_attached_databases_stay),
        cmocka_unit_test(a_changed_copy_is_mended),
        cmocka_unit_test(
            a_strangers_object_stops_it_and_an_abort_removes_only_known_objects),
        cmocka_unit_test(a_move_of_the_last_release_is_finished_or_aborted),
        cmocka_unit_test(an_abort_spares_a_move_that_the_last_release_decides_meanwhile),
        cmocka_unit_test(a_retry_does_not_mark_the_lock_of_a_running_server),
        cmocka_unit_test(a_copy_of_the_source_does_not_share_its_target),
        cmocka_unit_test(a_moved_store_whose_lock_was_replaced_does_not_count_as_copied),
        cmocka_unit_test(
            an_online_move_copies_locks_without_its_mark_and_notices_open_ones),
        cmocka_unit_test(it_ends_whole_or_can_be_undone_whatever_happens)};

    cmocka_set_test_filter(argc > 1 ? argv[1] : NULL);
    return cmocka_run_group_tests(tests, set_up, tear_down);
}

/*
 * overtaking_test.c - short requests pass one that is stuck in the storage engine.
 *
 * The engine stops any reader at one key, until the test lets it go on.  A get or a put that
 * waited behind that reader would never be answered.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node_bed.h"

#include <sched.h>
#include <semaphore.h>
#include <sys/prctl.h>

#include "service/service.h"

enum { KEYS = 6000, SLOW = 5500, LEASE = 7, OTHER = 900000 };

#define SLOW_KEY "key005500"

static struct place place;
static struct service *service;
static _Atomic unsigned stops; /* how many more readers stop at the key */
static _Atomic bool is_cold;   /* it is on the disk, so a reader can refuse to stop */
static _Thread_local bool avoids_disk;
static sem_t stopped, released, answered;

/* The sweep and the counts pass the key at any time. */
static bool
is_engine_thread(void)
{
    char name[16] = "";

    prctl(PR_GET_NAME, name);
    return strcmp(name, "t4-engine") == 0;
}

static t4_status
pass_key(t4_status status, const struct t4_slice *key)
{
    if (status != T4_OK || stops == 0 ||
        !slice_has_prefix(*key, slice_str("k" SLOW_KEY)) || is_engine_thread())
        return status;
    if (is_cold && avoids_disk)
        return T4_E_UNAVAILABLE;
    stops--;
    sem_post(&stopped);
    sem_wait(&released);
    return T4_OK;
}

static t4_status
slow_seek(struct t4_iter *it, struct t4_slice to, struct t4_slice *key,
          struct t4_slice *value)
{
    return pass_key(place.bed.ops.seek(it, to, key, value), key);
}

static t4_status
slow_next(struct t4_iter *it, struct t4_slice *key, struct t4_slice *value)
{
    return pass_key(place.bed.ops.next(it, key, value), key);
}

static void
note_avoiding(struct t4_snap *snap, int32_t avoids)
{
    (void)snap;
    avoids_disk = avoids;
}

static void
end_snapshot(struct t4_snap *snap)
{
    avoids_disk = false;
    place.bed.ops.snap_end(snap);
}

static int64_t
revision_now(void)
{
    struct response_header header;

    node_header(place.node, &header);
    return header.revision;
}

/* The slow key has a lease, and is only in the engine. */
static int
set_up(void **unused)
{
    static struct operation puts[KEYS];
    static char keys[KEYS][16];
    struct call fill = {
        .request = {NODE_TXN, .txn = {.success = puts, .n_success = KEYS}}};
    struct service_options o;

    (void)unused;
    place_init(&place, "lmdb");
    place.options.database.memtable_bytes = 4096 * KIB;
    place_open(&place);
    for (unsigned i = 0; i < KEYS; i++) {
        snprintf(keys[i], sizeof keys[i], "key%06u", i);
        puts[i] =
            (struct operation){OPERATION_PUT, .put = {.key = slice_str(keys[i]),
                                                      .lease = i == SLOW ? LEASE : 0}};
    }
    assert_int_equal(grant(&place, LEASE, 1000), ETCD_OK);
    assert_int_equal(call_now(&place, &fill), ETCD_OK);
    call_free(&fill);
    assert_int_equal(compact(&place, revision_now()), ETCD_OK);
    place_close(&place);
    place.ops.seek = slow_seek;
    place.ops.next = slow_next;
    place.ops.avoid_disk = note_avoiding;
    place.ops.snap_end = end_snapshot;
    place_open(&place);
    service_options_default(&o);
    o.node = place.node;
    service = service_new(&o);
    return 0;
}

static int
tear_down(void **unused)
{
    (void)unused;
    service_stop(service);
    node_stop(place.node);
    service_free(service);
    node_close(place.node);
    place.node = NULL;
    place_destroy(&place);
    return 0;
}

static void
stop_readers(unsigned n, bool for_disk)
{
    is_cold = for_disk;
    stops = n;
}

static void
put_and_get(unsigned key)
{
    struct service_request get = {SERVICE_RANGE, .range.key = slice_str("key000001")};

    assert_int_equal(put(&place, key, 1, 0), ETCD_OK);
    service_submit_and_wait(service, &get);
    assert_int_equal(get.node.error, ETCD_OK);
    chain_free(&get.node.response);
}

static void
overtake(unsigned key)
{
    sem_wait(&stopped);
    put_and_get(key);
    sem_post(&released);
}

static void
on_read(struct service_request *r)
{
    (void)r;
    sem_post(&answered);
}

/* This thread stands for the one that serves all connections. */
static void
overtake_read(struct service_request r, bool for_disk, size_t least_bytes)
{
    stop_readers(1, for_disk);
    r.done = on_read;
    service_submit(service, &r);
    overtake(OTHER);
    sem_wait(&answered);
    assert_int_equal(r.node.error, ETCD_OK);
    assert_true(r.node.response.length >= least_bytes);
    chain_free(&r.node.response);
}

static struct range_request
all_keys(void)
{
    return (struct range_request){.key = slice_str("key0"),
                                  .range_end = slice_str("key1")};
}

static void
test_reads(void **unused)
{
    struct operation get = {OPERATION_RANGE, .range.key = slice_str(SLOW_KEY)};
    struct txn_request txn = {.success = &get, .n_success = 1};

    (void)unused;
    overtake_read((struct service_request){SERVICE_RANGE, .range = get.range}, true, 40);
    overtake_read((struct service_request){SERVICE_TXN, .node.txn = txn}, true, 40);
    overtake_read((struct service_request){SERVICE_RANGE, .range = all_keys()}, false,
                  KEYS * 10);
    assert_int_equal(metric(&place, METRIC_REQUESTS_FAILED), 0);
}

static void
start_txn(struct call *c, const struct compare *compare, const struct operation *ops,
          uint32_t n)
{
    *c = (struct call){.request = {NODE_TXN, .may_be_overtaken = true,
                                   .txn = {.compare = compare,
                                           .n_compare = compare != NULL,
                                           .success = ops,
                                           .n_success = n}}};
    call_start(&place, c);
}

/* Returns the number of keys that its last operation has read, or -1 if the comparison failed. */
static int64_t
end_txn(struct call *c)
{
    Etcdserverpb__TxnResponse *r;
    int64_t keys;

    assert_int_equal(call_wait(c), ETCD_OK);
    r = unpack(&etcdserverpb__txn_response__descriptor, &c->request.response);
    keys = r->succeeded ? (int64_t)r->responses[r->n_responses - 1]->response_range->n_kvs
                        : -1;
    protobuf_c_message_free_unpacked(&r->base, NULL);
    call_free(c);
    return keys;
}

static void
test_comparisons(void **unused)
{
    struct compare unchanged = {
        .target = COMPARE_VERSION, .key = slice_str(SLOW_KEY), .number = 1};
    const struct operation ops[] = {{OPERATION_PUT, .put.key = slice_str("done")},
                                    {OPERATION_RANGE, .range.key = slice_str("done")}};
    /* The key that overtakes: outside the range, new in it, and one that makes it fail. */
    static const struct {
        unsigned key;
        int64_t result;
    } cases[] = {{OTHER, 1}, {KEYS, 1}, {3, -1}};
    struct call c;

    (void)unused;
    stop_readers(1, true);
    start_txn(&c, &unchanged, ops, 2);
    overtake(OTHER);
    assert_int_equal(end_txn(&c), 1);
    unchanged.key = all_keys().key;
    unchanged.range_end = all_keys().range_end;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        stop_readers(2, false); /* a second walk would never end */
        start_txn(&c, &unchanged, ops, 2);
        overtake(cases[i].key);
        assert_int_equal(end_txn(&c), cases[i].result);
    }
    stop_readers(0, false);
}

/* It sees its own put and the one before its commit, but not the one after. */
static void
test_list_in_a_writing_transaction(void **unused)
{
    const struct operation ops[] = {{OPERATION_PUT, .put.key = slice_str("key0own")},
                                    {OPERATION_RANGE, .range = all_keys()}};
    struct call c;

    (void)unused;
    stop_readers(2, false);
    start_txn(&c, NULL, ops, 2);
    overtake(KEYS);
    overtake(KEYS + 1);
    assert_int_equal(end_txn(&c), KEYS + 2);
}

static void
test_revoke(void **unused)
{
    struct call c = {
        .request = {NODE_LEASE_REVOKE, .lease.id = LEASE, .may_be_overtaken = true}};

    (void)unused;
    stop_readers(1, true);
    call_start(&place, &c);
    overtake(OTHER);
    assert_int_equal(call_wait(&c), ETCD_OK);
    call_free(&c);
    assert_int_equal(count_all(&place), KEYS);
}

static void
test_expiry(void **unused)
{
    (void)unused;
    stop_readers(1, true);
    clock_ahead = 2000 * SECOND;
    put_and_get(OTHER); /* wakes the keeper */
    overtake(OTHER);
    while (time_to_live(&place, LEASE) != -1 || count_all(&place) != KEYS)
        sched_yield();
}

static void
test_compaction(void **unused)
{
    struct call c;

    (void)unused;
    put_and_get(1);
    gate_set(GATE_CLOSED);
    compact_prepare(&c, revision_now());
    call_start(&place, &c);
    put_and_get(OTHER);
    assert_false(call_is_done(&c));
    gate_set(GATE_OPEN);
    assert_int_equal(call_wait(&c), ETCD_OK);
    call_free(&c);
}

int
main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {TEST(test_reads),
                                       TEST(test_comparisons),
                                       TEST(test_list_in_a_writing_transaction),
                                       TEST(test_revoke),
                                       TEST(test_expiry),
                                       TEST(test_compaction)};

    node_bed_init();
    sem_init(&stopped, 0, 0);
    sem_init(&released, 0, 0);
    sem_init(&answered, 0, 0);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

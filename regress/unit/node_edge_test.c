/*
 * node_edge_test.c - a node under stress: a slow or full engine, a failed log, clock
 * jumps, the quota, automatic compaction and a stop at any moment.
 *
 * The test can delay or fail the engine's writes, move the boot clock and fail syncs.
 * Everything else is real. We check the clients' responses and the data afterwards.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node_bed.h"

#include "node/node_int.h"

/* --- a slow engine, a full engine --------------------------------------------------- */

/*
 * While the flush stalls, memory stays bounded, reads continue and writers wait. No
 * writer is refused.
 */
static void
test_writers_wait_for_the_flush(void **unused)
{
    enum { PUTS = 800 };
    struct call *c = mem_zalloc(PUTS * sizeof *c);
    struct place p;
    unsigned waiting = 0;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    gate_set(GATE_CLOSED);
    for (unsigned i = 0; i < PUTS; i++) {
        put_prepare(&c[i], i, KIB);
        call_start(&p, &c[i]);
        assert_true(metric(&p, METRIC_MEMTABLE_BYTES) <= 7 * 64 * (int64_t)KIB);
        assert_true(count_all(&p) <= (int64_t)i + 1);
    }
    for (unsigned i = 0; i < PUTS; i++)
        waiting += !call_is_done(&c[i]);
    assert_true(waiting > PUTS / 4);
    gate_set(GATE_OPEN);
    for (unsigned i = 0; i < PUTS; i++) {
        assert_int_equal(call_wait(&c[i]), ETCD_OK);
        call_free(&c[i]);
    }
    assert_int_equal(count_all(&p), PUTS);
    place_destroy(&p);
    mem_free(c);
}

/* Writers that wait do not wait for a whole flush: each slice lets some of them in. */
static void
test_each_slice_lets_writers_in(void **unused)
{
    enum { PER_MEMTABLE = 20, PUTS = 6 * PER_MEMTABLE };
    struct call *c = mem_zalloc(PUTS * sizeof *c);
    struct place p;

    (void)unused;
    place_init(&p, "memory");
    p.options.backlog_bytes = 256 * 1024 * KIB;
    p.options.database.memtable_bytes = PER_MEMTABLE * 256 * KIB; /* two slices */
    place_open(&p);
    gate_set(GATE_CLOSED);
    for (unsigned i = 0; i < PUTS; i++) {
        put_prepare(&c[i], i, 256 * KIB);
        call_start(&p, &c[i]);
    }
    assert_int_equal(call_wait(&c[4 * PER_MEMTABLE - 1]), ETCD_OK);
    assert_false(call_is_done(&c[4 * PER_MEMTABLE + 5]));
    gate_set(GATE_ONCE);
    assert_int_equal(call_wait(&c[4 * PER_MEMTABLE + 5]), ETCD_OK);
    assert_false(call_is_done(&c[5 * PER_MEMTABLE]));
    gate_set(GATE_OPEN);
    for (unsigned i = 0; i < PUTS; i++) {
        assert_int_equal(call_wait(&c[i]), ETCD_OK);
        call_free(&c[i]);
    }
    place_destroy(&p);
    mem_free(c);
}

/* One entry may exceed the limit on unflushed data. It must not block other writers. */
static void
put_beside_a_large_deletion(enum node_op op)
{
    enum { PUTS = 2000 };
    struct call *c = mem_zalloc(PUTS * sizeof *c), delete = {0};
    struct place p;

    place_init(&p, "memory");
    p.options.backlog_bytes = 256 * KIB;
    place_open(&p);
    assert_int_equal(grant(&p, 5, 1000), ETCD_OK);
    for (unsigned i = 0; i < PUTS; i++) {
        put_prepare(&c[i], i, 1);
        c[i].request.bytes = 1;
        c[i].request.put.lease = 5;
        call_start(&p, &c[i]);
        if (i % 100 == 99)
            assert_int_equal(call_wait(&c[i]), ETCD_OK);
    }
    /* Flush the puts first: their memtables would rightly hold writers back. */
    assert_int_equal(compact(&p, PUTS + 1), ETCD_OK);
    gate_set(GATE_CLOSED);
    delete.request.op = op;
    delete.request.delete_range.key = slice_str("key");
    delete.request.delete_range.range_end = slice_str("kez");
    if (op == NODE_LEASE_REVOKE)
        delete.request.lease.id = 5;
    call_start(&p, &delete);
    assert_int_equal(put(&p, 7, 10, 0), ETCD_OK); /* while nothing can be flushed */
    assert_int_equal(call_wait(&delete), ETCD_OK);
    assert_true(metric(&p, METRIC_MEMTABLE_BYTES) > 256 * (int64_t)KIB);
    assert_int_equal(count_all(&p), 1);
    gate_set(GATE_OPEN);
    for (unsigned i = 0; i < PUTS; i++) {
        assert_int_equal(call_wait(&c[i]), ETCD_OK);
        call_free(&c[i]);
    }
    call_free(&delete);
    place_destroy(&p);
    mem_free(c);
}

static void
test_nobody_waits_for_a_large_deletion(void **unused)
{
    (void)unused;
    put_beside_a_large_deletion(NODE_DELETE_RANGE);
    put_beside_a_large_deletion(NODE_LEASE_REVOKE);
}

/* Requests that wait for a flush get an error if it finds no space. Deletes still work. */
static void
test_a_full_engine_sets_the_waiting_going(void **unused)
{
    enum { PUTS = 600 };
    struct call *c = mem_zalloc((PUTS + 1) * sizeof *c), *delete = &c[PUTS];
    struct place p;
    unsigned refused = 0;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    gate_set(GATE_CLOSED);
    for (unsigned i = 0; i < PUTS; i++) {
        put_prepare(&c[i], i, KIB);
        call_start(&p, &c[i]);
    }
    delete->request.op = NODE_DELETE_RANGE;
    delete->request.delete_range.key = slice_str("key000000");
    call_start(&p, delete);
    assert_false(call_is_done(delete));
    gate_set(GATE_FULL);
    for (unsigned i = 0; i < PUTS; i++) {
        enum etcd_error error = call_wait(&c[i]);

        assert_true(error == ETCD_OK || error == ETCD_NO_SPACE);
        refused += error == ETCD_NO_SPACE;
        call_free(&c[i]);
    }
    assert_true(refused > 0);
    assert_int_equal(call_wait(delete), ETCD_OK);
    call_free(delete);
    assert_true(nospace(&p));
    gate_set(GATE_OPEN);
    while (nospace(&p))
        usleep(1000); /* the alarm clears by itself */
    assert_int_equal(put(&p, 0, 10, 0), ETCD_OK);
    assert_int_equal(count_all(&p), PUTS - refused);
    place_destroy(&p);
    mem_free(c);
}

/*
 * There are more physical compactions than memtables that can be frozen. All of them
 * finish once there is space.
 */
static void
test_every_physical_compaction_ends(void **unused)
{
    enum { COMPACTIONS = 24 };
    struct call c[COMPACTIONS], delete;
    struct place p;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    for (unsigned i = 0; i < COMPACTIONS; i++)
        assert_int_equal(put(&p, i, 10, 0), ETCD_OK);
    gate_set(GATE_FULL);
    for (unsigned i = 0; i < COMPACTIONS; i++) { /* each at the newest revision */
        delete = (struct call){.request.op = NODE_DELETE_RANGE};
        snprintf(delete.key, sizeof delete.key, "key%06u", i);
        delete.request.delete_range.key = slice_str(delete.key);
        assert_int_equal(call_now(&p, &delete), ETCD_OK);
        call_free(&delete);
        compact_prepare(&c[i], 2 + COMPACTIONS + i);
        call_start(&p, &c[i]);
        while (i == 0 && !nospace(&p))
            usleep(1000); /* from here on nothing waits for the flush */
    }
    for (unsigned i = 0; i < COMPACTIONS; i++)
        assert_false(call_is_done(&c[i]));
    gate_set(GATE_OPEN);
    for (unsigned i = 0; i < COMPACTIONS; i++) {
        assert_int_equal(call_wait(&c[i]), ETCD_OK);
        call_free(&c[i]);
    }
    place_destroy(&p);
}

/* A server whose disk was full when it stopped starts on the full disk and serves. */
static void
test_start_on_a_full_disk(void **unused)
{
    enum { PUTS = 400 };
    struct call *c = mem_zalloc(PUTS * sizeof *c);
    struct place p;
    unsigned acknowledged = 0;

    (void)unused;
    place_init(&p, "lmdb");
    place_open(&p);
    gate_set(GATE_CLOSED);
    for (unsigned i = 0; i < PUTS; i++) {
        put_prepare(&c[i], i, KIB);
        call_start(&p, &c[i]);
    }
    gate_set(GATE_FULL);
    for (unsigned i = 0; i < PUTS; i++) {
        acknowledged += call_wait(&c[i]) == ETCD_OK;
        call_free(&c[i]);
    }
    assert_true(acknowledged > 4 * 64 * 3 / 4);
    place_close(&p);
    place_open(&p);
    assert_int_equal(count_all(&p), acknowledged);
    while (!nospace(&p))
        usleep(1000);
    assert_int_equal(put(&p, 0, 10, 0), ETCD_NO_SPACE);
    gate_set(GATE_OPEN);
    while (nospace(&p))
        usleep(1000);
    assert_int_equal(put(&p, 0, 10, 0), ETCD_OK);
    place_destroy(&p);
    mem_free(c);
}

/* When the engine's map is full, compaction makes room and writes resume. */
static void
test_compaction_makes_room_in_a_full_engine(void **unused)
{
    struct node_status status;
    struct place p;
    struct call c;
    unsigned n = 0;

    (void)unused;
    place_init_sized(&p, "lmdb", "24 MB");
    p.options.database.memtable_bytes = 9 * 1024 * KIB; /* a flush of several slices */
    place_open(&p);
    while (put(&p, n % 10, KIB, 0) == ETCD_OK)
        n++;
    assert_true(n > 1000);
    assert_true(nospace(&p));
    node_status(p.node, &status);
    compact_prepare(&c, status.revision);
    assert_int_equal(call_now(&p, &c), ETCD_OK);
    call_free(&c);
    while (nospace(&p))
        usleep(1000);
    for (unsigned i = 0; i < 500; i++)
        assert_int_equal(put(&p, i % 10, KIB, 0), ETCD_OK);
    assert_int_equal(count_all(&p), 10);
    place_destroy(&p);
}

/* A compaction interrupted by a stop is not reported as done. It finishes after the restart. */
static void
test_a_compaction_survives_a_restart(void **unused)
{
    struct place p;
    struct call c;

    (void)unused;
    place_init(&p, "lmdb");
    place_open(&p);
    for (unsigned i = 0; i < 100; i++)
        assert_int_equal(put(&p, 1, 10, 0), ETCD_OK);
    assert_int_equal(compact(&p, 2), ETCD_OK); /* everything is in the engine */
    gate_set(GATE_FULL);
    compact_prepare(&c, 90);
    call_start(&p, &c);
    while (!nospace(&p))
        usleep(1000);
    place_close(&p);
    assert_int_equal(call_wait(&c), ETCD_UNKNOWN_OUTCOME);
    call_free(&c);
    gate_set(GATE_OPEN);
    place_open(&p);
    while (metric(&p, METRIC_COMPACTED_VERSIONS) < 88)
        usleep(1000);
    assert_int_equal(metric(&p, METRIC_COMPACTED_REVISION), 90);
    assert_int_equal(compact(&p, 90), ETCD_COMPACTED);
    assert_int_equal(count_all(&p), 1);
    place_destroy(&p);
}

/* --- stopping ----------------------------------------------------------------------- */

/* Requests that the sync thread releases during the stop are answered, too. */
static void
test_stop_answers_a_compaction_on_its_way(void **unused)
{
    struct place p;
    struct call c, held;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    assert_int_equal(put(&p, 1, 10, 0), ETCD_OK);
    node_hold_sync(p.node, true);
    put_prepare(&held, 2, 10);
    call_start(&p, &held);
    compact_prepare(&c, 2);
    call_start(&p, &c);
    assert_false(call_is_done(&c));
    node_stop(p.node);
    assert_true(call_is_done(&held));
    assert_int_equal(call_wait(&held), ETCD_OK);
    assert_true(call_is_done(&c));
    assert_int_equal(call_wait(&c), ETCD_UNKNOWN_OUTCOME);
    node_close(p.node);
    p.node = NULL;
    call_free(&held);
    call_free(&c);
    place_destroy(&p);
}

struct client {
    struct place *place;
    struct thread thread;
    unsigned number, puts;
    struct mutex lock;
    struct condition changed;
    unsigned in_flight, sent, answered; /* [lock] */
    bool stopped;                       /* [lock] */
};

struct load {
    struct node_request request;
    struct client *client;
    char key[32];
};

static void
load_done(struct node_request *r)
{
    struct load *l = container_of(r, struct load, request);
    struct client *c = l->client;

    assert_true(r->error == ETCD_OK || r->error == ETCD_STOPPED ||
                r->error == ETCD_UNKNOWN_OUTCOME || r->error == ETCD_LEASE_EXISTS ||
                r->error == ETCD_COMPACTED || r->error == ETCD_FUTURE_REVISION);
    mutex_lock(&c->lock);
    c->puts += r->op == NODE_PUT && r->error == ETCD_OK;
    c->stopped |= r->error == ETCD_STOPPED;
    c->in_flight--;
    c->answered++;
    condition_signal(&c->changed);
    mutex_unlock(&c->lock);
    chain_free(&r->response);
    mem_free(l);
}

/* Sends all kinds of requests, 32 at a time, until the node reports that it is stopping. */
static void *
client_main(void *arg)
{
    struct client *c = arg;

    for (unsigned i = 0;; i++) {
        struct load *l = mem_zalloc(sizeof *l);
        bool stopped;

        snprintf(l->key, sizeof l->key, "%u/%u", c->number, i);
        l->client = c;
        l->request.done = load_done;
        l->request.bytes = 100;
        switch (i % 16) {
        case 3: /* goes to a worker */
            l->request.op = NODE_DELETE_RANGE;
            l->request.delete_range.key = slice_str("x");
            l->request.delete_range.range_end = slice_str("y");
            break;
        case 7:
            l->request.op = NODE_COMPACT;
            l->request.compact.revision = i;
            l->request.compact.physical = true;
            break;
        case 9:
            l->request.op = NODE_LEASE_GRANT;
            l->request.lease_grant.id = (int64_t)(i % 5) + 1;
            l->request.lease_grant.ttl = 2;
            break;
        case 11:
            l->request.op = NODE_LEASE_KEEPALIVE;
            l->request.lease.id = (int64_t)(i % 5) + 1;
            break;
        default:
            l->request.op = NODE_PUT;
            l->request.put.key = slice_str(l->key);
            l->request.put.value = slice_str("value");
            break;
        }
        mutex_lock(&c->lock);
        while (c->in_flight >= 32)
            condition_wait(&c->changed, &c->lock);
        c->in_flight++;
        c->sent++;
        stopped = c->stopped;
        mutex_unlock(&c->lock);
        node_submit(c->place->node, &l->request);
        if (stopped)
            break;
        if (i % 64 == 0)
            atomic_fetch_add(&clock_ahead, SECOND); /* leases expire all the time */
    }
    mutex_lock(&c->lock);
    while (c->in_flight > 0)
        condition_wait(&c->changed, &c->lock);
    mutex_unlock(&c->lock);
    return NULL;
}

static void
client_free(struct client *c)
{
    condition_destroy(&c->changed);
    mutex_destroy(&c->lock);
}

/* Every request gets one answer, and acknowledged writes survive the stop. */
static void
test_stop_under_load(void **unused)
{
    enum { ROUNDS = 12, CLIENTS = 3 };
    struct client client[CLIENTS];
    unsigned puts = 0, sent = 0;
    struct place p;

    (void)unused;
    place_init(&p, "lmdb");
    p.options.database.memtable_bytes = 16 * KIB;
    for (unsigned round = 0; round < ROUNDS; round++) {
        place_open(&p);
        for (unsigned i = 0; i < CLIENTS; i++) {
            client[i] = (struct client){.place = &p, .number = round * CLIENTS + i};
            mutex_init(&client[i].lock);
            condition_init(&client[i].changed);
            thread_start(&client[i].thread, "client", client_main, &client[i]);
        }
        for (unsigned want = 100 + 60 * round, got = 0; got < want;) {
            mutex_lock(&client[0].lock);
            got = client[0].answered;
            mutex_unlock(&client[0].lock);
            usleep(1000);
        }
        node_stop(p.node);
        for (unsigned i = 0; i < CLIENTS; i++) {
            thread_join(&client[i].thread);
            assert_int_equal(client[i].sent, client[i].answered);
            puts += client[i].puts;
            sent += client[i].sent;
            client_free(&client[i]);
        }
        node_close(p.node);
        place_open(&p);
        assert_int_equal(count_all(&p), puts);
        place_close(&p);
    }
    print_message("# %u requests, %u puts acknowledged, stopped %d times\n", sent, puts,
                  ROUNDS);
    place_destroy(&p);
}

/* --- leases ------------------------------------------------------------------------- */

/* A lease's TTL starts when its grant is published, however long the disk took. */
static void
test_a_lease_does_not_expire_before_it_is_known(void **unused)
{
    struct call first = {.request.op = NODE_LEASE_GRANT}, second = first;
    struct call alive = {.request.op = NODE_LEASE_KEEPALIVE};
    struct place p;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    node_hold_sync(p.node, true);
    first.request.lease_grant.id = 1;
    first.request.lease_grant.ttl = 50;
    call_start(&p, &first);
    atomic_fetch_add(&clock_ahead, 100 * SECOND); /* past its TTL */
    alive.request.lease.id = 1;
    call_start(&p, &alive);
    second.request.lease_grant.id = 2;
    second.request.lease_grant.ttl = 50;
    call_start(&p, &second);
    atomic_fetch_add(&clock_ahead, 40 * SECOND); /* within its TTL */
    assert_false(call_is_done(&first));
    node_hold_sync(p.node, false);
    assert_int_equal(call_wait(&first), ETCD_OK);
    assert_int_equal(keepalive_answer(&alive), 50);
    assert_int_equal(call_wait(&second), ETCD_OK);
    atomic_fetch_add(&clock_ahead,
                     30 * SECOND); /* 70 s after the evaluation, 30 after the answer */
    assert_int_equal(put(&p, 1, 10, 1), ETCD_OK);
    assert_int_equal(keepalive(&p, 2), 50);
    atomic_fetch_add(&clock_ahead, 60 * SECOND);
    assert_int_equal(keepalive(&p, 2), 0);
    while (count_all(&p) > 0)
        usleep(1000);
    call_free(&first);
    call_free(&second);
    place_destroy(&p);
}

/* Logging a lease's remaining time never shortens the lease. */
static void
test_remainders_never_shorten_a_lease(void **unused)
{
    struct node_status before, after;
    struct place p;
    int64_t ttl;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    assert_int_equal(grant(&p, 1, 400), ETCD_OK);
    assert_int_equal(grant(&p, 2, 250), ETCD_OK); /* too short to be logged */
    node_status(p.node, &before);
    atomic_fetch_add(&clock_ahead, 100 * SECOND + SECOND / 10);
    do {
        node_status(p.node, &after);
        usleep(1000);
    } while (after.index == before.index);
    ttl = time_to_live(&p, 1);
    assert_in_range(ttl, 250, 299);
    place_close(&p);
    place_open(&p);
    assert_true(time_to_live(&p, 1) >= ttl);
    assert_true(time_to_live(&p, 1) <= 300);
    assert_in_range(time_to_live(&p, 2), 220, 249);
    /* A keepalive restores the full TTL, and that promise survives a restart. */
    assert_int_equal(keepalive(&p, 1), 400);
    place_close(&p);
    place_open(&p);
    assert_in_range(time_to_live(&p, 1), 370, 399);
    place_destroy(&p);
}

static void
test_extreme_leases(void **unused)
{
    static const int64_t ids[] = {1, -1, INT64_MAX, INT64_MIN};
    struct place p;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    for (unsigned i = 0; i < 4; i++) {
        assert_int_equal(grant(&p, ids[i], i == 0 ? 9000000000 : 100), ETCD_OK);
        assert_int_equal(grant(&p, ids[i], 5), ETCD_LEASE_EXISTS);
        assert_int_equal(put(&p, i, 10, ids[i]), ETCD_OK);
    }
    assert_int_equal(grant(&p, 5, 9000000001), ETCD_LEASE_TTL_TOO_LARGE);
    assert_int_equal(grant(&p, 5, INT64_MAX), ETCD_LEASE_TTL_TOO_LARGE);
    assert_int_equal(grant(&p, 5, INT64_MIN), ETCD_OK);
    assert_int_equal(keepalive(&p, 5), 2);
    assert_int_equal(keepalive(&p, 0), 0);
    assert_int_equal(time_to_live(&p, 0), -1);
    place_close(&p);
    place_open(&p);
    atomic_fetch_add(&clock_ahead, 200 * SECOND);
    while (count_all(&p) > 1)
        usleep(1000);
    assert_int_equal(keepalive(&p, 1), 9000000000);
    for (unsigned i = 1; i < 4; i++)
        assert_int_equal(time_to_live(&p, ids[i]), -1);
    place_destroy(&p);
}

/*
 * Thousands of leases expire at once. All are revoked, other requests are served
 * meanwhile, and the metrics count the two separately.
 */
static void
test_many_leases_expire_at_once(void **unused)
{
    enum { LEASES = 3000 };
    struct place p;
    unsigned between = 0;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    for (unsigned i = 0; i < LEASES; i++) {
        struct call *c = mem_zalloc(2 * sizeof *c);

        c[0].request.op = NODE_LEASE_GRANT;
        c[0].request.lease_grant.id = i + 1;
        c[0].request.lease_grant.ttl = 280;
        call_start(&p, &c[0]);
        put_prepare(&c[1], i, 1);
        c[1].request.put.lease = i + 1;
        call_start(&p, &c[1]);
        for (unsigned j = 0; j < 2; j++) {
            assert_int_equal(call_wait(&c[j]), ETCD_OK);
            call_free(&c[j]);
        }
        mem_free(c);
    }
    assert_int_equal(metric(&p, METRIC_REQUESTS_LEASE), LEASES);
    assert_int_equal(metric(&p, METRIC_LEASES), LEASES);
    place_close(&p);
    place_open(&p);
    assert_int_equal(metric(&p, METRIC_LEASES), LEASES);
    atomic_fetch_add(&clock_ahead, 300 * SECOND);
    while (metric(&p, METRIC_LEASES) > 0) {
        assert_int_equal(put(&p, LEASES, 1, 0), ETCD_OK);
        between += metric(&p, METRIC_LEASES) > 0;
    }
    assert_true(between > 1);
    assert_int_equal(metric(&p, METRIC_LEASES_EXPIRED), LEASES);
    assert_int_equal(metric(&p, METRIC_REQUESTS_LEASE), 0);
    assert_int_equal(put(&p, LEASES, 1, 0), ETCD_OK); /* queued after the last one */
    assert_int_equal(count_all(&p), 1);
    place_destroy(&p);
}

/* --- workers ------------------------------------------------------------------------ */

struct long_read {
    struct job job;
    struct mutex lock;
    struct condition changed;
    bool end; /* [lock] */
};

static void
read_for_long(struct job *job)
{
    struct long_read *l = container_of(job, struct long_read, job);

    mutex_lock(&l->lock);
    while (!l->end)
        condition_wait(&l->changed, &l->lock);
    mutex_unlock(&l->lock);
}

/* Long reads on all workers do not block heavy writes, or the writes queued after them. */
static void
test_long_reads_do_not_stop_writes(void **unused)
{
    struct long_read reads[2] = {0};
    struct call c = {.request.op = NODE_DELETE_RANGE};
    struct place p;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    for (unsigned i = 0; i < 2; i++) {
        mutex_init(&reads[i].lock);
        condition_init(&reads[i].changed);
        reads[i].job.run = read_for_long;
        workers_submit(node_workers(p.node), &reads[i].job);
    }
    c.request.delete_range.key = slice_str("a");
    c.request.delete_range.range_end = slice_str("z");
    assert_int_equal(call_now(&p, &c), ETCD_OK);
    call_free(&c);
    assert_int_equal(put(&p, 1, 10, 0), ETCD_OK);
    for (unsigned i = 0; i < 2; i++) {
        mutex_lock(&reads[i].lock);
        reads[i].end = true;
        condition_signal(&reads[i].changed);
        mutex_unlock(&reads[i].lock);
    }
    place_destroy(&p);
    for (unsigned i = 0; i < 2; i++) {
        condition_destroy(&reads[i].changed);
        mutex_destroy(&reads[i].lock);
    }
}

/* --- errors and metrics ------------------------------------------------------------- */

/* A failed log is not a full disk: no alarm, no "space exceeded". */
static void
test_a_failed_log_is_not_a_full_disk(void **unused)
{
    struct place p;
    struct call lost;
    enum etcd_error error;

    (void)unused;
    place_init(&p, "memory");
    p.options.fatal = fatal_is_counted;
    place_open(&p);
    assert_int_equal(put(&p, 1, 10, 0), ETCD_OK);
    atomic_store(&syncs_fail, true);
    put_prepare(&lost, 2, 10);
    call_start(&p, &lost);
    while (atomic_load(&p.fatals) == 0)
        usleep(1000);
    assert_false(call_is_done(&lost));
    assert_int_equal(count_all(&p), 1); /* the failed write is invisible */
    {
        struct call late;

        put_prepare(&late, 3, 10);
        call_start(&p, &late);
        assert_false(nospace(&p));
        node_stop(p.node);
        error = call_wait(&late);
        assert_true(error == ETCD_STOPPED || error == ETCD_UNKNOWN_OUTCOME);
        call_free(&late);
    }
    assert_int_equal(call_wait(&lost), ETCD_UNKNOWN_OUTCOME);
    call_free(&lost);
    node_close(p.node);
    p.node = NULL;
    assert_int_equal(p.fatals, 1);
    place_destroy(&p);
}

/* If the log is lost, the node must not serve the engine as if nothing were missing. */
static void
test_a_lost_log_is_noticed(void **unused)
{
    struct error error = {0};
    struct place p;

    (void)unused;
    place_init(&p, "lmdb");
    place_open(&p);
    assert_int_equal(put(&p, 1, 10, 0), ETCD_OK);
    assert_int_equal(compact(&p, 2), ETCD_OK); /* everything is in the engine */
    place_close(&p);
    place_remove(&p, "/wal");
    assert_int_equal(node_open(&p.options, &p.node, &error), T4_E_CORRUPT);
    assert_non_null(strstr(error.message, "segments of the log are missing"));
    assert_non_null(strstr(error.hint, "t4 recover"));
    place_remove(&p, "/engine");
    place_open(&p);
    assert_int_equal(count_all(&p), 0);
    place_destroy(&p);
}

/* A range that is handed on to a worker is one request. */
static void
test_a_long_range_counts_once(void **unused)
{
    struct range_request q = {.key = slice_of("", 1), .range_end = slice_of("", 1)};
    struct place p;
    struct chain out;
    bool too_long = false;
    int64_t before;

    (void)unused;
    place_init(&p, "memory");
    place_open(&p);
    for (unsigned i = 0; i < 20; i++)
        assert_int_equal(put(&p, i, 10, 0), ETCD_OK);
    before = metric(&p, METRIC_REQUESTS_RANGE);
    chain_init(&out);
    assert_int_equal(node_range(p.node, &q, 10, &too_long, NULL, &out), ETCD_OK);
    assert_true(too_long);
    chain_free(&out);
    assert_int_equal(node_range(p.node, &q, 0, &too_long, NULL, &out), ETCD_OK);
    assert_false(too_long);
    chain_free(&out);
    assert_int_equal(metric(&p, METRIC_REQUESTS_RANGE), before + 1);
    place_destroy(&p);
}

/* --- automatic compaction, and what it leaves in the engine ------------------------- */

#define MODEL_KEYS 60
#define MODEL_REVISIONS 3000

/* What was done at each revision: a key was put, or deleted. */
struct revisions {
    struct {
        unsigned key;
        bool deleted;
    } at[MODEL_REVISIONS + 1];
    int64_t revision;
};

static void
history_grow(struct place *p, struct revisions *h, struct chance *c, int64_t until)
{
    bool there[MODEL_KEYS] = {false};

    for (int64_t r = 2; r <= h->revision; r++)
        there[h->at[r].key] = !h->at[r].deleted;
    while (h->revision < until) {
        unsigned key = (unsigned)chance_below(c, MODEL_KEYS);
        bool deleted = there[key] && chance_below(c, 3) == 0;

        if (deleted) {
            struct call call = {.request.op = NODE_DELETE_RANGE};

            snprintf(call.key, sizeof call.key, "key%06u", key);
            call.request.delete_range.key = slice_str(call.key);
            assert_int_equal(call_now(p, &call), ETCD_OK);
            call_free(&call);
        } else {
            assert_int_equal(put(p, key, 1 + chance_below(c, 500), 0), ETCD_OK);
        }
        there[key] = !deleted;
        h->revision++;
        h->at[h->revision].key = key;
        h->at[h->revision].deleted = deleted;
    }
}

/*
 * Counts the versions that survive a compaction to `to`: all versions above it, plus each
 * key's newest version at or below it, unless that is a tombstone older than `to`.
 */
static uint64_t
history_versions(const struct revisions *h, int64_t to)
{
    bool covered[MODEL_KEYS] = {false};
    uint64_t n = 0;

    for (int64_t r = h->revision; r >= 2; r--) {
        if (r > to) {
            n++;
        } else if (!covered[h->at[r].key]) {
            covered[h->at[r].key] = true;
            n += !h->at[r].deleted || r == to;
        }
    }
    return n;
}

static enum etcd_error
defragment(struct place *p)
{
    struct call c = {.request.op = NODE_DEFRAGMENT};
    enum etcd_error error = call_now(p, &c);

    call_free(&c);
    return error;
}

static t4_status
failing_defragment(struct t4_engine *e, struct t4_call *call, int32_t *more)
{
    (void)e, (void)call;
    *more = 0;
    return T4_E_IO;
}

/* A tenant or libt4 outlives the failure, and the engine's file may have lost its name. */
static void
test_a_failed_engine_is_left_alone(void **unused)
{
    struct place p;
    uint64_t flushed;

    (void)unused;
    place_init(&p, "memory");
    p.ops.defragment = failing_defragment;
    p.options.fatal = fatal_is_counted;
    place_open(&p);
    assert_int_not_equal(defragment(&p), ETCD_OK);
    assert_int_equal(p.fatals, 1);
    flushed = mvcc_flushed_index(p.node->core.mvcc);
    for (unsigned i = 0; i < 100; i++) /* a memtable, and time to flush it */
        put(&p, i, i < 2 ? 40 * KIB : 1, 0);
    assert_int_equal(mvcc_flushed_index(p.node->core.mvcc), flushed);
    place_destroy(&p);
}

/* The engine's own records, such as its state and its counts, sort before all keys. */
static uint64_t
own_records(struct place *p)
{
    struct engine *e = p->node->core.engine;
    struct t4_slice key, value;
    struct t4_snap *s;
    struct t4_iter *it;
    uint64_t n = 0;

    assert_int_equal(engine_snap(e, &s), T4_OK);
    assert_int_equal(engine_iter(e, s, &it), T4_OK);
    while (engine_next(e, it, &key, &value) == T4_OK && key.data[0] < 'k')
        n++;
    engine_iter_end(e, it);
    engine_snap_end(e, s);
    return n;
}

static void
test_automatic_compaction(void **kind)
{
    enum { KEEP = 500, SYSTEM = 2 /* the compacted revision, and the eras */ };
    struct revisions *h = mem_zalloc(sizeof *h);
    struct chance c = {test_seed()};
    struct node_status status;
    struct place p;

    place_init(&p, *kind);
    p.options.database.compaction_mode = COMPACTION_REVISION;
    p.options.database.compaction_retention = KEEP;
    place_open(&p);
    h->revision = 1;
    for (int64_t round = 1; round <= 3; round++) {
        history_grow(&p, h, &c, round * MODEL_REVISIONS / 3);
        assert_int_equal(count_all(&p), history_versions(h, h->revision) -
                                            (uint64_t)h->at[h->revision].deleted);
        if (round == 2) { /* rebuild the engine from the log */
            place_close(&p);
            place_remove(&p, "/engine");
            place_open(&p);
        }
        atomic_fetch_add(&clock_ahead, 300 * SECOND);
        do {
            usleep(1000);
            node_status(p.node, &status);
        } while (status.compacted_revision != h->revision - KEEP);
        /* everything is flushed and compacted */
        assert_int_equal(defragment(&p), ETCD_OK);
        node_status(p.node, &status);
        assert_int_equal(status.db_records, history_versions(h, h->revision - KEEP) +
                                                SYSTEM + own_records(&p));
        assert_true(status.db_bytes <= status.db_in_use_bytes + 131072);
    }
    place_destroy(&p);
    mem_free(h);
}

/* --- entry timestamps --------------------------------------------------------------- */

static t4_status
note_time(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct byte_reader r = reader_of(bytes);
    struct entry e;

    (void)index;
    (void)error;
    assert_true(entry_decode_head(&r, &e));
    assert_true(e.time_ms >= *(uint64_t *)arg);
    *(uint64_t *)arg = e.time_ms;
    return T4_OK;
}

static void
no_remark(void *arg, bool damage, const struct error *what)
{
    (void)arg;
    (void)damage;
    fail_msg("%s", what->message);
}

static uint64_t
newest_time_ms(struct place *p)
{
    struct wal_inspection found;
    struct error error = {0};
    char path[PATH_MAX + 32];
    uint64_t time_ms = 0;

    snprintf(path, sizeof path, "%s/wal", p->bed.dir);
    if (wal_inspect(&test_env, path, 1, UINT64_MAX, note_time, no_remark, &time_ms,
                    &found, &error) != T4_OK)
        fail_msg("%s", error.message);
    return time_ms;
}

/*
 * The clock was years ahead when the server started, and was then corrected. Time-based
 * retention must not keep data for those extra years.
 */
static void
test_time_goes_on_after_a_wrong_clock(void **unused)
{
    const uint64_t hour = 3600 * SECOND;
    struct place p;
    uint64_t first;

    (void)unused;
    place_init(&p, "memory");
    atomic_store(&wall_ahead, 10 * 365 * 24 * hour);
    place_open(&p);
    assert_int_equal(put(&p, 1, 1, 0), ETCD_OK);
    first = newest_time_ms(&p);
    for (int restart = 0; restart < 2; restart++) {
        atomic_store(&wall_ahead, 0);
        atomic_fetch_add(&clock_ahead, 4 * hour);
        assert_int_equal(put(&p, 1, 1, 0), ETCD_OK);
        assert_in_range(newest_time_ms(&p), first + hour / 1000000,
                        first + 4 * hour / 1000000);
        first = newest_time_ms(&p);
        place_close(&p);
        place_open(&p);
    }
    place_destroy(&p);
}

/* --- the quota ---------------------------------------------------------------------- */

static enum etcd_error
alarm_call(struct place *p, enum node_alarm_action action, int32_t kind)
{
    struct call c = {.request.op = NODE_ALARM};
    struct node_status status;
    enum etcd_error error;

    node_status(p->node, &status);
    c.request.alarm.action = action;
    c.request.alarm.member = status.member_id;
    c.request.alarm.kind = kind;
    error = call_now(p, &c);
    call_free(&c);
    return error;
}

/* Checks the quota just before the engine thread measures the engine. */
static struct {
    t4_status (*stats)(struct t4_engine *e, struct t4_engine_stats *out);
    struct node *_Atomic node;
    _Atomic uint64_t put;     /* bytes of values acknowledged */
    _Atomic unsigned n_looks; /* checks made after a put */
    _Atomic bool too_low;     /* usage was once below the bytes put */
} quota_look;

static t4_status
looking_stats(struct t4_engine *e, struct t4_engine_stats *out)
{
    static _Thread_local bool looking;
    struct node *n = atomic_load(&quota_look.node);

    if (n != NULL && !looking) {
        uint64_t put = atomic_load(&quota_look.put); /* read before the check */
        struct node_status status;

        looking = true; /* the check asks for statistics, too */
        node_status(n, &status);
        looking = false;
        if (status.quota_used_bytes < put)
            atomic_store(&quota_look.too_low, true);
        if (put > 0)
            atomic_fetch_add(&quota_look.n_looks, 1);
    }
    return quota_look.stats(e, out);
}

/* A memtable counts until a measurement of the engine includes it, so no put is missed. */
static void
test_quota_misses_no_memtable(void **kind)
{
    struct place p;

    place_init(&p, *kind);
    quota_look.stats = p.ops.stats;
    p.ops.stats = looking_stats;
    place_open(&p);
    atomic_store(&quota_look.node, p.node);
    for (unsigned n = 0; n < 100; n++) {
        assert_int_equal(put(&p, n, 10 * KIB, 0), ETCD_OK);
        atomic_fetch_add(&quota_look.put, 10 * KIB);
    }
    assert_int_equal(compact(&p, 2), ETCD_OK); /* all of them are flushed */
    atomic_store(&quota_look.node, NULL);
    assert_true(atomic_load(&quota_look.n_looks) > 0);
    assert_false(atomic_load(&quota_look.too_low));
    atomic_store(&quota_look.put, 0);
    atomic_store(&quota_look.n_looks, 0);
    place_destroy(&p);
}

/*
 * The quota applies before a memtable is flushed. Data restored from a checkpoint or the
 * log counts too.
 */
static void
test_quota(void **kind)
{
    struct node_status status;
    struct call delete = {.request.op = NODE_DELETE_RANGE};
    struct place p;
    unsigned n = 0;

    place_init(&p, *kind);
    p.options.database.quota_bytes = 1024 * KIB;
    place_open(&p);
    while (put(&p, n, 10 * KIB, 0) == ETCD_OK) {
        node_status(p.node, &status);
        assert_true(status.quota_used_bytes < 1024 * KIB + 64 * KIB);
        n++;
    }
    assert_in_range(n, 40, 103);
    node_status(p.node, &status);
    assert_true(status.nospace && !status.disk_full);
    assert_int_equal(status.n_alarms, 1);
    assert_int_equal(put(&p, 0, 1, 0), ETCD_NO_SPACE);
    assert_int_equal(grant(&p, 1, 100), ETCD_NO_SPACE);
    assert_int_equal(count_all(&p), n);
    place_close(&p);
    place_open(&p);
    assert_true(nospace(&p));
    assert_int_equal(put(&p, 0, 1, 0), ETCD_NO_SPACE);

    /* If the alarm is cleared without making room, the next write raises it again. */
    assert_int_equal(alarm_call(&p, NODE_ALARM_DEACTIVATE, ALARM_NOSPACE), ETCD_OK);
    assert_false(nospace(&p));
    /* Once flushed, the same keys may take slightly less space. 20 KiB fits in neither case. */
    assert_int_equal(put(&p, 0, 20 * KIB, 0), ETCD_NO_SPACE);
    assert_true(nospace(&p));

    delete.request.delete_range.key = slice_of("", 1);
    delete.request.delete_range.range_end = slice_of("", 1);
    assert_int_equal(call_now(&p, &delete), ETCD_OK);
    call_free(&delete);
    assert_int_equal(compact(&p, (int64_t)n + 2), ETCD_OK);
    assert_int_equal(put(&p, 0, 1, 0), ETCD_NO_SPACE); /* room alone does not clear it */
    assert_int_equal(alarm_call(&p, NODE_ALARM_DEACTIVATE, ALARM_NOSPACE), ETCD_OK);
    for (unsigned i = 0; i < n / 2; i++)
        assert_int_equal(put(&p, i, 10 * KIB, 0), ETCD_OK);
    assert_false(nospace(&p));
    place_destroy(&p);
}

int
main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_writers_wait_for_the_flush),
        cmocka_unit_test(test_each_slice_lets_writers_in),
        cmocka_unit_test(test_nobody_waits_for_a_large_deletion),
        cmocka_unit_test(test_a_full_engine_sets_the_waiting_going),
        cmocka_unit_test(test_every_physical_compaction_ends),
        cmocka_unit_test(test_start_on_a_full_disk),
        cmocka_unit_test(test_compaction_makes_room_in_a_full_engine),
        cmocka_unit_test(test_a_compaction_survives_a_restart),
        cmocka_unit_test(test_stop_answers_a_compaction_on_its_way),
        cmocka_unit_test(test_stop_under_load),
        cmocka_unit_test(test_a_lease_does_not_expire_before_it_is_known),
        cmocka_unit_test(test_remainders_never_shorten_a_lease),
        cmocka_unit_test(test_extreme_leases),
        cmocka_unit_test(test_many_leases_expire_at_once),
        cmocka_unit_test(test_long_reads_do_not_stop_writes),
        cmocka_unit_test(test_a_failed_log_is_not_a_full_disk),
        cmocka_unit_test(test_a_failed_engine_is_left_alone),
        cmocka_unit_test(test_a_lost_log_is_noticed),
        cmocka_unit_test(test_a_long_range_counts_once),
        cmocka_unit_test_prestate(test_automatic_compaction, "memory"),
        cmocka_unit_test_prestate(test_automatic_compaction, "lmdb"),
        cmocka_unit_test(test_time_goes_on_after_a_wrong_clock),
        cmocka_unit_test_prestate(test_quota_misses_no_memtable, "memory"),
        cmocka_unit_test_prestate(test_quota_misses_no_memtable, "lmdb"),
        cmocka_unit_test_prestate(test_quota, "memory"),
        cmocka_unit_test_prestate(test_quota, "lmdb"),
    };

    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    node_bed_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}

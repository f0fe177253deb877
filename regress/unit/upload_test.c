/*
 * upload_test.c - what a single server sends to its disk and its store, and when.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "commit_bed.h"

#include "log/leadership/lag.h"

/* Returns once the store thread has done or begun all that is due by then. */
static void
pass(uint64_t ns)
{
    clock_ahead += ns;
    for (int i = 0; i < 3; i++)
        leadership_place(here.node->core.leadership, &(struct chain_floor){0},
                         &(struct error){0});
}

/* Under LOCAL, the response may leave before the store thread hears of the entry. */
static void
write_key(unsigned key, size_t bytes)
{
    assert_int_equal(put(&here, key, bytes, 0), ETCD_OK);
    AWAIT(status_now().leadership.synced_index == status_now().index);
    pass(0);
}

static void
await_uploads(int64_t segments)
{
    AWAIT(status_now().leadership.object_index == status_now().index);
    pass(0);
    assert_int_equal(metric(&here, METRIC_STORE_SEGMENTS), segments);
    assert_int_equal(status_now().leadership.waiting_bytes, 0);
}

static struct leadership_recollection
recollection(void)
{
    struct leadership_recollection memory;

    assert_int_equal(leadership_recall(env_posix(), here.bed.dir, &memory, NULL), T4_OK);
    return memory;
}

static void
test_a_segment_leaves_when_it_is_old_full_or_needed(void **unused)
{
    struct lag_history lag;
    struct wal_inspection log;
    struct call durable;

    (void)unused;
    prepare(RULE_LOCAL);
    here.options.lead.segment_bytes = 64 * KIB;
    start();
    for (int round = 1; round <= 2; round++) {
        write_key(1, 10);
        pass(10 * SECOND - 1);
        write_key(2, 10);
        assert_int_equal(status_now().leadership.waiting_ns, 10 * SECOND - 1);
        pass(1);
        await_uploads(round);
        pass(5 * SECOND);
    }
    node_lag_history(here.node, &lag);
    assert_int_equal(lag.peak_ms[lag.newest % LAG_MINUTES], 10000);
    write_key(3, 64 * KIB);
    await_uploads(3);

    /* The directory notes the chain's end on request, or else once a minute, if it has room. */
    for (int i = 0; i < 4; i++) {
        if (i == 1)
            leadership_remember(here.node->core.leadership);
        pass(i == 3 ? 61 * SECOND : 0);
        put_begin(&durable, 4, true);
        assert_int_equal(call_end(&durable), ETCD_OK);
        await_uploads(4 + i);
        assert_int_equal(recollection().place.last_index == status_now().index, i % 2);
    }
    stop();
    assert_true(stored_lock().released);
    assert_int_equal(stored_lock().released_index, 9);
    assert_int_equal(recollection().lock_counter, stored_lock().counter);
    wal_inspect(env_posix(),
                strcat(strcpy((char[PATH_MAX + 8]){0}, here.bed.dir), "/wal"), 0, 0, NULL,
                NULL, NULL, &log, NULL);
    assert_int_equal(log.object_frontier, 9);
    clean_up(0);
}

static void
test_the_lease_is_kept_while_it_is_used(void **unused)
{
    struct proof proof;
    struct call held;
    unsigned writes;

    (void)unused;
    prepare(RULE_OBJECT);
    start();
    write_key(1, 10);
    store_control("hold put wal/"); /* renewals do not wait for a segment */
    put_begin(&held, 2, false);
    proof_begin(&proof);
    assert_true(proof_end(&proof));
    assert_false(call_is_done(&held));
    store_control("");
    assert_int_equal(call_end(&held), ETCD_OK);

    /* Reading renews it.  Only every five minutes the lock is told where the chain ends. */
    writes = requests("put " LOCK_KEY);
    for (int seconds = 3; seconds <= 306; seconds += 3) {
        pass(3 * SECOND);
        assert_true(node_is_proven(here.node));
        assert_int_equal(requests("put " LOCK_KEY), writes + (seconds >= 300));
    }
    assert_int_equal(stored_lock().released_index, 2);

    for (int round = 0; round < 2; round++) {
        uint64_t lease_clock;
        int64_t renewals;

        for (int seconds = 0; seconds < 66 && stored_lock().lease_ms > 0; seconds += 3)
            pass(3 * SECOND);
        assert_int_equal(stored_lock().lease_ms, 0);
        renewals = metric(&here, METRIC_STORE_RENEWALS);
        if (round == 1) { /* an idle server only checks its store, every ten seconds */
            pass(10 * SECOND);
            writes = requests("");
            pass(9 * SECOND);
            assert_int_equal(requests(""), writes);
        }
        assert_false(node_is_proven(here.node)); /* others no longer wait for it */
        proof_begin(&proof);
        assert_true(proof_end(&proof));
        assert_int_equal(stored_lock().lease_ms, 6000);
        assert_in_range(metric(&here, METRIC_STORE_RENEWALS) - renewals, 1, 3);
        lease_clock = core_lease_now(&here.node->core);
        pass(SECOND);
        assert_int_equal(core_lease_now(&here.node->core), lease_clock + SECOND);
    }

    /* A request that waits for proof is not forgotten when a look fails. */
    store_control("denied");
    proof_begin(&proof);
    pass(0);
    store_control("");
    pass(SECOND / 2);
    assert_true(proof_end(&proof));
    clean_up(0);
}

enum change { NOTHING, CLAIM, HANDOVER, RIVAL, NEWER_FORMAT, DELETED, DAMAGED, CHANGES };

static void
change_lock(enum change change)
{
    struct lock_object lock = stored_lock();

    lock.claimant = change == CLAIM ? 77 : change == HANDOVER ? HANDOVER_CLAIMANT : 0;
    lock.term += change == RIVAL;
    lock.holder += change == RIVAL;
    lock.data_format += change == NEWER_FORMAT ? 100 : 0;
    if (change == DELETED)
        (void)object_remove(bucket, (struct t4_slice[]){slice_str(LOCK_KEY)}, 1, 0, NULL);
    else if (change == DAMAGED)
        store_object(LOCK_KEY, slice_str("damage"));
    else if (change != NOTHING)
        store_lock(lock);
}

/* A lease needs a look at the lock every three seconds, a host every five, and others rarely. */
static void
test_changes_of_the_lock_are_noticed(void **unused)
{
    (void)unused;
    for (unsigned n = 0; n < 4 * CHANGES; n++) {
        bool is_local = n & 1, is_hosted = n & 2, looks = !is_local || is_hosted;
        enum change change = n / 4;
        unsigned reads;

        if (!looks && change != NOTHING)
            continue;
        prepare(is_local ? RULE_LOCAL : RULE_OBJECT);
        here.options.hand_over = is_hosted ? count_handover : NULL;
        here.options.lock_wanted = is_hosted ? count_lock_wish : NULL;
        start();
        pass(0);
        change_lock(change);
        reads = requests("");
        pass((is_local ? 5 : 3) * SECOND - 1);
        assert_int_equal(requests(""), reads);
        pass(1);
        assert_int_equal(requests("") > reads, looks);
        assert_int_equal(handovers, change == HANDOVER && is_hosted);
        assert_int_equal(lock_wishes, handovers);
        if (change == HANDOVER || (change == CLAIM && !is_local))
            assert_int_equal(stored_lock().claimant, 0);
        if (change == RIVAL)
            AWAIT(deposals == 1);
        if (change == NEWER_FORMAT)
            AWAIT(here.fatals == 1);
        if (looks &&
            change >= DELETED) { /* three checks confirm it, and then it is put back */
            pass(SECOND);
            pass(SECOND);
            assert_int_equal(metric(&here, METRIC_STORE_LOSSES), 1);
            assert_int_equal(stored_lock().released, !is_local);
        }
        if (change <= HANDOVER || (is_local && change >= DELETED))
            write_key(1, 10);
        clean_up(change == NEWER_FORMAT);
    }
}

static void
test_a_deposed_server_ends_its_waits(void **unused)
{
    struct proof proof;

    (void)unused;
    prepare(RULE_OBJECT);
    start();
    pass(0); /* a new leader may still be writing its rule into the lock */
    store_control("hold any " LOCK_KEY);
    change_lock(RIVAL);
    proof_begin(&proof);
    store_control("");
    AWAIT(deposals == 1);
    assert_int_equal(proof.outcome, FAILED);
    assert_int_equal(put(&here, 1, 10, 0), ETCD_NO_LEADER);
    clean_up(0);
}

/* Under LOCAL it was acknowledged, and only this server's memory still has it. */
static void
test_a_write_is_damaged_before_its_upload(void **unused)
{
    struct call lost;

    (void)unused;
    prepare(RULE_OBJECT);
    start();
    disk.garbles = true;
    put_begin(&lost, 666, false);
    AWAIT(here.fatals == 1);
    stop();
    assert_int_equal(call_end(&lost), ETCD_UNKNOWN_OUTCOME);
    clean_up(1);

    prepare(RULE_LOCAL);
    start();
    disk.garbles = true;
    write_key(1, 10);
    write_key(666, 10);
    pass(10 * SECOND);
    AWAIT(status_now().leadership.object_index == 1);
    assert_int_equal(put(&here, 2, 10, 0), ETCD_BACKLOG_FULL);
    disk.garbles = false;
    pass(SECOND);
    assert_true(leadership_is_stuck(here.node->core.leadership));
    pass(SECOND);
    await_uploads(2);
    write_key(2, 10);
    clean_up(0);
}

/* Only the keeper uses this member, so it has no lock. */
[[gnu::no_sanitize_thread]] static bool
keeper_has_seen_log(void)
{
    return here.node->limits.log_folder.inode != 0;
}

/* An exit would lose the write that only this server's memory still has. */
static void
test_the_log_is_removed_before_its_upload(void **unused)
{
    char log[PATH_MAX + 32], aside[PATH_MAX + 32];

    (void)unused;
    prepare(RULE_LOCAL);
    here.options.store_is_built_in = true;
    start();
    write_key(1, 10);
    AWAIT(keeper_has_seen_log());
    snprintf(log, sizeof log, "%s/wal", here.node->core.data_dir);
    snprintf(aside, sizeof aside, "%s/aside", here.node->core.data_dir);
    assert_int_equal(rename(log, aside), 0);
    AWAIT(here.node->limits.log_is_gone);
    pass(10 * SECOND);
    AWAIT(leadership_is_stuck(here.node->core.leadership) || here.fatals > 0);
    assert_int_equal(here.fatals, 0);
    assert_int_equal(put(&here, 2, 10, 0), ETCD_LOG_IS_GONE);
    assert_int_equal(rename(aside, log), 0);
    AWAIT(!here.node->limits.log_is_gone);
    pass(10 * SECOND);
    await_uploads(1);
    write_key(2, 10);
    clean_up(0);
}

static void
test_the_log_is_removed_before_its_next_segment(void **unused)
{
    char log[PATH_MAX + 32], aside[PATH_MAX + 32];
    struct call waiting;
    int outcome;

    (void)unused;
    prepare(RULE_LOCAL);
    here.options.store_is_built_in = true;
    start();
    write_key(1, 10);
    AWAIT(here.node->limits.log_folder.inode != 0);
    snprintf(log, sizeof log, "%s/wal", here.node->core.data_dir);
    snprintf(aside, sizeof aside, "%s/aside", here.node->core.data_dir);
    assert_int_equal(rename(log, aside), 0);
    wal_roll(here.node->core.wal);
    put_begin(&waiting, 2, false);
    AWAIT(here.node->limits.log_is_gone || here.fatals > 0);
    assert_int_equal(here.fatals, 0);
    assert_int_equal(rename(aside, log), 0);
    outcome = call_end(&waiting); /* it is refused if the keeper has noticed first */
    assert_true(outcome == ETCD_OK || outcome == ETCD_LOG_IS_GONE);
    AWAIT(!here.node->limits.log_is_gone);
    write_key(3, 10);
    assert_int_equal(here.fatals, 0);
    clean_up(0);
}

static void
test_the_built_in_store_may_be_full(void **unused)
{
    struct call durable;
    unsigned tries;

    (void)unused;
    prepare(RULE_LOCAL);
    here.options.store_is_built_in = true;
    here.options.lead.upload_age_ns = 10 * MILLISECOND;
    start();
    pass(300 * SECOND);
    stop();
    assert_int_equal(requests("put"), 0); /* a new, idle server writes nothing */
    store_control("full");
    start();
    write_key(1, 10);
    clock_ahead += 10 * MILLISECOND; /* the store thread keeps this time by itself */
    AWAIT(status_now().leadership.degraded);
    pass(0);
    tries = requests("put");
    put_begin(&durable, 2, true);
    AWAIT(status_now().leadership.synced_index == 2);
    pass(9 * SECOND);
    assert_int_equal(requests("put"), tries);
    stop();
    assert_int_equal(call_end(&durable), ETCD_UNKNOWN_OUTCOME);
    assert_false(recollection().all_in_store);
    store_control("");
    start();
    assert_int_equal(count_all(&here), 2);
    stop();
    assert_true(recollection().all_in_store && stored_lock().released);
    assert_int_equal(stored_lock().released_index, 2);
    start();
    assert_false(stored_lock().released); /* before the first write */
    stop();
    assert_true(recollection().all_in_store && stored_lock().released);
    store_control("full");
    start();
    assert_true(status_now().leadership.degraded && stored_lock().released);
    store_control("");
    clock_ahead += 11 * SECOND;
    AWAIT(!status_now().leadership.degraded); /* without a write */
    assert_false(stored_lock().released);
    stop();
    store_control("full");
    start();
    put_begin(&durable, 3, false);
    assert_int_equal(call_end(&durable), ETCD_STORE_IS_UNWRITABLE);
    stop();
    assert_true(recollection().all_in_store && stored_lock().released);
    for (int step = 0; step < 2;
         step++) { /* it gets the lock, and fails at a later step */
        store_control(step == 0 ? "fail put " MANIFEST_KEY " 1000000 denied"
                                : "fail put wal/ 1000000 denied");
        start();
        assert_true(status_now().leadership.degraded && !stored_lock().released);
        store_control("");
        clock_ahead += 11 * SECOND;
        AWAIT(put(&here, 3, 10, 0) == ETCD_OK);
        assert_int_equal(stored_lock().term, here.node->core.term);
        stop();
    }
    clean_up(0);
}

static void
client_put_begin(struct call *c, unsigned key)
{
    put_prepare(c, key, 10);
    c->request.origin.via = VIA_API;
    call_start(&here, c);
}

static void
set_loss(enum loss_level level)
{
    store_loss_set(&here.node->core, &(struct store_loss){level, "sst/1 is missing"});
}

static void
test_writes_await_the_repair_of_the_store(void **unused)
{
    struct call first, second;
    uint64_t index, lease_clock;

    (void)unused;
    prepare(RULE_OBJECT);
    start();
    write_key(1, 10);
    store_control("hold put wal/");
    client_put_begin(&first, 2); /* it is on its way when the loss is found */
    AWAIT(status_now().leadership.synced_index == 2);
    set_loss(LOSS_OF_RECOVERY);
    store_control("");
    assert_int_equal(put(&here, 3, 10, 0), ETCD_OK); /* the server's own */
    assert_false(call_is_done(&first));
    index = status_now().index;

    client_put_begin(&second, 4);
    AWAIT(here.node->core.repair_clock.until_ns != UINT64_MAX);
    lease_clock = core_lease_now(&here.node->core);
    pass(3 * SECOND);
    assert_int_equal(call_end(&second), ETCD_STORE_IS_INCOMPLETE);
    assert_int_equal(core_lease_now(&here.node->core), lease_clock);
    assert_int_equal(status_now().index, index);

    client_put_begin(&second, 4);
    set_loss(LOSS_OF_HISTORY);
    assert_int_equal(call_end(&first), ETCD_OK);
    assert_int_equal(call_end(&second), ETCD_OK);
    set_loss(LOSS_OF_RECOVERY);
    client_put_begin(&second, 5);
    stop();
    assert_int_equal(call_end(&second), ETCD_STOPPED);
    clean_up(0);
}

static void
test_segments_of_the_log_end_by_age(void **unused)
{
    (void)unused;
    for (uint64_t age = 0; age <= 4; age += 4) {
        prepare(RULE_OBJECT);
        here.options.wal.segment_age_ns = age * SECOND;
        start();
        for (uint64_t i = 0; i < 10; i++, pass(SECOND)) {
            write_key(1, 10);
            AWAIT(!wal_wants_segment(here.node->core.wal));
            AWAIT(wal_segments(here.node->core.wal) == 2 + (age > 0 ? i / age : 0));
        }
        clean_up(0);
    }
}

/* An evaluated write cannot be refused any more. */
static void
test_a_write_waits_for_its_disk(void **unused)
{
    struct call c;

    (void)unused;
    prepare(RULE_LOCAL);
    start();
    disk.hangs = true;
    put_begin(&c, 1, false);
    AWAIT(waits_for_disk());
    disk.hangs = false;
    assert_int_equal(call_end(&c), ETCD_OK);
    AWAIT(!waits_for_disk());
    for (int stops = 0; stops <= 1; stops++) {
        AWAIT(!nospace(&here) && !wal_wants_segment(here.node->core.wal));
        node_hold_sync(here.node, true);
        put_begin(&c, 2, false);
        AWAIT(here.node->log_buffer.unsynced_bytes > 0);
        disk.is_full = true;
        node_hold_sync(here.node, false);
        AWAIT(wal_nospace(here.node->core.wal) || nospace(&here));
        assert_false(call_is_done(&c));
        if (stops)
            stop();
        disk.is_full = false;
        assert_int_equal(call_end(&c), stops ? ETCD_UNKNOWN_OUTCOME : ETCD_OK);
    }
    clean_up(1);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_segment_leaves_when_it_is_old_full_or_needed),
        cmocka_unit_test(test_the_lease_is_kept_while_it_is_used),
        cmocka_unit_test(test_changes_of_the_lock_are_noticed),
        cmocka_unit_test(test_a_deposed_server_ends_its_waits),
        cmocka_unit_test(test_a_write_is_damaged_before_its_upload),
        cmocka_unit_test(test_the_log_is_removed_before_its_upload),
        cmocka_unit_test(test_the_log_is_removed_before_its_next_segment),
        cmocka_unit_test(test_the_built_in_store_may_be_full),
        cmocka_unit_test(test_writes_await_the_repair_of_the_store),
        cmocka_unit_test(test_segments_of_the_log_end_by_age),
        cmocka_unit_test(test_a_write_waits_for_its_disk),
    };

    node_bed_init();
    return cmocka_run_group_tests(tests, NULL, NULL);
}

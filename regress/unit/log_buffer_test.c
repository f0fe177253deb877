/*
 * log_buffer_test.c - when a group waits for more writers.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <sched.h>

#include "node/commit/gather_int.h"
#include "node/commit/log_buffer_int.h"

#define FOREVER_NS UINT64_C(86400000000000)
#define MS UINT64_C(1000000)

static struct log_buffer buffer;
static _Atomic uint32_t
    committed; /* entries in the last group; 0: it has not been taken */

static void
append(int entries)
{
    static struct published after;

    while (entries-- > 0) {
        after.index++;
        log_buffer_append(&buffer, &after, slice_str("entry"));
    }
}

static uint32_t
commit(uint64_t gather_ns)
{
    struct log_group *group;

    CHECK(log_buffer_take(&buffer, gather_ns, false, &group) == LOG_GROUP);
    committed = group->wal.entries;
    log_buffer_done(&buffer, group);
    return committed;
}

static void *
commit_patiently(void *unused)
{
    commit(FOREVER_NS);
    return unused;
}

/*
 * Returns true once the thread waits for more entries, false if it commits without them.
 */
static bool
starts_to_gather(struct thread *thread)
{
    bool gathers = false;

    committed = 0;
    thread_start(thread, "sync", commit_patiently, NULL);
    while (!gathers && committed == 0) {
        sched_yield();
        mutex_lock(&buffer.lock);
        gathers = buffer.thread == SYNC_GATHERING;
        mutex_unlock(&buffer.lock);
    }
    return gathers;
}

static void
test_only_many_writers_wait_for_each_other(void **unused)
{
    struct thread thread;

    (void)unused;
    log_buffer_init(&buffer);
    append(4);
    commit(0);
    append(1);
    assert_false(starts_to_gather(&thread));
    thread_join(&thread);

    append(8);
    commit(0);
    append(7);
    assert_true(starts_to_gather(&thread));
    assert_false(log_buffer_kick(&buffer));
    append(1);
    assert_true(log_buffer_kick(&buffer));
    thread_join(&thread);
    assert_int_equal(committed, 8);

    append(6); /* two writers have left */
    assert_int_equal(commit(1000), 6);

    append(1); /* the burst has ended */
    assert_int_equal(commit(FOREVER_NS), 1);

    append(6);
    commit(0);
    append(2);
    assert_true(starts_to_gather(&thread));
    log_buffer_stop(&buffer);
    thread_join(&thread);
    assert_int_equal(committed, 2);
    log_buffer_free(&buffer);
}

/* Returns the wait that writes at a steady rate settle on, after a burst of 12. */
static uint64_t
settled_ns(uint64_t per_second, uint64_t sync_ns, uint64_t most_ns)
{
    uint64_t apart_ns = 1000 * MS / per_second, ns = 0;
    uint32_t writers = 12;

    for (int i = 0; i < 1000; i++) {
        uint64_t during_sync = sync_ns / apart_ns,
                 until_gathered_ns = (writers - during_sync) * apart_ns;

        ns = gather_writes_ns(writers, sync_ns, most_ns);
        if (ns > until_gathered_ns)
            ns = until_gathered_ns;
        writers = (uint32_t)(2 * during_sync + ns / apart_ns);
    }
    return ns;
}

static void
test_the_wait_follows_the_load(void **unused)
{
    (void)unused;
    assert_int_equal(settled_ns(100, MS, 8 * MS), 0);
    assert_in_range(settled_ns(1000, MS, 8 * MS), 0, 2 * MS);
    assert_int_equal(settled_ns(2500, MS / 2, 8 * MS), 8 * MS);
    assert_int_equal(settled_ns(13000, MS / 10, 8 * MS), 8 * MS);
}

static void
test_the_wait_has_limits(void **unused)
{
    (void)unused;
    for (uint32_t writers = 0; writers < 100; writers++) {
        assert_int_equal(gather_writes_ns(writers, 5 * MS, 0), 0);
        assert_int_equal(gather_writes_ns(writers, 5 * MS, MS), MS);
    }
    assert_int_equal(gather_writes_ns(9, MS / 10, 8 * MS), 4 * MS / 10);
    assert_int_equal(gather_writes_ns(9, 5 * MS, 8 * MS), 2 * MS);
    assert_int_equal(gather_writes_ns(1000, MS, 50 * MS), 50 * MS);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_many_writers_wait_for_each_other),
        cmocka_unit_test(test_the_wait_follows_the_load),
        cmocka_unit_test(test_the_wait_has_limits),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

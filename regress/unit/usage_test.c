/*
 * usage_test.c - the rule of fairness, quotas, recent figures and the table of accounts.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <stdio.h>
#include <string.h>

#include "base/env/peer.h"
#include "base/log.h"
#include "base/units.h"
#include "base/usage/budget.h"
#include "base/usage/usage.h"

#define POOL USAGE_WATCHERS
#define CAPACITY 100000u

static struct usage *table;
static struct usage_account *server;
static uint64_t now;

static uint64_t
clock_ns(void)
{
    return now;
}

static int
set_up(void **state)
{
    (void)state;
    now = HOUR;
    table = usage_new(1, clock_ns);
    server = usage_server(table);
    usage_set_limit(server, POOL, CAPACITY);
    return 0;
}

static int
tear_down(void **state)
{
    (void)state;
    usage_free(table);
    return 0;
}

static struct usage_account *
numbered(struct usage_account *parent, enum usage_kind kind, unsigned i)
{
    char name[16];

    snprintf(name, sizeof name, "%u", i);
    return usage_account_get(parent, kind, slice_str(name));
}

static struct usage_account *
user(unsigned i)
{
    return numbered(server, USAGE_USER, i);
}

/* Takes all that the account can get, and returns what it holds. */
static uint64_t
grab(struct usage_account *a)
{
    for (uint64_t n = 2 * CAPACITY; n > 0; n /= 2)
        while (usage_charge(a, POOL, n) == NULL)
            continue;
    return usage_held(a, POOL);
}

static void
leave(struct usage_account *a)
{
    usage_release(a, POOL, usage_held(a, POOL));
    usage_account_unref(a);
}

static void
the_largest_is_refused_and_a_smaller_one_fits(void **state)
{
    struct usage_account *ann = user(0), *bob = user(1);
    const struct usage_refusal *refusal;
    struct usage_figures figures;

    (void)state;
    assert_null(usage_charge(ann, POOL, CAPACITY));
    assert_false(usage_has_room(ann, POOL, 1));
    refusal = usage_charge(ann, POOL, 1);
    assert_ptr_equal(refusal, usage_refusal_of(POOL, false));
    assert_non_null(strstr(refusal->text, "(limit: watchers)"));
    assert_null(usage_charge(bob, POOL, CAPACITY / 10));
    assert_non_null(usage_charge(ann, POOL, 1));
    usage_figures(ann, POOL, &figures);
    assert_int_equal(figures.amount, CAPACITY);
    assert_int_equal(figures.refusals, 2);
    leave(bob);
    usage_release(ann, POOL, 1);
    assert_null(usage_charge(ann, POOL, 1));
    leave(ann);
    assert_int_equal(usage_held(server, POOL), 0);
}

static void
only_one_of_two_refused_reads_starts_again(void **state)
{
    struct usage_account *ann = user(0);
    struct budget first = {.account = ann}, second = {.account = ann};
    uint64_t patience = MILLISECOND;

    (void)state;
    usage_set_limit(server, USAGE_WORK_MEMORY, 16 * MIB);
    budget_reserve_room(&first, 14 * MIB, &patience);
    assert_int_equal(patience, MILLISECOND);
    budget_reserve_room(&second, 14 * MIB, &patience);
    assert_int_equal(patience, 0);
    for (int i = 0; i < 12; i++)
        assert_true(budget_hold(&first, MIB));
    assert_int_equal(usage_held(ann, USAGE_WORK_MEMORY), 14 * MIB);
    budget_release_room(&first, UINT64_MAX);
    budget_reset(&first);
    assert_int_equal(usage_held(server, USAGE_WORK_MEMORY), 0);
    leave(ann);
}

static void
many_greedy_accounts_leave_room_and_stay_bounded(void **state)
{
    struct usage_account *greedy[200], *modest = user(1000), *root = user(1001);

    (void)state;
    for (unsigned i = 0; i < 200; i++)
        grab(greedy[i] = user(i));
    assert_true(grab(modest) >= 2);
    assert_true(usage_held(server, POOL) <= CAPACITY + CAPACITY / 4);
    usage_set_privileged(root, true);
    usage_set_limit(root, POOL, 0);
    assert_in_range(grab(root), CAPACITY / 4, CAPACITY / 4 + 1);
    for (unsigned i = 0; i < 200; i++)
        leave(greedy[i]);
    leave(modest);
    assert_int_equal(grab(root), CAPACITY);
    leave(root);
}

static void
an_overdraft_leaves_the_reserve_to_others(void **state)
{
    struct usage_account *ann = user(0), *bob = user(1);

    (void)state;
    usage_force(ann, POOL, 5 * CAPACITY);
    assert_non_null(usage_charge(ann, POOL, 1));
    assert_in_range(grab(bob), CAPACITY / 10, CAPACITY / 8);
    leave(ann);
    assert_int_equal(grab(bob), CAPACITY);
    leave(bob);
}

static void
a_database_with_many_users_counts_as_one(void **state)
{
    struct usage_account *big = numbered(server, USAGE_DATABASE, 0);
    struct usage_account *small = numbered(server, USAGE_DATABASE, 1);
    struct usage_account *first = numbered(big, USAGE_USER, 0);
    struct usage_account *second = numbered(big, USAGE_USER, 1);
    struct usage_account *other = numbered(small, USAGE_USER, 0);

    (void)state;
    assert_int_equal(grab(first), CAPACITY);
    assert_int_equal(grab(second), 0);
    usage_set_limit(small, POOL, 100);
    assert_int_equal(grab(other), 100);
    leave(first);
    leave(second);
    leave(other);
    leave(big);
    leave(small);
}

static void
quotas_bound_what_is_held_and_the_rate(void **state)
{
    struct usage_account *ann = user(0);
    unsigned done = 0;

    (void)state;
    usage_set_limit(ann, POOL, 3);
    assert_int_equal(grab(ann), 3);
    assert_ptr_equal(usage_charge(ann, POOL, 1), usage_refusal_of(POOL, true));
    usage_set_limit(ann, USAGE_REQUESTS, 50);
    for (unsigned ms = 0; ms < 10000; ms++, now += MILLISECOND)
        while (usage_try_spend(ann, USAGE_REQUESTS, 1, now) == NULL)
            done++;
    assert_in_range(done, 549, 550); /* a burst, and ten seconds */
    leave(ann);
}

static void
the_recent_figure_follows_the_rate(void **state)
{
    struct usage_account *ann = user(0);
    struct usage_figures figures;

    (void)state;
    for (unsigned ms = 0; ms < 30000; ms++, now += MILLISECOND)
        usage_spend(ann, USAGE_REQUESTS, 1);
    usage_figures(ann, USAGE_REQUESTS, &figures);
    assert_in_range(figures.per_second, 900, 1100);
    now += 20 * SECOND;
    assert_in_range(usage_recent(ann, USAGE_REQUESTS), 1, 50);
    now += HOUR;
    usage_figures(server, USAGE_REQUESTS, &figures);
    assert_int_equal(figures.per_second, 0);
    assert_int_equal(figures.amount, 30000);
    leave(ann);
}

static void
the_table_is_bounded(void **state)
{
    static struct usage_account *held[USAGE_ACCOUNTS_MAX / 2];
    struct usage_account **list, *ann;
    size_t n;

    (void)state;
    for (unsigned i = 0; i < USAGE_ACCOUNTS_MAX / 2; i++)
        held[i] = numbered(server, USAGE_ADDRESS, i);
    assert_int_equal(usage_account_kind(held[USAGE_ACCOUNTS_MAX / 2 - 1]), USAGE_OTHERS);
    ann = user(0);
    assert_int_equal(usage_account_kind(ann), USAGE_USER);
    for (unsigned i = 0; i < USAGE_ACCOUNTS_MAX / 2; i++)
        usage_account_unref(held[i]);
    list = usage_list(table, &n);
    assert_ptr_equal(list[0], server);
    assert_int_equal(n, 4 + USAGE_IDLE_MAX);
    usage_list_free(list, n);
    assert_null(usage_account_find(server, USAGE_ADDRESS, slice_str("0")));
    leave(ann);
}

static void
expect_network(struct peer p, const char *expected)
{
    char name[PEER_NETWORK_BYTES];

    peer_network(&p, name);
    assert_string_equal(name, expected);
}

static void
an_address_is_what_one_client_controls(void **state)
{
    (void)state;
    expect_network((struct peer){.host = "192.0.2.1"}, "192.0.2.1");
    expect_network((struct peer){.host = "2001:db8:0:7:1:2:3:4"}, "2001:db8:0:7::/64");
    expect_network((struct peer){.host = "::1"}, "::1");
    expect_network((struct peer){.host = "unix", .has_uid = true, .uid = 7}, "unix:7");
}

static void
accounts_cannot_fill_every_pool_of_memory(void **state)
{
    const enum usage_pool pools[] = {USAGE_WORK_MEMORY, USAGE_BACKLOG,
                                     USAGE_RESPONSE_MEMORY};
    const uint64_t capacity = 64 << 20;
    struct usage_account *modest = user(9);

    (void)state;
    for (int accounts = 1; accounts <= 3; accounts++) {
        struct usage_account *greedy[3];

        for (int i = 0; i < 3; i++) {
            greedy[i] = user(i % accounts);
            usage_set_limit(server, pools[i], capacity);
            assert_int_equal(usage_charge(greedy[i], pools[i], capacity) == NULL, i < 2);
        }
        assert_true(usage_has_room(greedy[0], USAGE_RESPONSE_MEMORY, 1000));
        assert_true(usage_has_room(modest, USAGE_RESPONSE_MEMORY, capacity / 8));
        usage_force(greedy[2], USAGE_WATCH_MEMORY, capacity);
        assert_true(usage_has_room(modest, USAGE_RESPONSE_MEMORY, capacity / 16));
        usage_release(greedy[2], USAGE_WATCH_MEMORY, capacity);
        usage_release(greedy[1], USAGE_BACKLOG, capacity);
        assert_true(usage_has_room(greedy[2], USAGE_RESPONSE_MEMORY, capacity));
        usage_release(greedy[0], USAGE_WORK_MEMORY, capacity);
        for (int i = 0; i < 3; i++)
            usage_account_unref(greedy[i]);
    }
    /* Many streams wait for the same events. */
    usage_set_limit(server, USAGE_EVENT_MEMORY, capacity / 4);
    usage_force(modest, USAGE_EVENT_MEMORY, 100 * capacity);
    assert_true(usage_has_room(modest, USAGE_WORK_MEMORY, capacity));
    usage_release(modest, USAGE_EVENT_MEMORY, 100 * capacity);
    usage_account_unref(modest);
}

int
main(void)
{
#define TEST(f) cmocka_unit_test_setup_teardown(f, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(the_largest_is_refused_and_a_smaller_one_fits),
        TEST(only_one_of_two_refused_reads_starts_again),
        TEST(many_greedy_accounts_leave_room_and_stay_bounded),
        TEST(an_overdraft_leaves_the_reserve_to_others),
        TEST(a_database_with_many_users_counts_as_one),
        TEST(accounts_cannot_fill_every_pool_of_memory),
        TEST(quotas_bound_what_is_held_and_the_rate),
        TEST(the_recent_figure_follows_the_rate),
        TEST(the_table_is_bounded),
        TEST(an_address_is_what_one_client_controls),
    };

    log_configure(LOG_LEVEL_ERROR, LOG_FORMAT_TEXT);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

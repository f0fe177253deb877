/*
 * guests_test.c - what hosted databases share: accounts, limits, memory and turns.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>

#include "base/env/peer.h"
#include "base/log.h"
#include "base/units.h"
#include "base/usage/connections.h"
#include "base/usage/guests.h"
#include "fleet/cluster_int.h"

#define POOL USAGE_LEASES
#define CAPACITY 100000u

static struct usage *table;
static struct usage_account *server, *blue, *green, *held[2048];
static size_t n_held;

static uint64_t
clock_ns(void)
{
    return HOUR;
}

static struct usage_account *
hold(struct usage_account *a)
{
    return held[n_held++] = a;
}

static int
set_up(void **state)
{
    (void)state;
    table = usage_new(1, clock_ns);
    server = usage_server(table);
    usage_set_limit(server, POOL, CAPACITY);
    blue = hold(usage_guest_get(server, slice_str("blue"), 1));
    green = hold(usage_guest_get(server, slice_str("green"), 1));
    return 0;
}

static int
tear_down(void **state)
{
    (void)state;
    while (n_held > 0) {
        struct usage_account *a = held[--n_held];

        if (usage_account_kind(a) == USAGE_USER)
            usage_release(a, POOL, usage_held(a, POOL));
        usage_account_unref(a);
    }
    usage_free(table);
    return 0;
}

static struct usage_account *
user(struct usage_account *database, unsigned i)
{
    char name[16];

    snprintf(name, sizeof name, "%u", i);
    return hold(usage_account_get(database, USAGE_USER, slice_str(name)));
}

static struct usage_account *
root_of(struct usage_account *database)
{
    struct usage_account *a =
        hold(usage_account_get(database, USAGE_USER, slice_str("root")));

    usage_set_privileged(a, true);
    return a;
}

static uint64_t
grab(struct usage_account *a)
{
    for (uint64_t n = CAPACITY; n > 0; n /= 2)
        while (usage_charge(a, POOL, n) == NULL)
            continue;
    return usage_held(a, POOL);
}

/* --- accounts ----------------------------------------------------------------------- */

static void
a_guests_root_is_root_only_at_home(void **state)
{
    struct usage_account *root = root_of(blue);

    (void)state;
    assert_true(usage_is_root(root));
    assert_false(usage_is_privileged(root));
    assert_ptr_not_equal(root, root_of(green));
    grab(user(blue, 0));
    assert_true(grab(root) >= CAPACITY / 8);
    usage_force(user(server, 0), POOL, 2 * CAPACITY / 3);
    assert_non_null(usage_charge(root_of(green), POOL, CAPACITY / 8));
    assert_null(usage_charge(root_of(server), POOL, CAPACITY / 8));
}

static void
many_users_and_branches_get_one_tenants_share(void **state)
{
    (void)state;
    for (unsigned i = 0; i < 300; i++) {
        char name[16];

        snprintf(name, sizeof name, "blue/%u", i);
        grab(user(blue, i));
        grab(user(hold(usage_guest_get(blue, slice_str(name), 1)), 0));
    }
    assert_in_range(usage_held(blue, POOL), CAPACITY / 2, CAPACITY * 5 / 8 + 1);
    assert_true(grab(user(green, 0)) >= CAPACITY / 4);
}

static void
a_guest_leaves_the_servers_capacity_alone(void **state)
{
    (void)state;
    usage_set_capacity(blue, POOL, 7);
    assert_int_equal(usage_limit(server, POOL), CAPACITY);
    assert_int_equal(usage_limit(green, POOL), CAPACITY / 2);
}

static void
a_connection_has_other_accounts_in_each_database(void **state)
{
    struct peer *p = peer_new(-1, "");
    const struct t4_slice name = slice_str("root");

    (void)state;
    assert_ptr_equal(usage_account_parent(usage_of_address(server, p)), server);
    assert_ptr_equal(usage_account_parent(usage_of_address(blue, p)), blue);
    assert_null(usage_of_address(green, p));
    assert_ptr_equal(usage_account_parent(usage_of_user(blue, p, name)), blue);
    assert_null(usage_of_user(green, p, name));
    assert_null(usage_of_user(server, p, name));
    peer_unref(p);
}

/* --- limits ------------------------------------------------------------------------- */

static struct peer *
connect_as(int fd)
{
    struct peer *p = peer_new(-1, "");

    p->fd = fd;
    p->inode = 1000 + (uint64_t)fd;
    usage_connection_open(usage_of_address(server, p), fd, p->inode);
    return p;
}

static void
a_tenants_limits_bind_its_root_and_its_branches(void **state)
{
    struct usage_account *root = root_of(blue), *other = root_of(green);
    struct usage_account *fork =
        root_of(hold(usage_guest_get(blue, slice_str("blue/x"), 1)));
    struct peer *first = connect_as(900), *second = connect_as(901);

    (void)state;
    usage_set_guest_limits(blue, &(struct usage_guest_limits){1, 2, 3, 100});
    assert_null(usage_admit_connection(root, first));
    assert_null(usage_admit_connection(root, first));
    assert_non_null(usage_admit_connection(fork, second));
    peer_unref(first);
    assert_null(usage_admit_connection(fork, second));
    peer_unref(second);

    assert_null(usage_charge(root, USAGE_WATCHERS, 2));
    assert_non_null(strstr(usage_charge(fork, USAGE_WATCHERS, 1)->text, "this database"));
    usage_release(root, USAGE_WATCHERS, 2);

    for (int i = 0; i < 3; i++)
        assert_null(usage_admit_rate(root, HOUR));
    assert_non_null(usage_admit_rate(fork, HOUR));
    assert_null(usage_admit_rate(other, HOUR));
    assert_null(usage_admit_rate(fork, HOUR + SECOND));

    assert_null(usage_admit_bytes(root, 1000));
    assert_non_null(usage_admit_bytes(fork, 1));
    usage_release_bytes(blue, 1000);
    assert_null(usage_admit_bytes(fork, 1));
}

static void
memtables_share_a_budget(void **state)
{
    (void)state;
    usage_set_memtable_budget(table, 8 * MIB);
    assert_true(usage_hold_memtables(blue, 2 * MIB));
    assert_false(usage_hold_memtables(blue, 3 * MIB));
    assert_true(usage_hold_memtables(green, MIB));
    assert_false(usage_hold_memtables(blue, 8 * MIB));
    assert_false(usage_hold_memtables(green, MIB));
    assert_true(usage_hold_memtables(green, USAGE_MEMTABLES_GUARANTEED));
    assert_true(usage_hold_memtables(blue, 0));
    assert_true(usage_hold_memtables(green, MIB));
}

static void
wakes_and_connections_share_the_descriptors(void **state)
{
    const char *lacks;
    unsigned n = 0;

    (void)state;
    usage_set_room(table, &(struct usage_room){2000, "mappings", 20000 - 256});
    assert_int_equal(usage_connections_max(table, 19744), 19744);
    while (usage_open_guest(table, false, 0) == NULL)
        n++;
    assert_int_equal(n, 2000);
    while ((lacks = usage_open_guest(table, true, 0)) == NULL)
        n++;
    assert_non_null(strstr(lacks, "open files"));
    assert_in_range(usage_connections_max(table, 19744), 19744 / 20, 19744 - 9 * n);
}

/* --- turns -------------------------------------------------------------------------- */

enum { URGENT, ROUTINE };

struct visitor {
    struct gate *gate;
    struct gate_party *party;
    uint32_t class;
    _Atomic bool is_waiting;
    unsigned place;
    struct thread thread;
};

static unsigned n_visits; /* the gate lets in one at a time */

static bool
note_waiting(const void *arg)
{
    ((struct visitor *)(uintptr_t)arg)->is_waiting = true;
    return false;
}

static void *
visit(void *arg)
{
    struct visitor *v = arg;

    gate_admit(v->gate, v->party, v->class, note_waiting, v);
    v->place = n_visits++;
    gate_release(v->gate, v->party, v->class);
    return NULL;
}

static bool
at_once(const void *unused)
{
    (void)unused;
    return true;
}

static void
the_urgent_go_first_and_parties_take_turns(void **state)
{
    const struct gate_class one_at_a_time[] = {{1, 1, 1}, {1, 1, 1}};
    struct gate_party busy = {0}, light = {0}, late = {0};
    struct gate gate;
    struct visitor v[] = {{&gate, &busy, .class = ROUTINE},
                          {&gate, &busy, .class = ROUTINE},
                          {&gate, &light, .class = ROUTINE},
                          {&gate, &late, .class = URGENT}};

    (void)state;
    gate_init(&gate, one_at_a_time, 2);
    assert_true(gate_admit(&gate, &busy, ROUTINE, NULL, NULL));
    for (size_t i = 0; i < 4; i++) {
        thread_start(&v[i].thread, "visitor", visit, &v[i]);
        while (!v[i].is_waiting)
            sched_yield();
    }
    assert_false(gate_admit(&gate, &light, URGENT, at_once, NULL));
    gate_release(&gate, &busy, ROUTINE);
    for (size_t i = 0; i < 4; i++)
        thread_join(&v[i].thread);
    assert_int_equal(v[3].place, 0);
    assert_int_equal(v[2].place, 1);
    assert_int_equal(v[0].place, 2);
    gate_destroy(&gate);
}

/* A peer opens one of 100 databases in each of the first seconds.  --member-wait is 12 s. */
static uint64_t
seconds_of_waiting(uint64_t openings)
{
    struct opening_wait w = {0};
    uint64_t s = 0;

    while (s < 1000 && opening_wait_lasts(&w, HOUR + s * SECOND,
                                          HOUR + (s < openings ? s : openings) * SECOND,
                                          100, 12 * SECOND))
        s++;
    return s;
}

static void
a_peer_is_awaited_while_it_opens_its_databases(void **state)
{
    (void)state;
    assert_int_equal(seconds_of_waiting(0), 24);
    assert_int_equal(seconds_of_waiting(99), 99 + 24);
    assert_int_equal(seconds_of_waiting(1000), 100 + 24);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int
main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_guests_root_is_root_only_at_home),
        TEST(many_users_and_branches_get_one_tenants_share),
        TEST(a_guest_leaves_the_servers_capacity_alone),
        TEST(a_connection_has_other_accounts_in_each_database),
        TEST(a_tenants_limits_bind_its_root_and_its_branches),
        TEST(memtables_share_a_budget),
        TEST(wakes_and_connections_share_the_descriptors),
        TEST(the_urgent_go_first_and_parties_take_turns),
        TEST(a_peer_is_awaited_while_it_opens_its_databases),
    };

    log_configure(LOG_LEVEL_ERROR, LOG_FORMAT_TEXT);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/*
 * roster_test.c - which list of servers a server takes from a peer.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "log/roster/edit.h"

enum { SELF = 1, VOTER, REPLICA, REMOVED, NEWCOMER };

static struct server_list own, offered;

/* The offer adds a server to our list. */
static int
make_lists(void **state)
{
    (void)state;
    own = (struct server_list){
        .version = 7,
        .n = 3,
        .server = {{.id = SELF}, {.id = VOTER}, {.id = REPLICA, .is_replica = true}},
        .n_removed = 1,
        .removed = {REMOVED}};
    offered = own;
    offered.version++;
    offered.server[offered.n++].id = NEWCOMER;
    return 0;
}

static bool
is_taken_from(uint64_t sender)
{
    return roster_may_take(&own, &offered, SELF, sender);
}

static void
only_a_listed_voter_is_believed(void **state)
{
    (void)state;
    assert_true(is_taken_from(VOTER));
    assert_false(is_taken_from(REPLICA));
    assert_false(is_taken_from(REMOVED));
    assert_false(is_taken_from(NEWCOMER));
}

static void
only_a_newer_list_is_taken(void **state)
{
    (void)state;
    offered.version = own.version;
    assert_false(is_taken_from(VOTER));
    offered.version--;
    assert_false(is_taken_from(VOTER));
}

static void
a_removed_server_stays_out(void **state)
{
    (void)state;
    offered.n_removed = 0; /* so that the next list could bring it back */
    assert_false(is_taken_from(VOTER));
    while (offered.n_removed < SERVERS_REMOVED_MAX) {
        offered.removed[offered.n_removed] = 100 + offered.n_removed;
        offered.n_removed++;
    }
    assert_true(is_taken_from(VOTER));
    offered.server[offered.n++].id = REMOVED;
    assert_false(is_taken_from(VOTER));
}

static void
only_a_removal_ends_this_server(void **state)
{
    (void)state;
    roster_erase(&offered, servers_find(&offered, SELF));
    assert_false(is_taken_from(VOTER));
    offered.removed[offered.n_removed++] = SELF;
    assert_true(is_taken_from(VOTER));
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(only_a_listed_voter_is_believed, make_lists),
        cmocka_unit_test_setup(only_a_newer_list_is_taken, make_lists),
        cmocka_unit_test_setup(a_removed_server_stays_out, make_lists),
        cmocka_unit_test_setup(only_a_removal_ends_this_server, make_lists),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/*
 * store_role_test.c - which role a store has, and what each role allows.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <setjmp.h>

#include <cmocka.h>

#include "format/site.h"
#include "log/objectlog/store_role.h"

#define OURS .cluster_id = 1, .lineage = 2
#define LOCK(...) (&(const struct lock_object){__VA_ARGS__})
#define SITE(...) (&(const struct site_object){.counter = 1, __VA_ARGS__})
#define MARKED(mark) LOCK(OURS, .move = mark, .moved = "s3://west")
#define NO_SITE (&(const struct site_object){0})
#define PROMOTED SITE(.jump = 16, .change = 7)

static void
each_use_in_each_role(void **state)
{
    const struct role_facts example[STORE_ROLES] = {
        [STORE_IS_PRIMARY] = {.lock = LOCK(OURS)},
        [STORE_IS_STANDBY] = {.lock = MARKED(MOVE_STANDBY)},
        [STORE_IS_SWITCHING] = {.site = SITE(.role = SITE_OPENING, .other = "s3://west")},
        [STORE_IS_FENCED] = {.lock = MARKED(MOVE_FENCED)},
        [STORE_IS_MOVING] = {.lock = MARKED(MOVE_BEGUN)},
        [STORE_IS_MOVED] = {.lock = MARKED(MOVE_DONE)},
        [STORE_IS_RETIRING] = {.lock = MARKED(MOVE_PROMOTING)},
        [STORE_IS_REPLACED] = {.lock = MARKED(MOVE_PROMOTED)},
        [STORE_IS_REMOVED] = {.lock = MARKED(MOVE_REMOVED)},
        [STORE_IS_FOREIGN] = {.lock = LOCK(.cluster_id = 3, .lineage = 4)}};
    /* The columns are those roles. */
    static const char *const may[STORE_USES] = {
        [USE_READ] = "yyyy------",      [USE_WRITE] = "y---------",
        [USE_EXAMINE] = "yyyyyyyyy-",   [USE_SERVE] = "yyy-------",
        [USE_FOLLOW] = "yyyyyyyy--",    [USE_COPY] = "y-y-y-yyy-",
        [USE_READ_PAST] = "yyyy-yyy--", [USE_DROP_HOLDS] = "y-y-yyyyy-",
        [USE_FORK] = "y-----yy--",      [USE_HAND_OFF] = "y------y--",
        [USE_MAINTAIN] = "y-y---yyy-",  [USE_PUT_BACK] = "yyy---yyy-",
        [USE_MOVE] = "y---yy----",      [USE_FENCE] = "yyyyy-yyy-",
        [USE_RESEED] = "y---yyyyyy",    [USE_READ_NEWEST] = "yyy---y---",
        [USE_BACK_UP] = "yyy-y-yyy-"};

    (void)state;
    for (enum store_role role = 0; role < STORE_ROLES; role++)
        for (enum store_use use = 0; use < STORE_USES; use++) {
            struct role_facts f = example[role];
            struct error error = {0};
            t4_status status;

            f.url = "s3://east";
            f.wanted = (struct database_ids){OURS};
            status = store_role_check(&f, use, &error);
            assert_int_equal(store_role_of(&f), role);
            if (status != (may[use][role] == 'y' ? T4_OK : T4_E_INVALID))
                fail_msg("use %d in role %d gives %s", use, role, status_text(status));
            if (status != T4_OK)
                assert_true(strstr(error.message, f.url) != NULL &&
                            error.hint[0] != '\0');
        }
}

static void
evidence(void **state)
{
    const struct lock_object *own = LOCK(OURS, .term = 5),
                             *later = LOCK(OURS, .term = 99);
    const struct {
        const char *what;
        enum store_role role;
        struct role_facts facts;
    } cases[] = {
        {"no evidence", STORE_IS_PRIMARY, {0}},
        {"another branch", STORE_IS_FOREIGN, {.wanted = {1, 3}, .lock = own}},
        {"an unknown lineage", STORE_IS_PRIMARY, {.wanted = {1, 0}, .lock = own}},
        {"ids without a lock", STORE_IS_FOREIGN, {.wanted = {1, 0}, .found = {3, 2}}},
        {"another database's mark",
         STORE_IS_FOREIGN,
         {.wanted = {3, 4}, .lock = MARKED(MOVE_DONE)}},
        {"a standby without a lock",
         STORE_IS_STANDBY,
         {.site = SITE(.role = SITE_TAKING)}},
        {"a lock that is open before `site`",
         STORE_IS_PRIMARY,
         {.lock = own, .site = SITE(.role = SITE_OPENING)}},
        {"a fence that has reached only `site`",
         STORE_IS_FENCED,
         {.lock = own, .site = SITE(.role = SITE_FENCED)}},

        {"a fence in the store before a re-seed",
         STORE_IS_FENCED,
         {.lock = own, .site = NO_SITE, .former_lock = MARKED(MOVE_FENCED)}},
        {"our own mark there",
         STORE_IS_PRIMARY,
         {.lock = own, .site = NO_SITE, .former_lock = MARKED(MOVE_DONE)}},
        {"another database's fence there",
         STORE_IS_PRIMARY,
         {.lock = own,
          .site = NO_SITE,
          .former_lock = LOCK(.cluster_id = 3, .move = MOVE_FENCED)}},
        {"a fence that we have put there",
         STORE_IS_PRIMARY,
         {.lock = own,
          .site = NO_SITE,
          .former_lock = LOCK(OURS, .move = MOVE_FENCED, .moved = "seal+s3://east")}},
        {"a change of roles since the re-seed",
         STORE_IS_PRIMARY,
         {.lock = own, .site = PROMOTED, .former_lock = MARKED(MOVE_FENCED)}},

        {"the other site was promoted",
         STORE_IS_FENCED,
         {.lock = own, .site = NO_SITE, .other_site = PROMOTED, .other_lock = later}},
        {"... after our own promotion",
         STORE_IS_FENCED,
         {.lock = own,
          .site = SITE(.jump = 16, .change = 3),
          .other_site = PROMOTED,
          .other_lock = later}},
        {"... before ours",
         STORE_IS_PRIMARY,
         {.lock = later, .site = NO_SITE, .other_site = PROMOTED, .other_lock = own}},
        {"... but we are about to fence it",
         STORE_IS_PRIMARY,
         {.lock = own,
          .site = SITE(.jump = 16, .must_fence = true),
          .other_site = PROMOTED,
          .other_lock = later}},
        {"... in the same switchover as we",
         STORE_IS_PRIMARY,
         {.lock = own,
          .site = SITE(.jump = 32),
          .other_site = PROMOTED,
          .other_lock = later}},
        {"... and we are its new standby",
         STORE_IS_STANDBY,
         {.lock = MARKED(MOVE_STANDBY),
          .site = SITE(.role = SITE_STANDBY),
          .other_site = PROMOTED,
          .other_lock = later}},
        {"... and has another database",
         STORE_IS_PRIMARY,
         {.lock = own,
          .site = NO_SITE,
          .other_site = PROMOTED,
          .other_lock = LOCK(.cluster_id = 3, .term = 99)}},
        {"... and has moved",
         STORE_IS_PRIMARY,
         {.lock = own,
          .site = NO_SITE,
          .other_site = PROMOTED,
          .other_lock = LOCK(OURS, .term = 99, .move = MOVE_DONE)}},
        {"the other site has taken over in a switchover",
         STORE_IS_FENCED,
         {.lock = own,
          .site = NO_SITE,
          .other_site = SITE(.change = 7),
          .other_lock = later}},
        {"... but we have gone on since",
         STORE_IS_PRIMARY,
         {.lock = later,
          .site = NO_SITE,
          .other_site = SITE(.change = 7),
          .other_lock = own}},
        {"... and has just handed back",
         STORE_IS_PRIMARY,
         {.lock = own,
          .site = SITE(.change = 8),
          .other_site = SITE(.change = 7),
          .other_lock = later}},
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct role_facts f = cases[i].facts;

        f.url = "s3://east";
        f.other_url = "s3://west";
        if (store_role_of(&f) != cases[i].role)
            fail_msg("%s: the role is %d", cases[i].what, store_role_of(&f));
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(each_use_in_each_role),
                                       cmocka_unit_test(evidence)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

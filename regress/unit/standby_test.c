/*
 * standby_test.c - the election of a standby's copier, and what its report says.
 *
 * The test takes the turns of both threads itself, under a simulated clock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "site_bed.h"
#include "sites/standby/standby_int.h"

static struct settings set[2];
static unsigned opens, warnings, recoveries;

static t4_status
open_source(void *arg, const char *url, struct object_store **out, struct error *why)
{
    (void)arg, (void)url, (void)why;
    opens++;
    *out = object_view(east.store, MAIN);
    return T4_OK;
}

static void
count_event(void *arg, enum log_level level, const char *event)
{
    (void)arg, (void)level;
    warnings += strstr(event, "cannot copy") != NULL;
    recoveries += strstr(event, "from the primary again") != NULL;
}

/* The store refuses whatever the threads try before they are stopped. */
static struct standby *
start(int server)
{
    struct standby *s;

    settings_default(&set[server]);
    set[server].clients.node_id = server == 0 ? "first" : "second";
    set[server].place.data_dir = "/data";
    set_trap((struct trap){.status = T4_E_CANCELLED});
    s = standby_start(&(struct standby_options){&env, &set[server], west.store,
                                                object_url(east.store),
                                                .open_source = open_source});
    lazy_stop(&s->elector);
    lazy_stop(&s->copier);
    set_trap((struct trap){0});
    s->prune_ns = UINT64_MAX; /* that would use a thread */
    return s;
}

static bool
is_elected_after(struct standby *s, uint64_t seconds)
{
    now_ns += seconds * SECOND;
    standby_election_turn(s);
    return standby_for_nodes(s)->is_copier;
}

static struct standby_report
look(struct standby *s)
{
    struct standby_report r;

    standby_for_nodes(s)->look(standby_for_nodes(s), &r);
    return r;
}

static void
one_server_copies(void **state)
{
    struct standby *a = (begin("w"), start(0)), *b = start(1), *again;

    (void)state;
    set_trap((struct trap){.kinds = "p", .status = T4_E_DENIED});
    EXPECT(!is_elected_after(a, 0) && trap_was_hit() &&
           strstr(look(a).problem, STANDBY_REPORT_KEY) != NULL);
    for (int i = 0; i < 5; i++)
        EXPECT(is_elected_after(a, 0) && !is_elected_after(b, 0) &&
               !is_elected_after(b, 5));
    standby_copier_turn(b);
    EXPECT(item_of(&west.items, MANIFEST_KEY) == NULL &&
           strcmp(look(b).name, "first") == 0);
    standby_copier_turn(a);
    EXPECT(is_elected_after(b, 1) && strcmp(look(b).name, "second") == 0 &&
           !is_elected_after(a, 0));
    again = start(1); /* after a crash, it need not wait for its own silence */
    EXPECT(is_elected_after(again, 0) && !is_elected_after(b, 0) &&
           !is_elected_after(a, 0));
    standby_free(b);
    EXPECT(!is_elected_after(a, 0));
    standby_free(again);
    EXPECT(is_elected_after(a, 0));
    put(west.store, STANDBY_REPORT_KEY, slice_str("junk"));
    EXPECT(standby_read_report(&env, west.store, 0, &(struct standby_report){0},
                               &error) == T4_E_CORRUPT);
    EXPECT(is_elected_after(a, 0) &&
           standby_read_report(&env, west.store, 0, &(struct standby_report){0},
                               &error) == T4_OK);
    play(&family, "w"); /* its cancelled follower makes room for a new one */
    standby_copier_turn(a);
    standby_copier_turn(a);
    EXPECT(look(a).revision == 3);
    standby_free(a);
}

static void
the_report_describes_the_copy(void **state)
{
    struct standby *a = (begin("ww"), start(0)), *b = start(1);
    struct standby_report r;

    (void)state;
    opens = 0;
    EXPECT(is_elected_after(a, 0) && !look(a).is_complete &&
           standby_wait_for_copy(a, &error) == T4_E_BUSY);
    EXPECT(standby_copier_turn(a) == set[0].standby.interval_ns &&
           standby_wait_for_copy(a, &error) == T4_OK);
    EXPECT(is_elected_after(a, 2) && !is_elected_after(b, 1) && !is_elected_after(b, 1));
    EXPECT(standby_read_report(&env, west.store, 0, &r, &error) == T4_OK &&
           r.lag_ms == 4000);
    for (int i = 0; i < 3; r = look(i++ == 0 ? a : b))
        EXPECT(r.is_complete && r.lag_ms == 4000 && r.revision == 3 &&
               strcmp(r.leader, "a:1") == 0 && !r.uploads_later && r.problem[0] == '\0');
    family.main.lock.rule = RULE_LOCAL;
    play(&family, "lw");
    standby_copier_turn(a);
    EXPECT((r = look(a)).uploads_later && r.revision == 4 && r.lag_ms == 0);
    play(&family, "s");
    standby_copier_turn(a);
    EXPECT(!(r = look(a)).uploads_later && r.leader[0] == '\0' && opens == 1);
    family.main.lock.move = MOVE_DONE;
    strcpy(family.main.lock.moved, "s3://new");
    db_put_lock(&family.main);
    now_ns += SECOND;
    standby_copier_turn(a);
    standby_copier_turn(a);
    EXPECT(strstr((r = look(a)).problem, "--standby-of=s3://new") != NULL &&
           r.lag_ms == 1000);
    standby_free(a);
    standby_free(b);
}

/* Only a server that cannot reach the primary lets another one try. */
static void
lasting_failures_are_reported(void **state)
{
    static const struct log_sink sink = {LOG_LEVEL_INFO, .write = count_event};

    (void)state;
    log_set_sink(&sink);
    for (int k = 0; k < 3; k++) {
        struct standby *a = (begin("w"), start(0)), *b = start(1);
        struct items older = east.items, whole = (play(&family, "lw"), east.items);
        bool has_changed_hands = false;

        CASE("failure %d", k);
        warnings = recoveries = 0;
        EXPECT(is_elected_after(a, 0));
        standby_copier_turn(a);
        if (k == 0)
            set_trap((struct trap){.word = LOCK_KEY, T4_E_DENIED});
        east.items = k == 1 ? older : whole;
        if (k == 2)
            east.items.n = 0;
        for (unsigned i = 1; i <= 12 && !has_changed_hands; i++) {
            uint64_t pause_ns = standby_copier_turn(a);
            struct standby_report r = look(a);

            EXPECT((r.problem[0] != '\0') == (i > 1) && warnings == (i > 1) &&
                   r.lag_ms == 2000 * (i - 1) && r.revision == 3);
            EXPECT(i == 1 || (strstr(r.problem, "t4 recover") != NULL) == (k > 0));
            EXPECT(i == 1 || (strstr(r.problem, "check the URL") != NULL) == (k == 2));
            EXPECT(pause_ns <= 5 * SECOND &&
                   (pause_ns > set[0].standby.interval_ns) == (i > 2));
            is_elected_after(a, 2);
            has_changed_hands = is_elected_after(b, 0);
            EXPECT(i > 6 || !has_changed_hands);
        }
        EXPECT(has_changed_hands == (k == 0));
        set_trap((struct trap){0});
        east.items = older;
        standby_copier_turn(a);
        EXPECT(warnings == (k == 1 ? 1 : 2)); /* another history is news */
        east.items = whole;
        for (int i = 0; i < 2; i++)
            standby_copier_turn(a);
        EXPECT(look(a).problem[0] == '\0' && recoveries == 1);
        standby_free(a);
        standby_free(b);
    }
    log_set_sink(NULL);
}

int
main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(one_server_copies),
                                       cmocka_unit_test(the_report_describes_the_copy),
                                       cmocka_unit_test(lasting_failures_are_reported)};

    (void)argc;
    return RUN_TESTS(tests, argv);
}

/*
 * publication_test.c - when each kind of response may leave, and what is published with an entry.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "commit_bed.h"

#include "base/trace/trace.h"
#include "log/leadership/leadership_int.h"

enum server { NO_STORE, BUILT_IN, LOCAL, OBJECT, MEMBER, SERVERS };
enum stage { EVALUATED, SYNCED, PUBLISHED, STORED, REPAIRED, CONFIRMED, NEVER };
enum confirmation { NOT_NEEDED, LEADS, HAS_LOST, CANNOT_WAIT, CONFIRMATIONS };

static struct core core;
static struct engine_work work;
static struct publication p;
static struct leadership leadership;
static struct leadership_wait *confirming;
static enum confirmation confirmation;
static unsigned answers;
static uint64_t entry; /* the newest */

static void
count_answer(struct node_request *r)
{
    (void)r, answers++;
}

static bool
confirm(struct member *m, struct leadership_wait *w)
{
    (void)m;
    confirming = confirmation != CANNOT_WAIT ? w : NULL;
    return confirming != NULL;
}

static void
begin_server(enum server server, bool has_loss)
{
    static struct member member;

    publication_free(&p);
    p = (struct publication){0};
    publication_init(&p, &core, &work);
    publication_begin(&p, (struct published){entry++, 1, -1});
    core.leadership = server != NO_STORE ? &leadership : NULL;
    core.member = server == MEMBER ? &member : NULL;
    core.options.commit_rule = server >= OBJECT ? RULE_OBJECT : RULE_LOCAL;
    core.options.store_is_built_in = server == BUILT_IN;
    core.loss.level = has_loss ? LOSS_OF_RECOVERY : LOSS_OF_HISTORY;
    confirming = NULL;
    answers = 0;
}

static void
reach(enum stage stage)
{
    if (stage == SYNCED)
        publication_synced(&p, entry);
    if (stage == PUBLISHED)
        publication_advance(&p, (struct published){entry, 2, -1});
    if (stage == STORED)
        publication_stored(&p, entry, 2);
    if (stage == REPAIRED)
        core.loss.level = LOSS_NONE;
    publication_release_held(&p, core_now(&core));
    if (stage == CONFIRMED && confirming != NULL)
        confirming->done(confirming, confirmation == LEADS);
}

static unsigned
pick(unsigned *n, unsigned choices)
{
    unsigned choice = *n % choices;

    *n /= choices;
    return choice;
}

/* Checks the nth kind of request at each stage of a commit.  Returns false when n is past the last kind. */
static bool
follow_request(unsigned n)
{
    static const enum node_op ops[] = {NODE_PUT, NODE_LEASE_GRANT, NODE_LEASE_KEEPALIVE,
                                       NODE_COMPACT, NODE_DEFRAGMENT};
    struct trace trace = {0}, steps = {0};
    struct node_request r = {
        .op = ops[pick(&n, 5)], .done = count_answer, .trace = &trace};
    enum server server = pick(&n, SERVERS);
    enum stage arrival = pick(&n, STORED + 1), deposal = pick(&n, NEVER + 1), due;
    enum etcd_error error = pick(&n, 2) ? ETCD_COMPACTED : ETCD_OK, expected = error;
    bool has_loss = pick(&n, 2), is_ok = error == ETCD_OK, confirms, has_work, is_cut_off;
    struct lease_delays delays;

    r.object_durable = pick(&n, 2) && server != NO_STORE;
    r.ignores_loss = pick(&n, 2);
    confirmation = pick(&n, CONFIRMATIONS);
    if (confirmation != NOT_NEEDED && (server != MEMBER || deposal != NEVER))
        return n == 0;
    r.wait.term = confirmation != NOT_NEEDED;
    r.compact.physical = true;
    r.evaluated_ns = core_now(&core) - SECOND;

    due = r.object_durable ? STORED : arrival > PUBLISHED ? arrival : PUBLISHED;
    if (r.object_durable && is_ok && has_loss && !r.ignores_loss && server != BUILT_IN)
        due = REPAIRED;
    is_cut_off = deposal < due;
    has_work = r.op != NODE_PUT && r.op != NODE_LEASE_GRANT &&
               r.op != NODE_LEASE_KEEPALIVE && is_ok && !is_cut_off;
    confirms = confirmation != NOT_NEEDED && !has_work;
    if (confirms && confirmation != CANNOT_WAIT)
        due = CONFIRMED;
    if (confirms && confirmation != LEADS)
        expected = ETCD_NO_LEADER;
    if (is_cut_off) {
        due = arrival > deposal ? arrival : deposal;
        expected = is_ok || arrival <= deposal ? ETCD_UNKNOWN_OUTCOME : error;
    }

    begin_server(server, has_loss);
    for (enum stage s = EVALUATED; s < NEVER; s++) {
        reach(s);
        if (s == arrival)
            publication_answer(&p, &r, entry, error);
        if (s == deposal)
            publication_depose(&p);
        if (has_work && (engine_work_take_compactions(&work, INT64_MAX) == &r ||
                         engine_work_take_defragmentations(&work) == &r))
            answers += 2;
        assert_int_equal(answers, s < due ? 0 : 1 + has_work);
        assert_int_equal(publication_now(&p).index,
                         entry - (s < PUBLISHED || deposal < PUBLISHED));
        assert_int_equal(publication_awaited_upload(&p),
                         r.object_durable && s >= arrival && s < STORED && s < due ? entry
                                                                                   : 0);
    }
    assert_int_equal(r.error, expected);
    if (deposal != NEVER)
        return n == 0;
    assert_int_equal(leadership.hurry_to == entry, r.object_durable && arrival < STORED);

    /* A lease's time starts with a late response, and again with a keepalive's confirmation. */
    delays = publication_lease_delays(&p);
    assert_int_equal(delays.n_late,
                     (is_ok && arrival < PUBLISHED &&
                      (r.op == NODE_LEASE_GRANT || r.op == NODE_LEASE_KEEPALIVE)) +
                         (is_ok && confirms && r.op == NODE_LEASE_KEEPALIVE));
    mem_free(delays.late);

    trace_step(arrival < SYNCED ? &steps : NULL, TRACE_SYNC);
    trace_step(arrival < PUBLISHED && server >= OBJECT ? &steps : NULL,
               server == MEMBER ? TRACE_REPLICATE : TRACE_UPLOAD);
    trace_step(arrival < STORED && r.object_durable ? &steps : NULL, TRACE_UPLOAD);
    trace_step(has_work || confirms ? &steps : NULL,
               has_work ? TRACE_RUN : TRACE_CONFIRM_LEADER);
    assert_int_equal(trace.n_steps, steps.n_steps);
    for (uint32_t i = 0; i < steps.n_steps; i++)
        assert_int_equal(trace.steps[i].step, steps.steps[i].step);
    return n == 0;
}

static void
test_every_response_leaves_when_it_may(void **unused)
{
    (void)unused;
    for (unsigned n = 0; follow_request(n); n++)
        continue;
}

/* Their room is limited, and so is their time.  Both come back for later ones. */
static void
test_responses_that_wait_for_a_repair(void **unused)
{
    (void)unused;
    begin_server(OBJECT, true);
    reach(PUBLISHED);
    reach(STORED);
    for (int round = 0; round < 2; round++) {
        struct node_request r[3];

        answers = 0;
        core.keeper_mode = KEEPER_RESTS;
        for (int i = 0; i < 3; i++) {
            r[i] = (struct node_request){
                .object_durable = true, .bytes = 32u << 20, .done = count_answer};
            publication_answer(&p, &r[i], entry, ETCD_OK);
        }
        assert_int_equal(core.keeper_mode, KEEPER_STIRRED);
        assert_true(publication_release_held(&p, core_now(&core) + 29 * SECOND));
        assert_int_equal(answers, 1);
        assert_false(publication_release_held(&p, core_now(&core) + 30 * SECOND));
        assert_int_equal(answers, 3);
        for (int i = 0; i < 3; i++)
            assert_int_equal(r[i].error, ETCD_UNKNOWN_OUTCOME);
    }
}

/* The request was queued while its server led.  A follower hears of no upload. */
static void
test_a_former_leader_refuses_at_once(void **unused)
{
    struct node_request r = {.object_durable = true, .done = count_answer};

    (void)unused;
    begin_server(MEMBER, false);
    reach(PUBLISHED);
    publication_roll_back(&p);
    publication_answer(&p, &r, entry, ETCD_NO_LEADER);
    assert_int_equal(answers, 1);
    assert_int_equal(r.error, ETCD_NO_LEADER);
}

/* A rollback forgets the accounts of entries that never commit, whose indexes are used again. */
static void
test_accounts_and_leases_come_with_their_entry(void **unused)
{
    struct accounts *a[3] = {accounts_new(), accounts_new(), accounts_new()};
    struct node_request r = {.done = count_answer};

    (void)unused;
    begin_server(MEMBER, false);
    publication_stage(&p, entry, a[2]);
    publication_answer(&p, &r, entry, ETCD_OK);
    publication_roll_back(&p);
    assert_int_equal(r.error, ETCD_UNKNOWN_OUTCOME);
    for (int i = 0; i < 2; i++) {
        publication_stage(&p, entry + i, a[i]);
        publication_await_lease(&p, 70 + i, entry + i);
    }
    for (int i = 0; i < 2; i++, entry++) {
        struct lease_delays delays;

        assert_int_not_equal(p.accounts_serial, accounts_serial(a[i]));
        clock_ahead += SECOND;
        reach(PUBLISHED);
        assert_int_equal(p.accounts_serial, accounts_serial(a[i]));
        delays = publication_lease_delays(&p);
        assert_int_equal(delays.n_late, 1);
        assert_int_equal(delays.late->id, 70 + i);
        assert_int_equal(delays.late->started_ns, core_lease_now(&core));
        mem_free(delays.late);
    }
    for (int i = 0; i < 3; i++)
        accounts_unref(a[i]);
}

static void
test_a_checkpoint_brings_its_accounts(void **unused)
{
    struct accounts *a = accounts_new();

    (void)unused;
    start();
    publication_replace(&here.node->publication, (struct published){9, 9, -1}, a);
    assert_int_equal(node_accounts_serial(here.node), accounts_serial(a));
    accounts_unref(a);
    stop();
}

static _Atomic unsigned engine_turns;

static uint64_t
count_turn(void *arg)
{
    (void)arg, engine_turns++;
    return UNTIL_WOKEN;
}

/* Nothing else would tell an idle server's engine thread or keeper. */
static void
test_threads_are_woken_for_their_work(void **unused)
{
    (void)unused;
    begin_server(OBJECT, false);
    engine_work_start(&work, count_turn, NULL);
    AWAIT(engine_turns == 1);
    core.keeper_mode = KEEPER_RESTS;
    publication_advance(&p, (struct published){entry, 2, 2});
    assert_int_equal(core.keeper_mode, KEEPER_STIRRED);
    AWAIT(engine_turns == 2);
    publication_depose(&p);
    AWAIT(engine_turns == 3);
    engine_work_stop(&work);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_response_leaves_when_it_may),
        cmocka_unit_test(test_responses_that_wait_for_a_repair),
        cmocka_unit_test(test_a_former_leader_refuses_at_once),
        cmocka_unit_test(test_accounts_and_leases_come_with_their_entry),
        cmocka_unit_test(test_a_checkpoint_brings_its_accounts),
        cmocka_unit_test(test_threads_are_woken_for_their_work),
    };
    struct bed engine_bed;
    int failed;

    node_bed_init();
    prepare(RULE_LOCAL);
    bed_init(&engine_bed, "memory", NULL);
    bed_open(&engine_bed);
    core_init(&core, &here.options);
    core.confirm = confirm;
    CHECK(mvcc_open(&(struct mvcc_options){.engine = engine_bed.engine,
                                           .env = &test_env,
                                           .memtable_bytes = 64 * KIB},
                    &core.mvcc, &(struct mvcc_state){0}, NULL) == T4_OK);
    mutex_init(&leadership.lock);
    engine_work_init(&work);
    publication_init(&p, &core, &work);
    failed = cmocka_run_group_tests(tests, NULL, NULL);
    publication_free(&p);
    engine_work_free(&work);
    core_free(&core);
    bed_destroy(&engine_bed);
    clean_up(0);
    return failed;
}

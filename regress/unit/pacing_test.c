/*
 * pacing_test.c - writers, their pacing, a slow checkpointer and overload, on a simulated clock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/usage/overload.h"
#include "data/checkpoint/checkpoint_int.h"
#include "node/commit/pacing_int.h"
#include "node/core/request_int.h"

#define MB UINT64_C(1000000)
#define LIMIT (1000 * MB)
#define WRITERS 8

/* Each writer sends its next request a millisecond after the last one has passed. */
struct world {
    struct env env;
    struct checkpointer *c;
    struct pacing pacing;
    struct node_request request[WRITERS];
    uint64_t sent_ns[WRITERS]; /* 0: no request is held */
    uint64_t now, rate, until_ns;
    uint64_t watched;  /* writes per second that watchers can follow */
    uint64_t building; /* the size of the checkpoint in progress */
    uint64_t written, most_lag, longest_wait_ns;
};

static uint64_t
clock_of(void *world)
{
    return ((struct world *)world)->now;
}

static void
on_pace(void *world, uint64_t rate, uint64_t until_ns)
{
    ((struct world *)world)->rate = rate;
    ((struct world *)world)->until_ns = until_ns;
}

static void
begin(struct world *w, uint64_t max_lag)
{
    *w = (struct world){.env = {.state = w, .boot_ns = clock_of}, .now = 100 * SECOND};
    w->c = checkpointer_new(&(struct checkpointer_options){
        .env = &w->env,
        .set = {.interval_bytes = MB, .max_lag_bytes = max_lag},
        .arg = w,
        .pace = on_pace});
    for (int i = 0; i < WRITERS; i++)
        w->request[i] = (struct node_request){.op = NODE_PUT, .bytes = 100000};
}

static void
end(struct world *w)
{
    while (pacing_next(&w->pacing, (struct pacing_rate){0}, w->now) != NULL)
        ;
    fair_free(&w->pacing.held);
    checkpointer_free(w->c);
}

static void
pass(struct world *w, const struct node_request *r)
{
    uint64_t *sent = &w->sent_ns[r - w->request];

    if (w->now - *sent > w->longest_wait_ns)
        w->longest_wait_ns = w->now - *sent;
    *sent = 0;
    w->written += r->bytes;
    checkpointer_mark(w->c, &(struct checkpoint_mark){.bytes = r->bytes});
}

static void
build(struct world *w, uint64_t bytes)
{
    struct checkpointer *c = w->c;

    mutex_lock(&c->lock);
    w->most_lag = c->bytes > w->most_lag ? c->bytes : w->most_lag;
    if (w->building == 0 && lag_is_urgent(c))
        w->building = c->bytes;
    if (w->building > 0 && bytes > 0)
        lag_note_progress(c, c->lag.built + bytes);
    if (c->lag.built >= w->building) {
        c->bytes -= w->building;
        c->lag.built = w->building = 0;
    }
    mutex_unlock(&c->lock);
}

/* Returns the bytes written meanwhile.  `speed` is the checkpointer's. */
static uint64_t
run(struct world *w, uint64_t ms, uint64_t speed)
{
    uint64_t before = w->written;

    for (; ms > 0; ms--, w->now += MILLISECOND) {
        struct pacing_rate rate = {w->now < w->until_ns ? w->rate : 0, w->watched};
        struct node_request *r;

        for (int i = 0; i < WRITERS; i++) {
            if (w->sent_ns[i] != 0)
                continue;
            w->sent_ns[i] = w->now;
            w->request[i].paced_until_ns = 0;
            if (!pacing_hold(&w->pacing, &w->request[i], rate, w->now))
                pass(w, &w->request[i]);
        }
        while ((r = pacing_next(&w->pacing, rate, w->now)) != NULL)
            pass(w, r);
        build(w, speed / 1000);
    }
    return w->written - before;
}

#define FULL_SPEED (800 * MB) /* of the writers */

static void
test_writers_settle_at_the_speed_of_checkpoints(void **unused)
{
    struct world w;

    (void)unused;
    begin(&w, LIMIT);
    run(&w, 20000, 50 * MB);
    for (int i = 0; i < 300; i++) /* across several checkpoints */
        assert_in_range(run(&w, 100, 50 * MB), 4 * MB, 6 * MB);
    assert_in_range(w.most_lag, LIMIT / 2, LIMIT);
    end(&w);
}

static void
test_no_write_waits_long(void **unused)
{
    struct world w;

    (void)unused;
    begin(&w, LIMIT);
    run(&w, 30000, MB);
    assert_int_equal(w.longest_wait_ns, PACING_MAX_NS);
    end(&w);
}

static void
test_only_slowness_paces(void **unused)
{
    struct world w;

    (void)unused;
    begin(&w, LIMIT);
    assert_int_equal(run(&w, 1000, 2 * FULL_SPEED), FULL_SPEED);
    run(&w, 10000, 50 * MB);
    run(&w, 6000, 0); /* the store hangs */
    assert_int_equal(run(&w, 1000, 0), FULL_SPEED);
    run(&w, 10000, 50 * MB); /* it is back, and the lag is far above the limit */
    assert_in_range(run(&w, 1000, 50 * MB), 20 * MB, 30 * MB);
    w.c->view.failing = true;
    run(&w, 100, 50 * MB);
    assert_int_equal(run(&w, 1000, 50 * MB), FULL_SPEED);
    end(&w);
    begin(&w, 0);
    assert_int_equal(run(&w, 1000, MB), FULL_SPEED);
    end(&w);
}

static void
test_only_writes_of_clients_wait(void **unused)
{
    static const int others[] = {NODE_LEASE_KEEPALIVE, NODE_LEASE_TIME_TO_LIVE,
                                 NODE_BARRIER, NODE_ALARM, NODE_INTERNAL_EXPIRE};
    struct world w;

    (void)unused;
    begin(&w, LIMIT);
    run(&w, 10000, MB);
    assert_true(w.pacing.held.length > 0);
    for (size_t i = 0; i < sizeof others / sizeof others[0]; i++) {
        struct node_request r = {.op = (enum node_op)others[i]};

        assert_false(pacing_hold(&w.pacing, &r, (struct pacing_rate){w.rate, 1}, w.now));
    }
    end(&w);
}

static void
test_a_write_that_comes_back_is_not_held_again(void **unused)
{
    struct pacing_rate slow = {.bytes = 1};
    struct node_request first = {.op = NODE_PUT}, second = {.op = NODE_PUT};
    struct world w;

    (void)unused;
    begin(&w, LIMIT);
    assert_false(pacing_hold(&w.pacing, &first, slow, w.now));
    assert_true(pacing_hold(&w.pacing, &second, slow, w.now));
    w.now += PACING_MAX_NS;
    assert_ptr_equal(pacing_next(&w.pacing, slow, w.now), &second);
    assert_false(pacing_hold(&w.pacing, &first, slow, w.now));
    assert_false(pacing_hold(&w.pacing, &second, slow, w.now));
    end(&w);
}

static void
test_the_lower_of_two_rates_holds(void **unused)
{
    struct world w;

    (void)unused;
    begin(&w, LIMIT);
    w.watched = 20;
    assert_in_range(run(&w, 10000, 50 * MB), 19 * MB, 21 * MB);
    w.watched = 1;
    run(&w, 10000, 50 * MB);
    assert_in_range(w.longest_wait_ns, SECOND, PACING_WATCH_MAX_NS);
    w.watched = 2000;
    run(&w, 20000, 50 * MB);
    assert_in_range(run(&w, 1000, 50 * MB), 40 * MB, 60 * MB);
    end(&w);
}

/* Offers and answers so many writes in each millisecond.  Returns how many were refused. */
static uint64_t
offer(struct overload *o, uint64_t *now, uint64_t ms, uint64_t offered, uint64_t capacity)
{
    uint64_t refused = 0;

    for (; ms > 0; ms--, *now += MILLISECOND) {
        for (uint64_t i = 0; i < offered; i++) {
            if (overload_is_reached(o, 5000, *now))
                refused++;
            else
                o->admitted++;
        }
        o->answered =
            o->answered + capacity < o->admitted ? o->answered + capacity : o->admitted;
    }
    return refused;
}

static void
test_overload_refuses_only_the_excess(void **unused)
{
    struct overload o = {0};
    uint64_t now = SECOND;

    (void)unused;
    for (int round = 0; round < 2; round++) {
        for (uint64_t pause_ms = 450; pause_ms < 2500; pause_ms += 250) { /* bursts */
            assert_int_equal(offer(&o, &now, 1, 9000, 20), 0);
            offer(&o, &now, pause_ms, 0, 20);
        }
        assert_int_equal(offer(&o, &now, 1, 9000, 20), 0);
        assert_int_equal(offer(&o, &now, 2000, 10, 20), 0);
        offer(&o, &now, 2000, 40, 20);
        assert_int_equal(offer(&o, &now, 1000, 40, 20), 20000);
        assert_in_range(o.admitted - o.answered, 4900, 5000);
        offer(&o, &now, 2000, 160, 80);
        assert_in_range(o.admitted - o.answered, 9900, 10000); /* an eighth of a second */
        offer(&o, &now, 6000, 4, 2);
        assert_in_range(o.admitted - o.answered, 4990, 5000);
        assert_false(overload_is_reached(&o, 0, now));
        assert_int_equal(offer(&o, &now, 3000, 1, 20), 0);
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_writers_settle_at_the_speed_of_checkpoints),
        cmocka_unit_test(test_no_write_waits_long),
        cmocka_unit_test(test_only_slowness_paces),
        cmocka_unit_test(test_only_writes_of_clients_wait),
        cmocka_unit_test(test_a_write_that_comes_back_is_not_held_again),
        cmocka_unit_test(test_the_lower_of_two_rates_holds),
        cmocka_unit_test(test_overload_refuses_only_the_excess),
    };

    return cmocka_run_group_tests_name("pacing", tests, NULL, NULL);
}

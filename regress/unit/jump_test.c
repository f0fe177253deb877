/*
 * jump_test.c - the two sides of a fork never use the same revisions (I10).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "format/era.h"
#include "format/jump.h"

#define COUNT(a) (sizeof(a) / sizeof *(a))
#define POWER(n) (INT64_C(1) << (n))
#define GAP POWER(36) /* the revisions that a server may give out without an upload */
#define YEAR(n) ((uint64_t)((n)-1970) * 31556952000)
#define BY_CLOCK 8 /* of two with this rank, the later one is higher */

/* The higher the rank, the later an operator turns to it, so it must get above all lower ones. */
static const struct side {
    const char *name;
    int rank;
    struct jump jump;
    bool was_taking_over;
} sides[] = {
    {"a restore in place", 0, .jump = {JUMP_REPLACED_STATE}},
    {"a take-over", 1, .jump = {JUMP_LOST_TAIL}},
    {"a re-seed", 2, .jump = {JUMP_RESEED}},
    {"t4 recover of voters", 3, .jump = {JUMP_LOST_TAIL, .had_voters = true}},
    {"a re-seed of voters", 4, .jump = {JUMP_RESEED, .had_voters = true}},
    {"a re-seed from a standby's disk", 5, .jump = {JUMP_RESEED, .was_standby = true}},
    {"a promotion during a switchover", 6, .jump = {JUMP_PROMOTION},
     .was_taking_over = true},
    {"a reused name", 7, .jump = {JUMP_REUSED_NAME}},
    {"a promotion", 7, .jump = {JUMP_PROMOTION}},
    {"a restored fleet", BY_CLOCK, .jump = {JUMP_LOST_FLEET}},
    {"a copy", BY_CLOCK, .jump = {JUMP_COPY}},
};

static const int64_t forks[] = {1, 1000000, GAP + 7, POWER(44), POWER(47), POWER(60)};
#define WRAP_MS                                                                          \
    (UINT64_C(1600) * (16 * GAP / 1000)) /* in 2025; the spread begins anew here */
static const uint64_t clocks[] = {0, YEAR(2026), YEAR(2030), YEAR(2100)};

/* After a lost tail, in an era whose id has this value in every byte. */
static int64_t
in_era(int64_t revision, uint8_t id)
{
    struct new_era era = {.cause = ERA_ALONE};

    memset(era.id, id, sizeof era.id);
    return jump_into_era(revision, &era);
}

/* The revision at which a database serves again, as its writers compute it. */
static int64_t
continued(const struct side *s, int64_t known, uint64_t now_ms)
{
    struct jump j = s->jump;

    j.known = known;
    j.now_ms = now_ms;
    if (j.cause == JUMP_PROMOTION)
        j.size = jump_promotion_size(s->was_taking_over);
    if (j.cause == JUMP_REUSED_NAME || j.cause == JUMP_LOST_FLEET)
        j = (struct jump){JUMP_LOST_TAIL, .known = known, .above = jump_revision(j)};
    return jump_revision(j);
}

static void
check_pair(const struct side *a, const struct side *b, int64_t fork, uint64_t now_ms)
{
    int64_t x = continued(a, fork, now_ms), y = continued(b, fork, now_ms);

    if (a->rank == BY_CLOCK) { /* a second later, above a million writes */
        assert_true(continued(a, fork, now_ms + 1000) >= y + (now_ms > 0 ? 1000000 : 0));
        assert_true(continued(b, fork, now_ms + 1000) >= x + (now_ms > 0 ? 1000000 : 0));
    } else if (y - x < GAP && (a->rank < b->rank || x - y < GAP))
        fail_msg("after revision %lld, %s continues at %lld, and %s at %lld",
                 (long long)fork, a->name, (long long)x, b->name, (long long)y);
}

static void
different_causes_do_not_collide(void **state)
{
    (void)state;
    for (size_t f = 0; f < COUNT(forks); f++)
        for (size_t c = 0; c < COUNT(clocks); c++)
            for (size_t a = 0; a < COUNT(sides); a++)
                for (size_t b = a + 1; b < COUNT(sides); b++)
                    check_pair(&sides[a], &sides[b], forks[f], clocks[c]);
}

/* Even with the largest spread for the lower cause, and none for the higher. */
static void
the_spread_keeps_the_order(void **state)
{
    (void)state;
    for (size_t a = 0; a < COUNT(sides); a++)
        for (size_t b = a + 1; b < COUNT(sides); b++)
            if (sides[a].rank < sides[b].rank && sides[b].rank < BY_CLOCK) {
                int64_t lower = continued(&sides[a], POWER(47), WRAP_MS - 1);

                if (sides[a].jump.cause == JUMP_LOST_TAIL)
                    lower = in_era(lower, 0xff);
                assert_true(
                    jump_lies_between(lower, continued(&sides[b], POWER(47), WRAP_MS)));
            }
}

static void
the_same_cause_does_not_collide(void **state)
{
    (void)state;
    for (const struct side *s = sides; s < sides + COUNT(sides); s++) {
        if (s->jump.cause != JUMP_RESEED &&
            (s->jump.cause != JUMP_PROMOTION || s->was_taking_over))
            continue;
        /* A second later, it is above a million writes.  Or it has wrapped, and is far below. */
        assert_true(continued(s, 5, WRAP_MS + 1000) >=
                    continued(s, 5, WRAP_MS) + 1000000);
        assert_true(continued(s, 5, WRAP_MS) + 15 * GAP <
                    continued(s, 5, WRAP_MS - 1000));
    }
}

static void
two_lost_tails_do_not_collide(void **)
{
    struct new_era undrop = {.cause = ERA_UNDROP, .id = {1, 2, 3, 4, 5, 6, 7, 8}};

    for (int id = 1; id <= UINT8_MAX; id++)
        assert_true(llabs(in_era(5, (uint8_t)id) - in_era(5, (uint8_t)(id - 1))) >
                    1000000);
    assert_int_equal(in_era(5, 0xff), 5 + POWER(34) - 1);
    assert_int_equal(in_era(INT64_MAX - 1, 0xff), INT64_MAX);
    assert_int_equal(jump_into_era(5, &undrop), 5); /* the clock orders it */
}

/* Each with the largest spread. */
static int64_t
after_lost_tails(int64_t revision, int n)
{
    while (n-- > 0)
        revision =
            in_era(jump_revision((struct jump){JUMP_LOST_TAIL, .known = revision}), 0xff);
    return revision;
}

/* The numbers are those of I10. */
static void
the_other_side_has_room_to_jump(void **state)
{
    struct jump recover = {JUMP_LOST_TAIL, .known = 5, .had_voters = true};
    struct jump promotion = {JUMP_PROMOTION, .known = 5,
                             .size = jump_promotion_size(true)};
    struct jump reseed = {JUMP_RESEED, .known = 5};

    (void)state;
    assert_true(jump_lies_between(after_lost_tails(5, 51), jump_revision(recover)));
    assert_true(jump_lies_between(after_lost_tails(5, 4), jump_revision(reseed)));
    assert_true(after_lost_tails(in_era(jump_revision(recover), 0xff), 50) <
                jump_revision(promotion));
    reseed.hidden = 1;
    assert_true(
        jump_lies_between(in_era(jump_revision(recover), 0xff), jump_revision(reseed)));
}

/* Servers of release 0.5.0 recognize a jump by this size, and finish each other's promotions. */
static void
the_sizes_stay(void **state)
{
    (void)state;
    assert_int_equal(continued(&sides[1], 5, 0), 5 + GAP + 2);
    assert_int_equal(jump_promotion_size(false), POWER(44));
    assert_int_equal(jump_promotion_size(true), POWER(43));
    assert_int_equal(jump_revision((struct jump){JUMP_BUMP, .known = 5, .size = 10}), 15);
    assert_false(jump_lies_between(5, continued(&sides[0], 5, 0)));
    for (size_t i = 1; i < COUNT(sides); i++)
        assert_true(jump_lies_between(5, continued(&sides[i], 5, 0)));
    assert_false(jump_lies_between(5, 5 + GAP - 1));
    assert_false(jump_lies_between(5 + GAP, 5));
    assert_true(jump_lies_between(-1, INT64_MAX));
}

static void
a_bound_is_passed(void **state)
{
    (void)state;
    for (size_t i = 0; i < COUNT(sides); i++) {
        struct side s = sides[i];

        s.jump.above = POWER(55);
        assert_true(continued(&s, 5, YEAR(2030)) >= POWER(55) + 2);
    }
}

static void
nothing_overflows(void **state)
{
    (void)state;
    for (size_t i = 0; i < COUNT(sides); i++) {
        struct side s = sides[i];

        /* Lua and JavaScript count exactly up to there. */
        assert_in_range(continued(&s, POWER(50), YEAR(2100)), POWER(50), POWER(53));
        s.jump.hidden = UINT64_MAX;
        assert_in_range(continued(&s, REVISION_HIGHEST, UINT64_MAX), REVISION_HIGHEST + 2,
                        INT64_MAX - POWER(60));
        assert_int_equal(continued(&s, INT64_MAX - 1, UINT64_MAX), INT64_MAX);
    }
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(different_causes_do_not_collide),
        cmocka_unit_test(the_spread_keeps_the_order),
        cmocka_unit_test(the_same_cause_does_not_collide),
        cmocka_unit_test(two_lost_tails_do_not_collide),
        cmocka_unit_test(the_other_side_has_room_to_jump),
        cmocka_unit_test(the_sizes_stay),
        cmocka_unit_test(a_bound_is_passed),
        cmocka_unit_test(nothing_overflows),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

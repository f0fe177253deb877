/*
 * copies_test.c - copies_compare(), choose() and losses_of() against a model that knows the truth.
 *
 * Two copies begin with one log.  The test tries all short sequences of operations on them, and
 * after each step compares the copies, and also their checkpoints.  Of the longest sequences it
 * tries a sample, unless T4_EXHAUSTIVE is set.  A table adds the answers that must not be "unknown".
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "format/choice.h"
#include "format/epoch.h"
#include "format/jump.h"

/* At 6, older formats err: a checkpoint of this model may have the term of an uncommitted jump. */
#define DEPTH 5
#define LOG_MAX (DEPTH + 2)

struct model_entry {
    uint32_t id; /* the same id is the same entry */
    uint64_t term, generation;
    int64_t revision;
    struct era era; /* that it begins; cause 0: none */
};

/* A store with its lock: one history that leaders extend. */
struct line {
    uint64_t term, slot;
    uint32_t newest_committed; /* that entry's id */
    bool has_ended;
};

struct model_copy {
    struct model_entry log[LOG_MAX];
    uint32_t n, line;
    uint32_t committed, known_committed; /* when the copy was in this state */
    uint64_t leads_term;                 /* it may have been deposed without knowing it */
};

struct world {
    struct model_copy copy[2];
    struct line line[DEPTH + 1];
    uint32_t n_lines, n_entries;
    bool has_eras, was_promoted;
};

enum operation {
    WRITE,
    COMMIT,
    COMMIT_UNNOTICED, /* the copy goes down before it learns of it */
    ELECT,
    CATCH_UP,
    SET_BACK,
    JUMP,
    VOTERS_JUMP, /* it may never be committed */
    RESTORE,
    PROMOTE,
    RESEED,
    ADOPT, /* of a store that was set back to this copy */
    N_OPERATIONS
};
static const char *const operation_name[] = {
    "write", "commit",      "commit unnoticed", "elect",   "catch up", "set back",
    "jump",  "voters jump", "restore",          "promote", "re-seed",  "adopt"};

static int path[DEPTH];
static unsigned stride; /* one in so many sequences gets its last step */
static uint64_t answers[COPY_FORKED + 1];

/* --- operations --------------------------------------------------------------------- */

static struct model_entry *
append(struct world *w, struct model_copy *c, uint64_t term, int64_t step)
{
    struct model_entry last = c->log[c->n - 1];

    c->log[c->n] = (struct model_entry){w->n_entries++, term, last.generation,
                                        .revision = last.revision + step};
    return &c->log[c->n++];
}

static bool
has_entry(const struct model_copy *c, uint32_t id)
{
    for (uint32_t i = 0; i < c->n; i++)
        if (c->log[i].id == id)
            return true;
    return false;
}

static bool
commit(struct world *w, struct model_copy *c, bool is_noticed)
{
    struct line *line = &w->line[c->line];

    if (c->leads_term != line->term || line->has_ended || c->known_committed == c->n)
        return false;
    c->committed = c->n;
    line->newest_committed = c->log[c->n - 1].id;
    if (is_noticed)
        c->known_committed = c->n;
    return true;
}

static void
begin_era(struct world *w, struct model_copy *c, enum era_cause cause, uint64_t term,
          int64_t revision, uint64_t generations)
{
    struct model_entry last = c->log[c->n - 1],
                       *e = append(w, c, term, revision - last.revision);

    e->generation += generations;
    e->era = (struct era){.id = {(uint8_t)e->id},
                          .after = c->n - 1,
                          .after_term = last.term,
                          .committed = cause == ERA_ALONE || cause == ERA_RESEED
                                           ? c->known_committed
                                           : c->n - 1,
                          .revision = revision,
                          .cause = cause};
    c->leads_term = term;
}

/* The old store may go on beside the new one. */
static void
begin_line(struct world *w, struct model_copy *c, uint64_t term, uint64_t slot)
{
    w->line[w->n_lines] = (struct line){term, .slot = slot};
    c->line = w->n_lines++;
    assert_true(commit(w, c, true));
}

/* With eras, both sides of a fork get the same numbers.  Older formats rely on different ones. */
static bool
fork_off(struct world *w, struct model_copy *c, enum operation op)
{
    const struct model_entry last = c->log[c->n - 1];
    uint64_t slot = w->line[c->line].slot, luck = w->has_eras ? 0 : 1u << w->n_entries;
    struct jump jump = {JUMP_RESEED, .known = last.revision};

    if (op == RESEED) {
        begin_era(w, c, ERA_RESEED, last.term + 1000000 + 256 * luck, jump_revision(jump),
                  jump_generations(JUMP_RESEED));
        begin_line(w, c, c->leads_term, epoch_start(epoch_of(slot) + 1 + luck));
        return true;
    }
    /* Both begin from a store, which has only committed entries. */
    if (c->committed < c->n || (!w->has_eras && (op == ADOPT || w->was_promoted)))
        return false;
    jump =
        (struct jump){JUMP_PROMOTION, last.revision, .size = jump_promotion_size(false)};
    w->was_promoted |= op == PROMOTE;
    if (op == PROMOTE)
        begin_era(w, c, ERA_PROMOTION, last.term + 30000000, jump_revision(jump), 1);
    else
        begin_era(w, c, ERA_ADOPTION, last.term + 1, last.revision + 1, 0);
    begin_line(w, c, c->leads_term, slot);
    return true;
}

/* False: it cannot happen in this state. */
static bool
carry_out(struct world *w, int who, enum operation op)
{
    struct model_copy *c = &w->copy[who];
    struct line *line = &w->line[c->line];
    int64_t revision = c->log[c->n - 1].revision,
            jumped = jump_revision((struct jump){JUMP_LOST_TAIL, .known = revision});

    switch (op) {
    case WRITE: return c->leads_term != 0 && append(w, c, c->leads_term, 1) != NULL;
    case COMMIT:
    case COMMIT_UNNOTICED: return commit(w, c, op == COMMIT);
    case ELECT:
        if (line->has_ended || !has_entry(c, line->newest_committed))
            return false;
        c->leads_term = ++line->term;
        return append(w, c, c->leads_term, 0) != NULL;
    case CATCH_UP:
        *c = w->copy[!who];
        c->leads_term = 0;
        return true;
    case SET_BACK:
        if (c->n < 2 || c->log[c->n - 1].era.cause != 0)
            return false;
        c->leads_term = 0;
        c->n--;
        if (c->committed > c->n)
            c->committed = c->known_committed =
                c->known_committed <= c->n ? c->known_committed : 1;
        return true;
    case VOTERS_JUMP:
        if (line->has_ended)
            return false;
        begin_era(w, c, ERA_ALONE, line->term += 1024, jumped, 0);
        return true;
    case JUMP:
    case RESTORE:
        if (line->has_ended ||
            (op == RESTORE && (c->leads_term != line->term || c->known_committed < c->n)))
            return false;
        if (op == JUMP)
            begin_era(w, c, ERA_ALONE, line->term + 1, jumped, 1);
        else
            begin_era(w, c, ERA_RESTORE, line->term, revision + 2, 1);
        line->has_ended = true;
        begin_line(w, c, c->leads_term, line->slot);
        return true;
    default: return fork_off(w, c, op);
    }
}

/* --- the truth ---------------------------------------------------------------------- */

/* A whole copy, or the checkpoint of its first n entries, which does not know their term. */
struct view {
    const struct model_copy *copy;
    uint32_t n;
    bool is_checkpoint;
    struct era_list eras;
    struct copy_summary summary;
};

static void
describe(const struct world *w, int who, bool is_checkpoint, struct view *v)
{
    const struct model_copy *c = &w->copy[who];
    uint32_t n = is_checkpoint ? c->known_committed : c->n;
    const struct model_entry *last = &c->log[n - 1];

    v->copy = c;
    v->n = n;
    v->is_checkpoint = is_checkpoint;
    v->eras.n = 0;
    for (uint32_t i = 0; i < c->n && w->has_eras; i++)
        if (c->log[i].era.cause != 0)
            v->eras.era[v->eras.n++] = c->log[i].era;
    v->summary = (struct copy_summary){&v->eras,
                                       n,
                                       c->known_committed,
                                       is_checkpoint ? 0 : last->term,
                                       c->log[c->n - 1].term,
                                       {n, last->revision, 1000 + last->id},
                                       last->generation,
                                       .slot = w->line[c->line].slot};
}

static uint32_t
true_common(const struct view *a, const struct view *b)
{
    uint32_t n = 0;

    while (n < a->n && n < b->n && a->copy->log[n].id == b->copy->log[n].id)
        n++;
    return n;
}

static bool
has_committed_after(const struct view *v, uint32_t common)
{
    return common < v->n && common < v->copy->committed;
}

/* Returns what is wrong with the answer, or NULL. */
static const char *
fault_of(const struct world *w, const struct view *a, const struct view *b,
         struct copy_comparison c)
{
    uint32_t common = true_common(a, b);

    if (c.common > common)
        return "the logs differ below `common`";
    switch (c.relation) {
    case COPY_SAME:
        return common == a->n && common == b->n ? NULL : "they are not the same";
    case COPY_BEHIND: return has_committed_after(a, common) ? "it is not behind" : NULL;
    case COPY_AHEAD: return has_committed_after(b, common) ? "it is not ahead" : NULL;
    case COPY_FORKED:
        if (common == a->n || common == b->n)
            return "one continues the other";
        return c.fork < common ? "they fork later" : NULL;
    default:
        return w->has_eras && !a->is_checkpoint && !b->is_checkpoint
                   ? "unknown, although their eras overlap"
                   : NULL;
    }
}

static enum copy_relation
reverse(enum copy_relation r)
{
    return r == COPY_AHEAD ? COPY_BEHIND : r == COPY_BEHIND ? COPY_AHEAD : r;
}

static struct copy_comparison
compare_both_ways(const struct copy_summary *a, const struct copy_summary *b)
{
    struct copy_comparison c = copies_compare(a, b), back = copies_compare(b, a);

    assert_true(back.relation == reverse(c.relation) && back.common == c.common &&
                back.fork == c.fork && back.succession == reverse(c.succession));
    return c;
}

static void
judge(const struct world *w, int depth)
{
    static struct view a, b;

    for (int kind = 0; kind < 4; kind++) {
        struct copy_comparison c;
        const char *fault;

        describe(w, 0, kind & 1, &a);
        describe(w, 1, kind & 2, &b);
        c = compare_both_ways(&a.summary, &b.summary);
        answers[c.relation]++;
        if ((fault = fault_of(w, &a, &b, c)) == NULL)
            continue;
        for (int i = 0; i < depth; i++)
            print_error("%c: %s\n", 'a' + path[i] % 2, operation_name[path[i] / 2]);
        fail_msg("%s against %s: answer %d, but %s", kind & 1 ? "a's checkpoint" : "a",
                 kind & 2 ? "b's checkpoint" : "b", c.relation, fault);
    }
}

/* --- the choice --------------------------------------------------------------------- */

/* Each is how some planner has decided, or might. */
enum variant {
    RIGHT,
    NUMBERS_DECIDE, /* the head with the highest term wins */
    UNKNOWN_IS_NO_LOSS,
    FORK_IS_NO_LOSS,
    STRAY_IS_NO_LOSS,
    AHEAD_IS_NO_LOSS,
    KEEP_IS_IGNORED,
    N_VARIANTS
};

#define N_RIVALS 4
static struct world trail[DEPTH + 1]; /* the states on the path */
static bool is_caught[N_VARIANTS];

static bool
loses_writes(const struct view *chosen, const struct view *other)
{
    return has_committed_after(other, true_common(chosen, other));
}

static uint64_t
named_losses(const struct candidates *c, size_t chosen, enum variant v)
{
    struct losses l = losses_of(c, chosen);

    return (v == AHEAD_IS_NO_LOSS ? 0 : l.ahead) | (v == FORK_IS_NO_LOSS ? 0 : l.forked) |
           (v == UNKNOWN_IS_NO_LOSS ? 0 : l.unknown) |
           (v == STRAY_IS_NO_LOSS ? 0 : l.stray);
}

static const char *
fault_of_choice(const struct candidates *c, const struct view *rival, enum variant v)
{
    struct choice all = choose(c, NO_CANDIDATE);
    bool is_decided = !choice_is_fork(all) || v == NUMBERS_DECIDE;
    uint64_t stray = losses_of(c, all.best).stray;

    for (size_t i = 0; i < N_RIVALS; i++) {
        struct choice kept = choose(c, v == KEEP_IS_IGNORED ? NO_CANDIDATE : i);
        uint64_t named = named_losses(c, i, v);

        if (is_decided && loses_writes(&rival[all.best], &rival[i]) &&
            !(stray & CANDIDATE(i)))
            return "it loses a write without asking";
        if (loses_writes(&rival[kept.best], &rival[i]) &&
            !(losses_of(c, kept.best).stray & CANDIDATE(i)))
            return "the kept copy loses a write";
        for (size_t k = 0; k < N_RIVALS; k++)
            if (loses_writes(&rival[i], &rival[k]) && !(named & CANDIDATE(k)))
                return "a loss is not named";
    }
    return NULL;
}

/* The rivals are both copies, a's checkpoint, and a disk that was taken from b two steps ago. */
static void
judge_choice(const struct world *w, int depth)
{
    static struct view rival[N_RIVALS];
    struct candidates c = {.n = N_RIVALS, .usable = CANDIDATE(N_RIVALS) - 1};
    const char *fault;

    describe(w, 0, false, &rival[0]);
    describe(w, 1, false, &rival[1]);
    describe(&trail[depth > 2 ? depth - 2 : 0], 1, false, &rival[2]);
    describe(w, 0, true, &rival[3]);
    for (size_t i = 0; i < N_RIVALS; i++)
        c.copy[i] = &rival[i].summary;
    fault = fault_of_choice(&c, rival, RIGHT);
    for (enum variant v = NUMBERS_DECIDE; v < N_VARIANTS; v++)
        is_caught[v] = is_caught[v] || fault_of_choice(&c, rival, v) != NULL;
    c.n = 3; /* a checkpoint has no term, so it may be undecidable */
    for (size_t i = 0; w->has_eras && i < c.n; i++) {
        bool has_all = true;

        for (size_t k = 0; k < c.n; k++)
            has_all &= true_common(&rival[i], &rival[k]) == rival[k].n;
        if (has_all && choice_is_fork(choose(&c, NO_CANDIDATE)))
            fault = "it asks, although one copy continues all others";
    }
    for (int i = 0; fault != NULL && i < depth; i++)
        print_error("%c: %s\n", 'a' + path[i] % 2, operation_name[path[i] / 2]);
    if (fault != NULL)
        fail_msg("%s", fault);
}

/* --- all short histories ------------------------------------------------------------ */

static void
explore(const struct world *w, int depth, int limit)
{
    static unsigned turn;

    trail[depth] = *w;
    if (depth == limit) {
        judge(w, depth);
        judge_choice(w, depth);
    }
    if (depth == DEPTH - 1 && limit == DEPTH && turn++ % stride != 0)
        return;
    for (int step = 0; depth < limit && step < 2 * N_OPERATIONS; step++) {
        struct world next = *w;

        path[depth] = step;
        if (carry_out(&next, step % 2, (enum operation)(step / 2)))
            explore(&next, depth + 1, limit);
    }
}

/* Shorter sequences come first, so that a failure shows the simplest one. */
static void
explore_all(bool has_eras)
{
    struct world w = {.line = {{.term = 2, .slot = 1}},
                      .n_lines = 1,
                      .n_entries = 1,
                      .has_eras = has_eras};

    w.copy[0] = (struct model_copy){{{0, 2, 1, 2, {.cause = ERA_FOUNDING}}},
                                    .n = 1,
                                    .committed = 1,
                                    .known_committed = 1};
    w.copy[1] = w.copy[0];
    w.copy[0].leads_term = 2;
    assert_true(carry_out(&w, 0, WRITE));
    memset(answers, 0, sizeof answers);
    stride = getenv("T4_EXHAUSTIVE") != NULL ? 1 : 17;
    for (int limit = 0; limit <= DEPTH; limit++)
        explore(&w, 0, limit);
    for (enum copy_relation r = COPY_SAME; r <= COPY_FORKED; r++)
        assert_true(answers[r] > 1000);
}

/* --- the cases ---------------------------------------------------------------------- */

static void
eras_always_tell(void **state)
{
    (void)state;
    explore_all(true);
}

static void
older_formats_never_guess_wrong(void **state)
{
    (void)state;
    explore_all(false);
    assert_true(answers[COPY_UNKNOWN] > 1000);
}

/* It runs after the two explorations. */
static void
every_wrong_choice_is_caught(void **)
{
    for (enum variant v = NUMBERS_DECIDE; v < N_VARIANTS; v++)
        if (!is_caught[v])
            fail_msg("the wrong variant %d passes", v);
}

static void
add_era(struct era_list *l, uint8_t id, enum era_cause cause, uint64_t index)
{
    eras_begin_with(&(struct new_era){l, cause, {id}, .after_term = 2},
                    &(struct entry){index, .term = 2});
}

static void
a_full_list_forgets_its_oldest_era(void **state)
{
    struct era_list old = {0}, newer;
    const struct copy_summary a = {&old, 5, 5, .last_term = 2},
                              b = {&newer, 1000, 1000, .last_term = 2};

    (void)state;
    eras_found(&old, 1, 2, 1, 0);
    newer = old;
    for (uint8_t i = 1; i < ERAS_MAX; i++)
        add_era(&newer, i, ERA_RESTORE, 10u * i);
    assert_int_equal(copies_compare(&a, &b).relation, COPY_BEHIND);
    add_era(&newer, ERAS_MAX, ERA_RESTORE, 900);
    assert_int_equal(newer.n, ERAS_MAX);
    assert_int_equal(copies_compare(&a, &b).relation, COPY_UNKNOWN);
}

/* Such as the start of a store's log. Equal generations prove nothing, because an adoption keeps them. */
static void
a_part_before_a_full_list_is_not_guessed(void **state)
{
    struct era_list list = {0}, forked;
    const struct copy_summary start = {&list, 8, 8, .last_term = 2, .generation = 1},
                              whole = {&list, 1000, 1000, .last_term = 2},
                              other = {&forked, 7, 7, .last_term = 2, .generation = 1};

    (void)state;
    eras_found(&list, 1, 2, 1, 0);
    forked = list;
    add_era(&forked, 200, ERA_ADOPTION, 4);
    for (uint8_t i = 1; i <= ERAS_MAX; i++)
        add_era(&list, i, ERA_ADOPTION, 10u * i);
    assert_int_equal(copies_compare(&other, &start).relation, COPY_UNKNOWN);
    assert_int_equal(copies_compare(&start, &other).relation, COPY_UNKNOWN);
    assert_int_equal(copies_compare(&whole, &start).relation, COPY_AHEAD);
    assert_int_equal(copies_compare(&start, &whole).relation, COPY_BEHIND);
}

/* A re-seed takes the copy that succeeds the others, so a wrong answer here loses writes. */
static void
only_a_deliberate_step_succeeds_a_copy(void **state)
{
    struct era_list old = {0}, left, right;
    const struct copy_summary stayed = {&old, 20, 20, .last_term = 2},
                              a = {&left, 15, 15, .last_term = 3},
                              b = {&right, 30, 30, .last_term = 4};

    (void)state;
    eras_found(&old, 1, 2, 1, 0);
    left = right = old;
    add_era(&left, 1, ERA_RESEED, 11);
    add_era(&right, 2, ERA_ADOPTION, 11);
    assert_int_equal(copies_compare(&a, &stayed).succession, COPY_AHEAD);
    assert_int_equal(copies_compare(&stayed, &a).succession, COPY_BEHIND);
    assert_int_equal(copies_compare(&b, &stayed).succession, COPY_UNKNOWN);
    assert_int_equal(copies_compare(&a, &b).relation, COPY_FORKED);
    assert_int_equal(copies_compare(&a, &b).succession, COPY_UNKNOWN);
}

#define JUMPED (INT64_C(1) << 37)
#define RESEEDED (UINT64_C(1) << 32)
/* The last index, the committed one and the last term, and then the other fields. */
#define COPY(list, ...)                                                                  \
    {                                                                                    \
        list, .last_index = __VA_ARGS__                                                  \
    }
#define NEW(...) COPY(&founded, __VA_ARGS__)
#define OLD(...) COPY(NULL, __VA_ARGS__)

/* The model accepts "unknown" in most cases, but each such answer makes a command refuse. */
static void
each_piece_of_evidence_counts(void **state)
{
    static struct era_list founded, reseeded, in_doubt, adopted, restored;
    /* clang-format off */
    static const struct {
        struct copy_summary a, b;
        enum copy_relation relation;
        uint64_t common;
        enum copy_relation succession;
    } cases[] = {
        {NEW(0), OLD(0), COPY_SAME, 0, 0},
        {NEW(0), NEW(10, 10, 2), COPY_BEHIND, 0, 0},
        /* Within one era. */
        {NEW(10, 10, 2), NEW(10, 5, 3), COPY_FORKED, 0, 0},
        {NEW(12, 5, 2), NEW(10, 5, 3), COPY_BEHIND, 5, 0},
        {NEW(10, 5, 2), NEW(12, 5, 2), COPY_BEHIND, 10, 0},
        {NEW(10, 5, 0, 2), NEW(12, 5, 2), COPY_BEHIND, 5, 0},
        {NEW(10, 5), NEW(12, 10), COPY_BEHIND, 5, 0},
        {NEW(10, 10), NEW(12, 10), COPY_BEHIND, 10, 0},
        {NEW(10, 10, 2, 2, {8, 20}), NEW(12, 12, 2, 2, {8, 21}), COPY_FORKED, 0, 0},
        {NEW(10, 5, 2, 2, {8, 20}), NEW(12, 5, 2, 2, {8, 21}), COPY_UNKNOWN, 5, 0},
        {NEW(10, 5, 0, 0, {10, 20, 7}), NEW(12, 5, 0, 0, {10, 20, 7}), COPY_BEHIND, 10, 0},
        {NEW(10, 5, 0, 0, {10, 20, 7}), NEW(12, 5, 0, 0, {10, 20, 8}), COPY_UNKNOWN, 5, 0},
        {NEW(10, 5, 0, 0, {10, 20, 0}), NEW(12, 5, 0, 0, {10, 20, 0}), COPY_UNKNOWN, 5, 0},
        {NEW(10, 5, 0, 0, {9, 20, 7}), NEW(12, 5, 0, 0, {9, 20, 7}), COPY_UNKNOWN, 5, 0},
        {OLD(10, 5, 0, 0, {10, 20, 7}), OLD(12, 5, 0, 0, {10, 20, 7}), COPY_BEHIND, 10, 0},
        {OLD(10, 5, 0, 0, {10, 20, 7}), OLD(12, 5, 0, 0, {10, 21, 7}), COPY_UNKNOWN, 0, 0},
        {OLD(10, 5, 0, 0, {10, 20, 7}), OLD(12, 5, 0, 0, {11, 20, 7}), COPY_UNKNOWN, 0, 0},
        /* The second has begun an era after entry 10. */
        {NEW(8, 8, 0, 3, {8, 20}), COPY(&in_doubt, 11, 11, 3, 3, {8, 20}), COPY_UNKNOWN, 5, 0},
        {NEW(8, 8, 0, 3, {8, 20}), COPY(&in_doubt, 11, 11, 3, 3, {8, 21}), COPY_FORKED, 5, COPY_BEHIND},
        {NEW(10, 10, 1), COPY(&reseeded, 11, 11, 3), COPY_FORKED, 0, COPY_BEHIND},
        {NEW(12, 12, 2), COPY(&reseeded, 11, 10, 3), COPY_FORKED, 10, COPY_BEHIND},
        {NEW(12, 12, 4), COPY(&reseeded, 11, 10, 3), COPY_FORKED, 10, COPY_AHEAD},
        {NEW(12, 12, 4), COPY(&reseeded, 11, 11, 3), COPY_FORKED, 10, COPY_UNKNOWN},
        {NEW(12, 10, 2), COPY(&adopted, 11, 11, 3), COPY_FORKED, 10, COPY_BEHIND},
        {NEW(8, 8, 3), COPY(&restored, 14, 14, 3), COPY_FORKED, 0, 0},
        {NEW(12, 12, 2), COPY(&restored, 14, 14, 3), COPY_FORKED, 10, 0},
        /* Without eras: generations, jumps of the term or the revision, and chains. */
        {OLD(10, 5, 2), OLD(12, 5, 2), COPY_BEHIND, 10, 0},
        {OLD(10, 10, 2), OLD(12, 12, 3, 3, {0}, 1), COPY_UNKNOWN, 0, 0},
        {OLD(10, 10, 2, 2, {0}, 1), OLD(12, 12, 0, 0, {0}, 2), COPY_UNKNOWN, 0, COPY_BEHIND},
        {OLD(10, 10, 2, 2, {0}, 1), OLD(10, 5, 3, 3, {0}, 2), COPY_FORKED, 0, COPY_BEHIND},
        {OLD(10, 10, 2, 2, {0}, 2), OLD(12, 12, 3, 3, {0}, 1), COPY_UNKNOWN, 0, 0},
        {OLD(10, 10, 2, 2, {0}, 1), OLD(12, 12, 1025, 0, {12, JUMPED}, 1), COPY_BEHIND, 10, 0},
        {OLD(10, 10, 2, 2, {0}, 1), OLD(12, 12, 1026, 0, {0}, 1), COPY_UNKNOWN, 0, COPY_BEHIND},
        {OLD(10, 10, 2, 2, {10, 20}, 1), OLD(12, 12, 3, 3, {12, JUMPED}, 1), COPY_UNKNOWN, 0, COPY_BEHIND},
        {OLD(10, 10, 0, 0, {10, 20}, 1), OLD(12, 12, 3, 3, {12, 22}, 1), COPY_BEHIND, 10, 0},
        {OLD(10, 5, 1024, 0, {10, JUMPED}, 1), OLD(12, 12, 1025, 0, {0}, 1), COPY_UNKNOWN, 0, COPY_BEHIND},
        {OLD(10, 10, 1024, 0, {10, JUMPED}, 1), OLD(12, 12, 1025, 0, {0}, 1), COPY_BEHIND, 10, 0},
        {OLD(10, 5, 1023, 0, {10, JUMPED}, 1), OLD(12, 12, 1025, 0, {0}, 1), COPY_BEHIND, 5, 0},
        {OLD(10, 5, 1024, 0, {10, 20}, 1), OLD(12, 12, 1025, 0, {0}, 1), COPY_BEHIND, 5, 0},
        {OLD(10, 5, 1024, 0, {10, JUMPED}, 1), OLD(12, 12, 0, 1024, {0}, 1), COPY_BEHIND, 5, 0},
        {OLD(10, 10, 2, 2, {0}, 1), OLD(12, 12, 3, 3, {0}, 1, RESEEDED), COPY_UNKNOWN, 0, COPY_BEHIND},
        {OLD(10, 10, 2, 2, {0}, 1), OLD(12, 12, 0, 3, {0}, 1, RESEEDED), COPY_UNKNOWN, 0, 0},
        {OLD(10, 10, 2, 2, {0}, 1), OLD(12, 12, 0, 3, {0}, 1, RESEEDED, true), COPY_BEHIND, 10, 0},
        {OLD(10, 10, 0, 4, {0}, 1), OLD(12, 12, 0, 3, {0}, 1, RESEEDED, true), COPY_UNKNOWN, 0, 0},
    };
    /* clang-format on */

    (void)state;
    eras_found(&founded, 1, 2, 1, 0);
    reseeded = adopted = restored = founded;
    add_era(&restored, 3, ERA_RESTORE, 11);
    add_era(&reseeded, 1, ERA_RESEED, 11);
    add_era(&adopted, 2, ERA_ADOPTION, 11);
    in_doubt = reseeded;
    in_doubt.era[1].committed = 5;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct copy_comparison c = compare_both_ways(&cases[i].a, &cases[i].b);

        if (c.relation != cases[i].relation || c.common != cases[i].common ||
            c.succession != cases[i].succession)
            fail_msg("case %zu: %d, %d, %d", i, c.relation, (int)c.common, c.succession);
    }
}

static void
a_manifest_shows_its_log_its_checkpoint_and_its_newest_era(void **state)
{
    static struct manifest_object m = {.archive.last_index = 4, .newest.index = 4};

    (void)state;
    assert_int_equal(copy_of_log_start(&m).last_index, 4);
    assert_int_equal(copy_of_manifest(&m).last_index, 0);
    m.n_checkpoints = 1;
    m.newest.index = 10;
    eras_found(&m.eras, 1, 2, 1, 0);
    assert_int_equal(copy_of_log_start(&m).last_index, 4);
    assert_int_equal(copy_of_manifest(&m).last_index, 10);
    add_era(&m.eras, 1, ERA_RESTORE, 11);
    assert_int_equal(copy_of_manifest(&m).last_index, 11);
}

int
main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_full_list_forgets_its_oldest_era),
        cmocka_unit_test(a_part_before_a_full_list_is_not_guessed),
        cmocka_unit_test(only_a_deliberate_step_succeeds_a_copy),
        cmocka_unit_test(each_piece_of_evidence_counts),
        cmocka_unit_test(a_manifest_shows_its_log_its_checkpoint_and_its_newest_era),
        cmocka_unit_test(eras_always_tell),
        cmocka_unit_test(older_formats_never_guess_wrong),
        cmocka_unit_test(every_wrong_choice_is_caught),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

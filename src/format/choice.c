/*
 * choice.c - see choice.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/choice.h"

#include "base/assert.h"

/* Bit k of each row i tells how the copy i relates to the copy k. */
struct order {
    uint64_t contains[CANDIDATES_MAX];
    uint64_t drops
        [CANDIDATES_MAX]; /* it contains k only if k's last entries were never committed */
    uint64_t forked[CANDIDATES_MAX];
    uint64_t
        succeeds[CANDIDATES_MAX]; /* it has deliberately gone on without k's writes */
};

/* The second has gone on from all that was acknowledged, so the first drops its tail by itself. */
static bool
has_only_stray_tail(struct copy_comparison c)
{
    return c.succession == COPY_BEHIND && (c.other_causes & ERAS_WITH_LOSS) == 0;
}

static bool
has_eras(const struct copy_summary *s)
{
    return s->eras != nullptr && s->eras->n > 0;
}

struct copy_comparison
copies_relate(const struct copy_summary *copy, const struct copy_summary *other)
{
    struct copy_comparison c = copies_compare(copy, other);

    if (c.relation != COPY_FORKED || !has_eras(copy) || !has_eras(other))
        return c;
    if (has_only_stray_tail(c))
        c.relation = COPY_BEHIND;
    else if (has_only_stray_tail(copies_compare(other, copy)))
        c.relation = COPY_AHEAD;
    return c;
}

static void
note_pair(struct order *o, size_t i, size_t k, struct copy_comparison c)
{
    if (copy_contains(c.relation))
        o->contains[i] |= CANDIDATE(k);
    if (c.relation == COPY_SAME || c.relation == COPY_BEHIND)
        o->contains[k] |= CANDIDATE(i);
    if (c.relation == COPY_FORKED) {
        o->forked[i] |= CANDIDATE(k);
        o->forked[k] |= CANDIDATE(i);
    }
    if (c.succession == COPY_AHEAD)
        (c.relation == COPY_AHEAD ? o->drops : o->succeeds)[i] |= CANDIDATE(k);
    if (c.succession == COPY_BEHIND)
        (c.relation == COPY_BEHIND ? o->drops : o->succeeds)[k] |= CANDIDATE(i);
}

/* A usable copy in between can prove what two summaries leave open, but never outweighs a fork. */
static void
find_order(const struct candidates *c, struct order *o)
{
    CHECK(c->n <= CANDIDATES_MAX);
    *o = (struct order){};
    for (size_t i = 0; i < c->n; i++) {
        o->contains[i] |= CANDIDATE(i);
        for (size_t k = i + 1; k < c->n && c->copy[i] != nullptr; k++)
            if (c->copy[k] != nullptr)
                note_pair(o, i, k,
                          c->relate != nullptr ? c->relate(c->arg, i, k)
                                               : copies_relate(c->copy[i], c->copy[k]));
    }
    for (size_t between = 0; between < c->n; between++)
        for (size_t i = 0; i < c->n; i++)
            if (o->contains[i] & c->usable & CANDIDATE(between)) {
                uint64_t added = o->contains[between] & ~(o->contains[i] | o->forked[i]);

                o->contains[i] |= added;
                o->drops[i] |=
                    added &
                    (o->drops[i] & CANDIDATE(between) ? added : o->drops[between]);
            }
}

static bool
contains(const struct order *o, size_t i, size_t k)
{
    return (o->contains[i] & CANDIDATE(k)) != 0;
}

static bool
is_head(const struct candidates *c, const struct order *o, uint64_t among, size_t i)
{
    for (size_t k = 0; k < c->n; k++)
        if (k != i && (among & CANDIDATE(k)) && contains(o, k, i) &&
            (!contains(o, i, k) || c->rank[k] > c->rank[i] ||
             (c->rank[k] == c->rank[i] && k < i)))
            return false;
    return true;
}

/* B may contain A, and C contain B, although A has forked from C.  Then A is a head as well. */
static uint64_t
find_heads(const struct candidates *c, const struct order *o, uint64_t among)
{
    uint64_t heads = 0;

    while (among != 0) {
        uint64_t found = 0, covered = 0;

        for (size_t i = 0; i < c->n; i++)
            if ((among & CANDIDATE(i)) && is_head(c, o, among, i)) {
                found |= CANDIDATE(i);
                covered |= o->contains[i];
            }
        if (found == 0) /* the comparisons contradict each other, so they prove nothing */
            return heads | among;
        heads |= found;
        among &= ~covered;
    }
    return heads;
}

static uint64_t
term_of(const struct copy_summary *s)
{
    return s->last_term != 0 ? s->last_term : s->term;
}

/* A head that was deliberately left behind comes last.  Otherwise the numbers are the best guess. */
static bool
is_preferable(const struct candidates *c, uint64_t superseded, size_t i, size_t k)
{
    const struct copy_summary *a = c->copy[i], *b = c->copy[k];

    if (!(superseded & CANDIDATE(i)) != !(superseded & CANDIDATE(k)))
        return !(superseded & CANDIDATE(i));
    return term_of(a) != term_of(b) ? term_of(a) > term_of(b)
                                    : a->last_index > b->last_index;
}

struct choice
choose(const struct candidates *c, size_t keep)
{
    struct choice choice = {.best = NO_CANDIDATE};
    uint64_t among = 0, superseded = 0;
    struct order o;

    CHECK(keep == NO_CANDIDATE || c->copy[keep] != nullptr);
    find_order(c, &o);
    for (size_t i = 0; i < c->n; i++) {
        if (c->copy[i] == nullptr)
            continue;
        if (keep != NO_CANDIDATE && !contains(&o, i, keep) && !contains(&o, keep, i)) {
            choice.given_up |= CANDIDATE(i);
        } else if (c->usable & CANDIDATE(i)) {
            among |= CANDIDATE(i);
            superseded |= o.succeeds[i];
        }
    }
    choice.heads = find_heads(c, &o, among);
    for (size_t i = 0; i < c->n; i++)
        if ((choice.heads & CANDIDATE(i)) &&
            (choice.best == NO_CANDIDATE || is_preferable(c, superseded, i, choice.best)))
            choice.best = i;
    ASSERT((choice.heads & choice.given_up) == 0);
    return choice;
}

struct losses
losses_of(const struct candidates *c, size_t chosen)
{
    struct losses l = {};
    struct order o;

    CHECK(chosen < c->n && c->copy[chosen] != nullptr);
    find_order(c, &o);
    l.stray = o.drops[chosen];
    for (size_t i = 0; i < c->n; i++) {
        if (c->copy[i] == nullptr || contains(&o, chosen, i))
            continue;
        if (o.forked[chosen] & CANDIDATE(i))
            l.forked |= CANDIDATE(i);
        else if (contains(&o, i, chosen))
            l.ahead |= CANDIDATE(i);
        else
            l.unknown |= CANDIDATE(i);
    }
    return l;
}

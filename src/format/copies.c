/*
 * copies.c - compares two copies of one database.
 *
 * Within an era, the log has one history, and Raft's rule orders its copies: the one whose last
 * entry has the higher term, or the higher index in the same term, has all that was committed.
 * So we find the newest era that both have, and compare their parts of it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/copies.h"

#include "base/assert.h"
#include "base/units.h"
#include "format/epoch.h"
#include "format/jump.h"

#define VOTERS_SKIPPED_TERMS 1024u /* at least, in the formats without eras */

static uint64_t
highest_term(const struct copy_summary *s)
{
    return s->last_term != 0 ? s->last_term : s->term != 0 ? s->term : UINT64_MAX;
}

/* True if a's last entry certainly has a higher term than all of b's. */
static bool
has_later_term(const struct copy_summary *a, const struct copy_summary *b)
{
    return a->last_term > highest_term(b);
}

/* --- within one history ------------------------------------------------------------- */

/* A later leader has all that was committed, and adds its own entries after that. */
static bool
lacks_committed(const struct copy_summary *later, const struct copy_summary *earlier)
{
    return has_later_term(later, earlier) && later->last_index <= earlier->committed;
}

static bool
samples_differ(const struct copy_summary *a, const struct copy_summary *b)
{
    return a->sample.index != 0 && a->sample.index == b->sample.index &&
           a->sample.revision != b->sample.revision;
}

/* Two histories hardly reach the same revision at the same index in the same millisecond. */
static bool
samples_match(const struct copy_summary *a, const struct copy_summary *b)
{
    return a->sample.index == smaller(a->last_index, b->last_index) &&
           a->sample.index == b->sample.index &&
           a->sample.revision == b->sample.revision && a->sample.time_ms != 0 &&
           a->sample.time_ms == b->sample.time_ms;
}

/* True if `a` has all that `b` has committed, provided that both are in one history. */
static bool
covers(const struct copy_summary *a, const struct copy_summary *b)
{
    if (has_later_term(a, b))
        return true;
    if (a->last_index < b->last_index || samples_differ(a, b))
        return false;
    return a->committed >= b->last_index || a->last_term >= highest_term(b) ||
           samples_match(a, b);
}

/* True if all of b's log is in a's, which covers it. */
static bool
has_whole_log(const struct copy_summary *a, const struct copy_summary *b)
{
    return b->committed == b->last_index || samples_match(a, b) ||
           (b->last_term != 0 && b->last_term == a->last_term);
}

static struct copy_comparison
compare_in_one_history(const struct copy_summary *a, const struct copy_summary *b)
{
    uint64_t shorter = smaller(a->last_index, b->last_index),
             committed = smaller(a->committed, b->committed);
    bool a_covers = covers(a, b), b_covers = covers(b, a);

    if (lacks_committed(a, b) || lacks_committed(b, a) ||
        (samples_differ(a, b) && a->sample.index <= committed))
        return (struct copy_comparison){COPY_FORKED, .fork = shorter};
    if (a_covers && b_covers)
        return (struct copy_comparison){COPY_SAME, .common = shorter};
    if (!a_covers && !b_covers)
        return (struct copy_comparison){COPY_UNKNOWN, .common = committed};
    if (a_covers)
        return (struct copy_comparison){
            COPY_AHEAD, .common = has_whole_log(a, b) ? b->last_index : b->committed};
    return (struct copy_comparison){
        COPY_BEHIND, .common = has_whole_log(b, a) ? a->last_index : a->committed};
}

/* --- by eras ------------------------------------------------------------------------ */

static uint32_t
count_eras(const struct copy_summary *s)
{
    uint32_t n = s->eras != NULL ? s->eras->n : 0;

    while (n > 0 && s->eras->era[n - 1].after >= s->last_index)
        n--;
    return n;
}

/* The part of a copy before its era `next`. */
static struct copy_summary
part_before(const struct copy_summary *s, const struct era *next)
{
    if (next == NULL)
        return *s;
    return (struct copy_summary){
        .last_index = next->after,
        .committed = next->committed,
        .last_term = next->after_term,
        .sample = s->sample.index <= next->after ? s->sample : (struct copy_sample){0}};
}

/* Only a checkpoint can leave that open, because it has no last term. */
static bool
may_lie_within(const struct copy_summary *s, const struct copy_summary *part)
{
    return s->last_index <= part->last_index && !has_later_term(s, part) &&
           !samples_differ(s, part);
}

/* Only one of two forked copies has begun an era.  True if it is the one that counts. */
static bool
has_gone_on(const struct copy_summary *s, const struct era *next,
            const struct copy_summary *other)
{
    const struct copy_summary before = part_before(s, next);

    /* Nobody chose to give up anything: the store must have been set back. */
    if ((ERA_BIT(next->cause) & ERAS_WITH_LOSS) == 0 &&
        (other->committed > next->after || lacks_committed(other, &before)))
        return false;
    return !has_later_term(other, s);
}

/* A later leader may have replaced the era's first entry before it was committed. */
static bool
began_in_vain(const struct copy_summary *s, const struct era *next,
              const struct copy_summary *other)
{
    return s->committed <= next->after && has_later_term(other, s);
}

static enum copy_relation
succession_of(const struct copy_summary *a, const struct era *a_next,
              const struct copy_summary *b, const struct era *b_next)
{
    if (a_next != NULL && began_in_vain(a, a_next, b))
        return COPY_BEHIND;
    if (b_next != NULL && began_in_vain(b, b_next, a))
        return COPY_AHEAD;
    if (b_next == NULL && has_gone_on(a, a_next, b))
        return COPY_AHEAD;
    return a_next == NULL && has_gone_on(b, b_next, a) ? COPY_BEHIND : COPY_UNKNOWN;
}

static struct copy_comparison
compare_from(const struct copy_summary *a, const struct era *a_next,
             const struct copy_summary *b, const struct era *b_next)
{
    const struct copy_summary a_part = part_before(a, a_next),
                              b_part = part_before(b, b_next);
    struct copy_comparison c = compare_in_one_history(&a_part, &b_part);
    bool a_has_more =
             a_next != NULL || (c.relation != COPY_SAME && c.relation != COPY_BEHIND),
         b_has_more =
             b_next != NULL || (c.relation != COPY_SAME && c.relation != COPY_AHEAD);

    if (a_next == NULL && b_next == NULL)
        return c;
    c.next = a_next;
    c.other_next = b_next;
    for (const struct era *e = b_next;
         e != NULL && e <= eras_newest(b->eras) && e->after < b->last_index; e++)
        c.other_causes |= ERA_BIT(e->cause);
    if (c.relation != COPY_FORKED &&
        ((a_next == NULL && a_has_more && may_lie_within(a, &b_part)) ||
         (b_next == NULL && b_has_more && may_lie_within(b, &a_part)))) {
        c.relation = COPY_UNKNOWN;
        return c;
    }
    c.relation = a_has_more && b_has_more ? COPY_FORKED
                 : a_has_more             ? COPY_AHEAD
                                          : COPY_BEHIND;
    if (c.relation == COPY_FORKED) {
        c.fork = smaller(a_part.last_index, b_part.last_index);
        c.succession = succession_of(a, a_next, b, b_next);
    }
    return c;
}

static struct copy_comparison
compare_by_eras(const struct copy_summary *a, uint32_t n_a, const struct copy_summary *b,
                uint32_t n_b)
{
    const struct era *ours = a->eras->era, *theirs = b->eras->era;

    for (uint32_t i = n_a; i-- > 0;)
        for (uint32_t k = n_b; k-- > 0;)
            if (memcmp(ours[i].id, theirs[k].id, ERA_ID_BYTES) == 0)
                return compare_from(a, i + 1 < n_a ? &ours[i + 1] : NULL, b,
                                    k + 1 < n_b ? &theirs[k + 1] : NULL);
    return (struct copy_comparison){.relation = COPY_UNKNOWN};
}

/* --- older formats ------------------------------------------------------------------ */

/* Voters jump within a generation, and two sites can reach the same one by different jumps. */
static bool
samples_show_jump(const struct copy_summary *a, const struct copy_summary *b)
{
    return a->sample.index != 0 && b->sample.index != 0 &&
           (jump_lies_between(a->sample.revision, b->sample.revision) ||
            jump_lies_between(b->sample.revision, a->sample.revision));
}

/* If both have jumped alike, only the terms that voters skip before a jump show it. */
static bool
terms_show_jump(const struct copy_summary *a, const struct copy_summary *b)
{
    uint64_t low = smaller(highest_term(a), highest_term(b)),
             high = low == highest_term(a) ? highest_term(b) : highest_term(a);

    return high != UINT64_MAX && high - low >= VOTERS_SKIPPED_TERMS;
}

/* An uncommitted jump gives `s` numbers like those of a copy that has jumped without its writes. */
static bool
tail_may_hide_jump(const struct copy_summary *s, const struct copy_summary *other)
{
    return s->committed < s->last_index && s->last_term >= VOTERS_SKIPPED_TERMS &&
           highest_term(other) != s->last_term &&
           jump_lies_between(0, s->sample.revision);
}

/* A re-seed moves the slots to a higher epoch.  The state that it begins with is older. */
static bool
may_share_chain(const struct copy_summary *a, const struct copy_summary *b)
{
    const struct copy_summary *later = a->slot > b->slot ? a : b,
                              *earlier = later == a ? b : a;

    if (epoch_of(a->slot) == epoch_of(b->slot))
        return true;
    if (later->is_seed && later->last_term != 0)
        return true;
    /* A disk with a higher term than the seed's was left out, and may have passed it by. */
    return later->is_seed && (earlier->last_index >= later->last_index
                                  ? earlier->term >= later->term
                                  : highest_term(earlier) <= later->term);
}

/* Only a jump or a restore gives up committed entries. */
static bool
has_superseded(const struct copy_summary *a, const struct copy_summary *b)
{
    if (b->generation == 0 || a->generation < b->generation)
        return false;
    return has_later_term(a, b) ||
           (a->generation > b->generation && a->committed >= b->last_index &&
            !has_later_term(b, a));
}

static struct copy_comparison
infer(const struct copy_summary *a, const struct copy_summary *b)
{
    struct copy_comparison c = {.relation = COPY_UNKNOWN};
    uint64_t shorter = smaller(a->last_index, b->last_index);
    bool has_seed = (a->is_seed && b->last_index >= a->last_index) ||
                    (b->is_seed && a->last_index >= b->last_index);
    bool has_one_leader = a->last_term != 0 && a->last_term == b->last_term &&
                          may_share_chain(a, b) && !samples_differ(a, b);

    if (samples_match(a, b) || has_one_leader)
        return (struct copy_comparison){a->last_index == b->last_index  ? COPY_SAME
                                        : a->last_index < b->last_index ? COPY_BEHIND
                                                                        : COPY_AHEAD,
                                        .common = shorter};
    if (samples_differ(a, b) && a->sample.index <= smaller(a->committed, b->committed))
        c = (struct copy_comparison){COPY_FORKED, .fork = a->sample.index - 1};
    else if (lacks_committed(a, b) || lacks_committed(b, a))
        c = (struct copy_comparison){COPY_FORKED, .fork = shorter};
    else if (may_share_chain(a, b) && !samples_show_jump(a, b) &&
             (has_seed || (a->generation != 0 && a->generation == b->generation &&
                           !terms_show_jump(a, b) && !tail_may_hide_jump(a, b) &&
                           !tail_may_hide_jump(b, a))))
        c = compare_in_one_history(a, b);
    if (c.relation == COPY_FORKED || c.relation == COPY_UNKNOWN)
        c.succession = has_superseded(a, b)   ? COPY_AHEAD
                       : has_superseded(b, a) ? COPY_BEHIND
                                              : COPY_UNKNOWN;
    return c;
}

/* Its own eras were dropped from a full list, which now has only later ones. */
static bool
precedes_its_list(const struct copy_summary *s)
{
    return s->eras != NULL && s->eras->n == ERAS_MAX && count_eras(s) == 0;
}

/* A copy that has reached one of those later eras contains the part.  Else only a sample can tell. */
static struct copy_comparison
compare_with_part(const struct copy_summary *whole, const struct copy_summary *part,
                  enum copy_relation if_contained)
{
    uint32_t n = count_eras(whole);

    for (uint32_t i = 0; i < n; i++)
        for (uint32_t k = 0; k < part->eras->n; k++)
            if (memcmp(whole->eras->era[i].id, part->eras->era[k].id, ERA_ID_BYTES) == 0)
                return (struct copy_comparison){if_contained, .common = part->last_index};
    if (whole->last_index == part->last_index && samples_match(whole, part))
        return (struct copy_comparison){COPY_SAME, .common = part->last_index};
    return (struct copy_comparison){.relation = COPY_UNKNOWN};
}

struct copy_comparison
copies_compare(const struct copy_summary *copy, const struct copy_summary *other)
{
    uint32_t n = count_eras(copy), n_other = count_eras(other);

    CHECK(copy->committed <= copy->last_index && other->committed <= other->last_index);
    if (copy->last_index == 0 || other->last_index == 0)
        return (struct copy_comparison){.relation = copy->last_index == other->last_index
                                                        ? COPY_SAME
                                                    : copy->last_index == 0 ? COPY_BEHIND
                                                                            : COPY_AHEAD};
    if (precedes_its_list(other))
        return compare_with_part(copy, other, COPY_AHEAD);
    if (precedes_its_list(copy))
        return compare_with_part(other, copy, COPY_BEHIND);
    return n > 0 && n_other > 0 ? compare_by_eras(copy, n, other, n_other)
                                : infer(copy, other);
}

/* --- a store's summaries ------------------------------------------------------------ */

struct copy_summary
copy_of_log_start(const struct manifest_object *m)
{
    const struct chain_floor *first = &m->archive;
    bool is_seed = first->next_slot > 0 && epoch_begins_at(first->next_slot);

    if (m->n_checkpoints > 0 && first->last_index == m->newest.index)
        return copy_of_checkpoint(m);
    return (struct copy_summary){.eras = &m->eras,
                                 .last_index = first->last_index,
                                 .committed = first->last_index,
                                 .term = first->term,
                                 .generation = m->generation,
                                 .slot = first->next_slot,
                                 .is_seed = is_seed};
}

struct copy_summary
copy_of_checkpoint(const struct manifest_object *m)
{
    const struct checkpoint_object *c = &m->newest;

    if (m->n_checkpoints == 0)
        return (struct copy_summary){0};
    return (struct copy_summary){.eras = &m->eras,
                                 .last_index = c->index,
                                 .committed = c->index,
                                 .term = c->term,
                                 .sample = {c->index, c->revision, c->time_ms},
                                 .generation = c->generation,
                                 .slot = c->place.next_slot,
                                 .is_seed = c->place.next_slot > 0 &&
                                            epoch_begins_at(c->place.next_slot)};
}

struct copy_summary
copy_of_manifest(const struct manifest_object *m)
{
    const struct era *newest = eras_newest(&m->eras);

    if (newest == NULL || (m->n_checkpoints > 0 && newest->after < m->newest.index))
        return copy_of_checkpoint(m);
    return (struct copy_summary){
        .eras = &m->eras,
        .last_index = newest->after + 1,
        .committed = newest->after + 1,
        .term = m->term,
        .sample = {newest->after + 1, newest->revision, newest->time_ms},
        .generation = m->generation,
        .slot = m->floor.next_slot};
}

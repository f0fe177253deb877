/*
 * count.c - counts the keys of a range: the table's count at the flushed revision, plus the
 * changes in the memtables or minus those in the journal.  It walks only the intervals at
 * both ends.  A count takes no lock, and needs nothing but its reader.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/mvcc_int.h"

#define SHORT_RANGE                                                                      \
    (INTERVAL_KEYS / 6)   /* keys that are quicker to walk than to look up */
#define CHECKED_STEPS 200 /* with assertions, a plain walk confirms counts this short */

static struct t4_slice
at(const struct mvcc_count *c)
{
    return buffer_slice(&c->at);
}

static bool
may_continue(struct mvcc_count *c)
{
    if (slice_compare(at(c), c->hi) >= 0)
        c->done = true;
    return !c->done && c->steps > 0;
}

/* --- walking ------------------------------------------------------------------------ */

/* Advances the count by up to `most` keys of a walk that began at c->at, and ends the walk. */
static t4_status
follow(struct mvcc_walk *walk, struct mvcc_count *c, uint64_t most)
{
    struct metrics *metrics = walk->reader->mvcc->options.metrics;
    struct t4_slice ikey;
    struct version v;
    t4_status status;
    uint64_t seen = 0;
    bool exists;

    walk->heads_only = true;
    while ((status = mvcc_walk_step(walk, &ikey, &v, &exists)) == T4_OK && seen < most &&
           seen < c->steps) {
        if (exists && c->until_first) {
            c->done = true;
            break;
        }
        c->keys += exists;
        seen++;
    }
    if (status == T4_OK || status == T4_E_NOTFOUND)
        buffer_assign(&c->at, status == T4_OK ? ikey : walk->hi);
    mvcc_walk_end(walk);
    c->steps -= seen;
    if (metrics != NULL)
        metric_add(metrics, METRIC_COUNTED_KEYS, (int64_t)seen);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

static t4_status
walk_ahead(struct mvcc_reader *r, struct mvcc_count *c, uint64_t most)
{
    struct mvcc_walk walk;

    if (!may_continue(c))
        return T4_OK;
    mvcc_walk_begin(&walk, r, at(c), c->hi, (uint64_t)c->revision);
    return follow(&walk, c, most);
}

/* --- the table ---------------------------------------------------------------------- */

/* Advances the count over [first, end) if its number of keys is enough for that. */
static bool
add_stored(struct mvcc_count *c, int64_t keys, int64_t changed, struct t4_slice first,
           struct t4_slice end)
{
    if (changed > c->revision ||
        (keys != 0 &&
         (c->until_first || !slice_equal(at(c), first) || slice_compare(end, c->hi) > 0)))
        return false;
    c->keys += keys;
    buffer_assign(&c->at, slice_min(end, c->hi));
    return true;
}

static t4_status
count_group(struct mvcc_reader *r, struct mvcc_count *c, struct group *g)
{
    t4_status status = group_decode(r->mvcc, g);

    for (size_t i = 0; status == T4_OK && i < g->n && may_continue(c); i++) {
        struct t4_slice end = group_key(g, i + 1);
        struct mvcc_walk walk;

        if (slice_compare(end, at(c)) <= 0 ||
            add_stored(c, g->interval[i].keys, g->interval[i].changed, group_key(g, i),
                       end))
            continue;
        if (c->until_first) {
            c->done = true;
            break;
        }
        mvcc_walk_engine(&walk, r, at(c), slice_min(end, c->hi), c->revision);
        status = follow(&walk, c, UINT64_MAX);
    }
    return status;
}

/*
 * Counts in the engine alone, at or below the flushed revision.  It walks the intervals that
 * have changed since.  With until_first, it stops at the first one that may have a key.
 */
static t4_status
count_table(struct mvcc_reader *r, const struct count_head *head, struct mvcc_count *c)
{
    struct group g = {0};
    t4_status status = T4_OK;

    for (bool first = true; status == T4_OK && may_continue(c); first = false) {
        status = first ? group_find(r, head, at(c), &g) : group_next(r, head, &g);
        if (status == T4_OK &&
            !add_stored(c, g.keys, g.changed, g.first, buffer_slice(&g.end)))
            status = count_group(r, c, &g);
        take_steps(&c->steps, 1);
    }
    group_free(&g);
    return status;
}

/* --- a count ------------------------------------------------------------------------ */

/* Adds the changes from the flushed revision to the count's, forwards or backwards. */
static t4_status
add_changes(struct mvcc_reader *r, const struct count_head *head, struct t4_slice lo,
            struct mvcc_count *c)
{
    bool is_past = c->revision < head->revision;
    struct change_sum s = {.reader = r,
                           .lo = lo,
                           .hi = at(c),
                           .after = is_past ? c->revision : head->revision,
                           .through = is_past ? head->revision : c->revision,
                           .may_read = true,
                           .hurried = c->hurried,
                           .steps = c->steps};
    t4_status status = is_past ? sum_journal(&s, head) : sum_memtables(&s);

    c->keys += is_past ? -s.net : s.net;
    c->steps = s.steps;
    return status;
}

static t4_status
count_stored(struct mvcc_reader *r, struct mvcc_count *c)
{
    struct mvcc_count stored = {.hi = c->hi, .steps = c->steps, .hurried = c->hurried};
    struct count_head head;
    t4_status status = count_head_read(r, &head);

    if (status != T4_OK)
        return status;
    stored.revision = c->revision >= head.since ? head.revision : c->revision;
    buffer_assign(&stored.at, at(c));
    status = count_table(r, &head, &stored);
    if (status == T4_OK && stored.revision != c->revision) {
        stored.revision = c->revision;
        status = add_changes(r, &head, at(c), &stored);
    }
    c->steps = status == T4_E_BUSY ? 0 : stored.steps;
    if (status == T4_OK) {
        c->keys += stored.keys;
        buffer_assign(&c->at, at(&stored));
    }
    buffer_free(&stored.at);
    return status == T4_E_BUSY && c->hurried ? T4_OK : status;
}

static t4_status
count_range(struct mvcc_reader *r, struct mvcc_count *c)
{
    t4_status status = walk_ahead(r, c, SHORT_RANGE);

    if (status == T4_OK && may_continue(c))
        status = count_stored(r, c);
    may_continue(c);
    return status;
}

t4_status
mvcc_count_growth(struct mvcc_reader *r, struct t4_slice lo, struct t4_slice hi,
                  int64_t after, int64_t revision, int64_t *keys)
{
    struct change_sum s = {.reader = r,
                           .lo = lo,
                           .hi = hi,
                           .after = after,
                           .through = revision,
                           .steps = UINT64_MAX};
    struct count_head head;
    t4_status status = count_head_read(r, &head);

    if (status != T4_OK)
        return status;
    if (after < head.since || revision < after)
        return T4_E_UNAVAILABLE;
    status = sum_journal(&s, &head);
    s.after = head.revision;
    if (status == T4_OK)
        status = sum_memtables(&s);
    *keys = s.net;
    return status;
}

/* --- passing deleted keys ----------------------------------------------------------- */

/* [lock] */
static struct span *
span_around(struct counts *counts, struct t4_slice ikey)
{
    for (struct span *s = counts->deleted; s < counts->deleted + DELETED_SPANS; s++)
        if (slice_compare(buffer_slice(&s->lo), ikey) <= 0 &&
            slice_compare(ikey, buffer_slice(&s->hi)) < 0)
            return s;
    return NULL;
}

static void
remember_deleted(struct counts *counts, struct t4_slice lo, struct t4_slice hi)
{
    struct span *s;

    mutex_lock(&counts->lock);
    s = span_around(counts, lo);
    if (s == NULL)
        s = &counts->deleted[counts->next_deleted++ % DELETED_SPANS];
    buffer_assign(&s->lo, lo);
    buffer_assign(&s->hi, hi);
    mutex_unlock(&counts->lock);
}

/* Skips to where an earlier reader found the next key, if a count of 0 confirms that. */
static t4_status
skip_remembered(struct mvcc_reader *r, struct mvcc_count *c)
{
    struct mvcc_count check = {
        .revision = c->revision, .steps = c->steps, .hurried = c->hurried};
    struct counts *counts = &r->mvcc->counts;
    struct buffer hi = {0};
    const struct span *s;
    t4_status status;

    mutex_lock(&counts->lock);
    s = span_around(counts, at(c));
    if (s != NULL)
        buffer_assign(&hi, slice_min(buffer_slice(&s->hi), c->hi));
    mutex_unlock(&counts->lock);
    if (s == NULL)
        return T4_OK;
    check.hi = buffer_slice(&hi);
    buffer_assign(&check.at, at(c));
    status = count_range(r, &check);
    c->steps = check.steps;
    if (status == T4_OK && check.keys == 0)
        buffer_assign(&c->at, at(&check));
    buffer_free(&check.at);
    buffer_free(&hi);
    return status;
}

/* Skips the intervals that are empty in the engine, up to the first key of a memtable. */
static t4_status
skip_empty(struct mvcc_reader *r, struct mvcc_count *c)
{
    struct mvcc_count empty = {
        .hi = c->hi, .revision = c->revision, .steps = c->steps, .until_first = true};
    struct count_head head;
    t4_status status = count_head_read(r, &head);

    buffer_assign(&empty.at, at(c));
    if (status == T4_OK)
        status = count_table(r, &head, &empty);
    for (uint32_t i = r->view->n; i-- > 0;)
        for (const struct memtable_key *k = memtable_seek(r->view->table[i], at(c));
             k != NULL && slice_compare(memtable_key_slice(k), at(&empty)) < 0;
             k = memtable_key_next(k)) {
            const struct memtable_version *v =
                memtable_version_at(k, (uint64_t)c->revision);

            if (empty.steps == 0 || (v != NULL && !(v->v.flags & VERSION_TOMBSTONE)))
                buffer_assign(&empty.at, memtable_key_slice(k));
            take_steps(&empty.steps, 1);
        }
    c->steps = empty.steps;
    buffer_assign(&c->at, at(&empty));
    buffer_free(&empty.at);
    return status;
}

static t4_status
find_first(struct mvcc_reader *r, struct mvcc_count *c)
{
    /* An engine that is being filled may hold the range only up to that key. */
    t4_status status = walk_ahead(r, c, r->complete ? SHORT_RANGE : UINT64_MAX);
    struct buffer lo = {0};

    if (status != T4_OK || !may_continue(c))
        return status;
    buffer_assign(&lo, at(c));
    status = skip_remembered(r, c);
    for (uint64_t most = INTERVAL_KEYS; status == T4_OK && may_continue(c); most *= 2) {
        status = skip_empty(r, c);
        if (status == T4_OK)
            status = walk_ahead(r, c, most);
    }
    if (status == T4_OK && c->done)
        remember_deleted(&r->mvcc->counts, buffer_slice(&lo), at(c));
    buffer_free(&lo);
    return status;
}

/* --- the entry point ---------------------------------------------------------------- */

/* For ASSERT.  True also if the range is long, or cannot be read. */
static bool
walk_agrees(struct mvcc_reader *r, struct t4_slice lo, const struct mvcc_count *c)
{
    t4_status status = T4_OK;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    int64_t keys = 0;
    bool exists;

    mvcc_walk_begin(&walk, r, lo, at(c), (uint64_t)c->revision);
    for (int i = 0; i < CHECKED_STEPS && status == T4_OK; i++) {
        status = mvcc_walk_step(&walk, &ikey, &v, &exists);
        keys += exists;
    }
    mvcc_walk_end(&walk);
    return status != T4_E_NOTFOUND || keys == c->keys;
}

/* Corrects the count for the keys that a transaction has created or deleted. */
static t4_status
add_overlay(struct mvcc_reader *r, const struct memtable *overlay, struct t4_slice lo,
            struct mvcc_count *c)
{
    for (const struct memtable_key *k = memtable_seek(overlay, lo);
         k != NULL && slice_compare(memtable_key_slice(k), at(c)) < 0;
         k = memtable_key_next(k)) {
        const struct version *v = &memtable_version_at(k, STAMP_NEWEST)->v;
        bool exists = !(v->flags & VERSION_TOMBSTONE), existed;
        t4_status status =
            mvcc_exists(r, memtable_key_slice(k), (uint64_t)c->revision, &existed);

        if (status != T4_OK)
            return status;
        c->keys += exists - existed;
        take_steps(&c->steps, LOOKUP_STEPS);
    }
    return T4_OK;
}

t4_status
mvcc_count(struct mvcc_reader *r, struct t4_slice lo, struct mvcc_count *c)
{
    const struct memtable *overlay = r->overlay;
    t4_status status;

    CHECK(overlay == NULL || !c->until_first);
    r->overlay = NULL; /* what other readers will use must not depend on it */
    if (c->hi.len == 0)
        c->hi = KEYS_END;
    buffer_assign(&c->at, lo);
    status = c->until_first ? find_first(r, c) : count_range(r, c);
    ASSERT(status != T4_OK || c->is_a_check || walk_agrees(r, lo, c));
    if (status == T4_OK && overlay != NULL)
        status = add_overlay(r, overlay, lo, c);
    r->overlay = overlay;
    return status;
}

/*
 * tally.c - keeps the counts of key intervals, and brings them up to date.  See tally.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"

#define ALL_KEYS (UINT64_MAX / 2)

/* It ends where the next one begins. */
struct interval {
    struct buffer first; /* an internal key */
    struct census census;
};

/* --- a census ----------------------------------------------------------------------- */

bool
census_add(struct census *c, int64_t revision, bool created)
{
    if (c->changes == INTERVAL_KEYS)
        return false;
    if (c->changes % 8 == 0)
        c->change = mem_realloc(c->change, (c->changes + 8) * sizeof *c->change);
    c->change[c->changes++] = created ? revision : -revision;
    c->keys += created ? 1 : -1;
    if (revision > c->changed)
        c->changed = revision;
    return true;
}

void
census_free(struct census *c)
{
    mem_free(c->change);
    *c = (struct census){0};
}

static bool
is_known(const struct census *c)
{
    return c->since != 0;
}

static bool
covers(const struct census *c, int64_t revision)
{
    return is_known(c) && c->since <= revision;
}

/* Takes back the changes after the revision. */
static int64_t
keys_at(const struct census *c, int64_t revision)
{
    int64_t keys = c->keys;

    if (c->changed > revision)
        for (uint32_t i = 0; i < c->changes; i++)
            keys += (c->change[i] < -revision) - (c->change[i] > revision);
    return keys;
}

/* --- the intervals [lock] ----------------------------------------------------------- */

static struct t4_slice
first_of(const struct tally *t, size_t i)
{
    return buffer_slice(&t->interval[i].first);
}

/* Returns the interval that contains ikey, or t->n for the end of the space. */
static size_t
find(const struct tally *t, struct t4_slice ikey)
{
    size_t lo = 0, hi = t->n;

    while (lo < hi) {
        size_t middle = hi - (hi - lo) / 2;

        if (slice_compare(first_of(t, middle), ikey) <= 0)
            lo = middle;
        else
            hi = middle - 1;
    }
    return lo;
}

/* Inserts an unknown interval at position i. */
static void
insert(struct tally *t, size_t i, struct t4_slice first)
{
    if (++t->n == t->capacity) {
        t->capacity *= 2;
        t->interval = mem_realloc(t->interval, t->capacity * sizeof *t->interval);
    }
    memmove(&t->interval[i + 1], &t->interval[i], (t->n - i) * sizeof *t->interval);
    t->interval[i] = (struct interval){0};
    buffer_append_slice(&t->interval[i].first, first);
}

/* Restores invariant (3). */
static void
merge_unknown(struct tally *t)
{
    size_t kept = 1;

    for (size_t i = 1; i < t->n; i++)
        if (is_known(&t->interval[i].census) || is_known(&t->interval[kept - 1].census))
            t->interval[kept++] = t->interval[i];
        else
            buffer_free(&t->interval[i].first);
    t->interval[kept] = t->interval[t->n];
    t->n = kept;
}

static void
forget_smaller_than(struct tally *t, int32_t keys)
{
    for (size_t i = 0; i < t->n; i++)
        if (t->interval[i].census.keys < keys)
            census_free(&t->interval[i].census);
    merge_unknown(t);
}

static void
forget_all(struct tally *t)
{
    forget_smaller_than(t, INT32_MAX);
}

/* --- following the writes [lock] ---------------------------------------------------- */

/*
 * Returns false if the census is no longer exact.  A version alone does not prove a
 * change, because a transaction can delete a key and create it again.  So we look at the
 * revision before it, which invariant (2) protects from compaction.
 */
static bool
apply_change(struct mvcc_reader *r, const struct memtable_change *change,
             struct census *census)
{
    const struct version *v = &change->version->v;
    bool exists = !(v->flags & VERSION_TOMBSTONE), existed;

    if (memtable_version_at(change->key, v->stamp) != change->version)
        return true; /* the same transaction replaced it */
    if (mvcc_exists(r, memtable_key_slice(change->key), v->stamp - 1, &existed) != T4_OK)
        return false;
    return exists == existed || census_add(census, (int64_t)v->stamp, exists);
}

static void
advance(struct tally *t, struct mvcc_reader *r, int64_t revision)
{
    const struct memtable_change *change;
    bool forgot = false;

    for (uint32_t i = r->view->n; i-- > 0;)
        while ((change = memtable_take_change(r->view->table[i], (uint64_t)revision))) {
            struct census *census =
                &t->interval[find(t, memtable_key_slice(change->key))].census;

            if (is_known(census) && (int64_t)change->version->v.stamp > t->through &&
                !apply_change(r, change, census)) {
                census_free(census);
                forgot = true;
            }
        }
    if (forgot)
        merge_unknown(t);
    t->through = revision;
}

static uint64_t
changes_waiting(const struct mvcc_view *view)
{
    uint64_t n = 0;

    for (uint32_t i = 0; i < view->n; i++)
        n += atomic_load_explicit(&view->table[i]->changes_waiting, memory_order_relaxed);
    return n;
}

/* --- upkeep ------------------------------------------------------------------------- */

void
tally_init(struct tally *t, int64_t revision)
{
    *t = (struct tally){.through = revision, .capacity = 2, .uncounted = ALL_KEYS};
    mutex_init(&t->lock);
    t->interval = mem_zalloc(t->capacity * sizeof *t->interval);
    buffer_append_slice(&t->interval[0].first, KEYS_END);
    insert(t, 0, KEYS_BEGIN);
}

void
tally_free(struct tally *t)
{
    for (size_t i = 0; i <= t->n; i++) {
        buffer_free(&t->interval[i].first);
        census_free(&t->interval[i].census);
    }
    mem_free(t->interval);
    mutex_destroy(&t->lock);
}

void
tally_reset(struct tally *t, int64_t revision)
{
    mutex_lock(&t->lock);
    forget_all(t);
    t->through = revision;
    t->resets++;
    atomic_store(&t->changed, revision);
    atomic_store(&t->uncounted, ALL_KEYS);
    mutex_unlock(&t->lock);
}

void
tally_before_flush(struct mvcc *m, int64_t revision)
{
    struct tally *t = &m->tally;
    struct mvcc_reader r;

    mutex_lock(&t->lock);
    if (t->through < revision) {
        if (t->n > 1 && mvcc_read_begin(m, &r) == T4_OK) {
            advance(t, &r, revision);
            mvcc_read_end(&r);
        } else {
            forget_all(t);
            t->through = revision;
        }
    }
    mutex_unlock(&t->lock);
}

void
tally_after_compaction(struct tally *t)
{
    mutex_lock(&t->lock);
    forget_smaller_than(t, INTERVAL_KEYS / 4);
    mutex_unlock(&t->lock);
}

void
tally_note_change(struct tally *t, int64_t revision)
{
    atomic_store_explicit(&t->changed, revision, memory_order_relaxed);
    atomic_fetch_add_explicit(&t->uncounted, 1, memory_order_release);
}

bool
mvcc_take_uncounted(struct mvcc *m, uint64_t least, int64_t revision)
{
    uint64_t n = atomic_load(&m->tally.uncounted);

    return n >= least && atomic_load(&m->tally.changed) <= revision &&
           atomic_compare_exchange_strong(&m->tally.uncounted, &n, 0);
}

/* --- serving a count ---------------------------------------------------------------- */

static bool
lock_for(struct tally *t, const struct mvcc_count *c)
{
    if (c->hurried)
        return mutex_try_lock(&t->lock);
    mutex_lock(&t->lock);
    return true;
}

/* Adds the known intervals from i up to `end`.  Returns the first that it did not add. */
static size_t
add_known(const struct tally *t, size_t i, size_t end, struct mvcc_count *c)
{
    int64_t sum = 0;

    for (; i < end && covers(&t->interval[i].census, c->revision); i++) {
        int64_t keys = keys_at(&t->interval[i].census, c->revision);

        if (c->until_first && keys > 0)
            break;
        sum += keys;
    }
    c->keys += sum;
    key_assign(&c->at, first_of(t, i));
    return i;
}

/* Does the reader see every version up to t->through? */
static bool
sees_all(const struct tally *t, struct mvcc_reader *r, int64_t revision)
{
    return revision == t->through || mvcc_reader_is_current(r);
}

void
tally_consult(struct mvcc_reader *r, struct mvcc_count *c, struct gap *gap)
{
    struct tally *t = &r->mvcc->tally;

    key_assign(&gap->end, c->hi);
    gap->through = 0;
    if (!r->complete || !lock_for(t, c))
        return;
    if (t->through < c->revision && !(c->hurried && changes_waiting(r->view) > c->steps))
        advance(t, r, c->revision);
    if (t->through >= c->revision) {
        size_t i = find(t, buffer_slice(&c->at)), last = find(t, c->hi);

        if (slice_equal(first_of(t, i), buffer_slice(&c->at)))
            i = add_known(t, i, last, c);
        if (i < last)
            key_assign(&gap->end, first_of(t, i + 1));
        if (!covers(&t->interval[i].census, c->revision) && sees_all(t, r, c->revision))
            gap->through = t->through;
        gap->resets = t->resets;
    }
    mutex_unlock(&t->lock);
}

/* Makes [lo, hi) an interval, unless another count has changed that part meanwhile. */
static bool
adopt(struct tally *t, struct t4_slice lo, struct t4_slice hi,
      const struct census *census, bool is_short)
{
    size_t i = find(t, lo);
    bool was_known = is_known(&t->interval[i].census);
    bool rest_before = !slice_equal(lo, first_of(t, i));
    bool rest_after = !slice_equal(hi, first_of(t, i + 1));

    if (covers(&t->interval[i].census, census->since) ||
        slice_compare(hi, first_of(t, i + 1)) > 0 ||
        (is_short && (rest_before || rest_after)))
        return false;
    census_free(&t->interval[i].census);
    if (rest_before)
        insert(t, ++i, lo);
    if (rest_after)
        insert(t, i + 1, hi);
    t->interval[i].census = *census;
    if (was_known && (rest_before || rest_after))
        merge_unknown(t);
    return true;
}

void
tally_offer(struct tally *t, const struct mvcc_count *c, const struct gap *gap,
            struct census *census, bool is_short)
{
    bool adopted = false;

    if (gap->through != 0 && lock_for(t, c)) {
        /* If the tally has moved on, the census may lack changes that it has passed. */
        adopted =
            gap->through == t->through && gap->resets == t->resets &&
            adopt(t, buffer_slice(&c->at), buffer_slice(&gap->end), census, is_short);
        mutex_unlock(&t->lock);
    }
    if (!adopted)
        census_free(census);
}

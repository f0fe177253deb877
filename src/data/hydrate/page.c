/*
 * page.c - a page of a list needs only the units at its start, and two ranks.
 *
 * The *rank* of a key is the number of keys below it in the checkpoint.  The run indexes
 * have the counts of whole files, so a rank reads at most one file of each run.  The list's
 * count is the difference of two ranks, plus what has been created and deleted since.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/hydrate/page.h"

#include "data/hydrate/hydrate_int.h"
#include "data/mvcc/count.h"

#define UNITS_MIN 2u /* a range that has no more of them is simply fetched */

/* [lock] Returns the first unit from lo's on that is not done, or n_units. */
static uint32_t
first_missing(const struct hydration *h, struct t4_slice lo)
{
    uint32_t unit = map_unit_of(h, lo);

    while (unit < h->n_units && h->unit[unit].done)
        unit++;
    return unit;
}

/* [lock] */
static bool
can_count(const struct hydration *h, const struct hydration_page *page)
{
    if (h->stopping || page->revision < h->checkpoint.revision ||
        map_unit_of(h, page->lo) + UNITS_MIN > map_unit_of(h, page->hi) ||
        first_missing(h, page->lo) > map_unit_of(h, page->hi))
        return false;
    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++)
        if (!h->run[r].counted)
            return false;
    return true;
}

/* Counts the keys that the page finds below `end`, up to as many as it needs. */
static t4_status
count_ready(struct hydration *h, const struct hydration_page *page, struct t4_slice end,
            uint64_t *keys)
{
    struct mvcc_reader r;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status = mvcc_read_begin(h->options.mvcc, &r);

    if (status != T4_OK)
        return status;
    mvcc_walk_begin(&walk, &r, page->lo, end, (uint64_t)page->revision);
    walk.heads_only = true;
    *keys = 0;
    while (*keys < page->keys && (status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK)
        ++*keys;
    mvcc_walk_end(&walk);
    mvcc_read_end(&r);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/*
 * Returns where to fetch up to, for so many keys from `from` on.  The average size of a record
 * gives an estimate.  If that was too low, each further round triples the units.
 */
static struct t4_slice
enough_for(const struct hydration *h, const struct hydration_page *page,
           struct t4_slice from, uint64_t keys)
{
    uint32_t unit = map_unit_of(h, from);
    uint64_t records = 1, units = 2 * (uint64_t)(unit - map_unit_of(h, page->lo));
    double estimate;
    struct t4_slice end;

    for (uint32_t r = 0; r < h->checkpoint.n_runs; r++)
        for (size_t i = 0; i < h->run[r].n; i++)
            records += h->run[r].sst[i].info.records;
    estimate = (double)keys * h->n_units / (double)records + UNITS_MIN;
    if (estimate > (double)units)
        units = estimate < h->n_units ? (uint64_t)estimate : h->n_units;
    if (unit + units >= h->n_units)
        return page->hi;
    end = buffer_slice(&h->unit[unit + units].lo);
    return slice_compare(end, page->hi) < 0 ? end : page->hi;
}

/* Asks for the page's keys.  The range is ready from its start up to `ready`. */
static enum page_state
ask_keys(struct hydration *h, struct hydration_wait *w, const struct hydration_page *page,
         struct t4_slice ready)
{
    while (slice_compare(ready, page->hi) < 0) {
        struct t4_slice end;
        uint64_t keys;

        if (count_ready(h, page, ready, &keys) != T4_OK)
            return PAGE_WHOLE;
        if (keys == page->keys)
            break;
        end = enough_for(h, page, ready, page->keys - keys);
        if (!hydration_has_range(h, w, ready, end))
            return PAGE_AGAIN;
        ready = end;
    }
    return PAGE_COUNTED;
}

static enum page_state
ask_count(struct hydration *h, struct hydration_wait *w, struct hydration_page *page)
{
    int64_t below_lo = 0, below_hi = 0;
    struct mvcc_reader r;
    bool has_lo, has_hi;
    t4_status status = mvcc_read_begin(h->options.mvcc, &r);

    if (status == T4_OK) {
        status = mvcc_count_growth(&r, page->lo, page->hi, h->checkpoint.revision,
                                   page->revision, &page->count);
        mvcc_read_end(&r);
    }
    if (status != T4_OK)
        return PAGE_WHOLE;
    has_lo = hydration_has_rank(h, w, page->lo, &below_lo);
    has_hi = hydration_has_rank(h, w, page->hi, &below_hi);
    page->count += below_hi - below_lo;
    return has_lo && has_hi ? PAGE_COUNTED : PAGE_AGAIN;
}

enum page_state
hydration_ask_page(struct hydration *h, struct hydration_wait *w,
                   struct hydration_page *page)
{
    enum page_state count = PAGE_WHOLE, keys = PAGE_WHOLE;
    struct t4_slice ready = {0};

    mutex_lock(&h->lock);
    if (!h->loaded && !h->stopping) {
        mutex_unlock(&h->lock);
        hydration_ask(h, w, page->lo, slice_of(NULL, 0)); /* waits for the run indexes */
        return PAGE_AGAIN;
    }
    if (can_count(h, page)) /* the bounds of units never change */
        ready = buffer_slice(&h->unit[first_missing(h, page->lo)].lo);
    mutex_unlock(&h->lock);
    if (ready.len > 0)
        count = ask_count(h, w, page);
    if (count != PAGE_WHOLE)
        keys =
            ask_keys(h, w, page, slice_compare(ready, page->lo) > 0 ? ready : page->lo);
    if (keys != PAGE_WHOLE)
        return count == PAGE_COUNTED ? keys : PAGE_AGAIN;
    hydration_ask(h, w, page->lo, page->hi);
    return PAGE_WHOLE;
}

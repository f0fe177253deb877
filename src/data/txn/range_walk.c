/*
 * range_walk.c - walks the keys of a request's range, and counts those that remain.
 *
 * Deleted keys stay in the engine until a compaction, and the head of a queue collects
 * them.  So after a run of deleted keys, a count finds the next key that exists.  It
 * skips the intervals that it knows to be empty.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/count.h"
#include "data/txn/txn_int.h"

#define DELETED_RUN 64

static void
start_at(struct range_walk *w, struct t4_slice lo)
{
    mvcc_walk_end(&w->walk);
    mvcc_walk_begin(&w->walk, w->reader, lo, w->range.hi.s, (uint64_t)w->revision);
    w->walk.whole_overlay = true;
}

void
range_walk_begin(struct range_walk *w, struct mvcc_reader *reader, struct t4_slice key,
                 struct t4_slice range_end, int64_t revision)
{
    *w = (struct range_walk){
        .reader = reader, .revision = revision, .steps = UINT64_MAX, .work = SEEK_STEPS};
    key_range_init(&w->range, key, range_end);
    w->status = w->range.empty ? T4_E_NOTFOUND : T4_OK;
}

/* Counts from behind the walk's last key.  Free the result's `at`. */
static struct mvcc_count
count_ahead(struct range_walk *w, bool until_first)
{
    struct mvcc_count c = {.hi = w->range.hi.s,
                           .revision = w->revision,
                           .steps = w->steps,
                           .hurried = w->hurried,
                           .until_first = until_first};
    struct buffer lo = {0};

    if (w->walk.reader == NULL) {
        buffer_assign(&lo, w->range.lo.s);
    } else {
        buffer_assign(&lo, w->walk.ikey);
        buffer_append_u8(&lo, 0);
    }
    w->status = mvcc_count(w->reader, buffer_slice(&lo), &c);
    w->work += w->steps - c.steps;
    w->steps = c.steps;
    w->gave_up = w->status == T4_OK && !c.done;
    buffer_free(&lo);
    return c;
}

static void
skip_deleted(struct range_walk *w)
{
    struct mvcc_count c = count_ahead(w, true);

    if (slice_compare(buffer_slice(&c.at), c.hi) < 0)
        start_at(w, buffer_slice(&c.at));
    else if (w->status == T4_OK)
        w->status = T4_E_NOTFOUND;
    buffer_free(&c.at);
}

bool
range_walk_next(struct range_walk *w, struct t4_slice *key, struct version *v)
{
    if (w->walk.reader == NULL && w->status == T4_OK)
        start_at(w, w->range.lo.s);
    for (uint64_t run = 1; w->status == T4_OK && !w->gave_up; run++) {
        struct t4_slice ikey;
        bool exists;

        w->status = mvcc_walk_step(&w->walk, &ikey, v, &exists);
        w->work += exists ? steps_of(ikey.len + v->value.len) : 1;
        if (exists) {
            *key = slice_of(ikey.data + 1, ikey.len - 1);
            return true;
        }
        if (w->status == T4_OK && run == DELETED_RUN && w->reader->overlay == NULL)
            skip_deleted(w);
    }
    return false;
}

void
range_walk_skip_through(struct range_walk *w, struct t4_slice ikey)
{
    struct buffer lo = {0};

    buffer_assign(&lo, ikey);
    buffer_append_u8(&lo, 0);
    start_at(w, buffer_slice(&lo));
    buffer_free(&lo);
}

int64_t
range_walk_count_rest(struct range_walk *w, struct buffer *next)
{
    struct mvcc_count c;

    if (w->status != T4_OK || w->gave_up)
        return 0;
    c = count_ahead(w, false);
    if (w->gave_up && next != NULL)
        buffer_assign(next, slice_of(c.at.data + 1, c.at.len - 1));
    buffer_free(&c.at);
    return c.keys;
}

enum etcd_error
range_walk_end(struct range_walk *w)
{
    mvcc_walk_end(&w->walk);
    key_range_free(&w->range);
    return etcd_read_error(w->status);
}

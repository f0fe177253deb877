/*
 * sample.c - reads a few keys of each interval of the stored counts.  While they belong to
 * one part, a count and their average size describe it.  Only the intervals in which the
 * part changes are walked.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/sample.h"

#include "data/mvcc/mvcc_int.h"

#define SAMPLED_KEYS (500 * INTERVAL_KEYS) /* a range with no more than these is walked */
#define WALKED_KEYS (5000 * INTERVAL_KEYS) /* for the intervals where parts change */

/* What the first keys of consecutive intervals have in common. */
struct stretch {
    struct buffer label, key; /* of the first one */
    int64_t keys, bytes;      /* that were read; 0 keys: none */
};

struct sampler {
    struct mvcc_reader *reader;
    struct mvcc_sample *sample;
    int64_t revision;
    int64_t steps, per_interval;
    struct stretch stretch, next;
    struct buffer start, last; /* where the stretch and its last interval begin */
    struct buffer label;
};

static struct t4_slice
user_key(struct t4_slice ikey)
{
    return slice_of(ikey.data + 1, ikey.len - 1);
}

static int64_t
size_of(struct t4_slice ikey, const struct version *v)
{
    return (int64_t)(ikey.len - 1 + v->value.len);
}

static t4_status
count(struct sampler *s, struct t4_slice lo, struct t4_slice hi, int64_t *keys)
{
    struct mvcc_count c = {.hi = hi, .revision = s->revision, .steps = UINT64_MAX};
    t4_status status = mvcc_count(s->reader, lo, &c);

    *keys = c.keys;
    buffer_free(&c.at);
    return status;
}

/* Adds the keys of [lo, hi) as if they all were like those of the stretch. */
static t4_status
estimate(struct sampler *s, const struct stretch *like, struct t4_slice lo,
         struct t4_slice hi, enum sample_precision precision)
{
    int64_t keys = 0;
    t4_status status = slice_compare(lo, hi) < 0 ? count(s, lo, hi, &keys) : T4_OK;
    double bytes = (double)keys * (double)like->bytes / (double)like->keys;

    if (status == T4_OK && keys > 0 &&
        !s->sample->add(s->sample, user_key(buffer_slice(&like->key)), keys,
                        (int64_t)bytes, precision))
        return T4_E_CANCELLED;
    return status;
}

static t4_status
walk_all(struct sampler *s, struct t4_slice lo, struct t4_slice hi)
{
    struct stretch rest = {0};
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status;

    mvcc_walk_begin(&walk, s->reader, lo, hi, (uint64_t)s->revision);
    walk.heads_only = true;
    while ((status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK && s->steps-- > 0)
        if (!s->sample->add(s->sample, user_key(ikey), 1, size_of(ikey, &v),
                            SAMPLE_EXACT)) {
            status = T4_E_CANCELLED;
            break;
        }
    if (status == T4_OK) {
        rest = (struct stretch){.keys = 1, .bytes = size_of(ikey, &v)};
        buffer_assign(&rest.key, ikey);
    }
    mvcc_walk_end(&walk);
    if (status == T4_OK)
        status = estimate(s, &rest, buffer_slice(&rest.key), hi, SAMPLE_ALL_ESTIMATED);
    buffer_free(&rest.key);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Reads the first keys of an interval into s->next. */
static t4_status
read_first(struct sampler *s, struct t4_slice lo, struct t4_slice hi, bool *is_mixed)
{
    struct stretch *next = &s->next;
    t4_status status = T4_OK;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;

    next->keys = next->bytes = 0;
    *is_mixed = false;
    mvcc_walk_begin(&walk, s->reader, lo, hi, (uint64_t)s->revision);
    walk.heads_only = true;
    while (next->keys < s->per_interval && !*is_mixed &&
           (status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK) {
        buffer_clear(&s->label);
        s->sample->label(s->sample, user_key(ikey), &s->label);
        if (next->keys++ == 0) {
            buffer_assign(&next->key, ikey);
            buffer_assign(&next->label, buffer_slice(&s->label));
        }
        next->bytes += size_of(ikey, &v);
        *is_mixed = !slice_equal(buffer_slice(&next->label), buffer_slice(&s->label));
    }
    mvcc_walk_end(&walk);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Another part may begin in the stretch's last interval, so that one is walked. */
static t4_status
end_stretch(struct sampler *s, struct t4_slice end)
{
    struct t4_slice last = buffer_slice(&s->last);
    t4_status status;

    if (s->stretch.keys == 0)
        return T4_OK;
    status =
        estimate(s, &s->stretch, buffer_slice(&s->start), last, SAMPLE_BYTES_ESTIMATED);
    s->stretch.keys = s->stretch.bytes = 0;
    return status == T4_OK ? walk_all(s, last, end) : status;
}

static t4_status
take_interval(struct sampler *s, struct t4_slice lo, struct t4_slice hi)
{
    struct stretch *stretch = &s->stretch, *next = &s->next;
    bool is_mixed;
    t4_status status = read_first(s, lo, hi, &is_mixed);

    if (status != T4_OK || next->keys == 0)
        return status;
    if (is_mixed ||
        !slice_equal(buffer_slice(&stretch->label), buffer_slice(&next->label)))
        status = end_stretch(s, lo);
    if (status != T4_OK || is_mixed)
        return status == T4_OK ? walk_all(s, lo, hi) : status;
    if (stretch->keys == 0) {
        buffer_assign(&stretch->label, buffer_slice(&next->label));
        buffer_assign(&stretch->key, buffer_slice(&next->key));
        buffer_assign(&s->start, lo);
    }
    stretch->keys += next->keys;
    stretch->bytes += next->bytes;
    buffer_assign(&s->last, lo);
    return T4_OK;
}

static t4_status
take_intervals(struct sampler *s, struct buffer *at, struct t4_slice hi)
{
    struct count_head head;
    struct group g = {0};
    t4_status status = count_head_read(s->reader, &head);

    while (status == T4_OK && slice_compare(buffer_slice(at), hi) < 0) {
        status = group_find(s->reader, &head, buffer_slice(at), &g);
        if (status == T4_OK)
            status = group_decode(s->reader->mvcc, &g);
        for (size_t i = 0; status == T4_OK && i < g.n; i++) {
            struct t4_slice end = slice_min(group_key(&g, i + 1), hi);

            if (slice_compare(buffer_slice(at), end) >= 0)
                continue;
            status = take_interval(s, buffer_slice(at), end);
            buffer_assign(at, end);
        }
    }
    group_free(&g);
    return status == T4_OK ? end_stretch(s, hi) : status;
}

t4_status
mvcc_sample(struct mvcc_reader *r, struct t4_slice key, struct t4_slice range_end,
            int64_t revision, struct mvcc_sample *sample)
{
    struct sampler s = {r, sample, revision, .steps = WALKED_KEYS};
    struct buffer lo = {0}, hi = {0};
    t4_status status = T4_OK;
    int64_t keys = 0;

    buffer_assign(&lo, KEYS_BEGIN);
    buffer_append_slice(&lo, key);
    if (range_end.len == 1 && range_end.data[0] == 0) {
        buffer_assign(&hi, KEYS_END);
    } else {
        buffer_assign(&hi, KEYS_BEGIN);
        buffer_append_slice(&hi, range_end.len > 0 ? range_end : key);
        buffer_append(&hi, "", range_end.len == 0);
    }
    if (slice_compare(buffer_slice(&lo), buffer_slice(&hi)) < 0)
        status = count(&s, buffer_slice(&lo), buffer_slice(&hi), &keys);
    if (status == T4_OK && keys > SAMPLED_KEYS) {
        s.per_interval = 2 + (int64_t)SAMPLED_KEYS * INTERVAL_KEYS / keys;
        status = take_intervals(&s, &lo, buffer_slice(&hi));
    } else if (status == T4_OK && keys > 0) {
        status = walk_all(&s, buffer_slice(&lo), buffer_slice(&hi));
    }
    for (struct buffer **b =
             (struct buffer *[]){&lo, &hi, &s.stretch.label, &s.stretch.key,
                                 &s.next.label, &s.next.key, &s.start, &s.last, &s.label,
                                 NULL};
         *b != NULL; b++)
        buffer_free(*b);
    return status;
}

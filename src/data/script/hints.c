/*
 * hints.c - what a run remembers about its ranges, so that a loop does not walk them again.
 *
 * The engines walk only forward, and step over deleted keys one by one.  So a hint has the gap
 * at the start of its range, and the keys that a descending scan has seen.  The gap must be
 * exact.  The keys only suggest where to start, so they may be outdated.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/script/script_int.h"

#define WORTH_MIN 16u
#define BYTES_MAX (64u << 20) /* of all hints of a run */
#define LENGTH_BYTES 8u

struct range_hint *
hint_find(struct t4_session *s, struct t4_slice from)
{
    for (size_t i = 0; s->hints != NULL && i < HINTS_MAX; i++)
        if (s->hints[i].from.len > 0 &&
            slice_equal(buffer_slice(&s->hints[i].from), from))
            return &s->hints[i];
    return NULL;
}

static void
forget(struct range_hint *h)
{
    buffer_free(&h->from);
    buffer_free(&h->gap_end);
    buffer_free(&h->keys);
    *h = (struct range_hint){};
}

/* Replaces the least useful hint, so that inner loops leave that of an outer loop alone. */
static struct range_hint *
hint_for(struct t4_session *s, struct t4_slice from, uint64_t worth)
{
    struct range_hint *h = hint_find(s, from);

    if (h != NULL || worth < WORTH_MIN)
        return h;
    if (s->hints == NULL)
        s->hints = mem_zalloc(HINTS_MAX * sizeof *s->hints);
    h = s->hints;
    for (size_t i = 1; i < HINTS_MAX; i++)
        if (s->hints[i].worth < h->worth)
            h = &s->hints[i];
    forget(h);
    buffer_assign(&h->from, from);
    return h;
}

void
hint_note_gap(struct t4_session *s, struct t4_slice from, struct t4_slice end,
              uint64_t passed)
{
    struct range_hint *h = hint_for(s, from, passed);

    if (h == NULL)
        return;
    buffer_assign(&h->gap_end, end);
    h->worth += passed;
}

void
hint_note_put(struct t4_session *s, struct t4_slice key)
{
    for (size_t i = 0; s->hints != NULL && i < HINTS_MAX; i++) {
        struct range_hint *h = &s->hints[i];

        if (h->gap_end.len > 0 && slice_compare(key, buffer_slice(&h->from)) >= 0 &&
            slice_compare(key, buffer_slice(&h->gap_end)) < 0)
            buffer_assign(&h->gap_end, key);
    }
}

void
hint_note_rows(struct t4_session *s, struct t4_slice from, const struct t4_row *rows,
               size_t n)
{
    struct range_hint *h = hints_bytes(s) < BYTES_MAX ? hint_for(s, from, n) : NULL;

    if (h == NULL)
        return;
    buffer_clear(&h->keys);
    for (size_t i = 0; i < n; i++) {
        buffer_append_slice(&h->keys, rows[i].key);
        buffer_append_u64(&h->keys, rows[i].key.len);
    }
    h->worth = h->prepaid = n;
}

struct t4_slice
hint_step_back(struct range_hint *h, struct t4_slice end, size_t n)
{
    while (h->keys.len > 0) {
        size_t length = get_u64le(h->keys.data + h->keys.len - LENGTH_BYTES);
        struct t4_slice key;

        h->keys.len -= LENGTH_BYTES + length;
        h->worth -= h->worth > 0;
        key = slice_of(h->keys.data + h->keys.len, length);
        if ((range_is_open(end) || slice_compare(key, end) < 0) && --n == 0)
            return key;
    }
    return buffer_slice(&h->from);
}

uint64_t
hints_bytes(const struct t4_session *s)
{
    uint64_t bytes = 0;

    for (size_t i = 0; s->hints != NULL && i < HINTS_MAX; i++)
        bytes += s->hints[i].keys.len;
    return bytes;
}

void
hints_free(struct t4_session *s)
{
    for (size_t i = 0; s->hints != NULL && i < HINTS_MAX; i++)
        forget(&s->hints[i]);
    mem_free(s->hints);
    s->hints = NULL;
}

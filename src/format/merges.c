/*
 * merges.c - encoding of the record of merges.
 *
 *   u8 format (1) · varint timeline · varint trimmed · varint forgotten · for each state:
 *   varint parent's id · varint id · varint timeline · varint revision · varint fork ·
 *   u8 how · varint since · [how 3, 4: varint began] · varint length, lo · varint length, hi
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/merges.h"

#include "base/memory.h"

#define FORMAT 1
#define STATE_BYTES 72u /* at most, besides its keys */
#define HOW_OTHER_WITH_BEGAN 4u

bool
merged_same_timeline(const struct merged_state *a, const struct merged_state *b)
{
    return a->database.id == b->database.id && a->timeline == b->timeline;
}

bool
merged_has_key(const struct merged_state *s, struct t4_slice key)
{
    return slice_compare(s->lo, key) <= 0 &&
           (s->hi.len == 0 || slice_compare(key, s->hi) < 0);
}

bool
merge_record_covers(const struct merge_record *r, size_t first,
                    const struct merged_state *s)
{
    for (size_t i = first; i < r->n; i++) {
        const struct merged_state *c = &r->state[i];

        if (merged_same_timeline(c, s) && c->revision >= s->revision &&
            slice_compare(c->lo, s->lo) <= 0 &&
            (c->hi.len == 0 || (s->hi.len > 0 && slice_compare(s->hi, c->hi) <= 0)))
            return true;
    }
    return false;
}

void
merge_record_add(struct merge_record *r, const struct merged_state *s)
{
    r->state = mem_realloc(r->state, (r->n + 1) * sizeof *r->state);
    r->state[r->n++] = *s;
}

static uint8_t
stored_how(const struct merged_state *s)
{
    return s->how == MERGED_OTHER && s->began != 0 ? HOW_OTHER_WITH_BEGAN
                                                   : (uint8_t)s->how;
}

static size_t
size_of(const struct merged_state *s)
{
    return STATE_BYTES + (stored_how(s) >= MERGED_UNDONE ? 9 : 0) + s->lo.len + s->hi.len;
}

/*
 * Drops the oldest states: first those that a later one covers, then those of other merges,
 * and last those that the database went on from.
 */
static void
trim(struct merge_record *r)
{
    enum { COVERED, MERGED, ANY };
    size_t bytes = 0, n = r->n;

    for (size_t i = 0; i < r->n; i++)
        bytes += size_of(&r->state[i]);
    for (int pass = COVERED; pass <= ANY; pass++) {
        size_t kept = 0;

        for (size_t i = 0; i < r->n; i++) {
            const struct merged_state *s = &r->state[i];

            if ((n <= MERGES_STATES_MAX && bytes <= MERGES_BYTES_MAX) ||
                (pass < ANY && s->how == MERGED_CONTINUED) ||
                (pass == COVERED && !merge_record_covers(r, i + 1, s))) {
                r->state[kept++] = *s;
                continue;
            }
            n--;
            bytes -= size_of(s);
            if (s->since > r->trimmed)
                r->trimmed = s->since;
            if (pass != COVERED && s->since > r->forgotten)
                r->forgotten = s->since;
        }
        r->n = kept;
    }
}

void
merge_record_encode(struct buffer *out, struct merge_record *r)
{
    trim(r);
    buffer_append_u8(out, FORMAT);
    buffer_append_varint(out, (uint64_t)r->timeline);
    buffer_append_varint(out, (uint64_t)r->trimmed);
    buffer_append_varint(out, (uint64_t)r->forgotten);
    for (size_t i = 0; i < r->n; i++) {
        const struct merged_state *s = &r->state[i];

        buffer_append_varint(out, s->database.parent);
        buffer_append_varint(out, s->database.id);
        buffer_append_varint(out, (uint64_t)s->timeline);
        buffer_append_varint(out, (uint64_t)s->revision);
        buffer_append_varint(out, s->fork);
        buffer_append_u8(out, stored_how(s));
        buffer_append_varint(out, (uint64_t)s->since);
        if (stored_how(s) >= MERGED_UNDONE)
            buffer_append_varint(out, (uint64_t)s->began);
        buffer_append_counted(out, s->lo);
        buffer_append_counted(out, s->hi);
    }
}

/* Accepts only the shortest form. */
static uint64_t
read_number(struct byte_reader *in)
{
    const uint8_t *first = in->next;
    uint64_t number = reader_varint(in);

    in->bad |= in->next > first + 1 && in->next[-1] == 0;
    return number;
}

static int64_t
read_revision(struct byte_reader *in)
{
    uint64_t revision = read_number(in);

    in->bad |= revision > INT64_MAX;
    return (int64_t)revision;
}

bool
merge_record_decode(struct t4_slice value, struct merge_record *r)
{
    struct byte_reader in = reader_of(value);
    size_t bytes = 0;

    *r = (struct merge_record){0};
    if (reader_u8(&in) != FORMAT)
        return false;
    r->timeline = read_revision(&in);
    r->trimmed = read_revision(&in);
    r->forgotten = read_revision(&in);
    while (!in.bad && reader_left(&in) > 0) {
        struct merged_state s;
        uint8_t how;

        s.database.parent = read_number(&in);
        s.database.id = read_number(&in);
        s.timeline = read_revision(&in);
        s.revision = read_revision(&in);
        s.fork = read_number(&in);
        how = reader_u8(&in);
        s.how = how >= HOW_OTHER_WITH_BEGAN ? MERGED_OTHER : (enum merged_how)how;
        s.since = read_revision(&in);
        s.began = how >= MERGED_UNDONE ? read_revision(&in) : 0;
        s.lo = reader_bytes(&in, read_number(&in));
        s.hi = reader_bytes(&in, read_number(&in));
        bytes += size_of(&s);
        /* As a moment, revision 0 would mean the present. */
        in.bad |= how != stored_how(&s) || s.revision == 0 || r->n == MERGES_STATES_MAX ||
                  bytes > MERGES_BYTES_MAX;
        merge_record_add(r, &s);
    }
    return !in.bad;
}

void
merge_record_free(struct merge_record *r)
{
    mem_free(r->state);
    *r = (struct merge_record){0};
}

void
merge_record_drop_foreign(struct merge_record *r, uint64_t lineage)
{
    size_t n = 0;

    /* The state of its own fork is the last foreign one. */
    for (size_t i = 0; i < r->n && lineage != 0; i++)
        if (r->state[i].fork == lineage)
            n = i + 1;
    if (n == 0)
        return;
    r->n -= n;
    memmove(r->state, r->state + n, r->n * sizeof *r->state);
    r->trimmed = r->forgotten = 0;
}

void
merge_record_continue(struct buffer *out, const struct t4_slice *then,
                      struct merged_state from, uint64_t lineage)
{
    struct merge_record r = {0};

    if (then != NULL && !merge_record_decode(*then, &r)) {
        merge_record_free(&r); /* damage must not prevent a restore */
        r.trimmed = r.forgotten = from.since;
    } else {
        if (from.database.id == 0)
            merge_record_drop_foreign(&r, lineage);
        from.timeline = r.timeline;
        from.how = MERGED_CONTINUED;
        merge_record_add(&r, &from);
    }
    r.timeline = from.fork != 0 ? 0 : from.since;
    merge_record_encode(out, &r);
    merge_record_free(&r);
}

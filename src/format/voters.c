/*
 * voters.c - encoding of the list of voters.
 *
 *   varints: lineage · generation · index · term · epoch · open (0 or 1) · number of voters,
 *   then for each: member id · incarnation · since
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/voters.h"

#include "format/era.h"

void
voters_encode(struct buffer *out, const struct voters_record *v)
{
    const uint64_t head[] = {v->lineage, v->generation, v->index, v->term,
                             v->epoch,   v->is_open,    v->n};

    for (size_t i = 0; i < sizeof head / sizeof head[0]; i++)
        buffer_append_varint(out, head[i]);
    for (uint32_t i = 0; i < v->n; i++) {
        buffer_append_varint(out, v->voter[i].id);
        buffer_append_varint(out, v->voter[i].incarnation);
        buffer_append_varint(out, v->voter[i].since);
    }
}

bool
voters_decode(struct t4_slice value, struct voters_record *out)
{
    struct byte_reader r = reader_of(value);
    uint64_t is_open, n;

    out->lineage = reader_varint(&r);
    out->generation = reader_varint(&r);
    out->index = reader_varint(&r);
    out->term = reader_varint(&r);
    out->epoch = reader_varint(&r);
    is_open = reader_varint(&r);
    out->is_open = is_open == 1;
    n = reader_varint(&r);
    r.bad |= is_open > 1 || n > VOTERS_MAX;
    for (out->n = 0; !r.bad && out->n < n; out->n++) {
        struct voter *v = &out->voter[out->n];

        v->id = reader_varint(&r);
        v->incarnation = reader_varint(&r);
        v->since = reader_varint(&r);
        r.bad |= v->incarnation == 0;
    }
    return entry_end(&r);
}

bool
voters_are_open(const struct voters_record *v, uint64_t lineage, uint64_t generation)
{
    return v->is_open && v->lineage == lineage && v->generation >= generation;
}

bool
voters_of_entry(struct byte_reader mutations, struct voters_record *out)
{
    struct mutation m;

    eras_of_entry(&mutations, NULL);
    return reader_left(&mutations) > 0 && mutations.next[0] == SPACE_SYSTEM &&
           entry_next(&mutations, &m) && slice_equal(m.key, slice_str(VOTERS_KEY)) &&
           voters_decode(m.value, out);
}

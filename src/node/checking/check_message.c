/*
 * check_message.c - encodes and decodes the messages by which servers check each other.
 *
 * u32 length of the rest · varints: kind, flags, id, generation, took_ns, after, index,
 * revision, compacted · counted lo, hi · varint number of votes · for each, varints: server,
 * hash.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/checking/check_message_int.h"

#define URGENT 1u
#define OVERTAKEN 2u
#define BOUND_BYTES_MAX (4 * KEY_BYTES_MAX) /* an encoded key has about twice its bytes */

void
check_message_encode(struct buffer *out, const struct check_message *m)
{
    const uint64_t numbers[] = {m->kind,
                                m->is_urgent * URGENT | m->is_overtaken * OVERTAKEN,
                                m->id,
                                m->generation,
                                m->took_ns,
                                m->after,
                                m->slice.index,
                                (uint64_t)m->slice.revision,
                                (uint64_t)m->slice.compacted};

    buffer_clear(out);
    buffer_append_u32(out, 0);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
        buffer_append_varint(out, numbers[i]);
    buffer_append_counted(out, m->slice.lo);
    buffer_append_counted(out, m->slice.hi);
    buffer_append_varint(out, m->n_votes);
    for (uint32_t i = 0; i < m->n_votes; i++) {
        buffer_append_varint(out, m->vote[i].server);
        buffer_append_varint(out, m->vote[i].hash);
    }
    put_u32le(out->data, (uint32_t)out->len - 4);
}

static bool
is_bound(struct t4_slice key)
{
    struct buffer scratch = {0};
    struct t4_slice ikey;
    uint64_t stamp;
    bool is_valid =
        key.len <= BOUND_BYTES_MAX && record_key_decode(key, &scratch, &ikey, &stamp);

    buffer_free(&scratch);
    return is_valid;
}

static bool
is_slice(const struct digest_slice *s)
{
    return is_bound(s->lo) && is_bound(s->hi) && slice_compare(s->lo, s->hi) < 0 &&
           (s->lo.data[0] == SPACE_KEYS || s->lo.data[0] == SPACE_ATTACHMENTS ||
            s->lo.data[0] == SPACE_SYSTEM) &&
           s->compacted >= 0 && s->compacted <= s->revision;
}

static bool
makes_sense(const struct check_message *m)
{
    if (m->kind == CHECK_WISH || m->kind == CHECK_ANSWER)
        return m->n_votes <= 1;
    if (m->kind == CHECK_QUESTION ? m->n_votes != 1 : m->n_votes < 2)
        return false;
    return check_is_of_slice(m) ? m->slice.index > 0 && is_slice(&m->slice)
                                : m->after > 0 && m->after < m->slice.index;
}

t4_status
check_message_decode(struct t4_slice bytes, struct check_message *out)
{
    struct byte_reader all = reader_of(bytes),
                       r = reader_of(reader_bytes(&all, reader_u32(&all)));
    uint64_t kind = reader_varint(&r), flags, n_votes;

    *out = (struct check_message){0};
    if (all.bad || r.bad)
        return T4_E_CORRUPT;
    if (kind < CHECK_WISH || kind > CHECK_TALLY)
        return T4_E_UNSUPPORTED;
    out->kind = (enum check_kind)kind;
    flags = reader_varint(&r);
    out->is_urgent = flags & URGENT;
    out->is_overtaken = flags & OVERTAKEN;
    out->id = reader_varint(&r);
    out->generation = reader_varint(&r);
    out->took_ns = reader_varint(&r);
    out->after = reader_varint(&r);
    out->slice.index = reader_varint(&r);
    out->slice.revision = (int64_t)reader_varint(&r);
    out->slice.compacted = (int64_t)reader_varint(&r);
    out->slice.lo = reader_counted(&r);
    out->slice.hi = reader_counted(&r);
    n_votes = reader_varint(&r);
    if (n_votes > CHECK_VOTES_MAX)
        return T4_E_CORRUPT;
    for (; out->n_votes < n_votes; out->n_votes++) {
        out->vote[out->n_votes].server = reader_varint(&r);
        out->vote[out->n_votes].hash = reader_varint(&r);
    }
    return !r.bad && makes_sense(out) ? T4_OK : T4_E_CORRUPT;
}

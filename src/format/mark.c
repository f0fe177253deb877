/*
 * mark.c - encoding of a mark.
 *
 *   u8 format (1) · varint revision · varint time in ms · varint length, user ·
 *   varint length, text
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/mark.h"

#define MARK_FORMAT 1

bool
mark_is_key(struct t4_slice key)
{
    return slice_has_prefix(key, slice_str(MARK_PREFIX));
}

void
mark_record_encode(struct buffer *out, const struct mark *m)
{
    buffer_append_u8(out, MARK_FORMAT);
    buffer_append_varint(out, (uint64_t)m->revision);
    buffer_append_varint(out, m->time_ms);
    buffer_append_counted(out, m->user);
    buffer_append_counted(out, m->text);
}

bool
mark_record_decode(struct t4_slice value, struct mark *m)
{
    struct byte_reader r = reader_of(value);
    uint8_t format = reader_u8(&r);

    m->revision = (int64_t)reader_varint(&r);
    m->time_ms = reader_varint(&r);
    m->user = reader_counted(&r);
    m->text = reader_counted(&r);
    return format == MARK_FORMAT && !r.bad && reader_left(&r) == 0;
}

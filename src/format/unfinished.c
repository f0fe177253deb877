/*
 * unfinished.c - encodes and decodes the record of an unfinished change.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/unfinished.h"

void
unfinished_encode(struct buffer *out, const struct unfinished *u)
{
    buffer_append_counted(out, u->operation);
    buffer_append_varint(out, (uint64_t)u->began);
    buffer_append_varint(out, u->is_limited);
    buffer_append_counted(out, u->user);
    buffer_append_counted(out, u->caller);
    buffer_append_slice(out, u->request);
}

bool
unfinished_decode(struct t4_slice value, struct unfinished *out)
{
    struct byte_reader r = reader_of(value);

    out->operation = reader_counted(&r);
    out->began = (int64_t)reader_varint(&r);
    out->is_limited = reader_varint(&r) != 0;
    out->user = reader_counted(&r);
    out->caller = reader_counted(&r);
    out->request = reader_bytes(&r, reader_left(&r));
    return !r.bad && out->began > 0;
}

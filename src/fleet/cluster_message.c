/*
 * cluster_message.c - see cluster_message_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/cluster_message_int.h"

static bool
read_name(struct byte_reader *r, char out[FLEET_NAME_BYTES])
{
    struct t4_slice name = reader_counted(r);

    if (r->bad || name.len == 0 || name.len >= FLEET_NAME_BYTES ||
        memchr(name.data, '\0', name.len) != NULL)
        return false;
    memcpy(out, name.data, name.len);
    out[name.len] = '\0';
    return true;
}

/* Later versions may append fields after a name. */
bool
said_decode(struct t4_slice bytes, struct said *out)
{
    struct byte_reader r = reader_of(bytes);

    out->kind = reader_u8(&r);
    out->number = reader_u32(&r);
    out->session = 0;
    out->name[0] = '\0';
    if (r.bad)
        return false;
    out->body = slice_of(r.next, reader_left(&r));
    switch (out->kind) {
    case SAY_OPEN:
        out->session = reader_u32(&r);
        return read_name(&r, out->name) && out->session != 0;
    case SAY_WAKE:
    case SAY_CLOSE:
    case SAY_RETRY:
    case SAY_SUSPECT:
    case SAY_HOLD: return read_name(&r, out->name);
    default: return true;
    }
}

void
said_encode_head(uint8_t out[SAY_HEAD_BYTES], enum say kind, uint32_t number)
{
    out[0] = (uint8_t)kind;
    put_u32le(out + 1, number);
}

void
said_encode_name(struct buffer *out, uint32_t session, const char *name)
{
    if (session != 0)
        buffer_append_u32(out, session);
    buffer_append_counted(out, slice_str(name));
}

/*
 * origin.c - encoding of an entry's origin.
 *
 *   u8 via (not 0) · varint bytes of the fields · for each field:
 *     u8 tag (1 user, 2 request id, 3 name) · varint length (not 0) · bytes
 *
 * Tags ascend.  A reader skips unknown tags, so a new field needs no new format.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/origin.h"

#define TAGS 3u

void
origin_encode(struct buffer *out, const struct origin *o)
{
    const struct t4_slice field[TAGS] = {
        slice_cut(o->user.len > 0 ? o->user : o->certified, ORIGIN_FIELD_MAX),
        slice_cut(o->request_id, ORIGIN_FIELD_MAX), slice_cut(o->name, ORIGIN_FIELD_MAX)};
    size_t bytes = 0;

    for (unsigned i = 0; i < TAGS; i++)
        if (field[i].len > 0)
            bytes += (field[i].len < 128 ? 2 : 3) + field[i].len; /* tag, length */
    buffer_append_u8(out, o->via);
    buffer_append_varint(out, bytes);
    for (unsigned i = 0; i < TAGS; i++) {
        if (field[i].len == 0)
            continue;
        buffer_append_u8(out, (uint8_t)(i + 1));
        buffer_append_varint(out, field[i].len);
        buffer_append_slice(out, field[i]);
    }
}

static bool
decode_fields(struct t4_slice bytes, struct origin *o)
{
    struct t4_slice *const field[TAGS] = {&o->user, &o->request_id, &o->name};
    struct byte_reader r = reader_of(bytes);
    uint8_t previous = 0;

    while (reader_left(&r) > 0) {
        uint8_t tag = reader_u8(&r);
        struct t4_slice value = reader_counted(&r);

        if (tag <= previous || value.len == 0 ||
            (tag <= TAGS && value.len > ORIGIN_FIELD_MAX))
            return false;
        if (tag <= TAGS)
            *field[tag - 1] = value;
        previous = tag;
    }
    return true;
}

void
origin_decode(struct byte_reader *r, struct origin *o)
{
    struct t4_slice fields;

    *o = (struct origin){.via = reader_u8(r)};
    fields = reader_counted(r);
    if (o->via == VIA_NONE || fields.len > ORIGIN_FIELDS_MAX ||
        (fields.len > 0 && !decode_fields(fields, o)))
        r->bad = true;
}

const char *
origin_via_name(uint8_t via)
{
    static const char *const name[] = {
        [VIA_NONE] = "",           [VIA_API] = "api",        [VIA_COMMAND] = "command",
        [VIA_LIBRARY] = "library", [VIA_SERVER] = "server",  [VIA_CONSOLE] = "console",
        [VIA_SCRIPT] = "script",   [VIA_TRIGGER] = "trigger"};

    return via < sizeof name / sizeof name[0] ? name[via] : "other";
}

/*
 * catchup_message.c - encodes and decodes the messages by which a server copies a peer's data.
 *
 * u32 length of the header · varints: kind, id, number · the body.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/text.h"
#include "node/catchup/catchup_message_int.h"

#define KIND "t4-copy"
#define FORMAT 1u
#define FORMAT_WITH_ERAS 2u
#define INDEX_MAX (UINT64_C(1) << 62)

void
catchup_message_encode(struct buffer *out, const struct catchup_message *m)
{
    buffer_clear(out);
    buffer_append_u32(out, 0);
    buffer_append_varint(out, m->kind);
    buffer_append_varint(out, m->id);
    buffer_append_varint(out, m->number);
    put_u32le(out->data, (uint32_t)out->len - 4);
    buffer_append_slice(out, m->body);
}

bool
catchup_message_decode(struct t4_slice bytes, struct catchup_message *out)
{
    struct byte_reader all = reader_of(bytes);
    struct byte_reader header = reader_of(reader_bytes(&all, reader_u32(&all)));
    uint64_t kind = reader_varint(&header);

    if (all.bad || kind < CATCHUP_ASK || kind > CATCHUP_END)
        return false;
    out->kind = (enum catchup_kind)kind;
    out->id = reader_varint(&header);
    out->number = reader_varint(&header);
    out->body = slice_of(all.next, reader_left(&all));
    return !header.bad && out->id != 0;
}

#define LINE(form, name, member)                                                         \
    TEXT_LINE(name, TEXT_##form, struct copy_description, member)
static const struct text_line lines[] = {
    LINE(ID, "cluster", cluster_id),
    LINE(ID, "lineage", lineage),
    LINE(NUMBER, "generation", generation),
    LINE(NUMBER, "data-format", data_format),
    LINE(NUMBER, "flushed", flushed),
    LINE(ID, "engine-hash", hash),
    LINE(NUMBER, "base", base),
    LINE(NUMBER, "last", last),
    LINE(NUMBER, "bytes", bytes),
    LINE(NUMBER, "lock-counter", lock_counter),
    LINE(NUMBER, "manifest-counter", manifest_counter),
    LINE(NUMBER, "next-slot", place.next_slot),
    LINE(NUMBER, "chain-term", place.term),
    LINE(NUMBER, "chain-index", place.last_index),
    LINE(DIGEST, "chain-hash", place.hash),
    LINE(NUMBER, "last-term", last_term),
    LINE(NUMBER, "saves-log", saves_log),
    LINE(NUMBER, "switching", is_switching),
};

void
copy_description_append(struct buffer *out, const struct copy_description *d)
{
    struct buffer text = {0};

    text_begin(&text, KIND, d->eras.n > 0 ? FORMAT_WITH_ERAS : FORMAT);
    TEXT_LINES(&text, lines, d);
    if (d->eras.n > 0)
        eras_write_lines(&text, &d->eras);
    text_end(&text);
    buffer_append_slice(out, buffer_slice(&text));
    buffer_free(&text);
}

bool
copy_description_decode(struct t4_slice text, struct copy_description *out)
{
    struct text_reader r;
    unsigned format;

    *out = (struct copy_description){0};
    if (!text_open(&r, text, KIND, &format))
        return false;
    TEXT_READ_LINES(&r, lines, out);
    if (format >= FORMAT_WITH_ERAS)
        eras_read_lines(&r, &out->eras);
    return text_verdict(&r, format, FORMAT_WITH_ERAS) == T4_OK &&
           out->base <= out->flushed && out->flushed <= out->last &&
           out->place.last_index <= out->last && out->last < INDEX_MAX &&
           out->data_format <= DATA_FORMAT_NEWEST;
}

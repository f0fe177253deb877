/*
 * content.c - see content.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "format/travel/content.h"

#include "base/encode.h"
#include "format/wire/decode.h"
#include "format/wire/encode.h"
#include "format/wire/fields.h"

static void
begin_field(struct buffer *out, uint32_t number, size_t length)
{
    buffer_append_varint(out, number << 3 | 2);
    buffer_append_varint(out, length);
}

void
content_append(struct buffer *out, struct t4_slice prefix, struct t4_slice name,
               struct t4_slice value)
{
    size_t key_length = prefix.len + name.len;

    begin_field(out, PB_CONTENT_PAIRS,
                2 + varint_size(key_length) + key_length + varint_size(value.len) +
                    value.len);
    begin_field(out, PB_PAIR_KEY, key_length);
    buffer_append_slice(out, prefix);
    buffer_append_slice(out, name);
    begin_field(out, PB_PAIR_VALUE, value.len);
    buffer_append_slice(out, value);
}

/* An unknown field is malformed, because ignoring it could store something else than was meant. */
bool
content_next(struct byte_reader *r, t4_kv *out)
{
    struct byte_reader pair;
    struct wire_field f;

    if (!wire_next_field(r, &f))
        return false;
    r->bad = f.number != PB_CONTENT_PAIRS || f.bytes.data == NULL;
    *out = (t4_kv){.key = slice_str(""), .value = slice_str(""), .version = 1};
    for (pair = reader_of(r->bad ? out->key : f.bytes); wire_next_field(&pair, &f);)
        if (f.bytes.data == NULL ||
            (f.number != PB_PAIR_KEY && f.number != PB_PAIR_VALUE))
            pair.bad = true;
        else
            *(f.number == PB_PAIR_KEY ? &out->key : &out->value) = f.bytes;
    r->bad |= pair.bad;
    return !r->bad;
}

t4_status
content_check(struct t4_slice content, struct t4_slice key, struct t4_slice range_end,
              struct error *error)
{
    struct byte_reader r = reader_of(content);
    struct t4_slice last = slice_str("");
    t4_kv kv;

    for (; content_next(&r, &kv); last = kv.key) {
        if (!range_contains(key, range_end, kv.key))
            return error_set(error, T4_E_INVALID, "the key %s is outside the range",
                             excerpt_of(kv.key).text);
        if (slice_compare(last, kv.key) >= 0)
            return error_set(error, T4_E_INVALID,
                             "the key %s is repeated or out of order",
                             excerpt_of(kv.key).text);
    }
    return r.bad ? error_set(error, T4_E_INVALID, "the content is malformed") : T4_OK;
}

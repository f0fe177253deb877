/*
 * count_record.c - the engine's records of counts: their keys, checksums, and the head.
 *
 * Head: key 0x01 "counts".  Value: u8 format (1) · u64 flushed index · u64 epoch · i64
 * since · u64 records of the journal · u8 there is a table.
 * Others: key 0x01 'n' · u64 big endian epoch · u8 kind · name.
 * Every value ends with the CRC-32C of the key and of the bytes before it.
 *
 * An older release ignores all these, and flushes without updating them.  The head then
 * has another index than the engine.  The next epoch is the engine's index at that time,
 * so it begins without records, and the old ones can be deleted at leisure.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"
#include "data/mvcc/mvcc_int.h"

#define HEAD_FORMAT 1
#define HEAD_KEY slice_of("\1counts", 7)
#define PREFIX slice_of("\1n", 2)
#define NAME_OFFSET 11u

static uint32_t
checksum(struct t4_slice key, const uint8_t *value, size_t length)
{
    return crc32c(crc32c(0, key.data, key.len), value, length);
}

static t4_status
verify(struct mvcc *m, struct t4_slice key, struct t4_slice value,
       struct byte_reader *out)
{
    if (value.len < 4 ||
        checksum(key, value.data, value.len - 4) != get_u32le(value.data + value.len - 4))
        return mvcc_note_damage(m, T4_E_CORRUPT);
    *out = reader_of(slice_of(value.data, value.len - 4));
    return T4_OK;
}

static void
put(struct mvcc *m, struct t4_slice key, struct buffer *value)
{
    buffer_append_u32(value, checksum(key, value->data, value->len));
    mvcc_slice_put(&m->job, key, buffer_slice(value));
}

/* --- the head ----------------------------------------------------------------------- */

t4_status
count_head_read(struct mvcc_reader *r, struct count_head *head)
{
    struct mvcc_state state;
    struct byte_reader in;
    struct t4_slice value;
    struct error unused;
    t4_status status = mvcc_reader_state(r, &state, &unused);

    if (status != T4_OK)
        return mvcc_note_damage(r->mvcc, status);
    *head = (struct count_head){.flushed = state.flushed,
                                .revision = state.revision,
                                .epoch = state.flushed,
                                .since = state.revision};
    status = engine_get(r->mvcc->options.engine, r->snap, HEAD_KEY, &value);
    if (status != T4_OK)
        return status == T4_E_NOTFOUND ? T4_OK : mvcc_note_damage(r->mvcc, status);
    status = verify(r->mvcc, HEAD_KEY, value, &in);
    if (status != T4_OK || reader_u8(&in) != HEAD_FORMAT ||
        reader_u64(&in) != state.flushed)
        return status;
    head->epoch = reader_u64(&in);
    head->since = (int64_t)reader_u64(&in);
    head->chunks = reader_u64(&in);
    head->has_table = reader_u8(&in) != 0;
    return in.bad ? mvcc_note_damage(r->mvcc, T4_E_CORRUPT) : T4_OK;
}

void
count_head_put(struct mvcc *m, const struct count_head *head)
{
    struct buffer value = {0};

    buffer_append_u8(&value, HEAD_FORMAT);
    buffer_append_u64(&value, head->flushed);
    buffer_append_u64(&value, head->epoch);
    buffer_append_u64(&value, (uint64_t)head->since);
    buffer_append_u64(&value, head->chunks);
    buffer_append_u8(&value, head->has_table);
    put(m, HEAD_KEY, &value);
    buffer_free(&value);
}

/* --- the other records -------------------------------------------------------------- */

static void
key_encode(struct buffer *out, uint64_t epoch, enum count_kind kind, struct t4_slice name)
{
    buffer_assign(out, PREFIX);
    put_u64be(buffer_reserve(out, 8), epoch);
    out->len += 8;
    buffer_append_u8(out, (uint8_t)kind);
    buffer_append_slice(out, name);
}

static t4_status
take(struct mvcc_reader *r, t4_status status, struct t4_slice value,
     struct count_record *out)
{
    if (status != T4_OK)
        return mvcc_note_damage(r->mvcc, status);
    if (out->key.len < NAME_OFFSET || !slice_has_prefix(out->key, PREFIX))
        return T4_E_NOTFOUND;
    out->epoch = get_u64be(out->key.data + PREFIX.len);
    out->kind = out->key.data[NAME_OFFSET - 1];
    out->name = slice_of(out->key.data + NAME_OFFSET, out->key.len - NAME_OFFSET);
    return mvcc_may_touch(r, value) ? verify(r->mvcc, out->key, value, &out->value)
                                    : T4_E_UNAVAILABLE;
}

t4_status
count_record_seek(struct mvcc_reader *r, uint64_t epoch, enum count_kind kind,
                  struct t4_slice name, struct count_record *out)
{
    struct engine *e = r->mvcc->options.engine;
    struct t4_slice value = {0};
    t4_status status =
        r->get_iter != NULL ? T4_OK : engine_iter(e, r->snap, &r->get_iter);

    key_encode(&r->scratch, epoch, kind, name);
    if (status == T4_OK)
        status =
            engine_seek(e, r->get_iter, buffer_slice(&r->scratch), &out->key, &value);
    return take(r, status, value, out);
}

t4_status
count_record_next(struct mvcc_reader *r, struct count_record *out)
{
    struct t4_slice value = {0};
    t4_status status =
        engine_next(r->mvcc->options.engine, r->get_iter, &out->key, &value);

    return take(r, status, value, out);
}

void
count_record_write(struct mvcc *m, uint64_t epoch, enum count_kind kind,
                   struct t4_slice name, struct buffer *value)
{
    struct buffer key = {0};

    key_encode(&key, epoch, kind, name);
    if (value != NULL)
        put(m, buffer_slice(&key), value);
    else
        mvcc_slice_delete(&m->job, buffer_slice(&key));
    buffer_free(&key);
}

void
count_key_encode(struct buffer *out, struct t4_slice before, struct t4_slice key)
{
    size_t shared = shared_bytes(before, key);

    buffer_append_varint(out, shared);
    buffer_append_counted(out, slice_of(key.data + shared, key.len - shared));
}

void
count_key_decode(struct byte_reader *in, struct buffer *key)
{
    uint64_t shared = reader_varint(in);

    if (shared > key->len)
        in->bad = true;
    else
        key->len = shared;
    buffer_append_slice(key, reader_counted(in));
}

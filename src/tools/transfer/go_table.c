/*
 * go_table.c - reads a Pebble table in RocksDB's block-based format, version 2.
 *
 *   footer  u8 checksum type, handles of the meta index and the index, padding,
 *           u32 version, u64 magic
 *   handle  varint offset, varint size
 *   block   entries, u32 restart offsets, u32 their number;
 *           then, outside the size: u8 compression, u32 checksum
 *   entry   varints: bytes shared with the previous key, other key bytes, value bytes;
 *           then those bytes
 *
 * A record's key ends with a u64 stamp: its sequence number above one byte of kind.
 * Integers are little endian.  We ignore range deletions, because the Go implementation
 * uses them only for records that we skip.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <snappy-c.h>

#include "base/crc32c.h"
#include "tools/transfer/go_int.h"

#define FOOTER_BYTES 53u
#define TRAILER_BYTES 5u
#define MAGIC UINT64_C(0x88e241b785f4cff7)
#define CHECKSUM_CRC32C 1
#define TWO_LEVEL_INDEX 2

enum { UNCOMPRESSED, SNAPPY };
enum { KIND_DELETE = 0, KIND_SET = 1, KIND_SINGLE_DELETE = 7, KIND_SET_WITH_DELETE = 18 };
enum block_kind { META_INDEX, PROPERTIES, TOP_INDEX, INDEX, DATA };

struct table {
    struct t4_slice bytes;
    size_t unread; /* stops an index that names the same block again and again */
    enum block_kind root;
    struct sort *records;
    struct buffer scratch;
    struct error *error;
};

bool
go_stamp_is_deletion(uint64_t stamp)
{
    return (uint8_t)stamp == KIND_DELETE || (uint8_t)stamp == KIND_SINGLE_DELETE;
}

uint32_t
go_block_checksum(struct t4_slice block)
{
    uint32_t crc = crc32c(0, block.data, block.len);

    return (crc >> 15 | crc << 17) + 0xa282ead8;
}

static bool
decompress(struct t4_slice stored, struct buffer *out)
{
    const char *in = (const char *)stored.data;
    size_t n;

    if (snappy_uncompressed_length(in, stored.len, &n) != SNAPPY_OK ||
        n > SNAPSHOT_RECORD_MAX ||
        snappy_uncompress(in, stored.len, (char *)buffer_reserve(out, n + 1), &n) !=
            SNAPPY_OK)
        return false;
    out->len = n;
    return true;
}

/* Loads the entries of the block that the next handle names. */
static bool
load_block(struct table *t, struct byte_reader *handle, struct buffer *out)
{
    struct byte_reader in = reader_of(t->bytes);
    struct t4_slice stored;
    uint8_t compression;
    uint32_t checksum;
    uint64_t restart_bytes;

    reader_bytes(&in, reader_varint(handle));
    stored = reader_bytes(&in, reader_varint(handle));
    compression = reader_u8(&in);
    checksum = reader_u32(&in);
    if (handle->bad || in.bad || stored.len + TRAILER_BYTES > t->unread ||
        checksum != go_block_checksum(slice_of(stored.data, stored.len + 1)))
        return false;
    t->unread -= stored.len + TRAILER_BYTES;
    if (compression == UNCOMPRESSED)
        buffer_append_slice(out, stored);
    else if (compression != SNAPPY || !decompress(stored, out))
        return false;
    if (out->len < 4)
        return false;
    restart_bytes = ((uint64_t)get_u32le(out->data + out->len - 4) + 1) * 4;
    if (restart_bytes > out->len)
        return false;
    out->len -= restart_bytes;
    return true;
}

static t4_status
add_record(struct table *t, struct t4_slice key, struct t4_slice value)
{
    uint64_t stamp;

    if (key.len <= sizeof stamp)
        return T4_E_CORRUPT;
    key.len -= sizeof stamp;
    stamp = get_u64le(key.data + key.len);
    if (!go_stamp_is_deletion(stamp) && (uint8_t)stamp != KIND_SET &&
        (uint8_t)stamp != KIND_SET_WITH_DELETE)
        return T4_E_CORRUPT;
    return sort_add(t->records, newest_first(&t->scratch, key, stamp), value, t->error);
}

static t4_status read_block(struct table *t, struct byte_reader *handle,
                            enum block_kind kind);

static t4_status
read_entry(struct table *t, enum block_kind kind, struct t4_slice key,
           struct t4_slice value)
{
    struct byte_reader in = reader_of(value);

    if (kind == DATA)
        return add_record(t, key, value);
    if (kind == TOP_INDEX || kind == INDEX)
        return read_block(t, &in, kind == INDEX ? DATA : INDEX);
    if (kind == META_INDEX && slice_equal(key, slice_str("rocksdb.properties")))
        return read_block(t, &in, PROPERTIES);
    if (slice_equal(key, slice_str("rocksdb.block.based.table.index.type")) &&
        reader_u32(&in) == TWO_LEVEL_INDEX)
        t->root = TOP_INDEX;
    return T4_OK;
}

static t4_status
read_block(struct table *t, struct byte_reader *handle, enum block_kind kind)
{
    struct buffer block = {0}, key = {0};
    t4_status status = load_block(t, handle, &block) ? T4_OK : T4_E_CORRUPT;
    struct byte_reader in =
        reader_of(status == T4_OK ? buffer_slice(&block) : slice_str(""));

    while (status == T4_OK && reader_left(&in) > 0) {
        uint64_t shared = reader_varint(&in);
        uint64_t unshared = reader_varint(&in);
        uint64_t value_bytes = reader_varint(&in);
        struct t4_slice suffix = reader_bytes(&in, unshared);
        struct t4_slice value = reader_bytes(&in, value_bytes);

        if (in.bad || shared > key.len) {
            status = T4_E_CORRUPT;
        } else {
            key.len = shared;
            buffer_append_slice(&key, suffix);
            status = read_entry(t, kind, buffer_slice(&key), value);
        }
    }
    buffer_free(&block);
    buffer_free(&key);
    return status;
}

t4_status
go_table_read(struct t4_slice table, struct sort *records, struct error *error)
{
    struct table t = {.bytes = table,
                      .unread = table.len,
                      .root = INDEX,
                      .records = records,
                      .error = error};
    struct byte_reader footer;
    t4_status status;

    if (table.len < FOOTER_BYTES)
        return T4_E_CORRUPT;
    footer = reader_of(slice_of(table.data + table.len - FOOTER_BYTES, FOOTER_BYTES));
    if (get_u64le(footer.end - 8) != MAGIC || get_u32le(footer.end - 12) != 2 ||
        reader_u8(&footer) != CHECKSUM_CRC32C)
        return T4_E_CORRUPT;
    status = read_block(&t, &footer, META_INDEX);
    if (status == T4_OK)
        status = read_block(&t, &footer, t.root);
    buffer_free(&t.scratch);
    return status;
}

/*
 * transfer_fuzz.c - feeds damaged NDJSON, tables, log segments and ciphertext to t4 import.
 *
 * It damages each layer before it adds the checksum, so the decoders behind the checksums
 * get bad input too.  Whatever they accept must be a valid history.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <snappy-c.h>

#include "base/crc32c.h"
#include "damage.h"
#include "must.h"
#include "tools/transfer/go_int.h"

#define BYTES(literal) slice_of(literal, sizeof literal - 1)
#define U32(byte) "\0\0\0" byte
#define U64(byte) "\0\0\0\0\0\0\0" byte
#define SET "\1\1\0\0\0\0\0\0"

static const char ndjson[] =
    "{\"type\":\"t4-export\",\"format\":1,\"revision\":9,\"compact_revision\":2}\n"
    "{\"type\":\"auth\",\"enabled\":true,\"auth_revision\":4}\n"
    "{\"type\":\"role\",\"name\":\"r\",\"permissions\":[{\"access\":\"read\",\"key\":"
    "\"a\",\"range_end_base64\":\"/w==\"}]}\n"
    "{\"type\":\"user\",\"name\":\"root\",\"password_hash\":\"x\",\"no_password\":false,"
    "\"roles\":[{\"name\":\"root\"},{\"name\":\"r\"}]}\n"
    "{\"type\":\"revocation\",\"name\":\"openid:ann\",\"time_ms\":7}\n"
    "{\"type\":\"lease\",\"id\":\"1f\",\"ttl\":9,\"remaining\":5}\n"
    "{\"type\":\"put\",\"revision\":3,\"key\":\"k\",\"value_base64\":\"AA==\",\"create_"
    "revision\":2,\"version\":2,\"lease\":\"1f\",\"by_trigger\":true}\n"
    "{\"type\":\"delete\",\"revision\":4,\"sub\":1,\"key\":\"k\"}\n"
    "{\"type\":\"end\",\"records\":7}\n";

static void
append_damaged(struct buffer *out, struct t4_slice bytes)
{
    struct buffer copy = damage(bytes);

    buffer_append_slice(out, chance(16) == 0 ? buffer_slice(&copy) : bytes);
    buffer_free(&copy);
}

static void
append_be32(struct buffer *out, size_t n)
{
    buffer_append_u32(out, __builtin_bswap32((uint32_t)n));
}

static void
add_entry(struct buffer *block, struct t4_slice key, struct t4_slice value)
{
    buffer_append_varint(block, 0);
    buffer_append_varint(block, key.len);
    buffer_append_varint(block, value.len);
    append_damaged(block, key);
    append_damaged(block, value);
}

/* Moves the block into the table, and appends its handle. */
static void
add_block(struct buffer *table, struct buffer *block, struct buffer *handle)
{
    char packed[1024];
    size_t start = table->len, n = sizeof packed;
    bool compressed = chance(2);

    append_damaged(block, BYTES("\0\0\0\0\1\0\0\0"));
    MUST(snappy_compress((char *)block->data, block->len, packed, &n) == SNAPPY_OK);
    append_damaged(table, compressed ? slice_of(packed, n) : buffer_slice(block));
    buffer_append_varint(handle, start);
    buffer_append_varint(handle, table->len - start);
    buffer_append_u8(table, compressed);
    buffer_append_u32(
        table, go_block_checksum(slice_of(table->data + start, table->len - start)));
    buffer_clear(block);
}

/* Replaces the block with an index that names it. */
static void
add_level(struct buffer *table, struct buffer *block, const char *key)
{
    struct buffer handle = {0};

    add_block(table, block, &handle);
    add_entry(block, slice_str(key), buffer_slice(&handle));
    buffer_free(&handle);
}

static void
make_table(struct buffer *table)
{
    struct buffer block = {0}, footer = {0};

    buffer_append_u8(&footer, 1);
    add_entry(&block, BYTES("rocksdb.block.based.table.index.type"), BYTES("\2\0\0\0"));
    add_level(table, &block, "rocksdb.properties");
    add_block(table, &block, &footer);
    add_entry(&block, BYTES("ik" SET), BYTES(U64("\1")));
    add_entry(&block, BYTES("l" U64("\1") SET),
              BYTES("\1" U64("\1") U64("\0") U64("\7") U64("\1") U32("\1") "kv"));
    add_entry(&block, BYTES("mrev" SET), BYTES(U64("\1")));
    add_level(table, &block, "z");
    add_level(table, &block, "z");
    add_block(table, &block, &footer);
    while (footer.len < 41)
        buffer_append_u8(&footer, 0);
    buffer_append_u32(&footer, 2);
    buffer_append_u64(&footer, UINT64_C(0x88e241b785f4cff7));
    append_damaged(table, buffer_slice(&footer));
    buffer_free(&block);
    buffer_free(&footer);
}

static void
add_put(struct buffer *txn, struct t4_slice key, const char *value)
{
    append_damaged(txn, BYTES("\1" U64("\0") U64("\2") U64("\0") U64("\1")));
    append_be32(txn, key.len);
    append_be32(txn, strlen(value));
    buffer_append_slice(txn, key);
    append_damaged(txn, slice_str(value));
}

static void
make_segment(struct buffer *segment)
{
    struct buffer txn = {0}, entry = {0};

    append_damaged(&txn, BYTES("\x80\0\0\4"));
    add_put(&txn, BYTES("key"), "value");
    add_put(&txn, BYTES("\0t4/lease/7"), "{\"id\":7,\"granted_ttl\":9}");
    add_put(&txn, BYTES("\0auth/users/u"), "{\"name\":\"u\",\"roles\":[\"r\",\"r\"]}");
    add_put(&txn, BYTES("\0auth/roles/r"),
            "{\"name\":\"r\",\"permissions\":[{\"key\":\"b\"},{\"key\":\"a\"}]}");
    append_damaged(&entry, BYTES("\5" U64("\2") U64("\1") U64("\0") U64("\0") U64("\0")
                                     U64("\2") U64("\0") U32("\0")));
    append_be32(&entry, txn.len);
    append_damaged(&entry, buffer_slice(&txn));
    append_damaged(segment, BYTES("T4\2\n" U64("\1") U64("\2")));
    append_be32(segment, entry.len);
    append_be32(segment, crc32c(0, entry.data, entry.len));
    append_damaged(segment, buffer_slice(&entry));
    buffer_free(&txn);
    buffer_free(&entry);
}

/* Shrinks the allocation, so that ASan sees a read past the end. */
static struct t4_slice
exactly(struct buffer *b)
{
    b->data = mem_realloc(b->data, b->len);
    return buffer_slice(b);
}

static bool
read_bucket(struct draft *d, struct error *error)
{
    struct sort *records = sort_new(env_posix(), ".", 0);
    struct go_state state = go_state_new(d);
    struct buffer table = {0}, segment = {0};
    struct buffer sealed =
        damage(BYTES("T4E1\1twelve bytes" U32("\1") "xa tag of 16 bytes"));
    bool accepted;

    MUST(!go_decrypt(&sealed, "name", (const uint8_t[GO_KEY_BYTES]){0}));
    make_table(&table);
    make_segment(&segment);
    accepted = go_table_read(exactly(&table), records, error) == T4_OK &&
               go_read_checkpoint(&state, records, error) == T4_OK &&
               go_read_segment(&state, exactly(&segment), UINT64_MAX, error) == T4_OK &&
               go_state_finish(&state, error) == T4_OK;
    go_state_free(&state);
    sort_free(records);
    buffer_free(&table);
    buffer_free(&segment);
    buffer_free(&sealed);
    return accepted;
}

static bool
read_lines(struct draft *d, struct error *error)
{
    struct buffer text = damage(BYTES(ndjson));
    FILE *in = fmemopen(text.data, text.len, "r");
    bool accepted = ndjson_read(d, in, error) == T4_OK;

    MUST(accepted || error->message[0] != '\0');
    fclose(in);
    buffer_free(&text);
    return accepted;
}

static bool
try_reader(bool (*reader)(struct draft *, struct error *))
{
    struct transfer t = {.options.work_dir = "."};
    struct revisions_record r;
    struct error error = {0};
    int64_t last = 1;
    bool accepted;

    t.draft = draft_new(&t);
    accepted = reader(t.draft, &error) && draft_finish(t.draft, &error) == T4_OK;
    while (accepted && t.content.next(t.content.state, &r, &error) == T4_OK) {
        MUST(r.kv.key.len > 0 && r.kv.mod_revision >= last);
        last = r.kv.mod_revision;
        MUST(last <= t.content.revision && t.content.compacted <= t.content.revision);
    }
    transfer_close(&t);
    return accepted;
}

/* Fails if a reader accepts everything or nothing. */
static int
transfer_fuzz(unsigned long rounds, uint64_t seed)
{
    unsigned long buckets = 0, files = 0;

    chance_state = seed;
    for (unsigned long i = 0; i < rounds; i++) {
        buckets += try_reader(read_bucket);
        files += try_reader(read_lines);
    }
    return rounds >= 100 && (buckets % rounds == 0 || files % rounds == 0);
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return transfer_fuzz((argc > 1 ? strtoul(argv[1], NULL, 10) : 5000000) / 20,
                         argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif

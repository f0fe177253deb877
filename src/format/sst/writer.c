/*
 * writer.c - writes SSTs: blocks, index and footer; decides where a file ends.
 *
 * The object, integers little endian:
 *   blocks, one after the other from offset 0, each a zstd frame of its records:
 *       varint length, encoded key, varint length, encoded value (format/record.c)
 *   index, for each block:
 *       varint length, encoded key of its first record · varint compressed length · varint
 *       raw length · u32 CRC-32C of the compressed bytes
 *   then the encoded key of the file's last record, with its varint length before it
 *   footer, 100 bytes:
 *      0  u64 records · u64 raw bytes of all blocks
 *     16  u64 smallest stamp in space 'k' · u64 largest (both 0: no such record)
 *     32  32 bytes SHA-256: in format 1 of the raw bytes of all blocks, in format 2 of the index
 *     64  u64 offset of the index, which is the sum of the compressed lengths
 *     72  u32 number of blocks · u32 CRC-32C of the index
 *     80  u32 CODEC_VERSION · u32 format · u32 CRC-32C of the footer's first 88 bytes
 *     92  8 bytes "t4sst\r\n\032"
 * Later formats keep the footer's size, its checksum and its magic.
 *
 * A block ends before a record that would take it above SST_BLOCK_BYTES.  The bytes
 * depend only on the records, and on the options of the writer.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/crc32c.h"
#include "base/memory.h"
#include "base/scale.h"
#include "format/entry.h"
#include "format/record.h"
#include "format/sst/sst_int.h"

/* The average number of raw bytes between the first possible cut and the actual one. */
#define GAP_MEAN scaled(SST_RAW_MEAN - SST_RAW_MIN)

struct sst_writer {
    struct sst_filter_builder *filter; /* the caller's, or NULL */
    enum sst_format format;
    const struct sst_info *imitated; /* or NULL */
    struct sha256_stream *content;
    struct buffer object; /* finished blocks */
    struct buffer index;
    struct buffer block;  /* raw records of the current block */
    struct buffer first;  /* encoded key of the file's first record */
    struct buffer opener; /* encoded key of the block's first record */
    struct buffer last;   /* encoded key of the newest record */
    struct buffer first_scratch, last_scratch; /* decoded keys of an sst_info */
    uint64_t records;
    uint64_t keys, live; /* as in struct sst_info */
    uint64_t raw;        /* bytes of all records of the file */
    uint64_t key_hash;   /* of the newest record's key */
    uint64_t key_bytes;  /* raw bytes of that key's records */
    uint64_t min_stamp, max_stamp;
    bool splits_keys; /* then `last` outlives its file */
    bool may_skim, has_skimmed;
    bool continues;  /* as in struct sst_info */
    bool has_stamps; /* there is a record in space 'k' */
    uint32_t blocks;
};

struct sst_writer *
sst_writer_new(struct sst_filter_builder *filter)
{
    struct sst_writer *w = mem_zalloc(sizeof *w);

    w->filter = filter;
    w->format = SST_HASHES_RECORDS;
    w->content = sha256_stream_new();
    return w;
}

void
sst_writer_free(struct sst_writer *w)
{
    if (w == NULL)
        return;
    sha256_stream_free(w->content);
    buffer_free(&w->object);
    buffer_free(&w->index);
    buffer_free(&w->block);
    buffer_free(&w->first);
    buffer_free(&w->opener);
    buffer_free(&w->last);
    buffer_free(&w->first_scratch);
    buffer_free(&w->last_scratch);
    mem_free(w);
}

void
sst_writer_set_format(struct sst_writer *w, enum sst_format format)
{
    w->format = format;
}

void
sst_writer_imitate(struct sst_writer *w, const struct sst_info *lost)
{
    w->imitated = lost;
}

void
sst_writer_split_keys(struct sst_writer *w)
{
    w->splits_keys = true;
}

void
sst_writer_skim(struct sst_writer *w)
{
    w->may_skim = true;
}

bool
sst_writer_has_skimmed(const struct sst_writer *w)
{
    return w->has_skimmed;
}

static size_t
counted_size(size_t len)
{
    size_t n = 1;

    for (size_t v = len; v >= 0x80; v >>= 7)
        n++;
    return n + len;
}

static void
block_end(struct sst_writer *w)
{
    size_t at = w->object.len, packed;

    if (w->block.len == 0)
        return;
    if (w->format == SST_HASHES_RECORDS)
        sha256_add(w->content, buffer_slice(&w->block));
    w->has_skimmed |= compress_or_skim(&w->object, buffer_slice(&w->block), w->may_skim);
    packed = w->object.len - at;
    buffer_append_counted(&w->index, buffer_slice(&w->opener));
    buffer_append_varint(&w->index, packed);
    buffer_append_varint(&w->index, w->block.len);
    buffer_append_u32(&w->index, crc32c(0, w->object.data + at, packed));
    w->blocks++;
    buffer_clear(&w->block);
}

static bool
begins_key(const struct sst_writer *w, struct t4_slice key)
{
    return w->last.len == 0 || key.len < RECORD_KEY_MIN ||
           !slice_equal(key_without_stamp(key),
                        key_without_stamp(buffer_slice(&w->last)));
}

static void
note_stamp(struct sst_writer *w, uint64_t stamp)
{
    if (!w->has_stamps || stamp < w->min_stamp)
        w->min_stamp = stamp;
    if (!w->has_stamps || stamp > w->max_stamp)
        w->max_stamp = stamp;
    w->has_stamps = true;
}

/* Reports a record that the caller should not have given, and why. */
static t4_status
refused(struct error *error, struct t4_slice key, const char *why)
{
    char text[KEY_TEXT_BYTES];

    sst_key_text(text, key);
    return error_set(error, T4_E_INVALID, "the record of %s cannot be written: %s", text,
                     why);
}

/* Checks a record.  If it begins a new key, also hashes that key. */
static t4_status
accept(struct sst_writer *w, struct t4_slice key, struct t4_slice value, size_t size,
       struct error *error)
{
    char text[KEY_TEXT_BYTES];
    struct t4_slice ikey;
    uint64_t stamp;

    if (!record_verify(key, value)) {
        sst_key_text(text, key);
        return sst_damaged(error, "the record of %s fails its checksum", text);
    }
    if (size > SST_BLOCK_MAX)
        return refused(error, key,
                       "it is larger than 64 MiB, the limit of a sorted file");
    if (w->last.len > 0 && slice_compare(buffer_slice(&w->last), key) >= 0)
        return refused(error, key, "it does not follow the record before it");
    if (!begins_key(w, key)) {
        w->continues |= w->records == 0;
        return T4_OK;
    }
    if (!record_key_decode(key, &w->first_scratch, &ikey, &stamp)) {
        sst_key_text(text, key);
        return sst_damaged(error, "the key of a record (%s) is damaged", text);
    }
    w->key_hash = sst_hash(ikey);
    w->key_bytes = 0;
    w->keys += ikey.data[0] == SPACE_KEYS;
    w->live += ikey.data[0] == SPACE_KEYS && record_is_put(value);
    if (w->filter != NULL)
        sst_filter_add(w->filter, w->key_hash);
    return T4_OK;
}

t4_status
sst_writer_add(struct sst_writer *w, struct t4_slice key, struct t4_slice value,
               struct error *error)
{
    size_t size = counted_size(key.len) + counted_size(value.len);
    t4_status status = accept(w, key, value, size, error);

    if (status != T4_OK)
        return status;
    if (w->block.len > 0 && w->block.len + size > scaled(SST_BLOCK_BYTES))
        block_end(w);
    if (w->block.len == 0)
        buffer_assign(&w->opener, key);
    if (w->records == 0)
        buffer_assign(&w->first, key);
    buffer_assign(&w->last, key);
    buffer_append_counted(&w->block, key);
    buffer_append_counted(&w->block, value);
    if (key.data[0] == SPACE_KEYS)
        note_stamp(w, key_stamp(key));
    w->records++;
    w->raw += size;
    w->key_bytes += size;
    return T4_OK;
}

/*
 * The last key of the file decides.  Its chance to end the file is proportional to the
 * bytes of its records, so the average size is the same for small and for large records.
 * A file never holds keys of two spaces: its bounds would also cover everything between
 * them (any range above the last user key).
 *
 * A key is split only if it would end its file anyway, so that moves no other cut.
 */
bool
sst_cut_here(const struct sst_writer *w, struct t4_slice key)
{
    if (w->records > 0 && w->last.data[0] != key.data[0])
        return true;
    if (!begins_key(w, key))
        return w->splits_keys && w->raw >= SST_FILE_FULL && w->key_bytes >= GAP_MEAN;
    if (w->continues)
        return true;
    if (w->raw < scaled(SST_RAW_MIN))
        return false;
    return w->raw >= SST_FILE_FULL || w->key_bytes >= GAP_MEAN ||
           w->key_hash < w->key_bytes * (UINT64_MAX / GAP_MEAN);
}

uint64_t
sst_writer_records(const struct sst_writer *w)
{
    return w->records;
}

uint64_t
sst_writer_bytes(const struct sst_writer *w)
{
    return w->object.len + w->index.len;
}

static void
append_footer(struct sst_writer *w, uint64_t index_at, const struct sst_info *info)
{
    struct buffer *out = &w->object;
    size_t start = out->len;

    buffer_append_u64(out, info->records);
    buffer_append_u64(out, info->raw_bytes);
    buffer_append_u64(out, info->min_stamp);
    buffer_append_u64(out, info->max_stamp);
    buffer_append(out, info->content, sizeof info->content);
    buffer_append_u64(out, index_at);
    buffer_append_u32(out, w->blocks);
    buffer_append_u32(out, crc32c(0, out->data + index_at, start - index_at));
    buffer_append_u32(out, CODEC_VERSION);
    buffer_append_u32(out, w->format);
    buffer_append_u32(out, crc32c(0, out->data + start, SST_FOOTER_CRC_AT));
    buffer_append(out, SST_MAGIC, MAGIC_BYTES);
}

static void
writer_clear(struct sst_writer *w)
{
    buffer_clear(&w->object);
    buffer_clear(&w->index);
    w->records = w->raw = w->keys = w->live = 0;
    w->min_stamp = w->max_stamp = 0;
    w->has_stamps = w->continues = false;
    if (!w->splits_keys)
        w->last.len = 0; /* the sst_info may point into it */
    w->blocks = 0;
}

t4_status
sst_writer_finish(struct sst_writer *w, struct buffer *object, struct sst_info *info,
                  struct error *error)
{
    struct buffer spare = *object;
    uint64_t index_at, stamp;

    if (w->records == 0)
        return error_set(error, T4_E_INVALID, "a sorted file needs at least one record");
    block_end(w);
    *info = (struct sst_info){
        .raw_bytes = w->raw,
        .records = w->records,
        .min_stamp = w->min_stamp,
        .max_stamp = w->max_stamp,
        .keys = w->keys,
        .live = w->live,
    };
    sha256_end(w->content, info->content);
    record_key_decode(buffer_slice(&w->first), &w->first_scratch, &info->first, &stamp);
    record_key_decode(buffer_slice(&w->last), &w->last_scratch, &info->last, &stamp);
    index_at = w->object.len;
    buffer_append_counted(&w->index, buffer_slice(&w->last));
    buffer_append_slice(&w->object, buffer_slice(&w->index));
    if (w->imitated != NULL &&
        memcmp(info->content, w->imitated->content, sizeof info->content) != 0)
        w->format = SST_HASHES_INDEX;
    if (w->format == SST_HASHES_INDEX)
        sha256(buffer_slice(&w->index), info->content);
    append_footer(w, index_at, info);
    *object = w->object;
    info->object_bytes = object->len;
    sha256(buffer_slice(object), info->sha256);
    w->object = spare; /* reuse the caller's memory for the next file */
    writer_clear(w);
    return T4_OK;
}

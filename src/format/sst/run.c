/*
 * run.c - run indexes: the files of a run, and which of them may hold a key.
 *
 * The object, integers little endian:
 *    0  8 bytes  "t4run\r\n\032"
 *    8  u32      format (1; 2 with counts; 3, 4: the same with continuations)
 *                · u32 CODEC_VERSION
 *   16  u8 flags (1: base) · u8 packing of the bounds (0 plain, 1 zstd) · u16 zero
 *   20  u32      number of files
 *   24  u64      first index (exclusive) · u64 last index
 *   40  u64      last revision · u64 compacted revision, both below 2^63
 *   56  u64      keys of the filter · u64 bytes of the filter (filter.c)
 *   72  u64      bytes of the bounds before packing · u64 after packing
 *   88  u64      bytes of the system records, an SST (writer.c); 0: none
 *   96  only with counts: u64 bytes of the counts
 *       for each file, 120 bytes:
 *       32 bytes SHA-256 · 32 bytes SHA-256 of its raw records
 *       u64 term · u64 index of the checkpoint that wrote it first
 *       u64 bytes of the object · u64 raw bytes · u64 records
 *       u64 smallest stamp in space 'k' · u64 largest (both 0: no such record)
 *       then the bounds, packed: for each file varint length, smallest internal key,
 *       varint length, largest internal key
 *       then the filter, then the system records
 *       then the counts: for each file varint keys · varint live keys; unless it is a base,
 *       a bit for each key, lowest first: it existed before the run (counts.c)
 *       then u32 CRC-32C of everything before
 *
 * The writer only packs bounds if that shrinks them at most BOUNDS_FACTOR times.  So a
 * reader can refuse an object that claims more.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdckdint.h>
#include <stdio.h>

#include "base/array.h"
#include "base/crc32c.h"
#include "base/memory.h"
#include "format/entry.h"
#include "format/sst/sst_int.h"

#define RUN_MAGIC "t4run\r\n\032"
#define FORMAT_NEWEST 4u
#define HEAD_BYTES 96u
#define FILE_BYTES 120u
#define FLAG_BASE 1u
#define BOUNDS_PLAIN 0u
#define BOUNDS_ZSTD 1u
#define BOUNDS_FACTOR 32u

static uint32_t
format_of(const struct run_index *run)
{
    return 1u + run->counted + 2u * run_has_continuations(run);
}

/* The stamps of `before` are those of its last key only if it has no other. */
static bool
can_continue(const struct sst_info *before, const struct sst_info *info)
{
    return info->first.data[0] == SPACE_KEYS && slice_equal(before->last, info->first) &&
           slice_equal(info->first, info->last) &&
           info->max_stamp < (slice_equal(before->first, before->last)
                                  ? before->min_stamp
                                  : before->max_stamp);
}

t4_status
run_index_add(struct run_index *run, const struct sst_info *info, uint64_t term,
              uint64_t index, struct error *error)
{
    const struct sst_info *before = run->n > 0 ? &run->sst[run->n - 1].info : NULL;
    bool overlaps = before != NULL && slice_compare(before->last, info->first) >= 0;
    struct run_sst *file;
    uint8_t *keys;

    if (info->records == 0 || info->first.len == 0 ||
        slice_compare(info->first, info->last) > 0 ||
        (overlaps && !can_continue(before, info)))
        return error_set(error, T4_E_INVALID,
                         "file %zu of the run does not follow the file before it",
                         run->n);
    array_make_room(run->sst, run->n, run->capacity);
    file = &run->sst[run->n++];
    *file = (struct run_sst){*info, term, index};
    file->info.continues = overlaps;
    /* One allocation, freed as first.data. */
    keys = mem_alloc(info->first.len + info->last.len);
    memcpy(keys, info->first.data, info->first.len);
    memcpy(keys + info->first.len, info->last.data, info->last.len);
    file->info.first.data = keys;
    file->info.last.data = keys + info->first.len;
    return T4_OK;
}

void
run_index_free(struct run_index *run)
{
    for (size_t i = 0; i < run->n; i++)
        mem_free((void *)run->sst[i].info.first.data);
    mem_free(run->sst);
    sst_filter_free(&run->filter);
    buffer_free(&run->system);
    buffer_free(&run->existed);
    *run = (struct run_index){0};
}

/* --- encoding ----------------------------------------------------------------------- */

static void
append_file(struct buffer *out, const struct run_sst *file)
{
    const struct sst_info *info = &file->info;

    buffer_append(out, info->sha256, SHA256_BYTES);
    buffer_append(out, info->content, SHA256_BYTES);
    buffer_append_u64(out, file->term);
    buffer_append_u64(out, file->index);
    buffer_append_u64(out, info->object_bytes);
    buffer_append_u64(out, info->raw_bytes);
    buffer_append_u64(out, info->records);
    buffer_append_u64(out, info->min_stamp);
    buffer_append_u64(out, info->max_stamp);
}

/* *packed: the bounds as the object holds them; returns the kind of packing. */
static uint8_t
pack_bounds(const struct run_index *run, struct buffer *raw, struct buffer *packed)
{
    for (size_t i = 0; i < run->n; i++) {
        const struct sst_info *info = &run->sst[i].info;

        buffer_append_counted(raw, info->first);
        buffer_append_counted(raw, info->last);
    }
    if (raw->len > 0)
        compress_append(packed, buffer_slice(raw));
    if (packed->len < raw->len && raw->len <= packed->len * BOUNDS_FACTOR)
        return BOUNDS_ZSTD;
    buffer_assign(packed, buffer_slice(raw));
    return BOUNDS_PLAIN;
}

void
run_index_encode(struct buffer *out, const struct run_index *run)
{
    struct buffer raw = {0}, packed = {0}, counts = {0};
    uint8_t how = pack_bounds(run, &raw, &packed);
    size_t start = out->len;

    buffer_append(out, RUN_MAGIC, MAGIC_BYTES);
    buffer_append_u32(out, format_of(run));
    buffer_append_u32(out, CODEC_VERSION);
    buffer_append_u8(out, run->is_base ? FLAG_BASE : 0);
    buffer_append_u8(out, how);
    buffer_append(out, "\0\0", 2);
    buffer_append_u32(out, (uint32_t)run->n);
    buffer_append_u64(out, run->first_index);
    buffer_append_u64(out, run->last_index);
    buffer_append_u64(out, (uint64_t)run->last_revision);
    buffer_append_u64(out, (uint64_t)run->compacted);
    buffer_append_u64(out, run->filter.keys);
    buffer_append_u64(out, run->filter.bits.len);
    buffer_append_u64(out, raw.len);
    buffer_append_u64(out, packed.len);
    buffer_append_u64(out, run->system.len);
    if (run->counted) {
        run_counts_encode(&counts, run);
        buffer_append_u64(out, counts.len);
    }
    for (size_t i = 0; i < run->n; i++)
        append_file(out, &run->sst[i]);
    buffer_append_slice(out, buffer_slice(&packed));
    buffer_append_slice(out, buffer_slice(&run->filter.bits));
    buffer_append_slice(out, buffer_slice(&run->system));
    buffer_append_slice(out, buffer_slice(&counts));
    buffer_append_u32(out, crc32c(0, out->data + start, out->len - start));
    buffer_free(&raw);
    buffer_free(&packed);
    buffer_free(&counts);
}

/* --- decoding ----------------------------------------------------------------------- */

/* Fields of the head that struct run_index does not have. */
struct head {
    bool counted;
    uint8_t how;
    uint32_t files;
    uint64_t raw_bounds, packed_bounds, filter_bytes, system_bytes, count_bytes;
};

static t4_status
check_envelope(struct t4_slice object, struct error *error)
{
    uint32_t format, codec;

    if (object.len < HEAD_BYTES + CRC_BYTES ||
        memcmp(object.data, RUN_MAGIC, MAGIC_BYTES) != 0)
        return sst_damaged(error, "this is not the index of a run");
    if (crc32c(0, object.data, object.len - CRC_BYTES) !=
        get_u32le(object.data + object.len - CRC_BYTES))
        return sst_damaged(error, "the index of the run fails its checksum");
    format = get_u32le(object.data + MAGIC_BYTES);
    codec = get_u32le(object.data + MAGIC_BYTES + 4);
    if (format == 0 || format > FORMAT_NEWEST || codec != CODEC_VERSION)
        return sst_unsupported(error, "index of the run", format, codec);
    return T4_OK;
}

static bool
read_head(struct byte_reader *r, struct run_index *run, struct head *h)
{
    uint8_t flags = reader_u8(r);
    uint64_t revision, compacted;
    size_t rest;

    h->how = reader_u8(r);
    if (reader_u8(r) != 0 || reader_u8(r) != 0 || flags > FLAG_BASE ||
        h->how > BOUNDS_ZSTD)
        return false;
    h->files = reader_u32(r);
    run->is_base = flags == FLAG_BASE;
    run->first_index = reader_u64(r);
    run->last_index = reader_u64(r);
    revision = reader_u64(r);
    compacted = reader_u64(r);
    run->last_revision = (int64_t)revision;
    run->compacted = (int64_t)compacted;
    run->filter.keys = reader_u64(r);
    h->filter_bytes = reader_u64(r);
    h->raw_bounds = reader_u64(r);
    h->packed_bounds = reader_u64(r);
    h->system_bytes = reader_u64(r);
    h->count_bytes = h->counted ? reader_u64(r) : 0;
    if (r->bad || h->count_bytes > reader_left(r))
        return false;
    rest = reader_left(r) - (size_t)h->count_bytes;
    /* All sizes must add up exactly before anything is allocated for them. */
    if (run->first_index > run->last_index || revision > INT64_MAX ||
        compacted > INT64_MAX || h->files > rest / FILE_BYTES)
        return false;
    rest -= (size_t)h->files * FILE_BYTES;
    if (h->filter_bytes > rest || h->system_bytes > rest - h->filter_bytes ||
        h->packed_bounds != rest - h->filter_bytes - h->system_bytes ||
        !sst_filter_size_valid(run->filter.keys, h->filter_bytes))
        return false;
    return h->how == BOUNDS_PLAIN ? h->raw_bounds == h->packed_bounds
                                  : h->raw_bounds <= h->packed_bounds * BOUNDS_FACTOR;
}

static bool
read_file(struct byte_reader *r, struct run_sst *file)
{
    struct sst_info *info = &file->info;

    *file = (struct run_sst){0};
    memcpy(info->sha256, reader_bytes(r, SHA256_BYTES).data, SHA256_BYTES);
    memcpy(info->content, reader_bytes(r, SHA256_BYTES).data, SHA256_BYTES);
    file->term = reader_u64(r);
    file->index = reader_u64(r);
    info->object_bytes = reader_u64(r);
    info->raw_bytes = reader_u64(r);
    info->records = reader_u64(r);
    info->min_stamp = reader_u64(r);
    info->max_stamp = reader_u64(r);
    return !r->bad && info->object_bytes > SST_FOOTER_BYTES && info->records > 0 &&
           info->records <= info->raw_bytes / RECORD_MIN &&
           info->min_stamp <= info->max_stamp;
}

static t4_status
read_files(struct byte_reader *files, struct t4_slice bounds, const struct head *h,
           struct run_index *run, struct error *error)
{
    struct byte_reader b = reader_of(bounds);

    run->capacity = h->files;
    run->sst = mem_alloc(run->capacity * sizeof *run->sst);
    for (uint32_t i = 0; i < h->files; i++) {
        struct run_sst file;

        if (!read_file(files, &file))
            return sst_damaged(error, "the entry of file %" PRIu32 " is damaged", i);
        file.info.first = reader_counted(&b);
        file.info.last = reader_counted(&b);
        if (b.bad || run_index_add(run, &file.info, file.term, file.index, NULL) != T4_OK)
            return sst_damaged(error, "the bounds of file %" PRIu32 " are damaged", i);
    }
    if (reader_left(&b) != 0)
        return sst_damaged(error, "the bounds of the files are damaged");
    return T4_OK;
}

/* Reads the parts after the head. */
static t4_status
read_parts(struct byte_reader *r, const struct head *h, struct run_index *run,
           struct error *error)
{
    struct byte_reader files = reader_of(reader_bytes(r, (size_t)h->files * FILE_BYTES));
    struct t4_slice bounds = reader_bytes(r, (size_t)h->packed_bounds);
    struct buffer unpacked = {0};
    t4_status status = T4_OK;

    buffer_append_slice(&run->filter.bits, reader_bytes(r, (size_t)h->filter_bytes));
    buffer_append_slice(&run->system, reader_bytes(r, (size_t)h->system_bytes));
    if (h->how == BOUNDS_ZSTD) {
        if (!decompress_append(&unpacked, bounds, (size_t)h->raw_bounds))
            status = sst_damaged(error, "the bounds of the files do not decompress");
        bounds = buffer_slice(&unpacked);
    }
    if (status == T4_OK)
        status = read_files(&files, bounds, h, run, error);
    if (status == T4_OK && h->counted &&
        !run_counts_decode(reader_bytes(r, (size_t)h->count_bytes), run))
        status = sst_damaged(error, "the counts of the files are damaged");
    buffer_free(&unpacked);
    return status;
}

t4_status
run_index_decode(struct t4_slice object, struct run_index *run, struct error *error)
{
    struct head h = {0};
    struct byte_reader r;
    uint32_t format;
    t4_status status = check_envelope(object, error);

    *run = (struct run_index){0};
    if (status != T4_OK)
        return status;
    r = reader_of(slice_of(object.data, object.len - CRC_BYTES));
    reader_bytes(&r, MAGIC_BYTES + 8);
    format = get_u32le(object.data + MAGIC_BYTES);
    h.counted = format % 2 == 0;
    if (!read_head(&r, run, &h))
        status = sst_damaged(error, "the head of the run's index is damaged");
    if (status == T4_OK)
        status = read_parts(&r, &h, run, error);
    if (status == T4_OK && format != format_of(run))
        status = sst_damaged(error, "the bounds of the files are damaged");
    if (status != T4_OK)
        run_index_free(run);
    return status;
}

/* --- looking up --------------------------------------------------------------------- */

void
run_find(const struct run_index *run, struct t4_slice lo, struct t4_slice hi,
         size_t *from, size_t *to)
{
    *from = partition_point(i, run->n, slice_compare(run->sst[i].info.last, lo) < 0);
    *to = partition_point(i, run->n, slice_compare(run->sst[i].info.first, hi) <= 0);
    if (*to < *from) /* lo above hi is the caller's mistake, but no reason to crash */
        *to = *from;
}

size_t
run_find_version(const struct run_index *run, struct t4_slice ikey, uint64_t stamp)
{
    size_t which, end;

    run_find(run, ikey, ikey, &which, &end);
    while (which + 1 < end && run->sst[which + 1].info.max_stamp >= stamp)
        which++;
    return which;
}

bool
run_file_is_continued(const struct run_index *run, size_t which)
{
    return which + 1 < run->n && run->sst[which + 1].info.continues;
}

bool
run_has_continuations(const struct run_index *run)
{
    for (size_t i = 0; i < run->n; i++)
        if (run->sst[i].info.continues)
            return true;
    return false;
}

bool
run_may_hold(const struct run_index *run, struct t4_slice ikey)
{
    size_t from, to;

    run_find(run, ikey, ikey, &from, &to);
    return from < to && !sst_filter_excludes(&run->filter, ikey);
}

/* --- keys of objects ---------------------------------------------------------------- */

static void
object_key(char key[SST_KEY_BYTES], const char *folder, const uint8_t hash[SHA256_BYTES],
           uint64_t term, uint64_t index)
{
    char hex[2 * SHA256_BYTES + 1];

    sha256_hex(hash, hex);
    snprintf(key, SST_KEY_BYTES, "%s%s-%010" PRIu64 "-%020" PRIu64, folder, hex, term,
             index);
}

/* Exactly `digits` decimal digits, or more without a leading zero. */
static bool
read_number(struct byte_reader *r, size_t digits, uint64_t *v)
{
    const uint8_t *start = r->next;
    size_t n;

    *v = 0;
    for (; r->next < r->end && *r->next >= '0' && *r->next <= '9'; r->next++)
        if (ckd_mul(v, *v, 10) || ckd_add(v, *v, *r->next - '0'))
            return false;
    n = (size_t)(r->next - start);
    return n == digits || (n > digits && *start != '0');
}

static bool
object_key_parse(struct t4_slice key, const char *folder, uint8_t hash[SHA256_BYTES],
                 uint64_t *term, uint64_t *index)
{
    struct byte_reader r = reader_of(key);
    char hex[2 * SHA256_BYTES + 1] = "";
    struct t4_slice s = reader_bytes(&r, strlen(folder));

    if (r.bad || !slice_equal(s, slice_str(folder)))
        return false;
    s = reader_bytes(&r, 2 * SHA256_BYTES);
    if (r.bad)
        return false;
    memcpy(hex, s.data, s.len);
    return sha256_parse(hex, hash) && reader_u8(&r) == '-' && read_number(&r, 10, term) &&
           reader_u8(&r) == '-' && read_number(&r, 20, index) && reader_left(&r) == 0;
}

void
sst_key(char key[SST_KEY_BYTES], const uint8_t hash[SHA256_BYTES], uint64_t term,
        uint64_t index)
{
    object_key(key, "sst/", hash, term, index);
}

void
run_key(char key[SST_KEY_BYTES], const uint8_t hash[SHA256_BYTES], uint64_t term,
        uint64_t index)
{
    object_key(key, "run/", hash, term, index);
}

bool
sst_key_parse(struct t4_slice key, uint8_t hash[SHA256_BYTES], uint64_t *term,
              uint64_t *index)
{
    return object_key_parse(key, "sst/", hash, term, index);
}

bool
run_key_parse(struct t4_slice key, uint8_t hash[SHA256_BYTES], uint64_t *term,
              uint64_t *index)
{
    return object_key_parse(key, "run/", hash, term, index);
}

/*
 * sst_int.h - shared by the files of sst/: the footer of an SST, parts of keys, messages.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SST_SST_INT_H
#define SST_SST_INT_H

#include "format/record.h"
#include "format/sst/sst.h"

#define SST_MAGIC "t4sst\r\n\032" /* 8 bytes */
#define SST_FOOTER_BYTES 100u
#define SST_FOOTER_CRC_AT 88u
#define MAGIC_BYTES 8u
#define CRC_BYTES 4u

/*
 * A zstd block unpacks to at most 128 KiB and takes at least 4 bytes.  An object that
 * claims more is wrong, so we never allocate memory for such a claim.
 */

#define STAMP_BYTES 8u
#define RECORD_KEY_MIN (1u + 2u + STAMP_BYTES) /* space, terminator, stamp */
/* varint, shortest key; varint, shortest value: flags, sub, checksum */
#define RECORD_MIN (1u + RECORD_KEY_MIN + 1u + 6u)
/* One entry of an SST's index: varint, key, two varints, checksum. */
#define INDEX_ENTRY_MIN (1u + RECORD_KEY_MIN + 2u + CRC_BYTES)

/* The part that all versions of a key share; `key` has at least RECORD_KEY_MIN bytes. */
static inline struct t4_slice
key_without_stamp(struct t4_slice key)
{
    return slice_of(key.data, key.len - STAMP_BYTES);
}

static inline uint64_t
key_stamp(struct t4_slice key)
{
    return ~get_u64be(key.data + key.len - STAMP_BYTES);
}

static inline bool
record_is_put(struct t4_slice value)
{
    return value.len > 0 && !(value.data[0] & VERSION_TOMBSTONE);
}

/* For the record that the sorter has returned last. */
enum key_change sst_sorter_change(const struct sst_sorter *s);

/* The part of a run index that has its counts.  Decode it after the files. */
void run_counts_encode(struct buffer *out, const struct run_index *run);
bool run_counts_decode(struct t4_slice bytes, struct run_index *run);

/* Sets the message and a hint, and returns CORRUPT. */
t4_status sst_damaged(struct error *error, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Sets message and hint for an unknown format or codec, and returns UNSUPPORTED. */
t4_status sst_unsupported(struct error *error, const char *what, uint32_t format,
                          uint32_t codec);

/*
 * Formats an encoded key for messages: the key with \x escapes, cut if long; space;
 * stamp.
 */
#define KEY_TEXT_BYTES 160
void sst_key_text(char text[KEY_TEXT_BYTES], struct t4_slice key);

/* Checks that a filter from a run index has the right length for its number of keys. */
bool sst_filter_size_valid(uint64_t keys, uint64_t bytes);

#endif

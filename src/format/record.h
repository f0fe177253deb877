/*
 * record.h - the bytes of a version in the storage engine: a record's key and value.
 *
 * memcmp on encoded keys defines the order of the whole system: space, then key
 * ascending, then stamp descending.  No user key can reach into another space.  Format:
 * see the top of record.c.  Pure functions, any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_RECORD_H
#define FORMAT_RECORD_H

#include "base/buffer.h"

#define KEY_BYTES_MAX 16384u /* the longest user key */

#define VERSION_TOMBSTONE 1u
/* Its revision has deleted the key first.  Once that is the compacted one, nothing else shows it. */
#define VERSION_RECREATES 2u
/* Only triggers wrote it.  This outlasts the log, so an apply can leave their keys alone. */
#define VERSION_BY_TRIGGER 4u

/* What a version does to the number of keys.  The log says it; records do not. */
enum key_change { CHANGE_UNKNOWN, CHANGE_NONE, CHANGE_CREATES, CHANGE_DELETES };

/* A version without its key.  The value is borrowed. */
struct version {
    uint64_t stamp; /* revision in space 'k', log index elsewhere */
    uint32_t sub;   /* position within its entry */
    uint8_t flags;  /* VERSION_...; a tombstone has no other */
    uint8_t change; /* enum key_change */
    int64_t create_revision, version, lease;
    struct t4_slice value;
};

#define STAMP_NEWEST UINT64_MAX

/*
 * An "internal key" (ikey) is one byte of space, then the raw key.  For equal stamps,
 * ikeys sort by memcmp like their encoded records.
 */

/* Appends the encoded record key of (ikey, stamp). */
void record_key_encode(struct buffer *out, struct t4_slice ikey, uint64_t stamp);
/* Appends the smallest encoded key above every version of ikey. */
void record_key_end(struct buffer *out, struct t4_slice ikey);
/*
 * Splits an encoded key.  *ikey points into `key` if the raw key has no zero byte,
 * otherwise into *scratch, which is overwritten.  Returns false if the key is damaged.
 */
bool record_key_decode(struct t4_slice key, struct buffer *scratch, struct t4_slice *ikey,
                       uint64_t *stamp);
/*
 * Returns whether the encoded key `key`, which must not sort before those of ikey,
 * belongs to ikey, and its stamp in *stamp.  This takes one comparison instead of
 * decoding.  It only works for keys without a zero byte, and returns false for others:
 * their encoding is longer than what this compares, and a key with the compared bytes
 * would sort lower.
 */
bool record_key_is_of(struct t4_slice key, struct t4_slice ikey, uint64_t *stamp);

/* The checksum at the end covers key and value, so swapped records are noticed. */
void record_value_encode(struct buffer *out, struct t4_slice encoded_key,
                         const struct version *v);
/* Decodes without verifying the checksum, and does not set v->stamp. */
bool record_value_decode(struct t4_slice value, struct version *v);
bool record_verify(struct t4_slice encoded_key, struct t4_slice value);

#endif

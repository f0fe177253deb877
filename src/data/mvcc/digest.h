/*
 * digest.h - the hashes by which the servers of a cluster compare their data.
 *
 * The digest of a set is the sum of its members' digests, so it can be computed in pieces.
 * They find accidents, not attacks.  Servers of different versions compare them, so any
 * change needs new kinds of messages (node/checking/check_message_int.h).  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_DIGEST_H
#define MVCC_DIGEST_H

#include "format/entry.h"

/* Covers what an entry and a record keep of the version, and nothing else. */
uint64_t digest_version(struct t4_slice ikey, const struct version *v);
/* `versions`: the sum for the versions that the entry creates. */
uint64_t digest_entry(uint64_t index, int64_t revision, uint64_t versions);
/*
 * Of an encoded record, for the engine's stored hash.  It relies on a version's checksum
 * instead of reading its bytes again.  Never 0 or 1.
 */
uint64_t digest_record(struct t4_slice key, struct t4_slice value);

/*
 * A slice of the database after one entry: the records with lo <= key < hi that can be read
 * then.  These are the versions above `compacted`, and the newest one at or below it unless
 * that is a tombstone.  Physical compaction never changes that set.
 */
struct digest_slice {
    uint64_t index;
    int64_t revision, compacted; /* compacted: 0 if never */
    struct t4_slice lo, hi;      /* encoded keys (record.h), of one space */
};

/* The highest stamp that the slice sees in this space, and the highest without history. */
static inline uint64_t
digest_newest(const struct digest_slice *s, uint8_t space)
{
    return space == SPACE_KEYS ? (uint64_t)s->revision : s->index;
}

static inline uint64_t
digest_oldest(const struct digest_slice *s, uint8_t space)
{
    return space == SPACE_KEYS ? (uint64_t)s->compacted : s->index;
}

/* Returns 0 for a version that only a compaction has yet to remove. */
static inline uint64_t
digest_in_slice(const struct digest_slice *s, struct t4_slice ikey,
                const struct version *v)
{
    return v->flags & VERSION_TOMBSTONE && v->stamp <= digest_oldest(s, ikey.data[0])
               ? 0
               : digest_version(ikey, v);
}

#endif

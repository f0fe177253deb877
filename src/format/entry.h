/*
 * entry.h - the bytes of a log entry: what one committed request changed.
 *
 * Entries hold effects, never requests, so replay evaluates nothing.  Format: see the top
 * of entry.c.  Pure functions, any thread.
 *
 * Invariants
 *  (1) one entry holds at most one mutation per (space, key).  Mutations are in the order
 *      of the last write to each key, and the position among those of SPACE_KEYS is the
 *      `sub` number
 *  (2) a mutation's stamp is the entry's revision in SPACE_KEYS, and its index in other
 *      spaces
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_ENTRY_H
#define FORMAT_ENTRY_H

#include "base/bounds.h"
#include "format/data_format.h"
#include "format/origin.h"
#include "format/record.h"

#define SPACE_KEYS 'k'   /* user keys, stamp = revision */
#define SPACE_SYSTEM 's' /* leases, later users, scripts, settings; stamp = index */
/* Lease id (8 bytes big endian), then the user key; stamp = index. */
#define SPACE_ATTACHMENTS 'l'

/* The record in space 's' that holds the compacted revision, as a varint. */
#define COMPACTED_KEY "compacted"
#define ALARM_PREFIX "alarm/" /* of the alarms' records in space 's' */

#define MUTATION_TOMBSTONE 1u
/*
 * Version 1 does not prove that a key is new, because one request can delete a key and put
 * it again.  From DATA_FORMAT_COUNTS on, such a put has one of these flags.
 */
#define MUTATION_CREATES 2u
#define MUTATION_RECREATES 4u
/* This bit needs DATA_FORMAT_TRIGGER_MARKS, and is never alone.  Its meaning depends on the other. */
#define MUTATION_MARKED 8u
/* With CREATES: only triggers wrote the key. */
#define MUTATION_BY_TRIGGER MUTATION_MARKED
/* With RECREATES: its version gets VERSION_RECREATES. */
#define MUTATION_KEEPS_DELETION MUTATION_MARKED
/* Only triggers wrote the key, which existed before.  It needs DATA_FORMAT_TRIGGER_MARKS too. */
#define MUTATION_TRIGGER_UPDATES 16u

/*
 * ENTRY_RESET: the log continues where the tail of a predecessor may have been lost.  The
 * revision and the compacted revision jump above every revision that was possibly given
 * out (I10, jump.h).
 */
enum entry_kind { ENTRY_NORMAL = 1, ENTRY_COMPACTION = 2, ENTRY_RESET = 3 };

struct entry_reset {
    uint64_t generation; /* of the log from here on */
    uint64_t base_index; /* newest entry that survived */
    int64_t base_revision;
};

struct entry {
    uint64_t index; /* 1 for the first entry, then one more for each */
    uint64_t term;
    int64_t revision; /* of the database after this entry */
    uint64_t time_ms; /* wall clock, never decreasing; only history uses it */
    enum entry_kind kind;
    int64_t compact_revision; /* ENTRY_COMPACTION, ENTRY_RESET: new compacted revision */
    struct entry_reset reset; /* ENTRY_RESET */
    uint32_t mutations;       /* how many follow */
    struct origin origin;     /* via VIA_NONE: the entry has none */
    /* With origin.id: a script's response, which cannot be rebuilt from the effects. */
    struct t4_slice result;
};

struct mutation {
    uint8_t space;
    uint8_t flags; /* MUTATION_... */
    struct t4_slice key, value;
    /* Zero outside SPACE_KEYS, and in tombstones. */
    int64_t create_revision, version, lease;
};

/* The lowest data format that may contain this entry. */
static inline uint32_t
entry_data_format(const struct entry *e)
{
    if (e->origin.id.sender != 0)
        return DATA_FORMAT_WRITE_IDS;
    return e->origin.via != VIA_NONE ? DATA_FORMAT_ORIGINS : DATA_FORMAT_OLDEST;
}

static inline uint64_t
entry_bytes_max(uint32_t data_format)
{
    return data_format >= DATA_FORMAT_LARGE_ENTRIES ? ENTRY_BYTES_MAX : SMALL_ENTRY_MAX;
}

/* t4 0.6.0 logged such entries without the data format that they need, and then stopped. */
static inline bool
entry_needs_large_segment(struct t4_slice entry)
{
    return entry.len + 4 > SMALL_SEGMENT_MAX; /* its length takes 4 bytes there */
}

/* Encode the head first, then call entry_add() exactly `mutations` times. */
void entry_encode_head(struct buffer *out, const struct entry *e);
void entry_add(struct buffer *out, const struct mutation *m);

/*
 * entry_decode_head() leaves *r before the first mutation, and entry_next() then returns
 * one after the other.  Slices point into the input.  Both return false if the bytes are
 * damaged (CORRUPT).  After the last mutation, check entry_end(): leftover bytes are
 * damage, too.
 */
bool entry_decode_head(struct byte_reader *r, struct entry *e);

/* The same for a caller that needs only the head. */
static inline bool
entry_head(struct t4_slice bytes, struct entry *e)
{
    struct byte_reader r = reader_of(bytes);

    return entry_decode_head(&r, e);
}

bool entry_next(struct byte_reader *r, struct mutation *m);
bool entry_end(const struct byte_reader *r);

/*
 * Returns the version that a mutation of entry `e` creates, and its internal key in
 * *ikey, which is overwritten; see invariants (1) and (2).  The value is borrowed.  Set
 * *sub to 0 before the entry's first mutation.
 */
void mutation_version(const struct entry *e, const struct mutation *m, uint32_t *sub,
                      struct buffer *ikey, struct version *v);

#endif

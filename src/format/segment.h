/*
 * segment.h - the bytes of a chain object: a data segment or a fence.
 *
 * A segment holds consecutive log entries, compressed, and the hash of the accepted data
 * segment before it, so the chain proves its own order.  A fence has no entries, index or
 * hash; it only raises the term.  Format: see the top of segment.c.  Pure functions; the
 * caller compresses (codec/).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_SEGMENT_H
#define FORMAT_SEGMENT_H

#include "format/objects.h"

struct segment {
    uint64_t cluster_id, lineage, generation;
    uint64_t term, writer; /* writer: the incarnation of its data directory */
    uint8_t put_id[PUT_ID_BYTES];
    bool fence;
    enum commit_rule rule; /* the rule when it was written */
    uint64_t first_index, last_index;
    uint64_t committed; /* the newest index that the writer knew to be committed */
    /* SHA-256 of the previous accepted data segment's object. */
    uint8_t previous[HASH_BYTES];
    uint32_t raw_bytes;      /* of the entries before compression */
    struct t4_slice payload; /* compressed entries */
};

/* Appends s->payload as it is. */
void segment_encode(struct buffer *out, const struct segment *s);
/* The same in two steps, between which the caller appends the payload.  `start`: of the head. */
void segment_encode_head(struct buffer *out, const struct segment *s);
void segment_encode_end(struct buffer *out, size_t start);
/*
 * Returns OK, CORRUPT, or UNSUPPORTED (a newer format).  s->payload points into `object`.
 */
t4_status segment_decode(struct t4_slice object, struct segment *s);

/*
 * Was the slot after a log's end filled when this segment was sent?  The log ends with entry
 * `index`, and `term` is the highest in it, fences included.  A later term sends nothing before
 * its fence is stored.  Within a term, segments of t4 0.1.0 do not tell.
 */
bool segment_was_sent_after(const struct segment *s, uint64_t term, uint64_t index);
/*
 * Does this object, `distance` slots after the free one at such an end, show that the log went on?
 * A killed leader also leaves segments there, but only those that were in flight.
 */
bool segment_proves_gap(const struct segment *s, uint64_t distance, uint64_t term,
                        uint64_t index);

/* May the segment follow entry `index`?  A restore skips one, and raises the generation. */
static inline bool
segment_follows(const struct segment *s, uint64_t index)
{
    return s->first_index == index + 1 ||
           (s->first_index == index + 2 && s->generation > 1);
}

/* Entries before compression: each is a varint length and its bytes. */
void segment_entry_append(struct buffer *raw, struct t4_slice entry);
/*
 * Returns the next entry; false at the end, or if the bytes are damaged (then r->bad is
 * set).
 */
bool segment_entry_next(struct byte_reader *r, struct t4_slice *entry);

/* "wal/", then the slot in 20 digits. */
#define SLOT_KEY_BYTES 25
void slot_key(char key[SLOT_KEY_BYTES], uint64_t slot);
bool slot_key_parse(struct t4_slice key, uint64_t *slot);

#endif

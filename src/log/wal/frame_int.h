/*
 * frame_int.h - the header and the frames of a segment of the local log.  frame.c has their layout.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef WAL_FRAME_INT_H
#define WAL_FRAME_INT_H

#include "log/wal/wal.h"

#define SEGMENT_HEADER_BYTES 4096u
#define FRAME_HEADER_BYTES 24u
#define FRAME_ALIGN 8u
#define FRAME_MIN_BYTES 32u
#define MARK_FRAME_BYTES 32u
#define START_FRAME_BYTES 72u
#define WAL_INDEX_CEILING (UINT64_C(1) << 48) /* for a search that knows no better one */

enum frame_kind { FRAME_ENTRY = 1, FRAME_START = 2, FRAME_MARK = 3 };

struct frame {
    uint64_t offset; /* in its segment */
    size_t size;     /* including header and padding */
    enum frame_kind kind;
    uint64_t synced_through, object_frontier;
    uint64_t term;
    int64_t revision;      /* entry: its own; start: that of entry log_end; -1: unknown */
    struct t4_slice entry; /* entry: the encoded entry */
    uint64_t index;        /* entry */
    uint64_t generation, log_end, first_index; /* start */
};

struct segment_header {
    uint64_t cluster_id, lineage, number, salt, bytes;
};

void header_encode(uint8_t block[SEGMENT_HEADER_BYTES], const struct segment_header *h);
struct segment_header
header_fields(const uint8_t block[SEGMENT_HEADER_BYTES]); /* unchecked */
/* Returns CORRUPT or UNSUPPORTED.  The report does not name the file. */
t4_status header_decode(const uint8_t block[SEGMENT_HEADER_BYTES],
                        struct segment_header *h, struct error *error);

/* Append an unfinished frame, without checksum, synced_through and object_frontier. */
void frame_append_entry(struct buffer *out, struct t4_slice entry);
void frame_append_mark(struct buffer *out);
void frame_append_start(struct buffer *out, const struct frame *f);
/*
 * Returns the size of the frame that begins with these bytes, with padding; 0: not a
 * frame.
 */
size_t frame_size_at(const uint8_t *p);
/* Completes a frame for its place in a file. */
void frame_finish(uint8_t *p, uint64_t salt, uint64_t offset, uint64_t synced_through,
                  uint64_t object_frontier);
/* Returns the log's object frontier after this frame, given the one before it. */
uint64_t frame_frontier(const struct frame *f, uint64_t before);
/* Returns true if the n bytes at p are a valid frame.  The entry points into p. */
bool frame_parse(const uint8_t *p, size_t n, uint64_t salt, uint64_t offset,
                 struct frame *f);
/*
 * For a frame with a wrong checksum: true if one flipped bit after the length explains it.
 * *at is then that bit's byte.
 */
bool frame_find_flip(const uint8_t *p, uint64_t salt, uint64_t offset, size_t *at);
/* If this first frame of a segment is intact, the result works like the segment's salt. */
uint64_t frame_find_salt(const uint8_t p[START_FRAME_BYTES]);
/*
 * Returns whether this could be the first 32 bytes of a frame, in a log whose indexes end
 * below `ceiling`.  It is cheap, for the search after a bad frame.
 */
bool frame_plausible(const uint8_t *p, uint64_t ceiling);

#endif

/*
 * archive.h - the bytes of an archive in `log/`: a stretch of the object chain as one
 * object.
 *
 * An archive holds the accepted segments byte for byte, so a reader can still check every
 * hash of the chain.  Readers of the chain pass over fences and ignored leftovers; the
 * archive records slot, term and hash of each, which proves that no slot is missing.
 *
 * An archive of one large segment is *bare*: it is that segment's object, and its index follows
 * from the segment and the key.  So the two have one hash, and a store can keep their bytes once.
 * Format: see the top of archive.c.  Pure functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FORMAT_ARCHIVE_H
#define FORMAT_ARCHIVE_H

#include "base/bounds.h"
#include "format/segment.h"

/* Copying a smaller segment costs less than an archive of its own. */
#define ARCHIVE_BARE_LEAST (ARCHIVE_FULL / 16)

/* What a slot held. */
struct archive_slot {
    bool skipped; /* a fence or an ignored leftover: its bytes are not in the archive */
    uint64_t slot, term;
    uint8_t hash[HASH_BYTES]; /* SHA-256 of the object in the slot */
    /* Only for an accepted segment: */
    uint64_t offset, length; /* of its bytes in the archive */
    uint64_t first_index;
    int64_t first_revision; /* of its first entry; a bare archive does not record it */
};

/*
 * An archive's index.  Start with zeros.  Invariant after encoding: it has each slot from
 * begin.next_slot to end.next_slot - 1 exactly once, and the last one is an accepted
 * segment.
 */
struct archive {
    uint64_t cluster_id, lineage;
    struct chain_floor begin, end; /* what a reader knows before and after the archive */
    struct archive_slot *slot;
    size_t n, capacity;
    bool is_bare;
    uint32_t joined; /* further archives that archive_join() has added */
};

/* These build the object piece by piece in *out.  archive_begin() clears *out first. */
void archive_begin(struct buffer *out, struct archive *a);
/* Sets s->offset and s->length. */
void archive_add_segment(struct buffer *out, struct archive *a, struct archive_slot *s,
                         struct t4_slice object);
void archive_add_skipped(struct archive *a, const struct archive_slot *s);
void archive_end(struct buffer *out, const struct archive *a);
/* Would this segment, as a bare archive, tell a reader the place before it? */
bool archive_can_be_bare(const struct chain_floor *begin, const struct segment *s);
/* Extends the index by the one that follows it.  Each offset stays that in its own object. */
void archive_join(struct archive *a, const struct archive *next);

/*
 * Returns OK, CORRUPT, or UNSUPPORTED (a newer format).  Overwrites *a without freeing
 * it; after a failure there is nothing to free.  Only a bare archive needs the key.
 */
t4_status archive_decode(struct t4_slice key, struct t4_slice object, struct archive *a);
/* For a decoded archive: does each segment have the hash in its line? */
bool archive_has_its_hashes(const struct archive *a, struct t4_slice object);
void archive_free(struct archive *a); /* leaves zeros */

/* "log/", then the first and the last slot. */
#define ARCHIVE_KEY_BYTES 46
void archive_key(char key[ARCHIVE_KEY_BYTES], uint64_t first, uint64_t last);
bool archive_key_parse(struct t4_slice key, uint64_t *first, uint64_t *last);

#endif

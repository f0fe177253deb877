/*
 * own_segments.h - lets an archive reuse the hashes of the segments that this leader stored.
 *
 * Hashing is most of an archive's cost if the values do not compress.  A leader builds only one
 * segment for each place in the chain.  So an object with a valid checksum is that segment if it
 * has the leader's term, the same predecessor and the same entries.  Any other object is hashed.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_OWN_SEGMENTS_H
#define OBJECTLOG_OWN_SEGMENTS_H

#include "log/objectlog/objectlog.h"

/* Returns the place after the own segment in this slot, or anything else if it is unknown. */
typedef struct chain_floor objectlog_own_fn(void *arg, uint64_t slot);

/* objectlog_archive() will call `fn`. */
void objectlog_know_own_segments(struct objectlog *c, objectlog_own_fn *fn, void *arg);

#endif

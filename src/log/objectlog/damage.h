/*
 * damage.h - slots whose bytes are damaged, as a power cut leaves them on some stores.
 *
 * Such a slot is never deleted, so no late request can fill it (I6).  It is swapped: either for
 * the very bytes that it had, or, when a new leader gives up the damaged end of the chain, for a
 * *marked* fence.  That leader's own fence is marked too, so until a segment follows, the last
 * slot shows that the chain was once longer.  Older releases see ordinary fences.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef OBJECTLOG_DAMAGE_H
#define OBJECTLOG_DAMAGE_H

#include "log/objectlog/objectlog.h"

#define DAMAGED_SLOT_PREFIX PROBE_PREFIX "damaged-slot-"

/*
 * Saves a damaged slot under DAMAGED_SLOT_PREFIX, and swaps it for `body`.  An intact or free
 * slot stays as it is.  PRECONDITION: the manifest does not have this term.
 */
[[nodiscard]] t4_status objectlog_mend_slot(struct objectlog *c, uint64_t term,
                                            uint64_t slot, struct t4_slice body,
                                            bool *is_swapped, struct error *error);

/* Reads the slot from the key of such a copy. */
bool saved_slot_key_parse(struct t4_slice key, uint64_t *slot);

/* No segment with entries is this short, so a listing tells fences from the rest. */
#define FENCE_OBJECT_BYTES 140u
/*
 * Swaps what a slot below the manifest's `archive` holds for a fence.  It leaves a free slot, and
 * an object of another database or a newer release.  UNAVAILABLE: it has changed.
 */
[[nodiscard]] t4_status objectlog_fence_old_slot(struct objectlog *c, uint64_t slot,
                                                 struct error *error);

/*
 * Makes the lost archives after the newest checkpoint again from their slots.  NOTFOUND: none is
 * lost.  CORRUPT: a slot is gone too.
 */
[[nodiscard]] t4_status objectlog_mend_archives(struct objectlog *c, struct error *error);

/* The slot at which the last objectlog_read() has failed with CORRUPT, or 0. */
uint64_t objectlog_failed_slot(const struct objectlog *c);

#endif

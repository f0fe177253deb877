/*
 * recent.h - a cache of the newest flushed version of recently written keys.
 *
 * A search of the engine misses the processor's cache a dozen times, and then verifies the
 * whole record.  Most requests name a key that was written lately, so they look here first.
 * A write needs only the head of the previous version, so large values are left out.
 *
 * Each flush makes a new cache for the next view.  Readers therefore need no lock, and
 * writers never touch it.
 *
 * Invariants
 *  (1) a cache never changes
 *  (2) if it has a key, any newer version of that key is in a memtable of the same view
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_RECENT_H
#define MVCC_RECENT_H

#include "data/mvcc/memtable.h"

struct recent;

/*
 * Returns a cache with up to `bytes` of rows, with one reference.  It takes the user keys of a flushed
 * memtable first, and then those of the previous cache, which may be NULL.
 */
struct recent *recent_new(const struct memtable *flushed, const struct recent *previous,
                          uint64_t bytes, struct block_pool *pool);
/* These three accept NULL. */
struct recent *recent_ref(struct recent *r);
void recent_unref(struct recent *r);
/* False: ask the engine.  Without `needs_value`, the value may be missing. */
bool recent_get(const struct recent *r, struct t4_slice ikey, uint64_t stamp,
                bool needs_value, struct version *out);

#endif

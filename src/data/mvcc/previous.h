/*
 * previous.h - hands the version that a write replaces to the watches.
 *
 * A write searches the engine for its key, and a moment later a watch with previous values would
 * do so again.  So while watches ask, the commit role leaves a copy under the revision that it
 * has read.  That is only a cache: a missing copy costs the second search.
 *
 * A copy belongs to the thread that takes it out of its slot.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_PREVIOUS_H
#define MVCC_PREVIOUS_H

#include "data/mvcc/mvcc.h"

/* Start with zeros. */
struct previous_versions {
    struct previous_slots *_Atomic slots; /* NULL until the first question */
    _Atomic uint64_t asked;               /* the highest revision */
    _Atomic uint64_t bytes;               /* of all copies */
    uint64_t revision;                    /* [commit role] that it reads at */
    struct previous_copy *taken;          /* [the hub's turn] */
};

/* [commit role] Leaves the key's version at p->revision, if it is wanted and fits. */
void previous_offer(struct previous_versions *p, struct t4_slice ikey,
                    const struct version *v, uint64_t most_bytes);
/* Drops the copies.  Any thread.  It must run before a revision is used again. */
void previous_clear(struct previous_versions *p);
void previous_free(struct previous_versions *p);

#endif

/*
 * running_hash.h - hashes of the entries that this server has applied lately.
 *
 * It keeps the sum of the digests up to each entry.  The hash of an interval is the
 * difference of two sums, so servers need not have started at the same entry.
 *
 * Threads: the commit role.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_RUNNING_HASH_H
#define MVCC_RUNNING_HASH_H

#include "data/mvcc/digest.h"

#define RUNNING_HASH_ENTRIES 65536u

struct running_hash {
    uint64_t *sum;        /* by index, in a ring; NULL until it is started */
    uint64_t first, last; /* the sums start at `first` */
    uint64_t versions;    /* of the entry being applied */
    /* The end of the last interval that was asked for.  It outlives its place in the ring. */
    uint64_t kept_index, kept_sum;
};

static inline void
running_hash_version(struct running_hash *h, struct t4_slice ikey,
                     const struct version *v)
{
    if (h->sum != NULL)
        h->versions += digest_version(ikey, v);
}

/* Call this after the entry's versions. */
void running_hash_entry(struct running_hash *h, uint64_t index, int64_t revision);
/* Forgets everything, because the state is now the one after entry `index`. */
void running_hash_restart(struct running_hash *h, uint64_t index);
/* The lowest index, not below `wanted`, after which an interval can begin. */
uint64_t running_hash_reach(const struct running_hash *h, uint64_t wanted);
/* Hashes the entries from after + 1 to last.  False: some are not known. */
bool running_hash_interval(struct running_hash *h, uint64_t after, uint64_t last,
                           uint64_t *hash);

#endif

/*
 * running_hash.c - hashes of the entries that this server has applied lately.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/running_hash.h"

static uint64_t *
slot(const struct running_hash *h, uint64_t index)
{
    return &h->sum[index % RUNNING_HASH_ENTRIES];
}

void
running_hash_entry(struct running_hash *h, uint64_t index, int64_t revision)
{
    uint64_t digest;

    if (h->sum == NULL)
        return;
    digest = digest_entry(index, revision, h->versions);
    if (index != h->last + 1) /* the first entry after a checkpoint */
        running_hash_restart(h, index - 1);
    *slot(h, index) = *slot(h, h->last) + digest;
    h->last = index;
    h->versions = 0;
}

void
running_hash_restart(struct running_hash *h, uint64_t index)
{
    *h = (struct running_hash){
        .sum = h->sum, .first = index, .last = index, .kept_index = index};
    if (h->sum != NULL)
        *slot(h, index) = 0;
}

static uint64_t
oldest_in_ring(const struct running_hash *h)
{
    return h->last - h->first < RUNNING_HASH_ENTRIES ? h->first
                                                     : h->last - RUNNING_HASH_ENTRIES + 1;
}

uint64_t
running_hash_reach(const struct running_hash *h, uint64_t wanted)
{
    return wanted == h->kept_index || wanted > oldest_in_ring(h) ? wanted
                                                                 : oldest_in_ring(h);
}

bool
running_hash_interval(struct running_hash *h, uint64_t after, uint64_t last,
                      uint64_t *hash)
{
    bool is_known = after <= last && running_hash_reach(h, after) == after;

    if (last < oldest_in_ring(h) || last > h->last)
        return false;
    if (is_known)
        *hash = *slot(h, last) - (after == h->kept_index ? h->kept_sum : *slot(h, after));
    h->kept_index = last;
    h->kept_sum = *slot(h, last);
    return is_known;
}

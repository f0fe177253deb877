/*
 * prefix_use_int.h - the bytes that are stored under each prefix with a quota.
 *
 * The figure is a record of space 's', and each entry that changes it carries the new one:
 *
 *   "used/" prefix   ->   u8 format (1) · u64 bytes
 *
 * So a server that starts, takes over or still loads a checkpoint has nothing to count.  Only
 * a prefix without that record is counted, by the leader and in slices (quotas.c).
 *
 * The table belongs to the commit role.
 *
 * Invariants
 *  (1) A record is exact at its place in the log: the sum over the live keys under the
 *      prefix of the lengths of key and value.
 *  (2) That includes a record without a quota, as a restore may leave it, until it is deleted.
 *      Records travel with the keys, while quotas travel with the users.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_PREFIX_USE_INT_H
#define NODE_PREFIX_USE_INT_H

#include "data/accounts/quota.h"
#include "data/mvcc/mvcc.h"

#define PREFIX_USE_KEY "used/"

struct prefix_use {
    struct t4_slice prefix;    /* the end of `key` */
    struct t4_slice key;       /* of the record */
    struct prefix_use *parent; /* the longest other prefix of this one, or NULL */
    uint64_t limit;            /* or QUOTA_NONE */
    uint64_t bytes;
    bool is_logged; /* it has a record; otherwise `bytes` covers the keys below `next` */

    /* A count in progress.  It is void in another term, whose writes it has not seen. */
    uint64_t term;
    struct buffer next;
    bool
        is_new; /* the quota was set in that term, so writes need not wait for the count */

    /* What the weighed writes add: to the prefix, and to `bytes`. */
    int64_t growth, counted_growth;
    struct prefix_use *next_touched;
    bool is_touched;
    uint8_t value[1 + 8]; /* of the record that is being logged */
};

struct prefix_uses {
    struct prefix_use **row; /* sorted by prefix */
    size_t n;
    bool knows_parents;
    struct prefix_use *touched; /* by the weighed writes */
    struct buffer ikey, records;
    /* A quota may lack its record, or a record its quota.  Any thread may read this. */
    _Atomic bool is_unsettled;
};

void prefix_uses_clear(struct prefix_uses *t);
struct prefix_use *prefix_uses_find(const struct prefix_uses *t, struct t4_slice prefix);

static inline bool
prefix_use_is_key(struct t4_slice key)
{
    return slice_has_prefix(key, slice_str(PREFIX_USE_KEY));
}

/*
 * Applies a record of space 's', or its deletion if value is NULL.  It ignores all but the
 * figures and quotas of prefixes.  False: the record is damaged.
 */
bool prefix_uses_apply(struct prefix_uses *t, struct t4_slice key,
                       const struct t4_slice *value);
/* The record for these bytes.  It is valid until the next one of that row. */
struct mutation prefix_use_record(struct prefix_use *p, uint64_t bytes);
bool prefix_use_decode(struct t4_slice value, uint64_t *bytes);
/* Forgets a count that began in another term. */
void prefix_use_enter_term(struct prefix_use *p, uint64_t term);

/* Weighing the writes of one entry: begin, weigh each, and look at t->touched. */
void prefix_uses_begin(struct prefix_uses *t);
/* `before` must not see these writes. */
t4_status prefix_uses_weigh(struct prefix_uses *t, struct mvcc_reader *before,
                            uint64_t term, const struct mutation *m);
/* The records that their entry must carry. */
const struct mutation *prefix_uses_records(struct prefix_uses *t, size_t *n);
/* Call this once the entry is certain. */
void prefix_uses_commit(struct prefix_uses *t);

#endif

/*
 * sample.h - how many keys and bytes the parts of a range have, without walking all of it.
 *
 * sql-like-docs/internals/counting.md has the design.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef MVCC_SAMPLE_H
#define MVCC_SAMPLE_H

#include "data/mvcc/mvcc.h"

enum sample_precision {
    SAMPLE_EXACT,
    SAMPLE_BYTES_ESTIMATED,
    SAMPLE_ALL_ESTIMATED /* some of the keys may belong to other parts */
};

struct mvcc_sample {
    /* Appends the name of a key's part.  The keys of a part should be consecutive. */
    void (*label)(struct mvcc_sample *s, struct t4_slice key, struct buffer *out);
    /* Receives some keys of the part that `key` is in.  False ends it, with CANCELLED. */
    bool (*add)(struct mvcc_sample *s, struct t4_slice key, int64_t keys, int64_t bytes,
                enum sample_precision precision);
};

/*
 * Passes every user key of a range (as in etcd) to add(), alone or as one of many.  Bytes are
 * those of keys and values; a value of 2 KiB or more counts with the header of its record.
 * The engine and the revision must be as for mvcc_count().
 */
t4_status mvcc_sample(struct mvcc_reader *r, struct t4_slice key,
                      struct t4_slice range_end, int64_t revision, struct mvcc_sample *s);

#endif

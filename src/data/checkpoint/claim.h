/*
 * claim.h - reserves an empty store for a restore, with the object `restoring`.
 *
 * While the mark exists and `cluster` does not, no server uses the store.  A retry of the
 * same restore adopts the mark.
 *
 * A mark whose hash is zero is a reservation.  It keeps servers away while an import reads
 * its source, and any restore may replace it.  Reserving leaves an existing mark in place.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CHECKPOINT_CLAIM_H
#define CHECKPOINT_CLAIM_H

#include "log/objectlog/objectlog.h"

struct store_claim {
    struct objectlog_options options;
    /* In: sha256, which identifies the restore, source, has_token_key.  Out: all of it. */
    struct restoring_object mark;
    uint64_t now_ms;       /* 0: read the clocks */
    bool may_be_complete;  /* accept a complete store that has no mark any more */
    bool only_looks;       /* fail as a claim would, but write nothing */
    struct objectlog *log; /* the caller closes it, even after a failure */
    enum objectlog_found found;
};

/*
 * EXISTS: the store is not empty.  PRECONDITION: another restore is unfinished, and `mark`
 * describes it.  The caller explains these two.  Other errors fill *error.
 */
[[nodiscard]] t4_status store_claim(struct store_claim *c, struct error *error);
[[nodiscard]] t4_status store_claim_release(struct store_claim *c, struct error *error);

#endif

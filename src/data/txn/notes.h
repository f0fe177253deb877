/*
 * notes.h - keeps the long reads of a writing transaction out of the commit role.
 *
 * Such a transaction is evaluated three times:
 *   1. on a snapshot, to take notes: its path, and the outcome of each comparison of a range
 *   2. in the role.  A comparison then looks only at the keys that were written since, and the
 *      reads that only fill the response are left out
 *   3. on the snapshot of step 2, for the response
 *
 * Its effects and its response are those of one ordinary evaluation at step 2.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TXN_NOTES_H
#define TXN_NOTES_H

#include "data/txn/txn.h"

struct txn_notes {
    struct buffer path;
    struct buffer outcomes, witnesses; /* compare.c */
    /* The caller inserts every key that is written after step 1's snapshot, or clears `outcomes`. */
    struct memtable *written;
};

void txn_notes_free(struct txn_notes *notes);

/* Call one of these three between txn_begin() and txn_txn(). */

/* It fails with TOO_MUCH_WORK once its reads and comparisons exceed about this many keys. */
void txn_limit_reads(struct txn *t, uint32_t keys);
void txn_take_notes(struct txn *t, struct txn_notes *notes);
/* It leaves reads out only on the path of the notes, whose response is known to fit. */
void txn_use_notes(struct txn *t, const struct txn_notes *notes, bool may_omit_reads);

/* After txn_txn(): the response is incomplete, and step 3 must follow. */
bool txn_has_omitted_reads(const struct txn *t);
/* Step 3, instead of txn_txn(). */
enum etcd_error txn_respond(struct txn *t, const struct txn_notes *notes,
                            const struct txn_request *r, struct chain *out);

#endif

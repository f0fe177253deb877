/*
 * reversal.h - works out what keys would hold without some of their changes.
 *
 * The changes of a key add up to one: from what it would have held without them, to what it
 * held after the last.  Only that one meets the present.  So repeating an undo writes nothing
 * twice, and a write that arrives meanwhile costs one more merge.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef TRAVEL_REVERSAL_H
#define TRAVEL_REVERSAL_H

#include "travel/travel_int.h"

/* Zero it, and initialize the plan. */
struct reversal {
    struct plan plan;
    struct buffer keys; /* an array: `n_sorted` in order, then the rest in order */
    size_t n_sorted;
    uint64_t bytes;
    struct usage_holding held;
    int64_t time_ms;
};

/* A key's changes must come newest first.  It is fast if the keys ascend for long stretches. */
t4_status reversal_add(struct reversal *r, const t4_difference *change,
                       struct error *error);
/* Fills the plan, which then keeps up with writes until it is applied. */
t4_status reversal_plan(struct reversal *r, const struct past_database *d,
                        struct error *error);
void reversal_free(struct reversal *r); /* with its plan */

#endif

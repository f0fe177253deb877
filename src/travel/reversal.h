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

#include "travel/steps.h"

/* Set the steps, and zero the rest. */
struct reversal {
    struct steps *steps;
    struct sort *changes; /* NULL: there are none */
    struct past_span span;
    struct buffer record;
    struct usage_holding held;
};

/* The changes may come in any order.  One that `may_stay` is reversed only with others of its key. */
t4_status reversal_add(struct reversal *r, const t4_difference *change, int64_t revision,
                       bool may_stay, struct error *error);
/* Adds the keys to the steps, which then keep up with writes until they are applied. */
t4_status reversal_plan(struct reversal *r, struct error *error);
void reversal_free(struct reversal *r);

#endif

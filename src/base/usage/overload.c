/*
 * overload.c - see overload.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/usage/overload.h"

bool
overload_is_reached(struct overload *o, uint64_t assured, uint64_t now_ns)
{
    uint64_t answered = o->answered; /* first, so that it is never the larger */
    uint64_t pending = o->admitted - answered, began = o->period_ns;

    if (assured == 0)
        return false;
    if (pending < assured) {
        /*
         * Answers come in large groups, so one short queue does not end an overload.  But
         * it ends a burst: the idle time after that says nothing about our speed.
         */
        if (began != 0 && now_ns >= began + (o->was_reached ? 4 : 1) * OVERLOAD_PERIOD_NS)
            o->period_ns = 0;
        return false;
    }
    if (began == 0 || now_ns >= began + OVERLOAD_PERIOD_NS) {
        uint64_t wait_ns = OVERLOAD_PERIOD_NS / (o->was_reached ? 4 : 1);

        o->was_reached = false;
        o->limit = began == 0
                       ? UINT64_MAX
                       : (answered - o->answered_before) * wait_ns / (now_ns - began);
        o->answered_before = answered;
        o->period_ns = now_ns;
    }
    if (pending < o->limit)
        return false;
    o->was_reached = true;
    return true;
}

/*
 * quota.h - what the branches of a fleet's database add to its size.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_QUOTA_H
#define FLEET_QUOTA_H

#include "fleet/fleet.h"

struct branch_totals {
    uint32_t n;
    uint32_t n_older; /* of those: forked by 0.4.0 or earlier, and not counted */
    uint64_t bytes;   /* that count against the database's quota */
};

/* Any thread.  It neither blocks nor wakes anything, so just after a start it may be behind. */
void fleet_branch_totals(struct fleet *f, const char *database,
                         struct branch_totals *out);

#endif

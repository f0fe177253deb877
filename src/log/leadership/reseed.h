/*
 * reseed.h - lets a leader go on in a store that is filled anew beside it.
 *
 * The store thread pauses as for any loss.  Another thread then writes a checkpoint, a manifest
 * and a lock of the same term and a new epoch (format/epoch.h).  The next check finds them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef LEADERSHIP_RESEED_H
#define LEADERSHIP_RESEED_H

#include "log/leadership/era.h"
#include "log/leadership/leadership.h"

struct paused_leader {
    struct lock_object lock; /* in a cluster, as of the election */
    struct chain_floor place;
};

/* Both wait for the store thread, and return false if it does not lead. */
bool leadership_pause_uploads(struct leadership *l, struct paused_leader *out);
bool leadership_check_now(struct leadership *l);

#endif

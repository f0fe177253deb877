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

#include "log/leadership/leadership.h"

/* The origin of a reset entry after which a member gives up its tail without being asked. */
#define ALONE_TASK "member-wait"
#define BACKUP_TASK "backup" /* of the one that ends a restored backup */

struct paused_leader {
    struct lock_object lock; /* in a cluster, as of the election */
    struct chain_floor place;
};

/* Both wait for the store thread, and return false if it does not lead. */
bool leadership_pause_uploads(struct leadership *l, struct paused_leader *out);
bool leadership_check_now(struct leadership *l);

/*
 * Completes and encodes a reset entry that has its term, origin and `reset`, and the time
 * of the entry before it. `revision` comes from jump_revision(), and e->revision may be higher. The entry begins
 * `era`, unless that is NULL for an older data format.
 */
void join_encode_reset(uint64_t now_ms, struct entry *e, int64_t revision,
                       struct new_era *era, struct buffer *out);

#endif

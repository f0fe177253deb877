/*
 * storage.h - what the faults of disks and of the bucket offer to the rest of the world.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_STORAGE_H
#define SIMULATION_STORAGE_H

#include "os/store.h"
#include "world/world.h"

/* Chooses the kind of store, and sets the usual latencies in `world`. */
void storage_begin(void);

/* Call it when a server starts with an empty engine.  It may take long. */
void store_disturb_recovery(const struct server *s);

/* True if its disk is not full, slow, hung or failing now. */
bool disk_is_well(const struct machine *m);

/*
 * t4 survives one bad disk at a time.  Take that right before you spoil a disk.  False:
 * somebody else has it.
 */
bool bad_disk_take(void);
/* Waits until that server has caught up, and then gives up the right.  NULL: at once. */
void bad_disk_release(struct server *s);
/* With that right: replaces the disk of a server that is down with an empty one. */
void bad_disk_wipe(struct server *s);

/* --- damage.c ------------------------------------------------------------------------ */

struct flip {
    char path[96]; /* empty: there was nothing to damage */
    uint64_t offset;
    unsigned bit;
    uint8_t header[64]; /* of the segment, to recognize it */
};

struct flip damage_log(struct machine *m, bool only_last_frame);
/* Undoes it, if that segment still exists.  True: the server has marked a segment as damaged. */
bool repair_log(struct machine *m, const struct flip *f);
void damage_engine(struct machine *m);

#endif

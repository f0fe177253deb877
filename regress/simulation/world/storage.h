/*
 * storage.h - what the faults of disks and of the bucket offer to the rest of the world.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_STORAGE_H
#define SIMULATION_STORAGE_H

#include "os/content.h"
#include "os/store.h"
#include "world/world.h"

/* Chooses the kind of store, and sets the usual latencies in `world`. */
void storage_begin(void);

/* For some seconds, the bucket says that some objects do not exist. */
bool store_miss_objects(void);
/* Call it when a server starts with an empty engine.  It may take long. */
void store_disturb_recovery(const struct server *s);

/* True if its disk is not full, slow, hung or failing now. */
bool disk_is_well(const struct machine *m);

/*
 * t4 survives one bad disk at a time.  Take that right before you spoil a disk.  False:
 * somebody else has it.
 */
bool bad_disk_take(void);
/* Takes that right and all servers, or nothing. */
bool servers_take_with_disks(void);
/* Waits until that server has caught up, and then gives up the right.  NULL: at once. */
void bad_disk_release(struct server *s);
/* With that right: replaces the disk of a server that is down with an empty one. */
void bad_disk_wipe(struct server *s);
/* With that right: a server loses its engine or its disk, and starts again. */
void bad_disk_lose_copy(struct server *s);
/* The same for a voter, which must then catch up from its peers.  It takes the right itself. */
void bad_disk_lose_in_outage(struct server *s);

/* --- damage.c ------------------------------------------------------------------------ */

#define PATH_BYTES 128

struct folder {
    char path[PATH_BYTES / 2];
};

/* That of a tenant or a live branch, or else that of the server's own database. */
struct folder some_guest_folder(const struct machine *m);
/* The folder that holds those of all guests. */
const char *guests_folder(void);

enum log_damage { FLIP_ANYWHERE, FLIP_IN_LAST_FRAME, ZERO_LAST_SECTOR };

struct damage {
    struct folder database;
    enum log_damage kind;
    /* damage_log() sets the rest. */
    char path[PATH_BYTES]; /* empty: there was nothing to damage */
    uint64_t offset;
    uint8_t flipped[SECTOR_BYTES];
    uint8_t header[64]; /* of the segment, to recognize it */
};

void damage_log(struct machine *m, struct damage *d);
/* Undoes it, if that segment still exists.  True: the server has marked a segment as damaged. */
bool undo_log_damage(struct machine *m, struct damage *d);
void damage_engine(struct machine *m, struct folder database);

/* --- engine_bytes.c ------------------------------------------------------------------ */

/* Picks a byte that LMDB's file uses, and returns what it is part of.  NULL: there is none. */
const char *engine_byte_in_use(struct t4_slice file, size_t *offset);

#endif

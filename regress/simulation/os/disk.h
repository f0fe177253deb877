/*
 * disk.h - a machine's disk, with its file system.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SIMULATION_DISK_H
#define SIMULATION_DISK_H

#include "os/kernel.h"

/* It has the empty folders /data and /tmp. */
struct disk *disk_new(void);
/* Call it after the machine's processes have ended.  Unsynced writes may be lost or torn. */
void disk_lose_power(struct disk *d);

#endif

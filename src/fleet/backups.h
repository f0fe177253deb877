/*
 * backups.h - what this server knows of its fleet's backups.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_BACKUPS_H
#define FLEET_BACKUPS_H

#include <stdint.h>

struct fleet;

/* In milliseconds since 1970.  Zeros: the catalog has no record of one. */
struct backup_times {
    uint64_t last_ms, overdue_ms;
};

/* These are in metrics.c. */
void fleet_set_backup_times(struct fleet *f, struct backup_times times);
struct backup_times fleet_backup_times(struct fleet *f);

#endif

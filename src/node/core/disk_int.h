/*
 * disk_int.h - the volume under the data directory: its size, its free space, what fills it.
 *
 * Threads: disk_fit() runs before the node has any.  Any thread may call the rest.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_DISK_INT_H
#define NODE_DISK_INT_H

#include "node/core/core_int.h"

/* Scales the sizes in core.options down to a small volume.  The directory must exist. */
void disk_fit(struct core *c);
/* Returns how many records one write to the engine may change. */
uint32_t disk_flush_slice(const struct core *c);
/* Returns UINT64_MAX if the system cannot tell. */
uint64_t disk_free_bytes(const struct core *c);
/* The same for the engine's folder, which may be a link to another disk. */
uint64_t disk_engine_room(const struct core *c);
uint64_t disk_folder_bytes(const struct core *c, const char *name);
/* Returns NOSPACE if a new log would raise the full-disk alarm immediately. */
t4_status disk_check_new_log(const struct core *c, struct error *error);
/*
 * Returns NOSPACE if replace_state() would lack room.  That cannot wait for any, because it
 * deletes the old engine first.
 */
t4_status disk_check_replacement(const struct core *c, struct error *error);
/* Logs that the disk is full, how much space is needed, and what uses the space. */
void disk_log_full(const struct core *c, uint64_t store_needs);

#endif

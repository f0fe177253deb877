/*
 * from_snapshot.h - `t4 run --from-snapshot`.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_FROM_SNAPSHOT_H
#define SERVER_FROM_SNAPSHOT_H

#include "data/snapshot/restore.h"
#include "plugin/object/object.h"
#include "server/options.h"

/*
 * Restores the snapshot into an empty store, before the node opens an empty data
 * directory. Does nothing if the directory already came from this snapshot. Returns
 * INVALID if the directory or the store is not empty, or the file is not a usable
 * snapshot.
 */
t4_status from_snapshot(const struct run_options *o, struct object_store *store,
                        struct error *error);
/* True if the snapshot is member/snap/db of the data directory, which t4 has never served. */
bool from_snapshot_replaces_etcd(const struct run_options *o);
/* Names the snapshot and the bump that the directory came from.  Returns false if it has no note. */
bool from_snapshot_origin(const struct run_options *o, uint8_t sha256[SHA256_BYTES]);
/* True if the directory holds nothing but what a restore creates. */
bool data_dir_is_unused(const char *data_dir);

#endif

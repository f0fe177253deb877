/*
 * bounds.h - the limits on size, from a request to a snapshot.
 *
 * Whatever one stage accepts, every later stage must be able to carry (I12).  So the limits
 * stand together, and the compiler checks their order.  node/evaluation/apply.c refuses an entry that is
 * too large, and nothing after that point may refuse anything for its size.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_BOUNDS_H
#define BASE_BOUNDS_H

#include "base/scale.h"
#include "base/units.h"

/* The highest --max-request-bytes and --max-txn-ops. */
#define REQUEST_BYTES_MAX scaled(64 * MIB)
#define TXN_OPS_MAX 65536u

/* A key and its value together. */
#define PAIR_BYTES_MAX REQUEST_BYTES_MAX
/* Far more than the head of an entry, a frame, a message, a record or an object takes. */
#define HEAD_ROOM 4096u

/* An entry of the log.  It has the key of each deletion, and again if that had a lease. */
#define ENTRY_BYTES_MAX scaled(1024 * MIB)
/* The same in data format 6. */
#define SMALL_ENTRY_MAX (SMALL_SEGMENT_MAX - HEAD_ROOM)

/* Evaluation stalls while this much waits for the log's disk.  One entry may follow. */
#define LOG_GROUP_FULL scaled(32 * MIB)
#define LOG_GROUP_MAX (LOG_GROUP_FULL + HEAD_ROOM + ENTRY_BYTES_MAX)

/* A message to a peer takes no further entry or record once it has this much. */
#define PEER_MESSAGE_FULL scaled(4 * MIB)
#define PEER_MESSAGE_MAX scaled(UINT32_MAX)

/*
 * A segment in the store, before compression.  Only a large entry makes it exceed the small
 * limit.  There is room beyond ENTRY_BYTES_MAX, because t4 0.6.0 logged entries of any size.
 */
#define SMALL_SEGMENT_MAX scaled(64 * MIB)
#define SEGMENT_RAW_MAX scaled(1984 * MIB)
#define SEGMENT_OBJECT_MAX (SEGMENT_RAW_MAX + SEGMENT_RAW_MAX / 128 + HEAD_ROOM)

/* An archive takes no further segment once it has this much.  The rest is for its index. */
#define ARCHIVE_FULL scaled(4 * MIB)
#define ARCHIVE_OBJECT_MAX (ARCHIVE_FULL + SEGMENT_OBJECT_MAX + scaled(16 * MIB))

/*
 * A record of a checkpoint, and so a block.  A sorted file ends soon after it is full.  In
 * data format 6 it ends only after a key's last version, so it may grow to STORE_OBJECT_MAX.
 */
#define SST_BLOCK_MAX (PAIR_BYTES_MAX + HEAD_ROOM)
#define SST_FILE_FULL scaled(12 * MIB)
#define SST_OBJECT_MAX scaled(96 * MIB)

/* A run index, and the same in data format 6.  It has all leases, users and modules. */
#define RUN_OBJECT_MAX STORE_OBJECT_MAX
#define SMALL_RUN_MAX scaled(256 * MIB)

/* Any object of a store.  Some libraries count bytes in an int. */
#define STORE_OBJECT_MAX scaled(INT32_MAX)

/* A response, such as the events of one revision.  No gRPC client accepts more. */
#define RESPONSE_BYTES_MAX scaled(INT32_MAX)

/* A record that is sorted on its way into or out of a snapshot, and a page of that file. */
#define SNAPSHOT_RECORD_MAX scaled(128 * MIB)
#define SNAPSHOT_PAGE_MAX scaled(256 * MIB)

#define IN_ORDER(condition) _Static_assert(condition, #condition)
#define CHECK_BOUNDS                                                                     \
    IN_ORDER(REQUEST_BYTES_MAX <= PAIR_BYTES_MAX);                                       \
    IN_ORDER(PAIR_BYTES_MAX + HEAD_ROOM <= ENTRY_BYTES_MAX);                             \
    IN_ORDER(SMALL_ENTRY_MAX < ENTRY_BYTES_MAX);                                         \
    IN_ORDER(LOG_GROUP_MAX <= UINT32_MAX);                                               \
    IN_ORDER(ENTRY_BYTES_MAX + SMALL_SEGMENT_MAX <= SEGMENT_RAW_MAX);                    \
    IN_ORDER(PEER_MESSAGE_FULL + SEGMENT_RAW_MAX + HEAD_ROOM <= PEER_MESSAGE_MAX);       \
    IN_ORDER(SEGMENT_OBJECT_MAX < ARCHIVE_OBJECT_MAX);                                   \
    IN_ORDER(ARCHIVE_OBJECT_MAX <= STORE_OBJECT_MAX);                                    \
    IN_ORDER(SST_FILE_FULL + SST_BLOCK_MAX + SST_BLOCK_MAX / 8 <= SST_OBJECT_MAX);       \
    IN_ORDER(SST_OBJECT_MAX <= STORE_OBJECT_MAX);                                        \
    IN_ORDER(SMALL_RUN_MAX <= RUN_OBJECT_MAX);                                           \
    IN_ORDER(ENTRY_BYTES_MAX < RESPONSE_BYTES_MAX);                                      \
    IN_ORDER(RESPONSE_BYTES_MAX + HEAD_ROOM <= PEER_MESSAGE_MAX);                        \
    IN_ORDER(SST_BLOCK_MAX + HEAD_ROOM <= SNAPSHOT_RECORD_MAX);                          \
    IN_ORDER(SNAPSHOT_RECORD_MAX < SNAPSHOT_PAGE_MAX)

/* The order holds in t4 itself, and at the simulation's smallest scale. */
#define scale_shift 0
CHECK_BOUNDS;
#undef scale_shift
#define scale_shift SCALE_SHIFT_MAX
CHECK_BOUNDS;
#undef scale_shift

#endif

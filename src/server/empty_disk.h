/*
 * empty_disk.h - lets a server with an empty disk find its cluster while the store is down.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVER_EMPTY_DISK_H
#define SERVER_EMPTY_DISK_H

#include "api/listen/listen.h"
#include "api/peer/network.h"

struct empty_disk {
    const char *data_dir;
    struct object_store *store;
    struct listen *listen; /* for peers; not begun yet */
    struct mutual_tls *tls;
    unsigned checks; /* as in struct network_options */
    struct listed_server self;
    uint64_t cluster_id, member_id; /* the result; 0: go on with the store */
};

/*
 * Waits a while for a peer to dial, or for the store.  After a welcome, the directory has the
 * list of servers.  Stops the listener.
 */
t4_status empty_disk_ask_peers(struct empty_disk *d, struct error *error);

#endif

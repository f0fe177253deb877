/*
 * cluster.h - connects a fleet to the other servers of its cluster.
 *
 * A database that is awake is a clustered node on every server.  It has the member id, the
 * roster and the connections of the server's own database, but a lock of its own.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef FLEET_CLUSTER_H
#define FLEET_CLUSTER_H

#include "fleet/fleet.h"
#include "log/roster/roster.h"

/* The two connections to each peer. */
enum fleet_channel { FLEET_REPLICATION, FLEET_REQUESTS, FLEET_CHANNELS };

/* A database's id is the number of its stream.  This one is for the server as a whole. */
#define FLEET_SERVER_STREAM UINT64_MAX

struct fleet_address {
    uint64_t peer;
    enum fleet_channel channel;
    uint64_t stream;
};

/* It must work until fleet_stop() has returned.  The functions must not block or call back. */
struct fleet_network {
    struct roster *roster;
    uint64_t self;
    uint64_t backlog_bytes;
    void *arg;
    /* False: not sent.  An exempt message ignores the limit on the stream's unsent bytes. */
    bool (*send)(void *arg, struct fleet_address to, struct t4_slice head,
                 struct t4_slice body, bool is_exempt);
    uint64_t (*unsent)(void *arg, struct fleet_address to); /* bytes */
    /* Since any bytes came from the peer.  UINT64_MAX: it is not connected. */
    uint64_t (*silence_ms)(void *arg, uint64_t peer);
};

/* Call this before fleet_start(), and before the network starts. */
void fleet_join(struct fleet *f, const struct fleet_network *network);

/* For one peer and channel, the calls must not overlap. */
void fleet_peer_up(struct fleet *f, uint64_t peer, enum fleet_channel channel);
void fleet_peer_down(struct fleet *f, uint64_t peer, enum fleet_channel channel);
/* As node_peer_gone(), for every open database.  It may overlap the other calls. */
void fleet_peer_gone(struct fleet *f, uint64_t peer);
/* False: it is the hello of a release before 0.6.0. */
bool fleet_peer_message(struct fleet *f, struct fleet_address from,
                        struct t4_slice bytes);
/* Part of a long replication message has arrived. */
void fleet_peer_receiving(struct fleet *f, uint64_t peer, uint64_t stream);

/* Call it after fleet_join(), too. */
void fleet_roster_changed(struct fleet *f);
/* This replica may now count for commits and lead. */
void fleet_promote(struct fleet *f);

/* Has the open databases elect through their locks, so that the last server releases them. */
void fleet_suspend_votes(struct fleet *f);
/* Begins to hand over all leads and to leave all sync sets.  Clients are still served. */
void fleet_begin_leaving(struct fleet *f);
/* Waits for that.  False: other servers may still need a log of this one. */
bool fleet_finish_leaving(struct fleet *f);

#endif

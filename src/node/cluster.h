/*
 * cluster.h - a node as one of several servers on a store.
 *
 * Open the node with node_options.clustered, then call node_cluster_start(). The node
 * runs the protocol; its owner provides the network. A peer is named by its member id.
 *
 * On a server that does not lead, node_submit() answers ETCD_NO_LEADER. That error
 * always means that the request had no effect, so the caller may send it to the leader.
 *
 * Threads: any, from node_open() to node_close(). node_cluster_look() and
 * node_is_clustered() accept any node; the other functions need a clustered one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef NODE_CLUSTER_H
#define NODE_CLUSTER_H

#include "node/node.h"

#define NODE_SERVERS_MAX 16u /* connected at once, including this one */

/* Which followers a write waits for. */
enum node_wait_mode {
    NODE_WAIT_NONE,   /* none: the store commits it */
    NODE_WAIT_QUORUM, /* a majority of the servers, and at least three servers */
    NODE_WAIT_ALL     /* every follower that keeps up */
};

enum node_elections { NODE_ELECTIONS_LOCK, NODE_ELECTIONS_MAJORITY };

struct node_cluster_options {
    enum node_wait_mode wait_mode;
    bool wants_majority; /* --elections=majority */
    bool is_replica;     /* never counts for a commit, and never leads */
    /* It first reads the lock after an election timeout, so that one server goes first. */
    bool lets_others_campaign;
    uint64_t election_ns;    /* the longest wait for a silent leader; 0: one second */
    uint64_t member_wait_ns; /* --member-wait */
    uint64_t check_ns;       /* between two sweeps through all data; 0: no checks */

    void *arg;
    /*
     * Queues a copy of a message, which may be as large as any log entry. It may drop
     * messages. It runs under the node's lock, so it must not block or call the node.
     */
    void (*send)(void *arg, uint64_t peer, struct t4_slice message);
    /* The same for the notice of a commit, which may arrive out of order. NULL: use send(). */
    void (*send_notice)(void *arg, uint64_t peer, struct t4_slice message);
    /* The same for a ping, on the connection for requests.  NULL: it sends none. */
    bool (*send_request)(void *arg, uint64_t peer, struct t4_slice message);
    /* The view's leader, term or is_ready changed, or this server has left. No lock is held. */
    void (*changed)(void *arg);
};

bool node_is_clustered(const struct node *n);
/* True while the alarm DIVERGED is raised: refuse clients.  Any node; takes no lock. */
bool node_is_diverged(const struct node *n);

/* Starts the protocol. The callbacks may run until node_stop() returns. */
void node_cluster_start(struct node *n, const struct node_cluster_options *o);

/*
 * Report the network's events, after node_cluster_start(). Hold no lock that send()
 * takes. node_peer_up() returns false if there are too many servers, and
 * node_peer_message() if the message is malformed.
 */
bool node_peer_up(struct node *n, uint64_t peer);
void node_peer_down(struct node *n, uint64_t peer);
bool node_peer_message(struct node *n, uint64_t peer, struct t4_slice message);
/* After node_peer_down(): a new connection was refused, so its process has probably ended. */
void node_peer_gone(struct node *n, uint64_t peer);

/* After this byte, a ping has 1 if it is an answer, a u64 id and padding. */
#define NODE_PING 5u
bool node_peer_ping(struct node *n, uint64_t peer, struct t4_slice rest);
/* The oldest forwarded request has waited this long for the leader. */
void node_cluster_note_wait(struct node *n, uint64_t ns);

/* A greeting has failed. One side may have created a database in the other's emptied prefix. */
void node_peer_refused(struct node *n);

/* Reports why the store does not give this server the list of servers, or NULL if it does. */
void node_cluster_note_store(struct node *n, const struct error *why);

/* Part of a long message has arrived. It stands in for the heartbeats behind it. */
void node_peer_receiving(struct node *n, uint64_t peer);

/* The peer is opening its node.  If we wait for its log, --member-wait starts again. */
void node_cluster_await_peer(struct node *n, uint64_t peer);
/* The same for a peer that refuses the store, unless the operator has given it up. */
void node_cluster_await_witness(struct node *n, uint64_t peer);

struct node_cluster_view {
    uint64_t leader, term; /* leader 0: no server is known to accept writes */
    bool is_ready;         /* there is a leader, and this server has caught up with it */
    /* False while the users and roles here may be outdated: accept no clients yet. */
    bool may_serve;
    bool is_diverged; /* as node_is_diverged(); then it is not ready */
    bool is_replica;
    bool is_slow; /* it stores writes far more slowly than a majority of the servers */
    /* On the leader: how many servers must sync a write. None: the store commits it. */
    uint32_t n_members;
    uint32_t n_joining; /* followers that are expected to be members in a moment */
    bool never_syncs;   /* on any server: --follower-wait-mode=none */
    /* On any server: a majority of these elects and commits. They are the leader's members. */
    bool by_majority;
    uint64_t voter[NODE_SERVERS_MAX];
    uint32_t n_voters;
    char why[512]; /* why it is not ready, or why writes wait; else empty */
};

void node_cluster_look(struct node *n, struct node_cluster_view *out);

#define NODE_PROGRESS_MAX 32u

/* How far each server is. One that is missing is not in the sync set. */
struct node_progress {
    bool is_leaderless; /* this server has heard no leader for an election timeout */
    uint32_t n;         /* 0: this server knows nothing, because another one leads */
    struct {
        uint64_t id;
        bool is_syncing; /* without a leader: by the lock, as it was last read */
        int64_t lag;     /* committed entries that it has not acknowledged; -1: unknown */
    } server[NODE_PROGRESS_MAX];
};

void node_cluster_progress(struct node *n, struct node_progress *out);

/*
 * Reports how many listed servers may lead, and how many of them are unreachable from here, or
 * leaderless. A leader yields to a majority that is cut off from it.
 */
void node_cluster_count(struct node *n, uint32_t voters, uint32_t unreachable,
                        uint32_t leaderless);

/* Names the listed servers that are not replicas. The leader makes them the voters. */
void node_cluster_set_servers(struct node *n, const uint64_t *id, uint32_t count);

/*
 * Makes the cluster elect through the lock until the second call, and waits until it does.
 * Holds nest. One on a follower lasts only while the leader hears that server. After
 * UNAVAILABLE nothing is held. Do not call the first with the commit role.
 */
t4_status node_cluster_hold_lock(struct node *n, uint64_t timeout_ns,
                                 struct error *error);
void node_cluster_release_lock(struct node *n);

/* Waits until this server serves `revision`. False: it does, or cannot wait; no callback. */
bool node_when_applied(struct node *n, int64_t revision, struct leadership_wait *w);

/* The view's `leader`, without a lock. */
uint64_t node_cluster_leader(const struct node *n);
/* The term of the last leader that it has returned, or a later one. */
uint64_t node_cluster_leader_term(const struct node *n);

/*
 * Starts to hand the lead to a peer; changed() reports the result. If the peer does not
 * take over, this server resumes after a few seconds. PRECONDITION: this server does not
 * lead. INVALID: that peer is unknown, silent or a replica.
 */
t4_status node_cluster_move_leader(struct node *n, uint64_t peer);

/* Turns this replica into a server that may count for commits and lead. */
void node_cluster_promote(struct node *n);

/*
 * Hands over the lead and leaves the member set, before a planned stop. The last server
 * uploads everything and releases the lock. Waits up to timeout_ns. Returns false if other
 * servers may still need this one's log.
 * The node keeps following until node_stop(), so keep the network running.
 */
bool node_cluster_leave(struct node *n, uint64_t timeout_ns);

#endif

/*
 * network.h - authenticated connections to the other servers of a cluster. See README.md.
 *
 * Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PEER_NETWORK_H
#define PEER_NETWORK_H

#include "api/tls/mutual.h"
#include "base/metrics.h"
#include "log/roster/roster.h"

#define NETWORK_CONNECTIONS_MAX 64u /* incoming, including handshakes */
#define NETWORK_REPORT_MAX 1024u

/* Each has its own connection, so a large response cannot delay a heartbeat. */
enum channel { CHANNEL_REPLICATION, CHANNEL_REQUESTS, CHANNELS };

/* Each database has a stream on both connections.  Its number is the database's id. */
#define STREAM_OWN 0u            /* the server's own database */
#define STREAM_SERVER UINT64_MAX /* messages about no database in particular */

struct network;

struct network_options {
    struct listed_server self;
    struct roster *roster;
    struct mutual_tls *tls;
    unsigned checks; /* a set of enum peer_check, for peers that the CA vouches for */
    struct metrics *metrics;
    size_t queue_bytes;  /* a connection with this much unsent data takes no more */
    uint64_t timeout_ms; /* a peer whose kernel is silent this long is disconnected */

    /*
     * For one peer and channel the calls never overlap, and come in this order. Only a
     * notice may come at any time. No lock is held. Returning false closes the connection.
     */
    bool (*up)(void *arg, uint64_t peer, enum channel channel);
    bool (*message)(void *arg, uint64_t peer, enum channel channel,
                    struct t4_slice bytes);
    void (*down)(void *arg, uint64_t peer, enum channel channel);
    /*
     * After down() for replication, the peer's address has refused a connection.  It may overlap
     * the next up().
     */
    void (*gone)(void *arg, uint64_t peer);
    /* Part of a replication message has arrived. */
    void (*receiving)(void *arg, uint64_t peer);
    /* These two are for the other streams.  False: the peer's release is too old. */
    bool (*stream_message)(void *arg, uint64_t peer, enum channel channel,
                           uint64_t stream, struct t4_slice bytes);
    void (*stream_receiving)(void *arg, uint64_t peer, uint64_t stream);
    /* The term in which this server leads or follows a leader, or 0. No lock is held. */
    uint64_t (*term)(void *arg);
    /* A twin of this server goes on, so this process must end. It does not return. */
    void (*outranked)(void *arg, const struct error *why);
    /* Optional. The other side speaks TLS, but one of us did not accept the other's hello. */
    void (*refused)(void *arg);
    /*
     * Optional. Names a connected peer with which new connections keep failing, or NULL.  It is
     * called all the time, with the network's lock held.
     */
    void (*cannot_redial)(void *arg, const char *name);
    uint64_t test_ms; /* between such connections */
    uint64_t cluster_id;
    bool welcomes; /* a listed server may return with an empty disk without the store */
    void *arg;
};

struct network *network_new(const struct network_options *o);
/*
 * Asks this server's listed address and the other servers whether it is already running.
 * INVALID: it is. Call this before network_start(). It runs no callback.
 */
t4_status network_look_for_twin(struct network *n, struct error *error);

struct welcome {
    uint64_t cluster_id, member_id;
    struct server_list servers;
};

/*
 * For a server with an empty disk, whose network has only `self`, `tls` and `metrics`.  Asks
 * the peer that has dialed it, and closes the connection.  Blocks for a handshake at most.
 */
bool network_ask_for_welcome(struct network *n, int fd, struct welcome *out);
/*
 * Asks whoever listens at that address.  True only if it says that it belongs to another
 * database.  Blocks for a dial and a handshake.
 */
bool network_is_foreign(struct network *n, const struct listed_server *server);
/* Starts to dial the listed servers. */
void network_start(struct network *n);
/* Takes over an incoming connection. */
void network_accept(struct network *n, int fd);
/* Dials new servers, and tells the peers to read the list again. */
void network_roster_changed(struct network *n);

/* Sends a copy without blocking. False: there is no connection, or its queue is full. */
bool network_send(struct network *n, uint64_t peer, enum channel channel,
                  struct t4_slice message);
/*
 * The same for a replication message that may arrive out of order. If the caller's batch also
 * has a message for that peer's other channel, the two travel together.
 */
void network_send_notice(struct network *n, uint64_t peer, struct t4_slice message);

struct stream_send {
    uint64_t stream;            /* not STREAM_OWN */
    struct t4_slice head, body; /* together they are the message */
    bool is_exempt;             /* from the limit on unsent bytes */
};

/* As network_send(), with a limit for each stream. */
bool network_send_stream(struct network *n, uint64_t peer, enum channel channel,
                         const struct stream_send *m);
/* Closes the connection. The network then dials again. */
void network_reset(struct network *n, uint64_t peer, enum channel channel);
bool network_is_connected(struct network *n, uint64_t peer);
uint64_t network_unsent(struct network *n, uint64_t peer, enum channel channel,
                        uint64_t stream); /* bytes */
/*
 * The time since any bytes came from the peer, or 0 if it is not connected. Reports and other
 * streams do not count, because a server whose own database is stuck still sends them.
 */
uint64_t network_silence_ms(struct network *n, uint64_t peer);

/* Sends this server's health to all peers. Each keeps the last report that it received. */
void network_broadcast_report(struct network *n, struct t4_slice report);
/*
 * Appends it, if there is one and `report` is not NULL. Here all bytes end a silence. False:
 * it is not connected.
 */
bool network_last_report(struct network *n, uint64_t peer, struct buffer *report,
                         uint64_t *silence_ms);

void network_render_metrics(struct network *n, struct buffer *out);

/* Gives the peers a second to read what is queued, then closes all connections. */
void network_stop(struct network *n);
void network_free(struct network *n);

/*
 * Returns OK if a server answers in TLS at this one's address, with a certificate from our CA if
 * we have one.  Returns DENIED after any other answer, and UNAVAILABLE if the connection is refused
 * or closed without a byte, or if the server has an empty disk.  Returns TIMEOUT if the connection
 * stays silent, which can mean a frozen server or a proxy with nothing behind it.
 */
t4_status network_probe(struct mutual_tls *tls, const struct listed_server *server);

#endif

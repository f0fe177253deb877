/*
 * network_int.h - what the files of api/peer share.
 *
 * Lock order: network.lock, then connection.lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef PEER_NETWORK_INT_H
#define PEER_NETWORK_INT_H

#include "api/peer/network.h"
#include "api/peer/process_int.h"
#include "api/peer/streams_int.h"
#include "base/env/defer.h"
#include "base/env/thread.h"

struct frame {
    uint8_t kind;
    struct t4_slice body;
};

#define NO_DEADLINE UINT64_MAX
#define WARN_EVERY_MS 30000u
#define PEER_TOO_OLD                                                                     \
    "the peer runs a release before 0.6.0, which cannot share a cluster with this one; " \
    "upgrade all servers to 0.6.0 first, or stop them all before you upgrade"

enum connection_state {
    CONNECTION_OPENING,
    CONNECTION_OPEN,    /* the only one for its peer and channel */
    CONNECTION_CLOSING, /* its successor must wait until down() has returned */
    CONNECTION_DOWN,    /* a thread that has stepped out may still be at work */
    CONNECTION_CLOSED   /* its thread may be joined */
};

enum peer_count {
    COUNT_SENT, /* bytes */
    COUNT_RECEIVED,
    COUNT_UNSENT, /* messages */
    COUNT_MALFORMED,
    COUNT_DISCONNECTS,
    PEER_COUNTS
};

/* Another server that the roster lists. [network.lock] */
struct known_peer {
    uint64_t id;
    struct known_peer *next;
    uint64_t missed_ms;   /* since when a channel has no connection, or 0 */
    uint64_t test_ms;     /* when to try a new connection beside the open ones, or 0 */
    unsigned n_tests;     /* since the last handshake, in either direction */
    uint64_t old_process; /* the last one that has turned out to be too old, or 0 */
    bool has_closed; /* its connection for replication has, and no dial was refused yet */
    uint64_t count[PEER_COUNTS];
    struct histogram round_trip;
};

enum route {
    ROUTE_ADVERTISED,
    ROUTE_NUMERIC /* the name server may be down, or know only an old address */
};

struct peer_connection {
    struct network *network;
    struct thread thread;
    bool dialed;                 /* [const] */
    uint64_t peer;               /* [const] if dialed, or else once it is open */
    enum channel channel;        /* likewise */
    struct process_info process; /* at the other end; constant after the hello */
    bool is_certified;           /* the CA vouches for it; constant after the handshake */
    struct listed_server to;     /* [const] if dialed, like the next two */
    enum route route;
    bool is_probe; /* it looks for a twin of this server, or is a test; it never opens */
    bool is_test;  /* of the way to a peer that is connected */
    uint32_t handshake_ms;     /* the time limit for TLS and the hello */
    _Atomic bool was_accepted; /* something listens at the dialed address */
    bool was_refused;          /* nothing does */
    int fd, wake;              /* a socket and an eventfd */
    _Atomic bool cancelled;
    _Atomic bool is_shared; /* the peer has sent a message of another database */
    _Atomic uint64_t heard_ms;
    _Atomic uint64_t active_ms; /* the same, without reports and other databases */

    struct peer_connection *next; /* [network.lock] */
    enum connection_state state;  /* [network.lock] */
    bool is_due;                  /* [network.lock] network.flush must flush it */
    struct buffer notice;         /* [network.lock] waits for the end of a batch */
    uint64_t opened_ms;           /* [network.lock] */
    uint64_t listed_ms;           /* [network.lock] when the roster last had the peer */
    uint8_t report[NETWORK_REPORT_MAX]; /* [network.lock] the peer's last one */
    size_t report_len;                  /* [network.lock] */
    uint64_t asked_ms; /* [network.lock] when we sent an unanswered FRAME_TWIN, or 0 */
    /* [network.lock] While it waits to hear from its twin: where to put the answer. */
    struct process_info *incumbent;

    /* [the thread that reads] */
    struct byte_queue in; /* decrypted */
    struct streams arriving;
    size_t frame_max;
    uint64_t deadline_ms;

    struct mutex lock; /* protects the rest */
    struct tls_session *session;
    struct byte_queue out;  /* not encrypted yet */
    struct streams waiting; /* for room in `out` */
    struct tls_wire wire;   /* encrypted */
    size_t wire_sent;
    uint64_t count[PEER_COUNTS]; /* since counts_collect() */
    bool asleep;                 /* the thread waits for input only */
    bool finishing;              /* close the sending side once the queue is empty */
    struct {
        struct thread thread; /* the second one; either may be the standby */
        int epoll;
        bool has_thread;
        bool is_ready;  /* a thread stands by */
        bool is_needed; /* the reader has stepped out, and nobody has replaced it */
        bool is_over;
    } standby;
};

/* One thread's spell as a connection's reader. */
struct reading {
    struct deputy deputy;
    struct peer_connection *connection;
    void *(*standby_main)(void *connection);
    bool is_relieved; /* the other thread reads now */
};

/* The twin that the log has named last. */
struct sighting {
    uint64_t process, again_ms;
};

struct network {
    struct network_options options; /* [const] */
    uint64_t began_ms;              /* [const] */
    struct thread thread;
    _Atomic uint64_t warned_ms;
    struct deferred flush;

    struct mutex lock; /* protects the rest */
    struct condition changed;
    struct peer_connection *connections;
    struct known_peer *known;
    uint64_t dial_at_ms, dial_pause_ms;
    bool running;
    struct process_info process; /* this one; its id is [const] */
    struct process_info winner;  /* the twin to which it yields */
    bool yields;
    struct sighting own_twin, peer_twin;
};

static inline uint64_t
network_now_ms(void)
{
    return env_posix()->boot_ns(env_posix()->state) / 1000000;
}

/* [network.lock] Not for CONNECTION_OPENING, in which the peer may be unknown. */
static inline struct peer_connection *
network_find(const struct network *n, uint64_t peer, enum channel channel,
             enum connection_state state)
{
    for (struct peer_connection *c = n->connections; c != NULL; c = c->next)
        if (c->state == state && c->peer == peer && c->channel == channel)
            return c;
    return NULL;
}

/* [network.lock] */
static inline struct known_peer *
known_peer_find(const struct network *n, uint64_t id)
{
    struct known_peer *p = n->known;

    while (p != NULL && p->id != id)
        p = p->next;
    return p;
}

/* --- connection.c ------------------------------------------------------------------- */

/* Takes over `fd`, or -1 for a connection to dial. NULL: no descriptor is available. */
struct peer_connection *peer_connection_new(struct network *n, int fd);
void peer_connection_free(struct peer_connection *c);
/* Any thread may call these seven. False: the queue is full or closed. */
bool peer_connection_queue(struct peer_connection *c, enum frame_kind kind,
                           struct t4_slice body);
bool peer_connection_queue_stream(struct peer_connection *c, const struct stream_send *m);
uint64_t peer_connection_unsent(struct peer_connection *c, uint64_t stream);
void peer_connection_flush(struct peer_connection *c);
void peer_connection_send(struct peer_connection *c, enum frame_kind kind,
                          struct t4_slice body); /* does both */
void peer_connection_finish(struct peer_connection *c);
void peer_connection_cancel(struct peer_connection *c);

/* [connection.lock] */
bool peer_connection_has_output(const struct peer_connection *c);

/* These block, on the connection's thread. */
t4_status peer_connection_dial(struct peer_connection *c, struct error *error);
t4_status peer_connection_secure(struct peer_connection *c, struct error *error);
/* The frame is valid until the next call. False: the connection has ended. */
bool peer_connection_receive(struct peer_connection *c, struct frame *out);
/* True if that call would not block. */
bool peer_connection_has_frame(const struct peer_connection *c);

/* --- counts.c ----------------------------------------------------------------------- */

/* [network.lock] Both need a connection that has been open. */
void counts_collect(struct peer_connection *c);
void counts_sample_round_trip(const struct peer_connection *c);

/* --- welcome.c ---------------------------------------------------------------------- */

/* Answers FRAME_LOST.  The connection ends either way, so this always returns an error. */
t4_status welcome_send(struct peer_connection *c, struct error *error);

/* --- hello.c ------------------------------------------------------------------------ */

/*
 * Sets c->peer, c->channel and c->process. DENIED: the other side is not a server of this
 * cluster. NOTFOUND: it is a probe, and this is not its twin.
 */
t4_status hello_exchange(struct peer_connection *c, struct error *error);
/* Any server hangs up on it, unless its disk is empty. */
void hello_send_anonymous(struct peer_connection *c);

/* --- standby.c ---------------------------------------------------------------------- */

/* Its deputy starts the second thread when it is first needed. */
struct reading standby_reading(struct peer_connection *c, void *(*standby_main)(void *));
/* Waits until this thread must read. False: the reader has called standby_dismiss(). */
bool standby_wait(struct peer_connection *c);
void standby_dismiss(struct peer_connection *c);
void standby_join(struct peer_connection *c); /* on the first thread */

/* --- twin.c ------------------------------------------------------------------------- */

void twin_describe_self(struct network *n, struct process_info *out);
/* Notes that this process of our own member id is alive, and may decide which one stops. */
void twin_meet(struct network *n, const struct process_info *twin);
/* INVALID: this process must stop. */
t4_status twin_verdict(struct network *n, struct error *error);
/* [network.lock] An open connection to another process of the same peer, or NULL. */
struct peer_connection *twin_find_incumbent(const struct peer_connection *newcomer);

/* The rest runs on the connection's thread. This one does all that follows a probe's hello. */
void twin_talk(struct peer_connection *c);
/* After a peer's hello. False: it only probes, or its twin is connected and alive. */
bool twin_admit(struct peer_connection *c);
/* For FRAME_TWIN and FRAME_ALIVE. False: the frame is malformed. */
bool twin_on_report(struct peer_connection *c, struct t4_slice body);
bool twin_on_alive(struct peer_connection *c, struct t4_slice body);

#endif

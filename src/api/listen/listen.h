/*
 * listen.h - the listening addresses, and each connection until its protocol is known.
 *
 * One port serves both gRPC and HTTP/1.1, as in etcd.  The first bytes decide.  A silent
 * connection, or one that sends garbage, reaches neither server.
 *
 * Threads: runs its own, t4-accept.  Any other thread may call these functions.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_LISTEN_LISTEN_H
#define API_LISTEN_LISTEN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/buffer.h"
#include "base/error.h"

struct listen;
struct listen_socket;
struct usage;

/* What an address is for, and so which protocols it accepts. */
enum listen_for {
    LISTEN_FOR_CLIENTS, /* gRPC and HTTP/1.1 */
    LISTEN_FOR_PROBES,  /* HTTP/1.1 only: metrics and health */
    LISTEN_FOR_COUNT
};

struct listen_address {
    const char *host; /* name or number, IPv6 without brackets; or a unix socket's path */
    const char *port; /* decimal; "" for a unix socket */
    int fd;           /* a socket that listens already (systemd's), or -1 */
    bool tls;         /* accepts TLS */
    bool tls_only;    /* refuses plain text */
    bool http_only;   /* is for clients, but refuses HTTP/2 and so gRPC */
};

struct listen_options {
    struct usage *usage;        /* outlives the listener; NULL: it makes its own */
    uint32_t max_connections;   /* of all kinds together */
    uint64_t greeting_ns;       /* timeout for a connection's first bytes */
    uint64_t silence_ns;        /* shorter: when the server sends SETTINGS first */
    uint32_t unix_mode;         /* permissions of a unix socket */
    uint64_t unacknowledged_ns; /* TCP_USER_TIMEOUT */
};

/* Takes over the connection, and must close it.  Runs on t4-accept. */
typedef void listen_take(void *arg, enum listen_for which, int fd);

t4_status listen_start(const struct listen_options *o, struct listen **out,
                       struct error *error);
/* Set each handler before listen_begin() for any address that needs it. */
void listen_serve_http(struct listen *l, listen_take *take, void *arg);
void listen_serve_grpc(struct listen *l, listen_take *take, void *arg);
void listen_serve_tls(struct listen *l, listen_take *take, void *arg);
/* While is_busy() holds, the connections of TLS clients wait in the kernel's backlog. */
void listen_pace_tls(struct listen *l, bool (*is_busy)(void *arg), void *arg);
/* Only inside take(): the database whose own address the connection came to, or NULL. */
const char *listen_database(const struct listen *l, int fd);
/* Only inside take(): did the connection come to such an address? */
bool listen_is_http_only(const struct listen *l, int fd);

/*
 * Binds an address.  Connections are refused until listen_begin().  A name is bound at
 * all its addresses; 0.0.0.0 and :: both mean IPv4 and IPv6.  A stale unix socket is
 * replaced.  Errors name the address and `flag`, and both must stay valid.  Errors: BUSY
 * (in use), INVALID (not a local address, or the file is not a socket), DENIED, IO.
 */
t4_status listen_open(struct listen *l, enum listen_for which,
                      const struct listen_address *a, const char *flag,
                      struct error *error);
/* Listens on the open addresses of one kind.  BUSY: another process was faster. */
t4_status listen_begin(struct listen *l, enum listen_for which, struct error *error);
/*
 * Closes the addresses of one kind and their waiting connections.  None of them is handed
 * over after this returns.
 */
void listen_close(struct listen *l, enum listen_for which);
/*
 * For the C core: shuts down the sending side of every gRPC connection.  `answered` means
 * that no open call has started.  A GOAWAY then tells clients that they may retry.
 */
void listen_cut_grpc(struct listen *l, bool answered);

/*
 * Listens for clients on an address of one database.  If `out` is NULL, it only tries to
 * bind.  Errors are those of listen_open(), and UNAVAILABLE: too few descriptors are left.
 */
t4_status listen_add(struct listen *l, const char *database,
                     const struct listen_address *a, uint32_t unix_mode,
                     struct listen_socket **out, struct error *error);
/* Connections that were handed over stay open. */
void listen_remove(struct listen *l, struct listen_socket *s);
/* Notes that a connection, which the caller owns, can reach only this database. */
void listen_mark(struct listen *l, int fd, const char *database);
/* Ends those connections, and the ones of its addresses.  "a" includes "a/b". */
void listen_cut_database(struct listen *l, const char *database);

/* Closes everything, stops the thread and frees l.  Accepts NULL. */
void listen_stop(struct listen *l);

/* Appends the metrics t4_connections*.  A callback for http_add_metrics(). */
void listen_render_metrics(void *l, struct buffer *out);

#endif

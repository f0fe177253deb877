/*
 * tls.h - TLS for the server's addresses and for t4's own clients.  See README.md.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_TLS_TLS_H
#define API_TLS_TLS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

#include "base/buffer.h"
#include "base/env/peer.h"
#include "base/error.h"

struct tls;
struct tls_settings;
struct tls_session;
struct tls_client;
struct tls_tunnel;

/* --- the server --------------------------------------------------------------------- */

/* The HTTP/1.1 connections that probes may have, and the minimum for clients. */
#define TLS_RELAYS 64
/* Descriptors for their socket pairs, which --max-connections does not count. */
#define TLS_EXTRA_DESCRIPTORS (2 * 2 * TLS_RELAYS)

/* What an address is for.  Only the first has HTTP/2. */
enum tls_for {
    TLS_FOR_CLIENTS,
    TLS_FOR_HTTP_CLIENTS,
    TLS_FOR_PROBES,           /* they need no certificate */
    TLS_FOR_CERTIFIED_PROBES, /* they need the same as clients */
};

/* Takes over an HTTP/2 connection and its session.  Runs on a thread t4-tls. */
typedef void tls_take(void *arg, int fd, struct tls_session *session);
/* Takes over the decrypted side of an HTTP/1.1 connection, and a reference to `peer`. */
typedef void tls_pass(void *arg, enum tls_for which, int fd, struct peer *peer);

/* `set` must outlive the server.  Errors name the file and its flag. */
t4_status tls_start(const struct tls_settings *set, uint32_t client_relays,
                    tls_pass *pass, void *arg, struct tls **out, struct error *error);
/* From now on take() gets the HTTP/2 connections.  With NULL, they are closed. */
void tls_serve_http2(struct tls *t, tls_take *take, void *arg);
/* Takes over an unread connection.  `listener`: see struct peer_origin.  One thread at a time. */
void tls_accept(struct tls *t, enum tls_for which, int fd, const char *listener);
/* True while more connections wait than the threads can shake hands with soon. */
bool tls_is_busy(void *t);

#define TLS_OWNER_BYTES 256
/* The client CAs of hosted databases.  One of these runs at a time, and may block briefly. */
struct tls_cas {
    void *arg;
    /* Returns the hash of the CA for this client, and writes its database.  0: the server's. */
    uint64_t (*choose)(void *arg, int fd, const struct peer_origin *origin,
                       char owner[TLS_OWNER_BYTES]);
    bool (*read)(void *arg, const char *owner, uint64_t hash, struct buffer *pem);
};
/* With zeros, there are none.  The previous functions are not called after this. */
void tls_choose_cas(struct tls *t, const struct tls_cas *cas);
/* INVALID unless such a CA is usable. */
t4_status tls_check_ca(struct t4_slice pem, struct error *error);

/* Gives connections a second to finish, then closes them.  NULL does nothing. */
void tls_stop(struct tls *t);
/* Appends the t4_tls_* metrics; a callback for http_add_metrics(). */
void tls_render_metrics(void *t, struct buffer *out);

/* --- an established session --------------------------------------------------------- */

/* Buffers for encrypted bytes, shared by all sessions of one thread. */
struct tls_wire {
    struct buffer out; /* the caller sends and clears it after each call below */
    uint8_t *in;
};
void tls_wire_free(struct tls_wire *w);

/* Moves the session to the calling thread.  Call tls_read() next: input may be waiting. */
void tls_move(struct tls_session *s, struct tls_wire *w);
/* The client, with its verified certificate.  Valid as long as the session. */
struct peer *tls_peer(const struct tls_session *s);
/* Like recv().  Afterwards, call tls_read() until it returns 0. */
ssize_t tls_receive(struct tls_session *s, int fd);
ssize_t tls_receive_some(struct tls_session *s, int fd, size_t most);
/* Returns decrypted bytes.  0: none for now.  -1: the session has ended or failed. */
ssize_t tls_read(struct tls_session *s, uint8_t *out, size_t n);
/* False: the session has failed. */
bool tls_write(struct tls_session *s, const uint8_t *bytes, size_t n);
/* Writes close_notify. */
void tls_end(struct tls_session *s);
void tls_free(struct tls_session *s);

/* --- clients ------------------------------------------------------------------------ */

/* Paths, each NULL if not given.  Errors name them by the flags of client commands. */
struct tls_client_options {
    const char *cacert; /* NULL: trust the system's CAs */
    const char *cert, *key, *key_password_file;
    bool skip_verify;
    const char *flag_prefix; /* or NULL; with "mirror-", errors name --mirror-cert */
};

/*
 * Reads the files, and again before a connection if they have changed.  The paths must
 * outlive the result, which threads may share.
 */
t4_status tls_client_new(const struct tls_client_options *o, struct tls_client **out,
                         struct error *error);
void tls_client_free(struct tls_client *c);
/*
 * Checks the files, and returns when its chain or its last CA ends.  INT64_MAX: it has neither,
 * or a certificate for under two days that is not due for renewal yet.
 */
int64_t tls_client_end(struct tls_client *c);

/*
 * Takes over the connected socket *fd and does the handshake with `host`.  On success,
 * *fd is a new non-blocking socket for plain text, which the caller closes.  DENIED: one
 * side refused the other.  UNAVAILABLE: the connection broke or timed out.
 */
t4_status tls_tunnel_open(struct tls_client *c, int *fd, const char *host, bool http2,
                          int timeout_ms, struct tls_tunnel **out, struct error *error);
/*
 * OK while the tunnel is up; otherwise, why it has ended.  In TLS 1.3 a server refuses a
 * certificate after the client's handshake is complete, so the refusal shows up here.
 */
t4_status tls_tunnel_status(const struct tls_tunnel *t, struct error *error);
void tls_tunnel_close(struct tls_tunnel *t); /* NULL does nothing */

#endif

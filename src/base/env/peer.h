/*
 * peer.h - the client at the other end of a connection.
 *
 * A peer is created once per connection, and only its atomic fields change.  It is
 * reference-counted because a call can outlive its connection.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_ENV_PEER_H
#define BASE_ENV_PEER_H

#include <stdint.h>

#define PEER_HOST_BYTES 46 /* the longest IPv6 address */
#define PEER_PORT_BYTES 6
#define PEER_NETWORK_BYTES PEER_HOST_BYTES

struct usage_account;

/* What a connection says about the database that it is for.  Each name may be NULL. */
struct peer_origin {
    const char *listener;    /* the database whose own address it came to */
    const char *server_name; /* of TLS */
    /* The database whose client CA has verified its certificate; else the server's CAs. */
    const char *ca_owner;
    uint64_t ca_hash; /* which version of that CA */
};

struct peer {
    _Atomic uint32_t references;
    _Atomic bool closed;        /* the connection has ended; set only by our own HTTP/2 */
    char host[PEER_HOST_BYTES]; /* numeric; "unix" for a unix socket; or "unknown" */
    char port[PEER_PORT_BYTES]; /* empty unless the host is numeric */
    bool tls;
    /* The common name may serve as a user name (--client-cert-auth). */
    bool names_user;
    /* The CN of the verified client certificate, in UTF-8.  Empty if there is none. */
    const char *common_name;
    struct peer_origin origin;
    _Atomic bool was_bound; /* its common name has selected a database */
    _Atomic bool is_stale;  /* it needs a new handshake: close it after the next error */
    bool has_uid;           /* on a unix socket */
    uint32_t uid;
    int fd;         /* only to recognize the connection; it may have been closed */
    uint64_t inode; /* of the socket; 0: the client is connected to another server */
    /* base/usage sets each once.  They are references, which end with the peer. */
    struct usage_account *_Atomic address_account, *_Atomic user_account;
    /* The same: its address in the first hosted database, and the one that has admitted it. */
    struct usage_account *_Atomic guest_account, *_Atomic database;
    void (*_Atomic on_free)(struct peer *p);
    /* Calls and streams that the connection got although its account had no room. */
    _Atomic uint8_t assured[2];
};

/* Describes the other end of a socket.  The caller gets the first reference. */
struct peer *peer_new(int fd, const char *common_name);
/* The same, with a copy of *origin. */
struct peer *peer_new_from(int fd, const char *common_name,
                           const struct peer_origin *origin);
struct peer *peer_ref(struct peer *p);
/* Any thread.  NULL does nothing. */
void peer_unref(struct peer *p);
/* True for a unix socket and a loopback address. */
bool peer_is_local(const struct peer *p);
/*
 * Writes what one client is taken to control: "192.0.2.1", "2001:db8::/64" or "unix:1000".
 */
void peer_network(const struct peer *p, char out[PEER_NETWORK_BYTES]);

/*
 * Returns a duplicate of a socket that somebody else owns, or -1 if it is closed.  Its owner
 * may close the descriptor at any time, and another file may reuse it.
 */
int peer_duplicate(int fd, uint64_t inode);
/* Shuts such a socket down.  Its owner sees that as the client's leaving. */
bool peer_cut(int fd, uint64_t inode);

#endif

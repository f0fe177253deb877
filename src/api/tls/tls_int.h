/*
 * tls_int.h - what the files of api/tls share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_TLS_TLS_INT_H
#define API_TLS_TLS_INT_H

#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "api/tls/files.h"
#include "api/tls/tls.h"
#include "base/env/env.h"
#include "base/env/thread.h"
#include "base/settings/settings.h"

/* Go's rules: only alternative names count, and a wildcard is a whole label. */
#define HOST_RULES                                                                       \
    (X509_CHECK_FLAG_NEVER_CHECK_SUBJECT | X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS)

static inline uint64_t
tls_now_ms(void)
{
    return env_posix()->boot_ns(env_posix()->state) / 1000000;
}

/* --- context.c ---------------------------------------------------------------------- */

/* The parts of a context that server and client have in common. */
t4_status context_new(const SSL_METHOD *method, SSL_CTX **out, struct error *error);
t4_status context_present(SSL_CTX *ssl, const struct material *pair, const char *path,
                          struct error *error);
/* Makes each of its certificates an anchor, and tries each that has the issuer's name. */
void store_trust_like_go(X509_STORE *store);
/* Trusts the system's CAs if `cas` is empty. */
t4_status context_trust(SSL_CTX *ssl, const struct material *cas, struct error *error);

/* Identifies one version of a file. */
struct stamp {
    dev_t device;
    ino_t inode;
    off_t size;
    struct timespec changed;
};

/* Sources reload independently, so that a broken key cannot hold up a revocation. */
enum source_kind { SOURCE_PAIR, SOURCE_CAS, SOURCE_CRLS, SOURCES };
#define SOURCE_FILES 3

struct source {
    struct tls_file file;
    struct material material;          /* in use */
    struct stamp stamps[SOURCE_FILES]; /* at the last attempt to read it */
    t4_status status;                  /* of that attempt */
};

/* A context that follows its files.  It must stay in place until its last handshake is over. */
struct context {
    const SSL_METHOD *method;
    /* Sets up a new context from the sources' material. */
    t4_status (*configure)(struct context *c, SSL_CTX *ssl, struct error *error);
    const struct tls_settings *set; /* NULL for a client */
    struct tls_file key, password;
    const char *system_cas; /* the file to watch if no CA file is given, or NULL */
    struct mutex
        *lock; /* a server's threads hold it to refresh and to read the sources */
    SSL_CTX *ssl;
    struct source source[SOURCES];
    int64_t end; /* chain_expiry() of the sources */
};

/* Reads the files that *c names.  After an error, there is nothing to close. */
t4_status context_load(struct context *c, struct error *error);
/* Fills in and loads the server's context. */
t4_status context_open(struct context *c, const struct tls_settings *set,
                       struct error *error);
/* Reloads changed files and logs problems.  False: some file on disk is not in use. */
bool context_refresh(struct context *c);
void context_close(struct context *c);

#define REFRESH_MS 60000u /* keeps the metrics current while nobody connects */

/* --- expiry.c ----------------------------------------------------------------------- */

struct expiry {
    _Atomic int64_t at; /* in seconds since 1970 */
    uint64_t next_log_ms;
};

/*
 * The earliest end among the pair's certificate and its issuers in either file, or the last CA's
 * end if that is sooner.  So a CA that has been replaced does not count.  Either may be empty.
 */
int64_t chain_expiry(const struct material *pair, const struct material *cas);
/* For tls_client_end(). */
int64_t expiry_of_client(const struct context *c);
/* Sets e->at. From 14 days before, it logs `soon` or `expired` once an hour. */
void expiry_watch(struct expiry *e, int64_t at, const char *path, const char *soon,
                  const char *expired);
/* Reports a client's verified chain to base/env/ends.h. */
void expiry_note_client(struct tls_session *s, STACK_OF(X509) * chain, bool was_refused);
/* For a verification that has failed: does the same if the client's certificate has expired. */
void expiry_note_refusal(X509_STORE_CTX *store);

/* --- check.c ------------------------------------------------------------------------ */

/* Requires a client certificate, and checks it against c's CRLs and allowed names. */
void check_install(SSL_CTX *ssl, struct context *c);

/* --- cas.c -------------------------------------------------------------------------- */

#define CAS_CACHED 512

struct cached_ca {
    uint64_t hash;
    X509_STORE *store;
};

struct cas {
    struct mutex lock;
    struct tls_cas from;                /* [lock] */
    struct cached_ca cache[CAS_CACHED]; /* [lock] */
};

/* Lets the session's handshake choose among them. */
void cas_install(struct cas *c, struct tls_session *s);
/* Also empties the cache. */
void cas_set(struct cas *c, const struct tls_cas *from);

/* --- session.c ---------------------------------------------------------------------- */

struct tls_session {
    SSL *ssl;
    struct peer *peer; /* on the server, after the handshake */
    /* Until then, for the peer's origin. */
    int fd;
    char *listener, *ca_owner;
    uint64_t ca_hash;
    uint64_t end_ticket; /* of ends_present() */
    struct tls_wire *wire;
    const uint8_t *in; /* received, and not yet read by OpenSSL */
    size_t n_in;
    uint8_t *early;        /* holds `in` while the session changes threads */
    bool lacks_http2;      /* its address has none */
    bool starved;          /* OpenSSL's last call ran out of input */
    unsigned long failure; /* OpenSSL's error that ended the session, or 0 */
};

/* NULL: out of memory. */
struct tls_session *session_new(SSL_CTX *context, struct tls_wire *w);
enum handshake { HANDSHAKE_MORE, HANDSHAKE_DONE, HANDSHAKE_FAILED };
enum handshake session_handshake(struct tls_session *s);
/* Why the session failed. */
const char *session_failure(const struct tls_session *s);
/* Sets s->peer after the handshake. */
void session_identify(struct tls_session *s, int fd, bool names_user);
enum protocol { PROTOCOL_UNKNOWN, PROTOCOL_HTTP1, PROTOCOL_HTTP2, PROTOCOL_CLOSED };
/* Goes by ALPN if that chose h2, else by the first bytes, which stay unread. */
enum protocol session_protocol(struct tls_session *s);
/* Copies unread input out of the thread's buffer, which the next connection overwrites. */
void session_keep_input(struct tls_session *s);

/* --- relay.c ------------------------------------------------------------------------ */

/* One direction of a relay. */
struct flow {
    struct buffer pending; /* the receiver has not accepted it yet */
    bool ended;            /* the sender has finished */
    bool shut;             /* and the receiver has been told */
};

struct relay {
    struct tls_session *session;
    int fd;              /* the network socket */
    int plain;           /* our end of the socket pair; -1 before relay_begin() */
    struct flow in, out; /* from and to the network */
};

/* Creates the socket pair and returns its other end, or -1.  Call relay_turn() next. */
int relay_begin(struct relay *r);
/* Moves bytes both ways without blocking.  False: a socket or the session has failed. */
bool relay_turn(struct relay *r);
/* Passes on the end of each finished direction.  True: both are finished. */
bool relay_shut(struct relay *r);
/* Sends what the session has written.  False: the connection is lost. */
bool relay_flush(struct relay *r);
/* The poll() events to wait for on the socket that feeds `from` and drains `to`. */
short relay_events(const struct flow *from, const struct flow *to);
void relay_close(struct relay *r);

#endif

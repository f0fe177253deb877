/*
 * session.c - encrypts and decrypts one connection.
 *
 * OpenSSL reads what tls_receive() got and writes into the thread's wire.  It never
 * blocks, and never sees a socket.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <string.h>
#include <sys/socket.h>

#include <openssl/err.h>

#include "api/tls/tls_int.h"
#include "base/env/ends.h"
#include "base/memory.h"

#define IN_BYTES 65536u

/* --- OpenSSL's reads and writes -------------------------------------------------------- */

static int
on_read(BIO *b, char *out, int n)
{
    struct tls_session *s = BIO_get_data(b);
    size_t take = s->n_in < (size_t)n ? s->n_in : (size_t)n;

    BIO_clear_retry_flags(b);
    if (take == 0) {
        s->starved = true;
        BIO_set_retry_read(b);
        return -1;
    }
    memcpy(out, s->in, take);
    s->in += take;
    s->n_in -= take;
    return (int)take;
}

static int
on_write(BIO *b, const char *bytes, int n)
{
    struct tls_session *s = BIO_get_data(b);

    BIO_clear_retry_flags(b);
    buffer_append(&s->wire->out, bytes, (size_t)n);
    return n;
}

static long
on_control(BIO *b, int command, long number, void *pointer)
{
    (void)b;
    (void)number;
    (void)pointer;
    return command == BIO_CTRL_FLUSH;
}

static int
on_create(BIO *b)
{
    BIO_set_init(b, 1);
    return 1;
}

static BIO_METHOD *method;

static void
create_method(void)
{
    method = BIO_meth_new(BIO_get_new_index() | BIO_TYPE_SOURCE_SINK, "t4 wire");
    if (method == NULL)
        return;
    BIO_meth_set_read(method, on_read);
    BIO_meth_set_write(method, on_write);
    BIO_meth_set_ctrl(method, on_control);
    BIO_meth_set_create(method, on_create);
}

/*
 * After a read that returned nothing: has the session ended, or does it need more input?
 * SSL_get_error() would be misled by errors that other code left in the thread's queue.
 */
static bool
has_ended(struct tls_session *s)
{
    if (s->starved)
        return false;
    if (s->failure == 0)
        s->failure = ERR_peek_last_error();
    ERR_clear_error();
    return true;
}

/* --- lifetime ------------------------------------------------------------------------------- */

struct tls_session *
session_new(SSL_CTX *context, struct tls_wire *w)
{
    struct tls_session *s = mem_zalloc(sizeof *s);
    static CRYPTO_ONCE once = CRYPTO_ONCE_STATIC_INIT;
    BIO *b;

    CRYPTO_THREAD_run_once(&once, create_method);
    b = method != NULL ? BIO_new(method) : NULL;
    s->ssl = SSL_new(context);
    s->wire = w;
    if (s->ssl == NULL || b == NULL) {
        BIO_free(b);
        tls_free(s);
        return NULL;
    }
    BIO_set_data(b, s);
    SSL_set_bio(s->ssl, b, b);
    SSL_set_app_data(s->ssl, s);
    if (SSL_is_server(s->ssl))
        SSL_set_accept_state(s->ssl);
    else
        SSL_set_connect_state(s->ssl);
    return s;
}

void
tls_free(struct tls_session *s)
{
    if (s == NULL)
        return;
    SSL_free(s->ssl);
    ends_release(s->end_ticket);
    peer_unref(s->peer);
    mem_free(s->listener);
    mem_free(s->ca_owner);
    mem_free(s->early);
    mem_free(s);
}

void
session_keep_input(struct tls_session *s)
{
    uint8_t *early = mem_alloc(s->n_in + 1);

    memcpy(early, s->in, s->n_in);
    mem_free(s->early);
    s->in = s->early = early;
}

void
tls_move(struct tls_session *s, struct tls_wire *w)
{
    s->wire = w;
}

void
tls_wire_free(struct tls_wire *w)
{
    buffer_free(&w->out);
    mem_free(w->in);
}

/* --- the handshake ------------------------------------------------------------------------- */

enum handshake
session_handshake(struct tls_session *s)
{
    s->starved = false;
    if (SSL_do_handshake(s->ssl) == 1)
        return HANDSHAKE_DONE;
    return has_ended(s) ? HANDSHAKE_FAILED : HANDSHAKE_MORE;
}

const char *
session_failure(const struct tls_session *s)
{
    const char *reason = ERR_reason_error_string(s->failure);

    if (ERR_GET_REASON(s->failure) == SSL_R_CERTIFICATE_VERIFY_FAILED)
        return X509_verify_cert_error_string(SSL_get_verify_result(s->ssl));
    return reason != NULL ? reason : "the connection was closed";
}

/*
 * Like Go, takes the last CN of a subject that has several.  Returns NULL for a name that
 * contains a NUL byte: "root\0x" must not pass for "root".
 */
unsigned char *
certificate_common_name(const X509 *certificate)
{
    const X509_NAME *subject = X509_get_subject_name(certificate);
    unsigned char *name = NULL;
    int last = -1, next, n;

    while ((next = X509_NAME_get_index_by_NID(subject, NID_commonName, last)) >= 0)
        last = next;
    if (last < 0)
        return NULL;
    n = ASN1_STRING_to_UTF8(&name,
                            X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, last)));
    if (n > 0 && memchr(name, '\0', (size_t)n) == NULL)
        return name;
    OPENSSL_free(name);
    ERR_clear_error();
    return NULL;
}

void
session_identify(struct tls_session *s, int fd, bool names_user)
{
    const X509 *certificate = SSL_get0_peer_certificate(s->ssl);
    bool verified = certificate != NULL && SSL_get_verify_result(s->ssl) == X509_V_OK;
    unsigned char *name = verified ? certificate_common_name(certificate) : NULL;
    const struct peer_origin origin = {
        .listener = s->listener,
        .server_name = SSL_get_servername(s->ssl, TLSEXT_NAMETYPE_host_name),
        .ca_owner = s->ca_owner,
        .ca_hash = verified ? s->ca_hash : 0};

    s->peer = peer_new_from(fd, name != NULL ? (const char *)name : "", &origin);
    s->peer->tls = true;
    s->peer->names_user = (names_user || s->ca_owner != NULL) && name != NULL;
    OPENSSL_free(name);
    if (verified && SSL_get0_verified_chain(s->ssl) != NULL)
        expiry_note_client(s, SSL_get0_verified_chain(s->ssl), false);
}

struct peer *
tls_peer(const struct tls_session *s)
{
    return s->peer;
}

enum protocol
session_protocol(struct tls_session *s)
{
    static const char preface[] = "PRI * HTTP/2";
    char first[sizeof preface - 1];
    const unsigned char *chosen;
    unsigned length;
    int n;

    SSL_get0_alpn_selected(s->ssl, &chosen, &length);
    if (length == 2 && memcmp(chosen, "h2", 2) == 0)
        return PROTOCOL_HTTP2;
    s->starved = false;
    n = SSL_peek(s->ssl, first, sizeof first);
    if (n > 0)
        return memcmp(first, preface, (size_t)n) == 0 ? PROTOCOL_HTTP2 : PROTOCOL_HTTP1;
    return has_ended(s) ? PROTOCOL_CLOSED : PROTOCOL_UNKNOWN;
}

/* --- bytes --------------------------------------------------------------------------------- */

ssize_t
tls_receive(struct tls_session *s, int fd)
{
    return tls_receive_some(s, fd, IN_BYTES);
}

ssize_t
tls_receive_some(struct tls_session *s, int fd, size_t most)
{
    struct tls_wire *w = s->wire;
    ssize_t n;

    if (w->in == NULL)
        w->in = mem_alloc(IN_BYTES);
    mem_free(s->early);
    s->early = NULL;
    n = recv(fd, w->in, most < IN_BYTES ? most : IN_BYTES, MSG_DONTWAIT);
    s->in = w->in;
    s->n_in = n > 0 ? (size_t)n : 0;
    return n;
}

ssize_t
tls_read(struct tls_session *s, uint8_t *out, size_t n)
{
    int r;

    /* SSL_read() would allocate a buffer just to find nothing. */
    if (s->n_in == 0 && !SSL_has_pending(s->ssl))
        return 0;
    s->starved = false;
    r = SSL_read(s->ssl, out, (int)n);
    if (r > 0)
        return r;
    return has_ended(s) ? -1 : 0;
}

bool
tls_write(struct tls_session *s, const uint8_t *bytes, size_t n)
{
    if (n == 0 || SSL_write(s->ssl, bytes, (int)n) > 0)
        return true;
    ERR_clear_error();
    return false;
}

void
tls_end(struct tls_session *s)
{
    if (SSL_is_init_finished(s->ssl))
        SSL_shutdown(s->ssl);
    ERR_clear_error();
}

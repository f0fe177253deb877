/*
 * tunnel.c - the client's side of TLS.
 *
 * gRPC's C core has TLS of its own, but it reads only PEM and reports a refusal as "Socket
 * closed".  So the client does the handshake here, and a thread relays the connection.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include <openssl/err.h>

#include "api/tls/tls_int.h"
#include "base/env/thread.h"
#include "base/memory.h"

struct tls_client {
    bool skip_verify;
    char cert[24], key[24], cacert[24]; /* the names of the flags */
    struct mutex lock;                  /* only the log's lock nests inside it */
    struct context context;             /* [lock] */
};

struct tls_tunnel {
    const struct tls_client *client;
    struct relay relay; /* the thread's, until `ended` */
    struct tls_wire wire;
    struct thread thread;
    _Atomic bool ended, closing;
};

/* --- credentials -------------------------------------------------------------------- */

static t4_status
configure_client(struct context *c, SSL_CTX *ssl, struct error *error)
{
    const struct source *pair = &c->source[SOURCE_PAIR];
    t4_status status = T4_OK;

    if (!container_of(c, struct tls_client, context)->skip_verify) {
        SSL_CTX_set_verify(ssl, SSL_VERIFY_PEER, NULL);
        status = context_trust(ssl, &c->source[SOURCE_CAS].material, error);
    }
    if (status == T4_OK && pair->file.path != NULL)
        status = context_present(ssl, &pair->material, pair->file.path, error);
    return status;
}

t4_status
tls_client_new(const struct tls_client_options *o, struct tls_client **out,
               struct error *error)
{
    const char *system_cas = getenv(X509_get_default_cert_file_env());
    const char *prefix = o->flag_prefix != NULL ? o->flag_prefix : "";
    struct tls_client *c;

    *out = NULL;
    if (o->key != NULL && o->cert == NULL)
        return error_set(error, T4_E_INVALID, "--%skey needs --%scert", prefix, prefix);
    c = mem_zalloc(sizeof *c);
    c->skip_verify = o->skip_verify;
    snprintf(c->cert, sizeof c->cert, "%scert", prefix);
    snprintf(c->key, sizeof c->key, "%skey", prefix);
    snprintf(c->cacert, sizeof c->cacert, "%scacert", prefix);
    c->context = (struct context){
        .method = TLS_client_method(),
        .configure = configure_client,
        .source = {[SOURCE_PAIR].file = {c->cert, o->cert},
                   [SOURCE_CAS].file = {c->cacert, o->cacert}},
        .key = {c->key, o->key},
        .password = {"key-password-file", o->key_password_file},
        .system_cas = system_cas != NULL ? system_cas : X509_get_default_cert_file()};
    if (context_load(&c->context, error) != T4_OK) {
        mem_free(c);
        return error->status;
    }
    mutex_init(&c->lock);
    *out = c;
    return T4_OK;
}

void
tls_client_free(struct tls_client *c)
{
    if (c == NULL)
        return;
    context_close(&c->context);
    mutex_destroy(&c->lock);
    mem_free(c);
}

int64_t
tls_client_end(struct tls_client *c)
{
    int64_t end;

    mutex_lock(&c->lock);
    context_refresh(&c->context);
    end = expiry_of_client(&c->context);
    mutex_unlock(&c->lock);
    return end;
}

/* A mirror or a watch outlives its certificates, so each connection checks the files. */
static struct tls_session *
client_session(struct tls_client *c, struct tls_wire *w)
{
    struct tls_session *s;

    mutex_lock(&c->lock);
    context_refresh(&c->context);
    s = session_new(c->context.ssl, w);
    mutex_unlock(&c->lock);
    return s;
}

/* --- why a connection failed -------------------------------------------------------- */

static t4_status
hint_at_verification(const struct tls_client *c, long result, struct error *error)
{
    switch (result) {
    case X509_V_ERR_HOSTNAME_MISMATCH:
    case X509_V_ERR_IP_ADDRESS_MISMATCH:
        return error_hint(error, "connect by a name that the certificate lists, or add "
                                 "this one with t4 cert --host");
    case X509_V_ERR_CERT_HAS_EXPIRED:
    case X509_V_ERR_CERT_NOT_YET_VALID:
        return error_hint(
            error, "renew the server's certificate, or check this machine's clock");
    case X509_V_ERR_INVALID_PURPOSE:
        return error_hint(error, "the server needs a certificate issued for servers");
    default: return error_hint(error, "give the server's CA with --%s", c->cacert);
    }
}

static t4_status
hint_at_alert(const struct tls_client *c, int alert, bool has_certificate,
              struct error *error)
{
    switch (alert) {
    case SSL_AD_UNKNOWN_CA:
    case SSL_AD_DECRYPT_ERROR:
        return error_hint(error, "use a --%s issued by a CA that the server trusts",
                          c->cert);
    case SSL_AD_CERTIFICATE_REVOKED:
    case SSL_AD_CERTIFICATE_EXPIRED:
        return error_hint(error, "get a new client certificate");
    case SSL_AD_UNSUPPORTED_CERTIFICATE:
        return error_hint(error, "use a --%s issued for clients", c->cert);
    default:
        if (has_certificate)
            return error_hint(error, "the server's log has the details");
        return error_hint(error, "give a client certificate with --%s and --%s", c->cert,
                          c->key);
    }
}

static t4_status
explain(const struct tls_tunnel *t, struct error *error)
{
    const struct tls_session *s = t->relay.session;
    int reason = ERR_GET_REASON(s->failure), alert = reason - SSL_AD_REASON_OFFSET;

    if (s->failure == 0)
        return error_set(error, T4_E_UNAVAILABLE, "the server closed the connection");
    if (reason == SSL_R_CERTIFICATE_VERIFY_FAILED) {
        error_set(error, T4_E_DENIED, "cannot verify the server's certificate: %s",
                  session_failure(s));
        return hint_at_verification(t->client, SSL_get_verify_result(s->ssl), error);
    }
    if (reason == SSL_R_WRONG_VERSION_NUMBER && SSL_get_current_cipher(s->ssl) == NULL) {
        error_set(error, T4_E_DENIED, "this address does not speak TLS");
        return error_hint(
            error, "connect with http://, or start the server with --client-tls-cert");
    }
    if (alert < SSL_AD_HANDSHAKE_FAILURE || alert > UINT8_MAX ||
        alert == SSL_AD_INTERNAL_ERROR)
        return error_set(error, T4_E_UNAVAILABLE, "TLS failed: %s", session_failure(s));
    error_set(error, T4_E_DENIED, "the server refused the TLS connection: %s",
              alert == SSL_AD_CERTIFICATE_REQUIRED ? "certificate required"
                                                   : SSL_alert_desc_string_long(alert));
    return hint_at_alert(t->client, alert, SSL_get_certificate(s->ssl) != NULL, error);
}

/* --- tunnels ------------------------------------------------------------------------ */

static bool
configure(SSL *ssl, const char *host, bool http2)
{
    const char *alpn = http2 ? "\x02h2" : "\x08http/1.1";

    SSL_set_hostflags(ssl, HOST_RULES);
    if (SSL_set_alpn_protos(ssl, (const uint8_t *)alpn, (unsigned)strlen(alpn)) != 0)
        return false;
    return X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), host) == 1 ||
           (X509_VERIFY_PARAM_set1_host(SSL_get0_param(ssl), host, 0) == 1 &&
            SSL_set_tlsext_host_name(ssl, (uintptr_t)host) == 1);
}

static t4_status
handshake(struct tls_tunnel *t, int timeout_ms, struct error *error)
{
    struct relay *r = &t->relay;

    for (uint64_t deadline = tls_now_ms() + (uint64_t)timeout_ms;;) {
        enum handshake step = session_handshake(r->session);
        struct pollfd p = {.fd = r->fd};
        uint64_t now = tls_now_ms();
        ssize_t n;

        relay_flush(r); /* if it fails, the next read tells why */
        if (step != HANDSHAKE_MORE)
            return step == HANDSHAKE_DONE ? T4_OK : explain(t, error);
        p.events = relay_events(&r->in, &r->out);
        if (now >= deadline || poll(&p, 1, (int)(deadline - now)) == 0)
            return error_set(error, T4_E_UNAVAILABLE, "the TLS handshake timed out");
        n = tls_receive(r->session, r->fd);
        if (n == 0 || (n < 0 && errno != EAGAIN)) {
            explain(t, error);
            return error_hint(error,
                              "if this address does not speak TLS, connect with http://");
        }
    }
}

static bool
is_finished(const struct flow *f)
{
    return f->ended && f->pending.len == 0;
}

static struct pollfd
poll_entry(int fd, short events)
{
    return (struct pollfd){.fd = events != 0 ? fd : -1, .events = events};
}

static void *
tunnel_main(void *arg)
{
    struct tls_tunnel *t = arg;
    struct relay *r = &t->relay;

    while (!atomic_load(&t->closing)) {
        struct pollfd p[2];

        if (!relay_turn(r)) {
            relay_turn(r); /* a failed send can overtake the alert that explains it */
            break;
        }
        if (is_finished(&r->in) || r->out.ended)
            break;
        p[0] = poll_entry(r->fd, relay_events(&r->in, &r->out));
        p[1] = poll_entry(r->plain, relay_events(&r->out, &r->in));
        poll(p, 2, -1);
    }
    atomic_store(&t->ended, true); /* before the caller sees its socket end */
    shutdown(r->plain, SHUT_RDWR);
    return NULL;
}

static void
tunnel_free(struct tls_tunnel *t)
{
    relay_close(&t->relay);
    tls_wire_free(&t->wire);
    mem_free(t);
}

t4_status
tls_tunnel_open(struct tls_client *c, int *fd, const char *host, bool http2,
                int timeout_ms, struct tls_tunnel **out, struct error *error)
{
    struct tls_tunnel *t = mem_zalloc(sizeof *t);
    struct relay *r = &t->relay;
    t4_status status;

    t->client = c;
    *r = (struct relay){.session = client_session(c, &t->wire), .fd = *fd, .plain = -1};
    *fd = -1;
    *out = NULL;
    if (r->session == NULL || !configure(r->session->ssl, host, http2))
        status = error_set(error, T4_E_INTERNAL, "cannot set up TLS: %s", tls_reason());
    else
        status = handshake(t, timeout_ms, error);
    if (status == T4_OK && (*fd = relay_begin(r)) < 0)
        status =
            error_set(error, T4_E_IO, "cannot create a socket pair: %s", strerror(errno));
    if (status != T4_OK) {
        tunnel_free(t);
        return status;
    }
    thread_start(&t->thread, "t4-tunnel", tunnel_main, t);
    *out = t;
    return T4_OK;
}

t4_status
tls_tunnel_status(const struct tls_tunnel *t, struct error *error)
{
    return atomic_load(&t->ended) ? explain(t, error) : T4_OK;
}

void
tls_tunnel_close(struct tls_tunnel *t)
{
    if (t == NULL)
        return;
    atomic_store(&t->closing, true);
    shutdown(t->relay.plain, SHUT_RDWR); /* the thread waits for one of the two */
    shutdown(t->relay.fd, SHUT_RDWR);
    thread_join(&t->thread);
    tunnel_free(t);
}

/*
 * context.c - builds OpenSSL contexts, and rebuilds them when a file changes.
 *
 * A certificate and its key are rarely replaced in one step.  So while new files are
 * unusable, the previous ones stay in use.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>
#include <sys/stat.h>
#include <time.h>

#include <openssl/err.h>

#include "api/tls/tls_int.h"
#include "base/log.h"

/* For TLS 1.2: forward secrecy and authenticated encryption, as HTTP/2 requires. */
#define DEFAULT_CIPHERS "ECDHE+AESGCM:ECDHE+CHACHA20"

/* --- for server and client ---------------------------------------------------------- */

t4_status
context_new(const SSL_METHOD *method, SSL_CTX **out, struct error *error)
{
    SSL_CTX *ssl = *out = SSL_CTX_new(method);

    if (ssl == NULL)
        return error_set(error, T4_E_NOMEM, "cannot set up TLS: %s", tls_reason());
    SSL_CTX_set_min_proto_version(ssl, TLS1_2_VERSION);
    /* No resumption: it would skip the check against a new revocation list. */
    SSL_CTX_set_options(ssl, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_TICKET);
    SSL_CTX_set_session_cache_mode(ssl, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_num_tickets(ssl, 0);
    /* Idle sessions hold no buffers, and the chain is exactly the configured one. */
    SSL_CTX_set_mode(ssl, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_NO_AUTO_CHAIN);
    return T4_OK;
}

t4_status
context_present(SSL_CTX *ssl, const struct material *pair, const char *path,
                struct error *error)
{
    bool good = SSL_CTX_use_certificate(ssl, sk_X509_value(pair->certificates, 0)) == 1 &&
                SSL_CTX_use_PrivateKey(ssl, pair->key) == 1;

    for (int i = 1; good && i < sk_X509_num(pair->certificates); i++)
        good = SSL_CTX_add1_chain_cert(ssl, sk_X509_value(pair->certificates, i)) == 1;
    if (good)
        return T4_OK;
    error_set(error, T4_E_INVALID, "cannot use the certificate in %s: %s", path,
              tls_reason());
    return error_hint(error, "issue a new one, for example with t4 cert");
}

static bool
is_current(const X509 *c)
{
    time_t now = time(NULL);

    return ASN1_TIME_cmp_time_t(X509_get0_notBefore(c), now) <= 0 &&
           ASN1_TIME_cmp_time_t(X509_get0_notAfter(c), now) >= 0;
}

#if OPENSSL_VERSION_MAJOR >= 4
typedef const X509 issued_certificate;
#else
typedef X509 issued_certificate;
#endif

/*
 * During a rotation, two trusted CAs have the same name.  Without a key identifier, OpenSSL
 * takes the first and fails on the signature.  Go tries each, and so does this.  Of a CA and
 * its renewal, it takes the later one, so that the old one's end raises no alarm.
 */
static int
find_issuer(X509 **issuer, X509_STORE_CTX *store, issued_certificate *c)
{
    STACK_OF(X509) *named = X509_STORE_CTX_get1_certs(store, X509_get_issuer_name(c));
    X509 *signer = NULL;
    bool found;

    ERR_set_mark();
    for (int i = 0; sk_X509_num(named) > 1 && i < sk_X509_num(named); i++) {
        X509 *ca = sk_X509_value(named, i);

        if ((signer == NULL || !is_current(signer) ||
             (is_current(ca) && certificate_end(ca) > certificate_end(signer))) &&
            X509_verify(c, X509_get0_pubkey(ca)) == 1)
            signer = ca;
    }
    ERR_pop_to_mark();
    found = signer != NULL && X509_up_ref(signer) == 1;
    sk_X509_pop_free(named, X509_free);
    if (!found)
        return X509_STORE_CTX_get1_issuer(issuer, store, c);
    *issuer = signer;
    return 1;
}

void
store_trust_like_go(X509_STORE *store)
{
    X509_STORE_set_flags(store, X509_V_FLAG_PARTIAL_CHAIN);
    X509_STORE_set_get_issuer(store, find_issuer);
}

t4_status
context_trust(SSL_CTX *ssl, const struct material *cas, struct error *error)
{
    bool good = cas->certificates != NULL || SSL_CTX_set_default_verify_paths(ssl) == 1;

    store_trust_like_go(SSL_CTX_get_cert_store(ssl));
    for (int i = 0; good && i < sk_X509_num(cas->certificates); i++) {
        X509 *ca = sk_X509_value(cas->certificates, i);

        /* A server announces its CAs, so that clients can pick a certificate. */
        good = X509_STORE_add_cert(SSL_CTX_get_cert_store(ssl), ca) == 1 &&
               SSL_CTX_add_client_CA(ssl, ca) == 1;
    }
    return good ? T4_OK
                : error_set(error, T4_E_INVALID, "cannot load the trusted CAs: %s",
                            tls_reason());
}

/* --- the server's protocol ---------------------------------------------------------- */

/* Appends OpenSSL's name for one of Go's.  The suites of TLS 1.3 are not configurable. */
static t4_status
add_cipher(struct buffer *list, const char *at, size_t n, struct error *error)
{
    bool abbreviated = n > 8 && strncmp(at + n - 8, "POLY1305", 8) == 0;
    const char *known;
    char name[80];

    snprintf(name, sizeof name, "%.*s%s", n < 64 ? (int)n : 64, at,
             abbreviated ? "_SHA256" : "");
    known = OPENSSL_cipher_name(name);
    if (strcmp(known, "(NONE)") == 0 || strstr(name, "NULL") != NULL ||
        strstr(name, "anon") != NULL) {
        error_set(error, T4_E_INVALID, "--cipher-suites: %s is unknown or insecure",
                  name);
        return error_hint(
            error, "use IANA names such as TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256");
    }
    if (strncmp(known, "TLS_", 4) != 0) {
        buffer_append(list, known, strlen(known));
        buffer_append_u8(list, ':');
    }
    return T4_OK;
}

static t4_status
choose_ciphers(SSL_CTX *ssl, const char *names, struct error *error)
{
    struct buffer list = {0};
    t4_status status = T4_OK;

    while (status == T4_OK && *(names += strspn(names, ", ")) != '\0') {
        size_t n = strcspn(names, ", ");

        status = add_cipher(&list, names, n, error);
        names += n;
    }
    buffer_append_u8(&list, '\0');
    if (list.len == 1 && SSL_CTX_get_max_proto_version(ssl) == TLS1_3_VERSION)
        SSL_CTX_set_min_proto_version(ssl, TLS1_3_VERSION); /* none is left for 1.2 */
    else if (status == T4_OK && SSL_CTX_set_cipher_list(ssl, (char *)list.data) != 1)
        status = error_set(error, T4_E_INVALID,
                           "--cipher-suites has no suite for TLS 1.2: %s", tls_reason());
    buffer_free(&list);
    return status;
}

/* Browsers refuse HTTP/2 over other ciphers (RFC 9113, section 9.2.2). */
static bool
suits_http2(const SSL_CIPHER *cipher)
{
    return cipher == NULL ||
           (SSL_CIPHER_is_aead(cipher) && SSL_CIPHER_get_kx_nid(cipher) != NID_kx_rsa);
}

/* A proxy that offers both protocols needs h2 for gRPC.  Pages work over either. */
static int
on_alpn(SSL *ssl, const unsigned char **out, unsigned char *n_out,
        const unsigned char *offered, unsigned n, void *arg)
{
    static const unsigned char orders[][13] = {"\x08http/1.1\x02h2",
                                               "\x02h2\x08http/1.1"};
    const struct tls_session *s = SSL_get_app_data(ssl);
    const unsigned char *wanted =
        orders[!s->lacks_http2 && suits_http2(SSL_get_pending_cipher(ssl))];
    unsigned char *chosen;

    (void)arg;
    if (SSL_select_next_proto(&chosen, n_out, wanted, sizeof orders[0] - 1, offered, n) !=
        OPENSSL_NPN_NEGOTIATED)
        return SSL_TLSEXT_ERR_NOACK;
    *out = chosen;
    return SSL_TLSEXT_ERR_OK;
}

static t4_status
configure_server(struct context *c, SSL_CTX *ssl, struct error *error)
{
    static const int versions[] = {TLS1_2_VERSION, TLS1_3_VERSION};
    const struct tls_settings *set = c->set;
    t4_status status;

    SSL_CTX_set_min_proto_version(ssl, versions[set->min_version]);
    SSL_CTX_set_max_proto_version(ssl, versions[set->max_version]);
    SSL_CTX_set_options(ssl, SSL_OP_CIPHER_SERVER_PREFERENCE);
    SSL_CTX_set_cipher_list(ssl, DEFAULT_CIPHERS);
    SSL_CTX_set_alpn_select_cb(ssl, on_alpn, NULL);
    status =
        context_present(ssl, &c->source[SOURCE_PAIR].material, set->cert_file, error);
    if (status == T4_OK && set->ciphers != NULL)
        status = choose_ciphers(ssl, set->ciphers, error);
    if (status == T4_OK && (set->ca_file != NULL || set->client_certificates)) {
        status = context_trust(ssl, &c->source[SOURCE_CAS].material, error);
        check_install(ssl, c);
    }
    return status;
}

/* --- the files ---------------------------------------------------------------------- */

/* Replaces c->ssl with a context built from the current sources. */
static t4_status
rebuild(struct context *c, struct error *error)
{
    SSL_CTX *ssl;
    t4_status status = context_new(c->method, &ssl, error);

    if (status == T4_OK)
        status = c->configure(c, ssl, error);
    if (status != T4_OK) {
        SSL_CTX_free(ssl);
        return status;
    }
    SSL_CTX_free(c->ssl); /* open sessions keep their reference */
    c->ssl = ssl;
    c->end =
        chain_expiry(&c->source[SOURCE_PAIR].material, &c->source[SOURCE_CAS].material);
    return T4_OK;
}

/* The file whose change reloads a source, or NULL. */
static const char *
path_of(const struct context *c, enum source_kind kind)
{
    const char *given = c->source[kind].file.path;

    return given == NULL && kind == SOURCE_CAS ? c->system_cas : given;
}

/* Updates the stamps of a source, and returns whether they have changed. */
static bool
restamp(struct context *c, enum source_kind kind)
{
    const char *const paths[SOURCE_FILES] = {
        path_of(c, kind), kind == SOURCE_PAIR ? c->key.path : NULL, c->password.path};
    struct stamp now[SOURCE_FILES];
    bool changed;

    memset(now, 0, sizeof now);
    for (int i = 0; paths[0] != NULL && i < SOURCE_FILES; i++) {
        struct stat found;

        /* A pipe can be read only once, so it never counts as changed. */
        if (paths[i] == NULL || stat(paths[i], &found) != 0 || !S_ISREG(found.st_mode))
            continue;
        now[i].device = found.st_dev;
        now[i].inode = found.st_ino;
        now[i].size = found.st_size;
        now[i].changed = found.st_ctim; /* unlike mtime, it sees cp -p and chmod */
    }
    changed = memcmp(now, c->source[kind].stamps, sizeof now) != 0;
    memcpy(c->source[kind].stamps, now, sizeof now);
    return changed;
}

static t4_status
read_source(struct context *c, enum source_kind kind, struct error *error)
{
    const struct tls_file file = c->source[kind].file;
    struct material *m = &c->source[kind].material;

    if (file.path == NULL)
        return T4_OK;
    if (kind == SOURCE_PAIR)
        return material_read_pair(m, file, c->key, c->password, error);
    return material_read(m, kind == SOURCE_CAS ? MATERIAL_CERTIFICATE : MATERIAL_CRL,
                         file, c->password, error);
}

t4_status
context_load(struct context *c, struct error *error)
{
    t4_status status = T4_OK;

    for (enum source_kind kind = 0; kind < SOURCES && status == T4_OK; kind++) {
        restamp(c, kind);
        status = read_source(c, kind, error);
    }
    if (status == T4_OK)
        status = rebuild(c, error);
    if (status != T4_OK)
        context_close(c);
    return status;
}

t4_status
context_open(struct context *c, const struct tls_settings *set, struct error *error)
{
    *c = (struct context){
        .method = TLS_server_method(),
        .configure = configure_server,
        .set = set,
        .source = {[SOURCE_PAIR].file = {"client-tls-cert", set->cert_file},
                   [SOURCE_CAS].file = {"client-tls-ca", set->ca_file},
                   [SOURCE_CRLS].file = {"client-crl-file", set->crl_file}},
        .key = {"client-tls-key", set->key_file},
        .password = {"client-tls-key-password-file", set->key_password_file}};
    return context_load(c, error);
}

static void
reload(struct context *c, enum source_kind kind, bool log_failure)
{
    struct source *s = &c->source[kind];
    struct material previous = s->material;
    struct error error = {0};

    s->material = (struct material){0};
    s->status = read_source(c, kind, &error);
    if (s->status == T4_OK)
        s->status = rebuild(c, &error);
    if (s->status == T4_OK) {
        material_free(&previous);
        LOG_INFO("reloaded a TLS file", "file", path_of(c, kind), NULL);
        return;
    }
    material_free(&s->material);
    s->material = previous;
    if (log_failure)
        LOG_WARN("cannot reload a TLS file; its previous version stays in use", "reason",
                 error.message, "remedy", error.hint, NULL);
}

bool
context_refresh(struct context *c)
{
    bool current = true;

    for (enum source_kind kind = 0; kind < SOURCES; kind++) {
        bool changed = restamp(c, kind);

        /* A read error, such as a lack of descriptors, can pass without any change. */
        if (changed || c->source[kind].status == T4_E_IO)
            reload(c, kind, changed);
        current = current && c->source[kind].status == T4_OK;
    }
    return current;
}

void
context_close(struct context *c)
{
    for (enum source_kind kind = 0; kind < SOURCES; kind++)
        material_free(&c->source[kind].material);
    SSL_CTX_free(c->ssl);
    c->ssl = NULL;
}

/*
 * mutual.c - see mutual.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/tls/mutual.h"

#include <inttypes.h>
#include <openssl/err.h>
#include <openssl/pem.h>

#include "api/tls/tls_int.h"
#include "base/env/file.h"
#include "base/env/thread.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/metrics.h"

#define KEY_FILE "peer.key"
#define RELOAD_MS 1000 /* a handshake rereads the user's files at most this often */

struct mutual_tls {
    const struct peers_settings *set;
    const char *dir; /* has KEY_FILE during the change to a CA */
    _Atomic bool accepts_keys;
    _Atomic bool reload_failed;
    struct mutex lock;    /* protects the rest */
    struct expiry expiry; /* its date needs no lock */
    SSL_CTX *ssl;
    uint64_t loaded_ms;
};

/* The session keeps the store's error, even if the handshake goes on. */
static int
verify_peer(X509_STORE_CTX *store, void *arg)
{
    const struct mutual_tls *m = arg;
    bool is_certified;

    ERR_set_mark();
    is_certified = mutual_has_ca(m) && X509_verify_cert(store) > 0;
    ERR_pop_to_mark();
    if (!is_certified && X509_STORE_CTX_get_error(store) == X509_V_OK)
        X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_UNTRUSTED);
    return is_certified || m->accepts_keys;
}

/* Replaces m->ssl. `cas` is NULL if fingerprints identify the peers. */
static t4_status
build_context(struct mutual_tls *m, const struct material *pair, const char *path,
              const struct material *cas, struct error *error)
{
    SSL_CTX *ssl;
    t4_status st = context_new(TLS_method(), &ssl, error);

    if (st == T4_OK)
        st = context_present(ssl, pair, path, error);
    if (st == T4_OK && cas != NULL)
        st = context_trust(ssl, cas, error);
    if (st != T4_OK) {
        SSL_CTX_free(ssl);
        return st;
    }
    SSL_CTX_set_min_proto_version(ssl, TLS1_3_VERSION);
    SSL_CTX_clear_mode(ssl, SSL_MODE_RELEASE_BUFFERS); /* peers are few and busy */
    SSL_CTX_set_verify(ssl, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    /* A client certificate from the same CA must not pass for a server. */
    SSL_CTX_set_purpose(ssl, X509_PURPOSE_SSL_SERVER);
    SSL_CTX_set_cert_verify_callback(ssl, verify_peer, m);
    SSL_CTX_free(m->ssl);
    m->ssl = ssl;
    return T4_OK;
}

/* --- the user's CA ------------------------------------------------------------------ */

static t4_status
load_files(struct mutual_tls *m, struct error *error)
{
    const struct tls_file cert = {"peer-tls-cert", m->set->cert_file};
    const struct tls_file key = {"peer-tls-key", m->set->key_file};
    const struct tls_file ca = {"peer-tls-ca", m->set->ca_file}, no_password = {0};
    struct material pair = {0}, cas = {0};
    t4_status st = material_read_pair(&pair, cert, key, no_password, error);

    if (st == T4_OK)
        st = material_read(&cas, MATERIAL_CERTIFICATE, ca, no_password, error);
    if (st == T4_OK)
        st = build_context(m, &pair, cert.path, &cas, error);
    if (m->ssl != NULL)
        expiry_watch(
            &m->expiry, st == T4_OK ? chain_expiry(&pair, &cas) : m->expiry.at, cert.path,
            "the peer certificate expires soon",
            "the peer certificate has expired, and peers refuse new connections");
    material_free(&pair);
    material_free(&cas);
    m->loaded_ms = tls_now_ms();
    return st;
}

/* [lock] */
static void
reload_files(struct mutual_tls *m, uint64_t max_age_ms)
{
    struct error error = {0};
    bool failed;

    if (!mutual_has_ca(m) || tls_now_ms() - m->loaded_ms < max_age_ms)
        return;
    failed = load_files(m, &error) != T4_OK;
    if (!atomic_exchange(&m->reload_failed, failed) && failed)
        LOG_WARN("cannot reload the peer TLS files; the previous ones stay in use",
                 "reason", error.message, NULL);
}

void
mutual_refresh(struct mutual_tls *m)
{
    mutex_lock(&m->lock);
    reload_files(m, REFRESH_MS);
    mutex_unlock(&m->lock);
}

void
mutual_render_metrics(const struct mutual_tls *m, struct buffer *out)
{
    if (!mutual_has_ca(m))
        return;
    metrics_head(out, "t4_peer_tls_certificate_expiry_seconds", "gauge",
                 "When the peer certificate or its CA expires, in seconds since 1970");
    buffer_printf(out, "t4_peer_tls_certificate_expiry_seconds %" PRId64 "\n",
                  atomic_load(&m->expiry.at));
    metrics_head(out, "t4_peer_tls_reload_failed", "gauge",
                 "1 while the peer TLS files are unusable");
    buffer_printf(out, "t4_peer_tls_reload_failed %d\n",
                  (int)atomic_load(&m->reload_failed));
    metrics_head(out, "t4_peer_tls_accepts_keys", "gauge",
                 "1 while listed keys are still accepted beside the CA");
    buffer_printf(out, "t4_peer_tls_accepts_keys %d\n", (int)mutual_accepts_keys(m));
}

t4_status
mutual_open(const struct peers_settings *set, struct mutual_tls **out,
            struct error *error)
{
    struct mutual_tls *m = mem_zalloc(sizeof *m);
    t4_status st;

    m->set = set;
    m->accepts_keys = !mutual_has_ca(m);
    mutex_init(&m->lock);
    st = mutual_has_ca(m) ? load_files(m, error) : T4_OK;
    *out = st == T4_OK ? m : NULL;
    if (st != T4_OK)
        mutual_free(m);
    return st;
}

bool
mutual_has_ca(const struct mutual_tls *m)
{
    return m->set->ca_file != NULL;
}

bool
mutual_accepts_keys(const struct mutual_tls *m)
{
    return m->accepts_keys;
}

void
mutual_free(struct mutual_tls *m)
{
    if (m == NULL)
        return;
    SSL_CTX_free(m->ssl);
    mutex_destroy(&m->lock);
    mem_free(m);
}

/* --- the server's own key ----------------------------------------------------------- */

static void
fill_key_file(void *pem, const struct env_stat *st, struct buffer *text)
{
    char *bytes;
    long n = BIO_get_mem_data(pem, &bytes);

    (void)st;
    buffer_append(text, bytes, (size_t)n);
}

/* TLS needs a certificate to carry the key. Peers ignore its name and its dates. */
static bool
sign_own_certificate(X509 *c, EVP_PKEY *key)
{
    X509_NAME *name = X509_NAME_new();
    bool is_named =
        name != NULL &&
        X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_UTF8, (const uint8_t *)"t4 peer",
                                   -1, -1, 0) == 1 &&
        X509_set_subject_name(c, name) == 1 && X509_set_issuer_name(c, name) == 1;

    X509_NAME_free(name);
    return is_named && X509_gmtime_adj(X509_getm_notBefore(c), 0) != NULL &&
           ASN1_TIME_set_string(X509_getm_notAfter(c), "99991231235959Z") == 1 &&
           X509_set_pubkey(c, key) == 1 && X509_sign(c, key, EVP_sha256()) > 0;
}

static t4_status
create_key_file(const char *dir, struct error *error)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *certificate = X509_new();
    BIO *pem = BIO_new(BIO_s_secmem());
    t4_status st;

    if (key != NULL && certificate != NULL && pem != NULL &&
        sign_own_certificate(certificate, key) &&
        PEM_write_bio_PKCS8PrivateKey(pem, key, NULL, NULL, 0, NULL, NULL) == 1 &&
        PEM_write_bio_X509(pem, certificate) == 1)
        st = env_replace_file(env_posix(), dir, KEY_FILE, fill_key_file, pem, error);
    else
        st = error_set(error, T4_E_INTERNAL, "cannot generate a peer key: %s",
                       tls_reason());
    BIO_free(pem);
    X509_free(certificate);
    EVP_PKEY_free(key);
    return st;
}

t4_status
mutual_use_own_key(struct mutual_tls *m, const char *dir,
                   uint8_t fingerprint[TLS_FINGERPRINT_BYTES], struct error *error)
{
    char *path = env_path(dir, KEY_FILE);
    const struct tls_file file = {"data-dir", path}, no_password = {0};
    struct material pair = {0};
    struct env_stat found;
    t4_status st = env_posix()->stat(env_posix()->state, path, &found, error);

    if (st == T4_E_NOTFOUND)
        st = create_key_file(dir, error);
    if (st == T4_OK && material_read_pair(&pair, file, file, no_password, error) != T4_OK)
        st = error_hint(error, "delete the file; the server will make a new key");
    if (st == T4_OK)
        st = build_context(m, &pair, path, NULL, error);
    if (st == T4_OK)
        X509_pubkey_digest(sk_X509_value(pair.certificates, 0), EVP_sha256(), fingerprint,
                           NULL);
    material_free(&pair);
    mem_free(path);
    return st;
}

/* [lock] A first start probes its peers before it may write a key to its directory. */
static void
use_temporary_key(struct mutual_tls *m)
{
    struct material pair = {.key = EVP_EC_gen("P-256"),
                            .certificates = sk_X509_new_null()};
    X509 *certificate = X509_new();

    ASSERT(!mutual_has_ca(m));
    if (pair.key != NULL && certificate != NULL &&
        sign_own_certificate(certificate, pair.key) &&
        sk_X509_push(pair.certificates, certificate) > 0)
        build_context(m, &pair, KEY_FILE, NULL, &(struct error){0});
    else
        X509_free(certificate);
    material_free(&pair);
}

/* --- the change from keys to a CA --------------------------------------------------- */

/* The file decides, not the list: whoever can write the store must not undo the change. */
void
mutual_begin_change(struct mutual_tls *m, const char *dir, bool was_listed,
                    uint8_t fingerprint[TLS_FINGERPRINT_BYTES])
{
    struct env *env = env_posix();
    char *path = env_path(dir, KEY_FILE);
    struct env_stat found;
    bool has_key = env->stat(env->state, path, &found, &(struct error){0}) == T4_OK;

    ASSERT(mutual_has_ca(m) && !m->accepts_keys);
    mem_free(path);
    m->dir = dir;
    if (has_key && was_listed) {
        mutex_lock(&m->lock);
        X509_pubkey_digest(SSL_CTX_get0_certificate(m->ssl), EVP_sha256(), fingerprint,
                           NULL);
        mutex_unlock(&m->lock);
        m->accepts_keys = true;
        LOG_WARN("this server accepts listed peer keys beside the CA, until all servers "
                 "have a certificate",
                 "remedy",
                 "restart the others with --peer-tls-ca, and remove those that are gone",
                 NULL);
    } else if (has_key) { /* version 0.5.0 has left it behind */
        mutual_end_change(m);
    }
}

void
mutual_end_change(struct mutual_tls *m)
{
    struct env *env = env_posix();
    struct error error = {0};
    char *path;
    t4_status st;

    ASSERT(mutual_has_ca(m) && m->dir != NULL);
    path = env_path(m->dir, KEY_FILE);
    st = env->unlink(env->state, path, &error);
    if (st == T4_OK)
        st = env->sync_dir(env->state, m->dir, &error);
    if (st != T4_OK && st != T4_E_NOTFOUND)
        LOG_WARN("cannot delete the old peer key", "reason", error.message, "remedy",
                 "delete it, or the next start may accept listed keys again", NULL);
    m->accepts_keys = false;
    LOG_INFO("this server accepts only peers with a certificate from the CA", NULL);
    mem_free(path);
}

/* --- sessions ----------------------------------------------------------------------- */

struct tls_session *
mutual_session(struct mutual_tls *m, bool accepts, struct tls_wire *w)
{
    struct tls_session *s;

    mutex_lock(&m->lock);
    reload_files(m, RELOAD_MS);
    if (m->ssl == NULL)
        use_temporary_key(m);
    s = session_new(m->ssl, w);
    mutex_unlock(&m->lock);
    if (s != NULL && accepts)
        SSL_set_accept_state(s->ssl);
    else if (s != NULL)
        SSL_set_connect_state(s->ssl);
    return s;
}

t4_status
mutual_handshake(struct tls_session *s, struct error *error)
{
    switch (session_handshake(s)) {
    case HANDSHAKE_DONE: return T4_OK;
    case HANDSHAKE_MORE: return T4_E_BUSY;
    default:
        return error_set(error, T4_E_DENIED, "the TLS handshake failed: %s",
                         session_failure(s));
    }
}

bool
mutual_peer_is_certified(const struct tls_session *s)
{
    return SSL_get0_peer_certificate(s->ssl) != NULL &&
           SSL_get_verify_result(s->ssl) == X509_V_OK;
}

bool
mutual_peer_has_key(const struct tls_session *s,
                    const uint8_t fingerprint[TLS_FINGERPRINT_BYTES])
{
    const X509 *certificate = SSL_get0_peer_certificate(s->ssl);
    uint8_t actual[TLS_FINGERPRINT_BYTES];

    return certificate != NULL &&
           X509_pubkey_digest(certificate, EVP_sha256(), actual, NULL) == 1 &&
           memcmp(actual, fingerprint, sizeof actual) == 0;
}

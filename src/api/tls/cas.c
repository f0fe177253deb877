/*
 * cas.c - the client CAs of hosted databases, which replace the server's in a handshake.
 *
 * The server's revocation lists and allowed names are about its own CAs, so they do not apply.
 * The client is not told which CAs are trusted, because it has not yet shown who it is.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <openssl/err.h>
#include <openssl/pem.h>

#include "api/tls/tls_int.h"
#include "base/memory.h"

#define PEM_BYTES_MAX 65536u

/* Returns NULL unless the text has certificates, and all of them are intact. */
static X509_STORE *
parse(struct t4_slice pem)
{
    BIO *in = pem.len > 0 && pem.len <= PEM_BYTES_MAX
                  ? BIO_new_mem_buf(pem.data, (int)pem.len)
                  : NULL;
    X509_STORE *store = X509_STORE_new();
    bool good = in != NULL && store != NULL;
    size_t n = 0;

    for (X509 *c; good && (c = PEM_read_bio_X509(in, NULL, NULL, "")) != NULL; n++) {
        good = X509_STORE_add_cert(store, c) == 1;
        X509_free(c);
    }
    good = good && n > 0 && ERR_GET_REASON(ERR_peek_last_error()) == PEM_R_NO_START_LINE;
    ERR_clear_error();
    BIO_free(in);
    if (good) {
        store_trust_like_go(store);
        return store;
    }
    X509_STORE_free(store);
    return NULL;
}

t4_status
tls_check_ca(struct t4_slice pem, struct error *error)
{
    X509_STORE *store = parse(pem);

    if (store == NULL)
        return error_set(
            error, T4_E_INVALID,
            "the client CA must be certificates in PEM format, of at most 64 KiB");
    X509_STORE_free(store);
    return T4_OK;
}

/* [lock] */
static X509_STORE *
store_of(struct cas *c, const char *owner, uint64_t hash)
{
    struct cached_ca *slot = &c->cache[(hash >> 1) % CAS_CACHED];
    struct buffer pem = {0};

    if (slot->store != NULL && slot->hash == hash)
        return slot->store;
    X509_STORE_free(slot->store);
    slot->hash = hash;
    slot->store =
        c->from.read(c->from.arg, owner, hash, &pem) ? parse(buffer_slice(&pem)) : NULL;
    buffer_free(&pem);
    return slot->store;
}

static int
accept_verdict(int ok, X509_STORE_CTX *store)
{
    if (!ok)
        expiry_note_refusal(store);
    return ok;
}

/* Runs after the client's hello, and perhaps again after a second one. */
static int
on_hello(SSL *ssl, void *arg)
{
    struct tls_session *s = SSL_get_app_data(ssl);
    const struct peer_origin origin = {
        .listener = s->listener,
        .server_name = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name)};
    struct cas *c = arg;
    char owner[TLS_OWNER_BYTES];
    X509_STORE *store;
    bool good = true;

    if (s->ca_owner != NULL)
        return 1;
    mutex_lock(&c->lock);
    if (c->from.choose != NULL)
        s->ca_hash = c->from.choose(c->from.arg, s->fd, &origin, owner);
    if (s->ca_hash != 0) {
        store = store_of(c, owner, s->ca_hash);
        good = store != NULL && SSL_set1_verify_cert_store(ssl, store) == 1;
    }
    mutex_unlock(&c->lock);
    if (s->ca_hash == 0 || !good)
        return good;
    s->ca_owner = mem_strdup(owner);
    SSL_set_client_CA_list(ssl, sk_X509_NAME_new_null());
    SSL_set_verify(ssl, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT,
                   accept_verdict);
    return 1;
}

void
cas_install(struct cas *c, struct tls_session *s)
{
    SSL_set_cert_cb(s->ssl, on_hello, c);
}

void
cas_set(struct cas *c, const struct tls_cas *from)
{
    mutex_lock(&c->lock);
    c->from = *from;
    for (size_t i = 0; i < CAS_CACHED; i++) {
        X509_STORE_free(c->cache[i].store);
        c->cache[i].store = NULL;
    }
    mutex_unlock(&c->lock);
}

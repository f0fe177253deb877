/*
 * tls_files_fuzz.c - arbitrary bytes for everything that parses certificates.
 *
 * The input serves as every file of the server, the client and t4 cert; as the first bytes
 * of a connection; and, signed by the CA, as a client certificate in a real handshake.
 * A refusal must have a message, and a peer's name must be its certificate's whole CN.
 *
 * libFuzzer:   clang -fsanitize=fuzzer,address ... tls_files_fuzz.c <the core's objects, scratch of
 *              regress/unit> and cmocka
 * alone:       gcc -DFUZZ_ALONE ...; then tls_files_fuzz [rounds [seed]] mutates its own samples.
 *              It runs one input per 2,000 rounds, because each takes several handshakes.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include <openssl/pem.h>
#include <openssl/pkcs12.h>

#include "api/tls/tls_int.h"
#include "chance.h"
#include "must.h"
#include "scratch.h"
#include "tools/cert/cert.h"

#define FILE_MOST 16384

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t n);

#define NAME "a-common-name-that-is-long-enough-for-mutations-to-hit-it"
#define PASSWORD "secret"

static char folder[SCRATCH_ROOM];
static struct authority *authority;
static struct material ca, own; /* each with its key */
static unsigned long peers_named;

static const char *
path_of(const char *name)
{
    static char path[16][SCRATCH_ROOM + 32];
    static int turn;

    turn = (turn + 1) % 16;
    snprintf(path[turn], sizeof path[turn], "%s/%s", folder, name);
    return path[turn];
}

static void
write_file(const char *name, const void *data, size_t n)
{
    FILE *f = fopen(path_of(name), "wb");

    MUST(f != NULL && fwrite(data, 1, n, f) == n && fclose(f) == 0);
}

static void
read_pair(struct material *m, const char *cert, const char *key)
{
    struct error error;

    MUST(material_read_pair(m, (struct tls_file){"cert", path_of(cert)},
                            (struct tls_file){"key", path_of(key)}, (struct tls_file){0},
                            &error) == T4_OK);
}

static X509 *
leaf(const struct material *m)
{
    return sk_X509_value(m->certificates, 0);
}

static void
prepare(void)
{
    const struct certificate_request r = {NAME, "localhost,::1", 10, NULL};
    struct error error;
    bool made;

    if (folder[0] != '\0')
        return;
    scratch_make_in_memory(folder, sizeof folder, "t4-tls-fuzz");
    MUST(authority_open(env_posix(), folder, &authority, &made, &error) == T4_OK);
    MUST(authority_issue(authority, &r, &error) == T4_OK);
    write_file("password", PASSWORD, strlen(PASSWORD));
    read_pair(&ca, "ca.pem", "ca.key");
    read_pair(&own, NAME ".pem", NAME ".key");
    /* Without its extended key usage, the certificate also suits a client. */
    X509_EXTENSION_free(X509_delete_ext(
        leaf(&own), X509_get_ext_by_NID(leaf(&own), NID_ext_key_usage, -1)));
    MUST(X509_sign(leaf(&own), ca.key, EVP_sha256()) > 0);
}

/* --- handshakes --------------------------------------------------------------------- */

static enum handshake
feed(struct tls_session *s, struct buffer *bytes)
{
    s->in = bytes->data;
    s->n_in = bytes->len;
    buffer_clear(bytes);
    return session_handshake(s);
}

static void
check_peer(struct tls_session *s, const X509 *certificate)
{
    const X509_NAME *subject = X509_get_subject_name(certificate);
    unsigned char *name = NULL;

    session_identify(s, -1, true);
    if (!s->peer->names_user || X509_NAME_entry_count(subject) != 1)
        return;
    peers_named++;
    MUST(ASN1_STRING_to_UTF8(&name,
                             X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, 0))) ==
         (int)strlen(s->peer->common_name));
    OPENSSL_free(name);
}

/* Presents the bytes as a certificate if they are one, else sends them as they are. */
static void
connect_with(struct context *c, const uint8_t *data, size_t n)
{
    X509 *certificate = d2i_X509(NULL, &(const uint8_t *){data}, (long)n);
    SSL_CTX *context = SSL_CTX_new(TLS_client_method());
    struct tls_wire up = {0}, down = {0};
    struct tls_session *client = session_new(context, &up),
                       *server = session_new(c->ssl, &down);
    enum handshake step = HANDSHAKE_MORE;

    if (certificate == NULL || X509_sign(certificate, ca.key, EVP_sha256()) <= 0 ||
        SSL_use_cert_and_key(client->ssl, certificate, own.key, NULL, 1) != 1)
        buffer_append(&up.out, data, n);
    for (int flight = 0; flight < 3 && step == HANDSHAKE_MORE; flight++) {
        feed(client, &down.out);
        step = feed(server, &up.out);
    }
    if (step == HANDSHAKE_DONE) {
        MUST(certificate != NULL);
        check_peer(server, certificate);
    }
    tls_free(client);
    tls_free(server);
    tls_wire_free(&up);
    tls_wire_free(&down);
    SSL_CTX_free(context);
    X509_free(certificate);
}

/* --- one input ---------------------------------------------------------------------- */

static void
serve(const char *cert, const char *key, const char *crl, const uint8_t *data, size_t n)
{
    const struct tls_settings set = {.cert_file = cert,
                                     .key_file = key,
                                     .key_password_file = path_of("password"),
                                     .ca_file = path_of("ca.pem"),
                                     .crl_file = crl,
                                     .allowed_hosts = "10.0.0.1,localhost",
                                     .max_version = 1};
    struct error error = {0};
    struct context c;

    if (context_open(&c, &set, &error) != T4_OK) {
        MUST(error.message[0] != '\0');
        return;
    }
    connect_with(&c, data, n);
    context_close(&c);
}

int
LLVMFuzzerTestOneInput(const uint8_t *data, size_t n)
{
    struct error error = {0};
    struct buffer hosts = {0};
    struct tls_client *client;
    uint8_t *good = NULL;
    size_t good_bytes;

    prepare();
    write_file("any.pem", data, n);
    good_bytes = (size_t)i2d_X509(leaf(&own), &good);
    serve(path_of("any.pem"), NULL, NULL, good, good_bytes);
    serve(path_of("ca.pem"), path_of("ca.key"), path_of("any.pem"), good, good_bytes);
    serve(path_of("ca.pem"), path_of("ca.key"), NULL, data, n);
    OPENSSL_free(good);
    MUST(tls_client_new(&(struct tls_client_options){.cacert = path_of("any.pem")},
                        &client, &error) == T4_OK ||
         error.message[0] != '\0');
    tls_client_free(client);
    authority_hosts(authority, "any", &hosts);
    buffer_free(&hosts);
    return 0;
}

/* --- mutated samples ---------------------------------------------------------------- */

static void
write_crl(BIO *out)
{
    X509_CRL *list = X509_CRL_new();
    X509_REVOKED *one = X509_REVOKED_new();

    X509_REVOKED_set_serialNumber(one, X509_get_serialNumber(leaf(&own)));
    X509_REVOKED_set_revocationDate(one, X509_getm_notBefore(leaf(&own)));
    X509_CRL_set_version(list, 1);
    X509_CRL_set1_lastUpdate(list, X509_get0_notBefore(leaf(&own)));
    X509_CRL_add0_revoked(list, one);
    X509_CRL_sign(list, ca.key, EVP_sha256());
    i2d_X509_CRL_bio(out, list);
    X509_CRL_free(list);
}

static void
write_sample(BIO *out)
{
    const EVP_CIPHER *cipher = chance(2) == 0 ? EVP_aes_128_cbc() : NULL;
    char password[] = PASSWORD;
    PKCS12 *p12;
    PKCS7 *p7;

    switch (chance(8)) {
    case 0:
        PEM_write_bio_X509(out, leaf(&own));
        PEM_write_bio_PrivateKey(out, own.key, cipher, NULL, 0, NULL, password);
        break;
    case 1:
        PEM_write_bio_PrivateKey_traditional(out, own.key, cipher, NULL, 0, NULL,
                                             password);
        PEM_write_bio_X509(out, leaf(&own));
        break;
    case 2:
        p12 = PKCS12_create(password, "t4", own.key, leaf(&own), NULL, 0, 0, 1, 1, 0);
        i2d_PKCS12_bio(out, p12);
        PKCS12_free(p12);
        break;
    case 3:
        p7 = PKCS7_sign(NULL, NULL, ca.certificates, NULL, PKCS7_PARTIAL);
        i2d_PKCS7_bio(out, p7);
        PKCS7_free(p7);
        break;
    case 4: write_crl(out); break;
    default: i2d_X509_bio(out, leaf(&own));
    }
}

/* Checks that handshakes can succeed, and that a NUL byte does not shorten a name. */
static void
try_names(void)
{
    uint8_t *der = NULL;
    size_t n = (size_t)i2d_X509(leaf(&own), &der);

    peers_named = 0;
    LLVMFuzzerTestOneInput(der, n);
    MUST(peers_named == 1);
    ((uint8_t *)memmem(der, n, NAME, strlen(NAME)))[4] = 0;
    LLVMFuzzerTestOneInput(der, n);
    MUST(peers_named == 1);
    OPENSSL_free(der);
}

static int
tls_files_fuzz(unsigned long rounds, uint64_t seed)
{
    static uint8_t text[FILE_MOST];

    chance_state = seed;
    prepare();
    try_names();
    for (unsigned long i = 0; i < rounds; i++) {
        BIO *sample = BIO_new(BIO_s_mem());
        uint8_t *bytes;
        size_t n;

        write_sample(sample);
        n = (size_t)BIO_get_mem_data(sample, &bytes);
        MUST(n > 0 && n < FILE_MOST / 2);
        if (chance(8) == 0) {
            n = (size_t)EVP_EncodeBlock(text, bytes, (int)n);
            bytes = text;
        }
        for (uint64_t flips = chance(4); flips > 0; flips--)
            bytes[chance(n)] = chance(3) == 0 ? 0 : (uint8_t)chance(256);
        LLVMFuzzerTestOneInput(bytes, chance(8) == 0 ? chance(n) : n);
        BIO_free(sample);
    }
    material_free(&ca);
    material_free(&own);
    authority_free(authority);
    scratch_remove(folder);
    folder[0] = '\0';
    return 0;
}

#ifdef FUZZ_ALONE
int
main(int argc, char **argv)
{
    return tls_files_fuzz((argc > 1 ? strtoul(argv[1], NULL, 10) : 5000000) / 2000,
                          argc > 2 ? strtoull(argv[2], NULL, 10) : 1);
}
#endif

/*
 * cert.c - see cert.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "tools/cert/cert.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>

#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>
#include <openssl/x509v3.h>

#include "api/tls/files.h"
#include "base/array.h"
#include "base/assert.h"
#include "base/encode.h"
#include "base/hash.h"
#include "base/memory.h"

#define AUTHORITY "ca"
#define AUTHORITY_DAYS 3650
#define EARLIER_S 3600 /* a client's clock may be behind */
#define DAY_S 86400
#define PATH_BYTES 4096
#define HOSTS_BYTES 2048

struct authority {
    const struct env *env;
    char dir[PATH_BYTES];
    X509 *certificate;
    EVP_PKEY *key;
};

static t4_status
library_failed(const char *what, struct error *error)
{
    return error_set(error, T4_E_INTERNAL, "%s: %s", what, tls_reason());
}

/* --- files --------------------------------------------------------------------------------- */

static void
format_path(const struct authority *a, const char *name, const char *end,
            char out[PATH_BYTES])
{
    snprintf(out, PATH_BYTES, "%.3800s/%.255s%s", a->dir, name, end);
}

struct file {
    const char *end; /* of its name */
    BIO *content;
    char fresh[PATH_BYTES + 4];
};

static t4_status
write_fresh(const struct env *env, const struct file *file, struct error *error)
{
    struct env_file *f;
    t4_status status;
    char *bytes;
    long n = BIO_get_mem_data(file->content, &bytes);

    env->unlink(env->state, file->fresh, NULL); /* left by an interrupted run */
    status = env->open(env->state, file->fresh, ENV_CREATE | ENV_EXCLUSIVE, &f, error);
    if (status != T4_OK)
        return status;
    status = env->pwrite(env->state, f, bytes, (size_t)n, 0, error);
    if (status == T4_OK)
        status = env->sync(env->state, f, error);
    env->close(env->state, f);
    return status;
}

/*
 * Replaces no file until all are written, so a full disk cannot leave a new key beside an old
 * certificate.  A server that reads a file meanwhile sees the old one or the new one.
 */
static t4_status
write_files(const struct authority *a, const char *name, struct file *files, size_t n,
            struct error *error)
{
    const struct env *env = a->env;
    t4_status status = T4_OK;
    char path[PATH_BYTES];

    for (size_t i = 0; i < n; i++) {
        format_path(a, name, files[i].end, path);
        snprintf(files[i].fresh, sizeof files[i].fresh, "%s.new", path);
        if (status == T4_OK)
            status = write_fresh(env, &files[i], error);
    }
    for (size_t i = 0; i < n; i++) {
        format_path(a, name, files[i].end, path);
        if (status == T4_OK)
            status = env->rename(env->state, files[i].fresh, path, error);
        if (status != T4_OK)
            env->unlink(env->state, files[i].fresh, NULL);
    }
    return status == T4_OK ? env->sync_dir(env->state, a->dir, error) : status;
}

/* The key goes first: a certificate is useless without it. */
static t4_status
write_pair(const struct authority *a, const char *name, X509 *certificate, EVP_PKEY *key,
           struct error *error)
{
    struct file files[] = {{".key", .content = BIO_new(BIO_s_secmem())},
                           {".pem", .content = BIO_new(BIO_s_mem())}};
    t4_status status;

    PEM_write_bio_PKCS8PrivateKey(files[0].content, key, NULL, NULL, 0, NULL, NULL);
    PEM_write_bio_X509(files[1].content, certificate);
    status = write_files(a, name, files, 2, error);
    BIO_free(files[0].content);
    BIO_free(files[1].content);
    return status;
}

static t4_status
write_bundle(const struct authority *a, const struct certificate_request *r,
             X509 *certificate, EVP_PKEY *key, struct error *error)
{
    PKCS12 *bundle = PKCS12_create(r->bundle_password != NULL ? r->bundle_password : "",
                                   r->name, key, certificate, NULL, 0, 0, 0, 0, 0);
    BIO *content = BIO_new(BIO_s_secmem());
    t4_status status =
        bundle != NULL && i2d_PKCS12_bio(content, bundle) == 1
            ? write_files(a, r->name, &(struct file){".p12", .content = content}, 1,
                          error)
            : library_failed("cannot create the PKCS#12 file", error);

    BIO_free(content);
    PKCS12_free(bundle);
    return status;
}

t4_status
authority_check_bundle(const struct authority *a, const struct certificate_request *r,
                       struct error *error)
{
    char path[PATH_BYTES];
    PKCS12 *old;
    BIO *file;
    bool has_password;

    if (r->bundle_password != NULL)
        return T4_OK;
    format_path(a, r->name, ".p12", path);
    file = BIO_new_file(path, "rb");
    old = file != NULL ? d2i_PKCS12_bio(file, NULL) : NULL;
    has_password = old != NULL && PKCS12_parse(old, "", NULL, NULL, NULL) != 1;
    PKCS12_free(old);
    BIO_free(file);
    tls_reason(); /* clears OpenSSL's errors */
    if (!has_password)
        return T4_OK;
    error_set(error, T4_E_INVALID, "%s has a password, and the new file would have none",
              path);
    return error_hint(error, "give --p12-password-file, or delete that file first");
}

/* --- certificates -------------------------------------------------------------------------- */

static bool
extend(X509 *certificate, X509 *issuer, int kind, const char *value)
{
    X509V3_CTX context;
    X509_EXTENSION *e;
    bool added;

    X509V3_set_ctx(&context, issuer, certificate, NULL, NULL, 0);
    e = X509V3_EXT_conf_nid(NULL, &context, kind, value);
    added = e != NULL && X509_add_ext(certificate, e, -1) == 1;
    X509_EXTENSION_free(e);
    return added;
}

/* Without extensions and signature. */
static X509 *
begin_certificate(const struct env *env, const char *name, EVP_PKEY *key, int days)
{
    X509 *c = X509_new();
    X509_NAME *subject = X509_NAME_new();
    uint8_t serial[16];
    BIGNUM *number;

    env->random(env->state, serial, sizeof serial);
    serial[0] = (serial[0] & 0x7f) | 0x40; /* positive, and always of this length */
    number = BN_bin2bn(serial, sizeof serial, NULL);
    BN_to_ASN1_INTEGER(number, X509_get_serialNumber(c));
    BN_free(number);
    X509_set_version(c, X509_VERSION_3);
    X509_gmtime_adj(X509_getm_notBefore(c), -EARLIER_S);
    X509_gmtime_adj(X509_getm_notAfter(c), (long)days * DAY_S);
    X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_UTF8, (const uint8_t *)name, -1,
                               -1, 0);
    X509_set_subject_name(c, subject);
    X509_NAME_free(subject);
    X509_set_pubkey(c, key);
    return c;
}

static t4_status
make_authority(struct authority *a, struct error *error)
{
    bool made;

    a->key = EVP_EC_gen("P-256");
    if (a->key == NULL)
        return library_failed("cannot generate a key", error);
    a->certificate =
        begin_certificate(a->env, "t4 certificate authority", a->key, AUTHORITY_DAYS);
    X509_set_issuer_name(a->certificate, X509_get_subject_name(a->certificate));
    made = extend(a->certificate, a->certificate, NID_basic_constraints,
                  "critical,CA:TRUE,pathlen:0") &&
           extend(a->certificate, a->certificate, NID_key_usage,
                  "critical,keyCertSign,cRLSign") &&
           extend(a->certificate, a->certificate, NID_subject_key_identifier, "hash") &&
           X509_sign(a->certificate, a->key, EVP_sha256()) > 0;
    if (!made)
        return library_failed("cannot create the CA's certificate", error);
    return write_pair(a, AUTHORITY, a->certificate, a->key, error);
}

/* --- the authority ------------------------------------------------------------------------- */

static t4_status
read_authority(struct authority *a, struct error *error)
{
    char certificate[PATH_BYTES], key[PATH_BYTES];
    struct material m = {0};
    t4_status status;

    format_path(a, AUTHORITY, ".pem", certificate);
    format_path(a, AUTHORITY, ".key", key);
    status =
        material_read_pair(&m, (struct tls_file){"dir", certificate},
                           (struct tls_file){"dir", key}, (struct tls_file){0}, error);
    if (status == T4_OK) {
        a->certificate = sk_X509_shift(m.certificates);
        a->key = m.key;
        m.key = NULL;
    }
    material_free(&m);
    if (status == T4_OK &&
        ASN1_TIME_cmp_time_t(X509_get0_notAfter(a->certificate), time(NULL)) <= 0)
        status = error_set(error, T4_E_INVALID, "the CA in %s has expired", a->dir);
    if (status == T4_OK)
        return T4_OK;
    error->status = T4_E_INVALID;
    return error_hint(
        error, "put a valid ca.pem and its ca.key there, or start with an empty folder");
}

static bool
exists(const struct authority *a, const char *end)
{
    char path[PATH_BYTES];
    struct env_stat found;

    format_path(a, AUTHORITY, end, path);
    return a->env->stat(a->env->state, path, &found, NULL) != T4_E_NOTFOUND;
}

t4_status
authority_open(const struct env *env, const char *dir, struct authority **out, bool *made,
               struct error *error)
{
    struct authority *a = mem_zalloc(sizeof *a);
    t4_status status = env->mkdir(env->state, dir, error);

    a->env = env;
    snprintf(a->dir, sizeof a->dir, "%s", dir);
    /* A lone ca.key may belong to another tool's CA, such as ca.crt. */
    *made = status == T4_OK && !exists(a, ".pem") && !exists(a, ".key");
    if (status == T4_OK)
        status = *made ? make_authority(a, error) : read_authority(a, error);
    *out = status == T4_OK ? a : NULL;
    if (status != T4_OK)
        authority_free(a);
    return status;
}

void
authority_free(struct authority *a)
{
    if (a == NULL)
        return;
    X509_free(a->certificate);
    EVP_PKEY_free(a->key);
    mem_free(a);
}

/* --- for servers and clients --------------------------------------------------------------- */

static bool
is_ip_address(const char *at, size_t n)
{
    char text[INET6_ADDRSTRLEN];
    struct in6_addr address;

    return snprintf(text, sizeof text, "%.*s", (int)n, at) < (int)sizeof text &&
           inet_pton(strchr(text, ':') != NULL ? AF_INET6 : AF_INET, text, &address) == 1;
}

/* Turns "a,10.0.0.1" into "DNS:a,IP:10.0.0.1". */
static t4_status
format_hosts(const char *hosts, char out[HOSTS_BYTES], struct error *error)
{
    static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                  "0123456789-._*:";
    size_t used = 0;

    for (const char *at = hosts; *at != '\0'; at += strspn(at, ", ")) {
        size_t n = strcspn(at, ", ");
        bool is_address = memchr(at, ':', n) != NULL || strspn(at, "0123456789.") >= n;

        if (n == 0 || n > 253 || strspn(at, allowed) < n ||
            (is_address && !is_ip_address(at, n))) {
            error_set(error, T4_E_INVALID, "\"%.*s\" is not a host name or an IP address",
                      (int)(n < 100 ? n : 100), at);
            return error_hint(error,
                              "list hosts without scheme or port, separated by commas");
        }
        if (used + n + 8 > HOSTS_BYTES)
            return error_set(error, T4_E_INVALID, "there are too many hosts");
        used +=
            (size_t)snprintf(out + used, HOSTS_BYTES - used, "%s%s:%.*s",
                             used > 0 ? "," : "", is_address ? "IP" : "DNS", (int)n, at);
        at += n;
    }
    return T4_OK;
}

/* No certificate outlives its authority. */
static void
limit_end(X509 *c, const X509 *authority)
{
    if (ASN1_TIME_compare(X509_get0_notAfter(c), X509_get0_notAfter(authority)) > 0)
        X509_set1_notAfter(c, X509_get0_notAfter(authority));
}

t4_status
certificate_request_check(const struct certificate_request *r, struct error *error)
{
    char hosts[HOSTS_BYTES];

    if (r->name[0] == '\0' || r->name[0] == '.' || strchr(r->name, '/') != NULL ||
        strlen(r->name) > 64 || strcasecmp(r->name, AUTHORITY) == 0 ||
        !utf8_valid(slice_str(r->name))) {
        error_set(error, T4_E_INVALID, "\"%.100s\" is not a valid certificate name",
                  r->name);
        return error_hint(error, "use up to 64 bytes of UTF-8, without a slash or a "
                                 "leading dot; \"ca\" is reserved");
    }
    return r->hosts != NULL ? format_hosts(r->hosts, hosts, error) : T4_OK;
}

static void
append_host(struct buffer *out, const GENERAL_NAME *name)
{
    char text[INET6_ADDRSTRLEN];
    struct t4_slice host;

    if (name->type == GEN_DNS)
        host = slice_of(ASN1_STRING_get0_data(name->d.dNSName),
                        (size_t)ASN1_STRING_length(name->d.dNSName));
    else if (name->type == GEN_IPADD && (ASN1_STRING_length(name->d.ip) == 4 ||
                                         ASN1_STRING_length(name->d.ip) == 16))
        host =
            slice_str(inet_ntop(ASN1_STRING_length(name->d.ip) == 4 ? AF_INET : AF_INET6,
                                ASN1_STRING_get0_data(name->d.ip), text, sizeof text));
    else
        return;
    if (out->len > 0)
        buffer_append_u8(out, ',');
    buffer_append_slice(out, host);
}

/* Returns the first certificate of NAME.pem, which *m owns, or NULL. */
static X509 *
read_issued(const struct authority *a, const char *name, struct material *m)
{
    char path[PATH_BYTES];

    format_path(a, name, ".pem", path);
    return material_read(m, MATERIAL_CERTIFICATE, (struct tls_file){"dir", path},
                         (struct tls_file){0}, &(struct error){0}) == T4_OK
               ? sk_X509_value(m->certificates, 0)
               : NULL;
}

void
authority_hosts(const struct authority *a, const char *name, struct buffer *out)
{
    struct material m = {0};
    X509 *c = read_issued(a, name, &m);
    GENERAL_NAMES *names =
        c != NULL ? X509_get_ext_d2i(c, NID_subject_alt_name, NULL, NULL) : NULL;

    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++)
        append_host(out, sk_GENERAL_NAME_value(names, i));
    GENERAL_NAMES_free(names);
    material_free(&m);
}

/* The client may go on using the old certificate, so it must remain possible to revoke that. */
static t4_status
keep_replaced(const struct authority *a, const char *name, struct error *error)
{
    char end[32];
    struct file file = {end, .content = BIO_new(BIO_s_mem())};
    struct material m = {0};
    X509 *old = read_issued(a, name, &m);
    t4_status status = T4_OK;

    if (old != NULL) {
        const ASN1_INTEGER *n = X509_get0_serialNumber(old);

        snprintf(end, sizeof end, ".pem.%08x",
                 (uint32_t)hash_bytes(0, ASN1_STRING_get0_data(n),
                                      (size_t)ASN1_STRING_length(n)));
        PEM_write_bio_X509(file.content, old);
        status = write_files(a, name, &file, 1, error);
    }
    material_free(&m);
    BIO_free(file.content);
    return status;
}

t4_status
authority_issue(struct authority *a, const struct certificate_request *r,
                struct error *error)
{
    char hosts[HOSTS_BYTES];
    t4_status status = certificate_request_check(r, error);
    EVP_PKEY *key;
    X509 *c;
    bool made;

    if (status == T4_OK && r->hosts != NULL)
        status = format_hosts(r->hosts, hosts, error);
    else if (status == T4_OK)
        status = keep_replaced(a, r->name, error);
    if (status != T4_OK)
        return status;
    key = EVP_EC_gen("P-256");
    if (key == NULL)
        return library_failed("cannot generate a key", error);
    c = begin_certificate(a->env, r->name, key, r->days);
    limit_end(c, a->certificate);
    X509_set_issuer_name(c, X509_get_subject_name(a->certificate));
    made = extend(c, a->certificate, NID_basic_constraints, "critical,CA:FALSE") &&
           extend(c, a->certificate, NID_key_usage, "critical,digitalSignature") &&
           extend(c, a->certificate, NID_ext_key_usage,
                  r->hosts != NULL ? "serverAuth" : "clientAuth") &&
           extend(c, a->certificate, NID_subject_key_identifier, "hash") &&
           extend(c, a->certificate, NID_authority_key_identifier, "keyid") &&
           (r->hosts == NULL || extend(c, a->certificate, NID_subject_alt_name, hosts)) &&
           X509_sign(c, a->key, EVP_sha256()) > 0;
    status = made ? write_pair(a, r->name, c, key, error)
                  : library_failed("cannot create the certificate", error);
    if (status == T4_OK && r->hosts == NULL)
        status = write_bundle(a, r, c, key, error);
    X509_free(c);
    EVP_PKEY_free(key);
    return status;
}

/* --- what it has issued -------------------------------------------------------------------- */

struct inventory {
    const struct authority *authority;
    struct material revoked; /* the lists of all files */
    struct buffer *clients;
};

static void
read_revocations(void *arg, const char *file)
{
    struct inventory *all = arg;
    const char *end = strrchr(file, '.');
    struct material m = {0};
    char path[PATH_BYTES];

    if (end == NULL || (strcmp(end, ".pem") != 0 && strcmp(end, ".crl") != 0))
        return;
    format_path(all->authority, file, "", path);
    material_read(&m, MATERIAL_CRL, (struct tls_file){"dir", path}, (struct tls_file){0},
                  &(struct error){0});
    while (sk_X509_CRL_num(m.crls) > 0)
        CHECK(sk_X509_CRL_push(all->revoked.crls, sk_X509_CRL_pop(m.crls)) > 0);
    material_free(&m);
}

/* A renewal would let a client back in that was locked out. */
static bool
is_valid_client(const struct inventory *all, X509 *c)
{
    for (int i = 0; i < sk_X509_CRL_num(all->revoked.crls); i++)
        if (X509_CRL_get0_by_cert(sk_X509_CRL_value(all->revoked.crls, i), NULL, c) != 0)
            return false;
    return X509_verify(c, all->authority->key) == 1 && X509_check_ca(c) == 0 &&
           (X509_get_extended_key_usage(c) & XKU_SSL_CLIENT) != 0;
}

static bool
looks_like_ours(X509 *c, const char *name)
{
    unsigned char *user = certificate_common_name(c);
    bool has_name = user != NULL && strcmp((const char *)user, name) == 0;

    OPENSSL_free(user);
    return has_name && X509_NAME_entry_count(X509_get_subject_name(c)) == 1 &&
           X509_get_extended_key_usage(c) == XKU_SSL_CLIENT &&
           X509_get_ext_by_NID(c, NID_subject_alt_name, -1) < 0;
}

static void
read_client(void *arg, const char *file)
{
    struct inventory *all = arg;
    const char *end = strrchr(file, '.');
    struct issued_client client;
    struct material m = {0};
    X509 *c;

    if (end == NULL || strcmp(end, ".pem") != 0)
        return;
    snprintf(client.name, sizeof client.name, "%.*s", (int)(end - file), file);
    c = read_issued(all->authority, client.name, &m);
    if (c != NULL && is_valid_client(all, c)) {
        client.end = certificate_end(c);
        client.days = (int)MAX(1, (certificate_life(c) + DAY_S / 2) / DAY_S);
        client.is_own = m.key == NULL && looks_like_ours(c, client.name);
        buffer_append(all->clients, &client, sizeof client);
    }
    material_free(&m);
}

t4_status
authority_clients(const struct authority *a, struct buffer *out, struct error *error)
{
    struct inventory all = {a, {.crls = sk_X509_CRL_new_null()}, out};
    t4_status status = a->env->list(a->env->state, a->dir, read_revocations, &all, error);

    if (status == T4_OK)
        status = a->env->list(a->env->state, a->dir, read_client, &all, error);
    if (out->len > 0)
        qsort(out->data, out->len / sizeof(struct issued_client),
              sizeof(struct issued_client), text_order);
    material_free(&all.revoked);
    tls_reason(); /* clears OpenSSL's errors */
    return status;
}

int64_t
authority_end(const struct authority *a)
{
    return certificate_end(a->certificate);
}

bool
certificate_lacks_key(const char *path)
{
    struct material m = {0};
    struct stat found;
    bool lacks = stat(path, &found) == 0 && S_ISREG(found.st_mode) &&
                 material_read(&m, MATERIAL_CERTIFICATE, (struct tls_file){"cert", path},
                               (struct tls_file){0}, &(struct error){0}) == T4_OK &&
                 m.key == NULL;

    material_free(&m);
    return lacks;
}

/*
 * files.c - reads certificates, keys and revocation lists.  See files.h.
 *
 * The content decides the format, not the file name.  OpenSSL decodes all DER.  PEM is
 * unwrapped here, because OpenSSL rejects what editors, YAML and JSON make of it.
 *
 * One damaged item fails the whole file.  Skipping it, as OSSL_STORE does, would let a
 * half-written file replace a good one, and silently drop a CA or a revocation list.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/tls/files.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include <openssl/buffer.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/pkcs12.h>
#include <openssl/provider.h>

#include "base/env/text.h"

#define FILE_MAX ((size_t)32 << 20) /* revocation lists can be large */
#define READ_BYTES 16384
#define BEGIN "-----BEGIN "
#define DER_SEQUENCE 0x30

struct parser {
    struct material *found;
    struct tls_file password_file;
    struct buffer password;
    struct error *error;
};

const char *
tls_reason(void)
{
    const char *reason = ERR_reason_error_string(ERR_peek_last_error());

    ERR_clear_error();
    return reason != NULL ? reason : "unknown error";
}

/* --- passphrases -------------------------------------------------------------------- */

/* Returns "" if no passphrase was given, and NULL if its file cannot be read. */
static char *
passphrase(struct parser *p)
{
    const char *path = p->password_file.path;
    char *text;

    buffer_clear(&p->password);
    if (path == NULL)
        buffer_append_u8(&p->password, '\0');
    else if (text_read_file(path, path, &p->password, p->error) != T4_OK)
        return NULL;
    text = (char *)p->password.data;
    text[strcspn(text, "\n")] = '\0';
    return text;
}

static t4_status
locked(const struct parser *p)
{
    error_set(p->error, T4_E_INVALID, "%s",
              p->password_file.path != NULL ? "the passphrase is wrong"
                                            : "it is protected by a passphrase");
    if (p->password_file.flag != NULL)
        error_hint(p->error, "put the passphrase in the file that --%s names",
                   p->password_file.flag);
    return T4_E_INVALID;
}

/* --- DER ---------------------------------------------------------------------------- */

/* Each of these decodes one kind of item.  UNSUPPORTED: the bytes are something else. */
typedef t4_status der_reader(struct parser *p, const uint8_t **at, long n);

static bool
keep_key(struct parser *p, EVP_PKEY *key)
{
    if (p->found->key == NULL)
        p->found->key = key;
    else
        EVP_PKEY_free(key);
    return key != NULL;
}

static t4_status
der_certificate(struct parser *p, const uint8_t **at, long n)
{
    X509 *c = d2i_X509_AUX(NULL, at, n); /* with trust settings, if any follow */

    if (c == NULL && (c = d2i_X509(NULL, at, n)) == NULL)
        return T4_E_UNSUPPORTED;
    sk_X509_push(p->found->certificates, c);
    return T4_OK;
}

static t4_status
der_crl(struct parser *p, const uint8_t **at, long n)
{
    X509_CRL *crl = d2i_X509_CRL(NULL, at, n);

    if (crl == NULL)
        return T4_E_UNSUPPORTED;
    sk_X509_CRL_push(p->found->crls, crl);
    return T4_OK;
}

static t4_status
der_pkcs7(struct parser *p, const uint8_t **at, long n)
{
    PKCS7 *bundle = d2i_PKCS7(NULL, at, n);

    if (bundle == NULL)
        return T4_E_UNSUPPORTED;
    if (PKCS7_type_is_signed(bundle) && bundle->d.sign != NULL) {
        X509_add_certs(p->found->certificates, bundle->d.sign->cert,
                       X509_ADD_FLAG_UP_REF);
        while (sk_X509_CRL_num(bundle->d.sign->crl) > 0)
            sk_X509_CRL_push(p->found->crls, sk_X509_CRL_shift(bundle->d.sign->crl));
    }
    PKCS7_free(bundle);
    return T4_OK;
}

static bool
open_pkcs12(struct parser *p, PKCS12 *bundle, const char *password)
{
    STACK_OF(X509) *chain = NULL;
    EVP_PKEY *key = NULL;
    X509 *leaf = NULL;
    bool opened = PKCS12_parse(bundle, password, &key, &leaf, &chain) == 1;

    if (opened) {
        keep_key(p, key);
        if (leaf != NULL)
            sk_X509_push(p->found->certificates, leaf);
        X509_add_certs(p->found->certificates, chain, X509_ADD_FLAG_UP_REF);
    }
    sk_X509_pop_free(chain, X509_free);
    return opened;
}

/* Windows, macOS and OpenSSL 1 export with RC2, which needs the legacy provider. */
static bool
open_old_pkcs12(struct parser *p, PKCS12 *bundle, const char *password)
{
    OSSL_PROVIDER *legacy = OSSL_PROVIDER_try_load(NULL, "legacy", 1);
    bool opened = legacy != NULL && open_pkcs12(p, bundle, password);

    if (legacy != NULL)
        OSSL_PROVIDER_unload(legacy);
    return opened;
}

static t4_status
der_pkcs12(struct parser *p, const uint8_t **at, long n)
{
    PKCS12 *bundle = d2i_PKCS12(NULL, at, n);
    t4_status status = T4_OK;
    const char *password;

    if (bundle == NULL)
        return T4_E_UNSUPPORTED;
    password = passphrase(p);
    if (password == NULL)
        status = T4_E_INVALID;
    else if (!open_pkcs12(p, bundle, password) && !open_pkcs12(p, bundle, "") &&
             !open_old_pkcs12(p, bundle, password))
        status = locked(p);
    PKCS12_free(bundle);
    return status;
}

static t4_status
der_encrypted_key(struct parser *p, const uint8_t **at, long n)
{
    X509_SIG *sealed = d2i_X509_SIG(NULL, at, n);
    PKCS8_PRIV_KEY_INFO *info;
    t4_status status = T4_E_INVALID;
    const char *password;

    if (sealed == NULL)
        return T4_E_UNSUPPORTED;
    password = passphrase(p);
    if (password != NULL) {
        info = PKCS8_decrypt(sealed, password, (int)strlen(password));
        status = info != NULL && keep_key(p, EVP_PKCS82PKEY(info)) ? T4_OK : locked(p);
        PKCS8_PRIV_KEY_INFO_free(info);
    }
    X509_SIG_free(sealed);
    return status;
}

static t4_status
der_key(struct parser *p, const uint8_t **at, long n)
{
    return keep_key(p, d2i_AutoPrivateKey(NULL, at, n)) ? T4_OK : T4_E_UNSUPPORTED;
}

/* Reads one item or several in a row.  UNSUPPORTED: not even the first one is DER. */
static t4_status
parse_der(struct parser *p, const BUF_MEM *der)
{
    static der_reader *const readers[] = {
        der_certificate,   der_crl, der_pkcs7, der_pkcs12,
        der_encrypted_key, der_key, NULL};
    const uint8_t *start = (const uint8_t *)der->data, *end = start + der->length;
    const uint8_t *at = start;

    while (at < end && *at == DER_SEQUENCE) {
        t4_status status = T4_E_UNSUPPORTED;
        const uint8_t *item = at;

        for (size_t i = 0; readers[i] != NULL && status == T4_E_UNSUPPORTED; i++) {
            at = item;
            status = readers[i](p, &at, end - at);
        }
        if (status == T4_E_UNSUPPORTED && item > start)
            return error_set(p->error, T4_E_INVALID, "it is damaged or cut off");
        if (status != T4_OK)
            return status;
        while (at < end && (*at == '\r' || *at == '\n'))
            at++;
    }
    return at > start ? T4_OK : T4_E_UNSUPPORTED;
}

/* --- PEM ---------------------------------------------------------------------------- */

/*
 * Reduces text to a C string in ASCII, which is all that PEM uses.  That removes
 * byte-order marks and no-break spaces, and converts UTF-16.  CR and the escaped line
 * breaks of JSON become LF.
 */
static void
normalize(BUF_MEM *b)
{
    size_t n = 0;

    for (size_t i = 0; i < b->length; i++) {
        uint8_t c = (uint8_t)b->data[i];

        if ((c == 'n' || c == 'r') && n > 0 && b->data[n - 1] == '\\')
            b->data[n - 1] = '\n';
        else if (c != 0 && c < 0x80)
            b->data[n++] = c == '\r' ? '\n' : (char)c;
    }
    b->data[n] = '\0'; /* both producers of `b` leave room for it */
    b->length = n;
}

/* Ignores white space.  NULL: the text is not base64. */
static BUF_MEM *
decode_base64(const char *text, size_t n)
{
    EVP_ENCODE_CTX *context = EVP_ENCODE_CTX_new();
    BUF_MEM *out = BUF_MEM_new();
    bool good = context != NULL && out != NULL && BUF_MEM_grow(out, n + 4) != 0 &&
                memchr(text, '-', n) == NULL; /* OpenSSL would stop there */
    int head = 0, tail = 0;

    if (good) {
        EVP_DecodeInit(context);
        good = EVP_DecodeUpdate(context, (uint8_t *)out->data, &head,
                                (const uint8_t *)text, (int)n) >= 0 &&
               EVP_DecodeFinal(context, (uint8_t *)out->data + head, &tail) == 1;
        out->length = (size_t)head + (size_t)tail;
    }
    EVP_ENCODE_CTX_free(context);
    if (good)
        return out;
    BUF_MEM_free(out);
    return NULL;
}

/* A key in OpenSSL's traditional format, whose DEK-Info header names cipher and IV. */
static t4_status
parse_old_encrypted_key(struct parser *p, const char *dek_info, size_t n, BUF_MEM *der)
{
    char headers[200], *password = passphrase(p);
    long length = (long)der->length;
    EVP_CIPHER_INFO cipher;

    if (password == NULL)
        return T4_E_INVALID;
    if (snprintf(headers, sizeof headers, "Proc-Type: 4,ENCRYPTED\nDEK-Info: %.*s\n",
                 (int)n, dek_info) >= (int)sizeof headers ||
        PEM_get_EVP_CIPHER_INFO(headers, &cipher) != 1)
        return T4_E_UNSUPPORTED;
    if (PEM_do_header(&cipher, (uint8_t *)der->data, &length, NULL, password) != 1)
        return locked(p);
    der->length = (size_t)length;
    return parse_der(p, der) == T4_OK ? T4_OK : locked(p);
}

static t4_status
parse_block(struct parser *p, const char *body)
{
    const char *dek_info = strstr(body, "DEK-Info: ");
    t4_status status;
    BUF_MEM *der;

    if (dek_info != NULL) {
        dek_info += strlen("DEK-Info: ");
        body = dek_info + strcspn(dek_info, " \t\n");
    }
    der = decode_base64(body, strlen(body));
    if (der == NULL)
        return T4_E_UNSUPPORTED;
    status = dek_info != NULL
                 ? parse_old_encrypted_key(p, dek_info, (size_t)(body - dek_info), der)
                 : parse_der(p, der);
    BUF_MEM_free(der);
    return status;
}

/* Such blocks often share a file with the ones we need. */
static bool
is_irrelevant(const char *label)
{
    return strstr(label, "PARAMETERS") != NULL || strstr(label, "REQUEST") != NULL ||
           strstr(label, "PUBLIC KEY") != NULL;
}

/* A CA that was commented out must not be trusted. */
static void
blank_comments(char *text)
{
    while (*(text += strspn(text, " \t\n")) != '\0') {
        size_t n = strcspn(text, "\n");

        if (text[0] == '#' || text[0] == ';')
            memset(text, ' ', n);
        text += n;
    }
}

static t4_status
parse_pem(struct parser *p, char *text)
{
    blank_comments(text);
    for (unsigned number = 1; (text = strstr(text, BEGIN)) != NULL; number++) {
        char *label = text + strlen(BEGIN), *dashes = strstr(label, "-----");
        char *end = dashes != NULL ? strstr(dashes + 5, "-----END ") : NULL;
        t4_status status = T4_E_UNSUPPORTED;

        if (end != NULL) {
            *dashes = *end = '\0';
            status = is_irrelevant(label) ? T4_OK : parse_block(p, dashes + 5);
            text = end + 1;
        }
        if (status == T4_E_UNSUPPORTED) {
            error_set(p->error, T4_E_INVALID,
                      "PEM block %u is damaged, cut off or not meant for TLS", number);
            return error_hint(p->error, "copy or export the file again");
        }
        if (status != T4_OK)
            return status;
    }
    return T4_OK;
}

/* --- files -------------------------------------------------------------------------- */

/* Overwrites the bytes.  Finds nothing, without an error, in an unknown format. */
static t4_status
parse(struct parser *p, BUF_MEM *bytes, bool may_be_base64)
{
    t4_status status = parse_der(p, bytes);
    BUF_MEM *decoded;

    if (status != T4_E_UNSUPPORTED)
        return status;
    if (bytes->length >= 4 && memcmp(bytes->data, "\xfe\xed\xfe\xed", 4) == 0) {
        error_set(p->error, T4_E_INVALID, "it is a Java key store");
        return error_hint(
            p->error, "convert it with keytool -importkeystore -deststoretype PKCS12");
    }
    normalize(bytes);
    if (strstr(bytes->data, BEGIN) != NULL)
        return parse_pem(p, bytes->data);
    /* Kubernetes secrets and kubeconfig files hold the whole file in base64. */
    decoded = may_be_base64 ? decode_base64(bytes->data, bytes->length) : NULL;
    status = decoded != NULL ? parse(p, decoded, false) : T4_OK;
    BUF_MEM_free(decoded);
    return status;
}

/* Returns 0 or an errno.  A BUF_MEM wipes its memory when it grows or is freed. */
static int
read_file(const char *path, BUF_MEM *out)
{
    /* A pipe is fine, but do not wait for a writer to open it. */
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK), failure = 0;
    size_t used = 0;
    ssize_t n = 1;

    if (fd < 0)
        return errno;
    fcntl(fd, F_SETFL, 0);
    while (n != 0 && failure == 0) {
        if (used > FILE_MAX)
            failure = EFBIG;
        else if (BUF_MEM_grow_clean(out, used + READ_BYTES) == 0)
            failure = ENOMEM;
        else if ((n = read(fd, out->data + used, READ_BYTES)) >= 0)
            used += (size_t)n;
        else if (errno != EINTR)
            failure = errno;
    }
    close(fd);
    out->length = used;
    return failure;
}

static t4_status
require(const struct material *m, enum material_kind wanted, struct error *error)
{
    static const char *const names[] = {"certificate", "private key", "revocation list"};
    const bool has[] = {sk_X509_num(m->certificates) > 0, m->key != NULL,
                        sk_X509_CRL_num(m->crls) > 0};

    if (has[wanted])
        return T4_OK;
    error_set(error, T4_E_INVALID, "it contains no %s", names[wanted]);
    for (size_t i = 0; i < sizeof has / sizeof has[0]; i++)
        if (has[i])
            return error_hint(error, "it holds a %s; are two files swapped?", names[i]);
    return error_hint(error, "use a file in PEM, DER, PKCS#7 or PKCS#12 format");
}

/* A key pasted in place of a path, as PEM or as PEM in base64, must stay out of messages. */
static bool
is_content(const char *path)
{
    return strstr(path, BEGIN) != NULL || strncmp(path, "LS0tLS1CRUdJTi", 14) == 0;
}

t4_status
material_read(struct material *m, enum material_kind wanted, struct tls_file file,
              struct tls_file password, struct error *error)
{
    struct parser p = {.found = m, .password_file = password, .error = error};
    t4_status status;
    BUF_MEM *bytes;
    int failure;

    if (is_content(file.path))
        return error_set(error, T4_E_INVALID,
                         "--%s takes the path of a file, not its content", file.flag);
    m->certificates = sk_X509_new_null();
    m->crls = sk_X509_CRL_new_null();
    bytes = BUF_MEM_new();
    failure = bytes != NULL ? read_file(file.path, bytes) : ENOMEM;
    if (failure != 0) {
        BUF_MEM_free(bytes);
        error_set(error, failure == ENOENT ? T4_E_NOTFOUND : T4_E_IO,
                  "--%s: cannot read %s: %s", file.flag, file.path, strerror(failure));
        if (failure == EFBIG)
            return error_hint(error, "the limit is %zuMiB", FILE_MAX >> 20);
        return error_hint(error, "give the path of a file that user %u can read",
                          (unsigned)geteuid());
    }
    status = parse(&p, bytes, true);
    if (status == T4_OK)
        status = require(m, wanted, error);
    BUF_MEM_free(bytes);
    OPENSSL_cleanse(p.password.data, p.password.capacity);
    buffer_free(&p.password);
    ERR_clear_error();
    return status == T4_OK
               ? T4_OK
               : error_wrap(error, "--%s: cannot use %s", file.flag, file.path);
}

static bool
move_leaf_first(struct material *m)
{
    for (int i = 0; i < sk_X509_num(m->certificates); i++) {
        if (X509_check_private_key(sk_X509_value(m->certificates, i), m->key) == 1)
            return sk_X509_unshift(m->certificates, sk_X509_delete(m->certificates, i)) >
                   0;
        ERR_clear_error();
    }
    return false;
}

t4_status
material_read_pair(struct material *m, struct tls_file cert, struct tls_file key,
                   struct tls_file password, struct error *error)
{
    t4_status status = material_read(m, MATERIAL_CERTIFICATE, cert, password, error);

    if (status == T4_OK && key.path != NULL) {
        struct material other = {0};

        status = material_read(&other, MATERIAL_KEY, key, password, error);
        EVP_PKEY_free(m->key);
        m->key = other.key;
        other.key = NULL;
        material_free(&other);
    }
    if (status != T4_OK)
        return status;
    if (m->key == NULL) {
        error_set(error, T4_E_INVALID, "--%s: %s contains no private key", cert.flag,
                  cert.path);
        return error_hint(error, "give the certificate's key with --%s", key.flag);
    }
    if (move_leaf_first(m))
        return T4_OK;
    error_set(error, T4_E_INVALID, "the key in %s matches no certificate in %s",
              key.path != NULL ? key.path : cert.path, cert.path);
    return error_hint(error, "use the key that the certificate was issued for");
}

void
material_free(struct material *m)
{
    sk_X509_pop_free(m->certificates, X509_free);
    sk_X509_CRL_pop_free(m->crls, X509_CRL_free);
    EVP_PKEY_free(m->key);
    *m = (struct material){0};
}

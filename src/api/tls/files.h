/*
 * files.h - reads certificates, keys and revocation lists, whatever their format.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef API_TLS_FILES_H
#define API_TLS_FILES_H

#include <openssl/x509.h>

#include "base/error.h"

/* The contents of a file.  Start with all zeros, and free it even after an error. */
struct material {
    STACK_OF(X509) * certificates;
    STACK_OF(X509_CRL) * crls;
    EVP_PKEY *key; /* the first one, or NULL */
};

/* A file, and the flag that error messages name it by. */
struct tls_file {
    const char *flag;
    const char *path; /* NULL: not given */
};

enum material_kind { MATERIAL_CERTIFICATE, MATERIAL_KEY, MATERIAL_CRL };

/*
 * Reads a file that must contain at least one item of the `wanted` kind.  `password` is
 * the file with the passphrase, which is read only if something is encrypted.
 */
t4_status material_read(struct material *m, enum material_kind wanted,
                        struct tls_file file, struct tls_file password,
                        struct error *error);
/*
 * Reads a chain and its key, which may be in the same file.  Moves the key's certificate
 * to the front.
 */
t4_status material_read_pair(struct material *m, struct tls_file cert,
                             struct tls_file key, struct tls_file password,
                             struct error *error);
void material_free(struct material *m);

/* In seconds since 1970. */
int64_t certificate_end(const X509 *c);
/* NULL if it has no usable one.  Free it with OPENSSL_free(). */
unsigned char *certificate_common_name(const X509 *certificate);

/* Returns OpenSSL's latest error, and clears the thread's error queue. */
const char *tls_reason(void);

#endif

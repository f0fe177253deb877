/*
 * cert.h - creates a certificate authority and issues server and client certificates.
 *
 * The files are PEM and share one folder: ca.pem and ca.key, plus NAME.pem and NAME.key
 * for each certificate.  A client also gets both as PKCS#12 in NAME.p12, for browsers.
 * Each file is replaced atomically, and only its owner can read it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef CERT_CERT_H
#define CERT_CERT_H

#include "base/buffer.h"
#include "base/env/env.h"

struct authority;

/*
 * Reads the CA in `dir`, or creates the folder and the CA and sets *made.  INVALID: one
 * of the CA's two files is missing or damaged, or it has expired.
 */
t4_status authority_open(const struct env *env, const char *dir, struct authority **out,
                         bool *made, struct error *error);
void authority_free(struct authority *a);

struct certificate_request {
    const char *name;  /* the common name, and the name of the files */
    const char *hosts; /* comma-separated names and addresses; NULL for a client */
    int days;          /* validity; never longer than the CA's */
    const char *bundle_password; /* of a client's NAME.p12; NULL: an empty one */
};

/* INVALID: the name or a host is malformed. */
t4_status certificate_request_check(const struct certificate_request *r,
                                    struct error *error);
/* INVALID: the request would replace a NAME.p12 that has a password by one without. */
t4_status authority_check_bundle(const struct authority *a,
                                 const struct certificate_request *r,
                                 struct error *error);
t4_status authority_issue(struct authority *a, const struct certificate_request *r,
                          struct error *error);
/* Appends the hosts of an existing certificate, comma-separated.  Nothing if it has none. */
void authority_hosts(const struct authority *a, const char *name, struct buffer *out);

/* A client certificate in the folder, which this CA has issued and no list there revokes. */
struct issued_client {
    char name[256]; /* of its file, without .pem */
    int64_t end;    /* in seconds since 1970 */
    int days;       /* what it was issued for */
    bool is_own;    /* it looks like ours, so a renewal would lose nothing */
};

/* Appends a struct issued_client for each, sorted by name. */
t4_status authority_clients(const struct authority *a, struct buffer *out,
                            struct error *error);
int64_t authority_end(const struct authority *a);

/* Tells whether a file has a certificate but no key.  It does not read a pipe. */
bool certificate_lacks_key(const char *path);

#endif

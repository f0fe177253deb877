/*
 * sign.h - AWS Signature Version 4 (private to the plugin).
 *
 * Pure functions, except for OpenSSL's HMAC and SHA-256.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef S3_SIGN_H
#define S3_SIGN_H

#include "text.h"

#define SIGN_HEX 65 /* a SHA-256 in hexadecimal, with its NUL */

/* A header (its name in lower case) or a parameter of the query (not encoded). */
struct sign_field {
    const char *name, *value;
};

struct sign_request {
    const char *method;
    const char *path;          /* percent-encoded, begins with '/' */
    const char *query;         /* from sign_query() */
    struct sign_field *header; /* all headers to sign; they get sorted */
    size_t n_header;
    const char *payload_hash;
    const char *date; /* x-amz-date, 20130524T000000Z */
    const char *region, *service;
    const char *access_key_id, *secret_access_key;
};

/* Sorts the parameters and adds them to *out, encoded as in the canonical request. */
void sign_query(struct sign_field *parameter, size_t n, struct http_bytes *out);
/* Adds the value of the Authorization header to *out; false: no memory, or OpenSSL failed. */
bool sign_authorization(const struct sign_request *r, struct http_bytes *out);
void sign_hex(const uint8_t *hash, char hex[SIGN_HEX]); /* of a SHA-256 */
bool sign_hash(struct t4_slice data, char hex[SIGN_HEX]);

#define SIGN_CHECKSUM 64
/*
 * Makes a checksum of a body in base64 and returns the name of its header; NULL: OpenSSL
 * failed.  It is MD5, which every S3 service knows, or SHA-256 if OpenSSL must not use
 * MD5 (FIPS).
 */
const char *sign_checksum(struct t4_slice data, char base64[SIGN_CHECKSUM]);

#endif

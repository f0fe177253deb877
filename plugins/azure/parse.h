/*
 * parse.h - reads what the plugin does not trust: connection strings, shared access
 * signatures, names, listings, errors and tokens.
 *
 * Pure functions; any thread, after xml_init().  regress/fuzz/azure_fuzz.c tests them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef AZURE_PARSE_H
#define AZURE_PARSE_H

#include "xml_common/xml_walk.h"

#define AZURE_MAX_NAME 1024   /* bytes of a blob's name: prefix and key */
#define AZURE_MAX_URL 2048    /* length of the endpoint and of other servers' URLs */
#define AZURE_MAX_SAS 2048    /* length of a shared access signature */
#define AZURE_MAX_TOKEN 16384 /* length of an access token */
#define AZURE_MAX_MARKER 8192 /* length of the marker of the next page */

/* The parts of a connection string, as slices of it; missing ones are empty. */
struct azure_connection {
    struct t4_slice account, key, sas, endpoint, protocol, suffix;
};
/* Returns NULL, or why it is not a connection string.  The reason quotes nothing. */
const char *azure_parse_connection(struct t4_slice text, struct azure_connection *out);

struct azure_sas {
    char query[AZURE_MAX_SAS]; /* without the '?' */
    /* The secret part, as in the query and decoded. */
    char signature[AZURE_MAX_SAS], decoded[AZURE_MAX_SAS];
    int64_t end_ms; /* since 1970; 0: it does not say */
};
/* Returns false if the text cannot be the query of a URL, or has no signature. */
bool azure_parse_sas(struct t4_slice text, struct azure_sas *out);

/* Can the text be part of a URL or a header line: not empty, and visible ASCII? */
bool azure_is_word(struct t4_slice text);
/* Returns NULL, or why Azure would not store a blob under exactly this name. */
const char *azure_wrong_name(struct t4_slice name);
/* Copies an ETag without its quotes, which headers have and listings lack. */
bool azure_parse_tag(struct t4_slice text, struct t4_object_info *info);

struct azure_page {
    bool has_entries;
    bool hierarchical;        /* the account has a hierarchical namespace */
    struct http_bytes marker; /* of the next page; empty: this is the last */
};
/*
 * Reads a page of List Blobs into *out, which must be zero; the caller frees the marker.
 * Calls fn for each blob, but not for directories.  CORRUPT: not a page; NOMEM; or fn's
 * error.
 */
t4_status azure_parse_page(struct t4_slice text, t4_list_fn *fn, void *arg,
                           struct azure_page *out);

/* Why a request was refused; the fields are printable, or empty. */
struct azure_refusal {
    char code[64]; /* "BlobAlreadyExists", "invalid_client" */
    char message[256];
};
void azure_parse_error(struct t4_slice xml, struct azure_refusal *out);
void azure_parse_token_error(struct t4_slice json, struct azure_refusal *out);

/*
 * Reads the answer of an identity service and appends the token; false: it has no usable
 * token.  `now` is in seconds since 1970.
 */
bool azure_parse_token(struct t4_slice json, int64_t now, struct http_bytes *token,
                       int64_t *seconds, int64_t *refresh_in);

#endif

/*
 * store.h - shared by the files of the S3 plugin.
 *
 *   s3.c        descriptor, settings, open and close
 *   object.c    put, get, head
 *   bulk.c      remove, list
 *   request.c   one signed request, and what its answer means
 *   sources.c, profile.c, fetch.c, sts.c, keeper.c  credentials
 *   pure functions: sign.c address.c explain.c xml.c text.c files.c
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef S3_STORE_H
#define S3_STORE_H

#include <stdatomic.h>

#include "address.h"
#include "credentials.h"
#include "explain.h"
#include "sign.h"
#include "xml.h"

struct t4_store {
    const struct t4_host *host;        /* [const] */
    struct address address;            /* [const] */
    char region[64];                   /* [const] */
    const char *encryption;            /* [const] "", AES256, aws:kms, aws:kms:dsse */
    const char *kms_key_id;            /* [const] "": the account's own */
    bool bare_etags;                   /* [const] If-Match has no quotes */
    struct credentials_source source;  /* [const] */
    struct http_client *client;        /* [const] */
    struct credentials_keeper *keeper; /* [const] */
    _Atomic bool no_bulk_remove;       /* the store has no DeleteObjects */
    _Atomic int64_t checksums_due;     /* large puts that must have one; see send_put() */
    _Atomic int64_t signatures_due;    /* large puts that must not try send_with_crc() */
    _Atomic bool checks_crc;           /* the store has confirmed a CRC */
};

/* --- request.c ---------------------------------------------------------------------- */

#define REQUEST_FIELDS 8
struct request {
    const char *method;
    const char *permission; /* for hints, such as s3:PutObject */
    struct t4_slice key;    /* the host's key; empty: the bucket itself */
    struct sign_field query[REQUEST_FIELDS];
    struct sign_field header[REQUEST_FIELDS]; /* lower case */
    size_t n_query, n_header;
    struct t4_slice body;
    bool has_body;
    bool conditional; /* for hints */
    /* Send a checksum of the body: Object Lock and DeleteObjects need one. */
    bool checksum;
    bool crc;         /* send the body's CRC-32; never together with `checksum` */
    bool is_unsigned; /* the signature covers that CRC instead of the body's SHA-256 */
    enum explain_effect effect;
    size_t limit; /* largest body of a 2xx without a sink; 0: a small one */
    t4_sink_fn *sink;
    void *sink_arg;
    t4_status (*begin)(void *sink_arg,
                       const struct http_response *); /* before the sink */
};

struct reply {
    struct http_response http;
    struct text_head head;
    struct xml_error error; /* of an answer that is not 2xx */
    char message[1600], hint[512];
    bool has_words; /* there is a message for request_fail() */
};

/*
 * Sends a request.  T4_OK: the answer is 2xx and complete.  Otherwise it returns the
 * status for the contract, with a message in the reply; or the sink's own status.  Always
 * call request_end() for the reply.
 */
t4_status request_run(struct t4_store *s, struct t4_call *call, const struct request *r,
                      struct reply *reply);
/* Returns the body's SHA-256 if the host has it anyway, else NULL. */
const uint8_t *request_known_hash(const struct t4_host *host, const struct t4_call *call,
                                  struct t4_slice body);
/* Reports the reply's message. */
t4_status request_fail(struct t4_store *s, struct t4_call *call, t4_status status,
                       const struct reply *reply);
void request_end(struct reply *reply);

/*
 * INVALID, which was reported: the key is invalid, too long with the prefix, or one that
 * a store might confuse with another key.  `folder` allows "a/": web consoles create such
 * objects, and it must be possible to remove them.
 */
t4_status request_check_key(struct t4_store *s, struct t4_call *call, struct t4_slice key,
                            bool folder);
static inline struct t4_slice
reply_body(const struct reply *reply)
{
    return text_slice(reply->http.body.data != NULL ? reply->http.body.data : "",
                      reply->http.body.len);
}

/* --- object.c, bulk.c --------------------------------------------------------------- */

t4_status store_put(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
                    struct t4_object_info *info);
t4_status store_get(struct t4_store *s, struct t4_call *call, struct t4_slice key,
                    uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
                    struct t4_object_info *info);
t4_status store_head(struct t4_store *s, struct t4_call *call, struct t4_slice key,
                     struct t4_object_info *info);
t4_status store_remove(struct t4_store *s, struct t4_call *call,
                       const struct t4_slice *keys, size_t n);
t4_status store_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
                     struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg);

#endif

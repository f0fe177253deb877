/*
 * azure.h - shared by the files of this plugin.  README.md says what each of them does.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef AZURE_AZURE_H
#define AZURE_AZURE_H

#include <stdatomic.h>

#include "http_common/http_token.h"
#include "parse.h"

#define AZURE_MAX_ACCOUNT 24
#define AZURE_MAX_CONTAINER 63
#define AZURE_MAX_KEY 128 /* bytes of a decoded account key, which has 64 today */
#define AZURE_MAX_QUERY 6 /* parameters of a request */

enum azure_source {
    AZURE_KEY,
    AZURE_SAS,
    /* These give access tokens. */
    AZURE_CLIENT_SECRET,
    AZURE_WORKLOAD_IDENTITY,
    AZURE_APP_SERVICE,
    AZURE_INSTANCE,
};

struct azure { /* the plugin's state, which load() returns; constant afterwards */
    const struct t4_host *host;
    struct http_client *http;
    uint64_t block_size;
    char endpoint[AZURE_MAX_URL]; /* "": <protocol>://<account>.blob.<suffix> */
    char protocol[8], suffix[256];

    enum azure_source source;
    const char *source_name;             /* for messages */
    char account[AZURE_MAX_ACCOUNT + 1]; /* that a key or a SAS is for; "": not known */
    uint8_t key[AZURE_MAX_KEY];
    size_t key_length;
    struct azure_sas sas;
    _Atomic int64_t sas_warned_ms; /* the only field that changes */
    bool has_token_proxy;          /* AKS has set up an identity binding */
    struct http_token *token;      /* NULL with a key or a SAS */
    char token_url[AZURE_MAX_URL], client_id[128];
    char secret[1024];         /* the client secret, or App Service's IDENTITY_HEADER */
    char assertion_file[4096]; /* of workload identity */
};

enum azure_namespace { AZURE_NOT_SEEN, AZURE_FLAT, AZURE_HIERARCHICAL };

struct t4_store { /* constant, except for `names` */
    struct azure *azure;
    char account[AZURE_MAX_ACCOUNT + 1], container[AZURE_MAX_CONTAINER + 1];
    char url[AZURE_MAX_URL + 128];      /* of the container */
    size_t path_start;                  /* where the path begins in it */
    char prefix[AZURE_MAX_NAME + 2];    /* "" or "some/prefix/" */
    _Atomic enum azure_namespace names; /* as the listings have shown */
};

/* The current operation, for reports and for the meaning of failures. */
struct azure_op {
    struct t4_store *store;
    struct t4_call *call;
    struct t4_slice key; /* empty: the request is for the container */
    /* The put that this request completes, or NULL.  If so, doubt means UNKNOWN. */
    const struct t4_put *put;
    /* Not encoded.  They must be in the order of their names, as the signature has them. */
    struct azure_parameter {
        const char *name;
        struct t4_slice value; /* empty: the parameter is left out */
    } query[AZURE_MAX_QUERY];
};

/* --- credentials.c, token.c --------------------------------------------------------- */

/* Fills in credentials and endpoint from the environment.  Errors were reported. */
t4_status azure_find_credentials(struct azure *a, struct t4_call *call);
/* Logs when the SAS expires: at the start, and then hourly in its last two days. */
void azure_announce_sas_end(struct azure *a, bool is_start);
http_token_fn azure_fetch_token;

/* --- request.c, answer.c ------------------------------------------------------------ */

/*
 * Adds URL and credentials to a copy of the request, and sends it.  OK: there is an
 * answer, with any HTTP status.  Otherwise the failure was reported, and the status is
 * the one that the contract wants.  Always fills *out.
 */
t4_status azure_perform(const struct azure_op *op, uint32_t kind,
                        const struct http_request *request, struct http_response *out);
/* Reports an unexpected answer. */
t4_status azure_refused(const struct azure_op *op, const struct http_response *r);
t4_status azure_fail(const struct azure_op *op, t4_status st, const char *detail,
                     const char *hint);

/* --- blob.c, list.c ----------------------------------------------------------------- */

t4_status azure_put(struct t4_store *s, struct t4_call *call, const struct t4_put *put,
                    struct t4_object_info *info);
t4_status azure_get(struct t4_store *s, struct t4_call *call, struct t4_slice key,
                    uint64_t offset, uint64_t length, t4_sink_fn *sink, void *arg,
                    struct t4_object_info *info);
t4_status azure_head(struct t4_store *s, struct t4_call *call, struct t4_slice key,
                     struct t4_object_info *info);
t4_status azure_remove(struct t4_store *s, struct t4_call *call,
                       const struct t4_slice *keys, size_t n);
t4_status azure_list(struct t4_store *s, struct t4_call *call, struct t4_slice prefix,
                     struct t4_slice after, uint32_t max, t4_list_fn *fn, void *arg);

#endif

/*
 * http_token.h - an OAuth access token that all requests of a plugin share.  The plugin
 * says how to fetch one.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HTTP_COMMON_HTTP_TOKEN_H
#define HTTP_COMMON_HTTP_TOKEN_H

#include "http_common/http_client.h"

struct http_token;

struct http_token_life {
    int64_t seconds;
    int64_t refresh_in; /* the seconds after which its service wants it replaced, or 0 */
};

/*
 * Fetches a token and appends it.  Only one thread at a time calls it.
 * It reports failures with http_token_fail().
 */
typedef t4_status http_token_fn(void *arg, struct t4_call *call, uint64_t timeout_ns,
                                struct http_bytes *token, struct http_token_life *life);

/* Fetches nothing yet.  `plugin` names the plugin in the log.  NULL: no memory. */
struct http_token *http_token_open(const struct t4_host *host, const char *plugin,
                                   http_token_fn *fetch, void *arg);
void http_token_close(struct http_token *t); /* NULL is allowed */

/*
 * Appends the line "Authorization: Bearer ..." with a valid token.  *serial identifies
 * the token; `refused` is the serial of a token that the server refused, or 0.  Errors
 * were reported.
 */
t4_status http_token_header(struct http_token *t, struct t4_call *call, uint64_t refused,
                            struct http_bytes *header, uint64_t *serial);

/* Takes note of a refusal's Retry-After. */
void http_token_answered(struct http_token *t, const struct http_response *answer);
/* Keeps the reason of a failed fetch, for the log. */
void http_token_note(struct http_token *t, const char *message, const char *detail);
/* Does the same, and reports it like host->fail(). */
t4_status http_token_fail(struct http_token *t, struct t4_call *call, t4_status st,
                          const char *message, const char *detail, const char *hint);

#endif

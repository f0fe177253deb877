/*
 * http_renewal.h - when a plugin may ask for credentials again.
 *
 * Every try of every request needs credentials, so a failing service would be flooded.  During
 * a pause, calls get the last failure again instead.
 *
 * It belongs to the one thread that fetches, and otherwise to the holder of the owner's lock.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef HTTP_COMMON_HTTP_RENEWAL_H
#define HTTP_COMMON_HTTP_RENEWAL_H

#include "http_common/http_client.h"

/* A request that has valid credentials waits this long at most for new ones. */
#define HTTP_RENEWAL_TIMEOUT_NS 3000000000u

/* Start with zeros. */
struct http_renewal {
    unsigned failures; /* in a row */
    uint64_t asked_ns; /* the Retry-After of the current fetch */
    uint64_t pause_end_ns;
    t4_status status;  /* of the last fetch */
    bool is_announced; /* t4 doctor knows that the renewal fails */
    char why[800], hint[400];
};

/* During a fetch: keep why it fails, and how long the service wants to be left alone. */
void http_renewal_note(struct http_renewal *r, const char *message, const char *detail,
                       const char *hint);
void http_renewal_answered(struct http_renewal *r, const struct http_response *answer);
/* After a fetch. */
void http_renewal_ended(struct http_renewal *r, const struct t4_host *host, t4_status st);
/* If the renewal keeps failing, tells the host when the old credentials end.  0 withdraws that. */
void http_renewal_announce(struct http_renewal *r, const struct t4_host *host,
                           int64_t end_ms);

bool http_renewal_is_paused(const struct http_renewal *r, const struct t4_host *host);
/* Reports the last failure again. */
t4_status http_renewal_fail(const struct http_renewal *r, const struct t4_host *host,
                            struct t4_call *call);
/* The milliseconds between two tries while the old credentials are valid for `left_ms`. */
int64_t http_renewal_retry_ms(int64_t left_ms);

#endif

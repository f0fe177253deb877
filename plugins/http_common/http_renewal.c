/*
 * http_renewal.c - when a plugin may ask for credentials again.  See http_renewal.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "http_common/http_renewal.h"

#include <assert.h>
#include <stdio.h>
#include <sys/param.h>

#define SECOND UINT64_C(1000000000)
#define FREE_FAILURES 8u /* a brief failure causes no pause */
#define MAX_DOUBLINGS 4u /* from half a second to eight */
#define MAX_RETRY_AFTER                                                                  \
    300u /* seconds; a wrong header must not stop the store for a day */

void
http_renewal_note(struct http_renewal *r, const char *message, const char *detail,
                  const char *hint)
{
    snprintf(r->why, sizeof r->why, "%.390s%s%.400s", message, detail != NULL ? ": " : "",
             detail != NULL ? detail : "");
    snprintf(r->hint, sizeof r->hint, "%.399s", hint != NULL ? hint : "");
}

void
http_renewal_answered(struct http_renewal *r, const struct http_response *answer)
{
    char text[64];
    uint64_t seconds;

    if (http_header(answer, "Retry-After", text, sizeof text) == NULL)
        return;
    if (!http_number(http_trim(http_slice(text)), &seconds)) {
        int64_t ms = http_parse_date(http_slice(text)) -
                     (answer->date_ms > 0 ? answer->date_ms : http_wall_ms());

        seconds = ms > 0 ? (uint64_t)ms / 1000 : 0;
    }
    r->asked_ns = MIN(seconds, MAX_RETRY_AFTER) * SECOND;
}

void
http_renewal_ended(struct http_renewal *r, const struct t4_host *host, t4_status st)
{
    uint64_t pause_ns = r->asked_ns;

    r->asked_ns = 0;
    if (st == T4_OK) {
        r->failures = 0;
        http_renewal_announce(r, host, 0);
    }
    /* These are the caller's own, and say nothing about the service. */
    if (st == T4_OK || st == T4_E_CANCELLED || st == T4_E_TIMEOUT || st == T4_E_NOMEM)
        return;
    r->failures = MIN(r->failures + 1, FREE_FAILURES + MAX_DOUBLINGS);
    if (r->failures >= FREE_FAILURES)
        pause_ns = MAX(pause_ns, (SECOND / 2) << (r->failures - FREE_FAILURES));
    r->status = st;
    r->pause_end_ns = host->now_ns() + pause_ns;
}

void
http_renewal_announce(const struct http_renewal *r, const struct t4_host *host,
                      int64_t end_ms)
{
    if (end_ms != 0 && r->failures < 2)
        return;
    host->announce_end(host, "The store's credential, whose renewal keeps failing,",
                       end_ms);
}

bool
http_renewal_is_paused(const struct http_renewal *r, const struct t4_host *host)
{
    return host->now_ns() < r->pause_end_ns;
}

t4_status
http_renewal_fail(const struct http_renewal *r, const struct t4_host *host,
                  struct t4_call *call)
{
    assert(r->status != T4_OK);
    return host->fail(call, r->status, r->why, NULL, r->hint[0] != '\0' ? r->hint : NULL);
}

/* Each try may hold up a request, so they are rare while there is plenty of time. */
int64_t
http_renewal_retry_ms(int64_t left_ms)
{
    return MAX(10000, left_ms / 16);
}

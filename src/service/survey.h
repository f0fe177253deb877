/*
 * survey.h - runs a request on every server of a cluster.  Any thread; nothing blocks.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_SURVEY_H
#define SERVICE_SURVEY_H

#include "service/service.h"

struct server_answer {
    uint64_t id;
    const char *name;
    const char *failure; /* why it has not answered; or NULL */
    struct t4_slice response;
};

/* Appends to the response, which has only its header.  This server's answer comes first. */
typedef void survey_merge_fn(struct service_request *r,
                             const struct server_answer *answers, size_t n);

/*
 * Takes over a request whose response has this server's part.  It asks the other servers,
 * unless one of them has forwarded it, and answers with what merge() makes of all parts.
 */
void service_ask_others(struct service_request *r, survey_merge_fn *merge);

#endif

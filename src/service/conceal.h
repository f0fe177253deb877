/*
 * conceal.h - keeps the server's paths, URLs and addresses out of what a guest is told.
 *
 * These only ever shorten a text.  The server's log has the original.  Any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_CONCEAL_H
#define SERVICE_CONCEAL_H

#include "service/service.h"

/* These three do nothing unless the service is a guest's. */
void service_conceal(const struct service *s, char *text);
void service_conceal_error(const struct service *s, struct error *error);
void service_conceal_report(const struct service *s, t4_report *report);
/* These two also conceal for the server's own database, unless the caller `may_see`. */
void service_conceal_status(const struct service *s, bool may_see,
                            struct node_status *status);
void service_conceal_unless(const struct service *s, bool may_see, char *text);
/* For a text without keys, about a guest that has no service.  `own` is the server's. */
void service_conceal_paths(const struct service *own, struct error *error);
/* The same for the warnings of Forgotten, which name stores and servers. */
void service_conceal_holders(const struct service *s, t4_report *report);

#endif

/*
 * host.h - tells a service which server hosts its database's branches.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_HOST_H
#define SERVICE_HOST_H

struct service;
struct travel_host;

/* Before the first request about branches.  `host` must outlive the service. */
void service_set_host(struct service *s, const struct travel_host *host);
/* Before the first request.  While *is_required, authentication cannot be turned off. */
void service_require_auth(struct service *s, const _Atomic bool *is_required);

#endif

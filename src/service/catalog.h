/*
 * catalog.h - connects the service of a fleet's catalog to the code that manages databases.
 *
 * The service checks the permission and writes the audit log.  Threads: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef SERVICE_CATALOG_H
#define SERVICE_CATALOG_H

#include "service/service.h"

struct service_catalog {
    /* Takes over a permitted request.  It must not block. */
    void (*submit)(void *arg, struct service_request *r);
    void *arg;
};

/* Call this before the first request.  `c` must outlive the service's last request. */
void service_attach_catalog(struct service *s, const struct service_catalog *c);
/* The same for SERVICE_RESEED, which also concerns all databases of a server. */
void service_attach_reseeder(struct service *s, const struct service_catalog *c);
/* And for SERVICE_DIAGNOSE, including that of the server's guests. */
void service_attach_doctor(struct service *s, const struct service_catalog *c);

/* Checks again after a wait.  Release *held after the answer, even if this refuses. */
enum etcd_error service_catalog_admit(struct service_request *r, struct accounts **held);
/* Gives the request back.  `fields` follow the header of the response. */
void service_catalog_answer(struct service_request *r, enum etcd_error error,
                            struct t4_slice fields);

/* Makes the tokens of all databases of this server depend on `salt`, unless it is 0. */
void service_catalog_salt_tokens(struct service *s, uint64_t salt);

/* These two block.  `hash` must be empty. */
enum etcd_error service_catalog_hash(const struct service *s, struct t4_slice password,
                                     struct buffer *hash);
bool service_catalog_is_hash_of(const struct service *s, struct t4_slice hash,
                                struct t4_slice password);

#endif

/*
 * catalog.c - passes requests about a fleet's databases on to its catalog.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/catalog.h"

#include "base/units.h"
#include "plugin/plugin.h"
#include "service/service_int.h"

#define PASSWORD_TIMEOUT_NS (10 * SECOND)

void
service_attach_catalog(struct service *s, const struct service_catalog *c)
{
    s->catalog = c;
}

void
service_attach_reseeder(struct service *s, const struct service_catalog *c)
{
    s->reseeder = c;
}

void
service_attach_doctor(struct service *s, const struct service_catalog *c)
{
    s->doctor = c;
}

void
service_diagnose(struct service_request *r)
{
    const struct service *own =
        r->service->options.is_guest ? r->service->options.host : r->service;

    if (own->doctor != NULL)
        own->doctor->submit(own->doctor->arg, r);
    else
        service_refuse(r, ETCD_PERMISSION_DENIED);
}

void
service_reseed(struct service_request *r)
{
    const struct service_catalog *c = r->service->reseeder;

    if (c != NULL)
        c->submit(c->arg, r);
    else
        service_refuse(r, ETCD_PERMISSION_DENIED);
}

void
service_database(struct service_request *r)
{
    const struct service_catalog *c = r->service->catalog;

    if (c != NULL)
        c->submit(c->arg, r);
    else
        service_refuse(r, failure_set(r->node.failure, CODE_FAILED_PRECONDITION,
                                      "t4: this database is not the catalog of a "
                                      "fleet" HINT_MARK
                                      "connect to a server that runs with --fleet, and "
                                      "do not select a database"));
}

enum etcd_error
service_catalog_admit(struct service_request *r, struct accounts **held)
{
    enum etcd_error error = service_permit_and_hold(r, held);

    return error == ETCD_OK ? service_check_caller(r) : error;
}

void
service_catalog_answer(struct service_request *r, enum etcd_error error,
                       struct t4_slice fields)
{
    struct response_header header;

    if (error != ETCD_OK) {
        service_refuse(r, error);
        return;
    }
    service_begin_answer(r, &header);
    if (fields.len > 0)
        chain_append(&r->node.response, fields.data, fields.len);
    service_answer(r, ETCD_OK);
}

enum etcd_error
service_catalog_hash(const struct service *s, struct t4_slice password,
                     struct buffer *hash)
{
    if (password.len > PASSWORD_BYTES_MAX)
        return ETCD_PASSWORD_TOO_LONG;
    return s->options.auth_ops != NULL ? service_hash_password(s, password, hash)
                                       : ETCD_NO_USERS;
}

bool
service_catalog_is_hash_of(const struct service *s, struct t4_slice hash,
                           struct t4_slice password)
{
    struct error error = {0};
    struct t4_call call = {.error = &error,
                           .deadline_ns =
                               env_now_ns(node_env(s->node)) + PASSWORD_TIMEOUT_NS};

    return s->options.auth_ops != NULL &&
           s->options.auth_ops->authenticate(s->options.auth_plugin, &call,
                                             slice_str("root"), password, hash) == T4_OK;
}

void
service_catalog_salt_tokens(struct service *s, uint64_t salt)
{
    tokens_set_salt(s->tokens, salt);
}

/*
 * exposure.c - see exposure.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/exposure.h"

#include "base/log.h"

static enum exposure
exposure_of_address(const struct run_options *o, size_t address)
{
    if (o->listen[address].is_private ||
        (o->listen[address].http_only && !o->set.clients.gateway))
        return EXPOSED_TO_NOBODY;
    if (!o->listen[address].https || o->listen[address].http)
        return EXPOSED_WITHOUT_TLS;
    return o->set.tls.ca_file != NULL || o->set.tls.client_certificates
               ? EXPOSED_TO_NOBODY
               : EXPOSED_WITH_TLS;
}

enum exposure
exposure_of(const struct run_options *o)
{
    enum exposure worst = EXPOSED_TO_NOBODY;

    for (size_t i = 0; i < o->n_listen; i++)
        if (exposure_of_address(o, i) > worst)
            worst = exposure_of_address(o, i);
    return worst;
}

bool
requires_certificates(const struct run_options *o)
{
    return o->set.tls.ca_file != NULL && exposure_of(o) == EXPOSED_TO_NOBODY;
}

void
warn_of_exposure(const struct run_options *o, bool has_users)
{
    char text[ADDRESS_TEXT_BYTES];

    for (size_t i = 0; i < o->n_listen; i++) {
        if (exposure_of_address(o, i) == EXPOSED_TO_NOBODY)
            continue;
        address_format(&o->listen[i], text, sizeof text);
        if (exposure_of_address(o, i) == EXPOSED_WITH_TLS) {
            if (!has_users)
                LOG_WARN("TLS is on, but anyone who can reach this address can read, "
                         "change and delete everything",
                         "address", text, "remedy",
                         "require client certificates with --client-tls-ca, or run t4 "
                         "auth enable",
                         NULL);
            continue;
        }
        LOG_WARN(
            has_users
                ? "listening beyond this machine without TLS"
                : "listening beyond this machine without TLS and without authentication",
            "address", text, "risk",
            has_users ? "passwords, tokens and data are not encrypted"
                      : "anyone who can reach this address can read, change and delete "
                        "everything, "
                        "and the traffic is not encrypted",
            "remedy",
            "make certificates with t4 cert and give their folder to "
            "--client-tls-dir; or listen on 127.0.0.1 or unix:/path",
            NULL);
    }
}

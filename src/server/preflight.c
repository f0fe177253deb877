/*
 * preflight.c - see preflight.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/preflight.h"

#include "api/tls/mutual.h"
#include "auth/jwt.h"
#include "plugin/object/dry_open.h"
#include "server/scripts.h"

static t4_status
load_plugins(const struct run_options *o, struct error *error)
{
    const struct auth_settings *auth = &o->set.auth;
    struct backends b = {0};
    t4_status st = backends_load_engine(&b, &o->backends, error);

    if (st == T4_OK)
        st = backends_load_formats(&b, &o->backends, error);
    /* A start needs the default plugin only if the database has authentication on. */
    if (st == T4_OK &&
        (auth->plugin != NULL || auth->trial ||
         plugin_is_installed(o->set.place.plugin_dir, o->backends.auth_plugin)))
        st = backends_load_auth(&b, &o->backends, error);
    backends_close(&b);
    return st;
}

static t4_status
load_keys(const struct run_options *o, struct error *error)
{
    struct token_format *jwt = NULL;
    struct mutual_tls *peers = NULL;
    struct tls *tls = NULL;
    t4_status st = T4_OK;

    if (o->set.tls.cert_file != NULL)
        st = tls_start(&o->set.tls, 1, NULL, NULL, &tls, error);
    if (st == T4_OK && o->set.peers.listen != NULL)
        st = mutual_open(&o->set.peers, &peers, error);
    if (st == T4_OK && strcmp(o->set.auth.token, "simple") != 0)
        st = jwt_open(o->set.auth.token, &jwt, error);
    jwt_free(jwt);
    mutual_free(peers);
    tls_stop(tls);
    return st;
}

static t4_status
check_store(const char *flag, const char *url, const struct object_options *options,
            struct error *error)
{
    return url == NULL || object_dry_open(url, options, error) == T4_OK
               ? T4_OK
               : error_wrap(error, "--%s", flag);
}

t4_status
preflight_run(const struct run_options *o, struct error *error)
{
    struct object_options own = backends_object_options(&o->backends);
    t4_status st = load_plugins(o, error);

    if (st == T4_OK)
        st = load_keys(o, error);
    if (st == T4_OK)
        st = check_store("object-store", o->set.place.object_store, &own, error);
    if (st == T4_OK)
        st = check_store("next-object-store", o->backends.next_store, &o->backends.next,
                         error);
    if (st == T4_OK)
        st = check_store("standby-of", o->set.standby.source, &o->other_site, error);
    if (st == T4_OK)
        st = check_store("backup-store", o->set.fleet.backup_store, &o->backups, error);
    return st == T4_OK ? server_scripts_check(&o->set.script, error) : st;
}

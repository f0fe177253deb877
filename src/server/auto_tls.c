/*
 * auto_tls.c - see auto_tls.h.
 *
 * The CA stays, so that a client can trust it.  The certificate is new at every start, which
 * covers changed addresses, and a pair of files that a power failure has left unmatched.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "server/auto_tls.h"

#include "base/env/file.h"
#include "base/memory.h"
#include "server/etcd_flags.h"
#include "server/first_start.h"
#include "tools/cert/cert.h"

#define DAYS 3650 /* as long as the CA, because nothing renews it while the server runs */

/* Adds the hosts of a list of checked addresses. */
static void
append_hosts(struct buffer *hosts, const char *list)
{
    char *copy = mem_strdup(list);

    for (char *rest = copy; rest != NULL;) {
        struct address a;

        if (address_parse(value_trim(strsep(&rest, ",")), &a) == NULL && !a.is_unix &&
            !a.is_wildcard)
            buffer_printf(hosts, ",%.*s", (int)strcspn(a.host, "%"), a.host);
    }
    mem_free(copy);
}

/* A start that was interrupted between the CA's two files has served nobody with it. */
static void
remove_half_authority(struct env *env, const char *dir)
{
    bool has_key = directory_has(dir, "ca.key");

    if (has_key != directory_has(dir, "ca.pem"))
        env_remove_file(env, dir, has_key ? "ca.key" : "ca.pem", NULL);
}

t4_status
auto_tls_issue(const struct run_options *o, struct error *error)
{
    struct env *env = env_posix();
    struct authority *authority = NULL;
    struct buffer hosts = {0};
    bool is_new;
    t4_status st;

    if (o->etcd == NULL || o->etcd->auto_tls_dir == NULL)
        return T4_OK;
    /* That refusal promises that the directory is unchanged. */
    if ((st = first_start_refuse_etcd(o, error)) != T4_OK)
        return st;
    buffer_append_text(&hosts, "localhost,127.0.0.1,::1");
    append_hosts(&hosts, o->set.clients.listen);
    append_hosts(&hosts, o->set.clients.advertise_urls);
    buffer_append_u8(&hosts, '\0');
    remove_half_authority(env, o->etcd->auto_tls_dir);
    st = env->mkdir(env->state, o->set.place.data_dir, error);
    if (st == T4_OK)
        st = authority_open(env, o->etcd->auto_tls_dir, &authority, &is_new, error);
    if (st == T4_OK)
        st = authority_issue(authority,
                             &(struct certificate_request){.name = AUTO_TLS_NAME,
                                                           .hosts = (char *)hosts.data,
                                                           .days = DAYS},
                             error);
    authority_free(authority);
    buffer_free(&hosts);
    return st == T4_OK ? T4_OK
                       : error_wrap(error, "cannot make a certificate for --auto-tls");
}

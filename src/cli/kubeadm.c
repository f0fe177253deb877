/*
 * kubeadm.c - see kubeadm.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "cli/kubeadm.h"

#include <errno.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cli/endpoints.h"
#include "cli/words.h"

#define ETCD_ENDPOINT "127.0.0.1:2379"

/* In an IPv6 cluster the member listens only there, and localhost may not resolve to it. */
static bool
listens_on_ipv6(void)
{
    const struct sockaddr_in6 to = {.sin6_family = AF_INET6,
                                    .sin6_port = htons(2379),
                                    .sin6_addr = IN6ADDR_LOOPBACK_INIT};
    const struct timeval patience = {.tv_sec = 1};
    int fd = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
    bool listens;

    if (fd < 0)
        return false;
    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience);
    listens = connect(fd, (const struct sockaddr *)&to, sizeof to) == 0;
    close(fd);
    return listens;
}

const char *
kubeadm_endpoint(void)
{
    return listens_on_ipv6() ? "[::1]:2379" : ETCD_ENDPOINT;
}

t4_status
kubeadm_use_certificates(struct pool *pool, struct client_flags *f, bool may_lack,
                         struct error *error)
{
    const char *key = pool_printf(pool, "%s/etcd/healthcheck-client.key", f->kubeadm_dir);

    if (access(key, R_OK) != 0) {
        if (errno == ENOENT && may_lack)
            return T4_OK;
        error_set(error, T4_E_INVALID, "--kubeadm: cannot read %s: %s", key,
                  strerror(errno));
        return error_hint(error, "run this as root on a control-plane machine; "
                                 "--kubeadm-dir names another certificatesDir");
    }
    if (f->cacert == NULL && !f->skip_verify)
        f->cacert = pool_printf(pool, "%s/etcd/ca.crt", f->kubeadm_dir);
    if (f->cert == NULL && f->key == NULL) {
        f->cert = pool_printf(pool, "%s/etcd/healthcheck-client.crt", f->kubeadm_dir);
        f->key = key;
    }
    return T4_OK;
}

t4_status
kubeadm_fill_flags(struct invocation *v, struct error *error)
{
    bool is_wanted, may_lack;

    if ((v->command->takes & TAKES_CLIENT_FLAGS) == 0 || v->context != NULL)
        return T4_OK;
    is_wanted =
        flag_given(v, "kubeadm") ? v->client.kubeadm : flag_given(v, "kubeadm-dir");
    /* An image sets the variable, and also runs where the certificates are elsewhere. */
    may_lack = !client_flag_typed(v, "kubeadm") && !flag_given(v, "kubeadm-dir");
    if (is_wanted &&
        kubeadm_use_certificates(v->pool, &v->client, may_lack, error) != T4_OK)
        return error->status;
    /* Some commands have their own flag for the endpoints, and all read this variable. */
    if ((is_wanted || v->is_etcdctl) && !flag_given(v, "endpoints") &&
        !endpoints_are_named(v->environment))
        client_flag_set(
            v, "endpoints",
            words_set_variable(v, "ETCDCTL_ENDPOINTS",
                               is_wanted ? kubeadm_endpoint() : ETCD_ENDPOINT));
    return T4_OK;
}

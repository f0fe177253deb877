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

/* Some commands have their own flag for the endpoints, and all read this variable. */
static void
default_endpoint(struct invocation *v, const char *entry)
{
    const char **longer;
    size_t n = 0;

    while (v->environment[n] != NULL)
        n++;
    longer = pool_alloc(v->pool, (n + 2) * sizeof *longer);
    longer[0] = entry;
    memcpy(longer + 1, v->environment, n * sizeof *longer);
    v->environment = (char *const *)(uintptr_t)longer;
    v->client.endpoints = strchr(entry, '=') + 1;
    v->client_given |= UINT64_C(1)
                       << (flag_find(client_flags, "--endpoints") - client_flags);
}

static const char *
pki_file(const struct invocation *v, const char *name)
{
    size_t size = strlen(v->client.kubeadm_dir) + sizeof "/etcd/" + strlen(name);
    char *path = pool_alloc(v->pool, size);

    snprintf(path, size, "%s/etcd/%s", v->client.kubeadm_dir, name);
    return path;
}

static t4_status
use_certificates(struct invocation *v, struct error *error)
{
    const char *key = pki_file(v, "healthcheck-client.key");
    struct client_flags *f = &v->client;

    if (access(key, R_OK) != 0) {
        /* An image sets the variable, and also runs where the certificates are elsewhere. */
        if (errno == ENOENT && !client_flag_typed(v, "kubeadm") &&
            !flag_given(v, "kubeadm-dir"))
            return T4_OK;
        error_set(error, T4_E_INVALID, "--kubeadm: cannot read %s: %s", key,
                  strerror(errno));
        return error_hint(error, "run this as root on a control-plane machine; "
                                 "--kubeadm-dir names another certificatesDir");
    }
    if (f->cacert == NULL && !f->skip_verify)
        f->cacert = pki_file(v, "ca.crt");
    if (f->cert == NULL && f->key == NULL) {
        f->cert = pki_file(v, "healthcheck-client.crt");
        f->key = key;
    }
    return T4_OK;
}

t4_status
kubeadm_fill_flags(struct invocation *v, struct error *error)
{
    bool is_wanted;

    if ((v->command->takes & TAKES_CLIENT_FLAGS) == 0)
        return T4_OK;
    is_wanted =
        flag_given(v, "kubeadm") ? v->client.kubeadm : flag_given(v, "kubeadm-dir");
    if (is_wanted && use_certificates(v, error) != T4_OK)
        return error->status;
    if ((is_wanted || v->is_etcdctl) && !flag_given(v, "endpoints") &&
        !endpoints_are_named(v->environment))
        default_endpoint(v, is_wanted && listens_on_ipv6()
                                ? "ETCDCTL_ENDPOINTS=[::1]:2379"
                                : "ETCDCTL_ENDPOINTS=127.0.0.1:2379");
    return T4_OK;
}

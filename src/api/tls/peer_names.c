/*
 * peer_names.c - see peer_names.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "api/tls/peer_names.h"

#include <netdb.h>
#include <openssl/err.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <sys/socket.h>

#include "api/tls/tls_int.h"
#include "base/env/lookup.h"
#include "base/units.h"

#define LOOKUP_NS (5 * SECOND)
#define MAPPED "::ffff:" /* how a socket for both families shows an IPv4 address */

t4_status
peer_check_dialed(const struct tls_session *s, unsigned checks, const char *host,
                  struct error *error)
{
    X509 *certificate = SSL_get0_peer_certificate(s->ssl);
    bool matches = !(checks & PEER_CHECK_HOST) ||
                   (lookup_is_numeric(host)
                        ? X509_check_ip_asc(certificate, host, 0)
                        : X509_check_host(certificate, host, 0,
                                          X509_CHECK_FLAG_NEVER_CHECK_SUBJECT |
                                              X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS,
                                          NULL)) == 1;

    ERR_clear_error();
    return matches
               ? T4_OK
               : error_set(error, T4_E_DENIED,
                           "its certificate lacks the name %s; issue one with that name",
                           host);
}

/* Returns the address within `text`. */
static const char *
numeric(const struct sockaddr *address, socklen_t size, char text[NI_MAXHOST])
{
    if (getnameinfo(address, size, text, NI_MAXHOST, NULL, 0, NI_NUMERICHOST) != 0)
        text[0] = '\0';
    text[strcspn(text, "%")] = '\0';
    return strncmp(text, MAPPED, strlen(MAPPED)) == 0 ? text + strlen(MAPPED) : text;
}

static bool
resolves_to(const char *name, const char *ip, const _Atomic bool *cancelled)
{
    struct addrinfo *list;
    char text[NI_MAXHOST];
    bool found = false;

    if (name[0] == '*' || lookup_host(name, "1", LOOKUP_NS, cancelled, &list) != 0)
        return false;
    for (const struct addrinfo *a = list; a != NULL; a = a->ai_next)
        found |= strcmp(numeric(a->ai_addr, a->ai_addrlen, text), ip) == 0;
    freeaddrinfo(list);
    return found;
}

/* As in etcd, the star also stands for several labels. */
static bool
covers(const char *name, const char *host)
{
    size_t n = strlen(name), length = strlen(host);

    if (strncmp(name, "*.", 2) != 0)
        return strcmp(name, host) == 0;
    return length >= n && strcmp(host + length - (n - 1), name + 1) == 0;
}

/* Copies the i-th name if it is a DNS name. */
static bool
dns_name(const GENERAL_NAMES *names, int i, char out[NI_MAXHOST])
{
    const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);

    return name->type == GEN_DNS &&
           snprintf(out, NI_MAXHOST, "%.*s", ASN1_STRING_length(name->d.dNSName),
                    (const char *)ASN1_STRING_get0_data(name->d.dNSName)) ==
               ASN1_STRING_length(name->d.dNSName);
}

/* A certificate that names no host at all is good from anywhere, as in etcd. */
static bool
is_from_its_names(X509 *certificate, const struct sockaddr *from, socklen_t size,
                  const char *ip, const _Atomic bool *cancelled)
{
    GENERAL_NAMES *names =
        X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    bool matches = X509_check_ip_asc(certificate, ip, 0) == 1;
    bool has_ip = false, has_dns = false;
    char name[NI_MAXHOST], host[NI_MAXHOST];

    if (names == NULL)
        return X509_get_ext_by_NID(certificate, NID_subject_alt_name, -1) < 0;
    for (int i = 0; !matches && i < sk_GENERAL_NAME_num(names); i++) {
        has_ip |= sk_GENERAL_NAME_value(names, i)->type == GEN_IPADD;
        has_dns |= sk_GENERAL_NAME_value(names, i)->type == GEN_DNS;
        matches = dns_name(names, i, name) && resolves_to(name, ip, cancelled);
    }
    if (!matches && has_dns && !*cancelled &&
        getnameinfo(from, size, host, sizeof host, NULL, 0, NI_NAMEREQD) == 0)
        for (int i = 0; !matches && i < sk_GENERAL_NAME_num(names); i++)
            matches = dns_name(names, i, name) && covers(name, host);
    GENERAL_NAMES_free(names);
    return matches || (!has_ip && !has_dns);
}

t4_status
peer_check_accepted(const struct tls_session *s, unsigned checks, int fd,
                    const _Atomic bool *cancelled, struct error *error)
{
    X509 *certificate = SSL_get0_peer_certificate(s->ssl);
    struct sockaddr_storage from;
    socklen_t size = sizeof from;
    char text[NI_MAXHOST];
    const char *ip;
    bool matches;

    if ((checks & PEER_CHECK_CLIENT) &&
        !(X509_get_extended_key_usage(certificate) & (XKU_SSL_CLIENT | XKU_ANYEKU)))
        return error_set(
            error, T4_E_DENIED,
            "its certificate is only for servers; issue one that is also for "
            "clients");
    if (!(checks & PEER_CHECK_ADDRESS))
        return T4_OK;
    if (getpeername(fd, (struct sockaddr *)&from, &size) != 0)
        return error_set(error, T4_E_UNAVAILABLE, "the peer has hung up");
    ip = numeric((struct sockaddr *)&from, size, text);
    matches =
        is_from_its_names(certificate, (struct sockaddr *)&from, size, ip, cancelled);
    ERR_clear_error();
    return matches
               ? T4_OK
               : error_set(error, T4_E_DENIED,
                           "no name in its certificate stands for its address %s; issue "
                           "one with that address, or use "
                           "--peer-skip-client-san-verification",
                           ip);
}

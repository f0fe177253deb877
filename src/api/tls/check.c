/*
 * check.c - checks on a client certificate beyond OpenSSL's: revocation and allowed names.
 *
 * The error that is set here selects the alert that the client receives.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <string.h>

#include "api/tls/tls_int.h"

#define HOST_BYTES 254

/*
 * As in etcd, the serial number alone revokes a certificate that the client sent.  The
 * list's issuer, signature and dates are ignored.  For a configured CA the issuer must
 * match too, and a root is exempt: roots often share the number 1 with their first client.
 */
static bool
is_revoked(STACK_OF(X509_CRL) * crls, X509_STORE_CTX *store)
{
    X509 *c = X509_STORE_CTX_get_current_cert(store);
    int depth = X509_STORE_CTX_get_error_depth(store);
    bool sent = depth == 0 || depth < X509_STORE_CTX_get_num_untrusted(store);

    if (!sent && X509_self_signed(c, 0) == 1)
        return false;
    for (int i = 0; i < sk_X509_CRL_num(crls); i++) {
        X509_CRL *crl = sk_X509_CRL_value(crls, i);

        if (X509_CRL_get0_by_cert(crl, NULL, c) != 0 ||
            (sent && X509_CRL_get0_by_serial(crl, NULL, X509_get0_serialNumber(c)) != 0))
            return true;
    }
    return false;
}

static bool
has_name(X509 *certificate, const char *host)
{
    int match = X509_check_ip_asc(certificate, host, 0);

    /* Not an IP address.  OpenSSL would read a leading dot as "any subdomain". */
    if (match == -2 && host[0] != '.')
        match = X509_check_host(certificate, host, 0, HOST_RULES, NULL);
    return match == 1;
}

static bool
has_allowed_name(X509 *certificate, const char *list)
{
    char host[HOST_BYTES];

    while (*(list += strspn(list, ", ")) != '\0') {
        int n = (int)strcspn(list, ", ");

        if (snprintf(host, sizeof host, "%.*s", n, list) < (int)sizeof host &&
            has_name(certificate, host))
            return true;
        list += n;
    }
    return false;
}

/* Runs for each certificate of the chain.  The client's own is at depth 0. */
static int
on_certificate(int ok, X509_STORE_CTX *store)
{
    const SSL *ssl =
        X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    const struct context *c = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
    bool revoked;

    if (!ok && X509_STORE_CTX_get_error(store) != X509_V_ERR_CERT_HAS_EXPIRED)
        return 0;
    if (c->lock != NULL)
        mutex_lock(c->lock);
    revoked = is_revoked(c->source[SOURCE_CRLS].material.crls, store);
    if (c->lock != NULL)
        mutex_unlock(c->lock);
    if (revoked) {
        X509_STORE_CTX_set_error(store, X509_V_ERR_CERT_REVOKED);
        return 0;
    }
    if (X509_STORE_CTX_get_error_depth(store) == 0 && c->set->allowed_hosts != NULL &&
        !has_allowed_name(X509_STORE_CTX_get_current_cert(store),
                          c->set->allowed_hosts)) {
        X509_STORE_CTX_set_error(store, X509_V_ERR_HOSTNAME_MISMATCH);
        return 0;
    }
    if (!ok) /* only now, because nobody should renew what is locked out anyway */
        expiry_note_refusal(store);
    return ok;
}

void
check_install(SSL_CTX *ssl, struct context *c)
{
    SSL_CTX_set_app_data(ssl, c);
    SSL_CTX_set_verify(ssl, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT,
                       on_certificate);
}

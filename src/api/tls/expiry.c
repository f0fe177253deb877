/*
 * expiry.c - when chains of certificates end: our own, and those that clients present.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdatomic.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include <openssl/err.h>

#include "api/tls/tls_int.h"
#include "base/env/ends.h"
#include "base/log.h"

#define EXPIRY_LOG_MS (3600u * 1000)
#define DAY_S (24 * 3600)
#define EXPIRY_WARNING_S (14 * DAY_S)
#define CHAIN_MAX 10
/* ACME, cert-manager and t4's operator issue for 90 days, and renew by themselves. */
#define ROUTINE_LIFE_S (100 * DAY_S)
#define LOGIN_LIFE_S (2 * DAY_S) /* nobody renews a shorter one by hand */

static int64_t
seconds_of(const ASN1_TIME *t)
{
    struct tm parts;

    return ASN1_TIME_to_tm(t, &parts) == 1 ? timegm(&parts) : END_NEVER;
}

int64_t
certificate_end(const X509 *c)
{
    return seconds_of(X509_get0_notAfter(c));
}

static int64_t
certificate_life(const X509 *c)
{
    return certificate_end(c) - seconds_of(X509_get0_notBefore(c));
}

/* A short-lived certificate is near its end all the time.  Its renewal is late only by now. */
static bool
is_in_last_tenth(const X509 *c)
{
    return certificate_end(c) - time(NULL) <= certificate_life(c) / 10;
}

/* --- our own ------------------------------------------------------------------------ */

/* Returns whichever ends last: `best`, or a certificate in `m` that has issued `c`. */
static X509 *
latest_issuer(X509 *c, const struct material *m, X509 *best)
{
    for (int i = 0; i < sk_X509_num(m->certificates); i++) {
        X509 *ca = sk_X509_value(m->certificates, i);

        if ((best == NULL || certificate_end(ca) > certificate_end(best)) &&
            X509_check_issued(ca, c) == X509_V_OK &&
            X509_verify(c, X509_get0_pubkey(ca)) == 1)
            best = ca;
    }
    return best;
}

int64_t
chain_expiry(const struct material *pair, const struct material *cas)
{
    X509 *c = sk_X509_value(pair->certificates, 0);
    int64_t first = cas->certificates != NULL ? INT64_MIN : END_NEVER;

    /* We cannot tell which CAs the other side needs, but it needs one. */
    for (int i = 0; i < sk_X509_num(cas->certificates); i++)
        first = MAX(first, certificate_end(sk_X509_value(cas->certificates, i)));
    ERR_set_mark();
    for (int depth = 0; c != NULL && depth < CHAIN_MAX; depth++) {
        first = MIN(first, certificate_end(c));
        c = X509_self_signed(c, 0) == 1
                ? NULL
                : latest_issuer(c, cas, latest_issuer(c, pair, NULL));
    }
    ERR_pop_to_mark();
    return first;
}

int64_t
expiry_of_client(const struct context *c)
{
    const X509 *own = sk_X509_value(c->source[SOURCE_PAIR].material.certificates, 0);

    return own != NULL && certificate_end(own) == c->end &&
                   certificate_life(own) < LOGIN_LIFE_S && !is_in_last_tenth(own)
               ? END_NEVER
               : c->end;
}

void
expiry_watch(struct expiry *e, int64_t at, const char *path, const char *soon,
             const char *expired)
{
    int64_t left = at - (int64_t)time(NULL);
    uint64_t now = tls_now_ms();
    char days[24];

    if (atomic_exchange(&e->at, at) == at && now < e->next_log_ms)
        return;
    e->next_log_ms = now + EXPIRY_LOG_MS;
    if (left > EXPIRY_WARNING_S)
        return;
    snprintf(days, sizeof days, "%" PRId64, left / DAY_S);
    LOG_WARN(left > 0 ? soon : expired, "days", days, "certificate", path, "remedy",
             "renew it, or its CA if that ends first; no restart is needed", NULL);
}

/* --- the clients' ------------------------------------------------------------------- */

/* A client that renews routinely will have done so by its next handshake. */
static int64_t
end_to_announce(const X509 *c)
{
    return certificate_life(c) > ROUTINE_LIFE_S || is_in_last_tenth(c)
               ? certificate_end(c)
               : END_NEVER;
}

/* The name goes to a terminal. */
static void
copy_printable_name(const X509 *c, char out[END_NAME_BYTES])
{
    unsigned char *name = certificate_common_name(c);

    snprintf(out, END_NAME_BYTES, "%s", name != NULL ? (const char *)name : "");
    OPENSSL_free(name);
    for (; *out != '\0'; out++)
        if ((uint8_t)*out < ' ' || *out == '\x7f')
            *out = '?';
}

void
expiry_note_client(struct tls_session *s, STACK_OF(X509) * chain, bool was_refused)
{
    struct known_end end = {.at = END_NEVER, .is_clients = true, .ca_hash = s->ca_hash};
    struct peer *peer = was_refused ? peer_new(s->fd, "") : peer_ref(s->peer);
    int first = 0;

    ASSERT(sk_X509_num(chain) > 0 && s->end_ticket == 0);
    /* On a tie, it is the CA that needs the renewal. */
    for (int i = 0; i < sk_X509_num(chain); i++) {
        int64_t at = end_to_announce(sk_X509_value(chain, i));

        if (at <= end.at) {
            end.at = at;
            first = i;
        }
    }
    end.is_of_ca = first > 0;
    copy_printable_name(sk_X509_value(chain, 0), end.name);
    copy_printable_name(sk_X509_value(chain, first), end.ca_name);
    snprintf(end.host, sizeof end.host, "%s", peer->host);
    snprintf(end.tenant, sizeof end.tenant, "%s", s->ca_owner != NULL ? s->ca_owner : "");
    peer_unref(peer);
    s->end_ticket = ends_present(&end, was_refused);
}

/* OpenSSL checks from the root down, and a signature before the dates.  So the name is true. */
void
expiry_note_refusal(X509_STORE_CTX *store)
{
    const SSL *ssl =
        X509_STORE_CTX_get_ex_data(store, SSL_get_ex_data_X509_STORE_CTX_idx());
    struct tls_session *s = SSL_get_app_data(ssl);

    if (s != NULL && X509_STORE_CTX_get_error(store) == X509_V_ERR_CERT_HAS_EXPIRED &&
        X509_STORE_CTX_get_error_depth(store) == 0)
        expiry_note_client(s, X509_STORE_CTX_get0_chain(store), true);
}

/*
 * keeper.c - holds the credentials of a store and renews them.
 *
 * The first call in the second half of their life renews temporary credentials.  Other
 * calls continue with the old ones meanwhile, and only wait when those have expired.  If
 * a renewal fails while the old ones are valid, it is logged and repeated later.
 *
 * Invariant: at most one fetch is in progress (`fetching`), and it holds no lock.
 *
 * Entry points: credentials_keep(), credentials_get(), credentials_refused(),
 * credentials_forget().  Any thread; keep and forget: one thread at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "credentials.h"

/* With less time left, credentials count as expired. */
#define USABLE_MS (10 * 1000)
#define READ_AGAIN_MS (5 * 60 * 1000) /* files do not say when their credentials expire */
#define WAIT_STEP_MS 200

struct credentials_keeper {
    const struct t4_host *host;              /* [const] */
    struct http_client *client;              /* [const] */
    const struct credentials_source *source; /* [const] */
    pthread_mutex_t lock;
    pthread_cond_t changed;            /* `fetching` has ended */
    bool fetching, have, came_expired; /* [lock] */
    int64_t renew_ms;                  /* [lock] wall clock */
    struct credentials current;        /* [lock] */
    struct http_renewal renewal;       /* [fetching], or else [lock] */
};

struct credentials_keeper *
credentials_keep(const struct t4_host *host, struct http_client *client,
                 const struct credentials_source *source)
{
    struct credentials_keeper *k = host->alloc(host, sizeof *k);
    pthread_condattr_t attributes;

    if (k == NULL)
        return NULL;
    memset(k, 0, sizeof *k);
    k->host = host;
    k->client = client;
    k->source = source;
    pthread_mutex_init(&k->lock, NULL);
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&k->changed, &attributes);
    pthread_condattr_destroy(&attributes);
    return k;
}

void
credentials_forget(struct credentials_keeper *k)
{
    const struct t4_host *host = k->host;

    http_renewal_announce(&k->renewal, host, 0);
    pthread_cond_destroy(&k->changed);
    pthread_mutex_destroy(&k->lock);
    explicit_bzero(k, sizeof *k);
    host->free(host, k);
}

const char *
credentials_words(const struct credentials_keeper *k)
{
    return k->source->words;
}

static bool
is_permanent(const struct credentials_source *source)
{
    return source->kind == CREDENTIALS_FIXED && source->n_roles == 0;
}

void
credentials_refused(struct credentials_keeper *k, const char *id)
{
    pthread_mutex_lock(&k->lock);
    if (k->have && !is_permanent(k->source) && strcmp(k->current.id, id) == 0)
        k->have = false;
    pthread_mutex_unlock(&k->lock);
}

static bool
usable(const struct credentials_keeper *k, int64_t now)
{
    return k->have &&
           (k->current.expires_ms == 0 || now < k->current.expires_ms - USABLE_MS);
}

/* Needs the lock.  Waits a little for the current fetch to end. */
static t4_status
wait_a_little(struct credentials_keeper *k, struct t4_call *call)
{
    const struct t4_host *host = k->host;
    uint64_t deadline = host->deadline_ns(call);
    struct timespec until;

    if (host->cancelled(call))
        return host->fail(call, T4_E_CANCELLED, "cancelled while waiting for credentials",
                          NULL, NULL);
    if (deadline != 0 && host->now_ns() >= deadline)
        return host->fail(call, T4_E_TIMEOUT, "got no credentials before the deadline",
                          NULL, NULL);
    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_nsec += WAIT_STEP_MS * 1000000L;
    if (until.tv_nsec >= 1000000000L) {
        until.tv_sec++;
        until.tv_nsec -= 1000000000L;
    }
    pthread_cond_timedwait(&k->changed, &k->lock, &until);
    return T4_OK;
}

/* Returns when to renew credentials that came at `now`. */
static int64_t
renewal(const struct credentials_source *source, const struct credentials *c, int64_t now)
{
    if (is_permanent(source))
        return INT64_MAX;
    if (c->expires_ms == 0)
        return now + READ_AGAIN_MS;
    return now + (c->expires_ms - now) / 2;
}

/* Needs the lock, with `fetching` set, and releases it meanwhile. */
static t4_status
fetch(struct credentials_keeper *k, struct t4_call *call)
{
    struct fetch f = {.host = k->host,
                      .client = k->client,
                      .call = call,
                      .source = k->source,
                      .renewal = &k->renewal,
                      .is_early = usable(k, http_wall_ms())};
    struct credentials fresh;
    char message[1000];
    t4_status st;
    int64_t now;

    pthread_mutex_unlock(&k->lock);
    memset(&fresh, 0, sizeof fresh);
    st = credentials_fetch(&f, &fresh);
    now = http_wall_ms();
    pthread_mutex_lock(&k->lock);
    /* During an outage, an instance keeps returning expired ones, which S3 may accept. */
    if (st == T4_OK && fresh.expires_ms != 0 && now >= fresh.expires_ms - USABLE_MS) {
        http_renewal_note(&k->renewal, "the credentials have expired", k->source->words,
                          NULL);
        http_renewal_ended(&k->renewal, k->host, T4_E_UNAVAILABLE);
        k->came_expired = true;
    } else {
        http_renewal_ended(&k->renewal, k->host, st);
        k->came_expired = false;
    }
    if (st == T4_OK) {
        k->current = fresh;
        k->have = true;
        k->renew_ms = renewal(k->source, &fresh, now);
    } else if (usable(k, now)) {
        snprintf(message, sizeof message,
                 "s3: cannot renew the credentials; the current ones are still valid: %s",
                 k->renewal.why);
        k->host->log(k->host, T4_LOG_WARN, message);
        http_renewal_announce(&k->renewal, k->host, k->current.expires_ms);
        k->renew_ms = now + http_renewal_retry_ms(k->current.expires_ms - now);
        st = T4_OK;
    }
    k->fetching = false;
    pthread_cond_broadcast(&k->changed);
    explicit_bzero(&fresh, sizeof fresh);
    return st;
}

t4_status
credentials_get(struct credentials_keeper *k, struct t4_call *call,
                struct credentials *out)
{
    t4_status st = T4_OK;

    pthread_mutex_lock(&k->lock);
    for (;;) {
        int64_t now = http_wall_ms();

        if (usable(k, now) && (now < k->renew_ms || k->fetching))
            break;
        if (k->fetching) {
            st = wait_a_little(k, call);
        } else if (http_renewal_is_paused(&k->renewal, k->host)) {
            if (!usable(k, now) && !(k->have && k->came_expired))
                st = http_renewal_fail(&k->renewal, k->host, call);
            break;
        } else {
            k->fetching = true;
            st = fetch(k, call);
            /* Even if they expire soon, or have expired, there are no better ones. */
            if (st == T4_OK)
                break;
        }
        if (st != T4_OK)
            break;
    }
    if (st == T4_OK)
        *out = k->current;
    pthread_mutex_unlock(&k->lock);
    return st;
}

/*
 * http_token.c - keeps one access token and renews it in time.
 *
 * One thread fetches a token.  The others continue with the current one, or wait if there
 * is none.  A token is replaced halfway through its life, so that it outlasts an outage
 * of its service.
 *
 * Invariant: the one thread that fetches sets `refreshing`, and holds no lock meanwhile.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "http_common/http_token.h"

#include <pthread.h>
#include <stdio.h>
#include <time.h>

#include "http_common/http_renewal.h"

#define SECOND 1000000000ull
#define MILLISECOND 1000000ull
#define FETCH_TIMEOUT_NS (10 * SECOND)
#define WAIT_NS 50000000u

struct http_token {
    const struct t4_host *host;  /* [const] */
    const char *plugin;          /* [const] */
    http_token_fn *fetch;        /* [const] */
    void *arg;                   /* [const] */
    struct http_renewal renewal; /* [refreshing], or else [lock] */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool refreshing;         /* [lock] */
    struct http_bytes token; /* [lock] */
    uint64_t serial;         /* [lock] number of the token; 1 is the first */
    uint64_t refresh_ns;     /* [lock] when to fetch the next one */
    uint64_t end_ns;         /* [lock] when it expires */
};

void
http_token_note(struct http_token *t, const char *message, const char *detail)
{
    http_renewal_note(&t->renewal, message, detail, NULL);
}

void
http_token_answered(struct http_token *t, const struct http_response *answer)
{
    http_renewal_answered(&t->renewal, answer);
}

t4_status
http_token_fail(struct http_token *t, struct t4_call *call, t4_status st,
                const char *message, const char *detail, const char *hint)
{
    /*
     * TIMEOUT is only for the call's own deadline; ours means that the server does not
     * answer.
     */
    if (st == T4_E_TIMEOUT && (t->host->deadline_ns(call) == 0 ||
                               t->host->now_ns() < t->host->deadline_ns(call)))
        st = T4_E_UNAVAILABLE;
    http_renewal_note(&t->renewal, message, detail, hint);
    return t->host->fail(call, st, message, detail, hint);
}

/*
 * Needs the lock, and releases it meanwhile.  While the old token is valid, a failure
 * changes nothing.
 */
static t4_status
refresh(struct http_token *t, struct t4_call *call, bool valid)
{
    struct http_bytes token = {0};
    struct http_token_life life = {0};
    uint64_t now;
    char message[1000];
    t4_status st;

    t->refreshing = true;
    pthread_mutex_unlock(&t->lock);
    /* The token's life begins after the request was sent, so this is early enough. */
    now = t->host->now_ns();
    st = t->fetch(t->arg, call, valid ? HTTP_RENEWAL_TIMEOUT_NS : FETCH_TIMEOUT_NS,
                  &token, &life);
    pthread_mutex_lock(&t->lock);
    http_renewal_ended(&t->renewal, t->host, st);
    t->refreshing = false;
    pthread_cond_broadcast(&t->changed);
    if (st == T4_OK) {
        http_bytes_wipe(&t->token);
        t->token = token;
        t->serial++;
        t->end_ns = now + (uint64_t)life.seconds * SECOND;
        t->refresh_ns = now + (t->end_ns - now) / 2;
        if (life.refresh_in > 0 && life.refresh_in < life.seconds / 2)
            t->refresh_ns = now + (uint64_t)life.refresh_in * SECOND;
        return T4_OK;
    }
    http_bytes_wipe(&token);
    if (valid) {
        int64_t left_ms =
            t->end_ns > now ? (int64_t)((t->end_ns - now) / MILLISECOND) : 0;

        t->refresh_ns =
            t->host->now_ns() + (uint64_t)http_renewal_retry_ms(left_ms) * MILLISECOND;
        snprintf(message, sizeof message,
                 "%s: cannot renew the access token; the current one is still valid: %s",
                 t->plugin, t->renewal.why);
        t->host->log(t->host, T4_LOG_WARN, message);
        http_renewal_announce(&t->renewal, t->host, http_wall_ms() + left_ms);
    }
    return st;
}

/*
 * Needs the lock, and releases it meanwhile.  Waits until another thread has refreshed,
 * or a moment.
 */
static t4_status
wait_for_other(struct http_token *t, struct t4_call *call)
{
    uint64_t end = t->host->deadline_ns(call);
    struct timespec until;

    if (t->host->cancelled(call))
        return t->host->fail(call, T4_E_CANCELLED, "cancelled", NULL, NULL);
    if (end != 0 && t->host->now_ns() >= end)
        return t->host->fail(call, T4_E_TIMEOUT, "got no access token in time", NULL,
                             NULL);
    clock_gettime(CLOCK_MONOTONIC, &until);
    until.tv_nsec += WAIT_NS;
    if (until.tv_nsec >= (long)SECOND) {
        until.tv_nsec -= (long)SECOND;
        until.tv_sec++;
    }
    pthread_cond_timedwait(&t->changed, &t->lock, &until);
    return T4_OK;
}

t4_status
http_token_header(struct http_token *t, struct t4_call *call, uint64_t refused_serial,
                  struct http_bytes *header, uint64_t *serial)
{
    t4_status st = T4_OK;

    pthread_mutex_lock(&t->lock);
    if (refused_serial != 0 && refused_serial == t->serial)
        t->end_ns = t->refresh_ns = 0;
    while (st == T4_OK) {
        uint64_t now = t->host->now_ns();
        bool valid = t->token.len > 0 && now < t->end_ns;

        if (valid && (now < t->refresh_ns || t->refreshing))
            break;
        if (!t->refreshing && http_renewal_is_paused(&t->renewal, t->host)) {
            st = valid ? T4_OK : http_renewal_fail(&t->renewal, t->host, call);
            break;
        }
        st = t->refreshing ? wait_for_other(t, call) : refresh(t, call, valid);
        if (valid)
            st = T4_OK;
    }
    if (st == T4_OK && !(http_bytes_text(header, "Authorization: Bearer ") &&
                         http_bytes_add(header, t->token.data, t->token.len)))
        st = T4_E_NOMEM;
    *serial = t->serial;
    pthread_mutex_unlock(&t->lock);
    return st;
}

struct http_token *
http_token_open(const struct t4_host *host, const char *plugin, http_token_fn *fetch,
                void *arg)
{
    struct http_token *t = host->alloc(host, sizeof *t);
    pthread_condattr_t attributes;

    if (t == NULL)
        return NULL;
    *t = (struct http_token){.host = host, .plugin = plugin, .fetch = fetch, .arg = arg};
    pthread_mutex_init(&t->lock, NULL);
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&t->changed, &attributes);
    pthread_condattr_destroy(&attributes);
    return t;
}

void
http_token_close(struct http_token *t)
{
    if (t == NULL)
        return;
    http_renewal_announce(&t->renewal, t->host, 0);
    http_bytes_wipe(&t->token);
    pthread_cond_destroy(&t->changed);
    pthread_mutex_destroy(&t->lock);
    t->host->free(t->host, t);
}

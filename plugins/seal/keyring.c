/*
 * keyring.c - keeps the list of keys current while the server runs.
 *
 * A thread reloads the list, so that a slow key command never delays a write.  A reader
 * that meets an unknown key reloads it too: another server may have rotated first.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#include "seal.h"

#define SECOND UINT64_C(1000000000)
#define RETRY_NS (2 * SECOND) /* while there are no keys */

static const struct key *
find(const struct key_list *list, const char *id)
{
    for (size_t i = 0; i < list->n; i++)
        if (strcmp(list->key[i].id, id) == 0)
            return &list->key[i];
    return NULL;
}

static void
log_key(const struct keyring *r, int32_t level, const struct key *key, const char *what)
{
    char text[200];

    snprintf(text, sizeof text, "key \"%s\" %s", key->id, what);
    r->host->log(r->host, level, text);
}

/* [reloading] Two secrets under one ID would leave objects that no list can open. */
static bool
adopt(struct keyring *r, const struct key_list *fresh)
{
    bool rotates = strcmp(fresh->key[0].id, r->list.key[0].id) != 0;

    for (const struct key *old = r->list.key; old < r->list.key + r->list.n; old++) {
        const struct key *same = find(fresh, old->id);

        if (same != NULL && memcmp(same->secret, old->secret, SECRET_BYTES) != 0) {
            log_key(
                r, T4_LOG_ERROR, old,
                "has a new secret, so the new list is ignored; restore the old secret, "
                "and give the new one its own ID");
            return false;
        }
    }
    for (const struct key *old = r->list.key; old < r->list.key + r->list.n; old++)
        if (find(fresh, old->id) == NULL)
            log_key(r, T4_LOG_WARN, old,
                    "was removed; keep a copy while t4 store keys still lists it");
    pthread_mutex_lock(&r->lock);
    r->list = *fresh;
    pthread_mutex_unlock(&r->lock);
    r->has_keys = true;
    if (rotates)
        log_key(r, T4_LOG_INFO, &fresh->key[0], "now seals new objects");
    return true;
}

/* [reloading] */
static void
reload(struct keyring *r)
{
    struct key_list fresh;

    if (r->source == KEYS_IN_VARIABLE)
        return;
    if (source_read(r, NULL, &fresh) == T4_OK)
        r->problem = adopt(r, &fresh) ? NULL : "one of the IDs has another secret now";
    else if (r->has_keys)
        r->problem = r->source == KEYS_IN_FILE
                         ? "the key file is unreadable, empty or malformed"
                         : "the key command fails, or prints no valid list";
    explicit_bzero(&fresh, sizeof fresh);
}

static bool
wait_for_refresh(struct keyring *r)
{
    struct timespec until;
    uint64_t ns;
    bool stopping;

    clock_gettime(CLOCK_MONOTONIC, &until);
    ns = (uint64_t)until.tv_nsec +
         (r->has_keys || r->refresh_ns < RETRY_NS ? r->refresh_ns : RETRY_NS);
    until.tv_sec += (time_t)(ns / SECOND);
    until.tv_nsec = (long)(ns % SECOND);
    pthread_mutex_lock(&r->lock);
    if (!r->stopping)
        pthread_cond_clockwait(&r->stop, &r->lock, CLOCK_MONOTONIC, &until);
    stopping = r->stopping;
    pthread_mutex_unlock(&r->lock);
    return !stopping;
}

static void *
refresh(void *arg)
{
    struct keyring *r = arg;

    pthread_setname_np(pthread_self(), "t4-seal");
    while (!r->has_tried || wait_for_refresh(r)) {
        pthread_mutex_lock(&r->reloading);
        reload(r);
        r->has_tried = true;
        pthread_mutex_unlock(&r->reloading);
    }
    return NULL;
}

t4_status
keyring_start(struct keyring *r, struct t4_call *call)
{
    t4_status status = r->starts_late ? T4_OK : source_read(r, call, &r->list);
    sigset_t all, before;

    if (status != T4_OK)
        return status;
    r->has_keys = r->has_tried = !r->starts_late;
    r->lock = r->reloading = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
    r->stop = (pthread_cond_t)PTHREAD_COND_INITIALIZER;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    if (pthread_create(&r->thread, NULL, refresh, r) != 0)
        status = r->host->fail(call, T4_E_NOMEM, "cannot start a thread", NULL, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    return status;
}

void
keyring_stop(struct keyring *r)
{
    pthread_mutex_lock(&r->lock);
    r->stopping = true;
    pthread_cond_signal(&r->stop);
    pthread_mutex_unlock(&r->lock);
    pthread_join(r->thread, NULL);
}

t4_status
keyring_await(struct keyring *r, struct t4_call *call)
{
    const struct t4_host *host = r->host;

    while (!r->has_tried && !host->cancelled(call) &&
           (host->deadline_ns(call) == 0 || host->now_ns() < host->deadline_ns(call)))
        nanosleep(&(struct timespec){.tv_nsec = 10000000}, NULL);
    if (r->has_keys)
        return T4_OK;
    return host->fail(call, host->cancelled(call) ? T4_E_CANCELLED : T4_E_UNAVAILABLE,
                      "the key command has not delivered the keys yet", NULL,
                      "run the command by hand to see why");
}

void
keyring_current(struct keyring *r, struct key *out)
{
    pthread_mutex_lock(&r->lock);
    *out = r->list.key[0];
    pthread_mutex_unlock(&r->lock);
}

void
keyring_ids(struct keyring *r, char out[KEY_IDS_BYTES])
{
    char *end = out;

    pthread_mutex_lock(&r->lock);
    for (size_t i = 0; i < r->list.n; i++)
        end = stpcpy(stpcpy(end, i > 0 ? ", " : ""), r->list.key[i].id);
    pthread_mutex_unlock(&r->lock);
}

static bool
copy_key(struct keyring *r, const char *id, struct key *out)
{
    const struct key *key;

    pthread_mutex_lock(&r->lock);
    key = find(&r->list, id);
    if (key != NULL)
        *out = *key;
    pthread_mutex_unlock(&r->lock);
    return key != NULL;
}

bool
keyring_find(struct keyring *r, const char *id, struct key *out)
{
    bool found;

    if (copy_key(r, id, out))
        return true;
    pthread_mutex_lock(&r->reloading);
    found = copy_key(r, id, out);
    if (!found && r->host->now_ns() - r->missed_ns >= SECOND) {
        reload(r);
        found = copy_key(r, id, out);
        if (!found)
            r->missed_ns = r->host->now_ns();
    }
    pthread_mutex_unlock(&r->reloading);
    return found;
}

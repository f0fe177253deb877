/*
 * signing.c - adds this server's public key to the database, so that other servers accept its
 * tokens.
 *
 * A login must also work when nothing can be written, or an operator could not find out why.  So it
 * waits only briefly.  Its token then works on this server, and elsewhere once the key is listed.
 * A thread retries until it is.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/encode.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/accounts/signers.h"
#include "format/wire/encode.h"
#include "format/wire/fields.h"
#include "node/published.h"
#include "node/standby.h"
#include "service/mirror.h"
#include "service/service_int.h"

#define WAIT_NS (3 * SECOND)
#define RETRY_NS SECOND
#define FORWARD_NS (30 * SECOND)

struct announcement {
    struct service_request request;
    struct service *service;
    struct buffer key; /* in base64 */
};

/* A hosted database is raised only after it wakes, but its host shows that no 0.6.0 is left. */
static bool
requires_signatures(void *arg)
{
    const struct service *s = arg;

    return node_has_format(s->node, DATA_FORMAT_SIGNERS) ||
           (s->options.is_guest &&
            node_has_format(s->options.host->node, DATA_FORMAT_SIGNERS));
}

static const char *
encode(struct service_request *r, struct chain *out)
{
    wire_bytes_field(out, PB_AUTH_USER_CHANGE_PASSWORD_REQUEST_HASHED_PASSWORD,
                     r->auth.hash_in_base64);
    return "/etcdserverpb.Auth/UserChangePassword";
}

static void
announced(struct service_request *r)
{
    struct announcement *a = container_of(r, struct announcement, request);
    struct service *s = a->service;

    chain_free(&r->node.response);
    buffer_free(&a->key);
    mem_free(a);
    mutex_lock(&s->signing.lock);
    s->signing.until_ns = 0;
    condition_broadcast(&s->signing.ended);
    mutex_unlock(&s->signing.lock);
}

static void
announce(struct service *s, const struct token_signer *signer, uint64_t now)
{
    struct announcement *a = mem_zalloc(sizeof *a);
    struct buffer bytes = {0};

    signer_encode(&bytes, signer);
    base64_append(&a->key, buffer_slice(&bytes));
    buffer_free(&bytes);
    a->service = s;
    a->request = (struct service_request){
        .op = SERVICE_ACCOUNTS,
        .node.accounts = {.op = ACCOUNTS_USER_CHANGE_PASSWORD, .user = slice_str("")},
        .auth.hash_in_base64 = buffer_slice(&a->key),
        .deadline_ns = now + FORWARD_NS,
        .encode = encode,
        .done = announced};
    service_submit(s, &a->request);
}

/* A mirror and a standby cannot list it, so their tokens work only where they were issued. */
static bool
find_unlisted(struct service *s, struct token_signer *out)
{
    struct accounts *a = node_accounts(s->node);
    bool is_unlisted = tokens_find_unlisted_signer(s->tokens, a, out);

    accounts_unref(a);
    return is_unlisted && !service_is_mirror(s) && !node_is_standby(s->node);
}

/* Does nothing if an attempt is under way, or could only fail. */
static void
attempt(struct service *s, const struct token_signer *signer)
{
    uint64_t now = env_now_ns(node_env(s->node));
    bool is_first;

    if (!service_is_ready(s))
        return;
    mutex_lock(&s->signing.lock);
    is_first = s->signing.until_ns == 0;
    if (is_first)
        s->signing.until_ns = now + WAIT_NS;
    mutex_unlock(&s->signing.lock);
    if (is_first)
        announce(s, signer, now);
}

static uint64_t
retry(void *arg)
{
    struct token_signer signer;

    if (!find_unlisted(arg, &signer))
        return UNTIL_WOKEN;
    attempt(arg, &signer);
    return RETRY_NS;
}

void
service_list_signer(struct service *s)
{
    struct env *env = node_env(s->node);
    struct token_signer signer;
    uint64_t now;

    if (!find_unlisted(s, &signer))
        return;
    attempt(s, &signer);
    mutex_lock(&s->signing.lock);
    while ((now = env_now_ns(env)) < s->signing.until_ns)
        condition_wait_for(&s->signing.ended, &s->signing.lock,
                           s->signing.until_ns - now);
    mutex_unlock(&s->signing.lock);
    if (find_unlisted(s, &signer))
        lazy_wake(&s->signing.retries);
}

void
service_signing_init(struct service *s)
{
    mutex_init(&s->signing.lock);
    condition_init(&s->signing.ended);
    lazy_init(&s->signing.retries);
    lazy_start(&s->signing.retries, "t4-signer", retry, s);
    tokens_require_signatures(s->tokens, requires_signatures, s);
}

void
service_signing_free(struct service *s)
{
    lazy_destroy(&s->signing.retries);
    mutex_lock(&s->signing.lock);
    while (s->signing.until_ns != 0)
        condition_wait(&s->signing.ended, &s->signing.lock);
    mutex_unlock(&s->signing.lock);
    condition_destroy(&s->signing.ended);
    mutex_destroy(&s->signing.lock);
}

/*
 * lookup.c - see lookup.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/lookup.h"

#include <arpa/inet.h>
#include <strings.h>
#include <unistd.h>

#include "base/env/env.h"
#include "base/env/thread.h"
#include "base/memory.h"
#include "base/units.h"

#define CANCEL_NS (50 * MILLISECOND) /* a cancellation is noticed this soon */

/* The caller and the thread share it. The last one to leave frees it. */
struct lookup {
    char *host, *port; /* [const] */

    struct mutex lock; /* protects the rest */
    struct condition finished;
    unsigned users;
    int code;
    struct addrinfo *list;
};

static const struct addrinfo hints = {.ai_socktype = SOCK_STREAM,
                                      .ai_flags = AI_NUMERICSERV};
static _Atomic unsigned running;

/* [lock] Also releases the lock. */
static void
leave(struct lookup *l)
{
    bool is_last = --l->users == 0;

    condition_signal(&l->finished);
    mutex_unlock(&l->lock);
    if (!is_last)
        return;
    if (l->list != NULL)
        freeaddrinfo(l->list);
    condition_destroy(&l->finished);
    mutex_destroy(&l->lock);
    mem_free(l->host);
    mem_free(l->port);
    mem_free(l);
}

static void *
lookup_main(void *arg)
{
    struct lookup *l = arg;
    struct addrinfo *list = NULL;
    int code = getaddrinfo(l->host, l->port, &hints, &list);

    running--;
    mutex_lock(&l->lock);
    l->code = code;
    l->list = code == 0 ? list : NULL;
    leave(l);
    return NULL;
}

bool
lookup_is_numeric(const char *host)
{
    struct in6_addr address;

    return inet_pton(AF_INET, host, &address) == 1 ||
           inet_pton(AF_INET6, host, &address) == 1;
}

bool
lookup_is_machine_name(const char *host)
{
    char name[256] = "";

    return gethostname(name, sizeof name - 1) == 0 && strcasecmp(name, host) == 0;
}

int
lookup_host(const char *host, const char *port, uint64_t timeout_ns,
            const _Atomic bool *cancelled, struct addrinfo **out)
{
    struct env *env = env_posix();
    uint64_t began = env->boot_ns(env->state);
    struct thread thread;
    struct lookup *l;
    int code;

    if (lookup_is_numeric(host))
        return getaddrinfo(host, port, &hints, out);
    if (running++ >= LOOKUPS_MAX) {
        running--;
        return EAI_AGAIN;
    }
    l = mem_alloc(sizeof *l);
    *l = (struct lookup){mem_strdup(host), mem_strdup(port), .users = 2,
                         .code = EAI_AGAIN};
    mutex_init(&l->lock);
    condition_init(&l->finished);
    if (thread_try_start(&thread, "t4-lookup", lookup_main, l, THREAD_STACK_BYTES)) {
        thread_detach(&thread);
    } else {
        running--;
        l->users--;
    }

    mutex_lock(&l->lock);
    while (l->users > 1 && (cancelled == NULL || !*cancelled) &&
           env->boot_ns(env->state) - began < timeout_ns)
        condition_wait_for(&l->finished, &l->lock, CANCEL_NS);
    code = l->code;
    *out = l->list;
    l->list = NULL;
    leave(l);
    return code;
}

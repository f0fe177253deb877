/*
 * heritage.c - see heritage.h.
 *
 * Locks: the host's heirs.lock, and then heritage.lock.  Accounts are released under them.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "service/heritage.h"

#include "base/array.h"
#include "base/memory.h"
#include "data/accounts/inherit.h"
#include "data/watch/recheck.h"
#include "node/published.h"
#include "service/service_int.h"

struct ancestor {
    struct ancestor *child; /* NULL: the branch itself */
    char *name;
    struct accounts *at_fork; /* of that child */
    struct accounts *now;     /* as stored, without its own losses */
};

struct heritage {
    struct service *host;
    struct heritage *next; /* [host.heirs.lock] */
    struct mutex lock;     /* protects the rest */
    struct ancestor *eldest;
    struct watch_hub *hub;   /* the branch's, while it has a service */
    struct accounts *result; /* or NULL */
    uint64_t own_serial;     /* of the accounts that it was computed from */
};

static struct service *
host_of(struct service *s)
{
    return s->options.is_guest ? s->options.host : s;
}

/* --- the ancestors ------------------------------------------------------------------ */

struct heritage *
heritage_new(struct service *host)
{
    struct heritage *h = mem_zalloc(sizeof *h);

    h->host = host;
    mutex_init(&h->lock);
    mutex_lock(&host->heirs.lock);
    h->next = host->heirs.first;
    host->heirs.first = h;
    mutex_unlock(&host->heirs.lock);
    return h;
}

void
heritage_add(struct heritage *h, const char *name, struct accounts *at_fork)
{
    struct ancestor *a = mem_alloc(sizeof *a);

    mutex_lock(&h->lock);
    *a = (struct ancestor){h->eldest, mem_strdup(name), at_fork, accounts_new_unknown()};
    h->eldest = a;
    mutex_unlock(&h->lock);
}

/* [lock] An ancestor that is catching up passes through older accounts. */
static void
update(struct heritage *h, struct ancestor *a, struct accounts *now, bool wins_tie)
{
    if (accounts_state(now)->revision + wins_tie <= accounts_state(a->now)->revision)
        return;
    accounts_unref(a->now);
    a->now = accounts_ref(now);
    accounts_unref(h->result);
    h->result = NULL;
    if (h->hub != NULL)
        watch_hub_recheck(h->hub);
}

void
heritage_offer(struct heritage *h, struct accounts *a)
{
    mutex_lock(&h->lock);
    update(h, h->eldest, a, false);
    mutex_unlock(&h->lock);
}

void
heritage_free(struct heritage *h)
{
    if (h == NULL)
        return;
    mutex_lock(&h->host->heirs.lock);
    list_remove(&h->host->heirs.first, h, next);
    mutex_unlock(&h->host->heirs.lock);
    for (struct ancestor *a = h->eldest, *child; a != NULL; a = child) {
        child = a->child;
        accounts_unref(a->at_fork);
        accounts_unref(a->now);
        mem_free(a->name);
        mem_free(a);
    }
    accounts_unref(h->result);
    mutex_destroy(&h->lock);
    mem_free(h);
}

static void
tell_heirs(void *arg)
{
    struct service *s = arg, *host = host_of(s);
    const char *name = s->options.is_guest ? s->options.database : "";
    struct accounts *now;

    mutex_lock(&host->heirs.lock);
    now = node_accounts(s->node); /* under the lock, so that the newest come last */
    for (struct heritage *h = host->heirs.first; h != NULL; h = h->next) {
        mutex_lock(&h->lock);
        for (struct ancestor *a = h->eldest; a != NULL; a = a->child)
            if (strcmp(a->name, name) == 0)
                update(h, a, now, true);
        mutex_unlock(&h->lock);
    }
    mutex_unlock(&host->heirs.lock);
    accounts_unref(now);
}

/* --- the service -------------------------------------------------------------------- */

void
service_heritage_init(struct service *s)
{
    mutex_init(&s->heirs.lock);
    node_on_accounts(s->node, tell_heirs, s);
    tell_heirs(s);
}

static void
set_hub(struct heritage *h, struct watch_hub *hub)
{
    if (h == NULL)
        return;
    mutex_lock(&h->lock);
    h->hub = hub;
    mutex_unlock(&h->lock);
}

void
service_inherit(struct service *s, struct heritage *h)
{
    s->heritage = h;
    set_hub(h, node_watch_hub(s->node));
}

void
service_heritage_free(struct service *s)
{
    ASSERT(s->heirs.first == NULL);
    node_on_accounts(s->node, NULL, NULL);
    set_hub(s->heritage, NULL);
    accounts_unref(s->admitted);
    mutex_destroy(&s->heirs.lock);
}

struct accounts *
heritage_apply(struct heritage *h, struct accounts *own)
{
    struct accounts *result;

    mutex_lock(&h->lock);
    if (h->result == NULL || h->own_serial != accounts_serial(own)) {
        result = accounts_ref(h->eldest->now);
        for (struct ancestor *a = h->eldest; a != NULL; a = a->child) {
            struct accounts *parent = result;

            result = accounts_inherit(a->child != NULL ? a->child->now : own, a->at_fork,
                                      parent);
            accounts_unref(parent);
        }
        accounts_unref(h->result);
        h->result = result;
        h->own_serial = accounts_serial(own);
    }
    result = accounts_ref(h->result);
    mutex_unlock(&h->lock);
    return result;
}

struct accounts *
service_current_accounts(struct service *s)
{
    struct accounts *own = node_accounts(s->node), *result;

    if (s->heritage == NULL)
        return own;
    result = heritage_apply(s->heritage, own);
    accounts_unref(own);
    return result;
}

uint64_t
heritage_serial(struct service *s)
{
    struct accounts *a = service_current_accounts(s);
    uint64_t serial = accounts_serial(a);

    accounts_unref(a);
    return serial;
}

/*
 * revival.c - see revival.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "travel/revival.h"

#include <stdlib.h>

#include "base/array.h"
#include "base/units.h"

/* A lease is renewed once in as many ticks as it has seconds to live. */
#define TICK_NS (250 * MILLISECOND)

static struct ended_lease *
leases_of(const struct revival *r, size_t *n)
{
    *n = r != NULL ? r->leases.len / sizeof(struct ended_lease) : 0;
    return *n > 0 ? (struct ended_lease *)(void *)r->leases.data : NULL;
}

struct ended_lease *
revival_find(const struct revival *r, int64_t id)
{
    size_t n;
    struct ended_lease *l = leases_of(r, &n);

    return n > 0 ? bsearch(&(struct ended_lease){.id = id}, l, n, sizeof *l, u64_order)
                 : NULL;
}

void
revival_forget_needs(struct revival *r)
{
    size_t n;
    struct ended_lease *l = leases_of(r, &n);

    for (size_t i = 0; i < n; i++)
        l[i].is_needed = false;
}

void
revival_count(struct revival *r, bool adds)
{
    size_t n;
    struct ended_lease *l = leases_of(r, &n);

    for (size_t i = 0; i < n; i++)
        l[i].is_counted = adds && (l[i].is_counted || l[i].is_needed);
}

t4_status
revival_grant(struct revival *r, const struct travel_context *c, struct node *node,
              struct error *error)
{
    size_t n;
    struct ended_lease *l = leases_of(r, &n);
    t4_status status = T4_OK;

    for (size_t i = 0; i < n && status == T4_OK; i++) {
        struct travel_write w = {
            .request = {
                .op = NODE_LEASE_GRANT,
                .lease_grant = {.id = r->needs_new_ids ? 0 : l[i].id, .ttl = l[i].ttl},
                .origin = c->origin,
                .admit = travel_admit_write}};

        if (!l[i].is_needed || l[i].granted != 0)
            continue;
        status = travel_submit(c, node, &w, error);
        chain_free(&w.request.response);
        l[i].granted = status == T4_OK ? w.request.lease_grant.id : 0;
    }
    return status;
}

/* Tick 0 renews all.  A failure needs no report, because the undo's own writes meet it too. */
static void
renew_due(struct revival *r, int64_t tick)
{
    size_t n;
    const struct ended_lease *l = leases_of(r, &n);

    for (size_t i = 0; i < n; i++) {
        struct travel_write w = {
            .request = {.op = NODE_LEASE_KEEPALIVE, .lease.id = l[i].granted}};

        if (w.request.lease.id == 0 || (l[i].ttl > 0 && tick % l[i].ttl != 0))
            continue;
        travel_submit(&r->context, r->node, &w, &(struct error){0});
        chain_free(&w.request.response);
    }
}

static void *
keep_alive(void *arg)
{
    struct revival *r = arg;
    bool must_stop = false;

    for (int64_t tick = 0; !must_stop; tick++) {
        renew_due(r, tick);
        mutex_lock(&r->lock);
        if (!r->must_stop)
            condition_wait_for(&r->changed, &r->lock, TICK_NS);
        must_stop = r->must_stop;
        mutex_unlock(&r->lock);
    }
    renew_due(r, 0);
    return NULL;
}

void
revival_renew(struct revival *r, const struct travel_context *c, struct node *node)
{
    size_t n, i = 0;
    const struct ended_lease *l = leases_of(r, &n);

    while (i < n && l[i].granted == 0)
        i++;
    if (i == n || r->node != NULL)
        return;
    r->node = node;
    r->context = (struct travel_context){.env = c->env}; /* the rest is the request's */
    r->must_stop = false;
    mutex_init(&r->lock);
    condition_init(&r->changed);
    thread_start(&r->thread, "t4-renew", keep_alive, r);
}

void
revival_stop(struct revival *r)
{
    if (r == NULL || r->node == NULL)
        return;
    mutex_lock(&r->lock);
    r->must_stop = true;
    condition_signal(&r->changed);
    mutex_unlock(&r->lock);
    thread_join(&r->thread);
    condition_destroy(&r->changed);
    mutex_destroy(&r->lock);
    r->node = NULL;
}

/*
 * expiry.c - see expiry.h.
 *
 * The leader of the server's own database visits a sleeper soon after it has closed, and then
 * whenever something of its history is due.  A daily round finds what commands and other
 * leaders have left.  A visit wakes the database only if that needs a new checkpoint.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "fleet/expiry.h"

#include <stdio.h>

#include "base/array.h"
#include "base/env/lazy.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/checkpoint/expiry.h"
#include "data/scrub/scrub.h"
#include "fleet/endpoints.h"
#include "fleet/fleet_int.h"
#include "plugin/object/guest.h"

#define ROUND_NS (24 * HOUR)
#define WAKES_OF_PATIENCE 3u /* in a row, before doctor hears of it */

/* A sleeper that needs another visit, or keeps history too long. */
struct appointment {
    uint64_t due_ns;  /* UINT64_MAX: it is on the route */
    unsigned n_tries; /* visits in a row that have failed, or have woken it */
    bool with_branches;
    struct history_delays delays;
    char name[];
};

struct stop {
    char name[FLEET_NAME_BYTES];
    bool with_branches;
};

struct expirer {
    struct fleet *fleet;
    struct lazy_thread thread;
    struct timer delay;
    struct buffer route; /* [thread] of struct stop; the last one is next */
    uint64_t round_ns;   /* [thread] when the next begins */

    struct mutex lock;       /* a leaf */
    struct appointment **at; /* [lock] by name; at most one for each database */
    size_t n;                /* [lock] */
    uint64_t due_ns;         /* [lock] none of them is due before */
    bool has_begun_rounds;   /* [lock] */
};

static bool
is_on_duty(void *expirer)
{
    return node_leads(service_node(((struct expirer *)expirer)->fleet->options.own));
}

/* A start has enough requests to make. */
static uint64_t
delay_ns(const struct expirer *x)
{
    return smaller(SCRUB_DELAY_NS,
                   expiry_step_ns(x->fleet->options.node.checkpoint.retention_ns));
}

/* --- the appointments --------------------------------------------------------------- */

/* Adds one if there is none.  Returns its position. */
static size_t
find(struct expirer *x, const char *name)
{
    size_t low, bytes = strlen(name) + 1;

    ASSERT(mutex_is_held(&x->lock));
    low = partition_point(i, x->n, strcmp(x->at[i]->name, name) < 0);
    if (low < x->n && strcmp(x->at[low]->name, name) == 0)
        return low;
    x->at = mem_realloc(x->at, (x->n + 1) * sizeof(struct appointment *));
    memmove(x->at + low + 1, x->at + low, (x->n++ - low) * sizeof(struct appointment *));
    x->at[low] = mem_zalloc(sizeof(struct appointment) + bytes);
    x->at[low]->due_ns = UINT64_MAX;
    memcpy(x->at[low]->name, name, bytes);
    return low;
}

static void
book(struct expirer *x, struct appointment *a, uint64_t wait_ns)
{
    ASSERT(mutex_is_held(&x->lock));
    if (wait_ns < ROUND_NS)
        a->due_ns = smaller(a->due_ns, env_now_ns(x->fleet->env) + wait_ns);
    x->due_ns = smaller(x->due_ns, a->due_ns);
}

static void
cancel_all(struct expirer *x)
{
    mutex_lock(&x->lock);
    while (x->n > 0)
        mem_free(x->at[--x->n]);
    x->due_ns = UINT64_MAX;
    mutex_unlock(&x->lock);
    buffer_free(&x->route);
}

void
expirer_note(struct expirer *x, const char *name, uint64_t retention_ns,
             bool with_branches)
{
    uint64_t before, step_ns = expiry_step_ns(retention_ns);
    bool is_sooner;
    size_t i;

    if (!is_on_duty(x))
        return;
    mutex_lock(&x->lock);
    /* A start reads the settings of every tenant, and the first round visits them all anyway. */
    if (with_branches && !x->has_begun_rounds && step_ns >= delay_ns(x)) {
        mutex_unlock(&x->lock);
        return;
    }
    before = x->due_ns;
    i = find(x, name);
    x->at[i]->with_branches |= with_branches;
    book(x, x->at[i], step_ns);
    is_sooner = x->due_ns < before && step_ns < SCRUB_DELAY_NS;
    mutex_unlock(&x->lock);
    if (is_sooner) /* otherwise the thread looks in time */
        lazy_wake(&x->thread);
}

void
fleet_list_delays(struct fleet *f, fleet_delays_fn *fn, void *arg)
{
    struct expirer *x = f->expirer;

    mutex_lock(&x->lock);
    for (size_t i = 0; i < x->n; i++) {
        struct history_delays d = x->at[i]->delays;
        char name[FLEET_NAME_BYTES];

        snprintf(name, sizeof name, "%s", x->at[i]->name);
        mutex_unlock(&x->lock);
        fn(arg, name, &d);
        mutex_lock(&x->lock);
    }
    mutex_unlock(&x->lock);
}

/* --- a visit ------------------------------------------------------------------------ */

struct visit {
    struct expirer *expirer;
    struct stop stop;
    uint64_t step_ns;
    struct expiry_result result;
};

static void
add_stop(struct expirer *x, const char *parent, const char *word, bool with_branches)
{
    struct stop s = {.with_branches = with_branches};

    if (snprintf(s.name, sizeof s.name, "%s%s%s", parent, parent[0] != '\0' ? "/" : "",
                 word) < (int)sizeof s.name)
        buffer_append(&x->route, &s, sizeof s);
}

static void
add_tenant(void *expirer, const char *name)
{
    if (strchr(name, '/') == NULL)
        add_stop(expirer, "", name, true);
}

static void
add_branch(void *visit, const char *word)
{
    const struct visit *v = visit;

    add_stop(v->expirer, v->stop.name, word, true);
}

static t4_status
expire(void *visit, struct object_store *store, uint64_t retention_ns)
{
    struct visit *v = visit;
    const struct node_options *o = &v->expirer->fleet->options.node;
    struct expiry_options options = {.env = o->env,
                                     .store = store,
                                     .timeout_ns = o->lead.timeout_ns,
                                     .set = o->checkpoint,
                                     .may_write = is_on_duty,
                                     .arg = v->expirer};
    t4_status status;

    options.set.retention_ns = retention_ns;
    v->step_ns = expiry_step_ns(retention_ns);
    object_work_in_background(true);
    status = expiry_visit(&options, &v->result, &(struct error){0});
    object_work_in_background(false);
    return status;
}

static bool
has_delays(const struct history_delays *d)
{
    for (int i = 0; i < KEPT_REASONS; i++)
        if (d->from_ms[i] != 0)
            return true;
    return false;
}

/* The scrub reports a store that fails, so a failure here only waits ever longer. */
static void
pay_visit(struct expirer *x, const struct stop *stop)
{
    struct fleet *f = x->fleet;
    struct visit v = {x, *stop, delay_ns(x), {.wait_ns = UINT64_MAX}};
    t4_status status = sleepers_visit(f->sleepers, stop->name, expire,
                                      stop->with_branches ? add_branch : NULL, &v);
    bool may_wake =
        name_branch(f, stop->name) == NULL || f->options.audience != FLEET_NOBODY;
    struct appointment *a;
    size_t i;

    mutex_lock(&x->lock);
    i = find(x, stop->name);
    a = x->at[i];
    a->delays = v.result.delays;
    if (v.result.needs_leader && (!may_wake || a->n_tries >= WAKES_OF_PATIENCE))
        a->delays.from_ms[KEPT_BY_SLEEP] = 1;
    if (v.result.needs_leader || (status != T4_OK && status != T4_E_NOTFOUND)) {
        a->with_branches |= stop->with_branches && status != T4_OK && status != T4_E_BUSY;
        book(x, a, v.step_ns << smaller(a->n_tries++, 20));
    } else {
        a->n_tries = 0;
        book(x, a, v.result.wait_ns);
    }
    if (a->n_tries > 0 || has_delays(&a->delays)) /* no round finds it once it has gone */
        book(x, a, ROUND_NS - 1);
    if (a->due_ns == UINT64_MAX) {
        memmove(x->at + i, x->at + i + 1, (--x->n - i) * sizeof(struct appointment *));
        mem_free(a);
    }
    mutex_unlock(&x->lock);
    if (v.result.needs_leader && may_wake)
        table_wake(f, stop->name);
}

/* --- the thread --------------------------------------------------------------------- */

/* Puts those on the route that are due.  Returns when the next one is. */
static uint64_t
take_due(struct expirer *x, uint64_t now)
{
    uint64_t due_ns;

    mutex_lock(&x->lock);
    if (x->due_ns <= now) {
        x->due_ns = UINT64_MAX;
        for (size_t i = 0; i < x->n; i++) {
            struct appointment *a = x->at[i];

            if (a->due_ns <= now) {
                add_stop(x, "", a->name, a->with_branches);
                a->due_ns = UINT64_MAX;
                a->with_branches = false;
            }
            x->due_ns = smaller(x->due_ns, a->due_ns);
        }
    }
    due_ns = x->due_ns;
    mutex_unlock(&x->lock);
    return due_ns;
}

static void
begin_round(struct expirer *x, uint64_t now)
{
    struct fleet *f = x->fleet;
    uint64_t interval_ns = f->options.node.scrub.interval_ns;

    mutex_lock(&x->lock);
    x->has_begun_rounds = true;
    mutex_unlock(&x->lock);
    x->round_ns = now + (interval_ns > 0 ? smaller(interval_ns, ROUND_NS) : ROUND_NS);
    if (f->catalog != NULL)
        endpoints_list(f, add_tenant, x);
    else
        add_stop(x, "", sleepers_own_name(f->sleepers), true);
}

static uint64_t
turn(void *expirer)
{
    struct expirer *x = expirer;
    uint64_t now = env_now_ns(x->fleet->env), due_ns;
    struct stop next;

    if (!is_on_duty(x)) {
        cancel_all(x);
        x->round_ns = 0;
        return delay_ns(x);
    }
    if (x->route.len == 0 && now >= x->round_ns)
        begin_round(x, now);
    due_ns = smaller(take_due(x, now), x->round_ns);
    if (x->route.len == 0) {
        buffer_free(&x->route);
        return smaller(due_ns - now, delay_ns(x));
    }
    x->route.len -= sizeof next;
    memcpy(&next, x->route.data + x->route.len, sizeof next);
    pay_visit(x, &next);
    return 0;
}

static void
on_delay(struct timer *t)
{
    lazy_wake(&container_of(t, struct expirer, delay)->thread);
}

struct expirer *
expirer_new(struct fleet *f)
{
    struct expirer *x = mem_zalloc(sizeof *x);

    x->fleet = f;
    x->due_ns = UINT64_MAX;
    mutex_init(&x->lock);
    lazy_init(&x->thread);
    timer_init(&x->delay, on_delay);
    return x;
}

void
expirer_start(struct expirer *x)
{
    if (x->fleet->options.node.store == NULL)
        return;
    x->round_ns = env_now_ns(x->fleet->env) + delay_ns(x);
    lazy_start(&x->thread, "t4-expiry", turn, x);
    timer_set(&x->delay, delay_ns(x));
}

void
expirer_stop(struct expirer *x)
{
    lazy_stop(&x->thread);
}

void
expirer_free(struct expirer *x)
{
    timer_destroy(&x->delay);
    lazy_destroy(&x->thread);
    cancel_all(x);
    mutex_destroy(&x->lock);
    mem_free(x->at);
    mem_free(x);
}

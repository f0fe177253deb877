/*
 * scrubbing.c - see scrubbing.h and scrubbing_int.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/scrubbing.h"

#include "base/memory.h"
#include "data/scrub/scrub.h"
#include "node/node_int.h"
#include "node/standby.h"

static bool
is_scrubber(const struct core *c)
{
    return c->options.standby != NULL ? c->options.standby->is_copier : c->leading;
}

static struct scrub *
new_scrub(struct scrubbing *s)
{
    const struct node_options *o = &s->core->options;
    bool leads = o->standby == NULL;

    return scrub_new(&(struct scrub_options){
        .env = o->env,
        .store = s->store,
        .timeout_ns = o->lead.timeout_ns,
        .set = o->scrub,
        .spent_until_ns = &o->watch->spent_until_ns,
        .is_hosted = o->hand_over != NULL,
        .is_tenant = o->may_take_lock != NULL,
        .lacks_history = s->core->loss.level == LOSS_OF_HISTORY,
        .end_slot = &s->end_slot,
        .newest = leads ? leadership_manifest(s->core->leadership) : NULL,
        .repair = leads ? s->repair : NULL,
        .arg = s->arg});
}

static uint64_t
turn(void *scrubbing)
{
    struct scrubbing *s = scrubbing;
    struct core *c = s->core;
    struct scrub_view view;
    unsigned wishes;
    uint64_t ns;

    if (c->options.standby != NULL && !is_scrubber(c)) /* the copier reports it now */
        store_loss_set(c, &(struct store_loss){0});
    /* A member begins its term a moment before it leads. */
    if (!is_scrubber(c) && (s->wishes & SCRUB_ANEW) && c->loss.level != LOSS_NONE)
        return SECOND / 4;
    wishes = atomic_exchange(&s->wishes, 0);
    if (!is_scrubber(c) || (wishes & SCRUB_ANEW)) {
        scrub_free(s->scrub);
        s->scrub = NULL;
        s->is_stuck = false;
    }
    /* A leader may pause without a new term, and the built-in store begins empty. */
    if (!is_scrubber(c) || s->end_slot == 0 || leadership_store_is_lost(c->leadership)) {
        ns = c->loss.level != LOSS_NONE ? SECOND : c->options.scrub.interval_ns;
        if (c->leading && s->end_slot == 0 && c->options.store_is_built_in)
            store_loss_set(c, &(struct store_loss){0});
        s->wishes |= SCRUB_CHECK;
        s->is_confirming = false;
        return ns > 0 && ns < HOUR ? ns : HOUR;
    }
    if (s->scrub == NULL)
        s->scrub = new_scrub(s);
    if (wishes != 0)
        scrub_hurry(s->scrub, (wishes & SCRUB_PASS) != 0);
    ns = scrub_step(s->scrub, &view);
    s->is_stuck = view.is_stuck;
    if (view.is_certain || view.status != T4_OK)
        s->is_confirming = false;
    metric_add(&c->metrics, METRIC_SCRUB_BYTES, (int64_t)view.bytes);
    metric_add(&c->metrics, METRIC_SCRUB_FAILURES, view.status != T4_OK);
    metric_set(&c->metrics, METRIC_SCRUB_FINISHED, (int64_t)(view.finished_ms / 1000));
    if (is_scrubber(c) && (view.is_certain || view.loss.level == LOSS_OF_RECOVERY))
        store_loss_set(c, &view.loss);
    return ns;
}

bool
node_scrub_is_stuck(struct node *n)
{
    return n->lead.scrubbing.is_stuck && is_scrubber(&n->core);
}

static void
on_delay(struct timer *t)
{
    lazy_wake(&container_of(t, struct scrubbing, delay)->thread);
}

void
scrubbing_start(struct scrubbing *s)
{
    struct object_store *store = s->core->options.store;

    s->store = object_view(store, object_folder(store));
    object_cancel_alone(s->store);
    timer_init(&s->delay, on_delay);
    lazy_init(&s->thread);
    lazy_start(&s->thread, "t4-scrub", turn, s);
}

void
scrubbing_begin_term(struct scrubbing *s, uint64_t end_slot)
{
    uint64_t ns = s->core->options.scrub.interval_ns;

    s->end_slot = end_slot;
    s->is_confirming = s->core->loss.level == LOSS_OF_HISTORY;
    s->wishes |= SCRUB_ANEW;
    if (s->core->loss.level != LOSS_NONE)
        scrubbing_ask(s, SCRUB_CHECK);
    else if (s->store != NULL && ns > 0)
        timer_set(&s->delay, ns < SCRUB_DELAY_NS ? ns : SCRUB_DELAY_NS);
}

void
scrubbing_ask(struct scrubbing *s, enum scrub_wish wish)
{
    s->wishes |= wish;
    if (s->store != NULL)
        lazy_wake(&s->thread);
}

void
scrubbing_stop(struct scrubbing *s)
{
    if (s->store == NULL)
        return;
    object_cancel(s->store);
    lazy_stop(&s->thread);
}

void
scrubbing_free(struct scrubbing *s)
{
    if (s->store == NULL)
        return;
    timer_destroy(&s->delay);
    lazy_destroy(&s->thread);
    scrub_free(s->scrub);
    object_close(s->store);
}

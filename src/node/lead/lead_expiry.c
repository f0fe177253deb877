/*
 * lead_expiry.c - starts the checkpointer of a built-in store when history is due to go.
 *
 * That checkpointer starts with the first upload, so a server that nobody writes to would keep
 * its history for ever.  It logs an empty entry instead, but only when there is work.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "base/units.h"
#include "data/checkpoint/expiry.h"
#include "node/lead/lead_int.h"

static uint64_t
pause_ns(const struct lead *l)
{
    uint64_t ns = expiry_step_ns(l->core->options.checkpoint.retention_ns);

    return ns < MINUTE ? ns : MINUTE;
}

static uint64_t
look(void *lead)
{
    struct lead *l = lead;
    const struct node_options *o = &l->core->options;
    uint64_t stored = atomic_load(&l->publication->stored_index);
    struct expiry_result r;

    if (atomic_load(&l->checkpoints) != NULL)
        return UNTIL_WOKEN;
    if (!atomic_load(&l->core->leading) || atomic_load(&l->limits->disk_full))
        return pause_ns(l);
    if (expiry_visit(&(struct expiry_options){.env = o->env,
                                              .store = o->store,
                                              .timeout_ns = o->lead.timeout_ns,
                                              .set = o->checkpoint,
                                              .only_looks = true,
                                              .last_index = stored},
                     &r, &(struct error){0}) != T4_OK)
        return expiry_step_ns(o->checkpoint.retention_ns); /* the scrub reports damage */
    if (!r.needs_leader)
        return r.wait_ns;
    lead_advance(l, stored + 1);
    return pause_ns(l);
}

static void
on_delay(struct timer *t)
{
    lazy_wake(&container_of(t, struct lead, expiry_delay)->expiry);
}

void
lead_start_expiry(struct lead *l)
{
    const struct node_options *o = &l->core->options;

    if (!o->store_is_built_in || o->checkpoint.interval_ns == 0)
        return;
    l->has_expiry = true;
    lazy_init(&l->expiry);
    timer_init(&l->expiry_delay, on_delay);
    lazy_start(&l->expiry, "t4-expiry", look, l);
    timer_set(&l->expiry_delay, pause_ns(l));
}

void
lead_stop_expiry(struct lead *l)
{
    if (!l->has_expiry)
        return;
    l->has_expiry = false;
    timer_destroy(&l->expiry_delay);
    lazy_destroy(&l->expiry);
}

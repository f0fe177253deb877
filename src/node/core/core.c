/*
 * core.c - the state that all parts of a node share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/coarse.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/usage.h"
#include "node/core/core_int.h"

void
core_init(struct core *c, const struct node_options *o)
{
    c->options = *o;
    c->data_dir = mem_strdup(o->data_dir);
    c->name = mem_strdup(o->name);
    c->engine_name = mem_strdup(o->engine_ops != NULL ? o->engine_name : "memory");
    c->advertise_urls = mem_strdup(o->advertise_urls);
    snprintf(c->lock_address, sizeof c->lock_address, "%.*s%s",
             (int)(sizeof c->lock_address - sizeof HOSTED_SUFFIX), o->advertise_urls,
             o->hand_over != NULL ? HOSTED_SUFFIX : "");
    c->options.engine_name = c->engine_name;
    if (o->plugin_dir != NULL)
        c->options.plugin_dir = c->plugin_dir = mem_strdup(o->plugin_dir);
    c->usage = o->usage;
    if (c->usage == NULL) {
        uint64_t seed;

        o->env->random(o->env->state, &seed, sizeof seed);
        c->usage = usage_new(seed, coarse_now_ns);
    }
    server_clock_init(&c->own_clock, o->env, o->store);
    if (o->clock == NULL)
        c->options.clock = &c->own_clock;
    store_loss_init(c);
    task_list_init(&c->tasks, o->env, true);
    mutex_init(&c->lead_change.lock);
    mutex_init(&c->divergence.lock);
    mutex_init(&c->eras.lock);
    lazy_init(&c->divergence.rebuilder);
    lazy_init(&c->keeper);
    mutex_init(&c->lease_lock);
    c->lease_clock.until_ns = c->repair_clock.until_ns = UINT64_MAX;
}

void
core_free(struct core *c)
{
    /* mvcc uses the engine. Unlock the directory last: another server may be waiting. */
    wal_close(c->wal);
    mvcc_free(c->mvcc);
    blocks_free(&c->pool);
    engine_close(c->engine);
    identity_close(c);
    server_clock_free(&c->own_clock);
    store_loss_free(c);
    task_list_destroy(&c->tasks);
    buffer_free(&c->lead_change.unfinished);
    mutex_destroy(&c->lead_change.lock);
    lazy_destroy(&c->keeper);
    lazy_destroy(&c->divergence.rebuilder);
    mutex_destroy(&c->divergence.lock);
    mutex_destroy(&c->eras.lock);
    mutex_destroy(&c->lease_lock);
    if (c->options.usage == NULL)
        usage_free(c->usage);
    mem_free(c->advertise_urls);
    mem_free(c->plugin_dir);
    mem_free(c->name);
    mem_free(c->engine_name);
    mem_free(c->data_dir);
}

void
core_fatal(struct core *c, const struct error *error)
{
    if (!atomic_exchange(&c->failed, true) && c->options.fatal != NULL)
        c->options.fatal(c->options.fatal_arg, error);
}

void
core_set_leading(struct core *c, bool leading)
{
    atomic_store(&c->leading, leading);
    if (leading && c->member == NULL) /* a member also counts other leaders */
        metric_add(&c->metrics, METRIC_LEADER_CHANGES, 1);
    core_stir(c);
    core_tell_lead_change(c);
    core_tell_unfinished(c);
}

void
core_set_unfinished(struct core *c, const struct t4_slice *record)
{
    mutex_lock(&c->lead_change.lock);
    buffer_free(&c->lead_change.unfinished);
    if (record != NULL)
        buffer_append_slice(&c->lead_change.unfinished, *record);
    mutex_unlock(&c->lead_change.lock);
}

void
core_tell_unfinished(struct core *c)
{
    mutex_lock(&c->lead_change.lock);
    if (c->lead_change.resume != NULL && c->lead_change.unfinished.len > 0 && c->leading)
        c->lead_change.resume(c->lead_change.resume_arg);
    mutex_unlock(&c->lead_change.lock);
}

void
core_tell_lead_change(struct core *c)
{
    mutex_lock(&c->lead_change.lock);
    if (c->lead_change.fn != NULL)
        c->lead_change.fn(c->lead_change.arg);
    mutex_unlock(&c->lead_change.lock);
}

void
core_on_lead_change(struct core *c, void (*fn)(void *arg), void *arg)
{
    mutex_lock(&c->lead_change.lock);
    c->lead_change.fn = fn;
    c->lead_change.arg = arg;
    mutex_unlock(&c->lead_change.lock);
}

void
core_stop_hub(struct core *c, enum etcd_error why)
{
    if (c->hub != NULL && !atomic_exchange(&c->hub_stopped, true))
        watch_hub_stop(c->hub, why);
}

bool
core_is_proven(struct core *c)
{
    if (c->member != NULL)
        return atomic_load(&c->leading);
    return c->leadership == NULL || leadership_is_proven(c->leadership);
}

uint64_t
core_lease_now(struct core *c)
{
    uint64_t now;

    mutex_lock(&c->lease_lock);
    now = lease_clock_read(&c->repair_clock,
                           lease_clock_read(&c->lease_clock, core_now(c)));
    mutex_unlock(&c->lease_lock);
    return now;
}

void
core_run_lease_clock(struct core *c, uint64_t ns)
{
    mutex_lock(&c->lease_lock);
    lease_clock_run(&c->lease_clock, core_now(c), ns);
    mutex_unlock(&c->lease_lock);
}

void
core_pause_leases(struct core *c, bool pauses)
{
    mutex_lock(&c->lease_lock);
    lease_clock_run(&c->repair_clock, lease_clock_read(&c->lease_clock, core_now(c)),
                    pauses ? 0 : UINT64_MAX);
    mutex_unlock(&c->lease_lock);
}

void
core_look_at_clock(struct core *c, struct clock_view *out)
{
    uint64_t newest_ms = c->newest_ms;
    enum clock_problem own;

    server_clock_look(c->options.clock, newest_ms, out);
    if (out->problem == CLOCK_BEHIND_LOG)
        c->ahead_until_ms = newest_ms;
    if (out->wrong_until_ms < (int64_t)c->ahead_until_ms)
        out->wrong_until_ms = (int64_t)c->ahead_until_ms;
    metric_set(&c->metrics, METRIC_CLOCK_DIFFERENCE, out->difference_ms / 1000);
    /* The host logs what all of its databases have in common. */
    own = c->options.clock == &c->own_clock || out->problem == CLOCK_BEHIND_LOG
              ? out->problem
              : CLOCKS_AGREE;
    if (atomic_exchange(&c->clock_problem, own) == own)
        return;
    if (own != CLOCKS_AGREE)
        LOG_WARN("clocks disagree, so writes may get wrong times", "reason", out->why,
                 "hint", out->remedy, NULL);
    else if (out->problem == CLOCKS_AGREE)
        LOG_INFO("the clocks agree again", NULL);
}

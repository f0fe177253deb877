/*
 * core.c - the state that all parts of a node share.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "node/checking_int.h"
#include "node/cluster.h"
#include "node/core_int.h"

#define CUT_OFF_NS UINT64_C(5000000000) /* as long as a request waits for proof */

void
core_init(struct core *c, const struct node_options *o)
{
    c->options = *o;
    c->data_dir = mem_strdup(o->data_dir);
    c->name = mem_strdup(o->name);
    c->engine_name = mem_strdup(o->engine_ops != NULL ? o->engine_name : "memory");
    c->advertise_urls = mem_strdup(o->advertise_urls);
    c->options.engine_name = c->engine_name;
    if (o->plugin_dir != NULL)
        c->options.plugin_dir = c->plugin_dir = mem_strdup(o->plugin_dir);
    mutex_init(&c->lead_change.lock);
    mutex_init(&c->divergence.lock);
    condition_init(&c->divergence.changed);
    mutex_init(&c->lease_lock);
    c->lease_clock.until_ns = UINT64_MAX;
}

void
core_free(struct core *c)
{
    /* mvcc uses the engine. Unlock the directory last: another server may be waiting. */
    if (c->wal != NULL)
        wal_close(c->wal);
    mvcc_free(c->mvcc);
    blocks_free(&c->pool);
    if (c->engine != NULL)
        engine_close(c->engine);
    identity_close(c);
    mutex_destroy(&c->lead_change.lock);
    condition_destroy(&c->divergence.changed);
    mutex_destroy(&c->divergence.lock);
    mutex_destroy(&c->lease_lock);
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
    metric_add(&c->metrics, METRIC_LEADER_CHANGES, 1);
    core_tell_lead_change(c);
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
    now = lease_clock_read(&c->lease_clock, core_now(c));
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

/* A single server's lease clock stands still exactly while the proof is missing. */
bool
core_is_cut_off(struct core *c)
{
    uint64_t stopped_ns, now;

    mutex_lock(&c->lease_lock);
    stopped_ns = c->lease_clock.until_ns;
    now = core_now(c);
    mutex_unlock(&c->lease_lock);
    return c->member == NULL && now > stopped_ns && now - stopped_ns >= CUT_OFF_NS;
}

/* --- the alarm DIVERGED --- */

#define REBUILDS_MAX 3u /* a server that keeps going wrong waits for the operator */
#define FORGET_MS (UINT64_C(24) * 3600 * 1000)

static const char *const what_follows[] = {
    [DIVERGENCE_LEAVING] = "it is leaving the members, and will rebuild itself",
    [DIVERGENCE_LEFT] = "it is rebuilding itself",
    [DIVERGENCE_CHECKING] =
        "it has rebuilt itself, and serves again once its peers agree",
    [DIVERGENCE_WAITING] = "it keeps its log and waits; to rebuild it from the object "
                           "store, restart it with --discard-divergent-tail"};

static uint64_t
wall_ms(const struct core *c)
{
    return c->options.env->wall_ns(c->options.env->state) / MILLISECOND;
}

/* --- the alarm ---------------------------------------------------------------------- */

/* [lock] */
static void
enter(struct core *c, enum divergence_phase phase)
{
    struct divergence *d = &c->divergence;
    bool is_raised = phase != DIVERGENCE_NONE;

    d->state.phase = phase;
    d->serial++;
    atomic_store(&d->is_raised, is_raised);
    if (c->hub != NULL)
        watch_hub_refuse(c->hub, is_raised ? ETCD_DIVERGED : ETCD_OK);
    metric_set(&c->metrics, METRIC_DIVERGED, is_raised);
    metric_set(&c->metrics, METRIC_DIVERGED_AT, (int64_t)(d->state.found_ms / 1000));
    condition_broadcast(&d->changed);
}

static void
log_alarm(const struct divergence_state *s)
{
    char rebuilds[16];

    snprintf(rebuilds, sizeof rebuilds, "%u", s->rebuilds);
    LOG_ERROR("DIVERGED: this server's data differs from the cluster's, so it refuses "
              "its clients",
              "reason", s->reason, "next", what_follows[s->phase], "earlier_rebuilds",
              rebuilds, NULL);
}

/* A difference that survives a new engine is in the log.  One that survives both is not ours
 * to mend. */
static void
raise_alarm(struct core *c, const char *reason, bool may_rebuild, bool suspects_log)
{
    struct divergence *d = &c->divergence;
    struct divergence_state *s = &d->state, said;
    uint64_t now = wall_ms(c);
    bool has_survived;

    mutex_lock(&d->lock);
    has_survived = s->phase == DIVERGENCE_CHECKING;
    if (s->phase == DIVERGENCE_WAITING ||
        (may_rebuild && s->phase != DIVERGENCE_NONE && !has_survived)) {
        mutex_unlock(&d->lock);
        return;
    }
    if (now > s->found_ms + FORGET_MS)
        s->rebuilds = 0;
    if (s->rebuilds >= REBUILDS_MAX || (has_survived && s->suspects_log))
        may_rebuild = false;
    s->suspects_log = suspects_log || has_survived;
    s->found_ms = now;
    snprintf(s->reason, sizeof s->reason, "%s", reason);
    enter(c, may_rebuild ? DIVERGENCE_LEAVING : DIVERGENCE_WAITING);
    said = *s;
    mutex_unlock(&d->lock);
    log_alarm(&said);
}

void
divergence_raise(struct core *c, const char *reason, bool may_rebuild)
{
    raise_alarm(c, reason, may_rebuild, false);
}

struct divergence_state
divergence_state(struct core *c)
{
    struct divergence_state s;

    mutex_lock(&c->divergence.lock);
    s = c->divergence.state;
    mutex_unlock(&c->divergence.lock);
    return s;
}

void
divergence_show(struct core *c, struct node_cluster_view *view)
{
    struct divergence_state s = divergence_state(c);

    if (s.phase == DIVERGENCE_NONE)
        return;
    view->is_diverged = true;
    view->is_ready = false;
    snprintf(view->why, sizeof view->why,
             "DIVERGED: this server's data differs from the cluster's: %s; %s", s.reason,
             what_follows[s.phase]);
}

void
checking_start(struct checking *k, const char *temporary_dir, uint64_t interval_ns)
{
    (void)k;
    (void)temporary_dir;
    (void)interval_ns;
}

bool
checking_receive(struct checking *k, uint64_t peer, struct t4_slice message)
{
    (void)k;
    (void)peer;
    (void)message;
    return true;
}

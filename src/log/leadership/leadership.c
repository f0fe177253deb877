/*
 * leadership.c - the handle: creation, the store thread, waits for proof, and views.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/leadership.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/assert.h"
#include "base/env/boot.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "log/leadership/leadership_int.h"

#define IDENTIFY_TRIES 10u
#define IDENTIFY_PAUSE_NS (SECOND / 2)
#define WAITS_MAX 65536u
#define WAIT_NS (5 * SECOND) /* matches etcd's request timeout */

t4_status
leadership_new(const struct leadership_options *options, struct leadership **out,
               struct error *error)
{
    struct leadership *l = mem_zalloc(sizeof *l);
    t4_status status;

    CHECK(options->set.window >= 1 && options->set.window <= WINDOW_MAX);
    *out = NULL;
    l->options = *options;
    l->probed = options->is_probed;
    l->options.set.lease_ns -=
        options->set.lease_ns % MILLISECOND; /* the lock stores milliseconds */
    l->boot_id = env_boot_id(options->env);
    l->data_dir = mem_strdup(options->data_dir);
    l->address = mem_strdup(options->address);
    mutex_init(&l->lock);
    newest_manifest_init(&l->check.manifest);
    condition_init(&l->wake);
    condition_init(&l->changed);
    status = store_memory_read(l, error);
    if (status != T4_OK) {
        leadership_free(l);
        return status;
    }
    kept_lock_read(l);
    *out = l;
    return T4_OK;
}

void
leadership_free(struct leadership *l)
{
    if (l == NULL)
        return;
    probing_end(l);
    own_slots_end_check(l);
    wal_reader_close(l->reader);
    objectlog_close(l->chain);
    buffer_free(&l->raw);
    newest_manifest_free(&l->check.manifest);
    condition_destroy(&l->changed);
    condition_destroy(&l->wake);
    mutex_destroy(&l->lock);
    mem_free(l->address);
    mem_free(l->data_dir);
    mem_free(l);
}

t4_status
leadership_identify(struct leadership *l, struct leadership_ids *ids, struct error *error)
{
    t4_status status = T4_E_UNAVAILABLE;

    *ids = (struct leadership_ids){0};
    for (unsigned tries = 0; tries < IDENTIFY_TRIES; tries++) {
        if (tries > 0 && leadership_pause(l, IDENTIFY_PAUSE_NS, error) != T4_OK)
            return T4_E_CANCELLED;
        status = acquire_open(l, error);
        if (status == T4_OK && l->found == OBJECTLOG_EMPTY)
            status = probing_result(l, error); /* the probe may need a retry too */
        if (!acquire_is_passing(status) || status == T4_E_DENIED)
            break;
    }
    if (status != T4_OK || l->found == OBJECTLOG_EMPTY)
        return status;
    l->opened = true;
    ids->found = true;
    ids->has_members = objectlog_lock(l->chain)->n_members > 0;
    ids->data_format = objectlog_lock(l->chain)->data_format;
    ids->cluster_id = objectlog_lock(l->chain)->cluster_id;
    ids->lineage = objectlog_lock(l->chain)->lineage;
    ids->generation =
        l->found == OBJECTLOG_COMPLETE ? objectlog_manifest(l->chain)->generation : 1;
    return T4_OK;
}

void
leadership_set_ids(struct leadership *l, const struct leadership_ids *ids,
                   uint64_t incarnation)
{
    l->ids = *ids;
    l->options.incarnation = incarnation;
}

enum commit_rule
leadership_last_rule(const struct leadership *l)
{
    return (enum commit_rule)l->memory.rule;
}

/* --- the store thread --------------------------------------------------------------------- */

static void
set_state(struct leadership *l, enum leadership_state state, const struct error *why)
{
    mutex_lock(&l->lock);
    l->state = state;
    l->why = why != NULL ? *why : (struct error){0};
    condition_broadcast(&l->changed);
    leadership_check_locked(l);
    mutex_unlock(&l->lock);
    if (l->options.changed != NULL)
        l->options.changed(l->options.arg);
}

/* Adds a hint for a deposed server. Returns true if only its disk has some writes. */
static bool
explain_end(struct leadership *l, struct error *error)
{
    uint64_t synced;

    mutex_lock(&l->lock);
    synced = l->synced;
    mutex_unlock(&l->lock);
    if (l->memory.rule == RULE_LOCAL && synced > l->uploaded) {
        error_hint(error,
                   "entries %" PRIu64 " to %" PRIu64
                   " were acknowledged here and are on this disk only; " RECOVER_HINT,
                   l->uploaded + 1, synced);
        return true;
    }
    if (l->must_reopen)
        error_hint(error, "this server starts again, to compare its log with the store");
    else if (l->options.vacant == NULL || l->options.built_in)
        error_hint(error, "stop this server, or start it again to take the lead back");
    else
        error_hint(error, "this server leads again when the other one stops or fails");
    return false;
}

void
leadership_show_term(struct leadership *l, uint64_t term)
{
    mutex_lock(&l->lock);
    l->object_index = l->uploaded;
    l->object_revision = l->revision;
    l->synced = l->local_end;
    l->waiting_since_ns = l->synced > l->uploaded ? env_now_ns(l->options.env) : 0;
    l->unsent_since_ns = l->waiting_since_ns;
    l->lag.n = 0;
    lag_history_note(&l->lag, 0, env_now_ns(l->options.env));
    l->term_shown = term;
    l->waiting_bytes = l->unsent_bytes = l->hurry_to = 0;
    mutex_unlock(&l->lock);
    metric_set(l->options.metrics, METRIC_OBJECT_INDEX, (int64_t)l->uploaded);
    metric_set(l->options.metrics, METRIC_OBJECT_REVISION, l->revision);
}

static t4_status
begin(struct leadership *l, const struct leadership_acquired *a, struct error *error)
{
    t4_status status;

    if (!a->is_detached)
        kept_lock_tend(l);
    leadership_show_term(l, a->term);
    status = l->options.acquired(l->options.arg, a, error);
    if (status != T4_OK)
        return status;
    atomic_store(&l->leads, true);
    set_state(l, LEADERSHIP_LEADING, NULL);
    return T4_OK;
}

static void *
store_main(void *arg)
{
    struct leadership *l = arg;
    struct leadership_acquired a;
    struct error error = {0};
    t4_status status;

    shortage_insist(true); /* it may have to fill the engine of a serving node */
    status = l->options.follow_ns != 0 ? follow_chain(l, &error) : acquire(l, &a, &error);
    if (status == T4_OK)
        status = begin(l, &a, &error);
    if (status == T4_OK && l->is_detached)
        status = detached_attach(l, &error);
    if (status == T4_OK)
        status = lead(l, &error);
    atomic_store(&l->leads, false);
    atomic_store(&l->lease_until_ns, 0);
    kept_lock_meet_end(l, status, &error);
    if (status == T4_E_PRECONDITION) {
        bool has_tail = explain_end(l, &error);

        set_state(l, LEADERSHIP_DEPOSED, &error);
        l->options.deposed(l->options.arg, &error);
        if (l->options.vacant != NULL && !l->options.built_in &&
            (l->must_reopen || turn_comes_back(l, has_tail)))
            l->options.vacant(l->options.arg);
    } else if (status == T4_OK || status == T4_E_CANCELLED) {
        set_state(l, LEADERSHIP_ENDED, NULL);
    } else {
        set_state(l, LEADERSHIP_ENDED, &error);
        l->options.failed(l->options.arg, &error);
    }
    mutex_lock(&l->lock);
    l->thread_ended = true;
    condition_broadcast(&l->changed);
    mutex_unlock(&l->lock);
    return NULL;
}

void
leadership_set_base(struct leadership *l, const struct checkpoint_object *c)
{
    l->base_term = c != NULL ? c->term : 0;
    l->base_index = c != NULL ? c->index : 0;
}

void
leadership_set_applied(struct leadership *l, uint64_t index)
{
    l->applied = index;
}

void
leadership_need_base(struct leadership *l, uint64_t begins)
{
    l->log_begins = begins;
}

bool
leadership_set_log(struct leadership *l, struct wal *wal,
                   const struct wal_recovered *recovered, bool whole)
{
    l->wal = wal;
    l->local_end = recovered->last_index;
    l->recovered_term = recovered->last_term;
    l->recovered_generation = recovered->generation;
    l->recovered_frontier = recovered->object_frontier;
    /* A complete log has our last term, and everything that we uploaded. */
    l->log_is_whole = whole && recovered->last_term >= l->memory.led_term &&
                      recovered->last_index >= l->memory.place.last_index;
    return l->log_is_whole;
}

void
leadership_start(struct leadership *l)
{
    l->started = true;
    thread_start(&l->thread, "t4-store", store_main, l);
}

enum leadership_state
leadership_wait(struct leadership *l, uint64_t ns, struct error *why)
{
    uint64_t until = env_now_ns(l->options.env) + ns, now;
    enum leadership_state state;

    mutex_lock(&l->lock);
    while (l->state == LEADERSHIP_SEEKING && (now = env_now_ns(l->options.env)) < until)
        condition_wait_for(&l->changed, &l->lock, until - now);
    state = l->state;
    if (why != NULL)
        *why = l->why;
    mutex_unlock(&l->lock);
    return state;
}

enum leadership_state
leadership_state(struct leadership *l)
{
    enum leadership_state state;

    mutex_lock(&l->lock);
    state = l->state;
    mutex_unlock(&l->lock);
    return state;
}

/* --- the log grows -------------------------------------------------------------------------- */

/* [lock] */
static void
wake(struct leadership *l)
{
    if (l->sleeping && !l->woken) {
        l->woken = true;
        condition_signal(&l->wake);
    }
}

void
leadership_wake(void *arg)
{
    struct leadership *l = arg;

    mutex_lock(&l->lock);
    wake(l);
    mutex_unlock(&l->lock);
}

void
leadership_synced(struct leadership *l, uint64_t index, size_t bytes)
{
    uint64_t now = env_now_ns(l->options.env);
    bool first;

    mutex_lock(&l->lock);
    first = l->unsent_since_ns == 0;
    l->synced = index;
    l->synced_ns = now;
    l->waiting_bytes += bytes;
    l->unsent_bytes += bytes;
    if (l->waiting_since_ns == 0)
        l->waiting_since_ns = now;
    if (first)
        l->unsent_since_ns = now;
    /* Under LOCAL the thread sleeps on a timer, which only the first entry changes. */
    if ((l->options.rule == RULE_OBJECT && !atomic_load(&l->delays_uploads)) || first ||
        l->hurry_to > l->object_index || l->unsent_bytes >= l->options.set.segment_bytes)
        wake(l);
    mutex_unlock(&l->lock);
}

uint64_t
leadership_remembered(struct leadership *l)
{
    return atomic_load(&l->remembered);
}

void
leadership_remember(struct leadership *l)
{
    atomic_store(&l->remember, true);
    mutex_lock(&l->lock);
    l->is_reminded = true;
    wake(l);
    mutex_unlock(&l->lock);
}

void
leadership_hurry(struct leadership *l, uint64_t index)
{
    mutex_lock(&l->lock);
    if (l->hurry_to < index)
        l->hurry_to = index;
    wake(l);
    mutex_unlock(&l->lock);
}

/* --- proven leadership ------------------------------------------------------------------------ */

bool
leadership_is_proven(struct leadership *l)
{
    uint64_t now, until;

    if (!atomic_load(&l->leads))
        return false;
    if (l->options.rule == RULE_LOCAL) /* only --take-over-now can depose us (I5) */
        return true;
    if (!atomic_load_explicit(&l->lease_used, memory_order_relaxed))
        atomic_store(&l->lease_used, true);
    until = atomic_load(&l->lease_until_ns);
    now = env_now_ns(l->options.env);
    /* Renewal is due at half the lease. If only a third is left, ask for it now. */
    if (now + l->options.set.lease_ns / 3 > until &&
        !atomic_load_explicit(&l->renew_wanted, memory_order_relaxed) &&
        !atomic_exchange(&l->renew_wanted, true)) {
        mutex_lock(&l->lock);
        wake(l);
        mutex_unlock(&l->lock);
    }
    if (now < until)
        return true;
    mutex_lock(&l->lock);
    if (!l->is_unproven && now >= atomic_load(&l->lease_until_ns)) {
        l->is_unproven = true;
        l->options.unproven(l->options.arg, true);
    }
    mutex_unlock(&l->lock);
    return false;
}

bool
leadership_when_proven(struct leadership *l, struct leadership_wait *w)
{
    bool taken;

    leadership_is_proven(l); /* asks for a renewal */
    w->until_ns = env_now_ns(l->options.env) + WAIT_NS;
    mutex_lock(&l->lock);
    taken = l->state == LEADERSHIP_LEADING && l->n_waits < WAITS_MAX && !l->thread_ended;
    if (taken) {
        w->next = l->waits;
        l->waits = w;
        l->n_waits++;
        /* Ask even if it was just renewed: that renewal did not see this waiter. */
        atomic_store(&l->renew_wanted, true);
        wake(l);
    }
    mutex_unlock(&l->lock);
    if (taken && l->options.changed != NULL)
        l->options.changed(l->options.arg);
    return taken;
}

void
leadership_tick(struct leadership *l)
{
    struct leadership_wait *over = NULL, **link, *w;
    uint64_t now = env_now_ns(l->options.env);

    mutex_lock(&l->lock);
    for (link = &l->waits; (w = *link) != NULL;) {
        if (w->until_ns > now && l->state == LEADERSHIP_LEADING) {
            link = &w->next;
            continue;
        }
        *link = w->next;
        l->n_waits--;
        w->next = over;
        over = w;
    }
    mutex_unlock(&l->lock);
    while (over != NULL) {
        w = over->next;
        over->done(over, false);
        over = w;
    }
}

/* --- stopping ----------------------------------------------------------------------------------- */

void
leadership_await_end(struct leadership *l)
{
    if (l->started && leadership_wait(l, 0, nullptr) == LEADERSHIP_ENDED) {
        thread_join(&l->thread);
        l->started = false;
    }
}

void
leadership_stop(struct leadership *l, uint64_t timeout_ns)
{
    uint64_t until = env_now_ns(l->options.env) + timeout_ns, now;

    if (!l->started)
        return;
    mutex_lock(&l->lock);
    l->finish = true;
    condition_broadcast(&l->wake);
    while (!l->thread_ended && (now = env_now_ns(l->options.env)) < until)
        condition_wait_for(&l->changed, &l->lock, until - now);
    l->stopping = true;
    condition_broadcast(&l->wake);
    if (!l->thread_ended && l->options.follow_ns == 0)
        LOG_WARN("the object store does not answer: the lock was not released", NULL);
    if (l->chain != NULL)
        objectlog_stop(l->chain);
    mutex_unlock(&l->lock);
    object_cancel(l->options.store);
    thread_join(&l->thread);
    l->started = false;
    leadership_tick(l);
}

void
leadership_lag_history(struct leadership *l, struct lag_history *out)
{
    uint64_t since_ns;

    mutex_lock(&l->lock);
    *out = l->lag;
    since_ns = l->synced > l->object_index ? l->waiting_since_ns : 0;
    mutex_unlock(&l->lock);
    lag_history_note(out, since_ns, env_now_ns(l->options.env));
}

void
leadership_look(struct leadership *l, struct leadership_view *out)
{
    uint64_t now = env_now_ns(l->options.env);

    *out = (struct leadership_view){.rule = l->options.rule};
    snprintf(out->url, sizeof out->url, "%s", object_url(l->options.store));
    mutex_lock(&l->lock);
    out->state = l->state;
    out->term = l->term_shown;
    out->synced_index = l->synced;
    out->object_index = l->object_index;
    out->object_revision = l->object_revision;
    out->waiting_bytes = l->synced > l->object_index ? l->waiting_bytes : 0;
    out->waiting_ns = l->synced > l->object_index && l->waiting_since_ns != 0
                          ? now - l->waiting_since_ns
                          : 0;
    out->is_lost = l->state == LEADERSHIP_LEADING && leadership_store_is_lost(l);
    out->is_detached = l->state == LEADERSHIP_LEADING && l->is_detached;
    out->refuses_writes = leadership_refuses_writes(l);
    out->degraded = l->degraded || out->is_lost || out->is_detached;
    snprintf(out->why, sizeof out->why, "%s%s%.450s",
             out->is_detached ? "this server has run without its store since it started"
                              : "",
             out->is_detached && l->degraded ? ": " : "",
             l->state != LEADERSHIP_LEADING && l->why.message[0] != '\0' ? l->why.message
             : out->is_lost                                              ? l->check.why
             : l->degraded                                               ? l->degraded_why
                                                                         : "");
    mutex_unlock(&l->lock);
}

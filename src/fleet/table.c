/*
 * table.c - the table of databases, and their sleep and wake.
 *
 * Every change ends with advance(), which starts whatever the entry needs next.  At most
 * one job works on an entry, and only that job opens or closes its instance.  In a cluster it
 * goes on waking after that job, until it has caught up with a leader.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "base/env/pages.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "base/units.h"
#include "fleet/cluster.h"
#include "fleet/fleet_int.h"
#include "fleet/metrics.h"
#include "fleet/select.h"
#include "node/settle.h"
#include "plugin/object/object.h"
#include "service/conceal.h"

#define AT_ONCE 32u       /* wakes, and closes */
#define WAITING_MAX 8192u /* requests for one database */
#define ALL_WAITING_MAX (4 * WAITING_MAX)
#define WAITING_ASSURED 256u    /* for each database, beyond that */
#define WAIT_NS (10 * SECOND)   /* of a request */
#define SHORTAGE_WAIT_NS SECOND /* the same, while its wake may be stuck */
#define HOLD_NS (30 * SECOND)
#define GRACE_NS (2 * SECOND) /* for the requests of a database that has to close */
#define REMIND_NS (100 * MILLISECOND)
#define RETRY_MIN_NS (250 * MILLISECOND)
#define RETRY_MAX_NS (60 * SECOND)
#define PATIENCE_MAX 12u /* times --sleep-after */

static void advance(struct fleet_database *d);

/* --- entries ------------------------------------------------------------------------ */

static uint64_t
hash_of(const struct fleet *f, const char *name)
{
    return hash_bytes(f->seed, name, strlen(name));
}

static struct fleet_database *
find(const struct fleet *f, const char *name)
{
    struct fleet_database *d = hash_table_find(&f->table, hash_of(f, name));

    ASSERT(mutex_is_held(&f->lock));
    while (d != NULL && strcmp(d->name, name) != 0)
        d = hash_table_find_next(&d->link);
    return d;
}

/* Call advance() before the lock is released: it removes an entry that is of no use. */
static struct fleet_database *
find_or_add(struct fleet *f, const char *name)
{
    struct fleet_database *d = find(f, name);
    size_t size = strlen(name) + 1;

    if (d != NULL)
        return d;
    d = mem_zalloc(sizeof *d + size);
    memcpy(d->name, name, size);
    d->fleet = f;
    d->waiting_end = &d->waiting;
    d->patience_ns = f->options.set->fleet.sleep_after_ns;
    hash_table_add(&f->table, d, hash_of(f, name));
    return d;
}

static void
free_entry(void *entry)
{
    struct fleet_database *d = entry;

    mem_free(d->wait_reason);
    mem_free(d->last_failure);
    mem_free(d->failure);
    mem_free(d);
}

static void
forget(struct fleet_database *d)
{
    hash_table_remove(&d->fleet->table, &d->link);
    free_entry(d);
}

static void
set_listed(struct fleet_database *d, bool is_listed)
{
    struct fleet *f = d->fleet;

    if (is_listed == d->is_listed)
        return;
    d->is_listed = is_listed;
    if (is_listed) {
        if (f->busy == NULL)
            condition_signal(&f->timer_wanted);
        else
            f->busy->previous = d;
        d->previous = NULL;
        d->next = f->busy;
        f->busy = d;
        return;
    }
    *(d->previous != NULL ? &d->previous->next : &f->busy) = d->next;
    if (d->next != NULL)
        d->next->previous = d->previous;
}

/* [lock] */
static bool
must_rest(const struct fleet_database *d)
{
    return d->fleet->branches_rest && name_branch(d->fleet, d->name) != NULL &&
           (d->instance == NULL || !d->instance->replaces_main);
}

/* --- answers ------------------------------------------------------------------------ */

/* A branch's clients need the address of its own server.  A tenant's never learn one. */
static void
conceal_failure(const struct fleet *f, const struct error *why, struct error *out)
{
    *out = *why;
    service_conceal_paths(f->options.own, out);
    if (why->cause == CAUSE_STORE_IN_USE && !fleet_has_catalog(f))
        snprintf(out->message, sizeof out->message, "it is in use by %.480s",
                 error_detail(why));
}

static void
refuse(struct fleet_use *u, const struct fleet_database *d, const struct error *why)
{
    struct error concealed;
    /* Clients retry only after UNAVAILABLE, and most failures pass. */
    enum failure_code code = why->status == T4_E_NOTFOUND || why->status == T4_E_DENIED
                                 ? failure_code_of(why->status)
                                 : CODE_UNAVAILABLE;

    conceal_failure(d->fleet, why, &concealed);
    if (why->status != T4_E_NOTFOUND)
        error_wrap(&concealed, "cannot serve %s", d->name);
    u->error = failure_from_error(u->failure, code, &concealed);
}

/* A branch has read the store when it woke.  An awake parent knows better. */
static void
follow_parent(struct fleet_database *d)
{
    const char *slash = d->fleet->catalog != NULL ? strchr(d->name, '/') : NULL;
    const struct fleet_database *parent;
    char name[FLEET_NAME_BYTES];

    if (slash == NULL || node_auth_is_enabled(d->instance->node))
        return;
    memcpy(name, d->name, (size_t)(slash - d->name));
    name[slash - d->name] = '\0';
    parent = find(d->fleet, name);
    if (parent != NULL && parent->state == FLEET_AWAKE)
        d->instance->parent_has_auth = node_auth_is_enabled(parent->instance->node);
}

static void
admit(struct fleet_database *d, struct fleet_use *u)
{
    const char *refusal;

    follow_parent(d);
    refusal = instance_refusal(d);
    if (refusal != NULL && instance_may_be_behind(d->instance)) {
        u->error = ETCD_NO_LEADER;
        return;
    }
    if (refusal != NULL) {
        u->error = failure_set(u->failure, CODE_PERMISSION_DENIED,
                               "t4: cannot serve %s: %s", d->name, refusal);
        return;
    }
    if (u->peer != NULL &&
        (u->error = fleet_check_peer(d->fleet, u->peer, d->name, u->failure)) != ETCD_OK)
        return;
    d->n_uses++;
    d->n_active += !u->is_passive;
    u->database = d;
    u->service = d->instance->service;
    /* Invariant 1: its own service checks the client, against its own users. */
    ASSERT(d->state == FLEET_AWAKE && service_node(u->service) == d->instance->node);
}

/* Takes the uses that began to wait before `until_ns` out of the entry's list. */
static struct fleet_use *
take_waiting(struct fleet_database *d, uint64_t until_ns)
{
    struct fleet_use *first = d->waiting, **end = &first;

    while (*end != NULL && (*end)->until_ns <= until_ns) {
        end = &(*end)->next;
        d->n_waiting--;
        d->fleet->n_waiting--;
    }
    d->waiting = *end;
    if (d->waiting == NULL)
        d->waiting_end = &d->waiting;
    *end = NULL;
    return first;
}

/* Without the lock. */
static void
tell(struct fleet_use *u)
{
    for (struct fleet_use *next; u != NULL; u = next) {
        next = u->next;
        u->done(u);
    }
}

/* --- waking and closing ------------------------------------------------------------- */

static void
set_failure(struct fleet_database *d, const struct error *error)
{
    if (d->failure != NULL)
        return; /* the first one is the cause */
    d->failure = mem_alloc(sizeof *d->failure);
    *d->failure = *error;
}

static void
clear_failure(struct fleet_database *d)
{
    mem_free(d->failure);
    d->failure = NULL;
}

/* The state `failed` ends after a delay, but the administrator still needs the reason. */
static void
set_last_failure(struct fleet_database *d, const struct error *error)
{
    mem_free(d->last_failure);
    d->last_failure = error != NULL ? mem_strdup(error->message) : NULL;
    d->doubts_store = error != nullptr && error->cause == CAUSE_WRONG_DIRECTORY;
    d->has_forked =
        error != NULL && (d->has_forked || error->cause == CAUSE_DIVERGENT_TAIL);
}

/* Ends the entry's job, which began at that time, after its instance has gone.  Releases the lock. */
static void
become_closed(struct fleet_database *d, bool is_marked, uint64_t began_ns)
{
    struct fleet *f = d->fleet;
    struct fleet_use *refused = NULL;
    uint64_t now = env_now_ns(f->env);
    bool is_held = d->n_holds > 0;
    char name[FLEET_NAME_BYTES];

    f->n_open--;
    d->has_job = d->must_close = d->is_open = d->is_ready = d->is_dismissed = false;
    mem_free(d->wait_reason);
    d->wait_reason = NULL;
    d->is_unfinished = is_marked;
    d->must_wake |= is_marked && d->n_holds == 0;
    if (d->failure != NULL) {
        uint64_t delay = RETRY_MIN_NS << (d->n_failures < 10 ? d->n_failures : 10);

        /* Its other server may stop at any time, and a shortage may end. */
        if (d->failure->status == T4_E_REFUSED ||
            (d->failure->status == T4_E_NOMEM && delay > SECOND))
            delay = SECOND;
        /* A later request may follow the database's creation, so it gets a lookup of its own. */
        refused = take_waiting(d, d->failure->status == T4_E_NOTFOUND ? began_ns + WAIT_NS
                                                                      : UINT64_MAX);
        for (struct fleet_use *u = refused; u != NULL; u = u->next)
            refuse(u, d, d->failure);
        if (d->failure->status == T4_E_NOTFOUND) { /* it may be created at any moment */
            d->is_known = d->must_wake = d->is_unfinished = false;
            clear_failure(d);
            set_last_failure(d, NULL);
        } else {
            d->n_failures++;
            if (d->failure->status == T4_E_REFUSED && name_branch(f, d->name) != NULL)
                set_last_failure(d, NULL); /* a branch may have a server of its own */
            else if (d->is_known)          /* anybody can send other names */
                set_last_failure(d, d->failure);
            meters_count(f->meters, FLEET_FAILURE);
            d->retry_ns = now + (delay < RETRY_MAX_NS ? delay : RETRY_MAX_NS);
        }
    }
    fleet_set_state(d, d->failure != NULL ? FLEET_FAILED : FLEET_ASLEEP);
    d->used_ns = now;
    snprintf(name, sizeof name, "%s", d->name);
    condition_broadcast(&f->changed);
    advance(d);
    mutex_unlock(&f->lock);
    tell(refused);
    if (is_held && f->cluster != NULL)
        cluster_on_closed(f, name);
}

static void
drop_instance(struct fleet_database *d)
{
    struct instance *i = d->instance;

    mutex_lock(&d->fleet->lock);
    d->instance = NULL;
    fleet_check_state(d);
    mutex_unlock(&d->fleet->lock);
    meters_remove(d->fleet->meters, i->node);
    instance_free(i);
    log_set_sink(NULL);
}

/* Makes an open database awake if it may serve.  Releases the lock. */
static void
finish_waking(struct fleet_database *d)
{
    struct fleet *f = d->fleet;
    struct fleet_use *admitted = NULL;

    if (d->state == FLEET_WAKING && !d->has_job && (d->is_ready || f->cluster == NULL)) {
        fleet_set_state(d, FLEET_AWAKE);
        set_last_failure(d, NULL);
        d->used_ns = env_now_ns(f->env);
        if (!d->must_close)
            admitted = take_waiting(d, UINT64_MAX);
    }
    for (struct fleet_use *u = admitted; u != NULL; u = u->next)
        admit(d, u);
    advance(d);
    mutex_unlock(&f->lock);
    tell(admitted);
}

static bool
has_waiting(struct fleet_database *d)
{
    bool has;

    mutex_lock(&d->fleet->lock);
    has = d->waiting != NULL;
    mutex_unlock(&d->fleet->lock);
    return has;
}

static bool
has_failed_before(struct fleet_database *d)
{
    bool has_failed;

    mutex_lock(&d->fleet->lock);
    has_failed = d->n_failures > 0;
    mutex_unlock(&d->fleet->lock);
    return has_failed;
}

/*
 * A hold has ended its opening before it joined the others, so the lock cannot name it.  With a
 * mark, it would wake the database on all servers right after t4 database sleep.
 */
static bool
was_cut_short(const struct fleet_database *d)
{
    const struct instance *i = d->instance;

    ASSERT(mutex_is_held(&d->fleet->lock));
    return d->fleet->cluster != NULL && d->n_holds > 0 && i->link == NULL &&
           i->has_new_mark && i->was_stored && i->options.known_loss.level == LOSS_NONE;
}

static void
run_wake(struct job *job)
{
    struct fleet_database *d = container_of(job, struct fleet_database, job);
    struct fleet *f = d->fleet;
    uint64_t began_ns = env_now_ns(f->env);
    struct error error = {0};
    t4_status status;

    log_set_sink(&d->instance->sink);
    if (f->cluster != NULL && has_waiting(d))
        cluster_wake_leader(d);
    status = table_must_close(d) ? T4_E_CANCELLED : instance_open(d, &error);
    thread_release();
    if (status != T4_OK) {
        bool is_marked, is_untouched = false, is_branch = branches_has(f, d->name);

        /* After these two failures, it is tried again every second. */
        if (status != T4_E_NOTFOUND && !table_must_close(d) &&
            ((status != T4_E_REFUSED && status != T4_E_NOMEM) || !has_failed_before(d)))
            LOG_ERROR("cannot open the database", "reason", error.message, "hint",
                      error.hint, NULL);
        if (d->instance->has_new_mark && status == T4_E_CANCELLED) {
            mutex_lock(&f->lock);
            d->instance->is_stored = is_untouched = was_cut_short(d);
            mutex_unlock(&f->lock);
        }
        drop_instance(d);
        /* Whoever else has its lock now answers for its writes. */
        if (status == T4_E_NOTFOUND || status == T4_E_REFUSED || is_untouched)
            mark_clear(f, d->name);
        is_marked = mark_is_set(f, d->name);
        mutex_lock(&f->lock);
        d->is_known |= is_branch;
        if (!d->must_close)
            set_failure(d, &error);
        mutex_unlock(&f->lock);
        instance_tell_health(d);
        mutex_lock(&f->lock);
        become_closed(d, is_marked, began_ns);
        return;
    }
    meters_add(f->meters, d->name, d->instance->node, env_now_ns(f->env) - began_ns);
    log_set_sink(NULL);
    instance_tell_health(d); /* it may have failed before */
    mutex_lock(&f->lock);
    d->has_job = false;
    d->is_known = d->is_open = true;
    finish_waking(d);
}

/* Returns false if there are still uses at `until_ns`. */
static bool
end_uses(struct fleet_database *d, bool is_overdue, uint64_t until_ns)
{
    struct fleet *f = d->fleet;
    bool is_unused;

    mutex_lock(&f->lock);
    while (d->n_uses > 0 && env_now_ns(f->env) < until_ns) {
        mutex_unlock(&f->lock);
        for (size_t i = 0; i < f->n_transports; i++)
            if (f->transports[i].closing != NULL)
                f->transports[i].closing(f->transports[i].arg, d, is_overdue);
        mutex_lock(&f->lock);
        for (uint64_t now = env_now_ns(f->env), end = now + REMIND_NS;
             d->n_uses > 0 && now < end; now = env_now_ns(f->env))
            condition_wait_for(&f->changed, &f->lock, end - now);
    }
    is_unused = d->n_uses == 0;
    mutex_unlock(&f->lock);
    return is_unused;
}

static bool
is_idle(const struct fleet_database *d, uint64_t now)
{
    return d->n_active == 0 && now - d->used_ns >= d->patience_ns;
}

/* An idle database goes on serving while it prepares, and stays awake if it was used. */
static bool
begin_closing(struct fleet_database *d)
{
    struct fleet *f = d->fleet;
    bool is_prepared = !table_must_close(d) && instance_prepare_sleep(d) &&
                       (f->cluster == NULL || link_dismiss_followers(d->instance->link));
    uint64_t now = env_now_ns(f->env);
    bool closes;

    mutex_lock(&f->lock);
    closes = d->must_close || (is_prepared && is_idle(d, now));
    if (closes) {
        fleet_set_state(d, FLEET_CLOSING);
        d->slept_idle = !d->must_close || d->is_dismissed;
    } else {
        d->has_job = false;
        d->used_ns = now;
    }
    mutex_unlock(&f->lock);
    return closes;
}

/* Without a cluster, this takes the place of the grace that the server's stop would give. */
static uint64_t
grace_of(struct fleet_database *d)
{
    struct fleet *f = d->fleet;
    bool is_last;

    mutex_lock(&f->lock);
    is_last = must_rest(d) && f->cluster == NULL && !f->is_stopping;
    mutex_unlock(&f->lock);
    return is_last ? (uint64_t)f->options.set->process.shutdown_grace_ns : GRACE_NS;
}

static void
run_close(struct job *job)
{
    struct fleet_database *d = container_of(job, struct fleet_database, job);
    struct fleet *f = d->fleet;
    bool is_stored, is_marked, has_leases, is_disk_full;

    log_set_sink(&d->instance->sink);
    if (!begin_closing(d)) {
        log_set_sink(NULL);
        return;
    }
    instance_tell_health(d);
    end_uses(d, false, env_now_ns(f->env) + grace_of(d));
    has_leases =
        node_has_running_lease(d->instance->node) && !d->instance->is_handing_over;
    is_stored = d->instance->is_stored = instance_stop(d);
    end_uses(d, true, UINT64_MAX);
    is_disk_full = cache_is_full(f);
    mutex_lock(&f->lock);
    if (was_cut_short(d))
        is_stored = d->instance->is_stored = true;
    /* The next start of the server wakes what was in use when it stopped. */
    is_marked = !is_stored || ((f->is_stopping || must_rest(d)) && !d->slept_idle);
    /* New settings reopen it, which a full disk allows only with the mark. */
    is_marked |= is_disk_full && d->must_wake && d->n_holds == 0;
    d->instance->keeps_mark = is_marked;
    d->has_leases = has_leases && d->n_holds > 0 && !d->slept_idle;
    if (d->failure == NULL)
        d->n_failures = 0;
    mutex_unlock(&f->lock);
    LOG_INFO(d->slept_idle ? "sleeping" : "closed", NULL);
    drop_instance(d);
    if (!is_marked)
        mark_clear(f, d->name);
    mutex_lock(&f->lock);
    become_closed(d, is_marked, env_now_ns(f->env));
}

static void
start_job(struct fleet_database *d, struct workers *pool, void (*run)(struct job *job))
{
    d->has_job = true;
    d->job.run = run;
    if (d->waiting != NULL) /* ahead of those that a restart wakes */
        workers_submit_express(pool, &d->job, NULL);
    else
        workers_submit(pool, &d->job);
}

/* Each wake leaves a fence in the store for good, so a regular visitor keeps it awake. */
static void
adapt_patience(struct fleet_database *d)
{
    uint64_t least = d->fleet->options.set->fleet.sleep_after_ns;
    uint64_t slept = env_now_ns(d->fleet->env) - d->used_ns;

    if (!d->slept_idle || slept >= 2 * d->patience_ns)
        d->patience_ns = least;
    else if (2 * d->patience_ns <= PATIENCE_MAX * least)
        d->patience_ns *= 2;
    else
        d->patience_ns = PATIENCE_MAX * least;
    d->slept_idle = false;
}

static void
create_pools(struct fleet *f)
{
    const struct log_sink *sink = log_set_sink(NULL); /* it may be a database's */

    /* LMDB has a table of 2 MiB for each file, which calloc() would fill if it reused memory. */
    pages_map_blocks_from(2u << 20);
    f->wakers = workers_new("t4-wake", AT_ONCE);
    f->closers = workers_new("t4-close", AT_ONCE);
    log_set_sink(sink);
}

static bool
is_full(const struct fleet *f)
{
    uint64_t most = f->options.set->fleet.max_awake;

    return most != 0 && f->n_open >= most;
}

/* It may free the entry, unless that is pinned. */
static void
advance(struct fleet_database *d)
{
    struct fleet *f = d->fleet;
    bool is_wanted;

    ASSERT(mutex_is_held(&f->lock));
    if (f->is_stopping || f->is_deposed)
        d->must_wake = false;
    is_wanted = d->waiting != NULL || d->must_wake;
    if (is_wanted && f->wakers == NULL)
        create_pools(f);
    if (d->is_open && d->must_close && !d->has_job)
        start_job(d, f->closers, run_close);
    if (d->state == FLEET_ASLEEP && is_wanted && d->n_holds == 0 && f->is_started &&
        !f->is_stopping && !f->is_deposed && !must_rest(d) && !is_full(f)) {
        adapt_patience(d);
        d->must_wake = d->is_unfinished = d->has_leases = false;
        d->instance = instance_new(d);
        f->n_open++;
        start_job(d, f->wakers, run_wake);
        fleet_set_state(d, FLEET_WAKING);
    }
    fleet_check_state(d);
    set_listed(d, d->state != FLEET_ASLEEP || is_wanted);
    if (!d->is_listed && !d->is_known && d->n_holds == 0 && d->n_pins == 0)
        forget(d);
}

static void
request_close(struct fleet_database *d)
{
    d->must_wake = d->is_unfinished && d->n_holds == 0;
    if (d->state == FLEET_WAKING || d->state == FLEET_AWAKE)
        d->must_close = true;
    /* An opening may wait for the store without end. */
    if (d->state == FLEET_WAKING && !d->is_open && d->instance != NULL &&
        d->instance->store != NULL)
        object_cancel(d->instance->store);
}

bool
table_must_close(struct fleet_database *d)
{
    bool must;

    mutex_lock(&d->fleet->lock);
    must = d->must_close;
    mutex_unlock(&d->fleet->lock);
    return must;
}

void
table_fail(struct fleet_database *d, const struct error *error)
{
    mutex_lock(&d->fleet->lock);
    set_failure(d, error);
    request_close(d);
    advance(d);
    mutex_unlock(&d->fleet->lock);
}

void
table_wake(struct fleet *f, const char *name)
{
    struct fleet_database *d;

    mutex_lock(&f->lock);
    d = find_or_add(f, name);
    d->must_wake = d->must_close || (d->state != FLEET_WAKING && d->state != FLEET_AWAKE);
    advance(d);
    mutex_unlock(&f->lock);
}

/* --- for the other servers ---------------------------------------------------------- */

bool
table_wake_for_peer(struct fleet *f, const char *name, bool *doubts_store)
{
    struct fleet_database *d;
    bool is_opening;

    mutex_lock(&f->lock);
    d = find_or_add(f, name);
    if (d->state == FLEET_AWAKE)
        d->used_ns = env_now_ns(f->env);
    d->must_wake = d->must_close || (d->state != FLEET_WAKING && d->state != FLEET_AWAKE);
    d->n_pins++;
    advance(d);
    d->n_pins--;
    *doubts_store = d->doubts_store;
    is_opening = d->state == FLEET_WAKING || (!f->is_started && d->must_wake);
    advance(d);
    mutex_unlock(&f->lock);
    return is_opening;
}

bool
table_commit_to_open(struct fleet_database *d)
{
    bool goes_on;

    mutex_lock(&d->fleet->lock);
    goes_on = d->is_open = !d->must_close;
    mutex_unlock(&d->fleet->lock);
    return goes_on;
}

void
table_ready(struct fleet_database *d)
{
    mutex_lock(&d->fleet->lock);
    d->is_ready = true;
    finish_waking(d);
}

void
table_note_wait(struct fleet_database *d, const char *reason)
{
    mutex_lock(&d->fleet->lock);
    mem_free(d->wait_reason);
    d->wait_reason = reason != NULL ? mem_strdup(reason) : NULL;
    mutex_unlock(&d->fleet->lock);
}

bool
fleet_wakes_without_leader(struct fleet *f, const char *name, struct error *why)
{
    const struct fleet_database *d;
    bool waits;

    mutex_lock(&f->lock);
    d = find(f, name);
    waits = d != NULL && d->state == FLEET_WAKING && d->wait_reason != NULL;
    if (waits && why != NULL)
        error_set(why, T4_E_UNAVAILABLE, "%s", d->wait_reason);
    mutex_unlock(&f->lock);
    return waits;
}

void
table_touch(struct fleet_database *d)
{
    mutex_lock(&d->fleet->lock);
    d->used_ns = env_now_ns(d->fleet->env);
    mutex_unlock(&d->fleet->lock);
}

bool
table_is_idle(struct fleet_database *d)
{
    bool is;

    mutex_lock(&d->fleet->lock);
    is = !d->must_close && is_idle(d, env_now_ns(d->fleet->env));
    mutex_unlock(&d->fleet->lock);
    return is;
}

bool
table_sleep(struct fleet_database *d, uint64_t used_ns)
{
    bool sleeps;

    mutex_lock(&d->fleet->lock);
    sleeps = d->must_close ||
             (d->n_active == 0 && d->waiting == NULL && d->used_ns <= used_ns);
    if (sleeps && !d->must_close) {
        d->is_dismissed = true;
        request_close(d);
        advance(d);
    }
    mutex_unlock(&d->fleet->lock);
    return sleeps;
}

/* --- the timer ---------------------------------------------------------------------- */

/* In a cluster, only a hold makes all servers close it, and its voters release the lock. */
static void
lay_to_rest(struct fleet_database *d)
{
    if (d->must_close || d->instance == NULL)
        return;
    if (d->fleet->cluster == NULL)
        request_close(d);
    else if (d->is_open && !atomic_exchange(&d->instance->is_handing_over, true))
        branches_hand_over(d->fleet, d->name);
}

/* Appends the uses that have waited too long to *end, and returns the list's new end. */
static struct fleet_use **
tick(struct fleet_database *d, uint64_t now, struct fleet_use **end)
{
    if (must_rest(d)) {
        for (*end = take_waiting(d, UINT64_MAX); *end != NULL; end = &(*end)->next)
            (*end)->error = ETCD_STOPPED;
        lay_to_rest(d);
    }
    for (enum resource r = 0; r < RESOURCES && d->waiting != NULL; r++) {
        struct error why;

        if (!shortage_of(r))
            continue;
        shortage_error(r, &why);
        for (*end = take_waiting(d, now + WAIT_NS - SHORTAGE_WAIT_NS); *end != NULL;
             end = &(*end)->next)
            refuse(*end, d, &why);
    }
    for (*end = take_waiting(d, now); *end != NULL; end = &(*end)->next)
        (*end)->error = failure_set(
            (*end)->failure, CODE_UNAVAILABLE, "t4: cannot serve %s yet: %s", d->name,
            d->n_holds > 0 ? "an operation has closed it; try again later"
            : d->is_open   ? "it has no leader; check that the object store answers, and "
                             "read the server's log"
                           : "it is still opening; check that the object store answers");
    if (d->state == FLEET_FAILED && now >= d->retry_ns) {
        clear_failure(d);
        fleet_set_state(d, FLEET_ASLEEP);
    }
    if (d->state == FLEET_AWAKE && !d->has_job && is_idle(d, now) &&
        (d->fleet->cluster == NULL || link_leads(d->instance->link)))
        start_job(d, d->fleet->closers, run_close);
    advance(d);
    return end;
}

static void *
keep_time(void *arg)
{
    struct fleet *f = arg;
    uint64_t quarter = f->options.set->fleet.sleep_after_ns / 4;

    mutex_lock(&f->lock);
    while (!f->is_stopping && f->busy == NULL)
        condition_wait(&f->timer_wanted, &f->lock);
    while (!f->is_stopping) {
        struct fleet_use *late = NULL, **end = &late;
        uint64_t now = env_now_ns(f->env);

        for (struct fleet_database *d = f->busy, *next; d != NULL; d = next) {
            next = d->next;
            end = tick(d, now, end);
        }
        mutex_unlock(&f->lock);
        for (const struct fleet_use *u = late; u != NULL; u = u->next)
            meters_count(f->meters, FLEET_REFUSAL);
        tell(late);
        if (f->cluster != NULL)
            cluster_tick(f);
        mutex_lock(&f->lock);
        if (f->is_stopping)
            break;
        if (f->busy == NULL)
            condition_wait(&f->timer_wanted, &f->lock);
        else
            condition_wait_for(&f->timer_wanted, &f->lock,
                               quarter < SECOND ? quarter : SECOND);
    }
    mutex_unlock(&f->lock);
    return NULL;
}

/* --- uses --------------------------------------------------------------------------- */

static enum fleet_entry
enter(struct fleet_database *d, struct fleet_use *u)
{
    struct fleet *f = d->fleet;

    if (d->state == FLEET_FAILED && !u->is_passive && env_now_ns(f->env) >= d->retry_ns) {
        clear_failure(d);
        fleet_set_state(d, FLEET_ASLEEP);
    }
    if (f->is_stopping)
        u->error = ETCD_STOPPED;
    else if (f->is_deposed)
        u->error = ETCD_NO_LEADER;
    else if (d->failure != NULL && d->failure->status != T4_E_NOTFOUND)
        refuse(u, d, d->failure);
    else if (d->state == FLEET_AWAKE && !d->must_close)
        admit(d, u);
    else if (u->is_passive)
        return FLEET_SLEEPS;
    else if (must_rest(d))
        u->error = ETCD_STOPPED;
    else if (d->state == FLEET_ASLEEP && is_full(f))
        u->error =
            failure_set(u->failure, CODE_UNAVAILABLE,
                        "t4: cannot serve %s: too many databases are awake on this "
                        "server" HINT_MARK "let others sleep, or raise --max-awake",
                        d->name);
    else if (d->n_waiting >= WAITING_MAX ||
             (f->n_waiting >= ALL_WAITING_MAX && d->n_waiting >= WAITING_ASSURED))
        u->error = ETCD_TOO_MANY_REQUESTS;
    else {
        u->until_ns = env_now_ns(f->env) + WAIT_NS;
        u->next = NULL;
        *d->waiting_end = u;
        d->waiting_end = &u->next;
        d->n_waiting++;
        f->n_waiting++;
        return FLEET_WAITS;
    }
    return FLEET_ANSWERED;
}

enum fleet_entry
fleet_enter(struct fleet *f, const char *name, struct fleet_use *u)
{
    struct fleet_database *d;
    enum fleet_entry entry;

    u->error = ETCD_OK;
    u->database = NULL;
    u->service = name[0] == '\0' ? f->options.own : NULL;
    if (u->service != NULL)
        return FLEET_ANSWERED;
    mutex_lock(&f->lock);
    d = find_or_add(f, name);
    entry = enter(d, u);
    /* Invariant 2: the answer is this database or an error. */
    ASSERT(entry != FLEET_ANSWERED ||
           (u->error == ETCD_OK ? u->database == d : u->service == NULL));
    if (entry == FLEET_ANSWERED && u->error != ETCD_OK && !u->is_passive &&
        d->state != FLEET_AWAKE)
        meters_count(f->meters, FLEET_REFUSAL);
    if (u->database == NULL)
        advance(d);
    mutex_unlock(&f->lock);
    return entry;
}

struct blocked_use {
    struct fleet_use use;
    struct fleet *fleet;
    bool is_done; /* [lock] */
};

static void
unblock(struct fleet_use *u)
{
    struct blocked_use *b = container_of(u, struct blocked_use, use);
    struct fleet *f = b->fleet;

    mutex_lock(&f->lock);
    b->is_done = true;
    condition_broadcast(&f->changed);
    mutex_unlock(&f->lock);
}

enum etcd_error
fleet_enter_and_wait(struct fleet *f, const char *name, struct fleet_use *u)
{
    struct blocked_use b = {.use = {.failure = u->failure, .done = unblock}, .fleet = f};

    if (fleet_enter(f, name, &b.use) == FLEET_WAITS) {
        mutex_lock(&f->lock);
        while (!b.is_done)
            condition_wait(&f->changed, &f->lock);
        mutex_unlock(&f->lock);
    }
    *u = b.use;
    return u->error;
}

void
fleet_share(const struct fleet_use *from, struct fleet_use *to)
{
    struct fleet_database *d = from->database;

    to->is_passive = from->is_passive;
    to->error = ETCD_OK;
    to->service = from->service;
    to->database = d;
    if (d == NULL)
        return;
    mutex_lock(&d->fleet->lock);
    ASSERT(d->n_uses > 0);
    d->n_uses++;
    d->n_active += !to->is_passive;
    mutex_unlock(&d->fleet->lock);
}

void
fleet_leave_database(struct fleet_use *u)
{
    struct fleet_database *d = u->database;
    struct fleet *f = d->fleet;
    uint64_t now = env_now_ns(f->env);

    u->database = NULL;
    mutex_lock(&f->lock);
    if (!u->is_passive) {
        d->n_active--;
        d->used_ns = now;
    }
    if (--d->n_uses == 0 && d->state == FLEET_CLOSING)
        condition_broadcast(&f->changed);
    mutex_unlock(&f->lock);
}

const char *
fleet_name(const struct fleet_database *d)
{
    return d->name;
}

struct service *
fleet_service(const struct fleet_database *d)
{
    return d->instance->service;
}

/* --- closing on request ------------------------------------------------------------- */

void
table_close(struct fleet *f, const char *name)
{
    struct fleet_database *d;

    mutex_lock(&f->lock);
    d = find_or_add(f, name);
    request_close(d);
    advance(d);
    mutex_unlock(&f->lock);
}

void
table_note_removal(struct fleet *f, const char *name, bool was_removed)
{
    struct fleet_database *d;

    mutex_lock(&f->lock);
    d = find(f, name);
    if (d != NULL && d->is_open && d->instance != NULL &&
        d->instance->was_removed != was_removed) {
        request_close(d);
        advance(d);
    }
    mutex_unlock(&f->lock);
}

static bool
is_closed(const struct fleet_database *d)
{
    return d->state == FLEET_ASLEEP || d->state == FLEET_FAILED;
}

bool
table_is_closed(struct fleet *f, const char *name)
{
    const struct fleet_database *d;
    bool is;

    mutex_lock(&f->lock);
    d = find(f, name);
    is = d == NULL || is_closed(d);
    mutex_unlock(&f->lock);
    return is;
}

void
table_begin_hold(struct fleet *f, const char *name)
{
    struct fleet_database *d;

    mutex_lock(&f->lock);
    d = find_or_add(f, name);
    d->n_holds++;
    request_close(d);
    advance(d);
    mutex_unlock(&f->lock);
}

struct node *
fleet_borrow_node(struct fleet *f, const char *name, struct fleet_use *u)
{
    *u = (struct fleet_use){.is_passive = true};
    return fleet_enter(f, name, u) == FLEET_ANSWERED && u->error == ETCD_OK
               ? service_node(u->service)
               : NULL;
}

t4_status
table_hold(struct fleet *f, const char *name, struct error *error)
{
    table_begin_hold(f, name);
    return table_finish_hold(f, name, error);
}

t4_status
table_finish_hold(struct fleet *f, const char *name, struct error *error)
{
    uint64_t now = env_now_ns(f->env), end = now + HOLD_NS;
    struct fleet_database *d;
    bool is_held;

    mutex_lock(&f->lock);
    d = find(f, name);
    ASSERT(d != NULL && d->n_holds > 0);
    for (; !is_closed(d) && now < end; now = env_now_ns(f->env))
        condition_wait_for(&f->changed, &f->lock, end - now);
    is_held = is_closed(d);
    mutex_unlock(&f->lock);
    if (is_held)
        return T4_OK;
    table_release(f, name);
    error_set(error, T4_E_UNAVAILABLE, "%s did not close in time", name);
    return error_hint(error, "check that the object store answers, and try again");
}

/* Whatever it was held for may have cured its failure. */
void
table_release(struct fleet *f, const char *name)
{
    table_end_hold(f, name, true);
}

void
table_end_hold(struct fleet *f, const char *name, bool may_be_cured)
{
    bool is_marked = mark_is_set(f, name);
    struct fleet_database *d;

    mutex_lock(&f->lock);
    d = find(f, name);
    CHECK(d != NULL && d->n_holds > 0);
    if (d->state == FLEET_FAILED) {
        d->n_failures = 0;
        clear_failure(d);
        fleet_set_state(d, FLEET_ASLEEP);
    }
    if (may_be_cured)
        set_last_failure(d, NULL);
    d->n_holds--;
    d->must_wake |=
        (is_marked || d->is_unfinished || d->has_leases) && d->state == FLEET_ASLEEP;
    advance(d);
    mutex_unlock(&f->lock);
    sleepers_hurry(f->sleepers, name);
}

/* --- for operators ------------------------------------------------------------------ */

/* Releases the lock while fn runs. */
static void
show(struct fleet_database *d, fleet_view_fn *fn, void *arg)
{
    struct fleet_view view = {.name = d->name, .state = d->state};
    struct error failure;

    if (d->state == FLEET_FAILED) {
        failure = *d->failure;
        view.failure = &failure;
    }
    if (d->last_failure != NULL) {
        snprintf(failure.message, sizeof failure.message, "%s", d->last_failure);
        view.last_failure = failure.message;
        view.is_damaged = d->is_damaged;
    }
    if (d->state == FLEET_AWAKE) {
        view.service = d->instance->service;
        d->n_uses++;
    }
    mutex_unlock(&d->fleet->lock);
    fn(arg, &view);
    mutex_lock(&d->fleet->lock);
    if (view.service != NULL && --d->n_uses == 0 && d->state == FLEET_CLOSING)
        condition_broadcast(&d->fleet->changed);
    d->n_pins--;
    advance(d);
}

void
fleet_look(struct fleet *f, const char *name, fleet_view_fn *fn, void *arg)
{
    struct fleet_database *d;

    mutex_lock(&f->lock);
    d = find_or_add(f, name);
    d->n_pins++;
    show(d, fn, arg);
    mutex_unlock(&f->lock);
}

void
fleet_list(struct fleet *f, fleet_view_fn *fn, void *arg)
{
    struct fleet_database **found;
    size_t n = 0;

    mutex_lock(&f->lock);
    found = mem_alloc((f->table.n + 1) * sizeof *found);
    for (struct fleet_database *d = f->busy; d != NULL; d = d->next)
        if (d->state != FLEET_ASLEEP) {
            d->n_pins++;
            found[n++] = d;
        }
    for (size_t i = 0; i < n; i++)
        show(found[i], fn, arg);
    mutex_unlock(&f->lock);
    mem_free(found);
}

void
fleet_list_failed_branches(struct fleet *f, fleet_view_fn *fn, void *arg)
{
    struct buffer names = {0};

    mutex_lock(&f->lock);
    for (const struct fleet_database *d = NULL;
         (d = hash_table_after(&f->table, d)) != NULL;)
        if (d->last_failure != NULL && name_branch(f, d->name) != NULL)
            buffer_append(&names, d->name, strlen(d->name) + 1);
    mutex_unlock(&f->lock);
    for (size_t at = 0; at < names.len; at += strlen((char *)names.data + at) + 1)
        fleet_look(f, (char *)names.data + at, fn, arg);
    buffer_free(&names);
}

bool
fleet_find_forked(struct fleet *f, char name[FLEET_NAME_BYTES])
{
    name[0] = '\0';
    mutex_lock(&f->lock);
    for (const struct fleet_database *d = NULL;
         name[0] == '\0' && (d = hash_table_after(&f->table, d)) != NULL;)
        if (d->has_forked)
            snprintf(name, FLEET_NAME_BYTES, "%s", d->name);
    mutex_unlock(&f->lock);
    if (name[0] != '\0') /* it may have been dropped, or its directory moved away */
        table_wake(f, name);
    return name[0] != '\0';
}

/* --- start and stop ----------------------------------------------------------------- */

struct fleet *
fleet_new(const struct fleet_options *o)
{
    struct fleet *f = mem_zalloc(sizeof *f);

    f->options = *o;
    f->env = o->node.env;
    f->env->random(f->env->state, &f->seed, sizeof f->seed);
    f->meters = meters_new();
    mutex_init(&f->lock);
    mutex_init(&f->cache_lock);
    condition_init(&f->changed);
    condition_init(&f->timer_wanted);
    f->branches = branches_new(f);
    f->sleepers = sleepers_new(f);
    f->expirer = expirer_new(f);
    /* Now, because it must answer the waiting requests when no thread can start. */
    thread_start(&f->timer, "t4-fleet", keep_time, f);
    return f;
}

void
fleet_add_transport(struct fleet *f, const struct fleet_transport *t)
{
    CHECK(f->n_transports < TRANSPORTS_MAX);
    f->transports[f->n_transports++] = *t;
}

static void
wake_marked_tenant(void *fleet, const char *name)
{
    if (name_branch(fleet, name) == NULL)
        table_wake(fleet, name);
}

static void
wake_marked_branch(void *fleet, const char *name)
{
    if (name_branch(fleet, name) != NULL)
        table_wake(fleet, name);
}

void
fleet_start(struct fleet *f)
{
    mutex_lock(&f->lock);
    f->is_started = true;
    mutex_unlock(&f->lock);
    branches_start(f);
    sleepers_start(f->sleepers);
    expirer_start(f->expirer);
    /* A waking branch holds a thread until its tenant is awake (ancestors.c). */
    marks_list(f, wake_marked_tenant, f);
    marks_list(f, wake_marked_branch, f);
}

/* Releases the lock. */
static void
close_all(struct fleet *f, enum etcd_error error)
{
    struct fleet_use *refused = NULL, **end = &refused;

    for (struct fleet_database *d = f->busy, *next; d != NULL; d = next) {
        next = d->next;
        for (*end = take_waiting(d, UINT64_MAX); *end != NULL; end = &(*end)->next)
            (*end)->error = error;
        request_close(d);
        advance(d);
    }
    mutex_unlock(&f->lock);
    tell(refused);
}

void
fleet_depose(struct fleet *f)
{
    mutex_lock(&f->lock);
    f->is_deposed = true;
    close_all(f, ETCD_NO_LEADER);
}

void
fleet_rest_branches(struct fleet *f, bool must)
{
    mutex_lock(&f->lock);
    if (f->branches_rest != must)
        condition_signal(&f->timer_wanted); /* tick() does the work */
    f->branches_rest = must;
    mutex_unlock(&f->lock);
}

static bool
has_open_branch(const struct fleet *f)
{
    for (const struct fleet_database *d = f->busy; d != NULL; d = d->next)
        if (must_rest(d) && !is_closed(d))
            return true;
    return false;
}

void
fleet_close_branches(struct fleet *f, uint64_t timeout_ns)
{
    uint64_t now = env_now_ns(f->env), end = now + timeout_ns;

    fleet_rest_branches(f, true);
    mutex_lock(&f->lock);
    for (; has_open_branch(f) && now < end; now = env_now_ns(f->env))
        condition_wait_for(&f->changed, &f->lock, end - now);
    mutex_unlock(&f->lock);
}

void
fleet_stop(struct fleet *f)
{
    if (f == NULL)
        return;
    branches_stop(f);
    sleepers_stop(f->sleepers);
    expirer_stop(f->expirer);
    if (f->cluster != NULL)
        fleet_begin_leaving(f);
    mutex_lock(&f->lock);
    f->is_stopping = true;
    condition_signal(&f->timer_wanted);
    close_all(f, ETCD_STOPPED);
    mutex_lock(&f->lock);
    while (f->n_open > 0)
        condition_wait(&f->changed, &f->lock);
    mutex_unlock(&f->lock);
    branches_join(f);
    if (f->cluster != NULL)
        cluster_stop(f);
}

void
fleet_free(struct fleet *f)
{
    if (f == NULL)
        return;
    branches_free(f->branches);
    thread_join(&f->timer);
    if (f->wakers != NULL) {
        workers_free(f->wakers);
        workers_free(f->closers);
    }
    hash_table_free(&f->table, free_entry);
    meters_free(f->meters);
    expirer_free(f->expirer);
    sleepers_free(f->sleepers);
    cluster_free(f->cluster);
    condition_destroy(&f->timer_wanted);
    condition_destroy(&f->changed);
    mutex_destroy(&f->lock);
    mutex_destroy(&f->cache_lock);
    mem_free(f);
}

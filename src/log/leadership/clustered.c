/*
 * clustered.c - the store for one of several servers.
 *
 * The cluster protocol owns the lock, so this file never writes it once the store is
 * prepared. The caller's thread reads the chain. The store thread runs only while this
 * server leads, and only uploads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>
#include <string.h>

#include "base/hints.h"
#include "log/leadership/leadership_int.h"
#include "log/leadership/voter.h"
#include "log/replication/replication.h"
#include "log/roster/roster.h"

#define SETUP_LOOKS 50u /* at a store that another server is setting up */
#define SETUP_LOOK_NS (100 * MILLISECOND)
#define SILENT_NS (5 * SECOND) /* after this long, a peer is the better source */
#define GLANCE_NS (2 * SECOND) /* how long a silent store delays a member's start */
#define REPAIR_LOOKS 10u       /* by a winner, at a store that needs a repair */
#define REPAIR_LOOK_NS (SECOND / 2)

/* --- before the protocol starts ----------------------------------------------------- */

static t4_status
create_once(struct leadership *l, struct error *error)
{
    t4_status status;

    if (l->found == OBJECTLOG_COMPLETE)
        return T4_OK;
    l->founded_ns = env_now_ns(l->options.env);
    objectlog_want_format(l->chain, l->ids.data_format);
    status = objectlog_bootstrap(l->chain, l->ids.cluster_id, l->ids.lineage, RULE_OBJECT,
                                 error);
    if (status == T4_OK)
        acquire_log_creation(l);
    return status == T4_E_PRECONDITION ? T4_OK : status;
}

t4_status
leadership_create(struct leadership *l, struct error *error)
{
    t4_status status = create_once(l, error);

    while (acquire_is_passing(status) && status != T4_E_DENIED) {
        leadership_seek(l, status, error);
        status = leadership_pause(l, SECOND, error);
        if (status == T4_OK)
            status = acquire_open(l, error);
        if (status == T4_OK)
            status = create_once(l, error);
    }
    return status;
}

static t4_status
open_store(struct leadership *l, struct error *error)
{
    t4_status status = acquire_open(l, error);

    for (unsigned i = 0;
         i < SETUP_LOOKS && status == T4_OK && l->found == OBJECTLOG_UNFINISHED; i++) {
        status = leadership_pause(l, SETUP_LOOK_NS, error);
        if (status == T4_OK)
            status = acquire_open(l, error);
    }
    return status == T4_OK ? acquire_check_store(l, error) : status;
}

/* True if the lock has an old format, or a single server has writes that the chain lacks. */
static bool
needs_conversion(const struct leadership *l)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    /* Terms in a built-in store leave a promise above a new lock, even without writes. */
    if (turn_is_ours(l) && lock->term == 1 && l->recovered_term > 1)
        return true;
    return !lock_suits_cluster(lock) ||
           (turn_is_ours(l) && !lock->released && lock->n_members == 0 &&
            l->memory.rule != RULE_OBJECT && l->local_end > 0);
}

/*
 * A repair that finds no list of servers takes a cluster for a single server, and lets any server
 * lead.  A member still has that list, so it makes the servers compare their logs first (I4).
 */
static t4_status
name_forgotten_members(struct leadership *l, struct error *error)
{
    struct lock_object next = *objectlog_lock(l->chain);
    /* Our list may lack later servers, so only the last leader's can spare the jump (I10). */
    uint64_t stand_in = cluster_stand_in(turn_is_ours(l) ? next.holder : 0);
    struct server_list list;
    t4_status status;

    /* A directory that is behind the store may list only servers that are gone. */
    if (!lock_is_repaired(&next) || !next.released || next.rule != RULE_LOCAL ||
        l->memory.rule != RULE_OBJECT || l->local_end == 0 ||
        l->local_end < next.released_index || l->options.set.take_over_now ||
        l->options.set.accept_loss || l->options.server_dir == NULL)
        return T4_OK;
    CHECK(next.n_members == 0); /* lock_decode() allows none in a released lock */
    roster_read_copy(l->options.env, l->options.server_dir, &list);
    for (uint32_t i = 0; i < list.n; i++)
        if (!list.server[i].is_replica)
            next.member[next.n_members++] =
                (struct lock_member){list.server[i].id, stand_in};
    if (next.n_members < 2)
        return T4_OK;
    next.released = false;
    next.rule = RULE_OBJECT;
    next.is_watched = true;
    next.lease_ms = l->options.set.lease_ns / MILLISECOND;
    if (next.data_format < DATA_FORMAT_MEMBERS)
        next.data_format = DATA_FORMAT_MEMBERS;
    status = objectlog_write_lock(l->chain, &next, error);
    return status == T4_OK ? open_store(l, error) : status;
}

/* Leads one term as a single server, which uploads everything and releases the lock. */
static t4_status
convert(struct leadership *l, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    struct leadership_acquired acquired;
    t4_status status;

    if (!lock->released && !turn_is_ours(l) && !lock_is_half_taken(lock) &&
        !l->options.set.take_over_now) {
        error_set(error, T4_E_PRECONDITION,
                  "%.200s leads the store without --peer-listen", lock->address);
        return error_hint(
            error,
            "restart that server with --peer-listen; if its disk is lost, " RECOVER_HINT);
    }
    l->opened = true;
    status = acquire_attempt(l, &acquired, error);
    if (status == T4_OK)
        status = upload_finish(l, error);
    return status == T4_OK ? open_store(l, error) : status;
}

static t4_status
prepare_once(struct leadership *l, struct leadership_acquired *out, struct error *error)
{
    t4_status status = open_store(l, error);

    l->is_clustered = false;
    if (status == T4_OK)
        status = probing_result(l, error);
    if (status == T4_OK)
        status = acquire_bootstrap(l, error);
    if (status == T4_OK)
        status = objectlog_refuse_old_lock(l->chain, error);
    if (status == T4_OK)
        status = turn_meet_host(l, error);
    if (status != T4_OK)
        return status;
    status = name_forgotten_members(l, error);
    if (status == T4_OK && needs_conversion(l))
        status = convert(l, error);
    l->is_clustered = true;
    if (status == T4_OK)
        status = loss_skip_damaged_end(l, error);
    if (status == T4_OK)
        status = join_clustered(l, l->memory.led_term, out, error);
    /* A new disk may be the only witness, if the damaged store is then set back (I16). */
    if (status == T4_E_CORRUPT && l->memory.lock_counter == 0)
        (void)acquire_note_counters(l, &(struct error){0});
    if (status != T4_OK)
        return status;
    l->memory.rule = RULE_OBJECT;
    l->memory.joining = false;
    return acquire_note_counters(l, error);
}

static bool
glance_at_manifest(struct leadership *l, const struct object_policy *policy,
                   struct manifest_object *out)
{
    struct buffer text = {0};
    bool is_read = object_get(l->options.store, slice_str(MANIFEST_KEY), 0, T4_TO_THE_END,
                              OBJECT_TEXT_MAX, policy, &text, NULL, NULL) == T4_OK &&
                   manifest_decode(buffer_slice(&text), out) == T4_OK &&
                   out->lineage == l->ids.lineage;

    buffer_free(&text);
    return is_read;
}

bool
leadership_is_outdated(struct leadership *l)
{
    struct manifest_object m;

    return glance_at_manifest(l, OBJECT_RETRY(GLANCE_NS), &m) &&
           (m.forgetting.compacted_by > l->applied ||
            m.archive.last_index > l->local_end);
}

/* Only the chain can tell whether a re-seed, a promotion or a jump has kept what this disk holds. */
static bool
must_read_chain(struct leadership *l)
{
    struct manifest_object manifest;

    return glance_at_manifest(l, OBJECT_ONCE(GLANCE_NS), &manifest) &&
           !join_may_skip_chain(l, &manifest);
}

/*
 * Fails only if the store answers that no server of ours may lead it, or if it fails the probe.
 * PRECONDITION: we cannot join without the store.
 */
static t4_status
glance_at_lock(struct leadership *l, struct error *error)
{
    struct object_store *store = l->options.store;
    struct buffer text = {0};
    struct lock_object lock = {0};
    t4_status status = T4_OK;

    if (object_get(store, slice_str(LOCK_KEY), 0, T4_TO_THE_END, OBJECT_TEXT_MAX,
                   OBJECT_ONCE(GLANCE_NS), &text, NULL, &(struct error){0}) == T4_OK &&
        lock_decode(buffer_slice(&text), &lock) == T4_OK)
        status = acquire_check_role(l, &lock, USE_WRITE, error);
    /* A host and a server of the database's own must meet before either joins. */
    if (status == T4_OK && lock.counter > 0 && !lock.released &&
        lock_is_hosted(&lock) != (l->options.hand_over != NULL))
        status = T4_E_PRECONDITION;
    if (status == T4_OK && !lock_suits_cluster(&lock) &&
        (lock_is_repaired(&lock) || lock_is_half_taken(&lock)))
        status = T4_E_PRECONDITION;
    if (status == T4_OK && lock.counter > 0 && must_read_chain(l))
        status = T4_E_PRECONDITION;
    buffer_free(&text);
    if (status != T4_OK || lock.counter == 0)
        return status;
    probing_begin(l, true);
    return probing_result(l, error);
}

bool
leadership_store_answers(struct object_store *store)
{
    return !acquire_is_passing(object_head(
        store, slice_str(LOCK_KEY), OBJECT_ONCE(SILENT_NS), NULL, &(struct error){0}));
}

/* A leader can supply what the log has lost, and a peer what the engine has not loaded yet. */
static bool
can_follow_without_store(const struct leadership *l)
{
    return l->memory.rule == RULE_OBJECT && l->log_begins == 0 &&
           strcmp(l->memory.url, object_url(l->options.store)) == 0;
}

/* A single server's log must reach the store first, and the operator's flags need it too. */
static bool
may_start_without_store(const struct leadership *l, uint32_t data_format)
{
    const struct lead_settings *set = &l->options.set;

    return l->options.wants_majority && data_format >= DATA_FORMAT_VOTES &&
           !l->memory.joining && !l->was_refused && !set->take_over_now &&
           !set->discard_divergent_tail && !set->accept_loss &&
           (can_follow_without_store(l) || l->local_end == 0 ||
            (l->memory.rule == RULE_OBJECT && l->log_begins != 0));
}

t4_status
leadership_prepare(struct leadership *l, uint32_t data_format, bool is_voter,
                   struct leadership_acquired *out, struct error *error)
{
    *out = (struct leadership_acquired){.term = l->recovered_term,
                                        .generation = l->ids.generation};
    own_slots_begin_check(l);
    l->is_clustered = is_voter && l->log_is_whole && can_follow_without_store(l) &&
                      may_start_without_store(l, data_format);
    if (l->is_clustered)
        return T4_OK;
    /* A member can restart while the store is down.  A standby has not been one yet. */
    l->is_clustered = !l->memory.joining && !l->was_refused &&
                      l->memory.rule == RULE_OBJECT && l->log_is_whole &&
                      l->log_begins == 0 && l->base_index == 0 &&
                      !l->options.set.take_over_now && l->memory.place.next_slot > 0 &&
                      data_format >= DATA_FORMAT_MEMBERS && l->memory.probed &&
                      strcmp(l->memory.url, object_url(l->options.store)) == 0;
    if (l->is_clustered && !l->options.set.discard_divergent_tail) {
        t4_status status = glance_at_lock(l, error);

        if (status != T4_E_PRECONDITION)
            return status;
    }
    for (bool is_first = true;; is_first = false) {
        t4_status status;

        if (may_start_without_store(l, data_format) &&
            !leadership_store_answers(l->options.store)) {
            l->is_clustered = can_follow_without_store(l) && !l->tried_to_rebase;
            out->generation = l->ids.generation;
            return l->is_clustered ? T4_OK
                                   : error_set(error, T4_E_UNAVAILABLE,
                                               "the object store does not answer");
        }
        status = loss_pass_damage(l, prepare_once(l, out, error), false);
        store_memory_note_verdict(l, status, error);
        if (l->is_latecomer) { /* the first fetch finds that again, and can reopen the node */
            out->generation = l->ids.generation;
            return T4_OK;
        }
        if (status != T4_E_PRECONDITION && !acquire_is_passing(status))
            return status;
        /* An election between our reads of the lock and the manifest deserves no warning. */
        if (!is_first || status != T4_E_PRECONDITION)
            leadership_seek(l, status, error);
        if (leadership_pause(l, SECOND, error) != T4_OK)
            return T4_E_CANCELLED;
    }
}

/* --- the store thread --------------------------------------------------------------- */

static t4_status
open_chain(struct leadership *l, bool leads, struct error *error)
{
    t4_status status;

    l->is_elected = leads;
    status = open_store(l, error);
    if (status == T4_OK && l->found != OBJECTLOG_COMPLETE)
        status = error_set(error, T4_E_UNAVAILABLE, "the store %s is incomplete",
                           object_url(l->options.store));
    return status;
}

static t4_status
fence(struct leadership *l, uint64_t term, struct error *error)
{
    uint64_t counter = objectlog_manifest(l->chain)->counter;
    t4_status status = join_unless_overtaken(l, counter, check_loss(l, error));

    /* Readers would take the segments that we give up for ours. */
    if (status == T4_OK && l->loss.last_term >= term) {
        error_set(error, T4_E_CORRUPT,
                  "the store %s has lost a part of the log, and its lock is older than "
                  "the segments after the gap",
                  object_url(l->options.store));
        error_cause(error, CAUSE_LOG_LOST);
        status = error_hint(error, RECOVER_HINT);
    }
    if (status == T4_OK)
        status = probing_result(l, error);
    if (status == T4_OK)
        status = objectlog_fence(l->chain, term, error);
    if (status == T4_OK)
        l->memory.term = l->memory.led_term = term;
    return status;
}

/* A re-seeded store may have all that is committed by now. */
static void
note_log_end(struct leadership *l)
{
    mutex_lock(&l->lock);
    l->local_end = l->applied = l->synced;
    mutex_unlock(&l->lock);
}

static t4_status
attach_once(struct leadership *l, struct leadership_acquired *out, struct error *error)
{
    t4_status status = open_chain(l, true, error);

    note_log_end(l);
    /* Report a rolled-back store as a loss too, since retrying will not fix it. */
    if ((status == T4_E_CORRUPT ||
         (status == T4_E_INVALID && error->cause == CAUSE_WRONG_DIRECTORY)) &&
        !leadership_store_is_lost(l))
        store_check_report(l, error->message);
    if (status == T4_OK)
        status = fence(l, l->unfenced_term, error);
    note_log_end(l); /* the fence may have met a newer manifest */
    if (status == T4_OK)
        status = join_late(l, l->unfenced_term, out, error);
    return loss_pass_damage(l, status, false);
}

/* The cluster serves meanwhile, so even a damaged store only delays the uploads. */
static t4_status
attach(struct leadership *l, struct error *error)
{
    struct leadership_acquired a;
    t4_status status;

    while ((status = attach_once(l, &a, error)) != T4_OK) {
        uint64_t until = env_now_ns(l->options.env) + SECOND;

        if (leadership_is_abandoned(l) || status == T4_E_PRECONDITION ||
            status == T4_E_UNSUPPORTED)
            return status;
        if (status == T4_E_EXISTS) {
            l->options.diverged(l->options.arg, error);
            return T4_E_PRECONDITION;
        }
        if (acquire_is_passing(status) || !leadership_store_is_lost(l) ||
            l->damaged.is_refused)
            leadership_note_degraded(l, error);
        else
            leadership_note_degraded(l, NULL);
        /* The reason may have changed.  A damaged end that our log lacks is a loss too. */
        if (!acquire_is_passing(status) &&
            (leadership_store_is_lost(l) || l->damaged.is_refused))
            store_check_report(l, error->message);
        while (env_now_ns(l->options.env) < until)
            if (leadership_pause(l, SECOND, error) != T4_OK)
                return T4_E_CANCELLED;
    }
    leadership_note_degraded(l, NULL);
    (void)acquire_note_counters(l, NULL);
    mutex_lock(&l->lock);
    l->object_index = l->uploaded;
    l->object_revision = l->revision;
    l->state = LEADERSHIP_LEADING;
    mutex_unlock(&l->lock);
    l->options.attached(l->options.arg, &a);
    return T4_OK;
}

static void *
upload_main(void *arg)
{
    struct leadership *l = arg;
    struct error error = {0};
    t4_status status;
    bool abandoned;

    l->is_attaching = l->unfenced_term != 0;
    status = l->is_attaching ? attach(l, &error) : T4_OK;
    l->is_attaching = false;
    if (status == T4_OK)
        status = lead(l, &error);
    upload_from(l, l->uploaded); /* its reader would keep old segments */
    mutex_lock(&l->lock);
    l->state = LEADERSHIP_SEEKING;
    l->synced = 0;
    leadership_check_locked(l);
    condition_broadcast(&l->changed);
    abandoned = l->stopping; /* the log may have been truncated under us */
    mutex_unlock(&l->lock);
    if (!abandoned && status == T4_E_PRECONDITION)
        l->options.deposed(l->options.arg, &error);
    else if (!abandoned)
        l->options.failed(l->options.arg, &error);
    mutex_lock(&l->lock);
    l->thread_ended = true;
    mutex_unlock(&l->lock);
    return NULL;
}

void
leadership_upload(struct leadership *l, uint64_t term)
{
    CHECK(term == l->memory.led_term); /* it has fenced the chain: replication.h (4) */
    leadership_show_term(l, term);
    l->unfenced_term = 0;
    mutex_lock(&l->lock);
    l->state = LEADERSHIP_LEADING;
    l->thread_ended = false;
    l->started = true;
    mutex_unlock(&l->lock);
    thread_start(&l->thread, "t4-store", upload_main, l);
}

void
leadership_delay_uploads(struct leadership *l, bool delay)
{
    if (atomic_load(&l->delays_uploads) == delay)
        return;
    atomic_store(&l->delays_uploads, delay);
    leadership_wake(l);
}

void
leadership_abandon(struct leadership *l, bool for_good)
{
    mutex_lock(&l->lock);
    l->stopping = true;
    l->finish |= for_good;
    condition_broadcast(&l->wake);
    if (l->chain != NULL)
        objectlog_stop(l->chain);
    mutex_unlock(&l->lock);
}

/* Returns false if the store thread is still running and the caller will not wait. */
static bool
join_thread(struct leadership *l, bool wait)
{
    bool ended;

    if (!l->started)
        return true;
    mutex_lock(&l->lock);
    ended = l->thread_ended;
    mutex_unlock(&l->lock);
    if (!ended && !wait)
        return false;
    thread_join(&l->thread);
    l->started = false;
    return true;
}

void
leadership_begin_unfenced(struct leadership *l, const struct leadership_acquired *a)
{
    uint64_t now = env_now_ns(l->options.env);

    mutex_lock(&l->lock);
    l->term_shown = a->term;
    l->object_index = a->object_frontier;
    l->object_revision = a->object_revision;
    l->why = (struct error){0};
    l->waiting_since_ns = l->unsent_since_ns = now;
    l->waiting_bytes = l->unsent_bytes = l->hurry_to = 0;
    l->lag.n = 0;
    lag_history_note(&l->lag, 0, now);
    mutex_unlock(&l->lock);
}

bool
leadership_can_attach(struct leadership *l)
{
    return join_thread(l, false);
}

void
leadership_attach(struct leadership *l, uint64_t committed)
{
    CHECK(!l->started);
    mutex_lock(&l->lock);
    l->unfenced_term = l->term_shown;
    l->local_end = l->applied = l->synced = committed;
    if (l->hurry_to < committed) /* we do not know how long these have waited */
        l->hurry_to = committed;
    l->stopping = l->finish;
    l->thread_ended = false;
    l->started = true;
    mutex_unlock(&l->lock);
    thread_start(&l->thread, "t4-store", upload_main, l);
}

bool
leadership_is_abandoned(struct leadership *l)
{
    bool is_abandoned;

    mutex_lock(&l->lock);
    is_abandoned = l->stopping;
    mutex_unlock(&l->lock);
    return is_abandoned;
}

void
leadership_end(struct leadership *l)
{
    join_thread(l, true);
    if (l->is_clustered && l->memory.place.next_slot != l->stored.place.next_slot)
        (void)store_memory_write(l, NULL); /* it only saves the next start some reading */
}

/* --- reading the chain -------------------------------------------------------------- */

void
leadership_follow(struct leadership *l, const struct chain_floor *place, bool save)
{
    uint64_t now = l->options.env->boot_ns(l->options.env->state);
    const char *url = object_url(l->options.store);

    if (!join_thread(l, false))
        return;
    /* After a repair, the chain may be shorter than it was. */
    if (place->term != l->memory.place.term
            ? place->term > l->memory.place.term
            : place->next_slot > l->memory.place.next_slot) {
        l->memory.place = *place;
        l->place_is_proven = true;
    }
    wal_set_object_frontier(l->wal, place->last_index);
    leadership_note_degraded(l, NULL);
    store_check_report(l, NULL);
    /* After a re-seed to another place, a voter must still be able to start without the store. */
    if (l->options.wants_majority &&
        strncmp(l->stored.url, url, sizeof l->stored.url - 1) != 0) {
        snprintf(l->memory.url, sizeof l->memory.url, "%s", url);
        l->memory.probed = false;
        (void)store_memory_write(l, NULL);
    }
    if (save || now - l->stored_ns > MEMORY_NS || l->stored.place.next_slot == 0)
        leadership_end(l);
}

static t4_status
simplify(t4_status status)
{
    if (status == T4_E_PRECONDITION || status == T4_E_CANCELLED ||
        status == T4_E_NOSPACE || acquire_is_passing(status))
        return T4_E_UNAVAILABLE;
    return status;
}

/*
 * After a refusal of the store: was it emptied or set back?  A server that has won an older lock
 * must not keep it.
 */
static bool
may_await_repair(const struct leadership *l, bool leads, const struct error *why)
{
    return why->cause == CAUSE_WRONG_DIRECTORY &&
           (l->found == OBJECTLOG_EMPTY ||
            (!leads && acquire_check_role(l, objectlog_lock(l->chain), USE_EXAMINE,
                                          &(struct error){0}) == T4_OK));
}

/*
 * No winner can lead before a repair, and each election swaps the lock.  Some stores take one write
 * a second to an object, so a winner keeps its term for a while, or the repair would get no turn.
 */
static t4_status
open_as_winner(struct leadership *l, struct error *error)
{
    for (unsigned looks = 1;; looks++) {
        t4_status status = open_chain(l, true, error);

        if (status == T4_OK)
            status = objectlog_refuse_old_lock(l->chain, error);
        if (status != T4_E_CORRUPT || looks == REPAIR_LOOKS ||
            leadership_pause(l, REPAIR_LOOK_NS, &(struct error){0}) != T4_OK)
            return status;
    }
}

t4_status
leadership_fetch(struct leadership *l, uint64_t term, bool leads,
                 struct leadership_acquired *out, struct error *error)
{
    t4_status status;

    *out = (struct leadership_acquired){.term = term};
    join_thread(l, true);
    mutex_lock(&l->lock);
    l->stopping = l->finish;
    mutex_unlock(&l->lock);
    status = leads ? open_as_winner(l, error) : open_chain(l, false, error);
    /* A member that exited here would take a good copy out of reach of a repair. */
    if (status == T4_E_CORRUPT ||
        (status == T4_E_INVALID && may_await_repair(l, leads, error))) {
        error->status = T4_E_UNAVAILABLE;
        return T4_E_UNAVAILABLE;
    }
    if (status == T4_OK && leads)
        status = fence(l, term, error);
    if (status == T4_OK)
        status = join_clustered(l, term, out, error);
    store_memory_note_verdict(l, status, error);
    leadership_check(l);
    if (status == T4_OK) /* a full disk must not prevent an election */
        (void)acquire_note_counters(l, NULL);
    if (status == T4_E_NOTFOUND && error->op == FILE_OP_NONE) /* a 404 may be wrong */
        return error->status = T4_E_UNAVAILABLE;
    return simplify(loss_pass_damage(l, status, !leads));
}

bool
leadership_is_latecomer(const struct leadership *l)
{
    return l->is_latecomer;
}

t4_status
leadership_begin_term(struct leadership *l, uint64_t term, bool alone, uint64_t once_had,
                      struct leadership_acquired *out, struct error *error)
{
    *out = (struct leadership_acquired){.term = term};
    return simplify(join_begin_term(l, term, alone, once_had, out, error));
}

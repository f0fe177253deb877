/*
 * detached.c - a single server leads before it has reached its store (--start-without-store).
 *
 * It goes on in the term that it had, as if it had never stopped; kept_lock.c says why it may.  It
 * writes nothing to the store in that term, because requests of the last process may still arrive.
 * Once the store answers, it takes the next term as any start does, while it keeps serving.
 *
 * That works only if the lock and the chain are as this directory left them.  In any other case
 * the server counts as deposed.  Unless it has a successor, an ordinary start then judges the store.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/log.h"
#include "log/leadership/join_int.h"

/* How long a silent store delays the start.  The node waits five seconds for us. */
#define SILENCE_NS (4 * SECOND)

/* --- the start ---------------------------------------------------------------------- */

/* Returns why this start needs the store, or NULL. */
static const char *
find_obstacle(const struct leadership *l)
{
    const struct lead_settings *set = &l->options.set;
    const struct store_memory *m = &l->stored;

    if (!l->log_is_whole)
        return "the local log may have lost its end, so the revisions must jump";
    if (!kept_lock_is_valid(l) || m->rule != RULE_LOCAL ||
        m->incarnation != l->options.incarnation || m->cluster_id != l->ids.cluster_id ||
        m->lineage != l->ids.lineage)
        return "this data directory has no record that it still holds the store's lock";
    if (strcmp(m->url, object_url(l->options.store)) != 0)
        return "this data directory last used another store";
    if (set->take_over_now || set->discard_divergent_tail || set->accept_loss)
        return "a flag of this start asks for a recovery, which needs the store";
    /* An interrupted take-over is harmless, unless it has found that a jump is due (I10). */
    if ((m->joining && !m->taken.was_ours) || l->loss_accepted)
        return "the last start has not finished a jump of the revisions";
    if (l->log_begins != 0 || l->base_index != 0 || l->tried_to_rebase ||
        l->applied != l->local_end)
        return "a part of the data is only in the store";
    return NULL;
}

/* Refused credentials, a missing bucket and a wrong key are answers, not outages. */
static bool
is_outage(t4_status status, const struct error *why)
{
    return why->cause == CAUSE_STORE && object_is_passing(status) &&
           status != T4_E_INTERNAL;
}

bool
detached_may_lead(struct leadership *l, t4_status status, const struct error *why)
{
    const char *obstacle;

    if (!kept_lock_is_wanted(l) || l->is_detached || !is_outage(status, why))
        return false;
    obstacle = find_obstacle(l);
    if (obstacle != NULL && !l->has_said_obstacle)
        LOG_WARN("cannot start without the object store", "reason", obstacle, NULL);
    l->has_said_obstacle = true;
    return obstacle == NULL;
}

t4_status
detached_glance(struct leadership *l, struct error *error)
{
    if (!l->log_is_whole) /* this start may remove the evidence */
        kept_lock_forget(l);
    if (!kept_lock_is_wanted(l) || find_obstacle(l) != NULL)
        return T4_OK;
    return object_head(l->options.store, slice_str(LOCK_KEY), OBJECT_RETRY(SILENCE_NS),
                       NULL, error);
}

t4_status
detached_begin(struct leadership *l, struct leadership_acquired *out, struct error *error)
{
    struct join j = {.l = l, .term = l->recovered_term, .generation = l->ids.generation};
    struct entry_state stored = {.revision = l->kept.revision};
    uint64_t uploaded = l->stored.place.last_index;
    const struct error outage = *error;
    t4_status status;

    ASSERT(find_obstacle(l) == NULL && j.term >= l->stored.led_term);
    if (l->recovered_generation > j.generation) /* the log learns of a restore first */
        j.generation = l->ids.generation = l->recovered_generation;
    /* We write no older format, so here the directory rises before the lock (I15). */
    if ((status = join_follow_format(l, 0, error)) != T4_OK ||
        (status = join_start_log(&j, error)) != T4_OK)
        return status;
    /* The store may have more, so these are lower bounds. */
    if (l->recovered_frontier > uploaded && l->recovered_frontier <= l->local_end)
        uploaded = l->recovered_frontier;
    if (uploaded > 0 && wal_has(l->wal, uploaded))
        join_own_state(l, uploaded, &stored, &(struct error){0});
    l->revision = stored.revision;
    upload_from(l, uploaded);
    join_describe(&j, false, out);
    mutex_lock(&l->lock);
    out->is_detached = l->is_detached = true;
    mutex_unlock(&l->lock);
    l->sought = outage.status;
    leadership_note_degraded(l, &outage);
    LOG_WARN("starting without the object store; until it returns, new writes are only "
             "on this disk",
             "store", object_url(l->options.store), NULL);
    return T4_OK;
}

/* --- the store returns -------------------------------------------------------------- */

void
detached_catch_up(struct leadership *l)
{
    mutex_lock(&l->lock);
    l->local_end = l->applied = l->synced;
    mutex_unlock(&l->lock);
}

bool
detached_outlasts(const struct leadership *l, t4_status status, const struct error *why)
{
    return l->is_detached && status != T4_OK && status != T4_E_CANCELLED &&
           status != T4_E_UNSUPPORTED &&
           (why->cause == CAUSE_STORE || status == T4_E_NOSPACE);
}

static bool
has_successor(const struct leadership *l)
{
    const struct lock_object *lock;

    if (l->chain == NULL || l->found != OBJECTLOG_COMPLETE)
        return false;
    lock = objectlog_lock(l->chain);
    return lock->holder != l->options.incarnation && lock->term > l->stored.led_term &&
           lock->cluster_id == l->ids.cluster_id && lock->lineage == l->ids.lineage;
}

t4_status
detached_check_turn(struct leadership *l, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    t4_status status;

    if (!kept_lock_is_in_store(l))
        return error_set(error, T4_E_INVALID, "%s %s (%.200s, term %" PRIu64 ")",
                         has_successor(l)
                             ? "another server has taken the lock of"
                             : "this data directory has not written the present lock of",
                         object_url(l->options.store), lock->address, lock->term);
    status = check_loss(l, error);
    /* The repair needs a jump, which only an ordinary start can make. */
    if (status == T4_OK && l->loss_accepted)
        return error_set(error, T4_E_INVALID, "the log in %s has lost its end",
                         object_url(l->options.store));
    return status;
}

t4_status
detached_join(struct leadership *l, uint64_t term, struct leadership_acquired *out,
              struct error *error)
{
    t4_status status =
        join_follow_format(l, objectlog_lock(l->chain)->data_format, error);

    if (status == T4_OK)
        status = join_late(l, term, out, error);
    /* The log comes first: one that lacks the remembered term counts as incomplete. */
    if (status == T4_OK)
        status = l->options.next_term(l->options.arg, term, error);
    if (status != T4_OK)
        return status;
    wal_set_object_frontier(l->wal, l->uploaded);
    l->memory.led_term = term;
    l->memory.joining = false;
    return store_memory_write(l, error);
}

static void
show_attached(struct leadership *l, uint64_t term)
{
    mutex_lock(&l->lock);
    l->is_detached = false;
    l->term_shown = term;
    l->object_index = l->uploaded;
    l->object_revision = l->revision;
    l->hurry_to = l->synced;
    if (l->synced == l->uploaded)
        l->waiting_since_ns = l->unsent_since_ns = 0;
    mutex_unlock(&l->lock);
    metric_set(l->options.metrics, METRIC_OBJECT_INDEX, (int64_t)l->uploaded);
    metric_set(l->options.metrics, METRIC_OBJECT_REVISION, l->revision);
    leadership_note_degraded(l, NULL);
}

t4_status
detached_attach(struct leadership *l, struct error *error)
{
    struct leadership_acquired a;
    t4_status status = acquire(l, &a, error);

    if (status == T4_OK) {
        kept_lock_tend(l);
        l->options.attached(l->options.arg, &a);
        show_attached(l, a.term);
        LOG_INFO("this server has the store's lock again; uploads resume", "store",
                 object_url(l->options.store), NULL);
    } else if (status == T4_E_INVALID || status == T4_E_CORRUPT ||
               status == T4_E_EXISTS) {
        l->must_reopen = !has_successor(l);
        status = error->status = T4_E_PRECONDITION;
    }
    return status;
}

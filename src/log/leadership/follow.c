/*
 * follow.c - the store thread of a standby, which reads the chain as a member would, and never leads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "log/leadership/leadership_int.h"

static t4_status
skip_entry(void *, uint64_t, struct t4_slice, const struct segment *, struct error *)
{
    return T4_OK;
}

/*
 * A former primary has applied entry 9, and a promotion has gone on from entry 5.  While its new
 * store has only been filled up to entry 4, the directory would seem to be merely ahead.
 */
static t4_status
await_first_copy(struct leadership *l, struct error *error)
{
    struct objectlog_tail tail;
    t4_status status;

    if (l->applied == 0 || strcmp(l->memory.url, object_url(l->options.store)) == 0)
        return T4_OK;
    objectlog_begin_at(l->chain, &objectlog_manifest(l->chain)->newest.place);
    status = objectlog_read(l->chain, skip_entry, nullptr, &tail, error);
    if (status == T4_OK && tail.last_index < l->applied && tail.term <= l->recovered_term)
        return error_set(error, T4_E_UNAVAILABLE,
                         "the copy in %s has not reached the state of this directory yet",
                         object_url(l->options.store));
    return status;
}

static t4_status
join_anew(struct leadership *l, struct leadership_acquired *a, struct error *error)
{
    t4_status status = acquire_open(l, error);

    if (status == T4_OK && l->found != OBJECTLOG_COMPLETE)
        status = error_set(error, T4_E_UNAVAILABLE, "the copy in %s is incomplete",
                           object_url(l->options.store));
    if (status == T4_OK && l->ids.lineage == objectlog_lock(l->chain)->lineage)
        status = await_first_copy(l, error);
    /* A copier makes a lost lock anew, and nothing rests on it. */
    l->memory.lock_counter = 0;
    if (status == T4_OK)
        status = acquire_check_store(l, error);
    if (status == T4_OK)
        status = probing_result(l, error);
    if (status != T4_OK)
        return status;
    /* The log will name the other site's voters, so a primary's start must ask the store first. */
    l->memory.joining = true;
    l->memory.taken = (struct previous_lock){.rule = RULE_OBJECT};
    if (l->local_end == 0)
        l->memory.rule = RULE_OBJECT;
    status = acquire_note_counters(l, error);
    if (status == T4_OK)
        status = join_clustered(l, a->term, a, error);
    if (status != T4_OK)
        return loss_pass_damage(l, status, true);
    l->memory.rule = RULE_OBJECT;
    return store_memory_write(l, error);
}

static t4_status
tell_node(struct leadership *l, const struct leadership_acquired *a, struct error *error)
{
    uint64_t covered = objectlog_manifest(l->chain)->newest.index;
    bool is_news = a->object_frontier != l->object_index, is_first;
    t4_status status;

    newest_manifest_note(&l->check.manifest, objectlog_manifest(l->chain));
    wal_set_object_frontier(l->wal, a->object_frontier);
    /* The next start must not look for a part of the log that is about to be deleted. */
    if (l->stored.place.last_index < covered)
        (void)store_memory_write(l, NULL);
    status = l->options.followed(l->options.arg, a, covered, error);
    if (status == T4_OK && !is_news && wal_mark(l->wal, error) == T4_E_IO)
        status = T4_E_IO;
    if (status != T4_OK)
        return status;
    leadership_note_degraded(l, NULL);
    mutex_lock(&l->lock);
    is_first = l->state != LEADERSHIP_FOLLOWING;
    l->state = LEADERSHIP_FOLLOWING;
    l->term_shown = a->term;
    l->synced = l->object_index = a->object_frontier;
    l->object_revision = a->object_revision;
    condition_broadcast(&l->changed);
    mutex_unlock(&l->lock);
    if (is_first && l->options.changed != NULL)
        l->options.changed(l->options.arg);
    return T4_OK;
}

/* I2 */
static bool
is_disk_failure(t4_status status, const struct error *error)
{
    return status == T4_E_IO && error->cause != CAUSE_STORE;
}

/* A server that exited over a damaged store would take the copier with it. */
static bool
is_final(const struct leadership *l, t4_status status, const struct error *error)
{
    if (l->is_latecomer || is_disk_failure(status, error))
        return true;
    return status != T4_OK && !acquire_is_passing(status) && status != T4_E_NOSPACE &&
           status != T4_E_PRECONDITION && status != T4_E_CORRUPT &&
           status != T4_E_NOTFOUND;
}

t4_status
follow_chain(struct leadership *l, struct error *error)
{
    struct leadership_acquired a = {0};
    t4_status status = T4_E_UNAVAILABLE;

    l->is_clustered = true;
    do {
        *error = (struct error){0};
        status = status == T4_OK ? join_more(l, &a, error) : T4_E_UNAVAILABLE;
        if (status != T4_OK && !is_disk_failure(status, error) &&
            !leadership_is_abandoned(l))
            status = join_anew(l, &a, error);
        if (leadership_is_abandoned(l))
            break;
        if (is_final(l, status, error))
            return status;
        if (status != T4_OK)
            leadership_note_degraded(l, error);
        else if ((status = tell_node(l, &a, error)) != T4_OK)
            return status;
    } while (leadership_pause(l, status == T4_OK ? l->options.follow_ns : SECOND,
                              error) == T4_OK);
    return T4_E_CANCELLED;
}

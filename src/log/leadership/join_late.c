/*
 * join_late.c - compares the chain with the log of a leader that serves before its fence.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "log/leadership/join_int.h"
#include "log/leadership/voter.h"
#include "log/objectlog/survey.h"

#define PATIENCE_NS (3 * SECOND) /* with a store that is silent, or keeps failing */
#define RETRY_NS (SECOND / 4)

static t4_status
not_in_log(uint64_t index, struct error *error)
{
    return error_set(
        error, T4_E_EXISTS,
        "the object store has an entry %" PRIu64 " that the leader's log lacks", index);
}

/*
 * Whether a later leader has replaced our tail with this entry, as happens to a deposed one.  Voters
 * that have served from old disks would have begun an era.
 */
static bool
replaces_tail(struct leadership *l, struct t4_slice entry)
{
    const struct era *era = eras_newest(join_eras(l));
    struct entry_state last;
    struct entry e;

    return entry_head(entry, &e) && e.index > l->applied && era != NULL &&
           era->after + 1 < e.index &&
           join_own_state(l, l->local_end, &last, &(struct error){0}) == T4_OK &&
           e.term > last.term;
}

static t4_status
expect_entry(void *arg, uint64_t index, struct t4_slice entry, const struct segment *,
             struct error *error)
{
    struct join *j = arg;
    bool same = false;
    t4_status status = index <= j->l->local_end
                           ? join_compare_entry(j, index, entry, &same, error)
                           : T4_OK;

    j->is_behind = index > j->l->local_end ||
                   (status == T4_OK && !same && replaces_tail(j->l, entry));
    if (status == T4_OK ? !same : error->cause == CAUSE_DIVERGENT_TAIL)
        return not_in_log(index, error);
    return status;
}

/* EXISTS: the log does not contain the chain. */
static t4_status
compare_chain(struct join *j, struct objectlog_tail *tail, struct error *error)
{
    struct leadership *l = j->l;
    uint64_t covered = objectlog_manifest(l->chain)->newest.index;
    struct copy_comparison c = join_compare_checkpoint(l);
    struct chain_floor place;
    t4_status status;

    if (c.relation == COPY_FORKED || covered > l->local_end) {
        j->is_behind =
            c.relation != COPY_FORKED || (c.next == NULL && c.succession == COPY_BEHIND);
        return not_in_log(covered, error);
    }
    join_skip_to_checkpoint(l);
    place = join_known_place(l);
    objectlog_begin_at(l->chain, &place);
    status = objectlog_read(l->chain, expect_entry, j, tail, error);
    wal_reader_close(j->local);
    return status;
}

/* --- before it serves --------------------------------------------------------------- */

struct patience {
    struct env *env;
    struct object_store *view;
    uint64_t failing_since_ns; /* 0: it answers */
    bool forgives_timeout; /* one stalled request does not show that the store is down */
};

/* Each request is tried several times, so timeouts alone would add up. */
static void
on_failure(void *arg, const struct error *why)
{
    struct patience *p = arg;
    uint64_t now = env_now_ns(p->env);

    if (why != NULL && why->status == T4_E_TIMEOUT && p->forgives_timeout) {
        p->forgives_timeout = false;
        return;
    }
    if (why == NULL)
        p->failing_since_ns = 0;
    else if (p->failing_since_ns == 0)
        p->failing_since_ns = now;
    if (why != NULL &&
        (why->status == T4_E_TIMEOUT || now - p->failing_since_ns >= PATIENCE_NS))
        object_cancel(p->view);
}

static void
replace_chain(struct leadership *l, struct objectlog *chain)
{
    struct objectlog *old;

    mutex_lock(&l->lock);
    old = l->chain;
    l->chain = chain;
    if (chain != NULL && l->stopping)
        objectlog_stop(chain);
    mutex_unlock(&l->lock);
    objectlog_close(old);
}

static t4_status
check_lock(const struct leadership *l, uint64_t term, uint64_t epoch, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);

    if (lock->term < term && (lock->epoch == epoch || lock->counter <= epoch))
        return T4_OK;
    return error_set(error, T4_E_PRECONDITION, "%s is newer than this election",
                     LOCK_KEY);
}

/* Without its lock or its manifest, the store's segments still show that our log is too short. */
static t4_status
compare_segments(struct join *j, const struct objectlog_options *options,
                 struct error *error)
{
    struct objectlog *chain = objectlog_new(options);
    struct chain_end end;

    /* What it has found before a failure counts too. */
    (void)survey_end(chain, UINT64_MAX, &end, &(struct error){0});
    objectlog_close(chain);
    j->is_behind = end.known_index > j->l->local_end;
    return j->is_behind ? not_in_log(end.known_index, error) : T4_E_CORRUPT;
}

static t4_status
compare_once(struct join *j, uint64_t epoch, struct patience *p, struct error *error)
{
    struct leadership *l = j->l;
    const struct objectlog_options options = {.env = p->env,
                                              .store = p->view,
                                              .incarnation = l->options.incarnation,
                                              .address = l->address,
                                              .timeout_ns = PATIENCE_NS,
                                              .arg = p,
                                              .degraded = on_failure};
    struct objectlog *chain;
    t4_status status = objectlog_open(&options, &chain, &l->found, error);

    replace_chain(l, chain);
    if (status == T4_E_CORRUPT)
        return compare_segments(j, &options, error);
    p->forgives_timeout = status == T4_OK;
    if (status == T4_OK)
        status = acquire_check_store(l, error);
    if (status == T4_OK && l->found != OBJECTLOG_COMPLETE)
        status = error_set(error, T4_E_INVALID, "the store %s is incomplete",
                           object_url(l->options.store));
    if (status == T4_OK)
        status = check_lock(l, j->term, epoch, error);
    if (status == T4_OK)
        status = compare_chain(j, &(struct objectlog_tail){0}, error);
    if (status != T4_E_EXISTS)
        return status;
    /* A later leader may have replaced our tail meanwhile.  It swaps the lock before it uploads. */
    if (objectlog_look_at_lock(l->chain, &(struct error){0}) != T4_OK)
        return j->is_behind ? T4_E_EXISTS : T4_E_PRECONDITION;
    return check_lock(l, j->term, epoch, error) == T4_OK ? T4_E_EXISTS
                                                         : T4_E_PRECONDITION;
}

/* The store thread of our last term must end first, and only the store can hold it up. */
static bool
await_store_thread(struct leadership *l, uint64_t until_ns)
{
    while (!leadership_can_attach(l)) {
        if (env_now_ns(l->options.env) >= until_ns)
            return false;
        mutex_lock(&l->lock);
        condition_wait_for(&l->changed, &l->lock, RETRY_NS);
        mutex_unlock(&l->lock);
    }
    return true;
}

t4_status
leadership_compare(struct leadership *l, uint64_t term, uint64_t epoch, uint64_t applied,
                   bool *is_behind, struct error *error)
{
    struct object_store *store = l->options.store;
    struct patience p = {.env = l->options.env};
    uint64_t until_ns = env_now_ns(p.env) + PATIENCE_NS;
    t4_status status;

    if (!await_store_thread(l, until_ns))
        return error_set(error, T4_E_UNAVAILABLE, "the object store does not answer");
    mutex_lock(&l->lock);
    l->stopping = l->finish;
    mutex_unlock(&l->lock);
    p.view = object_view(store, object_folder(store));
    object_cancel_alone(p.view);
    l->applied = applied;
    l->is_elected = true;
    do {
        struct join j = {.l = l, .term = term};

        status = compare_once(&j, epoch, &p, error);
        *is_behind = status == T4_E_EXISTS && j.is_behind;
    } while (acquire_is_passing(status) && env_now_ns(p.env) < until_ns &&
             leadership_pause(l, RETRY_NS, error) == T4_OK);
    object_cancel(p.view); /* it may be reading ahead */
    replace_chain(l, NULL);
    object_close(p.view);
    if (leadership_is_abandoned(l))
        return T4_E_PRECONDITION;
    if (status == T4_OK || status == T4_E_EXISTS || status == T4_E_PRECONDITION)
        return status;
    if (status == T4_E_CANCELLED)
        error_set(error, status, "the object store does not answer");
    return error->status = T4_E_UNAVAILABLE;
}

/* --- while it serves ---------------------------------------------------------------- */

t4_status
join_late(struct leadership *l, uint64_t term, struct leadership_acquired *out,
          struct error *error)
{
    struct join j = {.l = l, .term = term, .generation = l->ids.generation};
    struct entry_state end = {.revision = 1};
    struct objectlog_tail tail;
    t4_status status;

    l->recovered_term = term;
    l->ids.data_format = objectlog_lock(l->chain)->data_format;
    status = compare_chain(&j, &tail, error);
    if (status == T4_OK && tail.last_index < l->local_end &&
        !wal_has(l->wal, tail.last_index + 1))
        status =
            error_set(error, T4_E_UNAVAILABLE,
                      "the store's log ends at entry %" PRIu64
                      ", and this server's begins later; make another server the leader",
                      tail.last_index);
    if (status == T4_OK && tail.last_index > 0)
        status = join_state_at(l, tail.last_index, &end, error);
    if (status != T4_OK) {
        object_ahead_end(l->options.store);
        return status;
    }
    l->revision = end.revision;
    l->time_ms = end.time_ms;
    l->compacted = -1;
    objectlog_place(l->chain, &l->memory.place);
    l->place_is_proven = true;
    upload_from(l, tail.last_index);
    join_describe(&j, false, out);
    return T4_OK;
}

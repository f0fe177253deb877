/*
 * built_in.c - the store inside the data directory.
 *
 * No other server can use it while we hold the directory's lock, so that lock proves
 * leadership. We need the term (lock, manifest and fence, as in any store) only for our
 * first upload, so a full disk does not prevent a start. But a released lock tells
 * everyone else that the store has all writes, so we accept none until we have taken it.
 *
 * store-memory proves that the local log is complete. It records the log's last term and
 * the incarnation of the directory that wrote it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/log.h"
#include "log/leadership/leadership_int.h"

#define RETRY_NS (10 * SECOND)

/* Higher than any that the log or the store has seen; etcd's first term is 2. */
static uint64_t
next_term(const struct leadership *l)
{
    uint64_t term = 1;

    if (l->found != OBJECTLOG_EMPTY && objectlog_lock(l->chain)->term > term)
        term = objectlog_lock(l->chain)->term;
    if (l->memory.term > term)
        term = l->memory.term;
    if (l->memory.led_term > term)
        term = l->memory.led_term;
    if (l->recovered_term > term)
        term = l->recovered_term;
    return term + 1;
}

/*
 * Works out whether the local log, if complete, has every acknowledged write. A copied
 * directory, or one that lost its log, needs a reset unless the lock was released.
 */
static void
look_at_past(const struct leadership *l, struct previous_lock *j)
{
    const struct store_memory *m = &l->memory;
    const struct lock_object *lock;

    if (l->found == OBJECTLOG_EMPTY) {
        j->was_ours = m->incarnation == 0 || m->incarnation == l->options.incarnation;
        return;
    }
    lock = objectlog_lock(l->chain);
    j->was_ours = m->incarnation == l->options.incarnation ||
                  (m->incarnation == 0 && lock->holder == l->options.incarnation &&
                   l->recovered_term >= lock->term); /* the memory was deleted */
    /* Older releases wrote to their log without the lock, so ask the memory as well. */
    j->released = lock->released && m->led_term == 0;
    j->released_index = lock->released_index;
    if (m->joining) /* an interrupted start had found a gap in the log */
        j->was_ours = m->taken.was_ours;
}

/* A switchover trusts the lock, and t4 store move trusts the file store-memory. */
static bool
looks_complete(const struct leadership *l)
{
    return l->found == OBJECTLOG_COMPLETE &&
           (objectlog_lock(l->chain)->released || l->stored.led_term == 0);
}

t4_status
acquire_built_in(struct leadership *l, struct leadership_acquired *out,
                 struct error *error)
{
    struct previous_lock j = {.rule = RULE_LOCAL};
    t4_status status = acquire_open(l, error);

    if (status == T4_OK)
        status = acquire_check_store(l, error);
    if (status == T4_OK)
        status = check_loss(l, error);
    if (status != T4_OK)
        return status;
    if (l->found == OBJECTLOG_EMPTY && l->memory.incarnation == 0)
        acquire_log_creation(l); /* the store stays empty until the first upload */
    look_at_past(l, &j);
    l->built_in_term = next_term(l);
    l->is_fenced = false;
    status = join_logs(l, &j, l->built_in_term, out, error);
    if (status == T4_OK && looks_complete(l) &&
        (status = built_in_take(l, error)) == T4_E_BUSY)
        status = T4_OK; /* again at l->retry_ns */
    /* a local disk error: do not retry */
    return status == T4_E_IO ? T4_E_INTERNAL : status;
}

/* Refuses any entry that appeared after the join: no other server may write here. */
static t4_status
no_more(void *, uint64_t index, struct t4_slice, const struct segment *segment,
        struct error *error)
{
    error_set(error, T4_E_PRECONDITION,
              "entry %" PRIu64 " was put into the built-in store by another server "
              "(term %" PRIu64 ")",
              index, segment->term);
    return error_hint(error, "this folder belongs to one data directory; to share a "
                             "store, use --object-store");
}

/* Our log has the term already, so this continues a failed attempt and takes no new one. */
static t4_status
take_term(struct leadership *l, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(l->chain);
    uint64_t term = l->built_in_term;
    t4_status status;

    if (l->is_fenced)
        return T4_OK;
    status = lock->term == term && lock->holder == l->options.incarnation
                 ? objectlog_fence(l->chain, term, error)
                 : objectlog_take_over(l->chain, &term, error);
    l->is_fenced = status == T4_OK;
    return status;
}

static t4_status
take(struct leadership *l, struct error *error)
{
    struct objectlog_tail tail;
    t4_status status = T4_OK;

    objectlog_want_format(l->chain, l->ids.data_format);
    if (l->found != OBJECTLOG_COMPLETE)
        status = objectlog_bootstrap(l->chain, l->ids.cluster_id, l->ids.lineage,
                                     RULE_LOCAL, error);
    if (status == T4_OK)
        l->found = OBJECTLOG_COMPLETE;
    l->memory.term = l->built_in_term;
    if (status == T4_OK)
        status = acquire_note_counters(l, error);
    if (status == T4_OK)
        status = take_term(l, error);
    if (status == T4_OK)
        status = acquire_note_counters(l, error);
    if (status != T4_OK)
        return status;
    objectlog_begin_at(l->chain, &l->memory.place);
    status = objectlog_read(l->chain, no_more, NULL, &tail, error);
    if (status == T4_OK && objectlog_lock(l->chain)->rule != RULE_LOCAL)
        status = objectlog_change_rule(l->chain, RULE_LOCAL, error);
    return status;
}

bool
built_in_is_away(const struct leadership *l, t4_status status, const struct error *why)
{
    return l->options.built_in && status == T4_E_NOTFOUND &&
           error_is_in(why, l->data_dir);
}

static void
note_refusal(struct leadership *l, bool refuses, const struct error *why)
{
    if (atomic_exchange(&l->refuses_writes, refuses) == refuses)
        return;
    if (refuses)
        LOG_WARN("cannot write to the built-in store; refusing all writes, even deletes",
                 "reason", why->message, "hint",
                 why->status == T4_E_NOSPACE ? "free some space on that disk"
                                             : "check that disk and the folder's owner",
                 NULL);
    else
        LOG_INFO("the built-in store works again; accepting writes", NULL);
}

bool
leadership_refuses_writes(struct leadership *l)
{
    return atomic_load(&l->refuses_writes);
}

t4_status
built_in_take(struct leadership *l, struct error *error)
{
    struct error why = {0};
    t4_status status;
    bool writes_wait;

    if (l->taken)
        return T4_OK;
    writes_wait = looks_complete(l) || leadership_refuses_writes(l);
    status = take(l, &why);
    if (status == T4_E_NOSPACE && writes_wait) { /* deletes too */
        wal_give_up_reserve(l->wal);
        status = take(l, &why);
    }
    l->taken = status == T4_OK;
    note_refusal(l, writes_wait && !l->taken, &why);
    if (status == T4_E_NOSPACE || acquire_is_passing(status) ||
        built_in_is_away(l, status, &why)) {
        /* Its disk is full, failing or moved. The local log has the writes meanwhile. */
        leadership_note_degraded(l, &why);
        l->retry_ns = l->options.env->boot_ns(l->options.env->state) + RETRY_NS;
        return T4_E_BUSY;
    }
    if (status != T4_OK)
        *error = why;
    else if (l->retry_ns != 0)
        leadership_note_degraded(l, NULL);
    return status;
}

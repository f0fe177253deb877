/*
 * reseed.c - see reseed.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/reseed.h"

#include "base/hints.h"
#include "base/units.h"
#include "node/member/member_int.h"
#include "node/node_int.h"

#define POLL_NS (5 * MILLISECOND)
#define PATIENCE_NS (60 * SECOND) /* without progress */

t4_status
node_read_copy(struct node *n, struct mvcc_reader *reader, struct node_copy *out,
               struct error *error)
{
    struct t4_engine_stats stats = {.size = sizeof stats};
    struct response_header header;
    struct published now;
    t4_status status;

    core_engine_stats(&n->core, &stats);
    /* A flush keeps only the newest system records, so none may have overtaken us. */
    while ((status = node_begin_read(n, &now, &header, reader)) == T4_OK &&
           publication_now(&n->publication).index != now.index)
        mvcc_read_end(reader);
    *out = (struct node_copy){now.index, stats.records, now.revision, now.compacted};
    return status == T4_OK
               ? T4_OK
               : error_set(error, status, "cannot read the storage engine: %s",
                           status_text(status));
}

/* After votes or a handover, a leader may find the store lost. It has no uploads to pause. */
static bool
leads_without_fence(struct node *n, struct lock_object *lock)
{
    struct member *m = n->core.member;
    bool leads;

    if (m == NULL)
        return false;
    mutex_lock(&m->lock);
    leads = member_leads(m) && (!m->machine.by_votes || m->machine.voters.is_open) &&
            m->applied >= m->machine.base;
    if (leads && lock != NULL && m->machine.by_votes)
        member_describe_lock(m, lock);
    else if (leads && lock != NULL)
        *lock = m->known.body;
    mutex_unlock(&m->lock);
    return leads;
}

bool
node_has_lost_store(struct node *n)
{
    return leadership_store_is_lost(n->core.leadership);
}

bool
node_reaches_store(struct node *n)
{
    struct leadership_view view = {0};

    if (n->core.leadership != NULL)
        leadership_look(n->core.leadership, &view);
    return view.state == LEADERSHIP_LEADING && !view.degraded && !view.is_lost;
}

bool
node_holds_term(struct node *n)
{
    return leadership_state(n->core.leadership) == LEADERSHIP_LEADING ||
           leads_without_fence(n, NULL);
}

static bool
may_wait(struct node *n, uint64_t since_ns)
{
    mutex_lock(&n->restoring.lock);
    condition_wait_for(&n->restoring.ended, &n->restoring.lock, POLL_NS);
    mutex_unlock(&n->restoring.lock);
    return !n->core.stopping && core_now(&n->core) - since_ns < PATIENCE_NS;
}

t4_status
node_pause_uploads(struct node *n, struct paused_leader *out, struct error *error)
{
    bool leads = leadership_pause_uploads(n->core.leadership, out);
    uint64_t since_ns = core_now(&n->core);
    struct member *m = n->core.member;

    if (!leads && leads_without_fence(n, &out->lock))
        return T4_OK;
    while (leads && publication_now(&n->publication).index < out->place.last_index)
        leads = may_wait(n, since_ns) && node_holds_term(n);
    /* While a swap is undecided, commits satisfy the old members as well as the new. */
    if (leads && m != NULL) {
        mutex_lock(&m->lock);
        leads = member_leads(m) && m->known.body.term == out->lock.term;
        out->lock = m->known.body;
        mutex_unlock(&m->lock);
    }
    if (leads)
        return T4_OK;
    error_set(error, T4_E_UNAVAILABLE, "this server has stopped leading");
    return error_hint(error, "try again; if this lasts, stop the servers, " RECOVER_HINT);
}

/* A handover that has waited for the lock ends as soon as the re-seed has written one. */
static bool
successor_has_uploaded(struct node *n, uint64_t index)
{
    struct member *m = n->core.member;
    uint64_t leader = node_cluster_leader(n);
    bool has;

    if (m == NULL || leader == 0 || leader == n->core.identity.member_id)
        return false;
    mutex_lock(&m->lock);
    has = m->heard.place.last_index >= index;
    mutex_unlock(&m->lock);
    return has;
}

t4_status
node_resume_uploads(struct node *n, struct error *error)
{
    uint64_t wanted = publication_now(&n->publication).index, stored = 0;
    uint64_t since_ns = core_now(&n->core);
    struct leadership_view view;

    leadership_check_now(n->core.leadership);
    do {
        leadership_look(n->core.leadership, &view);
        if (view.state == LEADERSHIP_LEADING
                ? !view.is_lost && view.object_index >= wanted
                : successor_has_uploaded(n, wanted))
            return T4_OK;
        leadership_hurry(n->core.leadership, wanted);
        if (view.object_index != stored)
            since_ns = core_now(&n->core);
        stored = view.object_index;
    } while (may_wait(n, since_ns) && (node_is_clustered(n) || node_holds_term(n)));
    return error_set(error, T4_E_UNAVAILABLE,
                     "the store is complete, but this server has not uploaded its newest "
                     "writes; its log says why");
}

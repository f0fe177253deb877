/*
 * member_lock.c - the threads that read and swap `leader-lock`.
 *
 * Each request is one attempt. The state machine decides about retries, and knows a
 * version of the lock by its counter.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/hints.h"
#include "base/log.h"
#include "log/objectlog/newest.h"
#include "log/objectlog/objectlog.h"
#include "node/member/member_int.h"

/* A hanging request delays a failover, so start low and double after each failure. */
#define FIRST_TIMEOUT_NS UINT64_C(2000000000)
#define MISSES_FOR_LOSS 6u
#define MARK_AGAIN_NS UINT64_C(5000000000)

_Static_assert(LOCK_MEMBERS_MAX >= CLUSTER_MAX, "the lock must hold any set");

t4_status
member_get_lock(const struct core *c, uint64_t timeout_ns, struct object_version known,
                struct lock_version *v, struct error *error)
{
    struct buffer text = {0};
    t4_status status;

    v->info = (struct t4_object_info){.size = sizeof v->info};
    status = object_get(c->options.store, slice_str(LOCK_KEY), 0, T4_TO_THE_END,
                        OBJECT_TEXT_MAX, OBJECT_ONCE(timeout_ns), &text, &v->info, error);
    if (status == T4_OK && lock_decode(buffer_slice(&text), &v->body) != T4_OK)
        status = error_set(error, T4_E_CORRUPT,
                           "%s is damaged, or a newer version of t4 wrote it", LOCK_KEY);
    if (status == T4_E_NOTFOUND)
        error_set(error, status, "%s is missing; " RECOVER_HINT, LOCK_KEY);
    known.cluster_id = c->identity.cluster_id;
    known.lineage = c->identity.lineage;
    /* An older lock may name members that lack committed writes. */
    if (status == T4_OK)
        status = version_check(LOCK_KEY, VERSION_OF(&v->body), known, error);
    buffer_free(&text);
    return status;
}

bool
member_lock_is_lost(t4_status status)
{
    return status == T4_E_NOTFOUND || status == T4_E_CORRUPT || status == T4_E_INVALID;
}

static t4_status
put_lock(const struct core *c, uint64_t timeout_ns, struct lock_version *v,
         struct error *error)
{
    struct t4_object_info old = v->info;
    struct t4_put put = {.size = sizeof put,
                         .condition = T4_PUT_IF_MATCH,
                         .key = slice_str(LOCK_KEY),
                         .if_match = slice_of(old.tag, old.tag_length)};
    struct buffer text = {0};
    t4_status status;

    lock_encode(&text, &v->body);
    put.body = buffer_slice(&text);
    status = object_put(c->options.store, &put, OBJECT_ONCE(timeout_ns), &v->info, error);
    buffer_free(&text);
    return status;
}

/* How long the holder may take to answer a claim, in microseconds. */
static uint64_t
lease_of(const struct member *m, const struct lock_object *l)
{
    /* A repair knew of no other server.  As the last leader, we have every committed entry. */
    if (lock_is_repaired(l) && l->rule == RULE_LOCAL && l->move == MOVE_NONE &&
        cluster_same_directory(l->holder, m->machine.inc) && !m->machine.o.lost_entries &&
        term_is_repair_of(l->term, m->machine.promise))
        return 0;
    if (!lock_suits_cluster(l) || l->move != MOVE_NONE)
        return CLUSTER_FOREVER;
    if (l->released)
        return 0;
    return l->lease_ms > 0 ? l->lease_ms * 1000 : LOCK_LOOK_NS / 1000;
}

_Static_assert(FORMER_VOTER == CLUSTER_GIVEN_UP, "the protocol recognizes such a member");

/* [lock] Returns false if we have no number left for one of its members. */
static bool
translate(struct member *m, const struct lock_object *l, struct cluster_lock *out)
{
    *out = (struct cluster_lock){.version = l->counter,
                                 .put_id = get_u64le(l->put_id),
                                 .term = l->term,
                                 .holder = l->holder,
                                 .epoch = l->epoch,
                                 .lease = lease_of(m, l),
                                 .claimed = l->claimant != 0,
                                 .for_majority = l->claimant == MAJORITY_CLAIMANT};
    for (uint32_t k = 0; k < l->n_members; k++) {
        uint32_t i = member_add(m, l->member[k].id, &out->set);

        if (i == CLUSTER_MAX)
            return false;
        out->set.inc[i] = l->member[k].incarnation;
    }
    return true;
}

/*
 * [lock] Hosts elect a leader before they close.  Only a leader can release a lock that has members,
 * and only an election clears the claim of a process that has died.
 */
static void
answer_handover(struct member *m, const struct lock_object *l)
{
    const struct node_options *o = &m->core->options;
    bool needs_leader = lock_is_hosted(l) && m->machine.role != CLUSTER_LEADER &&
                        atomic_load(&m->leader) == 0;

    if (o->hand_over == NULL && lock_has_votes(l))
        member_suspend_votes(m);
    else if (o->hand_over != NULL && !needs_leader)
        o->hand_over(o->deposed_arg);
}

/* [lock] */
static void
report(struct member *m, struct cluster_event event, t4_status status,
       const struct lock_version *v)
{
    struct cluster_lock lock;

    event.status = status == T4_E_PRECONDITION ? STORE_REFUSED : STORE_UNKNOWN;
    if (status == T4_OK && translate(m, &v->body, &lock)) {
        event.status = STORE_DONE;
        event.etag = v->body.counter;
        event.lock = &lock;
        m->arriving = v;
        if (v->body.claimant == HANDOVER_CLAIMANT)
            answer_handover(m, &v->body);
    }
    member_step(m, event, NULL);
    m->arriving = NULL;
}

/*
 * Returns false if the swap must not be sent.  It has never been, so the machine may take it
 * as refused, and read the lock again.
 */
static bool
gets_consent(struct member *m, struct cluster_event event)
{
    const struct node_options *o = &m->core->options;
    struct error error = {0};
    bool may = o->may_take_lock(o->deposed_arg, &error) == T4_OK;

    mutex_lock(&m->lock);
    if (may && event.id == m->swapper.id)
        m->swap_needs_consent = false;
    if (!may)
        report(m, event, T4_E_PRECONDITION, NULL);
    mutex_unlock(&m->lock);
    return may;
}

/*
 * A server that has gone may return with an empty disk, and would create a new database in an
 * emptied prefix. So the leader looks when it loses a peer, and any server that misses the lock.
 */
static void
mark_prefix(struct lock_worker *w)
{
    leadership_mark_prefix(w->member->core->leadership);
    w->mark_at_ns = core_now(w->member->core) + MARK_AGAIN_NS;
}

/* [lock] A repair has opened the lock to any server, but only a start can convert it for a cluster. */
static bool
must_reopen(const struct member *m, const struct lock_object *l)
{
    const struct node_options *o = &m->core->options;

    return m->is_running && o->vacant != NULL && !o->wants_majority &&
           lock_is_repaired(l) && l->released && l->move == MOVE_NONE &&
           lease_of(m, l) == CLUSTER_FOREVER;
}

static bool
read_manifest(struct member *m, const struct lock_object *l, uint64_t timeout_ns,
              struct manifest_object *out)
{
    struct buffer text = {0};
    bool is_read = object_get(m->core->options.store, slice_str(MANIFEST_KEY), 0,
                              T4_TO_THE_END, OBJECT_TEXT_MAX, OBJECT_ONCE(timeout_ns),
                              &text, NULL, NULL) == T4_OK &&
                   manifest_decode(buffer_slice(&text), out) == T4_OK &&
                   out->lineage == l->lineage;

    buffer_free(&text);
    return is_read;
}

/*
 * A former voter may have promised terms that never reached the lock, so only the manifest shows
 * whether the lock was rolled back.  An election between the two reads would cause the same
 * mismatch, so we retry instead of reporting a loss.
 */
static t4_status
check_against_manifest(struct member *m, const struct lock_object *l, uint64_t timeout_ns,
                       struct error *error)
{
    struct manifest_object manifest;
    bool is_doubtful;

    mutex_lock(&m->lock);
    is_doubtful = m->machine.voters.index != 0 && m->machine.promise > l->term &&
                  !lock_has_votes(l) && l->move == MOVE_NONE;
    mutex_unlock(&m->lock);
    if (!is_doubtful || !read_manifest(m, l, timeout_ns, &manifest) ||
        manifest.term <= l->term)
        return T4_OK;
    return error_set(error, T4_E_UNAVAILABLE,
                     "%s is older than the manifest; if this lasts, " RECOVER_HINT,
                     LOCK_KEY);
}

/*
 * An old disk keeps its promise when it discards another history.  Returns that promise, or 0.  If
 * the store had been set back instead, the manifest or our own log would show a later term.
 */
static uint64_t
find_foreign_promise(struct member *m, const struct lock_object *l, uint64_t timeout_ns)
{
    const struct cluster *c = &m->machine;
    struct manifest_object manifest;
    uint64_t promise, last, last_term;
    bool is_foreign;

    mutex_lock(&m->lock);
    promise = c->promise;
    last = c->log.last;
    last_term = log_term(&c->log, last); /* a checkpoint does not tell it */
    /* This process must not have made the promise, nor have heard from that term's leader. */
    is_foreign = promise > l->term && last_term <= l->term && !lock_has_votes(l) &&
                 c->disk_seq == 0 && m->heard_term == 0;
    mutex_unlock(&m->lock);
    is_foreign = is_foreign && read_manifest(m, l, timeout_ns, &manifest) &&
                 manifest.term <= l->term &&
                 (last_term != 0 || last <= manifest.newest.index);
    return is_foreign ? promise : 0;
}

uint64_t
member_lock_turn(void *worker)
{
    struct lock_worker *w = worker;
    struct member *m = w->member;
    bool swaps = w == &m->swapper, is_due, must_ask, must_mark, is_unattached, is_lost;
    bool expects_mark; /* of a switchover */
    bool reopens, is_fenced;
    uint64_t timeout_ns = w->timeout_ns != 0 ? w->timeout_ns : FIRST_TIMEOUT_NS;
    struct cluster_event event = {.kind = swaps ? EV_LOCK_SWAP : EV_LOCK_READ};
    struct lock_version v;
    struct object_version known;
    uint64_t foreign_promise;
    struct error error = {0};
    t4_status status;

    mutex_lock(&m->lock);
    is_due = m->is_running && w->is_due && (!swaps || m->machine.swap.open);
    w->is_due &= !is_due;
    event.id = w->id;
    v = m->swap;
    known = VERSION_OF(&m->known.body);
    must_mark = w->must_mark && !is_due; /* an election must not wait for it */
    w->must_mark = false;
    expects_mark = m->machine.leaving || m->core->options.lock_wanted != NULL;
    must_ask = swaps && m->swap_needs_consent;
    mutex_unlock(&m->lock);
    if (must_mark)
        mark_prefix(w);
    if (!is_due || (must_ask && !gets_consent(m, event)))
        return UNTIL_WOKEN;
    status = swaps ? put_lock(m->core, timeout_ns, &v, &error)
                   : member_get_lock(m->core, timeout_ns, known, &v, &error);
    if (!swaps && status == T4_OK)
        status = check_against_manifest(m, &v.body, timeout_ns, &error);
    is_lost = member_lock_is_lost(status);
    /* A promotion also fences a store that was set back, whose lock then looks old (I17). */
    is_fenced = !swaps && status == T4_E_CORRUPT && v.body.move == MOVE_FENCED;
    if (status == T4_OK)
        leadership_saw_lock(m->core->leadership, &v.body);
    else if (is_lost)
        leadership_saw_lock(m->core->leadership, NULL);
    if (status == T4_OK || status == T4_E_PRECONDITION) {
        error = (struct error){0};
        w->timeout_ns = 0;
    } else if (timeout_ns < m->core->options.lead.timeout_ns / 2) {
        w->timeout_ns = 2 * timeout_ns;
    }
    /* The database lives on elsewhere, so our state would grow stale for ever. */
    if ((status == T4_OK || is_fenced) &&
        store_role_check(&(struct role_facts){.url = object_url(m->core->options.store),
                                              .lock = &v.body},
                         USE_WRITE, &error) != T4_OK &&
        (v.body.move != MOVE_STANDBY || !expects_mark))
        core_fatal(m->core, &error);
    foreign_promise =
        !swaps && status == T4_OK ? find_foreign_promise(m, &v.body, timeout_ns) : 0;
    mutex_lock(&m->lock);
    m->machine.o.foreign_promise = foreign_promise;
    m->store_error = error;
    report(m, event, status, &v);
    is_unattached = member_leads(m) && m->must_attach;
    reopens = status == T4_OK && must_reopen(m, &v.body);
    m->is_running &= !reopens;
    mutex_unlock(&m->lock);
    if (reopens) {
        LOG_INFO("reopening, because t4 store repair has released the lock", NULL);
        m->core->options.vacant(m->core->options.deposed_arg);
    }
    if (is_unattached && error.status != T4_OK) /* no store thread would notice */
        leadership_note_degraded(m->core->leadership, &error);
    w->n_misses = is_lost ? w->n_misses + 1 : 0;
    if (is_unattached && w->n_misses >= MISSES_FOR_LOSS)
        leadership_lacks_lock(m->core->leadership, &error);
    if ((status == T4_E_NOTFOUND || status == T4_E_INVALID) &&
        core_now(m->core) >= w->mark_at_ns)
        mark_prefix(w);
    return UNTIL_WOKEN;
}

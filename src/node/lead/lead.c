/*
 * lead.c - connects the node to its object store.
 *
 * The store thread (leadership/) talks to the store, and this file acts on its events. If
 * the store is reachable at startup, they all happen before anything is served. Otherwise
 * we serve serializable reads and watches from what is known to be committed. The same
 * steps then run later within the commit role, which no request takes until this server
 * leads.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/commit_rule.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/usage/guests.h"
#include "data/branch/branch.h"
#include "data/hydrate/engine_copy.h"
#include "log/leadership/prefix_guard.h"
#include "node/commit/intake_int.h"
#include "node/core/disk_int.h"
#include "node/engine/replace_int.h"
#include "node/keeper/erasure_int.h"
#include "node/lead/lead_int.h"
#include "node/member/member_int.h"
#include "node/standby.h"

#define LOW_DISK_SEGMENTS                                                                \
    8u                     /* of the log; beyond them, any entry is worth a checkpoint */
#define UNFOLDED_SHARE 32u /* of the free disk space */
#define SMALL_OBJECT_BYTES 65536u
#define IDLE_CHECKS 16u /* of guests' locks and manifests, in ten seconds */
#define STOP_NS UINT64_C(10000000000)

/* --- events ------------------------------------------------------------------------------- */

/* The last entry that was kept when the log last lost its end, or 0. */
static uint64_t
last_before_loss(struct core *c)
{
    struct era_list eras;

    core_read_eras(c, &eras);
    for (uint32_t i = eras.n; i-- > 0;)
        if (ERA_BIT(eras.era[i].cause) & ERAS_WITH_LOSS)
            return eras.era[i].after;
    return 0;
}

/*
 * Restarts the lease clocks. Time without a leader does not count against a lease.  Lost entries
 * may have renewed one, also if a command made the jump, or an earlier leader.
 */
static void
restart_leases(struct evaluation *e, bool all_full)
{
    lease_restart_all(e->leases, core_lease_now(e->core),
                      all_full ? UINT64_MAX : last_before_loss(e->core));
    leases_changed(e);
}

/* [role] */
static t4_status
set_generation(struct core *c, uint64_t generation, struct error *error)
{
    if (generation == c->identity.generation)
        return T4_OK;
    c->identity.generation = generation;
    return identity_write(c, error);
}

/*
 * Replays the log after it has been joined with the store's, ready to lead from its end.
 */
static t4_status
take_the_log(struct lead *l, struct evaluation *e, const struct leadership_acquired *a,
             struct error *error)
{
    struct core *c = l->core;
    uint64_t last = wal_last_index(c->wal);
    uint64_t commit = c->options.commit_rule == RULE_LOCAL ? last : a->object_frontier;
    struct published committed;
    t4_status status = set_generation(c, a->generation, error);

    if (commit < e->now.index) /* members committed more than the chain has */
        commit = e->now.index;
    /* Replay in two steps, to capture the committed state between them. */
    if (status == T4_OK)
        status = recover_more(e, commit, commit, error);
    committed = e->now;
    if (status == T4_OK)
        publication_stage(l->publication, committed.index, e->accounts);
    if (status == T4_OK)
        status = recover_more(e, last, commit, error);
    if (status != T4_OK)
        return status;
    c->eras.slot = a->place.next_slot;
    restart_leases(e, a->all_leases_full);
    if (committed.compacted > 0)
        mvcc_compact(c->mvcc, committed.compacted);
    apply_follow_time(e);
    /*
     * Set the term first, so that any response with the new state also has the new term.
     */
    atomic_store(&c->term, a->term);
    if (c->hub != NULL)
        watch_hub_set_term(c->hub, a->term);
    publication_stored(l->publication, a->object_frontier, a->object_revision);
    publication_advance(l->publication, committed);
    return T4_OK;
}

/* A serving node can only move forward. To reload an older checkpoint it must restart. */
static t4_status
on_rebase(void *arg, const struct checkpoint_object *c, bool keeps_old,
          struct error *error)
{
    struct lead *l = arg;
    struct evaluation *e = role_take(l->role);
    t4_status status;

    wal_reader_close(l->unapplied);
    l->unapplied = NULL;
    if (keeps_old && !core_keep_engine(l->core)) {
        status =
            error_set(error, T4_E_NOSPACE, "cannot write to %s; make room on its disk",
                      l->core->data_dir);
    } else if (l->core->hub == NULL) {
        status = recover_from_checkpoint(e, c, error);
    } else if (c->index > wal_last_index(l->core->wal)) {
        struct hydration *next;

        status = disk_check_replacement(l->core, error);
        if (status == T4_OK)
            status = filling_prepare(l->filling, l->core->options.store, c, &next, error);
        if (status == T4_OK)
            status = replace_state(l->replacement, e, next, error);
    } else {
        status = error_set(error, T4_E_INTERNAL,
                           "this server is so far behind the object store that it must "
                           "begin from the checkpoint at revision %" PRId64,
                           c->revision);
        error_hint(error, "start it again; it will load the checkpoint");
    }
    role_leave(l->role);
    return status;
}

static void
on_read_eras(void *arg, struct era_list *out)
{
    core_recall_eras(((struct lead *)arg)->core, out);
}

/* Requests may have been queued while we held the role. */
static void
leave_role(struct lead *l)
{
    bool serves = l->core->hub != NULL && l->core->leading;

    role_leave(l->role);
    if (serves)
        intake_wake(l->intake);
}

static t4_status
on_raise_format(void *arg, uint32_t data_format, struct error *error)
{
    struct lead *l = arg;
    t4_status status;

    role_take(l->role);
    status = identity_raise(l->core, data_format, error);
    leave_role(l);
    return status;
}

static t4_status
on_next_term(void *arg, uint64_t term, struct error *error)
{
    struct lead *l = arg;
    t4_status status = replace_term(l->replacement, role_take(l->role), term, error);

    leave_role(l);
    return status;
}

/* --- checkpoints --------------------------------------------------------------------------- */

/* The keeper may now delete the log that this checkpoint covers. */
static void
on_covered(void *arg, uint64_t index)
{
    struct lead *l = arg;

    atomic_store(&l->publication->covered, index);
    /* Record our position before the older log is removed: see on_remembered(). */
    leadership_remember(l->core->leadership);
    if (l->core->loss.level != LOSS_NONE) /* this checkpoint may do without the object */
        scrubbing_ask(&l->scrubbing, SCRUB_CHECK);
    core_stir(l->core);
}

static uint64_t
on_remembered(void *arg)
{
    struct lead *l = arg;

    return leadership_remembered(l->core->leadership);
}

static void
on_suspicion(void *arg)
{
    scrubbing_ask(&((struct lead *)arg)->scrubbing, SCRUB_PASS);
}

static void
on_damage(void *arg, const struct store_damage *damage)
{
    struct lead *l = arg;
    struct checkpointer *c = lead_hold_checkpoints(l);

    if (c != NULL)
        checkpointer_mend(c, damage);
    lead_release_checkpoints(l);
    /* Its checkpointer starts with the first upload, and will get the next report. */
    if (c == NULL && l->core->options.store_is_built_in && damage->kind != DAMAGED_RECORD)
        lead_advance(l, atomic_load(&l->publication->stored_index) + 1);
}

static bool
on_filling(void *arg)
{
    struct lead *l = arg;

    return !filling_is_complete(l->filling) ||
           (l->core->member != NULL && member_peer_is_filling(l->core->member));
}

static bool
on_store_is_full(void *arg)
{
    return leadership_store_is_full(((struct lead *)arg)->core->leadership);
}

static bool
on_held(void *arg)
{
    struct lead *l = arg;

    return leadership_store_is_lost(l->core->leadership) ||
           divergence_holds_logs(l->core, atomic_load(&l->limits->disk_low));
}

/*
 * How much the built-in store may write.  On a full disk the free space is the former
 * reserve, and deletes need half of it.  The lock and the manifest always fit.
 */
static uint64_t
room_for_store(void *arg)
{
    struct lead *l = arg;
    uint64_t free_bytes = disk_free_bytes(l->core), kept = 0;

    if (wal_nospace(l->core->wal)) {
        /* The reserve had grown to at least eight times the data (log/wal/space.c). */
        kept = 4 * limits_used(l->limits);
        if (kept > l->core->options.wal.reserve_bytes / 2)
            kept = l->core->options.wal.reserve_bytes / 2;
    }
    return free_bytes > kept + SMALL_OBJECT_BYTES ? free_bytes - kept
                                                  : SMALL_OBJECT_BYTES;
}

static void
on_space(void *arg, struct checkpoint_space *space)
{
    struct lead *l = arg;
    const struct node_options *o = &l->core->options;
    struct leadership_view upload;
    uint64_t room;

    if (o->store_is_built_in) {
        uint64_t spare = atomic_load(&l->limits->disk_low) ? 0 : disk_free_bytes(l->core);

        if (o->checkpoint.disk_percent > 0)
            space->history_bytes = spare / 100 * o->checkpoint.disk_percent;
        /* Early folds speed up recovery from a lost disk, but this store is on that disk. */
        space->unfolded_bytes = spare / UNFOLDED_SHARE;
    }
    if (!atomic_load(&l->limits->disk_low))
        return;
    /* A few entries can hold many segments, if those were closed early. */
    space->due_bytes =
        wal_segments(l->core->wal) > LOW_DISK_SEGMENTS ? 1 : o->wal.segment_bytes;
    if (!o->store_is_built_in)
        return;
    if (atomic_load(&l->limits->disk_full)) /* each checkpoint retires an older one */
        space->due_bytes = 1;
    /* Uploads go first.  Until they are done, a checkpoint may lack the latest deletes. */
    leadership_look(l->core->leadership, &upload);
    room = room_for_store(l);
    space->room = room > upload.waiting_bytes ? room - upload.waiting_bytes : 0;
    space->live_bytes = upload.waiting_bytes == 0 ? limits_used(l->limits) : UINT64_MAX;
    space->compacted = publication_now(l->publication).compacted;
}

static void
on_pace(void *arg, uint64_t bytes_per_second, uint64_t until_ns)
{
    struct limits *limits = ((struct lead *)arg)->limits;

    atomic_store(&limits->pace_until_ns, until_ns);
    atomic_store(&limits->pace, bytes_per_second);
}

static uint64_t
on_now_ms(void *arg)
{
    struct core *c = ((struct lead *)arg)->core;
    struct clock_view view;

    core_look_at_clock(c, &view); /* the store may have told its time by now */
    return server_clock_now_ms(c->options.clock, core_now(c));
}

static void
on_tend_branches(void *arg, bool daily)
{
    const struct node_options *o = &((struct lead *)arg)->core->options;
    struct branch_options branches = {
        .env = o->env, .store = o->store, .timeout_ns = o->lead.timeout_ns};
    struct error error = {0};
    t4_status status =
        branch_expire(&branches, &(struct branch_expiry){.deep = daily}, &error);

    if (status != T4_OK && status != T4_E_CANCELLED)
        LOG_WARN("cannot remove expired branches", "reason", error.message, NULL);
}

/* Only log this: leadership detects the new leader on its own. */
static void
on_manifest_taken(void *, const struct error *why)
{
    LOG_WARN("this server has stopped making checkpoints", "reason", why->message, NULL);
}

struct permit_wait {
    struct core *core;
    uint64_t until_ns;
};

/* The holders may be retrying in a broken store, which must not stop others' checkpoints. */
static bool
has_waited_enough(const void *arg)
{
    const struct permit_wait *w = arg;

    return w->core->stopping || !w->core->leading || core_now(w->core) >= w->until_ns;
}

static bool
take_permit(void *arg)
{
    struct core *c = ((struct lead *)arg)->core;
    const struct permit_wait w = {c, core_now(c) + 60 * SECOND};

    return usage_take_permit(c->options.guest, PERMIT_CHECKPOINT, has_waited_enough, &w);
}

static void
return_permit(void *arg)
{
    usage_return_permit(((struct lead *)arg)->core->options.guest, PERMIT_CHECKPOINT);
}

static struct checkpointer_options
checkpointer_options_of(struct lead *l, uint64_t term)
{
    const struct node_options *o = &l->core->options;

    return (struct checkpointer_options){
        .env = o->env,
        .store = o->store,
        .incarnation = l->core->identity.incarnation,
        .address = l->core->lock_address,
        .timeout_ns = o->lead.timeout_ns,
        .newest = leadership_manifest(l->core->leadership),
        .term = term,
        .generation = l->core->identity.generation,
        .wal = l->core->wal,
        .copy = {engine_copy_records, l->core->mvcc},
        .has_gap = l->has_gap,
        .read_engine = lead_read_engine,
        .read_eras = on_read_eras,
        .suspects = on_suspicion,
        .advance = lead_advance,
        .set = o->checkpoint,
        .pool = &l->core->pool,
        .metrics = &l->core->metrics,
        .arg = l,
        .covered = on_covered,
        .remembered = on_remembered,
        .filling = on_filling,
        .store_is_full = on_store_is_full,
        .held = on_held,
        .space = on_space,
        .pace = on_pace,
        .tend_branches = on_tend_branches,
        .deposed = on_manifest_taken,
        .take_permit = take_permit,
        .return_permit = return_permit,
    };
}

static void
on_make_room(void *arg, uint64_t term)
{
    struct checkpointer_options options = checkpointer_options_of(arg, term);
    struct error error = {0};
    t4_status status;

    if (options.set.interval_ns == 0 || on_held(arg))
        return;
    options.covered = NULL; /* the local log has not been replayed yet */
    options.read_eras = NULL;
    options.generation = 0; /* the store may still lack our reset entry */
    status = checkpointer_make_room(&options, &error);
    if (status != T4_OK && status != T4_E_CANCELLED)
        LOG_WARN("cannot free space in the object store", "reason", error.message, "hint",
                 error.hint, NULL);
}

/* [store thread] */
static void
start_checkpoints(struct lead *l, uint64_t term, const struct checkpoint_mark *mark)
{
    struct checkpointer_options options = checkpointer_options_of(l, term);
    struct checkpointer *c;

    if (options.set.interval_ns == 0) /* checkpoints are disabled */
        return;
    c = checkpointer_new(&options);
    checkpointer_start(c, mark);
    atomic_store(&l->checkpoints, c);
}

struct checkpointer *
lead_hold_checkpoints(struct lead *l)
{
    atomic_fetch_add(&l->checkpoint_users, 1);
    return atomic_load(&l->checkpoints);
}

void
lead_release_checkpoints(struct lead *l)
{
    atomic_fetch_sub(&l->checkpoint_users, 1);
}

struct retired_checkpointer {
    struct retired_checkpointer *next;
    struct checkpointer *checkpointer;
};

/* On the store thread, or after it has ended. */
static void
free_checkpoints(struct lead *l)
{
    struct retired_checkpointer *r = mem_alloc(sizeof *r);

    *r =
        (struct retired_checkpointer){l->retired, atomic_exchange(&l->checkpoints, NULL)};
    l->retired = r;
    while ((r = l->retired) != NULL && atomic_load(&l->checkpoint_users) == 0) {
        l->retired = r->next;
        checkpointer_free(r->checkpointer);
        mem_free(r);
    }
}

/* Only signals the thread. checkpointer_free() waits for it. */
static void
stop_checkpoints(struct lead *l)
{
    struct checkpointer *c = lead_hold_checkpoints(l);

    if (c != NULL)
        checkpointer_stop(c);
    lead_release_checkpoints(l);
}

static void
on_reseeding(void *arg)
{
    struct lead *l = arg;

    stop_checkpoints(l);
    free_checkpoints(l);
    l->has_gap = false;
    scrubbing_ask(&l->scrubbing, SCRUB_ANEW);
}

static void
on_accepted(void *arg, uint64_t index, int64_t compacted, uint64_t bytes,
            const struct chain_floor *place)
{
    struct lead *l = arg;
    struct checkpoint_mark mark = {index, bytes, *place, compacted};
    struct checkpointer *c = atomic_load(&l->checkpoints);

    l->scrubbing.end_slot = l->core->eras.slot = place->next_slot;
    if (l->core->member != NULL)
        member_stored(l->core->member, l->term, place);
    if (c != NULL)
        checkpointer_mark(c, &mark);
    else if (!atomic_load(&l->core->stopping))
        /* a built-in store has got its term, or a store was re-seeded */
        start_checkpoints(l, atomic_load(&l->core->term), &mark);
}

/* --- events, continued ---------------------------------------------------------------------- */

void
lead_announce(struct lead *l)
{
    const struct node_options *o = &l->core->options;
    const char *rule = o->store_is_built_in           ? "local (built-in store)"
                       : o->commit_rule == RULE_LOCAL ? "local (asynchronous upload)"
                       : o->clustered                 ? "members or object"
                                                      : "object";

    LOG_INFO("leading", "store", object_url(o->store), "term",
             log_u64(atomic_load(&l->core->term)).text, "revision",
             log_i64(publication_now(l->publication).revision).text, "commit_rule", rule,
             "acknowledged_when", commit_rule_meaning(rule), NULL);
    if (o->leading != NULL)
        o->leading(o->deposed_arg);
}

static t4_status
on_acquired(void *arg, const struct leadership_acquired *a, struct error *error)
{
    struct lead *l = arg;
    const struct node_options *o = &l->core->options;
    struct evaluation *e = role_take(l->role);
    t4_status status = take_the_log(l, e, a, error);
    bool behind_reset = evaluate_store_is_behind(e);

    l->has_gap = a->gap_end != 0;
    /* First, or the scrub would take the store for empty, and forget a known loss. */
    if (!a->is_detached)
        scrubbing_begin_term(&l->scrubbing, a->place.next_slot);
    if (status == T4_OK) /* within the role, so that no request sees a partial state */
        core_set_leading(l->core, true);
    role_leave(l->role);
    if (status != T4_OK)
        return status;
    /* Writes are refused until the built-in store has the reset entry, so upload now. */
    if (behind_reset)
        leadership_hurry(l->core->leadership, wal_last_index(l->core->wal));
    if (!o->store_is_built_in && !a->is_detached) {
        struct checkpoint_mark mark = {.index = a->object_frontier, .place = a->place};

        start_checkpoints(l, a->term, &mark);
    }
    lead_announce(l);
    return T4_OK;
}

/* Tells the next join what we have applied, and which checkpoint we still need. */
static void
describe_engine(struct lead *l)
{
    leadership_set_applied(l->core->leadership, publication_now(l->publication).index);
    leadership_set_base(l->core->leadership,
                        filling_is_complete(l->filling)
                            ? NULL
                            : hydration_checkpoint(l->filling->hydration));
}

/* [role] */
static t4_status
apply_chain(struct lead *l, struct evaluation *e, const struct leadership_acquired *a,
            struct error *error)
{
    struct core *c = l->core;
    t4_status status = T4_OK;

    set_generation(c, a->generation, error); /* the log has it too */
    if (atomic_exchange(&c->term, a->term) != a->term && c->hub != NULL)
        watch_hub_set_term(c->hub, a->term);
    if (!c->follows) { /* it may have begun from a checkpoint */
        publication_stage(l->publication, e->now.index, e->accounts);
        publication_advance(l->publication, e->now);
    }
    if (e->now.index >= a->object_frontier)
        return T4_OK;
    if (l->unapplied == NULL)
        status = wal_reader_open_at(c->wal, e->now.index + 1, &l->unapplied, error);
    if (status == T4_OK)
        status = recover_follow(e, l->unapplied, a->object_frontier, error);
    leases_changed(e);
    core_stir(c);
    return status;
}

static t4_status
on_followed(void *arg, const struct leadership_acquired *a, uint64_t covered,
            struct error *error)
{
    struct lead *l = arg;
    t4_status status = apply_chain(l, role_take(l->role), a, error);
    bool serves = l->core->hub != NULL;

    l->scrubbing.end_slot = a->place.next_slot;
    erasure_read_manifest(l->core->erasure);
    l->core->erasure->has_served = true;
    if (!atomic_exchange(&l->core->follows, true))
        scrubbing_begin_term(&l->scrubbing, a->place.next_slot);
    role_leave(l->role);
    if (serves)
        intake_wake(l->intake);
    publication_stored(l->publication, a->object_frontier, a->object_revision);
    if (covered > l->publication->covered && covered <= a->object_frontier) {
        l->publication->covered = covered;
        core_stir(l->core);
    }
    describe_engine(l);
    return status;
}

static void
on_attached(void *arg, const struct leadership_acquired *a)
{
    struct checkpoint_mark mark = {.index = a->object_frontier, .place = a->place};
    struct lead *l = arg;

    free_checkpoints(l);
    l->core->eras.slot = a->place.next_slot;
    l->has_gap = a->gap_end != 0;
    publication_stored(l->publication, a->object_frontier, a->object_revision);
    if (l->core->member != NULL)
        member_stored(l->core->member, a->term, &a->place);
    scrubbing_begin_term(&l->scrubbing, a->place.next_slot);
    start_checkpoints(l, a->term, &mark);
    if (leadership_is_abandoned(
            l->core->leadership)) /* lead_stop() may have come first */
        stop_checkpoints(l);
}

static void
on_diverged(void *arg, const struct error *why)
{
    divergence_raise(((struct lead *)arg)->core, why->message, false);
}

static void
on_uploaded(void *arg, uint64_t index, int64_t revision, int64_t compacted)
{
    struct lead *l = arg;

    if (l->core->options.commit_rule == RULE_OBJECT && l->core->member == NULL)
        publication_advance(l->publication,
                            (struct published){index, revision, compacted});
    publication_stored(l->publication, index, revision);
}

static void
on_deposed(void *arg, const struct error *why)
{
    struct lead *l = arg;
    const struct node_options *o = &l->core->options;

    if (l->core->member != NULL) {
        member_stored(l->core->member, l->term, NULL);
        return;
    }
    /* Refuse new requests before failing the waiting ones, or some would wait forever. */
    core_set_leading(l->core, false);
    stop_checkpoints(l);
    publication_depose(l->publication);
    core_stop_hub(l->core, ETCD_NO_LEADER);
    if (o->deposed != NULL)
        o->deposed(o->deposed_arg, why);
}

static void
on_vacant(void *arg)
{
    struct lead *l = arg;

    l->core->options.vacant(l->core->options.deposed_arg);
}

static void
on_hand_over(void *arg)
{
    struct lead *l = arg;

    l->core->options.hand_over(l->core->options.deposed_arg);
}

static void
on_lock_wanted(void *arg)
{
    const struct core *c = ((struct lead *)arg)->core;

    if (c->member != NULL)
        member_lock_wanted(c->member);
    else
        c->options.lock_wanted(c->options.deposed_arg);
}

/* During startup, node_open() returns the failure instead. */
static void
on_failed(void *arg, const struct error *error)
{
    struct lead *l = arg;

    if (atomic_load(&l->reports))
        core_fatal(l->core, error);
}

static void
on_unproven(void *arg, bool is_unproven)
{
    struct lead *l = arg;

    core_run_lease_clock(l->core, is_unproven ? 0 : UINT64_MAX);
}

static void
on_changed(void *arg)
{
    struct lead *l = arg;

    core_stir(l->core);
    if (on_store_is_full(l)) {
        struct checkpointer *c = lead_hold_checkpoints(l);

        if (c != NULL)
            checkpointer_wake(c);
        lead_release_checkpoints(l);
    }
}

/* Whatever took the lock or the manifest may have taken more. */
static void
on_loss_changed(void *arg)
{
    struct lead *l = arg;

    store_loss_set(l->core, NULL);
    if (l->core->options.scrub.interval_ns > 0)
        scrubbing_ask(&l->scrubbing, SCRUB_CHECK);
}

/* Idle guests take turns, so that together they cost no more than a few busy ones. */
static uint32_t
on_idle_rounds(void *arg)
{
    const struct node_options *o = &((struct lead *)arg)->core->options;

    return o->guest != NULL ? (o->watch->n_guests + IDLE_CHECKS - 1) / IDLE_CHECKS : 1;
}

/* --- starting ------------------------------------------------------------------------------- */

/* Leadership writes it into the lock when it takes that. */
static void
want_format(const struct core *c, struct leadership_ids *ids)
{
    uint32_t wanted = identity_wanted_format(c);

    if (wanted > ids->data_format)
        ids->data_format = wanted;
}

/* The servers of a new cluster start together, and all adopt the ids of the fastest. */
static t4_status
create_store(struct lead *l, const struct leadership_ids *own,
             struct leadership_ids *there, struct error *error)
{
    struct leadership *leadership = l->core->leadership;
    /* Only this incarnation can finish its setup after a crash. */
    t4_status status = identity_write(l->core, error);

    leadership_set_ids(leadership, own, l->core->identity.incarnation);
    if (status == T4_OK)
        status = leadership_create(leadership, error);
    return status == T4_OK ? leadership_identify(leadership, there, error) : status;
}

t4_status
lead_identify(struct lead *l, struct error *error)
{
    const struct node_options *o = &l->core->options;
    struct identity *id = &l->core->identity;
    struct leadership_options options = {
        .env = o->env,
        .store = o->store,
        .data_dir = l->core->data_dir,
        .server_dir = o->server_dir,
        .address = l->core->lock_address,
        .rule = o->commit_rule,
        .incarnation = id->incarnation,
        .set = o->lead,
        .returns = o->returns,
        .yields = o->yields,
        .built_in = o->store_is_built_in,
        .wants_majority = o->wants_majority,
        .is_probed = o->store_is_probed,
        .metrics = &l->core->metrics,
        .arg = l,
        .now_ms = on_now_ms,
        .read_eras = on_read_eras,
        .raise_format = on_raise_format,
        .rebase = on_rebase,
        .make_room = on_make_room,
        .acquired = on_acquired,
        .followed = on_followed,
        .follow_ns = o->standby != NULL ? o->standby->interval_ns : 0,
        .uploaded = on_uploaded,
        .accepted = on_accepted,
        .next_term = on_next_term,
        .attached = on_attached,
        .diverged = on_diverged,
        .reseeding = on_reseeding,
        .deposed = on_deposed,
        .vacant = o->vacant != NULL ? on_vacant : NULL,
        .hand_over = o->hand_over != NULL ? on_hand_over : NULL,
        .lock_wanted = o->lock_wanted != NULL ? on_lock_wanted : NULL,
        .failed = on_failed,
        .unproven = on_unproven,
        .changed = on_changed,
        .loss_changed = on_loss_changed,
        .idle_rounds = on_idle_rounds,
    };
    struct leadership_ids ids = {true, id->cluster_id, id->lineage, id->generation,
                                 .data_format = id->format};
    t4_status status = leadership_new(&options, &l->core->leadership, error);

    if (status != T4_OK)
        return status;
    l->scrubbing = (struct scrubbing){.core = l->core, .repair = on_damage, .arg = l};
    if (o->checkpoint.interval_ns > 0) { /* a node for one task could repair nothing */
        scrubbing_start(&l->scrubbing);
        store_loss_load(l->core);
    }
    /* A hosted database has its server's peers. The copy then brings the ids. */
    l->core->awaits_copy =
        id->fresh && o->wants_majority &&
        (o->guest != NULL ? !leadership_store_answers(o->store) : o->new_cluster_id != 0);
    if (id->fresh && !l->core->awaits_copy) {
        struct leadership_ids there;

        status = leadership_identify(l->core->leadership, &there, error);
        /* Before the directory has an identity, or a restart would not wait again. */
        if (status == T4_OK && !there.found && o->clustered)
            status = prefix_await_mark(l->core->leadership, &there, error);
        if (status == T4_OK && !there.found && o->clustered)
            status = create_store(l, &ids, &there, error);
        else if (status == T4_OK && o->clustered &&
                 (o->guest == NULL || there.has_members))
            /* It may replace a lost disk, whose last writes the store lacks. */
            status = identity_note_new_log(l->core, error);
        if (status != T4_OK)
            return status;
        if (there.found) {
            ids = there;
            id->cluster_id = there.cluster_id;
            id->lineage = there.lineage;
            id->generation = there.generation;
            id->format = there.data_format;
        }
        l->was_fresh = true;
        status = identity_write(l->core, error);
    }
    want_format(l->core, &ids);
    leadership_set_ids(l->core->leadership, &ids, id->incarnation);
    return status;
}

/* Returns false if the log has lost entries. */
static bool
give_log(struct lead *l, const struct recovered *r)
{
    struct leadership *leadership = l->core->leadership;

    if (r->needs_base)
        leadership_need_base(leadership, r->log.begins);
    if (l->filling->hydration != NULL)
        leadership_set_base(leadership, hydration_checkpoint(l->filling->hydration));
    leadership_set_applied(leadership, publication_now(l->publication).index);
    return leadership_set_log(leadership, l->core->wal, &r->log, !r->log_was_short);
}

/* Until the copy has caught up, nothing shows whether a promotion has given up its writes. */
static bool
is_new_to_standby(const struct core *c)
{
    struct leadership_recollection memory;

    return c->options.standby != nullptr &&
           leadership_recall(c->options.env, c->data_dir, &memory, nullptr) == T4_OK &&
           memory.url[0] != '\0' && strcmp(memory.url, object_url(c->options.store)) != 0;
}

t4_status
lead_start(struct lead *l, const struct recovered *r, struct error *error)
{
    struct leadership *leadership = l->core->leadership;
    struct error why = {0};
    bool is_unproven = is_new_to_standby(l->core);
    /* Reads of an older state are harmless, but not with an older set of permissions. */
    bool needs_store = l->was_fresh || r->needs_base || r->log_was_healed ||
                       r->accounts_in_doubt || r->history_in_doubt ||
                       l->core->awaits_fork ||
                       (is_unproven && l->core->options.guest == nullptr);
    uint64_t wait_ns = needs_store ? UINT64_MAX / 4 : l->core->options.store_grace_ns;

    if (r->accounts_in_doubt)
        LOG_INFO(
            "users or roles changed just before the last stop; serving nothing until "
            "the object store confirms the change",
            NULL);
    else if (r->history_in_doubt)
        LOG_INFO("a compaction ran just before the last stop; serving nothing until the "
                 "object store confirms it",
                 NULL);
    give_log(l, r);
    if (l->core->options.store_is_built_in)
        object_limit_puts(l->core->options.store, room_for_store, l);
    leadership_start(leadership);
    l->is_started = true;
    lead_start_expiry(l);
    /*
     * Set this before checking again, so that we or on_failed() see every failure.  One that has
     * ended the wait is ours alone, because the caller may step aside and start again.
     */
    atomic_store(&l->reports,
                 leadership_wait(leadership, wait_ns, NULL) != LEADERSHIP_ENDED);
    switch (leadership_wait(leadership, 0, &why)) {
    case LEADERSHIP_FOLLOWING:
    case LEADERSHIP_LEADING: return T4_OK;
    case LEADERSHIP_SEEKING:
        if (is_unproven) /* a later request opens the hosted database again */
            return error_set(error, T4_E_UNAVAILABLE,
                             "this standby has not copied it yet");
        LOG_WARN("serving what is known to be committed until this server leads: "
                 "serializable reads and watches only",
                 "waiting_for",
                 why.message[0] != '\0' ? why.message
                                        : "a response from the object store",
                 NULL);
        return T4_OK;
    default: break;
    }
    if (why.status == T4_OK)
        error_set(&why, T4_E_CANCELLED, "stopped");
    *error = why;
    return error->status;
}

void
lead_stop(struct lead *l)
{
    lead_stop_expiry(l);
    stop_checkpoints(l);
    if (!l->is_started)
        return;
    /* This also cancels pending requests.  A standby has nothing to upload. */
    leadership_stop(l->core->leadership, l->core->options.standby != NULL ? 0 : STOP_NS);
    l->is_started = false;
    stop_checkpoints(l); /* the store thread may just have started them */
}

void
lead_stop_refused(struct lead *l)
{
    leadership_await_end(l->core->leadership);
    lead_stop(l);
}

void
lead_close(struct lead *l)
{
    lead_stop_expiry(l);
    scrubbing_stop(&l->scrubbing);
    free_checkpoints(l); /* first: its thread uses leadership and filling */
    leadership_free(l->core->leadership);
    wal_reader_close(l->unapplied);
    scrubbing_free(&l->scrubbing);
    if (l->core->options.store != NULL)
        object_limit_puts(l->core->options.store, NULL, NULL);
    l->core->leadership = NULL;
}

/* --- in a cluster ------------------------------------------------------------------- */

t4_status
lead_prepare(struct lead *l, const struct recovered *r, bool is_voter,
             struct leadership_acquired *out, struct error *error)
{
    struct core *c = l->core;
    const struct identity *id = &c->identity;
    struct leadership_ids ids = {true, id->cluster_id, id->lineage, id->generation,
                                 .data_format = id->format};
    struct evaluation *e;
    t4_status status;

    status = give_log(l, r) ? T4_OK : identity_renew(c, r->lost_index, error);
    if (r->log.generation > ids.generation) /* the log learns it first */
        ids.generation = r->log.generation;
    want_format(c, &ids);
    leadership_set_ids(c->leadership, &ids, id->incarnation);
    if (status == T4_OK)
        status = leadership_prepare(c->leadership, id->format, is_voter, out, error);
    c->awaits_copy = status == T4_E_UNAVAILABLE && c->options.wants_majority;
    if (status != T4_OK && !c->awaits_copy)
        return status;
    atomic_store(&l->reports, status == T4_OK);
    erasure_read_manifest(c->erasure);
    /* It may have started from a checkpoint, and reads wait until that is published. */
    e = role_take(l->role);
    publication_stage(l->publication, e->now.index, e->accounts);
    publication_advance(l->publication, e->now);
    if (status == T4_OK)
        status = set_generation(c, out->generation, error);
    role_leave(l->role);
    return status == T4_E_NOSPACE ? T4_OK : status; /* the log has the generation too */
}

static t4_status
follow_generation(struct lead *l, const struct leadership_acquired *a,
                  struct error *error)
{
    t4_status status;

    role_take(l->role);
    status = set_generation(l->core, a->generation, error);
    role_leave(l->role);
    /* A full disk must not end a member. Its next start finds the generation in the log. */
    return status == T4_E_NOSPACE ? T4_OK : status;
}

t4_status
lead_fetch(struct lead *l, uint64_t term, bool leads, struct leadership_acquired *out,
           struct error *error)
{
    struct leadership *leadership = l->core->leadership;
    t4_status status;

    leadership_end(leadership);
    free_checkpoints(l);
    describe_engine(l);
    status = leadership_fetch(leadership, term, leads, out, error);
    return status == T4_OK ? follow_generation(l, out, error) : status;
}

t4_status
lead_finish_log(struct lead *l, uint64_t term, bool alone,
                struct leadership_acquired *out, struct error *error)
{
    t4_status status = leadership_begin_term(l->core->leadership, term, alone,
                                             identity_lost_index(l->core), out, error);

    return status == T4_OK ? follow_generation(l, out, error) : status;
}

t4_status
lead_begin_term(struct lead *l, const struct leadership_acquired *a, struct error *error)
{
    struct checkpoint_mark mark = {.index = a->object_frontier, .place = a->place};
    t4_status status = take_the_log(l, role_take(l->role), a, error);

    role_leave(l->role);
    l->term = a->term;
    l->has_gap = a->gap_end != 0;
    scrubbing_begin_term(&l->scrubbing, a->place.next_slot);
    if (status == T4_OK)
        start_checkpoints(l, a->term, &mark);
    return status;
}

t4_status
lead_begin_unfenced(struct lead *l, const struct leadership_acquired *a,
                    struct error *error)
{
    t4_status status = take_the_log(l, role_take(l->role), a, error);

    role_leave(l->role);
    l->scrubbing.end_slot = 0;
    leadership_begin_unfenced(l->core->leadership, a);
    return status;
}

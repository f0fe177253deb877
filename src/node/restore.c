/*
 * restore.c - takes a running database back to an earlier moment.
 *
 * The restore is one swap of the manifest.  Every step that can fail comes before it, except
 * for writes to the local disk.  sql-like-docs/internals/restore.md has the steps.
 *
 * The restoring thread may be blocked in the store at any step.  So a second thread watches
 * over the caller and the time for which writes wait, and cancels the restore's requests.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "base/env/file.h"
#include "base/hints.h"
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "data/hydrate/engine_copy.h"
#include "format/jump.h"
#include "node/core/disk_int.h"
#include "node/member/member_int.h"
#include "node/node_int.h"
#include "node/restore.h"
#include "node/shared_quota.h"

#define OLD_FILES_MAX 32u
#define LARGE_FILE_BYTES (UINT64_C(16) << 20)
#define POLL_NS 1000000u
#define UPLOAD_NS UINT64_C(30000000000)
#define STOP_NS UINT64_C(5000000000)
#define WATCH_NS (50 * MILLISECOND)
#define STALLED_NS (2 * SECOND)
/* How long a step may hold up the writes of a cluster, whose other servers could go on. */
#define STEP_NS (10 * SECOND)
#define SWAP_NS (5 * SECOND)

enum step {
    STEP_PREPARE, /* writes continue */
    STEP_BRIEF,   /* writes wait for a few requests */
    STEP_LONG,    /* writes wait for work that grows with the log */
    STEP_SWAP,    /* the manifest may change at any moment */
    STEP_DONE
};

struct restore {
    struct node *node;
    const struct node_restore_request *request;
    uint64_t term;
    struct checkpointer *paused;
    struct objectlog *log;
    struct moment moment;
    struct checkpoint_object checkpoint;
    struct checkpoint_restore facts;
    struct era_list eras;
    uint8_t sha[HASH_BYTES];
    bool may_have_happened; /* the swap was sent */
    bool holds_lock;        /* see suspend_votes() */

    struct object_store *store; /* a view that can be cancelled alone */
    struct thread supervisor;
    _Atomic bool has_resigned;
    /* The rest, and the pointer `log`, change only under restoring.lock. */
    enum step step;
    uint64_t held_ns;         /* since when writes wait */
    uint64_t due_ns;          /* when the step has taken too long; 0: never */
    const char *cancelled_by; /* the reason, or NULL */
};

/* --- supervision -------------------------------------------------------------------- */

static bool
is_abandoned(const struct restore *r)
{
    return r->request->is_abandoned != NULL && r->request->is_abandoned(r->request->arg);
}

/* [lock] */
static void
cancel(struct restore *r, const char *reason)
{
    if (r->cancelled_by == NULL)
        r->cancelled_by = reason;
    object_cancel(r->store);
    if (r->log != NULL)
        objectlog_stop(r->log);
}

/* The next leader fences the manifest before it serves, which decides our swap for good. */
static void
resign(struct restore *r)
{
    if (!atomic_exchange(&r->has_resigned, true))
        member_resign(r->node->core.member);
}

/* Sets is_stalled, and tells those who watch this server's health of a change. */
static void
note_stall(struct restore *r)
{
    struct restoring *s = &r->node->restoring;
    bool is_stalled;

    mutex_lock(&s->lock);
    is_stalled =
        s->view.holds_writes && core_now(&r->node->core) - r->held_ns >= STALLED_NS;
    mutex_unlock(&s->lock);
    if (atomic_exchange(&s->is_stalled, is_stalled) != is_stalled)
        core_tell_lead_change(&r->node->core);
}

static void *
supervise(void *arg)
{
    struct restore *r = arg;
    struct restoring *s = &r->node->restoring;
    const struct core *c = &r->node->core;
    uint64_t stop_ns = 0;

    for (bool is_over = false; !is_over;) {
        bool has_gone = is_abandoned(r), is_late, must_resign;
        uint64_t now = core_now(c);

        if (stop_ns == 0 && atomic_load(&c->stopping))
            stop_ns = now + STOP_NS;
        mutex_lock(&s->lock);
        is_late = c->member != NULL && r->due_ns != 0 && now >= r->due_ns;
        must_resign = is_late && r->step == STEP_SWAP;
        if (is_late)
            cancel(r, "this server cannot reach the object store");
        else if (has_gone && r->step < STEP_SWAP)
            cancel(r, "its client has given up");
        else if (stop_ns != 0 && now >= stop_ns)
            cancel(r, "the server is stopping");
        is_over = r->step == STEP_DONE || must_resign;
        if (!is_over)
            condition_wait_for(&s->ended, &s->lock, WATCH_NS);
        mutex_unlock(&s->lock);
        if (must_resign)
            resign(r);
        note_stall(r);
    }
    return NULL;
}

/* A long step is late only if the store keeps failing. */
static void
on_degraded(void *arg, const struct error *why)
{
    struct restore *r = arg;

    mutex_lock(&r->node->restoring.lock);
    if (r->step == STEP_LONG && (why == NULL || r->due_ns == 0))
        r->due_ns = why != NULL ? core_now(&r->node->core) + STEP_NS : 0;
    mutex_unlock(&r->node->restoring.lock);
}

static bool
is_cancelled(struct restore *r)
{
    bool cancelled;

    mutex_lock(&r->node->restoring.lock);
    cancelled = r->cancelled_by != NULL;
    mutex_unlock(&r->node->restoring.lock);
    return cancelled;
}

/* CANCELLED: the step must not begin. */
static t4_status
begin_step(struct restore *r, enum step step)
{
    struct restoring *s = &r->node->restoring;
    bool has_gone = step != STEP_DONE && is_abandoned(r), may_begin;
    uint64_t now = core_now(&r->node->core);

    mutex_lock(&s->lock);
    if (has_gone)
        cancel(r, "its client has given up");
    may_begin = r->cancelled_by == NULL || step == STEP_DONE;
    if (may_begin) {
        r->step = step;
        r->due_ns = step == STEP_BRIEF  ? now + STEP_NS
                    : step == STEP_SWAP ? now + SWAP_NS
                                        : 0;
        if (!s->view.holds_writes)
            r->held_ns = now;
        s->view.holds_writes = step != STEP_DONE;
        condition_broadcast(&s->ended);
    }
    mutex_unlock(&s->lock);
    return may_begin ? T4_OK : T4_E_CANCELLED;
}

void
node_restore_look(struct node *n, struct node_restore_view *out)
{
    struct restoring *s = &n->restoring;

    mutex_lock(&s->lock);
    *out = s->view;
    mutex_unlock(&s->lock);
}

/* --- checks ------------------------------------------------------------------------- */

static t4_status
check_leading(const struct restore *r, struct error *error)
{
    const struct core *c = &r->node->core;

    if (atomic_load(&c->stopping))
        return error_set(error, T4_E_UNAVAILABLE, "the server is stopping");
    if (!atomic_load(&c->leading) || c->term != r->term ||
        (c->member != NULL && !member_accepts(c->member)))
        return error_set(error, T4_E_UNAVAILABLE, "this server is not the leader");
    /* The new checkpoint would spread this server's wrong users and modules. */
    if (node_is_diverged(r->node))
        return error_set(error, T4_E_UNAVAILABLE, "%s", etcd_error_text(ETCD_DIVERGED));
    return T4_OK;
}

static t4_status
admit(const struct restore *r, struct evaluation *e, struct error *error)
{
    if (r->request->admit != NULL && !r->request->admit(r->request->arg, e))
        return error_set(error, T4_E_DENIED, "permission denied");
    if (r->request->if_revision != 0 && r->request->if_revision != e->now.revision)
        return error_set(error, T4_E_PRECONDITION,
                         "keys have changed after revision %" PRId64,
                         r->request->if_revision);
    if (mirror_is_active(e->mirror.phase) != (r->request->mirror != NULL))
        return error_set(error, T4_E_INVALID, "%s",
                         r->request->mirror != NULL ? "the mirror is already promoted"
                                                    : etcd_error_text(ETCD_IS_MIRROR));
    return check_leading(r, error);
}

static void
pause_briefly(struct node *n)
{
    mutex_lock(&n->restoring.lock);
    condition_wait_for(&n->restoring.ended, &n->restoring.lock, POLL_NS);
    mutex_unlock(&n->restoring.lock);
}

/* Waits until the store holds the log up to `index`, and notes where it continues. */
static t4_status
wait_for_store(struct restore *r, uint64_t index, struct error *error)
{
    struct node *n = r->node;
    uint64_t deadline = core_now(&n->core) + UPLOAD_NS;

    log_buffer_kick(&n->log_buffer);
    leadership_hurry(n->core.leadership, index);
    while (atomic_load(&n->publication.stored_index) < index ||
           publication_now(&n->publication).index < index) {
        if (check_leading(r, error) != T4_OK)
            return T4_E_UNAVAILABLE;
        if (is_cancelled(r))
            return T4_E_CANCELLED;
        if (core_now(&n->core) > deadline)
            return error_set(error, T4_E_TIMEOUT,
                             "the newest writes have not reached the object store");
        pause_briefly(n);
    }
    return leadership_place(n->core.leadership, &r->checkpoint.place, error);
}

/* --- while writes continue ---------------------------------------------------------- */

/*
 * Logs an empty entry that records who asked.  Its upload also raises the store's data
 * format (I15), and takes the term in a built-in store.
 */
static t4_status
log_attempt(const struct restore *r, struct evaluation *e, struct error *error)
{
    enum etcd_error refusal;

    e->origin = r->request->origin;
    if (e->origin.via == VIA_NONE)
        e->origin.via = VIA_SERVER;
    if (e->origin.name.len == 0)
        e->origin.name = slice_str("restore");
    refusal = apply_effects(e, &(struct effects){.urgent = true});
    apply_hand_over(e);
    if (refusal == ETCD_OK)
        return T4_OK;
    return error_set(error, refusal == ETCD_NO_SPACE ? T4_E_NOSPACE : T4_E_UNAVAILABLE,
                     "%s", etcd_error_text(refusal));
}

static t4_status
announce(struct restore *r, struct error *error)
{
    struct evaluation *e = role_take(&r->node->role);
    uint64_t index = e->now.index + 1;
    t4_status status = admit(r, e, error);

    if (status == T4_OK)
        status = log_attempt(r, e, error);
    node_leave_role(r->node);
    return status == T4_OK ? wait_for_store(r, index, error) : status;
}

static t4_status
open_manifest(struct restore *r, struct error *error)
{
    const struct core *c = &r->node->core;
    struct objectlog_options options = {.env = c->options.env,
                                        .store = r->store,
                                        .incarnation = c->identity.incarnation,
                                        .address = c->advertise_urls,
                                        .timeout_ns = c->options.lead.timeout_ns,
                                        .newest = leadership_manifest(c->leadership),
                                        .arg = r,
                                        .degraded = on_degraded};
    enum objectlog_found found;
    struct objectlog *log;
    t4_status status;

    /* From here on nothing else writes the manifest, so nothing that we read is retired. */
    r->paused = atomic_load(&r->node->lead.checkpoints);
    if (r->paused != NULL)
        checkpointer_pause(r->paused);
    status = objectlog_open(&options, &log, &found, error);
    mutex_lock(&r->node->restoring.lock);
    r->log = log;
    mutex_unlock(&r->node->restoring.lock);
    return status == T4_OK ? moment_check_restore(r->log, r->term, error) : status;
}

/*
 * Branches could each fill a shared quota in turn, and then all go back to that moment.  Main and
 * a reset are never refused.  Live keys and values are less than an engine needs for them.
 */
static t4_status
check_shared_quota(struct restore *r, struct history_options source, struct error *error)
{
    struct shared_quota *q = r->node->core.options.shared_quota;
    uint64_t used = node_size(r->node).used, bytes = 0;
    struct history *h = NULL;
    t4_status status;

    if (q == NULL || object_folder(r->store).id == 0 || r->step != STEP_PREPARE ||
        r->request->moment.kept != NULL)
        return T4_OK;
    source.tmp = node_temporary_dir(r->node);
    if ((status = history_open(&source, &r->request->moment, &h, error)) == T4_OK) {
        struct sst_source all = history_records(h, history_point(h)->revision);
        struct t4_slice key, value;
        struct version v;

        while ((status = all.next(all.state, &key, &value, error)) == T4_OK)
            if (record_value_decode(value, &v) && (v.flags & VERSION_TOMBSTONE) == 0)
                bytes += key.len + v.value.len;
        status = status == T4_E_NOTFOUND ? T4_OK : status;
    }
    history_close(h);
    if (status != T4_OK || bytes <= used || q->admits(q, bytes - used, true))
        return status;
    error_set(error, T4_E_NOSPACE,
              "the restored branch would exceed its database's quota");
    return error_hint(
        error,
        "unfork another branch, restore only a --prefix, or have the quota raised");
}

/* Restoring the present (a promotion) must not lose writes that arrive meanwhile. */
static bool
is_present(const struct node_restore_request *q)
{
    const struct history_moment *m = &q->moment;

    return q->foreign == NULL && m->index == 0 && m->revision == 0 && m->time_ms == 0 &&
           m->kept == NULL;
}

static struct history_options
history_of(const struct restore *r)
{
    return (struct history_options){.env = r->node->core.options.env,
                                    .log = r->log,
                                    .committed =
                                        atomic_load(&r->node->publication.stored_index)};
}

/*
 * The restore shares the files of an older checkpoint, and every server then deletes its engine,
 * which may have the only good copy of one (I16).  A reset is meant to give up the branch's
 * state.  A promotion leaves out the parent's files: the parent is down meanwhile, and keeps its disks.
 */
static t4_status
check_shared_files(struct restore *r, struct error *error)
{
    struct history_options source = history_of(r);
    struct record_copy engine = {engine_copy_records, r->node->core.mvcc};
    const struct ancestry *ancestry;
    struct checkpoint_object *base;
    uint64_t inherited;
    t4_status status;

    if (r->request->foreign != NULL || r->request->moment.kept != NULL)
        return T4_OK;
    if ((status = object_ancestry(objectlog_options(r->log)->store, &ancestry, error)) !=
        T4_OK)
        return status;
    inherited = is_present(r->request) ? ancestry_inherited(ancestry) : 0;
    base = mem_alloc(sizeof *base);
    status = history_base(&source, &r->request->moment, base, error);
    if (status == T4_OK)
        status = history_doubt_damage(
            r->log, base->index,
            run_check_checkpoint(r->log, base, inherited, &engine, error), error);
    mem_free(base);
    if (status != T4_E_CORRUPT)
        return status;
    error_wrap(error, "that moment cannot be restored whole");
    return error_hint(
        error, "nothing has changed. Choose another moment; otherwise " RECOVER_HINT);
}

static t4_status
write_runs(struct restore *r, struct error *error)
{
    struct history_options source = history_of(r);
    /* Objects above the newest checkpoint are never taken for garbage. */
    uint64_t index = objectlog_manifest(r->log)->newest.index + 1;
    t4_status status;

    if (r->request->foreign != NULL)
        return moment_write_foreign(&r->moment, r->request->foreign, r->log, r->term,
                                    index, error);
    status = check_shared_quota(r, source, error);
    if (status == T4_OK)
        status = moment_open(&r->moment, &source, &r->request->moment, error);
    if (status != T4_OK)
        return status;
    mutex_lock(&r->node->restoring.lock);
    r->node->restoring.view.revision = r->moment.point.revision;
    mutex_unlock(&r->node->restoring.lock);
    return moment_write_runs(&r->moment, r->log, r->term, index, error);
}

/* Voters could elect a leader that has not read the manifest, and continue the old state. */
static t4_status
suspend_votes(struct restore *r, struct error *error)
{
    t4_status status;

    if (r->node->core.member == NULL)
        return T4_OK;
    status = node_cluster_hold_lock(r->node, STEP_NS, error);
    r->holds_lock = status == T4_OK;
    return status;
}

/* --- while writes wait -------------------------------------------------------------- */

static t4_status
read_present(struct evaluation *e, struct system_records *out, struct error *error)
{
    struct mvcc_reader reader;
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status = mvcc_read_begin(e->core->mvcc, &reader);

    if (status == T4_OK) {
        mvcc_walk_begin(&walk, &reader, slice_str("s"), slice_of(NULL, 0), STAMP_NEWEST);
        while ((status = mvcc_walk_next(&walk, &ikey, &v)) == T4_OK)
            system_records_put(out, slice_of(ikey.data + 1, ikey.len - 1), &v.value);
        mvcc_walk_end(&walk);
        mvcc_read_end(&reader);
    }
    return status == T4_E_NOTFOUND
               ? T4_OK
               : error_set(error, status, "cannot read the storage engine: %s",
                           status_text(status));
}

static void
describe_checkpoint(struct restore *r, struct evaluation *e)
{
    const struct identity *id = &e->core->identity;
    uint64_t generation = objectlog_manifest(r->log)->generation;
    struct checkpoint_object *c = &r->checkpoint;

    CHECK(c->place.last_index == e->now.index);
    r->facts = (struct checkpoint_restore){r->moment.point.revision, e->now.revision};
    c->cluster_id = id->cluster_id;
    c->lineage = id->lineage;
    c->generation = (generation > id->generation ? generation : id->generation) + 1;
    c->term = r->term;
    c->index = ++c->place.last_index;
    c->revision =
        jump_revision((struct jump){JUMP_REPLACED_STATE, .known = e->now.revision});
    if (c->revision < r->request->min_revision)
        c->revision = r->request->min_revision;
    c->compacted = c->revision;
    if (r->request->foreign != NULL) {
        c->revision = r->request->foreign->revision;
        c->compacted = r->request->foreign->compacted;
        CHECK(c->revision > e->now.revision);
    }
    c->time_ms = apply_next_time_ms(e);
}

/* The checkpoint stands for the era's first entry. */
static void
begin_era(struct restore *r, struct core *core, struct system_records *next)
{
    const struct checkpoint_object *c = &r->checkpoint;
    struct new_era era = {&r->eras, ERA_RESTORE, .writer = core_era_writer(core)};

    core_read_eras(core, &r->eras);
    if (r->eras.n == 0) /* log_attempt() has begun the list, if the format has one */
        return;
    era.after_term = r->eras.term;
    core->options.env->random(core->options.env->state, era.id, sizeof era.id);
    eras_begin_with(
        &era, &(struct entry){c->index, c->term, c->revision, .time_ms = c->time_ms});
    system_records_put_eras(next, &r->eras);
}

/* The history after the restored moment stays readable, so its marks stay too. */
static void
keep_marks(const struct system_records *present, struct system_records *next)
{
    system_records_delete_prefix(next, MARK_PREFIX);
    for (size_t i = 0; i < present->n; i++)
        if (mark_is_key(present->at[i].key))
            system_records_put(next, present->at[i].key, &present->at[i].value);
}

/* Modules belong to the mirror, not to etcd, so they stay. */
static void
add_mirror_records(struct mirror_record record, int64_t revision,
                   const struct system_records *present, struct system_records *next)
{
    struct buffer value = {0};

    for (size_t i = 0; i < present->n; i++)
        if (script_is_key(present->at[i].key))
            system_records_put(next, present->at[i].key, &present->at[i].value);
    record.revision = revision;
    mirror_record_encode(&value, &record);
    system_records_put(next, slice_str(MIRROR_KEY),
                       &(struct t4_slice){value.data, value.len});
    buffer_free(&value);
}

static t4_status
write_checkpoint(struct restore *r, struct evaluation *e, struct error *error)
{
    struct system_records present = {0}, next = {0};
    struct system_records *past =
        r->request->foreign != NULL ? &r->request->foreign->system : &r->moment.system;
    t4_status status = read_present(e, &present, error);

    describe_checkpoint(r, e);
    if (status == T4_OK)
        status = system_records_carry_over(past, &present, r->request->with_users, &next,
                                           error);
    if (status == T4_OK && r->request->mirror != NULL)
        add_mirror_records(*r->request->mirror, r->facts.revision, &present, &next);
    if (status == T4_OK)
        keep_marks(&present, &next);
    if (status == T4_OK && r->request->foreign == NULL)
        system_records_continue(
            &next,
            &(struct merged_state){.database = object_folder(e->core->options.store),
                                   .revision = r->facts.revision,
                                   .since = r->checkpoint.revision},
            r->checkpoint.lineage);
    if (status == T4_OK && r->request->review != NULL)
        r->request->review(r->request->review_arg, &present, &next);
    if (status == T4_OK && r->request->edit != NULL)
        r->request->edit(r->request->arg, &next);
    begin_era(r, e->core, &next);
    if (status == T4_OK)
        status = moment_write_checkpoint(&r->moment, r->log, &next, &r->checkpoint,
                                         r->sha, error);
    system_records_free(&present);
    system_records_free(&next);
    return status;
}

/* The manifest may name the new checkpoint, so the old state must take no more writes. */
static t4_status
give_up(struct core *c, struct error *error)
{
    error_wrap(error, "the restore may or may not have happened");
    error_hint(error, "start the server again; t4 restore list shows the outcome");
    error->status = T4_E_UNKNOWN;
    core_set_leading(c, false);
    if (!atomic_load(&c->stopping))
        core_fatal(c, error);
    return T4_E_UNKNOWN;
}

static t4_status
leave_to_next_leader(struct restore *r, struct error *error)
{
    if (is_cancelled(r))
        error_set(error, T4_E_UNKNOWN, "%s", r->cancelled_by);
    error_wrap(error, "the restore may or may not have happened");
    LOG_WARN("giving up the lead", "reason", error->message, NULL);
    error_hint(error, "t4 restore list shows the outcome once there is a leader again");
    return error->status = T4_E_UNKNOWN;
}

/* A single server continues with the restored state in the same term. */
static t4_status
continue_alone(struct restore *r, struct evaluation *e, struct hydration *next,
               struct error *error)
{
    if (replace_state(&r->node->replacement, e, next, error) != T4_OK)
        return give_up(e->core, error);
    leadership_skip(e->core->leadership, &r->checkpoint);
    if (r->paused != NULL)
        checkpointer_restored(r->paused, &r->checkpoint);
    e->core->identity.generation = r->checkpoint.generation;
    /* A start also reads it from the manifest. */
    (void)identity_write(e->core, &(struct error){0});
    return T4_OK;
}

static t4_status
switch_over(struct restore *r, struct evaluation *e, struct error *error)
{
    struct hydration *next;
    /* A member only tries the checkpoint, so it can use the view that cancel() interrupts. */
    struct object_store *store =
        e->core->member != NULL ? r->store : e->core->options.store;
    t4_status status = filling_prepare(e->filling, store, &r->checkpoint, &next, error);

    if (status == T4_OK)
        status = disk_check_replacement(e->core, error);
    if (status == T4_OK)
        status = check_leading(r, error);
    if (status == T4_OK)
        status = leadership_expect_restore(e->core->leadership, true, error);
    if (status == T4_OK)
        status = begin_step(r, STEP_SWAP);
    r->may_have_happened = status == T4_OK;
    if (status == T4_OK)
        status = moment_publish_restore(r->log, &r->checkpoint, r->sha, r->facts,
                                        &r->eras, error);
    begin_step(r, STEP_DONE);
    if (e->core->member != NULL && (status == T4_OK || status == T4_E_UNKNOWN)) {
        hydration_free(next);
        r->paused = NULL; /* it ends with the term */
        resign(r);
        core_set_leading(e->core, false);
        return status == T4_OK ? T4_OK : leave_to_next_leader(r, error);
    }
    if (status != T4_OK) {
        hydration_free(next);
        return status == T4_E_UNKNOWN ? give_up(e->core, error) : status;
    }
    limits_wait_for_disk(&r->node->limits, DISK_WAITER_RESTORE, true);
    status = continue_alone(r, e, next, error);
    limits_wait_for_disk(&r->node->limits, DISK_WAITER_RESTORE, false);
    return status;
}

static t4_status
commit(struct restore *r, struct error *error)
{
    struct evaluation *e = role_take(&r->node->role);
    uint64_t began = core_lease_now(e->core);
    t4_status status = admit(r, e, error);

    if (status == T4_OK && (status = begin_step(r, STEP_BRIEF)) == T4_OK)
        status = wait_for_store(r, e->now.index, error);
    if (status == T4_OK && is_present(r->request) &&
        (status = begin_step(r, STEP_LONG)) == T4_OK)
        status = write_runs(r, error);
    if (status == T4_OK && (status = begin_step(r, STEP_BRIEF)) == T4_OK)
        status = write_checkpoint(r, e, error);
    if (status == T4_OK)
        status = switch_over(r, e, error);
    if (status != T4_E_UNKNOWN) /* the log and the manifest agree again */
        (void)leadership_expect_restore(e->core->leadership, false, &(struct error){0});
    if (status != T4_OK) /* keepalives had to wait */
        leases_excuse(e, began);
    node_leave_role(r->node);
    return status;
}

/* --- the old engine's files --------------------------------------------------------- */

/*
 * The kernel frees a file's blocks and cached pages at its last close, which can take
 * seconds.  So we keep the large files open, and close them once requests run again.
 */
struct old_files {
    struct job job;
    struct env *env;
    char *dir;
    uint64_t room; /* they must not fill the disk meanwhile */
    struct env_file *file[OLD_FILES_MAX];
    size_t n;
};

static void
keep_open(void *arg, const char *name)
{
    struct old_files *o = arg;
    char *path = env_path(o->dir, name);
    struct env_stat st;

    /* This also skips lock files: closing one would drop the engine's POSIX locks. */
    if (o->n < OLD_FILES_MAX && o->env->stat(o->env->state, path, &st, NULL) == T4_OK &&
        st.size >= LARGE_FILE_BYTES && st.size <= o->room &&
        o->env->open(o->env->state, path, ENV_READONLY, &o->file[o->n], NULL) == T4_OK) {
        o->room -= st.size;
        o->n++;
    }
    mem_free(path);
}

static void
close_old_files(struct job *job)
{
    struct old_files *o = container_of(job, struct old_files, job);

    for (size_t i = 0; i < o->n; i++)
        o->env->close(o->env->state, o->file[i]);
    mem_free(o->dir);
    mem_free(o);
}

/* Returns the job that closes them. */
static struct job *
keep_old_files(struct core *c)
{
    struct old_files *o = mem_alloc(sizeof *o);

    *o = (struct old_files){.job.run = close_old_files,
                            .env = c->options.env,
                            .dir = env_path(c->data_dir, "engine"),
                            .room = wal_nospace(c->wal) ? 0 : disk_free_bytes(c) / 2};
    o->env->list(o->env->state, o->dir, keep_open, o, NULL);
    return &o->job;
}

/* --- the whole restore -------------------------------------------------------------- */

/* In a cluster every server loads the checkpoint in the next term, including this one. */
static t4_status
wait_for_next_term(struct restore *r, struct error *error)
{
    struct node *n = r->node;
    uint64_t deadline = core_now(&n->core) + UPLOAD_NS;

    while (publication_now(&n->publication).index <= r->checkpoint.index) {
        if (atomic_load(&n->core.stopping) || core_now(&n->core) > deadline)
            return error_set(
                error, T4_E_UNKNOWN,
                "the restore is in the store, but the cluster does not serve it yet");
        pause_briefly(n);
    }
    return T4_OK;
}

static void
report(const struct restore *r, struct node_restored *out)
{
    *out = (struct node_restored){r->moment.point, r->facts.previous,
                                  r->checkpoint.revision};
    if (r->request->mirror != NULL) /* it logs a line of its own */
        return;
    LOG_WARN("the database was restored", "restored_revision",
             log_i64(out->point.revision).text, "previous_revision",
             log_i64(out->previous).text, "revision", log_i64(out->revision).text, NULL);
}

/* Returns false if another restore is running. */
static bool
begin(struct restore *r)
{
    const struct node_options *o = &r->node->core.options;
    struct restoring *s = &r->node->restoring;
    bool is_free;

    mutex_lock(&s->lock);
    is_free = !s->view.is_running;
    if (is_free)
        s->view = (struct node_restore_view){.is_running = true,
                                             .began_ms = env_wall_ms(o->env),
                                             .revision = r->request->moment.revision};
    mutex_unlock(&s->lock);
    if (!is_free)
        return false;
    r->store = object_view(o->store, object_folder(o->store));
    object_cancel_alone(r->store);
    thread_start(&r->supervisor, "t4-restore", supervise, r);
    return true;
}

/* Ends the supervision.  If that cancelled the restore before its swap, says why. */
static t4_status
conclude(struct restore *r, t4_status status, struct error *error)
{
    begin_step(r, STEP_DONE);
    thread_join(&r->supervisor);
    note_stall(r);
    /* The next leader removes our objects as garbage, which is no damage. */
    if (status == T4_E_CORRUPT && !r->may_have_happened &&
        check_leading(r, error) != T4_OK)
        return error_hint(error, "nothing has changed; try again");
    if (r->may_have_happened || r->cancelled_by == NULL)
        return status;
    LOG_WARN("a restore was cancelled", "reason", r->cancelled_by, NULL);
    error_set(error, T4_E_TIMEOUT, "the restore was cancelled: %s", r->cancelled_by);
    return error_hint(error, "nothing has changed; try again");
}

static void
end(struct restore *r)
{
    struct restoring *s = &r->node->restoring;

    object_close(r->store);
    mutex_lock(&s->lock);
    s->view = (struct node_restore_view){0};
    condition_broadcast(&s->ended);
    mutex_unlock(&s->lock);
}

t4_status
node_restore(struct node *n, const struct node_restore_request *request,
             struct node_restored *out, struct error *error)
{
    struct restore r = {.node = n, .request = request, .term = n->core.term};
    struct job *closing;
    t4_status status;

    if (n->core.leadership == NULL)
        return error_set(error, T4_E_INVALID,
                         "this database has no store, and so no history");
    if ((status = thread_reserve(1, error)) != T4_OK) /* its supervisor */
        return status;
    if (!begin(&r)) {
        thread_release();
        return error_set(error, T4_E_BUSY, "another restore is running");
    }
    status = announce(&r, error);
    lead_hold_checkpoints(&n->lead); /* a leader by votes starts them before it uploads */
    if (status == T4_OK)
        status = open_manifest(&r, error);
    if (status == T4_OK)
        status = check_shared_files(&r, error);
    if (status == T4_OK && !is_present(request))
        status = write_runs(&r, error);
    closing = keep_old_files(&n->core);
    if (status == T4_OK)
        status = suspend_votes(&r, error);
    if (status == T4_OK)
        status = commit(&r, error);
    status = conclude(&r, status, error);
    if (status == T4_OK && n->core.member != NULL)
        status = wait_for_next_term(&r, error);
    if (r.holds_lock)
        node_cluster_release_lock(n);
    if (status == T4_OK)
        report(&r, out);
    if (r.paused != NULL && (status != T4_E_UNKNOWN || node_leads(n)))
        checkpointer_resume(r.paused);
    lead_release_checkpoints(&n->lead);
    moment_close(&r.moment);
    objectlog_close(r.log);
    if (status == T4_OK) /* after a failure, the node may have no workers left */
        workers_submit(n->whole_state.worker, closing);
    else
        closing->run(closing);
    end(&r);
    return status;
}

void
restore_stop(struct node *n)
{
    struct restoring *s = &n->restoring;

    mutex_lock(&s->lock);
    while (s->view.is_running)
        if (!condition_wait_for(&s->ended, &s->lock, STOP_NS))
            object_cancel(n->core.options.store);
    mutex_unlock(&s->lock);
}

void
node_checkpoint(struct node *n, uint64_t bytes, uint64_t timeout_ns)
{
    struct checkpointer *c = lead_hold_checkpoints(&n->lead);

    if (c != NULL)
        checkpointer_hurry(c, bytes, timeout_ns);
    lead_release_checkpoints(&n->lead);
}

void
node_forget(struct node *n, const struct forgetting *request)
{
    struct checkpointer *c = lead_hold_checkpoints(&n->lead);

    if (c != NULL)
        checkpointer_forget(c, request);
    lead_release_checkpoints(&n->lead);
}

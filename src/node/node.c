/*
 * node.c - assembles a node's parts, and starts and stops them in order.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/node.h"

#include "base/env/pages.h"
#include "base/memory.h"
#include "base/shortage.h"
#include "base/units.h"
#include "base/usage/usage.h"
#include "node/core/disk_int.h"
#include "node/member/member_int.h"
#include "node/node_int.h"
#include "node/shared_quota.h"

/* What an opening needs: t4-sync, t4-watch, t4-store or t4-apply, and one t4-hydrate. */
#define OPENING_THREADS 4u
#define OPENING_FILES 16u
#define OPENING_BYTES (8 * MIB)

/* --- the parts ------------------------------------------------------------------------------ */

static void
check_store(void *node)
{
    scrubbing_ask(&((struct node *)node)->lead.scrubbing, SCRUB_CHECK);
}

/* Each part is given those below it, and knows no others. */
static void
connect(struct node *n)
{
    struct core *core = &n->core;

    n->filling = (struct filling){
        .core = core, .engine_work = &n->engine_work, .publication = &n->publication};
    n->scripting = (struct scripting){
        .core = core, .filling = &n->filling, .publication = &n->publication};
    n->evaluation = (struct evaluation){.role = &n->role,
                                        .scripting = &n->scripting,
                                        .core = core,
                                        .engine_work = &n->engine_work,
                                        .filling = &n->filling,
                                        .limits = &n->limits,
                                        .publication = &n->publication,
                                        .log_buffer = &n->log_buffer};
    n->evaluation.rehearsals = (struct rehearsals){.core = core,
                                                   .publication = &n->publication,
                                                   .role = &n->role,
                                                   .resubmit = intake_resubmit,
                                                   .left_role = intake_wake};
    n->role.evaluation = &n->evaluation;
    n->intake = (struct intake){.core = core,
                                .role = &n->role,
                                .engine_work = &n->engine_work,
                                .filling = &n->filling,
                                .limits = &n->limits,
                                .log_buffer = &n->log_buffer};
    n->sync = (struct sync){.core = core,
                            .limits = &n->limits,
                            .log_buffer = &n->log_buffer,
                            .publication = &n->publication,
                            .intake = &n->intake};
    n->engine_thread = (struct engine_thread){.core = core,
                                              .engine_work = &n->engine_work,
                                              .limits = &n->limits,
                                              .intake = &n->intake};
    n->keeper = (struct keeper){.core = core,
                                .filling = &n->filling,
                                .limits = &n->limits,
                                .publication = &n->publication,
                                .intake = &n->intake,
                                .role = &n->role,
                                .checkpoints = &n->lead.checkpoints,
                                .checkpoint_users = &n->lead.checkpoint_users,
                                .next_expiry_ns = &n->evaluation.next_expiry_ns,
                                .must_count = &n->evaluation.prefixes.is_unsettled,
                                .receipts_left = &n->evaluation.receipts,
                                .modules_swept = &n->evaluation.modules_swept};
    n->erasure = (struct erasure){.core = core,
                                  .filling = &n->filling,
                                  .limits = &n->limits,
                                  .publication = &n->publication,
                                  .intake = &n->intake,
                                  .scripting = &n->scripting};
    n->replacement = (struct replacement){
        .sync = &n->sync, .engine_thread = &n->engine_thread, .keeper = &n->keeper};
    n->lead = (struct lead){.core = core,
                            .intake = &n->intake,
                            .replacement = &n->replacement,
                            .role = &n->role,
                            .filling = &n->filling,
                            .limits = &n->limits,
                            .publication = &n->publication};
    n->self_test =
        (struct self_test){.core = core, .suspect_loss = check_store, .arg = n};
    n->whole_state = (struct whole_state){.core = core,
                                          .filling = &n->filling,
                                          .publication = &n->publication,
                                          .engine_work = &n->engine_work};
    mutex_init(&n->whole_state.lock);
}

static struct node *
assemble(const struct node_options *o)
{
    struct node *n = pages_zalloc(sizeof *n);

    connect(n);
    core_init(&n->core, o);
    checking_init(&n->checking, &n->core);
    if (o->clustered) {
        CHECK(o->store != NULL && !o->store_is_built_in && o->commit_rule == RULE_OBJECT);
        n->core.member = member_new(n);
        n->core.confirm = member_confirm;
    }
    engine_work_init(&n->engine_work);
    limits_init(&n->limits, &n->core, &n->filling, &n->intake.stalled);
    publication_init(&n->publication, &n->core, &n->engine_work);
    log_buffer_init(&n->log_buffer);
    scripting_init(&n->scripting);
    evaluation_init(&n->evaluation);
    mutex_init(&n->role.lock);
    intake_init(&n->intake);
    sync_init(&n->sync);
    keeper_init(&n->keeper);
    erasure_init(&n->erasure);
    mutex_init(&n->keys.lock);
    mutex_init(&n->replacement.lock);
    mutex_init(&n->restoring.lock);
    condition_init(&n->restoring.ended);
    self_test_init(&n->self_test);
    return n;
}

static void
release(struct node *n)
{
    rehearsals_stop(&n->evaluation.rehearsals); /* a cold read may turn into a long one */
    if (n->workers != NULL)
        workers_free(n->workers);
    rehearsals_free(&n->evaluation.rehearsals);
    if (n->core.hub != NULL) /* first: it uses filling, the log and mvcc */
        watch_hub_free(n->core.hub);
    self_test_free(&n->self_test);
    lead_close(&n->lead);
    member_free(n->core.member);
    checking_free(&n->checking);
    erasure_free(&n->erasure);
    filling_free(&n->filling); /* it writes to mvcc */
    whole_state_close(&n->whole_state);
    core_free(&n->core);
    buffer_free(&n->keys.progress.next);
    mutex_destroy(&n->keys.lock);
    mutex_destroy(&n->replacement.lock);
    mutex_destroy(&n->restoring.lock);
    condition_destroy(&n->restoring.ended);
    keeper_free(&n->keeper);
    intake_free(&n->intake);
    mutex_destroy(&n->role.lock);
    evaluation_free(&n->evaluation);
    scripting_free(&n->scripting);
    log_buffer_free(&n->log_buffer);
    publication_free(&n->publication);
    limits_free(&n->limits);
    engine_work_free(&n->engine_work);
    mem_free(n);
}

/* --- starting ------------------------------------------------------------------------------- */

static void
hub_failed(void *arg, const struct error *error)
{
    core_fatal(arg, error);
}

/* A follower or a mirror is always a little behind the server that takes the writes. */
static bool
has_newest(void *arg)
{
    const struct node *n = container_of(arg, struct node, core);

    return !n->core.is_mirror && n->core.options.standby == NULL &&
           node_cluster_leader(n) == n->core.identity.member_id;
}

static void
pace_writers(void *arg, uint64_t per_second)
{
    struct node *n = container_of(arg, struct node, core);

    watch_rate_set(&n->limits.own_watchers, per_second, core_now(&n->core));
    metric_add(&n->core.metrics, METRIC_WATCH_PACINGS, per_second > 0);
}

static void
start_hub(struct node *n)
{
    struct published now = publication_now(&n->publication);
    struct watch_hub_options options = {
        .wal = n->core.wal,
        .mvcc = n->core.mvcc,
        .header = {n->core.identity.cluster_id, n->core.identity.member_id, n->core.term,
                   0},
        .progress_interval_ns = n->core.options.database.watch_progress_ns,
        .fragment_bytes = n->core.options.requests.max_bytes + 512 * 1024,
        .watchers_per_stream = 100000,
        .stream_backlog_bytes = 1 * MIB,
        .memory_bytes = n->core.options.watch_bytes,
        .revision_bytes = usage_limit(usage_clients(n->core.usage, n->core.options.guest),
                                      USAGE_WORK_MEMORY),
        .scan_bytes = 4 * MIB,
        .scan_records = 2000,
        .pace_ns = 100000,
        .max_lag_ns = n->core.options.database.watch_max_lag_ns,
        .pace_writers = pace_writers,
        .env = n->core.options.env,
        .metrics = &n->core.metrics,
        .fetch = filling_fetch,
        .range_ready = filling_hub_range_ready,
        .fetch_arg = &n->filling,
        .failed = hub_failed,
        .has_newest = has_newest,
        .failed_arg = &n->core,
    };

    n->core.hub = watch_hub_new(&options);
    watch_hub_publish(n->core.hub, now.index, now.revision, now.compacted);
    watch_hub_start(n->core.hub);
    divergence_show_to_parts(&n->core);
}

/*
 * A busy server fills one memtable while it flushes another and sorts a checkpoint.  Small
 * memtables would leave the pool's blocks mostly empty.
 */
static void
fit_pool(struct core *c)
{
    uint64_t memtable = c->options.database.memtable_bytes;

    blocks_init(&c->pool, memtable >= 8 * POOL_BLOCK_BYTES ? 3 * memtable : 0);
}

/* Opens a new or existing data directory and recovers its state. */
static t4_status
open_state(struct node *n, struct recovered *recovered, struct error *error)
{
    const struct node_options *o = &n->core.options;
    /* Lock first, so that we never touch a directory that another server is using. */
    t4_status status = identity_open(&n->core, error);
    enum old_engine old = OLD_ENGINE_KEEP;
    bool is_wrong = false;

    if (status == T4_OK) {
        disk_fit(&n->core);
        status = catchup_switch(&n->core, error);
    }
    if (status == T4_OK)
        status = divergence_open(&n->core, &is_wrong, error);
    if (status != T4_OK)
        return status;
    identity_warn_of_foreign_data(&n->core);
    fit_pool(&n->core);
    /* A server that could not accept writes must not depose one that does. */
    if (n->core.identity.fresh && o->store != NULL && !o->store_is_built_in)
        status = disk_check_new_log(&n->core, error);
    if (status != T4_OK)
        return status;
    whole_state_open(&n->whole_state);
    erasure_load(&n->erasure);
    /*
     * Log segments carry the ids, so settle them first. A new directory adopts the
     * store's.
     */
    if (o->store != NULL)
        status = lead_identify(&n->lead, error);
    else if (n->core.identity.fresh)
        status = identity_write(&n->core, error);
    /* Discard the engine if it may hold entries that the surviving history lacks. */
    n->core.awaits_fork =
        core_history_was_doomed(&n->core) || o->lead.discard_divergent_tail;
    if (o->store != NULL && is_wrong)
        old = OLD_ENGINE_DAMAGED;
    else if (o->store != NULL && (n->core.awaits_fork || n->core.identity.copied))
        old = OLD_ENGINE_SET_ASIDE;
    if (status == T4_OK)
        status = core_open_engine(&n->core, old, error);
    if (status == T4_OK && is_wrong)
        status = divergence_emptied(&n->core, error);
    if (status == T4_OK) {
        struct evaluation *e = role_take(&n->role);

        status = recover(e, recovered, error);
        apply_follow_time(e);
        role_leave(&n->role);
    }
    return status;
}

/* With a store we must acquire leadership. Without one there can be no rival. */
static t4_status
take_lead(struct node *n, const struct recovered *recovered, struct error *error)
{
    bool alone = n->core.leadership == NULL;

    atomic_store(&n->core.leading, alone);
    metric_set(&n->core.metrics, METRIC_LEADER_CHANGES, alone);
    if (n->core.member != NULL)
        return member_open(n->core.member, recovered, error);
    return alone ? T4_OK : lead_start(&n->lead, recovered, error);
}

static void
attach_to_quota(struct shared_quota *q, struct node *n)
{
    if (q != NULL)
        q->attach(q, n);
}

/* Starts the serving threads. We hold the role, so a late join with the store waits. */
static void
serve(struct node *n)
{
    struct evaluation *e = role_take(&n->role);

    n->workers = workers_new_shared(&(struct workers_options){
        "t4-worker", .threads = n->core.options.database.workers, .spare = 1,
        .waiting = USAGE_LONG_READS, .time = USAGE_READ_TIME});
    whole_state_start(&n->whole_state);
    if (n->core.member != NULL)
        mvcc_start_running_hash(n->core.mvcc, e->now.index);
    intake_start(&n->intake);
    /* The keeper and the first request read these. */
    leases_changed(e);
    limits_measure(&n->limits);
    attach_to_quota(n->core.options.shared_quota, n);
    /* The sync thread publishes to the hub, and the other two threads need both. */
    start_hub(n);
    sync_start(&n->sync);
    engine_thread_start(&n->engine_thread);
    erasure_start(&n->erasure);
    keeper_start(&n->keeper);
    /* Last, because it wakes the hub and the engine thread. */
    filling_start(&n->filling);
    role_leave(&n->role);
}

t4_status
node_reserve(unsigned more_threads, struct error *error)
{
    if (shortage_of(RESOURCE_MEMORY) || !shortage_has_memory(OPENING_BYTES))
        return shortage_error(RESOURCE_MEMORY, error);
    if (!shortage_has_files(OPENING_FILES))
        return shortage_error(RESOURCE_FILES, error);
    return thread_reserve(OPENING_THREADS + more_threads, error);
}

t4_status
node_open(const struct node_options *o, struct node **out, struct error *error)
{
    struct node *n = assemble(o);
    struct recovered recovered = {0};
    t4_status status = open_state(n, &recovered, error);

    *out = NULL;
    n->whole_state.acknowledged_to =
        recovered.log_was_short ? UINT64_MAX : recovered.log.last_index;
    if (status == T4_OK)
        status = take_lead(n, &recovered, error);
    /*
     * Upgrade last, so that older versions can still open the directory after a failure.
     */
    if (status == T4_OK) {
        role_take(&n->role); /* the store thread may be writing the identity, too */
        status = identity_upgrade(&n->core, error);
        role_leave(&n->role);
    }
    if (status != T4_OK && succession_accept(&n->core, error)) {
        struct node_options anew = *o;

        anew.new_member_id = n->core.identity.member_id;
        lead_stop_refused(&n->lead);
        release(n);
        return node_open(&anew, out, error);
    }
    if (status != T4_OK) {
        lead_stop(&n->lead);
        core_explain_engine_aside(&n->core, error);
        release(n);
        return status;
    }
    serve(n);
    *out = n;
    return T4_OK;
}

/* --- stopping ------------------------------------------------------------------------------- */

void
node_stop(struct node *n)
{
    bool has_threads;

    atomic_store(&n->core.stopping, true);
    restore_stop(n);
    scrubbing_stop(&n->lead.scrubbing);
    self_test_stop(&n->self_test);
    erasure_stop(&n->erasure);
    if (n->core.member != NULL)
        member_stop(n->core.member);
    if (n->core.options.standby !=
        NULL) /* it applies entries, so it needs the engine thread */
        lead_stop(&n->lead);
    checking_stop(&n->checking);
    has_threads = replace_close(&n->replacement);
    /* Refuse new requests, then stop the threads that submit internal ones. */
    intake_close(&n->intake);
    scripting_close(&n->scripting);
    if (has_threads) {
        keeper_stop(&n->keeper);
        engine_thread_stop(&n->engine_thread);
    }
    /* Stopping evaluation fixes the end of the log. Write it, then upload it. */
    intake_stop(&n->intake);
    if (has_threads)
        sync_stop(&n->sync);
    deferred_wait(&n->sync.commit);
    lead_stop(&n->lead);
    filling_stop(&n->filling);
    /* Nothing can complete now, so fail the requests that still wait. */
    publication_refuse(&n->publication);
    engine_thread_refuse(&n->engine_thread);
    core_stop_hub(&n->core, ETCD_STOPPED);
    /* Workers go last: their jobs may be blocked on hydration until filling_stop(). */
    rehearsals_stop(&n->evaluation.rehearsals);
    scripting_stop(&n->scripting);
    whole_state_stop(&n->whole_state);
    atomic_store(&n->core.stopped, true);
    workers_drain(n->workers); /* the pool stays, for transports that still have calls */
}

void
node_release_lock_at_stop(struct node *n)
{
    if (n->core.leadership != NULL)
        leadership_release_at_stop(n->core.leadership);
}

bool
node_has_stopped(const struct node *n)
{
    return atomic_load_explicit(&n->core.stopped, memory_order_relaxed);
}

void
node_close(struct node *n)
{
    attach_to_quota(n->core.options.shared_quota, NULL);
    release(n);
}

/* --- requests ------------------------------------------------------------------------------- */

void
node_submit(struct node *n, struct node_request *r)
{
    if (r->op != NODE_SCRIPT) /* a call comes here after each attempt */
        r->awaited_compaction = 0;
    if (r->op == NODE_LEASE_REVOKE)
        r->lease.is_ending = false;
    r->was_cold = false;
    r->rehearsal = NULL;
    intake_submit(&n->intake, r);
}

void
node_on_expiry(struct node *n, node_followers_heard *fn, void *arg)
{
    mutex_lock(&n->keeper.lock);
    n->keeper.followers_heard = fn;
    n->keeper.followers_arg = arg;
    mutex_unlock(&n->keeper.lock);
}

void
node_when_compacted(struct node *n, struct node_request *r)
{
    r->op = NODE_COMPACT;
    engine_work_add(&n->engine_work, r);
}

void
node_hold_sync(struct node *n, bool hold)
{
    log_buffer_hold(&n->log_buffer, hold);
}

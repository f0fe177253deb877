/*
 * keeper.c - the keeper thread. It runs a table of chores when one of them asks for it, and
 * four times a second for a while after core_stir().
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "log/leadership/readers.h"
#include "node/core/request_int.h"
#include "node/keeper/erasure_int.h"
#include "node/keeper/upkeep_int.h"
#include "node/member/member_int.h"

#define LOOK_NS (SECOND / 4)
#define STIRRED_NS (6 * SECOND) /* longer than a wait for proof of leadership */
#define REST_NS (60 * SECOND)   /* nothing tells us when others fill the disk */
#define FEW_NS (5 * SECOND)     /* a few writes wait this long for a look */
#define FEW_WRITES 32u
#define TRIM_NS (10 * SECOND)
#define REMAINDERS_NS (60 * SECOND)

/* --- chores that always run ----------------------------------------------------------------- */

/* Times out requests that wait for proof of leadership or for part of the checkpoint. */
static uint64_t
end_waits(struct keeper *k, uint64_t)
{
    if (k->core->leadership != NULL)
        leadership_tick(k->core->leadership);
    if (k->filling->hydration != NULL)
        hydration_tick(k->filling->hydration);
    return REST_NS;
}

/*
 * Tells watchers of a single server's health when it changes. While the store fails, we ask
 * for proof of leadership, which stops the lease clock. Writes alone would not ask.
 */
static uint64_t
notice_outage(struct keeper *k, uint64_t)
{
    struct leadership_view store;
    bool works;

    if (k->core->leadership == NULL || k->core->member != NULL)
        return REST_NS;
    leadership_look(k->core->leadership, &store);
    if (store.degraded)
        core_is_proven(k->core);
    works = store.state == LEADERSHIP_LEADING || store.state == LEADERSHIP_FOLLOWING;
    if (works != k->has_worked)
        core_tell_lead_change(k->core);
    k->has_worked = works;
    return store.degraded ? LOOK_NS : REST_NS;
}

static uint64_t
forecast_disk(struct keeper *k, uint64_t now)
{
    return outage_look(&k->outage, k->core, now) ? FEW_NS : REST_NS;
}

/* So that the log tells of a hung or slow disk, even if nobody asks for our health. */
static uint64_t
watch_disk(struct keeper *k, uint64_t)
{
    struct disk_view disk;

    limits_look_at_disk(k->limits, &disk);
    return disk.pending_ns > 0 ? SECOND : REST_NS;
}

static uint64_t
follow_loss(struct keeper *k, uint64_t now)
{
    bool waits = core_writes_await_repair(k->core);

    core_pause_leases(k->core, waits);
    store_loss_save(k->core);
    waits |= intake_release_held(k->intake, now);
    waits |= publication_release_held(k->publication, now);
    return waits ? LOOK_NS : REST_NS;
}

static uint64_t
follow_manifest(struct keeper *k, uint64_t)
{
    erasure_read_manifest(k->core->erasure);
    return REST_NS;
}

/* So that an idle server has followed a step by the time of its next write. */
static uint64_t
watch_clock(struct keeper *k, uint64_t)
{
    struct clock_view view;

    core_look_at_clock(k->core, &view);
    return REST_NS;
}

static uint64_t
notice_writers(struct keeper *k, uint64_t now)
{
    uint64_t last = wal_last_index(k->core->wal);

    if (now - k->last_look_ns < LOOK_NS) /* other chores may run much more often */
        return REST_NS;
    k->has_writers = last != k->last_index;
    k->last_index = last;
    k->last_look_ns = now;
    return REST_NS;
}

/* Slows hydration while clients are writing, to leave the disk to them. */
static uint64_t
pace_filling(struct keeper *k, uint64_t)
{
    if (filling_is_complete(k->filling))
        return REST_NS;
    mvcc_install_gently(k->core->mvcc, k->has_writers);
    if (k->core->hub != NULL) /* it may have a fetch to retry */
        watch_hub_wake(k->core->hub);
    return LOOK_NS;
}

static uint64_t
trim_memory(struct keeper *k, uint64_t now)
{
    if (now - k->last_trim_ns >= TRIM_NS) {
        k->last_trim_ns = now;
        /* Blocks may have come back after the last trim. */
        k->must_trim = blocks_trim(&k->core->pool) || now - k->stirred_ns < STIRRED_NS;
    }
    return k->must_trim ? k->last_trim_ns + TRIM_NS - now : REST_NS;
}

/* A slow writer would otherwise fill its memtable for days, and keep all of that log. */
static uint64_t
flush_checkpointed(struct keeper *k, uint64_t)
{
    uint64_t covered = atomic_load(&k->publication->covered);

    if (covered > k->flushed_for && covered > mvcc_flushed_index(k->core->mvcc))
        reclaim_memtable(k);
    k->flushed_for = covered;
    return REST_NS;
}

static void
compact_done(struct node_request *r)
{
    struct keeper *k = container_of(r, struct keeper, compact.request);

    if (r->error == ETCD_OK || r->error == ETCD_COMPACTED)
        atomic_store(&k->compacted_to, r->compact.revision);
    else
        LOG_WARN("an automatic compaction failed; retrying", "reason",
                 etcd_error_text(r->error), NULL);
    own_request_over(&k->compact);
}

/* Starts automatic compactions. While another server leads, it only takes samples. */
static uint64_t
compact(struct keeper *k, uint64_t now)
{
    const struct database_settings *set = &k->core->options.database;
    int64_t done, revision, to;
    uint64_t due_ns;

    if (set->compaction_retention == 0)
        return REST_NS;
    if (own_request_is_under_way(&k->compact))
        return LOOK_NS;
    done = atomic_exchange(&k->compacted_to, 0);
    revision = publication_now(k->publication).revision;
    mutex_lock(&k->lock);
    if (done > 0)
        compactor_done(&k->compactor, now, done);
    to = compactor_tick(&k->compactor, now, revision,
                        atomic_load(&k->core->leading) && !k->core->is_mirror);
    due_ns = k->compactor.due_ns;
    mutex_unlock(&k->lock);
    if (to == 0)
        return due_ns > now + LOOK_NS ? due_ns - now : LOOK_NS;
    LOG_INFO("compacting automatically", "revision", log_i64(to).text, "mode",
             set->compaction_mode == COMPACTION_REVISION ? "revision" : "periodic", NULL);
    k->compact.request.compact.revision = to;
    k->compact.request.compact.physical = false;
    intake_submit_own(k->intake, &k->compact, NODE_COMPACT, compact_done);
    return LOOK_NS;
}

/* The members of a cluster raise it with the lock (member_step.c), and only retry here. */
static uint64_t
raise_format(struct keeper *k, uint64_t)
{
    struct core *c = k->core;
    struct format_holds *holds = c->options.format_holds;
    uint32_t wanted = c->member != NULL ? c->owed_format : identity_wanted_format(c);
    struct error error = {0};
    t4_status status = T4_OK;

    if (holds == NULL || c->options.database.data_format != 0 || c->awaits_copy)
        return REST_NS;
    if (wanted > c->identity.format && atomic_load(&c->leading)) {
        if (!role_try(k->role)) /* its holder may be waiting for us to stop */
            return 10 * MILLISECOND;
        status = identity_raise(c, wanted, &error);
        if (status == T4_OK && c->leadership != NULL && c->member == NULL)
            leadership_require_format(c->leadership, wanted);
        role_leave(k->role);
        intake_wake(k->intake);
    }
    if (status != T4_OK) {
        LOG_WARN("cannot raise the data format; retrying", "reason", error.message, NULL);
        return REST_NS;
    }
    if (c->identity.format < DATA_FORMAT_NEWEST)
        return FEW_NS;
    if (c->options.guest == NULL)
        holds->are_over = true;
    return REST_NS;
}

/* --- chores of the leader ------------------------------------------------------------------- */

static uint64_t
prepare_segment(struct keeper *k, uint64_t)
{
    struct error error;
    t4_status status = T4_OK;

    /* Without the folder this would fail, and our exit would lose the last copy of the data. */
    if (!limits_find_log(k->limits))
        return SECOND;
    wal_grow_to(k->core->wal, limits_used(k->limits));
    if (wal_wants_segment(k->core->wal))
        status = wal_prepare(k->core->wal, &error);
    /* The folder has gone since that look, or is being emptied.  The next look reports it. */
    if (status == T4_E_NOTFOUND && k->core->options.store_is_built_in)
        return SECOND;
    if (status != T4_OK && status != T4_E_NOSPACE) {
        error_wrap(&error, "cannot prepare a segment of the log");
        core_fatal(k->core, &error);
    }
    return REST_NS;
}

/*
 * Deletes old log segments that recovery no longer needs, keeping keep_bytes for watches.
 * The memory engine needs the whole log at every start.  What a voter lacks stays longer, until
 * a copy of the engine would be cheaper for it.  Neither keeps what the store has given up.
 */
static uint64_t
drop_segments(struct keeper *k, uint64_t)
{
    uint64_t covered = atomic_load(&k->publication->covered),
             flushed = mvcc_flushed_index(k->core->mvcc);
    const struct node_options *o = &k->core->options;
    uint64_t unneeded = covered < flushed ? covered : flushed, everywhere = UINT64_MAX;
    bool is_low = atomic_load(&k->limits->disk_low);
    t4_status status;
    struct error error;

    if (covered == 0 || erasure_log_hold(k->core, is_low) != NULL)
        return REST_NS;
    core_save_eras(k->core, flushed);
    status = wal_drop_below(k->core->wal, erasure_allow(k->core->erasure, unneeded), 0,
                            &error);
    if (k->core->member != NULL && !is_low)
        everywhere = k->core->member->on_all_voters;
    if (status == T4_OK && everywhere <= unneeded) {
        status = wal_drop_below(k->core->wal, unneeded,
                                o->wal.keep_bytes + limits_used(k->limits), &error);
        unneeded = everywhere - (everywhere > 0); /* the leader needs that entry's term */
    }
    if (status == T4_OK)
        status = wal_drop_below(k->core->wal, unneeded, is_low ? 0 : o->wal.keep_bytes,
                                &error);
    if (status != T4_OK)
        LOG_WARN("cannot delete an old segment of the log", "reason", error.message,
                 NULL);
    return REST_NS;
}

/* Recompute every time: another thread may have set the flag while we cleared it. */
static uint64_t
look_at_space(struct keeper *k, uint64_t now)
{
    atomic_store(&k->limits->wal_full, wal_nospace(k->core->wal));
    limits_settle_space(k->limits);
    reclaim_space(k, now);
    if (atomic_load(&k->limits->disk_full))
        return LOOK_NS;
    return atomic_load(&k->limits->disk_low) ? SECOND : REST_NS;
}

static void
note_outcome(struct node_request *r)
{
    struct own_request *o = container_of(r, struct own_request, request);

    atomic_store(&o->has_failed, r->error != ETCD_OK);
    own_request_over(o);
}

/* The time up to which no keepalive is still on its way from a follower. */
static uint64_t
followers_heard(struct keeper *k, uint64_t wanted, uint64_t now)
{
    mutex_lock(&k->lock);
    if (k->followers_heard != NULL)
        now = k->followers_heard(k->followers_arg, wanted, now);
    mutex_unlock(&k->lock);
    return now;
}

static uint64_t
expire_leases(struct keeper *k, uint64_t now)
{
    uint64_t expiry = atomic_load_explicit(k->next_expiry_ns, memory_order_relaxed);

    if (expiry == 0)
        return REST_NS;
    now = core_lease_now(k->core);
    if (expiry > now)
        return expiry - now + MILLISECOND;
    /* Only a proven leader may expire a lease. Asking also requests the proof. */
    if (!core_is_proven(k->core))
        return SECOND / 8;
    now = followers_heard(k, expiry, now);
    if (expiry <= now && !own_request_is_under_way(&k->expire)) {
        k->expire.request.expire.due_ns = now;
        intake_submit_own(k->intake, &k->expire, NODE_INTERNAL_EXPIRE, note_outcome);
    }
    /* More may be due: come back when these are decided. */
    return atomic_load(&k->expire.has_failed) ? LOOK_NS : 2 * MILLISECOND;
}

/* Logs remaining TTLs, so that a restart does not reset a long lease to its full time. */
static uint64_t
log_remainders(struct keeper *k, uint64_t now)
{
    if (atomic_load_explicit(k->next_expiry_ns, memory_order_relaxed) == 0)
        return REST_NS;
    if (now - k->last_remainders_ns < REMAINDERS_NS)
        return k->last_remainders_ns + REMAINDERS_NS - now;
    k->last_remainders_ns = now;
    intake_submit_own(k->intake, &k->remainders, NODE_INTERNAL_REMAINDERS, note_outcome);
    return REST_NS;
}

/* Each request counts for a millisecond, and the pause leaves the role to clients. */
static uint64_t
count_prefixes(struct keeper *k, uint64_t now)
{
    if (!atomic_load(k->must_count))
        return REST_NS;
    if (atomic_load(&k->count.has_failed) && now - k->last_count_ns < LOOK_NS)
        return LOOK_NS;
    k->last_count_ns = now;
    intake_submit_own(k->intake, &k->count, NODE_INTERNAL_COUNT, note_outcome);
    return 2 * MILLISECOND;
}

/* How often to look for what has outlived this retention. */
static uint64_t
pause_for(uint64_t retention_ns)
{
    uint64_t ns = retention_ns / 4;

    return ns < SECOND ? SECOND : ns < REST_NS ? ns : REST_NS;
}

/* New receipts delete expired ones.  This is for a database that gets no new ones. */
static uint64_t
expire_receipts(struct keeper *k, uint64_t now)
{
    const struct node_options *o = &k->core->options;
    enum receipts_left left = atomic_load(k->receipts_left);
    uint64_t pause_ns = pause_for((uint64_t)o->script.receipt_ns);

    if (left == RECEIPTS_NONE || o->script.receipt_ns == RECEIPTS_STAY_NS)
        return REST_NS;
    if (own_request_is_under_way(&k->receipts))
        return LOOK_NS;
    if ((left == RECEIPTS_YOUNG || atomic_load(&k->receipts.has_failed)) &&
        now - k->last_receipts_ns < pause_ns)
        return k->last_receipts_ns + pause_ns - now;
    k->last_receipts_ns = now;
    intake_submit_own(k->intake, &k->receipts, NODE_INTERNAL_RECEIPTS, note_outcome);
    return LOOK_NS;
}

static uint64_t
expire_versions(struct keeper *k, uint64_t now)
{
    uint64_t index = erasure_given_up(k->core->erasure).index;

    if (index <= atomic_load(k->modules_swept))
        return REST_NS;
    if (!erasure_has_outlived_retention(k->core->erasure))
        return pause_for(k->core->options.checkpoint.retention_ns);
    if (own_request_is_under_way(&k->modules))
        return LOOK_NS;
    if (now >= k->modules_after_ns) {
        k->given_up.index = index;
        k->modules.request.forget = &k->given_up;
        k->modules_after_ns = now + pause_for(k->core->options.checkpoint.retention_ns);
        intake_submit_own(k->intake, &k->modules, NODE_INTERNAL_MODULES, note_outcome);
    }
    return k->modules_after_ns - now;
}

static void
upload_done(struct node_request *r)
{
    struct keeper *k = container_of(r, struct keeper, upload.request);

    if (r->error == ETCD_OK)
        leadership_answer_reader(k->core->leadership, k->reader);
    own_request_over(&k->upload);
}

/* A barrier also proves that no other leader has acknowledged anything meanwhile. */
static uint64_t
upload_for_readers(struct keeper *k, uint64_t)
{
    if (k->core->leadership == NULL || own_request_is_under_way(&k->upload) ||
        (k->reader = leadership_take_reader(k->core->leadership)) == 0)
        return REST_NS;
    k->upload.request =
        (struct node_request){.object_durable = true, .ignores_loss = true};
    intake_submit_own(k->intake, &k->upload, NODE_BARRIER, upload_done);
    return REST_NS;
}

/* --- the table ------------------------------------------------------------------------------ */

/* A single server starts its log only when it leads. */
enum when { ALWAYS, WITH_LOG, LEADING };

static const struct chore {
    /* Does what is due. Returns the delay until its next run. */
    uint64_t (*look)(struct keeper *k, uint64_t now);
    enum when when;
} chores[] = {
    {watch_disk, ALWAYS},          {end_waits, ALWAYS},
    {notice_writers, ALWAYS},      {watch_clock, ALWAYS},
    {pace_filling, ALWAYS},        {compact, ALWAYS},
    {follow_manifest, ALWAYS},     {trim_memory, ALWAYS},
    {prepare_segment, WITH_LOG},   {drop_segments, WITH_LOG},
    {look_at_space, WITH_LOG},     {expire_leases, LEADING},
    {log_remainders, LEADING},     {notice_outage, ALWAYS},
    {count_prefixes, LEADING},     {flush_checkpointed, WITH_LOG},
    {follow_loss, ALWAYS},         {forecast_disk, WITH_LOG},
    {raise_format, ALWAYS},        {expire_receipts, LEADING},
    {upload_for_readers, LEADING}, {expire_versions, LEADING},
};

/* It decides before the chores run, so they see whatever did not wake us. */
static bool
may_rest(struct keeper *k, uint64_t now)
{
    if (atomic_exchange(&k->core->keeper_mode, KEEPER_LOOKS) == KEEPER_STIRRED) {
        k->stirred_ns = now;
        k->must_trim = true;
    }
    return now - k->stirred_ns >= STIRRED_NS &&
           atomic_compare_exchange_strong(
               &k->core->keeper_mode, &(enum keeper_mode){KEEPER_LOOKS}, KEEPER_RESTS);
}

static uint64_t
keep(void *arg)
{
    struct keeper *k = arg;
    uint64_t now = core_now(k->core), sleep_ns = may_rest(k, now) ? REST_NS : LOOK_NS;

    for (size_t i = 0; i < sizeof chores / sizeof *chores; i++) {
        uint64_t ns = sleep_ns;

        if (chores[i].when == ALWAYS ||
            (chores[i].when == WITH_LOG &&
             (k->core->member != NULL || k->core->follows) && !k->core->awaits_copy) ||
            atomic_load(&k->core->leading))
            ns = chores[i].look(k, now);
        if (ns < sleep_ns)
            sleep_ns = ns;
    }
    return sleep_ns;
}

bool
keeper_tick(struct keeper *k, uint64_t now)
{
    struct core *c = k->core;
    uint32_t n = atomic_load(&c->n_unseen);

    if (n == 0)
        return true;
    if (n >= FEW_WRITES || wal_wants_segment(c->wal) || atomic_load(k->must_count) ||
        atomic_load(&k->limits->disk_low) || atomic_load(&k->limits->disk_full))
        core_stir(c);
    else if (now - k->ticked_ns >= FEW_NS)
        lazy_wake(&c->keeper);
    else
        return false;
    atomic_fetch_sub(&c->n_unseen, n);
    k->ticked_ns = now;
    return true;
}

/* --- start and stop ------------------------------------------------------------------------- */

void
keeper_init(struct keeper *k)
{
    k->compact.request.origin = origin_of_task("auto-compaction");
    k->expire.request.origin = origin_of_task("lease-expiry");
    k->remainders.request.origin = origin_of_task("lease-checkpoint");
    k->receipts.request.origin = origin_of_task("idempotency-expiry");
    k->modules.request.origin = origin_of_task("module-expiry");
    mutex_init(&k->lock);
}

void
keeper_free(struct keeper *k)
{
    compactor_free(&k->compactor);
    mutex_destroy(&k->lock);
}

void
keeper_start(struct keeper *k)
{
    const struct database_settings *o = &k->core->options.database;
    bool by_revision = o->compaction_mode == COMPACTION_REVISION;
    struct published at = publication_now(k->publication);
    uint64_t now = k->last_remainders_ns = core_now(k->core);
    struct compactor before;

    mutex_lock(&k->lock);
    before = k->compactor;
    compactor_init(&k->compactor, by_revision ? COMPACTOR_REVISION : COMPACTOR_PERIODIC,
                   o->compaction_retention, now, at.revision);
    if (k->keeps_ages)
        compactor_resume(&k->compactor,
                         compactor_ages(&before, now, at.revision, at.compacted), now,
                         at.revision, at.compacted);
    mutex_unlock(&k->lock);
    compactor_free(&before);
    /* A folder that is moved before our first look could not be recognized when it returns. */
    limits_find_log(k->limits);
    atomic_store(&k->core->keeper_mode, KEEPER_STIRRED);
    lazy_start(&k->core->keeper, "t4-keeper", keep, k);
    lazy_wake(&k->core->keeper);
}

void
keeper_stop(struct keeper *k)
{
    lazy_stop(&k->core->keeper);
}

/*
 * engine_thread.c - runs flush, compaction, sweep and defragmentation in slices.
 *
 * We pause between slices to keep the log's fdatasync fast, unless frozen memtables pile
 * up. Only the commit role may freeze a memtable. If a compaction's revision is still in
 * the active memtable, we submit a request to freeze it, on followers too.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/memory.h"
#include "base/units.h"
#include "node/core/request_int.h"
#include "node/keeper/upkeep_int.h"

#define FROZEN_HURRY 2u /* with this many frozen memtables, flushes stop pausing */

static void
freeze_done(struct node_request *r)
{
    struct engine_thread *t = container_of(r, struct engine_thread, freeze.request);

    own_request_over(&t->freeze);
    engine_work_poke(t->engine_work);
}

static void
request_freeze(struct engine_thread *t)
{
    if (mvcc_frozen_count(t->core->mvcc) == 0 && request_local_is_taken(t->core))
        intake_submit_own(t->intake, &t->freeze, NODE_INTERNAL_FREEZE, freeze_done);
}

/* A physical compaction also starts a flush. It is a client's only way to ask for one. */
static void
answer_compactions(struct engine_thread *t)
{
    struct node_request *done = engine_work_take_compactions(
        t->engine_work, mvcc_compacted_physically(t->core->mvcc));

    if (done != NULL)
        request_freeze(t);
    request_answer_all(done, ETCD_OK);
}

/*
 * Resubmits the writes whose compaction is done, once the engine's size has settled, or if it
 * cannot: no compaction runs while a checkpoint is loading.  Without the lead, they would wait
 * only to be refused.
 */
static void
resume_writes(struct engine_thread *t)
{
    struct mvcc *mvcc = t->core->mvcc;
    int64_t compacted = mvcc_compacted_physically(mvcc);
    bool is_stuck = atomic_load(&t->limits->disk_full) || !mvcc_is_complete(mvcc) ||
                    !atomic_load(&t->core->leading);
    /* The slices after a flush shrink the counts.  A later compaction is not waited for. */
    bool is_settling = mvcc_frozen_count(mvcc) > 0 ||
                       (t->status == T4_OK && compacted >= mvcc_compacted(mvcc));
    struct node_request *r;

    if (is_settling && !is_stuck)
        return;
    r = engine_work_take_writes(t->engine_work, is_stuck ? INT64_MAX : compacted);
    for (struct node_request *next; r != NULL; r = next) {
        next = r->next;
        intake_submit(t->intake, r);
    }
}

/* Runs after a successful slice. */
static void
go_on(struct engine_thread *t, uint64_t pause)
{
    struct mvcc *mvcc = t->core->mvcc;

    /* A successful compaction does not prove that the flush has room again. */
    if (!mvcc_flush_is_stuck(mvcc) && atomic_exchange(&t->limits->engine_full, false))
        limits_settle_space(t->limits);
    intake_resume(t->intake);
    core_stir(t->core); /* more of the log may be dropped now */
    condition_signal(&t->engine_work->flushed);
    if (pause > 0 && mvcc_frozen_count(mvcc) < FROZEN_HURRY &&
        !intake_is_stalled(t->intake))
        engine_work_sleep(t->engine_work, pause);
}

static void
find_no_space(struct engine_thread *t)
{
    if (!atomic_exchange(&t->limits->engine_full, true))
        wal_give_up_reserve(t->core->wal); /* so that deletes can be logged */
    limits_settle_space(t->limits);
    core_stir(t->core);
    intake_resume(t->intake); /* requests must not wait for a stuck flush */
}

static uint64_t
write_slice(struct engine_thread *t)
{
    t4_status status, before = t->status;
    struct error error;
    uint64_t pause = 0;
    bool wants_freeze, defragmented;

    /* I2: a tenant or libt4 outlives the failure, and must not write on top of it. */
    if (atomic_load(&t->core->failed))
        return UNTIL_WOKEN;
    engine_keep_format(t->core->engine, t->core->identity.format);
    status = t->status = mvcc_work(t->core->mvcc, &pause, &error);
    /* Measure before answering, so that the quota reflects the freed space. */
    if (status == T4_OK || (status == T4_E_NOTFOUND && t->limits->is_estimate))
        limits_measure(t->limits);
    answer_compactions(t);
    resume_writes(t);
    wants_freeze = mvcc_compaction_needs_flush(t->core->mvcc);
    defragmented = defragment_step(
        &t->defragmentation, status == T4_OK || status == T4_E_NOTFOUND, &wants_freeze);
    switch (status) {
    case T4_OK: go_on(t, pause); break;
    case T4_E_NOTFOUND: /* nothing to flush or compact */
        if (!defragmented && wants_freeze)
            request_freeze(t);
        return defragmented ? 0 : UNTIL_WOKEN;
    case T4_E_NOSPACE:
        find_no_space(t);
        if (!defragmented)
            engine_work_sleep(t->engine_work, SECOND);
        break;
    case T4_E_NOMEM: /* nothing changed, and the backlog is bounded */
        if (before != T4_E_NOMEM)
            LOG_ERROR("the storage engine has no memory to write; retrying", "reason",
                      error.message, "hint", error.hint, NULL);
        engine_work_sleep(t->engine_work, SECOND / 10);
        break;
    default: error_wrap(&error, "the storage engine failed"); core_fatal(t->core, &error);
    }
    return 0;
}

/* The sweep keeps its pace under any load, so that its delay has a bound. */
static uint64_t
turn(void *arg)
{
    struct engine_thread *t = arg;
    uint64_t ns;

    limits_wait_for_disk(t->limits, DISK_WAITER_ENGINE, true);
    ns = write_slice(t);
    ns = smaller(ns, engine_sweep_step(&t->sweep));
    limits_wait_for_disk(t->limits, DISK_WAITER_ENGINE, false);
    return smaller(ns, engine_aside_step(&t->aside));
}

void
engine_thread_start(struct engine_thread *t)
{
    t->defragmentation = (struct defragmentation){
        .core = t->core, .engine_work = t->engine_work, .limits = t->limits};
    t->sweep = (struct engine_sweep){.core = t->core};
    t->aside = (struct engine_aside){.filling = t->intake->filling, .limits = t->limits};
    engine_work_start(t->engine_work, turn, t);
}

void
engine_thread_stop(struct engine_thread *t)
{
    engine_work_stop(t->engine_work);
    engine_sweep_save(&t->sweep);
}

void
engine_thread_refuse(struct engine_thread *t)
{
    defragment_refuse(&t->defragmentation);
    answer_compactions(t);
    /* These compactions are logged, but their physical part is unfinished. */
    request_answer_all(engine_work_take_compactions(t->engine_work, INT64_MAX),
                       ETCD_UNKNOWN_OUTCOME);
    request_answer_all(engine_work_take_writes(t->engine_work, INT64_MAX), ETCD_STOPPED);
}

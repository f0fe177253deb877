/*
 * engine_aside.c - decides when an engine that was set aside may be deleted (I8, I11).
 *
 * If the store proves incomplete, that engine has the only copy of some keys.  So it stays until
 * the new one has the whole checkpoint, and has caught up with the log.  A full disk would keep
 * that from ever happening.  Then it is enough that every file of the checkpoint can be read.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/engine/engine_aside_int.h"

#include "base/log.h"
#include "base/units.h"
#include "data/history/history.h"
#include "node/member/member_int.h"
#include "node/reseed.h"

#define PAUSE_MAX_NS (256 * SECOND) /* each attempt may read most of the checkpoint */

static t4_status
verify_run(struct filling *f, struct objectlog *log, const struct checkpoint_run *name,
           struct error *error)
{
    struct run_reader r = {0};
    struct sst_source records = run_reader_source(&r);
    struct t4_slice key, value;
    t4_status status = run_reader_open(&r, log, name, true, error);
    bool is_open = status == T4_OK;

    while (status == T4_OK)
        status = engine_work_is_stopping(f->engine_work)
                     ? T4_E_CANCELLED
                     : records.next(records.state, &key, &value, error);
    if (status == T4_E_NOTFOUND && is_open && r.next == r.end)
        status = T4_OK;
    run_reader_close(&r);
    return status;
}

/* This may take long, but on a full disk the engine thread can write nothing anyway. */
static bool
store_has_checkpoint(struct engine_aside *a)
{
    struct core *c = a->filling->core;
    const struct checkpoint_object *from = hydration_checkpoint(a->filling->hydration);
    struct objectlog_options options = {.env = c->options.env,
                                        .store = c->options.store,
                                        .address = "",
                                        .timeout_ns = c->options.lead.timeout_ns};
    enum objectlog_found found;
    struct error error = {0};
    struct objectlog *log;
    t4_status status;

    if (core_now(c) < a->verify_after_ns)
        return false;
    status = objectlog_open(&options, &log, &found, &error);
    if (status == T4_OK) {
        for (uint32_t i = 0; i < from->n_runs && status == T4_OK; i++)
            status = verify_run(a->filling, log, &from->run[i], &error);
        objectlog_close(log);
    }
    if (status == T4_OK)
        LOG_WARN(
            "the disk has no room for two storage engines; deleting the old one early",
            "reason", "the object store has delivered the whole checkpoint", NULL);
    else if (status != T4_E_CANCELLED)
        LOG_ERROR("the disk is full, but the old storage engine stays: it may have keys "
                  "that the object store lacks",
                  "reason", error.message, "hint",
                  "move " NODE_ENGINE_ASIDE " from the data directory to another disk",
                  NULL);
    if (a->pause_ns < PAUSE_MAX_NS)
        a->pause_ns = a->pause_ns > 0 ? 2 * a->pause_ns : SECOND;
    a->verify_after_ns = core_now(c) + a->pause_ns;
    return status == T4_OK;
}

static bool
may_go(struct engine_aside *a)
{
    struct core *c = a->filling->core;
    bool has_leader = c->leading || c->follows, has_caught_up = has_leader;

    if (c->member != NULL && c->member->catchup.needs_room)
        return true;
    if (c->member != NULL) {
        mutex_lock(&c->member->lock);
        has_leader = atomic_load(&c->member->leader) != 0;
        has_caught_up = c->member->is_ready;
        mutex_unlock(&c->member->lock);
    }
    if (!has_leader)
        return false;
    if (atomic_load(&a->limits->disk_full) && mvcc_flushed_index(c->mvcc) > 0)
        return filling_is_complete(a->filling) || store_has_checkpoint(a);
    return has_caught_up && filling_is_complete(a->filling) &&
           !atomic_load(&c->divergence.is_raised);
}

uint64_t
engine_aside_step(struct engine_aside *a)
{
    struct core *c = a->filling->core;

    /* After a loss, the operator gets until the next start to look at it. */
    if (!c->has_engine_aside || c->options.lead.accept_loss || atomic_load(&c->failed))
        return UNTIL_WOKEN;
    if (!may_go(a))
        return SECOND;
    core_delete_engine_aside(c);
    return 0;
}

/*
 * replace.c - replaces the whole state of a serving node with a checkpoint.
 *
 * The engine changes before the log, as at startup (joint.c).  A crash in between leaves a
 * log that ends below the checkpoint, and the next start loads the checkpoint again.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "node/engine/replace_int.h"

#include "base/shortage.h"
#include "node/core/disk_int.h"

/* With less room than this, the new engine and segment get the room of the log's reserve. */
#define ROOM_BYTES (UINT64_C(4) << 20)

/* The hub goes first, because it may be waiting for the engine thread to install a key. */
static void
stop_threads(struct replacement *r, struct evaluation *e)
{
    watch_hub_pause(e->core->hub);
    keeper_stop(r->keeper);
    sync_stop(r->sync);
    engine_thread_stop(r->engine_thread);
    defragment_refuse(&r->engine_thread->defragmentation);
    filling_stop(e->filling);
}

static void
start_threads(struct replacement *r, struct evaluation *e)
{
    sync_start(r->sync);
    engine_thread_start(r->engine_thread);
    keeper_start(r->keeper);
    filling_start(e->filling);
}

static t4_status
seed_engine(struct core *c, struct hydration *next, struct error *error)
{
    t4_status status = core_open_engine(c, OLD_ENGINE_DELETE, error);

    if (status != T4_OK)
        return status;
    mvcc_reset(c->mvcc, c->engine);
    return hydration_seed(next, error);
}

static t4_status
replace_files(struct evaluation *e, struct hydration *next, struct error *error)
{
    const struct checkpoint_object *to = hydration_checkpoint(next);
    struct core *c = e->core;
    t4_status status;

    filling_free(e->filling);
    e->filling->hydration = next;
    atomic_fetch_add(&e->filling->epoch, 1);
    if (disk_free_bytes(c) < ROOM_BYTES)
        wal_give_up_reserve(c->wal);
    status = seed_engine(c, next, error);
    if (status == T4_E_NOSPACE) { /* it has filled up since */
        wal_give_up_reserve(c->wal);
        status = seed_engine(c, next, error);
    }
    if (status != T4_OK)
        return status;
    /* A reader that still sees the old revision finds it compacted, and starts over. */
    mvcc_publish(c->mvcc, to->index, to->compacted);
    wal_skip(c->wal, to->index);
    wal_set_object_frontier(c->wal, to->index);
    return wal_start(c->wal, to->generation, to->term > c->term ? to->term : c->term,
                     error);
}

static void
publish_state(struct evaluation *e)
{
    lease_restart_all(e->leases, core_lease_now(e->core), 0);
    leases_changed(e);
    apply_follow_time(e);
    atomic_store(&e->limits->engine_full, false);
    limits_measure(e->limits);
    if (e->now.compacted > 0)
        mvcc_compact(e->core->mvcc, e->now.compacted);
    publication_replace(e->publication, e->now, e->accounts);
    publication_stored(e->publication, e->now.index, e->now.revision);
}

static t4_status
replace(struct replacement *r, struct evaluation *e, struct hydration *next,
        struct error *error)
{
    struct core *c = e->core;
    t4_status status;

    outcomes_skip(e);
    stop_threads(r, e);
    mvcc_exclude_readers(c->mvcc);
    status = replace_files(e, next, error);
    mvcc_admit_readers(c->mvcc, status == T4_OK);
    if (status == T4_OK)
        status = recover_from_seed(e, hydration_checkpoint(next), error);
    if (status == T4_OK) {
        publish_state(e);
        start_threads(r, e);
    } else {
        r->has_failed = true;
        mvcc_admit_readers(c->mvcc, false);
        filling_stop(e->filling);
        core_set_leading(c, false);
        error_wrap(error, "cannot load the checkpoint");
        core_fatal(c, error);
    }
    watch_hub_resume(c->hub);
    return status;
}

t4_status
replace_state(struct replacement *r, struct evaluation *e, struct hydration *next,
              struct error *error)
{
    t4_status status;

    ASSERT(role_is_held(e->role));
    mutex_lock(&r->lock);
    if (r->is_closed || r->has_failed) {
        hydration_free(next);
        status = error_set(error, T4_E_CANCELLED, "the server is stopping");
    } else {
        bool insisted = shortage_insist(true);

        status = replace(r, e, next, error);
        shortage_insist(insisted);
    }
    mutex_unlock(&r->lock);
    return status;
}

/* The sync thread writes all evaluated entries before it ends, and the role prevents new ones. */
static t4_status
start_term(struct replacement *r, struct evaluation *e, uint64_t term,
           struct error *error)
{
    struct core *c = e->core;
    bool serves = c->hub != NULL;
    t4_status status;

    if (e->limits->wal_full && e->log_buffer->unsynced_bytes > 0)
        return error_set(error, T4_E_NOSPACE, "cannot write to %s; make room on its disk",
                         c->data_dir);
    if (serves)
        sync_stop(r->sync);
    status = wal_start(c->wal, c->identity.generation, term, error);
    if (serves)
        sync_start(r->sync);
    if (status != T4_OK)
        return status;
    atomic_store(&c->term, term);
    if (serves)
        watch_hub_set_term(c->hub, term);
    return T4_OK;
}

t4_status
replace_term(struct replacement *r, struct evaluation *e, uint64_t term,
             struct error *error)
{
    t4_status status;

    ASSERT(role_is_held(e->role) && e->core->member == NULL && term > e->core->term);
    mutex_lock(&r->lock);
    status = r->is_closed || r->has_failed
                 ? error_set(error, T4_E_CANCELLED, "the server is stopping")
                 : start_term(r, e, term, error);
    mutex_unlock(&r->lock);
    return status;
}

bool
replace_close(struct replacement *r)
{
    bool runs;

    mutex_lock(&r->lock);
    r->is_closed = true;
    runs = !r->has_failed;
    mutex_unlock(&r->lock);
    return runs;
}

/*
 * reclaim.c - gives disk space back when it runs low, cheapest first.
 *
 * On a low disk the keeper drops the log that only watches would read.  A segment can go once
 * the engine and a checkpoint hold it, so both happen early.  On a full disk the engine also
 * returns its free pages.  Nothing that a client can still read is deleted.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/log.h"
#include "base/memory.h"
#include "node/core/disk_int.h"
#include "node/core/request_int.h"
#include "node/keeper/upkeep_int.h"

#define DEFRAGMENT_PAUSE_NS UINT64_C(10000000000)

static bool
is_low(const struct keeper *k, uint64_t free_bytes)
{
    const struct node_options *o = &k->core->options;

    /* A checkpoint in the built-in store may need room for a copy of all data. */
    return free_bytes <
           4 * o->wal.reserve_bytes + (o->store_is_built_in ? limits_used(k->limits) : 0);
}

/*
 * The log can only shrink after an upload and a checkpoint, which both need space in the
 * built-in store.  So the disk counts as full before writes have used that space up.
 */
static uint64_t
room_for_store(struct keeper *k)
{
    struct checkpointer *checkpoints = atomic_load(k->checkpoints);
    struct checkpoint_view checkpoint = {0};
    struct leadership_view upload;
    uint64_t live = limits_used(k->limits), log, needs;

    leadership_look(k->core->leadership, &upload);
    if (checkpoints != NULL)
        checkpointer_look(checkpoints, &checkpoint);
    log = upload.waiting_bytes + checkpoint.pending_bytes;
    needs = upload.waiting_bytes + (log < live ? log : live);
    atomic_store(&k->limits->store_needs, needs);
    return needs;
}

/* The reserve file must not take space that the store or a stuck flush is waiting for. */
static void
keep_room(struct keeper *k, uint64_t free_bytes)
{
    const struct node_options *o = &k->core->options;
    uint64_t needs = 0;

    if (k->core->leadership != NULL && o->store_is_built_in)
        needs += room_for_store(k);
    if (atomic_load(&k->limits->engine_full))
        needs += o->wal.reserve_bytes + mvcc_held_bytes(k->core->mvcc);
    wal_keep_free(k->core->wal, needs);
    if (free_bytes < needs)
        wal_give_up_reserve(k->core->wal);
}

static void
freeze_done(struct node_request *r)
{
    struct keeper *k = container_of(r, struct keeper, freeze.request);

    own_request_over(&k->freeze);
    engine_work_poke(k->intake->engine_work);
}

void
reclaim_memtable(struct keeper *k)
{
    if (mvcc_frozen_count(k->core->mvcc) == 0)
        intake_submit_own(k->intake, &k->freeze, NODE_INTERNAL_FREEZE, freeze_done);
}

/* Small memtables also fit into the reserve if the disk does fill up. */
static void
flush_early(struct keeper *k, uint64_t index)
{
    struct mvcc *mvcc = k->core->mvcc;

    if (mvcc_flushed_index(mvcc) < index ||
        mvcc_held_bytes(mvcc) > k->core->options.wal.segment_bytes)
        reclaim_memtable(k);
}

static void
defragment_done(struct node_request *r)
{
    own_request_over(&container_of(r, struct keeper, defragment.request)->defragment);
}

/* Defragments if a quarter of the engine's file is free and the copy may fit. */
static void
shrink_engine(struct keeper *k, uint64_t free_bytes, uint64_t now)
{
    struct t4_engine_stats stats = {.size = sizeof stats};
    uint64_t segment = k->core->options.wal.segment_bytes;

    if (now < k->defragment_after_ns || own_request_is_under_way(&k->defragment) ||
        engine_stats(k->core->engine, &stats) != T4_OK ||
        stats.in_use_bytes + segment > stats.file_bytes / 4 * 3 ||
        stats.in_use_bytes / 4 + 2 * segment > free_bytes)
        return;
    k->defragment_after_ns = now + DEFRAGMENT_PAUSE_NS;
    LOG_INFO("defragmenting the storage engine, because the disk is full", NULL);
    intake_submit_own(k->intake, &k->defragment, NODE_DEFRAGMENT, defragment_done);
}

/* From then on it keeps looking at the disk by itself. */
static void
warn_checkpointer(struct keeper *k)
{
    struct checkpointer *c;

    atomic_fetch_add(k->checkpoint_users, 1);
    c = atomic_load(k->checkpoints);
    if (c != NULL)
        checkpointer_wake(c);
    atomic_fetch_sub(k->checkpoint_users, 1);
}

void
reclaim_space(struct keeper *k, uint64_t now)
{
    uint64_t free_bytes = disk_free_bytes(k->core);
    bool full = atomic_load(&k->limits->disk_full), low = full || is_low(k, free_bytes);

    if (!atomic_exchange(&k->limits->disk_low, low) && low)
        warn_checkpointer(k);
    if (k->core->options.wal.reserve_bytes > 0)
        keep_room(k, free_bytes);
    if (!full) /* the pause is for attempts that did not help */
        k->defragment_after_ns = 0;
    if (full) {
        uint64_t index = publication_now(k->publication).index;

        flush_early(k, index);
        if (k->core->leadership != NULL) /* a checkpoint covers only what is uploaded */
            leadership_hurry(k->core->leadership, index);
        shrink_engine(k, free_bytes, now);
    } else if (low) {
        flush_early(k, atomic_load(&k->publication->covered));
    }
}

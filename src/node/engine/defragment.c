/*
 * defragment.c - shrinks the storage engine's file while the server keeps serving.
 *
 * We first wait for earlier writes to be flushed and earlier compactions to finish, so
 * that the file holds what the client expects. The engine thread then alternates
 * defragmentation steps with slices of flush or compaction. When memtables pile up, the
 * flush gets three extra slices per step so that writers do not stall.
 *
 * Requests that arrive during a run wait for the next one.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>
#include <stdio.h>

#include "base/log.h"
#include "node/core/request_int.h"
#include "node/engine/defragment_int.h"
#include "node/keeper/erasure_int.h"

#define FROZEN_FIRST 2u     /* with this many frozen memtables, flushing has priority */
#define FLUSHES_PER_STEP 4u /* and we step only once in this many turns */
#define COPYING "copying the engine's file"

static struct t4_engine_stats
stats_of(struct defragmentation *d)
{
    struct t4_engine_stats stats;

    return engine_stats(d->core->engine, &stats) == T4_OK ? stats
                                                          : (struct t4_engine_stats){0};
}

static void
report_progress(struct defragmentation *d)
{
    struct t4_engine_stats stats = stats_of(d);

    if (d->copied == 0 && stats.copied_records > 0) /* some engines do not count */
        task_step(&d->task, COPYING, TASK_RECORDS, stats.records);
    task_advance(&d->task, TASK_RECORDS,
                 stats.copied_records > d->copied ? stats.copied_records - d->copied : 0);
    d->copied = stats.copied_records;
}

/* Takes all waiting requests for one run. Returns false if there are none. */
static bool
take_requests(struct defragmentation *d)
{
    struct node_request *r = engine_work_take_defragmentations(d->engine_work);

    if (r == NULL)
        return false;
    d->served = r;
    d->index = 0;
    d->compacted = mvcc_is_complete(d->core->mvcc) ? mvcc_compacted(d->core->mvcc) : 0;
    for (; r != NULL; r = r->next)
        if (r->release_index > d->index)
            d->index = r->release_index;
    return true;
}

static bool
is_settled(struct defragmentation *d)
{
    return mvcc_flushed_index(d->core->mvcc) >= d->index &&
           mvcc_compacted_physically(d->core->mvcc) >= d->compacted;
}

static void
finish(struct defragmentation *d, t4_status status, const struct error *error)
{
    uint64_t ns = core_now(d->core) - d->began_ns;
    char before[24], after[24], ms[24];

    d->is_running = false;
    task_end(&d->task);
    metric_set(&d->core->metrics, METRIC_DEFRAGMENTING, 0);
    snprintf(before, sizeof before, "%" PRIu64, d->bytes_before);
    snprintf(after, sizeof after, "%" PRIu64, stats_of(d).file_bytes);
    snprintf(ms, sizeof ms, "%" PRIu64, ns / 1000000);
    if (status == T4_OK) {
        metric_observe(&d->core->metrics, METRIC_DEFRAGMENT_SECONDS, ns);
        limits_measure(d->limits);
        LOG_INFO("the storage engine was defragmented", "bytes_before", before,
                 "bytes_after", after, "milliseconds", ms, NULL);
    } else {
        LOG_ERROR("the storage engine could not be defragmented; it is unchanged",
                  "reason", error->message, "hint", error->hint, NULL);
    }
    request_answer_all(d->served, status == T4_OK          ? ETCD_OK
                                  : status == T4_E_NOSPACE ? ETCD_DEFRAGMENT_NO_SPACE
                                  : status == T4_E_NOMEM   ? ETCD_ENGINE_NO_MEMORY
                                                           : ETCD_DEFRAGMENT_FAILED);
    d->served = NULL;
}

bool
defragment_step(struct defragmentation *d, bool well, bool *wants_freeze)
{
    struct error error;
    t4_status status;
    bool more = false;

    if (d->served == NULL && !take_requests(d))
        return false;
    if (!d->is_running) {
        /* Do not wait for a flush that cannot happen, as on a full disk. */
        if (well && request_local_is_taken(d->core) && !is_settled(d)) {
            *wants_freeze = true;
            return false;
        }
        d->is_running = true;
        metric_set(&d->core->metrics, METRIC_DEFRAGMENTING, 1);
        d->began_ns = core_now(d->core);
        d->bytes_before = stats_of(d).file_bytes;
        d->copied = 0;
        task_begin(&d->task, &d->core->tasks, "Defragment");
        task_step(&d->task, COPYING, TASK_UNCOUNTED, 0);
    }
    if (mvcc_frozen_count(d->core->mvcc) >= FROZEN_FIRST &&
        ++d->turn % FLUSHES_PER_STEP != 0)
        return false;
    if (erasure_can_defragment(d->core)) {
        status = engine_defragment(d->core->engine, &more, &error);
    } else {
        error_set(&error, T4_E_UNSUPPORTED, "the plugin %s has no defragment()",
                  d->core->engine_name);
        status = error_hint(&error, "use another engine, such as lmdb");
    }
    if (status == T4_E_CORRUPT)
        core_engine_damaged(d->core);
    if (status == T4_E_IO) /* the engine is unusable */
        core_fatal(d->core, &error);
    if (status != T4_OK || !more)
        finish(d, status, &error);
    else
        report_progress(d);
    return true;
}

void
defragment_refuse(struct defragmentation *d)
{
    if (d->is_running)
        task_end(&d->task);
    d->is_running = false;
    request_answer_all(d->served, ETCD_STOPPED);
    d->served = NULL;
    request_answer_all(engine_work_take_defragmentations(d->engine_work), ETCD_STOPPED);
}

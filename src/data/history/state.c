/*
 * state.c - computes the state at a moment from a checkpoint and the log since then.
 *
 * The log's changes are sorted on disk.  So however much was written since the
 * checkpoint, memory is bounded by one file of each run and SORT_MEMORY.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/env/task.h"
#include "base/memory.h"
#include "data/history/history.h"
#include "data/sort/sort.h"
#include "format/entry.h"

struct history {
    struct objectlog *log;

    struct history_point point;
    struct sort *changes;
    struct sst_sorter scratch;
    struct buffer lo, hi; /* as in struct change_target */

    struct run_reader *run;
    uint32_t n_runs;
    struct sst_source *source;
    struct sst_merge *merge;
    struct sst_reduce reduce;
};

/* --- the log ------------------------------------------------------------------------ */

static t4_status
take_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct history *h = arg;
    const struct change_target target = {.memory = &h->scratch,
                                         .disk = h->changes,
                                         .lo = buffer_slice(&h->lo),
                                         .hi = buffer_slice(&h->hi)};

    task_advance(task_current(), TASK_ENTRIES, 1);
    return history_sort_entry(&target, index, bytes, NULL, error);
}

static void
limit(struct history *h, struct t4_slice first, struct t4_slice last)
{
    buffer_append_slice(&h->lo, first);
    buffer_append_slice(&h->hi, last);
    buffer_append_u8(&h->hi, 0);
    for (uint32_t i = 0; i < h->n_runs; i++) {
        run_reader_limit(&h->run[i], first, last);
        h->run[i].system = last.data[0] >= SPACE_SYSTEM && h->run[i].run.system.len > 0;
    }
}

/* Opens the runs, then reads the log up to the moment. */
static t4_status
build(struct history *h, const struct history_options *o,
      const struct history_moment *moment, struct error *error)
{
    struct checkpoint_object base;
    t4_status status = history_base(o, moment, &base, error);
    uint64_t listed;

    if (status != T4_OK)
        return status;
    listed = moment->kept == NULL ? base.index : 0;
    h->run = mem_zalloc((base.n_runs + 1) * sizeof *h->run);
    for (uint32_t i = 0; i < base.n_runs && status == T4_OK; i++) {
        status = run_reader_open(&h->run[h->n_runs++], h->log, &base.run[i], true, error);
        h->run[i].checkpoint = listed;
    }
    status = history_doubt_damage(h->log, listed, status, error);
    if (status == T4_OK && o->last.len > 0)
        limit(h, o->first, o->last);
    task_step(task_current(), "sorting the log", TASK_ENTRIES, 0);
    return status == T4_OK
               ? history_replay(o, moment, &base, take_entry, h, &h->point, error)
               : status;
}

/* --- the handle --------------------------------------------------------------------- */

t4_status
history_open(const struct history_options *o, const struct history_moment *moment,
             struct history **out, struct error *error)
{
    struct history *h = mem_zalloc(sizeof *h);
    t4_status status;

    h->log = o->log;

    h->changes = sort_new(o->env, o->tmp, 0);
    status = build(h, o, moment, error);
    *out = status == T4_OK ? h : NULL;
    if (status != T4_OK)
        history_close(h);
    return status;
}

const struct history_point *
history_point(const struct history *h)
{
    return &h->point;
}

static uint64_t
bytes_to_read(const struct history *h)
{
    uint64_t bytes = 0;

    for (const struct run_reader *r = h->run; r < h->run + h->n_runs; r++)
        for (size_t i = r->next; i < r->end; i++)
            bytes += r->run.sst[i].info.object_bytes;
    return bytes;
}

struct sst_source
history_records(struct history *h, int64_t revision)
{
    int64_t compacted = h->point.compacted > 0 ? h->point.compacted : 0;

    task_step(task_current(), "reading the checkpoint", TASK_BYTES, bytes_to_read(h));
    h->source = mem_zalloc((h->n_runs + 1) * sizeof *h->source);
    h->source[0] = sort_source(h->changes);
    for (uint32_t i = 0; i < h->n_runs; i++)
        h->source[i + 1] = run_reader_source(&h->run[i]);
    h->merge = sst_merge_new(h->source, h->n_runs + 1);
    h->reduce =
        (struct sst_reduce){.source = sst_merge_source(h->merge),
                            .compacted = revision > compacted ? revision : compacted,
                            .is_base = true};
    return sst_reduce_source(&h->reduce);
}

void
history_close(struct history *h)
{
    if (h == NULL)
        return;
    sst_reduce_free(&h->reduce);
    sst_merge_free(h->merge);
    mem_free(h->source);
    for (uint32_t i = 0; i < h->n_runs; i++)
        run_reader_close(&h->run[i]);
    mem_free(h->run);
    sort_free(h->changes);
    sst_sorter_free(&h->scratch);
    buffer_free(&h->lo);
    buffer_free(&h->hi);
    mem_free(h);
}

/*
 * fold.c - which runs to fold, and their merge.
 *
 * Every checkpoint reaches back to the first entry of the log, so all of its runs
 * together can become a base.  That removes superseded versions and tombstones that
 * nobody can read any more.  One file of each run is in memory at a time.
 *
 * Rewriting a large base for every few new runs would make the cost of a write grow with
 * the database.  So the base waits until as much lies above it.  Until then, folds of the
 * newest runs of similar size (a tier) limit the number of runs.
 *
 * Runs that are shared with a parent or a child stay as they are while the newer runs are
 * small.  A few scattered writes would otherwise rewrite every shared file.
 *
 * SPDX-License-Identifier: Apache-2.0
 */

#include "base/memory.h"
#include "base/scale.h"
#include "data/checkpoint/checkpoint_int.h"

#define SHARED_RUNS_MAX 32u
#define SMALL_BYTES scaled(16u << 20) /* runs of this total size are not worth tiers */
#define TIER_RUNS_LEAST 8u
/* Deletions leave little above the base, but may have made most of it garbage. */
#define BASE_AGE_MS (UINT64_C(3) * 3600 * 1000)

/*
 * The next checkpoint will name the fold.  So this already counts what that one will add,
 * which is about as much as the newest one did.  Then the upper runs of a checkpoint
 * never exceed half the size of its base.
 */
bool
fold_is_due(const struct checkpoint_run *run, uint32_t n, uint32_t most)
{
    uint64_t upper = 0, base = 0, newest = 0;

    for (uint32_t i = 0; i < n; i++) {
        *(run[i].is_base ? &base : &upper) += run[i].bytes;
        if (!run[i].is_base && run[i].term == run[0].term && run[i].index == run[0].index)
            newest += run[i].bytes;
    }
    return n >= 2 && (n >= most || (upper + newest) * 2 >= base);
}

static bool
is_after(struct fork_point p, uint64_t term, uint64_t index)
{
    return term > p.term || (term == p.term && index > p.index);
}

uint32_t
fold_span(const struct checkpoint_run *run, uint32_t n, struct fork_point shared)
{
    uint64_t folded = 0, rest = 0;
    uint32_t span = 0;

    while (span < n && (is_after(shared, run[span].term, run[span].index) ||
                        n - span > SHARED_RUNS_MAX))
        folded += run[span++].bytes;
    for (uint32_t i = span; i < n; i++)
        rest += run[i].bytes;
    return folded * 2 >= rest ? n : span;
}

uint32_t
fold_own_runs(const struct checkpoint_run *run, uint32_t n, struct fork_point shared)
{
    uint32_t own = 0;

    while (own < n && is_after(shared, run[own].term, run[own].index))
        own++;
    return own;
}

uint64_t
fold_patience_ms(const struct checkpoint_run *run, uint32_t n, uint64_t if_small)
{
    return runs_size(run, n) <= SMALL_BYTES ? if_small : BASE_AGE_MS;
}

/* A run joins only if the result is three times its size, so no byte is rewritten often. */
uint32_t
fold_tier(const struct checkpoint_run *run, uint32_t n)
{
    uint32_t span = 0;
    uint64_t bytes = 0;

    while (span < n && (span < TIER_RUNS_LEAST || run[span].bytes <= bytes / 2 ||
                        bytes + run[span].bytes <= SMALL_BYTES))
        bytes += run[span++].bytes;
    return span;
}

uint32_t
fold_due_span(const struct checkpoint_run *run, uint32_t n,
              const struct fold_rules *rules)
{
    uint32_t own = fold_span(run, n, rules->shared);
    uint32_t available = own < rules->available ? own : rules->available;
    uint64_t bytes = runs_size(run, n);
    bool size_counts = bytes >= rules->unfolded_bytes,
         are_many = available >= rules->runs;

    if (available < 2)
        return 0;
    if (available < n)
        return are_many ? fold_tier(run, available) : 0;
    if (bytes <= SMALL_BYTES)
        return are_many || (size_counts && fold_is_due(run, n, rules->runs)) ? n : 0;
    if ((size_counts && bytes >= 2 * run[n - 1].bytes) ||
        (are_many && rules->base_age_ms >= BASE_AGE_MS))
        return n;
    return n >= 2 * rules->runs ? fold_tier(run, n) : 0;
}

t4_status
fold_find_shared(struct objectlog *log, struct fork_point *shared, struct error *error)
{
    const struct ancestry *ancestry;
    const struct registry *r;
    t4_status status = object_ancestry(objectlog_options(log)->store, &ancestry, error);

    if (status != T4_OK)
        return status;
    *shared = (struct fork_point){ancestry_inherited(ancestry), UINT64_MAX};
    status = objectlog_read_registry(log, &r, error);
    for (size_t i = 0; status == T4_OK && i < r->n; i++) {
        const struct checkpoint_name *c = &r->line[i].checkpoint;

        if (is_after(*shared, c->term, c->index))
            *shared = (struct fork_point){c->term, c->index};
    }
    return status == T4_E_CORRUPT ? T4_OK : status; /* sharing only saves space */
}

/* --- the whole ---------------------------------------------------------------------- */

static t4_status
open_inputs(struct run_target *t, const struct checkpoint_run *runs, uint32_t n,
            struct run_reader *in, struct sst_source *source, struct file_set *files,
            struct error *error)
{
    for (uint32_t i = 0; i < n; i++) {
        t4_status status;

        status = run_reader_open(&in[i], t->log, &runs[i], true, error);
        if (status != T4_OK)
            return status;
        in[i].checks_blocks = true;
        in[i].copy = t->copy;
        source[i] = run_reader_source(&in[i]);
        for (size_t k = 0; k < in[i].run.n; k++)
            file_set_add(files, in[i].run.sst[k].info.sha256, in[i].run.sst[k].term,
                         in[i].run.sst[k].index);
    }
    file_set_sort(files);
    return T4_OK;
}

static t4_status
fold_runs(struct run_target *t, const struct checkpoint_run *runs, uint32_t n,
          bool is_base, struct checkpoint_run *out, struct error *error)
{
    struct run_reader *in = mem_zalloc(n * sizeof *in);
    struct sst_source *source = mem_zalloc(n * sizeof *source);
    struct file_set files = {0};
    const struct file_set *reuse = t->reuse;
    t4_status status = open_inputs(t, runs, n, in, source, &files, error);

    if (status == T4_OK) {
        struct sst_merge *merge = sst_merge_new(source, n);
        /* A compaction that no write has followed is in no run. */
        int64_t compacted =
            t->compacted > in[0].run.compacted ? t->compacted : in[0].run.compacted;
        struct sst_reduce reduce = {.compacted = compacted, .is_base = is_base};
        struct run_index base = {.first_index = is_base ? 0 : in[n - 1].run.first_index,
                                 .last_index = in[0].run.last_index,
                                 .last_revision = in[0].run.last_revision,
                                 .compacted = compacted,
                                 .is_base = is_base};
        struct sst_source records = sst_reduce_source(&reduce);
        const struct run_index *input[CHECKPOINT_RUNS_MAX] = {0};
        struct run_counter counter;

        for (uint32_t i = 0; i < n; i++)
            input[i] = &in[i].run;
        reduce.source = run_count_merged(&counter, &base, merge, input, n);
        /* The inputs are on the manifest's list, so their files may be named again. */
        t->reuse = &files;
        status = run_write(t, &records, &base, out, error);
        t->reuse = reuse;
        run_counter_free(&counter);
        run_index_free(&base);
        sst_reduce_free(&reduce);
        sst_merge_free(merge);
    }
    for (uint32_t i = 0; i < n; i++)
        run_reader_close(&in[i]);
    file_set_free(&files);
    mem_free(source);
    mem_free(in);
    return status;
}

t4_status
fold_list(struct run_target *t, struct run_list *list, uint32_t span, struct error *error)
{
    struct checkpoint_run folded;
    t4_status status = fold_runs(t, list->run, span, span == list->n, &folded, error);

    /* Tombstones of system records may have filled the index.  Only a base drops them. */
    if (status == T4_E_NOSPACE && span < list->n) {
        span = list->n;
        status = fold_runs(t, list->run, span, true, &folded, error);
    }
    t->folded = span;
    if (status != T4_OK && status != T4_E_NOTFOUND) /* that means: no record is left */
        return status;
    run_list_replace(list, 0, span, status == T4_OK ? &folded : NULL);
    return T4_OK;
}

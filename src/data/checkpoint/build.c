/*
 * build.c - turns an interval of the log into runs.
 *
 * The log is sorted in memory in parts of build_bytes (32 MiB), and each part becomes a
 * run.  Where a part ends depends only on the lengths of the entries.  So every node
 * makes the same runs from the same interval, whatever its local log looks like.  The
 * versions have the same bytes as in the storage engine (mutation_version(),
 * format/record.h).
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "data/checkpoint/checkpoint_int.h"

void
run_list_replace(struct run_list *list, uint32_t at, uint32_t n,
                 const struct checkpoint_run *with)
{
    uint32_t added = with != NULL;

    CHECK(at + n <= list->n && list->n - n + added <= CHECKPOINT_RUNS_MAX);
    memmove(&list->run[at + added], &list->run[at + n],
            (list->n - at - n) * sizeof list->run[0]);
    list->n = list->n - n + added;
    if (with != NULL)
        list->run[at] = *with;
}

bool
run_is_same(const struct checkpoint_run *a, const struct checkpoint_run *b)
{
    return a->term == b->term && a->index == b->index &&
           memcmp(a->sha256, b->sha256, sizeof a->sha256) == 0;
}

bool
runs_are_same(const struct checkpoint_object *a, const struct checkpoint_object *b)
{
    uint32_t i = 0;

    while (i < a->n_runs && i < b->n_runs && run_is_same(&a->run[i], &b->run[i]))
        i++;
    return i == a->n_runs && i == b->n_runs;
}

uint64_t
runs_size(const struct checkpoint_run *run, uint32_t n)
{
    uint64_t bytes = 0;

    for (uint32_t i = 0; i < n; i++)
        bytes += run[i].bytes;
    return bytes;
}

void
builder_begin(struct builder *b, struct run_target *target, struct run_list *list,
              uint64_t after, uint64_t last, int64_t compacted, uint64_t part_bytes)
{
    *b = (struct builder){.target = target,
                          .list = list,
                          /* 0: never compacted. */
                          .compacted = compacted > 0 ? compacted : 0,
                          .after = after,
                          .last = last,
                          .part_bytes = part_bytes,
                          .part_first = after};
}

void
builder_free(struct builder *b)
{
    sst_sorter_free(&b->part);
    *b = (struct builder){0};
}

/* --- one part ----------------------------------------------------------------------- */

t4_status
builder_make_room(struct builder *b, struct error *error)
{
    struct run_list *list = b->list;
    uint32_t available = list->n, own;
    struct fork_point shared;
    t4_status status = T4_OK;

    if (list->n >= RUNS_HIGH && b->await_room != NULL)
        status = b->await_room(b->arg, list, &available, error);
    if (status != T4_OK || list->n < RUNS_HIGH)
        return status;
    status = fold_find_shared(b->target->log, &shared, error);
    if (status != T4_OK)
        return status;
    own = fold_span(list->run, list->n, shared);
    return fold_list(b->target, list,
                     fold_tier(list->run, own < available ? own : available), error);
}

uint64_t
builder_progress(const struct builder *b)
{
    return b->done_bytes + (b->part.n > 0 ? b->bytes * b->part.next / b->part.n : 0);
}

/* Sorts the part, reduces it, and writes it as a run if anything is left. */
static t4_status
end_part(struct builder *b, uint64_t last, struct error *error)
{
    struct sst_reduce reduce = {.compacted = b->compacted, .is_base = b->part_first == 0};
    struct run_index run = {.first_index = b->part_first,
                            .last_index = last,
                            .last_revision = b->revision,
                            .compacted = b->compacted,
                            .is_base = b->part_first == 0};
    struct sst_source records = sst_reduce_source(&reduce);
    struct checkpoint_run made;
    struct run_counter counter;
    t4_status status = builder_make_room(b, error);

    if (status != T4_OK)
        return status;
    reduce.source = run_count_sorted(&counter, &run, &b->part);
    status = run_write(b->target, &records, &run, &made, error);
    run_counter_free(&counter);
    sst_reduce_free(&reduce);
    run_index_free(&run);
    if (status == T4_OK)
        run_list_replace(b->list, 0, 0, &made);
    sst_sorter_clear(&b->part);
    b->done_bytes += b->bytes;
    b->bytes = 0;
    b->part_first = last;
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
builder_entry(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct builder *b = arg;
    const struct change_target target = {.memory = &b->part};

    /* A sort in memory fails only on damage. */
    if (history_sort_entry(&target, index, bytes, &b->revision, error) != T4_OK) {
        error_set(error, T4_E_CORRUPT,
                  "log entry %" PRIu64 " has a valid checksum but cannot be decoded",
                  index);
        return error_hint(error, "another version of t4 wrote it: start that version");
    }
    b->bytes += bytes.len;
    b->after = index;
    return b->bytes >= b->part_bytes && index < b->last ? end_part(b, index, error)
                                                        : T4_OK;
}

t4_status
builder_end(struct builder *b, struct error *error)
{
    if (b->after != b->last)
        return error_set(error, T4_E_INVALID,
                         "the log was read up to entry %" PRIu64 " instead of %" PRIu64,
                         b->after, b->last);
    return b->part_first < b->last ? end_part(b, b->last, error) : T4_OK;
}

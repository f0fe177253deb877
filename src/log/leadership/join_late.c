/*
 * join_late.c - compares the chain with the log of a leader that serves already.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "log/leadership/join_int.h"

static t4_status
not_in_log(uint64_t index, struct error *error)
{
    return error_set(
        error, T4_E_EXISTS,
        "the object store has an entry %" PRIu64 " that the leader's log lacks", index);
}

static t4_status
expect_entry(void *arg, uint64_t index, struct t4_slice entry,
             const struct segment *segment, struct error *error)
{
    struct join *j = arg;
    bool same = false;
    t4_status status = index <= j->l->local_end
                           ? join_compare_entry(j, index, entry, &same, error)
                           : T4_OK;

    (void)segment;
    if (status == T4_OK ? !same : error->cause == CAUSE_DIVERGENT_TAIL)
        return not_in_log(index, error);
    return status;
}

t4_status
join_late(struct leadership *l, uint64_t term, struct leadership_acquired *out,
          struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);
    struct join j = {.l = l, .term = term, .generation = l->ids.generation};
    struct entry_state end = {.revision = 1};
    struct objectlog_tail tail;
    struct chain_floor place;
    t4_status status;

    if (m->newest.index > l->local_end ||
        join_compare_checkpoint(l).relation == COPY_FORKED)
        return not_in_log(m->newest.index, error);
    l->recovered_term = term;
    l->ids.data_format = objectlog_lock(l->chain)->data_format;
    join_skip_to_checkpoint(l);
    place = join_known_place(l);
    objectlog_begin_at(l->chain, &place);
    status = objectlog_read(l->chain, expect_entry, &j, &tail, error);
    wal_reader_close(j.local);
    if (status == T4_OK && tail.last_index < l->local_end &&
        !wal_has(l->wal, tail.last_index + 1))
        status =
            error_set(error, T4_E_UNAVAILABLE,
                      "the store's log ends at entry %" PRIu64
                      ", and this server's begins later; make another server the leader",
                      tail.last_index);
    if (status == T4_OK && tail.last_index > 0)
        status = join_state_at(l, tail.last_index, &end, error);
    if (status != T4_OK) {
        object_ahead_end(l->options.store);
        return status;
    }
    l->revision = end.revision;
    l->time_ms = end.time_ms;
    l->compacted = -1;
    objectlog_place(l->chain, &l->memory.place);
    l->place_is_proven = true;
    upload_from(l, tail.last_index);
    join_describe(&j, false, out);
    return T4_OK;
}

/*
 * join_log.c - reads and extends the local log during a join.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <inttypes.h>

#include "log/leadership/join_int.h"

#define APPEND_BYTES (4u << 20)

t4_status
join_follow_format(struct leadership *l, uint32_t data_format, struct error *error)
{
    if (data_format > l->ids.data_format)
        l->ids.data_format = data_format;
    return l->options.raise_format(l->options.arg, l->ids.data_format, error);
}

static t4_status
note_newest(void *arg, uint64_t index, struct t4_slice bytes, struct error *error)
{
    struct entry_state *newest = arg;
    struct entry e;

    if (!entry_head(bytes, &e))
        return error_set(error, T4_E_CORRUPT, "entry %" PRIu64 " cannot be decoded",
                         index);
    *newest = (struct entry_state){e.revision, e.time_ms, e.term};
    return T4_OK;
}

t4_status
join_own_state(const struct leadership *l, uint64_t index, struct entry_state *out,
               struct error *error)
{
    return wal_replay(l->wal, index - 1, index, note_newest, out, error);
}

t4_status
join_state_at(struct leadership *l, uint64_t index, struct entry_state *newest,
              struct error *error)
{
    const struct manifest_object *m = objectlog_manifest(l->chain);

    /* A log that starts after the checkpoint lacks the entry. */
    if (m->n_checkpoints > 0 && m->newest.index == index) {
        *newest = (struct entry_state){m->newest.revision, m->newest.time_ms, 0};
        return T4_OK;
    }
    return join_own_state(l, index, newest, error);
}

t4_status
join_start_log(struct join *j, struct error *error)
{
    t4_status status;

    if (j->wal_started)
        return T4_OK;
    status = wal_start(j->l->wal, j->generation, j->term, error);
    j->wal_started = status == T4_OK;
    return status;
}

t4_status
join_flush(struct join *j, struct error *error)
{
    t4_status status = T4_OK;

    if (j->group.last_index != 0)
        status = wal_reserve(j->l->wal, j->group.frames.len, true);
    if (status == T4_OK && j->group.last_index != 0)
        status = wal_write(j->l->wal, &j->group, error);
    if (status == T4_OK && j->group.last_index != 0)
        status = wal_sync(j->l->wal, NULL, error);
    if (status == T4_OK && j->group.last_index != 0)
        j->l->local_end = j->group.last_index;
    if (status == T4_E_NOSPACE)
        error_set(error, status, "no room in %s for the log from the object store",
                  j->l->data_dir);
    wal_group_clear(&j->group);
    return status;
}

/*
 * Once we fill the gap, the log will look complete. Record that it was not, in case the
 * power fails before we write the reset entry.
 */
static t4_status
remember_gap(struct join *j, struct error *error)
{
    struct store_memory *m = &j->l->memory;

    if (j->appended > 0 || j->joint->rule != RULE_LOCAL || !j->joint->was_ours)
        return T4_OK;
    m->joining = true;
    m->taken = *j->joint;
    m->taken.was_ours = false;
    return store_memory_write(j->l, error);
}

t4_status
join_append(struct join *j, uint64_t index, int64_t revision, struct t4_slice entry,
            struct error *error)
{
    t4_status status = remember_gap(j, error);

    if (status == T4_OK)
        status = join_start_log(j, error);
    if (status != T4_OK)
        return status;
    wal_group_add(&j->group, index, revision, entry);
    j->appended++;
    return j->group.frames.len >= APPEND_BYTES ? join_flush(j, error) : T4_OK;
}

void
join_describe(const struct join *j, bool was_reset, struct leadership_acquired *out)
{
    *out = (struct leadership_acquired){.term = j->term,
                                        .generation = j->generation,
                                        .object_frontier = j->l->uploaded,
                                        .object_revision = j->l->revision,
                                        .place = j->l->memory.place,
                                        .gap_end = j->l->gap_end,
                                        .all_leases_full = was_reset};
}

/*
 * copy.c - runs one pass of the copier.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "sites/move/move_int.h"

static void
count_copied(void *move, uint64_t bytes)
{
    struct move *m = move;

    m->objects++;
    m->bytes += bytes;
}

static void
tell_progress(void *move)
{
    const struct move *m = move;
    struct move_progress now = {m->objects, m->bytes, m->result->objects,
                                m->result->bytes};

    if (m->options.progress != NULL)
        m->options.progress(m->options.arg, &now);
}

struct copier *
move_new_copier(struct move *m)
{
    return copier_new(&(struct copier_options){.source = m->options.source,
                                               .target = m->options.target,
                                               .timeout_ns = m->options.timeout_ns,
                                               .copied = count_copied,
                                               .waiting = tell_progress,
                                               .arg = m});
}

static t4_status
advise(t4_status status, struct error *error)
{
    if (status == T4_E_PRECONDITION)
        error_hint(error, "another program writes there: undo the move with --abort, "
                          "then move to an empty prefix");
    if (status == T4_E_CORRUPT)
        error_hint(error, "restore it from an older version or a backup, then run the "
                          "command again; or undo the move with --abort");
    return status;
}

t4_status
move_create(struct move *m, const char *key, const struct buffer *body,
            struct error *error)
{
    return advise(
        copier_create(m->copier, slice_str(key), buffer_slice(body), false, error),
        error);
}

static t4_status
select_for_move(void *move, struct t4_slice key, struct error *error)
{
    if (move_is_special(key) || slice_has_prefix(key, slice_str(PROBE_PREFIX)))
        return T4_E_NOTFOUND;
    return move_check_object(move, key, error); /* it may have begun during the move */
}

t4_status
move_copy(struct move *m, struct error *error)
{
    const struct lock_object *lock = objectlog_lock(m->chain);
    struct copier_sync pass = {lock->cluster_id, lock->lineage, select_for_move,
                               .arg = m};
    t4_status status = copier_sync(m->copier, &pass, error);

    copier_sync_free(&pass);
    if (status == T4_OK)
        tell_progress(m);
    return advise(status, error);
}

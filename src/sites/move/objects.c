/*
 * objects.c - lists, reserves and copies the objects of a move's two places.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdio.h>

#include "format/branches.h"
#include "format/servers.h"
#include "sites/move/move_int.h"

/* --- with or without servers -------------------------------------------------------- */

t4_status
move_refuse_nested(const struct object_store *source, struct t4_slice key,
                   struct error *error)
{
    size_t n = nested_store_prefix(key);

    if (n == 0)
        return T4_OK;
    /* Our mark does not stop that database's servers, so both it and its copy could lead. */
    error_set(error, T4_E_INVALID, "the store %s holds another database below %.*s",
              object_url(source), (int)n, (const char *)key.data);
    return error_hint(error,
                      "move that one to a prefix of its own and delete what it leaves "
                      "behind, or copy this one with t4 restore --into");
}

t4_status
move_refuse_occupied(t4_status status, const char *to, struct t4_slice key,
                     struct error *error)
{
    error_set(error, status, "%s is not empty: it has an object %.*s", to, (int)key.len,
              (const char *)key.data);
    return error_hint(error, "move to an empty prefix");
}

t4_status
move_put_claim(struct copier *c, struct t4_slice key, struct moving_object claim,
               const char *source, bool is_there, struct error *error)
{
    struct buffer text = {0};
    t4_status status;

    snprintf(claim.source, sizeof claim.source, "%s", source);
    moving_encode(&text, &claim);
    status = copier_create(c, key, buffer_slice(&text), is_there, error);
    buffer_free(&text);
    return status;
}

/* --- listing a source at rest ------------------------------------------------------- */

/* Listings are sorted, so merging them needs only one page of each. */
t4_status
move_walk(struct move *m, move_pair_fn *fn, void *arg, struct error *error)
{
    struct object_cursor source = {.store = m->options.source},
                         target = {.store = m->options.target};
    struct pair p = {.at_source = true, .at_target = true};
    t4_status status = T4_OK;

    while (status == T4_OK) {
        int order;

        if (p.at_source)
            status = copier_list_next(m->copier, &source, error);
        if (status == T4_OK && p.at_target)
            status = copier_list_next(m->copier, &target, error);
        if (status != T4_OK || (source.has_ended && target.has_ended))
            break;
        order = source.has_ended ? 1
                : target.has_ended
                    ? -1
                    : slice_compare(buffer_slice(&source.key), buffer_slice(&target.key));
        p.key = buffer_slice(order <= 0 ? &source.key : &target.key);
        p.at_source = order <= 0;
        p.at_target = order >= 0;
        p.source_bytes = p.at_source ? source.bytes : 0;
        p.target_bytes = p.at_target ? target.bytes : 0;
        if (!slice_has_prefix(p.key, slice_str(PROBE_PREFIX)))
            status = fn(arg, &p, error);
    }
    /* Before the mark, a server may still add slots. */
    if (status == T4_OK && objectlog_lock(m->chain)->move == MOVE_BEGUN)
        status = copier_check_end(m->copier, buffer_slice(&source.key),
                                  objectlog_manifest(m->chain)->floor.next_slot, error);
    object_cursor_free(&source);
    object_cursor_free(&target);
    return status;
}

/* A detach empties the object.  A listing would show the size of its sealed form. */
static t4_status
check_unclaimed(struct move *m, struct error *error)
{
    struct buffer text = {0};
    t4_status status = copier_get(m->copier, m->options.source, slice_str(FLEET_KEY),
                                  OBJECT_TEXT_MAX, &text, error);
    bool is_empty = text.len == 0;

    buffer_free(&text);
    if (status != T4_OK || is_empty)
        return status == T4_E_NOTFOUND ? T4_OK : status;
    error_set(error, T4_E_INVALID, "the store %s is attached to a fleet",
              object_url(m->options.source));
    return error_hint(error, "run t4 database detach first; if that fleet is gone, "
                             "delete the object " FLEET_KEY);
}

t4_status
move_check_object(struct move *m, struct t4_slice key, struct error *error)
{
    /* The fleet's record would still name the old place. */
    return slice_equal(key, slice_str(FLEET_KEY))
               ? check_unclaimed(m, error)
               : move_refuse_nested(m->options.source, key, error);
}

bool
move_is_special(struct t4_slice key)
{
    static const char *const special[] = {LOCK_KEY, MANIFEST_KEY, CLUSTER_KEY,
                                          MOVING_KEY};

    for (size_t i = 0; i < sizeof special / sizeof special[0]; i++)
        if (slice_equal(key, slice_str(special[i])))
            return true;
    return false;
}

/* --- copying it --------------------------------------------------------------------- */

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

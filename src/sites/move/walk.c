/*
 * walk.c - merges both listings.
 *
 * Listings come in bytewise order, one page at a time.  So merging them shows each key
 * once, with what both places say about it, however many keys there are.
 *
 * Entry points: move_walk(), move_check_object(), move_is_special().  Runs on: the caller's
 * thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "format/branches.h"
#include "format/servers.h"
#include "sites/move/move_int.h"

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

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
#include "tools/move/move_int.h"

/*
 * Some stores end a listing early (I8).  The log's slots come last, so we ask for those that
 * would follow: the first fence, the first slot that no archive has, and the next one.
 */
static t4_status
check_end(struct move *m, struct t4_slice last, struct error *error)
{
    uint64_t slot[] = {0, objectlog_manifest(m->chain)->floor.next_slot, 0};
    struct buffer body = {0};
    char key[SLOT_KEY_BYTES];
    t4_status status = T4_E_NOTFOUND;

    if (slot_key_parse(last, &slot[2]))
        slot[2]++;
    for (size_t i = 0; i < sizeof slot / sizeof *slot && status == T4_E_NOTFOUND; i++) {
        slot_key(key, slot[i]);
        if (slice_compare(slice_str(key), last) > 0)
            status = copier_get(m->copier, m->options.source, slice_str(key),
                                COPIER_OBJECT_MAX, &body, error);
    }
    buffer_free(&body);
    if (status == T4_OK)
        return object_listing_lacks(m->options.source, key, error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

t4_status
move_walk(struct move *m, move_pair_fn *fn, void *arg, struct error *error)
{
    struct copier_listing source = {.store = m->options.source},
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
        status = check_end(m, buffer_slice(&source.key), error);
    copier_list_free(&source);
    copier_list_free(&target);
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
move_check_object(struct move *m, const struct pair *p, struct error *error)
{
    size_t n = p->at_source ? nested_store_prefix(p->key) : 0;

    /* The fleet's record would still name the old place. */
    if (p->at_source && slice_equal(p->key, slice_str(FLEET_KEY)))
        return check_unclaimed(m, error);
    if (n == 0)
        return T4_OK;
    /* Our mark does not stop that database's servers, so both it and its copy could lead. */
    error_set(error, T4_E_INVALID, "the store %s holds another database below %.*s",
              object_url(m->options.source), (int)n, (const char *)p->key.data);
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

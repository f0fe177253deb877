/*
 * back.c - undoes a move.
 *
 * The mark goes first.  After that CAS, no run of the move can decide it (decide() in
 * move.c).  So what is at the target never becomes a store, whatever is still put there.
 * Only then is the target cleaned: `moving` proves that the prefix was empty when the
 * move began, and that no server uses it.
 *
 * Entry point: move_take_back().  Runs on: the caller's thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "format/branches.h"
#include "format/servers.h"
#include "sites/move/move_int.h"

#define BATCH 100u

static t4_status
take_mark(struct move *m, struct error *error)
{
    t4_status status = T4_OK;

    for (int tries = 0; tries < MARK_TRIES; tries++) {
        const struct lock_object *lock = objectlog_lock(m->chain);

        if (lock->move == MOVE_NONE)
            return T4_OK;
        status = move_check_mark(m, error);
        if (status != T4_OK)
            return status;
        if (lock->move == MOVE_DONE) {
            error_set(error, T4_E_INVALID,
                      "the store %s has already been moved to %s: that cannot be undone",
                      object_url(m->options.source), m->location);
            return error_hint(
                error,
                "start the server with --object-store=%s; if it says that the move is "
                "not finished, run the command again without --abort",
                m->location);
        }
        /* The new lock gets another put id, but is_ours() needs the one of the move. */
        memcpy(m->put_id, lock->put_id, PUT_ID_BYTES);
        status = move_unmark(m, error);
        m->result->unmarked = status == T4_OK;
        /* Another process was faster: look at its lock. */
        if (status != T4_E_PRECONDITION)
            return status;
    }
    return status;
}

/* --- the target --------------------------------------------------------------------- */

/*
 * Does the target belong to this source's move, and to no other?  If the mark was just
 * removed, the put id must match.  Without a mark no move is in progress, so any earlier
 * move of this source will do.
 */
static t4_status
is_ours(struct move *m, bool *ours, struct error *error)
{
    struct buffer text = {0};
    struct lock_object lock;
    struct target t;
    t4_status status = move_read_target(m, &t, error);

    *ours = status == T4_OK && !t.is_store && move_has_claimed(m, &t) &&
            (m->result->unmarked
                 ? memcmp(t.claim.put_id, m->put_id, PUT_ID_BYTES) == 0
                 : strcmp(t.claim.source, object_url(m->options.source)) == 0);
    if (!*ours)
        return status;
    /* A lock may belong to a server that creates its own store there. */
    status = copier_get(m->copier, m->options.target, slice_str(LOCK_KEY),
                        OBJECT_TEXT_MAX, &text, error);
    if (status == T4_OK)
        *ours = lock_decode(buffer_slice(&text), &lock) == T4_OK &&
                memcmp(lock.put_id, t.claim.put_id, PUT_ID_BYTES) == 0;
    buffer_free(&text);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* True if this version's move writes objects of this kind. */
static bool
is_known(struct t4_slice key)
{
    static const char *const folder[] = {"wal/", "log/", "checkpoint/",
                                         "run/", "sst/", "branches/"};

    for (size_t i = 0; i < sizeof folder / sizeof folder[0]; i++)
        if (slice_has_prefix(key, slice_str(folder[i])))
            return true;
    return slice_equal(key, slice_str(LOCK_KEY)) ||
           slice_equal(key, slice_str(SERVERS_KEY)) ||
           slice_equal(key, slice_str(ADDRESSES_KEY)) ||
           slice_equal(key, slice_str(ADOPTED_KEY)) ||
           slice_equal(key, slice_str(ENDPOINTS_KEY)) ||
           slice_equal(key, slice_str(INHERITS_KEY)) ||
           slice_equal(key, slice_str(MANIFEST_KEY));
}

struct cleaning {
    struct move *m;
    bool ours;
    struct buffer keys;
    size_t length[BATCH];
    size_t n;
};

static t4_status
remove_batch(struct cleaning *c, struct error *error)
{
    struct t4_slice key[BATCH];
    size_t offset = 0;
    t4_status status = T4_OK;

    for (size_t i = 0; i < c->n; i++) {
        key[i] = slice_of(c->keys.data + offset, c->length[i]);
        offset += c->length[i];
    }
    if (c->n > 0)
        status = copier_remove(c->m->copier, key, c->n, error);
    if (status == T4_OK)
        c->m->result->removed += c->n;
    c->n = 0;
    buffer_clear(&c->keys);
    return status;
}

static t4_status
clean(void *arg, const struct pair *p, struct error *error)
{
    struct cleaning *c = arg;

    if (!p->at_target || slice_equal(p->key, slice_str(MOVING_KEY)))
        return T4_OK;
    if (!c->ours || !is_known(p->key) || nested_store_prefix(p->key) > 0) {
        c->m->result->left++;
        return T4_OK;
    }
    buffer_append_slice(&c->keys, p->key);
    c->length[c->n++] = p->key.len;
    return c->n == BATCH ? remove_batch(c, error) : T4_OK;
}

/*
 * Removes `moving` last: as long as it is there, everything else is known to be a move's.
 */
static t4_status
clean_target(struct move *m, struct error *error)
{
    struct cleaning c = {.m = m};
    struct t4_slice moving = slice_str(MOVING_KEY);
    t4_status status = is_ours(m, &c.ours, error);

    if (status == T4_OK)
        status = move_walk(m, clean, &c, error);
    if (status == T4_OK)
        status = remove_batch(&c, error);
    if (status == T4_OK && c.ours && m->result->left == 0) {
        status = copier_remove(m->copier, &moving, 1, error);
        m->result->removed += status == T4_OK;
    }
    buffer_free(&c.keys);
    return status;
}

t4_status
move_take_back(const struct move_options *options, struct move_result *out,
               struct error *error)
{
    struct move m;
    t4_status status;

    move_init(&m, options, out);
    status = move_open_source(&m, error);
    if (status == T4_OK)
        status = take_mark(&m, error);
    if (status == T4_OK)
        status = clean_target(&m, error);
    if (status == T4_OK && !out->unmarked && out->removed == 0) {
        error_set(error, T4_E_INVALID, "there is no unfinished move of %s to %s",
                  object_url(options->source), m.location);
        status = error_hint(error, "there is nothing to undo");
    }
    move_destroy(&m);
    return status;
}

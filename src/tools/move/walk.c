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

/* A place in one listing, which is read page by page. */
struct cursor {
    struct object_store *store;
    struct page page;
    size_t at; /* in the page */
    bool begun;
    struct buffer after;
};

static struct t4_slice
key_at(const struct cursor *c, size_t i)
{
    return slice_of(c->page.keys.data + c->page.item[i].offset, c->page.item[i].length);
}

static bool
at_end(const struct cursor *c)
{
    return c->at == c->page.n;
}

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
            status = move_get(m, m->options.source, slice_str(key), MOVE_OBJECT_MAX,
                              &body, error);
    }
    buffer_free(&body);
    if (status == T4_OK)
        return object_listing_lacks(m->options.source, key, error);
    return status == T4_E_NOTFOUND ? T4_OK : status;
}

/* Moves on to the next object if there is one, and fetches a page when needed. */
static t4_status
fill(struct move *m, struct cursor *c, struct error *error)
{
    if (!at_end(c) || (c->begun && c->page.n < MOVE_PAGE))
        return T4_OK;
    buffer_clear(&c->after);
    if (c->begun)
        buffer_append_slice(&c->after, key_at(c, c->page.n - 1));
    c->begun = true;
    c->at = 0;
    return move_list(m, c->store, buffer_slice(&c->after), &c->page, error);
}

static t4_status
walk(struct move *m, struct cursor *source, struct cursor *target, move_pair_fn *fn,
     void *arg, struct error *error)
{
    for (;;) {
        struct pair p = {0};
        t4_status status = fill(m, source, error);
        int order;

        if (status == T4_OK)
            status = fill(m, target, error);
        if (status != T4_OK || (at_end(source) && at_end(target)))
            return status;
        order = at_end(source)   ? 1
                : at_end(target) ? -1
                                 : slice_compare(key_at(source, source->at),
                                                 key_at(target, target->at));
        p.key = order <= 0 ? key_at(source, source->at) : key_at(target, target->at);
        p.at_source = order <= 0;
        p.at_target = order >= 0;
        if (p.at_source)
            p.source_bytes = source->page.item[source->at++].bytes;
        if (p.at_target)
            p.target_bytes = target->page.item[target->at++].bytes;
        if (!slice_has_prefix(p.key, slice_str(PROBE_PREFIX)))
            status = fn(arg, &p, error);
        if (status != T4_OK)
            return status;
    }
}

t4_status
move_walk(struct move *m, move_pair_fn *fn, void *arg, struct error *error)
{
    struct cursor *c = mem_zalloc(2 * sizeof *c);
    t4_status status;

    c[0].store = m->options.source;
    c[1].store = m->options.target;
    status = walk(m, &c[0], &c[1], fn, arg, error);
    /* Before the mark, a server may still add slots. */
    if (status == T4_OK && objectlog_lock(m->chain)->move == MOVE_BEGUN)
        status = check_end(
            m, c->page.n > 0 ? key_at(c, c->page.n - 1) : buffer_slice(&c->after), error);
    for (int i = 0; i < 2; i++) {
        buffer_free(&c[i].page.keys);
        buffer_free(&c[i].after);
    }
    mem_free(c);
    return status;
}

/* A detach empties the object.  A listing would show the size of its sealed form. */
static t4_status
check_unclaimed(struct move *m, struct error *error)
{
    struct buffer text = {0};
    t4_status status = move_get(m, m->options.source, slice_str(FLEET_KEY),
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

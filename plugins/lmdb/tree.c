/*
 * tree.c - a cursor over verified pages.  See tree.h.
 *
 * Each page must also lie between its parent's separators.  A damaged separator can still send a
 * search to the leaf beside the right one.  So a search that ends at the edge of a leaf enters
 * that neighbour too, whose keys are then out of bounds.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "page.h"

void
cursor_init(struct cursor *c, const struct view *v, enum table table)
{
    c->view = v;
    c->table = table;
    c->skips_records = c->trusts_records = false;
    c->verified = 0;
    c->below.data = NULL;
}

static unsigned
depth_of(const struct cursor *c)
{
    return c->view->tree[c->table].depth;
}

static bool
encloses(const struct cursor *c, const struct level *l, struct t4_slice first,
         struct t4_slice last)
{
    return (l->lo.data == NULL || compare_in(c->table, l->lo, first) <= 0) &&
           (l->hi.data == NULL || compare_in(c->table, last, l->hi) < 0);
}

int
cursor_enter(struct cursor *c, unsigned depth)
{
    struct level *l = &c->level[depth];
    struct t4_slice lo = {0}, hi = {0};
    size_t number = c->view->tree[c->table].root;
    unsigned height = depth_of(c) - 1 - depth, first = height > 0, n;
    int rc;

    if (depth > 0) {
        const struct level *up = l - 1;

        number = page_child(up->page, up->at);
        lo = up->at > 0 ? page_key(up->page, up->at) : up->lo;
        hi = up->at + 1 < page_nodes(up->page) ? page_key(up->page, up->at + 1) : up->hi;
    }
    if (depth < c->verified && l->lo.data == lo.data) /* it is there already */
        return 0;
    c->verified = depth;
    l->lo = lo;
    l->hi = hi;
    rc = page_verify(c, number, height, &l->page);
    if (rc != 0)
        return rc;
    n = page_nodes(l->page);
    if (first < n && !encloses(c, l, page_key(l->page, first), page_key(l->page, n - 1)))
        return MDB_CORRUPTED;
    c->verified++;
    return 0;
}

/* Goes down to the first or last record below the levels above `depth`. */
static int
to_edge(struct cursor *c, unsigned depth, bool first)
{
    int rc = 0;

    c->below.data = NULL;
    for (; depth < depth_of(c) && (rc = cursor_enter(c, depth)) == 0; depth++)
        c->level[depth].at = first ? 0 : page_nodes(c->level[depth].page) - 1;
    return rc;
}

static inline int
step(struct cursor *c, bool forward)
{
    if (c->verified < depth_of(c))
        return MDB_CORRUPTED;
    for (unsigned depth = depth_of(c); depth > 0; depth--) {
        struct level *l = &c->level[depth - 1];

        if (forward ? l->at + 1 < page_nodes(l->page) : l->at > 0) {
            l->at = forward ? l->at + 1 : l->at - 1;
            return to_edge(c, depth, forward);
        }
    }
    return MDB_NOTFOUND;
}

/* Finds the first node that is not below the key.  True: it is equal. */
static bool
search_page(enum table table, struct level *l, struct t4_slice key)
{
    unsigned lo = l->page->kind == PAGE_BRANCH, hi = page_nodes(l->page);

    while (lo < hi) {
        unsigned middle = (lo + hi) / 2;
        int order = compare_in(table, page_key(l->page, middle), key);

        if (order == 0) {
            l->at = middle;
            return true;
        }
        if (order < 0)
            lo = middle + 1;
        else
            hi = middle;
    }
    l->at = lo;
    return false;
}

static int
to_leaf(struct cursor *c, struct t4_slice key)
{
    unsigned last = depth_of(c) - 1;
    int rc;

    if (c->verified > last && encloses(c, &c->level[last], key, key))
        return 0;
    for (unsigned depth = 0; (rc = cursor_enter(c, depth)) == 0 && depth < last; depth++)
        if (!search_page(c->table, &c->level[depth], key))
            c->level[depth].at--;
    return rc;
}

static int
seek(struct cursor *c, struct t4_slice key, bool *is_equal)
{
    struct level *leaf = &c->level[depth_of(c) - 1];
    struct t4_slice below;
    int rc;

    /* Sorted writes often fill the gap between two leaves. */
    if (c->below.data != NULL && compare_in(c->table, c->below, key) < 0 &&
        compare_in(c->table, key, page_key(leaf->page, 0)) < 0)
        return 0;
    c->below.data = NULL;
    rc = to_leaf(c, key);
    if (rc != 0)
        return rc;
    *is_equal = search_page(c->table, leaf, key);
    if (*is_equal || (leaf->at > 0 && leaf->at < page_nodes(leaf->page)))
        return 0;
    rc = step(c, false);
    if (rc != 0)
        return rc == MDB_NOTFOUND ? 0 : rc;
    below = page_key(leaf->page, leaf->at);
    rc = step(c, true);
    if (rc == 0)
        c->below = below;
    return rc;
}

int
cursor_get(struct cursor *c, MDB_val *key, MDB_val *value, MDB_cursor_op op)
{
    const struct level *leaf;
    bool is_equal = false;
    int rc;

    if (depth_of(c) == 0)
        return MDB_NOTFOUND;
    if (op == MDB_NEXT || op == MDB_PREV)
        rc = step(c, op == MDB_NEXT);
    else if (op == MDB_FIRST || op == MDB_LAST)
        rc = to_edge(c, 0, op == MDB_FIRST);
    else
        rc = seek(c, slice_of_val(key), &is_equal);
    if (rc != 0)
        return rc;
    if (op == MDB_SET && !is_equal)
        return MDB_NOTFOUND;
    leaf = &c->level[depth_of(c) - 1];
    *key = val_of(page_key(leaf->page, leaf->at));
    *value = val_of(node_value(c->view->environment, page_node(leaf->page, leaf->at)));
    return 0;
}

int
cursor_verify_siblings(const struct cursor *c)
{
    for (int forward = 0; forward < 2; forward++) {
        struct cursor sibling = *c;
        struct level *leaf = &sibling.level[depth_of(c) - 1];
        int rc;

        leaf->at = forward ? page_nodes(leaf->page) - 1 : 0;
        rc = step(&sibling, forward);
        if (rc != 0 && rc != MDB_NOTFOUND)
            return rc;
    }
    return 0;
}

int
cursor_verify_overflow(const struct cursor *c)
{
    const struct node *n = cursor_node(c);
    const struct page *p;
    size_t number, needed;

    if (n->flags != NODE_OVERFLOWS)
        return 0;
    number = load_size(node_data(n));
    needed = pages_for(c->view->environment, n->size);
    p = page_at(c->view->environment, number);
    if (!page_is(c->view, number, PAGE_OVERFLOW) || p->overflow_pages < needed ||
        !view_has_pages(c->view, number, p->overflow_pages))
        return MDB_CORRUPTED;
    /*
     * A value keeps its pages if the same transaction replaces it with a smaller one.  That never
     * happens to packs and blocks, and the spare pages have no head.
     */
    if (p->overflow_pages == needed || c->table == TABLE_FREE)
        return 0;
    if (c->table == TABLE_PACKS || c->table == TABLE_STATE ||
        page_at(c->view->environment, number + needed)->number == number + needed)
        return MDB_CORRUPTED;
    return view_uses_pages(c->view, number, p->overflow_pages);
}

int
view_get(const struct view *v, enum table table, MDB_val key, MDB_val *value)
{
    struct cursor c;

    cursor_init(&c, v, table);
    return cursor_get(&c, &key, value, MDB_SET);
}

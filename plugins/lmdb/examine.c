/*
 * examine.c - decides from a page's content whether it is intact.  See tree.h.
 *
 * A page has no matching checksum if it is damaged, but also after a crash, or if an older
 * release wrote it.  Its content is redundant enough to tell:
 *  - The nodes fill the page's end exactly, in ascending order.  That covers offsets and sizes.
 *  - No page number leads to a free page.  One that leads to another live page is out of bounds
 *    there (tree.c).
 *  - In `keys`, each key matches its record's checksum, or its copy in the pack.
 *  - So does each key in `layers`.  Only the links above a record know its whole key, and nothing
 *    leads back to them.  So all leaves there are examined together, by following every link.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <errno.h>
#include <stdlib.h>

#include "journal.h"
#include "page.h"

static bool
nodes_fill_page(const struct page *p, size_t page_bytes)
{
    uint8_t begins[(UINT16_MAX + 1) / 8];
    size_t at = p->gap_end, end = page_bytes;
    unsigned n = 0;

    memset(begins, 0, page_bytes / 8);
    for (unsigned i = 0; i < page_nodes(p); i++) {
        if (p->offset[i] + sizeof(struct node) > end)
            return false;
        bit_set(begins, p->offset[i]);
    }
    for (; at < end && bit_is_set(begins, at); n++)
        at += node_bytes(p, (const void *)((const uint8_t *)p + at));
    return at == end && n == page_nodes(p);
}

static bool
key_fits(enum table table, size_t len)
{
    switch (table) {
    case TABLE_FREE: return len == sizeof(size_t);
    case TABLE_LAYERS: return len > ID_SIZE && len <= RECORD_KEY;
    case TABLE_PACKS:
    case TABLE_USAGE:
    case TABLE_SPARSE: return len == ID_SIZE;
    default: return len > 0 && len <= LINK_SIZE;
    }
}

static bool
keys_ascend(enum table table, const struct page *p)
{
    unsigned first = p->kind == PAGE_BRANCH;

    for (unsigned i = first; i < page_nodes(p); i++)
        if (!key_fits(table, page_key(p, i).len) ||
            (i > first && compare_in(table, page_key(p, i - 1), page_key(p, i)) >= 0))
            return false;
    return true;
}

static int
examine_pointer(const struct cursor *c, size_t first, size_t n)
{
    if (c->table == TABLE_FREE) /* the list cannot vouch for itself */
        return view_has_pages(c->view, first, n) ? 0 : MDB_CORRUPTED;
    return view_uses_pages(c->view, first, n);
}

static int
examine_node(const struct cursor *c, const struct page *p, unsigned i)
{
    const struct node *n = page_node(p, i);

    if (p->kind == PAGE_BRANCH)
        return examine_pointer(c, page_child(p, i), 1);
    if (c->table == TABLE_NAMES)
        return n->flags == NODE_TABLE && n->size == sizeof(struct tree) ? 0
                                                                        : MDB_CORRUPTED;
    if (n->flags == NODE_OVERFLOWS)
        return examine_pointer(c, load_size(node_data(n)),
                               pages_for(c->view->environment, n->size));
    return n->flags == 0 ? 0 : MDB_CORRUPTED;
}

/* --- the records of `keys` ---------------------------------------------------------- */

/* The checksum of any record below a link covers the link's bytes.  We take the first. */
static int
examine_link(const struct view *v, struct t4_slice part, MDB_val value)
{
    uint8_t *whole = malloc(MAX_KEY + LINK_SIZE);
    size_t len = 0;
    struct cursor layers;
    int rc = whole != NULL ? 0 : ENOMEM;

    cursor_init(&layers, v, TABLE_LAYERS);
    layers.skips_records = true;
    while (rc == 0 && part.len == LINK_SIZE) {
        struct record r;
        uint64_t layer;

        rc = MDB_CORRUPTED;
        if (value.mv_size != ID_SIZE || part.data[CHUNK] != 0 || len + CHUNK > MAX_KEY)
            break;
        memcpy(whole + len, part.data, CHUNK);
        len += CHUNK;
        layer = load_u64(value.mv_data);
        record_set(&r, 1, layer, part.data, 0);
        rc = must_exist(cursor_get(&layers, &r.key, &value, MDB_SET_RANGE));
        if (rc == 0 && !record_in_layer(&r.key, layer))
            rc = MDB_CORRUPTED;
        part = (struct t4_slice){(const uint8_t *)r.key.mv_data + ID_SIZE,
                                 r.key.mv_size - ID_SIZE};
    }
    if (rc == 0) {
        memcpy(whole + len, part.data, part.len);
        rc = record_examine(v->environment->engine,
                            (struct t4_slice){whole, len + part.len},
                            slice_of_val(&value));
    }
    free(whole);
    return rc;
}

static int
examine_record(struct cursor *packs, struct t4_slice key, MDB_val value)
{
    const struct view *v = packs->view;
    const uint8_t *entry;
    size_t hint = 0;
    int rc;

    if (key.len == LINK_SIZE)
        return examine_link(v, key, value);
    if (!is_reference(v->environment, &value))
        return record_examine(v->environment->engine, key, slice_of_val(&value));
    rc = pack_confirm(packs, key, reference_load(value.mv_data));
    if (rc != MDB_NOTFOUND)
        return rc;
    /* The pack may be gone only if the journal overrides the record. */
    rc = pending_find(v->pending, key, &hint, &entry);
    return rc == 0 && entry == NULL ? MDB_CORRUPTED : rc;
}

/* Lets the disk read in parallel what examine_record() needs. */
static void
request_records(struct cursor *packs, const struct page *p)
{
    const struct environment *environment = packs->view->environment;

    for (unsigned i = 0; i < page_nodes(p); i++) {
        MDB_val value = val_of(node_value(environment, page_node(p, i)));

        if (is_reference(environment, &value))
            pack_request(packs, page_key(p, i).len, reference_load(value.mv_data));
        else if (page_node(p, i)->flags == NODE_OVERFLOWS)
            request_value(environment, slice_of_val(&value));
    }
}

/* --- the records of `layers` -------------------------------------------------------- */

struct layers_walk {
    struct cursor layers;
    size_t unseen; /* records in that table */
    uint8_t key[MAX_KEY + LINK_SIZE];
};

/*
 * Examines the records below a link, whose bytes follow the first `len` of w->key.  It leaves out
 * leaves with a checksum, unless a link above them is in doubt.
 */
static int
examine_layer(struct layers_walk *w, size_t len, MDB_val link, bool is_in_doubt)
{
    struct cursor *c = &w->layers;
    const struct environment *environment = c->view->environment;
    struct record first;
    MDB_val key, value;
    uint64_t layer;
    int rc;

    if (link.mv_size != ID_SIZE || w->key[len + CHUNK] != 0 || len + CHUNK > MAX_KEY)
        return MDB_CORRUPTED;
    len += CHUNK;
    layer = load_u64(link.mv_data);
    record_set(&first, 1, layer, w->key, 0);
    key = first.key;
    for (rc = cursor_get(c, &key, &value, MDB_SET_RANGE);
         rc == 0 && record_in_layer(&key, layer);
         rc = cursor_get(c, &key, &value, MDB_NEXT)) {
        size_t n = key.mv_size - ID_SIZE, leaf = c->level[c->verified - 1].page->number;
        bool examines = is_in_doubt || sums_get(environment, leaf) % 2 == 0;

        if (w->unseen-- == 0)
            return MDB_CORRUPTED;
        memcpy(w->key + len, (const uint8_t *)key.mv_data + ID_SIZE, n);
        if (n == LINK_SIZE && (rc = examine_layer(w, len, value, examines)) == 0)
            rc = must_exist(cursor_get(c, &key, &value, MDB_SET));
        else if (n != LINK_SIZE && examines)
            rc = record_examine(environment->engine, (struct t4_slice){w->key, len + n},
                                slice_of_val(&value));
        if (rc != 0)
            return rc;
    }
    return rc == MDB_NOTFOUND ? 0 : rc;
}

/* A record that no link leads to has a damaged id. */
static int
follow_links(struct layers_walk *w, const struct view *v)
{
    struct cursor keys;
    MDB_val key, value;
    int rc = 0;

    w->unseen = v->tree[TABLE_LAYERS].entries;
    cursor_init(&w->layers, v, TABLE_LAYERS);
    cursor_init(&keys, v, TABLE_KEYS);
    w->layers.skips_records = keys.skips_records = true;
    for (MDB_cursor_op op = MDB_FIRST; rc == 0 && w->unseen > 0; op = MDB_NEXT) {
        rc = must_exist(cursor_get(&keys, &key, &value, op));
        if (rc == 0 && key.mv_size == LINK_SIZE) {
            memcpy(w->key, key.mv_data, LINK_SIZE);
            rc = examine_layer(w, 0, value, false);
        }
    }
    return rc;
}

/* Gives every page of `layers` a checksum, so this is needed at most once after a start. */
static int
examine_layers(const struct view *v)
{
    struct layers_walk *w = malloc(sizeof *w);
    int rc = w != NULL ? follow_links(w, v) : ENOMEM;
    struct cursor c;
    MDB_val key, value;

    free(w);
    cursor_init(&c, v, TABLE_LAYERS);
    c.trusts_records = true;
    for (MDB_cursor_op op = MDB_FIRST; rc == 0; op = MDB_NEXT)
        rc = cursor_get(&c, &key, &value, op);
    return rc == MDB_NOTFOUND ? 0 : rc;
}

/* --- a page ------------------------------------------------------------------------- */

int
page_examine(const struct cursor *c, const struct page *p, bool with_records)
{
    const struct environment *environment = c->view->environment;
    struct cursor packs;
    int rc = 0;

    if (!nodes_fill_page(p, environment->page_bytes) || !keys_ascend(c->table, p))
        return MDB_CORRUPTED;
    for (unsigned i = 0; rc == 0 && i < page_nodes(p); i++)
        rc = examine_node(c, p, i);
    if (rc != 0 || p->kind != PAGE_LEAF || c->trusts_records || !with_records)
        return rc;
    if (c->table != TABLE_KEYS)
        return c->table == TABLE_LAYERS ? examine_layers(c->view) : 0;
    cursor_init(&packs, c->view, TABLE_PACKS);
    request_records(&packs, p);
    for (unsigned i = 0; rc == 0 && i < page_nodes(p); i++)
        rc = examine_record(&packs, page_key(p, i),
                            val_of(node_value(environment, page_node(p, i))));
    return rc;
}

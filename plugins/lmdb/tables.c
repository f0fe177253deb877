/*
 * tables.c - a write transaction's access to its tables.
 *
 * LMDB would crash on a damaged page, or put a record in the wrong place.  So we first search
 * each key in the last commit's tree, which verifies the pages that LMDB will pass.  A merge of
 * pages can reach further; sums_follow() verifies those afterwards.
 *
 * Runs on: the writer's thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "page.h"

/* MDB_NOTFOUND: the last commit does not have the key. */
static int
verify_path(struct writer *w, enum table table, MDB_val key)
{
    struct table_access *t = &w->table[table];
    unsigned depth = w->view.tree[table].depth;
    MDB_val value;
    int rc = 0;

    if (t->cursor == NULL) {
        cursor_init(&t->committed, &w->view, table);
        rc = mdb_cursor_open(w->txn, w->environment->dbi[table], &t->cursor);
    }
    if (rc == 0)
        rc = cursor_get(&t->committed, &key, &value, MDB_SET);
    if (w->verified != NULL && depth > 0 && t->committed.verified == depth) {
        const uint8_t *leaf = (const uint8_t *)t->committed.level[depth - 1].page;

        bit_set(w->verified,
                (size_t)(leaf - w->environment->map) / w->environment->page_bytes);
    }
    return rc;
}

/* LMDB merges a leaf with a sibling when it is less than a quarter full. */
static int
verify_merge(struct table_access *t, size_t page_bytes)
{
    const struct level *leaf = &t->committed.level[t->committed.verified - 1];
    size_t bytes =
        node_bytes(leaf->page, page_node(leaf->page, leaf->at)) + sizeof(uint16_t);

    if (t->shrinking != leaf->page) {
        t->shrinking = leaf->page;
        t->gap = (size_t)(leaf->page->gap_end - leaf->page->gap_begin);
        t->knows_siblings = false;
    }
    t->gap += bytes;
    if (t->knows_siblings || t->gap < page_bytes / 10 * 7)
        return 0;
    t->knows_siblings = true;
    return cursor_verify_siblings(&t->committed);
}

int
table_get(struct writer *w, enum table table, MDB_val *key, MDB_val *value,
          MDB_cursor_op op)
{
    int rc = verify_path(w, table, *key);

    if (rc != 0 && rc != MDB_NOTFOUND)
        return rc;
    if (op == MDB_SET && !w->table[table].has_changed) { /* no need to search twice */
        const struct cursor *c = &w->table[table].committed;

        if (rc == 0)
            *value = val_of(node_value(w->environment, cursor_node(c)));
        return rc;
    }
    return mdb_cursor_get(w->table[table].cursor, key, value, op);
}

int
table_put(struct writer *w, enum table table, MDB_val key, MDB_val *value, unsigned flags)
{
    struct table_access *t = &w->table[table];
    int rc = verify_path(w, table, key);

    if (rc == 0)
        rc = cursor_verify_overflow(&t->committed);
    if (rc != 0 && rc != MDB_NOTFOUND)
        return rc;
    t->has_changed = true;
    return mdb_cursor_put(t->cursor, &key, value, flags);
}

int
table_delete(struct writer *w, enum table table, MDB_val key)
{
    struct table_access *t = &w->table[table];
    MDB_val value;
    int rc = verify_path(w, table, key);

    if (rc == 0)
        rc = cursor_verify_overflow(&t->committed);
    if (rc == 0)
        rc = verify_merge(t, w->environment->page_bytes);
    if (rc == 0 || rc == MDB_NOTFOUND)
        rc = mdb_cursor_get(t->cursor, &key, &value, MDB_SET);
    t->has_changed = true;
    return rc == 0 ? mdb_cursor_del(t->cursor, 0) : rc;
}

/*
 * packs.c - stores medium values together, so that they share pages.
 *
 * LMDB rounds a value above 2 KiB up to whole pages, and rewrites a smaller one whenever
 * its leaf changes.  So a transaction collects such values in packs, and `keys` only
 * refers to them.  A pack never changes.  It is deleted with its last live entry, and
 * clean.c empties the ones that are mostly dead.
 *
 * The open pack grows in a buffer, because its size is not known in advance.
 *
 * Runs on: the writer's thread; functions that take a cursor: any.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "store.h"

#define GRADES 6       /* a pack's grade is its live share, in sixths */
#define GRADE_SHIFT 56 /* in a key of `sparse` */

struct usage {
    uint16_t size, live;
};

static MDB_val
id_key(uint8_t bytes[ID_SIZE], uint64_t id)
{
    store_id(bytes, id);
    return (MDB_val){ID_SIZE, bytes};
}

int
pack_find(struct cursor *packs, uint64_t id, MDB_val *pack)
{
    uint8_t bytes[ID_SIZE];
    MDB_val key = id_key(bytes, id);

    return cursor_get(packs, &key, pack, MDB_SET);
}

/* Finds the bytes of an entry that come before its value. */
static int
find_head(struct cursor *packs, size_t key_len, struct reference r, struct t4_slice *head)
{
    MDB_val pack;
    int rc = pack_find(packs, r.pack, &pack);

    if (rc != 0)
        return rc;
    head->len = ENTRY_HEAD + key_len;
    if (r.offset < head->len || r.offset + r.len > pack.mv_size)
        return MDB_CORRUPTED;
    head->data = (const uint8_t *)pack.mv_data + r.offset - head->len;
    return 0;
}

int
pack_confirm(struct cursor *packs, struct t4_slice key, struct reference r)
{
    struct t4_slice head;
    int rc = find_head(packs, key.len, r, &head);

    if (rc == 0 && (load_u16(head.data) != key.len || load_u16(head.data + 2) != r.len ||
                    memcmp(head.data + ENTRY_HEAD, key.data, key.len) != 0))
        return MDB_CORRUPTED;
    return rc;
}

void
pack_request(struct cursor *packs, size_t key_len, struct reference r)
{
    struct t4_slice head;

    if (file_is_large(packs->view->environment) &&
        find_head(packs, key_len, r, &head) == 0)
        request_pages(packs->view->environment, head);
}

/* --- usage -------------------------------------------------------------------------- */

static int
usage_load(struct writer *w, MDB_val *key, struct usage *u)
{
    MDB_val value;
    int rc = table_get(w, TABLE_USAGE, key, &value, MDB_SET);

    if (rc != 0)
        return must_exist(rc);
    if (value.mv_size != 4)
        return MDB_CORRUPTED;
    u->size = load_u16(value.mv_data);
    u->live = load_u16((const uint8_t *)value.mv_data + 2);
    return u->live == 0 || u->live > u->size ? MDB_CORRUPTED : 0;
}

static int
usage_save(struct writer *w, MDB_val *key, struct usage u, unsigned flags)
{
    uint8_t bytes[4];
    MDB_val value = {sizeof bytes, bytes};

    store_u16(bytes, u.size);
    store_u16(bytes + 2, u.live);
    return table_put(w, TABLE_USAGE, *key, &value, flags);
}

/* Returns the pack's key in `sparse`, or 0 if it is empty or nearly full. */
static uint64_t
rank(uint64_t id, struct usage u)
{
    uint64_t grade = (uint64_t)u.live * GRADES / u.size;

    return u.live > 0 && grade < GRADES - 1 ? grade << GRADE_SHIFT | id : 0;
}

static int
change_rank(struct writer *w, uint64_t from, uint64_t to)
{
    uint8_t bytes[ID_SIZE];
    MDB_val key = id_key(bytes, from), empty = {0, bytes};
    int rc = 0;

    if (from == to)
        return 0;
    if (from != 0)
        rc = must_exist(table_delete(w, TABLE_SPARSE, key));
    key = id_key(bytes, to);
    if (rc == 0 && to != 0)
        rc = table_put(w, TABLE_SPARSE, key, &empty, 0);
    return rc;
}

int
pack_sparsest(struct writer *w, uint64_t *id, MDB_val *pack)
{
    uint8_t bytes[ID_SIZE];
    MDB_val key = id_key(bytes, 0), value;
    int rc = table_get(w, TABLE_SPARSE, &key, &value, MDB_SET_RANGE);

    if (rc != 0)
        return rc;
    if (key.mv_size != ID_SIZE)
        return MDB_CORRUPTED;
    *id = load_id(key.mv_data) & ((UINT64_C(1) << GRADE_SHIFT) - 1);
    key = id_key(bytes, *id);
    rc = must_exist(table_get(w, TABLE_PACKS, &key, pack, MDB_SET));
    return rc == 0 && pack->mv_size > PACK_BYTES ? MDB_CORRUPTED : rc;
}

/* --- entries ------------------------------------------------------------------------ */

bool
pack_suits(size_t key_len, size_t value_len)
{
    /* An entry repeats its key, and a pack saves nothing unless two entries fit. */
    return value_len > SMALL_VALUE_MAX && value_len >= 4 * key_len &&
           ENTRY_HEAD + key_len + value_len <= PACK_BYTES / 2;
}

int
pack_close(struct writer *w)
{
    uint8_t bytes[ID_SIZE];
    MDB_val key = id_key(bytes, w->state.next_pack);
    MDB_val pack = {w->filled, w->environment->open_pack};
    int rc;

    if (w->filled == 0)
        return 0;
    rc = table_put(w, TABLE_PACKS, key, &pack, MDB_APPEND);
    if (rc == 0)
        rc = usage_save(w, &key, (struct usage){w->filled, w->filled}, MDB_APPEND);
    w->state.next_pack++;
    w->filled = 0;
    return rc == MDB_KEYEXIST ? MDB_CORRUPTED : rc;
}

int
pack_add(struct writer *w, const MDB_val *key, const MDB_val *value,
         uint8_t reference[REFERENCE_SIZE])
{
    size_t head = ENTRY_HEAD + key->mv_size, size = head + value->mv_size;
    int rc = w->filled + size > PACK_BYTES ? pack_close(w) : 0;
    uint8_t *entry = w->environment->open_pack + w->filled;

    if (rc != 0)
        return rc;
    store_u16(entry, key->mv_size);
    store_u16(entry + 2, value->mv_size);
    memcpy(entry + ENTRY_HEAD, key->mv_data, key->mv_size);
    memcpy(entry + head, value->mv_data, value->mv_size);
    reference_store(reference, (struct reference){w->state.next_pack, w->filled + head,
                                                  value->mv_size});
    w->filled += (uint16_t)size;
    w->state.live += size;
    return 0;
}

int
pack_release(struct writer *w, size_t key_len, struct reference r)
{
    size_t size = ENTRY_HEAD + key_len + r.len;
    uint8_t bytes[ID_SIZE];
    MDB_val key = id_key(bytes, r.pack);
    struct usage before = {0}, after;
    int rc = r.pack == w->state.next_pack ? pack_close(w) : 0;

    if (rc == 0)
        rc = usage_load(w, &key, &before);
    if (rc != 0)
        return rc;
    if (size > before.live || r.offset + r.len > before.size)
        return MDB_CORRUPTED;
    after = (struct usage){before.size, (uint16_t)(before.live - size)};
    w->state.live -= size;
    w->state.dead += size;
    rc = change_rank(w, rank(r.pack, before), rank(r.pack, after));
    if (rc != 0)
        return rc;
    if (after.live > 0)
        return usage_save(w, &key, after, 0);
    w->state.dead -= after.size;
    rc = table_delete(w, TABLE_USAGE, key);
    return rc != 0 ? rc : must_exist(table_delete(w, TABLE_PACKS, key));
}

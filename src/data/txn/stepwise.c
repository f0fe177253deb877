/*
 * stepwise.c - single reads and writes on the workspace of a transaction.  See stepwise.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/memory.h"
#include "data/txn/txn_int.h"

/* --- reading ------------------------------------------------------------------------ */

static enum etcd_error
check_revision(const struct txn *t, int64_t revision)
{
    if (revision > t->revision)
        return ETCD_FUTURE_REVISION;
    return revision > 0 && revision < t->compacted ? ETCD_COMPACTED : ETCD_OK;
}

void
txn_forget_reads(struct txn *t)
{
    buffer_clear(&t->last.key);
}

enum etcd_error
txn_get(struct txn *t, struct t4_slice key, int64_t revision, struct key_value *kv)
{
    enum etcd_error e = check_revision(t, revision);
    struct version v;
    bool live = false;
    int64_t write;

    if (e == ETCD_OK)
        e = revision > 0
                ? key_read(t->reader, key, (uint64_t)revision, KEY_WHOLE, &v, &live)
                : txn_look(t, key, KEY_WHOLE, &v, &live, &write);
    *kv = live ? key_value_of(key, &v, txn_next_revision(t))
               : (struct key_value){.key = key};
    return e;
}

static enum etcd_error
walk_range(struct txn *t, const struct key_range *k, int64_t revision, txn_visitor *visit,
           void *arg)
{
    struct mvcc_walk walk;
    struct t4_slice ikey;
    struct version v;
    t4_status status;
    bool exists;

    txn_walk_begin(t);
    mvcc_walk_begin(&walk, t->reader, k->lo.s, k->hi.s,
                    (uint64_t)(revision > 0 ? revision : t->revision));
    /* Outside the commit role, the stamps of our writes are also those of newer commits. */
    walk.whole_overlay = revision <= 0;
    while ((status = mvcc_walk_step(&walk, &ikey, &v, &exists)) == T4_OK) {
        struct key_value kv;

        t->scanned++;
        if (!exists)
            continue;
        kv =
            key_value_of(slice_of(ikey.data + 1, ikey.len - 1), &v, txn_next_revision(t));
        if (v.stamp >
            (uint64_t)t->revision) /* the overlay's copy may go at the next walk */
            kv.value = t->mutations[v.stamp - (uint64_t)txn_next_revision(t)].value;
        if (!visit(arg, &kv))
            break;
    }
    mvcc_walk_end(&walk);
    txn_walk_end(t);
    return etcd_read_error(status);
}

enum etcd_error
txn_scan(struct txn *t, struct t4_slice key, struct t4_slice range_end, int64_t revision,
         txn_visitor *visit, void *arg)
{
    enum etcd_error e;
    struct key_range k;

    if (range_is_single(range_end)) {
        struct key_value kv;

        e = txn_get(t, key, revision, &kv);
        if (kv.version > 0)
            visit(arg, &kv);
        return e;
    }
    e = check_revision(t, revision);
    key_range_init(&k, key, range_end);
    if (e == ETCD_OK && !k.empty)
        e = walk_range(t, &k, revision, visit, arg);
    key_range_free(&k);
    return e;
}

uint64_t
txn_count_scanned(const struct txn *t)
{
    return t->scanned;
}

enum etcd_error
txn_scan_lease(struct txn *t, int64_t lease, txn_visitor *visit, void *arg)
{
    struct t4_slice *keys;
    size_t n;
    enum etcd_error e = txn_attached_keys(t, lease, &keys, &n);

    for (size_t i = 0; i < n + t->n && e == ETCD_OK; i++) {
        const struct mutation *m = i < n ? NULL : txn_write_at(t, i - n);
        struct key_value kv;

        if (i < n ? txn_find_write(t, keys[i]) >= 0 : m == NULL || m->lease != lease)
            continue;
        e = txn_get(t, m != NULL ? m->key : keys[i], 0, &kv);
        if (kv.lease == lease && !visit(arg, &kv))
            break;
    }
    mem_free(keys);
    return e;
}

/* --- writing ------------------------------------------------------------------------ */

enum etcd_error
txn_write(struct txn *t, struct t4_slice key, const struct t4_slice *value, int64_t lease)
{
    struct mutation m = {.space = SPACE_KEYS, .key = key};
    int64_t write = txn_find_write(t, key);
    struct version old;
    bool live;
    enum etcd_error e = txn_look_before(t, key, KEY_HEAD, &old, &live);

    if (e != ETCD_OK || (value == NULL && !live && write < 0))
        return e;
    if (value == NULL) {
        m.flags = MUTATION_TOMBSTONE;
    } else {
        m.value = *value;
        m.lease = lease;
        m.version = live ? old.version + 1 : 1;
        m.create_revision = live ? old.create_revision : txn_next_revision(t);
    }
    txn_add_write(t, &m, &old, live, write);
    return ETCD_OK;
}

size_t
txn_count_writes(const struct txn *t)
{
    return t->n;
}

const struct mutation *
txn_write_at(const struct txn *t, size_t i)
{
    return t->previous[i].superseded ? NULL : &t->mutations[i];
}

void
txn_credit_triggers(struct txn *t, size_t n)
{
    for (struct previous *p = t->previous + n; n < t->n; n++, p++)
        p->is_by_trigger = p->replaces == 0 || t->previous[p->replaces - 1].is_by_trigger;
}

/* --- conflicts ---------------------------------------------------------------------- */

/* OK if the range has a version above `revision`; NOTFOUND if it has none. */
static t4_status
find_newer(struct txn *t, const struct key_range *k, int64_t revision)
{
    struct mvcc_scan scan;
    struct t4_slice ikey;
    struct version v;
    uint64_t steps = SEEK_STEPS;
    t4_status status;

    mvcc_scan_begin(&scan, t->reader, k->lo.s, STAMP_NEWEST, k->hi.s,
                    (uint64_t)revision + 1, (uint64_t)t->revision);
    for (; (status = mvcc_scan_key(&scan, &ikey)) == T4_OK; steps++)
        if ((status = mvcc_scan_version(&scan, &v)) != T4_E_NOTFOUND)
            break;
    mvcc_scan_end(&scan);
    budget_work(t->budget, steps);
    return status;
}

enum etcd_error
txn_changed_since(struct txn *t, struct t4_slice key, struct t4_slice range_end,
                  int64_t revision, bool *changed)
{
    struct key_range k;
    t4_status status;

    if (revision < t->compacted) {
        *changed = true;
        return ETCD_OK;
    }
    if (range_is_single(range_end)) {
        struct version v; /* a tombstone sets the stamp, too */
        bool live;
        enum etcd_error e = txn_look_before(t, key, KEY_HEAD, &v, &live);

        *changed = v.stamp > (uint64_t)revision;
        return e;
    }
    key_range_init(&k, key, range_end);
    status = k.empty ? T4_E_NOTFOUND : find_newer(t, &k, revision);
    key_range_free(&k);
    *changed = status == T4_OK;
    return status == T4_E_NOTFOUND ? txn_spend(t, 0) : etcd_read_error(status);
}

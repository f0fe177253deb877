/*
 * compare.c - evaluates the conditions of a transaction on the state before it.
 *
 * A missing key compares like one whose version, revisions and lease are 0, but
 * comparisons of its value never hold.  Over a range, every key must satisfy the
 * condition; an empty range counts as a missing key.
 *
 * Runs in the commit role, or on any thread for a read-only transaction.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/memtable.h"
#include "data/txn/txn_int.h"

/* A note.  Its witness is the key that failed, or else any key; an empty range has none. */
struct outcome {
    const struct compare *compare;
    bool holds;
    size_t witness_at, witness_length;
};

static int
order(int64_t a, int64_t b)
{
    return a < b ? -1 : a > b;
}

/* A kv with all zeros stands for a missing key. */
static bool
holds_for(const struct compare *c, const struct key_value *kv)
{
    int o = 0;

    switch (c->target) {
    case COMPARE_VERSION: o = order(kv->version, c->number); break;
    case COMPARE_CREATE: o = order(kv->create_revision, c->number); break;
    case COMPARE_MOD: o = order(kv->mod_revision, c->number); break;
    case COMPARE_VALUE: o = slice_compare(kv->value, c->value); break;
    case COMPARE_LEASE: o = order(kv->lease, c->number); break;
    default: /* as in etcd, an unknown target is equal to everything */ break;
    }
    switch (c->result) {
    case COMPARE_EQUAL: return o == 0;
    case COMPARE_NOT_EQUAL: return o != 0;
    case COMPARE_GREATER: return o > 0;
    case COMPARE_LESS: return o < 0;
    default: /* as in etcd, an unknown relation holds */ return true;
    }
}

static bool
holds_for_none(const struct compare *c)
{
    static const struct key_value missing;

    return c->target != COMPARE_VALUE && holds_for(c, &missing);
}

static enum etcd_error
compare_all_keys(struct txn *t, const struct compare *c, bool *hold)
{
    struct txn_notes *notes = t->reads.taken;
    struct outcome o = {c, .witness_at = notes != NULL ? notes->witnesses.len : 0};
    struct range_walk walk;
    struct t4_slice key;
    struct version v;
    enum etcd_error e;

    *hold = holds_for_none(c);
    range_walk_begin(&walk, t->reader, c->key, c->range_end, t->revision);
    while (!txn_reads_too_much(t, walk.work) && range_walk_next(&walk, &key, &v)) {
        struct key_value kv = key_value_of(key, &v, t->revision);

        *hold = holds_for(c, &kv);
        if (notes != NULL && (o.witness_length == 0 || !*hold)) {
            notes->witnesses.len = o.witness_at;
            buffer_append_slice(&notes->witnesses, key);
            o.witness_length = key.len;
        }
        if (!*hold)
            break;
    }
    e = range_walk_end(&walk);
    t->reads.steps += walk.work;
    if (e != ETCD_OK || txn_reads_too_much(t, 0))
        return e != ETCD_OK ? e : ETCD_TOO_MUCH_WORK;
    o.holds = *hold;
    if (notes != NULL) {
        buffer_append(&notes->outcomes, &o, sizeof o);
        if (!budget_hold(t->budget, o.witness_length))
            return ETCD_OVER_LIMIT;
    }
    return txn_spend(t, walk.work);
}

/* Returns NULL from where the path leaves that of the notes. */
static const struct outcome *
noted_outcome(struct txn *t, const struct compare *c)
{
    const struct txn_notes *notes = t->reads.used;
    const struct outcome *o;

    if (notes == NULL || t->reads.next_outcome == notes->outcomes.len / sizeof *o)
        return NULL;
    o = (const struct outcome *)(const void *)notes->outcomes.data +
        t->reads.next_outcome;
    if (o->compare != c)
        return NULL;
    t->reads.next_outcome++;
    return o;
}

/* What some keys of a range show. */
struct evidence {
    bool has_key, has_failure;
    uint64_t steps;
};

static enum etcd_error
add_evidence(struct txn *t, const struct compare *c, struct t4_slice key,
             struct evidence *seen)
{
    struct version v;
    bool live;
    enum etcd_error e =
        key_read(t->reader, key, (uint64_t)t->revision, KEY_WHOLE, &v, &live);

    seen->steps++;
    if (live) {
        struct key_value kv = key_value_of(key, &v, t->revision);

        seen->has_key = true;
        seen->has_failure = !holds_for(c, &kv);
    }
    return e;
}

static enum etcd_error
compare_written_keys(struct txn *t, const struct compare *c, struct evidence *seen)
{
    enum etcd_error e = ETCD_OK;
    struct key_range range;

    key_range_init(&range, c->key, c->range_end);
    for (const struct memtable_key *k = memtable_seek(t->reads.used->written, range.lo.s);
         k != NULL && !range.empty && e == ETCD_OK && !seen->has_failure;
         k = memtable_key_next(k)) {
        struct t4_slice ikey = memtable_key_slice(k);

        if (range.hi.s.len > 0 && slice_compare(ikey, range.hi.s) >= 0)
            break;
        e = add_evidence(t, c, slice_of(ikey.data + 1, ikey.len - 1), seen);
    }
    key_range_free(&range);
    return e;
}

/* With a note, only the keys that were written since can have changed the outcome. */
static enum etcd_error
holds_for_range(struct txn *t, const struct compare *c, bool *hold)
{
    const struct outcome *o = noted_outcome(t, c);
    struct evidence seen = {0};
    enum etcd_error e;

    if (o == NULL)
        return compare_all_keys(t, c, hold);
    *hold = o->holds;
    e = compare_written_keys(t, c, &seen);
    if (e != ETCD_OK || seen.steps == 0)
        return e;
    if (!seen.has_failure && o->witness_length > 0) {
        e = add_evidence(
            t, c,
            slice_of(t->reads.used->witnesses.data + o->witness_at, o->witness_length),
            &seen);
        /* The range may be empty now, or fail at a key that the first walk did not reach. */
        if (e == ETCD_OK && (o->holds ? !seen.has_key : !seen.has_failure))
            return compare_all_keys(t, c, hold);
    }
    if (seen.has_key)
        *hold = !seen.has_failure;
    return e == ETCD_OK ? txn_spend(t, seen.steps) : e;
}

static enum etcd_error
holds_for_key(struct txn *t, const struct compare *c, bool *hold)
{
    struct key_value kv;
    struct version v;
    bool live;
    enum key_part part = c->target == COMPARE_VALUE ? KEY_WHOLE : KEY_HEAD;
    enum etcd_error e = txn_look_before(t, c->key, part, &v, &live);

    if (e != ETCD_OK)
        return e;
    if (live) {
        kv = key_value_of(c->key, &v, t->revision);
        *hold = holds_for(c, &kv);
    } else {
        *hold = holds_for_none(c);
    }
    return ETCD_OK;
}

enum etcd_error
txn_compares_hold(struct txn *t, const struct compare *c, uint32_t n, bool *hold)
{
    enum etcd_error e = ETCD_OK;

    *hold = true;
    for (uint32_t i = 0; i < n && *hold && e == ETCD_OK; i++) {
        if (range_is_single(c[i].range_end))
            e = holds_for_key(t, &c[i], hold);
        else
            e = holds_for_range(t, &c[i], hold);
    }
    return e;
}

/*
 * effects.c - the workspace of an evaluation: what it has written so far, how it sees its
 * own writes, and the mutations that remain.
 *
 * A request that writes one key, or deletes one range, uses neither the hash nor the
 * overlay.  Both are updated only on demand: reading a single key uses the hash, a walk
 * uses the overlay.
 *
 * Runs in the commit role (one struct txn each), or on any thread for a read-only transaction.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/assert.h"
#include "base/hash.h"
#include "base/memory.h"
#include "data/txn/txn_int.h"

/* Up to this many writes are searched one by one. */
#define SCAN_MAX 8u
/* If hash, overlay and arrays exceed these sizes, the next txn_begin() frees them. */
#define KEEP_WRITES 4096u
#define KEEP_OVERLAY (1u << 20)

#define LEASE_BYTES 8u

struct t4_slice
txn_keep(struct txn *t, struct t4_slice bytes)
{
    uint8_t *p;

    if (bytes.len == 0)
        return slice_of(NULL, 0);
    p = region_alloc(&t->region, bytes.len);
    memcpy(p, bytes.data, bytes.len);
    return slice_of(p, bytes.len);
}

struct txn *
txn_new(uint64_t hash_seed)
{
    struct txn *t = mem_zalloc(sizeof *t);

    t->hash_seed = hash_seed;
    chain_init(&t->scratch);
    return t;
}

void
txn_delete(struct txn *t)
{
    if (t == NULL)
        return;
    region_free(&t->region);
    memtable_delete(t->overlay);
    chain_free(&t->scratch);
    buffer_free(&t->ikey);
    buffer_free(&t->last.key);
    mem_free(t->mutations);
    mem_free(t->previous);
    mem_free(t->slots);
    mem_free(t->path);
    mem_free(t);
}

void
txn_drop_writes(struct txn *t)
{
    t->n = 0;
    t->wrote = false;
    t->finished = false;
    if (t->hashed > 0)
        memset(t->slots, 0, (t->slot_mask + 1) * sizeof *t->slots);
    t->hashed = 0;
    if (t->overlaid > 0)
        memtable_reset(t->overlay);
    t->overlaid = 0;
}

/* Frees memory that only a large request needed. */
static void
shrink(struct txn *t)
{
    region_clear(&t->region);
    if (t->capacity > KEEP_WRITES) {
        mem_free(t->mutations);
        mem_free(t->previous);
        t->mutations = NULL;
        t->previous = NULL;
        t->capacity = 0;
    }
    if (t->slot_mask > 4 * KEEP_WRITES) {
        mem_free(t->slots);
        t->slots = NULL;
        t->slot_mask = 0;
        t->hashed = 0;
    }
    if (t->overlay_bytes > KEEP_OVERLAY) {
        memtable_delete(t->overlay);
        t->overlay = NULL;
        t->overlay_bytes = 0;
        t->overlaid = 0;
    }
    if (t->path_capacity > KEEP_WRITES) {
        mem_free(t->path);
        t->path = NULL;
        t->path_capacity = 0;
    }
}

void
txn_begin(struct txn *t, struct mvcc_reader *reader, const struct txn_leases *leases,
          int64_t revision, int64_t compacted, const struct response_header *header)
{
    shrink(t);
    txn_drop_writes(t);
    t->n_path = 0;
    t->reads = (struct long_reads){0};
    buffer_clear(&t->last.key);
    t->reader = reader;
    t->leases = leases;
    t->revision = revision;
    t->compacted = compacted;
    t->header = *header;
    t->budget = &t->unlimited;
}

void
txn_use_budget(struct txn *t, struct budget *b)
{
    t->budget = b != NULL ? b : &t->unlimited;
}

/* --- finding the request's own writes ----------------------------------------------- */

static uint32_t *
slot_of(const struct txn *t, struct t4_slice key)
{
    size_t i = hash_bytes(t->hash_seed, key.data, key.len) & t->slot_mask;

    while (t->slots[i] != 0 && !slice_equal(t->mutations[t->slots[i] - 1].key, key))
        i = (i + 1) & t->slot_mask;
    return &t->slots[i];
}

/*
 * Adds all writes to the hash in order, so a later write to a key replaces an earlier
 * one.
 */
static void
hash_writes(struct txn *t)
{
    if (t->slots == NULL || 2 * t->n > t->slot_mask) {
        size_t slots = 64;

        while (slots < 4 * t->n)
            slots *= 2;
        mem_free(t->slots);
        t->slots = mem_zalloc(slots * sizeof *t->slots);
        t->slot_mask = slots - 1;
        t->hashed = 0;
    }
    for (; t->hashed < t->n; t->hashed++)
        *slot_of(t, t->mutations[t->hashed].key) = (uint32_t)t->hashed + 1;
}

int64_t
txn_find_write(struct txn *t, struct t4_slice key)
{
    if (t->n <= SCAN_MAX) {
        for (size_t i = t->n; i > 0; i--)
            if (slice_equal(t->mutations[i - 1].key, key))
                return (int64_t)i - 1;
        return -1;
    }
    hash_writes(t);
    return (int64_t)*slot_of(t, key) - 1;
}

/* Scripts and compare-and-set write the key that they have just read: remember one. */
enum etcd_error
txn_look_before(struct txn *t, struct t4_slice key, enum key_part part, struct version *v,
                bool *live)
{
    enum etcd_error e = ETCD_OK;

    if (key.len == 0 || part > t->last.part ||
        !slice_equal(key, buffer_slice(&t->last.key))) {
        buffer_clear(&t->last.key);
        t->last.version = (struct version){0};
        t->last.part = part;
        e = key_read(t->reader, key, (uint64_t)t->revision, part, &t->last.version,
                     &t->last.live);
        if (e == ETCD_OK)
            e = txn_spend(t, SEEK_STEPS + steps_of(t->last.version.value.len));
        if (e == ETCD_OK && key.len <= KEY_BYTES_MAX)
            buffer_append_slice(&t->last.key, key);
    }
    *v = t->last.version;
    *live = t->last.live;
    return e;
}

enum etcd_error
txn_look(struct txn *t, struct t4_slice key, enum key_part part, struct version *v,
         bool *live, int64_t *write)
{
    const struct mutation *m;

    *write = txn_find_write(t, key);
    if (*write < 0)
        return txn_look_before(t, key, part, v, live);
    m = &t->mutations[*write];
    *live = !(m->flags & MUTATION_TOMBSTONE);
    *v = (struct version){.stamp = (uint64_t)txn_next_revision(t),
                          .create_revision = m->create_revision,
                          .version = m->version,
                          .lease = m->lease,
                          .value = m->value};
    return ETCD_OK;
}

static size_t
make_room(struct txn *t)
{
    if (t->n == t->capacity) {
        t->capacity = t->capacity == 0 ? 16 : t->capacity * 2;
        t->mutations = mem_realloc(t->mutations, t->capacity * sizeof *t->mutations);
        t->previous = mem_realloc(t->previous, t->capacity * sizeof *t->previous);
    }
    return t->n++;
}

void
txn_add_write(struct txn *t, const struct mutation *m, const struct version *old,
              bool live, int64_t write)
{
    size_t i = make_room(t);

    CHECK(!t->finished); /* mutations[] are an answer already */
    t->mutations[i] = *m;
    t->previous[i] = (struct previous){.lease = live ? old->lease : 0, .existed = live};
    if (write >= 0) {
        t->previous[i] = t->previous[write];
        t->previous[i].replaces = (uint32_t)write + 1;
        t->previous[i].is_by_trigger = false;
        t->previous[write].superseded = true;
    }
    t->wrote = true;
}

/* Undoing the hash's insertions in reverse order keeps its probe sequences intact. */
void
txn_roll_back(struct txn *t, size_t n)
{
    for (; t->n > n; t->n--) {
        uint32_t replaces = t->previous[t->n - 1].replaces;

        if (replaces > 0)
            t->previous[replaces - 1].superseded = false;
        if (t->hashed == t->n)
            *slot_of(t, t->mutations[--t->hashed].key) = replaces;
    }
    if (t->overlaid > n) {
        memtable_reset(t->overlay);
        t->overlaid = 0;
    }
}

/* --- the overlay -------------------------------------------------------------------- */

/* Roughly the memory that a write takes in a memtable. */
static size_t
overlay_size(const struct mutation *m)
{
    return 192 + m->key.len + m->value.len;
}

static void
overlay_add(struct txn *t, size_t i)
{
    const struct mutation *m = &t->mutations[i];
    struct version v = {.stamp = (uint64_t)t->revision + 1 + i,
                        .create_revision = m->create_revision,
                        .version = m->version,
                        .lease = m->lease,
                        .value = m->value};

    if (m->flags & MUTATION_TOMBSTONE)
        v.flags = VERSION_TOMBSTONE;
    buffer_clear(&t->ikey);
    buffer_append_u8(&t->ikey, SPACE_KEYS);
    buffer_append_slice(&t->ikey, m->key);
    memtable_insert(t->overlay, buffer_slice(&t->ikey), &v);
}

void
txn_walk_begin(struct txn *t)
{
    size_t bytes = 0;

    if (t->n == 0)
        return;
    if (t->overlaid < t->n) {
        for (size_t i = t->overlaid; i < t->n; i++)
            bytes += overlay_size(&t->mutations[i]);
        if (t->overlay != NULL)
            bytes += t->overlaid > 0 ? memtable_bytes(t->overlay) : 0;
        /* The memtable's hash cannot grow, so more writes need a new memtable. */
        if (t->overlay == NULL || bytes > t->overlay_bytes) {
            memtable_delete(t->overlay);
            t->overlay_bytes = bytes < 32 * 1024 ? 64 * 1024 : 2 * bytes;
            t->overlay = memtable_new(t->overlay_bytes, t->hash_seed, NULL);
            t->overlaid = 0;
            /* A refusal stops the walk at its first key. */
            if (t->budget->deleted > 0)
                budget_delete(t->budget, bytes);
            else
                budget_hold(t->budget, bytes);
        }
        /* Only the last write of each key is visible, so older ones can be left out. */
        for (; t->overlaid < t->n; t->overlaid++)
            if (!t->previous[t->overlaid].superseded)
                overlay_add(t, t->overlaid);
    }
    t->reader->overlay = t->overlay;
}

void
txn_walk_end(struct txn *t)
{
    t->reader->overlay = NULL;
}

/* --- the answer --------------------------------------------------------------------- */

static void
add_attachment(struct txn *t, struct t4_slice key, int64_t lease, bool attach)
{
    uint8_t *p = region_alloc(&t->region, LEASE_BYTES + key.len);
    size_t i = make_room(t);

    put_u64be(p, (uint64_t)lease);
    memcpy(p + LEASE_BYTES, key.data, key.len);
    t->mutations[i] = (struct mutation){.space = SPACE_ATTACHMENTS,
                                        .flags = attach ? 0 : MUTATION_TOMBSTONE,
                                        .key = slice_of(p, LEASE_BYTES + key.len)};
}

/*
 * Leaves one mutation per key, in the order of the last writes.  A key that was created
 * and deleted within the request leaves none.  Attachments follow from the key's lease
 * before and after.
 */
static void
finish(struct txn *t)
{
    size_t keys = 0;

    for (size_t i = 0; i < t->n; i++) {
        if (t->previous[i].superseded || t->mutations[i].space != SPACE_KEYS ||
            (!t->previous[i].existed && (t->mutations[i].flags & MUTATION_TOMBSTONE)))
            continue;
        if (t->mutations[i].version == 1)
            t->mutations[i].flags = t->previous[i].existed
                                        ? MUTATION_RECREATES | MUTATION_KEEPS_DELETION
                                        : MUTATION_CREATES;
        if (t->previous[i].is_by_trigger && !(t->mutations[i].flags & MUTATION_TOMBSTONE))
            t->mutations[i].flags |=
                t->previous[i].existed ? MUTATION_TRIGGER_UPDATES : MUTATION_BY_TRIGGER;
        t->mutations[keys] = t->mutations[i];
        t->previous[keys++] = t->previous[i];
    }
    t->n = keys;
    for (size_t i = 0; i < keys; i++) {
        struct t4_slice key = t->mutations[i].key;
        int64_t before = t->previous[i].lease, after = t->mutations[i].lease;

        if (before == after)
            continue;
        if (before != 0)
            add_attachment(t, key, before, false);
        if (after != 0)
            add_attachment(t, key, after, true);
    }
    t->finished = true;
}

const struct mutation *
txn_mutations(struct txn *t, size_t *n, bool *wrote)
{
    if (!t->finished)
        finish(t);
    *n = t->n;
    *wrote = t->wrote;
    return t->mutations;
}

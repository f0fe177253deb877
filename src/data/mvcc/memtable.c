/*
 * memtable.c - skip list of keys, hash, version lists.  See memtable.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/mvcc/memtable.h"

#include "base/hash.h"
#include "base/memory.h"
#include "base/prefetch.h"

#define NODE_BYTES 192u /* a key of usual length, wherever it begins in a cache line */

static void *
allocate(struct memtable *t, struct region *r, size_t n)
{
    void *p = region_alloc(r, n);

    atomic_store_explicit(&t->bytes, t->key_region.bytes + t->version_region.bytes,
                          memory_order_relaxed);
    return p;
}

static struct memtable_key *
key_new(struct memtable *t, struct t4_slice ikey, uint32_t height)
{
    size_t fixed = sizeof(struct memtable_key) + height * sizeof(struct memtable_key *);
    struct memtable_key *k = allocate(t, &t->key_region, fixed + ikey.len);
    uint8_t *data = (uint8_t *)k + fixed;

    if (ikey.len > 0)
        memcpy(data, ikey.data, ikey.len);
    atomic_init(&k->newest, NULL);
    atomic_init(&k->hash_next, NULL);
    k->data = data;
    k->length = (uint32_t)ikey.len;
    k->height = (uint16_t)height;
    k->has_changes = false;
    for (uint32_t i = 0; i < height; i++)
        atomic_init(&k->next[i], NULL);
    return k;
}

struct memtable *
memtable_new(uint64_t bytes_hint, uint64_t hash_seed, struct block_pool *pool)
{
    struct memtable *t = mem_zalloc(sizeof *t);
    uint64_t buckets = 64;

    /*
     * One bucket per 256 bytes means about one key per bucket, so no rehashing is needed.
     */
    while (buckets < bytes_hint / 256 && buckets < 1u << 24)
        buckets *= 2;
    t->bucket = mem_zalloc(buckets * sizeof *t->bucket);
    t->hash_mask = buckets - 1;
    t->hash_seed = hash_seed;
    t->key_region.pool = t->version_region.pool = pool;
    t->random = hash_seed | 1;
    atomic_init(&t->references, 1);
    t->last_added = &t->changes;
    t->head = key_new(t, slice_of(NULL, 0), MEMTABLE_HEIGHT_MAX);
    return t;
}

void
memtable_delete(struct memtable *t)
{
    if (t == NULL)
        return;
    for (struct sorted_changes *b = t->sorted, *next; b != NULL; b = next) {
        next = b->next;
        mem_free(b);
    }
    region_free(&t->key_region);
    region_free(&t->version_region);
    mem_free(t->bucket);
    mem_free(t);
}

void
memtable_reset(struct memtable *t)
{
    if (atomic_load_explicit(&t->keys, memory_order_relaxed) == 0)
        return;
    memset(t->bucket, 0, (t->hash_mask + 1) * sizeof *t->bucket);
    region_clear(&t->key_region);
    region_clear(&t->version_region);
    atomic_store_explicit(&t->bytes, 0, memory_order_relaxed);
    atomic_store_explicit(&t->keys, 0, memory_order_relaxed);
    t->head = key_new(t, slice_of(NULL, 0), MEMTABLE_HEIGHT_MAX);
}

uint64_t
memtable_bytes(const struct memtable *t)
{
    return atomic_load_explicit(&t->bytes, memory_order_relaxed);
}

/*
 * Returns the first key >= ikey.  before[], unless NULL, gets the last key < ikey on each
 * level.
 */
static struct memtable_key *
search(const struct memtable *t, struct t4_slice ikey, struct memtable_key **before)
{
    struct memtable_key *at = t->head, *next = NULL;

    for (int level = MEMTABLE_HEIGHT_MAX - 1; level >= 0; level--) {
        /* Known to be >= ikey: no need to compare again. */
        struct memtable_key *bound = next;

        for (;;) {
            next = atomic_load_explicit(&at->next[level], memory_order_acquire);
            if (next == NULL || next == bound)
                break;
            /* Each step misses the cache, so we fetch both ways that it can go. */
            prefetch(next->next[level], NODE_BYTES);
            if (level > 0)
                prefetch(at->next[level - 1], NODE_BYTES);
            if (slice_compare(memtable_key_slice(next), ikey) >= 0)
                break;
            at = next;
        }
        if (before != NULL)
            before[level] = at;
    }
    return next;
}

static _Atomic(struct memtable_key *) *
bucket_of(const struct memtable *t, struct t4_slice ikey)
{
    return &t->bucket[hash_bytes(t->hash_seed, ikey.data, ikey.len) & t->hash_mask];
}

static const struct memtable_key *
memtable_find(const struct memtable *t, struct t4_slice ikey)
{
    struct memtable_key *k;

    /* An overlay that has outgrown its hash: searching is faster than its long chains. */
    if (atomic_load_explicit(&t->keys, memory_order_relaxed) > 8 * (t->hash_mask + 1)) {
        k = search(t, ikey, NULL);
        return k != NULL && slice_equal(memtable_key_slice(k), ikey) ? k : NULL;
    }
    k = atomic_load_explicit(bucket_of(t, ikey), memory_order_acquire);
    while (k != NULL && !slice_equal(memtable_key_slice(k), ikey))
        k = atomic_load_explicit(&k->hash_next, memory_order_acquire);
    return k;
}

/*
 * A lookup is a chain of cache misses: bucket, key, version.  We take each step for all keys
 * before the next one, so that their misses overlap.
 */
void
memtable_prefetch(const struct memtable *t, uint8_t space, const struct t4_slice *key,
                  uint32_t n)
{
    _Atomic(struct memtable_key *) *bucket[MVCC_PREFETCH_MAX];
    const struct memtable_key *k[MVCC_PREFETCH_MAX];
    uint8_t ikey[256] = {space};
    uint32_t buckets = 0, keys = 0;

    for (uint32_t i = 0; i < n; i++) {
        if (key[i].len == 0 || key[i].len >= sizeof ikey)
            continue;
        memcpy(ikey + 1, key[i].data, key[i].len);
        bucket[buckets] = bucket_of(t, slice_of(ikey, 1 + key[i].len));
        prefetch(bucket[buckets++], 1);
    }
    for (uint32_t i = 0; i < buckets; i++) {
        k[keys] = atomic_load_explicit(bucket[i], memory_order_relaxed);
        prefetch(k[keys], NODE_BYTES);
        keys += k[keys] != NULL;
    }
    for (uint32_t i = 0; i < keys; i++)
        prefetch(k[i]->newest, 128);
    for (uint32_t i = 0; i < keys; i++)
        prefetch(k[i]->newest->jump, 1);
}

static uint32_t
random_height(struct memtable *t)
{
    uint32_t height = 1;

    t->random = hash_u64(t->random);
    for (uint64_t r = t->random; (r & 3) == 0 && height < MEMTABLE_HEIGHT_MAX; r >>= 2)
        height++;
    return height;
}

static void
link_key(struct memtable *t, struct memtable_key *k)
{
    struct memtable_key *before[MEMTABLE_HEIGHT_MAX];
    _Atomic(struct memtable_key *) *bucket = bucket_of(t, memtable_key_slice(k));

    search(t, memtable_key_slice(k), before);
    for (uint32_t i = 0; i < k->height; i++) {
        atomic_store_explicit(
            &k->next[i], atomic_load_explicit(&before[i]->next[i], memory_order_relaxed),
            memory_order_relaxed);
        atomic_store_explicit(&before[i]->next[i], k, memory_order_release);
    }
    atomic_store_explicit(&k->hash_next,
                          atomic_load_explicit(bucket, memory_order_relaxed),
                          memory_order_relaxed);
    atomic_store_explicit(bucket, k, memory_order_release);
    atomic_fetch_add_explicit(&t->keys, 1, memory_order_relaxed);
}

static struct memtable_key *
insert(struct memtable *t, struct t4_slice ikey, const struct version *v)
{
    struct memtable_key *k = (struct memtable_key *)memtable_find(t, ikey);
    struct memtable_version *n =
                                allocate(t, &t->version_region, sizeof *n + v->value.len),
                            *older = NULL;
    uint8_t *value = (uint8_t *)(n + 1);

    if (k != NULL)
        older = atomic_load_explicit(&k->newest, memory_order_relaxed);
    if (v->value.len > 0)
        memcpy(value, v->value.data, v->value.len);
    n->v = *v;
    n->v.value = slice_of(value, v->value.len);
    n->older = older;
    n->jump = older;
    n->depth = 0;
    atomic_init(&n->change, CHANGE_NONE);
    if (older != NULL) {
        n->depth = older->depth + 1;
        /*
         * If the two jumps below have equal length, one jump covers both (and this step).
         */
        if (older->jump != NULL && older->jump->jump != NULL &&
            older->depth - older->jump->depth ==
                older->jump->depth - older->jump->jump->depth)
            n->jump = older->jump->jump;
    }
    /*
     * Readers may follow `newest` from here on, so the version must be complete by now.
     */
    if (k != NULL) {
        atomic_store_explicit(&k->newest, n, memory_order_release);
        return k;
    }
    k = key_new(t, ikey, random_height(t));
    atomic_store_explicit(&k->newest, n, memory_order_relaxed);
    link_key(t, k);
    return k;
}

void
memtable_insert(struct memtable *t, struct t4_slice ikey, const struct version *v)
{
    insert(t, ikey, v);
}

static void
queue_change(struct memtable *t, struct memtable_key *k, struct memtable_version *v,
             enum key_change what)
{
    struct memtable_change *change = allocate(t, &t->version_region, sizeof *change);

    k->has_changes = true;
    atomic_store_explicit(&v->change, (uint8_t)what, memory_order_relaxed);
    atomic_init(&change->next, NULL);
    change->key = k;
    change->version = v;
    atomic_store_explicit(&t->last_added->next, change, memory_order_release);
    t->last_added = change;
    atomic_fetch_add_explicit(&t->n_changes, 1, memory_order_release);
}

void
memtable_insert_change(struct memtable *t, struct t4_slice ikey, const struct version *v)
{
    struct memtable_key *k = insert(t, ikey, v);
    struct memtable_version *n = atomic_load_explicit(&k->newest, memory_order_relaxed);
    enum key_change what =
        n->older != NULL ? version_change(v, !(n->older->v.flags & VERSION_TOMBSTONE))
                         : (enum key_change)v->change;

    if (what != CHANGE_NONE)
        queue_change(t, k, n, what);
}

void
memtable_copy_changes(struct memtable *to, const struct memtable *from, uint64_t stamp)
{
    for (const struct memtable_change *c = from->changes.next;
         c != NULL && c->version->v.stamp <= stamp; c = c->next) {
        struct memtable_key *k =
            (struct memtable_key *)memtable_find(to, memtable_key_slice(c->key));
        const struct memtable_version *v = memtable_version_at(k, c->version->v.stamp);

        while (v->depth > c->version->depth)
            v = v->older;
        queue_change(to, k, (struct memtable_version *)v,
                     memtable_version_change(c->version));
    }
}

const struct memtable_version *
memtable_version_from(const struct memtable_version *v, uint64_t stamp)
{
    while (v != NULL && v->v.stamp > stamp)
        v = v->jump != NULL && v->jump->v.stamp > stamp ? v->jump : v->older;
    return v;
}

bool
memtable_get(const struct memtable *t, struct t4_slice ikey, uint64_t stamp,
             struct version *out)
{
    const struct memtable_key *k = memtable_find(t, ikey);
    const struct memtable_version *v = k != NULL ? memtable_version_at(k, stamp) : NULL;

    if (v == NULL)
        return false;
    *out = v->v;
    return true;
}

const struct memtable_key *
memtable_seek(const struct memtable *t, struct t4_slice ikey)
{
    return search(t, ikey, NULL);
}

/* Do the versions get older along the list, and do the jumps lead to versions of it? */
static bool
versions_are_sound(const struct memtable_version *v)
{
    for (; v->older != NULL; v = v->older)
        if (v->older->v.stamp > v->v.stamp || v->depth != v->older->depth + 1 ||
            v->jump == NULL || v->jump->depth >= v->depth)
            return false;
    return v->depth == 0;
}

bool
memtable_is_sound(const struct memtable *t)
{
    const struct memtable_key *k = memtable_key_next(t->head), *before = NULL;
    uint64_t keys = 0;

    for (; k != NULL; before = k, k = memtable_key_next(k), keys++)
        if ((before != NULL &&
             slice_compare(memtable_key_slice(before), memtable_key_slice(k)) >= 0) ||
            memtable_find(t, memtable_key_slice(k)) != k ||
            !versions_are_sound(k->newest))
            return false;
    return keys == atomic_load(&t->keys);
}

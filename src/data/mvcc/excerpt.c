/*
 * excerpt.c - the cache of encoded keys.  See excerpt.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/array.h"
#include "base/memory.h"
#include "data/mvcc/mvcc_int.h"

#define TEXT_BYTES (64u << 10)
#define CHECK_STEPS (4 * EXCERPT_KEYS_MAX) /* it may span any number of deleted keys */
#define ONE_READER_IN 7u /* a prime, so that clients that take turns all get theirs */

/* --- one excerpt -------------------------------------------------------------------- */

struct excerpt *
excerpt_new(int64_t revision)
{
    struct excerpt *e = mem_zalloc(sizeof *e);

    atomic_init(&e->references, 1);
    atomic_init(&e->through, revision);
    e->since = revision;
    return e;
}

void
excerpt_unref(struct excerpt *e)
{
    if (e == NULL || atomic_fetch_sub(&e->references, 1) != 1)
        return;
    buffer_free(&e->ikeys);
    buffer_free(&e->text);
    mem_free(e);
}

bool
excerpt_add(struct excerpt *e, struct t4_slice ikey)
{
    buffer_append_slice(&e->ikeys, ikey);
    e->n++;
    e->at[e->n].ikey = (uint32_t)e->ikeys.len;
    e->at[e->n].text = (uint32_t)e->text.len;
    return e->n < EXCERPT_KEYS_MAX && e->text.len < TEXT_BYTES;
}

uint32_t
excerpt_rank(const struct excerpt *e, struct t4_slice ikey)
{
    return partition_point(i, e->n, slice_compare(excerpt_ikey(e, i), ikey) < 0);
}

static bool
ends_below(const struct excerpt *e, struct t4_slice ikey)
{
    return slice_compare(excerpt_ikey(e, e->n - 1), ikey) < 0;
}

static size_t
bytes_of(const struct excerpt *e)
{
    return sizeof *e + e->ikeys.capacity + e->text.capacity;
}

static void
trim(struct buffer *b)
{
    b->capacity = b->len;
    b->data = mem_realloc(b->data, b->capacity);
}

/* --- the cache ---------------------------------------------------------------------- */

/* [lock] The number of excerpts that end below ikey. */
static size_t
position(const struct excerpts *cache, struct t4_slice ikey)
{
    return partition_point(i, cache->n, ends_below(cache->all[i], ikey));
}

/* [lock] */
static void
evict(struct excerpts *cache, size_t i)
{
    cache->bytes -= bytes_of(cache->all[i]);
    excerpt_unref(cache->all[i]);
    cache->n--;
    memmove(&cache->all[i], &cache->all[i + 1],
            (cache->n - i) * sizeof(struct excerpt *));
}

void
excerpts_clear(struct excerpts *cache)
{
    mutex_lock(&cache->lock);
    while (cache->n > 0)
        evict(cache, cache->n - 1);
    mutex_unlock(&cache->lock);
}

bool
excerpts_serve(const struct mvcc_reader *r)
{
    return r->complete && r->overlay == NULL && !r->is_provisional &&
           !r->mvcc->options.reading;
}

bool
excerpts_wanted(struct mvcc_reader *r)
{
    return atomic_fetch_add(&r->mvcc->excerpts.readers, 1) % ONE_READER_IN == 1;
}

void
excerpt_offer(struct mvcc_reader *r, struct excerpt *e)
{
    struct excerpts *cache = &r->mvcc->excerpts;
    uint64_t room = r->mvcc->options.memtable_bytes / 2;
    size_t i;

    trim(&e->ikeys);
    trim(&e->text);
    mutex_lock(&cache->lock);
    while (cache->n == EXCERPTS_MAX ||
           (cache->n > 0 && cache->bytes + bytes_of(e) > room))
        evict(cache, cache->next_victim++ % cache->n);
    i = position(cache, excerpt_ikey(e, 0));
    while (i < cache->n && !ends_below(e, excerpt_ikey(cache->all[i], 0))) /* (3) */
        evict(cache, i);
    memmove(&cache->all[i + 1], &cache->all[i],
            (cache->n - i) * sizeof(struct excerpt *));
    cache->all[i] = e;
    cache->n++;
    cache->bytes += bytes_of(e);
    mutex_unlock(&cache->lock);
}

struct excerpt *
excerpt_find(struct mvcc_reader *r, struct t4_slice ikey, int64_t revision)
{
    struct excerpts *cache = &r->mvcc->excerpts;
    struct excerpt *e = NULL;

    mutex_lock(&cache->lock);
    for (size_t i = position(cache, ikey); i < cache->n && e == NULL; i++)
        if (cache->all[i]->since <= revision)
            e = cache->all[i];
    if (e != NULL)
        atomic_fetch_add(&e->references, 1);
    mutex_unlock(&cache->lock);
    return e;
}

/* --- is it still exact? ------------------------------------------------------------- */

/* Could a key within the excerpt's bounds have changed in (after, revision]? */
static bool
may_have_changed(const struct mvcc_reader *r, const struct excerpt *e, int64_t after,
                 int64_t revision)
{
    uint32_t steps = CHECK_STEPS;

    /* A flush stores this before it changes the view, so our view has all later versions. */
    if (after < atomic_load(&r->mvcc->flushed_revision))
        return true;
    for (uint32_t i = 0; i < r->view->n; i++) {
        const struct memtable_key *k =
            memtable_seek(r->view->table[i], excerpt_ikey(e, 0));

        for (; k != NULL && !ends_below(e, memtable_key_slice(k));
             k = memtable_key_next(k)) {
            const struct memtable_version *v = memtable_version_at(k, (uint64_t)revision);

            if (--steps == 0 || (v != NULL && (int64_t)v->v.stamp > after))
                return true;
        }
    }
    return false;
}

bool
excerpt_confirm(struct mvcc_reader *r, struct excerpt *e, int64_t revision)
{
    struct excerpts *cache = &r->mvcc->excerpts;
    int64_t through = atomic_load(&e->through);
    size_t i;

    if (revision <= through)
        return true;
    if (!may_have_changed(r, e, through, revision)) {
        atomic_store(&e->through, revision); /* a race may lower it, which keeps (1) */
        return true;
    }
    mutex_lock(&cache->lock);
    i = position(cache, excerpt_ikey(e, 0));
    if (i < cache->n && cache->all[i] == e)
        evict(cache, i);
    mutex_unlock(&cache->lock);
    return false;
}

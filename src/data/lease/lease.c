/*
 * lease.c - the table of leases: a hash by id and a heap by expiry.  See lease.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/lease/lease.h"

#include <stdlib.h>

#include "base/array.h"
#include "base/assert.h"
#include "base/heap.h"
#include "base/memory.h"
#include "base/units.h"
#include "base/usage/usage.h"

#define RECORD_FORMAT 1
#define RECORD_RESTING 2

uint64_t
lease_clock_read(const struct lease_clock *c, uint64_t boot_ns)
{
    return (boot_ns < c->until_ns ? boot_ns : c->until_ns) - c->lag_ns;
}

void
lease_clock_run(struct lease_clock *c, uint64_t boot_ns, uint64_t ns)
{
    c->lag_ns = boot_ns - lease_clock_read(c, boot_ns);
    c->until_ns = ns > UINT64_MAX - boot_ns ? UINT64_MAX : boot_ns + ns;
}

struct lease_table {
    uint64_t hash_seed;
    struct hash_table by_id;
    struct lease **heap; /* heap[0] expires first */
    uint64_t n, heap_capacity;
};

struct lease_table *
lease_table_new(uint64_t hash_seed)
{
    struct lease_table *t = mem_zalloc(sizeof *t);

    t->hash_seed = hash_seed;
    return t;
}

void
lease_charge(struct lease *l, struct usage_account *account)
{
    ASSERT(l->account == NULL);
    l->account = account;
    usage_force(account, USAGE_LEASES, 1);
}

static void
lease_free(struct lease *l)
{
    usage_release(l->account, USAGE_LEASES, 1);
    usage_account_unref(l->account);
    mem_free(l);
}

void
lease_table_free(struct lease_table *t)
{
    if (t == NULL)
        return;
    for (uint64_t i = 0; i < t->n; i++)
        lease_free(t->heap[i]);
    mem_free(t->heap);
    hash_table_free(&t->by_id, NULL);
    mem_free(t);
}

uint64_t
lease_table_count(const struct lease_table *t)
{
    return t->n;
}

static uint64_t
hash_of(const struct lease_table *t, int64_t id)
{
    return hash_u64((uint64_t)id ^ t->hash_seed);
}

struct lease *
lease_find(struct lease_table *t, int64_t id)
{
    struct lease *l = hash_table_find(&t->by_id, hash_of(t, id));

    while (l != NULL && l->id != id)
        l = hash_table_find_next(&l->link);
    return l;
}

/* --- heap --------------------------------------------------------------------------- */

static bool
expires_before(const struct lease *a, const struct lease *b)
{
    return a->expires_ns < b->expires_ns;
}

#define PLACED(l, at) ((l)->heap_index = (uint32_t)(at))
DEFINE_HEAP(heap, struct lease *, expires_before, PLACED);

/* No lease expires before the one above it. */
static bool
heap_is_sound(const struct lease_table *t)
{
    for (uint64_t i = 0; i < t->n; i++)
        if (t->heap[i]->heap_index != i ||
            t->heap[(i > 0 ? i - 1 : 0) / 2]->expires_ns > t->heap[i]->expires_ns)
            return false;
    return true;
}

/* --- table -------------------------------------------------------------------------- */

static uint64_t
expiry(const struct lease *l, uint64_t now_ns, int64_t seconds)
{
    if (l->is_ending)
        return now_ns;
    /* Even with LEASE_TTL_MAX seconds, the sum fits 64 bits for any realistic uptime. */
    return l->rests ? UINT64_MAX : now_ns + (uint64_t)seconds * SECOND;
}

bool
lease_is_alive(struct lease_table *t, int64_t id)
{
    const struct lease *l = lease_find(t, id);

    return l != NULL && !l->is_ending;
}

struct lease *
lease_add(struct lease_table *t, int64_t id, int64_t ttl, int64_t remaining,
          struct t4_slice owner, uint64_t now_ns)
{
    struct lease *l = mem_zalloc(sizeof *l + owner.len);

    ASSERT(lease_find(t, id) == NULL);
    array_make_room(t->heap, t->n, t->heap_capacity);
    l->id = id;
    l->ttl = ttl;
    l->logged_remaining = remaining;
    l->is_ending = remaining == 0;
    if (owner.len > 0)
        l->owner = slice_of(memcpy(l + 1, owner.data, owner.len), owner.len);
    l->expires_ns = expiry(l, now_ns, remaining);
    hash_table_add(&t->by_id, l, hash_of(t, id));
    heap_push(t->heap, t->n++, l);
    return l;
}

void
lease_remove(struct lease_table *t, struct lease *l)
{
    CHECK(t->heap[l->heap_index] == l);
    hash_table_remove(&t->by_id, &l->link);
    heap_remove(t->heap, --t->n, l->heap_index);
    lease_free(l);
}

void
lease_renew(struct lease_table *t, struct lease *l, uint64_t now_ns)
{
    l->expires_ns = expiry(l, now_ns, l->ttl);
    heap_settle(t->heap, t->n, l->heap_index, l);
}

void
lease_rest(struct lease_table *t, struct lease *l)
{
    l->rests = true;
    l->is_ending = false;
    lease_renew(t, l, 0);
}

void
lease_extend(struct lease_table *t, struct lease *l, uint64_t from_ns)
{
    if (expiry(l, from_ns, l->ttl) > l->expires_ns)
        lease_renew(t, l, from_ns);
}

void
lease_restart_all(struct lease_table *t, uint64_t now_ns, uint64_t doubtful_index)
{
    for (uint64_t i = 0; i < t->n; i++) {
        struct lease *l = t->heap[i];
        bool is_full = doubtful_index > 0 && l->logged_index <= doubtful_index;

        l->expires_ns = expiry(l, now_ns, is_full ? l->ttl : l->logged_remaining);
        l->unanswered = 0;        /* it failed with its term */
        heap_push(t->heap, i, l); /* it moves none of the later ones */
    }
    ASSERT(heap_is_sound(t));
}

void
lease_shift_all(struct lease_table *t, uint64_t ns)
{
    if (ns == 0)
        return;
    /* All change by the same, so the heap stays ordered. */
    for (uint64_t i = 0; i < t->n; i++)
        if (!t->heap[i]->rests)
            t->heap[i]->expires_ns += ns;
}

int64_t
lease_remaining(const struct lease *l, uint64_t now_ns)
{
    if (l->rests)
        return l->ttl;
    return l->expires_ns <= now_ns ? 0 : (int64_t)((l->expires_ns - now_ns) / SECOND);
}

int64_t
lease_remaining_up(const struct lease *l, uint64_t now_ns)
{
    int64_t left = lease_remaining(l, now_ns);

    return expiry(l, now_ns, left) < l->expires_ns ? left + 1 : left;
}

struct lease *
lease_first(struct lease_table *t)
{
    return t->n > 0 ? t->heap[0] : NULL;
}

static int
by_expiry(const void *a, const void *b)
{
    const struct lease *x = *(struct lease *const *)a, *y = *(struct lease *const *)b;

    if (x->expires_ns != y->expires_ns)
        return x->expires_ns < y->expires_ns ? -1 : 1;
    return x->id < y->id ? -1 : x->id > y->id;
}

int64_t *
lease_ids_by_expiry(const struct lease_table *t, uint64_t *n)
{
    struct lease **copy = mem_alloc(t->n * sizeof(struct lease *));
    int64_t *ids = mem_alloc(t->n * sizeof *ids);

    if (t->n > 0) {
        memcpy(copy, t->heap, t->n * sizeof(struct lease *));
        qsort(copy, t->n, sizeof(struct lease *), by_expiry);
    }
    for (uint64_t i = 0; i < t->n; i++)
        ids[i] = copy[i]->id;
    mem_free(copy);
    *n = t->n;
    return ids;
}

struct lease **
lease_due_remainders(struct lease_table *t, uint64_t now_ns, uint64_t *n)
{
    struct lease **due = mem_alloc(t->n * sizeof(struct lease *));

    *n = 0;
    for (uint64_t i = 0; i < t->n; i++) {
        struct lease *l = t->heap[i];
        int64_t left = lease_remaining_up(l, now_ns);

        if (l->ttl > LEASE_REMAINDER_MIN && left > 0 && left < l->logged_remaining &&
            l->logged_remaining - left >= l->logged_remaining / 4)
            due[(*n)++] = l;
    }
    return due;
}

/* --- the record --------------------------------------------------------------------- */

void
lease_key_encode(uint8_t key[LEASE_KEY_BYTES], int64_t id)
{
    memcpy(key, "lease/", 6);
    put_u64be(key + 6, (uint64_t)id);
}

bool
lease_key_decode(struct t4_slice key, int64_t *id)
{
    if (key.len != LEASE_KEY_BYTES || memcmp(key.data, "lease/", 6) != 0)
        return false;
    *id = (int64_t)get_u64be(key.data + 6);
    return true;
}

void
lease_value_encode(struct buffer *out, int64_t ttl, int64_t remaining,
                   struct t4_slice owner)
{
    buffer_append_u8(out, RECORD_FORMAT);
    buffer_append_varint(out, (uint64_t)ttl);
    buffer_append_varint(out, (uint64_t)remaining);
    if (owner.len > 0)
        buffer_append_counted(out, owner);
}

void
lease_value_encode_resting(struct buffer *out, int64_t ttl, struct t4_slice owner)
{
    size_t format = out->len;

    lease_value_encode(out, ttl, ttl, owner);
    out->data[format] = RECORD_RESTING;
}

bool
lease_value_rests(struct t4_slice value)
{
    return value.len > 0 && value.data[0] == RECORD_RESTING;
}

bool
lease_value_decode(struct t4_slice value, int64_t *ttl, int64_t *remaining)
{
    struct byte_reader r = reader_of(value);

    if (reader_u8(&r) != RECORD_FORMAT && !lease_value_rests(value))
        r.bad = true;
    *ttl = (int64_t)reader_varint(&r);
    *remaining = (int64_t)reader_varint(&r);
    if (reader_left(&r) > 0 && reader_counted(&r).len == 0)
        return false;
    return !r.bad && reader_left(&r) == 0 && *ttl >= 1 && *ttl <= LEASE_TTL_MAX &&
           *remaining >= 0 && *remaining <= *ttl;
}

struct t4_slice
lease_value_owner(struct t4_slice value)
{
    struct byte_reader r = reader_of(value);

    reader_u8(&r);
    reader_varint(&r);
    reader_varint(&r);
    return reader_left(&r) > 0 ? reader_counted(&r) : slice_str("");
}

/*
 * range.c - reads keys and ranges, and encodes them as a RangeResponse.
 *
 * The order of processing is etcd's: keys of the range in key order, at the revision;
 * filters by revision; sort; limit; keys_only.  Without a sort, each key goes straight
 * from the walk into the chain.  If etcd does not need all keys (order NONE, no filter),
 * it fetches limit + 1 of them and sorts only these, whatever the target.  So do we.
 *
 * Entry points: range_read(), range_read_chunk() from any thread; range_encode() for evaluation.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/array.h"
#include "base/memory.h"
#include "data/txn/page.h"
#include "data/txn/txn_int.h"
#include "format/wire/fields.h"

/* If a read has a limit of keys, it also stops after this many bytes per allowed key. */
#define BYTES_PER_KEY 1024u
/* A sort with a limit drops the keys beyond it whenever there are this many more. */
#define SORT_SURPLUS 1024u
#define SORT_STEPS 8u /* comparisons per key */

/* --- internal keys ------------------------------------------------------------------ */

static void
ikey_init(struct ikey *k, struct t4_slice key)
{
    uint8_t *p = k->small;

    k->large = NULL;
    if (1 + key.len > sizeof k->small)
        p = k->large = mem_alloc(1 + key.len);
    p[0] = SPACE_KEYS;
    if (key.len > 0)
        memcpy(p + 1, key.data, key.len);
    k->s = slice_of(p, 1 + key.len);
}

/*
 * The same for a bound, which may be longer than the longest key.  Such a bound is
 * replaced with the next shorter string above it, which separates the keys in the same
 * way.  False: no key is above it.
 */
static bool
ikey_init_bound(struct ikey *k, struct t4_slice bound)
{
    uint8_t *p;

    if (bound.len <= KEY_BYTES_MAX) {
        ikey_init(k, bound);
        return true;
    }
    ikey_init(k, slice_of(bound.data, KEY_BYTES_MAX));
    while (k->s.len > 1 && k->s.data[k->s.len - 1] == 0xff)
        k->s.len--;
    p = k->large != NULL ? k->large : k->small;
    p[k->s.len - 1]++;
    return k->s.len > 1;
}

void
key_range_init(struct key_range *k, struct t4_slice key, struct t4_slice range_end)
{
    bool open = range_is_open(range_end);

    k->empty = !ikey_init_bound(&k->lo, key);
    if (open || !ikey_init_bound(&k->hi, range_end)) {
        if (open)
            k->hi.large = NULL;
        k->hi.s = slice_of(NULL, 0);
    } else if (slice_compare(key, range_end) >= 0) {
        k->empty = true;
    }
}

void
key_range_free(struct key_range *k)
{
    mem_free(k->lo.large);
    mem_free(k->hi.large);
}

enum etcd_error
key_read(struct mvcc_reader *reader, struct t4_slice key, uint64_t stamp,
         enum key_part part, struct version *v, bool *live)
{
    struct ikey k;
    t4_status status;

    *live = false;
    if (key.len > KEY_BYTES_MAX)
        return ETCD_OK; /* no stored key is that long */
    ikey_init(&k, key);
    status = part == KEY_HEAD ? mvcc_get_head(reader, k.s, stamp, v)
                              : mvcc_get(reader, k.s, stamp, v);
    mem_free(k.large);
    if (status != T4_OK)
        return etcd_read_error(status);
    *live = !(v->flags & VERSION_TOMBSTONE);
    return ETCD_OK;
}

/* --- filters and sorting ------------------------------------------------------------ */

static bool
has_filters(const struct range_request *r)
{
    return r->min_mod_revision != 0 || r->max_mod_revision != 0 ||
           r->min_create_revision != 0 || r->max_create_revision != 0 ||
           r->skips_trigger_keys;
}

static bool
passes_filters(const struct range_request *r, const struct key_value *kv)
{
    if (r->max_mod_revision != 0 && kv->mod_revision > r->max_mod_revision)
        return false;
    if (r->min_mod_revision != 0 && kv->mod_revision < r->min_mod_revision)
        return false;
    if (r->max_create_revision != 0 && kv->create_revision > r->max_create_revision)
        return false;
    return r->min_create_revision == 0 || kv->create_revision >= r->min_create_revision;
}

static bool
needs_sort(const struct range_request *r)
{
    return r->sort_target != SORT_KEY || r->sort_order == SORT_DESCEND;
}

/* A key that waits to be sorted; its bytes are in found_keys.bytes. */
struct found {
    struct key_value kv; /* without key */
    size_t key_at, key_length;
    uint64_t position; /* in the walk */
    int64_t number;    /* the sort value, unless the target is key or value */
};

struct found_keys {
    struct found *found;
    size_t n, capacity;
    struct buffer bytes;
    uint64_t added;
    uint64_t memory; /* the most that it has needed, as counted by the budget */
};

static void
found_add(struct found_keys *f, const struct key_value *kv, int32_t target)
{
    struct found *new;

    array_make_room(f->found, f->n, f->capacity);
    new = &f->found[f->n++];
    new->kv = *kv;
    new->position = f->added++;
    new->key_at = f->bytes.len;
    new->key_length = kv->key.len;
    new->number = target == SORT_VERSION  ? kv->version
                  : target == SORT_CREATE ? kv->create_revision
                                          : kv->mod_revision;
    buffer_append_slice(&f->bytes, kv->key);
}

/* Keeps equal items in key order, even when descending. */
static int
by_position(const struct found *a, const struct found *b)
{
    return a->position < b->position ? -1 : a->position > b->position;
}

static int
ascending_number(const void *x, const void *y)
{
    const struct found *a = x, *b = y;

    if (a->number != b->number)
        return a->number < b->number ? -1 : 1;
    return by_position(a, b);
}

static int
descending_number(const void *x, const void *y)
{
    const struct found *a = x, *b = y;

    if (a->number != b->number)
        return a->number > b->number ? -1 : 1;
    return by_position(a, b);
}

static int
ascending_value(const void *x, const void *y)
{
    const struct found *a = x, *b = y;
    int c = slice_compare(a->kv.value, b->kv.value);

    return c != 0 ? c : by_position(a, b);
}

static int
descending_value(const void *x, const void *y)
{
    const struct found *a = x, *b = y;
    int c = slice_compare(b->kv.value, a->kv.value);

    return c != 0 ? c : by_position(a, b);
}

static int
descending_key(const void *x, const void *y)
{
    return by_position(y, x);
}

static typeof(&descending_key)
order_of(const struct range_request *r)
{
    bool descend = r->sort_order == SORT_DESCEND;

    if (r->sort_target == SORT_KEY)
        return descending_key;
    if (r->sort_target == SORT_VALUE)
        return descend ? descending_value : ascending_value;
    return descend ? descending_number : ascending_number;
}

static void
found_sort(struct found_keys *f, const struct range_request *r)
{
    if (f->n >= 2)
        qsort(f->found, f->n, sizeof *f->found, order_of(r));
}

/* Locks and elections ask for one key of their whole queue, which needs no sort. */
static void
found_keep_first_of_two(struct found_keys *f, const struct range_request *r)
{
    struct found *first = &f->found[0];

    if (order_of(r)(&f->found[1], first) < 0) {
        *first = f->found[1];
        memmove(f->bytes.data, f->bytes.data + first->key_at, first->key_length);
        first->key_at = 0;
    }
    f->bytes.len = first->key_length;
    f->n = 1;
}

/* Keeps only the keys that are within the limit so far. */
static void
found_prune(struct found_keys *f, const struct range_request *r)
{
    struct buffer kept = {0};

    found_sort(f, r);
    f->n = (size_t)r->limit;
    for (struct found *k = f->found; k < f->found + f->n; k++) {
        buffer_append(&kept, f->bytes.data + k->key_at, k->key_length);
        k->key_at = kept.len - k->key_length;
    }
    buffer_free(&f->bytes);
    f->bytes = kept;
}

/* False: the budget has run out. */
static bool
found_collect(struct found_keys *f, const struct range_request *r,
              const struct key_value *kv, struct budget *budget)
{
    uint64_t before = f->memory, memory;

    if (r->limit > 0 && f->n >= 2 * (uint64_t)r->limit + SORT_SURPLUS)
        found_prune(f, r);
    found_add(f, kv, r->sort_target);
    if (r->limit == 1 && f->n == 2)
        found_keep_first_of_two(f, r);
    memory = 2 * (f->n * sizeof *f->found + f->bytes.len); /* both grow by doubling */
    if (memory > before)
        f->memory = memory;
    return budget_hold(budget, f->memory - before);
}

static void
add_key_value(const struct range_request *r, const struct key_value *kv,
              struct chain *out)
{
    struct key_value bare;

    if (!r->keys_only) {
        wire_key_value_field(out, PB_RANGE_RESPONSE_KVS, kv);
        return;
    }
    bare = *kv;
    bare.value = slice_of(NULL, 0);
    /*
     * etcd answers from its index, which has no leases, unless it must look at the
     * values.
     */
    if (r->sort_target != SORT_VALUE)
        bare.lease = 0;
    wire_key_value_field(out, PB_RANGE_RESPONSE_KVS, &bare);
}

/* Adds the key unless the budget has run out. */
static bool
add_within(struct budget *budget, const struct range_request *r,
           const struct key_value *kv, struct chain *out)
{
    if (!budget_respond(budget, 1,
                        KEY_VALUE_OVERHEAD + kv->key.len +
                            (r->keys_only ? 0 : kv->value.len)))
        return false;
    add_key_value(r, kv, out);
    return true;
}

static void
found_encode(const struct found_keys *f, const struct range_request *r,
             struct budget *budget, struct chain *out)
{
    for (size_t i = 0; i < f->n; i++) {
        struct key_value kv = f->found[i].kv;

        if (r->limit > 0 && i == (uint64_t)r->limit)
            break;
        kv.key = slice_of(f->bytes.data + f->found[i].key_at, f->found[i].key_length);
        if (!add_within(budget, r, &kv, out))
            break;
    }
}

/* --- ranges ------------------------------------------------------------------------- */

static bool
is_too_long(uint32_t max_keys, uint64_t keys, uint64_t bytes)
{
    return max_keys > 0 &&
           (keys > max_keys || bytes > (uint64_t)max_keys * BYTES_PER_KEY);
}

static bool
is_plain(const struct range_request *r)
{
    return !r->count_only && !r->keys_only && !has_filters(r) && !needs_sort(r);
}

/*
 * Walks as far as the response needs keys, and returns how many it has seen.  Keys that
 * pass the filters are encoded at once or, if `found` is not NULL, collected.  *matched
 * stops at limit + 1 where that is enough.  With max_keys > 0, it gives up if there are
 * more keys than that, or if they are too large.  It stops if the budget runs out.
 */
static int64_t
pass(const struct range_source *source, const struct range_request *r,
     struct range_walk *walk, uint32_t max_keys, struct found_keys *found,
     struct chain *out, int64_t *matched)
{
    bool limited = r->limit > 0 &&
                   (found == NULL || (r->sort_order == SORT_NONE && !has_filters(r)));
    struct t4_slice key;
    struct version v;
    uint64_t bytes = 0;
    int64_t seen = 0;
    bool fits = true;

    while (fits && !(limited && *matched > r->limit) && range_walk_next(walk, &key, &v)) {
        struct key_value kv = key_value_of(key, &v, source->newest);
        bool matches = passes_filters(r, &kv) &&
                       !(r->skips_trigger_keys && v.flags & VERSION_BY_TRIGGER);

        seen++;
        *matched += matches;
        if (matches)
            bytes += r->keys_only ? key.len : key.len + v.value.len;
        /* Large values take time even if they are not returned. */
        if (is_too_long(max_keys, (uint64_t)seen, bytes) ||
            is_too_long(max_keys, walk->work / STEPS_PER_KEY, 0))
            walk->gave_up = true;
        else if (matches && found != NULL)
            fits = found_collect(found, r, &kv, source->budget);
        else if (matches && (!limited || *matched <= r->limit))
            fits = add_within(source->budget, r, &kv, out);
    }
    if (found != NULL)
        walk->work += SORT_STEPS *
                      (found->added +
                       (r->sort_target == SORT_VALUE ? walk->work - (uint64_t)seen : 0));
    return seen;
}

/* The same for the usual request: whole keys in their order, without filters. */
static int64_t
pass_plain(const struct range_request *r, struct range_walk *walk, uint32_t max_keys,
           struct budget *budget, struct chain *out)
{
    uint64_t limit = r->limit > 0 ? (uint64_t)r->limit : UINT64_MAX, seen = 0;
    uint64_t counted_keys = 0, counted_bytes = out->length;
    struct shortcut shortcut = {.walk = walk};
    struct t4_slice key;
    struct version v;

    while (range_walk_next(walk, &key, &v) && ++seen <= limit) {
        struct key_value kv = key_value_of(key, &v, walk->revision);

        if (is_too_long(max_keys, seen, out->length + key.len + v.value.len)) {
            walk->gave_up = true;
            break;
        }
        wire_key_value_field(out, PB_RANGE_RESPONSE_KVS, &kv);
        seen += shortcut_take(&shortcut, &kv, limit - seen, out);
        if (!budget_respond(budget, seen - counted_keys, out->length - counted_bytes))
            break;
        counted_keys = seen;
        counted_bytes = out->length;
    }
    shortcut_end(&shortcut);
    return (int64_t)seen;
}

enum etcd_error
range_encode(const struct range_source *source, const struct range_request *r,
             const struct response_header *header, uint32_t max_keys, bool *too_long,
             struct chain *out)
{
    struct budget *budget = source->budget;
    struct found_keys found = {0};
    int64_t count = 0, matched = 0;
    struct range_walk walk;
    enum etcd_error e;

    wire_header_field(out, PB_HEADER, header);
    range_walk_begin(&walk, source->reader, r->key, r->range_end, source->revision);
    if (max_keys > 0) {
        walk.steps = max_keys;
        walk.hurried = true;
    }
    if (is_plain(r) && excerpts_serve(source->reader))
        count = matched = pass_plain(r, &walk, max_keys, budget, out);
    else if (!r->count_only)
        count = pass(source, r, &walk, max_keys, needs_sort(r) ? &found : NULL, out,
                     &matched);
    if (source->count != NULL)
        count = *source->count;
    else if (budget->refusal == NULL)
        count += range_walk_count_rest(&walk, NULL);
    e = range_walk_end(&walk);
    if (e == ETCD_OK && !walk.gave_up && budget->refusal == NULL) {
        /* Without a sort, `found` is empty, and pass() has already written the keys. */
        found_sort(&found, r);
        found_encode(&found, r, budget, out);
        wire_varint_field(out, PB_RANGE_RESPONSE_MORE,
                          r->limit > 0 && matched > r->limit);
        wire_varint_field(out, PB_RANGE_RESPONSE_COUNT, (uint64_t)count);
    }
    if (e == ETCD_OK && (!budget_work(budget, walk.work) || budget->refusal != NULL))
        e = txn_budget_error(budget);
    if (walk.gave_up)
        *too_long = true;
    if (walk.gave_up || e != ETCD_OK)
        chain_free(out);
    budget_drop(budget, found.memory);
    mem_free(found.found);
    buffer_free(&found.bytes);
    return e;
}

void
range_encode_single(const struct range_request *r, const struct key_value *kv,
                    const struct response_header *header, struct chain *out)
{
    wire_header_field(out, PB_HEADER, header);
    if (kv == NULL)
        return;
    if (!r->count_only && passes_filters(r, kv))
        add_key_value(r, kv, out);
    wire_varint_field(out, PB_RANGE_RESPONSE_COUNT, 1);
}

enum etcd_error
range_read(struct mvcc_reader *reader, const struct range_request *r, int64_t latest,
           const struct response_header *header, uint32_t max_keys, bool *too_long,
           struct budget *budget, struct chain *out)
{
    int64_t revision = r->revision > 0 ? r->revision : latest;
    struct key_value kv;
    struct version v;
    enum etcd_error e;
    bool live;

    if (too_long != NULL)
        *too_long = false;
    if (revision > latest)
        return ETCD_FUTURE_REVISION;
    /* Anything compacted from now on is still in the reader's snapshot. */
    if (revision < mvcc_compacted(reader->mvcc))
        return ETCD_COMPACTED;
    if (!range_is_single(r->range_end)) {
        struct budget unlimited = {0};
        struct range_source source = {reader, revision, revision,
                                      budget != NULL ? budget : &unlimited, NULL};

        return range_encode(&source, r, header, max_keys, too_long, out);
    }
    e = key_read(reader, r->key, (uint64_t)revision, KEY_WHOLE, &v, &live);
    if (e != ETCD_OK)
        return e;
    if (live)
        kv = key_value_of(r->key, &v, revision);
    range_encode_single(r, live ? &kv : NULL, header, out);
    return ETCD_OK;
}

bool
range_is_page(const struct range_request *r)
{
    return !range_is_single(r->range_end) && r->key.len <= KEY_BYTES_MAX &&
           r->range_end.len <= KEY_BYTES_MAX &&
           (r->count_only || (r->limit > 0 && !has_filters(r) && !needs_sort(r)));
}

enum etcd_error
range_read_page(struct mvcc_reader *reader, const struct range_request *r, int64_t latest,
                const struct response_header *header, int64_t count,
                struct budget *budget, struct chain *out)
{
    int64_t revision = r->revision > 0 ? r->revision : latest;
    struct budget unlimited = {0};
    struct range_source source = {reader, revision, revision,
                                  budget != NULL ? budget : &unlimited,
                                  count >= 0 ? &count : NULL};
    bool too_long;

    if (revision < mvcc_compacted(reader->mvcc))
        return ETCD_COMPACTED;
    return range_encode(&source, r, header, 0, &too_long, out);
}

/* --- chunks ------------------------------------------------------------------------- */

static void
chunk_key(const struct range_request *r, const struct key_value *kv,
          struct range_progress *p, struct chain *out)
{
    p->count++;
    if (r->count_only)
        return;
    if (r->limit > 0 && p->given == r->limit) {
        p->more = true;
        return;
    }
    p->given++;
    add_key_value(r, kv, out);
}

static void
chunk_walk(struct range_walk *walk, const struct range_request *r, size_t max_bytes,
           uint32_t max_keys, struct range_progress *p, struct chain *out)
{
    struct t4_slice key;
    struct version v;

    while (!r->count_only && !p->more && range_walk_next(walk, &key, &v)) {
        struct key_value kv = key_value_of(key, &v, p->revision);

        chunk_key(r, &kv, p, out);
        if (out->length >= max_bytes || --max_keys == 0) {
            buffer_assign(&p->next, key);
            buffer_append_u8(&p->next, 0);
            return;
        }
    }
    walk->steps = max_keys;
    p->count += range_walk_count_rest(walk, &p->next);
    p->done = !walk->gave_up;
}

enum etcd_error
range_read_chunk(struct mvcc_reader *reader, const struct range_request *r,
                 size_t max_bytes, uint32_t max_keys, struct range_progress *p,
                 struct chain *out)
{
    struct range_walk walk;
    enum etcd_error e;

    if (p->revision < mvcc_compacted(reader->mvcc))
        return ETCD_COMPACTED;
    if (range_is_single(r->range_end)) {
        struct key_value kv;
        struct version v;
        bool live;

        e = key_read(reader, r->key, (uint64_t)p->revision, KEY_WHOLE, &v, &live);
        if (e == ETCD_OK && live) {
            kv = key_value_of(r->key, &v, p->revision);
            chunk_key(r, &kv, p, out);
        }
        p->done = true;
        return e;
    }
    range_walk_begin(&walk, reader, p->next.len > 0 ? buffer_slice(&p->next) : r->key,
                     r->range_end, p->revision);
    chunk_walk(&walk, r, max_bytes, max_keys, p, out);
    e = range_walk_end(&walk);
    if (e != ETCD_OK)
        chain_free(out);
    return e;
}

/*
 * sorter.c - sorts changes of the log, or any other records, in memory; the start of a
 * run.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include <stdlib.h>

#include "base/memory.h"
#include "base/prefetch.h"
#include "format/entry.h"
#include "format/record.h"
#include "format/sst/sst_int.h"

#define AHEAD 8u      /* records between a prefetch and its use */
#define STEPS_MAX 64u /* enough to split a million keys of 200 bytes */

struct sorter_record {
    const uint8_t *key; /* the value follows it */
    uint32_t key_len, value_len;
    uint32_t number; /* keeps equal keys in the order in which they came */
    uint8_t change;  /* enum key_change */
    uint64_t word; /* eight bytes of the key, so that most comparisons need not read it */
};

void
sst_sorter_add(struct sst_sorter *s, const struct entry *e, const struct mutation *m,
               uint32_t *sub)
{
    struct version v;

    mutation_version(e, m, sub, &s->ikey, &v);
    sst_sorter_put_version(s, &v);
}

void
sst_sorter_put_version(struct sst_sorter *s, const struct version *v)
{
    buffer_clear(&s->key);
    buffer_clear(&s->value);
    record_key_encode(&s->key, buffer_slice(&s->ikey), v->stamp);
    record_value_encode(&s->value, buffer_slice(&s->key), v);
    sst_sorter_put(s, buffer_slice(&s->key), buffer_slice(&s->value));
    s->record[s->n - 1].change = v->change;
}

void
sst_sorter_put(struct sst_sorter *s, struct t4_slice key, struct t4_slice value)
{
    uint8_t *bytes = region_alloc(&s->region, key.len + value.len);

    if (key.len > 0)
        memcpy(bytes, key.data, key.len);
    if (value.len > 0)
        memcpy(bytes + key.len, value.data, value.len);
    if (s->n == s->capacity) {
        s->capacity = s->capacity * 2 + 1024;
        s->record = mem_realloc(s->record, s->capacity * sizeof *s->record);
    }
    s->record[s->n] = (struct sorter_record){.key = bytes,
                                             .key_len = (uint32_t)key.len,
                                             .value_len = (uint32_t)value.len,
                                             .number = (uint32_t)s->n};
    s->n++;
}

size_t
sst_sorter_bytes(const struct sst_sorter *s)
{
    return s->region.bytes + s->n * sizeof *s->record;
}

static int
by_key(const void *a, const void *b)
{
    const struct sorter_record *x = a, *y = b;
    int order = slice_compare(slice_of(x->key, x->key_len), slice_of(y->key, y->key_len));

    return order != 0 ? order : (x->number > y->number) - (x->number < y->number);
}

/* Zeros follow the end of a key. */
static uint64_t
word_at(const struct sorter_record *r, size_t offset)
{
    uint8_t rest[8] = {0};

    if (r->key_len >= offset + 8)
        return get_u64be(r->key + offset);
    if (r->key_len > offset)
        memcpy(rest, r->key + offset, r->key_len - offset);
    return get_u64be(rest);
}

/* Returns true if the words differ. */
static bool
load_words(struct sorter_record *r, size_t n, size_t offset)
{
    bool differ = false;

    for (size_t i = 0; i < n; i++) {
        if (i + AHEAD < n)
            prefetch(r[i + AHEAD].key + offset, 1);
        r[i].word = word_at(&r[i], offset);
        differ |= r[i].word != r[0].word;
    }
    return differ;
}

/* Moves the records with a word below the limit to the front, and returns their number. */
static size_t
partition(struct sorter_record *r, size_t n, uint64_t limit)
{
    size_t below = 0;

    for (size_t i = 0; i < n; i++) { /* without a branch, which would be a coin toss */
        struct sorter_record moved = r[i];

        r[i] = r[below];
        r[below] = moved;
        below += moved.word < limit;
    }
    return below;
}

static uint64_t
median(uint64_t a, uint64_t b, uint64_t c)
{
    uint64_t low = a < b ? a : b, high = a < b ? b : a;

    return c < low ? low : c > high ? high : c;
}

static void sort_from(struct sorter_record *r, size_t n, size_t offset, unsigned steps);

/* One step of a multikey quicksort, on the words at `offset`. */
static void
sort_words(struct sorter_record *r, size_t n, size_t offset, unsigned steps)
{
    uint64_t pivot;
    size_t below, equal;

    if (n < 2 || steps == 0) {
        sort_from(r, n, offset, 0);
        return;
    }
    pivot = median(r[0].word, r[n / 2].word, r[n - 1].word);
    below = partition(r, n, pivot);
    equal = pivot < UINT64_MAX ? partition(r + below, n - below, pivot + 1) : n - below;
    sort_words(r, below, offset, steps - 1);
    sort_from(r + below, equal, offset + 8, steps - 1);
    sort_words(r + below + equal, n - below - equal, offset, steps - 1);
}

/*
 * Sorts keys whose words before `offset` are equal.  qsort() takes over at the end of a key,
 * because words cannot tell that from zeros.  It also does when the steps are used up,
 * because clients could choose keys that make bad pivots.
 */
static void
sort_from(struct sorter_record *r, size_t n, size_t offset, unsigned steps)
{
    if (n < 2)
        return;
    for (; steps > 0 && offset < r->key_len; steps--, offset += 8) {
        if (load_words(r, n, offset)) {
            sort_words(r, n, offset, steps);
            return;
        }
    }
    qsort(r, n, sizeof *r, by_key);
}

static t4_status
next_sorted(void *state, struct t4_slice *key, struct t4_slice *value, struct error *)
{
    struct sst_sorter *s = state;
    const struct sorter_record *r = &s->record[s->next];

    if (s->next == s->n)
        return T4_E_NOTFOUND;
    if (++s->next + 1 < s->n)
        prefetch(r[2].key, 512);
    *key = slice_of(r->key, r->key_len);
    *value = slice_of(r->key + r->key_len, r->value_len);
    return T4_OK;
}

struct sst_source
sst_sorter_source(struct sst_sorter *s)
{
    sort_from(s->record, s->n, 0, STEPS_MAX);
    s->next = 0;
    return (struct sst_source){next_sorted, s};
}

enum key_change
sst_sorter_change(const struct sst_sorter *s)
{
    return (enum key_change)s->record[s->next - 1].change;
}

void
sst_sorter_clear(struct sst_sorter *s)
{
    s->n = 0;
    region_clear(&s->region);
}

void
sst_sorter_free(struct sst_sorter *s)
{
    region_free(&s->region);
    buffer_free(&s->key);
    buffer_free(&s->value);
    buffer_free(&s->ikey);
    mem_free(s->record);
    *s = (struct sst_sorter){0};
}

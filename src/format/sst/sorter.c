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

struct sorter_record {
    const uint8_t *key; /* the value follows it */
    uint32_t key_len, value_len;
};

void
sst_sorter_add(struct sst_sorter *s, const struct entry *e, const struct mutation *m,
               uint32_t *sub)
{
    struct version v;

    mutation_version(e, m, sub, &s->ikey, &v);
    buffer_clear(&s->key);
    buffer_clear(&s->value);
    record_key_encode(&s->key, buffer_slice(&s->ikey), v.stamp);
    record_value_encode(&s->value, buffer_slice(&s->key), &v);
    sst_sorter_put(s, buffer_slice(&s->key), buffer_slice(&s->value));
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
    s->record[s->n++] = (struct sorter_record){
        .key = bytes, .key_len = (uint32_t)key.len, .value_len = (uint32_t)value.len};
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

    return slice_compare(slice_of(x->key, x->key_len), slice_of(y->key, y->key_len));
}

static t4_status
next_sorted(void *state, struct t4_slice *key, struct t4_slice *value,
            struct error *error)
{
    struct sst_sorter *s = state;
    const struct sorter_record *r = &s->record[s->next];

    (void)error;
    if (s->next == s->n)
        return T4_E_NOTFOUND;
    if (++s->next < s->n)
        prefetch(r[1].key, 512);
    *key = slice_of(r->key, r->key_len);
    *value = slice_of(r->key + r->key_len, r->value_len);
    return T4_OK;
}

struct sst_source
sst_sorter_source(struct sst_sorter *s)
{
    if (s->n > 0)
        qsort(s->record, s->n, sizeof *s->record, by_key);
    s->next = 0;
    return (struct sst_source){next_sorted, s};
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

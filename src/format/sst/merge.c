/*
 * merge.c - merges several sources of records, and drops what a reduced run does not
 * need.
 *
 * A heap orders the sources by their current key, and sources with equal keys by their
 * number.  The source of the last returned record stays out of the heap until the next
 * call, because the record lives in its memory.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/heap.h"
#include "base/memory.h"
#include "format/entry.h"
#include "format/record.h"
#include "format/sst/sst_int.h"

struct input {
    struct sst_source source;
    struct t4_slice key, value; /* its current record */
};

struct sst_merge {
    struct input *input;
    struct input *
        *heap; /* smallest key first; without `given` and those that have ended */
    size_t in_heap;
    size_t inputs, started; /* the first `started` inputs have been read from */
    struct input *given;
    struct buffer last; /* the key returned last */
    bool any;           /* `last` is set */
};

struct sst_merge *
sst_merge_new(const struct sst_source *sources, size_t n)
{
    struct sst_merge *m = mem_zalloc(sizeof *m);

    m->input = mem_zalloc(n * sizeof *m->input);
    m->heap = mem_alloc(n * sizeof *m->heap);
    m->inputs = n;
    for (size_t i = 0; i < n; i++)
        m->input[i].source = sources[i];
    return m;
}

void
sst_merge_free(struct sst_merge *m)
{
    if (m == NULL)
        return;
    mem_free(m->input);
    mem_free(m->heap);
    buffer_free(&m->last);
    mem_free(m);
}

static bool
before(const struct input *a, const struct input *b)
{
    int order = slice_compare(a->key, b->key);

    return order != 0 ? order < 0 : a < b;
}

DEFINE_HEAP(heap, struct input *, before, HEAP_UNTRACKED);

/*
 * Reads the next record of an input, and puts the input into the heap unless it has
 * ended.
 */
static t4_status
advance(struct sst_merge *m, struct input *input, struct error *error)
{
    t4_status status =
        input->source.next(input->source.state, &input->key, &input->value, error);

    if (status == T4_E_NOTFOUND)
        return T4_OK;
    if (status == T4_OK)
        heap_push(m->heap, m->in_heap++, input);
    return status;
}

/* Skips records of other inputs whose key equals that of the record to return. */
static t4_status
skip_equal(struct sst_merge *m, struct error *error)
{
    t4_status status = T4_OK;
    char text[KEY_TEXT_BYTES];

    while (status == T4_OK && m->in_heap > 0 &&
           slice_equal(m->heap[0]->key, m->given->key)) {
        struct input *other = m->heap[0];

        if (!slice_equal(other->value, m->given->value)) {
            sst_key_text(text, other->key);
            return sst_damaged(
                error,
                "two records have the same space, key and stamp but different bytes: %s",
                text);
        }
        heap_remove(m->heap, --m->in_heap, 0);
        status = advance(m, other, error);
    }
    return status;
}

t4_status
sst_merge_next(struct sst_merge *m, struct t4_slice *key, struct t4_slice *value,
               struct error *error)
{
    char text[KEY_TEXT_BYTES];
    t4_status status = T4_OK;

    /* The caller is done with the last record, so its input may move on. */
    if (m->given != NULL)
        status = advance(m, m->given, error);
    m->given = NULL;
    for (; status == T4_OK && m->started < m->inputs; m->started++)
        status = advance(m, &m->input[m->started], error);
    if (status != T4_OK)
        return status;
    if (m->in_heap == 0)
        return T4_E_NOTFOUND;
    m->given = m->heap[0];
    heap_remove(m->heap, --m->in_heap, 0);
    /*
     * Every later step relies on the order, so stop at the first source that breaks it.
     */
    if (m->any && slice_compare(m->given->key, buffer_slice(&m->last)) <= 0) {
        sst_key_text(text, m->given->key);
        return sst_damaged(error, "a source of records is out of order: %s", text);
    }
    status = skip_equal(m, error);
    if (status != T4_OK)
        return status;
    *key = m->given->key;
    *value = m->given->value;
    buffer_assign(&m->last, *key);
    m->any = true;
    return T4_OK;
}

static t4_status
merge_source_next(void *state, struct t4_slice *key, struct t4_slice *value,
                  struct error *error)
{
    return sst_merge_next(state, key, value, error);
}

struct sst_source
sst_merge_source(struct sst_merge *m)
{
    return (struct sst_source){merge_source_next, m};
}

size_t
sst_merge_origin(const struct sst_merge *m)
{
    return (size_t)(m->given - m->input);
}

/* --- reducing ----------------------------------------------------------------------- */

/*
 * Versions of a key come newest first.  The first one that a read at the compacted
 * revision can see settles the key: all older versions go.  A watch may start at the
 * compacted revision itself.
 */
static bool
keep(struct sst_reduce *r, uint8_t space, uint64_t stamp, bool tombstone)
{
    if (r->settled)
        return false;
    if (space == SPACE_KEYS && stamp > (uint64_t)r->compacted)
        return true;
    r->settled = true;
    if (space == SPACE_KEYS && stamp == (uint64_t)r->compacted)
        return true;
    return !(tombstone && r->is_base);
}

static t4_status
check_record(struct t4_slice key, struct t4_slice value, struct version *v,
             struct error *error)
{
    char text[KEY_TEXT_BYTES];

    if (key.len >= RECORD_KEY_MIN && record_verify(key, value) &&
        record_value_decode(value, v) &&
        (key.data[0] == SPACE_KEYS || key.data[0] == SPACE_SYSTEM ||
         key.data[0] == SPACE_ATTACHMENTS))
        return T4_OK;
    sst_key_text(text, key);
    return sst_damaged(error, "the record of %s is damaged, or its space is unknown",
                       text);
}

t4_status
sst_reduce_next(struct sst_reduce *r, struct t4_slice *key, struct t4_slice *value,
                struct error *error)
{
    for (;;) {
        t4_status status = r->source.next(r->source.state, key, value, error);
        struct version v;

        if (status == T4_OK)
            status = check_record(*key, *value, &v, error);
        if (status != T4_OK)
            return status;
        r->seen++;
        if (!slice_equal(key_without_stamp(*key), buffer_slice(&r->current))) {
            buffer_assign(&r->current, key_without_stamp(*key));
            r->settled = false;
        }
        if (keep(r, key->data[0], key_stamp(*key), v.flags & VERSION_TOMBSTONE)) {
            r->kept++;
            return T4_OK;
        }
    }
}

static t4_status
reduce_source_next(void *state, struct t4_slice *key, struct t4_slice *value,
                   struct error *error)
{
    return sst_reduce_next(state, key, value, error);
}

struct sst_source
sst_reduce_source(struct sst_reduce *r)
{
    return (struct sst_source){reduce_source_next, r};
}

void
sst_reduce_free(struct sst_reduce *r)
{
    buffer_free(&r->current);
}

/*
 * sort.c - sorts records on disk.
 *
 * Parts of `memory` bytes are sorted in memory (format/sst/sorter.c), and written one after the
 * other into one temporary file.  Reading merges them with a heap.  The heap takes as
 * many parts as it has memory for, so the default sorts 32 GiB with one write of each record.
 * Beyond that, the parts so far are first merged into one, in a new file.
 *
 * A record on disk: u32 CRC-32C of the rest · u32 length of the key · u32 length of the value ·
 * key · value.  A large value stays on the disk until its record is returned, or the heap would
 * hold one for each part.  So the CRC leaves it out, and its own CRC follows it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "data/sort/sort.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "base/heap.h"
#include "base/memory.h"

#define PARTS_LEAST 64u /* that are merged at once, however little memory there is */
#define HEAD_BYTES 12u
#define CRC_BYTES 4u
#define READ_BYTES (256u << 10) /* at most, per read from each part */
#define LARGE_VALUE (32u << 10)
#define WRITE_BYTES (1u << 20)

/* A sorted part of the file, with its current record. */
struct part {
    uint64_t begin;
    uint64_t next, end; /* the bytes of the file that are not read yet */
    struct buffer raw;  /* bytes that were read; those from `at` on are not used yet */
    size_t at;
    struct t4_slice key, value; /* in `raw`, except for a large value */
    uint64_t value_at;          /* of a large value, in the file */
};

struct sort {
    struct env *env;
    char *dir;
    size_t memory;
    struct sst_sorter sorter; /* the current part */
    struct block_pool pool;   /* lets the next part use the same memory */
    struct sst_source in_memory;
    struct env_file *file; /* NULL: everything is in memory */
    uint64_t file_end;
    struct buffer out;   /* not written yet */
    struct buffer large; /* the last large value that was returned */
    size_t parts_bytes;  /* of their buffers */
    struct part *part;
    uint32_t n_parts, parts_max;
    struct part **heap; /* smallest key first */
    uint32_t n_heap;
    bool reading, moved; /* moved: heap[0] was returned, so it must advance first */
};

struct sort *
sort_new(struct env *env, const char *dir, size_t memory)
{
    struct sort *s = mem_zalloc(sizeof *s);

    s->env = env;
    s->dir = mem_strdup(dir);
    s->memory = memory > 0 ? memory : SORT_MEMORY;
    s->parts_max = s->memory / LARGE_VALUE > PARTS_LEAST
                       ? (uint32_t)(s->memory / LARGE_VALUE)
                       : PARTS_LEAST;
    blocks_init(&s->pool, s->memory >= SORT_MEMORY ? s->memory : 0);
    s->sorter.region.pool = &s->pool;
    return s;
}

void
sort_free(struct sort *s)
{
    if (s == NULL)
        return;
    for (uint32_t i = 0; s->part != NULL && i < s->parts_max; i++)
        buffer_free(&s->part[i].raw);
    mem_free(s->part);
    mem_free(s->heap);
    if (s->file != NULL)
        s->env->close(s->env->state, s->file);
    sst_sorter_free(&s->sorter);
    blocks_free(&s->pool);
    buffer_free(&s->out);
    buffer_free(&s->large);
    mem_free(s->dir);
    mem_free(s);
}

size_t
sort_bytes(const struct sort *s)
{
    return sst_sorter_bytes(&s->sorter) + s->out.capacity + s->large.capacity +
           s->parts_bytes;
}

/* --- writing ------------------------------------------------------------------------ */

static t4_status
flush(struct sort *s, struct env_file *file, uint64_t *end, struct error *error)
{
    t4_status status =
        s->env->pwrite(s->env->state, file, s->out.data, s->out.len, *end, error);

    if (status != T4_OK) {
        error_wrap(error, "writing a temporary file in %s", s->dir);
        return status;
    }
    *end += s->out.len;
    buffer_clear(&s->out);
    return T4_OK;
}

/* Appends everything from the source to the file. */
static t4_status
write_all(struct sort *s, struct sst_source source, struct env_file *file, uint64_t *end,
          struct error *error)
{
    struct t4_slice key, value;
    t4_status status;

    while ((status = source.next(source.state, &key, &value, error)) == T4_OK) {
        size_t at = s->out.len, apart = value.len >= LARGE_VALUE ? value.len : 0;

        buffer_append_u32(&s->out, 0);
        buffer_append_u32(&s->out, (uint32_t)key.len);
        buffer_append_u32(&s->out, (uint32_t)value.len);
        buffer_append_slice(&s->out, key);
        buffer_append_slice(&s->out, value);
        put_u32le(s->out.data + at,
                  crc32c(0, s->out.data + at + 4, s->out.len - at - 4 - apart));
        if (apart > 0)
            buffer_append_u32(&s->out, crc32c(0, value.data, value.len));
        if (s->out.len >= WRITE_BYTES && (status = flush(s, file, end, error)) != T4_OK)
            return status;
    }
    if (status != T4_E_NOTFOUND)
        return status;
    return s->out.len > 0 ? flush(s, file, end, error) : T4_OK;
}

static t4_status merge_next(void *state, struct t4_slice *key, struct t4_slice *value,
                            struct error *error);
static t4_status begin_merge(struct sort *s, struct error *error);

/* Merges all parts into one, in another file. */
static t4_status
merge_parts(struct sort *s, struct error *error)
{
    struct env_file *file;
    uint64_t end = 0;
    t4_status status = temporary_open(s->env, s->dir, &file, error);

    if (status == T4_OK)
        status = begin_merge(s, error);
    if (status == T4_OK)
        status = write_all(s, (struct sst_source){merge_next, s}, file, &end, error);
    if (status != T4_OK) {
        if (file != NULL)
            s->env->close(s->env->state, file);
        return status;
    }
    s->env->close(s->env->state, s->file);
    s->file = file;
    s->file_end = end;
    s->n_parts = 1;
    s->part[0].begin = 0;
    s->part[0].end = end;
    return T4_OK;
}

static t4_status
end_part(struct sort *s, struct error *error)
{
    uint64_t begin;
    t4_status status = T4_OK;

    if (s->part == NULL) {
        s->part = mem_zalloc(s->parts_max * sizeof *s->part);
        s->heap = mem_alloc(s->parts_max * sizeof *s->heap);
    }
    if (s->file == NULL)
        status = temporary_open(s->env, s->dir, &s->file, error);
    if (status == T4_OK && s->n_parts == s->parts_max)
        status = merge_parts(s, error);
    if (status != T4_OK)
        return status;
    begin = s->file_end;
    status = write_all(s, sst_sorter_source(&s->sorter), s->file, &s->file_end, error);
    if (status != T4_OK)
        return status;
    s->part[s->n_parts].begin = begin;
    s->part[s->n_parts++].end = s->file_end;
    sst_sorter_clear(&s->sorter);
    return T4_OK;
}

t4_status
sort_add(struct sort *s, struct t4_slice key, struct t4_slice value, struct error *error)
{
    CHECK(!s->reading);
    if (key.len + value.len > SNAPSHOT_RECORD_MAX)
        return error_set(error, T4_E_INVALID, "a record of %zu bytes is too large",
                         key.len + value.len);
    sst_sorter_put(&s->sorter, key, value);
    return sst_sorter_bytes(&s->sorter) >= s->memory ? end_part(s, error) : T4_OK;
}

/* --- reading ------------------------------------------------------------------------ */

static t4_status
changed(struct sort *s, struct error *error)
{
    return error_set(error, T4_E_IO,
                     "a temporary file in %s does not return what was written to it",
                     s->dir);
}

static t4_status
append_from_file(struct sort *s, uint64_t offset, size_t n, struct buffer *out,
                 struct error *error)
{
    size_t got;
    t4_status status = s->env->pread(s->env->state, s->file, buffer_reserve(out, n), n,
                                     offset, &got, error);

    if (status != T4_OK)
        return status;
    out->len += got;
    return got == n ? T4_OK : changed(s, error);
}

/* Makes at least n bytes of the part available after `at`, if it has that many. */
static t4_status
fill(struct sort *s, struct part *p, size_t n, struct error *error)
{
    size_t left = p->raw.len - p->at, want;
    size_t share = s->memory / (s->n_parts > PARTS_LEAST ? 2 * s->n_parts : PARTS_LEAST);
    t4_status status;

    if (left >= n)
        return T4_OK;
    if (left > 0)
        memmove(p->raw.data, p->raw.data + p->at, left);
    p->raw.len = left;
    p->at = 0;
    share = share < READ_BYTES ? share : READ_BYTES;
    want = (n > share ? n : share) - left;
    if (want > p->end - p->next)
        want = (size_t)(p->end - p->next);
    if (left + want < n)
        return changed(s, error);
    s->parts_bytes -= p->raw.capacity;
    status = append_from_file(s, p->next, want, &p->raw, error);
    s->parts_bytes += p->raw.capacity;
    p->next += want;
    return status;
}

static t4_status
skip_large_value(struct sort *s, struct part *p, struct error *error)
{
    size_t left = p->raw.len - p->at, n = p->value.len + CRC_BYTES;

    p->value_at = p->next - left;
    p->at += n < left ? n : left;
    p->next += n < left ? 0 : n - left;
    return p->next <= p->end ? T4_OK : changed(s, error);
}

static t4_status
read_large_value(struct sort *s, struct part *p, struct error *error)
{
    size_t n = p->value.len;
    t4_status status;

    buffer_clear(&s->large);
    status = append_from_file(s, p->value_at, n + CRC_BYTES, &s->large, error);
    p->value.data = s->large.data;
    if (status == T4_OK && crc32c(0, s->large.data, n) != get_u32le(s->large.data + n))
        return changed(s, error);
    return status;
}

/* Moves the part to its next record.  NOTFOUND: there are no more. */
static t4_status
part_next(struct sort *s, struct part *p, struct error *error)
{
    const uint8_t *head;
    size_t key_len, value_len, size;
    t4_status status;

    if (p->at == p->raw.len && p->next == p->end)
        return T4_E_NOTFOUND;
    status = fill(s, p, HEAD_BYTES, error);
    if (status != T4_OK)
        return status;
    head = p->raw.data + p->at;
    key_len = get_u32le(head + 4);
    value_len = get_u32le(head + 8);
    if (key_len + value_len > SNAPSHOT_RECORD_MAX)
        return changed(s, error); /* we never write such a size */
    size = HEAD_BYTES + key_len + (value_len < LARGE_VALUE ? value_len : 0);
    status = fill(s, p, size, error);
    if (status != T4_OK)
        return status;
    head = p->raw.data + p->at;
    if (crc32c(0, head + 4, size - 4) != get_u32le(head))
        return changed(s, error);
    p->key = slice_of(head + HEAD_BYTES, key_len);
    p->value = slice_of(head + HEAD_BYTES + key_len, value_len);
    p->at += size;
    return value_len < LARGE_VALUE ? T4_OK : skip_large_value(s, p, error);
}

static bool
precedes(const struct part *a, const struct part *b)
{
    return slice_compare(a->key, b->key) < 0;
}

DEFINE_HEAP(heap, struct part *, precedes, HEAP_UNTRACKED);

static t4_status
begin_merge(struct sort *s, struct error *error)
{
    s->n_heap = 0;
    s->moved = false;
    for (uint32_t i = 0; i < s->n_parts; i++) {
        t4_status status;

        s->part[i].next = s->part[i].begin;
        s->part[i].at = s->part[i].raw.len = 0;
        status = part_next(s, &s->part[i], error);
        if (status == T4_OK)
            heap_push(s->heap, s->n_heap++, &s->part[i]);
        else if (status != T4_E_NOTFOUND)
            return status;
    }
    return T4_OK;
}

static t4_status
merge_next(void *state, struct t4_slice *key, struct t4_slice *value, struct error *error)
{
    struct sort *s = state;
    t4_status status;

    if (s->moved) {
        status = part_next(s, s->heap[0], error);
        if (status == T4_E_NOTFOUND)
            heap_remove(s->heap, --s->n_heap, 0);
        else if (status == T4_OK)
            heap_settle(s->heap, s->n_heap, 0, s->heap[0]);
        else
            return status;
        s->moved = false;
    }
    if (s->n_heap == 0)
        return T4_E_NOTFOUND;
    ASSERT(s->n_heap < 2 || slice_compare(s->heap[0]->key, s->heap[1]->key) <= 0);
    status = s->heap[0]->value.len < LARGE_VALUE ? T4_OK
                                                 : read_large_value(s, s->heap[0], error);
    *key = s->heap[0]->key;
    *value = s->heap[0]->value;
    s->moved = true;
    return status;
}

static t4_status
begin_reading(struct sort *s, struct error *error)
{
    t4_status status = T4_OK;

    s->reading = true;
    if (s->file == NULL) {
        s->in_memory = sst_sorter_source(&s->sorter);
        return T4_OK;
    }
    if (s->sorter.n > 0)
        status = end_part(s, error);
    sst_sorter_free(&s->sorter);
    blocks_free(&s->pool);
    buffer_free(&s->out);
    return status == T4_OK ? begin_merge(s, error) : status;
}

static t4_status
next(void *state, struct t4_slice *key, struct t4_slice *value, struct error *error)
{
    struct sort *s = state;

    if (!s->reading) {
        t4_status status = begin_reading(s, error);

        if (status != T4_OK)
            return status;
    }
    return s->file == NULL ? s->in_memory.next(s->in_memory.state, key, value, error)
                           : merge_next(s, key, value, error);
}

t4_status
sort_next(struct sort *s, struct t4_slice *key, struct t4_slice *value,
          struct error *error)
{
    return next(s, key, value, error);
}

void
sort_rewind(struct sort *s)
{
    s->reading = false;
}

struct sst_source
sort_source(struct sort *s)
{
    return (struct sst_source){next, s};
}

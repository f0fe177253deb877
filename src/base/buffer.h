/*
 * buffer.h - a growable byte string, and a bounded reader.
 *
 * Integers are little endian unless the name says otherwise.  A buffer belongs to one thread
 * at a time.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_BUFFER_H
#define BASE_BUFFER_H

#include <stdint.h>
#include <string.h>

#include "base/slice.h"

#define BUFFER_KEPT_MAX ((size_t)128 << 20)

struct buffer {
    uint8_t *data;
    size_t len, capacity;
};

void buffer_free(struct buffer *b);
void buffer_grow(struct buffer *b, size_t n); /* for buffer_reserve() */
void buffer_append(struct buffer *b, const void *data, size_t n);
void buffer_printf(struct buffer *b, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void buffer_append_varint(struct buffer *b, uint64_t v); /* LEB128, 1 to 10 bytes */

/* Makes room for n more bytes and returns a pointer to it; len does not change. */
static inline uint8_t *
buffer_reserve(struct buffer *b, size_t n)
{
    if (b->capacity - b->len < n)
        buffer_grow(b, n);
    return b->data + b->len;
}

/* Keeps the memory, unless a rare and huge content has made it grow. */
static inline void
buffer_clear(struct buffer *b)
{
    if (b->capacity > BUFFER_KEPT_MAX)
        buffer_free(b);
    b->len = 0;
}

static inline struct t4_slice
buffer_slice(const struct buffer *b)
{
    return slice_of(b->data, b->len);
}

static inline void
buffer_append_slice(struct buffer *b, struct t4_slice s)
{
    buffer_append(b, s.data, s.len);
}

/* Replaces the content.  `s` must not point into the buffer. */
static inline void
buffer_assign(struct buffer *b, struct t4_slice s)
{
    buffer_clear(b);
    buffer_append_slice(b, s);
}

static inline void
buffer_append_text(struct buffer *b, const char *text)
{
    buffer_append(b, text, strlen(text));
}

/* A t4_sink_fn that appends to a buffer. */
static inline t4_status
buffer_sink(void *buffer, struct t4_slice part)
{
    buffer_append_slice(buffer, part);
    return T4_OK;
}

/* A varint length, then the bytes; see reader_counted(). */
static inline void
buffer_append_counted(struct buffer *b, struct t4_slice s)
{
    buffer_append_varint(b, s.len);
    buffer_append_slice(b, s);
}

static inline void
buffer_append_u8(struct buffer *b, uint8_t v)
{
    *buffer_reserve(b, 1) = v;
    b->len++;
}

static inline void
put_u32le(uint8_t *p, uint32_t v)
{
#pragma GCC unroll 4
    for (int i = 0; i < 4; i++)
        p[i] = (uint8_t)(v >> (8 * i));
}

static inline void
put_u64le(uint8_t *p, uint64_t v)
{
#pragma GCC unroll 8
    for (int i = 0; i < 8; i++)
        p[i] = (uint8_t)(v >> (8 * i));
}

static inline void
put_u64be(uint8_t *p, uint64_t v)
{
#pragma GCC unroll 8
    for (int i = 0; i < 8; i++)
        p[i] = (uint8_t)(v >> (8 * (7 - i)));
}

static inline uint32_t
get_u32le(const uint8_t *p)
{
    return (uint32_t)p[0] | (uint32_t)p[1] << 8 | (uint32_t)p[2] << 16 |
           (uint32_t)p[3] << 24;
}

static inline uint64_t
get_u64le(const uint8_t *p)
{
    return (uint64_t)get_u32le(p) | (uint64_t)get_u32le(p + 4) << 32;
}

static inline uint64_t
get_u64be(const uint8_t *p)
{
    uint64_t v = 0;

#pragma GCC unroll 8
    for (int i = 0; i < 8; i++)
        v = v << 8 | p[i];
    return v;
}

static inline void
buffer_append_u32(struct buffer *b, uint32_t v)
{
    put_u32le(buffer_reserve(b, 4), v);
    b->len += 4;
}

static inline void
buffer_append_u64(struct buffer *b, uint64_t v)
{
    put_u64le(buffer_reserve(b, 8), v);
    b->len += 8;
}

/*
 * Reads bytes that may be damaged.  Every read checks the bounds.  After the first
 * failure, `bad` stays set, and every read returns zero or an empty slice.
 */
struct byte_reader {
    const uint8_t *next, *end;
    bool bad;
};

static inline struct byte_reader
reader_of(struct t4_slice s)
{
    return (struct byte_reader){s.data, s.data + s.len, false};
}

static inline size_t
reader_left(const struct byte_reader *r)
{
    return r->bad ? 0 : (size_t)(r->end - r->next);
}

struct t4_slice reader_bytes(struct byte_reader *r, size_t n);
uint64_t reader_long_varint(struct byte_reader *r); /* for reader_varint() */
uint32_t reader_u32(struct byte_reader *r);
uint64_t reader_u64(struct byte_reader *r);
/* A varint length, then that many bytes. */
struct t4_slice reader_counted(struct byte_reader *r);

static inline uint8_t
reader_u8(struct byte_reader *r)
{
    if (reader_left(r) > 0)
        return *r->next++;
    r->bad = true;
    return 0;
}

/* A number of more than 64 bits is bad. */
static inline uint64_t
reader_varint(struct byte_reader *r)
{
    return reader_left(r) > 0 && *r->next < 0x80 ? *r->next++ : reader_long_varint(r);
}

/* Loops over a buffer that holds an array. */
#define EACH(p, buffer)                                                                  \
    for ((p) = (void *)(buffer).data;                                                    \
         (p) != NULL && (const uint8_t *)(p) < (buffer).data + (buffer).len; (p)++)

#endif

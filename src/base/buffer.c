/*
 * buffer.c - growable byte strings and bounded reading.  See buffer.h.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#include "base/buffer.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/memory.h"

#define FIRST_BYTES 120u /* enough for most keys */

void
buffer_free(struct buffer *b)
{
    mem_free(b->data);
    *b = (struct buffer){0};
}

void
buffer_grow(struct buffer *b, size_t n)
{
    size_t capacity = b->capacity * 2;

    if (capacity < b->len + n)
        capacity = b->len + n;
    if (capacity < FIRST_BYTES)
        capacity = FIRST_BYTES;
    b->data = mem_realloc(b->data, capacity);
    b->capacity = capacity;
}

void
buffer_append(struct buffer *b, const void *data, size_t n)
{
    if (n == 0)
        return;
    memcpy(buffer_reserve(b, n), data, n);
    b->len += n;
}

void
buffer_printf(struct buffer *b, const char *format, ...)
{
    for (size_t room = 128;;) {
        va_list arguments;
        int n;

        va_start(arguments, format);
        n = vsnprintf((char *)buffer_reserve(b, room), room, format, arguments);
        va_end(arguments);
        if (n < (int)room) {
            b->len += n > 0 ? (size_t)n : 0;
            return;
        }
        room = (size_t)n + 1;
    }
}

void
buffer_append_varint(struct buffer *b, uint64_t v)
{
    uint8_t *p = buffer_reserve(b, 10);

    while (v >= 0x80) {
        *p++ = (uint8_t)(v | 0x80);
        v >>= 7;
    }
    *p++ = (uint8_t)v;
    b->len = (size_t)(p - b->data);
}

struct t4_slice
reader_bytes(struct byte_reader *r, size_t n)
{
    struct t4_slice s = {r->next, n};

    if (r->bad || (size_t)(r->end - r->next) < n) {
        r->bad = true;
        return (struct t4_slice){NULL, 0};
    }
    r->next += n;
    return s;
}

uint64_t
reader_long_varint(struct byte_reader *r)
{
    const uint8_t *p = r->next, *end = r->bad ? p : r->end;
    uint64_t v = 0;

    for (int shift = 0; p < end && (shift < 63 || *p <= 1); shift += 7) {
        v |= (uint64_t)(*p & 0x7f) << shift;
        if (*p++ < 0x80) {
            r->next = p;
            return v;
        }
    }
    r->next = p;
    r->bad = true;
    return 0;
}

uint32_t
reader_u32(struct byte_reader *r)
{
    struct t4_slice s = reader_bytes(r, 4);

    return s.len == 4 ? get_u32le(s.data) : 0;
}

uint64_t
reader_u64(struct byte_reader *r)
{
    struct t4_slice s = reader_bytes(r, 8);

    return s.len == 8 ? get_u64le(s.data) : 0;
}

struct t4_slice
reader_counted(struct byte_reader *r)
{
    uint64_t n = reader_varint(r);

    if (r->bad || n > (uint64_t)(r->end - r->next)) {
        r->bad = true;
        return (struct t4_slice){NULL, 0};
    }
    return reader_bytes(r, (size_t)n);
}

/*
 * slice.h - borrowed bytes: construction and comparison of struct t4_slice.
 *
 * All functions are pure and may be called from any thread.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_SLICE_H
#define BASE_SLICE_H

#include <string.h>

#include "include/t4_plugin.h"

static inline struct t4_slice
slice_of(const void *data, size_t len)
{
    return (struct t4_slice){data, len};
}

/* A slice of a NUL-terminated string, without the NUL. */
static inline struct t4_slice
slice_str(const char *text)
{
    return (struct t4_slice){(const uint8_t *)text, strlen(text)};
}

/*
 * Bytewise order, unsigned; a prefix comes before its extensions.  Returns < 0, 0 or > 0.
 */
static inline int
slice_compare(struct t4_slice a, struct t4_slice b)
{
    size_t n = a.len < b.len ? a.len : b.len;
    int r = n > 0 ? memcmp(a.data, b.data, n) : 0;

    if (r != 0)
        return r;
    return a.len < b.len ? -1 : a.len > b.len;
}

/* For qsort() and bsearch(), over slices or over structs that begin with one. */
static inline int
slice_order(const void *a, const void *b)
{
    return slice_compare(*(const struct t4_slice *)a, *(const struct t4_slice *)b);
}

static inline bool
slice_equal(struct t4_slice a, struct t4_slice b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

static inline bool
slice_has_prefix(struct t4_slice s, struct t4_slice prefix)
{
    return s.len >= prefix.len &&
           (prefix.len == 0 || memcmp(s.data, prefix.data, prefix.len) == 0);
}

/* The first `most` bytes, or all. */
static inline struct t4_slice
slice_cut(struct t4_slice s, size_t most)
{
    return slice_of(s.data, s.len < most ? s.len : most);
}

static inline bool
bytes_are_zero(const uint8_t *p, size_t n)
{
    return n == 0 || (p[0] == 0 && memcmp(p, p + 1, n - 1) == 0);
}

/*
 * Range ends as in etcd: empty means the single key, one zero byte means no upper bound,
 * and anything else is an exclusive end.
 */
static inline bool
range_is_single(struct t4_slice range_end)
{
    return range_end.len == 0;
}

static inline bool
range_is_open(struct t4_slice range_end)
{
    return range_end.len == 1 && range_end.data[0] == 0;
}

static inline bool
range_contains(struct t4_slice first, struct t4_slice range_end, struct t4_slice key)
{
    if (range_is_single(range_end))
        return slice_equal(first, key);
    return slice_compare(first, key) <= 0 &&
           (range_is_open(range_end) || slice_compare(key, range_end) < 0);
}

/* The range end for a prefix.  `room` needs prefix.len bytes, and at least one. */
static inline struct t4_slice
range_prefix_end(struct t4_slice prefix, uint8_t *room)
{
    size_t n = prefix.len;

    while (n > 0 && prefix.data[n - 1] == 0xff)
        n--;
    if (n == 0) { /* the prefix has no successor, so the range is unbounded */
        room[0] = 0;
        return slice_of(room, 1);
    }
    memcpy(room, prefix.data, n);
    room[n - 1]++;
    return slice_of(room, n);
}

#endif

/*
 * array.h - growing and searching plain arrays, and removal from a singly linked list.
 *
 * These are macros, so that they work for any type and the comparisons are inlined.  They
 * may evaluate an argument more than once.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_ARRAY_H
#define BASE_ARRAY_H

#include <stdint.h>
#include <string.h>

#include "base/memory.h"

/* Makes room for array[n].  Start with NULL and zeros.  The items may move. */
#define array_make_room(array, n, capacity)                                              \
    do {                                                                                 \
        if ((n) == (capacity)) {                                                         \
            (capacity) = 2 * (capacity) + 16;                                            \
            (array) = mem_realloc(array, (capacity) * sizeof(typeof(*(array))));         \
        }                                                                                \
    } while (0)

/*
 * A binary search.  Returns the first `i` below n for which `is_before` is false, or n.  It must
 * be false from there on.  In {2, 5, 5, 9}, partition_point(i, 4, a[i] < 5) is 1.
 */
#define partition_point(i, n, is_before)                                                 \
    ({                                                                                   \
        size_t low_ = 0;                                                                 \
                                                                                         \
        for (size_t high_ = (n); low_ < high_;) {                                        \
            size_t i = low_ + (high_ - low_) / 2;                                        \
                                                                                         \
            if (is_before)                                                               \
                low_ = i + 1;                                                            \
            else                                                                         \
                high_ = i;                                                               \
        }                                                                                \
        low_;                                                                            \
    })

/* For qsort() and bsearch(), over numbers or texts, or over structs that begin with one. */
static inline int
u64_order(const void *a, const void *b)
{
    const uint64_t *x = a, *y = b;

    return (*x > *y) - (*x < *y);
}

static inline int
i64_order(const void *a, const void *b)
{
    const int64_t *x = a, *y = b;

    return (*x > *y) - (*x < *y);
}

static inline int
text_order(const void *a, const void *b)
{
    return strcmp(a, b);
}

/* The item must be in the list.  `first` is the address of its head, and `next` a member. */
#define list_remove(first, item, next)                                                   \
    do {                                                                                 \
        auto link_ = (first);                                                            \
                                                                                         \
        while (*link_ != (item))                                                         \
            link_ = &(*link_)->next;                                                     \
        *link_ = (item)->next;                                                           \
    } while (0)

#endif

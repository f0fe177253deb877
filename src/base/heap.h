/*
 * heap.h - a binary heap in an array that the caller owns.
 *
 * DEFINE_HEAP(name, type, precedes, placed) defines three functions.  It is a macro, so that
 * the comparisons are inlined.
 *
 *   name_push(heap, n++, item)       the array must have room
 *   name_remove(heap, --n, at)       heap[0] is the first item
 *   name_settle(heap, n, at, item)   replaces heap[at], or moves it after its key has changed
 *
 * precedes(a, b) says whether item a comes strictly before b.  placed(item, at) is told each
 * new position; HEAP_UNTRACKED ignores it.
 *
 * SPDX-License-Identifier: Apache-2.0
 */
#ifndef BASE_HEAP_H
#define BASE_HEAP_H

#include <stddef.h>

#define HEAP_UNTRACKED(item, at) ((void)0)

#define DEFINE_HEAP(name, type, precedes, placed)                                        \
    static inline void name##_settle(type *heap, size_t n, size_t at, type item)         \
    {                                                                                    \
        for (size_t up; at > 0 && precedes(item, heap[up = (at - 1) / 2]); at = up) {    \
            heap[at] = heap[up];                                                         \
            placed(heap[at], at);                                                        \
        }                                                                                \
        for (size_t child; (child = 2 * at + 1) < n; at = child) {                       \
            child += child + 1 < n && precedes(heap[child + 1], heap[child]);            \
            if (!precedes(heap[child], item))                                            \
                break;                                                                   \
            heap[at] = heap[child];                                                      \
            placed(heap[at], at);                                                        \
        }                                                                                \
        heap[at] = item;                                                                 \
        placed(item, at);                                                                \
    }                                                                                    \
    static inline void name##_push(type *heap, size_t n_before, type item)               \
    {                                                                                    \
        name##_settle(heap, n_before + 1, n_before, item);                               \
    }                                                                                    \
    static inline void name##_remove(type *heap, size_t n_after, size_t at)              \
    {                                                                                    \
        if (at < n_after)                                                                \
            name##_settle(heap, n_after, at, heap[n_after]);                             \
    }                                                                                    \
    static_assert(true)

#endif
